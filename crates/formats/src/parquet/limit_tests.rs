//! Tests of the limits on the memory that a Parquet file can make its reader use.

use std::io::Write as _;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, DictionaryArray, Int32Array, ListArray, RecordBatch, StringArray};
use arrow::buffer::OffsetBuffer;
use arrow_schema::Field;
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, Encoding};
use parquet::column::page::Page;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder, WriterVersion};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::SchemaDescriptor;

use super::batches::Batches;
use super::codecs;
use super::expansion::CostEstimator;

/// The number 2^31 - 1 in the zigzag encoding, which is also the header of a run of that length.
const HUGE: [u8; 5] = [0xfe, 0xff, 0xff, 0xff, 0x0f];

fn write_and_open(column: ArrayRef, properties: WriterPropertiesBuilder, rows_max: usize) -> Batches<Bytes> {
    let rows = RecordBatch::try_from_iter([("s", column)]).unwrap();
    let properties = properties.set_statistics_enabled(EnabledStatistics::None).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties)).unwrap();
    writer.write(&rows).unwrap();
    let file = Bytes::from(writer.into_inner().unwrap());
    let metadata = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new().with_skip_arrow_metadata(true)).unwrap();
    Batches::new(Arc::new(file), &metadata, ProjectionMask::all(), 0, rows_max).unwrap()
}

fn data_page(data: Vec<u8>, num_values: u32, encoding: Encoding) -> Page {
    Page::DataPage {
        buf: data.into(),
        num_values,
        encoding,
        def_level_encoding: Encoding::RLE,
        rep_level_encoding: Encoding::RLE,
        statistics: None,
    }
}

fn estimator(column: &str) -> CostEstimator {
    let schema = parse_message_type(&format!("message m {{ {column}; }}")).unwrap();
    CostEstimator::new(SchemaDescriptor::new(Arc::new(schema)).column(0), 1)
}

#[test]
fn batches_shrink_at_wide_rows_without_losing_or_repeating_a_row() {
    let values = StringArray::from_iter_values((0..300).map(|n| n.to_string()).chain(["x".repeat(512 << 10)]));
    let keys = Int32Array::from_iter_values((0..600).map(|row| row.min(300)));
    let column = Arc::new(DictionaryArray::new(keys, Arc::new(values.clone())));
    let properties = WriterProperties::builder().set_write_batch_size(50).set_data_page_row_count_limit(50);
    let mut batches = write_and_open(column, properties, 250);
    let mut row = 0;
    while let Some(rows) = batches.next_batch().unwrap() {
        let strings = rows.column(0).as_string::<i32>();
        assert!(strings.value_data().len() <= 64 << 20);
        for string in strings.iter().flatten() {
            assert!(string == values.value(row.min(300)), "row {row}");
            row += 1;
        }
    }
    assert_eq!(row, 600);
}

#[test]
fn lists_are_read_with_each_encoding_and_page_version() {
    let strings = StringArray::from_iter((0..780).map(|n| (n % 7 > 0).then(|| "ab".repeat(n % 90))));
    let element = Arc::new(Field::new_list_field(arrow_schema::DataType::Utf8, true));
    let lists: ArrayRef = Arc::new(ListArray::new(element, OffsetBuffer::from_lengths(0..40), Arc::new(strings), None));
    for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
        for encoding in [Encoding::PLAIN, Encoding::DELTA_BYTE_ARRAY, Encoding::DELTA_LENGTH_BYTE_ARRAY] {
            let properties = WriterProperties::builder().set_writer_version(version).set_compression(Compression::LZ4);
            let properties = properties.set_dictionary_enabled(false).set_encoding(encoding);
            let mut batches = write_and_open(Arc::clone(&lists), properties, 1);
            for row in 0..40 {
                assert_eq!(batches.next_batch().unwrap().unwrap().column(0), &lists.slice(row, 1));
            }
            assert_eq!(batches.next_batch().unwrap(), None);
        }
    }
}

#[test]
fn a_page_cannot_expand_beyond_its_declared_size() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&[7; 100]).unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(&[7; 100]).unwrap();
    for (codec, data) in [
        (Compression::GZIP(Default::default()), gzip.finish().unwrap()),
        (Compression::LZ4, lz4.finish().unwrap()),
        (Compression::LZ4, lz4_flex::block::compress(&[7; 100])),
    ] {
        let mut page = data_page(data, 1, Encoding::PLAIN);
        codecs::decompress(&mut page, codec, 99).unwrap_err();
        codecs::decompress(&mut page, codec, 101).unwrap_err();
        codecs::decompress(&mut page, codec, 100).unwrap();
        assert_eq!(page.buffer()[..], [7; 100]);
    }
}

#[test]
fn runs_and_declared_counts_are_checked_before_decoding() {
    let levels = [&[6, 0, 0, 0][..], &HUGE, &[1]].concat().repeat(2);
    let cost = estimator("repeated int32 n").cost(&data_page(levels, 1 << 30, Encoding::PLAIN)).unwrap();
    assert_eq!(cost.batch_bytes, 12 << 30);
    let error = |page: Page| estimator("required binary s").cost(&page).err().unwrap().to_string();
    let lengths = data_page([&[0x80, 1, 4][..], &HUGE, &[0]].concat(), 1, Encoding::DELTA_LENGTH_BYTE_ARRAY);
    assert_eq!(error(lengths), "a delta-encoded page has more than 16777216 strings");
    let dictionary =
        Page::DictionaryPage { buf: Bytes::new(), num_values: 1 << 30, encoding: Encoding::PLAIN, is_sorted: false };
    assert_eq!(error(dictionary), "a dictionary declares more values than it contains");
}
