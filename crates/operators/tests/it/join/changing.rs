//! Tests of regular joins. After every batch, applying the emitted changelog must give the join of the current rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use datafusion::logical_expr::ident;
use proptest::prelude::*;
use weir_operators::clock::Clock;
use weir_operators::element::RowOp;
use weir_operators::ttl::StateTtl;
use weir_testkit::size::sized;
use weir_types::graph::JoinKind;

use super::subtasks::{Folded, Row, Subtasks, inserts, less, nested_loops, plain, spec, text_of};

#[derive(Clone, Debug)]
enum Event {
    /// Inserts `rows` into an input. The random numbers in `leaving` select rows to retract before and after the
    /// inserts.
    Batch {
        input: usize,
        rows: Vec<Row>,
        leaving: Vec<u8>,
    },
    Checkpoint(bool),
    Restore(usize, bool),
}

fn row() -> impl Strategy<Value = Row> {
    let text = prop::option::of("[aä]{0,2}");
    (prop::option::weighted(0.9, 0i64..6), -3i64..3, text, prop::option::of(0i64..3))
        .prop_map(|(key, n, text, ts)| Row { key, n, text, ts })
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let batch = (0usize..2, prop::collection::vec(row(), 0..12), prop::collection::vec(any::<u8>(), 0..12));
    let event = prop_oneof![
        8 => batch.prop_map(|(input, rows, leaving)| Event::Batch { input, rows, leaving }),
        1 => (1usize..4, any::<bool>()).prop_map(|(p, incremental)| Event::Restore(p, incremental)),
        2 => any::<bool>().prop_map(Event::Checkpoint),
    ];
    prop::collection::vec(event, 1..25)
}

fn check(kind: JoinKind, retracting: [bool; 2], conditional: bool, events: &[Event]) {
    let spec = spec(kind, retracting, conditional.then(less), None);
    let retracts = spec.retracts();
    let mut subtasks = Subtasks::new(spec.clone(), 2);
    let mut folded = Folded::default();
    let mut live = [Vec::new(), Vec::new()];
    for event in events {
        match event {
            Event::Batch { input, rows, leaving } => {
                let mut changes = Vec::new();
                let there = &mut live[*input];
                let leaving = || leaving.iter().enumerate().filter(|_| retracting[*input]);
                for (index, dice) in leaving().filter(|(_, dice)| **dice >= 64) {
                    if there.is_empty() {
                        break;
                    }
                    let op = if dice % 2 == 0 { RowOp::Delete } else { RowOp::UpdateBefore };
                    changes.push((op, there.swap_remove((usize::from(*dice) + index) % there.len())));
                }
                for (index, row) in rows.iter().enumerate() {
                    let op = if retracting[*input] && index % 3 == 0 { RowOp::UpdateAfter } else { RowOp::Insert };
                    changes.push((op, row.clone()));
                    there.push(row.clone());
                }
                // Retract some of the new rows within the same batch.
                for (_, dice) in leaving().filter(|(_, dice)| **dice < 64) {
                    if there.is_empty() {
                        break;
                    }
                    let newest = there.len() - 1 - usize::from(*dice) % there.len();
                    changes.push((RowOp::Delete, there.swap_remove(newest)));
                }
                if !changes.is_empty() {
                    subtasks.process(*input, &changes, &mut folded);
                }
            }
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
        let expected = nested_loops(&spec, |l, r| !conditional || l.n < r.n, [&live[0], &live[1]]);
        assert_eq!(folded.rows, expected, "after {event:?}");
        assert!(retracts || folded.retractions == 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(10, 40), ..ProptestConfig::default() })]

    #[test]
    fn inner_joins_follow_their_inputs(events in events(), retracting: [bool; 2], conditional: bool) {
        check(JoinKind::Inner, retracting, conditional, &events);
    }

    #[test]
    fn outer_joins_follow_their_inputs(
        events in events(),
        kind in prop::sample::select(vec![JoinKind::Left, JoinKind::Right, JoinKind::Full]),
        retracting: [bool; 2],
        conditional: bool,
    ) {
        check(kind, retracting, conditional, &events);
    }

    #[test]
    fn semi_and_anti_joins_follow_their_inputs(
        events in events(),
        kind in prop::sample::select(vec![JoinKind::Semi, JoinKind::Anti]),
        retracting: [bool; 2],
        conditional: bool,
    ) {
        check(kind, retracting, conditional, &events);
    }
}

#[test]
fn a_frequent_key_is_joined_in_steps() {
    for kind in [JoinKind::Inner, JoinKind::Full] {
        let mut subtasks = Subtasks::new(spec(kind, [false; 2], None, None), 1);
        let mut folded = Folded::default();
        subtasks.process(0, &inserts((0..300).map(|n| plain(1, n))), &mut folded);
        let before = folded.batches;
        subtasks.process(1, &inserts((0..200).map(|n| plain(1, n))), &mut folded);
        assert_eq!(folded.rows.values().sum::<usize>(), 300 * 200);
        assert!(folded.batches - before >= 300 * 200 / 8192, "{}", folded.batches);
    }
}

#[test]
fn long_rows_are_joined_in_batches_that_are_no_larger_than_others() {
    let text = |of: i64| Some(of.to_string().repeat(20_000));
    let differs = || ident("left.text").not_eq(ident("right.text"));
    for (kind, condition) in
        [(JoinKind::Inner, None), (JoinKind::Inner, Some(differs())), (JoinKind::Full, Some(differs()))]
    {
        // The long rows are either already in state or arrive second.
        for long in 0..2 {
            let spec = spec(kind, [false; 2], condition.clone(), None);
            let mut subtasks = Subtasks::new(spec, 1);
            let mut folded = Folded::default();
            for input in 0..2 {
                let row =
                    |n| Row { text: if input == long { text(n % 10) } else { Some("t".to_owned()) }, ..plain(1, n) };
                subtasks.process(input, &inserts((0..20).map(row)), &mut folded);
            }
            assert_eq!(folded.rows.values().sum::<usize>(), 20 * 20);
            assert!(folded.most_bytes < (1 << 20) + 50_000, "{}", folded.most_bytes);
        }
    }
}

#[test]
fn nulls_match_on_null_safe_keys() {
    let mut spec = spec(JoinKind::Inner, [false; 2], None, None);
    spec.nulls_equal = vec![true];
    let mut subtasks = Subtasks::new(spec, 3);
    let mut folded = Folded::default();
    let nameless = Row { key: None, ..plain(0, 7) };
    subtasks.process(0, &inserts([nameless.clone(), plain(0, 1)].into_iter()), &mut folded);
    subtasks.process(1, &inserts([nameless.clone()].into_iter()), &mut folded);
    let pair = [text_of(Some(&nameless)), text_of(Some(&nameless))].concat();
    assert_eq!(folded.rows, BTreeMap::from([(pair, 1)]));
}

#[test]
fn append_only_semi_and_anti_joins_keep_only_needed_rows() {
    let kept = |kind, conditional: bool| {
        let spec = spec(kind, [false; 2], conditional.then(less), None);
        let mut subtasks = Subtasks::new(spec, 1);
        let mut folded = Folded::default();
        subtasks.process(1, &inserts([plain(1, 5), plain(1, 5), plain(1, 6)].into_iter()), &mut folded);
        subtasks.process(0, &inserts([plain(1, 0), plain(2, 0), plain(2, 1)].into_iter()), &mut folded);
        subtasks.process(1, &inserts([plain(2, 1)].into_iter()), &mut folded);
        subtasks.rows_kept()
    };
    // Matched left rows are dropped, and only one right row is kept per key.
    assert_eq!(kept(JoinKind::Semi, false), 2);
    assert_eq!(kept(JoinKind::Anti, false), 2);
    // With a condition, every right row is kept. So is (2, 1), which has not matched.
    assert_eq!(kept(JoinKind::Semi, true), 5);
}

#[test]
fn all_rows_gone_no_state_is_left() {
    for kind in JoinKind::ALL {
        let mut subtasks = Subtasks::new(spec(kind, [true; 2], None, None), 2);
        let mut folded = Folded::default();
        let rows: Vec<Row> = (0..50).map(|n| plain(n % 7, n / 2)).collect();
        for input in 0..2 {
            subtasks.process(input, &inserts(rows.iter().cloned()), &mut folded);
        }
        for input in 0..2 {
            let gone: Vec<_> = rows.iter().rev().map(|row| (RowOp::Delete, row.clone())).collect();
            subtasks.process(input, &gone, &mut folded);
        }
        assert_eq!((folded.rows.len(), subtasks.rows_kept()), (0, 0), "{kind:?}");
    }
}

#[test]
fn rows_that_are_not_written_for_their_time_to_live_are_forgotten() {
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = |ttl_ms| StateTtl { ttl_ms: Some(ttl_ms), clock: Clock::Hand(Arc::clone(&hand)) };
    // The expected later matches for each kind. Updating a row's match count is a write, which refreshes its TTL.
    for (kind, retracting, partners) in
        [(JoinKind::Inner, [false; 2], 0), (JoinKind::Inner, [true; 2], 0), (JoinKind::Left, [true; 2], 1)]
    {
        let start = hand.load(Ordering::Relaxed);
        let at = |ms: i64| hand.store(start + ms, Ordering::Relaxed);
        let mut subtasks = Subtasks::with_ttl(spec(kind, retracting, None, None), 1, &[ttl(800), ttl(1600)]);
        let process = |subtasks: &mut Subtasks, input, row: Row| {
            let mut folded = Folded { unfounded: true, ..Folded::default() };
            subtasks.process(input, &inserts([row].into_iter()), &mut folded);
            folded.rows.into_values().sum::<usize>()
        };
        process(&mut subtasks, 0, plain(1, 1));
        process(&mut subtasks, 0, plain(2, 2));
        subtasks.checkpoint(true);
        at(500);
        assert_eq!(process(&mut subtasks, 1, plain(1, 9)), 1);
        at(950);
        let mut subtasks = subtasks.rescale(2, true);
        assert_eq!(process(&mut subtasks, 1, plain(2, 8)), 0, "{kind:?}");
        assert_eq!(process(&mut subtasks, 1, plain(1, 7)), partners, "{kind:?}");
        // The right rows expire later.
        at(1_900);
        assert_eq!(process(&mut subtasks, 0, plain(1, 3)), 2, "{kind:?}");
        at(10_000);
        assert_eq!(subtasks.rows_kept(), 0);
        at(20_000);
    }
}
