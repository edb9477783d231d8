//! Decides whether a statement from one of the JobManager's clients is answered here, or is left to the planner of jobs.
//!
//! Invariant: the decision depends only on the names and the syntax of the statement and of its views. A mistake in a query of materialized
//! tables is reported, and never starts a job.

use std::sync::Arc;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::syntax::{self, Read, TableName, is_word};
use weir_types::Code;

use super::description::SessionDescription;
use super::views::Source;
use super::{Engine, Plan, ReadStatement, Scope};
use crate::error::StatementResult;

/// The sequences of words and symbols that begin the forms which only a job can compute.
const JOB_FORMS: &[&[&str]] = &[
    &["match_recognize"],
    &["for", "system_time"],
    &["session", "("],
    &["by", "tumble", "("],
    &[",", "tumble", "("],
    &["by", "hop", "("],
    &[",", "hop", "("],
    &["map", "["],
    &["map", "<"],
    &["multiset", "<"],
    &["row", "<"],
    &["collect", "("],
    &["listagg", "("],
    &["percentile", "("],
    &["proctime", "("],
    &["current_watermark", "("],
    &["lateral", "table", "("],
    &["explain", "plan", "for"],
    &["explain", "changelog_mode"],
    &["explain", "estimated_cost"],
    &["explain", "json_execution_plan"],
    &["explain", "plan_advice"],
];

/// The words that end a FROM clause.
const LATER_CLAUSES: [&str; 12] = [
    "where",
    "group",
    "having",
    "window",
    "qualify",
    "order",
    "limit",
    "offset",
    "fetch",
    "union",
    "except",
    "intersect",
];

/// Plans a statement, unless it is for the planner of jobs. The session's temporary tables and views have `shadowing_names`.
pub(crate) async fn plan(
    engine: &Engine,
    scope: &Scope,
    text: &str,
    shadowing_names: &[String],
) -> StatementResult<Option<Plan>> {
    let tables = engine.tables(scope, &[]).await?;
    let Ok(Ok([statement])) = syntax::split(text, &tables.cased_names).map(<[_; 1]>::try_from) else { return Ok(None) };
    let tokens = statement.tokens;
    if !syntax::is_read(&tokens) {
        return Ok(None);
    }
    let parsed = ReadStatement::parse(tokens.clone());
    let names = match parsed.as_ref().map(|statement| &statement.read) {
        Ok(Read::Query(query)) => query.tables.clone(),
        Ok(Read::Subscribe { .. }) => return engine.plan(scope, &parsed?, &[]).await.map(Some),
        Err(_) => named_tables(&tokens),
    };
    let (catalog, _) = SessionDescription::new(scope, tables.clone()).begin_statement();
    let is_served = |name: &TableName| {
        name.savepoint.is_some()
            || Source::find(scope, &tables, &name.parts).is_some_and(|source| !source.mentions_any(shadowing_names))
            || scope.system_table(&catalog, &name.parts).is_some()
    };
    if names.is_empty() || !names.iter().all(is_served) {
        return Ok(None);
    }
    let is_view = |name: &TableName| matches!(Source::find(scope, &tables, &name.parts), Some(Source::View(_)));
    match async { engine.plan(scope, &parsed?, &[]).await }.await {
        // These clients can run a job, so a view keeps the meaning that it has there.
        Ok(plan) => Ok(Some(plan).filter(|plan| plan.divergent_views.is_empty())),
        Err(error) => match error.report().code {
            Code::InvalidSql | Code::Unsupported if needs_job(&tokens) || names.iter().any(is_view) => Ok(None),
            _ => Err(error),
        },
    }
}

/// Parses a query, if it reads only materialized tables and their views, and has none of the forms that need a job.
pub(crate) async fn served_query(
    engine: &Engine,
    scope: &Scope,
    tokens: &[TokenWithSpan],
) -> StatementResult<Option<Arc<ReadStatement>>> {
    let tables = engine.tables(scope, &[]).await?;
    let is_served = |name: &TableName| name.savepoint.is_none() && Source::find(scope, &tables, &name.parts).is_some();
    let parsed = ReadStatement::parse(tokens.to_vec()).ok().filter(|_| !needs_job(tokens));
    Ok(parsed.filter(|statement| match &statement.read {
        Read::Query(query) => query.explain.is_none() && query.tables.iter().all(is_served),
        Read::Subscribe { .. } => false,
    }))
}

fn needs_job(tokens: &[TokenWithSpan]) -> bool {
    let matches = |token: &Token, part: &str| match token {
        Token::Word(_) => is_word(token, part),
        _ => !part.starts_with(char::is_alphabetic) && token.to_string() == part,
    };
    JOB_FORMS.iter().any(|form| {
        tokens.windows(form.len()).any(|window| window.iter().zip(*form).all(|(own, part)| matches(&own.token, part)))
    })
}

/// The place of a token within its parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// Outside a query, as in `extract(day FROM t)`.
    None,
    From,
    Other,
}

/// Returns the tables and files that a statement appears to read, although it cannot be parsed.
fn named_tables(tokens: &[TokenWithSpan]) -> Vec<TableName> {
    let tokens: Vec<&Token> = tokens.iter().map(|token| &token.token).collect();
    let mut enclosing = Vec::new();
    let mut clause = Clause::None;
    let mut is_at_table = false;
    let mut names = Vec::new();
    for (index, &token) in tokens.iter().enumerate() {
        let is_any = |words: &[&str]| words.iter().any(|word| is_word(token, word));
        let follows_distinct = index > 0 && is_word(tokens[index - 1], "distinct");
        let was_at_table = std::mem::take(&mut is_at_table);
        match token {
            Token::LParen => {
                enclosing.push(std::mem::replace(&mut clause, if was_at_table { Clause::From } else { Clause::None }));
                is_at_table = was_at_table;
            }
            Token::LBracket => enclosing.push(std::mem::replace(&mut clause, Clause::None)),
            Token::RParen | Token::RBracket => clause = enclosing.pop().unwrap_or(Clause::None),
            Token::Comma => is_at_table = clause == Clause::From,
            _ if is_any(&["select", "values", "with"]) || is_any(&LATER_CLAUSES) => clause = Clause::Other,
            _ if is_any(&["from"]) && clause == Clause::Other && !follows_distinct => {
                clause = Clause::From;
                is_at_table = true;
            }
            _ if is_any(&["join", "lateral", "table", "subscribe"]) => is_at_table = true,
            _ if was_at_table => names.extend(table_name(&tokens[index..])),
            _ => {}
        }
    }
    let is_definition = |name: &TableName, window: &[&Token]| {
        matches!((&name.parts[..], window), ([name], [Token::Word(word), next, Token::LParen])
            if word.value == *name && is_word(next, "as"))
    };
    names.retain(|name| !tokens.windows(3).any(|window| is_definition(name, window)));
    names
}

/// Returns the name with which `tokens` begin, unless it is that of a function.
fn table_name(mut tokens: &[&Token]) -> Option<TableName> {
    let mut parts = Vec::new();
    loop {
        parts.push(match tokens.split_off_first()? {
            Token::Word(word) => word.value.clone(),
            other => other.to_string(),
        });
        match tokens.split_off_first() {
            Some(Token::Period) => {}
            Some(Token::LParen) => return None,
            _ => return Some(TableName { parts, savepoint: None }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_of_a_malformed_query_are_found() {
        let cases = [
            ("SELECT a,, extract(day FROM t) FROM s.one, two x WHERE a IS DISTINCT FROM b", "s.one two"),
            (
                "WITH c AS (SELECT FROM one) SELECT ! FROM c JOIN (two JOIN 'f.csv' ON ?) ON a ORDER BY a, b",
                "one two 'f.csv'",
            ),
            ("SELECT * FROM TABLE(SESSION(TABLE one, DESCRIPTOR(t), INTERVAL '1' HOUR)), unnest(a, b)", "one"),
        ];
        for (text, expected) in cases {
            let tokens = syntax::split(text, &syntax::CasedNames::new()).unwrap().remove(0).tokens;
            let names: Vec<String> = named_tables(&tokens).iter().map(ToString::to_string).collect();
            assert_eq!(names.join(" "), expected, "{text}");
        }
    }
}
