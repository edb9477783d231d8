//! The snapshot format of a window aggregate: one table of groups, and one table per set of distinct values.
//!
//! The tables have these columns, listed by id:
//!
//! - `groups` has `key_hash`, `slice_start`, `key<i>` for each key, and then the columns of each aggregate. For the
//!   aggregate at position `i`, these are `agg<i>.count`, or `agg<i>.value` (with `agg<i>.overflow` for a decimal sum),
//!   or `agg<i>.sum` and `agg<i>.count` for an average.
//! - `distinct<i>` has `key_hash`, `slice_start`, the keys, `value`, and `seen`, which has one bit per filter.
//! - `late` and `late_distinct<i>` hold the rows that were late for some windows of their slice. They have the same
//!   columns, plus `first_end` after `slice_start`: the end of the first window that the rows count toward.
//! - `list_chunks` has `key_hash`, `slice_start`, the keys, `chunk`, and `agg<i>.values` for each list. It holds the
//!   [first values](crate::aggregate::chunks) of the long lists in `groups`, if the state was spilled.
//!
//! The [`crate::aggregate::names`] module defines the display names of the columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema};
use weir_state::columns::CLOCK;
use weir_state::file::HASH_COLUMN;
use weir_state::frozen::{RowRef, word_column};
use weir_state::keys::FrozenKeys;
use weir_state::memory::Memory;
use weir_state::schema::{GROUPS, LATE, LIST_CHUNKS, first_end_field};
use weir_state::values::{Data, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::{Code, Error, Result};

use super::{Groups, WindowAggregate};
use crate::aggregate::chunks::{Chunks, chunk_fields};
use crate::aggregate::plan::Plan;
use crate::aggregate::state::{
    Columns, RestoredValues, call_fields, check_rows, distinct_fields, freeze_calls, freeze_distinct, key_columns,
    key_fields, restored_keys,
};
use crate::aggregate::table::{GroupTable, Input};
use crate::operator::Frozen;

/// The time columns that identify a table's slices, each with one value per slice.
type Instants = Vec<(Field, Arc<Vec<i64>>)>;

/// Row indices grouped by `(first_end, slice_start)`. `first_end` is the end of the first window that partly late rows
/// count toward, and 0 for other rows.
type RowsBySlice = Vec<((i64, i64), Vec<u32>)>;

/// Returns the name of the table of groups, or of the table of one `set` of distinct values. `late` selects the tables
/// for rows that count toward only some of their slice's windows.
pub(super) fn table_name(late: bool, set: Option<usize>) -> String {
    match (late, set) {
        (false, None) => GROUPS.to_owned(),
        (true, None) => LATE.to_owned(),
        (false, Some(set)) => format!("distinct{set}"),
        (true, Some(set)) => format!("{LATE}_distinct{set}"),
    }
}

/// The inverse of [`table_name`].
fn of_table_name(name: &str) -> (bool, Option<usize>) {
    let late = name.strip_prefix(LATE);
    let set = late.map_or(name, |name| name.trim_start_matches('_')).strip_prefix("distinct");
    (late.is_some(), set.and_then(|set| set.parse().ok()))
}

impl WindowAggregate {
    /// See [`crate::operator::Operator::freeze`].
    pub(super) fn freeze_tables(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        if !self.fired.is_empty() {
            return Err(Error::internal("a barrier arrived while windows were being emitted"));
        }
        let plan = &self.plan;
        let mut tables = Vec::new();
        if let Some(&live_from) = self.slices.keys().next() {
            let starts = Arc::new(self.slices.keys().copied().collect::<Vec<i64>>());
            let slices = (vec![(self.slice_field.clone(), starts)], self.slices.values_mut().collect());
            // Slices are removed in order of their starts, so all stored rows of earlier slices are obsolete.
            let slices = freeze_slices(plan, Some(&mut self.chunks), slices, since, memory)?.into_iter();
            tables.extend(slices.map(|table| table.with_live_from(live_from)));
        }
        let held = self.held.slices_mut();
        if !held.is_empty() {
            let places = |pick: fn(&(i64, i64)) -> i64| Arc::new(held.keys().map(pick).collect::<Vec<i64>>());
            let ends = places(|place| place.0);
            let starts = places(|place| place.1);
            let instants = vec![(self.slice_field.clone(), starts), (first_end_field(), ends)];
            // Few rows are late for only some of their windows, so their slices are written in full, even in an
            // incremental checkpoint.
            tables.extend(freeze_slices(plan, None, (instants, held.values_mut().collect()), Since::Start, memory)?);
        }
        Ok(Frozen::of(tables))
    }

    /// See [`crate::operator::Operator::restore`].
    pub(super) fn restore_rows(&mut self, state: &RestoredRows) -> Result<()> {
        check_rows(state, &self.state_schemas())?;
        if state.table == LIST_CHUNKS {
            return self.restore_chunks(&state.rows);
        }
        let (late, set) = of_table_name(&state.table);
        // Older snapshots do not store a processing-time horizon.
        let of_clock = state.rows.schema_ref().fields().iter().any(|field| field.metadata().contains_key(CLOCK));
        if set.is_none() && self.window.by_clock() == of_clock {
            self.fired_until = state.horizon.clone();
        }
        let (input, slices) = self.restored_rows(late, &state.rows)?;
        let columns = &state.rows.columns()[1 + self.instant_fields(late).len() + self.plan.keys.len()..];
        match set {
            None => {
                let values = columns.iter().map(Values::new).collect::<Result<Vec<_>>>()?;
                let restore = |slice: &mut GroupTable, plan: &Plan, rows: &[u32]| {
                    slice.restore(plan, &input, &values, rows, &mut Vec::new())
                };
                self.restore_slices(late, &slices, restore)
            }
            Some(set) => {
                let restored = RestoredValues::new(columns)?;
                self.restore_slices(late, &slices, |slice, _, rows| {
                    slice.restore_distinct(set, &input, &restored, rows)
                })
            }
        }
    }

    fn restore_chunks(&mut self, batch: &RecordBatch) -> Result<()> {
        let (input, slices) = self.restored_rows(false, batch)?;
        let columns = &batch.columns()[2 + self.plan.keys.len()..];
        for ((_, start), rows) in slices {
            let slice = Self::slice(&mut self.slices, &mut self.state_bytes, &self.plan, start, 0)?;
            self.state_bytes += slice.bytes();
            self.chunks.restore(&self.plan, columns, &rows, (start, &slice.find_all(&input, &rows)?))?;
        }
        Ok(())
    }

    /// Puts the restored chunks back into their lists.
    pub(super) fn complete_lists(&mut self) -> Result<()> {
        for (start, chunks) in self.chunks.take_restored() {
            let slice = Self::slice(&mut self.slices, &mut self.state_bytes, &self.plan, start, 0)?;
            chunks.prepend_to(slice);
            self.state_bytes += slice.bytes();
            self.forget_merged(start)?;
        }
        Ok(())
    }

    fn restore_slices(
        &mut self,
        late: bool,
        slices: &[((i64, i64), Vec<u32>)],
        restore: impl Fn(&mut GroupTable, &Plan, &[u32]) -> Result<()>,
    ) -> Result<()> {
        for ((first_end, start), rows) in slices {
            if late {
                self.with_held((*first_end, *start), |slice, plan, _| restore(slice, plan, rows))?;
                continue;
            }
            let slice = Self::slice(&mut self.slices, &mut self.state_bytes, &self.plan, *start, rows.len())?;
            restore(slice, &self.plan, rows)?;
            self.state_bytes += slice.bytes();
            self.forget_merged(*start)?;
        }
        Ok(())
    }

    /// Returns the names and schemas of the state tables.
    pub(super) fn state_schemas(&self) -> Vec<(String, Schema)> {
        let schema = |late, own: Vec<Field>| {
            let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
            let leading = std::iter::once(hash).chain(self.instant_fields(late)).chain(key_fields(&self.plan));
            Schema::new(leading.chain(own).collect::<Vec<_>>())
        };
        let tables = |late| {
            let fields = |own| schema(late, own);
            let groups = (table_name(late, None), fields(call_fields(&self.plan).collect()));
            let sets = self.plan.sets.iter().enumerate();
            let distincts: Vec<_> =
                sets.map(|(index, set)| (table_name(late, Some(index)), fields(distinct_fields(set).into()))).collect();
            std::iter::once(groups).chain(distincts)
        };
        let late = self.timeline.overlaps().then(|| tables(true));
        let chunks = chunk_fields(&self.plan).map(|own| (LIST_CHUNKS.to_owned(), schema(false, own)));
        tables(false).chain(late.into_iter().flatten()).chain(chunks).collect()
    }

    /// Returns the fields that identify a slice.
    fn instant_fields(&self, late: bool) -> Vec<Field> {
        std::iter::once(self.slice_field.clone()).chain(late.then(first_end_field)).collect()
    }

    /// Returns the keys of restored rows, and the rows grouped by slice. Late rows are also grouped by the end of the
    /// first window that they count toward.
    fn restored_rows(&self, late: bool, batch: &RecordBatch) -> Result<(Input, RowsBySlice)> {
        let input = restored_keys(&self.plan, batch, 1 + self.instant_fields(late).len())?;
        let starts = match Values::new(batch.column(1))?.data {
            Data::Words(starts) if starts.iter().all(|&start| self.timeline.is_slice_start(start)) => starts,
            _ => {
                return Err(Error::new(Code::FailedPrecondition, "the snapshot's state has different window bounds")
                    .with_hint("Size, slide and offset of a window cannot change; start without state."));
            }
        };
        if late {
            let Data::Words(ends) = Values::new(batch.column(2))?.data else {
                return Err(Error::internal("window ends are not timestamps"));
            };
            let mut slices = BTreeMap::<(i64, i64), Vec<u32>>::new();
            let places = ends.iter().copied().zip(starts.iter().copied());
            (0..).zip(places).for_each(|(row, place)| slices.entry(place).or_default().push(row));
            return Ok((input, slices.into_iter().collect()));
        }
        let mut groups = Groups::default();
        groups.fill(|start| (start, start + 1), &starts);
        Ok((input, groups.used().iter().map(|(start, rows)| ((0, *start), rows.clone())).collect()))
    }
}

/// Freezes slices into a table of groups and one table per set of distinct values. `chunks` is absent for the slices of late
/// rows, whose lists stay whole.
fn freeze_slices(
    plan: &Plan,
    chunks: Option<&mut Chunks>,
    (instants, mut slices): (Instants, Vec<&mut GroupTable>),
    since: Since,
    memory: &Memory,
) -> Result<Vec<FrozenTable>> {
    let keys: Arc<Vec<FrozenKeys>> =
        Arc::new(slices.iter_mut().map(|slice| slice.keys.freeze(since, memory)).collect());
    let late = chunks.is_none();
    let chunks = chunks.and_then(|chunks| chunks.freeze(plan, &mut slices, memory));
    let leading = leading_columns(plan, &instants, &keys, |row| row)?;
    let columns = leading.into_iter().chain(freeze_calls(plan, &mut slices, memory)?);
    let with_column = |table: FrozenTable, (field, gather)| table.with_column(field, gather);
    let mut tables = vec![columns.fold(FrozenTable::of_keys(table_name(late, None), &keys), with_column)];
    for set in 0..plan.sets.len() {
        let (table, locate, own) = freeze_distinct(plan, set, &mut slices, &keys, since, memory)?;
        let columns = leading_columns(plan, &instants, &keys, locate)?.into_iter().chain(own);
        tables.push(columns.fold(table.named(table_name(late, Some(set))), with_column));
    }
    if let Some((table, locate, own)) = chunks {
        tables.push(leading_columns(plan, &instants, &keys, locate)?.into_iter().chain(own).fold(table, with_column));
    }
    Ok(tables)
}

/// Returns the columns that follow the key hash in every table. `locate` maps a row to its group.
fn leading_columns(
    plan: &Plan,
    instants: &Instants,
    keys: &Arc<Vec<FrozenKeys>>,
    locate: impl Fn(RowRef) -> RowRef + Clone + Send + 'static,
) -> Result<Columns> {
    let instants = instants.iter().map(|(field, instants)| {
        let instants = Arc::clone(instants);
        (field.clone(), word_column(field.data_type().clone(), move |row| Some(instants[row.segment as usize])))
    });
    Ok(instants.chain(key_columns(plan, keys, locate)?).collect())
}
