//! Sends the quotas on streams to the stream store, which enforces them and reports their usage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::quota::{QuotaLevel, StreamUsage};

use crate::cluster::metadata::Machine;

/// The interval at which the limits are resent, in case the store has missed a change or was replaced.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a quota request waits for the store before it is answered without the usage of streams.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The usage of each level that has streams.
pub(super) type StoreUsage = BTreeMap<QuotaLevel, StreamUsage>;

/// The leader's connection to the store's quotas.
#[derive(Clone)]
pub(super) struct StoreQuotas {
    node: Node<Machine>,
    /// Locked during a call, so that older limits do not overtake newer ones.
    store: Arc<Mutex<StoreClient>>,
}

impl StoreQuotas {
    pub(super) fn new(node: Node<Machine>, store: StoreClient) -> Self {
        Self { node, store: Arc::new(Mutex::new(store)) }
    }

    /// Sends the current limits. Returns the usage, or `None` if the store did not report it in time.
    pub(super) async fn sync(&self) -> Option<StoreUsage> {
        let call = async {
            let store = self.store.lock().await;
            let quotas = self.node.read(|machine| machine.0.quotas.for_streams());
            store.sync_quotas(&quotas).await
        };
        let usage = tokio::time::timeout(TIMEOUT, call).await.ok()?;
        usage.inspect_err(|error| tracing::debug!(%error, "could not send the quotas to the store")).ok()
    }

    /// Keeps the store's limits up to date. Never returns, so the caller must cancel it when leadership ends.
    pub(super) async fn run(self) {
        loop {
            self.sync().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
