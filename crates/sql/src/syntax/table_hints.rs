//! Parses table hints, as in `FROM t /*+ OPTIONS('key' = 'value') */` or after `INSERT INTO t`.
//!
//! sqlparser treats them as comments, so they are extracted from the tokens and matched to tables by the location of
//! the preceding name. A hint that matches no table is rejected, never ignored.

use std::cell::Cell;

use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, Whitespace};
use weir_types::Result;
use weir_types::access::Secret;

use super::dialect::Dialect;
use super::masking::shown_hint;
use super::reader::{is_word, string_literal};
use super::statement::{Statement, TableHint, TableOption};
use crate::error::unsupported;

const PLACES: &str = "OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and \
     STATE_TTL('t' = '1 h') belong after SELECT.";

/// Extracts the hints of a script, except those after SELECT, which sqlparser parses.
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
        let path = before.and_then(|before| string_literal(&before.token)).map(str::to_owned);
        hints.push(TableHint { at, options: options(text, at)?, behind, path, taken: Cell::new(false) });
    }
    Ok(hints)
}

/// Turns each string that precedes a hint into a quoted identifier. sqlparser accepts a string as a table name, but
/// discards its location, by which the hint is matched.
pub(super) fn quote_hinted_paths(tokens: &mut [TokenWithSpan], hints: &[TableHint]) {
    for token in tokens {
        if let Token::SingleQuotedString(path) = &token.token
            && hints.binary_search_by_key(&token.span.start, |hint| hint.behind).is_ok()
        {
            token.token = Token::make_word(path, Some('`'));
        }
    }
}

/// Parses `OPTIONS('key' = 'value', …)`.
fn options(text: &str, at: Location) -> Result<Vec<(TableOption, Secret)>> {
    let refused = || unsupported(at, format!("the hint {} here", shown_hint(text)), PLACES);
    let mut tokens = Tokenizer::new(&Dialect::Flink, text).tokenize().map_err(|_| refused())?;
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
            Ok((
                TableOption { key: key.to_owned(), location: at, value_location: at, source: None },
                Secret::new(value),
            ))
        }
        _ => Err(refused()),
    };
    options.split(|token| *token == Token::Comma).map(option).collect()
}

/// Attaches each hint to the statement that contains it.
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

/// Rejects hints that were not applied to any table.
pub(crate) fn all_taken(hints: &[TableHint]) -> Result<()> {
    hints.iter().find(|hint| !hint.taken.get()).map_or(Ok(()), |hint| Err(misplaced(hint)))
}

fn misplaced(hint: &TableHint) -> weir_types::Error {
    unsupported(hint.at, "OPTIONS here", PLACES)
}
