//! The transactions of one subtask of a sink, one after the other: the first row after a barrier begins one, the next barrier prepares it.
//! The JobManager decides about them when a snapshot is complete, or when the job goes on from an earlier one: it finds them by their
//! names ([`weir_connector_kinds::kafka::transactions`]).

use weir_connector_kinds::kafka::transactions::Transaction;
use weir_kafka_client::{Prepared, Producer};
use weir_types::Result;
use weir_types::backoff::Backoff;
use weir_types::ids::BarrierId;

use super::pause;

/// See the module's documentation.
pub(super) struct Transactions {
    family: String,
    /// The next one.
    next: Transaction,
    is_open: bool,
    /// The newest one that is prepared and not known to be decided.
    pending: Option<(BarrierId, Prepared)>,
}

impl Transactions {
    /// None is open yet.
    pub(super) fn new(family: String, subtask: u32, attempt: u32) -> Self {
        Self { family, next: Transaction { subtask, attempt, after: 0 }, is_open: false, pending: None }
    }

    /// Makes sure that what is sent next belongs to a transaction.
    pub(super) async fn enter(&mut self, producer: &mut Producer) -> Result<()> {
        let mut backoff = Backoff::default();
        while !self.is_open {
            match producer.begin(&self.next.name(&self.family)).await {
                Err(error) if error.code.is_retryable() => pause(&mut backoff, &error).await,
                begun => {
                    begun?;
                    self.is_open = true;
                }
            }
        }
        Ok(())
    }

    /// Prepares the open one, if there is one; what is not decided, for people.
    pub(super) async fn prepare(&mut self, producer: &mut Producer, at: BarrierId) -> Result<Option<Vec<u8>>> {
        if std::mem::take(&mut self.is_open)
            && let Some(prepared) = producer.prepare().await?
        {
            self.pending = Some((at, prepared));
        }
        self.next.after = at.0;
        Ok(self.pending.as_ref().map(|(_, prepared)| prepared.to_bytes()))
    }

    /// What was prepared under this barrier, and before, is decided.
    pub(super) fn committed(&mut self, at: BarrierId) {
        self.pending.take_if(|(barrier, _)| *barrier <= at);
    }
}
