//! Lets an upsert sink receive the results of new input while its corrections are still being produced.
//!
//! A correction has the value that its key had at the switch. Every later change of the key replaces or deletes the whole
//! row, so the correction is then obsolete and is dropped.

use arrow::array::BooleanArray;
use arrow::compute::filter_record_batch;
use hashbrown::HashSet;
use weir_operators::element::Batch;
use weir_types::Result;
use xxhash_rust::xxh3::xxh3_128;

use super::difference::encode;
use super::failed;

/// The number of keys at which new input waits for the remaining corrections. They take about 35 MiB.
const KEYS_MAX: usize = 1_500_000;

/// The primary keys that new input has changed since the switch.
pub(crate) struct NewerKeys {
    primary_key: Vec<usize>,
    hashes: HashSet<u128>,
}

impl NewerKeys {
    pub(super) fn new(primary_key: Vec<usize>) -> Self {
        Self { primary_key, hashes: HashSet::new() }
    }

    /// Records the keys of results of new input.
    pub(crate) fn record(&mut self, batch: &Batch) -> Result<()> {
        self.hashes.extend(encode(&batch.rows, &self.primary_key)?.iter().map(|key| xxh3_128(key.data())));
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.hashes.len() >= KEYS_MAX
    }

    /// Returns the corrections whose keys have not changed, or `None` if there are none.
    pub(crate) fn still_needed(&self, corrections: &Batch) -> Result<Option<Batch>> {
        if self.hashes.is_empty() {
            return Ok(Some(corrections.clone()));
        }
        let keys = encode(&corrections.rows, &self.primary_key)?;
        let is_needed: Vec<bool> = keys.iter().map(|key| !self.hashes.contains(&xxh3_128(key.data()))).collect();
        let ops = corrections
            .ops
            .as_ref()
            .map(|ops| ops.iter().zip(&is_needed).filter(|(_, is_needed)| **is_needed).map(|(op, _)| *op).collect());
        let rows = filter_record_batch(&corrections.rows, &BooleanArray::from(is_needed)).map_err(failed)?;
        Ok((rows.num_rows() > 0).then_some(Batch { rows, ops }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use weir_operators::element::RowOp;

    use super::*;

    fn changes(rows: &[(RowOp, i64, i64)]) -> Batch {
        let keys: ArrayRef = Arc::new(rows.iter().map(|row| row.1).collect::<Int64Array>());
        let values: ArrayRef = Arc::new(rows.iter().map(|row| row.2).collect::<Int64Array>());
        let ops = Some(rows.iter().map(|row| row.0 as u8).collect());
        Batch { rows: RecordBatch::try_from_iter([("k", keys), ("v", values)]).unwrap(), ops }
    }

    #[test]
    fn a_change_of_a_key_makes_its_correction_obsolete() {
        let mut keys = NewerKeys::new(vec![0]);
        keys.record(&changes(&[(RowOp::Insert, 1, 7), (RowOp::Delete, 3, 7)])).unwrap();
        let corrections = changes(&[(RowOp::Delete, 1, 0), (RowOp::Delete, 2, 0), (RowOp::UpdateAfter, 3, 0)]);
        let needed = keys.still_needed(&corrections).unwrap().unwrap();
        let expected = changes(&[(RowOp::Delete, 2, 0)]);
        assert_eq!((needed.rows, needed.ops), (expected.rows, expected.ops));
        assert!(keys.still_needed(&corrections.slice(0, 1)).unwrap().is_none());
    }
}
