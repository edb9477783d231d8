//! Garbage collection of the resources that ended jobs, failed snapshots and killed JobManagers leave in the stream
//! store or on disk. It runs periodically and on request.
//!
//! Invariant: every resource is committed to the log before it is created. The leader therefore lists the resources
//! first, and then reads the committed metadata through the log. A resource that is unreferenced at that point will
//! never be referenced again. Only resources tagged with the id of this cluster or of one of its jobs are touched.

mod directories;
mod judge;
mod shared_files;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use weir_net::outbound::Retry;
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_service::Shutdown;
use weir_state::store::upload_target;
use weir_store_client::StoreClient;
use weir_types::group::GroupCheckpointState;
use weir_types::ids::ClusterId;
use weir_types::location::{Location, is_object_url};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use crate::artifacts::{ArtifactRegistry, UNUSED_LIFETIME};
use crate::cluster::metadata::{Machine, now};
use crate::snapshots::storage;
use judge::{Garbage, Inventory, References};

/// The interval between periodic collections.
const INTERVAL: Duration = Duration::from_secs(60);
/// The delay between a notification and the collection, which lets the regular cleanup finish first.
const SETTLE: Duration = Duration::from_millis(500);
/// The same delay if checkpoints are in a bucket, where each listing is a billed request.
const SETTLE_IN_BUCKET: Duration = Duration::from_secs(10);
/// The default time for which a directory must be unmodified before a user-requested collection removes it.
const OLDER_THAN: Duration = Duration::from_secs(600);

/// The reason reported for a directory that remains after the snapshot's files were removed.
const OTHER_FILES: &str = "it contains files that are not part of a snapshot";

/// The garbage collector.
pub(crate) struct Collector {
    pub(crate) cluster: ClusterId,
    pub(crate) store: StoreClient,
    pub(crate) node: Node<Machine>,
    pub(crate) checkpoint_root: String,
    pub(crate) savepoint_root: String,
    /// Notified when something has ended that may have left garbage.
    pub(crate) garbage: Arc<Notify>,
}

impl Collector {
    /// Runs until `shutdown` is requested.
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let delay = if is_object_url(&self.checkpoint_root) { SETTLE_IN_BUCKET } else { SETTLE };
        let mut retry = Retry::with_warning("could not look for garbage, trying again");
        loop {
            let pause = match self.collect().await {
                Ok(()) => {
                    retry.reset();
                    INTERVAL
                }
                Err(error) => retry.failed(&error),
            };
            let asked = async {
                self.garbage.notified().await;
                tokio::time::sleep(delay).await;
            };
            tokio::select! {
                () = shutdown.requested() => return,
                () = tokio::time::sleep(pause) => {}
                () = asked => {}
            }
        }
    }

    /// Removes the resources that are certainly garbage. Savepoints that are not in the catalogue are removed only at a
    /// user's request.
    async fn collect(&self) -> Result<()> {
        self.collect_artifacts(UNUSED_LIFETIME, false).await;
        let (garbage, _) = self.look().await?;
        for garbage in garbage.into_iter().filter(|garbage| !matches!(garbage, Garbage::Savepoint(..))) {
            match self.remove(&garbage).await {
                Ok(true) => tracing::info!(%garbage, reason = garbage.reason(), "removed by garbage collection"),
                Ok(false) => {}
                Err(error) if error.code == Code::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Runs a user-requested collection. Removes the garbage that is old enough, unless the request is a dry run.
    pub(crate) async fn asked(&self, request: pb::CollectGarbageRequest) -> Result<pb::CollectGarbageReply> {
        let older_than = request.older_than_ms.map_or(OLDER_THAN, Duration::from_millis);
        let (garbage, known) = self.look().await?;
        let mut reply = pb::CollectGarbageReply::default();
        let mut failed = Vec::new();
        for garbage in garbage {
            let mut view = pb::Garbage {
                kind: garbage.kind().to_owned(),
                name: garbage.to_string(),
                reason: garbage.reason(),
                ..pb::Garbage::default()
            };
            let verdict = match self.kept_because(&garbage, &known, older_than).await {
                Ok((bytes, kept)) => {
                    view.bytes = bytes;
                    match kept {
                        Some(kept) => Ok(Some(kept)),
                        None if request.dry_run => Ok(None),
                        None => self.remove(&garbage).await.map(|gone| (!gone).then(|| OTHER_FILES.to_owned())),
                    }
                }
                Err(error) => Err(error),
            };
            (view.outcome, view.detail) = match verdict {
                Ok(None) if request.dry_run => ("found".to_owned(), String::new()),
                Ok(None) => ("removed".to_owned(), String::new()),
                Ok(Some(kept)) => ("kept".to_owned(), kept),
                // The resource was removed concurrently, or a failed savepoint left no files.
                Err(error) if error.code == Code::NotFound => continue,
                Err(error) => {
                    failed.push((reply.garbage.len(), garbage));
                    ("failed".to_owned(), error.to_string())
                }
            };
            if view.outcome == "removed" {
                tracing::info!(kind = view.kind, name = view.name, reason = view.reason, "removed on request");
            }
            reply.garbage.push(view);
        }
        if !failed.is_empty() {
            // Do not report failures for garbage that has disappeared in the meantime.
            let (left, _) = self.look().await?;
            for (index, _) in failed.into_iter().rev().filter(|(_, garbage)| !left.contains(garbage)) {
                reply.garbage.remove(index);
            }
        }
        reply.garbage.extend(self.collect_artifacts(older_than, request.dry_run).await);
        Ok(reply)
    }

    /// Deletes the unused artifacts that have not been uploaded for `older_than`, and reports all unused ones.
    async fn collect_artifacts(&self, older_than: Duration, is_dry_run: bool) -> Vec<pb::Garbage> {
        let registry = ArtifactRegistry { node: self.node.clone(), checkpoint_root: self.checkpoint_root.clone() };
        let mut report = Vec::new();
        for (key, record) in self.node.read(|machine| machine.0.unused_artifacts()) {
            let name = format!("{}/{}", key.namespace, key.hash);
            let age = Duration::from_millis(now().0.saturating_sub(record.uploaded_at.0));
            let (outcome, detail) = if age < older_than && !record.is_marked {
                ("kept", "it was uploaded recently".to_owned())
            } else if is_dry_run {
                ("found", String::new())
            } else {
                match registry.delete(&key, record.uploaded_at).await {
                    Ok(()) => {
                        tracing::info!(name, "removed an unused artifact");
                        ("removed", String::new())
                    }
                    Err(error) if error.code == Code::NotFound => continue,
                    Err(error) => {
                        tracing::warn!(name, %error, "could not remove an unused artifact");
                        ("failed", error.to_string())
                    }
                }
            };
            report.push(pb::Garbage {
                kind: "artifact".to_owned(),
                name,
                reason: "no job, snapshot or function names it".to_owned(),
                bytes: Some(record.bytes),
                outcome: outcome.to_owned(),
                detail,
            });
        }
        report
    }

    /// Returns the size of a garbage directory, and the reason to keep it anyway, if there is one.
    async fn kept_because(
        &self,
        garbage: &Garbage,
        known: &References,
        older_than: Duration,
    ) -> Result<(Option<u64>, Option<String>)> {
        let Some(path) = garbage.directory() else { return Ok((None, None)) };
        let cluster = self.cluster.clone();
        let (snapshot, ours) = match garbage {
            Garbage::Savepoint(snapshot, _) => (snapshot.clone(), known.is_ours(snapshot.as_str())),
            Garbage::Checkpoint(snapshot, _) => (snapshot.clone(), true),
            Garbage::Failed(entry) => (entry.id.clone(), true),
            Garbage::Group(..) | Garbage::GroupCheckpoint(..) | Garbage::Pin(..) => return Ok((None, None)),
            // Every possible writer is known to have ended, so no age check is needed.
            Garbage::Shared(..) | Garbage::Empty(_) => return Ok((None, None)),
        };
        let failed = if let Garbage::Failed(entry) = garbage { Some(entry.clone()) } else { None };
        let look = storage::blocking(move || {
            if let Some(entry) = failed
                && !directories::has_remains(&entry)?
            {
                return Err(Error::not_found("the failed savepoint left no files"));
            }
            directories::look(&cluster, &snapshot, ours, &path)
        });
        let look = look.await?;
        let young = (look.unchanged < older_than).then(|| {
            format!("it changed {} s ago; the minimum age is {} s", look.unchanged.as_secs(), older_than.as_secs())
        });
        Ok((Some(look.bytes), look.foreign.or(young)))
    }

    /// Returns the current garbage, and the metadata references that were used to identify it.
    async fn look(&self) -> Result<(Vec<Garbage>, References)> {
        let found = self.found().await?;
        let known = self.node.read_committed(|machine| References::of(&machine.0)).await?;
        Ok((judge::garbage(&found, &known), known))
    }

    async fn found(&self) -> Result<Inventory> {
        let roots = (Location::parse(&self.checkpoint_root)?, Location::parse(&self.savepoint_root)?);
        let (jobs, checkpoints, savepoints) = storage::blocking(move || {
            let jobs = shared_files::job_directories(&roots.0)?;
            Ok((jobs, directories::checkpoints_below(&roots.0)?, directories::savepoints_below(&roots.1)?))
        })
        .await?;
        let streams: BTreeSet<StreamName> = self.node.read(|machine| {
            let sources = machine.0.jobs.values().flat_map(|job| &job.sources);
            sources.filter_map(|source| Some(source.group.as_ref()?.stream.clone())).collect()
        });
        if streams.is_empty() {
            return Ok(Inventory { checkpoints, savepoints, jobs, ..Inventory::default() });
        }
        let groups = self.store.list_groups(None).await?;
        let mut pins = Vec::new();
        for stream in streams {
            match self.store.pins(&stream).await {
                Ok(found) => pins.extend(found.into_iter().map(|pin| (stream.clone(), pin.holder))),
                // The pins of a damaged stream are unknown. Skip it so that the other streams are still cleaned up.
                Err(error) if matches!(error.code, Code::NotFound | Code::Corrupt | Code::Io) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Inventory { groups, pins, checkpoints, savepoints, jobs })
    }

    /// Removes one resource, and returns whether it was removed.
    async fn remove(&self, garbage: &Garbage) -> Result<bool> {
        match garbage {
            Garbage::Group(group, job) => self.store.delete_group(group, Some(job), true).await?,
            Garbage::GroupCheckpoint(group, job, snapshot, GroupCheckpointState::Outstanding) => {
                self.store.cancel_checkpoint(group, snapshot, Some(job)).await?;
            }
            Garbage::GroupCheckpoint(group, job, snapshot, _) => {
                self.store.release_checkpoint(group, snapshot, Some(job)).await?;
            }
            Garbage::Pin(stream, holder) => self.store.unpin(stream, holder).await?,
            Garbage::Checkpoint(_, path) => return self.sweep(path.clone(), true).await,
            Garbage::Savepoint(_, path) => return self.sweep(path.clone(), false).await,
            Garbage::Shared(of_the_job, name) => {
                let of_the_job = of_the_job.clone();
                let stray = name.clone();
                storage::blocking(move || {
                    storage::delete_shared_files(&of_the_job, |name| name == upload_target(&stray))
                })
                .await?;
            }
            Garbage::Empty(of_the_job) => {
                let of_the_job = of_the_job.clone();
                storage::blocking(move || storage::delete_shared_files(&of_the_job, |_| false)).await?;
            }
            Garbage::Failed(entry) => {
                let entry = entry.clone();
                return storage::blocking(move || {
                    Ok(directories::has_remains(&entry)? && directories::remove(&entry.directory.parse()?, false)?)
                })
                .await;
            }
        }
        Ok(true)
    }

    async fn sweep(&self, path: Location, checkpoint: bool) -> Result<bool> {
        storage::blocking(move || directories::remove(&path, checkpoint)).await
    }
}
