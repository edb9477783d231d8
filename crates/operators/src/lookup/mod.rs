//! Lookup joins (`JOIN t FOR SYSTEM_TIME AS OF proctime`). Each row is joined with the contents of the table at the
//! time when the row arrives.
//!
//! All rows of the table are held by key, and a separate reader keeps them up to date through [`Changes`]. They are not
//! part of the state, so a restarted job reads the table again. A table in a database is instead queried for each batch,
//! through a [`LookupClient`].
//!
//! A table that does not fit in memory is kept on the spill disk. It is read and written in the background, and the join
//! uses the previous version until a write has finished.
//!
//! Matches are emitted in steps, so that a key with many rows cannot exhaust memory.

mod finder;
mod index;
pub mod remote;
mod space;
mod spilled;
mod table;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt8Array, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::UInt8Type;
use arrow_schema::{ArrowError, SchemaRef};
use tokio::sync::mpsc;
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::control::SpillProgress;
use weir_types::graph::{LookupJoinSpec, Output};
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

pub use self::index::Index;
use self::index::Matches;
pub use self::remote::LookupClient;
use self::space::Background;
pub use self::space::{DiskWork, TableAccount, TableSpace};
use self::spilled::{Fetch, Part, SpilledTable, TableWriter};
use self::table::Place;
pub use self::table::{Table, TableLoader};
use crate::element::{Batch, Watermark, row_bytes};
use crate::operator::{Collector, Frozen, Operator, Progress};
use crate::portion::Room;
use crate::warnings::SourceWarnings;

/// The interval at which a join without input applies the changes of its table, of which only a few can be queued.
const IDLE_UPDATE_INTERVAL_MS: i64 = 50;
/// The same interval for a table that no longer changes, but may have to spill because of a quota.
const STATIC_UPDATE_INTERVAL_MS: i64 = 1000;

/// An update from the reader of a lookup table.
pub enum Change {
    /// The whole table was loaded or reloaded.
    Read(Box<Table>),
    /// Rows were appended to the table.
    Added(RecordBatch),
}

/// The parameters for creating the reader of a lookup table.
#[derive(Clone, Debug)]
pub struct LookupContext {
    /// The specification of the join.
    pub spec: LookupJoinSpec,
    /// The runtime for file and network I/O.
    pub io: tokio::runtime::Handle,
    /// The address of the stream store.
    pub store_address: StoreAddress,
    /// Name for logs.
    pub name: String,
    /// Receives the problems of the table that do not fail the job.
    pub warnings: SourceWarnings,
    /// The memory and the disk for the table.
    pub space: Arc<dyn TableSpace>,
}

/// Changes of a table, the first of which is a [`Change::Read`].
pub type Changes = mpsc::Receiver<Result<Change>>;

/// An operator that joins each row with the current contents of a lookup table. It charges the table to the memory
/// budget by itself.
pub struct LookupJoin {
    /// The probe of the whole table, or of the last rows that were read from `spilled`.
    probe: Probe,
    spilled: Option<SpilledTable>,
    account: Box<dyn TableAccount>,
    space: Arc<dyn TableSpace>,
    changes: Changes,
    next_update_ms: i64,
    /// The write of the table's next version. Further changes wait in `changes` meanwhile.
    writing: Option<Background<SpilledTable>>,
    /// The read of the next matches of the current batch.
    fetching: Option<Background<(Fetch, Part)>>,
    /// The [`Fetch::window`] with which the previous batch ended.
    window: usize,
    progress: SpillProgress,
}

/// Joins one batch at a time with the rows of an index.
struct Probe {
    spec: Rc<LookupJoinSpec>,
    schema: SchemaRef,
    index: Index,
    /// The batch that is being joined, and the size of each of its rows in bytes.
    pending: Option<(Batch, Vec<u32>)>,
    matches: Matches,
    /// Whether the rows of that batch are emitted even if they have no match.
    outer: bool,
    batch_rows: usize,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows of a lookup join cannot be gathered").with_detail(error.to_string())
}

impl LookupJoin {
    /// Creates the operator after waiting for the initial load of the table.
    ///
    /// # Errors
    /// If the table cannot be read.
    pub async fn new(
        spec: LookupJoinSpec,
        schema: SchemaRef,
        mut changes: Changes,
        space: Arc<dyn TableSpace>,
        batch_rows: usize,
    ) -> Result<Self> {
        let table = match changes.recv().await {
            Some(change) => match change? {
                Change::Read(table) => *table,
                Change::Added(_) => return Err(Error::internal("rows were added to a table before it was read")),
            },
            None => return Err(Error::internal("the reader of a lookup table has stopped")),
        };
        let empty = Index::new(&spec)?;
        let mut join = Self {
            probe: Probe::new(Rc::new(spec), schema, empty, batch_rows),
            spilled: None,
            account: table.account,
            space,
            changes,
            next_update_ms: 0,
            writing: None,
            fetching: None,
            window: usize::MAX,
            progress: SpillProgress::default(),
        };
        join.adopt(table.rows)?;
        Ok(join)
    }

    /// Returns the size of the table on disk, and the counters of reads from it.
    pub fn spill_progress(&self) -> SpillProgress {
        SpillProgress { disk_bytes: self.spilled.as_ref().map_or(0, SpilledTable::disk_bytes), ..self.progress }
    }

    /// Replaces the rows of the table.
    fn adopt(&mut self, rows: Place<SpilledTable>) -> Result<()> {
        (self.probe.index, self.spilled) = match rows {
            Place::Memory(index) => (*index, None),
            Place::Disk(table) => (Index::new(&self.probe.spec)?, Some(table)),
        };
        self.account.set(self.state_bytes())
    }

    /// Applies the table changes that have arrived so far, or starts writing them to disk. No batch may be in progress.
    fn update(&mut self) -> Result<()> {
        if let Some(table) = Background::take_if_done(&mut self.writing)? {
            self.adopt(Place::Disk(table))?;
        }
        if self.writing.is_some() {
            return Ok(());
        }
        let mut unwritten = Vec::new();
        // The count is fixed, because a fast reader could otherwise extend this loop until memory runs out.
        for _ in 0..self.changes.len() {
            let Ok(change) = self.changes.try_recv() else { break };
            match change? {
                Change::Read(table) => {
                    unwritten.clear();
                    self.account = table.account;
                    self.adopt(table.rows)?;
                }
                Change::Added(rows) if self.spilled.is_some() => unwritten.push(rows),
                Change::Added(rows) => self.probe.index.append(rows)?,
            }
        }
        match &self.spilled {
            Some(_) if unwritten.is_empty() => {}
            Some(table) => self.start_write(table.clone(), unwritten),
            None => {
                let bytes = self.probe.index.bytes();
                let Some(disk) = self.account.overflow(bytes) else { return self.account.set(bytes) };
                let table = SpilledTable::new(&self.probe.spec, &disk, self.space.budget_bytes())?;
                self.start_write(table, self.probe.index.chunks());
            }
        }
        Ok(())
    }

    fn start_write(&mut self, table: SpilledTable, rows: Vec<RecordBatch>) {
        self.writing = Some(Background::start(&*self.space, DiskWork::Write, move |is_wanted| {
            let mut writer = TableWriter::new(table);
            writer.append(rows, is_wanted)?;
            writer.finish(is_wanted)
        }));
    }

    fn start_fetch(&mut self, mut fetch: Fetch) {
        let read = move |_: &dyn Fn() -> bool| fetch.next_part().map(|part| (fetch, part));
        self.fetching = Some(Background::start(&*self.space, DiskWork::Read, read));
    }

    /// Starts joining the next part of the batch if that has been read, and reads the part after it meanwhile.
    fn start_part(&mut self) -> Result<()> {
        let Some((fetch, part)) = Background::take_if_done(&mut self.fetching)? else { return Ok(()) };
        self.window = fetch.window;
        self.progress += part.progress;
        if !fetch.is_done() {
            self.start_fetch(fetch);
        }
        self.probe.index = part.index;
        self.probe.start(part.input, part.is_conclusive)
    }

    fn is_joining(&self) -> bool {
        self.probe.pending.is_some() || self.fetching.is_some()
    }
}

impl Probe {
    fn new(spec: Rc<LookupJoinSpec>, schema: SchemaRef, index: Index, batch_rows: usize) -> Self {
        let batch_rows = batch_rows.max(1);
        Self { spec, schema, index, pending: None, matches: Matches::default(), outer: false, batch_rows }
    }

    fn keys(&self, batch: &Batch) -> Vec<ArrayRef> {
        self.spec.keys.iter().map(|(column, _)| Arc::clone(batch.rows.column(*column))).collect()
    }

    /// Finds the matches of a batch. `is_conclusive` tells whether a row without a match in the index has none at all.
    fn start(&mut self, batch: Batch, is_conclusive: bool) -> Result<()> {
        self.outer = self.spec.outer && is_conclusive;
        self.index.find(&self.keys(&batch), self.outer, &mut self.matches)?;
        let passed = self.spec.input_columns.iter().map(|column| Arc::clone(batch.rows.column(*column)));
        let bytes = row_bytes(&passed.collect::<Vec<_>>(), batch.len());
        self.pending = Some((batch, bytes));
        Ok(())
    }

    /// Returns the next batch of pairs, or `None` if no pair is left.
    fn next_batch(&mut self) -> Result<Option<Batch>> {
        let Some((batch, bytes)) = self.pending.take() else { return Ok(None) };
        self.index.list(self.outer, self.batch_rows, &mut self.matches);
        let Matches { rows, asked, aligned, emitted: start, .. } = &self.matches;
        let start = *start;
        let pair_bytes = |pair: usize| {
            let asked = if *aligned { pair } else { asked[pair] as usize };
            bytes[asked] as usize + self.index.row_bytes(rows[pair])
        };
        let end = start + Room::new(self.batch_rows).take_some((start..rows.len()).map(pair_bytes));
        let joined = if start < end { Some(self.joined(&batch, start, end)?) } else { None };
        self.matches.emitted = end;
        if !self.matches.is_done() {
            self.pending = Some((batch, bytes));
        }
        Ok(joined)
    }

    /// Builds the output batch for the listed pairs `start..end`.
    fn joined(&self, batch: &Batch, start: usize, end: usize) -> Result<Batch> {
        let rows = &self.matches.rows[start..end];
        let input = batch.rows.slice(
            if self.matches.aligned { start } else { 0 },
            match self.matches.aligned {
                true => end - start,
                false => batch.len(),
            },
        );
        let asked = (!self.matches.aligned).then(|| UInt32Array::from(self.matches.asked[start..end].to_vec()));
        let pick = |column: &ArrayRef| match &asked {
            None => Ok(Arc::clone(column)),
            Some(asked) => take(column, asked, None).map_err(failed),
        };
        let mut columns = Vec::with_capacity(self.schema.fields().len());
        for column in &self.spec.input_columns {
            columns.push(pick(input.column(*column))?);
        }
        for column in &self.spec.table_columns {
            columns.push(self.index.gather(*column, rows)?);
        }
        let ops = match (&batch.ops, &asked) {
            (None, _) => None,
            (Some(ops), None) => Some(ops.slice(start, end - start)),
            (Some(ops), Some(asked)) => {
                let ops = take(&UInt8Array::new(ops.clone(), None), asked, None).map_err(failed)?;
                Some(ops.as_primitive::<UInt8Type>().values().clone())
            }
        };
        let options = RecordBatchOptions::new().with_row_count(Some(end - start));
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).map_err(failed)?;
        Ok(Batch { rows, ops })
    }
}

impl Operator for LookupJoin {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("a lookup join has no state to restore"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.update()?;
        match &self.spilled {
            None => self.probe.start(batch, true)?,
            Some(table) => {
                self.progress.lookups += batch.len() as u64;
                self.start_fetch(Fetch::new(table.clone(), batch, self.window));
            }
        }
        self.resume(out)
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.fetching {
            Some(fetching) if self.probe.pending.is_none() => fetching.poll(cx),
            _ => Poll::Ready(()),
        }
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if self.probe.pending.is_none() {
            self.start_part()?;
        }
        if let Some(joined) = self.probe.next_batch()? {
            out.emit(Output::Main, joined)?;
        }
        if self.spilled.is_some() && self.probe.pending.is_none() {
            // The fetched rows are not charged to the budget, so they must not outlive their part.
            self.probe.index = Index::new(&self.probe.spec)?;
        }
        Ok(if self.is_joining() { Progress::More } else { Progress::Done })
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn timer_ms(&self) -> Option<i64> {
        Some(self.next_update_ms)
    }

    fn on_clock(&mut self, now_ms: i64, _out: &mut dyn Collector) -> Result<Progress> {
        let is_static = self.changes.is_closed();
        self.next_update_ms = now_ms + if is_static { STATIC_UPDATE_INTERVAL_MS } else { IDLE_UPDATE_INTERVAL_MS };
        // The matches of a pending batch refer to the rows of the index.
        if !self.is_joining() {
            self.update()?;
        }
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }

    fn state_bytes(&self) -> u64 {
        self.spilled.as_ref().map_or_else(|| self.probe.index.bytes(), SpilledTable::memory_bytes)
    }
}
