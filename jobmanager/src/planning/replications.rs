//! Prepares the targets of a job that replicates a database, and plans the job again when its tables have changed.

use std::sync::Arc;
use std::time::Duration;

use weir_connector_control::replication::{Evolution, SourceTables, discover, prepare_targets, updated_tables};
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::replication::{Discovery, Replication, endpoints};
use weir_coordination::metadata::JobRecord;
use weir_sql::{FileSchemas, PlanContext, PlanStep};
use weir_types::connector::MASK;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::ids::JobId;
use weir_types::{Error, Result};

use super::Planner;
use crate::access::AccessScope;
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

/// Creates and alters the targets of `graph`, if it is a replication. `old` is the version that it replaces.
pub(super) async fn prepare(graph: &mut JobGraph, old: Option<&JobGraph>) -> Result<()> {
    let Some(mut replication) = Replication::of(graph) else { return Ok(()) };
    let target = endpoints(graph)?.1.clone();
    // The objects of another target are not this plan's.
    let has_same_target = |old: &&JobGraph| {
        endpoints(old).is_ok_and(|(_, other)| {
            other.text(weir_connector_kinds::jdbc::URL) == target.text(weir_connector_kinds::jdbc::URL)
        })
    };
    let old = old
        .filter(has_same_target)
        .and_then(Replication::of)
        .filter(|old| old.target_pattern == replication.target_pattern);
    let (running, retired) = old.map(|old| (old.tables, old.retired)).unwrap_or_default();
    if replication.retired.is_empty() {
        replication.retired = retired;
    }
    let prepared = Box::pin(prepare_targets(endpoints(graph)?, &mut replication, &running));
    tokio::time::timeout(PREPARATION_TIMEOUT, prepared)
        .await
        .map_err(|_| Error::unavailable("the target does not respond"))??;
    replication.store_in(&mut graph.options);
    Ok(())
}

/// Returns the qualified names of the new tables whose targets cannot be created.
pub(super) async fn rejected_tables(graph: &JobGraph, evolution: &Evolution) -> Result<Vec<String>> {
    let mut rejected = Vec::new();
    for table in evolution.next.tables.iter().filter(|table| evolution.added.contains(&table.qualified_name())) {
        let mut alone = Replication { tables: vec![table.clone()], ..evolution.next.clone() };
        match Box::pin(prepare_targets(endpoints(graph)?, &mut alone, &[])).await {
            Err(error) if error.code.is_retryable() => return Err(error),
            prepared => rejected.extend(prepared.is_err().then(|| table.qualified_name())),
        }
    }
    Ok(rejected)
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
    ///
    /// The stored script lacks its secrets, so the statement is derived from the job's tables.
    pub(super) async fn evolved(&self, job: &JobRecord, evolution: &Evolution) -> Result<(JobGraph, String)> {
        let next = &evolution.next;
        evolution.check_has_tables()?;
        let (source, target) = endpoints(&job.graph)?;
        let statement = weir_sql::replication_statement(next, (source, target))?;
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
        for operator in &mut graph.operators {
            match &mut operator.spec {
                OperatorSpec::Source(scan) => AccessScope::confine_like(source, &mut scan.connector),
                OperatorSpec::Sink(sink) => AccessScope::confine_like(target, &mut sink.connector),
                _ => {}
            }
        }
        Box::pin(prepare(&mut graph, Some(&job.graph))).await?;
        checks::couple_related_sinks(&self.store, &mut graph).await;
        checks::check_tables(&self.store, &graph).await?;
        Ok((graph, planned.explain))
    }
}
