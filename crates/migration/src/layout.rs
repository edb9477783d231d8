//! Maps the state tables and columns of a new operator to those of an old one.

use std::collections::BTreeSet;

use arrow_schema::Schema;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_functions::{encode_expr, types};
use weir_state::columns::{self, Role};
use weir_state::schema::{
    COUNT_SHIFTS, GROUPS, LATE, LIST_CHUNKS, NUMBER, RESULTS, VIEWS, operator_tables, value_sets,
};
use weir_types::graph::{AggregateFunction, AggregateSpec, OperatorSpec};
use weir_types::migration::TableMigration;

use crate::definition::{AggregateCall, Definition};
use crate::retractions::convert_groups;
use crate::sink_columns::ValueUses;
use crate::terms::{TermId, Value, named_column, widens};

/// The tables of a join, by input.
const JOIN_TABLES: [&str; 2] = ["left", "right"];

/// The values with which a call or a column may start if the old state does not have it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Substitutes {
    None,
    /// The values that it replaces in a column of a sink, or else an empty accumulator or NULL.
    Empty,
    /// Like [`Self::Empty`], but the sinks have the same columns as before, so its position also shows what it replaces.
    ReplacedOrEmpty,
}

impl Substitutes {
    /// Returns the substitutes for one input. A retraction would not match a substitute.
    fn for_input(self, definition: &Definition<'_>, input: usize) -> Self {
        if self != Self::None && definition.is_append_only(input) { self } else { Self::None }
    }
}

/// The correspondence between the state of two operators.
#[derive(Default)]
pub(crate) struct StateLayout {
    /// The migration of each table, with the number of the new operator's input that fills it.
    pub(crate) tables: Vec<(usize, TableMigration)>,
    /// Whether any table or column differs, even if only in its id.
    pub(crate) needs_conversion: bool,
    /// Descriptions of the differences that matter to the user.
    pub(crate) changes: Vec<String>,
    /// Descriptions of the edits that do not apply to past rows.
    pub(crate) partial: Vec<String>,
    /// The input columns that are NULL in all stored rows.
    pub(crate) null_filled: BTreeSet<TermId>,
}

/// The reason why an old operator's state lacks something that a new operator needs.
pub(crate) struct MissingState {
    pub(crate) reason: String,
    /// The ids of the new operator's row columns that the old one did not store.
    pub(crate) columns: Vec<String>,
}

impl From<String> for MissingState {
    fn from(reason: String) -> Self {
        Self { reason, columns: Vec::new() }
    }
}

fn other_tables() -> MissingState {
    "the state has another layout".to_owned().into()
}

fn tables_of(definition: &Definition<'_>) -> Vec<(String, Schema)> {
    operator_tables(definition.graph, definition.operator).unwrap_or_default()
}

/// Returns the tables that `new` has once it has taken the state of `old`, whose former windows may need further ones.
fn inherited_tables(old: &Definition<'_>, new: &Definition<'_>) -> Vec<(String, Schema)> {
    let mut operator = new.operator.clone();
    if let (OperatorSpec::WindowAggregate(spec), Some(before)) = (&mut operator.spec, old.operator.window_aggregate()) {
        spec.former_windows.clone_from(&before.former_windows);
    }
    operator_tables(new.graph, &operator).unwrap_or_default()
}

/// Returns the id under which each column of an input is stored, if it is.
pub(crate) fn stored_ids(definition: &Definition<'_>, number: usize) -> Vec<Option<String>> {
    let input = &definition.inputs[number];
    let tables = tables_of(definition);
    let rows = tables.iter().filter(|(name, _)| name == "rows" || name == JOIN_TABLES[number]);
    let mut values =
        rows.flat_map(|(_, schema)| schema.fields()).filter(|field| columns::role(field) == Some(Role::Value));
    let id = |column: usize| match input.keys.iter().position(|key| *key == column) {
        Some(key) => Some(format!("key{key}")),
        None => values.next().map(|field| columns::id(field).to_owned()),
    };
    (0..input.columns.len()).map(id).collect()
}

/// Returns `preferred` if it satisfies `fits`, and otherwise the first index below `count` that does.
fn find(preferred: usize, count: usize, fits: impl Fn(usize) -> bool) -> Option<usize> {
    std::iter::once(preferred).chain(0..count).find(|index| *index < count && fits(*index))
}

impl StateLayout {
    /// Maps the state of two operators whose clauses are equal.
    pub(crate) fn new(
        old: &Definition<'_>,
        new: &Definition<'_>,
        substitutes: Substitutes,
    ) -> Result<Self, MissingState> {
        Self::of_inputs(old, new, substitutes, &[0, 1])
    }

    /// Maps only the tables that some inputs of the new operator fill.
    pub(crate) fn of_inputs(
        old: &Definition<'_>,
        new: &Definition<'_>,
        substitutes: Substitutes,
        inputs: &[usize],
    ) -> Result<Self, MissingState> {
        let mut layout = Self::default();
        let calls = layout.map_calls(old, new, substitutes.for_input(new, 0))?;
        let mut stored = tables_of(old);
        for (name, schema) in inherited_tables(old, new) {
            let mut table = TableMigration { from: name.clone(), to: name.clone(), ..TableMigration::default() };
            let input = usize::from(name == JOIN_TABLES[1]);
            if !inputs.contains(&input) {
                continue;
            }
            let kind = name.trim_end_matches(|character: char| character.is_ascii_digit());
            let number: usize = name[kind.len()..].parse().unwrap_or(0);
            match kind {
                "rows" => layout.map_rows(old, new, input, substitutes, &mut table)?,
                "left" | "right" => {
                    table.from = JOIN_TABLES[new.old_input(input)].to_owned();
                    layout.map_rows(old, new, input, substitutes, &mut table)?;
                }
                COUNT_SHIFTS if stored.iter().any(|(name, _)| name == COUNT_SHIFTS) => {}
                COUNT_SHIFTS => continue,
                GROUPS | LATE | LIST_CHUNKS | RESULTS => {
                    table.columns.extend(schema.fields().iter().filter_map(|field| {
                        let id = columns::id(field);
                        let (call, part) = id.strip_prefix("agg")?.split_once('.')?;
                        let from = match calls.get(call.parse::<usize>().ok()?)? {
                            Some(old) => format!("agg{old}.{part}"),
                            None if part == "value" => TableMigration::NULLS.to_owned(),
                            None => TableMigration::ZEROS.to_owned(),
                        };
                        Some((id.to_owned(), from))
                    }))
                }
                "list" | VIEWS => table.from = format!("{kind}{}", calls[number].ok_or_else(other_tables)?),
                // Only calls that start empty use the table.
                "distinct" | "late_distinct" if !has_set(old, sets_of(new)[number].0) && calls.contains(&None) => {
                    continue;
                }
                "distinct" | "late_distinct" | "values" => {
                    let from = map_value_set(old, new, number, &mut table).ok_or_else(other_tables)?;
                    table.from = format!("{kind}{from}");
                }
                _ => return Err(other_tables()),
            }
            // Each stored table is read once, so it can fill only one table.
            let position = stored.iter().position(|(name, _)| *name == table.from).ok_or_else(other_tables)?;
            let (_, before) = stored.remove(position);
            if name == GROUPS && new.is_retracting != old.is_retracting {
                convert_groups(new, &calls, [&before, &schema], &mut table).ok_or_else(other_tables)?;
            }
            table.columns.retain(|to, from| to != from);
            layout.check_types(&before, &schema, &table)?;
            layout.needs_conversion |=
                table.from != table.to || !table.columns.is_empty() || !columns::same(&before, &schema);
            layout.tables.push((input, table));
        }
        layout.needs_conversion |= !stored.is_empty();
        Ok(layout)
    }

    fn note(&mut self, change: String) {
        if !self.changes.contains(&change) {
            self.changes.push(change);
        }
    }

    /// Returns the index of the old call for each new one, or `None` for a call that starts empty.
    fn map_calls(
        &mut self,
        old: &Definition<'_>,
        new: &Definition<'_>,
        substitutes: Substitutes,
    ) -> Result<Vec<Option<usize>>, MissingState> {
        let equal = |(index, call): (usize, &AggregateCall)| {
            find(index, old.calls.len(), |from| old.calls[from].id == call.id && old.calls[from].has_state_for(call))
        };
        let mut indexes: Vec<_> = new.calls.iter().enumerate().map(equal).collect();
        let uses = (substitutes != Substitutes::None).then(|| ValueUses::of_calls(old, new));
        let missing = |call: &AggregateCall| unknown(&call.sql, old.calls.iter().map(|call| &call.sql));
        for (index, call) in new.calls.iter().enumerate() {
            let continues = |from: usize| format!("{} continues from {}", call.sql, old.calls[from].sql);
            match (indexes[index], &uses) {
                (Some(found), _)
                    if old.calls[found].sql == call.sql || old.calls[found].spec.function != call.spec.function => {}
                (Some(found), _) => self.note(continues(found)),
                (None, None) => return Err(missing(call)),
                (None, Some(uses)) => {
                    let replaced = uses.replaced(index, &indexes);
                    let in_place = (substitutes == Substitutes::ReplacedOrEmpty && is_in_place(old, new, index))
                        .then_some(index)
                        .filter(|_| replaced.is_empty());
                    indexes[index] = replaced
                        .into_iter()
                        .chain(in_place)
                        .find(|from| can_continue(&old.calls[*from].spec, &call.spec));
                    let description = match indexes[index] {
                        Some(from) => continues(from),
                        None if can_start_empty(old, new, index) => format!("{} covers new rows only", call.sql),
                        None => return Err(missing(call)),
                    };
                    self.partial.push(uses.naming(index, description));
                }
            }
        }
        // The correction would overwrite the accumulated results with those of empty calls.
        if let Some(uses) = uses.filter(|_| !new.graph.changelog(new.operator.id).is_inserts()) {
            for index in (0..indexes.len()).filter(|index| indexes[*index].is_none()) {
                if let Some(column) = uses.reset_column(index, &indexes) {
                    return Err(
                        format!("{} cannot continue the results of column {column}", new.calls[index].sql).into()
                    );
                }
            }
        }
        for (_, call) in old.calls.iter().enumerate().filter(|(index, _)| !indexes.contains(&Some(*index))) {
            self.note(format!("{} is removed", call.sql));
        }
        if !indexes.iter().flatten().is_sorted() {
            self.note("the aggregate calls are reordered".to_owned());
        }
        Ok(indexes)
    }

    fn map_rows(
        &mut self,
        old: &Definition<'_>,
        new: &Definition<'_>,
        number: usize,
        substitutes: Substitutes,
        table: &mut TableMigration,
    ) -> Result<(), MissingState> {
        let input = &new.inputs[number];
        let stored = &old.inputs[new.old_input(number)].columns;
        let old_ids = stored_ids(old, new.old_input(number));
        let used: BTreeSet<TermId> = input.columns.iter().map(|value| value.id).collect();
        let substitutes = substitutes.for_input(new, number);
        let schema = new.graph.input_schema(new.operator.id, number).ok_or_else(other_tables)?;
        let mut unused: Vec<usize> = (0..stored.len()).filter(|index| !used.contains(&stored[*index].id)).collect();
        let is_replacement =
            substitutes == Substitutes::ReplacedOrEmpty && unused.len() == 1 && stored.len() == input.columns.len();
        let uses = (substitutes != Substitutes::None).then(|| ValueUses::of_input(old, new, number));
        let naming = |index: usize, description: String| match &uses {
            Some(uses) => uses.naming(index, description),
            None => description,
        };
        let equal = |(index, value): (usize, &Value)| find(index, stored.len(), |from| stored[from].id == value.id);
        let mut origins: Vec<_> = input.columns.iter().enumerate().map(equal).collect();
        // A rank is better rebuilt, which lets an outer join before it fill in the column. A TTL rules that out.
        let inherits_nulls = input.ttl_ms.is_some() || matches!(new.operator.spec, OperatorSpec::Join(_));
        let can_be_null =
            |value: &Value| substitutes != Substitutes::None || (inherits_nulls && value.is_null_in_past_rows);
        let mut missing: Option<MissingState> = None;
        for (index, (value, id)) in input.columns.iter().zip(stored_ids(new, number)).enumerate() {
            if input.keys.contains(&index) {
                continue;
            }
            let id = id.ok_or_else(other_tables)?;
            let is_equal = |index: usize| stored[index].id == value.id;
            let found = find(index, stored.len(), |index| {
                is_equal(index) && widens(&stored[index].data_type, &value.data_type)
            });
            let in_sink = uses.as_ref().and_then(|uses| uses.replaced(index, &origins).first().copied());
            let former_condition = former_condition(old, new, index);
            unused.retain(|column| Some(*column) != former_condition);
            match found.or(origins[index]).or(former_condition).and_then(|index| old_ids[index].clone()) {
                Some(from) => {
                    table.columns.insert(id, from);
                }
                None if in_sink.is_some() || is_replacement => {
                    let replaced = in_sink.or(unused.last().copied()).ok_or_else(other_tables)?;
                    unused.retain(|column| *column != replaced);
                    origins[index] = Some(replaced);
                    table.columns.insert(id, old_ids[replaced].clone().ok_or_else(other_tables)?);
                    self.partial.push(naming(
                        index,
                        format!("stored rows have {} instead of {}", stored[replaced].sql, value.sql),
                    ));
                }
                None if can_be_null(value) && schema.field(index).is_nullable() => {
                    self.null_filled.insert(value.id);
                    table.columns.insert(id, TableMigration::NULLS.to_owned());
                    self.partial.push(naming(index, format!("{} is NULL in stored rows", value.sql)));
                }
                None => missing
                    .get_or_insert_with(|| unknown(&value.sql, stored.iter().map(|value| &value.sql)))
                    .columns
                    .push(id),
            }
        }
        for index in unused {
            self.note(format!("column {} is removed", stored[index].sql));
        }
        missing.map_or(Ok(()), Err)
    }

    fn check_types(&mut self, old: &Schema, new: &Schema, table: &TableMigration) -> Result<(), MissingState> {
        for field in new.fields().iter().filter(|field| columns::id(field) != NUMBER) {
            let id = columns::id(field);
            let from = table.columns.get(id).map_or(id, String::as_str);
            if [TableMigration::NULLS, TableMigration::ZEROS].contains(&from) || table.computed.contains_key(from) {
                continue;
            }
            let stored = old.fields().iter().find(|field| columns::id(field) == from).ok_or_else(other_tables)?;
            if stored.data_type() != field.data_type() {
                let name = if field.name().is_empty() {
                    "an aggregated value".to_owned()
                } else {
                    format!("column {}", field.name())
                };
                let [from, to] = [stored, field].map(|field| types::name(field.data_type()));
                if !widens(stored.data_type(), field.data_type()) {
                    return Err(format!("{name} changed from {from} to {to}").into());
                }
                self.note(format!("{name} is widened from {from} to {to}"));
            }
        }
        Ok(())
    }
}

/// Returns the old input column that has the condition of a pattern's variable, if the new `column` has it now.
fn former_condition(old: &Definition<'_>, new: &Definition<'_>, column: usize) -> Option<usize> {
    let (OperatorSpec::Pattern(old), OperatorSpec::Pattern(new)) = (&old.operator.spec, &new.operator.spec) else {
        return None;
    };
    old.variables.iter().zip(&new.variables).find(|(_, new)| new.column == Some(column))?.0.column
}

/// Returns whether a call has the position of a removed call, among as many calls as before.
fn is_in_place(old: &Definition<'_>, new: &Definition<'_>, index: usize) -> bool {
    old.calls.len() == new.calls.len() && new.calls.iter().all(|call| call.id != old.calls[index].id)
}

/// Returns whether a call with another argument or `FILTER` can use the accumulator of an old one.
fn can_continue(old: &AggregateSpec, new: &AggregateSpec) -> bool {
    old.function == new.function && !old.distinct && !new.distinct
}

/// Returns whether a call can be added to existing groups, as if all of their rows had been NULL.
fn can_start_empty(old: &Definition<'_>, new: &Definition<'_>, index: usize) -> bool {
    let call = &new.calls[index].spec;
    let input = &new.inputs[0];
    let has_empty_result = match call.function {
        AggregateFunction::ArrayAgg
        | AggregateFunction::Collect
        | AggregateFunction::Positional(_)
        | AggregateFunction::User(_) => false,
        AggregateFunction::Count => true,
        _ => new.operator.schema.field(new.first_call() + index).is_nullable(),
    };
    // The call would skip the values that another call with its filter has seen.
    let [argument, filter] = [call.argument, call.filter].map(|column| column.map(|column| input.columns[column].id));
    let has_seen_values =
        sets_of(old).iter().any(|(stored, filters)| Some(*stored) == argument && filters.contains(&filter));
    has_empty_result && !(call.distinct && has_seen_values)
}

fn has_set(definition: &Definition<'_>, argument: TermId) -> bool {
    sets_of(definition).iter().any(|(stored, _)| *stored == argument)
}

/// Reports a value that is not among the `stored` ones, although one of them may be spelt the same.
fn unknown<'a>(sql: &str, mut stored: impl Iterator<Item = &'a String>) -> MissingState {
    if stored.any(|stored| stored == sql) {
        format!("{sql} is computed from other values or types").into()
    } else {
        format!("{sql} is not in the old state").into()
    }
}

/// Returns the argument and the `FILTER` conditions of each table of distinct values.
fn sets_of(definition: &Definition<'_>) -> Vec<(TermId, Vec<Option<TermId>>)> {
    let calls: Vec<AggregateSpec> = definition.calls.iter().map(|call| call.spec.clone()).collect();
    let id = |column: usize| definition.inputs[0].columns[column].id;
    let sets = value_sets(&calls, definition.is_retracting).into_iter();
    sets.map(|(argument, filters)| (id(argument), filters.into_iter().map(|filter| filter.map(id)).collect())).collect()
}

/// Maps the `FILTER` conditions of a table of distinct values, and returns the number of the old table.
fn map_value_set(
    old: &Definition<'_>,
    new: &Definition<'_>,
    number: usize,
    table: &mut TableMigration,
) -> Option<usize> {
    let (argument, filters) = sets_of(new).into_iter().nth(number)?;
    let stored = sets_of(old);
    // A filter that no set of the argument has belongs to a call that starts empty, or that call was rejected before.
    let is_new = |filter: &Option<TermId>| {
        !new.is_retracting && !stored.iter().any(|(of, filters)| *of == argument && filters.contains(filter))
    };
    let from = find(number, stored.len(), |set| {
        stored[set].0 == argument && filters.iter().all(|filter| is_new(filter) || stored[set].1.contains(filter))
    })?;
    let before = &stored[from].1;
    for (index, filter) in filters.iter().enumerate() {
        // The first bit that no old filter uses is clear in every mask.
        let clear_bit = Some(before.len()).filter(|bit| *bit < u64::BITS as usize);
        let former = find(index, before.len(), |index| before[index] == *filter).or(clear_bit)?;
        if new.is_retracting {
            table.columns.insert(format!("count{index}"), format!("count{former}"));
        } else {
            table.seen_bits.push(u32::try_from(former).ok()?);
        }
    }
    if new.is_retracting && filters != *before {
        // A value whose remaining counts are all zero must have no row.
        let is_used = table.columns.values().map(|id| named_column(id).not_eq(lit(0_i64))).reduce(Expr::or)?;
        table.filters.push(encode_expr(&is_used, "the value is in use".to_owned()).ok()?);
    }
    Some(from)
}
