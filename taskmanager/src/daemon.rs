//! The `weir-taskmanager` process, which sets up the threads and listeners and starts the services on them.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;
use weir_connectors::Connectors;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::channel::DeferredWakes;
use weir_dataflow::grants::SnapshotGrants;
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::write_lease::LeaseKeeper;
use weir_net::{Listener, NodeName, Secured, Whom};
use weir_service::Shutdown;
use weir_service::http::Readiness;
use weir_types::ids::{ClusterId, TaskManagerId};
use weir_types::{Error, Result};
use weir_workers::{Exposure, WorkerHost};

use crate::agent::{Agent, Identity};
use crate::attempt::Host;
use crate::config::{Args, Config, PROGRAM};
use crate::exchange::DataPlane;
use crate::results::WithResults;
use crate::slots::Slots;
use crate::tasks::Tasks;
use crate::telemetry::Telemetry;
use crate::writers::SnapshotWriters;

/// Describes what anyone can do to a TaskManager that runs without certificates.
const UNSECURED: &str = "inject rows into its jobs";

/// The capacity of each queue of subtask events and reports to the control loop.
const EVENTS_MAX: usize = 1024;
/// The number of attempts to find a route to a JobManager before binding the listeners, and the delay between them.
const ADDRESS_TRIES: u32 = 10;
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait at shutdown for other TaskManagers to receive the data in flight to them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The listeners of a TaskManager.
#[derive(Debug)]
pub struct Listeners {
    /// The listener for exchanges with other TaskManagers.
    pub exchange: Listener,
    /// The listener for health and metrics.
    pub http: Listener,
}

/// Runs the process until shutdown is requested.
///
/// # Errors
/// If the TaskManager cannot start.
pub fn start(args: &Args) -> Result<()> {
    weir_service::runtime::allow_huge_pages(false);
    let spill = weir_service::runtime::build("spill", 1)?;
    // Signals must be handled before the configuration, which sizes the other runtime, is read.
    let shutdown = Shutdown::on_signals(&args.service, &spill)?;
    let Some(mut config) = weir_service::config::load::<Config>(PROGRAM, &args.service, &args.overrides())? else {
        return Ok(());
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let control = weir_service::runtime::build("control", config.io_thread_count(cores))?;
    let session = weir_service::runtime::build("session", 1)?;
    let is_reachable = config.exchange.advertised_address.is_some() || find_own_address(&mut config);
    weir_service::log::init(PROGRAM, &config.log)?;
    if !is_reachable {
        tracing::warn!(
            jobmanagers = ?config.jobmanager.addresses,
            "no route to a JobManager yet: if TaskManagers run on other machines, set \
             exchange.advertised_address or restart this TaskManager"
        );
    }
    let whom = config.id.clone().map_or(Whom::TaskManagers, |id| NodeName::TaskManager(id).into());
    let secured = config.security.install(&whom, UNSECURED)?;
    if let Some(NodeName::TaskManager(id)) = secured.as_ref().map(Secured::name) {
        config.id = Some(id.clone());
    }
    weir_service::runtime::allow_many_files();
    weir_storage::configure(&config.object_storage);
    let result = control.block_on(async {
        let exchange = Listener::bind("exchange.address", &config.exchange.address, secured.as_ref()).await?;
        let http = Listener::bind("http.address", &config.http.address, secured.as_ref()).await?;
        args.service.announce(&[("exchange", &exchange), ("http", &http)])?;
        let listeners = Listeners { exchange, http };
        run(listeners, config, Arc::new(Connectors), spill.handle().clone(), session.handle().clone(), shutdown).await
    });
    // Do not wait for file I/O that is still running. Its results are no longer needed.
    spill.shutdown_background();
    session.shutdown_background();
    control.shutdown_background();
    result
}

/// Sets the exchange address from the route to a JobManager, and returns whether a route was found. Retries because
/// host names may not resolve while machines are starting.
fn find_own_address(config: &mut Config) -> bool {
    let own = (0..ADDRESS_TRIES).find_map(|tried| {
        if tried > 0 {
            std::thread::sleep(ADDRESS_INTERVAL);
        }
        crate::config::address_towards(&config.jobmanager.addresses)
    });
    if let Some(own) = own {
        config.exchange.reachable_at(own);
    }
    own.is_some()
}

/// Registers with the JobManager and runs the subtasks that it deploys, until `shutdown` is requested. The blocking
/// threads of `spill` write and read spilled state. The control loop and its connection run on `session`, where the
/// work of connectors cannot delay heartbeats.
///
/// # Errors
/// If threads cannot be started, or a listener fails.
pub async fn run(
    listeners: Listeners,
    config: Config,
    connectors: Arc<dyn ConnectorFactory>,
    spill: Handle,
    session: Handle,
    shutdown: Shutdown,
) -> Result<()> {
    let id = match &config.id {
        Some(id) => TaskManagerId::new(id.clone())?,
        None => TaskManagerId::new(format!("tm-{:.8}", uuid::Uuid::new_v4().simple()))?,
    };
    let addresses = [listeners.exchange.address()?, listeners.http.address()?];
    let exposure = Exposure::of(listeners.exchange.is_secured(), &addresses);
    let identity = Identity {
        id: id.clone(),
        data_address: config.exchange.advertise(listeners.exchange.address()?)?,
        http_address: listeners.http.address()?.to_string(),
        slots: config.slots,
    };
    tracing::info!(%id, slots = config.slots, memory_budget = %config.memory_budget, "task manager started");
    let memory = MemoryBudget::spilling(config.memory_budget.0, config.state.open(spill)?);
    let io = Handle::current();
    let data_plane = Arc::new(DataPlane::new(id.clone(), config.exchange.settings(), memory.clone(), io.clone()));
    let copies = config.local_copies.open()?;
    let telemetry = Telemetry::new(memory.clone(), copies.clone(), config.slots);
    let readiness = Readiness::new();
    // The exchange and metrics servers outlive the control loop, so that it can stop the subtasks gracefully.
    let servers = Shutdown::new();
    let request_check = config.http.request_check();
    let http = weir_service::http::serve(
        listeners.http,
        request_check.for_monitors(telemetry.routes()),
        request_check,
        readiness.clone(),
        servers.clone(),
    );
    let http = tokio::spawn(http);
    let plane = data_plane.clone();
    let token = servers.token().clone();
    let exchanges = tokio::spawn(async move { plane.serve(listeners.exchange, token).await });
    let sending = data_plane.clone();
    let stopping = shutdown.child();
    let stop = stopping.clone();

    let (event_sender, events) = mpsc::channel(EVENTS_MAX);
    let (report_sender, reports) = mpsc::channel(EVENTS_MAX);
    let grants = SnapshotGrants::new();
    let (leader, jobmanager) = watch::channel(String::new());
    let connectors = Arc::new(WithResults { others: connectors, jobmanager });
    let lease_keeper = LeaseKeeper::new(tokio::time::Instant::now());
    let host = Host {
        write_lease: lease_keeper.lease(),
        id,
        slots: Arc::new(Slots::new(config.slots)?),
        data_plane,
        memory,
        connectors,
        deferred_wakes: DeferredWakes::new(io.clone()),
        io,
        workers: WorkerHost::new(config.functions.clone(), exposure),
        writers: SnapshotWriters::new(config.slots)?,
        grants: grants.clone(),
        copies,
        channel_bytes: config.exchange.channel_bytes.as_usize(),
        debloat: config.exchange.settings().debloat,
        events: event_sender,
        reports: report_sender,
    };
    let agent = Agent {
        lease_keeper,
        identity,
        cluster: config.cluster_id.map(ClusterId::new).transpose()?,
        config: config.jobmanager,
        drain_timeout: config.drain_timeout.0,
        stop_timeout: config.stop_timeout.0,
        tasks: Tasks::new(host),
        grants,
        events,
        reports,
        readiness,
        telemetry,
        leader,
        unsent: std::collections::VecDeque::new(),
        refused: None,
    };
    let control = async {
        if let Err(error) = AbortOnDropHandle::new(session.spawn(agent.run(stop))).await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
        // The last rows of finished subtasks may still be in flight to peers.
        let _late = tokio::time::timeout(SETTLE_TIMEOUT, sending.drained()).await;
    };
    let failed = supervise(control, exchanges, http, &stopping, &servers).await;
    failed.map_or(Ok(()), Err)
}

/// Runs the control loop, and ends it through `stop` if a listener fails. Returns the first failure, if any.
async fn supervise(
    control: impl Future<Output = ()>,
    mut exchanges: tokio::task::JoinHandle<Result<()>>,
    mut http: tokio::task::JoinHandle<Result<()>>,
    stop: &Shutdown,
    servers: &Shutdown,
) -> Option<Error> {
    tokio::pin!(control);
    let mut failed = None;
    let mut exchanges_ended = false;
    let mut http_ended = false;
    loop {
        tokio::select! {
            () = &mut control => break,
            ended = &mut exchanges, if !exchanges_ended => {
                exchanges_ended = true;
                failed = failed.or(failure("exchange", ended));
            }
            ended = &mut http, if !http_ended => {
                http_ended = true;
                failed = failed.or(failure("http", ended));
            }
        }
        stop.request();
    }
    servers.request();
    if !http_ended {
        failed = failed.or(http.await.map_or_else(|error| failure("http", Err(error)), Result::err));
    }
    if !exchanges_ended {
        // Do not wait for peers, which may keep their connections open.
        exchanges.abort();
    }
    failed
}

fn failure(server: &str, ended: Result<Result<()>, tokio::task::JoinError>) -> Option<Error> {
    match ended {
        Ok(Ok(())) => Some(Error::internal(format!("the {server} server stopped unexpectedly"))),
        Ok(Err(error)) => Some(error),
        Err(error) => Some(Error::internal(format!("the {server} server failed")).with_detail(error.to_string())),
    }
}
