//! Tests that functions marked as infallible do not fail for any input.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Int32Array, ListArray, ListBuilder, MapArray, StringArray, StringBuilder, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::Int32Type;

use super::*;
use crate::registry;

/// Returns values of every type that a parameter accepts, including extremes.
fn values(param: Param) -> Vec<ScalarValue> {
    let texts = ["", " ", "a", "ÄÖ€ß", "-12.5", "2024-01-31 10:00:00", "a,b=%\\_[c", "{\"a\":[1,null]}", "%4"];
    let texts = || texts.into_iter().map(ScalarValue::from);
    let ints = || [i32::MIN, -1, 0, 1, 3, i32::MAX].into_iter().map(ScalarValue::from);
    let longs = || [i64::MIN, -1, 0, 1, 3, i64::MAX].into_iter().map(ScalarValue::from);
    let doubles = || [f64::NAN, f64::NEG_INFINITY, -0.0, 0.5, 1e300].into_iter().map(ScalarValue::from);
    let times = || {
        let instants = [i64::MIN, -1, 0, 1_700_000_000_123, i64::MAX];
        let zoned = |at| ScalarValue::TimestampMillisecond(Some(at), Some("UTC".into()));
        let local = |at| ScalarValue::TimestampMillisecond(Some(at), None);
        instants
            .into_iter()
            .flat_map(move |at| [local(at), zoned(at), ScalarValue::TimestampNanosecond(Some(at), None)])
    };
    let dates = || [i32::MIN, -1, 0, 19_000, i32::MAX].into_iter().map(|day| ScalarValue::Date32(Some(day)));
    let numbers = || {
        let decimals = [0, -12_345, 10_i128.pow(38) - 1].into_iter();
        let narrow = [ScalarValue::from(i8::MIN), ScalarValue::from(i16::MIN), ScalarValue::from(f32::MAX)];
        let decimals = decimals.map(|digits| ScalarValue::Decimal128(Some(digits), 38, 4));
        ints().chain(longs()).chain(doubles()).chain(decimals).chain(narrow)
    };
    match param {
        Param::Text => texts().collect(),
        Param::Int => ints().collect(),
        Param::Long => longs().collect(),
        Param::Double => doubles().collect(),
        Param::Number => numbers().collect(),
        Param::Bool => vec![ScalarValue::from(true), ScalarValue::from(false)],
        Param::Octets => texts().collect(),
        Param::Bytes => vec![ScalarValue::Binary(Some(vec![])), ScalarValue::Binary(Some(vec![0, 255, 65]))],
        Param::Timestamp => times().collect(),
        Param::Date => dates().collect(),
        Param::Temporal => times().chain(dates()).collect(),
        Param::Any => texts().chain(ints()).chain(doubles()).chain(nested()).collect(),
    }
}

fn nested() -> Vec<ScalarValue> {
    let lists = [vec![], vec![Some(3), None, Some(3), Some(i32::MIN)]]
        .map(|list| ScalarValue::List(Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>([Some(list)]))));
    let mut texts = ListBuilder::new(StringBuilder::new());
    texts.append_value([Some("b"), None, Some("ä,")]);
    let texts = ScalarValue::List(Arc::new(texts.finish()));
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["a", "b"]));
    let fields = vec![Field::new("keys", DataType::Utf8, false), Field::new("values", DataType::Int32, true)];
    let entries = StructArray::new(fields.into(), vec![keys, Arc::new(Int32Array::from(vec![Some(1), None]))], None);
    let field = Arc::new(Field::new("entries", entries.data_type().clone(), false));
    let map = MapArray::new(field, OffsetBuffer::new(vec![0, 2].into()), entries, None, false);
    lists.into_iter().chain([texts, ScalarValue::Map(Arc::new(map))]).collect()
}

/// Returns values for a parameter that only receives specific arguments from the planner.
fn written(name: &str, index: usize) -> Option<Vec<ScalarValue>> {
    let texts = |texts: &[&str]| Some(texts.iter().map(|text| ScalarValue::from(*text)).collect());
    let ints = |ints: &[i32]| Some(ints.iter().map(|int| ScalarValue::from(*int)).collect());
    let digits = || [ScalarValue::from(i64::MIN), ScalarValue::Decimal128(Some(-12_345), 38, 4)].into();
    let list = || ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(3), Some(3), Some(i32::MIN)])]);
    match (name, index) {
        ("$extract", 0) => texts(&["YEAR", "QUARTER", "WEEK", "DOW", "DOY", "SECOND", "EPOCH", "MILLENNIUM"]),
        ("$extract_interval", 0) => texts(&["DAY", "SECOND", "MILLISECOND"]),
        ("$extract_interval", 1) => {
            Some([i64::MIN, -1, 90_061_001].map(|millis| ScalarValue::DurationMillisecond(Some(millis))).into())
        }
        ("$timestamp_diff" | "$instant_diff", 0) => texts(&["YEAR", "MONTH", "DAY", "SECOND", "NANOSECOND"]),
        ("$instant_diff", 3) => texts(&["UTC", "Europe/Berlin"]),
        ("$like_pattern", 1) => texts(&["!", "\\"]),
        ("$is_json", 1) => texts(&["VALUE", "OBJECT"]),
        // With a time zone argument, it only casts strings to instants.
        ("$try_cast", 2) => Some(Vec::new()),
        ("$fit", 0) => texts(&["", "ÄÖ€ß"]),
        ("$fit", 1) => ints(&[1, 5]),
        ("$sortable", 0) => Some(digits()),
        ("$multiset", 0) => Some(vec![ScalarValue::List(Arc::new(list()))]),
        (name, _) if name.starts_with("$float_") => Some(values(Param::Double)),
        ("$cut_time", 1) => ints(&[0, 2]),
        ("$sortable", 1) => ints(&[4, 38]),
        ("$window_start" | "$window_end" | "$window_time", 1) => Some(vec![ScalarValue::from(1000_i64)]),
        ("$window_start" | "$window_end" | "$window_time", 2) => Some(vec![ScalarValue::from(5_i64)]),
        _ => None,
    }
}

/// Returns whether the planner can produce these argument types: generic arguments share one type, or match the
/// elements of an array or map.
fn go_together(name: &str, params: &[Param], types: &[DataType]) -> bool {
    let free = |index: usize| matches!(params.get(index).or(params.last()), Some(Param::Any | Param::Number));
    let within = |data_type: &DataType| match &types[0] {
        DataType::List(element) => data_type == element.data_type(),
        DataType::Map(entries, _) => {
            matches!(entries.data_type(), DataType::Struct(fields) if fields[0].data_type() == data_type)
        }
        _ => false,
    };
    let fits = |other: &DataType| match name {
        "array_contains" | "array_position" | "array_remove" | "array_append" | "array_prepend" | "$map_value" => {
            within(other)
        }
        "array_union" | "array_except" | "array_intersect" | "array_concat" | "$array" => *other == types[0],
        "greatest" | "least" => *other == types[0] && !other.is_nested(),
        name if name.starts_with("$nested_") => *other == types[0],
        "$extract_interval" => true,
        _ => *other == types[0] || within(other),
    };
    (1..types.len()).all(|index| !free(index) || fits(&types[index]))
}

/// Returns the Cartesian product of `lists`, or an evenly spaced sample of about `most` combinations.
fn choices(lists: &[Vec<ScalarValue>], most: usize) -> impl Iterator<Item = Vec<ScalarValue>> {
    let all: usize = lists.iter().map(Vec::len).product();
    let step = (all / most).max(1) | 1;
    (0..all).step_by(step).map(|mut number| {
        let pick = |list: &Vec<ScalarValue>| {
            let value = list[number % list.len()].clone();
            number /= list.len();
            value
        };
        lists.iter().map(pick).collect()
    })
}

#[test]
fn infallible_functions_accept_any_value() {
    let mut failed = Vec::new();
    for definition in crate::scalar::all().filter(|definition| matches!(definition.fails, Fails::Never)) {
        let Signature { params, required, variadic, .. } = &definition.signature;
        let mut tried = 0;
        for count in *required..=params.len().max(*required + usize::from(*variadic)) {
            let param = |index: usize| *params.get(index).or(params.last()).unwrap();
            let lists: Vec<_> = (0..count)
                .map(|index| written(definition.name, index).unwrap_or_else(|| values(param(index))))
                .collect();
            for given in choices(&lists, 2_000) {
                let types: Vec<DataType> = given.iter().map(ScalarValue::data_type).collect();
                let Some((wanted, result)) = definition.signature.resolve(&types) else { continue };
                if wanted != types || !go_together(definition.name, params, &types) {
                    continue;
                }
                tried += 1;
                let values: Vec<ColumnarValue> = given.iter().cloned().map(ColumnarValue::Scalar).collect();
                let arguments = Arguments { values: &values, rows: 1, result: &result };
                let said = match catch_unwind(AssertUnwindSafe(|| (definition.eval)(&arguments).map(|_| ()))) {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "panic".to_owned(),
                };
                failed.push(format!("{}{given:?}: {said}", definition.name));
                break;
            }
        }
        assert!(tried > 0, "{} was not tried", definition.name);
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn functions_are_fallible_by_default() {
    let can_fail =
        |name: &str, constants: &[Option<&ScalarValue>]| registry().lookup(name).unwrap().can_fail(constants);
    assert!(can_fail("$timestamp_add", &[None, None, None]));
    assert!(!can_fail("upper", &[None]));
    let pattern = ScalarValue::from("a+");
    assert!(!can_fail("regexp", &[None, Some(&pattern)]));
    assert!(can_fail("regexp", &[None, None]));
}
