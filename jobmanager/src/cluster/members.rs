//! The addresses of the other JobManagers, and the transport for Raft messages between them.
//!
//! Raft decides membership; this module only tracks addresses. They come from the configuration, from requests to add a
//! member, and from gossip between members. They are stored on disk, so that a restarted member can find members that
//! are not in its configuration.
//!
//! Invariant: members with different protocol numbers ignore each other's Raft messages, as in a network partition. They
//! might apply the same command differently, so a deciding majority must always have a single protocol number.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use weir_net::{Dial, NodeName, Peer, Whom};
use weir_proto::nodes::{Only, only};
use weir_proto::pb::client::v1 as client;
use weir_proto::pb::members::v1 as pb;
use weir_proto::pb::members::v1::member_message::Message;
use weir_proto::pb::members::v1::members_client::MembersClient;
use weir_proto::pb::members::v1::members_server::{Members, MembersServer};
use weir_proto::{from_status, to_status};
use weir_raft_log::{Error as RaftError, MemberChange, Node, NodeId, Transport};
use weir_service::http::Readiness;
use weir_types::release::{self, RELEASE};
use weir_types::{Code, Error, Result};

use crate::cluster::founders::{Founders, Origin};
use crate::cluster::metadata::Machine;
use crate::cluster::readmission::Readmission;
use crate::handle::not_leader;

/// The maximum number of queued messages per member. Further messages are dropped, which Raft tolerates.
const QUEUE_MAX: usize = 512;
/// The maximum message size, which fits one log entry with a margin.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The maximum number of member addresses that are learned.
const ADDRESSES_MAX: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval of keepalive pings on an idle connection. They detect a failed machine, which does not close its
/// connections.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a member to receive the final messages when a stream is closed.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before reconnecting to an unreachable member.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The interval at which the leader looks for members that have lost their data directories.
const READMISSION_INTERVAL: Duration = Duration::from_millis(500);

type Addresses = BTreeMap<u64, String>;

/// The addresses of the members. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct AddressBook {
    path: Arc<PathBuf>,
    known: Arc<watch::Sender<Addresses>>,
    /// Serialises writes to the file, because several members can report new addresses concurrently.
    writing: Arc<Mutex<()>>,
    /// The ids of the members' data directories.
    pub(crate) founders: Founders,
    pub(crate) readmission: Readmission,
}

impl AddressBook {
    /// Opens the address book in `directory`. The `configured` addresses override learned ones. `me` is this member,
    /// whose directory id the others will track.
    ///
    /// # Errors
    /// `IO` or `CORRUPT`, naming the file.
    pub(crate) fn open(directory: &Path, configured: Addresses, me: Option<Origin>) -> Result<Self> {
        let path = directory.join("members.json");
        let mut known: Addresses = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| {
                Error::new(Code::Corrupt, format!("{} is damaged", path.display()))
                    .with_detail(error.to_string())
                    .with_hint("Delete it: this JobManager will reload the addresses from its configuration.")
            })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Addresses::new(),
            Err(error) => return Err(Error::io(format!("could not read {}", path.display()), &error)),
        };
        known.extend(configured);
        let founders = Founders::open(directory, me)?;
        let known = Arc::new(watch::Sender::new(known));
        Ok(Self {
            path: Arc::new(path),
            known,
            writing: Arc::default(),
            readmission: Readmission::open(directory, founders.clone()),
            founders,
        })
    }

    /// Returns a member's address, if it is known.
    pub(crate) fn address(&self, member: NodeId) -> Option<String> {
        self.known.borrow().get(&member.get()).cloned()
    }

    /// Checks that a new member could connect to all known addresses.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` for a wildcard address such as `0.0.0.0`, with which a member would connect to itself.
    fn check_reachable(&self) -> Result<()> {
        let is_for_all = |address: &&String| address.parse().is_ok_and(|at: SocketAddr| at.ip().is_unspecified());
        let Some(address) = self.known.borrow().values().find(is_for_all).cloned() else { return Ok(()) };
        Err(Error::new(Code::FailedPrecondition, format!("other JobManagers cannot connect to {address}")).with_hint(
            "Set cluster.address to the HOST:PORT at which other machines reach this one, and restart this \
                 JobManager.",
        ))
    }

    /// Adds and persists addresses. Known addresses are replaced only if `stronger` is set.
    pub(crate) fn learn(&self, addresses: Addresses, stronger: bool) {
        let changed = self.known.send_if_modified(|known| {
            let before = known.clone();
            for (member, address) in addresses {
                if known.len() < ADDRESSES_MAX && (stronger || !known.contains_key(&member)) {
                    known.insert(member, address);
                }
            }
            *known != before
        });
        if changed {
            let _alone = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
            let written = serde_json::to_vec(&*self.known.borrow())
                .map_err(std::io::Error::other)
                .and_then(|text| weir_durable::replace_file(&self.path, &text));
            if let Err(error) = written {
                tracing::warn!(%error, path = %self.path.display(), "could not store the addresses of members");
            }
        }
    }
}

/// The Raft transport, which uses one gRPC stream for each other member.
#[derive(Debug)]
pub(crate) struct Streams {
    me: u64,
    book: AddressBook,
    runtime: Handle,
    queues: Mutex<BTreeMap<NodeId, mpsc::Sender<Bytes>>>,
}

impl Streams {
    /// Creates the transport of member `me`, whose tasks run on `runtime`.
    pub(crate) fn new(me: NodeId, book: AddressBook, runtime: Handle) -> Self {
        Self { me: me.get(), book, runtime, queues: Mutex::default() }
    }
}

impl Transport for Streams {
    fn send(&self, to: NodeId, message: Bytes) {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(to).or_insert_with(|| {
            let (queue, messages) = mpsc::channel(QUEUE_MAX);
            self.runtime.spawn(deliver(self.me, self.book.clone(), to, messages));
            queue
        });
        // Drop the message if the member is slow or unreachable.
        let _dropped = queue.try_send(message);
    }
}

/// Sends messages to a member, reconnecting as needed, until the Raft node drops the queue.
async fn deliver(me: u64, book: AddressBook, to: NodeId, mut messages: mpsc::Receiver<Bytes>) {
    let mut failures = 0_u32;
    while !messages.is_closed() {
        let Err(error) = deliver_some(me, &book, to, &mut messages).await else { return };
        failures += 1;
        if failures.is_power_of_two() {
            tracing::debug!(%to, failures, %error, "no connection to another JobManager");
        }
        // Discard the queued messages, which are stale by now.
        while messages.try_recv().is_ok() {}
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn deliver_some(me: u64, book: &AddressBook, to: NodeId, messages: &mut mpsc::Receiver<Bytes>) -> Result<()> {
    let mut known = book.known.subscribe();
    let mut founders = book.founders.known();
    known.mark_changed();
    let address = book.address(to).ok_or_else(|| Error::unavailable("its address is not known"))?;
    let broken = |why: String| Error::unavailable(format!("lost member {to} at {address}")).with_detail(why);
    let dial = Dial::new(NodeName::JobManager(to.get()), &address)?;
    let transport = dial.timeout(CONNECT_TIMEOUT).keepalive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT).connect().await?;
    let mut client = MembersClient::new(transport).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (outbox, outgoing) = mpsc::channel(1);
    let say = |message| pb::MemberMessage { message: Some(message) };
    let exchange = client.exchange(ReceiverStream::new(outgoing));
    let feed = async {
        loop {
            let message = tokio::select! {
                biased;
                // Send the addresses immediately after connecting, and again after every change.
                (members, founders) = async {
                    tokio::select! {
                        _ = known.changed() => {}
                        _ = founders.changed() => {}
                    }
                    (known.borrow_and_update().clone(), founders.borrow_and_update().clone())
                } => match members.get(&to.get()) == Some(&address) {
                    true => {
                        let release = RELEASE.to_owned();
                        let invited = book.readmission.invited(to.get());
                        Message::Addresses(pb::Addresses { members, from: me, founders, release, invited })
                    }
                    false => return Err(broken("its address has changed".to_owned())),
                },
                message = messages.recv() => match message {
                    Some(message) => Message::Raft(message),
                    None => return Ok(()),
                },
            };
            if outbox.send(say(message)).await.is_err() {
                return Err(broken("it ended the stream".to_owned()));
            }
        }
    };
    tokio::pin!(exchange);
    tokio::select! {
        ended = &mut exchange => {
            match ended.as_ref().map_err(from_status) {
                Err(Error { code: Code::FailedPrecondition, .. }) => book.founders.refuse(me, to.get()),
                Err(Error { code: Code::AlreadyExists, detail: Some(id), .. }) => {
                    book.readmission.on_application(to.get(), id);
                }
                _ => {}
            }
            return Err(broken(ended.map_or_else(|status| status.to_string(), |_| "it ended the stream".to_owned())));
        }
        fed = feed => fed?,
    }
    // The last messages may still be in flight. Wait until the peer has received them or the timeout expires.
    drop(outbox);
    let _late = tokio::time::timeout(CLOSING_TIMEOUT, exchange).await;
    Ok(())
}

/// Receives the streams of other members and handles clients' membership requests.
#[derive(Clone)]
pub(crate) struct Service {
    node: Node<Machine>,
    book: AddressBook,
    readiness: Readiness,
}

impl Service {
    pub(crate) fn new(node: Node<Machine>, book: AddressBook, readiness: Readiness) -> Self {
        Self { node, book, readiness }
    }

    /// The gRPC service that the other members call.
    pub(crate) fn server(&self) -> Only<MembersServer<Self>> {
        only(Whom::JobManagers, MembersServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Lists all members.
    ///
    /// # Errors
    /// `NOT_LEADER`, because only the leader knows the status of the others.
    pub(crate) async fn list(&self) -> Result<client::ListMembersReply> {
        self.node.barrier().await.map_err(|error| self.error(error))?;
        let members = self.node.members().await.map_err(|error| self.error(error))?;
        let member = |member: weir_raft_log::MemberStatus| client::Member {
            id: member.id.get(),
            address: self.book.address(member.id).unwrap_or_default(),
            votes: member.votes,
            leads: member.leads,
            active: member.active.unwrap_or_default(),
            lag: member.lag.unwrap_or_default(),
        };
        Ok(client::ListMembersReply { members: members.into_iter().map(member).collect() })
    }

    /// Adds a member.
    ///
    /// # Errors
    /// `NOT_LEADER`, `INVALID_ARGUMENT`, `FAILED_PRECONDITION`.
    pub(crate) async fn add(&self, request: client::AddMemberRequest) -> Result<client::ListMembersReply> {
        let client::AddMemberRequest { id, address } = request;
        let member = member_id(id)?;
        if address.is_empty() || address.contains('/') || Dial::new(Whom::JobManagers, &address).is_err() {
            return Err(Error::invalid(format!("{address:?} is not an address")).with_hint("Write HOST:PORT."));
        }
        self.node.barrier().await.map_err(|error| self.error(error))?;
        self.book.check_reachable()?;
        self.book.learn(BTreeMap::from([(id, address)]), true);
        self.add_member(member).await
    }

    async fn add_member(&self, member: NodeId) -> Result<client::ListMembersReply> {
        let invitation = (!self.has_member(member).await?).then(|| self.book.readmission.invite(member.get()));
        self.node.change_members(MemberChange::Add(member)).await.map_err(|error| self.error(error))?;
        let index = *self.node.applied().borrow();
        invitation.map_or(Ok(()), |invitation| invitation.complete(index))?;
        self.list().await
    }

    async fn has_member(&self, member: NodeId) -> Result<bool> {
        Ok(self.list().await?.members.iter().any(|listed| listed.id == member.get()))
    }

    /// Removes the members that have lost their data directories and adds them again, while this one is the leader.
    pub(crate) async fn readmit_members(self) -> Infallible {
        loop {
            tokio::time::sleep(READMISSION_INTERVAL).await;
            for member in self.book.readmission.take_applicants().into_iter().filter_map(NodeId::new) {
                // A member that an admin has removed stays removed.
                if self.has_member(member).await != Ok(true) {
                    continue;
                }
                tracing::warn!(%member, "a member has lost its data directory, and is added again");
                let readmitted = async {
                    self.change(MemberChange::Remove(member)).await?;
                    self.add_member(member).await
                };
                if let Err(error) = readmitted.await {
                    tracing::warn!(%member, %error, "could not add a member again");
                }
            }
        }
    }

    /// Removes a member.
    ///
    /// # Errors
    /// `NOT_LEADER`, also if the member to remove is the leader, in which case another member takes over shortly;
    /// `FAILED_PRECONDITION`.
    pub(crate) async fn remove(&self, request: client::RemoveMemberRequest) -> Result<client::ListMembersReply> {
        self.change(MemberChange::Remove(member_id(request.id)?)).await
    }

    async fn change(&self, change: MemberChange) -> Result<client::ListMembersReply> {
        self.node.change_members(change).await.map_err(|error| self.error(error))?;
        self.list().await
    }

    /// Handles a message from `peer` and returns the Raft message to deliver, if any. `heeded` is set to the peer's
    /// member id once it has introduced itself with the same protocol. Without that, its Raft messages are ignored.
    fn hear(&self, peer: &Peer, message: Message, heeded: &mut Option<NodeId>) -> Result<Option<Bytes>> {
        match message {
            Message::Raft(message) => match (*heeded, weir_raft_log::sender(&message)) {
                (Some(member), Some(sender)) if sender != member => Err(Error::new(
                    Code::PermissionDenied,
                    format!("JobManager {member} may not send messages as JobManager {sender}"),
                )),
                (heeded, _) => Ok(heeded.filter(|member| self.book.readmission.hears(member.get())).map(|_| message)),
            },
            Message::Addresses(pb::Addresses { mut members, from, founders, release, invited }) => {
                peer.require(&NodeName::JobManager(from).into())?;
                self.book.readmission.admit(from, founders, invited.as_deref())?;
                let own = members.remove_entry(&from).into_iter().collect();
                self.book.learn(own, true);
                self.book.learn(members, false);
                let is_compatible = release::is_compatible(&release);
                *heeded = if is_compatible { NodeId::new(from) } else { None };
                if !is_compatible {
                    let other = release::called(&release);
                    tracing::warn!(
                        from,
                        release = other,
                        own = RELEASE,
                        "ignoring a JobManager that runs a different release"
                    );
                    // Report readiness, so that a rolling upgrade proceeds to the remaining members.
                    self.readiness.set_ready();
                }
                Ok(None)
            }
        }
    }

    fn error(&self, error: RaftError) -> Error {
        match error {
            RaftError::NotLeader { leader } => not_leader(leader.and_then(|leader| self.book.address(leader))),
            error => error.into(),
        }
    }
}

fn member_id(id: u64) -> Result<NodeId> {
    NodeId::new(id).ok_or_else(|| Error::invalid("there is no member 0"))
}

#[tonic::async_trait]
impl Members for Service {
    async fn exchange(
        &self,
        request: Request<Streaming<pb::MemberMessage>>,
    ) -> Result<Response<pb::ExchangeReply>, Status> {
        let peer = Peer::of(request.extensions()).map_err(|error| to_status(&error))?.clone();
        let mut inbound = request.into_inner();
        let mut heeded = None;
        while let Some(pb::MemberMessage { message }) = inbound.message().await? {
            let Some(message) = message else { continue };
            if let Some(message) = self.hear(&peer, message, &mut heeded).map_err(|error| to_status(&error))? {
                self.node.step(message);
            }
        }
        Ok(Response::new(pb::ExchangeReply {}))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use weir_net::grpc;
    use weir_raft_log::{Alone, Config};

    use super::*;

    /// A member that only listens.
    struct Listening(mpsc::Sender<Message>);

    #[tonic::async_trait]
    impl Members for Listening {
        async fn exchange(
            &self,
            request: Request<Streaming<pb::MemberMessage>>,
        ) -> Result<Response<pb::ExchangeReply>, Status> {
            let mut inbound = request.into_inner();
            while let Some(message) = inbound.message().await? {
                self.0.send(message.message.unwrap()).await.unwrap();
            }
            Ok(Response::new(pb::ExchangeReply {}))
        }
    }

    /// Starts a listening member. Returns its address and the messages that it receives.
    async fn listening() -> (String, mpsc::Receiver<Message>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (heard, hears) = mpsc::channel(8);
        let server = grpc::server().add_service(MembersServer::new(Listening(heard)));
        tokio::spawn(server.serve_with_incoming(grpc::incoming(listener)));
        (address, hears)
    }

    /// Streams of member 1 to member 2, which is at this address.
    fn streams(directory: &Path, address: &str, me: Option<Origin>) -> (Streams, AddressBook) {
        let book = AddressBook::open(directory, BTreeMap::from([(2, address.to_owned())]), me).unwrap();
        let streams = Streams::new(NodeId::new(1).unwrap(), book.clone(), Handle::current());
        streams.send(NodeId::new(2).unwrap(), Bytes::from_static(b"first"));
        (streams, book)
    }

    #[tokio::test]
    async fn a_member_that_has_moved_is_called_at_its_new_address() {
        let directory = tempfile::tempdir().unwrap();
        let (here, mut before) = listening().await;
        let (there, mut after) = listening().await;
        let (_streams, book) = streams(directory.path(), &here, None);
        assert!(matches!(before.recv().await, Some(Message::Addresses(_))));
        assert_eq!(before.recv().await, Some(Message::Raft(Bytes::from_static(b"first"))));
        let moved = BTreeMap::from([(2, there)]);
        book.learn(moved.clone(), true);
        let release = RELEASE.to_owned();
        assert_eq!(
            after.recv().await,
            Some(Message::Addresses(pb::Addresses { members: moved, from: 1, release, ..pb::Addresses::default() }))
        );
    }

    #[test]
    fn members_cannot_be_added_while_a_wildcard_address_is_advertised() {
        let directory = tempfile::tempdir().unwrap();
        let at = |address: &str| BTreeMap::from([(1, address.to_owned())]);
        let book = AddressBook::open(directory.path(), at("0.0.0.0:6123"), None).unwrap();
        let error = book.check_reachable().unwrap_err();
        assert_eq!(error.message, "other JobManagers cannot connect to 0.0.0.0:6123");
        book.learn(at("jobmanager-1:6123"), true);
        assert_eq!(book.check_reachable(), Ok(()));
    }

    #[tokio::test]
    async fn raft_hears_only_members_with_the_same_protocol() {
        let directory = tempfile::tempdir().unwrap();
        let id = NodeId::new(2).unwrap();
        let node = Node::start(Config::new(id, vec![id]), directory.path(), Machine::default(), Alone).unwrap();
        let book = AddressBook::open(directory.path(), BTreeMap::new(), None).unwrap();
        let readiness = Readiness::new();
        let service = Service::new(node.clone(), book.clone(), readiness.clone());
        let vote = Bytes::from_static(b"vote");
        let mut heeded = None;
        let peer = Peer {
            address: ([127, 0, 0, 1], 1).into(),
            secured: false,
            tls: false,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        let mut hear = |message| service.hear(&peer, message, &mut heeded).unwrap();
        assert_eq!(hear(Message::Raft(vote.clone())), None, "it has not said yet what it is");
        let later = format!("9.0.0+{}", release::PROTOCOL);
        let compatible = [RELEASE, &later].map(|release| (release, Some(vote.clone())));
        for (release, heard) in compatible.into_iter().chain([("", None), ("0.1.0", None), ("0.1.0+3", None)]) {
            let members = BTreeMap::from([(1, format!("host-{release}:1"))]);
            let release = release.to_owned();
            let said = pb::Addresses { members: members.clone(), from: 1, release, ..pb::Addresses::default() };
            assert_eq!(hear(Message::Addresses(said)), None);
            assert_eq!(book.address(NodeId::new(1).unwrap()), members.get(&1).cloned(), "where it is, counts");
            assert_eq!(hear(Message::Raft(vote.clone())), heard);
            let is_ready = tokio::time::timeout(Duration::ZERO, readiness.ready()).await.is_ok();
            assert_eq!(is_ready, heard.is_none(), "the upgrade goes on with the next one");
        }
        node.stop().await;
    }

    #[tokio::test]
    async fn a_founder_that_comes_back_with_an_empty_directory_is_refused_and_hears_why() {
        let [here, first, emptied] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let id = NodeId::new(2).unwrap();
        let node = Node::start(Config::new(id, vec![id]), here.path(), Machine::default(), Alone).unwrap();
        let book = AddressBook::open(here.path(), BTreeMap::new(), None).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = Service::new(node.clone(), book.clone(), Readiness::new()).server();
        let server = grpc::server().add_service(service);
        tokio::spawn(server.serve_with_incoming(grpc::incoming(listener)));

        let founder = streams(first.path(), &address, Some(Origin::Founds(1)));
        book.founders.known().wait_for(|known| known.contains_key(&1)).await.unwrap();
        drop(founder);
        let (_streams, founder) = streams(emptied.path(), &address, Some(Origin::Founds(1)));
        assert_eq!(founder.founders.refused(|| true).await.message, "JobManager 1 has lost its data directory");
        node.stop().await;
    }

    #[tokio::test]
    async fn unresponsive_member_is_redialled() {
        let directory = tempfile::tempdir().unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_streams, _book) = streams(directory.path(), &silent.local_addr().unwrap().to_string(), None);
        let (_first, _) = silent.accept().await.unwrap();
        let (_again, _) = silent.accept().await.unwrap();
    }

    #[test]
    fn addresses_are_persisted_and_self_reported_ones_take_precedence() {
        let dir = tempfile::tempdir().unwrap();
        let at = |member: u64, address: &str| BTreeMap::from([(member, address.to_owned())]);
        let id = |member| NodeId::new(member).unwrap();
        let book = AddressBook::open(dir.path(), at(1, "a:1"), None).unwrap();
        book.learn(at(2, "b:1"), false);
        book.learn(at(2, "c:1"), false);
        assert_eq!(book.address(id(2)).as_deref(), Some("b:1"));
        book.learn(at(2, "d:1"), true);
        let book = AddressBook::open(dir.path(), at(1, "e:1"), None).unwrap();
        assert_eq!(book.address(id(1)).as_deref(), Some("e:1"));
        assert_eq!(book.address(id(2)).as_deref(), Some("d:1"));
        assert_eq!(book.address(id(3)), None);
        std::fs::write(dir.path().join("members.json"), "{").unwrap();
        assert_eq!(AddressBook::open(dir.path(), BTreeMap::new(), None).unwrap_err().code, Code::Corrupt);
    }

    #[test]
    fn concurrent_address_updates_are_all_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let book = AddressBook::open(dir.path(), BTreeMap::new(), None).unwrap();
        let said: Addresses = (1..=32).map(|member| (member, format!("host-{member}:1"))).collect();
        std::thread::scope(|scope| {
            for (member, address) in said.clone() {
                let book = &book;
                scope.spawn(move || book.learn(BTreeMap::from([(member, address)]), true));
            }
        });
        let kept = AddressBook::open(dir.path(), BTreeMap::new(), None).unwrap();
        assert_eq!(*kept.known.borrow(), said);
    }
}
