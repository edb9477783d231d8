//! The gRPC service for TaskManager sessions. A session ends when its stream ends in either direction.

use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use weir_coordination::leader::{Event as CoreEvent, SessionId};
use weir_net::{NodeName, Peer};
use weir_proto::convert::control::parts::{Incoming, cut};
use weir_proto::pb::control::v1 as pb;
use weir_proto::pb::control::v1::coordinator_server::Coordinator;
use weir_service::Shutdown;
use weir_types::control::FromTaskManager;
use weir_types::ids::TaskManagerId;
use weir_types::{Code, Error, Result};

use super::{send, status};
use crate::event::{Event, SESSION_QUEUE_MAX};
use crate::handle::LeaderHandle;

/// How long a new session may take to send its registration.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Service {
    leader: LeaderHandle,
    shutdown: Shutdown,
}

impl Service {
    pub(super) fn new(leader: LeaderHandle, shutdown: Shutdown) -> Self {
        Self { leader, shutdown }
    }
}

type Outbound = Pin<Box<dyn Stream<Item = Result<pb::JobManagerMessage, Status>> + Send>>;

#[tonic::async_trait]
impl Coordinator for Service {
    type SessionStream = Outbound;

    async fn session(&self, request: Request<Streaming<pb::TaskManagerMessage>>) -> Result<Response<Outbound>, Status> {
        let peer = Peer::of(request.extensions()).map_err(status)?.clone();
        let from = Some(peer.address.ip());
        let mut inbound = Incoming::new(request.into_inner());
        let first = tokio::time::timeout(REGISTER_TIMEOUT, inbound.message()).await;
        let first = first.map_err(|_| status(Error::new(Code::Timeout, "timed out waiting for a registration")))??;
        let first = first.ok_or_else(|| status(Error::invalid("the session ended without a registration")))?;
        let FromTaskManager::Register(registration) = first.try_into().map_err(status)? else {
            return Err(status(Error::invalid("a session must begin with a registration")));
        };
        let task_manager = registration.task_manager.clone();
        peer.require(&NodeName::TaskManager(task_manager.to_string()).into()).map_err(status)?;
        let (outbound, messages) = mpsc::channel(SESSION_QUEUE_MAX);
        // Bind the session to the leader that accepts it, so that its messages never reach a later leader.
        let events = self.leader.events().await.map_err(status)?;
        let accepted = send(&events, |accepted| Event::SessionOpened { registration, from, outbound, accepted });
        let session = accepted.await.map_err(status)?;
        tokio::spawn(listen(inbound, events, task_manager, session, self.shutdown.clone()));
        let shutdown = self.shutdown.clone();
        let messages = ReceiverStream::new(messages)
            .flat_map(|message| stream::iter(cut(pb::JobManagerMessage::from(&message)).map(Ok)))
            .take_until(async move { shutdown.requested().await });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Converts a TaskManager's messages into events until the session ends.
async fn listen(
    mut inbound: Incoming<pb::TaskManagerMessage>,
    events: mpsc::Sender<Event>,
    task_manager: TaskManagerId,
    session: SessionId,
    shutdown: Shutdown,
) {
    let reason = loop {
        let message = tokio::select! {
            message = inbound.message() => message,
            () = shutdown.requested() => return,
        };
        let message = match message {
            Ok(Some(message)) => FromTaskManager::try_from(message),
            Ok(None) => break "it has closed its session".to_owned(),
            Err(status) => break format!("its session broke: {}", status.message()),
        };
        match message {
            Ok(message) => {
                let event = Event::Core(CoreEvent::Message { from: task_manager.clone(), session, message });
                if events.send(event).await.is_err() {
                    return;
                }
            }
            Err(error) => break format!("it sent an invalid message: {error}"),
        }
    };
    let _gone = events.send(Event::Core(CoreEvent::SessionClosed { task_manager, session, reason })).await;
}
