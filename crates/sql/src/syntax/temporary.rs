//! Resolves name conflicts: a temporary table, view or function shadows a permanent one until it is dropped, and `REPLACE TABLE`
//! drops the old table. Both are expanded to explicit statements, so that later stages see one table per name.

use std::collections::{BTreeMap, BTreeSet};

use super::drop::DropReach;
use super::places::prefix;
use super::statement::{Alter, Change, Statement, StatementKind};

/// The names of tables and views, or of functions, that the script has declared so far.
struct Names {
    /// Creates the statement that exchanges the visible and the shadowed object.
    swap: fn(String) -> StatementKind,
    /// For each name, whether the visible object is temporary.
    visible: BTreeMap<String, bool>,
    /// The names that have a shadowed permanent object.
    hidden: BTreeSet<String>,
}

/// The implicit statements to run before and after a statement.
type Around = (Option<StatementKind>, Option<StatementKind>);

/// Returns the statements with the implicit swaps and drops inserted.
pub(crate) fn resolve(statements: Vec<Statement>) -> Vec<Statement> {
    let mut tables = Names::new(StatementKind::Swap);
    let mut functions = Names::new(StatementKind::SwapFunction);
    let mut all = Vec::with_capacity(statements.len());
    for statement in statements {
        let location = statement.location;
        let implied = |kind| Statement { location, kind, hints: Vec::new() };
        let (before, after) = match &statement.kind {
            StatementKind::CreateFunction(function) => {
                functions.create(&function.name.value.to_lowercase(), function.is_temporary)
            }
            StatementKind::DropFunction(function) => functions.remove(&function.name.value.to_lowercase()),
            other => tables.note(other),
        };
        all.extend(before.map(implied));
        if let StatementKind::CreateTable(table) = &statement.kind
            && table.replaces
        {
            let reach = if table.is_temporary { DropReach::Declaration } else { DropReach::EmptyTable };
            all.push(implied(StatementKind::Drop { what: "table", name: table.name.clone(), if_exists: true, reach }));
        }
        all.push(statement);
        all.extend(after.map(implied));
    }
    all
}

impl Names {
    fn new(swap: fn(String) -> StatementKind) -> Self {
        Self { swap, visible: BTreeMap::new(), hidden: BTreeSet::new() }
    }

    fn note(&mut self, statement: &StatementKind) -> Around {
        match statement {
            StatementKind::CreateTable(table) => self.create(&table.name.value, table.is_temporary),
            // `OR REPLACE` applies to the visible view.
            StatementKind::CreateView(view) if view.replace && self.visible.contains_key(&view.name.value) => {
                (None, None)
            }
            StatementKind::CreateView(view) => self.create(&view.name.value, view.is_temporary),
            StatementKind::Drop { name, .. } => self.remove(&name.value),
            StatementKind::RenameView { from, to }
            | StatementKind::AlterTable(Alter { table: from, change: Change::Rename(to), .. }) => {
                if let Some(is_temporary) = self.visible.get(&from.value).copied() {
                    self.visible.insert(to.value.clone(), is_temporary);
                }
                self.remove(&from.value)
            }
            StatementKind::DropDatabase { name, .. } => {
                let prefix = prefix(&name.value);
                self.visible.retain(|table, _| !table.starts_with(&prefix));
                self.hidden.retain(|table| !table.starts_with(&prefix));
                (None, None)
            }
            _ => (None, None),
        }
    }

    fn create(&mut self, name: &str, is_temporary: bool) -> Around {
        let swap = || Some((self.swap)(name.to_owned()));
        let visible = self.visible.entry(name.to_owned()).or_insert(is_temporary);
        if *visible == is_temporary {
            return (None, None);
        }
        *visible = true;
        self.hidden.insert(name.to_owned());
        (swap(), if is_temporary { None } else { swap() })
    }

    fn remove(&mut self, name: &str) -> Around {
        self.visible.remove(name);
        if !self.hidden.remove(name) {
            return (None, None);
        }
        self.visible.insert(name.to_owned(), false);
        (None, Some((self.swap)(name.to_owned())))
    }
}

/// Swaps the entries for `name` between two maps.
pub(crate) fn swap<T>(name: &str, visible: &mut BTreeMap<String, T>, hidden: &mut BTreeMap<String, T>) {
    let was_visible = visible.remove_entry(name);
    let was_hidden = hidden.remove_entry(name);
    visible.extend(was_hidden);
    hidden.extend(was_visible);
}
