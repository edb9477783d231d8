//! Passes the rows that a sink's format cannot represent, such as those that violate its schema, to the table's error mode.
//!
//! A batch is encoded as a whole. Only if that fails is it divided to find the rows that are at fault.

use arrow::array::BooleanArray;
use arrow::compute::filter_record_batch;
use arrow_schema::ArrowError;
use weir_dataflow::dead_letters::{DeadLetter, Rejections, with_sink_suggestion};
use weir_dataflow::element::Batch;
use weir_types::{Code, Error, Result};

use crate::changes::Upserts;
use crate::format::json_lines;

/// The handling of the rows that a sink cannot encode.
#[derive(Clone)]
pub(crate) struct UnfitRows {
    /// Present if the table's error mode tolerates such rows.
    pub(crate) rejections: Option<Rejections>,
    /// The key columns if the sink writes upserts.
    pub(crate) upsert_key: Option<Vec<usize>>,
}

impl UnfitRows {
    /// Encodes the rows of a batch that fit the format, and reports the others. Returns `None` if no row fits. `encode` must have
    /// no side effects, and must fail with `INVALID_ARGUMENT` for a row that does not fit.
    ///
    /// # Errors
    /// If a row does not fit and the table has no error mode, or if too many rows have failed.
    pub(crate) fn encode<T>(&self, batch: &Batch, mut encode: impl FnMut(&Batch) -> Result<T>) -> Result<Option<T>> {
        let error = match encode(batch) {
            Err(error) if error.code == Code::InvalidArgument => error,
            encoded => return encoded.map(Some),
        };
        let Some(rejections) = &self.rejections else { return Err(with_sink_suggestion(error)) };
        let batch = self.without_replaced_rows(batch)?;
        let unfit = find_unfit(&batch, &mut |rows| encode(rows).map(drop))?;
        let mut is_kept = vec![true; batch.len()];
        let mut letters = Vec::with_capacity(unfit.len());
        for (row, error) in unfit {
            is_kept[row] = false;
            letters.push(DeadLetter::of_rejected_row(error, &batch, row));
        }
        // The other rows count as accepted when the destination has them.
        rejections.record(0, letters)?;
        let kept = filter(&batch, is_kept)?;
        if kept.is_empty() { Ok(None) } else { encode(&kept).map(Some) }
    }

    /// Removes the old rows of upserts. Otherwise, the old row of a rejected update would become a delete.
    fn without_replaced_rows(&self, batch: &Batch) -> Result<Batch> {
        let Some(key) = &self.upsert_key else { return Ok(batch.clone()) };
        let keys = json_lines::keys(&batch.rows.project(key).map_err(failed)?)?;
        Ok(Upserts::new(batch, keys)?.batch)
    }
}

/// Returns the rows for which `check` fails, in their order.
fn find_unfit(batch: &Batch, check: &mut dyn FnMut(&Batch) -> Result<()>) -> Result<Vec<(usize, Error)>> {
    let mut unfit = Vec::new();
    let mut waiting = vec![(0, batch.len())];
    while let Some((start, rows)) = waiting.pop() {
        match check(&batch.slice(start, rows)) {
            Ok(()) => {}
            Err(error) if error.code != Code::InvalidArgument || rows == 0 => return Err(error),
            Err(error) if rows == 1 => unfit.push((start, error)),
            Err(_) => waiting.extend([(start + rows / 2, rows - rows / 2), (start, rows / 2)]),
        }
    }
    Ok(unfit)
}

fn filter(batch: &Batch, is_kept: Vec<bool>) -> Result<Batch> {
    let kept_ops = |ops: &[u8]| ops.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept).map(|(op, _)| *op).collect();
    let ops = batch.ops.as_deref().map(kept_ops);
    Ok(Batch { rows: filter_record_batch(&batch.rows, &BooleanArray::from(is_kept)).map_err(failed)?, ops })
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows cannot be encoded").with_detail(error.to_string())
}
