//! The operands of operators: literals, names, constructors and subqueries, with their subscripts and casts.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    self, AccessExpr, CaseWhen, CastKind, DataType, Expr, FunctionArguments, Ident, Subscript, Value,
};
use sqlparser::tokenizer::Token;

use super::{Grammar, Parsed, string};
use crate::syntax::form::{Form, call, function};

/// The functions that are called without parentheses.
const VALUE_FUNCTIONS: &str = "current_catalog current_date current_role current_schema current_time current_timestamp \
    current_user localtime localtimestamp session_user system_user user";

impl Grammar<'_, '_> {
    pub(super) fn operand(&mut self) -> Parsed<Expr> {
        let primary = self.primary()?;
        let mut operand = self.accesses(primary)?;
        while self.parser.consume_token(&Token::DoubleColon) {
            self.descend()?;
            operand = cast(operand, self.data_type()?);
        }
        Ok(operand)
    }

    fn primary(&mut self) -> Parsed<Expr> {
        if let Some(text) = self.string_literal() {
            return Ok(text);
        }
        let value = match self.peek(0) {
            Token::Word(_) => return self.word_operand(),
            Token::LParen => return self.parenthesized(),
            Token::LBracket => return self.array(),
            Token::Number(digits, false) => Value::Number(digits.clone(), false),
            Token::HexStringLiteral(digits) => Value::HexStringLiteral(digits.clone()),
            Token::SingleQuotedByteStringLiteral(bits) => Value::SingleQuotedByteStringLiteral(bits.clone()),
            Token::NationalStringLiteral(text) => Value::NationalStringLiteral(text.clone()),
            Token::Placeholder(name) => Value::Placeholder(name.clone()),
            _ => return self.expected("an expression"),
        };
        self.skip(1);
        Ok(Expr::value(value))
    }

    pub(super) fn string_literal(&mut self) -> Option<Expr> {
        let literal = string(string_text(self.peek(0))?);
        self.skip(1);
        Some(literal)
    }

    fn word_operand(&mut self) -> Parsed<Expr> {
        let word = self.word(0).unwrap_or_default().to_ascii_lowercase();
        let is_call = *self.peek(1) == Token::LParen;
        match word.as_str() {
            "null" | "true" | "false" => {
                self.skip(1);
                Ok(Expr::value(if word == "null" { Value::Null } else { Value::Boolean(word == "true") }))
            }
            "case" => self.case(),
            "array" if *self.peek(1) == Token::LBracket => {
                self.skip(1);
                self.array()
            }
            "array" | "exists" if is_call => self.quantified_query(&word),
            "row" if is_call => {
                self.skip(2);
                self.list_until(&Token::RParen).map(Expr::Tuple)
            }
            "from" | "select" | "where" => self.expected("an expression"),
            _ if !is_call && *self.peek(1) != Token::Period && self.is_at(0, VALUE_FUNCTIONS) => {
                self.skip(1);
                Ok(call(&word, Vec::new()))
            }
            _ => match self.typed_literal()? {
                Some(literal) => Ok(literal),
                None => self.special_call(&word)?.map_or_else(|| self.name_or_call(), Ok),
            },
        }
    }

    fn quantified_query(&mut self, word: &str) -> Parsed<Expr> {
        self.skip(2);
        let subquery = self.parser.parse_query()?;
        self.expect(&Token::RParen)?;
        if word == "exists" {
            return Ok(Expr::Exists { subquery, negated: false });
        }
        let empty = function(Ident::new(word).into(), Vec::new());
        Ok(Expr::Function(ast::Function { args: FunctionArguments::Subquery(subquery), ..empty }))
    }

    fn name_or_call(&mut self) -> Parsed<Expr> {
        let mut parts = vec![self.name()?];
        while self.parser.consume_token(&Token::Period) {
            if self.parser.consume_token(&Token::Mul) {
                return Ok(Expr::QualifiedWildcard(parts.into(), AttachedToken::empty()));
            }
            parts.push(self.name()?);
        }
        if self.parser.consume_token(&Token::LParen) {
            return self.call(parts.into());
        }
        Ok(if parts.len() == 1 { Expr::Identifier(parts.remove(0)) } else { Expr::CompoundIdentifier(parts) })
    }

    pub(super) fn name(&mut self) -> Parsed<Ident> {
        if matches!(self.peek(0), Token::Word(_)) { self.parser.parse_identifier() } else { self.expected("a name") }
    }

    fn parenthesized(&mut self) -> Parsed<Expr> {
        self.skip(1);
        if self.is_at_query() {
            let subquery = self.subquery()?;
            self.expect(&Token::RParen)?;
            return Ok(subquery);
        }
        let mut list = self.list_until(&Token::RParen)?;
        Ok(match list.len() {
            0 => call(Form::GroupingSets.name(), vec![Expr::Tuple(list)]),
            1 => list.remove(0),
            _ => Expr::Tuple(list),
        })
    }

    pub(super) fn subquery(&mut self) -> Parsed<Expr> {
        self.parser.parse_query().map(Expr::Subquery)
    }

    /// Returns whether the tokens up to the next unmatched parenthesis are a query. `(SELECT 1) + 1` is not one.
    pub(super) fn is_at_query(&self) -> bool {
        let mut leading = (0..).take_while(|offset| *self.peek(*offset) == Token::LParen).count();
        let mut offset = leading;
        if !(self.is_at(offset, "select with")
            || self.is_at(offset, "values") && *self.peek(offset + 1) == Token::LParen)
        {
            return false;
        }
        let mut inner = 0;
        while leading > 0 {
            offset += 1;
            match self.peek(offset) {
                Token::EOF => break,
                Token::LParen => inner += 1,
                Token::RParen if inner > 0 => inner -= 1,
                Token::RParen => {
                    let continues = self.is_at(offset + 1, "except fetch for intersect limit offset order union");
                    if !continues && *self.peek(offset + 1) != Token::RParen {
                        return false;
                    }
                    leading -= 1;
                }
                _ => {}
            }
        }
        true
    }

    fn array(&mut self) -> Parsed<Expr> {
        self.skip(1);
        Ok(Expr::Array(ast::Array { elem: self.list_until(&Token::RBracket)?, named: true }))
    }

    fn case(&mut self) -> Parsed<Expr> {
        self.skip(1);
        let operand = if self.is_at(0, "when") { None } else { Some(Box::new(self.expression()?)) };
        let mut conditions = Vec::new();
        while conditions.is_empty() || self.is_at(0, "when") {
            self.expect_word("when")?;
            let condition = self.expression()?;
            self.expect_word("then")?;
            conditions.push(CaseWhen { condition, result: self.expression()? });
        }
        let else_result = self.clause("else")?.map(Box::new);
        self.expect_word("end")?;
        let case_token = AttachedToken::empty();
        Ok(Expr::Case { case_token, end_token: AttachedToken::empty(), operand, conditions, else_result })
    }

    /// Parses the expression after an optional word.
    pub(super) fn clause(&mut self, word: &str) -> Parsed<Option<Expr>> {
        if self.accept(word) { self.expression().map(Some) } else { Ok(None) }
    }

    /// Parses the subscripts and the field names after an operand.
    fn accesses(&mut self, root: Expr) -> Parsed<Expr> {
        let mut access_chain = Vec::new();
        loop {
            if self.parser.consume_token(&Token::LBracket) {
                access_chain.push(AccessExpr::Subscript(self.subscript()?));
            } else if self.parser.consume_tokens(&[Token::Period, Token::Mul]) {
                access_chain.push(AccessExpr::Dot(Expr::Wildcard(AttachedToken::empty())));
            } else if self.parser.consume_token(&Token::Period) {
                access_chain.push(AccessExpr::Dot(Expr::Identifier(self.name()?)));
            } else if access_chain.is_empty() {
                return Ok(root);
            } else {
                return Ok(Expr::CompoundFieldAccess { root: Box::new(root), access_chain });
            }
            self.descend()?;
        }
    }

    fn subscript(&mut self) -> Parsed<Subscript> {
        let lower_bound = if *self.peek(0) == Token::Colon { None } else { Some(self.expression()?) };
        let subscript = match (lower_bound, self.parser.consume_token(&Token::Colon)) {
            (Some(index), false) => Subscript::Index { index },
            (lower_bound, _) => {
                let upper_bound = if *self.peek(0) == Token::RBracket { None } else { Some(self.expression()?) };
                Subscript::Slice { lower_bound, upper_bound, stride: None }
            }
        };
        self.expect(&Token::RBracket)?;
        Ok(subscript)
    }
}

pub(super) fn string_text(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => {
            Some(text)
        }
        Token::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

pub(super) fn cast(operand: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(operand), data_type, format: None }
}
