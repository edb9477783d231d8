//! Parses the query of a view, which may use PostgreSQL's syntax in addition to Flink's.

use sqlparser::ast::Query;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_types::numbers::Numeric;
use weir_types::Result;

use super::dialect::Dialect;
use super::reader::{Reader, is_word};

/// PostgreSQL's short tests for NULL, each with its standard form.
const NULL_TESTS: [(&str, &[&str]); 2] = [("ISNULL", &["IS", "NULL"]), ("NOTNULL", &["IS", "NOT", "NULL"])];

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
        let postgres = self.peek_postgres_query();
        let flink = self.whole_query(&Dialect::Flink, self.statement_tokens());
        if let (Err(_), Err(error)) = (&flink, &postgres) {
            return Err(error.clone());
        }
        self.skip_statement();
        Ok(Readings { flink, postgres: Some(postgres) })
    }

    /// Parses the rest of the statement as a query in PostgreSQL's dialect, without consuming it.
    pub(super) fn peek_postgres_query(&self) -> Result<Box<Query>> {
        self.whole_query(&Dialect::Postgres, with_postgres_tokens(&self.statement_tokens()))
    }

    pub(super) fn skip_statement(&mut self) {
        while !self.at_statement_end() {
            self.parser.advance_token();
        }
    }

    /// Returns the remaining tokens of the statement, with the one that ends it.
    fn statement_tokens(&self) -> Vec<TokenWithSpan> {
        let following = (self.parser.index()..).map(|index| self.parser.token_at(index));
        let mut tokens: Vec<_> =
            following.take_while(|token| !matches!(token.token, Token::SemiColon | Token::EOF)).cloned().collect();
        tokens.push(self.parser.token_at(self.parser.index() + tokens.len()).clone());
        tokens
    }

    fn whole_query(&self, dialect: &'static Dialect, tokens: Vec<TokenWithSpan>) -> Result<Box<Query>> {
        let mut reader = Reader { parser: dialect.parser(tokens), places: self.places.clone(), ..*self };
        let query = reader.query()?;
        if reader.at_statement_end() { Ok(query) } else { reader.expected("the end of the statement (;)") }
    }
}

/// Converts the tokens that mean something else to PostgreSQL: double quotes, the operators that begin with `?`, `NOTNULL`
/// and `ISNULL`, and numbers such as `1_000`, whose end would be taken for an alias.
fn with_postgres_tokens(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let mut converted: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // In the PATTERN of MATCH_RECOGNIZE, `?` is a quantifier.
    let has_patterns = tokens.iter().any(|token| is_word(token, "MATCH_RECOGNIZE"));
    let mut is_in_pattern = false;
    for (index, current @ TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let is_call = tokens.get(index + 1).is_some_and(|next| next.token == Token::LParen);
        let null_test = NULL_TESTS.iter().find(|(word, _)| is_word(current, word) && !is_call);
        if let Some((_, words)) = null_test {
            converted.extend(words.iter().map(|word| TokenWithSpan::new(Token::make_keyword(word), *span)));
            continue;
        }
        if let Some(last) = converted.last_mut().filter(|last| last.span.end == span.start)
            && let (Token::Number(start, _), Token::Word(rest)) = (&last.token, token)
            && let Some(number) = number(&format!("{start}{rest}"))
        {
            *last = TokenWithSpan::new(number, last.span.union(span));
            continue;
        }
        is_in_pattern = has_patterns && (is_in_pattern || is_word(current, "PATTERN")) && !is_word(current, "DEFINE");
        let mut follows_question = || converted.pop_if(|last| last.token == Token::Question).is_some();
        let token = match token {
            Token::DoubleQuotedString(name) => Token::make_word(name, Some('"')),
            Token::Placeholder(text) if text == "?" && !is_in_pattern => Token::Question,
            // The string X'1F' is one character longer than the number 0x1F.
            Token::HexStringLiteral(digits) if span.end.column == span.start.column + 2 + digits.len() as u64 => {
                number(&format!("0x{digits}")).unwrap_or_else(|| token.clone())
            }
            Token::Pipe if follows_question() => Token::QuestionPipe,
            Token::Ampersand if follows_question() => Token::QuestionAnd,
            other => other.clone(),
        };
        converted.push(TokenWithSpan::new(token, *span));
    }
    converted
}

/// Returns the token of a number in any of PostgreSQL's notations.
fn number(text: &str) -> Option<Token> {
    let number = Numeric::parse(text).ok()?;
    Some(Token::Number(number.to_string(), false))
}
