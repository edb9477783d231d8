//! The names that are visible in a query, and the state of each of its levels.

use std::iter;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use sqlparser::ast::{self, Ident};
use weir_pg_types::strings::quote_identifier;
use weir_pg_types::{Error, Field, Result, SqlState, Type};

use super::window::Window;
use super::{Binder, build};
use crate::plan::{AggregateCall, ColumnId, Expr, ExprKind, FunctionCall};
use crate::syntax::{self, TableName};

const AMBIGUOUS_ALIAS: SqlState = SqlState("42P09");

/// The clause in which an expression is, which decides the functions that it may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) enum Clause {
    #[default]
    Expression,
    /// The select list, `ORDER BY` and `DISTINCT ON`.
    Select,
    From,
    FromFunction,
    Join,
    Where,
    GroupBy,
    Having,
    Qualify,
    Filter,
    Window,
    Limit,
    Values,
}

impl Clause {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Expression => "this expression",
            Self::Select => "the select list",
            Self::From => "the FROM clause of their own query level",
            Self::FromFunction => "functions in FROM",
            Self::Join => "JOIN conditions",
            Self::Where => "WHERE",
            Self::GroupBy => "GROUP BY",
            Self::Having => "HAVING",
            Self::Qualify => "QUALIFY",
            Self::Filter => "FILTER",
            Self::Window => "window definitions",
            Self::Limit => "LIMIT and OFFSET",
            Self::Values => "VALUES",
        }
    }

    /// Fails unless the clause may use the result of a call with this role.
    pub(super) fn check(self, role: &Role) -> Result<()> {
        let (allowed, state, functions): (&[Self], _, _) = match role {
            Role::Internal | Role::Input { .. } => return Ok(()),
            Role::Aggregate => {
                (&[Self::Select, Self::Having, Self::Qualify, Self::Window], SqlState::GROUPING_ERROR, "aggregate")
            }
            Role::Window => (&[Self::Select, Self::Qualify], SqlState::WINDOWING_ERROR, "window"),
            Role::Set => {
                (&[Self::Select, Self::GroupBy, Self::FromFunction], SqlState::FEATURE_NOT_SUPPORTED, "set-returning")
            }
        };
        if allowed.contains(&self) {
            return Ok(());
        }
        Err(state.error(format!("{functions} functions are not allowed in {}", self.name())))
    }
}

/// Where the values of a column come from, as seen by the expressions of its level.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Role {
    /// No name refers to the column.
    Internal,
    /// A column of an item in FROM, with its names and the primary key of its table.
    Input {
        item: Option<Arc<str>>,
        name: Arc<str>,
        primary_key: Rc<[ColumnId]>,
    },
    Aggregate,
    Window,
    Set,
}

/// A named value.
#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: Arc<str>,
    pub(super) value: Expr,
}

/// A table, a subquery, a function or a join in FROM.
#[derive(Clone, Default)]
pub(super) struct Item {
    pub(super) name: Option<Arc<str>>,
    /// The full name of a table that has no alias.
    pub(super) table: Option<TableName>,
    pub(super) columns: Vec<Column>,
    /// The columns that `*` does not stand for, such as `tableoid`.
    pub(super) system_columns: Vec<Column>,
    /// Whether the columns need the item's name, because those of a join stand for them.
    pub(super) is_merged: bool,
    /// Whether the item is a function with one value, for which its name stands.
    pub(super) is_scalar: bool,
    /// A column that is NULL only if an outer join has found no row of the item.
    pub(super) presence: Option<ColumnId>,
}

/// One SELECT, with the calls that its expressions have been found to contain.
#[derive(Default)]
pub(super) struct Level {
    pub(super) clause: Clause,
    pub(super) items: Vec<Item>,
    /// The items before the one that is being bound, which are visible only to `LATERAL`.
    pub(super) preceding_items: Vec<Item>,
    /// The aliases of the select list, once it has been bound.
    pub(super) aliases: Vec<(String, ast::Expr)>,
    pub(super) named_windows: Vec<(String, ast::WindowSpec)>,
    pub(super) aggregates: Vec<(ColumnId, AggregateCall)>,
    /// The arguments of each call of `GROUPING`.
    pub(super) groupings: Vec<(ColumnId, Vec<Expr>)>,
    pub(super) windows: Vec<Window>,
    /// The calls of set-returning functions. Each can refer to those before it.
    pub(super) set_calls: Vec<(ColumnId, FunctionCall)>,
}

/// Returns the columns that `*` stands for.
pub(super) fn visible_columns(items: &[Item]) -> impl Iterator<Item = &Column> {
    items.iter().filter(|item| !item.is_merged).flat_map(|item| &item.columns)
}

fn find_column<'a>(columns: impl Iterator<Item = &'a Column>, name: &str) -> Result<Option<Expr>> {
    let mut found = columns.filter(|column| *column.name == *name);
    match (found.next(), found.next()) {
        (_, Some(_)) => Err(SqlState::AMBIGUOUS_COLUMN.error(format!("column reference \"{name}\" is ambiguous"))),
        (first, None) => Ok(first.map(|column| column.value.clone())),
    }
}

impl Item {
    /// As an extension, `value` names the only column of a function such as `generate_series`, if it names nothing else.
    fn function_value(&self, name: &str) -> Option<Expr> {
        self.columns.first().filter(|_| self.is_scalar && name == "value").map(|column| column.value.clone())
    }

    fn is_named(&self, qualified: &[Ident]) -> bool {
        let Some((name, schemas)) = qualified.split_last() else { return false };
        let is_in_schema = |table: &TableName| {
            table.parts.iter().rev().skip(1).zip(schemas.iter().rev()).all(|(own, given)| *own == given.value)
        };
        self.name.as_deref() == Some(&name.value)
            && (schemas.is_empty() || self.table.as_ref().is_some_and(is_in_schema))
    }
}

impl Binder<'_> {
    fn levels(&self) -> impl Iterator<Item = &Level> {
        iter::once(&self.level).chain(self.outer_levels.iter().rev())
    }

    /// Returns whether an expression uses a column of the level at `depth` whose role satisfies `test`.
    pub(super) fn uses(&self, expr: &Expr, depth: usize, test: fn(&Role) -> bool) -> bool {
        let mut columns = expr.references().columns.into_iter().map(|id| &self.columns[id.0]);
        columns.any(|column| column.depth == depth && test(&column.role))
    }

    /// Resolves a name that may be qualified, to a column or a whole row.
    pub(super) fn name(&mut self, parts: &[Ident]) -> Result<Expr> {
        if let [name] = parts {
            return self.simple_name(name);
        }
        // As an extension, the names after that of a column select the fields of a row.
        for length in (1..parts.len().min(4)).rev() {
            if let Some(item) = self.find_item(&parts[..length])? {
                let column = find_column(item.columns.iter().chain(&item.system_columns), &parts[length].value)?;
                let column = column.or_else(|| item.function_value(&parts[length].value));
                let column = column.ok_or_else(|| undefined_column(&join(&parts[..=length]), item.columns.iter()))?;
                return parts[length + 1..].iter().try_fold(column, |row, name| self.field(row, &name.value));
            }
        }
        match self.unqualified_column(&parts[0].value)? {
            Some(row @ Expr { data_type: Type::Record(_), .. }) => {
                parts[1..].iter().try_fold(row, |row, name| self.field(row, &name.value))
            }
            _ => Err(missing_item(&parts[..parts.len() - 1])),
        }
    }

    fn simple_name(&mut self, name: &Ident) -> Result<Expr> {
        if let Some(column) = self.unqualified_column(&name.value)? {
            return Ok(column);
        }
        let parts = std::slice::from_ref(name);
        if self.find_item(parts)?.is_some() {
            return self.whole_row(parts);
        }
        if let Some(aliased) = self.alias(&name.value)? {
            return Ok(aliased);
        }
        if let Some(value) = self.level.items.iter().find_map(|item| item.function_value(&name.value)) {
            return Ok(value);
        }
        if name.quote_style.is_none() && syntax::is_reserved(&name.value) {
            return Err(SqlState::SYNTAX_ERROR.error(format!("syntax error at or near \"{name}\"")));
        }
        let columns = self.levels().flat_map(|level| visible_columns(&level.items));
        Err(undefined_column(&format!("\"{}\"", name.value), columns))
    }

    /// As an extension, the expressions in the clauses after WHERE can use the aliases of the select list.
    fn alias(&mut self, name: &str) -> Result<Option<Expr>> {
        let aliases = mem::take(&mut self.level.aliases);
        let mut found = aliases.iter().filter(|(alias, _)| alias == name);
        let bound = found.next().filter(|_| found.next().is_none()).map(|(_, expr)| self.expr(expr));
        self.level.aliases = aliases;
        bound.transpose()
    }

    fn unqualified_column(&self, name: &str) -> Result<Option<Expr>> {
        let find = |level: &Level| {
            let system_columns =
                level.items.iter().filter(|item| !item.is_merged).flat_map(|item| &item.system_columns);
            find_column(visible_columns(&level.items).chain(system_columns), name).transpose()
        };
        self.levels().find_map(find).transpose()
    }

    fn find_item(&self, name: &[Ident]) -> Result<Option<&Item>> {
        for level in self.levels() {
            let mut found = level.items.iter().filter(|item| item.is_named(name));
            match (found.next(), found.next()) {
                (None, _) => {}
                (item, None) => return Ok(item),
                _ => return Err(AMBIGUOUS_ALIAS.error(format!("table reference \"{}\" is ambiguous", join(name)))),
            }
        }
        Ok(None)
    }

    /// Returns the columns that `name.*` stands for.
    pub(super) fn item_columns(&mut self, name: &[Ident]) -> Result<Vec<Column>> {
        let columns = self.find_item(name)?.ok_or_else(|| missing_item(name))?.columns.clone();
        self.count_expressions(columns.len())?;
        Ok(columns)
    }

    pub(super) fn whole_row(&mut self, name: &[Ident]) -> Result<Expr> {
        let mut columns = self.item_columns(name)?;
        let item = self.find_item(name)?.ok_or_else(|| missing_item(name))?;
        if let Some(column) = columns.pop_if(|_| item.is_scalar) {
            return Ok(column.value);
        }
        let row = record(columns);
        Ok(match item.presence {
            Some(presence) => build::null_if(build::is_null(self.reference(presence)), row),
            None => row,
        })
    }
}

pub(super) fn record(columns: Vec<Column>) -> Expr {
    let field = |column: &Column| Field { name: Arc::clone(&column.name), data_type: column.value.data_type.clone() };
    let data_type = Type::Record(columns.iter().map(field).collect());
    build::typed(ExprKind::Record(columns.into_iter().map(|column| column.value).collect()), data_type)
}

pub(super) fn identifiers(name: &ast::ObjectName) -> Vec<Ident> {
    name.0.iter().filter_map(|part| part.as_ident()).cloned().collect()
}

fn join(parts: &[Ident]) -> String {
    parts.iter().map(|part| part.value.as_str()).collect::<Vec<_>>().join(".")
}

fn missing_item(name: &[Ident]) -> Error {
    SqlState::UNDEFINED_TABLE
        .error(format!("missing FROM-clause entry for table \"{}\"", join(name)))
        .with_hint("Use the table's alias if it has one. A subquery in FROM needs LATERAL to see the tables before it.")
}

/// Returns the error for an unknown column. Its hint omits the names that a table's definition has generated for
/// expressions.
fn undefined_column<'a>(name: &str, columns: impl Iterator<Item = &'a Column>) -> Error {
    let (unnamed, named): (Vec<_>, Vec<_>) = columns.partition(|column| column.name.starts_with("EXPR$"));
    let mut names: Vec<_> = named.into_iter().map(|column| quote_identifier(&column.name)).collect();
    names.sort();
    names.dedup();
    let list = (!names.is_empty()).then(|| format!("Columns are {}.", names.join(", ")));
    let advice =
        (!unnamed.is_empty()).then(|| "An expression needs a name from AS in the table's definition.".to_owned());
    let hint = list.into_iter().chain(advice).reduce(|first, second| format!("{first} {second}"));
    let error = SqlState::UNDEFINED_COLUMN.error(format!("column {name} does not exist"));
    hint.into_iter().fold(error, Error::with_hint)
}
