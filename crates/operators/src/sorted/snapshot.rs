//! The snapshot format of sorted rows: one table with an entry for each row, identified by its key and sequence number.

use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::UInt64Type;
use weir_state::columns;
use weir_state::expiry::WRITTEN;
use weir_state::key_hash::hash_values;
use weir_state::memory::Memory;
use weir_state::values::{Data, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::{Code, Error, Result};

use super::{FRESH, Input, ROWS, RowPlan, Sorted};
use crate::aggregate::state::check_rows;

impl Sorted {
    /// Performs the synchronous part of a snapshot.
    pub(crate) fn freeze(&mut self, since: Since, memory: &Memory) -> Result<FrozenTable> {
        // Keys are written only as part of their rows, so their own changes need no tracking.
        let keys = self.keys.freeze(Since::Start, memory);
        self.rows.freeze(since, memory).into_table(ROWS, keys, &self.plan.fields)
    }

    /// Restores rows from a snapshot, and calls `show` with each row's slot and its index in the input. Call
    /// [`Sorted::put_in_order`] afterwards.
    pub(crate) fn restore(&mut self, state: &RestoredRows, show: impl FnMut(&Self, &Input, u32, usize)) -> Result<()> {
        check_rows(state, &self.plan.state_tables())?;
        self.restore_rows(&state.rows, show)
    }

    pub(super) fn restore_rows(
        &mut self,
        batch: &RecordBatch,
        mut show: impl FnMut(&Self, &Input, u32, usize),
    ) -> Result<()> {
        let first = 1 + self.plan.keys.len();
        let input = restored(&self.plan, batch, first + 1)?;
        let written = written_ms(batch)?;
        let Data::Words(numbers) = Values::new(batch.column(first))?.data else {
            return Err(Error::internal("numbers are not integers"));
        };
        let (rows, mut slots): (Vec<u32>, _) = ((0..input.rows as u32).collect(), Vec::new());
        self.locate(&input, &rows, &mut slots)?;
        for (row, &key) in slots.iter().enumerate() {
            let written_ms = written.as_ref().map_or(self.now_ms, |written| written[row]);
            self.rows.set_time(written_ms);
            if let Some(idle) = &mut self.idle {
                idle.touch_if_later(key, written_ms);
            }
            let slot = self.rows.restore(key, numbers[row], &input.values, row)?;
            if slot >= FRESH {
                return Err(Error::new(Code::Unsupported, "a snapshot holds 2³¹ rows for one subtask")
                    .with_hint("Restore at a higher parallelism."));
            }
            if self.restored.last().is_none_or(|(last, _)| *last != key) {
                self.restored.push((key, self.lists[key as usize].len()));
            }
            self.lists[key as usize].push(input.entry(row, slot));
            show(self, &input, slot, row);
        }
        Ok(())
    }

    /// Sorts the rows of the restored keys and returns those keys. All of their rows must have been restored.
    pub(crate) fn put_in_order(&mut self) -> Vec<u32> {
        self.put_in_order_with(&Input::default())
    }

    /// Like [`Sorted::put_in_order`], for keys that may have rows of `input`.
    pub(super) fn put_in_order_with(&mut self, input: &Input) -> Vec<u32> {
        let mut keys = std::mem::take(&mut self.restored);
        keys.sort_unstable();
        keys.dedup_by_key(|(key, _)| *key);
        for &(key, earlier_rows) in &keys {
            let mut list = std::mem::take(&mut self.lists[key as usize]);
            if list.len() > 2 * earlier_rows {
                list.sort(|a, b| self.compare_with_age(input, *a, *b));
            } else {
                let added: Vec<_> = (earlier_rows..list.len()).filter_map(|_| list.pop()).collect();
                for entry in added {
                    list.insert(list.find(|other| self.compare_with_age(input, other, entry).is_lt()), entry);
                }
            }
            self.lists[key as usize] = list;
        }
        keys.into_iter().map(|(key, _)| key).collect()
    }
}

/// Returns the last write times of a snapshot's rows, if the snapshot stores them.
pub(crate) fn written_ms(batch: &RecordBatch) -> Result<Option<ScalarBuffer<i64>>> {
    let column = batch.schema_ref().fields().iter().position(|field| columns::id(field) == WRITTEN);
    let Some(column) = column else { return Ok(None) };
    match Values::new(batch.column(column))?.data {
        Data::Words(words) => Ok(Some(words)),
        _ => Err(Error::internal("times are not timestamps")),
    }
}

/// Converts restored rows to an `Input`. Their value columns start at index `first`.
///
/// # Errors
/// `CORRUPT` if the keys do not match their stored hashes.
pub(crate) fn restored(plan: &RowPlan, batch: &RecordBatch, first: usize) -> Result<Input> {
    let columns = batch.columns();
    let rows = batch.num_rows();
    let keys = columns[1..=plan.keys.len()].iter().map(Values::for_key).collect::<Result<Vec<_>>>()?;
    let values = columns[first..first + plan.values.len()].iter().map(Values::new).collect::<Result<Vec<_>>>()?;
    let mut hashes = Vec::new();
    let mut leads = Vec::new();
    hash_values(&keys, rows, &mut hashes);
    if batch.column(0).as_primitive::<UInt64Type>().values().as_ref() != hashes.as_slice() {
        return Err(Error::new(Code::Corrupt, "keys in the snapshot's state do not match their stored hashes"));
    }
    plan.order.leads(&values, rows, &mut leads);
    Ok(Input { rows, hashes, keys, ties: plan.order.ties(&values, rows), values, leads, columns: Vec::new() })
}
