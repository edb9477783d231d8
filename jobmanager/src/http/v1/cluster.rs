//! The routes for the cluster's processes and slots.

use axum::http::Method;
use serde::Deserialize;
use utoipa::ToSchema;
use weir_api_json::cluster::{Cluster, Member, Overview};
use weir_api_json::list;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use crate::http::call::{ApiCall, rpc};
use crate::http::reply::{Json, Page};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/overview", "ListJobs", "Count slots and jobs", get_overview);
    routes.add(Method::GET, "/cluster", "ClusterStatus", "Show the cluster and its TaskManagers", get_cluster);
    routes.add(Method::GET, "/members", "ListMembers", "List the JobManagers", list_members);
    routes.add(Method::PUT, "/members/{member}", "AddMember", "Add a running JobManager", add_member);
    routes.add(Method::DELETE, "/members/{member}", "RemoveMember", "Remove a JobManager", remove_member);
}

async fn get_overview(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Overview>> {
    let status = rpc!(call.cluster_status(pb::ClusterStatusRequest {}))?;
    let jobs = rpc!(call.list_jobs(pb::ListJobsRequest::default()))?.jobs;
    Ok(Json(Overview::from((&status, jobs.as_slice()))))
}

async fn get_cluster(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Cluster>> {
    Ok(Json(Cluster::from(&rpc!(call.cluster_status(pb::ClusterStatusRequest {}))?)))
}

async fn list_members(call: ApiCall, _: Empty, _: Empty) -> Result<Page<Member>> {
    Ok(list(&rpc!(call.list_members(pb::ListMembersRequest {}))?.members).into())
}

/// A JobManager that was started with `--join`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MemberRequest {
    /// The gRPC address, as `HOST:PORT`.
    address: String,
}

async fn add_member(call: ApiCall, _: Empty, body: MemberRequest) -> Result<Page<Member>> {
    let request = pb::AddMemberRequest { id: member_id(&call)?, address: body.address };
    Ok(list(&rpc!(call.add_member(request))?.members).into())
}

async fn remove_member(call: ApiCall, _: Empty, _: Empty) -> Result<Page<Member>> {
    let request = pb::RemoveMemberRequest { id: member_id(&call)? };
    Ok(list(&rpc!(call.remove_member(request))?.members).into())
}

fn member_id(call: &ApiCall) -> Result<u64> {
    let text = call.path("member");
    text.parse().map_err(|_| Error::invalid(format!("{text:?} is not a member number")))
}
