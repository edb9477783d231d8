//! Binds the queries whose rows are stored in a table. Their values get the types of its columns, as in an `INSERT`.

use sqlparser::ast::{self, SetExpr};
use weir_pg_types::{CastContext, Result, SqlState, Type, cast};

use super::Binder;
use super::coerce::types_of;
use super::query::{Rows, Tail, rows_of};
use super::scope::Clause;
use crate::plan::Relation;

impl Binder<'_> {
    pub(super) fn assigned_query(&mut self, query: &ast::Query, targets: &[(String, Type)]) -> Result<Rows> {
        if let SetExpr::Values(values) = &*query.body
            && query.with.is_none()
            && Tail::of(query)?.is_empty()
        {
            return self.assigned_values(values, targets);
        }
        let rows = self.query(query)?;
        let types = assigned_types(&rows.types(), targets)?;
        self.cast_columns(rows, &types)
    }

    /// Each value is cast by itself, so the rows need no common types.
    fn assigned_values(&mut self, values: &ast::Values, targets: &[(String, Type)]) -> Result<Rows> {
        self.enter_level();
        self.level.clause = Clause::Values;
        let mut rows: Vec<Vec<_>> = Vec::new();
        for row in &values.rows {
            let row = self.row_values(row)?;
            if rows.first().is_some_and(|first| first.len() != row.len()) {
                return Err(SqlState::SYNTAX_ERROR.error("VALUES lists must all be the same length"));
            }
            let types = assigned_types(&types_of(&row), targets)?;
            rows.push(
                row.into_iter().zip(&types).map(|(value, target)| self.coerce(value, target)).collect::<Result<_>>()?,
            );
        }
        let assigned = targets.iter().take(rows.first().map_or(0, Vec::len));
        let columns = assigned.map(|(name, target)| self.fresh_column(name.as_str().into(), target, None)).collect();
        self.leave_level();
        Ok(rows_of(columns, |columns| Relation::Values { columns, rows }))
    }
}

/// Returns the types of the first targets, one for each of the `sources`.
fn assigned_types(sources: &[Type], targets: &[(String, Type)]) -> Result<Vec<Type>> {
    if sources.len() > targets.len() {
        return Err(SqlState::SYNTAX_ERROR.error("INSERT has more expressions than target columns"));
    }
    let assigned = |(source, (name, target)): (&Type, &(String, Type))| match cast::context(source, target) {
        None | Some(CastContext::Explicit) => Err(SqlState::DATATYPE_MISMATCH
            .error(format!("column \"{name}\" is of type {target} but expression is of type {source}"))
            .with_hint("Cast the expression.")),
        Some(_) => Ok(target.clone()),
    };
    sources.iter().zip(targets).map(assigned).collect()
}
