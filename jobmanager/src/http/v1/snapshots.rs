//! The routes that take snapshots and manage the catalogue.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use weir_api_json::inputs::ReplicationSlot;
use weir_api_json::list;
use weir_api_json::snapshots::{
    DeletedSnapshot, Explanation, Garbage, Snapshot, SnapshotProgress, SnapshotRemoval, Verification,
};
use weir_proto::pb::client::v1 as pb;
use weir_state::verify::Report;
use weir_types::Result;

use super::{NameScope, comma_separated, pairs};
use crate::http::call::{ApiCall, rpc};
use crate::http::reply::{Json, Page, decode, list_parameters};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::POST, "/jobs/{job}/savepoints", "TriggerSnapshot", "Take a savepoint", take_savepoint);
    routes.add(Method::POST, "/jobs/{job}/checkpoints", "TriggerSnapshot", "Take a checkpoint", take_checkpoint);
    routes.add(Method::GET, "/snapshot-requests/{key}", "DescribeRequest", "Show a request's progress", get_progress);
    routes.add(Method::GET, "/snapshots", "ListSnapshots", "List snapshots in descending order", list_snapshots);
    routes.add(Method::POST, "/snapshots", "ImportSnapshot", "Import another cluster's savepoint", import_snapshot);
    routes.add(Method::GET, "/snapshots/{snapshot}", "DescribeSnapshot", "Show a snapshot", get_snapshot);
    routes.add(Method::PATCH, "/snapshots/{snapshot}", "AnnotateSnapshot", "Annotate a snapshot", annotate_snapshot);
    routes.add(Method::DELETE, "/snapshots/{snapshot}", "DeleteSnapshot", "Delete a snapshot", delete_snapshot);
    routes.add(Method::POST, "/snapshots/{snapshot}/cancel", "CancelSnapshot", "Abort a snapshot", cancel_snapshot);
    routes.add(Method::POST, "/snapshots/{snapshot}/verify", "VerifySnapshot", "Verify a snapshot", verify_snapshot);
    routes.add(
        Method::GET,
        "/snapshots/{snapshot}/explanation",
        "ExplainSnapshot",
        "Explain a snapshot's outcome",
        explain_snapshot,
    );
    routes.add(Method::GET, "/deleted-snapshots", "ListDeleted", "List deleted snapshots, newest first", list_deleted);
    routes.add(Method::GET, "/replication-slots", "ListReplicationSlots", "List replication slots", list_slots);
    routes.add(Method::POST, "/garbage-collections", "CollectGarbage", "Remove unreferenced data", collect_garbage);
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SavepointRequest {
    name: Option<String>,
    note: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    /// Protects the savepoint from automatic deletion.
    #[serde(default)]
    pinned: bool,
    /// The parent directory of the savepoint.
    directory: Option<String>,
    timeout_ms: Option<u64>,
    /// Deletes the oldest unused savepoints if a quota would reject the request.
    #[serde(default)]
    evict_oldest: bool,
    #[serde(default)]
    owner: String,
}

async fn take_savepoint(call: ApiCall, scope: NameScope, body: SavepointRequest) -> Result<Json<Snapshot>> {
    let SavepointRequest { name, note, labels, pinned, directory, timeout_ms, evict_oldest, owner } = body;
    let request = pb::TriggerSnapshotRequest {
        savepoint: true,
        name,
        note,
        labels,
        pinned,
        directory,
        timeout_ms,
        evict_oldest,
        owner,
        ..Default::default()
    };
    trigger(&call, scope, request).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CheckpointRequest {
    timeout_ms: Option<u64>,
    #[serde(default)]
    owner: String,
}

async fn take_checkpoint(call: ApiCall, scope: NameScope, body: CheckpointRequest) -> Result<Json<Snapshot>> {
    let CheckpointRequest { timeout_ms, owner } = body;
    trigger(&call, scope, pb::TriggerSnapshotRequest { timeout_ms, owner, ..Default::default() }).await
}

async fn trigger(call: &ApiCall, scope: NameScope, mut request: pb::TriggerSnapshotRequest) -> Result<Json<Snapshot>> {
    request.request_id = call.request_id();
    request.job = call.path("job");
    request.namespace = scope.namespace;
    Ok(Json(Snapshot::from(&rpc!(call.trigger_snapshot(request))?)))
}

async fn get_progress(call: ApiCall, _: Empty, _: Empty) -> Result<Json<SnapshotProgress>> {
    let request = pb::RequestRef { request_id: call.path("key") };
    Ok(Json(SnapshotProgress::from(&rpc!(call.describe_request(request))?)))
}

#[derive(PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum SnapshotKind {
    Checkpoint,
    Savepoint,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum SortKey {
    Time,
    Bytes,
    Exclusive,
    Duration,
    Rows,
    Job,
    Name,
}

list_parameters! {
    struct SnapshotFilter {
        job: Option<String>,
        namespace: Option<String>,
        owner: Option<String>,
        #[param(inline)]
        kind: Option<SnapshotKind>,
        /// States, separated by commas, such as `COMPLETED,FAILED`.
        state: Option<String>,
        /// Labels that must all match, as `KEY=VALUE,KEY=VALUE`.
        label: Option<String>,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
        /// The default is `time`.
        #[param(inline)]
        sort: Option<SortKey>,
        /// Includes `timings` and `sources`, which are otherwise empty.
        #[serde(default)]
        details: bool,
    }
}

async fn list_snapshots(call: ApiCall, filter: SnapshotFilter, _: Empty) -> Result<Page<Snapshot>> {
    let range = filter.range()?;
    let order = match filter.sort {
        None | Some(SortKey::Time) => pb::SnapshotOrder::Time,
        Some(SortKey::Bytes) => pb::SnapshotOrder::Bytes,
        Some(SortKey::Exclusive) => pb::SnapshotOrder::ExclusiveBytes,
        Some(SortKey::Duration) => pb::SnapshotOrder::Duration,
        Some(SortKey::Rows) => pb::SnapshotOrder::Rows,
        Some(SortKey::Job) => pb::SnapshotOrder::Job,
        Some(SortKey::Name) => pb::SnapshotOrder::Name,
    };
    let labels = pairs(filter.label.as_deref())?;
    let request = pb::ListSnapshotsRequest {
        job: filter.job,
        savepoints: filter.kind.map(|kind| kind == SnapshotKind::Savepoint),
        states: comma_separated(filter.state.as_deref()).map(str::to_owned).collect(),
        owner: filter.owner,
        namespace: filter.namespace,
        labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        since_ms: filter.since_ms,
        until_ms: filter.until_ms,
        order: order.into(),
        reverse: true,
        limit: Some(range.limit),
        skip: range.offset,
    };
    let mut reply = rpc!(call.list_snapshots(request))?;
    if !filter.details {
        for snapshot in &mut reply.snapshots {
            snapshot.timings.clear();
            snapshot.sources.clear();
        }
    }
    Ok(Page { items: list(&reply.snapshots), total: reply.total })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ImportRequest {
    /// The savepoint's directory, which the JobManager must be able to read.
    directory: String,
    name: Option<String>,
    note: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    pinned: bool,
    timeout_ms: Option<u64>,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    owner: String,
}

async fn import_snapshot(call: ApiCall, _: Empty, body: ImportRequest) -> Result<Json<Snapshot>> {
    let ImportRequest { directory, name, note, labels, pinned, timeout_ms, namespace, owner } = body;
    let request_id = call.request_id();
    let request =
        pb::ImportSnapshotRequest { request_id, directory, name, note, labels, pinned, timeout_ms, namespace, owner };
    Ok(Json(Snapshot::from(&rpc!(call.import_snapshot(request))?)))
}

fn snapshot_request(call: &ApiCall, scope: NameScope) -> pb::SnapshotRequest {
    pb::SnapshotRequest { request_id: call.request_id(), snapshot: call.path("snapshot"), namespace: scope.namespace }
}

async fn get_snapshot(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<Snapshot>> {
    Ok(Json(Snapshot::from(&rpc!(call.describe_snapshot(snapshot_request(&call, scope)))?)))
}

async fn cancel_snapshot(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<Snapshot>> {
    Ok(Json(Snapshot::from(&rpc!(call.cancel_snapshot(snapshot_request(&call, scope)))?)))
}

async fn explain_snapshot(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<Explanation>> {
    Ok(Json(Explanation::from(&rpc!(call.explain_snapshot(snapshot_request(&call, scope)))?)))
}

async fn verify_snapshot(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<Verification>> {
    let reply = rpc!(call.verify_snapshot(snapshot_request(&call, scope)))?;
    let report: Report = decode(&reply.report)?;
    Ok(Json(Verification::from((&report, reply.directory.as_str(), reply.inputs.as_slice()))))
}

list_parameters! {
    struct SlotFilter {
        /// Lists only the slots that this namespace uses.
        namespace: Option<String>,
    }
}

async fn list_slots(call: ApiCall, filter: SlotFilter, _: Empty) -> Result<Page<ReplicationSlot>> {
    let range = filter.range()?;
    let reply = rpc!(call.list_replication_slots(pb::ListReplicationSlotsRequest { namespace: filter.namespace }))?;
    Ok(range.select(reply.slots.iter()))
}

/// Changes to a snapshot's annotations. An empty string removes the name or the note.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AnnotationRequest {
    name: Option<String>,
    note: Option<String>,
    #[serde(default)]
    set_labels: BTreeMap<String, String>,
    #[serde(default)]
    remove_labels: Vec<String>,
    pinned: Option<bool>,
}

async fn annotate_snapshot(call: ApiCall, scope: NameScope, body: AnnotationRequest) -> Result<Json<Snapshot>> {
    let AnnotationRequest { name, note, set_labels, remove_labels, pinned } = body;
    let pb::SnapshotRequest { request_id, snapshot, namespace } = snapshot_request(&call, scope);
    let request =
        pb::AnnotateSnapshotRequest { request_id, snapshot, namespace, name, note, set_labels, remove_labels, pinned };
    Ok(Json(Snapshot::from(&rpc!(call.annotate_snapshot(request))?)))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DeleteParameters {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
    /// Deletes the snapshot even if it is pinned or is its job's last usable one.
    #[serde(default)]
    force: bool,
    /// The user to record as the requester.
    #[serde(default)]
    owner: String,
}

async fn delete_snapshot(call: ApiCall, parameters: DeleteParameters, _: Empty) -> Result<Json<SnapshotRemoval>> {
    let DeleteParameters { namespace, force, owner } = parameters;
    let request = pb::DeleteSnapshotRequest {
        request_id: call.request_id(),
        snapshot: call.path("snapshot"),
        namespace,
        force,
        owner,
    };
    Ok(Json(SnapshotRemoval::from(&rpc!(call.delete_snapshot(request))?)))
}

list_parameters! {
    struct DeletedFilter {
        job: Option<String>,
        namespace: Option<String>,
    }
}

async fn list_deleted(call: ApiCall, filter: DeletedFilter, _: Empty) -> Result<Page<DeletedSnapshot>> {
    let range = filter.range()?;
    let reply = rpc!(call.list_deleted(pb::ListDeletedRequest { job: filter.job, namespace: filter.namespace }))?;
    Ok(range.select(reply.snapshots.iter().rev()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CollectionRequest {
    #[serde(default)]
    dry_run: bool,
    /// Skips directories that were modified more recently than this.
    older_than_ms: Option<u64>,
}

async fn collect_garbage(call: ApiCall, _: Empty, body: CollectionRequest) -> Result<Page<Garbage>> {
    let request = pb::CollectGarbageRequest { dry_run: body.dry_run, older_than_ms: body.older_than_ms };
    Ok(list(&rpc!(call.collect_garbage(request))?.garbage).into())
}
