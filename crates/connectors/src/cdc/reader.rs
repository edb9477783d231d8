//! The task that reads a database for all sources of a job that share a log connection.
//!
//! These sources have one subtask each, so they run in the job's first slot and thus in one process. The task starts a
//! new session whenever a source joins or leaves, and after a lost connection. It ends with the last source.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;
use weir_net::outbound::jittered;
use weir_types::Error;
use weir_types::backoff::Backoff;

use super::database::{CapturedTable, Database};
use super::epochs::{Epochs, FeedReceiver};
use super::feed::Feed;
use super::session;

/// The delay before a session, so that sources that are deployed together do not each start one.
const JOIN_DELAY: Duration = Duration::from_millis(30);

struct Members {
    feeds: watch::Sender<Vec<Arc<Feed>>>,
    epochs: Arc<Epochs>,
}

static READERS: Mutex<BTreeMap<String, Weak<Members>>> = Mutex::new(BTreeMap::new());

/// A feed's registration with a reader. Dropping it removes the feed.
pub(super) struct Membership {
    members: Arc<Members>,
    pub(super) feed: Arc<Feed>,
}

/// Adds a table to the reader with this key, which is started if necessary.
pub(super) fn join<D: Database>(key: String, table: CapturedTable, io: &Handle) -> (Membership, FeedReceiver) {
    let mut readers = READERS.lock();
    readers.retain(|_, members| members.strong_count() > 0);
    let members = readers.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
        let (feeds, changes) = watch::channel(Vec::new());
        io.spawn(run::<D>(changes));
        Arc::new(Members { feeds, epochs: Arc::default() })
    });
    readers.insert(key, Arc::downgrade(&members));
    let (feed, deliveries) = Feed::new(table, &members.epochs);
    let feed = Arc::new(feed);
    members.feeds.send_modify(|feeds| feeds.push(Arc::clone(&feed)));
    (Membership { members, feed }, deliveries)
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.members.feeds.send_modify(|feeds| feeds.retain(|feed| !Arc::ptr_eq(feed, &self.feed)));
    }
}

async fn run<D: Database>(mut members: watch::Receiver<Vec<Arc<Feed>>>) {
    loop {
        let feeds = members.borrow_and_update().clone();
        let changed = tokio::select! {
            biased;
            changed = members.changed() => changed,
            () = read_with_retries::<D>(&feeds), if !feeds.is_empty() => members.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn read_with_retries<D: Database>(feeds: &[Arc<Feed>]) {
    sleep(JOIN_DELAY).await;
    let mut backoff = Backoff::default();
    loop {
        let outcome = AssertUnwindSafe(session::run::<D>(feeds)).catch_unwind().await;
        let Err(error) = outcome.unwrap_or_else(|_| Err(Error::internal("the CDC reader panicked"))) else { return };
        if !error.code.is_retryable() {
            join_all(feeds.iter().map(|feed| feed.fail(error.clone()))).await;
            return;
        }
        join_all(feeds.iter().filter(|feed| !feed.is_halted()).map(|feed| feed.disconnect(error.clone()))).await;
        sleep(jittered(backoff.failed())).await;
    }
}
