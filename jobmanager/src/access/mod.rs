//! Authorisation for the JobManager. Every client request, over gRPC or HTTP, passes through the [`Authorizer`].
//!
//! [`weir_access`] has already authenticated the caller and checked that they may make this kind of call in some
//! namespace. The authorizer resolves the job or snapshot among those visible to the caller, checks the caller's role
//! in its namespace, and rewrites the request to refer to it by id. The leader therefore does not need to know about
//! roles.
//!
//! Invariant: no change to the cluster begins until the replicated log records who requested it.

pub(crate) mod idempotency;
pub(crate) mod issuer;
mod keys;
mod lists;
mod redact;
mod requests;
mod scope;
mod store;

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use weir_access::{Authenticator, CallContext, Caller, Subject, Trail};
use weir_coordination::metadata::{AccessChange, State};
use weir_raft_log::Node;
use weir_service::Shutdown;
use weir_types::access::{AuditRecord, Outcome, Secret};
use weir_types::{Error, Result};

use crate::cluster::metadata::{Machine, now};
use crate::config::{AccessConfig, Config};
use crate::event::{Answer, Event, Request as Asked};
use crate::handle::{LeaderHandle, gone};
use crate::rpc::ask;
use idempotency::Fingerprint;
use keys::Keys;
use requests::Parts;
pub(crate) use requests::{Made, Request, check_drops_tables, sees_level};
pub(crate) use scope::{AccessScope, FunctionAccess};
use store::Telling;

/// Authorises requests and writes the audit log. Clones share their state.
#[derive(Clone)]
pub(crate) struct Authorizer(Arc<Inner>);

struct Inner {
    config: AccessConfig,
    is_secured: bool,
    leader: LeaderHandle,
    /// The node of the replicated log. It is set later, because HTTP is served before the log is open.
    node: OnceLock<Node<Machine>>,
    keys: Keys,
    trail: Trail,
    telling: Telling,
}

impl Authorizer {
    /// Creates the authorizer for requests to `leader`.
    ///
    /// # Errors
    /// Fails if a configured file does not contain a valid token or key set.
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

    /// Attaches the opened log. With security enabled, also starts a task that refreshes the keys and writes aggregated
    /// rejections to the audit log.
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

    /// Authorises a request and forwards it to the leader.
    ///
    /// # Errors
    /// Those of [`Authorizer::admit`], and the leader's error.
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

    /// Authorises a request and executes it with `act`, with auditing if the call requires it.
    ///
    /// # Errors
    /// Those of [`Authorizer::admit`] and [`Authorizer::audited`].
    pub(crate) async fn pass<R: Request, T: Made, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        call_context: &CallContext,
        mut request: R,
        act: impl FnOnce(R) -> F,
    ) -> Result<T> {
        let subject = self.admit(call_context, &mut request).await?;
        let savepoint_directory = request.parts().savepoint_directory();
        let act = Box::pin(act(request));
        let act = Box::pin(async move {
            // Probe before the savepoint is reserved, because it could not be cleaned up in an unusable bucket.
            if let Some(directory) = savepoint_directory {
                crate::snapshots::storage::probe(&directory).await?;
            }
            act.await
        });
        let mut reply = if call_context.call.is_audited {
            self.audited(call_context, subject, act).await?
        } else {
            self.audit_denial(call_context, &subject, act.await).await?
        };
        let rights = &call_context.caller.rights;
        if !rights.is_admin() {
            self.state(|state| reply.redact(rights, state))?;
        }
        Ok(reply)
    }

    /// Returns `result`, after recording it as a rejection if it denies access. A script's tables, for example, can be
    /// checked only after the call has been admitted.
    pub(crate) async fn audit_denial<T>(
        &self,
        call_context: &CallContext,
        subject: &Subject,
        result: Result<T>,
    ) -> Result<T> {
        match result {
            Err(error) if Outcome::of_error(error.code) == Outcome::Refused => {
                Err(self.refuse(call_context, subject, error).await)
            }
            result => result,
        }
    }

    /// Checks that the caller may make `request`, rewrites it with the resolved owner and ids, and returns its audit
    /// subject.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`; `NOT_FOUND`, also for a resource in a namespace that the caller cannot see;
    /// `INVALID_ARGUMENT` for an invalid name; `NOT_LEADER`.
    pub(crate) async fn admit(&self, call_context: &CallContext, request: &mut impl Request) -> Result<Subject> {
        let fingerprint = request.fingerprint();
        let mut parts = request.parts();
        parts.check_names()?;
        if !call_context.caller.is_checked() && self.0.config.roots.is_empty() {
            self.bind_key(&mut parts, fingerprint).await?;
            return Ok(Subject::default());
        }
        // For callers with a token, authentication has already waited for the leader's state to be current.
        let looks = call_context.call.is_audited || parts.names_path();
        if looks && call_context.caller.rights.is_admin() {
            self.0.leader.events().await?;
        }
        let mut subject = Subject::default();
        let mut admitted = parts.own(&call_context.caller, &mut subject);
        if admitted.is_ok() {
            self.bind_key(&mut parts, fingerprint).await?;
        }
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

    /// Replaces the idempotency key of a request with the id under which the request is executed.
    async fn bind_key(&self, parts: &mut Parts<'_>, fingerprint: Option<Fingerprint>) -> Result<()> {
        let Some((text, fingerprint)) = parts.idempotency_key().zip(fingerprint) else { return Ok(()) };
        let key = text.parse()?;
        // Only the leader is certain to know all earlier requests.
        self.0.leader.events().await?;
        *text = self.state(|state| idempotency::bind(state, key, &fingerprint))??.to_string();
        Ok(())
    }

    /// Records a rejection in the audit log and returns `error`.
    pub(crate) async fn refuse(&self, call_context: &CallContext, subject: &Subject, error: Error) -> Error {
        if call_context.caller.is_checked() {
            self.refused(call_context.record(subject, Outcome::Refused, &error.message)).await;
        }
        error
    }

    /// Runs `act` after the replicated log has recorded the request, and then records the outcome, even if the caller
    /// has disconnected.
    ///
    /// # Errors
    /// `NOT_LEADER`, or the error of `act`.
    pub(crate) async fn audited<T: Made>(
        &self,
        call_context: &CallContext,
        subject: Subject,
        act: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        if !call_context.caller.is_checked() {
            return act.await;
        }
        self.audit_in_task(call_context, subject, Box::pin(act)).await
    }

    /// Takes a boxed future, so that the code of a task is not compiled again for each kind of request.
    async fn audit_in_task<T: Made>(
        &self,
        call_context: &CallContext,
        subject: Subject,
        act: BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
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
            if ended.outcome == Outcome::Refused {
                Trail::count_in_metrics();
            }
            authorizer.note(AuditRecord { id: begun.id, at: begun.at, ..ended }).await;
            result
        });
        audited.await.unwrap_or_else(|_| Err(gone()))
    }

    /// Returns the resources that the caller's jobs and snapshots may access in `namespace`.
    pub(crate) fn reach(&self, call_context: &CallContext, namespace: &str) -> AccessScope {
        AccessScope::new(&self.0.config, call_context.caller.clone(), namespace)
    }

    /// Returns whether the cluster has issued tokens, or accepts those of an issuer.
    pub(crate) fn has_users(&self) -> Result<bool> {
        self.state(|state| self.0.config.oidc.issuer.is_some() || !state.access.tokens.is_empty())
    }

    /// Commits an access change to the replicated log.
    ///
    /// # Errors
    /// `NOT_LEADER`, or the error with which the state machine rejects the change.
    pub(crate) async fn change(&self, change: AccessChange) -> Result<()> {
        ask(&self.0.leader, |to| Event::Request(Asked::Access(Box::new(change), to))).await
    }

    /// Reads this JobManager's local copy of the replicated state.
    ///
    /// # Errors
    /// `NOT_LEADER` while the log is being opened.
    pub(crate) fn state<R>(&self, read: impl FnOnce(&State) -> R) -> Result<R> {
        Ok(self.0.node.get().ok_or_else(gone)?.read(|machine| read(&machine.0)))
    }

    /// Writes a record to the audit file, and also to the replicated log if this JobManager is the leader.
    async fn note(&self, record: AuditRecord) {
        self.0.trail.write(&record);
        if self.0.leader.leads_here() {
            let _in_the_file_at_least = self.change(AccessChange::Record(record)).await;
        }
    }
}

/// Returns the part of an error message that users other than the script's author may see. It omits the unexpected
/// token of a parse error, which could be a password.
pub(crate) fn for_others(error: &Error) -> &str {
    error.message.split_once(", found").map_or(&error.message, |(expected, _)| expected)
}

impl Authenticator for Authorizer {
    async fn catch_up(&self, token: &Secret) -> Result<()> {
        // Like a local user, the bootstrap admin can authenticate while there is no leader.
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
