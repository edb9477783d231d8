//! Computes the [fingerprints](FileKey) of local files.
//!
//! Invariant: a file has no fingerprint while further bytes could change it, unless its quiet period has ended. Otherwise two
//! subtasks could read the same records.

use std::io::{self, Read};

use serde_json::value::RawValue;
use weir_connector_control::filesystem::input;
use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_storage::FileReader;
use weir_types::graph::ConnectorSpec;
use weir_types::listing::FileKey;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::Reading;
use crate::format;
use crate::format::avro::container::Blocks;

/// The maximum number of bytes that a fingerprint covers.
const COVERED_BYTES_MAX: usize = 4096;

/// The fingerprint of a file as it is now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fingerprint {
    /// The file has no record.
    Absent,
    /// The first record may be incomplete.
    Provisional(u64),
    Final(u64),
}

/// Returns the key for the files of a table.
pub(super) fn key_of(table: &ConnectorSpec, reading: Reading) -> FileKey {
    match reading {
        Reading::Texts(..) if table.boolean(JSON_MULTI_LINE, false) == Ok(true) => FileKey::Object,
        Reading::Texts(_, Some(_)) => FileKey::TwoLines,
        Reading::Texts(_, None) => FileKey::Line,
        Reading::Delimited => FileKey::Delimited,
        Reading::Blocks => FileKey::AvroHeader,
        Reading::RowGroups => FileKey::ParquetFooter,
    }
}

/// Returns the value that stands in for the fingerprint of an invalid file, so that one subtask reports its error.
pub(super) fn of_invalid(bytes: u64) -> u64 {
    xxh3_64(&bytes.to_le_bytes())
}

/// Computes the fingerprint of a file of `table`. Blocks.
///
/// # Errors
/// If the file cannot be read, is invalid, or is binary and incomplete.
pub(super) fn of(file: &FileReader, key: FileKey, table: &ConnectorSpec) -> Result<Fingerprint> {
    let unreadable = |error: io::Error| Error::io(format!("could not read {}", file.location()), &error);
    let size = file.info().bytes;
    // Snapshots have fingerprints that cover the zeros before the first record, and a hole can be very large.
    let open = || input::open_skipping(file.clone(), 0);
    match key {
        FileKey::Path => Ok(Fingerprint::Absent),
        FileKey::AvroHeader => {
            let header = file.read_range(0..Blocks::open(file.starting_at(0))?.position())?;
            Ok(Fingerprint::Final(xxh3_64(&header)))
        }
        FileKey::ParquetFooter => {
            let end = file.read_range(size.saturating_sub(COVERED_BYTES_MAX as u64)..size)?;
            let hash = xxh3_64(&end);
            Ok(if end.ends_with(b"PAR1") { Fingerprint::Final(hash) } else { Fingerprint::Provisional(hash) })
        }
        FileKey::Delimited => of_prefix(input::unpacked(file.clone())?, delimited_end).map_err(unreadable),
        FileKey::Object => {
            let object_end = |text: &[u8]| memchr::memchr(b'}', text);
            of_prefix(open()?, object_end).map_err(unreadable)
        }
        FileKey::Line => {
            // The reader accepts a complete object without its line break.
            let is_json = format::name(table).ends_with("json");
            let is_object = |text: &[u8]| {
                is_json && text.trim_ascii().starts_with(b"{") && serde_json::from_slice::<&RawValue>(text).is_ok()
            };
            let end = |text: &[u8]| line_end(text).or_else(|| is_object(text).then_some(text.len()));
            of_prefix(open()?, end).map_err(unreadable)
        }
        FileKey::TwoLines => {
            let mut has_only_header = false;
            let end = |text: &[u8]| {
                let header = line_end(text).unwrap_or(text.len());
                let start = header + if text[header..].starts_with(b"\r\n") { 2 } else { 1 };
                has_only_header = start >= text.len();
                Some(start + line_end(text.get(start..)?)?)
            };
            match of_prefix(open()?, end).map_err(unreadable)? {
                Fingerprint::Provisional(_) if has_only_header => Ok(Fingerprint::Absent),
                fingerprint => Ok(fingerprint),
            }
        }
    }
}

/// Hashes the input up to the offset that `end` finds in its first bytes.
fn of_prefix(input: impl Read, end: impl FnOnce(&[u8]) -> Option<usize>) -> io::Result<Fingerprint> {
    let mut bytes = Vec::with_capacity(COVERED_BYTES_MAX);
    // A compressed file that is still being written ends with an error, which may follow the first record.
    let outcome = input.take(COVERED_BYTES_MAX as u64).read_to_end(&mut bytes);
    let hash = |covered: &[u8]| xxh3_64(covered.trim_ascii_end());
    match end(&bytes).or((bytes.len() == COVERED_BYTES_MAX).then_some(COVERED_BYTES_MAX)) {
        Some(end) => Ok(Fingerprint::Final(hash(&bytes[..end]))),
        None if outcome? == 0 => Ok(Fingerprint::Absent),
        None => Ok(Fingerprint::Provisional(hash(&bytes))),
    }
}

fn line_end(text: &[u8]) -> Option<usize> {
    memchr::memchr2(b'\n', b'\r', text)
}

/// Returns the end of the first length-prefixed record, if `bytes` contain it.
fn delimited_end(bytes: &[u8]) -> Option<usize> {
    match *bytes {
        [low @ ..0x80, ..] => Some(1 + usize::from(low)),
        [low, high @ ..0x80, ..] => Some(2 + usize::from(low & 0x7f) + (usize::from(high) << 7)),
        _ => None,
    }
    .filter(|end| *end <= bytes.len())
}
