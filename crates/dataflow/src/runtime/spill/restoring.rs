//! A restore that rows do not wait for: one reader goes through the snapshot, and another looks up the keys that are wanted before the
//! first has come to them.
//!
//! Invariant: every key comes once, whole, and before any of its rows is processed.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::time::Instant;
use tracing::info;
use weir_state::memory::uncounted;
use weir_state::{RestoredRows, StateReader, open_store};
use weir_types::error::Facts;
use weir_types::ids::OperatorUid;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

use super::space::{Job, SpillSpace};

/// Keys that are looked up at once, at most; each takes reading a block of every file.
const KEYS_AT_ONCE: usize = 16;
/// Batches that are read ahead: at least, and at most while they leave keys incomplete.
const BATCHES_AHEAD: (usize, usize) = (4, 12);

/// What a snapshot has of an operator.
#[derive(Debug)]
pub(crate) struct StoredState {
    pub(crate) directory: String,
    pub(crate) uid: OperatorUid,
    /// Of each of its former subtasks.
    pub(crate) parts: Vec<OperatorSnapshot>,
    /// The keys that are wanted.
    pub(crate) range: KeyRange,
}

impl StoredState {
    /// The same error of reading it; if the snapshot is at fault it says so, and an older one is tried.
    pub(crate) fn blame(&self, error: Error) -> Error {
        let facts = Facts::StateUnreadable { directory: self.directory.clone(), operator: Some(self.uid.clone()) };
        if matches!(error.code, Code::Corrupt | Code::NotFound) { error.with_facts(facts) } else { error }
    }

    /// How many rows have to be read.
    pub(super) fn rows(&self) -> u64 {
        let blocks = self.parts.iter().flat_map(|part| &part.files).flat_map(|file| &file.blocks);
        blocks.filter(|block| block.hashes.overlaps(self.range)).fold(0, |rows, block| rows.saturating_add(block.rows))
    }

    fn open(&self) -> Result<StateReader> {
        let store = open_store(&self.directory)?;
        StateReader::open(store.as_ref(), &self.parts, self.range, &uncounted()).map_err(|error| self.blame(error))
    }
}

/// A reader, with what it has read.
type Read = (StateReader, Vec<RestoredRows>);

/// See the module's documentation.
pub(super) struct Restoring {
    space: Arc<SpillSpace>,
    stored: Arc<StoredState>,
    started: Instant,
    /// The reader that goes through all; none: it has.
    ahead: Option<Job<Read>>,
    /// All rows up to this hash have come, …
    until: Option<u64>,
    /// … and some of those behind it, but not all of their keys.
    is_amid: bool,
    /// The other reader, at rest or at work.
    finder: Option<StateReader>,
    finding: Option<Job<Read>>,
    /// Hashes behind `until` that it has been asked for.
    found: BTreeSet<u64>,
    /// Somebody cannot go on before one of the readers has answered.
    is_awaited: bool,
}

impl Restoring {
    /// Opens the files: what is missing is noticed at once, and nothing can be deleted under the readers.
    pub(super) async fn open(stored: StoredState, space: &Arc<SpillSpace>) -> Result<Self> {
        let (stored, started) = (Arc::new(stored), Instant::now());
        let open = || {
            let stored = Arc::clone(&stored);
            Some(space.start(move || stored.open()))
        };
        let mut readers = Vec::new();
        for mut job in [open(), open()] {
            poll_fn(|cx| job.as_mut().map_or(Poll::Ready(()), |job| job.poll(cx))).await;
            readers.extend(Job::take_if_done(&mut job)?);
        }
        let (ahead, until, is_amid, finding, found, is_awaited) = Default::default();
        let (space, finder) = (Arc::clone(space), readers.pop());
        let mut restoring = Self { space, stored, started, ahead, until, is_amid, finder, finding, found, is_awaited };
        readers.into_iter().for_each(|reader| restoring.read_ahead(reader));
        Ok(restoring)
    }

    fn read_ahead(&mut self, mut reader: StateReader) {
        let stored = Arc::clone(&self.stored);
        self.ahead = Some(self.space.start(move || {
            let mut read: Vec<RestoredRows> = Vec::new();
            while read.len() < BATCHES_AHEAD.1
                && (read.len() < BATCHES_AHEAD.0 || read.last().is_none_or(|rows| rows.completes.is_none()))
                && let Some(rows) = reader.next()
            {
                read.push(rows.map_err(|error| stored.blame(error))?);
            }
            Ok((reader, read))
        }));
    }

    /// What either reader has read meanwhile.
    pub(super) fn take(&mut self) -> Result<Vec<RestoredRows>> {
        self.is_awaited = false;
        let mut all = Vec::new();
        if let Some((finder, read)) = Job::take_if_done(&mut self.finding)? {
            (self.finder, all) = (Some(finder), read);
        }
        let Some((reader, read)) = Job::take_if_done(&mut self.ahead)? else { return Ok(all) };
        let completes = read.last().map_or(Some(u64::MAX), |rows| rows.completes);
        if completes == Some(u64::MAX) {
            let (uid, elapsed_ms) = (&self.stored.uid, self.started.elapsed().as_millis() as u64);
            info!(uid, elapsed_ms, "state restored while rows went on");
        } else {
            self.read_ahead(reader);
        }
        for rows in read {
            let (first, last) = (rows.hashes().first().copied(), rows.hashes().last().copied());
            let found: Vec<u64> = self.found.range(first.unwrap_or(0)..=last.unwrap_or(0)).copied().collect();
            all.extend(if found.is_empty() {
                Some(rows)
            } else {
                rows.only(|hash| found.binary_search(&hash).is_err())?
            });
        }
        self.is_amid = completes.is_none();
        if let Some(until) = completes {
            self.until = Some(until);
            self.found = self.found.split_off(&until);
        }
        Ok(all)
    }

    /// Whether some key has come in part.
    pub(super) fn is_amid(&self) -> bool {
        self.is_amid
    }

    pub(super) fn is_done(&self) -> bool {
        self.ahead.is_none() && self.finding.is_none()
    }

    /// The keys of how many of the first of these hashes have come. If none, some are looked up.
    pub(super) fn fetch(&mut self, hashes: &[u64]) -> usize {
        let Some(mut finder) = self.finder.take() else { return 0 };
        let is_missing = |hash: &u64| Some(*hash) > self.until && !self.found.contains(hash);
        let ready = hashes.iter().position(is_missing).unwrap_or(hashes.len());
        if ready > 0 {
            self.finder = Some(finder);
            return ready;
        }
        // The first result waits for one key alone.
        let count = KEYS_AT_ONCE.min(1 + self.found.len());
        let wanted: BTreeSet<u64> = hashes.iter().copied().filter(is_missing).take(count).collect();
        self.found.extend(&wanted);
        let stored = Arc::clone(&self.stored);
        self.finding = Some(self.space.start(move || {
            let mut read = Vec::new();
            for hash in wanted {
                finder.seek(hash);
                read.extend(finder.by_ref().collect::<Result<Vec<_>>>().map_err(|error| stored.blame(error))?);
            }
            Ok((finder, read))
        }));
        0
    }

    /// Nothing goes on before one of the readers has answered.
    pub(super) fn wait(&mut self) {
        self.is_awaited = true;
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut jobs = self.ahead.iter_mut().chain(&mut self.finding).peekable();
        let goes_on = !self.is_awaited || jobs.peek().is_none() || jobs.any(|job| job.poll(cx).is_ready());
        if goes_on { Poll::Ready(()) } else { Poll::Pending }
    }
}
