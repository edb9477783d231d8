//! Reads and writes Avro object container files: a header with the schema, then compressed blocks of records, each
//! followed by the file's sync marker.
//!
//! A position is the byte offset of a block. Reading from an arbitrary offset starts at the first block that begins at
//! or after it, so a file can be divided into splits without scanning earlier blocks.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use flate2::Crc;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::{push_bytes, push_long};

const MAGIC: &[u8] = b"Obj\x01";
const MARK_BYTES: usize = 16;
const HEADER_BYTES_MAX: u64 = 16 << 20;
/// The maximum size of a block, before and after decompression, so that a small file cannot exhaust memory.
const BLOCK_BYTES_MAX: u64 = 64 << 20;
/// The size at which the writer ends a block.
const BLOCK_BYTES: usize = 64 << 10;

/// The tag bytes that tell the decoder whether an item read from a file is the schema or a block.
pub const SCHEMA: u8 = b'S';
const BLOCK: u8 = b'B';

/// The compression codec of blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the codecs of the Avro specification")]
pub enum Codec {
    Null,
    Deflate,
    Snappy,
    Bzip2,
    Zstandard,
}

const CODECS: [(&str, Codec); 5] = [
    ("null", Codec::Null),
    ("deflate", Codec::Deflate),
    ("snappy", Codec::Snappy),
    ("bzip2", Codec::Bzip2),
    ("zstandard", Codec::Zstandard),
];

impl Codec {
    /// Returns the table's codec. The default is Snappy, as in Flink.
    pub fn of(spec: &ConnectorSpec) -> Result<Self> {
        Self::named(spec.text("avro.codec").unwrap_or("snappy"))
    }

    fn named(name: &str) -> Result<Self> {
        let found = CODECS.iter().find(|(known, _)| *known == name);
        found.map(|(_, codec)| *codec).ok_or_else(|| {
            let known = CODECS.map(|(name, _)| name).join("', '");
            Error::new(Code::Unsupported, format!("Avro codec '{name}' is not supported"))
                .with_hint(format!("Use one of '{known}'."))
        })
    }

    fn pack(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Null => Ok(bytes.to_vec()),
            Self::Deflate => {
                let mut out = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
                out.write_all(bytes)?;
                out.finish()
            }
            Self::Snappy => {
                let mut packed = snap::raw::Encoder::new().compress_vec(bytes).map_err(io::Error::other)?;
                packed.extend_from_slice(&checksum(bytes));
                Ok(packed)
            }
            Self::Bzip2 => {
                let mut out = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::default());
                out.write_all(bytes)?;
                out.finish()
            }
            Self::Zstandard => zstd::stream::encode_all(bytes, 0),
        }
    }

    /// Decompresses a block and appends it to `out`.
    fn unpack(self, packed: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let begun = out.len();
        match self {
            Self::Null => out.extend_from_slice(packed),
            Self::Deflate => copy(flate2::read::DeflateDecoder::new(packed), out)?,
            Self::Bzip2 => copy(bzip2::read::BzDecoder::new(packed), out)?,
            Self::Zstandard => copy(zstd::stream::read::Decoder::new(packed)?, out)?,
            Self::Snappy => {
                let (packed, sum) = packed.split_last_chunk::<4>().ok_or_else(|| damaged("it has no checksum"))?;
                let length = snap::raw::decompress_len(packed).map_err(io::Error::other)?;
                if length as u64 > BLOCK_BYTES_MAX {
                    return Err(too_large());
                }
                out.resize(begun + length, 0);
                snap::raw::Decoder::new().decompress(packed, &mut out[begun..]).map_err(io::Error::other)?;
                if checksum(&out[begun..]) != *sum {
                    return Err(damaged("its checksum is wrong"));
                }
            }
        }
        Ok(())
    }
}

fn copy(packed: impl Read, out: &mut Vec<u8>) -> io::Result<()> {
    let read = packed.take(BLOCK_BYTES_MAX + 1).read_to_end(out)?;
    if read as u64 > BLOCK_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum().to_be_bytes()
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn too_large() -> io::Error {
    damaged(&format!("it holds more than {BLOCK_BYTES_MAX} bytes"))
}

/// The schema, codec and sync marker with which a table's files are written.
pub struct Container {
    schema: String,
    codec: Codec,
    mark: [u8; MARK_BYTES],
}

/// The buffered records of an incomplete block.
#[derive(Default)]
pub struct Waiting {
    count: i64,
    bytes: Vec<u8>,
}

impl Container {
    /// Creates the settings, with a random sync marker.
    pub fn new(schema: String, codec: Codec) -> Self {
        // The sync marker only needs to be unlikely to occur in the data.
        let random = RandomState::new();
        let half = |place: u8| random.hash_one((&schema, place)).to_le_bytes();
        let mut mark = [0; MARK_BYTES];
        mark[..8].copy_from_slice(&half(0));
        mark[8..].copy_from_slice(&half(1));
        Self { schema, codec, mark }
    }

    /// Returns the file header.
    pub fn header(&self) -> Vec<u8> {
        self.header_with(&[])
    }

    /// Returns the file header with further entries.
    pub fn header_with(&self, entries: &[(&str, String)]) -> Vec<u8> {
        let codec = CODECS.iter().find(|(_, codec)| *codec == self.codec).map_or("null", |(name, _)| name);
        let mut header = MAGIC.to_vec();
        push_long(2 + entries.len() as i64, &mut header);
        let further = entries.iter().map(|(key, value)| (*key, value.as_str()));
        for (key, value) in [("avro.schema", self.schema.as_str()), ("avro.codec", codec)].into_iter().chain(further) {
            push_bytes(key.as_bytes(), &mut header);
            push_bytes(value.as_bytes(), &mut header);
        }
        header.push(0);
        header.extend_from_slice(&self.mark);
        header
    }

    /// Buffers records, and appends each full block to `out`.
    ///
    /// # Errors
    /// Fails if a block cannot be compressed.
    pub fn add<'a>(
        &self,
        records: impl Iterator<Item = &'a [u8]>,
        to: &mut Waiting,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        for record in records {
            to.count += 1;
            to.bytes.extend_from_slice(record);
            if to.bytes.len() >= BLOCK_BYTES {
                self.close(to, out)?;
            }
        }
        Ok(())
    }

    /// Appends the buffered records, if any, to `out` as a block.
    ///
    /// # Errors
    /// Fails if the block cannot be compressed.
    pub fn close(&self, waiting: &mut Waiting, out: &mut Vec<u8>) -> io::Result<()> {
        if waiting.count == 0 {
            return Ok(());
        }
        push_long(waiting.count, out);
        push_bytes(&self.codec.pack(&waiting.bytes)?, out);
        out.extend_from_slice(&self.mark);
        waiting.count = 0;
        waiting.bytes.clear();
        Ok(())
    }
}

/// Reads a file block by block.
pub struct Blocks<R> {
    input: BufReader<R>,
    /// The offset of the next byte to read.
    at: u64,
    /// The schema, as JSON.
    schema: Vec<u8>,
    codec: Codec,
    mark: [u8; MARK_BYTES],
    packed: Vec<u8>,
}

/// A block that was read.
pub struct Block {
    /// The byte offset of the block.
    pub at: u64,
    /// The number of records in the block.
    pub records: u64,
}

impl<R: Read + Seek> Blocks<R> {
    /// Reads the file header.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the input is not an Avro file; `UNSUPPORTED` for an unknown codec; `IO` if reading fails.
    pub fn open(input: R) -> Result<Self> {
        let mut file = Self {
            input: BufReader::with_capacity(256 << 10, input),
            at: 0,
            schema: Vec::new(),
            codec: Codec::Null,
            mark: [0; MARK_BYTES],
            packed: Vec::new(),
        };
        let codec = file.header().map_err(|error| file.failed(0, &error))?;
        file.codec = Codec::named(&codec)?;
        Ok(file)
    }

    /// Returns the file's schema, as JSON.
    pub fn schema_json(&self) -> &[u8] {
        &self.schema
    }

    /// Appends the tagged item that passes the file's schema to the decoder.
    pub fn schema(&self, out: &mut Vec<u8>) {
        out.push(SCHEMA);
        out.extend_from_slice(&self.schema);
    }

    fn failed(&self, block: u64, error: &io::Error) -> Error {
        let what = if block == 0 { "the Avro file header".to_owned() } else { format!("the block at byte {block}") };
        let is_of_storage = error.get_ref().is_some_and(|inner| inner.is::<Error>());
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::Other if !is_of_storage => {
                Error::new(Code::MalformedRecord, format!("{what} is damaged")).with_detail(error.to_string())
            }
            io::ErrorKind::UnexpectedEof => {
                Error::new(Code::MalformedRecord, format!("unexpected end of file in {what}"))
                    .with_hint("The file was not completely written or copied.")
            }
            _ => weir_storage::io_error(format!("cannot read {what}"), error),
        }
    }

    fn exact(&mut self, length: u64, out: &mut Vec<u8>) -> io::Result<()> {
        out.clear();
        let read = self.input.by_ref().take(length).read_to_end(out)? as u64;
        self.at += read;
        if read < length { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    fn long(&mut self) -> io::Result<i64> {
        let mut value = 0_u64;
        for place in 0..10 {
            let mut byte = [0];
            self.input.read_exact(&mut byte)?;
            self.at += 1;
            value |= u64::from(byte[0] & 0x7f) << (7 * place);
            if byte[0] < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(damaged("a varint is longer than ten bytes"))
    }

    fn length(&mut self, max: u64) -> io::Result<u64> {
        let length = u64::try_from(self.long()?).map_err(|_| damaged("a length is negative"))?;
        if length > max { Err(damaged(&format!("a length of {length} bytes exceeds the limit"))) } else { Ok(length) }
    }

    fn header(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        let read = self.exact(MAGIC.len() as u64, &mut bytes);
        if bytes != MAGIC {
            read?;
            return Err(damaged("it is not an Avro object container file"));
        }
        let mut entries: HashMap<Vec<u8>, Vec<u8>> = HashMap::new();
        loop {
            let count = self.long()?;
            if count < 0 {
                self.long()?;
            }
            if count == 0 {
                break;
            }
            for _ in 0..count.unsigned_abs() {
                let length = self.length(HEADER_BYTES_MAX)?;
                self.exact(length, &mut bytes)?;
                let key = std::mem::take(&mut bytes);
                let length = self.length(HEADER_BYTES_MAX)?;
                self.exact(length, &mut bytes)?;
                entries.insert(key, std::mem::take(&mut bytes));
                if self.at > HEADER_BYTES_MAX {
                    return Err(damaged("it is too long"));
                }
            }
        }
        self.exact(MARK_BYTES as u64, &mut bytes)?;
        self.mark.copy_from_slice(&bytes);
        self.schema = entries.remove(b"avro.schema".as_slice()).ok_or_else(|| damaged("it has no schema"))?;
        let codec = entries.remove(b"avro.codec".as_slice());
        Ok(codec.map_or("null".to_owned(), |codec| String::from_utf8_lossy(&codec).into_owned()))
    }

    /// Seeks to the first block that begins at or after `position`.
    ///
    /// # Errors
    /// `IO` if the file cannot be read.
    pub fn go_to(&mut self, position: u64) -> Result<()> {
        if position <= self.at {
            return Ok(());
        }
        self.find_mark(position - MARK_BYTES as u64).map_err(|error| self.failed(position, &error))
    }

    /// Seeks past the first sync marker that begins at or after `from`.
    fn find_mark(&mut self, from: u64) -> io::Result<()> {
        // The file offset of the first byte of `seen`.
        let mut begin = self.input.seek(SeekFrom::Start(from))?;
        let mut seen = Vec::new();
        loop {
            let read = self.input.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut seen)?;
            if let Some(place) = memchr::memmem::find(&seen, &self.mark) {
                self.at = self.input.seek(SeekFrom::Start(begin + (place + MARK_BYTES) as u64))?;
                return Ok(());
            }
            if read == 0 {
                self.at = begin + seen.len() as u64;
                return Ok(());
            }
            let passed = seen.len().saturating_sub(MARK_BYTES - 1);
            seen.drain(..passed);
            begin += passed as u64;
        }
    }

    /// Appends the next block to `out`. Returns `None` at the end of the file.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the block is damaged; `IO` if it cannot be read.
    pub fn next(&mut self, out: &mut Vec<u8>) -> Result<Option<Block>> {
        let at = self.at;
        let begun = out.len();
        let read = self.block(out).map_err(|error| self.failed(at, &error));
        if read.is_err() {
            out.truncate(begun);
        }
        Ok(read?.map(|records| Block { at, records }))
    }

    fn block(&mut self, out: &mut Vec<u8>) -> io::Result<Option<u64>> {
        if io::BufRead::fill_buf(&mut self.input)?.is_empty() {
            return Ok(None);
        }
        let records = self.long()?;
        if records < 0 {
            return Err(damaged("its record count is negative"));
        }
        let length = self.length(BLOCK_BYTES_MAX)?;
        let mut packed = std::mem::take(&mut self.packed);
        self.exact(length, &mut packed)?;
        let mut mark = Vec::with_capacity(MARK_BYTES);
        self.exact(MARK_BYTES as u64, &mut mark)?;
        if mark != self.mark {
            return Err(damaged("its sync marker does not match the file header"));
        }
        out.push(BLOCK);
        push_long(records, out);
        self.codec.unpack(&packed, out)?;
        self.packed = packed;
        Ok(Some(records.unsigned_abs()))
    }

    /// Returns the offset of the next block.
    pub fn position(&self) -> u64 {
        self.at
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// Returns a file of `bytes` records, and the offsets of its blocks.
    fn file(codec: Codec) -> (Vec<u8>, Vec<u64>) {
        let container = Container::new(r#""bytes""#.to_owned(), codec);
        let mut out = container.header();
        let mut starts = Vec::new();
        for block in 0..5_u8 {
            starts.push(out.len() as u64);
            let record = vec![block; 1000];
            let mut waiting = Waiting::default();
            container.add([record.as_slice(), &record].into_iter(), &mut waiting, &mut out).unwrap();
            container.close(&mut waiting, &mut out).unwrap();
        }
        (out, starts)
    }

    /// Returns the blocks that start at or after `from`, with their offsets.
    fn read(file: &[u8], from: u64) -> Result<Vec<(u64, Vec<u8>)>> {
        let mut blocks = Blocks::open(Cursor::new(file))?;
        blocks.go_to(from)?;
        let mut found = Vec::new();
        let mut out = Vec::new();
        while let Some(block) = blocks.next(&mut out)? {
            found.push((block.at, std::mem::take(&mut out)));
        }
        Ok(found)
    }

    #[test]
    fn reading_starts_at_any_offset_with_every_codec() {
        for (_, codec) in CODECS {
            let (file, starts) = file(codec);
            for from in (0..file.len() as u64 + 5).step_by(7).chain(starts.clone()) {
                let expected: Vec<u64> = starts.iter().copied().filter(|start| *start >= from).collect();
                let found = read(&file, from).unwrap();
                assert_eq!(found.iter().map(|(at, _)| *at).collect::<Vec<_>>(), expected, "{codec:?} from {from}");
                assert!(found.iter().all(|(_, block)| block.len() == 2002));
            }
        }
    }

    #[test]
    fn errors_report_where_a_file_is_damaged() {
        let (file, starts) = file(Codec::Snappy);
        let message = |file: &[u8]| read(file, 0).unwrap_err().to_string();
        assert!(message(b"{}").contains("the Avro file header"));
        assert!(message(b"Parquet").contains("not an Avro object container file"));
        assert!(
            message(&file[..file.len() - 20])
                .contains(&format!("unexpected end of file in the block at byte {}", starts[4]))
        );
        let whole = read(&file, 0).unwrap();
        for place in 0..file.len() {
            let mut file = file.clone();
            file[place] ^= 0x55;
            // Damage after the header never silently changes the decoded data.
            let is_same = read(&file, 0).is_ok_and(|read| read == whole);
            assert!(place < starts[0] as usize || is_same || read(&file, 0).is_err(), "byte {place}");
        }
    }
}
