//! Reads tables and literal rows.

use std::sync::Arc;

use weir_pg_catalog::{RowSource, Table};
use weir_pg_types::{Datum, Result, Scalar, Type};

use super::compiler::Compiler;
use super::expression::Expression;
use super::frame::{Frame, Input, Operator};
use crate::plan::{ColumnId, Expr, TableRef};

/// The number of keys above which a table is scanned instead.
const LOOKUP_KEYS_MAX: usize = 100_000;

struct Scan {
    table: Arc<dyn Table>,
    columns: Vec<ColumnId>,
    positions: Vec<usize>,
    keys: Option<Vec<Vec<Expression>>>,
    source: Option<Box<dyn RowSource>>,
    batch: Vec<Datum>,
    row_count: usize,
    next_row: usize,
}

struct Values {
    columns: Vec<ColumnId>,
    rows: Vec<Vec<Expression>>,
    next_row: usize,
}

impl Compiler {
    pub(super) fn scan(
        &mut self,
        table: &TableRef,
        columns: &[(ColumnId, usize)],
        keys: Option<&[Vec<Expr>]>,
    ) -> Result<Input> {
        let (columns, positions) = columns.iter().copied().unzip();
        Ok(Box::new(Scan {
            table: Arc::clone(&table.0),
            columns,
            positions,
            keys: keys.map(|keys| self.rows(keys)).transpose()?,
            source: None,
            batch: Vec::new(),
            row_count: 0,
            next_row: 0,
        }))
    }

    pub(super) fn values(&mut self, columns: &[ColumnId], rows: &[Vec<Expr>]) -> Result<Input> {
        Ok(Box::new(Values { columns: columns.to_vec(), rows: self.rows(rows)?, next_row: 0 }))
    }

    fn rows(&mut self, rows: &[Vec<Expr>]) -> Result<Vec<Vec<Expression>>> {
        rows.iter().map(|row| self.expressions(row)).collect()
    }
}

impl Scan {
    /// Returns the distinct keys, or `None` if the table must be scanned. That includes a failure to compute them: the
    /// conditions from which they derive are evaluated for each row, and raise the error if a row reaches it.
    fn lookup_keys(&self, frame: &mut Frame) -> Option<Vec<Vec<Datum>>> {
        let mut keys = Vec::new();
        for arrays in self.keys.as_ref()? {
            let mut prefixes = vec![Vec::new()];
            for (array, position) in arrays.iter().zip(self.table.index_columns()) {
                let array = array.evaluate(frame).ok()?;
                let elements = if let Datum::Array(array) = &array { &array.elements[..] } else { &[] };
                if keys.len() + prefixes.len() * elements.len() > LOOKUP_KEYS_MAX {
                    return None;
                }
                let data_type = &self.table.columns()[*position].data_type;
                let values = elements.iter().filter(|value| can_match(value, data_type));
                let extend = |prefix: &Vec<Datum>, value: &Datum| [prefix, std::slice::from_ref(value)].concat();
                prefixes = values.flat_map(|value| prefixes.iter().map(move |prefix| extend(prefix, value))).collect();
            }
            keys.append(&mut prefixes);
        }
        keys.sort_unstable();
        keys.dedup();
        Some(keys)
    }
}

/// Returns whether a column can be equal to a value, which can have a wider type.
fn can_match(value: &Datum, column_type: &Type) -> bool {
    match (value, column_type.scalar()) {
        (Datum::Null, _) => false,
        (Datum::Int(value), Some(Scalar::Int2)) => i16::try_from(*value).is_ok(),
        (Datum::Int(value), Some(Scalar::Int4)) => i32::try_from(*value).is_ok(),
        _ => true,
    }
}

impl Operator for Scan {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.row_count = 0;
        self.next_row = 0;
        self.source = match self.lookup_keys(frame) {
            Some(keys) if keys.is_empty() => None,
            Some(keys) => Some(Arc::clone(&self.table).lookup(&self.positions, &keys)?),
            None => Some(Arc::clone(&self.table).scan(&self.positions)?),
        };
        Ok(())
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        frame.cancellation.check()?;
        while self.next_row == self.row_count {
            let Some(source) = &mut self.source else { return Ok(false) };
            self.batch.clear();
            let Some(row_count) = source.next_batch(&mut self.batch)? else { return Ok(false) };
            self.row_count = row_count;
            self.next_row = 0;
            frame.cancellation.check()?;
        }
        let row = &mut self.batch[self.next_row * self.columns.len()..];
        frame.write(&self.columns, row.iter_mut().map(std::mem::take));
        self.next_row += 1;
        Ok(true)
    }
}

impl Operator for Values {
    fn open(&mut self, _: &mut Frame) -> Result<()> {
        self.next_row = 0;
        Ok(())
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        frame.cancellation.check()?;
        let Some(row) = self.rows.get(self.next_row) else { return Ok(false) };
        for (column, value) in self.columns.iter().zip(row) {
            frame[*column] = value.evaluate(frame)?;
        }
        self.next_row += 1;
        Ok(true)
    }
}
