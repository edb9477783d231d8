//! The directory with the local copies of tables.
//!
//! ```text
//! runs/NAME           a run, named after the state file that it copies, or after the run that it indexes
//! versions/POSITION   the names of a version's runs, one per line
//! temporary/          unfinished runs, and the files of queries
//! ```
//!
//! The directory is a cache: if it is lost, only the positions of replaced versions are lost with it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tempfile::NamedTempFile;
use weir_sorted_runs::{Cache, Entry, Run, RunOptions, Sorter};
use weir_types::{Error, Result};

use super::hashed_runs::HashedRun;
use super::index::Derivation;
use super::layers::{Layer, Layers, RunKind};
use super::version::{Digest, TableVersion, position_of};

/// The disk space that copies leave free, because the JobManager's log is on the same file system.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// How long a run is kept before a version refers to it. A load that has failed halfway reuses its runs.
const UNUSED_RUN_LIFETIME: Duration = Duration::from_secs(60);
/// The number of runs whose files are open at the same time.
const OPEN_FILES_MAX: usize = 256;
/// The parts of the process's memory that the page cache and one sort take.
const CACHE_SHARE: u64 = 16;
const SORT_SHARE: u64 = 64;
/// The number of bytes that are sorted between two checks of the free space.
const SPACE_CHECK_BYTES: usize = 4 << 20;

/// The receiver of the entries of a new run.
pub(super) type EntrySink<'a> = &'a mut dyn FnMut(Entry<'_>) -> Result<()>;

/// The local copies. All methods block.
#[derive(Debug)]
pub(crate) struct RunStore {
    directory: PathBuf,
    _lock: File,
    files: Mutex<Files>,
    cache: Arc<Cache>,
    sort_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Files {
    runs: HashMap<Digest, RunFile>,
    versions: HashMap<Digest, VersionFile>,
}

impl Files {
    /// Returns the size of the runs that only replaced versions need.
    fn history_bytes(&self) -> u64 {
        let closed = self.runs.values().filter(|file| file.unused_since.is_none() && file.open.strong_count() == 0);
        closed.map(|file| file.bytes).sum()
    }
}

#[derive(Debug)]
struct RunFile {
    bytes: u64,
    open: Weak<Run>,
    /// When the file was written, as long as no version has referred to it.
    unused_since: Option<Instant>,
}

#[derive(Debug)]
struct VersionFile {
    runs: Vec<Digest>,
    /// When the version was last known to be in use.
    used_at: Instant,
}

/// The file of a new run, which fails instead of filling the disk.
struct GuardedFile<'a> {
    store: &'a RunStore,
    file: &'a File,
}

impl Write for GuardedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.store.ensure_free_space()?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl RunStore {
    /// Opens the directory, after the previous server has released it. `memory_bytes` is the limit of the process.
    pub(crate) fn open(directory: &Path, memory_bytes: u64) -> Result<Self> {
        Self::read(directory, memory_bytes)
            .map_err(|error| Error::io(format!("could not open {}", directory.display()), &error))
    }

    fn read(directory: &Path, memory_bytes: u64) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.lock()?;
        let _absent = std::fs::remove_dir_all(directory.join("temporary"));
        let list = |name: &str| -> io::Result<Vec<(Digest, PathBuf)>> {
            std::fs::create_dir_all(directory.join(name))?;
            let entries = std::fs::read_dir(directory.join(name))?.flatten();
            Ok(entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect())
        };
        list("temporary")?;
        let now = Instant::now();
        let mut files = Files::default();
        for (name, path) in list("runs")? {
            files
                .runs
                .insert(name, RunFile { bytes: path.metadata()?.len(), open: Weak::new(), unused_since: Some(now) });
        }
        for (position, path) in list("versions")? {
            // A damaged list yields another position, so it is never mistaken for the version.
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let runs: Vec<Digest> = text.lines().filter_map(|name| name.parse().ok()).collect();
            for name in &runs {
                files.runs.entry(*name).and_modify(|file| file.unused_since = None);
            }
            files.versions.insert(position, VersionFile { runs, used_at: now });
        }
        Ok(Self {
            directory: directory.to_owned(),
            _lock: lock,
            files: Mutex::new(files),
            cache: Cache::new((memory_bytes / CACHE_SHARE) as usize, OPEN_FILES_MAX),
            sort_bytes_max: (memory_bytes / SORT_SHARE) as usize,
        })
    }

    /// Returns the directory for files that need not outlive the process.
    pub(crate) fn temporary_directory(&self) -> PathBuf {
        self.directory.join("temporary")
    }

    /// Returns a run, unless it is missing, damaged or in another format.
    pub(super) fn open_run(&self, name: Digest) -> Option<Arc<Run>> {
        let mut files = self.files.lock();
        let file = files.runs.get_mut(&name)?;
        if let Some(run) = file.open.upgrade().filter(|run| !run.is_damaged()) {
            return Some(run);
        }
        let run = Run::open(&self.path("runs", name), &self.cache).ok().filter(|run| RunKind::of(run).is_some());
        let run = Arc::new(run?);
        file.open = Arc::downgrade(&run);
        Some(run)
    }

    /// Writes a run from the entries that `produce` passes on in any order.
    pub(super) fn write_run(
        &self,
        name: Digest,
        kind: RunKind,
        produce: impl FnOnce(EntrySink<'_>) -> Result<()>,
    ) -> Result<Arc<Run>> {
        let mut sorter = Sorter::new(&self.temporary_directory(), self.sort_bytes_max, &self.cache);
        let mut unchecked_bytes = 0;
        let mut push = |entry: Entry<'_>| {
            unchecked_bytes += entry.key.len() + entry.value.len();
            if unchecked_bytes >= SPACE_CHECK_BYTES {
                unchecked_bytes = 0;
                self.ensure_free_space()?;
            }
            sorter.push(entry)
        };
        produce(&mut |entry| push(entry).map_err(|error| write_error(&error)))?;
        self.publish_run(name, kind, sorter).map_err(|error| write_error(&error))
    }

    fn publish_run(&self, name: Digest, kind: RunKind, sorter: Sorter) -> io::Result<Arc<Run>> {
        let temporary = NamedTempFile::new_in(self.temporary_directory())?;
        let options = RunOptions { tag: kind as u32, has_filter: kind != RunKind::Index };
        sorter.finish(GuardedFile { store: self, file: temporary.as_file() }, options)?;
        let mut files = self.files.lock();
        // Another thread may have written the same run, whose readers still need its file.
        if let Some(run) = files.runs.get(&name).and_then(|file| file.open.upgrade()).filter(|run| !run.is_damaged()) {
            return Ok(run);
        }
        let path = self.path("runs", name);
        temporary.persist(&path)?;
        let run = Arc::new(Run::open(&path, &self.cache)?);
        let file = RunFile { bytes: run.size_bytes(), open: Arc::downgrade(&run), unused_since: Some(Instant::now()) };
        files.runs.insert(name, file);
        Ok(run)
    }

    /// Checks that a copy may continue, after deleting as much of the oldest history as that requires.
    fn ensure_free_space(&self) -> io::Result<()> {
        while self.free_bytes()? < FREE_BYTES_MIN {
            let mut files = self.files.lock();
            let history_bytes = files.history_bytes();
            if history_bytes == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let is_open = |name| files.runs.get(name).is_some_and(|file| file.open.strong_count() > 0);
            let in_use = files.versions.iter().filter(|(_, version)| version.runs.iter().all(is_open));
            let in_use = in_use.map(|(position, _)| *position).collect();
            self.prune(&mut files, &in_use, Duration::MAX, history_bytes / 2);
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let space = rustix::fs::statvfs(&self.directory)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Retains a version for the subscribers that may resume from it.
    pub(super) fn record(&self, version: &TableVersion) -> Result<()> {
        let runs: Vec<Digest> = version.layers.all.iter().map(|layer| layer.name).collect();
        let mut files = self.files.lock();
        if files.versions.get(&version.position).is_none_or(|known| known.runs != runs) {
            let text: String = runs.iter().map(|name| name.to_string() + "\n").collect();
            std::fs::write(self.path("versions", version.position), text).map_err(|error| write_error(&error))?;
        }
        for name in &runs {
            files.runs.entry(*name).and_modify(|file| file.unused_since = None);
        }
        files.versions.insert(version.position, VersionFile { runs, used_at: Instant::now() });
        Ok(())
    }

    /// Returns an earlier version of the table that `current` belongs to, if it is still retained.
    pub(crate) fn version_at(&self, namespace: &str, current: &TableVersion, position: Digest) -> Option<TableVersion> {
        let names = self.files.lock().versions.get(&position)?.runs.clone();
        // The position of another table's version must not reveal that table's rows.
        if position_of(namespace, &current.definition, &current.layers.codec, names.iter().copied()) != position {
            return None;
        }
        let converted = |name| {
            let old = HashedRun::open(&self.path("runs", name))?;
            self.write_run(name, old.kind, |push| old.convert(&current.layers.codec, push)).ok()
        };
        // Opening a run deletes a file in any other format, so the conversion comes first.
        let layer = |name| Some(Layer { name, run: converted(name).or_else(|| self.open_run(name))? });
        let layers = names.into_iter().map(layer).collect::<Option<_>>()?;
        let layers = Layers::new(Arc::clone(&current.layers.codec), layers);
        let mut version = TableVersion::new(namespace, current.definition.clone(), layers);
        if version.layers.has_erasures() {
            let is_shared = |layer: &Layer| current.layers.contains(layer.name);
            version.keys_by_hash = Derivation::Hash.runs(self, &version.layers, is_shared).ok()?;
        }
        Some(version)
    }

    /// Deletes the versions that were replaced more than `lifetime` ago or exceed `bytes_max`, and then unused runs.
    /// The history also takes at most half of the space that it could use.
    pub(crate) fn collect_garbage(&self, current: &BTreeSet<Digest>, lifetime: Duration, bytes_max: u64) {
        let mut files = self.files.lock();
        let usable =
            self.free_bytes().unwrap_or(u64::MAX).saturating_add(files.history_bytes()).saturating_sub(FREE_BYTES_MIN);
        self.prune(&mut files, current, lifetime, bytes_max.min(usable / 2));
    }

    fn prune(&self, files: &mut Files, current: &BTreeSet<Digest>, lifetime: Duration, bytes_max: u64) {
        let now = Instant::now();
        let Files { runs, versions } = files;
        let mut newest_first: Vec<_> = versions.iter_mut().collect();
        newest_first
            .iter_mut()
            .filter(|(position, _)| current.contains(position))
            .for_each(|(_, version)| version.used_at = now);
        newest_first.sort_unstable_by_key(|(position, version)| (!current.contains(position), now - version.used_at));
        let mut needed = HashSet::new();
        let mut expired = Vec::new();
        let mut history_bytes = 0;
        for (position, version) in newest_first {
            if !current.contains(position) {
                let own = version.runs.iter().filter(|name| !needed.contains(*name));
                let own_bytes: u64 = own.filter_map(|name| runs.get(name)).map(|file| file.bytes).sum();
                if now - version.used_at > lifetime || history_bytes + own_bytes > bytes_max {
                    expired.push(*position);
                    continue;
                }
                history_bytes += own_bytes;
            }
            needed.extend(version.runs.iter().copied());
        }
        for position in expired {
            versions.remove(&position);
            let _absent = std::fs::remove_file(self.path("versions", position));
        }
        let is_garbage = |name: &Digest, file: &mut RunFile| {
            let is_new = file.unused_since.is_some_and(|since| now - since < UNUSED_RUN_LIFETIME);
            !needed.contains(name) && !is_new && file.open.strong_count() == 0
        };
        for (name, _) in runs.extract_if(is_garbage) {
            let _absent = std::fs::remove_file(self.path("runs", name));
        }
    }

    fn path(&self, kind: &str, name: Digest) -> PathBuf {
        self.directory.join(kind).join(name.to_string())
    }
}

fn write_error(error: &io::Error) -> Error {
    Error::io("could not store the local copy of a materialized table", error)
        .with_hint("The JobManager's data directory needs space for all materialized tables and their indexes.")
}
