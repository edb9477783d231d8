//! Continues the previous version where an update has left it, so that a rollback needs only the input since then.
//!
//! State that must be rebuilt can start from the update's savepoint. An append-only table whose statement the update has
//! removed receives the results of the rows since the switch.
//!
//! Invariant: a source that is replayed from such a position feeds no operator that needs earlier rows.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::connector::{SinkStorage, TableRelation};
use weir_types::graph::{JobGraph, Operator};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::update::{PartialResult, ReplacedVersion, SavedState};

use super::operators::{downstream, find, is_stateful, uid, upstream};
use super::results::is_correctable;
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::scan;
use super::window_cuts::new_window;
use super::{UpdateInput, copies, obstacle};

/// The positions from which sources are replayed, by the uid of the source.
pub(super) type ReplayStarts<'a> = BTreeMap<&'a str, &'a [SplitPosition]>;

/// Returns the facts about the version to which the update returns, if it is a rollback.
fn target<'i>(input: &'i UpdateInput<'_>) -> Option<&'i ReplacedVersion> {
    let version = input.job.versions.history.current.number;
    input.output.previous.as_ref().filter(|previous| input.is_rollback && previous.successor == version)
}

fn sources_of<'g>(graph: &'g JobGraph, sink: Sink<'_>) -> Vec<&'g Operator> {
    upstream(graph, sink.operator.id, |_| false).into_iter().filter(|feeder| scan(feeder).is_some()).collect()
}

/// Returns whether a sink appends the results of each row at once, and its input can be read again.
fn is_stateless(graph: &JobGraph, sink: Sink<'_>) -> bool {
    let is_plain = |feeder: &&Operator| !is_stateful(feeder) && !scan(feeder).is_some_and(copies::is_copyable);
    sink.storage() == SinkStorage::Stored
        && !is_correctable(graph, sink.operator)
        && upstream(graph, sink.operator.id, |_| false).iter().all(is_plain)
}

/// Describes the running version for a later rollback.
pub(super) fn describe_replaced(input: &UpdateInput<'_>) -> ReplacedVersion {
    let old = &input.job.graph;
    let is_removed = |sink: &Sink<'_>| find(input.graph, sink.uid()).is_none() && is_stateless(old, *sink);
    let removed: Vec<_> = Sink::all(old).filter(is_removed).collect();
    let sources: BTreeSet<&str> = removed.iter().flat_map(|sink| sources_of(old, *sink)).map(uid).collect();
    ReplacedVersion {
        successor: input.job.versions.history.current.number.saturating_add(1),
        savepoint: None,
        had_former_sources: !input.output.former_sources.is_empty(),
        partial: input.output.partial.clone(),
        interrupted_sinks: removed.iter().map(|sink| input.identities.of(&sink.spec.connector)).collect(),
        positions: sources.into_iter().map(|uid| SourcePositions { uid: uid.to_owned(), splits: Vec::new() }).collect(),
    }
}

/// How an append-only table obtains the rows that it has missed since its statement was removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resumption {
    /// Its sources have run on, and are replayed from the switch.
    Replay,
    /// Its sources were removed too, and continue where they stopped.
    FormerSources,
}

/// Returns how the returning statements of one table continue, or `None` if they cannot.
pub(super) fn resumption(input: &UpdateInput<'_>, sinks: &[Sink<'_>]) -> Option<Resumption> {
    let target = target(input).filter(|_| !input.is_from_now())?;
    let is_interrupted = |sink: &Sink<'_>| {
        let identity = input.identities.of(&sink.spec.connector);
        is_stateless(input.graph, *sink)
            && target.interrupted_sinks.iter().any(|old| old.relation(&identity) == TableRelation::Same)
    };
    let of_source = |source: &Operator| {
        if find(&input.job.graph, uid(source)).is_some() {
            return Some(Resumption::Replay);
        }
        // A shadow of the source would pass the missed rows before the sink exists.
        let identity = input.identities.of(&scan(source)?.connector);
        let is_former =
            input.output.former_sources.iter().any(|former| former.table.relation(&identity) == TableRelation::Same);
        (is_former && !downstream(input.graph, source.id).into_iter().any(is_stateful))
            .then_some(Resumption::FormerSources)
    };
    let mut ways = sinks.iter().flat_map(|sink| sources_of(input.graph, *sink)).map(of_source);
    let first = ways.next()?;
    first.filter(|_| sinks.iter().all(is_interrupted) && ways.all(|way| way == first))
}

/// Returns the sources whose replay does not begin where the job began.
pub(super) fn replay_starts<'i>(
    input: &'i UpdateInput<'_>,
    next: &Branch,
    sinks: &SinkPlan,
) -> Result<ReplayStarts<'i>> {
    let Some(target) = target(input) else { return Ok(ReplayStarts::new()) };
    let is_resumed = |operator: &&Operator| sinks.effect(operator.id) == SinkEffect::Resumed;
    let mut starts = ReplayStarts::new();
    for source in input.graph.operators.iter().filter(|operator| scan(operator).is_some()) {
        let mut consumers = downstream(input.graph, source.id);
        consumers.retain(|consumer| next.rebuilt.contains(&consumer.id));
        let positions = match (&input.savepoint, consumers.iter().copied().find(is_resumed)) {
            (_, Some(sink)) if !consumers.iter().all(is_resumed) || input.savepoint.is_some() => {
                return Err(obstacle(format!("{} needs other past rows than the state that is rebuilt", sink.name)));
            }
            (_, Some(_)) => &target.positions,
            (Some(savepoint), None) if !consumers.is_empty() => &savepoint.sources,
            _ => continue,
        };
        let is_unchanged =
            scan(source).zip(find(&input.job.graph, uid(source)).and_then(scan)).is_some_and(|(new, old)| {
                !copies::is_copyable(new)
                    && input.identities.relation(&old.connector, &new.connector) == TableRelation::Same
            });
        let Some(known) = positions.iter().find(|known| is_unchanged && known.uid == uid(source)) else {
            return Err(obstacle(format!(
                "{} cannot be read again from where the previous version left it",
                source.name
            )));
        };
        starts.insert(&known.uid, &known.splits);
    }
    Ok(starts)
}

/// Returns the state that the rebuilt operators take from the savepoint, if the update uses one.
pub(super) fn saved_state(input: &UpdateInput<'_>, next: &Branch) -> Result<Option<SavedState>> {
    let Some(savepoint) = &input.savepoint else { return Ok(None) };
    let (_, previous) = input.job.previous_version()?;
    let is_usable = target(input).is_some_and(|target| !target.had_former_sources);
    let mut operators = BTreeSet::new();
    for operator in input.graph.operators.iter().filter(|operator| next.rebuilt.contains(&operator.id)) {
        let saved = find(&previous.graph, uid(operator)).and_then(Operator::window_aggregate);
        let has_cuts =
            new_window(input, operator).is_some() || saved.is_some_and(|spec| !spec.former_windows.is_empty());
        if !is_usable || has_cuts || next.collectors.contains(&operator.id) {
            return Err(obstacle(format!("savepoint {} lacks the past results of {}", savepoint.id, operator.name)));
        }
        operators.insert(uid(operator).to_owned());
    }
    Ok(Some(SavedState { savepoint: savepoint.id.clone(), directory: savepoint.directory.clone(), operators }))
}

/// Returns the partial results of the previous version that return with its state and its sinks.
pub(super) fn returning_partial_results(
    input: &UpdateInput<'_>,
    saved: Option<&SavedState>,
    sinks: &SinkPlan,
) -> Vec<PartialResult> {
    let returns = |uid: &OperatorUid| {
        saved.is_some_and(|saved| saved.operators.contains(uid))
            || find(input.graph, uid).is_some_and(|sink| sinks.effect(sink.id) == SinkEffect::Resumed)
    };
    target(input).iter().flat_map(|target| &target.partial).filter(|partial| returns(&partial.uid)).cloned().collect()
}
