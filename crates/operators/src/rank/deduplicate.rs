//! Deduplication, which keeps the first row of each key in a given order.
//!
//! Each key has one row, which is stored in the key's slot. Rows are compared by one machine word each, and only the
//! final winner within a batch is copied. On a tie the oldest row wins, or the newest if the query asks for it
//! (`ORDER BY` event time or processing time `DESC`).

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::HashMap;

use arrow::array::{AsArray, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::Int64Type;
use arrow_schema::SchemaRef;
use weir_state::expiry::{Expiry, written_field};
use weir_state::frozen::{key_column, removed, word_column};
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::rows::{PackedRows, packed_column};
use weir_state::schema::NUMBER;
use weir_state::values::Values;
use weir_state::{FrozenTable, Horizon, RestoredRows, Since, columns};
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{InputRules, Output, RankSpec};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Code, Error, Result};

use super::only_inserts;
use crate::aggregate::state::check_rows;
use crate::clock::Clock;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole};
use crate::portion::{Portion, Room, WIDE_BYTES};
use crate::select::take_rows;
use crate::sorted::order::View;
use crate::sorted::snapshot::{restored, written_ms};
use crate::sorted::{FRESH, Input, Picked, ROWS, RowPlan, Touched};
use crate::ttl::{FORGOTTEN_MAX, StateTtl};

/// An operator that keeps the first row of each key in a given order.
#[derive(Debug)]
pub struct Deduplicate {
    plan: RowPlan,
    output: SchemaRef,
    range: KeyRange,
    update_before: bool,
    newest: bool,
    keys: KeyTable,
    /// The stored row of each key slot.
    rows: PackedRows,
    touched: Touched<Standing>,
    slots: Vec<u32>,
    clock: Clock,
    /// Present if rows have a state TTL.
    expiry: Option<Expiry>,
    expired_rows: u64,
    /// The column that marks the tombstones of an upsert table, if those of unknown keys must delete too.
    tombstone_column: Option<usize>,
    /// While the state of a Top-N is restored: the sequence number of the stored row of each incomplete key.
    restored_numbers: HashMap<u32, i64>,
    /// See [`RefreshRole::has_expiring_consumer`].
    has_expiring_consumer: bool,
}

/// The current winner of a key.
#[derive(Clone, Copy, Debug)]
struct Standing {
    lead: u64,
    /// The winner's index in the batch, or `None` if the stored row still wins.
    row: Option<u32>,
    /// Whether the key had a row before the batch.
    existed: bool,
}

/// The keys whose winner a batch has changed.
#[derive(Default)]
struct Changes {
    /// The winning rows of the batch. `keys` has their key slots.
    rows: Vec<u32>,
    keys: Vec<u32>,
    /// For each winner, whether its key had a row before the batch.
    existed: Vec<bool>,
}

impl Changes {
    /// Returns the changes in the order of their winners, if that differs. A sink with another key keeps the last of them.
    fn in_row_order(&self) -> Option<Self> {
        if self.rows.is_sorted() {
            return None;
        }
        let mut order: Vec<(u32, usize)> = self.rows.iter().copied().zip(0..).collect();
        order.sort_unstable_by_key(|(row, _)| *row);
        Some(Self {
            rows: order.iter().map(|(row, _)| *row).collect(),
            keys: order.iter().map(|(_, index)| self.keys[*index]).collect(),
            existed: order.iter().map(|(_, index)| self.existed[*index]).collect(),
        })
    }
}

impl Deduplicate {
    pub(super) fn new(
        spec: &RankSpec,
        input: &SchemaRef,
        output: SchemaRef,
        range: KeyRange,
        ttl: &StateTtl,
        rules: &InputRules,
    ) -> Result<Self> {
        let plan = RowPlan::new(&spec.keys, &spec.order, input, false)?;
        Ok(Self {
            keys: KeyTable::new(&plan.key_forms, 0),
            rows: PackedRows::new(&plan.value_forms),
            plan,
            output,
            range,
            update_before: spec.update_before,
            newest: spec.newest_first,
            touched: Touched::default(),
            slots: Vec::new(),
            clock: ttl.clock.clone(),
            expiry: ttl.expiry()?,
            expired_rows: 0,
            tombstone_column: input.index_of(DELETED_COLUMN).ok().filter(|_| rules.forwards_deletes),
            restored_numbers: HashMap::new(),
            has_expiring_consumer: false,
        })
    }

    /// Restores the first row of each key from the state of a Top-N, whose sequence numbers are in `number_column`.
    fn restore_top_rows(&mut self, mut state: RestoredRows, number_column: usize) -> Result<()> {
        let numbers = state.rows.remove_column(number_column);
        let numbers =
            numbers.as_primitive_opt::<Int64Type>().ok_or_else(|| Error::internal("numbers are not integers"))?;
        check_rows(&state, &self.plan.state_tables())?;
        let input = restored(&self.plan, &state.rows, 1 + self.plan.keys.len())?;
        let written = written_ms(&state.rows)?;
        let now_ms = self.now_ms();
        let all: Vec<u32> = (0..input.rows as u32).collect();
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &all, &mut self.slots)?;
        for (row, &key) in self.slots.iter().enumerate() {
            let number = numbers.value(row);
            if let Some(stored) = self.restored_numbers.get(&key) {
                let fresh = (input.leads[row], || View::Fresh(&input.values, row));
                let kept = (self.plan.order.lead(self.rows.get(key)), || View::Kept(self.rows.get(key)));
                let by_age = if self.newest { stored.cmp(&number) } else { number.cmp(stored) };
                if self.plan.order.compare(fresh, kept).then(by_age).is_ge() {
                    continue;
                }
            }
            self.restored_numbers.insert(key, number);
            self.rows.put(key, &input.values, row)?;
            if let Some(expiry) = &mut self.expiry {
                expiry.touch(&[key], written.as_ref().map_or(now_ms, |written| written[row]));
            }
        }
        if state.completes.is_some() {
            self.restored_numbers.clear();
        }
        Ok(())
    }

    /// Removes a bounded number of expired keys without emitting retractions, as in Flink.
    fn expire(&mut self, now_ms: i64) -> Result<Progress> {
        let gone = self.expiry.as_mut().and_then(|expiry| expiry.take_some(now_ms, FORGOTTEN_MAX));
        let Some(gone) = gone else { return Ok(Progress::Done) };
        self.expired_rows += gone.len() as u64;
        self.remove_keys(&gone)?;
        Ok(Progress::More)
    }

    /// Returns the current processing time, or 0 if there is no TTL.
    fn now_ms(&self) -> i64 {
        self.expiry.as_ref().map_or(0, |_| self.clock.now_ms())
    }

    /// Restarts the TTL of the stored rows to which refreshes refer, and passes those refreshes on.
    fn refresh(&mut self, input: &Input, now_ms: i64, out: &mut dyn Collector) -> Result<()> {
        let find = |row: usize| {
            let key = self.keys.find(input.hashes[row], &input.keys, row)?;
            self.plan.is_refreshed_by(self.rows.get(key), input, row).then_some(key)
        };
        let keys: Vec<u32> = (0..input.rows).filter_map(find).collect();
        if let Some(expiry) = &mut self.expiry {
            self.keys.mark(&keys);
            expiry.touch(&keys, now_ms);
        }
        if !self.has_expiring_consumer || keys.is_empty() {
            return Ok(());
        }
        // Later operators have the stored rows, whose volatile columns differ from those of the refreshes.
        out.emit(Output::Main, Batch::refreshes(self.pick(input, &keys)?))
    }

    /// Returns stored rows by their key slot, and rows of the batch by their index with [`FRESH`].
    fn pick(&self, input: &Input, rows: &[u32]) -> Result<RecordBatch> {
        let picked = Picked { plan: &self.plan, input, kept: (&self.keys, &self.rows), rows };
        RecordBatch::try_new(SchemaRef::clone(&self.output), picked.columns()?).map_err(misfit)
    }

    /// Returns whether a row beats the current winner of its key.
    fn wins(&self, input: &Input, row: u32, standing: &Standing, key: u32) -> bool {
        let fresh = |row: u32| View::Fresh(&input.values, row as usize);
        let other = || standing.row.map_or_else(|| View::Kept(self.rows.get(key)), fresh);
        match self.plan.order.compare((input.leads[row as usize], || fresh(row)), (standing.lead, other)) {
            Ordering::Less => true,
            Ordering::Equal => self.newest,
            Ordering::Greater => false,
        }
    }

    /// Determines the winner of each key in a batch.
    fn compete(&mut self, input: &Input) -> Result<Changes> {
        let all: Vec<u32> = (0..input.rows as u32).collect();
        let mut slots = std::mem::take(&mut self.slots);
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &all, &mut slots)?;
        let mut touched = std::mem::take(&mut self.touched);
        touched.begin(self.keys.slots());
        for (&row, &key) in all.iter().zip(&slots) {
            let lead = input.leads[row as usize];
            let mut first = false;
            let standing = touched.entry(key, || {
                if self.rows.holds(key) {
                    return Standing { lead: self.plan.order.lead(self.rows.get(key)), row: None, existed: true };
                }
                first = true;
                Standing { lead, row: Some(row), existed: false }
            });
            if !first && self.wins(input, row, standing, key) {
                (standing.lead, standing.row) = (lead, Some(row));
            }
        }
        let mut changes = Changes::default();
        for (key, standing) in touched.iter() {
            if let Some(row) = standing.row {
                changes.rows.push(row);
                changes.keys.push(*key);
                changes.existed.push(standing.existed);
            }
        }
        (self.slots, self.touched) = (slots, touched);
        Ok(changes)
    }

    /// Emits a delete for each tombstone whose row may have expired. It is not marked, so it passes the filter for tombstones.
    fn delete_unknown_keys(
        &self,
        input: &Input,
        batch: &Batch,
        changes: &Changes,
        out: &mut dyn Collector,
    ) -> Result<()> {
        let Some(column) = self.tombstone_column else { return Ok(()) };
        let marks = batch.rows.column(column);
        let winners = changes.rows.iter().zip(&changes.existed);
        let rows: Vec<u32> = winners
            .filter(|(row, existed)| !**existed && marks.is_valid(**row as usize))
            .map(|(row, _)| FRESH | row)
            .collect();
        if rows.is_empty() {
            return Ok(());
        }
        let mut columns = self.pick(input, &rows)?.columns().to_vec();
        columns[column] = new_null_array(marks.data_type(), rows.len());
        out.emit(
            Output::Main,
            Batch::deletes(RecordBatch::try_new(SchemaRef::clone(&self.output), columns).map_err(misfit)?),
        )
    }

    /// Builds the output batch. Call this before the winners overwrite the stored rows.
    fn output(&self, batch: &Batch, input: &Input, changes: &Changes) -> Result<Batch> {
        let updates = changes.existed.contains(&true);
        if updates && self.update_before {
            let mut ops = Vec::new();
            let mut rows = Vec::new();
            for ((&row, &key), &existed) in changes.rows.iter().zip(&changes.keys).zip(&changes.existed) {
                if existed {
                    ops.push(RowOp::UpdateBefore as u8);
                    rows.push(key);
                }
                ops.push(if existed { RowOp::UpdateAfter } else { RowOp::Insert } as u8);
                rows.push(FRESH | row);
            }
            return Ok(Batch { rows: self.pick(input, &rows)?, ops: Some(ScalarBuffer::from(ops)) });
        }
        let all = changes.rows.len() == batch.len() && changes.rows.iter().copied().eq(0..batch.len() as u32);
        let rows = if all {
            batch.rows.clone()
        } else {
            take_rows(&batch.rows, &UInt32Array::from(changes.rows.clone())).map_err(misfit)?
        };
        let rows = rows.with_schema(SchemaRef::clone(&self.output)).map_err(misfit)?;
        let op = |&existed: &bool| if existed { RowOp::UpdateAfter as u8 } else { RowOp::Insert as u8 };
        Ok(Batch { rows, ops: updates.then(|| changes.existed.iter().map(op).collect()) })
    }
}

impl Operator for Deduplicate {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        if let Some(column) = state.rows.schema_ref().fields().iter().position(|field| columns::id(field) == NUMBER) {
            return self.restore_top_rows(state, column);
        }
        check_rows(&state, &self.plan.state_tables())?;
        let input = restored(&self.plan, &state.rows, 1 + self.plan.keys.len())?;
        let before = self.keys.len();
        let all = (0..input.rows as u32).collect::<Vec<_>>();
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &all, &mut self.slots)?;
        if self.keys.len() != before + input.rows {
            return Err(Error::new(Code::Corrupt, "duplicate key in the snapshot's state"));
        }
        for (row, &key) in self.slots.iter().enumerate() {
            self.rows.put(key, &input.values, row)?;
        }
        if let Some(expiry) = &mut self.expiry {
            let written = written_ms(&state.rows)?;
            let now_ms = self.clock.now_ms();
            for (row, &key) in self.slots.iter().enumerate() {
                expiry.touch(&[key], written.as_ref().map_or(now_ms, |written| written[row]));
            }
        }
        Ok(())
    }

    fn finish_restore(&mut self, _horizon: Horizon) -> Result<()> {
        self.restored_numbers = HashMap::new();
        Ok(())
    }

    fn expire_state(&mut self) -> Result<Progress> {
        self.expire(self.now_ms())
    }

    /// Limits the number of input rows, so that the stored rows that they may retract fit in memory.
    fn portion(&self, batch: &Batch) -> Result<Portion> {
        if !self.update_before || self.rows.widest().saturating_mul(batch.len()) <= WIDE_BYTES {
            return Ok(Portion::All);
        }
        let keys = self.plan.keys.iter().map(|&key| Values::for_key(batch.rows.column(key)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let mut hashes = Vec::new();
        hash_values(&keys, batch.len(), &mut hashes);
        let kept = |row| self.keys.find(hashes[row], &keys, row).map_or(0, |key| self.rows.row_bytes(key));
        Ok(Portion::First(Room::wide().take_some((0..batch.len()).map(kept))))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let input = Input::new(&self.plan, &batch, self.range)?;
        let now_ms = self.now_ms();
        while self.expire(now_ms)? == Progress::More {}
        if batch.is_refresh() {
            return self.refresh(&input, now_ms, out);
        }
        only_inserts(&batch)?;
        let changes = self.compete(&input)?;
        if changes.rows.is_empty() {
            return Ok(());
        }
        self.delete_unknown_keys(&input, &batch, &changes, out)?;
        let ordered = changes.in_row_order();
        out.emit(Output::Main, self.output(&batch, &input, ordered.as_ref().unwrap_or(&changes))?)?;
        // New slots must be filled in the order of their allocation.
        for (&row, &key) in changes.rows.iter().zip(&changes.keys) {
            self.rows.put(key, &input.values, row as usize)?;
        }
        self.keys.mark(&changes.keys);
        if let Some(expiry) = &mut self.expiry {
            expiry.touch(&changes.keys, now_ms);
        }
        Ok(())
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.expire_state()? == Progress::More {}
        let keys = std::sync::Arc::new(vec![self.keys.freeze(since, memory)]);
        let rows = self.rows.freeze(memory);
        let gone = removed(&keys);
        let mut table = FrozenTable::of_keys(ROWS, &keys);
        let mut tombstones = FrozenTable::of_keys(ROWS, &gone);
        for (column, field) in self.plan.fields.keys.iter().enumerate() {
            let data_type = field.data_type();
            table = table.with_column(field.clone(), key_column(data_type, keys.clone(), column, |row| row)?);
            tombstones = tombstones.with_column(field.clone(), key_column(data_type, gone.clone(), column, |row| row)?);
        }
        for (column, field) in self.plan.fields.values.iter().enumerate() {
            table = table.with_column(field.clone(), packed_column(field.data_type(), &rows, column)?);
        }
        if let Some(expiry) = &mut self.expiry {
            let field = written_field();
            let written = expiry.freeze(memory);
            let word = word_column(field.data_type().clone(), move |row| Some(written.written_ms(row.slot)));
            table = table.with_column(field, word);
        }
        Ok(Frozen::of(vec![table.with_gone(tombstones)]))
    }

    fn state_bytes(&self) -> u64 {
        let expiry = self.expiry.as_ref().map_or(0, Expiry::bytes);
        (self.keys.bytes() + self.rows.bytes() + self.touched.bytes() + expiry) as u64
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        ExpiryCounts { expired_rows: self.expired_rows, unmatched_changes: 0 }
    }

    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        self.expiry.iter().map(|expiry| (ROWS.to_owned(), expiry.expired_before_ms(self.clock.now_ms()))).collect()
    }
}

impl Keyed for Deduplicate {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.plan.keys
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        self.has_expiring_consumer = role.has_expiring_consumer;
        self.plan.volatile.clone_from(&role.volatile[0]);
    }

    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        self.expiry.as_ref().map(Expiry::lifetime_ms)
    }

    fn removable_keys(&self) -> Option<&KeyTable> {
        Some(&self.keys)
    }

    fn remove_keys(&mut self, slots: &[u32]) -> Result<()> {
        for &key in slots {
            self.expiry.iter_mut().for_each(|expiry| expiry.forget(key));
            self.keys.remove(key)?;
            self.rows.remove(key)?;
        }
        Ok(())
    }
}

fn misfit(error: arrow_schema::ArrowError) -> Error {
    Error::internal("rows do not fit the schema").with_detail(error.to_string())
}
