//! Who makes a call, as it was proved, and what follows from that for namespaces, streams and owners.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_net::NodeName;
use weir_types::access::{AuditRecord, Outcome, Rights, Role};
use weir_types::ids::JobId;
use weir_types::stream::StreamName;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::calls::{Also, Call, Who};

/// Longest text in a record of the audit, in characters: much of it is the caller's.
const TEXT_MAX: usize = 200;

/// How a caller has proved who they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// Not at all: security is off.
    Open,
    /// By the kernel's word that they are root, or the server's own user.
    Local,
    /// By the token that the cluster was set up with.
    AdminToken,
    /// By the token of this id.
    Token(String),
    /// By a token that the configured issuer has signed.
    Oidc,
    /// By a certificate of the cluster.
    Node(NodeName),
    /// By the token of a job.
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

/// What a job's token is good for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStreams {
    /// The job.
    pub job: JobId,
    /// What its sources and lookups read.
    pub reads: BTreeSet<StreamName>,
    /// What its sinks write.
    pub writes: BTreeSet<StreamName>,
}

impl JobStreams {
    fn allow(&self, also: Also, stream: &StreamName) -> bool {
        let reads = matches!(also, Also::Jobs | Also::Readers) && self.reads.contains(stream);
        reads || (matches!(also, Also::Jobs | Also::Writers) && self.writes.contains(stream))
    }
}

/// Somebody who is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Their name; of a job, its owner's.
    pub user: String,
    /// How that was proved.
    pub login: Login,
    /// What they may do.
    pub rights: Rights,
    /// When their login ends.
    pub expires_at: Option<Millis>,
}

impl Caller {
    /// An admin for ever.
    pub(crate) fn admin(user: impl Into<String>, login: Login) -> Self {
        Self { user: user.into(), login, rights: Rights::ADMIN, expires_at: None }
    }

    /// Whether security is on.
    pub fn is_checked(&self) -> bool {
        self.login != Login::Open
    }

    /// Whose what they make is; none: they stand for the cluster, and for no person.
    pub fn owner(&self) -> Option<&str> {
        matches!(self.login, Login::Token(_) | Login::Oidc | Login::Job(_)).then_some(&self.user)
    }

    /// Whether they may make a call at all, about some namespace.
    pub(crate) fn check_call(&self, call: &Call) -> Result<()> {
        // A local admin can read the nodes' keys anyway.
        let is_task_manager = matches!(self.login, Login::Node(NodeName::TaskManager(_)) | Login::Local);
        let as_well = match call.also {
            Also::Nobody => false,
            Also::TaskManagers => is_task_manager,
            Also::Jobs | Also::Readers | Also::Writers => matches!(self.login, Login::Job(_)),
        };
        let (may, takes) = match call.who {
            Who::Anybody => return Ok(()),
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

    /// Whether they have a role in a namespace.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_role(&self, role: Role, namespace: &str) -> Result<()> {
        if self.rights.has(role, namespace) {
            return Ok(());
        }
        Err(self.denied(format!("this operation requires the role {role} in namespace {namespace}")))
    }

    /// Whether they are an admin, as `what` takes.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_admin(&self, what: &str) -> Result<()> {
        if self.rights.is_admin() { Ok(()) } else { Err(self.denied(format!("{what} requires an admin"))) }
    }

    /// Whether a thing is their own, or they are an admin.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`.
    pub fn check_own(&self, thing: &str, owner: Option<&str>) -> Result<()> {
        if self.rights.is_admin() || owner == Some(&self.user) {
            return Ok(());
        }
        Err(self.denied(format!(
            "{thing} belongs to {}: only its owner or an admin may do this",
            owner.unwrap_or("the cluster")
        )))
    }

    /// The refusal of something that they may not do.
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

/// What a call is about, for the audit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Where it lies, if in a namespace.
    pub namespace: String,
    /// Its kind and name.
    pub target: String,
}

/// A call that was let in.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// Which one it is.
    pub call: &'static Call,
    /// Who makes it.
    pub caller: Arc<Caller>,
    /// From where.
    pub from: IpAddr,
}

impl CallContext {
    /// That of a call to a [`Guarded`](crate::Guarded) service.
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

    /// Whether the call may be about a stream, whose scope is its namespace.
    pub fn allows(&self, stream: &StreamName) -> bool {
        match &self.caller.login {
            Login::Job(streams) => streams.allow(self.call.also, stream),
            _ => self.caller.rights.has(self.call.role(), stream.scope()),
        }
    }

    /// The same, as an error that does not say whether the stream exists.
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

    /// What the audit says of it.
    pub fn record(&self, subject: &Subject, outcome: Outcome, detail: &str) -> AuditRecord {
        record(Some(&self.caller), self.from, self.call.name, subject, outcome, detail)
    }
}

/// What the audit says of a call that is made now.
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

/// A text of bounded length that does nothing to a terminal.
fn plain(text: &str) -> String {
    text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
