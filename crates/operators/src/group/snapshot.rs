//! The snapshot format of an updating aggregate: one table of groups, and one table for each column whose values are
//! tracked individually.
//!
//! The tables have these columns, listed by id:
//!
//! - `groups` has `key_hash`, `key<i>` for each key, `rows` if the input has retractions, and then the aggregate
//!   columns, as in window aggregates. With retractions, floating-point totals also have the optional `agg<i>.remainder`.
//! - `distinct<i>` is used without retractions. It has `key_hash`, the keys, `value`, and `seen`, which has one bit per
//!   filter.
//! - `values<i>` is used with retractions. It has a `count<f>` column for each filter instead of `seen`.
//! - `list<i>` has the values that call `i` collects, with a `number` that records their order of arrival. For
//!   `COLLECT`, it has each value once, with its number of `copies`.
//! - `views<i>` has the entries of the large views in the accumulators of the user-defined call `i`.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use weir_state::columns::{self, Role, state_field};
use weir_state::expiry::written_field;
use weir_state::file::HASH_COLUMN;
use weir_state::frozen::{RowRef, Show, bytes_cells, key_column, list, removed, word_cells, word_column};
use weir_state::keys::FrozenKeys;
use weir_state::memory::Memory;
use weir_state::pages::FrozenPages;
use weir_state::schema::{GROUPS, remainder_call, remainder_field, view_fields};
use weir_state::spill::OUTLINED_KEYS;
use weir_state::values::{Data, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::graph::AggregateFunction;
use weir_types::restore::COPIES_COLUMN;
use weir_types::{Code, Error, Result};

use super::GroupAggregate;
use crate::aggregate::accumulator::{Accumulator, Kind};
use crate::aggregate::plan::Plan;
use crate::aggregate::remainders::Remainder;
use crate::aggregate::state::{
    RestoredValues, call_fields, check_rows, distinct_fields, freeze_calls, freeze_distinct, key_columns, key_fields,
    list_copies_field, list_fields, restored_keys, with_columns,
};
use crate::operator::Frozen;
use crate::sorted::snapshot::written_ms;

impl GroupAggregate {
    /// See [`crate::operator::Operator::freeze`].
    pub(crate) fn freeze_tables(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        let keys = Arc::new(vec![self.table.keys.freeze(since, memory)]);
        let mut groups = with_columns(FrozenTable::of_keys(GROUPS, &keys), key_columns(&self.plan, &keys, |row| row)?);
        if let Some(rows) = &mut self.rows {
            let rows = rows.freeze(memory);
            groups = groups
                .with_column(rows_field(), word_cells(DataType::Int64, Arc::new(vec![rows]), |count| Some(*count)));
        }
        groups = with_columns(groups, freeze_calls(&self.plan, &mut [&mut self.table], memory)?);
        for (call, accumulator) in self.table.accumulators.iter_mut().enumerate() {
            if let Some(remainders) = accumulator.remainders() {
                let cells = Arc::new(vec![remainders.cells.freeze(memory)]);
                groups =
                    groups.with_column(remainder_field(call), bytes_cells(DataType::Binary, cells, Remainder::stored));
            }
        }
        if let Some(aging) = &mut self.aging {
            let field = written_field();
            let written = aging.expiry.freeze(memory);
            let word = word_column(field.data_type().clone(), move |row| Some(written.written_ms(row.slot)));
            groups = groups.with_column(field, word);
        }
        let gone = removed(&keys);
        let tombstones = with_columns(FrozenTable::of_keys(GROUPS, &gone), key_columns(&self.plan, &gone, |row| row)?);
        let mut tables = vec![groups.with_gone(tombstones)];
        for set in 0..self.plan.sets.len() {
            tables.push(match self.counted.get_mut(set) {
                Some(counted) => {
                    let entries = Arc::new(vec![counted.freeze_entries(since, memory)]);
                    let counts = counted.counts.iter_mut().map(|counts| counts.freeze(memory)).collect();
                    freeze_values(&self.plan, set, &keys, entries, counts)?
                }
                None => {
                    // A distinct value cannot get a tombstone once its group's key has expired, so with a TTL all
                    // remaining values are written.
                    let since = if self.vacant.is_some() { Since::Start } else { since };
                    let (table, locate, own) =
                        freeze_distinct(&self.plan, set, &mut [&mut self.table], &keys, since, memory)?;
                    with_columns(with_columns(table, key_columns(&self.plan, &keys, locate)?), own)
                }
            });
        }
        for (index, (call, accumulator)) in self.plan.calls.iter().zip(&mut self.table.accumulators).enumerate() {
            if let Accumulator::Rows(rows) = accumulator {
                let fields = list_fields(&self.plan, call);
                let mut table = rows.freeze(since, memory).into_table(&list_name(index), keys[0].clone(), &fields)?;
                if call.fold.function == AggregateFunction::Collect {
                    let copies =
                        word_cells(DataType::Int64, Arc::new(vec![rows.freeze_copies(memory)]), |copies| Some(*copies));
                    table = table.with_column(list_copies_field(&fields), copies);
                }
                tables.push(table);
            }
        }
        for views in &self.views {
            tables.extend(views.freeze(&self.plan, since, memory)?);
        }
        Ok(Frozen::of(tables))
    }

    /// See [`crate::operator::Operator::restore`].
    pub(super) fn restore_rows(&mut self, state: &RestoredRows) -> Result<()> {
        if let Some(table) = state.table.strip_prefix(OUTLINED_KEYS) {
            return self.restore_partial_groups(table, &state.rows);
        }
        check_rows(state, &self.state_schemas())?;
        if let Some(call) = self.views.iter().position(|views| views.table_name() == state.table) {
            return self.restore_views(call, &state.rows);
        }
        match (self.set_of(&state.table), self.list_of(&state.table)) {
            (Some(set), _) => self.restore_set(set, &state.rows),
            (None, Some(call)) => self.restore_list(call, &state.rows),
            (None, None) => self.restore_groups(&state.rows),
        }
    }

    /// Rebuilds the calls' lists from their restored values.
    pub(super) fn restore_order(&mut self) -> Result<()> {
        for (call, accumulator) in self.plan.calls.iter().zip(&mut self.table.accumulators) {
            match accumulator {
                Accumulator::Rows(list) if call.fold.function == AggregateFunction::Collect => {
                    list.merge_restored_copies()
                }
                Accumulator::Rows(list) => list.put_in_order(),
                _ => {}
            }
        }
        self.table.record_removals()
    }

    /// Returns the names and schemas of the state tables, starting with the table of groups.
    pub(super) fn state_schemas(&self) -> Vec<(String, Schema)> {
        let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
        let leading = || std::iter::once(hash.clone()).chain(key_fields(&self.plan));
        let rows = self.plan.retracting.then(rows_field);
        let groups = leading().chain(rows).chain(call_fields(&self.plan)).collect::<Vec<_>>();
        let mut schemas = vec![(GROUPS.to_owned(), Schema::new(groups))];
        for set in 0..self.plan.sets.len() {
            let own = if self.plan.retracting {
                value_fields(&self.plan, set)
            } else {
                distinct_fields(&self.plan.sets[set]).to_vec()
            };
            schemas.push((self.set_name(set), Schema::new(leading().chain(own).collect::<Vec<_>>())));
        }
        let lists = self.plan.calls.iter().enumerate().filter(|(_, call)| matches!(call.kind, Kind::Rows(_)));
        schemas.extend(lists.map(|(index, call)| (list_name(index), list_fields(&self.plan, call).schema())));
        let entries = || Schema::new(leading().chain(view_fields()).collect::<Vec<_>>());
        schemas.extend(self.views.iter().map(|views| (views.table_name(), entries())));
        schemas
    }

    pub(super) fn set_name(&self, set: usize) -> String {
        if self.plan.retracting { format!("values{set}") } else { format!("distinct{set}") }
    }

    /// Returns whether a state table has a set of values. Only later changes need these, whereas the current results do not.
    pub fn is_value_set(table: &str) -> bool {
        table.starts_with("values") || table.starts_with("distinct")
    }

    fn set_of(&self, name: &str) -> Option<usize> {
        (0..self.plan.sets.len()).find(|&set| self.set_name(set) == name)
    }

    fn list_of(&self, name: &str) -> Option<usize> {
        (0..self.plan.calls.len()).find(|&call| list_name(call) == name)
    }

    pub(super) fn restore_list(&mut self, call: usize, batch: &RecordBatch) -> Result<()> {
        let first = 1 + self.plan.keys.len();
        let input = restored_keys(&self.plan, batch, 1)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let slots = self.table.find_all(&input, &rows)?;
        let numbers = Values::new(batch.column(first))?;
        let values = Values::new(batch.column(first + 1))?;
        let (Accumulator::Rows(list), Data::Words(numbers)) = (&mut self.table.accumulators[call], &numbers.data)
        else {
            return Ok(());
        };
        list.restore(&values, numbers, &slots)?;
        let copies = batch.schema_ref().fields().iter().position(|field| columns::id(field) == COPIES_COLUMN);
        let copies = copies.and_then(|column| batch.column(column).as_primitive_opt::<Int64Type>());
        if self.plan.calls[call].fold.function == AggregateFunction::Collect {
            list.restore_copies((0..batch.num_rows()).map(|row| copies.map_or(1, |copies| copies.value(row))));
        } else if copies.is_some() {
            return Err(Error::new(
                Code::FailedPrecondition,
                "the snapshot has the counts of COLLECT, but the query needs the values in order",
            )
            .with_hint("Restore with the query that took the snapshot, and then run `weir update`."));
        }
        Ok(())
    }

    fn restore_views(&mut self, user_call: usize, batch: &RecordBatch) -> Result<()> {
        let input = restored_keys(&self.plan, batch, 1)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let slots = self.table.find_all(&input, &rows)?;
        self.views[user_call].restore(input, &slots, &batch.columns()[1 + self.plan.keys.len()..])
    }

    fn restore_groups(&mut self, batch: &RecordBatch) -> Result<()> {
        let first = 1 + self.plan.keys.len();
        let values = batch.columns()[first..].iter().map(Values::new).collect::<Result<Vec<_>>>()?;
        let input = restored_keys(&self.plan, batch, 1)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let (counts, calls) = values.split_at(usize::from(self.plan.retracting));
        let mut slots = Vec::new();
        self.table.restore(&self.plan, &input, calls, &rows, &mut slots)?;
        if let (Some(pages), Some(Values { data: Data::Words(counts), .. })) = (&mut self.rows, counts.first()) {
            pages.grow(self.table.keys.slots(), &0);
            slots.iter().zip(counts.iter()).for_each(|(&slot, &count)| *pages.get_mut(slot) = count);
        }
        self.restore_remainders(batch, &slots);
        self.note_restored(&slots, written_ms(batch)?.as_deref());
        if self.closing.is_some() || self.table.wide_bytes() > 0 || self.table.keeps_rows() {
            self.restored.extend(slots);
        }
        Ok(())
    }

    fn restore_remainders(&mut self, batch: &RecordBatch, slots: &[u32]) {
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let remainders = remainder_call(field).and_then(|call| self.table.accumulators.get_mut(call)?.remainders());
            let Some((remainders, stored)) = remainders.zip(column.as_binary_opt::<i32>()) else { continue };
            for (slot, bytes) in slots.iter().zip(stored) {
                bytes.into_iter().for_each(|bytes| remainders.set(*slot, Remainder::of_stored(bytes)));
            }
        }
    }

    pub(super) fn restore_set(&mut self, set: usize, batch: &RecordBatch) -> Result<()> {
        let first = 1 + self.plan.keys.len();
        let input = restored_keys(&self.plan, batch, 1)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        match self.counted.get_mut(set) {
            None => self.table.restore_distinct(set, &input, &RestoredValues::new(&batch.columns()[first..])?, &rows),
            Some(counted) => {
                let values = Values::for_key(batch.column(first))?;
                let counts = batch.columns()[first + 1..].iter().map(Values::new).collect::<Result<Vec<_>>>()?;
                // Skip values whose group is missing. Snapshots of earlier releases can contain them.
                let find = |row: u32| self.table.keys.find(input.hashes[row as usize], &input.keys, row as usize);
                let known = rows.into_iter().filter_map(|row| Some((row, find(row)?)));
                let (rows, slots): (Vec<u32>, Vec<u32>) = known.unzip();
                counted.restore(&input, &values, &counts, (&rows, &slots))
            }
        }
    }
}

/// Returns the name of the table that stores a call's lists.
pub(super) fn list_name(call: usize) -> String {
    format!("list{call}")
}

/// Returns the field for a group's row count.
fn rows_field() -> Field {
    state_field("rows", Role::Value, "row_count", DataType::Int64, false)
}

/// Returns the state fields of a set's counted values, which follow the key fields.
fn value_fields(plan: &Plan, set: usize) -> Vec<Field> {
    let set = &plan.sets[set];
    let value = state_field("value", Role::MapKey, &set.state_name, set.value_type.clone(), false);
    let count = |filter| {
        let id = format!("count{filter}");
        state_field(&id, Role::Value, &id, DataType::Int64, false)
    };
    std::iter::once(value).chain((0..set.filters.len()).map(count)).collect()
}

fn freeze_values(
    plan: &Plan,
    set: usize,
    groups: &Arc<Vec<FrozenKeys>>,
    entries: Arc<Vec<FrozenKeys>>,
    counts: Vec<FrozenPages<i64>>,
) -> Result<FrozenTable> {
    let name = format!("values{set}");
    let owners = Arc::clone(&entries);
    let group_of = move |row: RowRef| RowRef { slot: owners[0].word(0, row.slot) as u32, ..row };
    let keys = key_columns(plan, groups, group_of)?;
    let groups = Arc::clone(groups);
    let hash = move |entries: &FrozenKeys, row: RowRef| groups[0].hash(entries.word(0, row.slot) as u32);
    let listed = Arc::clone(&entries);
    let hash_of_listed = hash.clone();
    let all = move |show: Show<'_>| list(&listed, FrozenKeys::slots, &hash_of_listed, show);
    let listed = Arc::clone(&entries);
    let changed = move |show: Show<'_>| list(&listed, FrozenKeys::changed_slots, &hash, show);
    let mut count_fields = value_fields(plan, set);
    let value = count_fields.remove(0);
    let values =
        |entries: &Arc<Vec<FrozenKeys>>, column| key_column(value.data_type(), Arc::clone(entries), column, |row| row);

    let mut table = with_columns(FrozenTable::of_rows(&name, all).with_changes(&entries, changed), keys);
    table = table.with_column(value.clone(), values(&entries, 1)?);
    for (field, pages) in count_fields.into_iter().zip(counts) {
        table = table.with_column(field, word_cells(DataType::Int64, Arc::new(vec![pages]), |count| Some(*count)));
    }
    let gone = removed(&entries);
    let tombstones = with_columns(FrozenTable::of_keys(&name, &gone), key_columns(plan, &gone, |row| row)?);
    Ok(table.with_gone(tombstones.with_column(value.clone(), values(&gone, plan.keys.len())?)))
}
