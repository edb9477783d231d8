//! What a TaskManager can be told, by file, environment and flags.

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
use weir_types::debloat::DebloatTarget;
use weir_types::ids::{ClusterId, TaskManagerId};
use weir_types::{Error, Result};

use crate::exchange;

/// The program as configuration and logs know it.
pub const PROGRAM: Program = Program { name: "weir-taskmanager", env_prefix: "WEIR_TASKMANAGER_" };

/// For temporary files that may be large.
const LASTING_TMP: &str = "/var/tmp";
/// More slots than any machine has cores for; each is a thread.
const SLOTS_MAX: u32 = 1024;
/// A channel that sends further ahead than this wastes memory.
const WINDOW_MAX: ByteSize = ByteSize::mib(64);

/// Everything that can be configured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Name of this TaskManager, which no other of the cluster may have; by default that in its certificate, or one that it makes up.
    pub id: Option<String>,
    /// The cluster to join; by default whatever cluster the JobManager belongs to.
    pub cluster_id: Option<String>,
    /// How many subtasks of one operator chain may run here side by side; each slot has a compute thread.
    pub slots: u32,
    /// What state and channels may hold. State beyond it goes to the disk; a subtask that needs more all the same fails with an
    /// error that names the operator. Snapshots may use the rest of it while they are written, and 64 MiB in any case; one that needs
    /// more is declined, and the job keeps running.
    pub memory_budget: ByteSize,
    /// How long running subtasks may take to stop when the process is asked to end.
    pub stop_timeout: TimeSpan,
    /// The JobManager.
    pub jobmanager: JobManagerConfig,
    /// Exchanges with other TaskManagers.
    pub exchange: ExchangeConfig,
    /// State beyond memory.
    pub state: StateConfig,
    /// Copies of checkpoints on this machine.
    pub local_copies: LocalCopiesConfig,
    /// Health and metrics.
    pub http: HttpConfig,
    /// Certificates.
    pub security: Security,
    /// The process's own log.
    pub log: LogConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            id: None,
            cluster_id: None,
            slots: 2,
            memory_budget: ByteSize::mib(1024),
            stop_timeout: TimeSpan::secs(5),
            jobmanager: JobManagerConfig::default(),
            exchange: ExchangeConfig::default(),
            state: StateConfig::default(),
            local_copies: LocalCopiesConfig::default(),
            http: HttpConfig::default(),
            security: Security::default(),
            log: LogConfig::default(),
        }
    }
}

/// Where the JobManager is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JobManagerConfig {
    /// `host:port` of JobManagers: of all, or of some that know the others. All are asked which of them leads.
    pub addresses: Vec<String>,
    /// How long connecting and registering may take.
    pub connect_timeout: TimeSpan,
    /// Waiting time after the first failure to connect; it doubles from then on …
    pub retry_delay: TimeSpan,
    /// … up to this.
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
    /// `host:port` to listen on for other TaskManagers; port 0 takes any that is free.
    pub address: String,
    /// What other TaskManagers connect to, if that differs from `address`: a host behind a translated network. Port 0
    /// stands for the port listened on.
    pub advertised_address: Option<String>,
    /// What a channel between two subtasks may hold; a batch may begin while any of it is left.
    pub channel_bytes: ByteSize,
    /// What a channel to another TaskManager may send ahead of its receiver.
    pub window: ByteSize,
    /// Buffer debloating: the time in which the rows that are buffered between two subtasks should be consumed. Under backpressure,
    /// batches and buffers shrink to meet it. Zero disables debloating.
    pub debloat_target: TimeSpan,
    /// How long a channel that arrives waits for its subtask to be deployed here.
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
    /// The bounds of the data plane.
    pub fn settings(&self) -> exchange::Settings {
        let Self { window, deploy_timeout, connect_timeout, .. } = self;
        exchange::Settings {
            debloat: DebloatTarget::new(self.debloat_target.0),
            window_bytes: window.0,
            deploy_timeout: deploy_timeout.0,
            connect_timeout: connect_timeout.0,
        }
    }

    /// Where others reach this machine, which has this address towards the JobManager: that is listened on instead of an address that
    /// nobody else can connect to.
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

    /// What other TaskManagers are told to connect to, given what is listened on.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if that would be an address that stands for all of this machine's.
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

/// The address that this machine has towards the first of some others that it knows a way to, itself only if there is none else. Nothing is
/// sent there.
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

/// A JobManager on this machine may be known here by a local address, as is a machine's own name on Debian: the others of its cluster say more.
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

/// State beyond memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StateConfig {
    /// What state by key may hold in memory; the rest lies in `directory`. By default, and at most, seven eighths of `memory_budget`.
    pub memory: Option<ByteSize>,
    /// On a disk of this machine; TaskManagers may share it, and nothing there outlives them. By default `$TMPDIR`, `/var/tmp` or `/tmp`.
    pub directory: Option<PathBuf>,
    /// What may lie there; a subtask that needs more fails. By default as much as the disk has room for.
    pub disk_budget: Option<ByteSize>,
}

impl StateConfig {
    /// Where state goes that memory has no room for; the disk is worked on by the blocking threads of `threads`.
    ///
    /// # Errors
    /// `IO` if a directory was named, and cannot be used.
    pub fn open(&self, threads: Handle) -> Result<SpillSpace> {
        let usual = || match std::env::var_os("TMPDIR") {
            // `/tmp` is memory on many systems.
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
    /// Where the files of the newest checkpoint are kept as well that were written here: subtasks that restart here read them
    /// from there. TaskManagers may share it. By default none are kept.
    pub directory: Option<PathBuf>,
    /// While they take as much as this, no further file is copied.
    pub bytes_max: ByteSize,
}

impl Default for LocalCopiesConfig {
    fn default() -> Self {
        Self { directory: None, bytes_max: ByteSize::mib(16 << 10) }
    }
}

impl LocalCopiesConfig {
    /// Begins with none.
    ///
    /// # Errors
    /// `IO` if the directory cannot be used.
    pub fn open(&self) -> Result<Arc<LocalCopies>> {
        let open = |directory: &PathBuf| LocalCopies::open(directory, self.bytes_max.0);
        self.directory.as_ref().map_or_else(|| Ok(LocalCopies::none()), open)
    }
}

/// Health and metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// `host:port`; port 0 takes any that is free.
    pub address: String,
    /// Names that it is called by, beside addresses, `localhost` and the name of its machine.
    pub hosts: Vec<String>,
    /// A file with a token that is good for metrics, and for nothing else.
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
        self.id.as_ref().map(|id| TaskManagerId::new(id.clone())).transpose()?;
        self.cluster_id.as_ref().map(|id| ClusterId::new(id.clone())).transpose()?;
        if !(1..=SLOTS_MAX).contains(&self.slots) {
            return Err(Error::invalid(format!("slots must be between 1 and {SLOTS_MAX}")));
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
    /// Name of this TaskManager; no other of the cluster may have it
    #[arg(long, value_name = "NAME")]
    pub id: Option<String>,
    /// Write the log to a file in this directory instead of to stderr
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
    /// What every Weir server takes.
    #[command(flatten)]
    pub service: ServiceArgs,
}

impl Args {
    /// What the flags set.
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
        let wrong: [fn(&mut Config); 4] = [
            |config| config.slots = 0,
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
    fn an_address_that_others_reach_comes_before_a_local_one() {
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
