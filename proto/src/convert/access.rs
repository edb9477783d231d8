//! Converts tokens and audit records to and from their client forms.

use weir_types::access::{AuditRecord, Token, TokenHash};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::pb::access::v1 as pb;

impl From<(&TokenHash, &Token)> for pb::Token {
    fn from((hash, token): (&TokenHash, &Token)) -> Self {
        let Token { user, rights, note, created_at, created_by, expires_at, revoked_at } = token.clone();
        Self {
            id: hash.id().to_owned(),
            user,
            roles: rights.grants(),
            note,
            created_at_ms: created_at.0,
            created_by,
            expires_at_ms: expires_at.map(|at| at.0),
            revoked_at_ms: revoked_at.map(|at| at.0),
        }
    }
}

impl From<&AuditRecord> for pb::AuditRecord {
    fn from(record: &AuditRecord) -> Self {
        let AuditRecord { id, at, user, login, from, action, namespace, target, outcome, detail, count } =
            record.clone();
        let outcome = outcome.as_str().to_owned();
        Self { id, at_ms: at.0, user, login, from, action, namespace, target, outcome, detail, count }
    }
}

impl TryFrom<pb::AuditRecord> for AuditRecord {
    type Error = Error;

    fn try_from(record: pb::AuditRecord) -> Result<Self> {
        let pb::AuditRecord { id, at_ms, user, login, from, action, namespace, target, outcome, detail, count } =
            record;
        let outcome = outcome.parse()?;
        Ok(Self { id, at: Millis(at_ms), user, login, from, action, namespace, target, outcome, detail, count })
    }
}
