//! The command-line arguments of `weir`. Commands that Flink also has use Flink's names and flags.
//!
//! Doc comments on commands and flags are their help text, from which `docs/operations/commands.md` is generated.

pub(crate) mod access;
pub(crate) mod apply;
pub(crate) mod inside;
pub(crate) mod policy;
pub(crate) mod quota;
#[cfg(test)]
mod reference;
pub(crate) mod resume;
pub(crate) mod resync;
pub(crate) mod snapshots;
pub(crate) mod sql;
mod stream;
pub(crate) mod update;

use std::path::PathBuf;

use access::{AuditArgs, TokenCommand};
use clap::{Args as ClapArgs, Parser, Subcommand, ValueHint};
use clap_complete::Shell;

use policy::PolicyCommand;
use quota::QuotaCommand;
use snapshots::{AnnotationArgs, SnapshotsCommand};
use sql::SqlArgs;
pub(crate) use stream::{AppendArgs, GroupCommand, ReadArgs, StreamCommand, TransactionCommand};

use crate::identity::{NamespaceArgs, OwnerArgs, ScopeArgs};

/// Run SQL jobs on event streams, and manage their checkpoints and savepoints
#[derive(Debug, Parser)]
#[command(name = "weir", version, arg_required_else_help = true, max_term_width = 100)]
#[command(after_help = examples(&["weir quickstart", "weir cluster start", "weir sql", "weir run -d clicks.sql"]))]
pub(crate) struct Args {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Formats the examples that end a command's help. Every command needs at least one.
fn examples(lines: &[&str]) -> String {
    format!("Examples:\n  {}", lines.join("\n  "))
}

/// The help heading of the global options, which are listed after a command's own options.
const GLOBAL: &str = "Global options";

/// The options that every command accepts.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct Global {
    /// JobManager address, or several separated by commas; default: that of the local cluster in --dir, else
    /// 127.0.0.1:6123
    #[arg(short = 'm', long, help_heading = GLOBAL, global = true, env = "WEIR_JOBMANAGER", value_name = "HOST:PORT")]
    pub jobmanager: Option<String>,
    /// Stream store address; default: that of the local cluster in --dir, else 127.0.0.1:6124
    #[arg(long, help_heading = GLOBAL, global = true, env = "WEIR_STORE", value_name = "HOST:PORT")]
    pub store: Option<String>,
    /// CA certificate for TLS; default: that of the local cluster in --dir, when connecting to that cluster
    #[arg(long, help_heading = GLOBAL, global = true, env = "WEIR_CA", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub ca: Option<PathBuf>,
    /// Directory that holds the data and logs of a local cluster
    #[arg(long, help_heading = GLOBAL, global = true, env = "WEIR_DIR", default_value = "weir-cluster", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub dir: PathBuf,
    /// Configuration file with the default owner and namespace; default: weir/config.toml in $XDG_CONFIG_HOME or
    /// ~/.config
    #[arg(long, help_heading = GLOBAL, global = true, env = "WEIR_CONFIG", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// File that contains your access token and that only you can read. Precedence: WEIR_TOKEN, this file, `weir login`
    #[arg(long, help_heading = GLOBAL, global = true, env = "WEIR_TOKEN_FILE", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub token_file: Option<PathBuf>,
    /// Print machine-readable JSON instead of tables
    #[arg(long, help_heading = GLOBAL, global = true)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start and stop a local cluster, or show a cluster's status and members
    #[command(after_help = examples(&["weir cluster start", "weir cluster status"]))]
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Open the SQL shell, or run statements with -e or -f
    #[command(after_help = examples(&[
        "weir sql",
        "weir sql -e 'SELECT * FROM clicks LIMIT 10'",
        "weir sql -f report.sql --format csv",
    ]))]
    Sql(SqlArgs),
    /// Submit a SQL script as a job, and follow the job until it ends
    #[command(after_help = examples(&["weir run -d -p 4 clicks.sql", "weir run -s sp-1422dc62-2 --plan clicks.sql"]))]
    Run(RunArgs),
    /// Submit, update and resume jobs, and set quotas and policies, so that a namespace matches a directory
    #[command(after_help = examples(&["weir apply jobs --plan", "weir apply jobs --namespace shop --prune"]))]
    Apply(apply::ApplyArgs),
    /// Run a script on fixture files, without a cluster, and compare its sinks with expected rows
    #[command(after_help = examples(&["weir test clicks.sql", "weir test clicks.sql tests/late-rows --update"]))]
    Test(TestArgs),
    /// Show the execution plan of a script without running it
    #[command(after_help = examples(&["weir explain -p 4 clicks.sql"]))]
    #[command(alias = "info")]
    Explain {
        /// SQL script, or `-` for standard input
        script: PathBuf,
        #[command(flatten)]
        plan: PlanArgs,
    },
    /// List jobs
    #[command(after_help = examples(&["weir list --all"]))]
    List {
        /// List only running and restarting jobs
        #[arg(short, long)]
        running: bool,
        /// List only scheduled jobs, which are accepted but not yet running
        #[arg(short, long)]
        scheduled: bool,
        /// Include jobs that have ended
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Inspect a job, or import the jobs of a lost cluster
    #[command(after_help = examples(&["weir job show clicks"]))]
    #[command(subcommand)]
    Job(JobCommand),
    /// Take a savepoint of a running job, or delete a savepoint with -d
    #[command(after_help = examples(&[
        "weir savepoint clicks --name before-upgrade",
        "weir savepoint -d sp-1422dc62-1",
    ]))]
    Savepoint {
        /// Job name, id, or id prefix of at least 8 digits
        #[arg(required_unless_present = "dispose")]
        job: Option<String>,
        /// Parent directory of the savepoint; default: the cluster's savepoint directory
        #[arg(value_hint = ValueHint::DirPath)]
        directory: Option<PathBuf>,
        /// Delete the savepoint with this id or path
        #[arg(short = 'd', long, value_name = "PATH", conflicts_with_all = ["job", "directory"])]
        dispose: Option<String>,
        /// With -d: delete the savepoint even if it is pinned or is its job's last usable snapshot
        #[arg(long, requires = "dispose")]
        force: bool,
        #[command(flatten)]
        annotations: AnnotationArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Take a checkpoint of a running job now
    #[command(after_help = examples(&["weir checkpoint clicks"]))]
    Checkpoint {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Take a savepoint and stop the job
    #[command(after_help = examples(&["weir stop clicks", "weir stop --drain clicks"]))]
    Stop {
        /// Parent directory of the savepoint; default: the cluster's savepoint directory
        #[arg(short = 'p', long, value_name = "DIR", value_hint = ValueHint::DirPath)]
        savepoint_path: Option<PathBuf>,
        /// Send the maximum watermark first, so that every open window fires
        #[arg(short = 'd', long)]
        drain: bool,
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change a job's parallelism by restarting it from a new checkpoint
    #[command(after_help = examples(&["weir rescale clicks -p 4"]))]
    Rescale {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        /// New parallelism
        #[arg(short, long)]
        parallelism: u32,
        /// Return as soon as the job restarts
        #[arg(short, long)]
        detached: bool,
        /// Idempotency key: repeating the command with the same key rescales the job only once
        #[arg(long, value_name = "ID")]
        request_id: Option<String>,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Replace the script of a running job, and migrate or rebuild its state
    #[command(after_help = examples(&["weir update clicks clicks.sql --plan", "weir update clicks clicks.sql", "weir update clicks --cancel", "weir update clicks --rollback"]))]
    Update(update::UpdateArgs),
    /// Copy a job's CDC tables again, and correct its state and its targets
    #[command(after_help = examples(&["weir resync shop", "weir resync shop orders --plan", "weir resync shop orders --prune"]))]
    Resync(resync::ResyncArgs),
    /// Give the targets of a replicated database the indexes and sequences of its source
    #[command(after_help = examples(&["weir cutover shop --plan", "weir cutover shop"]))]
    Cutover(resync::CutoverArgs),
    /// End a job immediately, even if it is blocked or restarting, and retain its latest checkpoint
    #[command(after_help = examples(&["weir suspend clicks"]))]
    Suspend {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Continue a suspended, failed or stopped job from its newest usable snapshot
    #[command(after_help = examples(&["weir resume clicks", "weir resume clicks fixed.sql"]))]
    Resume(resume::ResumeArgs),
    /// End a job immediately, and delete its checkpoints unless they are pinned or retained on cancellation
    #[command(after_help = examples(&["weir cancel clicks"]))]
    Cancel {
        /// Job name, id, or id prefix of at least 8 digits
        #[arg(required_unless_present = "with_savepoint")]
        job: Option<String>,
        /// Flink's flag for cancelling with a savepoint. Weir's equivalent is `weir stop`.
        #[arg(short = 's', long = "withSavepoint", hide = true, num_args = 0..=1, value_name = "DIR")]
        with_savepoint: Option<Option<String>>,
        /// Do not wait for exactly-once sinks; their transactions may stay open until the JobManager reaches them again
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// List, inspect, annotate and delete checkpoints and savepoints
    #[command(after_help = examples(&["weir snapshots list --job clicks"]))]
    #[command(subcommand)]
    Snapshots(SnapshotsCommand),
    /// Manage policies for savepoint retention and scheduled savepoints
    #[command(after_help = examples(&["weir policy set job:clicks --every 6h --keep-last 4"]))]
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Show and set quotas
    #[command(after_help = examples(&["weir quota show namespace:shop"]))]
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Manage, read and write the streams of the stream store
    #[command(after_help = examples(&["weir stream read demo/clicks -n 10"]))]
    #[command(subcommand)]
    Stream(StreamCommand),
    /// Manage the reader groups of the stream store
    #[command(after_help = examples(&["weir group list"]))]
    #[command(subcommand)]
    Group(GroupCommand),
    /// Save an access token for the cluster; prompts for the token, or reads it from standard input
    #[command(after_help = examples(&["weir login -m weir.example.com:6123 --ca ca.pem"]))]
    Login,
    /// Remove the saved access token for the cluster
    #[command(after_help = examples(&["weir logout"]))]
    Logout,
    /// Show your user name and roles
    #[command(after_help = examples(&["weir whoami"]))]
    Whoami,
    /// Create, list and revoke access tokens
    #[command(after_help = examples(&["weir token create ann --role developer:shop"]))]
    #[command(subcommand)]
    Token(TokenCommand),
    /// Show the audit log of changes and denied requests
    #[command(after_help = examples(&["weir audit --user ann --since 2h"]))]
    Audit(AuditArgs),
    /// Create a CA and node certificates for manually configured servers, or renew the certificates
    #[command(after_help = examples(&["weir certificates certs store jobmanager/1 taskmanager/tm-1"]))]
    Certificates(crate::commands::certificates::CertificatesArgs),
    /// Check that servers are ready; fails unless all of them are
    #[command(after_help = examples(&["weir ready 127.0.0.1:6125 --wait 30s"]))]
    Ready {
        /// HTTP addresses of the servers
        #[arg(required = true, value_name = "HOST:PORT")]
        addresses: Vec<String>,
        /// Maximum time to wait for the servers to become ready
        #[arg(long, value_name = "TIME", default_value = "0s")]
        wait: weir_service::units::TimeSpan,
    },
    /// Run a demo job on a temporary cluster, restore it from a savepoint, and verify its result
    #[command(after_help = examples(&["weir quickstart", "weir quickstart --input events.jsonl.gz --script my.sql"]))]
    Quickstart(QuickstartArgs),
    /// Print a shell completion script
    #[command(after_help = examples(&["weir completions bash"]))]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Start a local cluster with a stream store, JobManagers and TaskManagers
    #[command(after_help = examples(&["weir cluster start", "weir cluster start --taskmanagers 3 --slots 4 --port 0"]))]
    Start(StartArgs),
    /// Stop the local cluster in --dir
    #[command(after_help = examples(&["weir cluster stop"]))]
    Stop,
    /// Show the cluster's processes and slots
    #[command(after_help = examples(&["weir cluster status"]))]
    Status,
    /// List, add and remove JobManagers
    #[command(after_help = examples(&["weir cluster members list"]))]
    #[command(subcommand)]
    Members(MembersCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// List the JobManagers
    #[command(after_help = examples(&["weir cluster members list"]))]
    List,
    /// Add a JobManager that was started with --join
    #[command(after_help = examples(&["weir cluster members add 4=jm4.example.com:6123"]))]
    Add {
        /// Member number and address of the JobManager; the number must never have been used in this cluster
        #[arg(value_name = "N=HOST:PORT")]
        member: String,
    },
    /// Remove a JobManager, after which its process can be stopped
    #[command(after_help = examples(&["weir cluster members remove 2"]))]
    Remove {
        /// Member number of the JobManager
        #[arg(value_name = "N")]
        member: u64,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct StartArgs {
    /// Number of JobManagers: 1, or 3 or 5 for high availability; default: the number already in --dir, else 1
    #[arg(long, value_name = "N", value_parser = group_size)]
    pub jobmanagers: Option<u32>,
    /// Number of TaskManagers
    #[arg(short = 't', long, default_value_t = 2)]
    pub taskmanagers: u32,
    /// Number of slots per TaskManager
    #[arg(long, default_value_t = 2)]
    pub slots: u32,
    /// Port of the JobManager's API; the store and the HTTP endpoints use the next ports. 0 selects free ports
    #[arg(long, default_value_t = 6123, value_parser = clap::value_parser!(u16).range(..=65_532))]
    pub port: u16,
    /// Port for PostgreSQL clients; default: 6132 with the default --port, else a free port
    #[arg(long, value_name = "PORT")]
    pub postgres_port: Option<u16>,
    /// Disable TLS and authentication, which gives every user of this machine full access
    #[arg(long)]
    pub unsecured: bool,
    /// Store checkpoints and savepoints under this directory or bucket URL; default: the previous location, else --dir
    #[arg(long, value_name = "LOCATION")]
    pub snapshots: Option<String>,
    /// Whether the cluster stops when this process exits, even if the process is killed.
    #[arg(skip)]
    pub exit_with_parent: bool,
}

fn group_size(text: &str) -> Result<u32, String> {
    text.parse().ok().filter(|size| [1, 3, 5].contains(size)).ok_or_else(|| "must be 1, 3 or 5".to_owned())
}

#[derive(Debug, ClapArgs)]
pub(crate) struct RunArgs {
    /// SQL script, or `-` for standard input
    pub script: PathBuf,
    /// Return as soon as the job is accepted
    #[arg(short, long)]
    pub detached: bool,
    /// Restore from this savepoint or checkpoint, given by id or directory
    #[arg(short = 's', long, value_name = "SNAPSHOT")]
    pub from_savepoint: Option<String>,
    /// Discard snapshot state that matches no operator of the script
    #[arg(short = 'n', long)]
    pub allow_non_restored_state: bool,
    /// Allow the job to repeat output that is already committed to the same stream or directory, both now and when it
    /// falls back to an older snapshot
    #[arg(long)]
    pub allow_duplicates: bool,
    /// Claim mode: with `claim`, the job owns the snapshot and deletes it once it is superseded; with `no-claim`, the
    /// snapshot is kept. Overrides the script's execution.state-recovery.claim-mode
    #[arg(long, alias = "claimMode", value_name = "claim|no-claim", requires = "from_savepoint")]
    pub claim_mode: Option<String>,
    /// Show what the restore would do without starting the job; fails if the restore would be rejected
    #[arg(long = "plan", requires = "from_savepoint", conflicts_with = "detached")]
    pub only_plan: bool,
    /// Idempotency key: repeating the command with the same key returns the same job
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub plan: PlanArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct TestArgs {
    /// SQL script, or a directory whose scripts have cases
    pub script: PathBuf,
    /// Directories with TABLE.jsonl for each source and TABLE.expected.jsonl for sinks, or with such directories;
    /// default: clicks.test for clicks.sql
    #[arg(value_name = "CASES", value_hint = ValueHint::DirPath)]
    pub cases: Vec<PathBuf>,
    /// Replace the expected rows with the rows that the script writes
    #[arg(long)]
    pub update: bool,
    /// Set a job option, overriding SET in the script; may be repeated
    #[arg(short = 'D', long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

#[derive(Clone, Debug, Default, ClapArgs)]
pub(crate) struct PlanArgs {
    /// Parallelism of the job; overrides SET in the script
    #[arg(short, long)]
    pub parallelism: Option<u32>,
    /// Minimum parallelism at which the job may run when there are too few slots; default: wait for all slots
    #[arg(long, value_name = "N")]
    pub min_parallelism: Option<u32>,
    /// Name of the job; default: the script's pipeline.name, else its file name
    #[arg(long)]
    pub name: Option<String>,
    /// Set a job option, overriding SET in the script; may be repeated
    #[arg(short = 'D', long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct WaitArgs {
    /// Timeout for the snapshot, including time spent queued, for example `90s`
    #[arg(long, value_name = "DURATION")]
    pub timeout: Option<weir_service::units::TimeSpan>,
    /// Idempotency key: repeating the command with the same key returns the same snapshot
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub owner: OwnerArgs,
    #[command(flatten)]
    pub namespace: NamespaceArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Show a job's status, operator chains, subtasks and latest snapshots
    #[command(after_help = examples(&["weir job show clicks"]))]
    Show {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// List the versions of a job's script, newest first
    #[command(after_help = examples(&["weir job history clicks"]))]
    History {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Print a job's latest log events, from the JobManager and the TaskManagers
    #[command(alias = "logs", after_help = examples(&["weir job log clicks"]))]
    Log {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Print a job's script, with its secrets masked
    #[command(after_help = examples(&["weir job script clicks", "weir job script clicks 1"]))]
    Script {
        /// Job name, id, or id prefix of at least 8 digits
        job: String,
        /// The number of an earlier version
        #[arg(value_name = "VERSION")]
        number: Option<u32>,
        #[command(flatten)]
        namespace: NamespaceArgs,
    },
    /// Import the jobs and snapshots of a lost cluster, as suspended jobs
    #[command(after_help = examples(&["weir job import --dry-run", "weir job import s3://bucket/weir"]))]
    Import {
        /// Directories or bucket URLs to search, instead of this cluster's checkpoint and savepoint directories
        #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
        directories: Vec<PathBuf>,
        /// List the jobs, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct QuickstartArgs {
    /// Keep cluster data and logs in this directory instead of a temporary one
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub keep: Option<PathBuf>,
    /// Number of events to generate
    #[arg(long, default_value_t = 200_000, conflicts_with = "input")]
    pub events: u64,
    /// JSON Lines file to load instead of generated events, optionally compressed with gzip or bzip2; requires --script
    #[arg(long, value_name = "FILE", requires = "script", value_hint = ValueHint::FilePath)]
    pub input: Option<PathBuf>,
    /// Script to run on --input; it must read the stream `quickstart/input` and write the stream `quickstart/output`
    #[arg(long, value_name = "FILE", requires = "input", value_hint = ValueHint::FilePath)]
    pub script: Option<PathBuf>,
    /// JSON field of the input that determines the partition
    #[arg(long, value_name = "FIELD", requires = "input")]
    pub key: Option<String>,
}
