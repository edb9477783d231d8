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

/// What a user names.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// A snapshot of the catalogue, or the absolute path of a directory.
    pub from: &'a str,
    /// Where the snapshot is looked for; none: everywhere.
    pub namespace: Option<&'a str>,
    /// State that maps to nothing is dropped instead of refused.
    pub allow_non_restored_state: bool,
}

/// A restore, before the snapshot was read.
#[derive(Clone, Debug)]
pub struct Restoring {
    /// What is restored, and how.
    pub record: RestoreRecord,
    /// What the catalogue and the cluster say about it.
    pub terms: Terms,
    /// What the snapshot's own job was restored from.
    pub restored_from: Option<String>,
    /// What that job's operators were called.
    pub names: BTreeMap<OperatorUid, String>,
    /// That job, and how far it had read, if the catalogue knows.
    pub read: Option<(Box<JobRecord>, Vec<SourcePositions>)>,
    /// The store that it read from, if it knew.
    pub store: Option<StoreId>,
}

/// The job that is to start, as far as quotas and claims look at it.
#[derive(Clone, Copy, Debug)]
pub struct Into<'a> {
    /// What it does, and what it is called.
    pub graph: &'a JobGraph,
    /// Who submits it.
    pub owner: &'a str,
    /// Where its quotas apply.
    pub namespace: &'a str,
    /// Whose the snapshot is to be.
    pub claim: ClaimMode,
    /// Its output may repeat what is committed already.
    pub allow_duplicates: bool,
}

impl Restoring {
    /// What the catalogue knows of a restore, with so many free slots in the cluster.
    ///
    /// # Errors
    /// If there is no such snapshot, or if it cannot be restored.
    pub fn new(state: &State, asked: Asked<'_>, slots_free: u32) -> Result<Self> {
        let Asked { from, namespace, allow_non_restored_state } = asked;
        let (directory, snapshot) = match state.find_snapshot(from, namespace) {
            Ok(entry) => {
                entry.check_restorable()?;
                (entry.directory.clone(), Some(entry.id.clone()))
            }
            Err(_) if from.starts_with('/') || from.contains("://") => {
                (location::path(from)?.trim_end_matches('/').to_owned(), None)
            }
            Err(error) => {
                return Err(error.with_hint("Give a snapshot's id, or the absolute path of its directory."));
            }
        };
        let entry = snapshot.as_ref().and_then(|snapshot| state.snapshots.get(snapshot));
        let job = entry.and_then(|entry| state.jobs.get(&entry.job));
        let operators = job.into_iter().flat_map(|job| &job.graph.operators);
        let names = operators.filter_map(|operator| Some((operator.uid.clone()?, operator.name.clone())));
        Ok(Self {
            terms: Terms { allow_non_restored_state, slots_free, ..Terms::default() },
            restored_from: entry.and_then(|entry| entry.restored_from.clone()),
            names: names.collect(),
            read: entry.zip(job).map(|(entry, job)| (Box::new(job.clone()), entry.sources.clone())),
            store: job.and_then(|job| job.store.clone()),
            // The script may say whose the snapshot is to be.
            record: RestoreRecord {
                directory,
                snapshot,
                allow_non_restored_state,
                claim: ClaimMode::default(),
                taken: None,
            },
        })
    }

    /// Notes which snapshot it is, by its manifest. If it was named by a directory that the catalogue does not know, but the catalogue
    /// has that snapshot, this is its id and directory there: storage alone knows whether that is the same place, as behind a link,
    /// or whether this is a copy, for which nobody needs to hold the original.
    pub fn identify(&mut self, state: &State, taken: Taken) -> Option<(SnapshotId, String)> {
        let nonce = &self.record.taken.insert(taken).nonce;
        if self.record.snapshot.is_some() {
            return None;
        }
        let entry = state.snapshots.values().find(|entry| entry.nonce == *nonce && entry.failure.is_none())?;
        Some((entry.id.clone(), entry.directory.clone()))
    }

    /// With what the catalogue and the quotas have to say to it. The log entry that creates the job is checked alike.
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
