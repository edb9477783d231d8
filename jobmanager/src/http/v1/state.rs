//! The routes that read the state in a snapshot.
//!
//! Invariant: a request never names a file. Every directory comes from the catalogue, through `OpenSnapshot`.

use std::collections::BTreeMap;

use axum::http::Method;
use futures::TryStreamExt;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use super::NameScope;
use crate::http::call::{ApiCall, rpc};
use crate::http::events::{Chunks, Download, EventStream, produce};
use crate::http::inspection::worker::{Action, ExportFormat, SnapshotLocation};
use crate::http::reply::EncodedJson;
use crate::http::routes::{Empty, Routes};
use crate::http::rows::RowEncoding;

/// The maximum number of additional snapshots in a query.
const OTHERS_MAX: usize = 8;
const HEAVIEST_DEFAULT: u8 = 3;

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/snapshots/{snapshot}/summary", "OpenSnapshot", "Summarise the state", inspect_snapshot);
    routes.add(Method::GET, "/snapshots/{snapshot}/diff/{to}", "OpenSnapshot", "Compare snapshots", diff_snapshots);
    routes.add(Method::GET, "/snapshots/{snapshot}/tables", "OpenSnapshot", "List state tables", list_state_tables);
    routes.add(Method::GET, "/snapshots/{snapshot}/export", "OpenSnapshot", "Download a state table", export_table);
    routes.add(Method::POST, "/snapshots/{snapshot}/query", "OpenSnapshot", "Query the state", query_snapshot);
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct SummaryParameters {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
    /// The number of key hash ranges in which rows are counted. The default is the job's parallelism.
    ranges: Option<u32>,
    /// The number of largest keys to report for each table. The default is 3.
    #[param(maximum = 255)]
    heaviest: Option<u8>,
}

async fn inspect_snapshot(call: ApiCall, parameters: SummaryParameters, _: Empty) -> Result<EncodedJson> {
    let SummaryParameters { namespace, ranges, heaviest } = parameters;
    report(call, namespace, Action::Summarise { ranges, heaviest: heaviest.unwrap_or(HEAVIEST_DEFAULT) }).await
}

async fn diff_snapshots(call: ApiCall, scope: NameScope, _: Empty) -> Result<EncodedJson> {
    let to = locate(&call, call.path("to"), scope.namespace.clone()).await?;
    report(call, scope.namespace, Action::Diff { to }).await
}

async fn list_state_tables(call: ApiCall, scope: NameScope, _: Empty) -> Result<EncodedJson> {
    report(call, scope.namespace, Action::ListTables).await
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ExportParameters {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
    /// The state table, as it is written in a query.
    table: String,
    #[param(inline)]
    format: ExportFormat,
}

async fn export_table(call: ApiCall, parameters: ExportParameters, _: Empty) -> Result<Download> {
    let ExportParameters { namespace, table, format } = parameters;
    run(call, namespace, Action::Export { table, format }).await.map(Download)
}

/// A SELECT statement over the state tables of a snapshot.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StateQuery {
    sql: String,
    /// Further snapshots, by the names that qualify their tables in the query.
    #[serde(default)]
    others: BTreeMap<String, String>,
    #[serde(default)]
    encoding: RowEncoding,
    /// Ends the query after this many rows.
    max_rows: Option<usize>,
}

async fn query_snapshot(call: ApiCall, scope: NameScope, query: StateQuery) -> Result<EventStream> {
    if query.others.len() > OTHERS_MAX {
        return Err(Error::invalid(format!("a query can name at most {OTHERS_MAX} further snapshots")));
    }
    let mut others = Vec::new();
    for (name, snapshot) in query.others {
        others.push((name, locate(&call, snapshot, scope.namespace.clone()).await?));
    }
    let action = Action::Query { sql: query.sql, others, encoding: query.encoding, max_rows: query.max_rows };
    run(call, scope.namespace, action).await.map(EventStream)
}

/// Runs an action whose result is one JSON object.
async fn report(call: ApiCall, namespace: Option<String>, action: Action) -> Result<EncodedJson> {
    let chunks: Vec<_> = run(call, namespace, action).await?.try_collect().await?;
    Ok(EncodedJson(chunks.concat().into()))
}

async fn run(call: ApiCall, namespace: Option<String>, action: Action) -> Result<Chunks> {
    let snapshot = locate(&call, call.path("snapshot"), namespace).await?;
    let inspector = call.inspector();
    produce(call, |output| inspector.run(snapshot, action, output)).await
}

async fn locate(call: &ApiCall, snapshot: String, namespace: Option<String>) -> Result<SnapshotLocation> {
    let request = pb::SnapshotRequest { snapshot, namespace, ..Default::default() };
    let pb::Snapshot { id, state, directory, origin, .. } = rpc!(call.open_snapshot(request))?;
    if matches!(state.as_str(), "QUEUED" | "IN_PROGRESS" | "FAILED" | "DELETING") {
        return Err(Error::new(
            Code::FailedPrecondition,
            format!("snapshot {id} cannot be read, because it is {state}"),
        ));
    }
    // The manifest of an imported snapshot keeps its original id.
    Ok(SnapshotLocation { id: origin.map_or(id, |origin| origin.snapshot), directory })
}
