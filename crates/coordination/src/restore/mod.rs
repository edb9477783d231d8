//! Plans the restore of a snapshot into a job before anything starts. One pure function produces the plan, which
//! `--plan` shows and the restore follows.
//!
//! Invariants: state is matched by the job's migrations, or else by uid and by the ids and types of its columns, never
//! by name. Each piece of state in the snapshot is assigned to an operator, is listed as dropped, or causes the restore
//! to be rejected.

mod layout;
mod sources;
mod tables;
mod wanted;
mod warnings;
mod watermarks;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};
use weir_types::ids::{ClusterId, JobId, OperatorUid, Parallelism, SnapshotId};
use weir_types::migration::{PlanComparison, StateMigrations, StateVerdict, stored_uid};
use weir_types::restore::{
    ClaimMode, DroppedState, Lineage, OperatorPlan, OperatorStart, QuotaNeed, Rescale, RestorePlan, Slots, StateTable,
};
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind};
use weir_types::time::Millis;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error};

use crate::metadata::SourceRecord;
pub use layout::Prepared;
pub(crate) use layout::lay_out;
pub use wanted::{Asked, Into, Restoring};

/// A snapshot as its manifest and the headers of its files describe it.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotContents {
    /// The id of the catalogue entry, or `None` if the snapshot is not in the catalogue.
    pub entry: Option<SnapshotId>,
    /// The directory of the snapshot's files.
    pub directory: String,
    /// The snapshot's original id.
    pub snapshot: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The cluster that took it.
    pub cluster: ClusterId,
    /// The job that took the snapshot.
    pub job: JobId,
    /// The name of the original job.
    pub job_name: String,
    /// When the snapshot completed.
    pub taken_at: Millis,
    /// The parallelism of the original job.
    pub parallelism: Parallelism,
    /// The snapshot or directory from which the original job was itself restored.
    pub restored_from: Option<String>,
    /// The operator snapshots of all subtasks.
    pub operators: Vec<OperatorSnapshot>,
    /// The state tables of every operator.
    pub tables: BTreeMap<OperatorUid, Vec<StateTable>>,
    /// The comparison of the snapshot's plan with the new job, if the snapshot has a plan.
    pub comparison: Option<PlanComparison>,
    /// The names of the original operators, where known.
    pub names: BTreeMap<OperatorUid, String>,
}

/// The job into which a snapshot is restored.
#[derive(Clone, Debug)]
pub struct Wanted<'a> {
    /// The newly planned job graph.
    pub graph: &'a JobGraph,
    /// The state tables that each of its operators keeps.
    pub tables: BTreeMap<OperatorUid, Vec<StateTable>>,
    /// The job's sources, at the positions where they would start without a snapshot.
    pub sources: Vec<SourceRecord>,
    /// The available offset ranges, by source and split.
    pub extents: BTreeMap<OperatorUid, BTreeMap<String, Extent>>,
}

/// The range of offsets that a partition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The offset of the oldest record.
    pub head: u64,
    /// The offset after the newest record.
    pub end: u64,
}

/// The options of a restore, and the cluster conditions that affect it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Terms {
    /// Whether the new job takes ownership of the snapshot.
    pub claim: ClaimMode,
    /// Whether state that matches no operator is dropped instead of failing the restore.
    pub allow_non_restored_state: bool,
    /// The operators of statements that the user has removed. Their state is dropped without further consent.
    pub removed_operators: BTreeSet<OperatorUid>,
    /// Whether the user has brought the snapshot from elsewhere, so that this cluster can have only copies of its streams.
    pub is_foreign: bool,
    /// The reasons known to the catalogue why the snapshot cannot be restored or claimed.
    pub refused: Vec<Error>,
    /// The number of free slots.
    pub slots_free: u32,
    /// The quota that the restore needs.
    pub quota: Vec<QuotaNeed>,
}

/// A restore plan and the resulting source positions.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    /// The plan.
    pub plan: RestorePlan,
    /// The warnings of the plan that say how the results differ from those of a run from the start.
    pub differences: Vec<String>,
    /// Where the job's sources begin, if the plan is accepted.
    pub sources: Vec<SourceRecord>,
}

/// Plans a restore.
pub fn plan(held: &SnapshotContents, wanted: Wanted<'_>, terms: Terms) -> Planned {
    let Wanted { graph, tables, sources, extents } = wanted;
    let Terms {
        claim,
        allow_non_restored_state,
        removed_operators,
        is_foreign,
        refused: mut refusals,
        slots_free,
        quota,
    } = terms;
    let chains = graph.chain_of_each();
    let subtasks = |operator: &Operator| chains.get(&operator.id).map_or(0, |(_, parallelism)| parallelism.get());
    let plan = |operator| operator_plan(held, subtasks(operator), &tables, &graph.options.state_migrations, operator);
    let operators: Vec<OperatorPlan> = graph.operators.iter().filter_map(plan).collect();
    let mut dropped = dropped(held, graph);
    dropped.retain(|state| !removed_operators.contains(&state.uid));
    if !dropped.is_empty() && !allow_non_restored_state {
        refusals.push(not_restored(held, &dropped, &operators));
    }
    refusals.extend(operators.iter().filter_map(|operator| tables::refusal(held, operator)));
    let copy_warning =
        |source: &SourceRecord| sources::copy_warning(source, &held.operators, connector(graph, &source.uid));
    let copy_warnings: Vec<String> = sources.iter().filter(|_| is_foreign).filter_map(copy_warning).collect();
    let (begun, source_plans): (Vec<_>, Vec<_>) = sources
        .into_iter()
        .map(|source| {
            let extents = extents.get(&source.uid);
            let connector = connector(graph, &source.uid);
            sources::take_positions(source, &held.operators, connector, extents, is_foreign)
        })
        .unzip();
    refusals.extend(source_plans.iter().filter_map(sources::refusal));
    if !allow_non_restored_state {
        refusals.extend(graph.operators.iter().filter_map(|source| missing_old_rows(held, graph, source, &operators)));
    }
    refusals.extend(quota.iter().filter_map(over_quota));
    let files = || held.operators.iter().flat_map(|operator| &operator.files);
    let differences = warnings::of_job(held, graph, &operators);
    refusals.extend(changed_group(graph, &differences).filter(|_| !allow_non_restored_state));
    let plan = RestorePlan {
        snapshot: Lineage {
            entry: held.entry.clone(),
            id: held.snapshot.clone(),
            kind: held.kind,
            directory: held.directory.clone(),
            cluster: held.cluster.clone(),
            job: held.job.clone(),
            job_name: held.job_name.clone(),
            taken_at: held.taken_at,
            bytes: files().map(|file| file.bytes).sum(),
            rows: files().map(tables::rows).sum(),
            restored_from: held.restored_from.clone(),
        },
        claim,
        parallelism: Rescale { from: held.parallelism, to: graph.options.parallelism },
        slots: Slots {
            needed: graph.chains().iter().map(|chain| chain.parallelism.get()).max().unwrap_or(0),
            free: slots_free,
        },
        warnings: [differences.as_slice(), &copy_warnings].concat(),
        operators,
        dropped,
        sources: source_plans,
        quota,
        refusals,
    };
    Planned { differences, plan, sources: begun }
}

/// Rejects the restore of a group if a table would not have the rows of its query. Nothing could tell its readers so.
fn changed_group(graph: &JobGraph, differences: &[String]) -> Option<Error> {
    let group = graph.options.table_group.as_ref()?;
    let message = format!("group {group} has tables that have been created or altered since the snapshot");
    let error = Error::new(Code::FailedPrecondition, message).with_detail(differences.first()?.clone());
    Some(error.with_hint(
        "Restore the script that `weir snapshots show SNAPSHOT --query` prints, and then repeat the later CREATE and \
         ALTER statements.",
    ))
}

/// Rejects a captured table that continues in its log with the changelog mode `upsert`, if no state has its earlier rows.
/// The job would ignore their deletes.
fn missing_old_rows(
    held: &SnapshotContents,
    graph: &JobGraph,
    source: &Operator,
    plans: &[OperatorPlan],
) -> Option<Error> {
    let OperatorSpec::Source(scan) = &source.spec else { return None };
    if !scan.connector.kind.descriptor().captures_changes || !scan.connector.is_upsert() {
        return None;
    }
    let start = |operator: &Operator| {
        plans.iter().find(|plan| operator.uid.as_ref() == Some(&plan.uid)).map(|plan| &plan.start)
    };
    let is_held = |operator: &Operator| operator.uid.as_ref().is_some_and(|uid| held.names.contains_key(uid));
    let mut pending = vec![source.id];
    let mut is_any_empty = false;
    while let Some(id) = pending.pop() {
        for reader in graph.outputs(id).filter_map(|edge| graph.operator(edge.to)) {
            match reader.spec {
                OperatorSpec::Calc(_) => pending.push(reader.id),
                OperatorSpec::Rank(_) if start(reader) == Some(&OperatorStart::Empty) && !is_held(reader) => {
                    is_any_empty = true
                }
                OperatorSpec::Rank(_) => return None,
                _ => {}
            }
        }
    }
    (is_any_empty && start(source) == Some(&OperatorStart::Restored)).then(|| {
        let message =
            format!("the script needs the old rows of table {} in state, and the snapshot lacks them", scan.table);
        Error::new(Code::FailedPrecondition, message).with_hint("Restore the old script, and then run `weir update`.")
    })
}

fn connector<'a>(graph: &'a JobGraph, source: &OperatorUid) -> Option<&'a ConnectorSpec> {
    graph.operators.iter().find_map(|operator| match &operator.spec {
        OperatorSpec::Source(spec) if operator.uid.as_ref() == Some(source) => Some(&spec.connector),
        _ => None,
    })
}

/// Plans the restore of one operator. Returns `None` if the operator has no uid, and therefore no state.
fn operator_plan(
    held: &SnapshotContents,
    subtasks: u32,
    tables: &BTreeMap<OperatorUid, Vec<StateTable>>,
    migrations: &StateMigrations,
    operator: &Operator,
) -> Option<OperatorPlan> {
    let uid = operator.uid.clone()?;
    let stored = stored_uid(migrations, &uid);
    let parts: Vec<&OperatorSnapshot> = held.operators.iter().filter(|part| Some(&part.uid) == stored).collect();
    let start = match &operator.spec {
        OperatorSpec::Sink(_) => OperatorStart::Stateless,
        _ if parts.is_empty() => OperatorStart::Empty,
        _ => OperatorStart::Restored,
    };
    let subtasks_before =
        if start == OperatorStart::Restored { u32::try_from(parts.len()).unwrap_or(u32::MAX) } else { 0 };
    let none = Vec::new();
    // A migration produces exactly the tables that the operator needs, so there is nothing to compare.
    let is_converted = migrations.get(&uid).is_some_and(|migration| !migration.tables.is_empty());
    let old = if is_converted { &none } else { stored.and_then(|uid| held.tables.get(uid)).unwrap_or(&none) };
    let new = tables.get(&uid).unwrap_or(&none);
    let compared = held.comparison.as_ref().and_then(|comparison| comparison.operator(&uid));
    let replaced = compared.map_or(&[][..], |compared| &compared.replaced_columns);
    let migrations = match compared.map(|compared| &compared.state) {
        Some(StateVerdict::Migrated { changes }) => changes.clone(),
        _ => Vec::new(),
    };
    let tables =
        if start == OperatorStart::Restored { tables::compare(&parts, old, new, replaced) } else { Vec::new() };
    Some(OperatorPlan { uid, name: operator.name.clone(), start, subtasks_before, subtasks, tables, migrations })
}

/// Returns the state and positions whose uids are not in the job. A sink's prepared transactions do not count as state,
/// because the job that wrote them commits or aborts them.
fn dropped(held: &SnapshotContents, graph: &JobGraph) -> Vec<DroppedState> {
    let uids: BTreeSet<_> = graph.operators.iter().filter_map(|operator| operator.uid.as_ref()).collect();
    let mut known = BTreeSet::new();
    for uid in &uids {
        let Some(stored) = stored_uid(&graph.options.state_migrations, uid) else { continue };
        known.insert(stored);
        // No operator was removed if one has replaced its state with a better match from another that still exists.
        if uids.contains(stored) {
            known.insert(*uid);
        }
    }
    let mut dropped: BTreeMap<&OperatorUid, DroppedState> = BTreeMap::new();
    let parts = held.operators.iter().filter(|part| !known.contains(&part.uid) && !part.is_in_flight());
    // The state of an update's unfinished rebuild is of no use to another job.
    let parts = parts.filter(|part| ShadowRole::parse(&part.uid).is_none());
    for part in parts.filter(|part| !part.files.is_empty() || !part.splits.is_empty()) {
        let state = dropped.entry(&part.uid).or_insert_with(|| DroppedState {
            uid: part.uid.clone(),
            name: held.names.get(&part.uid).cloned(),
            tables: Vec::new(),
            rows: 0,
            bytes: 0,
            splits: 0,
        });
        for file in &part.files {
            if !state.tables.contains(&file.table) {
                state.tables.push(file.table.clone());
            }
            state.rows += tables::rows(file);
            state.bytes += file.bytes;
        }
        state.splits += part.splits.len() as u64;
    }
    dropped.into_values().collect()
}

fn not_restored(held: &SnapshotContents, dropped: &[DroppedState], operators: &[OperatorPlan]) -> Error {
    let named = |uid: &OperatorUid, name: Option<&String>| match name {
        Some(name) => format!("{uid} ({name})"),
        None => uid.clone(),
    };
    let lost: Vec<String> = dropped.iter().map(|state| named(&state.uid, state.name.as_ref())).collect();
    let takers = operators.iter().filter(|operator| operator.start != OperatorStart::Stateless);
    let takers: Vec<String> = takers.map(|operator| named(&operator.uid, Some(&operator.name))).collect();
    Error::new(
        Code::FailedPrecondition,
        format!("snapshot {} holds state that matches no operator of the script", held.snapshot),
    )
    .with_detail(format!("unmatched state: {}; the script's operators: {}", lost.join(", "), takers.join(", ")))
    .with_hint(
        "Use the script that produced the snapshot, or drop that state with --allow-non-restored-state. To rebuild \
         the state instead, restore the old script and run `weir update`.",
    )
}

/// Returns an error if the restore would exceed a quota immediately. The first checkpoint's quota is checked when it is
/// taken.
pub(crate) fn over_quota(need: &QuotaNeed) -> Option<Error> {
    let limit = need.limit.filter(|limit| need.at_once > 0 && need.used.saturating_add(need.at_once) > *limit)?;
    let facts = weir_types::quota::QuotaExceeded {
        level: need.level.clone(),
        dimension: need.dimension,
        limit,
        used: need.used,
        requested: need.at_once,
    };
    Some(facts.into_error().with_hint(
        "Delete snapshots at that quota level, or restore with --claim-mode no-claim, which transfers \
                 no quota usage.",
    ))
}

#[cfg(test)]
mod tests;
