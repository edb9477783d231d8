//! Lookup joins (`JOIN t FOR SYSTEM_TIME AS OF proctime`). Each row is joined with the contents of the table at the
//! time when the row arrives.
//!
//! All rows of the table are held in memory by key, and a separate reader keeps them up to date through
//! [`Changes`]. They are not part of the state, so a restarted job reads the table again.
//! A table in a database is instead queried for each batch, through a [`LookupClient`].
//!
//! Matches are emitted in steps, so that a key with many rows cannot exhaust memory.

mod finder;
mod index;
pub mod remote;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt8Array, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::UInt8Type;
use arrow_schema::{ArrowError, SchemaRef};
use tokio::sync::mpsc;
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{LookupJoinSpec, Output};
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

pub use self::index::Index;
use self::index::Matches;
pub use self::remote::LookupClient;
use crate::element::{Batch, Watermark, row_bytes};
use crate::operator::{Collector, Frozen, Operator, Progress};
use crate::portion::Room;
use crate::warnings::SourceWarnings;

/// The interval at which a join without input applies the changes of its table, of which only a few can be queued.
const IDLE_UPDATE_INTERVAL_MS: i64 = 50;

/// An update from the reader of a lookup table.
pub enum Change {
    /// The whole table was loaded or reloaded.
    Read(Box<Index>),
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
}

/// Changes of a table, the first of which is a [`Change::Read`].
pub type Changes = mpsc::Receiver<Result<Change>>;

/// An operator that joins each row with the current contents of a lookup table.
pub struct LookupJoin {
    probe: Probe,
    changes: Changes,
    next_update_ms: i64,
}

/// Joins one batch at a time with the rows of an index.
struct Probe {
    spec: Rc<LookupJoinSpec>,
    schema: SchemaRef,
    index: Index,
    /// The batch that is being joined, and the size of each of its rows in bytes.
    pending: Option<(Batch, Vec<u32>)>,
    matches: Matches,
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
    pub async fn new(spec: LookupJoinSpec, schema: SchemaRef, mut changes: Changes, batch_rows: usize) -> Result<Self> {
        let index = match changes.recv().await {
            Some(change) => match change? {
                Change::Read(index) => *index,
                Change::Added(_) => return Err(Error::internal("rows were added to a table before it was read")),
            },
            None => return Err(Error::internal("the reader of a lookup table has stopped")),
        };
        Ok(Self { probe: Probe::new(Rc::new(spec), schema, index, batch_rows), changes, next_update_ms: 0 })
    }

    /// Applies the table changes that have arrived so far.
    fn update(&mut self) -> Result<()> {
        // A closed channel is not an error: the reader has finished and has no more changes.
        while let Ok(change) = self.changes.try_recv() {
            match change? {
                Change::Read(index) => self.probe.index = *index,
                Change::Added(rows) => self.probe.index.append(rows)?,
            }
        }
        Ok(())
    }
}

impl Probe {
    fn new(spec: Rc<LookupJoinSpec>, schema: SchemaRef, index: Index, batch_rows: usize) -> Self {
        Self { spec, schema, index, pending: None, matches: Matches::default(), batch_rows: batch_rows.max(1) }
    }

    fn keys(&self, batch: &Batch) -> Vec<ArrayRef> {
        self.spec.keys.iter().map(|(column, _)| Arc::clone(batch.rows.column(*column))).collect()
    }

    /// Finds the matches of a batch.
    fn start(&mut self, batch: Batch) -> Result<()> {
        self.index.find(&self.keys(&batch), self.spec.outer, &mut self.matches)?;
        let passed = self.spec.input_columns.iter().map(|column| Arc::clone(batch.rows.column(*column)));
        let bytes = row_bytes(&passed.collect::<Vec<_>>(), batch.len());
        self.pending = Some((batch, bytes));
        Ok(())
    }

    /// Returns the next batch of pairs, or `None` if no pair is left.
    fn next_batch(&mut self) -> Result<Option<Batch>> {
        let Some((batch, bytes)) = self.pending.take() else { return Ok(None) };
        self.index.list(self.spec.outer, self.batch_rows, &mut self.matches);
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
        self.probe.start(batch)?;
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if let Some(joined) = self.probe.next_batch()? {
            out.emit(Output::Main, joined)?;
        }
        Ok(if self.probe.pending.is_some() { Progress::More } else { Progress::Done })
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn timer_ms(&self) -> Option<i64> {
        (!self.changes.is_closed()).then_some(self.next_update_ms)
    }

    fn on_clock(&mut self, now_ms: i64, _out: &mut dyn Collector) -> Result<Progress> {
        self.next_update_ms = now_ms + IDLE_UPDATE_INTERVAL_MS;
        // The matches of a pending batch refer to the rows of the index.
        if self.probe.pending.is_none() {
            self.update()?;
        }
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }

    fn state_bytes(&self) -> u64 {
        self.probe.index.bytes()
    }
}
