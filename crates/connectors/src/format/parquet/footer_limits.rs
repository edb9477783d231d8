//! Checks the counts and the nesting in a Parquet footer. The `parquet` crate allocates and recurses without checking them.

use parquet::errors::{ParquetError, Result};
use parquet::file::reader::ChunkReader;

use super::thrift::{DEPTH_MAX, I32, LIST, STOP, list_header, malformed, next_field, non_negative, skip};

const FOOTER_BYTES_MAX: u32 = 128 << 20;
/// The maximum nesting of groups in a schema. A list or a map has two levels.
const SCHEMA_DEPTH_MAX: usize = 100;

// Field ids of `FileMetaData` and `SchemaElement`.
const SCHEMA: u16 = 2;
const ROW_GROUPS: u16 = 4;
const NUM_CHILDREN: u16 = 5;

/// Checks the footer. A file without one is accepted here, because the library reports that case.
pub(super) fn check(file: &impl ChunkReader) -> Result<()> {
    let Some(end) = file.len().checked_sub(8) else { return Ok(()) };
    let tail = file.get_bytes(end, 8)?;
    let Some((length, b"PAR1")) = tail.split_first_chunk() else { return Ok(()) };
    let length = u32::from_le_bytes(*length);
    let Some(start) = end.checked_sub(length.into()) else { return Ok(()) };
    if length > FOOTER_BYTES_MAX {
        return Err(ParquetError::General(format!("the footer is larger than {} MiB", FOOTER_BYTES_MAX >> 20)));
    }
    let footer = file.get_bytes(start, length as usize)?;
    let mut input = &footer[..];
    let mut id = 0;
    loop {
        let kind = next_field(&mut input, &mut id)?;
        match (id, kind) {
            (_, STOP) => return Ok(()),
            (SCHEMA, LIST) => check_schema(&mut input)?,
            (SCHEMA | ROW_GROUPS, _) if kind != LIST => return Err(malformed().into()),
            // Skipping a list verifies that it has as many elements as it declares.
            _ => skip(&mut input, kind, DEPTH_MAX)?,
        }
    }
}

/// Checks a schema, whose elements are listed depth first.
fn check_schema(input: &mut &[u8]) -> Result<()> {
    let (_, count) = list_header(input)?;
    // The number of children that each enclosing group still expects.
    let mut expected: Vec<u64> = Vec::new();
    for _ in 0..count {
        if let Some(siblings) = expected.last_mut() {
            *siblings -= 1;
        }
        expected.push(child_count(input)?);
        if expected.len() > SCHEMA_DEPTH_MAX {
            return Err(ParquetError::General(format!("the schema is nested more than {SCHEMA_DEPTH_MAX} deep")));
        }
        while expected.pop_if(|children| *children == 0).is_some() {}
    }
    if expected.is_empty() { Ok(()) } else { Err(malformed().into()) }
}

/// Reads a schema element, and returns the number of its children.
fn child_count(input: &mut &[u8]) -> Result<u64> {
    let mut count = 0;
    let mut id = 0;
    loop {
        let kind = next_field(input, &mut id)?;
        match (id, kind) {
            (_, STOP) => return Ok(count),
            (NUM_CHILDREN, I32) => count = non_negative(input)?,
            (NUM_CHILDREN, _) => return Err(malformed().into()),
            _ => skip(input, kind, DEPTH_MAX)?,
        }
    }
}
