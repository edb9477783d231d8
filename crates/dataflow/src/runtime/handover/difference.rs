//! Computes the changes that turn one set of rows into another.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::compute::interleave_record_batch;
use arrow::row::{RowConverter, Rows, SortField};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use hashbrown::{HashMap, HashSet};
use weir_operators::element::{Batch, RowOp};
use weir_types::Result;

use super::failed;

const OLD: usize = 0;
const NEW: usize = 1;

/// The changes that are written for a key which has both an old and a new row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UpdateForm {
    /// The new row, if it differs.
    Upsert,
    /// The old and the new row, if they differ.
    Retract,
    /// The old and the new row, even if they are equal.
    Replace,
    /// The new row, even if it is equal.
    Rewrite,
}

/// Encodes the given columns of each row, or all columns if `key` is empty. Equal values have equal encodings.
pub(super) fn encode(rows: &RecordBatch, key: &[usize]) -> Result<Rows> {
    let field = |column: &ArrayRef| SortField::new(column.data_type().clone());
    let mut columns =
        if key.is_empty() { rows.columns().to_vec() } else { rows.project(key).map_err(failed)?.columns().to_vec() };
    for column in columns.iter_mut().filter(|column| !RowConverter::supports_fields(&[field(column)])) {
        let texts = {
            let formatter =
                ArrayFormatter::try_new(column.as_ref(), &FormatOptions::new().with_null("\0")).map_err(failed)?;
            StringArray::from_iter_values((0..rows.num_rows()).map(|row| formatter.value(row).to_string()))
        };
        *column = Arc::new(texts);
    }
    RowConverter::new(columns.iter().map(field).collect())
        .and_then(|converter| converter.convert_columns(&columns))
        .map_err(failed)
}

/// Returns the changes from `old` to `new`, with the deletes first. With a `key`, a changed row becomes an update.
/// Without one, equal rows cancel each other in pairs.
pub(super) fn difference(old: &RecordBatch, new: &RecordBatch, key: &[usize], form: UpdateForm) -> Result<Batch> {
    if old.num_rows() == 0 {
        return Ok(Batch::inserts(new.clone()));
    }
    if new.num_columns() == 0 {
        return Ok(Batch::inserts(new.slice(0, new.num_rows().saturating_sub(old.num_rows()))));
    }
    let whole = [encode(old, &[])?, encode(new, &[])?];
    let keys = if key.is_empty() { None } else { Some([encode(old, key)?, encode(new, key)?]) };
    let identities = keys.as_ref().unwrap_or(&whole);
    // For each identity, one of its old rows and the number of those that no new row has matched.
    let mut unmatched: HashMap<&[u8], (usize, usize)> = HashMap::with_capacity(old.num_rows());
    for (row, identity) in identities[OLD].iter().enumerate() {
        unmatched.entry(identity.data()).or_insert((row, 0)).1 += 1;
    }
    // The sink holds the last of a key's rows, and state does not tell which that is. Equal sets must leave it alone.
    let has_shared_keys = !key.is_empty() && unmatched.len() < old.num_rows();
    let changed = (has_shared_keys && form != UpdateForm::Rewrite).then(|| changed_keys(&whole, identities));
    let mut additions = Vec::new();
    for (row, identity) in identities[NEW].iter().enumerate() {
        if changed.as_ref().is_some_and(|changed| !changed.contains(identity.data())) {
            unmatched.remove(identity.data());
            continue;
        }
        match unmatched.get_mut(identity.data()) {
            None | Some((_, 0)) => additions.push((RowOp::Insert, (NEW, row))),
            Some((_, count)) if key.is_empty() => *count -= 1,
            Some((before, count)) => {
                if std::mem::take(count) > 1
                    || matches!(form, UpdateForm::Replace | UpdateForm::Rewrite)
                    || whole[OLD].row(*before).data() != whole[NEW].row(row).data()
                {
                    let retracts = matches!(form, UpdateForm::Retract | UpdateForm::Replace);
                    additions.extend(retracts.then_some((RowOp::UpdateBefore, (OLD, *before))));
                    additions.push((RowOp::UpdateAfter, (NEW, row)));
                }
            }
        }
    }
    let deletes =
        unmatched.into_values().flat_map(|(row, count)| std::iter::repeat_n((RowOp::Delete, (OLD, row)), count));
    let (ops, picks): (Vec<u8>, Vec<_>) = deletes.chain(additions).map(|(op, pick)| (op as u8, pick)).unzip();
    Ok(Batch { rows: interleave_record_batch(&[old, new], &picks).map_err(failed)?, ops: Some(ops.into()) })
}

/// Returns the keys of the rows that occur more often on one side than on the other.
fn changed_keys<'a>(whole: &[Rows; 2], keys: &'a [Rows; 2]) -> HashSet<&'a [u8]> {
    let mut counts: HashMap<&[u8], (&[u8], [usize; 2])> = HashMap::new();
    for side in [OLD, NEW] {
        for (row, key) in whole[side].iter().zip(&keys[side]) {
            counts.entry(row.data()).or_insert((key.data(), [0, 0])).1[side] += 1;
        }
    }
    counts.into_values().filter(|(_, [old, new])| old != new).map(|(key, _)| key).collect()
}
