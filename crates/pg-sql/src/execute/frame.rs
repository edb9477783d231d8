//! The state that the operators of one query share.

use std::ops::{Index, IndexMut};
use std::sync::Arc;

use weir_pg_types::{Context, Datum, Result};

use super::Cancellation;
use super::cte::CommonTable;
use super::subquery::Subquery;
use crate::plan::ColumnId;

/// A source of rows.
pub(super) trait Operator: Send {
    /// Starts at the first row. An operator is opened again for each row of an enclosing query or join.
    fn open(&mut self, frame: &mut Frame) -> Result<()>;

    /// Writes the next row to the frame, or returns false at the end, after which it is not called until the next `open`.
    /// The caller must not change the row's columns before the end, because a join does not write its left row again.
    fn next(&mut self, frame: &mut Frame) -> Result<bool>;
}

/// The input of an operator.
pub(super) type Input = Box<dyn Operator>;

/// The current value of each column, and the state of everything that expressions and several operators refer to.
pub(super) struct Frame {
    pub(super) values: Vec<Datum>,
    /// The arguments of the calls in progress.
    pub(super) stack: Vec<Datum>,
    pub(super) context: Context,
    pub(super) cancellation: Cancellation,
    /// A subquery is absent while it runs.
    pub(super) subqueries: Vec<Option<Box<Subquery>>>,
    pub(super) common_tables: Vec<CommonTable>,
}

impl Frame {
    pub(super) fn new(column_count: usize, context: Context, cancellation: Cancellation) -> Self {
        let values = vec![Datum::Null; column_count];
        Self { values, stack: Vec::new(), context, cancellation, subqueries: Vec::new(), common_tables: Vec::new() }
    }

    pub(super) fn read(&self, columns: &[ColumnId]) -> impl Iterator<Item = Datum> {
        columns.iter().map(|column| self[*column].clone())
    }

    pub(super) fn write(&mut self, columns: &[ColumnId], values: impl IntoIterator<Item = Datum>) {
        columns.iter().zip(values).for_each(|(column, value)| self[*column] = value);
    }

    pub(super) fn write_nulls(&mut self, columns: &[ColumnId]) {
        self.write(columns, std::iter::repeat(Datum::Null));
    }
}

impl Index<ColumnId> for Frame {
    type Output = Datum;

    fn index(&self, column: ColumnId) -> &Datum {
        &self.values[column.0]
    }
}

impl IndexMut<ColumnId> for Frame {
    fn index_mut(&mut self, column: ColumnId) -> &mut Datum {
        &mut self.values[column.0]
    }
}

/// The outer columns and common tables from which a buffered result was computed.
pub(super) struct Dependencies {
    /// Each column, with its value at the last check.
    columns: Vec<(ColumnId, Datum)>,
    /// The position of each table in the frame, with its version at the last check.
    common_tables: Vec<(usize, u64)>,
    /// Whether the result is both volatile and correlated. As in PostgreSQL, one that is only volatile is computed once.
    is_always_stale: bool,
    is_checked: bool,
}

impl Dependencies {
    pub(super) fn new(columns: impl IntoIterator<Item = ColumnId>, common_tables: &[usize], is_volatile: bool) -> Self {
        let columns: Vec<_> = columns.into_iter().map(|column| (column, Datum::Null)).collect();
        let common_tables = common_tables.iter().map(|position| (*position, 0)).collect();
        Self { is_always_stale: is_volatile && !columns.is_empty(), columns, common_tables, is_checked: false }
    }

    /// Returns whether the result must be computed again, as it must at the first call.
    pub(super) fn have_changed(&mut self, frame: &Frame) -> bool {
        let mut have_changed = !std::mem::replace(&mut self.is_checked, true) || self.is_always_stale;
        for (column, value) in &mut self.columns {
            if !is_identical(value, &frame[*column]) {
                value.clone_from(&frame[*column]);
                have_changed = true;
            }
        }
        for (position, version) in &mut self.common_tables {
            let current = frame.common_tables[*position].version;
            have_changed |= std::mem::replace(version, current) != current;
        }
        have_changed
    }

    /// Records that the result could not be computed.
    pub(super) fn reset(&mut self) {
        self.is_checked = false;
    }
}

/// Returns true only if no function can tell two values apart, and always for a value and its clone.
pub(super) fn is_identical(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Float(left), Datum::Float(right)) => left.to_bits() == right.to_bits(),
        (Datum::Numeric(left), Datum::Numeric(right)) => left == right && left.scale() == right.scale(),
        (Datum::Padded(left), Datum::Padded(right)) => left == right,
        (Datum::Interval(left), Datum::Interval(right)) => {
            (left.months, left.days, left.microseconds) == (right.months, right.days, right.microseconds)
        }
        (Datum::Jsonb(left), Datum::Jsonb(right)) => Arc::ptr_eq(left, right),
        (Datum::Array(left), Datum::Array(right)) => Arc::ptr_eq(left, right),
        (Datum::Record(left), Datum::Record(right)) => Arc::ptr_eq(left, right),
        _ => left == right,
    }
}
