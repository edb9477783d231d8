//! Tests of the updating aggregate with a state TTL.

use std::sync::atomic::{AtomicI64, Ordering};

use weir_operators::clock::Clock;
use weir_operators::operator::Progress;
use weir_operators::ttl::StateTtl;
use weir_state::store::LocalDirectory;

use super::*;

/// The op, key and first aggregate of each emitted row.
#[derive(Default)]
struct Emitted(Vec<(u8, String, String)>);

impl Collector for Emitted {
    fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
        let options = FormatOptions::default();
        let column = |index: usize| ArrayFormatter::try_new(batch.rows.column(index), &options).unwrap();
        for row in 0..batch.len() {
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            self.0.push((op, column(0).value(row).to_string(), column(1).value(row).to_string()));
        }
        Ok(())
    }
}

#[test]
fn groups_that_are_not_written_for_their_time_to_live_are_forgotten() {
    for retracting in [false, true] {
        let mut spec = spec(&[NAME], retracting, false);
        if !retracting {
            spec.aggregates.truncate(1);
        }
        let hand = Arc::new(AtomicI64::new(1_000_000));
        let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
        let operator = || {
            let operator = GroupAggregate::new(&spec, &input_schema(), output_schema(&spec), KeyRange::FULL).unwrap();
            operator.with_ttl(&ttl).unwrap()
        };
        let process = |operator: &mut GroupAggregate, time: i64, names: &[&str]| {
            hand.store(1_000_000 + time, Ordering::Relaxed);
            let rows: Vec<Row> = names.iter().map(|name| plain(name, 1)).collect();
            let mut out = Emitted::default();
            operator.process(Batch::inserts(batch_of(&rows.iter().collect::<Vec<_>>())), &mut out).unwrap();
            out.0
        };
        let row = |op: RowOp, name: &str, count: &str| (op as u8, name.to_owned(), count.to_owned());
        let mut first = operator();
        process(&mut first, 0, &["a", "b"]);
        assert_eq!(process(&mut first, 500, &["a"]), [row(RowOp::UpdateAfter, "a", "2")]);
        let directory = tempfile::tempdir().unwrap();
        let store = LocalDirectory::new(directory.path().join("chk"));
        let files = write_tables(first.freeze(Since::Start, &uncounted()).unwrap().tables, &store, "s").unwrap();
        let part = part(files, 0);
        let mut second = operator();
        restore(&mut second, &store, &[part], KeyRange::FULL).unwrap();
        for (prefix, mut operator) in [("first", first), ("second", second)] {
            let found = process(&mut operator, 950, &["a", "b", "c"]);
            let fresh = |name| row(RowOp::Insert, name, "1");
            assert_eq!(found, [row(RowOp::UpdateAfter, "a", "3"), fresh("b"), fresh("c")]);
            hand.store(1_010_000, Ordering::Relaxed);
            let tables = operator.freeze(Since::Start, &uncounted()).unwrap().tables;
            assert_eq!(write_tables(tables, &store, prefix).unwrap().iter().map(|file| file.rows).sum::<u64>(), 0);
        }
    }
}

#[test]
fn many_groups_expire_in_steps() {
    let spec = GroupAggregateSpec { keys: vec![BIG], ..distinct_names(false) };
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let operator = GroupAggregate::new(&spec, &input_schema(), output_schema(&spec), KeyRange::FULL).unwrap();
    let mut operator = operator.with_ttl(&ttl).unwrap();
    let rows: Vec<Row> = (0..20_000).map(|big| Row { big, ..plain("a", 1) }).collect();
    let batch = || Batch::inserts(batch_of(&rows.iter().collect::<Vec<_>>()));
    let mut folded = Folded::new(&spec);
    operator.process(batch(), &mut folded).unwrap();

    hand.store(1_002_000, Ordering::Relaxed);
    let steps = std::iter::from_fn(|| (operator.expire_state().unwrap() == Progress::More).then_some(())).count();
    assert_eq!(steps, 3);
    let mut again = Folded::new(&spec);
    operator.process(batch(), &mut again).unwrap();
    assert_eq!(again.rows.len(), rows.len());
}
