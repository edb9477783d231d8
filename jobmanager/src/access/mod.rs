//! Who may do what here: every request of a client passes the [`Authorizer`], by gRPC or HTTP.
//!
//! [`weir_access`] has found out who asks, and that they may make such a call somewhere. The gate finds the job or snapshot among those
//! that exist for them, checks their role there, and lets the request name it by its id: the leader behind it knows nothing of roles.
//!
//! Invariant: nothing that changes the cluster is begun before the replicated log says who has asked for it.

pub(crate) mod issuer;
mod keys;
mod lists;
mod requests;
mod scope;
mod store;

use std::sync::{Arc, OnceLock};

use weir_access::{Authenticator, CallContext, Caller, Subject, Trail};
use weir_coordination::metadata::{AccessChange, State};
use weir_replication::Node;
use weir_service::Shutdown;
use weir_types::access::{AuditRecord, Outcome, Secret};
use weir_types::{Error, Result};

use crate::cluster::metadata::{Machine, now};
use crate::config::{AccessConfig, Config};
use crate::event::{Answer, Event, Request as Asked};
use crate::handle::{LeaderHandle, gone};
use crate::rpc::ask;
use keys::Keys;
pub(crate) use requests::{Made, Request};
pub(crate) use scope::AccessScope;
use store::Telling;

/// Lets requests in, and keeps the audit; clones are the same one.
#[derive(Clone)]
pub(crate) struct Authorizer(Arc<Inner>);

struct Inner {
    config: AccessConfig,
    is_secured: bool,
    leader: LeaderHandle,
    /// HTTP is served before the log is open.
    node: OnceLock<Node<Machine>>,
    keys: Keys,
    trail: Trail,
    telling: Telling,
}

impl Authorizer {
    /// The gate before a leader.
    ///
    /// # Errors
    /// If a file that the configuration names holds no token, or no keys.
    pub(crate) fn new(config: &Config, leader: LeaderHandle) -> Result<Self> {
        let is_secured = config.security.is_on();
        Ok(Self(Arc::new(Inner {
            keys: if is_secured { Keys::read(&config.access)? } else { Keys::default() },
            config: config.access.clone(),
            is_secured,
            leader,
            node: OnceLock::new(),
            trail: Trail::new(&config.data_dir),
            telling: Telling::default(),
        })))
    }

    /// The log is open: from now on keys are kept fresh, and refusals that were only counted are entered.
    pub(crate) fn open(&self, node: Node<Machine>, shutdown: Shutdown) {
        self.0.node.get_or_init(|| node);
        if !self.0.is_secured {
            return;
        }
        let authorizer = self.clone();
        tokio::spawn(async move {
            let count = async {
                loop {
                    for record in authorizer.0.trail.counted().await {
                        authorizer.note(record).await;
                    }
                }
            };
            tokio::select! {
                () = shutdown.requested() => {}
                () = authorizer.0.keys.keep_fresh(|| authorizer.tell_store()) => {}
                () = count => {}
            }
        });
    }

    /// Asks the leader for what a visitor may have.
    ///
    /// # Errors
    /// As [`Authorizer::admit`]; what the leader answers.
    pub(crate) async fn ask<R: Request, T: Made>(
        &self,
        call_context: &CallContext,
        request: R,
        asked: impl FnOnce(R, Answer<T>) -> Asked + Send + 'static,
    ) -> Result<T> {
        let leader = self.0.leader.clone();
        self.pass(call_context, request, |request| async move {
            ask(&leader, |to| Event::Request(asked(request, to))).await
        })
        .await
    }

    /// Does what a visitor may have.
    ///
    /// # Errors
    /// As [`Authorizer::admit`] and [`Authorizer::audited`].
    pub(crate) async fn pass<R: Request, T: Made, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        call_context: &CallContext,
        mut request: R,
        act: impl FnOnce(R) -> F,
    ) -> Result<T> {
        let subject = self.admit(call_context, &mut request).await?;
        let act = Box::pin(act(request));
        if call_context.call.is_audited { self.audited(call_context, subject, act).await } else { act.await }
    }

    /// Makes a request one that the visitor may have carried out, and says what it is about.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`; `NOT_FOUND`, also for what lies in a namespace that is not theirs; `INVALID_ARGUMENT` for what cannot be a
    /// name; `NOT_LEADER`.
    pub(crate) async fn admit(&self, call_context: &CallContext, request: &mut impl Request) -> Result<Subject> {
        let mut parts = request.parts();
        parts.check_names()?;
        if !call_context.caller.is_checked() && self.0.config.roots.is_empty() {
            return Ok(Subject::default());
        }
        // Whoever has a token has caught up with the leader at the door.
        let looks = call_context.call.is_audited || parts.names_path();
        if looks && call_context.caller.rights.is_admin() {
            self.0.leader.events().await?;
        }
        let mut subject = Subject::default();
        let mut admitted = parts.own(&call_context.caller, &mut subject);
        if admitted.is_ok() && (looks || !call_context.caller.rights.is_admin()) {
            admitted = match self.state(|state| parts.authorize(call_context, state, &mut subject))? {
                Ok(Some(path)) => self.reach(call_context, &subject.namespace).directory(path).await,
                fenced => fenced.map(drop),
            };
        }
        match admitted {
            Ok(()) => Ok(subject),
            Err(error) if call_context.call.is_audited || Outcome::of_error(error.code) == Outcome::Refused => {
                Err(self.refuse(call_context, &subject, error).await)
            }
            Err(error) => Err(error),
        }
    }

    /// Takes note of a refusal, which comes back.
    pub(crate) async fn refuse(&self, call_context: &CallContext, subject: &Subject, error: Error) -> Error {
        if call_context.caller.is_checked() {
            self.refused(call_context.record(subject, Outcome::Refused, &error.message)).await;
        }
        error
    }

    /// Does something once the log says who wants it, and enters how it has ended, also if they have gone by then.
    ///
    /// # Errors
    /// `NOT_LEADER`; whatever it fails with.
    pub(crate) async fn audited<T: Made>(
        &self,
        call_context: &CallContext,
        subject: Subject,
        act: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        if !call_context.caller.is_checked() {
            return act.await;
        }
        let authorizer = self.clone();
        let call_context = call_context.clone();
        let audited = tokio::spawn(async move {
            let begun = call_context.record(&subject, Outcome::Begun, "");
            authorizer.change(AccessChange::Record(begun.clone())).await?;
            let result = act.await;
            let ended = match &result {
                Ok(reply) => call_context.record(&subject, Outcome::Done, &reply.made()),
                Err(error) => call_context.record(&subject, Outcome::of_error(error.code), for_others(error)),
            };
            authorizer.note(AuditRecord { id: begun.id, at: begun.at, ..ended }).await;
            result
        });
        audited.await.unwrap_or_else(|_| Err(gone()))
    }

    /// What a visitor's jobs and snapshots may touch in a namespace.
    pub(crate) fn reach(&self, call_context: &CallContext, namespace: &str) -> AccessScope {
        AccessScope::new(&self.0.config, call_context.caller.clone(), namespace)
    }

    /// Commits a change.
    ///
    /// # Errors
    /// `NOT_LEADER`; if the state refuses it.
    pub(crate) async fn change(&self, change: AccessChange) -> Result<()> {
        ask(&self.0.leader, |to| Event::Request(Asked::Access(Box::new(change), to))).await
    }

    /// Reads the replicated state as this JobManager has it.
    ///
    /// # Errors
    /// `NOT_LEADER` while the log is being opened.
    pub(crate) fn state<R>(&self, read: impl FnOnce(&State) -> R) -> Result<R> {
        Ok(self.0.node.get().ok_or_else(gone)?.read(|machine| read(&machine.0)))
    }

    /// Enters a record into the file, and into the log if this JobManager leads.
    async fn note(&self, record: AuditRecord) {
        self.0.trail.write(&record);
        if self.0.leader.leads_here() {
            let _in_the_file_at_least = self.change(AccessChange::Record(record)).await;
        }
    }
}

/// What others than a script's author are told of an error: what the parser has found in a wrong place may be a password.
pub(crate) fn for_others(error: &Error) -> &str {
    error.message.split_once(", found").map_or(&error.message, |(expected, _)| expected)
}

impl Authenticator for Authorizer {
    async fn catch_up(&self, token: &Secret) -> Result<()> {
        // The first admin gets in while nobody leads, as one at the machine does.
        if self.0.keys.is_admins(token) {
            return Ok(());
        }
        self.0.leader.events().await?;
        if self.0.keys.fetch_for(token).await? {
            self.tell_store();
        }
        Ok(())
    }

    fn identify(&self, token: &Secret) -> Result<Caller> {
        let kept = |hash: &_| self.state(|state| state.access.tokens.get(hash).cloned()).ok().flatten();
        self.0.keys.keyring().identify_person(token, now(), kept)
    }

    async fn refused(&self, record: AuditRecord) {
        if let Some(record) = self.0.trail.count(record) {
            self.note(record).await;
        }
    }
}
