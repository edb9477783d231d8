//! Rewrites the MATCH_RECOGNIZE syntax that sqlparser lacks into tokens that it can parse, preserving their locations.
//!
//! `WITHIN interval` becomes the first DEFINE entry, and a subquery before MATCH_RECOGNIZE becomes a function argument.
//! Both use internal names that a script cannot write. FINAL and RUNNING are removed, because they are equivalent with
//! one row per match.

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_types::Result;

use super::reader::is_word;
use crate::error::unsupported;

/// The internal function that wraps the input relation of MATCH_RECOGNIZE.
pub(crate) const ROWS: &str = "$rows";

/// The internal pattern variable whose definition holds the WITHIN interval.
pub(crate) const WITHIN: &str = "$within";

/// Rewrites the MATCH_RECOGNIZE clauses in a script's tokens.
///
/// # Errors
/// `UNSUPPORTED` for clauses that cannot be rewritten.
pub(super) fn rewrite_tokens(tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    if !tokens.iter().any(|token| is_word(token, "MATCH_RECOGNIZE")) {
        return Ok(tokens);
    }
    let mut settled: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len() + 8);
    // The current parenthesis depth, and the depth of the enclosing MATCH_RECOGNIZE clause, if any.
    let mut depth = 0_usize;
    let mut clause = None;
    let mut interval = None;
    for (index, token) in tokens.iter().enumerate() {
        let is = |word: &str| is_word(token, word);
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => {
                depth = depth.saturating_sub(1);
                clause = clause.filter(|clause| *clause <= depth);
            }
            _ => {}
        }
        if is("MATCH_RECOGNIZE") {
            wrap_relation(&mut settled);
            clause = Some(depth + 1);
        }
        if clause.is_none_or(|clause| depth < clause) {
            settled.push(token.clone());
            continue;
        }
        let mut behind = tokens[index + 1..].iter().filter(|token| !matches!(token.token, Token::Whitespace(_)));
        let next = [behind.next(), behind.next()];
        if clause == Some(depth) {
            if is("SUBSET") && !matches!(next, [Some(TokenWithSpan { token: Token::Comma, .. }), _]) {
                return Err(unsupported(token.span.start, "SUBSET", "Refer to the variables individually."));
            }
            if is("WITHIN") {
                interval = Some(settled.len() + 1);
            }
            if let Some(first) = interval.filter(|_| is("DEFINE")) {
                interval = None;
                define_within(&mut settled, first, token);
                continue;
            }
        }
        let calls = matches!(
            next,
            [Some(TokenWithSpan { token: Token::Word(_), .. }), Some(TokenWithSpan { token: Token::LParen, .. })]
        );
        if !((is("FINAL") || is("RUNNING")) && calls) {
            settled.push(token.clone());
        }
    }
    Ok(settled)
}

/// Rewrites `WITHIN interval DEFINE` as `DEFINE $within AS interval,`.
fn define_within(settled: &mut Vec<TokenWithSpan>, first: usize, define: &TokenWithSpan) {
    let interval = settled.split_off(first);
    let Some(within) = settled.pop() else { return };
    let at = |token| TokenWithSpan { token, span: within.span };
    settled.extend([define.clone(), at(Token::make_word(WITHIN, None)), at(Token::make_word("AS", None))]);
    settled.extend(interval);
    settled.push(at(Token::Comma));
}

/// Rewrites a trailing `(SELECT …)` as `$rows((SELECT …))`, and `TABLE(…)` as `$rows(…)`.
fn wrap_relation(settled: &mut Vec<TokenWithSpan>) {
    let significant = |from: usize, settled: &[TokenWithSpan]| {
        settled[..from].iter().rposition(|token| !matches!(token.token, Token::Whitespace(_)))
    };
    let Some(last) = significant(settled.len(), settled).filter(|last| settled[*last].token == Token::RParen) else {
        return;
    };
    let mut open = 0_usize;
    let first = (0..=last).rev().find(|index| {
        match settled[*index].token {
            Token::RParen => open += 1,
            Token::LParen => open -= 1,
            _ => {}
        }
        open == 0
    });
    let Some(first) = first else { return };
    if let Some(before) = significant(first, settled).filter(|before| is_word(&settled[*before], "TABLE")) {
        settled[before].token = Token::make_word(ROWS, None);
        return;
    }
    let inside = settled[first + 1..].iter().find(|token| !matches!(token.token, Token::Whitespace(_)));
    let is_query = |token: &TokenWithSpan| {
        token.token == Token::LParen || ["SELECT", "WITH", "VALUES"].iter().any(|word| is_word(token, word))
    };
    if inside.is_some_and(is_query) {
        let open = settled[first].clone();
        let close = settled[last].clone();
        let name = TokenWithSpan { token: Token::make_word(ROWS, None), span: open.span };
        settled.insert(last, close);
        settled.insert(first, open);
        settled.insert(first, name);
    }
}
