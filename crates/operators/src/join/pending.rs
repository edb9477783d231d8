//! Tracks an input batch while its matches are being found. The search runs in steps, so that a row with very many
//! matches cannot exhaust memory.

use arrow::array::{Array, AsArray, BooleanBufferBuilder, RecordBatch, RecordBatchOptions};
use arrow::buffer::BooleanBuffer;
use arrow::compute::prep_null_mask_filter;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::ColumnarValue;
use weir_types::{Code, Error, Result};

use super::Join;
use super::existence::{CountChange, Probes};
use super::netting::Netted;
use super::paired_columns::{GatherCache, Pairs, failed};
use super::plan::Condition;
use super::ranges::Value;
use super::side::NONE;
use crate::dead_letters::{DeadLetter, FailedStep, Rejections, Tally};
use crate::element::{Batch, RowOp};

/// The maximum number of pairs that are evaluated together or emitted in one batch.
pub(super) const PAIRS_MAX: usize = 8192;
/// The size at which a batch of pairs is full, even with fewer than `PAIRS_MAX` pairs.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The sentinel slot of a row that has no effect, because it is late for its window or another row of its batch cancels
/// it.
pub(super) const LEFT_OUT: u32 = NONE - 1;

/// An input batch whose matches are being found.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) input: usize,
    pub(super) batch: Batch,
    /// Whether the batch consists of refreshes, whose matches are only refreshed too.
    pub(super) is_refresh: bool,
    /// The approximate size of each row in bytes.
    pub(super) bytes: Vec<u32>,
    /// For each row, the first stored row of the other input with the same key.
    pub(super) firsts: Vec<u32>,
    /// For each row, the slot in which it is stored, or [`NONE`], or [`LEFT_OUT`].
    pub(super) kept: Vec<u32>,
    /// The key slot of each row.
    pub(super) keys: Vec<u32>,
    /// The watermark at which each row expires, if the input's rows expire by event time.
    pub(super) ends: Option<Vec<i64>>,
    /// The watermark that the batch's partition had reached before it. It determines the matches of late rows.
    pub(super) passed: i64,
    pub(super) netted: Netted,
    /// The rows that refresh equal stored rows.
    pub(super) duplicates: Vec<u32>,
    /// For each row, the combined change of its key. Empty unless the join counts by key.
    count_changes: Vec<CountChange>,
    /// If the rows are stored ones that have lost their witness, the rows of the input batch that have retracted these.
    pub(super) origins: Vec<u32>,
    /// For each alternative, the upper and lower range limits of each row. Computed at the first index search.
    pub(super) limits: Vec<[Vec<Value>; 2]>,
    pub(super) probes: Probes,
    /// The row whose candidates are being listed.
    row: usize,
    /// The slot of the next candidate for `row`.
    candidate: u32,
    /// The first row that still has unevaluated pairs.
    pub(super) open_row: usize,
    /// The first row whose match count is not final. `partners` is its count so far.
    pub(super) unsettled: usize,
    pub(super) partners: u32,
}

impl Pending {
    pub(super) fn new(input: usize, batch: Batch, keys: Vec<u32>, kept: Vec<u32>, firsts: Vec<u32>) -> Self {
        let bytes = batch.row_bytes();
        let candidate = firsts.first().copied().unwrap_or(NONE);
        Self {
            input,
            is_refresh: batch.is_refresh(),
            batch,
            bytes,
            firsts,
            kept,
            keys,
            ends: None,
            passed: i64::MIN,
            netted: Netted::default(),
            duplicates: Vec::new(),
            count_changes: Vec::new(),
            origins: Vec::new(),
            limits: Vec::new(),
            probes: Probes::default(),
            row: 0,
            candidate,
            open_row: 0,
            unsettled: 0,
            partners: 0,
        }
    }

    /// Sets the rows' expiry watermarks, and the partition watermark that determines the matches of late rows.
    pub(super) fn judged(self, ends: Option<Vec<i64>>, passed: i64) -> Self {
        Self { ends, passed, ..self }
    }

    /// Sets the result of netting the batch, its duplicates of stored rows, and the combined changes of its keys.
    pub(super) fn with_netted(self, netted: Netted, duplicates: Vec<u32>, count_changes: Vec<CountChange>) -> Self {
        Self { netted, duplicates, count_changes, ..self }
    }

    /// Sets [`Pending::origins`].
    pub(super) fn caused_by(self, origins: Vec<u32>) -> Self {
        Self { origins, ..self }
    }

    /// Returns the effect of a row on the match counts of the stored rows that it matches.
    #[inline]
    pub(super) fn count_change(&self, row: usize) -> CountChange {
        self.count_changes.get(row).copied().unwrap_or_else(|| CountChange::default().then(self.adds(row)))
    }

    pub(super) fn is_done(&self) -> bool {
        self.open_row == self.firsts.len()
    }

    /// Returns whether a row is an insert rather than a retraction.
    #[inline]
    pub(super) fn adds(&self, row: usize) -> bool {
        adds(&self.batch, row)
    }
}

/// Returns whether a row of `batch` is an insert rather than a retraction.
#[inline]
pub(crate) fn adds(batch: &Batch, row: usize) -> bool {
    batch.ops.as_ref().is_none_or(|ops| ops[row] == RowOp::Insert as u8 || ops[row] == RowOp::UpdateAfter as u8)
}

/// The queue of output rows. Each consists of an input row, a stored row, or both.
#[derive(Debug, Default)]
pub(super) struct Emitted {
    pub(super) ops: Vec<u8>,
    pub(super) rows: Vec<u32>,
    pub(super) slots: Vec<u32>,
    /// The input row that has caused each output row, unless that is always the one in `rows`.
    pub(super) origins: Vec<u32>,
    /// The input row that causes the rows that are pushed next.
    pub(super) origin: u32,
    /// The number of rows already emitted.
    pub(super) sent: usize,
}

impl Emitted {
    /// Returns whether all queued rows have been emitted.
    pub(super) fn is_empty(&self) -> bool {
        self.sent == self.rows.len()
    }

    pub(super) fn push(&mut self, adds: bool, row: u32, slot: u32) {
        self.ops.push(if adds { RowOp::Insert } else { RowOp::Delete } as u8);
        self.rows.push(row);
        self.slots.push(slot);
        self.origins.push(self.origin);
    }

    pub(super) fn push_refresh(&mut self, row: u32, slot: u32) {
        self.ops.push(RowOp::Refresh as u8);
        self.rows.push(row);
        self.slots.push(slot);
        self.origins.push(row);
    }

    pub(super) fn clear(&mut self) {
        self.ops.clear();
        self.rows.clear();
        self.slots.clear();
        self.origins.clear();
        self.sent = 0;
    }
}

/// Pairs of rows with equal keys.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    pub(super) rows: Vec<u32>,
    pub(super) slots: Vec<u32>,
    /// For each matching pair, whether the input row's twin matches too. Empty means that none does.
    stay: Vec<bool>,
}

impl Candidates {
    /// Retains only the pairs for which `keeps` returns true.
    pub(super) fn retain(&mut self, mut keeps: impl FnMut(u32, u32) -> bool) {
        let mut left = 0;
        for index in 0..self.rows.len() {
            let row = self.rows[index];
            let slot = self.slots[index];
            if keeps(row, slot) {
                (self.rows[left], self.slots[left]) = (row, slot);
                left += 1;
            }
        }
        self.rows.truncate(left);
        self.slots.truncate(left);
    }

    /// Returns whether the pair's output row exists both before and after the batch.
    #[inline]
    pub(super) fn stays(&self, pair: usize) -> bool {
        self.stay.get(pair).is_some_and(|stays| *stays)
    }
}

/// Pairs that await evaluation: one batch of them, or more if an index search found more.
#[derive(Debug, Default)]
pub(super) struct Listed {
    rows: Vec<u32>,
    slots: Vec<u32>,
    /// The number of pairs already taken.
    taken: usize,
}

impl Listed {
    /// Replaces the candidates with the next `count` pairs.
    fn take(&mut self, count: usize, Candidates { rows, slots, stay }: &mut Candidates) {
        stay.clear();
        for (all, some) in [(&mut self.rows, rows), (&mut self.slots, slots)] {
            some.clear();
            if count == all.len() {
                std::mem::swap(all, some);
            } else {
                some.extend_from_slice(&all[self.taken..self.taken + count]);
            }
        }
        self.taken += count;
        if self.taken >= self.rows.len() {
            for all in [&mut self.rows, &mut self.slots] {
                all.clear();
                all.shrink_to(2 * PAIRS_MAX);
            }
            self.taken = 0;
        }
    }
}

impl Join {
    /// Evaluates the next candidate pairs and queues their output.
    pub(super) fn pair(&mut self, pending: &mut Pending) -> Result<()> {
        let mut candidates = std::mem::take(&mut self.candidates);
        self.next_candidates(pending, &mut candidates)?;
        self.leave_comparable(pending, &mut candidates);
        self.leave_matching(pending, &mut candidates)?;
        if self.probes(pending) && self.plan.needs_one_match() && candidates.rows.last() == Some(&(pending.row as u32))
        {
            pending.candidate = NONE;
        }
        if pending.netted.has_twins {
            self.ask_twins(pending, &mut candidates)?;
        }
        if pending.is_refresh {
            let pairs = candidates.rows.iter().zip(&candidates.slots);
            pairs.for_each(|(&row, &slot)| self.emitted.push_refresh(row, slot));
        } else if self.plan.kind.counts(0) || self.plan.kind.counts(1) {
            self.track_matches(pending, &candidates);
        } else {
            if !candidates.stay.is_empty() {
                let mut stay = std::mem::take(&mut candidates.stay).into_iter();
                candidates.retain(|_, _| stay.next() != Some(true));
            }
            let Emitted { ops, rows, slots, .. } = &mut self.emitted;
            match &pending.batch.ops {
                None => ops.resize(ops.len() + candidates.rows.len(), RowOp::Insert as u8),
                Some(_) => ops.extend(candidates.rows.iter().map(|&row| match pending.adds(row as usize) {
                    true => RowOp::Insert as u8,
                    false => RowOp::Delete as u8,
                })),
            }
            rows.extend_from_slice(&candidates.rows);
            slots.extend_from_slice(&candidates.slots);
        }
        self.candidates = candidates;
        Ok(())
    }

    /// Retains the pairs on which the condition must be evaluated, and counts them.
    pub(super) fn leave_comparable(&mut self, pending: &Pending, candidates: &mut Candidates) {
        self.leave_out_over(pending, candidates);
        if let Some(deferred) = &self.sides[1 - pending.input].deferred {
            // A waiting row finds this partner itself when it is released.
            candidates.retain(|_, slot| !*deferred.waits.get(slot));
        }
        self.compared_pairs += candidates.rows.len() as u64;
    }

    /// Returns the candidate that follows `slot` among the stored rows of input `kept`.
    #[inline]
    pub(super) fn candidate_after(&self, kept: usize, slot: u32) -> u32 {
        let side = &self.sides[kept];
        if self.plan.matches_at_window_end { side.newer(slot) } else { side.next(slot) }
    }

    /// Fills `candidates` with at most one batch of pairs.
    fn next_candidates(&mut self, pending: &mut Pending, candidates: &mut Candidates) -> Result<()> {
        let mut listed = std::mem::take(&mut self.listed);
        if listed.rows.is_empty() {
            self.list(pending, &mut listed)?;
        }
        let rows = &listed.rows[listed.taken..];
        let slots = &listed.slots[listed.taken..];
        let count = match self.plan.condition.as_ref().is_some_and(|condition| condition.reads_texts) {
            true => self.sides[1 - pending.input].batch_len(&pending.bytes, rows, slots),
            false => rows.len().min(PAIRS_MAX),
        };
        pending.open_row = rows.get(count).map_or(pending.row, |row| *row as usize);
        listed.take(count, candidates);
        self.listed = listed;
        Ok(())
    }

    /// Lists pairs with equal keys until there are enough for a batch or none remain.
    fn list(&mut self, pending: &mut Pending, Listed { rows, slots, .. }: &mut Listed) -> Result<()> {
        let kept = 1 - pending.input;
        // One candidate suffices if only the key's existence matters, or if a temporal join has already chosen the
        // version.
        let first_only =
            self.plan.only_keys_of(kept) || self.plan.has_versions() || (kept == 1 && self.plan.counts_by_key());
        let has_retired_rows = kept == 0 && self.plan.retires_rows();
        let mut end = pending.firsts.len();
        if self.probes(pending) {
            if pending.row == pending.probes.rows() {
                self.probe(pending)?;
                pending.candidate = pending.firsts.get(pending.row).copied().unwrap_or(NONE);
            }
            end = pending.probes.rows();
        }
        let alternatives = self.plan.ranges[kept].len();
        while pending.row < end && rows.len() < PAIRS_MAX {
            let row = pending.row;
            let before = rows.len();
            let other = &self.sides[kept];
            if has_retired_rows && pending.candidate != NONE && pending.candidate == pending.firsts[row] {
                pending.candidate = other.first(pending.keys[row]);
                pending.firsts[row] = pending.candidate;
            }
            let begins = alternatives > 0 && pending.candidate != NONE && pending.candidate == pending.firsts[row];
            if begins && other.indexes.has(pending.keys[row]) && self.search(pending, row, usize::MAX, slots)? {
                rows.resize(slots.len(), row as u32);
                pending.candidate = NONE;
            }
            while pending.candidate != NONE && rows.len() < PAIRS_MAX {
                rows.push(row as u32);
                slots.push(pending.candidate);
                pending.candidate = if first_only { NONE } else { self.candidate_after(kept, pending.candidate) };
            }
            if begins && self.sides[kept].indexes.scanned(pending.keys[row], rows.len() - before, alternatives) {
                self.update_indexes(kept, &[pending.keys[row]])?;
            }
            if pending.candidate == NONE {
                pending.row += 1;
                pending.candidate = pending.firsts.get(pending.row).copied().unwrap_or(NONE);
            }
        }
        Ok(())
    }

    /// Retains the pairs that satisfy the join condition.
    fn leave_matching(&self, pending: &Pending, Candidates { rows, slots, .. }: &mut Candidates) -> Result<()> {
        let Some(passed) = self.test_with(pending, (rows, slots), self.failed_pairs(pending))? else { return Ok(()) };
        let mut left = 0;
        for index in passed.set_indices() {
            (rows[left], slots[left]) = (rows[index], slots[index]);
            left += 1;
        }
        rows.truncate(left);
        slots.truncate(left);
        Ok(())
    }

    /// Determines for each matching pair whether the stored row also matches the input row's twin.
    fn ask_twins(&mut self, pending: &Pending, Candidates { rows, slots, stay }: &mut Candidates) -> Result<()> {
        let twin = |row: &u32| pending.netted.twin(*row as usize);
        let pairs = rows.iter().zip(&*slots).filter_map(|(row, slot)| Some((twin(row)?, *slot)));
        let (twins, partners): (Vec<u32>, Vec<u32>) = pairs.unzip();
        self.compared_pairs += twins.len() as u64;
        let mut answers = Vec::with_capacity(twins.len());
        while answers.len() < twins.len() {
            // Split by size again, because a twin may be much larger than the original row.
            let twins = &twins[answers.len()..];
            let partners = &partners[answers.len()..];
            let count = self.sides[1 - pending.input].batch_len(&pending.bytes, twins, partners);
            // The twin reports its failed pairs in its own turn.
            let failures = if self.tally.is_some() { FailedPairs::Ignored } else { self.failed_pairs(pending) };
            match self.test_with(pending, (&twins[..count], &partners[..count]), failures)? {
                Some(passed) => answers.extend(&passed),
                None => answers.resize(answers.len() + count, true),
            }
        }
        let mut answers = answers.into_iter();
        stay.extend(rows.iter().map(|row| twin(row).is_some() && answers.next() == Some(true)));
        Ok(())
    }

    fn failed_pairs(&self, pending: &Pending) -> FailedPairs<'_> {
        match (&self.tally, &self.rejections) {
            _ if pending.is_refresh => FailedPairs::Ignored,
            (Some(tally), _) => FailedPairs::Tallied(tally),
            (None, Some(rejections)) => FailedPairs::Reported(rejections),
            (None, None) => FailedPairs::Fatal,
        }
    }

    /// Returns a mask of the pairs that satisfy the join condition. `None` means that all do.
    pub(super) fn test_with(
        &self,
        pending: &Pending,
        (rows, slots): (&[u32], &[u32]),
        failures: FailedPairs<'_>,
    ) -> Result<Option<BooleanBuffer>> {
        let Some(condition) = self.plan.condition.as_ref().filter(|_| !rows.is_empty()) else { return Ok(None) };
        let kept = 1 - pending.input;
        let plan = &self.plan;
        let keys = &self.keys;
        let side = &self.sides[kept];
        let batch = Some(&pending.batch.rows);
        let pairs = Pairs { plan, keys, kept, side, batch, rows, slots };
        let found = GatherCache::default();
        let columns = condition.reads.iter().map(|&column| pairs.column(&found, column)).collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let tested = RecordBatch::try_new_with_options(condition.schema.clone(), columns, &options);
        drop(found);
        let tested = tested.map_err(|error| failed(&error))?;
        let ids = if kept == 0 { [slots, rows] } else { [rows, slots] };
        if let Some(value) = condition.per_row.as_ref().and_then(|per_row| per_row.evaluate(&tested, ids)) {
            return passed_pairs(value, rows.len(), failures);
        }
        if let FailedPairs::Tallied(tally) = failures {
            let op_of = |pair: usize| if pending.adds(rows[pair] as usize) { RowOp::Insert } else { RowOp::Delete };
            return tally.test(&condition.expr, &tested, &op_of).map(Some);
        }
        condition.test(&tested, failures)
    }
}

/// The treatment of the pairs on which a condition fails. Unless they fail the job, they do not match.
#[derive(Clone, Copy)]
pub(super) enum FailedPairs<'a> {
    Fatal,
    Reported(&'a Rejections),
    Tallied(&'a Tally),
    /// The pairs have been reported before.
    Ignored,
}

impl Condition {
    /// Evaluates the condition on the columns that it reads.
    fn test(&self, pairs: &RecordBatch, failures: FailedPairs<'_>) -> Result<Option<BooleanBuffer>> {
        let count = pairs.num_rows();
        match (self.expr.evaluate(pairs), failures) {
            (Err(error), FailedPairs::Reported(_) | FailedPairs::Ignored) if error.code == Code::InvalidArgument => {
                if count == 1 {
                    if let FailedPairs::Reported(rejections) = failures {
                        let letter = DeadLetter::of_row(FailedStep::Expression, error, &Batch::inserts(pairs.clone()));
                        rejections.record(0, vec![letter])?;
                    }
                    return Ok(Some(BooleanBuffer::new_unset(1)));
                }
                let mut passed = BooleanBufferBuilder::new(count);
                for half in [pairs.slice(0, count / 2), pairs.slice(count / 2, count - count / 2)] {
                    let mask = self.test(&half, failures)?;
                    passed.append_buffer(&mask.unwrap_or_else(|| BooleanBuffer::new_set(half.num_rows())));
                }
                Ok(Some(passed.finish()))
            }
            (value, _) => passed_pairs(value?, count, failures),
        }
    }
}

/// Converts the value of a condition that has not failed for any of `count` pairs to a mask. `None` means that all pass.
fn passed_pairs(value: ColumnarValue, count: usize, failures: FailedPairs<'_>) -> Result<Option<BooleanBuffer>> {
    if let FailedPairs::Reported(rejections) = failures {
        rejections.record(count, Vec::new())?;
    }
    Ok(match value {
        ColumnarValue::Scalar(ScalarValue::Boolean(Some(true))) => None,
        ColumnarValue::Scalar(_) => Some(BooleanBuffer::new_unset(count)),
        ColumnarValue::Array(array) => match array.as_boolean_opt() {
            Some(passed) if passed.null_count() > 0 => Some(prep_null_mask_filter(passed).values().clone()),
            Some(passed) => Some(passed.values().clone()),
            None => return Err(Error::internal("the condition of a join is not boolean")),
        },
    })
}
