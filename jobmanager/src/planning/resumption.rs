//! The rules for a job that resumes another one, beyond those of a restore.

use weir_coordination::metadata::{JobRecord, SourceRecord};
use weir_types::connector::{OptionEffect, Replay};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::migration::{PlanComparison, StateVerdict};
use weir_types::snapshot::{OperatorSnapshot, SplitPosition};
use weir_types::{Code, Error, Result};

/// The warning for a job that is resumed although it has never had a snapshot.
pub(super) const NO_SNAPSHOT: &str = "the job never completed a snapshot, so it starts again with empty state";

/// Makes the logs of a job without a snapshot start where its predecessor started. An option such as `latest` would
/// otherwise skip the records that have arrived since. A table whose range has been edited is left alone.
pub(super) fn repeat_start(predecessor: &JobRecord, graph: &JobGraph, sources: &mut [SourceRecord]) {
    for source in sources {
        let Some(old) = predecessor.sources.iter().find(|old| old.uid == source.uid) else { continue };
        let [Some(old_table), Some(table)] = [&predecessor.graph, graph].map(|graph| table(graph, &source.uid)) else {
            continue;
        };
        let is_log = table.kind.descriptor().replay == Replay::ToOffset && table.kind.generator().is_none();
        if !is_log || !range_options(old_table).eq(range_options(table)) {
            continue;
        }
        for split in &mut source.splits {
            if let Some(old) = old.splits.iter().find(|old| old.split == split.split && old.offset < split.offset) {
                *split = SplitPosition::until(old.clone(), split.end);
            }
        }
    }
}

fn table<'a>(graph: &'a JobGraph, uid: &str) -> Option<&'a ConnectorSpec> {
    let operator = graph.operators.iter().find(|operator| operator.uid.as_deref() == Some(uid))?;
    if let OperatorSpec::Source(source) = &operator.spec { Some(&source.connector) } else { None }
}

fn range_options(table: &ConnectorSpec) -> impl Iterator<Item = (&String, &String)> {
    table.options.iter().filter(|(key, _)| table.effect(key) == OptionEffect::Range)
}

/// Rejects a script whose results would differ from those of a run from the start.
pub(super) fn check_exact(differences: &[String]) -> Result<()> {
    if differences.is_empty() {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, "the job's state and results do not fit the new script")
        .with_detail(differences.join("\n"))
        .with_hint(
            "Resume with the old query, using TRY_CAST or dead letters to pass bad input, and then run `weir update`. \
             To apply the edit only to new rows, add --from-now.",
        ))
}

/// Rejects an edit that would retract rows which the state of an operator has never had.
pub(super) fn check_retractions(graph: &JobGraph, comparison: &PlanComparison) -> Result<()> {
    for operator in graph.operators.iter().filter(|operator| operator.spec.table().is_none()) {
        let compared = operator.uid.as_ref().and_then(|uid| comparison.operator(uid));
        if let Some(StateVerdict::Rebuilt { reason }) = compared.map(|compared| &compared.state)
            && graph.inputs(operator.id).any(|edge| !graph.changelog(edge.from).is_inserts())
        {
            let message = format!("{} has updating input, so it cannot apply the edit only to new rows", operator.name);
            return Err(Error::new(Code::FailedPrecondition, message).with_detail(reason).with_hint(
                "Resume with the old query, and then run `weir update`, which rebuilds the state. If the old query \
                 cannot run, -n keeps the state, but results are wrong wherever the edit changes an existing row.",
            ));
        }
    }
    Ok(())
}

/// Returns a warning if a snapshot's event time has ended.
pub(super) fn drain_warning(graph: &JobGraph, snapshot: &[OperatorSnapshot]) -> Option<String> {
    let has_ended = |uid: &str| snapshot.iter().any(|part| part.uid == uid && part.watermark_ms == i64::MAX);
    let mut timed = graph.operators.iter().filter(|operator| operator.spec.uses_event_time());
    let operator = timed.find(|operator| operator.uid.as_deref().is_some_and(has_ended))?;
    Some(format!("{} was drained, so new rows can give a second result for a time that it has emitted", operator.name))
}
