//! The arguments of `weir resync` and `weir cutover`.

use clap::Args;

use crate::identity::NamespaceArgs;

#[derive(Debug, Args)]
pub(crate) struct ResyncArgs {
    /// Job name, id, or id prefix of at least 8 digits
    pub job: String,
    /// CDC tables to copy, by their names in the script; all of them by default
    pub tables: Vec<String>,
    /// Also delete the rows of the targets that the job has not written
    #[arg(long)]
    pub prune: bool,
    /// Show what would be copied, rebuilt and corrected, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Compare the targets with the sources, report the rows that differ, and change nothing
    #[arg(long, conflicts_with_all = ["prune", "plan", "detached"])]
    pub check: bool,
    /// Return as soon as the resync has started
    #[arg(short, long)]
    pub detached: bool,
    /// Idempotency key: repeating the command with the same key starts only one resync
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CutoverArgs {
    /// Job name, id, or id prefix of at least 8 digits
    pub job: String,
    /// Show the statements, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Do not compare the rows of the targets with those of the source
    #[arg(long)]
    pub skip_comparison: bool,
    /// Accept unique constraints that the target enforces differently, or not at all
    #[arg(long)]
    pub allow_differences: bool,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}
