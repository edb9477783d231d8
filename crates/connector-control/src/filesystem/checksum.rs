//! Checksums of input files, which tell a copy of a file from another file under the same name. Snapshots store them.
//!
//! A file's checksum covers [its ends](of_ends) from the moment it is opened, and [all of it](ContentHash) once it has
//! been read. Both kinds share one column of the state, so a comparison tries both. They are equal for a small file.

use std::fmt;
use std::io::Read;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_storage::{FileReader, ReadObserver};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The number of bytes of a file that [`of_ends`] covers.
pub const ENDS_BYTES: u64 = 128 << 10;
/// The size of a read that serves only the checksum.
const CHUNK_BYTES: u64 = 4 << 20;

/// Hashes the first `bytes` of a file, or both ends of them if they are more than [`ENDS_BYTES`].
///
/// # Errors
/// If the file cannot be read.
pub fn of_ends(file: &FileReader, bytes: u64) -> Result<u64> {
    const END_BYTES: u64 = ENDS_BYTES / 2;
    if bytes <= ENDS_BYTES {
        return Ok(xxh3_64(&file.read_range(0..bytes)?));
    }
    Ok(xxh3_64(&[file.read_range(0..END_BYTES)?, file.read_range(bytes - END_BYTES..bytes)?].concat()))
}

/// Returns whether a file is compressed, and `checksum` is that of the first `bytes` of its decompressed contents.
///
/// # Errors
/// If the file cannot be read.
pub fn is_of_decompressed(file: &FileReader, bytes: u64, checksum: Option<u64>) -> Result<bool> {
    if checksum.is_none() || !super::input::is_compressed(&file.read_range(0..16)?) {
        return Ok(false);
    }
    let mut contents = super::input::unpacked(file.clone())?.take(bytes);
    let mut hasher = Xxh3::new();
    let mut buffer = vec![0; 64 << 10];
    // An invalid or incomplete file merely has another checksum. Its reader reports the error.
    while let Ok(length @ 1..) = contents.read(&mut buffer) {
        hasher.update(&buffer[..length]);
    }
    Ok(checksum == Some(hasher.digest()))
}

/// The hash of a growing prefix of one file.
pub struct ContentHash {
    /// The size that the file had when it was opened. Bytes that are appended later are ignored.
    file_bytes: u64,
    prefix: Mutex<HashedPrefix>,
}

struct HashedPrefix {
    hasher: Xxh3,
    bytes: u64,
}

impl ContentHash {
    /// Starts with the empty prefix.
    pub fn new(file: &FileReader) -> Self {
        Self { file_bytes: file.info().bytes, prefix: Mutex::new(HashedPrefix { hasher: Xxh3::new(), bytes: 0 }) }
    }

    /// Returns a hash that grows with the reads of `file`, so that a file that is read in order is read only once.
    pub fn observing(file: &FileReader) -> Arc<Self> {
        let hash = Arc::new(Self::new(file));
        file.observe(Arc::<Self>::clone(&hash));
        hash
    }

    /// Extends the prefix to `end`, by reading the bytes that it lacks, and returns its checksum.
    ///
    /// # Errors
    /// If the file cannot be read, or ends earlier.
    pub fn up_to(&self, file: &FileReader, end: u64) -> Result<u64> {
        loop {
            let start = self.prefix.lock().bytes;
            if start >= end {
                return Ok(self.prefix.lock().hasher.digest());
            }
            let chunk = file.read_range(start..end.min(start + CHUNK_BYTES))?;
            if chunk.is_empty() {
                return Err(Error::new(Code::Io, format!("file {} has fewer than {end} bytes", file.location())));
            }
            self.on_read(start, &chunk);
        }
    }
}

impl ReadObserver for ContentHash {
    /// Ignores bytes that have been hashed, and those that follow a gap.
    fn on_read(&self, start: u64, bytes: &[u8]) {
        let mut prefix = self.prefix.lock();
        let end = self.file_bytes.min(start.saturating_add(bytes.len() as u64));
        if (start..end).contains(&prefix.bytes) {
            let new = &bytes[(prefix.bytes - start) as usize..(end - start) as usize];
            prefix.hasher.update(new);
            prefix.bytes = end;
        }
    }
}

impl fmt::Debug for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContentHash").field("file_bytes", &self.file_bytes).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_hashed_by_its_reads_in_any_order() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let contents: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let size = contents.len() as u64;
        for is_streamed in [true, false] {
            std::fs::write(&path, &contents).unwrap();
            let file = weir_storage::Storage::local().open(&path.as_path().into()).unwrap();
            let hash = ContentHash::observing(&file);
            assert_ne!(of_ends(&file, size).unwrap(), xxh3_64(&contents));
            if is_streamed {
                std::fs::write(&path, [&contents[..], b"appended"].concat()).unwrap();
                std::io::copy(&mut file.clone().into_stream().unwrap(), &mut std::io::sink()).unwrap();
                // A second read would fail.
                std::fs::write(&path, "").unwrap();
            }
            assert_eq!(hash.up_to(&file, size).unwrap(), xxh3_64(&contents));
        }
    }
}
