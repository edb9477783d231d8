//! Tests that the expressions of a plan survive serialization, and that those stored by earlier releases keep their
//! meaning.

#![expect(clippy::unwrap_used, reason = "test helpers panic like tests; clippy exempts only test functions")]

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Builder, MapBuilder, StringBuilder};
use arrow::datatypes::{DataType, Field, Fields, IntervalUnit, TimeUnit};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use datafusion::common::ScalarValue;
use datafusion::common::scalar::ScalarStructBuilder;
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, Cast, Like, Operator, TryCast};
use datafusion::prelude::{Expr, col, lit};
use proptest::prelude::*;
use prost::Message;
use weir_functions::codec::decode_logical;
use weir_functions::{encode_expr, registry};
use weir_proto::pb::graph::v1 as pb;
use weir_types::Code;
use weir_types::graph::{CalcSpec, JobGraph, OperatorSpec, ScalarExpr};

/// A job graph written by the oldest release whose jobs this release can recover.
const RELEASED: &[u8] = include_bytes!("../../../proto/testdata/graph-f18f378.bin");

fn units() -> impl Strategy<Value = TimeUnit> {
    prop::sample::select(vec![TimeUnit::Second, TimeUnit::Millisecond, TimeUnit::Microsecond, TimeUnit::Nanosecond])
}

/// Types that a CAST may name.
fn types() -> impl Strategy<Value = DataType> {
    let plain = vec![
        DataType::Null,
        DataType::Boolean,
        DataType::Int8,
        DataType::Int16,
        DataType::Int32,
        DataType::Int64,
        DataType::Float32,
        DataType::Float64,
        DataType::Utf8,
        DataType::Binary,
        DataType::Date32,
        DataType::Interval(IntervalUnit::YearMonth),
        DataType::Time32(TimeUnit::Second),
        DataType::Time32(TimeUnit::Millisecond),
        DataType::Time64(TimeUnit::Microsecond),
        DataType::Time64(TimeUnit::Nanosecond),
    ];
    let zone = prop::option::of(Just("UTC"));
    let leaf = prop_oneof![
        prop::sample::select(plain),
        (1..=38_u8, 0..=38_i8).prop_map(|(digits, scale)| DataType::Decimal128(digits, scale.min(digits as i8))),
        (units(), zone).prop_map(|(unit, zone)| DataType::Timestamp(unit, zone.map(Into::into))),
        units().prop_map(DataType::Duration),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        let fields = prop::collection::vec((".{0,6}", inner.clone(), any::<bool>()), 0..3).prop_map(|fields| {
            fields.into_iter().map(|(name, of, nullable)| Field::new(name, of, nullable)).collect::<Fields>()
        });
        prop_oneof![
            (inner.clone(), any::<bool>())
                .prop_map(|(of, nullable)| DataType::List(Arc::new(Field::new("item", of, nullable)))),
            fields.prop_map(DataType::Struct),
            (inner.clone(), inner).prop_map(|(key, value)| {
                let entry = Fields::from(vec![Field::new("keys", key, false), Field::new("values", value, true)]);
                DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false)
            }),
        ]
    })
}

/// Generates constants of every kind, including recursively nested ones.
fn constants() -> impl Strategy<Value = ScalarValue> {
    let zone = || prop::option::of(Just(Arc::<str>::from("UTC")));
    let leaf = prop_oneof![
        Just(ScalarValue::Null),
        any::<Option<bool>>().prop_map(ScalarValue::Boolean),
        any::<Option<i8>>().prop_map(ScalarValue::Int8),
        any::<Option<i16>>().prop_map(ScalarValue::Int16),
        any::<Option<i32>>().prop_map(ScalarValue::Int32),
        any::<Option<i64>>().prop_map(ScalarValue::Int64),
        any::<Option<u32>>().prop_map(|bits| ScalarValue::Float32(bits.map(f32::from_bits))),
        any::<Option<u64>>().prop_map(|bits| ScalarValue::Float64(bits.map(f64::from_bits))),
        (any::<Option<i64>>(), 19..=38_u8, 0..=18_i8).prop_map(|(value, digits, scale)| ScalarValue::Decimal128(
            value.map(i128::from),
            digits,
            scale
        )),
        prop::option::of(".{0,9}").prop_map(ScalarValue::Utf8),
        any::<Option<Vec<u8>>>().prop_map(ScalarValue::Binary),
        any::<Option<i32>>().prop_map(ScalarValue::Date32),
        any::<Option<i32>>().prop_map(ScalarValue::IntervalYearMonth),
        any::<Option<i32>>().prop_map(ScalarValue::Time32Millisecond),
        any::<Option<i64>>().prop_map(ScalarValue::Time64Nanosecond),
        any::<Option<i64>>().prop_map(ScalarValue::DurationMillisecond),
        (any::<Option<i64>>(), zone()).prop_map(|(at, zone)| ScalarValue::TimestampMillisecond(at, zone)),
        (any::<Option<i64>>(), zone()).prop_map(|(at, zone)| ScalarValue::TimestampNanosecond(at, zone)),
        prop::collection::vec((".{0,3}", any::<Option<i32>>()), 0..4).prop_map(|entries| map(&entries)),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            (inner.clone(), 0..4_usize, any::<bool>()).prop_map(|(value, times, nullable)| {
                let values = vec![value.clone(); times];
                ScalarValue::List(ScalarValue::new_list(&values, &value.data_type(), nullable || value.is_null()))
            }),
            (inner.clone(), inner).prop_map(|(one, other)| {
                let field = |name: &str, value: &ScalarValue| Field::new(name, value.data_type(), true);
                let fields = ScalarStructBuilder::new().with_scalar(field("one", &one), one);
                fields.with_scalar(field("", &other), other).build().unwrap()
            }),
        ]
    })
}

fn map(entries: &[(String, Option<i32>)]) -> ScalarValue {
    let mut builder = MapBuilder::new(None, StringBuilder::new(), Int32Builder::new());
    for (key, value) in entries {
        builder.keys().append_value(key);
        builder.values().append_option(*value);
    }
    builder.append(true).unwrap();
    ScalarValue::try_from_array(&(Arc::new(builder.finish()) as ArrayRef), 0).unwrap()
}

fn operators() -> impl Strategy<Value = Operator> {
    use Operator::*;
    let comparisons = [Eq, NotEq, Lt, LtEq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom];
    let others = [And, Or, Plus, Minus, Multiply, Divide, Modulo, StringConcat];
    prop::sample::select([comparisons, others].concat())
}

/// Generates expressions of every shape. They need not be well typed, since the planner checks types.
fn expressions() -> impl Strategy<Value = Expr> {
    let leaf = prop_oneof!["[a-z.$ ]{1,9}".prop_map(|name| Expr::Column(name_of(name))), constants().prop_map(lit)];
    let names: Vec<&str> = registry().canonical_names().collect::<BTreeSet<_>>().into_iter().collect();
    leaf.prop_recursive(5, 40, 4, move |inner| {
        let one = || inner.clone().prop_map(Box::new);
        let some = |range| prop::collection::vec(inner.clone(), range);
        let tests: Vec<fn(Box<Expr>) -> Expr> = vec![
            Expr::Not,
            Expr::Negative,
            Expr::IsNull,
            Expr::IsNotNull,
            Expr::IsTrue,
            Expr::IsNotTrue,
            Expr::IsFalse,
            Expr::IsNotFalse,
            Expr::IsUnknown,
            Expr::IsNotUnknown,
        ];
        prop_oneof![
            (some(2..6), operators()).prop_map(|(operands, op)| {
                let join = |left, right| Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)));
                operands.into_iter().reduce(join).unwrap()
            }),
            (prop::sample::select(names.clone()), some(0..4)).prop_map(|(name, arguments)| {
                Expr::ScalarFunction(ScalarFunction::new_udf(registry().function(name).unwrap(), arguments))
            }),
            (one(), prop::sample::select(tests)).prop_map(|(expr, test)| test(expr)),
            (prop::option::of(one()), prop::collection::vec((one(), one()), 1..3), prop::option::of(one()))
                .prop_map(|(expr, whens, otherwise)| Expr::Case(Case::new(expr, whens, otherwise))),
            (one(), types()).prop_map(|(expr, to)| Expr::Cast(Cast::new(expr, to))),
            (one(), types()).prop_map(|(expr, to)| Expr::TryCast(TryCast::new(expr, to))),
            (any::<(bool, bool, Option<char>)>(), one(), one()).prop_map(
                |((negated, any_case, escape), expr, like)| {
                    Expr::Like(Like::new(negated, expr, like, escape, any_case))
                }
            ),
            (one(), some(0..5), any::<bool>())
                .prop_map(|(expr, list, negated)| Expr::InList(InList::new(expr, list, negated))),
            (one(), one(), one(), any::<bool>())
                .prop_map(|(expr, low, high, negated)| Expr::Between(Between::new(expr, negated, low, high))),
        ]
    })
}

fn name_of(name: String) -> datafusion::common::Column {
    datafusion::common::Column::new_unqualified(name)
}

proptest! {
    #[test]
    fn an_expression_is_read_as_it_was_written(expr in expressions()) {
        let stored = encode_expr(&expr, "x".to_owned()).unwrap();
        prop_assert_eq!(decode_logical(&stored).unwrap(), expr);
    }

    #[test]
    fn damaged_bytes_are_read_as_something_else_or_refused_with_the_expression(
        expr in expressions(),
        cut in any::<prop::sample::Index>(),
        flipped in any::<prop::sample::Index>(),
    ) {
        let stored = encode_expr(&expr, "x".to_owned()).unwrap();
        let mut short = stored.clone();
        short.bytes.truncate(cut.index(stored.bytes.len()));
        let mut other = stored;
        let place = flipped.index(other.bytes.len());
        other.bytes[place] ^= 0x15;
        for damaged in [short, other] {
            if let Err(error) = decode_logical(&damaged) {
                prop_assert!(matches!(error.code, Code::Corrupt | Code::Unsupported), "{:?}", error);
                prop_assert!(error.message.starts_with("the expression x "), "{}", error);
            }
        }
    }
}

/// Returns all expressions in a graph.
fn stored(graph: &JobGraph) -> Vec<&ScalarExpr> {
    fn of(calc: &CalcSpec) -> impl Iterator<Item = &ScalarExpr> {
        calc.predicate.iter().chain(&calc.projection)
    }
    let mut found = Vec::new();
    for operator in &graph.operators {
        match &operator.spec {
            OperatorSpec::Source(source) => {
                found.extend(source.calc.iter().flat_map(of));
                found.extend(source.watermark.iter().map(|watermark| &watermark.expr));
            }
            OperatorSpec::Calc(calc) => found.extend(of(calc)),
            OperatorSpec::Join(join) => found.extend(&join.condition),
            _ => {}
        }
    }
    found
}

#[test]
fn expressions_stored_by_an_earlier_release_keep_their_meaning() {
    let graph = JobGraph::try_from(pb::JobGraph::decode(RELEASED).unwrap()).unwrap();
    let exprs = stored(&graph);
    assert_eq!((exprs.len(), graph.expression_version.as_str()), (102, "datafusion-proto 55"));
    for expr in &exprs {
        let read = decode_logical(expr).unwrap();
        assert_eq!(decode_logical(&encode_expr(&read, expr.text.clone()).unwrap()).unwrap(), read, "{}", expr.text);
    }
    let price = exprs.iter().find(|expr| expr.text == "(event_type = 2) AND (bid.price > 10000000)").unwrap();
    let read = decode_logical(price).unwrap().to_string();
    assert_eq!(read, "event_type = Int32(2) AND bid.price > Int64(10000000)");
}

/// Returns every kind of expression, constant and type, as DataFusion 55 and as the release 7d26daae encoded it.
fn legacy_and_current_encodings() -> impl Iterator<Item = [ScalarExpr; 2]> {
    include_str!("legacy_expressions.tsv").lines().map(|line| {
        let fields: Vec<&str> = line.split('\t').collect();
        [fields[1], fields[2]]
            .map(|bytes| ScalarExpr { bytes: BASE64_STANDARD.decode(bytes).unwrap(), text: fields[0].to_owned() })
    })
}

#[test]
fn both_encodings_of_an_expression_have_the_same_meaning() {
    for [legacy, current] in legacy_and_current_encodings() {
        assert_eq!(decode_logical(&legacy).unwrap(), decode_logical(&current).unwrap(), "{}", legacy.text);
    }
}

#[test]
fn a_damaged_legacy_expression_is_rejected_or_read_as_another() {
    for [legacy, _] in legacy_and_current_encodings() {
        for place in 0..legacy.bytes.len() {
            let truncated = ScalarExpr { bytes: legacy.bytes[..place].to_vec(), ..legacy.clone() };
            assert_eq!(decode_logical(&truncated).unwrap_err().code, Code::Corrupt, "{}", legacy.text);
            let mut flipped = legacy.clone();
            flipped.bytes[place] ^= 0x15;
            if let Err(error) = decode_logical(&flipped) {
                assert_eq!(error.message, format!("the expression {} cannot be read", legacy.text));
            }
        }
    }
}

#[test]
fn expression_from_a_later_release_is_rejected_and_named() {
    let written = encode_expr(&col("a"), "a".to_owned()).unwrap();
    let mut later = written.clone();
    later.bytes[4] = 2;
    let error = decode_logical(&later).unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (Code::Unsupported, "the expression a cannot be read"));
    assert!(error.hint.unwrap().contains("later release"));
    // An unknown protobuf field number represents an unknown kind of expression.
    let unknown = ScalarExpr { bytes: [&written.bytes[..5], &[0xfa, 0x06, 0]].concat(), ..written };
    assert_eq!(decode_logical(&unknown).unwrap_err().code, Code::Unsupported);
}
