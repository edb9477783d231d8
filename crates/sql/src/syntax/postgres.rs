//! Parses the query of a materialized view, which may use PostgreSQL's syntax in addition to Flink's.

use sqlparser::ast::Query;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_types::Result;

use super::dialect::Dialect;
use super::reader::Reader;

/// A query as each dialect parses it.
#[derive(Debug)]
pub(crate) struct Readings {
    pub(crate) flink: Result<Box<Query>>,
    /// `None` for a materialized table.
    pub(crate) postgres: Option<Result<Box<Query>>>,
}

impl Readings {
    pub(super) fn queries_mut(&mut self) -> impl Iterator<Item = &mut Box<Query>> {
        self.flink.iter_mut().chain(self.postgres.iter_mut().flatten())
    }
}

impl Reader<'_> {
    /// Parses the rest of the statement as a query in both dialects, of which at least one must accept it.
    pub(super) fn query_in_both_dialects(&mut self) -> Result<Readings> {
        let following = (self.parser.index()..).map(|index| self.parser.token_at(index));
        let mut tokens: Vec<_> =
            following.take_while(|token| !matches!(token.token, Token::SemiColon | Token::EOF)).cloned().collect();
        tokens.push(self.parser.token_at(self.parser.index() + tokens.len()).clone());
        let postgres = self.whole_query(&Dialect::Postgres, with_postgres_tokens(&tokens));
        let flink = self.whole_query(&Dialect::Flink, tokens);
        if let (Err(_), Err(error)) = (&flink, &postgres) {
            return Err(error.clone());
        }
        while !self.at_statement_end() {
            self.parser.advance_token();
        }
        Ok(Readings { flink, postgres: Some(postgres) })
    }

    fn whole_query(&self, dialect: &'static Dialect, tokens: Vec<TokenWithSpan>) -> Result<Box<Query>> {
        let mut reader = Reader { parser: dialect.parser(tokens), places: self.places.clone(), ..*self };
        let query = reader.query()?;
        if reader.at_statement_end() { Ok(query) } else { reader.expected("the end of the statement (;)") }
    }
}

/// Converts the tokens that mean something else to PostgreSQL: double quotes, and the operators that begin with `?`.
fn with_postgres_tokens(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let mut converted: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    for TokenWithSpan { token, span } in tokens {
        let mut follows_question = || converted.pop_if(|last| last.token == Token::Question).is_some();
        let token = match token {
            Token::DoubleQuotedString(name) => Token::make_word(name, Some('"')),
            Token::Placeholder(text) if text == "?" => Token::Question,
            Token::Pipe if follows_question() => Token::QuestionPipe,
            Token::Ampersand if follows_question() => Token::QuestionAnd,
            other => other.clone(),
        };
        converted.push(TokenWithSpan::new(token, *span));
    }
    converted
}
