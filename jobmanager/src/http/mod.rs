//! The JobManager's HTTP routes: the API below `/api/v1`, the older unversioned routes, and the dashboard.
//!
//! The API makes no access decisions of its own. A handler converts JSON to a typed request, and passes it to the
//! service that also serves gRPC or, with the caller's token, to the leader or the stream store. Roles, namespace
//! filtering, redaction and auditing are therefore the same for both protocols.

mod call;
mod documents;
mod events;
mod inspection;
mod openapi;
mod reply;
mod routes;
mod rows;
mod unversioned;
mod v1;

use std::sync::Arc;

use axum::Router;
use weir_service::Shutdown;
use weir_types::Result;

use crate::access::Authorizer;
use crate::config::Config;
use crate::handle::LeaderHandle;
use crate::rpc::ServiceSlot;
pub(crate) use inspection::worker::run as run_snapshot_worker;

/// Builds all routes.
///
/// # Errors
/// `INVALID_ARGUMENT` if the store's address is malformed.
pub(crate) fn router(
    config: &Config,
    authorizer: Authorizer,
    leader: LeaderHandle,
    service: ServiceSlot,
    shutdown: Shutdown,
) -> Result<Router> {
    let unversioned = unversioned::router(authorizer.clone(), leader.clone(), config.http.request_check());
    let api = call::Api::new(config, authorizer, leader, service, shutdown)?;
    Ok(v1::routes().into_router(Arc::new(api)).merge(unversioned).merge(crate::dashboard::router()))
}
