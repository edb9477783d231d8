//! Computes the *probe* of a version: a hash that recognises the successors which its checksum does not. Snapshots store it.
//!
//! A program can log lines between the copy and the truncation of a rotation. If the job reads them, the checksum of what it
//! has read covers more than the copy. The probe of a plain file therefore covers a part that a slightly shorter copy has too.
//! That of a compressed file covers its decompressed contents, which are all that `gunzip` leaves.

use std::io::{self, Read};
use std::ops::Range;

use weir_dataflow::listing::FileVersion;
use weir_storage::FileReader;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::copies::{contents, is_compressed};

/// The amount that a copy may lack, unless that is more than half of the version.
const MISSING_BYTES_MAX: u64 = 1 << 20;
const COVERED_BYTES_MAX: u64 = 64 << 10;
/// Keeps the hash of whole contents from matching the probe of a longer file that begins with them.
const CONTENTS_SEED: u64 = 1;

/// Returns the part that the probe covers in a version of this size.
fn range(bytes: u64) -> Range<u64> {
    let end = bytes - (bytes / 2).min(MISSING_BYTES_MAX);
    end.saturating_sub(COVERED_BYTES_MAX)..end
}

/// Returns the probe of the first `bytes` of a file, if it is local and can be read. Blocks.
pub(super) fn of(file: &FileReader, bytes: u64) -> Option<u64> {
    file.location().as_local()?;
    if is_compressed(file) {
        // The contents of a file that has grown include records that this version lacks.
        return of_contents(file).ok().filter(|_| file.current_info().is_some_and(|now| now.bytes == bytes));
    }
    Some(xxh3_64(&file.read_range(range(bytes)).ok()?))
}

/// Returns the probe that a compressed file with the contents of this one has. Blocks.
pub(super) fn of_contents(file: &FileReader) -> io::Result<u64> {
    let mut contents = contents(file)?;
    let mut hasher = Xxh3::with_seed(CONTENTS_SEED);
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = contents.read(&mut buffer)? {
        hasher.update(&buffer[..length]);
    }
    Ok(hasher.digest())
}

/// Returns whether `contents` have the probe of a version. Blocks.
pub(super) fn matches(mut contents: impl Read, version: FileVersion) -> io::Result<bool> {
    let Some(probe) = version.probe else { return Ok(false) };
    let Range { start, end } = range(version.bytes);
    io::copy(&mut contents.by_ref().take(start), &mut io::sink())?;
    let mut covered = Vec::new();
    contents.take(end - start).read_to_end(&mut covered)?;
    Ok(xxh3_64(&covered) == probe)
}
