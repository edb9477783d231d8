//! The place to which a subtask writes its part of one snapshot.
//!
//! Invariant: the snapshot counts as being written on this TaskManager until the last write or deletion has ended.

use std::sync::Arc;

use tokio::runtime::Handle;
use tracing::warn;
use weir_state::store::check_roots;
use weir_state::{Budgeted, LocalCopies, WriteBudget, open_store};
use weir_types::ids::{BarrierId, SnapshotId};
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use crate::runtime::grants::Writer;

/// The directory of a snapshot, with the thread and the grant with which a subtask writes to it.
pub(crate) struct Destination {
    pub(crate) barrier: BarrierId,
    pub(crate) snapshot: SnapshotId,
    pub(crate) writer: Arc<Writer>,
    directory: String,
    files: Handle,
    copies: Arc<LocalCopies>,
    roots: Arc<[String]>,
}

impl Destination {
    pub(crate) fn new(
        files: Handle,
        barrier: &Barrier,
        copies: Arc<LocalCopies>,
        roots: Arc<[String]>,
        writer: Arc<Writer>,
    ) -> Self {
        let Barrier { id, snapshot, directory, .. } = barrier.clone();
        Self { barrier: id, snapshot, writer, directory, files, copies, roots }
    }

    /// Runs `work` on the files thread.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let ended = self.files.spawn_blocking(work).await;
        ended
            .map_err(|error| Error::internal("writing snapshot files was interrupted").with_detail(error.to_string()))?
    }

    /// Opens the directory, so that every write is charged to the grant and copied locally. Blocks.
    ///
    /// # Errors
    /// Those of [`check_roots`].
    pub(crate) fn open(&self) -> Result<Budgeted> {
        check_roots(&self.directory, &self.roots)?;
        let store = self.copies.keeping(&self.directory, self.barrier, open_store(&self.directory)?);
        Ok(Budgeted::new(store, Arc::clone(&self.writer) as Arc<dyn WriteBudget>))
    }

    /// Deletes the files of an aborted snapshot in the background, and its directory if that is then empty.
    pub(crate) fn discard(self: &Arc<Self>, paths: Vec<String>) {
        let destination = Arc::clone(self);
        self.files.spawn_blocking(move || {
            let Self { snapshot, directory, .. } = destination.as_ref();
            let deleted = open_store(directory).and_then(|store| {
                store.delete_all(&paths)?;
                store.delete_directory()
            });
            if let Err(error) = deleted {
                warn!(%snapshot, directory, %error, "could not remove the files of an aborted snapshot");
            }
        });
    }
}
