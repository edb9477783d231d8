//! The task that keeps the tables of one job and their indexes current.
//!
//! A new index is built in the background, so that no refresh waits for it. Queries use it once it is complete.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_types::ids::JobId;
use weir_types::index::TableIndex;
use weir_types::{Error, Result};

use super::index::{Derivation, DerivedRuns, ResolvedIndex};
use super::loader::{Loader, Versions};
use super::store::RunStore;
use super::{Announcement, Replica};

/// The interval at which a failed load is repeated, and at which a loaded version is checked for damage.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after the build of an index has failed.
const BUILD_RETRY_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Follower {
    replica: Arc<Replica>,
    job: JobId,
    namespace: String,
    /// Only one blocking call at a time uses the loader.
    loader: Arc<Mutex<Loader>>,
    failed_loads: u32,
    /// The indexes that the published versions have.
    indexes: Arc<[TableIndex]>,
    /// The build in progress, if there is one.
    build: JoinSet<Result<DerivedRuns>>,
    next_build_at: Instant,
}

impl Follower {
    pub(super) fn new(replica: &Arc<Replica>, job: JobId, namespace: String) -> Self {
        Self {
            replica: Arc::clone(replica),
            job,
            loader: Arc::new(Mutex::new(Loader::new(&namespace))),
            namespace,
            failed_loads: 0,
            indexes: Arc::default(),
            build: JoinSet::new(),
            next_build_at: Instant::now(),
        }
    }

    pub(super) async fn run(mut self, mut announcements: watch::Receiver<Option<Arc<Announcement>>>) {
        let mut catalog = self.replica.indexes.subscribe();
        loop {
            let indexes = catalog.borrow_and_update().get(&self.namespace).cloned().unwrap_or_default();
            if indexes != self.indexes {
                self.indexes = indexes;
                self.next_build_at = Instant::now();
                self.publish_indexes().await;
            }
            let announced = announcements.borrow_and_update().clone();
            if let Some(announced) = announced.filter(|announced| !self.has_loaded(announced)) {
                self.load(announced).await;
            }
            if self.build.is_empty() && Instant::now() >= self.next_build_at {
                self.start_build();
            }
            tokio::select! {
                biased;
                Some(built) = self.build.join_next() => self.end_build(built.unwrap_or_else(|error| Err(crashed(&error)))).await,
                Ok(()) = catalog.changed() => {}
                changed = tokio::time::timeout(RETRY_INTERVAL, announcements.changed()) => {
                    if matches!(changed, Ok(Err(_))) {
                        return;
                    }
                }
            }
        }
    }

    fn has_loaded(&self, announced: &Arc<Announcement>) -> bool {
        let jobs = self.replica.jobs.lock();
        let loaded = jobs.get(&self.job).and_then(|followed| followed.loaded.as_ref());
        loaded.is_some_and(|(all, from)| {
            Arc::ptr_eq(from, announced) && !all.values().any(|version| version.is_damaged())
        })
    }

    async fn with_loader(
        &self,
        work: impl FnOnce(&mut Loader, &RunStore) -> Result<Versions> + Send + 'static,
    ) -> Result<Versions> {
        let replica = Arc::clone(&self.replica);
        let loader = Arc::clone(&self.loader);
        let working = tokio::task::spawn_blocking(move || work(&mut loader.lock(), &replica.store));
        working.await.map_err(|error| crashed(&error))?
    }

    async fn load(&mut self, announced: Arc<Announcement>) {
        let snapshot = announced.snapshot.clone();
        let loaded = self.with_loader(move |loader, store| loader.load(store, &snapshot, None)).await;
        self.failed_loads = if loaded.is_ok() { 0 } else { self.failed_loads.saturating_add(1) };
        match loaded {
            Ok(versions) => self.replica.change(&self.job, |followed| {
                followed.loaded = Some((versions, announced));
                followed.failure = None;
            }),
            // The first failures are normally those of checkpoints that newer ones have replaced.
            Err(_) if self.failed_loads < 4 => {}
            Err(error) => {
                if self.failed_loads.is_power_of_two() {
                    let failures = self.failed_loads;
                    tracing::warn!(job = %self.job, %error, failures, "could not load the snapshot of materialized tables");
                }
                self.replica.change(&self.job, |followed| followed.failure = Some(error));
            }
        }
    }

    async fn publish_indexes(&self) {
        let indexes = Arc::clone(&self.indexes);
        let updating = self.with_loader(move |loader, store| {
            loader.indexes = indexes;
            Ok(loader.update_indexes(store))
        });
        let Ok(updated) = updating.await else { return };
        self.replica.change(&self.job, |followed| {
            followed.build_failure = None;
            if let Some((versions, _)) = &mut followed.loaded {
                *versions = updated;
            }
        });
    }

    /// Begins to build the index that lacks the fewest entries.
    fn start_build(&mut self) {
        let jobs = self.replica.jobs.lock();
        let Some((versions, _)) = jobs.get(&self.job).and_then(|followed| followed.loaded.as_ref()) else { return };
        let incomplete = versions.values().flat_map(|version| {
            version.secondary.iter().filter_map(move |(index, built)| Some((built.missing_entries()?, index, version)))
        });
        let Some((_, index, version)) = incomplete.min_by_key(|(missing, ..)| *missing) else { return };
        let replica = Arc::clone(&self.replica);
        let columns = index.columns.clone();
        let layers = Arc::clone(&version.layers);
        self.build.spawn(async move {
            let _permit = replica.builds.acquire().await;
            let builder = Arc::clone(&replica);
            let building = tokio::task::spawn_blocking(move || {
                Derivation::Columns(&columns).runs(&builder.store, &layers, |_| true)
            });
            building.await.map_err(|error| crashed(&error))?
        });
    }

    async fn end_build(&mut self, built: Result<DerivedRuns>) {
        match built {
            // The runs are not garbage while they are open.
            Ok(_runs) => self.publish_indexes().await,
            Err(error) => {
                tracing::warn!(job = %self.job, %error, "could not build an index of a materialized table");
                self.next_build_at = Instant::now() + BUILD_RETRY_INTERVAL;
                self.replica
                    .change(&self.job, |followed| followed.build_failure = Some((Arc::clone(&self.indexes), error)));
            }
        }
    }
}

impl Replica {
    /// Waits until queries use exactly the indexes that a table has at the entry `log_index` or later, unless it has no version.
    pub(crate) async fn await_indexes(&self, namespace: &str, name: &str, log_index: u64) -> Result<()> {
        let mut published = self.watch();
        let shutdown = |_| Error::unavailable("the query server is shutting down");
        loop {
            let tables = published
                .wait_for(|published| published.log_index >= log_index)
                .await
                .map_err(shutdown)?
                .namespace(namespace);
            let Some(table) = tables.tables.get(name) else { return Ok(()) };
            let Some((version, _)) = &table.version else { return Ok(()) };
            if version.has_indexes(&ResolvedIndex::all(&table.indexes, &version.definition)) {
                return Ok(());
            }
            let failure = self.jobs.lock().get(&table.job.id).and_then(|followed| followed.build_failure.clone());
            if let Some((_, error)) = failure.filter(|(indexes, _)| *indexes == table.indexes) {
                return Err(error);
            }
            drop(tables);
            published.changed().await.map_err(shutdown)?;
        }
    }
}

pub(super) fn crashed(error: &tokio::task::JoinError) -> Error {
    Error::internal("could not copy a materialized table").with_detail(error.to_string())
}
