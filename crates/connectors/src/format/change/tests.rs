//! Tests of the changelog that the JSON change formats produce, and of the events that they reject.

mod partial_rows;
mod producer_values;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use weir_connector_kinds::DEBEZIUM_SCHEMA;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::{Code, Error, Result};

use crate::format::layout::Layout;
use crate::format::rows::Decoded;
use crate::format::tests::{options, read};

type Options<'a> = &'a [(&'a str, &'a str)];

const KEY: (&str, &str) = (KEY_FIELDS, "id");
const IGNORES: (&str, &str) = ("json.ignore-parse-errors", "true");
const CANAL: (&str, &str) = ("format", "canal-json");
const MAXWELL: (&str, &str) = ("format", "maxwell-json");
const OGG: (&str, &str) = ("format", "ogg-json");
const UNAVAILABLE: &str = "__debezium_unavailable_value";

fn column(name: &str, data_type: DataType) -> Field {
    Field::new(name, data_type, true)
}

fn list(element: DataType) -> DataType {
    DataType::List(Arc::new(column("element", element)))
}

fn map(value: DataType) -> DataType {
    let entry = Fields::from(vec![Field::new("key", DataType::Utf8, false), column("value", value)]);
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false)
}

/// The named columns of the table `(id INT, city STRING, amount INT)`.
fn columns(names: &[&str]) -> Vec<Field> {
    let data_type = |name: &str| match name {
        "city" => DataType::Utf8,
        DELETED_COLUMN => DataType::Boolean,
        _ => DataType::Int32,
    };
    names.iter().map(|name| column(name, data_type(name))).collect()
}

fn all() -> Vec<Field> {
    columns(&["id", "city", "amount"])
}

fn upserts() -> Vec<Field> {
    columns(&["id", "city", "amount", DELETED_COLUMN])
}

fn postgresql(op: &str, before: &str, after: &str) -> String {
    format!(r#"{{"before":{before},"after":{after},"source":{{"connector":"postgresql"}},"op":"{op}"}}"#)
}

fn decode(fields: Vec<Field>, given: Options<'_>, records: &[&str]) -> Result<Decoded> {
    let spec = options(&[&[("format", "debezium-json")], given].concat());
    read(&mut super::json::decoder(&spec, Arc::new(Schema::new(fields)))?, records)
}

/// One line for each row, such as `-U 1|Oslo|NULL`.
pub(in crate::format) fn lines(rows: &RecordBatch, ops: Option<&[u8]>) -> Vec<String> {
    let format = FormatOptions::new().with_null("NULL");
    let columns: Vec<_> =
        rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &format).unwrap()).collect();
    let line = |row: usize| {
        let values: Vec<String> = columns.iter().map(|column| column.value(row).to_string()).collect();
        format!("{} {}", ["+I", "-U", "+U", "-D"][ops.map_or(0, |ops| usize::from(ops[row]))], values.join("|"))
    };
    (0..rows.num_rows()).map(line).collect()
}

#[track_caller]
fn changelog(fields: Vec<Field>, given: Options<'_>, records: &[&str]) -> Vec<String> {
    let decoded = decode(fields, given, records).unwrap();
    lines(&decoded.rows, decoded.ops.as_deref())
}

/// Asserts that the records are accepted with warnings that have the `expected` prefixes.
#[track_caller]
fn assert_warnings(fields: Vec<Field>, given: Options<'_>, records: &[&str], expected: &[&str]) {
    let warnings: Vec<_> =
        decode(fields, given, records).unwrap().warnings.iter().map(|warning| warning.message).collect();
    let is_expected = warnings.iter().zip(expected).all(|(warning, start)| warning.starts_with(start));
    assert!(is_expected && warnings.len() == expected.len(), "{warnings:?}");
}

/// Asserts that the last record is rejected for this reason, even by a table that skips malformed records.
#[track_caller]
fn assert_never_skipped(fields: Vec<Field>, given: Options<'_>, records: &[&str], reason: &str) -> Error {
    let error = decode(fields, &[given, &[IGNORES]].concat(), records).err().expect("an error");
    assert_eq!(error.code, Code::MalformedRecord);
    assert_eq!(error.message, format!("record {} could not be decoded", records.len() - 1));
    assert!(error.detail.as_ref().unwrap().starts_with(reason), "{error:?}");
    error
}

#[test]
fn all_formats_produce_the_same_changelog() {
    let old = r#"{"id":1,"city":"Oslo","amount":null}"#;
    let new = r#"{"id":1,"city":"Oslo","amount":5}"#;
    let debezium = [postgresql("r", "null", old), postgresql("u", old, new), postgresql("d", new, "null")];
    let reordered = [
        format!(r#"{{"op":"\u0063","after":{old}}}"#),
        format!(r#"{{"op":"u","after":{new},"before":{old}}}"#),
        format!(r#"{{"op":"d","before":{new},"after":{new}}}"#),
    ];
    let with_schema = debezium.each_ref().map(|event| format!(r#"{{"schema":{{}},"payload":{event}}}"#));
    let canal = [
        format!(r#"{{"type":"INSERT","data":[{old}],"old":null}}"#),
        format!(r#"{{"type":"UPDATE","data":[{new}],"old":[{{"amount":null}}]}}"#),
        format!(r#"{{"type":"DELETE","data":[{new}]}}"#),
    ];
    let maxwell = [
        format!(r#"{{"type":"bootstrap-insert","data":{old}}}"#),
        format!(r#"{{"type":"update","data":{new},"old":{{"amount":null}}}}"#),
        format!(r#"{{"type":"delete","data":{new}}}"#),
    ];
    let ogg = [
        format!(r#"{{"op_type":"I","after":{old}}}"#),
        format!(r#"{{"op_type":"U","before":{old},"after":{{"id":1,"amount":5}}}}"#),
        format!(r#"{{"op_type":"D","before":{new}}}"#),
    ];
    let schema = (DEBEZIUM_SCHEMA, "true");
    for (option, [insert, update, delete]) in
        [(KEY, debezium), (KEY, reordered), (schema, with_schema), (CANAL, canal), (MAXWELL, maxwell), (OGG, ogg)]
    {
        let records = [insert.as_str(), "", &update, " null ", &delete];
        let decoded = decode(all(), &[option], &records).unwrap();
        let expected = ["+I 1|Oslo|NULL", "-U 1|Oslo|NULL", "+U 1|Oslo|5", "-D 1|Oslo|5"];
        assert_eq!(lines(&decoded.rows, decoded.ops.as_deref()), expected, "{update}");
        assert_eq!(decoded.records.unwrap(), [0, 2, 2, 4]);
        let expected = ["+I 1|Oslo|NULL|NULL", "+I 1|Oslo|5|NULL", "+I 1|Oslo|5|true"];
        assert_eq!(changelog(upserts(), &[option, KEY], &records), expected, "{update}");
    }
}

#[test]
fn malformed_events_fail_the_job_or_are_skipped() {
    for (option, record, reason) in [
        (KEY, r#"{"before":{"id":1},"op":"u"}"#, "the event does not contain the new row"),
        (KEY, r#"{"after":{"id":1},"op":"x"}"#, "the operation 'x' is unknown"),
        (KEY, r#"{"after":{"id":1}}"#, "the record has no 'op'"),
        (KEY, r#"{"after":7,"op":"c"}"#, "a row of the event is not a JSON object"),
        ((DEBEZIUM_SCHEMA, "true"), r#"{"after":{"id":1}}"#, "the record has no 'payload'"),
        (MAXWELL, r#"{"data":{}}"#, "the record has no 'type'"),
        (CANAL, r#"{"type":"INSERT","data":[{"id":1}]} {}"#, "not exactly one JSON object"),
        (OGG, r#"{"op_type":"I","after":{"id":1}} {}"#, "not exactly one JSON object"),
    ] {
        let error = decode(all(), &[option], &[record]).err().unwrap();
        assert_eq!(error.detail.unwrap(), format!("{reason}; the record is {record}"));
        let decoded = decode(all(), &[option, IGNORES], &[record]).unwrap();
        assert_eq!((decoded.rows.num_rows(), decoded.skipped), (0, 1), "{record}");
    }
    let own_option = ("debezium-json.ignore-parse-errors", "true");
    assert_eq!(decode(all(), &[own_option], &["{"]).unwrap().skipped, 1);
}

#[test]
fn events_are_not_skipped_because_the_schema_option_is_wrong() {
    let event = r#"{"after":{"id":1},"op":"c"}"#;
    let wrapped = format!(r#"{{"schema":{{}},"payload":{event}}}"#);
    for error in [
        assert_never_skipped(all(), &[], &[&wrapped], "the record has a 'payload' but no 'op'"),
        assert_never_skipped(all(), &[(DEBEZIUM_SCHEMA, "true")], &[event], "the record has no 'payload'"),
    ] {
        assert!(error.hint.unwrap().contains(DEBEZIUM_SCHEMA));
    }
}

#[test]
fn an_old_row_with_only_its_key_is_rejected_whichever_columns_are_read() {
    let insert = postgresql("c", "null", r#"{"id":1,"city":"Oslo","amount":10}"#);
    let reason = "the old row has values only in its key";
    for before in [r#"{"id":1}"#, r#"{"id":1,"city":null,"amount":null}"#, r#"{"id":1,"city":"","amount":0}"#] {
        let delete = postgresql("d", before, "null");
        let not_null = vec![Field::new("amount", DataType::Int32, false)];
        for fields in [all(), columns(&["amount"]), columns(&["city"]), not_null] {
            for given in [&[KEY][..], &[]] {
                let error = assert_never_skipped(fields.clone(), given, &[&insert, &delete], reason);
                assert!(error.hint.unwrap().contains("REPLICA IDENTITY FULL"));
            }
        }
        assert_eq!(changelog(columns(&["id"]), &[KEY], &[&insert, &delete]), ["+I 1", "-D 1"]);
    }
    let new_key = postgresql("u", r#"{"id":1,"city":null,"amount":null}"#, r#"{"id":2,"city":"Oslo","amount":10}"#);
    assert_never_skipped(columns(&["amount"]), &[KEY], &[&insert, &new_key], reason);
    let no_old_row = postgresql("u", "null", r#"{"id":1,"city":"Oslo","amount":11}"#);
    assert_never_skipped(all(), &[KEY], &[&insert, &no_old_row], "the event does not contain the old row");
}

#[test]
fn a_complete_row_of_nulls_can_be_updated_and_deleted() {
    let nulls = r#"{"id":1,"city":null,"amount":null}"#;
    let insert = postgresql("c", "null", nulls);
    let update = postgresql("u", nulls, r#"{"id":1,"city":"Oslo","amount":null}"#);
    let delete = postgresql("d", nulls, "null");
    for given in [&[KEY][..], &[]] {
        assert_eq!(changelog(all(), given, &[&update]), ["-U 1|NULL|NULL", "+U 1|Oslo|NULL"]);
        assert_eq!(changelog(all(), given, &[&insert, &delete]), ["+I 1|NULL|NULL", "-D 1|NULL|NULL"]);
    }
    // After the update, the same delete no longer matches the row.
    assert_never_skipped(all(), &[KEY], &[&insert, &update, &delete], "the old row has values only in its key");
    let assumes = ("debezium-json.assume-complete-rows", "true");
    assert_eq!(changelog(all(), &[KEY, assumes], &[&delete]), ["-D 1|NULL|NULL"]);
    let mysql = delete.replace("postgresql", "mysql");
    assert_eq!(changelog(all(), &[KEY], &[&mysql]), ["-D 1|NULL|NULL"]);
}

#[test]
fn a_row_of_zeros_can_be_deleted_once_the_table_has_sent_a_complete_old_row() {
    let complete = postgresql("d", r#"{"id":1,"city":"Oslo","amount":3}"#, "null");
    let zeros = postgresql("d", r#"{"id":2,"city":null,"amount":0}"#, "null");
    assert_eq!(changelog(all(), &[KEY], &[&complete, &zeros]), ["-D 1|Oslo|3", "-D 2|NULL|0"]);
}

#[test]
fn an_old_row_that_omits_a_column_is_rejected() {
    let reason = "column amount: the old row has no value for this column";
    let insert = r#"{"op_type":"I","after":{"id":1,"city":"Oslo","amount":5}}"#;
    let update = r#"{"op_type":"U","before":{"id":1,"city":"Oslo"},"after":{"id":1,"city":"Bonn"}}"#;
    assert_never_skipped(all(), &[OGG], &[insert, update], reason);
    assert_never_skipped(all(), &[OGG], &[update], reason);
    assert_never_skipped(upserts(), &[OGG, KEY], &[update], "column amount: the new row has no value");
    let insert = r#"{"op":"c","after":{"id":1,"city":"Oslo","amount":5}}"#;
    assert_never_skipped(all(), &[], &[insert, r#"{"op":"d","before":{"id":1,"city":"Oslo"}}"#], reason);
    let update = r#"{"op":"u","before":{"id":1,"city":"Oslo"},"after":{"id":1,"city":"Oslo","amount":6}}"#;
    assert_never_skipped(all(), &[], &[update], reason);
    let insert = r#"{"type":"insert","data":{"id":1,"city":"Oslo","amount":5}}"#;
    let minimal = r#"{"type":"update","data":{"id":1,"city":"Bonn"},"old":{"city":"Oslo"}}"#;
    assert_never_skipped(all(), &[MAXWELL], &[insert, minimal], reason);
}

#[test]
fn a_column_that_inserts_omit_may_be_omitted_from_old_rows() {
    let expected = ["+I 1|Oslo|NULL", "-D 1|Oslo|NULL"];
    let row = r#"{"id":1,"city":"Oslo"}"#;
    let ogg = [format!(r#"{{"op_type":"I","after":{row}}}"#), format!(r#"{{"op_type":"D","before":{row}}}"#)];
    assert_eq!(changelog(all(), &[OGG], &[&ogg[0], &ogg[1]]), expected);
    assert_eq!(changelog(all(), &[KEY], &[&postgresql("c", "null", row), &postgresql("d", row, "null")]), expected);
    assert_eq!(changelog(all(), &[OGG, ("ogg-json.encode.ignore-null-fields", "true")], &[&ogg[1]]), expected[1..]);
}

#[test]
fn an_upsert_table_needs_only_the_key_of_the_old_row() {
    let records = [
        r#"{"before":null,"after":{"id":1,"amount":2},"op":"u"}"#,
        r#"{"before":{"id":1.0},"after":{"id":1,"amount":3},"op":"u"}"#,
        r#"{"before":{"id":1},"after":{"id":2,"amount":4},"op":"u"}"#,
        r#"{"before":{"id":2},"after":null,"op":"d"}"#,
    ];
    assert_eq!(
        changelog(columns(&["id", "amount", DELETED_COLUMN]), &[KEY], &records),
        ["+I 1|2|NULL", "+I 1|3|NULL", "+I 1|NULL|true", "+I 2|4|NULL", "+I 2|NULL|true"]
    );
}

#[test]
fn an_unchanged_long_value_comes_from_the_old_row_or_fails_the_job() {
    let as_json = |value: serde_json::Value| value.to_string();
    let base64 = crate::format::scalars::base64(UNAVAILABLE.as_bytes());
    for (data_type, old, placeholder, shown) in [
        (DataType::Utf8, r#""long""#, as_json(UNAVAILABLE.into()), "long"),
        (DataType::Binary, r#""AP8=""#, as_json(base64.into()), "00ff"),
        (list(DataType::Utf8), r#"["a","b"]"#, as_json([UNAVAILABLE].into()), "[a, b]"),
        (list(DataType::Int64), "[1,2]", as_json(UNAVAILABLE.as_bytes().into()), "[1, 2]"),
        (map(DataType::Utf8), r#"{"a":"b"}"#, as_json(serde_json::json!({UNAVAILABLE: UNAVAILABLE})), "{a: b}"),
    ] {
        let fields = || vec![column("id", DataType::Int32), column("body", data_type.clone())];
        let old = format!(r#"{{"id":1,"body":{old}}}"#);
        let new = format!(r#"{{"id":1,"body":{placeholder}}}"#);
        let expected = [format!("-U 1|{shown}"), format!("+U 1|{shown}")];
        assert_eq!(changelog(fields(), &[KEY], &[&postgresql("u", &old, &new)]), expected);
        let reason = "column body: the event has the placeholder";
        for event in [postgresql("c", "null", &new), postgresql("u", &new, &new), postgresql("d", &new, "null")] {
            assert_never_skipped(fields(), &[KEY], &[&event], reason);
        }
        let upserts = [fields(), columns(&[DELETED_COLUMN])].concat();
        assert_never_skipped(upserts.clone(), &[KEY], &[&postgresql("u", "null", &new)], reason);
        assert_never_skipped(upserts, &[KEY], &[&postgresql("u", r#"{"id":1,"body":null}"#, &new)], reason);
    }
    let option = "debezium-json.unavailable-value-placeholder";
    let insert = |city: &str| postgresql("c", "null", &format!(r#"{{"city":"{city}"}}"#));
    assert_never_skipped(
        all(),
        &[(option, "n/a")],
        &[&insert("n/a")],
        "column city: the event has the placeholder 'n/a'",
    );
    assert_eq!(changelog(columns(&["city"]), &[(option, "")], &[&insert(UNAVAILABLE)]), [format!("+I {UNAVAILABLE}")]);
}

#[test]
fn truncate_fails_the_job_unless_the_table_ignores_it() {
    for (format, record) in [
        ("debezium-json", r#"{"before":null,"after":null,"op":"t"}"#),
        ("canal-json", r#"{"type":"TRUNCATE","isDdl":true,"data":null}"#),
        ("ogg-json", r#"{"op_type":"T"}"#),
    ] {
        let option = format!("{format}.ignore-truncate");
        let error = assert_never_skipped(all(), &[("format", format)], &[record], "the table was emptied by TRUNCATE");
        assert!(error.hint.unwrap().contains(&option));
        let decoded = decode(all(), &[("format", format), (&option, "true")], &[record, record]).unwrap();
        assert_eq!((decoded.rows.num_rows(), decoded.skipped, decoded.warnings.len()), (0, 0, 1));
    }
}

#[test]
fn events_that_change_no_rows_are_not_errors() {
    for (option, record) in [
        (KEY, r#"{"op":"m","message":{"prefix":"audit","content":"AA=="}}"#),
        (KEY, r#"{"ts_ms":1700000000000}"#),
        (KEY, r#"{"source":{},"ts_ms":1,"databaseName":"shop","ddl":"ALTER TABLE t ADD c INT","tableChanges":[]}"#),
        (KEY, r#"{"status":"BEGIN","id":"571","event_count":null,"data_collections":null}"#),
        ((DEBEZIUM_SCHEMA, "true"), r#"{"schema":{},"payload":{"ts_ms":1700000000000}}"#),
        ((DEBEZIUM_SCHEMA, "true"), r#"{"schema":null,"payload":null}"#),
        (CANAL, r#"{"type":"ALTER","isDdl":true,"data":null}"#),
        (CANAL, r#"{"type":"QUERY","isDdl":false,"data":null}"#),
        (CANAL, r#"{"type":"TIDB_WATERMARK","isDdl":false,"data":null}"#),
        (MAXWELL, r#"{"type":"table-alter","old":{"table":"t"},"def":{"table":"t"}}"#),
        (MAXWELL, r#"{"type":"bootstrap-start","data":{}}"#),
    ] {
        assert_eq!(changelog(all(), &[option], &[record]), [""; 0], "{record}");
    }
}

#[test]
fn canal_reads_only_the_included_tables() {
    let records = [
        r#"{"type":"TRUNCATE","isDdl":true,"database":"shop","table":"other"}"#,
        r#"{"type":"INSERT","data":[{"id":"1"}],"database":"shopping","table":"café"}"#,
        r#"{"type":"INSERT","data":[{"id":"2"},{"id":"3"}],"database":"shop","table":"caf\u00e9"}"#,
    ];
    let given = [CANAL, ("canal-json.database.include", "shop|other"), ("canal-json.table.include", "café")];
    assert_eq!(changelog(columns(&["id"]), &given, &records), ["+I 2", "+I 3"]);
}

#[test]
fn old_values_replace_whole_columns_even_if_they_are_objects() {
    let extra = DataType::Struct(vec![column("size", DataType::Utf8), column("fit", DataType::Utf8)].into());
    let fields = || vec![column("amount", DataType::Int32), column("extra", extra.clone())];
    let update = |old: &str| format!(r#"{{"type":"update","data":{{"amount":2,"extra":{{"size":"L"}}}},"old":{old}}}"#);
    assert_eq!(changelog(fields(), &[MAXWELL], &[&update(r#"{"amount":1}"#)])[0], "-U 1|{size: L, fit: NULL}");
    assert_eq!(
        changelog(fields(), &[MAXWELL], &[&update(r#"{"extra":{"fit":"slim"}}"#)])[0],
        "-U 2|{size: NULL, fit: slim}"
    );
}

/// An insert with its Connect schema, of a row whose only field `v` has this logical type.
fn with_schema(logical_type: &str, value: &str) -> String {
    let field = format!(r#"{{"field":"v","name":"{logical_type}","parameters":{{"scale":"2"}}}}"#);
    let schema = format!(r#"{{"fields":[{{"field":"before"}},{{"field":"after","fields":[{field}]}}]}}"#);
    format!(r#"{{"schema":{schema},"payload":{{"after":{{"v":{value}}},"op":"c"}}}}"#)
}

#[test]
fn decimals_are_read_in_every_encoding_of_kafka_connect() {
    let decimal = "org.apache.kafka.connect.data.Decimal";
    let variable = "io.debezium.data.VariableScaleDecimal";
    let records = [
        with_schema(decimal, "1500"),
        with_schema(decimal, "1.5e3"),
        with_schema(decimal, r#""Aknw""#),
        with_schema(variable, r#"{"scale":-2,"value":"Dw=="}"#),
        with_schema("", r#""1500""#),
    ];
    let records = records.each_ref().map(String::as_str);
    for (data_type, expected) in
        [(DataType::Decimal128(10, 1), "+I 1500.0"), (DataType::Int64, "+I 1500"), (DataType::Float64, "+I 1500.0")]
    {
        assert_eq!(changelog(vec![column("v", data_type)], &[(DEBEZIUM_SCHEMA, "true")], &records), [expected; 5]);
    }
    let schemaless = r#"{"after":{"v":{"scale":3,"value":"5Cs="}},"op":"c"}"#;
    assert_eq!(changelog(vec![column("v", DataType::Decimal128(10, 2))], &[], &[schemaless]), ["+I -7.13"]);
    assert!(decode(vec![column("v", DataType::Int64)], &[], &[schemaless]).is_err());
}

#[test]
fn times_have_the_unit_that_the_schema_of_each_event_gives() {
    let records = [
        with_schema("io.debezium.time.Timestamp", "1769817600000"),
        with_schema("io.debezium.time.MicroTimestamp", "1769817600000000"),
        with_schema("io.debezium.time.NanoTimestamp", "1769817600000000000"),
        with_schema("org.apache.kafka.connect.data.Timestamp", "1769817600000"),
        with_schema("io.debezium.time.Date", "20484"),
    ];
    let records = records.each_ref().map(String::as_str);
    for (data_type, expected) in [
        (DataType::Timestamp(TimeUnit::Microsecond, None), "+I 2026-01-31T00:00:00"),
        (DataType::Date32, "+I 2026-01-31"),
    ] {
        assert_eq!(changelog(vec![column("v", data_type)], &[(DEBEZIUM_SCHEMA, "true")], &records), [expected; 5]);
    }
}

/// Reads these metadata keys and then the column `id`, as a source does. Each metadata column is named after its key.
fn with_metadata(given: Options<'_>, keys: Vec<(&str, DataType)>, record: &str) -> Vec<String> {
    let metadata: BTreeMap<usize, String> = keys.iter().map(|(key, _)| (*key).to_owned()).enumerate().collect();
    let fields = keys.into_iter().map(|(key, data_type)| column(key, data_type)).chain(columns(&["id"]));
    let layout = Layout::new(&Arc::new(Schema::new(fields.collect::<Fields>())), &metadata);
    let physical = layout.physical.fields().iter().map(|field| field.as_ref().clone()).collect();
    let decoded = decode(physical, given, &[record]).unwrap();
    let rows = layout.assemble(&decoded.rows, |key, _| panic!("{key} is not of the connector")).unwrap();
    lines(&rows, decoded.ops.as_deref())
}

#[test]
fn every_row_of_an_event_has_its_metadata() {
    let instant = |unit| DataType::Timestamp(unit, Some("+00:00".into()));
    let millis = || instant(TimeUnit::Millisecond);
    let event =
        r#"{"before":{"id":1},"after":{"id":2},"source":{"table":"t","ts_ms":1000,"db":null},"op":"u","ts_ms":2000}"#;
    let keys = vec![
        ("value.source.table", DataType::Utf8),
        ("source.database", DataType::Utf8),
        ("source.timestamp", millis()),
        ("ingestion-timestamp", millis()),
        ("source.properties", map(DataType::Utf8)),
    ];
    let metadata = "t|NULL|1970-01-01T00:00:01Z|1970-01-01T00:00:02Z|{table: t, ts_ms: 1000, db: NULL}";
    assert_eq!(with_metadata(&[], keys, event), [format!("-U {metadata}|1"), format!("+U {metadata}|2")]);

    let event = r#"{"schema":{"type":"struct"},"payload":{"after":{"id":1},"op":"c"}}"#;
    let keys = vec![("schema", DataType::Utf8), ("source.table", DataType::Utf8)];
    assert_eq!(with_metadata(&[(DEBEZIUM_SCHEMA, "true")], keys, event), [r#"+I {"type":"struct"}|NULL|1"#]);

    let event = r#"{"type":"INSERT","data":[{"id":"1","table":"chair"}],"table":"t","es":1000,"pkNames":["id"],"sqlType":{"id":4}}"#;
    let keys = vec![
        ("table", DataType::Utf8),
        ("event-timestamp", millis()),
        ("pk-names", list(DataType::Utf8)),
        ("sql-type", map(DataType::Int32)),
    ];
    assert_eq!(with_metadata(&[CANAL], keys, event), ["+I t|1970-01-01T00:00:01Z|[id]|{id: 4}|1"]);

    let event = r#"{"type":"insert","data":{"id":1},"ts":1769853600}"#;
    assert_eq!(
        with_metadata(&[MAXWELL], vec![("ingestion-timestamp", millis())], event),
        ["+I 2026-01-31T10:00:00Z|1"]
    );

    let event = r#"{"op_type":"I","after":{"id":1},"op_ts":"2026-01-31 10:00:00.000001"}"#;
    let keys = vec![("event-timestamp", instant(TimeUnit::Microsecond))];
    assert_eq!(with_metadata(&[OGG], keys, event), ["+I 2026-01-31T10:00:00.000001Z|1"]);
}
