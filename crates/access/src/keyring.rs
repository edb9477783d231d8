//! The data needed to validate tokens.
//!
//! It contains no secrets, so the leader can send it to the stream store. The store then validates tokens locally, and
//! stays accessible to jobs and users while there is no leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::access::{Rights, Secret, Token, TokenHash};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::caller::{Caller, JobStreams, Login};
use crate::jwt::{self, Issuer};
use crate::tokens;

/// The token hashes and the JWT issuer that a server accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keyring {
    /// The hash of the admin token that the cluster was set up with.
    pub admin: Option<TokenHash>,
    /// User tokens.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The tokens of jobs that have not ended.
    pub jobs: BTreeMap<TokenHash, JobToken>,
    /// The trusted JWT issuer.
    pub issuer: Option<Issuer>,
}

/// The identity and permissions of a job token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobToken {
    /// The owner of the streams that the job creates.
    pub owner: String,
    /// The streams that the job may access.
    pub streams: JobStreams,
}

impl Keyring {
    /// Returns the caller that `token` belongs to.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`; `UNAVAILABLE` for an unknown job token, because a job's subtasks may connect before the
    /// updated keyring arrives.
    pub fn identify(&self, token: &Secret, now: Millis) -> Result<Caller> {
        if !tokens::is_of_job(token) {
            return self.identify_person(token, now, |hash| self.tokens.get(hash).cloned());
        }
        let JobToken { owner, streams } = self.jobs.get(&tokens::hash(token)).cloned().ok_or_else(|| {
            Error::unavailable("the store does not know the job of this token")
                .with_detail("the job has ended, or the JobManager has not registered it with the store yet")
        })?;
        Ok(Caller { user: owner, login: Login::Job(Arc::new(streams)), rights: Rights::default(), expires_at: None })
    }

    /// Returns the user that `token` belongs to, looking up user tokens through `kept`. Job tokens are not accepted.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`.
    pub fn identify_person(
        &self,
        token: &Secret,
        now: Millis,
        kept: impl FnOnce(&TokenHash) -> Option<Token>,
    ) -> Result<Caller> {
        let hash = tokens::hash(token);
        if self.admin.as_ref() == Some(&hash) {
            return Ok(Caller::admin("admin", Login::AdminToken));
        }
        match (kept(&hash), &self.issuer) {
            (Some(kept), _) if kept.is_good(now) => {
                let Token { user, rights, expires_at, .. } = kept;
                Ok(Caller { user, login: Login::Token(hash.id().to_owned()), rights, expires_at })
            }
            (Some(Token { user, revoked_at, .. }), _) => {
                let end = if revoked_at.is_some() { "was revoked" } else { "has expired" };
                Err(refused(format!("token {} of {user} {end}", hash.id())))
            }
            (None, Some(issuer)) if jwt::is_one(token) => issuer.identify(token, now),
            (None, _) => Err(refused("the token is not recognised")),
        }
    }
}

/// Builds the error for an invalid token.
pub(crate) fn refused(why: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, why).with_hint("Get a new token, and pass it to `weir login` or set WEIR_TOKEN.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_good_until_the_moment_that_it_expires_or_is_revoked() {
        let secret = tokens::draw().unwrap();
        let hash = tokens::hash(&secret);
        let token = Token { user: "ada".to_owned(), expires_at: Some(Millis(10)), ..Token::default() };
        let said = |token: &Token, now| {
            let keyring = Keyring { tokens: [(hash.clone(), token.clone())].into(), ..Keyring::default() };
            let keyring: Keyring = serde_json::from_str(&serde_json::to_string(&keyring).unwrap()).unwrap();
            keyring.identify(&secret, Millis(now)).map_or_else(|error| error.message, |caller| caller.user)
        };
        assert_eq!(said(&token, 9), "ada");
        assert_eq!(said(&token, 10), format!("token {} of ada has expired", hash.id()));
        let revoked = Token { revoked_at: Some(Millis(20)), ..token };
        assert_eq!(said(&revoked, 0), format!("token {} of ada was revoked", hash.id()), "whatever the clock says");
    }

    #[test]
    fn token_hash_is_not_accepted_as_a_token() {
        let hash = tokens::hash(&tokens::draw().unwrap());
        let keyring = Keyring { admin: Some(hash.clone()), ..Keyring::default() };
        assert_eq!(keyring.identify(&Secret::new(hash), Millis(0)).unwrap_err().code, Code::Unauthenticated);
    }
}
