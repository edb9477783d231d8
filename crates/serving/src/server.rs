//! The process of the query server: its limits, its threads, and the service for its JobManager.
//!
//! Standard input is the connection to the JobManager, and the process exits when that connection ends.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};
use weir_net::{NodeName, Secured, child, grpc};
use weir_pg_types::time::TimeZone;
use weir_proto::pb::client::v1 as client;
use weir_proto::pb::client::v1::execute_reply::Event;
use weir_proto::pb::serving::v1 as pb;
use weir_proto::pb::serving::v1::query_server_server::{QueryServer, QueryServerServer};
use weir_proto::to_status;
use weir_service::Program;
use weir_types::ids::JobId;
use weir_types::{Error, Result};

use crate::error::StatementResult;
use crate::leader::{LeaderClient, Login};
use crate::replica::{CatalogChanges, Replica, RunStore};
use crate::settings::{SETTINGS_VARIABLE, ServerSettings};
use crate::sql::session_settings::{SEARCH_PATH, TIME_ZONE};
use crate::sql::write::CompletedWrite;
use crate::sql::{ArrowRows, Condition, Engine, Scope, list_conditions, routing, search_path_of};
use crate::{changelog, postgres};

const PROGRAM: Program = Program { name: "weir-query-server", env_prefix: "WEIR_JOBMANAGER_", snapshot_events_max: 1 };
/// The stack of every thread. It fits the deepest expression that a statement may have.
const STACK_BYTES: usize = 16 << 20;
const WORKERS_MAX: usize = 8;
/// The number of threads that copy snapshots and compute changelogs.
const BLOCKING_THREADS_MAX: usize = 8;
/// The number of queries that compute at the same time. Further ones wait for a thread.
const QUERY_THREADS_MAX: usize = 32;
/// The priority of the threads that run general queries, which must not slow the JobManager or lookups.
const QUERY_NICENESS: i32 = 10;
/// How long the process waits for the JobManager's first call.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Runs the query server until its JobManager has exited.
///
/// # Errors
/// Any error at startup.
pub fn run() -> Result<()> {
    let settings = std::env::var(SETTINGS_VARIABLE).ok().and_then(|json| serde_json::from_str(&json).ok());
    let settings: ServerSettings =
        settings.ok_or_else(|| Error::invalid("only a JobManager can start a query server"))?;
    weir_service::log::init(PROGRAM, &settings.log)?;
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    let stack_bytes = (2 * workers + BLOCKING_THREADS_MAX + QUERY_THREADS_MAX) * STACK_BYTES;
    limit_memory(settings.tables.memory_bytes_max.0.saturating_add(stack_bytes as u64)).map_err(startup_error)?;
    let secured = settings.security.open(&NodeName::JobManager(settings.member).into())?;
    secured.iter().for_each(|secured| secured.credentials().install());
    weir_storage::configure(&settings.storage);
    let replica = Replica::new(RunStore::open(&settings.directory, settings.tables.memory_bytes_max.0)?);
    let queries = runtime("query", workers, QUERY_THREADS_MAX, QUERY_NICENESS)?;
    let sessions = runtime("session", workers, BLOCKING_THREADS_MAX, 0)?;
    let served = sessions.block_on(async {
        let leader = LeaderClient::new(settings.jobmanager_address.clone())?;
        let engine = Engine::new(replica, leader, queries.handle().clone(), &settings.tables);
        Box::pin(serve(Arc::new(engine), settings, secured)).await
    });
    queries.shutdown_background();
    sessions.shutdown_background();
    served
}

fn limit_memory(bytes: u64) -> io::Result<()> {
    for (resource, wanted) in [(Resource::Data, bytes), (Resource::Core, 0)] {
        let limit = Some(getrlimit(resource).current.map_or(wanted, |current| current.min(wanted)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    // If the machine runs out of memory first, the kernel should kill this process and not the JobManager.
    let _best_effort = std::fs::write("/proc/self/oom_score_adj", "1000");
    Ok(())
}

fn runtime(name: &str, workers: usize, blocking_threads: usize, niceness: i32) -> Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).max_blocking_threads(blocking_threads).thread_stack_size(STACK_BYTES);
    builder.thread_name(name).on_thread_start(move || weir_service::runtime::yield_cores(niceness));
    builder.enable_all().build().map_err(startup_error)
}

async fn serve(engine: Arc<Engine>, settings: ServerSettings, secured: Option<Secured>) -> Result<()> {
    tokio::spawn(Arc::clone(&engine.replica).collect_garbage(settings.tables));
    let follower = Arc::clone(&engine);
    tokio::spawn(async move { follower.replica.follow_refreshes(&follower.leader).await });
    if settings.postgres.address.is_some() {
        let socket = io::stdout().as_fd().try_clone_to_owned().map_err(startup_error)?;
        let listener = child::inherited_listener(socket, secured).map_err(startup_error)?;
        tokio::spawn(postgres::serve(listener, Arc::clone(&engine), settings.postgres.connections_max));
    }
    let connection =
        io::stdin().as_fd().try_clone_to_owned().and_then(child::parent_connection).map_err(startup_error)?;
    let (is_followed, mut following) = watch::channel(false);
    let service = QueryServerServer::new(Service { engine, is_followed }).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let parent_exit = async {
        if tokio::time::timeout(FOLLOW_TIMEOUT, following.changed()).await.is_ok() {
            let _ended = following.wait_for(|is_followed| !is_followed).await;
        }
    };
    tokio::select! {
        served = grpc::server().add_service(service).serve_with_incoming(connection) => {
            served.map_err(|error| Error::internal("the gRPC server failed").with_detail(error.to_string()))
        }
        () = parent_exit => Ok(()),
    }
}

fn startup_error(error: io::Error) -> Error {
    Error::io("could not start the query server", &error)
}

struct Service {
    engine: Arc<Engine>,
    is_followed: watch::Sender<bool>,
}

type Replies = BoxStream<'static, Result<client::ExecuteReply, Status>>;

#[async_trait::async_trait]
impl QueryServer for Service {
    async fn follow(&self, request: Request<Streaming<pb::TableChanges>>) -> Result<Response<pb::Followed>, Status> {
        let replica = Arc::clone(&self.engine.replica);
        let is_followed = self.is_followed.clone();
        let mut changes = request.into_inner();
        // A task of its own, because the server drops this call without notice when its connection breaks.
        let following = tokio::spawn(async move {
            is_followed.send_replace(true);
            while let Ok(Some(changes)) = changes.message().await {
                if let Err(error) = announce(&replica, changes) {
                    tracing::error!(%error, "could not decode the JobManager's tables");
                    break;
                }
            }
            is_followed.send_replace(false);
        });
        let _ended = following.await;
        Ok(Response::new(pb::Followed {}))
    }

    type QueryStream = Replies;

    async fn query(&self, request: Request<pb::QueryRequest>) -> Result<Response<Replies>, Status> {
        let (rows, warnings) =
            match Box::pin(self.start(request.into_inner())).await.map_err(|error| to_status(error.report()))? {
                Started::Query(rows, warnings) => (*rows, warnings),
                Started::Written(CompletedWrite { tag, row_count, warnings }) => {
                    let rows = vec![serde_json::json!({ "affected rows": row_count }).to_string()];
                    let done = client::StatementDone { text: tag + "\n", rows, warnings, session: None };
                    let reply = client::ExecuteReply { event: Some(Event::Done(done)) };
                    return Ok(Response::new(stream::iter([Ok(reply)]).boxed()));
                }
                Started::Nothing => return Ok(Response::new(stream::empty().boxed())),
            };
        let mut job = client::StatementJob { is_query: true, is_endless: rows.is_endless(), ..Default::default() };
        let mut done = client::StatementDone::default();
        *(if job.is_endless { &mut job.warnings } else { &mut done.warnings }) = warnings;
        let events = stream::try_unfold(Some((rows, done)), next_event);
        let replies = stream::iter([Ok(Event::Job(job))]).chain(events);
        let replies = replies.map_ok(|event| client::ExecuteReply { event: Some(event) });
        Ok(Response::new(replies.map_err(|error| to_status(&error)).boxed()))
    }

    type ReadChangelogStream = BoxStream<'static, Result<pb::ChangelogRecords, Status>>;

    async fn read_changelog(
        &self,
        request: Request<pb::ChangelogRequest>,
    ) -> Result<Response<Self::ReadChangelogStream>, Status> {
        let replies = changelog::read(&self.engine, request.into_inner()).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(replies.map_err(|error| to_status(&error)).boxed()))
    }

    async fn await_indexes(&self, request: Request<pb::IndexesRequest>) -> Result<Response<pb::IndexesBuilt>, Status> {
        let pb::IndexesRequest { namespace, table, log_index } = request.into_inner();
        self.engine.replica.await_indexes(&namespace, &table, log_index).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::IndexesBuilt {}))
    }

    async fn list_conditions(
        &self,
        request: Request<pb::ConditionsRequest>,
    ) -> Result<Response<pb::TableConditions>, Status> {
        let pb::ConditionsRequest { namespace, grants } = request.into_inner();
        let rights = grants.try_into().map_err(|error| to_status(&error))?;
        let scope = Scope::new(namespace, String::new(), Login::Trusted, rights, 0, self.engine.statement_timeout);
        let encode = |(table, Condition { error, staleness, progress })| {
            (table, pb::TableCondition { error: error.as_ref().map(Into::into), staleness, progress })
        };
        let tables = list_conditions(&self.engine.replica, &scope).into_iter().map(encode).collect();
        Ok(Response::new(pb::TableConditions { tables }))
    }
}

/// The outcome of the start of a statement.
enum Started {
    /// A query, with its warnings.
    Query(Box<ArrowRows>, Vec<String>),
    /// A write that has been committed.
    Written(CompletedWrite),
    /// The statement is for the planner of jobs.
    Nothing,
}

impl Service {
    async fn start(&self, request: pb::QueryRequest) -> StatementResult<Started> {
        let pb::QueryRequest {
            statement,
            namespace,
            database,
            time_zone,
            user,
            log_index,
            shadowed_tables,
            grants,
            request_id,
        } = request;
        let mut scope =
            Scope::new(namespace, user, Login::Trusted, grants.try_into()?, log_index, self.engine.statement_timeout);
        let settings = Arc::make_mut(&mut scope.settings);
        settings.set(SEARCH_PATH, Some(&search_path_of(&database)))?;
        if !time_zone.is_empty() {
            settings.set(TIME_ZONE, Some(TimeZone::parse_iso(&time_zone)?.name()))?;
        }
        let Some(mut plan) = routing::plan(&self.engine, &scope, &statement, &shadowed_tables).await? else {
            let written = Box::pin(self.engine.write_at_once(scope, &statement, &shadowed_tables, request_id)).await?;
            return Ok(written.map_or(Started::Nothing, Started::Written));
        };
        let warnings = std::mem::take(&mut plan.stale_tables);
        Ok(Started::Query(Box::new(ArrowRows::start(plan, &self.engine, &scope)), warnings))
    }
}

/// The rest of a query's result and its last event, or `None` after that event.
type RemainingEvents = Option<(ArrowRows, client::StatementDone)>;

async fn next_event(remaining: RemainingEvents) -> Result<Option<(Event, RemainingEvents)>> {
    let Some((mut rows, mut done)) = remaining else { return Ok(None) };
    let Some((batch, warning)) = rows.next().await.map_err(weir_pg_types::Error::into_report)? else {
        done.warnings.extend(rows.warnings());
        return Ok(Some((Event::Done(done), None)));
    };
    let event = encode(&batch, warning)
        .map_err(|error| Error::internal("could not encode rows").with_detail(error.to_string()))?;
    Ok(Some((event, Some((rows, done)))))
}

fn announce(replica: &Arc<Replica>, changes: pb::TableChanges) -> Result<()> {
    let pb::TableChanges { log_index, changed_jobs, removed_jobs, views, indexes } = changes;
    let changes = CatalogChanges {
        jobs: changed_jobs.iter().map(|json| from_json(json)).collect::<Result<_>>()?,
        removed_jobs: removed_jobs.into_iter().map(JobId::new).collect::<Result<_>>()?,
        views: lists_from_json(views)?,
        indexes: lists_from_json(indexes)?,
    };
    replica.announce(log_index, changes);
    Ok(())
}

fn lists_from_json<T: DeserializeOwned>(lists: BTreeMap<String, Bytes>) -> Result<BTreeMap<String, Vec<T>>> {
    lists.into_iter().map(|(namespace, json)| Ok((namespace, from_json(&json)?))).collect()
}

fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| Error::internal(error.to_string()))
}

fn encode(batch: &RecordBatch, warning: Option<String>) -> Result<Event, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(batch)?;
    Ok(Event::Rows(client::ResultRows {
        arrow: writer.into_inner()?.into(),
        warnings: Vec::from_iter(warning),
        ..Default::default()
    }))
}
