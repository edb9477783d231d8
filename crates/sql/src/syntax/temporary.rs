//! Resolves name conflicts: a temporary table or view shadows a permanent one until it is dropped, and `REPLACE TABLE`
//! drops the old table. Both are expanded to explicit statements, so that later stages see one table per name.

use std::collections::{BTreeMap, BTreeSet};

use sqlparser::ast::Ident;

use super::places::prefix;
use super::statement::{Alter, Change, Statement, StatementKind};

/// The names that the script has declared so far.
#[derive(Default)]
struct Names {
    /// For each name, whether the visible object is temporary.
    visible: BTreeMap<String, bool>,
    /// The names that have a shadowed permanent object.
    hidden: BTreeSet<String>,
}

/// The implicit statements to run before and after a statement.
type Around = (Option<StatementKind>, Option<StatementKind>);

/// Returns the statements with the implicit swaps and drops inserted.
pub(crate) fn resolve(statements: Vec<Statement>) -> Vec<Statement> {
    let mut names = Names::default();
    let mut all = Vec::with_capacity(statements.len());
    for statement in statements {
        let location = statement.location;
        let implied = |kind| Statement { location, kind, hints: Vec::new() };
        let (before, after) = names.note(&statement.kind);
        all.extend(before.map(implied));
        if let StatementKind::CreateTable(table) = &statement.kind
            && table.replaces
        {
            all.push(implied(StatementKind::Drop { what: "table", name: table.name.clone(), if_exists: true }));
        }
        all.push(statement);
        all.extend(after.map(implied));
    }
    all
}

impl Names {
    fn note(&mut self, statement: &StatementKind) -> Around {
        match statement {
            StatementKind::CreateTable(table) => self.create(&table.name, table.is_temporary),
            // `OR REPLACE` applies to the visible view.
            StatementKind::CreateView(view) if view.replace && self.visible.contains_key(&view.name.value) => {
                (None, None)
            }
            StatementKind::CreateView(view) => self.create(&view.name, view.is_temporary),
            StatementKind::Drop { name, .. } => self.remove(name),
            StatementKind::RenameView { from, to }
            | StatementKind::AlterTable(Alter { table: from, change: Change::Rename(to), .. }) => {
                if let Some(is_temporary) = self.visible.get(&from.value).copied() {
                    self.visible.insert(to.value.clone(), is_temporary);
                }
                self.remove(from)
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

    fn create(&mut self, name: &Ident, is_temporary: bool) -> Around {
        let swap = || Some(StatementKind::Swap(name.value.clone()));
        let visible = self.visible.entry(name.value.clone()).or_insert(is_temporary);
        if *visible == is_temporary {
            return (None, None);
        }
        *visible = true;
        self.hidden.insert(name.value.clone());
        (swap(), if is_temporary { None } else { swap() })
    }

    fn remove(&mut self, name: &Ident) -> Around {
        self.visible.remove(&name.value);
        if !self.hidden.remove(&name.value) {
            return (None, None);
        }
        self.visible.insert(name.value.clone(), false);
        (None, Some(StatementKind::Swap(name.value.clone())))
    }
}

/// Swaps the entries for `name` between two maps.
pub(crate) fn swap<T>(name: &str, visible: &mut BTreeMap<String, T>, hidden: &mut BTreeMap<String, T>) {
    let was_visible = visible.remove_entry(name);
    let was_hidden = hidden.remove_entry(name);
    visible.extend(was_hidden);
    hidden.extend(was_visible);
}
