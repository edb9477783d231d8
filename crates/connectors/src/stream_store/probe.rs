//! Asks the store for the ends of a stream's partitions, to confirm that silent partitions are empty.
//!
//! The store pushes records, so the read itself cannot distinguish an empty partition from a connection that hangs.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use weir_store_client::StoreClient;
use weir_types::ids::PartitionId;
use weir_types::store::StoreAddress;
use weir_types::stream::{StreamCut, StreamName};

const INTERVAL_MIN: Duration = Duration::from_millis(200);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle of a task that queries the store on demand. The task ends when the handle is dropped.
pub(super) struct EndProbe {
    requests: watch::Sender<()>,
    /// The start of the last successful query, and its result.
    ends: watch::Receiver<Option<(Instant, StreamCut)>>,
}

impl EndProbe {
    pub(super) fn start(io: &Handle, address: StoreAddress, stream: StreamName) -> Self {
        let (requests, mut requested) = watch::channel(());
        let (results, ends) = watch::channel(None);
        // The read reports errors. Here they only mean that no confirmation arrives.
        io.spawn(async move {
            let mut client = None;
            while requested.changed().await.is_ok() {
                let started = Instant::now();
                client = client.or_else(|| StoreClient::of(&address).ok());
                if let Some(client) = &client
                    && let Ok(Ok(info)) = timeout(RESPONSE_TIMEOUT, client.describe_stream(&stream)).await
                {
                    results.send_replace(Some((started, info.ends())));
                }
                sleep(INTERVAL_MIN).await;
            }
        });
        Self { requests, ends }
    }

    /// Requests another query, and returns the start of the last one if it found no records from `offset` on.
    pub(super) fn confirm(&self, partition: PartitionId, offset: u64) -> Option<Instant> {
        self.requests.send_replace(());
        let result = self.ends.borrow();
        let (started, ends) = result.as_ref()?;
        (ends.get(partition)?.0 <= offset).then_some(*started)
    }
}
