//! Tests that semi and anti joins decide the rows of a hot key with a number of comparisons that follows the number of rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use datafusion::logical_expr::{Expr, ident};
use proptest::prelude::*;
use weir_operators::clock::Clock;
use weir_operators::element::RowOp;
use weir_operators::ttl::StateTtl;
use weir_testkit::size::sized;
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
        for number in (0..BATCHES).rev() {
            assert_eq!(folded.rows.len(), rows);
            let retractions: Vec<_> = batch(number).into_iter().map(|row| (RowOp::Delete, row)).collect();
            subtasks.process(1, &retractions, &mut folded);
        }
        assert!(folded.rows.is_empty());
        // The first right batch is listed with the left rows before any of them is retired.
        assert!(
            subtasks.compared_pairs() <= (BATCH_ROWS * BATCH_ROWS) as u64,
            "{ttls:?}: {}",
            subtasks.compared_pairs()
        );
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

/// Returns a semi join whose key has so many right rows that a left row with many matches stops counting them.
fn hot_key(has_right_updates: bool, condition: Expr, ttls: &[StateTtl; 2], folded: &mut Folded) -> Subtasks {
    let mut subtasks =
        Subtasks::with_ttl(spec(JoinKind::Semi, [true, has_right_updates], Some(condition), None), 1, ttls);
    (0..BATCHES).for_each(|number| subtasks.process(1, &inserts(batch(number).into_iter()), folded));
    subtasks
}

#[test]
fn with_a_ttl_a_matched_row_is_compared_again_only_in_the_next_slice() {
    for has_right_updates in [false, true] {
        let hand = Arc::new(AtomicI64::new(0));
        let mut folded = Folded::default();
        let mut subtasks = hot_key(has_right_updates, less(), &ttls(&hand), &mut folded);
        subtasks.process(0, &inserts((-1000..0).map(|n| plain(1, n))), &mut folded);
        for (number, now_ms, is_new_slice) in [(20, 50, false), (21, 100, true), (22, 199, false), (23, 700, true)] {
            hand.store(now_ms, Ordering::Relaxed);
            let before = subtasks.compared_pairs();
            subtasks.process(1, &inserts(batch(number).into_iter()), &mut folded);
            let compared = subtasks.compared_pairs() - before;
            // Listing all pairs takes 100,000 comparisons.
            assert!(
                if is_new_slice { (1000..10_000).contains(&compared) } else { compared == 0 },
                "{now_ms}: {compared}"
            );
        }
        assert_eq!(folded.rows.len(), 1000);
    }
}

#[test]
fn a_retraction_removes_the_copy_that_expires_first() {
    let [insert, delete] = [RowOp::Insert, RowOp::Delete].map(|op| (op, plain(1, 0)));
    let replacements = [
        vec![vec![insert.clone()], vec![delete.clone()]],
        vec![vec![insert.clone(), delete.clone()]],
        vec![vec![delete, insert.clone()]],
    ];
    for (batches, restores) in replacements.iter().flat_map(|batches| [(batches, false), (batches, true)]) {
        let hand = Arc::new(AtomicI64::new(0));
        let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Inner, [true; 2], None, None), 1, &ttls(&hand));
        let mut folded = Folded::default();
        subtasks.process(1, &vec![insert.clone(); 3], &mut folded);
        // Each of the three copies is replaced after 600 ms, which is within the TTL.
        for step in 1..=12 {
            hand.store(200 * step, Ordering::Relaxed);
            batches.iter().for_each(|batch| subtasks.process(1, batch, &mut folded));
            if restores {
                subtasks = subtasks.rescale(1, step % 2 == 0);
            }
        }
        subtasks.process(0, &inserts([plain(1, 7)].into_iter()), &mut folded);
        assert_eq!(folded.rows.values().sum::<usize>(), 3, "{batches:?}, {restores}");
    }
}

#[test]
fn a_row_stays_matched_when_its_witness_expires() {
    let hand = Arc::new(AtomicI64::new(0));
    let [_, right_ttl] = ttls(&hand);
    let mut folded = Folded::default();
    let mut subtasks = hot_key(true, less(), &[StateTtl::default(), right_ttl], &mut folded);
    subtasks.process(0, &inserts([plain(1, 0)].into_iter()), &mut folded);
    hand.store(2000, Ordering::Relaxed);
    // These rows match nothing, and take the slots of the expired ones.
    for op in [RowOp::Insert, RowOp::Delete] {
        subtasks.process(1, &(-2000..0).map(|n| (op, plain(1, n))).collect::<Vec<_>>(), &mut folded);
    }
    assert_eq!((subtasks.rows_kept(), folded.rows.len()), (1, 1));
}

/// Returns a semi join with one hot key, whose left rows have the stored count 1 and the true count 4.
fn shifted_key(ttls: &[StateTtl; 2], folded: &mut Folded) -> Subtasks {
    let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Semi, [true; 2], None, None), 1, ttls);
    subtasks.process(0, &inserts(batch(0).into_iter()), folded);
    for n in 0..4 {
        subtasks.process(1, &[(RowOp::Insert, plain(1, n))], folded);
    }
    assert_eq!((subtasks.shifts_kept(), folded.rows.len()), (1, 100));
    subtasks
}

#[test]
fn a_shift_lasts_as_long_as_a_left_row_that_an_update_has_renewed() {
    let hand = Arc::new(AtomicI64::new(0));
    let mut folded = Folded::default();
    let mut subtasks = shifted_key(&ttls(&hand), &mut folded);
    hand.store(700, Ordering::Relaxed);
    subtasks.process(0, &[RowOp::Delete, RowOp::Insert].map(|op| (op, plain(1, 0))), &mut folded);
    hand.store(1000, Ordering::Relaxed);
    let mut subtasks = subtasks.rescale(1, true);
    for (n, results) in [(0, 100), (1, 100), (2, 100), (3, 99)] {
        subtasks.process(1, &[(RowOp::Delete, plain(1, n))], &mut folded);
        assert_eq!(folded.rows.len(), results, "after the retraction of {n}");
    }
}

#[test]
fn a_left_row_whose_count_is_too_low_stays_matched_while_a_right_row_is_stored() {
    let hand = Arc::new(AtomicI64::new(0));
    let mut folded = Folded::default();
    let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Semi, [true; 2], None, None), 1, &ttls(&hand));
    subtasks.process(1, &[(RowOp::Insert, plain(1, 0))], &mut folded);
    hand.store(1000, Ordering::Relaxed);
    subtasks.process(1, &[(RowOp::Insert, plain(1, 1))], &mut folded);
    subtasks.process(0, &inserts(batch(0).into_iter()), &mut folded);
    // The left rows have not counted the first right row, which had expired.
    for (n, results) in [(0, 100), (1, 0)] {
        subtasks.process(1, &[(RowOp::Delete, plain(1, n))], &mut folded);
        assert_eq!(folded.rows.len(), results, "after the retraction of {n}");
    }
}

#[test]
fn an_update_that_changes_no_stored_column_restarts_the_ttl_of_its_matches() {
    for left_rows in [3, 100] {
        let hand = Arc::new(AtomicI64::new(0));
        let mut folded = Folded::default();
        let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Semi, [true; 2], None, None), 1, &ttls(&hand));
        subtasks.process(1, &[(RowOp::Insert, plain(1, 0))], &mut folded);
        subtasks.process(0, &inserts((0..left_rows).map(|n| plain(1, n))), &mut folded);
        for now_ms in (0..2000).step_by(40) {
            hand.store(now_ms, Ordering::Relaxed);
            subtasks.process(1, &[RowOp::UpdateBefore, RowOp::UpdateAfter].map(|op| (op, plain(1, 0))), &mut folded);
        }
        assert_eq!(folded.rows.len(), left_rows as usize);
        subtasks.process(1, &[(RowOp::Delete, plain(1, 0))], &mut folded);
        assert!(folded.rows.is_empty());
    }
}

#[test]
fn rows_that_were_stored_without_a_ttl_get_counts_that_can_be_shifted() {
    let mut folded = Folded::default();
    let mut subtasks = Subtasks::new(spec(JoinKind::Semi, [true; 2], None, None), 1);
    subtasks.process(1, &inserts(batch(0).into_iter()), &mut folded);
    subtasks.process(0, &inserts(batch(0).into_iter()), &mut folded);
    let mut subtasks = subtasks.restoring_with_ttl(&ttls(&Arc::default())).rescale(1, false);
    for row in batch(1) {
        subtasks.process(1, &[(RowOp::Insert, row)], &mut folded);
    }
    assert_eq!(subtasks.shifts_kept(), 1);
    for row in batch(0).into_iter().chain(batch(1)) {
        assert_eq!(folded.rows.len(), 100);
        subtasks.process(1, &[(RowOp::Delete, row)], &mut folded);
    }
    assert!(folded.rows.is_empty());
}

#[test]
fn a_shift_is_removed_when_its_left_rows_expire_or_are_retracted() {
    let hand = Arc::new(AtomicI64::new(0));
    let mut subtasks = shifted_key(&ttls(&hand), &mut Folded::default());
    hand.store(1000, Ordering::Relaxed);
    assert_eq!((subtasks.shifts_kept(), subtasks.rows_kept()), (0, 0));

    let [_, right_ttl] = ttls(&hand);
    let mut folded = Folded::default();
    let mut subtasks = shifted_key(&[StateTtl::default(), right_ttl], &mut folded).rescale(1, false);
    subtasks.process(0, &batch(0).into_iter().map(|row| (RowOp::Delete, row)).collect::<Vec<_>>(), &mut folded);
    assert_eq!((subtasks.shifts_kept(), folded.rows.len()), (0, 0));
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
    #![proptest_config(ProptestConfig { cases: sized(12, 48), ..ProptestConfig::default() })]

    #[test]
    fn a_left_row_of_a_hot_key_expires_one_ttl_after_its_last_match(
        steps in prop::collection::vec((0i64..400, 0i64..1300, any::<bool>(), prop::bool::weighted(0.1)), 30),
        has_right_updates: bool,
    ) {
        let hand = Arc::new(AtomicI64::new(0));
        let [left_ttl, _] = ttls(&hand);
        let mut folded = Folded::default();
        let mut subtasks = hot_key(has_right_updates, less(), &[left_ttl, StateTtl::default()], &mut folded);
        let mut right: Vec<i64> = (0..BATCHES * BATCH_ROWS).collect();
        // The value of each left row, and the slice of its last match.
        let mut left: Vec<(i64, i64)> = (0..26).map(|row| (row * 50, 0)).collect();
        subtasks.process(0, &inserts(left.iter().map(|(n, _)| plain(1, *n))), &mut folded);
        for (elapsed_ms, value, retracts, restores) in steps {
            let slice = (hand.fetch_add(elapsed_ms, Ordering::Relaxed) + elapsed_ms) / 100;
            left.retain(|(_, written)| written + 8 >= slice);
            let (op, n) = if retracts && has_right_updates {
                (RowOp::Delete, right.swap_remove(value as usize % right.len()))
            } else {
                right.push(value);
                (RowOp::Insert, value)
            };
            subtasks.process(1, &[(op, plain(1, n))], &mut folded);
            left.iter_mut().filter(|(value, _)| *value < n).for_each(|(_, written)| *written = slice);
            prop_assert_eq!(subtasks.rows_kept() as usize, left.len() + right.len());
            if restores {
                subtasks = subtasks.rescale(1, false);
            }
        }
    }

    #[test]
    fn without_a_condition_each_right_change_alters_the_counts_and_the_ttl_of_all_left_rows(
        steps in prop::collection::vec(
            (0i64..160, 0i64..12, 0i64..4, prop::collection::vec(any::<u8>(), 0..4), prop::bool::weighted(0.15)),
            60,
        ),
    ) {
        let hand = Arc::new(AtomicI64::new(0));
        let mut subtasks = Subtasks::with_ttl(spec(JoinKind::Semi, [true; 2], None, None), 1, &ttls(&hand));
        let mut folded = Folded::default();
        // The value, the match count and the slice of the last write of each stored left row.
        let mut left: Vec<(i64, usize, i64)> = Vec::new();
        // The value and the slice of each right row, including the expired ones.
        let mut right: Vec<(i64, i64)> = Vec::new();
        let mut expired_results = 0;
        for (step, (elapsed_ms, left_rows, right_rows, selectors, restores)) in (0..).zip(steps) {
            let slice = (hand.fetch_add(elapsed_ms, Ordering::Relaxed) + elapsed_ms) / 100;
            let is_alive = |written: i64| written + 8 >= slice;
            expired_results += left.extract_if(.., |row| !is_alive(row.2)).filter(|row| row.1 > 0).count();
            let values = |count: i64| (0..count).map(move |index| 100 * step + index);
            let matches = right.iter().filter(|row| is_alive(row.1)).count();
            left.extend(values(left_rows).map(|n| (n, matches, slice)));
            subtasks.process(0, &inserts(values(left_rows).map(|n| plain(1, n))), &mut folded);

            let mut changes = Vec::new();
            for selector in selectors.into_iter().take(right.len()) {
                changes.push((RowOp::Delete, plain(1, right.swap_remove(usize::from(selector) % right.len()).0)));
            }
            right.extend(values(right_rows).map(|n| (n, slice)));
            changes.extend(inserts(values(right_rows).map(|n| plain(1, n))));
            for (op, _) in &changes {
                let change = if *op == RowOp::Insert { 1 } else { -1 };
                left.iter_mut().for_each(|row| *row = (row.0, row.1.saturating_add_signed(change), slice));
            }
            subtasks.process(1, &changes, &mut folded);
            let stored_right_rows = right.iter().filter(|row| is_alive(row.1)).count();
            if !changes.is_empty() {
                left.iter_mut().filter(|row| row.1 == 0).for_each(|row| row.1 = stored_right_rows);
            }

            let results = left.iter().filter(|row| row.1 > 0).count() + expired_results;
            prop_assert_eq!(folded.rows.values().sum::<usize>(), results);
            prop_assert_eq!(subtasks.rows_kept() as usize, left.len() + stored_right_rows);
            if restores {
                subtasks = subtasks.rescale(1, step % 3 > 0);
            }
        }
    }

    #[test]
    fn results_are_exact_with_a_ttl_while_a_hot_key_loses_its_rows(
        rounds in prop::collection::vec((prop::collection::vec(any::<u16>(), 0..300), 0i64..40, any::<bool>()), 12),
        condition in 0usize..3,
    ) {
        let (condition, matches) = conditions()[condition].clone();
        let spec = spec(JoinKind::Semi, [true; 2], Some(condition.clone()), None);
        let hand = Arc::new(AtomicI64::new(0));
        let mut folded = Folded::default();
        let mut subtasks = hot_key(true, condition, &ttls(&hand), &mut folded);
        let mut right: Vec<Row> = (0..BATCHES).flat_map(batch).collect();
        let left: Vec<Row> = (0..12).map(|row| plain(1, row * 100)).collect();
        subtasks.process(0, &inserts(left.iter().cloned()), &mut folded);
        for (selectors, added, restores) in rounds {
            hand.fetch_add(60, Ordering::Relaxed);
            let mut changes = Vec::new();
            for (index, selector) in (0..).zip(selectors) {
                let removed = (!right.is_empty()).then(|| right.swap_remove(usize::from(selector) % right.len()));
                changes.extend(removed.map(|row| (RowOp::Delete, row)));
                if index < added {
                    right.push(plain(1, i64::from(selector % 1200)));
                    changes.extend(right.last().map(|row| (RowOp::Insert, row.clone())));
                }
            }
            subtasks.process(1, &changes, &mut folded);
            prop_assert_eq!(&folded.rows, &nested_loops(&spec, matches, [&left, &right]));
            if restores {
                subtasks = subtasks.rescale(1, true);
            }
        }
        subtasks.process(1, &right.into_iter().map(|row| (RowOp::Delete, row)).collect::<Vec<_>>(), &mut folded);
        prop_assert!(folded.rows.is_empty());
    }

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
