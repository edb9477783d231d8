//! Rows that nothing can be computed from, of an input that changes.
//!
//! While changes are under way, there may be rows that nobody is to see: a group whose count is still zero, a second row of which one is
//! being taken back. What cannot be computed from such a row fails the job only if the row stays: until all input has ended, or for
//! [`SETTLED_MS`]. Until then the row is left out, and so is what takes it back.
//!
//! Snapshots do not have such rows: one that is taken meanwhile is complete when all are settled that were there at its barrier. So what
//! takes them back comes again to a job that is restored from it, and is left out there, and no row that stays is forgotten.

use arrow::array::ArrayRef;
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use hashbrown::HashMap;
use tokio::sync::oneshot;
use weir_types::{Error, Result};

use crate::clock::Clock;
use crate::element::{Batch, RowOp};
use crate::operator::Settled;

/// A row that stays so long is not on its way out.
pub(super) const SETTLED_MS: i64 = 10_000;

/// How many rows may be waited for; with more, something else is wrong.
const ROWS_MAX: usize = 1 << 16;

/// See the module's documentation.
pub(super) struct Unsettled {
    /// The columns that tell rows apart.
    identity: Vec<usize>,
    /// Whether they are a key, of which there is one row.
    by_key: bool,
    converter: RowConverter,
    rows: HashMap<Box<[u8]>, Row>,
    clock: Clock,
    next_number: u64,
    waiting: Vec<Waiting>,
}

/// A snapshot that waits until no row is left with a lower number.
struct Waiting {
    until: u64,
    /// How many there are.
    left: usize,
    settled: oneshot::Sender<()>,
}

struct Row {
    number: u64,
    count: usize,
    since_ms: i64,
    error: Error,
}

impl Unsettled {
    /// For rows of this schema, each of which is taken back as it came, or, with a key, replaced by the next one of its key. None if they
    /// cannot be told apart.
    pub(super) fn new(schema: &SchemaRef, key: Option<Vec<usize>>, clock: Clock) -> Option<Self> {
        let by_key = key.is_some();
        let identity = key.unwrap_or_else(|| (0..schema.fields().len()).collect());
        let fields = identity.iter().map(|&column| SortField::new(schema.field(column).data_type().clone()));
        let converter = RowConverter::new(fields.collect()).ok()?;
        let rows = HashMap::new();
        let waiting = Vec::new();
        Some(Self { identity, by_key, converter, rows, clock, next_number: 0, waiting })
    }

    /// Whether none is waited for.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Takes a row, the only one of its batch, that `error` came of.
    ///
    /// # Errors
    /// That one, if too many rows are waited for.
    pub(super) fn note(&mut self, row: &Batch, error: Error) -> Result<()> {
        let Some(name) = self.names(row)?.pop() else { return Ok(()) };
        if takes_back(row, 0) {
            self.take_back(&name);
            return Ok(());
        }
        if self.rows.len() == ROWS_MAX {
            return Err(error);
        }
        let since_ms = self.clock.now_ms();
        if self.by_key {
            self.remove(&name);
        }
        let number = self.next_number;
        self.next_number += 1;
        self.rows.entry(name).or_insert(Row { number, count: 0, since_ms, error }).count += 1;
        Ok(())
    }

    /// Resolves when all rows are settled that are there now; none: there are none.
    pub(super) fn settling(&mut self) -> Option<Settled> {
        if self.rows.is_empty() {
            return None;
        }
        let (settled, wait) = oneshot::channel();
        self.waiting.push(Waiting { until: self.next_number, left: self.rows.len(), settled });
        Some(wait)
    }

    /// Forgets a row, and lets the snapshots go on that have waited for it alone.
    fn remove(&mut self, name: &[u8]) {
        let Some(row) = self.rows.remove(name) else { return };
        for waiting in self.waiting.iter_mut().filter(|waiting| row.number < waiting.until) {
            waiting.left -= 1;
        }
        for Waiting { settled, .. } in self.waiting.extract_if(.., |waiting| waiting.left == 0) {
            // Whoever has given the snapshot up does not listen.
            let _given_up = settled.send(());
        }
    }

    /// Rows have come that could be computed: those of a key replace what it had.
    pub(super) fn replace(&mut self, rows: &Batch) -> Result<()> {
        if self.by_key && !self.rows.is_empty() {
            for name in self.names(rows)? {
                self.remove(&name);
            }
        }
        Ok(())
    }

    fn take_back(&mut self, name: &[u8]) {
        if let Some(row) = self.rows.get_mut(name) {
            row.count -= 1;
            if row.count == 0 {
                self.remove(name);
            }
        }
    }

    fn names(&self, batch: &Batch) -> Result<Vec<Box<[u8]>>> {
        let columns: Vec<ArrayRef> = self.identity.iter().map(|&column| batch.rows.column(column).clone()).collect();
        if columns.is_empty() {
            return Ok(vec![Box::default(); batch.len()]);
        }
        let rows = self
            .converter
            .convert_columns(&columns)
            .map_err(|error| Error::internal("could not encode rows for comparison").with_detail(error.to_string()))?;
        Ok(rows.iter().map(|row| Box::from(row.as_ref())).collect())
    }

    /// When the first of them is settled.
    pub(super) fn due_ms(&self) -> Option<i64> {
        self.rows.values().map(|row| row.since_ms.saturating_add(SETTLED_MS)).min()
    }

    /// Judges rows that have stayed until now, or all of them.
    ///
    /// # Errors
    /// What cannot be computed from one of them.
    pub(super) fn judge(&self, now_ms: Option<i64>) -> Result<()> {
        let stays = |row: &&Row| now_ms.is_none_or(|now_ms| row.since_ms.saturating_add(SETTLED_MS) <= now_ms);
        self.rows.values().filter(stays).min_by_key(|row| row.since_ms).map_or(Ok(()), |row| Err(row.error.clone()))
    }
}

fn takes_back(batch: &Batch, row: usize) -> bool {
    let op = batch.ops.as_ref().and_then(|ops| ops.get(row));
    op.is_some_and(|op| *op == RowOp::UpdateBefore as u8 || *op == RowOp::Delete as u8)
}
