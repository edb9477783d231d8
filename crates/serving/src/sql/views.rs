//! Resolves names to materialized tables, and to the plain views that read only such tables.
//!
//! A query reads the text of a view by its own rules, whereas a job reads it by Flink's unless the view has PostgreSQL's
//! dialect. [`divergence`] finds the views for which that can matter.

use std::collections::HashMap;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_pg_sql::plan::{Expr, ExprKind, FunctionCall, Node, Query, Relation};
use weir_pg_sql::syntax::{self, ParsedQuery, Read, TableName, is_word};
use weir_pg_types::{Category, Type};

use super::scope::Scope;
use crate::replica::{Namespace, Table, View};

/// The maximum number of tokens in a view and in all views below it, which bounds the depth of the plan.
const TOKENS_MAX: usize = 10_000;
const NESTING_MAX: usize = 10;

/// The functions and operators whose results are the same in both dialects for numbers and strings, apart from overflows.
const AGREEING_FUNCTIONS: &[&str] =
    &["+", "-", "*", "||", "~~", "!~~", "abs", "btrim", "char_length", "length", "lower", "replace", "sum", "upper"];

/// The object to which a name refers.
pub(super) enum Source<'a> {
    Table(&'a Table),
    View(Box<Expansion<'a>>),
}

/// A view with the objects that it reads.
pub(super) struct Expansion<'a> {
    pub(super) view: &'a View,
    /// The declared names of the columns, or none.
    pub(super) column_names: Vec<String>,
    /// The source text of the query.
    pub(super) text: &'a str,
    pub(super) query: ParsedQuery,
    pub(super) sources: HashMap<TableName, Source<'a>>,
}

impl<'a> Source<'a> {
    /// Returns the object that a session means by a name, unless it does not exist or only a job can read it.
    pub(super) fn find(scope: &Scope, tables: &'a Namespace, parts: &[String]) -> Option<Self> {
        Resolver { scope, tables, tokens_left: TOKENS_MAX }.first(scope.candidates(parts), 0)
    }

    /// Returns the materialized tables that are read.
    pub(super) fn tables(&self) -> Vec<&'a Table> {
        match self {
            Self::Table(table) => vec![table],
            Self::View(expansion) => expansion.sources.values().flat_map(Self::tables).collect(),
        }
    }

    /// Returns whether the object, or one that it reads, has one of these names.
    pub(super) fn mentions_any(&self, names: &[String]) -> bool {
        names.iter().any(|name| name == self.name())
            || matches!(self, Self::View(view) if view.sources.values().any(|source| source.mentions_any(names)))
    }

    /// Returns Weir's name for the object.
    pub(super) fn name(&self) -> &'a str {
        match self {
            Self::Table(table) => &table.definition().name,
            Self::View(expansion) => &expansion.view.declaration.name,
        }
    }
}

struct Resolver<'a, 's> {
    scope: &'s Scope,
    tables: &'a Namespace,
    tokens_left: usize,
}

impl<'a> Resolver<'a, '_> {
    fn first(&mut self, candidates: Vec<String>, depth: usize) -> Option<Source<'a>> {
        let Namespace { tables, views, .. } = self.tables;
        let name = self.tables.resolve(&candidates)?;
        match tables.get(name) {
            Some(table) => Some(Source::Table(table)),
            None => self.expand(views.get(name)?, depth).map(|expansion| Source::View(Box::new(expansion))),
        }
    }

    fn expand(&mut self, view: &'a View, depth: usize) -> Option<Expansion<'a>> {
        let mut head = syntax::split(&view.declaration.text, &self.tables.cased_names).ok()?.pop()?.tokens;
        self.tokens_left = self.tokens_left.checked_sub(head.len()).filter(|_| depth < NESTING_MAX)?;
        let body = head.split_off(head.iter().position(|token| is_word(&token.token, "as"))? + 1);
        let text = syntax::text_from(&view.declaration.text, body.first()?);
        let Read::Query(query) = Read::parse(body).ok()? else { return None };
        let mut sources = HashMap::new();
        for name in &query.tables {
            let candidate = self.scope.name_in(&view.declaration.database, &name.parts);
            sources.insert(name.clone(), self.first(vec![candidate], depth + 1)?);
        }
        Some(Expansion { view, column_names: column_names(&head), text, query, sources })
    }
}

/// Returns the names in the parentheses of `CREATE VIEW name (column, …) AS`.
fn column_names(head: &[TokenWithSpan]) -> Vec<String> {
    let list = head.iter().map(|token| &token.token).skip_while(|token| **token != Token::LParen);
    let list = list.take_while(|token| **token != Token::RParen);
    list.filter_map(|token| if let Token::Word(word) = token { Some(word.value.clone()) } else { None }).collect()
}

/// Returns a part of a query whose result may be different in Flink's dialect, unless there is certainly none.
pub(super) fn divergence(query: &Query) -> Option<String> {
    let mut found = None;
    Node::Relation(&query.root).walk(&mut |node| {
        found = found.take().or_else(|| match node {
            Node::Expr(Expr { kind: ExprKind::Call(call), .. }) => divergent_call(call),
            Node::Expr(cast @ Expr { kind: ExprKind::Cast(operand), .. }) if !is_exact_cast(operand, cast) => {
                Some(format!("a cast from {} to {}", operand.data_type, cast.data_type))
            }
            Node::Relation(Relation::Aggregate { calls, .. }) => {
                calls.iter().find_map(|(_, aggregate)| divergent_call(&aggregate.call))
            }
            Node::Relation(Relation::ProjectSet { calls, .. }) => {
                calls.iter().find_map(|(_, call)| divergent_call(call))
            }
            // The dialects sort NULL to opposite ends.
            Node::Relation(Relation::Window { .. }) => Some("OVER".to_owned()),
            Node::Relation(Relation::Limit { .. }) => Some("LIMIT".to_owned()),
            _ => None,
        });
    });
    found
}

fn divergent_call(FunctionCall { function, arguments }: &FunctionCall) -> Option<String> {
    let name = &*function.name;
    let is_plain = |argument: &Expr| matches!(argument.data_type.category(), Category::Numeric | Category::String);
    let agrees = match name {
        "count" | "min" | "max" => true,
        "avg" | "/" => arguments.iter().all(|argument| argument.data_type == Type::FLOAT8),
        _ => AGREEING_FUNCTIONS.contains(&name) && arguments.iter().all(is_plain),
    };
    (!agrees).then(|| if function.is_operator() { format!("the operator {name}") } else { name.to_owned() })
}

fn is_exact_cast(operand: &Expr, cast: &Expr) -> bool {
    let is_integer = [Type::INT2, Type::INT4, Type::INT8].contains(&operand.data_type);
    cast.modifier.is_none()
        && match (operand.data_type.category(), cast.data_type.category()) {
            (Category::Numeric, Category::Numeric) => is_integer || cast.data_type == Type::FLOAT8,
            (source, Category::String) => is_integer || source == Category::String,
            _ => false,
        }
}
