//! The definitions of the materialized tables that share a job.
//!
//! The job's script is only their serialisation, and depends on no declaration. The planner binds each definition after
//! the tables and views that it reads, so an edit never has to reorder them.

mod admission;
mod diagnostics;

use weir_types::{Code, Error, Result};

use crate::syntax::definition::{DefinitionChange, DefinitionOrigin, TableDefinition, identifier};
use crate::syntax::places::{DATABASE, Places};
use crate::syntax::{StatementKind, script};

/// The definitions of a group, in the order of their creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableGroup {
    name: String,
    definitions: Vec<TableDefinition>,
}

impl TableGroup {
    /// Creates a group without tables.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), definitions: Vec::new() }
    }

    /// Parses the script of a group's job. Parsing needs the stack of a planning thread.
    ///
    /// # Errors
    /// `INVALID_SQL` for a syntax error, and `FAILED_PRECONDITION` if the script is not that of a group.
    pub fn parse(script: &str) -> Result<Self> {
        let not_a_group = || Error::new(Code::FailedPrecondition, "the script does not define a group of tables");
        let stored = |kind| match kind {
            StatementKind::CreateMaterialized(table) if table.written.id.is_some() => {
                Ok(TableDefinition { origin: DefinitionOrigin::default(), ..table.written })
            }
            _ => Err(not_a_group()),
        };
        let statements = script::parse(script, Places::default())?;
        let definitions = statements.into_iter().map(|statement| stored(statement.kind)).collect::<Result<Vec<_>>>()?;
        let name = definitions.first().and_then(|first| first.group.clone()).ok_or_else(not_a_group)?;
        Ok(Self { name, definitions })
    }

    /// Returns the script of the group's job.
    pub fn script(&self) -> String {
        self.definitions.iter().map(statement).collect()
    }

    /// Returns the group's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns all definitions.
    pub fn definitions(&self) -> &[TableDefinition] {
        &self.definitions
    }

    /// Returns the definition of a table.
    pub fn get(&self, table: &str) -> Option<&TableDefinition> {
        self.definitions.iter().find(|definition| definition.name == table)
    }

    /// Adds a table with a new id.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if the group has a table of that name.
    pub fn add(&mut self, id: String, definition: TableDefinition) -> Result<()> {
        self.check_free(&definition.name)?;
        self.definitions.push(TableDefinition { id: Some(id), group: Some(self.name.clone()), ..definition });
        Ok(())
    }

    /// Replaces the definition of `table`, which keeps its id. The new definition may have another name.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group has no such table, and `ALREADY_EXISTS` if another table has the new name.
    pub fn replace(&mut self, table: &str, definition: TableDefinition) -> Result<()> {
        let index = self.position(table)?;
        if definition.name != table {
            self.check_free(&definition.name)?;
        }
        let old = &mut self.definitions[index];
        *old = TableDefinition { id: old.id.take(), group: old.group.take(), ..definition };
        Ok(())
    }

    /// Applies the change of an `ALTER` statement.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group has no such table, and `UNSUPPORTED` if the change names another group or
    /// redefines a writable table.
    pub fn alter(&mut self, table: &str, change: DefinitionChange) -> Result<()> {
        if let DefinitionChange::Whole(new) = &change
            && new.group.as_ref().is_some_and(|group| *group != self.name)
        {
            let message = format!("materialized table {table} cannot leave its group {}", self.name);
            return Err(Error::new(Code::Unsupported, message).with_hint("Drop the table, and create it again."));
        }
        let index = self.position(table)?;
        let old = &self.definitions[index];
        let mut new = old.clone();
        new.alter(change)?;
        if old.write_log().is_some() && (old.query != new.query || old.columns != new.columns) {
            let message = format!("{table} is a writable table: it cannot get a query or other columns");
            return Err(Error::new(Code::Unsupported, message).with_hint("Copy its rows to a new table."));
        }
        self.definitions[index] = new;
        Ok(())
    }

    /// Takes the definition of `table` from a script. Returns `false` unless the script has only that definition, or is the
    /// group's script with no other difference.
    ///
    /// # Errors
    /// Those of [`TableGroup::alter`], and `INVALID_SQL` for a syntax error.
    pub fn merge(&mut self, table: &str, script: &str) -> Result<bool> {
        let databases = self.definitions.iter().filter_map(|own| Some(own.name.rsplit_once('.')?.0.to_owned()));
        let mut own = None;
        let mut others = Vec::new();
        for statement in script::parse(script, Places::of(databases))? {
            match statement.kind {
                StatementKind::CreateMaterialized(new) if new.written.name == table && own.is_none() => {
                    own = Some(new.written);
                }
                StatementKind::CreateMaterialized(other) => {
                    others.push(TableDefinition { origin: DefinitionOrigin::default(), ..other.written });
                }
                _ => return Ok(false),
            }
        }
        let is_alone = others.is_empty() && own.as_ref().is_some_and(|own| own.id.is_none());
        let are_others_kept = others.iter().eq(self.definitions.iter().filter(|other| other.name != table));
        let Some(own) = own.filter(|_| is_alone || are_others_kept) else { return Ok(false) };
        self.alter(table, DefinitionChange::Whole(Box::new(own))).map(|()| true)
    }

    /// Removes a table, and returns its definition.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group has no such table.
    pub fn remove(&mut self, table: &str) -> Result<TableDefinition> {
        Ok(self.definitions.remove(self.position(table)?))
    }

    fn position(&self, table: &str) -> Result<usize> {
        let found = self.definitions.iter().position(|definition| definition.name == table);
        found.ok_or_else(|| Error::not_found(format!("materialized table {table} does not exist")))
    }

    fn check_free(&self, table: &str) -> Result<()> {
        if self.get(table).is_none() {
            return Ok(());
        }
        Err(Error::new(Code::AlreadyExists, format!("materialized table {table} already exists"))
            .with_hint("Change it with ALTER MATERIALIZED TABLE, or drop it first."))
    }
}

/// Returns the statement of a definition in the script. The name is one identifier, so its database need not be known.
fn statement(definition: &TableDefinition) -> String {
    format!("{};\n\n", definition.render(&identifier(&definition.name), DATABASE, '\n'))
}
