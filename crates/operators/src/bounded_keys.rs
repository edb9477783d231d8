//! Frees the keys that the watermark has passed, such as the groups of an earlier day. See [`KeyBound`].
//!
//! Invariant: no row of a passed key reaches the operator. The time at which such a key is removed therefore changes no result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{RecordBatch, TimestampMillisecondArray, UInt32Array};
use arrow::compute::take;
use arrow_schema::{ArrowError, Schema, SchemaRef};
use weir_state::keys::KeyValue;
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::spill::EntryStores;
use weir_state::values::Values;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{KeyBound, TemporalFilterSpec};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use super::calc::Expr;
use super::portion::Portion;
use super::ttl::FORGOTTEN_MAX;
use crate::element::{Batch, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole, Timing};
use crate::paged_rows::PagedRows;
use crate::select::take_rows;

/// A scan for passed keys waits for one new row per this many keys, which bounds its cost per row.
const KEYS_PER_ROW: usize = 8;
/// A time in the year 2248, up to which timers are searched.
const TIME_MAX_MS: i64 = 1 << 43;
/// A local time recurs when clocks go back, which happens at a multiple of this time and by at most two hours.
const CLOCK_CHANGE_STEP_MS: i64 = 1_800_000;
/// The least open key is that of the time after the watermark, or of one of the possible changes in the next two hours.
const CANDIDATES: usize = 5;

/// A keyed operator whose passed keys are removed.
pub struct BoundedKeys {
    inner: Box<dyn Keyed>,
    /// See [`KeyBound::key`].
    key: usize,
    of_time: Expr,
    time_schema: SchemaRef,
    horizon: Horizon,
    /// One row with the least key that the watermark has not passed.
    least_open: Option<Values>,
    /// Whether the operator may have passed keys.
    needs_scan: bool,
    rows_since_scan: usize,
    /// The slots that the last scan has found, and that are not removed yet.
    passed: Vec<u32>,
    late_rows: u64,
}

/// Compares two values of the bounded column. A null is never passed.
fn precedes(value: KeyValue<'_>, other: KeyValue<'_>) -> bool {
    match (value, other) {
        (KeyValue::Word(value), KeyValue::Word(other)) => value < other,
        (KeyValue::Bytes(value), KeyValue::Bytes(other)) => value < other,
        _ => false,
    }
}

impl BoundedKeys {
    /// # Errors
    /// `INVALID_ARGUMENT` if the bound does not match the operator.
    pub fn new(mut inner: Box<dyn Keyed>, bound: &KeyBound, range: KeyRange) -> Result<Self> {
        if bound.key >= inner.key_columns(0).len() {
            return Err(Error::invalid("the watermark bounds a key column that does not exist"));
        }
        inner.prepare_removals()?;
        let time_schema = TemporalFilterSpec::with_clock(&Schema::empty());
        Ok(Self {
            inner,
            key: bound.key,
            of_time: Expr::decode(&bound.of_time, &time_schema)?,
            time_schema,
            horizon: Horizon::new(range),
            least_open: None,
            needs_scan: false,
            rows_since_scan: 0,
            passed: Vec::new(),
            late_rows: 0,
        })
    }

    /// Returns the least open key at each watermark.
    fn keys_after(&self, watermarks_ms: impl IntoIterator<Item = i64>) -> Result<Values> {
        let failed = |error: ArrowError| Error::internal(error.to_string());
        let times = watermarks_ms.into_iter().flat_map(|watermark_ms| {
            let step = watermark_ms.div_euclid(CLOCK_CHANGE_STEP_MS);
            (0..CANDIDATES as i64).map(move |ahead| ((step + ahead) * CLOCK_CHANGE_STEP_MS).max(watermark_ms + 1))
        });
        let times = TimestampMillisecondArray::from_iter_values(times).with_timezone("UTC");
        let times = RecordBatch::try_new(Arc::clone(&self.time_schema), vec![Arc::new(times)]).map_err(failed)?;
        let candidates = self.of_time.evaluate_array(&times)?;
        let keys = Values::for_key(&candidates)?;
        let lesser = |least, row| if precedes(keys.key_value(row), keys.key_value(least)) { row } else { least };
        let least = (0..candidates.len())
            .step_by(CANDIDATES)
            .map(|first| (first..first + CANDIDATES).fold(first, lesser) as u32);
        Values::for_key(&take(&candidates, &UInt32Array::from_iter_values(least), None).map_err(failed)?)
    }

    /// Returns whether a new least open key passes further keys.
    fn is_later_bound(&self, least_open: &Values) -> bool {
        self.least_open.as_ref().is_none_or(|old| precedes(old.key_value(0), least_open.key_value(0)))
    }

    fn update_bound(&mut self) -> Result<()> {
        let watermark_ms = self.horizon.greatest_ms();
        if watermark_ms > -TIME_MAX_MS {
            let least_open = self.keys_after([watermark_ms.min(TIME_MAX_MS)])?;
            self.needs_scan |= self.is_later_bound(&least_open);
            self.least_open = Some(least_open);
        }
        Ok(())
    }

    fn without_late_rows(&mut self, input: usize, batch: Batch) -> Result<Batch> {
        let Some(least_open) = &self.least_open else { return Ok(batch) };
        let keys = Values::for_key(batch.rows.column(self.inner.key_columns(input)[self.key]))?;
        let is_open = |row: &u32| !precedes(keys.key_value(*row as usize), least_open.key_value(0));
        let open = UInt32Array::from(Vec::from_iter((0..batch.len() as u32).filter(is_open)));
        if open.len() == batch.len() {
            return Ok(batch);
        }
        self.late_rows += (batch.len() - open.len()) as u64;
        let ops = batch.ops.map(|ops| open.values().iter().map(|row| ops[*row as usize]).collect());
        Ok(Batch { rows: take_rows(&batch.rows, &open).map_err(|error| Error::internal(error.to_string()))?, ops })
    }

    /// Returns the first watermark that passes each of the keys, by a binary search that needs no inverse of their function.
    fn due_times(&self, keys: &[KeyValue<'_>]) -> Result<Vec<i64>> {
        let mut times_ms = vec![TIME_MAX_MS; keys.len()];
        for step_ms in (0..TIME_MAX_MS.ilog2()).rev().map(|bit| 1 << bit) {
            let least_open = self.keys_after(times_ms.iter().map(|time_ms| time_ms - step_ms))?;
            for (row, time_ms) in times_ms.iter_mut().enumerate() {
                *time_ms -= if precedes(keys[row], least_open.key_value(row)) { step_ms } else { 0 };
            }
        }
        Ok(times_ms)
    }
}

impl Operator for BoundedKeys {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        self.needs_scan = true;
        self.rows_since_scan += state.rows.num_rows();
        self.inner.restore(state)
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        self.horizon = horizon.clone();
        self.update_bound()?;
        self.inner.finish_restore(horizon)
    }

    fn process(&mut self, _batch: Batch, _out: &mut dyn Collector) -> Result<()> {
        Err(Error::internal("rows arrived without an input index"))
    }

    fn process_input(&mut self, input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.rows_since_scan += batch.len();
        let batch = self.without_late_rows(input, batch)?;
        if batch.is_empty() { Ok(Progress::Done) } else { self.inner.process_input(input, batch, out) }
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        let progress = self.inner.advance(watermark, out)?;
        // A drained job may be resumed, and then continues its open keys.
        if progress == Progress::More || watermark == Watermark::MAX {
            return Ok(progress);
        }
        self.horizon.advance(watermark.0);
        self.update_bound()?;
        if let Some((keys, least_open)) = self.inner.removable_keys().zip(self.least_open.as_ref())
            && self.needs_scan
            && keys.len() <= self.rows_since_scan.saturating_mul(KEYS_PER_ROW)
        {
            self.passed =
                keys.held().filter(|slot| precedes(keys.key(self.key, *slot), least_open.key_value(0))).collect();
            self.needs_scan = false;
            self.rows_since_scan = 0;
        }
        self.inner.remove_keys(&self.passed.split_off(self.passed.len().saturating_sub(FORGOTTEN_MAX)))?;
        Ok(if self.passed.is_empty() { Progress::Done } else { Progress::More })
    }

    fn horizon(&self) -> Option<Horizon> {
        self.inner.horizon().or_else(|| Some(self.horizon.clone()))
    }

    fn late_rows(&self) -> u64 {
        self.late_rows + self.inner.late_rows()
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.inner.poll_ready(cx)
    }

    fn expire_state(&mut self) -> Result<Progress> {
        self.inner.expire_state()
    }

    fn portion(&self, batch: &Batch) -> Result<Portion> {
        self.inner.portion(batch)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        self.inner.resume(out)
    }

    fn emits_key_by_key(&self) -> bool {
        self.inner.emits_key_by_key()
    }

    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        self.inner.expired_before_ms()
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        self.inner.expiry_counts()
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        self.inner.freeze(since, memory)
    }

    fn state_bytes(&self) -> u64 {
        self.inner.state_bytes()
    }
}

impl Keyed for BoundedKeys {
    fn timing(&self) -> Timing {
        Timing::EventTime
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        self.inner.timers(show);
        let Some(keys) = self.inner.removable_keys() else { return };
        let value = |slot: &u32| keys.key(self.key, *slot);
        let mut slots: Vec<u32> = keys.held().filter(|slot| !matches!(value(slot), KeyValue::Null)).collect();
        slots
            .sort_unstable_by(|one, other| precedes(value(other), value(one)).cmp(&precedes(value(one), value(other))));
        let groups = || slots.chunk_by(|one, next| !precedes(value(one), value(next)));
        // Without timers, the keys are removed whenever they are loaded for another reason.
        let due_ms = self.due_times(&Vec::from_iter(groups().map(|group| value(&group[0])))).unwrap_or_default();
        for (group, due_ms) in groups().zip(due_ms) {
            group.iter().for_each(|slot| show(keys.hash(*slot), due_ms));
        }
    }

    fn key_columns(&self, input: usize) -> &[usize] {
        self.inner.key_columns(input)
    }

    fn lifetime_ms(&self, table: Option<&str>) -> Option<u64> {
        self.inner.lifetime_ms(table)
    }

    fn order_by_last_rows(&mut self) {
        self.inner.order_by_last_rows();
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        self.inner.set_refresh_role(role);
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        self.inner.numbered_tables()
    }

    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        self.inner.paged_rows()
    }

    fn use_entry_stores(&mut self, stores: &mut EntryStores) -> Result<()> {
        self.inner.use_entry_stores(stores)
    }
}
