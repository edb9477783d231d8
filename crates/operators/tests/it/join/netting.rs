//! Tests that a batch with both retractions and inserts emits only the results that change.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use datafusion::logical_expr::ident;
use weir_operators::clock::Clock;
use weir_operators::element::RowOp;
use weir_operators::ttl::StateTtl;
use weir_types::graph::{JoinKind, JoinSpec};

use super::subtasks::{Folded, Row, Subtasks, inserts, keyless, less, nested_loops, plain, spec, update};

/// Processes `rows` and returns the number of changes emitted.
fn changes(subtasks: &mut Subtasks, folded: &mut Folded, input: usize, rows: &[(RowOp, Row)]) -> usize {
    let before = folded.changes;
    subtasks.process(input, rows, folded);
    folded.changes - before
}

#[test]
fn retracting_and_reinserting_a_row_emits_nothing() {
    let rows = [plain(1, 1), plain(2, 2), Row { key: None, ..plain(0, 3) }];
    for (kind, input) in JoinKind::ALL.into_iter().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        let mut subtasks = Subtasks::new(spec(kind, [true; 2], None, None), 1);
        let mut folded = Folded::default();
        subtasks.process(input, &inserts(rows.iter().cloned()), &mut folded);
        subtasks.process(1 - input, &inserts([plain(1, 7), plain(1, 8)].into_iter()), &mut folded);
        let mut again: Vec<_> = rows.iter().map(|row| (RowOp::Delete, row.clone())).collect();
        again.extend(inserts(rows.iter().cloned().chain([plain(1, 9), plain(5, 5)])));
        again.extend([(RowOp::Delete, plain(1, 9)), (RowOp::Delete, plain(5, 5))]);
        assert_eq!(changes(&mut subtasks, &mut folded, input, &again), 0, "{kind:?} {input}");
        assert_eq!(subtasks.rows_kept(), 4);
    }
}

#[test]
fn replacing_a_match_never_leaves_a_row_unmatched() {
    for kind in JoinKind::ALL {
        let mut subtasks = Subtasks::new(spec(kind, [true; 2], None, None), 1);
        let mut folded = Folded::default();
        subtasks.process(0, &inserts((0..10).map(|n| plain(1, n))), &mut folded);
        subtasks.process(1, &inserts([plain(1, 0)].into_iter()), &mut folded);
        let expected = if kind.is_filter() { 0 } else { 20 };
        assert_eq!(changes(&mut subtasks, &mut folded, 1, &update(plain(1, 0), plain(1, 1))), expected, "{kind:?}");
    }
}

#[test]
fn update_of_a_condition_only_column_emits_when_the_condition_flips() {
    for kind in JoinKind::ALL {
        let output = if kind.is_filter() { vec![0] } else { vec![0, 5] };
        let spec = JoinSpec { output, ..spec(kind, [true; 2], Some(less()), None) };
        let mut subtasks = Subtasks::new(spec.clone(), 1);
        let mut folded = Folded::default();
        subtasks.process(1, &inserts([plain(1, 5)].into_iter()), &mut folded);
        subtasks.process(0, &inserts([plain(1, 0)].into_iter()), &mut folded);
        let crossing = 1 + usize::from(kind.pads(0)) + usize::from(kind.pads(1));
        for (old, new, expected) in [(0, 1, 0), (1, 7, crossing), (7, 8, 0), (8, 2, crossing)] {
            let found = changes(&mut subtasks, &mut folded, 0, &update(plain(1, old), plain(1, new)));
            assert_eq!(found, expected, "{kind:?} {old} {new}");
            assert_eq!(folded.rows, nested_loops(&spec, |l, r| l.n < r.n, [&[plain(1, new)], &[plain(1, 5)]]));
        }
    }
}

#[test]
fn threshold_update_cost_is_proportional_to_the_rows_that_cross_it() {
    const ROWS: i64 = 2_000;
    let above = ident("left.n").gt(ident("right.n"));
    // For each kind: the output columns, and the changes emitted per row that crosses the threshold. A left join's
    // output shows whether the row is above it.
    for (kind, output, each) in [
        (JoinKind::Inner, vec![0], 1),
        (JoinKind::Semi, vec![0], 1),
        (JoinKind::Anti, vec![0], 1),
        (JoinKind::Left, vec![0, 6], 2),
        (JoinKind::Left, vec![0], 0),
    ] {
        let spec = keyless(JoinSpec { output, ..spec(kind, [true; 2], Some(above.clone()), None) });
        let mut subtasks = Subtasks::new(spec.clone(), 1);
        let mut folded = Folded::default();
        // Half of the rows are equal, and never exceed the threshold.
        let rows: Vec<Row> = (0..ROWS).map(|id| plain(id, id.max(ROWS / 2))).collect();
        subtasks.process(0, &inserts(rows.iter().cloned()), &mut folded);
        let mut value = ROWS / 2;
        subtasks.process(1, &inserts([plain(0, value)].into_iter()), &mut folded);
        for (round, step) in [3, -3, 1, 5, -2, -4].into_iter().cycle().take(18).enumerate() {
            let compared = subtasks.compared_pairs();
            let found = changes(&mut subtasks, &mut folded, 1, &update(plain(0, value), plain(0, value + step)));
            value += step;
            assert_eq!(found, each * step.unsigned_abs() as usize, "{kind:?}");
            if round >= 4 {
                assert_eq!(subtasks.compared_pairs() - compared, 2 * step.unsigned_abs(), "{kind:?}");
            }
        }
        assert_eq!(folded.rows, nested_loops(&spec, |l, r| l.n > r.n, [&rows, &[plain(0, value)]]));
    }
}

#[test]
fn reinsert_refreshes_the_ttl_or_recreates_an_expired_row() {
    let hand = Arc::new(AtomicI64::new(0));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Inner, [true; 2], None, None), 1, &[ttl.clone(), ttl]);
    let mut folded = Folded::default();
    subtasks.process(0, &inserts([plain(1, 1), plain(2, 2)].into_iter()), &mut folded);
    hand.store(600, Ordering::Relaxed);
    subtasks.process(0, &update(plain(1, 1), plain(1, 1)), &mut folded);
    hand.store(1_200, Ordering::Relaxed);
    assert_eq!(subtasks.rows_kept(), 1);
    subtasks.process(0, &update(plain(2, 2), plain(2, 2)), &mut folded);
    assert_eq!(changes(&mut subtasks, &mut folded, 1, &inserts([plain(1, 0), plain(2, 0)].into_iter())), 2);
}
