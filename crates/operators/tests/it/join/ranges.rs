//! Tests of joins with range predicates, on keys that have enough rows to be indexed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arrow::datatypes::DataType;
use datafusion::logical_expr::{Expr, cast, ident, lit, when};
use proptest::prelude::*;
use weir_operators::clock::Clock;
use weir_operators::element::RowOp;
use weir_operators::ttl::StateTtl;
use weir_testkit::size::sized;
use weir_types::graph::{JoinKind, JoinSpec};

use super::subtasks::{Folded, Row, Subtasks, inserts, keyless, less, nested_loops, plain, spec, update};

type Matches = fn(&Row, &Row) -> bool;

fn n(side: &str) -> Expr {
    ident(format!("{side}.n"))
}

fn ts(side: &str) -> Expr {
    cast(ident(format!("{side}.ts")), DataType::Int64)
}

fn within() -> Expr {
    n("left").between(n("right"), n("right") + ts("right"))
}

fn band() -> Expr {
    n("left").gt_eq(n("right") - lit(2_i64)).and((n("right") + lit(2_i64)).gt(n("left")))
}

/// `left.n > 12 / right.n`, for right rows of which it can be computed.
fn guarded(guard: Expr) -> Expr {
    when(guard.is_not_true(), lit(false)).otherwise(n("left").gt(lit(12_i64) / n("right"))).unwrap()
}

fn either_equal() -> Expr {
    n("left").eq(n("right")).or(ts("left").eq(ts("right")))
}

fn conditions() -> Vec<(Expr, Matches)> {
    let float = |expr| cast(expr, DataType::Float64);
    let decimal = |expr, digits| cast(expr, DataType::Decimal128(digits, 2));
    vec![
        (less(), |l, r| l.n < r.n),
        (within(), |l, r| r.ts.is_some_and(|ts| (r.n..=r.n + ts).contains(&l.n))),
        (band(), |l, r| l.n >= r.n - 2 && l.n < r.n + 2),
        (n("left").lt(n("right") + ts("right")).and(n("right").lt_eq(n("left") + ts("left"))), |l, r| {
            l.ts.zip(r.ts).is_some_and(|(l_ts, r_ts)| l.n < r.n + r_ts && r.n <= l.n + l_ts)
        }),
        (ident("left.text").gt(ident("right.text")).and(ts("left").eq(ts("right"))), |l, r| {
            r.text.is_some() && l.text > r.text && l.ts.is_some() && l.ts == r.ts
        }),
        (guarded(n("right").not_eq(lit(0_i64))), |l, r| r.n != 0 && l.n > 12 / r.n),
        // Infinities, NaN and both zeros.
        ((float(ts("left")) / float(n("left"))).gt_eq(float(n("right"))), |l, r| {
            l.ts.is_some_and(|ts| ts as f64 / l.n as f64 >= r.n as f64)
        }),
        (
            decimal(n("left"), 30)
                .lt_eq(decimal(n("right"), 30))
                .and(decimal(ts("left"), 9).gt(decimal(n("right"), 9))),
            |l, r| l.n <= r.n && l.ts.is_some_and(|ts| ts > r.n),
        ),
        (either_equal(), |l, r| l.n == r.n || (l.ts.is_some() && l.ts == r.ts)),
        (n("left").in_list(vec![n("right"), ts("right")], false), |l, r| l.n == r.n || Some(l.n) == r.ts),
        (band().or(ident("left.text").eq(ident("right.text")).and(less())), |l, r| {
            (l.n >= r.n - 2 && l.n < r.n + 2) || (l.text.is_some() && l.text == r.text && l.n < r.n)
        }),
        (when(less().is_true(), lit(true)).otherwise(either_equal()).unwrap(), |l, r| {
            l.n <= r.n || (l.ts.is_some() && l.ts == r.ts)
        }),
        ((float(ts("left")) / float(n("left"))).eq(float(ts("right")) / float(n("right"))).or(less()), |l, r| {
            l.n < r.n || l.ts.zip(r.ts).is_some_and(|(l_ts, r_ts)| l_ts as f64 / l.n as f64 == r_ts as f64 / r.n as f64)
        }),
    ]
}

fn row() -> impl Strategy<Value = Row> {
    let key = prop_oneof![30 => Just(Some(1)), 1 => Just(Some(2)), 1 => Just(None)];
    let text = prop::option::weighted(0.9, "one long start [aä]{0,2}");
    (key, -9i64..9, text, prop::option::weighted(0.9, 0i64..4)).prop_map(|(key, n, text, ts)| Row { key, n, text, ts })
}

/// A new row, and random numbers that choose whether it replaces a row, which one, and which values it keeps.
type Change = (Row, u8, u8);

fn apply(changes: &[Change], retracting: bool, there: &mut Vec<Row>) -> Vec<(RowOp, Row)> {
    let mut batch = Vec::new();
    for (row, what, which) in changes {
        let mut new = row.clone();
        if retracting && *what < 6 && !there.is_empty() {
            let old = there.swap_remove(usize::from(*which) % there.len());
            batch.push((RowOp::Delete, old.clone()));
            new = match what {
                0 => continue,
                1 => old,
                2 | 3 => Row { n: row.n, ..old },
                4 => Row { n: row.n, ts: row.ts, ..old },
                _ => new,
            };
        }
        batch.push((RowOp::Insert, new.clone()));
        there.push(new);
    }
    batch
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(4, 8), ..ProptestConfig::default() })]

    #[test]
    fn searched_rows_are_those_that_nested_loops_find(
        first in prop::array::uniform2(prop::collection::vec(row(), 76)),
        batches in prop::collection::vec((0usize..2, prop::collection::vec((row(), 0u8..7, any::<u8>()), 1..20)), 8),
        shapes in prop::collection::vec((prop::sample::select(JoinKind::ALL.to_vec()), 0usize..4, 0u8..8, any::<bool>()), conditions().len()),
    ) {
        for ((condition, matches), (kind, output, retracting, keyed)) in conditions().into_iter().zip(shapes) {
            let retracting = [retracting != 0, retracting != 1];
            let mut output = [vec![1, 5], vec![2, 5], vec![1], vec![0, 6]][output].clone();
            output.retain(|column| !kind.is_filter() || *column < 4);
            let spec = JoinSpec { output, ..spec(kind, retracting, Some(condition), None) };
            let spec = if keyed { spec } else { keyless(spec) };
            let mut subtasks = Subtasks::new(spec.clone(), 1);
            let mut folded = Folded::default();
            let mut live = first.clone();
            (0..2).for_each(|input| subtasks.process(input, &inserts(live[input].iter().cloned()), &mut folded));
            for (number, (input, changes)) in batches.iter().enumerate() {
                if number == 5 {
                    subtasks = subtasks.rescale(if keyed { 2 } else { 1 }, true);
                }
                subtasks.process(*input, &apply(changes, retracting[*input], &mut live[*input]), &mut folded);
            }
            prop_assert_eq!(&folded.rows, &nested_loops(&spec, matches, [&live[0], &live[1]]), "{:?}", spec);
        }
    }
}

#[test]
fn pairs_that_are_compared_grow_with_the_result_and_not_with_the_square_of_the_rows() {
    let neighbours = n("left").eq(n("right")).or(n("left").eq(n("right") + lit(1_i64)));
    for (condition, each) in [(within(), 3), (band(), 4), (neighbours, 2)] {
        for rows in [500, 2_000] {
            let spec = JoinSpec {
                output: vec![1],
                ..keyless(spec(JoinKind::Inner, [true; 2], Some(condition.clone()), None))
            };
            let mut subtasks = Subtasks::new(spec, 1);
            let mut folded = Folded::default();
            let all: Vec<Row> = (0..rows).map(|n| Row { ts: Some(2), ..plain(1, n * 7919 % rows) }).collect();
            for some in all.chunks(100) {
                (0..2).for_each(|input| subtasks.process(input, &inserts(some.iter().cloned()), &mut folded));
            }
            let found = folded.changes as u64;
            assert!((each * rows as u64 - 4..each * rows as u64).contains(&found), "{found}");
            // The first rows of each input are compared with all 100 stored rows.
            assert!(subtasks.compared_pairs() <= found + 2 * 8 * 100, "{}", subtasks.compared_pairs());
        }
    }
}

#[test]
fn a_search_that_finds_more_than_a_batch_is_emitted_in_steps() {
    let spec = JoinSpec { output: vec![5], ..spec(JoinKind::Right, [false; 2], Some(less()), None) };
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(0, &inserts((0..9_000).map(|n| plain(1, n))), &mut folded);
    subtasks.process(1, &inserts([0; 8].into_iter().chain([8_500, 0, 3]).map(|n| plain(1, n))), &mut folded);
    assert_eq!(folded.rows.into_values().collect::<Vec<_>>(), [9, 3, 8_500]);
    assert_eq!(subtasks.compared_pairs(), 8 * 9_000 + 8_503);
}

#[test]
fn only_keys_with_many_rows_that_are_often_asked_for_take_more_memory() {
    let bytes = |condition: Expr, rows_per_key: i64, probes: i64| {
        let spec = spec(JoinKind::Inner, [true; 2], Some(condition), None);
        let mut subtasks = Subtasks::new(spec, 1);
        let mut folded = Folded::default();
        let rows = || (0..1_000).map(|n| plain(n / rows_per_key, n));
        subtasks.process(1, &inserts(rows()), &mut folded);
        subtasks.process(0, &inserts((0..probes).map(|n| plain(0, n))), &mut folded);
        let full = subtasks.state_bytes();
        subtasks.process(1, &rows().map(|row| (RowOp::Delete, row)).collect::<Vec<_>>(), &mut folded);
        [full, subtasks.state_bytes()]
    };
    let more = |rows_per_key, probes| {
        let [ranged, other] =
            [less(), !n("left").gt_eq(n("right"))].map(|condition| bytes(condition, rows_per_key, probes));
        [ranged[0] - other[0], ranged[1] - other[1]]
    };
    assert_eq!(more(50, 20), [0, 0]);
    assert!(more(1_000, 7)[0] < 100);
    let [full, empty] = more(1_000, 8);
    assert!((40_000..80_000).contains(&full) && empty < 1_000, "{full} {empty}");
}

#[test]
#[should_panic(expected = "could not evaluate")]
fn a_row_that_the_condition_fails_for_is_not_passed_over() {
    let spec = spec(JoinKind::Inner, [false; 2], Some(guarded(ts("left").is_not_null())), None);
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(1, &inserts((0..100).map(|n| plain(1, n))), &mut folded);
    let harmless = || subtasks.process(0, &inserts((0..20).map(|n| plain(1, -n))), &mut folded);
    if std::panic::catch_unwind(std::panic::AssertUnwindSafe(harmless)).is_ok() {
        subtasks.process(0, &inserts([Row { ts: Some(0), ..plain(1, -5) }].into_iter()), &mut folded);
    }
}

#[test]
fn rows_whose_time_is_over_leave_the_index() {
    let hand = Arc::new(AtomicI64::new(0));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let spec = JoinSpec { output: vec![1], ..spec(JoinKind::Inner, [false, true], Some(band()), None) };
    let mut subtasks = Subtasks::with_ttl(spec, 1, &[ttl, StateTtl::default()]);
    let mut folded = Folded::default();
    for (time, first) in [(0, 0), (600, 1)] {
        hand.store(time, Ordering::Relaxed);
        subtasks.process(0, &inserts((0..100).map(|n| plain(1, 2 * n + first))), &mut folded);
        subtasks.process(1, &inserts((0..10).map(|_| plain(1, -100))), &mut folded);
    }
    hand.store(1_200, Ordering::Relaxed);
    // These rows reuse the slots of the even rows.
    subtasks.process(0, &inserts((0..100).map(|n| plain(1, 1_000 + n))), &mut folded);
    let compared = subtasks.compared_pairs();
    subtasks.process(1, &update(plain(1, -100), plain(1, 50)), &mut folded);
    assert_eq!(folded.rows.into_keys().flatten().collect::<Vec<_>>(), ["49", "51"]);
    assert_eq!(subtasks.compared_pairs() - compared, 4);
}
