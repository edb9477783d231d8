//! The objects outside of a query to which its names refer.

use std::sync::Arc;

use weir_pg_catalog::Table;
use weir_pg_types::{Context, Function, Result, Type};

use crate::plan::{Expr, FunctionCall};
use crate::syntax::{ParsedQuery, TableName};

/// A call of a function that the registry does not have.
#[derive(Clone, Debug)]
pub struct ForeignCall {
    /// The call. The binder converts each argument of type `unknown` to `text`, or to the type of a cast around it.
    pub call: FunctionCall,
    /// The type of the result, or of each row.
    pub result_type: Type,
}

/// A named query, which is bound like a subquery wherever it is read.
pub struct View<'a> {
    /// The query, which has no parameters.
    pub query: &'a ParsedQuery,
    /// The names of the first columns.
    pub column_names: &'a [String],
    /// The objects to which the names in the query refer.
    pub environment: &'a dyn Environment,
}

/// The tables, functions and settings of a session.
pub trait Environment {
    /// Returns the settings with which literals are converted.
    fn context(&self) -> &Context;

    /// Returns one of the [`ParsedQuery::tables`], if it exists.
    fn table(&self, _name: &TableName) -> Result<Option<Arc<dyn Table>>> {
        Ok(None)
    }

    /// Returns one of the [`ParsedQuery::tables`], if it is a view.
    fn view(&self, _name: &TableName) -> Option<View<'_>> {
        None
    }

    /// Returns the overloads of a function that describes the session or its objects. They add to the registry's.
    fn functions(&self, _name: &str) -> Vec<Arc<Function>> {
        Vec::new()
    }

    /// Resolves a call of a function or an aggregate for which no other overload matches.
    fn foreign_function(&self, _name: &str, _arguments: &[Expr]) -> Result<Option<ForeignCall>> {
        Ok(None)
    }

    /// Resolves an expression that only Flink's dialect has, such as `TIMESTAMPADD(DAY, $1, $2)`. Its parameters stand
    /// for the `operands`.
    fn foreign_syntax(&self, _sql: &str, _operands: &[Expr]) -> Result<Option<ForeignCall>> {
        Ok(None)
    }
}

/// The settings alone are an environment without tables.
impl Environment for Context {
    fn context(&self) -> &Context {
        self
    }
}
