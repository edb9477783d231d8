//! Authenticates the store's callers against the latest keyring from the leading JobManager. The keyring is saved on
//! disk, so jobs and users can authenticate while there is no leader, even after the store restarts.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use weir_access::{Authenticator, CallContext, Caller, Keyring, Trail};
use weir_proto::pb::access::v1 as pb;
use weir_proto::pb::access::v1::keyrings_server::Keyrings;
use weir_types::access::{AuditRecord, Secret};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::owners::Owners;
use super::streams::status;
use crate::store::{Store, blocking};

/// The store's authenticator. Clones share their state.
#[derive(Clone)]
pub(crate) struct StoreAuthenticator(Arc<Inner>);

struct Inner {
    file: PathBuf,
    /// The current keyring, or `None` if no leader has sent one yet.
    keyring: RwLock<Option<Keyring>>,
    /// The known contents of the keyring file. The lock is held while the file is written.
    saved: Mutex<String>,
    owners: Owners,
    trail: Trail,
}

impl StoreAuthenticator {
    /// Creates the authenticator with the keyring that was last saved.
    pub(crate) fn open(store: &Store) -> Self {
        let directory = &store.config().data_dir;
        let file = directory.join("keyring.json");
        let keyring = RwLock::new(read(&file));
        let saved = Mutex::default();
        Self(Arc::new(Inner { file, keyring, saved, owners: Owners::open(directory), trail: Trail::new(directory) }))
    }

    pub(super) fn owners(&self) -> &Owners {
        &self.0.owners
    }

    pub(super) fn trail(&self) -> &Trail {
        &self.0.trail
    }

    /// Writes audit records for the rejections that were counted instead of logged individually. Never returns.
    pub(super) async fn keep_counting(&self) {
        loop {
            self.0.trail.counted().await.iter().for_each(|record| self.0.trail.write(record));
        }
    }

    async fn set(self, json: String) -> Result<()> {
        let mut saved = self.0.saved.lock().await;
        if *saved == json {
            return Ok(());
        }
        let keyring = serde_json::from_str(&json)
            .map_err(|error| Error::invalid("invalid keyring").with_detail(error.to_string()))?;
        // Update memory before the file, so that a full disk cannot prevent a revocation.
        *self.0.keyring.write() = Some(keyring);
        saved.clear();
        write(self.0.file.clone(), json.clone()).await?;
        *saved = json;
        Ok(())
    }
}

impl Authenticator for StoreAuthenticator {
    async fn catch_up(&self, _token: &Secret) -> Result<()> {
        Ok(())
    }

    fn identify(&self, token: &Secret) -> Result<Caller> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        match &*self.0.keyring.read() {
            Some(keyring) => keyring.identify(token, Millis(now.as_millis() as u64)),
            None => Err(Error::unavailable("the store has not yet received the valid tokens from a JobManager")
                .with_hint("Start a JobManager with this store's address and a certificate from the same CA.")),
        }
    }

    async fn refused(&self, record: AuditRecord) {
        if let Some(record) = self.0.trail.count(record) {
            self.0.trail.write(&record);
        }
    }
}

#[tonic::async_trait]
impl Keyrings for StoreAuthenticator {
    async fn set_keyring(&self, request: Request<pb::Keyring>) -> Result<Response<pb::KeyringSet>, Status> {
        // Ignore the keyring while security is off. Otherwise anyone could plant one for use after security is enabled.
        if CallContext::of(&request).map_err(status)?.caller.is_checked() {
            // Run to completion even if the caller disconnects, so that a later keyring cannot be written before this
            // one.
            let set = tokio::spawn(self.clone().set(request.into_inner().json)).await;
            set.unwrap_or_else(|_| Err(Error::unavailable("the store is shutting down"))).map_err(status)?;
        }
        Ok(Response::new(pb::KeyringSet {}))
    }
}

/// Reads a JSON file. Returns `None` if it is missing or damaged, which never grants additional permissions.
pub(super) fn read<T: DeserializeOwned>(file: &std::path::Path) -> Option<T> {
    let read = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    if let Err(error) = &read
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(file = %file.display(), %error, "ignoring a file that could not be read");
    }
    read.ok()
}

/// Replaces a JSON file durably.
pub(super) async fn write(file: PathBuf, json: String) -> Result<()> {
    blocking(move || {
        weir_durable::replace_file(&file, json.as_bytes())
            .map_err(|error| Error::io(format!("could not write {}", file.display()), &error))
    })
    .await
}
