//! Confluent headers that are verified against a schema registry.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};
use serde_json::json;

use super::super::registry::mock::registry;
use super::super::tests::options;
use super::tests::{CLASS, IGNORES, map, shown};
use super::*;

const OWN: &str = "syntax = 'proto3'; package shop;
    message Order { int32 id = 1; Item item = 2; map<string, int32> counts = 3; }
    message Item { string name = 1; }";

/// A record with `id` 5, after a header with these encoded indexes.
fn record(schema_id: u8, indexes: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, schema_id], indexes, &[8, 5]].concat()
}

/// Reads records from a table whose registry has these schemas, with the ids 1, 2 and so on. Returns the numbers of rows, of
/// skipped records and of warnings.
async fn read(schemas: &[&str], records: &[Vec<u8>], given: &[(&str, &str)]) -> Result<(usize, usize, usize)> {
    let answer = |text: &str| {
        let reference = json!({"name": "item.proto", "subject": "item", "version": 1});
        let references = if text.contains("item.proto") { vec![reference] } else { Vec::new() };
        let schema = format!("syntax = 'proto3'; package shop; {text}");
        json!({"schemaType": "PROTOBUF", "schema": schema, "references": references}).to_string()
    };
    let mut answers: Vec<_> =
        (1..).zip(schemas).map(|(id, text)| (format!("GET /schemas/ids/{id}"), answer(text))).collect();
    answers.push(("GET /subjects/item/versions/1".to_owned(), answer("message Item { string title = 1; }")));
    let answers: Vec<(&str, &str)> = answers.iter().map(|(path, answer)| (path.as_str(), answer.as_str())).collect();
    let (url, _) = registry(&["503 Service Unavailable"], &answers).await;

    let columns = Schema::new(vec![
        Field::new("id", DataType::Int32, true),
        Field::new("item", DataType::Struct(vec![Field::new("name", DataType::Utf8, true)].into()), true),
        Field::new("counts", map(DataType::Utf8, DataType::Int32), true),
    ]);
    let own =
        [("format", "protobuf"), ("protobuf.schema", OWN), (CLASS, "shop.Order"), ("protobuf.confluent.url", &url)];
    let mut decoder = decoder(&options(&[&own, given].concat()), Arc::new(columns), &Handle::current())?;
    let records: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
    decoder.prepare(&records).await?;
    let decoded = decoder.decode(&records, |index| format!("record {index}"))?;
    assert!(shown(&decoded.rows).lines().all(|row| row.starts_with(r#"{"id":5,"#)));
    Ok((decoded.rows.num_rows(), decoded.skipped, decoded.warnings.len()))
}

#[tokio::test]
async fn every_compatible_version_of_the_message_is_read_at_any_index() {
    let schemas = [
        "message Order { int32 id = 1; }",
        "import 'item.proto'; message Address {} message Order { int32 order_id = 1; Item item = 2; double added = 9; }",
        // The registry prints a map in this form if its schema was registered as a descriptor.
        "message Order { int32 id = 1; repeated CountsEntry counts = 3;
            message CountsEntry { option map_entry = true; string key = 1; int32 value = 2; } }",
    ];
    let records = [record(1, &[0]), record(2, &[2, 2]), record(3, &[0]), record(1, &[0]), vec![8, 5]];
    assert_eq!(read(&schemas, &records, &[]).await.unwrap(), (5, 0, 0));
}

#[tokio::test]
async fn another_message_with_the_same_indexes_is_malformed_from_the_first_record() {
    let schemas = ["message User { int32 age = 1; }", "message Order { int32 id = 1; }"];
    let records = [record(1, &[0]), record(2, &[0]), record(2, &[2, 8])];
    let detail = read(&schemas, &records, &[]).await.unwrap_err().detail.unwrap();
    assert!(detail.starts_with("the record is a shop.User of schema 1, not a shop.Order"), "{detail}");
    assert_eq!(read(&schemas, &records, &[IGNORES]).await.unwrap(), (1, 2, 0));
}

#[tokio::test]
async fn records_of_an_incompatible_or_invalid_schema_are_never_skipped() {
    for (schema, reason) in [
        (
            "message Order { int32 n = 1; int32 id = 4; }",
            "column id: the field has the number 1, but was written with 4",
        ),
        ("message Order { sint32 id = 1; }", "column id: field 1 has the type int32, but was written as sint32"),
        ("message Order { int64 id = 1; }", "column id: field 1 has the type int32, but was written as int64"),
        ("message Order { repeated int32 id = 1; }", "column id: field 1 has one value"),
        (
            "message Order { Item item = 2; } message Item { string name = 2; }",
            "column item.name: the field has the number 1",
        ),
        ("message Order { map<string, sint32> counts = 3; }", "column counts: field 2 has the type int32"),
        ("message Order { Unknown id = 1; }", "schema 1 of the registry cannot be compiled"),
    ] {
        let detail = read(&[schema], &[record(1, &[0])], &[IGNORES]).await.unwrap_err().detail.unwrap();
        assert!(detail.starts_with(reason), "{detail}");
    }
}

#[tokio::test]
async fn a_registry_excludes_a_list_of_schemas() {
    let error = read(&[], &[], &[("protobuf.confluent.schema-ids", "1")]).await.unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
}
