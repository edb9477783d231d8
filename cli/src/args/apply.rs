//! The arguments of `weir apply`.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use weir_service::units::TimeSpan;

use crate::identity::{NamespaceArgs, OwnerArgs};

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// Directory with one `.sql` script for each job, and optionally `namespace.toml` with quotas and policies
    #[arg(value_hint = ValueHint::DirPath)]
    pub directory: PathBuf,
    /// Show and check the changes, and make none
    #[arg(long)]
    pub plan: bool,
    /// Stop, with a savepoint, the jobs that `weir apply` has deployed and whose scripts are gone, or rename them if their files were renamed
    #[arg(long)]
    pub prune: bool,
    /// Let this job start with empty state if it cannot be resumed, or write sinks that other jobs have written; may be repeated
    #[arg(long, value_name = "JOB")]
    pub start_empty: Vec<String>,
    /// Apply the edit of this job's script to new rows only; may be repeated
    #[arg(long, value_name = "JOB")]
    pub from_now: Vec<String>,
    /// Resume this job although it was suspended; may be repeated
    #[arg(long, value_name = "JOB")]
    pub resume: Vec<String>,
    /// Replace `${var:NAME}` in the scripts with this value; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    pub var: Vec<String>,
    /// Read variables from a file with one NAME=VALUE per line; may be repeated
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub var_file: Vec<PathBuf>,
    /// Fail unless every job has completed a checkpoint and is running, or has finished
    #[arg(long, conflicts_with = "plan")]
    pub wait: bool,
    /// Maximum time to wait for each job; an update or a stop that has begun continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "10min")]
    pub timeout: TimeSpan,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}
