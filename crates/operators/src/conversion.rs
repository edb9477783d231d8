//! The stateless operator behind `TO_CHANGELOG` and `FROM_CHANGELOG`. See [`ChangeConversion`].

use std::sync::Arc;

use arrow::array::{Array, AsArray, Int8Array, RecordBatch, RecordBatchOptions, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::Int8Type;
use arrow_schema::{ArrowError, SchemaRef};
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{ChangeConversion, Output};
use weir_types::{Error, Result};

use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Operator, Progress};

const INSERT: u8 = RowOp::Insert as u8;
const UPDATE_BEFORE: u8 = RowOp::UpdateBefore as u8;
const UPDATE_AFTER: u8 = RowOp::UpdateAfter as u8;
const DELETE: u8 = RowOp::Delete as u8;

/// Moves the kind of each change into a column, or out of one.
pub struct Converter {
    conversion: ChangeConversion,
    output: SchemaRef,
}

impl Converter {
    /// Creates the operator, whose rows have the schema `output`.
    pub fn new(conversion: ChangeConversion, output: SchemaRef) -> Self {
        Self { conversion, output }
    }

    fn convert(&self, batch: &Batch) -> Result<Batch, ArrowError> {
        let mut columns = batch.rows.columns().to_vec();
        let ops = match &self.conversion {
            ChangeConversion::ToRows { key } => {
                let kinds = kinds_of(batch, key)?.into_iter().map(u8::cast_signed);
                columns.push(Arc::new(Int8Array::from_iter_values(kinds)));
                None
            }
            ChangeConversion::FromRows { .. } => {
                let kinds = columns.pop();
                let kinds = kinds.as_ref().and_then(|kinds| kinds.as_primitive_opt::<Int8Type>());
                let is_valid = |kinds: &&Int8Array| {
                    kinds.null_count() == 0 && kinds.values().iter().all(|kind| kind.cast_unsigned() <= DELETE)
                };
                let invalid = || ArrowError::InvalidArgumentError("a row has no valid kind of change".to_owned());
                let kinds = kinds.filter(is_valid).ok_or_else(invalid)?.values();
                kinds.iter().any(|kind| *kind != 0).then(|| kinds.iter().map(|kind| kind.cast_unsigned()).collect())
            }
        };
        let options = RecordBatchOptions::new().with_row_count(Some(batch.len()));
        Ok(Batch { rows: RecordBatch::try_new_with_options(Arc::clone(&self.output), columns, &options)?, ops })
    }
}

/// Returns the kind of each change. A filter can remove one half of an update, and a reader that ignores the old rows of
/// updates would then miss that a row has left the result.
fn kinds_of(batch: &Batch, key: &[usize]) -> Result<Vec<u8>, ArrowError> {
    let Some(ops) = &batch.ops else { return Ok(vec![INSERT; batch.len()]) };
    let columns = key.iter().map(|column| batch.rows.column(*column));
    let comparators = columns.map(|column| make_comparator(column, column, SortOptions::default()));
    let comparators = comparators.collect::<Result<Vec<_>, _>>()?;
    let starts_update = |row: usize| {
        (ops[row], ops.get(row + 1)) == (UPDATE_BEFORE, Some(&UPDATE_AFTER))
            && comparators.iter().all(|compare| compare(row, row + 1).is_eq())
    };
    let kind = |row: usize| match ops[row] {
        UPDATE_BEFORE if !starts_update(row) => DELETE,
        UPDATE_AFTER if row == 0 || !starts_update(row - 1) => INSERT,
        kind => kind,
    };
    Ok((0..ops.len()).map(kind).collect())
}

impl Operator for Converter {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("a conversion of changes has no state to restore"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        // A refresh is no change, and the rows on the other side have lifetimes of their own.
        let (Some(changes), _) = batch.split_refreshes()? else { return Ok(()) };
        let failed = |error: ArrowError| Error::internal("could not convert changes").with_detail(error.to_string());
        out.emit(Output::Main, self.convert(&changes).map_err(failed)?)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};

    use super::*;

    #[test]
    fn half_of_an_update_is_a_delete_or_an_insert() {
        let ops = [UPDATE_AFTER, UPDATE_BEFORE, UPDATE_AFTER, UPDATE_BEFORE, UPDATE_AFTER, DELETE, UPDATE_BEFORE];
        let keys: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 2, 3, 4, 5, 6]));
        let batch = Batch { rows: RecordBatch::try_from_iter([("k", keys)]).unwrap(), ops: Some(ops.to_vec().into()) };
        assert_eq!(
            kinds_of(&batch, &[0]).unwrap(),
            [INSERT, UPDATE_BEFORE, UPDATE_AFTER, DELETE, INSERT, DELETE, DELETE]
        );
        assert_eq!(kinds_of(&batch, &[]).unwrap()[3..5], [UPDATE_BEFORE, UPDATE_AFTER]);
    }
}
