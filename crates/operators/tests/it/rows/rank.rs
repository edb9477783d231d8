//! Tests of Top-N, deduplication and window Top-N. If rows tie, the tests accept any result that is consistent with the
//! sort order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arrow::datatypes::{DataType, Field};
use proptest::prelude::*;
use weir_operators::clock::Clock;
use weir_operators::element::RowOp;
use weir_operators::rank::build;
use weir_operators::ttl::StateTtl;
use weir_state::columns::same;
use weir_state::schema::rank_tables;
use weir_testkit::size::sized;
use weir_types::graph::{RankFunction, RankSpec, RowChanges, SortColumn};

use super::harness::{
    Event, FLAG, Folded, ID, KEY, Live, PRICE, Row, Subtasks, TIME, WIDTH, batch_of, check_idle, compare, events,
    input_schema, orders, output_schema, sort, texts,
};

fn subtasks(spec: &RankSpec, p: usize) -> Subtasks {
    with_ttl(spec, p, StateTtl::default())
}

fn with_ttl(spec: &RankSpec, p: usize, ttl: StateTtl) -> Subtasks {
    let rank = spec.rank_column.then(|| Field::new("rank", DataType::Int64, false));
    let output = output_schema(rank);
    let of = spec.clone();
    Subtasks::new(move |range| build(&of, &input_schema(), output.clone(), range, &ttl).unwrap(), &spec.keys, p)
}

fn spec(order: Vec<SortColumn>, from: u64, to: Option<u64>) -> RankSpec {
    RankSpec {
        function: RankFunction::RowNumber,
        keys: vec![KEY],
        order,
        newest_first: false,
        from,
        to,
        rank_column: false,
        window_end: None,
        input: RowChanges::Inserts,
        update_before: true,
        at_end: false,
    }
}

fn folded(spec: &RankSpec) -> Folded {
    let mut key = spec.keys.clone();
    key.extend((spec.rank_column && !spec.is_single()).then_some(WIDTH));
    let upsert_key = spec.updates_places().then_some(key);
    // Without an upsert key, rows are only inserted and deleted.
    let update_before = spec.update_before || upsert_key.is_none();
    Folded { upsert_key, update_before, ..Folded::default() }
}

/// Returns the ranks of sorted rows.
fn ranks(spec: &RankSpec, rows: &[&Row]) -> Vec<u64> {
    let mut ranks: Vec<u64> = Vec::new();
    for index in 0..rows.len() {
        let tied = index > 0 && compare(&spec.order, rows[index - 1], rows[index]).is_eq();
        ranks.push(match (spec.function, ranks.last()) {
            (RankFunction::RowNumber, _) | (RankFunction::Rank, None) => index as u64 + 1,
            (RankFunction::Rank, Some(last)) => {
                if tied {
                    *last
                } else {
                    index as u64 + 1
                }
            }
            (RankFunction::DenseRank, last) => last.copied().unwrap_or(0) + u64::from(!tied),
        });
    }
    ranks
}

/// Checks that the output is a valid ranking of the current rows.
fn check(spec: &RankSpec, rows: BTreeMap<Option<i32>, Vec<&Row>>, found: &BTreeMap<Vec<String>, i64>) {
    let mut left = found.clone();
    for (key, mut rows) in rows {
        rows.sort_by(|a, b| compare(&spec.order, a, b));
        let texts = texts(&batch_of(&rows));
        let passes = |rank: &u64| *rank >= spec.from && spec.to.is_none_or(|to| *rank <= to);
        let ranked: Vec<(u64, &Row)> =
            ranks(spec, &rows).into_iter().zip(rows.iter().copied()).filter(|(rank, _)| passes(rank)).collect();
        // Each rank must hold a row that ties with the one that sorting puts there.
        let mut candidates: Vec<(&Row, Vec<String>)> = rows.iter().copied().zip(texts).collect();
        for (rank, expected) in ranked {
            let with_rank = |text: &[String]| {
                text.iter().cloned().chain(spec.rank_column.then(|| rank.to_string())).collect::<Vec<_>>()
            };
            let fits = |(row, text): &(&Row, Vec<String>)| {
                compare(&spec.order, row, expected).is_eq() && left.contains_key(&with_rank(text))
            };
            let at = candidates.iter().position(fits);
            let row = at.map(|at| candidates.remove(at));
            let row =
                row.unwrap_or_else(|| panic!("no row of key {key:?} has rank {rank} like {expected:?}: {found:?}"));
            let text = with_rank(&row.1);
            let count = left.get_mut(&text).unwrap();
            *count -= 1;
            if *count == 0 {
                left.remove(&text);
            }
        }
    }
    assert_eq!(left, BTreeMap::new(), "rows that should not pass");
}

fn run(spec: &RankSpec, events: &[Event]) {
    let mut subtasks = subtasks(spec, 2);
    let mut folded = folded(spec);
    let mut live = Live::default();
    for event in events {
        match event {
            Event::Batch(rows, dice) => {
                let changing = spec.input != RowChanges::Inserts;
                let changes = live.apply(rows, dice, changing, spec.input == RowChanges::Retracts);
                if !changes.is_empty() {
                    subtasks.process(&changes, &mut folded);
                }
            }
            Event::Watermark(_) => {}
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
        check(spec, live.by_key(), &folded.rows);
    }
}

fn specs() -> impl Strategy<Value = RankSpec> {
    let function = prop_oneof![
        3 => Just(RankFunction::RowNumber),
        1 => Just(RankFunction::Rank),
        1 => Just(RankFunction::DenseRank),
    ];
    let ranks = prop_oneof![
        4 => (1u64..5).prop_map(|to| (1, Some(to))),
        2 => (1u64..4, 0u64..3).prop_map(|(from, more)| (from, Some(from + more))),
        1 => Just((1, None)),
    ];
    (function, orders(), ranks, any::<bool>(), any::<bool>()).prop_map(
        |(function, order, (from, to), rank_column, update_before)| RankSpec {
            function,
            rank_column,
            update_before,
            ..spec(order, from, to)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(8, 32), ..ProptestConfig::default() })]

    #[test]
    fn ranks_are_correct_for_append_only_input(spec in specs(), events in events()) {
        run(&spec, &events);
    }

    #[test]
    fn ranks_are_correct_with_retractions(spec in specs(), events in events()) {
        run(&RankSpec { input: RowChanges::Retracts, ..spec }, &events);
    }

    #[test]
    fn ranks_follow_rows_that_are_updated_by_their_key(spec in specs(), events in events()) {
        run(&RankSpec { input: RowChanges::Upserts(vec![KEY, ID]), ..spec }, &events);
    }

    #[test]
    fn a_deduplication_keeps_the_first_or_the_last_row(
        order in orders(),
        newest_first in any::<bool>(),
        update_before in any::<bool>(),
        events in events(),
    ) {
        let spec = RankSpec { newest_first, update_before, ..spec(order, 1, Some(1)) };
        prop_assert!(spec.is_deduplicate());
        run(&spec, &events);
    }

    #[test]
    fn windows_emit_their_ranks_once_they_have_ended(spec in specs(), events in events()) {
        let spec = RankSpec { keys: vec![KEY, TIME], window_end: Some(TIME), order: vec![sort(PRICE, true)], ..spec };
        let mut subtasks = subtasks(&spec, 2);
        let mut live = Live::default();
        let mut late = 0;
        let mut folded = Folded { update_before: true, ..Folded::default() };
        let mut last = i64::MIN;
        for event in events {
            match event {
                Event::Batch(rows, _) if !rows.is_empty() => {
                    let changes = live.apply(&rows, &[], false, false);
                    subtasks.process(&changes, &mut folded);
                    prop_assert!(folded.emitted.is_empty());
                    let before = live.rows.len();
                    live.rows.retain(|row| row.time > last.saturating_add(1));
                    late += before - live.rows.len();
                }
                Event::Batch(..) => {}
                Event::Watermark(forward) => {
                    last = last.max(-1) + forward;
                    folded.rows.clear();
                    subtasks.advance(last, &mut folded);
                    let ended: Vec<Row> = live.rows.iter().filter(|row| row.time <= last + 1).cloned().collect();
                    live.rows.retain(|row| row.time > last + 1);
                    // Each window is a key of its own.
                    let mut windows: BTreeMap<(Option<i32>, i64), Vec<&Row>> = BTreeMap::new();
                    ended.iter().for_each(|row| windows.entry((row.key, row.time)).or_default().push(row));
                    let numbered = windows.into_values().enumerate().map(|(index, rows)| (Some(index as i32), rows));
                    check(&spec, numbered.collect(), &folded.rows);
                }
                Event::Checkpoint(completes) => subtasks.checkpoint(completes),
                Event::Restore(p, incremental) => {
                    late -= subtasks.late_rows() as usize;
                    subtasks = subtasks.rescale(p, incremental);
                }
            }
        }
        prop_assert_eq!(subtasks.late_rows(), late as u64);
        subtasks.advance(i64::MAX, &mut folded);
        prop_assert_eq!(subtasks.rows_kept(), 0, "no state is left");
    }

    #[test]
    fn state_is_empty_after_all_rows_are_retracted(rows in prop::collection::vec(super::harness::row(), 1..60)) {
        let spec = RankSpec { input: RowChanges::Retracts, ..spec(vec![sort(PRICE, true)], 1, Some(3)) };
        let mut subtasks = subtasks(&spec, 1);
        let mut folded = folded(&spec);
        let mut live = Live::default();
        let changes = live.apply(&rows, &[], false, false);
        changes.chunks(7).for_each(|batch| subtasks.process(batch, &mut folded));
        let back: Vec<(RowOp, Row)> = changes.into_iter().rev().map(|(_, row)| (RowOp::Delete, row)).collect();
        back.chunks(5).for_each(|batch| subtasks.process(batch, &mut folded));
        prop_assert_eq!(&folded.rows, &BTreeMap::new());
        prop_assert_eq!(subtasks.rows_kept(), 0);
    }
}

fn plain(price: i64, time: i64) -> Row {
    Row { id: 0, key: Some(1), price: Some(price), text: None, time, float: 0.0, flag: false }
}

fn inserts(rows: &[Row]) -> Vec<(RowOp, Row)> {
    rows.iter().map(|row| (RowOp::Insert, row.clone())).collect()
}

#[test]
fn ranked_windows_stay_closed_after_merging_subtasks_with_different_watermarks() {
    let spec = spec(vec![sort(PRICE, true)], 1, Some(2));
    let spec = RankSpec { keys: vec![KEY, TIME], window_end: Some(TIME), ..spec };
    check_idle(|| subtasks(&spec, 2));
}

#[test]
fn over_inserts_no_more_rows_are_kept_than_may_pass() {
    for (function, kept) in [(RankFunction::RowNumber, 3), (RankFunction::Rank, 5), (RankFunction::DenseRank, 6)] {
        let spec = RankSpec { function, ..spec(vec![sort(PRICE, true)], 1, Some(3)) };
        let mut subtasks = subtasks(&spec, 1);
        let mut folded = folded(&spec);
        // 9, 9, 8, 8, 8, 7 …
        for prices in [[1, 2, 3, 4], [9, 9, 8, 8], [2, 8, 7, 1]] {
            subtasks.process(&inserts(&prices.map(|price| plain(price, 0))), &mut folded);
        }
        assert_eq!(subtasks.rows_kept(), kept, "{function:?}");
    }
}

#[test]
fn timestamp_ties_keep_the_first_or_last_arrival() {
    for (descending, newest_first, price) in [(false, false, "1"), (true, true, "4")] {
        let spec = RankSpec { newest_first, ..spec(vec![sort(TIME, descending)], 1, Some(1)) };
        let mut subtasks = subtasks(&spec, 1);
        let mut folded = folded(&spec);
        subtasks.process(&inserts(&[plain(1, 5), plain(2, 5)]), &mut folded);
        subtasks.process(&inserts(&[plain(3, 5), plain(4, 5)]), &mut folded);
        let found: Vec<&str> = folded.rows.keys().map(|row| row[PRICE].as_str()).collect();
        assert_eq!(found, [price]);
    }
}

#[test]
fn newest_row_is_emitted_and_a_row_older_than_the_state_can_be_retracted() {
    let spec = RankSpec { newest_first: true, input: RowChanges::Retracts, ..spec(Vec::new(), 1, Some(1)) };
    let mut first = subtasks(&spec, 1);
    let mut folded = folded(&spec);
    for (changes, left) in [
        (vec![(RowOp::Insert, 1), (RowOp::Insert, 2)], "2"),
        // An older version is retracted late.
        (vec![(RowOp::Delete, 1)], "2"),
        (vec![(RowOp::Insert, 3)], "3"),
        (vec![(RowOp::UpdateBefore, 3)], "2"),
    ] {
        let changes: Vec<_> = changes.into_iter().map(|(op, price)| (op, plain(price, 0))).collect();
        first.process(&changes, &mut folded);
        let found: Vec<&str> = folded.rows.keys().map(|row| row[PRICE].as_str()).collect();
        assert_eq!(found, [left]);
    }
    let mut anew = subtasks(&spec, 1);
    anew.process(&[(RowOp::Delete, plain(2, 0)), (RowOp::Insert, plain(4, 0))], &mut folded);
    let found: Vec<&str> = folded.rows.keys().map(|row| row[PRICE].as_str()).collect();
    assert_eq!(found, ["4"]);
}

#[test]
fn a_key_emits_its_net_change_once_per_batch() {
    let spec = RankSpec { rank_column: true, update_before: false, ..spec(vec![sort(PRICE, true)], 1, Some(2)) };
    let mut subtasks = subtasks(&spec, 1);
    let mut folded = folded(&spec);
    subtasks.process(&inserts(&[plain(1, 0), plain(2, 0), plain(3, 0)]), &mut folded);
    let emitted = |folded: &Folded| -> Vec<(u8, String, String)> {
        let row = |(op, row): &(u8, Vec<String>)| (*op, row[PRICE].clone(), row[WIDTH].clone());
        folded.emitted.iter().map(row).collect()
    };
    let row = |op, price: &str, rank: &str| (op as u8, price.to_owned(), rank.to_owned());
    assert_eq!(emitted(&folded), [row(RowOp::Insert, "3", "1"), row(RowOp::Insert, "2", "2")]);
    subtasks.process(&inserts(&[plain(1, 0), plain(2, 0)]), &mut folded);
    assert_eq!(emitted(&folded), [], "nothing has changed");
    subtasks.process(&inserts(&[plain(4, 0), plain(5, 0), plain(4, 0)]), &mut folded);
    assert_eq!(emitted(&folded), [row(RowOp::UpdateAfter, "5", "1"), row(RowOp::UpdateAfter, "4", "2")]);
}

#[test]
fn long_lists_are_ranked_as_short_ones() {
    let spec = RankSpec { input: RowChanges::Retracts, ..spec(vec![sort(PRICE, false)], 700, Some(1300)) };
    let spec = RankSpec { keys: vec![FLAG], ..spec };
    let mut subtasks = subtasks(&spec, 1);
    let mut folded = folded(&spec);
    let mut live = Live::default();
    let rows: Vec<Row> = (0..3000).map(|index| plain(index * 7919 % 3001, 0)).collect();
    for (index, batch) in rows.chunks(500).enumerate() {
        let dice: Vec<u8> = (0..index as u8 * 40).map(|dice| dice | 1).collect();
        let changes = live.apply(batch, &dice, true, true);
        subtasks.process(&changes, &mut folded);
        check(&spec, live.by_key(), &folded.rows);
    }
    let mut subtasks = subtasks.rescale(2, true);
    subtasks.process(&live.apply(&[], &[1, 3, 5, 7], true, true), &mut folded);
    check(&spec, live.by_key(), &folded.rows);
}

#[test]
fn written_state_tables_match_the_restore_plan_schemas() {
    for to in [1, 3] {
        let spec = spec(vec![sort(PRICE, true)], 1, Some(to));
        let mut subtasks = subtasks(&spec, 1);
        subtasks.process(&inserts(&[plain(1, 0)]), &mut folded(&spec));
        let expected = rank_tables(&spec, &input_schema());
        let written = subtasks.schemas();
        assert_eq!(expected.len(), written.len());
        assert!(expected.iter().all(|(name, schema)| same(schema, &written[name])), "{expected:?} {written:?}");
    }
}

#[test]
fn state_that_is_not_written_for_its_time_to_live_is_forgotten_in_snapshots_too() {
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let top = spec(vec![sort(PRICE, true)], 1, Some(3));
    let retracts = RankSpec { input: RowChanges::Retracts, ..top.clone() };
    let upserts = RankSpec { input: RowChanges::Upserts(vec![KEY, ID]), ..top.clone() };
    for spec in [RankSpec { to: Some(1), ..top.clone() }, top, retracts, upserts] {
        let start = hand.load(Ordering::Relaxed);
        let mut subtasks = with_ttl(&spec, 1, ttl.clone());
        let mut live = Live::default();
        let mut process = |subtasks: &mut Subtasks, prices: &[i64]| {
            let rows: Vec<Row> = prices.iter().map(|price| plain(*price, 0)).collect();
            // Use a new collector, because downstream state expires as well.
            let mut folded = folded(&spec);
            subtasks.process(&live.apply(&rows, &[], false, false), &mut folded);
            folded.rows.keys().map(|row| row[PRICE].clone()).collect::<Vec<_>>()
        };
        process(&mut subtasks, &[9, 8]);
        subtasks.checkpoint(true);
        hand.store(start + 500, Ordering::Relaxed);
        assert_eq!(process(&mut subtasks, &[7, 7, 7]), if spec.is_single() { vec![] } else { vec!["7".to_owned()] });
        hand.store(start + 950, Ordering::Relaxed);
        let mut subtasks = subtasks.rescale(2, true);
        // With append-only input, the higher-priced rows have expired, and only one of the others was kept. With changes, each
        // write has renewed the whole result.
        let expected: &[&str] = if spec.input == RowChanges::Inserts { &["5"] } else { &[] };
        assert_eq!(process(&mut subtasks, &[5]), expected, "{spec:?}");
        hand.store(start + 1450, Ordering::Relaxed);
        let expected: &[&str] = if spec.input == RowChanges::Inserts && !spec.is_single() { &["4"] } else { &[] };
        assert_eq!(process(&mut subtasks, &[4]), expected, "{spec:?}");
        hand.store(start + 10_000, Ordering::Relaxed);
        assert_eq!(subtasks.rows_kept(), 0);
    }
}
