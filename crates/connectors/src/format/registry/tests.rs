//! Tests of the framing and of the choice of schemas, for all formats, with a mock registry.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef};
use futures::FutureExt;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use weir_connector_kinds::kafka::{KIND, of_format};
use weir_formats::protobuf::registered_file;
use weir_types::Code;
use weir_types::connector::settings::HOSTS;

use super::*;
use crate::format::change::tests::lines;
use crate::format::rows::{Decoded, SchemaHeaders};
use crate::format::{Records, decoder, encoder, json};

const GUID: &str = "01010101-0101-0101-0101-010101010101";

/// Each format with a schema that has the field `id`, the rest of its frame, and the payload in which `id` is 5.
const FORMATS: [(&str, &str, &[u8], &[u8]); 3] = [
    ("avro-registry", r#"{"type":"record","name":"R","fields":[{"name":"id","type":"int"}]}"#, &[], &[10]),
    ("json-registry", r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#, &[], br#"{"id":5}"#),
    ("proto-registry", "syntax = 'proto3'; message R { int32 id = 7; }", &[0], &[56, 5]),
];

fn table(format: &str, url: &str, given: &[(&str, &str)]) -> ConnectorSpec {
    let own = [("url", url), ("subject", "s")].into_iter().chain(given.iter().copied());
    let options = own.map(|(key, value)| (format!("{format}.{key}"), value.to_owned()));
    ConnectorSpec { kind: KIND, options: options.chain([("format".to_owned(), format.to_owned())]).collect() }
}

fn columns(names: &[&str]) -> SchemaRef {
    Arc::new(Schema::new(names.iter().map(|name| Field::new(*name, DataType::Int32, true)).collect::<Vec<_>>()))
}

fn answer(format: &str, schema: &str, version: u64) -> String {
    let schema_type = SchemaType::of_format(format).unwrap().name();
    json!({"id": 9, "guid": GUID, "version": version, "schemaType": schema_type, "schema": schema}).to_string()
}

/// Decodes records, each with its header.
async fn read(table: &ConnectorSpec, names: &[&str], records: &[(Option<&[u8]>, &[u8])]) -> Result<Decoded> {
    let mut decoder = decoder(table, columns(names), &Handle::current())?;
    let (headers, records): (Vec<_>, Vec<_>) = records.iter().copied().unzip();
    decoder.prepare_with(&records, SchemaHeaders(&headers)).await?;
    decoder.decode_with(&records, SchemaHeaders(&headers), |index| format!("record {index}"))
}

/// Returns the header and the record of the row in which `id` is 5.
async fn write(table: &ConnectorSpec, names: &[&str]) -> Result<(Option<Vec<u8>>, Vec<u8>)> {
    let mut encoder = encoder(table, &columns(names), &Handle::current())?;
    encoder.ready().await?;
    let rows = json::decoder(table, columns(names))?.decode(&[br#"{"id":5}"#], |_| String::new())?.rows;
    let mut records = Records::default();
    encoder.encode(&rows, &mut records)?;
    Ok((encoder.schema_header().map(|header| header.to_vec()), records.iter().next().unwrap().to_vec()))
}

#[tokio::test]
async fn ids_are_read_from_payloads_and_headers_and_damaged_ones_are_malformed() {
    for (format, schema, indexes, payload) in FORMATS {
        let found = answer(format, schema, 1);
        let by_guid = format!("GET /schemas/guids/{GUID}");
        let (url, _) = mock::registry(&[], &[("GET /schemas/ids/9", &found), (&by_guid, &found)]).await;
        let table = table(format, &url, &[("ignore-parse-errors", "true")]);
        let number = [&[0, 0, 0, 0, 9], indexes].concat();
        let guid = [&[1; 17], indexes].concat();
        let prefixed = [&number, payload].concat();
        let valid = [(None, &prefixed[..]), (Some(&number[..]), payload), (Some(&guid[..]), payload)];
        assert_eq!(lines(&read(&table, &["id"], &valid).await.unwrap().rows, None), ["+I 5"; 3], "{format}");

        let after_guid = [&guid, payload].concat();
        let mut damaged = vec![(None, payload), (None, &after_guid[..]), (Some(&prefixed[..]), payload)];
        damaged.extend((0..guid.len()).map(|length| (Some(&guid[..length]), payload)));
        damaged.extend((1..number.len()).map(|length| (None, &number[..length])));
        let decoded = read(&table, &["id"], &damaged).await.unwrap();
        assert_eq!((decoded.rows.num_rows(), decoded.skipped), (0, damaged.len()), "{format}");
    }
}

#[tokio::test]
async fn a_schema_of_another_type_names_its_format() {
    let (url, _) = mock::registry(&[], &[("GET /schemas/ids/9", &answer("json-registry", "{}", 1))]).await;
    let error = read(&table("avro-confluent", &url, &[]), &["id"], &[(None, &[0, 0, 0, 0, 9, 2])]).await.err().unwrap();
    assert_eq!(error.hint.unwrap(), "Use the format 'json-registry' for such schemas.");
}

#[tokio::test]
async fn a_sink_that_cannot_register_writes_with_the_latest_schema() {
    for (format, schema, indexes, payload) in FORMATS {
        let latest = answer(format, schema, 1);
        // Protobuf asks for the latest schema before it registers.
        let forbidding: &[&str] =
            if format == "proto-registry" { &[mock::MISSING, "403 Forbidden"] } else { &["403 Forbidden"] };
        let off = [("auto.register.schemas", "false")];
        for (first, given) in [(forbidding, &[][..]), (&[], &off), (&[], &[("use.latest.version", "true")])] {
            let (url, asked) = mock::registry(first, &[("GET /subjects/s/versions/latest", &latest)]).await;
            let written = write(&table(format, &url, given), &["id"]).await.unwrap();
            assert_eq!(written, (None, [&[0, 0, 0, 0, 9], indexes, payload].concat()), "{format} {given:?}");
            let registers = asked.lock().iter().any(|request| request.starts_with("POST /subjects/s/versions"));
            assert_eq!(registers, given.is_empty());
        }
        let (url, _) = mock::registry(&[], &[("GET /subjects/s/versions/latest", &latest)]).await;
        let written = write(&table(format, &url, &[off[0], ("id-encoding", "header")]), &["id"]).await.unwrap();
        assert_eq!(written, (Some([&[1; 17], indexes].concat()), payload.to_vec()), "{format}");

        let (url, _) = mock::registry(&[], &[]).await;
        assert_eq!(write(&table(format, &url, &off), &["id"]).await.unwrap_err().code, Code::NotFound);
    }
}

#[tokio::test]
async fn a_sink_warns_for_as_long_as_its_registry_is_unavailable() {
    let (format, schema, ..) = FORMATS[1];
    let answers = [("POST /subjects/s/versions", answer(format, schema, 1))];
    let answers = answers.each_ref().map(|(request, answer)| (*request, answer.as_str()));
    let (url, _) = mock::registry(&["503 Service Unavailable"; 3], &answers).await;
    let warnings = SourceWarnings::default();
    let mut encoder = encoder(&table(format, &url, &[]), &columns(&["id"]), &Handle::current()).unwrap();
    encoder.report_to(&warnings);
    while warnings.current().is_empty() {
        assert!(encoder.ready().now_or_never().is_none());
        tokio::task::yield_now().await;
    }
    assert!(warnings.current()[0].detail.as_ref().unwrap().contains("503"));
    encoder.ready().await.unwrap();
    assert_eq!(warnings.current(), []);
}

#[tokio::test]
async fn a_single_value_needs_a_single_column_even_if_the_query_reads_only_one() {
    for (format, schema, payload) in
        [("avro-registry", r#""int""#, &[10][..]), ("json-registry", r#"{"type":"integer"}"#, b"5")]
    {
        let (url, _) = mock::registry(&[], &[("GET /schemas/ids/9", &answer(format, schema, 1))]).await;
        let record = [&[0, 0, 0, 0, 9], payload].concat();
        for declared in [1, 2] {
            let decoder = decoder(&table(format, &url, &[]), columns(&["id"]), &Handle::current()).unwrap();
            let mut decoder = decoder.with_declared_columns(declared);
            decoder.prepare(&[&record]).await.unwrap();
            match decoder.decode(&[&record], |_| String::new()) {
                Ok(decoded) => assert_eq!((declared, decoded.rows.num_rows()), (1, 1), "{format}"),
                Err(error) => assert!(declared == 2 && format!("{error:?}").contains("several columns"), "{error:?}"),
            }
        }
    }
}

#[tokio::test]
async fn a_registration_is_repeated_after_a_few_conflicts() {
    let (format, schema, ..) = FORMATS[1];
    for (conflicts, expected) in [(3, Ok(())), (4, Err(Code::FailedPrecondition))] {
        let answers = [("POST /subjects/s/versions", &*answer(format, schema, 1))];
        let (url, _) = mock::registry(&vec!["409 Conflict"; conflicts], &answers).await;
        assert_eq!(write(&table(format, &url, &[]), &["id"]).await.map(drop).map_err(|error| error.code), expected);
    }
}

#[tokio::test]
async fn a_column_that_the_latest_schema_lacks_is_an_error() {
    for (format, schema, ..) in [FORMATS[0], FORMATS[2]] {
        let (url, _) = mock::registry(&[], &[("GET /subjects/s/versions/latest", &answer(format, schema, 1))]).await;
        let error = write(&table(format, &url, &[("use.latest.version", "true")]), &["id", "more"]).await.unwrap_err();
        assert_eq!(error.message, "the table cannot be written with schema 9, the latest of subject 's'");
    }
}

#[tokio::test]
async fn a_derived_protobuf_schema_keeps_the_numbers_of_the_previous_version() {
    let previous = "syntax = 'proto3'; package p; message R { reserved 3; int32 gone = 1; optional int32 id = 2; }";
    let latest = answer("proto-registry", previous, 1);
    let answers = [("GET /subjects/s/versions/latest", latest.as_str()), ("POST /subjects/s/versions", r#"{"id":4}"#)];
    let (url, asked) = mock::registry(&[], &answers).await;
    let written = write(&table("proto-registry", &url, &[]), &["added", "id"]).await.unwrap();
    assert_eq!(written, (None, vec![0, 0, 0, 0, 4, 0, 16, 5]));
    let body: Value = serde_json::from_str(asked.lock()[1].split_once("\r\n\r\n").unwrap().1).unwrap();
    let file = registered_file(&[SchemaText::of(body["schema"].as_str().unwrap())], None).unwrap();
    let message = file.parent_pool().get_message_by_name("p.R").unwrap();
    assert_eq!(message.get_field_by_name("added").unwrap().number(), 4);
    assert_eq!(message.get_field_by_name("gone").unwrap().number(), 1);
}

#[tokio::test]
async fn a_renamed_protobuf_field_is_read_under_either_name() {
    let version = |name: &str, version| {
        answer("proto-registry", &format!("syntax = 'proto3'; message R {{ int32 {name} = 1; }}"), version)
    };
    let [old, new] = [version("old", 1), version("new", 2)];
    let answers = [
        ("GET /schemas/ids/1", old.as_str()),
        ("GET /schemas/ids/2", &new),
        ("GET /subjects/s/versions/1", &old),
        ("GET /subjects/s/versions/latest", &new),
    ];
    let (url, _) = mock::registry(&[], &answers).await;
    let records: [(_, &[u8]); 2] = [(None, &[0, 0, 0, 0, 1, 0, 8, 5]), (None, &[0, 0, 0, 0, 2, 0, 8, 6])];
    for (names, expected, warnings) in [
        (&["old"][..], ["+I 5", "+I 6"], 0),
        (&["new"], ["+I 5", "+I 6"], 0),
        (&["old", "new"], ["+I 5|NULL", "+I NULL|6"], 0),
        (&["misspelt"], ["+I NULL", "+I NULL"], 1),
    ] {
        let decoded = read(&table("proto-registry", &url, &[]), names, &records).await.unwrap();
        assert_eq!((lines(&decoded.rows, None), decoded.warnings.len()), (expected.map(String::from).into(), warnings));
    }
}

#[tokio::test]
async fn each_reference_precedes_the_schemas_that_need_it() {
    let with = |names: &[&str]| {
        let references: Vec<_> =
            names.iter().map(|name| json!({"name": name, "subject": name, "version": 1})).collect();
        json!({"schema": "", "references": references}).to_string()
    };
    let [main, outer, inner] = [with(&["outer", "inner"]), with(&["inner"]), with(&[])];
    let answers = [
        ("GET /schemas/ids/1", main.as_str()),
        ("GET /subjects/outer/versions/1", &outer),
        ("GET /subjects/inner/versions/1", &inner),
    ];
    let (url, _) = mock::registry(&[], &answers).await;
    let registry = Registry::new(&table("avro-confluent", &url, &[]), "avro-confluent").unwrap();
    let texts = registry.schema(SchemaId::Number(1), SchemaType::Avro).await.unwrap().unwrap();
    assert_eq!(texts.iter().map(|schema| &schema.name).collect::<Vec<_>>(), ["inner", "outer", ""]);
}

#[tokio::test]
async fn ids_in_headers_need_a_connector_with_headers() {
    let table = table("json-registry", "http://127.0.0.1", &[("id-encoding", "header")]);
    let error =
        write(&ConnectorSpec { kind: weir_connector_kinds::stream_store::KIND, ..table }, &["id"]).await.unwrap_err();
    assert_eq!(error.message, "the records of connector 'stream-store' have no headers for schema ids");
}

#[tokio::test]
async fn ids_and_references_are_resolved_in_the_context_of_the_subject() {
    let schema = r#"{"schema": "outer", "references": [{"name": "n", "subject": "inner", "version": 2}]}"#;
    let answers = [
        ("GET /schemas/ids/1?subject=%3A.prod%3Aorders", schema),
        ("GET /subjects/%3A.prod%3Ainner/versions/2", r#"{"schema": "inner"}"#),
    ];
    let (url, _) = mock::registry(&[], &answers).await;
    let options =
        [("format", "avro-registry"), ("avro-registry.url", &url), ("avro-registry.subject", ":.prod:orders")];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let registry = Registry::new(&ConnectorSpec { kind: KIND, options }, "avro-registry").unwrap();
    let texts = registry.schema(SchemaId::Number(1), SchemaType::Avro).await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(texts.iter().map(|text| text.text.as_str())), ["inner", "outer"]);
}

#[tokio::test]
async fn the_allowed_hosts_restrict_the_registries_of_keys_and_values() {
    let (url, requests) = mock::registry(&[], &[]).await;
    let options = [("avro-confluent.url", url.as_str()), ("key.avro-confluent.url", &url), (HOSTS.key(), "other")];
    let table =
        ConnectorSpec { kind: KIND, options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into() };
    for is_key in [false, true] {
        let registry = Registry::new(&of_format(&table, is_key), "avro-confluent").unwrap();
        assert_eq!(
            registry.schema(SchemaId::Number(1), SchemaType::Avro).await.unwrap_err().code,
            Code::PermissionDenied
        );
    }
    assert!(requests.lock().is_empty());
}
