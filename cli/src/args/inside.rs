//! The arguments of the `weir snapshots` commands that read a snapshot's files.

use std::path::PathBuf;

use clap::{Args as ClapArgs, ValueEnum, ValueHint};
use weir_service::units::ByteSize;

use super::snapshots::SnapshotArgs;

#[derive(Debug, ClapArgs)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    pub snapshot: SnapshotArgs,
    /// Count rows in N equal ranges of key hashes; default: the job's parallelism, which gives the rows per subtask
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub ranges: Option<u32>,
    /// Show the N keys with the most rows
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub heaviest: usize,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub snapshot: SnapshotArgs,
    /// SQL query. Refer to a state table as OPERATOR.TABLE, or as TABLE if the name is unique; metadata tables are in
    /// the schema `snapshot`
    #[arg(required_unless_present = "tables")]
    pub sql: Option<String>,
    /// List the tables that can be queried, with their columns
    #[arg(long, conflicts_with = "sql")]
    pub tables: bool,
    /// Make another snapshot's tables available as NAME.OPERATOR.TABLE; may be repeated
    #[arg(long = "and", value_name = "SNAPSHOT=NAME")]
    pub others: Vec<String>,
    /// Print comma-separated values instead of a table
    #[arg(long, conflicts_with = "json")]
    pub csv: bool,
    /// Memory limit for sorts, joins and aggregations, above which they spill to temporary files
    #[arg(long, value_name = "SIZE", default_value = "256MiB")]
    pub memory: ByteSize,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub snapshot: SnapshotArgs,
    /// Table to export, as OPERATOR.TABLE or TABLE; may be repeated; default: all tables
    #[arg(short, long = "table", value_name = "TABLE")]
    pub tables: Vec<String>,
    /// Output format
    #[arg(short, long, value_enum)]
    pub format: ExportFormat,
    /// Destination: a new file, `-` for standard output, or a directory for one file per table
    #[arg(short, long, value_name = "FILE|DIR", value_hint = ValueHint::AnyPath)]
    pub output: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ExportFormat {
    /// Comma-separated values with a header
    Csv,
    /// One JSON object per line
    Jsonl,
    /// Parquet
    Parquet,
}
