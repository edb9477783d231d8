//! Tests that the memory that an operator reports is close to the memory that it has allocated.

use weir_dataflow::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Progress};
use weir_types::Result;
use weir_types::graph::Output;

use crate::state::harness::{Row, START_MS, Step, Subject};
use crate::state::spilled::{lasting, waiting, windows};

const ROWS: i64 = 40_000;
const BATCH_ROWS: i64 = 500;

struct Discard;

impl Collector for Discard {
    fn emit(&mut self, _output: Output, _batch: Batch) -> Result<()> {
        Ok(())
    }

    fn passed(&self) -> Watermark {
        Watermark::MIN
    }
}

/// The bytes that an operator has allocated, and those that it reports, after narrow rows that are a millisecond apart.
fn measure(subject: &Subject, keys: i64) -> (u64, u64) {
    let row = |index| Row { key: index % keys, time_ms: START_MS + index, number: index, string: String::new() };
    let mut operator = subject.plain();
    let allocations = allocation_counter::measure(|| {
        for first in (0..ROWS).step_by(BATCH_ROWS as usize) {
            let rows: Vec<Row> = (first..first + BATCH_ROWS).map(row).collect();
            let Step::Rows(input, batch, _) = subject.insert(0, &rows) else { panic!("a step without rows") };
            let mut progress = operator.process_input(input, batch, &mut Discard).expect("no failure");
            while progress == Progress::More {
                progress = operator.resume(&mut Discard).expect("no failure");
            }
        }
    });
    (allocations.bytes_current.unsigned_abs(), operator.state_bytes())
}

fn check(queries: Vec<String>, keys: i64) {
    let mut wrong = Vec::new();
    for query in queries {
        let (allocated, reported) = measure(&Subject::new("", &query), keys);
        // Buffers for one batch are not state.
        let tolerance = allocated / 4 + (256 << 10);
        if allocated.abs_diff(reported) > tolerance {
            wrong.push(format!("{allocated} bytes allocated, {reported} reported: {query}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn rows_of_a_few_keys_that_wait_for_the_watermark_are_counted() {
    check(waiting(), 3);
}

#[test]
fn the_state_of_many_keys_is_counted() {
    check([waiting(), lasting(), windows("t")].concat(), ROWS);
}
