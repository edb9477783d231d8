//! Tests of inconsistent changelogs, which occur when a changelog is not read from its beginning or when state has
//! expired.

use super::*;

/// Returns a spec that also has order-sensitive aggregates, which keep lists of values.
fn with_lists(keys: &[usize]) -> GroupAggregateSpec {
    use AggregateFunction::{ArrayAgg, FirstValue, LastValue};
    let mut spec = spec(keys, true, true);
    for (function, distinct) in [(FirstValue, false), (LastValue, false), (ArrayAgg, false), (ArrayAgg, true)] {
        spec.aggregates.push(AggregateSpec { function, argument: Some(INT), distinct, filter: None });
    }
    spec
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(8, 32), ..ProptestConfig::default() })]

    #[test]
    fn any_changes_give_the_same_results_in_batches_as_one_by_one(
        rows in prop::collection::vec(row(), 1..6),
        batches in prop::collection::vec((prop::collection::vec((0u8..4, any::<usize>()), 1..20), 0usize..8), 1..12),
        keys in prop_oneof![Just(vec![]), Just(vec![NAME]), Just(vec![NAME, CITY])],
    ) {
        let spec = with_lists(&keys);
        let mut single = Subtasks::new(spec.clone(), 1);
        let mut expected = Folded::new(&spec);
        let mut subtasks = Subtasks::new(spec.clone(), 1);
        let mut folded = Folded::new(&spec);
        for (changes, then) in batches {
            let changes: Vec<(u8, Row)> =
                changes.into_iter().map(|(op, row)| (op, rows[row % rows.len()].clone())).collect();
            changes.iter().for_each(|change| single.process(std::slice::from_ref(change), &mut expected));
            subtasks.process(&changes, &mut folded);
            prop_assert_eq!(&folded.rows, &expected.rows);
            match then {
                0 => subtasks.checkpoint(true),
                1 | 2 => subtasks = subtasks.rescale(if keys.is_empty() { 1 } else { then }, then == 1),
                _ => {}
            }
        }
    }
}

#[test]
fn an_update_of_an_unknown_row_inserts_the_new_version() {
    let spec = with_lists(&[NAME]);
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    for int in 1..4 {
        let update = [(RowOp::UpdateBefore as u8, plain("a", int)), (RowOp::UpdateAfter as u8, plain("a", int + 1))];
        subtasks.process(&update, &mut folded);
        let count = folded.rows.values().map(|row| row[1].as_str()).collect::<Vec<_>>();
        assert_eq!(count, ["1"], "update {int}");
    }
}

#[test]
fn deleting_a_group_removes_values_that_were_never_retracted() {
    let spec = spec(&[NAME], true, true);
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    subtasks.process(&[(RowOp::Insert as u8, plain("a", 1))], &mut folded);
    subtasks.process(&[(RowOp::Delete as u8, plain("a", 7))], &mut folded);
    assert_eq!(folded.rows, BTreeMap::new());
    let mut subtasks = subtasks.rescale(2, true);
    subtasks.process(&[(RowOp::Insert as u8, plain("a", 2))], &mut folded);
    assert_eq!(folded.rows, expected(&spec, &[plain("a", 2)]));
}

#[test]
fn values_without_a_group_are_passed_over_in_snapshots_of_earlier_versions() {
    let spec = spec(&[NAME], true, true);
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    subtasks.process(&[(RowOp::Insert as u8, plain("a", 1))], &mut folded);
    let store = subtasks.snapshots.store();
    let tables = subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables;
    let mut files = write_tables(tables, &store, "s").unwrap();
    files.retain(|file| file.table != "groups");
    assert!(!files.is_empty());
    let mut next = Subtasks::new(spec.clone(), 1);
    restore(&mut next.list[0], &store, &[part(files, i64::MIN)], KeyRange::FULL).unwrap();
    let mut folded = Folded::new(&spec);
    next.process(&[(RowOp::Insert as u8, plain("a", 2))], &mut folded);
    assert_eq!(folded.rows, expected(&spec, &[plain("a", 2)]));
}
