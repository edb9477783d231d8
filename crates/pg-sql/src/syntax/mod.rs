//! Splits a text into statements, and parses those that read tables.
//!
//! The dialect is PostgreSQL's, with two additions for Weir's names: backticks quote them too, and an unquoted name
//! keeps its case if a table or column is spelt that way.

mod dialect;
mod form;
mod grammar;
mod rewrite;
mod survey;
mod tokens;

use std::fmt;

use sqlparser::ast::{self, ObjectName};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_types::{Error, Result, SqlState, Type};

use dialect::QueryDialect;
pub(crate) use dialect::is_reserved;
pub(crate) use form::{Form, JsonClause, VARIADIC, call, function, plain_arguments};
pub(crate) use rewrite::{base_and_exclusion, is_moved_count};
use survey::Survey;
pub(crate) use survey::parameter_index;
pub use tokens::{CasedNames, Statement, is_read, is_word, may_read_tables, may_write_tables, split, text_from};

/// The maximum number of keywords and operators in a query, which bounds the depth of its syntax tree.
const OPERATORS_MAX: usize = 10_000;
/// The maximum depth of expressions, and the maximum number of relations, because all later stages are recursive.
const DEPTH_MAX: usize = 200;
/// The maximum number of clauses that enclose each other. A subquery counts twice.
const NESTING_MAX: usize = 50;

/// A statement that returns rows of tables.
#[derive(Debug)]
pub enum Read {
    /// A query, or the `EXPLAIN` of one.
    Query(ParsedQuery),
    /// `SUBSCRIBE [TO] table [AFTER 'position']`
    Subscribe {
        /// The parts of the table's name.
        table: Vec<String>,
        /// The position after which the changes begin.
        after: Option<String>,
    },
}

/// A query, or the `EXPLAIN` of one.
#[derive(Debug)]
pub struct ParsedQuery {
    pub(crate) query: Box<ast::Query>,
    /// The options of `EXPLAIN`, if the statement begins with it.
    pub explain: Option<Explain>,
    /// The highest parameter number.
    pub parameter_count: usize,
    /// The distinct tables that the query names, without its common table expressions.
    pub tables: Vec<TableName>,
    /// The columns of a table to which the result is assigned, with their names. It is empty for an ordinary query.
    pub targets: Vec<(String, Type)>,
}

/// The options of `EXPLAIN`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Explain {
    /// Whether the query is run.
    pub is_analyze: bool,
    /// Whether the plan has further details.
    pub is_verbose: bool,
}

/// The name by which a query refers to a table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TableName {
    /// The database and the schema, if they are given, and the table.
    pub parts: Vec<String>,
    /// The savepoint of `AS OF SAVEPOINT`.
    pub savepoint: Option<String>,
}

impl TableName {
    pub(crate) fn of(name: &ObjectName) -> Self {
        let mut parts = name_parts(name);
        let last = name.0.last().and_then(|part| part.as_ident());
        let savepoint = parts.pop_if(|_| last.is_some_and(rewrite::is_savepoint));
        Self { parts, savepoint }
    }

    /// Returns the name, if it can refer to a common table expression.
    pub(crate) fn as_simple(&self) -> Option<&str> {
        if let ([name], None) = (self.parts.as_slice(), &self.savepoint) { Some(name) } else { None }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.parts.join("."))
    }
}

impl Read {
    /// Parses the tokens of a [`Statement`].
    pub fn parse(tokens: Vec<TokenWithSpan>) -> Result<Self> {
        let dialect = QueryDialect::default();
        let mut parser = query_parser(&dialect, tokens)?;
        let read = if consume_word(&mut parser, "subscribe") {
            subscription(&mut parser).map_err(syntax_error)?
        } else {
            let explain = consume_word(&mut parser, "explain").then(|| explain_options(&mut parser)).transpose()?;
            let query = parser.parse_query().map_err(syntax_error)?;
            let Survey { parameter_count, tables, .. } = Survey::of(&*query)?;
            Self::Query(ParsedQuery { query, explain, parameter_count, tables, targets: Vec::new() })
        };
        parser.expect_token(&Token::EOF).map_err(syntax_error)?;
        Ok(read)
    }

    /// Returns the highest parameter number in the statement.
    pub fn parameter_count(&self) -> usize {
        match self {
            Self::Query(query) => query.parameter_count,
            Self::Subscribe { .. } => 0,
        }
    }
}

/// Parses a text that consists of one expression.
pub(crate) fn parse_expression(text: &str) -> Result<ast::Expr> {
    let expr = parse_fragment(text, |dialect, parser| dialect.grammar(parser).expression())?;
    Survey::of(&expr)?;
    Ok(expr)
}

/// Converts a type that sqlparser has read in a list of columns to the form that types have in expressions.
pub(crate) fn normalize_type(data_type: &ast::DataType) -> Result<ast::DataType> {
    parse_fragment(&data_type.to_string(), |dialect, parser| dialect.grammar(parser).data_type())
}

fn parse_fragment<T>(text: &str, parse: fn(&QueryDialect, &mut Parser<'_>) -> Result<T, ParserError>) -> Result<T> {
    let Ok([statement]) = <[Statement<'_>; 1]>::try_from(split(text, &CasedNames::new())?) else {
        return Err(SqlState::SYNTAX_ERROR.error("syntax error: expected one expression"));
    };
    let dialect = QueryDialect::default();
    let mut parser = query_parser(&dialect, statement.tokens)?;
    let fragment = parse(&dialect, &mut parser).map_err(syntax_error)?;
    parser.expect_token(&Token::EOF).map_err(syntax_error)?;
    Ok(fragment)
}

/// Returns the tables that a part of a query names, including the common table expressions that are defined outside of
/// it.
pub(crate) fn table_names(query: &ast::Query) -> Result<Vec<TableName>> {
    Ok(Survey::of(query)?.tables)
}

fn query_parser(dialect: &QueryDialect, tokens: Vec<TokenWithSpan>) -> Result<Parser<'_>> {
    let is_operand = |token: &Token| match token {
        Token::Word(word) => {
            matches!(word.keyword, Keyword::NoKeyword | Keyword::NULL | Keyword::TRUE | Keyword::FALSE)
        }
        // The parser limits the depth of parentheses, and a long list of VALUES has many.
        Token::LParen
        | Token::RParen
        | Token::Comma
        | Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::Placeholder(_) => true,
        _ => false,
    };
    // The parser recurses without a limit for joins whose conditions all follow the last table.
    let is_join = |token: &&TokenWithSpan| matches!(&token.token, Token::Word(word) if word.keyword == Keyword::JOIN);
    if tokens.iter().filter(|token| !is_operand(&token.token)).count() > OPERATORS_MAX
        || tokens.iter().filter(is_join).count() > DEPTH_MAX
    {
        return Err(too_complex());
    }
    Ok(Parser::new(dialect).with_recursion_limit(NESTING_MAX).with_tokens_with_locations(rewrite::rewrite(tokens)?))
}

fn subscription(parser: &mut Parser<'_>) -> Result<Read, ParserError> {
    consume_word(parser, "to");
    let table = name_parts(&parser.parse_object_name(false)?);
    let after = consume_word(parser, "after").then(|| parser.parse_literal_string()).transpose()?;
    Ok(Read::Subscribe { table, after })
}

fn explain_options(parser: &mut Parser<'_>) -> Result<Explain> {
    let [first, second] = parser.peek_tokens();
    let is_query = ["select", "with", "values"].iter().any(|word| is_word(&second, word)) || second == Token::LParen;
    if first != Token::LParen || is_query {
        let is_analyze = consume_word(parser, "analyze") || consume_word(parser, "analyse");
        return Ok(Explain { is_analyze, is_verbose: consume_word(parser, "verbose") });
    }
    let mut explain = Explain::default();
    for option in parser.parse_utility_options().map_err(syntax_error)? {
        let value = option.arg.map(|value| value.to_string().trim_matches('\'').to_lowercase());
        let is_on = !matches!(value.as_deref(), Some("false" | "off" | "0"));
        match option.name.value.as_str() {
            "analyze" | "analyse" => explain.is_analyze = is_on,
            "verbose" => explain.is_verbose = is_on,
            "format" if value.as_deref() != Some("text") => {
                return Err(Error::unsupported("this format of EXPLAIN").with_hint("Use FORMAT TEXT."));
            }
            // These options select details that Weir's plans do not have.
            "format" | "buffers" | "costs" | "memory" | "settings" | "summary" | "timing" | "wal" => {}
            other => return Err(SqlState::SYNTAX_ERROR.error(format!("unrecognized EXPLAIN option \"{other}\""))),
        }
    }
    Ok(explain)
}

/// Returns a parser for a statement other than a query.
pub fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens)
}

/// Skips the next token if it is this unquoted word.
fn consume_word(parser: &mut Parser<'_>, word: &str) -> bool {
    let is_next = is_word(&parser.peek_token_ref().token, word);
    if is_next {
        parser.advance_token();
    }
    is_next
}

/// Returns the parts of a qualified name.
pub fn name_parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(|part| part.value.clone()).collect()
}

pub(crate) fn too_complex() -> Error {
    SqlState::STATEMENT_TOO_COMPLEX
        .error("the statement is too complex")
        .with_hint("Replace long chains of OR with IN, and long chains of UNION with VALUES.")
}

/// Converts an error of the parser.
pub fn syntax_error(error: ParserError) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => too_complex(),
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            SqlState::SYNTAX_ERROR.error(format!("syntax error: {message}"))
        }
    }
}
