//! The routes that manage streams and reader groups. The store authorises and audits each call.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use weir_api_json::streams::{Group, Stream, StreamEntry, StreamPin};
use weir_types::ids::{PartitionId, PinHolder, TransactionId};
use weir_types::store::{Durability, Retention, StreamOptions};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Code, Result};

use crate::http::call::ApiCall;
use crate::http::reply::{EncodedJson, Json, Page, json_line, list_parameters};
use crate::http::routes::{Empty, Routes};

/// The path of a stream.
pub(super) const STREAM: &str = "/streams/{namespace}/{stream}";

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/streams", "ListStreams", "List streams", list_streams);
    routes.add(Method::GET, STREAM, "DescribeStream", "Show a stream's partitions", get_stream);
    routes.add(
        Method::PUT,
        STREAM,
        "CreateStream",
        "Create a stream, unless it exists with these options",
        create_stream,
    );
    routes.add(Method::DELETE, STREAM, "DeleteStream", "Delete a stream", delete_stream);
    routes.add(Method::PUT, &format!("{STREAM}/retention"), "SetRetention", "Replace the retention", set_retention);
    routes.add(Method::POST, &format!("{STREAM}/truncate"), "Truncate", "Delete old records", truncate_stream);
    routes.add(Method::GET, &format!("{STREAM}/pins"), "ListPins", "List a stream's pins", list_pins);
    routes.add(Method::DELETE, &format!("{STREAM}/pins/{{holder}}"), "DeletePin", "Remove a pin", delete_pin);
    routes.add(
        Method::GET,
        &format!("{STREAM}/transactions"),
        "ListTransactions",
        "List transactions",
        list_transactions,
    );
    routes.add(
        Method::DELETE,
        &format!("{STREAM}/transactions/{{transaction}}"),
        "DecideTransactions",
        "Abort a transaction",
        abort_transaction,
    );
    routes.add(Method::GET, "/groups", "ListGroups", "List reader groups with their lag", list_groups);
    routes.add(Method::GET, "/groups/{group}", "DescribeGroup", "Show a reader group", get_group);
    routes.add(Method::DELETE, "/groups/{group}", "DeleteGroup", "Delete a reader group", delete_group);
}

pub(super) fn stream_name(call: &ApiCall) -> Result<StreamName> {
    format!("{}/{}", call.path("namespace"), call.path("stream")).parse()
}

list_parameters! {
    struct StreamFilter {
        namespace: Option<String>,
    }
}

async fn list_streams(call: ApiCall, filter: StreamFilter, _: Empty) -> Result<Page<StreamEntry>> {
    let range = filter.range()?;
    Ok(range.select(call.store()?.list_streams(filter.namespace.as_deref()).await?.iter()))
}

async fn get_stream(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Stream>> {
    Ok(Json(Stream::from(&call.store()?.describe_stream(&stream_name(&call)?).await?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StreamRequest {
    /// The default is 1.
    partitions: Option<u32>,
    /// The size of a partition above which its oldest records are deleted.
    retention_bytes: Option<u64>,
    /// The age above which records are deleted.
    retention_ms: Option<u64>,
    /// Whether the newest record of each key is kept beyond the limits.
    #[serde(default)]
    compact: bool,
    /// Whether an append waits until its records are on disk. The default is true.
    fsync: Option<bool>,
}

async fn create_stream(call: ApiCall, _: Empty, body: StreamRequest) -> Result<Json<Stream>> {
    let options = StreamOptions {
        retention: Retention { max_bytes: body.retention_bytes, max_age_ms: body.retention_ms, compact: body.compact },
        durability: if body.fsync == Some(false) { Durability::Os } else { Durability::Fsync },
        ..StreamOptions::new(body.partitions.unwrap_or(1))
    };
    Ok(Json(Stream::from(&call.store()?.create_stream(&stream_name(&call)?, &options, true).await?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RetentionRequest {
    /// The size of a partition above which its oldest records are deleted. The default is no limit.
    retention_bytes: Option<u64>,
    /// The age above which records are deleted. The default is no limit.
    retention_ms: Option<u64>,
    /// Whether the newest record of each key is kept beyond the limits. It has no default, because omitting it could
    /// delete those records.
    compact: bool,
}

async fn set_retention(call: ApiCall, _: Empty, body: RetentionRequest) -> Result<Json<Stream>> {
    let retention = Retention { max_bytes: body.retention_bytes, max_age_ms: body.retention_ms, compact: body.compact };
    Ok(Json(Stream::from(&call.store()?.set_retention(&stream_name(&call)?, retention).await?)))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ForceParameter {
    /// Proceeds even if a job, a snapshot or a reader may still need the resource.
    #[serde(default)]
    force: bool,
}

/// The result of deleting a resource of the store.
#[derive(Serialize, ToSchema)]
struct Removal {
    /// The name of the resource.
    deleted: String,
}

/// Builds the response to a deletion. The store does not record idempotency keys, so a request that has one may be a
/// retry, and succeeds if the resource is already gone.
fn removal(call: &ApiCall, deleted: String, result: Result<()>) -> Result<Json<Removal>> {
    match result {
        Err(error) if error.code != Code::NotFound || call.idempotency_key.is_none() => Err(error),
        _ => Ok(Json(Removal { deleted })),
    }
}

async fn delete_stream(call: ApiCall, parameter: ForceParameter, _: Empty) -> Result<Json<Removal>> {
    let stream = stream_name(&call)?;
    removal(&call, stream.to_string(), call.store()?.delete_stream(&stream, parameter.force).await)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TruncateRequest {
    /// The first offset to keep, by partition number.
    #[schema(value_type = BTreeMap<String, u64>)]
    before: BTreeMap<u32, u64>,
    /// Truncates even past pins.
    #[serde(default)]
    force: bool,
}

async fn truncate_stream(call: ApiCall, _: Empty, body: TruncateRequest) -> Result<EncodedJson> {
    let cut = StreamCut(
        body.before.into_iter().map(|(partition, offset)| (PartitionId(partition), Offset(offset))).collect(),
    );
    json_line(&call.store()?.truncate(&stream_name(&call)?, &cut, body.force).await?).map(EncodedJson)
}

list_parameters! {
    struct PageParameters {}
}

async fn list_pins(call: ApiCall, page: PageParameters, _: Empty) -> Result<Page<StreamPin>> {
    let range = page.range()?;
    Ok(range.select(call.store()?.holds(&stream_name(&call)?).await?.iter()))
}

async fn delete_pin(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Removal>> {
    let holder = PinHolder::new(call.path("holder"))?;
    call.store()?.unpin(&stream_name(&call)?, &holder).await?;
    Ok(Json(Removal { deleted: holder.to_string() }))
}

async fn list_transactions(call: ApiCall, page: PageParameters, _: Empty) -> Result<EncodedJson> {
    let range = page.range()?;
    let transactions = call.store()?.transactions(&stream_name(&call)?).await?;
    let page: Page<weir_types::store::TransactionInfo> = range.select(transactions.into_iter());
    json_line(&page).map(EncodedJson)
}

async fn abort_transaction(call: ApiCall, parameter: ForceParameter, _: Empty) -> Result<Json<Removal>> {
    let ids = [TransactionId::new(call.path("transaction"))?];
    call.store()?.abort_manually(&stream_name(&call)?, &ids, parameter.force).await?;
    Ok(Json(Removal { deleted: call.path("transaction") }))
}

list_parameters! {
    struct GroupFilter {
        /// Lists only the groups of this stream, given as `NAMESPACE/NAME`.
        stream: Option<String>,
    }
}

async fn list_groups(call: ApiCall, filter: GroupFilter, _: Empty) -> Result<Page<Group>> {
    let range = filter.range()?;
    let store = call.store()?;
    let stream: Option<StreamName> = filter.stream.as_deref().map(str::parse).transpose()?;
    let groups = store.list_groups(stream.as_ref()).await?;
    let streams = store.list_streams(stream.as_ref().map(StreamName::scope)).await?;
    Ok(range.select(groups.iter().map(|group| (group, streams.get(&group.stream).and_then(|info| info.as_ref().ok())))))
}

async fn get_group(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Group>> {
    let store = call.store()?;
    let group = store.describe_group(&call.path("group").parse()?).await?;
    let stream = store.describe_stream(&group.stream).await.ok();
    Ok(Json(Group::from((&group, stream.as_ref()))))
}

async fn delete_group(call: ApiCall, parameter: ForceParameter, _: Empty) -> Result<Json<Removal>> {
    let result = call.store()?.delete_group(&call.path("group").parse()?, None, parameter.force).await;
    removal(&call, call.path("group"), result)
}
