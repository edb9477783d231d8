//! Validates a state file before Arrow's reader sees it.
//!
//! Arrow's reader trusts the lengths in a file, and panics on input that its own writer would not produce. Checksums do
//! not help if the author of the file also wrote the manifest.
//!
//! Invariant: a file that passes these checks needs no more memory than its size allows, and is read without a panic.
//! The exception is a compressed buffer that declares a wrong uncompressed length, which only decompression reveals.
//! [`crate::format::file`] handles that case.

use std::io::Read;

use arrow::datatypes::{DataType, Field as ColumnField, Schema};
use arrow_ipc::{
    BodyCompressionMethod, Buffer, CompressionType, DateUnit, Endianness, Field, FieldNode, IntervalUnit,
    MessageHeader, MetadataVersion, Precision, RecordBatch, TimeUnit, Type, root_as_message,
};

/// The size of an encapsulated message's prefix: the continuation marker and the metadata length.
const PREFIX_BYTES: usize = 8;
/// The maximum number of rows that a block may declare.
const ROWS_MAX: u64 = 1 << 24;
/// The maximum number of array elements that a block may declare. List offsets have 31 bits.
const ELEMENTS_MAX: u64 = i32::MAX as u64;
/// The maximum uncompressed size that the columns of a block may declare.
const COLUMNS_BYTES_MAX: u64 = 1 << 32;
/// The maximum ratio of uncompressed to compressed size in LZ4.
const EXPANSION_MAX: u64 = 255;
/// The size of the uncompressed length that precedes a compressed buffer.
const LENGTH_BYTES: usize = 8;
/// The length value that marks a buffer as uncompressed.
const NOT_COMPRESSED: i64 = -1;

/// The reason why a check failed.
type Refusal = String;

/// Validates the schema message of a file. `header` starts after the magic bytes.
pub(crate) fn check_schema(header: &[u8]) -> Result<(), Refusal> {
    let message = header.get(PREFIX_BYTES..).ok_or("its schema is truncated")?;
    if !header.starts_with(&[0xff; 4]) {
        return Err("its schema message has no continuation marker".to_owned());
    }
    let message = root_as_message(message).map_err(|error| error.to_string())?;
    let schema = message.header_as_schema().ok_or("it does not begin with a schema")?;
    if schema.endianness() != Endianness::Little {
        return Err("its numbers are not little-endian".to_owned());
    }
    let entries = schema.custom_metadata().into_iter().flatten();
    if entries.into_iter().any(|entry| entry.key().is_none() || entry.value().is_none()) {
        return Err("its metadata has an entry without key or value".to_owned());
    }
    let fields = schema.fields().ok_or("its schema has no fields")?;
    fields.iter().try_for_each(|field| check_field(&field))
}

fn check_field(field: &Field<'_>) -> Result<(), Refusal> {
    let name = field.name().ok_or("a column has no name")?;
    let entries = field.custom_metadata().into_iter().flatten();
    let known = field.dictionary().is_none() && entries.into_iter().all(|e| e.key().is_some() && e.value().is_some());
    if known && is_known(field) == Some(true) { Ok(()) } else { Err(format!("column {name:?} has an unknown type")) }
}

/// Returns whether a column has a valid Arrow type that state supports, or `None` if its type parameters are missing.
fn is_known(field: &Field<'_>) -> Option<bool> {
    let parts = || field.children().into_iter().flatten();
    let known = || parts().all(|part| check_field(&part).is_ok());
    let time_unit =
        |unit| [TimeUnit::SECOND, TimeUnit::MILLISECOND, TimeUnit::MICROSECOND, TimeUnit::NANOSECOND].contains(&unit);
    Some(match field.type_type() {
        Type::Null | Type::Bool | Type::Utf8 | Type::LargeUtf8 | Type::Utf8View => true,
        Type::Binary | Type::LargeBinary | Type::BinaryView => true,
        Type::Int => [8, 16, 32, 64].contains(&field.type_as_int()?.bitWidth()),
        Type::FloatingPoint => [Precision::HALF, Precision::SINGLE, Precision::DOUBLE]
            .contains(&field.type_as_floating_point()?.precision()),
        Type::Decimal => {
            let decimal = field.type_as_decimal()?;
            let precision = decimal.precision();
            decimal.bitWidth() == 128 && (1..=38).contains(&precision) && (0..=precision).contains(&decimal.scale())
        }
        Type::Date => [DateUnit::DAY, DateUnit::MILLISECOND].contains(&field.type_as_date()?.unit()),
        Type::Time => {
            let time = field.type_as_time()?;
            match time.bitWidth() {
                32 => [TimeUnit::SECOND, TimeUnit::MILLISECOND].contains(&time.unit()),
                64 => [TimeUnit::MICROSECOND, TimeUnit::NANOSECOND].contains(&time.unit()),
                _ => false,
            }
        }
        Type::Timestamp => time_unit(field.type_as_timestamp()?.unit()),
        Type::Duration => time_unit(field.type_as_duration()?.unit()),
        Type::Interval => field.type_as_interval()?.unit() == IntervalUnit::YEAR_MONTH,
        Type::FixedSizeBinary => field.type_as_fixed_size_binary()?.byteWidth() > 0,
        Type::Struct_ => known(),
        Type::List => parts().count() == 1 && known(),
        Type::Map => {
            let is_entry = |part: Field<'_>| {
                part.type_type() == Type::Struct_ && part.children().is_some_and(|parts| parts.len() == 2)
            };
            parts().count() == 1 && parts().all(is_entry) && known()
        }
        _ => false,
    })
}

/// Validates a block, which is a record batch message of `metadata` bytes followed by its body.
pub(crate) fn check_block(schema: &Schema, bytes: &[u8], metadata: usize, rows: u64) -> Result<(), Refusal> {
    let (message, body) = match (bytes.get(PREFIX_BYTES..metadata), bytes.get(metadata..)) {
        (Some(message), Some(body)) if bytes.starts_with(&[0xff; 4]) => (message, body),
        _ => return Err("its message is not at the expected position".to_owned()),
    };
    let message = root_as_message(message).map_err(|error| error.to_string())?;
    if message.version() != MetadataVersion::V5 || message.header_type() != MessageHeader::RecordBatch {
        return Err("it is not a record batch".to_owned());
    }
    let batch = message.header_as_record_batch().ok_or("it is not a record batch")?;
    if rows > ROWS_MAX || u64::try_from(batch.length()) != Ok(rows) {
        return Err(format!("it does not hold {rows} rows"));
    }
    let compressed = match batch.compression() {
        None => false,
        Some(how) if how.codec() == CompressionType::LZ4_FRAME && how.method() == BodyCompressionMethod::BUFFER => true,
        Some(_) => return Err("it uses a compression codec other than LZ4".to_owned()),
    };
    check_columns(schema, &batch, &Body { bytes: body, compressed }, rows)
}

fn check_columns(schema: &Schema, batch: &RecordBatch<'_>, body: &Body<'_>, rows: u64) -> Result<(), Refusal> {
    let mut columns = Columns {
        nodes: batch.nodes().into_iter().flatten(),
        buffers: batch.buffers().into_iter().flatten(),
        more: batch.variadicBufferCounts().into_iter().flatten(),
        body,
        total: 0,
    };
    schema.fields().iter().try_for_each(|field| columns.check(field, Some(rows)))?;
    let Columns { mut nodes, mut buffers, mut more, total, .. } = columns;
    if nodes.next().is_some() || buffers.next().is_some() || more.next().is_some() {
        return Err("it has more columns than its schema".to_owned());
    }
    if total > COLUMNS_BYTES_MAX { Err(format!("it declares an uncompressed size of {total} bytes")) } else { Ok(()) }
}

/// A cursor over the field nodes and buffers of a message that have not been checked yet.
struct Columns<'b, N, B, M> {
    nodes: N,
    buffers: B,
    more: M,
    body: &'b Body<'b>,
    /// The declared uncompressed size of the columns checked so far.
    total: u64,
}

impl<'m, N, B, M> Columns<'_, N, B, M>
where
    N: Iterator<Item = &'m FieldNode>,
    B: Iterator<Item = &'m Buffer>,
    M: Iterator<Item = i64>,
{
    /// Checks the next column and its children. `rows` is `None` for array elements, whose number is not known in
    /// advance.
    fn check(&mut self, field: &ColumnField, rows: Option<u64>) -> Result<(), Refusal> {
        let few = || "it has fewer columns than its schema".to_owned();
        let node = self.nodes.next().ok_or_else(few)?;
        let held = u64::try_from(node.length()).ok();
        let held = held.filter(|held| rows.map_or(*held <= ELEMENTS_MAX, |rows| *held == rows));
        let nulls = u64::try_from(node.null_count()).ok().filter(|nulls| held.is_some_and(|held| *nulls <= held));
        let (Some(held), Some(nulls)) = (held, nulls) else {
            let rows = rows.unwrap_or(ELEMENTS_MAX);
            return Err(format!("column {:?} does not hold {rows} rows", field.name()));
        };
        let own = match field.data_type() {
            DataType::Null => 0,
            DataType::Struct(_) => 1,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Binary | DataType::LargeBinary => 3,
            DataType::Utf8View | DataType::BinaryView => {
                let more = self.more.next().and_then(|more| u64::try_from(more).ok()).ok_or_else(few)?;
                more.checked_add(2).ok_or_else(few)?
            }
            _ => 2,
        };
        let unit = unit_bytes(field.data_type());
        for index in 0..own {
            let buffer = self.buffers.next().ok_or_else(few)?;
            let place = (u64::try_from(buffer.offset()), u64::try_from(buffer.length()));
            let (Ok(offset), Ok(length)) = place else { return Err("a buffer is out of bounds".to_owned()) };
            let validity = if index == 0 && nulls > 0 { held.div_ceil(8) } else { 0 };
            let becomes = self.body.check_buffer(offset, length, validity)?;
            if index == 1 && !becomes.is_multiple_of(unit) {
                return Err(format!("a buffer of column {:?} ends in the middle of a value", field.name()));
            }
            self.total = self.total.saturating_add(becomes);
        }
        match field.data_type() {
            DataType::Struct(fields) => fields.iter().try_for_each(|field| self.check(field, Some(held))),
            DataType::List(part) | DataType::Map(part, _) => self.check(part, None),
            _ => Ok(()),
        }
    }
}

/// Returns the element size of a column's second buffer (values, views or offsets). Arrow's reader casts the buffer to
/// a slice of such elements, so its length must be a multiple of this.
fn unit_bytes(column: &DataType) -> u64 {
    match column {
        DataType::Utf8 | DataType::Binary | DataType::List(_) | DataType::Map(..) => 4,
        DataType::LargeUtf8 | DataType::LargeBinary => 8,
        DataType::Utf8View | DataType::BinaryView => 16,
        other => other.primitive_width().map_or(1, |bytes| bytes as u64),
    }
}

/// The body of a block, which holds its column buffers.
struct Body<'b> {
    bytes: &'b [u8],
    compressed: bool,
}

impl Body<'_> {
    /// Returns a buffer's declared uncompressed length, and checks by decompressing that it yields at least `needed`
    /// bytes.
    fn check_buffer(&self, offset: u64, length: u64, needed: u64) -> Result<u64, Refusal> {
        let place = usize::try_from(offset).ok().zip(usize::try_from(length).ok());
        let buffer = place.and_then(|(offset, length)| self.bytes.get(offset..offset.checked_add(length)?));
        let buffer = buffer.ok_or("a buffer is out of bounds")?;
        let short = || "a buffer is too short".to_owned();
        if !self.compressed || buffer.is_empty() {
            return if length >= needed { Ok(length) } else { Err(short()) };
        }
        let (claimed, packed) = buffer.split_first_chunk::<LENGTH_BYTES>().ok_or_else(short)?;
        let claimed = i64::from_le_bytes(*claimed);
        let packed_bytes = packed.len() as u64;
        if claimed == NOT_COMPRESSED {
            return if packed_bytes >= needed { Ok(packed_bytes) } else { Err(short()) };
        }
        let possible = u64::try_from(claimed).ok().filter(|claimed| *claimed <= packed_bytes * EXPANSION_MAX);
        let claimed = possible
            .ok_or_else(|| format!("a buffer of {packed_bytes} bytes declares an uncompressed size of {claimed}"))?;
        if needed > 0 {
            let made =
                std::io::copy(&mut lz4_flex::frame::FrameDecoder::new(packed).take(needed), &mut std::io::sink());
            if claimed < needed || made.map_err(|error| error.to_string())? < needed {
                return Err(short());
            }
        }
        Ok(claimed)
    }
}
