//! Keeps local copies of all materialized tables as current as the JobManager's announcements.
//!
//! One task per job loads the job's newest snapshot, and skips any that is replaced before its turn. All tables of a
//! job are published together.

mod changes;
mod codec;
mod failures;
mod follower;
mod hashed_runs;
mod index;
mod layers;
mod loader;
mod reader;
mod refreshes;
mod saved;
mod sort_key;
mod stalls;
mod store;
#[cfg(test)]
mod tests;
mod version;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;
use weir_pg_sql::syntax::CasedNames;
use weir_types::ids::JobId;
use weir_types::index::TableIndex;
use weir_types::materialized::{MaterializedTable, TableJob, TableSnapshot};
use weir_types::refresh::RefreshStatus;
use weir_types::{Code, Error, Result};

use failures::Failure;
use follower::{Follower, crashed};
pub(crate) use index::ResolvedIndex;
use loader::{Loader, Versions};
pub(crate) use reader::{Change, ChangeBatch, RowReader};
pub(crate) use saved::SavedTables;
use stalls::Stall;
pub(crate) use store::RunStore;
pub(crate) use version::TableVersion;
pub use views::ViewDeclaration;
pub(crate) use views::{View, Views};

use crate::settings::TablesConfig;

const COLLECTION_INTERVAL: Duration = Duration::from_secs(5);
/// The number of new indexes that are built at the same time.
const BUILDS_MAX: usize = 2;

/// The changes that the JobManager announces after a batch of log entries.
#[derive(Debug)]
pub(crate) struct CatalogChanges {
    /// The jobs with materialized tables that are new or have changed.
    pub(crate) jobs: Vec<TableJob>,
    pub(crate) removed_jobs: Vec<JobId>,
    /// All views of each namespace whose views have changed.
    pub(crate) views: BTreeMap<String, Vec<ViewDeclaration>>,
    /// All indexes of each namespace whose indexes have changed.
    pub(crate) indexes: BTreeMap<String, Vec<TableIndex>>,
}

/// The indexes of each namespace that has any.
type Indexes = BTreeMap<String, Arc<[TableIndex]>>;

/// The tables of one namespace at one moment.
#[derive(Debug, Default)]
pub(crate) struct Namespace {
    pub(crate) tables: BTreeMap<String, Table>,
    pub(crate) views: Arc<Views>,
    pub(crate) cased_names: CasedNames,
}

impl Namespace {
    pub(crate) fn of(tables: impl Iterator<Item = Table>, views: Arc<Views>) -> Self {
        let tables: BTreeMap<_, _> = tables.map(|table| (table.definition().name.clone(), table)).collect();
        let mut cased_names = CasedNames::new();
        let mut add = |table: &str, own_names: Vec<&str>| {
            for cased in table.split('.').chain(own_names).filter(|name| name.chars().any(char::is_uppercase)) {
                cased_names.entry(cased.to_owned()).or_default().extend(table.rsplit('.').next().map(str::to_owned));
            }
        };
        for (name, table) in &tables {
            add(name, table.definition().schema.fields().iter().map(|field| field.name().as_str()).collect());
        }
        for (name, view) in views.iter() {
            add(name, view.cased_names.iter().map(String::as_str).collect());
        }
        Self { tables, views, cased_names }
    }

    /// Returns the name of the first candidate that is a table or a view. A name in lower case, which is how a client's
    /// unquoted name arrives, otherwise finds the only object that has it in another case.
    pub(crate) fn resolve(&self, candidates: &[String]) -> Option<&String> {
        let exact = |name: &String| {
            self.tables.get_key_value(name).map(|(own, _)| own).or_else(|| Some(self.views.get_key_value(name)?.0))
        };
        let in_other_case = |name: &String| {
            let mut found = self.tables.keys().chain(self.views.keys()).filter(|own| own.to_ascii_lowercase() == *name);
            found.next().filter(|_| found.next().is_none())
        };
        candidates.iter().find_map(exact).or_else(|| candidates.iter().find_map(in_other_case))
    }
}

/// A table with its newest local version.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub(crate) job: Arc<TableJob>,
    /// The table's index among those of the job.
    index: usize,
    version: Option<(Arc<TableVersion>, Arc<Announcement>)>,
    /// The indexes of all tables in the namespace.
    pub(crate) indexes: Arc<[TableIndex]>,
    /// The reason why no newer version will arrive without a change.
    obstacle: Option<Error>,
    /// Set if the table is not being refreshed.
    pub(crate) stall: Option<Stall>,
    /// Set if the table cannot be read, because rows have failed in it or upstream.
    pub(crate) failure: Option<Arc<Failure>>,
    refresh: Option<Arc<RefreshStatus>>,
}

impl Table {
    /// Returns the definition of the rows that readers see.
    pub(crate) fn definition(&self) -> &MaterializedTable {
        self.version.as_ref().map_or(&self.job.tables[self.index], |(version, _)| &version.definition)
    }

    /// Returns whether any version has been loaded.
    pub(crate) fn has_version(&self) -> bool {
        self.version.is_some()
    }

    /// Returns how far the table has come, if it is being built.
    pub(crate) fn progress(&self) -> Option<&str> {
        let progress = self.refresh.as_ref().map(|refresh| refresh.progress.as_str()).filter(|text| !text.is_empty());
        let is_awaited = self.version.is_none() && self.obstacle.is_none() && self.failure.is_none();
        is_awaited.then(|| progress.unwrap_or("its first rows are being stored"))
    }

    /// Returns the version for a reader that must see all snapshots up to the entry `log_index`, or `None` if the
    /// reader must wait.
    pub(crate) fn version(&self, log_index: u64) -> Option<Result<&Arc<TableVersion>>> {
        let is_recent = |(_, from): &&(_, Arc<Announcement>)| from.newest_through.load(Ordering::Relaxed) >= log_index;
        let recent = self.version.as_ref().filter(is_recent).map(|(version, _)| Ok(version));
        recent.or_else(|| self.obstacle.clone().map(Err))
    }
}

/// A snapshot that the JobManager has named as the newest of its job.
#[derive(Debug)]
struct Announcement {
    snapshot: TableSnapshot,
    /// The last log entry at which it is known to have been the newest.
    newest_through: AtomicU64,
}

/// The tables of all namespaces.
#[derive(Debug, Default)]
pub(crate) struct Published {
    /// The last log entry whose tables and snapshots have been announced.
    pub(crate) log_index: u64,
    namespaces: BTreeMap<String, Arc<Namespace>>,
    views: BTreeMap<String, Arc<Views>>,
    indexes: Indexes,
}

impl Published {
    pub(crate) fn namespace(&self, name: &str) -> Arc<Namespace> {
        self.namespaces.get(name).cloned().unwrap_or_default()
    }
}

#[derive(Debug)]
struct FollowedJob {
    job: Arc<TableJob>,
    announced: watch::Sender<Option<Arc<Announcement>>>,
    loaded: Option<(Versions, Arc<Announcement>)>,
    /// The reason why the announced snapshot could not be loaded.
    failure: Option<Error>,
    refresh: Option<Arc<RefreshStatus>>,
    /// The indexes at the time when the build of one of them last failed, and the error.
    build_failure: Option<(Arc<[TableIndex]>, Error)>,
    _loader: AbortOnDropHandle<()>,
}

impl FollowedJob {
    fn table(&self, index: usize, indexes: &Arc<[TableIndex]>) -> Table {
        let TableJob { id, tables, snapshot, state, .. } = &*self.job;
        let name = &tables[index].name;
        let version = self.loaded.as_ref().and_then(|(all, from)| Some((Arc::clone(all.get(name)?), Arc::clone(from))));
        let is_loading =
            snapshot.is_some() && snapshot.as_ref() != self.loaded.as_ref().map(|(_, from)| &from.snapshot);
        let ended = (state.is_terminal() && !is_loading).then(|| {
            Error::new(
                Code::FailedPrecondition,
                format!("materialized table {name} has no snapshot, and its job is {state}"),
            )
            .with_hint(format!("See `weir job show {id}`, and continue with ALTER MATERIALIZED TABLE {name} RESUME."))
        });
        let failure = version.as_ref().and_then(|(version, _)| version.failure.clone());
        Table {
            failure,
            refresh: self.refresh.clone(),
            job: Arc::clone(&self.job),
            indexes: Arc::clone(indexes),
            index,
            version,
            obstacle: self.failure.clone().or(ended),
            stall: None,
        }
    }
}

/// The local copies of all tables.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) store: RunStore,
    jobs: Mutex<BTreeMap<JobId, FollowedJob>>,
    published: watch::Sender<Published>,
    /// The same indexes as in `published`, for the tasks that wait only for changes of them.
    indexes: watch::Sender<Indexes>,
    builds: Semaphore,
}

impl Replica {
    pub(crate) fn new(store: RunStore) -> Arc<Self> {
        Arc::new(Self {
            store,
            jobs: Mutex::default(),
            published: watch::Sender::default(),
            indexes: watch::Sender::default(),
            builds: Semaphore::new(BUILDS_MAX),
        })
    }

    /// Returns a watch channel for the tables.
    pub(crate) fn watch(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// Returns the current tables of a namespace.
    pub(crate) fn namespace(&self, name: &str) -> Arc<Namespace> {
        self.published.borrow().namespace(name)
    }

    /// Applies the JobManager's changes up to the entry `log_index`.
    pub(crate) fn announce(self: &Arc<Self>, log_index: u64, changes: CatalogChanges) {
        let CatalogChanges { jobs: changed_jobs, removed_jobs, views, indexes } = changes;
        let mut jobs = self.jobs.lock();
        let previous_index = self.published.borrow().log_index;
        let removed = removed_jobs.iter().filter_map(|id| jobs.remove(id));
        let mut namespaces: BTreeSet<String> = removed.map(|followed| followed.job.namespace.clone()).collect();
        namespaces.extend(views.keys().chain(indexes.keys()).cloned());
        let named = |view: ViewDeclaration| (view.declaration.name.clone(), View::new(view));
        let changed_views: Vec<_> = views
            .into_iter()
            .map(|(namespace, views)| (namespace, Arc::new(views.into_iter().map(named).collect())))
            .collect();
        if !indexes.is_empty() {
            self.indexes.send_modify(|all| {
                all.extend(indexes.into_iter().map(|(namespace, indexes)| (namespace, indexes.into())));
                all.retain(|_, indexes| !indexes.is_empty());
            });
        }
        for job in changed_jobs.into_iter().map(Arc::new) {
            namespaces.insert(job.namespace.clone());
            let followed = jobs.entry(job.id.clone()).or_insert_with(|| self.follow(&job));
            let previous = followed.announced.borrow().clone();
            // While a job has no readable snapshot, its readers keep the last one.
            if let Some(snapshot) =
                job.snapshot.clone().filter(|new| previous.as_ref().is_none_or(|old| old.snapshot != *new))
            {
                previous.inspect(|old| old.newest_through.store(previous_index, Ordering::Relaxed));
                followed
                    .announced
                    .send_replace(Some(Arc::new(Announcement { snapshot, newest_through: u64::MAX.into() })));
            }
            followed.job = job;
        }
        self.published.send_modify(|published| {
            published.log_index = log_index;
            published.indexes.clone_from(&self.indexes.borrow());
            published.views.extend(changed_views);
            published.views.retain(|_, views| !views.is_empty());
            namespaces.iter().for_each(|namespace| publish(published, &jobs, namespace));
        });
    }

    fn follow(self: &Arc<Self>, job: &Arc<TableJob>) -> FollowedJob {
        let (announced, announcements) = watch::channel(None);
        let loader = tokio::spawn(Follower::new(self, job.id.clone(), job.namespace.clone()).run(announcements));
        FollowedJob {
            job: Arc::clone(job),
            announced,
            loaded: None,
            failure: None,
            refresh: None,
            build_failure: None,
            _loader: AbortOnDropHandle::new(loader),
        }
    }

    fn change(&self, job: &JobId, change: impl FnOnce(&mut FollowedJob)) {
        let mut jobs = self.jobs.lock();
        let Some(followed) = jobs.get_mut(job) else { return };
        change(followed);
        let namespace = followed.job.namespace.clone();
        self.published.send_modify(|published| publish(published, &jobs, &namespace));
    }

    /// Copies the tables of a snapshot, or `only` one of them, without their secondary indexes.
    pub(crate) async fn load(
        self: &Arc<Self>,
        namespace: &str,
        snapshot: TableSnapshot,
        only: Option<String>,
    ) -> Result<Versions> {
        let replica = Arc::clone(self);
        let mut loader = Loader::new(namespace);
        let loading = tokio::task::spawn_blocking(move || loader.load(&replica.store, &snapshot, only.as_deref()));
        loading.await.map_err(|error| crashed(&error))?
    }

    /// Deletes the copies that are no longer needed, for as long as the process runs.
    pub(crate) async fn collect_garbage(self: Arc<Self>, config: TablesConfig) {
        loop {
            tokio::time::sleep(COLLECTION_INTERVAL).await;
            let current: BTreeSet<_> = {
                let jobs = self.jobs.lock();
                let loaded = jobs.values().filter_map(|followed| followed.loaded.as_ref());
                loaded.flat_map(|(versions, _)| versions.values()).map(|version| version.position).collect()
            };
            let replica = Arc::clone(&self);
            let collect = move || replica.store.collect_garbage(&current, config.history.0, config.history_bytes_max.0);
            let _retried_later = tokio::task::spawn_blocking(collect).await;
        }
    }
}

fn publish(published: &mut Published, jobs: &BTreeMap<JobId, FollowedJob>, name: &str) {
    let jobs = jobs.values().filter(|followed| followed.job.namespace == name);
    let indexes = &published.indexes.get(name).cloned().unwrap_or_default();
    let tables =
        jobs.flat_map(|followed| (0..followed.job.tables.len()).map(move |index| followed.table(index, indexes)));
    let mut namespace = Namespace::of(tables, published.views.get(name).cloned().unwrap_or_default());
    stalls::mark(&mut namespace.tables);
    failures::mark_readers(&mut namespace.tables);
    if namespace.tables.is_empty() && namespace.views.is_empty() {
        published.namespaces.remove(name);
    } else {
        published.namespaces.insert(name.to_owned(), Arc::new(namespace));
    }
}
