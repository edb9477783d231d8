//! The SQL/JSON functions, whose clauses become further arguments of their calls.

use sqlparser::ast::{
    DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident, Value,
};
use sqlparser::tokenizer::Token;

use super::operands::{cast, string_text};
use super::{Grammar, Parsed, string};
use crate::syntax::form::{Form, JsonClause, call, function};

impl Grammar<'_, '_> {
    /// Parses the arguments of `JSON_EXISTS`, `JSON_QUERY` or `JSON_VALUE`.
    pub(super) fn json_query(&mut self, name: &str) -> Parsed<Expr> {
        let (form, behaviors) = match name {
            "json_exists" => (Form::JsonExists, "error false true unknown"),
            "json_query" => (Form::JsonQuery, "default empty error null"),
            _ => (Form::JsonValue, "default error null"),
        };
        let document = self.json_operand()?;
        self.expect(&Token::Comma)?;
        let mut operands = vec![document, self.expression()?];
        let mut has_variable = self.accept("passing");
        while has_variable {
            let value = self.json_operand()?;
            self.expect_word("as")?;
            operands.push(JsonClause::Passing.with(string(&self.name()?.value)));
            operands.push(JsonClause::Passing.with(value));
            has_variable = self.parser.consume_token(&Token::Comma);
        }
        let returned = if form == Form::JsonExists { None } else { self.returning()? };
        let empty_array = if matches!(returned, Some(DataType::Array(_))) { "{}" } else { "[]" };
        operands.extend(returned.map(returning_clause));
        if form == Form::JsonQuery {
            operands.extend(self.wrapper_or_quotes()?.map(JsonClause::alone));
        }
        let mut events = if form == Form::JsonExists { vec!["error"] } else { vec!["empty", "error"] };
        while let Some(behavior) = self.accept_any(behaviors) {
            let result = match behavior.as_str() {
                "default" => Some(self.expression()?),
                "empty" if self.accept_any("array object").is_some_and(|kind| kind == "object") => Some(string("{}")),
                "empty" => Some(string(empty_array)),
                "error" => None,
                "null" | "unknown" => Some(Expr::value(Value::Null)),
                truth => Some(Expr::value(Value::Boolean(truth == "true"))),
            };
            self.expect_word("on")?;
            let Some(event) = self.accept_any(&events.join(" ")) else { return self.expected("EMPTY or ERROR, once") };
            events.retain(|other| *other != event);
            operands.push(match (result, event == "empty") {
                (Some(result), true) => JsonClause::OnEmpty.with(result),
                (Some(result), false) => JsonClause::OnError.with(result),
                (None, true) => JsonClause::ErrorOnEmpty.alone(),
                (None, false) => JsonClause::ErrorOnError.alone(),
            });
        }
        Ok(call(form.name(), operands))
    }

    fn wrapper_or_quotes(&mut self) -> Parsed<Option<JsonClause>> {
        let mut wrapper = None;
        if let Some(word) = self.accept_any("with without") {
            if word == "with" {
                let is_conditional = self.accept_any("conditional unconditional").as_deref() == Some("conditional");
                wrapper = Some(if is_conditional { JsonClause::ConditionalWrapper } else { JsonClause::Wrapper });
            }
            self.accept("array");
            self.expect_word("wrapper")?;
        }
        let Some(word) = self.accept_any(if wrapper.is_some() { "keep" } else { "keep omit" }) else {
            return Ok(wrapper);
        };
        self.expect_word("quotes")?;
        if self.accept("on") {
            self.expect_word("scalar")?;
            self.expect_word("string")?;
        }
        Ok(if word == "omit" { Some(JsonClause::OmitQuotes) } else { wrapper })
    }

    /// Parses the arguments of `JSON_ARRAY`, `JSON_OBJECT` or `JSON_SERIALIZE`.
    pub(super) fn json_constructor(&mut self, name: &str) -> Parsed<Expr> {
        let form = match name {
            "json_array" => Form::JsonArray,
            "json_object" => Form::JsonObject,
            _ => Form::JsonSerialize,
        };
        let mut operands = Vec::new();
        let mut has_operand = *self.peek(0) != Token::RParen && !self.is_at(0, "returning");
        while has_operand {
            if form == Form::JsonObject {
                let key = self.json_key()?;
                // Without a value, this is the ordinary function of one or two arrays.
                if operands.is_empty() && matches!(self.peek(0), Token::Comma | Token::RParen) {
                    let rest = if self.parser.consume_token(&Token::Comma) { self.list()? } else { Vec::new() };
                    return Ok(call(name, [key].into_iter().chain(rest).collect()));
                }
                operands.push(key);
                self.expect_pair_separator()?;
            }
            operands.push(self.json_operand()?);
            has_operand = self.parser.consume_token(&Token::Comma);
        }
        if form != Form::JsonSerialize {
            operands.extend(self.skips_nulls(form == Form::JsonArray)?.then(|| JsonClause::AbsentOnNull.alone()));
        }
        operands.extend((form == Form::JsonObject && self.has_unique_keys()).then(|| JsonClause::UniqueKeys.alone()));
        operands.extend(self.returning()?.map(returning_clause));
        Ok(call(form.name(), operands))
    }

    /// Parses `JSON_ARRAYAGG` or `JSON_OBJECTAGG` after its opening parenthesis.
    pub(super) fn json_aggregate(&mut self, is_array: bool) -> Parsed<Expr> {
        let mut arguments = Vec::new();
        if !is_array {
            arguments.push(self.json_key()?);
            self.expect_pair_separator()?;
        }
        arguments.push(self.json_operand()?);
        let order = if is_array && self.is_at(0, "order") { Some(self.order()?) } else { None };
        let strict = if self.skips_nulls(is_array)? { "_strict" } else { "" };
        let unique = if !is_array && self.has_unique_keys() { "_unique" } else { "" };
        let returned = self.returning()?.map(returning_clause);
        self.expect(&Token::RParen)?;
        let (form, name) = if is_array {
            (Form::JsonArrayAggregate, "json_agg")
        } else {
            (Form::JsonObjectAggregate, "json_object_agg")
        };
        let arguments = arguments.into_iter().map(|argument| FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)));
        let mut aggregate = function(Ident::new(format!("{name}{unique}{strict}")).into(), arguments.collect());
        if let FunctionArguments::List(list) = &mut aggregate.args {
            list.clauses.extend(order.map(FunctionArgumentClause::OrderBy));
        }
        self.call_clauses(&mut aggregate)?;
        Ok(call(form.name(), [Expr::Function(aggregate)].into_iter().chain(returned).collect()))
    }

    /// As an extension, a key can follow the word `KEY`.
    fn json_key(&mut self) -> Parsed<Expr> {
        let is_name = matches!(self.peek(1), Token::Word(_)) && !self.is_at(1, "value");
        if self.is_at(0, "key") && (is_name || string_text(self.peek(1)).is_some()) {
            self.skip(1);
        }
        self.expression()
    }

    fn expect_pair_separator(&mut self) -> Parsed<()> {
        if self.parser.consume_token(&Token::Colon) { Ok(()) } else { self.expect_word("value") }
    }

    fn json_operand(&mut self) -> Parsed<Expr> {
        let operand = self.expression()?;
        Ok(if self.json_format()? { call(Form::JsonFormat.name(), vec![operand]) } else { operand })
    }

    fn json_format(&mut self) -> Parsed<bool> {
        if !self.accept("format") {
            return Ok(false);
        }
        self.expect_word("json")?;
        if self.accept("encoding") {
            self.expect_word("utf8")?;
        }
        Ok(true)
    }

    fn returning(&mut self) -> Parsed<Option<DataType>> {
        if !self.accept("returning") {
            return Ok(None);
        }
        let data_type = self.data_type()?;
        self.json_format()?;
        Ok(Some(data_type))
    }

    fn skips_nulls(&mut self, default: bool) -> Parsed<bool> {
        let Some(word) = self.accept_any("absent null") else { return Ok(default) };
        self.expect_word("on")?;
        self.expect_word("null")?;
        Ok(word == "absent")
    }

    /// Parses an optional `WITH UNIQUE KEYS` or `WITHOUT UNIQUE KEYS`.
    pub(super) fn has_unique_keys(&mut self) -> bool {
        if !self.is_at(0, "with without") || !self.is_at(1, "unique") {
            return false;
        }
        let is_unique = self.is_at(0, "with");
        self.skip(2);
        self.accept("keys");
        is_unique
    }
}

fn returning_clause(data_type: DataType) -> Expr {
    JsonClause::Returning.with(cast(Expr::value(Value::Null), data_type))
}
