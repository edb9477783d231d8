//! Resolves the names, types and overloads of a syntax tree by PostgreSQL's rules, and builds its plan.
//!
//! A query that PostgreSQL accepts has PostgreSQL's meaning. Where PostgreSQL would raise an error, the binder also
//! accepts some forms of Flink's and DataFusion's dialects, and a comment there calls them extensions.

mod access;
mod aggregate;
mod assignment;
mod build;
mod call;
mod coerce;
mod collation;
mod column_name;
mod cte;
mod environment;
mod expression;
mod from;
mod grouping;
mod hypothetical;
mod intrinsics;
mod join;
mod json;
mod missing;
mod operator;
mod query;
mod sample;
mod scope;
mod select;
mod table_function;
mod type_name;
mod window;

use std::mem;
use std::sync::Arc;

use sqlparser::ast;
use weir_pg_types::{Context, Error, Modifier, Result, SqlState, Type};

use crate::plan::{ColumnId, Expr, ExprKind, OutputColumn, Query, TableRef};
use crate::syntax::{self, ParsedQuery};
use collation::AsciiCollations;
use cte::Cte;
pub use environment::{Environment, ForeignCall, View};
use scope::{Clause, Level, Role};

/// The most expressions that a query may expand to. Aliases and `(row).*` repeat theirs.
const EXPRESSIONS_MAX: usize = 1 << 20;
/// The most items in FROM and subqueries that a query may expand to, with those of its views.
const RELATIONS_MAX: usize = 400;

/// Binds a query. The type of a parameter is inferred if it is `unknown` or missing in `parameter_types`.
pub fn bind_query(query: &ParsedQuery, parameter_types: &[Type], environment: &dyn Environment) -> Result<Query> {
    let mut parameters: Vec<_> = parameter_types.iter().map(|declared| Parameter::new(declared, None)).collect();
    parameters.resize(parameters.len().max(query.parameter_count), Parameter::new(&Type::UNKNOWN, None));
    let mut binder = Binder::new(environment, parameters);
    let rows = match query.targets.as_slice() {
        [] => binder.query(&query.query)?,
        targets => binder.assigned_query(&query.query, targets)?,
    };
    let rows = binder.resolve_unknown_columns(rows)?;
    let output = rows.columns.iter().zip(rows.ids()).map(|(column, id)| OutputColumn {
        id,
        name: Arc::clone(&column.name),
        data_type: column.value.data_type.clone(),
        modifier: column.value.modifier,
        origin: binder.columns[id.0].origin.clone(),
    });
    let output = output.collect();
    let parameter_types = binder.parameter_types()?;
    Ok(Query { root: rows.relation, output, column_types: binder.column_types(), parameter_types })
}

/// An expression outside of a query.
#[derive(Clone, Debug)]
pub struct BoundExpression {
    /// The expression. Its type is not `unknown`.
    pub expr: Expr,
    /// The types of its variables, as in [`Query::column_types`].
    pub column_types: Vec<Type>,
}

/// Binds an expression over `$1` to `$n`, without subqueries, aggregates, window functions and set-returning functions.
/// A [`Context`](weir_pg_types::Context) can serve as the environment.
pub fn bind_expression(
    sql: &str,
    parameters: &[(Type, Option<Modifier>)],
    environment: &dyn Environment,
) -> Result<BoundExpression> {
    let parameters = parameters.iter().map(|(data_type, modifier)| Parameter::new(data_type, *modifier));
    let mut binder = Binder::new(environment, parameters.collect());
    let expr = binder.expr(&syntax::parse_expression(sql)?)?;
    let expr = binder.resolve_unknown(expr)?;
    if expr.has_subquery() {
        return Err(Error::unsupported("a subquery in this expression"));
    }
    Ok(BoundExpression { expr, column_types: binder.column_types() })
}

/// Returns the name of the column for an expression without an alias and without subqueries.
pub fn column_name(sql: &str) -> Result<Arc<str>> {
    Ok(Binder::new(&Context::default(), Vec::new()).column_name(&syntax::parse_expression(sql)?))
}

#[derive(Clone)]
struct Parameter {
    data_type: Type,
    modifier: Option<Modifier>,
    is_used: bool,
}

impl Parameter {
    fn new(data_type: &Type, modifier: Option<Modifier>) -> Self {
        Self { data_type: data_type.clone(), modifier, is_used: false }
    }
}

/// The type, the origin and the role of a [`ColumnId`].
struct ColumnInfo {
    data_type: Type,
    origin: Option<(TableRef, usize)>,
    role: Role,
    /// The number of levels around the one in which the column has its role.
    depth: usize,
}

/// What the plan has so far.
#[derive(Clone, Copy, Default)]
struct Counts {
    collations: AsciiCollations,
    ctes: usize,
    expressions: usize,
    relations: usize,
}

struct Binder<'a> {
    environment: &'a dyn Environment,
    parameters: Vec<Parameter>,
    columns: Vec<ColumnInfo>,
    /// The innermost level.
    level: Level,
    /// The levels around it, from the outermost one.
    outer_levels: Vec<Level>,
    /// The common table expressions in scope, from the outermost one.
    ctes: Vec<Cte>,
    counts: Counts,
    /// The name of the column of the scalar subquery that was bound last.
    subquery_name: Arc<str>,
}

impl<'a> Binder<'a> {
    fn new(environment: &'a dyn Environment, parameters: Vec<Parameter>) -> Self {
        Self {
            environment,
            parameters,
            columns: Vec::new(),
            level: Level::default(),
            outer_levels: Vec::new(),
            ctes: Vec::new(),
            counts: Counts::default(),
            subquery_name: Arc::default(),
        }
    }

    fn depth(&self) -> usize {
        self.outer_levels.len()
    }

    fn enter_level(&mut self) {
        self.outer_levels.push(mem::take(&mut self.level));
    }

    /// An error ends the binding, so only a success needs to leave its level.
    fn leave_level(&mut self) {
        self.level = self.outer_levels.pop().unwrap_or_default();
    }

    fn expr_in(&mut self, clause: Clause, expr: &ast::Expr) -> Result<Expr> {
        let enclosing = mem::replace(&mut self.level.clause, clause);
        let bound = self.expr(expr);
        self.level.clause = enclosing;
        bound
    }

    fn new_column(&mut self, data_type: &Type, role: Role) -> ColumnId {
        self.columns.push(ColumnInfo { data_type: data_type.clone(), origin: None, role, depth: self.depth() });
        ColumnId(self.columns.len() - 1)
    }

    /// Returns a new column for the results of an expression, and a reference to it.
    fn column_for(&mut self, value: &Expr) -> (ColumnId, Expr) {
        let id = self.new_column(&value.data_type, Role::Internal);
        if let ExprKind::Column(source) = value.kind {
            self.columns[id.0].origin = self.columns[source.0].origin.clone();
        }
        (id, Expr { modifier: value.modifier, ..self.reference(id) })
    }

    fn reference(&self, id: ColumnId) -> Expr {
        build::typed(ExprKind::Column(id), self.columns[id.0].data_type.clone())
    }

    fn count_expressions(&mut self, count: usize) -> Result<()> {
        self.counts.expressions += count;
        if self.counts.expressions > EXPRESSIONS_MAX { Err(syntax::too_complex()) } else { Ok(()) }
    }

    fn count_relation(&mut self) -> Result<()> {
        self.counts.relations += 1;
        if self.counts.relations > RELATIONS_MAX { Err(syntax::too_complex()) } else { Ok(()) }
    }

    fn column_types(self) -> Vec<Type> {
        self.columns.into_iter().map(|column| column.data_type).collect()
    }

    fn parameter_types(&self) -> Result<Vec<Type>> {
        let resolve = |(index, parameter): (usize, &Parameter)| match &parameter.data_type {
            known if *known != Type::UNKNOWN => Ok(known.clone()),
            // As an extension, a parameter that is only tested for NULL is a string.
            _ if parameter.is_used => Ok(Type::TEXT),
            _ => Err(SqlState::INDETERMINATE_DATATYPE
                .error(format!("could not determine data type of parameter ${}", index + 1))),
        };
        self.parameters.iter().enumerate().map(resolve).collect()
    }
}
