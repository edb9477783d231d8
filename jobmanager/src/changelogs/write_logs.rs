//! Creates, writes and deletes the [write logs](weir_types::writable) of writable tables.
//!
//! Invariants:
//!
//! - One leader has at most one open write of a table. The writer rejects a version that another leader has preceded.
//! - A write log is deleted only if no table has it, and no snapshot pins it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;
use weir_coordination::metadata::State;
use weir_store_client::table_records::ChangelogStatus;
use weir_types::Result;
use weir_types::graph::JobGraph;
use weir_types::ids::PartitionId;
use weir_types::materialized::TableChangelog;
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::writable::{StreamPosition, WRITE_LOG_PREFIX, write_logs};
use xxhash_rust::xxh3::xxh3_64;

use super::writer::ChangelogWriter;
use super::{Changelogs, IDLE_TIMEOUT};
use crate::cluster::metadata::Machine;

/// The number of writes of a table whose repetition is recognised.
const RECENT_WRITES_MAX: usize = 100;

/// Returns an unused name for a write log. It names the cluster, because clusters can share a store.
pub(crate) fn new_write_log(state: &State, namespace: &str) -> String {
    format!("{namespace}/{}{:.16}", own_prefix(state), uuid::Uuid::new_v4().simple().to_string())
}

fn own_prefix(state: &State) -> String {
    format!("{WRITE_LOG_PREFIX}{:.8}-", state.cluster.as_ref().map_or("", |cluster| cluster.as_str()))
}

/// The locks of the write logs that are being written. They are granted in the order of the requests.
#[derive(Clone, Default)]
pub(super) struct WriteLocks(Arc<Mutex<BTreeMap<StreamName, Weak<tokio::sync::Mutex<()>>>>>);

impl WriteLocks {
    fn of(&self, stream: &StreamName) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(stream).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(stream.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// The exclusive right to append the next version to a write log.
pub(crate) struct TableWrite {
    log: TableChangelog,
    writer: ChangelogWriter,
    /// The hash of the request id, if the write has one.
    request: Option<u64>,
    _lock: OwnedMutexGuard<()>,
}

impl TableWrite {
    /// Returns a position that only the snapshots with all committed versions have reached. It follows the first record of
    /// the last version, which no checkpoint divides. The end of the stream may be beyond aborted records, which sources skip
    /// without recording it.
    pub(crate) fn committed(&self) -> StreamPosition {
        let start = self.writer.status().position.as_ref().and_then(|start| start.parse().ok());
        let cut = start.map(|start| (PartitionId(0), Offset(start).plus(1))).into_iter().collect();
        StreamPosition { stream: self.log.stream.clone(), cut: StreamCut(cut) }
    }

    /// Returns the number of rows that an earlier write with the same request id has changed, if there is one.
    pub(crate) fn earlier_row_count(&self) -> Option<u64> {
        let mut recent = self.writer.status().recent_writes.iter();
        recent.find(|(request, _)| Some(*request) == self.request).map(|(_, row_count)| *row_count)
    }

    /// Appends the records atomically and durably, and returns the new result of [`TableWrite::committed`].
    ///
    /// # Errors
    /// If the store fails, or another leader has written the table.
    pub(crate) async fn commit(mut self, records: Vec<(Bytes, Bytes)>, row_count: u64) -> Result<StreamPosition> {
        let position = Some(self.writer.version_offset().to_string());
        for (key, value) in records {
            self.writer.write_row(&self.log.layout, &key, &value).await?;
        }
        let mut recent_writes = self.writer.status().recent_writes.clone();
        recent_writes.splice(..0, self.request.map(|request| (request, row_count)));
        recent_writes.truncate(RECENT_WRITES_MAX);
        self.writer.end_version(ChangelogStatus { position, recent_writes, ..ChangelogStatus::default() }).await?;
        Ok(self.committed())
    }
}

impl Changelogs {
    /// Waits until the earlier writes of a table have ended.
    ///
    /// # Errors
    /// If the store cannot be reached, or no longer has the stream.
    pub(crate) async fn begin_write(&self, log: TableChangelog, request_id: &str) -> Result<TableWrite> {
        let lock = self.write_locks.of(&log.stream).lock_owned().await;
        // The writer would replace a lost stream with an empty one.
        self.store.describe_stream(&log.stream).await?;
        let writer = ChangelogWriter::open(&self.store, &log.stream).await?;
        let request = (!request_id.is_empty()).then(|| xxh3_64(request_id.as_bytes()));
        Ok(TableWrite { log, writer, request, _lock: lock })
    }

    /// Creates the write logs of the new tables of a job.
    pub(super) async fn create_write_logs(&self, graph: &JobGraph) -> Result<()> {
        let streams: BTreeSet<StreamName> = write_logs(graph).map(|(_, log)| log.stream).collect();
        if streams.is_empty() {
            return Ok(());
        }
        let used = self.node.read(|Machine(state)| state.used_write_logs());
        for stream in streams.difference(&used) {
            ChangelogWriter::open(&self.store, stream).await?;
        }
        Ok(())
    }

    /// Deletes the write logs that no table has had for a whole interval, which covers the planning of a new table.
    pub(super) async fn sweep_write_logs(&self) {
        let mut known = BTreeSet::new();
        let mut unused = BTreeSet::new();
        loop {
            let (used, prefix) = self.node.read(|Machine(state)| (state.used_write_logs(), own_prefix(state)));
            for stream in unused.difference(&used) {
                if self.store.delete_stream(stream, false).await.is_ok() {
                    tracing::info!(%stream, "deleted the write log of a dropped table");
                }
            }
            // A table that was imported from a lost cluster has that cluster's prefix.
            known.extend(used.iter().cloned());
            if let Ok(streams) = self.store.list_streams(None).await {
                known.retain(|stream| streams.contains_key(stream));
                known.extend(streams.into_keys().filter(|stream| stream.stream().starts_with(&prefix)));
            }
            unused = &known - &used;
            sleep(IDLE_TIMEOUT).await;
        }
    }
}
