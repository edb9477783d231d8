//! Converts tokens and audit records to and from their replicated forms.

use weir_coordination::metadata::{Access, AccessChange, Audit, RetiredJobKey};
use weir_types::access::{Secret, Token, TokenHash};
use weir_types::ids::{Attempt, JobId};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::commands::request_from_pb;
use super::{all, required};
use crate::pb as stored;
use crate::pb::access_change::Change;
use weir_proto::pb::access::v1 as pb;

fn token_to_pb((hash, token): (&TokenHash, &Token)) -> stored::Token {
    stored::Token { hash: hash.clone().into(), token: Some((hash, token).into()) }
}

fn token_from_pb(stored::Token { hash, token }: stored::Token) -> Result<(TokenHash, Token)> {
    let pb::Token { id: _, user, roles, note, created_at_ms, created_by, expires_at_ms, revoked_at_ms } =
        required("token", token)?;
    let token = Token {
        user,
        rights: roles.try_into()?,
        note,
        created_at: Millis(created_at_ms),
        created_by,
        expires_at: expires_at_ms.map(Millis),
        revoked_at: revoked_at_ms.map(Millis),
    };
    Ok((hash.try_into()?, token))
}

impl From<&AccessChange> for stored::AccessChange {
    fn from(change: &AccessChange) -> Self {
        let change = match change {
            AccessChange::CreateToken(hash, token) => Change::CreateToken(token_to_pb((hash, token))),
            AccessChange::RevokeToken(hash) => Change::RevokeToken(hash.clone().into()),
            AccessChange::UseJobKey(key) => Change::UseJobKey(key.reveal().to_owned()),
            AccessChange::RotateJobKey { request, key } => Change::RotateJobKey(stored::RotateJobKey {
                request: request.as_ref().map(ToString::to_string).unwrap_or_default(),
                key: key.reveal().to_owned(),
            }),
            AccessChange::Record(record) => Change::Record(record.into()),
        };
        Self { change: Some(change) }
    }
}

impl TryFrom<stored::AccessChange> for AccessChange {
    type Error = Error;

    fn try_from(stored::AccessChange { change }: stored::AccessChange) -> Result<Self> {
        Ok(match required("change", change)? {
            Change::CreateToken(token) => token_from_pb(token).map(|(hash, token)| Self::CreateToken(hash, token))?,
            Change::RevokeToken(hash) => Self::RevokeToken(hash.try_into()?),
            Change::UseJobKey(key) => Self::UseJobKey(Secret::new(key)),
            Change::RotateJobKey(stored::RotateJobKey { request, key }) => {
                Self::RotateJobKey { request: request_from_pb(request)?, key: Secret::new(key) }
            }
            Change::Record(record) => Self::Record(record.try_into()?),
        })
    }
}

impl From<&Access> for stored::Access {
    fn from(Access { tokens, job_key, retired_job_keys, audit }: &Access) -> Self {
        let [let_in, refused, strangers] = audit.parts().each_ref().map(|part| part.iter().map(Into::into).collect());
        let job_key = job_key.as_ref().map(|key| key.reveal().to_owned());
        let retired_job_keys = retired_job_keys.iter().map(Into::into).collect();
        Self { tokens: tokens.iter().map(token_to_pb).collect(), job_key, retired_job_keys, let_in, refused, strangers }
    }
}

impl TryFrom<stored::Access> for Access {
    type Error = Error;

    fn try_from(access: stored::Access) -> Result<Self> {
        let stored::Access { tokens, job_key, retired_job_keys, let_in, refused, strangers } = access;
        Ok(Self {
            tokens: tokens.into_iter().map(token_from_pb).collect::<Result<_>>()?,
            job_key: job_key.map(Secret::new),
            retired_job_keys: all(retired_job_keys)?,
            audit: Audit::new([all(let_in)?.into(), all(refused)?.into(), all(strangers)?.into()]),
        })
    }
}

impl From<&RetiredJobKey> for stored::RetiredJobKey {
    fn from(RetiredJobKey { key, attempts }: &RetiredJobKey) -> Self {
        let attempts = attempts.iter().map(|(job, attempt)| (job.to_string(), attempt.0)).collect();
        Self { key: key.reveal().to_owned(), attempts }
    }
}

impl TryFrom<stored::RetiredJobKey> for RetiredJobKey {
    type Error = Error;

    fn try_from(stored::RetiredJobKey { key, attempts }: stored::RetiredJobKey) -> Result<Self> {
        let attempts = attempts.into_iter().map(|(job, attempt)| Ok((JobId::new(job)?, Attempt(attempt))));
        Ok(Self { key: Secret::new(key), attempts: attempts.collect::<Result<_>>()? })
    }
}
