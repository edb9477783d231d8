//! Classifies a statement, and parses those that control the session.

use std::sync::Arc;
use std::time::Duration;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::syntax::{Statement, is_read, is_word};
use weir_pg_types::{Context, Datum, SqlState, Type, io};

use super::copy::CopyOptions;
use super::words::{Words, unexpected};
use crate::error::{StatementError, StatementResult};
use crate::sql::session_settings::{
    ISOLATION, ISOLATION_LEVELS, READ_ONLY, SEARCH_PATH, TIME_ZONE, duration, quoted_schema,
};
use crate::sql::write::WriteStatement;
use crate::sql::{ReadStatement, SettingChange};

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
    Read(Arc<ReadStatement>),
    /// `COPY … TO STDOUT`
    Copy(Arc<ReadStatement>, CopyOptions),
    CopyIn(Arc<CopyIn>),
    /// `INSERT`, `UPDATE`, `DELETE` or `TRUNCATE`, with its text.
    Write(Box<WriteStatement>, String),
    Declare {
        cursor: String,
        read: Arc<ReadStatement>,
        outlives_transaction: bool,
    },
    Fetch(Fetch),
    /// Closes one cursor, or all.
    Close(Option<String>),
    Transaction(TransactionCommand),
    /// `SET` or `RESET`, with its command tag.
    Set(Vec<SettingChange>, &'static str),
    ResetAll,
    /// Shows one parameter, or all.
    Show(Option<String>),
    Prepare {
        name: String,
        /// A query whose columns have the declared types of the parameters.
        types: Option<Arc<ReadStatement>>,
        read: Arc<ReadStatement>,
        text_bytes: usize,
    },
    Execute {
        name: String,
        /// A query whose only row has the values of the parameters.
        arguments: Option<Arc<ReadStatement>>,
    },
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

/// `COPY … FROM STDIN`
#[derive(Debug)]
pub(super) struct CopyIn {
    pub(super) table: Vec<String>,
    /// The columns of the data, or none if it has all.
    pub(super) columns: Vec<String>,
    pub(super) options: CopyOptions,
}

/// A statement that controls the transaction.
#[derive(Debug)]
pub(super) enum TransactionCommand {
    /// Begins a transaction with these modes. The command tag repeats the statement's first words.
    Begin(Vec<SettingChange>, &'static str),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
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
    pub(super) fn parse(statement: Statement<'_>) -> StatementResult<Self> {
        if is_read(&statement.tokens) {
            return Ok(Self::Read(ReadStatement::parse(statement.tokens)?));
        }
        let text = statement.text.to_owned();
        if let Some(write) = WriteStatement::parse(&statement.tokens) {
            return Ok(Self::Write(Box::new(write), text));
        }
        let mut words = Words(&statement.tokens);
        if words.take_all(&["begin", "statement", "set"]) || words.take_all(&["execute", "statement", "set"]) {
            return Ok(Self::BeginStatementSet(text));
        }
        let verb = words.name().unwrap_or_default().to_lowercase();
        Ok(match verb.as_str() {
            "begin" | "start" | "commit" | "rollback" | "abort" | "savepoint" | "release" => {
                Self::Transaction(transaction(&verb, &mut words)?)
            }
            "end" => Self::End,
            // No statement can change a table's rows or columns while a query reads them.
            "lock" => Self::Ignored("LOCK TABLE"),
            "unlisten" => Self::Ignored("UNLISTEN"),
            "prepare" => prepare(&mut words, text.len())?,
            "execute" if is_at_prepared_statement(&words) => execute(&mut words)?,
            "discard" if words.take("all") => Self::DiscardAll,
            "discard" => Self::Ignored("DISCARD"),
            "deallocate" => {
                words.take("prepare");
                Self::Deallocate(words.name_or_all()?)
            }
            "close" => Self::Close(words.name_or_all()?),
            "copy" => copy(&mut words)?,
            "declare" => declare(&mut words)?,
            "fetch" | "move" => Self::Fetch(fetch(&mut words, verb == "move")?),
            "set" if is_at_parameter(&words) => Self::Set(set(&mut words)?, "SET"),
            "reset" if words.take("all") => Self::ResetAll,
            "reset" if is_at_parameter(&words) => {
                Self::Set(vec![SettingChange { name: parameter(&mut words)?, value: None, is_local: false }], "RESET")
            }
            "show" if words.take("all") => Self::Show(None),
            "show" if !SHOWN_BY_WEIR.iter().any(|word| words.is_at(word)) => Self::Show(Some(parameter(&mut words)?)),
            "show" | "describe" | "desc" | "explain" => Self::Describe(text),
            "insert" => Self::Forward { text, tag: "INSERT 0 0".to_owned() },
            "create" | "alter" | "drop" => {
                let modifiers = ["or", "replace", "alter", "temporary", "system"];
                while words.take_any(&modifiers) {}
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
    pub(super) fn read(&self) -> Option<&Arc<ReadStatement>> {
        match self {
            Self::Read(read) | Self::Copy(read, _) | Self::Declare { read, .. } => Some(read),
            _ => None,
        }
    }

    /// Returns whether the statement may run in a transaction that has failed.
    pub(super) fn ends_failure(&self) -> bool {
        use TransactionCommand::{Commit, Rollback, RollbackTo};
        matches!(self, Self::Transaction(Commit | Rollback | RollbackTo(_)) | Self::End | Self::Empty)
    }
}

fn transaction(verb: &str, words: &mut Words<'_>) -> StatementResult<TransactionCommand> {
    if !["savepoint", "release"].contains(&verb) {
        words.take_any(&["work", "transaction"]);
    }
    let savepoint = |words: &mut Words<'_>| {
        let _optional = words.peek(1).is_some() && words.take("savepoint");
        words.name()
    };
    let command = match verb {
        "begin" => TransactionCommand::Begin(transaction_modes(words, "")?, "BEGIN"),
        "start" => TransactionCommand::Begin(transaction_modes(words, "")?, "START TRANSACTION"),
        "commit" => TransactionCommand::Commit,
        "savepoint" => TransactionCommand::Savepoint(words.name()?),
        "release" => TransactionCommand::Release(savepoint(words)?),
        _ if words.take("to") => TransactionCommand::RollbackTo(savepoint(words)?),
        _ => TransactionCommand::Rollback,
    };
    if words.take_all(&["and", "chain"]) {
        return Err(StatementError::unsupported("AND CHAIN").with_hint("Begin the next transaction with BEGIN."));
    }
    words.take_all(&["and", "no", "chain"]);
    words.end().map(|()| command)
}

/// Parses the modes of a transaction as changes of the parameters whose names have a `prefix`.
fn transaction_modes(words: &mut Words<'_>, prefix: &str) -> StatementResult<Vec<SettingChange>> {
    const MODES: [(&[&str], &str, &str); 4] = [
        (&["read", "only"], READ_ONLY, "on"),
        (&["read", "write"], READ_ONLY, "off"),
        (&["deferrable"], "transaction_deferrable", "on"),
        (&["not", "deferrable"], "transaction_deferrable", "off"),
    ];
    let mut changes = Vec::new();
    while !words.is_empty() {
        let mode = if words.take_all(&["isolation", "level"]) {
            let level = ISOLATION_LEVELS.iter().find(|level| words.take_all(&level.split(' ').collect::<Vec<_>>()));
            level.map(|level| (ISOLATION, *level))
        } else {
            MODES.iter().find(|(phrase, ..)| words.take_all(phrase)).map(|(_, name, value)| (*name, *value))
        };
        let (name, value) = mode.ok_or_else(|| unexpected(words.peek(0)))?;
        changes.push(SettingChange { name: format!("{prefix}{name}"), value: Some(value.to_owned()), is_local: false });
        words.take_symbol(&Token::Comma);
    }
    Ok(changes)
}

/// Returns whether a parameter of PostgreSQL follows. The keys of Weir are quoted, or have a period or a hyphen.
fn is_at_parameter(words: &Words<'_>) -> bool {
    matches!(words.peek(0), Some(Token::Word(_))) && !matches!(words.peek(1), Some(Token::Period | Token::Minus))
}

fn parameter(words: &mut Words<'_>) -> StatementResult<String> {
    const PHRASES: [(&[&str], &str); 5] = [
        (&["time", "zone"], TIME_ZONE),
        (&["transaction", "isolation", "level"], ISOLATION),
        (&["session", "authorization"], "session_authorization"),
        (&["names"], "client_encoding"),
        (&["schema"], SEARCH_PATH),
    ];
    if let Some((_, name)) = PHRASES.iter().find(|(phrase, _)| words.take_all(phrase)) {
        return Ok((*name).to_owned());
    }
    let mut name = words.name()?;
    while words.take_symbol(&Token::Period) {
        name = format!("{name}.{}", words.name()?);
    }
    Ok(name.to_lowercase())
}

fn set(words: &mut Words<'_>) -> StatementResult<Vec<SettingChange>> {
    let is_local = words.take("local");
    if !words.peek(1).is_some_and(|next| is_word(next, "authorization")) {
        words.take("session");
    }
    if words.take("transaction") {
        return transaction_modes(words, "");
    }
    if words.take_all(&["characteristics", "as", "transaction"]) {
        return transaction_modes(words, "default_");
    }
    if words.take("constraints") {
        return Ok(Vec::new());
    }
    let name = parameter(words)?;
    let _optional = words.take("to") || words.take_symbol(&Token::Eq);
    let value = match name.as_str() {
        _ if words.take("default") => None,
        TIME_ZONE if words.take("local") => None,
        TIME_ZONE if words.take("interval") => Some(offset_hours(words)?.to_string()),
        "role" if words.take("none") => None,
        "role" | "session_authorization" => {
            let error = SqlState::FEATURE_NOT_SUPPORTED.error("a session cannot change its user");
            return Err(error.with_hint("Connect with that user's token."));
        }
        _ => Some(values(words, name == SEARCH_PATH)?),
    };
    words.end().map(|()| vec![SettingChange { name, value, is_local }])
}

/// Reads a list of values as one text.
fn values(words: &mut Words<'_>, are_schemas: bool) -> StatementResult<String> {
    let mut values = Vec::new();
    while values.is_empty() || words.take_symbol(&Token::Comma) {
        let is_number = matches!(words.peek(0), Some(Token::Number(..)));
        let mut value = words.value()?;
        if is_number && matches!(words.peek(0), Some(Token::Word(_))) {
            value += &words.name()?;
        }
        values.push(if are_schemas && !value.contains(',') { quoted_schema(&value) } else { value });
    }
    Ok(values.join(", "))
}

/// Reads the rest of `INTERVAL 'offset' [HOUR [TO MINUTE]]`.
fn offset_hours(words: &mut Words<'_>) -> StatementResult<f64> {
    const MICROSECONDS_PER_HOUR: f64 = 3.6e9;
    let text = words.value()?;
    let counts_hours = words.take("hour") && !words.take_all(&["to", "minute"]);
    if let Some(hours) = text.parse().ok().filter(|_| counts_hours) {
        return Ok(hours);
    }
    match io::input(&text, &Type::INTERVAL, &Context::default())? {
        Datum::Interval(offset) if offset.months == 0 && offset.days == 0 => {
            Ok(offset.microseconds as f64 / MICROSECONDS_PER_HOUR)
        }
        _ => Err(SqlState::INVALID_PARAMETER_VALUE.error("the offset of a time zone cannot have months or days")),
    }
}

fn keyword(word: &str) -> TokenWithSpan {
    TokenWithSpan::wrap(Token::make_keyword(word))
}

/// Returns the query that selects a list of expressions, unless the list is empty.
fn select(list: &[TokenWithSpan]) -> StatementResult<Option<Arc<ReadStatement>>> {
    (!list.is_empty()).then(|| ReadStatement::parse([&[keyword("SELECT")], list].concat())).transpose()
}

fn prepare(words: &mut Words<'_>, text_bytes: usize) -> StatementResult<Command> {
    let name = words.name()?;
    let mut types = Words(words.parenthesized()?.unwrap_or_default());
    let mut nulls = Vec::new();
    while !types.is_empty() {
        nulls.extend([keyword("NULL"), TokenWithSpan::wrap(Token::DoubleColon)]);
        nulls.extend_from_slice(types.list_item());
        nulls.push(TokenWithSpan::wrap(Token::Comma));
    }
    nulls.pop();
    words.expect("as")?;
    if !is_read(words.0) {
        return Err(StatementError::unsupported("PREPARE of a statement other than a query"));
    }
    Ok(Command::Prepare { name, types: select(&nulls)?, read: ReadStatement::parse(words.0.to_vec())?, text_bytes })
}

/// Returns whether the rest of an `EXECUTE` names a prepared statement. In Weir's dialect, a statement follows instead.
fn is_at_prepared_statement(words: &Words<'_>) -> bool {
    !is_read(words.0) && matches!(words.peek(1), None | Some(Token::LParen))
}

fn execute(words: &mut Words<'_>) -> StatementResult<Command> {
    let name = words.name()?;
    let arguments = select(words.parenthesized()?.unwrap_or_default())?;
    words.end().map(|()| Command::Execute { name, arguments })
}

fn declare(words: &mut Words<'_>) -> StatementResult<Command> {
    let cursor = words.name()?;
    let mut outlives_transaction = false;
    while !words.take("for") {
        if words.take_all(&["with", "hold"]) {
            outlives_transaction = true;
        } else if !(words.take_all(&["no", "scroll"])
            || words.take_all(&["without", "hold"])
            || words.take_any(&["asensitive", "insensitive", "cursor"]))
        {
            return Err(unexpected(words.next())
                .with_hint("Write DECLARE name CURSOR [WITH HOLD] FOR query. A cursor only moves forwards."));
        }
    }
    Ok(Command::Declare { cursor, read: ReadStatement::parse(words.0.to_vec())?, outlives_transaction })
}

fn fetch(words: &mut Words<'_>, discards_rows: bool) -> StatementResult<Fetch> {
    words.take_any(&["forward", "next"]);
    let rows_max = match words.peek(0) {
        count @ Some(Token::Number(..)) => words.value()?.parse().map_err(|_| unexpected(count))?,
        _ if words.take("all") => usize::MAX,
        _ => 1,
    };
    words.take_any(&["from", "in"]);
    let cursor = words.name()?;
    let mut timeout = None;
    if words.take("with") && words.take_symbol(&Token::LParen) && words.take("timeout") {
        words.take_symbol(&Token::Eq);
        let invalid = unexpected(words.peek(0)).with_hint("Write a duration such as '5s'.");
        timeout = Some(duration(&words.value()?).ok_or(invalid)?);
        words.take_symbol(&Token::RParen);
    }
    let hint = "Write FETCH [count | ALL] FROM cursor. A cursor only moves forwards.";
    words.end().map_err(|error| error.with_hint(hint))?;
    Ok(Fetch { cursor, rows_max, timeout, discards_rows })
}

fn copy(words: &mut Words<'_>) -> StatementResult<Command> {
    let mut rest = words.clone();
    if let Ok(table) = rest.name_parts() {
        let columns = if rest.peek(0) == Some(&Token::LParen) { rest.names()? } else { Vec::new() };
        if rest.take_all(&["from", "stdin"]) {
            return Ok(Command::CopyIn(Arc::new(CopyIn { table, columns, options: CopyOptions::parse(&mut rest)? })));
        }
    }
    let query = match words.parenthesized()? {
        Some(query) => query.to_vec(),
        None => {
            let is_end = |token: &TokenWithSpan| token.token == Token::LParen || is_word(&token.token, "to");
            let table;
            (table, words.0) = words.0.split_at(words.0.iter().position(is_end).unwrap_or(0));
            let all = [TokenWithSpan::wrap(Token::Mul)];
            [&[keyword("SELECT")], words.parenthesized()?.unwrap_or(&all), &[keyword("FROM")], table].concat()
        }
    };
    if !words.take_all(&["to", "stdout"]) {
        return Err(StatementError::unsupported("this form of COPY").with_hint(
            "Write COPY {table [(column, …)] | (query)} TO STDOUT, or COPY table [(column, …)] FROM STDIN.",
        ));
    }
    Ok(Command::Copy(ReadStatement::parse(query)?, CopyOptions::parse(words)?))
}
