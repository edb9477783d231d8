//! Who has made which stream and reader group, for those that people with a login, or their jobs, have made.
//!
//! Invariant: a crash may leave a thing without its owner, so that it takes an admin to delete it, but never with another one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::sync::Mutex;
use weir_types::Result;

use super::authenticator::{read, write};

/// Owners by the kind and name of their things.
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

    /// Creates a thing, which is its maker's unless it `exists` already.
    pub(super) async fn create<T>(
        &self,
        thing: &str,
        maker: Option<&str>,
        exists: impl FnOnce() -> bool,
        create: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut owners = self.of.lock().await;
        let is_new = !exists();
        // One of this name may have gone with its stream.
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

    /// A thing was deleted, though another one of its name `exists` by now, perhaps.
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
