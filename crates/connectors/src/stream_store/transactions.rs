//! The transactions of one sink subtask. The first row after a barrier begins a transaction, and the next barrier
//! prepares it, tagged with the barrier's id. The JobManager commits it when a snapshot completes, or aborts it when
//! the job resumes from an earlier snapshot.
//!
//! Invariants:
//!
//! - No record is sent outside a transaction.
//! - The transaction prepared at a barrier contains exactly the rows written since the previous barrier.
//! - A transaction id (job, sink, subtask, attempt, sequence number) is used only once.

use weir_connector_control::Handle;
use weir_connector_control::stream_store::TransactionHandle;
use weir_store_client::{LiveTransaction, Producer, StoreClient, patiently};
use weir_types::Result;
use weir_types::ids::{BarrierId, Epoch, ProducerId, TransactionId};
use weir_types::store::TransactionSpec;
use weir_types::stream::StreamName;

/// The store aborts an open transaction whose lease is not renewed for this long. That happens if both its TaskManager
/// and the JobManager that would abort it are gone. Until then, the transaction blocks readers of committed records.
const LEASE_MS: u64 = 60_000;

/// The transaction state of one sink subtask.
pub(super) struct Transactions {
    client: StoreClient,
    stream: StreamName,
    producer: ProducerId,
    epoch: Epoch,
    begun: u64,
    open: Option<LiveTransaction>,
    /// The creation time of the stream in which the open transaction was begun.
    stream_created_at_ms: Option<u64>,
}

impl Transactions {
    /// Creates the state of a subtask that has no open transaction.
    pub(super) fn new(client: StoreClient, stream: StreamName, producer: ProducerId, epoch: Epoch) -> Self {
        Self { client, stream, producer, epoch, begun: 0, open: None, stream_created_at_ms: None }
    }

    /// Begins a transaction unless one is already open.
    pub(super) async fn enter(&mut self, producer: &mut Producer) -> Result<()> {
        if self.open.is_some() {
            return Ok(());
        }
        let id = TransactionId::new(format!("{}.{}.{}", self.producer, self.epoch, self.begun))?;
        self.begun += 1;
        let spec = TransactionSpec { id, producer: self.producer.clone(), epoch: self.epoch, lease_ms: LEASE_MS };
        let live = patiently(&self.stream, || LiveTransaction::begin(&self.client, &self.stream, &spec)).await?;
        // If the stream is replaced before this call, the transaction cannot be prepared.
        let stream = patiently(&self.stream, || self.client.describe_stream(&self.stream)).await?;
        self.stream_created_at_ms = Some(stream.created_at_ms);
        producer.enter_transaction(Some(live.number())).await?;
        self.open = Some(live);
        Ok(())
    }

    /// Prepares the open transaction, if there is one, and returns its handle.
    pub(super) async fn prepare(&mut self, producer: &mut Producer, at: BarrierId) -> Result<Option<String>> {
        let Some(live) = &self.open else { return Ok(None) };
        let ends = producer.flush().await?;
        let prepare = || self.client.prepare_transaction(&self.stream, live.id(), &ends, Some(at.0));
        patiently(&self.stream, prepare).await?;
        let handle = TransactionHandle {
            producer: self.producer.to_string(),
            epoch: self.epoch.0,
            transaction: live.number().0,
            stream_created_at_ms: self.stream_created_at_ms,
        };
        self.open = None;
        handle.encode().map(Some)
    }
}
