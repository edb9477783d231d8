//! The routes that predate `/api/v1`. They keep their responses for existing clients, and get no new features.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use weir_access::{CallContext, Subject, calls};
use weir_api_json::cluster::Overview;
use weir_api_json::jobs::{Chain, Job, JobFailure};
use weir_api_json::quotas::{QuotaConsumer, limits};
use weir_api_json::snapshots::{Explanation, Snapshot};
use weir_net::Peer;
use weir_proto::pb::client::v1 as pb;
use weir_service::http::{HttpError, RequestCheck};
use weir_types::Error;

use crate::access::Authorizer;
use crate::event::{Event, Request};
use crate::handle::LeaderHandle;
use crate::rpc::ask;

type Reply = Result<axum::Json<Value>, HttpError>;

/// Builds the routes. Each route corresponds to a gRPC call and requires the same permissions.
pub(crate) fn router(authorizer: Authorizer, leader: LeaderHandle, request_check: RequestCheck) -> Router {
    let api = Arc::new(Api { authorizer, leader, request_check });
    let as_call =
        |name, route: MethodRouter<Arc<Api>>| route.route_layer(from_fn_with_state((api.clone(), name), admit));
    Router::new()
        .route("/overview", as_call("ListJobs", get(overview)))
        .route("/jobs", as_call("ListJobs", get(jobs)))
        .route("/jobs/{job}", as_call("DescribeJob", get(job)))
        .route("/jobs/{job}/checkpoints", as_call("ListSnapshots", get(checkpoints)))
        .route("/jobs/{job}/savepoints", as_call("TriggerSnapshot", post(savepoint)))
        .route("/quotas", as_call("ListQuotas", get(quotas)))
        .route("/snapshots", as_call("ListSnapshots", get(snapshots)))
        .route("/snapshots/{snapshot}", as_call("DescribeSnapshot", get(snapshot)))
        .route("/snapshots/{snapshot}/explanation", as_call("ExplainSnapshot", get(explanation)))
        .with_state(api)
}

struct Api {
    authorizer: Authorizer,
    leader: LeaderHandle,
    request_check: RequestCheck,
}

/// Authenticates a request and attaches its [`CallContext`] before the body is read.
async fn admit(
    State((api, name)): State<(Arc<Api>, &'static str)>,
    request: axum::extract::Request,
    next: Next,
) -> Result<Response, HttpError> {
    let (mut head, body) = request.into_parts();
    let call = calls::find(calls::CLIENT, name).ok_or_else(|| Error::internal(format!("there is no call {name}")))?;
    let peer = Peer::of(&head.extensions)?;
    let call_context = weir_access::admit(&api.authorizer, call, peer, &head.headers).await?;
    if let Err(error) = api.request_check.check(peer, &head.method, &head.headers) {
        let subject = Subject { target: head.uri.path().to_owned(), ..Subject::default() };
        return Err(api.authorizer.refuse(&call_context, &subject, error).await.into());
    }
    head.extensions.insert(call_context);
    Ok(next.run(axum::extract::Request::from_parts(head, body)).await)
}

async fn overview(State(api): State<Arc<Api>>, Extension(call_context): Extension<CallContext>) -> Reply {
    let status = ask(&api.leader, |to| Event::Request(Request::Status(to))).await?;
    let jobs = api.authorizer.jobs(&call_context, pb::ListJobsRequest::default()).await?.jobs;
    Ok(axum::Json(json!(Overview::from((&status, jobs.as_slice())))))
}

async fn jobs(State(api): State<Arc<Api>>, Extension(call_context): Extension<CallContext>) -> Reply {
    let reply = api.authorizer.jobs(&call_context, pb::ListJobsRequest::default()).await?;
    Ok(axum::Json(json!({ "jobs": reply.jobs.iter().map(Job::from).collect::<Vec<_>>() })))
}

async fn job(
    State(api): State<Arc<Api>>,
    Extension(call_context): Extension<CallContext>,
    Path(job): Path<String>,
) -> Reply {
    let wanted = pb::JobRequest { job, ..Default::default() };
    let detail = api.authorizer.ask(&call_context, wanted, Request::Job).await?;
    let mut value = json!(detail.summary.as_ref().map(Job::from));
    value["chains"] = detail.chains.iter().map(chain_json).collect();
    value["rows_in"] = json!(detail.rows_in);
    value["rows_out"] = json!(detail.rows_out);
    value["late_rows"] = json!(detail.late_rows);
    value["waiting_for"] = json!(detail.waiting_for);
    value["plan"] = json!(detail.plan);
    value["failures"] = detail.failures.iter().map(|failure| json!(JobFailure::from(failure))).collect();
    value["failures_total"] = json!(detail.failures_total);
    Ok(axum::Json(value))
}

/// Returns a chain as JSON. These routes write a missing watermark as the minimum integer instead of `null`.
fn chain_json(chain: &pb::Chain) -> Value {
    let mut value = json!(Chain::from(chain));
    for (index, subtask) in chain.subtasks.iter().enumerate() {
        let view = &mut value["subtasks"][index];
        view["watermark_ms"] = json!(subtask.watermark_ms);
        for (index, split) in subtask.splits.iter().enumerate() {
            view["splits"][index]["watermark_ms"] = json!(split.watermark_ms);
        }
    }
    value
}

/// The body of a savepoint request. Omitted fields take their defaults.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Savepoint {
    /// The idempotency key. A retry with the same id returns the savepoint that the first request started.
    request_id: String,
    directory: Option<String>,
    timeout_ms: Option<u64>,
    owner: String,
    name: Option<String>,
}

async fn savepoint(
    State(api): State<Arc<Api>>,
    Extension(call_context): Extension<CallContext>,
    Path(job): Path<String>,
    body: Bytes,
) -> Reply {
    let wrong = |error: serde_json::Error| {
        HttpError(Error::invalid("the body is not a valid savepoint request").with_detail(error.to_string()))
    };
    let asked: Savepoint =
        if body.is_empty() { Savepoint::default() } else { serde_json::from_slice(&body).map_err(wrong)? };
    let Savepoint { request_id, directory, timeout_ms, owner, name } = asked;
    let wanted = pb::TriggerSnapshotRequest {
        request_id,
        job,
        savepoint: true,
        directory,
        timeout_ms,
        owner,
        name,
        ..Default::default()
    };
    let taken = api.authorizer.ask(&call_context, wanted, Request::Trigger).await?;
    Ok(axum::Json(json!(Snapshot::from(&taken))))
}

async fn quotas(State(api): State<Arc<Api>>, Extension(call_context): Extension<CallContext>) -> Reply {
    let reply = api.authorizer.quotas(&call_context, pb::ListQuotasRequest::default()).await?;
    Ok(axum::Json(json!({ "quotas": reply.quotas.iter().map(quota_json).collect::<Vec<_>>() })))
}

fn quota_json(quota: &pb::Quota) -> Value {
    json!({
        "level": quota.level,
        "limits": limits(quota.limits),
        "set": limits(quota.set),
        "savepoints": quota.savepoints,
        "retained_checkpoints": quota.retained_checkpoints,
        "bytes": quota.bytes,
        "shared_bytes": quota.shared_bytes,
        "checkpoint_reserve": quota.checkpoint_reserve,
        "in_flight": quota.in_flight,
        "queued": quota.queued,
        "since_last_savepoint_ms": quota.since_last_savepoint_ms,
        "oldest_savepoint_ms": quota.oldest_savepoint_ms,
        "slots": quota.slots,
        "running_jobs": quota.running_jobs,
        "declarations": quota.declarations,
        "partitions": quota.partitions,
        "stream_bytes": quota.stream_bytes,
        "consumers": quota.consumers.iter().map(QuotaConsumer::from).collect::<Vec<_>>(),
    })
}

async fn checkpoints(
    State(api): State<Arc<Api>>,
    Extension(call_context): Extension<CallContext>,
    Path(job): Path<String>,
) -> Reply {
    let wanted = pb::ListSnapshotsRequest { job: Some(job), ..Default::default() };
    list(&api.authorizer, &call_context, wanted).await
}

async fn snapshots(State(api): State<Arc<Api>>, Extension(call_context): Extension<CallContext>) -> Reply {
    list(&api.authorizer, &call_context, pb::ListSnapshotsRequest::default()).await
}

async fn list(authorizer: &Authorizer, call_context: &CallContext, wanted: pb::ListSnapshotsRequest) -> Reply {
    let reply = authorizer.snapshots(call_context, wanted).await?;
    Ok(axum::Json(json!({ "snapshots": reply.snapshots.iter().map(Snapshot::from).collect::<Vec<_>>() })))
}

async fn snapshot(
    State(api): State<Arc<Api>>,
    Extension(call_context): Extension<CallContext>,
    Path(snapshot): Path<String>,
) -> Reply {
    let snapshot = api.authorizer.ask(&call_context, named(snapshot), Request::Snapshot).await?;
    Ok(axum::Json(json!(Snapshot::from(&snapshot))))
}

async fn explanation(
    State(api): State<Arc<Api>>,
    Extension(call_context): Extension<CallContext>,
    Path(snapshot): Path<String>,
) -> Reply {
    let explanation = api.authorizer.ask(&call_context, named(snapshot), Request::Explain).await?;
    Ok(axum::Json(json!(Explanation::from(&explanation))))
}

/// Builds a request that resolves `snapshot` in all namespaces visible to the caller.
fn named(snapshot: String) -> pb::SnapshotRequest {
    pb::SnapshotRequest { snapshot, ..pb::SnapshotRequest::default() }
}
