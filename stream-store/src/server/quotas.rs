//! The `Quotas` gRPC service, which receives the limits on streams from the leading JobManager. The limits are saved on
//! disk, so they also apply if the store restarts while there is no leader.

use std::path::PathBuf;

use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use weir_proto::pb::store::v1 as pb;
use weir_types::Error;
use weir_types::quota::{Quotas, StreamUsage};

use super::authenticator::{read, write};
use super::owners::{Owners, stream_key};
use super::streams::status;
use crate::quota::levels_of;
use crate::store::Store;

pub(super) struct QuotasService {
    store: Store,
    file: PathBuf,
    /// The contents of the file, or `None` after a failed write. The lock is held while the file is written.
    saved: Mutex<Option<Quotas>>,
}

impl QuotasService {
    /// Applies the saved limits, and charges the existing streams to their owners.
    pub(super) async fn open(store: &Store, owners: &Owners) -> Self {
        for stream in store.inner.opened() {
            let owner = owners.of(&stream_key(&stream.name)).await;
            stream.account.move_to(levels_of(&stream.name, owner));
        }
        let file = store.config().data_dir.join("quotas.json");
        let quotas: Quotas = read(&file).unwrap_or_default();
        store.set_quotas(quotas.clone());
        Self { store: store.clone(), file, saved: Mutex::new(Some(quotas)) }
    }

    async fn set_limits(&self, json: String) -> Result<(), Error> {
        let quotas: Quotas = serde_json::from_str(&json)
            .map_err(|error| Error::invalid("invalid quotas").with_detail(error.to_string()))?;
        let mut saved = self.saved.lock().await;
        if saved.as_ref() != Some(&quotas) {
            // Limits and usage must also work on a full disk. The leader's next call repeats a failed write.
            self.store.set_quotas(quotas.clone());
            let was_saved = saved.take().is_some();
            match write(self.file.clone(), json).await {
                Ok(()) => *saved = Some(quotas),
                Err(error) if was_saved => tracing::warn!(%error, "the quotas apply, but could not be saved"),
                Err(_) => {}
            }
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl pb::quotas_server::Quotas for QuotasService {
    async fn sync_quotas(
        &self,
        request: Request<pb::SyncQuotasRequest>,
    ) -> Result<Response<pb::SyncQuotasReply>, Status> {
        let pb::SyncQuotasRequest { json, is_read_only } = request.into_inner();
        if !is_read_only {
            self.set_limits(json).await.map_err(status)?;
        }
        let usage = self.store.quota_usage().into_iter();
        let usage = usage.map(|(level, StreamUsage { partitions, bytes })| {
            (level.to_string(), pb::StreamUsage { partitions, bytes })
        });
        Ok(Response::new(pb::SyncQuotasReply { usage: usage.collect() }))
    }
}
