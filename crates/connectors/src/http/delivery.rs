//! Delivers the rows of a sink subtask with several requests in flight.
//!
//! A request holds the keys of its rows until each row is delivered or has become a dead letter, so no retry is overtaken
//! by a later row of its key. A barrier waits until no row is left.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;
use weir_connector_kinds::http::{Batching, RequestTemplate};
use weir_dataflow::dead_letters::{DeadLetter, Rejections, with_sink_suggestion};
use weir_dataflow::element::Batch;
use weir_dataflow::sink::{PendingRows, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::client::ServiceClient;
use super::queue::{KeyedQueue, Queued};
use super::request::{Request, Target, header_value};
use super::{internal, refused};
use crate::format;
use crate::writer::Output;

/// No further request starts while this much is in flight.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;

/// A rendered row.
pub(super) struct Row {
    pub(super) key: u64,
    pub(super) target: Arc<Target>,
    pub(super) body: Vec<u8>,
    pub(super) idempotency_key: Option<String>,
    /// The row's batch and its index there, if it can become a dead letter.
    pub(super) origin: Option<(Arc<Batch>, usize)>,
}

impl Queued for Row {
    fn key(&self) -> u64 {
        self.key
    }

    /// Includes the comma and the brackets of an array.
    fn bytes(&self) -> usize {
        self.body.len() + 2
    }

    fn goes_with(&self, other: &Self) -> bool {
        self.target == other.target
    }
}

pub(super) struct HttpOutput {
    sender: Arc<Sender>,
    queue: KeyedQueue<Row>,
    /// Each request returns its keys and its size.
    requests: JoinSet<Result<(Vec<u64>, usize)>>,
    in_flight_bytes: usize,
    /// The time from which requests start although they are not full.
    due: Option<Instant>,
}

/// The state that the requests of one subtask share.
struct Sender {
    client: ServiceClient,
    batching: Batching,
    content_type: HeaderValue,
    /// Whether the URL depends on the row, so that a missing resource is a problem of that row.
    has_url_values: bool,
    /// A random prefix and a counter, which form the idempotency keys of a table that declares none.
    key_prefix: u128,
    next_key: AtomicU64,
    pending: PendingRows,
    rejections: Option<Rejections>,
}

impl HttpOutput {
    pub(super) fn new(context: &SinkContext, template: &RequestTemplate, pending: PendingRows) -> Result<Self> {
        let table = &context.spec.connector;
        let client =
            ServiceClient::new(&context.spec.table, table, template, context.warnings.clone(), context.lease.clone())?;
        let batching = Batching::of(table, client.settings.concurrency).map_err(refused)?;
        let content_type = HeaderValue::from_static(match format::name(table) {
            "csv" => "text/csv; charset=utf-8",
            "raw" if !batching.is_array => "text/plain; charset=utf-8",
            _ => "application/json",
        });
        let random = || u128::from(RandomState::new().hash_one(SystemTime::now()));
        let sender = Sender {
            client,
            batching,
            content_type,
            has_url_values: template.url.has_placeholders(),
            key_prefix: random() << 64 | random(),
            next_key: AtomicU64::new(0),
            pending,
            rejections: context.rejections.clone(),
        };
        Ok(Self {
            sender: Arc::new(sender),
            queue: KeyedQueue::new(),
            requests: JoinSet::new(),
            in_flight_bytes: 0,
            due: None,
        })
    }

    /// Returns whether the waiting rows must hold up further input.
    fn is_full(&self) -> bool {
        self.queue.rows() >= self.sender.batching.waiting_rows_max
            || self.queue.bytes() >= self.sender.batching.bytes_max
    }

    /// Starts every request that may start at `now`.
    fn dispatch(&mut self, now: Instant) -> Result<()> {
        while let Some(ended) = self.requests.try_join_next() {
            self.settle(ended)?;
        }
        let Batching { rows_max, bytes_max, .. } = self.sender.batching;
        while self.requests.len() < self.sender.client.settings.concurrency
            && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
            && (self.queue.rows() >= rows_max || self.is_full() || self.due.is_some_and(|due| due <= now))
            && let Some((rows, keys)) = self.queue.take(rows_max, bytes_max)
        {
            let bytes = rows.iter().map(Queued::bytes).sum();
            self.in_flight_bytes += bytes;
            let sender = Arc::clone(&self.sender);
            self.requests.spawn(async move { sender.deliver(&rows).await.map(|()| (keys, bytes)) }.in_current_span());
        }
        if self.queue.rows() == 0 {
            self.due = None;
        }
        Ok(())
    }

    fn settle(&mut self, ended: Result<Result<(Vec<u64>, usize)>, JoinError>) -> Result<()> {
        let (keys, bytes) = ended.map_err(internal)??;
        self.queue.release(&keys);
        self.in_flight_bytes -= bytes;
        Ok(())
    }

    /// Sends rows until `is_done` holds. Cancel-safe.
    async fn run_until(&mut self, is_done: fn(&Self) -> bool) -> Result<()> {
        loop {
            let now = Instant::now();
            self.dispatch(now)?;
            if is_done(self) {
                return Ok(());
            }
            let due = self.due.filter(|due| *due > now);
            tokio::select! {
                Some(ended) = self.requests.join_next() => self.settle(ended)?,
                () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
                else => std::future::pending().await,
            }
        }
    }
}

#[async_trait]
impl Output for HttpOutput {
    type Piece = Vec<Row>;

    async fn start(&mut self) -> Result<()> {
        self.sender.client.start().await
    }

    async fn write(&mut self, rows: Vec<Row>) -> Result<()> {
        rows.into_iter().for_each(|row| self.queue.push(row));
        self.due = self.due.or(Instant::now().checked_add(self.sender.batching.linger));
        self.run_until(|output| !output.is_full()).await
    }

    async fn flush(&mut self) -> Result<()> {
        self.due = Some(Instant::now());
        self.run_until(|output| output.queue.rows() == 0 && output.requests.is_empty()).await
    }

    async fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
        self.flush().await.map(|()| None)
    }

    async fn run_until_failure(&mut self) -> Error {
        self.run_until(|_| false).await.err().unwrap_or_else(|| internal("the delivery has stopped"))
    }
}

impl Sender {
    /// Sends rows that have one target. A rejected request is halved until the rows that cause the rejection are alone.
    async fn deliver(&self, rows: &[Row]) -> Result<()> {
        let mut parts = vec![rows];
        while let Some(part) = parts.pop() {
            let response = self.client.send(&self.request(part)?).await?;
            let status = response.status().as_u16();
            // A delete that is repeated finds nothing to delete.
            let is_gone = matches!(status, 404 | 410) && self.has_url_values && part[0].target.method == Method::DELETE;
            let mut letters = Vec::new();
            if !self.client.is_accepted(status) && !is_gone {
                let is_of_rows = self.is_rejection(&response);
                if part.len() > 1 && is_of_rows && (self.rejections.is_some() || status == 413) {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                    continue;
                }
                let error = self.client.status_error(&response, is_of_rows);
                match &part[0].origin {
                    _ if !is_of_rows => return Err(error),
                    Some((batch, row)) => letters.push(DeadLetter::of_rejected_row(error, batch, *row)),
                    None => return Err(with_sink_suggestion(self.with_mode_hint(error))),
                }
            }
            if let Some(rejections) = &self.rejections {
                rejections.record(part.len() - letters.len(), letters)?;
            }
            self.pending.remove(part.len());
        }
        Ok(())
    }

    /// Returns whether a failure concerns the rows of a request. Other failures would affect every row.
    fn is_rejection(&self, response: &Response<Bytes>) -> bool {
        match response.status().as_u16() {
            401 | 403 | 405 | 407 | 415 => false,
            404 | 410 => self.has_url_values,
            status if self.client.settings.error_codes.contains(status) => true,
            400..500 => !self.client.is_temporary(response),
            _ => false,
        }
    }

    fn with_mode_hint(&self, error: Error) -> Error {
        let hint =
            "If the service expects one object instead of an array, set 'http.sink.writer.request.mode' = 'single'.";
        if self.batching.is_array { error.with_hint(hint) } else { error }
    }

    fn request(&self, rows: &[Row]) -> Result<Request> {
        let mut target = Target::clone(&rows[0].target);
        let mut body = Vec::with_capacity(rows.iter().map(Queued::bytes).sum());
        if self.batching.is_array {
            for row in rows {
                body.push(if body.is_empty() { b'[' } else { b',' });
                // The format `raw` writes nothing for NULL.
                body.extend(if row.body.is_empty() { &b"null"[..] } else { &row.body });
            }
            body.push(b']');
        } else if !(target.method == Method::DELETE && self.has_url_values) {
            body.extend(&rows[0].body);
        }
        let key = match rows.iter().map(|row| row.idempotency_key.as_deref()).collect::<Option<Vec<_>>>() {
            Some(keys) if self.batching.is_array => format!("{:032x}", xxh3_128(keys.join("\n").as_bytes())),
            Some(keys) => keys.concat(),
            // A key that is derived from the contents would make a receiver drop rows that are equal by right.
            None => format!("{:032x}", self.key_prefix ^ u128::from(self.next_key.fetch_add(1, Ordering::Relaxed))),
        };
        target.headers.insert(&self.client.idempotency_header, header_value(&key)?);
        target.headers.entry(CONTENT_TYPE).or_insert_with(|| self.content_type.clone());
        Ok(Request { target, body: body.into() })
    }
}
