//! Where the cluster is, and connections to it.

use std::collections::VecDeque;
use std::path::Path;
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

/// How long a server may take to say what it is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a silent connection is tried, and how long the answer may take.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// How long to look for a JobManager that leads, and how often.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
/// How long a command that ends by itself waits for a store that has gone away.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
/// How long a store may take to answer at all.
const STORE_PATIENCE: Duration = Duration::from_secs(5);
/// So much of an HTTP answer is read, in bytes.
const HTTP_ANSWER_MAX: u64 = 4096;
/// The JobManager's default address, as in Flink.
const JOBMANAGER_DEFAULT: &str = "127.0.0.1:6123";
/// The store's default address.
const STORE_DEFAULT: &str = "127.0.0.1:6124";
/// Catalogue listings of large clusters are longer than tonic's 4 MiB.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// The JobManager's API.
pub(crate) type JobManager = ClientClient<Channel>;

/// Says whom this process trusts, and who it is: see [`login`].
///
/// # Errors
/// If the file of the CA or of the token cannot be read.
pub(crate) fn install(global: &Global) -> Result<()> {
    let Login { ca, token } = login::find(global)?;
    install_with(ca.as_deref(), token.as_ref())
}

/// The same with these.
///
/// # Errors
/// If the CA's file cannot be read, or the token cannot be one.
pub(crate) fn install_with(ca: Option<&Path>, token: Option<&Secret>) -> Result<()> {
    let credentials = ca.map_or(Ok(Credentials::NONE), Credentials::trusting)?;
    match token {
        Some(token) => credentials.with_token(token.reveal())?.install(),
        None => credentials.install(),
    }
    Ok(())
}

/// Address of the JobManager: flag or environment, else the local cluster's, else the default.
pub(crate) fn jobmanager_address(global: &Global) -> Result<String> {
    address(global, global.jobmanager.as_ref(), |file| file.jobmanager.clone(), JOBMANAGER_DEFAULT)
}

/// Address of the stream store, found in the same way.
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

/// Connects to the JobManager.
///
/// # Errors
/// `UNAVAILABLE` with a hint on how to start or name one.
pub(crate) async fn jobmanager(global: &Global) -> Result<JobManager> {
    let address = jobmanager_address(global)?;
    jobmanager_at(&address).await
}

/// Connects to the JobManager that leads, of those at `addresses`, which commas separate. Any one of a cluster's will do.
///
/// # Errors
/// `UNAVAILABLE` with a hint on how to start or name one; `NOT_LEADER` if none leads for long.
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
            Ok(jobmanager) => return Ok(jobmanager),
            Err(error) if Instant::now() < deadline => error,
            Err(error) => return Err(error),
        };
        match error.detail.clone().filter(|_| error.code == Code::NotLeader) {
            // Each is asked in turn anyway; the one that is said to lead comes first.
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

/// Connects to the JobManager at `address`, if it leads. Where there are `others`, one that does not respond is skipped.
async fn leader_at(address: &str, others: bool) -> Result<JobManager> {
    let dial = Dial::new(Whom::JobManagers, address)
        .map_err(|_| Error::invalid(format!("{address:?} is not an address")).with_hint("Write HOST:PORT."))?
        // While something is awaited: its machine may have been switched off.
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
    // A JobManager that cannot answer now says why when it is asked for something.
    Ok(jobmanager)
}

/// Asks the JobManager that leads, and the one after it, or itself when it is back, if it goes meanwhile. What is asked bears
/// a request id, or changes nothing, or says how things shall be, so that it may be asked twice.
///
/// # Errors
/// What the leader answers; `UNAVAILABLE` or `NOT_LEADER` if none answers for long.
pub(crate) async fn ask<R, T, F>(global: &Global, request: R, call: impl FnMut(JobManager, R) -> F) -> Result<T>
where
    R: Clone,
    F: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
{
    exchange(global, false, request, call).await.map_err(|unanswered| unanswered.error)
}

/// The same for one that was there a moment ago: it is waited for.
///
/// # Errors
/// As [`ask`].
pub(crate) async fn ask_again<R, T, F>(global: &Global, request: R, call: impl FnMut(JobManager, R) -> F) -> Result<T>
where
    R: Clone,
    F: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
{
    exchange(global, true, request, call).await.map_err(|unanswered| unanswered.error)
}

/// The same for a command that does something anew each time that it is given. If nobody knows whether it was carried out, the
/// error says how to repeat it.
///
/// # Errors
/// As [`ask`]; `IO` instead of what may be retried, if that would do it again.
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
    exchange(global, false, request, call).await.map_err(|Unanswered { error, was_sent }| {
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

/// The request id of a command that does something anew each time that it is given.
#[derive(Clone, Debug)]
pub(crate) struct Once {
    pub(crate) id: String,
    /// Whether it comes from the user: then the command bears it again when it is repeated.
    is_users: bool,
}

impl Once {
    /// That of `--request-id`, or a new one.
    pub(crate) fn new(given: Option<String>) -> Self {
        Self { is_users: given.is_some(), id: given.unwrap_or_else(request_id) }
    }

    /// The id of a further request of the same command.
    pub(crate) fn numbered(&self, number: u32) -> Self {
        Self { id: format!("{}-{number}", self.id), is_users: self.is_users }
    }
}

/// Why there is no answer.
struct Unanswered {
    error: Error,
    /// Whether a JobManager may have taken the request before it went.
    was_sent: bool,
}

async fn exchange<R, T, F>(
    global: &Global,
    mut is_waited_for: bool,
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
            // Boxed, as each command has its calls within its own future.
            Ok(jobmanager) => match Box::pin(call(jobmanager, request.clone())).await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) => {
                    let error = from_status(&status);
                    // Without details it was no JobManager that answered: the connection broke.
                    let is_lost = status.details().is_empty() && error.code == Code::Unavailable;
                    if !is_lost && error.code != Code::NotLeader {
                        return Err(Unanswered { error, was_sent: false });
                    }
                    was_sent |= is_lost;
                    is_waited_for = true;
                    // What takes long may be interrupted after any time.
                    if asked.elapsed() > LEADER_TIMEOUT {
                        deadline = Instant::now() + LEADER_TIMEOUT;
                    }
                    error
                }
            },
            Err(error) if is_waited_for && error.code.is_retryable() => error,
            Err(error) => return Err(Unanswered { error, was_sent }),
        };
        if Instant::now() >= deadline {
            return Err(Unanswered { error, was_sent });
        }
        tokio::time::sleep(LEADER_INTERVAL).await;
    }
}

/// What kind of server it is that answers otherwise than a JobManager; none, if it may be one after all.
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

/// What a server answers to an HTTP/1.1 request, head and body, or the beginning of it; none, if it does not.
pub(crate) async fn http_get(address: &str, path: &str) -> Option<String> {
    let address = host_port(address);
    let exchange = async {
        let mut stream = weir_net::connect_plain(address).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut answer = Vec::new();
        // Whatever a gRPC server answers to this is short; other servers may send as much as they like.
        stream.take(HTTP_ANSWER_MAX).read_to_end(&mut answer).await.ok()?;
        Some(String::from_utf8_lossy(&answer).into_owned())
    };
    let answer = tokio::time::timeout(PROBE_TIMEOUT, exchange).await.ok().flatten()?;
    answer.starts_with("HTTP/1").then_some(answer)
}

/// `HOST:PORT` of an address that may have been copied as a URL.
pub(crate) fn host_port(address: &str) -> &str {
    let address = address.trim();
    address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/')
}

/// Connects to the stream store.
///
/// # Errors
/// `UNAVAILABLE` with a hint on how to start or name one.
pub(crate) async fn store(global: &Global) -> Result<StoreClient> {
    let address = store_address(global)?;
    let store = StoreClient::connect(&address)?;
    let silent = |why: String| {
        Error::unavailable(format!("no stream store answers at {address}"))
            .with_detail(why)
            .with_hint("Start a local cluster with `weir cluster start`, or specify another with --store HOST:PORT.")
    };
    // One that has just been started answers late; where nobody listens, there is nothing to wait for.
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

/// A new request id: a retry within this command bears the same one.
pub(crate) fn request_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// A duration flag as the API takes it.
pub(crate) fn timeout_ms(span: Option<TimeSpan>) -> Option<u64> {
    span.map(|span| u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_a_server_names_it_as_well() {
        for address in ["a:6123", " a:6123", "http://a:6123", "http://a:6123/"] {
            assert_eq!(host_port(address), "a:6123");
        }
    }
}
