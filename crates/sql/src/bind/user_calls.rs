//! Binds the bodies of SQL functions and the calls of all user-defined functions.
//!
//! A table function is bound as an array of rows, which its caller unnests. An aggregate function keeps an accumulator
//! if its operator supports that. Otherwise `ARRAY_AGG` collects its arguments, and the function is applied to the array.

use std::cell::RefCell;
use std::ops::ControlFlow;

use arrow::datatypes::{DataType, Field};
use arrow::util::display::array_value_to_string;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Visitor};
use weir_functions::shape::Shape;
use weir_functions::types;
use weir_sql_visit::SyntaxTree;
use weir_types::function::{
    BoundFunction, DEFAULT_ARGUMENT, FunctionId, FunctionKind, Language, LiteralArguments, NULLABLE_OFFSET,
};
use weir_types::graph::AggregateFunction;
use weir_types::{Code, Result};

use super::aggregates::{Arguments, Collect};
use super::cast::castable;
use super::context::{Accumulators, Context, FrameAccumulator, Value};
use super::function_catalog::{Implementation, InlinedFunction};
use super::named_arguments::is_omitted;
use super::scope::Scope;
use crate::error::{invalid, placed, refuse_if, relocated};
use crate::relations::user_call::UserCall;
use crate::relations::{Call, Column, column_index, columns_of, substitute};
use crate::syntax::{ExternalFunction, SqlFunction};

const WITHOUT_ARGUMENTS: &str = "an aggregate function without arguments";

/// The maximum number of terms in one call of a SQL function after inlining.
const INLINED_TERMS_MAX: usize = 10_000;

/// A call of a Python or Java function, with arguments of the types that its signature has.
struct ResolvedCall {
    id: FunctionId,
    function: BoundFunction,
    arguments: Vec<Value>,
}

impl ResolvedCall {
    fn into_value(self, data_type: DataType) -> Value {
        let arguments = self.arguments.into_iter().map(|argument| argument.expr).collect();
        Value::new(UserCall::expr(self.id, &self.function, data_type.clone(), arguments), data_type, true)
    }
}

impl Context<'_> {
    /// Binds the body of a SQL function.
    pub(crate) fn sql_function(self, name: &str, function: &SqlFunction) -> Result<InlinedFunction> {
        let parameters: Vec<Column> = function
            .parameters
            .iter()
            .map(|(name, declared)| Column::plain(&name.value, declared.data_type.clone(), true))
            .collect();
        let plain = Context::new(Scope::nameless(&parameters), self.at, self.time_zone);
        let value = Context { functions: self.functions, ..plain }.bind(&function.expression)?;
        let result = function.result.data_type.clone();
        let body = self.coerce(value, &result, &format!("the result of function {name}"))?.expr;
        Ok(InlinedFunction { parameters, body, result })
    }

    /// Binds a call, or returns `None` if its function is not user-defined.
    pub(super) fn user_function(self, call: &ast::Function) -> Result<Option<Value>> {
        let Some((name, implementation)) = self.functions.and_then(|functions| functions.find(&call.name)) else {
            return Ok(None);
        };
        let (distinct, values) = self.user_arguments(name, implementation, call)?;
        let arguments = Arguments { distinct, filter: call.filter.as_deref(), ..Arguments::plain(&values) };
        let value = match implementation {
            Implementation::Invalid(error) if error.code == Code::PermissionDenied => Err(relocated(self.at, error)),
            Implementation::Invalid(error) => Err(invalid(self.at, format!("function {name} is no longer valid"))
                .with_detail(error.message.clone())
                .with_hint("Create the functions that it calls, or DROP it.")),
            Implementation::Inlined(function) => {
                self.check_not_aggregated(name, call, distinct)?;
                self.inline(name, function, self.bind_all(name, arguments)?)
            }
            Implementation::External(function) => self.external(name, function, call, arguments),
        };
        value.map(Some)
    }

    /// Binds the call of a table function as an array of rows.
    pub(crate) fn table_function(self, expr: &ast::Expr) -> Result<Value> {
        let no_table = |name: &dyn std::fmt::Display| {
            invalid(self.at, format!("{name} is not a user-defined table function"))
                .with_hint("Declare one with CREATE FUNCTION, or expand an array with CROSS JOIN UNNEST(…).")
        };
        let ast::Expr::Function(call) = expr else { return Err(no_table(expr)) };
        let Some((name, implementation @ Implementation::External(function))) =
            self.functions.and_then(|all| all.find(&call.name))
        else {
            return Err(no_table(&call.name));
        };
        let (distinct, values) = self.user_arguments(name, implementation, call)?;
        self.check_not_aggregated(name, call, distinct)?;
        let resolved = self.resolve_call(name, function, Arguments::plain(&values))?;
        if resolved.function.signature.kind != FunctionKind::Table {
            return Err(no_table(&name));
        }
        let rows = array_of(resolved.function.signature.result.clone());
        Ok(resolved.into_value(rows))
    }

    /// Returns whether an expression calls a user-defined aggregate function without OVER, outside its subqueries.
    pub(crate) fn calls_user_aggregates(self, expr: &ast::Expr) -> bool {
        let has_functions = self.functions.is_some_and(|functions| !functions.entries.is_empty());
        has_functions && expr.walk(&mut AggregateFinder { cx: self, depth: 0 }).is_break()
    }

    fn check_not_aggregated(self, name: &str, call: &ast::Function, distinct: bool) -> Result<()> {
        if distinct || call.filter.is_some() || call.over.is_some() {
            return Err(invalid(self.at, format!("{name} is not an aggregate function"))
                .with_hint("Remove DISTINCT, FILTER and OVER."));
        }
        Ok(())
    }

    fn bind_all(self, name: &str, arguments: Arguments<'_>) -> Result<Vec<Value>> {
        arguments.values.iter().map(|argument| self.bind(self.scalar_argument(name, argument)?)).collect()
    }

    fn coerce(self, value: Value, target: &DataType, what: &str) -> Result<Value> {
        if !types::casts_implicitly(&value.data_type, target) {
            let message = format!("{what} must be {}, but is {}", types::name(target), value.type_name());
            return Err(invalid(self.at, message).with_hint("Add a CAST."));
        }
        self.cast(value, target)
    }

    fn inline(self, name: &str, function: &InlinedFunction, values: Vec<Value>) -> Result<Value> {
        let InlinedFunction { parameters, body, result } = function;
        if values.len() != parameters.len() {
            let names: Vec<&str> = parameters.iter().map(|parameter| parameter.name.as_str()).collect();
            return Err(invalid(self.at, format!("function {name} is called with the wrong number of arguments"))
                .with_hint(format!("Write {name}({}).", names.join(", "))));
        }
        let mut uses = vec![0_usize; parameters.len()];
        columns_of(body, &mut |index| uses[index] += 1);
        let mut terms = Shape::of(body).nodes;
        let mut arguments = Vec::with_capacity(values.len());
        for ((value, parameter), uses) in values.into_iter().zip(parameters).zip(uses) {
            let what = format!("argument {} of function {name}", parameter.name);
            if uses > 1 && value.expr.is_volatile() {
                return Err(invalid(self.at, format!("{what} is non-deterministic, and the function reads it twice"))
                    .with_hint("Compute the argument in a subquery, and pass its column."));
            }
            terms += uses * Shape::of(&value.expr).nodes;
            arguments.push(self.coerce(value, &parameter.data_type, &what)?.expr);
        }
        if terms > INLINED_TERMS_MAX {
            return Err(invalid(self.at, format!("function {name} expands to more than {INLINED_TERMS_MAX} terms"))
                .with_hint("Compute nested calls in a subquery."));
        }
        Ok(Value::new(substitute(body, &mut |index| arguments[index].clone()), result.clone(), true))
    }

    fn resolve_call(self, name: &str, function: &ExternalFunction, arguments: Arguments<'_>) -> Result<ResolvedCall> {
        let catalog = self.functions.ok_or_else(|| invalid(self.at, format!("function {name} does not exist")))?;
        let values = self.bind_all(name, arguments)?;
        let given = values.iter().map(|value| value.data_type.clone()).collect();
        let literals = match function.language {
            Language::Java => literal_arguments(&values, self.scope.columns),
            Language::Python => omitted_arguments(arguments),
        };
        let (id, function) = catalog.bind(name, function, given, literals).map_err(|error| placed(self.at, error))?;
        let cast = |(value, target): (Value, &DataType)| match castable(&value.data_type, target) {
            true => self.cast(value, target),
            false => Err(invalid(
                self.at,
                format!("function {name} takes {}, not {}", types::name(target), value.type_name()),
            )),
        };
        let arguments = values.into_iter().zip(&function.signature.arguments).map(cast).collect::<Result<_>>()?;
        Ok(ResolvedCall { id, function, arguments })
    }

    fn external(
        self,
        name: &str,
        function: &ExternalFunction,
        call: &ast::Function,
        arguments: Arguments<'_>,
    ) -> Result<Value> {
        let resolved = self.resolve_call(name, function, arguments)?;
        match resolved.function.signature.kind {
            FunctionKind::Scalar => {
                self.check_not_aggregated(name, call, arguments.distinct)?;
                let result = resolved.function.signature.result.clone();
                Ok(resolved.into_value(result))
            }
            FunctionKind::Table => Err(invalid(self.at, format!("the table function {name} cannot be used here"))
                .with_hint(format!("Write FROM t, LATERAL TABLE({name}(…))."))),
            // The arguments of an aggregate have another context, so they are bound again.
            FunctionKind::Aggregate { .. } | FunctionKind::WholeGroupAggregate => {
                let bind = |cx: Context<'_>, collect: Collect<'_>| {
                    cx.user_aggregate(cx.resolve_call(name, function, arguments)?, arguments, collect)
                };
                match &call.over {
                    Some(window) => {
                        let ResolvedCall { id, function: BoundFunction { signature, .. }, .. } = resolved;
                        let settings = self.functions.map(|functions| &functions.settings);
                        let stores_rows = settings.is_some_and(|settings| settings.stores_rows);
                        let is_exempt =
                            settings.is_some_and(|settings| settings.accumulates_in_time) && !arguments.distinct;
                        let accumulator = (is_exempt || !stores_rows)
                            .then_some(FrameAccumulator { function: id, signature, is_cumulative_only: stores_rows })
                            .filter(|accumulator| accumulator.signature.kind != FunctionKind::WholeGroupAggregate);
                        Self { accumulators: Accumulators::Never, ..self }.in_frame(
                            name,
                            window,
                            accumulator.as_ref(),
                            &bind,
                        )
                    }
                    None => self.in_group(name, &bind),
                }
            }
        }
    }

    fn user_aggregate(self, call: ResolvedCall, arguments: Arguments<'_>, collect: Collect<'_>) -> Result<Value> {
        let ResolvedCall { id, function, arguments: values } = call;
        refuse_if(values.is_empty(), self.at, WITHOUT_ARGUMENTS, "Pass it a constant.")?;
        let row = self.row_of(values)?;
        let result = function.signature.result.clone();
        let rows = Call {
            function: AggregateFunction::ArrayAgg,
            argument: Some(row.expr),
            distinct: arguments.distinct,
            filter: arguments.filter.map(|filter| self.condition(filter)).transpose()?.map(|filter| filter.expr),
            data_type: array_of(row.data_type),
            nullable: true,
        };
        let expr = if has_accumulator(self.accumulators, function.signature.kind, arguments.distinct) {
            collect(Call { function: AggregateFunction::User(id), data_type: result.clone(), ..rows })
        } else {
            UserCall::expr(id, &function, result.clone(), vec![collect(rows)])
        };
        Ok(Value::new(expr, result, true))
    }
}

fn has_accumulator(accumulators: Accumulators, kind: FunctionKind, is_distinct: bool) -> bool {
    let FunctionKind::Aggregate { can_retract, can_merge, has_views } = kind else { return false };
    match accumulators {
        Accumulators::Never => false,
        Accumulators::IfMergeable => can_merge && !has_views && !is_distinct,
        Accumulators::UnlessDistinct => !is_distinct,
        Accumulators::UnlessDistinctWithoutRetract => can_retract || !is_distinct,
        Accumulators::Always => true,
    }
}

fn omitted_arguments(arguments: Arguments<'_>) -> LiteralArguments {
    let omitted = (0_u32..).zip(arguments.values).filter(|(_, value)| is_omitted(value));
    omitted.map(|(position, _)| (position, DEFAULT_ARGUMENT.to_owned())).collect()
}

fn literal_arguments(values: &[Value], columns: &[Column]) -> LiteralArguments {
    let text = |value: &Value| match &value.expr {
        Expr::Literal(literal, _) if !literal.is_null() => array_value_to_string(&literal.to_array().ok()?, 0).ok(),
        _ => None,
    };
    let is_nullable = |value: &Value| {
        let column = column_index(&value.expr).and_then(|index| columns.get(index));
        value.nullable && !column.is_some_and(|column| column.is_listed_without_null)
    };
    let nullable = (NULLABLE_OFFSET..).zip(values).filter(|(_, value)| is_nullable(value));
    let literals = (0..).zip(values).filter_map(|(position, value)| Some((position, text(value)?)));
    literals.chain(nullable.map(|(position, _)| (position, String::new()))).collect()
}

fn array_of(element: DataType) -> DataType {
    DataType::List(Field::new("element", element, true).into())
}

/// A visitor that stops at the first aggregate. Only its signature shows a function's kind, so each call is bound.
struct AggregateFinder<'a> {
    cx: Context<'a>,
    /// The nesting depth of subqueries.
    depth: u32,
}

impl Visitor for AggregateFinder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        let (ast::Expr::Function(call), 0) = (expr, self.depth) else { return ControlFlow::Continue(()) };
        let calls = RefCell::new(Vec::new());
        // An error is reported when the whole expression is bound.
        let bound = Context { calls: Some(&calls), ..self.cx }.user_function(call);
        let lacks_arguments = bound.is_err_and(|error| error.message.contains(WITHOUT_ARGUMENTS));
        if calls.take().is_empty() && !lacks_arguments { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}
