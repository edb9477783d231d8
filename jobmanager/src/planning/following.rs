//! Plans the resync with which a replication follows its source, and leaves out the tables that would hold up the others.
//!
//! The whole plan is tried first. If it fails, the tables are examined one by one, and the plan is made again without those
//! that have an obstacle.

use std::collections::BTreeSet;

use weir_connector_control::replication::{Constraints, Evolution, Obstacles, evolve, must_prune, unfit_targets};
use weir_connector_control::{Names, NewSource, of};
use weir_connector_kinds::replication::{PlannedTypes, ReplicatedTable, Replication, endpoints, parks_tables};
use weir_coordination::metadata::{JobRecord, NewUpdate};
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::ids::OperatorUid;
use weir_types::output::commits_one_state;
use weir_types::{Error, Result};

use super::resyncs::ResyncOrder;
use super::{Planner, replications};
use crate::tables::{checks, identities};

/// The leader's knowledge of the failures of a replication's tables.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownFailures {
    /// The tables that must be parked, or must not be added yet.
    pub(crate) blocked: Obstacles,
    /// The other tables that have failed before. They are examined before the whole plan is made.
    pub(crate) retried: BTreeSet<String>,
    /// Whether resyncs have been failing for so long that a table is parked even for a transient cause, such as a lock.
    pub(crate) is_overdue: bool,
}

/// The outcome of planning a resync.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    /// The update with its warnings, or `None` if the job cannot do anything now.
    pub(crate) update: Option<(NewUpdate, Vec<String>)>,
    /// The obstacles that the planning has found.
    pub(crate) found: Obstacles,
    /// All tables of the source that the new plan lacks because of a failure.
    pub(crate) withheld: Obstacles,
    /// The tables that the update adds.
    pub(crate) added: Vec<String>,
    /// The tables that it copies again.
    pub(crate) copied: Vec<String>,
}

/// The state of planning one resync.
struct Follower<'a> {
    planner: &'a Planner,
    order: ResyncOrder,
    current: Replication,
    source: Vec<ReplicatedTable>,
    constraints: Constraints,
    found: Obstacles,
}

impl Planner {
    /// Plans a resync of a job that replicates a database according to `current`.
    pub(super) async fn follow_source(&self, mut order: ResyncOrder, current: Replication) -> Result<Followed> {
        let graph = &order.job.graph;
        let source = replications::source_tables(graph, &current).await?.tables;
        let mut constraints = Constraints {
            blocked: order.failures.blocked.clone(),
            copied: must_be_copied(graph),
            halted: order.tables.iter().cloned().collect(),
            only: None,
        };
        // Only a user resumes a job for a resync.
        if order.is_automatic && scans(graph).all(|(_, scan)| !scan.connector.is_halted()) {
            evolve(&current, &source, &constraints)?.check_allowed()?;
        }
        if !order.is_automatic {
            if order.tables.is_empty() {
                order.tables = current.tables.iter().map(ReplicatedTable::qualified_name).collect();
            }
            constraints.copied.extend(order.tables.iter().cloned());
        } else if Box::pin(must_prune(endpoints(graph)?, &current)).await? {
            order.resync.prunes = true;
            order.tables.extend(current.prefilled.iter().cloned());
            constraints.copied.extend(current.prefilled.iter().cloned());
        }
        let follower = Follower { planner: self, order, current, source, constraints, found: Obstacles::default() };
        Box::pin(follower.plan()).await
    }
}

impl Follower<'_> {
    async fn plan(mut self) -> Result<Followed> {
        let mut evolution = self.evolution()?;
        let graph = &self.order.job.graph;
        self.constraints.copied.extend(Box::pin(unfit_targets(endpoints(graph)?, &self.current, &evolution)).await?);
        let store = &self.planner.store.only(self.order.job.store.as_ref())?;
        let graph = &mut self.order.job.graph;
        let continued = scans(graph).filter(|(_, scan)| evolution.continued.contains(&scan.table));
        let sink_of = |(source, scan): (&Operator, &SourceSpec)| {
            Some((scan.table.clone(), graph.downstream(source.id).pop()?.id))
        };
        for (table, sink) in continued.filter_map(sink_of).collect::<Vec<_>>() {
            if !identities::release_record(store, graph, sink).await {
                self.constraints.copied.insert(table);
            }
        }
        let retried = evolution.added.iter().filter(|table| self.order.failures.retried.contains(*table));
        self.block_obstructed(&evolution, retried.cloned().collect()).await?;
        // Each further round has more blocked or copied tables.
        loop {
            evolution = self.evolution()?;
            let error = match Box::pin(self.attempt(&evolution)).await {
                Ok(followed) => return Ok(followed),
                Err(error) => error,
            };
            let affected = [evolution.added.as_slice(), &evolution.continued, &self.copied(&evolution)].concat();
            if self.block_obstructed(&evolution, affected.clone()).await? {
                continue;
            }
            if error.code.is_retryable() {
                return Err(error);
            }
            let names = evolution.next.tables.iter().map(ReplicatedTable::qualified_name);
            if self.block_obstructed(&evolution, names.filter(|name| !affected.contains(name)).collect()).await? {
                continue;
            }
            self.check_unchanged(&affected).await?;
            if !evolution.continued.is_empty() {
                tracing::info!(job = %self.order.job.id, %error, "altered tables cannot continue without a copy");
                self.constraints.copied.extend(evolution.continued);
            } else if !evolution.added.is_empty() {
                self.block(Obstacles(evolution.added.into_iter().map(|table| (table, error.clone())).collect()))?;
            } else {
                return Err(error);
            }
        }
    }

    fn evolution(&mut self) -> Result<Evolution> {
        self.constraints.only = None;
        let evolution = evolve(&self.current, &self.source, &self.constraints)?;
        let has_copies = !(evolution.changed.is_empty() && evolution.added.is_empty())
            || self.order.tables.iter().any(|table| !evolution.continued.contains(table));
        if evolution.continued.is_empty() || !has_copies {
            return Ok(evolution);
        }
        let graph = &self.order.job.graph;
        let is_resumed = scans(graph).any(|(_, scan)| scan.connector.is_halted());
        if commits_one_state(graph) {
            // Such a job copies all of its tables or none.
            self.constraints.copied.extend(evolution.continued);
        } else if self.order.is_automatic && !is_resumed {
            // A table that needs no copy must not wait for those of the others.
            self.constraints.only = Some(evolution.continued.into_iter().collect());
        }
        evolve(&self.current, &self.source, &self.constraints)
    }

    /// Returns the tables of the running plan that a resync to `evolution` halts. A table that has halted for a change which
    /// it can follow needs no copy, and halts again if it has another reason.
    fn copied(&self, evolution: &Evolution) -> Vec<String> {
        let is_settled = |table: &String| {
            self.constraints.only.is_some()
                || evolution.continued.contains(table)
                || evolution.added.contains(table)
                || evolution.withheld.0.contains_key(table)
        };
        let tables = self.order.tables.iter().filter(|table| !is_settled(table)).chain(&evolution.changed);
        tables.cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    async fn attempt(&self, evolution: &Evolution) -> Result<Followed> {
        if !self.order.is_automatic {
            let mut requested = evolution.withheld.clone();
            requested.0.retain(|table, _| self.order.tables.contains(table));
            requested.check()?;
        }
        let mut copied = self.copied(evolution);
        let mut update = None;
        if !(evolution.is_empty() && copied.is_empty()) {
            let mut order = ResyncOrder { tables: copied.clone(), ..self.order.clone() };
            order.resync.prunes &= !copied.is_empty();
            update = Some(Box::pin(self.planner.plan_copies(order, Some(evolution))).await?);
        }
        copied.retain(|name| evolution.next.tables.iter().any(|table| table.qualified_name() == *name));
        let withheld = evolution.withheld.clone();
        Ok(Followed { update, found: self.found.clone(), withheld, added: evolution.added.clone(), copied })
    }

    /// Examines some tables of `evolution`, and returns whether any of them is blocked as a result.
    async fn block_obstructed(&mut self, evolution: &Evolution, tables: Vec<String>) -> Result<bool> {
        let is_examined = |table: &ReplicatedTable| tables.contains(&table.qualified_name());
        let [mut old, mut new] = [self.current.clone(), evolution.next.clone()];
        for plan in [&mut old, &mut new] {
            plan.tables.retain(is_examined);
            plan.parked.retain(is_examined);
        }
        if new.tables.is_empty() {
            return Ok(false);
        }
        let obstacles = Box::pin(self.planner.obstacles(&self.order.job, &old, new)).await?;
        self.check_unchanged(&Vec::from_iter(obstacles.0.keys().cloned())).await?;
        self.block(obstacles)
    }

    /// Rejects a plan that a migration in progress has outdated, so that its failure is not blamed on these tables.
    async fn check_unchanged(&self, tables: &[String]) -> Result<()> {
        if tables.is_empty() {
            return Ok(());
        }
        let now = replications::source_tables(&self.order.job.graph, &self.current).await?.tables;
        let checksums = |source: &[ReplicatedTable]| {
            let named = source.iter().filter(|table| tables.contains(&table.qualified_name()));
            named.map(|table| table.checksum.clone()).collect::<Vec<_>>()
        };
        if checksums(&now) == checksums(&self.source) {
            Ok(())
        } else {
            Err(Error::unavailable("the database has changed again"))
        }
    }

    fn block(&mut self, obstacles: Obstacles) -> Result<bool> {
        let may_park = self.order.is_automatic && parks_tables(&self.order.job.graph);
        let mut insurmountable = obstacles.clone();
        insurmountable.0.retain(|name, cause| {
            let is_parked = may_park && (self.order.failures.is_overdue || !cause.code.is_retryable());
            !is_parked && self.current.tables.iter().any(|table| table.qualified_name() == *name)
        });
        insurmountable.check()?;
        let is_blocked = obstacles.0.keys().any(|table| !self.constraints.blocked.0.contains_key(table));
        self.constraints.blocked.0.extend(obstacles.0.clone());
        self.found.0.extend(obstacles.0);
        Ok(is_blocked)
    }
}

impl Planner {
    /// Returns the tables of `plan` that cannot be read or written. It prepares the others for the step from `old`.
    async fn obstacles(&self, job: &JobRecord, old: &Replication, mut plan: Replication) -> Result<Obstacles> {
        let store = &self.store.only(job.store.as_ref())?;
        let mut obstacles = Obstacles::default();
        // A row filter can refer to a column that no longer exists.
        for table in plan.tables.iter().filter(|table| !plan.discovery.filters_of(table).is_empty()) {
            let alone = Replication { tables: vec![table.clone()], ..plan.clone() };
            let planned = Box::pin(self.replication_graph(job, &alone)).await.map(drop);
            planned.or_else(|error| obstacles.add(table.qualified_name(), error))?;
        }
        if !obstacles.0.is_empty() {
            return Ok(obstacles);
        }
        let (graph, _) = Box::pin(self.replication_graph(job, &plan)).await?;
        obstacles = Box::pin(replications::prepare_in_time(&graph, &mut plan, Some(old))).await?.obstacles;
        let own = BTreeSet::from([job.id.clone()]);
        // A job that was resumed for a resync may have lost its slot, which only the whole plan may create.
        let has_slot = scans(&job.graph).all(|(_, scan)| !scan.connector.is_halted());
        for (operator, spec) in scans(&graph) {
            if obstacles.0.contains_key(&spec.table) {
                continue;
            }
            let examined = async {
                checks::check_operators(store, graph.downstream(operator.id)).await?;
                let Some(connector) = of(store, spec.connector.kind).splits else { return Ok(()) };
                let names = if has_slot { Names::TakeOver(&own) } else { Names::LookOver(&own) };
                let source =
                    NewSource { job: &job.id, operator, spec, names, is_restored: true, restored_splits: None };
                connector.splits(&source).await.map(drop)
            };
            examined.await.or_else(|error: Error| obstacles.add(spec.table.clone(), error))?;
        }
        Ok(obstacles)
    }
}

/// Returns the tables of a running replication that cannot change their columns without a copy.
fn must_be_copied(graph: &JobGraph) -> BTreeSet<String> {
    let can_continue = |(operator, scan): &(&Operator, &SourceSpec)| {
        !scan.connector.is_halted() && PlannedTypes::watched(&scan.connector).is_some() && is_stateless(graph, operator)
    };
    scans(graph).filter(|source| !can_continue(source)).map(|(_, scan)| scan.table.clone()).collect()
}

/// Returns the uids of the sources and sinks that a resync of a replication leaves alone. Its planning does not ask for their
/// tables, so that their number does not delay it and their failures do not prevent it.
pub(super) fn unaffected_operators(old: &JobGraph, new: &JobGraph, continued: &[String]) -> BTreeSet<OperatorUid> {
    if !Replication::is_in(old) {
        return BTreeSet::new();
    }
    let running = scans(old).filter(|(_, scan)| !scan.connector.is_halted() && !continued.contains(&scan.table));
    let running: BTreeSet<_> = running.filter_map(|(source, _)| source.uid.as_ref()).collect();
    let sources = scans(new).filter(|(source, _)| source.uid.as_ref().is_some_and(|uid| running.contains(uid)));
    let operators = sources.flat_map(|(source, _)| new.downstream(source.id).into_iter().chain([source]));
    operators.filter_map(|operator| operator.uid.clone()).collect()
}

/// Returns the operators of a graph that do not have one of these uids. The result has no edges.
pub(super) fn without_operators(graph: &JobGraph, uids: &BTreeSet<OperatorUid>) -> JobGraph {
    let mut rest = graph.clone();
    rest.operators.retain(|operator| operator.uid.as_ref().is_none_or(|uid| !uids.contains(uid)));
    rest.edges.clear();
    rest
}

/// Returns whether no operator stores the rows of a source.
pub(super) fn is_stateless(graph: &JobGraph, source: &Operator) -> bool {
    graph.downstream(source.id).iter().all(|next| matches!(next.spec, OperatorSpec::Calc(_) | OperatorSpec::Sink(_)))
}

pub(super) fn scans(graph: &JobGraph) -> impl Iterator<Item = (&Operator, &SourceSpec)> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(scan) => Some((operator, scan)),
        _ => None,
    })
}
