//! Decides whether one new operator can use the state of one old operator.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::prelude::Expr;
use weir_functions::encode_expr;
use weir_state::columns;
use weir_state::schema::{COUNT_SHIFTS, partners_field};
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind, OperatorSpec, RowChanges};
use weir_types::migration::{StateMigration, TableMigration, Tolerance};

use crate::conditions::Condition;
use crate::definition::{Definition, StateFiltering};
use crate::layout::{MissingState, StateLayout, Substitutes, stored_ids};
use crate::replaced_inputs::OPERAND_ADDED;
use crate::rows::{Branch, added};
use crate::stateless::changed_function;
use crate::terms::{Terms, VolatileCalls, column_index, internal, named_column};

/// The result of comparing two operators of the same kind whose inputs have the same origins.
pub(crate) enum MatchOutcome {
    /// The operators compute different things.
    OtherClause(String),
    Incomplete(MissingState),
    Usable(Box<StateMatch>),
}

/// Old state that has all the columns that a new operator needs.
pub(crate) struct StateMatch {
    layout: StateLayout,
    tolerance: Tolerance,
    /// Why the migrated state would not have the right rows.
    pub(crate) difference: Option<String>,
    /// The new operator's results, in terms of the old operator's.
    pub(crate) output: Branch,
}

pub(crate) fn match_state(
    terms: &mut Terms,
    old: &Definition<'_>,
    new: &Definition<'_>,
    tolerance: Tolerance,
    substitutes: Substitutes,
) -> Result<MatchOutcome> {
    let mut edits = Vec::new();
    for (old, new) in old.clauses.iter().zip(&new.clauses).filter(|(old, new)| old.id != new.id) {
        let edit = if old.sql == new.sql {
            format!("{} has changed", new.name)
        } else {
            format!("{} changed from ({}) to ({})", new.name, old.sql, new.sql)
        };
        if tolerance != Tolerance::FromNow || !old.can_change_from_now || !new.can_change_from_now {
            return Ok(MatchOutcome::OtherClause(edit));
        }
        edits.push(edit);
    }
    let has_new_operands = new.inputs[0].branches.iter().any(|branch| branch.has_new_operands);
    let can_convert = if new.is_retracting { has_new_operands } else { tolerance == Tolerance::FromNow };
    if old.is_retracting != new.is_retracting && !can_convert {
        return Ok(MatchOutcome::OtherClause("the need for retractions has changed".to_owned()));
    }
    if let (OperatorSpec::Join(old), OperatorSpec::Join(new)) = (&old.operator.spec, &new.operator.spec)
        && old.matches_at_window_end
        && !new.matches_at_window_end
    {
        return Ok(MatchOutcome::OtherClause("its rows no longer wait for the end of their window".to_owned()));
    }
    let layout = match StateLayout::new(old, new, substitutes) {
        Ok(layout) => layout,
        Err(missing) => return Ok(MatchOutcome::Incomplete(missing)),
    };
    let mut found = StateMatch { layout, tolerance, difference: None, output: new.output() };
    for edit in edits {
        found.output.difference = Some(edit.clone());
        found.differs(Some(edit), Some(Tolerance::FromNow));
    }
    for value in &mut found.output.columns {
        value.is_null_in_past_rows = found.layout.null_filled.contains(&value.id);
    }
    if new.is_swapped {
        found.layout.changes.push("the inputs are swapped".to_owned());
    }
    for number in 0..new.inputs.len() {
        found.compare_input(terms, old, new, number)?;
    }
    found.compare_ranks(old, new);
    if new.uses_event_time {
        found.differs(new.time_difference(), Some(Tolerance::Settings));
    }
    for call in &new.calls {
        if let AggregateFunction::User(id) = call.spec.function {
            found.differs(
                changed_function(old.graph, new.graph, id),
                (!new.is_retracting).then_some(Tolerance::FromNow),
            );
        }
    }
    if let Some(rows) = new.sorted_rows() {
        found.output = rows.clone();
    }
    found.output.difference = found.difference.clone().or(found.output.difference.take());
    Ok(MatchOutcome::Usable(Box::new(found)))
}

/// Returns an input of a join for which the old join has stored exactly the right rows, with their conversion. The new
/// join could have received all of these rows before any of its other input, so none of them has a match yet.
pub(crate) fn intact_input(
    terms: &mut Terms,
    old: &Definition<'_>,
    new: &Definition<'_>,
) -> Result<Option<(usize, StateMigration)>> {
    let OperatorSpec::Join(join) = &new.operator.spec else { return Ok(None) };
    let can_keep = matches!(join.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Right);
    if !can_keep || new.uses_event_time || old.clauses.iter().zip(&new.clauses).any(|(old, new)| old.id != new.id) {
        return Ok(None);
    }
    for number in 0..new.inputs.len() {
        let Ok(layout) = StateLayout::of_inputs(old, new, Substitutes::None, &[number]) else { continue };
        let mut found = StateMatch { layout, tolerance: Tolerance::Exact, difference: None, output: new.output() };
        found.compare_input(terms, old, new, number)?;
        if found.difference.is_none() && found.partial().is_empty() {
            let mut tables: Vec<_> = found.layout.tables.into_iter().map(|(_, table)| table).collect();
            if join.kind.counts(number)
                && let Some(table) = tables.first_mut()
            {
                table.columns.insert(columns::id(&partners_field()).to_owned(), TableMigration::ZEROS.to_owned());
            }
            return Ok(Some((number, StateMigration { from: old.operator.uid.clone(), tables })));
        }
    }
    Ok(None)
}

impl StateMatch {
    pub(crate) fn changes(&self) -> &[String] {
        &self.layout.changes
    }

    /// Returns the tolerated differences.
    pub(crate) fn partial(&self) -> &[String] {
        &self.layout.partial
    }

    pub(crate) fn migration(&self, old: &Definition<'_>) -> StateMigration {
        let mut migration = StateMigration { from: old.operator.uid.clone(), tables: Vec::new() };
        if self.layout.needs_conversion || !self.layout.changes.is_empty() {
            migration.tables.extend(self.layout.tables.iter().map(|(_, table)| table.clone()));
        }
        migration
    }

    /// Records a difference. `needed` is the lowest tolerance that accepts it, if any does.
    fn differs(&mut self, reason: Option<String>, needed: Option<Tolerance>) {
        let Some(reason) = reason else { return };
        if needed.is_none_or(|needed| needed > self.tolerance) {
            self.difference.get_or_insert(reason);
            return;
        }
        let note = format!("{reason}, which applies to new rows only");
        if !self.layout.partial.contains(&note) {
            self.layout.partial.push(note);
        }
    }

    fn compare_input(
        &mut self,
        terms: &mut Terms,
        old: &Definition<'_>,
        new: &Definition<'_>,
        number: usize,
    ) -> Result<()> {
        let before = &old.inputs[new.old_input(number)];
        let after = &new.inputs[number];
        self.differs(
            (before.ttl_ms != after.ttl_ms).then(|| "the state TTL has changed".to_owned()),
            Some(Tolerance::Settings),
        );
        // With other input rows, the operator would receive retractions of rows that it has never added.
        let needed = (self.tolerance == Tolerance::FromNow && new.is_append_only(number)).then_some(Tolerance::FromNow);
        // A stored row does not reveal which operand of a union it came from.
        let mut can_filter = after.branches.len() == 1 && after.filtering != StateFiltering::Impossible;
        for (before, after) in before.branches.iter().zip(&after.branches) {
            // A new table is read from its start, so it retracts only rows that it has added.
            self.differs(after.has_new_operands.then(|| OPERAND_ADDED.to_owned()), Some(Tolerance::FromNow));
            self.differs(after.additional_rows(before), needed);
            for condition in after.conditions_beyond(before) {
                // A condition can fail on the rows that an earlier one rejects, so none is applied after a skipped one.
                can_filter = can_filter && self.filter(terms, old, new, number, &condition)?;
                self.differs((!can_filter).then(|| added(&condition)), needed);
            }
        }
        Ok(())
    }

    /// Applies a new condition to the stored rows of an input. Returns `false` if that is not possible.
    fn filter(
        &mut self,
        terms: &mut Terms,
        old: &Definition<'_>,
        new: &Definition<'_>,
        number: usize,
        condition: &Condition,
    ) -> Result<bool> {
        let before = &old.inputs[new.old_input(number)];
        let stored = &before.branches[0].columns;
        // Floating-point keys are stored without the sign of zero, which a condition could test.
        let is_altered = |index: &usize| {
            before.keys.contains(index)
                && (stored[*index].data_type.is_floating() || stored[*index].data_type.is_nested())
        };
        let columns: Vec<usize> = (0..stored.len()).filter(|index| !is_altered(index)).collect();
        let keys: Vec<usize> = before.keys.iter().copied().filter(|index| !is_altered(index)).collect();
        let filtering = new.inputs[number].filtering;
        let expr = if let Some(expr) =
            condition.over(terms, stored, if filtering == StateFiltering::Rows { &columns } else { &keys })?
        {
            self.output.conditions.extend(Condition::all_of(terms, &expr, &before.columns, &mut VolatileCalls::new())?);
            expr
        } else if filtering == StateFiltering::RankedRows
            && let Some(expr) = condition.over(terms, stored, &columns)?
        {
            self.output.difference = Some(added(condition));
            expr
        } else {
            return Ok(false);
        };
        let ids = stored_ids(old, new.old_input(number));
        let by_id = expr.transform_up(|expr: Expr| match column_index(&expr).and_then(|index| ids[index].as_ref()) {
            Some(id) => Ok(Transformed::yes(named_column(id))),
            None => Ok(Transformed::no(expr)),
        });
        let filter = encode_expr(&by_id.data().map_err(internal)?, condition.sql.clone())?;
        // A shift has no columns of the input, and stays valid for the remaining rows of its key.
        let tables = self.layout.tables.iter_mut().filter(|(_, table)| table.to != COUNT_SHIFTS);
        for (_, table) in tables.filter(|(input, _)| *input == number) {
            table.filters.push(filter.clone());
        }
        self.layout.changes.push(format!("rows that fail {} are removed", condition.sql));
        Ok(true)
    }

    /// Compares the ranges of two ranks. The operator itself discards the restored rows that exceed its limit.
    fn compare_ranks(&mut self, old: &Definition<'_>, new: &Definition<'_>) {
        let (OperatorSpec::Rank(old), OperatorSpec::Rank(new)) = (&old.operator.spec, &new.operator.spec) else {
            return;
        };
        if (old.from, old.to) == (new.from, new.to) {
            return;
        }
        let [from, to] = [old, new].map(|rank| match (rank.from, rank.to) {
            (1, Some(to)) => format!("the top {to}"),
            (from, Some(to)) => format!("ranks {from} to {to}"),
            (from, None) => format!("ranks {from} and higher"),
        });
        let change = format!("the limit changed from {from} to {to}");
        // With retractions, a rank stores all of its input.
        if new.input == RowChanges::Inserts && new.to.unwrap_or(u64::MAX) > old.to.unwrap_or(u64::MAX) {
            self.output.difference = Some(change.clone());
            self.differs(Some(change), Some(Tolerance::FromNow));
        } else {
            self.output.difference = Some(change.clone());
            self.layout.changes.push(change);
        }
    }
}
