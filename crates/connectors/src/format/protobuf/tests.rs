//! Tests that the output of the official Protobuf library is decoded, that rows round-trip, and that corrupt messages
//! cause errors rather than panics.

use std::path::Path;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use proptest::prelude::*;

use super::super::json_lines::JsonEncoder;
use super::super::rows::Decoded;
use super::super::tests::options;
use super::*;

const FORMAT: (&str, &str) = ("format", "protobuf");
pub(super) const IGNORES: (&str, &str) = ("protobuf.ignore-parse-errors", "true");
pub(super) const DEFAULTS: (&str, &str) = ("protobuf.read-default-values", "true");
pub(super) const CLASS: &str = "protobuf.message-class-name";

pub(super) fn testdata(file: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/formats").join(file).display().to_string()
}

pub(super) fn list(of: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("element", of, true)))
}

pub(super) fn map(key: DataType, value: DataType) -> DataType {
    let entry = Fields::from(vec![Field::new("key", key, false), Field::new("value", value, true)]);
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false)
}

fn orders() -> SchemaRef {
    let customer =
        Fields::from(vec![Field::new("name", DataType::Utf8, true), Field::new("vip", DataType::Boolean, true)]);
    Arc::new(Schema::new(vec![
        Field::new("far", DataType::Int64, true),
        Field::new("id", DataType::Int64, true),
        Field::new("name", DataType::Utf8, true),
        Field::new("price", DataType::Float64, true),
        Field::new("paid", DataType::Boolean, true),
        Field::new("at", DataType::Timestamp(TimeUnit::Millisecond, None), true),
        Field::new("colour", DataType::Utf8, true),
        Field::new("tags", list(DataType::Utf8), true),
        Field::new("changes", list(DataType::Int32), true),
        Field::new("counts", map(DataType::Utf8, DataType::Int32), true),
        Field::new("customer", DataType::Struct(customer), true),
        Field::new("card", DataType::Utf8, true),
        Field::new("cash", DataType::Int64, true),
        Field::new("note", DataType::Utf8, true),
        Field::new("hash", DataType::Binary, true),
    ]))
}

const FIRST: &str = concat!(
    r#"{"far":1099511627776,"id":1,"name":"Bö","price":-0.5,"paid":true,"at":"2026-01-31 10:00:00.005","colour":"BLUE","#,
    r#""tags":["a",""],"changes":[-1,300],"counts":{"x":-3},"customer":{"name":"Ann","vip":null},"card":null,"cash":4000000000,"#,
    r#""note":"","hash":"AP8="}"#,
    "\n"
);

pub(super) fn shown(rows: &RecordBatch) -> String {
    let mut out = Records::default();
    JsonEncoder::new(&rows.schema()).unwrap().encode(rows, &mut out).unwrap();
    String::from_utf8(out.bytes).unwrap()
}

/// The messages that `testdata/formats/make.py` has written.
fn messages() -> Vec<Vec<u8>> {
    let file = std::fs::read(testdata("orders.delimited")).unwrap();
    let mut input = wire::Input(&file);
    let mut messages = Vec::new();
    while !input.0.is_empty() {
        messages.push(input.bytes().unwrap().to_vec());
    }
    messages
}

pub(super) fn read(messages: &[Vec<u8>], schema: SchemaRef, given: &[(&str, &str)]) -> Result<Decoded> {
    let messages: Vec<&[u8]> = messages.iter().map(Vec::as_slice).collect();
    let io = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut decoder = decoder(&options(&[&[FORMAT], given].concat()), schema, io.handle())?;
    decoder.decode(&messages, |index| format!("message {index}"))
}

#[test]
fn messages_from_the_python_library_are_read_with_every_schema_source() {
    let proto = testdata("orders.proto");
    let set = testdata("orders.desc");
    let text = std::fs::read_to_string(&proto).unwrap();
    for (option, value, class) in [
        ("protobuf.schema-file", proto.as_str(), "shop.Order"),
        ("protobuf.schema-file", &set, "com.example.shop.Orders$Order"),
        ("protobuf.schema", &text, "shop.Order"),
    ] {
        let rows = read(&messages(), orders(), &[(option, value), (CLASS, class)]).unwrap().rows;
        let second = concat!(
            r#"{"far":0,"id":0,"name":"","price":0.0,"paid":false,"at":null,"colour":"NONE","tags":null,"changes":null,"counts":null,"#,
            r#""customer":{"name":"","vip":true},"card":"4711","cash":null,"note":null,"hash":""}"#,
            "\n"
        );
        assert_eq!(shown(&rows), format!("{FIRST}{second}"), "{option}");
    }
}

#[test]
fn missing_fields_get_defaults_if_configured() {
    let file = testdata("orders.proto");
    let given = [("protobuf.schema-file", file.as_str()), (CLASS, "shop.Order"), DEFAULTS];
    let rows = read(&[Vec::new()], orders(), &given).unwrap().rows;
    let expected = concat!(
        r#"{"far":0,"id":0,"name":"","price":0.0,"paid":false,"at":"1970-01-01 00:00:00","colour":"NONE","tags":[],"changes":[],"#,
        r#""counts":{},"customer":{"name":"","vip":false},"card":"","cash":0,"note":"","hash":""}"#,
        "\n"
    );
    assert_eq!(shown(&rows), expected);
}

const SIMPLE: &str = r#"syntax = "proto2"; message M {
    optional int32 n = 1 [default = 7]; optional string s = 2; repeated string l = 3; map<string, string> m = 4;
    optional M inner = 5; oneof one { int64 a = 6; int64 b = 7; } }"#;

fn simple(given: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
    [&[("protobuf.schema", SIMPLE), (CLASS, "M")], given].concat()
}

pub(super) fn written(rows: &RecordBatch, given: &[(&str, &str)]) -> Vec<Vec<u8>> {
    let mut out = Records::default();
    let spec = options(&[&[FORMAT], given].concat());
    ProtobufEncoder::new(&spec, &rows.schema()).unwrap().encode(rows, &mut out).unwrap();
    out.iter().map(<[u8]>::to_vec).collect()
}

/// Parses rows from JSON.
pub(super) fn parsed(schema: &SchemaRef, json: &str) -> RecordBatch {
    let mut decoder = super::super::json::decoder(&options(&[]), Arc::clone(schema)).unwrap();
    decoder.decode(&[json.as_bytes()], |_| String::new()).unwrap().rows
}

#[test]
fn nulls_in_lists_are_written_as_configured_and_the_last_oneof_column_wins() {
    let schema: SchemaRef = Arc::new(Schema::new(vec![
        Field::new("l", list(DataType::Utf8), true),
        Field::new("m", map(DataType::Utf8, DataType::Utf8), true),
        Field::new("a", DataType::Int64, true),
        Field::new("b", DataType::Int64, true),
    ]));
    let rows = parsed(&schema, r#"{"l":["x",null],"m":{"k":null},"a":1,"b":2}"#);
    let records = written(&rows, &simple(&[("protobuf.write-null-string-literal", "-")]));
    let read = read(&records, schema, &simple(&[])).unwrap();
    assert_eq!(shown(&read.rows), "{\"l\":[\"x\",\"-\"],\"m\":{\"k\":\"-\"},\"a\":null,\"b\":2}\n");
}

#[test]
fn the_last_value_counts_but_messages_are_merged() {
    let inner = Fields::from(vec![Field::new("n", DataType::Int32, true), Field::new("s", DataType::Utf8, true)]);
    let schema: SchemaRef = Arc::new(Schema::new(vec![
        Field::new("n", DataType::Int32, true),
        Field::new("inner", DataType::Struct(inner), true),
    ]));
    // n = 1, inner { n = 2 }, n = 3, inner { s = "x" }, and an unknown group.
    let record = vec![8, 1, 42, 2, 8, 2, 8, 3, 42, 3, 18, 1, b'x', 0x83, 1, 8, 9, 0x84, 1];
    let rows = read(&[record], Arc::clone(&schema), &simple(&[])).unwrap().rows;
    assert_eq!(shown(&rows), "{\"n\":3,\"inner\":{\"n\":2,\"s\":\"x\"}}\n");
    let missing = read(&[Vec::new()], Arc::clone(&schema), &simple(&[])).unwrap().rows;
    assert_eq!(shown(&missing), "{\"n\":null,\"inner\":null}\n");
    let defaults = read(&[Vec::new()], schema, &simple(&[DEFAULTS])).unwrap().rows;
    assert_eq!(shown(&defaults), "{\"n\":7,\"inner\":{\"n\":7,\"s\":\"\"}}\n");
}

#[test]
fn schema_mismatches_are_reported_by_name() {
    let refused = |field: Field, given: &[(&str, &str)]| {
        let error = read(&[], Arc::new(Schema::new(vec![field])), given).err().unwrap();
        format!("{error}")
    };
    let n = || Field::new("n", DataType::Int32, true);
    assert!(
        refused(Field::new("n", DataType::Boolean, true), &simple(&[]))
            .contains("column n: Protobuf type int32 cannot be read")
    );
    assert!(
        refused(Field::new("x", DataType::Int32, true), &simple(&[])).contains("column x: message M has no such field")
    );
    assert!(refused(n(), &[("protobuf.schema", SIMPLE), (CLASS, "N")]).contains("no message 'N' (It has M.)"));
    assert!(refused(n(), &[(CLASS, "M")]).contains("needs one of the options"));
    assert!(refused(n(), &[("protobuf.schema", "message {"), (CLASS, "M")]).contains("not a valid Protobuf schema"));
    assert!(refused(n(), &[("protobuf.schema-file", "/no/such.proto"), (CLASS, "M")]).contains("does not exist"));
    let schema = Arc::new(Schema::new(vec![n()]));
    let error = read(&[vec![8, 1], vec![10, 1, 0]], Arc::clone(&schema), &simple(&[])).err().unwrap();
    assert_eq!(error.message, "message 1 could not be decoded");
    assert!(
        error.detail.unwrap().starts_with("column n: the wire type of field 1 does not match the message definition")
    );
    assert_eq!(read(&[vec![8, 1], vec![10, 1, 0]], schema, &simple(&[IGNORES])).unwrap().skipped, 1);
}

proptest! {
    #[test]
    fn messages_are_read_as_they_were_written(
        n in any::<i32>(), s in proptest::option::of(".{0,8}"), l in prop::collection::vec("[a-z]{0,5}", 1..4), a in proptest::option::of(any::<i64>()),
    ) {
        let schema: SchemaRef = Arc::new(Schema::new(vec![
            Field::new("n", DataType::Int32, true),
            Field::new("s", DataType::Utf8, true),
            Field::new("l", list(DataType::Utf8), true),
            Field::new("a", DataType::Int64, true),
        ]));
        let rows = parsed(&schema, &serde_json::json!({"n": n, "s": s, "l": l, "a": a}).to_string());
        prop_assert_eq!(read(&written(&rows, &simple(&[])), schema, &simple(&[])).unwrap().rows, rows);
    }

    #[test]
    fn damaged_messages_never_panic(place in any::<usize>(), byte in any::<u8>(), cut in any::<usize>()) {
        let file = testdata("orders.desc");
        let mut message = messages().remove(0);
        let length = message.len();
        message[place % length] ^= byte;
        message.truncate(length - cut % 8);
        let given = [("protobuf.schema-file", file.as_str()), (CLASS, "shop.Order"), IGNORES];
        let decoded = read(&[message], orders(), &given).unwrap();
        prop_assert_eq!(decoded.rows.num_rows() + decoded.skipped, 1);
    }
}
