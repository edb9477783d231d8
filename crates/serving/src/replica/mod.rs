//! Keeps local copies of all materialized tables as current as the JobManager's announcements.
//!
//! One task per job loads the job's newest snapshot, and skips any that is replaced before its turn. All tables of a
//! job are published together.

mod codec;
mod merge;
mod run;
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
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use weir_pg_sql::syntax::CasedNames;
use weir_types::ids::JobId;
use weir_types::materialized::{MaterializedTable, TableJob, TableSnapshot};
use weir_types::{Code, Error, Result};

use stalls::Stall;
pub(crate) use store::RunStore;
use store::Versions;
pub(crate) use version::{Change, ChangeBatch, RowReader, TableVersion};
pub use views::{CatalogChange, ViewDeclaration};
pub(crate) use views::{View, Views};

use crate::settings::TablesConfig;

/// The interval at which a failed load is repeated, and at which a loaded version is checked for damage.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(5);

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
}

/// A table with its newest local version.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub(crate) job: Arc<TableJob>,
    /// The table's index among those of the job.
    index: usize,
    version: Option<(Arc<TableVersion>, Arc<Announcement>)>,
    /// The reason why no newer version will arrive without a change.
    obstacle: Option<Error>,
    /// Set if the table is not being refreshed.
    pub(crate) stall: Option<Stall>,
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
    _loader: AbortOnDropHandle<()>,
}

impl FollowedJob {
    fn table(&self, index: usize) -> Table {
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
        Table { job: Arc::clone(&self.job), index, version, obstacle: self.failure.clone().or(ended), stall: None }
    }
}

/// The local copies of all tables.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) store: RunStore,
    jobs: Mutex<BTreeMap<JobId, FollowedJob>>,
    published: watch::Sender<Published>,
}

impl Replica {
    pub(crate) fn new(store: RunStore) -> Arc<Self> {
        Arc::new(Self { store, jobs: Mutex::default(), published: watch::Sender::default() })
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
    pub(crate) fn announce(self: &Arc<Self>, log_index: u64, changes: Vec<CatalogChange>, removed: &[JobId]) {
        let mut jobs = self.jobs.lock();
        let previous_index = self.published.borrow().log_index;
        let removed = removed.iter().filter_map(|id| jobs.remove(id));
        let mut namespaces: BTreeSet<String> = removed.map(|followed| followed.job.namespace.clone()).collect();
        let mut changed_views = BTreeMap::new();
        for change in changes {
            let job = match change {
                CatalogChange::Job(job) => Arc::new(job),
                CatalogChange::Views(namespace, views) => {
                    let views = views.into_iter().map(|view| (view.declaration.name.clone(), View::new(view)));
                    namespaces.insert(namespace.clone());
                    changed_views.insert(namespace, Arc::new(views.collect()));
                    continue;
                }
            };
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
            published.views.extend(changed_views);
            published.views.retain(|_, views| !views.is_empty());
            namespaces.iter().for_each(|namespace| publish(published, &jobs, namespace));
        });
    }

    fn follow(self: &Arc<Self>, job: &Arc<TableJob>) -> FollowedJob {
        let (announced, announcements) = watch::channel(None);
        let loader =
            tokio::spawn(Arc::clone(self).load_snapshots(job.id.clone(), job.namespace.clone(), announcements));
        FollowedJob {
            job: Arc::clone(job),
            announced,
            loaded: None,
            failure: None,
            _loader: AbortOnDropHandle::new(loader),
        }
    }

    async fn load_snapshots(
        self: Arc<Self>,
        job: JobId,
        namespace: String,
        mut announcements: watch::Receiver<Option<Arc<Announcement>>>,
    ) {
        let mut failures = 0_u32;
        loop {
            let announced = announcements.borrow_and_update().clone();
            if let Some(announced) = announced.filter(|announced| !self.has_loaded(&job, announced)) {
                let loaded = self.load(&namespace, announced.snapshot.clone(), None).await;
                failures = if loaded.is_ok() { 0 } else { failures.saturating_add(1) };
                match loaded {
                    Ok(versions) => self.change(&job, |followed| {
                        followed.loaded = Some((versions, announced));
                        followed.failure = None;
                    }),
                    // The first failures are normally those of checkpoints that newer ones have replaced.
                    Err(_) if failures < 4 => {}
                    Err(error) => {
                        if failures.is_power_of_two() {
                            tracing::warn!(%job, %error, failures, "could not load the snapshot of materialized tables");
                        }
                        self.change(&job, |followed| followed.failure = Some(error));
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, announcements.changed()).await {
                return;
            }
        }
    }

    fn has_loaded(&self, job: &JobId, announced: &Arc<Announcement>) -> bool {
        let jobs = self.jobs.lock();
        let loaded = jobs.get(job).and_then(|followed| followed.loaded.as_ref());
        loaded.is_some_and(|(all, from)| {
            Arc::ptr_eq(from, announced) && !all.values().any(|version| version.is_damaged())
        })
    }

    fn change(&self, job: &JobId, change: impl FnOnce(&mut FollowedJob)) {
        let mut jobs = self.jobs.lock();
        let Some(followed) = jobs.get_mut(job) else { return };
        change(followed);
        let namespace = followed.job.namespace.clone();
        self.published.send_modify(|published| publish(published, &jobs, &namespace));
    }

    /// Copies the tables of a snapshot, or `only` one of them.
    pub(crate) async fn load(
        self: &Arc<Self>,
        namespace: &str,
        snapshot: TableSnapshot,
        only: Option<String>,
    ) -> Result<Versions> {
        let replica = Arc::clone(self);
        let namespace = namespace.to_owned();
        let loading = tokio::task::spawn_blocking(move || replica.store.load(&namespace, &snapshot, only.as_deref()));
        loading.await.map_err(|error| Error::internal("could not load a snapshot").with_detail(error.to_string()))?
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
    let tables = jobs.flat_map(|followed| (0..followed.job.tables.len()).map(|index| followed.table(index)));
    let mut namespace = Namespace::of(tables, published.views.get(name).cloned().unwrap_or_default());
    stalls::mark(&mut namespace.tables);
    if namespace.tables.is_empty() {
        published.namespaces.remove(name);
    } else {
        published.namespaces.insert(name.to_owned(), Arc::new(namespace));
    }
}
