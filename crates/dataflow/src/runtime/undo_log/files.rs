//! The files of undo logs, which `docs/internals/state-format.md` specifies.
//!
//! An outage of the snapshot storage is waited out with a warning. It never fails the job.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt8Array};
use arrow::datatypes::UInt8Type;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use weir_operators::element::Batch;
use weir_operators::warnings::SourceWarnings;
use weir_state::open_store;
use weir_state::store::{SHARED_DIRECTORY, SnapshotStore};
use weir_types::backoff::Backoff;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::{BarrierId, JobId};
use weir_types::location::Location;
use weir_types::snapshot::UNDO_FILE;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::reversals::{converted, failed};
use crate::runtime::plan::SubtaskPlan;

/// The number of the empty file with which a subtask reports that it has applied its share of the reversals.
pub(super) const MARKER: u64 = 0;
/// The number of the empty file with which a subtask asks the next attempt to apply all reversals before its replay.
pub(super) const CONFLICT: u64 = u64::MAX;

/// The parts of a file's name. The derived order is the order of the writes to any one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileName {
    /// A hash of [`Operator::undo_log_name`].
    sink: u64,
    pub(super) attempt: u32,
    pub(super) subtask: u32,
    pub(super) number: u64,
    /// The last barrier that had passed the sink.
    pub(super) barrier: BarrierId,
    /// A hash of the properties of the job that assign keys to subtasks.
    pub(super) routing: u64,
}

impl FileName {
    fn parse(name: &str) -> Option<Self> {
        let parts: Vec<&str> = name.strip_prefix(UNDO_FILE)?.split('-').collect();
        let [sink, routing, barrier, attempt, subtask, number] = parts.as_slice() else { return None };
        Some(Self {
            sink: u64::from_str_radix(sink, 16).ok()?,
            routing: u64::from_str_radix(routing, 16).ok()?,
            barrier: BarrierId(barrier.parse().ok()?),
            attempt: attempt.parse().ok()?,
            subtask: subtask.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sink, routing, barrier, attempt, subtask, number } = self;
        write!(f, "{UNDO_FILE}{sink:016x}-{routing:016x}-{}-{attempt}-{subtask}-{number}", barrier.0)
    }
}

/// The undo files of one sink in one job's directory.
#[derive(Clone)]
pub(super) struct UndoDirectory {
    store: Arc<dyn SnapshotStore>,
    sink: u64,
    table: String,
    schema: SchemaRef,
    io: Handle,
    warnings: SourceWarnings,
}

impl UndoDirectory {
    /// Returns the directory of another job.
    pub(super) fn of_job(&self, root: &str, job: &JobId) -> Result<Self> {
        Ok(Self { store: store_of(root, job)?, ..self.clone() })
    }

    /// Returns the sink's files in order.
    pub(super) async fn list(&self) -> Vec<FileName> {
        let names = self.persist(|store| store.list()).await;
        let mut files: Vec<_> = names.iter().filter_map(|name| FileName::parse(name)).collect();
        files.retain(|file| file.sink == self.sink);
        files.sort_unstable();
        files
    }

    /// Reads the reversals of a file. A damaged file is reported, and has none.
    pub(super) async fn read(&self, name: FileName) -> Vec<Batch> {
        let bytes = self.persist(move |store| {
            match store.open(&name.to_string()).and_then(|file| file.read(0, file.len()? as usize)) {
                Err(error) if matches!(error.code, Code::NotFound | Code::Corrupt) => Ok(Vec::new()),
                read => read,
            }
        });
        decode(&bytes.await, &self.schema).unwrap_or_else(|| {
            let problem = Error::new(Code::Corrupt, format!("table {} may have obsolete rows", self.table))
                .with_detail(format!("The undo file {} is damaged.", self.store.describe(&name.to_string())))
                .with_hint(
                    "For a CDC job, run `weir resync JOB --prune`. Otherwise, write the results to a new table.",
                );
            self.warnings.raise(&format!("{} undo damage", self.table), problem);
            Vec::new()
        })
    }

    /// Creates a file durably, and returns the time that this took.
    pub(super) async fn write(self, name: FileName, bytes: Vec<u8>) -> Duration {
        let started = Instant::now();
        self.persist(move |store| store.publish(&name.to_string(), &bytes)).await;
        started.elapsed()
    }

    /// Repeats a blocking call until it succeeds.
    async fn persist<T: Send + 'static>(
        &self,
        call: impl Fn(&dyn SnapshotStore) -> Result<T> + Send + Sync + 'static,
    ) -> T {
        let call = Arc::new(call);
        let key = format!("{} undo log", self.table);
        let mut backoff = Backoff::default();
        loop {
            let call = Arc::clone(&call);
            let store = Arc::clone(&self.store);
            let cause = match self.io.spawn_blocking(move || call(store.as_ref())).await {
                Ok(Ok(result)) => {
                    self.warnings.clear(&key);
                    return result;
                }
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            // The first failure is usually the concurrent removal of the empty directory.
            if backoff.has_failed() {
                let message = format!("the output to table {} waits for the checkpoint directory", self.table);
                let hint = "The sink logs its changes there, so that a restart leaves no obsolete rows.";
                self.warnings.raise(&key, Error::new(Code::Io, message).with_detail(cause).with_hint(hint));
            }
            sleep(backoff.failed()).await;
        }
    }
}

/// The undo files that one subtask writes and deletes.
pub(super) struct UndoFiles {
    pub(super) directory: UndoDirectory,
    /// The name of the last file, with the current barrier.
    last: FileName,
    owned: Vec<FileName>,
}

impl UndoFiles {
    pub(super) fn new(
        plan: &SubtaskPlan,
        operator: &Operator,
        spec: &SinkSpec,
        io: Handle,
        warnings: SourceWarnings,
    ) -> Result<Self> {
        let sink = xxh3_64(operator.undo_log_name().unwrap_or_default().as_bytes());
        let origin = plan.undo_origins.iter().find(|origin| origin.job == plan.id.job);
        let last = FileName {
            sink,
            attempt: plan.id.attempt.0,
            subtask: plan.id.index.0,
            number: MARKER,
            barrier: origin.map_or(BarrierId(0), |origin| origin.barrier),
            routing: routing_hash(&plan.graph),
        };
        let store = store_of(&plan.checkpoint_root, &plan.id.job)?;
        let schema = Arc::clone(&operator.schema);
        let directory = UndoDirectory { store, sink, table: spec.table.clone(), schema, io, warnings };
        Ok(Self { directory, last, owned: Vec::new() })
    }

    /// Returns the name of this subtask's marker. It must be called before the first write.
    pub(super) fn marker(&self) -> FileName {
        self.last
    }

    /// Returns the name of the file that reports a conflict.
    pub(super) fn conflict_marker(&self) -> FileName {
        FileName { number: CONFLICT, ..self.last }
    }

    pub(super) fn count(&self) -> usize {
        self.owned.len()
    }

    /// Takes the responsibility for deleting files.
    pub(super) fn adopt(&mut self, files: impl IntoIterator<Item = FileName>) {
        self.owned.extend(files);
    }

    /// Starts to write the next file. The task returns the time that it took.
    pub(super) fn append(&mut self, reversals: Vec<Batch>) -> Result<tokio::task::JoinHandle<Duration>> {
        let bytes = encode(reversals, &self.directory.schema)?;
        self.last.number += 1;
        self.owned.push(self.last);
        Ok(self.directory.io.spawn(self.directory.clone().write(self.last, bytes)))
    }

    pub(super) fn on_barrier(&mut self, barrier: BarrierId) {
        self.last.barrier = barrier;
    }

    /// Deletes the files that precede a completed checkpoint.
    pub(super) fn delete_before(&mut self, barrier: BarrierId) {
        let obsolete = self.owned.extract_if(.., |file| file.barrier < barrier);
        let names: Vec<String> = obsolete.map(|file| file.to_string()).collect();
        if names.is_empty() {
            return;
        }
        let store = Arc::clone(&self.directory.store);
        self.directory.io.spawn_blocking(move || {
            // The next attempt, or the JobManager at the end of the job, deletes the files that remain.
            if let Err(error) = store.delete_all(&names) {
                tracing::warn!(%error, "could not delete the obsolete files of an undo log");
            }
        });
    }
}

fn store_of(root: &str, job: &JobId) -> Result<Arc<dyn SnapshotStore>> {
    Ok(open_store(&Location::parse(root)?.join(job.as_str()).join(SHARED_DIRECTORY).to_string())?.into())
}

/// Any edit of the query can send a key to another subtask, even if it leaves the operators and their edges in place.
fn routing_hash(graph: &JobGraph) -> u64 {
    // A source's description grows with its splits, and a sink's follows its credentials.
    let computes = |spec: &&OperatorSpec| !matches!(spec, OperatorSpec::Source(_) | OperatorSpec::Sink(_));
    let operators: Vec<_> =
        graph.operators.iter().map(|operator| (&operator.uid, Some(&operator.spec).filter(computes))).collect();
    xxh3_64(format!("{operators:?} {:?} {:?}", graph.edges, graph.chain_of_each()).as_bytes())
}

fn encode(reversals: Vec<Batch>, schema: &SchemaRef) -> Result<Vec<u8>> {
    // A delete from another version of the job can lack values.
    let mut fields: Vec<_> =
        schema.fields().iter().map(|field| Arc::new(Field::clone(field).with_nullable(true))).collect();
    fields.push(Arc::new(Field::new("op", DataType::UInt8, false)));
    let stored = Arc::new(Schema::new(fields));
    let mut writer = StreamWriter::try_new(Vec::new(), &stored).map_err(failed)?;
    for batch in reversals {
        let Batch { rows, ops } = batch.compact()?;
        let ops = ops.ok_or_else(|| Error::internal("reversals have no change kinds"))?;
        let mut columns = rows.columns().to_vec();
        columns.push(Arc::new(UInt8Array::new(ops, None)) as ArrayRef);
        writer.write(&RecordBatch::try_new(Arc::clone(&stored), columns).map_err(failed)?).map_err(failed)?;
    }
    let mut bytes = writer.into_inner().map_err(failed)?;
    let checksum = xxh3_64(&bytes);
    bytes.extend(checksum.to_le_bytes());
    Ok(bytes)
}

fn decode(bytes: &[u8], schema: &SchemaRef) -> Option<Vec<Batch>> {
    let (stream, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(stream) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let batches = StreamReader::try_new(stream, None).ok()?.map(|stored| {
        let mut rows = stored.ok()?;
        let ops = rows.remove_column(rows.num_columns().checked_sub(1)?);
        converted(&Batch { rows, ops: Some(ops.as_primitive_opt::<UInt8Type>()?.values().clone()) }, schema).ok()
    });
    batches.collect()
}

#[cfg(test)]
mod tests {
    use arrow::array::StringViewArray;

    use super::*;

    #[test]
    fn a_file_is_read_whole_or_not_at_all() {
        let keys: ArrayRef = Arc::new(StringViewArray::from(vec!["a", "a key that is stored out of line"]));
        let rows = RecordBatch::try_from_iter([("k", keys)]).unwrap();
        let bytes = encode(vec![Batch { rows: rows.clone(), ops: Some(vec![3, 0].into()) }], &rows.schema()).unwrap();
        let read = decode(&bytes, &rows.schema()).unwrap();
        assert_eq!((&read[0].rows, read[0].ops.as_deref()), (&rows, Some(&[3, 0][..])));
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 4;
            assert!(decode(&flipped, &rows.schema()).is_none() && decode(&bytes[..place], &rows.schema()).is_none());
        }
    }

    #[test]
    fn a_name_is_parsed_as_it_was_written() {
        let name = FileName { sink: 1, attempt: 2, subtask: 3, number: 4, barrier: BarrierId(5), routing: u64::MAX };
        assert_eq!(name.to_string(), "undo-0000000000000001-ffffffffffffffff-5-2-3-4");
        assert_eq!(FileName::parse(&name.to_string()), Some(name));
        assert_eq!(FileName::parse(&format!(".{name}.7.tmp")), None);
    }
}
