//! Turns a plan into operators.
//!
//! Invariant: an operator compiles its expressions before its inputs, and a right input before a left one. The columns that
//! are marked as used at any time are then those that later operators read, which are the only ones worth buffering.

use std::sync::Arc;

use weir_pg_types::{Context, Error, Result, Type};

use super::cte::CommonTable;
use super::frame::{Dependencies, Frame, Input};
use super::resources::Reservation;
use super::subquery::Subquery;
use super::{Cancellation, Resources};
use crate::plan::{ColumnId, CteId, JoinKind, References, Relation};

/// The state of the compilation of one plan. The module of each operator has the method that creates it.
pub(super) struct Compiler {
    resources: Arc<Resources>,
    column_types: Vec<Type>,
    is_used: Vec<bool>,
    pub(super) subqueries: Vec<Option<Box<Subquery>>>,
    pub(super) common_tables: Vec<CommonTable>,
}

impl Compiler {
    pub(super) fn new(resources: Arc<Resources>, column_types: Vec<Type>) -> Self {
        let is_used = vec![false; column_types.len()];
        Self { resources, column_types, is_used, subqueries: Vec::new(), common_tables: Vec::new() }
    }

    pub(super) fn into_frame(self, context: Context, cancellation: Cancellation) -> Frame {
        let frame = Frame::new(self.is_used.len(), context, cancellation);
        Frame { subqueries: self.subqueries, common_tables: self.common_tables, ..frame }
    }

    pub(super) fn relation(&mut self, relation: &Relation) -> Result<Input> {
        match relation {
            Relation::Scan { table, columns } => self.scan(table, columns, None),
            Relation::IndexScan { table, columns, access } => self.scan(table, columns, Some(access)),
            Relation::Values { columns, rows } => self.values(columns, rows),
            Relation::Filter { input, condition } => self.filter(input, condition),
            Relation::Project { input, columns } => self.project(input, columns),
            Relation::ProjectSet { input, calls, ordinality } => self.project_set(input, calls, *ordinality),
            Relation::Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, condition } => {
                self.nested_loop(*kind, left, right, condition)
            }
            Relation::Join { kind, left, right, condition } => self.hash_join(*kind, left, right, &[], condition),
            Relation::HashJoin { kind, left, right, keys, condition } => {
                self.hash_join(*kind, left, right, keys, condition)
            }
            Relation::Cache { input, keys } => self.cache(input, keys),
            Relation::Aggregate { input, keys, grouping_sets, set_index, calls } => {
                self.aggregate(input, keys, grouping_sets, *set_index, calls)
            }
            Relation::Window { input, partition, order, calls } => self.window(input, partition, order, calls),
            Relation::Distinct { input, keys } => self.distinct(input, keys),
            Relation::Sort { input, keys } => self.sort(input, keys, None),
            Relation::TopSort { input, keys, count } => self.sort(input, keys, Some(*count)),
            Relation::Limit { input, offset, count, ties } => self.limit(input, offset.as_ref(), count.as_ref(), ties),
            Relation::SetOperation { operator, operands, columns } => self.set_operation(*operator, operands, columns),
            Relation::With { cte, definition, input } => self.with(*cte, definition, input),
            Relation::CteScan { cte, columns } => self.cte_scan(*cte, columns),
            Relation::RecursiveUnion { working_table, initial, step, is_distinct, columns } => {
                self.recursive_union(*working_table, initial, step, *is_distinct, columns)
            }
        }
    }

    pub(super) fn reservation(&self) -> Reservation {
        Reservation::new(&self.resources)
    }

    pub(super) fn column_type(&self, column: ColumnId) -> &Type {
        &self.column_types[column.0]
    }

    pub(super) fn mark_used(&mut self, columns: &[ColumnId]) {
        columns.iter().for_each(|column| self.is_used[column.0] = true);
    }

    /// Returns the columns of a relation that the expressions compiled so far read.
    pub(super) fn used_columns(&self, relation: &Relation) -> Vec<ColumnId> {
        relation.output_columns().into_iter().filter(|column| self.is_used[column.0]).collect()
    }

    /// Returns the position of a common table in the frame. Copies of a subquery have the same ids, and the last one is the
    /// one that is being compiled.
    pub(super) fn common_table_position(&self, cte: CteId) -> Result<usize> {
        let position = self.common_tables.iter().rposition(|table| table.id == cte);
        position.ok_or_else(|| Error::internal("a common table expression is not defined"))
    }

    pub(super) fn dependencies(&self, references: References) -> Result<Dependencies> {
        let positions: Result<Vec<_>> = references.ctes.iter().map(|cte| self.common_table_position(*cte)).collect();
        Ok(Dependencies::new(references.columns, &positions?, references.is_volatile))
    }
}
