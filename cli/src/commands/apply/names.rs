//! Finds the names that a text declares and mentions. It looks only at tokens, so it also works for a script that cannot be
//! planned yet. Names are in lower case, and lack their database.

use std::collections::BTreeSet;

use weir_sql::significant_tokens;

use crate::sql::statements::split;

/// The object that a `CREATE` statement declares.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Declared {
    pub(super) name: String,
    pub(super) kind: DeclaredKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeclaredKind {
    /// A table, a view or a function, which needs no job.
    Definition,
    Materialized,
    /// A table that `CREATE TABLE … AS` fills.
    Filled,
}

/// Returns the table, view or function that a statement declares.
pub(super) fn declared(statement: &str) -> Option<Declared> {
    let tokens: Vec<String> = significant_tokens(statement).iter().map(|token| token.to_lowercase()).collect();
    let tokens: Vec<&str> = tokens.iter().map(String::as_str).collect();
    let ["create", rest @ ..] = tokens.as_slice() else { return None };
    let is_modifier =
        |word: &&&str| matches!(**word, "or" | "replace" | "alter" | "temporary" | "system" | "materialized");
    let (modifiers, rest) = rest.split_at(rest.iter().take_while(is_modifier).count());
    let [object @ ("table" | "view" | "function"), rest @ ..] = rest else { return None };
    let mut rest = rest.strip_prefix(&["if", "not", "exists"]).unwrap_or(rest);
    while let [_, ".", own @ ..] = rest {
        rest = own;
    }
    let kind = match *object {
        _ if modifiers.contains(&"materialized") => DeclaredKind::Materialized,
        "table" if has_query(rest) => DeclaredKind::Filled,
        _ => DeclaredKind::Definition,
    };
    Some(Declared { name: unquoted(rest.first()?), kind })
}

/// Returns the objects that the statements of a script declare.
pub(super) fn all_declared(script: &str) -> Vec<Declared> {
    split(script).into_iter().filter_map(|statement| declared(statement.text)).collect()
}

/// Returns every name that may refer to an object.
pub(super) fn mentioned(text: &str) -> BTreeSet<String> {
    significant_tokens(text).iter().map(|token| unquoted(token)).collect()
}

/// Returns the names that directly follow `FROM`, `JOIN` or `TABLE`, and that are therefore not those of columns.
pub(super) fn read_tables(text: &str) -> BTreeSet<String> {
    let tokens: Vec<String> = significant_tokens(text).iter().map(|token| unquoted(token)).collect();
    let reads = tokens.windows(2).filter(|pair| matches!(pair[0].as_str(), "from" | "join" | "table"));
    reads.map(|pair| pair[1].clone()).collect()
}

/// Returns a name of the catalogue in the form that this module uses.
pub(super) fn own_name(qualified: &str) -> String {
    qualified.rsplit('.').next().unwrap_or_default().to_lowercase()
}

fn unquoted(token: &str) -> String {
    token.trim_matches(['`', '"']).to_lowercase()
}

/// Returns whether `AS` occurs outside parentheses.
fn has_query(tokens: &[&str]) -> bool {
    let mut depth = 0;
    tokens.iter().any(|token| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth == 0 && *token == "as"
    })
}

#[cfg(test)]
mod tests {
    use super::DeclaredKind::{Definition, Filled, Materialized};
    use super::*;

    #[test]
    fn a_statement_declares_at_most_one_name() {
        for (statement, kind) in [
            ("CREATE TABLE t (a INT, b AS a + 1) WITH ('connector' = 'print')", Some(Definition)),
            ("create temporary view if not exists shop.`T` as select 1", Some(Definition)),
            ("CREATE TEMPORARY SYSTEM FUNCTION t AS 'm.f' LANGUAGE PYTHON", Some(Definition)),
            ("CREATE OR ALTER MATERIALIZED TABLE t AS SELECT 1", Some(Materialized)),
            ("CREATE TABLE t WITH ('connector' = 'print') AS SELECT 1", Some(Filled)),
            ("CREATE DATABASE t", None),
            ("CREATE TABLE", None),
            ("INSERT INTO t SELECT 1", None),
        ] {
            assert_eq!(declared(statement), kind.map(|kind| Declared { name: "t".to_owned(), kind }), "{statement}");
        }
    }
}
