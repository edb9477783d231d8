//! Local copies of checkpoint files on the machine that wrote them. A subtask that restarts on that machine does not
//! have to fetch its state from snapshot storage.
//!
//! Correctness never depends on a copy. A copy that cannot be written is discarded, and a missing copy is read from the
//! snapshot instead. If any copy turns out to be damaged, all files are read from the snapshot.
//!
//! The machine keeps the files that it wrote for the latest completed checkpoint of each job, and for the checkpoint in
//! progress. All other copies are deleted, and all copies are deleted at startup.
//!
//! ```text
//! ROOT/N/lock                      held by the process that owns these copies
//! ROOT/N/JOB/CHECKPOINT/FILE       same layout as the checkpoint directory
//! ROOT/N/JOB/shared/FILE
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use weir_types::ids::{BarrierId, JobId};
use weir_types::snapshot::{SHARED_PREFIX, SnapshotKind, SubtaskSnapshot};
use weir_types::{Error, Result};

use crate::snapshot::store::{
    Created, LocalDirectory, NewFile, SHARED_DIRECTORY, SnapshotStore, StoredFile, open_store,
};

const LOCK: &str = "lock";
/// How long a job's copies are kept after it last ran in this process. By then it has ended or moved elsewhere.
const IDLE_MAX: Duration = Duration::from_secs(10 * 60);

/// The local copies of checkpoint files that one process owns.
#[derive(Debug, Default)]
pub struct LocalCopies {
    /// The directory for copies, or `None` if copying is disabled.
    root: Option<Root>,
    jobs: Mutex<BTreeMap<String, Job>>,
    read: Read,
    damaged: AtomicU64,
}

#[derive(Debug)]
struct Root {
    directory: PathBuf,
    bytes_max: u64,
    /// The lock file, which keeps other processes from claiming the directory while it is open.
    lock: File,
}

impl Drop for Root {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being started shares it until `exec`.
        let _released_on_close = self.lock.unlock();
    }
}

/// The copies of one job. Files are identified by their paths relative to the job's directory.
#[derive(Debug, Default)]
struct Job {
    files: BTreeMap<PathBuf, Copied>,
    /// The files of each checkpoint that local subtasks have acknowledged.
    needed: BTreeMap<BarrierId, BTreeSet<PathBuf>>,
    /// When the job stopped running in this process, or `None` while it runs.
    idle_since: Option<Instant>,
}

/// A predicate that returns whether a copy can be deleted.
type IsNeedless = Box<dyn Fn(&PathBuf, &Copied) -> bool>;

#[derive(Clone, Copy, Debug)]
struct Copied {
    /// The checkpoint that the file was written for.
    at: BarrierId,
    bytes: u64,
}

/// The bytes of state that were read from local copies and from snapshot storage.
#[derive(Debug, Default)]
struct Read {
    here: AtomicU64,
    store: AtomicU64,
}

/// Statistics of the local copies since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyCounts {
    /// The current total size of the copies.
    pub kept_bytes: u64,
    /// The bytes of state that were read from local copies.
    pub read_here_bytes: u64,
    /// The bytes of state that were read from snapshot storage.
    pub read_store_bytes: u64,
    /// The number of reads that fell back to snapshot storage because a copy was damaged.
    pub damaged: u64,
}

/// The location of the local copies of one snapshot.
#[derive(Clone, Debug)]
struct CopyLocation {
    job: String,
    /// The job's local directory.
    directory: PathBuf,
    snapshot: String,
}

impl CopyLocation {
    fn path(&self, file: &str) -> PathBuf {
        below(&self.snapshot, file)
    }
}

/// Returns a file's path relative to the job's directory.
fn below(snapshot: &str, file: &str) -> PathBuf {
    match file.strip_prefix(SHARED_PREFIX) {
        Some(shared) => Path::new(SHARED_DIRECTORY).join(shared),
        None => Path::new(snapshot).join(file),
    }
}

impl LocalCopies {
    /// Returns an instance with copying disabled.
    pub fn none() -> Arc<Self> {
        Arc::default()
    }

    /// Keeps copies under `root`, which several processes may share, and deletes the copies of processes that have
    /// exited. No new file is copied while the copies take `bytes_max` or more.
    ///
    /// # Errors
    /// `IO`.
    pub fn open(root: &Path, bytes_max: u64) -> Result<Arc<Self>> {
        let (directory, lock) = claim(root)
            .map_err(|error| Error::io(format!("cannot keep copies of state in {}", root.display()), &error))?;
        Ok(Arc::new(Self { root: Some(Root { directory, bytes_max, lock }), ..Self::default() }))
    }

    /// Returns whether copying is enabled.
    pub fn is_on(&self) -> bool {
        self.root.is_some()
    }

    /// Wraps the store of a checkpoint directory so that the files written to it are also copied locally.
    pub fn keeping(
        self: &Arc<Self>,
        directory: &str,
        at: BarrierId,
        store: Box<dyn SnapshotStore>,
    ) -> Box<dyn SnapshotStore> {
        let Some(place) = self.place(directory) else { return store };
        let role = Role::Keeps { copies: Arc::clone(self), at, from: plain(directory).to_owned() };
        Box::new(Beside { store, place, role })
    }

    /// Calls `read` on the snapshot in `directory`, using local copies where they exist. If that fails after a copy was
    /// read, retries without copies.
    ///
    /// # Errors
    /// The error that `read` returns for the snapshot's own files.
    pub fn read<T>(&self, directory: &str, mut read: impl FnMut(&dyn SnapshotStore) -> Result<T>) -> Result<T> {
        let Some(place) = self.place(directory) else { return read(open_store(directory)?.as_ref()) };
        let job = place.job.clone();
        let bytes = Arc::new(Read::default());
        let prefers = Role::Prefers { bytes: Arc::clone(&bytes) };
        let mut found = read(&Beside { store: open_store(directory)?, place: place.clone(), role: prefers });
        if found.is_err() && bytes.here.load(Ordering::Relaxed) > 0 {
            // A damaged copy says nothing about the snapshot itself, so discard the copies and retry.
            self.damaged.fetch_add(1, Ordering::Relaxed);
            self.forget(&job);
            found = read(&Beside {
                store: open_store(directory)?,
                place,
                role: Role::Counts { bytes: Arc::clone(&bytes) },
            });
        }
        self.read.here.fetch_add(bytes.here.load(Ordering::Relaxed), Ordering::Relaxed);
        self.read.store.fetch_add(bytes.store.load(Ordering::Relaxed), Ordering::Relaxed);
        found
    }

    /// Records that a subtask's part of a snapshot is durable. Its files are needed if the snapshot completes.
    pub fn acknowledged(&self, part: &SubtaskSnapshot) {
        let mut jobs = self.lock();
        let Some(job) = jobs.get_mut(part.subtask.job.as_str()) else { return };
        let files = part.operators.iter().flat_map(|operator| &operator.files);
        let here: Vec<PathBuf> = files.map(|file| below(part.snapshot.as_str(), file.object_path())).collect();
        let here = here.into_iter().filter(|path| job.files.contains_key(path));
        // Savepoints are never copied. A checkpoint is recorded even if it has no copies, so that older ones get
        // deleted.
        if part.snapshot.as_str().starts_with(SnapshotKind::Checkpoint.prefix()) {
            job.needed.entry(part.barrier).or_default().extend(here);
        }
    }

    /// Deletes the copies that are no longer needed after a snapshot has completed or aborted. Performs blocking I/O.
    pub fn ended(&self, job: &JobId, barrier: BarrierId, completed: bool) {
        let mut jobs = self.lock();
        let Some(of_job) = jobs.get_mut(job.as_str()) else { return };
        let is_needless: IsNeedless = if completed {
            let Some(needed) = of_job.needed.get(&barrier).cloned() else { return };
            of_job.needed.retain(|at, _| *at >= barrier);
            Box::new(move |path, copied| copied.at <= barrier && !needed.contains(path))
        } else {
            of_job.needed.remove(&barrier);
            Box::new(move |_, copied| copied.at == barrier)
        };
        let needless: Vec<PathBuf> =
            of_job.files.extract_if(.., |path, copied| is_needless(path, copied)).map(|(path, _)| path).collect();
        drop(jobs);
        self.remove(job.as_str(), &needless);
    }

    /// Records which jobs run in this process. Returns whether [`LocalCopies::remove_idle`] has copies to delete.
    pub fn note_running(&self, runs: impl Fn(&str) -> bool) -> bool {
        let mut jobs = self.lock();
        for (id, job) in jobs.iter_mut() {
            job.idle_since = if runs(id) { None } else { job.idle_since.or_else(|| Some(Instant::now())) };
        }
        jobs.values().any(Job::is_idle)
    }

    /// Deletes the copies of jobs that have not run in this process for `IDLE_MAX`. Performs blocking I/O.
    pub fn remove_idle(&self) {
        let idle: Vec<String> = self.lock().iter().filter(|(_, job)| job.is_idle()).map(|(id, _)| id.clone()).collect();
        idle.iter().for_each(|job| self.forget(job));
    }

    /// Returns the statistics of the local copies.
    pub fn counts(&self) -> CopyCounts {
        CopyCounts {
            kept_bytes: kept_bytes(&self.lock()),
            read_here_bytes: self.read.here.load(Ordering::Relaxed),
            read_store_bytes: self.read.store.load(Ordering::Relaxed),
            damaged: self.damaged.load(Ordering::Relaxed),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Job>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the local location for a snapshot directory, whose path ends in `JOB/SNAPSHOT`.
    fn place(&self, directory: &str) -> Option<CopyLocation> {
        let root = self.root.as_ref()?;
        let path = Path::new(plain(directory));
        let job = path.parent()?.file_name()?.to_str()?;
        let snapshot = path.file_name()?.to_str()?;
        Some(CopyLocation { job: job.to_owned(), directory: root.directory.join(job), snapshot: snapshot.to_owned() })
    }

    /// Starts copying a file. Returns `None` if the size limit is reached or the copy cannot be created.
    fn begin(self: &Arc<Self>, place: &CopyLocation, file: &str, at: BarrierId, from: &str) -> Option<Twin> {
        let path = place.path(file);
        let to = place.directory.join(&path);
        if kept_bytes(&self.lock()) >= self.root.as_ref()?.bytes_max {
            return None;
        }
        // Do not hold the lock during disk I/O, which can be slow and would delay heartbeats.
        let from = Path::new(from).join(file);
        let parent = to.parent()?;
        fs::create_dir_all(parent).ok()?;
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev());
        let how = match (device(&from), device(parent)) {
            (Ok(there), Ok(here)) if there == here => How::Link(from),
            _ => How::Bytes(File::create(&to).ok()?),
        };
        self.lock().entry(place.job.clone()).or_default().files.insert(path.clone(), Copied { at, bytes: 0 });
        Some(Twin { copies: Arc::clone(self), job: place.job.clone(), path, to, how, bytes: 0, is_whole: false })
    }

    /// Deletes all copies of a job.
    fn forget(&self, job: &str) {
        let files = self.lock().remove(job).map(|job| job.files).unwrap_or_default();
        self.remove(job, &files.into_keys().collect::<Vec<_>>());
    }

    fn remove(&self, job: &str, files: &[PathBuf]) {
        let Some(root) = &self.root else { return };
        let directory = root.directory.join(job);
        for file in files {
            // Ignore errors: a leftover file is deleted at the next startup, and only empty directories can be removed.
            let _gone = fs::remove_file(directory.join(file));
            let _not_empty = file.parent().map(|parent| fs::remove_dir(directory.join(parent)));
        }
        let _not_empty = fs::remove_dir(&directory);
    }
}

impl Job {
    fn is_idle(&self) -> bool {
        self.idle_since.is_some_and(|since| since.elapsed() >= IDLE_MAX)
    }
}

fn kept_bytes(jobs: &BTreeMap<String, Job>) -> u64 {
    jobs.values().flat_map(|job| job.files.values()).map(|copied| copied.bytes).sum()
}

fn plain(directory: &str) -> &str {
    directory.strip_prefix("file://").unwrap_or(directory)
}

/// Locks the first unclaimed subdirectory of `root`, and clears it and all other unclaimed ones.
fn claim(root: &Path) -> io::Result<(PathBuf, File)> {
    let mut claimed = None;
    for number in 0_u32.. {
        let directory = root.join(number.to_string());
        if claimed.is_some() && !directory.is_dir() {
            break;
        }
        fs::create_dir_all(&directory)?;
        let lock = File::create(directory.join(LOCK))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => continue,
            Err(TryLockError::Error(error)) => return Err(error),
            Ok(()) => {}
        }
        for left in fs::read_dir(&directory)? {
            let left = left?;
            if left.file_type()?.is_dir() {
                fs::remove_dir_all(left.path())?;
            }
        }
        claimed = claimed.or(Some((directory, lock)));
    }
    claimed.ok_or_else(|| io::Error::other("too many processes"))
}

/// The local copy of a file that is being written. It is deleted if it is dropped before it is complete.
struct Twin {
    copies: Arc<LocalCopies>,
    job: String,
    path: PathBuf,
    to: PathBuf,
    how: How,
    bytes: u64,
    is_whole: bool,
}

enum How {
    /// The original is on the same file system, so a hard link is enough.
    Link(PathBuf),
    Bytes(File),
}

impl Twin {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        match &mut self.how {
            How::Link(_) => Ok(()),
            How::Bytes(file) => file.write_all(bytes),
        }
    }

    /// Completes the copy. It is not synced, because it does not have to survive a crash of the machine.
    fn finish(mut self) {
        let linked = match &self.how {
            How::Link(from) => fs::hard_link(from, &self.to),
            How::Bytes(_) => Ok(()),
        };
        if linked.is_ok()
            && let Some(copied) = self.copies.lock().get_mut(&self.job).and_then(|job| job.files.get_mut(&self.path))
        {
            copied.bytes = self.bytes;
            self.is_whole = true;
        }
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        if !self.is_whole {
            if let Some(job) = self.copies.lock().get_mut(&self.job) {
                job.files.remove(&self.path);
            }
            let _gone = fs::remove_file(&self.to);
        }
    }
}

/// A snapshot store combined with its local copies.
struct Beside {
    store: Box<dyn SnapshotStore>,
    place: CopyLocation,
    role: Role,
}

enum Role {
    /// Copy every written file. `from` is the path of the store's directory.
    Keeps { copies: Arc<LocalCopies>, at: BarrierId, from: String },
    /// Read from local copies where they exist.
    Prefers { bytes: Arc<Read> },
    /// Read only from the store, and count the bytes.
    Counts { bytes: Arc<Read> },
}

impl SnapshotStore for Beside {
    fn describe(&self, file: &str) -> String {
        self.store.describe(file)
    }

    fn prepare(&self) -> Result<()> {
        self.store.prepare()
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        let new = self.store.create(file)?;
        let Role::Keeps { copies, at, from } = &self.role else { return Ok(new) };
        Ok(Box::new(Doubled { file: new, copy: copies.begin(&self.place, file, *at, from) }))
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        self.store.publish(file, bytes)
    }

    fn flush(&self) -> Result<()> {
        self.store.flush()
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        let reads_copy =
            matches!(self.role, Role::Prefers { .. }) && self.place.directory.join(self.place.path(file)).exists();
        if !reads_copy {
            self.store.prefetch(file, range);
        }
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        let bytes = match &self.role {
            Role::Keeps { .. } => return self.store.open(file),
            Role::Counts { bytes } => bytes,
            Role::Prefers { bytes } => {
                let here = LocalDirectory::new(self.place.directory.join(&self.place.snapshot));
                if let Ok(file) = here.open(file) {
                    return Ok(Box::new(Counted { file, bytes: Arc::clone(bytes), is_here: true }));
                }
                bytes
            }
        };
        Ok(Box::new(Counted { file: self.store.open(file)?, bytes: Arc::clone(bytes), is_here: false }))
    }

    fn list(&self) -> Result<Vec<String>> {
        self.store.list()
    }

    fn delete(&self, file: &str) -> Result<()> {
        self.store.delete(file)
    }

    fn delete_directory(&self) -> Result<bool> {
        self.store.delete_directory()
    }
}

/// A file that is written together with its local copy. The copy is abandoned at its first error.
struct Doubled {
    file: Box<dyn NewFile>,
    copy: Option<Twin>,
}

impl Write for Doubled {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        if self.copy.as_mut().is_some_and(|copy| copy.write(&bytes[..written]).is_err()) {
            self.copy = None;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for Doubled {
    fn finish(self: Box<Self>) -> Result<()> {
        let Self { file, copy } = *self;
        file.finish()?;
        if let Some(copy) = copy {
            copy.finish();
        }
        Ok(())
    }
}

/// A file whose bytes are counted as they are read.
struct Counted {
    file: Box<dyn StoredFile>,
    bytes: Arc<Read>,
    is_here: bool,
}

impl StoredFile for Counted {
    fn len(&self) -> Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        let count = if self.is_here { &self.bytes.here } else { &self.bytes.store };
        count.fetch_add(bytes as u64, Ordering::Relaxed);
        self.file.read(offset, bytes)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.file.prefetch(range);
    }
}

#[cfg(test)]
mod tests;
