//! Calls the functions of Flink's dialect.

use weir_functions::postgres::foreign::{Implementation, Input, constant, scalar_body, zone_name};
use weir_pg_sql::plan::Expr;
use weir_pg_types::{Context, Datum, Type, Volatility, io};
use weir_sql::{flink_expression, is_flink_function};

use crate::error::StatementResult;

/// Resolves a call, or returns `None` if no function has the name.
pub(super) fn resolve(name: &str, arguments: &[Expr], context: &Context) -> Option<StatementResult<Implementation>> {
    let placeholders: Vec<String> = (1..=arguments.len()).map(|number| format!("${number}")).collect();
    is_flink_function(name).then(|| expression(&format!("{name}({})", placeholders.join(", ")), arguments, context))
}

/// Resolves an expression whose parameters stand for the `operands`. It has no string literal of its own.
pub(super) fn expression(sql: &str, operands: &[Expr], context: &Context) -> StatementResult<Implementation> {
    let mut inputs = Vec::new();
    let mut parts = sql.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|character: char| character.is_ascii_digit());
        let position = part[..part.len() - rest.len()].parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let Some((position, operand)) = position.and_then(|position| Some((position, operands.get(position)?))) else {
            text.extend(["$", part]);
            continue;
        };
        text += &literal(operand, context).unwrap_or_else(|| {
            inputs.push(Input::new(position, operand, context));
            format!("${}", inputs.len())
        });
        text += rest;
    }
    let types: Vec<_> = inputs.iter().map(|input| input.column_type.clone()).collect();
    let bound = flink_expression(&text, &types, &zone_name(context))?;
    Ok(Implementation {
        result_type: bound.result_type.clone(),
        volatility: if bound.is_volatile { Volatility::Volatile } else { Volatility::Stable },
        body: scalar_body(inputs, move |columns| Ok(bound.evaluate(columns, 1)?)),
    })
}

/// Returns the text of a constant, because many functions accept their formats, paths and lengths only as literals.
fn literal(operand: &Expr, context: &Context) -> Option<String> {
    let data_type = &operand.data_type;
    Some(match constant(operand)? {
        Datum::Null if *data_type == Type::UNKNOWN => "NULL".to_owned(),
        Datum::Text(text) => format!("'{}'", text.replace('\'', "''")),
        Datum::Int(number) if *data_type == Type::INT4 => number.to_string(),
        value @ Datum::Numeric(number) if number.is_finite() && number.scale() > 0 => {
            io::to_text(value, data_type, context)
        }
        _ => return None,
    })
}
