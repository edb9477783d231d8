//! A test client for the JobManager API. Like a well-behaved client, it finds the leader and retries when the leader is
//! lost.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tonic::{Response, Status};
use weir_net::{Channel, Credentials, Dial, Whom};
use weir_proto::from_status;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_types::{Code, Error, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait before the next JobManager is asked; far below what is measured by asking.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
const REPLY_BYTES_MAX: usize = 64 << 20;
/// A JobManager that has said nothing for so long may stand still: another one is asked, who knows what is under way.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// One call's view of a JobManager.
pub type Leader = ClientClient<Channel>;

/// Where this process reaches addresses that mean something to the servers only. They change when a host starts again.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<Mutex<BTreeMap<String, String>>>);

impl Names {
    /// Says where an address is reached from now on.
    pub fn set(&self, address: String, place: String) {
        self.0.lock().expect("no test panics with it").insert(address, place);
    }

    /// Where an address is reached.
    pub fn place_of(&self, address: &str) -> String {
        let places = self.0.lock().expect("no test panics with it");
        places.get(address).cloned().unwrap_or_else(|| address.to_owned())
    }
}

/// A client of a group of JobManagers; clones have connections in common.
#[derive(Clone, Debug)]
pub struct Api {
    members: Vec<Member>,
    /// Who is asked first: the one that answered last.
    turn: usize,
    names: Names,
    credentials: Credentials,
}

#[derive(Clone, Debug)]
struct Member {
    address: String,
    /// Where it was when the connection was made.
    place: String,
    leader: Leader,
}

impl Api {
    /// A client of the JobManagers at these addresses; nothing is connected before it is used.
    pub fn new(addresses: &[String]) -> Self {
        Self::among(addresses, Names::default(), Credentials::NONE)
    }

    /// The same for JobManagers that know each other by names, and want to know who calls.
    pub fn among(addresses: &[String], names: Names, credentials: Credentials) -> Self {
        Self {
            members: addresses.iter().map(|address| member(address, &names, &credentials)).collect(),
            turn: 0,
            names,
            credentials,
        }
    }

    /// Asks until a JobManager has answered, for `patience` at most. What is asked bears a request id, changes nothing, or
    /// says how things shall be, so that it may be asked twice.
    ///
    /// # Errors
    /// What the leader answers; `UNAVAILABLE` or `NOT_LEADER` if none has answered, `TIMEOUT` if one takes too long.
    pub async fn ask<T, F>(&mut self, patience: Duration, mut call: impl FnMut(Leader) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + patience;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let asked = &mut self.members[self.turn];
            if asked.place != self.names.place_of(&asked.address) {
                *asked = member(&asked.address, &self.names, &self.credentials);
            }
            let status = match tokio::time::timeout(left.min(SILENCE_MAX), call(asked.leader.clone())).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) if left > SILENCE_MAX => {
                    self.turn = (self.turn + 1) % self.members.len();
                    continue;
                }
                Err(_) => return Err(Error::new(Code::Timeout, "the JobManagers do not answer in time")),
            };
            let error = from_status(&status);
            // Without details it was no JobManager that answered: the connection broke.
            let lost = status.details().is_empty() && error.code != Code::Unsupported;
            if !(lost || error.code == Code::NotLeader) || Instant::now() >= deadline {
                return Err(error);
            }
            let leader = error.detail.filter(|_| error.code == Code::NotLeader);
            self.turn =
                self.place_of(leader).filter(|at| *at != self.turn).unwrap_or(self.turn + 1) % self.members.len();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The place of the JobManager at this address, which may have been added since this client was made.
    fn place_of(&mut self, address: Option<String>) -> Option<usize> {
        let address = address?;
        let known = self.members.iter().position(|known| known.address == address);
        Some(known.unwrap_or_else(|| {
            self.members.push(member(&address, &self.names, &self.credentials));
            self.members.len() - 1
        }))
    }
}

fn member(address: &str, names: &Names, credentials: &Credentials) -> Member {
    let place = names.place_of(address);
    let dial = Dial::new(Whom::JobManagers, &place).expect("an address");
    let channel = dial.credentials(credentials.clone()).timeout(CONNECT_TIMEOUT).lazy();
    let leader = ClientClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
    Member { address: address.to_owned(), place, leader }
}
