//! Converts the changes of a table to a batch, without the rows that become dead letters.
//!
//! Invariant: the emitted changes add up to the table's rows that fit their declared types, as a new copy would find them.

use weir_dataflow::dead_letters::{DeadLetter, FailedStep};
use weir_dataflow::element::{Batch, RowOp};
use weir_types::Result;
use weir_types::graph::SourceSpec;

use super::cursor;
use super::database::{Database, RowChange};
use crate::misfits::{self, DecodedRows};

const INSERT: u8 = RowOp::Insert as u8;
const UPDATE_BEFORE: u8 = RowOp::UpdateBefore as u8;
const UPDATE_AFTER: u8 = RowOp::UpdateAfter as u8;
const DELETE: u8 = RowOp::Delete as u8;

/// The rows that a table emits, and the dead letters of those that it leaves out.
pub(super) struct TableRows {
    pub(super) batch: Batch,
    pub(super) letters: Vec<DeadLetter>,
}

impl TableRows {
    pub(super) fn copied(decoded: DecodedRows) -> Self {
        Self { batch: Batch::inserts(decoded.rows), letters: decoded.letters }
    }

    /// Decodes changes that precede the log offset `offset`, or belong to the transaction after it.
    pub(super) fn changed<D: Database>(
        database: &D,
        table: usize,
        spec: &SourceSpec,
        changes: Vec<RowChange<D::Row>>,
        offset: u64,
    ) -> Result<Self> {
        let position = format!("the log near offset {offset}");
        let decode = |rows: &[D::Row], ops: &[u8]| {
            misfits::decode(
                spec,
                rows.len(),
                &position,
                |range| database.decode(table, &rows[range.clone()], &ops[range]),
                |row| database.text_values(&rows[row]),
            )
        };
        let is_upsert = spec.connector.is_upsert();
        let (mut rows, mut ops) = cursor::changelog(changes, is_upsert);
        let mut decoded = decode(&rows, &ops)?;
        let mut letters = std::mem::take(&mut decoded.letters);
        for (letter, row) in letters.iter_mut().zip(&decoded.misfits) {
            if [UPDATE_BEFORE, DELETE].contains(&ops[*row]) {
                letter.step = FailedStep::DecodingOldRow;
            }
        }
        if is_upsert && !decoded.misfits.is_empty() {
            // No old row follows, so the key must remove the version that the job has.
            for &row in &decoded.misfits {
                if ops[row] != INSERT {
                    rows[row] = database.key_image(&rows[row]);
                    ops[row] = DELETE;
                }
            }
            decoded = decode(&rows, &ops)?;
        }
        let ops = without_misfits(ops, &decoded.misfits);
        let has_ops = !spec.connector.brings().is_inserts() && ops.iter().any(|op| *op != INSERT);
        Ok(Self { batch: Batch { rows: decoded.rows, ops: has_ops.then(|| ops.into()) }, letters })
    }
}

/// Removes the change kinds at the ascending indexes `misfits`. An update that loses one row becomes a delete or an insert.
fn without_misfits(mut ops: Vec<u8>, misfits: &[usize]) -> Vec<u8> {
    if misfits.is_empty() {
        return ops;
    }
    let fits = |row: usize| misfits.binary_search(&row).is_err();
    for row in 1..ops.len() {
        if ops[row - 1..=row] == [UPDATE_BEFORE, UPDATE_AFTER] && !(fits(row - 1) && fits(row)) {
            ops[row - 1..=row].copy_from_slice(&[DELETE, INSERT]);
        }
    }
    ops.into_iter().enumerate().filter_map(|(row, op)| fits(row).then_some(op)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_that_loses_a_row_becomes_a_delete_or_an_insert() {
        let ops = [[UPDATE_BEFORE, UPDATE_AFTER]; 4].concat();
        assert_eq!(without_misfits(ops, &[1, 2, 4, 5]), [DELETE, INSERT, UPDATE_BEFORE, UPDATE_AFTER]);
    }
}
