//! The arguments of `weir update`.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use weir_service::units::TimeSpan;

use crate::identity::NamespaceArgs;

#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// Job name, id, or id prefix of at least 8 digits
    pub job: String,
    /// File with the whole new script, or `-` for standard input
    #[arg(value_hint = ValueHint::FilePath, required_unless_present_any = ["status", "cancel", "rollback"])]
    pub script: Option<PathBuf>,
    /// Return to the job's previous version
    #[arg(long, conflicts_with_all = ["script", "set", "status", "cancel"])]
    pub rollback: bool,
    /// Show what would be kept, migrated and rebuilt, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Keep all compatible state, and apply the edit to new rows only
    #[arg(long, conflicts_with_all = ["status", "cancel"])]
    pub from_now: bool,
    /// Resume the job first if it has failed, or was suspended or stopped
    #[arg(long, conflicts_with_all = ["status", "cancel"])]
    pub resume: bool,
    /// Delete the savepoint of the old version after this time, instead of after one hour
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["status", "cancel"])]
    pub keep_savepoint: Option<TimeSpan>,
    /// Return as soon as the update has started
    #[arg(short, long)]
    pub detached: bool,
    /// Set a job option, overriding SET in the script; may be repeated
    #[arg(short = 'D', long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Show the job's latest update
    #[arg(long, conflicts_with_all = ["script", "plan", "cancel"])]
    pub status: bool,
    /// Cancel an update that has not completed, and return to the old version
    #[arg(long, conflicts_with_all = ["script", "plan"])]
    pub cancel: bool,
    /// Cancel even if a table may keep rows of the new version
    #[arg(long, requires = "cancel")]
    pub force: bool,
    /// Idempotency key: repeating the command with the same key updates the job only once
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}
