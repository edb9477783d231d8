//! Plans an update from the comparison of the old and the new graph: which state is copied, which is rebuilt and from
//! what, and which sinks must be corrected.
//!
//! Invariant: a plan yields the state that the new query would have had from the start, or names the state and
//! the sinks that are partial, or the update is rejected.

mod appends;
mod backlog;
mod changelogs;
mod continuation;
mod copies;
mod dead_letters;
mod former_sources;
mod group;
mod handover;
mod history;
mod listings;
mod open_windows;
mod operators;
mod overlaps;
mod provenance;
mod results;
mod resync;
mod resync_schedule;
mod returning_sources;
mod reversal;
mod rollback;
mod shadow;
mod sink_table;
mod sinks;
mod sources;
mod state_reuse;
mod steps;
mod strategy;
mod time_index;
mod unexpired;
mod verification;
mod window_cuts;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use weir_types::connector::{SinkStorage, TableIdentities, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, ScalarExpr};
use weir_types::ids::OperatorUid;
use weir_types::migration::{PlanComparison, SinkTiming, StateMigrations, StateVerdict, Tolerance};
use weir_types::output::CommittedSink;
use weir_types::update::{OutputHistory, PartialResult, ShadowRole, UpdateRecipe, WindowChange};
use weir_types::{Code, Error, Result};

use crate::metadata::{JobRecord, JobVersion, SourceRecord, UpdateStep};
use crate::restore::Extent;
pub use backlog::backlog;
pub(crate) use backlog::has_reached;
use dead_letters::DeadLetterWriters;
use former_sources::FormerSources;
pub use group::StoredRowCounts;
pub(crate) use group::stored_rows;
pub use handover::progress;
pub(crate) use handover::{add_undo, are_removed_sorts_empty, has_equal_event_times, is_caught_up, lay_out_handover};
pub use history::output_history;
pub use results::retracts_old_rows;
pub use resync::{Resync, halted_sources, is_inherent_rejection};
pub use resync_schedule::{Drift, ResyncSchedule};
pub use rollback::interrupted_captures;
use shadow::Branch;
use sink_table::{Sink, SinkTable};
use sinks::{SinkEffect, SinkPlan};
pub use sources::{Compaction, SourceHistory, source_histories};
use state_reuse::StateReuse;
pub use strategy::{RollbackSavepoint, Strategy, UpdateCommand, plan};
pub use time_index::TimeIndex;
pub use verification::{checked_targets, target_query};
pub use window_cuts::defer_window_changes;
pub(crate) use window_cuts::{apply_cuts, choose_cuts};

/// The beginning of the message with which an update is rejected.
const OBSTACLE: &str = "the update cannot produce exact results: ";
const HINT: &str = "The job is unchanged. Undo this part of the edit; or run the script as a new job with new sinks; or accept \
    results that differ, with `weir stop` and `weir run -s SAVEPOINT -n`.";

/// The facts from which an update is planned.
#[derive(Debug)]
pub struct UpdateFacts<'a> {
    /// The running job.
    pub job: &'a JobRecord,
    /// The update's number.
    pub number: u32,
    /// The graph of the new script, after [`defer_window_changes`].
    pub graph: &'a JobGraph,
    /// The result of [`defer_window_changes`].
    pub window_changes: Vec<WindowChange>,
    /// The sources that a new job with that graph would have.
    pub fresh_sources: &'a [SourceRecord],
    /// The timing of each new sink.
    pub timings: BTreeMap<OperatorUid, SinkTiming>,
    /// The external data of the tables of both versions.
    pub identities: &'a TableIdentities,
    /// The effects of earlier updates.
    pub output: OutputHistory,
    /// The input that each old source has read.
    pub histories: BTreeMap<OperatorUid, SourceHistory>,
    /// The available offsets of old and new sources, by split.
    pub extents: BTreeMap<OperatorUid, BTreeMap<String, Extent>>,
    /// The old sources whose logs are or may be compacted.
    pub compactions: BTreeMap<OperatorUid, Compaction>,
    /// The past positions from which windows can be rebuilt.
    pub time_index: TimeIndex,
    /// The sizes of the operators, if the job is a group.
    pub stored_rows: StoredRowCounts,
    /// Returns the name of the column if an expression is a plain column reference.
    pub column_name: fn(&ScalarExpr) -> Option<String>,
    /// Returns whether an expression can have another value when it is evaluated again.
    pub is_volatile: fn(&ScalarExpr) -> bool,
}

/// The facts as one strategy sees them.
struct UpdateInput<'a> {
    facts: &'a UpdateFacts<'a>,
    strategy: Strategy<'a>,
    /// The comparison of both graphs, with the strategy's tolerance.
    comparison: &'a PlanComparison,
    /// The sources of the new graph, at the positions from which a table that the job does not read starts.
    sources: &'a [SourceRecord],
}

impl<'a> Deref for UpdateInput<'a> {
    type Target = UpdateFacts<'a>;

    fn deref(&self) -> &Self::Target {
        self.facts
    }
}

impl UpdateInput<'_> {
    /// Returns whether state and sinks may lack the effect of the edit on earlier rows.
    fn accepts_partial(&self) -> bool {
        self.strategy.tolerance == Tolerance::FromNow
    }

    /// Returns whether an operator is added or removed, or its results change.
    fn has_other_results(&self, uid: &str) -> bool {
        self.comparison.operator(uid).is_none_or(|compared| compared.changed_results.is_some())
    }

    /// Returns whether an earlier update has left an old operator partial.
    fn was_partial(&self, uid: &str) -> bool {
        self.partial_results(uid).next().is_some()
    }

    /// Returns the ways in which earlier updates have left an old operator partial.
    fn partial_results(&self, uid: &str) -> impl Iterator<Item = &PartialResult> {
        self.output.partial.iter().filter(move |partial| partial.uid == uid)
    }

    /// Returns whether an earlier update has left an old operator with rows that its query does not account for.
    fn has_unknown_rows(&self, uid: &str) -> bool {
        self.partial_results(uid).any(|partial| !partial.has_known_keys)
    }

    /// Returns whether a table may have rows of statements that an earlier update has removed.
    fn is_former_sink(&self, table: &ConnectorSpec) -> bool {
        let identity = self.identities.of(table);
        self.output.former_sinks.iter().any(|former| former.relation(&identity) != TableRelation::Different)
    }
}

/// The result of planning an update.
#[derive(Debug)]
pub struct UpdateDesign {
    /// The graph that runs during the rebuild, if one is needed.
    pub combined: Option<JobVersion>,
    /// The version that runs after the switch.
    pub new: JobVersion,
    /// The remaining decisions.
    pub recipe: UpdateRecipe,
    /// The effects on the operators.
    pub steps: Vec<UpdateStep>,
}

impl UpdateDesign {
    /// Returns whether the rebuild reads input again, and not only stored rows.
    pub fn replays_input(&self) -> bool {
        let is_shadow = |source: &SourceRecord| weir_types::update::ShadowRole::parse(&source.uid).is_some();
        self.combined
            .as_ref()
            .is_some_and(|both| !self.recipe.seeds_in_background || both.sources.iter().any(is_shadow))
    }
}

fn plan_with(input: &UpdateInput<'_>) -> Result<UpdateDesign> {
    for graph in [&input.job.graph, input.graph] {
        if graph.is_query() || CommittedSink::of(graph).iter().any(CommittedSink::overwrites) {
            return Err(Error::new(
                Code::FailedPrecondition,
                "only jobs that consist of INSERT INTO statements can be updated",
            ));
        }
    }
    // A SELECT is planned as a print sink. A wrong file must not end all output of a job.
    if only_prints(input.graph) && !only_prints(&input.job.graph) {
        return Err(Error::new(
            Code::FailedPrecondition,
            "the new script only prints rows, but the job writes to tables",
        )
        .with_hint("Pass the job's whole script, including its INSERT INTO statements."));
    }
    changelogs::check(input)?;
    if group::applies(input) {
        return group::design(input).map_err(|error| with_changes(input, error, group::HINT));
    }
    // A whole replay is simpler, and also repairs partial state, so stored rows replace it only if it is not possible.
    let mut designed = design(input, StateReuse::default());
    for reuse in state_reuse::alternatives(input) {
        // The obstacle to an approximation is the one that the user must remove.
        let is_approximate = reuse.is_approximate;
        designed =
            designed.or_else(|first| design(input, reuse).map_err(|last| if is_approximate { last } else { first }));
    }
    designed.map_err(|error| with_changes(input, error, HINT))
}

/// Adds the edits to a rejection. A resync has none.
fn with_changes(input: &UpdateInput<'_>, error: Error, hint: &str) -> Error {
    if input.strategy.resync.is_some() { error } else { error.with_detail(steps::changes(input)).with_hint(hint) }
}

fn only_prints(graph: &JobGraph) -> bool {
    Sink::all(graph).all(|sink| matches!(sink.storage(), SinkStorage::Displayed | SinkStorage::Returned))
}

fn design(input: &UpdateInput<'_>, reuse: StateReuse) -> Result<UpdateDesign> {
    let mut next = Branch::new(input.graph, ShadowRole::Next);
    next.rebuilt.extend(reuse.kept_inputs.keys());
    next.kept_inputs = reuse.kept_inputs;
    next.is_approximate = reuse.is_approximate;
    let mut past = Branch::new(&input.job.graph, ShadowRole::Past);
    if input.strategy.resync.is_some() {
        past.graph.operators.clear();
        past.graph.edges.clear();
    }
    for operator in input.graph.operators.iter().filter(|operator| operators::is_stateful(operator)) {
        let compared = input.comparison.operator(operators::uid(operator));
        if compared.is_none_or(|compared| matches!(compared.state, StateVerdict::Rebuilt { .. }))
            || history::takes_partial_twin(input, operator)
        {
            next.rebuilt.insert(operator.id);
        }
    }
    if input.accepts_partial() {
        // Such an edit has no collectors, so its sinks can depend on the final extent of the rebuild.
        next.settle_rebuild(input.strategy.savepoint.is_some());
    }
    let mut recipe = UpdateRecipe::default();
    let tables = SinkTable::all(input);
    let mut sinks = SinkPlan::default();
    for table in &tables {
        sinks.add(input, table, &mut next, &mut past)?;
    }
    let mut graph = input.graph.clone();
    time_index::set_clock_version(input, &mut graph);
    let mut combined = None;
    if next.rebuilt.is_empty() && past.rebuilt.is_empty() {
        graph.options.state_migrations = input.comparison.exact_migrations();
    } else {
        let mut both = input.job.graph.clone();
        both.options.state_migrations = StateMigrations::default();
        both.options.set_aligned();
        let writers = DeadLetterWriters::detach(&mut both);
        next.append_to(&mut both, input, &mut recipe)?;
        past.append_to(&mut both, input, &mut recipe)?;
        writers.attach(&mut both, input, &next)?;
        for correction in &mut sinks.corrections {
            next.locate_collectors(&mut correction.new);
            past.locate_collectors(&mut correction.old);
            if let Some(stored) = &mut correction.stored {
                past.locate_collectors(std::slice::from_mut(&mut stored.path));
            }
        }
        for table in &tables {
            sinks.keep_consistent(input, table);
        }
        for Sink { operator, .. } in Sink::all(input.graph) {
            let is_corrected = matches!(sinks.effect(operator.id), SinkEffect::Corrected | SinkEffect::Rewritten);
            appends::align_event_time(input, operator, is_corrected, &mut recipe)?;
        }
        recipe.saved_state = rollback::saved_state(input, &next)?;
        let starts = rollback::replay_starts(input, &next)?;
        let version = sources::combine(input, both, &starts, &BTreeSet::new(), &mut recipe)?;
        appends::check_added_operands(input, &version, &sinks)?;
        combined = Some(version);
    }
    let approximations = state_reuse::approximations(input, &next, &tables, &mut sinks)?;
    appends::check_kept_sinks(input, &next, &sinks, &mut recipe)?;
    appends::check_pending_results(input, &next, &sinks, &recipe)?;
    overlaps::check(input, &next)?;
    rollback::check_captures(input, &sinks)?;
    window_cuts::inherit(input, &mut graph, &next.rebuilt);
    let new = continuation::carry_over(input, graph)?;
    recipe.output = history::extend(input, &tables, &next, &sinks);
    recipe.output.partial.extend(rollback::returning_partial_results(input, recipe.saved_state.as_ref(), &sinks));
    recipe.output.partial.extend(approximations.into_iter().chain(continuation::ignored_starts(input)));
    recipe.output.previous = Some(rollback::describe_replaced(input));
    window_cuts::plan(input, &next, &mut sinks, &mut recipe)?;
    let former_sources = FormerSources { input, next: &next, sinks: &sinks };
    former_sources.resume(&new, combined.as_ref(), &mut recipe)?;
    recipe.output.former_sources = former_sources.after_switch(&new);
    recipe.output.former_starts = returning_sources::former_starts(input);
    returning_sources::check_input(input, &new, combined.as_ref(), &recipe)?;
    let steps = steps::describe(input, &next, combined.as_ref(), &recipe, &sinks);
    reversal::plan(input, &next, &tables, &sinks, &mut recipe);
    recipe.corrections = sinks.corrections;
    resync::finish(input, combined.as_ref(), &mut recipe)?;
    Ok(UpdateDesign { combined, new, recipe, steps })
}

/// Returns whether an update was rejected because its results would not be exact.
pub fn is_obstacle(error: &Error) -> bool {
    error.message.starts_with(OBSTACLE)
}

fn obstacle(reason: String) -> Error {
    Error::new(Code::FailedPrecondition, format!("{OBSTACLE}{reason}"))
}
