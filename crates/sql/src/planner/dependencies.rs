//! Records the inputs of materialized tables, and plans the statements whose effect depends on the catalogue's graph.
//!
//! The planner sees only the objects that a statement names. The JobManager finds their dependants.

use std::collections::BTreeSet;

use sqlparser::ast::Ident;
use weir_types::declared::Inputs;
use weir_types::materialized::TableLineage;
use weir_types::{Error, Result};

use super::{PlanContext, Planner};
use crate::error::invalid;
use crate::syntax::drop::MATERIALIZED;
use crate::syntax::materialized::{TableAction, table_statement};
use crate::syntax::{Statement, StatementKind, script};

/// The part of a `DROP` that is not a change of declarations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// The materialized and writable tables that the statement names.
    pub tables: Vec<String>,
    /// Whether the dependants of all named objects are dropped too.
    pub cascades: bool,
}

/// Returns the names under which a script or a session has its own tables, views and functions.
pub(super) fn private_names(script: &[Statement], context: &PlanContext) -> BTreeSet<String> {
    let names = script.iter().filter_map(|statement| match &statement.kind {
        StatementKind::CreateTable(table) => Some(&table.name),
        StatementKind::CreateView(view) => Some(&view.name),
        StatementKind::CreateFunction(function) => Some(&function.name),
        other => other.renaming().map(|(_, to)| to),
    });
    let temporary = context.session.iter().flat_map(|session| &session.temporary).map(|declared| &declared.name);
    names.map(|name| &name.value).chain(temporary).cloned().collect()
}

/// Turns an interactive `ALTER TABLE` or `ALTER VIEW` that renames a materialized table into a statement about that table.
pub(super) fn resolve_renaming(script: &mut [Statement], context: &PlanContext) {
    let private = private_names(script, context);
    let [Statement { kind, .. }] = script else { return };
    let Some((from, to)) = kind.renaming().filter(|(from, _)| !private.contains(&from.value)) else { return };
    if context.client.is_some() && context.materialized_tables.iter().any(|table| table.name == from.value) {
        *kind = table_statement(from.clone(), false, TableAction::Rename(to.value.clone()));
    }
}

/// Returns whether the dependants of the dropped objects are dropped too.
///
/// # Errors
/// If a statement that removes materialized tables is not the only one of an interactive request.
pub(super) fn cascades(text: &str, script: &[Statement], context: &PlanContext) -> Result<bool> {
    let is_alone = context.client.is_some() && script.windows(2).all(|pair| pair[0].location == pair[1].location);
    let mut cascades = false;
    for Statement { kind, location, .. } in script {
        let what = match kind {
            StatementKind::Cascade if is_alone && !script::is_temporary(text) => {
                cascades = true;
                continue;
            }
            StatementKind::DropDatabase { cascade, .. } => {
                cascades = is_alone && *cascade;
                continue;
            }
            StatementKind::Cascade => "DROP … CASCADE applies only to persistent objects, and",
            StatementKind::Drop { what: MATERIALIZED, .. } if !is_alone => {
                "a statement about an existing materialized table"
            }
            _ => continue,
        };
        return Err(invalid(*location, format!("{what} cannot be part of a script"))
            .with_hint("Run the statement by itself in `weir sql`."));
    }
    Ok(cascades)
}

impl Planner<'_> {
    /// Returns the lineage of the materialized table whose query has just been bound.
    pub(super) fn lineage(&self, id: Option<String>) -> TableLineage {
        let Inputs { relations, functions } = self.catalog.with_indirect_inputs(self.catalog.take_inputs());
        let shared = |names: BTreeSet<String>| names.into_iter().filter(|name| !self.private.contains(name)).collect();
        let lineage = TableLineage { id, inputs: shared(relations), functions: shared(functions), digest: None };
        TableLineage { digest: lineage.digest_in(self.context.catalogue.iter()), ..lineage }
    }

    /// Plans the `DROP` of a materialized or writable table. Returns `false` if the statement is about a declaration.
    pub(super) fn drop_materialized(&mut self, what: &str, name: &Ident, if_exists: bool) -> Result<bool> {
        let is_writable = what == "table"
            && self.context.client.is_some()
            && self.context.writable_tables.contains(&name.value)
            && !self.catalog.entries.contains_key(&name.value);
        if what != MATERIALIZED && !is_writable {
            return Ok(false);
        }
        if self.catalog.materialized.contains_key(&name.value) {
            self.removal.tables.push(name.value.clone());
        } else if !if_exists {
            return Err(Error::not_found(format!("materialized table {} does not exist", name.value))
                .with_hint("SHOW MATERIALIZED TABLES lists the tables."));
        }
        Ok(true)
    }
}
