//! Defers evaluation errors for rows of an updating input, because the rows may be transient.
//!
//! While changes are in flight, a changelog can contain intermediate rows, such as a group whose count is still zero,
//! or two rows of which one is about to be retracted. An evaluation error fails the job only if its row remains for
//! [`SETTLED_MS`] or until the input ends. Until then the row is pending: it is omitted from the output, and so is its
//! retraction.
//!
//! Snapshots do not store pending rows. Instead, a snapshot completes only after all rows that were pending at its
//! barrier have been retracted or replaced. A job that is restored from it receives those retractions again and omits
//! them again, and the error of a permanent row is never lost.

use arrow::array::ArrayRef;
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use hashbrown::HashMap;
use tokio::sync::oneshot;
use weir_types::{Error, Result};

use crate::clock::Clock;
use crate::element::{Batch, RowOp};
use crate::operator::Settled;

/// The time after which a pending row is considered permanent.
pub(super) const SETTLED_MS: i64 = 10_000;

/// The maximum number of pending rows. More than this indicates that the errors are not transient.
const ROWS_MAX: usize = 1 << 16;

/// The pending rows of a calc, and the snapshots that wait for them.
pub(super) struct Unsettled {
    /// The columns that identify a row.
    identity: Vec<usize>,
    /// Whether `identity` is a unique key.
    by_key: bool,
    converter: RowConverter,
    rows: HashMap<Box<[u8]>, Row>,
    clock: Clock,
    next_number: u64,
    waiting: Vec<Waiting>,
}

/// A snapshot that waits until no pending row has a number below `until`.
struct Waiting {
    until: u64,
    /// The number of those rows that are still pending.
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
    /// Creates a tracker for rows of `schema`. Without `key`, a row is retracted by an identical row. With `key`, it is
    /// replaced by the next row with the same key. Returns `None` if the column types cannot be compared.
    pub(super) fn new(schema: &SchemaRef, key: Option<Vec<usize>>, clock: Clock) -> Option<Self> {
        let by_key = key.is_some();
        let identity = key.unwrap_or_else(|| (0..schema.fields().len()).collect());
        let fields = identity.iter().map(|&column| SortField::new(schema.field(column).data_type().clone()));
        let converter = RowConverter::new(fields.collect()).ok()?;
        let rows = HashMap::new();
        let waiting = Vec::new();
        Some(Self { identity, by_key, converter, rows, clock, next_number: 0, waiting })
    }

    /// Returns whether no row is pending.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Records that the single-row batch `row` failed with `error`. A retraction cancels the matching pending row.
    ///
    /// # Errors
    /// `error`, if too many rows are pending.
    pub(super) fn note(&mut self, row: &Batch, error: Error) -> Result<()> {
        let Some(name) = self.names(row)?.pop() else { return Ok(()) };
        if is_retraction(row, 0) {
            self.retract(&name);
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

    /// Returns a future that resolves when all currently pending rows are gone, or `None` if no row is pending.
    pub(super) fn settling(&mut self) -> Option<Settled> {
        if self.rows.is_empty() {
            return None;
        }
        let (settled, wait) = oneshot::channel();
        self.waiting.push(Waiting { until: self.next_number, left: self.rows.len(), settled });
        Some(wait)
    }

    /// Removes a pending row and notifies the snapshots that were waiting only for it.
    fn remove(&mut self, name: &[u8]) {
        let Some(row) = self.rows.remove(name) else { return };
        for waiting in self.waiting.iter_mut().filter(|waiting| row.number < waiting.until) {
            waiting.left -= 1;
        }
        for Waiting { settled, .. } in self.waiting.extract_if(.., |waiting| waiting.left == 0) {
            // The receiver is gone if the snapshot was aborted.
            let _given_up = settled.send(());
        }
    }

    /// Removes the pending rows that the successfully evaluated `rows` replace by key.
    pub(super) fn replace(&mut self, rows: &Batch) -> Result<()> {
        if self.by_key && !self.rows.is_empty() {
            for name in self.names(rows)? {
                self.remove(&name);
            }
        }
        Ok(())
    }

    fn retract(&mut self, name: &[u8]) {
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

    /// Returns the time at which the oldest pending row becomes permanent.
    pub(super) fn due_ms(&self) -> Option<i64> {
        self.rows.values().map(|row| row.since_ms.saturating_add(SETTLED_MS)).min()
    }

    /// Checks that no pending row is permanent at `now_ms`. With `None`, all pending rows count as permanent.
    ///
    /// # Errors
    /// The evaluation error of the oldest permanent row.
    pub(super) fn judge(&self, now_ms: Option<i64>) -> Result<()> {
        let stays = |row: &&Row| now_ms.is_none_or(|now_ms| row.since_ms.saturating_add(SETTLED_MS) <= now_ms);
        self.rows.values().filter(stays).min_by_key(|row| row.since_ms).map_or(Ok(()), |row| Err(row.error.clone()))
    }
}

fn is_retraction(batch: &Batch, row: usize) -> bool {
    let op = batch.ops.as_ref().and_then(|ops| ops.get(row));
    op.is_some_and(|op| *op == RowOp::UpdateBefore as u8 || *op == RowOp::Delete as u8)
}
