//! Interprets the snapshots of a job that is being updated: how far the rebuild is, and how the next graph starts from one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::deployment::Restore;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorUid;
use weir_types::migration::stored_uid;
use weir_types::snapshot::{OperatorSnapshot, SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::update::{Handover, PathGraph, ShadowRole, SinkCorrection, UpdateRecipe, is_seeding};

use super::operators::{find, is_stateful, uid, upstream};
use super::{copies, has_reached, resync};
use crate::metadata::{JobRecord, State, UpdatePlan, UpdateState};
use crate::restore::{Prepared, lay_out};

fn splits<'a>(sources: &'a [SourcePositions], uid: &str) -> BTreeMap<&'a str, &'a SplitPosition> {
    let splits = sources.iter().filter(|source| source.uid == uid).flat_map(|source| &source.splits);
    splits.map(|split| (split.split.as_str(), split)).collect()
}

/// Returns whether every shadow source has read exactly the input of the old version, or has copied its table, and
/// whether every source has reached its goal.
pub(crate) fn is_caught_up(plan: &UpdatePlan, sources: &[SourcePositions]) -> bool {
    sources.iter().all(|source| {
        let own = splits(sources, &source.uid);
        let mut goals = plan.recipe.goals.iter().filter(|(uid, ..)| *uid == source.uid);
        let has_met_goals =
            goals.all(|(_, name, goal)| own.get(name.as_str()).is_some_and(|own| has_reached(own, *goal)));
        let Some((_, original)) = ShadowRole::parse(&source.uid) else { return has_met_goals };
        if let Some(kind) = plan.combined.as_ref().and_then(|combined| copies::connector(&combined.graph, &source.uid))
        {
            let is_halted = plan.combined.iter().filter_map(|both| find(&both.graph, original)).any(resync::is_halted);
            return own.values().all(|split| kind.is_copied(split))
                && (is_halted || splits(sources, original).values().all(|split| kind.is_copied(split)));
        }
        let follows = splits(sources, original)
            .into_iter()
            .all(|(name, old)| own.get(name).is_some_and(|own| own.offset == old.offset));
        follows && has_met_goals
    })
}

/// Returns whether both versions have closed the same windows. Idle splits can make them differ at equal positions.
pub(crate) fn has_equal_event_times(recipe: &UpdateRecipe, parts: &[OperatorSnapshot]) -> bool {
    let time =
        |uids: &[OperatorUid]| parts.iter().filter(|part| uids.contains(&part.uid)).map(|part| part.watermark_ms).max();
    recipe.event_times.iter().all(|[old, new]| time(old) == time(new))
}

/// Returns whether no row waits in a sort that the update removes. Idle splits can make one subtask of a window operator
/// close a window before the others.
pub(crate) fn are_removed_sorts_empty(recipe: &UpdateRecipe, parts: &[OperatorSnapshot]) -> bool {
    recipe.removed_sorts.iter().all(|(sort, windows)| {
        let closed = parts
            .iter()
            .filter(|part| windows.contains(&part.uid))
            .flat_map(|part| part.released.iter().map(|released| released.until_ms).chain([part.watermark_ms]));
        closed.max() <= parts.iter().filter(|part| part.uid == *sort).map(|part| part.watermark_ms).min()
    })
}

/// Returns the number of records that a rebuild has replayed and the number that it must replay, as of the newest snapshot.
pub fn progress(state: &State, job: &JobRecord) -> (u64, u64) {
    let positions = state.recovery_point(&job.id).map(|entry| entry.sources.as_slice()).unwrap_or_default();
    let mut read: u64 = 0;
    let mut total: u64 = 0;
    // The offsets of a copied table do not count records.
    for source in job.sources.iter().filter(|source| copies::connector(&job.graph, &source.uid).is_none()) {
        let Some((ShadowRole::Replay | ShadowRole::Past | ShadowRole::Missed, original)) =
            ShadowRole::parse(&source.uid)
        else {
            continue;
        };
        let both = [splits(positions, &source.uid), splits(positions, original)];
        for start in &source.splits {
            let [own, old] = both
                .each_ref()
                .map(|splits| splits.get(start.split.as_str()).map_or(0, |at| at.offset.saturating_sub(start.offset)));
            read = read.saturating_add(own);
            total = total.saturating_add(old.max(own));
        }
    }
    (read, total)
}

fn renamed(parts: &[OperatorSnapshot], from: &str, to: &str) -> Vec<OperatorSnapshot> {
    parts
        .iter()
        .filter(|part| part.uid == from)
        .map(|part| OperatorSnapshot { uid: to.to_owned(), ..part.clone() })
        .collect()
}

/// Prepares an attempt that starts from the checkpoint at which an update changed the job's graph, or from a later one whose
/// shadows are incomplete.
pub(crate) fn lay_out_handover(
    job: &JobRecord,
    plan: &UpdatePlan,
    mut restore: Restore,
    taken_at: Millis,
) -> Result<Prepared> {
    if is_seeding(&restore.operators) {
        restore.operators.retain(|part| ShadowRole::parse(&part.uid).is_none());
    }
    let parts = restore.operators.clone();
    let mut job = Cow::Borrowed(job);
    restore.migrations = job.graph.options.state_migrations.clone();
    let mut handover = Handover {
        previous: plan.old.graph.clone(),
        seeded_edges: Vec::new(),
        seeds_in_background: false,
        corrections: Vec::new(),
        abandoned: None,
        holds_sources: false,
        taken_at,
    };
    if job.update_state() == Some(UpdateState::Rebuilding) {
        handover.seeded_edges.clone_from(&plan.recipe.seeded_edges);
        handover.seeds_in_background = plan.recipe.seeds_in_background;
        if let Some(saved) = &plan.recipe.saved_state {
            let shadows = saved.operators.iter().map(|uid| ShadowRole::Next.uid(uid));
            restore.other_directories = shadows.map(|shadow| (shadow, saved.directory.clone())).collect();
        }
        for source in &plan.old.sources {
            restore.operators.extend(renamed(&parts, &source.uid, &ShadowRole::Next.uid(&source.uid)));
        }
    } else {
        handover.corrections.clone_from(&plan.recipe.corrections);
        handover.holds_sources = plan.recipe.holds_sources;
        if let Some(combined) = &plan.combined {
            handover.previous = combined.graph.clone();
            restore.operators = promote_shadows(&job.graph, &combined.graph, &parts);
        } else {
            handover.seeded_edges.clone_from(&plan.recipe.seeded_edges);
        }
        // The plan has removed the splits of the topics that a table no longer reads.
        for source in &job.sources {
            let names: BTreeSet<&String> = source.splits.iter().map(|split| &split.split).collect();
            for part in restore.operators.iter_mut().filter(|part| part.uid == source.uid) {
                part.splits.retain(|split| names.contains(&split.split));
            }
        }
        // The job's record keeps the start of a resumed split, because a later rebuild must replay all of it.
        for resumed in &plan.recipe.resumed {
            let positions = splits(&plan.recipe.resumed, &resumed.uid);
            let sources = job.to_mut().sources.iter_mut().filter(|source| source.uid == resumed.uid);
            for split in sources.flat_map(|source| &mut source.splits) {
                if let Some(position) = positions.get(split.split.as_str()) {
                    split.clone_from(position);
                }
            }
        }
    }
    let mut prepared = lay_out(&job, Some(restore), true)?;
    if let Some(restore) = &mut prepared.restore {
        restore.operators.extend(origin_state(&handover, PathGraph::Previous, &parts));
    }
    prepared.handover = Some(Box::new(handover));
    Ok(prepared)
}

/// Makes an attempt of the old version remove the rows of the abandoned version of `plan`. `parts` is the checkpoint of
/// the switch, which has the state of both.
pub(crate) fn add_undo(prepared: &mut Prepared, plan: &UpdatePlan, parts: &[OperatorSnapshot], taken_at: Millis) {
    let Some((undo, restore)) = plan.undo().zip(prepared.restore.as_mut()) else { return };
    if undo.corrections.is_empty() {
        return;
    }
    let handover = Handover {
        previous: plan.combined.as_ref().unwrap_or(&plan.old).graph.clone(),
        seeded_edges: Vec::new(),
        seeds_in_background: false,
        corrections: undo.corrections.clone(),
        abandoned: Some(plan.new.graph.clone()),
        holds_sources: false,
        taken_at,
    };
    let new_parts = plan
        .combined
        .as_ref()
        .map_or_else(|| parts.to_vec(), |combined| promote_shadows(&plan.new.graph, &combined.graph, parts));
    restore.operators.extend(origin_state(&handover, PathGraph::Previous, parts));
    restore.operators.extend(origin_state(&handover, PathGraph::Abandoned, &new_parts));
    for origin in origins(&handover, PathGraph::Abandoned) {
        if let Some(migration) = plan.new.graph.options.state_migrations.get(uid(origin)) {
            restore.migrations.insert(PathGraph::Abandoned.state_uid(uid(origin)), migration.clone());
        }
    }
    prepared.handover = Some(Box::new(handover));
}

/// Returns the operators of a graph other than the current one whose state the corrections read.
fn origins(handover: &Handover, graph: PathGraph) -> impl Iterator<Item = &Operator> {
    let operators = if graph == PathGraph::Previous { Some(&handover.previous) } else { handover.abandoned.as_ref() };
    operators.into_iter().flat_map(|graph| &graph.operators).filter(move |origin| {
        let mut paths = handover.corrections.iter().flat_map(SinkCorrection::paths);
        paths.any(|path| path.graph == graph && path.origin == origin.id)
    })
}

fn origin_state(handover: &Handover, graph: PathGraph, parts: &[OperatorSnapshot]) -> Vec<OperatorSnapshot> {
    origins(handover, graph).flat_map(|origin| renamed(parts, uid(origin), &graph.state_uid(uid(origin)))).collect()
}

/// Gives each operator of the new graph the state of its shadow in `combined`. An operator without a shadow keeps its own,
/// and so does a source that feeds such an operator.
fn promote_shadows(graph: &JobGraph, combined: &JobGraph, parts: &[OperatorSnapshot]) -> Vec<OperatorSnapshot> {
    let shadowed: BTreeSet<&str> =
        combined.operators.iter().filter_map(|shadow| Some(ShadowRole::parse(uid(shadow))?.1)).collect();
    let mut kept = BTreeSet::new();
    for operator in graph.operators.iter().filter(|operator| is_stateful(operator) && !shadowed.contains(uid(operator)))
    {
        kept.extend(operator.uid.as_ref().and_then(|uid| stored_uid(&graph.options.state_migrations, uid)));
        let sources = upstream(graph, operator.id, is_stateful).into_iter().filter(|feeder| feeder.spec.inputs() == 0);
        kept.extend(sources.filter_map(|source| source.uid.as_ref()));
    }
    let mut promoted: Vec<_> = parts.iter().filter(|part| kept.contains(&part.uid)).cloned().collect();
    for operator in &graph.operators {
        let Some(own) = &operator.uid else { continue };
        let candidates = match operator.spec {
            OperatorSpec::Source(_) if kept.contains(own) => continue,
            OperatorSpec::Source(_) => vec![ShadowRole::Replay.uid(own), ShadowRole::Next.uid(own), own.clone()],
            OperatorSpec::Sink(_) => vec![own.clone()],
            _ => vec![ShadowRole::Next.uid(own)],
        };
        promoted.extend(
            candidates.iter().map(|from| renamed(parts, from, own)).find(|found| !found.is_empty()).unwrap_or_default(),
        );
    }
    promoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sort_may_have_rows_while_one_subtask_of_its_producer_is_ahead() {
        let removed_sorts = BTreeMap::from([("sort".to_owned(), vec!["rank".to_owned()])]);
        let recipe = UpdateRecipe { removed_sorts, ..UpdateRecipe::default() };
        let is_empty = |times: [i64; 4]| {
            let part = |(uid, watermark_ms): (&str, i64)| OperatorSnapshot {
                uid: uid.to_owned(),
                watermark_ms,
                ..OperatorSnapshot::default()
            };
            let parts: Vec<_> = ["rank", "rank", "sort", "sort"].into_iter().zip(times).map(part).collect();
            are_removed_sorts_empty(&recipe, &parts)
        };
        assert_eq!([[9, 9, 9, 9], [19, 9, 9, 9], [19, 19, 19, 9]].map(is_empty), [true, false, false]);
    }
}
