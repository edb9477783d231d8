//! Tests of joins that are bounded by event time. Their output is append-only, and a row is removed when no match can
//! arrive.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, ident, lit};
use proptest::prelude::*;
use weir_operators::element::RowOp;
use weir_testkit::size::sized;
use weir_types::graph::{JoinKind, JoinSpec, TimeBounds};

use super::subtasks::{Folded, Row, Subtasks, spec, text_of};

/// Returns the condition that `right.ts` is between `lower` and `upper` ms after `left.ts`.
fn within(lower: i64, upper: i64) -> Expr {
    let ms = |ms| lit(ScalarValue::DurationMillisecond(Some(ms)));
    ident("right.ts").between(ident("left.ts") + ms(lower), ident("left.ts") + ms(upper))
}

fn at(key: i64, ts: i64) -> Row {
    Row { key: Some(key), n: ts, text: None, ts: Some(ts) }
}

fn inserts(rows: &[Row]) -> Vec<(RowOp, Row)> {
    rows.iter().map(|row| (RowOp::Insert, row.clone())).collect()
}

fn joined(
    kind: JoinKind,
    matches: &dyn Fn(&Row, &Row) -> bool,
    [left, right]: [&[Row]; 2],
) -> BTreeMap<Vec<String>, usize> {
    let mut result = BTreeMap::new();
    let mut add = |row: Vec<String>| *result.entry(row).or_default() += 1;
    for l in left {
        let partners: Vec<&Row> = right.iter().filter(|r| matches(l, r)).collect();
        match (kind, partners.is_empty()) {
            (JoinKind::Semi, false) | (JoinKind::Anti, true) => add(text_of(Some(l))),
            (JoinKind::Semi, true) | (JoinKind::Anti, false) => {}
            (JoinKind::Left | JoinKind::Full, true) => add([text_of(Some(l)), text_of(None)].concat()),
            _ => partners.iter().for_each(|r| add([text_of(Some(l)), text_of(Some(r))].concat())),
        }
    }
    if kind.pads(1) {
        let alone = right.iter().filter(|r| !left.iter().any(|l| matches(l, r)));
        alone.for_each(|r| add([text_of(None), text_of(Some(r))].concat()));
    }
    result
}

#[derive(Clone, Debug)]
enum Event {
    Batch(usize, Vec<(i64, i64)>),
    /// Advances the watermark as far as possible without making future rows late.
    Watermark,
    Restore(usize, bool),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        6 => (0usize..2, prop::collection::vec((0i64..3, 0i64..40), 1..8)).prop_map(|(input, rows)| Event::Batch(input, rows)),
        3 => Just(Event::Watermark),
        1 => (1usize..4, any::<bool>()).prop_map(|(p, incremental)| Event::Restore(p, incremental)),
    ];
    prop::collection::vec(event, 1..30)
}

/// Checks a time-bounded join. Timestamps advance with every batch, and no row is late.
fn check(kind: JoinKind, bounds: TimeBounds, events: &[Event]) {
    check_with_deferral(kind, bounds, events, false);
}

/// If `defers`, the join matches rows at the end of their window from its first restore on.
fn check_with_deferral(kind: JoinKind, bounds: TimeBounds, events: &[Event], defers: bool) {
    let interval = match bounds {
        TimeBounds::Interval { lower_ms, upper_ms, .. } => Some((lower_ms, upper_ms)),
        TimeBounds::Window { .. } | TimeBounds::Version { .. } | TimeBounds::Until { .. } => None,
    };
    let condition = match interval {
        Some((lower, upper)) => within(lower, upper),
        None => ident("left.ts").eq(ident("right.ts")),
    };
    let mut subtasks =
        Subtasks::new(spec(kind, [false; 2], Some(condition), Some(bounds)), 2).matching_at_window_end(defers);
    let mut folded = Folded::default();
    let mut all = [Vec::new(), Vec::new()];
    let mut passed = i64::MIN;
    for (step, event) in (0i64..).zip(events) {
        let before = passed;
        match event {
            Event::Batch(input, rows) => {
                let rows: Vec<Row> = rows.iter().map(|(key, ts)| at(*key, (step * 10 + ts) / 10 * 10)).collect();
                subtasks.process(*input, &inserts(&rows), &mut folded);
                all[*input].extend(rows);
            }
            Event::Watermark => {
                let watermark = step * 10 - 1;
                subtasks.advance(watermark, &mut folded);
                passed = watermark - subtasks.delay_ms();
            }
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
        if interval.is_some() {
            assert!(
                folded.earliest_ts.take().is_none_or(|ts| ts > before),
                "rows are later than event time behind the join"
            );
        }
    }
    subtasks.advance(i64::MAX, &mut folded);
    let matches = |l: &Row, r: &Row| {
        let distance = r.ts.unwrap() - l.ts.unwrap();
        l.key == r.key && interval.map_or(distance == 0, |(lower, upper)| (lower..=upper).contains(&distance))
    };
    assert_eq!(folded.rows, joined(kind, &matches, [&all[0], &all[1]]));
    assert_eq!((folded.retractions, subtasks.rows_kept(), subtasks.late_rows()), (0, 0, 0));
}

/// Returns the latest right row with the same key that is not later than `left`. The last arrival wins ties.
fn version<'a>(left: &Row, right: &'a [Row]) -> Option<&'a Row> {
    right.iter().filter(|row| row.key == left.key && row.ts <= left.ts).max_by_key(|row| row.ts)
}

fn check_versions(kind: JoinKind, events: &[Event]) {
    let bounds = TimeBounds::Version { times: [3, 3] };
    let mut subtasks = Subtasks::new(spec(kind, [false; 2], None, Some(bounds)), 2);
    let mut folded = Folded::default();
    let mut all = [Vec::new(), Vec::new()];
    for (step, event) in (0i64..).zip(events) {
        match event {
            Event::Batch(input, rows) => {
                // `n` distinguishes rows with equal timestamps.
                let numbered = rows.iter().zip(0..).map(|((key, ts), n)| Row { n, ..at(*key, step * 10 + ts / 5) });
                let rows: Vec<Row> = numbered.collect();
                subtasks.process(*input, &inserts(&rows), &mut folded);
                all[*input].extend(rows);
            }
            Event::Watermark => subtasks.advance(step * 10 - 1, &mut folded),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
    }
    subtasks.advance(i64::MAX, &mut folded);
    let [left, right] = &all;
    let mut expected = BTreeMap::new();
    for row in left {
        let version = version(row, right);
        if version.is_some() || kind == JoinKind::Left {
            *expected.entry([text_of(Some(row)), text_of(version)].concat()).or_default() += 1;
        }
    }
    assert_eq!(folded.rows, expected);
    let keys: BTreeSet<_> = right.iter().map(|row| row.key).collect();
    assert_eq!((folded.retractions, subtasks.rows_kept()), (0, keys.len() as u64), "one version of each key is left");
}

/// Like `check_versions`, but versions can be deleted and left rows retracted.
fn check_changing_versions(kind: JoinKind, events: &[Event]) {
    let bounds = TimeBounds::Version { times: [3, 3] };
    let mut subtasks = Subtasks::new(spec(kind, [true; 2], None, Some(bounds)), 2);
    let mut folded = Folded::default();
    let mut left = Vec::<Row>::new();
    let mut right = Vec::<(Row, bool)>::new();
    for (step, event) in (0i64..).zip(events) {
        match event {
            Event::Batch(input, rows) => {
                let mut changes = Vec::new();
                for ((key, ts), n) in rows.iter().zip(0..) {
                    let row = Row { n, ..at(*key, step * 10 + ts / 5) };
                    if *input == 1 {
                        let ends = ts % 3 == 0;
                        changes.push((if ends { RowOp::Delete } else { RowOp::UpdateAfter }, row.clone()));
                        right.push((row, ends));
                        continue;
                    }
                    if ts % 3 == 0 && !left.is_empty() {
                        changes.push((RowOp::UpdateBefore, left.swap_remove(*ts as usize % left.len())));
                    }
                    changes.push((RowOp::Insert, row.clone()));
                    left.push(row);
                }
                subtasks.process(*input, &changes, &mut folded);
            }
            Event::Watermark => subtasks.advance(step * 10 - 1, &mut folded),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
    }
    subtasks.advance(i64::MAX, &mut folded);
    let mut expected = BTreeMap::new();
    for row in &left {
        let known = right.iter().filter(|(version, _)| version.key == row.key && version.ts <= row.ts);
        let version = known.max_by_key(|(version, _)| version.ts).filter(|(_, ends)| !ends).map(|(version, _)| version);
        if version.is_some() || kind == JoinKind::Left {
            *expected.entry([text_of(Some(row)), text_of(version)].concat()).or_default() += 1;
        }
    }
    assert_eq!(folded.rows, expected);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(10, 40), ..ProptestConfig::default() })]

    #[test]
    fn intervals_join_as_all_rows_at_once_would(
        events in events(),
        kind in prop::sample::select(JoinKind::ALL.to_vec()),
        lower in -50i64..30,
        span in 0i64..400,
    ) {
        check(kind, TimeBounds::Interval { times: [3, 3], lower_ms: lower, upper_ms: lower + span }, &events);
    }

    #[test]
    fn windows_join_as_all_rows_at_once_would(events in events(), kind in prop::sample::select(JoinKind::ALL.to_vec())) {
        check(kind, TimeBounds::Window { ends: [3, 3] }, &events);
    }

    #[test]
    fn each_pair_is_emitted_once_if_matching_moves_to_the_window_end(events in events()) {
        for kind in JoinKind::ALL {
            check_with_deferral(kind, TimeBounds::Window { ends: [3, 3] }, &events, true);
        }
    }

    #[test]
    fn rows_are_evicted_once_all_possible_matches_have_arrived(events in events(), lower in -50i64..30, span in 0i64..60) {
        let upper = lower + span;
        let bounds = TimeBounds::Until { times: [3, 3], waits_ms: [Some(upper), None] };
        let spec = spec(JoinKind::Inner, [false; 2], Some(within(lower, upper)), Some(bounds));
        let mut subtasks = Subtasks::new(spec, 2);
        let mut folded = Folded::default();
        let mut all = [Vec::new(), Vec::new()];
        let mut passed = 0;
        subtasks.advance(passed, &mut folded);
        for (step, event) in (0i64..).zip(&events) {
            match event {
                Event::Batch(input, rows) => {
                    // Left rows may be late, right ones never are.
                    let earliest = if *input == 0 { passed - 30 } else { passed + 1 };
                    let rows: Vec<Row> = rows.iter().map(|(key, ts)| at(*key, earliest + ts)).collect();
                    subtasks.process(*input, &inserts(&rows), &mut folded);
                    all[*input].extend(rows);
                }
                Event::Watermark => {
                    passed = step * 10;
                    subtasks.advance(passed, &mut folded);
                }
                Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
            }
        }
        subtasks.advance(i64::MAX, &mut folded);
        let [left, right] = &all;
        let matches = |l: &Row, r: &Row| {
            l.key == r.key && (lower..=upper).contains(&(r.ts.unwrap() - l.ts.unwrap()))
        };
        prop_assert_eq!(folded.rows, joined(JoinKind::Inner, &matches, [left, right]));
        let kept = left.iter().filter(|row| row.ts.unwrap() + upper >= passed).count() + right.len();
        prop_assert_eq!((folded.retractions, subtasks.rows_kept()), (0, kept as u64));
    }

    #[test]
    fn rows_join_the_version_of_their_time(
        events in events(),
        kind in prop::sample::select(vec![JoinKind::Inner, JoinKind::Left]),
    ) {
        check_versions(kind, &events);
    }

    #[test]
    fn rows_that_change_join_the_version_of_their_time_if_it_has_not_ended(
        events in events(),
        kind in prop::sample::select(vec![JoinKind::Inner, JoinKind::Left]),
    ) {
        check_changing_versions(kind, &events);
    }
}

#[test]
fn nothing_is_kept_of_a_key_whose_version_has_ended() {
    let bounds = TimeBounds::Version { times: [3, 3] };
    let spec = spec(JoinKind::Left, [false, true], None, Some(bounds));
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(1, &[(RowOp::Insert, at(1, 10)), (RowOp::Delete, at(1, 20))], &mut folded);
    subtasks.process(0, &inserts(&[at(1, 15), at(1, 20)]), &mut folded);
    subtasks.advance(19, &mut folded);
    assert_eq!((folded.rows.len(), subtasks.rows_kept()), (1, 3));
    subtasks.advance(20, &mut folded);
    let rows = [(15, Some(at(1, 10))), (20, None)].map(|(ts, version)| (ts, text_of(version.as_ref())));
    assert!(folded.rows.keys().eq(&rows.map(|(ts, version)| [text_of(Some(&at(1, ts))), version].concat())));
    assert_eq!(subtasks.rows_kept(), 0);
}

#[test]
fn version_is_kept_after_an_earlier_late_version_is_evicted() {
    let bounds = TimeBounds::Version { times: [3, 3] };
    let spec = spec(JoinKind::Inner, [false; 2], None, Some(bounds));
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(1, &inserts(&[at(1, 70), at(1, 100)]), &mut folded);
    folded.passed = Some(100);
    subtasks.process(1, &inserts(&[at(1, 50)]), &mut folded);
    folded.passed = None;
    subtasks.advance(80, &mut folded);
    // This version is stored where the late one was.
    subtasks.process(1, &inserts(&[at(1, 150)]), &mut folded);
    subtasks.advance(100, &mut folded);
    subtasks.process(0, &inserts(&[at(1, 120)]), &mut folded);
    subtasks.advance(120, &mut folded);
    assert!(folded.rows.keys().eq([&[text_of(Some(&at(1, 120))), text_of(Some(&at(1, 100)))].concat()]));
}

#[test]
fn late_row_is_retracted_with_the_version_it_was_joined_with() {
    let bounds = TimeBounds::Version { times: [3, 3] };
    let spec = spec(JoinKind::Left, [true, false], None, Some(bounds));
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(1, &inserts(&[at(1, 5), at(1, 15)]), &mut folded);
    subtasks.advance(20, &mut folded);
    folded.passed = Some(20);
    subtasks.process(0, &inserts(&[at(1, 10)]), &mut folded);
    subtasks.advance(21, &mut folded);
    assert!(folded.rows.keys().eq([&[text_of(Some(&at(1, 10))), text_of(Some(&at(1, 5)))].concat()]));
    subtasks.process(0, &[(RowOp::Delete, at(1, 10))], &mut folded);
    assert!(folded.rows.is_empty());
}

#[test]
fn retraction_ignores_a_version_that_arrived_too_late_for_the_row() {
    let bounds = TimeBounds::Version { times: [3, 3] };
    // The version is late in its own partition, or the partition was idle. The job is restored from a checkpoint, from
    // a savepoint, or not at all.
    for (passed, restore) in [(Some(20), Some(true)), (Some(20), Some(false)), (None, None), (None, Some(true))] {
        let spec = spec(JoinKind::Left, [true, false], None, Some(bounds));
        let mut subtasks = Subtasks::new(spec, 1);
        let mut folded = Folded::default();
        subtasks.process(1, &inserts(&[at(1, 5)]), &mut folded);
        subtasks.process(0, &inserts(&[at(1, 15), at(1, 25)]), &mut folded);
        subtasks.advance(20, &mut folded);
        subtasks.checkpoint(true);
        folded.passed = passed;
        subtasks.process(1, &inserts(&[at(1, 10)]), &mut folded);
        folded.passed = None;
        if let Some(incremental) = restore {
            subtasks = subtasks.rescale(2, incremental).rescale(1, incremental);
        }
        subtasks.advance(30, &mut folded);
        subtasks.process(0, &[(RowOp::Delete, at(1, 15))], &mut folded);
        assert!(folded.rows.keys().eq([&[text_of(Some(&at(1, 25))), text_of(Some(&at(1, 10)))].concat()]));
    }
}

#[test]
fn buffered_late_row_joins_the_same_way_after_a_restore() {
    let joined = |restores: bool| {
        let spec = spec(JoinKind::Left, [false; 2], None, Some(TimeBounds::Version { times: [3, 3] }));
        let mut subtasks = Subtasks::new(spec, 1);
        let mut folded = Folded::default();
        subtasks.process(1, &inserts(&[at(1, 5), at(1, 15)]), &mut folded);
        folded.passed = Some(20);
        subtasks.process(0, &inserts(&[at(1, 10)]), &mut folded);
        if restores {
            subtasks = subtasks.rescale(2, true);
        }
        subtasks.advance(30, &mut folded);
        folded.rows.into_keys().collect::<Vec<_>>()
    };
    assert_eq!([joined(false), joined(true)], [(); 2].map(|()| [[text_of(Some(&at(1, 10))), text_of(None)].concat()]));
}

#[test]
fn row_is_kept_only_until_its_last_possible_match() {
    let bounds = TimeBounds::Interval { times: [3, 3], lower_ms: 0, upper_ms: 10 };
    let spec = spec(JoinKind::Left, [false; 2], Some(within(0, 10)), Some(bounds));
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    subtasks.process(0, &inserts(&[at(1, 100)]), &mut folded);
    subtasks.advance(110, &mut folded);
    assert_eq!((folded.rows.len(), subtasks.rows_kept()), (0, 1));
    subtasks.advance(111, &mut folded);
    assert_eq!(folded.rows.keys().next(), Some(&[text_of(Some(&at(1, 100))), text_of(None)].concat()));
    assert_eq!(subtasks.rows_kept(), 0);
    // A row that is too late to match is emitted immediately.
    subtasks.process(0, &inserts(&[at(1, 90)]), &mut folded);
    assert_eq!((folded.rows.len(), subtasks.rows_kept()), (2, 0));
}

#[test]
fn expiring_rows_fill_batches_regardless_of_earlier_state_size() {
    let spec = spec(JoinKind::Left, [false; 2], None, Some(TimeBounds::Window { ends: [3, 3] }));
    let mut subtasks = Subtasks::new(spec, 1);
    let mut folded = Folded::default();
    for (end, rows) in [(100, 100_000), (200, 4_000)] {
        let before = folded.batches;
        subtasks.process(0, &inserts(&vec![at(1, end); rows]), &mut folded);
        subtasks.advance(end, &mut folded);
        assert_eq!(folded.batches - before, rows.div_ceil(8192));
    }
}

#[test]
fn matches_and_null_keys_wait_for_the_window_end_and_are_emitted_in_steps() {
    let window = spec(JoinKind::Full, [false; 2], None, Some(TimeBounds::Window { ends: [3, 3] }));
    let mut subtasks = Subtasks::new(JoinSpec { matches_at_window_end: true, ..window }, 2);
    let mut folded = Folded::default();
    let numbered = (0..150).map(|n| Row { n, ..at(1, 100) });
    let rows: Vec<Row> = numbered.chain([Row { key: None, ..at(1, 100) }]).collect();
    subtasks.process(0, &inserts(&rows), &mut folded);
    subtasks = subtasks.rescale(1, true);
    subtasks.process(1, &inserts(&rows), &mut folded);
    subtasks.advance(98, &mut folded);
    assert_eq!(folded.changes, 0);
    subtasks.advance(99, &mut folded);
    assert_eq!(folded.rows, joined(JoinKind::Full, &|l, r| l.key.is_some() && l.key == r.key, [&rows, &rows]));
    assert_eq!((folded.changes, subtasks.rows_kept()), (150 * 150 + 2, 0));
}

#[test]
fn a_row_that_is_late_for_its_window_is_counted_and_left_out() {
    let spec = spec(JoinKind::Full, [false; 2], None, Some(TimeBounds::Window { ends: [3, 3] }));
    let mut subtasks = Subtasks::new(spec, 2);
    let mut folded = Folded::default();
    subtasks.advance(99, &mut folded);
    subtasks.process(1, &inserts(&[at(1, 100), at(1, 101)]), &mut folded);
    subtasks.advance(i64::MAX, &mut folded);
    assert_eq!((folded.rows.len(), subtasks.late_rows()), (1, 1));
}

#[test]
fn joined_windows_stay_closed_after_merging_subtasks_with_different_watermarks() {
    let rows: Vec<Row> = (0..12).flat_map(|key| [10, 20, 40].map(|end| at(key, end))).collect();
    let run = |restores: bool| {
        let condition = ident("left.ts").eq(ident("right.ts"));
        let bounds = TimeBounds::Window { ends: [3, 3] };
        let spec = spec(JoinKind::Full, [false; 2], Some(condition), Some(bounds));
        let mut subtasks = Subtasks::new(spec, 2);
        let mut folded = Folded::default();
        subtasks.process(0, &inserts(&rows), &mut folded);
        subtasks.advance_each(&[30, 15], &mut folded);
        if restores {
            // The second snapshot is taken while keys still have different watermarks.
            subtasks = subtasks.rescale(3, true).rescale(1, false);
        }
        subtasks.process(1, &inserts(&rows), &mut folded);
        subtasks.advance(i64::MAX, &mut folded);
        (folded.rows, subtasks.late_rows())
    };
    assert_eq!(run(true), run(false));
}
