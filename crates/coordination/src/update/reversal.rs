//! Plans the return to the old version after the switch, before the new version has completed a snapshot.
//!
//! A sink without transactions shows the new version's rows at once. The old version therefore corrects a table with a
//! primary key back, by comparing the states of both versions in the checkpoint of the switch. An appended row cannot be
//! removed, so the sources of a version that changes such rows wait for its first snapshot.
//!
//! Invariant: until its first snapshot, the new version writes only keys that are in one of these states, or that the old
//! version writes too when it reads the same input again.

use std::hash::{DefaultHasher, Hash, Hasher};

use weir_types::changelog::Takes;
use weir_types::connector::{SinkStorage, TableIdentity, TableRelation};
use weir_types::graph::{OperatorSpec, UndoLogging};
use weir_types::ids::OperatorUid;
use weir_types::output::CommittedSink;
use weir_types::update::{PartialResult, PathGraph, ResultPath, Reversal, SinkCorrection, Undo, UpdateRecipe};

use super::UpdateInput;
use super::history::{has_known_keys, has_partial_input};
use super::operators::upstream;
use super::results::Origins;
use super::shadow::Branch;
use super::sink_table::{Sink, SinkTable};
use super::sinks::{SinkEffect, SinkPlan, correction};
use super::unexpired::UnexpiredResults;

const ABANDONED_ROWS: &str = "the table may hold rows of the abandoned version";

/// The way in which a table loses the rows of an abandoned version.
enum Repair {
    /// The table receives nothing before the new version has read input.
    NotNeeded,
    Correction(SinkCorrection),
    Impossible,
}

/// Adds the way back to a recipe.
pub(super) fn plan(
    input: &UpdateInput<'_>,
    next: &Branch,
    tables: &[SinkTable<'_>],
    sinks: &SinkPlan,
    recipe: &mut UpdateRecipe,
) {
    let committed = CommittedSink::of(input.graph);
    let shows_new_results = |sink: &Sink<'_>| {
        let is_changed = sinks.effect(sink.operator.id) != SinkEffect::Kept || has_partial_input(input, *sink);
        is_changed && sink.storage() == SinkStorage::Stored && committed.iter().all(|other| other.uid != sink.uid())
    };
    let mut output = input.output.clone();
    let mut undo = Undo { corrections: Vec::new(), output: input.output.clone() };
    for table in tables.iter().filter(|table| table.new.iter().any(shows_new_results)) {
        let identity = input.identities.of(&table.new[0].spec.connector);
        if table.old.is_empty() {
            let query = (identity.clone(), query_hash(input, &table.new));
            output.abandoned_queries.retain(|known| *known != query);
            output.abandoned_queries.push(query);
            output.abandoned_sinks.retain(|known| *known != identity);
            output.abandoned_sinks.push(identity);
        }
        let has_known_keys = has_known_keys(input, table);
        let marks = table.old.iter().map(|old| PartialResult {
            uid: old.uid().to_owned(),
            detail: ABANDONED_ROWS.to_owned(),
            update: input.number,
            since: None,
            has_known_keys,
        });
        output.partial.extend(marks.clone());
        recipe.undo_logs.extend(table.old.iter().filter_map(|old| inherited_undo_log(input, table, *old)));
        let repair = repair(input, next, table, sinks);
        // It is unknown which retractions of a changelog have been delivered, so only its last row of each key is repaired.
        let is_exact = match repair {
            Repair::NotNeeded => true,
            Repair::Correction(_) => table.new[0].spec.connector.takes() != Takes::All,
            Repair::Impossible => table.old.is_empty() || input.strategy.resync.is_some(),
        };
        recipe.irreversible_tables.extend((!is_exact).then(|| table.new[0].operator.name.clone()));
        match repair {
            Repair::NotNeeded => recipe.holds_sources = true,
            Repair::Correction(correction) => {
                // A changelog receives only the rows that differ, so new input must not have changed the others.
                recipe.holds_sources |= !has_known_keys || table.new[0].spec.connector.takes() == Takes::All;
                undo.corrections.push(correction);
            }
            Repair::Impossible => undo.output.partial.extend(marks),
        }
    }
    undo.output.abandoned_sinks.clone_from(&output.abandoned_sinks);
    undo.output.abandoned_queries.clone_from(&output.abandoned_queries);
    let undo = (undo.output != output).then_some(undo);
    recipe.rejects_stale_keys = !input.accepts_partial();
    recipe.reversal = Some(Reversal { sql: input.job.sql.clone(), explain: input.job.plan.clone(), output, undo });
}

fn repair(input: &UpdateInput<'_>, next: &Branch, table: &SinkTable<'_>, sinks: &SinkPlan) -> Repair {
    let is_own = |correction: &&SinkCorrection| table.new.iter().any(|sink| sink.operator.id == correction.sink);
    let forward: Vec<_> = sinks.corrections.iter().filter(is_own).collect();
    // A resync that is abandoned is repeated.
    let Some(old) = table.old.first().filter(|_| input.strategy.resync.is_none()) else { return Repair::Impossible };
    if forward.is_empty() {
        // The old version fires the same timers again, which replaces their rows only in a table with a key.
        let mut feeders = table.new.iter().flat_map(|sink| upstream(input.graph, sink.operator.id, |_| false));
        return if has_rows_by_key(*old) || !feeders.any(|feeder| feeder.spec.uses_clock()) {
            Repair::NotNeeded
        } else {
            Repair::Impossible
        };
    }
    // The results of a table that may have moved are not the old version's.
    if table.may_have_moved(input)
        || table.has_other_writers(input)
        || !has_rows_by_key(*old)
        || !table.new[0].is_retractable_by(*old)
    {
        return Repair::Impossible;
    }
    let in_state: Option<Vec<_>> =
        table.old.iter().map(|old| Origins::Complete.old_paths(input, old.operator)).collect();
    let unexpired = || UnexpiredResults::of(input, next, &table.old, &table.new).filter(|results| !results.are_rebuilt);
    let in_state = in_state.map(|paths| paths.concat()).or_else(|| Some(unexpired()?.old));
    let old_results = match (in_state, forward.as_slice()) {
        (Some(paths), _) => paths.into_iter().map(|path| ResultPath { graph: PathGraph::Current, ..path }).collect(),
        (None, [collected]) if !collected.old.is_empty() && !input.accepts_partial() => collected.old.clone(),
        (None, _) => return Repair::Impossible,
    };
    let abandoned = |path: &ResultPath| match path.graph {
        PathGraph::Current => ResultPath { graph: PathGraph::Abandoned, ..path.clone() },
        PathGraph::Previous | PathGraph::Abandoned => path.clone(),
    };
    Repair::Correction(SinkCorrection {
        old: forward.iter().flat_map(|correction| &correction.new).map(abandoned).collect(),
        new: old_results,
        // The new version may have changed any row, by its corrections or with new input.
        rewrites_all: true,
        ..correction(table.new[0], *old)
    })
}

/// Returns whether a change leaves the same row for its key whichever earlier changes have been delivered.
fn has_rows_by_key(sink: Sink<'_>) -> bool {
    sink.spec.connector.takes() != Takes::Inserts && !sink.spec.primary_key.is_empty()
}

/// Returns the uid of an old sink and the period that its undo log covers, if the new version reads that log.
fn inherited_undo_log(
    input: &UpdateInput<'_>,
    table: &SinkTable<'_>,
    old: Sink<'_>,
) -> Option<(OperatorUid, UndoLogging)> {
    let new = table.new.iter().find(|new| new.operator.undo_log_name() == old.operator.undo_log_name())?;
    let logging = input.graph.undo_logging(new.operator).and(input.job.graph.undo_logging(old.operator))?;
    Some((old.uid().to_owned(), logging))
}

/// Returns whether an abandoned version may have left keys in the table of new statements that filling it does not replace.
pub(super) fn may_keep_abandoned_rows(input: &UpdateInput<'_>, sinks: &[Sink<'_>]) -> bool {
    sinks.iter().any(|sink| {
        let table = input.identities.of(&sink.spec.connector);
        let is_same_table = |old: &TableIdentity| old.relation(&table) != TableRelation::Different;
        let is_other_query =
            |(old, hash): &(TableIdentity, u64)| is_same_table(old) && *hash != query_hash(input, sinks);
        (sink.deletes_keys(input.graph) && input.output.abandoned_sinks.iter().any(is_same_table))
            || input.output.abandoned_queries.iter().any(is_other_query)
    })
}

/// Returns a hash of the computation of some statements. Another build may compute another one, which only causes a rejection.
fn query_hash(input: &UpdateInput<'_>, sinks: &[Sink<'_>]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for feeder in sinks.iter().flat_map(|sink| upstream(input.graph, sink.operator.id, |_| false)) {
        match &feeder.spec {
            // The options of a table can contain secrets.
            OperatorSpec::Source(scan) => {
                format!("{:?}", (&feeder.uid, &scan.scan_schema, &scan.calc)).hash(&mut hasher)
            }
            other if other.table().is_some() => feeder.uid.hash(&mut hasher),
            other => format!("{other:?}").hash(&mut hasher),
        }
    }
    hasher.finish()
}
