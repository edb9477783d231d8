//! Resolves the cluster's addresses, and connects to the leading JobManager and the stream store.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_net::{Channel, Credentials, Dial, Whom};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_service::units::TimeSpan;
use weir_store_client::StoreClient;
use weir_types::access::Secret;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::cluster::file::ClusterFile;
use crate::login::{self, Login};

/// The timeout for probing which kind of server listens at an address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and timeout of keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// The timeout and retry interval of leader discovery.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a command waits for an unavailable store, unless it runs indefinitely.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
/// The timeout for a store's first response.
const STORE_PATIENCE: Duration = Duration::from_secs(5);
/// The maximum number of bytes read from an HTTP response.
const HTTP_ANSWER_MAX: u64 = 4096;
/// The JobManager's default address, as in Flink.
const JOBMANAGER_DEFAULT: &str = "127.0.0.1:6123";
/// The store's default address.
const STORE_DEFAULT: &str = "127.0.0.1:6124";
/// The maximum reply size. Catalogue listings of large clusters exceed tonic's default of 4 MiB.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Whether this process has reached a leader. Until then, a refused connection means a wrong address or no cluster, and fails at
/// once. Afterwards it means a restart, which every request of a command must survive.
static HAS_REACHED_LEADER: AtomicBool = AtomicBool::new(false);

/// A client of the JobManager's API.
pub(crate) type JobManager = ClientClient<Channel>;

/// Installs the process-wide CA and token that [`login`] selects.
///
/// # Errors
/// Fails if the CA file or the token file cannot be read.
pub(crate) fn install(global: &Global) -> Result<()> {
    let Login { ca, token } = login::find(global)?;
    install_with(ca.as_deref(), token.as_ref())
}

/// Installs the given CA and token for this process.
///
/// # Errors
/// Fails if the CA file cannot be read or the token is malformed.
pub(crate) fn install_with(ca: Option<&Path>, token: Option<&Secret>) -> Result<()> {
    let credentials = ca.map_or(Ok(Credentials::NONE), Credentials::trusting)?;
    match token {
        Some(token) => credentials.with_token(token.reveal())?.install(),
        None => credentials.install(),
    }
    Ok(())
}

/// Returns the JobManager's address from the flag or environment, else from the local cluster, else the default.
pub(crate) fn jobmanager_address(global: &Global) -> Result<String> {
    address(global, global.jobmanager.as_ref(), |file| file.jobmanager.clone(), JOBMANAGER_DEFAULT)
}

/// Returns the stream store's address, with the same precedence as for the JobManager.
pub(crate) fn store_address(global: &Global) -> Result<String> {
    address(global, global.store.as_ref(), |file| file.store.clone(), STORE_DEFAULT)
}

fn address(
    global: &Global,
    given: Option<&String>,
    local: fn(&ClusterFile) -> String,
    default: &str,
) -> Result<String> {
    match given {
        Some(address) => Ok(address.clone()),
        None => Ok(ClusterFile::read(&global.dir)?.as_ref().map_or_else(|| default.to_owned(), local)),
    }
}

/// Connects to the leading JobManager.
///
/// # Errors
/// `UNAVAILABLE`, with a hint on how to start or specify a cluster.
pub(crate) async fn jobmanager(global: &Global) -> Result<JobManager> {
    let address = jobmanager_address(global)?;
    jobmanager_at(&address).await
}

/// Discovers the leader through the comma-separated `addresses`, and connects to it. The address of any one member is
/// sufficient.
///
/// # Errors
/// `UNAVAILABLE`, with a hint on how to start or specify a cluster; `NOT_LEADER` if no leader is found in time.
pub(crate) async fn jobmanager_at(addresses: &str) -> Result<JobManager> {
    let mut known: VecDeque<String> = addresses.split(',').map(|address| host_port(address).to_owned()).collect();
    let one = known.len() == 1;
    let deadline = Instant::now() + LEADER_TIMEOUT;
    let mut tried = 0;
    loop {
        let Some(address) = known.front().cloned() else {
            return Err(Error::invalid("no JobManager address was given").with_hint("Write HOST:PORT."));
        };
        let error = match leader_at(&address, !one).await {
            Ok(jobmanager) => {
                HAS_REACHED_LEADER.store(true, Ordering::Relaxed);
                return Ok(jobmanager);
            }
            Err(error) if Instant::now() < deadline => error,
            Err(error) => return Err(error),
        };
        match error.detail.clone().filter(|_| error.code == Code::NotLeader) {
            // Addresses are tried in turn, but the reported leader goes first.
            Some(leader) if leader != address => {
                known.retain(|other| *other != leader);
                known.push_front(leader);
            }
            _ if one && known.len() == 1 && error.code != Code::NotLeader => return Err(error),
            _ => known.rotate_left(1),
        }
        tried += 1;
        if tried >= known.len() {
            tokio::time::sleep(LEADER_INTERVAL).await;
        }
    }
}

/// Connects to the JobManager at `address` if it is the leader. If there are `others` to try, fails quickly when it
/// does not respond.
async fn leader_at(address: &str, others: bool) -> Result<JobManager> {
    let dial = Dial::new(Whom::JobManagers, address)
        .map_err(|_| Error::invalid(format!("{address:?} is not an address")).with_hint("Write HOST:PORT."))?
        // Detect a server whose machine goes down while a response is pending.
        .keepalive(KEEPALIVE, KEEPALIVE);
    let dial = if others { dial.timeout(PROBE_TIMEOUT) } else { dial };
    let channel = match dial.connect().await {
        Ok(channel) => channel,
        Err(error) if Dial::is_distrust(&error) => return Err(error),
        Err(error) => {
            let hint =
                "Start a local cluster with `weir cluster start`, or specify another with --jobmanager HOST:PORT.";
            return Err(Error { message: format!("no JobManager answers at {address}"), ..error }.with_hint(hint));
        }
    };
    let mut jobmanager = ClientClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
    let greeting = tokio::time::timeout(PROBE_TIMEOUT, jobmanager.cluster_status(pb::ClusterStatusRequest {})).await;
    if others && greeting.is_err() {
        return Err(Error::unavailable(format!("the JobManager at {address} does not answer"))
            .with_detail(format!("no response within {} ms", PROBE_TIMEOUT.as_millis()))
            .with_hint("`weir cluster members list` shows which JobManagers are active."));
    }
    if let Ok(Err(status)) = greeting {
        let error = from_status(&status);
        if error.code == Code::NotLeader {
            return Err(error);
        }
        if status.details().is_empty()
            && let Some(other) = who_answers(address).await
        {
            return Err(Error::unavailable(format!("the server at {address} is not a JobManager but {other}"))
                .with_hint(
                    "Give the address of the JobManager's API with --jobmanager; `weir cluster status` shows it.",
                ));
        }
    }
    // If the probe failed for another reason, the actual request will report it.
    Ok(jobmanager)
}

/// Sends a request to the leader, and retries it if the leader changes or restarts. The request must be idempotent: it
/// must carry a request id, be read-only, or set a desired state.
///
/// # Errors
/// The leader's error; `UNAVAILABLE` or `NOT_LEADER` if no leader responds in time.
pub(crate) async fn ask<R, T, F>(global: &Global, request: R, call: impl FnMut(JobManager, R) -> F) -> Result<T>
where
    R: Clone,
    F: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
{
    exchange(global, request, call).await.map_err(|unanswered| unanswered.error)
}

/// Like [`ask`], for a command that is not idempotent across invocations. If the outcome is unknown, the error explains
/// how to repeat the command safely.
///
/// # Errors
/// As for [`ask`], but a retryable error becomes `IO` if rerunning the command could execute it twice.
pub(crate) async fn ask_once<R, T, F>(
    global: &Global,
    once: &Once,
    request: R,
    call: impl FnMut(JobManager, R) -> F,
) -> Result<T>
where
    R: Clone,
    F: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
{
    exchange(global, request, call).await.map_err(|Unanswered { error, was_sent }| {
        if !was_sent || once.is_users {
            return error;
        }
        let hint = format!(
            "The request may have succeeded. Repeat the command with --request-id {}: it will take effect \
                 only once.",
            once.id
        );
        Error { code: Code::Io, ..error }.with_hint(hint)
    })
}

/// The request id that deduplicates a non-idempotent command.
#[derive(Clone, Debug)]
pub(crate) struct Once {
    pub(crate) id: String,
    /// Whether the user supplied the id, in which case a rerun of the command has the same id.
    is_users: bool,
}

impl Once {
    /// Uses the id from `--request-id`, or generates one.
    pub(crate) fn new(given: Option<String>) -> Self {
        Self { is_users: given.is_some(), id: given.unwrap_or_else(request_id) }
    }

    /// Derives the id of an additional request of the same command.
    pub(crate) fn numbered(&self, number: u32) -> Self {
        Self { id: format!("{}-{number}", self.id), is_users: self.is_users }
    }
}

/// The failure of a request.
struct Unanswered {
    error: Error,
    /// Whether a JobManager may have received the request before the connection was lost.
    was_sent: bool,
}

async fn exchange<R, T, F>(
    global: &Global,
    request: R,
    mut call: impl FnMut(JobManager, R) -> F,
) -> Result<T, Unanswered>
where
    R: Clone,
    F: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
{
    let mut was_sent = false;
    let addresses = jobmanager_address(global).map_err(|error| Unanswered { error, was_sent })?;
    let mut deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let asked = Instant::now();
        let error = match jobmanager_at(&addresses).await {
            // Box the call, which would otherwise be embedded in the future of every command.
            Ok(jobmanager) => match Box::pin(call(jobmanager, request.clone())).await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) => {
                    let error = from_status(&status);
                    // A status without details comes from a broken connection, not from a JobManager.
                    let is_lost = status.details().is_empty() && error.code == Code::Unavailable;
                    if !is_lost && error.code != Code::NotLeader {
                        return Err(Unanswered { error, was_sent: false });
                    }
                    was_sent |= is_lost;
                    // A long-running request can outlast the deadline before it is interrupted, so start a new
                    // deadline.
                    if asked.elapsed() > LEADER_TIMEOUT {
                        deadline = Instant::now() + LEADER_TIMEOUT;
                    }
                    error
                }
            },
            Err(error) if HAS_REACHED_LEADER.load(Ordering::Relaxed) && error.code.is_retryable() => error,
            Err(error) => return Err(Unanswered { error, was_sent }),
        };
        if Instant::now() >= deadline {
            return Err(Unanswered { error, was_sent });
        }
        tokio::time::sleep(LEADER_INTERVAL).await;
    }
}

/// Identifies a server that does not respond like a JobManager. Returns `None` if it may still be one.
async fn who_answers(address: &str) -> Option<String> {
    if let Some(answer) = http_get(address, "/health").await {
        return Some(format!("an HTTP server ({})", answer.lines().next().unwrap_or_default().trim()));
    }
    let store = StoreClient::connect(address).ok()?;
    match tokio::time::timeout(PROBE_TIMEOUT, store.list_streams(None)).await.ok()? {
        Ok(_) => Some("a stream store".to_owned()),
        Err(error) if error.code == Code::Unsupported => Some("another gRPC server".to_owned()),
        Err(_) => None,
    }
}

/// Sends an HTTP/1.1 GET request and returns the head and body of the response, possibly truncated. Returns `None` if
/// there is no HTTP response.
pub(crate) async fn http_get(address: &str, path: &str) -> Option<String> {
    let address = host_port(address);
    let exchange = async {
        let mut stream = weir_net::connect_plain(address).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut answer = Vec::new();
        // Limit the read, because an unknown server may send any amount of data.
        stream.take(HTTP_ANSWER_MAX).read_to_end(&mut answer).await.ok()?;
        Some(String::from_utf8_lossy(&answer).into_owned())
    };
    let answer = tokio::time::timeout(PROBE_TIMEOUT, exchange).await.ok().flatten()?;
    answer.starts_with("HTTP/1").then_some(answer)
}

/// Returns the `HOST:PORT` part of an address that may be written as a URL.
pub(crate) fn host_port(address: &str) -> &str {
    let address = address.trim();
    address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/')
}

/// Connects to the stream store.
///
/// # Errors
/// `UNAVAILABLE`, with a hint on how to start or specify a store.
pub(crate) async fn store(global: &Global) -> Result<StoreClient> {
    let address = store_address(global)?;
    let store = StoreClient::connect(&address)?;
    let silent = |why: String| {
        Error::unavailable(format!("no stream store answers at {address}"))
            .with_detail(why)
            .with_hint("Start a local cluster with `weir cluster start`, or specify another with --store HOST:PORT.")
    };
    // Wait for a store that is still starting, but fail immediately if nothing listens on the port.
    let listens = tokio::time::timeout(STORE_PATIENCE, weir_net::connect_plain(host_port(&address))).await;
    if let Ok(Err(error)) = listens {
        return Err(silent(error.to_string()));
    }
    store.wait_ready(STORE_PATIENCE).await.map_err(|error| {
        let is_refusal =
            Dial::is_distrust(&error) || matches!(error.code, Code::Unauthenticated | Code::PermissionDenied);
        if is_refusal { error } else { silent(error.detail.unwrap_or(error.message)) }
    })?;
    Ok(store)
}

/// Generates a request id. Retries within one command reuse the id.
pub(crate) fn request_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Converts a duration flag to milliseconds for the API.
pub(crate) fn timeout_ms(span: Option<TimeSpan>) -> Option<u64> {
    span.map(|span| u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_accepted_as_a_server_address() {
        for address in ["a:6123", " a:6123", "http://a:6123", "http://a:6123/"] {
            assert_eq!(host_port(address), "a:6123");
        }
    }
}
