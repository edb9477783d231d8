//! The constructs that are written like calls, or that sqlparser's tree can hold only as calls.

use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident};

/// The prefix of an argument after `VARIADIC`. Any other prefix of an [`Expr::Prefixed`] is an operator.
pub(crate) const VARIADIC: &str = "variadic";

/// A construct that is not a function, although the tree holds it as a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The arguments are the value and its two bounds.
    BetweenSymmetric,
    Coalesce,
    Cube,
    CurrentDate,
    CurrentTime,
    CurrentTimestamp,
    Greatest,
    Grouping,
    GroupingSets,
    /// This and the other SQL/JSON functions have each [`JsonClause`] as a further argument.
    JsonArray,
    /// The first argument is the call of an ordinary aggregate.
    JsonArrayAggregate,
    JsonExists,
    /// An operand with `FORMAT JSON`.
    JsonFormat,
    /// The arguments are keys and values in turn.
    JsonObject,
    JsonObjectAggregate,
    JsonQuery,
    JsonSerialize,
    JsonValue,
    Least,
    LocalTime,
    LocalTimestamp,
    NullIf,
    Rollup,
    RowsFrom,
    /// Syntax of Flink's dialect. The first argument is its text, whose parameters stand for the other arguments.
    Foreign,
}

/// A name with a space cannot be written without quotes, so only the grammar produces it.
const NAMES: [(Form, &str); 25] = [
    (Form::BetweenSymmetric, "between symmetric"),
    (Form::Coalesce, "coalesce"),
    (Form::Cube, "cube"),
    (Form::CurrentDate, "current_date"),
    (Form::CurrentTime, "current_time"),
    (Form::CurrentTimestamp, "current_timestamp"),
    (Form::Greatest, "greatest"),
    (Form::Grouping, "grouping"),
    (Form::GroupingSets, "grouping sets"),
    (Form::JsonArray, "json array"),
    (Form::JsonArrayAggregate, "json arrayagg"),
    (Form::JsonExists, "json exists"),
    (Form::JsonFormat, "json format"),
    (Form::JsonObject, "json object"),
    (Form::JsonObjectAggregate, "json objectagg"),
    (Form::JsonQuery, "json query"),
    (Form::JsonSerialize, "json serialize"),
    (Form::JsonValue, "json value"),
    (Form::Least, "least"),
    (Form::LocalTime, "localtime"),
    (Form::LocalTimestamp, "localtimestamp"),
    (Form::NullIf, "nullif"),
    (Form::Rollup, "rollup"),
    (Form::RowsFrom, "rows from"),
    (Form::Foreign, "foreign syntax"),
];

impl Form {
    pub(crate) fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    /// Returns the construct that a call stands for, with its operands.
    pub(crate) fn of(function: &ast::Function) -> Option<(Self, Vec<&Expr>)> {
        let [name] = function.name.0.as_slice() else { return None };
        let name = name.as_ident().filter(|name| name.quote_style.is_none())?;
        let (form, _) = NAMES.iter().find(|(_, listed)| *listed == name.value)?;
        Some((*form, plain_arguments(function)?))
    }
}

/// A clause of an SQL/JSON function. The tree holds it as an [`Expr::Named`] that has the name of the variant.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JsonClause {
    AbsentOnNull,
    ConditionalWrapper,
    ErrorOnEmpty,
    ErrorOnError,
    OmitQuotes,
    /// The operand is the result.
    OnEmpty,
    /// The operand is the result.
    OnError,
    /// The operands of these clauses are the names and the values of the variables in turn.
    Passing,
    /// The operand is a NULL of the type.
    Returning,
    UniqueKeys,
    Wrapper,
}

impl JsonClause {
    pub(super) fn with(self, operand: Expr) -> Expr {
        Expr::Named { expr: Box::new(operand), name: Ident::new(format!("{self:?}")) }
    }

    pub(super) fn alone(self) -> Expr {
        self.with(Expr::value(ast::Value::Null))
    }

    pub(crate) fn is_clause(argument: &Expr) -> bool {
        matches!(argument, Expr::Named { .. })
    }

    /// Returns the operand of this clause, if it is among the arguments of a call.
    pub(crate) fn find<'a>(self, arguments: &[&'a Expr]) -> Option<&'a Expr> {
        arguments.iter().find_map(|argument| match argument {
            Expr::Named { expr, name } if name.value == format!("{self:?}") => Some(&**expr),
            _ => None,
        })
    }
}

/// Returns the arguments of a call that has no names, clauses or other additions.
pub(crate) fn plain_arguments(function: &ast::Function) -> Option<Vec<&Expr>> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let is_plain = list.duplicate_treatment.is_none()
        && list.clauses.is_empty()
        && function.within_group.is_empty()
        && function.filter.is_none()
        && function.null_treatment.is_none()
        && function.over.is_none();
    let arguments = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    arguments.collect::<Option<_>>().filter(|_| is_plain)
}

/// Returns a call without clauses.
pub(crate) fn function(name: ast::ObjectName, arguments: Vec<FunctionArg>) -> ast::Function {
    let list = FunctionArgumentList { duplicate_treatment: None, args: arguments, clauses: Vec::new() };
    ast::Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(list),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    }
}

/// Returns a call with positional arguments.
pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    let arguments = arguments.into_iter().map(|argument| FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)));
    Expr::Function(function(Ident::new(name).into(), arguments.collect()))
}
