//! Tests that semi and anti joins decide the rows of a hot key with a number of comparisons that follows the number of rows.

use datafusion::logical_expr::{Expr, ident};
use weir_dataflow::element::RowOp;
use weir_types::graph::JoinKind;

use super::subtasks::{Folded, Row, Subtasks, inserts, less, nested_loops, plain, spec};

const BATCHES: i64 = 12;
const BATCH_ROWS: i64 = 100;

type Matches = fn(&Row, &Row) -> bool;

/// Returns the rows of a batch, which all have the same key.
fn batch(number: i64) -> Vec<Row> {
    (number * BATCH_ROWS..(number + 1) * BATCH_ROWS).map(|n| plain(1, n)).collect()
}

#[test]
fn the_first_match_of_an_append_only_input_decides_a_row() {
    let conditions: [(Expr, Matches); 3] = [
        (less(), |left, right| left.n < right.n),
        (ident("left.n").gt(ident("right.n")), |left, right| left.n > right.n),
        (ident("left.n").not_eq(ident("right.n")), |left, right| left.n != right.n),
    ];
    for (condition, matches) in conditions {
        for (kind, has_left_updates) in [(JoinKind::Semi, false), (JoinKind::Semi, true), (JoinKind::Anti, true)] {
            let spec = spec(kind, [has_left_updates, false], Some(condition.clone()), None);
            let mut subtasks = Subtasks::new(spec.clone(), 1);
            let mut folded = Folded::default();
            let mut compared = 0;
            let mut rows = Vec::new();
            for number in 0..BATCHES {
                let before = subtasks.compared_pairs();
                subtasks.process(0, &inserts(batch(number).into_iter()), &mut folded);
                subtasks.process(1, &inserts(batch(number).into_iter()), &mut folded);
                compared = subtasks.compared_pairs() - before;
                rows.extend(batch(number));
                if number == BATCHES / 2 {
                    subtasks = subtasks.rescale(1, false);
                }
            }
            assert_eq!(folded.rows, nested_loops(&spec, matches, [&rows, &rows]));
            // Listing all pairs of the last batches takes more than 100,000 comparisons.
            assert!(compared <= (BATCH_ROWS * BATCH_ROWS) as u64, "{kind:?} {condition}: {compared}");
            if has_left_updates {
                let retractions: Vec<_> = rows.into_iter().map(|row| (RowOp::Delete, row)).collect();
                subtasks.process(0, &retractions, &mut folded);
                assert!(folded.rows.is_empty());
            }
        }
    }
}

#[test]
fn only_the_first_and_the_last_right_row_of_a_key_visit_its_left_rows() {
    let rows = (BATCHES * BATCH_ROWS) as usize;
    let mut subtasks = Subtasks::new(spec(JoinKind::Semi, [false, true], None, None), 1);
    let mut folded = Folded::default();
    for number in 0..BATCHES {
        subtasks.process(0, &inserts(batch(number).into_iter()), &mut folded);
        subtasks.process(1, &inserts(batch(number).into_iter()), &mut folded);
    }
    for number in 0..BATCHES {
        assert_eq!(folded.rows.len(), rows);
        let retractions: Vec<_> = batch(number).into_iter().map(|row| (RowOp::Delete, row)).collect();
        subtasks.process(1, &retractions, &mut folded);
    }
    assert!(folded.rows.is_empty());
    assert_eq!(subtasks.compared_pairs(), 2 * rows as u64);
}
