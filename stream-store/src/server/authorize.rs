//! Authorises requests: determines the stream or reader group that a request targets, and checks the caller's
//! permission for it. A stream's scope is its namespace, and a group belongs to the namespace of its stream.
//!
//! Invariant: no response reveals whether a stream exists in another namespace. About the groups of another namespace,
//! responses reveal only that a name is taken.

use tonic::{Request, Status};
use weir_access::{Authenticator, CallContext, Login, Subject};
use weir_proto::pb::store::v1 as pb;
use weir_store_client::wire::TERM_HEADER;
use weir_types::access::{Outcome, Role};
use weir_types::ids::GroupName;
use weir_types::store::TransactionInfo;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::Context;
use super::authenticator::StoreAuthenticator;
use super::owners::stream_key;
use super::streams::status;
use crate::group::no_group;

/// A client request that is subject to authorisation.
pub(super) trait Message: Send + Sync {
    /// Returns the access that the request needs.
    fn wants(&self) -> Wants<'_>;
}

/// The access that a request needs, as returned by [`Message::wants`].
pub(super) struct Wants<'a> {
    about: About<'a>,
    /// Whether the request is destructive and therefore requires ownership of the target.
    is_own: bool,
    /// The requested action that only admins may perform, if any.
    for_admins: Option<&'static str>,
    /// The producer that the request acts as or on, and the transactions that it affects.
    producer: Option<&'a str>,
    transactions: &'a [String],
}

enum About<'a> {
    Stream(&'a str),
    Group(&'a str),
    NewGroup { name: &'a str, stream: &'a str },
}

/// An authorised call. If the call is audited, a record is written even if the caller disconnects.
pub(super) struct Pass {
    pub(super) call_context: CallContext,
    pub(super) subject: Subject,
    /// Provides the audit log. `None` if the call is not audited or its record has been written.
    authenticator: Option<StoreAuthenticator>,
}

impl Pass {
    /// Records the outcome of the call, and converts its error to a gRPC status.
    pub(super) fn end<T>(mut self, result: Result<T>) -> Result<T, Status> {
        match &result {
            Ok(_) => self.note(Outcome::Done, ""),
            Err(error) => self.note(Outcome::Failed, &error.message),
        }
        result.map_err(status)
    }

    fn note(&mut self, outcome: Outcome, detail: &str) {
        if let Some(authenticator) = self.authenticator.take() {
            authenticator.trail().write(&self.call_context.record(&self.subject, outcome, detail));
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.note(Outcome::Begun, "");
    }
}

impl Context {
    /// Authorises a call and returns its message.
    pub(super) async fn admit<M: Message>(&self, request: Request<M>) -> Result<M, Status> {
        Ok(self.pass(request).await?.0)
    }

    /// Authorises a call, and returns its message with a guard that writes the audit record.
    pub(super) async fn pass<M: Message>(&self, request: Request<M>) -> Result<(M, Pass), Status> {
        let call_context = CallContext::of(&request).map_err(status)?;
        // Calls from the leader, which occur at every checkpoint, are not user actions and are not audited.
        let is_audited = call_context.call.is_audited
            && call_context.caller.is_checked()
            && !request.metadata().contains_key(TERM_HEADER);
        let message = request.into_inner();
        let subject = self.check(&call_context, &message).await.map_err(status)?;
        Ok((message, Pass { call_context, subject, authenticator: is_audited.then(|| self.authenticator.clone()) }))
    }

    /// Authorises one message of a call and returns its audit subject.
    pub(super) async fn check(&self, call_context: &CallContext, message: &impl Message) -> Result<Subject> {
        let mut subject = Subject::default();
        if call_context.caller.rights.is_admin() && !call_context.call.is_audited {
            return Ok(subject);
        }
        match self.fence(call_context, message.wants(), &mut subject).await {
            Err(error) if error.code == Code::PermissionDenied || !subject.namespace.is_empty() => {
                self.authenticator.refused(call_context.record(&subject, Outcome::Refused, &error.message)).await;
                Err(error)
            }
            // The connections of jobs are limited by the quota on slots instead.
            Ok(()) if !call_context.caller.rights.is_admin() && !matches!(call_context.caller.login, Login::Job(_)) => {
                self.connections.admit(&subject.namespace, &call_context.connection).map(|()| subject)
            }
            fenced => fenced.map(|()| subject),
        }
    }

    async fn fence(&self, call_context: &CallContext, wants: Wants<'_>, subject: &mut Subject) -> Result<()> {
        let caller = &call_context.caller;
        let mut check = |stream: &StreamName, target: String| {
            *subject = Subject { namespace: stream.scope().to_owned(), target };
            call_context.check_stream(stream)
        };
        match wants.about {
            About::Stream(name) => {
                let stream: StreamName = name.parse()?;
                check(&stream, stream_key(&stream))?;
                if !matches!(caller.login, Login::Job(_)) && self.touches_a_job(&stream, &wants) {
                    caller.check_admin("acting on the producers or transactions of a job")?;
                }
            }
            About::Group(name) => {
                let name = GroupName::new(name)?;
                let group = match self.store.describe_group(&name) {
                    // Admins must be able to delete a damaged group.
                    Err(_) if caller.rights.is_admin() => {
                        subject.target = format!("group {name}");
                        return Ok(());
                    }
                    group => group.map_err(|_| no_group(&name))?,
                };
                let checked = check(&group.stream, format!("group {name}"));
                checked
                    .map_err(|error| if caller.rights.sees(group.stream.scope()) { error } else { no_group(&name) })?;
                if call_context.call.role() > Role::Viewer && group.mode.job().is_some() {
                    caller.check_admin("changing the reader group of a job")?;
                }
            }
            About::NewGroup { name, stream } => {
                let name = GroupName::new(name)?;
                check(&stream.parse()?, format!("group {name}"))?;
                if self.store.describe_group(&name).is_ok_and(|group| !caller.rights.sees(group.stream.scope())) {
                    return Err(Error::new(Code::AlreadyExists, format!("reader group name {name} is already in use")));
                }
            }
        }
        wants.for_admins.map_or(Ok(()), |what| caller.check_admin(what))?;
        if !wants.is_own || caller.rights.is_admin() {
            return Ok(());
        }
        if let About::Stream(name) = wants.about {
            self.store.describe_stream(&name.parse()?)?;
        }
        caller.check_own(&subject.target, self.authenticator.owners().of(&subject.target).await.as_deref())
    }

    /// Returns whether the request affects a job's producers or transactions. Fencing those producers or aborting their
    /// prepared transactions would lose the job's output.
    fn touches_a_job(&self, stream: &StreamName, wants: &Wants<'_>) -> bool {
        // The names of a job's producers start with the job id.
        let is_a_jobs = |producer: &str| {
            producer.split('.').next().is_some_and(|id| id.len() == 32 && id.bytes().all(|c| c.is_ascii_hexdigit()))
        };
        let is_meant = |info: &TransactionInfo| {
            is_a_jobs(info.spec.producer.as_str()) && wants.transactions.iter().any(|id| id == info.spec.id.as_str())
        };
        let known = || self.store.transactions(stream).unwrap_or_default();
        wants.producer.is_some_and(is_a_jobs) || (!wants.transactions.is_empty() && known().iter().any(is_meant))
    }
}

impl<'a> Wants<'a> {
    fn about(about: About<'a>) -> Self {
        Self { about, is_own: false, for_admins: None, producer: None, transactions: &[] }
    }

    fn of(self, producer: Option<&'a String>, transactions: &'a [String]) -> Self {
        Self { producer: producer.map(String::as_str), transactions, ..self }
    }

    fn own(self) -> Self {
        Self { is_own: true, ..self }
    }

    fn forced(self, is_forced: bool) -> Self {
        Self { for_admins: self.for_admins.or(is_forced.then_some("force")), ..self }
    }

    fn for_a_job(self, is_so: bool) -> Self {
        Self { for_admins: self.for_admins.or(is_so.then_some("acting on behalf of a job")), ..self }
    }
}

fn stream(name: &str) -> Wants<'_> {
    Wants::about(About::Stream(name))
}

fn group(name: &str) -> Wants<'_> {
    Wants::about(About::Group(name))
}

fn is_job(actor: Option<&pb::Actor>) -> bool {
    matches!(actor, Some(pb::Actor { kind: Some(pb::actor::Kind::Job(_)) }))
}

macro_rules! messages {
    ($($($message:ident),+: |$request:ident| $wants:expr;)+) => {$($(
        impl Message for pb::$message {
            fn wants(&self) -> Wants<'_> {
                let $request = self;
                $wants
            }
        }
    )+)+};
}

messages! {
    StreamRef, CreateStreamRequest, ReadOpen, CreatePinRequest, DeletePinRequest: |r| stream(&r.stream);
    AppendRequest: |r| stream(&r.stream).of(r.producer.as_ref().map(|stamp| &stamp.producer), &[]);
    FenceProducersRequest, TransactionSpec: |r| stream(&r.stream).of(Some(&r.producer), &[]);
    FamilyDecision: |r| stream(&r.stream).of(Some(&r.family), &[]);
    TransactionRef, PrepareTransactionRequest: |r| stream(&r.stream).of(None, std::slice::from_ref(&r.id));
    DecideTransactionsRequest, AcknowledgeTransactionsRequest: |r| stream(&r.stream).of(None, &r.ids);
    SetRetentionRequest: |r| stream(&r.stream).own();
    DeleteStreamRequest, TruncateRequest: |r| stream(&r.stream).own().forced(r.force);
    GroupSpec: |r| Wants::about(About::NewGroup { name: &r.name, stream: &r.stream }).for_a_job(r.job.is_some());
    GroupRef, JoinRequest, MemberPositions, WatchMemberRequest, AssignRequest: |r| group(&r.group);
    StartCheckpointRequest: |r| group(&r.group)
        .for_a_job(matches!(r.owner, Some(pb::CheckpointOwner { kind: Some(pb::checkpoint_owner::Kind::Job(_)) })));
    AckCheckpointRequest, CommitPositionsRequest: |r| group(&r.group).for_a_job(is_job(r.by.as_ref()));
    EndCheckpointRequest: |r| group(&r.group).for_a_job(r.job.is_some());
    ResetRequest: |r| group(&r.group).own().for_a_job(r.job.is_some());
    DeleteGroupRequest: |r| group(&r.group).own().forced(r.force).for_a_job(r.job.is_some());
}
