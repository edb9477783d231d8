//! Rewrites the clauses that sqlparser lacks as tokens that it accepts.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::is_word;

/// Rewrites `table AS OF SAVEPOINT 'name'` as `table.'name'`, which the parser accepts as a name.
pub(super) fn rewrite(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut marked: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    for token in tokens {
        if let (Token::SingleQuotedString(_), [.., first, second, third]) = (&token.token, marked.as_slice())
            && is_word(&first.token, "as")
            && is_word(&second.token, "of")
            && is_word(&third.token, "savepoint")
        {
            marked.splice(marked.len() - 3.., [TokenWithSpan::wrap(Token::Period)]);
        }
        marked.push(token);
    }
    marked
}

/// Returns whether a part of a table's name is the savepoint that [`rewrite`] has appended.
pub(super) fn is_savepoint(part: &Ident) -> bool {
    part.quote_style == Some('\'')
}
