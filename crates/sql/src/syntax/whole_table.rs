//! Rewrites the query `TABLE t` as `SELECT * FROM t`. This is done on the tokens, because sqlparser would discard the
//! two tokens after the table name.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::reader::is_word;

/// The keywords that may precede a query.
const BEFORE: [&str; 8] = ["AS", "UNION", "INTERSECT", "EXCEPT", "ALL", "DISTINCT", "EXPLAIN", "FOR"];
/// Further keywords that may precede a parenthesised query. After any other word, `(TABLE t` is a function argument.
const BEFORE_PARENTHESES: [&str; 4] = ["FROM", "JOIN", "IN", "EXISTS"];

/// Returns the tokens with every `TABLE t` query expanded.
pub(super) fn written_out(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut written: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    for token in tokens {
        if is_word(&token, "TABLE") && expects_query(&written) {
            let words = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            written.extend(words.map(|word| TokenWithSpan::new(word, token.span)));
        } else {
            written.push(token);
        }
    }
    written
}

/// Returns whether a `TABLE` that follows these tokens starts a query.
fn expects_query(before: &[TokenWithSpan]) -> bool {
    let statement = before.iter().rev().take_while(|token| token.token != Token::SemiColon);
    let mut before = statement.filter(|token| !matches!(token.token, Token::Whitespace(_))).peekable();
    let is_one_of = |token: &TokenWithSpan, words: &[&str]| words.iter().any(|word| is_word(token, word));
    let is_within = std::iter::from_fn(|| before.next_if(|token| token.token == Token::LParen)).count() > 0;
    match before.next() {
        None => true,
        Some(last) if is_one_of(last, &BEFORE) => true,
        Some(last) if is_within => is_one_of(last, &BEFORE_PARENTHESES),
        // The end of a WITH clause, or of an INSERT's column list.
        Some(last) if last.token == Token::RParen => true,
        // Check for the possibly qualified target table of an INSERT.
        Some(_) => {
            while before.next_if(|token| token.token == Token::Period).is_some() {
                before.next();
            }
            before.next().is_some_and(|word| is_word(word, "INTO"))
        }
    }
}
