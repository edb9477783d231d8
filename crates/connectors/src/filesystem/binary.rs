//! Reads binary record files: Avro containers, whose positions are byte offsets, and length-prefixed records such as
//! Protobuf's, whose positions are record counts. Reading stops when the `take` callback returns `false`.

use std::io::{self, BufReader, Read};

use weir_connector_control::filesystem::input;
use weir_dataflow::batch_size::BatchSize;
use weir_storage::{FileReader, io_error};
use weir_types::{Code, Error, Result};

use super::in_file;
use super::lines::{CHUNK_BYTES, Chunk};
use crate::format::RECORD_BYTES_MAX;
use crate::format::avro::container::Blocks;

/// Reads the blocks of an Avro container that start at or after byte `from` and before `end`.
pub(super) fn read_blocks(
    file: &FileReader,
    (from, end): (u64, Option<u64>),
    batch_size: &BatchSize,
    take: impl Fn(Chunk) -> bool,
) -> Result<()> {
    let in_file = |error| in_file(file.location(), error);
    let mut blocks = Blocks::open(file.clone()).map_err(in_file)?;
    blocks.go_to(from).map_err(in_file)?;
    // Always send the schema first, regardless of the start position.
    let mut chunk = Chunk { next: Some(blocks.position()), ..Chunk::default() };
    blocks.schema(&mut chunk.bytes);
    chunk.records.push((0, chunk.bytes.len(), 0));
    let mut records = 0;
    while end.is_none_or(|end| blocks.position() < end) {
        let start = chunk.bytes.len();
        let Some(block) = blocks.next(&mut chunk.bytes).map_err(in_file)? else { break };
        chunk.records.push((start, chunk.bytes.len(), block.at));
        chunk.next = Some(blocks.position());
        records += block.records;
        if chunk.bytes.len() >= CHUNK_BYTES || records >= batch_size.rows() as u64 {
            records = 0;
            if !take(std::mem::take(&mut chunk)) {
                return Ok(());
            }
        }
    }
    if !chunk.records.is_empty() {
        // Ignore the result, because the subtask may have been cancelled.
        take(chunk);
    }
    Ok(())
}

/// Reads length-prefixed records, skipping the first `skip`.
pub(super) fn read_delimited(
    file: &FileReader,
    skip: u64,
    batch_size: &BatchSize,
    take: impl Fn(Chunk) -> bool,
) -> Result<()> {
    let mut input = BufReader::with_capacity(256 << 10, input::unpacked(file.clone())?);
    let mut chunk = Chunk::default();
    let mut number = 0_u64;
    let failed = |number: u64, error: &io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            Error::new(Code::MalformedRecord, format!("unexpected end of file in record {number}"))
                .with_hint("In files of this format, each record must be prefixed with its length.")
        }
        io::ErrorKind::InvalidData => {
            Error::new(Code::MalformedRecord, format!("record {number} has an invalid length prefix"))
                .with_detail(error.to_string())
        }
        _ => io_error(format!("could not read record {number}"), error),
    };
    loop {
        number += 1;
        let start = chunk.bytes.len();
        let read =
            read_one(&mut input, &mut chunk.bytes).map_err(|error| in_file(file.location(), failed(number, &error)))?;
        if read && number > skip {
            chunk.records.push((start, chunk.bytes.len(), number));
        } else {
            chunk.bytes.truncate(start);
        }
        let is_full = chunk.bytes.len() >= CHUNK_BYTES || chunk.records.len() >= batch_size.rows();
        if (is_full || !read) && !chunk.records.is_empty() && !take(std::mem::take(&mut chunk)) {
            return Ok(());
        }
        if !read {
            return Ok(());
        }
    }
}

/// Appends the next record to `out`. Returns `false` at the end of the file.
fn read_one(input: &mut impl Read, out: &mut Vec<u8>) -> io::Result<bool> {
    let mut length = 0_u64;
    let mut place = 0;
    let mut byte = [0];
    loop {
        if place == 0 {
            if input.read(&mut byte)? == 0 {
                return Ok(false);
            }
        } else {
            input.read_exact(&mut byte)?;
        }
        length |= u64::from(byte[0] & 0x7f) << (7 * place);
        if byte[0] < 0x80 {
            break;
        }
        place += 1;
        if place == 5 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the prefix is longer than five bytes"));
        }
    }
    if length > RECORD_BYTES_MAX as u64 {
        let what = format!("the length of {length} bytes exceeds the limit of {RECORD_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let read = input.take(length).read_to_end(out)?;
    if read as u64 == length { Ok(true) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &[u8]) -> Result<Vec<Vec<u8>>, io::ErrorKind> {
        let mut input = file;
        let mut records = Vec::new();
        loop {
            let mut record = Vec::new();
            if !read_one(&mut input, &mut record).map_err(|error| error.kind())? {
                return Ok(records);
            }
            records.push(record);
        }
    }

    #[test]
    fn records_are_length_prefixed() {
        let long = vec![7; 300];
        let file = [&[1, b'a', 0, 0xac, 2], long.as_slice()].concat();
        assert_eq!(read(&file).unwrap(), [b"a".to_vec(), Vec::new(), long]);
        assert_eq!(read(&[5, 1]), Err(io::ErrorKind::UnexpectedEof));
        assert_eq!(read(&[0x80]), Err(io::ErrorKind::UnexpectedEof));
        assert_eq!(read(&[0xff; 9]), Err(io::ErrorKind::InvalidData));
        assert_eq!(read(&[0xff, 0xff, 0xff, 0x7f]), Err(io::ErrorKind::InvalidData), "too long for a record");
    }
}
