//! Parsing primitives for statements: keywords, identifiers, strings, expressions and queries.

use sqlparser::ast::{Expr, Ident, Query};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};
use weir_functions::budget;
use weir_types::Result;

use super::dialect::Dialect;
use super::places::Places;
use crate::error::{invalid, syntax};

/// The statement parser, which wraps sqlparser's token stream.
pub(crate) struct Reader<'a> {
    pub(crate) parser: Parser<'a>,
    pub(super) script: &'a str,
    pub(super) last: Location,
    /// The databases against which the next statement's table names are resolved.
    pub(super) places: Places,
}

impl<'a> Reader<'a> {
    /// Creates a reader of some of the tokens of `script`, in the default database.
    pub(super) fn new(script: &'a str, tokens: Vec<TokenWithSpan>) -> Self {
        Self { parser: Dialect::Flink.parser(tokens), script, last: Location::new(1, 1), places: Places::default() }
    }

    /// Returns the location of the next token or, at the end of the script, the last location that was returned.
    pub(crate) fn here(&mut self) -> Location {
        let token = self.parser.peek_token_ref();
        if token.token != Token::EOF && token.span.start.line > 0 {
            self.last = token.span.start;
        }
        self.last
    }

    pub(super) fn at_end(&self) -> bool {
        self.parser.peek_token_ref().token == Token::EOF
    }

    /// Converts a sqlparser error to a planner error.
    pub(crate) fn ok<T>(&mut self, result: Result<T, ParserError>) -> Result<T> {
        let here = self.here();
        result.map_err(|error| syntax(error, here))
    }

    /// Returns whether the next token is this unquoted word.
    pub(crate) fn peek_word(&self, word: &str) -> bool {
        is_word(self.parser.peek_token_ref(), word)
    }

    /// Consumes the word if it is next.
    pub(crate) fn word(&mut self, word: &str) -> bool {
        let found = self.peek_word(word);
        if found {
            self.parser.advance_token();
        }
        found
    }

    /// Consumes these words if they are next.
    pub(crate) fn words(&mut self, words: &[&str]) -> bool {
        let found = words.iter().enumerate().all(|(n, word)| is_word(self.parser.peek_nth_token_ref(n), word));
        if found {
            words.iter().for_each(|_| self.parser.advance_token());
        }
        found
    }

    /// Consumes the word, or fails with a syntax error.
    pub(crate) fn expect_word(&mut self, word: &str) -> Result<()> {
        if self.word(word) { Ok(()) } else { self.expected(word) }
    }

    /// Consumes the token, or fails with a syntax error.
    pub(crate) fn expect(&mut self, token: &Token) -> Result<()> {
        if self.parser.consume_token(token) { Ok(()) } else { self.expected(&token.to_string()) }
    }

    /// Returns a syntax error stating that `what` was expected at the next token.
    pub(crate) fn expected<T>(&mut self, what: &str) -> Result<T> {
        let here = self.here();
        let found = match &self.parser.peek_token_ref().token {
            Token::EOF => "the end of the script".to_owned(),
            token => token.to_string(),
        };
        Err(invalid(here, format!("expected {what}, found {found}")))
    }

    /// Parses an identifier.
    pub(crate) fn identifier(&mut self) -> Result<Ident> {
        let here = self.here();
        if let Token::SingleQuotedString(text) = &self.parser.peek_token_ref().token {
            let text = text.clone();
            return Err(invalid(here, format!("expected an identifier, found '{text}'"))
                .with_hint("Quote identifiers with backticks: `name`."));
        }
        let result = self.parser.parse_identifier();
        self.ok(result)
    }

    /// Parses a string literal. `what` describes it in the error.
    pub(crate) fn text(&mut self, what: &str) -> Result<String> {
        match self.optional_text() {
            Some(text) => Ok(text),
            None => self.expected(what),
        }
    }

    /// Consumes a string literal if one is next.
    pub(super) fn optional_text(&mut self) -> Option<String> {
        let text = string_literal(&self.parser.peek_token_ref().token)?.to_owned();
        self.parser.advance_token();
        Some(text)
    }

    /// Returns the script's text from `from` through the last consumed token.
    pub(super) fn written_since(&self, from: Location) -> String {
        slice(self.script, from, self.parser.get_current_token().span.end).trim().to_owned()
    }

    /// Parses an expression.
    pub(crate) fn expr(&mut self) -> Result<Expr> {
        let result = self.parser.parse_expr();
        self.ok(result)
    }

    /// Parses a parenthesised list of identifiers.
    pub(crate) fn identifiers(&mut self) -> Result<Vec<Ident>> {
        self.expect(&Token::LParen)?;
        let mut names = vec![self.identifier()?];
        while self.parser.consume_token(&Token::Comma) {
            names.push(self.identifier()?);
        }
        self.expect(&Token::RParen)?;
        Ok(names)
    }

    pub(super) fn at_query(&self) -> bool {
        ["SELECT", "WITH", "VALUES", "TABLE"].iter().any(|word| self.peek_word(word))
            || self.parser.peek_token_ref().token == Token::LParen
    }

    pub(crate) fn query(&mut self) -> Result<Box<Query>> {
        if !self.at_query() {
            return self.expected("a query (SELECT, WITH or VALUES)");
        }
        let result = self.parser.parse_query();
        self.ok(result)
    }

    pub(super) fn at_statement_end(&self) -> bool {
        self.at_end() || self.parser.peek_token_ref().token == Token::SemiColon
    }
}

/// Returns the value of a string literal: `'…'`, `U&'…'` or `E'…'`.
pub(super) fn string_literal(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(text) | Token::UnicodeStringLiteral(text) | Token::EscapedStringLiteral(text) => {
            Some(text)
        }
        _ => None,
    }
}

/// Returns whether a token is this unquoted word, ignoring case.
pub(crate) fn is_word(token: &TokenWithSpan, word: &str) -> bool {
    matches!(&token.token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

/// Returns the script's text between two locations.
pub(super) fn slice(script: &str, from: Location, to: Location) -> &str {
    budget::check();
    script.get(offset(script, from)..offset(script, to)).unwrap_or_default()
}

/// Returns the byte offset of a location in the script.
pub(super) fn offset(script: &str, location: Location) -> usize {
    let line_start = match location.line {
        0 | 1 => 0,
        line => script.match_indices('\n').nth(line as usize - 2).map_or(script.len(), |(at, _)| at + 1),
    };
    let rest = &script[line_start..];
    let column = usize::try_from(location.column.saturating_sub(1)).unwrap_or(usize::MAX);
    line_start + rest.char_indices().nth(column).map_or(rest.len(), |(at, _)| at)
}
