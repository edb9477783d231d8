//! Tests of producer-specific values and messages.

use serde_json::json;
use weir_dataflow::warnings::SourceWarnings;

use super::*;

fn millis() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, None)
}

#[test]
fn a_placeholder_is_recognised_in_arrays_of_decimals_and_timestamps() {
    let numbers = json!(UNAVAILABLE.as_bytes());
    let micros = (weir_connector_kinds::TIMESTAMP_UNIT, "us");
    for (element, old, placeholder, shown) in [
        (DataType::Decimal128(10, 2), json!([1.5]), numbers.clone(), "[1.50]"),
        (millis(), json!([1_769_817_600_000_000_i64]), numbers, "[2026-01-31T00:00:00]"),
        (millis(), json!(["2026-01-31T00:00:00Z"]), json!([UNAVAILABLE]), "[2026-01-31T00:00:00]"),
    ] {
        let fields = || vec![column("v", list(element.clone()))];
        let old = json!({ "v": old }).to_string();
        let new = json!({ "v": placeholder }).to_string();
        let expected = [format!("-U {shown}"), format!("+U {shown}")];
        for given in [&[micros][..], &[micros, IGNORES]] {
            assert_eq!(changelog(fields(), given, &[&postgresql("u", &old, &new)]), expected);
        }
        for event in [postgresql("c", "null", &new), postgresql("u", &new, &old)] {
            assert_never_skipped(fields(), &[micros], &[&event], "column v: the event has the placeholder");
        }
    }
}

#[test]
fn a_placeholder_can_be_given_in_hexadecimal() {
    let option = "debezium-json.unavailable-value-placeholder";
    let update = postgresql("u", r#"{"city":"Oslo"}"#, r#"{"city":"_\u0000"}"#);
    assert_eq!(changelog(columns(&["city"]), &[(option, "hex:5f00")], &[&update]), ["-U Oslo", "+U Oslo"]);
    assert_eq!(decode(all(), &[(option, "hex:5g")], &[]).err().unwrap().code, Code::InvalidArgument);
}

#[test]
fn the_spellings_of_producers_are_read() {
    for (data_type, value, expected) in [
        (DataType::Boolean, r#""1""#, "true"),
        (DataType::Boolean, "0", "false"),
        (millis(), r#""1994-09-30:15:33:00.250""#, "1994-09-30T15:33:00.250"),
        (DataType::Date32, r#""1994-09-30:15:33:00""#, "1994-09-30"),
        (DataType::Date32, r#""2020-04-01Z""#, "2020-04-01"),
        (DataType::Time32(TimeUnit::Millisecond), r#""10:15:30.123Z""#, "10:15:30.123"),
    ] {
        let insert = postgresql("c", "null", &format!(r#"{{"v":{value}}}"#));
        assert_eq!(changelog(vec![column("v", data_type)], &[], &[&insert]), [format!("+I {expected}")]);
    }
    assert!(decode(vec![column("v", DataType::Boolean)], &[], &[&postgresql("c", "null", r#"{"v":2}"#)]).is_err());
}

#[test]
fn the_error_for_a_decimal_without_its_schema_names_the_debezium_setting() {
    let insert = postgresql("c", "null", r#"{"v":"AxY="}"#);
    let hint = decode(vec![column("v", DataType::Decimal128(10, 2))], &[], &[&insert]).err().unwrap().hint.unwrap();
    assert!(hint.contains("decimal.handling.mode") && !hint.contains("ignore-parse-errors"), "{hint}");
}

#[test]
fn a_malformed_row_of_a_canal_message_is_skipped_alone_and_the_job_warns_of_it() {
    let fields = vec![Field::new("id", DataType::Int32, false), column("amount", DataType::Int32)];
    let message = r#"{"type":"INSERT","data":[{"id":"1"},{"id":"4294967295"},{"id":"3","amount":"x"}]}"#;
    let decoded = decode(fields, &[CANAL, IGNORES], &[message]).unwrap();
    assert_eq!(lines(&decoded.rows, None), ["+I 1|NULL", "+I 3|NULL"]);
    assert_eq!(decoded.skipped, 1);
    let warnings = SourceWarnings::default();
    decoded.count_losses("t", &warnings);
    let messages: Vec<String> = warnings.current().into_iter().map(|warning| warning.message).collect();
    assert_eq!(
        messages,
        ["table t: malformed records were skipped", "table t: values that do not fit their columns were read as NULL"]
    );
}

#[test]
fn canal_warns_of_removed_partitions_and_binary_values() {
    let ddl = |sql: &str| format!(r#"{{"type":"ALTER","isDdl":true,"sql":"{sql}"}}"#);
    for sql in ["ALTER TABLE t TRUNCATE PARTITION p0", r"alter table t drop\npartition p0"] {
        assert_warnings(all(), &[CANAL], &[&ddl(sql)], &["a statement has removed a partition"]);
    }
    assert_warnings(all(), &[CANAL], &[&ddl("ALTER TABLE t DROP COLUMN c")], &[]);
    let blob = r#"{"type":"INSERT","data":[{"v":"abcd"}],"mysqlType":{"v":"blob"}}"#;
    assert_warnings(vec![column("v", DataType::Binary)], &[CANAL], &[blob], &["Canal writes binary values"]);
    assert_warnings(vec![column("v", DataType::Utf8)], &[CANAL], &[blob], &[]);
}

#[test]
fn a_timestamp_near_the_epoch_is_not_read_as_days_if_its_unit_is_known() {
    let date = || vec![column("v", DataType::Date32)];
    let insert = |number: i64| postgresql("c", "null", &format!(r#"{{"v":{number}}}"#));
    for (name, number, expected) in [
        ("Timestamp", 1000, "1970-01-01"),
        ("MicroTimestamp", -1, "1969-12-31"),
        ("Timestamp", 1_769_817_600_001, "2026-01-31"),
        ("Date", 1000, "1972-09-27"),
    ] {
        let row = json!({"field": "after", "fields": [{"field": "v", "name": format!("io.debezium.time.{name}")}]});
        let event = format!(r#"{{"schema":{{"fields":[{row}]}},"payload":{}}}"#, insert(number));
        assert_eq!(changelog(date(), &[(DEBEZIUM_SCHEMA, "true")], &[&event]), [format!("+I {expected}")]);
    }
    assert_eq!(changelog(date(), &[("json.date-unit", "ms")], &[&insert(1000)]), ["+I 1970-01-01"]);
    assert_warnings(date(), &[], &[&insert(60_000), &insert(70_000)], &["a number in a DATE column"]);
    assert_warnings(date(), &[("json.date-unit", "d")], &[&insert(60_000)], &[]);
    assert_warnings(date(), &[], &[&insert(20_484), &insert(2_932_896), &insert(-719_162)], &[]);
}

#[test]
fn a_time_without_its_schema_raises_a_warning_unless_its_unit_is_declared_or_certain() {
    let fields = |time: DataType| vec![column("t", time), column("at", millis())];
    let coarse = || fields(DataType::Time32(TimeUnit::Millisecond));
    let fine = || fields(DataType::Time64(TimeUnit::Microsecond));
    let insert = |time: i64| postgresql("c", "null", &format!(r#"{{"t":{time},"at":1769817600000}}"#));
    for fields in [coarse(), fine()] {
        assert_warnings(fields, &[], &[&insert(60_000_000)], &["a number in a TIME column"]);
    }
    assert_warnings(fine(), &[], &[&insert(0), &insert(36_000_000_000)], &[]);
    let units = [("json.timestamp-unit", "ms"), ("json.time-unit", "us")];
    assert_eq!(changelog(coarse(), &units, &[&insert(60_000_000)]), ["+I 00:01:00|2026-01-31T00:00:00"]);
    assert_warnings(coarse(), &units, &[&insert(60_000_000)], &[]);
    let hint = decode(coarse(), &[], &[&insert(36_000_000_000)]).err().unwrap().hint.unwrap();
    assert!(hint.contains("'json.time-unit'"), "{hint}");
}

#[test]
fn the_placeholders_of_geometries_and_of_arrays_of_decimals_and_booleans_are_noticed() {
    let update = |value: serde_json::Value| postgresql("u", "null", &json!({ "v": value }).to_string());
    let fields = |data_type| vec![column("v", data_type), column(DELETED_COLUMN, DataType::Boolean)];
    let reason = "column v: the event has the placeholder";
    let geometry = DataType::Struct(vec![column("wkb", DataType::Binary), column("srid", DataType::Int32)].into());
    for wkb in ["AQEAACDmEAAAAAAA/IPXl8EAAAD8g9eXwQ==", "AQEAACDmEAAADCHn/f9/ZkAYQs77/39WQA=="] {
        assert_never_skipped(fields(geometry.clone()), &[KEY], &[&update(json!({"wkb": wkb, "srid": 4326}))], reason);
    }
    let cents: Vec<f64> = UNAVAILABLE.bytes().map(|byte| f64::from(byte) / 100.0).collect();
    assert_never_skipped(fields(list(DataType::Decimal128(10, 3))), &[KEY], &[&update(json!(cents))], reason);
    let flags = |count: usize| update(json!(vec![true; count]));
    assert_warnings(fields(list(DataType::Boolean)), &[KEY], &[&flags(UNAVAILABLE.len())], &["an array of booleans"]);
    assert_warnings(fields(list(DataType::Boolean)), &[KEY], &[&flags(3)], &[]);
}
