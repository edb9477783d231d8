//! Tests that values survive their columns, and that those which cannot are rejected.

use std::sync::Arc;

use arrow::array::{ArrayRef, DictionaryArray, DurationSecondArray, Int32Array, StringArray, UInt64Array};
use arrow::datatypes::{DataType, Int8Type, TimeUnit};

use super::*;
use crate::{Context, Datum, Field, Modifier, Type, io};

fn parsed(text: &str, data_type: &Type) -> Datum {
    io::input(text, data_type, &Context::default()).unwrap()
}

fn texts(column: &ArrayRef) -> Vec<String> {
    let (data_type, _) = type_of(column.data_type());
    read_column(column).unwrap().iter().map(|value| io::to_text(value, &data_type, &Context::default())).collect()
}

#[test]
fn a_slice_of_a_column_has_the_values_that_were_written() {
    let field = Field { name: "a".into(), data_type: Type::INT4 };
    let entry = Datum::Record([Datum::from("key"), Datum::Null].into());
    let scalars = [
        (Type::BOOL, None, "t"),
        (Type::INT2, None, "-32768"),
        (Type::FLOAT4, None, "0.1"),
        (Type::NUMERIC, Some(Modifier::Decimal(5, 2)), "-999.99"),
        (Type::TEXT, None, "größer"),
        (Type::BYTEA, None, "\\x00ff"),
        (Type::DATE, None, "0044-03-15 BC"),
        (Type::TIME, Some(Modifier::Precision(3)), "23:59:59.999"),
        (Type::TIMESTAMP, Some(Modifier::Precision(3)), "1969-12-31 23:59:59.999"),
        (Type::TIMESTAMPTZ, None, "2024-03-31 01:00:00.000001+00"),
        (Type::INTERVAL, None, "1 mon -2 days 00:00:00.5"),
        (Type::array(Type::INT8), None, "{1,NULL,3}"),
    ];
    let scalars = scalars.map(|(data_type, modifier, text)| (parsed(text, &data_type), data_type, modifier));
    let nested = [
        (Datum::Record([Datum::Int(7)].into()), Type::Record([field].into()), None),
        (Datum::array([entry]), Type::Map(Arc::new(Type::TEXT), Arc::new(Type::INT4)), None),
    ];
    for (value, data_type, modifier) in scalars.into_iter().chain(nested) {
        let values = [value.clone(), Datum::Null, value];
        let column = write_column(&values, &data_type, &arrow_type(&data_type, modifier), &Context::default()).unwrap();
        assert_eq!(read_column(&column.slice(1, 2)).unwrap(), values[1..], "{data_type}");
        assert_eq!(type_of(column.data_type()), (data_type, modifier));
    }
}

#[test]
fn rows_are_appended_one_after_the_other() {
    let columns: [ArrayRef; 2] =
        [Arc::new(Int32Array::from(vec![Some(1), None])), Arc::new(StringArray::from(vec!["a", "b"]))];
    let mut values = vec![Datum::Int(0)];
    append_rows(&columns, &mut values).unwrap();
    append_rows(&columns.map(|column| column.slice(0, 0)), &mut values).unwrap();
    assert_eq!(values, [Datum::Int(0), Datum::Int(1), "a".into(), Datum::Null, "b".into()]);
}

#[test]
fn columns_of_other_libraries_are_read() {
    let words: ArrayRef = Arc::new(["a", "b", "a"].into_iter().collect::<DictionaryArray<Int8Type>>());
    assert_eq!(texts(&words), ["a", "b", "a"]);
    assert_eq!(texts(&(Arc::new(DurationSecondArray::from(vec![-90_000])) as ArrayRef)), ["-1 days -01:00:00"]);
    assert!(read_column(&UInt64Array::from(vec![u64::MAX])).is_err());
}

#[test]
fn a_value_that_does_not_fit_its_column_is_rejected() {
    for (text, data_type, target, state) in [
        ("999.995", Type::NUMERIC, DataType::Decimal128(5, 2), "22003"),
        ("NaN", Type::NUMERIC, DataType::Decimal128(5, 2), "22003"),
        ("128", Type::INT2, DataType::Int8, "22003"),
        ("infinity", Type::DATE, DataType::Date32, "22008"),
        ("3000-01-01", Type::TIMESTAMP, DataType::Timestamp(TimeUnit::Nanosecond, None), "22008"),
        ("1 month", Type::INTERVAL, DataType::Duration(TimeUnit::Microsecond), "22015"),
        ("{{1},{2}}", Type::array(Type::INT4), DataType::new_list(DataType::Int32, true), "2202E"),
    ] {
        let error = write_column([&parsed(text, &data_type)], &data_type, &target, &Context::default()).unwrap_err();
        assert_eq!(error.state().0, state, "{text}");
    }
}
