//! The dialects of scripts for sqlparser. Backticks quote identifiers, and `TABLE t` is an expression that names a table.
//!
//! Both identify themselves as the generic dialect, because sqlparser enables many features by checking the dialect's type.

use std::any::TypeId;

use sqlparser::ast::{Expr, Ident};
use sqlparser::dialect::{GenericDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_functions::budget;

use super::clauses;

/// The prefix under which [`Dialect`] wraps the table of `TABLE t`.
pub(crate) const TABLE_PREFIX: &str = "TABLE";
/// The prefix for `TABLE t PARTITION BY …`, which wraps a tuple of the table and the partition columns.
pub(crate) const PARTITIONED_PREFIX: &str = "PARTITIONED TABLE";

/// The maximum recursion depth of the parser. It allows an expression of the maximum depth inside nested queries.
const RECURSION_MAX: usize = 256;

/// The rules by which a query is bound. A stored definition keeps its rules, because its state depends on its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// The rules of jobs and materialized tables.
    Flink,
    /// The first rules of materialized views. They round quotients between operators, prefer Flink's functions to
    /// DataFusion's, and read plain views as jobs do.
    EarlyPostgres,
    /// The rules of new materialized views.
    Postgres,
}

impl Rules {
    pub(crate) fn dialect(self) -> Dialect {
        if self == Self::Flink { Dialect::Flink } else { Dialect::Postgres }
    }
}

/// The syntax and the meaning of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The rules of jobs and materialized tables.
    Flink,
    /// The rules of materialized views: PostgreSQL's, with Flink's syntax and functions in addition.
    Postgres,
}

impl Dialect {
    pub(super) fn parser(&self, tokens: Vec<TokenWithSpan>) -> Parser<'_> {
        Parser::new(self).with_recursion_limit(RECURSION_MAX).with_tokens_with_locations(tokens)
    }
}

/// Returns the precedence of an operator that binds differently in PostgreSQL than in the generic dialect.
fn postgres_precedence(operator: &Token) -> Option<Precedence> {
    use Token::{Ampersand, ExclamationMarkTilde, ExclamationMarkTildeAsterisk, ShiftLeft, ShiftRight, StringConcat};
    match operator {
        Token::Caret => Some(Precedence::AtTz),
        Token::Tilde | Token::TildeAsterisk | ExclamationMarkTilde | ExclamationMarkTildeAsterisk => {
            Some(Precedence::PgOther)
        }
        Ampersand | ShiftLeft | ShiftRight | StringConcat => Some(Precedence::PgOther),
        _ => None,
    }
}

impl sqlparser::dialect::Dialect for Dialect {
    fn dialect(&self) -> TypeId {
        TypeId::of::<GenericDialect>()
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        ch == '`'
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        ch.is_alphabetic() || ch == '_'
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        ch.is_alphanumeric() || ch == '_' || ch == '$'
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }

    fn supports_window_function_null_treatment_arg(&self) -> bool {
        true
    }

    fn supports_comment_optimizer_hint(&self) -> bool {
        true
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        *self == Self::Postgres
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_match_recognize(&self) -> bool {
        true
    }

    fn supports_table_versioning(&self) -> bool {
        true
    }

    fn supports_subquery_as_function_arg(&self) -> bool {
        false
    }

    /// `GLOB` is an operator of SQLite. After an expression of this dialect, the word is an alias.
    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        if let (Self::Postgres, Some(precedence)) = (self, postgres_precedence(&parser.peek_token_ref().token)) {
            return Some(Ok(self.prec_value(precedence)));
        }
        parser.peek_keyword(Keyword::GLOB).then(|| Ok(self.prec_unknown()))
    }

    fn parse_infix(&self, parser: &mut Parser, expr: &Expr, _precedence: u8) -> Option<Result<Expr, ParserError>> {
        budget::charge(size_of::<Expr>());
        // To PostgreSQL, a single value in the parentheses after ANY or ALL is an array instead of a list.
        clauses::infix(parser, expr).or_else(|| clauses::quantified(parser, expr, *self == Self::Flink))
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        // This also bounds backtracking, because every attempt is charged.
        budget::charge(size_of::<Expr>());
        let in_postgres = (*self == Self::Postgres).then(|| clauses::postgres_json_aggregate(parser)).flatten();
        if let Some(parsed) = in_postgres.or_else(|| clauses::prefix(parser)) {
            return Some(parsed);
        }
        if parser.peek_keyword(Keyword::USER) && parser.peek_nth_token_ref(1).token != Token::LParen {
            return Some(user(parser));
        }
        if !parser.peek_keyword(Keyword::TABLE) {
            return None;
        }
        let prefix = Ident::with_span(parser.next_token().span, TABLE_PREFIX);
        let relation = if parser.peek_token_ref().token == Token::LParen {
            parser.parse_expr()
        } else {
            parser.parse_object_name(false).map(|name| {
                let idents = name.0.into_iter().filter_map(|part| part.as_ident().cloned()).collect();
                Expr::CompoundIdentifier(idents)
            })
        };
        let partitioned = relation.and_then(|table| {
            if !parser.parse_keywords(&[Keyword::PARTITION, Keyword::BY]) {
                return Ok(Expr::Prefixed { prefix: prefix.clone(), value: Box::new(table) });
            }
            let columns = match parser.parse_expr()? {
                Expr::Tuple(columns) => columns,
                Expr::Nested(column) => vec![*column],
                column => vec![column],
            };
            if parser.peek_keyword(Keyword::ORDER) {
                let at = parser.peek_token_ref().span.start;
                return Err(ParserError::ParserError(format!(
                    "a table argument cannot have ORDER BY, because its rows are read in the order of their arrival{at}"
                )));
            }
            let prefix = Ident::with_span(prefix.span, PARTITIONED_PREFIX);
            let value = Box::new(Expr::Tuple(std::iter::once(table).chain(columns).collect()));
            Ok(Expr::Prefixed { prefix, value })
        });
        Some(partitioned)
    }
}

/// Parses `user` and `user.name` as column references. sqlparser would treat `user` as a function without parentheses.
fn user(parser: &mut Parser) -> Result<Expr, ParserError> {
    let name = parser.parse_identifier()?;
    parser.parse_compound_expr(Expr::Identifier(name), Vec::new())
}
