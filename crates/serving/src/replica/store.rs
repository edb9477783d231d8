//! The directory with the local copies of tables.
//!
//! ```text
//! runs/NAME           a run, named after the state file that it copies
//! versions/POSITION   the names of a version's runs, one per line
//! temporary/          unfinished runs, and the files of queries
//! ```
//!
//! The directory is a cache: if it is lost, only the positions of replaced versions are lost with it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use weir_proto::convert::graph::decode_graph;
use weir_state::FileReader;
use weir_state::manifest::{Manifest, read_manifest};
use weir_state::store::SnapshotStore;
use weir_types::materialized::{MaterializedTable, TableSnapshot};
use weir_types::snapshot::{SHARED_PREFIX, StateFile};
use weir_types::{Code, Error, Result};

use super::codec::RowCodec;
use super::run::{Run, RunKind, RunWriter};
use super::version::{Digest, TableVersion};

/// The disk space that copies leave free, because the JobManager's log is on the same file system.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// How long a run is kept before a version refers to it. A load that has failed halfway reuses its runs.
const UNUSED_RUN_LIFETIME: Duration = Duration::from_secs(60);

/// The versions of the tables in one snapshot, by name.
pub(crate) type Versions = BTreeMap<String, Arc<TableVersion>>;

/// The local copies. All methods block.
#[derive(Debug)]
pub(crate) struct RunStore {
    directory: PathBuf,
    _lock: File,
    files: Mutex<Files>,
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

/// A table whose missing runs are about to be copied.
struct Load {
    definition: MaterializedTable,
    codec: Arc<RowCodec>,
    runs: Vec<(Digest, RunOrigin)>,
}

enum RunOrigin {
    Copied(Arc<Run>),
    Missing(Box<(FileReader, StateFile)>),
}

impl RunStore {
    /// Opens the directory, after the previous server has released it.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        Self::read(directory).map_err(|error| Error::io(format!("could not open {}", directory.display()), &error))
    }

    fn read(directory: &Path) -> io::Result<Self> {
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
        Ok(Self { directory: directory.to_owned(), _lock: lock, files: Mutex::new(files) })
    }

    /// Returns the directory for files that need not outlive the process.
    pub(crate) fn temporary_directory(&self) -> PathBuf {
        self.directory.join("temporary")
    }

    /// Copies the tables of a snapshot, or `only` one of them. Only state files that have no run yet are read.
    pub(crate) fn load(&self, namespace: &str, snapshot: &TableSnapshot, only: Option<&str>) -> Result<Versions> {
        let source = weir_state::open_store(&snapshot.directory)?;
        let manifest = read_manifest(source.as_ref())?;
        if snapshot.id.as_ref().is_some_and(|id| *id != manifest.snapshot) {
            return Err(Error::new(Code::Corrupt, format!("{} contains another snapshot", snapshot.directory)));
        }
        let mut tables = tables_of(&manifest)?;
        tables.retain(|table| only.is_none_or(|name| table.name == name));
        // Open all files first, because the next checkpoint may delete them.
        let loads = tables.into_iter().map(|table| self.prepare(source.as_ref(), &manifest, table));
        let loads = loads.collect::<Result<Vec<_>>>()?;
        let mut versions = Versions::new();
        for Load { definition, codec, runs } in loads {
            let run = |(name, origin)| match origin {
                RunOrigin::Copied(run) => Ok((name, run)),
                RunOrigin::Missing(file) => Ok((name, self.copy(name, &file.0, &file.1, &codec)?)),
            };
            let runs = runs.into_iter().map(run).collect::<Result<_>>()?;
            let version = TableVersion::new(namespace, definition, codec, runs);
            self.record(&version).map_err(|error| write_error(&error))?;
            versions.insert(version.definition.name.clone(), Arc::new(version));
        }
        Ok(versions)
    }

    fn prepare(&self, source: &dyn SnapshotStore, manifest: &Manifest, definition: MaterializedTable) -> Result<Load> {
        let codec = Arc::new(RowCodec::new(&definition)?);
        let parts = manifest.operators.iter().filter(|part| part.uid == definition.state_uid);
        let files = parts.flat_map(|part| &part.files).filter(|file| file.table == codec.state_table());
        let run = |file: &StateFile| {
            // The name of a shared file includes the snapshot that wrote it.
            let writer = if file.path.starts_with(SHARED_PREFIX) { "" } else { manifest.snapshot.as_str() };
            let content = format!("{} {} {}", file.bytes, file.crc32c, codec.fingerprint);
            let name = Digest::of([manifest.job.as_str(), writer, &file.path, &content]);
            let origin = match self.open_run(name) {
                Some(run) => RunOrigin::Copied(run),
                None => RunOrigin::Missing(Box::new((FileReader::open(source, file)?, file.clone()))),
            };
            Ok((name, origin))
        };
        let runs = files.map(run).collect::<Result<_>>()?;
        Ok(Load { definition, codec, runs })
    }

    fn open_run(&self, name: Digest) -> Option<Arc<Run>> {
        let mut files = self.files.lock();
        let file = files.runs.get_mut(&name)?;
        if let Some(run) = file.open.upgrade().filter(|run| !run.is_damaged()) {
            return Some(run);
        }
        let run = Arc::new(Run::open(&self.path("runs", name)).ok()?);
        file.open = Arc::downgrade(&run);
        Some(run)
    }

    fn copy(&self, name: Digest, reader: &FileReader, file: &StateFile, codec: &RowCodec) -> Result<Arc<Run>> {
        let kind = match (file.deletes, reader.schema().fields().len()) {
            (false, _) => RunKind::Rows,
            (true, 1) => RunKind::ErasedHashes,
            (true, _) => RunKind::Tombstones,
        };
        let temporary =
            tempfile::NamedTempFile::new_in(self.temporary_directory()).map_err(|error| write_error(&error))?;
        let mut writer = RunWriter::new(temporary.as_file(), kind, file.rows);
        for block in 0..reader.blocks().len() {
            self.ensure_free_space().map_err(|error| write_error(&error))?;
            codec.copy(&reader.read(block)?, kind, &mut writer)?;
        }
        writer.finish().map_err(|error| write_error(&error))?;
        let publish = || -> io::Result<Arc<Run>> {
            let path = self.path("runs", name);
            let mut files = self.files.lock();
            let bytes = temporary.persist(&path)?.metadata()?.len();
            let run = Arc::new(Run::open(&path)?);
            files.runs.insert(name, RunFile { bytes, open: Arc::downgrade(&run), unused_since: Some(Instant::now()) });
            Ok(run)
        };
        publish().map_err(|error| write_error(&error))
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

    fn record(&self, version: &TableVersion) -> io::Result<()> {
        let runs: Vec<Digest> = version.runs.iter().map(|(name, _)| *name).collect();
        let mut files = self.files.lock();
        if files.versions.get(&version.position).is_none_or(|known| known.runs != runs) {
            let text: String = runs.iter().map(|name| name.to_string() + "\n").collect();
            std::fs::write(self.path("versions", version.position), text)?;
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
        let runs = names.into_iter().map(|name| Some((name, self.open_run(name)?))).collect::<Option<_>>()?;
        let version = TableVersion::new(namespace, current.definition.clone(), Arc::clone(&current.codec), runs);
        // The position of another table's version must not reveal that table's rows.
        (version.position == position).then_some(version)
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
        let mut needed = BTreeSet::new();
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

/// Returns the tables that the snapshot's job had when it took the snapshot.
fn tables_of(manifest: &Manifest) -> Result<Vec<MaterializedTable>> {
    let Some(plan) = &manifest.plan else { return Ok(Vec::new()) };
    let bytes = BASE64_STANDARD.decode(plan).map_err(|error| {
        Error::new(Code::Corrupt, format!("the plan of snapshot {} is damaged", manifest.snapshot))
            .with_detail(error.to_string())
    })?;
    Ok(MaterializedTable::all(&decode_graph(&bytes)?))
}

pub(super) fn write_error(error: &io::Error) -> Error {
    Error::io("could not store the local copy of a materialized table", error)
        .with_hint("The JobManager's data directory needs space for all materialized tables.")
}
