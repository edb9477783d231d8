//! Hints behind the names of tables: `FROM t /*+ OPTIONS('key' = 'value') */`, and the same behind `INSERT INTO t`.
//!
//! To sqlparser they are comments, so they are read off the tokens, and found again by the place of the name before
//! them. One that no table takes is refused, never passed over.

use std::cell::Cell;

use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, Whitespace};
use weir_types::Result;

use super::dialect::FlinkDialect;
use super::reader::{is_word, string_literal};
use super::statement::{Statement, TableHint, TableOption};
use crate::error::unsupported;

const PLACES: &str = "OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and \
     STATE_TTL('t' = '1 h') belong after SELECT.";

/// The hints of a script, but for those behind SELECT, which sqlparser reads.
pub(crate) fn behind_names(tokens: &[TokenWithSpan]) -> Result<Vec<TableHint>> {
    let mut hints = Vec::new();
    let mut before = None;
    for token in tokens {
        let text = match &token.token {
            Token::Whitespace(Whitespace::MultiLineComment(text)) => text.strip_prefix('+'),
            Token::Whitespace(_) => None,
            _ => {
                before = Some(token);
                None
            }
        };
        let Some(text) = text.filter(|_| !before.is_some_and(|word| is_word(word, "SELECT"))) else { continue };
        let at = token.span.start;
        let behind = before.map_or(at, |word| word.span.start);
        hints.push(TableHint { at, options: options(text, at)?, behind, taken: Cell::new(false) });
    }
    Ok(hints)
}

/// `OPTIONS('key' = 'value', …)`
fn options(text: &str, at: Location) -> Result<Vec<(TableOption, String)>> {
    let refused = || unsupported(at, format!("the hint {} here", text.trim()), PLACES);
    let mut tokens = Tokenizer::new(&FlinkDialect, text).tokenize().map_err(|_| refused())?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let [Token::Word(name), Token::LParen, options @ .., Token::RParen] = tokens.as_slice() else {
        return Err(refused());
    };
    if !name.value.eq_ignore_ascii_case("OPTIONS") {
        return Err(refused());
    }
    let option = |option: &[Token]| match option {
        [key, Token::Eq, value] => {
            let (key, value) = string_literal(key).zip(string_literal(value)).ok_or_else(refused)?;
            Ok((TableOption { key: key.to_owned(), location: at, value_location: at }, value.to_owned()))
        }
        _ => Err(refused()),
    };
    options.split(|token| *token == Token::Comma).map(option).collect()
}

/// Gives each hint to the statement that it stands in.
pub(crate) fn attach(hints: Vec<TableHint>, mut statements: Vec<Statement>) -> Result<Vec<Statement>> {
    for hint in hints {
        let begun = statements.partition_point(|statement| statement.location < hint.at);
        match begun.checked_sub(1).and_then(|last| statements.get_mut(last)) {
            Some(statement) => statement.hints.push(hint),
            None => return Err(misplaced(&hint)),
        }
    }
    Ok(statements)
}

/// Refuses hints that no table has taken.
pub(crate) fn all_taken(hints: &[TableHint]) -> Result<()> {
    hints.iter().find(|hint| !hint.taken.get()).map_or(Ok(()), |hint| Err(misplaced(hint)))
}

fn misplaced(hint: &TableHint) -> weir_types::Error {
    unsupported(hint.at, "OPTIONS here", PLACES)
}
