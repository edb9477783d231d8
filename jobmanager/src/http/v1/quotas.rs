//! The routes for quotas and retention policies.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::Deserialize;
use utoipa::ToSchema;
use weir_api_json::quotas::{Policy, Quota, QuotaUpdate};
use weir_proto::pb::client::v1 as pb;
use weir_types::quota::{QuotaDimension, QuotaLimits};
use weir_types::{Error, Result};

use crate::http::call::{ApiCall, rpc};
use crate::http::reply::{Json, Page, list_parameters};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/quotas", "ListQuotas", "List quotas and their usage", list_quotas);
    routes.add(Method::PATCH, "/quotas/{level}", "SetQuota", "Change the limits of a level", set_quota);
    routes.add(Method::DELETE, "/quotas/{level}", "SetQuota", "Remove the limits of a level", remove_quota);
    routes.add(Method::GET, "/policies", "ListPolicies", "List savepoint policies", list_policies);
    routes.add(Method::PUT, "/policies/{level}", "SetPolicy", "Set a savepoint policy", set_policy);
    routes.add(Method::DELETE, "/policies/{level}", "RemovePolicy", "Remove a savepoint policy", remove_policy);
}

list_parameters! {
    struct QuotaFilter {
        /// Lists only this level.
        level: Option<String>,
        /// Lists only this namespace and its jobs.
        namespace: Option<String>,
        /// Lists only levels that have a limit.
        #[serde(default)]
        limited: bool,
    }
}

async fn list_quotas(call: ApiCall, filter: QuotaFilter, _: Empty) -> Result<Page<Quota>> {
    let range = filter.range()?;
    let QuotaFilter { level, namespace, limited, .. } = filter;
    let request = pb::ListQuotasRequest { level, namespace, limited, skip: range.offset, limit: Some(range.limit) };
    let reply = rpc!(call.list_quotas(request))?;
    Ok(Page { items: weir_api_json::list(&reply.quotas), total: reply.total })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct QuotaRequest {
    /// The new limits by dimension, as counts, bytes or milliseconds. Null means unlimited.
    #[schema(value_type = Object)]
    #[serde(default)]
    limits: BTreeMap<String, Option<u64>>,
    /// The dimensions to reset to their defaults.
    #[serde(default)]
    unset: Vec<String>,
    #[serde(default)]
    dry_run: bool,
}

async fn set_quota(call: ApiCall, _: Empty, body: QuotaRequest) -> Result<Json<QuotaUpdate>> {
    let mut limits = QuotaLimits::default();
    for (name, limit) in body.limits {
        *limits.get_mut(parse_dimension(&name)?) = Some(limit.unwrap_or(QuotaLimits::UNLIMITED));
    }
    let request = pb::SetQuotaRequest {
        request_id: call.request_id(),
        level: call.path("level"),
        limits: Some(limits.into()),
        unset: body.unset,
        remove: false,
        dry_run: body.dry_run,
    };
    Ok(Json(QuotaUpdate::from((&rpc!(call.set_quota(request))?, body.dry_run))))
}

fn parse_dimension(name: &str) -> Result<QuotaDimension> {
    QuotaDimension::ALL.into_iter().find(|dimension| dimension.as_str() == name).ok_or_else(|| {
        let names = QuotaDimension::ALL.map(QuotaDimension::as_str).join(", ");
        Error::invalid(format!("{name:?} is not a quota dimension")).with_hint(format!("Use one of: {names}."))
    })
}

async fn remove_quota(call: ApiCall, _: Empty, _: Empty) -> Result<Json<QuotaUpdate>> {
    let request = pb::SetQuotaRequest {
        request_id: call.request_id(),
        level: call.path("level"),
        remove: true,
        ..Default::default()
    };
    Ok(Json(QuotaUpdate::from((&rpc!(call.set_quota(request))?, false))))
}

list_parameters! {
    struct PolicyFilter {
        /// Lists only this level.
        level: Option<String>,
        /// Lists only this namespace and its jobs.
        namespace: Option<String>,
    }
}

async fn list_policies(call: ApiCall, filter: PolicyFilter, _: Empty) -> Result<Page<Policy>> {
    let range = filter.range()?;
    let reply = rpc!(call.list_policies(pb::ListPoliciesRequest { level: filter.level, namespace: filter.namespace }))?;
    Ok(range.select(reply.policies.iter()))
}

/// The retention and the schedule of savepoints, as for `weir policy set`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PolicyRequest {
    keep_last: Option<u32>,
    keep_for_ms: Option<u64>,
    #[serde(default)]
    keep_labels: BTreeMap<String, String>,
    every_ms: Option<u64>,
    cron: Option<String>,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    owner: String,
}

async fn set_policy(call: ApiCall, _: Empty, body: PolicyRequest) -> Result<Json<Policy>> {
    let PolicyRequest { keep_last, keep_for_ms, keep_labels, every_ms, cron, dry_run, owner } = body;
    let request = pb::SetPolicyRequest {
        request_id: call.request_id(),
        level: call.path("level"),
        keep_last,
        keep_for_ms,
        keep_labels,
        every_ms,
        cron,
        dry_run,
        owner,
    };
    let policy = rpc!(call.set_policy(request))?;
    Ok(Json(if dry_run { Policy::dry_run(&policy) } else { Policy::from(&policy) }))
}

async fn remove_policy(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Policy>> {
    let request =
        pb::RemovePolicyRequest { request_id: call.request_id(), level: call.path("level"), owner: String::new() };
    Ok(Json(Policy::from(&rpc!(call.remove_policy(request))?)))
}
