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
/// The delay before trying the next JobManager, far shorter than the durations measured with this client.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
const REPLY_BYTES_MAX: usize = 64 << 20;
/// The time after which an unresponsive JobManager is presumed stalled and another is tried, which knows the in-flight
/// requests.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The client for one call to a JobManager.
pub type Leader = ClientClient<Channel>;

/// Maps cluster-internal addresses to ones that this process can reach. The latter change when a host restarts.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<Mutex<BTreeMap<String, String>>>);

impl Names {
    /// Maps `address` to the reachable address `place`.
    pub fn set(&self, address: String, place: String) {
        self.0.lock().expect("no test panics with it").insert(address, place);
    }

    /// Returns the reachable address for `address`.
    pub fn place_of(&self, address: &str) -> String {
        let places = self.0.lock().expect("no test panics with it");
        places.get(address).cloned().unwrap_or_else(|| address.to_owned())
    }
}

/// A client for a group of JobManagers. Clones share connections.
#[derive(Clone, Debug)]
pub struct Api {
    members: Vec<Member>,
    /// The index of the member to try first: the last one that responded.
    turn: usize,
    names: Names,
    credentials: Credentials,
}

#[derive(Clone, Debug)]
struct Member {
    address: String,
    /// The reachable address at the time the connection was created.
    place: String,
    leader: Leader,
}

impl Api {
    /// Creates a client for the JobManagers at these addresses. It connects lazily.
    pub fn new(addresses: &[String]) -> Self {
        Self::among(addresses, Names::default(), Credentials::NONE)
    }

    /// Like `new`, for JobManagers that use internal host names and require credentials.
    pub fn among(addresses: &[String], names: Names, credentials: Credentials) -> Self {
        Self {
            members: addresses.iter().map(|address| member(address, &names, &credentials)).collect(),
            turn: 0,
            names,
            credentials,
        }
    }

    /// Retries `call` until a JobManager responds, for at most `patience`. The call must be safe to repeat: it has a
    /// request id, is read-only, or is idempotent.
    ///
    /// # Errors
    /// The leader's error; `UNAVAILABLE` or `NOT_LEADER` if no leader responded; `TIMEOUT` if a call takes too long.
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
            // A status without details comes from a broken connection, not from a JobManager.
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

    /// Returns the index of the JobManager at this address, adding it if it is new.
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
