//! The arguments of `weir policy`.

use clap::{Args as ClapArgs, Subcommand};
use weir_service::units::TimeSpan;

use super::examples;
use crate::identity::{NamespaceArgs, OwnerArgs, ScopeArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Set or replace the retention policy of a job or namespace
    #[command(after_help = examples(&[
        "weir policy set job:clicks --every 6h --keep-last 4",
        "weir policy set namespace:shop --cron '0 3 * * *' --keep-for 7d",
    ]))]
    Set(SetArgs),
    /// Show a policy and the times of its next savepoints
    #[command(after_help = examples(&["weir policy show job:clicks"]))]
    Show {
        /// `job:NAMESPACE/NAME`, `job:NAME` or `namespace:NAME`
        level: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// List policies
    #[command(after_help = examples(&["weir policy list"]))]
    List(ScopeArgs),
    /// Remove a policy, which stops its scheduled savepoints and deletions
    #[command(after_help = examples(&["weir policy remove job:clicks"]))]
    Remove {
        /// `job:NAMESPACE/NAME`, `job:NAME` or `namespace:NAME`
        level: String,
        #[command(flatten)]
        owner: OwnerArgs,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct SetArgs {
    /// `job:NAMESPACE/NAME`, `job:NAME` or `namespace:NAME`; a job's policy overrides that of its namespace
    pub level: String,
    /// Keep the latest N savepoints of each job
    #[arg(long, value_name = "N")]
    pub keep_last: Option<u32>,
    /// Keep savepoints for this duration after they complete, for example `7d`
    #[arg(long, value_name = "DURATION")]
    pub keep_for: Option<TimeSpan>,
    /// Keep savepoints that have this label; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub keep_label: Vec<String>,
    /// Take a savepoint of each running job at this interval, for example `6h`
    #[arg(long, value_name = "DURATION", conflicts_with = "cron")]
    pub every: Option<TimeSpan>,
    /// Take a savepoint of each running job on this cron schedule, in UTC, for example `0 3 * * *`
    #[arg(long, value_name = "EXPRESSION")]
    pub cron: Option<String>,
    /// Show which savepoints the policy would delete now, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}
