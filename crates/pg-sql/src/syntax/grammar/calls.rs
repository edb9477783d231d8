//! Calls, including those whose arguments are separated by words.

use sqlparser::ast::{
    self, CastKind, DataType, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArgOperator,
    FunctionArgumentClause, FunctionArgumentList, FunctionArguments, Ident, NullTreatment, ObjectName, OrderByExpr,
    Value, WindowType,
};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::operands::cast;
use super::{Grammar, Parsed, Precedence, string};
use crate::syntax::form::{Form, VARIADIC, call, function};

impl Grammar<'_, '_> {
    /// Parses an ordinary call after its opening parenthesis.
    pub(super) fn call(&mut self, name: ObjectName) -> Parsed<Expr> {
        let duplicate_treatment = self.accept_any("all distinct").filter(|word| word == "distinct");
        let duplicate_treatment = duplicate_treatment.map(|_| DuplicateTreatment::Distinct);
        let mut arguments = Vec::new();
        if self.parser.consume_token(&Token::Mul) {
            arguments.push(FunctionArg::Unnamed(FunctionArgExpr::Wildcard));
        } else if *self.peek(0) != Token::RParen {
            while arguments.is_empty() || self.parser.consume_token(&Token::Comma) {
                arguments.push(self.argument()?);
            }
        }
        let mut function = function(name, Vec::new());
        function.null_treatment = self.null_treatment();
        let order = if self.is_at(0, "order") { Some(self.order()?) } else { None };
        let clauses = order.map(FunctionArgumentClause::OrderBy).into_iter().collect();
        function.args = FunctionArguments::List(FunctionArgumentList { duplicate_treatment, args: arguments, clauses });
        self.expect(&Token::RParen)?;
        self.call_clauses(&mut function)?;
        Ok(Expr::Function(function))
    }

    fn argument(&mut self) -> Parsed<FunctionArg> {
        let is_variadic = self.accept(VARIADIC);
        let mut name = None;
        if matches!(self.peek(1), Token::RArrow | Token::Assignment) {
            name = Some(self.name()?);
            self.skip(1);
        }
        let mut value = self.expression()?;
        if is_variadic {
            value = Expr::Prefixed { prefix: Ident::new(VARIADIC), value: Box::new(value) };
        }
        let arg = FunctionArgExpr::Expr(value);
        Ok(match name {
            Some(name) => FunctionArg::Named { name, arg, operator: FunctionArgOperator::RightArrow },
            None => FunctionArg::Unnamed(arg),
        })
    }

    pub(super) fn call_clauses(&mut self, function: &mut ast::Function) -> Parsed<()> {
        if self.is_at(0, "within") && self.is_at(1, "group") {
            self.skip(2);
            self.expect(&Token::LParen)?;
            function.within_group = self.order()?;
            self.expect(&Token::RParen)?;
        }
        if self.is_at(0, "filter") && *self.peek(1) == Token::LParen {
            self.skip(2);
            self.expect_word("where")?;
            function.filter = Some(Box::new(self.expression()?));
            self.expect(&Token::RParen)?;
        }
        function.null_treatment = function.null_treatment.or_else(|| self.null_treatment());
        if self.accept("over") {
            function.over = Some(if self.parser.consume_token(&Token::LParen) {
                WindowType::WindowSpec(self.parser.parse_window_spec()?)
            } else {
                WindowType::NamedWindow(self.name()?)
            });
        }
        Ok(())
    }

    pub(super) fn order(&mut self) -> Parsed<Vec<OrderByExpr>> {
        self.expect_word("order")?;
        self.expect_word("by")?;
        self.parser.parse_comma_separated(Parser::parse_order_by_expr)
    }

    fn null_treatment(&mut self) -> Option<NullTreatment> {
        if !self.is_at(0, "ignore respect") || !self.is_at(1, "nulls") {
            return None;
        }
        let treatment = if self.is_at(0, "ignore") { NullTreatment::IgnoreNulls } else { NullTreatment::RespectNulls };
        self.skip(2);
        Some(treatment)
    }

    /// Parses a call with its own syntax, if the next word, `name`, begins one.
    pub(super) fn special_call(&mut self, name: &str) -> Parsed<Option<Expr>> {
        if name == "grouping" && self.is_at(1, "sets") {
            self.skip(2);
            self.expect(&Token::LParen)?;
            return Ok(Some(call(Form::GroupingSets.name(), self.list_until(&Token::RParen)?)));
        }
        let arguments: fn(&mut Self, &str) -> Parsed<Expr> = match name {
            _ if *self.peek(1) != Token::LParen => return Ok(None),
            "cast" | "try_cast" => Self::cast,
            "extract" => Self::extract,
            "normalize" => Self::normalize,
            "overlay" => Self::overlay,
            "position" => Self::position,
            "substr" | "substring" => Self::substring,
            "trim" => Self::trim,
            "json_array" | "json_object" | "json_serialize" => Self::json_constructor,
            "json_exists" | "json_query" | "json_value" => Self::json_query,
            "json_arrayagg" | "json_objectagg" => {
                self.skip(2);
                return self.json_aggregate(name == "json_arrayagg").map(Some);
            }
            "ceil" | "ceiling" | "floor" | "timestampadd" | "timestampdiff" => Self::flink_call,
            _ => return Ok(None),
        };
        self.skip(2);
        let call = arguments(self, name)?;
        self.expect(&Token::RParen)?;
        Ok(Some(call))
    }

    fn cast(&mut self, name: &str) -> Parsed<Expr> {
        let expr = Box::new(self.expression()?);
        self.expect_word("as")?;
        let kind = if name == "cast" { CastKind::Cast } else { CastKind::TryCast };
        Ok(Expr::Cast { kind, expr, data_type: self.data_type()?, format: None })
    }

    fn extract(&mut self, name: &str) -> Parsed<Expr> {
        let field = match self.string_literal() {
            Some(field) => field,
            None => string(&self.name()?.value),
        };
        self.expect_word("from")?;
        Ok(call(name, vec![field, self.expression()?]))
    }

    fn normalize(&mut self, name: &str) -> Parsed<Expr> {
        let mut arguments = vec![self.expression()?];
        if self.parser.consume_token(&Token::Comma) {
            let Some(form) = self.accept_any("nfc nfd nfkc nfkd") else { return self.expected("a normal form") };
            arguments.push(string(&form.to_uppercase()));
        }
        Ok(call(name, arguments))
    }

    fn overlay(&mut self, name: &str) -> Parsed<Expr> {
        let mut arguments = self.list()?;
        if let Some(replacement) = self.clause("placing")? {
            self.expect_word("from")?;
            arguments.extend([replacement, self.expression()?]);
            arguments.extend(self.clause("for")?);
        }
        Ok(call(name, arguments))
    }

    fn position(&mut self, name: &str) -> Parsed<Expr> {
        let part = self.above(Precedence::Pattern)?;
        self.expect_word("in")?;
        Ok(call(name, vec![self.expression()?, part]))
    }

    fn substring(&mut self, name: &str) -> Parsed<Expr> {
        let mut arguments = vec![self.above(Precedence::Pattern)?];
        if self.parser.consume_token(&Token::Comma) {
            arguments.extend(self.list()?);
        } else if let Some(pattern) = self.clause("similar")? {
            self.expect_word("escape")?;
            arguments.extend([pattern, self.expression()?]);
        } else if let Some(start) = self.clause("from")? {
            arguments.push(start);
            arguments.extend(self.clause("for")?);
        } else if let Some(length) = self.clause("for")? {
            arguments.extend(match self.clause("from")? {
                Some(start) => [start, length],
                None => {
                    let integer = DataType::Custom(Ident::new("int4").into(), Vec::new());
                    [Expr::value(Value::Number("1".to_owned(), false)), cast(length, integer)]
                }
            });
        }
        Ok(call(name, arguments))
    }

    fn trim(&mut self, _name: &str) -> Parsed<Expr> {
        let name = match self.accept_any("both leading trailing").as_deref() {
            Some("leading") => "ltrim",
            Some("trailing") => "rtrim",
            _ => "btrim",
        };
        let mut arguments = if self.is_at(0, "from") { Vec::new() } else { self.list()? };
        if self.accept("from") {
            arguments.splice(..0, self.list()?);
        }
        Ok(call(name, arguments))
    }

    /// Parses a call that may have words between its operands, and keeps as text those that only Flink's dialect
    /// implements.
    fn flink_call(&mut self, name: &str) -> Parsed<Expr> {
        let mut text = format!("{}(", name.to_uppercase());
        let mut operands = Vec::new();
        let mut is_list = true;
        let mut expects_operand = !name.starts_with("timestamp");
        while *self.peek(0) != Token::RParen {
            if std::mem::take(&mut expects_operand) {
                operands.push(self.expression()?);
                text.push_str(&format!("${} ", operands.len()));
                continue;
            }
            match self.peek(0) {
                Token::Comma => expects_operand = true,
                Token::Word(_) => is_list = false,
                _ => return self.expected(")"),
            }
            text.push_str(&format!("{} ", self.peek(0).to_string().to_uppercase()));
            self.skip(1);
        }
        if is_list {
            return Ok(call(name, operands));
        }
        operands.insert(0, string(&format!("{})", text.trim_end())));
        Ok(call(Form::Foreign.name(), operands))
    }
}
