//! The accumulators of user-defined aggregates over frames whose rows the operator stores.
//!
//! Each key has one accumulator per call, which follows the frame from row to row. Like [`super::running`], it is not part
//! of snapshots. A key without one, for example after a restore, accumulates its stored rows again. A large key does so
//! before it is spilled, because its outline has its accumulators, so that they can continue without the rows on disk.

use std::ops::Range;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::take;
use hashbrown::HashMap;
use weir_state::spill::{EagerRows, EntryStores, ItemStore};
use weir_types::{Error, Result};

use super::running::Stretch;
use crate::aggregate::user::{Replies, Steps, StoredGroups, UserAggregate};
use crate::aggregate::views::{Owners, Views};
use crate::encoding::{Encoded, read_bytes, write_bytes};
use crate::sorted::{Input, Picked, Sorted};
use crate::user_function::mismatch;

/// The number of rows from which no more keys are added to a request that rebuilds accumulators.
const REBUILT_ROWS_MAX: usize = 1 << 16;

/// The user-defined calls of an operator, with their accumulators by key slot.
#[derive(Debug, Default)]
pub(super) struct FrameAccumulators {
    calls: Vec<FrameCall>,
    pending: Option<PendingMoves>,
    /// The hashes of the keys whose rebuilt views have moved to their store.
    rebuilt_hashes: Vec<u64>,
}

#[derive(Debug)]
struct FrameCall {
    user: UserAggregate,
    accumulators: HashMap<u32, Box<[u8]>>,
    accumulator_bytes: usize,
    views: Views,
}

#[derive(Debug)]
struct PendingMoves {
    keys: Vec<u32>,
    points: UInt32Array,
    /// The keys to forget after the replies, because the workers may still read their views.
    forgotten: Vec<u32>,
    replies: Replies,
}

/// The rows that enter and leave the frames of some keys, and the points at which a frame is complete.
#[derive(Default)]
pub(super) struct FrameMoves {
    /// The slot of each key, which must occur once.
    keys: Vec<u32>,
    /// Its rows are the slots of stored rows.
    steps: Steps,
    /// For each frame, the index of its result.
    points: Vec<u32>,
}

impl FrameCall {
    fn set_accumulator(&mut self, key: u32, accumulator: &[u8]) {
        self.accumulator_bytes += accumulator.len();
        self.accumulator_bytes -= self.accumulators.insert(key, accumulator.into()).map_or(0, |old| old.len());
    }
}

impl FrameMoves {
    /// Returns the moves of sliding frames. As in Flink, rows leave a frame before others enter it. The stretch of a key without
    /// `accumulators` must have all of its emitted rows.
    pub(super) fn sliding(
        accumulators: &FrameAccumulators,
        members: &[u32],
        stretches: &[Stretch],
        frames: &[Range<usize>],
    ) -> Self {
        let mut moves = Self::default();
        for stretch in stretches {
            moves.start_key(stretch.key);
            let mut first = stretch.start;
            let mut next = stretch.start + stretch.emitted;
            let rows = |range: Range<usize>| range.map(move |member| members[member]);
            if accumulators.lacks(stretch.key) {
                moves.push_rows(rows(first..next), false);
            }
            for frame in &frames[stretch.frames.clone()] {
                moves.push_rows(rows(first..frame.start), true);
                moves.push_rows(rows(next..frame.end), false);
                moves.end_frame();
                first = first.max(frame.start);
                next = next.max(frame.end);
            }
            moves.push_rows(rows(first..stretch.start + stretch.leaving), true);
        }
        moves
    }

    /// Makes `key` the key of the following moves.
    pub(super) fn start_key(&mut self, key: u32) {
        if self.keys.last() != Some(&key) {
            self.keys.push(key);
        }
    }

    pub(super) fn push_rows(&mut self, rows: impl Iterator<Item = u32>, is_retraction: bool) {
        let group = self.keys.len() as u32 - 1;
        rows.for_each(|row| self.steps.push(row, group, is_retraction));
    }

    pub(super) fn end_frame(&mut self) {
        self.points.push(self.steps.push_result(self.keys.len() as u32 - 1));
    }
}

impl FrameAccumulators {
    pub(super) fn new(calls: &[UserAggregate]) -> Self {
        let call = |user: &UserAggregate| FrameCall {
            user: user.clone(),
            accumulators: HashMap::new(),
            accumulator_bytes: 0,
            views: Views::transient(user.index),
        };
        Self { calls: calls.iter().map(call).collect(), ..Self::default() }
    }

    /// Returns whether the operator has no user-defined calls.
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns whether there are user-defined calls, and a key has no accumulators for them.
    pub(super) fn lacks(&self, key: u32) -> bool {
        self.calls.first().is_some_and(|call| !call.accumulators.contains_key(&key))
    }

    /// See [`crate::operator::Keyed::use_entry_stores`].
    pub(super) fn use_entry_stores(&self, stores: &mut EntryStores) {
        self.calls.iter().for_each(|call| call.views.use_transient_store(stores));
    }

    /// Removes the views of the keys that are no longer spilled by item after an eviction with these `eager` rows.
    pub(super) fn drop_evicted_views(&self, store: &ItemStore, eager: &EagerRows) {
        let with_stored_views = store.completed_hashes().chain(self.rebuilt_hashes.iter().copied());
        for hash in with_stored_views.filter(|hash| !eager.bounds.contains_key(hash)) {
            self.calls.iter().for_each(|call| call.views.drop_evicted_group(hash));
        }
    }

    /// Encodes the accumulators of a key that is evicted by item, and moves their views to disk.
    pub(super) fn evict(&self, key: u32, hash: u64, into: &mut Vec<u8>) -> Result<()> {
        for call in &self.calls {
            write_bytes(call.accumulators.get(&key).ok_or_else(|| mismatch("an accumulator is missing"))?, into);
            call.views.evict_group(key, hash)?.then_some(hash).write(into);
        }
        Ok(())
    }

    /// Replaces the accumulators of a key with evicted ones.
    pub(super) fn adopt(&mut self, key: u32, mut bytes: &[u8]) -> Result<()> {
        self.forget(key)?;
        for call in &mut self.calls {
            let (accumulator, views_hash) = read_bytes(&mut bytes)
                .zip(Option::<u64>::read(&mut bytes))
                .ok_or_else(|| Error::internal("a spilled accumulator is malformed"))?;
            call.set_accumulator(key, accumulator);
            views_hash.into_iter().for_each(|hash| call.views.adopt_group(key, hash));
        }
        Ok(())
    }

    /// Inserts one column for each user-defined call among those of the other calls.
    pub(super) fn insert_results(&self, columns: &mut Vec<ArrayRef>, first_call: usize, results: Vec<ArrayRef>) {
        for (call, results) in self.calls.iter().zip(results) {
            columns.insert(first_call + call.user.index, results);
        }
    }

    /// Discards the accumulators of a key.
    pub(super) fn forget(&mut self, key: u32) -> Result<()> {
        if let Some(pending) = &mut self.pending {
            pending.forgotten.push(key);
            return Ok(());
        }
        for call in &mut self.calls {
            call.accumulator_bytes -= call.accumulators.remove(&key).map_or(0, |accumulator| accumulator.len());
            call.views.drop_group(Owners::Slots, key)?;
        }
        Ok(())
    }

    /// Sends the moves to the workers. Their rows may be removed from `sorted` afterwards.
    pub(super) fn request(&mut self, sorted: &Sorted, moves: FrameMoves) -> Result<()> {
        let FrameMoves { keys, mut steps, points } = moves;
        let positions = (0..steps.rows.len() as u32).collect();
        let rows = std::mem::replace(&mut steps.rows, positions);
        let input = Input::default();
        let picked = Picked { plan: &sorted.plan, input: &input, kept: (&sorted.keys, &sorted.rows), rows: &rows };
        let mut replies = Vec::with_capacity(self.calls.len());
        for FrameCall { user, accumulators, views, .. } in &self.calls {
            let accumulators = keys.iter().map(|key| accumulators.get(key)).collect();
            let groups = StoredGroups { slots: &keys, accumulators, views, owners: Owners::Slots };
            replies.push(user.request(&picked.some_columns(user.read_columns())?, &steps, groups)?);
        }
        let replies = Replies::new(replies);
        self.pending = Some(PendingMoves { keys, points: points.into(), forgotten: Vec::new(), replies });
        Ok(())
    }

    /// Requests new accumulators for the first of `keys`, and for as many of the following ones as fit. Each key is paired with the
    /// number of its leading rows that they include. Returns the keys of the request.
    pub(super) fn rebuild(
        &mut self,
        sorted: &Sorted,
        mut keys: impl Iterator<Item = (u32, usize)>,
    ) -> Result<Vec<(u32, usize)>> {
        let mut moves = FrameMoves::default();
        let mut rebuilt = Vec::new();
        while moves.steps.rows.len() < REBUILT_ROWS_MAX
            && let Some((key, rows)) = keys.next()
        {
            self.forget(key)?;
            moves.start_key(key);
            moves.push_rows(sorted.lists[key as usize].iter().take(rows).map(|entry| entry.row), false);
            rebuilt.push((key, rows));
        }
        if !rebuilt.is_empty() {
            self.request(sorted, moves)?;
        }
        Ok(rebuilt)
    }

    /// Applies the replies to [`FrameAccumulators::rebuild`], or returns false if one is still missing. The views move to their store
    /// at once, because memory is already low.
    pub(super) fn finish_rebuild(&mut self, sorted: &Sorted) -> Result<bool> {
        let keys = self.pending.as_ref().map(|pending| pending.keys.clone()).unwrap_or_default();
        if self.finish()?.is_none() {
            return Ok(false);
        }
        for key in keys {
            let mut evicted = Vec::new();
            self.evict(key, sorted.keys.hash(key), &mut evicted)?;
            self.rebuilt_hashes.push(sorted.keys.hash(key));
            self.adopt(key, &evicted)?;
        }
        Ok(true)
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.pending.as_mut().map_or(Poll::Ready(()), |pending| pending.replies.poll_ready(cx))
    }

    /// Returns one column per call with the result of each requested frame, or `None` if a reply is still missing.
    pub(super) fn finish(&mut self) -> Result<Option<Vec<ArrayRef>>> {
        let Some(mut pending) = self.pending.take() else { return Ok(Some(Vec::new())) };
        let Some(responses) = pending.replies.take() else {
            self.pending = Some(pending);
            return Ok(None);
        };
        let mut results = Vec::with_capacity(self.calls.len());
        for (call, response) in self.calls.iter_mut().zip(responses?) {
            for (&key, accumulator) in pending.keys.iter().zip(&response.accumulators) {
                call.set_accumulator(key, accumulator.ok_or_else(|| mismatch("an accumulator is missing"))?);
            }
            call.views.apply(Owners::Slots, &pending.keys, &response.view_changes)?;
            results.push(take(&response.values, &pending.points, None).map_err(mismatch)?);
        }
        pending.forgotten.into_iter().try_for_each(|key| self.forget(key))?;
        Ok(Some(results))
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes =
            |call: &FrameCall| call.accumulators.allocation_size() + call.accumulator_bytes + call.views.bytes();
        self.calls.iter().map(bytes).sum()
    }
}
