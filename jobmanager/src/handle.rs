//! Where requests find the leader: here, if this JobManager leads, else nowhere, with a hint at who does.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use weir_replication::Node;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::Machine;
use crate::event::Event;

/// How long a request waits for a leader: as long as elections and recoveries take, and then some.
const ELECTED_WITHIN: Duration = Duration::from_secs(30);

/// Who leads.
#[derive(Clone)]
enum Leads {
    /// Nobody yet: a leader is being elected, or takes over.
    Nobody,
    /// Another JobManager; its address, if that is known.
    Other(Option<String>),
    /// This one: where its events go, and the log by which it knows that it still leads.
    This(mpsc::Sender<Event>, Node<Machine>),
}

/// The way to the leader; clones lead to the same one.
#[derive(Clone)]
pub(crate) struct LeaderHandle(watch::Receiver<Leads>);

/// Says who leads.
pub(crate) struct LeaderNotice(watch::Sender<Leads>);

/// A handle to nobody yet.
pub(crate) fn leader_handle() -> (LeaderNotice, LeaderHandle) {
    let (notice, handle) = watch::channel(Leads::Nobody);
    (LeaderNotice(notice), LeaderHandle(handle))
}

impl LeaderNotice {
    /// Nobody leads: requests wait.
    pub(crate) fn nobody(&self) {
        self.0.send_replace(Leads::Nobody);
    }

    /// Requests are sent to another JobManager.
    pub(crate) fn other(&self, leader: Option<String>) {
        self.0.send_replace(Leads::Other(leader));
    }

    /// Requests go to the leader that takes these events.
    pub(crate) fn this(&self, events: mpsc::Sender<Event>, node: Node<Machine>) {
        self.0.send_replace(Leads::This(events, node));
    }
}

impl LeaderHandle {
    /// The leader's events, as soon as there is one. A majority has just confirmed that it leads, and its state holds all
    /// that was committed before: what it answers is not old.
    ///
    /// # Errors
    /// `NOT_LEADER` if another JobManager leads, or none for long, or if this one is ending.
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

    /// Whether this JobManager leads, as far as it knows without asking.
    pub(crate) fn leads_here(&self) -> bool {
        matches!(*self.0.borrow(), Leads::This(..))
    }

    /// Whether the leader that takes these events still leads, as a majority confirms.
    pub(crate) async fn still_leads(&self, leader: &mpsc::Sender<Event>) -> bool {
        let leads = self.0.borrow().clone();
        match leads {
            Leads::This(events, node) => events.same_channel(leader) && node.barrier().await.is_ok(),
            Leads::Other(_) | Leads::Nobody => false,
        }
    }
}

/// The error that says who leads.
pub(crate) fn not_leader(leader: Option<String>) -> Error {
    let error = Error::new(Code::NotLeader, "this JobManager is not the leader");
    match leader {
        Some(leader) => {
            error.with_detail(leader).with_hint("Send the request to the leader, whose address is in the detail.")
        }
        None => error.with_hint("Try again in a moment: a leader is being elected."),
    }
}

/// The error of requests that a leader did not live to answer.
pub(crate) fn gone() -> Error {
    Error::new(Code::NotLeader, "this JobManager is no longer the leader, or is shutting down")
        .with_hint("Try again in a moment, with the same request id.")
}
