//! Writes Parquet files, using the types and field names that the specification recommends.

use std::io;
use std::sync::Arc;

use arrow::array::{RecordBatch, StructArray};
use arrow_schema::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, GzipLevel, ZstdLevel};
use parquet::file::properties::WriterProperties;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::fit;
use crate::format::{Encode, Records, check_types, json, written};

/// The memory use at which a row group is flushed.
const ROW_GROUP_BYTES: usize = 32 << 20;

/// The schema and compression of a table's Parquet files.
#[derive(Clone)]
pub(crate) struct Files {
    schema: SchemaRef,
    compression: Compression,
}

impl Files {
    /// Derives the file settings from a table's options and schema.
    ///
    /// # Errors
    /// `UNSUPPORTED` if Parquet cannot represent a column.
    pub(crate) fn new(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Self> {
        check_types("parquet", schema, json::has_type)?;
        let compression = match spec.text("parquet.compression").unwrap_or("SNAPPY").to_ascii_uppercase().as_str() {
            "SNAPPY" => Compression::SNAPPY,
            "UNCOMPRESSED" => Compression::UNCOMPRESSED,
            "GZIP" => Compression::GZIP(GzipLevel::default()),
            "ZSTD" => Compression::ZSTD(ZstdLevel::default()),
            "LZ4_RAW" => Compression::LZ4_RAW,
            other => return Err(Error::invalid(format!("option 'parquet.compression' cannot be '{other}'"))),
        };
        Ok(Self { schema: Arc::new(Schema::new(schema.fields().iter().map(stored).collect::<Vec<_>>())), compression })
    }

    /// Returns the columns as they are stored.
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Starts a new file.
    pub(crate) fn begin(&self) -> io::Result<Writer> {
        let properties = WriterProperties::builder().set_compression(self.compression).set_coerce_types(true).build();
        let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
        Ok(Writer(ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&self.schema), options)?))
    }
}

impl Encode for Files {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        for (field, column) in self.schema.fields().iter().zip(rows.columns()) {
            written::check(field.name(), column)?;
        }
        let failed = |flaw| Error::invalid("rows cannot be written as Parquet").with_detail(format!("{flaw}"));
        out.batches.push(
            fit::fields(&StructArray::from(rows.clone()), self.schema.fields(), fit::Rounding::Allowed)
                .map_err(failed)?
                .into(),
        );
        Ok(())
    }
}

/// Returns the field as it is stored. Seconds become milliseconds, because Parquet has no unit of seconds.
fn stored(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Timestamp(TimeUnit::Second, zone) => DataType::Timestamp(TimeUnit::Millisecond, zone.clone()),
        DataType::Time32(_) => DataType::Time32(TimeUnit::Millisecond),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(stored).collect()),
        DataType::List(element) => DataType::List(stored(element)),
        DataType::Map(entry, sorted) => DataType::Map(stored(entry), *sorted),
        other => other.clone(),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

/// An in-memory encoder of one Parquet file, whose output the caller drains incrementally.
pub(crate) struct Writer(ArrowWriter<Vec<u8>>);

impl Writer {
    /// Adds rows, and returns the bytes that are ready to be written.
    pub(crate) fn add(&mut self, batches: &[RecordBatch]) -> io::Result<Vec<u8>> {
        batches.iter().try_for_each(|rows| self.0.write(rows))?;
        if self.memory() >= ROW_GROUP_BYTES { self.end_row_group() } else { Ok(std::mem::take(self.0.inner_mut())) }
    }

    /// Returns the memory used by the buffered row group.
    pub(crate) fn memory(&self) -> usize {
        self.0.memory_size()
    }

    /// Returns the expected size of the buffered row group in the file.
    pub(crate) fn buffered_bytes(&self) -> u64 {
        self.0.in_progress_size() as u64
    }

    /// Flushes the row group, and returns the bytes that are ready to be written.
    pub(crate) fn end_row_group(&mut self) -> io::Result<Vec<u8>> {
        self.0.flush()?;
        Ok(std::mem::take(self.0.inner_mut()))
    }

    /// Finishes the file and returns its remaining bytes, including the footer.
    pub(crate) fn close(self) -> io::Result<Vec<u8>> {
        Ok(weir_formats::parquet::output::finish(self.0)?)
    }
}
