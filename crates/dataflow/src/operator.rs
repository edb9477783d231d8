//! The contract of an operator within a chain.
//!
//! Operators are synchronous and never block: a chain passes batches on by function calls, and its task loop waits for
//! room downstream between calls. An operator with much to emit at once (a window that fires) emits it in steps.

use std::task::{Context, Poll};

use weir_state::memory::Memory;
use weir_state::spill::{FrozenSpill, UnrestoredKeys};
use weir_state::{FrozenTable, Horizon, RestoredRows, Since};
use weir_types::Result;
use weir_types::control::SpillProgress;
use weir_types::graph::Output;

use crate::element::{Batch, Watermark};
use crate::operators::portion::Portion;

/// Where an operator's results go: the next operators of the chain and the exchanges.
pub trait Collector {
    /// Passes rows on.
    ///
    /// # Errors
    /// Whatever an operator further down the chain returns; the subtask fails with it.
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()>;

    /// The event time that the partition of the rows that are being processed had passed before them: a row that waits for no
    /// later one is late, whether the operator's watermark has come so far or not. So it does not matter how rows are cut into
    /// batches, nor how far other partitions are. [`Watermark::MIN`]: none of the rows is late.
    fn passed(&self) -> Watermark {
        Watermark::MIN
    }

    /// Declares that [`Collector::passed`] does not apply to the rows that this call emits, because their times may come from stored
    /// rows of other partitions. Downstream operators then judge lateness by their watermark alone.
    fn forget_passed(&mut self) {}
}

/// Whether an operator has more to emit for the same watermark or the same rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Call again after there is room downstream.
    More,
    /// All was emitted; the watermark may be passed on, the next rows may come.
    Done,
}

/// Resolves when what was open at a barrier is settled. An error: it never will be, as the operator is gone.
pub type Settled = tokio::sync::oneshot::Receiver<()>;

/// What an operator hands over in the synchronous part of a snapshot. Cheap: pages are shared, not copied.
#[derive(Debug, Default)]
pub struct Frozen {
    /// State tables as of the barrier.
    pub tables: Vec<FrozenTable>,
    /// Those that are on the disk instead.
    pub spilled: Vec<FrozenSpill>,
    /// The rest of the state, if the barrier has arrived during a lazy restore.
    pub unrestored: Option<Unrestored>,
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
    /// State that is all in memory.
    pub fn of(tables: Vec<FrozenTable>) -> Self {
        Self { tables, ..Self::default() }
    }

    /// Whether there is no table.
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.spilled.is_empty() && self.unrestored.is_none()
    }
}

/// What an operator holds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spillable {
    /// Bytes of its state in memory that it can move to the disk.
    pub bytes: u64,
    /// The hash of a key that has much of the others.
    pub large_key: Option<u64>,
}

/// An operator of a chain.
pub trait Operator {
    /// Takes back some rows of its state, before anything else; called only if the job was restored from a snapshot
    /// that holds some. They come in the order of [`weir_state::StateReader`].
    ///
    /// # Errors
    /// `CORRUPT` or `FAILED_PRECONDITION` if the state does not fit.
    fn restore(&mut self, state: RestoredRows) -> Result<()>;

    /// All rows of the keys are back that have come since this was called last, if any: makes of them what needs all, and goes
    /// on from where the results of its keys were released.
    ///
    /// # Errors
    /// As [`Operator::restore`].
    fn restored(&mut self, _horizon: Horizon) -> Result<()> {
        Ok(())
    }

    /// Moves state to the disk if memory is short. It is also called after every [`Operator::restore`]. While it answers [`Progress::More`], it is
    /// called again once [`Operator::poll_ready`] is.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn make_room(&mut self) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Gets ready for a barrier, as [`Operator::make_room`] does for rows.
    ///
    /// # Errors
    /// As that.
    fn prepare_freeze(&mut self) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// For how many of the first rows of a batch the state is in memory. If for none, it is being fetched, and this is asked again
    /// once [`Operator::poll_ready`] is.
    ///
    /// # Errors
    /// As [`Operator::make_room`] and [`Operator::advance`].
    fn fetch(&mut self, _input: usize, batch: &Batch, _out: &mut dyn Collector) -> Result<usize> {
        Ok(batch.len())
    }

    /// Ready unless it waits for a disk.
    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Forgets some of the state whose time to live is over. Before rows and before barriers that is done until nothing is left, with
    /// time for others between the steps.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` as far as state has to be written for it.
    fn forget_old(&mut self) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// How much of a batch it takes at once, where what that leads to may be wide.
    ///
    /// # Errors
    /// `INTERNAL` if the rows are not those that were planned.
    fn portion(&self, _batch: &Batch) -> Result<Portion> {
        Ok(Portion::All)
    }

    /// Processes rows.
    ///
    /// # Errors
    /// For a failure of the job: an evaluation error, a null event time.
    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()>;

    /// Processes rows of one of its inputs. An operator with one input that never has much to emit at once needs
    /// [`Operator::process`] alone; one with several is the head of its chain. It may emit in steps: while it answers
    /// [`Progress::More`], only [`Operator::resume`] follows.
    ///
    /// # Errors
    /// As [`Operator::process`].
    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.process(batch, out)?;
        Ok(Progress::Done)
    }

    /// Emits more of what the last rows have led to, now that there is room downstream.
    ///
    /// # Errors
    /// As [`Operator::process`].
    fn resume(&mut self, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Advances event time to `watermark`: fires at most about one batch of results per call.
    ///
    /// # Errors
    /// As [`Operator::process`].
    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress>;

    /// Whether [`Operator::advance`] would wait for the end of a lazy restore. The caller then postpones watermarks, so that rows do not
    /// wait with them.
    fn defers_watermarks(&self) -> bool {
        false
    }

    /// When the operator wants to hear of the clock, in milliseconds since the epoch; none: never.
    fn timer_ms(&self) -> Option<i64> {
        None
    }

    /// The clock has come to what [`Operator::timer_ms`] asked for. Emits as [`Operator::advance`] does.
    ///
    /// # Errors
    /// As [`Operator::process`].
    fn on_clock(&mut self, _now_ms: i64, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    /// Up to where the results of its keys were released: event time, unless the operator goes by the clock or was
    /// restored from subtasks that differed in it. None: no result waits for a time.
    fn horizon(&self) -> Option<Horizon> {
        None
    }

    /// How far behind the watermark, in ms, the times of rows may be that the operator emits; event time behind it stays so
    /// much back.
    fn delay_ms(&self) -> i64 {
        0
    }

    /// The synchronous part of a snapshot. Tables tell what has changed `since`, where that is known; pages that only the
    /// snapshot still holds are counted in `memory`.
    ///
    /// # Errors
    /// `INTERNAL`; the snapshot is declined, the job goes on, and the next freeze is since the start.
    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen>;

    /// What a snapshot that is frozen now has to wait for before it may be restored from, while rows go on; none: nothing is open.
    fn settling(&mut self) -> Option<Settled> {
        None
    }

    /// Bytes of state held.
    fn state_bytes(&self) -> u64 {
        0
    }

    /// Rows that came behind the watermark so far.
    fn late_rows(&self) -> u64 {
        0
    }

    /// How much of [`Operator::state_bytes`] need not stay in memory.
    fn spillable(&self) -> Spillable {
        Spillable::default()
    }

    /// What it has on the disk.
    fn spill_progress(&self) -> SpillProgress {
        SpillProgress::default()
    }
}

/// Which time makes an operator emit without a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// None.
    Never,
    /// The watermark.
    EventTime,
    /// The clock.
    Clock,
    /// The clock, and the end of all input.
    ClockOrEnd,
}

/// An operator whose keys have nothing to do with one another. So any of them can be frozen, taken away, and restored to another
/// such operator later, between its rows: that is how state is spilled ([`crate::spill`]).
pub trait Keyed: Operator {
    /// The columns of an input that are its key.
    fn key_columns(&self, input: usize) -> &[usize];

    /// Which time its [timers](Keyed::timers) are in.
    fn timing(&self) -> Timing {
        Timing::Never
    }

    /// Shows hashes of keys with a time at which it has something to do about them; none later than it must be.
    fn timers(&self, _show: &mut dyn FnMut(u64, i64)) {}

    /// After how long nothing is left of a key that gets no rows and has no timer; none: for good. Of one table, or of all.
    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        None
    }

    /// The table of each input, and whether its rows are only added to it without looking at those that are there; none: any row may
    /// need all tables. An operator that has such tables has no timers, and accepts the rows of a key in any number of restores.
    fn input_tables(&self) -> Option<[(&'static str, bool); 2]> {
        None
    }

    /// Up to where its keys have been seen to.
    fn released(&self) -> Option<Horizon> {
        self.horizon()
    }

    /// As [`Operator::restored`], with what [`Keyed::released`] has answered.
    ///
    /// # Errors
    /// As that.
    fn go_on_from(&mut self, horizon: Horizon) -> Result<()> {
        self.restored(horizon)
    }
}
