//! The functions that PostgreSQL lacks: those of Flink's dialect, and DataFusion's. Both compute on Arrow's columns.

mod datafusion;
mod flink;

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::array::timezone::Tz;
use arrow::datatypes::DataType;
use weir_pg_sql::bind::ForeignCall;
use weir_pg_sql::plan::{Expr, ExprKind, FunctionCall, Query};
use weir_pg_sql::scale::expression_modifier;
use weir_pg_types::arrow::{arrow_type, read_column, type_of, write_column};
use weir_pg_types::resolve::{Resolution, overload};
use weir_pg_types::{Body, Call, Context, Datum, Function, Param, SqlState, Type, Volatility, registry};

use crate::error::{StatementError, StatementResult};

/// The functions that mean something else in DataFusion than in Weir's manual.
const FLINK_NAMES: [&str; 3] = ["date_format", "decode", "encode"];

/// Resolves a call. If both libraries accept it, DataFusion's function is used.
pub(super) fn function(name: &str, arguments: &[Expr], context: &Context) -> StatementResult<Option<ForeignCall>> {
    if let ("approx_percentile_cont" | "quantile_cont", [fraction, value]) = (name, arguments)
        && constant(fraction).is_some()
        && constant(value).is_none()
    {
        return percentile(arguments).map(Some);
    }
    let of_datafusion = (!FLINK_NAMES.contains(&name)).then(|| datafusion::resolve(name, arguments, context)).flatten();
    let resolved = match of_datafusion {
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
    let has_field =
        |pattern: &str| ["%Y", "%y", "%m", "%d", "%H", "%F", "%T"].iter().any(|field| pattern.contains(field));
    query.root.rewrite(&mut |expr| {
        if let ExprKind::Call(FunctionCall { function, arguments }) = &expr.kind
            && ["to_char", "to_date", "to_timestamp"].contains(&&*function.name)
            && arguments.get(1).and_then(constant).and_then(Datum::as_text).is_some_and(has_field)
            && let Some(Ok(implementation)) = datafusion::resolve(&function.name, arguments, context)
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

/// Returns the name by which Arrow and Flink know the session's time zone.
pub(crate) fn zone_name(context: &Context) -> Arc<str> {
    let name = context.time_zone.name();
    if name.starts_with(char::is_alphabetic) && name.parse::<Tz>().is_ok() {
        return name.into();
    }
    let minutes = context.time_zone.offset_at(context.statement_time) / 60;
    format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60).into()
}

/// Returns a type whose instants are in the session's time zone, which determines their dates and hours.
pub(super) fn in_session_zone(data_type: DataType, context: &Context) -> DataType {
    match data_type {
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(unit, Some(zone_name(context))),
        other => other,
    }
}

/// A function for the arguments of one call. Constant arguments may be part of it.
struct Implementation {
    body: Body,
    result_type: DataType,
    is_volatile: bool,
}

impl Implementation {
    fn into_call(self, name: &str, arguments: &[Expr]) -> ForeignCall {
        let mut function = Function::new(name, &vec![Param::Any; arguments.len()], Param::Any, self.body);
        let volatility = if self.is_volatile { Volatility::Volatile } else { Volatility::Stable };
        function.accepts_nulls().extension().with_volatility(volatility);
        let call = FunctionCall { function: Arc::new(function), arguments: arguments.to_vec() };
        ForeignCall { call, result_type: type_of(&self.result_type).0 }
    }
}

/// An argument that a function receives as a column.
#[derive(Clone, Debug)]
struct Input {
    position: usize,
    data_type: Type,
    column_type: DataType,
}

impl Input {
    fn new(position: usize, argument: &Expr, context: &Context) -> Self {
        let data_type = if argument.data_type == Type::UNKNOWN { Type::TEXT } else { argument.data_type.clone() };
        let column_type = in_session_zone(arrow_type(&data_type, expression_modifier(argument)), context);
        Self { position, data_type, column_type }
    }

    fn column<'a>(&self, values: impl IntoIterator<Item = &'a Datum>, context: &Context) -> StatementResult<ArrayRef> {
        write_column(values, &self.data_type, &self.column_type, context)
    }
}

fn constant(argument: &Expr) -> Option<&Datum> {
    if let ExprKind::Constant(value) = &argument.kind { Some(value) } else { None }
}

/// Returns the body of a function that `evaluate` computes from columns of one row.
fn scalar_body(
    inputs: Vec<Input>,
    evaluate: impl Fn(Vec<ArrayRef>) -> StatementResult<ArrayRef> + Send + Sync + 'static,
) -> Body {
    Body::Scalar(Arc::new(move |call: &Call<'_>| {
        let columns = inputs.iter().map(|input| input.column([call.get(input.position)], call.context));
        only_value(&evaluate(columns.collect::<StatementResult<_>>()?)?)
    }))
}

fn only_value(column: &ArrayRef) -> StatementResult<Datum> {
    read_column(column)?.pop().ok_or_else(|| StatementError::internal("a function has returned no value"))
}
