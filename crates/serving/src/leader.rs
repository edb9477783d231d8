//! The calls to the leading JobManager, which authorises sessions and executes all statements that change something.

mod writes;

use std::time::{Duration, Instant};

use futures::TryStreamExt;
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};
use weir_net::{Channel, Dial, Whom};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_proto::pb::client::v1::execute_reply::Event;
use weir_types::access::{Rights, Secret};
use weir_types::declared::Session;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::materialized::TableSnapshot;
use weir_types::refresh::RefreshStatus;
use weir_types::{Code, Error, Result};

pub(crate) use writes::WriteCall;

/// How long a call waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The identity under which a session makes its calls.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    /// The user who has presented this token.
    Token(Secret),
    /// The JobManager itself, for a caller whom this process or the JobManager has already authorised.
    Trusted,
}

/// The permission to read the tables of a namespace.
#[derive(Debug)]
pub(crate) struct Grant {
    /// The log entry that the session's reads must include.
    pub(crate) log_index: u64,
    pub(crate) user: String,
    pub(crate) rights: Rights,
    /// Whether any user of the cluster can have a token.
    pub(crate) has_users: bool,
    call: Streaming<pb::OpenTablesReply>,
}

/// A completed snapshot that a session has named.
#[derive(Debug)]
pub(crate) struct Savepoint {
    pub(crate) snapshot: TableSnapshot,
    /// The job that has taken it.
    pub(crate) job: JobId,
    pub(crate) owner: String,
}

/// The outcome of a statement that the leader has executed.
#[derive(Debug, Default)]
pub(crate) struct Executed {
    /// The session after the statement.
    pub(crate) session: Option<Session>,
    pub(crate) text: String,
    /// The result of SHOW or DESCRIBE, as JSON objects.
    pub(crate) rows: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The id and the name of the job that the statement has submitted.
    pub(crate) job: Option<(String, String)>,
}

/// A client of whichever JobManager is the leader.
#[derive(Debug)]
pub(crate) struct LeaderClient {
    /// The address of this server's JobManager, which knows the leader.
    own_address: String,
    current: Mutex<(String, Channel)>,
}

impl LeaderClient {
    pub(crate) fn new(own_address: String) -> Result<Self> {
        Ok(Self { current: Mutex::new((own_address.clone(), connect(&own_address)?)), own_address })
    }

    /// Authorises a session.
    pub(crate) async fn open_tables(&self, login: &Login, namespace: &str) -> Result<Grant> {
        let request = pb::OpenTablesRequest { namespace: namespace.to_owned() };
        let mut call =
            self.call(login, request, |mut client, request| async move { client.open_tables(request).await }).await?;
        let reply = call.message().await.map_err(|status| from_status(&status))?;
        let pb::OpenTablesReply { log_index, user, grants, has_users } = reply.ok_or_else(interrupted)?;
        Ok(Grant { log_index, user, rights: grants.try_into()?, has_users, call })
    }

    /// Waits until a session may no longer read, and returns the reason. A session outlives a change of the leader, but
    /// not a longer time in which its token cannot be checked.
    pub(crate) async fn revocation(&self, mut grant: Grant, login: &Login, namespace: &str) -> Error {
        if matches!(login, Login::Trusted) {
            drop(grant);
            return std::future::pending().await;
        }
        loop {
            let _ended = grant.call.message().await;
            tokio::time::sleep(RETRY_INTERVAL).await;
            match self.open_tables(login, namespace).await {
                Ok(renewed) => grant = renewed,
                Err(error) => return error,
            }
        }
    }

    /// Returns how well each job with materialized tables keeps up with its input.
    pub(crate) async fn refreshes(&self) -> Result<Vec<RefreshStatus>> {
        let send = |mut client: ClientClient<Channel>, request| async move {
            match client.list_refreshes(request).await {
                // The leader is of an earlier release.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(Response::new(pb::ListRefreshesReply::default()))
                }
                reply => reply,
            }
        };
        weir_proto::convert::all(self.call(&Login::Trusted, pb::ListRefreshesRequest {}, send).await?.jobs)
    }

    /// Finds a completed snapshot of a namespace by its id or name.
    pub(crate) async fn snapshot(&self, login: &Login, namespace: &str, name: &str) -> Result<Savepoint> {
        let request = pb::SnapshotRequest {
            snapshot: name.to_owned(),
            namespace: Some(namespace.to_owned()),
            ..Default::default()
        };
        let found =
            self.call(login, request, |mut client, request| async move { client.open_snapshot(request).await }).await?;
        if found.namespace != namespace {
            return Err(Error::not_found(format!("snapshot {name:?} is not in the catalogue")));
        }
        if matches!(found.state.as_str(), "QUEUED" | "IN_PROGRESS" | "FAILED" | "DELETING") {
            let message = format!("snapshot {} cannot be read, because it is {}", found.id, found.state);
            return Err(Error::new(Code::FailedPrecondition, message));
        }
        // The manifest of an imported snapshot keeps its original id.
        let id = SnapshotId::new(found.origin.map_or(found.id, |origin| origin.snapshot))?;
        let snapshot = TableSnapshot { directory: found.directory, id: Some(id) };
        Ok(Savepoint { snapshot, job: JobId::new(found.job)?, owner: found.owner })
    }

    /// Executes a statement in Weir's own dialect. It must not be a query.
    pub(crate) async fn execute(
        &self,
        login: &Login,
        namespace: &str,
        session: Session,
        search_path: Vec<String>,
        statement: String,
    ) -> Result<Executed> {
        let request = pb::ExecuteRequest {
            request_id: uuid::Uuid::new_v4().simple().to_string(),
            statement,
            session: Some(session.into()),
            search_path,
            namespace: namespace.to_owned(),
            ..Default::default()
        };
        let mut replies =
            self.call(login, request, |mut client, request| async move { client.execute(request).await }).await?;
        let mut job = None;
        while let Some(reply) = replies.try_next().await.map_err(|status| from_status(&status))? {
            match reply.event {
                Some(Event::Job(started)) if !started.is_query => job = Some((started.job_id, started.name)),
                Some(Event::Done(pb::StatementDone { session, text, warnings, rows })) => {
                    return Ok(Executed {
                        session: session.map(TryInto::try_into).transpose()?,
                        text,
                        rows,
                        warnings,
                        job,
                    });
                }
                _ => {
                    return Err(Error::new(
                        Code::Unsupported,
                        "a query that needs a job cannot run on this connection",
                    )
                    .with_hint("Run it in `weir sql`, or create a materialized table from it."));
                }
            }
        }
        Err(interrupted())
    }

    async fn call<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        login: &Login,
        message: M,
        send: impl Fn(ClientClient<Channel>, Request<M>) -> F,
    ) -> Result<T> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut request = Request::new(message.clone());
            if let Login::Token(token) = login {
                let value = format!("Bearer {}", token.reveal()).parse();
                let value = value.map_err(|_| Error::new(Code::Unauthenticated, "the password is not a token"))?;
                request.metadata_mut().insert("authorization", value);
            }
            let (address, channel) = self.current.lock().clone();
            let status = match send(ClientClient::new(channel), request).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            let error = from_status(&status);
            // A status without details comes from a broken connection, not from a JobManager.
            if (error.code != Code::NotLeader && !status.details().is_empty()) || Instant::now() >= deadline {
                return Err(error);
            }
            let named = error.detail.filter(|_| error.code == Code::NotLeader);
            let next = named.unwrap_or_else(|| self.own_address.clone());
            if next == address || next == self.own_address {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            let mut current = self.current.lock();
            if current.0 != next {
                *current = (next.clone(), connect(&next)?);
            }
        }
    }
}

fn connect(address: &str) -> Result<Channel> {
    Ok(Dial::new(Whom::JobManagers, address)?.keepalive(KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL).lazy())
}

fn interrupted() -> Error {
    Error::unavailable("the JobManager stopped before it had answered")
}
