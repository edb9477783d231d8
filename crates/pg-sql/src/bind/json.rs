//! Binds the SQL/JSON functions and `IS JSON`.

use sqlparser::ast::{Expr as Syntax, FunctionArg, FunctionArgExpr, FunctionArguments, JsonPredicateType};
use weir_pg_types::json::{self, Members, QueryFunction, Selection};
use weir_pg_types::{Category, Error, Modifier, Result, Scalar, SqlState, Type, cast};

use super::{Binder, build, intrinsics};
use crate::plan::Expr;
use crate::syntax::{Form, JsonClause};

/// A type with its modifier.
type Target = (Type, Option<Modifier>);

fn is_string(data_type: &Type) -> bool {
    matches!(data_type.category(), Category::String | Category::Unknown)
}

fn is_json(data_type: &Type) -> bool {
    [Type::JSON, Type::JSONB].contains(data_type)
}

/// Returns the operands that are not clauses.
fn values<'a>(operands: &[&'a Syntax]) -> Vec<&'a Syntax> {
    operands.iter().copied().filter(|operand| !JsonClause::is_clause(operand)).collect()
}

impl Binder<'_> {
    pub(super) fn json_test(&mut self, operand: &Syntax, kind: Option<&JsonPredicateType>) -> Result<Expr> {
        let operand = self.json_source(operand, "IS JSON predicate")?;
        let kind = match kind {
            None | Some(JsonPredicateType::Value) => "value",
            Some(JsonPredicateType::Scalar) => "scalar",
            Some(JsonPredicateType::Array) => "array",
            Some(JsonPredicateType::Object) => "object",
        };
        Ok(build::call(intrinsics::is_json(kind), vec![self.coerce(operand, &Type::TEXT)?], Type::BOOL))
    }

    /// Binds JSON, or a string or the bytes that spell it.
    fn json_source(&mut self, operand: &Syntax, construct: &str) -> Result<Expr> {
        let operand = self.expr(operand)?;
        match &operand.data_type {
            data_type if *data_type == Type::BYTEA => {
                self.builtin("convert_from", vec![operand, build::literal("UTF8")])
            }
            data_type if is_string(data_type) || is_json(data_type) => Ok(operand),
            other => Err(SqlState::DATATYPE_MISMATCH.error(format!("cannot use type {other} in {construct}"))),
        }
    }

    /// Binds an operand with `FORMAT JSON`.
    pub(super) fn json_format(&mut self, operand: &Syntax) -> Result<Expr> {
        let operand = self.json_source(operand, "FORMAT JSON")?;
        if is_json(&operand.data_type) { Ok(operand) } else { self.coerce(operand, &Type::JSON) }
    }

    /// Binds `JSON_EXISTS`, `JSON_QUERY` or `JSON_VALUE`.
    pub(super) fn json_query(
        &mut self,
        form: Form,
        document: &Syntax,
        path: &Syntax,
        clauses: &[&Syntax],
    ) -> Result<Expr> {
        let has = |clause: JsonClause| clause.find(clauses).is_some();
        let (selection, default_type) = match form {
            Form::JsonExists => (Selection::Exists, Type::BOOL),
            Form::JsonValue => (Selection::Scalar, Type::TEXT),
            _ if has(JsonClause::Wrapper) => (Selection::Array, Type::JSONB),
            _ if has(JsonClause::ConditionalWrapper) => (Selection::ItemOrArray, Type::JSONB),
            _ if has(JsonClause::OmitQuotes) => (Selection::UnquotedItem, Type::JSONB),
            _ => (Selection::Item, Type::JSONB),
        };
        let target = self.returned_type(clauses)?.unwrap_or((default_type, None));
        let document = self.expr(document)?;
        let path = self.expr(path)?;
        let mut arguments = vec![self.coerce(document, &Type::JSONB)?, self.coerce(path, &Scalar::JsonPath.into())?];
        let variables = self.exprs(clauses.iter().filter_map(|clause| JsonClause::Passing.find(&[clause])))?;
        if variables.iter().any(|variable| variable.data_type.category() == Category::DateTime) {
            return Err(
                Error::unsupported("a date or a time in PASSING").with_hint("Compare the result of JSON_VALUE.")
            );
        }
        arguments.push(self.builtin("jsonb_build_object", variables)?);
        for event in [JsonClause::OnEmpty, JsonClause::OnError] {
            let result = match event.find(clauses) {
                Some(result) => self.expr(result)?,
                None if form == Form::JsonExists => build::boolean(false),
                None => build::null(Type::UNKNOWN),
            };
            arguments.push(self.assign(result, &target.0, target.1)?);
        }
        let (data_type, modifier) = target;
        let fails_if_empty = has(JsonClause::ErrorOnEmpty);
        let query =
            QueryFunction { selection, modifier, fails_if_empty, fails_on_error: has(JsonClause::ErrorOnError) };
        Ok(Expr { modifier, ..build::call(query.function(), arguments, data_type) })
    }

    /// Binds `JSON_ARRAY` or `JSON_OBJECT`.
    pub(super) fn json_constructor(&mut self, form: Form, operands: &[&Syntax]) -> Result<Expr> {
        let mut arguments = Vec::new();
        for value in self.exprs(values(operands))? {
            arguments.push(self.resolve_unknown(value)?);
        }
        let has_jsonb = arguments.iter().any(|argument| argument.data_type == Type::JSONB);
        let target = self.returned_type(operands)?.unwrap_or((if has_jsonb { Type::JSONB } else { Type::JSON }, None));
        let members = Members {
            skips_nulls: JsonClause::AbsentOnNull.find(operands).is_some(),
            has_unique_keys: JsonClause::UniqueKeys.find(operands).is_some(),
        };
        let function =
            if form == Form::JsonArray { json::array_constructor(members) } else { json::object_constructor(members) };
        let built = build::call(function, arguments, if target.0 == Type::JSONB { Type::JSONB } else { Type::JSON });
        self.json_output(built, target)
    }

    /// Binds `JSON_ARRAYAGG` or `JSON_OBJECTAGG`, which the grammar has turned into an `aggregate` that returns `json`.
    pub(super) fn json_aggregate(&mut self, aggregate: &Syntax, clauses: &[&Syntax]) -> Result<Expr> {
        let mut target = self.returned_type(clauses)?;
        if target.is_none()
            && let Syntax::Function(function) = aggregate
            && let FunctionArguments::List(list) = &function.args
            && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(value))) = list.args.last()
            && self.expr(value)?.data_type == Type::JSONB
        {
            target = Some((Type::JSONB, None));
        }
        let built = self.expr(aggregate)?;
        self.json_output(built, target.unwrap_or((Type::JSON, None)))
    }

    pub(super) fn json_serialize(&mut self, operand: &Syntax, clauses: &[&Syntax]) -> Result<Expr> {
        let target = self.returned_type(clauses)?.unwrap_or((Type::TEXT, None));
        if !is_string(&target.0) && target.0 != Type::BYTEA {
            return Err(SqlState::DATATYPE_MISMATCH.error(format!("cannot use type {} in RETURNING clause", target.0)));
        }
        let json = self.json_format(operand)?;
        self.json_output(json, target)
    }

    fn returned_type(&mut self, clauses: &[&Syntax]) -> Result<Option<Target>> {
        let null = JsonClause::Returning.find(clauses).map(|null| self.expr(null)).transpose()?;
        Ok(null.map(|null| (null.data_type, null.modifier)))
    }

    /// Converts the result of a constructor to the type of `RETURNING`.
    fn json_output(&mut self, json: Expr, (data_type, modifier): Target) -> Result<Expr> {
        if data_type == Type::BYTEA {
            let text = self.coerce(json, &Type::TEXT)?;
            self.builtin("convert_to", vec![text, build::literal("UTF8")])
        } else if is_string(&data_type) || is_json(&data_type) {
            self.assign(json, &data_type, modifier)
        } else {
            Err(cast::undefined(&json.data_type, &data_type))
        }
    }
}
