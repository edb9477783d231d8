//! Evaluates a single expression outside a query.

use std::path::PathBuf;
use std::sync::Arc;

use weir_pg_types::{Context, Datum, Error, Result, Type};

use super::compiler::Compiler;
use super::expression::Expression;
use super::frame::Frame;
use super::{Cancellation, Resources};
use crate::plan::{ColumnId, Expr, ExprKind};

/// A compiled expression over parameters, without subqueries. Threads can share it, and clones are cheap.
#[derive(Clone)]
pub struct ScalarProgram {
    expression: Arc<Expression>,
    /// The number of variables, after which the frame has the parameters.
    variable_count: usize,
    parameter_count: usize,
}

impl ScalarProgram {
    /// Compiles an expression.
    pub fn new(expr: &Expr) -> Result<Self> {
        if expr.has_subquery() || !expr.references().is_empty() {
            return Err(Error::internal("a scalar program can refer only to parameters"));
        }
        let mut expr = expr.clone();
        let mut variable_count = 0;
        let mut parameter_count = 0;
        expr.rewrite(&mut |expr| {
            if let ExprKind::Let { variable, .. } | ExprKind::AnyElement { element: variable, .. } = expr.kind {
                variable_count = variable_count.max(variable.0 + 1);
            }
        });
        expr.rewrite(&mut |expr| {
            if let ExprKind::Parameter(index) = expr.kind {
                parameter_count = parameter_count.max(index + 1);
                expr.kind = ExprKind::Column(ColumnId(variable_count + index));
            }
        });
        // Only relations need resources and the types of columns.
        let column_types = vec![Type::UNKNOWN; variable_count + parameter_count];
        let mut compiler = Compiler::new(Resources::new(0, PathBuf::new(), 0), column_types);
        Ok(Self { expression: Arc::new(compiler.expression(&expr)?), variable_count, parameter_count })
    }

    /// Returns the state for any number of evaluations.
    pub fn evaluator(&self, context: Context) -> Evaluator {
        let frame = Frame::new(self.variable_count + self.parameter_count, context, Cancellation::default());
        Evaluator { program: self.clone(), frame }
    }
}

/// Evaluates a [`ScalarProgram`] without allocating memory of its own.
pub struct Evaluator {
    program: ScalarProgram,
    frame: Frame,
}

impl Evaluator {
    /// Returns the value of the expression for these values of its parameters.
    pub fn evaluate(&mut self, parameters: &[Datum]) -> Result<Datum> {
        let parameters = parameters.get(..self.program.parameter_count);
        let parameters = parameters.ok_or_else(|| Error::internal("a parameter has no value"))?;
        self.frame.values[self.program.variable_count..].clone_from_slice(parameters);
        self.program.expression.evaluate(&mut self.frame)
    }
}
