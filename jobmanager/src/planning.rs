//! From a script to a job: planning on a thread of its own, splits, reader groups, and what a restore allows.
//!
//! Invariant: whatever can be known to be wrong with a job is an error here, before anything starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use weir_connector_control::Names;
use weir_coordination::leader::Unprepared;
use weir_coordination::metadata::NewJob;
use weir_coordination::restore::{Into, Restoring};
use weir_proto::pb::client::v1 as pb;
use weir_replication::Node;
use weir_sql::{Joins, LEGACY_TYPES, PlanContext, Planned};
use weir_store_client::StoreClient;
use weir_types::graph::{JobGraph, TableRows};
use weir_types::ids::{JobId, RequestId};
use weir_types::quota::or_default;
use weir_types::restart::RestartStrategy;
use weir_types::restore::RestorePlan;
use weir_types::{Code, Error, Result};

use crate::access::AccessScope;
use crate::cluster::metadata::{Machine, now};
use crate::planning_queue::PlanningQueue;
use crate::snapshots::aliases::{self, UidAliases};
use crate::snapshots::roots::Roots;
use crate::snapshots::{fit, restore};
use crate::tables::{output, sources};

/// Longest script that is planned.
const SCRIPT_BYTES_MAX: usize = 1 << 20;
/// Characters of a query that its job is called by.
const TITLE_CHARACTERS: usize = 40;
/// How long a new job waits for the store with its streams: one that is being restarted is back by then.
const STORE_PATIENCE: Duration = Duration::from_secs(5);

/// Plans scripts, a few at a time.
#[derive(Clone)]
pub(crate) struct Planner {
    turns: PlanningQueue,
    /// It knows what is declared for all scripts.
    node: Node<Machine>,
    /// It says how large streams are.
    store: StoreClient,
    /// What was planned to see what it is, and is about to be submitted, by its request.
    ahead: Arc<Mutex<BTreeMap<String, Planned>>>,
}

impl Planner {
    pub(crate) fn new(node: Node<Machine>, store: StoreClient) -> Self {
        Self { turns: PlanningQueue::new(), node, store, ahead: Arc::default() }
    }

    /// The log that it knows.
    pub(crate) fn node(&self) -> Node<Machine> {
        self.node.clone()
    }

    /// Keeps a plan for the submission that follows; it is let go of with what is returned.
    pub(crate) fn keep(&self, request_id: &str, planned: Planned) -> Ahead {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).insert(request_id.to_owned(), planned);
        Ahead { planner: self.clone(), request_id: request_id.to_owned() }
    }

    fn take(&self, request_id: &str) -> Option<Planned> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).remove(request_id)
    }

    /// Plans a script with the options of a request; a second time if the sizes of tables have a say.
    pub(crate) async fn plan(&self, request: &pb::SubmitRequest, reach: &AccessScope) -> Result<Planned> {
        if let Some(planned) = self.take(&request.request_id) {
            return Ok(planned);
        }
        let planned = self.plan_with(request, Joins::Anew, TableRows::new(), UidAliases::new()).await?;
        let sizes = reach.sizes(&self.store, &planned.weighed).await;
        if sizes.is_empty() {
            Ok(planned)
        } else {
            self.plan_with(request, Joins::Anew, sizes, UidAliases::new()).await
        }
    }

    /// The plan of a request's script that a snapshot fits best, of which that of a new job is one.
    async fn fitted(
        &self,
        held: &restore::OpenedSnapshot,
        request: &pb::SubmitRequest,
        mut anew: (Planned, JobGraph),
        uid_aliases: UidAliases,
    ) -> Result<(Planned, JobGraph)> {
        if !uid_aliases.is_empty() {
            let sizes = anew.1.options.table_rows();
            let mut planned = self.plan_with(request, Joins::Anew, sizes, uid_aliases.clone()).await?;
            let graph = planned.graph.take().ok_or_else(|| Error::internal("the script no longer has a job"))?;
            anew = (planned, graph);
        }
        let has_chosen_types = request.options.contains_key(LEGACY_TYPES) || request.sql.contains(LEGACY_TYPES);
        let plan = |joins: Joins, has_legacy_types: bool| {
            let mut request = request.clone();
            request.options.extend(has_legacy_types.then(|| (LEGACY_TYPES.to_owned(), "true".to_owned())));
            let uid_aliases = uid_aliases.clone();
            async move { self.plan_with(&request, joins, held.manifest.table_rows.clone(), uid_aliases).await }
        };
        Ok(fit::fitted(held, anew, has_chosen_types, plan).await)
    }

    /// Returns the snapshot's uids for the tables of `graph` whose brokers or topics were edited.
    async fn uid_aliases(
        &self,
        held: &restore::OpenedSnapshot,
        request: &pb::SubmitRequest,
        job: &JobId,
        graph: &JobGraph,
        ended: &BTreeSet<JobId>,
    ) -> Result<UidAliases> {
        let wanted = aliases::table_operators(graph);
        let mut recorded = held.manifest.table_operators.clone();
        if recorded.is_empty()
            && !wanted.is_empty()
            && let Some(sql) = held.manifest.query.clone()
        {
            // Earlier releases recorded only the script. If it cannot be planned, operators match by uid alone.
            let earlier = pb::SubmitRequest { sql, session: None, ..request.clone() };
            let planned = self.plan_with(&earlier, Joins::Anew, TableRows::new(), UidAliases::new()).await;
            recorded =
                planned.ok().and_then(|planned| planned.graph).iter().flat_map(aliases::table_operators).collect();
        }
        let candidates = aliases::candidates(&wanted, &recorded);
        if candidates.is_empty() {
            return Ok(UidAliases::new());
        }
        let snapshot = &held.manifest.operators;
        let (sources, _) = sources::enumerate(&self.store, job, graph, Names::LookOver(ended), Some(snapshot)).await?;
        Ok(aliases::choose(&candidates, &sources, snapshot))
    }

    async fn plan_with(
        &self,
        request: &pb::SubmitRequest,
        joins: Joins,
        sizes: TableRows,
        uid_aliases: UidAliases,
    ) -> Result<Planned> {
        if request.sql.len() > SCRIPT_BYTES_MAX {
            return Err(Error::invalid(format!("the script is longer than {SCRIPT_BYTES_MAX} bytes")));
        }
        let sql = request.sql.clone();
        let overrides = request.options.clone().into_iter().collect();
        let namespace = or_default(request.namespace.clone());
        let context = PlanContext {
            overrides,
            defaults: BTreeMap::new(),
            job_index: request.job_index.map(|index| index as usize),
            job_name: request.name.clone().filter(|n| !n.is_empty()),
            catalogue: self.node.read(|machine| machine.0.declared.of(&namespace)),
            session: request.session.clone().map(TryInto::try_into).transpose()?,
            client: Some(request.client.clone()).filter(|client| !client.is_empty()),
            joins,
            sizes,
            uid_aliases,
        };
        let mut planned = self.turns.run(&request.owner, move || weir_sql::plan(&sql, &context)).await?;
        if let Some(graph) = planned.graph.as_mut().filter(|_| planned.is_query) {
            // Its client has seen rows that nothing could take back: it never begins anew, and needs no snapshots for that.
            graph.name = title(&weir_sql::without_secrets(&request.sql));
            graph.options.restart = RestartStrategy::None;
            graph.options.checkpoint_interval_ms = None;
        }
        Ok(planned)
    }
}

/// A statement of the prompt with what its session alone has declared: together they say what the job does.
fn with_declarations(statement: String, session: Option<pb::Session>) -> String {
    let declared = session.into_iter().flat_map(|session| session.temporary).map(|declared| declared.text);
    declared.chain([statement]).collect::<Vec<_>>().join("\n")
}

/// What the job of a query is called: how that begins.
fn title(query: &str) -> String {
    let words = query.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(TITLE_CHARACTERS) {
        Some((end, _)) => format!("{}…", &words[..end]),
        None => words,
    }
}

/// A plan that waits to be submitted.
pub(crate) struct Ahead {
    planner: Planner,
    request_id: String,
}

impl Drop for Ahead {
    fn drop(&mut self) {
        self.planner.take(&self.request_id);
    }
}

/// Plans a job and looks at everything that it will need, and says what there is to tell the user. Of jobs that have
/// `ended` it may take over what they held.
pub(crate) async fn new_job(
    planner: &Planner,
    store: &StoreClient,
    node: &Node<Machine>,
    request_id: RequestId,
    (request, reach): (pb::SubmitRequest, AccessScope),
    restoring: Option<(Restoring, Roots)>,
    ended: &BTreeSet<JobId>,
) -> Result<(NewJob, Vec<String>), Unprepared> {
    let (id, mut planned, mut graph) = script(planner, &request, &reach).await?;
    if graph.has_streams() {
        store.wait_ready(STORE_PATIENCE).await?;
        reach.check_groups(store, &graph).await?;
    }
    let restoring = match restoring {
        None => None,
        Some((restoring, roots)) => {
            restore::check_streams(store, &restoring).await?;
            let held = restore::read(&restoring, &roots).await?;
            let aliases = planner.uid_aliases(&held, &request, &id, &graph, ended).await?;
            (planned, graph) = planner.fitted(&held, &request, (planned, graph), aliases).await?;
            reach.confine(&mut graph).await?;
            Some((restoring, held))
        }
    };
    for warning in &planned.warnings {
        tracing::warn!(request = %request_id, warning, "planner warning");
    }
    // From here on only this store is asked, and so it is for as long as the job lives.
    let home = if graph.has_streams() { store.identity().await? } else { None };
    let store = &store.only(home.as_ref())?;
    let snapshot = restoring.as_ref().map(|(_, held)| held.manifest.operators.as_slice());
    let (mut sources, mut source_warnings) =
        sources::enumerate(store, &id, &graph, Names::TakeOver(ended), snapshot).await?;
    let mut restore = None;
    if let Some((restoring, held)) = restoring {
        let restoring = restore::identified(restoring, &held, node).await?;
        let restoring = judged(node, restoring, (&request, &reach), &planned, &graph).await?;
        planned.warnings.extend(restore::output_warnings(store, &restoring, &held, &graph, node).await);
        let planned = restore::planned(store, &restoring, held, &graph, sources).await?;
        planned.plan.check()?;
        for state in &planned.plan.dropped {
            let snapshot = &planned.plan.snapshot.id;
            let uid = &state.uid;
            tracing::warn!(%snapshot, uid, rows = state.rows, "dropping state that matches no operator");
        }
        source_warnings.extend(planned.plan.sources.iter().flat_map(restore::discarded_position_warnings));
        sources = planned.sources;
        restore = Some(restoring.record);
    }
    for warning in &source_warnings {
        tracing::warn!(request = %request_id, warning, "a source does not start as its options or its snapshot specify");
    }
    planned.warnings.extend(source_warnings);
    let job = NewJob {
        request: Some(request_id),
        id,
        name: graph.name.clone(),
        // For people alone.
        sql: weir_sql::without_secrets(&with_declarations(request.sql, request.session)),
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

/// Plans a restore, and changes nothing.
pub(crate) async fn plan_restore(
    planner: &Planner,
    store: &StoreClient,
    node: &Node<Machine>,
    (request, reach): (&pb::SubmitRequest, &AccessScope),
    (restoring, roots): (Restoring, Roots),
    ended: &BTreeSet<JobId>,
) -> Result<RestorePlan, Unprepared> {
    let (id, planned, graph) = script(planner, request, reach).await?;
    reach.check_groups(store, &graph).await?;
    restore::check_streams(store, &restoring).await?;
    let held = restore::read(&restoring, &roots).await?;
    let aliases = planner.uid_aliases(&held, request, &id, &graph, ended).await?;
    let (planned, mut graph) = planner.fitted(&held, request, (planned, graph), aliases).await?;
    reach.confine(&mut graph).await?;
    let (sources, _) =
        sources::enumerate(store, &id, &graph, Names::LookOver(ended), Some(&held.manifest.operators)).await?;
    let restoring = restore::identified(restoring, &held, node).await?;
    let restoring = judged(node, restoring, (request, reach), &planned, &graph).await?;
    Ok(restore::planned(store, &restoring, held, &graph, sources).await?.plan)
}

/// A restore with what speaks against it, now that it is known into which job.
async fn judged(
    node: &Node<Machine>,
    restoring: Restoring,
    (request, reach): (&pb::SubmitRequest, &AccessScope),
    planned: &Planned,
    graph: &JobGraph,
) -> Result<Restoring> {
    let into = Into {
        graph,
        owner: &request.owner,
        namespace: &request.namespace,
        claim: planned.claim_mode,
        allow_duplicates: request.allow_duplicates,
    };
    let places = if request.allow_duplicates { Vec::new() } else { output::places_with_all_servers(graph).await };
    node.read(|machine| {
        let mut restoring = restoring.judged(now(), &machine.0, into);
        // An earlier job may have named other brokers of the same cluster.
        if restoring.terms.refused.is_empty() {
            restoring.terms.refused.extend(machine.0.check_repeated(&restoring.record, &places).err());
        }
        reach.check_restore(&machine.0, &restoring).map(|()| restoring)
    })
}

/// The job that a script asks for, under a new id.
async fn script(
    planner: &Planner,
    request: &pb::SubmitRequest,
    reach: &AccessScope,
) -> Result<(JobId, Planned, JobGraph)> {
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
    reach.confine(&mut graph).await?;
    Ok((JobId::new(uuid::Uuid::new_v4().simple().to_string())?, planned, graph))
}
