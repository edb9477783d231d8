//! Lets expressions of PostgreSQL's dialect call functions that compute on Arrow's columns.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::array::timezone::Tz;
use arrow::datatypes::DataType;
use weir_pg_sql::bind::ForeignCall;
use weir_pg_sql::plan::{Expr, ExprKind, FunctionCall};
use weir_pg_sql::scale::expression_modifier;
use weir_pg_types::arrow::{arrow_type, read_column, type_of, write_column};
use weir_pg_types::{Body, Call, Context, Datum, Error, Function, Param, Result, Type, Volatility};

/// Returns the name by which Arrow and Flink know the session's time zone.
pub fn zone_name(context: &Context) -> Arc<str> {
    let name = context.time_zone.name();
    if name.starts_with(char::is_alphabetic) && name.parse::<Tz>().is_ok() {
        return name.into();
    }
    let minutes = context.time_zone.offset_at(context.statement_time) / 60;
    format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60).into()
}

/// Returns a type whose instants are in the session's time zone, which determines their dates and hours.
pub fn in_session_zone(data_type: DataType, context: &Context) -> DataType {
    match data_type {
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(unit, Some(zone_name(context))),
        other => other,
    }
}

/// A function for the arguments of one call. Constant arguments may be part of it.
pub struct Implementation {
    /// The computation.
    pub body: Body,
    /// The type of the result.
    pub result_type: DataType,
    /// When the result can vary.
    pub volatility: Volatility,
}

impl Implementation {
    /// Returns the call for which the function has been resolved.
    pub fn into_call(self, name: &str, arguments: &[Expr]) -> ForeignCall {
        let mut function = Function::new(name, &vec![Param::Any; arguments.len()], Param::Any, self.body);
        function.accepts_nulls().extension().with_volatility(self.volatility);
        let call = FunctionCall { function: Arc::new(function), arguments: arguments.to_vec() };
        ForeignCall { call, result_type: type_of(&self.result_type).0 }
    }
}

/// An argument that a function receives as a column.
#[derive(Clone, Debug)]
pub struct Input {
    pub(super) position: usize,
    data_type: Type,
    /// The type of the column.
    pub column_type: DataType,
}

impl Input {
    /// Describes the argument at a position of the call.
    pub fn new(position: usize, argument: &Expr, context: &Context) -> Self {
        let data_type = if argument.data_type == Type::UNKNOWN { Type::TEXT } else { argument.data_type.clone() };
        let column_type = in_session_zone(arrow_type(&data_type, expression_modifier(argument)), context);
        Self { position, data_type, column_type }
    }

    pub(super) fn column<'a>(
        &self,
        values: impl IntoIterator<Item = &'a Datum>,
        context: &Context,
    ) -> Result<ArrayRef> {
        write_column(values, &self.data_type, &self.column_type, context)
    }
}

/// Returns the value of an argument that is a constant.
pub fn constant(argument: &Expr) -> Option<&Datum> {
    if let ExprKind::Constant(value) = &argument.kind { Some(value) } else { None }
}

/// Returns the body of a function that `evaluate` computes from columns of one row.
pub fn scalar_body(
    inputs: Vec<Input>,
    evaluate: impl Fn(Vec<ArrayRef>) -> Result<ArrayRef> + Send + Sync + 'static,
) -> Body {
    Body::Scalar(Arc::new(move |call: &Call<'_>| {
        let columns = inputs.iter().map(|input| input.column([call.get(input.position)], call.context));
        only_value(&evaluate(columns.collect::<Result<_>>()?)?)
    }))
}

pub(super) fn only_value(column: &ArrayRef) -> Result<Datum> {
    read_column(column)?.pop().ok_or_else(|| Error::internal("a function has returned no value"))
}
