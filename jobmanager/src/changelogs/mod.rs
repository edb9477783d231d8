//! Maintains the [changelogs](TableChangelog) through which jobs read materialized tables.
//!
//! The leader runs one publisher for each changelog that a running job reads, or that a submission has asked for. The
//! table's own job is not involved, so a reader never slows it, and the changelog follows the table through updates and
//! restores. A changelog without readers is deleted once no snapshot pins it.

mod held_keys;
mod publisher;
mod readers;
mod repair;
mod write_logs;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use weir_coordination::metadata::State;
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::graph::JobGraph;
use weir_types::materialized::TableChangelog;
use weir_types::store::Isolation;
use weir_types::stream::StreamName;
use weir_types::writable::StreamPosition;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::Machine;
use crate::query_server::QueryServer;
use publisher::{Progress, Publisher, PublisherHandle};
pub(crate) use readers::check_lookup_joins;
use write_logs::WriteLocks;
pub(crate) use write_logs::{TableWrite, new_write_log};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a changelog is maintained without a reader, which covers the rest of a submission and repeated queries.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a submission waits for a changelog.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the beginning of the names of a job's changelogs. The uids of its operators depend on these names, so a job that
/// was imported from a lost cluster keeps that cluster's prefix, and later jobs of its namespace share it.
pub(crate) fn prefix(state: &State, namespace: &str, job_name: Option<&String>) -> String {
    let jobs = state.jobs.values().filter(|job| job.namespace == namespace);
    let used = jobs.filter_map(|job| Some((Some(&job.name) == job_name, job.submitted_at, used_prefix(&job.graph)?)));
    format!("{namespace}/{}", used.max().map_or_else(|| unscoped_prefix(state), |(_, _, prefix)| prefix))
}

fn used_prefix(graph: &JobGraph) -> Option<String> {
    let (changelog, _) = TableChangelog::all(graph).next()?;
    Some(format!("{}-", changelog.stream.stream().rsplit_once('-')?.0))
}

/// It names the cluster, because clusters can share a store.
fn unscoped_prefix(state: &State) -> String {
    format!("materialized-{:.8}-", state.cluster.as_ref().map_or("", |cluster| cluster.as_str()))
}

/// The publishers of one leader.
#[derive(Clone)]
pub(crate) struct Changelogs {
    node: Node<Machine>,
    store: StoreClient,
    query_server: QueryServer,
    /// `None` once the leader has stopped.
    publications: Arc<Mutex<Option<BTreeMap<StreamName, Publication>>>>,
    write_locks: WriteLocks,
}

impl fmt::Debug for Changelogs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Changelogs").finish_non_exhaustive()
    }
}

struct Publication {
    handle: PublisherHandle,
    wanted_at: Instant,
    _publisher: AbortOnDropHandle<()>,
}

/// Stops all publishers when it is dropped.
struct StopGuard<'a>(&'a Changelogs);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().take();
    }
}

impl Changelogs {
    pub(crate) fn new(node: Node<Machine>, store: StoreClient, query_server: QueryServer) -> Self {
        let publications = Arc::new(Mutex::new(Some(BTreeMap::new())));
        Self { node, store, query_server, publications, write_locks: WriteLocks::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<BTreeMap<StreamName, Publication>>> {
        self.publications.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a job can start to read its changelogs. Without `awaits_rows`, it suffices that their streams exist.
    ///
    /// # Errors
    /// If a stream cannot be created, or the rows of a table that the job needs at its start are unavailable.
    pub(crate) async fn prepare(&self, graph: &JobGraph, awaits_rows: bool) -> Result<()> {
        self.create_write_logs(graph).await?;
        let log_index = *self.node.applied().borrow();
        for (changelog, needs_rows) in TableChangelog::all(graph) {
            if !awaits_rows {
                self.await_stream(&changelog).await?;
                continue;
            }
            // The backlog of a group ends with the rows that its input tables have now.
            let needs_rows = needs_rows || graph.options.table_group.is_some();
            self.published(&changelog, needs_rows, log_index).await?;
        }
        Ok(())
    }

    /// Waits until a changelog has the table's current rows, and returns its end.
    ///
    /// # Errors
    /// As [`Changelogs::prepare`].
    pub(crate) async fn current_end(&self, changelog: &TableChangelog) -> Result<StreamPosition> {
        let log_index = *self.node.applied().borrow();
        self.published(changelog, true, log_index).await?;
        let cut = self.store.describe_stream(&changelog.stream).await?.readable_ends(Isolation::Committed);
        Ok(StreamPosition { stream: changelog.stream.clone(), cut })
    }

    async fn await_stream(&self, changelog: &TableChangelog) -> Result<()> {
        let changed = || Error::unavailable("the leader has changed");
        let mut progress = self.want(changelog).ok_or_else(changed)?.progress;
        let has_tried = |progress: &Progress| progress.is_empty || progress.has_rows();
        progress.wait_for(has_tried).await.map(drop).map_err(|_| changed())
    }

    async fn published(&self, changelog: &TableChangelog, needs_rows: bool, log_index: u64) -> Result<()> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        let failed = |error: Error| Error {
            message: format!("materialized table {} cannot be read: {}", changelog.table, error.message),
            ..error
        };
        loop {
            let mut progress =
                self.want(changelog).ok_or_else(|| Error::unavailable("the leader has changed"))?.progress;
            let is_overdue = Instant::now() >= deadline;
            match progress.borrow_and_update().clone() {
                // A changelog that has rows must be current, because they may be those of a dropped table.
                Progress { is_empty: true, .. } if !needs_rows => return Ok(()),
                Progress { log_index: Some(published), .. } if published >= log_index => return Ok(()),
                Progress { error: Some((error, seen)), .. }
                    if is_overdue || (seen >= log_index && !error.code.is_retryable()) =>
                {
                    return Err(failed(error));
                }
                _ if is_overdue => {
                    let error = Error::new(Code::Timeout, "its rows have not been copied yet");
                    return Err(failed(error.with_hint("The copy continues. Submit the job again.")));
                }
                _ => {}
            }
            let _unchanged = timeout(CHECK_INTERVAL, progress.changed()).await;
        }
    }

    /// Starts or keeps the publisher of a changelog.
    fn want(&self, changelog: &TableChangelog) -> Option<PublisherHandle> {
        let mut publications = self.lock();
        let publication = publications.as_mut()?.entry(changelog.stream.clone()).or_insert_with(|| {
            let (reports, progress) = watch::channel(Progress::default());
            let (copies, requests) = mpsc::channel(1);
            let Self { node, store, query_server, .. } = self.clone();
            let publisher =
                Publisher { changelog: changelog.clone(), node, store, query_server, reports, known_end: 0 };
            let publisher = AbortOnDropHandle::new(tokio::spawn(publisher.run(requests)));
            Publication {
                handle: PublisherHandle { progress, copies },
                wanted_at: Instant::now(),
                _publisher: publisher,
            }
        });
        publication.wanted_at = Instant::now();
        Some(publication.handle.clone())
    }

    /// Follows the jobs of the cluster until the future is dropped.
    pub(crate) async fn run(self) {
        let _stops = StopGuard(&self);
        let follow = async {
            loop {
                self.node.read(|Machine(state)| read_changelogs(state)).iter().for_each(|read| drop(self.want(read)));
                if let Some(publications) = self.lock().as_mut() {
                    publications.retain(|_, publication| publication.wanted_at.elapsed() < IDLE_TIMEOUT);
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::join!(follow, self.delete_unread(), self.sweep_write_logs());
    }

    async fn delete_unread(&self) {
        let mut may_have_streams = false;
        let mut prefixes = BTreeSet::new();
        loop {
            sleep(IDLE_TIMEOUT).await;
            let has_tables = self.node.read(|Machine(state)| {
                prefixes.extend(
                    state.jobs.values().filter_map(|job| used_prefix(&job.graph)).chain([unscoped_prefix(state)]),
                );
                state.table_jobs().next().is_some()
            });
            may_have_streams |= has_tables || self.lock().as_ref().is_some_and(|all| !all.is_empty());
            if !may_have_streams {
                continue;
            }
            let Ok(mut streams) = self.store.list_streams(None).await else { continue };
            streams.retain(|name, _| prefixes.iter().any(|prefix| name.stream().starts_with(prefix)));
            may_have_streams = !streams.is_empty();
            for name in streams.keys() {
                // The store rejects the deletion while the snapshots of a suspended reader pin the stream.
                if self.lock().as_ref().is_some_and(|all| !all.contains_key(name))
                    && self.store.delete_stream(name, false).await.is_ok()
                {
                    tracing::info!(stream = %name, "deleted the changelog of a materialized table that has no readers");
                }
            }
        }
    }
}

/// Returns the changelogs that running jobs read, in either version of an update.
fn read_changelogs(state: &State) -> Vec<TableChangelog> {
    let graphs = state.jobs.values().filter(|job| !job.state.is_terminal()).flat_map(|job| {
        let plan = job.update.as_ref().and_then(|update| update.plan.as_ref());
        plan.into_iter().flat_map(|plan| [&plan.old.graph, &plan.new.graph]).chain([&job.graph])
    });
    graphs.flat_map(TableChangelog::all).map(|(changelog, _)| changelog).collect()
}
