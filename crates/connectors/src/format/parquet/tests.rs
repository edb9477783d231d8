//! Tests of reading Parquet files from other writers, with mismatched types, and with damage.

use std::io::Write as _;
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int32Array, Int64Array, RecordBatch, StringArray, TimestampSecondArray};
use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use parquet::data_type::{Int96, Int96Type};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, ParquetMetaDataWriter};
use parquet::file::writer::SerializedFileWriter;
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
    let mut writer = files.begin().unwrap();
    let mut bytes = Vec::new();
    for rows in batches {
        let mut records = Records::default();
        files.encode(rows, &mut records).unwrap();
        bytes.extend(writer.add(&records.batches).unwrap());
        bytes.extend(writer.end_row_group().unwrap());
    }
    bytes.extend(writer.close().unwrap());
    bytes
}

/// Reads a file into `columns`, and returns the rows as JSON lines.
fn read(bytes: &[u8], columns: &[Field], skip: u64) -> Result<String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let schema = Arc::new(Schema::new(columns.to_vec()));
    let mut reader = Reader::open(file, Arc::clone(&schema), skip, 2)?;
    let mut text = Records::default();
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
fn reading_resumes_at_any_row_with_every_codec() {
    for compression in ["UNCOMPRESSED", "SNAPPY", "gzip", "ZSTD", "LZ4_RAW"] {
        let file = written(&[numbers(0..3), numbers(3..4), numbers(4..9)], compression);
        for skip in 0..=10 {
            let expected: String = (skip..9).map(|number| format!("{{\"n\":{number}}}\n")).collect();
            assert_eq!(read(&file, &[field("n", DataType::Int64)], skip).unwrap(), expected, "{compression}");
        }
        assert_eq!(read(&file, &[], 2).unwrap(), "{}\n".repeat(7), "rows are counted without columns");
    }
}

fn open_strict(bytes: &[u8], column: Field) -> weir_types::Result<Reader> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let file = weir_storage::FileReader::from_file(file, "test".as_ref()).unwrap();
    let filter = super::pruning::RowGroupFilter::default();
    Reader::open_filtered(&file, Arc::new(Schema::new(vec![column])), &filter, super::fit::Rounding::Rejected, 0, 2)
}

#[test]
fn a_strict_reader_rejects_only_the_values_that_it_would_round() {
    let double = |value: f64| Arc::new(Float64Array::from(vec![Some(value), None])) as ArrayRef;
    let time = |value: i64| Arc::new(arrow::array::TimestampMicrosecondArray::from(vec![value])) as ArrayRef;
    let decimal = |value: i128| {
        Arc::new(arrow::array::Decimal128Array::from(vec![value]).with_precision_and_scale(9, 2).unwrap()) as ArrayRef
    };
    for (wanted, exact, rounded) in [
        (DataType::Float32, double(0.5), double(0.1)),
        (DataType::Decimal128(9, 1), double(0.1), double(0.15)),
        (DataType::Decimal128(9, 1), decimal(120), decimal(121)),
        (DataType::Timestamp(TimeUnit::Millisecond, None), time(2000), time(2001)),
    ] {
        let hint = |values: ArrayRef| {
            let file = written(&[RecordBatch::try_from_iter([("v", values)]).unwrap()], "SNAPPY");
            let mut reader = open_strict(&file, field("v", wanted.clone())).unwrap();
            reader.next().err().map(|error| error.hint.unwrap().contains("'fields.v.type'"))
        };
        assert_eq!([hint(exact), hint(rounded)], [None, Some(true)], "{wanted}");
    }
}

#[test]
fn columns_match_by_name_and_reject_values_that_do_not_fit() {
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
        (field("half", DataType::Int64), "column half: the file has type DOUBLE, but the table declares BIGINT"),
        (field("name", DataType::Int64), "column name: the file has type STRING, but the table declares BIGINT"),
        (Field::new("big", DataType::Int64, false), "column big: the column is NOT NULL"),
        (
            field("at", DataType::Timestamp(TimeUnit::Nanosecond, None)),
            "column at: a date/time value is out of range for its type",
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
fn a_damaged_file_is_rejected_and_never_silently_truncated() {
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

#[test]
fn a_double_is_read_as_a_float_unless_it_overflows() {
    let file = |values: Vec<f64>| {
        let rows = RecordBatch::try_from_iter([("v", Arc::new(Float64Array::from(values)) as ArrayRef)]).unwrap();
        written(&[rows], "SNAPPY")
    };
    let column = [field("v", DataType::Float32)];
    // JSON shows infinity as null.
    assert_eq!(read(&file(vec![0.1, f64::INFINITY]), &column, 0).unwrap(), "{\"v\":0.1}\n{\"v\":null}\n");
    let error = read(&file(vec![-1e300]), &column, 0).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("column v: -1e300 is out of range for FLOAT"));
}

#[test]
fn names_outside_ascii_are_found_in_another_case() {
    let column = |value: i32| Arc::new(Int32Array::from(vec![value])) as ArrayRef;
    let rows =
        RecordBatch::try_from_iter([("GEBÜHR", column(1)), ("STRASSE", column(2)), ("цена", column(3))]).unwrap();
    let wanted = ["gebühr", "straße", "ЦЕНА"].map(|name| field(name, DataType::Int32));
    assert_eq!(read(&written(&[rows], "SNAPPY"), &wanted, 0).unwrap(), "{\"gebühr\":1,\"straße\":2,\"ЦЕНА\":3}\n");
}

#[test]
fn uuids_are_read_as_strings_or_bytes_at_any_depth() {
    let file = include_bytes!("../../../testdata/formats/uuids.parquet");
    let entry = Fields::from(vec![Field::new("keys", DataType::Utf8, false), field("values", DataType::Utf8)]);
    let wanted = [
        field("id", DataType::Utf8),
        field("list", DataType::List(Arc::new(field("item", DataType::Utf8)))),
        field("row", DataType::Struct(vec![field("id", DataType::Utf8)].into())),
        field("map", DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false)),
    ];
    let expected = r#"{"id":"U","list":["U"],"row":{"id":"U"},"map":{"k":"U"}}
{"id":null,"list":[null],"row":{"id":null},"map":{"k":null}}
"#;
    assert_eq!(read(file, &wanted, 0).unwrap(), expected.replace('U', "0b0e3f5c-9c1d-4a7e-8f00-123456789abc"));
    let bytes = read(file, &[field("id", DataType::Binary)], 0).unwrap();
    assert_eq!(bytes, "{\"id\":\"Cw4/XJwdSn6PABI0VniavA==\"}\n{\"id\":null}\n");
    assert!(
        read(file, &[field("bytes", DataType::Utf8)], 0).is_err(),
        "16 bytes without the logical type are not a UUID"
    );
}

/// A file of one row group, whose footer has these row counts.
fn with_row_counts(rows: RecordBatch, of_file: i64, of_group: i64) -> Vec<u8> {
    let mut file = written(&[rows], "UNCOMPRESSED");
    let footer = ParquetMetaDataReader::new().parse_and_finish(&bytes::Bytes::from(file.clone())).unwrap();
    let group = footer.row_group(0).clone().into_builder().set_num_rows(of_group).build().unwrap();
    let footer = ParquetMetaData::new(footer.file_metadata().clone(), vec![group]);
    let start = file.len();
    ParquetMetaDataWriter::new(&mut file, &footer).finish().unwrap();
    // The writer always stores the sum. In Thrift's compact encoding it is a zigzag byte before the list of row groups.
    let count = memchr::memmem::find(&file[start..], &[0x16, 2 * of_group as u8, 0x19, 0x1c]).unwrap();
    file[start + count + 1] = 2 * of_file as u8;
    file
}

#[test]
fn wrong_row_counts_in_the_footer_never_lose_rows() {
    let column = [field("n", DataType::Int32)];
    for of_file in [0, 1, 5] {
        let file = with_row_counts(numbers(0..5), of_file, 5);
        assert_eq!(read(&file, &column, 3).unwrap(), "{\"n\":3}\n{\"n\":4}\n");
        assert_eq!(read(&file, &[], 0).unwrap(), "{}\n".repeat(5));
    }
    for (of_file, of_group, reason) in [
        (6, 5, "the footer counts 6 rows, but the row groups have 5"),
        (0, 0, "the row count of a row group is wrong"),
        (4, 4, "the row count of a row group is wrong"),
        // The library itself notices missing rows only in very small files.
        (63, 63, "it ends after 5 of its 63 rows"),
    ] {
        let error = read(&with_row_counts(numbers(0..5), of_file, of_group), &column, 0).unwrap_err();
        assert!(error.code == Code::MalformedRecord && error.detail.as_ref().unwrap().ends_with(reason), "{error}");
    }
}

#[test]
fn a_row_group_of_lists_that_counts_too_few_rows_is_rejected() {
    let lists = (0..37).map(|number| Some([Some(number)]));
    let lists = arrow::array::ListArray::from_iter_primitive::<arrow::datatypes::Int32Type, _, _>(lists);
    let rows = single_column(lists);
    let column = [Field::clone(rows.schema().field(0))];
    let error = read(&with_row_counts(rows, 0, 10), &column, 0).unwrap_err();
    assert!(error.detail.unwrap().ends_with("it has more than the 10 rows that its footer counts"));
}

fn single_column(values: impl arrow::array::Array + 'static) -> RecordBatch {
    RecordBatch::try_from_iter([("v", Arc::new(values) as ArrayRef)]).unwrap()
}

#[test]
fn a_double_is_read_as_a_decimal_with_the_digits_that_a_cast_gives() {
    let file = written(&[single_column(Float64Array::from(vec![1.005, 0.285, 1_234_567.89]))], "SNAPPY");
    let decimals = |precision, scale| read(&file, &[field("v", DataType::Decimal128(precision, scale))], 0);
    assert_eq!(decimals(10, 2).unwrap(), "{\"v\":1.01}\n{\"v\":0.29}\n{\"v\":1234567.89}\n");
    assert!(decimals(38, 18).unwrap().ends_with("{\"v\":1234567.890000000000000000}\n"));
    assert_eq!(decimals(5, 2).unwrap_err().detail.unwrap(), "column v: 1.23456789e6 is out of range for DECIMAL(5, 2)");
}

#[test]
fn an_integer_is_read_as_a_float_only_if_it_is_exact() {
    let convert = |value: i64, data_type| {
        let file = written(&[single_column(Int64Array::from(vec![Some(value), None]))], "SNAPPY");
        read(&file, &[field("v", data_type)], 0).map_err(|error| error.detail.unwrap())
    };
    assert_eq!(convert(-3, DataType::Float32).unwrap(), "{\"v\":-3.0}\n{\"v\":null}\n");
    assert_eq!(convert(16_777_217, DataType::Float64).unwrap(), "{\"v\":16777217.0}\n{\"v\":null}\n");
    assert_eq!(
        convert(16_777_217, DataType::Float32).unwrap_err(),
        "column v: 16777217 cannot be stored exactly as a FLOAT"
    );
    assert!(convert((1 << 53) + 1, DataType::Float64).is_err());
    assert!(convert(i64::MAX, DataType::Float64).is_err());
}

#[test]
fn different_names_are_not_confused_and_missing_ones_are_reported() {
    let column = |value: i32| Arc::new(Int32Array::from(vec![value])) as ArrayRef;
    let row = arrow::array::StructArray::try_from(vec![("x", column(3))]).unwrap();
    let rows = RecordBatch::try_from_iter([("Maße", column(1)), ("şehir", column(2)), ("r", Arc::new(row))]).unwrap();
    let bytes = written(&[rows], "SNAPPY");
    let mut wanted = ["Maße", "Masse", "ŞEHİR"].map(|name| field(name, DataType::Int32)).to_vec();
    wanted.push(field("r", DataType::Struct(["x", "y"].map(|name| field(name, DataType::Int32)).to_vec().into())));
    assert_eq!(
        read(&bytes, &wanted, 0).unwrap(),
        "{\"Maße\":1,\"Masse\":null,\"ŞEHİR\":2,\"r\":{\"x\":3,\"y\":null}}\n"
    );
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&bytes).unwrap();
    assert_eq!(Reader::open(file, Arc::new(Schema::new(wanted)), 0, 9).unwrap().missing_columns(), ["Masse", "r.y"]);
}

#[test]
fn int96_timestamps_keep_their_nanoseconds_and_never_wrap() {
    let schema = parquet::schema::parser::parse_message_type("message m { required int96 at; }").unwrap();
    let mut file = Vec::new();
    let mut writer = SerializedFileWriter::new(&mut file, Arc::new(schema), Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    // The nanoseconds of the day, and the Julian day of 1970-01-01.
    column.typed::<Int96Type>().write_batch(&[Int96::from(vec![123_456_789, 0, 2_440_588])], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    let wanted = [field("at", DataType::Timestamp(TimeUnit::Nanosecond, None))];
    assert_eq!(read(&file, &wanted, 0).unwrap(), "{\"at\":\"1970-01-01 00:00:00.123456789\"}\n");
    let error = read(include_bytes!("../../../testdata/formats/pyarrow.parquet"), &wanted, 0).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("column at: a date/time value is out of range for its type"));

    let inferred = || field("at", DataType::Timestamp(TimeUnit::Microsecond, None));
    let error = open_strict(&file, inferred()).err().unwrap();
    assert_eq!(error.message, "column at has timestamps with nanoseconds, which its type would drop");
    assert!(open_strict(&file, wanted[0].clone()).is_ok());
    assert!(open_strict(include_bytes!("../../../testdata/formats/pyarrow.parquet"), inferred()).is_ok());
}

#[test]
fn an_oversized_page_is_rejected_only_if_its_column_is_read() {
    let mut file = written(&[numbers(0..100)], "ZSTD");
    // The header of a data page of 1 GiB that is compressed to one byte.
    let header = [0x15, 0, 0x15, 0x80, 0x80, 0x80, 0x80, 0x08, 0x15, 2, 0];
    file[4..4 + header.len()].copy_from_slice(&header);
    let error = read(&file, &[field("n", DataType::Int32)], 0).unwrap_err();
    assert_eq!(error.message, "a page of column \"n\" would need more than 128 MiB of memory");
    assert_eq!(read(&file, &[], 99).unwrap(), "{}\n");
}

#[test]
fn a_rare_long_dictionary_value_does_not_limit_the_rows_of_a_batch() {
    let long = "x".repeat(512 << 10);
    let values = StringArray::from_iter_values(std::iter::repeat_n("", 999).chain([long.as_str()]));
    let rows = RecordBatch::try_from_iter([("s", Arc::new(values) as ArrayRef)]).unwrap();
    let schema = rows.schema();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&written(&[rows], "UNCOMPRESSED")).unwrap();
    assert_eq!(Reader::open(file, schema, 0, 1000).unwrap().next().unwrap().unwrap().num_rows(), 1000);
}
