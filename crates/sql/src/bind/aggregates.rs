//! Binds aggregate function calls.
//!
//! LISTAGG and COLLECT are computed from the result of ARRAY_AGG, so they share its state. With ORDER BY, the array is
//! sorted each time it is emitted.

use arrow::datatypes::{DataType, Field};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Case, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Spanned};
use weir_functions::types;
use weir_pg_types::arrow::{contains_numeric_type, is_numeric_type};
use weir_types::graph::AggregateFunction;
use weir_types::spelling::plural;
use weir_types::{Error, Result};

use super::context::{Context, Value, call_placeholder};
use super::postgres::numerics::{FIXED_SCALE_HINT, comparable};
use crate::advice;
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::Call;
use crate::relations::simplify::{can_fail, conjunction};
use crate::syntax::dialect::Dialect;

/// An aggregate function as written in SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aggregate {
    /// An aggregate that the operators implement directly.
    Function(AggregateFunction),
    /// LISTAGG, which concatenates strings with a separator.
    Joined,
    /// COLLECT, which counts the occurrences of each value.
    Multiset,
    /// PERCENTILE.
    Percentile,
}

impl Aggregate {
    /// Looks up an aggregate by its uppercase name.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(Self::Function(match name {
            "COUNT" => AggregateFunction::Count,
            "SUM" => AggregateFunction::Sum,
            "MIN" => AggregateFunction::Min,
            "MAX" => AggregateFunction::Max,
            "AVG" => AggregateFunction::Avg,
            "STDDEV_POP" => AggregateFunction::StddevPop,
            "STDDEV_SAMP" | "STDDEV" => AggregateFunction::StddevSamp,
            "VAR_POP" => AggregateFunction::VarPop,
            "VAR_SAMP" | "VARIANCE" => AggregateFunction::VarSamp,
            // ANY_VALUE may return any value, so use the first.
            "FIRST_VALUE" | "ANY_VALUE" => AggregateFunction::FirstValue,
            "LAST_VALUE" => AggregateFunction::LastValue,
            "ARRAY_AGG" => AggregateFunction::ArrayAgg,
            "LISTAGG" | "STRING_AGG" => return Some(Self::Joined),
            "COLLECT" => return Some(Self::Multiset),
            "PERCENTILE" => return Some(Self::Percentile),
            _ => return None,
        }))
    }

    /// Returns the underlying aggregate that the operators compute.
    fn function(self) -> AggregateFunction {
        match self {
            Self::Function(function) => function,
            Self::Joined | Self::Multiset | Self::Percentile => AggregateFunction::ArrayAgg,
        }
    }
}

/// The arguments of an aggregate call, with its DISTINCT, ORDER BY and FILTER clauses.
#[derive(Clone, Copy)]
pub(super) struct Arguments<'e> {
    pub(super) distinct: bool,
    pub(super) values: &'e [&'e FunctionArgExpr],
    pub(super) order: &'e [ast::OrderByExpr],
    pub(super) filter: Option<&'e ast::Expr>,
}

impl<'e> Arguments<'e> {
    /// Creates an argument list without any clauses.
    pub(super) fn plain(values: &'e [&'e FunctionArgExpr]) -> Self {
        Self { distinct: false, values, order: &[], filter: None }
    }
}

/// A callback that registers an aggregate call and returns a placeholder for its result.
pub(super) type Collect<'c> = &'c dyn Fn(Call) -> Expr;

/// A callback that binds an aggregate's arguments in the given context and registers its call.
pub(super) type BindAggregate<'b> = &'b dyn Fn(Context<'_>, Collect<'_>) -> Result<Value>;

/// The function that sorts the collected values, and its additional arguments.
type Sorting = (&'static str, Vec<Value>);

/// Returns whether `name` is an aggregate function.
pub(crate) fn is_aggregate(name: &ast::ObjectName) -> bool {
    let name = match name.0.as_slice() {
        [part] => part.as_ident(),
        _ => None,
    };
    name.is_some_and(|name| Aggregate::named(&name.value.to_uppercase()).is_some())
}

impl Context<'_> {
    /// Binds an aggregate over the rows of a group.
    pub(super) fn aggregate(self, aggregate: Aggregate, name: &str, arguments: Arguments<'_>) -> Result<Value> {
        self.in_group(name, &|cx, collect| cx.collected(aggregate, name, arguments, collect))
    }

    /// Runs `bind` in the context of the rows of a group.
    pub(super) fn in_group(self, name: &str, bind: BindAggregate<'_>) -> Result<Value> {
        let Some(calls) = self.calls else {
            return Err(invalid(self.at, format!("the aggregate {name} cannot be used here"))
                .with_hint("Aggregates are allowed in SELECT and HAVING, and cannot be nested."));
        };
        let collect = |call: Call| {
            let mut calls = calls.borrow_mut();
            call_placeholder(calls.iter().position(|known| *known == call).unwrap_or_else(|| {
                calls.push(call);
                calls.len() - 1
            }))
        };
        let scalars = self.scalars.and_then(|scalars| scalars.of_rows());
        bind(Self { calls: None, scalars, ..self }, &collect)
    }

    /// Creates the error for the first of `args`, whose `value` an aggregate cannot compute with.
    fn not_numeric(self, name: &str, args: &[&FunctionArgExpr], value: &Value) -> Error {
        let hint = match args.first() {
            Some(FunctionArgExpr::Expr(expr)) if self.rules.dialect() != Dialect::Postgres => {
                advice::for_number(expr, &value.data_type)
            }
            _ => None,
        };
        Error { hint, ..invalid(self.at, format!("{name} does not take {}", value.type_name())) }
    }

    /// Binds an aggregate's arguments in this context and registers the call through `collect`.
    pub(super) fn collected(
        self,
        aggregate: Aggregate,
        name: &str,
        Arguments { distinct, values: args, order, filter }: Arguments<'_>,
        collect: Collect<'_>,
    ) -> Result<Value> {
        let function = aggregate.function();
        let mut separator = None;
        let mut fraction = None;
        let argument = match args {
            [FunctionArgExpr::Wildcard] if function == AggregateFunction::Count && !distinct => None,
            [FunctionArgExpr::Expr(expr)] => Some(self.bind(expr)?),
            [FunctionArgExpr::Expr(expr), FunctionArgExpr::Expr(by)] if aggregate == Aggregate::Joined => {
                separator = Some(self.separator(name, by)?);
                Some(self.bind(expr)?)
            }
            [FunctionArgExpr::Expr(expr), FunctionArgExpr::Expr(part)] if aggregate == Aggregate::Percentile => {
                fraction = Some(self.fraction(part)?);
                let number = self.bind(expr)?;
                if !types::is_numeric(&number.data_type) && !is_numeric_type(&number.data_type) {
                    return Err(self.not_numeric(name, args, &number));
                }
                Some(self.cast(number, &DataType::Float64)?)
            }
            [_] => return Err(invalid(self.at, format!("{name} does not take *"))),
            several @ [_, ..] if function == AggregateFunction::Count => Some(self.side_by_side(name, several)?),
            _ => {
                let takes = match aggregate {
                    Aggregate::Joined => "a string and a separator",
                    Aggregate::Percentile => "a number, and a fraction or an ARRAY of them",
                    Aggregate::Function(_) | Aggregate::Multiset => "one argument",
                };
                let what = format!("{name} with {}", plural(args.len(), "argument"));
                return Err(unsupported(self.at, what, format!("It takes {takes}.")));
            }
        };
        let is_compared = distinct || matches!(function, AggregateFunction::Min | AggregateFunction::Max);
        let has_numerics = argument.as_ref().is_some_and(|value| contains_numeric_type(&value.data_type));
        let what = "this aggregate of quotients or averages in a materialized view";
        refuse_if(
            is_compared && has_numerics && function != AggregateFunction::Count,
            self.at,
            what,
            FIXED_SCALE_HINT,
        )?;
        let argument = argument.map(|it| if is_compared { comparable(it, self.at) } else { Ok(it) }).transpose()?;
        let data_type = match &argument {
            None => DataType::Int64,
            Some(value) if aggregate == Aggregate::Joined && value.data_type != DataType::Utf8 => {
                return Err(invalid(self.at, format!("{name} does not take {}", value.type_name()))
                    .with_hint("CAST it to STRING."));
            }
            Some(value) => {
                result_type(function, &value.data_type).ok_or_else(|| self.not_numeric(name, args, value))?
            }
        };
        let mut filter = filter.map(|filter| self.condition(filter)).transpose()?.map(|filter| filter.expr);
        // The operators evaluate an argument for every row, but PostgreSQL only for those that pass the filter.
        let guard = filter.as_ref().filter(|_| self.rules.dialect() == Dialect::Postgres).cloned();
        let guarded = |expr: Expr| match &guard {
            Some(guard) if can_fail(&expr) => {
                Expr::Case(Case::new(None, vec![(Box::new(guard.clone()), Box::new(expr))], None))
            }
            _ => expr,
        };
        // COUNT of a nested value only needs to know whether it is null, so it becomes a filtered COUNT(*).
        let is_counted = function == AggregateFunction::Count
            && !distinct
            && argument.as_ref().is_some_and(|value| value.data_type.is_nested());
        if let Some(value) = &argument
            && (is_counted || !matches!(aggregate, Aggregate::Function(_)))
            && value.nullable
            && !distinct
        {
            // Filter out nulls, which ARRAY_AGG keeps unless it has DISTINCT.
            let present = guarded(value.expr.clone()).is_not_null();
            filter = Some(match filter {
                Some(filter) => filter.and(present),
                None => present,
            });
        }
        let (argument, data_type, sorting) = match argument {
            Some(value) if !order.is_empty() => {
                let (gathered, sorting) = self.in_order(name, value, distinct, order)?;
                let list = result_type(function, &gathered.data_type).unwrap_or(data_type);
                (Some(gathered), list, Some(sorting))
            }
            argument => (argument, data_type, None),
        };
        let nullable = function != AggregateFunction::Count;
        let call = Call {
            function,
            // DISTINCT has no effect on MIN and MAX.
            distinct: distinct && !matches!(function, AggregateFunction::Min | AggregateFunction::Max),
            argument: argument.filter(|_| !is_counted).map(|value| guarded(value.expr)),
            filter,
            data_type: data_type.clone(),
            nullable,
        };
        let mut value = Value::new(collect(call), data_type, nullable);
        if let Some((sort, how)) = sorting {
            value = self.call(sort, std::iter::once(value).chain(how).collect())?;
        }
        match aggregate {
            Aggregate::Function(_) => Ok(value),
            Aggregate::Joined => {
                let separator = separator.unwrap_or_else(|| Value::literal(ScalarValue::from(",")));
                self.call("array_join", vec![value, separator])
            }
            Aggregate::Multiset => self.call("$multiset", vec![value]),
            Aggregate::Percentile => {
                let fraction = fraction.unwrap_or_else(|| Value::literal(ScalarValue::from(0.5)));
                self.call("$percentile", vec![value, fraction])
            }
        }
    }

    /// Returns a call's ORDER BY, from either its argument list or its WITHIN GROUP clause.
    pub(super) fn order_within<'e>(
        self,
        name: &str,
        args: &'e FunctionArguments,
        within_group: &'e [ast::OrderByExpr],
    ) -> Result<&'e [ast::OrderByExpr]> {
        let clauses = if let FunctionArguments::List(list) = args { list.clauses.as_slice() } else { &[] };
        let order = match (clauses, within_group) {
            ([], order) => order,
            ([FunctionArgumentClause::OrderBy(order)], []) => order,
            ([FunctionArgumentClause::OrderBy(_)], _) => {
                return Err(invalid(self.at, format!("{name} has ORDER BY twice")).with_hint("Remove one of them."));
            }
            _ => return Err(unsupported(self.at, "this clause within the arguments", "Remove it.")),
        };
        let is_list = matches!(
            Aggregate::named(name),
            Some(Aggregate::Joined | Aggregate::Function(AggregateFunction::ArrayAgg))
        );
        refuse_if(
            !order.is_empty() && !is_list,
            self.at,
            &format!("ORDER BY in {name}"),
            "Only LISTAGG and ARRAY_AGG accept it.",
        )?;
        Ok(order)
    }

    /// Returns the value to collect for an ordered aggregate, and how to sort the collected array.
    fn in_order(
        self,
        name: &str,
        value: Value,
        distinct: bool,
        order: &[ast::OrderByExpr],
    ) -> Result<(Value, Sorting)> {
        let mut parts = Vec::new();
        let mut letters = String::new();
        for by in order {
            let key = comparable(self.bind(&by.expr)?, start(by.expr.span(), self.at))?;
            let sort = self.sort_by(&key, by)?;
            if parts.is_empty() && key.expr == value.expr {
                // The first sort key is the value itself, so further keys would only reorder equal values.
                let how = [!sort.descending, sort.nulls_first].map(|flag| Value::literal(ScalarValue::from(flag)));
                return Ok((value, ("array_sort", how.into())));
            }
            let letter = if sort.descending { 'd' } else { 'a' };
            letters.push(if sort.nulls_first { letter.to_ascii_uppercase() } else { letter });
            parts.push(key);
        }
        if distinct {
            return Err(invalid(self.at, format!("{name} with DISTINCT can only be ordered by its argument"))
                .with_hint(format!("Write {name}(DISTINCT x ORDER BY x), or group the rows by the value first.")));
        }
        parts.push(value);
        Ok((self.row_of(parts)?, ("$ordered", vec![Value::literal(ScalarValue::from(letters))])))
    }

    /// Combines the arguments of a multi-argument COUNT into one value that preserves distinctness: a JSON string, or a
    /// ROW if any is nested. The result is NULL if any argument is NULL.
    fn side_by_side(self, name: &str, values: &[&FunctionArgExpr]) -> Result<Value> {
        let mut parts = vec![lit("NULL")];
        let mut present = Vec::new();
        let mut whole = Vec::new();
        for value in values {
            let FunctionArgExpr::Expr(expr) = value else {
                return Err(invalid(self.at, format!("{name} does not take * together with other arguments")));
            };
            let value = self.bind(expr)?;
            let value = if contains_numeric_type(&value.data_type) { comparable(value, self.at)? } else { value };
            if value.data_type == DataType::Null {
                return Err(invalid(self.at, format!("{name} cannot compare values of type {}", value.type_name())));
            }
            if value.nullable {
                present.push(value.expr.clone().is_not_null());
            }
            whole.push(value.clone());
            // JSON has neither NaN nor infinities.
            let value = if types::is_float(&value.data_type) { self.cast(value, &DataType::Utf8)? } else { value };
            parts.extend([value.expr, lit("SQL")]);
        }
        let together = match whole.iter().any(|value| value.data_type.is_nested()) {
            true => self.call("$row", whole)?,
            false => Value::new(self.udf("$json_array", parts)?, DataType::Utf8, false),
        };
        Ok(match conjunction(present) {
            None => together,
            Some(present) => {
                let whens = vec![(Box::new(present), Box::new(together.expr))];
                let case = Case { expr: None, when_then_expr: whens, else_expr: None };
                Value::new(Expr::Case(case), together.data_type, true)
            }
        })
    }

    /// Binds the fraction argument of PERCENTILE, which may be an array of fractions.
    fn fraction(self, expr: &ast::Expr) -> Result<Value> {
        let value = self.bind(expr)?;
        let target = match &value.data_type {
            DataType::List(_) => DataType::List(Field::new("element", DataType::Float64, true).into()),
            _ => DataType::Float64,
        };
        self.cast(value, &target)
    }

    /// Binds the separator of LISTAGG, which must be a string literal.
    fn separator(self, name: &str, expr: &ast::Expr) -> Result<Value> {
        let value = self.bind(expr)?;
        match value.as_literal() {
            Some(ScalarValue::Utf8(Some(_))) => Ok(value),
            _ => {
                let what = format!("{name} with a separator that is not a string literal");
                Err(unsupported(start(expr.span(), self.at), what, format!("Write {name}(x, ', ').")))
            }
        }
    }
}

/// Returns an aggregate's result type, or `None` if it does not accept the argument type.
pub(crate) fn result_type(function: AggregateFunction, argument: &DataType) -> Option<DataType> {
    use AggregateFunction::{FirstValue, LastValue, Max, Min};
    let is_ordered = types::is_numeric(argument)
        || types::is_temporal(argument)
        || matches!(argument, DataType::Utf8 | DataType::Boolean | DataType::Binary);
    let is_kept = is_ordered || argument.is_nested();
    match (function, argument) {
        (AggregateFunction::Count, _) => Some(DataType::Int64),
        (AggregateFunction::ArrayAgg, _) => {
            is_kept.then(|| DataType::List(Field::new("element", argument.clone(), true).into()))
        }
        (FirstValue | LastValue, _) => is_kept.then(|| argument.clone()),
        (Min | Max, _) => is_ordered.then(|| argument.clone()),
        (AggregateFunction::Sum, DataType::Decimal128(_, scale)) => {
            Some(DataType::Decimal128(types::DECIMAL_PRECISION_MAX, *scale))
        }
        (_, DataType::Decimal128(_, scale)) => {
            Some(DataType::Decimal128(types::DECIMAL_PRECISION_MAX, (*scale).max(6)))
        }
        _ => types::is_numeric(argument).then(|| argument.clone()),
    }
}
