//! Records the artifacts of each namespace, charges them to quotas, and decides when they may be deleted.
//!
//! Invariants: an artifact is recorded before its first byte is stored. It is marked before its files are deleted, and
//! neither a job nor a function can name a marked artifact.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::artifact::{hashes_in, missing};
use weir_types::declared::ObjectKind;
use weir_types::quota::{QuotaDimension, QuotaLevel};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::State;
use super::command::{Applied, Reply};

/// The maximum number of artifacts in a namespace.
const ARTIFACTS_MAX: usize = 1000;

/// The identity of an artifact. Namespaces share no artifacts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArtifactKey {
    /// The namespace.
    pub namespace: String,
    /// The hash of the contents.
    pub hash: String,
}

/// The record of an artifact, whose upload may be incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactRecord {
    /// The user who first uploaded it.
    pub owner: String,
    /// The size.
    pub bytes: u64,
    /// The time of the latest upload request.
    pub uploaded_at: Millis,
    /// Whether it is marked for deletion.
    pub is_marked: bool,
}

/// All artifacts of a cluster.
pub type Artifacts = BTreeMap<ArtifactKey, ArtifactRecord>;

/// A step in the life cycle of an artifact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArtifactChange {
    /// Records an upload request.
    Upload {
        /// The user who is charged if the artifact is new.
        owner: String,
        /// The size.
        bytes: u64,
    },
    /// Marks an unused artifact for deletion.
    Mark {
        /// The upload time that the collector has seen. A later upload keeps the artifact.
        uploaded_at: Millis,
    },
    /// Removes the record of a marked artifact, whose files are gone.
    Remove,
}

impl State {
    /// Returns the artifacts that no live job, snapshot or persistent function names.
    pub fn unused_artifacts(&self) -> Artifacts {
        let mut used = BTreeSet::new();
        for job in self.jobs.values() {
            let planned = job.update.iter().flat_map(|update| &update.plan).flat_map(|plan| plan.new.graph.artifacts());
            let previous = job.versions.previous.iter().flat_map(|previous| previous.graph.artifacts());
            for artifact in job.graph.artifacts().into_iter().chain(planned).chain(previous) {
                if !job.state.is_terminal() || self.snapshots_of(&job.id).iter().any(|entry| !entry.is_over()) {
                    used.insert(key(&job.namespace, &artifact.hash));
                }
            }
        }
        for (namespace, record) in self.declared.iter() {
            if record.declaration.kind == ObjectKind::Function {
                used.extend(hashes_in(&record.declaration.text).map(|hash| key(namespace, hash)));
            }
        }
        let mut unused = self.artifacts.clone();
        unused.retain(|key, _| !used.contains(key));
        unused
    }

    /// Checks that a new job or function may name an artifact.
    pub(super) fn check_artifact(&self, namespace: &str, hash: &str) -> Result<()> {
        match self.artifacts.get(&key(namespace, hash)) {
            Some(record) if !record.is_marked => Ok(()),
            _ => Err(missing(namespace, hash)),
        }
    }

    /// Returns the size of the artifacts that count towards a level.
    pub(super) fn artifact_bytes_at(&self, level: &QuotaLevel) -> u128 {
        let charged = self.artifacts.iter().filter(|(key, record)| level.covers(&key.namespace, &record.owner, ""));
        charged.map(|(_, record)| u128::from(record.bytes)).sum()
    }

    pub(super) fn change_artifact(&mut self, now: Millis, key: ArtifactKey, change: ArtifactChange) -> Reply {
        match change {
            ArtifactChange::Upload { owner, bytes } => {
                self.upload_artifact(key, ArtifactRecord { owner, bytes, uploaded_at: now, is_marked: false })?;
            }
            ArtifactChange::Mark { uploaded_at } => {
                let is_unused = self.unused_artifacts().contains_key(&key);
                match self.artifacts.get_mut(&key) {
                    Some(record) if is_unused && record.uploaded_at == uploaded_at => record.is_marked = true,
                    _ => return Err(Error::not_found(format!("there is no unused artifact {}", key.hash))),
                }
            }
            ArtifactChange::Remove => self.artifacts.retain(|other, record| *other != key || !record.is_marked),
        }
        Ok(Applied::default())
    }

    fn upload_artifact(&mut self, key: ArtifactKey, new: ArtifactRecord) -> Result<()> {
        if let Some(record) = self.artifacts.get_mut(&key) {
            if record.is_marked {
                return Err(Error::unavailable(format!("artifact {} is being deleted", key.hash))
                    .with_hint("Try again in a moment."));
            }
            if record.bytes != new.bytes {
                return Err(Error::invalid(format!(
                    "artifact {} has {} bytes, not {}",
                    key.hash, record.bytes, new.bytes
                )));
            }
            record.uploaded_at = new.uploaded_at;
            return Ok(());
        }
        let hint = "An admin can delete unused artifacts with `weir snapshots gc`.";
        if self.artifacts.keys().filter(|other| other.namespace == key.namespace).count() >= ARTIFACTS_MAX {
            let message = format!("namespace {} already has {ARTIFACTS_MAX} artifacts", key.namespace);
            return Err(Error::new(Code::ResourceExhausted, message).with_hint(hint));
        }
        for level in
            [QuotaLevel::Cluster, QuotaLevel::Namespace(key.namespace.clone()), QuotaLevel::Owner(new.owner.clone())]
        {
            // Like a savepoint, an artifact must leave room for the checkpoints of running jobs.
            let used = || self.bytes_at(&level).saturating_add(self.checkpoint_reserve(&level));
            self.quotas.check(&level, QuotaDimension::Bytes, new.bytes, used).map_err(|error| error.with_hint(hint))?;
        }
        self.artifacts.insert(key, new);
        Ok(())
    }
}

fn key(namespace: &str, hash: &str) -> ArtifactKey {
    ArtifactKey { namespace: namespace.to_owned(), hash: hash.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_and_a_deletion_exclude_each_other() {
        let mut state = State::default();
        let upload = || ArtifactChange::Upload { owner: "ada".to_owned(), bytes: 7 };
        let mark = |at| ArtifactChange::Mark { uploaded_at: Millis(at) };
        let mut apply =
            |at, change| state.change_artifact(Millis(at), key("shop", "0a"), change).err().map(|error| error.code);
        assert_eq!(apply(1, upload()), None);
        assert_eq!(apply(2, upload()), None);
        assert_eq!(apply(3, mark(1)), Some(Code::NotFound));
        assert_eq!(apply(3, ArtifactChange::Remove), None);
        assert_eq!(apply(3, mark(2)), None);
        assert_eq!(apply(4, upload()), Some(Code::Unavailable));
        assert!(state.check_artifact("shop", "0a").is_err());
        assert_eq!(state.usage(&QuotaLevel::Owner("ada".to_owned())).bytes, 7);
        state.change_artifact(Millis(5), key("shop", "0a"), ArtifactChange::Remove).unwrap();
        assert_eq!(state.usage(&QuotaLevel::Cluster).bytes, 0);
    }
}
