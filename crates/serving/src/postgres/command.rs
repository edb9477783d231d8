//! Classifies a statement, and parses those that control the session.

use std::sync::Arc;
use std::time::Duration;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_types::{Code, Error, Result};

use super::encode::CopyFormat;
use super::settings::{self, DEFAULT_ISOLATION, ISOLATION};
use crate::sql::Read;
use crate::sql::syntax::{Statement, is_read, is_word};

/// The first words of the statements after `SHOW` that are Weir's own.
const SHOWN_BY_WEIR: [&str; 14] = [
    "tables",
    "views",
    "columns",
    "create",
    "databases",
    "catalogs",
    "current",
    "jars",
    "modules",
    "full",
    "user",
    "functions",
    "jobs",
    "materialized",
];

/// A parsed statement.
#[derive(Debug)]
pub(super) enum Command {
    Empty,
    Read(Arc<Read>),
    /// `COPY … TO STDOUT`
    Copy(Arc<Read>, CopyFormat),
    Declare {
        cursor: String,
        read: Arc<Read>,
        outlives_transaction: bool,
    },
    Fetch(Fetch),
    /// Closes one cursor, or all.
    Close(Option<String>),
    /// Begins a transaction, optionally with an isolation level.
    Begin {
        isolation: Option<String>,
        is_read_only: bool,
    },
    Commit,
    Rollback,
    /// `ROLLBACK TO SAVEPOINT`, which only clears an error, because a transaction changes nothing.
    Recover,
    /// Sets a parameter, or resets it.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    ResetAll,
    Show(String),
    /// Removes one prepared statement, or all.
    Deallocate(Option<String>),
    DiscardAll,
    /// A statement without an effect here, with its command tag.
    Ignored(&'static str),
    /// The start of a statement set, whose statements are collected until its `END`.
    BeginStatementSet(String),
    /// `END`, which is `COMMIT` outside a statement set.
    End,
    /// A statement for the leader that returns rows and changes nothing.
    Describe(String),
    /// Any other statement for the leader, with its command tag.
    Forward {
        text: String,
        tag: String,
    },
}

/// `FETCH` or `MOVE`.
#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) cursor: String,
    pub(super) rows_max: usize,
    /// How long the statement waits for the first change of a subscription.
    pub(super) timeout: Option<Duration>,
    pub(super) discards_rows: bool,
}

impl Command {
    pub(super) fn parse(statement: Statement<'_>) -> Result<Self> {
        if is_read(&statement.tokens) {
            return Ok(Self::Read(Arc::new(Read::parse(statement.tokens)?)));
        }
        let text = statement.text.to_owned();
        let mut words = Words(&statement.tokens);
        if words.take_all(&["begin", "statement", "set"]) || words.take_all(&["execute", "statement", "set"]) {
            return Ok(Self::BeginStatementSet(text));
        }
        let verb = words.name().unwrap_or_default().to_lowercase();
        Ok(match verb.as_str() {
            "begin" | "start" => Self::Begin { isolation: words.isolation(), is_read_only: words.contains("only") },
            "commit" => Self::Commit,
            "end" => Self::End,
            "rollback" if words.contains("to") => Self::Recover,
            "rollback" | "abort" => Self::Rollback,
            "savepoint" => Self::Ignored("SAVEPOINT"),
            "release" => Self::Ignored("RELEASE"),
            "unlisten" => Self::Ignored("UNLISTEN"),
            "discard" if words.take("all") => Self::DiscardAll,
            "discard" => Self::Ignored("DISCARD"),
            "deallocate" => {
                words.take("prepare");
                Self::Deallocate(words.name_or_all()?)
            }
            "close" => Self::Close(words.name_or_all()?),
            "copy" => words.copy()?,
            "declare" => words.declare()?,
            "fetch" | "move" => Self::Fetch(words.fetch(verb == "move")?),
            "set" if words.is_at_parameter() => words.set()?,
            "reset" if words.take("all") => Self::ResetAll,
            "reset" if words.is_at_parameter() => Self::Set { name: words.parameter()?, value: None, is_local: false },
            "show" if !SHOWN_BY_WEIR.iter().any(|word| words.is_at(word)) => Self::Show(words.parameter()?),
            "show" | "describe" | "desc" | "explain" => Self::Describe(text),
            "insert" => Self::Forward { text, tag: "INSERT 0 0".to_owned() },
            "create" | "alter" | "drop" => {
                let modifiers = ["or", "replace", "alter", "temporary", "system"];
                while modifiers.iter().any(|word| words.take(word)) {}
                let materialized = if words.take("materialized") { " materialized" } else { "" };
                Self::Forward {
                    text,
                    tag: format!("{verb}{materialized} {}", words.name().unwrap_or_default()).to_uppercase(),
                }
            }
            _ => Self::Forward { text, tag: verb.to_uppercase() },
        })
    }

    /// Returns the query whose parameters the statement has.
    pub(super) fn read(&self) -> Option<&Arc<Read>> {
        match self {
            Self::Read(read) | Self::Copy(read, _) | Self::Declare { read, .. } => Some(read),
            _ => None,
        }
    }

    /// Returns whether the statement may run in a transaction that has failed.
    pub(super) fn ends_failure(&self) -> bool {
        matches!(self, Self::Commit | Self::End | Self::Rollback | Self::Recover | Self::Empty)
    }
}

/// The tokens of a statement that have not been parsed yet.
struct Words<'a>(&'a [TokenWithSpan]);

impl<'a> Words<'a> {
    fn next(&mut self) -> Option<&'a Token> {
        self.0.split_off_first().map(|token| &token.token)
    }

    fn is_at(&self, word: &str) -> bool {
        self.0.first().is_some_and(|first| is_word(&first.token, word))
    }

    fn contains(&self, word: &str) -> bool {
        self.0.iter().any(|token| is_word(&token.token, word))
    }

    fn take(&mut self, word: &str) -> bool {
        self.take_all(&[word])
    }

    fn take_all(&mut self, words: &[&str]) -> bool {
        let is_next =
            self.0.len() >= words.len() && self.0.iter().zip(words).all(|(token, word)| is_word(&token.token, word));
        self.0 = &self.0[if is_next { words.len() } else { 0 }..];
        is_next
    }

    fn take_symbol(&mut self, symbol: &Token) -> bool {
        self.0.first().is_some_and(|first| first.token == *symbol) && self.next().is_some()
    }

    fn name(&mut self) -> Result<String> {
        match self.next() {
            Some(Token::Word(word)) => Ok(word.value.clone()),
            other => Err(unexpected(other)),
        }
    }

    fn name_or_all(&mut self) -> Result<Option<String>> {
        if self.take("all") { Ok(None) } else { self.name().map(Some) }
    }

    fn end(&mut self) -> Result<()> {
        self.next().map_or(Ok(()), |token| Err(unexpected(Some(token))))
    }

    /// Returns the level that follows `ISOLATION LEVEL` among the modes of a transaction.
    fn isolation(&self) -> Option<String> {
        let levels =
            [("serializable", "serializable"), ("repeatable", "repeatable read"), ("level", settings::READ_COMMITTED)];
        levels.into_iter().find(|(word, _)| self.contains(word)).map(|(_, level)| level.to_owned())
    }

    /// Returns whether a parameter of PostgreSQL follows. The keys of Weir are quoted, or have a period or a hyphen.
    fn is_at_parameter(&self) -> bool {
        let is_separator = |token: &TokenWithSpan| matches!(token.token, Token::Period | Token::Minus);
        matches!(self.0, [first, rest @ ..] if matches!(first.token, Token::Word(_)) && !rest.first().is_some_and(is_separator))
    }

    fn parameter(&mut self) -> Result<String> {
        if self.take_all(&["time", "zone"]) {
            return Ok("timezone".to_owned());
        }
        if self.take_all(&["transaction", "isolation", "level"]) {
            return Ok(ISOLATION.to_owned());
        }
        Ok(match self.name()?.to_lowercase() {
            name if name == "names" => "client_encoding".to_owned(),
            name if name == "schema" => settings::SEARCH_PATH.to_owned(),
            name => name,
        })
    }

    fn set(&mut self) -> Result<Command> {
        let is_local = self.take("local");
        self.take("session");
        if self.is_at("transaction") || self.is_at("characteristics") {
            let is_local = self.is_at("transaction");
            let name = if is_local { ISOLATION } else { DEFAULT_ISOLATION }.to_owned();
            return Ok(self.isolation().map_or(Command::Ignored("SET"), |level| Command::Set {
                name,
                value: Some(level),
                is_local,
            }));
        }
        if self.is_at("role") || self.is_at("authorization") {
            return Err(Error::new(Code::Unsupported, "a session cannot change its user")
                .with_hint("Connect with that user's token."));
        }
        let name = self.parameter()?;
        let _optional = self.take("to") || self.take_symbol(&Token::Eq);
        if self.take("default") {
            return Ok(Command::Set { name, value: None, is_local });
        }
        let text = |token: &TokenWithSpan| match &token.token {
            Token::Word(word) => word.value.clone(),
            Token::SingleQuotedString(text) => text.clone(),
            Token::Comma => ", ".to_owned(),
            other => other.to_string(),
        };
        Ok(Command::Set { name, value: Some(self.0.iter().map(text).collect()), is_local })
    }

    fn declare(&mut self) -> Result<Command> {
        let cursor = self.name()?;
        let mut outlives_transaction = false;
        while !self.take("for") {
            if self.take_all(&["with", "hold"]) {
                outlives_transaction = true;
            } else if !(self.take_all(&["no", "scroll"])
                || self.take_all(&["without", "hold"])
                || self.take("insensitive")
                || self.take("cursor"))
            {
                return Err(unexpected(self.next())
                    .with_hint("Write DECLARE name CURSOR [WITH HOLD] FOR query. A cursor only moves forwards."));
            }
        }
        Ok(Command::Declare { cursor, read: Arc::new(Read::parse(self.0.to_vec())?), outlives_transaction })
    }

    fn fetch(&mut self, discards_rows: bool) -> Result<Fetch> {
        let _optional = self.take("forward") || self.take("next");
        let rows_max = match self.0.first().map(|first| &first.token) {
            Some(Token::Number(digits, _)) => {
                digits.parse().map_err(|_| unexpected(self.0.first().map(|first| &first.token)))?
            }
            _ if self.is_at("all") => usize::MAX,
            _ => 1,
        };
        let _count = self.take("all")
            || (matches!(self.0.first().map(|first| &first.token), Some(Token::Number(..))) && self.next().is_some());
        let _optional = self.take("from") || self.take("in");
        let cursor = self.name()?;
        let mut timeout = None;
        if self.take("with") && self.take_symbol(&Token::LParen) && self.take("timeout") {
            self.take_symbol(&Token::Eq);
            let value = self.next();
            let Some(Token::SingleQuotedString(text)) = value else { return Err(unexpected(value)) };
            timeout = Some(
                settings::duration(text)
                    .ok_or_else(|| unexpected(value).with_hint("Write a duration such as '5s'."))?,
            );
            self.take_symbol(&Token::RParen);
        }
        self.end()
            .map_err(|error| error.with_hint("Write FETCH [count | ALL] FROM cursor. A cursor only moves forwards."))?;
        Ok(Fetch { cursor, rows_max, timeout, discards_rows })
    }

    fn copy(&mut self) -> Result<Command> {
        let unsupported = || {
            Error::new(Code::Unsupported, "this form of COPY is not supported")
                .with_hint("Write COPY {table | (query)} TO STDOUT [WITH (FORMAT {text | csv}, HEADER)].")
        };
        let is_target = |pair: &[TokenWithSpan]| is_word(&pair[0].token, "to") && is_word(&pair[1].token, "stdout");
        let (source, options) = self.0.split_at(self.0.windows(2).rposition(is_target).ok_or_else(unsupported)?);
        let tokens = match source {
            [first, query @ .., last] if first.token == Token::LParen && last.token == Token::RParen => query.to_vec(),
            table => [&[TokenWithSpan::wrap(Token::make_keyword("TABLE"))], table].concat(),
        };
        let mut format = CopyFormat::default();
        self.0 = &options[2..];
        while let Some(token) = self.next() {
            if is_word(token, "header") {
                format.has_header = !(self.take("false") || self.take("off"));
            } else if is_word(token, "csv") || *token == Token::SingleQuotedString("csv".to_owned()) {
                format.is_csv = true;
            } else if !matches!(token, Token::LParen | Token::RParen | Token::Comma)
                && !["with", "format", "text", "true", "on"].iter().any(|word| is_word(token, word))
            {
                return Err(unsupported());
            }
        }
        Ok(Command::Copy(Arc::new(Read::parse(tokens)?), format))
    }
}

fn unexpected(token: Option<&Token>) -> Error {
    let message =
        token.map_or("syntax error at end of input".to_owned(), |token| format!("syntax error at or near \"{token}\""));
    Error::new(Code::InvalidSql, message)
}
