//! Receives the uploads of artifacts, and deletes the artifacts that are no longer used.
//!
//! An upload keeps no state in memory, so it can continue with another leader.

use std::time::Duration;

use weir_coordination::metadata::{ArtifactChange, ArtifactKey, Command};
use weir_raft_log::Node;
use weir_types::Result;
use weir_types::time::Millis;
use weir_workers::{ArtifactPart, ArtifactStore};

use crate::cluster::metadata::{Machine, propose};
use crate::snapshots::roots::Roots;
use crate::snapshots::storage::blocking;

/// How long an unused artifact is kept after its latest upload, because the session of a SQL shell may still name it.
pub(crate) const UNUSED_LIFETIME: Duration = Duration::from_hours(24);

/// The artifacts of a cluster: their records in the replicated state, and their files under the checkpoint root.
#[derive(Clone)]
pub(crate) struct ArtifactRegistry {
    pub(crate) node: Node<Machine>,
    pub(crate) checkpoint_root: String,
}

impl ArtifactRegistry {
    /// Charges an artifact to its quotas and stores one of its parts. Returns the offset of the first missing part.
    pub(crate) async fn upload(&self, key: ArtifactKey, owner: String, part: ArtifactPart) -> Result<u64> {
        part.validate()?;
        let store = self.store(&key).await?;
        self.commit(&key, ArtifactChange::Upload { owner, bytes: part.total_bytes }).await?;
        blocking(move || store.append(&key.hash, &part)).await
    }

    /// Deletes an artifact.
    ///
    /// # Errors
    /// `NOT_FOUND` if it is in use, or has been uploaded again after `uploaded_at`.
    pub(crate) async fn delete(&self, key: &ArtifactKey, uploaded_at: Millis) -> Result<()> {
        let store = self.store(key).await?;
        self.commit(key, ArtifactChange::Mark { uploaded_at }).await?;
        let hash = key.hash.clone();
        blocking(move || store.delete(&hash)).await?;
        self.commit(key, ArtifactChange::Remove).await
    }

    async fn store(&self, key: &ArtifactKey) -> Result<ArtifactStore> {
        let root = self.checkpoint_root.as_str();
        self.node.read(|machine| Roots::of(&machine.0, [root; 2])).check_usable(root).await?;
        ArtifactStore::new(root, &key.namespace)
    }

    async fn commit(&self, key: &ArtifactKey, change: ArtifactChange) -> Result<()> {
        propose(&self.node, &Command::Artifact(key.clone(), change)).await?.map(drop)
    }
}
