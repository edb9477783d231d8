//! Runs this JobManager's [query server](weir_serving), and tells it the tables and their newest snapshots.
//!
//! The server is started when the cluster has a materialized table or a PostgreSQL client connects, and again whenever
//! it exits. It follows this member's copy of the log, so reads continue during an election.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Serialize;
use tokio::process::Command;
use tokio::sync::watch;
use tonic::Streaming;
use tonic::transport::Channel;
use weir_coordination::metadata::State;
use weir_net::child::{self, SharedListener};
use weir_proto::from_status;
use weir_proto::pb::client::v1::ExecuteReply;
use weir_proto::pb::serving::v1 as pb;
use weir_proto::pb::serving::v1::query_server_client::QueryServerClient;
use weir_raft_log::Node;
use weir_service::log::LogConfig;
use weir_serving::{SETTINGS_VARIABLE, ServerSettings, ViewDeclaration};
use weir_types::declared::ObjectKind;
use weir_types::ids::JobId;
use weir_types::materialized::{TableChangelog, TableJob};
use weir_types::{Error, Result};

use crate::cluster::metadata::Machine;
use crate::config::Config;
use crate::daemon::PROGRAM;
use crate::rpc::MESSAGE_BYTES_MAX;

/// The pause before a server that has exited is started again.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// How long a query waits for the server to be started.
const START_TIMEOUT: Duration = Duration::from_secs(30);

type Client = QueryServerClient<Channel>;

/// The handle through which the JobManager's clients query materialized tables.
#[derive(Clone)]
pub(crate) struct QueryServer(watch::Receiver<Option<Client>>);

/// Owns the server's process. Dropping it kills the process.
pub(crate) struct Supervisor {
    settings: ServerSettings,
    node: Node<Machine>,
    listener: Option<SharedListener>,
    client: watch::Sender<Option<Client>>,
}

impl QueryServer {
    /// Creates the handle, and the supervisor that must be run for it. `rpc` is the JobManager's own gRPC address.
    pub(crate) fn new(
        config: &Config,
        mut rpc: SocketAddr,
        node: Node<Machine>,
        listener: Option<SharedListener>,
    ) -> (Self, Supervisor) {
        if rpc.ip().is_unspecified() {
            rpc.set_ip(if rpc.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        let log_name = config.log.file.as_deref().unwrap_or(PROGRAM.name).trim_end_matches(".log");
        let mut postgres = config.postgres.clone();
        postgres.address = postgres.address.filter(|_| listener.is_some());
        let settings = ServerSettings {
            directory: config.data_dir.join("tables"),
            member: config.cluster.member,
            jobmanager_address: rpc.to_string(),
            postgres,
            tables: config.materialized_tables.clone(),
            security: config.security.clone(),
            storage: config.object_storage.clone(),
            log: LogConfig { file: Some(format!("{log_name}-queries.log")), ..config.log.clone() },
        };
        let (client, handle) = watch::channel(None);
        (Self(handle), Supervisor { settings, node, listener, client })
    }

    /// Starts a query.
    pub(crate) async fn query(&self, request: pb::QueryRequest) -> Result<Streaming<ExecuteReply>> {
        Ok(self.client().await?.query(request).await.map_err(|status| query_error(&status))?.into_inner())
    }

    /// Starts to read the records that lead from the version at `position` to the one that is current at `log_index`.
    pub(crate) async fn read_changelog(
        &self,
        changelog: &TableChangelog,
        position: Option<String>,
        log_index: u64,
    ) -> Result<ChangelogVersion> {
        let changelog = serde_json::to_vec(changelog).map_err(|error| Error::internal(error.to_string()))?;
        let request = pb::ChangelogRequest { changelog: changelog.into(), position, log_index };
        let failed = |status| query_error(&status);
        let mut replies = self.client().await?.read_changelog(request).await.map_err(failed)?.into_inner();
        let first = replies.message().await.map_err(failed)?.ok_or_else(unavailable)?;
        Ok(ChangelogVersion { position: first.position, is_copy: first.is_copy, replies })
    }

    /// Returns the conditions of those tables that are not simply current.
    pub(crate) async fn conditions(&self, request: pb::ConditionsRequest) -> Result<pb::TableConditions> {
        Ok(self.client().await?.list_conditions(request).await.map_err(|status| query_error(&status))?.into_inner())
    }

    /// Waits until queries use the indexes that a table has at `log_index`.
    pub(crate) async fn await_indexes(&self, namespace: &str, table: &str, log_index: u64) -> Result<()> {
        let request = pb::IndexesRequest { namespace: namespace.to_owned(), table: table.to_owned(), log_index };
        self.client().await?.await_indexes(request).await.map(drop).map_err(|status| query_error(&status))
    }

    async fn client(&self) -> Result<Client> {
        let mut handle = self.0.clone();
        let started =
            tokio::time::timeout(START_TIMEOUT, async { handle.wait_for(Option::is_some).await.ok()?.clone() });
        started.await.ok().flatten().ok_or_else(unavailable)
    }
}

/// The records of one version of a table.
pub(crate) struct ChangelogVersion {
    pub(crate) position: String,
    /// Whether the records have all rows, because the earlier version is no longer known.
    pub(crate) is_copy: bool,
    replies: Streaming<pb::ChangelogRecords>,
}

impl ChangelogVersion {
    /// Returns the next keys with their values, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        let records = self.replies.message().await.map_err(|status| query_error(&status))?;
        Ok(records.map(|records| records.keys.into_iter().zip(records.values).collect()))
    }
}

/// Converts the status of a query. One without details comes from a broken connection.
pub(crate) fn query_error(status: &tonic::Status) -> Error {
    if status.details().is_empty() { unavailable() } else { from_status(status) }
}

fn unavailable() -> Error {
    Error::unavailable("the query server is not running").with_hint(
        "Try again. A query may have exceeded materialized_tables.memory_bytes_max; the JobManager's log tells.",
    )
}

impl Supervisor {
    /// Keeps a server running while one is needed.
    pub(crate) async fn run(self) {
        loop {
            self.needed().await;
            match self.run_process().await {
                Ok(status) => tracing::warn!(%status, "the query server has exited"),
                Err(error) => tracing::warn!(%error, "could not run the query server"),
            }
            self.client.send_replace(None);
            metrics::counter!("weir_query_server_exits_total").increment(1);
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    async fn needed(&self) {
        let has_tables = async {
            let mut applied = self.node.applied();
            // The copies of dropped tables are deleted by the server too.
            let has_copies =
                self.settings.directory.join("runs").read_dir().is_ok_and(|mut runs| runs.next().is_some());
            while !has_copies && !self.node.read(|Machine(state)| state.table_jobs().next().is_some()) {
                applied.changed().await.ok()?;
            }
            Some(())
        };
        let has_client = async { self.listener.as_ref()?.has_client().await.ok() };
        tokio::select! {
            Some(()) = has_tables => {}
            Some(()) = has_client => {}
            else => std::future::pending().await,
        }
    }

    async fn run_process(&self) -> io::Result<std::process::ExitStatus> {
        let (channel, connection) = child::channel()?;
        let listener = self.listener.as_ref().map(SharedListener::descriptor).transpose()?;
        // This path remains valid after an upgrade has replaced the program's file.
        let mut process = Command::new("/proc/self/exe")
            .arg0(PROGRAM.name)
            .arg("--query-server")
            .env(SETTINGS_VARIABLE, serde_json::to_string(&self.settings)?)
            // The allocator's default reservation of 1 GiB would use up the memory limit.
            .env("MIMALLOC_ARENA_RESERVE", "64MiB")
            .stdin(connection)
            .stdout(listener.map_or_else(Stdio::null, Stdio::from))
            .kill_on_drop(true)
            .spawn()?;
        let mut client = Client::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        self.client.send_replace(Some(client.clone()));
        // The server exits by itself when this call ends.
        let _ended = client.follow(changes(self.node.clone())).await;
        drop(client);
        self.client.send_replace(None);
        if tokio::time::timeout(RESTART_DELAY, process.wait()).await.is_err() {
            process.start_kill()?;
        }
        process.wait().await
    }
}

/// Returns the changes of the tables, views and indexes after each batch of log entries, beginning with all of them.
fn changes(node: Node<Machine>) -> impl Stream<Item = pb::TableChanges> + Send {
    let mut announced = BTreeMap::<JobId, TableJob>::new();
    let mut announced_views = BTreeMap::new();
    let mut announced_indexes = BTreeMap::new();
    tokio_stream::wrappers::WatchStream::new(node.applied()).map(move |log_index| {
        let (current, views, indexes) = node.read(|Machine(state)| {
            let jobs: BTreeMap<_, _> =
                state.table_jobs().flat_map(|job| state.table_jobs_of(job)).map(|job| (job.id.clone(), job)).collect();
            let views = views(state);
            let of_namespace = |namespace: &String| (namespace.clone(), state.indexes_of(namespace).cloned().collect());
            (jobs, views, state.indexes.keys().map(of_namespace).collect())
        });
        let changed = current.values().filter(|job| announced.get(&job.id) != Some(job));
        let changed_jobs = changed.filter_map(|job| serde_json::to_vec(job).ok()).map(Into::into).collect();
        let removed_jobs = announced.keys().filter(|id| !current.contains_key(*id)).map(ToString::to_string).collect();
        announced = current;
        pb::TableChanges {
            log_index,
            changed_jobs,
            removed_jobs,
            views: changed_lists(&mut announced_views, views),
            indexes: changed_lists(&mut announced_indexes, indexes),
        }
    })
}

/// Replaces the `announced` list of each namespace, and returns the JSON of those that have changed.
fn changed_lists<T: PartialEq + Serialize>(
    announced: &mut BTreeMap<String, Vec<T>>,
    current: BTreeMap<String, Vec<T>>,
) -> BTreeMap<String, Bytes> {
    let changed = current.keys().chain(announced.keys()).filter(|name| current.get(*name) != announced.get(*name));
    let encode = |name: &String| {
        let json = serde_json::to_vec(current.get(name).map_or(&[][..], Vec::as_slice)).ok()?;
        Some((name.clone(), json.into()))
    };
    let lists = changed.filter_map(encode).collect();
    *announced = current;
    lists
}

/// Returns the views of each namespace that has any.
fn views(state: &State) -> BTreeMap<String, Vec<ViewDeclaration>> {
    let mut views: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (namespace, record) in state.declared.iter().filter(|(_, record)| record.declaration.kind == ObjectKind::View) {
        let view = ViewDeclaration { declaration: record.declaration.clone(), owner: record.owner.clone() };
        views.entry(namespace.to_owned()).or_default().push(view);
    }
    views
}
