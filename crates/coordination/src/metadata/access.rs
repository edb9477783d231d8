//! The replicated access tokens, stored by hash, and the audit log.
//!
//! Invariant: each collection has its own size limit. Records of rejected calls therefore never evict those of accepted
//! calls, and unauthenticated callers never evict the records of known users.

use std::collections::{BTreeMap, VecDeque};

use weir_types::access::{AuditRecord, Outcome, Secret, Token, TokenHash};
use weir_types::ids::RequestId;
use weir_types::quota::check_owner;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::{Applied, Reply, RetiredJobKey, State};

/// The maximum number of stored tokens. At the limit, expired and revoked tokens are evicted.
const TOKENS_MAX: usize = 4096;

/// The maximum numbers of audit records for accepted calls, rejected calls of known users, and unauthenticated calls.
const RECORDS_MAX: [usize; 3] = [4096, 1024, 256];

/// A change to the tokens or the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessChange {
    /// Adds a token. An existing token is left unchanged, so that a retry cannot undo a revocation.
    CreateToken(TokenHash, Token),
    /// Revokes a token.
    RevokeToken(TokenHash),
    /// Sets the key from which job tokens are derived, unless one is already set.
    UseJobKey(Secret),
    /// Replaces the key from which job tokens are derived.
    RotateJobKey {
        /// The id with which a retry is recognised.
        request: Option<RequestId>,
        /// The new key.
        key: Secret,
    },
    /// Adds an audit record, or replaces the `Begun` record of the same call.
    Record(AuditRecord),
}

/// The cluster's tokens and audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The user tokens, by hash.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The key from which job tokens are derived, so that every leader gives a job the same token.
    pub job_key: Option<Secret>,
    /// Earlier job keys that were still in use at the last rotation, oldest first.
    pub retired_job_keys: Vec<RetiredJobKey>,
    /// The most recent audit records.
    pub audit: Audit,
}

impl State {
    pub(super) fn change_access(&mut self, now: Millis, change: AccessChange) -> Reply {
        match change {
            AccessChange::CreateToken(hash, token) => {
                check_owner_under(self.rules, &token.user)?;
                self.access.create(now, hash, token)?;
            }
            AccessChange::RevokeToken(hash) => self.access.revoke(now, &hash)?,
            AccessChange::UseJobKey(key) => drop(self.access.job_key.get_or_insert(key)),
            AccessChange::RotateJobKey { request, key } => {
                return self.once(request, |state| state.rotate_job_key(key).map(|()| Applied::default()));
            }
            AccessChange::Record(record) => self.access.audit.note(record),
        }
        Ok(Applied::default())
    }
}

/// Checks an owner name by the rules in force, so that an entry that an older release rejected stays rejected.
pub(super) fn check_owner_under(rules: u32, owner: &str) -> Result<()> {
    if rules >= 4 {
        return check_owner(owner);
    }
    let legal = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '@' | '+');
    if owner.is_empty() || owner.len() > 128 || !owner.chars().all(legal) {
        return Err(Error::invalid(format!("{owner:?} is not a valid owner"))
            .with_hint("Use 1 to 128 letters, digits, '.', '_', '-', '@' or '+'."));
    }
    Ok(())
}

impl Access {
    /// Returns the token with this user-visible id.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no such token.
    pub fn find_token(&self, id: &str) -> Result<(&TokenHash, &Token)> {
        self.tokens.iter().find(|(hash, _)| hash.id() == id).ok_or_else(|| no_token(id))
    }

    fn revoke(&mut self, now: Millis, hash: &TokenHash) -> Result<()> {
        self.tokens.get_mut(hash).ok_or_else(|| no_token(hash.id()))?.revoked_at.get_or_insert(now);
        Ok(())
    }

    fn create(&mut self, now: Millis, hash: TokenHash, token: Token) -> Result<()> {
        match self.find_token(hash.id()) {
            Ok((known, first)) if *known == hash && (&first.user, &first.rights) == (&token.user, &token.rights) => {
                return Ok(());
            }
            Ok(_) => return Err(Error::new(Code::AlreadyExists, format!("token {} already exists", hash.id()))),
            Err(_) => {}
        }
        if self.tokens.len() >= TOKENS_MAX {
            let spent = self.tokens.iter().filter(|(_, token)| !token.is_good(now));
            let oldest = spent.min_by_key(|(_, token)| token.created_at).map(|(hash, _)| hash.clone());
            self.tokens.remove(&oldest.ok_or_else(|| {
                Error::new(Code::ResourceExhausted, format!("the cluster already has {TOKENS_MAX} tokens"))
                    .with_hint("Revoke unused tokens.")
            })?);
        }
        self.tokens.insert(hash, token);
        Ok(())
    }
}

fn no_token(id: &str) -> Error {
    Error::not_found(format!("there is no token {id:?}")).with_hint("`weir token list` shows their ids.")
}

/// The most recent audit records, in the three categories of [`RECORDS_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit([VecDeque<AuditRecord>; 3]);

impl Audit {
    /// Rebuilds the audit log from the output of [`Audit::parts`].
    pub fn new(parts: [VecDeque<AuditRecord>; 3]) -> Self {
        Self(parts)
    }

    /// Returns the records of accepted calls, rejected calls of known users, and unauthenticated calls, each oldest
    /// first.
    pub fn parts(&self) -> &[VecDeque<AuditRecord>; 3] {
        &self.0
    }

    /// All records, oldest first.
    pub fn records(&self) -> Vec<&AuditRecord> {
        let mut records: Vec<_> = self.0.iter().flatten().collect();
        records.sort_by_key(|record| record.at);
        records
    }

    fn note(&mut self, record: AuditRecord) {
        let is_its_beginning = |known: &&mut AuditRecord| known.id == record.id && known.outcome == Outcome::Begun;
        if let Some(begun) = self.0[0].iter_mut().rev().find(is_its_beginning) {
            *begun = record;
            return;
        }
        let part = match record.outcome {
            Outcome::Refused if record.user.is_empty() => 2,
            Outcome::Refused => 1,
            Outcome::Begun | Outcome::Done | Outcome::Failed => 0,
        };
        if self.0[part].len() >= RECORDS_MAX[part] {
            self.0[part].pop_front();
        }
        self.0[part].push_back(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> TokenHash {
        format!("{number:012x}{}", "0".repeat(52)).try_into().unwrap()
    }

    fn create(access: &mut Access, number: usize) -> Result<()> {
        let token = Token { user: "ada".to_owned(), created_at: Millis(number as u64), ..Token::default() };
        access.create(Millis(1), hash(number), token)
    }

    fn record(id: u64, user: &str, outcome: Outcome) -> AuditRecord {
        AuditRecord {
            id,
            at: Millis(id),
            user: user.to_owned(),
            login: String::new(),
            from: String::new(),
            action: "Submit".to_owned(),
            namespace: String::new(),
            target: String::new(),
            outcome,
            detail: String::new(),
            count: 1,
        }
    }

    #[test]
    fn a_retry_does_not_bring_back_a_revoked_token() {
        let mut access = Access::default();
        create(&mut access, 1).unwrap();
        access.revoke(Millis(5), &hash(1)).unwrap();
        create(&mut access, 1).unwrap();
        assert_eq!(access.tokens[&hash(1)].revoked_at, Some(Millis(5)));
    }

    #[test]
    fn valid_tokens_are_not_evicted_at_the_token_limit() {
        let mut access = Access::default();
        access.tokens.extend((0..TOKENS_MAX).map(|number| (hash(number), Token::default())));
        assert_eq!(create(&mut access, TOKENS_MAX).unwrap_err().code, Code::ResourceExhausted);
        access.revoke(Millis(1), &hash(7)).unwrap();
        create(&mut access, TOKENS_MAX).unwrap();
        assert_eq!((access.tokens.len(), access.tokens.contains_key(&hash(7))), (TOKENS_MAX, false));
    }

    #[test]
    fn the_end_of_a_call_takes_the_place_of_its_beginning() {
        let mut audit = Audit::default();
        for (id, outcome) in [(1, Outcome::Begun), (2, Outcome::Begun), (1, Outcome::Done)] {
            audit.note(record(id, "ada", outcome));
        }
        assert_eq!(audit.records(), [&record(1, "ada", Outcome::Done), &record(2, "ada", Outcome::Begun)]);
    }

    #[test]
    fn unauthenticated_audit_records_evict_only_each_other() {
        let mut audit = Audit::default();
        audit.note(record(1, "ada", Outcome::Done));
        audit.note(record(2, "bob", Outcome::Refused));
        (3..10_000).for_each(|id| audit.note(record(id, "", Outcome::Refused)));
        let ids: Vec<u64> = audit.records().iter().map(|record| record.id).collect();
        assert_eq!(ids, [1, 2].into_iter().chain(10_000 - 256..10_000).collect::<Vec<_>>());
    }

    #[test]
    fn a_user_name_that_older_rules_rejected_is_rejected_on_replay() {
        for (rules, tokens) in [(2, 0), (super::super::RULES, 1)] {
            let mut state = State { rules, ..State::default() };
            let token = Token { user: "auth0|1".to_owned(), ..Token::default() };
            let reply = state.change_access(Millis(1), AccessChange::CreateToken(hash(1), token));
            assert_eq!(state.access.tokens.len(), tokens, "{reply:?}");
        }
    }
}
