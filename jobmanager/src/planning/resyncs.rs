//! Gathers the facts from which `weir_coordination::update` plans a resync, and prepares the databases for the new copies.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_connector_control::Names;
use weir_connector_control::replication::Evolution;
use weir_connector_kinds::replication::Replication;
use weir_coordination::leader::SlotProtector;
use weir_coordination::metadata::{JobRecord, JobVersion, NewUpdate, UpdatePlan};
use weir_coordination::update::{
    self, Resync, Strategy, TimeIndex, UpdateCommand, UpdateDesign, UpdateFacts, halted_sources, output_history,
    source_histories,
};
use weir_functions::codec::decode_logical;
use weir_types::connector::RECORDED_IDENTITY;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{OperatorUid, RequestId};
use weir_types::migration::Tolerance;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

use super::following::{Followed, KnownFailures, is_stateless, scans, unaffected_operators, without_operators};
use super::{Planner, replications, stored};
use crate::tables::{checks, extents, identities, sources};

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
    pub(crate) failures: KnownFailures,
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
    /// Plans a resync. A replication also follows its source's tables.
    pub(crate) async fn plan_resync(&self, order: ResyncOrder) -> Result<Followed> {
        match Replication::of(&order.job.graph).filter(|_| !order.is_plan_only) {
            Some(replication) => Box::pin(self.follow_source(order, replication)).await,
            None => {
                Ok(Followed { update: Some(Box::pin(self.plan_copies(order, None)).await?), ..Followed::default() })
            }
        }
    }

    /// Plans a resync that copies the tables of `order`, and returns it with the warnings for the user. If the order names no
    /// table, it copies all of them, or none if there is an `evolution`.
    pub(super) async fn plan_copies(
        &self,
        order: ResyncOrder,
        evolution: Option<&Evolution>,
    ) -> Result<(NewUpdate, Vec<String>)> {
        let ResyncOrder { id, mut job, number, tables, mut resync, is_plan_only, time_index, .. } = order;
        let evolution = evolution.filter(|evolution| !evolution.is_empty());
        let store = &self.store.only(job.store.as_ref())?;
        let old = JobVersion { graph: job.graph.clone(), sources: job.sources.clone() };
        resync.is_resumed = !halted_sources(&job.graph).is_empty();
        resync.rewrites |= resync.is_resumed;
        if !tables.is_empty() || evolution.is_none() {
            resync.halt_sources(&mut job.graph, &tables)?;
        }
        let (mut graph, explain) = match evolution {
            Some(evolution) => Box::pin(self.evolved(&job, evolution)).await?,
            None => (without_halts(&job)?, job.plan.clone()),
        };
        let halted = halted_sources(&job.graph);
        if let Some(mut replication) = Replication::of(&graph).filter(|_| resync.prunes) {
            let is_pruned =
                |table: &String| job.sources.iter().any(|it| it.table == *table && halted.contains(&it.uid));
            replication.prefilled.retain(|table| !is_pruned(table));
            replication.store_in(&mut graph.options);
        }
        let altered = evolution.map_or(&[][..], |evolution| &evolution.continued);
        let unaffected = unaffected_operators(&job.graph, &graph, altered);
        let affected = without_operators(&graph, &unaffected);
        if evolution.is_some() {
            checks::check_tables(store, &affected).await?;
        }
        let identities = identities::identify(store, &without_operators(&old.graph, &unaffected), &affected).await?;
        if evolution.is_some() {
            let aliases = weir_migration::continued_tables(&job.graph, &graph, &identities, Tolerance::Exact);
            graph = weir_migration::with_uid_aliases(&graph, &aliases);
            graph.record_identities(&identities);
            for key in unaffected.iter().map(|uid| format!("{RECORDED_IDENTITY}{uid}")) {
                graph.options.other.extend(old.graph.options.other.get(&key).map(|recorded| (key, recorded.clone())));
            }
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
        let (mut sources, _) =
            sources::enumerate_except(store, &job.id, &graph, Names::LookOver(&own), Some(&known), &unaffected).await?;
        let compactions = extents::compactions(store, &job).await?;
        let asked: Vec<_> = sources.iter().filter(|source| !unaffected.contains(&source.uid)).cloned().collect();
        let extents = extents::extents(store, &graph, &asked).await?;
        let (histories, mut output) =
            self.node.read(|machine| (source_histories(&machine.0, &job), output_history(&machine.0, &job)));
        for table in Box::pin(identities::emptied_tables(store, &graph, &identities, &output)).await {
            output.forget_table(&table);
        }
        replications::forget_former_targets(&graph, &mut output);
        let unchanged = continued_operators(&graph, altered, &halted)?;
        let owner = job.owner.clone();
        let job = Arc::new(job);
        let design = {
            let job = Arc::clone(&job);
            let graph = graph.clone();
            let sources = sources.clone();
            move || {
                let facts = UpdateFacts {
                    job: &job,
                    number,
                    graph: &graph,
                    window_changes: Vec::new(),
                    fresh_sources: &sources,
                    timings: weir_migration::sink_timings(&job.graph, &graph)?,
                    identities: &identities,
                    output,
                    histories,
                    extents,
                    compactions,
                    time_index,
                    stored_rows: Default::default(),
                    column_name: |expr| Some(decode_logical(expr).ok()?.try_as_col()?.name.clone()),
                    is_volatile: |expr| decode_logical(expr).is_ok_and(|expr| expr.is_volatile()),
                };
                let compare = |_: &Strategy<'_>| {
                    let mut comparison = weir_migration::compare(&job.graph, &graph, Tolerance::Exact)?;
                    for compared in comparison.operators.iter_mut().filter(|compared| unchanged.contains(&compared.uid))
                    {
                        compared.changed_results = None;
                    }
                    Ok(comparison)
                };
                update::plan(&facts, &UpdateCommand::Resync(resync), &compare)
            }
        };
        let mut design = self.run(&owner, design).await?;
        if !is_plan_only {
            // This publishes a table that has replaced another, and creates a slot that was lost.
            let slots =
                Box::pin(self.slots.reserve(&self.node, store, &affected, &job.namespace, Some(&known))).await?;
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

/// Returns the uids of the operators of some altered tables. Their targets have been altered in the same way, so they hold the
/// results of the new plan already.
fn continued_operators(
    graph: &JobGraph,
    tables: &[String],
    halted: &BTreeSet<OperatorUid>,
) -> Result<BTreeSet<OperatorUid>> {
    let mut uids = BTreeSet::new();
    for (source, scan) in scans(graph).filter(|(_, scan)| tables.contains(&scan.table)) {
        if !is_stateless(graph, source) || source.uid.as_ref().is_some_and(|uid| halted.contains(uid)) {
            return Err(Error::new(Code::Unsupported, format!("table {} needs a copy", scan.table)));
        }
        uids.extend(
            graph.downstream(source.id).into_iter().chain([source]).filter_map(|operator| operator.uid.clone()),
        );
    }
    Ok(uids)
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
