//! Client and server of the diagnostics service, through which every process returns its log events about a snapshot or
//! a job.

use std::time::Duration;

use tonic::{Request, Response, Status};
use weir_net::{Dial, Whom};
use weir_types::event::{Recollection, Topic};
use weir_types::ids::{JobId, SnapshotId};
use weir_types::{Code, Error, Result};

use crate::nodes::{Only, only};
use crate::pb::diagnostics::v1 as pb;
use crate::pb::diagnostics::v1::diagnostics_client::DiagnosticsClient;
use crate::pb::diagnostics::v1::diagnostics_server::{Diagnostics, DiagnosticsServer};
use crate::{from_status, to_status};

/// The maximum size of a reply.
const REPLY_BYTES_MAX: usize = 32 << 20;

/// A function that looks up the process's log events about a topic. It may read files, so it runs on a blocking thread.
pub type Recall = fn(&Topic) -> Recollection;

/// The diagnostics service, which replies with the events that its `Recall` function finds.
#[derive(Clone, Copy, Debug)]
pub struct Witness(Recall);

/// Returns the service to add to a process's gRPC server. Only JobManagers may call it.
pub fn server(recall: Recall) -> Only<DiagnosticsServer<Witness>> {
    only(Whom::JobManagers, DiagnosticsServer::new(Witness(recall)).max_encoding_message_size(REPLY_BYTES_MAX))
}

impl Witness {
    async fn reply(&self, topic: Result<Topic>) -> Result<Response<pb::SnapshotEventsReply>, Status> {
        let topic = topic.map_err(|error| to_status(&error))?;
        let recall = self.0;
        let recalled = tokio::task::spawn_blocking(move || recall(&topic)).await;
        let recalled = recalled.map_err(|error| {
            to_status(&Error::internal("the log search was interrupted").with_detail(error.to_string()))
        })?;
        Ok(Response::new(recalled.into()))
    }
}

#[tonic::async_trait]
impl Diagnostics for Witness {
    async fn snapshot_events(
        &self,
        request: Request<pb::SnapshotEventsRequest>,
    ) -> Result<Response<pb::SnapshotEventsReply>, Status> {
        self.reply(SnapshotId::new(request.into_inner().snapshot).map(Topic::Snapshot)).await
    }

    async fn job_events(
        &self,
        request: Request<pb::JobEventsRequest>,
    ) -> Result<Response<pb::SnapshotEventsReply>, Status> {
        self.reply(JobId::new(request.into_inner().job).map(Topic::Job)).await
    }
}

/// Fetches the log events about `topic` from the process at `address`.
///
/// # Errors
/// `UNAVAILABLE` if the process is unreachable, or `TIMEOUT` if it does not respond in time.
pub async fn ask(address: &str, topic: &Topic, timeout: Duration) -> Result<Recollection> {
    let dial = Dial::new(Whom::Nodes, address)?;
    let asked = async {
        let nobody = |error| Error { message: format!("could not reach {address}"), ..error };
        let channel = dial.connect().await.map_err(nobody)?;
        let mut client = DiagnosticsClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
        let reply = match topic {
            Topic::Snapshot(id) => client.snapshot_events(pb::SnapshotEventsRequest { snapshot: id.to_string() }).await,
            Topic::Job(id) => client.job_events(pb::JobEventsRequest { job: id.to_string() }).await,
        };
        Ok(reply.map_err(|status| from_status(&status))?.into_inner().into())
    };
    let late = |_| Error::new(Code::Timeout, format!("{address} did not answer within {} ms", timeout.as_millis()));
    tokio::time::timeout(timeout, asked).await.map_err(late)?
}
