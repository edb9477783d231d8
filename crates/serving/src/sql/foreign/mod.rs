//! The functions that PostgreSQL lacks: those of Flink's dialect, and DataFusion's. Both compute on Arrow's columns.

mod flink;

use weir_functions::postgres::foreign::constant;
use weir_functions::postgres::library;
use weir_pg_sql::bind::ForeignCall;
use weir_pg_sql::plan::{Expr, ExprKind, FunctionCall, Query};
use weir_pg_types::arrow::type_of;
use weir_pg_types::resolve::{Resolution, overload};
use weir_pg_types::{Context, SqlState, Type, registry};

use crate::error::{StatementError, StatementResult};

/// Resolves a call. If both libraries accept it, DataFusion's function is used.
pub(super) fn function(name: &str, arguments: &[Expr], context: &Context) -> StatementResult<Option<ForeignCall>> {
    if let ("approx_percentile_cont" | "quantile_cont", [fraction, value]) = (name, arguments)
        && constant(fraction).is_some()
        && constant(value).is_none()
    {
        return percentile(arguments).map(Some);
    }
    let resolved = match library::resolve(name, arguments, context) {
        Some(Ok(implementation)) => Some(Ok(implementation)),
        failed => flink::resolve(name, arguments, context).filter(|own| own.is_ok() || failed.is_none()).or(failed),
    };
    match resolved {
        Some(Ok(implementation)) => Ok(Some(implementation.into_call(name, arguments))),
        // The binder reports the mismatch of a function that PostgreSQL has.
        Some(Err(reason)) if registry().overloads(name).is_empty() => Err(mismatch(name, arguments, &reason)),
        _ => Ok(None),
    }
}

/// Resolves DataFusion's names for `percentile_cont(fraction) WITHIN GROUP (ORDER BY value)`.
fn percentile(arguments: &[Expr]) -> StatementResult<ForeignCall> {
    const NAME: &str = "percentile_cont";
    let types: Vec<Type> = arguments.iter().map(|argument| argument.data_type.clone()).collect();
    let Resolution { function, argument_types, result_type } = overload(NAME, registry().overloads(NAME), &types)?;
    let cast = |(argument, data_type): (&Expr, Type)| Expr {
        kind: ExprKind::Cast(Box::new(argument.clone())),
        data_type,
        modifier: None,
    };
    let arguments = arguments.iter().zip(argument_types).map(cast).collect();
    Ok(ForeignCall { call: FunctionCall { function, arguments }, result_type })
}

/// Resolves an expression of Flink's dialect, whose parameters stand for the `operands`.
pub(super) fn syntax(sql: &str, operands: &[Expr], context: &Context) -> StatementResult<ForeignCall> {
    Ok(flink::expression(sql, operands, context)?.into_call(sql, operands))
}

/// Makes DataFusion evaluate the calls whose pattern has a field of `strftime`, such as `%Y`. PostgreSQL would copy it.
pub(super) fn adopt_strftime_patterns(query: &mut Query, context: &Context) {
    query.root.rewrite(&mut |expr| {
        if let ExprKind::Call(FunctionCall { function, arguments }) = &expr.kind
            && library::has_strftime_pattern(expr)
            && let Some(Ok(implementation)) = library::resolve(&function.name, arguments, context)
            && type_of(&implementation.result_type).0 == expr.data_type
        {
            expr.kind = ExprKind::Call(implementation.into_call(&function.name, arguments).call);
        }
    });
}

fn mismatch(name: &str, arguments: &[Expr], reason: &StatementError) -> StatementError {
    let types: Vec<String> = arguments.iter().map(|argument| argument.data_type.to_string()).collect();
    let message = format!("function {name}({}) does not exist", types.join(", "));
    SqlState::UNDEFINED_FUNCTION.error(message).with_detail(&reason.report().message)
}
