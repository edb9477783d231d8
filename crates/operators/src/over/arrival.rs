//! Puts the results of a batch in processing time, which are computed key by key, back into the order of its rows.

use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::take;
use weir_types::{Error, Result};

/// A batch whose results have not been emitted.
#[derive(Debug)]
pub(super) struct ArrivedRows {
    pub(super) columns: Vec<ArrayRef>,
    /// For each row, the index of its results.
    results: UInt32Array,
}

impl ArrivedRows {
    /// `rows` has the index of each row in `columns`, in the order in which their results are computed.
    pub(super) fn new(columns: Vec<ArrayRef>, rows: impl ExactSizeIterator<Item = usize>) -> Self {
        let mut results = vec![0; rows.len()];
        (0..).zip(rows).for_each(|(index, row)| results[row] = index);
        Self { columns, results: results.into() }
    }

    /// Reorders columns of results.
    pub(super) fn reorder(&self, results: &mut [ArrayRef]) -> Result<()> {
        for column in results {
            *column = take(column, &self.results, None)
                .map_err(|error| Error::internal("could not reorder results").with_detail(error.to_string()))?;
        }
        Ok(())
    }
}
