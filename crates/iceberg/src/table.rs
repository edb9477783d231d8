//! A table in its catalog, the state in which it was loaded, and the optimistic protocol by which it is changed.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use weir_connector_kinds::iceberg::{self as options, TableName};
use weir_storage::concurrently;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use crate::cache::Cache;
use crate::catalog::{self, Catalog, Commit, Outcome, StoredTable};
use crate::file_io::FileIo;
use crate::manifest::{self, Content, Entry, Manifest};
use crate::metadata::{Properties, Snapshot, TableMetadata, Update};
use crate::now_ms;

/// The number of times that a change is planned again because another writer was faster.
const CONFLICTS_MAX: u32 = 12;
/// The longest time for which issued credentials are used.
const CREDENTIALS_MS_MAX: i64 = 10 * 60_000;

/// The property of the tables that Weir has created.
pub(crate) const CREATED_KEY: &str = "weir.created";

static MANIFESTS: LazyLock<Cache<Vec<Arc<Entry>>>> = LazyLock::new(|| Cache::new(128 << 20));
static MANIFEST_LISTS: LazyLock<Cache<Vec<Manifest>>> = LazyLock::new(|| Cache::new(16 << 20));
/// The locks that keep the commits of one process from conflicting with each other.
static LOCKS: LazyLock<Mutex<HashMap<String, Weak<Mutex<()>>>>> = LazyLock::new(Mutex::default);

/// The address of a table that may or may not exist.
#[derive(Clone)]
pub struct TableHandle {
    pub(crate) catalog: Arc<dyn Catalog>,
    pub(crate) name: TableName,
    pub(crate) options: Arc<ConnectorSpec>,
}

/// A table as it was at one moment.
#[derive(Clone)]
pub struct Table {
    pub(crate) handle: TableHandle,
    pub(crate) metadata: Arc<TableMetadata>,
    pub(crate) metadata_location: String,
    pub(crate) io: FileIo,
}

/// The files of a snapshot.
#[derive(Default)]
pub(crate) struct LiveFiles {
    pub(crate) data: Vec<Arc<Entry>>,
    pub(crate) deletes: Vec<Arc<Entry>>,
}

/// A planned change of one table.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) updates: Vec<Update>,
    /// The files that only this change refers to.
    pub(crate) written: Vec<String>,
}

impl From<Vec<Update>> for Change {
    fn from(updates: Vec<Update>) -> Self {
        Self { updates, written: Vec::new() }
    }
}

impl TableHandle {
    /// Refers to the table that the options name. Their secrets must be resolved. This sends no request.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an option is invalid.
    pub fn new(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self { catalog: catalog::open(table)?, name: TableName::of(table)?, options: Arc::new(table.clone()) })
    }

    /// Returns the table's current state.
    ///
    /// # Errors
    /// `NOT_FOUND` if it does not exist, `MALFORMED_RECORD` or `UNSUPPORTED` for its metadata, or the error of the catalog.
    pub fn load(&self) -> Result<Table> {
        self.find()?.ok_or_else(|| {
            Error::not_found(format!("Iceberg table {} does not exist", self.name))
                .with_hint("SHOW TABLES lists the tables of a catalog's database. Names are case-sensitive.")
        })
    }

    /// Like [`TableHandle::load`], but returns `None` if the table does not exist.
    ///
    /// # Errors
    /// As for [`TableHandle::load`].
    pub fn find(&self) -> Result<Option<Table>> {
        let Some(StoredTable { metadata, metadata_location, settings }) = self.catalog.load(&self.name)? else {
            return Ok(None);
        };
        let scope = format!("{:x} {} {}", catalog::scope(&self.options), self.name, metadata.table_uuid);
        let handle = self.clone();
        let issued = Mutex::new(IssuedSettings::new(settings));
        let scope = xxhash_rust::xxh3::xxh3_128(scope.as_bytes());
        let io = FileIo::new(&self.options, scope, move || issued.lock().current(&handle))?;
        Ok(Some(Table { handle: self.clone(), metadata: Arc::new(metadata), metadata_location, io }))
    }

    /// Returns a string that is equal for handles of the same table that have the same address.
    pub fn key(&self) -> String {
        format!("{} {}", options::catalog_address(&self.options), self.name)
    }

    pub(crate) fn branch(&self) -> &str {
        self.options.text(options::BRANCH).unwrap_or(crate::metadata::MAIN)
    }

    /// Commits the change that `plan` derives from the current table. Returns the table from which it was derived.
    pub(crate) fn change(&self, mut plan: impl FnMut(&Table) -> Result<Change>) -> Result<Table> {
        let mut tables = change_together(&[self], |_, table| plan(table))?;
        tables.pop().ok_or_else(|| Error::internal("a commit has no table"))
    }
}

/// Changes distinct tables of one catalog in one commit. If another writer changes one of them first, all are planned again.
///
/// After an error, the commit may have succeeded. So may it after a conflict, if a proxy has repeated the request. `plan` must
/// therefore recognise its own change.
pub(crate) fn change_together(
    handles: &[&TableHandle],
    mut plan: impl FnMut(usize, &Table) -> Result<Change>,
) -> Result<Vec<Table>> {
    let locks = locks_of(handles);
    let _guards: Vec<_> = locks.iter().map(|lock| lock.lock()).collect();
    let mut rejected: Vec<Change> = Vec::new();
    for conflicts in 0..=CONFLICTS_MAX {
        let tables = concurrently(handles, |handle| handle.load()).into_iter().collect::<Result<Vec<_>>>()?;
        for (table, change) in tables.iter().zip(rejected) {
            let has_snapshot = |update: &Update| matches!(update, Update::AddSnapshot { snapshot } if table.metadata.snapshot(snapshot.snapshot_id).is_some());
            if !change.updates.iter().any(has_snapshot) {
                table.io.discard(change.written);
            }
        }
        let changes = tables.iter().enumerate().map(|(index, table)| plan(index, table)).collect::<Result<Vec<_>>>()?;
        let commits = tables.iter().zip(&changes).map(|(base, change)| Commit { base, updates: &change.updates });
        let commits: Vec<_> = commits.filter(|commit| !commit.updates.is_empty()).collect();
        if commits.is_empty() || handles[0].catalog.commit(&commits)? == Outcome::Committed {
            return Ok(tables);
        }
        rejected = changes;
        std::thread::sleep(Duration::from_millis(rand::random_range(0..10 << conflicts.min(6))));
    }
    Err(Error::unavailable(format!("other writers keep changing Iceberg table {}", handles[0].name)))
}

/// Returns the locks of tables in an order that is the same for all callers.
fn locks_of(handles: &[&TableHandle]) -> Vec<Arc<Mutex<()>>> {
    let keys: std::collections::BTreeSet<String> = handles.iter().map(|handle| handle.key()).collect();
    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| lock.strong_count() > 0);
    let lock_of = |key| {
        let known = locks.entry(key).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        lock
    };
    keys.into_iter().map(lock_of).collect()
}

impl Table {
    /// Returns the id that distinguishes the table from an earlier one of the same name.
    pub fn uuid(&self) -> &str {
        &self.metadata.table_uuid
    }

    /// Returns the value of a table property.
    pub fn property(&self, key: &str) -> Option<&str> {
        self.metadata.properties.get(key).map(String::as_str)
    }

    pub(crate) fn is_created_by_weir(&self) -> bool {
        self.property(CREATED_KEY).is_some()
    }

    /// Returns the value of a switch that is both an option and a property. Either can turn it off.
    pub(crate) fn is_enabled(&self, key: &str, default: bool) -> bool {
        // Amazon S3 Tables maintains its tables itself, and stops at any tag.
        let warehouse = self.handle.options.text(options::WAREHOUSE).unwrap_or_default();
        let given = [self.handle.options.text(key), self.property(key)].into_iter().flatten();
        given
            .map(|value| value.eq_ignore_ascii_case("true"))
            .min()
            .unwrap_or(default && !warehouse.contains(":s3tables"))
    }

    /// Returns the number of rows in the data files of the current snapshot, if the table states it.
    pub fn estimated_rows(&self) -> Option<u64> {
        let Some(current) = self.metadata.head(self.handle.branch()) else { return Some(0) };
        current.summary.get("total-records")?.parse().ok()
    }

    pub(crate) fn manifests(&self, snapshot: Option<&Snapshot>) -> Result<Arc<Vec<Manifest>>> {
        let Some(Snapshot { manifest_list: path, summary, .. }) = snapshot else { return Ok(Arc::default()) };
        MANIFEST_LISTS.get((self.io.scope, path.clone()), || {
            let manifests = manifest::decode_list(path, self.io.read(path)?)?;
            // Some writers miscount their totals, so only a list that ends after its header is rejected.
            if manifests.is_empty() && summary.get("total-data-files").is_some_and(|count| count != "0") {
                return Err(crate::malformed(format!("{path} lacks its entries")));
            }
            let bytes =
                manifests.iter().map(|it| size_of::<Manifest>() + it.path.len() + 100 * it.partitions.len()).sum();
            Ok((manifests, bytes))
        })
    }

    pub(crate) fn entries(&self, manifest: &Manifest) -> Result<Arc<Vec<Arc<Entry>>>> {
        // An upgrade to format version 3 gives an existing manifest its row ids.
        MANIFESTS.get((self.io.scope, format!("{} {:?}", manifest.path, manifest.first_row_id)), || {
            let entries = manifest::decode(manifest, self.io.read(&manifest.path)?)?;
            let files = entries.iter().filter(|entry| entry.is_live()).count() as i64;
            // An Avro file that ends after a block is otherwise valid.
            if manifest.live().is_some_and(|(expected, _)| expected > files) {
                return Err(crate::malformed(format!("{} lacks some of its entries", manifest.path)));
            }
            let bytes = entries.iter().map(|entry| entry.memory_bytes()).sum();
            Ok((entries, bytes))
        })
    }

    /// Returns the files that some manifests contribute to their snapshots.
    pub(crate) fn files_in(&self, manifests: &[&Manifest]) -> Result<LiveFiles> {
        let read = |manifest: &&Manifest| self.entries(manifest);
        let is_remote = !crate::file_io::parse(&self.metadata.location)?.is_local();
        let mut files = LiveFiles::default();
        for entries in if is_remote { concurrently(manifests, read) } else { manifests.iter().map(read).collect() } {
            for entry in entries?.iter().filter(|entry| entry.is_live()) {
                if entry.content == Content::Data { &mut files.data } else { &mut files.deletes }
                    .push(Arc::clone(entry));
            }
        }
        Ok(files)
    }

    pub(crate) fn files(&self, snapshot: Option<&Snapshot>) -> Result<LiveFiles> {
        self.files_in(&Vec::from_iter(self.manifests(snapshot)?.iter()))
    }
}

/// The storage settings that a catalog has returned with a table. Credentials among them expire.
struct IssuedSettings {
    settings: Properties,
    renewal_ms: Option<i64>,
}

impl IssuedSettings {
    fn new(settings: Properties) -> Self {
        let now_ms = now_ms();
        let expiries = settings.iter().filter(|(key, _)| key.contains("expires-at"));
        let half_life_ms =
            expiries.filter_map(|(_, ms)| Some(ms.parse::<i64>().ok()?.saturating_sub(now_ms) / 2)).min();
        let delay_ms = half_life_ms.unwrap_or(CREDENTIALS_MS_MAX).clamp(1000, CREDENTIALS_MS_MAX);
        let has_token = settings.keys().any(|key| key.contains("token"));
        Self { settings, renewal_ms: has_token.then_some(now_ms + delay_ms) }
    }

    fn current(&mut self, handle: &TableHandle) -> Properties {
        if self.renewal_ms.is_some_and(|due_ms| due_ms <= now_ms()) {
            // The caller can be a task of the storage's runtime, which must not enter another runtime.
            let loaded = std::thread::scope(|scope| scope.spawn(|| handle.catalog.load(&handle.name)).join());
            match loaded {
                Ok(Ok(Some(table))) => *self = Self::new(table.settings),
                // The old credentials may last until the catalog is back.
                _ => self.renewal_ms = Some(now_ms() + 5000),
            }
        }
        self.settings.clone()
    }
}
