//! Reads the manifests below some directories, and groups them by job. All I/O is blocking.
//!
//! Only one manifest is in memory at a time, and each job keeps the script and the plan of its newest one.

use std::collections::{BTreeMap, BTreeSet};

use weir_state::manifest::{JobContext, MANIFEST, Manifest, Totals, read_manifest};
use weir_state::open_directory;
use weir_state::store::SHARED_DIRECTORY;
use weir_types::graph::JobGraph;
use weir_types::ids::{BarrierId, ClusterId, JobId, NAME_BYTES_MAX, Nonce, Parallelism, SnapshotId, truncated};
use weir_types::location::Location;
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::snapshots::migrations::read_plan;

/// The depth of a checkpoint below the parent of the checkpoint root.
const DEPTH_MAX: usize = 3;
/// The number of directories after which a search fails.
const VISITS_MAX: usize = 100_000;

/// The snapshots that a search has found.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) jobs: BTreeMap<JobId, FoundJob>,
    pub(super) unreadable: Vec<UnreadableSnapshot>,
    pub(super) warnings: Vec<String>,
}

/// A job as its newest snapshot describes it.
pub(super) struct FoundJob {
    pub(super) id: JobId,
    pub(super) name: String,
    pub(super) cluster: ClusterId,
    pub(super) context: JobContext,
    pub(super) sql: Option<String>,
    pub(super) graph: Option<JobGraph>,
    /// Whether the newest snapshot holds prepared output.
    pub(super) has_transactions: bool,
    pub(super) newest: FoundSnapshot,
    pub(super) snapshots: BTreeMap<BarrierId, FoundSnapshot>,
}

/// The summary of a manifest.
#[derive(Clone)]
pub(super) struct FoundSnapshot {
    pub(super) id: SnapshotId,
    pub(super) kind: SnapshotKind,
    pub(super) barrier: BarrierId,
    pub(super) nonce: Nonce,
    pub(super) taken_at: Millis,
    pub(super) parallelism: Parallelism,
    pub(super) plan_hash: String,
    pub(super) totals: Totals,
    pub(super) directory: String,
}

/// A directory whose manifest is damaged or has a newer format.
pub(super) struct UnreadableSnapshot {
    pub(super) directory: String,
    pub(super) error: Error,
}

impl UnreadableSnapshot {
    /// Returns the short id of the job and the barrier, with which the name of a snapshot's directory ends.
    pub(super) fn position(&self) -> Option<(&str, BarrierId)> {
        let mut parts = self.directory.rsplit('-');
        let barrier = BarrierId(parts.next()?.parse().ok()?);
        Some((parts.next()?, barrier))
    }
}

impl Scan {
    /// Searches directories for snapshots, except those that `own` has taken and those with a nonce in `copies`.
    pub(super) fn run(directories: &[String], own: &ClusterId, copies: &BTreeSet<String>) -> Result<Self> {
        let mut scan = Self::default();
        let mut pending: Vec<(Location, usize)> =
            directories.iter().rev().map(|directory| Ok((Location::parse(directory)?, 0))).collect::<Result<_>>()?;
        let mut visited = BTreeSet::new();
        while let Some((location, depth)) = pending.pop() {
            if !visited.insert(location.clone()) {
                continue;
            }
            if visited.len() > VISITS_MAX {
                return Err(Error::new(
                    Code::ResourceExhausted,
                    format!("there are more than {VISITS_MAX} directories"),
                )
                .with_hint("Name the directories of single jobs."));
            }
            let directory = open_directory(&location);
            // A listing has only regular files. Opening a named pipe would block.
            if !directory.list()?.iter().any(|name| name == MANIFEST) {
                let names = if depth < DEPTH_MAX { directory.directories()? } else { Vec::new() };
                let below = names.iter().filter(|name| *name != SHARED_DIRECTORY && *name != "lost+found");
                pending.extend(below.map(|name| (location.join(name), depth + 1)));
                continue;
            }
            match read_manifest(directory.as_ref()) {
                Ok(manifest) if manifest.cluster == *own || copies.contains(&manifest.nonce.0) => {}
                Ok(manifest) => scan.add(manifest, location.to_string()),
                // The snapshot was aborted, or this cluster has just deleted it.
                Err(error) if matches!(error.code, Code::FailedPrecondition | Code::NotFound) => {}
                Err(error) if matches!(error.code, Code::Corrupt | Code::Unsupported) => {
                    scan.unreadable.push(UnreadableSnapshot { directory: location.to_string(), error });
                }
                Err(error) => return Err(error),
            }
        }
        if scan.jobs.is_empty() {
            scan.warnings.push(format!("there is no snapshot of another cluster in {}", directories.join(" or ")));
        }
        Ok(scan)
    }

    fn add(&mut self, manifest: Manifest, directory: String) {
        let snapshot = FoundSnapshot {
            id: manifest.snapshot.clone(),
            kind: manifest.kind,
            barrier: manifest.barrier,
            nonce: manifest.nonce.clone(),
            taken_at: manifest.created_at,
            parallelism: manifest.parallelism,
            plan_hash: manifest.graph_hash.clone(),
            totals: manifest.totals(),
            directory,
        };
        if let Some(job) = self.jobs.get_mut(&manifest.job).filter(|job| job.newest.barrier >= snapshot.barrier) {
            job.snapshots.entry(snapshot.barrier).or_insert(snapshot);
            return;
        }
        let mut snapshots = self.jobs.remove(&manifest.job).map(|job| job.snapshots).unwrap_or_default();
        snapshots.insert(snapshot.barrier, snapshot.clone());
        let job = FoundJob {
            graph: read_plan(&manifest),
            has_transactions: manifest.operators.iter().any(|part| part.prepared.is_some()),
            name: truncated(&manifest.job_name, NAME_BYTES_MAX).to_owned(),
            id: manifest.job,
            cluster: manifest.cluster,
            context: manifest.job_context.unwrap_or_default(),
            sql: manifest.query,
            newest: snapshot,
            snapshots,
        };
        self.jobs.insert(job.id.clone(), job);
    }
}
