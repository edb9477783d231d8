//! Handlers of the admin requests for tokens and the audit log.

use weir_access::{CallContext, Caller, tokens};
use weir_coordination::metadata::AccessChange;
use weir_proto::pb::access::v1 as pb;
use weir_types::access::{AuditRecord, Outcome, Token, TokenHash};
use weir_types::ids::RequestId;
use weir_types::quota::DEFAULT_NAME;
use weir_types::{Code, Error, Result};

use crate::access::Authorizer;
use crate::cluster::metadata::now;
use crate::handle::LeaderHandle;

/// Limits on a token's roles and on the size of its note. They are needed because all tokens are sent to the store in
/// one message.
const ROLES_MAX: usize = 32;
const NOTE_BYTES_MAX: usize = 256;

pub(super) fn identity(Caller { user, login, rights, expires_at }: &Caller) -> pb::Identity {
    let expires_at_ms = expires_at.map(|at| at.0);
    pb::Identity { user: user.clone(), login: login.to_string(), roles: rights.grants(), expires_at_ms }
}

pub(super) async fn create(
    authorizer: Authorizer,
    call_context: CallContext,
    request: pb::CreateTokenRequest,
) -> Result<pb::TokenReply> {
    check_on(&call_context)?;
    let pb::CreateTokenRequest { hash, user, roles, lifetime_ms, note } = request;
    if user == DEFAULT_NAME {
        return Err(Error::invalid(format!(
            "the user name {DEFAULT_NAME} is reserved for objects that belong to the cluster"
        ))
        .with_hint("Choose another name."));
    }
    if !(1..=ROLES_MAX).contains(&roles.len()) {
        return Err(Error::invalid(format!("a token must have 1 to {ROLES_MAX} roles, not {}", roles.len())));
    }
    if note.len() > NOTE_BYTES_MAX || note.chars().any(char::is_control) {
        return Err(Error::invalid(format!("the note of a token must be one line of at most {NOTE_BYTES_MAX} bytes")));
    }
    let hash = TokenHash::try_from(hash)?;
    let created_at = now();
    let token = Token {
        user,
        rights: roles.try_into()?,
        note,
        created_at,
        created_by: call_context.caller.user.clone(),
        expires_at: lifetime_ms.map(|ms| created_at.plus(ms)),
        revoked_at: None,
    };
    authorizer.change(AccessChange::CreateToken(hash.clone(), token)).await?;
    changed(&authorizer, &hash).await
}

pub(super) async fn revoke(
    authorizer: Authorizer,
    call_context: CallContext,
    request: pb::RevokeTokenRequest,
) -> Result<pb::TokenReply> {
    check_on(&call_context)?;
    // Truncate the id, which errors repeat: the user may have passed the secret token itself.
    let id = format!("{:.13}", request.id);
    let hash = authorizer.state(|state| state.access.find_token(&id).map(|(hash, _)| hash.clone()))??;
    authorizer.change(AccessChange::RevokeToken(hash.clone())).await?;
    changed(&authorizer, &hash).await
}

pub(super) async fn rotate_job_key(
    authorizer: Authorizer,
    call_context: CallContext,
    request: pb::RotateJobKeyRequest,
) -> Result<pb::RotateJobKeyReply> {
    check_on(&call_context)?;
    let request = if request.request_id.is_empty() { None } else { Some(RequestId::new(request.request_id)?) };
    authorizer.change(AccessChange::RotateJobKey { request, key: tokens::draw()? }).await?;
    let jobs_with_old_tokens = authorizer.state(|state| {
        let jobs = state.jobs_with_tokens().filter(|job| state.job_keys(job).count() > 1);
        jobs.map(|job| job.id.to_string()).collect()
    })?;
    Ok(pb::RotateJobKeyReply { jobs_with_old_tokens, warnings: update_store(&authorizer).await })
}

async fn changed(authorizer: &Authorizer, hash: &TokenHash) -> Result<pb::TokenReply> {
    let token = authorizer.state(|state| state.access.find_token(hash.id()).map(Into::into))??;
    Ok(pb::TokenReply { token: Some(token), warnings: update_store(authorizer).await })
}

/// Sends the keyring to the store, and returns a warning if the store did not receive it.
async fn update_store(authorizer: &Authorizer) -> Vec<String> {
    let warning = "the stream store is not responding: it will be updated as soon as it is reachable";
    if authorizer.store_is_told().await { Vec::new() } else { vec![warning.to_owned()] }
}

pub(super) async fn list(authorizer: &Authorizer, leader: &LeaderHandle) -> Result<pb::ListTokensReply> {
    leader.events().await?;
    let mut tokens: Vec<pb::Token> = authorizer.state(|state| state.access.tokens.iter().map(Into::into).collect())?;
    tokens.sort_by_key(|token| token.created_at_ms);
    Ok(pb::ListTokensReply { tokens })
}

pub(super) async fn audit(
    authorizer: &Authorizer,
    leader: &LeaderHandle,
    request: pb::ListAuditRequest,
) -> Result<pb::ListAuditReply> {
    leader.events().await?;
    let pb::ListAuditRequest { user, namespace, since_ms, refused, limit } = request;
    let is_wanted = |record: &&AuditRecord| {
        user.as_ref().is_none_or(|user| record.user == *user)
            && namespace.as_ref().is_none_or(|namespace| record.namespace == *namespace)
            && since_ms.is_none_or(|since| record.at.0 >= since)
            && (!refused || record.outcome == Outcome::Refused)
    };
    authorizer.state(|state| {
        let records: Vec<_> = state.access.audit.records().into_iter().filter(is_wanted).collect();
        let surplus = limit.map_or(0, |limit| records.len().saturating_sub(limit as usize));
        pb::ListAuditReply { records: records.into_iter().skip(surplus).map(Into::into).collect() }
    })
}

/// Rejects the request if security is off. Otherwise anyone could create an admin token for use after security is
/// enabled.
fn check_on(call_context: &CallContext) -> Result<()> {
    if call_context.caller.is_checked() {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, "this cluster has no authentication: security is disabled")
        .with_hint("`weir cluster status` shows how to enable it."))
}
