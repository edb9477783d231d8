//! Lets an edit from now on correct and fill tables from state with a TTL, which has only the results that have not expired.
//!
//! Invariant: a table loses a result only because of the edit, and never because the new version's state for it has expired.
//! Both versions are therefore compared at the same stored rows, unless the new one has replayed all of its input.

use std::collections::BTreeSet;

use weir_types::graph::{JobGraph, Operator, OperatorSpec, RowChanges};
use weir_types::update::ResultPath;

use super::UpdateInput;
use super::operators::{is_materializer, uid, upstream};
use super::results::{Origins, have_same_operators};
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sinks::check_no_empty_state;
use super::steps::UNEXPIRED_SINK;

/// The old and the new results of the statements that write one table.
pub(super) struct UnexpiredResults {
    pub(super) old: Vec<ResultPath>,
    pub(super) new: Vec<ResultPath>,
    /// Whether the new results can have keys whose old results have expired, so that a correction cannot be reversed.
    pub(super) are_rebuilt: bool,
}

impl UnexpiredResults {
    /// Returns `None` if the results cannot be compared. The rebuild of `next` must be settled.
    pub(super) fn of(input: &UpdateInput<'_>, next: &Branch, old: &[Sink<'_>], new: &[Sink<'_>]) -> Option<Self> {
        if !input.accepts_partial() {
            return None;
        }
        let is_changelog = old.iter().chain(new).any(|sink| sink.needs_old_rows());
        let new_paths = new_paths(input, Origins::Unexpired, new)?;
        let are_rebuilt = feeders(input, new).any(|feeder| next.rebuilt.contains(&feeder.id));
        let old_paths = if old.is_empty() {
            Vec::new()
        } else if old.iter().any(|sink| may_lack_results(input, *sink))
            || new.iter().any(|sink| check_no_empty_state(input, *sink).is_err())
        {
            return None;
        } else if is_changelog && !next.rebuilt.is_empty() {
            // A result that has expired in the old version, but not in its shadow, would be written a second time.
            return None;
        } else if are_rebuilt {
            paths_before_rebuild(input, next, old, new)?
        } else {
            old_paths(input, Origins::Unexpired, old).filter(|paths| have_same_rows(input, paths, &new_paths))?
        };
        let old_graph = &input.job.graph;
        if expiring_origins(old_graph, &old_paths).any(|origin| misstates_results(origin, is_changelog)) {
            return None;
        }
        // The table must have an expired result in the form in which the new version retracts it.
        let may_retract_others = is_changelog
            && expiring_origins(input.graph, &new_paths).any(retracts_expired_results)
            && !have_same_operators((old_graph, &old_paths), (input.graph, &new_paths));
        (!may_retract_others).then_some(Self { old: old_paths, new: new_paths, are_rebuilt })
    }
}

fn old_paths(input: &UpdateInput<'_>, origins: Origins, sinks: &[Sink<'_>]) -> Option<Vec<ResultPath>> {
    Some(sinks.iter().map(|sink| origins.old_paths(input, sink.operator)).collect::<Option<Vec<_>>>()?.concat())
}

fn new_paths(input: &UpdateInput<'_>, origins: Origins, sinks: &[Sink<'_>]) -> Option<Vec<ResultPath>> {
    Some(sinks.iter().map(|sink| origins.new_paths(input.graph, sink.operator)).collect::<Option<Vec<_>>>()?.concat())
}

fn feeders<'a>(input: &UpdateInput<'a>, new: &[Sink<'_>]) -> impl Iterator<Item = &'a Operator> {
    let graph = input.graph;
    new.iter().flat_map(move |sink| upstream(graph, sink.operator.id, |_| false))
}

fn expiring_origins<'a>(graph: &'a JobGraph, paths: &[ResultPath]) -> impl Iterator<Item = &'a Operator> {
    paths.iter().filter_map(|path| graph.operator(path.origin)).filter(|origin| graph.has_ttl(origin))
}

/// Returns the paths to old results that a rebuild produces again, unless the edit removes them.
fn paths_before_rebuild(
    input: &UpdateInput<'_>,
    next: &Branch,
    old: &[Sink<'_>],
    new: &[Sink<'_>],
) -> Option<Vec<ResultPath>> {
    let expiring = feeders(input, new).filter(|feeder| input.graph.has_ttl(feeder));
    let (rebuilt, kept): (Vec<_>, Vec<_>) = expiring.partition(|feeder| next.rebuilt.contains(&feeder.id));
    let is_replayed = kept.is_empty() && feeders(input, new).all(|feeder| !next.kept_inputs.contains_key(&feeder.id));
    if is_replayed {
        return old_paths(input, Origins::Unexpired, old);
    }
    // The old materializer can have results for longer than the state that fills the new one.
    let filling = new_paths(input, Origins::BeforeMaterializers, new)?;
    let is_filled =
        rebuilt.into_iter().all(is_materializer) && filling.iter().all(|path| !next.rebuilt.contains(&path.origin));
    old_paths(input, Origins::BeforeMaterializers, old)
        .filter(|paths| is_filled && have_same_rows(input, paths, &filling))
}

/// Returns whether an earlier update may have left a changelog uncorrected, which it does only if the results are inserts.
fn may_lack_results(input: &UpdateInput<'_>, old: Sink<'_>) -> bool {
    old.needs_old_rows()
        && input.job.graph.changelog(old.operator.id).is_inserts()
        && input.partial_results(old.uid()).any(|partial| partial.detail != UNEXPIRED_SINK)
}

/// Returns whether the new origins with a TTL continue the state of the old ones, and let it expire at the same times.
fn have_same_rows(input: &UpdateInput<'_>, old: &[ResultPath], new: &[ResultPath]) -> bool {
    let old_graph = &input.job.graph;
    let before = expiring_origins(old_graph, old).map(|origin| Some((uid(origin), old_graph.input_ttls_ms(origin))));
    let after = expiring_origins(input.graph, new).map(|origin| {
        let migration = input.comparison.operator(uid(origin))?.migration.as_ref()?;
        let mut ttls_ms = input.graph.input_ttls_ms(origin);
        if matches!(origin.spec, OperatorSpec::Join(_)) && migration.tables.iter().any(|table| table.from != table.to) {
            ttls_ms.reverse();
        }
        Some((migration.from.as_deref()?, ttls_ms))
    });
    before.collect::<BTreeSet<_>>() == after.collect()
}

/// Returns whether a correction could harm a table because an expiry has changed the ranks of rows, which emits nothing.
/// An upsert table tolerates a row that it has never received, unless that row takes the key of an expired one.
fn misstates_results(origin: &Operator, is_changelog: bool) -> bool {
    let OperatorSpec::Rank(rank) = &origin.spec else { return false };
    let has_hidden_rows = rank.from > 1
        || (rank.input != RowChanges::Inserts && rank.to.is_some() && !rank.is_newest() && !rank.passes_all_rows());
    if rank.is_single() { has_hidden_rows } else { rank.rank_column || (has_hidden_rows && is_changelog) }
}

/// Returns whether the retraction of an expired input row can reach the operator's consumers.
fn retracts_expired_results(origin: &Operator) -> bool {
    match &origin.spec {
        OperatorSpec::Join(join) => join.retracts(),
        OperatorSpec::Rank(rank) => rank.is_newest() || rank.passes_all_rows(),
        _ => false,
    }
}
