//! Changes the windows of an aggregation at a cut in event time, so that no row is lost or counted twice.
//!
//! The update is planned as if the aggregation kept its old windows, so it keeps its state and needs no past input. At the
//! switch, the leader chooses a cut after all rows in that state. The old definition yields the windows that end at or
//! before the cut, and the new one those that end after it. For example, hourly windows that become windows of ten minutes
//! at 11:45 are cut at 12:00.
//!
//! Invariant: no window of the new definition contains a row that was read before the switch, unless the row's timestamp
//! lies more than a day in the future.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::SinkStorage;
use weir_types::graph::{AggregateWindows, FormerWindow, JobGraph, Operator, WindowSpec};
use weir_types::ids::{OperatorId, OperatorUid};
use weir_types::migration::{Tolerance, stored_uid};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::time::Millis;
use weir_types::update::{PartialResult, ShadowRole, UpdateRecipe, WindowChange, WindowCuts};
use weir_types::{Code, Error, Result};

use super::operators::{find, uid, upstream};
use super::results::is_correctable;
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sinks::SinkPlan;
use super::{UpdateInput, obstacle};
use crate::metadata::UpdatePlan;

/// How far a row may be ahead of both the clock and the watermark, and still defer a cut.
const AHEAD_MS_MAX: i64 = 24 * 60 * 60 * 1000;
/// The longest distance between the common boundaries of two definitions, which is a century.
const PERIOD_MS_MAX: i128 = 36_525 * AHEAD_MS_MAX as i128;

/// The times `phase + n * period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Boundaries {
    period: i128,
    phase: i128,
}

impl Boundaries {
    /// Returns the times at which a definition can be cut, or `None` for sessions.
    fn of(window: WindowSpec) -> Option<Self> {
        let (period, phase) = match window {
            WindowSpec::Tumble { size_ms, offset_ms } | WindowSpec::Cumulate { size_ms, offset_ms, .. } => {
                (size_ms, offset_ms)
            }
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => (slide_ms, offset_ms.saturating_add(size_ms)),
            WindowSpec::Session { .. } => return None,
        };
        Some(Self { period: period.max(1).into(), phase: phase.into() })
    }

    /// Returns the boundaries that all fixed windows share, if there are any.
    fn common(windows: impl IntoIterator<Item = WindowSpec>) -> Option<Self> {
        windows.into_iter().filter_map(Self::of).try_fold(Self { period: 1, phase: 0 }, Self::intersect)
    }

    /// Applies the Chinese remainder theorem.
    fn intersect(self, other: Self) -> Option<Self> {
        let (divisor, inverse, _) = extended_gcd(self.period, other.period);
        let steps = other.period / divisor;
        let period = self.period * steps;
        let shift = other.phase - self.phase;
        if shift % divisor != 0 || period > PERIOD_MS_MAX {
            return None;
        }
        let step = ((shift / divisor).rem_euclid(steps) * inverse).rem_euclid(steps);
        Some(Self { period, phase: (self.phase + step * self.period).rem_euclid(period) })
    }

    fn at_or_after(self, time: i64) -> Option<i64> {
        let time = i128::from(time);
        (time + (self.phase - time).rem_euclid(self.period)).try_into().ok()
    }
}

/// Returns the greatest common divisor `d`, and `x` and `y` with `a * x + b * y = d`.
fn extended_gcd(a: i128, b: i128) -> (i128, i128, i128) {
    if b == 0 {
        return (a, 1, 0);
    }
    let (divisor, x, y) = extended_gcd(b, a % b);
    (divisor, y, x - a / b * y)
}

fn sinks_of<'g>(graph: &'g JobGraph, operator: &Operator) -> Vec<Sink<'g>> {
    let consumers = graph.downstream(operator.id);
    Sink::all(graph).filter(|sink| consumers.iter().any(|consumer| consumer.id == sink.operator.id)).collect()
}

/// Groups the window aggregations of `graph` by the sinks of `other` that they feed.
fn by_sinks<'g>(
    graph: &'g JobGraph,
    other: &JobGraph,
) -> BTreeMap<BTreeSet<&'g str>, Vec<(&'g Operator, AggregateWindows<'g>)>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for operator in &graph.operators {
        let Some(windows) = graph.windows_of(operator) else { continue };
        let sinks = sinks_of(graph, operator).into_iter().map(Sink::uid);
        let sinks: BTreeSet<_> = sinks.filter(|sink| find(other, sink).is_some()).collect();
        groups.entry(sinks).or_default().push((operator, windows));
    }
    groups.retain(|sinks, _| !sinks.is_empty());
    groups
}

/// Gives the aggregations of `new` that need a cut the windows that they have in `old`, and returns their new windows.
///
/// The comparison of the graphs checks the state and the sinks afterwards, so a wrong pairing cannot cause wrong rows.
pub fn defer_window_changes(old: &JobGraph, new: &mut JobGraph, tolerance: Tolerance) -> Vec<WindowChange> {
    // The stored plan of a rollback has the cuts of its own time.
    new.inherit_former_windows(old, |_| None);
    let old_groups = by_sinks(old, new);
    let mut deferred = Vec::new();
    let mut changes: Vec<(BTreeSet<&str>, WindowChange)> = Vec::new();
    for (sinks, after) in by_sinks(new, old) {
        let Some(before) = old_groups.get(&sinks).filter(|before| before.len() == after.len()) else { continue };
        // An exact update replaces the closed windows of an updating sink too.
        let keeps_rows = |sink: Sink<'_>| {
            sinks.contains(sink.uid())
                && sink.storage() != SinkStorage::Discarded
                && !is_correctable(new, sink.operator)
        };
        let is_reordered = |(_, own): &(_, AggregateWindows<'_>)| {
            let count =
                |all: &[(_, AggregateWindows<'_>)]| all.iter().filter(|(_, other)| other.window == own.window).count();
            count(before) == count(&after)
        };
        if after.iter().all(is_reordered) || !(tolerance == Tolerance::FromNow || Sink::all(new).any(keeps_rows)) {
            continue;
        }
        let mut change = WindowChange::new();
        for ((_, from), (operator, to)) in before.iter().zip(&after) {
            let kind = |of: &AggregateWindows<'_>| (of.window.slices_ms().is_some(), of.is_event_time, of.is_grouped);
            if from.window != to.window && kind(from) == kind(to) {
                change.insert(uid(operator).to_owned(), to.window);
                deferred.push((operator.id, from.window));
            }
        }
        // Windows that are joined or aggregated again must change at the same time.
        let mut sinks = sinks.clone();
        for (shared, other) in changes.extract_if(.., |(shared, _)| !shared.is_disjoint(&sinks)).collect::<Vec<_>>() {
            sinks.extend(shared);
            change.extend(other);
        }
        changes.push((sinks, change));
    }
    let changes = changes.into_iter().map(|(_, change)| change).filter(|change| !change.is_empty()).collect();
    for (id, window) in deferred {
        new.set_windows(id, window, Vec::new());
    }
    changes
}

/// Returns the window that an operator of the new graph receives at the switch, if it changes.
pub(super) fn new_window(input: &UpdateInput<'_>, operator: &Operator) -> Option<WindowSpec> {
    input.window_changes.iter().find_map(|change| change.get(uid(operator)).copied())
}

/// Returns the uid of the old operator whose state a new one keeps.
pub(super) fn origin<'i>(
    input: &'i UpdateInput<'_>,
    rebuilt: &BTreeSet<OperatorId>,
    operator: &Operator,
) -> Option<&'i OperatorUid> {
    if rebuilt.contains(&operator.id) {
        return None;
    }
    input.comparison.operator(uid(operator))?.from.as_ref()
}

/// Gives the aggregations that keep their state the cuts of earlier updates.
pub(super) fn inherit(input: &UpdateInput<'_>, graph: &mut JobGraph, rebuilt: &BTreeSet<OperatorId>) {
    graph.inherit_former_windows(&input.job.graph, |operator| origin(input, rebuilt, operator).cloned());
}

/// Returns whether an old aggregation may still emit windows from before its last cut.
fn awaits_cut(input: &UpdateInput<'_>, old: &Operator) -> bool {
    let in_event_time = input.job.graph.windows_of(old).filter(|windows| windows.is_event_time);
    let Some(last) = in_event_time.and_then(|windows| windows.former_windows.last()) else { return false };
    let of_sources = || {
        let feeders = upstream(&input.job.graph, old.id, |_| false);
        let histories = feeders.into_iter().filter_map(|feeder| input.histories.get(uid(feeder)));
        histories.flat_map(|history| history.positions.values()).map(|split| split.event_time_ms()).min()
    };
    input.time_index.event_time_ms(uid(old)).or_else(of_sources).is_none_or(|time| time < last.until_ms - 1)
}

/// Checks the edits of the aggregations that have a cut ahead of them, and adds the new cuts to the recipe.
pub(super) fn plan(
    input: &UpdateInput<'_>,
    next: &Branch,
    sinks: &mut SinkPlan,
    recipe: &mut UpdateRecipe,
) -> Result<()> {
    let old_graph = &input.job.graph;
    let origin_of = |operator: &Operator| find(old_graph, origin(input, &next.rebuilt, operator)?);
    for old in old_graph.operators.iter().filter(|old| awaits_cut(input, old)) {
        let has_successor =
            input.graph.operators.iter().any(|new| origin_of(new).is_some_and(|from| from.id == old.id));
        if !has_successor && sinks_of(old_graph, old).iter().any(|sink| find(input.graph, sink.uid()).is_some()) {
            return Err(obstacle(format!(
                "{} still has windows from before the last change of its windows; try again when they have closed",
                old.name
            )));
        }
    }
    for change in &input.window_changes {
        let operators: Vec<_> = change.keys().filter_map(|uid| find(input.graph, uid)).collect();
        let old_windows = operators.iter().filter_map(|operator| Some(input.graph.windows_of(operator)?.window));
        if Boundaries::common(old_windows.chain(change.values().copied())).is_none() {
            return Err(obstacle(format!(
                "the old and the new windows of {} never end at the same time, so its sinks would miss or repeat rows",
                operators.first().map_or("an aggregation", |operator| &operator.name)
            )));
        }
    }
    for operator in &input.graph.operators {
        let window = new_window(input, operator);
        if window.is_none() && !origin_of(operator).is_some_and(|old| awaits_cut(input, old)) {
            continue;
        }
        let fed = sinks_of(input.graph, operator);
        if let Some(detail) = inexactness(input, window, &fed) {
            if !input.accepts_partial() {
                return Err(obstacle(format!("{} changes its windows at a cut, and {detail}", operator.name)));
            }
            let uid = uid(operator).to_owned();
            recipe.output.partial.push(PartialResult {
                uid,
                detail,
                update: input.number,
                since: None,
                has_known_keys: false,
            });
        }
        if window.is_some() {
            fed.into_iter()
                .filter(|sink| !is_correctable(input.graph, sink.operator))
                .for_each(|sink| sinks.mark_continued(sink));
        }
    }
    recipe.window_changes.clone_from(&input.window_changes);
    recipe.ignores_distant_groups = input.accepts_partial();
    Ok(())
}

/// Returns why the results around a cut are those of neither version.
fn inexactness(input: &UpdateInput<'_>, window: Option<WindowSpec>, sinks: &[Sink<'_>]) -> Option<String> {
    if matches!(window, Some(WindowSpec::Session { .. })) {
        return Some("the rows before the switch keep the old gap".to_owned());
    }
    if let Some(sink) = sinks.iter().find(|sink| window.is_some() && is_correctable(input.graph, sink.operator)) {
        return Some(format!("{} keeps the old windows before the cut", sink.operator.name));
    }
    // An expression can depend on the length of the window, as a rate per minute does.
    let changed = sinks.iter().find(|sink| input.has_other_results(sink.uid()))?;
    Some(format!("the other edits of {} apply to the old windows before the cut too", changed.operator.name))
}

/// Chooses the cuts of an update that switches at the checkpoint with these `parts`.
///
/// # Errors
/// `FAILED_PRECONDITION` if a group would defer a cut far into the future.
pub(crate) fn choose_cuts(plan: &UpdatePlan, parts: &[OperatorSnapshot], now: Millis) -> Result<WindowCuts> {
    let graph = &plan.new.graph;
    let mut cuts = WindowCuts::new();
    for change in &plan.recipe.window_changes {
        let mut windows: Vec<WindowSpec> = change.values().copied().collect();
        let mut earliest = None;
        for (own, window) in change {
            let Some(operator) = find(graph, own) else { continue };
            let Some(old) = graph.windows_of(operator) else { continue };
            let stored = match plan.combined {
                Some(_) => Some(ShadowRole::Next.uid(own)),
                None => stored_uid(&graph.options.state_migrations, own).cloned(),
            };
            let parts: Vec<_> = parts.iter().filter(|part| Some(&part.uid) == stored.as_ref()).collect();
            if has_distant_group(old, &parts, now) && !plan.recipe.ignores_distant_groups {
                return Err(distant_group_error(operator));
            }
            windows.push(old.window);
            earliest = earliest.max(earliest_cut(old, *window, &parts, now));
        }
        let cut = earliest.and_then(|earliest| Boundaries::common(windows)?.at_or_after(earliest));
        cuts.extend(cut.into_iter().flat_map(|cut| change.keys().map(move |uid| (uid.clone(), cut))));
    }
    Ok(cuts)
}

fn distant_group_error(operator: &Operator) -> Error {
    let message = format!("{} has received a row from more than a day in the future", operator.name);
    Error::new(Code::FailedPrecondition, message)
        .with_detail("its windows could change only after event time has passed that row")
        .with_hint("Use --from-now. Such rows then stay in their old windows, even if they are updated or deleted.")
}

/// Returns the time before which all windows of an operator have closed.
fn closed_until(parts: &[&OperatorSnapshot]) -> Option<i64> {
    let times =
        parts.iter().flat_map(|part| part.released.iter().map(|released| released.until_ms).chain([part.watermark_ms]));
    times.filter(|time| ![i64::MIN, i64::MAX].contains(time)).max().map(|time| time + 1)
}

/// Returns the latest time at which a row can defer a cut.
fn plausible_until(parts: &[&OperatorSnapshot], now: Millis) -> i64 {
    closed_until(parts).max(i64::try_from(now.0).ok()).unwrap_or(i64::MAX).saturating_add(AHEAD_MS_MAX)
}

/// Returns the latest end that the window of a plausible row can have.
fn plausible_end(old: AggregateWindows<'_>, parts: &[&OperatorSnapshot], now: Millis) -> i64 {
    let length_ms = |window: WindowSpec| match window {
        WindowSpec::Tumble { size_ms, .. } | WindowSpec::Hop { size_ms, .. } | WindowSpec::Cumulate { size_ms, .. } => {
            size_ms
        }
        WindowSpec::Session { .. } => 0,
    };
    let lengths = old.former_windows.iter().map(|former| length_ms(former.window));
    plausible_until(parts, now).saturating_add(lengths.fold(length_ms(old.window), i64::max))
}

/// Returns whether a row that is not plausible has created a group. Unlike a slice, it cannot become part of a new window.
fn has_distant_group(old: AggregateWindows<'_>, parts: &[&OperatorSnapshot], now: Millis) -> bool {
    parts.iter().any(|part| part.latest_window_end_ms > Some(plausible_end(old, parts, now)))
}

/// Returns the earliest time after which all windows of the definition `new` follow the rows that an operator has seen.
fn earliest_cut(old: AggregateWindows<'_>, new: WindowSpec, parts: &[&OperatorSnapshot], now: Millis) -> Option<i64> {
    old.window.slices_ms()?;
    let plausible = plausible_until(parts, now);
    let slice_end = |start: i64| {
        let former = old.former_windows.iter().find(|former| former.until_ms > start);
        let (size_ms, _) = former.map_or(old.window, |former| former.window).slices_ms()?;
        Some(start.min(plausible).saturating_add(size_ms))
    };
    let files = parts.iter().flat_map(|part| &part.files);
    let sliced = files.filter_map(|file| slice_end(file.segments?.last)).max();
    let last_cut = old.former_windows.last().map(|former| former.until_ms);
    let latest_end = parts.iter().filter_map(|part| part.latest_window_end_ms).max();
    let latest_end = latest_end.map(|end| end.min(plausible_end(old, parts, now)));
    // The rows of the latest hopping window lie in its first slide.
    let grouped =
        latest_end.map(|end| if Some(end) > last_cut { end.saturating_sub(overlap_ms(old.window)) } else { end });
    let seen = sliced.max(grouped).max(closed_until(parts));
    seen.map(|seen| seen.saturating_add(overlap_ms(new))).max(latest_end).max(last_cut)
}

/// Returns how long before a boundary the first window that ends after it begins.
fn overlap_ms(window: WindowSpec) -> i64 {
    match window {
        WindowSpec::Hop { size_ms, slide_ms, .. } => size_ms - slide_ms,
        _ => 0,
    }
}

/// Gives the aggregations of a job that switches their new windows.
pub(crate) fn apply_cuts(graph: &mut JobGraph, changes: &[WindowChange], cuts: &WindowCuts) {
    for (uid, window) in changes.iter().flatten() {
        let Some((id, old)) = find(graph, uid).and_then(|operator| Some((operator.id, graph.windows_of(operator)?)))
        else {
            continue;
        };
        let mut former = old.former_windows.to_vec();
        // Windows that an earlier update has defined may be replaced before they begin.
        let cut = cuts.get(uid).filter(|cut| former.last().is_none_or(|last| last.until_ms < **cut));
        if let Some(&until_ms) = cut.filter(|_| window.slices_ms().is_some()) {
            former.push(FormerWindow { window: old.window, until_ms });
        }
        graph.set_windows(id, *window, former);
    }
}

#[cfg(test)]
mod tests {
    use weir_types::snapshot::{Segments, StateFile};

    use super::*;

    const MINUTE: i64 = 60_000;

    fn tumble(minutes: i64, offset: i64) -> WindowSpec {
        WindowSpec::Tumble { size_ms: minutes * MINUTE, offset_ms: offset * MINUTE }
    }

    #[test]
    fn the_common_boundaries_are_those_that_both_definitions_have() {
        let all = || (1..=6).flat_map(|period| (-2..4).map(move |phase| Boundaries { period, phase }));
        let has = |of: Boundaries, time: i64| of.at_or_after(time) == Some(time);
        for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
            let common = one.intersect(other);
            for time in -40..40 {
                assert_eq!(common.is_some_and(|common| has(common, time)), has(one, time) && has(other, time));
            }
        }
    }

    #[test]
    fn a_cut_follows_every_plausible_row_and_the_first_hopping_window_does_too() {
        let old =
            AggregateWindows { window: tumble(10, 0), former_windows: &[], is_event_time: true, is_grouped: false };
        let cut = |new: WindowSpec, watermark_ms: i64, slice: Option<i64>| {
            let segments = slice.map(|minute| Segments { first: 0, last: minute * MINUTE });
            let files = vec![StateFile { segments, ..StateFile::default() }];
            let part = OperatorSnapshot { watermark_ms, files, ..OperatorSnapshot::default() };
            let earliest = earliest_cut(old, new, &[&part], Millis(0))?;
            Some(Boundaries::common([old.window, new])?.at_or_after(earliest)? / MINUTE)
        };
        assert_eq!(cut(tumble(60, 0), 45 * MINUTE, Some(50)), Some(60));
        assert_eq!(cut(tumble(60, 0), 45 * MINUTE, Some(60)), Some(120));
        assert_eq!(cut(tumble(5, 0), 45 * MINUTE, None), Some(50));
        assert_eq!(cut(tumble(5, 0), i64::MIN, None), None);
        assert_eq!(cut(tumble(60, 0), i64::MIN, Some(1_000_000)), Some(25 * 60));
        assert_eq!(
            cut(WindowSpec::Hop { size_ms: 30 * MINUTE, slide_ms: 5 * MINUTE, offset_ms: 0 }, 0, Some(40)),
            Some(80)
        );
        assert_eq!(Boundaries::common([tumble(10, 0), tumble(60, 5)]), None);
    }

    #[test]
    fn a_cut_follows_every_group_and_the_first_hopping_window_follows_their_rows() {
        let hop = |minutes: i64| WindowSpec::Hop { size_ms: minutes * MINUTE, slide_ms: 10 * MINUTE, offset_ms: 0 };
        let cut = |window, former_windows: &[FormerWindow], new, latest_end: Option<i64>| {
            let old = AggregateWindows { window, former_windows, is_event_time: true, is_grouped: true };
            let latest_window_end_ms = latest_end.map(|minute| minute * MINUTE);
            let part = OperatorSnapshot { watermark_ms: i64::MIN, latest_window_end_ms, ..OperatorSnapshot::default() };
            Some(Boundaries::common([window, new])?.at_or_after(earliest_cut(old, new, &[&part], Millis(0))?)? / MINUTE)
        };
        assert_eq!(cut(tumble(10, 0), &[], tumble(60, 0), None), None);
        assert_eq!(cut(tumble(10, 0), &[], tumble(60, 0), Some(70)), Some(120));
        assert_eq!(cut(tumble(10, 0), &[], tumble(5, 0), Some(1_000_000)), Some(24 * 60 + 10));
        assert_eq!(cut(tumble(10, 0), &[], hop(30), Some(50)), Some(70));
        assert_eq!(cut(hop(30), &[], tumble(10, 0), Some(70)), Some(70));
        assert_eq!(cut(hop(30), &[], hop(60), Some(70)), Some(100));
        let former = [FormerWindow { window: tumble(10, 0), until_ms: 70 * MINUTE }];
        assert_eq!(cut(hop(30), &former, hop(60), Some(50)), Some(100));
    }

    #[test]
    fn a_group_is_distant_if_its_rows_are_more_than_a_day_ahead_of_the_clock_and_the_watermark() {
        let is_distant = |window_days: i64, watermark_days: i64, end_days: i64| {
            let window = tumble(window_days * 24 * 60, 0);
            let old = AggregateWindows { window, former_windows: &[], is_event_time: true, is_grouped: true };
            let part = OperatorSnapshot {
                watermark_ms: watermark_days * AHEAD_MS_MAX,
                latest_window_end_ms: Some(end_days * AHEAD_MS_MAX),
                ..OperatorSnapshot::default()
            };
            has_distant_group(old, &[&part], Millis(0))
        };
        assert!(!is_distant(1, -5, 2) && is_distant(1, -5, 3));
        assert!(!is_distant(1, 10, 12) && is_distant(1, 10, 13));
        assert!(!is_distant(30, 0, 30) && is_distant(30, 0, 60));
    }
}
