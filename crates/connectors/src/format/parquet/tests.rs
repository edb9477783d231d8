//! Files of other writers, files of other types than the table's, and damaged ones.

use std::io::Write as _;
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int32Array, Int64Array, RecordBatch, StringArray, TimestampSecondArray};
use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Result};

use super::read::Reader;
use super::write::Files;
use crate::format::json_lines::JsonEncoder;
use crate::format::{Encode, Records};

/// A file with a row group for each batch.
fn written(batches: &[RecordBatch], compression: &str) -> Vec<u8> {
    let options = [("parquet.compression".to_owned(), compression.to_owned())].into();
    let spec = ConnectorSpec { kind: weir_connector_kinds::filesystem::KIND, options };
    let mut files = Files::new(&spec, &batches[0].schema()).unwrap();
    let (mut writer, mut bytes) = (files.begin().unwrap(), Vec::new());
    for rows in batches {
        let mut records = Records::default();
        files.encode(rows, &mut records).unwrap();
        bytes.extend(writer.add(&records.batches).unwrap());
        bytes.extend(writer.end_row_group().unwrap());
    }
    bytes.extend(writer.close().unwrap());
    bytes
}

/// What a table says of a file, as lines of JSON.
fn read(bytes: &[u8], columns: &[Field], skip: u64) -> Result<String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let schema = Arc::new(Schema::new(columns.to_vec()));
    let (mut reader, mut text) = (Reader::open(file, Arc::clone(&schema), skip, 2)?, Records::default());
    while let Some(rows) = reader.next()? {
        assert!(rows.num_rows() <= 2);
        JsonEncoder::new(&schema)?.encode(&rows, &mut text)?;
    }
    Ok(String::from_utf8(text.bytes).unwrap())
}

fn field(name: &str, data_type: DataType) -> Field {
    Field::new(name, data_type, true)
}

fn numbers(numbers: std::ops::Range<i32>) -> RecordBatch {
    RecordBatch::try_from_iter([("n", Arc::new(Int32Array::from_iter_values(numbers)) as ArrayRef)]).unwrap()
}

#[test]
fn reading_goes_on_at_any_row_however_the_file_is_packed() {
    for compression in ["UNCOMPRESSED", "SNAPPY", "gzip", "ZSTD", "LZ4_RAW"] {
        let file = written(&[numbers(0..3), numbers(3..4), numbers(4..9)], compression);
        for skip in 0..=10 {
            let expected: String = (skip..9).map(|number| format!("{{\"n\":{number}}}\n")).collect();
            assert_eq!(read(&file, &[field("n", DataType::Int64)], skip).unwrap(), expected, "{compression}");
        }
        assert_eq!(read(&file, &[], 2).unwrap(), "{}\n".repeat(7), "rows are counted without columns");
    }
}

#[test]
fn columns_are_found_by_name_and_take_only_what_they_can_hold() {
    let columns: [(&str, ArrayRef); 4] = [
        ("big", Arc::new(Int64Array::from(vec![Some(1 << 40), None]))),
        ("half", Arc::new(Float64Array::from(vec![0.5, 2.0]))),
        ("name", Arc::new(StringArray::from(vec!["Bö", ""]))),
        ("at", Arc::new(TimestampSecondArray::from(vec![-1, 253_402_300_799]))),
    ];
    let file = written(&[RecordBatch::try_from_iter(columns).unwrap()], "SNAPPY");
    let wanted = [
        field("at", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))),
        field("NAME", DataType::Utf8),
        field("none", DataType::Int32),
        field("half", DataType::Decimal128(3, 2)),
    ];
    assert_eq!(
        read(&file, &wanted, 0).unwrap(),
        "{\"at\":\"1969-12-31 23:59:59Z\",\"NAME\":\"Bö\",\"none\":null,\"half\":0.50}\n\
         {\"at\":\"9999-12-31 23:59:59Z\",\"NAME\":\"\",\"none\":null,\"half\":2.00}\n"
    );
    for (column, detail) in [
        (field("big", DataType::Int32), "column big: Can't cast value 1099511627776 to type Int32"),
        (field("half", DataType::Int64), "column half: the file has DOUBLE, the table BIGINT"),
        (field("name", DataType::Int64), "column name: the file has STRING, the table BIGINT"),
        (Field::new("big", DataType::Int64, false), "column big: the column is NOT NULL"),
        (
            field("at", DataType::Timestamp(TimeUnit::Nanosecond, None)),
            "column at: a time lies beyond the years of its type",
        ),
    ] {
        let error = read(&file, &[column], 0).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (Code::MalformedRecord, "rows 1 to 2 do not fit the table"));
        assert_eq!(error.detail.as_deref(), Some(detail));
    }
}

#[test]
fn nested_values_and_timestamps_in_96_bits_of_another_writer_are_read() {
    let time = || DataType::Timestamp(TimeUnit::Millisecond, None);
    let entry = Fields::from(vec![Field::new("keys", DataType::Int64, false), field("values", DataType::Utf8)]);
    let wanted = [
        field("at", time()),
        field("who", DataType::Struct(vec![field("since", time()), field("name", DataType::Utf8)].into())),
        field("tags", DataType::List(Arc::new(field("item", DataType::Int64)))),
        field("price", DataType::Decimal128(12, 3)),
    ];
    let file = include_bytes!("../../../testdata/formats/pyarrow.parquet");
    assert_eq!(
        read(file, &wanted, 0).unwrap(),
        "{\"at\":\"9999-12-31 23:59:59.999\",\"who\":{\"since\":\"1500-01-01 00:00:00\",\"name\":\"Ann\"},\"tags\":[1,null],\"price\":2.500}\n\
         {\"at\":null,\"who\":null,\"tags\":null,\"price\":null}\n"
    );
    let map = field("names", DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false));
    let mut copy = tempfile::tempfile().unwrap();
    copy.write_all(file).unwrap();
    let rows = Reader::open(copy, Arc::new(Schema::new(vec![map])), 0, 9).unwrap().next().unwrap().unwrap();
    assert_eq!(arrow::util::display::array_value_to_string(rows.column(0), 0).unwrap(), "{7: seven}");
}

#[test]
fn a_changed_value_is_noticed_where_its_page_has_a_checksum() {
    let mut file = include_bytes!("../../../testdata/formats/checksums.parquet").to_vec();
    let column = [field("name", DataType::Utf8)];
    assert_eq!(read(&file, &column, 0).unwrap(), "{\"name\":\"Annabel\"}\n");
    let place = memchr::memmem::find(&file, b"Annabel").unwrap();
    file[place] = b'E';
    let error = read(&file, &column, 0).unwrap_err();
    assert_eq!(error.code, Code::MalformedRecord);
    assert!(error.detail.unwrap().contains("checksum"));
}

#[test]
fn a_damaged_file_is_refused_and_never_taken_for_a_shorter_one() {
    let file = written(&[numbers(0..5)], "UNCOMPRESSED");
    let column = [field("n", DataType::Int32)];
    for length in 0..file.len() {
        assert_eq!(read(&file[..length], &column, 0).unwrap_err().code, Code::MalformedRecord, "{length} bytes");
    }
    for place in 0..file.len() {
        let mut damaged = file.clone();
        damaged[place] ^= 0x55;
        match read(&damaged, &column, 0) {
            Ok(rows) => assert_eq!(rows.lines().count(), 5, "byte {place}"),
            Err(error) => assert_eq!(error.code, Code::MalformedRecord, "byte {place}"),
        }
    }
}
