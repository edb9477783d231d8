//! The routes for logins, tokens and the audit log.

use axum::http::Method;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use weir_api_json::access::{AuditEntry, Identity, Token};
use weir_proto::pb::access::v1 as pb;
use weir_types::Result;

use crate::cluster::metadata::now;
use crate::http::call::{ApiCall, rpc};
use crate::http::reply::{Json, Page, list_parameters};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/whoami", "WhoAmI", "Show the caller's name and roles", whoami);
    routes.add(Method::GET, "/tokens", "ListTokens", "List tokens, newest first", list_tokens);
    routes.add(Method::POST, "/tokens", "CreateToken", "Register a token", create_token);
    routes.add(Method::DELETE, "/tokens/{token}", "RevokeToken", "Revoke a token", revoke_token);
    routes.add(Method::POST, "/job-key/rotate", "RotateJobKey", "Replace the key of job tokens", rotate_job_key);
    routes.add(Method::GET, "/audit", "ListAudit", "List audit records, newest first", list_audit);
}

async fn whoami(call: ApiCall, _: Empty, _: Empty) -> Result<Json<Identity>> {
    Ok(Json(Identity::from(&rpc!(call.who_am_i(pb::WhoAmIRequest {}))?)))
}

list_parameters! {
    struct TokenFilter {}
}

async fn list_tokens(call: ApiCall, filter: TokenFilter, _: Empty) -> Result<Page<Token>> {
    let range = filter.range()?;
    let reply = rpc!(call.list_tokens(pb::ListTokensRequest {}))?;
    Ok(range.select(reply.tokens.iter().rev().map(|token| (token, now().0))))
}

/// A token that the client has generated: `weir_`, followed by at least 32 random bytes in hex or URL-safe Base64.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TokenRequest {
    /// The SHA-256 hash of the token. The token itself is not sent.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    hash: String,
    user: String,
    /// `admin`, `viewer:NAMESPACE`, `operator:NAMESPACE` or `developer:NAMESPACE`.
    roles: Vec<String>,
    /// By default, the token never expires.
    lifetime_ms: Option<u64>,
    #[serde(default)]
    note: String,
}

/// A token after it was created or revoked.
#[derive(Serialize, ToSchema)]
struct TokenUpdate {
    token: Token,
    warnings: Vec<String>,
}

impl From<pb::TokenReply> for TokenUpdate {
    fn from(reply: pb::TokenReply) -> Self {
        Self { token: Token::from((&reply.token.unwrap_or_default(), now().0)), warnings: reply.warnings }
    }
}

async fn create_token(call: ApiCall, _: Empty, body: TokenRequest) -> Result<Json<TokenUpdate>> {
    let TokenRequest { hash, user, roles, lifetime_ms, note } = body;
    Ok(Json(rpc!(call.create_token(pb::CreateTokenRequest { hash, user, roles, lifetime_ms, note }))?.into()))
}

async fn revoke_token(call: ApiCall, _: Empty, _: Empty) -> Result<Json<TokenUpdate>> {
    Ok(Json(rpc!(call.revoke_token(pb::RevokeTokenRequest { id: call.path("token") }))?.into()))
}

/// The result of replacing the job key.
#[derive(Serialize, ToSchema)]
struct KeyRotation {
    /// The jobs whose earlier tokens stay valid until they restart.
    jobs_with_old_tokens: Vec<String>,
    warnings: Vec<String>,
}

async fn rotate_job_key(call: ApiCall, _: Empty, _: Empty) -> Result<Json<KeyRotation>> {
    let reply = rpc!(call.rotate_job_key(pb::RotateJobKeyRequest { request_id: call.request_id() }))?;
    Ok(Json(KeyRotation { jobs_with_old_tokens: reply.jobs_with_old_tokens, warnings: reply.warnings }))
}

list_parameters! {
    struct AuditFilter {
        user: Option<String>,
        namespace: Option<String>,
        since_ms: Option<u64>,
        /// Lists only denied calls.
        #[serde(default)]
        refused: bool,
    }
}

async fn list_audit(call: ApiCall, filter: AuditFilter, _: Empty) -> Result<Page<AuditEntry>> {
    let range = filter.range()?;
    let AuditFilter { user, namespace, since_ms, refused, .. } = filter;
    let reply = rpc!(call.list_audit(pb::ListAuditRequest { user, namespace, since_ms, refused, limit: None }))?;
    Ok(range.select(reply.records.iter().rev()))
}
