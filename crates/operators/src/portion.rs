//! Limits how much an operator consumes and emits in one step, so that wide rows, even a few of them, cannot exhaust
//! memory.
//!
//! A batch that is built from state is filled row by row, up to a few mebibytes ([`Room`]). If the output for an input
//! batch would be much larger than the batch itself, the batch is processed in portions, and the task loop waits for
//! downstream capacity between them.

use std::collections::VecDeque;

use arrow::array::{AsArray, UInt32Array};
use arrow::compute::{take, take_record_batch};
use arrow::datatypes::UInt8Type;
use arrow_schema::ArrowError;
use weir_types::graph::Output;
use weir_types::{Error, Result};

use crate::element::BatchLimits;
use crate::element::{Batch, Watermark};
use crate::operator::{Collector, Progress};

/// The approximate limit on the bytes computed from a batch at once. A single row may exceed it.
pub(crate) const WIDE_BYTES: usize = 16 << 20;

/// The size limit of a batch that is built from state.
const BATCH_BYTES: usize = 4 << 20;

/// The part of a batch that an operator accepts in one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Portion {
    /// A whole batch.
    All,
    /// This many leading rows. The operator is asked again about the rest.
    First(usize),
    /// A part number for each row. The parts are processed separately, so a key's results are emitted once per part.
    Parts(Vec<u32>),
}

impl Portion {
    /// Splits a batch into its portions, preserving the row order within each. Returns `None` if no split is needed.
    pub fn cut(self, batch: &Batch) -> Result<Option<Vec<Batch>>> {
        match self {
            Self::First(rows) if rows < batch.len() => {
                let rows = rows.max(1);
                Ok(Some(vec![batch.slice(0, rows), batch.slice(rows, batch.len() - rows)]))
            }
            Self::Parts(parts) => by_part(batch, &parts),
            Self::All | Self::First(_) => Ok(None),
        }
    }
}

fn by_part(batch: &Batch, parts: &[u32]) -> Result<Option<Vec<Batch>>> {
    let mut rows = vec![Vec::new(); parts.iter().max().map_or(0, |last| *last as usize + 1)];
    (0..).zip(parts).for_each(|(row, part)| rows[*part as usize].push(row));
    rows.retain(|rows| !rows.is_empty());
    if rows.len() < 2 {
        return Ok(None);
    }
    rows.into_iter().map(|rows| take_rows(batch, rows)).collect::<Result<_>>().map(Some)
}

/// Returns the given rows of a batch, in that order.
pub fn take_rows(batch: &Batch, rows: Vec<u32>) -> Result<Batch> {
    let failed =
        |error: ArrowError| Error::internal("could not partition a batch by key").with_detail(error.to_string());
    let rows = UInt32Array::from(rows);
    let ops = batch.ops_array().map(|ops| take(&ops, &rows, None)).transpose().map_err(failed)?;
    let ops = ops.map(|ops| ops.as_primitive::<UInt8Type>().values().clone());
    Ok(Batch { rows: take_record_batch(&batch.rows, &rows).map_err(failed)?, ops })
}

/// The output of a mini-batch that has not been emitted. Downstream operators receive it in batches of the usual size.
#[derive(Debug, Default)]
pub(crate) struct OutputSlices {
    rest: VecDeque<Batch>,
    /// The [origins](Collector::set_origins) of the rows in `rest`, if the operator reports them.
    origins: VecDeque<u32>,
}

/// A collector that forwards one slice of its rows, and keeps the others in [`OutputSlices`].
pub(crate) struct SlicingCollector<'a> {
    slices: &'a mut OutputSlices,
    out: &'a mut dyn Collector,
}

impl OutputSlices {
    pub(crate) fn before<'a>(&'a mut self, out: &'a mut dyn Collector) -> SlicingCollector<'a> {
        SlicingCollector { slices: self, out }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn emit_next(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if let Some(batch) = self.rest.pop_front() {
            // Each row of an ordinary input batch can become both halves of an update.
            let rows = batch.cut_within(2 * BatchLimits::default().rows);
            if rows < batch.len() {
                self.rest.push_front(batch.slice(rows, batch.len() - rows));
            }
            if !self.origins.is_empty() {
                let origins: Vec<u32> = self.origins.drain(..rows.min(self.origins.len())).collect();
                out.set_origins(&|| origins.clone());
            }
            out.emit(Output::Main, batch.slice(0, rows))?;
        }
        Ok(if self.is_empty() { Progress::Done } else { Progress::More })
    }
}

impl Collector for SlicingCollector<'_> {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        if output != Output::Main {
            return self.out.emit(output, batch);
        }
        self.slices.rest.push_back(batch);
        self.slices.emit_next(self.out).map(drop)
    }

    fn set_origins(&mut self, origins: &dyn Fn() -> Vec<u32>) {
        self.slices.origins.extend(origins());
    }

    fn passed(&self) -> Watermark {
        self.out.passed()
    }
}

/// The remaining capacity of a batch that is being filled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    rows: usize,
    bytes: usize,
    is_empty: bool,
}

impl Room {
    /// Returns the capacity of an empty batch of at most `rows_max` rows.
    pub(crate) fn new(rows_max: usize) -> Self {
        Self { rows: rows_max.max(1), bytes: BATCH_BYTES, is_empty: true }
    }

    /// Returns the larger capacity for results that are computed from several rows at once. It has no row limit.
    pub(crate) fn wide() -> Self {
        Self { rows: usize::MAX, bytes: WIDE_BYTES, is_empty: true }
    }

    /// Reserves capacity for a row of `bytes` bytes and returns whether it fits. The first row always fits.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        if self.rows == 0 || (bytes > self.bytes && !self.is_empty) {
            self.rows = 0;
            return false;
        }
        *self = Self { rows: self.rows - 1, bytes: self.bytes.saturating_sub(bytes), is_empty: false };
        true
    }

    /// Reserves capacity for rows of the given sizes until one does not fit, and returns how many did.
    pub(crate) fn take_some(&mut self, rows: impl IntoIterator<Item = usize>) -> usize {
        rows.into_iter().take_while(|bytes| self.take(*bytes)).count()
    }

    /// Returns whether the batch accepts no more rows.
    pub(crate) fn is_full(&self) -> bool {
        self.rows == 0
    }
}

impl Default for Room {
    fn default() -> Self {
        Self::new(BatchLimits::default().rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::element::RowOp;
    use crate::testing::{batch, values};

    #[test]
    fn a_batch_is_split_after_its_first_rows_or_into_parts() {
        let mut rows = batch(&[(1, 0), (2, 1), (1, 2), (3, 3), (2, 4)]);
        rows.ops = Some(vec![0, 0, RowOp::Delete as u8, 0, 0].into());
        assert!(Portion::All.cut(&rows).unwrap().is_none());
        assert!(Portion::First(5).cut(&rows).unwrap().is_none());
        let cut = |portion: Portion| {
            let parts = portion.cut(&rows).unwrap().unwrap();
            parts.iter().map(|part| (values(&part.rows), part.ops.clone().unwrap().to_vec())).collect::<Vec<_>>()
        };
        assert_eq!(
            cut(Portion::First(2)),
            [(vec![(1, 0), (2, 1)], vec![0, 0]), (vec![(1, 2), (3, 3), (2, 4)], vec![3, 0, 0])]
        );
        assert_eq!(
            cut(Portion::Parts(vec![1, 3, 1, 0, 3])),
            [(vec![(3, 3)], vec![0]), (vec![(1, 0), (1, 2)], vec![0, 3]), (vec![(2, 1), (2, 4)], vec![0, 0])]
        );
        assert!(Portion::Parts(vec![7; 5]).cut(&rows).unwrap().is_none());
    }

    #[test]
    fn a_batch_takes_one_row_at_least_and_no_more_than_fit() {
        let mut room = Room::new(3);
        assert_eq!(room.take_some([BATCH_BYTES + 1, 1]), 1);
        assert!(room.is_full());
        let mut room = Room::new(3);
        assert_eq!(room.take_some([BATCH_BYTES - 1, 1, 1]), 2);
        let mut room = Room::new(3);
        assert_eq!(
            (room.take_some([0; 2]), room.is_full(), room.take_some([0; 2]), room.is_full()),
            (2, false, 1, true)
        );
    }
}
