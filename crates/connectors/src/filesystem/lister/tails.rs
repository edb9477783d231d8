//! Keeps the last bytes of the files that were being written when they were read.
//!
//! A checksum cannot show that a shorter file is the beginning of what was read. Together with the missing bytes, it can.
//! The bytes are only in memory. Without them, such a file is read again, so no record is lost.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_storage::FileReader;

use crate::filesystem::uploads;

/// The amount that a program may log between the copy and the truncation of a rotation.
const TAIL_BYTES: u64 = 1 << 20;
/// The limits for all files of a scan.
const TOTAL_BYTES_MAX: usize = 16 << 20;
const FILES_MAX: usize = 256;
/// The time for which a file counts as being written, and by which a listing may be late.
const MARGIN: Duration = Duration::from_secs(60);

/// The tails of a scan's files, the oldest first.
#[derive(Default)]
pub(in crate::filesystem) struct Tails(Mutex<VecDeque<Tail>>);

struct Tail {
    fingerprint: u64,
    inode: Option<u64>,
    /// The size of the file.
    end: u64,
    bytes: Vec<u8>,
    read_at: Instant,
}

impl Tails {
    /// Keeps the end of a file that is about to be read, if it has been written recently. Blocks.
    pub(in crate::filesystem) fn keep(&self, file: &FileReader, fingerprint: u64) {
        if uploads::remaining_quiet_time(file.info().modified_ms, MARGIN).is_zero() {
            return;
        }
        let end = file.info().bytes;
        let inode = file.info().inode;
        // The reader of the file reports any error.
        let Ok(bytes) = file.read_range(end.saturating_sub(TAIL_BYTES)..end) else { return };
        let mut tails = self.0.lock();
        tails.retain(|tail| (tail.fingerprint, tail.inode) != (fingerprint, inode));
        tails.push_back(Tail { fingerprint, inode, end, bytes: bytes.to_vec(), read_at: Instant::now() });
        while tails.len() > FILES_MAX || tails.iter().map(|tail| tail.bytes.len()).sum::<usize>() > TOTAL_BYTES_MAX {
            tails.pop_front();
        }
    }

    /// Returns the bytes from `start` on of each file that had this fingerprint and the size `end`.
    pub(super) fn between(&self, fingerprint: u64, start: u64, end: u64) -> Vec<Vec<u8>> {
        let length = usize::try_from(end - start).unwrap_or(usize::MAX);
        let tails = self.0.lock();
        let fitting = tails.iter().filter(|tail| (tail.fingerprint, tail.end) == (fingerprint, end));
        fitting.filter_map(|tail| Some(tail.bytes[tail.bytes.len().checked_sub(length)?..].to_vec())).collect()
    }

    /// Drops the tails that no listing needs, if one notices a rotation within `delay`.
    pub(super) fn expire(&self, delay: Duration) {
        self.0.lock().retain(|tail| tail.read_at.elapsed() < delay.saturating_add(MARGIN));
    }
}
