//! The TaskManager's configuration, from its file, environment variables and flags.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use weir_dataflow::spill::SpillSpace;
use weir_net::Security;
use weir_service::http::RequestCheck;
use weir_service::log::LogConfig;
use weir_service::units::{ByteSize, TimeSpan};
use weir_service::{Overrides, Program, ServiceArgs};
use weir_state::LocalCopies;
use weir_state::spill::SpillDisk;
use weir_storage::StorageConfig;
use weir_types::debloat::DebloatTarget;
use weir_types::ids::{ClusterId, TaskManagerId};
use weir_types::{Error, Result};
use weir_workers::WorkerConfig;

use crate::exchange;

/// The program's name and environment prefix, for configuration and logging.
pub const PROGRAM: Program =
    Program { name: "weir-taskmanager", env_prefix: "WEIR_TASKMANAGER_", snapshot_events_max: 16_384 };

/// The directory for temporary files that may be large.
const LASTING_TMP: &str = "/var/tmp";
/// The maximum number of slots. Each slot is a thread, and this exceeds any realistic number of cores.
const SLOTS_MAX: u32 = 1024;
/// The maximum credit window of a channel. A larger one would only waste memory.
const WINDOW_MAX: ByteSize = ByteSize::mib(64);

/// The complete configuration of a TaskManager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The name of this TaskManager, which must be unique in the cluster. Defaults to the name in its certificate, or
    /// to a random name.
    pub id: Option<String>,
    /// The cluster to join. Defaults to the JobManager's cluster.
    pub cluster_id: Option<String>,
    /// The number of subtasks of one operator chain that can run here in parallel. Each slot has a compute thread.
    pub slots: u32,
    /// The number of threads for exchanges, connector I/O and control messages. Defaults to half the number of slots or
    /// of cores, whichever is lower, and at least one.
    pub io_threads: Option<u32>,
    /// The memory limit for state and channels. State beyond it spills to disk. A subtask that still needs more fails
    /// with an error that names the operator.
    ///
    /// While snapshots are written, they may use the remaining budget, and always at least 64 MiB. A snapshot that
    /// needs more is declined, and the job keeps running.
    pub memory_budget: ByteSize,
    /// How long jobs may take for a last checkpoint when the process is asked to end. They then restart elsewhere.
    pub drain_timeout: TimeSpan,
    /// How long running subtasks may take to stop when the process is asked to end.
    pub stop_timeout: TimeSpan,
    /// The connection to the JobManager.
    pub jobmanager: JobManagerConfig,
    /// Exchanges with other TaskManagers.
    pub exchange: ExchangeConfig,
    /// The spilling of state to disk.
    pub state: StateConfig,
    /// Copies of checkpoints on this machine.
    pub local_copies: LocalCopiesConfig,
    /// The endpoints and credentials for snapshots in buckets.
    pub object_storage: StorageConfig,
    /// The workers of user-defined functions.
    pub functions: WorkerConfig,
    /// The HTTP listener for health and metrics.
    pub http: HttpConfig,
    /// The TLS certificates.
    pub security: Security,
    /// The logging settings.
    pub log: LogConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            id: None,
            cluster_id: None,
            slots: 2,
            io_threads: None,
            memory_budget: ByteSize::mib(1024),
            drain_timeout: TimeSpan::secs(10),
            stop_timeout: TimeSpan::secs(5),
            jobmanager: JobManagerConfig::default(),
            exchange: ExchangeConfig::default(),
            state: StateConfig::default(),
            local_copies: LocalCopiesConfig::default(),
            object_storage: StorageConfig::default(),
            functions: WorkerConfig::default(),
            http: HttpConfig::default(),
            security: Security::default(),
            log: LogConfig::default(),
        }
    }
}

impl Config {
    /// Returns the number of I/O threads on a machine with this many cores.
    pub(crate) fn io_thread_count(&self, cores: usize) -> usize {
        // A job that only copies Kafka records spends almost half of its CPU time on these threads.
        let default = (cores.min(self.slots as usize) / 2).max(1);
        self.io_threads.map_or(default, |threads| threads as usize)
    }
}

/// Settings of the connection to the JobManager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JobManagerConfig {
    /// The `host:port` addresses of the JobManagers, which are all asked for the leader. A subset suffices, because
    /// they know each other.
    pub addresses: Vec<String>,
    /// How long connecting and registering may take.
    pub connect_timeout: TimeSpan,
    /// The delay after the first failure to connect. It doubles with each further failure.
    pub retry_delay: TimeSpan,
    /// The maximum delay between connection attempts.
    pub retry_delay_max: TimeSpan,
}

impl Default for JobManagerConfig {
    fn default() -> Self {
        Self {
            addresses: vec!["127.0.0.1:6123".to_owned()],
            connect_timeout: TimeSpan::secs(5),
            retry_delay: TimeSpan::ms(50),
            retry_delay_max: TimeSpan::ms(250),
        }
    }
}

/// Exchanges with other TaskManagers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExchangeConfig {
    /// The `host:port` on which to listen for other TaskManagers. Port 0 selects a free port.
    pub address: String,
    /// The address to which other TaskManagers connect if it differs from `address`, for example behind NAT. Port 0
    /// means the listening port.
    pub advertised_address: Option<String>,
    /// The capacity of a channel between two subtasks. A batch is accepted as long as any capacity remains.
    pub channel_bytes: ByteSize,
    /// The credit window: the bytes that a channel to another TaskManager may send ahead of its receiver.
    pub window: ByteSize,
    /// Buffer debloating: the time in which the rows that are buffered between two subtasks should be consumed. Under backpressure,
    /// batches and buffers shrink to meet it. Zero disables debloating.
    pub debloat_target: TimeSpan,
    /// How long an incoming channel waits for its receiving subtask to be deployed here.
    pub deploy_timeout: TimeSpan,
    /// How long connecting to another TaskManager may take.
    pub connect_timeout: TimeSpan,
}

impl Default for ExchangeConfig {
    fn default() -> Self {
        Self {
            address: "127.0.0.1:0".to_owned(),
            advertised_address: None,
            channel_bytes: ByteSize::mib(1),
            window: ByteSize::mib(2),
            debloat_target: TimeSpan::secs(1),
            deploy_timeout: TimeSpan::secs(30),
            connect_timeout: TimeSpan::secs(5),
        }
    }
}

impl ExchangeConfig {
    /// Returns the settings of the data plane.
    pub fn settings(&self) -> exchange::Settings {
        let Self { window, deploy_timeout, connect_timeout, .. } = self;
        exchange::Settings {
            debloat: DebloatTarget::new(self.debloat_target.0),
            window_bytes: window.0,
            deploy_timeout: deploy_timeout.0,
            connect_timeout: connect_timeout.0,
        }
    }

    /// Makes the exchange reachable from other machines, given `own`, this machine's address on the route to the
    /// JobManager. A loopback listen address is replaced by `own`, and for a wildcard address `own` is advertised. Does
    /// nothing if an advertised address is set or `own` is a loopback address.
    pub fn reachable_at(&mut self, own: IpAddr) {
        let Some((host, port)) = self.address.rsplit_once(':').filter(|_| !own.is_loopback()) else { return };
        let host = host.trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|host: IpAddr| host.is_loopback());
        let is_any = host.parse().is_ok_and(|host: IpAddr| host.is_unspecified());
        if self.advertised_address.is_some() || !(is_local || is_any) {
            return;
        }
        let at = |port: &str| if own.is_ipv4() { format!("{own}:{port}") } else { format!("[{own}]:{port}") };
        if is_local {
            self.address = at(port);
        } else {
            self.advertised_address = Some(at("0"));
        }
    }

    /// Returns the address to advertise to other TaskManagers, given the `bound` listen address.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if that would be a wildcard listen address, or if `advertised_address` has no port.
    pub fn advertise(&self, bound: std::net::SocketAddr) -> Result<String> {
        match &self.advertised_address {
            None if bound.ip().is_unspecified() => {
                Err(Error::invalid(format!("other TaskManagers cannot connect to {bound}")).with_hint(
                    "Set exchange.advertised_address to the HOST:PORT at which other machines can reach \
                         this one.",
                ))
            }
            None => Ok(bound.to_string()),
            Some(address) => match address.rsplit_once(':') {
                Some((host, "0")) => Ok(format!("{host}:{}", bound.port())),
                Some(_) => Ok(address.clone()),
                None => Err(Error::invalid(format!("exchange.advertised_address {address:?} is not HOST:PORT"))),
            },
        }
    }
}

/// Returns this machine's local address on the route to the first routable address in `others`. Returns a loopback
/// address only if there is no other. No packets are sent.
pub(crate) fn address_towards(others: &[String]) -> Option<IpAddr> {
    let found = others.iter().filter_map(|other| other.to_socket_addrs().ok()).flatten();
    let own = found.filter_map(|other| {
        let any: IpAddr = if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(other).ok()?;
        Some(socket.local_addr().ok()?.ip())
    });
    that_others_reach(own)
}

/// Returns the first non-loopback address, or else a loopback one. A JobManager on this machine may resolve to
/// loopback, as a machine's own name does on Debian, so the routes to the other JobManagers are more useful.
fn that_others_reach(own: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let mut local = None;
    for address in own {
        if !address.is_loopback() {
            return Some(address);
        }
        local = Some(address);
    }
    local
}

/// Settings for spilling state to disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StateConfig {
    /// The memory limit for keyed state. The rest spills to `directory`. The default and maximum is seven eighths of
    /// `memory_budget`.
    pub memory: Option<ByteSize>,
    /// A directory on a local disk for spilled state. TaskManagers may share it, and their files do not outlive them.
    /// Defaults to `$TMPDIR`, `/var/tmp` or `/tmp`.
    pub directory: Option<PathBuf>,
    /// The disk limit for spilled state. A subtask that needs more fails. By default, only the free space limits it.
    pub disk_budget: Option<ByteSize>,
}

impl StateConfig {
    /// Opens the space for spilled state. Its disk I/O runs on the blocking threads of `threads`.
    ///
    /// # Errors
    /// `IO` if a directory is configured and cannot be used.
    pub fn open(&self, threads: Handle) -> Result<SpillSpace> {
        let usual = || match std::env::var_os("TMPDIR") {
            // `/tmp` is backed by memory on many systems.
            None if Path::new(LASTING_TMP).is_dir() => LASTING_TMP.into(),
            _ => std::env::temp_dir(),
        };
        let bytes = |size: Option<ByteSize>| size.map_or(u64::MAX, |size| size.0);
        let disk = SpillDisk::new(self.directory.clone().unwrap_or_else(usual), bytes(self.disk_budget));
        match disk.check() {
            Err(error) if self.directory.is_some() => return Err(error),
            Err(error) => tracing::warn!(%error, "jobs with more state than memory will fail: set state.directory"),
            Ok(()) => {}
        }
        Ok(SpillSpace::new(bytes(self.memory), disk, threads))
    }
}

/// Copies of checkpoints on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LocalCopiesConfig {
    /// The directory for copies of the files that this TaskManager wrote for the latest checkpoint. Subtasks that
    /// restart here read those copies. TaskManagers may share it. By default, no copies are kept.
    pub directory: Option<PathBuf>,
    /// The total size of the copies at which no further files are copied.
    pub bytes_max: ByteSize,
}

impl Default for LocalCopiesConfig {
    fn default() -> Self {
        Self { directory: None, bytes_max: ByteSize::mib(16 << 10) }
    }
}

impl LocalCopiesConfig {
    /// Opens an initially empty set of local copies.
    ///
    /// # Errors
    /// `IO` if the directory cannot be used.
    pub fn open(&self) -> Result<Arc<LocalCopies>> {
        let open = |directory: &PathBuf| LocalCopies::open(directory, self.bytes_max.0);
        self.directory.as_ref().map_or_else(|| Ok(LocalCopies::none()), open)
    }
}

/// Settings of the HTTP listener for health and metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// The listen address as `host:port`. Port 0 selects a free port.
    pub address: String,
    /// Host names that requests may use in addition to IP addresses, `localhost` and the machine's name.
    pub hosts: Vec<String>,
    /// A file containing a token that grants access to metrics only.
    pub metrics_token_file: Option<PathBuf>,
}

impl HttpConfig {
    pub(crate) fn request_check(&self) -> RequestCheck {
        RequestCheck { hosts: self.hosts.clone(), metrics_token_file: self.metrics_token_file.clone() }
    }
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self { address: "127.0.0.1:0".to_owned(), hosts: Vec::new(), metrics_token_file: None }
    }
}

impl weir_service::config::Config for Config {
    fn validate(&self) -> Result<()> {
        self.functions.validate()?;
        self.id.as_ref().map(|id| TaskManagerId::new(id.clone())).transpose()?;
        self.cluster_id.as_ref().map(|id| ClusterId::new(id.clone())).transpose()?;
        if !(1..=SLOTS_MAX).contains(&self.slots) {
            return Err(Error::invalid(format!("slots must be between 1 and {SLOTS_MAX}")));
        }
        if self.io_threads.is_some_and(|threads| !(1..=SLOTS_MAX).contains(&threads)) {
            return Err(Error::invalid(format!("io_threads must be between 1 and {SLOTS_MAX}")));
        }
        if self.jobmanager.addresses.is_empty() {
            return Err(Error::invalid("jobmanager.addresses is empty")
                .with_hint("Specify at least one JobManager, for example --jobmanager 127.0.0.1:6123."));
        }
        if self.exchange.window.0 == 0 || self.exchange.window > WINDOW_MAX || self.exchange.channel_bytes.0 == 0 {
            let message = format!(
                "exchange.window must be between 1 and {WINDOW_MAX}, and exchange.channel_bytes must be greater \
                 than 0"
            );
            return Err(Error::invalid(message));
        }
        if self.jobmanager.retry_delay.0 < Duration::from_millis(1) {
            return Err(Error::invalid("jobmanager.retry_delay must be at least 1ms"));
        }
        Ok(())
    }
}

/// Weir's TaskManager: runs subtasks of jobs in its slots
#[derive(Debug, clap::Parser)]
#[command(name = "weir-taskmanager", version)]
#[command(
    after_help = "Examples:\n  weir-taskmanager --config /etc/weir/taskmanager.toml\n  weir-taskmanager --print-config"
)]
pub struct Args {
    /// A JobManager's address; may be repeated
    #[arg(long, value_name = "HOST:PORT")]
    pub jobmanager: Vec<String>,
    /// Listen for other TaskManagers on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Serve health and metrics (HTTP) on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// Number of slots
    #[arg(long, value_name = "N")]
    pub slots: Option<u32>,
    /// Name of this TaskManager; must be unique in the cluster
    #[arg(long, value_name = "NAME")]
    pub id: Option<String>,
    /// Write the log to a file in this directory instead of to stderr
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
    /// Options common to all Weir servers.
    #[command(flatten)]
    pub service: ServiceArgs,
}

impl Args {
    /// Returns the configuration overrides from the flags.
    pub fn overrides(&self) -> Overrides {
        let addresses = (!self.jobmanager.is_empty()).then(|| format!("{:?}", self.jobmanager));
        let log_file = self.log_dir.as_ref().and(self.id.as_ref()).map(|id| format!("{id}.log"));
        Overrides::new()
            .set("jobmanager.addresses", addresses)
            .set("exchange.address", self.listen.as_ref())
            .set("http.address", self.http_listen.as_ref())
            .set("slots", self.slots)
            .set("id", self.id.as_ref())
            .set("log.dir", self.log_dir.as_ref().map(|dir| dir.display().to_string()))
            .set("log.file", log_file)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use weir_service::config::{Config as _, load, render};

    use super::*;

    #[test]
    fn io_threads_grow_with_the_slots_that_have_cores() {
        for (slots, cores, io_threads, expected) in
            [(1, 64, None, 1), (2, 64, None, 1), (16, 16, None, 8), (16, 2, None, 1), (2, 2, Some(5), 5)]
        {
            assert_eq!(Config { slots, io_threads, ..Config::default() }.io_thread_count(cores), expected);
        }
    }

    #[test]
    fn every_key_is_documented_with_its_default() {
        let mistakes = weir_testkit::configuration::mistakes("weir-taskmanager", &Config::default());
        assert!(mistakes.is_empty(), "docs/operations/configuration.md: {mistakes:#?}");
    }

    #[test]
    fn flags_reach_the_configuration() {
        let line = "x --jobmanager a:1 --jobmanager b:2 --listen h:3 --http-listen h:4 --slots 7 --id 1 --log-dir /l";
        let args = Args::parse_from(line.split_whitespace());
        let config: Config = load(PROGRAM, &args.service, &args.overrides()).unwrap().unwrap();
        assert_eq!(config.jobmanager.addresses, ["a:1", "b:2"]);
        assert_eq!((config.exchange.address.as_str(), config.http.address.as_str()), ("h:3", "h:4"));
        assert_eq!((config.slots, config.id.as_deref()), (7, Some("1")));
        assert_eq!((config.log.dir, config.log.file.as_deref()), (Some(PathBuf::from("/l")), Some("1.log")));
    }

    #[test]
    fn mistakes_are_refused() {
        let wrong: [fn(&mut Config); 5] = [
            |config| config.slots = 0,
            |config| config.io_threads = Some(0),
            |config| config.id = Some("../x".to_owned()),
            |config| config.jobmanager.addresses.clear(),
            |config| config.exchange.window = ByteSize(0),
        ];
        for change in wrong {
            let mut config = Config::default();
            assert!(config.validate().is_ok());
            change(&mut config);
            assert!(config.validate().is_err(), "{}", render(&config).unwrap());
        }
    }

    #[test]
    fn an_address_towards_this_machine_is_its_own() {
        let others = ["no address".to_owned(), "127.0.0.1:1".to_owned()];
        assert_eq!(address_towards(&others), Some(Ipv4Addr::LOCALHOST.into()));
        assert_eq!(address_towards(&others[..1]), None);
    }

    #[test]
    fn routable_address_is_preferred_over_loopback() {
        let found = |own: &[&str]| that_others_reach(own.iter().map(|own| own.parse().unwrap()));
        assert_eq!(found(&["127.0.1.1", "10.0.0.7", "10.1.0.7"]), Some(Ipv4Addr::new(10, 0, 0, 7).into()));
        assert_eq!(found(&["127.0.0.1"]), Some(Ipv4Addr::LOCALHOST.into()));
        assert_eq!(found(&[]), None);
    }

    #[test]
    fn towards_another_machine_an_address_is_advertised_that_it_can_reach() {
        let at = |address: &str, own: &str| {
            let mut config = ExchangeConfig { address: address.to_owned(), ..ExchangeConfig::default() };
            config.reachable_at(own.parse().unwrap());
            (config.address, config.advertised_address)
        };
        assert_eq!(at("127.0.0.1:0", "127.0.0.1"), ("127.0.0.1:0".to_owned(), None));
        assert_eq!(at("127.0.0.1:0", "10.0.0.7"), ("10.0.0.7:0".to_owned(), None));
        assert_eq!(at("localhost:4000", "fd00::7"), ("[fd00::7]:4000".to_owned(), None));
        assert_eq!(at("0.0.0.0:4000", "10.0.0.7"), ("0.0.0.0:4000".to_owned(), Some("10.0.0.7:0".to_owned())));
        assert_eq!(at("10.1.0.7:0", "10.0.0.7"), ("10.1.0.7:0".to_owned(), None));
    }

    #[test]
    fn an_address_for_all_interfaces_is_not_advertised() {
        let any: std::net::SocketAddr = "0.0.0.0:4000".parse().unwrap();
        let mut config = ExchangeConfig::default();
        assert_eq!(config.advertise("127.0.0.1:4000".parse().unwrap()).unwrap(), "127.0.0.1:4000");
        assert!(config.advertise(any).is_err());
        config.advertised_address = Some("tm-1.example:0".to_owned());
        assert_eq!(config.advertise(any).unwrap(), "tm-1.example:4000");
    }
}
