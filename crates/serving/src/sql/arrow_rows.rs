//! Converts a result to Arrow's batches, for the clients of the JobManager.
//!
//! A column of Arrow has one type and one scale for all values, so the first rows help to choose those of a computed column.
//!
//! Invariant: a number is never rounded without a warning.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use weir_functions::postgres::foreign::in_session_zone;
use weir_pg_types::arrow::{DECIMAL_DIGITS_MAX, DEFAULT_SCALE, arrow_type, write_column};
use weir_pg_types::numbers::Numeric;
use weir_pg_types::{Context, Datum, Modifier};

use super::rows::{Fetched, ResultColumn, RowBatch, Rows};
use super::{Engine, Plan, Scope};
use crate::error::{StatementError, StatementResult};

/// The size of the first rows.
const SAMPLE_BYTES: usize = 4 << 20;

/// The rows of a result as batches of Arrow.
pub(crate) struct ArrowRows {
    rows: Rows,
    context: Context,
    modifiers: Vec<Option<Modifier>>,
    /// The schema, once the first rows have been read.
    schema: Option<SchemaRef>,
    /// The first rows, until they are returned.
    sample: VecDeque<RowBatch>,
    /// The positions of the columns in which a number has been rounded.
    rounded_columns: BTreeSet<usize>,
}

impl ArrowRows {
    pub(crate) fn start(plan: Plan, engine: &Engine, scope: &Scope) -> Self {
        Self {
            modifiers: plan.fixed_modifiers(),
            rows: plan.start(engine, Vec::new()),
            context: engine.context(scope),
            schema: None,
            sample: VecDeque::new(),
            rounded_columns: BTreeSet::new(),
        }
    }

    /// Returns whether this is the result of a subscription.
    pub(crate) fn is_endless(&self) -> bool {
        self.rows.is_endless
    }

    /// Returns the next batch. The first one is empty, and gives the client the columns even if there are no rows. A later one is
    /// empty if it comes with a warning.
    pub(crate) async fn next(&mut self) -> StatementResult<Option<(RecordBatch, Option<String>)>> {
        let Some(schema) = self.schema.clone() else {
            let schema = self.choose_schema().await?;
            return Ok(Some((RecordBatch::new_empty(Arc::clone(self.schema.insert(schema))), None)));
        };
        let batch = match self.sample.pop_front() {
            Some(batch) => batch,
            None => match self.rows.fetch().await? {
                Fetched::Rows(batch) => batch,
                Fetched::Warning(warning) => return Ok(Some((RecordBatch::new_empty(schema), Some(warning)))),
                Fetched::End => return Ok(None),
            },
        };
        Ok(Some((self.convert(&batch, schema)?, None)))
    }

    /// Returns the warnings about the rows so far.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.rounded_columns.iter().map(|position| {
            let name = &self.rows.columns()[*position].name;
            format!("column {name} has been rounded to one scale for all rows; cast it to text to keep all digits")
        })
    }

    async fn choose_schema(&mut self) -> StatementResult<SchemaRef> {
        let columns = Arc::clone(self.rows.columns());
        let needs_sample = columns.iter().any(|column| column.stored_type.is_none()) && !self.is_endless();
        let mut sample_bytes = 0;
        let mut is_complete = false;
        while needs_sample && !is_complete && sample_bytes < SAMPLE_BYTES {
            let batch = self.rows.next().await?;
            is_complete = batch.is_none();
            sample_bytes += batch.as_ref().map_or(0, RowBatch::size_bytes);
            self.sample.extend(batch);
        }
        let field = |(position, column): (usize, &ResultColumn)| {
            let data_type = column.stored_type.clone().unwrap_or_else(|| self.computed_type(position, is_complete));
            Field::new(&*column.name, in_session_zone(data_type, &self.context), true)
        };
        Ok(Arc::new(Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>())))
    }

    /// Returns the type of a computed column. It is text if no other type can hold the sample, as for an infinite date.
    fn computed_type(&self, position: usize, is_complete: bool) -> DataType {
        let data_type = &self.rows.columns()[position].data_type;
        let values: Vec<&Datum> = self.sample.iter().flat_map(RowBatch::rows).map(|row| &row[position]).collect();
        let modifier = match self.modifiers[position] {
            Some(Modifier::Decimal(digits, scale)) if digits >= DECIMAL_DIGITS_MAX.into() => {
                Some(Modifier::Decimal(DECIMAL_DIGITS_MAX.into(), scale_for(&values, scale, is_complete)))
            }
            other => other,
        };
        let preferred = arrow_type(data_type, modifier);
        if write_column(values, data_type, &preferred, &self.context).is_ok() { preferred } else { DataType::Utf8 }
    }

    fn convert(&mut self, batch: &RowBatch, schema: SchemaRef) -> StatementResult<RecordBatch> {
        let mut arrays = Vec::new();
        for (position, (column, field)) in self.rows.columns().iter().zip(schema.fields()).enumerate() {
            let values = batch.rows().map(|row| &row[position]);
            if column.stored_type.is_none() && values.clone().any(|value| is_rounded(value, field.data_type())) {
                self.rounded_columns.insert(position);
            }
            let array = write_column(values, &column.data_type, field.data_type(), &self.context);
            let hint = |error: StatementError| error.with_hint(format!("Cast column {} to text.", column.name));
            arrays.push(array.map_err(hint)?);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(batch.row_count()));
        RecordBatch::try_new_with_options(schema, arrays, &options)
            .map_err(|error| StatementError::internal(error.to_string()))
    }
}

/// Returns the scale of a column that begins with `values`, and whose plan has led to the `expected` scale.
fn scale_for(values: &[&Datum], expected: i16, is_complete: bool) -> i16 {
    let numbers = values.iter().flat_map(|value| match value {
        Datum::Array(array) => &array.elements[..],
        other => std::slice::from_ref(*other),
    });
    let numbers: Vec<&Numeric> =
        numbers.filter_map(|value| if let Datum::Numeric(number) = value { Some(number) } else { None }).collect();
    let seen = numbers.iter().map(|number| number.scale()).max().unwrap_or(expected);
    // A smaller scale is a bound, whereas this one is a guess.
    let is_guess = expected >= DEFAULT_SCALE.into();
    let wanted = if is_guess && is_complete { seen } else { seen.max(expected) };
    let largest = numbers.iter().map(|number| number.abs()).max().unwrap_or(Numeric::ZERO);
    let limit = 10_i128.pow(DECIMAL_DIGITS_MAX.into());
    let mut scales = (0..=wanted.min(DECIMAL_DIGITS_MAX.into())).rev();
    scales.find(|scale| largest.to_scaled(*scale).is_some_and(|digits| digits < limit)).unwrap_or(0)
}

/// Returns whether a value has more significant digits than its column keeps.
fn is_rounded(value: &Datum, column_type: &DataType) -> bool {
    match (value, column_type) {
        (Datum::Numeric(number), DataType::Decimal128(_, scale)) => {
            number.scale() > (*scale).into() && number.trim_scale().scale() > (*scale).into()
        }
        (Datum::Array(array), DataType::List(element) | DataType::Map(element, _)) => {
            array.elements.iter().any(|value| is_rounded(value, element.data_type()))
        }
        (Datum::Record(values), DataType::Struct(fields)) => {
            values.iter().zip(fields).any(|(value, field)| is_rounded(value, field.data_type()))
        }
        _ => false,
    }
}
