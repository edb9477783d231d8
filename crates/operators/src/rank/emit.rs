//! Emits the changes that a batch has caused in the Top-N result.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Int64Array, RecordBatch, RecordBatchOptions};
use arrow::buffer::ScalarBuffer;
use arrow_schema::SchemaRef;
use hashbrown::{HashMap, HashSet};
use weir_types::graph::Output;
use weir_types::{Error, Result};

use super::difference::OldResult;
use super::ranks::Ranked;
use super::{Pending, Rank};
use crate::element::BatchLimits;
use crate::element::{Batch, RowOp};
use crate::operator::Collector;
use crate::portion::Room;
use crate::sorted::cursor::Cursor;
use crate::sorted::{Changing, FRESH, Input, Picked, Sorted};

/// The queue of output rows.
#[derive(Debug)]
pub(super) struct Emitted {
    schema: SchemaRef,
    pub(super) rank_column: bool,
    ops: Vec<u8>,
    rows: Vec<u32>,
    ranks: Vec<i64>,
    /// The number of rows already emitted.
    sent: usize,
    /// If the keys are ordered by their last rows, that row of the current batch for each key hash.
    pub(super) last_rows: Option<HashMap<u64, u32>>,
}

impl Emitted {
    pub(super) fn new(schema: SchemaRef, rank_column: bool) -> Self {
        Self { schema, rank_column, ops: Vec::new(), rows: Vec::new(), ranks: Vec::new(), sent: 0, last_rows: None }
    }

    pub(super) fn push(&mut self, op: RowOp, ranked: &Ranked) {
        self.ops.push(op as u8);
        self.rows.push(ranked.entry.row);
        if self.rank_column {
            self.ranks.push(ranked.rank as i64);
        }
    }

    /// Queues a row of the current batch, without a rank.
    pub(super) fn push_input_row(&mut self, op: RowOp, row: u32) {
        self.push_stored_row(op, FRESH | row);
    }

    /// Queues a stored row, without a rank.
    pub(super) fn push_stored_row(&mut self, op: RowOp, slot: u32) {
        self.ops.push(op as u8);
        self.rows.push(slot);
    }

    /// Queues the removed and then the inserted rows, without ranks. A row that is in both lists is omitted.
    pub(super) fn push_net_changes(&mut self, [inserted, removed]: [&[u32]; 2]) {
        for (op, rows, opposite) in [(RowOp::Delete, removed, inserted), (RowOp::Insert, inserted, removed)] {
            let opposite: HashSet<u32> = opposite.iter().copied().collect();
            self.rows.extend(rows.iter().filter(|row| !opposite.contains(*row)));
            self.ops.resize(self.rows.len(), op as u8);
        }
    }

    /// Returns whether all queued rows have been emitted.
    pub(super) fn is_empty(&self) -> bool {
        self.sent == self.rows.len()
    }

    /// Returns whether enough rows are queued to fill a batch by row count.
    pub(super) fn is_full(&self) -> bool {
        self.rows.len() - self.sent >= BatchLimits::default().rows
    }

    /// Emits one batch of the queued rows. Rows from `input` do not count towards the size limit, because they already
    /// fit in one batch.
    pub(super) fn flush(&mut self, sorted: &Sorted, input: &Input, out: &mut dyn Collector) -> Result<()> {
        let bytes = |&row: &u32| if row < FRESH { sorted.rows.row_bytes(row) } else { 0 };
        let some = self.sent..self.sent + Room::default().take_some(self.rows[self.sent..].iter().map(bytes));
        if !some.is_empty() {
            let rows = &self.rows[some.clone()];
            let picked = Picked { plan: &sorted.plan, input, kept: (&sorted.keys, &sorted.rows), rows };
            let mut columns = picked.columns()?;
            if self.rank_column {
                columns.push(Arc::new(Int64Array::from(self.ranks[some.clone()].to_vec())));
            }
            let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
            let batch = RecordBatch::try_new_with_options(SchemaRef::clone(&self.schema), columns, &options)
                .map_err(|error| Error::internal("rows do not fit the schema").with_detail(error.to_string()))?;
            let ops = &self.ops[some.clone()];
            let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
            let ops = (!inserts).then(|| ScalarBuffer::from(ops.to_vec()));
            out.set_origins(&|| match &self.last_rows {
                Some(last_rows) => origins(sorted, input, rows, last_rows),
                None => {
                    let first_rows = input.hashes.iter().copied().zip(0..input.rows as u32).rev().collect();
                    origins(sorted, input, rows, &first_rows)
                }
            });
            out.emit(Output::Main, Batch { rows: batch, ops })?;
        }
        self.sent = some.end;
        if self.is_empty() {
            self.ops.clear();
            self.rows.clear();
            self.ranks.clear();
            self.sent = 0;
        }
        Ok(())
    }
}

/// Returns, for each of `rows`, the input row that `by_key` has for its key hash.
fn origins(sorted: &Sorted, input: &Input, rows: &[u32], by_key: &HashMap<u64, u32>) -> Vec<u32> {
    let hash = |&row: &u32| match row.checked_sub(FRESH) {
        Some(row) => input.hashes[row as usize],
        None => sorted.keys.hash(sorted.rows.owner(row)),
    };
    rows.iter().map(|row| by_key.get(&hash(row)).copied().unwrap_or(0)).collect()
}

impl Rank {
    /// Returns the touched keys of a batch in the order in which their changes are emitted.
    pub(super) fn in_emission_order(
        &mut self,
        input: &Input,
        mut touched: Vec<(u32, OldResult)>,
    ) -> Vec<(u32, OldResult)> {
        let Some(last_rows) = &mut self.emitted.last_rows else { return touched };
        let Sorted { keys, lists, .. } = &self.sorted;
        last_rows.clear();
        last_rows.extend(input.hashes.iter().copied().zip(0..input.rows as u32));
        // Of append-only input, the lists tell which rows have entered the result. The other rows change nothing.
        for &(key, _) in touched.iter().filter(|_| self.changing.is_none()) {
            let entered = lists[key as usize].iter().filter_map(|entry| entry.row.checked_sub(FRESH));
            last_rows.extend(entered.max().map(|row| (keys.hash(key), row)));
        }
        touched.sort_by_cached_key(|&(key, _)| last_rows.get(&keys.hash(key)).copied());
        touched
    }

    /// Queues a delete for the batch's retractions of keys that had no result. Any other key gets its net change instead.
    pub(super) fn delete_unknown_keys(&mut self, input: &Input, touched: &[(u32, OldResult)]) {
        let Some(changing) = self.changing.as_ref().filter(|changing| !changing.strays().is_empty()) else { return };
        let known: HashSet<u32> = touched.iter().filter(|(_, old)| !old.is_empty).map(|(key, _)| *key).collect();
        for &row in changing.strays() {
            if self
                .sorted
                .keys
                .find(input.hashes[row as usize], &input.keys, row as usize)
                .is_none_or(|key| !known.contains(&key))
            {
                self.emitted.push(
                    RowOp::Delete,
                    &Ranked { entry: input.entry(row as usize, FRESH | row), rank: self.ranks.from },
                );
            }
        }
    }

    /// Queues the batch's retractions of unknown keys. If the key has a new row by now, a consumer that replaces rows by
    /// key needs no retraction, and must not see a delete.
    pub(super) fn forward_unknown_retractions(&mut self, input: &Input) {
        for &row in self.changing.iter().flat_map(|changing| changing.strays()) {
            let key = self.sorted.keys.find(input.hashes[row as usize], &input.keys, row as usize);
            if key.is_none_or(|key| self.sorted.row_count(key) == 0) {
                self.emitted.push_input_row(RowOp::Delete, row);
            } else if self.update_before {
                self.emitted.push_input_row(RowOp::UpdateBefore, row);
            }
        }
    }

    /// Emits one batch of the differences between the old and the new Top-N results.
    pub(super) fn emit(&mut self, pending: &mut Pending, out: &mut dyn Collector) -> Result<()> {
        while !self.emitted.is_full()
            && let Some(&(key, old)) = pending.touched.get(pending.next)
        {
            pending.next += 1;
            self.renew_result(&pending.input, key)?;
            let identity = self.changing.as_mut().and_then(Changing::identity_mut);
            let mut rows = Cursor::new(&mut self.sorted, identity, &pending.input, key);
            self.difference.compare(&self.ranks, &mut rows, &old)?;
            if self.by_place {
                self.update_places();
            } else {
                self.exchange_rows(&pending.input);
            }
        }
        self.emitted.flush(&self.sorted, &pending.input, out)
    }

    /// Queues an insert, update or delete for each position whose row has changed.
    fn update_places(&mut self) {
        let before = &self.difference.before;
        let after = &self.difference.after;
        for place in 0..before.len().max(after.len()) {
            match (before.get(place), after.get(place)) {
                (Some(before), Some(after)) if self.are_same(before, after) => {
                    if self.needs_refresh(before, after) {
                        self.emitted.push(RowOp::Refresh, after);
                    }
                }
                (Some(before), Some(after)) => {
                    if self.update_before {
                        self.emitted.push(RowOp::UpdateBefore, before);
                    }
                    self.emitted.push(RowOp::UpdateAfter, after);
                }
                (Some(before), None) => self.emitted.push(RowOp::Delete, before),
                (None, Some(after)) => self.emitted.push(RowOp::Insert, after),
                (None, None) => {}
            }
        }
    }

    /// Queues deletes for the rows that left the result, then inserts for those that entered it. Both lists are sorted,
    /// so one merge pass finds them.
    fn exchange_rows(&mut self, input: &Input) {
        let mut old = 0;
        let mut new = 0;
        let mut come = Vec::new();
        loop {
            match (self.difference.before.get(old), self.difference.after.get(new)) {
                (None, None) => break,
                (Some(before), Some(after)) if self.are_same(before, after) => {
                    if before.rank != after.rank && self.emitted.rank_column {
                        self.emitted.push(RowOp::Delete, before);
                        come.push(*after);
                    } else if self.needs_refresh(before, after) {
                        self.emitted.push(RowOp::Refresh, after);
                    }
                    (old, new) = (old + 1, new + 1);
                }
                (Some(before), after) => {
                    let first = |after: &Ranked| self.sorted.compare_with_age(input, before.entry, after.entry);
                    if after.is_none_or(|after| first(after) == Ordering::Less) {
                        self.emitted.push(RowOp::Delete, before);
                        old += 1;
                    } else {
                        come.extend(after);
                        new += 1;
                    }
                }
                (None, Some(after)) => {
                    come.push(*after);
                    new += 1;
                }
            }
        }
        come.iter().for_each(|row| self.emitted.push(RowOp::Insert, row));
    }

    /// Returns whether a row was replaced by an equal one, which restarts its TTL here but not in the consumers.
    fn needs_refresh(&self, before: &Ranked, after: &Ranked) -> bool {
        self.has_expiring_consumer && { before.entry.row } != { after.entry.row }
    }

    /// Returns whether two rows are the same or have equal contents, as when a row is retracted and inserted again.
    fn are_same(&self, before: &Ranked, after: &Ranked) -> bool {
        let before = before.entry.row;
        let after = after.entry.row;
        let rows = &self.sorted.rows;
        let compares_contents = self.changing.is_some() && !self.outlives_consumer;
        before == after || (compares_contents && rows.get(before).content() == rows.get(after).content())
    }
}
