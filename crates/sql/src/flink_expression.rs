//! Binds and evaluates one expression of Flink's dialect, so that queries in PostgreSQL's dialect can call Flink's functions.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::physical_expr::PhysicalExpr;
use sqlparser::ast::{self, Ident};
use sqlparser::tokenizer::Location;
use weir_functions::{decode_expr, encode_expr, failure};
use weir_sql_visit::SyntaxTree;
use weir_types::{Error, Result};

use crate::bind::{Context, Scope};
use crate::error::without_position;
use crate::reference;
use crate::relations::{Column, numbered_schema};
use crate::syntax::script;

/// A bound expression over the columns of its arguments.
#[derive(Clone, Debug)]
pub struct FlinkExpression {
    /// The type of the result.
    pub result_type: DataType,
    /// Whether the result can differ for the same arguments.
    pub is_volatile: bool,
    arguments: SchemaRef,
    expr: Arc<dyn PhysicalExpr>,
}

/// Returns whether Flink's dialect has a function of this name, in any case.
pub fn is_flink_function(name: &str) -> bool {
    reference::lookup(name).is_some()
}

/// Binds a scalar expression in which `$1` to `$n` stand for the `arguments`. Many functions need their formats, paths and
/// units as literals in the text.
///
/// # Errors
/// `INVALID_SQL` or `UNSUPPORTED`, without a position.
pub fn flink_expression(sql: &str, arguments: &[DataType], time_zone: &str) -> Result<FlinkExpression> {
    let columns = (1..).zip(arguments).map(|(number, it)| Column::plain(format!("${number}"), it.clone(), true));
    let columns: Vec<Column> = columns.collect();
    let mut expr = script::parse_expression(sql).map_err(without_position)?;
    expr.rewrite_expressions(|part| {
        if let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), .. }) = part {
            *part = ast::Expr::Identifier(Ident::new(name.as_str()));
        }
    });
    let context = Context::new(Scope::nameless(&columns), Location::new(1, 1), time_zone);
    let value = context.bind(&expr).map_err(without_position)?;
    let arguments = Arc::clone(numbered_schema(&columns)?.inner());
    let expr = decode_expr(&encode_expr(&value.expr, sql.to_owned())?, &arguments)?;
    Ok(FlinkExpression { result_type: value.data_type, is_volatile: value.expr.is_volatile(), arguments, expr })
}

impl FlinkExpression {
    /// Returns the results for `rows` rows, with one column for each argument.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the expression fails for a row.
    pub fn evaluate(&self, columns: Vec<ArrayRef>, rows: usize) -> Result<ArrayRef> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.arguments), columns, &options)
            .map_err(|error| Error::internal(error.to_string()))?;
        let evaluate = || self.expr.evaluate(&batch)?.into_array(rows);
        weir_functions::bounded(i32::MAX as usize, evaluate).map_err(|error| Error::invalid(failure::reason(&error)))
    }
}
