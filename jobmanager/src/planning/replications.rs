//! Prepares the targets of a job that replicates a database, and plans the job again when its tables have changed.

use std::sync::Arc;
use std::time::Duration;

use weir_connector_control::jdbc::parking;
use weir_connector_control::replication::{
    Evolution, Preparation, ReplicaOptions, SourceTables, discover, prepare_targets, replica_options, updated_tables,
};
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::jdbc::{COUNTS_ROWS, TABLE_NAME, ignores_foreign_keys};
use weir_connector_kinds::replication::{Discovery, PlannedTypes, Replication, TargetKind, endpoints};
use weir_coordination::metadata::JobRecord;
use weir_sql::{FileSchemas, PlanContext, PlanStep};
use weir_types::connector::MASK;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::ids::JobId;
use weir_types::output::{DELIVERY_GUARANTEE, EXACTLY_ONCE};
use weir_types::update::OutputHistory;
use weir_types::{Error, Result};

use super::Planner;
use crate::snapshots::restore::OpenedSnapshot;
use crate::tables::checks;

/// The time for listing the tables of a source.
const DISCOVERY_TIMEOUT: Duration = Duration::from_mins(2);
/// The time for altering the targets, which can rewrite large tables.
const PREPARATION_TIMEOUT: Duration = Duration::from_hours(1);

/// Returns the tables that the source of a replication has now.
pub(crate) async fn source_tables(graph: &JobGraph, replication: &Replication) -> Result<SourceTables> {
    let found = Box::pin(discover(endpoints(graph)?.0, &replication.discovery, &replication.tables));
    tokio::time::timeout(DISCOVERY_TIMEOUT, found)
        .await
        .map_err(|_| Error::unavailable("the source database does not respond"))?
}

/// Creates and alters the targets of `graph`, if it is a replication, and returns warnings. `old` is the version that it
/// replaces, and `snapshot` the one that it is restored from.
pub(super) async fn prepare(
    graph: &mut JobGraph,
    old: Option<&JobGraph>,
    snapshot: Option<&OpenedSnapshot>,
) -> Result<Vec<String>> {
    let Some(mut replication) = Replication::of(graph) else { return Ok(Vec::new()) };
    let (source, target) = endpoints(graph)?;
    // The objects of another target are not this plan's.
    let place = replication.discovery.target.place_options();
    let has_same_target = |old: &&JobGraph| {
        endpoints(old).is_ok_and(|(_, other)| place.iter().all(|key| other.text(key) == target.text(key)))
    };
    let old_graph = old.filter(has_same_target);
    let old = old_graph.and_then(Replication::of).filter(|old| old.target_pattern == replication.target_pattern);
    replication.prefilled = old.as_ref().map(|old| old.prefilled.clone()).unwrap_or_default();
    if replication.retired.is_empty() {
        replication.retired = old.as_ref().map(|old| old.retired.clone()).unwrap_or_default();
    }
    let preparation = Box::pin(prepare_in_time(graph, &mut replication, old.as_ref())).await?;
    preparation.obstacles.check()?;
    if !source.kind.copies_rows(source) || source.kind.is_bounded(source) {
        replication.prefilled.clear();
    } else if let (Some(snapshot), None) = (snapshot, &old) {
        // The targets have the job's own rows, but those of a parked table are outdated.
        let parked = snapshot.plan.as_deref().and_then(Replication::of).map(|plan| plan.parked).unwrap_or_default();
        replication.prefilled.retain(|name| parked.iter().any(|table| table.qualified_name() == *name));
    }
    let is_watching = |graph| {
        endpoints(graph).is_ok_and(|(source, _)| PlannedTypes::watched(source).is_some_and(|it| it.omitted.is_some()))
    };
    if !old_graph.is_none_or(is_watching) {
        // The old version may skip the values of a column that is added before the switch.
        replication.tables.iter_mut().for_each(|table| table.storage = None);
    }
    let was_coupled = old_graph.or_else(|| snapshot?.plan.as_deref()).is_some_and(commits_together);
    let replica = Box::pin(replica_options((source, target), &replication, was_coupled)).await?;
    set_for_targets(graph, &replica);
    replication.store_in(&mut graph.options);
    Ok([preparation.warnings, replica.warnings].concat())
}

/// Prepares the targets of `plan`, which are reached like those of `graph`.
pub(super) async fn prepare_in_time(
    graph: &JobGraph,
    plan: &mut Replication,
    old: Option<&Replication>,
) -> Result<Preparation> {
    tokio::time::timeout(PREPARATION_TIMEOUT, Box::pin(prepare_targets(endpoints(graph)?, plan, old)))
        .await
        .map_err(|_| Error::unavailable("the target does not respond"))?
}

/// Returns whether some targets of a job are written exactly once, and with their foreign keys in force.
fn commits_together(graph: &JobGraph) -> bool {
    let dead_letters = graph.dead_letter_operators();
    let mut tables =
        graph.operators.iter().filter(|it| !dead_letters.contains(&it.id)).filter_map(|it| it.spec.table());
    tables.any(|(_, table)| table.text(DELIVERY_GUARANTEE) == Some(EXACTLY_ONCE) && !ignores_foreign_keys(table))
}

fn set_for_targets(graph: &mut JobGraph, replica: &ReplicaOptions) {
    let dead_letters = graph.dead_letter_operators();
    for operator in graph.operators.iter_mut().filter(|operator| !dead_letters.contains(&operator.id)) {
        let OperatorSpec::Sink(sink) = &mut operator.spec else { continue };
        let table = &mut sink.connector;
        table.options.extend(replica.options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        if replica.parks && !table.has(&COUNTS_ROWS) {
            parking::enable(table);
        }
        if replica.parked.iter().any(|name| table.text(TABLE_NAME) == Some(name)) {
            table.options.insert(DELIVERY_GUARANTEE.to_owned(), EXACTLY_ONCE.to_owned());
        }
    }
}

/// Returns the tables for the new script of a replication, if they differ from those that it has `found`.
pub(super) fn schemas_for_update(old: &JobGraph, new: &JobGraph, found: &FileSchemas) -> Option<FileSchemas> {
    let new = Replication::of(new)?;
    let current = Replication { behavior: new.behavior, ..Replication::of(old)? };
    let tables = updated_tables(&current, &new.tables);
    let is_different = tables != new.tables;
    let schema = Arc::new(FileSchema { tables, ..FileSchema::default() });
    let updated = |(request, reply): &(ConnectorSpec, _)| match Discovery::requested_by(request) {
        Some(_) => (request.clone(), Ok(Arc::clone(&schema))),
        None => (request.clone(), Result::clone(reply)),
    };
    is_different.then(|| found.iter().map(updated).collect())
}

/// Lets tables return to a replication. In a database, such a table has a new target, or one that is pruned after its copy.
pub(super) fn forget_former_targets(graph: &JobGraph, output: &mut OutputHistory) {
    if Replication::of(graph).is_some_and(|plan| plan.discovery.target != TargetKind::Topics) {
        output.former_sinks.clone().iter().for_each(|table| output.forget_table(table));
    }
}

/// Recommends a resync for a replication that cannot be resumed, because its source has probably been altered.
pub(super) fn with_resync_hint(error: Error, graph: &JobGraph, predecessor: Option<&JobId>) -> Error {
    match predecessor.filter(|_| Replication::is_in(graph) && !error.code.is_retryable()) {
        Some(job) => error.with_hint(format!(
            "If tables were altered, `weir resync {job}` resumes the job, alters its targets and copies the tables again."
        )),
        None => error,
    }
}

impl Planner {
    /// Plans a job with the tables of `evolution`, and prepares their targets. Returns the graph and its `EXPLAIN` text.
    pub(super) async fn evolved(&self, job: &JobRecord, evolution: &Evolution) -> Result<(JobGraph, String)> {
        evolution.check_has_tables()?;
        let (mut graph, explain) = Box::pin(self.replication_graph(job, &evolution.next)).await?;
        for warning in Box::pin(prepare(&mut graph, Some(&job.graph), None)).await? {
            tracing::warn!(job = %job.id, warning, "planner warning");
        }
        checks::adapt_to_tables(&self.store, &mut graph).await;
        Ok((graph, explain))
    }

    /// Plans a job with the tables of `next`. The stored script lacks its secrets, so the statement is derived from the job's
    /// tables.
    pub(super) async fn replication_graph(&self, job: &JobRecord, next: &Replication) -> Result<(JobGraph, String)> {
        let (source, target) = endpoints(&job.graph)?;
        let statement = weir_sql::replication_statement(next, &job.graph)?;
        let mut overrides = weir_sql::assigned_settings(&job.sql);
        overrides.extend(job.graph.options.overrides.clone());
        overrides.retain(|_, value| value != MASK);
        overrides.insert("pipeline.name".to_owned(), job.name.clone());
        overrides.insert("parallelism.default".to_owned(), job.parallelism_wanted.to_string());
        let tables = Arc::new(FileSchema { tables: next.tables.clone(), ..FileSchema::default() });
        let plan = move || {
            let mut context = PlanContext { overrides, ..PlanContext::default() };
            if let PlanStep::NeedsSchema(request) = weir_sql::plan_step(statement.reveal(), &context)? {
                context.file_schemas.push((request.connector, Ok(tables)));
            }
            weir_sql::plan(statement.reveal(), &context)
        };
        let planned = self.run(&job.owner, plan).await?;
        let graph = planned.graph.ok_or_else(|| Error::internal("a replication has no job"))?;
        let mut graph = super::stored::redeployed(&graph, job.graph.options.parallelism)?;
        graph.options.overrides.clone_from(&job.graph.options.overrides);
        graph.options.parallelism_min = job.graph.options.parallelism_min;
        super::stored::withdraw_consent(&mut graph);
        next.store_in(&mut graph.options);
        let dead_letters = graph.dead_letter_operators();
        let old_dead_letters = job.graph.dead_letter_operators();
        let old_table = |name: &str| {
            let mut tables = old_dead_letters.iter().filter_map(|id| job.graph.operator(*id)?.spec.table());
            tables.find(|(old, _)| *old == name).map(|(_, table)| table.clone())
        };
        for operator in &mut graph.operators {
            match &mut operator.spec {
                OperatorSpec::Sink(sink) if dead_letters.contains(&operator.id) => {
                    sink.connector =
                        old_table(&sink.table).ok_or_else(|| Error::internal("a table for dead letters is new"))?;
                }
                OperatorSpec::Source(scan) => scan.connector.confine_like(source),
                OperatorSpec::Sink(sink) => sink.connector.confine_like(target),
                _ => {}
            }
        }
        Ok((graph, planned.explain))
    }
}
