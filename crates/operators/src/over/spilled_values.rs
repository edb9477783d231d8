//! Keeps the [totals](super::span_totals) of a partial key small although `DISTINCT` and `PERCENTILE` need their values.
//!
//! - A `DISTINCT` call keeps only the values of the eager rows. Each other value becomes an index entry with the number of its
//!   occurrences, which is loaded before a row with that value is processed.
//! - `PERCENTILE` keeps a *band* of values around each percentile, and [merges](crate::aggregate::ranked) the others.
//!   The key is completed before its rows in memory weigh enough to move a percentile out of its band.
//!
//! Invariant: no row in memory has a distinct value whose occurrences on disk are unknown.

use arrow::array::ArrayRef;
use hashbrown::HashSet;
use weir_state::keys::KeyValue;
use weir_state::spill::{IndexEntries, IndexEntry, Item};
use weir_types::{Error, Result};

use super::distinct::{Counted, DistinctValues, Value};
use super::frame_values::FrameValues;
use super::frames::Calls;
use super::percentiles::samples_of;
use super::queue::FrameState;
use super::span_totals::{SpanTotals, stored_arguments};
use crate::aggregate::summary::Sample;
use crate::aggregate::table::Input;
use crate::element::Batch;
use crate::encoding::{Encoded, encoded_fields};
use crate::partial_keys::Requests;
use crate::sorted::{ROWS_TABLE, Sorted};

/// The memory up to which the values of a call stay in the outline, which is read and rewritten at each visit of its key.
const OUTLINED_BYTES_MAX: usize = 8 << 10;
/// The number of values that a new band has at least on each side of its percentile, and of rows that it allows to be added.
const BAND_WIDTH_MIN: usize = 128;

/// Limits the number of rows that a frame may have in addition to a total with merged samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BandMargin {
    /// The weight that these rows may have together.
    pub(super) safe_weight: i128,
    /// The greatest weight of a row that is in memory or has been requested. It is zero if the call has no merged samples.
    pub(super) row_weight: i128,
}

encoded_fields! { BandMargin { safe_weight, row_weight } }

/// The arguments of the calls that need values, for some rows.
pub(super) struct ValueArguments {
    input: Input,
    /// For each call, the sample of each row if the call is a percentile.
    samples: Vec<Vec<Sample>>,
}

impl ValueArguments {
    fn new(calls: &Calls, columns: &[ArrayRef], rows: usize) -> Result<Self> {
        let samples = calls.summarizers.iter().enumerate().map(|(call, summarizer)| match summarizer {
            Some(summarizer) => samples_of(summarizer, (&calls.plan, call), columns),
            None => Ok(Vec::new()),
        });
        Ok(Self { input: Input::new(&calls.plan, columns, rows)?, samples: samples.collect::<Result<_>>()? })
    }

    /// Like [`ValueArguments::of_batch`], for stored rows.
    pub(super) fn of_stored(calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<Option<Self>> {
        if !calls.need_values() || rows.is_empty() {
            return Ok(None);
        }
        Self::new(calls, &stored_arguments(calls, sorted, rows)?, rows.len()).map(Some)
    }

    /// Returns `None` if no call needs values.
    pub(super) fn of_batch(calls: &Calls, batch: &Batch) -> Result<Option<Self>> {
        if !calls.need_values() {
            return Ok(None);
        }
        let columns: Vec<_> = calls.columns.iter().map(|column| ArrayRef::clone(batch.rows.column(*column))).collect();
        Self::new(calls, &columns, batch.len()).map(Some)
    }
}

impl Calls {
    fn need_values(&self) -> bool {
        !self.plan.sets.is_empty() || self.have_percentiles()
    }

    fn have_percentiles(&self) -> bool {
        self.summarizers.iter().any(Option::is_some)
    }
}

/// Returns the item of the index entries for the values of a call that have this hash.
fn item_of(call: usize, hash: u64) -> Item {
    Item::of([KeyValue::Word(call as i64), KeyValue::Word(hash.cast_signed())])
}

/// Moves the values whose hashes are not among `kept_hashes` to index entries.
fn spill_distinct(distinct: &mut DistinctValues, call: usize, kept_hashes: &[u64], entries: &mut IndexEntries) {
    let kept_hashes: HashSet<u64> = kept_hashes.iter().copied().collect();
    let mut key = Vec::new();
    let spill = |Counted { hash, value, rows }: &Counted| {
        key.clear();
        value.write(&mut key);
        entries.push(IndexEntry { item: item_of(call, *hash), key: &key, value: &rows.to_ne_bytes() });
    };
    distinct.spill(|hash| kept_hashes.contains(&hash), spill);
}

impl SpanTotals {
    /// Reduces the values of the totals to those that the next rows probably need, and returns the new index entries. No
    /// row may be removed from the totals afterwards. `spare_rows` is the size of the key's reserve.
    pub(super) fn spill_values(
        &mut self,
        (calls, sorted): (&Calls, &Sorted),
        eager_rows: &[u32],
        spare_rows: usize,
    ) -> Result<IndexEntries> {
        let mut entries = IndexEntries::default();
        let is_small = |values: &FrameValues| {
            let is_whole = !values.distinct.has_spilled_values() && values.ranked.merged_ranges().is_empty();
            is_whole && values.bytes() <= OUTLINED_BYTES_MAX
        };
        if self.0.iter().all(|total| is_small(&total.values)) {
            return Ok(entries);
        }
        let eager = ValueArguments::new(calls, &stored_arguments(calls, sorted, eager_rows)?, eager_rows.len())?;
        for (call, total) in self.0.iter_mut().enumerate().filter(|(_, total)| !is_small(&total.values)) {
            if let Some(set) = calls.plan.set_of(call) {
                spill_distinct(&mut total.values.distinct, call, &eager.input.sets[set].1, &mut entries);
            }
            if let Some(summarizer) = &calls.summarizers[call] {
                let ranked = &mut total.values.ranked;
                let row_weight = eager.samples[call].iter().map(|sample| sample.weight).fold(1, i128::max);
                let rows = eager_rows.len() + spare_rows + BAND_WIDTH_MIN;
                ranked.merge_distant(&summarizer.fractions, BAND_WIDTH_MIN, rows as i128 * row_weight);
                total.band_margin = BandMargin { safe_weight: ranked.safe_weight(&summarizer.fractions), row_weight };
            }
        }
        Ok(entries)
    }

    /// Returns whether the percentiles stay within their bands in every frame that consists of the totals and of up to `rows`
    /// rows, which are in memory or are the rows of the batch up to `row`.
    pub(super) fn keeps_percentiles(&mut self, arguments: &ValueArguments, row: usize, rows: usize) -> bool {
        let totals = self.0.iter_mut().zip(&arguments.samples);
        totals.filter(|(total, _)| total.band_margin.row_weight > 0).all(|(total, samples)| {
            let margin = &mut total.band_margin;
            margin.row_weight = margin.row_weight.max(samples[row].weight);
            rows as i128 * margin.row_weight <= margin.safe_weight
        })
    }

    /// Requests the distinct values of a row of the batch. Adds those that have arrived to the totals, and passes them to
    /// `show` with the index of their call.
    pub(super) fn request_values(
        &mut self,
        (calls, arguments): (&Calls, &ValueArguments),
        row: usize,
        requests: &mut Requests<'_>,
        mut show: impl FnMut(usize, &Counted),
    ) -> Result<()> {
        for (call, total) in self.0.iter_mut().enumerate() {
            let distinct = &mut total.values.distinct;
            let set = distinct.has_spilled_values().then(|| calls.plan.set_of(call)).flatten();
            let Some(set @ (values, hashes)) = set.map(|set| &arguments.input.sets[set]) else { continue };
            if values.is_null(row) || !distinct.may_lack(set, row) {
                continue;
            }
            for mut entry in requests.index_entries(ROWS_TABLE, row, item_of(call, hashes[row])) {
                let (value, rows) = Value::read(&mut entry.key)
                    .zip(u32::read(&mut entry.value))
                    .ok_or_else(|| Error::internal("a spilled distinct value is malformed"))?;
                if value.is_at(values, row) {
                    let loaded = Counted { hash: hashes[row], value, rows };
                    show(call, &loaded);
                    distinct.load(loaded);
                }
            }
        }
        Ok(())
    }
}
