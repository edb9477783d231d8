//! The routes that execute SQL and show the declared tables.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use axum::http::Method;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event as ExecuteEvent;
use weir_types::{Error, Result};

use crate::http::call::ApiCall;
use crate::http::events::{Completion, Event, EventStream, Output, Session, encode, produce};
use crate::http::reply::{Json, Page, decode, list_parameters};
use crate::http::routes::{Empty, Routes};
use crate::http::rows::{EVENT_ROWS_MAX, RowEncoding};

/// The number of events per second over which the rows of a throttled query are spread.
const THROTTLED_EVENTS_PER_SECOND: usize = 10;

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::POST, "/statements", "Execute", "Execute SQL and stream its result", execute_statement);
    routes.add(Method::GET, "/tables", "Execute", "List the declared tables", list_tables);
    routes.add(Method::GET, "/tables/{table}", "Execute", "Show the columns of a table", get_table);
}

/// SQL to execute. Declarations, queries and INSERT require the role developer.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Statement {
    /// Any declarations and SET statements, followed by at most one query or INSERT.
    sql: String,
    /// The values of the `?` placeholders in `sql`, in order. An object such as `{"type": "DATE", "value": "2026-01-31"}`
    /// gives a value an SQL type.
    #[schema(value_type = Option<Vec<Value>>)]
    parameters: Option<Vec<Box<RawValue>>>,
    /// The session from the previous statement's `done` event.
    session: Option<Session>,
    /// Job options, which override the session's settings.
    #[serde(default)]
    options: BTreeMap<String, String>,
    #[serde(default)]
    encoding: RowEncoding,
    /// Ends a query after this many rows or changes.
    max_rows: Option<usize>,
    /// Slows a query down to this rate. No rows are dropped.
    #[schema(value_type = Option<u32>, minimum = 1)]
    max_rows_per_second: Option<NonZeroUsize>,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    owner: String,
}

async fn execute_statement(call: ApiCall, _: Empty, statement: Statement) -> Result<EventStream> {
    let Statement { sql, parameters, session, options, encoding, max_rows, max_rows_per_second, namespace, owner } =
        statement;
    let sql = match parameters {
        Some(parameters) => encode(move || weir_sql::bind_parameters(&sql, &parameters)).await?,
        None => sql,
    };
    let session = session.map(Into::into);
    let request = pb::ExecuteRequest {
        request_id: call.request_id(),
        statement: sql,
        session,
        options,
        namespace,
        owner,
        ..Default::default()
    };
    let replies = call.execute(request).await?;
    let rows_left = max_rows.unwrap_or(usize::MAX);
    let relay =
        |output| ResultRelay { output, encoding, max_rows_per_second, rows_left, has_sent_header: false }.run(replies);
    produce(call, relay).await.map(EventStream)
}

/// Converts the replies to a statement into events.
struct ResultRelay {
    output: Output,
    encoding: RowEncoding,
    max_rows_per_second: Option<NonZeroUsize>,
    rows_left: usize,
    has_sent_header: bool,
}

impl ResultRelay {
    async fn run(mut self, mut replies: BoxStream<'static, Result<pb::ExecuteReply>>) -> Result<()> {
        let mut ends_at_own_limit = false;
        let completion = loop {
            match replies.try_next().await?.ok_or_else(interrupted)?.event {
                Some(ExecuteEvent::Job(job)) => {
                    // An unbounded query reaches its LIMIT without its job finishing.
                    if let Some(limit) = job.limit
                        && job.is_endless
                        && !job.has_changes
                        && limit <= self.rows_left as u64
                    {
                        self.rows_left = limit as usize;
                        ends_at_own_limit = true;
                    }
                    self.output.send(Event::Job((&job).into())).await?;
                }
                Some(ExecuteEvent::Rows(mut rows)) => {
                    if !rows.warnings.is_empty() {
                        self.output.send(Event::Warning { warnings: std::mem::take(&mut rows.warnings) }).await?;
                    }
                    self.send_rows(rows).await?;
                    if self.rows_left == 0 {
                        break Completion { truncated: !ends_at_own_limit, ..Completion::default() };
                    }
                }
                Some(ExecuteEvent::Done(done)) => break completion(done)?,
                None => {}
            }
        };
        drop(replies);
        self.output.send(Event::Done(completion)).await
    }

    async fn send_rows(&mut self, rows: pb::ResultRows) -> Result<()> {
        let encoding = self.encoding;
        let batch = read_batch(&rows.arrow)
            .map_err(|error| Error::internal("could not decode the result rows").with_detail(error.to_string()))?;
        if !self.has_sent_header {
            self.output.write(encoding.header(batch.schema_ref())?).await?;
            self.has_sent_header = true;
        }
        let count = batch.num_rows().min(self.rows_left);
        self.rows_left -= count;
        let rate = self.max_rows_per_second.map(NonZeroUsize::get);
        let step = rate.map_or(EVENT_ROWS_MAX, |rate| rate.div_ceil(THROTTLED_EVENTS_PER_SECOND).min(EVENT_ROWS_MAX));
        for start in (0..count).step_by(step) {
            let length = step.min(count - start);
            let part = batch.slice(start, length);
            let changes = rows.changes.get(start..start + length).unwrap_or_default().to_vec();
            self.output.write(encode(move || encoding.rows(&part, &changes)).await?).await?;
            if let Some(rate) = rate {
                tokio::time::sleep(Duration::from_secs_f64(length as f64 / rate as f64)).await;
            }
        }
        Ok(())
    }
}

fn read_batch(ipc: &[u8]) -> Result<RecordBatch, ArrowError> {
    let mut reader = StreamReader::try_new(ipc, None)?;
    reader.next().unwrap_or_else(|| Ok(RecordBatch::new_empty(reader.schema())))
}

fn completion(done: pb::StatementDone) -> Result<Completion> {
    let objects = done.rows.iter().map(|row| decode(row)).collect::<Result<_>>()?;
    Ok(Completion {
        session: done.session.map(Into::into),
        text: done.text,
        objects,
        warnings: done.warnings,
        ..Completion::default()
    })
}

fn interrupted() -> Error {
    Error::unavailable("the JobManager stopped before the statement had ended")
}

list_parameters! {
    struct TableFilter {
        #[serde(default)]
        namespace: String,
        #[serde(default)]
        database: String,
    }
}

/// A declared table or view.
#[derive(Serialize, ToSchema)]
struct TableName {
    name: String,
}

async fn list_tables(call: ApiCall, filter: TableFilter, _: Empty) -> Result<Page<TableName>> {
    let range = filter.range()?;
    let scope = TableScope { namespace: filter.namespace, database: filter.database };
    let rows = show(&call, scope, "SHOW TABLES".to_owned()).await?;
    Ok(range
        .select(rows.iter().map(|row| TableName { name: row["table name"].as_str().unwrap_or_default().to_owned() })))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TableScope {
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    database: String,
}

impl TableScope {
    /// Returns the default database of a namespace.
    pub(super) fn of(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), database: String::new() }
    }
}

/// A declared table or view with its columns.
#[derive(Serialize, ToSchema)]
struct Table {
    name: String,
    /// The rows of DESCRIBE, with the members `name`, `type`, `null`, `key`, `extras` and `watermark`.
    columns: Vec<Value>,
}

async fn get_table(call: ApiCall, scope: TableScope, _: Empty) -> Result<Json<Table>> {
    let name = call.path("table");
    let columns = show(&call, scope, describe_statement(&name)).await?;
    Ok(Json(Table { name, columns }))
}

/// Returns the statement that lists the columns of a table.
pub(super) fn describe_statement(table: &str) -> String {
    format!("DESCRIBE `{}`", table.replace('`', "``"))
}

/// Returns the rows of a SHOW or DESCRIBE statement.
pub(super) async fn show(call: &ApiCall, scope: TableScope, statement: String) -> Result<Vec<Value>> {
    let session = Some(pb::Session { database: scope.database, ..Default::default() });
    let request = pb::ExecuteRequest { statement, session, namespace: scope.namespace, ..Default::default() };
    match call.execute(request).await?.try_next().await?.and_then(|reply| reply.event) {
        Some(ExecuteEvent::Done(done)) => Ok(completion(done)?.objects),
        _ => Err(interrupted()),
    }
}
