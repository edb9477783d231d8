//! Tests that semi and anti joins decide the rows of a hot key with a number of comparisons that follows the number of rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use datafusion::logical_expr::{Expr, ident};
use proptest::prelude::*;
use weir_dataflow::clock::Clock;
use weir_dataflow::element::RowOp;
use weir_dataflow::ttl::StateTtl;
use weir_types::graph::{JoinKind, JoinSpec};

use super::subtasks::{Folded, Row, Subtasks, inserts, less, nested_loops, plain, spec, update};

const BATCHES: i64 = 12;
const BATCH_ROWS: i64 = 100;

type Matches = fn(&Row, &Row) -> bool;

/// Returns the rows of a batch, which all have the same key.
fn batch(number: i64) -> Vec<Row> {
    (number * BATCH_ROWS..(number + 1) * BATCH_ROWS).map(|n| plain(1, n)).collect()
}

fn conditions() -> [(Expr, Matches); 3] {
    [
        (less(), |left, right| left.n < right.n),
        (ident("left.n").gt(ident("right.n")), |left, right| left.n > right.n),
        (ident("left.n").not_eq(ident("right.n")), |left, right| left.n != right.n),
    ]
}

fn ttls(hand: &Arc<AtomicI64>) -> [StateTtl; 2] {
    [0, 1].map(|_| StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(hand)) })
}

#[test]
fn the_first_match_of_an_append_only_input_decides_a_row() {
    for (condition, matches) in conditions() {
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
fn a_retraction_compares_only_the_rows_whose_match_it_takes() {
    // In the second case, the right rows are many copies of a few rows.
    for values in [i64::MAX, 4] {
        for (condition, matches) in conditions() {
            let spec = spec(JoinKind::Anti, [true; 2], Some(condition.clone()), None);
            let mut subtasks = Subtasks::new(spec.clone(), 1);
            let mut folded = Folded::default();
            let mut rows: Vec<Row> = Vec::new();
            let mut compared = 0;
            for number in 0..BATCHES {
                let mut changes = Vec::new();
                for (index, row) in batch(number).into_iter().enumerate() {
                    let row = plain(1, row.n % values);
                    if index % 3 == 2 {
                        let replaced = index * 7919 % rows.len();
                        changes.extend(update(rows.swap_remove(replaced), row.clone()));
                    } else {
                        changes.push((RowOp::Insert, row.clone()));
                    }
                    rows.push(row);
                }
                let before = subtasks.compared_pairs();
                (0..2).for_each(|input| subtasks.process(input, &changes, &mut folded));
                compared = subtasks.compared_pairs() - before;
                if number == BATCHES / 3 {
                    subtasks = subtasks.rescale(1, true);
                }
            }
            assert_eq!(folded.rows, nested_loops(&spec, matches, [&rows, &rows]));
            // Counting the matches of the last batches takes about 100,000 comparisons.
            assert!(compared <= 2 * (BATCH_ROWS * BATCH_ROWS) as u64, "{values} {condition}: {compared}");
        }
    }
}

#[test]
fn without_a_condition_a_right_row_does_not_visit_all_left_rows() {
    let rows = (BATCHES * BATCH_ROWS) as usize;
    for ttls in [Default::default(), ttls(&Arc::default())] {
        let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Semi, [false, true], None, None), 1, &ttls);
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
        assert!(subtasks.compared_pairs() <= 2 * BATCHES as u64 * rows as u64, "{}", subtasks.compared_pairs());
    }
}

#[test]
fn a_rare_match_that_comes_and_goes_visits_each_left_row_once() {
    let differs = ident("left.n").not_eq(ident("right.n"));
    let mut subtasks = Subtasks::new(spec(JoinKind::Anti, [true; 2], Some(differs), None), 1);
    let mut folded = Folded::default();
    subtasks.process(1, &inserts((0..300).map(|_| plain(1, 0)).chain([plain(1, 1)])), &mut folded);
    subtasks.process(0, &inserts((0..200).map(|_| plain(1, 0))), &mut folded);
    let before = subtasks.compared_pairs();
    for (op, unmatched) in [(RowOp::Delete, 200), (RowOp::Insert, 0), (RowOp::Delete, 200)] {
        subtasks.process(1, &[(op, plain(1, 1))], &mut folded);
        assert_eq!(folded.rows.values().sum::<usize>(), unmatched);
    }
    assert_eq!(subtasks.compared_pairs() - before, 3 * 200);
}

#[test]
fn a_row_whose_matches_have_run_out_needs_more_of_them_for_another_witness() {
    let differs = ident("left.n").not_eq(ident("right.n"));
    let mut subtasks = Subtasks::new(spec(JoinKind::Semi, [true; 2], Some(differs), None), 1);
    let mut folded = Folded::default();
    subtasks.process(1, &inserts((0..3_000).map(|_| plain(1, 0))), &mut folded);
    subtasks.process(0, &inserts([plain(1, 0)].into_iter()), &mut folded);
    for round in 0..3 {
        let before = subtasks.compared_pairs();
        for (op, matched) in [(RowOp::Insert, 1), (RowOp::Delete, 0)] {
            subtasks.process(1, &(1..=20).map(|n| (op, plain(1, n))).collect::<Vec<_>>(), &mut folded);
            assert_eq!(folded.rows.len(), matched);
        }
        assert_eq!(subtasks.compared_pairs() - before == 40, round > 0);
    }
}

#[test]
fn each_match_restarts_the_ttl_of_a_left_row() {
    for (has_right_updates, condition) in [(true, None), (true, Some(less())), (false, Some(less()))] {
        let hand = Arc::new(AtomicI64::new(0));
        let spec = spec(JoinKind::Semi, [true, has_right_updates], condition, None);
        let mut subtasks = Subtasks::new(spec, 1);
        let mut folded = Folded::default();
        subtasks.process(0, &inserts([plain(1, -1)].into_iter()), &mut folded);
        for number in 0..3 {
            hand.store(number * 600, Ordering::Relaxed);
            subtasks.process(1, &inserts(batch(number).into_iter()), &mut folded);
            if number == 0 {
                subtasks = subtasks.restoring_with_ttl(&ttls(&hand)).rescale(1, false);
            }
        }
        assert_eq!(subtasks.rows_kept(), 1 + 2 * BATCH_ROWS as u64);
    }
}

/// The input of a batch, the values that it inserts, the selectors of the rows that it retracts, and whether a restore with or
/// without a TTL follows.
type Round = (usize, Vec<i64>, Vec<u8>, Option<bool>);

fn rounds() -> impl Strategy<Value = Vec<Round>> {
    let values = prop::collection::vec(0i64..30, 0..30);
    let selectors = prop::collection::vec(any::<u8>(), 0..30);
    prop::collection::vec((0usize..2, values, selectors, prop::option::weighted(0.15, any::<bool>())), 24)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn results_are_exact_while_a_key_changes_between_counts_and_witnesses(
        rounds in rounds(),
        kind in prop::sample::select(vec![JoinKind::Semi, JoinKind::Anti]),
        condition in prop::option::weighted(0.8, 0usize..3),
        is_volatile: bool,
    ) {
        let (condition, matches) = condition.map(|index| conditions()[index].clone()).unzip();
        let mut spec = JoinSpec { output: vec![1], ..spec(kind, [true; 2], condition, None) };
        spec.inputs.iter_mut().for_each(|input| input.volatile.extend(is_volatile.then_some(3)));
        let mut subtasks = Subtasks::new(spec.clone(), 1);
        let mut folded = Folded::default();
        let mut live = [Vec::new(), Vec::new()];
        for (input, values, selectors, restore) in rounds {
            let rows = &mut live[input];
            let mut changes = Vec::new();
            for index in 0..values.len().max(selectors.len()) {
                if let Some(selector) = selectors.get(index).filter(|_| !rows.is_empty()) {
                    let row = rows.swap_remove(usize::from(*selector) % rows.len());
                    changes.push((RowOp::Delete, Row { ts: is_volatile.then_some(1), ..row }));
                }
                rows.extend(values.get(index).map(|n| plain(1, *n)));
                changes.extend(values.get(index).map(|n| (RowOp::Insert, plain(1, *n))));
            }
            subtasks.process(input, &changes, &mut folded);
            let expected = nested_loops(&spec, matches.unwrap_or(|_, _| true), [&live[0], &live[1]]);
            prop_assert_eq!(&folded.rows, &expected);
            if let Some(has_ttl) = restore {
                let ttls = if has_ttl { ttls(&Arc::default()) } else { Default::default() };
                subtasks = subtasks.restoring_with_ttl(&ttls).rescale(1, true);
            }
        }
    }
}
