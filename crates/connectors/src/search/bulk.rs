//! Collects actions into bulk requests and retries the actions that fail temporarily.
//!
//! A subtask has one request in flight. If an action is retried, all later actions on the same document are repeated
//! after it, so the document ends with its newest value. For `a=1 b=1 a=2`, a rejection of `a=1` leads to `a=1 a=2`.

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};
use weir_dataflow::dead_letters::{DeadLetter, Rejections, with_sink_suggestion};
use weir_dataflow::sink::{PendingRows, SinkContext};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::ids::BarrierId;
use weir_types::load::BadRows;
use weir_types::output::END_OF_INPUT;
use weir_types::{Code, Error, Result};

use super::Action;
use super::client::BulkClient;
use crate::writer::Output;

/// The limits of a request when the table's options allow more. They also bound the size of the response.
const REQUEST_BYTES_MAX: u64 = 64 << 20;
const REQUEST_ACTIONS_MAX: u64 = 100_000;
/// An exponential delay stops growing at this length.
const DELAY_MAX: Duration = Duration::from_secs(10);

pub(super) struct BulkOutput {
    table: String,
    client: BulkClient,
    actions_max: usize,
    bytes_max: usize,
    interval: Duration,
    flushes_at_barriers: bool,
    drops_invalid: bool,
    retries_max: u64,
    first_delay: Duration,
    is_delay_constant: bool,
    warnings: SourceWarnings,
    rejections: Option<Rejections>,
    pending: PendingRows,
    buffer: Vec<Action>,
    buffered_bytes: usize,
    due: Option<Instant>,
    dropped: u64,
}

impl BulkOutput {
    pub(super) fn new(context: &SinkContext, pending: PendingRows) -> Result<Self> {
        let table = &context.spec.connector;
        let limit = |value: u64, max: u64| if value == 0 { max as usize } else { value.min(max) as usize };
        let strategy = table.text("sink.bulk-flush.backoff.strategy");
        let handler = table.text("failure-handler").unwrap_or("fail");
        let retries_max = match strategy {
            _ if handler.starts_with("retry") => u64::MAX,
            Some("disabled" | "none") => 0,
            _ => table.integer("sink.bulk-flush.backoff.max-retries", u64::MAX)?,
        };
        Ok(Self {
            table: context.spec.table.clone(),
            client: BulkClient::new(&context.spec.table, table, context.subtask)?,
            actions_max: limit(table.integer("sink.bulk-flush.max-actions", 1000)?, REQUEST_ACTIONS_MAX),
            bytes_max: limit(table.size("sink.bulk-flush.max-size", 2 << 20)?, REQUEST_BYTES_MAX),
            interval: Duration::from_millis(table.duration_ms("sink.bulk-flush.interval", 1000)?),
            flushes_at_barriers: table.boolean("sink.flush-on-checkpoint", true)?
                && table.text("sink.delivery-guarantee") != Some("none"),
            drops_invalid: handler == "ignore",
            retries_max,
            first_delay: Duration::from_millis(table.duration_ms("sink.bulk-flush.backoff.delay", 50)?.max(1)),
            is_delay_constant: strategy == Some("constant"),
            warnings: context.warnings.clone(),
            rejections: context.rejections.clone(),
            pending,
            buffer: Vec::new(),
            buffered_bytes: 0,
            due: None,
            dropped: 0,
        })
    }

    async fn send_all(&mut self) -> Result<()> {
        let warning_key = format!("retry {}", self.table);
        let mut delay = self.first_delay;
        let mut retries = 0;
        while let Err(error) = self.send_buffer().await {
            if !error.code.is_retryable() || retries == self.retries_max {
                return Err(error);
            }
            // A retryable code would mark the source of the same chain as unavailable.
            let message = format!("writes to table {} are being retried", self.table);
            self.warnings.raise(&warning_key, Error::new(Code::Io, message).with_detail(error.to_string()));
            sleep(weir_net::outbound::jittered(delay)).await;
            retries += 1;
            if !self.is_delay_constant && delay < DELAY_MAX {
                delay = (delay * 2).min(DELAY_MAX);
            }
        }
        self.warnings.clear(&warning_key);
        self.buffered_bytes = 0;
        self.due = None;
        Ok(())
    }

    /// Sends the buffer once. After a retryable error, the buffer has the actions to repeat.
    async fn send_buffer(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let errors = self.client.send(&self.buffer).await?;
        let sent = self.buffer.len();
        let mut retried_documents = HashSet::<Vec<u8>>::new();
        let mut outcome = Ok(());
        let mut letters = Vec::new();
        for (action, error) in std::mem::take(&mut self.buffer).into_iter().zip(errors) {
            match error {
                None if action.address().is_some_and(|address| retried_documents.contains(address)) => {
                    self.buffer.push(action)
                }
                None => {}
                Some(error) if error.code.is_retryable() => {
                    retried_documents.extend(action.address().map(<[u8]>::to_vec));
                    self.buffer.push(action);
                    outcome = Err(error);
                }
                Some(error) if error.code != Code::MalformedRecord => return Err(error),
                Some(error) if self.rejections.is_some() => {
                    letters.push(DeadLetter::of_rejected_record(error, &action.lines, action.is_delete));
                }
                Some(error) if self.drops_invalid => {
                    self.dropped += 1;
                    self.warnings.add_bad_rows(BadRows { skipped: 1, ..BadRows::default() });
                    let warning =
                        Error::new(error.code, format!("invalid documents of table {} were dropped", self.table))
                            .with_detail(format!("{} in this subtask, most recently: {error}", self.dropped));
                    self.warnings.raise(&format!("dropped {}", self.table), warning);
                }
                Some(error) => {
                    let error = error.with_hint("To drop such documents, set 'failure-handler' = 'ignore'.");
                    return Err(with_sink_suggestion(error));
                }
            }
        }
        self.pending.remove(sent - self.buffer.len());
        if let Some(rejections) = &self.rejections {
            rejections.record(sent - self.buffer.len() - letters.len(), letters)?;
        }
        outcome
    }
}

#[async_trait]
impl Output for BulkOutput {
    type Piece = Vec<Action>;

    async fn start(&mut self) -> Result<()> {
        self.client.start().await
    }

    async fn write(&mut self, actions: Vec<Action>) -> Result<()> {
        for action in actions {
            if self.buffer.is_empty() && !self.interval.is_zero() {
                self.due = Instant::now().checked_add(self.interval);
            }
            self.buffered_bytes += action.lines.len();
            self.buffer.push(action);
            if self.buffer.len() >= self.actions_max || self.buffered_bytes >= self.bytes_max {
                self.send_all().await?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.send_all().await
    }

    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        if self.flushes_at_barriers || at == END_OF_INPUT {
            self.send_all().await?;
        }
        Ok(None)
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    async fn on_due(&mut self) -> Result<()> {
        self.send_all().await
    }
}
