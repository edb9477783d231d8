//! Computes the current results of an operator from its state in a snapshot, a few keys at a time and in order of key hash.
//!
//! An aggregate reports its groups. Other operators store input rows, which a new instance processes again. State with a TTL
//! is taken as it was when the snapshot completed.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::{concat_batches, filter_record_batch, sort_to_indices, take_record_batch};
use arrow::datatypes::Int64Type;
use arrow_schema::SchemaRef;
use tokio::task::JoinHandle;
use weir_operators::aggregate::summary::Summarizer;
use weir_operators::calc::Calc;
use weir_operators::clock::{Clock, stored_ttl_time_ms};
use weir_operators::dead_letters::ErrorHandler;
use weir_operators::element::{Batch, RowOp};
use weir_operators::group::GroupAggregate;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_operators::ttl::StateTtl;
use weir_operators::unnest::Unnest;
use weir_operators::warnings::SourceWarnings;
use weir_state::expiry::Expiry;
use weir_state::memory::uncounted;
use weir_state::schema::NUMBER;
use weir_state::store::check_roots;
use weir_state::{ExpiredRows, Horizon, RestoredRows, StateReader, columns, open_store};
use weir_types::graph::{self, JobGraph, OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::key_range::KeyRange;
use weir_types::update::{PathGraph, ResultPath};
use weir_types::{Error, Result};

use super::difference::{UpdateForm, difference};
use super::failed;
use crate::runtime::exchange::BatchLimits;
use crate::runtime::migration::StateConverter;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::spill::StoredState;
use crate::runtime::subtask::{keyed_maker, summarizers_of_input, summarizers_of_output};

type PendingRead = JoinHandle<Result<Option<(RestoredRows, StateReader)>>>;

/// Reads the results of one path.
pub(super) struct ResultScan {
    plan: SubtaskPlan,
    path: ResultPath,
    stored: Arc<StoredState>,
    converter: Option<StateConverter>,
    /// The origin's lists that its consumers receive as summaries.
    summarizers: Vec<Summarizer>,
    /// The stateless operators, with their output schemas.
    steps: Vec<(Box<dyn Operator>, SchemaRef)>,
    /// The read of the next stored rows.
    reading: Option<PendingRead>,
    /// The key hash through which all results have been returned.
    pub(super) complete_through: Option<u64>,
}

/// Returns the graph that contains the operators of a path.
pub(super) fn graph_of<'p>(plan: &'p SubtaskPlan, path: &ResultPath) -> &'p JobGraph {
    let other = plan.handover.as_ref().and_then(|handover| match path.graph {
        PathGraph::Current => None,
        PathGraph::Previous => Some(&handover.previous),
        PathGraph::Abandoned => handover.abandoned.as_ref(),
    });
    other.unwrap_or(&plan.graph)
}

fn operator(graph: &JobGraph, id: OperatorId) -> Result<&graph::Operator> {
    graph.operator(id).ok_or_else(|| Error::internal(format!("operator {id} is not in the graph")))
}

fn input_schema(graph: &JobGraph, id: OperatorId, input: usize) -> Result<&SchemaRef> {
    graph.input_schema(id, input).ok_or_else(|| Error::internal("the operator has no input schema"))
}

impl ResultScan {
    /// Creates a scan. The rows that an error mode skips are counted in `warnings`.
    pub(super) fn new(
        plan: &SubtaskPlan,
        path: &ResultPath,
        range: KeyRange,
        warnings: Option<&SourceWarnings>,
    ) -> Result<Self> {
        let graph = graph_of(plan, path);
        let origin = operator(graph, path.origin)?;
        let restore = plan.restore.as_ref().ok_or_else(|| Error::internal("a handover has no snapshot"))?;
        let own = path.graph.state_uid(origin.uid.as_deref().unwrap_or_default());
        let migration = restore.migrations.get(&own);
        let uid = migration.and_then(|migration| migration.from.clone()).unwrap_or(own);
        let mut parts: Vec<_> = restore.operators.iter().filter(|part| part.uid == uid).cloned().collect();
        if migration.is_some_and(|migration| migration.from.is_none()) {
            parts.clear();
        }
        let converter = StateConverter::new(graph, origin, migration, &parts);
        if let Some(converter) = &converter {
            converter.select_files(&mut parts);
        }
        let mut steps = Vec::new();
        for id in &path.steps {
            let stateless @ graph::Operator { spec, schema, name, .. } = operator(graph, *id)?;
            let step: Box<dyn Operator> = match spec {
                OperatorSpec::Calc(calc) => {
                    // A row on which the abandoned version fails has never reached its table.
                    let errors = match path.graph {
                        PathGraph::Abandoned => Some(ErrorHandler::ignoring(graph, stateless)),
                        PathGraph::Current | PathGraph::Previous => {
                            let warnings = warnings.cloned().unwrap_or_default();
                            ErrorHandler::of(graph, stateless, &warnings).map(ErrorHandler::only_skipping)
                        }
                    };
                    let input = input_schema(graph, *id, 0)?;
                    let input = Summarizer::schema_with(&summarizers_of_input(graph, stateless), input);
                    Box::new(Calc::from_spec(calc, &input, schema)?.handling_errors(errors))
                }
                OperatorSpec::Unnest(unnest) => {
                    let errors = ErrorHandler::of(graph, stateless, &SourceWarnings::default());
                    Box::new(
                        Unnest::new(unnest.clone(), Arc::clone(schema), BatchLimits::default().rows)
                            .handling_errors(errors),
                    )
                }
                _ => return Err(Error::internal(format!("{name} cannot be applied to stored results"))),
            };
            steps.push((step, Arc::clone(schema)));
        }
        let stored = Arc::new(StoredState { directory: restore.directory_of(&uid).to_owned(), uid, parts, range });
        Ok(Self {
            plan: plan.clone(),
            path: path.clone(),
            stored,
            converter,
            summarizers: summarizers_of_output(graph, origin),
            steps,
            reading: None,
            complete_through: None,
        })
    }

    /// Returns the number of state rows that the scan reads.
    pub(super) fn stored_rows(&self) -> u64 {
        self.stored.rows()
    }

    /// Returns the results of the next keys, which may be empty, or `None` at the end. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>> {
        if self.complete_through == Some(u64::MAX) {
            return Ok(None);
        }
        // Let the other subtasks of the slot run.
        tokio::task::yield_now().await;
        let mut chunk = Vec::new();
        self.complete_through = loop {
            let reading = self.reading.take().unwrap_or_else(|| self.read(None));
            let read = reading.await.map_err(|_| Error::internal("reading the snapshot was interrupted"))?;
            let Some((mut rows, reader)) = read.map_err(|error| self.stored.blame(error))? else {
                break Some(u64::MAX);
            };
            self.reading = Some(self.read(Some(reader)));
            let completes = rows.completes;
            if let Some(converter) = &self.converter {
                rows = converter.convert(rows)?;
            }
            if rows.rows.num_rows() > 0 {
                chunk.push(rows);
            }
            if completes.is_some() {
                break completes;
            }
        };
        let mut rows = self.results(chunk)?;
        for (step, schema) in &mut self.steps {
            let mut out = Outputs::default();
            out.process(step.as_mut(), 0, rows)?;
            rows = out.net(schema)?;
        }
        if self.path.is_counted { repeated(&rows).map(Some) } else { Ok(Some(rows)) }
    }

    /// Starts to read one batch. The scans of a slot share one blocking thread, so none may wait on it for its consumer.
    fn read(&self, reader: Option<StateReader>) -> PendingRead {
        let stored = Arc::clone(&self.stored);
        let roots = Arc::clone(&self.plan.roots);
        tokio::task::spawn_blocking(move || {
            let mut reader = match reader {
                Some(reader) => reader,
                None => {
                    check_roots(&stored.directory, &roots)?;
                    StateReader::open(
                        open_store(&stored.directory)?.as_ref(),
                        &stored.parts,
                        stored.range,
                        &uncounted(),
                    )?
                }
            };
            Ok(reader.next().transpose()?.map(|rows| (rows, reader)))
        })
    }

    fn results(&self, chunk: Vec<RestoredRows>) -> Result<RecordBatch> {
        let graph = graph_of(&self.plan, &self.path);
        let origin = operator(graph, self.path.origin)?;
        let schema = Summarizer::schema_with(&self.summarizers, &origin.schema);
        let mut out = Outputs { summarizers: &self.summarizers, ..Outputs::default() };
        if chunk.is_empty() {
            return out.net(&schema);
        }
        let taken_at = self.plan.handover.as_ref().map_or(0, |handover| handover.taken_at.0);
        let time_ms = stored_ttl_time_ms(&self.stored.parts).unwrap_or(i64::try_from(taken_at).unwrap_or(i64::MAX));
        let clock = Clock::Hand(Arc::new(AtomicI64::new(time_ms)));
        let ttls_ms = graph.input_ttls_ms(origin);
        if let OperatorSpec::GroupAggregate(spec) = &origin.spec {
            let input = input_schema(graph, origin.id, 0)?;
            let mut groups = GroupAggregate::new(spec, input, Arc::clone(&origin.schema), KeyRange::FULL)?
                .with_ttl(&StateTtl { ttl_ms: ttls_ms[0], clock })?;
            chunk.into_iter().try_for_each(|rows| groups.restore(rows))?;
            groups.finish_restore(Horizon::restored(&self.stored.parts, self.stored.range))?;
            while groups.expire_state()? == Progress::More {}
            groups.emit_all(&mut out)?;
            return out.net(&schema);
        }
        let make = keyed_maker(graph, origin, KeyRange::FULL, &clock, None)?;
        let mut instance = make.ok_or_else(|| Error::internal(format!("{} has no state", origin.name)))?()?;
        for input in (0..origin.spec.inputs()).rev() {
            let of_input = chunk.iter().filter(|rows| usize::from(rows.table == "right") == input);
            let stored: Vec<&RecordBatch> = of_input.map(|rows| &rows.rows).collect();
            let Some(first) = stored.first() else { continue };
            let mut stored = concat_batches(&first.schema(), stored).map_err(failed)?;
            // The files of spilled state can have expired rows, which have not met the later ones.
            if let Some(ttl_ms) = ttls_ms[input] {
                let before_ms = Expiry::new(ttl_ms)?.expired_before_ms(clock.now_ms());
                stored = ExpiredRows { before_ms }.remove_from(&stored)?;
            }
            let rows = input_rows(stored, instance.key_columns(input), input_schema(graph, origin.id, input)?)?;
            out.process(instance.as_mut(), input, rows)?;
        }
        out.net(&schema)
    }
}

/// Turns stored rows, which consist of the hash, the keys and the other columns, into input rows in their order of arrival.
fn input_rows(mut stored: RecordBatch, keys: &[usize], schema: &SchemaRef) -> Result<RecordBatch> {
    if let Some(number) = stored.schema_ref().fields().iter().position(|field| columns::id(field) == NUMBER) {
        let order = sort_to_indices(&stored.remove_column(number), None, None).map_err(failed)?;
        stored = take_record_batch(&stored, &order).map_err(failed)?;
    }
    let mut values = stored.columns().iter().skip(1 + keys.len());
    let column = |column| match keys.iter().position(|key| *key == column) {
        Some(key) => stored.columns().get(1 + key).cloned(),
        None => values.next().cloned(),
    };
    let arrays: Vec<ArrayRef> = (0..schema.fields().len()).filter_map(column).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(stored.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(schema), arrays, &options).map_err(failed)
}

/// Repeats each row as often as its last column specifies.
fn repeated(rows: &RecordBatch) -> Result<RecordBatch> {
    let counts = rows.columns().last().and_then(|counts| counts.as_primitive_opt::<Int64Type>());
    let counts = counts.ok_or_else(|| Error::internal("collected rows have no counts"))?.values();
    let indexes: UInt32Array =
        (0u32..).zip(counts.iter()).flat_map(|(row, count)| (0..*count).map(move |_| row)).collect();
    take_record_batch(rows, &indexes).map_err(failed)
}

/// The rows that an operator has added and retracted.
#[derive(Default)]
struct Outputs<'a> {
    /// Applied to the rows in which the operator has left whole lists.
    summarizers: &'a [Summarizer],
    added: Vec<RecordBatch>,
    retracted: Vec<RecordBatch>,
}

impl Outputs<'_> {
    fn process(&mut self, operator: &mut dyn Operator, input: usize, rows: RecordBatch) -> Result<()> {
        if rows.num_rows() > 0 {
            let mut progress = operator.process_input(input, Batch::inserts(rows), self)?;
            while progress == Progress::More {
                progress = operator.resume(self)?;
            }
        }
        Ok(())
    }

    /// Returns the rows that remain.
    fn net(self, schema: &SchemaRef) -> Result<RecordBatch> {
        let added = concat_batches(schema, &self.added).map_err(failed)?;
        let retracted = concat_batches(schema, &self.retracted).map_err(failed)?;
        Ok(difference(&retracted, &added, &[], UpdateForm::Upsert)?.rows)
    }
}

impl Collector for Outputs<'_> {
    fn emit(&mut self, _output: Output, batch: Batch) -> Result<()> {
        let batch = Summarizer::apply_all(self.summarizers, batch)?;
        let Some(ops) = &batch.ops else {
            self.added.push(batch.rows);
            return Ok(());
        };
        let is_retraction = |op: u8| op == RowOp::UpdateBefore as u8 || op == RowOp::Delete as u8;
        for (rows, wanted) in [(&mut self.added, false), (&mut self.retracted, true)] {
            let mask: BooleanArray = ops.iter().map(|op| Some(is_retraction(*op) == wanted)).collect();
            rows.push(filter_record_batch(&batch.rows, &mask).map_err(failed)?);
        }
        Ok(())
    }
}
