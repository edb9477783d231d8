//! PostgreSQL's grammar of expressions. This file has the operators.
//!
//! Sqlparser's own grammar lacks many forms, and binds some operators differently. This one builds the same tree, but
//! with few kinds of nodes: an operator is a [`BinaryOperator::Custom`] or an [`Expr::Prefixed`], special syntax is a
//! call of the function that implements it, and parentheses leave no node.

mod calls;
mod json;
mod operands;
mod types;

use std::cell::Cell;

use sqlparser::ast::{BinaryOperator, Expr, Ident, UnaryOperator, Value};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::dialect::is_listed;
use super::form::{Form, call};
use super::{DEPTH_MAX, consume_word, is_word};

type Parsed<T> = Result<T, ParserError>;

/// How tightly an operator binds its operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Lowest,
    Or,
    And,
    Not,
    Is,
    Comparison,
    Pattern,
    Other,
    Sum,
    Product,
    Power,
    TimeZone,
    Collate,
    Sign,
}

pub(super) struct Grammar<'a, 'p> {
    pub(super) parser: &'a mut Parser<'p>,
    pub(super) depth: &'a Cell<usize>,
}

impl Grammar<'_, '_> {
    pub(super) fn expression(&mut self) -> Parsed<Expr> {
        self.above(Precedence::Lowest)
    }

    /// Parses an expression whose operators bind more tightly than `minimum`.
    fn above(&mut self, minimum: Precedence) -> Parsed<Expr> {
        let depth = self.depth.get();
        let result = self.operations(minimum);
        self.depth.set(depth);
        result
    }

    fn operations(&mut self, minimum: Precedence) -> Parsed<Expr> {
        self.descend()?;
        let mut left = self.prefixed()?;
        while let Some(precedence) = self.next_precedence().filter(|precedence| *precedence > minimum) {
            self.descend()?;
            left = self.infix(left, precedence)?;
        }
        Ok(left)
    }

    /// Counts a level of the tree.
    fn descend(&self) -> Parsed<()> {
        self.depth.set(self.depth.get() + 1);
        if self.depth.get() > DEPTH_MAX { Err(ParserError::RecursionLimitExceeded) } else { Ok(()) }
    }

    fn prefixed(&mut self) -> Parsed<Expr> {
        if self.accept("not") {
            return Ok(not(self.above(Precedence::Not)?));
        }
        let Some(symbol) = self.operator()? else { return self.operand() };
        let precedence = match symbol_precedence(&symbol) {
            Precedence::Sum => Precedence::Sign,
            Precedence::Other => Precedence::Other,
            _ => return self.parser.expected_ref("an expression", self.parser.get_current_token()),
        };
        let mut operand = self.above(precedence)?;
        // The sign belongs to a number, so that the smallest integer has the type of the others.
        if let Expr::Value(value) = &mut operand
            && let Value::Number(digits, _) = &mut value.value
            && symbol == "-"
        {
            *digits = digits.strip_prefix('-').map_or_else(|| format!("-{digits}"), str::to_owned);
            return Ok(operand);
        }
        Ok(Expr::Prefixed { prefix: Ident::new(symbol), value: Box::new(operand) })
    }

    fn next_precedence(&self) -> Option<Precedence> {
        const PATTERN_WORDS: &str = "between ilike in like similar";
        let Some(word) = self.word(0) else { return symbol(self.peek(0)).map(|symbol| symbol_precedence(&symbol)) };
        Some(match word.to_ascii_lowercase().as_str() {
            "or" => Precedence::Or,
            "and" => Precedence::And,
            "is" | "isnull" | "notnull" => Precedence::Is,
            "not" if self.is_at(1, PATTERN_WORDS) => Precedence::Pattern,
            "operator" if *self.peek(1) == Token::LParen => Precedence::Other,
            "at" if self.is_at(1, "time local") => Precedence::TimeZone,
            "collate" | "overlaps" => Precedence::Collate,
            word if is_listed(PATTERN_WORDS, word) => Precedence::Pattern,
            _ => return None,
        })
    }

    fn infix(&mut self, left: Expr, precedence: Precedence) -> Parsed<Expr> {
        match precedence {
            Precedence::Or => self.chain(left, "or", &BinaryOperator::Or, precedence),
            Precedence::And => self.chain(left, "and", &BinaryOperator::And, precedence),
            Precedence::Is => self.test(left),
            Precedence::Pattern => self.pattern(left),
            Precedence::TimeZone => self.time_zone(left),
            Precedence::Collate => self.collation_or_overlap(left),
            _ => {
                let Some(symbol) = self.operator()? else { return self.expected("an operator") };
                self.right_operand(left, &symbol, precedence)
            }
        }
    }

    /// Parses a chain of `AND` or `OR` into a balanced tree, so that its length hardly adds to the depth.
    fn chain(&mut self, first: Expr, word: &str, operator: &BinaryOperator, precedence: Precedence) -> Parsed<Expr> {
        let mut operands = vec![first];
        while self.accept(word) {
            operands.push(self.above(precedence)?);
        }
        Ok(balance(operands, operator))
    }

    /// Consumes the symbol of an operator, which may be written as `OPERATOR(schema.symbol)`.
    fn operator(&mut self) -> Parsed<Option<String>> {
        let is_qualified = self.is_at(0, "operator") && *self.peek(1) == Token::LParen;
        if is_qualified {
            self.skip(2);
            if self.accept("pg_catalog") {
                self.expect(&Token::Period)?;
            }
        }
        let Some(symbol) = symbol(self.peek(0)) else {
            return if is_qualified { self.expected("an operator of pg_catalog") } else { Ok(None) };
        };
        self.skip(1);
        if is_qualified {
            self.expect(&Token::RParen)?;
        }
        Ok(Some(symbol))
    }

    fn is_at_quantifier(&self) -> bool {
        self.is_at(0, "all any some") && *self.peek(1) == Token::LParen
    }

    /// Parses what follows a binary operator. A [`Expr::Subquery`] after `ANY` or `ALL` stands for its rows.
    fn right_operand(&mut self, left: Expr, symbol: &str, precedence: Precedence) -> Parsed<Expr> {
        // This is an extension from MySQL.
        if symbol == "<=>" {
            return Ok(Expr::IsNotDistinctFrom(Box::new(left), Box::new(self.above(precedence)?)));
        }
        if !self.is_at_quantifier() {
            return Ok(binary(left, symbol, self.above(precedence)?));
        }
        let is_all = self.is_at(0, "all");
        self.skip(2);
        let right = Box::new(if self.is_at_query() { self.subquery()? } else { self.expression()? });
        self.expect(&Token::RParen)?;
        let left = Box::new(left);
        let compare_op = BinaryOperator::Custom(symbol.to_owned());
        Ok(if is_all {
            Expr::AllOp { left, compare_op, right }
        } else {
            Expr::AnyOp { left, compare_op, right, is_some: false }
        })
    }

    /// Parses `IS` and what follows it.
    fn test(&mut self, operand: Expr) -> Parsed<Expr> {
        let operand = Box::new(operand);
        if self.accept("isnull") {
            return Ok(Expr::IsNull(operand));
        } else if self.accept("notnull") {
            return Ok(Expr::IsNotNull(operand));
        }
        self.skip(1);
        let is_negated = self.accept("not");
        let test = match self.accept_any("null true false unknown distinct json").as_deref() {
            // For a row, this is not the negation of `IS NULL`.
            Some("null") if is_negated => return Ok(Expr::IsNotNull(operand)),
            Some("null") => Expr::IsNull(operand),
            Some("true") => Expr::IsTrue(operand),
            Some("false") => Expr::IsFalse(operand),
            Some("unknown") => Expr::IsUnknown(operand),
            Some("distinct") => {
                self.expect_word("from")?;
                let test = Expr::IsNotDistinctFrom(operand, Box::new(self.above(Precedence::Is)?));
                return Ok(negate_if(!is_negated, test));
            }
            Some(_) => self.json_test(*operand)?,
            None => {
                let form = self.accept_any("nfc nfd nfkc nfkd").map(|form| string(&form.to_uppercase()));
                self.expect_word("normalized")?;
                call("is_normalized", [*operand].into_iter().chain(form).collect())
            }
        };
        Ok(negate_if(is_negated, test))
    }

    fn json_test(&mut self, operand: Expr) -> Parsed<Expr> {
        use sqlparser::ast::{JsonKeyUniqueness, JsonPredicateType};
        let kind = self.accept_any("value scalar array object").map(|kind| match kind.as_str() {
            "scalar" => JsonPredicateType::Scalar,
            "array" => JsonPredicateType::Array,
            "object" => JsonPredicateType::Object,
            _ => JsonPredicateType::Value,
        });
        let unique_keys = self.has_unique_keys().then_some(JsonKeyUniqueness::WithUniqueKeys);
        Ok(Expr::IsJson { expr: Box::new(operand), kind, unique_keys, negated: false })
    }

    /// Parses `BETWEEN`, `IN`, `LIKE`, `ILIKE` or `SIMILAR TO`, and what follows it.
    fn pattern(&mut self, left: Expr) -> Parsed<Expr> {
        let is_negated = self.accept("not");
        let (symbol, escape) = match self.accept_any("between ilike in like similar").as_deref() {
            Some("between") => return Ok(negate_if(is_negated, self.between(left)?)),
            Some("in") => return Ok(negate_if(is_negated, self.membership(left)?)),
            Some("like") => ("~~", "like_escape"),
            Some("ilike") => ("~~*", "like_escape"),
            _ => {
                self.expect_word("to")?;
                ("~", "similar_to_escape")
            }
        };
        let is_similar = symbol == "~";
        let symbol = if is_negated { format!("!{symbol}") } else { symbol.to_owned() };
        if !is_similar && self.is_at_quantifier() {
            return self.right_operand(left, &symbol, Precedence::Pattern);
        }
        let pattern = self.above(Precedence::Pattern)?;
        let pattern = if self.accept("escape") {
            call(escape, vec![pattern, self.above(Precedence::Pattern)?])
        } else if is_similar {
            call(escape, vec![pattern])
        } else {
            pattern
        };
        Ok(binary(left, &symbol, pattern))
    }

    fn between(&mut self, value: Expr) -> Parsed<Expr> {
        let is_symmetric = self.accept_any("symmetric asymmetric").is_some_and(|word| word == "symmetric");
        let low = self.above(Precedence::Not)?;
        self.expect_word("and")?;
        let high = self.above(Precedence::Pattern)?;
        Ok(if is_symmetric {
            call(Form::BetweenSymmetric.name(), vec![value, low, high])
        } else {
            Expr::Between { expr: Box::new(value), negated: false, low: Box::new(low), high: Box::new(high) }
        })
    }

    fn membership(&mut self, value: Expr) -> Parsed<Expr> {
        self.expect(&Token::LParen)?;
        let value = Box::new(value);
        let test = if self.is_at_query() {
            let compare_op = BinaryOperator::Custom("=".to_owned());
            Expr::AnyOp { left: value, compare_op, right: Box::new(self.subquery()?), is_some: false }
        } else {
            Expr::InList { expr: value, list: self.list()?, negated: false }
        };
        self.expect(&Token::RParen)?;
        Ok(test)
    }

    fn time_zone(&mut self, time: Expr) -> Parsed<Expr> {
        self.skip(1);
        if self.accept("local") {
            return Ok(call("timezone", vec![time]));
        }
        self.skip(1);
        self.expect_word("zone")?;
        Ok(call("timezone", vec![self.above(Precedence::TimeZone)?, time]))
    }

    fn collation_or_overlap(&mut self, left: Expr) -> Parsed<Expr> {
        if self.accept("collate") {
            return Ok(Expr::Collate { expr: Box::new(left), collation: self.parser.parse_object_name(false)? });
        }
        self.skip(1);
        match (left, self.above(Precedence::Collate)?) {
            (Expr::Tuple(left), Expr::Tuple(right)) if left.len() == 2 && right.len() == 2 => {
                Ok(call("overlaps", left.into_iter().chain(right).collect()))
            }
            _ => self.expected("two values on each side of OVERLAPS"),
        }
    }

    /// Parses one or more expressions that are separated by commas.
    fn list(&mut self) -> Parsed<Vec<Expr>> {
        let mut list = vec![self.expression()?];
        while self.parser.consume_token(&Token::Comma) {
            list.push(self.expression()?);
        }
        Ok(list)
    }

    /// Parses any number of expressions, and the token that ends them.
    fn list_until(&mut self, end: &Token) -> Parsed<Vec<Expr>> {
        let list = if self.peek(0) == end { Vec::new() } else { self.list()? };
        self.expect(end)?;
        Ok(list)
    }

    fn peek(&self, offset: usize) -> &Token {
        &self.parser.token_at(self.parser.index() + offset).token
    }

    /// Returns a token ahead, if it is an unquoted word.
    fn word(&self, offset: usize) -> Option<&str> {
        match self.peek(offset) {
            Token::Word(word) if word.quote_style.is_none() => Some(&word.value),
            _ => None,
        }
    }

    /// Returns whether a token ahead is one of the `words`, which are separated by spaces.
    fn is_at(&self, offset: usize, words: &str) -> bool {
        self.word(offset).is_some_and(|word| is_listed(words, word))
    }

    fn skip(&mut self, count: usize) {
        (0..count).for_each(|_| self.parser.advance_token());
    }

    fn accept(&mut self, word: &str) -> bool {
        consume_word(self.parser, word)
    }

    /// Consumes one of the `words`, and returns it in lower case.
    fn accept_any(&mut self, words: &str) -> Option<String> {
        let word = self.word(0).filter(|word| is_listed(words, word))?.to_ascii_lowercase();
        self.skip(1);
        Some(word)
    }

    fn expect_word(&mut self, word: &str) -> Parsed<()> {
        if !is_word(self.peek(0), word) {
            return self.expected(&word.to_uppercase());
        }
        self.skip(1);
        Ok(())
    }

    fn expect(&mut self, token: &Token) -> Parsed<()> {
        self.parser.expect_token(token).map(drop)
    }

    fn expected<T>(&self, what: &str) -> Parsed<T> {
        self.parser.expected_ref(what, self.parser.peek_token_ref())
    }
}

/// Returns the symbol of a token that is an operator.
fn symbol(token: &Token) -> Option<String> {
    match token {
        Token::Word(_) | Token::Comma | Token::RParen | Token::SingleQuotedString(_) | Token::RArrow => None,
        Token::Neq => Some("<>".to_owned()),
        Token::DoubleEq => Some("=".to_owned()),
        _ => {
            Some(token.to_string()).filter(|text| text.chars().all(|character| "+-*/<>=~!@#%^&|?".contains(character)))
        }
    }
}

fn symbol_precedence(symbol: &str) -> Precedence {
    match symbol {
        "=" | "<>" | "<" | "<=" | ">" | ">=" | "<=>" => Precedence::Comparison,
        "+" | "-" => Precedence::Sum,
        "*" | "/" | "%" => Precedence::Product,
        "^" => Precedence::Power,
        _ => Precedence::Other,
    }
}

fn balance(mut operands: Vec<Expr>, operator: &BinaryOperator) -> Expr {
    if operands.len() == 1 {
        return operands.remove(0);
    }
    let right = Box::new(balance(operands.split_off(operands.len() / 2), operator));
    Expr::BinaryOp { left: Box::new(balance(operands, operator)), op: operator.clone(), right }
}

fn binary(left: Expr, symbol: &str, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::Custom(symbol.to_owned()), right: Box::new(right) }
}

fn not(operand: Expr) -> Expr {
    Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(operand) }
}

fn negate_if(is_negated: bool, test: Expr) -> Expr {
    if is_negated { not(test) } else { test }
}

fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}
