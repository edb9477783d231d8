//! Segment files: naming, the file header, and scanning of frames.
//!
//! A segment starts with a header that holds its partition and base offset. Frames follow without gaps, aligned to
//! eight bytes. A scan verifies every checksum and that offsets are consecutive.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use weir_types::Result;
use weir_types::ids::PartitionId;
use weir_types::stream::Offset;
use weir_types::time::Millis;

use crate::disk::{Disk, corrupt, io_error, read_at};
use weir_store_client::frame::{FRAME_MAGIC, FrameHeader, FrameProblem, MAX_HEADER_LEN};

/// Length of a segment file's header.
pub(crate) const FILE_HEADER_LEN: u64 = 32;
const FILE_MAGIC: &[u8; 8] = b"WEIRSEG1";
/// The format version of new segments. Version 1 segments remain readable, but accept only non-transactional records.
pub(crate) const FILE_VERSION: u32 = 2;
const OLDEST_VERSION: u32 = 1;
const SCAN_CHUNK: usize = 1 << 20;

/// Returns the path of the segment that starts at `base`.
pub(crate) fn log_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(format!("{:020}.log", base.0))
}

/// Returns the path of the segment's index file, which caches everything that would otherwise require a scan.
pub(crate) fn index_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(format!("{:020}.index", base.0))
}

/// Parses the base offset from a segment's file name. Returns `None` for other files.
pub(crate) fn base_of(path: &Path) -> Option<Offset> {
    let digits = path.file_name()?.to_str()?.strip_suffix(".log")?;
    (digits.len() == 20).then(|| digits.parse().ok().map(Offset))?
}

pub(super) fn header(version: u32, partition: PartitionId, base: Offset) -> [u8; FILE_HEADER_LEN as usize] {
    let mut bytes = [0; FILE_HEADER_LEN as usize];
    bytes[..8].copy_from_slice(FILE_MAGIC);
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    bytes[12..16].copy_from_slice(&partition.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&base.0.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..28]);
    bytes[28..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Atomically creates an empty segment, replacing any file of the same name. It is durable once the caller has synced
/// the directory.
pub(crate) fn create(disk: &dyn Disk, dir: &Path, partition: PartitionId, base: Offset) -> Result<File> {
    let path = log_path(dir, base);
    let temporary = path.with_extension("tmp");
    let create = || -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&temporary)?;
        disk.write_all_at(&file, &mut [IoSlice::new(&header(FILE_VERSION, partition, base))], 0)?;
        disk.sync(&file)?;
        fs::rename(&temporary, &path)?;
        Ok(file)
    };
    create().map_err(|error| {
        // Do not let the unfinished file take up space on a full disk.
        let _ = fs::remove_file(&temporary);
        io_error(format!("segment {} could not be created", path.display()), &error)
    })
}

/// Validates a segment's header and returns its format version.
pub(crate) fn check_header(file: &File, path: &Path, partition: PartitionId, base: Offset) -> Result<u32> {
    let bytes = read(file, path, 0, FILE_HEADER_LEN as usize)?;
    let known = (OLDEST_VERSION..=FILE_VERSION).find(|version| bytes == header(*version, partition, base));
    known.ok_or_else(|| {
        let what = match bytes.get(..8) == Some(FILE_MAGIC.as_slice()) {
            true => "the segment's header is damaged, belongs to another partition, or has a different version",
            false => "this is not a segment file",
        };
        corrupt(path, 0, what)
    })
}

pub(crate) fn read(file: &File, path: &Path, position: u64, len: usize) -> Result<Vec<u8>> {
    read_at(file, position, len).map_err(|error| io_error(format!("{} could not be read", path.display()), &error))
}

/// Returns the append time of a segment's first frame, or `None` if it is missing or unreadable.
pub(crate) fn first_append(file: &File, path: &Path) -> Option<Millis> {
    let head = read(file, path, FILE_HEADER_LEN, MAX_HEADER_LEN).ok()?;
    Some(FrameHeader::parse(&head).ok()?.appended_at)
}

/// The point at which a scan of frames ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WalkEnd {
    /// The file position after the last valid frame.
    pub(crate) position: u64,
    /// The offset after the last valid frame.
    pub(crate) offset: Offset,
    /// The reason why the scan ended before the limit, if it did.
    pub(crate) problem: Option<FrameProblem>,
}

/// Scans the frames of `file` from `position` to `limit`. The first frame must have the base offset `offset`.
pub(crate) fn walk(
    file: &File,
    path: &Path,
    mut position: u64,
    mut offset: Offset,
    limit: u64,
    mut visit: impl FnMut(&FrameHeader, u64),
) -> Result<WalkEnd> {
    let mut needed = 0;
    while position < limit {
        let left = usize::try_from(limit - position).unwrap_or(usize::MAX);
        let bytes = read(file, path, position, SCAN_CHUNK.max(needed).min(left))?;
        let mut at = 0;
        let problem = loop {
            match FrameHeader::parse_frame(&bytes[at..]) {
                Ok(header) if header.base_offset != offset => {
                    break FrameProblem::Damaged("the frame's offset does not follow its predecessor's");
                }
                Ok(header) => {
                    visit(&header, position + at as u64);
                    at += header.frame_len();
                    offset = header.end_offset();
                    if at == bytes.len() {
                        break FrameProblem::Incomplete(0);
                    }
                }
                Err(problem) => break problem,
            }
        };
        position += at as u64;
        match problem {
            FrameProblem::Incomplete(len) if (len as u64) <= limit - position => needed = len,
            problem => return Ok(WalkEnd { position, offset, problem: Some(problem) }),
        }
    }
    Ok(WalkEnd { position, offset, problem: None })
}

/// Returns whether the byte range `from..to` consists of valid, consecutive frames.
pub(crate) fn is_whole(file: &File, path: &Path, from: u64, to: u64) -> Result<bool> {
    let head = read(file, path, from, MAX_HEADER_LEN)?;
    let Ok(first) = FrameHeader::parse(&head) else { return Ok(false) };
    let end = walk(file, path, from, first.base_offset, to, |_, _| ())?;
    Ok(end.position == to)
}

/// Returns whether a later valid frame proves that the bytes at `position`, where the frame with `offset` should start,
/// had been synced. If so, invalid bytes there are damage and not a torn write.
pub(crate) fn had_been_synced(file: &File, path: &Path, position: u64, offset: Offset, limit: u64) -> Result<bool> {
    let mut start = position + 8;
    let magic = FRAME_MAGIC.to_le_bytes();
    while start < limit {
        let left = usize::try_from(limit - start).unwrap_or(usize::MAX);
        let bytes = read(file, path, start, SCAN_CHUNK.min(left))?;
        for (index, word) in bytes.chunks(8).enumerate() {
            if word.get(..4) != Some(magic.as_slice()) {
                continue;
            }
            let candidate = start + index as u64 * 8;
            let frame = walk_one(file, path, candidate, limit)?.filter(|header| header.base_offset >= offset);
            if frame.is_some_and(|header| candidate - position > u64::from(header.unsynced_before)) {
                return Ok(true);
            }
        }
        start += bytes.len().next_multiple_of(8) as u64;
    }
    Ok(false)
}

fn walk_one(file: &File, path: &Path, position: u64, limit: u64) -> Result<Option<FrameHeader>> {
    let left = usize::try_from(limit - position).unwrap_or(usize::MAX);
    let head = read(file, path, position, MAX_HEADER_LEN.min(left))?;
    let Ok(header) = FrameHeader::parse(&head) else { return Ok(None) };
    if header.frame_len() > left {
        return Ok(None);
    }
    let frame = read(file, path, position, header.frame_len())?;
    Ok(FrameHeader::parse_frame(&frame).ok())
}
