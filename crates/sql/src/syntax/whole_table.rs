//! `TABLE t` as a query, which is `SELECT * FROM t`. It is written so among the tokens: sqlparser passes over two of them behind
//! the name, whatever they are.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::reader::is_word;

/// Words that a query may follow.
const BEFORE: [&str; 8] = ["AS", "UNION", "INTERSECT", "EXCEPT", "ALL", "DISTINCT", "EXPLAIN", "FOR"];
/// Words that a query in parentheses may follow, beside those: behind others `TABLE t` is a function's argument.
const BEFORE_PARENTHESES: [&str; 4] = ["FROM", "JOIN", "IN", "EXISTS"];

/// The tokens with every such query written out.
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

/// Whether `TABLE` behind these tokens begins a query.
fn expects_query(before: &[TokenWithSpan]) -> bool {
    let statement = before.iter().rev().take_while(|token| token.token != Token::SemiColon);
    let mut before = statement.filter(|token| !matches!(token.token, Token::Whitespace(_))).peekable();
    let is_one_of = |token: &TokenWithSpan, words: &[&str]| words.iter().any(|word| is_word(token, word));
    let is_within = std::iter::from_fn(|| before.next_if(|token| token.token == Token::LParen)).count() > 0;
    match before.next() {
        None => true,
        Some(last) if is_one_of(last, &BEFORE) => true,
        Some(last) if is_within => is_one_of(last, &BEFORE_PARENTHESES),
        // The end of WITH, or of the columns of an INSERT.
        Some(last) if last.token == Token::RParen => true,
        // The name of the table that an INSERT writes.
        Some(_) => {
            while before.next_if(|token| token.token == Token::Period).is_some() {
                before.next();
            }
            before.next().is_some_and(|word| is_word(word, "INTO"))
        }
    }
}
