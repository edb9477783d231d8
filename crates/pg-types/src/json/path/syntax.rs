//! Parses paths.

use super::tree::{Accessor, COMPARISON_PRECEDENCE, Expression, LAST_LEVEL, Method, OPERATORS, Operator, Path};
use crate::json::{Json, reader};
use crate::numbers::Numeric;
use crate::strings::regexp::{Options, Pattern};
use crate::{Error, Result, SqlState};

/// The limit on the operands of a path, which also bounds its depth.
const OPERANDS_MAX: usize = 200;
const PATH_BYTES_MAX: usize = 100_000;

const UNSUPPORTED_METHODS: [&str; 13] = [
    "bigint",
    "boolean",
    "date",
    "datetime",
    "decimal",
    "integer",
    "keyvalue",
    "number",
    "string",
    "time",
    "time_tz",
    "timestamp",
    "timestamp_tz",
];

pub(super) fn parse(text: &str) -> Result<Path> {
    if text.len() > PATH_BYTES_MAX {
        return Err(too_complex());
    }
    let mut parser = Parser { rest: text, operand_count: 0, filter_depth: 0, subscript_depth: 0 };
    if parser.peek().is_empty() {
        return Err(
            SqlState::INVALID_TEXT_REPRESENTATION.error(format!("invalid input syntax for type jsonpath: \"{text}\""))
        );
    }
    let is_strict = !parser.accept_word("lax") && parser.accept_word("strict");
    let expression = parser.expression(0)?;
    if parser.peek().is_empty() { Ok(Path { is_strict, expression }) } else { Err(parser.syntax_error()) }
}

fn too_complex() -> Error {
    SqlState::STATEMENT_TOO_COMPLEX.error("the jsonpath is too complex")
}

fn is_word_character(character: char) -> bool {
    !"?%$.[]{}()|&!=<>@#,*:-+/\\\" \t\n\r\x0c".contains(character)
}

struct Parser<'a> {
    rest: &'a str,
    operand_count: usize,
    filter_depth: usize,
    subscript_depth: usize,
}

impl<'a> Parser<'a> {
    /// Skips white space and comments, and returns the remaining text.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_ascii_start();
        while let Some((_, rest)) = self.rest.strip_prefix("/*").and_then(|comment| comment.split_once("*/")) {
            self.rest = rest.trim_ascii_start();
        }
        self.rest
    }

    fn syntax_error(&mut self) -> Error {
        SqlState::SYNTAX_ERROR.error(match self.peek().chars().next() {
            Some(next) => format!("syntax error at or near \"{next}\" of jsonpath input"),
            None => "syntax error at end of jsonpath input".to_owned(),
        })
    }

    fn require(&mut self, condition: bool) -> Result<()> {
        if condition { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn accept(&mut self, symbols: &str) -> bool {
        self.peek().strip_prefix(symbols).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, symbols: &str) -> Result<()> {
        if self.accept(symbols) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn take_while(&mut self, predicate: fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.len() - self.rest.trim_start_matches(predicate).len());
        taken
    }

    fn accept_word(&mut self, word: &str) -> bool {
        let start = self.peek();
        let is_found = self.take_while(is_word_character).eq_ignore_ascii_case(word);
        if !is_found {
            self.rest = start;
        }
        is_found
    }

    fn expect_word(&mut self, word: &str) -> Result<()> {
        if self.accept_word(word) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn string(&mut self) -> Result<String> {
        self.expect("\"")?;
        let start = self.rest;
        loop {
            self.take_while(|character| !matches!(character, '"' | '\\'));
            let mut characters = self.rest.chars();
            match (characters.next(), characters.next()) {
                (Some('"'), _) => break,
                (_, Some('u')) if reader::code_unit(self.rest).is_some() => {}
                (_, Some('u' | 'v' | 'x')) => {
                    return Err(Error::unsupported("this escape in a jsonpath").with_hint("Use \\u with four digits."));
                }
                (_, Some(_)) => {}
                (_, None) => return Err(self.syntax_error()),
            }
            self.rest = characters.as_str();
        }
        let string = reader::unescape(&start[..start.len() - self.rest.len()])?;
        self.expect("\"").map(|()| string.into_owned())
    }

    fn number(&mut self) -> Result<Numeric> {
        let start = self.rest;
        let integer = self.take_while(|digit| digit.is_ascii_digit());
        self.rest = self.rest.strip_prefix('.').unwrap_or(self.rest);
        self.take_while(|digit| digit.is_ascii_digit());
        if let Some(exponent) = self.rest.strip_prefix(['e', 'E']) {
            self.rest = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            let has_digits = !self.take_while(|digit| digit.is_ascii_digit()).is_empty();
            self.require(has_digits)?;
        }
        if self.rest.starts_with('_') || integer == "0" && self.rest.starts_with(['x', 'X', 'o', 'O', 'b', 'B']) {
            return Err(Error::unsupported("this number in a jsonpath").with_hint("Write only decimal digits."));
        }
        let has_leading_zero = integer.len() > 1 && integer.starts_with('0');
        self.require(!has_leading_zero && !self.rest.starts_with(is_word_character))?;
        Numeric::parse(&start[..start.len() - self.rest.len()])
    }

    /// Parses the operators whose precedence is at least `minimum`.
    fn expression(&mut self, minimum: u8) -> Result<Expression> {
        let mut left = self.operand()?;
        loop {
            if minimum <= COMPARISON_PRECEDENCE && !left.is_predicate() {
                left = self.string_predicate(left)?;
            }
            let mut candidates =
                OPERATORS.into_iter().filter(|entry| entry.2 >= minimum && entry.0 != Operator::StartsWith);
            let Some((operator, _, precedence)) = candidates.find(|entry| self.accept(entry.1)) else {
                return Ok(left);
            };
            let right = self.expression(precedence + 1)?;
            let is_logical = precedence < COMPARISON_PRECEDENCE;
            self.require(left.is_predicate() == is_logical && right.is_predicate() == is_logical)?;
            left = Expression::Binary(left.into(), operator, right.into());
        }
    }

    /// Parses `starts with` or `like_regex`, if one of them follows an operand.
    fn string_predicate(&mut self, operand: Expression) -> Result<Expression> {
        if self.accept_word("starts") {
            self.expect_word("with")?;
            let prefix = self.primary()?;
            self.require(matches!(prefix, Expression::Variable(_) | Expression::Literal(Json::String(_))))?;
            return Ok(Expression::Binary(operand.into(), Operator::StartsWith, prefix.into()));
        }
        if !self.accept_word("like_regex") {
            return Ok(operand);
        }
        let source = self.string()?;
        let written = if self.accept_word("flag") { self.string()? } else { String::new() };
        self.require(written.chars().all(|flag| "ismxq".contains(flag)))?;
        let flags: String = "ismxq".chars().filter(|flag| written.contains(*flag)).collect();
        let is_literal = flags.contains('q');
        if flags.contains('x') && !is_literal {
            return Err(Error::unsupported("the flag \"x\" of like_regex"));
        }
        let options = Options {
            ignores_case: flags.contains('i'),
            stops_at_newline: !is_literal && !flags.contains('s'),
            anchors_at_newline: !is_literal && flags.contains('m'),
            is_expanded: false,
            is_literal,
        };
        Ok(Expression::LikeRegex {
            operand: operand.into(),
            pattern: Pattern::cached(&source, options)?,
            source,
            flags,
        })
    }

    /// Parses an expression that must be a predicate, or must not be one.
    fn typed_expression(&mut self, is_predicate: bool) -> Result<Expression> {
        let expression = self.expression(0)?;
        self.require(expression.is_predicate() == is_predicate).map(|()| expression)
    }

    fn parenthesized(&mut self, is_predicate: bool) -> Result<Expression> {
        self.expect("(")?;
        let expression = self.typed_expression(is_predicate)?;
        self.expect(")").map(|()| expression)
    }

    fn operand(&mut self) -> Result<Expression> {
        self.operand_count += 1;
        if self.operand_count > OPERANDS_MAX {
            return Err(too_complex());
        }
        if self.accept_word("exists") {
            return Ok(Expression::Exists(self.parenthesized(false)?.into()));
        }
        if self.accept("!") {
            let operand = if self.accept_word("exists") {
                Expression::Exists(self.parenthesized(false)?.into())
            } else {
                self.parenthesized(true)?
            };
            return Ok(Expression::Not(operand.into()));
        }
        if let Some(sign) = ["+", "-"].into_iter().find(|sign| self.accept(sign)) {
            let is_negative = sign == "-";
            return match self.operand()? {
                Expression::Literal(Json::Number(number)) => {
                    Ok(Expression::Literal(Json::Number(if is_negative { -&number } else { number })))
                }
                operand if operand.is_predicate() => Err(self.syntax_error()),
                operand => Ok(Expression::Sign { operand: operand.into(), is_negative }),
            };
        }
        let base = self.primary()?;
        if base.is_predicate() && self.accept_word("is") {
            return self.expect_word("unknown").map(|()| Expression::IsUnknown(base.into()));
        }
        let (base, mut accessors) =
            if let Expression::Access(base, accessors) = base { (*base, accessors) } else { (base, Vec::new()) };
        while let Some(accessor) = self.accessor()? {
            accessors.push(accessor);
        }
        Ok(if accessors.is_empty() { base } else { Expression::Access(base.into(), accessors) })
    }

    fn primary(&mut self) -> Result<Expression> {
        match self.peek().as_bytes() {
            [b'"', ..] => return Ok(Expression::Literal(Json::String(self.string()?.into()))),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                return Ok(Expression::Literal(Json::Number(self.number()?)));
            }
            _ => {}
        }
        if self.accept("(") {
            let expression = self.expression(0)?;
            return self.expect(")").map(|()| expression);
        }
        if self.accept("$") {
            return Ok(match self.take_while(is_word_character) {
                "" if self.rest.starts_with('"') => Expression::Variable(self.string()?),
                "" => Expression::Root,
                name => Expression::Variable(name.to_owned()),
            });
        }
        if self.filter_depth > 0 && self.accept("@") {
            return Ok(Expression::Current);
        }
        if self.subscript_depth > 0 && self.accept_word("last") {
            return Ok(Expression::Last);
        }
        let literals = [("null", Json::Null), ("true", Json::Bool(true)), ("false", Json::Bool(false))];
        let literal = literals.into_iter().find(|(word, _)| self.rest.starts_with(word) && self.accept_word(word));
        literal.map(|(_, value)| Expression::Literal(value)).ok_or_else(|| self.syntax_error())
    }

    fn accessor(&mut self) -> Result<Option<Accessor>> {
        if self.accept("?") {
            self.filter_depth += 1;
            let condition = self.parenthesized(true)?;
            self.filter_depth -= 1;
            Ok(Some(Accessor::Filter(condition)))
        } else if self.accept("[") {
            let accessor = if self.accept("*") { Accessor::AllElements } else { self.subscripts()? };
            self.expect("]").map(|()| Some(accessor))
        } else if self.accept(".") {
            self.member().map(Some)
        } else {
            Ok(None)
        }
    }

    fn subscripts(&mut self) -> Result<Accessor> {
        self.subscript_depth += 1;
        let mut subscripts = Vec::new();
        while subscripts.is_empty() || self.accept(",") {
            let first = self.typed_expression(false)?;
            subscripts.push((first, self.accept_word("to").then(|| self.typed_expression(false)).transpose()?));
        }
        self.subscript_depth -= 1;
        Ok(Accessor::Elements(subscripts))
    }

    /// Parses what follows a period.
    fn member(&mut self) -> Result<Accessor> {
        if self.accept("**") {
            if !self.accept("{") {
                return Ok(Accessor::Descendants(0, LAST_LEVEL));
            }
            let first = self.level()?;
            let last = if self.accept_word("to") { self.level()? } else { first };
            return self.expect("}").map(|()| Accessor::Descendants(first, last));
        }
        if self.accept("*") {
            return Ok(Accessor::AllMembers);
        }
        if self.rest.starts_with('"') {
            return self.string().map(Accessor::Member);
        }
        let name = self.take_while(is_word_character);
        self.require(name.starts_with(|first: char| !first.is_ascii_digit()))?;
        if !self.accept("(") {
            return Ok(Accessor::Member(name.to_owned()));
        }
        let name = name.to_ascii_lowercase();
        match Method::ALL.into_iter().find(|method| method.name() == name) {
            Some(method) => self.expect(")").map(|()| Accessor::Method(method)),
            None if UNSUPPORTED_METHODS.contains(&&*name) => {
                Err(Error::unsupported(format!("the jsonpath method .{name}()"))
                    .with_hint("Convert the result of the path in SQL."))
            }
            None => Err(self.syntax_error()),
        }
    }

    fn level(&mut self) -> Result<u32> {
        if self.accept_word("last") {
            return Ok(LAST_LEVEL);
        }
        self.take_while(is_word_character).parse::<i32>().map(i32::unsigned_abs).map_err(|_| self.syntax_error())
    }
}
