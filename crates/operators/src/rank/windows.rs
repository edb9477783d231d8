//! Window Top-N, which emits its result once, when the watermark passes the end of the window.

use std::collections::{BTreeMap, VecDeque};

use arrow_schema::{DataType, TimeUnit};
use weir_state::Horizon;
use weir_state::keys::{KeyTable, KeyValue};
use weir_state::values::Data;
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use super::Rank;
use crate::element::{RowOp, Watermark};
use crate::operator::{Collector, Keyed, Progress, RowTimes};
use crate::sorted::cursor::Cursor;
use crate::sorted::{Changing, Input, RowPlan};

/// The windows that have rows, and whether they have fired.
#[derive(Debug)]
pub(super) struct Windows {
    /// The index of the window end among the key columns.
    key: usize,
    /// The number of units of the window end per millisecond.
    per_ms: i64,
    /// The keys of windows that have not fired, by the windows' last instants in ms.
    open: BTreeMap<i64, Vec<u32>>,
    /// The keys of fired windows whose rows have not been queued for output yet.
    fired: VecDeque<u32>,
    /// The keys whose rows are queued for output. They are removed when the queue is empty.
    emitting: Vec<u32>,
    /// Windows whose last instant is at or before this have fired.
    pub(super) fired_until: Horizon,
    pub(super) late_rows: u64,
}

impl Windows {
    /// Creates an empty set of windows. `column` is the input column with the window end, and must be a key.
    pub(super) fn new(column: usize, plan: &RowPlan, range: KeyRange) -> Result<Self> {
        let key = plan.keys.iter().position(|key| *key == column);
        let key = key.ok_or_else(|| Error::invalid("the window end is not a key column"))?;
        let per_ms = match plan.input.field(column).data_type() {
            DataType::Timestamp(TimeUnit::Millisecond, _) => 1,
            DataType::Timestamp(TimeUnit::Microsecond, _) => 1_000,
            DataType::Timestamp(TimeUnit::Nanosecond, _) => 1_000_000,
            other => return Err(Error::invalid(format!("the window end must be a timestamp, not {other}"))),
        };
        let open = BTreeMap::new();
        let fired = VecDeque::new();
        let emitting = Vec::new();
        Ok(Self { key, per_ms, open, fired, emitting, fired_until: Horizon::new(range), late_rows: 0 })
    }

    /// Returns the last millisecond of the window that ends at `end`.
    fn last_instant(&self, end: i64) -> i64 {
        end.div_euclid(self.per_ms).saturating_sub(1)
    }

    /// Returns the rows that are not late, and counts the others. A row is late if its window has fired or was already
    /// passed by its partition's watermark.
    pub(super) fn in_time(&mut self, input: &Input, passed: Watermark) -> Vec<u32> {
        let ends = &input.keys[self.key];
        let Data::Words(words) = &ends.data else { return Vec::new() };
        let open = |row: &u32| {
            let row = *row as usize;
            !ends.is_null(row) && self.last_instant(words[row]) > self.fired_until.of(input.hashes[row]).max(passed.0)
        };
        let rows: Vec<u32> = (0..input.rows as u32).filter(open).collect();
        self.late_rows += (input.rows - rows.len()) as u64;
        rows
    }

    /// Registers a key under its window when the key receives its first row.
    pub(super) fn open(&mut self, keys: &KeyTable, key: u32) {
        if let Some(last) = self.timer_of(keys, key) {
            self.open.entry(last).or_default().push(key);
        }
    }

    /// Returns the last instant of a key's window.
    fn timer_of(&self, keys: &KeyTable, key: u32) -> Option<i64> {
        let KeyValue::Word(end) = keys.key(self.key, key) else { return None };
        Some(self.last_instant(end))
    }

    /// Returns each key slot with the watermark at which its result is emitted.
    pub(super) fn timers(&self) -> impl Iterator<Item = (u32, i64)> {
        self.open.iter().flat_map(|(last, keys)| keys.iter().map(|key| (*key, *last)))
    }
}

impl Rank {
    /// Emits the windows that have ended, in the order of their ends, about a batch per call.
    pub(super) fn fire(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        let Some(windows) = &mut self.windows else { return Ok(Progress::Done) };
        while let Some(entry) = windows.open.first_entry().filter(|entry| *entry.key() <= watermark.0) {
            windows.fired.extend(entry.remove());
        }
        windows.fired_until.advance(watermark.0);
        let nothing = Input::default();
        while !self.emitted.is_full()
            && let Some(key) = windows.fired.pop_front()
        {
            let identity = self.changing.as_mut().and_then(Changing::identity_mut);
            let result = self.ranks.result(&mut Cursor::new(&mut self.sorted, identity, &nothing, key))?;
            result.iter().for_each(|row| self.emitted.push(RowOp::Insert, row));
            windows.emitting.push(key);
        }
        out.set_times(RowTimes::Column(self.sorted.plan.keys[windows.key]));
        self.emitted.flush(&self.sorted, &nothing, out)?;
        if !self.emitted.is_empty() {
            return Ok(Progress::More);
        }
        let progress = if windows.fired.is_empty() { Progress::Done } else { Progress::More };
        let emitted_keys = std::mem::take(&mut windows.emitting);
        self.remove_keys(&emitted_keys).map(|()| progress)
    }
}
