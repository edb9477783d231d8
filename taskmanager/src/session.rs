//! A session with the leading JobManager. The TaskManager finds the leader, opens the session by registering, and keeps
//! it alive with heartbeats. Either side can end it.
//!
//! Sending never blocks: if the JobManager does not consume its messages, the session ends. A JobManager reports itself
//! as the leader only if a majority has just confirmed it, so a TaskManager does not register with a deposed leader.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weir_net::{Channel, Dial, Whom};
use weir_proto::convert::control::parts::{Incoming, PART_BYTES, cut};
use weir_proto::pb::client::v1::ClusterStatusRequest;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_proto::pb::control::v1 as pb;
use weir_proto::pb::control::v1::coordinator_client::CoordinatorClient;
use weir_types::control::{FromTaskManager, Registered, Registration, ToTaskManager};
use weir_types::{Code, Error, Result};

/// The maximum number of messages that are queued for sending.
const OUTBOX_MAX: usize = 4096;
/// The maximum frame size. It is well above the size of a part, because JobManagers of earlier releases do not split
/// large messages.
const FRAME_BYTES_MAX: usize = 16 * PART_BYTES;

/// An open session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The JobManager's `host:port`.
    pub(crate) address: String,
    /// The JobManager's response to the registration.
    pub(crate) registered: Registered,
    outbox: mpsc::Sender<pb::TaskManagerMessage>,
    inbox: Incoming<pb::JobManagerMessage>,
}

/// The timeouts for opening a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// The timeout for a JobManager to report whether it is the leader.
    pub(crate) answer: Duration,
    /// The timeout for the leader to accept the registration.
    pub(crate) register: Duration,
}

/// Queries the given JobManagers concurrently to find the leader, and registers with it.
///
/// # Errors
/// - `UNAVAILABLE` or `TIMEOUT` if no JobManager responds.
/// - `NOT_LEADER`, with the leader's address if known, if none of them is the leader.
/// - Any error with which the leader rejects the registration.
pub(crate) async fn open(addresses: Vec<String>, registration: Registration, patience: Patience) -> Result<Session> {
    let (address, transport) = find_leader(addresses, patience.answer).await?;
    let registered = register(&address, transport, registration);
    match tokio::time::timeout(patience.register, registered).await {
        Ok(registered) => registered,
        Err(_) => Err(late(&address, patience.register)),
    }
}

async fn find_leader(addresses: Vec<String>, timeout: Duration) -> Result<(String, Channel)> {
    let ask = |address: String| async move {
        let leads = tokio::time::timeout(timeout, leads(&address, timeout)).await;
        let transport = leads.unwrap_or_else(|_| Err(late(&address, timeout)))?;
        Ok::<_, Error>((address, transport))
    };
    let mut asked: FuturesUnordered<_> = addresses.into_iter().map(ask).collect();
    let mut refusal: Option<Error> = None;
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(leader) => return Ok(leader),
            // Prefer an error that names the leader.
            Err(error) if refusal.is_none() || (error.code == Code::NotLeader && error.detail.is_some()) => {
                refusal = Some(error);
            }
            Err(_) => {}
        }
    }
    Err(refusal.unwrap_or_else(|| {
        Error::invalid("no JobManager address is configured").with_hint("Set jobmanager.addresses.")
    }))
}

/// Connects to a JobManager and checks that it is the leader.
async fn leads(address: &str, timeout: Duration) -> Result<Channel> {
    let unreachable = |error| Error { message: format!("could not reach the JobManager at {address}"), ..error };
    let transport = Dial::new(Whom::JobManagers, address)?.timeout(timeout).connect().await.map_err(unreachable)?;
    match ClientClient::new(transport.clone()).cluster_status(ClusterStatusRequest {}).await {
        Ok(_) => Ok(transport),
        Err(status) => match weir_proto::from_status(&status) {
            error if error.code == Code::NotLeader => Err(error),
            error if error.code == Code::Unavailable => {
                let hint = "Check that weir-jobmanager is running there; this TaskManager keeps retrying.";
                Err(unreachable(error.clone().with_detail(error.message).with_hint(hint)))
            }
            // Any other problem will be reported in response to the registration.
            _ => Ok(transport),
        },
    }
}

fn late(address: &str, timeout: Duration) -> Error {
    let message = format!("the JobManager at {address} did not answer within {} ms", timeout.as_millis());
    Error::new(Code::Timeout, message)
}

async fn register(address: &str, transport: Channel, registration: Registration) -> Result<Session> {
    let mut client = CoordinatorClient::new(transport)
        .max_decoding_message_size(FRAME_BYTES_MAX)
        .max_encoding_message_size(FRAME_BYTES_MAX);
    let (outbox, messages) = mpsc::channel(OUTBOX_MAX);
    let hello = pb::TaskManagerMessage::from(&FromTaskManager::Register(registration));
    outbox.try_send(hello).map_err(|_| Error::internal("the send queue of a new session is full"))?;
    let frames = ReceiverStream::new(messages).flat_map(|message| futures::stream::iter(cut(message)));
    let answer = client.session(frames).await;
    let mut inbox = Incoming::new(answer.map_err(|status| weir_proto::from_status(&status))?.into_inner());
    match next(&mut inbox, address).await? {
        ToTaskManager::Registered(registered) => Ok(Session { address: address.to_owned(), registered, outbox, inbox }),
        _ => Err(Error::internal(format!("the JobManager at {address} did not answer the registration"))),
    }
}

async fn next(inbox: &mut Incoming<pb::JobManagerMessage>, address: &str) -> Result<ToTaskManager> {
    match inbox.message().await {
        Ok(Some(message)) => message.try_into(),
        Ok(None) => Err(Error::unavailable(format!("the JobManager at {address} ended the session"))),
        Err(status) => Err(weir_proto::from_status(&status)),
    }
}

impl Session {
    /// Returns the next command. Cancel safe.
    ///
    /// # Errors
    /// If the session has ended.
    pub(crate) async fn command(&mut self) -> Result<ToTaskManager> {
        next(&mut self.inbox, &self.address).await
    }

    /// Queues a message for sending.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the session has ended or its queue is full.
    pub(crate) fn send(&self, message: &FromTaskManager) -> Result<()> {
        self.outbox.try_send(message.into()).map_err(|error| {
            let why = match error {
                mpsc::error::TrySendError::Full(_) => "the send queue is full",
                mpsc::error::TrySendError::Closed(_) => "the session has ended",
            };
            Error::unavailable(format!("lost the connection to the JobManager at {}", self.address)).with_detail(why)
        })
    }

    /// Closes the session, and waits up to `timeout` for the JobManager to receive the remaining messages.
    pub(crate) async fn close(mut self, timeout: Duration) {
        drop(self.outbox);
        let drained = async { while let Ok(Some(_)) = self.inbox.message().await {} };
        let _closed_by_force = tokio::time::timeout(timeout, drained).await;
    }
}
