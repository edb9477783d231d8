//! Executes statements from the SQL shell. Each statement is planned once, and is then answered directly, stored as a
//! declaration for all scripts, or submitted as a job. The rows of a query are streamed back over the call that started
//! it.
//!
//! Invariant: a query ends when its client disconnects, even if the leader has changed. This JobManager cancels the
//! job. If this JobManager is gone too, the sink cannot deliver its rows and the job fails.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::runtime::Handle;
use tonic::Status;
use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{Declare, JobRecord};
use weir_net::{Dial, Whom};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_proto::pb::client::v1::execute_reply::Event as Said;
use weir_raft_log::Node;
use weir_sql::{Planned, TableUse};
use weir_types::access::Role;
use weir_types::connector::SinkStorage;
use weir_types::declared::DeclarationChange;
use weir_types::graph::{Operator, OperatorSpec, SortColumn};
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

use super::group_turns::GroupTurns;
use super::results::{Results, Waiting};
use super::{ask, catalogue_edits, status, table_statements, verification};
use crate::access::Authorizer;
use crate::cluster::metadata::Machine;
use crate::disconnect;
use crate::event::{Event, Request as Asked};
use crate::handle::LeaderHandle;
use crate::planning::{Ahead, Planner};
use crate::query_server::QueryServer;

/// The intervals for polling a query's job state: while no rows arrive, and after the last row has arrived.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const END_INTERVAL: Duration = Duration::from_millis(5);
/// How long to wait for a query's job to end after its last row has arrived.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of attempts to cancel a query whose client has disconnected, and the delay between them.
const CANCELS_MAX: u32 = 30;
const CANCEL_INTERVAL: Duration = Duration::from_secs(1);

const ORDER_OF_ENDLESS: &str =
    "the query is unbounded, so its rows arrive unsorted; add LIMIT, or order by a time attribute";

/// The stream of replies to one statement.
pub(super) type Replies = Pin<Box<dyn Stream<Item = Result<pb::ExecuteReply, Status>> + Send>>;

/// The executor of SQL shell statements.
#[derive(Clone)]
pub(super) struct Statements {
    pub(super) authorizer: Authorizer,
    pub(super) leader: LeaderHandle,
    pub(super) planner: Planner,
    pub(super) results: Results,
    pub(super) node: Node<Machine>,
    pub(super) query_server: QueryServer,
    pub(super) group_turns: Arc<GroupTurns>,
}

impl Statements {
    pub(super) async fn execute(&self, call_context: CallContext, mut request: pb::ExecuteRequest) -> Result<Replies> {
        let subject = self.authorizer.admit(&call_context, &mut request).await?;
        // Require leadership: only the leader is certain to have all earlier declarations.
        self.leader.events().await?;
        let waiting = self.results.wait();
        let pb::ExecuteRequest { request_id, statement, session, options, owner, namespace, target_query, search_path } =
            request;
        let mut submission = pb::SubmitRequest {
            request_id: if request_id.is_empty() { uuid::Uuid::new_v4().simple().to_string() } else { request_id },
            sql: if target_query.is_some() { verification::FRAME.to_owned() } else { statement },
            options,
            owner,
            namespace,
            session: Some(session.unwrap_or_default()),
            client: waiting.query.clone(),
            ..pb::SubmitRequest::default()
        };
        let declares = catalogue_edits::request_id(&submission)?;
        let answered =
            self.node.read(|machine| machine.0.requests.get(&declares).map(|answered| answered.reply.clone()));
        if let Some(reply) = answered {
            // The client is retrying a declaration whose response was lost.
            reply?;
            let done = pb::StatementDone { session: submission.session, ..pb::StatementDone::default() };
            return Ok(replies(vec![Said::Done(done)]));
        }
        if let Some(replies) = Box::pin(self.query_tables(&call_context, &submission)).await? {
            return Ok(replies);
        }
        let is_viewer = call_context.caller.check_role(Role::Viewer, &or_default(submission.namespace.clone()));
        let hint = "A reader can only query and subscribe to the materialized tables that its roles name.";
        self.authorizer.audit_denial(&call_context, &subject, is_viewer.map_err(|error| error.with_hint(hint))).await?;
        Box::pin(self.resolve_session_names(&mut submission, search_path)).await?;
        let reach = self.authorizer.reach(&call_context, &submission.namespace);
        let planned = self.planner.plan(&submission, &reach).await.and_then(|planned| {
            self.node.read(|machine| reach.check_owners(&machine.0, &planned.session_tables))?;
            check_single_result(&planned)?;
            match &target_query {
                Some(query) => {
                    verification::plan_target_query(&self.node, &call_context.caller, query, &submission, planned)
                }
                None => Ok(planned),
            }
        });
        let mut planned = self.authorizer.audit_denial(&call_context, &subject, planned).await?;
        if let Some(statement) = planned.job_statement.take() {
            return Box::pin(self.control_jobs(&call_context, statement, submission)).await;
        }
        if planned.graph.is_some() && !planned.is_explain && !planned.is_query {
            Box::pin(self.resolve_session_restore(&call_context, &mut planned, &mut submission)).await?;
        }
        if planned.graph.is_none() && !planned.is_explain {
            let changed = Box::pin(self.planner.prepare_catalogs(&reach, &planned.catalog_changes, None, true)).await;
            self.authorizer.audit_denial(&call_context, &subject, changed).await?;
        }
        Box::pin(self.change_catalogue(&call_context, &submission, &mut planned)).await?;
        let explained = if planned.is_explain { planned.explain.as_str() } else { "" };
        let done = pb::StatementDone {
            session: Some(planned.session.clone().into()),
            text: format!("{}{explained}", planned.shown),
            warnings: planned.warnings.clone(),
            rows: planned.shown_rows.iter().map(ToString::to_string).collect(),
        };
        if planned.graph.is_none() || planned.is_explain {
            return Ok(replies(vec![Said::Done(done)]));
        }
        let is_query = planned.is_query;
        if is_query {
            // Do not deduplicate queries: a retry needs a new job, because the rows of the first one are gone.
            submission.request_id = uuid::Uuid::new_v4().simple().to_string();
        }
        let name = planned.graph.as_ref().map(|graph| graph.name.as_str()).unwrap_or_default();
        let subject = Subject { namespace: or_default(submission.namespace.clone()), target: format!("job {name}") };
        if let Err(error) = call_context.caller.check_role(Role::Developer, &subject.namespace) {
            return Err(self.authorizer.refuse(&call_context, &subject, error).await);
        }
        let mut job = started(&planned);
        job.warnings.extend(planned.graph.as_ref().filter(|_| is_query).and_then(table_statements::job_warning));
        let is_sorted_at_end = !job.order.is_empty() && !planned.presentation.is_in_time_order && job.limit.is_none();
        let kept = self.planner.keep(&submission.request_id, planned);
        let (submitted, query) = self
            .submit((call_context, subject), submission, kept, waiting, is_query.then(|| Said::Done(done.clone())))
            .await?;
        // The submission repeats the planner's warnings, and adds those of the connectors.
        job.warnings.retain(|warning| !submitted.warnings.contains(warning));
        job.warnings.extend(submitted.warnings);
        job.is_endless = query.read(is_endless).unwrap_or_default();
        if job.is_endless && is_sorted_at_end {
            job.warnings.push(ORDER_OF_ENDLESS.to_owned());
        }
        (job.job_id, job.name) = (submitted.job_id, submitted.name);
        if !is_query {
            let done = pb::StatementDone { warnings: job.warnings.clone(), ..done };
            return Ok(replies(vec![Said::Job(job), Said::Done(done)]));
        }
        Ok(Box::pin(replies(vec![Said::Job(job)]).chain(stream::unfold(query, Query::next))))
    }

    /// Returns the owner of the objects that `changes` stores. An object that is altered, replaced or renamed keeps its owner.
    pub(super) fn owner_after(
        &self,
        submission: &pb::SubmitRequest,
        changes: &[DeclarationChange],
        statements: usize,
    ) -> Result<String> {
        let namespace = or_default(submission.namespace.clone());
        let own = or_default(submission.owner.clone());
        let owner_of = |kind, name: &str| self.node.read(|machine| machine.0.declared.owner(&namespace, kind, name));
        // Only a rename drops one object and creates another in a single statement.
        if let ([DeclarationChange::Drop { kind, name }, DeclarationChange::Create(_)], 1) = (changes, statements) {
            return Ok(owner_of(*kind, name).unwrap_or(own));
        }
        let mut owners = changes.iter().filter_map(|change| match change {
            DeclarationChange::Create(_) => Some(own.clone()),
            DeclarationChange::Replace(new) => owner_of(new.kind, &new.name),
            DeclarationChange::Drop { .. } => None,
        });
        let first = owners.next().unwrap_or_else(|| own.clone());
        if owners.any(|other| other != first) {
            return Err(Error::invalid("one request cannot change the objects of several owners")
                .with_hint("Send each statement in its own request."));
        }
        Ok(first)
    }

    /// Applies changes to the declarations if the caller is authorised. Replacing or dropping a declaration also
    /// requires ownership.
    pub(super) async fn declare(
        &self,
        call_context: &CallContext,
        declare: Declare,
        tables: &[TableUse],
    ) -> Result<()> {
        let changed = declare.changes.iter().map(|change| match change {
            DeclarationChange::Create(new) => (new.kind, &new.name, true),
            DeclarationChange::Replace(new) => (new.kind, &new.name, false),
            DeclarationChange::Drop { kind, name } => (*kind, name, false),
        });
        let target = changed.clone().map(|(kind, name, _)| format!("{kind} {name}")).collect::<Vec<_>>().join(", ");
        let subject = Subject { namespace: or_default(declare.namespace.clone()), target };
        let checked = call_context.caller.check_role(Role::Developer, &subject.namespace).and_then(|()| {
            changed.filter(|(.., is_new)| !is_new).try_for_each(|(kind, name, _)| {
                let owner = self.node.read(|machine| machine.0.declared.owner(&subject.namespace, kind, name));
                owner.map_or(Ok(()), |owner| call_context.caller.check_own(&format!("{kind} {name}"), Some(&owner)))
            })
        });
        let reach = self.authorizer.reach(call_context, &subject.namespace);
        let checked = checked.and_then(|()| self.node.read(|machine| reach.check_stored(&machine.0, tables)));
        if let Err(error) = checked {
            return Err(self.authorizer.refuse(call_context, &subject, error).await);
        }
        let leader = self.leader.clone();
        let declared =
            async move { ask(&leader, |answer| Event::Request(Asked::Declare(Box::new(declare), answer))).await };
        self.authorizer.audited(call_context, subject, declared).await
    }

    /// Submits a job in a separate task, so that a query is cancelled even if its client disconnects while the job is
    /// being committed. `done` is the final reply of a query, and `None` for other jobs.
    async fn submit(
        &self,
        (call_context, subject): (CallContext, Subject),
        submission: pb::SubmitRequest,
        kept: Ahead,
        waiting: Waiting,
        done: Option<Said>,
    ) -> Result<(pb::SubmitReply, Query)> {
        let leader = self.leader.clone();
        let node = self.node.clone();
        let runtime = Handle::current();
        let authorizer = self.authorizer.clone();
        let to_leader = leader.clone();
        let reach = self.authorizer.reach(&call_context, &subject.namespace);
        let (_connected, disconnect) = disconnect::signal();
        let submitted = tokio::spawn(async move {
            let _kept = kept;
            let asked = move |answer| Event::Request(Asked::Submit(Box::new(submission), reach, disconnect, answer));
            let submitted =
                authorizer.audited(&call_context, subject, async move { ask(&to_leader, asked).await }).await?;
            let job = JobId::new(submitted.job_id.clone())?;
            Ok::<_, Error>((submitted, Query { job, waiting, done, node, leader, runtime }))
        });
        submitted.await.unwrap_or_else(|error| {
            Err(Error::internal("the submission of a statement was interrupted").with_detail(error.to_string()))
        })
    }
}

/// Rejects a request with several queries, whose rows would be mixed, or with several jobs, none of which would run.
fn check_single_result(planned: &Planned) -> Result<()> {
    let is_result = |operator: &&Operator| match &operator.spec {
        OperatorSpec::Sink(sink) => sink.connector.kind.descriptor().storage == SinkStorage::Returned,
        _ => false,
    };
    let queries = planned.graph.iter().flat_map(|graph| &graph.operators).filter(is_result).count();
    if !planned.is_explain && (queries > 1 || planned.jobs > 1) {
        return Err(Error::invalid("one request cannot run several queries or jobs")
            .with_hint("Send each query or INSERT in its own request."));
    }
    Ok(())
}

pub(super) fn replies(said: Vec<Said>) -> Replies {
    Box::pin(stream::iter(said.into_iter().map(|event| Ok(pb::ExecuteReply { event: Some(event) }))))
}

/// Builds the part of the job description that is known before submission.
fn started(planned: &Planned) -> pb::StatementJob {
    let presentation = &planned.presentation;
    let graph = planned.graph.iter();
    let operators = graph.flat_map(|graph| graph.operators.iter().map(move |operator| (graph, operator)));
    let mut sinks = operators.filter(|(_, operator)| matches!(operator.spec, OperatorSpec::Sink(_)));
    let column = |sort: &SortColumn| pb::SortColumn {
        column: sort.column as u32,
        descending: sort.descending,
        nulls_first: sort.nulls_first,
    };
    pb::StatementJob {
        is_query: planned.is_query,
        has_changes: sinks.any(|(graph, sink)| !graph.changelog(sink.id).is_inserts()),
        order: presentation.order.iter().map(column).collect(),
        hidden_columns: presentation.hidden_columns as u32,
        volatile_columns: presentation.volatile_columns.iter().map(|column| *column as u32).collect(),
        limit: presentation.limit,
        warnings: planned.warnings.clone(),
        ..pb::StatementJob::default()
    }
}

/// Returns whether the job has an unbounded source.
fn is_endless(job: &JobRecord) -> bool {
    weir_connector_control::endless_table(job).is_some()
}

/// A running query.
struct Query {
    job: JobId,
    waiting: Waiting,
    /// The reply to send after the last row, or `None` once that reply or an error has been sent.
    done: Option<Said>,
    /// The replicated log, from which the job's state can be read even if this JobManager is no longer the leader.
    node: Node<Machine>,
    leader: LeaderHandle,
    runtime: Handle,
}

impl Query {
    async fn next(mut self) -> Option<(Result<pb::ExecuteReply, Status>, Self)> {
        self.done.as_ref()?;
        loop {
            tokio::select! {
                biased;
                rows = self.waiting.next() => {
                    let said = match rows {
                        Some(rows) => Ok(Said::Rows(pb::ResultRows { arrow: rows.arrow, changes: rows.changes, warnings: Vec::new() })),
                        None => self.end().await,
                    };
                    return Some((said.map(|event| pb::ExecuteReply { event: Some(event) }).map_err(status), self));
                }
                () = tokio::time::sleep(LOOK_INTERVAL) => {
                    if let Some(error) = self.failure().or_else(|| self.forgotten()) {
                        self.done = None;
                        return Some((Err(status(error)), self));
                    }
                }
            }
        }
    }

    /// Returns the final reply after the last row. First waits for the job to end, so that the client's next request
    /// does not see it running.
    async fn end(&mut self) -> Result<Said> {
        let ended = async {
            while self.read(|job| !job.state.is_terminal()).unwrap_or_default() {
                tokio::time::sleep(END_INTERVAL).await;
            }
        };
        let _late = tokio::time::timeout(END_TIMEOUT, ended).await;
        if let Some(error) = self.failure() {
            self.done = None;
            return Err(error);
        }
        let mut done = self.done.take().ok_or_else(|| Error::internal("a query has ended twice"))?;
        let request = pb::JobRequest { job: self.job.to_string(), ..pb::JobRequest::default() };
        let detail = ask(&self.leader, |answer| Event::Request(Asked::Job(request, answer))).await;
        if let (Said::Done(done), Ok(detail)) = (&mut done, detail) {
            done.warnings.extend(weir_api_json::jobs::source_warnings(&detail));
        }
        Ok(done)
    }

    /// Returns the error to report if the job has failed or was cancelled or stopped.
    fn failure(&self) -> Option<Error> {
        self.read(|job| match job.state {
            JobState::Failed => {
                let failure = job.failures.last().cloned();
                Some(failure.unwrap_or_else(|| Error::internal("the query has failed")))
            }
            JobState::Cancelled | JobState::Stopped => Some(Error::new(
                Code::Cancelled,
                format!("the query (job {}) was cancelled by another request", job.id),
            )),
            _ => None,
        })
        .flatten()
    }

    /// Returns an error if the job is no longer in the metadata, which retains only a few ended queries. The query has
    /// then ended without delivering its last rows.
    fn forgotten(&self) -> Option<Error> {
        let is_known = self.read(|_| ()).is_some();
        (!is_known).then(|| {
            Error::unavailable(format!("the query (job {}) ended before all rows had arrived", self.job))
                .with_hint("Run it again.")
        })
    }

    fn read<R>(&self, read: impl FnOnce(&JobRecord) -> R) -> Option<R> {
        self.node.read(|machine| machine.0.jobs.get(&self.job).map(read))
    }
}

impl Drop for Query {
    fn drop(&mut self) {
        if self.done.is_some() {
            tracing::info!(job = %self.job, "the client of a query has disconnected");
            self.runtime.spawn(cancel(self.leader.clone(), self.job.to_string()));
        }
    }
}

/// Cancels a job, forwarding the request to the current leader if necessary.
async fn cancel(leader: LeaderHandle, job: String) {
    let request = pb::JobRequest { job, ..pb::JobRequest::default() };
    for _ in 0..CANCELS_MAX {
        let wanted = request.clone();
        let cancelled = ask(&leader, |answer| Event::Request(Asked::Cancel(wanted, answer))).await;
        // Any response other than `NOT_LEADER` means that the job is cancelled or has already ended.
        let Some(error) = cancelled.err().filter(|error| error.code == Code::NotLeader) else { return };
        if let Some(address) = error.detail
            && cancel_at(&address, request.clone()).await.is_some()
        {
            return;
        }
        tokio::time::sleep(CANCEL_INTERVAL).await;
    }
}

async fn cancel_at(leader: &str, request: pb::JobRequest) -> Option<()> {
    let dial = Dial::new(Whom::JobManagers, leader).ok()?.timeout(CANCEL_INTERVAL);
    ClientClient::new(dial.connect().await.ok()?).cancel_job(request).await.ok().map(drop)
}
