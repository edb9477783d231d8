//! Writes the blocks of a state file in sequence, and records their offsets and checksums.

use std::io::{self, Write};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{Field, Schema, SchemaRef, UInt64Type};
use arrow_ipc::Block;
use crc32c::{crc32c_append, crc32c_combine};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{Segments, StateBlock, StateFile};
use weir_types::{Error, Result};

use crate::format::block::{BlockEncoder, footer, header};
use crate::format::file::FORMAT_VERSION;
use crate::snapshot::merge::segment_column;
use crate::snapshot::store::{NewFile, SnapshotStore, disk_error};
use crate::tables::values::{Data, Values};

/// A state file that is being written, block by block.
pub(crate) struct TableWriter {
    file: Checked,
    encoder: BlockEncoder,
    schema: SchemaRef,
    path: String,
    /// The file's location, for messages.
    name: String,
    table: String,
    blocks: Vec<StateBlock>,
    /// The same blocks in the form that the Arrow footer needs.
    places: Vec<Block>,
    segment_column: Option<usize>,
    segments: Option<Segments>,
}

impl TableWriter {
    /// Creates a state file for a table. The first of `fields` must be the key hash.
    pub(crate) fn create(store: &dyn SnapshotStore, path: String, table: &str, fields: Vec<Field>) -> Result<Self> {
        let metadata = [("weir.table", table), ("weir.format", FORMAT_VERSION)];
        let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let schema: SchemaRef = Arc::new(Schema::new_with_metadata(fields, metadata));
        let name = store.describe(&path);
        let mut file = Checked::new(store.create(&path)?);
        file.write_all(&header(&schema)).map_err(|error| write_error(&name, &error))?;
        file.take_part();
        let segment_column = segment_column(&schema);
        let table = table.to_owned();
        let blocks = Vec::new();
        let places = Vec::new();
        let encoder = BlockEncoder::default();
        Ok(Self { file, encoder, schema, path, name, table, blocks, places, segment_column, segments: None })
    }

    /// Returns the encoder for the next block.
    pub(crate) fn encoder(&mut self) -> &mut BlockEncoder {
        &mut self.encoder
    }

    /// Returns the index of the segment column, if any. The key hash has index 0.
    pub(crate) fn segment_column(&self) -> Option<usize> {
        self.segment_column
    }

    /// Writes a block. Its rows must be sorted by hash and must follow all rows written so far.
    pub(crate) fn write(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let types = self.schema.fields().iter().map(|field| field.data_type());
        let rows = columns.first().map_or(0, |column| column.len());
        if !columns.iter().map(|column| column.data_type()).eq(types) || columns.iter().any(|c| c.len() != rows) {
            return Err(Error::internal(format!("columns of state table {:?} are inconsistent", self.table)));
        }
        let hashes = columns[0].as_primitive::<UInt64Type>().values();
        let (Some(&first), Some(&last)) = (hashes.first(), hashes.last()) else {
            return Err(Error::internal("a block has no rows"));
        };
        let segments = self.segment_column.map(|column| segments_in(&columns[column])).transpose()?;
        self.encoder.begin();
        columns.iter().try_for_each(|column| self.encoder.array(column))?;
        self.write_encoded(rows, (first, last), segments.flatten())
    }

    /// Writes the block whose columns have been added to the encoder. `hashes` are its first and last key hashes.
    pub(crate) fn write_encoded(&mut self, rows: usize, hashes: (u64, u64), segments: Option<Segments>) -> Result<()> {
        let hashes = KeyRange::new(hashes.0, hashes.1)?;
        if let Some(segments) = segments {
            let seen = self.segments.get_or_insert(segments);
            *seen = Segments { first: seen.first.min(segments.first), last: seen.last.max(segments.last) };
        }
        let (head, body) = self.encoder.finish(rows);
        let written = self.file.write_all(head).and_then(|()| self.file.write_all(body));
        written.map_err(|error| write_error(&self.name, &error))?;
        let head = head.len();
        let body = body.len();
        let (offset, bytes, crc32c) = self.file.take_part();
        self.blocks.push(StateBlock { offset, bytes, rows: rows as u64, hashes, crc32c });
        self.places.push(Block::new(offset as i64, head as i32, body as i64));
        Ok(())
    }

    /// Writes the footer and ends the file, which is durable after the store has been flushed.
    pub(crate) fn finish(mut self) -> Result<StateFile> {
        let footer = footer(&self.schema, &self.places);
        self.file.write_all(&footer).map_err(|error| write_error(&self.name, &error))?;
        self.file.take_part();
        let bytes = self.file.written;
        let crc32c = self.file.file_crc;
        self.file.file.finish()?;
        let rows = self.blocks.iter().map(|block| block.rows).sum();
        let Self { path, table, blocks, segments, .. } = self;
        Ok(StateFile { path, table, bytes, rows, crc32c, segments, blocks, ..StateFile::default() })
    }
}

/// Returns the minimum and maximum of a segment column.
fn segments_in(column: &ArrayRef) -> Result<Option<Segments>> {
    let Data::Words(words) = Values::new(column)?.data else {
        return Err(Error::internal("the segment column of a state table is not of an integer type"));
    };
    Ok(segments_of(words.iter().copied()))
}

/// Returns the minimum and maximum of `words`, or `None` if it is empty.
pub(crate) fn segments_of(words: impl Iterator<Item = i64>) -> Option<Segments> {
    words.fold(None, |seen: Option<Segments>, word| {
        let Segments { first, last } = seen.unwrap_or(Segments { first: word, last: word });
        Some(Segments { first: first.min(word), last: last.max(word) })
    })
}

/// A writer that tracks the length and checksum of the whole file and of its current part.
struct Checked {
    file: Box<dyn NewFile>,
    written: u64,
    file_crc: u32,
    part_start: u64,
    part_crc: u32,
}

impl Checked {
    fn new(file: Box<dyn NewFile>) -> Self {
        Self { file, written: 0, file_crc: 0, part_start: 0, part_crc: 0 }
    }

    /// Returns the offset, length and checksum of the bytes written since the last call.
    fn take_part(&mut self) -> (u64, u64, u32) {
        let part = (self.part_start, self.written - self.part_start, self.part_crc);
        self.file_crc = crc32c_combine(self.file_crc, self.part_crc, part.1 as usize);
        self.part_start = self.written;
        self.part_crc = 0;
        part
    }
}

impl Write for Checked {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.part_crc = crc32c_append(self.part_crc, &bytes[..written]);
        self.written += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn write_error(name: &str, error: &io::Error) -> Error {
    disk_error(format!("could not write state file {name}"), error)
}
