//! The gRPC server. Its handlers convert requests into events for the leader and results into replies, and make no
//! decisions.

mod artifacts;
mod catalogue_drops;
mod catalogue_edits;
mod client;
mod coordinator;
mod cutover;
mod forecast;
mod group_creation;
mod group_edits;
mod group_tables;
mod group_turns;
mod index_statements;
mod job_commands;
mod job_statements;
mod results;
mod session_names;
mod statements;
mod table_conditions;
mod table_statements;
mod tokens;
mod verification;
mod writes;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use weir_access::Guarded;
use weir_net::{Budgeted, Listener, Whom, grpc};
use weir_proto::nodes::only;
use weir_proto::pb::client::v1::client_server::ClientServer;
use weir_proto::pb::control::v1::coordinator_server::CoordinatorServer;
use weir_proto::pb::results::v1::results_server::ResultsServer;
use weir_proto::to_status;
use weir_service::Shutdown;
use weir_types::{Code, Error, Result};

use crate::access::Authorizer;
use crate::cluster::members;
use crate::event::{Answer, Event};
use crate::handle::{LeaderHandle, gone};
use crate::planning::Planner;
use crate::query_server::QueryServer;
pub(crate) use client::Service;
use results::Results;
use statements::Statements;

/// The maximum gRPC message size in either direction. Larger control messages to and from TaskManagers are sent in
/// parts.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a client request, which fits a script and its session's declarations.
pub(crate) const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The maximum total size of the requests that are being received.
pub(crate) const REQUESTS_BYTES_MAX: usize = 256 << 20;
/// How long open calls may take after shutdown was requested.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval of keepalive pings on idle connections. A client that loses power or its network does not close its
/// connection, and its query would otherwise keep waiting.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Shares the client service with the HTTP API. It is empty until the replicated log is open.
pub(crate) type ServiceSlot = Arc<OnceLock<Arc<Service>>>;

/// Serves clients, TaskManagers and other JobManagers until shutdown is requested.
pub(crate) async fn serve(
    listener: Listener,
    authorizer: Authorizer,
    handle: LeaderHandle,
    (planner, query_server): (Planner, QueryServer),
    members: members::Service,
    service_slot: ServiceSlot,
    shutdown: Shutdown,
) -> Result<()> {
    let results = Results::default();
    let statements = Statements {
        authorizer: authorizer.clone(),
        leader: handle.clone(),
        planner: planner.clone(),
        results: results.clone(),
        node: planner.node(),
        query_server,
        group_turns: Default::default(),
    };
    let clients = Service {
        authorizer: authorizer.clone(),
        leader: handle.clone(),
        planner,
        members: members.clone(),
        statements,
        shutdown: shutdown.clone(),
    };
    let clients = ClientServer::from_arc(service_slot.get_or_init(|| Arc::new(clients)).clone())
        .max_decoding_message_size(REQUEST_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let clients = Budgeted::new(clients, REQUESTS_BYTES_MAX);
    let task_managers = CoordinatorServer::new(coordinator::Service::new(handle, shutdown.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let requested = shutdown.clone();
    let server = grpc::server()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .add_service(Guarded::new(clients, authorizer))
        .add_service(only(Whom::TaskManagers, task_managers))
        .add_service(only(Whom::TaskManagers, ResultsServer::new(results).max_decoding_message_size(MESSAGE_BYTES_MAX)))
        .add_service(members.server())
        .add_service(weir_proto::diagnostics::server(weir_service::events::recall))
        .serve_with_incoming_shutdown(grpc::incoming(listener), async move { requested.requested().await });
    let drained = async {
        shutdown.requested().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        served = server => served.map_err(|error| Error::internal("the gRPC server failed").with_detail(error.to_string())),
        () = drained => Ok(()),
    }
}

/// Sends a request to the leader and waits for the response.
pub(crate) async fn ask<T>(handle: &LeaderHandle, event: impl FnOnce(Answer<T>) -> Event) -> Result<T> {
    let leader = handle.events().await?;
    match send(&leader, event).await {
        // The store learned of a newer leader before this JobManager did. Return `NOT_LEADER`, so that the client
        // retries there.
        Err(error) if error.code == Code::Fenced && !handle.still_leads(&leader).await => Err(gone()),
        answer => answer,
    }
}

/// Sends a request to a specific leader's event queue and waits for the response.
async fn send<T>(events: &mpsc::Sender<Event>, event: impl FnOnce(Answer<T>) -> Event) -> Result<T> {
    let (answer, reply) = oneshot::channel();
    events.send(event(answer)).await.map_err(|_| gone())?;
    reply.await.unwrap_or_else(|_| Err(gone()))
}

fn status(error: Error) -> Status {
    to_status(&error)
}

#[cfg(test)]
mod tests {
    use weir_raft_log::{Alone, Config, Node, NodeId};

    use super::*;
    use crate::cluster::metadata::Machine;
    use crate::event::Request;
    use crate::handle::leader_handle;

    #[tokio::test]
    async fn fenced_leader_redirects_clients_to_the_new_leader() {
        let directory = tempfile::tempdir().unwrap();
        let id = NodeId::new(1).unwrap();
        let node = Node::start(Config::new(id, vec![id]), directory.path(), Machine::default(), Alone).unwrap();
        for (is_deposed, expected) in [(false, Code::Fenced), (true, Code::NotLeader)] {
            let (notice, handle) = leader_handle();
            let (events, mut inbox) = mpsc::channel(1);
            notice.this(events, node.clone());
            let leader = async {
                let Some(Event::Request(Request::Progress(_, answer))) = inbox.recv().await else {
                    panic!("not asked")
                };
                if is_deposed {
                    notice.other(None);
                }
                answer.send(Err(Error::fenced("term 1 is over"))).unwrap();
            };
            let asked = ask(&handle, |answer| Event::Request(Request::Progress("r".to_owned(), answer)));
            let (answer, ()) = tokio::join!(asked, leader);
            assert_eq!(answer.unwrap_err().code, expected);
        }
        node.stop().await;
    }
}
