//! Quota levels, dimensions and limits, and the quota error that all interfaces report.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Code, Error, Facts, Result};
use crate::ids::{NAME_BYTES_MAX, check_name, truncated};

/// The default owner and the default namespace.
pub const DEFAULT_NAME: &str = "default";

/// Returns `name`, or `default` if it is empty. This is the only place that applies the default for owners and
/// namespaces.
pub fn or_default(name: String) -> String {
    if name.is_empty() { DEFAULT_NAME.to_owned() } else { name }
}

/// The maximum length of an owner name, which is that of an OpenID Connect subject.
const OWNER_BYTES_MAX: usize = 255;

/// Checks that an owner name consists of letters, digits and ASCII punctuation. Identity providers use names such as
/// `auth0|123` and URLs. A `..` between slashes is rejected, because scripts may build paths from owner names.
///
/// # Errors
/// `INVALID_ARGUMENT`.
pub fn check_owner(owner: &str) -> Result<()> {
    let legal = |c: char| c.is_alphanumeric() || c.is_ascii_punctuation();
    let has_parent_segment = owner.contains('/') && owner.split('/').any(|segment| segment == "..");
    if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) || !owner.chars().all(legal) || has_parent_segment {
        let owner = truncated(owner, NAME_BYTES_MAX);
        return Err(Error::invalid(format!("{owner:?} is not a valid owner"))
            .with_hint("Use 1 to 255 letters, digits or punctuation characters, without spaces or '../'."));
    }
    Ok(())
}

/// Checks that a namespace name is valid in a quota level.
///
/// # Errors
/// `INVALID_ARGUMENT`.
pub fn check_namespace(namespace: &str) -> Result<()> {
    check_name("namespace", namespace)
}

/// The scope of a quota. The limits of all matching levels apply together.
///
/// A level is written as `cluster`, `namespace:NAME`, `owner:NAME` or `job:NAMESPACE/NAME`. `job:NAME` refers to the
/// default namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum QuotaLevel {
    /// The whole cluster.
    Cluster,
    /// One namespace.
    Namespace(String),
    /// One owner.
    Owner(String),
    /// One job, identified by name instead of by id, so that the level covers all submissions of the job.
    Job {
        /// The job's namespace.
        namespace: String,
        /// The job's name.
        name: String,
    },
}

impl QuotaLevel {
    /// Returns the levels that apply to a namespace, owner and job name, from the widest to the narrowest.
    pub fn of(namespace: &str, owner: &str, job_name: &str) -> [Self; 4] {
        [
            Self::Cluster,
            Self::Namespace(namespace.to_owned()),
            Self::Owner(owner.to_owned()),
            Self::Job { namespace: namespace.to_owned(), name: job_name.to_owned() },
        ]
    }

    /// Returns the level's namespace, or `None` if the level spans namespaces.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::Cluster | Self::Owner(_) => None,
            Self::Namespace(namespace) | Self::Job { namespace, .. } => Some(namespace),
        }
    }

    /// Parses a level, resolving `job:NAME` in `namespace`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `text` is not a valid level.
    pub fn parse_in(namespace: Option<&str>, text: &str) -> Result<Self> {
        match (namespace, text.strip_prefix("job:")) {
            (Some(namespace), Some(name)) if !name.contains('/') => format!("job:{namespace}/{name}").parse(),
            _ => text.parse(),
        }
    }

    /// Returns whether the level applies to the given namespace, owner and job name.
    pub fn covers(&self, namespace: &str, owner: &str, job_name: &str) -> bool {
        match self {
            Self::Cluster => true,
            Self::Namespace(name) => name == namespace,
            Self::Owner(name) => name == owner,
            Self::Job { namespace: of, name } => of == namespace && name == job_name,
        }
    }
}

impl fmt::Display for QuotaLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Namespace(name) => write!(f, "namespace:{name}"),
            Self::Owner(name) => write!(f, "owner:{name}"),
            Self::Job { namespace, name } => write!(f, "job:{namespace}/{name}"),
        }
    }
}

impl FromStr for QuotaLevel {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let wrong = |detail: String| {
            Error::invalid(format!("{text:?} is not a quota level"))
                .with_detail(detail)
                .with_hint("Write `cluster`, `namespace:NAME`, `owner:NAME`, `job:NAMESPACE/NAME` or `job:NAME`.")
        };
        match text.split_once(':') {
            None if text == "cluster" => Ok(Self::Cluster),
            Some(("namespace", name)) => {
                check_namespace(name).map_err(|error| wrong(error.message))?;
                Ok(Self::Namespace(name.to_owned()))
            }
            Some(("owner", name)) => {
                check_owner(name).map_err(|error| wrong(error.message))?;
                Ok(Self::Owner(name.to_owned()))
            }
            Some(("job", job)) => {
                let (namespace, name) = job.split_once('/').unwrap_or((DEFAULT_NAME, job));
                check_namespace(namespace).map_err(|error| wrong(error.message))?;
                if name.is_empty() || name.chars().any(char::is_control) {
                    return Err(wrong("the job name is missing".to_owned()));
                }
                Ok(Self::Job { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(wrong("unknown kind of level".to_owned())),
        }
    }
}

impl TryFrom<String> for QuotaLevel {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<QuotaLevel> for String {
    fn from(level: QuotaLevel) -> Self {
        level.to_string()
    }
}

/// A quantity that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaDimension {
    /// Number of savepoints kept.
    Savepoints,
    /// Number of checkpoints retained.
    RetainedCheckpoints,
    /// Bytes on storage.
    Bytes,
    /// Number of snapshots in flight.
    InFlight,
    /// Minimum time between two savepoints, in milliseconds.
    MinimumInterval,
    /// Maximum age of a savepoint, in milliseconds.
    Age,
    /// Number of task slots that jobs and queries reserve.
    Slots,
    /// Number of jobs and queries that have not ended.
    RunningJobs,
    /// Number of declared databases, tables, views and functions.
    Declarations,
    /// Number of stream partitions.
    Partitions,
    /// Number of bytes in streams.
    StreamBytes,
    /// Bytes of write-ahead log that one snapshot holds back in a source database.
    WalBytes,
    /// Bytes of streams that one snapshot pins.
    PinnedBytes,
    /// Bytes of state that running jobs hold in memory.
    MemoryBytes,
    /// Bytes of state that running jobs have spilled to disk.
    SpillBytes,
}

impl QuotaDimension {
    /// All dimensions, in display order.
    pub const ALL: [QuotaDimension; 15] = [
        QuotaDimension::Savepoints,
        QuotaDimension::RetainedCheckpoints,
        QuotaDimension::Bytes,
        QuotaDimension::InFlight,
        QuotaDimension::MinimumInterval,
        QuotaDimension::Age,
        QuotaDimension::Slots,
        QuotaDimension::RunningJobs,
        QuotaDimension::Declarations,
        QuotaDimension::Partitions,
        QuotaDimension::StreamBytes,
        QuotaDimension::WalBytes,
        QuotaDimension::PinnedBytes,
        QuotaDimension::MemoryBytes,
        QuotaDimension::SpillBytes,
    ];

    /// The name users see.
    pub fn as_str(self) -> &'static str {
        match self {
            QuotaDimension::Savepoints => "savepoints",
            QuotaDimension::RetainedCheckpoints => "retained_checkpoints",
            QuotaDimension::Bytes => "bytes",
            QuotaDimension::InFlight => "in_flight",
            QuotaDimension::MinimumInterval => "minimum_interval",
            QuotaDimension::Age => "age",
            QuotaDimension::Slots => "slots",
            QuotaDimension::RunningJobs => "running_jobs",
            QuotaDimension::Declarations => "declarations",
            QuotaDimension::Partitions => "partitions",
            QuotaDimension::StreamBytes => "stream_bytes",
            QuotaDimension::WalBytes => "wal_bytes",
            QuotaDimension::PinnedBytes => "pinned_bytes",
            QuotaDimension::MemoryBytes => "memory_bytes",
            QuotaDimension::SpillBytes => "spill_bytes",
        }
    }

    /// Returns whether the dimension is measured in bytes.
    pub fn is_size(self) -> bool {
        matches!(self, Self::Bytes | Self::StreamBytes | Self::WalBytes | Self::PinnedBytes) || self.is_state()
    }

    /// Returns whether the dimension measures the state of running jobs.
    pub fn is_state(self) -> bool {
        matches!(self, Self::MemoryBytes | Self::SpillBytes)
    }

    /// Returns whether the dimension can be limited for a job. Declarations and streams do not belong to a job.
    pub fn applies_to_jobs(self) -> bool {
        !matches!(self, Self::Declarations | Self::Partitions | Self::StreamBytes)
    }
}

/// The limits of one level. `None` falls back to the default limit, or to no limit if there is no default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaLimits {
    /// The maximum number of savepoints, including those that are in flight or being deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub savepoints: Option<u64>,
    /// The maximum number of retained completed checkpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_checkpoints: Option<u64>,
    /// The maximum number of stored bytes, including those granted to snapshots in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The maximum number of snapshots in flight. Further snapshots are queued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<u64>,
    /// The minimum time between savepoints, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minimum_interval_ms: Option<u64>,
    /// The maximum savepoint age in milliseconds. No new savepoint is taken while an older one exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// The maximum number of task slots that jobs and queries reserve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u64>,
    /// The maximum number of jobs and queries that have not ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running_jobs: Option<u64>,
    /// The maximum number of declared databases, tables, views and functions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declarations: Option<u64>,
    /// The maximum number of stream partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u64>,
    /// The maximum number of bytes in streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_bytes: Option<u64>,
    /// The maximum size of the write-ahead log that one snapshot holds back in a source database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wal_bytes: Option<u64>,
    /// The maximum size of the stream records that one snapshot pins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_bytes: Option<u64>,
    /// The maximum size of the state that running jobs hold in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The maximum size of the state that running jobs spill to disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spill_bytes: Option<u64>,
}

impl QuotaLimits {
    /// The value that overrides a default limit with no limit.
    pub const UNLIMITED: u64 = u64::MAX;

    /// The limit of one dimension.
    pub fn get(&self, dimension: QuotaDimension) -> Option<u64> {
        let mut limits = *self;
        *limits.get_mut(dimension)
    }

    /// Returns the limit of one dimension for modification.
    pub fn get_mut(&mut self, dimension: QuotaDimension) -> &mut Option<u64> {
        match dimension {
            QuotaDimension::Savepoints => &mut self.savepoints,
            QuotaDimension::RetainedCheckpoints => &mut self.retained_checkpoints,
            QuotaDimension::Bytes => &mut self.bytes,
            QuotaDimension::InFlight => &mut self.in_flight,
            QuotaDimension::MinimumInterval => &mut self.minimum_interval_ms,
            QuotaDimension::Age => &mut self.age_ms,
            QuotaDimension::Slots => &mut self.slots,
            QuotaDimension::RunningJobs => &mut self.running_jobs,
            QuotaDimension::Declarations => &mut self.declarations,
            QuotaDimension::Partitions => &mut self.partitions,
            QuotaDimension::StreamBytes => &mut self.stream_bytes,
            QuotaDimension::WalBytes => &mut self.wal_bytes,
            QuotaDimension::PinnedBytes => &mut self.pinned_bytes,
            QuotaDimension::MemoryBytes => &mut self.memory_bytes,
            QuotaDimension::SpillBytes => &mut self.spill_bytes,
        }
    }

    /// Checks that these limits can be set for a job.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming a dimension that does not apply to jobs.
    pub fn check_for_job(&self) -> Result<()> {
        for dimension in QuotaDimension::ALL {
            if !dimension.applies_to_jobs() && self.get(dimension).is_some() {
                return Err(Error::invalid(format!("a job cannot have a limit of {}", dimension.as_str()))
                    .with_hint("Set the limit for the cluster, a namespace or an owner."));
            }
        }
        Ok(())
    }

    /// Returns these limits, with the unset ones taken from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            savepoints: self.savepoints.or(other.savepoints),
            retained_checkpoints: self.retained_checkpoints.or(other.retained_checkpoints),
            bytes: self.bytes.or(other.bytes),
            in_flight: self.in_flight.or(other.in_flight),
            minimum_interval_ms: self.minimum_interval_ms.or(other.minimum_interval_ms),
            age_ms: self.age_ms.or(other.age_ms),
            slots: self.slots.or(other.slots),
            running_jobs: self.running_jobs.or(other.running_jobs),
            declarations: self.declarations.or(other.declarations),
            partitions: self.partitions.or(other.partitions),
            stream_bytes: self.stream_bytes.or(other.stream_bytes),
            wal_bytes: self.wal_bytes.or(other.wal_bytes),
            pinned_bytes: self.pinned_bytes.or(other.pinned_bytes),
            memory_bytes: self.memory_bytes.or(other.memory_bytes),
            spill_bytes: self.spill_bytes.or(other.spill_bytes),
        }
    }
}

/// The default limits for the cluster and for each individual namespace, owner and job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaDefaults {
    /// The defaults for the cluster.
    pub cluster: QuotaLimits,
    /// The defaults for each namespace.
    pub namespace: QuotaLimits,
    /// The defaults for each owner.
    pub owner: QuotaLimits,
    /// The defaults for each job.
    pub job: QuotaLimits,
}

impl QuotaDefaults {
    /// Returns the default limits for `level`.
    pub fn of(&self, level: &QuotaLevel) -> QuotaLimits {
        match level {
            QuotaLevel::Cluster => self.cluster,
            QuotaLevel::Namespace(_) => self.namespace,
            QuotaLevel::Owner(_) => self.owner,
            QuotaLevel::Job { .. } => self.job,
        }
    }
}

/// The limits in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quotas {
    /// The default limits, from the leader's configuration.
    pub defaults: QuotaDefaults,
    /// The limits set at run time, which override the defaults per dimension.
    pub set: BTreeMap<QuotaLevel, QuotaLimits>,
}

impl Quotas {
    /// The limits of a level.
    pub fn limits(&self, level: &QuotaLevel) -> QuotaLimits {
        self.set.get(level).copied().unwrap_or_default().or(self.defaults.of(level))
    }

    /// Checks that a level may use `requested` more of a dimension. A request for nothing is accepted even above the
    /// limit. `used` is called only if the level has a limit.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED`, without a hint.
    pub fn check(
        &self,
        level: &QuotaLevel,
        dimension: QuotaDimension,
        requested: u64,
        used: impl FnOnce() -> u64,
    ) -> Result<()> {
        let Some(limit) = self.limits(level).get(dimension) else { return Ok(()) };
        let used = used();
        if requested > limit.saturating_sub(used) {
            return Err(QuotaExceeded { level: level.clone(), dimension, limit, used, requested }.into_error());
        }
        Ok(())
    }

    /// Returns only the limits that the stream store enforces.
    #[must_use]
    pub fn for_streams(&self) -> Self {
        let project = |limits: &QuotaLimits| QuotaLimits {
            partitions: limits.partitions,
            stream_bytes: limits.stream_bytes,
            ..QuotaLimits::default()
        };
        let defaults = QuotaDefaults {
            cluster: project(&self.defaults.cluster),
            namespace: project(&self.defaults.namespace),
            owner: project(&self.defaults.owner),
            job: QuotaLimits::default(),
        };
        let set = self.set.iter().map(|(level, limits)| (level.clone(), project(limits)));
        Self { defaults, set: set.filter(|(_, limits)| *limits != QuotaLimits::default()).collect() }
    }
}

/// The resources that streams use in the stream store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamUsage {
    /// The number of partitions.
    pub partitions: u64,
    /// The total size of the segment files.
    pub bytes: u64,
}

/// A quota violation: `used + requested` would exceed `limit`.
///
/// For `minimum_interval`, `used` is the time since the last savepoint and is below the limit. For `age`, it is the age
/// of the oldest savepoint. In both cases `requested` is zero.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaExceeded {
    /// The level that has the limit.
    pub level: QuotaLevel,
    /// The limited quantity.
    pub dimension: QuotaDimension,
    /// The limit, in the dimension's unit.
    pub limit: u64,
    /// The current usage.
    pub used: u64,
    /// The additional amount that was requested.
    pub requested: u64,
}

impl QuotaExceeded {
    /// Converts the violation to the user-facing error.
    pub fn into_error(self) -> Error {
        let Self { level, dimension, limit, used, requested } = &self;
        Error::new(Code::QuotaExceeded, format!("{level} has reached its limit of {}", dimension.as_str()))
            .with_detail(format!("limit {limit}, used {used}, requested {requested}"))
            .with_facts(Facts::QuotaExceeded(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_printed_as_they_are_parsed() {
        for text in ["cluster", "namespace:web", "owner:ada@example.org", "owner:f:1|ada", "job:web/top pages/by hour"]
        {
            assert_eq!(text.parse::<QuotaLevel>().unwrap().to_string(), text);
        }
        assert_eq!("job:clicks".parse::<QuotaLevel>().unwrap().to_string(), "job:default/clicks");
        let level = QuotaLevel::Job { namespace: "web".into(), name: "clicks".into() };
        assert_eq!(serde_json::to_string(&level).unwrap(), "\"job:web/clicks\"");
        assert_eq!(serde_json::from_str::<QuotaLevel>("\"job:web/clicks\"").unwrap(), level);
    }

    #[test]
    fn hostile_levels_are_refused() {
        let levels =
            ["", "clusters", "cluster:x", "namespace:", "namespace:../../x", "owner:a b", "owner:", "job:", "job:a/"];
        for text in levels.into_iter().chain(["job:../x/y", "job:a/b\nc", "disk:sda"]) {
            assert_eq!(text.parse::<QuotaLevel>().unwrap_err().code, Code::InvalidArgument, "{text:?}");
        }
    }

    #[test]
    fn every_quota_level_of_a_job_covers_that_job() {
        for level in QuotaLevel::of("web", "ada", "clicks") {
            assert!(level.covers("web", "ada", "clicks"), "{level}");
            assert_eq!(level.covers("other", "bob", "clicks"), level == QuotaLevel::Cluster, "{level}");
        }
    }

    #[test]
    fn explicit_limits_override_defaults() {
        let set = QuotaLimits { savepoints: Some(3), ..QuotaLimits::default() };
        let default = QuotaLimits { savepoints: Some(1), bytes: Some(9), ..QuotaLimits::default() };
        assert_eq!(set.or(default), QuotaLimits { savepoints: Some(3), bytes: Some(9), ..QuotaLimits::default() });
    }
}
