//! Gathers the facts from which `weir_coordination::update` plans a resync, and prepares the databases for the new copies.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_connector_control::Names;
use weir_connector_control::replication::{Evolution, NewTables, evolve};
use weir_connector_kinds::replication::Replication;
use weir_coordination::leader::SlotProtector;
use weir_coordination::metadata::{JobRecord, JobVersion, NewUpdate, UpdatePlan};
use weir_coordination::update::{
    self, Resync, TimeIndex, UpdateDesign, UpdateInput, halted_sources, output_history, source_histories,
};
use weir_functions::codec::decode_logical;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::RequestId;
use weir_types::migration::Tolerance;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

use super::{Planner, replications, stored};
use crate::tables::{extents, identities, sources};

/// A request for a resync, by a user or by the leader.
#[derive(Clone)]
pub(crate) struct ResyncOrder {
    pub(crate) id: RequestId,
    pub(crate) job: JobRecord,
    pub(crate) number: u32,
    /// The names of the tables. If a user names none, all captured tables are copied.
    pub(crate) tables: Vec<String>,
    pub(crate) resync: Resync,
    pub(crate) is_automatic: bool,
    pub(crate) is_plan_only: bool,
    pub(crate) time_index: TimeIndex,
}

/// Rejects an update of a job that was resumed for a resync which has not completed.
pub(super) fn check_none_pending(job: &JobRecord) -> Result<()> {
    if halted_sources(&job.graph).is_empty() {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, format!("job {} must be resynchronised first", job.id))
        .with_hint(format!("Run `weir resync {}`, and then repeat this command.", job.id)))
}

impl Planner {
    /// Plans a resync, and returns it with the warnings for the user. A replication also follows its source's tables.
    pub(crate) async fn plan_resync(&self, order: ResyncOrder) -> Result<(NewUpdate, Vec<String>)> {
        let Some(replication) = Replication::of(&order.job.graph).filter(|_| !order.is_plan_only) else {
            return Box::pin(self.plan_copies(order, None)).await;
        };
        let mut source = replications::source_tables(&order.job.graph, &replication).await?.tables;
        let evolution = evolve(&replication, &source, NewTables::Added)?;
        // Only a user resumes a job for a resync.
        if order.is_automatic && halted_sources(&order.job.graph).is_empty() {
            evolution.check_allowed()?;
        }
        let planned = Box::pin(self.plan_copies(order.clone(), Some(&evolution))).await;
        let has_other_work = !evolution.changed.is_empty() || !order.tables.is_empty() || !order.is_automatic;
        // A table that cannot be added must not hold up the others.
        if planned.is_err() && evolution.added.len() > 1 {
            let rejected = Box::pin(replications::rejected_tables(&order.job.graph, &evolution)).await?;
            source.retain(|table| !rejected.contains(&table.qualified_name()));
            if (1..evolution.added.len()).contains(&rejected.len()) {
                let evolution = evolve(&replication, &source, NewTables::Added)?;
                if let Ok(planned) = Box::pin(self.plan_copies(order.clone(), Some(&evolution))).await {
                    return Ok(planned);
                }
            }
        }
        if planned.is_err() && !evolution.added.is_empty() && has_other_work {
            let evolution = evolve(&replication, &source, NewTables::Postponed)?;
            return Box::pin(self.plan_copies(order, Some(&evolution))).await;
        }
        planned
    }

    async fn plan_copies(&self, order: ResyncOrder, evolution: Option<&Evolution>) -> Result<(NewUpdate, Vec<String>)> {
        let ResyncOrder { id, mut job, number, mut tables, mut resync, is_automatic, is_plan_only, time_index } = order;
        let evolution = evolution.filter(|evolution| !evolution.is_empty());
        let store = &self.store.only(job.store.as_ref())?;
        let old = JobVersion { graph: job.graph.clone(), sources: job.sources.clone() };
        resync.is_resumed = !halted_sources(&job.graph).is_empty();
        resync.rewrites |= resync.is_resumed;
        let copies_all = tables.is_empty() && !is_automatic;
        if !copies_all {
            tables.extend(evolution.iter().flat_map(|evolution| evolution.changed.iter().cloned()));
        }
        if copies_all || !tables.is_empty() {
            resync.halt_sources(&mut job.graph, &tables)?;
        } else if evolution.is_none() {
            return Err(Error::unavailable("the database has changed again"));
        }
        let halted = halted_sources(&job.graph);
        let (mut graph, explain) = match evolution {
            Some(evolution) => Box::pin(self.evolved(&job, evolution)).await?,
            None => (without_halts(&job)?, job.plan.clone()),
        };
        let identities = identities::identify(store, &old.graph, &graph).await?;
        if evolution.is_some() {
            let aliases = weir_migration::continued_tables(&job.graph, &graph, &identities, Tolerance::Exact);
            graph = weir_migration::with_uid_aliases(&graph, &aliases);
            graph.record_identities(&identities);
        }

        // A halted table is discovered as for a new job, because another table may have taken its name.
        let continued = job.sources.iter().filter(|source| !halted.contains(&source.uid));
        let known: Vec<_> = continued
            .map(|source| OperatorSnapshot {
                uid: source.uid.clone(),
                splits: source.splits.clone(),
                ..OperatorSnapshot::default()
            })
            .collect();
        let own = BTreeSet::from([job.id.clone()]);
        let (mut sources, _) = sources::enumerate(store, &job.id, &graph, Names::LookOver(&own), Some(&known)).await?;
        let compactions = extents::compactions(store, &job).await?;
        let extents = extents::extents(store, &graph, &sources).await?;
        let (histories, mut output) =
            self.node.read(|machine| (source_histories(&machine.0, &job), output_history(&machine.0, &job)));
        for table in Box::pin(identities::emptied_tables(store, &graph, &identities, &output)).await {
            output.forget_table(&table);
        }
        let owner = job.owner.clone();
        let job = Arc::new(job);
        let design = {
            let job = Arc::clone(&job);
            let graph = graph.clone();
            let sources = sources.clone();
            move || {
                update::plan(&UpdateInput {
                    job: &job,
                    number,
                    is_rollback: false,
                    accepts_stale_keys: false,
                    resync: Some(resync),
                    savepoint: None,
                    graph: &graph,
                    window_changes: Vec::new(),
                    sources: &sources,
                    comparison: &weir_migration::compare(&job.graph, &graph, Tolerance::Exact)?,
                    tolerance: Tolerance::Exact,
                    timings: weir_migration::sink_timings(&job.graph, &graph)?,
                    identities: &identities,
                    output,
                    histories,
                    extents,
                    compactions,
                    time_index,
                    column_name: |expr| Some(decode_logical(expr).ok()?.try_as_col()?.name.clone()),
                    is_volatile: |expr| decode_logical(expr).is_ok_and(|expr| expr.is_volatile()),
                })
            }
        };
        let mut design = self.run(&owner, design).await?;
        if !is_plan_only {
            // This publishes a table that has replaced another, and creates a slot that was lost.
            let slots = Box::pin(self.slots.reserve(&self.node, store, &graph, &job.namespace, Some(&known))).await?;
            sources = sources::restart(store, &job.id, &graph, &halted, sources).await?;
            Box::pin(self.prepare_captured_tables(store, &job, number, &mut design)).await?;
            slots.hold_until(SlotProtector::Update(job.id.clone(), number));
        }
        design.start_copies_at(sources.iter().filter(|source| halted.contains(&source.uid)));
        let UpdateDesign { combined, new, mut recipe, steps } = design;
        // The old version is of no use for a rollback, and its savepoint would retain the log.
        recipe.savepoint_lifetime_ms = Some(0);
        let has_dead_letters = !graph.dead_letter_operators().is_empty();
        let warning =
            "a row of the copy that cannot be processed becomes a dead letter, even if it has been one before";
        let warnings = Vec::from_iter(has_dead_letters.then(|| warning.to_owned()));
        let plan = UpdatePlan { sql: job.sql.clone(), explain, store: job.store.clone(), old, combined, new, recipe };
        Ok((NewUpdate { request: id, job: job.id.clone(), number, plan: Arc::new(plan), steps }, warnings))
    }
}

fn without_halts(job: &JobRecord) -> Result<JobGraph> {
    let mut graph = stored::redeployed(&job.graph, job.graph.options.parallelism)?;
    for operator in &mut graph.operators {
        if let OperatorSpec::Source(scan) = &mut operator.spec {
            scan.connector.set_halted(false);
        }
    }
    Ok(graph)
}
