//! Writes a file, and derives its manifest entry from its footer.

use std::io::Write;

use arrow::array::RecordBatch;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, GzipLevel, ZstdLevel};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use weir_connector_kinds::iceberg::COMPRESSION_CODEC;
use weir_formats::parquet::output::finish_with_footer;
use weir_storage::{FileWriter, io_error};
use weir_types::Result;

use super::pruning::chunk_bounds;
use crate::columns::arrow_schema;
use crate::file_io::FileIo;
use crate::manifest::{Content, Entry, Metrics};
use crate::metadata::{Field, Schema};
use crate::{Table, internal};

/// The limits of a row group. A reader of a few deleted rows decodes their whole groups.
const GROUP_ROWS_MAX: usize = 256 << 10;
const GROUP_MEMORY_BYTES_MAX: usize = 32 << 20;
/// The length of a string's bounds.
const BOUND_BYTES_MAX: usize = 32;
/// As in Iceberg's Java library, only this many columns have statistics in manifests.
const MEASURED_COLUMNS_MAX: usize = 100;

/// A file that is being written.
pub(crate) struct FileBuilder {
    io: FileIo,
    entry: Entry,
    schema: Schema,
    encoder: ArrowWriter<Vec<u8>>,
    /// A small file is created only when it is complete.
    output: Option<FileWriter>,
}

impl FileBuilder {
    /// Begins a file. `entry` has its path, its content and its partition.
    pub(crate) fn new(table: &Table, entry: Entry, fields: &[Field]) -> Result<Self> {
        let codec = table.handle.options.text(COMPRESSION_CODEC).or(table.property("write.parquet.compression-codec"));
        let compression = match codec.unwrap_or_default().trim().to_lowercase().as_str() {
            "uncompressed" => Compression::UNCOMPRESSED,
            "snappy" => Compression::SNAPPY,
            "gzip" => Compression::GZIP(GzipLevel::default()),
            _ => Compression::ZSTD(ZstdLevel::default()),
        };
        // Other engines recognise the data file of deleted positions by the equal bounds of its path.
        let bound_bytes_max = (entry.content != Content::PositionDeletes).then_some(BOUND_BYTES_MAX);
        let properties = WriterProperties::builder()
            .set_compression(compression)
            .set_max_row_group_row_count(Some(GROUP_ROWS_MAX))
            .set_dictionary_page_size_limit(256 << 10)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(bound_bytes_max);
        let options = ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
        Ok(Self {
            io: table.io.clone(),
            entry: Entry { format: "PARQUET".to_owned(), ..entry },
            schema: Schema { fields: fields.to_vec(), ..Schema::default() },
            encoder: ArrowWriter::try_new_with_options(Vec::new(), arrow_schema(fields), options).map_err(internal)?,
            output: None,
        })
    }

    pub(crate) fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        self.encoder.write(rows).map_err(internal)?;
        if self.encoder.memory_size() >= GROUP_MEMORY_BYTES_MAX { self.end_row_group() } else { self.drain() }
    }

    /// Releases the memory of the rows so far.
    pub(crate) fn end_row_group(&mut self) -> Result<()> {
        self.encoder.flush().map_err(internal)?;
        self.drain()
    }

    /// Estimates the size of the file.
    pub(crate) fn bytes(&self) -> u64 {
        (self.encoder.bytes_written() + self.encoder.in_progress_size()) as u64
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.encoder.memory_size()
    }

    fn drain(&mut self) -> Result<()> {
        let bytes = std::mem::take(self.encoder.inner_mut());
        if bytes.is_empty() {
            return Ok(());
        }
        let output = self.output.take().map_or_else(|| self.io.create(&self.entry.path), Ok)?;
        append(self.output.insert(output), &mut self.entry, &bytes)
    }

    /// Makes the file durable.
    pub(crate) fn finish(self) -> Result<Entry> {
        let Self { io, mut entry, schema, encoder, output } = self;
        let (bytes, footer) = finish_with_footer(encoder).map_err(internal)?;
        let mut output = output.map_or_else(|| io.create(&entry.path), Ok)?;
        append(&mut output, &mut entry, &bytes)?;
        io.finish(&entry.path, output)?;
        let starts =
            footer.row_groups().iter().filter_map(|group| Some(group.columns().first()?.byte_range().0 as i64));
        Ok(Entry {
            rows: footer.file_metadata().num_rows().unsigned_abs(),
            metrics: metrics(&footer, &schema),
            split_offsets: starts.collect(),
            ..entry
        })
    }
}

fn append(output: &mut FileWriter, entry: &mut Entry, bytes: &[u8]) -> Result<()> {
    entry.bytes += bytes.len() as u64;
    output.write_all(bytes).map_err(|error| io_error(format!("could not write {}", entry.path), &error))
}

fn metrics(footer: &ParquetMetaData, schema: &Schema) -> Metrics {
    let mut metrics = Metrics::default();
    let leaves = footer.file_metadata().schema_descr().columns().iter().enumerate();
    for (index, leaf) in leaves.filter(|(_, leaf)| leaf.max_rep_level() == 0).take(MEASURED_COLUMNS_MAX) {
        let Some(field) = schema.field(leaf.self_type().get_basic_info().id()) else { continue };
        let chunks = || footer.row_groups().iter().map(|group| group.column(index));
        let null_count =
            |chunk: &parquet::file::metadata::ColumnChunkMetaData| Some(chunk.statistics()?.null_count_opt()? as i64);
        let [sizes, values, nulls, _] = &mut metrics.counts;
        sizes.push((field.id, chunks().map(|chunk| chunk.compressed_size()).sum()));
        values.push((field.id, chunks().map(|chunk| chunk.num_values()).sum()));
        nulls.extend(chunks().map(null_count).sum::<Option<i64>>().map(|count| (field.id, count)));
        for (end, bounds) in metrics.bounds.iter_mut().enumerate() {
            let with_values = chunks().filter(|chunk| null_count(chunk) != Some(chunk.num_values()));
            let all: Option<Vec<_>> = with_values.map(|chunk| chunk_bounds(chunk, &field.of)[end].take()).collect();
            let all = all.into_iter().flatten();
            bounds.extend(
                if end == 0 { all.min() } else { all.max() }.map(|bound| (field.id, bound.to_bound(&field.of))),
            );
        }
    }
    metrics
}
