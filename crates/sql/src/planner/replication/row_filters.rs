//! Binds the conditions with which `REPLICATE DATABASE` selects the rows of its tables.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::Volatility;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::{Location, Token};
use weir_connector_kinds::replication::{ROW_FILTER, ReplicatedColumn, ReplicatedTable, RowFilter};
use weir_types::{Error, Result};

use crate::bind::{Context, Scope};
use crate::error::{invalid, placed, without_position};
use crate::relations::join::filtered;
use crate::relations::{Column, Rel, column, internal, substitute};
use crate::syntax::characters::tokens;
use crate::syntax::script::parse_expression;

/// Parses the option of the table that the user has written as `table`.
pub(super) fn parse(table: &str, condition: &str, at: Location) -> Result<RowFilter> {
    let tokens = tokens(condition).map_err(|error| of_option(table, error, at))?;
    let words = tokens.iter().filter_map(|token| match &token.token {
        Token::Word(word) => Some(word.value.to_lowercase()),
        _ => None,
    });
    Ok(RowFilter { table: table.to_owned(), condition: condition.to_owned(), words: words.collect() })
}

/// Returns the `rows` that satisfy a filter.
pub(super) fn apply(
    filter: &RowFilter,
    (table, rows): (&ReplicatedTable, Arc<Rel>),
    time_zone: &str,
    at: Location,
) -> Result<Arc<Rel>> {
    let bind = || {
        let stored = Context::new(Scope::nameless(&rows.columns), at, time_zone);
        let mut columns = rows.columns.clone();
        let mut values: Vec<Expr> = (0..columns.len()).map(column).collect();
        for (index, text) in table.columns.iter().enumerate().filter_map(|(index, it)| Some((index, value_of(it)?))) {
            let value = stored.bind(&parse_expression(&text)?)?;
            columns[index] = Column::plain(&columns[index].name, value.data_type, true);
            values[index] = value.expr;
        }
        let context = Context::new(Scope::nameless(&columns), at, time_zone);
        let condition = context.condition(&parse_expression(&filter.condition)?)?.expr;
        let is_changing = |node: &Expr| {
            Ok(matches!(node, Expr::ScalarFunction(call) if call.func.signature().volatility != Volatility::Immutable))
        };
        if condition.exists(is_changing).map_err(internal)? {
            return Err(invalid(at, "the result must depend only on the row")
                .with_hint("Replace the current time or the random number with a constant."));
        }
        Ok(substitute(&condition, &mut |index| values[index].clone()))
    };
    let condition = bind().map_err(|error| of_option(&filter.table, error, at))?;
    filtered(rows, vec![condition])
}

/// Returns the expression for the value of a column, if the string that carries it would compare differently.
fn value_of(column: &ReplicatedColumn) -> Option<String> {
    let name = format!("`{}`", column.name.replace('`', "``"));
    match column
        .source_type
        .split('(')
        .next()
        .filter(|_| column.sql_type == "STRING" && !column.source_type.ends_with(']'))?
    {
        "character" | "bpchar" => Some(format!("RTRIM({name})")),
        "real" | "float" | "float unsigned" => Some(format!("CAST({name} AS FLOAT)")),
        "double precision" | "double" | "double unsigned" => Some(format!("CAST({name} AS DOUBLE)")),
        "numeric" | "decimal" => {
            // PostgreSQL sorts NaN above all numbers.
            let limit = format!("CAST('{}.{}' AS DECIMAL(38, 18))", "9".repeat(20), "9".repeat(18));
            let beyond_range =
                format!("CASE WHEN {name} LIKE '-%' THEN -{limit} WHEN {name} IS NOT NULL THEN {limit} END");
            Some(format!("COALESCE(TRY_CAST({name} AS DECIMAL(38, 18)), {beyond_range})"))
        }
        _ => None,
    }
}

fn of_option(table: &str, error: Error, at: Location) -> Error {
    let cause = without_position(error);
    placed(at, Error { message: format!("option '{ROW_FILTER}{table}' is invalid: {}", cause.message), ..cause })
}
