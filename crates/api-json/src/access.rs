//! Views of logins, tokens and audit records.

use weir_proto::pb::access::v1 as pb;

views! {
    /// An authenticated caller.
    Identity(identity: &pb::Identity) {
        user: String = identity.user.clone(),
        /// The authentication method, which is `open` if security is disabled.
        login: String = identity.login.clone(),
        roles: Vec<String> = identity.roles.clone(),
        expires_at_ms: Option<u64> = identity.expires_at_ms,
    }

    /// An access token, without its secret.
    Token((token, now_ms): (&pb::Token, u64)) {
        id: String = token.id.clone(),
        user: String = token.user.clone(),
        roles: Vec<String> = token.roles.clone(),
        /// `good`, `expired` or `revoked`.
        state: String = token_state(token, now_ms).to_owned(),
        note: String = token.note.clone(),
        created_at_ms: u64 = token.created_at_ms,
        created_by: String = token.created_by.clone(),
        expires_at_ms: Option<u64> = token.expires_at_ms,
        revoked_at_ms: Option<u64> = token.revoked_at_ms,
    }

    /// A record of the audit log.
    AuditEntry(record: &pb::AuditRecord) {
        /// A random 64-bit number, as a string because JavaScript would round it.
        id: String = record.id.to_string(),
        at_ms: u64 = record.at_ms,
        user: String = record.user.clone(),
        login: String = record.login.clone(),
        from: String = record.from.clone(),
        action: String = record.action.clone(),
        namespace: String = record.namespace.clone(),
        target: String = record.target.clone(),
        /// `begun`, `done`, `failed` or `refused`.
        outcome: String = record.outcome.clone(),
        detail: String = record.detail.clone(),
        count: u64 = record.count,
    }
}

/// Returns `good`, `expired` or `revoked`.
pub fn token_state(token: &pb::Token, now_ms: u64) -> &'static str {
    match (token.revoked_at_ms, token.expires_at_ms) {
        (Some(_), _) => "revoked",
        (None, Some(end)) if end <= now_ms => "expired",
        _ => "good",
    }
}
