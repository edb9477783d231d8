//! Tracks the ways in which a job's output differs from that of its current script, from one update to the next.

use weir_types::connector::SinkStorage;
use weir_types::ids::BarrierId;
use weir_types::migration::StateVerdict;
use weir_types::output::CommittedSink;
use weir_types::update::{OutputHistory, PartialResult, Reversal};

use super::UpdateInput;
use super::operators::{find, uid, upstream};
use super::shadow::Branch;
use super::sink_table::{Sink, SinkTable};
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::lineage;
use super::steps::PARTIAL_SINK;
use crate::metadata::{JobRecord, State};

/// Returns the history that the last completed update of a job, or of a job that it was restored from, has left.
pub fn output_history(state: &State, job: &JobRecord) -> OutputHistory {
    let mut updates = lineage(state, job).filter_map(|job| job.update.as_ref());
    let completed = updates.find(|update| update.version_barrier > BarrierId(0));
    completed.map(|update| update.history.output.clone()).unwrap_or_default()
}

/// Returns the history after an update.
pub(super) fn extend(
    input: &UpdateInput<'_>,
    tables: &[SinkTable<'_>],
    next: &Branch,
    sinks: &SinkPlan,
) -> OutputHistory {
    let mut former_sinks = input.output.former_sinks.clone();
    for old in Sink::all(&input.job.graph).filter(|old| find(input.graph, old.uid()).is_none()) {
        let mut siblings = tables.iter().filter(|table| old.is_among(&table.old)).flat_map(|table| &table.new);
        let is_retracted = siblings
            .any(|sink| matches!(sinks.effect(sink.operator.id), SinkEffect::Corrected | SinkEffect::Rewritten));
        let identity = input.identities.of(&old.spec.connector);
        if old.storage() == SinkStorage::Stored && !is_retracted && !former_sinks.contains(&identity) {
            former_sinks.push(identity);
        }
    }
    let mut partial = Vec::new();
    for operator in &input.graph.operators {
        let Some(compared) = input.comparison.operator(uid(operator)) else { continue };
        if next.rebuilt.contains(&operator.id) && !next.collectors.contains(&operator.id) {
            continue;
        }
        let detail = match &compared.state {
            StateVerdict::Partial { changes } => Some(changes.join("; ")),
            _ => (sinks.effect(operator.id) == SinkEffect::Partial).then(|| PARTIAL_SINK.to_owned()),
        };
        let uid = &compared.uid;
        let is_inherited =
            |old: &&PartialResult| compared.from.as_ref() == Some(&old.uid) && detail.as_ref() != Some(&old.detail);
        let inherited = input.output.partial.iter().filter(is_inherited);
        partial.extend(inherited.map(|old| PartialResult { uid: uid.clone(), ..old.clone() }));
        partial.extend(detail.map(|detail| PartialResult {
            uid: uid.clone(),
            detail,
            update: input.number,
            since: None,
        }));
    }
    OutputHistory { former_sinks, partial }
}

/// Returns the way back after the switch. A sink without transactions keeps the rows that the new version has written.
pub(super) fn reversal(input: &UpdateInput<'_>, tables: &[SinkTable<'_>], sinks: &SinkPlan) -> Reversal {
    let committed = CommittedSink::of(input.graph);
    let shows_new_results = |sink: &Sink<'_>| {
        let feeders = upstream(input.graph, sink.operator.id, |_| false);
        let mut compared = feeders.iter().filter_map(|feeder| input.comparison.operator(uid(feeder)));
        let is_changed = sinks.effect(sink.operator.id) != SinkEffect::Kept
            || compared.any(|compared| matches!(compared.state, StateVerdict::Partial { .. }));
        is_changed && sink.storage() == SinkStorage::Stored && committed.iter().all(|other| other.uid != sink.uid())
    };
    let mut output = input.output.clone();
    for old in tables.iter().filter(|table| table.new.iter().any(shows_new_results)).flat_map(|table| &table.old) {
        let detail = "the table may hold rows of the abandoned version".to_owned();
        output.partial.push(PartialResult { uid: old.uid().to_owned(), detail, update: input.number, since: None });
    }
    Reversal { sql: input.job.sql.clone(), explain: input.job.plan.clone(), is_exact: output == input.output, output }
}
