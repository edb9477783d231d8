//! The store's settings, which are validated before any file is opened.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result};

use weir_store_client::block::MAX_BLOCK_BYTES;

/// Settings of the log and its background tasks. The clock and the disk are passed to `Store::open_with` separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreConfig {
    /// The directory for all data. It is locked, so only one store can use it at a time.
    pub data_dir: PathBuf,
    /// The size in bytes at which a segment is rolled. Retention limits can cause an earlier roll.
    pub segment_bytes: u64,
    /// The number of segment bytes per entry of the sparse index.
    pub index_interval_bytes: u64,
    /// The maximum bytes of appends that are queued for writing. Further appends wait until there is capacity.
    pub append_queue_bytes: usize,
    /// The number of threads that write and fsync. Partitions are distributed over them, so that others can write while
    /// one waits for the disk.
    pub committers: usize,
    /// The maximum number of bytes that are grouped into one write and fsync.
    pub commit_bytes: usize,
    /// The interval in milliseconds at which retention, expiry of reader leases and background syncs run.
    pub maintenance_interval_ms: u64,
    /// The number of bytes per read of a segment file.
    pub read_chunk_bytes: usize,
    /// The maximum number of producers tracked per partition. The least recently active one is evicted first.
    pub max_producers_per_partition: usize,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("weir-store-data"),
            segment_bytes: 128 << 20,
            index_interval_bytes: 256 << 10,
            append_queue_bytes: 64 << 20,
            committers: 3,
            commit_bytes: 16 << 20,
            maintenance_interval_ms: 1_000,
            read_chunk_bytes: 1 << 20,
            max_producers_per_partition: 4_096,
        }
    }
}

impl StoreConfig {
    /// Returns the default settings with the given data directory.
    pub fn at(data_dir: impl Into<PathBuf>) -> Self {
        Self { data_dir: data_dir.into(), ..Self::default() }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the invalid setting.
    pub fn validate(&self) -> Result<()> {
        let least = |name: &str, value: u64, least: u64| {
            if value < least {
                return Err(Error::invalid(format!("{name} is {value}, but must be at least {least}")));
            }
            Ok(())
        };
        least("segment_bytes", self.segment_bytes, 4 << 10)?;
        least("index_interval_bytes", self.index_interval_bytes, 4 << 10)?;
        least("append_queue_bytes", self.append_queue_bytes as u64, MAX_BLOCK_BYTES as u64)?;
        least("committers", self.committers as u64, 1)?;
        least("commit_bytes", self.commit_bytes as u64, 64 << 10)?;
        least("maintenance_interval_ms", self.maintenance_interval_ms, 1)?;
        least("read_chunk_bytes", self.read_chunk_bytes as u64, 4 << 10)?;
        least("max_producers_per_partition", self.max_producers_per_partition as u64, 1)
    }
}
