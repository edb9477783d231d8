//! Access control types: roles per namespace, stored tokens, and audit records.
//!
//! Invariant: no type in this module exposes a secret in logs or in JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::quota::check_namespace;
use crate::time::Millis;
use crate::{Code, Error, Result};

/// The grant of all rights.
const ADMIN: &str = "admin";
/// The role that can only query materialized tables and subscribe to them. It is independent of the other roles.
const READER: &str = "reader";

/// The wildcard in a grant that matches all current and future namespaces.
const EVERY: &str = "*";

/// The number of leading hash digits that form a token's id.
const ID_DIGITS: usize = 12;
/// The maximum length of a table's name in a grant.
const TABLE_BYTES_MAX: usize = 512;

/// A level of access to a namespace. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Can list, describe and explain.
    Viewer,
    /// Can take snapshots, and stop, rescale and cancel jobs.
    Operator,
    /// Can submit jobs, read and write records, and delete resources that the user owns.
    Developer,
}

impl Role {
    /// All roles, from least to most privileged.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Developer];

    /// Returns the role's name as it is written in a grant.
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

/// A user's permissions, written as a list of grants such as `admin`, `developer:shop`, `viewer:*` and
/// `reader:shop/orders`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Rights {
    is_admin: bool,
    roles: BTreeMap<String, Role>,
    /// The namespaces in which the user is a reader, each with a table or `*`.
    tables: BTreeSet<(String, String)>,
}

impl Rights {
    /// Full access to the whole cluster.
    pub const ADMIN: Self = Self { is_admin: true, roles: BTreeMap::new(), tables: BTreeSet::new() };

    /// Adds a grant. If a namespace has two grants, the more privileged one applies.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the grant is malformed.
    pub fn grant(&mut self, grant: &str) -> Result<()> {
        if grant == ADMIN {
            self.is_admin = true;
            return Ok(());
        }
        let is_namespace = |name: &str| name == EVERY || check_namespace(name).is_ok();
        if let Some((READER, target)) = grant.split_once(':') {
            let (namespace, table) = target.split_once('/').unwrap_or((target, EVERY));
            if is_namespace(namespace)
                && (1..=TABLE_BYTES_MAX).contains(&table.len())
                && !table.contains(char::is_control)
            {
                self.tables.insert((namespace.to_owned(), table.to_owned()));
                return Ok(());
            }
        }
        let parsed = grant.split_once(':').and_then(|(role, namespace)| {
            let role = Role::ALL.into_iter().find(|known| known.as_str() == role)?;
            is_namespace(namespace).then_some((role, namespace))
        });
        let (role, namespace) = parsed.ok_or_else(|| {
            Error::invalid(format!("{grant:?} is not a role")).with_hint(
                "Write reader:NAMESPACE[/TABLE], viewer:NAMESPACE, operator:NAMESPACE, developer:NAMESPACE or admin; \
                 * is every namespace.",
            )
        })?;
        let held = self.roles.entry(namespace.to_owned()).or_insert(role);
        *held = role.max(*held);
        Ok(())
    }

    /// Returns the rights as a list of grants.
    pub fn grants(&self) -> Vec<String> {
        let roles = self.roles.iter().map(|(namespace, role)| format!("{role}:{namespace}"));
        let tables = self.tables.iter().map(|(namespace, table)| match table.as_str() {
            EVERY => format!("{READER}:{namespace}"),
            table => format!("{READER}:{namespace}/{table}"),
        });
        self.is_admin.then(|| ADMIN.to_owned()).into_iter().chain(roles).chain(tables).collect()
    }

    /// Returns whether the rights include the role `reader` in some namespace.
    pub fn is_reader(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Returns whether some materialized tables of `namespace` may be read.
    pub fn reads_tables(&self, namespace: &str) -> bool {
        self.reads(namespace, |_| true)
    }

    /// Returns whether all materialized tables of `namespace` may be read.
    pub fn reads_all_tables(&self, namespace: &str) -> bool {
        self.reads(namespace, |_| false)
    }

    /// Returns whether a materialized table may be read.
    pub fn reads_table(&self, namespace: &str, table: &str) -> bool {
        self.reads(namespace, |granted| granted == table)
    }

    fn reads(&self, namespace: &str, accepts: impl Fn(&str) -> bool) -> bool {
        let applies =
            |(of, table): &(String, String)| (of == namespace || of == EVERY) && (table == EVERY || accepts(table));
        self.has(Role::Developer, namespace) || self.tables.iter().any(applies)
    }

    /// Returns whether the rights include the `admin` grant.
    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    /// Returns whether the rights include at least `role` in `namespace`.
    pub fn has(&self, role: Role, namespace: &str) -> bool {
        self.is_admin || [namespace, EVERY].iter().any(|of| self.roles.get(*of).is_some_and(|held| *held >= role))
    }

    /// Returns whether the rights include at least `role` in some namespace.
    pub fn has_somewhere(&self, role: Role) -> bool {
        self.is_admin || self.roles.values().any(|held| *held >= role)
    }

    /// Returns whether the resources in `namespace` are visible with these rights.
    pub fn sees(&self, namespace: &str) -> bool {
        self.has(Role::Viewer, namespace)
    }

    /// Returns the namespace if the rights apply to exactly one.
    pub fn only_namespace(&self) -> Option<&str> {
        let mut namespaces = self.roles.keys().chain(self.tables.iter().map(|(namespace, _)| namespace));
        let only = namespaces.next().filter(|first| !self.is_admin && namespaces.all(|other| other == *first));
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

/// A credential string that is masked in debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string to prevent its accidental disclosure.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plain string, which must be passed only to its intended recipient.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::connector::MASK)
    }
}

/// The SHA-256 hash of a token, as 64 hex digits. The token itself is never stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TokenHash(String);

impl TokenHash {
    /// Hex-encodes a digest.
    pub fn of_digest(digest: &[u8; 32]) -> Self {
        Self(digest.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Returns the token's user-visible id, which is a prefix of the hash.
    pub fn id(&self) -> &str {
        &self.0[..ID_DIGITS]
    }
}

impl TryFrom<String> for TokenHash {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        if text.len() != 64 || !text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            // The error omits the input, because it may be the token itself.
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

/// The user, rights and validity period of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's user, who owns the resources that are created with it.
    pub user: String,
    /// The rights that the token grants.
    pub rights: Rights,
    /// The creator's description of the token's purpose.
    pub note: String,
    /// The creation time.
    pub created_at: Millis,
    /// The user who created the token.
    pub created_by: String,
    /// The expiry time, or `None` if the token never expires.
    pub expires_at: Option<Millis>,
    /// The time at which the token was revoked, if it was.
    pub revoked_at: Option<Millis>,
}

impl Token {
    /// Returns whether the token is neither revoked nor expired at `now`.
    pub fn is_good(&self, now: Millis) -> bool {
        self.revoked_at.is_none() && self.expires_at.is_none_or(|end| now < end)
    }
}

/// The outcome of an audited call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The call was authorised, but no result has been recorded.
    Begun,
    /// The call succeeded.
    Done,
    /// The call was authorised, but failed.
    Failed,
    /// The call was rejected by authentication or authorisation.
    Refused,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 4] = [Self::Begun, Self::Done, Self::Failed, Self::Refused];

    /// Returns the outcome's display name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }

    /// Returns the outcome of a call that failed with `code`.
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

/// An audit log entry for an action that a user performed or attempted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditRecord {
    /// A random id. The record of a call's end replaces the record of its start, which has the same id.
    #[serde(skip)]
    pub id: u64,
    /// The time of the request.
    #[serde(rename = "at_ms")]
    pub at: Millis,
    /// The calling user, or an empty string if unknown.
    pub user: String,
    /// The authentication method, such as `token ID`, `oidc` or `local`.
    pub login: String,
    /// The caller's network address.
    pub from: String,
    /// The name of the call.
    pub action: String,
    /// The target's namespace, or an empty string if it has none or it is unknown.
    pub namespace: String,
    /// The job, snapshot, level, member, token, stream or group.
    pub target: String,
    /// The outcome of the call.
    pub outcome: Outcome,
    /// The error, or the resource that the call created.
    pub detail: String,
    /// The number of calls that this record represents. Rejections that arrive too quickly are only counted.
    pub count: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(grants: &[&str]) -> Result<Rights> {
        grants.iter().map(|grant| (*grant).to_owned()).collect::<Vec<_>>().try_into()
    }

    #[test]
    fn role_applies_only_to_its_namespace_and_includes_weaker_roles() {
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
    fn invalid_grants_are_rejected() {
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
