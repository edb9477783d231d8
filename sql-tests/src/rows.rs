//! Formats rows as strings for comparison, and materialises changelogs.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, SchemaRef};
use weir_dataflow::element::{Batch, RowOp};
use weir_types::{Error, Result};

/// A multiset of rows.
pub type Rows = BTreeMap<String, i64>;

/// A job's output to one table.
#[derive(Clone, Debug)]
pub struct TableOutput {
    /// The table's columns.
    pub schema: SchemaRef,
    /// The batches in write order, which preserves each subtask's order.
    pub batches: Vec<Batch>,
}

/// The index of a batch, and of a row within it.
type RowPosition = (usize, usize);

impl TableOutput {
    /// Applies the output as a retract stream, where `-U` and `-D` remove an identical row, and returns the final rows.
    ///
    /// # Errors
    /// `INTERNAL`, naming the row, if a row was retracted more often than it was inserted.
    pub fn folded(&self) -> Result<RecordBatch> {
        let mut rows: BTreeMap<String, (i64, RowPosition)> = BTreeMap::new();
        for (number, batch) in self.batches.iter().enumerate() {
            for (row, text) in texts(&batch.rows)?.into_iter().enumerate() {
                let (count, _) = rows.entry(text).or_insert((0, (number, row)));
                *count += if is_gone(op(batch, row)) { -1 } else { 1 };
            }
        }
        if let Some((row, _)) = rows.iter().find(|(_, (count, _))| *count < 0) {
            return Err(Error::internal("a row was taken back that is not there").with_detail(row.clone()));
        }
        self.rows(rows.into_values().flat_map(|(count, place)| std::iter::repeat_n(place, count as usize)))
    }

    /// Applies the output as upserts by `key`, and returns the final rows. `-U` is needed only if no new version
    /// follows, and `-D` needs only the key.
    ///
    /// # Errors
    /// `INTERNAL`, naming the key, if a missing key was deleted.
    pub fn upserted(&self, key: &[&str]) -> Result<RecordBatch> {
        let columns =
            key.iter().map(|name| self.schema.index_of(name)).collect::<Result<Vec<_>, _>>().map_err(failed)?;
        let mut rows: BTreeMap<String, RowPosition> = BTreeMap::new();
        for (number, batch) in self.batches.iter().enumerate() {
            let keys = texts(&batch.rows.project(&columns).map_err(failed)?)?;
            for (row, key) in keys.into_iter().enumerate() {
                match op(batch, row) {
                    RowOp::Insert | RowOp::UpdateAfter => {
                        rows.insert(key, (number, row));
                    }
                    // Its new version may have been filtered out.
                    RowOp::UpdateBefore => {
                        rows.remove(&key);
                    }
                    RowOp::Refresh => return Err(Error::internal("a sink has received a refresh").with_detail(key)),
                    RowOp::Delete if rows.remove(&key).is_some() => {}
                    RowOp::Delete => {
                        return Err(Error::internal("a key was deleted that is not there").with_detail(key));
                    }
                }
            }
        }
        self.rows(rows.into_values())
    }

    fn rows(&self, places: impl Iterator<Item = RowPosition>) -> Result<RecordBatch> {
        let batches: Vec<&RecordBatch> = self.batches.iter().map(|batch| &batch.rows).collect();
        let places: Vec<RowPosition> = places.collect();
        if places.is_empty() {
            return Ok(RecordBatch::new_empty(std::sync::Arc::clone(&self.schema)));
        }
        arrow::compute::interleave_record_batch(&batches, &places).map_err(failed)
    }

    /// Returns all written rows, which must be inserts.
    ///
    /// # Errors
    /// `INTERNAL` if a row is not an insert.
    pub fn inserts(&self) -> Result<RecordBatch> {
        if self.batches.iter().any(|batch| (0..batch.len()).any(|row| op(batch, row) != RowOp::Insert)) {
            return Err(Error::internal("there are changes other than inserts"));
        }
        self.changes()
    }

    /// Returns the rows of all changes, in order.
    ///
    /// # Errors
    /// `INTERNAL` if the batches cannot be concatenated.
    pub fn changes(&self) -> Result<RecordBatch> {
        arrow::compute::concat_batches(&self.schema, self.batches.iter().map(|batch| &batch.rows)).map_err(failed)
    }
}

/// Returns the change kind of a row.
pub fn op(batch: &Batch, row: usize) -> RowOp {
    match batch.ops.as_ref().map(|ops| ops[row]) {
        Some(op) if op == RowOp::UpdateBefore as u8 => RowOp::UpdateBefore,
        Some(op) if op == RowOp::UpdateAfter as u8 => RowOp::UpdateAfter,
        Some(op) if op == RowOp::Delete as u8 => RowOp::Delete,
        Some(op) if op == RowOp::Refresh as u8 => RowOp::Refresh,
        _ => RowOp::Insert,
    }
}

fn is_gone(op: RowOp) -> bool {
    matches!(op, RowOp::UpdateBefore | RowOp::Delete)
}

/// Returns the rows of a batch as a multiset.
///
/// # Errors
/// As [`texts`].
pub fn counted(rows: &RecordBatch) -> Result<Rows> {
    let mut counted = Rows::new();
    texts(rows)?.into_iter().for_each(|row| *counted.entry(row).or_default() += 1);
    Ok(counted)
}

/// Renames and casts columns to match `schema`, which must have the same number of columns.
///
/// # Errors
/// `INTERNAL` if a column cannot be cast.
pub fn cast_to(schema: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch> {
    if schema.fields().len() != rows.num_columns() {
        let wanted = schema.fields().len();
        let found = rows.num_columns();
        return Err(Error::internal(format!("{found} columns were computed for the table's {wanted}")));
    }
    let columns = rows.columns().iter().zip(schema.fields()).map(|(column, field)| cast(column, field.data_type()));
    let columns = columns.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    RecordBatch::try_new(std::sync::Arc::clone(schema), columns).map_err(failed)
}

/// Formats each row as a string. Equal values of equal types give equal strings.
///
/// # Errors
/// `INTERNAL` for a type that cannot be formatted.
pub fn texts(rows: &RecordBatch) -> Result<Vec<String>> {
    let options = FormatOptions::default().with_null("NULL");
    let columns = rows.columns().iter().map(|column| {
        let plain = column.as_string_opt::<i32>();
        Ok((plain, ArrayFormatter::try_new(column, &options)?))
    });
    let columns = columns.collect::<Result<Vec<_>, ArrowError>>().map_err(failed)?;
    let text = |row| {
        let mut text = String::new();
        for (plain, formatter) in &columns {
            match plain {
                Some(texts) if texts.is_valid(row) => text.push_str(texts.value(row)),
                _ => {
                    // Writing to a string cannot fail.
                    let _ = write!(text, "{}", formatter.value(row));
                }
            }
            text.push('|');
        }
        text
    };
    Ok((0..rows.num_rows()).map(text).collect())
}

/// Describes the difference between two results with a few rows of each, or returns `None` if they are equal.
pub fn difference(found: &Rows, expected: &Rows) -> Option<String> {
    const SHOWN: usize = 5;
    let missing = |of: &Rows, in_: &Rows| {
        let rows = of.iter().filter(|(row, count)| in_.get(*row) != Some(count));
        rows.map(|(row, count)| format!("    {count} × {row}\n")).collect::<Vec<_>>()
    };
    let wrong = missing(found, expected);
    let lacking = missing(expected, found);
    if wrong.is_empty() && lacking.is_empty() {
        return None;
    }
    let shown = |rows: &[String]| rows.iter().take(SHOWN).cloned().collect::<String>();
    Some(format!(
        "{} rows instead of {}\n  {} should not be there:\n{}  {} are missing:\n{}",
        found.values().sum::<i64>(),
        expected.values().sum::<i64>(),
        wrong.len(),
        shown(&wrong),
        lacking.len(),
        shown(&lacking)
    ))
}

pub(crate) fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal("rows cannot be compared").with_detail(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StringArray};
    use arrow::buffer::ScalarBuffer;

    use super::*;

    fn written(changes: &[(RowOp, &str, i64)]) -> TableOutput {
        let keys: StringArray = changes.iter().map(|(_, key, _)| Some(*key)).collect();
        let values: Int64Array = changes.iter().map(|(_, _, value)| Some(*value)).collect();
        let rows = RecordBatch::try_from_iter([("k", Arc::new(keys) as ArrayRef), ("v", Arc::new(values) as ArrayRef)])
            .unwrap();
        let ops: Vec<u8> = changes.iter().map(|(op, ..)| *op as u8).collect();
        TableOutput { schema: rows.schema(), batches: vec![Batch { rows, ops: Some(ScalarBuffer::from(ops)) }] }
    }

    #[test]
    fn changes_fold_by_row_or_by_key() {
        use RowOp::{Delete, Insert, UpdateAfter, UpdateBefore};
        let all = [(Insert, "a", 1), (Insert, "b", 5), (UpdateBefore, "a", 1), (UpdateAfter, "a", 2), (Delete, "b", 5)];
        let left = ["a|2|"];
        assert_eq!(texts(&written(&all).folded().unwrap()).unwrap(), left);
        assert_eq!(texts(&written(&all).upserted(&["k"]).unwrap()).unwrap(), left);
        let without_before = [all[0], all[1], all[3], (Delete, "b", 0)];
        assert_eq!(texts(&written(&without_before).upserted(&["k"]).unwrap()).unwrap(), left);
        assert!(written(&without_before).folded().is_err());
        assert!(written(&[(Delete, "a", 1)]).upserted(&["k"]).is_err());
        assert!(written(&all).inserts().is_err());
    }

    #[test]
    fn a_difference_names_rows_of_either_side() {
        let one = Rows::from([("a".to_owned(), 1)]);
        let other = Rows::from([("a".to_owned(), 2), ("b".to_owned(), 1)]);
        assert_eq!(difference(&one, &one), None);
        let text = difference(&one, &other).unwrap();
        assert!(text.starts_with("1 rows instead of 3") && text.contains("1 × a") && text.contains("1 × b"), "{text}");
    }
}
