//! The binding context of queries, and the result of binding a FROM clause.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Ident, TableAlias};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::graph::JoinKind;
use weir_types::spelling::plural;
use weir_types::{Error, Result};

use crate::advice;
use crate::bind::{Context, Outer, Relation, Scope, postgres};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::join::join;
use crate::relations::outer::OuterRow;
use crate::relations::{Column, Kind, Rel, column};
use crate::syntax::dialect::{Dialect, Rules};
use crate::tables::{Catalog, Entry, inferred};

/// Binds queries against the catalog.
#[derive(Clone)]
pub(crate) struct Binder<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) time_zone: &'a str,
    /// The common table expressions in scope.
    pub(super) ctes: BTreeMap<String, Arc<Rel>>,
    /// Whether the query being bound is a subquery or a view.
    pub(crate) nested: bool,
    /// The scopes of the enclosing queries.
    outer: Option<Rc<Outer>>,
    pub(super) rules: Rules,
}

/// A bound FROM clause, with the columns of all its relations.
pub(crate) struct Source {
    pub(crate) rel: Arc<Rel>,
    /// The relations that the columns belong to, in FROM order.
    pub(crate) relations: Vec<Relation>,
}

impl Source {
    /// Creates a source of one relation with the given name or alias.
    pub(crate) fn named(rel: Arc<Rel>, name: Option<String>) -> Self {
        let relations = vec![Relation::new(name, 0..rel.columns.len())];
        Self { rel, relations }
    }

    pub(crate) fn scope(&self) -> Scope<'_> {
        Scope { columns: &self.rel.columns, relations: &self.relations }
    }

    /// Returns the columns that `*` expands to.
    pub(crate) fn all_columns(&self) -> Vec<usize> {
        self.scope().visible().flat_map(|(_, columns)| columns).collect()
    }
}

impl<'a> Binder<'a> {
    pub(crate) fn new(catalog: &'a Catalog, time_zone: &'a str) -> Self {
        Self { catalog, time_zone, ctes: BTreeMap::new(), nested: false, outer: None, rules: Rules::Flink }
    }

    pub(crate) fn by_rules(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    /// Returns a binder for a nested query, such as a subquery or a view.
    pub(crate) fn within(&self) -> Self {
        Self { nested: true, ..self.clone() }
    }

    /// Returns a binder for a subquery that may reference the columns of `around`, and the outer row that represents
    /// them.
    pub(super) fn correlated(&self, around: Scope<'_>) -> (Self, OuterRow) {
        let row = OuterRow(self.catalog.number());
        let columns = around.columns.to_vec();
        let relations = around.relations.to_vec();
        let outer = Some(Rc::new(Outer { row, columns, relations, outer: self.outer.clone() }));
        (Self { outer, ..self.within() }, row)
    }

    /// Returns the context for binding an expression in `scope`.
    pub(super) fn context<'c>(&'c self, scope: Scope<'c>, at: Location) -> Context<'c> {
        Context { outer: self.outer.as_deref(), ..self.uncorrelated_context(scope, at) }
    }

    /// Returns the context for an expression that cannot refer to enclosing queries.
    pub(super) fn uncorrelated_context<'c>(&'c self, scope: Scope<'c>, at: Location) -> Context<'c> {
        Context { rules: self.rules, ..Context::new(scope, at, self.time_zone).with_functions(&self.catalog.functions) }
    }

    /// Returns the type of a column of `UNION` or `VALUES`.
    pub(super) fn common_type(&self, left: &DataType, right: &DataType) -> Option<DataType> {
        match self.rules.dialect() {
            Dialect::Flink => types::common(left, right),
            Dialect::Postgres => postgres::common_type(left, right),
        }
    }

    /// Resolves the name of a table or view. An unqualified name may also refer to a common table expression.
    pub(crate) fn named(&self, names: &[Ident], at: Location) -> Result<Arc<Rel>> {
        if let [name] = names
            && let Some(rel) = self.ctes.get(&name.value)
        {
            self.catalog.depths.borrow_mut().check(rel)?;
            return Ok(Arc::clone(rel));
        }
        let ident = self.catalog.places.table(names, at)?;
        let at = start(ident.span, at);
        self.as_read(self.declared(&ident, names, at)?, &ident.value, at)
    }

    /// Returns the rows of the table, view or file that has the qualified name `ident`, which is written as `names`.
    fn declared(&self, ident: &Ident, names: &[Ident], at: Location) -> Result<Arc<Rel>> {
        match self.catalog.find(ident)? {
            Some(Entry::View(rel)) => self.catalog.depths.borrow_mut().check(&rel).map(|()| rel),
            Some(Entry::Table(table, rows)) => {
                if !table.kind().descriptor().source {
                    let error = invalid(at, format!("table {} cannot be read", table.name));
                    return Err(match table.kind().descriptor().lookup {
                        true => error
                            .with_detail(format!("Connector '{}' supports only lookup joins.", table.kind()))
                            .with_hint(super::lookup::EXAMPLE),
                        false => error.with_detail(format!("Connector '{}' is a sink only.", table.kind())),
                    });
                }
                if let Some((_, rows)) = self.catalog.replacements.source(&table)? {
                    return Ok(rows);
                }
                if self.catalog.deduplicates_changes {
                    return self.catalog.without_repeated_changes(&table, rows);
                }
                Ok(rows)
            }
            None => match self.catalog.file_table(names, at, self.time_zone)? {
                Some(file) => Ok(file.rows),
                None => {
                    let error = self.no_table(&ident.value, at);
                    let hint = names.last().and_then(|name| advice::for_file_name(&name.value));
                    Err(Error { hint: hint.or(error.hint), ..error })
                }
            },
        }
    }

    /// Returns whether the query being bound can read the rows of an enclosing query.
    pub(super) fn is_in_expression(&self) -> bool {
        self.outer.is_some()
    }

    /// Returns the name that qualifies the columns of a table without an alias: `trips` for `'data/trips.csv'`.
    pub(super) fn default_alias(&self, name: &Ident) -> String {
        match self.catalog.path_of(name) {
            Some(path) if !self.catalog.entries.contains_key(path) => inferred::table_name(path).to_owned(),
            _ => name.value.clone(),
        }
    }

    pub(crate) fn no_table(&self, name: &str, at: Location) -> Error {
        let error = invalid(at, format!("table {name} does not exist"));
        let names = self.catalog.entries.keys().chain(self.catalog.materialized.keys()).chain(self.ctes.keys());
        let names = names.map(String::as_str).filter(|known| *known != name);
        match advice::similar(name, names) {
            Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
            None => error.with_hint("Declare it first, with CREATE TABLE or CREATE VIEW."),
        }
    }
}

/// Splits a qualified name into its identifiers.
pub(crate) fn idents(name: &ast::ObjectName, at: Location) -> Result<Vec<Ident>> {
    let names: Option<Vec<Ident>> = name.0.iter().map(|part| part.as_ident().cloned()).collect();
    names.ok_or_else(|| unsupported(at, format!("the table name {name}"), "Use a plain name."))
}

/// Applies `AS alias (columns)` to a relation.
pub(super) fn aliased(rel: Arc<Rel>, alias: &TableAlias) -> Result<Source> {
    let (alias, rel) = renamed(rel, alias)?;
    Ok(Source::named(rel, Some(alias)))
}

/// Returns `columns` renamed according to the alias's column list.
pub(crate) fn renamed_columns(columns: &[Column], alias: &TableAlias) -> Result<Vec<Column>> {
    if alias.columns.is_empty() {
        return Ok(columns.to_vec());
    }
    if alias.columns.len() != columns.len() {
        let message =
            format!("{} specified for {}", plural(alias.columns.len(), "name"), plural(columns.len(), "column"));
        return Err(invalid(alias.name.span.start, message));
    }
    let named = columns.iter().zip(&alias.columns);
    Ok(named.map(|(column, named)| Column { name: named.name.value.clone(), ..column.clone() }).collect())
}

pub(super) fn renamed(rel: Arc<Rel>, alias: &TableAlias) -> Result<(String, Arc<Rel>)> {
    let TableAlias { explicit: _, name, columns, at } = alias;
    refuse_if(at.is_some(), name.span.start, "AT in an alias", "Remove it.")?;
    if columns.is_empty() {
        return Ok((name.value.clone(), rel));
    }
    if let Some(typed) = columns.iter().find(|column| column.data_type.is_some()) {
        return Err(unsupported(typed.name.span.start, "a type in an alias", "Use CAST."));
    }
    let names: Vec<&Ident> = columns.iter().map(|column| &column.name).collect();
    Ok((name.value.clone(), with_names(rel, &names)?))
}

/// Returns the relation with its columns renamed.
pub(crate) fn with_names(rel: Arc<Rel>, names: &[&Ident]) -> Result<Arc<Rel>> {
    if names.len() != rel.columns.len() {
        let at = names.first().map_or(Location { line: 1, column: 1 }, |name| name.span.start);
        return Err(invalid(
            at,
            format!("{} specified for {}", plural(names.len(), "name"), plural(rel.columns.len(), "column")),
        ));
    }
    let columns: Vec<Column> = rel
        .columns
        .iter()
        .zip(names)
        .map(|(found, name)| Column { name: name.value.clone(), ..found.clone() })
        .collect();
    let exprs = (0..columns.len()).map(column).collect();
    Ok(Arc::new(Rel { kind: Kind::Calc { input: rel, predicate: None, exprs }, columns }))
}

/// Concatenates the columns of two sources that are about to be joined.
pub(super) fn both(left: &Source, right: &Source) -> Vec<Column> {
    left.rel.columns.iter().chain(&right.rel.columns).cloned().collect()
}

/// Returns the relations of both sources, with indexes into their concatenated columns.
pub(super) fn relations(left: &Source, right: &Source) -> Vec<Relation> {
    let width = left.rel.columns.len();
    left.relations.iter().cloned().chain(right.relations.iter().map(|relation| relation.behind(width))).collect()
}

pub(super) fn combined(kind: JoinKind, left: Source, right: Source, on: Vec<Expr>) -> Result<Source> {
    let relations = relations(&left, &right);
    Ok(Source { rel: join(kind, left.rel, right.rel, on, None)?, relations })
}
