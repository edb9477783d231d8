//! Tracks the ways in which a job's output differs from that of its current script, from one update to the next.

use weir_types::changelog::Takes;
use weir_types::connector::{SinkStorage, TableIdentity, TableRelation};
use weir_types::graph::{JobGraph, Operator};
use weir_types::ids::BarrierId;
use weir_types::migration::StateVerdict;
use weir_types::update::{OutputHistory, PartialResult};

use super::UpdateInput;
use super::operators::{find, uid, upstream};
use super::reversal::may_keep_abandoned_rows;
use super::shadow::Branch;
use super::sink_table::{Sink, SinkTable};
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::lineage;
use crate::metadata::{JobRecord, State};

/// Returns the history that the last switch of a job, or of a job that it was restored from, has left, with the results
/// that resumes have made partial since, and the sinks that they have removed.
pub fn output_history(state: &State, job: &JobRecord) -> OutputHistory {
    let mut history = OutputHistory::default();
    let mut of_resumes = Vec::new();
    let mut removed = Vec::new();
    for job in lineage(state, job) {
        if let Some(update) = &job.update
            && (update.version_barrier > BarrierId(0) || update.history.output != history)
        {
            history = update.history.output.clone();
            break;
        }
        of_resumes.extend(job.restore.iter().flat_map(|restore| &restore.partial).cloned());
        removed.extend(sinks_removed_by_restore(state, job));
    }
    history.partial.extend(of_resumes);
    for table in removed {
        if !history.former_sinks.contains(&table) {
            history.former_sinks.push(table);
        }
    }
    history
}

/// Returns the tables that a job does not write, although the job from whose snapshot it has started did.
fn sinks_removed_by_restore(state: &State, job: &JobRecord) -> Vec<TableIdentity> {
    let Some(origin) = lineage(state, job).nth(1) else { return Vec::new() };
    let identity = |graph: &JobGraph, sink: Sink<'_>| {
        graph.recorded_identity(sink.uid()).unwrap_or_else(|| sink.spec.connector.kind.identity(&sink.spec.connector))
    };
    let kept: Vec<_> = Sink::all(&job.graph).map(|sink| identity(&job.graph, sink)).collect();
    let dead_letters = origin.graph.dead_letter_operators();
    let has_results =
        |sink: &Sink<'_>| sink.storage() == SinkStorage::Stored && !dead_letters.contains(&sink.operator.id);
    let written = Sink::all(&origin.graph).filter(has_results).map(|sink| identity(&origin.graph, sink));
    written.filter(|table| kept.iter().all(|other| table.relation(other) == TableRelation::Different)).collect()
}

/// Returns whether an exact update would give an operator the partial state of another statement that remains.
pub(super) fn takes_partial_twin(input: &UpdateInput<'_>, operator: &Operator) -> bool {
    let from = input.comparison.operator(uid(operator)).and_then(|compared| compared.from.as_deref());
    let Some(twin) = from.filter(|from| input.was_partial(from)).and_then(|from| find(&input.job.graph, from)) else {
        return false;
    };
    let is_sink = |consumer: &&Operator| Sink::all(input.graph).any(|sink| sink.uid() == uid(consumer));
    let twin_sinks: Vec<_> = input.job.graph.downstream(twin.id).into_iter().filter(is_sink).map(uid).collect();
    !input.accepts_partial()
        && !twin_sinks.is_empty()
        && !input.graph.downstream(operator.id).into_iter().any(|consumer| twin_sinks.contains(&uid(consumer)))
}

/// Returns the history after an update, without its former sources.
pub(super) fn extend(
    input: &UpdateInput<'_>,
    tables: &[SinkTable<'_>],
    next: &Branch,
    sinks: &SinkPlan,
) -> OutputHistory {
    let mut history = OutputHistory {
        former_sinks: input.output.former_sinks.clone(),
        abandoned_sinks: input.output.abandoned_sinks.clone(),
        abandoned_queries: input.output.abandoned_queries.clone(),
        partial: partial_results(input, tables, next, sinks),
        ..OutputHistory::default()
    };
    for filled in Sink::all(input.graph)
        .filter(|sink| matches!(sinks.effect(sink.operator.id), SinkEffect::Filled(_) | SinkEffect::Resumed))
    {
        let identity = input.identities.of(&filled.spec.connector);
        history.former_sinks.retain(|former| former.relation(&identity) != TableRelation::Same);
        history.abandoned_queries.retain(|(abandoned, _)| abandoned.relation(&identity) != TableRelation::Same);
        history.abandoned_sinks.retain(|abandoned| abandoned.relation(&identity) != TableRelation::Same);
    }
    for old in Sink::all(&input.job.graph).filter(|old| find(input.graph, old.uid()).is_none()) {
        let mut siblings = tables.iter().filter(|table| old.is_among(&table.old)).flat_map(|table| &table.new);
        let is_retracted = siblings
            .any(|sink| matches!(sinks.effect(sink.operator.id), SinkEffect::Corrected | SinkEffect::Rewritten));
        let identity = input.identities.of(&old.spec.connector);
        if old.storage() == SinkStorage::Stored && !is_retracted && !history.former_sinks.contains(&identity) {
            history.refillable_sinks.extend(is_refillable(input, old).then(|| identity.clone()));
            history.former_sinks.push(identity);
        }
    }
    history
}

/// Returns whether all later results of an old statement include every key that its table has now.
fn is_refillable(input: &UpdateInput<'_>, old: Sink<'_>) -> bool {
    let table = &old.spec.connector;
    let writers = Sink::all(&input.job.graph)
        .filter(|other| input.identities.relation(&other.spec.connector, table) != TableRelation::Different);
    let feeders = upstream(&input.job.graph, old.operator.id, |_| false);
    let is_upsert = table.takes() == Takes::AllButUpdateBefore && !old.spec.primary_key.is_empty();
    let has_other_rows = writers.count() > 1
        || input.is_former_sink(table)
        || feeders.into_iter().chain([old.operator]).any(|operator| input.was_partial(uid(operator)));
    is_upsert && !old.deletes_keys(&input.job.graph) && !has_other_rows
}

fn partial_results(
    input: &UpdateInput<'_>,
    tables: &[SinkTable<'_>],
    next: &Branch,
    sinks: &SinkPlan,
) -> Vec<PartialResult> {
    let mut partial = Vec::new();
    for operator in &input.graph.operators {
        let Some(compared) = input.comparison.operator(uid(operator)) else { continue };
        let uid = &compared.uid;
        let effect = sinks.effect(operator.id);
        let is_rebuilt = next.rebuilt.contains(&operator.id) && !next.collectors.contains(&operator.id);
        if is_rebuilt || (effect == SinkEffect::Rewritten && !input.has_unknown_rows(uid)) {
            continue;
        }
        let detail = match &compared.state {
            StateVerdict::Partial { changes } => Some(changes.join("; ")),
            _ => (effect == SinkEffect::Partial).then(|| sinks.partial_detail(operator.id).to_owned()),
        };
        let is_inherited =
            |old: &&PartialResult| compared.from.as_ref() == Some(&old.uid) && detail.as_ref() != Some(&old.detail);
        let inherited = input.output.partial.iter().filter(is_inherited);
        partial.extend(inherited.map(|old| PartialResult { uid: uid.clone(), ..old.clone() }));
        let table = tables.iter().find(|table| table.new.iter().any(|sink| sink.operator.id == operator.id));
        partial.extend(detail.map(|detail| PartialResult {
            uid: uid.clone(),
            detail,
            update: input.number,
            since: None,
            has_known_keys: table.is_some_and(|table| has_known_keys(input, table)),
        }));
    }
    partial
}

/// Returns whether a table can only have keys that the new version would have written, and the old one too if it did.
pub(super) fn has_known_keys(input: &UpdateInput<'_>, table: &SinkTable<'_>) -> bool {
    if table.old.is_empty() {
        return !input.is_former_sink(&table.new[0].spec.connector) && !may_keep_abandoned_rows(input, &table.new);
    }
    let keeps_keys = |sink: &Sink<'_>| {
        input.comparison.operator(sink.uid()).is_some_and(|compared| compared.has_same_keys)
            && !input.has_unknown_rows(sink.uid())
            && !has_partial_input(input, *sink)
    };
    table.old.len() == table.new.len() && table.new.iter().all(keeps_keys) && !table.may_have_moved(input)
}

/// Returns whether this update leaves state before a new sink partial.
pub(super) fn has_partial_input(input: &UpdateInput<'_>, sink: Sink<'_>) -> bool {
    let feeders = upstream(input.graph, sink.operator.id, |_| false);
    let mut compared = feeders.iter().filter_map(|feeder| input.comparison.operator(uid(feeder)));
    compared.any(|compared| matches!(compared.state, StateVerdict::Partial { .. }))
}
