//! Tests of filters and projections over batches with row ops.

use arrow_schema::{DataType, Field, Schema};
use datafusion::logical_expr::{Operator as BinaryOperator, ident, lit as literal};
use datafusion::physical_expr::expressions::{BinaryExpr, binary, col, lit};

use super::*;
use crate::element::RowOp;
use crate::testing::{batch, schema, values};

fn expr(physical: Arc<dyn PhysicalExpr>) -> Expr {
    let text = physical.to_string();
    Expr::new(physical, text)
}

fn column(name: &str) -> Expr {
    expr(col(name, &schema()).unwrap())
}

/// `key <op> value`.
fn compare(op: BinaryOperator, value: i64) -> Expr {
    expr(binary(col("key", &schema()).unwrap(), op, lit(value), &schema()).unwrap())
}

fn both() -> Vec<Expr> {
    vec![column("key"), column("ts")]
}

fn sums_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("double", DataType::Int64, false)]))
}

fn doubled() -> Expr {
    compare(BinaryOperator::Plus, 0)
}

#[test]
fn rows_are_filtered_with_their_ops() {
    let calc = Calc::new(Some(compare(BinaryOperator::Gt, 1)), both(), schema()).unwrap();
    let mut input = batch(&[(1, 10), (2, 20), (3, 30)]);
    input.ops = Some(vec![RowOp::Insert as u8, RowOp::UpdateBefore as u8, RowOp::Delete as u8].into());
    let output = calc.apply(input).unwrap().unwrap();
    assert_eq!(values(&output.rows), [(2, 20), (3, 30)]);
    assert_eq!(output.ops.unwrap().as_ref(), [RowOp::UpdateBefore as u8, RowOp::Delete as u8]);
}

#[test]
fn plain_columns_are_not_copied_if_every_row_passes() {
    let calc = Calc::new(Some(compare(BinaryOperator::Gt, 0)), both(), schema()).unwrap();
    let input = batch(&[(1, 10), (2, 20)]);
    let output = calc.apply(input.clone()).unwrap().unwrap();
    assert!(Arc::ptr_eq(input.rows.column(0), output.rows.column(0)));
    assert!(output.ops.is_none());
}

#[test]
fn no_batch_comes_out_if_no_row_passes() {
    let calc = Calc::new(Some(compare(BinaryOperator::Gt, 9)), both(), schema()).unwrap();
    assert!(calc.apply(batch(&[(1, 10)])).unwrap().is_none());
    let never = Calc::new(Some(expr(lit(false))), both(), schema()).unwrap();
    assert!(never.apply(batch(&[(1, 10)])).unwrap().is_none());
    let unknown = Calc::new(Some(expr(lit(ScalarValue::Boolean(None)))), both(), schema()).unwrap();
    assert!(unknown.apply(batch(&[(1, 10)])).unwrap().is_none(), "null is not true");
}

#[test]
fn a_null_predicate_drops_its_row() {
    let nullable: SchemaRef = Arc::new(Schema::new(vec![Field::new("flag", DataType::Boolean, true)]));
    let flags = BooleanArray::from(vec![Some(true), None, Some(false), Some(true)]);
    let rows = RecordBatch::try_new(Arc::clone(&nullable), vec![Arc::new(flags)]).unwrap();
    let flag = || expr(col("flag", &nullable).unwrap());
    let calc = Calc::new(Some(flag()), vec![flag()], Arc::clone(&nullable)).unwrap();
    assert_eq!(calc.apply(Batch::inserts(rows)).unwrap().unwrap().len(), 2);
}

#[test]
fn expressions_read_the_right_columns_after_pruning() {
    let later: Arc<dyn PhysicalExpr> =
        Arc::new(BinaryExpr::new(col("ts", &schema()).unwrap(), BinaryOperator::Gt, col("ts", &schema()).unwrap()));
    let output: SchemaRef = Arc::new(Schema::new(vec![Field::new("later", DataType::Boolean, true)]));
    let calc = Calc::new(Some(compare(BinaryOperator::NotEq, 2)), vec![expr(later)], output).unwrap();
    let Projection::Computed { reads, .. } = &calc.projection else { panic!("it computes") };
    assert_eq!(reads, &[1]);
    let output = calc.apply(batch(&[(1, 1), (2, 2), (3, 3)])).unwrap().unwrap();
    assert_eq!(output.rows.column(0).as_boolean().iter().collect::<Vec<_>>(), [Some(false), Some(false)]);
}

#[test]
fn constants_are_repeated() {
    let calc = Calc::new(None, vec![expr(lit(7i64))], sums_schema()).unwrap();
    let output = calc.apply(batch(&[(1, 1), (2, 2)])).unwrap().unwrap();
    assert_eq!(output.rows.column(0).as_primitive::<arrow::datatypes::Int64Type>().values(), &[7, 7]);
}

#[test]
fn a_row_is_filtered_before_anything_is_computed_from_it() {
    let quotient = binary(lit(100i64), BinaryOperator::Divide, col("key", &schema()).unwrap(), &schema()).unwrap();
    let calc = |predicate| Calc::new(predicate, vec![expr(Arc::clone(&quotient))], sums_schema()).unwrap();
    let guarded = calc(Some(compare(BinaryOperator::NotEq, 0)));
    assert_eq!(guarded.apply(batch(&[(0, 0), (5, 0)])).unwrap().unwrap().len(), 1);
    let error = calc(None).apply(batch(&[(0, 0), (5, 0)])).err().unwrap();
    assert_eq!(error.code, Code::InvalidArgument);
    assert!(error.message.contains("100 / key"), "{error}");
}

#[test]
fn a_projection_that_does_not_fit_its_schema_is_refused() {
    assert!(Calc::new(None, both(), sums_schema()).is_err());
    let fits = Calc::new(None, vec![doubled()], sums_schema()).unwrap();
    assert_eq!(fits.apply(batch(&[(4, 0)])).unwrap().unwrap().rows.num_columns(), 1);
}

#[test]
fn a_spec_of_the_job_graph_is_decoded_and_applied() {
    let encode = |expr: datafusion::prelude::Expr| weir_functions::encode_expr(&expr, expr.to_string()).unwrap();
    let spec = CalcSpec {
        predicate: Some(encode(ident("key").gt(literal(1i64)))),
        projection: vec![encode(ident("key") + literal(10i64)), encode(ident("ts"))],
    };
    let calc = Calc::from_spec(&spec, &schema(), &schema()).unwrap();
    assert_eq!(values(&calc.apply(batch(&[(1, 5), (2, 6)])).unwrap().unwrap().rows), [(12, 6)]);
    let missing = CalcSpec { predicate: None, projection: vec![encode(ident("nothing")), encode(ident("ts"))] };
    assert_eq!(Calc::from_spec(&missing, &schema(), &schema()).err().unwrap().code, Code::Corrupt);
}

/// Returns a `Calc` that computes `REPEAT(<1000-byte string>, key)`, or its length if `length` is set.
fn repeated(length: bool) -> Calc {
    let function = |name: &str| weir_functions::registry().function(name).unwrap();
    let count = datafusion::prelude::cast(ident("key"), DataType::Int32);
    let text = function("repeat").call(vec![literal("x".repeat(1000)), count]);
    let expr = if length { function("char_length").call(vec![text]) } else { text };
    let encoded = weir_functions::encode_expr(&expr, "REPEAT".to_owned()).unwrap();
    let data_type = if length { DataType::Int32 } else { DataType::Utf8 };
    let output: SchemaRef = Arc::new(Schema::new(vec![Field::new("text", data_type, true)]));
    Calc::from_spec(&CalcSpec { predicate: None, projection: vec![encoded] }, &schema(), &output).unwrap()
}

#[test]
fn rows_that_become_wide_leave_in_several_batches() {
    let rows = batch(&(0..100).map(|row| (if row < 50 { 1 } else { 1_000 }, row)).collect::<Vec<_>>());
    let mut calc = repeated(false);
    let mut out = crate::testing::Collected::default();
    let mut progress = calc.process_input(0, rows.clone(), &mut out).unwrap();
    assert_eq!(progress, Progress::More, "there is to be room in between");
    while progress == Progress::More {
        progress = calc.resume(&mut out).unwrap();
    }
    let lengths = out.0.iter().flat_map(|batch| {
        assert!(batch.bytes() <= WIDE_BYTES);
        batch.rows.column(0).as_string::<i32>().iter().map(|text| text.unwrap().len()).collect::<Vec<_>>()
    });
    assert_eq!(lengths.collect::<Vec<_>>(), [vec![1_000; 50], vec![1_000_000; 50]].concat());

    let lengths = repeated(true).apply(rows).unwrap().unwrap();
    let lengths = lengths.rows.column(0).as_primitive::<arrow::datatypes::Int32Type>().values().to_vec();
    assert_eq!(lengths, [vec![1_000; 50], vec![1_000_000; 50]].concat(), "what is wide on the way only");
}

#[test]
fn a_row_that_is_too_wide_by_itself_fails_by_the_name_of_its_expression() {
    let error = repeated(false).process(batch(&[(1, 0), (100_000, 0)]), &mut crate::testing::Collected::default());
    let error = error.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (Code::InvalidArgument, "could not evaluate REPEAT"));
}

/// Returns a `Calc` that computes `100 / key` over an updating input.
fn quotients(key: Option<Vec<usize>>, hand: &Arc<std::sync::atomic::AtomicI64>) -> Calc {
    let quotient = binary(lit(100i64), BinaryOperator::Divide, col("key", &schema()).unwrap(), &schema()).unwrap();
    let calc = Calc::new(None, vec![expr(quotient)], sums_schema()).unwrap();
    calc.over_changes(&schema(), key, Clock::Hand(Arc::clone(hand)))
}

fn changes(rows: &[(RowOp, i64, i64)]) -> Batch {
    let mut changed = batch(&rows.iter().map(|(_, key, ts)| (*key, *ts)).collect::<Vec<_>>());
    changed.ops = Some(rows.iter().map(|(op, ..)| *op as u8).collect::<Vec<_>>().into());
    changed
}

#[test]
fn an_evaluation_error_is_ignored_if_its_row_is_retracted() {
    use RowOp::{Delete, Insert, UpdateAfter, UpdateBefore};
    let hand = Arc::default();
    let mut calc = quotients(None, &hand);
    let mut out = crate::testing::Collected::default();
    calc.process(changes(&[(Insert, 5, 1), (Insert, 0, 2), (Insert, 0, 2), (Insert, 4, 3)]), &mut out).unwrap();
    assert!(calc.timer_ms().is_some());
    calc.process(changes(&[(UpdateBefore, 0, 2), (UpdateAfter, 2, 2), (Delete, 0, 2)]), &mut out).unwrap();
    assert_eq!(calc.timer_ms(), None);
    calc.process(changes(&[(Delete, 0, 9)]), &mut out).unwrap();
    assert_eq!(calc.advance(Watermark::MAX, &mut out).unwrap(), Progress::Done);
    let left = |batch: &Batch| batch.rows.column(0).as_primitive::<arrow::datatypes::Int64Type>().values().to_vec();
    assert_eq!(out.0.iter().flat_map(left).collect::<Vec<_>>(), [20, 25, 50]);
}

#[test]
fn an_evaluation_error_fails_the_job_if_its_row_is_not_retracted() {
    use RowOp::{Insert, UpdateAfter};
    let hand = Arc::default();
    let out = &mut crate::testing::Collected::default();
    let mut calc = quotients(None, &hand);
    calc.process(changes(&[(Insert, 0, 2)]), out).unwrap();
    let due = calc.timer_ms().unwrap();
    calc.on_clock(due - 1, out).unwrap();
    assert!(calc.on_clock(due, out).unwrap_err().message.contains("100 / key"));
    assert!(calc.advance(Watermark::MAX, out).is_err());

    let mut by_key = quotients(Some(vec![1]), &hand);
    by_key.process(changes(&[(Insert, 0, 2), (UpdateAfter, 0, 2), (UpdateAfter, 5, 2)]), out).unwrap();
    by_key.advance(Watermark::MAX, out).unwrap();
    assert!(quotients(None, &hand).unsettled.is_some() && calc.timer_ms().is_some());
}

#[test]
fn a_snapshot_waits_for_failed_rows_to_be_retracted() {
    use RowOp::{Delete, Insert};
    let hand = Arc::default();
    let out = &mut crate::testing::Collected::default();
    let mut calc = quotients(None, &hand);
    assert!(calc.settling().is_none());
    calc.process(changes(&[(Insert, 0, 1), (Insert, 0, 2)]), out).unwrap();
    let mut first = calc.settling().unwrap();
    calc.process(changes(&[(Delete, 0, 1), (Insert, 0, 3)]), out).unwrap();
    assert!(first.try_recv().is_err());
    // The third row arrived after the barrier.
    calc.process(changes(&[(Delete, 0, 2)]), out).unwrap();
    assert_eq!(first.try_recv(), Ok(()));
    let mut second = calc.settling().unwrap();
    drop(calc);
    assert_eq!(second.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
}

#[test]
fn a_wide_constant_is_repeated_for_some_rows_at_once() {
    let wide = Expr::new(lit("x".repeat(1_000_000)), "a constant");
    assert!(wide.evaluate_array(&crate::testing::rows(&[(1, 0); 100])).is_err());
    let output: SchemaRef = Arc::new(Schema::new(vec![Field::new("text", DataType::Utf8, true)]));
    let mut calc = Calc::new(None, vec![wide], output).unwrap();
    let mut out = crate::testing::Collected::default();
    let mut progress = calc.process_input(0, batch(&[(1, 0); 100]), &mut out).unwrap();
    while progress == Progress::More {
        progress = calc.resume(&mut out).unwrap();
    }
    assert!(out.0.iter().all(|batch| batch.bytes() <= WIDE_BYTES));
    assert_eq!(out.0.iter().map(Batch::len).sum::<usize>(), 100);
}

#[test]
fn a_row_that_is_too_wide_fails() {
    let wide = Expr::new(lit("x".repeat(1 << 20)), "a constant");
    let output = Arc::new(Schema::new(vec![Field::new("text", DataType::Utf8, true); 129]));
    let calc = Calc::new(None, vec![wide; 129], output).unwrap();
    assert_eq!(calc.apply(batch(&[(1, 0)])).unwrap_err().message, "a computed row is larger than 128 MiB");
}
