//! Tests the derivation and the holding of reversals. `sql-tests` and the process tests cover whole restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::Int64Type;
use proptest::prelude::*;
use weir_operators::element::{Batch, RowOp};

use super::reversals::{FirstChanges, HeldReversals, backwards};

type Table = BTreeMap<i64, i64>;

fn batch(changes: &[(RowOp, i64, i64)]) -> Batch {
    let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(changes.iter().map(|change| change.1)));
    let values: ArrayRef = Arc::new(Int64Array::from_iter_values(changes.iter().map(|change| change.2)));
    let rows = RecordBatch::try_from_iter([("k", keys), ("v", values)]).unwrap();
    Batch { rows, ops: Some(changes.iter().map(|change| change.0 as u8).collect()) }
}

fn apply(table: &mut Table, batch: &Batch) {
    let column = |index: usize| batch.rows.column(index).as_primitive::<Int64Type>().values();
    for ((op, key), value) in batch.ops.as_ref().unwrap().iter().zip(column(0)).zip(column(1)) {
        if [RowOp::Insert as u8, RowOp::UpdateAfter as u8].contains(op) {
            table.insert(*key, *value);
        } else {
            table.remove(key);
        }
    }
}

/// Returns the changelog that sets or deletes keys of a result, one batch for each.
fn changelog(result: &mut Table, writes: &[(i64, Option<i64>)]) -> Vec<Batch> {
    let changes = writes.iter().map(|&(key, value)| {
        let old = match value {
            Some(value) => result.insert(key, value),
            None => result.remove(&key),
        };
        match (old, value) {
            (Some(old), Some(new)) => vec![(RowOp::UpdateBefore, key, old), (RowOp::UpdateAfter, key, new)],
            (Some(old), None) => vec![(RowOp::Delete, key, old)],
            (None, Some(new)) => vec![(RowOp::Insert, key, new)],
            (None, None) => Vec::new(),
        }
    });
    changes.filter(|changes| !changes.is_empty()).map(|changes| batch(&changes)).collect()
}

fn writes() -> impl Strategy<Value = Vec<(i64, Option<i64>)>> {
    prop::collection::vec((0..8i64, prop::option::of(0..100i64)), 0..20)
}

proptest! {
    #[test]
    fn a_replay_on_any_path_ends_in_its_own_result(
        snapshot in prop::collection::btree_map(0..8i64, 0..100i64, 0..8),
        failed in writes(),
        written in 0..20usize,
        forgets_at in 0..20usize,
        replayed in writes(),
    ) {
        let schema = batch(&[]).rows.schema();
        let mut changes = FirstChanges::new(Arc::clone(&schema), Some(&[0]), true).unwrap();
        let mut table = snapshot.clone();
        let mut log = Vec::new();
        for (number, batch) in changelog(&mut snapshot.clone(), &failed).iter().enumerate() {
            if number == forgets_at {
                changes.clear();
            }
            log.extend(changes.reversals(batch).unwrap());
            if number < written {
                apply(&mut table, batch);
            }
        }
        let mut held = HeldReversals::new(&schema, &[0]).unwrap();
        log.iter().rev().for_each(|reversals| held.add(backwards(reversals).unwrap()).unwrap());
        let mut result = snapshot;
        for batch in changelog(&mut result, &replayed) {
            held.discard(&batch).unwrap();
            apply(&mut table, &batch);
        }
        held.release().unwrap().iter().for_each(|reversals| apply(&mut table, reversals));
        prop_assert_eq!(table, result);
    }
}

#[test]
fn an_update_without_its_old_row_is_not_mistaken_for_an_insert() {
    let input = batch(&[(RowOp::UpdateAfter, 1, 5), (RowOp::Delete, 1, 5), (RowOp::Insert, 2, 6)]);
    let mut changes = FirstChanges::new(input.rows.schema(), Some(&[0]), false).unwrap();
    let mut table = Table::from([(1, 4), (2, 6)]);
    apply(&mut table, &changes.reversals(&input).unwrap().unwrap());
    assert_eq!(table, Table::from([(1, 4)]));
}
