//! Answers `SELECT columns FROM table WHERE key = value` without planning it.
//!
//! Invariant: a lookup returns exactly what the query engine would return. Any query for which that is not obvious is
//! left to the engine.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int8Array, Int16Array, Int32Array, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, LimitClause, Query, Select, SelectItem, SetExpr, TableFactor, TableWithJoins,
    Value,
};

use super::parameters::{Parameter, ParameterValue};
use super::syntax::{is_savepoint, name_parts, parameter_index};
use crate::error::StatementResult;
use crate::replica::TableVersion;
use crate::types::PgType;

/// A query that compares columns of one table with values. It is a lookup if these columns are the table's key.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) table: Vec<String>,
    /// The selected columns with their output names, or `None` for all.
    columns: Option<Vec<(String, String)>>,
    conditions: Vec<(String, Operand)>,
}

#[derive(Debug)]
enum Operand {
    Number(String),
    String(String),
    Parameter(usize),
}

/// A lookup in one version of a table.
#[derive(Debug)]
pub(super) struct BoundLookup {
    pub(super) schema: SchemaRef,
    version: Arc<TableVersion>,
    key: Vec<ArrayRef>,
    projection: Vec<usize>,
}

impl Lookup {
    pub(super) fn of(query: &Query) -> Option<Self> {
        let Query { with: None, body, order_by: None, limit_clause, fetch: None, locks, pipe_operators, .. } = query
        else {
            return None;
        };
        let SetExpr::Select(select) = &**body else { return None };
        let Select {
            distinct: None,
            top: None,
            projection,
            into: None,
            from,
            prewhere: None,
            selection: Some(selection),
            group_by: GroupByExpr::Expressions(groups, _),
            having: None,
            qualify: None,
            ..
        } = &**select
        else {
            return None;
        };
        let [TableWithJoins { relation: TableFactor::Table { name, alias, args: None, sample: None, .. }, joins }] =
            &from[..]
        else {
            return None;
        };
        let is_plain = locks.is_empty() && pipe_operators.is_empty() && groups.is_empty() && joins.is_empty();
        let last = name.0.last()?.as_ident()?;
        if !is_plain || !admits_a_row(limit_clause.as_ref()) || is_savepoint(last) {
            return None;
        }
        let qualifier = match alias {
            Some(alias) if !alias.columns.is_empty() => return None,
            Some(alias) => &alias.name.value,
            None => &last.value,
        };
        let selected = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(expr) => column(expr, qualifier).map(|name| (name.clone(), name)),
            SelectItem::ExprWithAlias { expr, alias } => Some((column(expr, qualifier)?, alias.value.clone())),
            _ => None,
        };
        let columns = match &projection[..] {
            [SelectItem::Wildcard(options)] if *options == Default::default() => None,
            [] => return None,
            items => Some(items.iter().map(selected).collect::<Option<_>>()?),
        };
        let mut conditions = Vec::new();
        collect_conditions(selection, qualifier, &mut conditions)?;
        Some(Self { table: name_parts(name), columns, conditions })
    }

    /// Returns the type of the column that a parameter is compared with.
    pub(super) fn parameter_type(&self, index: usize, schema: &Schema) -> Option<PgType> {
        let (name, _) =
            self.conditions.iter().find(|(_, operand)| matches!(operand, Operand::Parameter(own) if *own == index))?;
        Some(PgType::of(schema.field_with_name(name).ok()?.data_type()))
    }

    /// Returns the lookup with its key, unless the query engine must run the query.
    pub(super) fn bind(&self, version: &Arc<TableVersion>, parameters: &[Parameter]) -> Option<BoundLookup> {
        let schema = version.schema();
        let key_columns = version.definition.primary_key();
        if key_columns.len() != self.conditions.len() {
            return None;
        }
        let key_value = |column: &usize| {
            let field = schema.field(*column);
            let (_, operand) = self.conditions.iter().find(|(name, _)| name == field.name())?;
            operand.value(field.data_type(), parameters)
        };
        let key = key_columns.iter().map(key_value).collect::<Option<_>>()?;
        let version = Arc::clone(version);
        let Some(columns) = &self.columns else {
            return Some(BoundLookup {
                schema: Arc::clone(schema),
                version,
                key,
                projection: (0..schema.fields().len()).collect(),
            });
        };
        let position = |name: &String| schema.fields().iter().position(|field| field.name() == name);
        let projection: Vec<usize> = columns.iter().map(|(name, _)| position(name)).collect::<Option<_>>()?;
        let field = |(column, (_, name)): (&usize, &(String, String))| {
            Field::new(name, schema.field(*column).data_type().clone(), true)
        };
        let fields: Vec<Field> = projection.iter().zip(columns).map(field).collect();
        Some(BoundLookup { schema: Arc::new(Schema::new(fields)), version, key, projection })
    }
}

impl BoundLookup {
    pub(super) fn run(&self) -> StatementResult<Option<RecordBatch>> {
        let Some(found) = self.version.lookup(&self.key)?.next().transpose()? else { return Ok(None) };
        let columns = self.projection.iter().map(|column| Arc::clone(found.rows.column(*column))).collect();
        Ok(Some(RecordBatch::try_new(Arc::clone(&self.schema), columns)?))
    }
}

impl Operand {
    fn of(expr: &Expr) -> Option<Self> {
        let Expr::Value(value) = expr else { return None };
        match &value.value {
            Value::Number(digits, _) => Some(Self::Number(digits.clone())),
            Value::SingleQuotedString(text) => Some(Self::String(text.clone())),
            _ => parameter_index(expr).map(Self::Parameter),
        }
    }

    /// Returns the operand as a value of a key column, if it is a string or an integer of that type.
    fn value(&self, data_type: &DataType, parameters: &[Parameter]) -> Option<ArrayRef> {
        let is_string = *data_type == DataType::Utf8;
        let text = match self {
            Self::Number(digits) if !is_string => digits,
            Self::Number(_) => return None,
            Self::String(text) => text,
            Self::Parameter(index) => {
                let Parameter { kind, value: ParameterValue::Scalar(text) } = parameters.get(*index)? else {
                    return None;
                };
                let fits = if is_string { kind.scalar.is_string() } else { kind.scalar.is_integer() };
                fits.then_some(text)?
            }
        };
        Some(match data_type {
            DataType::Utf8 => Arc::new(StringArray::from_iter_values([text])),
            DataType::Int8 => Arc::new(Int8Array::from_value(text.parse().ok()?, 1)),
            DataType::Int16 => Arc::new(Int16Array::from_value(text.parse().ok()?, 1)),
            DataType::Int32 => Arc::new(Int32Array::from_value(text.parse().ok()?, 1)),
            DataType::Int64 => Arc::new(Int64Array::from_value(text.parse().ok()?, 1)),
            _ => return None,
        })
    }
}

/// Returns whether a LIMIT leaves a result of one row unchanged.
fn admits_a_row(limit: Option<&LimitClause>) -> bool {
    match limit {
        None => true,
        Some(LimitClause::LimitOffset { limit: Some(limit), offset: None, limit_by }) if limit_by.is_empty() => {
            matches!(Operand::of(limit), Some(Operand::Number(digits)) if digits.parse().is_ok_and(|rows: u32| rows > 0))
        }
        Some(_) => false,
    }
}

fn column(expr: &Expr, qualifier: &str) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(parts) => match &parts[..] {
            [table, name] if table.value == qualifier => Some(name.value.clone()),
            _ => None,
        },
        _ => None,
    }
}

fn collect_conditions(expr: &Expr, qualifier: &str, conditions: &mut Vec<(String, Operand)>) -> Option<()> {
    match expr {
        Expr::Nested(inner) => collect_conditions(inner, qualifier, conditions),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            collect_conditions(left, qualifier, conditions)?;
            collect_conditions(right, qualifier, conditions)
        }
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
            let condition = |name: &Expr, value: &Expr| column(name, qualifier).zip(Operand::of(value));
            conditions.push(condition(left, right).or_else(|| condition(right, left))?);
            Some(())
        }
        _ => None,
    }
}
