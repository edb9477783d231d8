//! Streamed responses, and the events that they consist of.
//!
//! Invariant: the work behind a response ends when its client disconnects or its token becomes invalid, even if the
//! client has stopped reading. A slow client backpressures the work.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use utoipa::ToSchema;
use weir_api_json::ErrorInfo;
use weir_api_json::jobs::StatementJob;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use super::call::ApiCall;
use super::openapi::Document;
use super::reply::{Reply, json_line};

const NDJSON: &str = "application/x-ndjson";
const BINARY: &str = "application/octet-stream";
/// The idle time after which a heartbeat is sent. It keeps proxies from closing the connection, and detects dead clients.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// One line of a streamed response. The last line is `done` or `error`; without it, the response is incomplete.
#[derive(Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Event {
    /// A job was submitted.
    Job(StatementJob),
    /// The columns of the following rows.
    Schema { columns: Vec<Column> },
    /// Rows as arrays of values. `changes` has `+I`, `-U`, `+U` or `-D` for each row, or is null if all are inserts.
    Rows { rows: Vec<Vec<Value>>, changes: Option<Vec<String>> },
    /// Rows as an Arrow IPC stream in Base64.
    Arrow { data: String, changes: Option<Vec<String>> },
    /// Records of a stream.
    Records { records: Vec<Record> },
    /// The table of a subscription has become stale.
    Warning { warnings: Vec<String> },
    /// The response is idle.
    Heartbeat,
    /// The response is complete.
    Done(Completion),
    /// The request failed after the response had begun.
    Error { error: ErrorInfo },
}

/// A column of a result.
#[derive(Serialize, ToSchema)]
pub(super) struct Column {
    pub(super) name: String,
    /// The SQL type.
    #[serde(rename = "type")]
    pub(super) sql_type: String,
}

/// A record of a stream.
#[derive(Serialize, ToSchema)]
pub(super) struct Record {
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) key: Option<String>,
    pub(super) event_time_ms: Option<i64>,
    /// The value as a string, even if it is JSON.
    pub(super) value: String,
    /// The exact key, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_base64: Option<String>,
    /// The exact value, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_base64: Option<String>,
}

/// The end of a successful streamed response.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Completion {
    /// The session for the next statement. If it is null, the client keeps its session.
    pub(super) session: Option<Session>,
    /// The output of SHOW, DESCRIBE or EXPLAIN.
    pub(super) text: String,
    /// The rows of SHOW or DESCRIBE.
    pub(super) objects: Vec<Value>,
    pub(super) warnings: Vec<String>,
    /// Whether the response ended because it reached the request's limit.
    pub(super) truncated: bool,
    /// For a stream, the offset in each partition from which reading can resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) positions: Option<BTreeMap<String, u64>>,
}

/// The settings and temporary objects of a SQL session, which the client stores.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Session {
    settings: BTreeMap<String, String>,
    database: String,
    temporary: Vec<Declaration>,
}

/// A temporary table, view or function.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Declaration {
    kind: String,
    name: String,
    text: String,
    database: String,
}

impl From<pb::Session> for Session {
    fn from(pb::Session { settings, database, temporary }: pb::Session) -> Self {
        let convert = |pb::Declaration { kind, name, text, database, .. }| Declaration { kind, name, text, database };
        Self { settings, database, temporary: temporary.into_iter().map(convert).collect() }
    }
}

impl From<Session> for pb::Session {
    fn from(Session { settings, database, temporary }: Session) -> Self {
        let convert = |Declaration { kind, name, text, database }| pb::Declaration {
            kind,
            name,
            text,
            database,
            ..Default::default()
        };
        Self { settings, database, temporary: temporary.into_iter().map(convert).collect() }
    }
}

/// The writing end of a streamed response.
pub(super) struct Output(mpsc::Sender<Result<Bytes>>);

impl Output {
    pub(super) async fn write(&self, chunk: Bytes) -> Result<()> {
        self.0.send(Ok(chunk)).await.map_err(|_| Error::new(Code::Cancelled, "the client has disconnected"))
    }

    pub(super) async fn send(&self, event: Event) -> Result<()> {
        self.write(json_line(&event)?).await
    }
}

/// The body of a streamed response.
pub(super) type Chunks = BoxStream<'static, Result<Bytes>>;

/// Runs `work` in its own task, and waits for the first chunk, so that an early error determines the HTTP status.
pub(super) async fn produce<F>(call: ApiCall, work: impl FnOnce(Output) -> F) -> Result<Chunks>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let permit = call.stream_permit()?;
    let (sender, mut receiver) = mpsc::channel(1);
    let work = Box::pin(work(Output(sender.clone())));
    tokio::spawn(async move {
        let _permit = permit;
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => Ok(()),
            error = call.interrupted() => Err(error),
        };
        if let Err(error) = result {
            let _client_may_be_gone = sender.send(Err(error)).await;
        }
    });
    let first = receiver.recv().await.transpose()?;
    Ok(stream::iter(first.map(Ok)).chain(tokio_stream::wrappers::ReceiverStream::new(receiver)).boxed())
}

/// Runs CPU-intensive encoding outside the threads that serve the leader's event loop.
pub(super) async fn encode<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Error::internal("could not encode the data").with_detail(error.to_string()))?
}

/// A response of [`Event`]s. Each chunk must consist of whole lines.
pub(super) struct EventStream(pub(super) Chunks);

impl Reply for EventStream {
    fn content(document: &mut Document) -> Value {
        json!({ NDJSON: { "schema": document.reference::<Event>() } })
    }

    fn respond(self, _if_none_match: Option<&HeaderValue>) -> Result<Response> {
        let lines = stream::unfold(self.0, |mut chunks| async move {
            let line = match tokio::time::timeout(HEARTBEAT_INTERVAL, chunks.next()).await {
                Ok(chunk) => chunk?.or_else(|error| json_line(&Event::Error { error: error.into() })),
                Err(_) => json_line(&Event::Heartbeat),
            };
            Some((line, chunks))
        });
        // The second header keeps nginx from buffering the response.
        Ok(([("content-type", NDJSON), ("x-accel-buffering", "no")], Body::from_stream(lines)).into_response())
    }
}

/// A file. An error aborts the connection, so that the client does not mistake a part of the file for all of it.
pub(super) struct Download(pub(super) Chunks);

impl Reply for Download {
    fn content(_document: &mut Document) -> Value {
        json!({ BINARY: {} })
    }

    fn respond(self, _if_none_match: Option<&HeaderValue>) -> Result<Response> {
        Ok(([("content-type", BINARY)], Body::from_stream(self.0)).into_response())
    }
}
