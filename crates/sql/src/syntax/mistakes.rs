//! Adds hints to the syntax errors that the statements and habits of other dialects cause.

use sqlparser::tokenizer::{Location, Token, TokenWithSpan};
use weir_types::Error;
use weir_types::error::Facts;

use super::characters;
use super::reader::{is_word, offset};
use crate::advice;

const NO_CHANGES: &str = "Only a table without a connector can be changed in place, by a statement that is sent by itself. \
    Otherwise, write the rows that you want to another table with INSERT INTO or CREATE MATERIALIZED TABLE.";
const NO_TRANSACTIONS: &str = "Remove it, because each statement takes effect immediately. To run several INSERT statements \
    as one job, enclose them in EXECUTE STATEMENT SET BEGIN … END.";
const CONNECTOR_TABLE: &str = "Declare a source or a sink with CREATE TABLE … WITH ('connector' = '…').";

/// The first tokens of statements that Weir lacks, each with the alternative.
const STATEMENTS: &[(&[&str], &str)] = &[
    (&["BEGIN"], NO_TRANSACTIONS),
    (&["COMMIT"], NO_TRANSACTIONS),
    (&["START", "TRANSACTION"], NO_TRANSACTIONS),
    (
        &["COPY"],
        "To read a file, write SELECT * FROM 'in.csv'. To write one, run weir sql --format csv -e 'SELECT …' > out.csv.",
    ),
    (&["CREATE", "SINK"], CONNECTOR_TABLE),
    (&["CREATE", "SOURCE"], CONNECTOR_TABLE),
    (&["CREATE", "STREAM"], CONNECTOR_TABLE),
    (&["CREATE", "TEMP"], "Write CREATE TEMPORARY."),
    (&["DELETE"], NO_CHANGES),
    (&["MERGE"], NO_CHANGES),
    (&["UPDATE"], NO_CHANGES),
    (
        &["EXPLAIN", "ANALYZE"],
        "Write EXPLAIN. For a running job, `weir job show` gives the rows and the load of each operator.",
    ),
    (&["FROM"], "Write SELECT * FROM."),
    (&["REFRESH"], "Remove it, because a materialized table is refreshed continuously."),
    (&["SET", "TIME", "ZONE"], "Write SET 'table.local-time-zone' = 'UTC', with the name of your time zone."),
    (&["\\"], "SHOW TABLES lists the tables, DESCRIBE shows the columns of one, and SHOW JOBS lists the jobs."),
];

/// Returns a syntax error with a more specific hint, if its cause is a known mistake.
pub(super) fn with_advice(script: &str, error: Error) -> Error {
    let Some(&Facts::Position { line, column }) = error.facts.as_deref() else { return error };
    let at = Location::new(u64::from(line), u64::from(column));
    let mut tokens = characters::tokens(script).unwrap_or_default();
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let Some(index) = tokens.iter().position(|token| token.span.start == at) else { return error };
    let start = tokens[..index].iter().rposition(|token| token.token == Token::SemiColon).map_or(0, |end| end + 1);
    let statement = &tokens[start..];
    let index = index - start;
    let hint = for_statement(statement, index).map(str::to_owned).or_else(|| match error.hint {
        Some(_) => None,
        None => for_clause(statement, index).map(str::to_owned).or_else(|| for_path(script, statement, index)),
    });
    match hint {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

/// Returns the hint for a statement that has failed within its first words.
fn for_statement(statement: &[TokenWithSpan], index: usize) -> Option<&'static str> {
    let is_at = |(position, word): (usize, &&str)| {
        statement.get(position).is_some_and(|token| token.token.to_string().eq_ignore_ascii_case(word))
    };
    // `BEGIN STATEMENT SET` is valid, and fails only for other reasons.
    let is_set = statement.get(1).is_some_and(|token| is_word(token, "STATEMENT"));
    let found = STATEMENTS.iter().find(|(words, _)| index < words.len() && words.iter().enumerate().all(is_at));
    found.filter(|_| !is_set).map(|(_, hint)| *hint)
}

fn for_clause(statement: &[TokenWithSpan], index: usize) -> Option<&'static str> {
    if is_word(&statement[index], "DEFAULT") && is_word(&statement[0], "CREATE") {
        return Some("Remove DEFAULT, and use COALESCE in the query that reads or writes the column.");
    }
    // The parser reports some errors at the token after their cause.
    let mut pairs = statement.get(index.saturating_sub(2)..=index)?.windows(2);
    pairs.find_map(|pair| match &pair[0].token {
        Token::Comma if is_word(&pair[1], "FROM") => Some("Remove the comma before FROM."),
        Token::Mul if is_word(&pair[1], "EXCLUDE") || is_word(&pair[1], "REPLACE") => {
            Some("List the columns instead of *. DESCRIBE shows them.")
        }
        _ => None,
    })
}

/// Returns the hint for an error within a path that follows FROM or JOIN without quotes.
fn for_path(script: &str, statement: &[TokenWithSpan], index: usize) -> Option<String> {
    let keyword = statement[..index].iter().rposition(|token| is_word(token, "FROM") || is_word(token, "JOIN"))?;
    let start = offset(script, statement[keyword + 1].span.start);
    let path =
        script[start..].split(|character: char| character.is_whitespace() || ";,()".contains(character)).next()?;
    let has_error = offset(script, statement[index].span.start) < start + path.len();
    // A URL with an at sign has credentials, which no message may repeat.
    let is_path =
        !path.contains(['\'', '"', '`', '@']) && (path.contains('/') || advice::for_file_name(path).is_some());
    (has_error && is_path).then(|| advice::for_path(path))
}
