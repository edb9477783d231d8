//! The `weir-jobmanager` process: its command line, startup and leadership loop.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;
use weir_net::child::SharedListener;
use weir_net::{Listener, NodeName};
use weir_raft_log::{Config as RaftConfig, Node, NodeId, Role, Status};
use weir_service::http::Readiness;
use weir_service::{Overrides, Program, ServiceArgs, Shutdown};
use weir_store_client::StoreClient;
use weir_types::ids::Term;
use weir_types::{Error, Result};
use weir_workers::Exposure;

use crate::access::Authorizer;
use crate::cluster::founders::Origin;
use crate::cluster::members::{self, AddressBook, Streams};
use crate::cluster::metadata::Machine;
use crate::config::{ClusterConfig, Config};
use crate::handle::{LeaderNotice, leader_handle};
use crate::leader::Leader;
use crate::planning::Planner;
use crate::query_server::QueryServer;
use crate::snapshots::roots::probe_configured;
use crate::{http, rpc};

/// The program's name and environment prefix, for configuration and logging.
pub const PROGRAM: Program =
    Program { name: "weir-jobmanager", env_prefix: "WEIR_JOBMANAGER_", snapshot_events_max: 16_384 };

/// A description of what anyone can do to a JobManager that runs without certificates.
pub(crate) const UNSECURED: &str =
    "run SQL and any program on its cluster's machines, stop every job, delete every snapshot, and join as a node";

/// The number of worker threads for RPCs and the leader's event loop. Planning and file I/O use separate threads.
const WORKERS: usize = 2;

/// How long shutdown waits for file I/O, so that unresponsive storage cannot keep the process alive.
const FILES_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader waits to learn that it was deposed after the log has rejected it. After that, the error counts as
/// a failure of the log.
const DEPOSED_TIMEOUT: Duration = Duration::from_secs(2);

/// Weir's JobManager: jobs, snapshots and TaskManagers
#[derive(Debug, clap::Parser)]
#[command(name = "weir-jobmanager", version)]
#[command(
    after_help = "Examples:\n  weir-jobmanager --config /etc/weir/jobmanager.toml\n  weir-jobmanager --print-config"
)]
pub struct Args {
    /// Keep all metadata in this directory
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Serve clients and TaskManagers (gRPC) on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Serve health, metrics and REST (HTTP) on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// Serve PostgreSQL clients on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub postgres_listen: Option<String>,
    /// The stream store's address
    #[arg(long, value_name = "HOST:PORT")]
    pub store: Option<String>,
    /// Store checkpoints under this directory or bucket URL, which every TaskManager must be able to access
    #[arg(long, value_name = "DIR")]
    pub checkpoint_root: Option<PathBuf>,
    /// Store savepoints under this directory or bucket URL unless a request specifies another
    #[arg(long, value_name = "DIR")]
    pub savepoint_root: Option<PathBuf>,
    /// This JobManager's member number in the cluster
    #[arg(long, value_name = "N")]
    pub member: Option<u64>,
    /// The number and address of a founding JobManager; repeat for each founder, including this one
    #[arg(long = "cluster-member", value_name = "N=HOST:PORT")]
    pub members: Vec<String>,
    /// Wait to be added to an existing cluster by `weir cluster members add` instead of founding one
    #[arg(long)]
    pub join: bool,
    /// Write the log to a file in this directory instead of to stderr
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
    /// Read one snapshot for the parent JobManager instead of serving
    #[arg(long, hide = true)]
    pub snapshot_worker: bool,
    /// Answer queries over materialized tables for the parent JobManager instead of serving
    #[arg(long, hide = true)]
    pub query_server: bool,
    /// The options that all Weir servers share.
    #[command(flatten)]
    pub service: ServiceArgs,
}

impl Args {
    fn overrides(&self) -> Overrides {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let members = (!self.members.is_empty()).then(|| format!("{:?}", self.members));
        Overrides::new()
            .set("cluster.member", self.member)
            .set("cluster.members", members)
            .set("cluster.join", self.join.then_some(true))
            .set("data_dir", path(&self.data_dir))
            .set("rpc.address", self.listen.as_ref())
            .set("http.address", self.http_listen.as_ref())
            .set("postgres.address", self.postgres_listen.as_ref())
            .set("store_address", self.store.as_ref())
            .set("snapshots.checkpoint_dir", path(&self.checkpoint_root))
            .set("snapshots.savepoint_dir", path(&self.savepoint_root))
            .set("log.dir", path(&self.log_dir))
    }
}

/// Runs the process until shutdown is requested.
///
/// # Errors
/// Any startup error or fatal runtime error.
pub fn start(args: &Args) -> Result<()> {
    weir_service::runtime::allow_huge_pages(false);
    if args.snapshot_worker {
        return http::run_snapshot_worker();
    }
    if args.query_server {
        return weir_serving::run();
    }
    let runtime = weir_service::runtime::build("jobmanager", WORKERS)?;
    let shutdown = Shutdown::on_signals(&args.service, &runtime)?;
    let Some(mut config) = weir_service::config::load::<Config>(PROGRAM, &args.service, &args.overrides())? else {
        return Ok(());
    };
    weir_service::log::init(PROGRAM, &config.log)?;
    let secured = config.security.install(&NodeName::JobManager(config.cluster.member).into(), UNSECURED)?;
    weir_service::runtime::allow_many_files();
    weir_storage::configure(&config.object_storage);
    let ended = runtime.block_on(async {
        tokio::select! {
            biased;
            probed = probe_configured(config.snapshot_roots()?) => probed?,
            () = shutdown.requested() => return Ok(()),
        }
        let rpc = Listener::bind("rpc.address", &config.rpc.address, secured.as_ref()).await?;
        let http = Listener::bind("http.address", &config.http.address, secured.as_ref()).await?;
        let mut postgres = None;
        if let Some(address) = &mut config.postgres.address {
            let listener = postgres.insert(Listener::bind("postgres.address", address, secured.as_ref()).await?);
            // The cluster's status shows the port that was selected.
            *address = listener.address()?.to_string();
        }
        let listeners =
            [("rpc", &rpc), ("http", &http)].into_iter().chain(postgres.iter().map(|postgres| ("postgres", postgres)));
        args.service.announce(&listeners.collect::<Vec<_>>())?;
        Box::pin(serve(rpc, http, postgres, config, shutdown)).await
    });
    runtime.shutdown_timeout(FILES_TIMEOUT);
    ended
}

/// Recovers the metadata and serves it on `rpc` and `http` until `shutdown` is requested.
///
/// # Errors
/// If the metadata cannot be opened, or the log fails.
pub async fn run(
    rpc: impl Into<Listener>,
    http: impl Into<Listener>,
    config: Config,
    shutdown: Shutdown,
) -> Result<()> {
    serve(rpc.into(), http.into(), None, config, shutdown).await
}

async fn serve(
    rpc: Listener,
    http: Listener,
    postgres: Option<Listener>,
    config: Config,
    shutdown: Shutdown,
) -> Result<()> {
    let addresses = [&rpc, &http].into_iter().chain(&postgres).map(Listener::address).collect::<Result<Vec<_>>>()?;
    let exposure = Exposure::of(rpc.is_secured(), &addresses);
    let postgres = postgres.map(SharedListener::new).transpose();
    let postgres = postgres.map_err(|error| Error::io("could not listen for PostgreSQL clients", &error))?;
    let readiness = Readiness::new();
    let (notice, leader) = leader_handle();
    let authorizer = Authorizer::new(&config, leader.clone())?;
    let service_slot = rpc::ServiceSlot::default();
    let rest = http::router(&config, authorizer.clone(), leader.clone(), service_slot.clone(), shutdown.clone())?;
    let rest = tokio::spawn(weir_service::http::serve(
        http,
        rest,
        config.http.request_check(),
        readiness.clone(),
        shutdown.clone(),
    ));
    let served = async {
        let (node, book) = join_group(&rpc, &config)?;
        authorizer.open(node.clone(), shutdown.clone());
        let members = members::Service::new(node.clone(), book.clone(), readiness.clone());
        let planner = Planner::new(node.clone(), StoreClient::connect(&config.store_address)?, &config, exposure)?;
        let (query_server, supervisor) = QueryServer::new(&config, rpc.address()?, node.clone(), postgres);
        let supervisor = tokio::spawn(supervisor.run());
        let server = tokio::spawn(rpc::serve(
            rpc,
            authorizer.clone(),
            leader,
            (planner.clone(), query_server.clone()),
            members.clone(),
            service_slot,
            shutdown.clone(),
        ));
        let readmission = book.readmission.clone();
        tokio::spawn(book.founders.clone().follow(node.status()));
        let mut leadership =
            LeadershipLoop { config, node: node.clone(), book, planner, authorizer, query_server, notice, readiness };
        let ended = tokio::select! {
            ended = leadership.run(&shutdown) => ended,
            refused = readmission.apply_if_rejected(|| node.status().borrow().is_new()) => Err(refused),
            never = members.readmit_members() => match never {},
        };
        shutdown.request();
        supervisor.abort();
        // Release the requests that are waiting for a leader.
        drop(leadership);
        // Hands leadership to another member, if there is one. The gRPC server still receives that member's messages
        // during the handover.
        node.stop().await;
        ended.and(joined(server.await, "the gRPC server failed"))
    }
    .await;
    shutdown.request();
    served.and(joined(rest.await, "the HTTP server failed"))
}

/// Starts this member of the raft group.
fn join_group(rpc: &Listener, config: &Config) -> Result<(Node<Machine>, AddressBook)> {
    let directory = config.data_dir.join("metadata");
    std::fs::create_dir_all(&directory)
        .map_err(|error| Error::io(format!("could not create {}", directory.display()), &error))?;
    let ClusterConfig { member, join, election_timeout_ms, .. } = &config.cluster;
    let mut addresses = config.cluster.addresses()?;
    let founders = match (join, addresses.is_empty()) {
        (true, _) => Vec::new(),
        (false, true) => vec![*member],
        (false, false) => addresses.keys().copied().collect(),
    };
    let bound = rpc.address()?;
    addresses.insert(*member, config.cluster.advertise(bound)?);
    let me = match founders.len() {
        0 => Origin::Joins(*member),
        1 => Origin::FoundsAlone(*member),
        _ => Origin::Founds(*member),
    };
    let book = AddressBook::open(&directory, addresses, Some(me))?;
    let id = NodeId::new(*member).ok_or_else(|| Error::invalid("cluster.member is 0"))?;
    let raft = RaftConfig::new(id, founders.into_iter().filter_map(NodeId::new).collect())
        .with_election_timeout(Duration::from_millis(*election_timeout_ms));
    let streams = Streams::new(id, book.clone(), tokio::runtime::Handle::current());
    let node = Node::start(raft, &directory, Machine::default(), streams)?;
    Ok((node, book))
}

/// Runs the leader while this member is the Raft leader, and publishes the current leader's address otherwise.
struct LeadershipLoop {
    config: Config,
    node: Node<Machine>,
    book: AddressBook,
    planner: Planner,
    authorizer: Authorizer,
    query_server: QueryServer,
    notice: LeaderNotice,
    readiness: Readiness,
}

impl LeadershipLoop {
    async fn run(&mut self, shutdown: &Shutdown) -> Result<()> {
        let mut status = self.node.status();
        loop {
            let now = status.borrow_and_update().clone();
            if let Some(stopped) = now.stopped {
                return stopped;
            }
            if now.serving {
                self.lead_while_possible(now.term, shutdown).await?;
            } else {
                match now.leader.filter(|_| now.role == Role::Follower) {
                    Some(leader) => {
                        self.notice.other(self.book.address(leader));
                        self.readiness.set_ready();
                    }
                    None => self.notice.nobody(),
                }
            }
            tokio::select! {
                biased;
                // The next leader completes any unfinished work.
                () = shutdown.requested() => return Ok(()),
                _ = status.wait_for(|status| !same(&now, status)) => {}
            }
        }
    }

    /// Runs the leader for `term` until this member is deposed or `shutdown` is requested.
    async fn lead_while_possible(&self, term: Term, shutdown: &Shutdown) -> Result<()> {
        let leadership = shutdown.child();
        let mut status = self.node.status();
        let led = tokio::select! {
            biased;
            led = Box::pin(self.lead(term, leadership.clone())) => led,
            () = shutdown.requested() => Ok(()),
            _ = deposed(&mut status, term) => Ok(()),
        };
        leadership.request();
        self.notice.nobody();
        // Reset the gauges, which the new leader now reports.
        metrics::gauge!("weir_task_managers").set(0.0);
        metrics::gauge!("weir_jobs_live").set(0.0);
        crate::leader::clear_health();
        weir_service::metrics::set_collector(None);
        // A deposed leader first sees an error from the log, so wait for the status to confirm the cause.
        if led.is_err() && tokio::time::timeout(DEPOSED_TIMEOUT, deposed(&mut status, term)).await.is_err() {
            return led;
        }
        tracing::info!(%term, "leadership ended");
        Ok(())
    }

    async fn lead(&self, term: Term, leadership: Shutdown) -> Result<()> {
        let (events, inbox) = tokio::sync::mpsc::channel(crate::event::QUEUE_MAX);
        let store = StoreClient::connect(&self.config.store_address)?;
        let node = self.node.clone();
        let shared = (self.planner.clone(), self.authorizer.clone(), self.query_server.clone());
        let recovering =
            Leader::take_over(self.config.clone(), term, node, store, events.clone(), shared, leadership.clone());
        let leader = recovering.await?;
        let collector = leader.services().collector();
        let pin_watch = leader.services().pin_watch();
        let cleaning = leadership.clone();
        tokio::spawn(async move {
            tokio::select! {
                // These tasks can block on an unresponsive store, and are safe to cancel at any point.
                () = cleaning.requested() => {}
                ((), ()) = async { tokio::join!(collector.run(cleaning.clone()), pin_watch.run(cleaning.clone())) } => {}
            }
        });
        self.notice.this(events, self.node.clone());
        self.readiness.set_ready();
        leader.lead(inbox, leadership).await
    }
}

/// Returns whether two statuses agree in every field that the leadership loop acts on.
fn same(before: &Status, now: &Status) -> bool {
    let serving = |status: &Status| status.serving.then_some(status.term);
    before.stopped == now.stopped
        && serving(before) == serving(now)
        && before.role == now.role
        && before.leader == now.leader
}

/// Waits until this member is no longer the leader in `term`.
async fn deposed(status: &mut watch::Receiver<Status>, term: Term) {
    let _ended = status.wait_for(|status| !status.serving || status.term != term).await;
}

fn joined(result: std::result::Result<Result<()>, tokio::task::JoinError>, what: &str) -> Result<()> {
    result.unwrap_or_else(|error| Err(Error::internal(what).with_detail(error.to_string())))
}
