//! Rejects the updates after which an append-only sink would receive past rows again, or never receive some.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::{Replay, SinkStorage, TableRelation};
use weir_types::graph::{JobGraph, JoinKind, Operator, OperatorSpec, OverMode, SourceSpec, TimeBounds};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::SplitPosition;
use weir_types::update::{ShadowRole, UpdateRecipe};
use weir_types::{Error, Result};

use super::operators::{find, uid, upstream};
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::scan;
use super::window_cuts::origin;
use super::{UpdateInput, listings, obstacle};
use crate::metadata::{JobVersion, SourceRecord};

/// Checks a sink that continues the output of `old` with other results.
pub(super) fn check(input: &UpdateInput<'_>, old: &Operator, new: &Operator) -> Result<()> {
    let old_graph = &input.job.graph;
    let name = &new.name;
    for before in input.job.sources.iter().filter(|source| reads(old_graph, old, source)) {
        for after in input.sources.iter().filter(|source| reads(input.graph, new, source)) {
            let table = &after.table;
            if before.uid == after.uid && is_delayed(old_graph, old, before) != is_delayed(input.graph, new, after) {
                return Err(obstacle(format!(
                    "only one version waits for the watermark of table {table}, so {name} would miss or repeat rows"
                )));
            }
            let is_replacement = !reads(input.graph, new, before) && find(old_graph, &after.uid).is_none();
            if is_replacement && shares_data(input, before, after) {
                return Err(obstacle(format!("table {table} would be read again, so {name} would repeat rows")));
            }
        }
    }
    if input.timings.get(uid(new)).is_some_and(|timing| timing.is_changed) {
        return Err(obstacle(format!(
            "the versions write their results at different event times, so {name} would miss or repeat rows"
        )));
    }
    for source in input.sources.iter().filter(|source| reads(old_graph, old, source) && reads(input.graph, new, source))
    {
        if awaited_partners(input, old_graph, old, source) != awaited_partners(input, input.graph, new, source) {
            return Err(obstacle(format!(
                "the versions join table {} with different tables, so {name} would miss or repeat the rows whose \
                 partner arrives after the switch",
                source.table
            )));
        }
    }
    Ok(())
}

/// Rejects a rebuild that would read a new operand of a `UNION ALL` before an append-only sink. The sink receives only the
/// results that follow the switch, so it would lack those of all the operand's earlier rows. An operand that a rollback
/// restores is new as well, because the sink has not received the rows that have arrived since its removal.
pub(super) fn check_added_operands(input: &UpdateInput<'_>, combined: &JobVersion, sinks: &SinkPlan) -> Result<()> {
    if input.accepts_partial() {
        return Ok(());
    }
    let old_graph = &input.job.graph;
    let is_added_and_shadowed = |source: &&Operator| {
        let is_shadow = |shadow: &SourceRecord| ShadowRole::parse(&shadow.uid).is_some_and(|(_, of)| of == uid(source));
        find(old_graph, uid(source)).is_none() && combined.sources.iter().any(is_shadow)
    };
    for Sink { operator: sink, .. } in Sink::all(input.graph).filter(|sink| sink.storage() != SinkStorage::Discarded) {
        let Some(old_sink) = find(old_graph, uid(sink)) else { continue };
        // The past rows of a joined table, or of a closed window, belong to results that have been written.
        let combines_rows = |operator: &Operator| matches!(operator.spec, OperatorSpec::Join(_)) || delays(operator);
        let mut operands = upstream(input.graph, sink.id, combines_rows);
        operands.retain(|operator| scan(operator).is_some());
        // A table that replaces all input of the sink is expected to have the rows that the sink has already received.
        let is_replacement = operands.len() == 1
            && input.job.sources.iter().all(|old| !reads(old_graph, old_sink, old) || !reads(input.graph, sink, old));
        if sinks.effect(sink.id) != SinkEffect::Continued || is_replacement {
            continue;
        }
        if let Some(SourceSpec { table, .. }) = operands.into_iter().filter(is_added_and_shadowed).find_map(scan) {
            return Err(obstacle(format!(
                "the rebuild would read the past rows of table {table} without writing their results to {}",
                sink.name
            )));
        }
    }
    Ok(())
}

/// Rejects the rebuild of an operator that would emit the unchanged results of a sink at other times. That happens if
/// another sink makes a shared window join wait for the end of its windows, or no longer does. Also rejects the removal
/// of an operator whose waiting rows would be lost, unless the switch can wait until it has none.
pub(super) fn check_kept_sinks(
    input: &UpdateInput<'_>,
    next: &Branch,
    sinks: &SinkPlan,
    recipe: &mut UpdateRecipe,
) -> Result<()> {
    for Sink { operator: sink, .. } in Sink::all(input.graph).filter(|sink| sink.storage() != SinkStorage::Discarded) {
        let is_retimed = input.timings.get(uid(sink)).is_some_and(|timing| timing.is_changed);
        if !is_retimed || sinks.effect(sink.id) != SinkEffect::Kept {
            continue;
        }
        let is_rebuilt = |operator: &&Operator| delays(operator) && next.rebuilt.contains(&operator.id);
        if let Some(rebuilt) = upstream(input.graph, sink.id, |_| false).into_iter().find(is_rebuilt) {
            return Err(retimed_obstacle(rebuilt, sink));
        }
        let old_graph = &input.job.graph;
        let Some(old_sink) = find(old_graph, uid(sink)) else { continue };
        let new = upstream(input.graph, sink.id, |_| false);
        let origins: Vec<_> = new.into_iter().filter_map(|operator| origin(input, &next.rebuilt, operator)).collect();
        let is_removed = |old: &&Operator| delays(old) && origins.iter().all(|origin| *origin != uid(old));
        for removed in upstream(old_graph, old_sink.id, |_| false).into_iter().filter(is_removed) {
            let windows = sorted_windows(old_graph, removed).ok_or_else(|| held_rows_obstacle(removed, sink))?;
            recipe.removed_sorts.insert(uid(removed).to_owned(), windows);
        }
    }
    Ok(())
}

/// Returns the producers of an operator that only sorts the results of closed windows. Such a sort is empty whenever its
/// watermark has caught up with theirs.
fn sorted_windows(graph: &JobGraph, sort: &Operator) -> Option<Vec<OperatorUid>> {
    let is_calc = |operator: &Operator| matches!(operator.spec, OperatorSpec::Calc(_));
    let emits_closed_windows = |producer: &&Operator| match &producer.spec {
        OperatorSpec::GroupAggregate(group) => group.window_end.is_some() && !group.emits_early,
        OperatorSpec::Rank(rank) => rank.window_end.is_some(),
        OperatorSpec::Join(join) => join.matches_at_window_end,
        _ => false,
    };
    let mut producers = upstream(graph, sort.id, |operator| !is_calc(operator));
    producers.retain(|operator| !is_calc(operator));
    let is_sort = matches!(&sort.spec, OperatorSpec::Over(over) if over.is_event_time_sort());
    (is_sort && producers.iter().all(emits_closed_windows))
        .then(|| producers.into_iter().map(|producer| uid(producer).to_owned()).collect())
}

fn held_rows_obstacle(removed: &Operator, sink: &Operator) -> Error {
    obstacle(format!(
        "{} would lose the rows that {} holds back; `weir stop --drain` writes them",
        sink.name, removed.name
    ))
}

fn retimed_obstacle(rebuilt: &Operator, sink: &Operator) -> Error {
    obstacle(format!(
        "{} writes its results at other event times, so {} would miss or repeat rows",
        rebuilt.name, sink.name
    ))
}

/// Rejects an edit from now on that would lose the rows which an old operator holds back, such as those of open windows, or
/// that would write past rows again.
pub(super) fn check_pending_results(
    input: &UpdateInput<'_>,
    next: &Branch,
    sinks: &SinkPlan,
    recipe: &UpdateRecipe,
) -> Result<()> {
    let old_graph = &input.job.graph;
    for Sink { operator: sink, .. } in Sink::all(input.graph).filter(|sink| sink.storage() != SinkStorage::Discarded) {
        let is_corrected = matches!(sinks.effect(sink.id), SinkEffect::Corrected | SinkEffect::Rewritten);
        let Some(old_sink) = find(old_graph, uid(sink)).filter(|_| input.accepts_partial() && !is_corrected) else {
            continue;
        };
        let mut waiting = upstream(input.graph, sink.id, |_| false);
        waiting.retain(|operator| delays(operator));
        let is_retimed = input.timings.get(uid(sink)).is_some_and(|timing| timing.is_changed);
        let is_rebuilt = |operator: &&Operator| next.rebuilt.contains(&operator.id);
        if is_retimed && let Some(rebuilt) = waiting.iter().copied().find(is_rebuilt) {
            return Err(retimed_obstacle(rebuilt, sink));
        }
        let origins: Vec<_> = waiting.iter().map(|operator| origin(input, &next.rebuilt, operator)).collect();
        let starts_empty = waiting.iter().zip(&origins).any(|(operator, from)| from.is_none() && !is_rebuilt(operator));
        let may_hold_rows = |old: &&Operator| delays(old) && !recipe.removed_sorts.contains_key(uid(old));
        for old in upstream(old_graph, old_sink.id, |_| false).into_iter().filter(may_hold_rows) {
            // The rows of a table that the sink no longer receives are not expected there.
            let is_still_read =
                |source: &SourceRecord| reads(old_graph, old, source) && reads(input.graph, sink, source);
            let is_dropped = is_retimed && input.sources.iter().any(is_still_read);
            if (starts_empty || is_dropped) && !origins.contains(&old.uid.as_ref()) {
                return Err(held_rows_obstacle(old, sink));
            }
        }
    }
    Ok(())
}

/// Returns the sources whose rows those of `source` wait for on their way to a sink, once for each join. A join emits a
/// result when its last row arrives, so the keys and the order of the joins do not affect that time.
fn awaited_partners<'g>(
    input: &UpdateInput<'_>,
    graph: &'g JobGraph,
    sink: &Operator,
    source: &SourceRecord,
) -> Vec<&'g str> {
    let mut partners = Vec::new();
    for join in upstream(graph, sink.id, |_| false) {
        if !matches!(join.spec, OperatorSpec::Join(_)) {
            continue;
        }
        let sides = [0, 1].map(|side| {
            let edges = graph.inputs(join.id).filter(|edge| edge.input == side);
            let feeders = edges
                .flat_map(|edge| upstream(graph, edge.from, |_| false).into_iter().chain(graph.operator(edge.from)));
            feeders.collect::<Vec<_>>()
        });
        let own_sides = (0..2).filter(|side| sides[*side].iter().any(|feeder| uid(feeder) == source.uid));
        let others = own_sides.flat_map(|side| sides[1 - side].iter().copied());
        partners.extend(others.filter(|other| has_future_rows(input, other)).map(uid).collect::<BTreeSet<_>>());
    }
    partners.sort_unstable();
    partners
}

/// Returns whether an operator is a source that can produce rows after the switch. A rebuild reads a new bounded table to
/// its end.
fn has_future_rows(input: &UpdateInput<'_>, operator: &Operator) -> bool {
    let Some(spec) = scan(operator) else { return false };
    let history = input.histories.get(uid(operator));
    !spec.connector.kind.is_bounded(&spec.connector)
        || history.is_some_and(|history| history.positions.values().any(|split| !split.finished))
}

/// Makes sure that both versions have emitted the same windows to a sink at the switch.
pub(super) fn align_event_time(
    input: &UpdateInput<'_>,
    sink: &Operator,
    is_corrected: bool,
    recipe: &mut UpdateRecipe,
) -> Result<()> {
    let old_graph = &input.job.graph;
    let Some(old_sink) = find(old_graph, uid(sink)) else { return Ok(()) };
    let old = upstream(old_graph, old_sink.id, |_| false);
    let new = upstream(input.graph, sink.id, |_| false);
    let old_timed: Vec<_> =
        old.iter().filter(|operator| operator.spec.is_timed()).map(|operator| uid(operator).to_owned()).collect();
    let new_timed: Vec<_> = new
        .iter()
        .filter(|operator| operator.spec.is_timed())
        .map(|operator| ShadowRole::Next.uid(uid(operator)))
        .collect();
    if old_timed.is_empty() || new_timed.is_empty() {
        return Ok(());
    }
    let clocks = |operators: &[&Operator]| -> BTreeMap<String, (String, Option<u64>)> {
        let clock = |operator: &&Operator| match &operator.spec {
            OperatorSpec::Source(source) => {
                let watermark = source.watermark.as_ref()?;
                Some((uid(operator).to_owned(), (watermark.expr.text.clone(), watermark.limits.max_ahead_ms)))
            }
            _ => None,
        };
        operators.iter().filter_map(clock).collect()
    };
    if clocks(&old) == clocks(&new) {
        recipe.event_times.push([old_timed, new_timed]);
    } else if !is_corrected {
        return Err(obstacle(format!("{} depends on other watermarks, so it would miss or repeat rows", sink.name)));
    }
    Ok(())
}

/// Returns whether an old and a new source may read the same records. Different paths can include the same files.
pub(super) fn shares_data(input: &UpdateInput<'_>, old: &SourceRecord, new: &SourceRecord) -> bool {
    let table = |graph, source: &SourceRecord| Some(find(graph, &source.uid)?.spec.table()?.1);
    let tables = table(&input.job.graph, old).zip(table(input.graph, new));
    if tables.is_some_and(|(old, new)| input.identities.relation(old, new) != TableRelation::Different) {
        return true;
    }
    // All tables of a database have the same log.
    let is_other_table = tables.is_some_and(|(old, new)| {
        new.kind.descriptor().replay == Replay::CurrentRows && !(old.kind == new.kind && new.kind.may_overlap(old, new))
    });
    let is_shared = |split: &SplitPosition| {
        old.splits.iter().any(|old| is_same(old, split) || listings::may_share_files(old, split))
    };
    !is_other_table && new.splits.iter().any(is_shared)
}

pub(super) fn reads(graph: &JobGraph, operator: &Operator, source: &SourceRecord) -> bool {
    upstream(graph, operator.id, |_| false).iter().any(|feeder| uid(feeder) == source.uid)
}

/// Returns whether an operator between a source and a sink holds rows back until the watermark passes them.
fn is_delayed(graph: &JobGraph, sink: &Operator, source: &SourceRecord) -> bool {
    upstream(graph, sink.id, |_| false).into_iter().any(|operator| delays(operator) && reads(graph, operator, source))
}

/// Returns whether an operator holds rows back until time has passed them.
fn delays(operator: &Operator) -> bool {
    match &operator.spec {
        OperatorSpec::Over(over) => matches!(over.mode, OverMode::EventTime),
        OperatorSpec::Join(join) if join.kind == JoinKind::Inner => {
            matches!(join.bounds, Some(TimeBounds::Window { .. } | TimeBounds::Version { .. }))
        }
        _ => operator.spec.is_timed(),
    }
}

/// Returns whether the splits of two tables belong to the same log, or to files with the same size and time.
pub(super) fn is_same(one: &SplitPosition, other: &SplitPosition) -> bool {
    (one.context.log_id.is_some() && one.context.log_id == other.context.log_id)
        || (!one.context.state.is_empty() && one.context.state == other.context.state)
}
