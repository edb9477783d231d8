//! The arguments of `weir resume`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use crate::identity::NamespaceArgs;

#[derive(Debug, Args)]
pub(crate) struct ResumeArgs {
    /// Job name, id, or id prefix of at least 8 digits
    pub job: String,
    /// File with the whole new script, or `-` for standard input; without it, the job keeps its plan and settings
    #[arg(value_hint = ValueHint::FilePath)]
    pub script: Option<PathBuf>,
    /// Return as soon as the job is accepted, instead of when it is running
    #[arg(short, long)]
    pub detached: bool,
    /// Set a job option, overriding SET in the script; may be repeated
    #[arg(short = 'D', long = "set", value_name = "KEY=VALUE", requires = "script")]
    pub set: Vec<String>,
    /// Discard state that matches no operator of the job
    #[arg(short = 'n', long)]
    pub allow_non_restored_state: bool,
    /// Accept an edit that applies only to new rows
    #[arg(long, requires = "script")]
    pub from_now: bool,
    /// Only check whether the job would resume, and show the warnings
    #[arg(long, conflicts_with = "detached")]
    pub plan: bool,
    /// Idempotency key: repeating the command with the same key resumes the job only once
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}
