//! Continues the previous version where an update has left it, so that a rollback needs only the input since then.
//!
//! State that must be rebuilt can start from the update's savepoint. A table whose stateless statement the update has
//! removed receives the results of the rows since the switch, if it is append-only or mirrors captured tables.
//!
//! Invariant: a source that is replayed from such a position feeds no operator that needs earlier rows.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::connector::{SinkStorage, TableIdentities, TableRelation};
use weir_types::graph::{JobGraph, Operator};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::update::{OutputHistory, PartialResult, ReplacedVersion, SavedState, ShadowRole};

use super::operators::{find, is_stateful, uid, upstream};
use super::results::is_correctable;
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::{record, scan};
use super::strategy::ReturningSinks;
use super::window_cuts::new_window;
use super::{UpdateInput, copies, obstacle};
use crate::metadata::JobRecord;

/// The positions from which sources are replayed, by the uid of the shadow.
pub(super) type ReplayStarts<'a> = BTreeMap<OperatorUid, &'a [SplitPosition]>;

/// Returns the facts about the version to which the update returns, if its sinks can continue.
fn target<'i>(input: &'i UpdateInput<'_>) -> Option<&'i ReplacedVersion> {
    let version = input.job.versions.history.current.number;
    let returns = input.strategy.returning_sinks != ReturningSinks::Unknown;
    input.output.previous.as_ref().filter(|previous| returns && previous.successor == version)
}

fn sources_of<'g>(graph: &'g JobGraph, sink: Sink<'_>) -> Vec<&'g Operator> {
    upstream(graph, sink.operator.id, |_| false).into_iter().filter(|feeder| scan(feeder).is_some()).collect()
}

fn sinks_of<'g>(graph: &'g JobGraph, source: &Operator) -> Vec<Sink<'g>> {
    let consumers = graph.downstream(source.id);
    Sink::all(graph).filter(|sink| consumers.iter().any(|consumer| consumer.id == sink.operator.id)).collect()
}

/// Returns whether an operator reads the log of a database.
fn is_captured(operator: &Operator) -> bool {
    scan(operator).is_some_and(|spec| {
        spec.connector.kind.descriptor().captures_changes && !spec.connector.kind.is_bounded(&spec.connector)
    })
}

/// Returns whether a sink writes the results of each row at once, and its input can be read from an earlier position.
fn is_stateless(graph: &JobGraph, sink: Sink<'_>) -> bool {
    let sources = sources_of(graph, sink);
    let is_replayable = !is_correctable(graph, sink.operator)
        && !sources.iter().any(|source| scan(source).is_some_and(copies::is_copyable));
    sink.storage() == SinkStorage::Stored
        && !upstream(graph, sink.operator.id, |_| false).into_iter().any(is_stateful)
        && (is_replayable || sources.into_iter().all(is_captured))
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

/// How a table obtains the rows that it has missed since its statement was removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resumption {
    /// Its sources have run on, and are replayed from the switch.
    Replay,
    /// Its sources were removed too, and continue where they stopped.
    FormerSources,
}

/// Returns how the returning statements of one table continue, or `None` if they cannot.
pub(super) fn resumption(input: &UpdateInput<'_>, sinks: &[Sink<'_>]) -> Option<Resumption> {
    let target = target(input)?;
    let is_interrupted = |sink: &Sink<'_>| {
        let identity = input.identities.of(&sink.spec.connector);
        is_stateless(input.graph, *sink)
            && target.interrupted_sinks.iter().any(|old| old.relation(&identity) == TableRelation::Same)
    };
    let of_source = |source: &Operator| {
        if is_captured(source) {
            return continues_capture(input, source).then_some(Resumption::FormerSources);
        }
        if find(&input.job.graph, uid(source)).is_some() {
            return Some(Resumption::Replay);
        }
        // A shadow of the source would pass the missed rows before the sink exists.
        let identity = input.identities.of(&scan(source)?.connector);
        let is_former =
            input.output.former_sources.iter().any(|former| former.table.relation(&identity) == TableRelation::Same);
        (is_former && !input.graph.downstream(source.id).into_iter().any(is_stateful))
            .then_some(Resumption::FormerSources)
    };
    let mut ways = sinks.iter().flat_map(|sink| sources_of(input.graph, *sink)).map(of_source);
    let first = ways.next()?;
    first.filter(|_| sinks.iter().all(is_interrupted) && ways.all(|way| way == first))
}

/// Returns the positions at which an update has left the captured tables that a rollback to `graph` can continue, provided
/// that their logs still have these positions.
pub fn interrupted_captures(
    job: &JobRecord,
    graph: &JobGraph,
    history: &OutputHistory,
    identities: &TableIdentities,
) -> Vec<SourcePositions> {
    let version = job.versions.history.current.number;
    let Some(target) = history.previous.as_ref().filter(|previous| previous.successor == version) else {
        return Vec::new();
    };
    let is_interrupted = |sink: Sink<'_>| {
        let table = &sink.spec.connector;
        is_stateless(graph, sink)
            && target.interrupted_sinks.iter().any(|old| old.relation(&identities.of(table)) == TableRelation::Same)
            && Sink::all(&job.graph)
                .all(|old| identities.relation(&old.spec.connector, table) == TableRelation::Different)
    };
    let positions = |source: &Operator| {
        let table = &scan(source)?.connector;
        let identity = identities.of(table);
        let former =
            history.former_sources.iter().rfind(|former| former.table.relation(&identity) == TableRelation::Same)?;
        let can_continue = former.splits.iter().all(|split| table.kind.is_copied(split))
            && sinks_of(graph, source).into_iter().all(is_interrupted);
        can_continue.then(|| SourcePositions { uid: uid(source).to_owned(), splits: former.splits.clone() })
    };
    let removed =
        graph.operators.iter().filter(|source| is_captured(source) && find(&job.graph, uid(source)).is_none());
    removed.filter_map(positions).collect()
}

/// Returns whether a source is one of the [`interrupted_captures`], and so starts in its log instead of with a copy.
pub(super) fn continues_capture(input: &UpdateInput<'_>, source: &Operator) -> bool {
    let Some((spec, planned)) = scan(source).zip(record(input.sources, uid(source))) else { return false };
    is_captured(source)
        && find(&input.job.graph, uid(source)).is_none()
        && planned.splits.iter().any(|split| spec.connector.kind.is_copied(split))
}

/// Rejects a sink that needs a copy of a table which continues in its log.
pub(super) fn check_captures(input: &UpdateInput<'_>, sinks: &SinkPlan) -> Result<()> {
    for source in input.graph.operators.iter().filter(|source| continues_capture(input, source)) {
        for Sink { operator, .. } in sinks_of(input.graph, source) {
            if sinks.effect(operator.id) != SinkEffect::Resumed {
                return Err(obstacle(format!("{} cannot continue where the previous version left it", operator.name)));
            }
        }
    }
    Ok(())
}

/// Returns the shadow sources whose replay does not begin where the job began.
pub(super) fn replay_starts<'i>(input: &'i UpdateInput<'_>, next: &Branch) -> Result<ReplayStarts<'i>> {
    let Some(target) = target(input) else { return Ok(ReplayStarts::new()) };
    let mut starts = ReplayStarts::new();
    for source in input.graph.operators.iter().filter(|operator| scan(operator).is_some()) {
        let is_unchanged =
            scan(source).zip(find(&input.job.graph, uid(source)).and_then(scan)).is_some_and(|(new, old)| {
                !copies::is_copyable(new)
                    && input.identities.relation(&old.connector, &new.connector) == TableRelation::Same
            });
        // The savepoint also has the positions of a log that the update has removed.
        let has_returned = find(&input.job.graph, uid(source)).is_none()
            && record(input.sources, uid(source)).is_some_and(|planned| !planned.has_listing_split())
            && scan(source).is_some_and(|spec| !copies::is_copyable(spec));
        for consumer in input.graph.downstream(source.id) {
            let (role, positions) = match &input.strategy.savepoint {
                _ if next.resumed.contains(&consumer.id) => (ShadowRole::Missed, &target.positions),
                Some(savepoint) if next.rebuilt.contains(&consumer.id) => (ShadowRole::Replay, &savepoint.sources),
                _ => continue,
            };
            let Some(known) = positions.iter().find(|known| (is_unchanged || has_returned) && known.uid == uid(source))
            else {
                return Err(obstacle(format!(
                    "{} cannot be read again from where the previous version left it",
                    source.name
                )));
            };
            starts.insert(role.uid(&known.uid), &known.splits);
        }
    }
    Ok(starts)
}

/// Returns the state that the rebuilt operators take from the savepoint, if the update uses one.
pub(super) fn saved_state(input: &UpdateInput<'_>, next: &Branch) -> Result<Option<SavedState>> {
    let Some(savepoint) = &input.strategy.savepoint else { return Ok(None) };
    let (_, previous) = input.job.previous_version()?;
    let is_usable = target(input).is_some_and(|target| !target.had_former_sources);
    let mut operators = BTreeSet::new();
    let is_saved = |operator: &&Operator| next.rebuilt.contains(&operator.id) && !next.resumed.contains(&operator.id);
    for operator in input.graph.operators.iter().filter(is_saved) {
        let saved = find(&previous.graph, uid(operator)).and_then(|saved| previous.graph.windows_of(saved));
        let has_cuts =
            new_window(input, operator).is_some() || saved.is_some_and(|saved| !saved.former_windows.is_empty());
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
