//! Describes a requested restore from the catalogue and the cluster's metadata, before the snapshot is read.

use std::collections::BTreeMap;

use weir_types::graph::JobGraph;
use weir_types::ids::{OperatorUid, SnapshotId, StoreId};
use weir_types::output::{CommittedSink, OutputTarget};
use weir_types::quota::{QuotaLevel, or_default};
use weir_types::restore::ClaimMode;
use weir_types::snapshot::SourcePositions;
use weir_types::time::Millis;
use weir_types::{Result, location};

use super::Terms;
use crate::metadata::{JobRecord, RestoreRecord, State, Taken};

/// The user's arguments for a restore.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// A snapshot of the catalogue, or the absolute path of a directory.
    pub from: &'a str,
    /// The namespace in which to look up the snapshot, or `None` for all namespaces.
    pub namespace: Option<&'a str>,
    /// Whether state that matches no operator is dropped instead of failing the restore.
    pub allow_non_restored_state: bool,
}

/// A restore whose snapshot has not been read yet.
#[derive(Clone, Debug)]
pub struct Restoring {
    /// The snapshot to restore, and the restore options.
    pub record: RestoreRecord,
    /// The conditions that the catalogue and the cluster impose.
    pub terms: Terms,
    /// The snapshot or directory from which the original job was itself restored.
    pub restored_from: Option<String>,
    /// The names of the original job's operators.
    pub names: BTreeMap<OperatorUid, String>,
    /// The original job and the snapshot's source positions, if the catalogue has them.
    pub read: Option<(Box<JobRecord>, Vec<SourcePositions>)>,
    /// The store that the original job read from, if it was recorded.
    pub store: Option<StoreId>,
}

/// The properties of the new job that quota and claim checks need.
#[derive(Clone, Copy, Debug)]
pub struct Into<'a> {
    /// The job graph, which includes the job's name.
    pub graph: &'a JobGraph,
    /// The user who submits the job.
    pub owner: &'a str,
    /// The namespace whose quotas apply.
    pub namespace: &'a str,
    /// Whether the job takes ownership of the snapshot.
    pub claim: ClaimMode,
    /// Whether the job may write committed output again.
    pub allow_duplicates: bool,
}

impl Restoring {
    /// Resolves a restore request against the catalogue. `slots_free` is the number of free slots in the cluster.
    ///
    /// # Errors
    /// If the snapshot does not exist or cannot be restored.
    pub fn new(state: &State, asked: Asked<'_>, slots_free: u32) -> Result<Self> {
        let Asked { from, namespace, allow_non_restored_state } = asked;
        let (directory, snapshot) = match state.find_snapshot(from, namespace) {
            Ok(entry) => {
                entry.check_restorable()?;
                (entry.directory.clone(), Some(entry.id.clone()))
            }
            Err(_) if from.starts_with('/') || from.contains("://") => {
                (location::Location::parse(from)?.to_string().trim_end_matches('/').to_owned(), None)
            }
            Err(error) => {
                return Err(error.with_hint("Give a snapshot's id, or the absolute path of its directory."));
            }
        };
        let entry = snapshot.as_ref().and_then(|snapshot| state.snapshots.get(snapshot));
        let job = entry.and_then(|entry| state.jobs.get(&entry.job));
        let operators = job.into_iter().flat_map(|job| &job.graph.operators);
        let names = operators.filter_map(|operator| Some((operator.uid.clone()?, operator.name.clone())));
        let is_foreign = job.is_none() && entry.is_none_or(|entry| entry.origin.is_some());
        Ok(Self {
            terms: Terms { allow_non_restored_state, is_foreign, slots_free, ..Terms::default() },
            restored_from: entry.and_then(|entry| entry.restored_from.clone()),
            names: names.collect(),
            read: entry.zip(job).map(|(entry, job)| (Box::new(job.clone()), entry.sources.clone())),
            store: job.and_then(|job| job.store.clone()),
            // The claim mode is set later, because the script may specify it.
            record: RestoreRecord {
                directory,
                snapshot,
                allow_non_restored_state,
                claim: ClaimMode::default(),
                taken: None,
                partial: Vec::new(),
            },
        })
    }

    /// Records the snapshot's identity from its manifest.
    ///
    /// If the user gave a directory that is not in the catalogue, but the catalogue has the same snapshot, returns that
    /// entry's id and directory. Only the storage can tell whether both paths are the same directory, for example
    /// through a symlink, or whether this is a copy, in which case the original need not be held.
    pub fn identify(&mut self, state: &State, taken: Taken) -> Option<(SnapshotId, String)> {
        let nonce = &self.record.taken.insert(taken).nonce;
        if self.record.snapshot.is_some() {
            return None;
        }
        let entry = state.snapshots.values().find(|entry| entry.nonce == *nonce && entry.failure.is_none())?;
        Some((entry.id.clone(), entry.directory.clone()))
    }

    /// Adds the results of the catalogue and quota checks. The same checks run again when the log entry that creates
    /// the job is applied.
    #[must_use]
    pub fn judged(mut self, now: Millis, state: &State, into: Into<'_>) -> Self {
        let Into { graph, owner, namespace, claim, allow_duplicates } = into;
        let sinks = CommittedSink::of(graph).into_iter().filter(|_| !allow_duplicates);
        let places: Vec<OutputTarget> = sinks.map(|sink| sink.place).collect();
        let levels = QuotaLevel::of(&or_default(namespace.to_owned()), &or_default(owner.to_owned()), &graph.name);
        let entry = self.record.snapshot.as_ref().and_then(|snapshot| state.snapshots.get(snapshot));
        let bytes = entry.map_or(0, |entry| entry.bytes);
        self.record.claim = claim;
        self.terms.claim = claim;
        self.terms.refused.extend(state.check_restore(&self.record).err());
        self.terms.refused.extend(state.check_repeated(&self.record, &places).err());
        self.terms.quota = state.restore_needs(now, &self.record, &levels, bytes);
        self
    }
}
