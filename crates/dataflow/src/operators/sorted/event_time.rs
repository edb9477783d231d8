//! Rows that wait for the watermark, and those that come behind it.

use std::collections::{BTreeMap, VecDeque};

use arrow_schema::{DataType, TimeUnit};
use weir_state::Horizon;
use weir_state::rows::PackedRow;
use weir_state::values::Data;
use weir_types::key_range::KeyRange;
use weir_types::{Code, Error, Result};

use super::{Input, RowPlan, Sorted};
use crate::element::Watermark;

/// What waits for the watermark.
#[derive(Debug)]
pub(crate) struct EventTime {
    /// Among the columns that are no keys.
    value: usize,
    name: String,
    units_per_ms: i64,
    /// Keys by an event time, in ms, at which something is to be done about them.
    pub(crate) due: BTreeMap<i64, Vec<u32>>,
    pub(crate) firing: VecDeque<u32>,
    /// The word up to which rows of the first of these have been emitted; 0: none has, for this watermark.
    pub(crate) fired_lead: u64,
    /// Rows up to this event time have been emitted.
    pub(crate) emitted_until: Horizon,
    pub(crate) late_rows: u64,
}

impl EventTime {
    pub(crate) fn new(column: usize, plan: &RowPlan, range: KeyRange) -> Result<Self> {
        let field = plan.input.field(column);
        let units_per_ms = match field.data_type() {
            DataType::Timestamp(TimeUnit::Millisecond, _) => 1,
            DataType::Timestamp(TimeUnit::Microsecond, _) => 1_000,
            DataType::Timestamp(TimeUnit::Nanosecond, _) => 1_000_000,
            other => return Err(Error::invalid(format!("event time is a timestamp, not {other}"))),
        };
        let value = plan.values.binary_search(&column);
        Ok(Self {
            value: value.map_err(|_| Error::invalid("rows are ordered by their key"))?,
            name: field.name().clone(),
            units_per_ms,
            due: BTreeMap::new(),
            firing: VecDeque::new(),
            fired_lead: 0,
            emitted_until: Horizon::new(range),
            late_rows: 0,
        })
    }

    /// The rows that are not behind the watermark, nor behind what their partition had passed before them.
    pub(crate) fn in_time(&mut self, input: &Input, passed: Watermark) -> Result<Vec<u32>> {
        let times = &input.values[self.value];
        let Data::Words(words) = &times.data else { return Err(Error::internal("event times are no timestamps")) };
        if times.nulls.is_some() {
            let name = &self.name;
            return Err(Error::new(Code::MalformedRecord, format!("event time column \"{name}\" is null in a row"))
                .with_hint(format!("Leave such rows out with WHERE {name} IS NOT NULL.")));
        }
        let in_time = |row: &u32| {
            let row = *row as usize;
            words[row].div_euclid(self.units_per_ms) > self.emitted_until.of(input.hashes[row]).max(passed.0)
        };
        let rows: Vec<u32> = (0..input.rows as u32).filter(in_time).collect();
        self.late_rows += (input.rows - rows.len()) as u64;
        Ok(rows)
    }

    /// The time of a row that is kept, in ms.
    pub(crate) fn of(&self, row: PackedRow<'_>) -> i64 {
        row.word(self.value).map_or(i64::MIN, |word| word.div_euclid(self.units_per_ms))
    }

    /// When a row with this word is due, in ms.
    pub(crate) fn due_ms(&self, lead: u64) -> i64 {
        word_of(lead).div_euclid(self.units_per_ms)
    }

    pub(crate) fn visit(&mut self, key: u32, at_ms: i64) {
        let keys = self.due.entry(at_ms).or_default();
        if keys.last() != Some(&key) {
            keys.push(key);
        }
    }

    /// Notes when to look at a key whose rows have come back.
    pub(crate) fn visit_restored(&mut self, sorted: &Sorted, key: u32) {
        let next_ms = self.emitted_until.of(sorted.keys.hash(key)).saturating_add(1);
        self.visit(key, next_ms);
        sorted.lists[key as usize].iter().for_each(|entry| self.visit(key, self.due_ms(entry.lead).max(next_ms)));
    }

    /// See [`crate::operator::Keyed::timers`].
    pub(crate) fn timers(&self, sorted: &Sorted, show: &mut dyn FnMut(u64, i64)) {
        for (due_ms, keys) in &self.due {
            keys.iter().for_each(|&key| show(sorted.keys.hash(key), *due_ms));
        }
    }

    /// The greatest word of a row that is due at this event time.
    pub(crate) fn last_lead(&self, until_ms: i64) -> u64 {
        let next = until_ms.saturating_add(1).saturating_mul(self.units_per_ms);
        lead_of(next.saturating_sub(1))
    }
}

/// Words of timestamps, which sort as unsigned numbers; see [`super::order::Order`].
fn word_of(lead: u64) -> i64 {
    (lead ^ (1 << 63)) as i64
}

fn lead_of(word: i64) -> u64 {
    word as u64 ^ (1 << 63)
}
