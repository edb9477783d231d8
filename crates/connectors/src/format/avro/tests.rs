//! Tests that output of other Avro libraries is readable, that records round-trip, and that damaged records are
//! reported cleanly.

use std::io::Cursor;
use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Fields, Schema as Columns, TimeUnit};
use proptest::prelude::*;

use super::super::json_lines::JsonEncoder;
use super::super::rows::Decoded;
use super::super::tests::{options, rows};
use super::*;

const AVRO: (&str, &str) = ("format", "avro");
const IGNORES: (&str, &str) = ("avro.ignore-parse-errors", "true");

fn list(of: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("element", of, true)))
}

fn map(of: DataType) -> DataType {
    let entry = Fields::from(vec![Field::new("key", DataType::Utf8, false), Field::new("value", of, true)]);
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false)
}

/// Returns columns for the records of `testdata/formats/make.py`: reordered, with some fields omitted and one added.
fn orders() -> SchemaRef {
    let customer =
        Fields::from(vec![Field::new("vip", DataType::Boolean, true), Field::new("name", DataType::Utf8, true)]);
    Arc::new(Columns::new(vec![
        Field::new("name", DataType::Utf8, false),
        Field::new("id", DataType::Int64, false),
        Field::new("price", DataType::Decimal128(12, 1), true),
        Field::new("discount", DataType::Float64, true),
        Field::new("paid", DataType::Boolean, true),
        Field::new("day", DataType::Date32, true),
        Field::new("at", DataType::Timestamp(TimeUnit::Microsecond, None), true),
        Field::new("seen", DataType::Timestamp(TimeUnit::Millisecond, None), true),
        Field::new("colour", DataType::Utf8, true),
        Field::new("tags", list(DataType::Utf8), true),
        Field::new("counts", map(DataType::Int64), true),
        Field::new("customer", DataType::Struct(customer), true),
        Field::new("hash", DataType::Binary, true),
        Field::new("later", DataType::Int32, true),
    ]))
}

const ORDERS: &str = concat!(
    r#"{"name":"Bö","id":1,"price":-12.5,"discount":null,"paid":true,"day":"2026-01-31","at":"2026-01-31 10:00:00.005","seen":null,"#,
    r#""colour":"BLUE","tags":["a",null],"counts":{"x":-300},"customer":{"vip":null,"name":"Ann"},"hash":"AAH+/w==","later":null}"#,
    "\n",
    r#"{"name":"","id":1099511627776,"price":100000000.0,"discount":0.25,"paid":false,"day":"1969-12-31","at":"1969-12-31 23:59:59.999","#,
    r#""seen":"2026-01-31 10:00:00.123","colour":"BLUE","tags":[],"counts":{},"customer":{"vip":true,"name":"Bob"},"hash":"AAH+/w==","later":null}"#,
    "\n",
);

fn shown(rows: &RecordBatch) -> String {
    let mut out = Records::default();
    JsonEncoder::new(&rows.schema()).unwrap().encode(rows, &mut out).unwrap();
    String::from_utf8(out.bytes).unwrap()
}

/// Decodes all blocks of a container file.
fn read_file(file: &[u8], schema: SchemaRef, given: &[(&str, &str)]) -> Result<Decoded> {
    let mut blocks = container::Blocks::open(Cursor::new(file))?;
    let mut parts = vec![Vec::new()];
    blocks.schema(&mut parts[0]);
    loop {
        let mut part = Vec::new();
        if blocks.next(&mut part)?.is_none() {
            break;
        }
        parts.push(part);
    }
    let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
    let given = [&[AVRO], given].concat();
    file_decoder(&options(&given), schema)?.decode(&parts, |_| "the block".to_owned())
}

#[test]
fn fastavro_files_are_read_by_field_name_with_every_codec() {
    let files = [
        include_bytes!("../../../testdata/formats/orders-null.avro").as_slice(),
        include_bytes!("../../../testdata/formats/orders-deflate.avro"),
        include_bytes!("../../../testdata/formats/orders-snappy.avro"),
        include_bytes!("../../../testdata/formats/orders-bzip2.avro"),
        include_bytes!("../../../testdata/formats/orders-zstandard.avro"),
    ];
    for file in files {
        assert_eq!(shown(&read_file(file, orders(), &[]).unwrap().rows), ORDERS);
    }
}

#[test]
fn a_type_mismatch_error_names_the_column() {
    let refused = |field: Field| {
        let file = include_bytes!("../../../testdata/formats/orders-null.avro");
        read_file(file, Arc::new(Columns::new(vec![field])), &[]).err().unwrap().detail.unwrap()
    };
    assert!(
        refused(Field::new("tags", DataType::Int32, true))
            .starts_with("column tags: Avro type array cannot be read as INT")
    );
    assert!(refused(Field::new("colour", DataType::Boolean, true)).contains("column colour: "));
    let missing = refused(Field::new("later", DataType::Int32, false));
    assert!(missing.starts_with("column later: the record has no such field, and the column is NOT NULL"), "{missing}");
}

/// Encodes rows as Avro records.
fn written(rows: &RecordBatch, given: &[(&str, &str)]) -> Vec<Vec<u8>> {
    let mut out = Records::default();
    AvroEncoder::new(&options(&[&[AVRO], given].concat()), &rows.schema()).unwrap().encode(rows, &mut out).unwrap();
    out.iter().map(<[u8]>::to_vec).collect()
}

fn read(records: &[Vec<u8>], schema: SchemaRef, given: &[(&str, &str)]) -> Result<Decoded> {
    let records: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
    decoder(&options(&[&[AVRO], given].concat()), schema)?.decode(&records, |index| format!("record {index}"))
}

#[test]
fn records_are_written_as_flink_writes_them() {
    let fields = vec![Field::new("id", DataType::Int64, false), Field::new("name", DataType::Utf8, true)];
    let columns: Vec<arrow::array::ArrayRef> = vec![
        Arc::new(arrow::array::Int64Array::from(vec![1, -2])),
        Arc::new(arrow::array::StringArray::from(vec![Some("ab"), None])),
    ];
    let rows = RecordBatch::try_new(Arc::new(Columns::new(fields)), columns).unwrap();
    assert_eq!(written(&rows, &[]), [vec![2, 2, 4, b'a', b'b'], vec![3, 0]]);
    let json = written(&rows, &[("avro.encoding", "json")]);
    assert_eq!(json[0], br#"{"id":1,"name":{"string":"ab"}}"#);
    assert_eq!(read(&json, rows.schema(), &[("avro.encoding", "json")]).unwrap().rows, rows);
    let schema = schema_of(&options(&[AVRO]), rows.schema().fields()).unwrap();
    let expected = serde_json::json!({
        "type": "record", "name": "record", "namespace": "org.apache.flink.avro.generated",
        "fields": [{"name": "id", "type": "long"}, {"name": "name", "type": ["null", "string"], "default": null}],
    });
    assert_eq!(serde_json::from_str::<serde_json::Value>(&schema).unwrap(), expected);
}

#[test]
fn timestamps_are_local_only_if_configured() {
    let at = DataType::Timestamp(TimeUnit::Microsecond, None);
    let schema = |given: &[(&str, &str)]| {
        let fields = Fields::from(vec![Field::new("at", at.clone(), false)]);
        schema_of(&options(&[&[AVRO], given].concat()), &fields).unwrap()
    };
    assert!(schema(&[]).contains(r#""timestamp-micros""#));
    assert!(schema(&[("avro.timestamp_mapping.legacy", "false")]).contains(r#""local-timestamp-micros""#));
}

#[test]
fn records_of_other_fields_are_malformed_and_may_be_skipped() {
    let schema =
        Arc::new(Columns::new(vec![Field::new("id", DataType::Int64, false), Field::new("s", DataType::Utf8, true)]));
    let good = vec![2, 2, 2, b'a'];
    for (bad, reason) in [
        (vec![2, 2, 2, b'a', 7], "the record has trailing bytes after the last column"),
        (vec![2, 2, 200, 1, b'a'], "column s: the record ends in the middle of a value"),
        (vec![2, 8], "column s: union or enum index 4 is out of range for 2 alternatives"),
        (vec![2, 2, 2, 0xff], "column s: non-UTF-8 data is not a valid STRING"),
    ] {
        let records = [good.clone(), bad.clone(), good.clone()];
        let error = read(&records, Arc::clone(&schema), &[]).err().unwrap();
        assert_eq!(error.message, "record 1 could not be decoded");
        assert!(error.detail.as_ref().unwrap().starts_with(reason), "{error:?}");
        let decoded = read(&records, Arc::clone(&schema), &[IGNORES]).unwrap();
        assert_eq!(
            (decoded.skipped + decoded.misfits, decoded.rows.column(0).as_primitive::<Int64Type>().value(0)),
            (1, 1)
        );
    }
    assert_eq!(read(&[Vec::new()], schema, &[]).unwrap().rows.num_rows(), 0, "as behind a delete");
}

#[test]
fn of_a_damaged_block_the_records_before_are_kept() {
    let container = Container::new(
        r#"{"type":"record","name":"r","fields":[{"name":"s","type":"string"}]}"#.to_owned(),
        Codec::Null,
    );
    let mut file = container.header();
    let mut waiting = container::Waiting::default();
    let records: [&[u8]; 4] = [&[2, b'a'], &[2, b'b'], &[99], &[2, b'd']];
    container.add(records.into_iter(), &mut waiting, &mut file).unwrap();
    container.close(&mut waiting, &mut file).unwrap();
    let schema = Arc::new(Columns::new(vec![Field::new("s", DataType::Utf8, true)]));
    let decoded = read_file(&file, Arc::clone(&schema), &[IGNORES]).unwrap();
    assert_eq!((decoded.rows.num_rows(), decoded.skipped), (2, 2));
    let logged = read_file(&file, Arc::clone(&schema), &[("error-handling.mode", "log")]).unwrap();
    let letters: Vec<_> = logged.bad_records.letters.into_iter().map(|(_, letter)| letter.bytes.unwrap()).collect();
    assert_eq!((logged.rows.num_rows(), letters), (2, vec![vec![99, 2, b'd']]));
    assert!(read_file(&file, schema, &[]).is_err());
}

#[test]
fn fields_may_be_renamed_added_dropped_and_widened() {
    let writer = r#"{"type":"record","name":"r","fields":[
        {"name":"old","type":"int"},{"name":"gone","type":"string"},{"name":"n","type":["null","float"]}]}"#;
    let reader = r#"{"type":"record","name":"r","fields":[
        {"name":"id","type":"long","aliases":["old"]},
        {"name":"n","type":["null","double"]},
        {"name":"kind","type":"string","default":"plain"},
        {"name":"more","type":{"type":"array","items":"int"},"default":[1,2]}]}"#;
    let schema = Arc::new(Columns::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("n", DataType::Float64, true),
        Field::new("kind", DataType::Utf8, false),
        Field::new("more", list(DataType::Int32), true),
    ]));
    let columns = super::super::Columns::new(schema.fields());
    let reader = Schema::parse(reader).unwrap();
    let plan = Plan::new(Schema::parse(writer).unwrap(), &columns, Some(&reader)).unwrap();
    let single = Single { schema: None, plan: Some(plan), is_json: false, binary: Vec::new() };
    let mut decoder = Decoder::new(&options(&[]), None, schema, Box::new(single)).unwrap();
    let record: &[u8] = &[14, 2, b'x', 2, 0, 0, 0xc0, 0x3f];
    let decoded = decoder.decode(&[record], |_| String::new()).unwrap();
    assert_eq!(shown(&decoded.rows), "{\"id\":7,\"n\":1.5,\"kind\":\"plain\",\"more\":[1,2]}\n");
}

proptest! {
    #[test]
    fn avro_reads_what_it_wrote(rows in rows(true), is_json in any::<bool>()) {
        let given = [("avro.encoding", if is_json { "json" } else { "binary" })];
        let records = written(&rows, &given);
        prop_assert_eq!(read(&records, rows.schema(), &given).unwrap().rows, rows);
    }

    #[test]
    fn damaged_records_never_panic(rows in rows(true), damage in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let mut records = written(&rows, &[]);
        for (place, byte) in damage {
            let record = place % records.len();
            let at = place % records[record].len();
            records[record][at] ^= byte;
        }
        let decoded = read(&records, rows.schema(), &[IGNORES]).unwrap();
        prop_assert!(decoded.rows.num_rows() + decoded.skipped >= rows.num_rows());
    }

    #[test]
    fn any_bytes_are_rows_or_malformed(bytes in prop::collection::vec(any::<u8>(), 1..200)) {
        let decoded = read(&[bytes], orders(), &[IGNORES]).unwrap();
        prop_assert_eq!(decoded.rows.num_rows() + decoded.skipped, 1);
    }
}
