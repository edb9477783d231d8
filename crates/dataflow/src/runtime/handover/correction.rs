//! Produces the difference between the old and the new results of a sink.
//!
//! If both versions group their state by the same columns of the sink, a subtask merges two scans of its own key range.
//! Otherwise it scans all results once per pass, and compares the rows whose hashes belong to that pass.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{cast, concat_batches, filter_record_batch, not};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use datafusion::logical_expr::Expr;
use weir_functions::codec::decode_logical;
use weir_operators::element::{Batch, RowOp};
use weir_operators::warnings::SourceWarnings;
use weir_state::key_hash::hash_keys;
use weir_types::changelog::Takes;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::{OperatorId, Parallelism};
use weir_types::key_range::KeyRange;
use weir_types::update::{PathGraph, ResultPath, SinkCorrection};
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::difference::{UpdateForm, difference, encode};
use super::failed;
use super::results::{ResultScan, graph_of};
use super::sorted_pass::SortedPass;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::written_keys::WrittenKeys;
use crate::sink::removed_column;

/// The number of state rows whose results one pass holds in memory.
const PASS_ROWS: u64 = 2_000_000;

/// The correction of one sink subtask.
pub(super) struct Correction {
    plan: SubtaskPlan,
    spec: SinkCorrection,
    sink_schema: SchemaRef,
    /// The sink's schema with nullable columns, because old rows lack the new columns.
    schema: SchemaRef,
    /// The schema of the old rows, which also has the [removed columns](removed_column) of a changelog.
    old_schema: SchemaRef,
    /// The new rows that follow the retractions which were returned last.
    additions: Option<Batch>,
    primary_key: Vec<usize>,
    form: UpdateForm,
    method: Method,
    /// The handle for the first pass of the first subtask, because every pass reads all results.
    warnings: Option<SourceWarnings>,
    /// The scans of the old and of the new results.
    scans: [Vec<ResultScan>; 2],
    /// The old and the new rows that have been read but not compared.
    pending: [Vec<RecordBatch>; 2],
}

enum Method {
    /// There are no old results.
    Copy,
    /// There are no old results, and the first subtask writes all new ones in order. `None` if no pass remains.
    Sort(Option<SortedPass>),
    /// All scans are ordered by the hash of these columns.
    Merge(Vec<usize>),
    Passes {
        done: u64,
        total: u64,
    },
}

/// Returns whether the value of an expression is that of a column. The planner checks a sink's primary key for NULL.
fn passes_through(expr: &Expr, column: &str) -> bool {
    match expr {
        Expr::Column(read) => read.name == column,
        Expr::ScalarFunction(call) if call.func.name() == "$not_null" => {
            call.args.first().is_some_and(|checked| passes_through(checked, column))
        }
        _ => false,
    }
}

/// Returns the columns of an operator's results that are the key of its state.
pub(crate) fn state_keys(operator: &Operator) -> Option<Vec<usize>> {
    match &operator.spec {
        OperatorSpec::GroupAggregate(group) => Some((0..group.keys.len()).collect()),
        OperatorSpec::Rank(rank) => Some(rank.keys.clone()),
        OperatorSpec::Over(over) => Some(over.keys.clone()),
        _ => None,
    }
}

/// Returns the places of columns after the calcs `steps`, if all of them pass through unchanged.
pub(crate) fn keys_after(graph: &JobGraph, keys: &[usize], steps: &[OperatorId]) -> Option<Vec<usize>> {
    let follow = |column: usize, step| {
        let OperatorSpec::Calc(calc) = &graph.operator(step)?.spec else { return None };
        let name = graph.input_schema(step, 0)?.fields().get(column)?.name();
        calc.projection.iter().position(|expr| decode_logical(expr).is_ok_and(|expr| passes_through(&expr, name)))
    };
    keys.iter().map(|key| steps.iter().copied().try_fold(*key, follow)).collect()
}

/// Returns the columns of a path's results that are the key of its origin, with their types.
fn state_key(plan: &SubtaskPlan, path: &ResultPath) -> Option<Vec<(usize, DataType)>> {
    let graph = graph_of(plan, path);
    let origin = graph.operator(path.origin)?;
    let keys = state_keys(origin)?;
    let typed = |(place, key): (usize, &usize)| Some((place, origin.schema.fields().get(*key)?.data_type().clone()));
    keys_after(graph, &keys, &path.steps)?.into_iter().zip(&keys).map(typed).collect()
}

/// Returns whether each subtask corrects exactly the keys whose later changes it writes.
pub(crate) fn is_corrected_locally(plan: &SubtaskPlan, correction: &SinkCorrection) -> bool {
    let Some(chain) = plan.graph.chain_of(correction.sink) else { return false };
    correction.new.iter().all(|path| path.graph == PathGraph::Current && chain.operators.contains(&path.origin))
        && correction.order.is_none()
        && correction.stored.is_none()
        && (correction.old.is_empty() || merge_key(plan, correction).is_some())
}

/// Returns the sink columns by whose hash all old and new results are ordered, if a row's versions cannot differ in them.
fn merge_key(plan: &SubtaskPlan, correction: &SinkCorrection) -> Option<Vec<usize>> {
    let OperatorSpec::Sink(sink) = &plan.graph.operator(correction.sink)?.spec else { return None };
    let ([old], [new]) = (correction.old.as_slice(), correction.new.as_slice()) else { return None };
    let key = state_key(plan, new)?;
    let in_old =
        |(column, data_type): &(usize, DataType)| Some(((*correction.old_columns.get(*column)?)?, data_type.clone()));
    let is_shared = key.iter().map(in_old).collect::<Option<Vec<_>>>()? == state_key(plan, old)?;
    let is_stable = sink.primary_key.is_empty() || key.iter().all(|(column, _)| sink.primary_key.contains(column));
    (is_shared && is_stable && !key.is_empty()).then(|| key.into_iter().map(|(column, _)| column).collect())
}

/// Returns the primary key of a sink if every change replaces or deletes the row of its key, and the correction proceeds in
/// small steps.
pub(super) fn replaced_key(plan: &SubtaskPlan, correction: &SinkCorrection) -> Option<Vec<usize>> {
    let operator = plan.graph.operator(correction.sink)?;
    let OperatorSpec::Sink(sink) = &operator.spec else { return None };
    // A row that the destination rejects would leave the old version's row, and a summary of keys assumes the usual order.
    let is_upsert = sink.connector.takes() == Takes::AllButUpdateBefore
        && !sink.primary_key.is_empty()
        && sink.connector.error_mode() == ErrorMode::Fail
        && !WrittenKeys::is_kept(plan, operator);
    let is_scan = correction.order.is_none()
        && correction.stored.is_none()
        && (correction.old.is_empty() || merge_key(plan, correction).is_some());
    (is_upsert && is_scan).then(|| sink.primary_key.clone())
}

/// Returns whether the sources must wait for a snapshot, because a row's correction and its later changes may be written by
/// different subtasks, or because the update must stay reversible.
pub(crate) fn must_hold_sources(plan: &SubtaskPlan) -> bool {
    let Some(handover) = &plan.handover else { return false };
    handover.holds_sources
        || handover.corrections.iter().any(|correction| {
            let Some(chain) = plan.graph.chain_of(correction.sink) else { return true };
            let is_local = is_corrected_locally(plan, correction);
            let name = plan.graph.operator(correction.sink).map(|sink| &sink.name);
            let writers = plan.graph.operators.iter().filter(|operator| Some(&operator.name) == name);
            writers.count() > 1 || correction.new.len() > 1 || (chain.parallelism > Parallelism::ONE && !is_local)
        })
}

/// Returns the fields of the columns that only the retractions of old rows have.
fn removed_fields(plan: &SubtaskPlan, correction: &SinkCorrection) -> Vec<Field> {
    let field = |(index, name): &(usize, String)| {
        let path = correction.old.first()?;
        let last = graph_of(plan, path).operator(*path.steps.last().unwrap_or(&path.origin))?;
        Some(removed_column(name, last.schema.fields().get(*index)?.data_type().clone()))
    };
    correction.removed_columns.iter().filter_map(field).collect()
}

fn removes_columns(plan: &SubtaskPlan, correction: &SinkCorrection) -> bool {
    let kept = correction.old_columns.iter().flatten().count();
    correction.old.iter().any(|path| {
        let last = graph_of(plan, path).operator(*path.steps.last().unwrap_or(&path.origin));
        let has_count = path.is_counted && path.steps.is_empty();
        last.is_some_and(|last| last.schema.fields().len() > kept + usize::from(has_count))
    })
}

impl Correction {
    pub(super) fn new(
        plan: &SubtaskPlan,
        spec: &SinkCorrection,
        sink: &Operator,
        warnings: Option<&SourceWarnings>,
    ) -> Result<Self> {
        let OperatorSpec::Sink(table) = &sink.spec else { return Err(Error::internal("only sinks are corrected")) };
        let fields: Vec<Field> =
            sink.schema.fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect();
        let method = match (spec.order, merge_key(plan, spec)) {
            (Some(column), _) => {
                Method::Sort(plan.key_range.contains(0).then(|| SortedPass::new(column, PASS_ROWS as usize)))
            }
            (None, Some(key)) => Method::Merge(key),
            (None, None) if spec.old.is_empty() => Method::Copy,
            (None, None) => {
                let rows: u64 =
                    open(plan, spec, KeyRange::FULL, None)?.iter().flatten().map(ResultScan::stored_rows).sum();
                Method::Passes { done: 0, total: rows.div_ceil(PASS_ROWS * u64::from(plan.chain.parallelism.get())) }
            }
        };
        Ok(Self {
            plan: plan.clone(),
            spec: spec.clone(),
            sink_schema: Arc::clone(&sink.schema),
            old_schema: Arc::new(Schema::new([fields.clone(), removed_fields(plan, spec)].concat())),
            schema: Arc::new(Schema::new(fields)),
            additions: None,
            primary_key: table.primary_key.clone(),
            form: match table.connector.takes() {
                _ if spec.omits_old_values => UpdateForm::Rewrite,
                // A consumer that stores rows by key would keep the values of a removed column.
                Takes::All if !table.primary_key.is_empty() && removes_columns(plan, spec) => UpdateForm::Replace,
                Takes::All => UpdateForm::Retract,
                _ if spec.rewrites_all => UpdateForm::Rewrite,
                _ => UpdateForm::Upsert,
            },
            method,
            scans: open(plan, spec, if spec.order.is_some() { KeyRange::FULL } else { plan.key_range }, warnings)?,
            warnings: warnings.filter(|_| plan.key_range.contains(0)).cloned(),
            pending: Default::default(),
        })
    }

    /// Returns the next changes, which may be empty, or `None` at the end. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>> {
        if let Some(additions) = self.additions.take() {
            return Ok(Some(additions));
        }
        if let Method::Passes { done, total } = self.method {
            if done == total {
                return Ok(None);
            }
            self.scans = open(&self.plan, &self.spec, KeyRange::FULL, self.warnings.take().as_ref())?;
            while let Some((side, rows)) = self.read().await? {
                let is_due = |hash: u64| self.plan.key_range.contains(hash) && hash % total == done;
                let mask: BooleanArray =
                    encode(&rows, &self.primary_key)?.iter().map(|row| Some(is_due(xxh3_64(row.data())))).collect();
                self.pending[side].push(filter_record_batch(&rows, &mask).map_err(failed)?);
            }
            self.method = Method::Passes { done: done + 1, total };
        } else if let Method::Sort(pass) = &mut self.method {
            let Some(pass) = pass.take() else { return Ok(None) };
            let (rows, next) = self.read_sorted(pass).await?;
            self.pending[1].push(rows);
            self.method = Method::Sort(next);
        } else {
            let Some((side, rows)) = self.read().await? else { return Ok(None) };
            self.pending[side].push(rows);
        }
        let old = self.take_complete(0)?;
        let new = self.take_complete(1)?;
        if self.old_schema != self.schema {
            self.additions = Some(self.with_sink_schema(Batch::inserts(new)));
            let ops = vec![RowOp::Delete as u8; old.num_rows()];
            return Ok(Some(Batch { rows: old, ops: Some(ops.into()) }));
        }
        Ok(Some(self.with_sink_schema(difference(&old, &new, &self.primary_key, self.form)?)))
    }

    /// Restores the NOT NULL constraints, unless old rows violate them.
    fn with_sink_schema(&self, batch: Batch) -> Batch {
        let rows = RecordBatch::try_new(Arc::clone(&self.sink_schema), batch.rows.columns().to_vec());
        Batch { rows: rows.unwrap_or(batch.rows), ops: batch.ops }
    }

    fn schema_of(&self, side: usize) -> &SchemaRef {
        if side == 0 { &self.old_schema } else { &self.schema }
    }

    /// Returns the next rows in order, and the pass that continues after them.
    async fn read_sorted(&mut self, mut pass: SortedPass) -> Result<(RecordBatch, Option<SortedPass>)> {
        if let Some((_, rows)) = self.read().await? {
            return Ok((pass.push(&rows)?, Some(pass)));
        }
        self.scans = open(&self.plan, &self.spec, KeyRange::FULL, None)?;
        pass.finish(&self.schema)
    }

    /// Advances the scan that is furthest behind, and returns its side and its rows in the sink's columns.
    async fn read(&mut self) -> Result<Option<(usize, RecordBatch)>> {
        let scans =
            self.scans.iter_mut().enumerate().flat_map(|(side, scans)| scans.iter_mut().map(move |scan| (side, scan)));
        let Some((side, scan)) = scans.min_by_key(|(_, scan)| scan.complete_through) else { return Ok(None) };
        let Some(rows) = scan.next().await? else { return Ok(None) };
        let mut columns = Vec::new();
        let removed = self.spec.removed_columns.iter().map(|(index, _)| Some(*index));
        let old_columns = self.spec.old_columns.iter().copied().chain(removed);
        for ((index, field), old) in self.schema_of(side).fields().iter().enumerate().zip(old_columns) {
            let is_omitted = self.spec.omits_old_values && !self.primary_key.contains(&index);
            let from = if side == 0 { old.filter(|_| !is_omitted) } else { Some(index) };
            let nulls = || new_null_array(field.data_type(), rows.num_rows());
            columns.push(
                from.and_then(|from| cast(rows.columns().get(from)?, field.data_type()).ok()).unwrap_or_else(nulls),
            );
        }
        Ok(Some((side, RecordBatch::try_new(Arc::clone(self.schema_of(side)), columns).map_err(failed)?)))
    }

    /// Removes and returns the pending rows of one side whose counterparts have been read.
    fn take_complete(&mut self, side: usize) -> Result<RecordBatch> {
        let pending = std::mem::take(&mut self.pending[side]);
        let rows = concat_batches(self.schema_of(side), &pending).map_err(failed)?;
        let Method::Merge(key) = &self.method else { return Ok(rows) };
        let through = self.scans.iter().flatten().map(|scan| scan.complete_through).min().flatten();
        let mut hashes = Vec::new();
        hash_keys(rows.project(key).map_err(failed)?.columns(), &mut hashes)?;
        let is_complete: BooleanArray = hashes.into_iter().map(|hash| Some(Some(hash) <= through)).collect();
        self.pending[side].push(not(&is_complete).and_then(|mask| filter_record_batch(&rows, &mask)).map_err(failed)?);
        filter_record_batch(&rows, &is_complete).map_err(failed)
    }
}

/// Opens the scans of the old and the new results. `warnings` counts the new results that are skipped.
fn open(
    plan: &SubtaskPlan,
    spec: &SinkCorrection,
    range: KeyRange,
    warnings: Option<&SourceWarnings>,
) -> Result<[Vec<ResultScan>; 2]> {
    let scans = |paths: &[ResultPath], warnings| {
        paths.iter().map(|path| ResultScan::new(plan, path, range, warnings)).collect::<Result<Vec<_>>>()
    };
    Ok([scans(&spec.old, None)?, scans(&spec.new, warnings)?])
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{col, lit};

    use super::*;

    #[test]
    fn a_key_passes_through_its_null_check_but_not_through_arithmetic() {
        let checked = |expr| weir_functions::registry().function("$not_null").unwrap().call(vec![expr, lit("k")]);
        assert!(passes_through(&checked(col("k")), "k"));
        assert!(!passes_through(&checked(col("v")), "k"));
        assert!(!passes_through(&checked(col("k") + lit(1)), "k"));
    }
}
