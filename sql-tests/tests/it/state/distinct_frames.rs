//! Tests that the work of a `DISTINCT` list over a long frame follows the size of its result.

use weir_dataflow::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Progress};
use weir_types::Result;
use weir_types::graph::Output;

use crate::state::harness::{Row, Subject, take};

/// The number of rows in each output batch.
#[derive(Default)]
struct BatchSizes(Vec<usize>);

impl Collector for BatchSizes {
    fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
        self.0.push(batch.len());
        Ok(())
    }
}

#[tokio::test]
async fn a_long_frame_with_few_values_is_not_read_again_for_every_few_rows() {
    const ROWS: i64 = 20_000;
    let frame = "PARTITION BY k ORDER BY t RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT ROW";
    let subject = Subject::new("", &format!("SELECT LISTAGG(DISTINCT s) OVER ({frame}) AS kinds FROM a"));
    let mut operator = subject.plain();
    let row = |time_ms| Row { key: 1, time_ms, number: 0, string: (time_ms % 3).to_string() };
    take(operator.as_mut(), &subject.insert(0, &(0..ROWS).map(row).collect::<Vec<_>>())).await;
    let mut sizes = BatchSizes::default();
    while operator.advance(Watermark(ROWS), &mut sizes).expect("no failure") == Progress::More {}
    assert_eq!(sizes.0.iter().sum::<usize>(), ROWS as usize);
    assert!(sizes.0.len() <= 5, "{:?}", sizes.0);
}
