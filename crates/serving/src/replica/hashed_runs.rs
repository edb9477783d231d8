//! Reads the runs of release 0.2.0, which are in the order of hashes, so that the positions of subscribers survive an upgrade.
//!
//! ```text
//! file    = page… index filter trailer
//! entry   = hash:u64 ordinal:i64 key_length:u32 length:u32 row
//! index   = (first_hash:u64 end:u64 crc32c:u32)…               one per page of entries
//! filter  = u64…
//! trailer = kind:u8 last_hash:u64 pages:u64 words:u64 crc32c:u32
//! ```
//!
//! Numbers are little-endian, and the trailer's checksum covers everything after the pages. A row is in Arrow's row format,
//! and has the columns of the key before the others. A tombstone has only those of the key.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use arrow::array::Int64Array;
use arrow::row::{RowConverter, SortField};
use bytes::Buf;
use weir_types::{Code, Error, Result};

use super::codec::{RowCodec, failed};
use super::layers::RunKind;
use super::store::EntrySink;

const INDEX_ENTRY_BYTES: u64 = 20;
const TRAILER_BYTES: u64 = 29;
const KINDS: [RunKind; 3] = [RunKind::Rows, RunKind::Tombstones, RunKind::ErasedHashes];

/// An open run in the earlier format.
pub(super) struct HashedRun {
    file: File,
    pub(super) kind: RunKind,
    /// The end and the checksum of each page.
    pages: Vec<(u64, u32)>,
}

impl HashedRun {
    /// Opens a run, unless it is missing, damaged or in another format.
    pub(super) fn open(path: &Path) -> Option<Self> {
        let file = File::open(path).ok()?;
        let length = file.metadata().ok()?.len();
        let tail = |bytes: u64| read(&file, length.checked_sub(bytes)?, length);
        let trailer = tail(TRAILER_BYTES)?;
        let kind = *KINDS.get(usize::from(trailer[0]))?;
        let mut sizes = &trailer[9..];
        let page_count = sizes.get_u64_le().min(length);
        let words = sizes.get_u64_le().min(length);
        let footer = tail(page_count * INDEX_ENTRY_BYTES + words * 8 + TRAILER_BYTES)?;
        if crc32c::crc32c(&footer[..footer.len() - 4]) != sizes.get_u32_le() {
            return None;
        }
        let page = |entry: &[u8]| ((&entry[8..]).get_u64_le(), (&entry[16..]).get_u32_le());
        let pages = footer.chunks(INDEX_ENTRY_BYTES as usize).take(page_count as usize).map(page).collect();
        Some(Self { file, kind, pages })
    }

    /// Passes the entries to `push` in the current format.
    pub(super) fn convert(&self, codec: &RowCodec, push: EntrySink<'_>) -> Result<()> {
        let mut order = if self.kind == RunKind::ErasedHashes { Vec::new() } else { codec.key.clone() };
        if self.kind == RunKind::Rows {
            order.extend((0..codec.schema.fields().len()).filter(|column| !codec.key.contains(column)));
        }
        let fields = order.iter().map(|column| SortField::new(codec.schema.field(*column).data_type().clone()));
        let converter = RowConverter::new(fields.collect()).map_err(failed)?;
        let parser = converter.parser();
        let mut start = 0;
        for &(end, checksum) in &self.pages {
            let page = read(&self.file, start, end).filter(|page| crc32c::crc32c(page) == checksum);
            let page = page.ok_or_else(damaged)?;
            let entries = entries(&page).ok_or_else(damaged)?;
            let hashes = Vec::from_iter(entries.iter().map(|(hash, _, _)| *hash));
            let ordinals = Int64Array::from_iter_values(entries.iter().map(|(_, ordinal, _)| *ordinal));
            let arrays = converter.convert_rows(entries.iter().map(|(_, _, row)| parser.parse(row))).map_err(failed)?;
            let stored = |column: &usize| {
                order.iter().position(|own| own == column).map(|place| arrays[place].clone()).ok_or_else(damaged)
            };
            codec.encode_columns(self.kind, &hashes, Some(&ordinals), &stored, push)?;
            start = end;
        }
        Ok(())
    }
}

fn read(file: &File, start: u64, end: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(end.checked_sub(start)?).ok()?];
    file.read_exact_at(&mut bytes, start).ok().map(|()| bytes)
}

/// Returns the hash, the ordinal and the row of each entry of a page.
fn entries(mut page: &[u8]) -> Option<Vec<(u64, i64, &[u8])>> {
    let mut entries = Vec::new();
    while !page.is_empty() {
        let hash = page.try_get_u64_le().ok()?;
        let ordinal = page.try_get_i64_le().ok()?;
        let _key_length = page.try_get_u32_le().ok()?;
        let length = page.try_get_u32_le().ok()?;
        entries.push((hash, ordinal, page.split_off(..length as usize)?));
    }
    Some(entries)
}

fn damaged() -> Error {
    Error::new(Code::Corrupt, "the local copy of an earlier version of a materialized table is damaged")
}
