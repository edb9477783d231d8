//! Plans the script of a [group](crate::TableGroup) of materialized tables.
//!
//! Invariant: a group never reads its own tables through changelogs, also not through a persistent view. Definitions and
//! views are therefore bound in turn, each as soon as all that it reads is known.

use std::collections::BTreeSet;

use weir_types::{Error, Result};

use super::inherited::Inherited;
use super::{PlanContext, Planner};
use crate::error::invalid;
use crate::syntax::definition::{NewTable, NewTables, TableDefinition};
use crate::syntax::jobs::JobStatement;
use crate::syntax::{Statement, StatementKind};

/// Turns an interactive request that only creates materialized tables into one statement for the JobManager, which adds
/// them to their group.
///
/// # Errors
/// `INVALID_SQL` if the statements give ids, or name different groups.
pub(super) fn resolve_creation(script: &mut Vec<Statement>, context: &PlanContext) -> Result<()> {
    let Some(session) = context.session.as_ref().filter(|_| context.client.is_some()) else { return Ok(()) };
    let Some(location) = script.first().map(|first| first.location) else { return Ok(()) };
    let mut tables: Vec<NewTable> = Vec::new();
    for statement in script.iter() {
        let StatementKind::CreateMaterialized(table) = &statement.kind else { return Ok(()) };
        if table.written.id.is_some() {
            return Err(invalid(statement.location, "the id of a materialized table cannot be chosen")
                .with_hint("Remove the option 'id'."));
        }
        if tables.first().is_some_and(|first| first.definition.group != table.written.group) {
            return Err(invalid(statement.location, "the tables of one statement set must name the same group"));
        }
        tables.push(NewTable { definition: table.written.clone(), if_not_exists: table.definition.if_not_exists });
    }
    let is_shared = |name: &str| {
        context.catalogue.iter().any(|declared| declared.name.eq_ignore_ascii_case(name))
            || context.materialized_tables.iter().any(|table| table.name == name)
    };
    let tables = NewTables::of(tables, session, &context.overrides, is_shared);
    *script =
        vec![Statement { location, kind: StatementKind::Job(JobStatement::CreateTables(tables)), hints: Vec::new() }];
    Ok(())
}

/// Returns the group that a script defines, which is the case if its materialized tables have ids.
///
/// # Errors
/// `INVALID_SQL` if such a script has any other statement, or if its ids or groups are inconsistent.
pub(super) fn group_of(script: &[Statement]) -> Result<Option<String>> {
    let Some(first) = script.iter().filter_map(definition).find(|table| table.id.is_some()) else { return Ok(None) };
    let mut ids = BTreeSet::new();
    for statement in script {
        let is_member = |table: &TableDefinition| table.group.is_some() && table.group == first.group;
        let id = definition(statement).filter(|table| is_member(table)).and_then(|table| table.id.as_ref());
        if !id.is_some_and(|id| ids.insert(id)) {
            let message = "the script of a group can only create materialized tables, each with the same 'group' and \
                           its own 'id'";
            return Err(invalid(statement.location, message)
                .with_hint("To change a group, run CREATE, ALTER or DROP MATERIALIZED TABLE in `weir sql`."));
        }
    }
    Ok(first.group.clone())
}

fn definition(statement: &Statement) -> Option<&TableDefinition> {
    match &statement.kind {
        StatementKind::CreateMaterialized(table) => Some(&table.written),
        _ => None,
    }
}

impl Planner<'_> {
    /// Binds the `definitions` of a group, and the inherited `declarations` that they may read.
    pub(super) fn bind_group(
        &mut self,
        inherited: &Inherited<'_>,
        mut declarations: Vec<Statement>,
        mut definitions: Vec<Statement>,
    ) -> Result<()> {
        let own: Vec<&TableDefinition> = definitions.iter().filter_map(definition).collect();
        let is_own = |name: &str, id: &Option<String>| own.iter().any(|own| own.name == name || own.id == *id);
        for table in self.context.materialized_tables.iter().filter(|table| is_own(&table.name, &table.id)) {
            self.catalog.materialized.remove(&table.name);
        }
        self.catalog.unbound = own.iter().map(|own| own.name.clone()).collect();
        while !definitions.is_empty() {
            let remarks = self.catalog.remarks.take();
            declarations = self.inherit(inherited, declarations);
            self.catalog.remarks.replace(remarks);
            let count = definitions.len();
            let mut waiting = Vec::new();
            let mut first_error: Option<Error> = None;
            for mut statement in definitions {
                self.catalog.lacks_input.set(false);
                match self.own_statement(&mut statement) {
                    Ok(()) => drop(definition(&statement).map(|bound| self.catalog.unbound.remove(&bound.name))),
                    Err(error) if self.catalog.lacks_input.get() => {
                        first_error.get_or_insert(error);
                        waiting.push(statement);
                    }
                    Err(error) => return Err(error),
                }
            }
            if let Some(error) = first_error.filter(|_| waiting.len() == count) {
                return Err(error);
            }
            definitions = waiting;
        }
        Ok(())
    }
}
