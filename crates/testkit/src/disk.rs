//! Measures the raw sequential write rate of a disk. Disks differ, so a benchmark takes this baseline in the same
//! minute as its own measurement.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Instant;

/// The size of one write.
const PIECE_BYTES: usize = 1 << 20;

/// Returns pseudorandom bits (splitmix64; Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators",
/// 2014).
pub fn noise(number: u64) -> u64 {
    let mut bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Measures sequential write throughput in `directory`, in bytes per second. Writes `bytes` random bytes with one final
/// fsync, like `dd conv=fsync`, then deletes the file.
///
/// # Errors
/// If the file cannot be written.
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
