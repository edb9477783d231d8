//! Derives from a job graph how its sinks receive retractions, and which guarantees they need from its sources.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_types::changelog::Changelog;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::{CalcSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::OperatorId;
use weir_types::materialized;
use weir_types::output::commits_one_state;
use weir_types::update::ShadowRole;

/// A sink does not wait for a barrier if checkpoints are further apart than this.
const BARRIER_WAIT_MAX_MS: u64 = 10_000;

/// How the input of a sink retracts rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retractions {
    /// Rows are only inserted and replaced.
    None,
    /// A retraction and its replacement arrive in one batch.
    #[default]
    Paired,
    /// The replacement of a retracted row can arrive at any time before the next aligned barrier.
    Separated {
        /// How long the sink should wait for a replacement, or `None` if it can wait for the barrier.
        wait_max: Option<Duration>,
    },
}

/// The effect of the operators up to some point on the two halves of an update, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Separation {
    None,
    /// The halves may have gone to different keys, which matters once another operator brings them together again.
    AcrossKeys,
    WithinKey,
}

impl Retractions {
    /// Analyses the input of the sink `id`.
    pub fn of(graph: &JobGraph, id: OperatorId, sink: &SinkSpec) -> Self {
        let feeders = graph.ending_in(id);
        let changelogs = graph.changelogs_of(feeders.iter().copied());
        let retracts = |changes: &Changelog| changes.delete || (changes.update_before && !sink.ignores_update_before);
        if !changelogs.get(&id).is_some_and(retracts) {
            return Self::None;
        }
        if separations(graph, &feeders, &changelogs).get(&id) != Some(&Separation::WithinKey) {
            return Self::Paired;
        }
        let has_frequent_barriers = graph.options.checkpoint_interval_ms.is_some_and(|ms| ms <= BARRIER_WAIT_MAX_MS);
        let awaits_barrier = has_frequent_barriers || is_exactly_once(sink);
        Self::Separated { wait_max: (!awaits_barrier).then_some(Duration::from_millis(BARRIER_WAIT_MAX_MS)) }
    }
}

fn separations(
    graph: &JobGraph,
    operators: &[&Operator],
    changelogs: &BTreeMap<OperatorId, Changelog>,
) -> BTreeMap<OperatorId, Separation> {
    let is_updating = |id: OperatorId| changelogs.get(&id).is_some_and(|changes| !changes.is_inserts());
    let mut separations = BTreeMap::new();
    for operator in operators.iter().filter(|operator| is_updating(operator.id)) {
        let inputs = graph.inputs(operator.id);
        let updating: Vec<Separation> = inputs.filter_map(|edge| separations.get(&edge.from).copied()).collect();
        let separation = match (&operator.spec, updating.as_slice()) {
            (OperatorSpec::Join(_), _) => Separation::WithinKey,
            (_, []) => Separation::None,
            (OperatorSpec::Calc(_) | OperatorSpec::Call(_) | OperatorSpec::Sink(_), [input]) => *input,
            (OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_), [Separation::None]) => Separation::AcrossKeys,
            _ => Separation::WithinKey,
        };
        separations.insert(operator.id, separation);
    }
    separations
}

/// The guarantees that the sinks of a job need from one of its sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputNeeds {
    /// Whether barriers should fall between the transactions of the input, because output is committed at them or
    /// an update compares two readers there.
    pub whole_transactions: bool,
    /// The rows beyond the source's position that a failed attempt may have left in a keyed sink.
    pub leftovers: Leftovers,
    /// Whether the source may emit its rows again, because they only overwrite themselves in upsert sinks.
    pub accepts_repeats: bool,
    /// The source's part in copying its table again.
    pub role: CopyRole,
}

/// The part that a source plays when a captured table is copied again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyRole {
    /// The source fails if its table is out of sync.
    #[default]
    Strict,
    /// The source halts instead, and waits for a resync. The other tables halt with it if barriers fall between transactions.
    Coupled,
    /// The source halts, and the other tables continue.
    Independent,
    /// The source fills state that no sink reads yet, so the other tables need not wait for its copy.
    Background,
}

/// The changes after which a row of a failed attempt is not overwritten when its table is read again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leftovers {
    /// No sink has such rows.
    #[default]
    None,
    /// The row is deleted, or gets another key.
    Deleted,
    /// As for `Deleted`, or the row is updated and no longer passes a filter.
    DeletedOrUpdated,
}

impl OutputNeeds {
    /// Analyses the sinks of a job for one source. `is_resumed` is set if an earlier attempt or job may have written rows.
    pub fn of(graph: &JobGraph, source: OperatorId, is_resumed: bool) -> Self {
        let mut specs = graph.operators.iter().map(|operator| &operator.spec);
        let commits = materialized::has_tables(graph)
            || specs.any(|spec| matches!(spec, OperatorSpec::Sink(sink) if is_exactly_once(sink)));
        let is_coupled = materialized::has_tables(graph) || commits_one_state(graph);
        let uids = graph.operators.iter().filter_map(|operator| operator.uid.as_deref());
        let shadowed: BTreeSet<&str> = uids.filter_map(ShadowRole::parse).map(|(_, original)| original).collect();
        let is_rebuilding = !shadowed.is_empty();
        let uid = graph.operator(source).and_then(|source| source.uid.as_deref()).unwrap_or_default();
        let role = match ShadowRole::parse(uid) {
            Some((ShadowRole::Replay | ShadowRole::Past, _)) => CopyRole::Background,
            None if !graph.is_query() && !is_coupled && !shadowed.contains(uid) => CopyRole::Independent,
            None if !graph.is_query() && !is_rebuilding => CopyRole::Coupled,
            // An update would take a halted table for a current one, so it must fail.
            _ => CopyRole::Strict,
        };
        Self {
            whole_transactions: (commits || is_rebuilding) && graph.options.unaligned_after_ms().is_none(),
            leftovers: if is_resumed { leftovers(graph, source) } else { Leftovers::None },
            accepts_repeats: accepts_repeats(graph, source),
            role,
        }
    }
}

/// Only stateless paths count, because other operators cancel the insert and the delete that would remove a leftover.
fn leftovers(graph: &JobGraph, source: OperatorId) -> Leftovers {
    let of_calc =
        |calc: &CalcSpec| if calc.predicate.is_some() { Leftovers::DeletedOrUpdated } else { Leftovers::Deleted };
    let mut reached = BTreeMap::<OperatorId, Leftovers>::new();
    let mut found = Leftovers::None;
    for operator in &graph.operators {
        let inputs = graph.inputs(operator.id);
        let output = match (&operator.spec, inputs.filter_map(|edge| reached.get(&edge.from).copied()).max()) {
            (OperatorSpec::Source(scan), _) if operator.id == source && scan.connector.brings().delete => {
                // Like a filter, an error mode can leave out the new row of an update.
                match scan.connector.error_mode() {
                    ErrorMode::Fail => scan.calc.as_ref().map_or(Leftovers::Deleted, of_calc),
                    ErrorMode::Ignore | ErrorMode::Log => Leftovers::DeletedOrUpdated,
                }
            }
            (OperatorSpec::Calc(calc), Some(input)) => input.max(of_calc(calc)),
            (OperatorSpec::Call(_), Some(input)) => input,
            (OperatorSpec::Sink(sink), Some(input)) if !sink.primary_key.is_empty() && !is_exactly_once(sink) => {
                found = found.max(input);
                continue;
            }
            _ => continue,
        };
        reached.insert(operator.id, output);
    }
    found
}

fn accepts_repeats(graph: &JobGraph, source: OperatorId) -> bool {
    let mut reached = BTreeSet::from([source]);
    graph.operators.iter().all(|operator| {
        if graph.inputs(operator.id).any(|edge| reached.contains(&edge.from)) {
            reached.insert(operator.id);
        }
        match &operator.spec {
            _ if !reached.contains(&operator.id) => true,
            OperatorSpec::Source(scan) => scan.connector.brings().delete,
            OperatorSpec::Calc(_) => true,
            OperatorSpec::Sink(sink) => sink.connector.kind.writes_upserts(&sink.connector),
            _ => false,
        }
    })
}

fn is_exactly_once(sink: &SinkSpec) -> bool {
    matches!(sink.connector.kind.output(&sink.connector), Ok(Some(_)))
}
