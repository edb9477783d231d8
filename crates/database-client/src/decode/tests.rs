//! Tests of the conversions of single values.

use arrow::datatypes::{DataType, Field, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};

use super::*;
use crate::{ColumnDescription, Dialect};

fn decoder(dialect: Dialect, type_name: &str, declared: &DataType) -> ColumnDecoder {
    ColumnDecoder::new(&Field::new("c", declared.clone(), true), &ColumnDescription::new(dialect, "c", type_name))
        .unwrap()
}

fn shown(mut decoder: ColumnDecoder, value: &Value) -> Option<String> {
    decoder.append_mysql(value).ok()?;
    let array = decoder.finish().ok()?;
    ArrayFormatter::try_new(&array, &FormatOptions::new().with_null("null")).unwrap().value(0).try_to_string().ok()
}

#[test]
fn postgres_values_are_converted_and_damaged_ones_do_not_panic() {
    let list = |item| DataType::new_list(item, true);
    let timestamp = DataType::Timestamp(TimeUnit::Millisecond, None);
    for (type_name, declared, text, expected) in [
        ("bigint", DataType::Int64, "-9223372036854775808", Some("-9223372036854775808")),
        ("bigint", DataType::Int32, "2147483648", None),
        ("numeric", DataType::Int32, "1.5", None),
        ("numeric", DataType::Decimal128(4, 2), "-1.005", Some("-1.01")),
        ("numeric", DataType::Decimal128(4, 2), "99.995", None),
        ("numeric", DataType::Decimal128(4, 2), "NaN", Some("null")),
        ("real", DataType::Decimal128(9, 6), "1.5e-05", Some("0.000015")),
        ("bytea", DataType::Binary, "\\x00ff", Some("00ff")),
        ("date", DataType::Date32, "0044-03-15 BC", Some("-0043-03-15")),
        ("date", DataType::Date32, "-infinity", Some("0001-01-01")),
        ("timestamp with time zone", timestamp, "1969-12-31 23:59:59.9999+00", Some("1969-12-31T23:59:59.999")),
        ("text[]", list(DataType::Utf8), r#"[0:3]={a,NULL,"NULL","\"},\\"}"#, Some(r#"[a, null, NULL, "},\]"#)),
        ("integer[]", list(list(DataType::Int32)), "{{1,2},{3,NULL}}", Some("[[1, 2], [3, null]]")),
    ] {
        let decode =
            |text: &[u8]| shown(decoder(Dialect::Postgres, type_name, &declared), &Value::Bytes(text.to_vec()));
        assert_eq!(decode(text.as_bytes()).as_deref(), expected, "{text}");
        for bit in 0..text.len() * 8 {
            let mut damaged = text.as_bytes().to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            decode(&damaged);
            decode(&damaged[..bit / 8]);
        }
    }
}

#[test]
fn the_text_form_and_the_binary_form_of_mysql_agree() {
    let timestamp = DataType::Timestamp(TimeUnit::Millisecond, None);
    for (type_name, declared, text, binary, expected) in [
        ("float", DataType::Utf8, "1.100000023841858", Value::Float(1.1), "1.1"),
        ("int(4) unsigned zerofill", DataType::Utf8, "0070", Value::UInt(70), "70"),
        ("date", DataType::Date32, "0000-00-00", Value::Date(0, 0, 0, 0, 0, 0, 0), "null"),
        ("time(2)", DataType::Utf8, "-25:00:01.50", Value::Time(true, 1, 1, 0, 1, 500_000), "-25:00:01.50"),
        ("timestamp", timestamp, "2024-01-02 03:04:05", Value::Date(2024, 1, 2, 3, 4, 5, 0), "2024-01-02T11:04:05"),
    ] {
        for value in [Value::from(text), binary] {
            let decoder = decoder(Dialect::MySql, type_name, &declared).with_time_zone("GMT+8").unwrap();
            assert_eq!(shown(decoder, &value).unwrap(), expected);
        }
    }
}

#[test]
fn a_declared_type_that_rounds_gets_a_warning_with_the_type_that_does_not() {
    let decimal = |scale| DataType::Decimal128(38, scale);
    for (dialect, type_name, declared, remedy) in [
        (Dialect::Postgres, "numeric", decimal(0), Some("DECIMAL(38, 18), or as STRING if it needs more digits")),
        (Dialect::Postgres, "numeric", decimal(18), None),
        (Dialect::Postgres, "numeric(12,3)", decimal(3), None),
        (Dialect::Postgres, "numeric(12,3)[]", DataType::new_list(decimal(2), true), Some("ARRAY<DECIMAL(12, 3)>")),
        (Dialect::Postgres, "double precision", DataType::Float32, Some("DOUBLE")),
        (Dialect::Postgres, "bigint", decimal(0), None),
        (Dialect::MySql, "decimal(12,3)", decimal(2), Some("DECIMAL(12, 3)")),
        (Dialect::MySql, "double", decimal(2), Some("DOUBLE")),
    ] {
        let warning =
            ColumnDescription::new(dialect, "c", type_name).rounding_warning(&Field::new("c", declared, true));
        assert_eq!(warning.as_deref().and_then(|text| text.rsplit("; declare it as ").next()), remedy, "{type_name}");
    }
}
