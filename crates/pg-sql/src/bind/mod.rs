//! Resolves the names, types and overloads of a syntax tree by PostgreSQL's rules, and builds its plan.

mod environment;

use weir_pg_types::{Error, Modifier, Result, Type};

use crate::plan::{Expr, Query};
use crate::syntax::{self, ParsedQuery};
pub use environment::{Environment, ForeignCall};

/// Binds a query. The type of a parameter is inferred if it is `unknown` or missing in `parameter_types`.
pub fn bind_query(query: &ParsedQuery, _parameter_types: &[Type], _environment: &dyn Environment) -> Result<Query> {
    Err(Error::unsupported(&query.query))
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
    _parameters: &[(Type, Option<Modifier>)],
    _environment: &dyn Environment,
) -> Result<BoundExpression> {
    Err(Error::unsupported(syntax::parse_expression(sql)?))
}
