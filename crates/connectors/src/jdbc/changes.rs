//! Reduces buffered rows to one change for each key, and turns them into statements.
//!
//! Deletes usually precede upserts, so that they release the values of unique keys.
//! A delete matches only its own spelling of a key.

use std::sync::Arc;

use arrow::array::{Array, UInt32Array};
use arrow::compute::take;
use arrow::row::{RowConverter, SortField};
use weir_connector_control::jdbc::spelling::{self, OtherSpelling};
use weir_connector_control::jdbc::staging::StagedRange;
use weir_connector_control::jdbc::target::{Conflict, StatementFrame, Target};
use weir_database_client::{ColumnDescription, Dialect, Literals};
use weir_dataflow::element::{Batch, RowOp};
use weir_types::{Error, Result};

use super::{KEYS_PER_STATEMENT, internal};
use crate::deferred_deletes::is_retraction;

/// The size at which a statement takes no further row. It is well below MySQL's default packet limit.
pub(super) const STATEMENT_BYTES: usize = 1 << 20;

/// The order in which upserts are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// By key, so that concurrent writers take their locks in the same order.
    Key,
    /// By arrival, so that the last change wins among keys that only the database considers equal.
    Arrival,
}

/// A way to write a batch to the target.
pub(super) enum Method {
    /// The net changes, in as few statements as possible.
    Bulk,
    /// The net changes by arrival, with the deletes at the end. In a table that references itself, an earlier delete would
    /// cascade to the rows that have moved to another parent.
    DeletesLast,
    /// The net changes by arrival, with at most `rows_max` rows in each INSERT.
    Ordered { conflict: Conflict, rows_max: usize },
    /// All changes by arrival. Two rows can exchange their values of another unique key only through an intermediate one.
    Unreduced,
}

impl Method {
    /// Returns the methods that can succeed although [`Method::Bulk`] has violated a unique key, the fastest first.
    pub(super) fn fallbacks(target: &Target) -> Vec<Self> {
        if !target.key.is_empty() {
            return vec![Self::Ordered { conflict: target.conflict.clone(), rows_max: 1 }, Self::Unreduced];
        }
        let Some(key) = target.other_keys.first() else { return Vec::new() };
        [usize::MAX, 1]
            .map(|rows_max| Self::Ordered { conflict: Conflict::SkipIdentical(key.clone()), rows_max })
            .into()
    }

    pub(super) fn statements(&self, target: &Target, batch: &Batch, response: OtherSpelling) -> Result<Vec<String>> {
        if let Some(count) = target.count {
            return super::counted_changes::statements(target, batch, count);
        }
        let statements = match self {
            Self::Bulk => {
                return Ok(ChangeSet::new(target, batch, Order::Key)?.statements(
                    &target.conflict,
                    response,
                    usize::MAX,
                ));
            }
            Self::Ordered { conflict, rows_max } => {
                ChangeSet::new(target, batch, Order::Arrival)?.statements(conflict, response, *rows_max)
            }
            Self::DeletesLast => {
                let changes = ChangeSet::new(target, batch, Order::Arrival)?;
                [changes.upsert_statements(&target.conflict, response, usize::MAX), changes.delete_statements()]
                    .concat()
            }
            Self::Unreduced => unreduced_statements(target, batch, response)?,
        };
        Ok(if target.dialect == Dialect::Postgres { vec![statements.join(";")] } else { statements })
    }
}

fn unreduced_statements(target: &Target, batch: &Batch, response: OtherSpelling) -> Result<Vec<String>> {
    let mut statements = Vec::new();
    let mut start = 0;
    for end in 1..=batch.len() {
        // A retraction is reduced with the next row, so that an update does not become a delete, which might cascade.
        if end == batch.len() || !is_retraction(batch, end - 1) {
            let change = ChangeSet::new(target, &batch.slice(start, end - start), Order::Arrival)?;
            statements.extend(change.statements(&target.conflict, response, 1));
            start = end;
        }
    }
    Ok(statements)
}

/// The net changes of a batch as SQL constants.
pub(super) struct ChangeSet<'a> {
    target: &'a Target,
    deletes: Tuples,
    upserts: Tuples,
    /// For each change in order, whether it is among the deletes.
    is_delete: Vec<bool>,
}

/// Some columns of some rows.
pub(super) struct Tuples {
    names: Vec<String>,
    pub(super) columns: Vec<Literals>,
    count: usize,
}

impl<'a> ChangeSet<'a> {
    pub(super) fn new(target: &'a Target, batch: &Batch, order: Order) -> Result<Self> {
        let mut rows = select_by_key(target, batch, |changes| changes.last().copied())?;
        if order == Order::Arrival {
            rows.sort_unstable();
        }
        Self::of_rows(target, batch, rows)
    }

    /// Like [`ChangeSet::new`] by arrival, but keeps the earlier changes of each key back to a delete. A commit uses
    /// them if the database rejects the last one.
    pub(super) fn with_substitutes(target: &'a Target, batch: &Batch) -> Result<Self> {
        let is_delete = |row: u32| batch.ops.as_ref().is_some_and(|ops| ops[row as usize] == RowOp::Delete as u8);
        let is_kept = |row: &u32| is_delete(*row) || !is_retraction(batch, *row as usize);
        let mut rows = select_by_key(target, batch, |changes| {
            let Some((last, earlier)) = changes.split_last() else { return Vec::new() };
            let start = earlier.iter().rposition(|row| is_delete(*row)).unwrap_or(0);
            earlier[start..].iter().copied().filter(is_kept).chain([*last]).collect()
        })?;
        rows.sort_unstable();
        Self::of_rows(target, batch, rows)
    }

    fn of_rows(target: &'a Target, batch: &Batch, rows: Vec<u32>) -> Result<Self> {
        let is_delete = |row: &u32| is_retraction(batch, *row as usize);
        let (deleted, written): (Vec<u32>, Vec<u32>) = rows.iter().copied().partition(is_delete);
        Ok(Self {
            target,
            is_delete: rows.iter().map(is_delete).collect(),
            deletes: Tuples::new(target, batch, target.key.iter().copied(), deleted, Literals::encode_as_stored)?,
            upserts: Tuples::new(target, batch, 0..target.columns.len(), written, Literals::encode)?,
        })
    }

    /// Returns the statements that apply the changes, with at most `rows_max` rows in each INSERT.
    fn statements(&self, conflict: &Conflict, response: OtherSpelling, rows_max: usize) -> Vec<String> {
        let mut statements = self.delete_statements();
        statements.extend(self.upsert_statements(conflict, response, rows_max));
        statements
    }

    fn upsert_statements(&self, conflict: &Conflict, response: OtherSpelling, rows_max: usize) -> Vec<String> {
        let Target { dialect, name, .. } = self.target;
        let key = self.target.key_columns();
        let StatementFrame { head, tail } =
            StatementFrame::with_spellings(*dialect, name, &self.upserts.names, conflict, &key, response);
        self.upserts.statements(&(head + "VALUES "), &tail, rows_max, |_| {})
    }

    fn delete_statements(&self) -> Vec<String> {
        let Target { dialect, name, .. } = self.target;
        let table = dialect.quote_table(name);
        let indexed = dialect.quote_list(&self.deletes.names);
        let exact = spelling::exact_list(&self.target.key_columns());
        let statement = |keys: String| {
            let delete = format!("DELETE FROM {table} WHERE ({indexed}) IN {keys}");
            if exact == indexed { delete } else { format!("{delete} AND ({exact}) IN {keys}") }
        };
        self.deletes.statements("(", ")", KEYS_PER_STATEMENT, |_| {}).into_iter().map(statement).collect()
    }

    /// Returns the statements that stage the changes, and extends `range` by them. The changes are numbered in their order.
    pub(super) fn staging_statements(&self, range: &mut StagedRange) -> Vec<String> {
        let writer = format!("{},", range.writer);
        let mut statements = Vec::new();
        for (tuples, deletes, state) in [(&self.deletes, true, ",1,"), (&self.upserts, false, ",0,")] {
            let mut numbers =
                self.is_delete.iter().zip(range.last + 1..).filter(|(is_delete, _)| **is_delete == deletes);
            let StatementFrame { head, tail } = range.insert(self.target.dialect, &tuples.names);
            statements.extend(tuples.statements(&(head + "VALUES "), &tail, usize::MAX, |sql| {
                sql.push_str(&writer);
                push_number(numbers.next().map_or(0, |(_, number)| number), sql);
                sql.push_str(state);
            }));
        }
        range.last += self.is_delete.len() as u64;
        statements
    }
}

fn push_number(number: u64, sql: &mut String) {
    if number >= 10 {
        push_number(number / 10, sql);
    }
    sql.push(char::from(b'0' + (number % 10) as u8));
}

/// Returns the rows that `select` chooses among those of each key, in the order of the keys, or all rows if the sink has no
/// key.
pub(super) fn select_by_key<Rows: IntoIterator<Item = u32>>(
    target: &Target,
    batch: &Batch,
    select: impl Fn(&[u32]) -> Rows,
) -> Result<Vec<u32>> {
    if target.key.is_empty() {
        return Ok((0..batch.len() as u32).collect());
    }
    let columns: Vec<_> = target.key.iter().map(|key| Arc::clone(batch.rows.column(target.columns[*key].0))).collect();
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let keys = RowConverter::new(fields).and_then(|converter| converter.convert_columns(&columns)).map_err(internal)?;
    let mut rows: Vec<(&[u8], u32)> = keys.iter().map(|key| key.data()).zip(0..).collect();
    rows.sort_unstable();
    let mut selected = Vec::new();
    let mut numbers = Vec::new();
    for changes in rows.chunk_by(|one, next| one.0 == next.0) {
        numbers.clear();
        numbers.extend(changes.iter().map(|(_, row)| *row));
        selected.extend(select(&numbers));
    }
    Ok(selected)
}

impl Tuples {
    pub(super) fn new(
        target: &Target,
        batch: &Batch,
        columns: impl Iterator<Item = usize>,
        rows: Vec<u32>,
        encode: fn(&dyn Array, &ColumnDescription) -> Result<Literals>,
    ) -> Result<Self> {
        let mut tuples = Self { names: Vec::new(), columns: Vec::new(), count: rows.len() };
        let rows = UInt32Array::from(rows);
        for (index, column) in columns.map(|column| &target.columns[column]) {
            let values = take(batch.rows.column(*index), &rows, None).map_err(internal)?;
            // A staging table would accept the row, and its commit could never succeed.
            if values.null_count() > 0 && !column.is_nullable && !column.is_auto_increment && !target.parks {
                return Err(Error::invalid(format!(
                    "column {} of database table {} does not accept NULL",
                    column.name, target.name
                )));
            }
            tuples.names.push(column.name.clone());
            tuples.columns.push(encode(&values, column)?);
        }
        Ok(tuples)
    }

    /// Lists the rows between `head` and `tail`. `prefix` appends the leading values of each row.
    pub(super) fn statements(
        &self,
        head: &str,
        tail: &str,
        rows_max: usize,
        mut prefix: impl FnMut(&mut String),
    ) -> Vec<String> {
        let mut statements = Vec::new();
        let mut rows = 0..self.count;
        while !rows.is_empty() {
            let mut sql = head.to_owned();
            for row in rows.by_ref().take(rows_max) {
                sql.push('(');
                prefix(&mut sql);
                for column in &self.columns {
                    sql.push_str(column.get(row));
                    sql.push(',');
                }
                sql.pop();
                sql.push_str("),");
                if sql.len() >= STATEMENT_BYTES {
                    break;
                }
            }
            sql.pop();
            statements.push(sql + tail);
        }
        statements
    }
}
