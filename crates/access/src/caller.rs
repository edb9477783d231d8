//! The authenticated caller of a request, and the checks of its access to namespaces, streams and owned objects.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use serde::{Deserialize, Serialize};
use weir_net::NodeName;
use weir_types::access::{AuditRecord, Outcome, Rights, Role};
use weir_types::ids::JobId;
use weir_types::quota::DEFAULT_NAME;
use weir_types::stream::StreamName;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::calls::{Also, Call, Who};

/// The maximum length in characters of a string in an audit record. Much of a record is supplied by the caller.
const TEXT_MAX: usize = 200;

/// The method by which a caller was authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// No authentication, because security is disabled.
    Open,
    /// The kernel identified the peer as root or as the server's own user.
    Local,
    /// The admin token that the cluster was set up with.
    AdminToken,
    /// The token with this id.
    Token(String),
    /// A JWT signed by the configured issuer.
    Oidc,
    /// A node certificate of the cluster.
    Node(NodeName),
    /// A job token.
    Job(Arc<JobStreams>),
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("open"),
            Self::Local => f.write_str("local"),
            Self::AdminToken => f.write_str("admin token"),
            Self::Token(id) => write!(f, "token {id}"),
            Self::Oidc => f.write_str("oidc"),
            Self::Node(_) => f.write_str("certificate"),
            Self::Job(streams) => write!(f, "job {}", streams.job),
        }
    }
}

/// The streams that a job token grants access to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStreams {
    /// The job.
    pub job: JobId,
    /// The streams that the job's sources and lookups read.
    pub reads: BTreeSet<StreamName>,
    /// The streams that the job's sinks write.
    pub writes: BTreeSet<StreamName>,
}

impl JobStreams {
    fn allow(&self, also: Also, stream: &StreamName) -> bool {
        let reads = matches!(also, Also::Jobs | Also::Readers) && self.reads.contains(stream);
        reads || (matches!(also, Also::Jobs | Also::Writers) && self.writes.contains(stream))
    }
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The user name. For a job, this is the job's owner.
    pub user: String,
    /// The authentication method.
    pub login: Login,
    /// The caller's permissions.
    pub rights: Rights,
    /// The time at which the login expires.
    pub expires_at: Option<Millis>,
}

impl Caller {
    /// Creates an admin whose login never expires.
    pub(crate) fn admin(user: impl Into<String>, login: Login) -> Self {
        Self { user: user.into(), login, rights: Rights::ADMIN, expires_at: None }
    }

    /// Returns whether security is enabled.
    pub fn is_checked(&self) -> bool {
        self.login != Login::Open
    }

    /// Returns the owner of objects that the caller creates, or `None` if the caller represents the cluster and not a
    /// person.
    pub fn owner(&self) -> Option<&str> {
        matches!(self.login, Login::Token(_) | Login::Oidc | Login::Job(_)).then_some(&self.user)
    }

    /// Returns whether `owner` names this caller. The default owner represents the cluster, even if a user has that name.
    pub fn is_owner(&self, owner: &str) -> bool {
        owner == self.user && owner != DEFAULT_NAME
    }

    /// Checks that the caller may make `call` in at least one namespace.
    pub(crate) fn check_call(&self, call: &Call) -> Result<()> {
        // A local admin can read the nodes' keys anyway.
        let is_task_manager =
            matches!(self.login, Login::Node(NodeName::TaskManager(_) | NodeName::AnyTaskManager) | Login::Local);
        let as_well = match call.also {
            Also::Nobody => false,
            Also::TableReaders => self.rights.is_reader(),
            Also::TaskManagers => is_task_manager,
            Also::Jobs | Also::Readers | Also::Writers => matches!(self.login, Login::Job(_)),
        };
        let (may, takes) = match call.who {
            Who::Anybody => return Ok(()),
            Who::Role(role) if matches!(call.also, Also::TableReaders) => {
                (self.rights.has_somewhere(role), format!("the role reader or {role}"))
            }
            Who::Role(role) => (self.rights.has_somewhere(role), format!("the role {role}")),
            Who::Admin => (self.rights.is_admin(), "an admin".to_owned()),
            Who::JobManagers => (
                matches!(self.login, Login::Node(NodeName::JobManager(_)) | Login::Local),
                "a JobManager's certificate".to_owned(),
            ),
            Who::TaskManagers => (is_task_manager, "a TaskManager's certificate".to_owned()),
        };
        if may || as_well { Ok(()) } else { Err(self.denied(format!("{} requires {takes}", call.name))) }
    }

    /// Checks that the caller has `role` in `namespace`.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_role(&self, role: Role, namespace: &str) -> Result<()> {
        if self.rights.has(role, namespace) {
            return Ok(());
        }
        Err(self.denied(format!("this operation requires the role {role} in namespace {namespace}")))
    }

    /// Checks that the caller is an admin. `what` names the action in the error message.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_admin(&self, what: &str) -> Result<()> {
        if self.rights.is_admin() { Ok(()) } else { Err(self.denied(format!("{what} requires an admin"))) }
    }

    /// Checks that the caller owns `thing` or is an admin.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_own(&self, thing: &str, owner: Option<&str>) -> Result<()> {
        if self.rights.is_admin() || owner.is_some_and(|owner| self.is_owner(owner)) {
            return Ok(());
        }
        Err(self.denied(format!(
            "{thing} belongs to {}: only its owner or an admin may do this",
            owner.unwrap_or("the cluster")
        )))
    }

    /// Builds a `PERMISSION_DENIED` error that lists the caller's roles.
    pub fn denied(&self, why: String) -> Error {
        let grants = self.rights.grants();
        let detail = match &self.login {
            Login::Job(streams) => format!("the token of job {} is valid only for that job's streams", streams.job),
            _ if grants.is_empty() => format!("{} has no role", self.user),
            _ => format!("{} is {}", self.user, grants.join(", ")),
        };
        Error::new(Code::PermissionDenied, why).with_detail(detail)
    }
}

/// The object of a call, as recorded in the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The object's namespace, or empty if it has none.
    pub namespace: String,
    /// The object's kind and name.
    pub target: String,
}

/// The context of an admitted call.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// The called method and its access rule.
    pub call: &'static Call,
    /// The authenticated caller.
    pub caller: Arc<Caller>,
    /// The caller's IP address.
    pub from: IpAddr,
    /// The connection that carries the call. See [`weir_net::Peer::lifetime`].
    pub connection: Weak<()>,
}

impl CallContext {
    /// Returns the context of a request to a [`Guarded`](crate::Guarded) service.
    ///
    /// # Errors
    /// `INTERNAL` if the service is not guarded.
    pub fn of<T>(request: &tonic::Request<T>) -> Result<Self> {
        request
            .extensions()
            .get()
            .cloned()
            .ok_or_else(|| Error::internal("a call did not pass through the access check"))
    }

    /// Returns whether the call may access `stream`. A stream's scope is its namespace.
    pub fn allows(&self, stream: &StreamName) -> bool {
        match &self.caller.login {
            Login::Job(streams) => streams.allow(self.call.also, stream),
            _ => self.caller.rights.has(self.call.role(), stream.scope()),
        }
    }

    /// Checks that the call may access `stream`, without revealing whether the stream exists.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_stream(&self, stream: &StreamName) -> Result<()> {
        if self.allows(stream) {
            return Ok(());
        }
        let name = self.call.name;
        let role = self.call.role();
        let namespace = stream.scope();
        Err(self.caller.denied(format!("{name} of stream {stream} requires the role {role} in namespace {namespace}")))
    }

    /// Builds the audit record of this call.
    pub fn record(&self, subject: &Subject, outcome: Outcome, detail: &str) -> AuditRecord {
        record(Some(&self.caller), self.from, self.call.name, subject, outcome, detail)
    }
}

/// Builds an audit record with the current time.
pub(crate) fn record(
    caller: Option<&Caller>,
    from: IpAddr,
    action: &str,
    subject: &Subject,
    outcome: Outcome,
    detail: &str,
) -> AuditRecord {
    AuditRecord {
        id: uuid::Uuid::new_v4().as_u64_pair().1,
        at: crate::now(),
        user: caller.map(|caller| caller.user.clone()).unwrap_or_default(),
        login: caller.map(|caller| caller.login.to_string()).unwrap_or_default(),
        from: from.to_string(),
        action: action.to_owned(),
        namespace: plain(&subject.namespace),
        target: plain(&subject.target),
        outcome,
        detail: plain(detail),
        count: 1,
    }
}

/// Truncates `text` and replaces its control characters, so that it is safe to print on a terminal.
fn plain(text: &str) -> String {
    text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_user_owns_the_objects_of_the_default_owner() {
        for (user, expected) in [("ada", Ok(())), ("default", Err(Code::PermissionDenied))] {
            let caller =
                Caller { user: user.to_owned(), login: Login::Oidc, rights: Rights::default(), expires_at: None };
            assert_eq!(caller.check_own("view v", Some(user)).map_err(|error| error.code), expected);
        }
    }
}
