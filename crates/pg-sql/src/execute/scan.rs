//! Reads tables and literal rows.

use std::sync::Arc;

use weir_pg_catalog::{Index, KeyRange, RowSource, Table};
use weir_pg_types::{Comparison, Datum, Result};

use super::compiler::Compiler;
use super::expression::Expression;
use super::frame::{Frame, Input, Operator};
use crate::plan::{ColumnId, Expr, IndexAccess, KeyCondition, ScanDirection, TableRef};

/// The number of ranges above which the whole table is read instead.
const RANGES_MAX: usize = 100_000;

struct Scan {
    table: Arc<dyn Table>,
    columns: Vec<ColumnId>,
    positions: Vec<usize>,
    access: Option<Access>,
    source: Option<Box<dyn RowSource>>,
    batch: Vec<Datum>,
    row_count: usize,
    next_row: usize,
}

/// An [`IndexAccess`] whose expressions are compiled.
struct Access {
    index: Arc<dyn Index>,
    conditions: Vec<Condition>,
    direction: Option<ScanDirection>,
}

/// A [`KeyCondition`] whose expressions are compiled.
struct Condition {
    prefix: Vec<Option<Expression>>,
    bounds: Vec<(Comparison, Expression)>,
    excludes_null: bool,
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
        access: Option<&IndexAccess>,
    ) -> Result<Input> {
        let (columns, positions) = columns.iter().copied().unzip();
        Ok(Box::new(Scan {
            table: Arc::clone(&table.0),
            columns,
            positions,
            access: access.map(|access| self.access(access)).transpose()?,
            source: None,
            batch: Vec::new(),
            row_count: 0,
            next_row: 0,
        }))
    }

    fn access(&mut self, access: &IndexAccess) -> Result<Access> {
        let conditions =
            access.conditions.iter().map(|condition| self.key_condition(condition)).collect::<Result<_>>()?;
        Ok(Access { index: Arc::clone(&access.index.0), conditions, direction: access.direction })
    }

    fn key_condition(&mut self, condition: &KeyCondition) -> Result<Condition> {
        let prefix = condition.prefix.iter().map(|array| self.optional(array.as_ref())).collect::<Result<_>>()?;
        let bounds = condition.bounds.iter().map(|(comparison, value)| Ok((*comparison, self.expression(value)?)));
        Ok(Condition { prefix, bounds: bounds.collect::<Result<_>>()?, excludes_null: condition.excludes_null })
    }

    pub(super) fn values(&mut self, columns: &[ColumnId], rows: &[Vec<Expr>]) -> Result<Input> {
        let rows = rows.iter().map(|row| self.expressions(row)).collect::<Result<_>>()?;
        Ok(Box::new(Values { columns: columns.to_vec(), rows, next_row: 0 }))
    }
}

impl Access {
    /// Returns the ranges, or `None` if the whole table must be read. That includes a failure to compute them: the
    /// conditions from which they derive are evaluated for each row, and raise the error if a row reaches it.
    fn ranges(&self, frame: &mut Frame) -> Option<Vec<KeyRange>> {
        let mut ranges = Vec::new();
        for condition in &self.conditions {
            let mut template = KeyRange::default();
            if condition.excludes_null {
                template.exclude_null();
            }
            let mut prefixes = vec![Vec::new()];
            for (comparison, value) in &condition.bounds {
                match value.evaluate(frame).ok()? {
                    Datum::Null => prefixes.clear(),
                    value => template.restrict(*comparison, value),
                }
            }
            for array in &condition.prefix {
                let values = match array.as_ref().map(|array| array.evaluate(frame)).transpose().ok()? {
                    None => vec![Datum::Null],
                    Some(Datum::Array(array)) => {
                        array.elements.iter().filter(|value| !value.is_null()).cloned().collect()
                    }
                    Some(_) => Vec::new(),
                };
                if ranges.len() + prefixes.len() * values.len() > RANGES_MAX {
                    return None;
                }
                let extend = |prefix: &Vec<Datum>, value: &Datum| [prefix, std::slice::from_ref(value)].concat();
                prefixes =
                    values.iter().flat_map(|value| prefixes.iter().map(move |prefix| extend(prefix, value))).collect();
            }
            ranges.extend(prefixes.into_iter().map(|prefix| KeyRange { prefix, bounds: template.bounds.clone() }));
        }
        Some(ranges)
    }

    /// Begins to read these columns, or returns `None` if a scan of the table serves better.
    fn open(&self, columns: &[usize], frame: &mut Frame) -> Result<Option<Box<dyn RowSource>>> {
        let ranges = self.ranges(frame).or_else(|| self.direction.map(|_| vec![KeyRange::default()]));
        let is_backward = self.direction == Some(ScanDirection::Backward);
        ranges.map(|ranges| self.index.scan(&ranges, is_backward, columns)).transpose()
    }
}

impl Operator for Scan {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.row_count = 0;
        self.next_row = 0;
        let partial = self.access.as_ref().map(|access| access.open(&self.positions, frame)).transpose()?.flatten();
        self.source = Some(partial.map_or_else(|| Arc::clone(&self.table).scan(&self.positions), Ok)?);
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
