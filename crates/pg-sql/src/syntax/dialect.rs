//! The dialect of queries. Sqlparser parses their clauses, and leaves each whole expression to the [`Grammar`].

use std::any::TypeId;
use std::cell::Cell;

use sqlparser::ast::Expr;
use sqlparser::dialect::{Dialect, PostgreSqlDialect};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use weir_pg_types::strings::{self, KeywordCategory};

use super::grammar::Grammar;

/// The words that can follow a select list.
const CLAUSE_WORDS: &str = "except fetch for from group having intersect into limit offset order qualify union where \
    window with";

/// Returns whether a word must be quoted to serve as a name.
pub(crate) fn is_reserved(word: &str) -> bool {
    strings::Keyword::all().any(|keyword| {
        matches!(keyword.category, KeywordCategory::Reserved | KeywordCategory::TypeOrFunctionName)
            && keyword.word.eq_ignore_ascii_case(word)
    })
}

/// Returns whether a list that is separated by spaces has a word, in any case.
pub(super) fn is_listed(list: &str, word: &str) -> bool {
    list.as_bytes().split(|byte| *byte == b' ').any(|listed| listed.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns the word that the parser has just consumed.
fn current_word(parser: &Parser<'_>) -> String {
    parser.get_current_token().to_string()
}

#[derive(Debug, Default)]
pub(super) struct QueryDialect {
    /// The number of expressions that enclose the current token.
    depth: Cell<usize>,
}

impl QueryDialect {
    pub(super) fn grammar<'a, 'p>(&'a self, parser: &'a mut Parser<'p>) -> Grammar<'a, 'p> {
        Grammar { parser, depth: &self.depth }
    }
}

impl Dialect for QueryDialect {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        Some(self.grammar(parser).expression())
    }

    /// No operator remains after [`Dialect::parse_prefix`].
    fn get_next_precedence(&self, _parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        Some(Ok(self.prec_unknown()))
    }

    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        *keyword == Keyword::NoKeyword || !is_listed(CLAUSE_WORDS, &current_word(parser))
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        *keyword != Keyword::QUALIFY && !is_reserved(&current_word(parser))
    }

    fn supports_array_typedef_with_brackets(&self) -> bool {
        true
    }

    fn supports_empty_projections(&self) -> bool {
        true
    }

    fn supports_left_associative_joins_without_parens(&self) -> bool {
        false
    }

    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn supports_order_by_using_operator(&self) -> bool {
        true
    }

    fn supports_select_wildcard_except(&self) -> bool {
        true
    }

    fn supports_select_wildcard_exclude(&self) -> bool {
        true
    }

    fn supports_select_wildcard_with_alias(&self) -> bool {
        true
    }

    fn supports_select_wildcard_replace(&self) -> bool {
        true
    }
}
