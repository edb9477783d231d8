//! Tests that each processing-time window fires once, when the clock passes its end.

use std::sync::atomic::{AtomicI64, Ordering};

use weir_operators::clock::Clock;
use weir_state::columns::CLOCK;

use super::*;

/// Creates an operator that counts rows by city in processing-time windows, using the manual clock `hand`.
fn operator(window: WindowSpec, hand: &Arc<AtomicI64>) -> Box<dyn Operator> {
    let mut spec = spec(window, &[CITY]);
    spec.time_column = None;
    spec.aggregates.truncate(1);
    let mut fields = output_schema(&[CITY]).fields().to_vec();
    fields.drain(2..1 + aggregates().len());
    let output = Arc::new(Schema::new(fields));
    let clock = Clock::Hand(Arc::clone(hand));
    match window {
        WindowSpec::Session { .. } => {
            let operator = SessionAggregate::new(&spec, &input_schema(), output, KeyRange::FULL, 10).unwrap();
            Box::new(operator.with_clock(clock))
        }
        _ => {
            let operator = WindowAggregate::new(&spec, input_schema(), output, KeyRange::FULL, 10).unwrap();
            Box::new(operator.with_clock(clock))
        }
    }
}

#[test]
fn windows_end_by_the_clock_and_at_the_end_of_input() {
    let sizes = [tumble(10), WindowSpec::Session { gap_ms: 10 }];
    for (window, second_start) in sizes.into_iter().zip([110, 119]) {
        let hand = Arc::new(AtomicI64::new(103));
        let mut operator = operator(window, &hand);
        let mut out = Emitted::default();
        assert_eq!(operator.timer_ms(), None, "nothing to wait for");
        // Event time does not matter, nor do watermarks.
        operator.process(Batch::inserts(batch_of(&[sample(0, 5), sample(1, -999)])), &mut out).unwrap();
        assert_eq!(operator.advance(Watermark(1_000_000), &mut out).unwrap(), Progress::Done);
        let timer = operator.timer_ms().unwrap();
        assert_eq!(timer, if window == tumble(10) { 110 } else { 113 });
        assert_eq!(operator.on_clock(timer - 1, &mut out).unwrap(), Progress::Done);
        assert!(out.rows.is_empty());
        assert_eq!(operator.on_clock(timer, &mut out).unwrap(), Progress::Done);
        let first = if window == tumble(10) { 100 } else { 103 };
        assert_eq!(
            out.rows.split_off(0),
            [["1".to_owned(), "2".to_owned(), time_text(first), time_text(timer), time_text(timer - 1)]]
        );
        hand.store(119, Ordering::Relaxed);
        operator.process(Batch::inserts(batch_of(&[sample(2, 5)])), &mut out).unwrap();
        while operator.advance(Watermark::MAX, &mut out).unwrap() == Progress::More {}
        let result = ["1".to_owned(), "1".to_owned(), time_text(second_start)];
        assert_eq!(out.rows.iter().map(|row| &row[..3]).collect::<Vec<_>>(), [&result[..]]);
        assert_eq!((operator.timer_ms(), operator.late_rows()), (None, 0));
    }
}

#[test]
fn windows_that_overlap_do_not_fire_again_after_a_restore() {
    let hop = WindowSpec::Hop { size_ms: 20, slide_ms: 10, offset_ms: 0 };
    let cumulate = WindowSpec::Cumulate { size_ms: 20, step_ms: 10, offset_ms: 0 };
    for window in [hop, cumulate] {
        let hand = Arc::new(AtomicI64::new(103));
        let mut out = Emitted::default();
        let mut first = operator(window, &hand);
        first.process(Batch::inserts(batch_of(&[sample(0, 5)])), &mut out).unwrap();
        assert_eq!(first.on_clock(110, &mut out).unwrap(), Progress::Done);
        assert_eq!(out.ends.split_off(0), [110]);
        let snapshots = Snapshots::new();
        let store = snapshots.store();
        let tables = first.freeze(Since::Start, &uncounted()).unwrap().tables;
        // Event time has not advanced, and is irrelevant here.
        let part = part(write_tables(tables, &store, "s").unwrap(), first.horizon().unwrap().least_ms());

        let mut second = operator(window, &hand);
        restore(second.as_mut(), &store, std::slice::from_ref(&part), KeyRange::FULL).unwrap();
        assert_eq!(second.timer_ms(), Some(120));
        hand.store(115, Ordering::Relaxed);
        second.process(Batch::inserts(batch_of(&[sample(1, 5)])), &mut out).unwrap();
        assert_eq!(second.on_clock(120, &mut out).unwrap(), Progress::Done);
        assert_eq!(out.ends, [120]);
        assert_eq!(out.rows.last().unwrap()[1], "2");

        // Snapshots of earlier versions store event time here, which is unrelated to processing time.
        let earlier = |field: &Field| {
            let mut field = field.clone();
            field.metadata_mut().remove(CLOCK);
            field
        };
        let mut third = operator(window, &hand);
        restore_as(third.as_mut(), &store, &part, &earlier).unwrap();
        assert_eq!(third.timer_ms(), Some(110));
    }
}

#[test]
fn windows_do_not_fire_again_after_merging_with_an_idle_subtask() {
    let hop = WindowSpec::Hop { size_ms: 20, slide_ms: 10, offset_ms: 0 };
    let hand = Arc::new(AtomicI64::new(103));
    let mut out = Emitted::default();
    let mut subtasks = [operator(hop, &hand), operator(hop, &hand)];
    let rows = [sample(0, 5), Row { city: 2, ..sample(1, 5) }];
    subtasks[0].process(Batch::inserts(batch_of(&rows[..1])), &mut out).unwrap();
    assert_eq!(subtasks[0].on_clock(110, &mut out).unwrap(), Progress::Done);
    // The second subtask receives its first row.
    hand.store(115, Ordering::Relaxed);
    subtasks[1].process(Batch::inserts(batch_of(&rows[1..])), &mut out).unwrap();
    let snapshots = Snapshots::new();
    let store = snapshots.store();
    let parts = ["first", "second"].into_iter().zip(&mut subtasks).map(|(name, subtask)| {
        let released = subtask.horizon().unwrap().least_ms();
        part(write_tables(subtask.freeze(Since::Start, &uncounted()).unwrap().tables, &store, name).unwrap(), released)
    });
    let parts: Vec<_> = parts.collect();
    let mut joined = operator(hop, &hand);
    restore(joined.as_mut(), &store, &parts, KeyRange::FULL).unwrap();
    assert_eq!(joined.timer_ms(), Some(120));
    assert_eq!(joined.on_clock(120, &mut out).unwrap(), Progress::Done);
    assert_eq!(out.ends, [110, 120, 120]);
}
