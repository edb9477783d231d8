//! The replicated state of savepoints that are imported from other clusters. They are reserved, copied and completed
//! like any other savepoint.
//!
//! Invariants: an imported savepoint belongs to no job of this cluster, regardless of its manifest. It has its own id,
//! and a placeholder job id that no other job can have. No savepoint is in the catalogue twice.

use weir_types::ids::{Attempt, BarrierId, ClusterId, JobId, Nonce, Parallelism, RequestId, SnapshotId};
use weir_types::quota::{check_namespace, or_default};
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::command::{Applied, Reply};
use super::{SnapshotEntry, State};
use crate::checkpoint::{Trigger, short};

/// The maximum number of failed imports kept in the catalogue.
const FAILED_MAX: usize = 20;

/// Where an imported savepoint comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The cluster that took it.
    pub cluster: ClusterId,
    /// The savepoint's id in that cluster.
    pub snapshot: SnapshotId,
    /// The savepoint's job in that cluster.
    pub job: JobId,
    /// When the savepoint completed in that cluster.
    pub taken_at: Millis,
    /// The directory from which the files were copied.
    pub directory: String,
}

/// A request to import a savepoint that has been found intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// The request id that the client chose.
    pub request: Option<RequestId>,
    /// The savepoint's id in this cluster.
    pub snapshot: SnapshotId,
    /// A placeholder id for the original job.
    pub job: JobId,
    /// The name of the original job, which selects the job-level quotas and policies.
    pub job_name: String,
    /// The owner of the savepoint. If empty, the default owner is used.
    pub owner: String,
    /// The namespace whose quotas apply. If empty, the default namespace is used.
    pub namespace: String,
    /// The user's annotations for the savepoint.
    pub annotations: Annotations,
    /// The savepoint's barrier id in the original job.
    pub barrier: BarrierId,
    /// The nonce in the savepoint's manifest.
    pub nonce: Nonce,
    /// The directory to which the files are copied.
    pub directory: String,
    /// The time at which the import is aborted if it has not completed.
    pub deadline: Millis,
    /// The parallelism of the original job.
    pub parallelism: Parallelism,
    /// Hash of the job graph that ran.
    pub plan_hash: String,
    /// Bytes of all files and of the manifest.
    pub bytes: u64,
    /// The savepoint's origin.
    pub origin: Origin,
}

impl SnapshotEntry {
    /// Returns the job id to display. For an imported savepoint, this is the job in the original cluster.
    pub fn taken_of(&self) -> &JobId {
        self.origin.as_ref().map_or(&self.job, |origin| &origin.job)
    }

    /// Returns the snapshot's original id, which is the one in its manifest.
    pub fn taken_as(&self) -> &SnapshotId {
        self.origin.as_ref().map_or(&self.id, |origin| &origin.snapshot)
    }
}

impl State {
    /// Checks that a savepoint is not already in the catalogue, either as the original or as an import.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, naming the existing entry.
    pub fn check_import(&self, origin: &Origin, nonce: &Nonce) -> Result<()> {
        let is_there = |entry: &&SnapshotEntry| {
            entry.nonce == *nonce && !matches!(entry.state, SnapshotState::Failed | SnapshotState::Deleting)
        };
        match self.snapshots.values().find(is_there) {
            Some(entry) => Err(Error::new(
                Code::AlreadyExists,
                format!("savepoint {} of cluster {} is already in the catalogue", origin.snapshot, origin.cluster),
            )
            .with_detail(format!("as {}, in {}", entry.id, entry.directory))),
            None => Ok(()),
        }
    }

    pub(super) fn import(&mut self, now: Millis, import: Import) -> Reply {
        if let Some(entry) = self.snapshots.get(&import.snapshot) {
            return super::snapshots::reserved_before(entry, &import.nonce);
        }
        self.check_import(&import.origin, &import.nonce)?;
        if self.known_jobs().any(|id| short(id) == short(&import.job)) {
            let message = format!("a job whose id begins with {} already exists", short(&import.job));
            return Err(Error::new(Code::AlreadyExists, message).with_hint("Try again."));
        }
        let owner = or_default(import.owner);
        let namespace = or_default(import.namespace);
        super::access::check_owner_under(self.rules, &owner)?;
        check_namespace(&namespace)?;
        let entry = SnapshotEntry {
            id: import.snapshot.clone(),
            kind: SnapshotKind::Savepoint,
            job: import.job,
            job_name: import.job_name,
            owner,
            namespace,
            annotations: import.annotations,
            state: SnapshotState::Queued,
            trigger: Trigger::Import,
            barrier: import.barrier,
            attempt: Attempt(0),
            nonce: import.nonce,
            directory: import.directory,
            era: self.clock.era,
            triggered_at: now,
            started_at: None,
            deadline: import.deadline,
            ended_at: None,
            evicts: false,
            charged_bytes: 0,
            estimate_bytes: import.bytes,
            bytes: 0,
            written_bytes: 0,
            rows: 0,
            parallelism: import.parallelism,
            failure: None,
            restored_from: None,
            shares: Vec::new(),
            sources: Vec::new(),
            subtasks: 0,
            plan_hash: import.plan_hash,
            verified: None,
            unrestorable: None,
            deletion: None,
            claim: None,
            origin: Some(import.origin),
            failures: 0,
            first_failed_at: None,
        };
        let room = self.check_limits(now, &entry, &[]);
        let queued = self.full_level(&entry).is_some();
        self.snapshots.insert(entry);
        match room {
            Ok(()) if !queued => self.begin(now, &import.snapshot),
            Ok(()) => {}
            Err(error) => {
                self.fail(now, &import.snapshot, error.clone());
                return Err(error);
            }
        }
        Ok(Applied { snapshot: Some(import.snapshot), queued, ..Applied::default() })
    }

    /// Drops the entries of the oldest failed imports. Each import has its own job id, so the per-job limit on failed
    /// snapshots does not bound them.
    pub(super) fn forget_failed_imports(&mut self) {
        let failed = self.snapshots.values().filter(|entry| entry.origin.is_some() && entry.is_over());
        let mut failed: Vec<_> = failed.map(|entry| (entry.triggered(), entry.id.clone())).collect();
        failed.sort();
        let excess = failed.len().saturating_sub(FAILED_MAX);
        for (_, oldest) in failed.drain(..excess) {
            self.snapshots.remove(&oldest);
        }
    }

    /// Returns the ids of all jobs that have a record or a snapshot entry.
    pub(super) fn known_jobs(&self) -> impl Iterator<Item = &JobId> {
        self.jobs.keys().chain(self.snapshots.values().map(|entry| &entry.job))
    }
}
