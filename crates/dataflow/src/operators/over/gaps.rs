//! Lets sliding frames in processing time append rows to large spilled keys without loading them.
//!
//! The operator loads the oldest rows of such a key, which leave its frame next, and the newest one. The rows between them
//! form a *gap*, for which the key's outline has [totals](super::span_totals). The key is completed before the last row that
//! precedes the gap leaves the frame, so every frame contains the whole gap.

use hashbrown::HashMap;
use weir_state::rows::RowTable;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, ItemTable};
use weir_types::graph::Frame;
use weir_types::{Error, Result};

use super::encoding::Encoded;
use super::frames::Calls;
use super::inserts::Ordered;
use super::running::Running;
use super::span_totals::SpanTotals;
use super::spilled_values::ValueArguments;
use crate::element::Batch;
use crate::operator::Progress;
use crate::operators::sorted::{Input, ROWS, ROWS_TABLE};
use crate::partial_keys::{PartialKeys, Requests};

/// The rows of a key that are on disk.
#[derive(Debug)]
pub(super) struct Gap {
    /// The number of stored rows that precede the gap.
    pub(super) rows_before: usize,
    rows: usize,
    pub(super) totals: SpanTotals,
}

impl Gap {
    fn encode(&self) -> Bounds {
        let mut counts = Vec::new();
        self.rows_before.write(&mut counts);
        self.rows.write(&mut counts);
        vec![Some(counts), Some(self.totals.encode())]
    }

    fn decode(calls: &Calls, bounds: &Bounds) -> Result<Self> {
        let malformed = || Error::internal("a spilled frame has a malformed outline");
        let [Some(counts), Some(totals)] = bounds.as_slice() else { return Err(malformed()) };
        let counts = &mut counts.as_slice();
        let (rows_before, rows) = usize::read(counts).zip(usize::read(counts)).ok_or_else(malformed)?;
        Ok(Self { rows_before, rows, totals: SpanTotals::decode(calls, totals)? })
    }
}

/// The gaps of the partial keys that have received rows, by key slot.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    by_key: HashMap<u32, Gap>,
    bytes: usize,
}

impl Gaps {
    #[inline]
    pub(super) fn get(&self, key: u32) -> Option<&Gap> {
        if self.by_key.is_empty() { None } else { self.by_key.get(&key) }
    }

    /// Returns the frame as it applies to the stored rows of a key.
    pub(super) fn frame_of(&self, key: u32, frame: Frame) -> Frame {
        match (frame, self.get(key)) {
            (Frame::Rows { preceding: Some(rows) }, Some(gap)) => {
                Frame::Rows { preceding: Some(rows.saturating_sub(gap.rows as u64)) }
            }
            _ => frame,
        }
    }

    /// Records that the first `rows` rows of a key have been removed.
    pub(super) fn remove_first_rows(&mut self, key: u32, rows: usize) {
        if rows > 0
            && let Some(gap) = self.by_key.get_mut(&key)
        {
            gap.rows_before = gap.rows_before.saturating_sub(rows);
        }
    }

    fn insert(&mut self, key: u32, gap: Gap) {
        self.bytes += gap.totals.bytes();
        self.by_key.insert(key, gap);
    }

    /// Removes the gap of a key, whose rows have been loaded.
    pub(super) fn take(&mut self, key: u32) -> Option<Gap> {
        self.by_key.remove(&key).inspect(|gap| self.bytes -= gap.totals.bytes())
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_key.allocation_size()
    }
}

impl Ordered {
    /// Returns whether all frames of a key contain its gap after it has received `added` rows, the last with the sort prefix
    /// `lead`.
    fn keeps_gap(&self, key: u32, added: usize, lead: u64) -> bool {
        let list = &self.sorted.lists[key as usize];
        let Some(gap) = self.gaps.get(key).filter(|gap| gap.rows_before > 0) else { return false };
        match self.frame {
            Frame::Rows { preceding: Some(rows) } => ((list.len() + gap.rows + added - gap.rows_before) as u64) < rows,
            Frame::Range { preceding: Some(distance) } => {
                let newest = list.last().map_or(lead, |last| last.lead.max(lead));
                list.get(list.spot(gap.rows_before - 1)).is_some_and(|row| row.lead.saturating_add(distance) > newest)
            }
            _ => false,
        }
    }

    /// Requests the values in a key's gap that a row of the batch needs, which is the last of `added` rows for this key. Returns
    /// false if the row needs the whole key.
    fn request_values(
        &mut self,
        (key, added): (u32, usize),
        (arguments, row): (&ValueArguments, usize),
        requests: &mut Requests<'_>,
    ) -> Result<bool> {
        let Self { gaps: Gaps { by_key, bytes }, sorted, calls, running, .. } = self;
        let Some(Gap { totals, .. }) = by_key.get_mut(&key) else { return Ok(false) };
        if !totals.keeps_percentiles(arguments, row, sorted.lists[key as usize].len() + added) {
            return Ok(false);
        }
        *bytes -= totals.bytes();
        totals.request_values((calls, arguments), row, requests, |call, value| {
            running.iter_mut().for_each(|running| running.load_value(key, call, value));
        })?;
        *bytes += totals.bytes();
        Ok(true)
    }

    /// Returns the gap that a key has after the eviction, or `None` if the key is too small to have one.
    fn widened_gap(&mut self, key: u32, store: &ItemStore) -> Result<Option<Gap>> {
        let hash = self.sorted.keys.hash(key);
        let list = &self.sorted.lists[key as usize];
        let mut gap = match (self.gaps.take(key), store.outline(hash)) {
            (Some(gap), _) => gap,
            (None, Some(outline)) => Gap::decode(&self.calls, &outline.bounds)?,
            (None, None) if list.len() > 1 + store.spare_rows(hash) + ITEMIZED_ROWS_MIN => {
                Gap { rows_before: 1 + store.spare_rows(hash), rows: 0, totals: SpanTotals::new(&self.calls) }
            }
            (None, None) => return Ok(None),
        };
        let mut rows: Vec<u32> = list.iter_from(list.spot(gap.rows_before)).map(|entry| entry.row).collect();
        rows.pop();
        gap.rows += rows.len();
        gap.totals.append(&self.calls, &self.sorted, &rows)?;
        Ok(Some(gap))
    }
}

impl PartialKeys for Ordered {
    fn item_tables(&self) -> Vec<ItemTable> {
        vec![ItemTable { name: ROWS.to_owned(), lookup_columns: Vec::new(), do_rows_expire: false }]
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        if self.sorted.request_idle_partial_keys(requests) {
            return Ok(());
        }
        while self.expire_keys()? == Progress::More {}
        let rows = requests.partial_rows(ROWS_TABLE);
        if rows.is_empty() {
            return Ok(());
        }
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        let arguments = ValueArguments::of_batch(&self.calls, batch)?;
        // The number of rows that each key has received, or `None` once it has been requested.
        let mut added_rows: HashMap<u64, Option<usize>> = HashMap::new();
        for row in rows {
            let hash = input.hashes[row];
            let added = added_rows.entry(hash).or_insert(Some(0));
            let Some(count) = added.map(|count| count + 1) else { continue };
            let key = self.sorted.keys.find(hash, &input.keys, row);
            if let Some((key, outline)) = key.zip(requests.outline(ROWS_TABLE, hash))
                && self.gaps.get(key).is_none()
            {
                self.gaps.insert(key, Gap::decode(&self.calls, &outline.bounds)?);
            }
            let suffices = match (key.filter(|key| self.keeps_gap(*key, count, input.leads[row])), &arguments) {
                (Some(key), Some(arguments)) => self.request_values((key, count), (arguments, row), requests)?,
                (key, _) => key.is_some(),
            };
            *added = suffices.then_some(count);
            if !suffices {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    fn eager_rows(&mut self, stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        let store = stores[ROWS_TABLE];
        // The cached frame states are no longer needed, and the index entries take their memory.
        self.running = Running::new(&self.calls);
        for key in self.sorted.large_or_partial_keys(store) {
            let Some(mut gap) = self.widened_gap(key, store)? else { continue };
            let hash = self.sorted.keys.hash(key);
            let list = &self.sorted.lists[key as usize];
            let rows: Vec<u32> = list.iter().take(gap.rows_before).chain(list.last()).map(|entry| entry.row).collect();
            eager
                .index
                .insert(hash, gap.totals.spill_values((&self.calls, &self.sorted), &rows, store.spare_rows(hash))?);
            eager.slots.extend(rows);
            eager.bounds.insert(hash, gap.encode());
        }
        Ok(vec![eager])
    }

    fn set_has_partial_keys(&mut self, has_partial_keys: bool) {
        self.is_expiry_paused = has_partial_keys;
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        vec![&mut self.sorted.rows]
    }
}
