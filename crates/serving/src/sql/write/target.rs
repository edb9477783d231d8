//! Converts the values of a statement to the rows of a table, and checks the constraints of single rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use weir_pg_catalog::Column;
use weir_pg_types::arrow::write_column;
use weir_pg_types::{Context, Datum, Modifier, Scalar, SqlState, Type, cast};
use weir_types::materialized::MaterializedTable;
use weir_types::writable::WRITE_BYTES_MAX;

use super::super::scope::schema_and_name;
use super::super::table::columns_of;
use super::too_large;
use crate::error::{StatementError, StatementResult, state};

/// The maximum size of the values of a statement. They are larger than their records.
const VALUE_BYTES_MAX: usize = 8 * WRITE_BYTES_MAX;

/// A table with the columns to which a statement assigns values.
#[derive(Debug)]
pub(crate) struct Target {
    pub(super) table: MaterializedTable,
    pub(super) columns: Vec<Column>,
    /// The positions of the assigned columns, in the order of the statement.
    pub(super) assigned: Vec<usize>,
}

/// The rows that one statement removes, and those that it adds afterwards.
#[derive(Debug, Default)]
pub(crate) struct RowChanges {
    pub(super) removed: Vec<RecordBatch>,
    pub(super) added: Vec<RecordBatch>,
    pub(crate) row_count: u64,
    value_bytes: usize,
}

impl RowChanges {
    /// Counts rows before they are converted.
    pub(crate) fn count(&mut self, rows: &[&[Datum]]) -> StatementResult<()> {
        self.row_count += rows.len() as u64;
        self.value_bytes += rows.iter().copied().flatten().map(Datum::size_bytes).sum::<usize>();
        if self.value_bytes > VALUE_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    /// Adds rows that consist of the values of the target's assigned columns.
    pub(crate) fn insert(&mut self, target: &Target, rows: &[&[Datum]], context: &Context) -> StatementResult<()> {
        self.count(rows)?;
        self.added.push(target.new_rows(rows, 0, context)?);
        Ok(())
    }
}

impl Target {
    /// Resolves the names of the assigned columns. Without names, all columns are assigned.
    pub(super) fn new(table: &MaterializedTable, names: &[String]) -> StatementResult<Self> {
        let columns = columns_of(table);
        let mut assigned = if names.is_empty() { Vec::from_iter(0..columns.len()) } else { Vec::new() };
        for name in names {
            let position = table.schema.index_of(name).map_err(|_| {
                let relation = schema_and_name(&table.name).1;
                SqlState::UNDEFINED_COLUMN.error(format!("column \"{name}\" of relation \"{relation}\" does not exist"))
            })?;
            if assigned.contains(&position) {
                return Err(SqlState::DUPLICATE_COLUMN.error(format!("column \"{name}\" specified more than once")));
            }
            assigned.push(position);
        }
        Ok(Self { table: table.clone(), columns, assigned })
    }

    /// Returns the names and the types of the assigned columns.
    pub(crate) fn assigned_columns(&self) -> Vec<(String, Type)> {
        self.assigned.iter().map(|position| self.column(*position)).collect()
    }

    pub(super) fn column(&self, position: usize) -> (String, Type) {
        (self.table.schema.field(position).name().clone(), self.columns[position].data_type.clone())
    }

    /// Converts rows that begin with the values of all columns.
    pub(super) fn old_rows(&self, rows: &[&[Datum]], context: &Context) -> StatementResult<RecordBatch> {
        self.batch(context, |position| Ok(rows.iter().map(|row| row[position].clone()).collect()))
    }

    /// Converts rows whose assigned values begin at `start`. The values before them are those of the old row, if any.
    pub(super) fn new_rows(&self, rows: &[&[Datum]], start: usize, context: &Context) -> StatementResult<RecordBatch> {
        self.batch(context, |position| {
            let assigned = self.assigned.iter().position(|own| *own == position).map(|index| start + index);
            let source = assigned.or((position < start).then_some(position));
            let values = rows.iter().map(|row| source.and_then(|source| row.get(source)).unwrap_or(&Datum::Null));
            values.map(|value| self.stored_value(position, value)).collect()
        })
    }

    fn batch(
        &self,
        context: &Context,
        values: impl Fn(usize) -> StatementResult<Vec<Datum>>,
    ) -> StatementResult<RecordBatch> {
        let fields = self.table.schema.fields();
        let array = |(position, column): (usize, &Column)| {
            let mut values = values(position)?;
            if self.table.primary_key().is_empty() {
                values.iter_mut().for_each(normalize);
            }
            write_column(&values, &column.data_type, fields[position].data_type(), context)
        };
        let arrays = self.columns.iter().enumerate().map(array).collect::<StatementResult<_>>()?;
        let batch = RecordBatch::try_new(Arc::new(Schema::new(fields.clone())), arrays);
        batch.map_err(|error| StatementError::internal(error.to_string()))
    }

    /// Applies the length, the precision and the NOT NULL constraint of a column.
    fn stored_value(&self, position: usize, value: &Datum) -> StatementResult<Datum> {
        let field = self.table.schema.field(position);
        if matches!(value, Datum::Null) && (!field.is_nullable() || self.table.primary_key().contains(&position)) {
            return Err(state::NOT_NULL_VIOLATION.error(format!(
                "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
                field.name(),
                schema_and_name(&self.table.name).1
            )));
        }
        let Column { data_type, modifier, .. } = &self.columns[position];
        let declared = self.table.type_details.get(&position).and_then(|details| details.length);
        match (field.data_type(), declared, modifier) {
            (DataType::Utf8, Some((length, _)), _) => {
                cast::assign_modifier(value, &Type::Scalar(Scalar::Varchar), Modifier::Length(length))
            }
            (DataType::Timestamp(..), Some((digits, _)), _) => {
                cast::assign_modifier(value, data_type, Modifier::Precision(digits.min(6) as u8))
            }
            (_, _, Some(modifier)) => cast::assign_modifier(value, data_type, *modifier),
            _ => Ok(value.clone()),
        }
    }
}

/// Gives zero and NaN the bits that they have in the keys of state. A table without a key stores its rows as such keys, and
/// must derive the records that remove them from what it has stored.
fn normalize(value: &mut Datum) {
    const QUIET_NAN: u64 = 0x7ff8 << 48;
    match value {
        Datum::Float(number) if number.is_nan() => *number = f64::from_bits(QUIET_NAN),
        Datum::Float(number) if *number == 0.0 => *number = 0.0,
        Datum::Array(array) => Arc::make_mut(array).elements.iter_mut().for_each(normalize),
        _ => {}
    }
}
