//! The two readers of a lazy restore. The scan reads the snapshot sequentially, and the lookup reads the keys that
//! input rows need before the scan reaches them.
//!
//! Invariants:
//!
//! - Each key is delivered once, and is complete before any input row for it is processed.
//! - Each reader delivers a bounded number of batches at a time.
//! - While one reader has delivered only part of a key, the other waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow_schema::SchemaRef;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::info;
use weir_operators::operator::Unrestored;
use weir_state::memory::Memory;
use weir_state::spill::{RestoreStores, SpillDisk, StoredTables, UnrestoredKeys};
use weir_state::{Horizon, RestoredRows, Runs, StateReader};
use weir_types::error::Facts;
use weir_types::ids::OperatorUid;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

use super::space::{Job, SpillSpace};
use crate::runtime::migration::StateConverter;

/// The maximum number of keys in one lookup. Each key requires reading one block of every file.
const KEYS_AT_ONCE: usize = 16;
/// The scan reads at least this many batches at a time.
const BATCHES_MIN: usize = 4;
/// The maximum number of batches that either reader reads at a time, even if that leaves keys incomplete.
const BATCHES_MAX: usize = 12;

/// The location of an operator's state in a snapshot.
#[derive(Debug)]
pub struct StoredState {
    /// The snapshot's directory.
    pub directory: String,
    /// The uid of the operator.
    pub uid: OperatorUid,
    /// The part of each subtask that took the snapshot.
    pub parts: Vec<OperatorSnapshot>,
    /// The key range to restore.
    pub range: KeyRange,
}

impl StoredState {
    /// Marks a read error as `StateUnreadable` if the snapshot is missing or corrupt, so that recovery falls back to an
    /// older one.
    pub(crate) fn blame(&self, error: Error) -> Error {
        let facts = Facts::StateUnreadable { directory: self.directory.clone(), operator: Some(self.uid.clone()) };
        if matches!(error.code, Code::Corrupt | Code::NotFound) { error.with_facts(facts) } else { error }
    }

    /// Returns the number of rows that must be read.
    pub(crate) fn rows(&self) -> u64 {
        let blocks = self.parts.iter().flat_map(|part| &part.files).flat_map(|file| &file.blocks);
        blocks.filter(|block| block.hashes.overlaps(self.range)).fold(0, |rows, block| rows.saturating_add(block.rows))
    }

    /// Returns the runs on which the operator's next checkpoint can build, which are empty if the restore changes rows
    /// without recording that. `schemas` are those of the stored tables, and `expired_before_ms` is the operator's.
    pub(crate) fn reusable_runs(
        &self,
        schemas: BTreeMap<String, SchemaRef>,
        converter: Option<&StateConverter>,
        expired_before_ms: &BTreeMap<String, i64>,
    ) -> Runs {
        let is_verbatim = converter.is_none_or(|converter| converter.allows_reuse(schemas.keys(), expired_before_ms));
        // After the end of event time, operators drop the rows that can no longer have results.
        if !is_verbatim || Horizon::restored(&self.parts, self.range).ended() {
            return Runs::default();
        }
        Runs::restored(&self.parts, self.range, schemas)
    }

    fn open(&self, disk: &SpillDisk, memory: &Memory) -> Result<(StateReader, StateReader, StoredTables)> {
        let stores = RestoreStores::open(&self.directory.parse()?, disk);
        // The lookup reader opens the files first, which puts their headers into the cache.
        let lookup = StateReader::open(stores.lookup.as_ref(), &self.parts, self.range, memory)?;
        let scan = StateReader::open(stores.scan.as_ref(), &self.parts, self.range, memory)?;
        Ok((scan, lookup, StoredTables::open(stores.scan.as_ref(), &self.directory, &self.parts, self.range)?))
    }
}

/// Whether the caller wants the scan to advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanMode {
    /// The scan delivers everything that it has read.
    Running,
    /// The scan only completes partly delivered keys, so that it does not delay a barrier.
    Paused,
}

/// The reader that looks up keys.
struct Lookup {
    reader: StateReader,
    /// The key hashes that have not been looked up yet.
    hashes: BTreeSet<u64>,
    is_mid_key: bool,
}

impl Lookup {
    fn read(&mut self) -> Result<Vec<RestoredRows>> {
        let mut batches = Vec::new();
        while batches.len() < BATCHES_MAX {
            if !self.is_mid_key {
                let Some(hash) = self.hashes.pop_first() else { break };
                self.reader.seek(hash);
            }
            let rows = self.reader.next().transpose()?;
            self.is_mid_key = rows.is_some();
            batches.extend(rows);
        }
        Ok(batches)
    }
}

/// Returns whether a read of the scan ends after `batches` batches. `completes_keys` is true if the last one ends at a
/// key boundary.
///
/// A read that began in the middle of a key ends at the first boundary. Otherwise, for certain numbers of tables, every
/// read would end in the middle of a key, and the operator could never spill.
fn ends_scan_read(batches: usize, began_mid_key: bool, completes_keys: bool) -> bool {
    batches >= BATCHES_MAX || (completes_keys && (began_mid_key || batches >= BATCHES_MIN))
}

/// The reader that has delivered a part of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    Scan,
    Lookup,
}

/// A lazy restore in progress.
pub(super) struct Restoring {
    space: Arc<SpillSpace>,
    stored: Arc<StoredState>,
    tables: StoredTables,
    started: Instant,
    /// `None` once the scan has reached the end.
    scan: Option<Job<(StateReader, Vec<RestoredRows>)>>,
    /// All keys up to this hash have been delivered.
    scanned_through: Option<u64>,
    /// The lookup reader while it is idle. Exactly one of `idle_lookup` and `lookup` is set.
    idle_lookup: Option<Lookup>,
    lookup: Option<Job<(Lookup, Vec<RestoredRows>)>>,
    /// The hashes after `scanned_through` that were given to the lookup.
    looked_up: BTreeSet<u64>,
    mid_key: Option<Reader>,
    /// Set while the caller cannot proceed before a reader has delivered.
    waiting: Option<ScanMode>,
    /// The snapshots that wait for the end of the restore.
    snapshots: Vec<oneshot::Sender<()>>,
    converter: Option<StateConverter>,
    /// Whether stored rows cannot be copied into a snapshot, because the operator has other columns or a longer TTL.
    needs_conversion: bool,
}

impl Restoring {
    /// Starts the restore. Opens all files first, so that a missing one is detected immediately. Blocks that are read
    /// ahead are charged to `memory`.
    pub(super) async fn open(
        stored: StoredState,
        converter: Option<StateConverter>,
        space: &Arc<SpillSpace>,
        memory: Memory,
    ) -> Result<Self> {
        let started = Instant::now();
        let stored = Arc::new(stored);
        let shared = Arc::clone(&stored);
        let disk = Arc::clone(&space.disk);
        let opening = space.start(move || shared.open(&disk, &memory).map_err(|error| shared.blame(error)));
        let (scan, reader, tables) = opening.join().await?;
        let mut restoring = Self {
            space: Arc::clone(space),
            stored,
            tables,
            started,
            scan: None,
            scanned_through: None,
            idle_lookup: Some(Lookup { reader, hashes: BTreeSet::new(), is_mid_key: false }),
            lookup: None,
            looked_up: BTreeSet::new(),
            mid_key: None,
            waiting: None,
            snapshots: Vec::new(),
            needs_conversion: false,
            converter,
        };
        restoring.start_scan(scan, false);
        Ok(restoring)
    }

    pub(super) fn converter(&self) -> Option<&StateConverter> {
        self.converter.as_ref()
    }

    /// See [`StoredState::reusable_runs`].
    pub(super) fn reusable_runs(&self, expired_before_ms: &BTreeMap<String, i64>) -> Runs {
        self.stored.reusable_runs(self.tables.schemas().clone(), self.converter.as_ref(), expired_before_ms)
    }

    pub(super) fn needs_conversion(&self) -> bool {
        self.needs_conversion
    }

    pub(super) fn forbid_copies(&mut self) {
        self.needs_conversion = true;
    }

    fn start_scan(&mut self, mut reader: StateReader, is_mid_key: bool) {
        let stored = Arc::clone(&self.stored);
        self.scan = Some(self.space.start(move || {
            let mut read: Vec<RestoredRows> = Vec::new();
            while !ends_scan_read(read.len(), is_mid_key, read.last().is_some_and(|rows| rows.completes.is_some()))
                && let Some(rows) = reader.next()
            {
                read.push(rows.map_err(|error| stored.blame(error))?);
            }
            Ok((reader, read))
        }));
    }

    fn start_lookup(&mut self, mut lookup: Lookup) {
        let stored = Arc::clone(&self.stored);
        self.lookup = Some(self.space.start(move || {
            let read = lookup.read().map_err(|error| stored.blame(error))?;
            Ok((lookup, read))
        }));
    }

    fn may_deliver(&self, reader: Reader, mode: ScanMode) -> bool {
        match self.mid_key {
            Some(mid_key) => mid_key == reader,
            None => reader == Reader::Lookup || mode == ScanMode::Running,
        }
    }

    /// Takes the batches that the readers have ready.
    pub(super) fn take(&mut self, mode: ScanMode) -> Result<Vec<RestoredRows>> {
        self.waiting = None;
        let mut batches = Vec::new();
        if self.may_deliver(Reader::Lookup, mode) {
            self.take_lookup(&mut batches)?;
        }
        if self.may_deliver(Reader::Scan, mode) {
            self.take_scan(&mut batches)?;
        }
        Ok(batches)
    }

    fn take_lookup(&mut self, batches: &mut Vec<RestoredRows>) -> Result<()> {
        let Some((lookup, read)) = Job::take_if_done(&mut self.lookup)? else { return Ok(()) };
        batches.extend(read);
        self.mid_key = lookup.is_mid_key.then_some(Reader::Lookup);
        if lookup.is_mid_key || !lookup.hashes.is_empty() {
            self.start_lookup(lookup);
        } else {
            self.idle_lookup = Some(lookup);
        }
        Ok(())
    }

    fn take_scan(&mut self, batches: &mut Vec<RestoredRows>) -> Result<()> {
        let Some((reader, read)) = Job::take_if_done(&mut self.scan)? else { return Ok(()) };
        let completes = read.last().map_or(Some(u64::MAX), |rows| rows.completes);
        if completes != Some(u64::MAX) {
            self.start_scan(reader, completes.is_none());
        }
        for rows in read {
            let first = rows.hashes().first().copied().unwrap_or(0);
            let last = rows.hashes().last().copied().unwrap_or(0);
            let looked_up: Vec<u64> = self.looked_up.range(first..=last).copied().collect();
            if looked_up.is_empty() {
                batches.push(rows);
            } else {
                batches.extend(rows.only(|hash| looked_up.binary_search(&hash).is_err())?);
            }
        }
        self.mid_key = completes.is_none().then_some(Reader::Scan);
        if let Some(hash) = completes {
            self.scanned_through = Some(hash);
            self.looked_up = self.looked_up.split_off(&hash);
        }
        Ok(())
    }

    /// Returns whether any key has been delivered only in part.
    pub(super) fn is_mid_key(&self) -> bool {
        self.mid_key.is_some()
    }

    pub(super) fn is_looking_up(&self) -> bool {
        self.lookup.is_some()
    }

    pub(super) fn is_done(&self) -> bool {
        self.scan.is_none() && self.lookup.is_none()
    }

    /// Ends a restore that [is done](Self::is_done).
    pub(super) fn finish(self) {
        let elapsed_ms = self.started.elapsed().as_millis() as u64;
        info!(uid = self.stored.uid, elapsed_ms, "state restored in the background");
        for snapshot in self.snapshots {
            let _aborted = snapshot.send(());
        }
    }

    /// Returns the number of leading `hashes` whose keys have been delivered. If that is zero, starts a lookup unless
    /// one is running.
    pub(super) fn fetch(&mut self, hashes: &[u64]) -> usize {
        let Some(mut lookup) = self.idle_lookup.take() else { return 0 };
        let is_missing = |hash: &u64| Some(*hash) > self.scanned_through && !self.looked_up.contains(hash);
        let ready = hashes.iter().position(is_missing).unwrap_or(hashes.len());
        if ready > 0 {
            self.idle_lookup = Some(lookup);
            return ready;
        }
        // Start with a single key, to minimise the time to the first result.
        let count = KEYS_AT_ONCE.min(1 + self.looked_up.len());
        lookup.hashes = hashes.iter().copied().filter(is_missing).take(count).collect();
        self.looked_up.extend(&lookup.hashes);
        self.start_lookup(lookup);
        0
    }

    /// See [`StoredTables::adopt_schema`].
    pub(super) fn adopt_schema(&mut self, table: &str, current: SchemaRef) -> bool {
        self.tables.adopt_schema(table, current)
    }

    /// Returns the undelivered keys, for copying into a snapshot. No key may be incomplete, and no lookup may be in
    /// progress.
    pub(super) fn unrestored(&mut self, memory: &Memory) -> Result<Unrestored> {
        let first = self.scanned_through.map_or(0, |hash| hash.saturating_add(1));
        let range = self.stored.range.common(KeyRange::new(first, u64::MAX)?);
        let keys = range.map(|range| UnrestoredKeys {
            tables: self.tables.clone(),
            range,
            restored: self.looked_up.iter().copied().collect(),
            memory: Arc::clone(memory),
        });
        let (sender, restore_ended) = oneshot::channel();
        self.snapshots.retain(|snapshot| !snapshot.is_closed());
        self.snapshots.push(sender);
        Ok(Unrestored { keys, restore_ended })
    }

    /// Makes [`Restoring::poll_ready`] wait until [`Restoring::take`] has something to take in this mode.
    pub(super) fn wait(&mut self, mode: ScanMode) {
        self.waiting = Some(mode);
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mode) = self.waiting else { return Poll::Ready(()) };
        let mut is_pending = false;
        if self.may_deliver(Reader::Scan, mode)
            && let Some(scan) = &mut self.scan
        {
            if scan.poll(cx).is_ready() {
                return Poll::Ready(());
            }
            is_pending = true;
        }
        if self.may_deliver(Reader::Lookup, mode)
            && let Some(lookup) = &mut self.lookup
        {
            return lookup.poll(cx);
        }
        if is_pending { Poll::Pending } else { Poll::Ready(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scan_stops_at_the_end_of_a_key_whatever_the_number_of_tables() {
        for tables in 1..=40 {
            for remaining in 1..=tables {
                // Keys are completed after the remaining batches of the current ones, and then once for each table.
                let completes_keys = |batch: usize| batch >= remaining && (batch - remaining).is_multiple_of(tables);
                let mut position = 0;
                while !completes_keys(position) {
                    let ends = |count: &usize| ends_scan_read(*count, true, completes_keys(position + count));
                    position += (1..=BATCHES_MAX).find(ends).unwrap();
                    assert!(position <= remaining, "{tables} tables, {remaining} batches remaining");
                }
            }
        }
    }
}
