//! The arguments of `weir stream` and `weir group`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand, ValueHint};

use super::examples;

#[derive(Debug, Subcommand)]
pub(crate) enum StreamCommand {
    /// Create a stream
    #[command(after_help = examples(&["weir stream create demo/clicks --partitions 4 --retention-time 7d"]))]
    Create {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
        /// Number of partitions
        #[arg(short, long, default_value_t = 1)]
        partitions: u32,
        /// Delete old records when a partition exceeds this size, for example `1GiB`
        #[arg(long, value_name = "SIZE")]
        retention_bytes: Option<weir_service::units::ByteSize>,
        /// Delete records older than this, for example `7d`
        #[arg(long, value_name = "DURATION")]
        retention_time: Option<weir_service::units::TimeSpan>,
        /// Keep the newest record of each key, and apply the limits only to the records that it replaces
        #[arg(long)]
        compact: bool,
        /// Acknowledge appends without waiting for fsync
        #[arg(long)]
        no_fsync: bool,
        /// Succeed if the stream already exists with the same options
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Change a stream's retention; the settings that are not given stay as they are
    #[command(after_help = examples(&[
        "weir stream alter demo/clicks --retention-time 30d",
        "weir stream alter demo/stock --compact",
    ]))]
    Alter(AlterArgs),
    /// List streams
    #[command(after_help = examples(&["weir stream list"]))]
    List,
    /// Show a stream's partitions
    #[command(after_help = examples(&["weir stream describe demo/clicks"]))]
    Describe {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
    },
    /// List the pins that protect a stream's records from deletion, with their offsets and sizes
    #[command(after_help = examples(&["weir stream pins demo/clicks"]))]
    Pins {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
    },
    /// Remove the pins of a lost cluster's snapshots, so that the records that these snapshots need can be deleted
    #[command(after_help = examples(&["weir stream unpin demo/clicks sp-1422dc62-1"]))]
    Unpin {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
        /// Pin holders, as listed by `weir stream pins`
        #[arg(required = true, value_name = "HOLDER")]
        holders: Vec<String>,
    },
    /// Append the records of a file or standard input, as JSON objects
    #[command(after_help = examples(&[
        "weir stream append demo/clicks clicks.jsonl --create 4 --key page",
        "weir stream append demo/orders orders.csv --option fields.zip.type=STRING",
        "weir stream append demo/logs app.jsonl --producer app --follow",
    ]))]
    Append(AppendArgs),
    /// Print a stream's records
    #[command(after_help = examples(&[
        "weir stream read demo/clicks --follow",
        "weir stream read demo/clicks --partition 0 --from 100 -n 10",
    ]))]
    Read(ReadArgs),
    /// List or abort a stream's transactions
    #[command(after_help = examples(&["weir stream transactions list demo/totals"]))]
    #[command(subcommand)]
    Transactions(TransactionCommand),
    /// Delete a stream's oldest records
    #[command(after_help = examples(&["weir stream truncate demo/clicks --before 0=1000"]))]
    Truncate {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
        /// Delete the records of partition P that precede OFFSET; may be repeated
        #[arg(long = "before", value_name = "P=OFFSET", required = true)]
        before: Vec<String>,
        /// Delete the records even if a snapshot still needs them
        #[arg(long)]
        force: bool,
    },
    /// Delete a stream and all its records
    #[command(after_help = examples(&["weir stream delete demo/clicks"]))]
    Delete {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
        /// Delete the stream even if snapshots, reader groups or transactions need it
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// List a stream's unfinished transactions, and the outcomes of recent ones
    #[command(after_help = examples(&["weir stream transactions list demo/totals"]))]
    List {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
    },
    /// Abort open or prepared transactions, so that committed reads never return their records
    #[command(after_help = examples(&["weir stream transactions abort demo/totals TRANSACTION"]))]
    Abort {
        /// Stream name, as `NAMESPACE/NAME`
        stream: String,
        /// Transactions, as listed by `weir stream transactions list`
        #[arg(required = true)]
        transactions: Vec<String>,
        /// Also abort prepared transactions; a job that was about to commit one fails, because its output is lost
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Default, ClapArgs)]
pub(crate) struct AppendArgs {
    /// Stream name, as `NAMESPACE/NAME`
    pub stream: String,
    /// Input file in JSON, CSV, Parquet or Avro, as a query reads it; default: `-`, standard input
    #[arg(value_hint = ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// JSON field to use as the record key, which determines the partition
    #[arg(short, long, value_name = "FIELD")]
    pub key: Option<String>,
    /// Create the stream with this many partitions if it does not exist
    #[arg(short, long, value_name = "PARTITIONS")]
    pub create: Option<u32>,
    /// Append lines unchanged, without checking that they are JSON objects; empty lines are skipped
    #[arg(long, conflicts_with = "key")]
    pub raw: bool,
    /// Set an option of the file, such as `format=csv` or `csv.charset=windows-1252`; may be repeated
    #[arg(short, long = "option", value_name = "KEY=VALUE", conflicts_with_all = ["raw", "follow"])]
    pub options: Vec<String>,
    /// Skip and report lines that are not JSON objects or lack the key field
    #[arg(long)]
    pub skip_malformed: bool,
    /// Producer name for exactly-once appends: an interrupted command resumes where it stopped when it is run again
    #[arg(long, value_name = "NAME")]
    pub producer: Option<String>,
    /// With --producer: keep appending new lines of the file, even after it is rotated
    #[arg(short, long, requires_all = ["producer", "file"])]
    pub follow: bool,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ReadArgs {
    /// Stream name, as `NAMESPACE/NAME`
    pub stream: String,
    /// Read only this partition
    #[arg(short, long)]
    pub partition: Option<u32>,
    /// Start at this offset, or at the oldest retained record if that is later
    #[arg(long, default_value_t = 0)]
    pub from: u64,
    /// Maximum number of records to print
    #[arg(short = 'n', long)]
    pub limit: Option<u64>,
    /// Wait for new records after the last one
    #[arg(short, long)]
    pub follow: bool,
    /// `committed` skips aborted records and waits for open transactions to end; `uncommitted` shows all records
    #[arg(long, value_name = "ISOLATION", default_value_t)]
    pub isolation: weir_types::store::Isolation,
    /// Print the partition and offset before each record
    #[arg(short, long)]
    pub verbose: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List reader groups
    #[command(after_help = examples(&["weir group list"]))]
    List,
    /// Show a reader group's members, positions and checkpoints
    #[command(after_help = examples(&["weir group describe billing"]))]
    Describe {
        /// Name of the reader group
        group: String,
    },
    /// Delete a reader group, for example one left by a job of a lost cluster
    #[command(after_help = examples(&["weir group delete billing"]))]
    Delete {
        /// Name of the reader group
        group: String,
        /// Delete the group even if it belongs to a job or has readers
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, ClapArgs)]
#[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
pub(crate) struct AlterArgs {
    /// Stream name, as `NAMESPACE/NAME`
    pub(crate) stream: String,
    /// Delete old records when a partition exceeds this size, for example `1GiB`
    #[arg(long, value_name = "SIZE", group = "settings")]
    pub(crate) retention_bytes: Option<weir_service::units::ByteSize>,
    /// Delete records older than this, for example `7d`
    #[arg(long, value_name = "DURATION", group = "settings")]
    pub(crate) retention_time: Option<weir_service::units::TimeSpan>,
    /// Remove the limits on size and age that are not given
    #[arg(long, group = "settings")]
    pub(crate) no_limits: bool,
    /// Keep the newest record of each key, and apply the limits only to the records that it replaces
    #[arg(long, group = "settings")]
    pub(crate) compact: bool,
    /// Stop compacting, so that the limits delete all old records
    #[arg(long, group = "settings", conflicts_with = "compact")]
    pub(crate) no_compact: bool,
}
