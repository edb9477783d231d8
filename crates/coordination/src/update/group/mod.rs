//! Plans the update of a group of materialized tables.
//!
//! The sinks of these tables discard their rows, so nothing is corrected, and a rebuilt table need not repeat its past
//! results. The operators that are kept get no shadow. They send their current results to the rebuilt ones along seeded
//! edges: at the switch if these are few and no source must be read again, and otherwise in the combined graph.
//!
//! ```text
//! orders ──────────▶ totals (kept) ══seeded══▶ join (empty) ──▶ store (empty)
//! regions (replay) ──────────────────────────▶
//! ```
//!
//! Invariant: a new table reflects the input that is still available. An existing one loses no input, or the update is
//! rejected.

mod background;
mod extent;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::graph::{Edge, JobGraph, Operator, Output};
use weir_types::ids::OperatorId;
use weir_types::materialized::MaterializedTable;
use weir_types::migration::{StateMigration, StateMigrations, StateVerdict};
use weir_types::update::{Reversal, ShadowRole, UpdateRecipe};

use super::dead_letters::DeadLetterWriters;
use super::operators::{is_stateful, uid, upstream};
use super::shadow::Branch;
use super::sinks::SinkPlan;
use super::sources::{self, record, records_to_read, scan};
use super::{
    UpdateDesign, UpdateInput, backlog, continuation, copies, history, obstacle, resync, rollback, time_index,
    window_cuts,
};
use crate::metadata::{JobVersion, UpdateStep};
pub use background::StoredRowCounts;
pub(crate) use background::stored_rows;
use extent::{GroupTable, RebuildExtent, RenamedColumns, is_source};

/// The hint of a rejected update.
pub(super) const HINT: &str = "The tables are unchanged. To build a table from the input that is still available, drop it \
    and create it again. A table that reads only other materialized tables can always be altered.";

/// The hint of a rejected resync.
pub(super) const RESYNC_HINT: &str = "Drop the materialized tables that need the lost input, repeat the resync, and create \
    them again. A table that reads only other materialized tables can always be computed again.";

/// The way in which rebuilt operators obtain the rows of a source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feed {
    /// A shadow reads all input again.
    Complete,
    /// A shadow reads the input that is still available.
    Available,
    /// The source has no past rows, so they join it at its position.
    Current,
    /// The source is new, and the switch waits until a shadow has read its backlog.
    Awaited,
    /// The source is new, and can start at the switch.
    Added,
}

/// Returns whether this module plans the update. The edits of a group that keep inexact or saved state follow the general
/// rules.
pub(super) fn applies(input: &UpdateInput<'_>) -> bool {
    [&input.job.graph, input.graph].iter().all(|graph| graph.options.table_group.is_some())
        && !input.accepts_partial()
        && input.strategy.savepoint.is_none()
        && input.window_changes.is_empty()
}

pub(super) fn design(input: &UpdateInput<'_>) -> Result<UpdateDesign> {
    let mut extent = RebuildExtent::of(input, RenamedColumns::Accepted);
    let has_shadows = needs_shadows(input, &extent);
    if has_shadows {
        extent = RebuildExtent::of(input, RenamedColumns::Rejected);
    }
    let feeds = feeds(input, &extent);
    let mut next = Branch::new(input.graph, ShadowRole::Next);
    next.rebuilt = extent.operators().filter(|operator| is_stateful(operator)).map(|operator| operator.id).collect();
    let mut recipe = UpdateRecipe::default();
    let mut combined = None;
    if has_shadows {
        combined = Some(combine(input, &extent, &feeds, &mut next, &mut recipe)?);
        recipe.seeds_in_background = !recipe.seeded_edges.is_empty() && background::is_possible(&extent);
    } else {
        let is_seeded = |edge: &Edge| {
            extent.rebuilt.contains(&edge.to) && !extent.rebuilt.contains(&edge.from) && !feeds.contains_key(&edge.from)
        };
        recipe.seeded_edges =
            (0..).zip(&input.graph.edges).filter(|(_, edge)| is_seeded(edge)).map(|(at, _)| at).collect();
    }
    recipe.goals.extend(goals(input, &extent));
    let mut graph = input.graph.clone();
    graph.options.state_migrations = migrations(input, &extent, combined.is_some());
    time_index::set_clock_version(input, &mut graph);
    window_cuts::inherit(input, &mut graph, &next.rebuilt);
    let mut new = continuation::carry_over(input, graph)?;
    for source in
        new.sources.iter_mut().filter(|source| combined.is_none() && record(&input.job.sources, &source.uid).is_none())
    {
        source.backlog = backlog(input.graph, source, &input.extents);
    }
    recipe.output = history::extend(input, &[], &next, &SinkPlan::default());
    recipe.output.previous = Some(rollback::describe_replaced(input));
    let output = input.output.clone();
    recipe.reversal =
        Some(Reversal { sql: input.job.sql.clone(), explain: input.job.plan.clone(), output, undo: None });
    resync::finish(input, combined.as_ref(), &mut recipe)?;
    let steps = steps(input, &extent, combined.as_ref());
    Ok(UpdateDesign { combined, new, recipe, steps })
}

fn needs_shadows(input: &UpdateInput<'_>, extent: &RebuildExtent<'_>) -> bool {
    let feeds = feeds(input, extent);
    if feeds.values().any(|feed| matches!(feed, Feed::Complete | Feed::Available | Feed::Awaited)) {
        return true;
    }
    // Shadows cannot read an operator whose columns are renamed, and rebuilding that one too could need expired input.
    let keeps_extent = || RebuildExtent::of(input, RenamedColumns::Rejected).rebuilt == extent.rebuilt;
    feeds.is_empty()
        && background::is_possible(extent)
        && background::is_worthwhile(extent, &input.stored_rows)
        && keeps_extent()
}

/// Returns the sources that feed rebuilt operators.
fn feeds(input: &UpdateInput<'_>, extent: &RebuildExtent<'_>) -> BTreeMap<OperatorId, Feed> {
    let altered = extent.tables.iter().filter(|table| !table.is_new);
    let needed_completely: BTreeSet<_> =
        altered.flat_map(|table| extent.origins(table)).map(|origin| origin.id).collect();
    let feed = |source: &Operator| {
        let spec = scan(source)?;
        let kind = spec.connector.kind;
        let mut fresh = record(input.sources, uid(source))?.splits.iter();
        // A shadow cannot write to a table that only the new version has.
        let has_dead_letters = input.graph.outputs(source.id).any(|edge| edge.output == Output::DeadLetters);
        let feed = match extent.old(source) {
            None if kind.generator().is_some() || has_dead_letters => Feed::Added,
            None => Feed::Awaited,
            Some(_) if needed_completely.contains(&source.id) => Feed::Complete,
            Some(_) if copies::is_copyable(spec) && fresh.all(|split| kind.is_copied(split)) => Feed::Current,
            Some(_) => Feed::Available,
        };
        Some((source.id, feed))
    };
    extent.operators().flat_map(|operator| extent.feeders(operator)).filter_map(feed).collect()
}

/// Returns the old version together with the shadows of the rebuilt operators and of their sources.
fn combine(
    input: &UpdateInput<'_>,
    extent: &RebuildExtent<'_>,
    feeds: &BTreeMap<OperatorId, Feed>,
    next: &mut Branch,
    recipe: &mut UpdateRecipe,
) -> Result<JobVersion> {
    let mut both = input.job.graph.clone();
    both.options.state_migrations = StateMigrations::new();
    let writers = DeadLetterWriters::detach(&mut both);
    let mut shadows = BTreeMap::new();
    for operator in shadowed(input.graph, extent, feeds) {
        let to = next.append_empty(operator, input, &mut both)?;
        for (edge, feeder) in extent.inputs(operator).iter().zip(extent.feeders(operator)) {
            let from = match shadows.get(&feeder.id) {
                Some(shadow) => *shadow,
                None => {
                    let old = extent.old(feeder).filter(|old| old.schema == feeder.schema);
                    recipe.seeded_edges.extend((!is_source(feeder)).then_some(both.edges.len() as u32));
                    old.ok_or_else(|| obstacle(format!("{} has other columns, and cannot be read again", feeder.name)))?
                        .id
                }
            };
            both.edges.push(Edge { from, to, ..Edge::clone(edge) });
        }
        shadows.insert(operator.id, to);
    }
    writers.attach(&mut both, input, next)?;
    let incomplete = feeds.iter().filter(|(_, feed)| **feed == Feed::Available);
    let incomplete = incomplete.filter_map(|(id, _)| input.graph.operator(*id)).map(uid).collect();
    sources::combine(input, both, &Default::default(), &incomplete, recipe)
}

/// Returns the operators that need a shadow, in the order of the graph. Those that only lead to a sink need none.
fn shadowed<'g>(
    graph: &'g JobGraph,
    extent: &RebuildExtent<'_>,
    feeds: &BTreeMap<OperatorId, Feed>,
) -> Vec<&'g Operator> {
    let mut needed = BTreeSet::new();
    for operator in graph.operators.iter().rev().filter(|operator| extent.rebuilt.contains(&operator.id)) {
        if is_stateful(operator) || needed.contains(&operator.id) {
            needed.insert(operator.id);
            needed.extend(extent.inputs(operator).iter().map(|edge| edge.from));
        }
    }
    needed.retain(|id| extent.rebuilt.contains(id) || feeds.get(id).is_some_and(|feed| *feed != Feed::Current));
    graph.operators.iter().filter(|operator| needed.contains(&operator.id)).collect()
}

/// Returns the offsets that the running sources must reach, so that the new tables reflect the input that exists now.
fn goals(input: &UpdateInput<'_>, extent: &RebuildExtent<'_>) -> BTreeSet<(String, String, u64)> {
    let new_tables = extent.tables.iter().filter(|table| table.is_new);
    let feeders = new_tables.flat_map(|table| upstream(input.graph, table.store.id, |_| false));
    let uids: BTreeSet<&str> = feeders.filter(|feeder| is_source(feeder)).map(uid).collect();
    let running = input.job.sources.iter().filter(|source| uids.contains(source.uid.as_str()));
    let goals = running.flat_map(|source| {
        backlog(input.graph, source, &input.extents).into_iter().map(|(split, end)| (source.uid.clone(), split, end))
    });
    goals.collect()
}

/// Returns the migrations at the switch. A rebuilt operator takes the state of its shadow, or starts empty.
fn migrations(input: &UpdateInput<'_>, extent: &RebuildExtent<'_>, has_shadows: bool) -> StateMigrations {
    let migration = |operator: &Operator| {
        let migration = if extent.rebuilt.contains(&operator.id) {
            (!has_shadows).then(StateMigration::default)?
        } else {
            extent.comparison(operator)?.migration.clone()?
        };
        (migration.from != operator.uid || !migration.tables.is_empty()).then(|| (uid(operator).to_owned(), migration))
    };
    input.graph.operators.iter().filter(|operator| is_stateful(operator)).filter_map(migration).collect()
}

/// Describes the effect on every table.
fn steps(input: &UpdateInput<'_>, extent: &RebuildExtent<'_>, combined: Option<&JobVersion>) -> Vec<UpdateStep> {
    let step = |table: &str, action: &str, detail: String| UpdateStep {
        operator: format!("Table({table})"),
        action: action.to_owned(),
        detail,
    };
    let describe = |table: &GroupTable<'_>| {
        let (action, detail) = match extent.comparison(table.store).map(|compared| &compared.state) {
            _ if extent.rebuilt.contains(&table.store.id) => {
                let origins =
                    extent.origins(table).into_iter().map(|origin| describe_origin(input, extent, origin, combined));
                (
                    if table.is_new { "built" } else { "rebuilt" },
                    format!("from {}", Vec::from_iter(origins).join(" and ")),
                )
            }
            Some(StateVerdict::Migrated { changes }) => ("migrated", changes.join("; ")),
            _ => ("kept", String::new()),
        };
        step(&table.sink.spec.table, action, detail)
    };
    let ids: BTreeSet<&str> = MaterializedTable::ids(input.graph).map(|(_, id)| id).collect();
    let removed = MaterializedTable::ids(&input.job.graph).filter(|(_, id)| !ids.contains(id));
    extent.tables.iter().map(describe).chain(removed.map(|(name, _)| step(name, "removed", String::new()))).collect()
}

fn describe_origin(
    input: &UpdateInput<'_>,
    extent: &RebuildExtent<'_>,
    origin: &Operator,
    combined: Option<&JobVersion>,
) -> String {
    if let Some(table) = extent.table_at(origin) {
        return format!("the rows of {}", table.sink.spec.table);
    }
    let Some(spec) = scan(origin) else { return format!("the state of {}", origin.name) };
    let shadow = combined.and_then(|combined| record(&combined.sources, &ShadowRole::Replay.uid(uid(origin))));
    match shadow.map(|shadow| records_to_read(input, uid(origin), shadow)) {
        Some(_) if copies::is_copyable(spec) => format!("a copy of {}", spec.table),
        Some(records @ 1..) => format!("about {} of {}", weir_types::spelling::plural(records, "record"), spec.table),
        _ => format!("table {}", spec.table),
    }
}
