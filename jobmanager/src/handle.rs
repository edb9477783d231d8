//! Routes requests to the leader. If this JobManager is not the leader, requests fail with the leader's address.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use weir_raft_log::Node;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::Machine;
use crate::event::Event;

/// How long a request waits for a leader. This covers an election and the recovery, with a margin.
const ELECTED_WITHIN: Duration = Duration::from_secs(30);

/// This JobManager's view of the current leader.
#[derive(Clone)]
enum Leads {
    /// There is no leader yet, because an election or a takeover is in progress.
    Nobody,
    /// Another JobManager is the leader. Contains its address, if known.
    Other(Option<String>),
    /// This JobManager is the leader. Contains its event queue, and the Raft node with which it confirms its
    /// leadership.
    This(mpsc::Sender<Event>, Node<Machine>),
}

/// A cloneable handle for reaching the current leader.
#[derive(Clone)]
pub(crate) struct LeaderHandle(watch::Receiver<Leads>);

/// Publishes the current leader to all handles.
pub(crate) struct LeaderNotice(watch::Sender<Leads>);

/// Creates a publisher and a handle, initially without a leader.
pub(crate) fn leader_handle() -> (LeaderNotice, LeaderHandle) {
    let (notice, handle) = watch::channel(Leads::Nobody);
    (LeaderNotice(notice), LeaderHandle(handle))
}

impl LeaderNotice {
    /// Announces that there is no leader, so requests wait.
    pub(crate) fn nobody(&self) {
        self.0.send_replace(Leads::Nobody);
    }

    /// Announces that another JobManager is the leader, so requests are redirected.
    pub(crate) fn other(&self, leader: Option<String>) {
        self.0.send_replace(Leads::Other(leader));
    }

    /// Announces that this JobManager is the leader, so requests go to `events`.
    pub(crate) fn this(&self, events: mpsc::Sender<Event>, node: Node<Machine>) {
        self.0.send_replace(Leads::This(events, node));
    }
}

impl LeaderHandle {
    /// Waits for a leader and returns its event queue. On return, a majority has just confirmed the leadership, and the
    /// state includes all earlier commits, so reads are not stale.
    ///
    /// # Errors
    /// `NOT_LEADER` if another JobManager is the leader, no leader is elected in time, or this JobManager is shutting
    /// down.
    pub(crate) async fn events(&self) -> Result<mpsc::Sender<Event>> {
        let mut leads = self.0.clone();
        let decided = leads.wait_for(|leads| !matches!(leads, Leads::Nobody));
        let leads = match tokio::time::timeout(ELECTED_WITHIN, decided).await {
            Ok(Ok(leads)) => leads.clone(),
            Ok(Err(_)) => return Err(gone()),
            Err(_) => return Err(not_leader(None)),
        };
        match leads {
            Leads::This(events, node) => {
                node.barrier().await.map_err(|_| gone())?;
                Ok(events)
            }
            Leads::Other(leader) => Err(not_leader(leader)),
            Leads::Nobody => Err(not_leader(None)),
        }
    }

    /// Returns whether this JobManager considers itself the leader, without confirmation from a majority.
    pub(crate) fn leads_here(&self) -> bool {
        matches!(*self.0.borrow(), Leads::This(..))
    }

    /// Returns the leader's address if another JobManager is known to be the leader.
    pub(crate) fn other_leader(&self) -> Option<String> {
        match &*self.0.borrow() {
            Leads::Other(address) => address.clone(),
            Leads::This(..) | Leads::Nobody => None,
        }
    }

    /// Returns whether a majority confirms that the owner of the event queue `leader` is still the leader.
    pub(crate) async fn still_leads(&self, leader: &mpsc::Sender<Event>) -> bool {
        let leads = self.0.borrow().clone();
        match leads {
            Leads::This(events, node) => events.same_channel(leader) && node.barrier().await.is_ok(),
            Leads::Other(_) | Leads::Nobody => false,
        }
    }
}

/// Returns a `NOT_LEADER` error with the leader's address, if it is known.
pub(crate) fn not_leader(leader: Option<String>) -> Error {
    let error = Error::new(Code::NotLeader, "this JobManager is not the leader");
    match leader {
        Some(leader) => {
            error.with_detail(leader).with_hint("Send the request to the leader, whose address is in the detail.")
        }
        None => error.with_hint("Try again in a moment: a leader is being elected."),
    }
}

/// Returns the error for a request whose leader was deposed or shut down before it could respond.
pub(crate) fn gone() -> Error {
    Error::new(Code::NotLeader, "this JobManager is no longer the leader, or is shutting down")
        .with_hint("Try again in a moment, with the same request id.")
}
