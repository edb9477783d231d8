//! The transactions of one subtask of a sink, one after the other: the first row after a barrier begins one, the next
//! barrier prepares it under its number. The JobManager decides about them when a snapshot is complete, or when the job goes
//! on from an earlier one.
//!
//! Invariants: nothing is sent outside of a transaction; what is prepared under a barrier is all that was written before it
//! and after the barrier before; a name is used once (job, sink, subtask, attempt, number).

use weir_connector_control::Handle;
use weir_connector_control::stream_store::TransactionHandle;
use weir_store_client::{LiveTransaction, Producer, StoreClient, patiently};
use weir_types::Result;
use weir_types::ids::{BarrierId, Epoch, ProducerId, TransactionId};
use weir_types::store::TransactionSpec;
use weir_types::stream::StreamName;

/// An open transaction that nobody renews for so long is aborted: its TaskManager is gone, and so is the JobManager that
/// would have ended it. Until then committed readers wait.
const LEASE_MS: u64 = 60_000;

/// See the module's documentation.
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
    /// None is open yet.
    pub(super) fn new(client: StoreClient, stream: StreamName, producer: ProducerId, epoch: Epoch) -> Self {
        Self { client, stream, producer, epoch, begun: 0, open: None, stream_created_at_ms: None }
    }

    /// Makes sure that what is sent next belongs to a transaction.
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
