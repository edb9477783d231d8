//! Planner errors. Each gives its line and column in the script, both in the message and as [`Facts::Position`].

use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{Location, Span};
use weir_types::error::Facts;
pub(crate) use weir_types::spelling::nearest;
use weir_types::{Code, Error, Result};

fn at(code: Code, location: Location, message: &str) -> Error {
    let Location { line, column } = location;
    let number = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    Error::new(code, format!("line {line}, column {column}: {message}"))
        .with_facts(Facts::Position { line: number(line), column: number(column) })
}

/// Creates an `INVALID_SQL` error at `location`.
pub(crate) fn invalid(location: Location, message: impl AsRef<str>) -> Error {
    at(Code::InvalidSql, location, message.as_ref())
}

/// Moves an error in a stored statement to the place where the script uses that statement's object.
pub(crate) fn relocated(location: Location, error: &Error) -> Error {
    placed(location, without_position(error.clone()))
}

/// Removes the line and the column from an error whose SQL text is not the user's script.
pub(crate) fn without_position(error: Error) -> Error {
    let positioned = error.message.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
    let message = positioned.map_or(error.message.as_str(), |(_, message)| message);
    Error { detail: error.detail, hint: error.hint, ..Error::new(error.code, message) }
}

/// Creates an `UNSUPPORTED` error at `location`, for valid Flink or standard SQL that Weir does not support.
pub(crate) fn unsupported(location: Location, what: impl AsRef<str>, hint: impl Into<String>) -> Error {
    at(Code::Unsupported, location, &format!("{} is not supported", what.as_ref())).with_hint(hint)
}

/// Creates the error for a plan that is too deep once its views are inlined, which has no single location.
pub(crate) fn too_deep() -> Error {
    Error::new(Code::InvalidSql, "the query is nested too deeply after its views are inlined")
        .with_hint("Write an intermediate result to a table, and read it in another job.")
}

/// Adds a script location to an error from another layer.
pub(crate) fn placed(location: Location, error: Error) -> Error {
    let mut placed = at(error.code, location, &error.message);
    placed.detail = error.detail;
    placed.hint = error.hint;
    placed
}

/// Returns the start of `span`, or `outer` if sqlparser recorded no location.
pub(crate) fn start(span: Span, outer: Location) -> Location {
    if span.start.line == 0 { outer } else { span.start }
}

/// Fails with `UNSUPPORTED` if `present` is true. Used to reject syntax that the planner would otherwise ignore.
pub(crate) fn refuse_if(present: bool, location: Location, what: &str, hint: &str) -> Result<()> {
    if present { Err(unsupported(location, what, hint)) } else { Ok(()) }
}

/// Converts a sqlparser error, taking the location from its ` at Line: …, Column: …` suffix.
pub(crate) fn syntax(error: ParserError, fallback: Location) -> Error {
    let text = match error {
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => text,
        ParserError::RecursionLimitExceeded => {
            return invalid(fallback, "the statement is nested too deeply").with_hint("Split it with a view.");
        }
    };
    let (message, location) = split_position(&text).unwrap_or((text.as_str(), fallback));
    let message = lower_first(message);
    let error = invalid(location, &message);
    if message.ends_with("found: SYSTEM_TIME") {
        error.with_hint("FOR SYSTEM_TIME AS OF must follow a table or view name: use CREATE VIEW for the subquery.")
    } else if message
        .strip_prefix("expected: ], found: ")
        .is_some_and(|found| found != "EOF" && found.starts_with(char::is_alphanumeric))
    {
        error.with_hint("If the brackets enclose a name, write backticks in their place: `unit price`.")
    } else {
        error
    }
}

/// Lowercases the first letter of a library's message, to match the style of Weir's messages.
pub(crate) fn lower_first(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    text
}

fn split_position(text: &str) -> Option<(&str, Location)> {
    let (message, position) = text.rsplit_once(" at Line: ")?;
    let (line, column) = position.split_once(", Column: ")?;
    Some((message, Location { line: line.trim().parse().ok()?, column: column.trim().parse().ok()? }))
}
