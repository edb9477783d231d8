//! The JobManager's configuration.

mod access;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_net::Security;
use weir_service::http::RequestCheck;
use weir_service::log::LogConfig;
use weir_service::units::{ByteSize, TimeSpan};
use weir_serving::{PostgresConfig, TablesConfig};
use weir_storage::StorageConfig;
use weir_types::location::Location;
use weir_types::quota::{QuotaDefaults, QuotaLimits};
use weir_types::{Error, Result};
use weir_workers::WorkerConfig;

pub use access::{AccessConfig, OidcConfig};

/// The gRPC listener for clients and TaskManagers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RpcConfig {
    /// The `host:port` to listen on. Port 0 selects a free port.
    pub address: String,
}

impl Default for RpcConfig {
    fn default() -> Self {
        Self { address: "127.0.0.1:6123".to_owned() }
    }
}

/// The HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// The `host:port` to listen on. Port 0 selects a free port.
    pub address: String,
    /// The host names accepted in requests, in addition to IP addresses, `localhost` and the machine's own name.
    pub hosts: Vec<String>,
    /// A file with a token that grants access to metrics only.
    pub metrics_token_file: Option<PathBuf>,
}

impl HttpConfig {
    pub(crate) fn request_check(&self) -> RequestCheck {
        RequestCheck { hosts: self.hosts.clone(), metrics_token_file: self.metrics_token_file.clone() }
    }
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self { address: "127.0.0.1:6125".to_owned(), hosts: Vec::new(), metrics_token_file: None }
    }
}

/// The Raft group of one, three or five JobManagers. The default is a single JobManager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// This JobManager's member number, which must be unique in the cluster and must never be reused.
    pub member: u64,
    /// All founding JobManagers, including this one, as `1=host:port`. The list must be the same on each. It determines
    /// the membership only for a new data directory; afterwards, use `weir cluster members` to add and remove members.
    pub members: Vec<String>,
    /// Whether to wait to be added to an existing cluster instead of founding one.
    pub join: bool,
    /// The address that is advertised to other JobManagers, clients and TaskManagers. Defaults to this JobManager's
    /// entry in `members`, or else to the listen address.
    pub address: Option<String>,
    /// The minimum time without a message from the leader before a JobManager starts an election, in milliseconds. The
    /// maximum is twice as long. The value must be the same on each JobManager.
    pub election_timeout_ms: u64,
}

/// The permitted election timeouts in milliseconds, with which a group elects a leader reliably and quickly.
const ELECTION_TIMEOUTS_MS: RangeInclusive<u64> = 300..=10_000;

impl Default for ClusterConfig {
    fn default() -> Self {
        Self { member: 1, members: Vec::new(), join: false, address: None, election_timeout_ms: 600 }
    }
}

impl ClusterConfig {
    /// Parses the addresses in `members`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an entry is not `ID=HOST:PORT` or an id is repeated.
    pub fn addresses(&self) -> Result<BTreeMap<u64, String>> {
        let mut addresses = BTreeMap::new();
        for member in &self.members {
            let parsed = member.split_once('=').and_then(|(id, address)| {
                let id = id.trim().parse::<u64>().ok().filter(|id| *id > 0)?;
                let address = address.trim();
                let (host, port) = address.rsplit_once(':')?;
                (!host.is_empty() && port.parse::<u16>().is_ok()).then(|| (id, address.to_owned()))
            });
            let fresh = parsed.is_some_and(|(id, address)| addresses.insert(id, address).is_none());
            if !fresh {
                return Err(Error::invalid(format!("cluster.members has an invalid or duplicate entry {member:?}"))
                    .with_hint("Write each member once, as ID=HOST:PORT."));
            }
        }
        Ok(addresses)
    }

    /// Returns the address to advertise, given the `bound` listen address.
    ///
    /// # Errors
    /// Those of [`ClusterConfig::addresses`]; `INVALID_ARGUMENT` if other members would be given a wildcard address,
    /// with which each would connect to itself.
    pub fn advertise(&self, bound: SocketAddr) -> Result<String> {
        let listed = self.addresses()?;
        let named = self.address.clone().or_else(|| listed.get(&self.member).cloned());
        match named {
            Some(address) => Ok(address),
            None if bound.ip().is_unspecified() && (self.join || !listed.is_empty()) => {
                Err(Error::invalid(format!("other JobManagers cannot connect to {bound}"))
                    .with_hint("Set cluster.address to the HOST:PORT at which other machines reach this one."))
            }
            None => Ok(bound.to_string()),
        }
    }
}

/// The settings for detecting TaskManager failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HeartbeatConfig {
    /// How often both sides send heartbeats, in milliseconds.
    pub interval_ms: u64,
    /// The time without messages after which the peer is considered lost, in milliseconds.
    pub timeout_ms: u64,
    /// How long cancelled subtasks may take to end, in milliseconds.
    pub cancel_timeout_ms: u64,
}

impl Default for HeartbeatConfig {
    fn default() -> Self {
        Self { interval_ms: 1_000, timeout_ms: 5_000, cancel_timeout_ms: 10_000 }
    }
}

/// The settings for scheduling jobs when slots are scarce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchedulingConfig {
    /// How long a job with a minimum parallelism waits for missing slots before it begins with fewer subtasks, in
    /// milliseconds.
    pub resource_wait_ms: u64,
    /// How long additional slots must be available before such a job is restarted to use them, in milliseconds.
    pub resource_stabilization_ms: u64,
    /// How long after the return of a TaskManager the displaced jobs spread out again. With 0, they stay where they are.
    pub rebalance_delay_ms: u64,
}

impl Default for SchedulingConfig {
    fn default() -> Self {
        Self { resource_wait_ms: 3_000, resource_stabilization_ms: 10_000, rebalance_delay_ms: 60_000 }
    }
}

/// The settings for snapshot directories, the cleanup of failed snapshots, and idle jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotConfig {
    /// The checkpoint root. Checkpoints are stored in `<dir>/<job>/<snapshot>`. It is a URL in a bucket, or a directory
    /// that all TaskManagers see at the same path. Defaults to `checkpoints` in the data directory.
    pub checkpoint_dir: Option<PathBuf>,
    /// The directory for savepoints whose request does not specify one. Defaults to `savepoints` next to the checkpoint
    /// root.
    pub savepoint_dir: Option<PathBuf>,
    /// How long to wait for TaskManagers to stop writing a failed snapshot, in milliseconds. Its files are then deleted
    /// even without their confirmation.
    pub writers_timeout_ms: u64,
    /// The periodic checkpoint interval of idle jobs, in milliseconds. A job is idle after one minute without activity,
    /// or after this interval if that is shorter. With 0, jobs always use their own interval.
    pub idle_interval_ms: u64,
    /// The interval at which replication slots and the input of snapshots are checked, in milliseconds.
    pub input_check_interval_ms: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            checkpoint_dir: None,
            savepoint_dir: None,
            writers_timeout_ms: 10_000,
            idle_interval_ms: 60_000,
            input_check_interval_ms: 10_000,
        }
    }
}

/// Quota limits. An unset value means no limit. Sizes and durations are written with units, such as `10GiB` and
/// `30d`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsConfig {
    /// The maximum number of savepoints.
    pub savepoints: Option<u64>,
    /// The maximum number of retained completed checkpoints.
    pub retained_checkpoints: Option<u64>,
    /// The maximum total size of all snapshots.
    pub bytes: Option<ByteSize>,
    /// The maximum number of snapshots in flight. Further snapshots are queued.
    pub in_flight: Option<u64>,
    /// The minimum time between savepoints.
    pub minimum_interval: Option<TimeSpan>,
    /// While a savepoint is older than this, no new one is taken.
    pub age: Option<TimeSpan>,
    /// The maximum number of task slots that jobs and queries reserve.
    pub slots: Option<u64>,
    /// The maximum number of jobs and queries that have not ended.
    pub running_jobs: Option<u64>,
    /// The maximum number of declared databases, tables, views and functions.
    pub declarations: Option<u64>,
    /// The maximum number of stream partitions.
    pub partitions: Option<u64>,
    /// The maximum number of bytes in streams.
    pub stream_bytes: Option<ByteSize>,
    /// The maximum size of the write-ahead log that one snapshot holds back in a source database.
    pub wal_bytes: Option<ByteSize>,
    /// The maximum size of the stream records that one snapshot pins.
    pub pinned_bytes: Option<ByteSize>,
    /// The maximum size of the state that running jobs hold in memory.
    pub memory_bytes: Option<ByteSize>,
    /// The maximum size of the state that running jobs spill to disk.
    pub spill_bytes: Option<ByteSize>,
}

impl From<LimitsConfig> for QuotaLimits {
    fn from(config: LimitsConfig) -> Self {
        let ms = |span: TimeSpan| u64::try_from(span.0.as_millis()).unwrap_or(Self::UNLIMITED);
        Self {
            savepoints: config.savepoints,
            retained_checkpoints: config.retained_checkpoints,
            bytes: config.bytes.map(|size| size.0),
            in_flight: config.in_flight,
            minimum_interval_ms: config.minimum_interval.map(ms),
            age_ms: config.age.map(ms),
            slots: config.slots,
            running_jobs: config.running_jobs,
            declarations: config.declarations,
            partitions: config.partitions,
            stream_bytes: config.stream_bytes.map(|size| size.0),
            wal_bytes: config.wal_bytes.map(|size| size.0),
            pinned_bytes: config.pinned_bytes.map(|size| size.0),
            memory_bytes: config.memory_bytes.map(|size| size.0),
            spill_bytes: config.spill_bytes.map(|size| size.0),
        }
    }
}

/// The default quotas, which `weir quota set` overrides. The limits of all levels apply together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaConfig {
    /// The limits for the whole cluster.
    pub cluster: LimitsConfig,
    /// The limits for each namespace.
    pub namespace: LimitsConfig,
    /// The limits for each owner.
    pub owner: LimitsConfig,
    /// The limits for each job.
    pub job: LimitsConfig,
}

/// The complete configuration of a JobManager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The directory in which the metadata is stored.
    pub data_dir: PathBuf,
    /// gRPC, for clients, TaskManagers and other JobManagers.
    pub rpc: RpcConfig,
    /// The JobManager group.
    pub cluster: ClusterConfig,
    /// HTTP: health, metrics, REST.
    pub http: HttpConfig,
    /// The listener for PostgreSQL clients.
    pub postgres: PostgresConfig,
    /// The limits on reading materialized tables.
    pub materialized_tables: TablesConfig,
    /// The stream store, `host:port`.
    pub store_address: String,
    /// TaskManager failure detection.
    pub heartbeat: HeartbeatConfig,
    /// Scheduling when slots are scarce.
    pub scheduling: SchedulingConfig,
    /// Snapshot directories and timing.
    pub snapshots: SnapshotConfig,
    /// The endpoints and credentials for snapshots in buckets.
    pub object_storage: StorageConfig,
    /// The workers of user-defined functions.
    pub functions: WorkerConfig,
    /// The default quotas.
    pub quotas: QuotaConfig,
    /// TLS certificates.
    pub security: Security,
    /// Logins, paths and secrets.
    pub access: AccessConfig,
    /// Logging.
    pub log: LogConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("weir-jobmanager-data"),
            rpc: RpcConfig::default(),
            cluster: ClusterConfig::default(),
            http: HttpConfig::default(),
            postgres: PostgresConfig::default(),
            materialized_tables: TablesConfig::default(),
            store_address: "127.0.0.1:6124".to_owned(),
            heartbeat: HeartbeatConfig::default(),
            scheduling: SchedulingConfig::default(),
            snapshots: SnapshotConfig::default(),
            object_storage: StorageConfig::default(),
            functions: WorkerConfig::default(),
            quotas: QuotaConfig::default(),
            security: Security::default(),
            access: AccessConfig::default(),
            log: LogConfig::default(),
        }
    }
}

impl weir_service::config::Config for Config {
    fn validate(&self) -> Result<()> {
        self.functions.validate()?;
        self.materialized_tables.validate()?;
        self.quota_defaults().job.check_for_job()?;
        if !(10..=3_600_000).contains(&self.snapshots.input_check_interval_ms) {
            return Err(Error::invalid("snapshots.input_check_interval_ms must be between 10 and 3600000"));
        }
        let HeartbeatConfig { interval_ms, timeout_ms, .. } = self.heartbeat;
        if interval_ms == 0 || timeout_ms < 2 * interval_ms {
            return Err(Error::invalid(format!(
                "heartbeat.timeout_ms is {timeout_ms}, but must be at least twice heartbeat.interval_ms, {interval_ms}"
            )));
        }
        let ClusterConfig { member, join, election_timeout_ms, .. } = &self.cluster;
        let members = self.cluster.addresses()?;
        if *member == 0 {
            return Err(Error::invalid("cluster.member is 0").with_hint("Members are numbered from 1."));
        }
        if !ELECTION_TIMEOUTS_MS.contains(election_timeout_ms) {
            let (least, most) = ELECTION_TIMEOUTS_MS.into_inner();
            return Err(Error::invalid(format!(
                "cluster.election_timeout_ms is {election_timeout_ms}, but must be between {least} and {most}"
            )));
        }
        if !join && !members.is_empty() && !members.contains_key(member) {
            return Err(Error::invalid(format!("cluster.members does not include this JobManager, {member}")));
        }
        if !join && !members.is_empty() && ![1, 3, 5].contains(&members.len()) {
            return Err(Error::invalid(format!("cluster.members has {} members", members.len()))
                .with_hint("Use 1, 3 or 5 JobManagers: an even number adds no fault tolerance."));
        }
        if (*join || members.len() > 1) && self.snapshots.checkpoint_dir.is_none() {
            return Err(Error::invalid("several JobManagers need snapshots.checkpoint_dir").with_hint(
                "Use --checkpoint-root to specify a bucket or directory that all JobManagers and TaskManagers can \
                     access.",
            ));
        }
        let (checkpoints, savepoints) = self.snapshot_roots()?;
        let keys = [&self.security.certificate, &self.security.key].into_iter().flatten().map(PathBuf::as_path);
        let own = [self.data_dir.as_path(), Path::new(&checkpoints), Path::new(&savepoints)];
        self.access.validate(&own.into_iter().chain(keys).collect::<Vec<_>>())
    }
}

impl Config {
    /// Returns the default quota limits.
    pub fn quota_defaults(&self) -> QuotaDefaults {
        let QuotaConfig { cluster, namespace, owner, job } = self.quotas;
        QuotaDefaults { cluster: cluster.into(), namespace: namespace.into(), owner: owner.into(), job: job.into() }
    }

    /// Returns the checkpoint and savepoint roots as absolute paths or URLs, so that other processes can use them.
    ///
    /// # Errors
    /// `UNSUPPORTED` for an unknown URL scheme; `IO` if the working directory no longer exists.
    pub fn snapshot_roots(&self) -> Result<(String, String)> {
        let checkpoints = self.snapshots.checkpoint_dir.clone().unwrap_or_else(|| self.data_dir.join("checkpoints"));
        let checkpoints = absolute(&checkpoints)?;
        let savepoints = match &self.snapshots.savepoint_dir {
            Some(savepoints) => absolute(savepoints)?,
            None => match checkpoints.as_local() {
                Some(path) => path.with_file_name("savepoints").into(),
                None => checkpoints.parent().map(|parent| parent.join("savepoints")).ok_or_else(|| {
                    Error::invalid(format!("the checkpoint root {checkpoints} is a whole bucket"))
                        .with_hint(format!("Use {checkpoints}/checkpoints, or set snapshots.savepoint_dir."))
                })?,
            },
        };
        Ok((checkpoints.to_string(), savepoints.to_string()))
    }
}

/// Parses a configured path or URL, and makes a path absolute.
fn absolute(path: &Path) -> Result<Location> {
    let location = path.to_str().map_or_else(|| Ok(path.into()), Location::parse)?;
    let Some(path) = location.as_local() else { return Ok(location) };
    std::path::absolute(path)
        .map(Location::Local)
        .map_err(|error| Error::io(format!("could not resolve {}", path.display()), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_documented_with_its_default() {
        let mistakes = weir_testkit::configuration::mistakes("weir-jobmanager", &Config::default());
        assert!(mistakes.is_empty(), "docs/operations/configuration.md: {mistakes:#?}");
    }

    #[test]
    fn a_group_has_one_three_or_five_founders_this_one_among_them_and_a_shared_directory() {
        use weir_service::config::Config as _;
        let with = |member: u64, members: &[&str], join: bool, shared: bool| {
            let members = members.iter().map(|member| (*member).to_owned()).collect();
            let cluster = ClusterConfig { member, members, join, ..ClusterConfig::default() };
            let checkpoint_dir = shared.then(|| PathBuf::from("/shared"));
            let snapshots = SnapshotConfig { checkpoint_dir, ..SnapshotConfig::default() };
            Config { cluster, snapshots, ..Config::default() }.validate()
        };
        let three = ["1=a:1", "2=b:2", "3=[::1]:3"];
        with(2, &three, false, true).unwrap();
        with(1, &[], false, false).unwrap();
        with(4, &three[..2], true, true).unwrap();
        for (member, members, join, shared) in [
            (0, &three[..], false, true),
            (4, &three[..], false, true),
            (1, &three[..2], false, true),
            (1, &three[..], false, false),
            (1, &["1=a:1", "1=b:1", "2=c:1"][..], false, true),
            (1, &["1=a"][..], false, true),
            (1, &["a:1"][..], false, true),
            (4, &[][..], true, false),
        ] {
            let refused = with(member, members, join, shared).unwrap_err();
            assert_eq!(refused.code, weir_types::Code::InvalidArgument, "{member} {members:?}");
        }
    }

    #[test]
    fn an_election_is_neither_called_at_every_breath_nor_put_off_for_long() {
        use weir_service::config::Config as _;
        let with = |election_timeout_ms| {
            let cluster = ClusterConfig { election_timeout_ms, ..ClusterConfig::default() };
            Config { cluster, ..Config::default() }.validate().map_err(|error| error.message)
        };
        assert_eq!([300, 600, 10_000].map(with), [Ok(()), Ok(()), Ok(())]);
        for refused in [0, 299, 10_001] {
            let message = format!("cluster.election_timeout_ms is {refused}, but must be between 300 and 10000");
            assert_eq!(with(refused), Err(message));
        }
    }

    #[test]
    fn directories_of_snapshots_may_be_urls_and_other_places_are_refused_at_once() {
        use weir_service::config::Config as _;
        let with = |place: &str| {
            let checkpoint_dir = Some(PathBuf::from(place));
            Config { snapshots: SnapshotConfig { checkpoint_dir, ..SnapshotConfig::default() }, ..Config::default() }
        };
        let roots = ("/shared/checkpoints".to_owned(), "/shared/savepoints".to_owned());
        for place in ["/shared/checkpoints", "file:///shared/checkpoints"] {
            assert_eq!(with(place).snapshot_roots().unwrap(), roots);
        }
        let in_bucket = ("s3://bucket/checkpoints".to_owned(), "s3://bucket/savepoints".to_owned());
        assert_eq!(with("s3a://bucket/checkpoints/").snapshot_roots().unwrap(), in_bucket);
        assert_eq!(with("s3://bucket").validate().unwrap_err().code, weir_types::Code::InvalidArgument);
        assert_eq!(with("hdfs://host/checkpoints").validate().unwrap_err().code, weir_types::Code::Unsupported);
    }

    #[test]
    fn advertised_address_is_reachable_and_never_a_wildcard() {
        let listed = ["1=a:1", "2=b:2", "3=c:3"].map(str::to_owned).to_vec();
        let cluster = |member, members: &[String], join, address: Option<&str>| ClusterConfig {
            member,
            members: members.to_vec(),
            join,
            address: address.map(str::to_owned),
            ..ClusterConfig::default()
        };
        let (all, one): (SocketAddr, SocketAddr) = ("0.0.0.0:6123".parse().unwrap(), "10.0.0.1:6123".parse().unwrap());
        assert_eq!(cluster(2, &listed, false, Some("x:9")).advertise(all).unwrap(), "x:9");
        assert_eq!(cluster(2, &listed, false, None).advertise(all).unwrap(), "b:2");
        assert_eq!(cluster(4, &listed, true, None).advertise(one).unwrap(), "10.0.0.1:6123");
        assert_eq!(cluster(1, &[], false, None).advertise(all).unwrap(), "0.0.0.0:6123", "alone, nobody asks");
        for lost in [cluster(4, &listed, true, None), cluster(4, &[], true, None)] {
            let refused = lost.advertise(all).unwrap_err();
            assert_eq!(refused.message, "other JobManagers cannot connect to 0.0.0.0:6123");
        }
    }
}
