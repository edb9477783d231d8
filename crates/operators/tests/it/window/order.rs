//! Tests that results that depend on row order are the same with and without a restore.

use super::*;

/// A window, the rows before, between and after two checkpoints, and the expected result.
type Case = (WindowSpec, [Vec<Row>; 3], [&'static str; 3]);

/// Returns two cases: a window of several slices, and two sessions that a row merges.
fn joined() -> [Case; 2] {
    let hop = WindowSpec::Hop { size_ms: 30, slide_ms: 10, offset_ms: 0 };
    let of_hop = [vec![sample(0, 12)], vec![sample(1, 13)], vec![sample(0, 25), sample(2, 26)]];
    let of_sessions = [vec![sample(0, 0)], vec![sample(1, 1), sample(2, 20)], vec![sample(3, 10)]];
    let gap = WindowSpec::Session { gap_ms: 10 };
    [(hop, of_hop, ["0", "2", "[0, 1, 2]"]), (gap, of_sessions, ["0", "3", "[0, 1, 2, 3]"])]
}

#[test]
fn distinct_values_stay_in_order_where_parts_of_a_window_become_one() {
    use AggregateFunction::{ArrayAgg, FirstValue, LastValue};
    let list = DataType::List(Arc::new(Field::new("element", DataType::Int64, true)));
    let results = [DataType::Int64, DataType::Int64, list].map(|result| Field::new("a", result, true));
    let borders = ["start", "end", "time"].map(|name| Field::new(name, time_type(), false));
    let fields = [Field::new("city", DataType::Int32, false)].into_iter().chain(results).chain(borders);
    let output = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    for (window, [first, second, last], expected) in joined() {
        let mut spec = spec(window, &[CITY]);
        spec.aggregates = [FirstValue, LastValue, ArrayAgg].map(|call_of| call(call_of, Some(ID), true, None)).to_vec();
        let operator = || -> Box<dyn Operator> {
            let input = input_schema();
            let output = Arc::clone(&output);
            let range = KeyRange::FULL;
            match spec.window {
                WindowSpec::Session { .. } => {
                    Box::new(SessionAggregate::new(&spec, &input, output, range, 10).unwrap())
                }
                _ => Box::new(WindowAggregate::new(&spec, input, output, range, 10).unwrap()),
            }
        };
        for restores in [false, true] {
            let mut windows = operator();
            let mut out = Emitted::default();
            let mut snapshots = Snapshots::new();
            for rows in [&first, &second] {
                windows.process(Batch::inserts(batch_of(rows)), &mut out).unwrap();
                snapshots.checkpoint(std::iter::once(windows.as_mut() as &mut dyn Operator), true);
            }
            if restores {
                let newest = snapshots.newest([windows.as_ref()]);
                windows = operator();
                restore(windows.as_mut(), &snapshots.store(), &newest, KeyRange::FULL).unwrap();
            }
            windows.process(Batch::inserts(batch_of(&last)), &mut out).unwrap();
            while windows.advance(Watermark(30), &mut out).unwrap() == Progress::More {}
            assert_eq!(out.rows.last().unwrap()[1..4], expected, "{:?}, restored: {restores}", spec.window);
        }
    }
}
