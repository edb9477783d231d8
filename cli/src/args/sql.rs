//! The arguments of `weir sql`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, ValueEnum, ValueHint};

use crate::identity::{NamespaceArgs, OwnerArgs};

#[derive(Debug, ClapArgs)]
pub(crate) struct SqlArgs {
    /// Run these statements, print their results and exit; may be repeated
    #[arg(short = 'e', long = "execute", value_name = "SQL")]
    pub execute: Vec<String>,
    /// Run the statements in this file and exit; `-` reads standard input
    #[arg(short = 'f', long, value_name = "FILE", conflicts_with = "execute", value_hint = ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Output format; `json` prints one object per line, and `spreadsheet` prints CSV in which no string is a formula
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub format: Option<Format>,
    /// Print every change of the result: +I (insert), -U (before an update), +U (after an update), -D (delete)
    #[arg(long)]
    pub changelog: bool,
    /// Stop each query after this many rows
    #[arg(short = 'n', long, value_name = "ROWS")]
    pub limit: Option<u64>,
    /// Parallelism of the jobs; overrides SET
    #[arg(short, long)]
    pub parallelism: Option<u32>,
    /// Set a job option, overriding SET; may be repeated
    #[arg(short = 'D', long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Run on a temporary local cluster, which is deleted with its tables and streams when the session ends
    #[arg(long)]
    pub temporary: bool,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

/// The output format of query results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Table,
    Csv,
    Spreadsheet,
    Json,
}
