//! Turns `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE` into the queries that find the rows to remove and to add.

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::syntax::{is_read, is_word};

use crate::error::{StatementError, StatementResult};
use crate::postgres::words::{Words, unexpected};

/// A statement that changes the rows of a table.
#[derive(Debug)]
pub(crate) struct WriteStatement {
    pub(crate) verb: Verb,
    /// The parts of the table's name.
    pub(crate) table: Vec<String>,
    /// An error matters only if the table is writable, because an `INSERT` into another table has Flink's syntax.
    pub(super) change: StatementResult<RowChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Insert,
    Update,
    Delete,
    Truncate,
}

impl Verb {
    /// Returns the command tag of a statement that has changed `row_count` rows.
    pub(crate) fn tag(self, row_count: u64) -> String {
        match self {
            Self::Insert => format!("INSERT 0 {row_count}"),
            Self::Update => format!("UPDATE {row_count}"),
            Self::Delete => format!("DELETE {row_count}"),
            Self::Truncate => "TRUNCATE TABLE".to_owned(),
        }
    }
}

/// The effect of a statement.
#[derive(Debug)]
pub(super) struct RowChange {
    /// The columns that get new values. An `INSERT` without any assigns the first columns of the table.
    pub(super) columns: Vec<String>,
    query: ChangeQuery,
}

#[derive(Debug)]
enum ChangeQuery {
    /// The query of the new rows.
    Added(Vec<TokenWithSpan>),
    /// The query of the old rows, each followed by its new values.
    Changed { alias: String, values: Vec<TokenWithSpan>, filter: Vec<TokenWithSpan> },
}

impl WriteStatement {
    /// Returns `None` if the tokens do not begin like a statement that writes a table.
    pub(crate) fn parse(tokens: &[TokenWithSpan]) -> Option<Self> {
        let mut words = Words(tokens);
        let verbs: [(&[&str], Verb); 5] = [
            (&["insert", "into"], Verb::Insert),
            (&["update"], Verb::Update),
            (&["delete", "from"], Verb::Delete),
            (&["truncate", "table"], Verb::Truncate),
            (&["truncate"], Verb::Truncate),
        ];
        let (_, verb) = verbs.into_iter().find(|(phrase, _)| words.take_all(phrase))?;
        words.take("only");
        let table = words.name_parts().ok()?;
        let change = match verb {
            Verb::Insert => added(words),
            _ => changed(verb, table.last()?, words),
        };
        Some(Self { verb, table, change })
    }
}

impl RowChange {
    /// Returns the tokens of the query. `table` has the schema and the name of the table.
    pub(super) fn query(&self, (schema, table): (&str, &str)) -> Vec<TokenWithSpan> {
        match &self.query {
            ChangeQuery::Added(query) => query.clone(),
            ChangeQuery::Changed { alias, values, filter } => {
                let old_row = [keyword("SELECT"), name(alias), symbol(Token::Period), symbol(Token::Mul)];
                let from =
                    [keyword("FROM"), name(schema), symbol(Token::Period), name(table), keyword("AS"), name(alias)];
                [&old_row[..], values, &from, filter].concat()
            }
        }
    }
}

/// Parses the rest of an `INSERT`, after the table's name.
fn added(mut words: Words<'_>) -> StatementResult<RowChange> {
    if words.take("as") {
        words.name()?;
    }
    let is_list = words.peek(0) == Some(&Token::LParen) && !is_read(&words.0[1..]);
    let columns = if is_list { words.names()? } else { Vec::new() };
    if words.take_all(&["default", "values"]) {
        let query = ChangeQuery::Added([&[keyword("VALUES")][..], &enclosed(&[keyword("NULL")])].concat());
        return words.end().map(|()| RowChange { columns, query });
    }
    let query = words.until(|rest| rest.is_at("returning") || rest.clone().take_all(&["on", "conflict"]));
    check_end(words)?;
    if !is_read(query) || Words(query).take_any(&["explain", "subscribe"]) {
        return Err(unexpected(Words(query).peek(0)));
    }
    Ok(RowChange { columns, query: ChangeQuery::Added(with_defaults(query)) })
}

/// Parses the rest of an `UPDATE`, a `DELETE` or a `TRUNCATE`, after the name `table`.
fn changed(verb: Verb, table: &str, mut words: Words<'_>) -> StatementResult<RowChange> {
    let is_at_clause = |words: &Words<'_>| ["set", "using", "where", "returning"].iter().any(|word| words.is_at(word));
    let has_alias = verb != Verb::Truncate && (words.take("as") || !(words.is_empty() || is_at_clause(&words)));
    let alias = if has_alias { words.name()? } else { table.to_owned() };
    let mut columns = Vec::new();
    let mut values = Vec::new();
    while verb == Verb::Update && (columns.is_empty() || words.take_symbol(&Token::Comma)) {
        if columns.is_empty() {
            words.expect("set")?;
        }
        columns.push(words.name()?);
        words.expect_symbol(&Token::Eq)?;
        values.push(symbol(Token::Comma));
        values.extend(enclosed(&with_defaults(value(&mut words))));
    }
    let mut filter = Vec::new();
    if verb == Verb::Truncate {
        // These clauses concern sequences and foreign keys, which Weir does not have.
        let _identity = words.take_all(&["restart", "identity"]) || words.take_all(&["continue", "identity"]);
        words.take_any(&["cascade", "restrict"]);
    } else if words.take("where") {
        filter.push(keyword("WHERE"));
        filter.extend(enclosed(words.until(|rest| rest.is_at("returning"))));
    }
    check_end(words)?;
    Ok(RowChange { columns, query: ChangeQuery::Changed { alias, values, filter } })
}

/// Reads the value of an assignment.
fn value<'a>(words: &mut Words<'a>) -> &'a [TokenWithSpan] {
    let all = words.0;
    let is_end = |rest: &Words<'_>| {
        rest.peek(0) == Some(&Token::Comma)
            || ["distinct", "from", "where", "returning"].iter().any(|word| rest.is_at(word))
    };
    words.until(is_end);
    while words.take("distinct") {
        words.take("from");
        words.until(is_end);
    }
    &all[..all.len() - words.0.len()]
}

/// Rejects the rest of a statement, with a remedy if PostgreSQL accepts it.
fn check_end(mut words: Words<'_>) -> StatementResult<()> {
    let (form, hint) = match words.peek(0) {
        _ if words.is_at("returning") => ("RETURNING", "Read the rows with a SELECT."),
        _ if words.is_at("on") => ("ON CONFLICT", "Run UPDATE and then INSERT … WHERE NOT EXISTS in one transaction."),
        _ if words.is_at("from") || words.is_at("using") => ("a join in UPDATE or DELETE", "Use a subquery."),
        Some(Token::Comma) => ("TRUNCATE of several tables", "Truncate them one by one."),
        _ => return words.end(),
    };
    Err(StatementError::unsupported(form).with_hint(hint))
}

/// Replaces each value `DEFAULT` with NULL, which is the default of every column.
fn with_defaults(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let is_boundary = |index: Option<usize>, parenthesis: Token| {
        index.and_then(|index| tokens.get(index)).is_none_or(|next| [parenthesis, Token::Comma].contains(&next.token))
    };
    let replaced = |(index, token): (usize, &TokenWithSpan)| {
        let is_default = is_word(&token.token, "default")
            && is_boundary(index.checked_sub(1), Token::LParen)
            && is_boundary(Some(index + 1), Token::RParen);
        if is_default { keyword("NULL") } else { token.clone() }
    };
    tokens.iter().enumerate().map(replaced).collect()
}

fn enclosed(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    [&[symbol(Token::LParen)], tokens, &[symbol(Token::RParen)]].concat()
}

fn keyword(word: &str) -> TokenWithSpan {
    symbol(Token::make_keyword(word))
}

fn name(name: &str) -> TokenWithSpan {
    symbol(Token::make_word(name, Some('"')))
}

fn symbol(token: Token) -> TokenWithSpan {
    TokenWithSpan::wrap(token)
}

#[cfg(test)]
mod tests {
    use weir_pg_sql::syntax::{CasedNames, split};

    use super::*;

    fn query_of(text: &str) -> Result<String, String> {
        let statement = WriteStatement::parse(&split(text, &CasedNames::new()).unwrap()[0].tokens).unwrap();
        let change = statement.change.map_err(|error| error.report().message.clone())?;
        let tokens: Vec<String> = change.query(("s", "t")).iter().map(|token| token.token.to_string()).collect();
        Ok(format!("{}: {}", change.columns.join(" "), tokens.join(" ").replace('"', "")))
    }

    #[test]
    fn a_write_becomes_a_query() {
        let cases = [
            ("INSERT INTO t (a, b) VALUES (1, DEFAULT)", Ok("a b: values ( 1 , NULL )")),
            ("INSERT INTO t (SELECT 1)", Ok(": ( select 1 )")),
            (
                "UPDATE t x SET a = b IS DISTINCT FROM 1, b = ARRAY[1, 2] WHERE a",
                Ok("a b: SELECT x . * , ( b is distinct from 1 ) , ( array [ 1 , 2 ] ) FROM s . t AS x WHERE ( a )"),
            ),
            ("TRUNCATE TABLE t CASCADE", Ok(": SELECT t . * FROM s . t AS t")),
            ("DELETE FROM t USING u", Err("a join in UPDATE or DELETE is not supported")),
            ("DELETE FROM t WHERE a RETURNING *", Err("RETURNING is not supported")),
            ("INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING", Err("ON CONFLICT is not supported")),
            ("UPDATE t SET", Err("syntax error at end of input")),
        ];
        for (text, expected) in cases {
            assert_eq!(query_of(text), expected.map(str::to_owned).map_err(str::to_owned), "{text}");
        }
    }
}
