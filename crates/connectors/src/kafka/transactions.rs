//! The transactions of one sink subtask. The first row after a barrier begins a transaction, and the next barrier prepares it. The
//! JobManager commits it by its handle when a snapshot that covers it is complete.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use weir_connector_kinds::kafka::TRANSACTION_TIMEOUT;
use weir_connector_kinds::kafka::transactions::Transaction;
use weir_dataflow::sink::SinkContext;
use weir_kafka_client::{Client, Prepared, Producer};
use weir_types::ids::BarrierId;
use weir_types::{Code, Error, Result};

use super::broker_retry;

/// The open and prepared transactions of one sink subtask.
pub(super) struct Transactions {
    family: String,
    has_checkpoints: bool,
    /// The name of the open transaction, or of the next one.
    next: Transaction,
    /// When the open transaction began.
    open_since: Option<Instant>,
    /// The prepared transactions that no completed snapshot is known to cover, oldest first.
    undecided: VecDeque<Undecided>,
}

struct Undecided {
    barrier: BarrierId,
    began: Instant,
    prepared: Prepared,
}

impl Transactions {
    /// Creates the state of a subtask that has no open transaction.
    pub(super) fn new(family: String, context: &SinkContext) -> Self {
        Self {
            family,
            has_checkpoints: context.has_checkpoints,
            next: Transaction { subtask: context.subtask, attempt: context.attempt, after: 0 },
            open_since: None,
            undecided: VecDeque::new(),
        }
    }

    /// Begins a transaction unless one is already open.
    pub(super) async fn enter(&mut self, producer: &mut Producer) -> Result<()> {
        let mut retry = broker_retry();
        while self.open_since.is_none() {
            match producer.begin(&self.next.name(&self.family)).await {
                Err(error) if error.code.is_retryable() => retry.wait(&error).await,
                begun => {
                    begun?;
                    self.open_since = Some(Instant::now());
                }
            }
        }
        Ok(())
    }

    /// Prepares the open transaction, if there is one, and returns its handle.
    pub(super) async fn prepare(
        &mut self,
        client: &Client,
        producer: &mut Producer,
        at: BarrierId,
    ) -> Result<Option<String>> {
        let mut handle = None;
        let prepared = producer.prepare().await.map_err(|error| self.explain(client, error))?;
        if let Some(began) = self.open_since.take()
            && let Some(prepared) = prepared
        {
            handle = Some(String::from_utf8_lossy(&prepared.to_bytes()).into_owned());
            self.undecided.push_back(Undecided { barrier: at, began, prepared });
        }
        self.check_timeouts(client).await?;
        self.next.after = at.0;
        Ok(handle)
    }

    /// Fails the subtask if a transaction has timed out that no snapshot covers yet.
    ///
    /// A restart then writes its rows again. If a snapshot completed instead, the rows would be lost.
    async fn check_timeouts(&self, client: &Client) -> Result<()> {
        let timeout = client.config().transaction_timeout;
        for Undecided { began, prepared, .. } in &self.undecided {
            let age = began.elapsed();
            if age >= timeout && client.has_timed_out(prepared, age).await? {
                return Err(timed_out(&prepared.transactional_id, timeout, self.has_checkpoints));
            }
        }
        Ok(())
    }

    /// Names the timeout as the cause if the broker has fenced the producer of a transaction that has been open for too long.
    pub(super) fn explain(&self, client: &Client, error: Error) -> Error {
        let timeout = client.config().transaction_timeout;
        if error.code == Code::Fenced && self.open_since.is_some_and(|began| began.elapsed() >= timeout) {
            return timed_out(&self.next.name(&self.family), timeout, self.has_checkpoints);
        }
        error
    }

    /// Stops tracking the transactions prepared up to this barrier, which a completed snapshot now covers.
    pub(super) fn committed(&mut self, at: BarrierId) {
        self.undecided.retain(|transaction| transaction.barrier > at);
    }
}

fn timed_out(id: &str, timeout: Duration, has_checkpoints: bool) -> Error {
    // Without checkpoints, a restart would time out in the same way.
    let code = if has_checkpoints { Code::Timeout } else { Code::InvalidArgument };
    let message = format!("Kafka transaction '{id}' timed out before it could be committed");
    Error::new(code, message)
        .with_detail(format!("it was open for more than {} ms, and none of its rows are visible", timeout.as_millis()))
        .with_hint(format!(
            "Raise 'properties.{TRANSACTION_TIMEOUT}', or make sure that checkpoints complete more often."
        ))
}
