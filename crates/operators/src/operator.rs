//! The traits that an operator in a chain implements.
//!
//! Operators are synchronous, and block only to read their own spilled state. A chain passes batches from one operator to the next by function calls,
//! and the task loop handles backpressure by waiting between calls. An operator that has a large amount of output, such
//! as a window that fires, emits it in steps.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::spill::{EntryStores, FrozenSpill, UnrestoredKeys};
use weir_state::{FrozenTable, Horizon, RestoredRows, Runs, Since};
use weir_types::Result;
use weir_types::graph::Output;
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;

use crate::asynchronous::AsyncOperator;
use crate::element::{Batch, Watermark};
use crate::paged_rows::PagedRows;
use crate::partial_keys::PartialKeys;
use crate::portion::Portion;
use crate::scan::KeyScans;

/// Receives an operator's output and forwards it to the next operators of the chain and to the exchanges.
pub trait Collector {
    /// Emits a batch of rows on the given output.
    ///
    /// # Errors
    /// Returns the error of a downstream operator in the chain, which fails the subtask.
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()>;

    /// Returns the watermark that the source partition of the current rows had reached before it delivered them.
    ///
    /// A row is late if this watermark has passed the time that the row would wait for, even if the operator's own
    /// watermark has not. Lateness therefore depends neither on batch boundaries nor on the progress of other
    /// partitions. [`Watermark::MIN`] means that none of the rows is late.
    fn passed(&self) -> Watermark {
        Watermark::MIN
    }

    /// Declares that [`Collector::passed`] does not apply to the rows that this call emits, because their times may come from stored
    /// rows of other partitions. Downstream operators then judge lateness by their watermark alone.
    fn forget_passed(&mut self) {}

    /// Sets [`Collector::passed`] for the rows that this call emits, because they are the results of an earlier batch.
    fn set_passed(&mut self, _passed: Watermark) {}

    /// Declares the origins of the rows that are emitted next. `origins` returns, for each of them, the row of the input
    /// batch that has caused it. See [`Keyed::reports_origins`].
    fn set_origins(&mut self, _origins: &dyn Fn() -> Vec<u32>) {}

    /// Declares the times of the rows that this call emits from now on. If a result downstream depends on their order,
    /// the runtime sorts the rows of a watermark, clock tick or batch by these times. See [`Operator::emits_key_by_key`].
    fn set_times(&mut self, _times: RowTimes<'_>) {}
}

/// The times at which an operator's results have become due, in any unit.
#[derive(Clone, Copy)]
pub enum RowTimes<'a> {
    /// The times are in this output column.
    Column(usize),
    /// The function returns the time of each row. The rows may be emitted in several batches.
    Listed(&'a dyn Fn() -> Vec<i64>),
}

/// Whether an operator has more output for the current watermark or the current batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The operator must be called again when there is capacity downstream.
    More,
    /// The operator has emitted everything. The caller may forward the watermark or deliver the next batch.
    Done,
}

/// Resolves when the work that was pending at a barrier has finished. An error means that the operator was dropped
/// before that.
pub type Settled = tokio::sync::oneshot::Receiver<()>;

/// The state that an operator returns in the synchronous part of a snapshot. It is cheap to create, because pages are
/// shared rather than copied.
#[derive(Debug, Default)]
pub struct Frozen {
    /// The in-memory state tables as of the barrier.
    pub tables: Vec<FrozenTable>,
    /// The state tables that have been spilled to disk.
    pub spilled: Vec<FrozenSpill>,
    /// The rest of the state, if the barrier has arrived during a lazy restore.
    pub unrestored: Option<Unrestored>,
    /// The rows that the barrier has overtaken. The task loop adds them as a part of their own.
    pub in_flight: Vec<InFlightRows>,
}

/// The rows of one input edge that a barrier has overtaken.
#[derive(Debug)]
pub struct InFlightRows {
    /// The number of the edge.
    pub edge: u32,
    /// The columns of the rows.
    pub schema: SchemaRef,
    /// The keys of the subtask that has received them.
    pub range: KeyRange,
    /// The rows, with the watermark that decides whether they are late.
    pub batches: Vec<(Batch, Watermark)>,
}

/// The part of an operator's state that is still only in the snapshot from which it is being restored.
#[derive(Debug)]
pub struct Unrestored {
    /// The keys to copy into the new snapshot, if any are left.
    pub keys: Option<UnrestoredKeys>,
    /// Resolves when the restore has ended. The new snapshot must not complete earlier, because the old one may be deleted then.
    pub restore_ended: Settled,
}

impl Frozen {
    /// Creates the frozen state of an operator whose tables are all in memory.
    pub fn of(tables: Vec<FrozenTable>) -> Self {
        Self { tables, ..Self::default() }
    }

    /// Returns whether a checkpoint can consist of the restored runs and the changes, so that it need not copy the unrestored keys.
    pub fn can_extend(&self, restored: &Runs) -> bool {
        if self.spilled.is_empty() {
            return restored.can_extend(&self.tables);
        }
        self.spilled.iter().all(FrozenSpill::knows_changes)
    }

    /// Returns whether there is no state, whether in memory, spilled or unrestored.
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.spilled.is_empty() && self.unrestored.is_none()
    }
}

/// The part of an operator's memory that spilling can release.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spillable {
    /// The number of bytes of in-memory state that the operator can spill to disk.
    pub bytes: u64,
    /// The hash of a key that accounts for much of the state that cannot be spilled.
    pub large_key: Option<u64>,
}

/// One step of an operator chain, such as a filter, a join or an aggregation.
///
/// The task loop makes all calls on the subtask's compute thread. A method that returns [`Progress::More`] has done one
/// bounded step, and the loop waits for downstream capacity and for [`Operator::poll_ready`] before the next step. Only
/// `restore`, `process`, `advance` and `freeze` have no default implementation.
///
/// # Sample sequence of calls
///
/// An operator is restored and then receives a batch, a watermark and a barrier. The sequence omits `poll_ready` and
/// the methods that only report a value, such as `state_bytes`.
///
/// ```text
/// restore(rows)                    once per batch of stored rows
/// finish_restore(horizon)          all keys are complete
///
/// expire_state() -> Done           a batch arrives, and no expired state is left
/// portion(batch) -> All
/// process_input(0, batch) -> More  emits the first part of the output
/// resume() -> Done                 emits the rest, once there is capacity
///
/// advance(watermark) -> More       a watermark arrives; emits one batch of results
/// advance(watermark) -> Done       emits the rest; the watermark is forwarded
///
/// expire_state() -> Done           a barrier has arrived on all inputs
/// settling() -> None
/// horizon()
/// freeze(since, memory)            the barrier is forwarded; the state is written in the background
/// ```
pub trait Operator {
    /// Loads one batch of rows into the operator's state. Batches arrive in the order of [`weir_state::StateReader`].
    ///
    /// If the job starts from a snapshot that has state for this operator, the rows of a key are restored before the
    /// operator processes any input for that key. A [`Keyed`] operator also receives spilled and lazily restored keys
    /// through this method, between input batches.
    ///
    /// The next checkpoint may reuse the restored files. A restored row therefore does not count as changed, and an
    /// operator that changes or drops it must record that like any other change, unless event time has ended.
    ///
    /// # Errors
    /// Returns `CORRUPT` or `FAILED_PRECONDITION` if the stored state does not match the operator.
    fn restore(&mut self, state: RestoredRows) -> Result<()>;

    /// Called when every key passed to [`Operator::restore`] since the last call is complete. There may be no such key.
    ///
    /// The operator rebuilds here any structure that needs all rows of a key. Results up to the horizon were emitted
    /// before the snapshot and must not be emitted again.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::restore`].
    fn finish_restore(&mut self, _horizon: Horizon) -> Result<()> {
        Ok(())
    }

    /// Returns the number of input rows that wait for an external system, or `None` if the operator uses none.
    fn pending_rows(&self) -> Option<u64> {
        None
    }

    /// Returns the operator if its results arrive asynchronously, so that the chain must collect them.
    fn as_async(&mut self) -> Option<&mut AsyncOperator> {
        None
    }

    /// Returns `Poll::Pending` while the operator waits for disk I/O.
    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Removes a bounded amount of state whose TTL has expired.
    ///
    /// Before each batch and each barrier, the chain calls this until it returns [`Progress::Done`]. Other subtasks can
    /// run between the calls.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the removal has to write state and there is no capacity for it.
    fn expire_state(&mut self) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Returns the part of a batch that the operator accepts in one call. An operator whose output can be much larger
    /// than its input uses this to bound its memory.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the batch does not have the planned schema.
    fn portion(&self, _batch: &Batch) -> Result<Portion> {
        Ok(Portion::All)
    }

    /// Processes a batch of rows and emits the results to `out`.
    ///
    /// # Errors
    /// Returns an error that fails the job, for example an evaluation error or a null event time.
    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()>;

    /// Processes a batch from the input with the given index. The default implementation calls [`Operator::process`].
    ///
    /// An operator overrides this if it has several inputs, in which case it is the head of its chain, or if it emits
    /// its output in steps. After [`Progress::More`], the chain calls [`Operator::resume`] until that returns
    /// [`Progress::Done`], and delivers no rows, watermarks or barriers in between.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::process`].
    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.process(batch, out)?;
        Ok(Progress::Done)
    }

    /// Emits the next part of the output for the last batch. Called when there is capacity downstream again.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::process`].
    fn resume(&mut self, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Advances event time to `watermark` and emits at most about one batch of the results that are due. While this
    /// returns [`Progress::More`], it is called again with the same watermark.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::process`].
    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress>;

    /// Returns whether the results of different keys may be out of the order of their [times](Collector::set_times).
    fn emits_key_by_key(&self) -> bool {
        false
    }

    /// Returns the time of the next processing-time timer in milliseconds since the epoch, or `None` if there is no
    /// timer.
    fn timer_ms(&self) -> Option<i64> {
        None
    }

    /// Called when processing time has reached [`Operator::timer_ms`]. Emits results in steps, like
    /// [`Operator::advance`].
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::process`].
    fn on_clock(&mut self, _now_ms: i64, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Returns the time up to which the results of the operator's keys have been emitted, or `None` if no result waits
    /// for a time.
    ///
    /// The horizon equals the watermark, unless the operator uses processing time or was restored from subtasks that
    /// had different watermarks.
    fn horizon(&self) -> Option<Horizon> {
        None
    }

    /// Returns, for each table whose rows expire independently of other tables, the time before which written rows have expired. A
    /// snapshot of spilled state can still have them, and a restore must not revive them with a longer TTL.
    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        BTreeMap::new()
    }

    /// Returns the effects that a TTL has had so far.
    fn expiry_counts(&self) -> ExpiryCounts {
        ExpiryCounts::default()
    }

    /// Returns the maximum number of milliseconds by which the time of an emitted row can precede the watermark. The
    /// chain holds back the downstream watermark by this amount.
    fn delay_ms(&self) -> i64 {
        0
    }

    /// Performs the synchronous part of a snapshot and returns the state as of the barrier.
    ///
    /// Tables report their changes relative to `since` if they have tracked them. Pages that only the snapshot still
    /// references are charged to `memory`.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the state cannot be frozen. The snapshot is then declined, the job continues, and the next
    /// call receives [`Since::Start`].
    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen>;

    /// Returns a signal that a snapshot taken now must wait for before it completes, or `None` if nothing is pending.
    /// The operator keeps processing rows during the wait.
    fn settling(&mut self) -> Option<Settled> {
        None
    }

    /// Returns the number of bytes of state that the operator holds in memory.
    fn state_bytes(&self) -> u64 {
        0
    }

    /// Returns the number of late rows that the operator has received.
    fn late_rows(&self) -> u64 {
        0
    }
}

/// The kind of time that makes an operator emit results without an input row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// The operator emits only in response to rows.
    Never,
    /// The operator emits when the watermark advances.
    EventTime,
    /// The operator emits when processing time advances.
    Clock,
    /// The operator emits when processing time advances, and at the end of all input.
    ClockOrEnd,
}

/// The part that a keyed operator plays in keeping state with a TTL alive. See [`RowOp::Refresh`](crate::element::RowOp).
#[derive(Clone, Debug, Default)]
pub struct RefreshRole {
    /// Whether an operator downstream has a TTL, so that rows which are written but not changed must be emitted too.
    pub has_expiring_consumer: bool,
    /// For each input, whether an operator before the next aggregation forgets rows earlier. A refresh could not restore them there, so a row that
    /// replaces an equal one must be emitted as an update.
    pub outlives_consumer: [bool; 2],
    /// For each input, whether it follows a `SELECT DISTINCT` with a TTL. It then has refreshes even if it is insert-only.
    pub follows_distinct: [bool; 2],
    /// For each input, the columns in which a refresh may differ from its row, because they are computed again.
    pub volatile: [Vec<usize>; 2],
    /// Whether all consumers have the same results for one copy of a row as for several.
    pub consumers_ignore_duplicates: bool,
}

/// An operator whose keys are independent of each other, so that its state can be spilled.
///
/// Between two batches, the runtime may freeze the operator, discard it, and later restore any of its keys into a new
/// instance.
///
/// # Sample sequence of calls
///
/// Memory runs low, so instance A is spilled and replaced by the empty instance B. A batch and a watermark then need
/// some of the spilled keys. The sequence omits the methods that only report a value, such as `timing`.
///
/// ```text
/// A.timers(show)                  memory is low; the timers are stored with the state
/// A.freeze(Since::Start, memory)  the tables are written to disk, and A is dropped
/// B.resume_from(horizon)          B starts without state
///
/// B.key_columns(0)                a batch arrives; the runtime hashes its keys
/// B.restore(rows)                 the spilled state of those keys
/// B.resume_from(horizon)          the keys are complete
/// B.process_input(0, batch)
///
/// B.restore(rows)                 a watermark arrives; the spilled keys whose timers are due
/// B.resume_from(horizon)
/// B.advance(watermark) -> Done
/// B.released()                    the horizon for later calls of resume_from
/// ```
pub trait Keyed: Operator {
    /// Returns the indexes of the key columns of the given input.
    fn key_columns(&self, input: usize) -> &[usize];

    /// Returns the kind of time that the operator's [timers](Keyed::timers) use.
    fn timing(&self) -> Timing {
        Timing::Never
    }

    /// Calls `show` with the key hash and the due time of each pending timer. A reported time may be earlier than
    /// necessary, but never later.
    fn timers(&self, _show: &mut dyn FnMut(u64, i64)) {}

    /// Returns the time after which all state of a key has expired if the key receives no rows and has no timer, or
    /// `None` if state never expires.
    ///
    /// The result applies to the named table, or to all tables if `table` is `None`.
    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        None
    }

    /// Returns the state table of each input, and whether that input only appends to its table without reading it.
    /// Any further tables follow, and all rows need them. `None` means that any row may need all tables.
    ///
    /// An operator that returns tables accepts the rows of one key in any number of restores. Each of its timers
    /// concerns single rows, so it fires correctly without the other rows of the key.
    fn input_tables(&self) -> Option<Vec<(&'static str, bool)>> {
        None
    }

    /// Returns the waiting rows, if the operator only stores a row until the watermark reaches the row's time. It then
    /// needs no earlier state of the key, and accepts that state from a restore before the row is due. If state
    /// [expires](Keyed::lifetime_ms), this holds only for a key that has a waiting row already.
    fn waiting_rows(&mut self) -> Option<&mut dyn WaitingRows> {
        None
    }

    /// Makes an operator that emits one net change per key and batch order the keys by their last rows, instead of
    /// their first ones. A consumer that merges keys then keeps the result that has changed last.
    fn order_by_last_rows(&mut self) {}

    /// Makes an updated row keep its place among the rows that tie with it, instead of following them as a new row does.
    fn keep_order_of_ties(&mut self) {}

    /// Prepares an operator without state for batches of refreshes.
    fn set_refresh_role(&mut self, _role: &RefreshRole) {}

    /// Returns whether the operator calls [`Collector::set_origins`] before it emits the results of input rows. The
    /// runtime can then process a batch in another order, and restore the order of the results.
    fn reports_origins(&self) -> bool {
        false
    }

    /// Returns the operator if it can work on large keys without having all of their rows.
    fn partial_keys(&mut self) -> Option<&mut dyn PartialKeys> {
        None
    }

    /// Returns the tables whose sequence numbers must continue across instances, because new rows join others that stay on disk.
    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        Vec::new()
    }

    /// Returns the operator's rows if it loads those of large keys itself.
    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        None
    }

    /// Returns the operator if it can work on a key part by part.
    fn key_scans(&mut self) -> Option<&mut dyn KeyScans> {
        None
    }

    /// Returns whether a key can be larger than memory. The operator can then be evicted in the middle of a restore, and receives
    /// the other rows of a key after the key has been reloaded.
    fn allows_unbounded_keys(&mut self) -> bool {
        self.paged_rows().is_some() || self.key_scans().is_some()
    }

    /// Returns whether spilling can free memory. Without key columns, all state is one key, which must be able to stay on disk at least in part.
    fn can_spill(&mut self) -> bool {
        !self.key_columns(0).is_empty() || self.allows_unbounded_keys() || self.waiting_rows().is_some()
    }

    /// Prepares an operator without state for [`Keyed::remove_keys`].
    ///
    /// # Errors
    /// Returns the same errors as the operator's constructor.
    fn prepare_removals(&mut self) -> Result<()> {
        Ok(())
    }

    /// Returns the keys that [`Keyed::remove_keys`] can remove, if the operator supports that.
    fn removable_keys(&self) -> Option<&KeyTable> {
        None
    }

    /// Removes all state of the keys in these slots, without any output.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::expire_state`].
    fn remove_keys(&mut self, _slots: &[u32]) -> Result<()> {
        Ok(())
    }

    /// Moves the tables that are spilled entry by entry into `stores`. From then on, the operator reads and changes them
    /// there, and omits them from [`Operator::freeze`].
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::freeze`].
    fn use_entry_stores(&mut self, _stores: &mut EntryStores) -> Result<()> {
        Ok(())
    }

    /// Returns the time up to which the timers of the operator's keys have fired.
    fn released(&self) -> Option<Horizon> {
        self.horizon()
    }

    /// Resumes from a horizon that [`Keyed::released`] returned. It takes the place of [`Operator::finish_restore`] for a new
    /// instance and for keys that are reloaded from spilled state.
    ///
    /// # Errors
    /// Returns the same errors as [`Operator::finish_restore`].
    fn resume_from(&mut self, horizon: Horizon) -> Result<()> {
        self.finish_restore(horizon)
    }
}

/// The rows of a [`Keyed`] operator that wait for the watermark.
pub trait WaitingRows {
    /// Returns the earliest time in milliseconds at which each row of a batch can be due.
    ///
    /// # Errors
    /// `INTERNAL` if the batch does not have the planned schema.
    fn due_times(&self, input: usize, batch: &Batch) -> Result<Vec<i64>>;

    /// Like [`WaitingRows::due_times`], for the rows of a state table. The operator must work without such a row until its time.
    /// Returns `None` if it needs all rows of the table.
    ///
    /// # Errors
    /// `INTERNAL` if the rows do not have the schema of the table.
    fn stored_due_times(&self, table: &str, rows: &RecordBatch) -> Result<Option<Vec<i64>>>;

    /// Returns whether a large key has its waiting rows in items by time, of which the operator requests only those that it needs.
    fn are_paged(&self) -> bool {
        false
    }

    /// Returns whether all rows of a batch wait. Otherwise the batch needs the state of its keys at once.
    fn are_only_stored(&self, _input: usize, _batch: &Batch) -> bool {
        true
    }

    /// Calls `show` with the hash of each key, its number of rows, and the time at which the last of them is due. An
    /// operator whose state never expires need not report anything.
    fn last_rows(&self, _show: &mut dyn FnMut(u64, usize, i64)) {}

    /// Declares that a key has a row that waits until `due_ms`, which this instance may lack. An operator that stores late rows must
    /// not let them expire before that time.
    fn note_last_row(&mut self, _hash: u64, _due_ms: i64) {}

    /// Returns the sequence number of the next row.
    fn next_number(&self) -> i64;

    /// Continues the numbers of an instance whose rows may be restored into this one.
    fn skip_numbers(&mut self, number: i64);
}
