//! Lets sliding frames append rows to large spilled keys without loading them.
//!
//! The operator loads the oldest rows of such a key, which leave its frame next, the last emitted row, and the rows that
//! wait for the watermark. The rows between them form a *gap*, for which the key's outline has [totals](super::span_totals). The key is completed before the last row that
//! precedes the gap leaves the frame, so every frame contains the whole gap. User-defined calls cannot combine totals, so the
//! outline has their accumulators for the whole frame.

use hashbrown::HashMap;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, Outline};
use weir_types::graph::Frame;
use weir_types::{Error, Result};

use super::frames::Calls;
use super::inserts::Ordered;
use super::running::Running;
use super::span_totals::SpanTotals;
use super::spilled_values::ValueArguments;
use crate::encoding::Encoded;
use crate::operator::{Operator, Progress};
use crate::partial_keys::Requests;
use crate::sorted::ROWS;

/// The rows of a key that are on disk.
#[derive(Debug)]
pub(super) struct Gap {
    /// The number of stored rows that precede the gap.
    pub(super) rows_before: usize,
    rows: usize,
    pub(super) totals: SpanTotals,
}

impl Gap {
    fn encode(&self, accumulators: Vec<u8>) -> Bounds {
        let mut counts = Vec::new();
        self.rows_before.write(&mut counts);
        self.rows.write(&mut counts);
        vec![Some(counts), Some(self.totals.encode()), Some(accumulators)]
    }

    /// Returns the gap and the encoded accumulators.
    fn decode<'a>(calls: &Calls, bounds: &'a Bounds) -> Result<(Self, &'a [u8])> {
        let malformed = || Error::internal("a spilled frame has a malformed outline");
        let [Some(counts), Some(totals), Some(accumulators)] = bounds.as_slice() else { return Err(malformed()) };
        let counts = &mut counts.as_slice();
        let (rows_before, rows) = usize::read(counts).zip(usize::read(counts)).ok_or_else(malformed)?;
        Ok((Self { rows_before, rows, totals: SpanTotals::decode(calls, totals)? }, accumulators))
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

/// Returns whether an outline has no gap, so that its key must be completed.
pub(super) fn lacks_gap(outline: &Outline) -> bool {
    outline.bounds == [None]
}

impl Ordered {
    /// Returns the number of a key's stored rows that have been emitted.
    pub(super) fn emitted_rows(&self, key: u32) -> usize {
        let list = &self.sorted.lists[key as usize];
        let Some(time) = &self.event_time else { return list.len() };
        let emitted_lead = time.last_lead(time.emitted_until.of(self.sorted.keys.hash(key)));
        list.rank(list.find(|entry| entry.lead <= emitted_lead))
    }

    /// Reads the gap of a partial key from its outline, unless the operator has it already or lacks the rows around it.
    pub(super) fn adopt_gap(&mut self, key: u32, outline: &Outline) -> Result<()> {
        if self.gaps.get(key).is_none() && !lacks_gap(outline) {
            let (gap, accumulators) = Gap::decode(&self.calls, &outline.bounds)?;
            if gap.rows_before < self.emitted_rows(key) {
                self.gaps.insert(key, gap);
                self.accumulators.adopt(key, accumulators)?;
            }
        }
        Ok(())
    }

    /// Returns whether all frames of a key contain its gap until it has emitted `rows` stored rows and reached the sort prefix
    /// `lead`.
    pub(super) fn keeps_gap(&self, key: u32, rows: usize, lead: u64) -> bool {
        let list = &self.sorted.lists[key as usize];
        let Some(gap) = self.gaps.get(key).filter(|gap| gap.rows_before > 0) else { return false };
        match self.frame {
            Frame::Rows { preceding: Some(preceding) } => ((rows + gap.rows - gap.rows_before) as u64) < preceding,
            Frame::Range { preceding: Some(distance) } => {
                list.get(list.spot(gap.rows_before - 1)).is_some_and(|row| row.lead.saturating_add(distance) > lead)
            }
            _ => false,
        }
    }

    /// Requests the values in a key's gap that a row needs, after which the key has emitted `rows` stored rows. Returns false
    /// if the row needs the whole key.
    pub(super) fn request_values(
        &mut self,
        (key, rows): (u32, usize),
        (arguments, row): (&ValueArguments, usize),
        requests: &mut Requests<'_>,
    ) -> Result<bool> {
        let Self { gaps: Gaps { by_key, bytes }, calls, running, .. } = self;
        let Some(Gap { totals, .. }) = by_key.get_mut(&key) else { return Ok(false) };
        if !totals.keeps_percentiles(arguments, row, rows) {
            return Ok(false);
        }
        *bytes -= totals.bytes();
        totals.request_values((calls, arguments), row, requests, |call, value| {
            running.iter_mut().for_each(|running| running.load_value(key, call, value));
        })?;
        *bytes += totals.bytes();
        Ok(true)
    }

    /// Returns the number of rows before the first gap of a complete key, or `None` if the key is better spilled as a whole.
    fn start_of_new_gap(&self, key: u32, store: &ItemStore) -> Option<usize> {
        let rows_before = 1 + store.spare_rows(self.sorted.keys.hash(key));
        let emitted = self.emitted_rows(key);
        let waiting = self.sorted.lists[key as usize].len() - emitted;
        (emitted > rows_before + ITEMIZED_ROWS_MIN.max(waiting)).then_some(rows_before)
    }

    /// Performs one step of rebuilding the accumulators that keys need for their first gaps.
    pub(super) fn rebuild_accumulators(&mut self, store: &ItemStore) -> Result<Progress> {
        if self.accumulators.is_empty() {
            return Ok(Progress::Done);
        }
        if !self.accumulators.finish_rebuild(&self.sorted)? || self.expire_state()? == Progress::More {
            return Ok(Progress::More);
        }
        let needs_accumulators = |key: &u32| {
            self.accumulators.lacks(*key)
                && store.outline(self.sorted.keys.hash(*key)).is_none()
                && self.start_of_new_gap(*key, store).is_some()
        };
        let keys = self.sorted.large_or_partial_keys(store).into_iter().filter(needs_accumulators);
        let keys: Vec<(u32, usize)> = keys.map(|key| (key, self.emitted_rows(key))).collect();
        let rebuilt = self.accumulators.rebuild(&self.sorted, keys.into_iter())?;
        Ok(if rebuilt.is_empty() { Progress::Done } else { Progress::More })
    }

    /// Returns the gap that a key has after the eviction, or `None` if it cannot have one or is better spilled as a whole.
    fn widened_gap(&mut self, key: u32, store: &ItemStore) -> Result<Option<Gap>> {
        let hash = self.sorted.keys.hash(key);
        let emitted = self.emitted_rows(key);
        let gap = if let Some(outline) = store.outline(hash) {
            self.adopt_gap(key, outline)?;
            self.gaps.take(key)
        } else {
            let rows_before = self.start_of_new_gap(key, store).filter(|_| !self.accumulators.lacks(key));
            rows_before.map(|rows_before| Gap { rows_before, rows: 0, totals: SpanTotals::new(&self.calls) })
        };
        let Some(mut gap) = gap else { return Ok(None) };
        let rows = self.sorted.lists[key as usize]
            .ranked()
            .range(gap.rows_before..emitted - 1)
            .map(|entry| entry.row)
            .collect::<Vec<_>>();
        gap.rows += rows.len();
        gap.totals.append(&self.calls, &self.sorted, &rows)?;
        Ok(Some(gap))
    }

    /// Chooses the rows around the gaps of the keys that are spilled by item.
    pub(super) fn rows_around_gaps(&mut self, store: &ItemStore) -> Result<EagerRows> {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        let hashes = self.sorted.keys.held().map(|key| self.sorted.keys.hash(key));
        eager.bounds.extend(hashes.filter(|hash| store.outline(*hash).is_some()).map(|hash| (hash, vec![None])));
        // The cached frame states are no longer needed, and the index entries take their memory.
        self.running = Running::new(&self.calls);
        for key in self.sorted.large_or_partial_keys(store) {
            let Some(mut gap) = self.widened_gap(key, store)? else { continue };
            let hash = self.sorted.keys.hash(key);
            let list = self.sorted.lists[key as usize].ranked();
            let rows = list.range(0..gap.rows_before).chain(list.range(self.emitted_rows(key) - 1..list.len()));
            let rows: Vec<u32> = rows.map(|entry| entry.row).collect();
            let emitted = &rows[..=gap.rows_before];
            eager
                .index
                .insert(hash, gap.totals.spill_values((&self.calls, &self.sorted), emitted, store.spare_rows(hash))?);
            eager.slots.extend(rows);
            let mut accumulators = Vec::new();
            self.accumulators.evict(key, hash, &mut accumulators)?;
            eager.bounds.insert(hash, gap.encode(accumulators));
        }
        self.accumulators.drop_evicted_views(store, &eager);
        Ok(eager)
    }
}
