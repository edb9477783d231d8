//! The trait that a source connector implements.

use arrow::array::RecordBatch;
use arrow::buffer::ScalarBuffer;
use async_trait::async_trait;
use tokio::time::Instant;
use weir_operators::dead_letters::DeadLetter;
use weir_operators::warnings::SourceWarnings;
use weir_types::graph::SourceSpec;
use weir_types::ids::BarrierId;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

use crate::batch_size::BatchSize;
use crate::delivery::OutputNeeds;
use crate::listing::{FileLister, FileVersion, ListedFile};
use crate::read_schedule::ReadSchedule;

/// The arguments from which a source connector is built.
#[derive(Clone, Debug)]
pub struct SourceContext {
    /// The table scan to perform.
    pub spec: SourceSpec,
    /// The splits that this subtask reads, with the positions to start from.
    pub splits: Vec<SplitPosition>,
    /// The maximum number of records to read for one batch. It shrinks under backpressure, because a barrier has to wait until the
    /// whole batch is processed.
    pub batch_size: BatchSize,
    /// How often to deliver new records while there is no backlog.
    pub schedule: ReadSchedule,
    /// The guarantees that the job's sinks need.
    pub needs: OutputNeeds,
    /// The runtime for network and file I/O. The compute thread only decodes.
    pub io: tokio::runtime::Handle,
    /// The address of the stream store.
    pub store_address: StoreAddress,
    /// The name that the source uses in logs and in external systems. It consists of the job id, the uid and the
    /// subtask.
    pub name: String,
}

/// An event that [`Source::next`] returns.
#[derive(Clone, Debug)]
pub enum SourceEvent {
    /// A batch of rows from one split.
    Rows {
        /// Index into [`SourceContext::splits`].
        split: usize,
        /// The rows, in the spec's `scan_schema`. The batch may be empty if the connector has filtered out all rows.
        rows: RecordBatch,
        /// The change kind of each row, as in a [`Batch`](weir_operators::element::Batch), or `None` if all rows are inserts.
        ops: Option<ScalarBuffer<u8>>,
        /// The split's position after these rows.
        next_offset: u64,
        /// The greatest event time in ms up to that position, including rows that a pushed-down filter removed. `None`
        /// means that the connector knows only the times in `rows`.
        event_time_max_ms: Option<i64>,
    },
    /// Reports whether a split has, or may have, unread records. A split with a backlog does not become idle, however
    /// long it delivers no rows.
    Backlog {
        /// Index into [`SourceContext::splits`].
        split: usize,
        /// Whether all records that are currently available have been delivered.
        is_empty: bool,
    },
    /// The first rows of a split, in response to [`Source::sample`]. They are delivered again when the split is read.
    Sample {
        /// Index into [`SourceContext::splits`].
        split: usize,
        /// The rows, in the spec's `scan_schema`.
        rows: RecordBatch,
    },
    /// A bounded split has been read to its end.
    SplitFinished {
        /// Index into [`SourceContext::splits`].
        split: usize,
    },
    /// All splits are finished. A source that [awaits splits](Source::awaits_splits) is polled again after it has
    /// received new ones.
    End,
}

/// Reads the splits of one source subtask. All methods run on the compute thread, so blocking work belongs on
/// [`SourceContext::io`].
///
/// A source emits no barriers or watermarks. The task loop generates watermarks from the rows, and inserts barriers
/// between events. Under backpressure, the loop stops calling [`Source::next`].
///
/// # Sample sequence of calls
///
/// A bounded source reads one split, and a snapshot is taken between two batches. The sequence omits `lag` and
/// `warnings`, which the loop calls for metrics whenever it has no queued work.
///
/// ```text
/// awaits_splits() -> false                           called once, before the first event
/// next() -> Rows { split: 0, next_offset: 100, .. }
/// next()                                             is pending; a barrier arrives, and the future is dropped
/// resume_point(0) -> None                            the snapshot stores offset 100
/// next() -> Rows { split: 0, next_offset: 180, .. }
/// next() -> SplitFinished { split: 0 }               no split is left; the loop emits the maximum watermark
/// resume_point(0) -> None                            a later snapshot stores offset 180
/// ```
#[async_trait(?Send)]
pub trait Source {
    /// Returns the next event, and waits while there is nothing to read. The method must be cancel safe: dropping the
    /// future must not lose an event.
    ///
    /// # Errors
    /// Returns an error that fails the job, for example for a malformed record or an offset that has been truncated.
    /// The source retries lost connections itself.
    async fn next(&mut self) -> Result<SourceEvent>;

    /// Takes the malformed records among those that the last [`SourceEvent::Rows`] covers. A source collects them only
    /// if its table has an [error mode](weir_types::dead_letters::ErrorMode) other than `fail`.
    fn take_dead_letters(&mut self) -> Vec<DeadLetter>;

    /// Returns the number of available records of a split that have not been read yet, or `None` if it is unknown.
    fn lag(&self, _split: usize) -> Option<u64> {
        None
    }

    /// Returns the part of [`Source::lag`] that can be read now, which excludes the records of open transactions.
    fn readable_lag(&self, split: usize) -> Option<u64> {
        self.lag(split)
    }

    /// Returns whether a split is known to have unread records that existed when the source started. A source implements
    /// this if its lag is only an estimate, because sinks must not take a replay for complete too early.
    fn has_initial_backlog(&self, _split: usize) -> bool {
        false
    }

    /// Returns the offset from which a split resumes after the events returned so far, and the context to store beside it.
    ///
    /// A source implements this if its offsets need a context, or move without rows. If it returns `None`, a snapshot stores the
    /// `next_offset` of the split's last rows.
    ///
    /// [`OffsetContext::state`] holds state that is not a number, such as a cursor. The subtask that reads the split after a
    /// restore finds it in [`SourceContext::splits`].
    fn resume_point(&self, _split: usize) -> Option<(u64, OffsetContext)> {
        None
    }

    /// Returns whether a split's log was deleted and has produced no rows since. Event time does not wait for such a split once
    /// [`SourceEvent::Backlog`] reports it as empty.
    fn is_absent(&self, _split: usize) -> bool {
        false
    }

    /// Returns the start of the latest request in which the external system confirmed that a split has no records
    /// beyond those delivered. A split is idle only while new confirmations arrive, because a connection that hangs
    /// delivers no rows either. The method is called periodically once the idle timeout has passed.
    fn confirm_empty(&mut self, _split: usize) -> Option<Instant> {
        None
    }

    /// Returns whether the source implements [`Source::confirm_empty`], so that a missing confirmation suggests an outage.
    fn can_confirm_empty(&self) -> bool {
        false
    }

    /// Returns whether a split's rows currently arrive in the order in which they were written. Otherwise, as in a scan
    /// by key, they do not advance event time and are never late. An event must follow each change of the result.
    fn is_in_write_order(&self, _split: usize) -> bool {
        true
    }

    /// Returns whether watermark alignment may delay the source's splits. The task loop then stops calling
    /// [`Source::next`] while all of them are paused.
    fn can_pause(&self) -> bool {
        true
    }

    /// Asks the source to deliver no rows of a split that is ahead in event time, or to resume it.
    fn set_paused(&mut self, _split: usize, _is_paused: bool) {}

    /// Names the split with the oldest backlog, for a source that does not read all splits at once.
    fn prefer(&mut self, _split: Option<usize>) {}

    /// Requests a [`SourceEvent::Sample`] of an unread split, from a source that does not read all splits at once. Event
    /// time can then advance to the beginning of the split before the split is read.
    fn sample(&mut self, _split: usize) {}

    /// Returns whether every split ends even if the table is unbounded, as the files of a monitored directory do.
    fn has_finite_splits(&self) -> bool {
        false
    }

    /// Returns whether a barrier can follow the events returned so far, in which case the task loop inserts it. Otherwise
    /// the loop asks again after each event, and the source must return an event when the answer changes.
    fn try_pass_barrier(&mut self, _barrier: BarrierId) -> bool {
        true
    }

    /// Notifies the source that it will not be asked about a barrier again, for example because its snapshot has failed.
    fn abandon_barrier(&mut self, _barrier: BarrierId) {}

    /// Returns the handle through which the source reports problems that do not fail its job.
    fn warnings(&self) -> Option<&SourceWarnings> {
        None
    }

    /// Lets the external system discard its log before `offset`, which no job or retained snapshot needs. It is called
    /// periodically for a source that reads through a replication slot, with the same offset for all sources of the slot.
    fn release_before(&mut self, _offset: u64) {}

    /// Returns whether more splits may be assigned later. If so, the table is unbounded, and the source does not end
    /// when it has finished its current splits.
    fn awaits_splits(&self) -> bool;

    /// Returns the number of splits that the whole table had in the external system, and the start of the request that
    /// found it. It is called periodically while the watermark waits for a JobManager to check for new splits.
    fn count_splits(&mut self) -> Option<(u64, Instant)> {
        None
    }

    /// Adds splits to read. Their indexes follow those of the existing splits. Called only if [`Source::awaits_splits`]
    /// returns `true`.
    ///
    /// # Errors
    /// Returns an error if the source cannot read the splits.
    fn add_splits(&mut self, _splits: Vec<SplitPosition>) -> Result<()> {
        Err(Error::internal("the splits of this source are fixed"))
    }

    /// Returns the source as a reader of listed files, if its table can have a [listing split](weir_types::listing).
    fn files(&mut self) -> Option<&mut dyn FileSource> {
        None
    }
}

/// A source that reads the files which the task loop finds. Its listing split is not among [`SourceContext::splits`].
pub trait FileSource {
    /// Returns the lister of the table.
    fn lister(&self) -> Box<dyn FileLister>;

    /// Makes a split read a listed file from an offset, or with `None` finishes it without an event. The index is that
    /// of an earlier file that is finished or has been sampled, or else the next one.
    fn assign_file(&mut self, split: usize, file: Option<(ListedFile, u64)>);

    /// Returns the version of an assigned file that its rows are from, once the file has been opened.
    fn opened_version(&self, split: usize) -> Option<FileVersion>;
}
