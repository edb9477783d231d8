//! Binds the items of `FROM`: tables and subqueries here, and joins and functions in their own modules.

use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use sqlparser::ast::{self, TableAlias, TableFactor, TableWithJoins};
use weir_pg_types::{Error, Result, SqlState};

use super::query::Rows;
use super::scope::{Clause, Column, Item, Level, Role, visible_columns};
use super::{Binder, View, build};
use crate::plan::{ColumnId, JoinKind, Relation, TableRef};
use crate::syntax::{self, TableName};

/// A part of `FROM`, with the items that it makes visible.
pub(super) struct Source {
    pub(super) relation: Relation,
    pub(super) items: Vec<Item>,
}

/// Gives the first columns the names that an alias lists.
pub(super) fn rename(columns: &mut [Column], alias: &TableAlias) -> Result<()> {
    if alias.columns.len() > columns.len() {
        return Err(SqlState::INVALID_COLUMN_REFERENCE.error(format!(
            "table \"{}\" has {} columns available but {} columns specified",
            alias.name.value,
            columns.len(),
            alias.columns.len()
        )));
    }
    if alias.columns.iter().any(|column| column.data_type.is_some()) {
        let message = "a column definition list is only allowed for functions returning \"record\"";
        return Err(SqlState::SYNTAX_ERROR.error(message));
    }
    columns.iter_mut().zip(&alias.columns).for_each(|(column, given)| column.name = given.name.value.as_str().into());
    Ok(())
}

impl Item {
    pub(super) fn with_alias(mut self, alias: Option<&TableAlias>) -> Result<Self> {
        let Some(alias) = alias else { return Ok(self) };
        rename(&mut self.columns, alias)?;
        Ok(Self { name: Some(alias.name.value.as_str().into()), table: None, ..self })
    }
}

/// Fails if two items have the same name, unless they are different tables.
pub(super) fn check_names(left: &[Item], right: &[Item]) -> Result<()> {
    for item in right {
        let conflicts = |other: &Item| {
            other.name == item.name && (other.table == item.table || other.table.is_none() || item.table.is_none())
        };
        if let Some(name) = item.name.as_ref().filter(|_| left.iter().any(conflicts)) {
            return Err(SqlState::DUPLICATE_ALIAS.error(format!("table name \"{name}\" specified more than once")));
        }
    }
    Ok(())
}

impl Binder<'_> {
    /// Binds `FROM`, and makes its items visible in the level.
    pub(super) fn sources(&mut self, list: &[TableWithJoins]) -> Result<Relation> {
        self.level.clause = Clause::From;
        let mut product = None;
        for entry in list {
            let source = self.joined(entry)?;
            check_names(&self.level.preceding_items, &source.items)?;
            self.level.preceding_items.extend(source.items);
            product = Some(match product {
                None => source.relation,
                Some(left) => Relation::Join {
                    kind: JoinKind::Inner,
                    left: Box::new(left),
                    right: Box::new(source.relation),
                    condition: build::boolean(true),
                },
            });
        }
        self.level.items = mem::take(&mut self.level.preceding_items);
        Ok(product.unwrap_or_else(build::single_row))
    }

    fn joined(&mut self, entry: &TableWithJoins) -> Result<Source> {
        let first = self.factor(&entry.relation)?;
        entry.joins.iter().try_fold(first, |left, join| self.join(left, join))
    }

    pub(super) fn factor(&mut self, factor: &TableFactor) -> Result<Source> {
        self.count_relation()?;
        match factor {
            TableFactor::Table { args: Some(_), sample: Some(_), .. }
            | TableFactor::Derived { sample: Some(_), .. } => {
                Err(SqlState::SYNTAX_ERROR.error("syntax error: TABLESAMPLE applies only to tables"))
            }
            TableFactor::Table { name, alias, args: None, with_ordinality: false, with_hints, sample, .. }
                if with_hints.is_empty() =>
            {
                let table = self.table(TableName::of(name), alias.as_ref())?;
                match sample {
                    None => Ok(table),
                    Some(clause) if matches!(table.relation, Relation::Scan { .. }) => self.sample(table, clause),
                    Some(_) => Err(Error::unsupported("TABLESAMPLE of a view or a common table expression")
                        .with_hint("Filter with random(), as in WHERE random() < 0.1.")),
                }
            }
            TableFactor::Table {
                name,
                alias,
                args: Some(ast::TableFunctionArgs { args, settings: None }),
                with_ordinality,
                ..
            }
            | TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                let function = syntax::function(name.clone(), args.clone());
                self.lateral(|binder| binder.table_function(&function, *with_ordinality, alias.as_ref()))
            }
            // As an extension, a call can be written as `TABLE(call)`.
            TableFactor::TableFunction { expr: ast::Expr::Function(function), alias } => {
                self.lateral(|binder| binder.table_function(function, false, alias.as_ref()))
            }
            TableFactor::Derived { lateral: true, subquery, alias, .. } => {
                self.lateral(|binder| binder.derived(subquery, alias.as_ref()))
            }
            TableFactor::Derived { subquery, alias, .. } => self.derived(subquery, alias.as_ref()),
            TableFactor::NestedJoin { table_with_joins, alias } => {
                let source = self.joined(table_with_joins)?;
                if alias.is_none() {
                    return Ok(source);
                }
                let item = Item { columns: visible_columns(&source.items).cloned().collect(), ..Item::default() };
                Ok(Source { items: vec![item.with_alias(alias.as_ref())?], ..source })
            }
            other => Err(Error::unsupported(format!("the item {other} in FROM"))),
        }
    }

    /// Binds an item that can use the columns of the items before it.
    fn lateral(&mut self, bind: impl FnOnce(&mut Self) -> Result<Source>) -> Result<Source> {
        mem::swap(&mut self.level.items, &mut self.level.preceding_items);
        let source = bind(self);
        mem::swap(&mut self.level.items, &mut self.level.preceding_items);
        source
    }

    fn derived(&mut self, query: &ast::Query, alias: Option<&TableAlias>) -> Result<Source> {
        let rows = self.query(query)?;
        let Rows { relation, columns } = self.resolve_unknown_columns(rows)?;
        self.source(relation, Item { columns, ..Item::default() }, alias)
    }

    pub(super) fn source(&mut self, relation: Relation, item: Item, alias: Option<&TableAlias>) -> Result<Source> {
        Ok(Source { relation, items: vec![self.expose(item.with_alias(alias)?, &[])] })
    }

    fn table(&mut self, name: TableName, alias: Option<&TableAlias>) -> Result<Source> {
        let own_name = name.parts.last().map(|name| Arc::from(name.as_str()));
        if let Some(Rows { relation, columns }) = name.as_simple().map_or(Ok(None), |name| self.scan_cte(name))? {
            return self.source(relation, Item { name: own_name, columns, ..Item::default() }, alias);
        }
        if let Some(view) = self.environment.view(&name) {
            let Rows { relation, columns } = self.view(&view)?;
            return self.source(
                relation,
                Item { name: own_name, table: Some(name), columns, ..Item::default() },
                alias,
            );
        }
        let undefined = || SqlState::UNDEFINED_TABLE.error(format!("relation \"{name}\" does not exist"));
        let table = TableRef(self.environment.table(&name)?.ok_or_else(undefined)?);
        let mut columns = Vec::new();
        let mut scanned = Vec::new();
        for (position, column) in table.0.columns().iter().enumerate() {
            let id = ColumnId(self.columns.len());
            columns.push(self.fresh_column(Arc::clone(&column.name), &column.data_type, column.modifier));
            self.columns[id.0].origin = Some((table.clone(), position));
            scanned.push((id, position));
        }
        let primary_key: Vec<_> =
            table.0.primary_key().iter().filter_map(|position| Some(scanned.get(*position)?.0)).collect();
        let system_columns = columns.split_off(table.0.visible_column_count().min(columns.len()));
        let item =
            Item { name: own_name, table: Some(name), columns, system_columns, ..Item::default() }.with_alias(alias)?;
        Ok(Source {
            items: vec![self.expose(item, &primary_key)],
            relation: Relation::Scan { table, columns: scanned },
        })
    }

    /// Binds the query of a view, which sees none of the names around it.
    fn view(&mut self, view: &View<'_>) -> Result<Rows> {
        let mut inner = Binder::new(view.environment, Vec::new());
        inner.outer_levels.resize_with(self.depth(), Level::default);
        mem::swap(&mut inner.columns, &mut self.columns);
        inner.counts = self.counts;
        let rows = inner.query(&view.query.query)?;
        let mut rows = inner.resolve_unknown_columns(rows)?;
        self.columns = inner.columns;
        self.counts = inner.counts;
        rows.columns.iter_mut().zip(view.column_names).for_each(|(column, name)| column.name = name.as_str().into());
        Ok(rows)
    }

    /// Records that the columns of an item are an input of the level.
    pub(super) fn expose(&mut self, item: Item, primary_key: &[ColumnId]) -> Item {
        let primary_key: Rc<[ColumnId]> = primary_key.into();
        for column in item.columns.iter().chain(&item.system_columns) {
            if let Some(id) = build::column_id(&column.value) {
                let name = Arc::clone(&column.name);
                self.columns[id.0].role =
                    Role::Input { item: item.name.clone(), name, primary_key: Rc::clone(&primary_key) };
                self.columns[id.0].depth = self.depth();
            }
        }
        item
    }
}
