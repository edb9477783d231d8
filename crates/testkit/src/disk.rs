//! Measures the raw sequential write rate of a disk. Disks differ, so a benchmark takes this baseline in the same
//! minute as its own measurement.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Instant;

/// What is written at once.
const PIECE_BYTES: usize = 1 << 20;

/// Bits that look like noise (splitmix64; Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators", 2014).
pub fn noise(number: u64) -> u64 {
    let mut bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Bytes a second that the disk below a directory takes, one after the other: a file of so many bytes of noise, fsynced once at
/// the end, as `dd conv=fsync` does it. The file is gone afterwards.
///
/// # Errors
/// If it cannot be written.
pub fn write_rate(directory: &Path, bytes: u64) -> io::Result<f64> {
    let piece: Vec<u8> = (0..PIECE_BYTES as u64 / 8).flat_map(|number| noise(number).to_le_bytes()).collect();
    let path = directory.join("noise");
    let started = Instant::now();
    let mut file = File::create(&path)?;
    let mut left = bytes as usize;
    while left > 0 {
        let some = left.min(piece.len());
        file.write_all(&piece[..some])?;
        left -= some;
    }
    file.sync_all()?;
    let taken = started.elapsed();
    fs::remove_file(&path)?;
    Ok(bytes as f64 / taken.as_secs_f64())
}
