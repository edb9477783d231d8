//! Tests of reading and writing Avro with a mock schema registry.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow_schema::{DataType, Field, Schema as Columns, SchemaRef};
use tokio::runtime::Handle;
use weir_types::{Code, Result};

use super::super::change::metadata::column_name;
use super::super::change::tests::lines;
use super::super::json_lines::JsonEncoder;
use super::super::registry::mock::{MISSING, registry};
use super::super::registry::{Registry, SchemaId, SchemaType};
use super::super::rows::Decoder;
use super::super::tests::options;
use super::super::{Encode, Records, decoder, encoder};

fn columns() -> SchemaRef {
    Arc::new(Columns::new(vec![Field::new("id", DataType::Int64, false), Field::new("name", DataType::Utf8, true)]))
}

fn reader(format: &str, url: &str, given: &[(&str, &str)]) -> Decoder {
    let address = format!("{format}.url");
    let given = [&[("format", format), (address.as_str(), url)], given].concat();
    decoder(&options(&given), columns(), &Handle::current()).unwrap()
}

async fn read(decoder: &mut Decoder, records: &[&[u8]]) -> Result<(String, Option<Vec<u8>>, usize)> {
    decoder.prepare(records).await?;
    let decoded = decoder.decode(records, |index| format!("record {index}"))?;
    let mut out = Records::default();
    JsonEncoder::new(&decoded.rows.schema()).unwrap().encode(&decoded.rows, &mut out).unwrap();
    Ok((String::from_utf8(out.bytes).unwrap(), decoded.ops.map(|ops| ops.to_vec()), decoded.skipped))
}

const OLD: &str =
    r#"{"schema":"{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"id\",\"type\":\"int\"}]}"}"#;
/// A schema that references a type from another subject.
const NEW: &str = concat!(
    r#"{"schemaType":"AVRO","references":[{"name":"Name","subject":"names","version":3}],"#,
    r#""schema":"{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"name\",\"type\":\"Name\"},{\"name\":\"id\",\"type\":\"long\"}]}"}"#
);
const NAME: &str = r#"{"schema":"{\"type\":\"enum\",\"name\":\"Name\",\"symbols\":[\"ANN\",\"BOB\"]}","id":9}"#;

#[tokio::test]
async fn each_schema_is_fetched_once_and_read_by_name() {
    let answers = [("GET /schemas/ids/7", OLD), ("GET /schemas/ids/8", NEW), ("GET /subjects/names/versions/3", NAME)];
    let (url, asked) = registry(&["503 Service Unavailable"], &answers).await;
    let mut decoder = reader("avro-confluent", &url, &[("avro-confluent.basic-auth.user-info", "ann:secret")]);
    let records: [&[u8]; 4] = [&[0, 0, 0, 0, 7, 2], &[0, 0, 0, 0, 8, 2, 4], b"", &[0, 0, 0, 0, 7, 6]];
    let expected = "{\"id\":1,\"name\":null}\n{\"id\":2,\"name\":\"BOB\"}\n{\"id\":3,\"name\":null}\n";
    for _ in 0..2 {
        assert_eq!(read(&mut decoder, &records).await.unwrap().0, expected);
    }
    let asked = asked.lock();
    assert_eq!(asked.len(), 4, "one was asked for twice, as the registry was not there: {asked:?}");
    assert!(asked.iter().all(|request| request.to_lowercase().contains("authorization: basic yw5uonnly3jlda==")));
}

#[tokio::test]
async fn a_record_without_a_known_schema_id_is_malformed() {
    let (url, _) = registry(&[], &[("GET /schemas/ids/7", OLD)]).await;
    let records: [&[u8]; 3] = [&[0, 0, 0, 0, 9, 2], b"{}", &[0, 0, 0, 0, 7, 2]];
    let mut strict = reader("avro-confluent", &url, &[]);
    let reason = |error: weir_types::Error| error.detail.unwrap();
    assert!(reason(read(&mut strict, &records[..1]).await.unwrap_err()).starts_with("the registry has no schema 9"));
    assert!(
        reason(read(&mut strict, &records[1..]).await.unwrap_err())
            .starts_with("the record does not begin with a schema id")
    );
    let mut skipping = reader("avro-confluent", &url, &[("avro-confluent.ignore-parse-errors", "true")]);
    let read = read(&mut skipping, &records).await.unwrap();
    assert_eq!((read.0.as_str(), read.2), ("{\"id\":1,\"name\":null}\n", 2));
}

#[tokio::test]
async fn no_record_is_skipped_while_the_registry_is_restarting_or_lagging() {
    for first in ["404 Not Found", "200 OK", "302 Found", MISSING] {
        let (url, _) = registry(&[first, first], &[("GET /schemas/ids/7", OLD)]).await;
        let mut skipping = reader("avro-confluent", &url, &[("avro-confluent.ignore-parse-errors", "true")]);
        let read = read(&mut skipping, &[&[0, 0, 0, 0, 7, 2]]).await.unwrap();
        assert_eq!(read, ("{\"id\":1,\"name\":null}\n".to_owned(), None, 0), "{first}");
    }
}

#[tokio::test]
async fn a_schema_that_one_address_lacks_is_fetched_from_the_next_with_its_own_login() {
    let (lagging, _) = registry(&[], &[]).await;
    let (url, asked) = registry(&[], &[("GET /schemas/ids/7", OLD)]).await;
    let urls = format!("{},{}", lagging.replace("://", "://bob:x@"), url.replace("://", "://ann:a%2Fb@"));
    let read = read(&mut reader("avro-confluent", &urls, &[]), &[&[0, 0, 0, 0, 7, 2]]).await.unwrap();
    assert_eq!(read.0, "{\"id\":1,\"name\":null}\n");
    assert!(asked.lock()[0].contains("Basic YW5uOmEvYg=="), "ann:a/b");
}

#[tokio::test]
async fn records_of_a_schema_that_does_not_parse_or_fit_are_not_skipped() {
    let booleans = OLD.replace("int", "boolean");
    let (url, _) =
        registry(&[], &[("GET /schemas/ids/1", r#"{"schema":"{"}"#), ("GET /schemas/ids/2", &booleans)]).await;
    let mut skipping = reader("avro-confluent", &url, &[("avro-confluent.ignore-parse-errors", "true")]);
    for id in [1, 2] {
        let error = read(&mut skipping, &[&[0, 0, 0, 0, id, 0]]).await.unwrap_err();
        assert!(error.detail.unwrap().contains(&format!("(schema {id} of the registry)")));
        assert!(!error.hint.unwrap().contains("ignore-parse-errors"));
    }
}

#[tokio::test]
async fn a_schema_is_not_missing_while_one_address_is_down() {
    let (down, _) = registry(&["503 Service Unavailable"; 2], &[("GET /schemas/ids/7", OLD)]).await;
    let (lagging, _) = registry(&[], &[]).await;
    let spec = options(&[("format", "avro-confluent"), ("avro-confluent.url", &format!("{down},{lagging}"))]);
    let texts =
        Registry::new(&spec, "avro-confluent").unwrap().schema(SchemaId::Number(7), SchemaType::Avro).await.unwrap();
    assert_eq!(texts.unwrap().len(), 1);
}

#[tokio::test]
async fn a_reference_to_a_soft_deleted_version_is_resolved() {
    let answers = [("GET /schemas/ids/8", NEW), ("GET /subjects/names/versions/3?deleted=true", NAME)];
    let (url, _) = registry(&[], &answers).await;
    let read = read(&mut reader("avro-confluent", &url, &[]), &[&[0, 0, 0, 0, 8, 2, 4]]).await.unwrap();
    assert_eq!(read.0, "{\"id\":2,\"name\":\"BOB\"}\n");
}

#[tokio::test]
async fn a_negative_id_is_malformed_and_trailing_bytes_raise_a_warning() {
    let (url, asked) = registry(&[], &[("GET /schemas/ids/7", OLD)]).await;
    let mut skipping = reader("avro-confluent", &url, &[("avro-confluent.ignore-parse-errors", "true")]);
    let records: [&[u8]; 3] = [&[0, 0x80, 0, 0, 7, 2], &[0, 0, 0, 0, 7, 2], &[0, 0, 0, 0, 7, 4, 9]];
    skipping.prepare(&records).await.unwrap();
    let decoded = skipping.decode(&records, |index| format!("record {index}")).unwrap();
    assert_eq!(lines(&decoded.rows, None), ["+I 1|NULL", "+I 2|NULL"]);
    assert_eq!((decoded.skipped, asked.lock().len()), (1, 1));
    assert_eq!(decoded.warnings.iter().map(|warning| &warning.location).collect::<Vec<_>>(), ["record 2"]);
}

#[tokio::test]
async fn heartbeats_are_skipped_and_a_variable_scale_zero_is_padding() {
    let answer = |schema: &str| serde_json::json!({ "schema": schema }).to_string();
    let heartbeat = answer(r#"{"type":"record","name":"Heartbeat","fields":[{"name":"ts_ms","type":"long"}]}"#);
    let decimal = r#"{"name":"name","type":{"type":"record","name":"V","fields":[
        {"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}}"#;
    let envelope = answer(&ENVELOPE.replace(r#"{"name":"name","type":["null","string"]}"#, decimal));
    let (url, _) = registry(&[], &[("GET /schemas/ids/1", &envelope), ("GET /schemas/ids/2", &heartbeat)]).await;
    let mut decoder = reader("debezium-avro-confluent", &url, &[("key.fields", "id")]);
    assert_eq!(read(&mut decoder, &[&[0, 0, 0, 0, 2, 2]]).await.unwrap(), (String::new(), None, 0));
    let delete = |value: u8| [&[0, 0, 0, 0, 1, 2, 2, 0, 2, value, 0, 20][..], b"postgresql", &[0, 2, b'd']].concat();
    let error = read(&mut decoder, &[&delete(0)]).await.unwrap_err();
    assert!(error.detail.unwrap().starts_with("the old row has values only in its key"));
    assert_eq!(read(&mut decoder, &[&delete(5)]).await.unwrap().0, "{\"id\":1,\"name\":\"5\"}\n");
}

const ENVELOPE: &str = r#"{"type":"record","name":"Envelope","fields":[
    {"name":"before","type":["null",{"type":"record","name":"Value","fields":[
        {"name":"id","type":"long"},{"name":"name","type":["null","string"]}]}]},
    {"name":"after","type":["null","Value"]},
    {"name":"source","type":{"type":"record","name":"Source","fields":[
        {"name":"connector","type":"string"},{"name":"table","type":["null","string"]}]}},
    {"name":"op","type":"string"}]}"#;

type Image<'a> = Option<(i64, Option<&'a str>)>;

/// An event of the table `t` in PostgreSQL, with the schema [`ENVELOPE`].
fn event(op: &str, before: Image<'_>, after: Image<'_>) -> Vec<u8> {
    use super::write::{push_bytes, push_long};
    let push_nullable = |text: Option<&str>, out: &mut Vec<u8>| {
        push_long(text.is_some().into(), out);
        text.into_iter().for_each(|text| push_bytes(text.as_bytes(), out));
    };
    let mut out = vec![0, 0, 0, 0, 1];
    for image in [before, after] {
        push_long(image.is_some().into(), &mut out);
        if let Some((id, name)) = image {
            push_long(id, &mut out);
            push_nullable(name, &mut out);
        }
    }
    push_bytes(b"postgresql", &mut out);
    push_nullable(Some("t"), &mut out);
    push_bytes(op.as_bytes(), &mut out);
    out
}

/// Reads events into the columns `id`, `name` and `extra`. An error is returned as its reason.
async fn changelog(extra: Field, events: &[Vec<u8>]) -> Result<Vec<String>, String> {
    let answer = serde_json::json!({ "schema": ENVELOPE }).to_string();
    let (url, _) = registry(&[], &[("GET /schemas/ids/1", &answer)]).await;
    let spec =
        options(&[("format", "debezium-avro-confluent"), ("debezium-avro-confluent.url", &url), ("key.fields", "id")]);
    let schema = Arc::new(Columns::new([columns().fields().to_vec(), vec![Arc::new(extra)]].concat()));
    let mut decoder = decoder(&spec, schema, &Handle::current()).unwrap();
    let events: Vec<&[u8]> = events.iter().map(Vec::as_slice).collect();
    decoder.prepare(&events).await.unwrap();
    let decoded = decoder.decode(&events, |_| String::new()).map_err(|error| error.detail.unwrap())?;
    Ok(lines(&decoded.rows, decoded.ops.as_deref()))
}

#[tokio::test]
async fn change_events_have_the_same_meaning_as_in_json() {
    let table = || Field::new(column_name("source.table").unwrap(), DataType::Utf8, true);
    let named = Some((1, Some("a")));
    let key = Some((1, None));
    let unchanged = Some((1, Some("__debezium_unavailable_value")));
    let events =
        [event("u", key, named), event("m", None, None), event("u", named, unchanged), event("d", named, None)];
    let expected = ["-U 1|NULL|t", "+U 1|a|t", "-U 1|a|t", "+U 1|a|t", "-D 1|a|t"];
    assert_eq!(changelog(table(), &events).await.unwrap(), expected);
    let events = [event("c", None, key), event("d", key, None)];
    assert_eq!(changelog(table(), &events).await.unwrap(), ["+I 1|NULL|t", "-D 1|NULL|t"]);
    for (rejected, reason) in [
        (event("d", key, None), "the old row has values only in its key"),
        (event("d", Some((1, Some(""))), None), "the old row has values only in its key"),
        (event("c", None, unchanged), "column name: the event has the placeholder"),
        (event("t", None, None), "the table was emptied by TRUNCATE"),
    ] {
        let error = changelog(table(), &[event("c", None, named), rejected]).await.unwrap_err();
        assert!(error.starts_with(reason), "{error}");
    }
    let marker = Field::new(weir_types::connector::DELETED_COLUMN, DataType::Boolean, true);
    let events = [event("u", None, named), event("u", key, Some((2, Some("b"))))];
    assert_eq!(changelog(marker, &events).await.unwrap(), ["+I 1|a|NULL", "+I 1|NULL|true", "+I 2|b|NULL"]);
}

#[tokio::test]
async fn a_registry_authentication_error_fails_the_job() {
    let (url, _) = registry(&["401 Unauthorized"], &[]).await;
    let error = read(&mut reader("avro-confluent", &url, &[]), &[&[0, 0, 0, 0, 7, 2]]).await.unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    assert!(error.hint.unwrap().contains("basic-auth.user-info"));
}

#[tokio::test]
async fn changes_are_written_and_read_with_the_schema_that_was_registered() {
    let (url, asked) = registry(&[], &[("POST /subjects/shop%2Fr-value/versions", r#"{"id":5}"#)]).await;
    let format = "debezium-avro-confluent";
    let address = format!("{format}.url");
    let subject = format!("{format}.subject");
    let spec = options(&[("format", format), (address.as_str(), url.as_str()), (subject.as_str(), "shop/r-value")]);
    let mut encoder = encoder(&spec, &columns(), &Handle::current()).unwrap();
    encoder.ready().await.unwrap();
    encoder.ready().await.unwrap();
    let arrays: Vec<ArrayRef> =
        vec![Arc::new(Int64Array::from(vec![1, 1])), Arc::new(StringArray::from(vec![Some("a"), None]))];
    let batch = RecordBatch::try_new(columns(), arrays).unwrap();
    let changes = weir_dataflow::element::Batch { rows: batch.clone(), ops: Some(vec![0_u8, 3].into()) };
    let rows = crate::changes::ChangeEncoding::of(&spec).rows("t", &changes, batch).unwrap();
    let mut records = Records::default();
    encoder.encode(&rows, &mut records).unwrap();
    let records: Vec<&[u8]> = records.iter().collect();
    assert_eq!(records[0], [0, 0, 0, 0, 5, 2, 0, 2, 2, 2, 2, b'a', 2, 2, b'c']);

    let registered = asked.lock()[0].clone();
    assert_eq!(asked.lock().len(), 1);
    let body = registered.split_once("\r\n\r\n").unwrap().1;
    let (url, _) = registry(&[], &[("GET /schemas/ids/5", body)]).await;
    let read = read(&mut reader(format, &url, &[]), &records).await.unwrap();
    assert_eq!(read, ("{\"id\":1,\"name\":\"a\"}\n{\"id\":1,\"name\":null}\n".to_owned(), Some(vec![0, 3]), 0));
}

#[tokio::test]
async fn a_real_registry_keeps_the_schemas_of_a_table_that_grows() {
    let Some(registry) = weir_testkit::registry::Registry::start() else { return };
    let format = "avro-confluent";
    let url = registry.url();
    let given = [("format", format), ("avro-confluent.url", url.as_str()), ("avro-confluent.subject", "grows-value")];
    let more = Field::new("more", DataType::Float64, true);
    let grown = Arc::new(Columns::new([columns().fields().to_vec(), vec![Arc::new(more)]].concat()));
    let mut all: Vec<Vec<u8>> = Vec::new();
    for (columns, id) in [(columns(), 1), (Arc::clone(&grown), 2)] {
        let mut encoder = encoder(&options(&given), &columns, &Handle::current()).unwrap();
        encoder.ready().await.unwrap();
        let mut json = super::super::json::decoder(&options(&[]), Arc::clone(&columns)).unwrap();
        let row = format!(r#"{{"id":{id},"name":"n{id}","more":0.5}}"#);
        let rows = json.decode(&[row.as_bytes()], |_| String::new()).unwrap().rows;
        let mut records = Records::default();
        encoder.encode(&rows, &mut records).unwrap();
        all.extend(records.iter().map(<[u8]>::to_vec));
    }
    assert_ne!(all[0][..5], all[1][..5], "two schemas");
    let all: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
    let mut old = reader(format, &url, &[]);
    assert_eq!(read(&mut old, &all).await.unwrap().0, "{\"id\":1,\"name\":\"n1\"}\n{\"id\":2,\"name\":\"n2\"}\n");
    let mut new = decoder(&options(&given), grown, &Handle::current()).unwrap();
    let expected = "{\"id\":1,\"name\":\"n1\",\"more\":null}\n{\"id\":2,\"name\":\"n2\",\"more\":0.5}\n";
    assert_eq!(read(&mut new, &all).await.unwrap().0, expected);
}

#[tokio::test]
async fn unmatched_names_rounded_integers_and_implausible_times_raise_warnings() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"n","type":"long"}]}"#;
    let (url, _) = registry(&[], &[("GET /schemas/ids/1", &serde_json::json!({ "schema": schema }).to_string())]).await;
    let spec = options(&[("format", "avro-confluent"), ("avro-confluent.url", &url)]);
    let millis = DataType::Timestamp(arrow_schema::TimeUnit::Millisecond, None);
    for (names, data_type, value, expected) in [
        (&["N"][..], DataType::Int64, 1_u64, Some("columns are read as NULL")),
        (&["a", "b"], DataType::Int64, 1, Some("columns are read as NULL")),
        (&["n", "added"], DataType::Int64, 1, None),
        (&["n"], DataType::Float32, (1 << 24) + 1, Some("an integer was rounded")),
        (&["n"], DataType::Float64, (1 << 53) + 1, Some("an integer was rounded")),
        (&["n"], DataType::Float64, 1 << 53, None),
        (&["n"], millis.clone(), 20_240_115_103_000, Some("a number without a logical type")),
        (&["n"], millis, 1_769_817_600_000, None),
    ] {
        let fields: Vec<Field> = names.iter().map(|name| Field::new(*name, data_type.clone(), true)).collect();
        let mut decoder = decoder(&spec, Arc::new(Columns::new(fields)), &Handle::current()).unwrap();
        let mut record = vec![0, 0, 0, 0, 1];
        super::super::protobuf::wire::push_varint(value * 2, &mut record);
        decoder.prepare(&[&record]).await.unwrap();
        let warnings = decoder.decode(&[&record], |_| String::new()).unwrap().warnings;
        let starts: Vec<&str> =
            warnings.iter().map(|warning| &warning.message[..expected.map_or(0, str::len)]).collect();
        assert_eq!(starts, Vec::from_iter(expected), "{names:?} {value}");
    }
}

#[tokio::test]
async fn a_schema_that_is_not_a_record_describes_the_only_column() {
    for (schema, data_type, payload, row) in [
        (r#""string""#, DataType::Utf8, &b"\x02a"[..], "+I a"),
        (r#"["null","long"]"#, DataType::Int64, b"\x02\x0e", "+I 7"),
        (r#"["null","long"]"#, DataType::Int64, b"\x00", "+I NULL"),
        (r#""bytes""#, DataType::Binary, b"\x02\xff", "+I 02ff"),
    ] {
        let answer = serde_json::json!({"schema": schema, "id": 7}).to_string();
        let (url, _) =
            registry(&[], &[("GET /schemas/ids/7", &answer), ("GET /subjects/s/versions/latest", &answer)]).await;
        let spec = options(&[
            ("format", "avro-registry"),
            ("avro-registry.url", &url),
            ("avro-registry.subject", "s"),
            ("avro-registry.use.latest.version", "true"),
        ]);
        let record = [&[0, 0, 0, 0, 7], payload].concat();
        let decode = async |columns: SchemaRef| {
            let mut decoder = decoder(&spec, columns, &Handle::current()).unwrap();
            decoder.prepare(&[&record]).await.unwrap();
            decoder.decode(&[&record], |_| String::new()).map(|decoded| decoded.rows)
        };
        let rows = decode(Arc::new(Columns::new(vec![Field::new("k", data_type, true)]))).await.unwrap();
        assert_eq!(lines(&rows, None), [row]);
        assert_eq!(decode(Arc::new(Columns::empty())).await.unwrap().num_rows(), 1);
        assert!(decode(columns()).await.unwrap_err().detail.unwrap().starts_with("the record is a single value"));
        let mut encoder = encoder(&spec, &rows.schema(), &Handle::current()).unwrap();
        let mut out = Records::default();
        encoder.ready().await.unwrap();
        encoder.encode(&rows, &mut out).unwrap();
        assert_eq!(out.bytes, record);
    }
}
