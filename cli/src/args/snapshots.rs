//! The arguments of `weir snapshots`, and the annotations of a new savepoint.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand, ValueEnum, ValueHint};
use weir_service::units::TimeSpan;

use super::examples;
use super::inside::{ExportArgs, InspectArgs, QueryArgs};
use crate::identity::{NamespaceArgs, OwnerArgs, ScopeArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotsCommand {
    /// List checkpoints and savepoints, including failed and rejected ones
    #[command(after_help = examples(&[
        "weir snapshots list --job clicks --savepoints",
        "weir snapshots list --sort bytes -n 10",
    ]))]
    List(ListArgs),
    /// List the PostgreSQL replication slots that jobs and snapshots use
    #[command(after_help = examples(&["weir snapshots slots"]))]
    Slots(ScopeArgs),
    /// Cancel a queued or running snapshot or import, and delete its files
    ///
    /// The job keeps running. An import that has no id yet is identified by its source directory.
    #[command(after_help = examples(&["weir snapshots cancel sp-1422dc62-3"]))]
    Cancel(SnapshotArgs),
    /// Show the details of a snapshot
    #[command(after_help = examples(&["weir snapshots show before-upgrade"]))]
    Show {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// Print only the SQL script that the job had when it took the snapshot
        #[arg(long)]
        query: bool,
    },
    /// Set or remove a snapshot's labels
    #[command(after_help = examples(&["weir snapshots label sp-1422dc62-1 release=2.4 draft-"]))]
    Label {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// `KEY=VALUE` sets a label, `KEY-` removes it
        #[arg(required = true, value_name = "KEY=VALUE|KEY-")]
        changes: Vec<String>,
    },
    /// Set a snapshot's note
    #[command(after_help = examples(&["weir snapshots note sp-1422dc62-1 'Taken before the schema change'"]))]
    Note {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// New note; an empty string removes the note
        text: String,
    },
    /// Rename a snapshot
    #[command(after_help = examples(&["weir snapshots rename sp-1422dc62-1 before-upgrade"]))]
    Rename {
        #[command(flatten)]
        snapshot: SnapshotArgs,
        /// New name; an empty string removes the name
        name: String,
    },
    /// Pin a snapshot, which protects it from automatic deletion
    #[command(after_help = examples(&["weir snapshots pin before-upgrade"]))]
    Pin(SnapshotArgs),
    /// Unpin a snapshot
    #[command(after_help = examples(&["weir snapshots unpin before-upgrade"]))]
    Unpin(SnapshotArgs),
    /// Explain a snapshot's outcome with a timeline of events from all nodes
    ///
    /// A deleted snapshot can still be explained by its id.
    #[command(after_help = examples(&["weir snapshots explain sp-1422dc62-1"]))]
    Explain(SnapshotArgs),
    /// Copy another cluster's savepoint into this cluster
    #[command(after_help = examples(&["weir snapshots import /backup/savepoint-1422dc62-1 --name migrated"]))]
    Import(ImportArgs),
    /// Delete snapshots and their files
    #[command(after_help = examples(&["weir snapshots delete sp-1422dc62-1 sp-1422dc62-2", "weir snapshots delete --job clicks --dry-run"]))]
    Delete(DeleteArgs),
    /// Remove the files of failed snapshots, orphaned files and stale stream pins
    #[command(after_help = examples(&["weir snapshots gc --dry-run"]))]
    Gc {
        /// Show what would be removed, without removing it
        #[arg(long)]
        dry_run: bool,
        /// Skip directories that were modified within this duration; default: 10min
        #[arg(long, value_name = "DURATION")]
        older_than: Option<TimeSpan>,
    },
    /// Summarise a snapshot's operators, tables, rows, skew, watermarks and source positions
    #[command(after_help = examples(&["weir snapshots inspect before-upgrade"]))]
    Inspect(InspectArgs),
    /// Query a snapshot's state with SQL, by reading its files directly
    #[command(after_help = examples(&[
        "weir snapshots query before-upgrade --tables",
        "weir snapshots query before-upgrade 'SELECT * FROM groups LIMIT 10'",
    ]))]
    Query(QueryArgs),
    /// Compare the state tables and source positions of two snapshots
    #[command(after_help = examples(&["weir snapshots diff sp-1422dc62-1 sp-1422dc62-2"]))]
    Diff {
        /// Id, name or directory of the earlier snapshot
        from: String,
        /// Id, name or directory of the later snapshot
        to: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Export a snapshot's state tables as CSV, JSON Lines or Parquet
    #[command(after_help = examples(&["weir snapshots export before-upgrade -t groups -f parquet -o groups.parquet"]))]
    Export(ExportArgs),
    /// Verify a snapshot's files against the checksums in its manifest
    ///
    /// A directory is verified locally, without a cluster. A snapshot given by id or name is verified by the
    /// JobManager, which records the outcome in the catalogue.
    #[command(after_help = examples(&["weir snapshots verify before-upgrade"]))]
    Verify(SnapshotArgs),
}

/// The arguments that select a snapshot.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct SnapshotArgs {
    /// Snapshot id, name or directory
    pub snapshot: String,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ImportArgs {
    /// Directory of the savepoint on the JobManager's file system; it is not modified
    #[arg(value_hint = ValueHint::DirPath)]
    pub path: PathBuf,
    /// Name of the savepoint
    #[arg(long)]
    pub name: Option<String>,
    /// Free-form note about the savepoint
    #[arg(long)]
    pub note: Option<String>,
    /// Label for filtering and retention policies; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// Pin the savepoint, which protects it from automatic deletion
    #[arg(long)]
    pub pin: bool,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
    /// Timeout for the import, including time spent reading and queued; default: 1h
    #[arg(long, value_name = "DURATION")]
    pub timeout: Option<TimeSpan>,
    /// Idempotency key: repeating the command with the same key returns the same savepoint
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct DeleteArgs {
    /// Snapshot ids, names or directories
    #[arg(required_unless_present = "job", value_name = "SNAPSHOT")]
    pub snapshots: Vec<String>,
    /// Delete all snapshots of this job; a name selects every job that has had it
    #[arg(long, conflicts_with = "snapshots", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub job: Option<String>,
    /// Show what would be deleted and what would be kept, without deleting anything
    #[arg(long)]
    pub dry_run: bool,
    /// Delete a snapshot even if it is pinned or is its job's last usable one
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ListArgs {
    /// List only this job's snapshots; give its name, id, or id prefix of at least 8 digits
    #[arg(long)]
    pub job: Option<String>,
    /// List only savepoints
    #[arg(long, conflicts_with = "checkpoints")]
    pub savepoints: bool,
    /// List only checkpoints
    #[arg(long)]
    pub checkpoints: bool,
    /// List only snapshots in this state: queued, in-progress, committing, completed, output-lost, damaged,
    /// input-lost, unrestorable, failed or deleting; may be repeated
    #[arg(long, value_name = "STATE")]
    pub state: Vec<String>,
    /// List only failed and rejected snapshots
    #[arg(long, conflicts_with = "state")]
    pub failed: bool,
    /// List only this owner's snapshots
    #[arg(long)]
    pub owner: Option<String>,
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// List only snapshots with this label; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// List only snapshots triggered since this UTC time, or within this duration
    #[arg(long, value_name = "TIME|DURATION")]
    pub since: Option<String>,
    /// List only snapshots triggered before this UTC time, or more than this duration ago
    #[arg(long, value_name = "TIME|DURATION")]
    pub until: Option<String>,
    /// Sort in ascending order of this column
    #[arg(long, value_enum, default_value = "time")]
    pub sort: Sort,
    /// Sort in descending order
    #[arg(long)]
    pub reverse: bool,
    /// Show only the last N in the sort order, such as the latest or the largest
    #[arg(short = 'n', long)]
    pub limit: Option<u32>,
    /// List the snapshots that users and policies have deleted
    #[arg(long, conflicts_with_all = ["savepoints", "checkpoints", "state", "failed", "owner", "label", "since", "until", "sort", "reverse", "limit"])]
    pub deleted: bool,
}

/// The sort key of a snapshot list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    Time,
    Bytes,
    Exclusive,
    Duration,
    Rows,
    Job,
    Name,
}

/// The annotations of a new savepoint, and whether it may evict older ones.
#[derive(Clone, Debug, Default, ClapArgs)]
pub(crate) struct AnnotationArgs {
    /// Name of the savepoint
    #[arg(long)]
    pub name: Option<String>,
    /// Free-form note about the savepoint
    #[arg(long)]
    pub note: Option<String>,
    /// Label for filtering and retention policies; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// Pin the savepoint, which protects it from automatic deletion
    #[arg(long)]
    pub pin: bool,
    /// If a quota would reject the savepoint, make room by deleting the oldest savepoints that are not needed
    #[arg(long)]
    pub evict_oldest: bool,
}
