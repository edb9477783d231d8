//! The child process that reads a snapshot. It receives one [`Task`] on standard input, and writes the result to
//! standard output or an error, as JSON, to standard error.

use std::io::{self, BufWriter, Write};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use weir_inspect::query::{self, Queries};
use weir_inspect::summary::{self, Depth};
use weir_inspect::{Snapshot, diff, export, names};
use weir_storage::StorageConfig;
use weir_types::{Code, Error, Result};

use super::worker_error;
use crate::http::events::{Completion, Event};
use crate::http::reply::{Page, decode, json_line};
use crate::http::rows::{EVENT_ROWS_MAX, RowEncoding};

const MEMORY_BYTES_MAX: u64 = 1 << 30;
/// The maximum total size of a query's temporary files.
const SPILL_BYTES_MAX: u64 = 1 << 30;
const NICENESS: i32 = 5;

/// The input of a worker.
#[derive(Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) storage: StorageConfig,
    pub(super) snapshot: SnapshotLocation,
    pub(super) action: Action,
}

/// A snapshot of the catalogue that the caller may read.
#[derive(Serialize, Deserialize)]
pub(in crate::http) struct SnapshotLocation {
    pub(in crate::http) id: String,
    pub(in crate::http) directory: String,
}

/// An operation on the contents of a snapshot.
#[derive(Serialize, Deserialize)]
pub(in crate::http) enum Action {
    Summarise { ranges: Option<u32>, heaviest: u8 },
    Diff { to: SnapshotLocation },
    ListTables,
    Export { table: String, format: ExportFormat },
    Query { sql: String, others: Vec<(String, SnapshotLocation)>, encoding: RowEncoding, max_rows: Option<usize> },
}

/// The format of an exported table.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(in crate::http) enum ExportFormat {
    Csv,
    Jsonl,
    Parquet,
}

/// Runs the worker process.
///
/// # Errors
/// `IO` if the worker cannot limit its resources or communicate with the JobManager.
pub(crate) fn run() -> Result<()> {
    for (resource, wanted) in [(Resource::Data, MEMORY_BYTES_MAX), (Resource::Core, 0)] {
        let limit = Some(getrlimit(resource).current.map_or(wanted, |current| current.min(wanted)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit }).map_err(|error| worker_error(error.into()))?;
    }
    // If the machine runs out of memory first, the kernel should kill this process and not the JobManager.
    let _best_effort = std::fs::write("/proc/self/oom_score_adj", "1000");
    weir_service::runtime::yield_cores(NICENESS);
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(worker_error)?;
    let exit_with_parent = || {
        let _closed = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1);
    };
    std::thread::Builder::new().spawn::<_, ()>(exit_with_parent).map_err(worker_error)?;
    match execute(decode(&line)?) {
        Ok(()) => Ok(()),
        Err(error) => {
            // The conversion to a status shortens an error that quotes a long query.
            let error = weir_proto::from_status(&weir_proto::to_status(&error));
            io::stderr().write_all(&json_line(&error)?).map_err(worker_error)
        }
    }
}

fn execute(task: Task) -> Result<()> {
    weir_storage::configure(&task.storage);
    let snapshot = task.snapshot.open()?;
    match task.action {
        Action::Summarise { ranges, heaviest } => {
            write(&json_line(&summary::summarise(&snapshot, Depth { ranges, heaviest: heaviest.into() })?)?)
        }
        Action::Diff { to } => write(&json_line(&diff::diff(&snapshot, &to.open()?)?)?),
        Action::ListTables => write(&json_line(&Page::from(query::tables(&snapshot)?))?),
        Action::Export { table, format } => {
            let format = match format {
                ExportFormat::Csv => export::Format::Csv,
                ExportFormat::Jsonl => export::Format::Jsonl,
                ExportFormat::Parquet => export::Format::Parquet,
            };
            let table = names::state_table(&snapshot, &table)?;
            let (mut out, _rows) = export::write_table(&table, format, BufWriter::new(io::stdout()))?;
            out.flush().map_err(worker_error)
        }
        Action::Query { sql, others, encoding, max_rows } => {
            let others: Vec<(String, Snapshot)> =
                others.into_iter().map(|(name, other)| Ok((name, other.open()?))).collect::<Result<_>>()?;
            let snapshots = std::iter::once(&snapshot).chain(others.iter().map(|(_, other)| other));
            let warnings: Vec<String> = snapshots.filter_map(Snapshot::in_flight_warning).collect();
            let queries =
                Queries::new(snapshot, others, query::MEMORY_BYTES_DEFAULT)?.with_spill_limit(SPILL_BYTES_MAX);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(worker_error)?;
            runtime.block_on(run_query(&queries, &sql, encoding, max_rows.unwrap_or(usize::MAX), warnings))
        }
    }
}

async fn run_query(
    queries: &Queries,
    sql: &str,
    encoding: RowEncoding,
    mut rows_left: usize,
    warnings: Vec<String>,
) -> Result<()> {
    let mut rows = Box::pin(queries.run(sql)).await?;
    write(&encoding.header(rows.schema())?)?;
    let mut truncated = false;
    while !truncated && let Some(batch) = rows.next().await? {
        let count = batch.num_rows().min(rows_left);
        for start in (0..count).step_by(EVENT_ROWS_MAX) {
            write(&encoding.rows(&batch.slice(start, EVENT_ROWS_MAX.min(count - start)), &[])?)?;
        }
        rows_left -= count;
        truncated = count < batch.num_rows();
    }
    write(&json_line(&Event::Done(Completion { warnings, truncated, ..Completion::default() }))?)
}

impl SnapshotLocation {
    /// Opens the snapshot, unless its directory was replaced with another snapshot or a link to one.
    fn open(&self) -> Result<Snapshot> {
        let snapshot = Snapshot::open(&self.directory)?;
        if snapshot.manifest().snapshot.as_str() != self.id {
            return Err(Error::new(Code::Corrupt, format!("the directory of {} contains another snapshot", self.id)));
        }
        Ok(snapshot)
    }
}

fn write(lines: &[u8]) -> Result<()> {
    io::stdout().write_all(lines).map_err(worker_error)
}
