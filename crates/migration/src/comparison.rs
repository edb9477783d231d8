//! Walks both graphs from the sources to the sinks, and chooses the counterpart of each new operator.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use weir_types::Result;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, Output, SinkSpec, SourceSpec};
use weir_types::ids::OperatorId;
use weir_types::migration::{
    OperatorComparison, PlanComparison, StateMigration, StateMigrations, StateVerdict, Tolerance,
};

use crate::definition::{Definition, sorted_rows};
use crate::failed_rows::counts_failed_pairs;
use crate::layout::Substitutes;
use crate::matching::{MatchOutcome, StateMatch, intact_input, match_state};
use crate::replaced_inputs::{as_received, input_tables, shares_table};
use crate::rows::{Branch, PastRows, aligned, other_input};
use crate::tables::{changed_option, changed_scan};
use crate::terms::{TermId, Terms, Value};
use crate::{groups, stateless};

/// The rows to which [`Tolerance::FromNow`] applies an added filter on an append-only input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterScope {
    /// Stored rows are filtered too where that is possible. The state is then exact, but the results of those rows disappear
    /// from it, so a changelog must be corrected.
    AllRows,
    /// Stored rows are kept, and the state is partial.
    NewRows,
}

/// Compares two valid graphs. Sources and sinks correspond by uid; see [`crate::renamed_tables`]. The calling thread
/// needs the planner's stack size.
///
/// # Errors
/// If an expression cannot be decoded.
pub fn compare(old: &JobGraph, new: &JobGraph, tolerance: Tolerance) -> Result<PlanComparison> {
    compare_with_scope(old, new, tolerance, FilterScope::AllRows)
}

/// Like [`compare`], with a choice of the rows that added filters apply to.
///
/// # Errors
/// As [`compare`].
pub fn compare_with_scope(
    old: &JobGraph,
    new: &JobGraph,
    tolerance: Tolerance,
    filter_scope: FilterScope,
) -> Result<PlanComparison> {
    Comparer::run(old, new, false, tolerance, filter_scope)
}

/// Compares two graphs for a restore, which cannot rebuild state, and returns the migrations that it applies. An
/// operator that should be rebuilt keeps the state of its uid, if there is any.
///
/// `may_discard` is set if the user allows state to be dropped. A new `STATE_UID` then asks for empty state.
///
/// # Errors
/// As [`compare`].
pub fn compare_for_restore(
    old: &JobGraph,
    new: &JobGraph,
    may_discard: bool,
    tolerance: Tolerance,
    filter_scope: FilterScope,
) -> Result<(PlanComparison, StateMigrations)> {
    let comparison = Comparer::run(old, new, may_discard, tolerance, filter_scope)?;
    let mut migrations = StateMigrations::new();
    for (compared, operator) in
        comparison.operators.iter().zip(new.operators.iter().filter(|operator| operator.uid.is_some()))
    {
        let Some(migration) = &compared.migration else { continue };
        let is_needed = match &migration.from {
            Some(from) => *from != compared.uid || !migration.tables.is_empty(),
            // The uid of a sink's materializer depends only on the table, so no hint can make it start empty.
            None => may_discard && matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.is_newest()),
        };
        migrations.extend(is_needed.then(|| (compared.uid.clone(), migration.clone())));
    }
    Ok((comparison, migrations))
}

/// The rows on the outputs of a graph's operators.
pub(crate) type Outputs = BTreeMap<(OperatorId, Output), Vec<Branch>>;

struct Comparer<'a> {
    terms: Terms,
    old: &'a JobGraph,
    old_outputs: Outputs,
    old_definitions: Vec<Definition<'a>>,
    /// The sinks that each operator of the old and of the new graph feeds.
    fed_sinks: [FedSinks<'a>; 2],
    may_discard: bool,
    tolerance: Tolerance,
    filter_scope: FilterScope,
    /// The new operators that are, or are downstream of, an operator whose uid the old version lacks.
    after_new_uid: BTreeSet<OperatorId>,
    /// The new operators that are, or are downstream of, a stateful operator that must be rebuilt.
    after_rebuild: BTreeSet<OperatorId>,
    /// The indexes of the old operators whose state a new one uses.
    continued: BTreeSet<usize>,
}

/// An old operator whose state a new one can use.
struct Candidate {
    /// The index in `Comparer::old_definitions`.
    old: usize,
    found: Box<StateMatch>,
    changed_results: Option<String>,
    input_columns: Vec<Value>,
}

impl Candidate {
    fn cost(&self) -> (bool, usize, bool, usize) {
        (
            self.found.difference.is_some(),
            self.found.partial().len(),
            self.changed_results.is_some(),
            self.found.changes().len(),
        )
    }
}

/// The facts about old operators that lack only some of the calls or columns of a new one.
#[derive(Default)]
struct Shortfall {
    /// See [`OperatorComparison::replaced_columns`].
    replaced_columns: Vec<String>,
    /// Whether such an operator feeds the same sink, so that empty state would lose the other calls and columns too.
    has_needed_state: bool,
    /// See [`OperatorComparison::intact_input`].
    intact_input: Option<(usize, StateMigration)>,
}

/// The first part of an old operator that differs from a new one. Later parts make better explanations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MismatchLevel {
    Input,
    Clause,
    Columns,
    Rows,
}

pub(crate) fn inputs_of(graph: &JobGraph, outputs: &Outputs, operator: &Operator) -> Vec<Vec<Branch>> {
    let input = |number: usize| {
        let edges = graph.inputs(operator.id).filter(|edge| edge.input == number);
        edges.filter_map(|edge| outputs.get(&(edge.from, edge.output))).flatten().cloned().collect()
    };
    (0..operator.spec.inputs()).map(input).collect()
}

/// Returns whether one of the new `inputs` has no origin in common with the input of `old` that it replaces.
fn is_matched_by_name(old: &Definition<'_>, inputs: &[Vec<Branch>], swap: usize) -> bool {
    inputs.iter().enumerate().any(|(number, branches)| {
        let before = &old.inputs[number ^ swap].branches;
        branches.iter().all(|new| before.iter().all(|old| old.origin != new.origin))
    })
}

/// The sinks downstream of each operator of a graph.
type FedSinks<'a> = BTreeMap<OperatorId, BTreeMap<OperatorId, &'a Operator>>;

fn fed_sinks(graph: &JobGraph) -> FedSinks<'_> {
    let mut fed = FedSinks::new();
    for operator in graph.operators.iter().rev() {
        let mut sinks = fed.entry(operator.id).or_default().clone();
        if matches!(operator.spec, OperatorSpec::Sink(_)) {
            sinks.insert(operator.id, operator);
        }
        for edge in graph.inputs(operator.id).filter(|edge| edge.output != Output::DeadLetters) {
            fed.entry(edge.from).or_default().extend(sinks.clone());
        }
    }
    fed
}

fn sinks_after<'a>(fed: &FedSinks<'a>, operator: &Operator) -> Vec<&'a Operator> {
    fed.get(&operator.id).map(|sinks| sinks.values().copied().collect()).unwrap_or_default()
}

/// Returns whether an old and a new operator feed a common sink.
fn shares_sink(fed: &[FedSinks<'_>; 2], old: &Operator, new: &Operator) -> bool {
    let new_sinks = sinks_after(&fed[1], new);
    sinks_after(&fed[0], old).iter().any(|old| new_sinks.iter().any(|new| new.uid == old.uid))
}

/// Returns how far the state of `old` may be from the state that `new` needs. Only the edited form of an operator may
/// take inexact state: a new statement must not start with the totals of a similar one.
fn allowances(
    tolerance: Tolerance,
    fed: &[FedSinks<'_>; 2],
    old: &Definition<'_>,
    new: &Definition<'_>,
) -> (Tolerance, Substitutes) {
    if tolerance != Tolerance::FromNow {
        return (tolerance, Substitutes::None);
    }
    let old_sinks = sinks_after(&fed[0], old.operator);
    let new_sinks = sinks_after(&fed[1], new.operator);
    let successor = |old: &Operator| new_sinks.iter().find(|new| new.uid == old.uid);
    let remains = |old: &&Operator| new.graph.operators.iter().any(|new| new.uid == old.uid);
    let names = |sink: &Operator| sink.schema.fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>();
    if old_sinks.iter().any(remains) && old_sinks.iter().all(|old| successor(old).is_none()) {
        (Tolerance::Settings, Substitutes::None)
    } else if old_sinks.iter().all(|old| successor(old).is_some_and(|new| names(old) == names(new))) {
        (tolerance, Substitutes::ReplacedOrEmpty)
    } else {
        (tolerance, Substitutes::Empty)
    }
}

impl<'a> Comparer<'a> {
    fn run(
        old: &JobGraph,
        new: &JobGraph,
        may_discard: bool,
        tolerance: Tolerance,
        filter_scope: FilterScope,
    ) -> Result<PlanComparison> {
        let in_full =
            |old: &JobGraph, new: &JobGraph| Comparer::run_in_full(old, new, may_discard, tolerance, filter_scope);
        let are_groups = old.options.table_group.is_some() && new.options.table_group.is_some();
        if are_groups && tolerance != Tolerance::FromNow {
            groups::compare(old, new, in_full)
        } else {
            in_full(old, new)
        }
    }

    fn run_in_full(
        old: &'a JobGraph,
        new: &'a JobGraph,
        may_discard: bool,
        tolerance: Tolerance,
        filter_scope: FilterScope,
    ) -> Result<PlanComparison> {
        let mut comparer = Self {
            terms: Terms::default(),
            old,
            old_outputs: Outputs::new(),
            old_definitions: Vec::new(),
            fed_sinks: [old, new].map(fed_sinks),
            may_discard,
            tolerance,
            filter_scope,
            after_new_uid: BTreeSet::new(),
            after_rebuild: BTreeSet::new(),
            continued: BTreeSet::new(),
        };
        comparer.describe_old()?;
        comparer.terms.begin_new_version();
        let mut outputs = Outputs::new();
        let mut comparison = PlanComparison::default();
        for operator in &new.operators {
            comparison.operators.extend(comparer.compare_operator(new, operator, &mut outputs)?);
        }
        Ok(comparison)
    }

    fn describe_old(&mut self) -> Result<()> {
        let mut outputs = Outputs::new();
        for operator in &self.old.operators {
            let inputs = inputs_of(self.old, &outputs, operator);
            if let Some(rows) = stateless::rows_of(&mut self.terms, self.old, None, operator, &inputs)? {
                outputs.insert((operator.id, Output::Main), rows);
                continue;
            }
            let node = self.node("old", operator);
            let definition = Definition::new(&mut self.terms, self.old, operator, node, inputs, false)?;
            self.emit(&mut outputs, operator, definition.output(), definition.inputs[0].columns.clone());
            self.old_definitions.push(definition);
        }
        self.old_outputs = outputs;
        Ok(())
    }

    fn node(&mut self, version: &str, operator: &Operator) -> TermId {
        self.terms.named(format!("{version} operator {}", operator.id), [])
    }

    /// Records the results of a stateful operator and its late rows, which have the columns of its input.
    fn emit(&mut self, outputs: &mut Outputs, operator: &Operator, results: Branch, columns: Vec<Value>) {
        let late = Branch { origin: self.terms.named("late rows", [results.origin]), columns, ..results.clone() };
        outputs.insert((operator.id, Output::Late), vec![late]);
        outputs.insert((operator.id, Output::Main), vec![results]);
    }

    fn same_uid(&self, operator: &Operator) -> Option<&'a Operator> {
        let uid = operator.uid.as_ref()?;
        self.old.operators.iter().find(|old| old.uid.as_ref() == Some(uid))
    }

    fn old_rows(&self, old: &Operator) -> &[Branch] {
        self.old_outputs.get(&(old.id, Output::Main)).map_or(&[], Vec::as_slice)
    }

    fn compare_operator(
        &mut self,
        graph: &'a JobGraph,
        operator: &'a Operator,
        outputs: &mut Outputs,
    ) -> Result<Option<OperatorComparison>> {
        let inputs = inputs_of(graph, outputs, operator);
        let mut compared = OperatorComparison {
            uid: operator.uid.clone().unwrap_or_default(),
            name: operator.name.clone(),
            from: self.same_uid(operator).and_then(|old| old.uid.clone()),
            state: StateVerdict::Kept,
            changed_results: None,
            has_same_keys: false,
            migration: None,
            replaced_columns: Vec::new(),
            intact_input: None,
        };
        let has_new_uid = operator.uid.is_some() && compared.from.is_none();
        let follows_new_uid = graph.inputs(operator.id).any(|edge| self.after_new_uid.contains(&edge.from));
        if has_new_uid || follows_new_uid {
            self.after_new_uid.insert(operator.id);
        }
        if graph.inputs(operator.id).any(|edge| self.after_rebuild.contains(&edge.from)) {
            self.after_rebuild.insert(operator.id);
        }
        if let Some(mut rows) = stateless::rows_of(&mut self.terms, graph, Some(self.old), operator, &inputs)? {
            match (&operator.spec, rows.as_mut_slice()) {
                (OperatorSpec::Source(spec), [rows]) => {
                    self.compare_source(graph, operator, spec, rows)?;
                    compared.changed_results = rows.difference.clone().or_else(|| rows.time_difference.clone());
                    if has_new_uid {
                        compared.state = StateVerdict::Rebuilt { reason: other_input([&*rows]) };
                    }
                }
                (OperatorSpec::Sink(spec), rows) => {
                    compared.changed_results = self.changed_sink(operator, spec, rows);
                    compared.has_same_keys = self.has_same_keys(operator, spec, rows);
                }
                _ => {}
            }
            outputs.insert((operator.id, Output::Main), rows);
            return Ok(operator.uid.is_some().then_some(compared));
        }
        if let Some(rows) = sorted_rows(operator, &inputs[0]).filter(|rows| self.is_added_sort(operator, rows)) {
            outputs.insert((operator.id, Output::Main), vec![rows.clone()]);
            return Ok(Some(OperatorComparison { from: None, migration: Some(StateMigration::default()), ..compared }));
        }
        let mut shortfall = Shortfall::default();
        let mut best = self.best_candidate(graph, operator, &inputs, &mut shortfall)?;
        // If neither the operator nor its input has changed, only a hint can have changed its uid.
        if self.may_discard
            && has_new_uid
            && !follows_new_uid
            && best.as_ref().is_ok_and(|best| best.found.changes().is_empty())
        {
            best = Err("its STATE_UID has changed".to_owned());
        }
        if best.as_ref().is_ok_and(|best| !best.found.changes().is_empty()) && counts_failed_pairs(graph, operator) {
            best = Err("its input has changed, and its condition can fail".to_owned());
        }
        match best {
            Ok(Candidate { old, found, changed_results, input_columns }) => {
                compared.state = match found.difference.clone() {
                    Some(reason) => StateVerdict::Rebuilt { reason },
                    None if !found.partial().is_empty() => {
                        StateVerdict::Partial { changes: [found.partial(), found.changes()].concat() }
                    }
                    None if found.changes().is_empty() => StateVerdict::Kept,
                    None => StateVerdict::Migrated { changes: found.changes().to_vec() },
                };
                compared.changed_results = changed_results;
                self.continued.insert(old);
                compared.migration = Some(found.migration(&self.old_definitions[old]));
                self.emit(outputs, operator, found.output, input_columns);
            }
            Err(reason) => {
                compared.changed_results = Some(reason.clone());
                compared.replaced_columns = shortfall.replaced_columns;
                compared.migration = Some(StateMigration::default());
                let node = self.node("new", operator);
                let definition = Definition::new(&mut self.terms, graph, operator, node, inputs, false)?;
                let starts_empty =
                    self.tolerance == Tolerance::FromNow && !shortfall.has_needed_state && definition.can_start_empty();
                compared.state = if starts_empty {
                    StateVerdict::Partial { changes: vec![format!("the state starts empty, because {reason}")] }
                } else {
                    StateVerdict::Rebuilt { reason: reason.clone() }
                };
                let past = if starts_empty && definition.has_only_new_input() {
                    PastRows::Absent
                } else {
                    PastRows::Retractable
                };
                let results = Branch { difference: Some(reason), past, ..definition.output() };
                self.emit(outputs, operator, results, definition.inputs[0].columns.clone());
            }
        }
        if matches!(compared.state, StateVerdict::Rebuilt { .. }) {
            self.after_rebuild.insert(operator.id);
        }
        if matches!(compared.state, StateVerdict::Rebuilt { .. } | StateVerdict::Partial { .. }) {
            compared.intact_input = shortfall.intact_input;
        }
        compared.from = compared.migration.as_ref().and_then(|migration| migration.from.clone());
        Ok(Some(compared))
    }

    /// Returns whether a sort follows rows that the old version has passed on immediately. None of them is waiting, so
    /// empty state is complete.
    fn is_added_sort(&self, sort: &Operator, rows: &Branch) -> bool {
        let mut old_sorts = self.old_definitions.iter().filter_map(Definition::sorted_rows);
        !self.after_rebuild.contains(&sort.id) && old_sorts.all(|old| old.origin != rows.origin)
    }

    /// Returns the old operators, each with the swap of its inputs, whose state a new one may keep although their inputs have
    /// other origins. They feed the same sinks, and no other operator has a better claim to them.
    fn predecessors(&self, graph: &JobGraph, operator: &Operator) -> BTreeSet<(usize, usize)> {
        if self.tolerance != Tolerance::FromNow || self.after_rebuild.contains(&operator.id) {
            return BTreeSet::new();
        }
        let sinks = sinks_after(&self.fed_sinks[1], operator);
        let is_free = |(index, old): &(usize, &Definition<'_>)| {
            discriminant(&old.operator.spec) == discriminant(&operator.spec)
                && !self.continued.contains(index)
                && graph.operators.iter().all(|new| new.id == operator.id || new.uid != old.operator.uid)
                && shares_sink(&self.fed_sinks, old.operator, operator)
        };
        let free: Vec<_> = self.old_definitions.iter().enumerate().filter(is_free).collect();
        let tables = input_tables(graph, operator);
        let related = |swap: usize| {
            let related =
                free.iter().filter(|(_, old)| shares_table(&input_tables(self.old, old.operator), &tables, swap));
            Some(related.map(|(index, _)| (*index, swap)).collect::<BTreeSet<_>>())
                .filter(|related| !related.is_empty())
        };
        // The state of a table that the sinks still receive belongs to the operator that reads this table.
        let still_read: BTreeSet<&str> = sinks.iter().flat_map(|sink| input_tables(graph, sink)).flatten().collect();
        let is_orphan =
            |old: &Definition<'_>| input_tables(self.old, old.operator).iter().all(|old| old.is_disjoint(&still_read));
        let orphans = || free.iter().filter(|(_, old)| is_orphan(old)).map(|(index, _)| (*index, 0)).collect();
        (0..tables.len()).find_map(related).unwrap_or_else(orphans)
    }

    /// Finds the old operator whose state needs the fewest changes, or else the reason why the most similar one does not
    /// fit. State with the wrong rows is considered only if it has the operator's uid.
    fn best_candidate(
        &mut self,
        graph: &'a JobGraph,
        operator: &'a Operator,
        inputs: &[Vec<Branch>],
        shortfall: &mut Shortfall,
    ) -> Result<Result<Candidate, String>> {
        let mut olds: Vec<_> = self.old_definitions.iter().enumerate().collect();
        olds.retain(|(_, old)| discriminant(&old.operator.spec) == discriminant(&operator.spec));
        // The uids of identical operators depend on their positions in the script, so only their sinks tell them apart.
        olds.sort_by_cached_key(|(_, old)| {
            (!shares_sink(&self.fed_sinks, old.operator, operator), old.operator.uid != operator.uid)
        });
        let mut best: Option<Candidate> = None;
        let reason =
            if olds.is_empty() { format!("{} is new", operator.name) } else { other_input(inputs.iter().flatten()) };
        let mut closest = (MismatchLevel::Input, reason);
        let predecessors = self.predecessors(graph, operator);
        let mut has_own_state = false;
        for ((index, old), swap) in olds.into_iter().flat_map(|old| (0..inputs.len()).map(move |swap| (old, swap))) {
            let is_own = shares_sink(&self.fed_sinks, old.operator, operator);
            // An edit from now on continues the results that its sinks have, even if another statement's state fits better.
            if self.tolerance == Tolerance::FromNow && has_own_state && !is_own {
                break;
            }
            let ordered = inputs.iter().enumerate().map(|(number, new)| {
                let old = &old.inputs[number ^ swap].branches;
                aligned(old, new).or_else(|| predecessors.contains(&(index, swap)).then(|| as_received(old, new))?)
            });
            let Some(ordered) = ordered.collect::<Option<Vec<_>>>() else { continue };
            let old_results = old.output();
            let mut new = Definition::new(&mut self.terms, graph, operator, old.node, ordered, swap == 1)?;
            let has_same_uid = old.operator.uid == operator.uid && swap == 0;
            if shortfall.intact_input.is_none() {
                shortfall.intact_input = intact_input(&mut self.terms, old, &new)?;
            }
            let (tolerance, substitutes) = allowances(self.tolerance, &self.fed_sinks, old, &new);
            if tolerance == Tolerance::FromNow && self.filter_scope == FilterScope::NewRows {
                new.keep_appended_rows();
            }
            let mismatch = match match_state(&mut self.terms, old, &new, tolerance, substitutes)? {
                MatchOutcome::OtherClause(reason) if is_matched_by_name(old, inputs, swap) => (
                    MismatchLevel::Clause,
                    format!(
                        "{reason} (the columns of a replaced input are matched by name, so they must keep their names)"
                    ),
                ),
                MatchOutcome::OtherClause(reason) => (MismatchLevel::Clause, reason),
                MatchOutcome::Incomplete(missing) => {
                    if has_same_uid {
                        shortfall.replaced_columns = missing.columns;
                    }
                    shortfall.has_needed_state |= is_own;
                    (MismatchLevel::Columns, missing.reason)
                }
                MatchOutcome::Usable(found)
                    if (has_same_uid && tolerance == self.tolerance) || found.difference.is_none() =>
                {
                    has_own_state |= is_own && found.difference.is_none();
                    let changed_results = found.output.other_rows(&old_results);
                    let candidate =
                        Candidate { old: index, found, changed_results, input_columns: new.inputs[0].columns.clone() };
                    if candidate.cost() == (false, 0, false, 0) {
                        return Ok(Ok(candidate));
                    }
                    best = best.into_iter().chain([candidate]).min_by_key(Candidate::cost);
                    continue;
                }
                MatchOutcome::Usable(found) => (MismatchLevel::Rows, found.difference.unwrap_or_default()),
            };
            if mismatch.0 > closest.0 {
                closest = mismatch;
            }
        }
        Ok(best.ok_or(closest.1))
    }

    /// Records in `rows` how a source differs from the old one with its uid.
    fn compare_source(
        &mut self,
        graph: &JobGraph,
        operator: &Operator,
        spec: &SourceSpec,
        rows: &mut Branch,
    ) -> Result<()> {
        let table = &spec.table;
        let Some(old @ Operator { spec: OperatorSpec::Source(before), .. }) = self.same_uid(operator) else {
            rows.difference = Some(format!("table {table} was not read before"));
            rows.past = PastRows::Absent;
            return Ok(());
        };
        if graph.changelog(operator.id).is_inserts() {
            rows.past = PastRows::Final;
        }
        rows.difference = changed_scan(before, spec, self.old.options.table_group.is_some());
        let old_columns = self.old_rows(old).first().map(|rows| rows.columns.clone()).unwrap_or_default();
        if self.watermark(old, before, &old_columns)? != self.watermark(operator, spec, &rows.columns)? {
            rows.time_difference = Some(format!("the watermark of table {table} has changed"));
        }
        let max_ahead = |spec: &SourceSpec| spec.watermark.as_ref()?.limits.max_ahead_ms;
        let [old_rule, rule] = [self.old, graph].map(|graph| graph.options.event_time.has_partition_lateness);
        if old_rule != rule || max_ahead(before) != max_ahead(spec) {
            rows.time_difference = Some(format!("the rules for late rows of table {table} have changed"));
        }
        // A shorter timeout permits every run that a longer one permits, because idleness depends on timing.
        let from = weir_types::event_time::idle_timeout_ms(self.old, old.id);
        let to = weir_types::event_time::idle_timeout_ms(graph, operator.id);
        if from > 0 && (to == 0 || to > from) {
            rows.time_difference = Some("the idle timeout was raised or removed".to_owned());
        }
        Ok(())
    }

    fn watermark(&mut self, source: &Operator, spec: &SourceSpec, columns: &[Value]) -> Result<Option<[TermId; 2]>> {
        let Some(watermark) = &spec.watermark else { return Ok(None) };
        Ok(Some([
            columns[watermark.column].id,
            stateless::term_of(&mut self.terms, &watermark.expr, &source.schema, columns)?,
        ]))
    }

    /// Returns whether a sink would have written the same primary keys as the old one with its uid.
    fn has_same_keys(&self, operator: &Operator, spec: &SinkSpec, rows: &[Branch]) -> bool {
        let Some(old @ Operator { spec: OperatorSpec::Sink(before), .. }) = self.same_uid(operator) else {
            return false;
        };
        let Some(rows) = aligned(self.old_rows(old), rows) else { return false };
        let key = |rows: &Branch, sink: &SinkSpec| {
            sink.primary_key.iter().map(|column| rows.columns.get(*column).map(|value| value.id)).collect::<Vec<_>>()
        };
        let mut pairs = self.old_rows(old).iter().zip(&rows);
        !spec.primary_key.is_empty()
            && pairs.all(|(old, new)| new.other_rows(old).is_none() && key(old, before) == key(new, spec))
    }

    /// Returns why a sink would have written other rows than the old one with its uid.
    fn changed_sink(&self, operator: &Operator, spec: &SinkSpec, rows: &[Branch]) -> Option<String> {
        let table = &spec.table;
        let Some(old @ Operator { spec: OperatorSpec::Sink(before), .. }) = self.same_uid(operator) else {
            return Some(format!("table {table} was not written before"));
        };
        let Some(rows) = aligned(self.old_rows(old), rows) else { return Some(other_input(rows)) };
        let pairs = || self.old_rows(old).iter().zip(&rows);
        if let Some(reason) = pairs().find_map(|(old, new)| new.other_rows(old)) {
            return Some(reason);
        }
        let [old_names, names] =
            [old, operator].map(|sink| sink.schema.fields().iter().map(|field| field.name()).collect::<Vec<_>>());
        if old_names != names || before.primary_key != spec.primary_key || before.metadata != spec.metadata {
            return Some(format!("the columns of table {table} have changed"));
        }
        let mut columns = pairs().flat_map(|(old, new)| old.columns.iter().zip(&new.columns).zip(&names));
        match columns.find(|((old, new), _)| old.id != new.id) {
            Some(((old, new), name)) if old.sql != new.sql => {
                Some(format!("column {name} changed from {} to {}", old.sql, new.sql))
            }
            Some((_, name)) => Some(format!("column {name} is computed from other values or types")),
            None => changed_option(table, &before.connector, &spec.connector).or_else(|| {
                let column = before.changed_null_handling(&old.schema, spec)?;
                Some(format!("table {table} treats NULL in column {column} differently"))
            }),
        }
    }
}
