//! Encodes the blocks of a state file, which are record batches in the form of Arrow IPC messages
//! (<https://arrow.apache.org/docs/format/Columnar.html>).
//!
//! Arrow's own writer compresses either all buffers of a batch or none. This encoder compresses a buffer only if a
//! sample shows that it is worthwhile. Key hashes never compress, and keys rarely compress enough to justify the cost.
//! Counts, small numbers, window starts and most strings do. An uncompressed buffer is marked with a length of -1, as
//! the Arrow format specifies.

use std::io::Write;

use arrow::array::{Array, ArrayData, ArrayRef, AsArray, UInt32Array, make_array};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::take;
use arrow::datatypes::{DataType, Schema};
use arrow_ipc::convert::IpcSchemaEncoder;
use arrow_ipc::{
    Block, BodyCompressionBuilder, BodyCompressionMethod, Buffer, CompressionType, FieldNode, FooterBuilder,
    MessageBuilder, MessageHeader, MetadataVersion, RecordBatchBuilder,
};
use flatbuffers::FlatBufferBuilder;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use weir_types::{Error, Result};

use crate::tables::values::arrow_error;

/// The alignment of messages and buffers, in bytes.
const ALIGNMENT: usize = 8;
/// The marker that starts an encapsulated message.
const CONTINUATION: [u8; 4] = [0xff; 4];
/// The magic bytes at the start and end of a file.
const MAGIC: &[u8; 6] = b"ARROW1";
/// The 64-bit length prefix that marks a buffer as uncompressed.
const NOT_COMPRESSED: [u8; 8] = (-1_i64).to_le_bytes();
/// The size of the sample that is compressed to decide whether to compress a large buffer.
const SAMPLE_BYTES: usize = 8 * 1024;
/// The ratio to which a sample must shrink for compression to be worthwhile. 64-bit integers that use three bytes
/// shrink only to 6/8, and compressing them takes longer than writing the saved bytes to any disk.
const PAYS: (usize, usize) = (5, 8);

/// The internal memory of the compressor: 64 KiB each of input and output, and its hash table.
const COMPRESSOR_BYTES: usize = 152 << 10;

/// An encoder of blocks, which reuses its buffers between them.
pub(crate) struct BlockEncoder {
    metadata: FlatBufferBuilder<'static>,
    /// The message: prefix, metadata, padding.
    head: Vec<u8>,
    /// The body, followed by spare space.
    body: Vec<u8>,
    /// The length of the body.
    end: usize,
    /// The LZ4 compressor, which is reused for every frame.
    compressor: FrameEncoder<Vec<u8>>,
    nodes: Vec<FieldNode>,
    buffers: Vec<Buffer>,
    /// The number of variadic data buffers of each view column.
    more: Vec<i64>,
}

impl Default for BlockEncoder {
    fn default() -> Self {
        let frames = FrameInfo::new().block_size(BlockSize::Max64KB);
        Self {
            metadata: FlatBufferBuilder::new(),
            head: Vec::new(),
            body: Vec::new(),
            end: 0,
            compressor: FrameEncoder::with_frame_info(frames, Vec::new()),
            nodes: Vec::new(),
            buffers: Vec::new(),
            more: Vec::new(),
        }
    }
}

impl BlockEncoder {
    /// Starts a new block. Add its columns next.
    pub(crate) fn begin(&mut self) {
        self.end = 0;
        self.nodes.clear();
        self.buffers.clear();
        self.more.clear();
    }

    /// Finishes the block and returns its message and its body, which must be written in that order.
    pub(crate) fn finish(&mut self, rows: usize) -> (&[u8], &[u8]) {
        self.message(rows);
        (&self.head, &self.body[..self.end])
    }

    /// Returns the encoder's memory use after encoding a block of `block_bytes`. It is an estimate for the largest
    /// block yet.
    pub(crate) fn bytes_for(&self, block_bytes: usize) -> usize {
        let body = self.body.capacity().max(block_bytes);
        self.head.capacity() + body + self.compressor.get_ref().capacity() + COMPRESSOR_BYTES
    }

    /// Adds a column, followed by its children if it is nested.
    pub(crate) fn array(&mut self, column: &ArrayRef) -> Result<()> {
        match column.data_type() {
            DataType::Struct(_) => {
                self.nulls(column.len(), column.nulls())?;
                column.as_struct().columns().iter().try_for_each(|field| self.array(field))
            }
            DataType::List(_) => {
                let list = column.as_list::<i32>();
                self.nulls(column.len(), column.nulls())?;
                self.parts(list.offsets(), list.values())
            }
            DataType::Map(..) => {
                let map = column.as_map();
                self.nulls(column.len(), column.nulls())?;
                self.parts(map.offsets(), map.entries())
            }
            _ => self.data(&whole(column)?),
        }
    }

    /// Adds the offsets of a list or map, rebased to zero, and then the elements that they cover.
    fn parts(&mut self, offsets: &OffsetBuffer<i32>, parts: &dyn Array) -> Result<()> {
        let first = offsets[0];
        let last = offsets[offsets.len() - 1];
        self.fill(size_of_val(offsets.as_ref()), |room| {
            room.as_chunks_mut().0.iter_mut().zip(offsets.iter()).for_each(|(room, end)| {
                *room = (end - first).to_le_bytes();
            });
        })?;
        self.array(&parts.slice(first as usize, (last - first) as usize))
    }

    fn nulls(&mut self, rows: usize, nulls: Option<&NullBuffer>) -> Result<()> {
        let nulls = nulls.filter(|nulls| nulls.null_count() > 0);
        self.node(rows, nulls.map_or(0, |nulls| nulls.null_count()));
        match nulls {
            Some(nulls) => self.buffer(nulls.inner().sliced().as_slice()),
            None => self.buffer(&[]),
        }
    }

    fn data(&mut self, data: &ArrayData) -> Result<()> {
        let rows = data.len();
        if *data.data_type() == DataType::Null {
            self.node(rows, rows);
            return Ok(());
        }
        self.nulls(rows, data.nulls())?;
        let first = data.buffers().first().map(|buffer| buffer.as_slice()).unwrap_or_default();
        let cut =
            |bytes: usize| first.get(..bytes).ok_or_else(|| Error::internal("a column has fewer values than rows"));
        match data.data_type() {
            DataType::Boolean => self.buffer(cut(rows.div_ceil(8))?),
            DataType::Utf8 | DataType::Binary => self.lists(cut((rows + 1) * size_of::<i32>())?, data),
            DataType::LargeUtf8 | DataType::LargeBinary => self.lists(cut((rows + 1) * size_of::<i64>())?, data),
            DataType::Utf8View | DataType::BinaryView => {
                self.buffer(cut(rows * size_of::<u128>())?)?;
                let more = &data.buffers()[1..];
                self.more.push(more.len() as i64);
                more.iter().try_for_each(|buffer| self.buffer(buffer.as_slice()))
            }
            DataType::FixedSizeBinary(width) => self.buffer(cut(rows * usize::try_from(*width).unwrap_or(0))?),
            other => match other.primitive_width() {
                Some(width) => self.buffer(cut(rows * width)?),
                None => Err(Error::internal(format!("state files do not support columns of type {other}"))),
            },
        }
    }

    /// Adds the offsets and values of a variable-length column. The offsets must start at zero.
    fn lists(&mut self, offsets: &[u8], data: &ArrayData) -> Result<()> {
        self.buffer(offsets)?;
        let end = match offsets.last_chunk::<8>() {
            Some(last) if !matches!(data.data_type(), DataType::Utf8 | DataType::Binary) => i64::from_le_bytes(*last),
            _ => offsets.last_chunk::<4>().map_or(0, |last| i32::from_le_bytes(*last).into()),
        };
        let values = usize::try_from(end).ok().and_then(|end| data.buffers()[1].as_slice().get(..end));
        self.buffer(values.ok_or_else(|| Error::internal("a column's offsets point past the end of its values"))?)
    }

    fn buffer(&mut self, bytes: &[u8]) -> Result<()> {
        self.fill(bytes.len(), |room| room.copy_from_slice(bytes))
    }

    /// Adds the row count and null count of a column. Add its buffers next.
    pub(crate) fn node(&mut self, rows: usize, nulls: usize) {
        self.nodes.push(FieldNode::new(rows as i64, nulls as i64));
    }

    /// Adds a buffer of `bytes` bytes, which `write` must fill completely, and compresses it if that is worthwhile.
    pub(crate) fn fill(&mut self, bytes: usize, write: impl FnOnce(&mut [u8])) -> Result<()> {
        let start = self.end;
        if bytes > 0 {
            let values = start + NOT_COMPRESSED.len();
            self.grow(values + bytes);
            write(&mut self.body[values..values + bytes]);
            self.end = values + bytes;
            if self.pays(values)? {
                compress(&mut self.compressor, &self.body[values..self.end])?;
                let frame = self.compressor.get_ref();
                if frame.len() < bytes {
                    self.body[start..values].copy_from_slice(&(bytes as i64).to_le_bytes());
                    self.body[values..values + frame.len()].copy_from_slice(frame);
                    self.end = values + frame.len();
                } else {
                    self.body[start..values].copy_from_slice(&NOT_COMPRESSED);
                }
            } else {
                self.body[start..values].copy_from_slice(&NOT_COMPRESSED);
            }
        }
        self.buffers.push(Buffer::new(start as i64, (self.end - start) as i64));
        let padded = self.end.next_multiple_of(ALIGNMENT);
        self.grow(padded);
        self.body[self.end..padded].fill(0);
        self.end = padded;
        Ok(())
    }

    fn grow(&mut self, end: usize) {
        if self.body.len() < end {
            self.body.resize(end, 0);
        }
    }

    /// Returns whether the body from offset `from` on is worth compressing, judging by a sample from its middle.
    fn pays(&mut self, from: usize) -> Result<bool> {
        let bytes = &self.body[from..self.end];
        if bytes.len() <= 2 * SAMPLE_BYTES {
            return Ok(true);
        }
        let middle = (bytes.len() / 2).next_multiple_of(ALIGNMENT);
        let sample = &bytes[middle..bytes.len().min(middle + SAMPLE_BYTES)];
        compress(&mut self.compressor, sample)?;
        Ok(self.compressor.get_ref().len() * PAYS.1 <= sample.len() * PAYS.0)
    }

    fn message(&mut self, rows: usize) {
        let metadata = &mut self.metadata;
        metadata.reset();
        let mut compression = BodyCompressionBuilder::new(metadata);
        compression.add_method(BodyCompressionMethod::BUFFER);
        compression.add_codec(CompressionType::LZ4_FRAME);
        let compression = compression.finish();
        let buffers = metadata.create_vector(&self.buffers);
        let nodes = metadata.create_vector(&self.nodes);
        let more = (!self.more.is_empty()).then(|| metadata.create_vector(&self.more));
        let mut batch = RecordBatchBuilder::new(metadata);
        batch.add_length(rows as i64);
        batch.add_nodes(nodes);
        batch.add_buffers(buffers);
        batch.add_compression(compression);
        if let Some(more) = more {
            batch.add_variadicBufferCounts(more);
        }
        let batch = batch.finish().as_union_value();
        let mut message = MessageBuilder::new(metadata);
        message.add_version(MetadataVersion::V5);
        message.add_header_type(MessageHeader::RecordBatch);
        message.add_bodyLength(self.end as i64);
        message.add_header(batch);
        let message = message.finish();
        metadata.finish(message, None);
        encapsulate(metadata.finished_data(), &mut self.head);
    }
}

/// Returns the file header: the magic bytes and the schema.
pub(crate) fn header(schema: &Schema) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    let schema = IpcSchemaEncoder::new().schema_to_fb_offset(&mut builder, schema).as_union_value();
    let mut message = MessageBuilder::new(&mut builder);
    message.add_version(MetadataVersion::V5);
    message.add_header_type(MessageHeader::Schema);
    message.add_bodyLength(0);
    message.add_header(schema);
    let message = message.finish();
    builder.finish(message, None);
    let mut head = Vec::new();
    encapsulate(builder.finished_data(), &mut head);
    let mut header = MAGIC.to_vec();
    header.resize(MAGIC.len().next_multiple_of(ALIGNMENT), 0);
    header.extend_from_slice(&head);
    header
}

/// Returns the file footer, which follows and indexes `blocks`.
pub(crate) fn footer(schema: &Schema, blocks: &[Block]) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    let dictionaries = builder.create_vector::<Block>(&[]);
    let blocks = builder.create_vector(blocks);
    let schema = IpcSchemaEncoder::new().schema_to_fb_offset(&mut builder, schema);
    let mut footer = FooterBuilder::new(&mut builder);
    footer.add_version(MetadataVersion::V5);
    footer.add_schema(schema);
    footer.add_dictionaries(dictionaries);
    footer.add_recordBatches(blocks);
    let footer = footer.finish();
    builder.finish(footer, None);
    // The end-of-stream marker comes first.
    let mut bytes = [CONTINUATION, [0; 4]].concat();
    bytes.extend_from_slice(builder.finished_data());
    bytes.extend_from_slice(&(builder.finished_data().len() as i32).to_le_bytes());
    bytes.extend_from_slice(MAGIC);
    bytes
}

/// Writes `metadata` to `message` with its prefix and alignment padding.
fn encapsulate(metadata: &[u8], message: &mut Vec<u8>) {
    let prefix = CONTINUATION.len() + size_of::<i32>();
    let padded = (prefix + metadata.len()).next_multiple_of(ALIGNMENT);
    message.clear();
    message.extend_from_slice(&CONTINUATION);
    message.extend_from_slice(&((padded - prefix) as i32).to_le_bytes());
    message.extend_from_slice(metadata);
    message.resize(padded, 0);
}

/// Compresses `bytes` into one LZ4 frame, which replaces the contents of the compressor's output buffer.
fn compress(compressor: &mut FrameEncoder<Vec<u8>>, bytes: &[u8]) -> Result<()> {
    let failed = |error: &dyn std::error::Error| Error::internal("LZ4 failed").with_detail(error.to_string());
    compressor.get_mut().clear();
    compressor.write_all(bytes).map_err(|error| failed(&error))?;
    compressor.try_finish().map_err(|error| failed(&error))
}

/// Returns the column's data with buffers that start at its first row, copying the column if it is a slice with an
/// offset.
fn whole(column: &ArrayRef) -> Result<ArrayData> {
    let data = column.to_data();
    let begins = |first: Option<i64>| first.unwrap_or_default() == 0;
    let starts = match data.data_type() {
        _ if data.offset() != 0 || data.nulls().is_some_and(|nulls| nulls.offset() != 0) => false,
        DataType::Utf8 | DataType::Binary => begins(data.buffers()[0].typed_data::<i32>().first().map(|&at| at.into())),
        DataType::LargeUtf8 | DataType::LargeBinary => begins(data.buffers()[0].typed_data::<i64>().first().copied()),
        _ => true,
    };
    if starts {
        return Ok(data);
    }
    let rows: UInt32Array = (0..column.len() as u32).collect::<Vec<_>>().into();
    let copied = take(&make_array(data), &rows, None);
    copied.map(|copied| copied.to_data()).map_err(|error| arrow_error("could not copy state rows", &error))
}
