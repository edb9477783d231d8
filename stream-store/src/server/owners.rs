//! Records the owners of streams and reader groups that authenticated users or their jobs have created.
//!
//! Invariant: a crash may leave a resource without an owner, so that only an admin can delete it, but never with the
//! wrong owner.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::sync::Mutex;
use weir_types::Result;
use weir_types::stream::StreamName;

use super::authenticator::{read, write};

/// The owners, keyed by the kind and name of the resource.
pub(super) struct Owners {
    file: PathBuf,
    of: Mutex<BTreeMap<String, String>>,
}

impl Owners {
    pub(super) fn open(directory: &Path) -> Self {
        let file = directory.join("owners.json");
        Self { of: Mutex::new(read(&file).unwrap_or_default()), file }
    }

    pub(super) async fn of(&self, thing: &str) -> Option<String> {
        self.of.lock().await.get(thing).cloned()
    }

    /// Creates a resource and records `maker` as its owner, unless the resource already `exists`.
    pub(super) async fn create<T>(
        &self,
        thing: &str,
        maker: Option<&str>,
        exists: impl FnOnce() -> bool,
        create: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut owners = self.of.lock().await;
        let is_new = !exists();
        // Remove a stale owner: a group of this name may have been deleted together with its stream.
        if is_new && owners.remove(thing).is_some() {
            self.save(&owners).await?;
        }
        let Some(maker) = maker.filter(|_| is_new) else {
            drop(owners);
            return create.await;
        };
        let created = create.await?;
        owners.insert(thing.to_owned(), maker.to_owned());
        self.save(&owners).await.map(|()| created)
    }

    /// Removes the owner of a deleted resource, unless a resource of that name `exists` again.
    pub(super) async fn forget(&self, thing: &str, exists: impl FnOnce() -> bool) {
        let mut owners = self.of.lock().await;
        if !exists() && owners.remove(thing).is_some() {
            let _forgotten_when_the_name_is_taken_again = self.save(&owners).await;
        }
    }

    async fn save(&self, owners: &BTreeMap<String, String>) -> Result<()> {
        write(self.file.clone(), serde_json::json!(owners).to_string()).await
    }
}

/// Returns the key under which a stream's owner is recorded. The audit log uses the same text.
pub(super) fn stream_key(stream: &StreamName) -> String {
    format!("stream {stream}")
}
