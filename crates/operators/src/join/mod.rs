//! The two-input join operator. It stores each row by its key and matches it with the stored rows of the other input.
//!
//! - An inserted row emits one insert per match, and a retracted row emits one delete per match. The consumer applies
//!   this changelog to obtain the result.
//! - In an outer join, each row counts its matches. The first match retracts the null-padded row, and the loss of the
//!   last match emits it again. Semi and anti joins emit only rows of the left input, and count only if they must
//!   ([`existence`], [`witnesses`]).
//! - Retractions and inserts within one batch are netted, so nothing is emitted for a result that does not change
//!   ([`netting`]).
//! - If the condition has an inequality between the two rows, or an `OR` of comparisons, the rows of hot keys are searched
//!   through an index instead of scanned ([`index`]).
//! - A row whose key contains a null matches nothing and is not stored, unless the join treats nulls as equal.
//! - A time-bounded join has append-only input and output. It removes a row when the watermark shows that no match can
//!   arrive, and emits unmatched rows at that point. Emitted rows can be older than the watermark by a known amount,
//!   and the output watermark is held back by that amount.
//! - If a result depends on the order of its windows, a window join matches rows when their window ends ([`window_end`]).
//! - If the rows of one input are never late, as with window results, a row of the other input is also removed once it
//!   cannot match any future row.
//! - In a temporal join, a left row waits until the watermark reaches its time. It is then joined with the latest
//!   version of its key as of that time, and earlier versions are removed. A deleted version ends at the time of the
//!   delete. If left rows can be retracted, all versions are kept, because a retraction must find the version that its
//!   row was joined with.
//! - Other joins keep rows forever, or until the state TTL has passed in processing time since their last write.
//!   Finding a match counts as a write only if the row counts its matches. Rows expire without any output, as in Flink.
//! - Matches are emitted in steps, so that a hot key cannot exhaust memory. A key that does not fit is matched in [`passes`].

mod bounds;
mod deferred_counts;
mod existence;
mod index;
mod intake;
mod late;
mod match_counts;
mod netting;
mod paired_columns;
mod partial;
mod passes;
mod pending;
mod plan;
mod ranges;
mod refreshes;
mod row_keys;
mod side;
mod snapshot;
mod spilled_versions;
mod time_pages;
mod tree;
mod unloaded;
mod version_ttl;
mod versions;
mod window_end;
mod witnesses;

use std::collections::BTreeMap;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::buffer::ScalarBuffer;
use arrow_schema::SchemaRef;
use hashbrown::HashMap;
use weir_state::expiry::Expiry;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::schema::COUNT_SHIFTS;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{JoinSpec, Output};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use crate::clock::Clock;
use crate::dead_letters::{Rejections, Tally};
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole, RowTimes, Timing, WaitingRows};
use crate::partial_keys::PartialKeys;
use crate::scan::{KeyScans, Pass};
use crate::ttl::StateTtl;
use bounds::BoundKind;
use deferred_counts::DeferredCounts;
use paired_columns::{GatherCache, Pairs, failed};
pub(crate) use pending::adds;
use pending::{Candidates, Emitted, LEFT_OUT, Listed, PAIRS_MAX, Pending};
use plan::{InputColumn, JoinPlan};
use side::{NONE, Side};
pub use snapshot::TABLES as STATE_TABLES;
use unloaded::UnloadedRows;
use versions::VersionIndex;
use witnesses::{Node, UnwitnessedRow};

/// The maximum number of probe rounds before the join yields to the task loop, even if it has no output.
const ROUNDS_MAX: usize = 16;

/// A streaming join of two inputs that are partitioned by the same key.
#[derive(Debug)]
pub struct Join {
    plan: JoinPlan,
    range: KeyRange,
    /// The keys of both inputs.
    keys: KeyTable,
    sides: [Side; 2],
    /// Empty unless this is a temporal join.
    versions: VersionIndex,
    pending: Option<Pending>,
    listed: Listed,
    candidates: Candidates,
    emitted: Emitted,
    /// Left rows that are no longer needed. They are removed only after the batch, whose output still reads them.
    gone: Vec<u32>,
    /// Left rows that are matched again after the batch.
    unwitnessed: Vec<UnwitnessedRow>,
    /// Empty unless the join tests existence and has partial keys.
    unloaded: UnloadedRows,
    /// Empty unless the join counts by key.
    deferred_counts: DeferredCounts,
    /// All rows that expire at or before this watermark have been removed.
    expired_until: Horizon,
    late_rows: u64,
    compared_pairs: u64,
    /// Present if either input has a state TTL.
    clock: Option<Clock>,
    /// The last use of each key, if this is a temporal join with a TTL.
    key_expiry: Option<Expiry>,
    /// By key hash, the times of waiting rows that may be on disk. See [`WaitingRows::note_last_row`].
    last_due_ms: HashMap<u64, i64>,
    expiry_counts: ExpiryCounts,
    /// The time for which the rows on disk that the next batch needs were determined. Time stands still until that batch arrives.
    requested_at_ms: Option<i64>,
    /// Present while a batch is matched with a key that does not fit in memory.
    pass: Option<Pass>,
    /// The receiver of the pairs on which the condition fails, unless they fail the job.
    rejections: Option<Rejections>,
    /// The tally of `rejections`, if it has one.
    tally: Option<Tally>,
    /// See [`RefreshRole::has_expiring_consumer`].
    has_expiring_consumer: bool,
    /// See [`RefreshRole::outlives_consumer`].
    outlives_consumer: [bool; 2],
    /// For each input, whether a row refreshes the stored rows that equal it.
    refreshes_duplicates: [bool; 2],
}

impl Join {
    /// Creates the operator with empty state. `inputs` has the left and the right schema.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that state cannot
    /// hold.
    pub fn new(spec: &JoinSpec, inputs: [&SchemaRef; 2], output: SchemaRef, range: KeyRange) -> Result<Self> {
        let plan = JoinPlan::new(spec, inputs, output)?;
        Ok(Self {
            keys: KeyTable::new(&plan.inputs[0].key_forms, 0),
            sides: [Side::new(&plan, 0), Side::new(&plan, 1)],
            versions: VersionIndex::default(),
            deferred_counts: DeferredCounts::new(&plan.inputs[0]),
            plan,
            range,
            pending: None,
            listed: Listed::default(),
            candidates: Candidates::default(),
            emitted: Emitted::default(),
            gone: Vec::new(),
            unwitnessed: Vec::new(),
            unloaded: UnloadedRows::default(),
            expired_until: Horizon::new(range),
            late_rows: 0,
            compared_pairs: 0,
            rejections: None,
            tally: None,
            clock: None,
            key_expiry: None,
            last_due_ms: HashMap::new(),
            expiry_counts: ExpiryCounts::default(),
            requested_at_ms: None,
            pass: None,
            has_expiring_consumer: false,
            outlives_consumer: [false; 2],
            refreshes_duplicates: [false; 2],
        })
    }

    /// Makes a pair on which the condition fails count as no match, and reports it to `rejections`.
    #[must_use]
    pub fn handling_errors(mut self, rejections: Option<Rejections>) -> Self {
        let tally = rejections.as_ref().and_then(Rejections::tally);
        let can_fail = self.plan.condition.as_ref().is_some_and(|condition| condition.can_fail);
        if tally.is_some() && can_fail && self.plan.retracting != [false; 2] {
            self.plan.tests_all_pairs = true;
            self.sides = [0, 1].map(|input| Side::new(&self.plan, input));
        }
        Self { rejections, tally, ..self }
    }

    /// Sets the state TTL of each input, before there are any rows. Has no effect on a time-bounded join.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a TTL is zero.
    pub fn with_ttl(mut self, ttls: &[StateTtl; 2]) -> Result<Self> {
        if self.plan.bounds.is_some() {
            return Ok(self);
        }
        self.plan.has_ttl = ttls.iter().any(|ttl| ttl.ttl_ms.is_some());
        self.sides = [0, 1].map(|input| Side::new(&self.plan, input));
        self.deferred_counts.set_expiry(ttls[0].expiry()?);
        for (side, ttl) in self.sides.iter_mut().zip(ttls) {
            side.with_ttl(ttl.expiry()?);
            if ttl.ttl_ms.is_some() {
                self.clock = Some(ttl.clock.clone());
            }
        }
        Ok(self)
    }

    /// Returns the number of row pairs compared so far, which is a machine-independent measure of the join's work.
    pub fn compared_pairs(&self) -> u64 {
        self.compared_pairs
    }

    /// Performs one bounded step of matching and emitting for the pending batch.
    fn step(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if self.plan.bounds.is_none() {
            out.forget_passed();
        }
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        let mut rounds = 0;
        let found_before = !self.emitted.is_empty();
        while !found_before && !pending.is_done() && self.emitted.rows.len() < PAIRS_MAX && rounds < ROUNDS_MAX {
            self.pair(&mut pending)?;
            rounds += 1;
        }
        self.emit(1 - pending.input, Some(&pending), out)?;
        if !pending.is_done() || !self.emitted.is_empty() {
            self.pending = Some(pending);
            return Ok(Progress::More);
        }
        let mut keys = Vec::new();
        let left_out = pending.keys.iter().zip(&pending.kept).filter(|(_, kept)| **kept >= LEFT_OUT);
        keys.extend(left_out.map(|(key, _)| *key));
        for slot in std::mem::take(&mut self.gone) {
            keys.push(self.sides[0].rows.owner(slot));
            self.sides[0].forget(&self.keys, slot)?;
        }
        self.forget_keys(keys)?;
        self.pending = match self.unchanged_rows(&pending)? {
            Some(unchanged) => Some(self.apply_refreshes(pending.input, unchanged)?),
            None => self.take_unwitnessed()?,
        };
        Ok(if self.pending.is_some() { Progress::More } else { Progress::Done })
    }

    /// Emits all queued output by calling [`Join::emit`] repeatedly.
    fn emit_all(&mut self, kept: usize, pending: Option<&Pending>, out: &mut dyn Collector) -> Result<()> {
        while !self.emitted.is_empty() {
            self.emit(kept, pending, out)?;
        }
        Ok(())
    }

    /// Emits one batch of the queued output. The rows of input `kept` come from state, and the others from `pending`.
    fn emit(&mut self, kept: usize, pending: Option<&Pending>, out: &mut dyn Collector) -> Result<()> {
        let plan = &self.plan;
        let keys = &self.keys;
        let side = &self.sides[kept];
        let Emitted { ops, rows, slots, origins, sent, .. } = &self.emitted;
        let bytes = pending.map_or(&[][..], |pending| &pending.bytes);
        let some = *sent..sent + side.batch_len(bytes, &rows[*sent..], &slots[*sent..]);
        if !some.is_empty() {
            let rows = &rows[some.clone()];
            let slots = &slots[some.clone()];
            let ops = &ops[some.clone()];
            let origins = origins.get(some.clone()).unwrap_or(rows);
            out.set_origins(&|| origins.to_vec());
            if let Some(ends) = pending.and_then(|pending| pending.ends.as_ref()).filter(|_| plan.matches_at_window_end)
            {
                out.set_times(RowTimes::Listed(&|| origins.iter().map(|&row| ends[row as usize]).collect()));
            }
            let batch = pending.map(|pending| &pending.batch.rows);
            let pairs = Pairs { plan, keys, kept, side, batch, rows, slots };
            let found = GatherCache::default();
            let columns = plan.output.iter().map(|&column| pairs.column(&found, column)).collect::<Result<Vec<_>>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
            let batch = RecordBatch::try_new_with_options(SchemaRef::clone(&plan.schema), columns, &options)
                .map_err(|error| failed(&error))?;
            let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
            let ops = (!inserts).then(|| ScalarBuffer::from(ops.to_vec()));
            out.emit(Output::Main, Batch { rows: batch, ops })?;
        }
        self.emitted.sent = some.end;
        if self.emitted.is_empty() {
            self.emitted.clear();
        }
        Ok(())
    }

    /// Builds a batch with all columns of the stored rows of an input that are in `slots`.
    fn stored_rows(&self, input: usize, slots: &[u32]) -> Result<RecordBatch> {
        let schema = SchemaRef::clone(&self.plan.inputs[input].input);
        let plan = &self.plan;
        let keys = &self.keys;
        let side = &self.sides[input];
        let pairs = Pairs { plan, keys, kept: input, side, batch: None, rows: slots, slots };
        let found = GatherCache::default();
        let columns = 0..schema.fields().len();
        let columns = columns.map(|column| pairs.column(&found, InputColumn { input, column }));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(slots.len()));
        RecordBatch::try_new_with_options(schema, columns, &options).map_err(|error| failed(&error))
    }

    /// Removes those of `keys` that have no rows left in any table.
    fn forget_keys(&mut self, mut keys: Vec<u32>) -> Result<()> {
        keys.sort_unstable();
        keys.dedup();
        let empty = |key: &u32| *key != NONE && self.sides.iter().all(|side| !side.has_rows(*key));
        keys.retain(|key| empty(key) && !self.deferred_counts.is_hot(*key));
        self.key_expiry.iter_mut().for_each(|expiry| keys.iter().for_each(|key| expiry.forget(*key)));
        keys.into_iter().try_for_each(|key| self.keys.forget(key))
    }

    /// Removes a bounded number of rows that can no longer find a match at this watermark.
    fn expire(&mut self, watermark_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        match self.plan.bounds.as_ref().map(|bounds| bounds.by) {
            Some(BoundKind::Version) => return self.join_versions(watermark_ms, out),
            // Keep the rows, because a drained job may be resumed and then receive matching rows.
            Some(BoundKind::Until) if watermark_ms == i64::MAX => return Ok(Progress::Done),
            _ => {}
        }
        for input in 0..2 {
            let rows_max = self.sides[input].batch_rows();
            let Some(rows) = self.sides[input].ends.take(watermark_ms, rows_max) else { continue };
            let emits = self.plan.emits_unmatched(input);
            let mut keys = Vec::with_capacity(rows.len());
            let mut ends = Vec::new();
            for &(end_ms, slot) in &rows {
                let side = &self.sides[input];
                keys.push(side.rows.owner(slot));
                if emits && side.partners.as_ref().is_some_and(|partners| *partners.get(slot) == 0) {
                    self.emitted.push(true, NONE, slot);
                    ends.push(end_ms);
                }
            }
            out.set_times(RowTimes::Listed(&|| ends.clone()));
            self.emit_all(input, None, out)?;
            rows.into_iter().try_for_each(|(_, slot)| self.sides[input].forget(&self.keys, slot))?;
            self.forget_keys(keys)?;
            return Ok(Progress::More);
        }
        Ok(Progress::Done)
    }
}

impl Operator for Join {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        self.restore_rows(&state)
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        self.expired_until = horizon;
        Ok(())
    }

    fn expire_state(&mut self) -> Result<Progress> {
        let Some(clock) = &self.clock else { return Ok(Progress::Done) };
        let fixed_ms = self.pass.as_ref().map(|pass| pass.now_ms).or(self.requested_at_ms);
        let now_ms = fixed_ms.unwrap_or_else(|| clock.now_ms());
        if self.key_expiry.is_some() {
            return self.expire_versions(now_ms);
        }
        self.unloaded.set_time(now_ms);
        let mut keys = Vec::new();
        let mut progress = Progress::Done;
        for input in 0..2 {
            let Some(expired) = self.sides[input].expire(&self.keys, now_ms)? else { continue };
            self.expiry_counts.expired_rows += expired.len() as u64;
            for (slot, key) in expired {
                if input == 1 {
                    self.sides[0].expire_witness(Node::Right(slot));
                }
                keys.push(key);
            }
            progress = Progress::More;
        }
        if let Some(expired) = self.deferred_counts.expire(&self.keys, now_ms)? {
            keys.extend(expired);
            progress = Progress::More;
        }
        self.forget_keys(keys)?;
        Ok(progress)
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        if input > 1 || self.pending.is_some() {
            return Err(Error::internal("a join received rows before it was ready for them"));
        }
        let is_refresh = batch.is_refresh();
        if !self.plan.retracting[input]
            && !is_refresh
            && batch.ops.as_ref().is_some_and(|ops| ops.iter().any(|&op| op != RowOp::Insert as u8))
        {
            return Err(Error::internal("a join received an update on an insert-only input"));
        }
        while self.expire_state()? == Progress::More {}
        self.requested_at_ms = None;
        let pending = if is_refresh {
            self.apply_refreshes(input, batch)?
        } else {
            let batch = self.match_by_key(input, batch, out)?;
            self.apply_batch(input, batch, out.passed().0)?
        };
        self.renew_versions(&pending.keys);
        if input == 0 {
            self.deferred_counts.renew(&pending.keys);
        }
        self.pending = Some(pending);
        self.step(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        self.step(out)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        if self.match_ended_windows(watermark.0, out)? == Progress::More
            || self.expire(watermark.0, out)? == Progress::More
        {
            return Ok(Progress::More);
        }
        self.expired_until.advance(watermark.0);
        Ok(Progress::Done)
    }

    fn emits_key_by_key(&self) -> bool {
        // The rows of one input are matched, or expire, before those of the other.
        self.plan.matches_at_window_end || (self.plan.kind.pads(0) && self.plan.kind.pads(1))
    }

    fn delay_ms(&self) -> i64 {
        self.plan.bounds.as_ref().map_or(0, |bounds| bounds.delay_ms)
    }

    fn horizon(&self) -> Option<Horizon> {
        self.plan.bounds.as_ref().map(|_| self.expired_until.clone())
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.pending.is_none() && self.expire_state()? == Progress::More {}
        self.freeze_tables(since, memory)
    }

    fn state_bytes(&self) -> u64 {
        let sides: usize = self.sides.iter().map(Side::bytes).sum();
        let counts = self.unloaded.bytes() + self.deferred_counts.bytes();
        (self.keys.bytes() + self.versions.bytes() + counts + sides) as u64
    }

    fn late_rows(&self) -> u64 {
        self.late_rows
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        self.expiry_counts
    }

    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        let Some(clock) = self.clock.as_ref().filter(|_| self.plan.has_ttl) else { return BTreeMap::new() };
        let now_ms = clock.now_ms();
        let tables =
            snapshot::TABLES.into_iter().zip([0, 1]).chain(self.plan.counts_by_key().then_some((COUNT_SHIFTS, 0)));
        tables
            .filter_map(|(table, input)| Some((table.to_owned(), self.sides[input].rows.expired_before_ms(now_ms)?)))
            .collect()
    }
}

impl Keyed for Join {
    fn key_columns(&self, input: usize) -> &[usize] {
        &self.plan.inputs[input.min(1)].keys
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        self.prepare_refreshes(role);
    }

    fn reports_origins(&self) -> bool {
        !self.plan.defers_matching() && self.plan.rules.inputs.iter().all(|rules| rules.row_key.is_none())
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        self.sides.iter_mut().map(|side| &mut side.rows).collect()
    }

    fn partial_keys(&mut self) -> Option<&mut dyn PartialKeys> {
        if self.plan.bounds.is_none() || self.are_paged() { Some(self) } else { None }
    }

    fn key_scans(&mut self) -> Option<&mut dyn KeyScans> {
        if self.plan.defers_matching() || self.plan.counts_by_key() { None } else { Some(self) }
    }

    fn allows_unbounded_keys(&mut self) -> bool {
        // A key whose rows are appended grows without being loaded, even if it cannot be scanned.
        self.key_scans().is_some() || self.input_tables().is_some()
    }

    fn timing(&self) -> Timing {
        if self.plan.bounds.is_some() { Timing::EventTime } else { Timing::Never }
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        for side in &self.sides {
            let timers = side.ends.iter().chain(side.deferred.iter().flat_map(|deferred| deferred.ends.iter()));
            timers.for_each(|(end, slot)| show(self.keys.hash(side.rows.owner(slot)), end));
        }
    }

    fn lifetime_ms(&self, table: Option<&str>) -> Option<u64> {
        if let Some(expiry) = &self.key_expiry {
            return Some(expiry.lifetime_ms());
        }
        let table = table.map(|table| if table == COUNT_SHIFTS { snapshot::TABLES[0] } else { table });
        let sides =
            self.sides.iter().zip(snapshot::TABLES).filter(|(_, name)| table.is_none_or(|table| table == *name));
        sides.map(|(side, _)| side.rows.lifetime_ms()).try_fold(0, |longest, lifetime| Some(lifetime?.max(longest)))
    }

    fn input_tables(&self) -> Option<Vec<(&'static str, bool)>> {
        let plan = &self.plan;
        let finds_rows = |input: usize| plan.retracting[input] || self.sides[input].identity().is_some();
        let appends = |input: usize| !plan.defers_matching() && !finds_rows(input) && !plan.only_keys_of(input);
        // Spilled rows expire by table, so inputs with different times to live cannot share one.
        let lifetimes_differ = plan.has_ttl && self.sides[0].rows.lifetime_ms() != self.sides[1].rows.lifetime_ms();
        let of_inputs = (0..2).map(|input| (snapshot::TABLES[input], appends(input)));
        let shifts = plan.counts_by_key().then_some((COUNT_SHIFTS, false));
        (appends(0) || appends(1) || lifetimes_differ).then(|| of_inputs.chain(shifts).collect())
    }

    fn waiting_rows(&mut self) -> Option<&mut dyn WaitingRows> {
        if self.plan.defers_matching() { Some(self) } else { None }
    }

    fn removable_keys(&self) -> Option<&KeyTable> {
        // Retired rows are in no list.
        (!self.plan.retires_rows()).then_some(&self.keys)
    }

    fn remove_keys(&mut self, slots: &[u32]) -> Result<()> {
        for side in &mut self.sides {
            let rows = Vec::from_iter(slots.iter().flat_map(|key| side.rows_of(*key)));
            rows.into_iter().try_for_each(|slot| side.forget(&self.keys, slot))?;
        }
        self.forget_keys(slots.to_vec())
    }
}

/// The rows of both inputs take effect when the watermark reaches their time, or the end of their window.
impl WaitingRows for Join {
    fn due_times(&self, input: usize, batch: &Batch) -> Result<Vec<i64>> {
        let bounds = self.plan.bounds.as_ref();
        let times = bounds.map(|bounds| bounds.ends(input, |column| batch.rows.column(column))).transpose()?;
        times.flatten().ok_or_else(|| Error::internal("the waiting rows of a join have no time"))
    }

    fn stored_due_times(&self, table: &str, rows: &RecordBatch) -> Result<Option<Vec<i64>>> {
        // The rows of a key in a window join are all due together. A retraction finds its row only in memory or in a page.
        if !self.plan.has_versions() || (self.plan.retracts_rows(0) && !self.are_paged()) {
            return Ok(None);
        }
        self.ends_of(usize::from(table == snapshot::TABLES[1]), rows)
    }

    fn are_paged(&self) -> bool {
        self.plan.has_versions() && self.key_expiry.is_none()
    }

    fn last_rows(&self, show: &mut dyn FnMut(u64, usize, i64)) {
        // A row that can be retracted may stop waiting at any time.
        let inputs = usize::from(self.plan.retracts_rows(0))..2;
        for key in self.keys.held() {
            let times = |input: usize| self.sides[input].rows_of(key).map(move |slot| self.time_ms(input, slot));
            let (count, last_ms) = inputs
                .clone()
                .flat_map(times)
                .fold((0, i64::MIN), |(count, last_ms), time_ms| (count + 1, last_ms.max(time_ms)));
            show(self.keys.hash(key), count, last_ms);
        }
    }

    fn note_last_row(&mut self, hash: u64, due_ms: i64) {
        self.last_due_ms.insert(hash, due_ms);
    }

    fn are_only_stored(&self, input: usize, batch: &Batch) -> bool {
        // A retraction of a left row reads the state at once.
        !self.plan.retracts_rows(input) || (0..batch.len()).all(|row| adds(batch, row))
    }

    fn next_number(&self) -> i64 {
        self.sides[0].rows.next_number().max(self.sides[1].rows.next_number())
    }

    fn skip_numbers(&mut self, number: i64) {
        self.sides.iter_mut().for_each(|side| side.rows.skip_numbers(number));
    }
}
