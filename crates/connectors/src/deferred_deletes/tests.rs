//! Tests which queries defer their deletes, and which changes then reach the sink.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use arrow::array::{ArrayRef, AsArray, Int32Array, RecordBatch};
use arrow::datatypes::Int32Type;
use async_trait::async_trait;
use weir_connector_kinds::kafka::UPSERT_KIND;
use weir_dataflow::sink::{Prepared, Sink};
use weir_sql::{PlanContext, plan};
use weir_types::graph::OperatorSpec;
use weir_types::snapshot::Barrier;

use super::*;
use crate::testing::{Table, barrier};

/// Records the keys that it receives. A negative number stands for a delete.
#[derive(Clone, Default)]
struct RecordingSink(Rc<RefCell<Vec<i32>>>);

#[async_trait(?Send)]
impl Sink for RecordingSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let keys = batch.rows.column(0).as_primitive::<Int32Type>().values().iter().enumerate();
        self.0.borrow_mut().extend(keys.map(|(row, key)| if is_retraction(batch, row) { -key } else { *key }));
        Ok(())
    }

    async fn ready(&mut self) -> Result<()> {
        Ok(())
    }

    fn prepare(&mut self, _barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(async { Ok(None) }))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

fn changes(keys: &[i32]) -> Batch {
    let column: ArrayRef = Arc::new(Int32Array::from_iter_values(keys.iter().map(|key| key.abs())));
    let ops = keys.iter().map(|key| if *key < 0 { RowOp::Delete } else { RowOp::Insert } as u8).collect();
    Batch { rows: RecordBatch::try_from_iter([("k", column)]).unwrap(), ops: Some(ops) }
}

fn deferring(wait_max: Option<Duration>) -> (Box<dyn Sink>, RecordingSink) {
    let schema = changes(&[]).rows.schema().as_ref().clone();
    let table = Table { primary_key: vec![0], ..Table::new(UPSERT_KIND, &[], schema) };
    let context = SinkContext { retractions: Retractions::Separated { wait_max }, ..table.sink_context(1, 0, true) };
    let recording = RecordingSink::default();
    (DeferringSink::around(&context, Box::new(recording.clone())), recording)
}

#[tokio::test]
async fn only_deletes_without_a_replacement_are_written_at_the_barrier_and_at_the_end() {
    let (mut sink, written) = deferring(None);
    for keys in [&[-1, -2, -3][..], &[4, -4, -5, 5], &[1, 3], &[-3]] {
        sink.write(&changes(keys)).unwrap();
    }
    assert_eq!(written.0.take(), [5, 1, 3]);
    sink.prepare(&barrier(1)).unwrap().await.unwrap();
    assert_eq!(written.0.take(), [-2, -4, -3]);
    sink.write(&changes(&[-1, 2])).unwrap();
    sink.finish().await.unwrap();
    assert_eq!(written.0.take(), [2, -1]);
}

#[tokio::test]
async fn an_idle_sink_without_barriers_writes_its_deletes() {
    let (mut sink, written) = deferring(Some(Duration::from_millis(20)));
    sink.write(&changes(&[-1])).unwrap();
    let idle = poll_fn(|cx| {
        assert!(sink.poll_broken(cx).is_pending());
        if written.0.borrow().is_empty() { Poll::Pending } else { Poll::Ready(written.0.take()) }
    });
    assert_eq!(idle.await, [-1]);
}

#[test]
fn deletes_wait_only_if_the_query_can_separate_the_halves_of_an_update() {
    let separated = Retractions::Separated { wait_max: None };
    for (query, expected) in [
        ("VALUES (1, 2)", Retractions::None),
        ("SELECT * FROM t WHERE v > 0", Retractions::Paired),
        ("SELECT v, MAX(k) FROM t GROUP BY v", Retractions::Paired),
        ("SELECT m, MAX(v) FROM (SELECT v, MAX(k) AS m FROM t GROUP BY v) GROUP BY m", separated),
        ("SELECT a.k, b.v FROM t a JOIN t b ON a.v = b.k", separated),
        ("SELECT * FROM t WHERE v > 0 UNION ALL SELECT * FROM t WHERE v < 0", separated),
    ] {
        let script = format!(
            "CREATE TABLE t (k INT PRIMARY KEY NOT ENFORCED, v INT) WITH ('connector' = 'postgres-cdc',
               'hostname' = '127.0.0.1', 'username' = 'u', 'database-name' = 'd', 'table-name' = 't');
             CREATE TABLE s (k INT PRIMARY KEY NOT ENFORCED, v INT)
             WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/d', 'table-name' = 's');
             INSERT INTO s {query}"
        );
        let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
        let last = graph.operators.last().unwrap();
        let OperatorSpec::Sink(sink) = &last.spec else { panic!("the last operator is not a sink") };
        assert_eq!(Retractions::of(&graph, last.id, sink), expected, "{query}");
    }
}
