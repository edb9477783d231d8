//! The arguments of `weir quota`.

use std::str::FromStr;

use clap::{ArgGroup, Args as ClapArgs, Subcommand};
use weir_service::units::{ByteSize, TimeSpan};
use weir_types::Error;
use weir_types::quota::{QuotaDimension, QuotaLimits};

use super::examples;
use crate::identity::{NamespaceArgs, ScopeArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set quota limits for the cluster, a namespace, an owner or a job
    #[command(after_help = examples(&[
        "weir quota set namespace:shop --savepoints 20 --bytes 10GiB",
        "weir quota set namespace:shop --slots 16 --stream-bytes 500GiB",
    ]))]
    Set(Box<SetArgs>),
    /// Show the limits and current usage of the cluster, a namespace, an owner or a job
    #[command(after_help = examples(&["weir quota show namespace:shop"]))]
    Show {
        /// `cluster`, `namespace:NAME`, `owner:NAME`, `job:NAMESPACE/NAME` or `job:NAME`
        level: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// List the quota levels that have usage or limits, optionally within one namespace
    #[command(after_help = examples(&["weir quota list"]))]
    List(ScopeArgs),
}

/// The arguments that change individual limits.
const LIMIT_ARGS: [&str; 16] = [
    "savepoints",
    "retained_checkpoints",
    "bytes",
    "in_flight",
    "minimum_interval",
    "age",
    "slots",
    "running_jobs",
    "declarations",
    "partitions",
    "stream_bytes",
    "wal_bytes",
    "pinned_bytes",
    "memory_bytes",
    "spill_bytes",
    "unset",
];

#[derive(Debug, ClapArgs)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(LIMIT_ARGS).arg("remove"))]
pub(crate) struct SetArgs {
    /// `cluster`, `namespace:NAME`, `owner:NAME`, `job:NAMESPACE/NAME` or `job:NAME`
    pub level: String,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
    /// Maximum number of savepoints, or `unlimited`
    #[arg(long, value_name = "N")]
    pub savepoints: Option<Limit<u64>>,
    /// Maximum number of retained checkpoints, or `unlimited`
    #[arg(long, value_name = "N")]
    pub retained_checkpoints: Option<Limit<u64>>,
    /// Maximum total size of all snapshots, for example `10GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub bytes: Option<Limit<ByteSize>>,
    /// Maximum number of concurrent snapshots; further snapshots are queued
    #[arg(long, value_name = "N")]
    pub in_flight: Option<Limit<u64>>,
    /// Minimum interval between savepoints, for example `10min`
    #[arg(long, value_name = "DURATION")]
    pub minimum_interval: Option<Limit<TimeSpan>>,
    /// Reject new savepoints while an existing one is older than this, for example `30d`
    #[arg(long, value_name = "DURATION")]
    pub age: Option<Limit<TimeSpan>>,
    /// Maximum number of task slots for jobs and queries, or `unlimited`
    #[arg(long, value_name = "N")]
    pub slots: Option<Limit<u64>>,
    /// Maximum number of jobs and queries that have not ended, or `unlimited`
    #[arg(long, value_name = "N")]
    pub running_jobs: Option<Limit<u64>>,
    /// Maximum number of declared databases, tables, views and functions, or `unlimited`
    #[arg(long, value_name = "N")]
    pub declarations: Option<Limit<u64>>,
    /// Maximum number of stream partitions, or `unlimited`
    #[arg(long, value_name = "N")]
    pub partitions: Option<Limit<u64>>,
    /// Maximum total size of all streams, for example `500GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub stream_bytes: Option<Limit<ByteSize>>,
    /// Maximum WAL that one snapshot holds back in a source database, for example `50GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub wal_bytes: Option<Limit<ByteSize>>,
    /// Maximum size of the stream records that one snapshot pins, for example `50GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub pinned_bytes: Option<Limit<ByteSize>>,
    /// Maximum size of the state in memory, for example `4GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub memory_bytes: Option<Limit<ByteSize>>,
    /// Maximum size of the spilled state, for example `100GiB`, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    pub spill_bytes: Option<Limit<ByteSize>>,
    /// Remove this limit, so that the default applies again; may be repeated
    #[arg(long, value_name = "DIMENSION", value_parser = dimension)]
    pub unset: Vec<QuotaDimension>,
    /// Remove all limits of the level
    #[arg(long, conflicts_with_all = LIMIT_ARGS)]
    pub remove: bool,
    /// Show which limits would already be exceeded, without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

impl SetArgs {
    /// Returns the limits that the flags specify.
    pub(crate) fn limits(&self) -> QuotaLimits {
        let ms = |span: TimeSpan| u64::try_from(span.0.as_millis()).unwrap_or(QuotaLimits::UNLIMITED);
        QuotaLimits {
            savepoints: self.savepoints.map(|limit| limit.in_units(|count| count)),
            retained_checkpoints: self.retained_checkpoints.map(|limit| limit.in_units(|count| count)),
            bytes: self.bytes.map(|limit| limit.in_units(|size| size.0)),
            in_flight: self.in_flight.map(|limit| limit.in_units(|count| count)),
            minimum_interval_ms: self.minimum_interval.map(|limit| limit.in_units(ms)),
            age_ms: self.age.map(|limit| limit.in_units(ms)),
            slots: self.slots.map(|limit| limit.in_units(|count| count)),
            running_jobs: self.running_jobs.map(|limit| limit.in_units(|count| count)),
            declarations: self.declarations.map(|limit| limit.in_units(|count| count)),
            partitions: self.partitions.map(|limit| limit.in_units(|count| count)),
            stream_bytes: self.stream_bytes.map(|limit| limit.in_units(|size| size.0)),
            wal_bytes: self.wal_bytes.map(|limit| limit.in_units(|size| size.0)),
            pinned_bytes: self.pinned_bytes.map(|limit| limit.in_units(|size| size.0)),
            memory_bytes: self.memory_bytes.map(|limit| limit.in_units(|size| size.0)),
            spill_bytes: self.spill_bytes.map(|limit| limit.in_units(|size| size.0)),
        }
    }
}

/// A limit, or `unlimited`, which overrides any default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit<T> {
    Of(T),
    Unlimited,
}

impl<T> Limit<T> {
    fn in_units(self, units: impl Fn(T) -> u64) -> u64 {
        match self {
            Self::Of(limit) => units(limit),
            Self::Unlimited => QuotaLimits::UNLIMITED,
        }
    }
}

impl<T: FromStr> FromStr for Limit<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text == "unlimited" { Ok(Self::Unlimited) } else { text.parse().map(Self::Of) }
    }
}

fn dimension(text: &str) -> Result<QuotaDimension, Error> {
    let wanted = text.replace('-', "_");
    let found = QuotaDimension::ALL.into_iter().find(|dimension| dimension.as_str() == wanted);
    found.ok_or_else(|| {
        let all: Vec<_> = QuotaDimension::ALL.iter().map(|dimension| dimension.as_str().replace('_', "-")).collect();
        Error::invalid(format!("{text:?} is not a dimension: there are {}", all.join(", ")))
    })
}
