//! Splits a text into statements, and parses those that read tables.
//!
//! The dialect is PostgreSQL's, with two additions for Weir's names: backticks quote them too, and an unquoted name
//! keeps its case if a table or column is spelt that way.

use std::any::TypeId;
use std::collections::HashSet;
use std::ops::ControlFlow;

use sqlparser::ast::{self, Expr, Ident, ObjectName, Query, SetExpr, Value, Visitor};
use sqlparser::dialect::{Dialect, PostgreSqlDialect};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};
use weir_sql_visit::SyntaxTree;
use weir_types::{Code, Error, Result};

use super::lookup::Lookup;
use crate::replica::CasedNames;

/// The maximum number of keywords and operators in a query, which bounds the depth of its syntax tree.
const OPERATORS_MAX: usize = 10_000;
/// The maximum depth of expressions and set operations, because the query engine handles them recursively.
const DEPTH_MAX: usize = 200;
/// The maximum length of a text, whose tokens need about a hundred times as much memory.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// The most parameters that the protocol can bind.
const PARAMETERS_MAX: usize = u16::MAX as usize;

/// PostgreSQL's lexical rules, with backticks.
#[derive(Debug)]
struct Lexicon;

impl Dialect for Lexicon {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        matches!(character, '"' | '`')
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }
}

/// One statement of a text.
#[derive(Debug)]
pub(crate) struct Statement<'a> {
    /// The source text, with its comments and without its semicolon.
    pub(crate) text: &'a str,
    /// The tokens without whitespace. Unquoted names are in their final case.
    pub(crate) tokens: Vec<TokenWithSpan>,
}

/// Returns the statements of `text` that are not empty.
pub(crate) fn split<'a>(text: &'a str, cased_names: &CasedNames) -> Result<Vec<Statement<'a>>> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::invalid(format!("the statement is longer than {TEXT_BYTES_MAX} bytes"))
            .with_hint("Pass long lists of values as an array parameter."));
    }
    let tokens = Tokenizer::new(&Lexicon, text).tokenize_with_location().map_err(|error| syntax_error(error.into()))?;
    let mut offsets = Offsets { text, offset: 0, location: Location::new(1, 1) };
    let mut statements = Vec::new();
    let mut start = 0;
    let mut current = Vec::new();
    let mut finish = |range: std::ops::Range<usize>, mut tokens: Vec<TokenWithSpan>| {
        if !tokens.is_empty() {
            fold_case(&mut tokens, cased_names);
            statements.push(Statement { text: text[range].trim(), tokens });
        }
    };
    for token in tokens {
        match token.token {
            Token::Whitespace(_) => {}
            Token::SemiColon => {
                let end = offsets.advance_to(token.span.start);
                finish(start..end, std::mem::take(&mut current));
                start = offsets.advance_to(token.span.end);
            }
            _ => current.push(token),
        }
    }
    finish(start..text.len(), current);
    Ok(statements)
}

/// Converts ascending locations to byte offsets.
struct Offsets<'a> {
    text: &'a str,
    offset: usize,
    location: Location,
}

impl Offsets<'_> {
    fn advance_to(&mut self, target: Location) -> usize {
        for character in self.text[self.offset..].chars() {
            if self.location >= target {
                break;
            }
            self.offset += character.len_utf8();
            let Location { line, column } = self.location;
            self.location =
                if character == '\n' { Location::new(line + 1, 1) } else { Location::new(line, column + 1) };
        }
        self.offset
    }
}

fn fold_case(tokens: &mut [TokenWithSpan], cased_names: &CasedNames) {
    let words =
        tokens.iter().filter_map(|token| if let Token::Word(word) = &token.token { Some(&word.value) } else { None });
    let words: HashSet<String> = words.filter(|_| !cased_names.is_empty()).map(|word| word.to_lowercase()).collect();
    // The spelling in a table that the statement does not name has no effect.
    let is_cased = |name: &String| {
        cased_names.get(name).is_some_and(|tables| tables.iter().any(|table| words.contains(&table.to_lowercase())))
    };
    for index in 0..tokens.len() {
        let is_call = tokens.get(index + 1).is_some_and(|next| next.token == Token::LParen);
        let Token::Word(word) = &mut tokens[index].token else { continue };
        if word.quote_style.is_some() {
            word.quote_style = Some('"');
        } else if is_call || !is_cased(&word.value) {
            word.value.make_ascii_lowercase();
        }
    }
}

/// Returns whether a token is this unquoted word, in any case.
pub(crate) fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// Returns whether tokens begin like a [`Read`].
pub(crate) fn is_read(tokens: &[TokenWithSpan]) -> bool {
    let is_option = |token: &Token| ["explain", "analyze", "verbose"].iter().any(|word| is_word(token, word));
    let first = tokens.iter().map(|token| &token.token).find(|token| !is_option(token));
    let starts =
        |token: &Token| ["select", "with", "values", "table", "subscribe"].iter().any(|word| is_word(token, word));
    first.is_some_and(|token| *token == Token::LParen || starts(token))
}

/// Returns whether `text` may be a query over one of the `tables`. It only looks for words, so it needs little memory
/// for any input.
pub fn may_read_tables<'a>(text: &str, tables: impl Iterator<Item = &'a str>) -> bool {
    let words = |text| str::split(text, |character: char| !character.is_alphanumeric() && character != '_');
    let names: HashSet<String> =
        tables.filter_map(|name| words(name).rfind(|word| !word.is_empty())).map(str::to_lowercase).collect();
    let is_verb = |word: &str| ["select", "subscribe", "table"].iter().any(|verb| word.eq_ignore_ascii_case(verb));
    !names.is_empty()
        && !is_change(text)
        && words(text).any(is_verb)
        && words(text).any(|word| names.contains(&word.to_lowercase()))
}

/// Returns whether a text begins like a statement that must work even if the query server does not.
fn is_change(text: &str) -> bool {
    let first = text.lines().filter(|line| !line.trim_start().starts_with("--")).flat_map(str::split_whitespace).next();
    let verbs = ["alter", "begin", "create", "drop", "execute", "insert", "set", "show"];
    first.is_some_and(|first| verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb)))
}

/// A statement that returns rows of tables.
#[derive(Debug)]
pub(crate) enum Read {
    Query(ParsedQuery),
    /// `SUBSCRIBE [TO] table [AFTER 'position']`
    Subscribe {
        table: Vec<String>,
        after: Option<String>,
    },
}

/// A query, or the EXPLAIN of one.
#[derive(Debug)]
pub(crate) struct ParsedQuery {
    pub(super) statement: Box<ast::Statement>,
    /// The query's form as a lookup, if it has one.
    pub(super) lookup: Option<Lookup>,
    /// The highest parameter number.
    pub(super) parameter_count: usize,
}

impl Read {
    pub(crate) fn parse(mut tokens: Vec<TokenWithSpan>) -> Result<Self> {
        let is_operand = |token: &Token| match token {
            Token::Word(word) => word.keyword == Keyword::NoKeyword,
            Token::Comma | Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => true,
            _ => false,
        };
        if tokens.iter().filter(|token| !is_operand(&token.token)).count() > OPERATORS_MAX {
            return Err(too_complex());
        }
        if tokens.first().is_some_and(|first| is_word(&first.token, "table")) {
            let select = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            tokens.splice(..1, select.map(TokenWithSpan::wrap));
        }
        let is_subscription = tokens.first().is_some_and(|first| is_word(&first.token, "subscribe"));
        let mut parser = parser(mark_savepoints(tokens));
        let read = if is_subscription {
            Self::subscription(&mut parser).map_err(syntax_error)?
        } else {
            Self::query(&mut parser)?
        };
        parser.expect_token(&Token::EOF).map_err(syntax_error)?;
        Ok(read)
    }

    fn subscription(parser: &mut Parser<'_>) -> Result<Self, ParserError> {
        parser.advance_token();
        let _optional = parser.parse_keyword(Keyword::TO);
        let table = name_parts(&parser.parse_object_name(false)?);
        let after = parser.parse_keyword(Keyword::AFTER).then(|| parser.parse_literal_string()).transpose()?;
        Ok(Self::Subscribe { table, after })
    }

    fn query(parser: &mut Parser<'_>) -> Result<Self> {
        let statement = Box::new(parser.parse_statement().map_err(syntax_error)?);
        let mut survey = Survey::default();
        if statement.walk(&mut survey).is_break() {
            return Err(too_complex());
        }
        let lookup = if let ast::Statement::Query(query) = &*statement { Lookup::of(query) } else { None };
        Ok(Self::Query(ParsedQuery { statement, lookup, parameter_count: survey.parameter_count }))
    }

    /// Returns the highest parameter number in the statement.
    pub(crate) fn parameter_count(&self) -> usize {
        match self {
            Self::Query(query) => query.parameter_count,
            Self::Subscribe { .. } => 0,
        }
    }
}

pub(crate) fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens)
}

/// Rewrites `table AS OF SAVEPOINT 'name'` as `table.'name'`, which the parser accepts as a name.
fn mark_savepoints(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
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

/// Returns whether a part of a table's name is the savepoint that [`mark_savepoints`] has appended.
pub(super) fn is_savepoint(part: &Ident) -> bool {
    part.quote_style == Some('\'')
}

pub(super) fn name_parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(|part| part.value.clone()).collect()
}

/// Returns the zero-based index of the parameter that an expression consists of.
pub(super) fn parameter_index(expr: &Expr) -> Option<usize> {
    let Expr::Value(value) = expr else { return None };
    let Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1).filter(|index| *index < PARAMETERS_MAX)
}

/// Counts the parameters of a statement, and stops if the statement is too deep.
#[derive(Default)]
struct Survey {
    depth: usize,
    parameter_count: usize,
    /// The joins and the operands of set operations, each of which adds a level to the plan.
    relations: usize,
}

impl Visitor for Survey {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.depth += 1;
        self.parameter_count = self.parameter_count.max(parameter_index(expr).map_or(0, |index| index + 1));
        if self.depth > DEPTH_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn post_visit_expr(&mut self, _expr: &Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let operands = std::iter::successors(Some(&*query.body), |body| match body {
            SetExpr::SetOperation { left, .. } => Some(left),
            _ => None,
        });
        self.count_relations(operands.count())
    }

    fn pre_visit_relation(&mut self, _relation: &ObjectName) -> ControlFlow<()> {
        self.count_relations(1)
    }
}

impl Survey {
    fn count_relations(&mut self, count: usize) -> ControlFlow<()> {
        self.relations += count;
        if self.relations > DEPTH_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

fn too_complex() -> Error {
    Error::new(Code::InvalidSql, "the statement is too complex")
        .with_hint("Replace long chains of OR with IN, and long chains of UNION with VALUES.")
}

pub(crate) fn syntax_error(error: ParserError) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => too_complex(),
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            Error::new(Code::InvalidSql, format!("syntax error: {message}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_end_at_semicolons_outside_strings_and_comments() {
        let text = "SELECT 'ä;' ;\n; -- ;\nCREATE `a;` $$;$$ /*+ h */;SELECT 2";
        let texts: Vec<&str> =
            split(text, &CasedNames::new()).unwrap().iter().map(|statement| statement.text).collect();
        assert_eq!(texts, ["SELECT 'ä;'", "-- ;\nCREATE `a;` $$;$$ /*+ h */", "SELECT 2"]);
    }

    #[test]
    fn an_unquoted_name_keeps_its_case_only_if_a_table_has_it() {
        let names = [("userId", "t"), ("Count", "t"), ("USERID", "elsewhere")];
        let names = CasedNames::from(names.map(|(name, table)| (name.to_owned(), vec![table.to_owned()])));
        let mut statements = split("SELECT userId, USERID, `Other`, Count(Count) FROM T", &names).unwrap();
        let Read::Query(query) = Read::parse(statements.remove(0).tokens).unwrap() else { panic!("not a query") };
        assert_eq!(query.statement.to_string(), r#"SELECT userId, userid, "Other", count(Count) FROM t"#);
    }
}
