//! Turns a script into a job: plans it on a separate thread, enumerates its splits, checks its reader groups, and
//! validates a restore.
//!
//! Invariant: every problem that can be detected in advance is reported here, before the job starts.

mod assumed_tables;
mod captured_tables;
mod catalogs;
pub(crate) mod following;
pub(crate) mod inputs_digest;
mod new_streams;
pub(crate) mod replications;
mod restores;
mod resumption;
pub(crate) mod resyncs;
pub(crate) mod stored;
pub(crate) mod updates;
mod upsert_tables;
pub(crate) mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use weir_connector_control::Names;
use weir_coordination::leader::{SlotProtector, Unprepared};
use weir_coordination::metadata::NewJob;
use weir_coordination::restore::{Into, Restoring};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::resume_job_request::Inheritance;
use weir_raft_log::Node;
use weir_sql::{FileSchemas, Joins, PlanContext, PlanStep, Planned};
use weir_store_client::StoreClient;
use weir_types::graph::{JobGraph, TableRows};
use weir_types::ids::{JobId, OperatorUid, RequestId};
use weir_types::materialized;
use weir_types::migration::Tolerance;
use weir_types::quota::or_default;
use weir_types::restart::RestartStrategy;
use weir_types::restore::{ClaimMode, RestorePlan};
use weir_types::update::OutputHistory;
use weir_types::{Code, Error, Result};
use weir_workers::{Exposure, WorkerHost};

pub(crate) use self::resumption::check_retractions;
use crate::access::{AccessScope, FunctionAccess};
use crate::artifacts::ArtifactRegistry;
use crate::changelogs::{self, Changelogs};
use crate::cluster::metadata::{Machine, now};
use crate::config::Config;
use crate::inputs::slots::{SlotReservation, SlotReservations};
use crate::planning_queue::PlanningQueue;
use crate::snapshots::aliases::UidAliases;
use crate::snapshots::roots::Roots;
use crate::snapshots::{restore, undo_logs};
use crate::tables::schemas::{FileSampler, INFERENCE_TIMEOUT};
use crate::tables::{checks, extents, identities, output, sources};

/// The maximum size of a script.
pub(crate) const SCRIPT_BYTES_MAX: usize = 1 << 20;
/// The maximum number of schemas that are inferred for one script.
const INFERRED_TABLES_MAX: usize = 256;
/// How long a submission that uses streams waits for the store. This is long enough for a restart of the store.
const STORE_PATIENCE: Duration = Duration::from_secs(5);

/// Plans scripts with bounded concurrency.
#[derive(Clone)]
pub(crate) struct Planner {
    turns: PlanningQueue,
    sampler: FileSampler,
    /// Keeps the replication slots of a job that is being submitted from being advanced or dropped.
    slots: SlotReservations,
    /// The changelogs of materialized tables, which only a leader has.
    changelogs: Option<Changelogs>,
    /// The Raft node, whose state has the persistent declarations.
    node: Node<Machine>,
    /// The store client, which provides the sizes of streams.
    store: StoreClient,
    /// The plans that were made to classify a statement and are cached for its submission, by request id.
    ahead: Arc<Mutex<BTreeMap<String, Planned>>>,
    workers: Arc<WorkerHost>,
    checkpoint_root: String,
    has_authentication: bool,
    /// The caller's access to Python and Java functions. Without it, a script cannot call them.
    functions: Option<Arc<FunctionAccess>>,
    /// The materialized tables that have earlier rules in the snapshot that the script restores.
    restored_rules: BTreeMap<String, weir_sql::Rules>,
    /// See [`PlanContext::expired_operators`].
    expired_operators: BTreeSet<OperatorUid>,
    assumed_tables: assumed_tables::AssumedTables,
}

impl Planner {
    pub(crate) fn new(node: Node<Machine>, store: StoreClient, config: &Config, exposure: Exposure) -> Result<Self> {
        Ok(Self {
            turns: PlanningQueue::new(),
            sampler: FileSampler::new(store.clone()),
            slots: SlotReservations::default(),
            changelogs: None,
            node,
            store,
            ahead: Arc::default(),
            workers: WorkerHost::new(config.functions.clone(), exposure),
            checkpoint_root: config.snapshot_roots()?.0,
            has_authentication: config.security.is_on(),
            functions: None,
            restored_rules: BTreeMap::new(),
            expired_operators: BTreeSet::new(),
            assumed_tables: Default::default(),
        })
    }

    /// Returns the planner of a leader, which can create replication slots and changelogs.
    pub(crate) fn for_leader(self, slots: SlotReservations, changelogs: Changelogs) -> Self {
        Self { slots, changelogs: Some(changelogs), ..self }
    }

    /// Checks and prepares the materialized tables that a job reads. `replaced` is the job that it updates or resumes.
    async fn prepare_changelogs(&self, namespace: &str, graph: &JobGraph, replaced: Option<&JobId>) -> Result<()> {
        let namespace = or_default(namespace.to_owned());
        self.node.read(|Machine(state)| state.check_table_cycles(&namespace, graph, replaced))?;
        let Some(changelogs) = &self.changelogs else { return Ok(()) };
        Box::pin(changelogs.prepare(graph, self.assumed_tables.is_empty())).await
    }

    /// Returns a planner for one request, which resolves functions with the caller's rights.
    fn for_caller(&self, reach: &AccessScope) -> Self {
        let access = || Arc::new(reach.function_access(self.workers.clone(), self.checkpoint_root.clone()));
        Self { functions: Some(self.functions.clone().unwrap_or_else(access)), ..self.clone() }
    }

    /// Returns the registry of the files that scripts can name.
    pub(crate) fn artifacts(&self) -> ArtifactRegistry {
        ArtifactRegistry { node: self.node(), checkpoint_root: self.checkpoint_root.clone() }
    }

    /// Returns the planner's Raft node.
    pub(crate) fn node(&self) -> Node<Machine> {
        self.node.clone()
    }

    /// Runs `work` on a planning thread, within the limits that apply to a script of `owner`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.turns.run(owner, move |cancellation| weir_sql::run_within_limits(&cancellation, work)).await
    }

    /// Caches a plan for the submission that follows. Dropping the returned guard discards it.
    pub(crate) fn keep(&self, request_id: &str, planned: Planned) -> Ahead {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).insert(request_id.to_owned(), planned);
        Ahead { planner: self.clone(), request_id: request_id.to_owned() }
    }

    fn take(&self, request_id: &str) -> Option<Planned> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).remove(request_id)
    }

    /// Plans a request's script. If table sizes affect the join order, fetches them and plans the script again.
    pub(crate) async fn plan(&self, request: &pb::SubmitRequest, reach: &AccessScope) -> Result<Planned> {
        if let Some(planned) = self.take(&request.request_id) {
            return Ok(planned);
        }
        let planner = self.for_caller(reach);
        let planned = planner.plan_with_inference(request, reach).await?;
        let sizes = reach.sizes(&self.store, &planned.weighed).await;
        if sizes.is_empty() {
            Ok(planned)
        } else {
            planner.plan_with(request, Joins::Anew, sizes, UidAliases::new(), &planned.file_schemas).await
        }
    }

    /// Plans a script, and infers each schema that the planner requests after checking the caller's right to its files.
    async fn plan_with_inference(&self, request: &pb::SubmitRequest, reach: &AccessScope) -> Result<Planned> {
        let mut schemas = FileSchemas::new();
        let mut deadline = None;
        while schemas.len() <= INFERRED_TABLES_MAX {
            let table =
                match self.plan_step(request, Joins::Anew, TableRows::new(), UidAliases::new(), &schemas).await? {
                    PlanStep::Done(planned) => return Ok(*planned),
                    PlanStep::NeedsSchema(table) => table,
                };
            self.node.read(|machine| reach.check_owners(&machine.0, std::slice::from_ref(&table)))?;
            let confined = reach.confine_for_inference(table.connector.clone()).await?;
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + INFERENCE_TIMEOUT);
            // The planner reports a failure only if the script needs the table, so that a view of it can be dropped.
            schemas.push((table.connector, self.sampler.infer(confined, deadline).await));
        }
        Err(Error::invalid(format!(
            "the script needs the schemas of more than {INFERRED_TABLES_MAX} paths and catalog tables"
        ))
        .with_hint("Read files with the same columns through one pattern, such as 'data/*.csv'."))
    }

    async fn plan_with(
        &self,
        request: &pb::SubmitRequest,
        joins: Joins,
        sizes: TableRows,
        uid_aliases: UidAliases,
        schemas: &FileSchemas,
    ) -> Result<Planned> {
        match self.plan_step(request, joins, sizes, uid_aliases, schemas).await? {
            PlanStep::Done(planned) => Ok(*planned),
            PlanStep::NeedsSchema(_) => {
                Err(Error::new(Code::FailedPrecondition, "a table changed while the script was being planned")
                    .with_hint("Submit the script again."))
            }
        }
    }

    async fn plan_step(
        &self,
        request: &pb::SubmitRequest,
        joins: Joins,
        sizes: TableRows,
        uid_aliases: UidAliases,
        schemas: &FileSchemas,
    ) -> Result<PlanStep> {
        if request.sql.len() > SCRIPT_BYTES_MAX {
            return Err(Error::invalid(format!("the script is longer than {SCRIPT_BYTES_MAX} bytes")));
        }
        let sql = request.sql.clone();
        let overrides = request.options.clone().into_iter().collect();
        let namespace = or_default(request.namespace.clone());
        let mut earlier_rules = self.restored_rules.clone();
        let (catalogue, materialized_tables, functions) = self.node.read(|Machine(state)| {
            let jobs = state.table_jobs().filter(|job| job.namespace == namespace);
            earlier_rules.extend(jobs.flat_map(|job| weir_sql::earlier_rules(&job.graph)));
            let tables = self.assumed_tables.applied_to(state, &namespace);
            (state.declared.of(&namespace), tables, self.functions.as_ref().map(|access| access.resolver(state)))
        });
        let writable_tables = self.node.read(|Machine(state)| state.writable_tables(&namespace));
        let job_name = request.options.get("pipeline.name").or(request.name.as_ref());
        let context = PlanContext {
            overrides,
            defaults: BTreeMap::new(),
            job_index: request.job_index.map(|index| index as usize),
            job_name: request.name.clone().filter(|n| !n.is_empty()),
            catalogue,
            materialized_tables,
            writable_tables,
            earlier_rules,
            changelog_prefix: self.node.read(|Machine(state)| changelogs::prefix(state, &namespace, job_name)),
            functions,
            session: request.session.clone().map(TryInto::try_into).transpose()?,
            client: Some(request.client.clone()).filter(|client| !client.is_empty()),
            joins,
            sizes,
            uid_aliases,
            expired_operators: self.expired_operators.clone(),
            file_schemas: schemas.clone(),
            ..PlanContext::default()
        };
        let plan = move |cancellation| weir_sql::plan_step(&sql, &PlanContext { cancellation, ..context });
        let mut step = self.turns.run(&request.owner, plan).await?;
        if let PlanStep::Done(planned) = &mut step
            && planned.is_query
            && let Some(graph) = &mut planned.graph
        {
            // Rows that the client has received cannot be retracted, so a query never restarts and needs no
            // checkpoints.
            graph.name = stored::title(&weir_sql::without_secrets(&request.sql));
            graph.options.restart = RestartStrategy::None;
            graph.options.checkpoint_interval_ms = None;
        }
        Ok(step)
    }
}

/// A guard for a cached plan that awaits submission. Dropping it discards the plan.
pub(crate) struct Ahead {
    planner: Planner,
    request_id: String,
}

impl Drop for Ahead {
    fn drop(&mut self) {
        self.planner.take(&self.request_id);
    }
}

/// A job to submit, with the leader's knowledge of the cluster.
pub(crate) struct JobOrder {
    pub(crate) id: RequestId,
    pub(crate) request: pb::SubmitRequest,
    pub(crate) scope: AccessScope,
    pub(crate) restoring: Option<(Restoring, Roots)>,
    /// The jobs whose resources the new job may take over.
    pub(crate) ended: BTreeSet<JobId>,
    pub(crate) origin: JobOrigin,
    /// Whether the job will not be submitted, so that no resource is created or taken over for it.
    pub(crate) is_plan_only: bool,
}

/// The source of a new job's plan, and the job that it resumes.
pub(crate) enum JobOrigin {
    /// The request's script.
    Script,
    /// The request's script, which replaces that of an ended job. Unless the tolerance is [`Tolerance::FromNow`], the
    /// results must equal those of a run from the start.
    ChangedJob(JobId, Tolerance, Inheritance),
    /// The stored plan of an ended job. Its stored script lacks secrets and command-line settings.
    UnchangedJob(JobId, Box<JobPlan>),
}

impl JobOrigin {
    pub(crate) fn predecessor(&self) -> Option<&JobId> {
        match self {
            Self::Script => None,
            Self::ChangedJob(job, ..) | Self::UnchangedJob(job, _) => Some(job),
        }
    }
}

/// The plan of a job whose resources have not been checked yet.
pub(crate) struct JobPlan {
    pub(crate) graph: JobGraph,
    pub(crate) explain: String,
    pub(crate) warnings: Vec<String>,
    pub(crate) claim_mode: ClaimMode,
}

/// Plans a job, checks the resources that it needs, and returns it with warnings for the user.
pub(crate) async fn new_job(planner: &Planner, order: JobOrder) -> Result<(NewJob, Vec<String>), Unprepared> {
    let JobOrder { id: request_id, mut request, scope: reach, restoring, ref ended, origin, is_plan_only } = order;
    let planner = &planner.for_caller(&reach);
    let Planner { store, node, .. } = planner;
    let predecessor = origin.predecessor().cloned();
    let is_resumed = predecessor.is_some();
    let is_planned_anew = !matches!(origin, JobOrigin::UnchangedJob(..));
    let must_be_exact = matches!(origin, JobOrigin::ChangedJob(_, tolerance, _) if tolerance != Tolerance::FromNow);
    let removes_statements = matches!(origin, JobOrigin::ChangedJob(.., Inheritance::Remainder | Inheritance::Part));
    let is_from_now =
        matches!(origin, JobOrigin::ChangedJob(_, Tolerance::FromNow, _)) && !request.allow_non_restored_state;
    let (id, mut planned, mut restoring) = match origin {
        JobOrigin::UnchangedJob(_, mut plan) => {
            reach.confine(&mut plan.graph).await?;
            let restoring = open_inputs(store, &reach, &plan.graph, restoring).await?;
            (new_job_id()?, *plan, restoring)
        }
        JobOrigin::Script | JobOrigin::ChangedJob(..) => {
            let (id, mut planned, mut graph) = script(planner, &mut request, &reach).await?;
            if planned.restore.snapshot.is_some() && request.restore_from.is_none() && !planned.is_query {
                return Err(Error::invalid("the option that names the snapshot to restore is not spelt literally")
                    .with_hint("Write 'execution.savepoint.path' without escapes or invisible characters.")
                    .into());
            }
            if is_resumed {
                stored::check_unmasked(request.options.iter(), &graph)?;
            }
            if !is_plan_only {
                let is_first = !is_resumed && restoring.is_none() && request.job_index.unwrap_or(0) == 0;
                Box::pin(planner.prepare_catalogs(&reach, &planned.catalog_changes, Some(&graph), is_first)).await?;
            }
            let mut restoring = open_inputs(store, &reach, &graph, restoring).await?;
            if let Some((_, held)) = &mut restoring {
                held.tolerance = if is_from_now { Tolerance::FromNow } else { Tolerance::Exact };
                let aliases = planner.uid_aliases(held, &request, &id, &graph, ended).await?;
                (planned, graph) = planner.fitted(held, &request, (planned, graph), aliases).await?;
                reach.confine(&mut graph).await?;
            }
            graph.options.overrides = stored::shown_overrides(settings(&request));
            // A claim in the script refers to the snapshot that the first job was restored from.
            let claim_mode = if is_resumed { ClaimMode::NoClaim } else { planned.claim_mode };
            (id, JobPlan { graph, explain: planned.explain, warnings: planned.warnings, claim_mode }, restoring)
        }
    };
    let mut graph = planned.graph;
    if is_planned_anew && !is_plan_only {
        let old =
            predecessor.as_ref().and_then(|id| node.read(|Machine(state)| Some(state.jobs.get(id)?.graph.clone())));
        let snapshot = restoring.as_ref().map(|(_, held)| held);
        planned.warnings.extend(Box::pin(replications::prepare(&mut graph, old.as_ref(), snapshot)).await?);
    }
    planner.prepare_changelogs(&request.namespace, &graph, predecessor.as_ref()).await?;
    Box::pin(identities::record(store, &mut graph)).await;
    match &mut restoring {
        Some((_, held)) => planned.warnings.extend(planner.migrate(&request.owner, held, &mut graph).await?),
        None if is_resumed => planned.warnings.push(resumption::NO_SNAPSHOT.to_owned()),
        None => {}
    }
    if let Some((_, held)) = restoring.as_ref().filter(|_| is_from_now) {
        check_retractions(&graph, held)?;
        resumption::check_keys(&graph, held)?;
    }
    for warning in &planned.warnings {
        tracing::warn!(request = %request_id, warning, "planner warning");
    }
    // Bind the job to this store for its whole lifetime.
    let home = if graph.has_streams() { store.identity().await? } else { None };
    let store = &store.only(home.as_ref())?;
    let snapshot = restoring.as_ref().map(|(_, held)| held.manifest.operators.as_slice());
    planned.warnings.extend(checks::adapt_to_tables(store, &mut graph).await);
    let hinted = |error, graph: &JobGraph| replications::with_resync_hint(error, graph, predecessor.as_ref());
    planned.warnings.extend(checks::check_tables(store, &graph).await.map_err(|error| hinted(error, &graph))?);
    output::check_new(store, &graph, snapshot.is_some()).await?;
    if !is_plan_only {
        Box::pin(planner.check_new_streams(&request.owner, &graph)).await?;
    }
    let (slots, names) = if is_plan_only {
        (SlotReservation::default(), Names::LookOver(ended))
    } else {
        let slots = Box::pin(planner.slots.reserve(node, store, &graph, &request.namespace, snapshot)).await?;
        (slots, Names::TakeOver(ended))
    };
    let (mut sources, mut source_warnings) =
        sources::enumerate(store, &id, &graph, names, snapshot).await.map_err(|error| hinted(error, &graph))?;
    match (&predecessor, snapshot) {
        (None, _) => {}
        (Some(_), Some(snapshot)) => planned.warnings.extend(resumption::drain_warning(&graph, snapshot)),
        (Some(predecessor), None) => node.read(|Machine(state)| {
            state.jobs.get(predecessor).into_iter().for_each(|old| resumption::repeat_start(old, &graph, &mut sources));
        }),
    }
    if snapshot.is_none() {
        extents::record_backlogs(store, &graph, &mut sources).await?;
    }
    let mut restore = None;
    if let Some((restoring, held)) = restoring {
        let restoring = restore::identified(restoring, &held, node).await?;
        let mut restoring = judged(node, store, restoring, (&request, &reach), planned.claim_mode, &graph).await?;
        if let Some(predecessor) = &predecessor {
            restoring.record.partial = resumption::partial_results(&graph, &held);
            planned.warnings.extend(node.read(|Machine(state)| resumption::inherited_warnings(state, predecessor)));
            if node.read(|Machine(state)| state.jobs.get(predecessor).is_some_and(|job| job.import.is_some())) {
                resumption::check_imported_output(store, &graph, &held.manifest).await?;
                let exposed =
                    OutputHistory { partial: resumption::exposed_sinks(&held.manifest), ..OutputHistory::default() };
                planned.warnings.extend(updates::partial_warnings(&graph, &exposed));
                restoring.record.partial.extend(exposed.partial);
            }
        }
        if let Some(snapshot) = restoring.record.snapshot.as_ref().filter(|_| !is_resumed) {
            planned
                .warnings
                .extend(node.read(|Machine(state)| undo_logs::later_rows_warnings(state, snapshot, &graph)));
        }
        planned.warnings.extend(restore::output_warnings(store, &restoring, &held, &graph, node).await);
        if let Some(old) = held.plan.as_ref().filter(|_| removes_statements) {
            restoring.terms.removed_operators = resumption::removed_operators(old, &graph);
        }
        let unfilled_sinks = held.unfilled_sinks.clone();
        let restored = restore::planned(store, &restoring, held, &graph, sources).await?;
        if must_be_exact {
            resumption::check_exact(&restored, &unfilled_sinks)?;
        }
        restored.plan.check()?;
        for state in &restored.plan.dropped {
            let snapshot = &restored.plan.snapshot.id;
            let uid = &state.uid;
            tracing::warn!(%snapshot, uid, rows = state.rows, "dropping state that matches no operator");
        }
        source_warnings.extend(restored.plan.sources.iter().flat_map(restore::discarded_position_warnings));
        sources = restored.sources;
        planned.warnings.extend(restored.plan.warnings);
        restore = Some(restoring.record);
    }
    for warning in &source_warnings {
        tracing::warn!(request = %request_id, warning, "a source does not start as its options or its snapshot specify");
    }
    planned.warnings.extend(source_warnings);
    planned.warnings.extend(planner.sampler.missing_columns(&graph).await);
    slots.hold_until(SlotProtector::Job(id.clone()));
    let session = request.session.unwrap_or_default();
    // ALTER MATERIALIZED TABLE plans the stored script again, without the session.
    let database = weir_sql::use_statement(&session.database).filter(|_| materialized::has_tables(&graph));
    let declared = session.temporary.into_iter().map(|declared| declared.text).chain(database);
    let job = NewJob {
        request: Some(request_id),
        id,
        name: graph.name.clone(),
        // The stored script is for display, so its secrets are masked.
        sql: stored::shown_script(declared, request.sql),
        owner: request.owner,
        namespace: request.namespace,
        graph,
        plan: planned.explain,
        sources,
        store: home,
        restore,
        allow_duplicates: request.allow_duplicates,
    };
    Ok((job, planned.warnings))
}

/// Returns the settings of a request's session, followed by its own.
fn settings(request: &pb::SubmitRequest) -> impl Iterator<Item = (&String, &String)> {
    request.session.iter().flat_map(|session| &session.settings).chain(&request.options)
}

/// Checks the store and the reader groups that a new job needs, and reads its snapshot.
async fn open_inputs(
    store: &StoreClient,
    reach: &AccessScope,
    graph: &JobGraph,
    restoring: Option<(Restoring, Roots)>,
) -> Result<Option<(Restoring, restore::OpenedSnapshot)>, Unprepared> {
    if graph.has_streams() {
        store.wait_ready(STORE_PATIENCE).await?;
        reach.check_groups(store, graph).await?;
    }
    let Some((restoring, roots)) = restoring else { return Ok(None) };
    restore::check_streams(store, &restoring).await?;
    let held = restore::read(&restoring, &roots).await?;
    Ok(Some((restoring, held)))
}

/// Plans a restore without side effects.
pub(crate) async fn plan_restore(
    planner: &Planner,
    store: &StoreClient,
    node: &Node<Machine>,
    (request, reach): (&pb::SubmitRequest, &AccessScope),
    (restoring, roots): (Restoring, Roots),
    ended: &BTreeSet<JobId>,
) -> Result<RestorePlan, Unprepared> {
    let planner = &planner.for_caller(reach);
    let request = &mut request.clone();
    let (id, planned, graph) = script(planner, request, reach).await?;
    let request = &*request;
    reach.check_groups(store, &graph).await?;
    restore::check_streams(store, &restoring).await?;
    let mut held = restore::read(&restoring, &roots).await?;
    let aliases = planner.uid_aliases(&held, request, &id, &graph, ended).await?;
    let (planned, mut graph) = planner.fitted(&held, request, (planned, graph), aliases).await?;
    reach.confine(&mut graph).await?;
    Box::pin(identities::record(store, &mut graph)).await;
    let warnings = planner.migrate(&request.owner, &mut held, &mut graph).await?;
    let (sources, _) =
        sources::enumerate(store, &id, &graph, Names::LookOver(ended), Some(&held.manifest.operators)).await?;
    let restoring = restore::identified(restoring, &held, node).await?;
    let restoring = judged(node, store, restoring, (request, reach), planned.claim_mode, &graph).await?;
    let mut plan = restore::planned(store, &restoring, held, &graph, sources).await?.plan;
    plan.warnings.extend(planned.warnings.into_iter().chain(warnings));
    let quotas =
        node.read(|Machine(state)| state.check_job_quotas(&request.namespace, &request.owner, &graph.name, &graph));
    plan.refusals.extend(quotas.err());
    plan.refusals.extend(Box::pin(planner.check_new_streams(&request.owner, &graph)).await.err());
    Ok(plan)
}

/// Returns whether a request or its script may set the option `key`.
fn mentions_option(request: &pb::SubmitRequest, key: &str) -> bool {
    request.options.contains_key(key) || request.sql.contains(key)
}

/// Checks a restore against the planned job, and adds any reasons for rejecting it.
async fn judged(
    node: &Node<Machine>,
    store: &StoreClient,
    restoring: Restoring,
    (request, reach): (&pb::SubmitRequest, &AccessScope),
    claim: ClaimMode,
    graph: &JobGraph,
) -> Result<Restoring> {
    let into = Into {
        graph,
        owner: &request.owner,
        namespace: &request.namespace,
        claim,
        allow_duplicates: request.allow_duplicates,
    };
    let mut places =
        if request.allow_duplicates { Vec::new() } else { output::places_with_all_servers(store, graph).await };
    node.read(|machine| {
        let mut restoring = restoring.judged(now(), &machine.0, into);
        // An earlier job may have named other brokers of the same cluster, or the same table in another way.
        if restoring.terms.refused.is_empty() && !request.allow_duplicates {
            places.extend(identities::other_names_of_targets(&machine.0, graph));
            restoring.terms.refused.extend(machine.0.check_repeated(&restoring.record, &places).err());
        }
        reach.check_restore(&machine.0, &restoring).map(|()| restoring)
    })
}

/// Plans and validates the script's job, and generates its id. The request receives the options that its tables need.
async fn script(
    planner: &Planner,
    request: &mut pb::SubmitRequest,
    reach: &AccessScope,
) -> Result<(JobId, Planned, JobGraph)> {
    let (mut planned, mut graph) = Box::pin(confined_plan(planner, request, reach)).await?;
    let warnings = upsert_tables::choose(&planner.store, &graph, &request.sql, &mut request.options).await;
    if !warnings.is_empty() {
        (planned, graph) = Box::pin(confined_plan(planner, request, reach)).await?;
        planned.warnings.extend(warnings);
    }
    Ok((new_job_id()?, planned, graph))
}

async fn confined_plan(
    planner: &Planner,
    request: &pb::SubmitRequest,
    reach: &AccessScope,
) -> Result<(Planned, JobGraph)> {
    let mut planned = planner.plan(request, reach).await?;
    if planned.jobs > 1 && request.job_index.is_none() {
        let what =
            format!("'table.dml-sync' divides the script into {} jobs that run one after the other", planned.jobs);
        return Err(Error::new(Code::Unsupported, what)
            .with_hint("Submit it with `weir run` of this release, or submit each job with its `job_index`."));
    }
    let mut graph = planned.graph.take().filter(|_| !planned.is_explain).ok_or_else(|| {
        Error::new(Code::InvalidSql, "the script has nothing to run")
            .with_hint("A job is made from the INSERT INTO statements of a script; EXPLAIN only shows plans.")
    })?;
    graph.validate()?;
    planner.node.read(|machine| reach.check_owners(&machine.0, &planned.tables))?;
    reach.confine(&mut graph).await?;
    planner.prepare_changelogs(&request.namespace, &graph, None).await?;
    Ok((planned, graph))
}

fn new_job_id() -> Result<JobId> {
    JobId::new(uuid::Uuid::new_v4().simple().to_string())
}
