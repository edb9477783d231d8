//! Who may come into the store: it goes by the keyring that the leading JobManager has told it last, and keeps that on its disk, so that
//! jobs and people get on while no JobManager leads, also after a restart.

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

/// Clones are the same one.
#[derive(Clone)]
pub(crate) struct StoreAuthenticator(Arc<Inner>);

struct Inner {
    file: PathBuf,
    /// None: no leader has told one yet.
    keyring: RwLock<Option<Keyring>>,
    /// What is known to be in the file; held while that is written.
    saved: Mutex<String>,
    owners: Owners,
    trail: Trail,
}

impl StoreAuthenticator {
    /// With what the store has been told before.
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

    /// Enters refusals that were only counted; never ends.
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
        // First: a full disk keeps no token from being revoked.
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
        // Without security anybody could leave one here for the day that it is switched on.
        if CallContext::of(&request).map_err(status)?.caller.is_checked() {
            // To its end, if its caller goes away: the next one must not be written before it.
            let set = tokio::spawn(self.clone().set(request.into_inner().json)).await;
            set.unwrap_or_else(|_| Err(Error::unavailable("the store is shutting down"))).map_err(status)?;
        }
        Ok(Response::new(pb::KeyringSet {}))
    }
}

/// What a file of JSON holds; none if it is not there, or damaged: nobody gains a right by that.
pub(super) fn read<T: DeserializeOwned>(file: &std::path::Path) -> Option<T> {
    let read = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    if let Err(error) = &read
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(file = %file.display(), %error, "ignoring a file that could not be read");
    }
    read.ok()
}

/// Replaces one, durably.
pub(super) async fn write(file: PathBuf, json: String) -> Result<()> {
    blocking(move || {
        weir_durable::replace_file(&file, json.as_bytes())
            .map_err(|error| Error::io(format!("could not write {}", file.display()), &error))
    })
    .await
}
