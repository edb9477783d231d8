//! Tests of `proto-registry` with subjects that have a schema already.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};
use serde_json::{Value, json};
use weir_formats::SchemaText;
use weir_formats::protobuf::{registered_file, texts_to_register};

use super::super::registry::mock::registry;
use super::super::tests::options;
use super::tests::{list, map, shown};
use super::*;

const ORDERS: &str = "syntax = 'proto3'; package shop;
    message Item { string id = 1; sint32 quantity = 2; }
    message Order { string id = 1; optional sint32 delta = 2; Status status = 3; repeated Item items = 4; reserved 5, 6; }
    enum Status { NEW = 0; PAID = 1; }";

const EVENTS: &str = "syntax = 'proto3'; message Empty {}
    message Event { oneof kind { Empty created = 1; Empty deleted = 2; } map<string, Empty> seen = 3; }";

fn table(url: &str) -> ConnectorSpec {
    options(&[("format", "proto-registry"), ("proto-registry.url", url), ("proto-registry.subject", "s")])
}

fn columns(columns: &[(&str, DataType)]) -> SchemaRef {
    Arc::new(Schema::new(Vec::from_iter(columns.iter().map(|(name, of)| Field::new(*name, of.clone(), true)))))
}

fn row_of(fields: &[(&str, DataType)]) -> DataType {
    DataType::Struct(columns(fields).fields().clone())
}

fn answer(schema: &str) -> String {
    json!({"id": 1, "version": 1, "schemaType": "PROTOBUF", "schema": schema}).to_string()
}

/// Writes a row to a subject whose latest schema has the id 1. Returns the record, and the schemas that were registered as id 2.
async fn write(latest: &str, columns: &SchemaRef, row: &str) -> (Result<Vec<u8>>, Vec<String>) {
    let latest = answer(latest);
    let answers = [("GET /subjects/s/versions/latest", latest.as_str()), ("POST /subjects/s/versions", r#"{"id":2}"#)];
    let (url, asked) = registry(&[], &answers).await;
    let table = table(&url);
    let mut encoder = registered::encoder(&table, columns, &Handle::current()).unwrap();
    let mut decoder = super::super::json::decoder(&table, Arc::clone(columns)).unwrap();
    let rows = decoder.decode(&[row.as_bytes()], |_| String::new()).unwrap().rows;
    let mut records = Records::default();
    let written = encoder.ready().await.and_then(|()| encoder.encode(&rows, &mut records));
    let schema = |request: &String| {
        let body: Value = serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap();
        body["schema"].as_str().unwrap().to_owned()
    };
    let registered = asked.lock().iter().filter(|request| request.starts_with("POST")).map(schema).collect();
    (written.map(|()| records.bytes), registered)
}

fn descriptor(source: &str) -> String {
    texts_to_register(&registered_file(&[SchemaText::of(source)], None).unwrap()).unwrap().remove(0).text
}

#[tokio::test]
async fn columns_that_fit_are_written_with_the_latest_schema() {
    let order = [("delta", DataType::Int32), ("status", DataType::Utf8)];
    for (fields, row, expected) in [
        (&order[..], r#"{"delta":5,"status":"PAID"}"#, &[2, 2, 16, 10, 24, 1][..]),
        // Both messages have this column, but `Item` is a part of `Order`.
        (&[("id", DataType::Utf8)], r#"{"id":"a"}"#, &[2, 2, 10, 1, b'a']),
        (&[("quantity", DataType::Int32)], r#"{"quantity":1}"#, &[0, 16, 2]),
    ] {
        let (record, registered) = write(ORDERS, &columns(fields), row).await;
        assert_eq!((record.unwrap(), registered), ([&[0, 0, 0, 0, 1], expected].concat(), vec![]), "{row}");
    }
}

#[tokio::test]
async fn new_columns_are_added_and_everything_else_is_kept() {
    let items = list(row_of(&[("quantity", DataType::Int32), ("due", DataType::Date32)]));
    let place = row_of(&[("x", DataType::Int32)]);
    let fields = [("delta", DataType::Int32), ("n", DataType::Int32), ("items", items), ("place", place)];
    let row = r#"{"delta":5,"n":5,"items":[{"quantity":1}],"place":{"x":3}}"#;
    let expected = r#"syntax = 'proto3';
import "google/type/date.proto"; package shop;
    message Item { string id = 1; sint32 quantity = 2; @
  .google.type.Date due = 3;
}
    message Order { string id = 1; optional sint32 delta = 2; Status status = 3; repeated Item items = 4; reserved 5, 6; @
  optional int32 n = 7;
  message place_Row { optional int32 x = 1; }
  place_Row place = 8;
}
    enum Status { NEW = 0; PAID = 1; }"#
        .replace('@', "");
    let record = vec![0, 0, 0, 0, 2, 2, 2, 16, 10, 34, 2, 16, 2, 56, 5, 66, 2, 8, 3];
    let (written, registered) = write(ORDERS, &columns(&fields), row).await;
    assert_eq!((written.unwrap(), registered), (record.clone(), vec![expected.clone()]));

    let (written, registered) = write(&descriptor(ORDERS), &columns(&fields), row).await;
    assert_eq!((written.unwrap(), descriptor(&registered[0])), (record, descriptor(&expected)));
}

#[tokio::test]
async fn a_nested_proto2_message_gets_optional_fields_with_their_options() {
    let latest = "message R {\r\n\t/* é */ message In { extensions 1 to 3; } optional In in = 1; // }\r\n}";
    let fields = [("in", row_of(&[("price", DataType::Decimal128(5, 2))]))];
    let expected = descriptor(
        "import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
        message R { optional In in = 1; message In { extensions 1 to 3; optional confluent.type.Decimal price = 4
            [(confluent.field_meta) = { params: [{ key: 'precision', value: '5' }, { key: 'scale', value: '2' }] }]; } }",
    );
    for latest in [latest.to_owned(), descriptor(latest)] {
        let (written, registered) = write(&latest, &columns(&fields), r#"{"in":{}}"#).await;
        assert_eq!((written.unwrap(), descriptor(&registered[0])), (vec![0, 0, 0, 0, 2, 0, 10, 0], expected.clone()));
    }
}

#[tokio::test]
async fn a_table_that_does_not_fit_registers_nothing() {
    let fields = columns(&[("delta", DataType::Utf8), ("n", DataType::Int32)]);
    for (latest, reason) in [
        (ORDERS, "column delta: type STRING cannot be written as Protobuf type sint32"),
        ("message R { reserved 'n'; }", "message R reserves the name n"),
        (
            "message A {} message B {}",
            "the schema has several messages (A, B), and 'proto-registry.message-class-name' is not set",
        ),
    ] {
        let (written, registered) = write(latest, &fields, "{}").await;
        let error = written.unwrap_err();
        assert_eq!((error.detail.unwrap_or(error.message), registered), (reason.to_owned(), vec![]));
    }
}

#[tokio::test]
async fn an_empty_message_is_true_if_it_is_present() {
    let flags = columns(&[("created", DataType::Boolean), ("deleted", DataType::Boolean)]);
    let header = [0, 0, 0, 0, 1, 2, 2];
    for (row, payload) in
        [(r#"{"created":true,"deleted":false}"#, &[10, 0][..]), (r#"{"deleted":true}"#, &[18, 0]), ("{}", &[])]
    {
        assert_eq!(write(EVENTS, &flags, row).await.0.unwrap(), [&header, payload].concat(), "{row}");
    }

    let (url, _) = registry(&[], &[("GET /schemas/ids/1", &answer(EVENTS))]).await;
    let fields = vec![
        Field::new("created", DataType::Boolean, true),
        Field::new("deleted", DataType::Boolean, false),
        Field::new("seen", map(DataType::Utf8, DataType::Boolean), true),
    ];
    let mut decoder = registered::decoder(&table(&url), Arc::new(Schema::new(fields)), &Handle::current()).unwrap();
    let records = [[&header[..], &[10, 0]].concat(), [&header[..], &[18, 0, 26, 3, 10, 1, b'7']].concat()];
    let records = records.each_ref().map(Vec::as_slice);
    decoder.prepare(&records).await.unwrap();
    let rows = shown(&decoder.decode(&records, |_| String::new()).unwrap().rows);
    let expected =
        [r#"{"created":true,"deleted":false,"seen":{}}"#, r#"{"created":null,"deleted":true,"seen":{"7":true}}"#];
    assert_eq!(Vec::from_iter(rows.lines()), expected);
}
