//! Converts keys and accumulators to and from the columns of state tables. Window aggregates and updating aggregates
//! both use this for snapshots.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, UInt64Type};
use weir_state::columns::{self, Role, state_field};
use weir_state::frozen::{Gather, RowRef, Show, bytes_cells, float_cells, key_column, list, wide_cells, word_cells};
use weir_state::keys::FrozenKeys;
use weir_state::memory::Memory;
use weir_state::pages::{Cell, FrozenPages, Pages};
use weir_state::rows::RowFields;
use weir_state::schema::{copies_field, is_optional};
use weir_state::values::{Data, Form, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::graph::AggregateFunction;
use weir_types::{Code, Error, Result};

use super::accumulator::{Accumulator, Kind, Mean, OVERFLOW};
use super::distinct::{DistinctValues, mask_column, owner_of, value_column};
use super::list::List;
use super::names::{Names, SEEN};
use super::plan::{Call, Plan, ValueSet, is_text};
use super::table::{GroupTable, Input};
use super::variance::{Moments, Sums};

/// The columns of a state table that is to be written.
pub(crate) type Columns = Vec<(Field, Gather)>;

/// Appends columns to a state table.
pub(crate) fn with_columns(table: FrozenTable, columns: Columns) -> FrozenTable {
    columns.into_iter().fold(table, |table, (field, gather)| table.with_column(field, gather))
}

/// Checks that restored rows belong to one of the operator's `tables` and match its schema.
///
/// # Errors
/// `FAILED_PRECONDITION` if the table is unknown or the schemas differ. In the latter case, the error shows both.
pub(crate) fn check_rows(state: &RestoredRows, tables: &[(String, Schema)]) -> Result<()> {
    let name = &state.table;
    let Some((_, expected)) = tables.iter().find(|(table, _)| table == name) else {
        return Err(Error::new(Code::FailedPrecondition, format!("state table \"{name}\" is not expected"))
            .with_hint("The snapshot was taken by another query; start without it to begin with empty state."));
    };
    let found = state.rows.schema_ref().fields().iter().filter(|field| !is_optional(field));
    let found: Vec<&Field> = found.map(AsRef::as_ref).collect();
    let expected: Vec<&Field> = expected.fields().iter().map(AsRef::as_ref).collect();
    if found.len() == expected.len() && found.iter().zip(&expected).all(|(found, expected)| fits(found, expected)) {
        return Ok(());
    }
    let describe = |fields: &[&Field]| {
        let fields = fields.iter().map(|field| format!("{} {}", field.name(), field.data_type()));
        fields.collect::<Vec<_>>().join(", ")
    };
    let found = describe(&found);
    let expected = describe(&expected);
    Err(Error::new(Code::FailedPrecondition, format!("state table \"{name}\" does not match the query"))
        .with_detail(format!("the snapshot has ({found}), the query needs ({expected})"))
        .with_hint("Restore with the query that took the snapshot, or start without state."))
}

/// Returns whether a snapshot column matches the expected one, regardless of its display name. In snapshots without
/// column ids, key columns are named `key.<name>` and the others are named after their ids.
fn fits(found: &Field, expected: &Field) -> bool {
    let key = columns::role(expected) == Some(Role::Key) && found.name().starts_with("key.");
    found.data_type() == expected.data_type()
        && (columns::id(found) == columns::id(expected) || (key && columns::role(found).is_none()))
}

/// Returns the state fields of the keys.
pub(crate) fn key_fields(plan: &Plan) -> impl Iterator<Item = Field> {
    (0..plan.keys.len()).map(|index| key_field(plan, index))
}

fn key_field(plan: &Plan, index: usize) -> Field {
    let data_type = plan.key_fields[index].data_type().clone();
    state_field(&format!("key{index}"), Role::Key, &plan.key_names[index], data_type, true)
}

/// Returns the key columns of a snapshot. `locate` maps a row to its group.
pub(crate) fn key_columns(
    plan: &Plan,
    keys: &Arc<Vec<FrozenKeys>>,
    locate: impl Fn(RowRef) -> RowRef + Clone + Send + 'static,
) -> Result<Columns> {
    let column = |(index, key): (usize, &Field)| {
        let gather = key_column(key.data_type(), Arc::clone(keys), index, locate.clone())?;
        Ok((key_field(plan, index), gather))
    };
    plan.key_fields.iter().enumerate().map(column).collect()
}

/// Returns the state fields of the calls' accumulators.
pub(crate) fn call_fields(plan: &Plan) -> impl Iterator<Item = Field> {
    plan.calls.iter().enumerate().flat_map(|(index, call)| call_columns(index, call))
}

/// Freezes the accumulators of all calls in `tables` and returns their columns.
pub(crate) fn freeze_calls(plan: &Plan, tables: &mut [&mut GroupTable], memory: &Memory) -> Result<Columns> {
    let mut columns = Vec::new();
    for (index, call) in plan.calls.iter().enumerate() {
        columns.extend(call_columns(index, call).into_iter().zip(freeze_call(tables, index, call, memory)?));
    }
    Ok(columns)
}

/// Returns the keys of restored rows. The key columns start at index `first`.
///
/// # Errors
/// `CORRUPT` if the keys do not match their stored hashes.
pub(crate) fn restored_keys(plan: &Plan, batch: &RecordBatch, first: usize) -> Result<Input> {
    let input = Input::of_keys(&batch.columns()[first..first + plan.keys.len()], batch.num_rows())?;
    if batch.column(0).as_primitive::<UInt64Type>().values().as_ref() == input.hashes.as_slice() {
        return Ok(input);
    }
    Err(Error::new(Code::Corrupt, "keys in the snapshot's state do not match their stored hashes"))
}

impl GroupTable {
    /// Restores `rows` of a snapshot as groups, and writes the assigned slots to `slots`. `values` has the state
    /// columns of all calls.
    ///
    /// # Errors
    /// `CORRUPT` if a key already exists.
    pub(crate) fn restore(
        &mut self,
        plan: &Plan,
        input: &Input,
        mut values: &[Values],
        rows: &[u32],
        slots: &mut Vec<u32>,
    ) -> Result<()> {
        let before = self.keys.len();
        self.keys.lookup_or_insert(&input.hashes, &input.keys, rows, slots)?;
        if self.keys.len() != before + rows.len() {
            return Err(Error::new(Code::Corrupt, "duplicate key in the snapshot's state"));
        }
        for (call, accumulator) in plan.calls.iter().zip(&mut self.accumulators) {
            let (own, rest) = values.split_at(state_width(call));
            accumulator.grow(self.keys.slots());
            if !own.is_empty() {
                accumulator.restore(own, rows, slots)?;
            }
            values = rest;
        }
        Ok(())
    }

    /// Restores `rows` of a snapshot as distinct values of existing groups.
    ///
    /// # Errors
    /// `CORRUPT` if a group is missing.
    pub(crate) fn restore_distinct(
        &mut self,
        set: usize,
        input: &Input,
        restored: &RestoredValues,
        rows: &[u32],
    ) -> Result<()> {
        let owners = self.find_all(input, rows)?;
        let mut bits: Vec<u64> = rows.iter().map(|&row| restored.masks[row as usize]).collect();
        let found = DistinctValues { owners: &owners, rows, values: &restored.values, hashes: &restored.hashes };
        let mut entries = Vec::new();
        self.distincts[set].insert(found, &mut bits, &mut entries)?;
        self.distincts[set].entries.unmark(&entries);
        Ok(())
    }

    /// Returns the slots of the existing groups to which `rows` belong.
    ///
    /// # Errors
    /// `CORRUPT` if a group is missing.
    pub(crate) fn find_all(&self, input: &Input, rows: &[u32]) -> Result<Vec<u32>> {
        let orphan = || Error::new(Code::Corrupt, "a value in the snapshot's state belongs to no group");
        let find = |&row: &u32| self.keys.find(input.hashes[row as usize], &input.keys, row as usize);
        rows.iter().map(|row| find(row).ok_or_else(orphan)).collect()
    }
}

/// Distinct values read from a snapshot, with the filters that each has passed.
pub(crate) struct RestoredValues {
    values: Values,
    hashes: Vec<u64>,
    masks: arrow::buffer::ScalarBuffer<u64>,
}

impl RestoredValues {
    /// Reads the value column and the mask column.
    pub(crate) fn new(columns: &[ArrayRef]) -> Result<Self> {
        let [values, masks, ..] = columns else { return Err(changed()) };
        let rows = values.len();
        let values = Values::for_key(values)?;
        let mut hashes = Vec::new();
        weir_state::key_hash::hash_values(std::slice::from_ref(&values), rows, &mut hashes);
        Ok(Self { values, hashes, masks: masks.as_primitive::<UInt64Type>().values().clone() })
    }
}

/// Returns the fields of the state table for a call that stores one row per value.
pub(crate) fn list_fields(plan: &Plan, call: &Call) -> RowFields {
    let mut names = Names::new();
    let taken = plan.key_names.iter().chain([&call.state_name]);
    taken.for_each(|name| drop(names.unique(name)));
    let data_type = call.argument_type.clone().unwrap_or(DataType::Null);
    RowFields {
        keys: key_fields(plan).collect(),
        number: Some(state_field("number", Role::MapKey, &names.unique("row_number"), DataType::Int64, false)),
        values: vec![state_field("value", Role::Value, &call.state_name, data_type, true)],
    }
}

/// Returns the field that counts the occurrences of each value in the table of `list`.
pub(crate) fn list_copies_field(list: &RowFields) -> Field {
    let mut names = Names::new();
    list.schema().fields().iter().for_each(|field| drop(names.unique(field.name())));
    copies_field(&names.unique("copies"))
}

/// Returns the state fields of a set's distinct values, which follow the key fields.
pub(crate) fn distinct_fields(set: &ValueSet) -> [Field; 2] {
    let ValueSet { value_type, state_name, .. } = set;
    [
        state_field("value", Role::MapKey, state_name, value_type.clone(), false),
        state_field("seen", Role::Value, SEEN, DataType::UInt64, false),
    ]
}

/// Freezes one set of distinct values in `tables`, whose frozen group keys are `keys`.
///
/// Returns the state table without columns, a function that maps a row to its group, and the columns that the caller
/// must add after its leading ones.
pub(crate) fn freeze_distinct(
    plan: &Plan,
    set: usize,
    tables: &mut [&mut GroupTable],
    keys: &Arc<Vec<FrozenKeys>>,
    since: Since,
    memory: &Memory,
) -> Result<(FrozenTable, impl Fn(RowRef) -> RowRef + Clone + Send + 'static, Columns)> {
    let seen = mask_column(set, tables, memory);
    let entries: Arc<Vec<FrozenKeys>> =
        Arc::new(tables.iter_mut().map(|table| table.distincts[set].entries.freeze(since, memory)).collect());
    let owners = Arc::clone(&entries);
    let owner_of = owner_of(&plan.sets[set])?;
    let locate =
        move |row: RowRef| RowRef { segment: row.segment, slot: owner_of(&owners[row.segment as usize], row.slot) };
    let groups = Arc::clone(keys);
    let owner = locate.clone();
    let hash = move |_: &FrozenKeys, row: RowRef| groups[row.segment as usize].hash(owner(row).slot);
    let listed = Arc::clone(&entries);
    let hash_listed = hash.clone();
    let all = move |show: Show<'_>| list(&listed, FrozenKeys::slots, &hash_listed, show);
    let listed = Arc::clone(&entries);
    let changed = move |show: Show<'_>| list(&listed, FrozenKeys::changed_slots, &hash, show);
    let table = FrozenTable::of_rows(format!("distinct{set}"), all).with_changes(&entries, changed);
    let values = value_column(&plan.sets[set], &entries)?;
    let own = distinct_fields(&plan.sets[set]).into_iter().zip([values, seen]).collect();
    Ok((table, locate, own))
}

/// The type in which the sums for a variance are stored, regardless of the argument's scale.
const UNSCALED: DataType = DataType::Decimal128(38, 0);

/// Returns the number of columns that a call's accumulator has in snapshots.
pub(crate) fn state_width(call: &Call) -> usize {
    match call.kind {
        Kind::Variance(_) => 3,
        Kind::Mean(_) => 2,
        Kind::Value(Form::Wide) if call.fold.function == AggregateFunction::Sum => 2,
        Kind::Count | Kind::Value(_) | Kind::List(_) => 1,
        Kind::Rows(_) => 0,
    }
}

/// Returns the state fields of one call's accumulator.
pub(crate) fn call_columns(index: usize, call: &Call) -> Vec<Field> {
    let sum = call.fold.function == AggregateFunction::Sum;
    let argument = call.argument_type.clone().unwrap_or(DataType::Null);
    let summed = match (&argument, call.kind) {
        (DataType::Decimal128(_, scale), _) => DataType::Decimal128(38, *scale),
        (_, Kind::Value(Form::Float) | Kind::Mean(Form::Float)) => DataType::Float64,
        _ => DataType::Int64,
    };
    let name = &call.state_name;
    let field = |part: &str, suffix: &str, data_type: DataType, nullable| {
        let id = format!("agg{index}.{part}");
        state_field(&id, Role::Value, &format!("{name}{suffix}"), data_type, nullable)
    };
    match call.kind {
        Kind::Count => vec![field("count", "", DataType::Int64, false)],
        Kind::Value(Form::Wide) if sum => {
            vec![field("value", "", summed, true), field("overflow", "_overflow", DataType::Boolean, false)]
        }
        Kind::Value(Form::Float) => vec![field("value", "", DataType::Float64, true)],
        Kind::Value(Form::Bytes) if is_text(&argument) => vec![field("value", "", DataType::Utf8, true)],
        Kind::Value(_) if sum => vec![field("value", "", summed, true)],
        Kind::Value(_) => vec![field("value", "", argument, true)],
        Kind::Mean(_) => {
            vec![field("sum", "_sum", summed, true), field("count", "_count", DataType::Int64, false)]
        }
        Kind::Variance(Form::Float) => vec![
            field("count", "_count", DataType::Int64, false),
            field("mean", "_mean", DataType::Float64, false),
            field("distances", "_distances", DataType::Float64, false),
        ],
        Kind::Variance(_) => vec![
            field("count", "_count", DataType::Int64, false),
            field("sum", "_sum", UNSCALED, true),
            field("squares", "_squares", UNSCALED, true),
        ],
        Kind::List(_) if matches!(call.fold.function, AggregateFunction::User(_)) => {
            vec![field("accumulators", "", DataType::Binary, true)]
        }
        Kind::List(_) => vec![field("values", "", DataType::Binary, true)],
        // These lists have their own state table.
        Kind::Rows(_) => Vec::new(),
    }
}

/// Freezes accumulator `index` of every table by sharing its pages.
fn freeze_all<T: Cell>(
    tables: &mut [&mut GroupTable],
    index: usize,
    memory: &Memory,
    pick: fn(&mut Accumulator) -> Option<&mut Pages<T>>,
) -> Result<Arc<Vec<FrozenPages<T>>>> {
    let frozen = tables.iter_mut().map(|table| pick(&mut table.accumulators[index]).map(|pages| pages.freeze(memory)));
    let frozen: Option<Vec<_>> = frozen.collect();
    frozen.map(Arc::new).ok_or_else(|| Error::internal("an accumulator changed its form"))
}

macro_rules! pages_of {
    ($tables:expr, $index:expr, $memory:expr, $pattern:pat => $pages:expr) => {
        freeze_all($tables, $index, $memory, |accumulator| match accumulator {
            $pattern => Some($pages),
            _ => None,
        })
    };
}

/// Freezes one call's accumulators and returns their columns in the order of [`call_columns`].
pub(crate) fn freeze_call(
    tables: &mut [&mut GroupTable],
    index: usize,
    call: &Call,
    memory: &Memory,
) -> Result<Vec<Gather>> {
    let Some(data_type) = call_columns(index, call).first().map(|field| field.data_type().clone()) else {
        return Ok(Vec::new());
    };
    let count = DataType::Int64;
    Ok(match call.kind {
        Kind::Count => {
            let pages = pages_of!(tables, index, memory, Accumulator::Count(pages) => pages)?;
            vec![word_cells(data_type, pages, |count| Some(*count))]
        }
        Kind::Value(Form::Word) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Word(pages) => pages)?;
            vec![word_cells(data_type, pages, |word| *word)]
        }
        Kind::Value(Form::Float) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Float(pages) => pages)?;
            vec![float_cells(data_type, pages, |float| *float)]
        }
        Kind::Value(Form::Wide) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Wide(pages) => pages)?;
            let flags = Arc::clone(&pages);
            let value = wide_cells(data_type, pages, |wide| wide.filter(|&wide| wide != OVERFLOW));
            let flag = word_cells(DataType::Boolean, flags, |wide| Some((*wide == Some(OVERFLOW)).into()));
            if state_width(call) == 2 { vec![value, flag] } else { vec![value] }
        }
        Kind::Value(Form::Bytes) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Bytes { values, .. } => values)?;
            vec![bytes_cells(data_type, pages, |value| value.as_deref())]
        }
        Kind::Mean(Form::Float) => {
            let pages = pages_of!(tables, index, memory, Accumulator::FloatMean(pages) | Accumulator::ExactMean(pages, _) => pages)?;
            let counts = Arc::clone(&pages);
            let sum = float_cells(data_type, pages, |mean| Some(mean.sum));
            vec![sum, word_cells(count, counts, |mean| Some(mean.count))]
        }
        Kind::Mean(Form::Wide) => {
            let pages = pages_of!(tables, index, memory, Accumulator::WideMean(pages) => pages)?;
            let counts = Arc::clone(&pages);
            let sum = wide_cells(data_type, pages, |mean| Some(mean.sum).filter(|&sum| sum != OVERFLOW));
            vec![sum, word_cells(count, counts, |mean| Some(mean.count))]
        }
        Kind::Mean(_) => {
            let pages = pages_of!(tables, index, memory, Accumulator::WordMean(pages) => pages)?;
            let counts = Arc::clone(&pages);
            let sum = word_cells(data_type, pages, |mean| Some(mean.sum));
            vec![sum, word_cells(count, counts, |mean| Some(mean.count))]
        }
        Kind::Variance(Form::Float) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Moments(pages) | Accumulator::ExactMoments(pages, _) => pages)?;
            let mean = float_cells(DataType::Float64, Arc::clone(&pages), |moments| Some(moments.mean));
            let distances = float_cells(DataType::Float64, Arc::clone(&pages), |moments| Some(moments.distances));
            vec![word_cells(count, pages, |moments| Some(moments.count)), mean, distances]
        }
        Kind::Variance(_) => {
            let pages = pages_of!(tables, index, memory, Accumulator::Sums(pages) => pages)?;
            let sum = wide_cells(UNSCALED, Arc::clone(&pages), |sums| Some(sums.sum).filter(|&sum| sum != OVERFLOW));
            let squares =
                wide_cells(UNSCALED, Arc::clone(&pages), |sums| Some(sums.squares).filter(|&sum| sum != OVERFLOW));
            vec![word_cells(count, pages, |sums| Some(sums.count)), sum, squares]
        }
        Kind::List(_) => {
            let pages = pages_of!(tables, index, memory, Accumulator::List { lists, .. } => lists)?;
            vec![bytes_cells(data_type, pages, List::encoded)]
        }
        Kind::Rows(_) => Vec::new(),
    })
}

impl Accumulator {
    /// Restores `slots` from `rows` of this accumulator's state `columns`.
    pub(crate) fn restore(&mut self, columns: &[Values], rows: &[u32], slots: &[u32]) -> Result<()> {
        let first = &columns[0];
        let present = |row: u32| !first.is_null(row as usize);
        let pairs = || rows.iter().copied().zip(slots.iter().copied());
        match (self, &first.data, columns.get(1).map(|column| &column.data)) {
            (Self::Count(pages), Data::Words(words), None) => {
                pairs().for_each(|(row, slot)| *pages.get_mut(slot) = words[row as usize]);
            }
            (Self::Word(pages), Data::Words(words), None) => {
                pairs().for_each(|(row, slot)| *pages.get_mut(slot) = present(row).then(|| words[row as usize]));
            }
            (Self::Float(pages), Data::Floats(floats), None) => {
                pairs().for_each(|(row, slot)| *pages.get_mut(slot) = present(row).then(|| floats[row as usize]));
            }
            (Self::Wide(pages), Data::Wides(wides), flags) => {
                for (row, slot) in pairs() {
                    let overflow = matches!(flags, Some(Data::Words(flags)) if flags[row as usize] != 0);
                    let value = present(row).then(|| wides[row as usize]);
                    *pages.get_mut(slot) = if overflow { Some(OVERFLOW) } else { value };
                }
            }
            (Self::Bytes { values, heap }, Data::Bytes(bytes), None) => {
                for (row, slot) in pairs().filter(|(row, _)| present(*row)) {
                    let value = bytes.value(row as usize);
                    *heap += value.len();
                    *values.get_mut(slot) = Some(value.into());
                }
            }
            (Self::List { lists, heap, .. }, Data::Bytes(bytes), None) => {
                for (row, slot) in pairs().filter(|(row, _)| present(*row)) {
                    let list = List::of(bytes.value(row as usize));
                    *heap += list.len();
                    *lists.get_mut(slot) = list;
                }
            }
            (Self::WordMean(pages), Data::Words(sums), Some(Data::Words(counts))) => {
                for (row, slot) in pairs() {
                    *pages.get_mut(slot) = Mean { sum: sums[row as usize], count: counts[row as usize] };
                }
            }
            (Self::FloatMean(pages) | Self::ExactMean(pages, _), Data::Floats(sums), Some(Data::Words(counts))) => {
                for (row, slot) in pairs() {
                    *pages.get_mut(slot) = Mean { sum: sums[row as usize], count: counts[row as usize] };
                }
            }
            (Self::WideMean(pages), Data::Wides(sums), Some(Data::Words(counts))) => {
                for (row, slot) in pairs() {
                    let sum = if present(row) { sums[row as usize] } else { OVERFLOW };
                    *pages.get_mut(slot) = Mean { sum, count: counts[row as usize] };
                }
            }
            (Self::Sums(pages), Data::Words(counts), Some(Data::Wides(sums))) => {
                let Some(Values { data: Data::Wides(squares), .. }) = columns.get(2) else { return Err(changed()) };
                let sum = |column: usize, sums: &[i128], row: u32| {
                    if columns[column].is_null(row as usize) { OVERFLOW } else { sums[row as usize] }
                };
                for (row, slot) in pairs() {
                    let (count, sum, squares) = (counts[row as usize], sum(1, sums, row), sum(2, squares, row));
                    *pages.get_mut(slot) = Sums { count, sum, squares };
                }
            }
            (Self::Moments(pages) | Self::ExactMoments(pages, _), Data::Words(counts), Some(Data::Floats(means))) => {
                let Some(Values { data: Data::Floats(distances), .. }) = columns.get(2) else { return Err(changed()) };
                for (row, slot) in pairs() {
                    let count = counts[row as usize];
                    let mean = means[row as usize];
                    *pages.get_mut(slot) = Moments { count, mean, distances: distances[row as usize] };
                }
            }
            _ => return Err(changed()),
        }
        Ok(())
    }
}

fn changed() -> Error {
    Error::internal("an accumulator's state changed its form")
}
