//! Who may do what: roles by namespace, tokens as they are kept, and what the audit says.
//!
//! Invariant: nothing here shows a secret, neither in a log nor in JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::quota::check_namespace;
use crate::time::Millis;
use crate::{Code, Error, Result};

/// The grant of all rights.
const ADMIN: &str = "admin";

/// In a grant: every namespace, those to come too.
const EVERY: &str = "*";

/// Digits of its hash that a token is called by.
const ID_DIGITS: usize = 12;

/// What somebody may do in a namespace; each role may do what those before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Lists, describes and explains.
    Viewer,
    /// Takes snapshots; stops, rescales and cancels jobs.
    Operator,
    /// Submits jobs, reads and writes records, and deletes what is their own.
    Developer,
}

impl Role {
    /// All of them, the weakest first.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Developer];

    /// As people write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Developer => "developer",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// All that somebody may do, written as grants: `admin`, `developer:shop`, `viewer:*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Rights {
    is_admin: bool,
    roles: BTreeMap<String, Role>,
}

impl Rights {
    /// Everything, in the whole cluster.
    pub const ADMIN: Self = Self { is_admin: true, roles: BTreeMap::new() };

    /// Adds a grant; of two in one namespace the stronger counts.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is none.
    pub fn grant(&mut self, grant: &str) -> Result<()> {
        if grant == ADMIN {
            self.is_admin = true;
            return Ok(());
        }
        let parsed = grant.split_once(':').and_then(|(role, namespace)| {
            let role = Role::ALL.into_iter().find(|known| known.as_str() == role)?;
            (namespace == EVERY || check_namespace(namespace).is_ok()).then_some((role, namespace))
        });
        let (role, namespace) = parsed.ok_or_else(|| {
            Error::invalid(format!("{grant:?} is not a role")).with_hint(
                "Write viewer:NAMESPACE, operator:NAMESPACE, developer:NAMESPACE or admin; * is every namespace.",
            )
        })?;
        let held = self.roles.entry(namespace.to_owned()).or_insert(role);
        *held = role.max(*held);
        Ok(())
    }

    /// The grants that make them.
    pub fn grants(&self) -> Vec<String> {
        let roles = self.roles.iter().map(|(namespace, role)| format!("{role}:{namespace}"));
        self.is_admin.then(|| ADMIN.to_owned()).into_iter().chain(roles).collect()
    }

    /// Whether they are all there are.
    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    /// Whether they have this role in a namespace, or a stronger one.
    pub fn has(&self, role: Role, namespace: &str) -> bool {
        self.is_admin || [namespace, EVERY].iter().any(|of| self.roles.get(*of).is_some_and(|held| *held >= role))
    }

    /// The same in any namespace.
    pub fn has_somewhere(&self, role: Role) -> bool {
        self.is_admin || self.roles.values().any(|held| *held >= role)
    }

    /// Whether what lies in a namespace exists for them.
    pub fn sees(&self, namespace: &str) -> bool {
        self.has(Role::Viewer, namespace)
    }

    /// The namespace that they have a role in, if there is just one.
    pub fn only_namespace(&self) -> Option<&str> {
        let only = self.roles.keys().next().filter(|_| !self.is_admin && self.roles.len() == 1);
        only.map(String::as_str).filter(|namespace| *namespace != EVERY)
    }
}

impl TryFrom<Vec<String>> for Rights {
    type Error = Error;

    fn try_from(grants: Vec<String>) -> Result<Self> {
        let mut rights = Self::default();
        grants.iter().try_for_each(|grant| rights.grant(grant))?;
        Ok(rights)
    }
}

impl From<Rights> for Vec<String> {
    fn from(rights: Rights) -> Self {
        rights.grants()
    }
}

/// A text that lets in whoever knows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Keeps a text from being shown by mistake.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text, for whom it is meant.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::connector::MASK)
    }
}

/// The SHA-256 of a token, as 64 hex digits: all that is kept of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TokenHash(String);

impl TokenHash {
    /// A digest in its written form.
    pub fn of_digest(digest: &[u8; 32]) -> Self {
        Self(digest.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// What people call the token.
    pub fn id(&self) -> &str {
        &self.0[..ID_DIGITS]
    }
}

impl TryFrom<String> for TokenHash {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        if text.len() != 64 || !text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            // Not shown: it may be the token itself.
            return Err(Error::invalid("the hash of a token is not 64 hex digits in lower case"));
        }
        Ok(Self(text))
    }
}

impl From<TokenHash> for String {
    fn from(hash: TokenHash) -> Self {
        hash.0
    }
}

/// Whom a token stands for, and for how long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Owns what is made with it.
    pub user: String,
    /// What it may do.
    pub rights: Rights,
    /// What it is for, in its maker's words.
    pub note: String,
    /// When it was made.
    pub created_at: Millis,
    /// By whom.
    pub created_by: String,
    /// From when on it is refused; none: never.
    pub expires_at: Option<Millis>,
    /// When it was revoked.
    pub revoked_at: Option<Millis>,
}

impl Token {
    /// Whether it lets in.
    pub fn is_good(&self, now: Millis) -> bool {
        self.revoked_at.is_none() && self.expires_at.is_none_or(|end| now < end)
    }
}

/// What has become of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It was let in, and no end is known.
    Begun,
    /// It was carried out.
    Done,
    /// It was let in, and went wrong.
    Failed,
    /// It was not let in.
    Refused,
}

impl Outcome {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Begun, Self::Done, Self::Failed, Self::Refused];

    /// As it is shown.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }

    /// That of a call which has ended with this code.
    pub fn of_error(code: Code) -> Self {
        if matches!(code, Code::Unauthenticated | Code::PermissionDenied) { Self::Refused } else { Self::Failed }
    }
}

impl FromStr for Outcome {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|outcome| outcome.as_str() == text);
        found.ok_or_else(|| Error::invalid(format!("{text:?} is not an outcome")))
    }
}

/// Who did what to which thing, or tried to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditRecord {
    /// Drawn at random: the end of a call takes the place of its beginning by it.
    #[serde(skip)]
    pub id: u64,
    /// When it was asked for.
    #[serde(rename = "at_ms")]
    pub at: Millis,
    /// Who asked; empty: nobody knows.
    pub user: String,
    /// How that was proved: `token ID`, `oidc`, `local` …
    pub login: String,
    /// The address that it came from.
    pub from: String,
    /// The name of the call.
    pub action: String,
    /// Where the thing lies; empty: in no namespace, or that is not known.
    pub namespace: String,
    /// The job, snapshot, level, member, token, stream or group.
    pub target: String,
    /// What has become of it.
    pub outcome: Outcome,
    /// The error, or what was made.
    pub detail: String,
    /// How many calls it stands for: refusals that come too fast are only counted.
    pub count: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(grants: &[&str]) -> Result<Rights> {
        grants.iter().map(|grant| (*grant).to_owned()).collect::<Vec<_>>().try_into()
    }

    #[test]
    fn a_role_holds_in_its_namespace_only_and_has_the_weaker_ones_in_it() {
        let ada = rights(&["operator:shop", "viewer:shop", "viewer:bank"]).unwrap();
        assert_eq!(ada.grants(), ["viewer:bank", "operator:shop"]);
        let held = |namespace| Role::ALL.map(|role| ada.has(role, namespace));
        assert_eq!([held("shop"), held("bank"), held("zoo")], [[true, true, false], [true, false, false], [false; 3]]);
        assert!(!ada.is_admin() && ada.has_somewhere(Role::Operator) && !ada.has_somewhere(Role::Developer));
    }

    #[test]
    fn a_star_is_every_namespace_but_no_admin() {
        let all = rights(&["developer:*"]).unwrap();
        assert!(all.has(Role::Developer, "any") && !all.is_admin());
        assert_eq!(all.only_namespace(), None);
        assert_eq!(rights(&["viewer:shop"]).unwrap().only_namespace(), Some("shop"));
    }

    #[test]
    fn what_is_no_grant_is_refused() {
        for wrong in ["", "viewer", "admin:shop", "viewer:", "viewer:a/b", "Admin", "viewer:sh*"] {
            assert_eq!(rights(&[wrong]).unwrap_err().code, Code::InvalidArgument, "{wrong}");
        }
    }

    #[test]
    fn secrets_are_not_shown_even_in_place_of_a_hash() {
        assert_eq!(format!("{:?}", Secret::new("sesame")), "******");
        assert!(!TokenHash::try_from("sesame".to_owned()).unwrap_err().to_string().contains("sesame"));
    }
}
