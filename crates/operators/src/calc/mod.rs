//! The calc operator, which filters and projects batches with DataFusion expressions.
//!
//! Rows are filtered before the projection is evaluated, and only the columns that the projection reads are filtered.
//! Neither a plain column reference nor a filter that keeps every row copies data. Each row keeps its row op.
//!
//! The operator evaluates as many rows at once as fit in memory, including intermediate results. If an evaluation
//! fails, it retries with fewer rows. If a single row fails, it reports the error or passes the row to its handler.

mod common_subexpressions;
mod eager_case;
mod failures;
mod former;
mod one_sided;
mod partial_rows;
mod unsettled;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{concat, prep_null_mask_filter};
use arrow::datatypes::UInt8Type;
use arrow_schema::{Field, Schema, SchemaRef};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::utils::collect_columns;
use weir_functions::value_bytes;
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{CalcSpec, Output, ScalarExpr};
use weir_types::{Code, Error, Result};

use crate::aggregate::summary::Summarizer;
use crate::clock::Clock;
use crate::dead_letters::ErrorHandler;
use crate::element::{Batch, Watermark, array_bytes};
use crate::operator::{Collector, Frozen, Operator, Progress, Settled};
use crate::portion::WIDE_BYTES;
use crate::select::Filter;
use common_subexpressions::share;
pub(crate) use failures::failure_reason;
pub use former::FormerCalc;
pub(crate) use one_sided::PerRowCondition;
use unsettled::Unsettled;

/// The maximum size of the columns that are computed at once, and therefore of one computed row.
const ROW_BYTES_MAX: usize = 128 << 20;

/// A decoded expression, with its SQL text for error messages.
#[derive(Clone, Debug)]
pub struct Expr {
    physical: Arc<dyn PhysicalExpr>,
    text: String,
}

impl Expr {
    /// Wraps a DataFusion expression.
    pub fn new(physical: Arc<dyn PhysicalExpr>, text: impl Into<String>) -> Self {
        Self { physical, text: text.into() }
    }

    /// Decodes an expression of the job graph over columns of `input`.
    ///
    /// # Errors
    /// If the bytes do not decode or refer to columns that do not exist.
    pub fn decode(expr: &ScalarExpr, input: &SchemaRef) -> Result<Self> {
        Ok(Self::new(weir_functions::decode_expr(expr, input)?, expr.text.clone()))
    }

    /// Returns the input column, if the expression does nothing but read one.
    pub fn plain_column(&self) -> Option<usize> {
        plain_column(&self.physical)
    }

    /// Evaluates over all rows.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` with the expression's text if it fails for some row.
    pub fn evaluate(&self, rows: &RecordBatch) -> Result<ColumnarValue> {
        match self.attempt(rows) {
            Err(_) if rows.num_rows() > 1 => self.evaluate_in_parts(rows).map(ColumnarValue::Array),
            result => result,
        }
    }

    /// Evaluates all rows at once. Fails if that needs too much memory.
    fn attempt(&self, rows: &RecordBatch) -> Result<ColumnarValue> {
        // A library may panic when a length overflows.
        let evaluate = || weir_functions::bounded(WIDE_BYTES, || self.physical.evaluate(rows));
        match catch_unwind(AssertUnwindSafe(evaluate)) {
            Ok(result) => result.map_err(|error| self.with_input(self.failed(&error), rows)),
            Err(_) => Err(self.refused("Evaluation was aborted, possibly because values are too large.")),
        }
    }

    /// Evaluates all rows in slices that are small enough for the intermediate results to fit in memory.
    fn evaluate_in_parts(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        let mut parts = Vec::new();
        let mut start = 0;
        let mut bytes = 0;
        let mut some = rows.num_rows() / 2;
        while start < rows.num_rows() {
            let count = some.min(rows.num_rows() - start);
            match self.attempt(&rows.slice(start, count)) {
                Ok(part) => {
                    let part = part.into_array(count).map_err(|error| self.failed(&error))?;
                    bytes += array_bytes(&part.to_data());
                    if bytes > WIDE_BYTES {
                        return Err(self.refused("The results are too large to fit in one batch."));
                    }
                    parts.push(part);
                    (start, some) = (start + count, more_than(count));
                }
                Err(_) if count > 1 => some = count / 2,
                Err(error) => return Err(error),
            }
        }
        let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        concat(&parts).map_err(|error| Error::internal("could not concatenate results").with_detail(error.to_string()))
    }

    /// Evaluates all rows and returns an array. A constant result is repeated for each row.
    ///
    /// # Errors
    /// As for [`Expr::evaluate`], and if the repeated constant needs too much memory.
    pub fn evaluate_array(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        let value = self.evaluate(rows)?;
        let count = rows.num_rows();
        if let ColumnarValue::Scalar(constant) = &value
            && count > 1
            && constant.size().saturating_mul(count) > WIDE_BYTES
        {
            return Err(self.refused("The results are too large to fit in one batch."));
        }
        value.into_array(count).map_err(|error| self.failed(&error))
    }

    /// Returns the columns that the expression reads, and the expression rewritten for a batch of only those columns,
    /// in that order.
    ///
    /// # Errors
    /// `INTERNAL` if the expression cannot be rewritten.
    pub fn over_what_it_reads(self) -> Result<(Vec<usize>, Self)> {
        let (reads, mut exprs) = renumbered(vec![self])?;
        let expr = exprs.pop().ok_or_else(|| Error::internal("an expression was lost"))?;
        Ok((reads, expr))
    }

    fn failed(&self, error: &datafusion::error::DataFusionError) -> Error {
        let of_check = weir_functions::failure::of_check(error).cloned();
        of_check.unwrap_or_else(|| self.refused(weir_functions::failure::reason(error)))
    }

    fn refused(&self, why: impl Into<String>) -> Error {
        Error::new(Code::InvalidArgument, format!("could not evaluate {}", self.text)).with_detail(why).with_hint(
            "Guard the expression against such rows, for example with TRY_CAST, CASE or a filter. \
                 A job that resumes with CASE or a filter needs --from-now and append-only input.",
        )
    }
}

/// The definition of the output columns.
enum Projection {
    /// Columns of the input, by index.
    Columns(Vec<usize>),
    /// Computed columns. The input of `exprs` is the columns in `reads`, in that order, followed by the common
    /// subexpressions in `shared`.
    Computed { reads: Vec<usize>, shared: Vec<Expr>, exprs: Vec<Expr> },
}

/// An operator that filters rows and then projects them.
pub struct Calc {
    /// Subexpressions of the predicate that occur again in it or in the projection. They are appended to the input
    /// columns.
    shared: Vec<Expr>,
    predicate: Option<Expr>,
    projection: Projection,
    schema: SchemaRef,
    rest: Option<Rest>,
    /// The rows whose evaluation errors are deferred. Only for updating input.
    unsettled: Option<Unsettled>,
    /// The handler of failed rows, unless they fail the job.
    errors: Option<ErrorHandler>,
    /// In a rebuild, the calcs of the old version whose failed rows have a dead letter already.
    former: Vec<FormerCalc>,
    /// The input columns that have summaries instead of lists.
    summarizers: Vec<Summarizer>,
    /// The operator's current watermark.
    watermark: Watermark,
}

/// Returns how many rows to try after `rows` rows succeeded. The number grows slowly, because a failed attempt costs as
/// much as a successful one.
fn more_than(rows: usize) -> usize {
    rows + rows / 8 + 1
}

/// The rows of a batch that have not been evaluated yet.
pub struct Rest {
    batch: Batch,
    /// The number of rows to evaluate at once.
    rows: usize,
}

impl Rest {
    /// Starts at the first row of a batch.
    pub fn new(batch: Batch) -> Self {
        Self { rows: batch.len(), batch }
    }

    /// Returns whether no rows remain.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Removes and returns all remaining rows.
    pub fn take(&mut self) -> Batch {
        let all = self.batch.clone();
        self.skip(all.len());
        all
    }

    /// Returns the next slice to evaluate.
    fn next(&self) -> Batch {
        if self.rows >= self.batch.len() { self.batch.clone() } else { self.batch.slice(0, self.rows) }
    }

    /// Advances past `rows` rows and increases the slice size.
    fn skip(&mut self, rows: usize) {
        self.batch = self.batch.slice(rows, self.batch.len() - rows);
        self.rows = more_than(rows);
    }
}

impl Calc {
    /// Decodes a spec over rows of schema `input`, giving rows of schema `output`.
    ///
    /// # Errors
    /// If an expression does not decode.
    pub fn from_spec(spec: &CalcSpec, input: &SchemaRef, output: &SchemaRef) -> Result<Self> {
        let mut predicate = spec.predicate.as_ref().map(|expr| Expr::decode(expr, input)).transpose()?;
        let mut projection =
            spec.projection.iter().map(|expr| Expr::decode(expr, input)).collect::<Result<Vec<_>>>()?;
        let shared = match &mut predicate {
            Some(predicate) => shared(std::slice::from_mut(predicate), &mut projection, input.fields().len())?,
            None => Vec::new(),
        };
        Ok(Self { shared, ..Self::new(predicate, projection, Arc::clone(output))? })
    }

    /// Creates a calc from decoded expressions. `projection` has one expression per column of `schema`.
    ///
    /// # Errors
    /// `INTERNAL` if the numbers of expressions and columns differ.
    pub fn new(predicate: Option<Expr>, projection: Vec<Expr>, schema: SchemaRef) -> Result<Self> {
        if projection.len() != schema.fields().len() {
            return Err(Error::internal(format!(
                "a projection of {} expressions does not fit {} columns",
                projection.len(),
                schema.fields().len()
            )));
        }
        let plain: Option<Vec<usize>> = projection.iter().map(|expr| plain_column(&expr.physical)).collect();
        let projection = match plain {
            Some(columns) => Projection::Columns(columns),
            None => narrow(projection)?,
        };
        Ok(Self {
            shared: Vec::new(),
            predicate,
            projection,
            schema,
            rest: None,
            unsettled: None,
            errors: None,
            former: Vec::new(),
            summarizers: Vec::new(),
            watermark: Watermark::MIN,
        })
    }

    /// Configures the calc for updating input of schema `input`. Without `key`, a row is retracted by an identical row.
    /// With `key`, it is replaced by the next row with the same key.
    #[must_use]
    pub fn over_changes(self, input: &SchemaRef, key: Option<Vec<usize>>, clock: Clock) -> Self {
        // A handler treats a row and its retraction alike, so no error needs to be deferred.
        if self.errors.is_some() {
            return self;
        }
        Self { unsettled: Unsettled::new(input, key, clock), ..self }
    }

    /// Declares the input columns that have summaries. The calc summarizes the rows that still have lists, such as
    /// those that an update reads from a snapshot.
    #[must_use]
    pub fn over_summaries(self, summarizers: Vec<Summarizer>) -> Self {
        Self { summarizers, ..self }
    }

    /// Filters and projects as many of the next rows as fit in memory. Returns `None` if none of them passes the
    /// filter.
    ///
    /// # Errors
    /// If the evaluation fails for a single row.
    pub fn apply_next(&self, rest: &mut Rest) -> Result<Option<Batch>> {
        loop {
            let rows = rest.next();
            let count = rows.len();
            match self.apply(rows) {
                Ok(Some(batch)) if count > 1 && self.computes() && batch.bytes() > WIDE_BYTES => rest.rows = count / 2,
                Err(_) if count > 1 => rest.rows = count / 2,
                result => {
                    if result.is_ok() {
                        rest.skip(count);
                    }
                    return result;
                }
            }
        }
    }

    fn computes(&self) -> bool {
        matches!(self.projection, Projection::Computed { .. })
    }

    /// Like [`Calc::apply_next_handled`], but for updating input, skips a failing row and defers its error, because the row may
    /// be transient.
    fn apply_next_stable(&mut self, rest: &mut Rest) -> Result<Option<Batch>> {
        if rest.batch.is_refresh() {
            return self.apply_next_handled(rest);
        }
        let mut unsettled = self.unsettled.take();
        let before = unsettled.as_ref().filter(|unsettled| !unsettled.is_empty()).map(|_| rest.batch.clone());
        let mut result = self.apply_next_handled(rest);
        if let Some(unsettled) = &mut unsettled {
            result = match result {
                Ok(batch) => {
                    let replaced = before.map(|before| before.slice(0, before.len() - rest.batch.len()));
                    replaced.map_or(Ok(()), |replaced| unsettled.replace(&replaced)).map(|()| batch)
                }
                Err(error) => {
                    let noted = unsettled.note(&rest.batch.slice(0, 1), error);
                    rest.skip(1);
                    noted.map(|()| None)
                }
            };
        }
        self.unsettled = unsettled;
        result
    }

    /// Filters and projects a batch. Returns `None` if no row passes the filter.
    ///
    /// # Errors
    /// If an expression cannot be evaluated, or returns null for a NOT NULL column.
    pub fn apply(&self, batch: Batch) -> Result<Option<Batch>> {
        let batch = Batch { rows: extended(batch.rows, &self.shared)?, ..batch };
        let mask = match &self.predicate {
            Some(predicate) => Mask::evaluate(predicate, &batch.rows)?,
            None => Mask::All,
        };
        if matches!(mask, Mask::None) {
            return Ok(None);
        }
        let reads = match &self.projection {
            Projection::Columns(columns) => columns,
            Projection::Computed { reads, .. } => reads,
        };
        if reads.len() > batch.rows.num_columns() {
            // Repeated columns share their memory here, but the filter and later operators copy each of them.
            let columns = reads.iter().filter_map(|index| batch.rows.columns().get(*index));
            check_width(columns.map(|column| value_bytes(column)).sum())?;
        }
        let Batch { rows, ops } = mask.filter(narrowed(&batch.rows, reads)?, batch.ops)?;
        let columns = match &self.projection {
            Projection::Columns(_) => rows.columns().to_vec(),
            Projection::Computed { shared, exprs, .. } => {
                let rows = extended(rows.clone(), shared)?;
                evaluate_all(exprs, &rows)?
            }
        };
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)
            .map_err(|error| misfit(&error))?;
        Ok(Some(Batch { rows, ops }))
    }
}

/// Evaluates one column for each expression, and stops as soon as the columns are too large together.
fn evaluate_all(exprs: &[Expr], rows: &RecordBatch) -> Result<Vec<ArrayRef>> {
    let mut columns = Vec::with_capacity(exprs.len());
    let mut bytes = 0;
    for expr in exprs {
        let column = expr.evaluate_array(rows)?;
        bytes += value_bytes(&column);
        check_width(bytes)?;
        columns.push(column);
    }
    Ok(columns)
}

fn check_width(bytes: usize) -> Result<()> {
    if bytes > ROW_BYTES_MAX {
        return Err(Error::invalid(format!("a computed row is larger than {} MiB", ROW_BYTES_MAX >> 20))
            .with_hint("Select fewer or shorter values."));
    }
    Ok(())
}

fn misfit(error: &arrow_schema::ArrowError) -> Error {
    Error::new(Code::InvalidArgument, "computed columns do not fit the schema").with_detail(error.to_string())
}

fn plain_column(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

/// Extracts the subexpressions that `first` evaluates for every row and that occur again in `first` or `rest`.
fn shared(first: &mut [Expr], rest: &mut [Expr], width: usize) -> Result<Vec<Expr>> {
    let whole: Vec<Expr> = first.to_vec();
    let mut first: Vec<_> = first.iter_mut().map(|expr| &mut expr.physical).collect();
    let mut rest: Vec<_> = rest.iter_mut().map(|expr| &mut expr.physical).collect();
    let shared = share(&mut first, &mut rest, width).map_err(|error| {
        Error::internal("could not extract a common subexpression").with_detail(error.strip_backtrace())
    })?;
    // The error of a subexpression shows the text of the first expression that contains it.
    let text = |part: &Arc<dyn PhysicalExpr>| {
        let within = |expr: &&Expr| expr.physical.exists(|node| Ok(node == part)).unwrap_or(false);
        whole.iter().find(within).map_or_else(String::new, |expr| expr.text.clone())
    };
    Ok(shared.into_iter().map(|part| Expr { text: text(&part), physical: part }).collect())
}

/// Appends the results of `exprs` to `rows` as columns.
fn extended(rows: RecordBatch, exprs: &[Expr]) -> Result<RecordBatch> {
    if exprs.is_empty() {
        return Ok(rows);
    }
    let mut fields = rows.schema().fields().to_vec();
    let mut columns = rows.columns().to_vec();
    for (expr, column) in exprs.iter().zip(evaluate_all(exprs, &rows)?) {
        fields.push(Arc::new(Field::new(&expr.text, column.data_type().clone(), true)));
        columns.push(column);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options).map_err(|error| misfit(&error))
}

/// Builds a projection over only the columns that it reads, so that no other columns need to be filtered.
fn narrow(projection: Vec<Expr>) -> Result<Projection> {
    let (reads, mut exprs) = renumbered(projection)?;
    let shared = shared(&mut exprs, &mut [], reads.len())?;
    for expr in &mut exprs {
        eager_case::replace(&mut expr.physical);
    }
    Ok(Projection::Computed { reads, shared, exprs })
}

/// Returns the columns that the expressions read, and the expressions rewritten for a batch of only those columns, in
/// that order.
fn renumbered(projection: Vec<Expr>) -> Result<(Vec<usize>, Vec<Expr>)> {
    let mut reads: Vec<usize> =
        projection.iter().flat_map(|expr| collect_columns(&expr.physical)).map(|column| column.index()).collect();
    reads.sort_unstable();
    reads.dedup();
    let places: BTreeMap<usize, usize> = reads.iter().enumerate().map(|(place, index)| (*index, place)).collect();
    let renumber = |expr: Arc<dyn PhysicalExpr>| {
        let Some(column) = expr.downcast_ref::<Column>() else {
            return Ok(Transformed::no(expr));
        };
        let place = places.get(&column.index()).copied().unwrap_or(column.index());
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(column.name(), place));
        Ok(Transformed::yes(column))
    };
    let exprs = projection.into_iter().map(|Expr { physical, text }| {
        let physical = physical.transform(renumber).data();
        physical.map(|physical| Expr { physical, text }).map_err(|error| {
            Error::internal("could not renumber the columns of an expression").with_detail(error.strip_backtrace())
        })
    });
    let exprs = exprs.collect::<Result<Vec<_>>>()?;
    Ok((reads, exprs))
}

fn narrowed(rows: &RecordBatch, reads: &[usize]) -> Result<RecordBatch> {
    rows.project(reads)
        .map_err(|error| Error::internal("a projection reads a missing column").with_detail(error.to_string()))
}

/// The rows that pass the filter.
enum Mask {
    All,
    None,
    Some(BooleanArray),
}

impl Mask {
    fn evaluate(predicate: &Expr, rows: &RecordBatch) -> Result<Self> {
        let array = match predicate.evaluate(rows)? {
            ColumnarValue::Scalar(ScalarValue::Boolean(Some(true))) => return Ok(Self::All),
            ColumnarValue::Scalar(_) => return Ok(Self::None),
            ColumnarValue::Array(array) => array,
        };
        let Some(mask) = array.as_boolean_opt() else {
            return Err(Error::internal(format!("the filter {} is not boolean", predicate.text)));
        };
        Ok(match mask.true_count() {
            0 => Self::None,
            passing if passing == mask.len() => Self::All,
            _ if mask.null_count() > 0 => Self::Some(prep_null_mask_filter(mask)),
            _ => Self::Some(mask.clone()),
        })
    }

    fn filter(&self, rows: RecordBatch, ops: Option<arrow::buffer::ScalarBuffer<u8>>) -> Result<Batch> {
        let Self::Some(mask) = self else {
            return Ok(Batch { rows, ops });
        };
        let failed = |error: arrow_schema::ArrowError| {
            Error::internal("could not filter a batch").with_detail(error.to_string())
        };
        let filter = Filter::new(mask, &rows);
        let batch = Batch { rows, ops };
        let ops = match batch.ops_array() {
            Some(ops) => Some(filter.column(&ops).map_err(failed)?.as_primitive::<UInt8Type>().values().clone()),
            None => None,
        };
        Ok(Batch { rows: filter.rows(&batch.rows).map_err(failed)?, ops })
    }
}

impl Operator for Calc {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("a calc has no state to restore"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.rest = Some(Rest::new(Summarizer::apply_all(&self.summarizers, batch)?));
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut rest) = self.rest.take() else { return Ok(Progress::Done) };
        // Late rows must see the watermark of their own partition, which made them late, even if other partitions lag.
        let watermark = self.watermark.max(out.passed());
        if let Some(batch) = weir_functions::at_watermark(watermark.0, || self.apply_next_stable(&mut rest))? {
            out.emit(Output::Main, batch)?;
        }
        if let Some(letters) = self.take_dead_letters()? {
            out.emit(Output::DeadLetters, letters)?;
        }
        self.rest = Some(rest).filter(|rest| !rest.is_empty());
        Ok(if self.rest.is_some() { Progress::More } else { Progress::Done })
    }

    fn advance(&mut self, watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        self.watermark = watermark;
        if let Some(unsettled) = self.unsettled.as_ref().filter(|_| watermark == Watermark::MAX) {
            unsettled.judge(None)?;
        }
        Ok(Progress::Done)
    }

    fn timer_ms(&self) -> Option<i64> {
        self.unsettled.as_ref().and_then(Unsettled::due_ms)
    }

    fn on_clock(&mut self, now_ms: i64, _out: &mut dyn Collector) -> Result<Progress> {
        self.unsettled.as_ref().map_or(Ok(()), |unsettled| unsettled.judge(Some(now_ms)))?;
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }

    fn settling(&mut self) -> Option<Settled> {
        self.unsettled.as_mut().and_then(Unsettled::settling)
    }
}

#[cfg(test)]
mod tests;
