//! Reads the tokens of the statements that control a session or write a table.

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::syntax::is_word;
use weir_pg_types::SqlState;

use crate::error::{StatementError, StatementResult};

/// The tokens of a statement that have not been parsed yet.
#[derive(Clone)]
pub(crate) struct Words<'a>(pub(crate) &'a [TokenWithSpan]);

impl<'a> Words<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a Token> {
        self.0.split_off_first().map(|token| &token.token)
    }

    /// Returns the token that follows `distance` others.
    pub(crate) fn peek(&self, distance: usize) -> Option<&'a Token> {
        self.0.get(distance).map(|token| &token.token)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_at(&self, word: &str) -> bool {
        self.peek(0).is_some_and(|first| is_word(first, word))
    }

    pub(crate) fn take(&mut self, word: &str) -> bool {
        self.take_all(&[word])
    }

    pub(crate) fn take_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.take(word))
    }

    pub(crate) fn take_all(&mut self, words: &[&str]) -> bool {
        let is_next =
            self.0.len() >= words.len() && self.0.iter().zip(words).all(|(token, word)| is_word(&token.token, word));
        self.0 = &self.0[if is_next { words.len() } else { 0 }..];
        is_next
    }

    pub(crate) fn take_symbol(&mut self, symbol: &Token) -> bool {
        self.peek(0) == Some(symbol) && self.next().is_some()
    }

    pub(crate) fn expect(&mut self, word: &str) -> StatementResult<()> {
        if self.take(word) { Ok(()) } else { Err(unexpected(self.peek(0))) }
    }

    pub(crate) fn expect_symbol(&mut self, symbol: &Token) -> StatementResult<()> {
        if self.take_symbol(symbol) { Ok(()) } else { Err(unexpected(self.peek(0))) }
    }

    pub(crate) fn name(&mut self) -> StatementResult<String> {
        match self.next() {
            Some(Token::Word(word)) => Ok(word.value.clone()),
            other => Err(unexpected(other)),
        }
    }

    pub(crate) fn name_or_all(&mut self) -> StatementResult<Option<String>> {
        if self.take("all") { Ok(None) } else { self.name().map(Some) }
    }

    /// Reads a name that may be qualified.
    pub(crate) fn name_parts(&mut self) -> StatementResult<Vec<String>> {
        let mut parts = vec![self.name()?];
        while self.take_symbol(&Token::Period) {
            parts.push(self.name()?);
        }
        Ok(parts)
    }

    /// Reads the tokens up to the first one outside parentheses and brackets at which `is_end` holds for the rest.
    pub(crate) fn until(&mut self, is_end: impl Fn(&Words<'_>) -> bool) -> &'a [TokenWithSpan] {
        let all = self.0;
        let mut depth = 0;
        while !self.is_empty() && (depth > 0 || !is_end(self)) {
            match self.next() {
                Some(Token::LParen | Token::LBracket) => depth += 1,
                Some(Token::RParen | Token::RBracket) => depth -= 1,
                _ => {}
            }
        }
        &all[..all.len() - self.0.len()]
    }

    /// Reads a list of names, which may be in parentheses.
    pub(crate) fn names(&mut self) -> StatementResult<Vec<String>> {
        let is_enclosed = self.take_symbol(&Token::LParen);
        let mut names = vec![self.name()?];
        while self.take_symbol(&Token::Comma) {
            names.push(self.name()?);
        }
        if is_enclosed {
            self.expect_symbol(&Token::RParen)?;
        }
        Ok(names)
    }

    /// Reads a name, a string or a signed number.
    pub(crate) fn value(&mut self) -> StatementResult<String> {
        match self.next() {
            Some(Token::Word(word)) => Ok(word.value.clone()),
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::Number(text, _)) => {
                Ok(text.clone())
            }
            Some(Token::DollarQuotedString(text)) => Ok(text.value.clone()),
            Some(sign @ (Token::Plus | Token::Minus)) => match self.next() {
                Some(Token::Number(digits, _)) => Ok(format!("{sign}{digits}")),
                other => Err(unexpected(other)),
            },
            other => Err(unexpected(other)),
        }
    }

    /// Reads the tokens in the parentheses that follow, if any do.
    pub(crate) fn parenthesized(&mut self) -> StatementResult<Option<&'a [TokenWithSpan]>> {
        if !self.take_symbol(&Token::LParen) {
            return Ok(None);
        }
        let length = position_outside_parentheses(self.0, &Token::RParen).ok_or_else(|| unexpected(None))?;
        let inner = &self.0[..length];
        self.0 = &self.0[length + 1..];
        Ok(Some(inner))
    }

    /// Reads the tokens up to the next comma outside parentheses, and skips that comma.
    pub(crate) fn list_item(&mut self) -> &'a [TokenWithSpan] {
        let item;
        (item, self.0) = self.0.split_at(position_outside_parentheses(self.0, &Token::Comma).unwrap_or(self.0.len()));
        self.next();
        item
    }

    pub(crate) fn end(&mut self) -> StatementResult<()> {
        self.next().map_or(Ok(()), |token| Err(unexpected(Some(token))))
    }
}

fn position_outside_parentheses(tokens: &[TokenWithSpan], wanted: &Token) -> Option<usize> {
    let mut depth = 0;
    tokens.iter().position(|token| {
        let is_found = depth == 0 && token.token == *wanted;
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        is_found
    })
}

pub(crate) fn unexpected(token: Option<&Token>) -> StatementError {
    let place = token.map_or("at end of input".to_owned(), |token| format!("at or near \"{token}\""));
    SqlState::SYNTAX_ERROR.error(format!("syntax error {place}"))
}
