//! The rules for a job that resumes another one, beyond those of a restore.

use std::collections::BTreeSet;

use weir_coordination::metadata::{JobRecord, SourceRecord, State};
use weir_coordination::restore::Planned;
use weir_coordination::update::{output_history, retracts_old_rows};
use weir_state::manifest::Manifest;
use weir_store_client::StoreClient;
use weir_types::changelog::Takes;
use weir_types::connector::{OptionEffect, Replay, SinkStorage};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};
use weir_types::ids::{JobId, OperatorUid};
use weir_types::migration::StateVerdict;
use weir_types::restore::ColumnChange;
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind, SplitPosition};
use weir_types::transaction::{IGNORE_LOST_OUTPUT, SinkTransaction};
use weir_types::update::PartialResult;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::now;
use crate::snapshots::migrations::unfilled_warning;
use crate::snapshots::restore::OpenedSnapshot;
use crate::tables::output;

const REBUILD_HINT: &str = "`weir update JOB SCRIPT --resume` rebuilds the state. With -n, the state is kept, but results \
    are wrong wherever the edit changes an existing row.";

const RECOMPUTE_HINT: &str = "To compute the results again from the input, run `weir update JOB SCRIPT --resume`, or drop a \
    materialized table and create it again.";

/// The warning for a job that is resumed although it has never had a snapshot.
pub(super) const NO_SNAPSHOT: &str = "the job never completed a snapshot, so it starts again with empty state";

/// Makes the logs of a job without a snapshot start where its predecessor started. An option such as `latest` would
/// otherwise skip the records that have arrived since. A table whose range has been edited is left alone.
pub(super) fn repeat_start(predecessor: &JobRecord, graph: &JobGraph, sources: &mut [SourceRecord]) {
    for source in sources {
        let Some(new_table) = table(graph, &source.uid) else { continue };
        let olds = predecessor.sources.iter().filter_map(|old| Some((old, table(&predecessor.graph, &old.uid)?)));
        // A table that has been renamed in the script has another uid.
        let same =
            olds.filter(|(old, old_table)| old.uid == source.uid || old_table.has_identity_options_of(new_table));
        let Some((old, old_table)) = same.max_by_key(|(old, _)| old.uid == source.uid) else { continue };
        let table = new_table;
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
    table.options.iter().filter(|(key, _)| table.effect(key) == OptionEffect::Range && table.non_default(key).is_some())
}

/// Returns the operators of `old` that feed none of the sinks that `new` continues. Dead letters are not results.
pub(super) fn removed_operators(old: &JobGraph, new: &JobGraph) -> BTreeSet<OperatorUid> {
    let dead_letters = old.dead_letter_operators();
    let is_continued = |sink: &&Operator| {
        matches!(sink.spec, OperatorSpec::Sink(_))
            && !dead_letters.contains(&sink.id)
            && new.operators.iter().any(|operator| operator.uid == sink.uid)
    };
    let needed = old.operators.iter().filter(is_continued).flat_map(|sink| old.ending_in(sink.id));
    let needed: BTreeSet<_> = needed.map(|operator| operator.id).collect();
    let removed = old.operators.iter().filter(|operator| !needed.contains(&operator.id));
    removed.filter_map(|operator| operator.uid.clone()).collect()
}

/// Rejects a script whose state cannot be restored, or whose results would differ from those of a run from the start.
pub(super) fn check_exact(restored: &Planned, unfilled_sinks: &BTreeSet<String>) -> Result<()> {
    if !restored.plan.dropped.is_empty() {
        return restored.plan.check().map_err(|error| {
            let hint = format!("--from-now keeps all compatible state. {}", error.hint.as_deref().unwrap_or_default());
            error.with_hint(hint)
        });
    }
    let is_retyped = |change: &ColumnChange| matches!(change, ColumnChange::Retyped { .. });
    let mut tables = restored.plan.operators.iter().flat_map(|operator| &operator.tables);
    let has_retyped_state = tables.any(|table| table.changes.iter().any(is_retyped));
    restored.plan.check().map_err(|error| match error.code {
        Code::FailedPrecondition if has_retyped_state => error.with_hint(RECOMPUTE_HINT),
        _ => error,
    })?;
    let mut differences = restored.differences.clone();
    differences.extend(unfilled_sinks.iter().map(|table| unfilled_warning(table)));
    if differences.is_empty() {
        return Ok(());
    }
    let hint = if restored.differences.is_empty() {
        "If the table has the earlier rows at another address, or does not need them, add --from-now. To fill it, run \
         `weir update JOB SCRIPT --resume`."
            .to_owned()
    } else {
        format!("{RECOMPUTE_HINT} To apply the edit only to new rows, add --from-now.")
    };
    Err(Error::new(Code::FailedPrecondition, "the job's state and results do not fit the new script")
        .with_detail(differences.join("\n"))
        .with_hint(hint))
}

/// Rejects an edit that would retract rows which the state of an operator, or a changelog, has never had.
pub(crate) fn check_retractions(graph: &JobGraph, snapshot: &OpenedSnapshot) -> Result<()> {
    let Some(comparison) = &snapshot.comparison else { return Ok(()) };
    let is_continued = |operator: &Operator| {
        let compared = operator.uid.as_ref().and_then(|uid| comparison.operator(uid));
        compared.is_some_and(|compared| compared.from.is_some())
    };
    let lacks_rows = |sink: &Operator| {
        let is_new = sink.spec.table().is_some_and(|(table, _)| snapshot.unfilled_sinks.contains(table));
        is_new || !snapshot.plan.as_ref().is_some_and(|old| retracts_old_rows(old, graph, sink, is_continued))
    };
    let mut changelogs = uncorrected_sinks(graph, snapshot).filter(|(sink, _)| is_changelog(sink));
    if let Some((sink, reason)) = changelogs.find(|(sink, _)| lacks_rows(sink)) {
        let message = format!("{} is a changelog, and would receive retractions of rows that it lacks", sink.name);
        return Err(Error::new(Code::FailedPrecondition, message).with_detail(reason).with_hint(REBUILD_HINT));
    }
    for operator in graph.operators.iter().filter(|operator| operator.spec.table().is_none()) {
        let compared = operator.uid.as_ref().and_then(|uid| comparison.operator(uid));
        if let Some(StateVerdict::Rebuilt { reason }) = compared.map(|compared| &compared.state)
            && graph.inputs(operator.id).any(|edge| !graph.changelog(edge.from).is_inserts())
        {
            let message = format!("{} has updating input, so it cannot apply the edit only to new rows", operator.name);
            return Err(Error::new(Code::FailedPrecondition, message).with_detail(reason).with_hint(REBUILD_HINT));
        }
    }
    Ok(())
}

fn is_changelog(sink: &Operator) -> bool {
    sink.spec.table().is_some_and(|(_, table)| table.takes() == Takes::All)
}

/// Returns the updating sinks whose tables differ from the results in the restored state, each with the reason.
fn uncorrected_sinks<'a>(
    graph: &'a JobGraph,
    snapshot: &'a OpenedSnapshot,
) -> impl Iterator<Item = (&'a Operator, &'a str)> {
    graph.operators.iter().filter_map(move |operator| {
        let OperatorSpec::Sink(sink) = &operator.spec else { return None };
        if graph.changelog(operator.id).is_inserts() || sink.connector.kind.descriptor().storage != SinkStorage::Stored
        {
            return None;
        }
        if snapshot.unfilled_sinks.contains(&sink.table) {
            return Some((operator, "the table is new"));
        }
        let compared = snapshot.comparison.as_ref()?.operator(operator.uid.as_ref()?)?;
        Some((operator, compared.changed_results.as_deref().filter(|_| compared.from.is_some())?))
    })
}

/// Returns the state and the sinks that lack the effect of an edit, so that a later update can repair them.
pub(super) fn partial_results(graph: &JobGraph, snapshot: &OpenedSnapshot) -> Vec<PartialResult> {
    let Some(comparison) = &snapshot.comparison else { return Vec::new() };
    let result = |operator: &Operator, detail: &str, has_known_keys: bool| {
        let uid = operator.uid.clone()?;
        Some(PartialResult { uid, detail: detail.to_owned(), update: 0, since: Some(now()), has_known_keys })
    };
    let compared = |operator: &Operator| comparison.operator(operator.uid.as_ref()?);
    let of_state = |operator: &Operator| match &compared(operator)?.state {
        StateVerdict::Partial { changes } => result(operator, &changes.join("; "), false),
        StateVerdict::Rebuilt { reason } => result(operator, reason, false),
        StateVerdict::Kept | StateVerdict::Migrated { .. } => None,
    };
    let stateful = graph.operators.iter().filter(|operator| operator.spec.table().is_none());
    let mut partial: Vec<_> = stateful.filter_map(of_state).collect();
    let has_exact_state = partial.is_empty();
    partial.extend(uncorrected_sinks(graph, snapshot).filter_map(|(sink, reason)| {
        let is_new = sink.spec.table().is_some_and(|(table, _)| snapshot.unfilled_sinks.contains(table));
        let has_same_keys = has_exact_state && compared(sink).is_some_and(|compared| compared.has_same_keys);
        result(sink, &format!("earlier results are missing or outdated, because {reason}"), is_new || has_same_keys)
    }));
    partial
}

/// Returns the sinks that an update may have written before its cluster was lost, and that only that cluster could repair.
pub(super) fn exposed_sinks(snapshot: &Manifest) -> Vec<PartialResult> {
    let detail = "the table may hold rows of an update that was in progress when the cluster was lost; `weir update` \
        with the same script rewrites the current results";
    let mark = |uid: &String| PartialResult {
        uid: uid.clone(),
        detail: detail.to_owned(),
        update: 0,
        since: Some(now()),
        has_known_keys: false,
    };
    snapshot.job_context.iter().flat_map(|context| &context.exposed_sinks).map(mark).collect()
}

/// Rejects another primary key for a table that has rows under the old one.
pub(super) fn check_keys(graph: &JobGraph, snapshot: &OpenedSnapshot) -> Result<()> {
    let key = |operator: &Operator| match &operator.spec {
        OperatorSpec::Sink(sink) => {
            sink.primary_key.iter().map(|column| operator.schema.field(*column).name().clone()).collect()
        }
        _ => BTreeSet::new(),
    };
    for (sink, _) in uncorrected_sinks(graph, snapshot) {
        let old = snapshot.plan.iter().flat_map(|plan| &plan.operators).find(|old| old.uid == sink.uid);
        if old.map(key).is_some_and(|old| !old.is_empty() && old != key(sink)) {
            let message = format!("{} has another primary key, so its old rows would never be replaced", sink.name);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint("Write to a new table."));
        }
    }
    Ok(())
}

/// Describes the results that are already partial, for example because a suspension has interrupted an update.
pub(super) fn inherited_warnings(state: &State, predecessor: &JobId) -> Vec<String> {
    let job = state.jobs.get(predecessor);
    job.map(|job| super::updates::partial_warnings(&job.graph, &output_history(state, job))).unwrap_or_default()
}

/// Rejects the checkpoint of an imported job if a sink has lost its record of the checkpoint's transactions.
pub(super) async fn check_imported_output(store: &StoreClient, graph: &JobGraph, snapshot: &Manifest) -> Result<()> {
    if snapshot.kind != SnapshotKind::Checkpoint || graph.options.other.contains_key(IGNORE_LOST_OUTPUT) {
        return Ok(());
    }
    let transactions = SinkTransaction::in_snapshot(&snapshot.operators);
    let Some(reason) = output::unconfirmed_output(store, graph, &transactions).await else { return Ok(()) };
    let error = Error::new(Code::OutputLost, "the output of the job's last checkpoint cannot be confirmed");
    Err(error.with_detail(reason).with_hint(format!(
        "If the job had been suspended or had failed before its cluster was lost, or if you accept the loss, resume it \
         with its script and -D{IGNORE_LOST_OUTPUT}=true."
    )))
}

/// Returns a warning if a snapshot's event time has ended.
pub(super) fn drain_warning(graph: &JobGraph, snapshot: &[OperatorSnapshot]) -> Option<String> {
    let has_ended = |uid: &str| snapshot.iter().any(|part| part.uid == uid && part.watermark_ms == i64::MAX);
    let mut timed = graph.operators.iter().filter(|operator| operator.spec.uses_event_time());
    let operator = timed.find(|operator| operator.uid.as_deref().is_some_and(has_ended))?;
    Some(format!("{} was drained, so new rows can give a second result for a time that it has emitted", operator.name))
}
