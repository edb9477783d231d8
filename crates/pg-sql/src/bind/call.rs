//! Binds calls: arranges their arguments, chooses the overload, and passes the call on by the kind of its function.

use std::sync::Arc;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments};
use weir_pg_types::{Body, Error, Function, Result, SqlState, Type, cast, registry, resolve};

use super::coerce::{is_unknown, types_of};
use super::hypothetical::ranking_named;
use super::missing::missing_function;
use super::scope::{Role, identifiers};
use super::type_name::type_named;
use super::{Binder, ForeignCall, build, intrinsics};
use crate::plan::{Expr, ExprKind, FunctionCall};
use crate::syntax::{Form, VARIADIC, name_parts, plain_arguments};

pub(super) const TOO_MANY_ARGUMENTS: SqlState = SqlState("54023");
const ARGUMENTS_MAX: usize = 1000;

/// The names of functions in the standard or in DataFusion, with those that PostgreSQL gives them.
const SYNONYMS: [(&str, &str); 5] = [
    ("current_catalog", "current_database"),
    ("current_role", "current_user"),
    ("datetrunc", "date_trunc"),
    ("json_scalar", "to_json"),
    ("user", "current_user"),
];

/// The functions that other dialects call with other literals, or without `OVER` and `WITHIN GROUP`.
const SHARED_NAMES: [&str; 8] = [
    "array_sort",
    "date_part",
    "date_trunc",
    "first_value",
    "last_value",
    "nth_value",
    "percentile_cont",
    "to_timestamp",
];

/// The bound arguments of a call.
#[derive(Default)]
struct Arguments {
    positional: Vec<Expr>,
    named: Vec<(String, Expr)>,
    /// Whether the last argument is an array after `VARIADIC`.
    is_variadic: bool,
    is_star: bool,
}

pub(super) fn wrong_kind(message: String) -> Error {
    SqlState::WRONG_OBJECT_TYPE.error(message)
}

impl Binder<'_> {
    /// Calls a function or an operator of the registry that returns one value.
    pub(super) fn builtin(&mut self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let resolution = resolve::overload(name, registry().overloads(name), &types_of(&arguments))?;
        let resolved = self.apply(resolution, arguments)?;
        Ok(build::typed(ExprKind::Call(resolved.call), resolved.result_type))
    }

    pub(super) fn function(&mut self, function: &ast::Function) -> Result<Expr> {
        if let Some((form, operands)) = Form::of(function) {
            return self.form(form, &operands);
        }
        let list = match &function.args {
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(query) => return self.array_subquery(query),
            FunctionArguments::None => return Err(Error::unsupported(format!("the expression {function}"))),
        };
        let name = function_name(&function.name)?;
        let mut arguments = self.arguments(list)?;
        if plain_arguments(function).is_some()
            && let Some(target) = self.cast_target(&name, &arguments.positional)
        {
            return self.cast(arguments.positional.remove(0), &target, None);
        }
        if let Some(kind) = ranking_named(&name).filter(|_| !function.within_group.is_empty()) {
            return self.hypothetical_call(kind, arguments.positional, function, list);
        }
        for key in &function.within_group {
            arguments.positional.push(self.expr(&key.expr)?);
        }
        let is_star = arguments.is_star;
        let resolved = self.resolve_shared(&name, arguments, function)?;
        let is_aggregate = matches!(resolved.call.function.body, Body::Aggregate(_) | Body::OrderedSet(_));
        match &function.over {
            Some(window) => self.window_call(resolved, function, list, window),
            None if is_aggregate => self.aggregate_call(resolved, function, list),
            None => self.plain_call(resolved, function, list, is_star),
        }
    }

    fn plain_call(
        &mut self,
        resolved: ForeignCall,
        function: &ast::Function,
        list: &FunctionArgumentList,
        is_star: bool,
    ) -> Result<Expr> {
        let ForeignCall { call, result_type } = resolved;
        let name = &call.function.name;
        let additions = [
            (is_star, "*"),
            (list.duplicate_treatment.is_some(), "DISTINCT"),
            (!list.clauses.is_empty(), "ORDER BY"),
            (!function.within_group.is_empty(), "WITHIN GROUP"),
            (function.filter.is_some(), "FILTER"),
            (function.null_treatment.is_some(), "a treatment of NULL"),
        ];
        if let Body::Window(_) = call.function.body {
            return Err(wrong_kind(format!("window function {name} requires an OVER clause")));
        }
        if let Some((_, addition)) = additions.iter().find(|(is_present, _)| *is_present) {
            return Err(wrong_kind(format!("{addition} specified, but {name} is not an aggregate function")));
        }
        if !matches!(call.function.body, Body::Set(_)) {
            return Ok(build::typed(ExprKind::Call(call), result_type));
        }
        self.level.clause.check(&Role::Set)?;
        if let Some((id, _)) = self.level.set_calls.iter().find(|(_, other)| build::is_same_call(other, &call)) {
            return Ok(self.reference(*id));
        }
        let id = self.new_column(&result_type, Role::Set);
        self.level.set_calls.push((id, call));
        Ok(self.reference(id))
    }

    fn arguments(&mut self, list: &FunctionArgumentList) -> Result<Arguments> {
        if list.args.len() > ARGUMENTS_MAX {
            return Err(
                TOO_MANY_ARGUMENTS.error(format!("cannot pass more than {ARGUMENTS_MAX} arguments to a function"))
            );
        }
        let mut arguments = Arguments::default();
        for argument in &list.args {
            let (name, value) = match argument {
                FunctionArg::Named { name, arg, .. } => (Some(&name.value), arg),
                FunctionArg::Unnamed(value) if arguments.named.is_empty() && !arguments.is_variadic => (None, value),
                _ => {
                    return Err(
                        SqlState::SYNTAX_ERROR.error("a positional argument cannot follow a named or variadic one")
                    );
                }
            };
            let value = match value {
                FunctionArgExpr::Expr(ast::Expr::Prefixed { prefix, value }) if prefix.value == VARIADIC => {
                    arguments.is_variadic = true;
                    self.expr(value)?
                }
                FunctionArgExpr::Expr(value) => self.expr(value)?,
                FunctionArgExpr::QualifiedWildcard(name) => self.whole_row(&identifiers(name))?,
                FunctionArgExpr::Wildcard if list.args.len() == 1 => {
                    return Ok(Arguments { is_star: true, ..arguments });
                }
                other => return Err(SqlState::SYNTAX_ERROR.error(format!("syntax error at or near \"{other}\""))),
            };
            match name {
                Some(name) if arguments.named.iter().any(|(other, _)| other == name) => {
                    return Err(SqlState::SYNTAX_ERROR.error(format!("argument name \"{name}\" used more than once")));
                }
                Some(name) => arguments.named.push((name.clone(), value)),
                None => arguments.positional.push(value),
            }
        }
        Ok(arguments)
    }

    fn overloads(&self, name: &str) -> Vec<Arc<Function>> {
        let mut overloads = self.environment.functions(name);
        overloads.extend_from_slice(registry().overloads(name));
        overloads
    }

    /// Returns the type that a call such as `date(x)` casts to, unless a function has exactly this parameter.
    fn cast_target(&self, name: &str, arguments: &[Expr]) -> Option<Type> {
        let [argument] = arguments else { return None };
        // PostgreSQL reads `name(row)` as the selection of a field.
        if let Type::Record(_) = argument.data_type {
            return None;
        }
        let target = type_named(name).filter(|target| cast::context(&argument.data_type, target).is_some())?;
        let is_exact = |function: &Arc<Function>| {
            function.parameters.iter().map(|parameter| parameter.fixed_type()).eq([Some(argument.data_type.clone())])
        };
        (!self.overloads(name).iter().any(is_exact)).then_some(target)
    }

    /// As an extension, a call of one of the [`SHARED_NAMES`] that PostgreSQL rejects can be one of a foreign function.
    fn resolve_shared(&mut self, name: &str, arguments: Arguments, function: &ast::Function) -> Result<ForeignCall> {
        if !SHARED_NAMES.contains(&name) || !arguments.named.is_empty() || !function.within_group.is_empty() {
            return self.resolve(name, arguments);
        }
        let positional = arguments.positional.clone();
        let resolved = self.resolve(name, arguments);
        let is_rejected = match resolved.as_ref().map(|resolved| &resolved.call.function.body) {
            Ok(Body::Window(_)) => function.over.is_none(),
            Ok(Body::OrderedSet(_)) | Err(_) => true,
            Ok(_) => false,
        };
        if is_rejected && let Some(foreign) = self.environment.foreign_function(name, &positional)? {
            return self.adopt(foreign);
        }
        resolved
    }

    fn resolve(&mut self, name: &str, arguments: Arguments) -> Result<ForeignCall> {
        let overloads = self.overloads(name);
        if !arguments.named.is_empty() {
            return self.resolve_named(name, &overloads, &arguments);
        }
        if arguments.is_variadic {
            return self.resolve_variadic(name, overloads, arguments.positional);
        }
        match resolve::overload(name, &overloads, &types_of(&arguments.positional)) {
            Ok(resolution) => self.apply(resolution, arguments.positional),
            Err(error) if error.state() == SqlState::UNDEFINED_FUNCTION => {
                let foreign = self.environment.foreign_function(name, &arguments.positional)?;
                self.adopt(foreign.ok_or_else(|| missing_function(name).unwrap_or(error))?)
            }
            Err(error) => Err(error),
        }
    }

    /// Chooses among the overloads that take the named arguments at the same positions as the first one that has them
    /// all.
    fn resolve_named(&mut self, name: &str, overloads: &[Arc<Function>], arguments: &Arguments) -> Result<ForeignCall> {
        let arrangements: Vec<_> =
            overloads.iter().filter_map(|function| Some((function, arrange(function, arguments)?))).collect();
        let Some((_, arranged)) = arrangements.first() else {
            let named = arguments.named.iter().map(|(_, value)| value);
            return Err(resolve::undefined(name, &types_of(arguments.positional.iter().chain(named))));
        };
        let alike =
            arrangements.iter().filter(|(_, other)| other == arranged).map(|(function, _)| Arc::clone(function));
        let resolution = resolve::overload(name, &alike.collect::<Vec<_>>(), &types_of(arranged))?;
        self.apply(resolution, arranged.clone())
    }

    fn resolve_variadic(
        &mut self,
        name: &str,
        mut overloads: Vec<Arc<Function>>,
        arguments: Vec<Expr>,
    ) -> Result<ForeignCall> {
        let last = arguments.len().saturating_sub(1);
        let mut types = types_of(&arguments);
        types[last] = match types[last].element() {
            Some(element) => element.clone(),
            None if is_unknown(&arguments[last]) => Type::TEXT,
            None => return Err(SqlState::DATATYPE_MISMATCH.error("VARIADIC argument must be an array")),
        };
        overloads.retain(|function| function.is_variadic && matches!(function.body, Body::Scalar(_)));
        let mut resolution = resolve::overload(name, &overloads, &types)?;
        resolution.argument_types[last] = Type::array(resolution.argument_types[last].clone());
        resolution.function = intrinsics::spread(resolution.function);
        self.apply(resolution, arguments)
    }

    /// Adds the defaults to the arguments of a call, and casts all of them.
    fn apply(&mut self, resolution: resolve::Resolution, mut arguments: Vec<Expr>) -> Result<ForeignCall> {
        let resolve::Resolution { function, argument_types, result_type } = resolution;
        let missing = argument_types.len().saturating_sub(arguments.len());
        let defaults = &function.defaults[function.defaults.len().saturating_sub(missing)..];
        arguments.extend(defaults.iter().map(|default| build::literal(default)));
        let cast = |(argument, target): (Expr, &Type)| match argument.kind {
            // As an extension, a parameter for which a function accepts any type is a string.
            ExprKind::Parameter(_) if *target == Type::UNKNOWN => self.resolve_unknown(argument),
            _ => self.coerce(argument, target),
        };
        let arguments = arguments.into_iter().zip(&argument_types).map(cast).collect::<Result<_>>()?;
        Ok(ForeignCall { call: FunctionCall { function, arguments }, result_type })
    }
}

/// Returns the arguments for all parameters of a function in their order, if it has all the names.
fn arrange(function: &Function, arguments: &Arguments) -> Option<Vec<Expr>> {
    let names = function.parameter_names.get(arguments.positional.len()..)?;
    if !arguments.named.iter().all(|(name, _)| names.contains(&name.as_str())) {
        return None;
    }
    let mut arranged = arguments.positional.clone();
    for (index, name) in names.iter().enumerate() {
        let default = (function.defaults.len() + index).checked_sub(names.len()).map(|index| function.defaults[index]);
        let given = arguments.named.iter().find(|(given, _)| given == name).map(|(_, value)| value.clone());
        arranged.push(given.or(default.map(build::literal))?);
    }
    Some(arranged)
}

/// Returns the name of a function without its schema.
pub(super) fn function_name(name: &ast::ObjectName) -> Result<String> {
    let mut parts = name_parts(name);
    let name = parts.pop().unwrap_or_default();
    match parts.last().map(String::as_str) {
        None | Some("pg_catalog" | "information_schema") => {
            Ok(SYNONYMS.iter().find(|(word, _)| *word == name).map_or(name, |(_, function)| (*function).to_owned()))
        }
        Some(schema) => Err(SqlState::UNDEFINED_FUNCTION.error(format!("function {schema}.{name} does not exist"))),
    }
}
