//! Plans the DDL of catalogs that store definitions themselves.
//!
//! A script is planned again for every version of its job, so its statements must be harmless when they are repeated. It can
//! only create objects, and it uses a table as it declares it. The SQL shell can also alter and drop them.

use std::collections::BTreeSet;

use arrow::datatypes::Field;
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;
use weir_connector_kinds::catalog::{CatalogChange, IfExists, TableDefinition};
use weir_types::Result;
use weir_types::access::Secret;

use super::{Planner, TableUse};
use crate::error::{invalid, placed, refuse_if, unsupported};
use crate::relations::{Origin, Table};
use crate::syntax::drop::DropReach;
use crate::syntax::external_catalog::ExternalCatalog;
use crate::syntax::places::Places;
use crate::syntax::{Alter, Change, ColumnKind, CreateTable, StatementKind, TableOption, alter_table};
use crate::tables::external_catalog::request;
use crate::tables::{Entry, create, flink_options};

/// The effects of a script on external catalogs.
#[derive(Default)]
pub(super) struct ExternalChanges {
    /// See [`super::Planned::catalog_changes`].
    pub(super) changes: Vec<(TableUse, CatalogChange)>,
    /// The tables that the script has created. Later statements see them, but the cluster does not store them.
    pub(super) created: BTreeSet<String>,
}

impl Planner<'_> {
    /// Plans a statement if it changes an external catalog, and returns whether it does.
    pub(super) fn external_statement(&mut self, statement: &StatementKind, at: Location) -> Result<bool> {
        let name = match statement {
            StatementKind::CreateTable(table) if !table.is_temporary => &table.name,
            StatementKind::AlterTable(Alter { table: name, .. })
            | StatementKind::Drop { what: "table", name, reach: DropReach::EmptyTable | DropReach::Table, .. }
            | StatementKind::ExternalDatabase { name, .. } => name,
            _ => return Ok(false),
        };
        let Some(catalog) = self.catalog.places.changeable_catalog(&name.value).cloned() else { return Ok(false) };
        let is_declared =
            self.catalog.entries.contains_key(&name.value) || self.catalog.broken.contains_key(&name.value);
        let is_own = is_declared && !self.external.created.contains(&name.value);
        match statement {
            StatementKind::CreateTable(definition) => return self.create_external(&catalog, definition, at),
            StatementKind::ExternalDatabase { change: CatalogChange::CreateDatabase(if_exists), .. } => {
                self.change_by_name(&catalog, name, CatalogChange::CreateDatabase(self.if_exists(*if_exists)))?;
            }
            StatementKind::ExternalDatabase { change, .. } => self.drop_external(&catalog, name, change.clone())?,
            _ if is_own => return Ok(false),
            StatementKind::AlterTable(alter) => self.alter_external(&catalog, alter, at)?,
            StatementKind::Drop { if_exists, reach, .. } => {
                if *reach == DropReach::EmptyTable {
                    self.change_by_name(&catalog, name, CatalogChange::ExpectNoRows)?;
                }
                self.drop_external(&catalog, name, CatalogChange::DropTable { if_exists: *if_exists })?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Applies a statement that has changed the catalogs or the current database, and validates a new catalog.
    pub(super) fn set_places(&mut self, places: &Places, at: Location) -> Result<()> {
        for catalog in places.attached_since(&self.catalog.places).filter(|catalog| catalog.keys().is_some()) {
            let table = request(&catalog.table_options(&catalog.database, "table")?, at)?;
            catalog.kind.check_usable(&table.connector).map_err(|refusal| placed(at, *refusal.error))?;
        }
        self.catalog.places = places.clone();
        Ok(())
    }

    fn if_exists(&self, written: IfExists) -> IfExists {
        if self.context.session.is_some() { written } else { IfExists::Extend }
    }

    /// Records a change that needs only the name of a table or a database.
    fn change_by_name(&mut self, catalog: &ExternalCatalog, name: &Ident, change: CatalogChange) -> Result<()> {
        let located = request(&options_of(catalog, name)?, name.span.start)?;
        self.external
            .changes
            .push((TableUse { connector: located.connector, option_sources: located.option_sources }, change));
        Ok(())
    }

    /// A table with another connector is one of the cluster's own, whose name only begins with the catalog's.
    fn create_external(&mut self, catalog: &ExternalCatalog, written: &CreateTable, at: Location) -> Result<bool> {
        let mut definition = self.with_like_expanded(written)?;
        let connector_of = |table: &CreateTable| {
            table.options.iter().find(|(option, _)| option.key == "connector").map(|(_, name)| name.reveal().to_owned())
        };
        if connector_of(written).is_some()
            || connector_of(&definition).is_some_and(|name| name != catalog.kind.as_str())
        {
            return Ok(false);
        }
        let name = definition.name.value.clone();
        let if_exists = self.if_exists(if definition.if_not_exists { IfExists::Keep } else { IfExists::Fail });
        if self.context.session.is_some() {
            let has_others = definition.columns.iter().any(|column| !matches!(column.kind, ColumnKind::Physical(_)));
            let hint = "Omit it, and add it with CREATE TEMPORARY TABLE name (…) LIKE this table.";
            refuse_if(
                has_others || definition.watermark.is_some(),
                at,
                "storing a WATERMARK or a computed column in this catalog",
                hint,
            )?;
        }
        // As in Flink, the query of a table that exists is not run.
        if if_exists == IfExists::Keep && definition.query.is_some() {
            let (database, table) = split(&definition.name);
            if self.catalog.database_names(catalog, Some(database))?.iter().any(|known| known == table) {
                self.catalog.hints.clear();
                return Ok(true);
            }
        }
        if if_exists == IfExists::Extend && definition.query.is_some() {
            self.change_by_name(catalog, &definition.name, CatalogChange::ExpectNoRows)?;
        }
        let own = options_of(catalog, &definition.name)?;
        let is_inherited = |option: &TableOption| written.options.iter().all(|(given, _)| given.key != option.key);
        // LIKE must not copy the place of another table.
        definition
            .options
            .retain(|(option, _)| !is_inherited(option) || catalog.kind.is_stored_in_catalog(&option.key));
        definition.options = stored_options(catalog, &definition.options);
        definition.options.retain(|(option, _)| own.iter().all(|(other, _)| other.key != option.key));
        definition.options.splice(..0, own);
        let is_new = !self.catalog.entries.contains_key(&name);
        self.statement(&StatementKind::CreateTable(Box::new(definition)), at)?;
        if let Some(Entry::Table(table, _)) = self.catalog.entries.get(&name).filter(|_| is_new) {
            self.external
                .changes
                .push((TableUse::of(table), CatalogChange::CreateTable(definition_of(table), if_exists)));
            self.external.created.insert(name);
        }
        Ok(true)
    }

    fn drop_external(&mut self, catalog: &ExternalCatalog, name: &Ident, change: CatalogChange) -> Result<()> {
        if self.external.created.remove(&name.value) {
            self.catalog.entries.remove(&name.value);
            self.catalog.definitions.remove(&name.value);
        }
        if self.context.session.is_some() {
            return self.change_by_name(catalog, name, change);
        }
        let line = name.span.start.line;
        self.catalog
            .remark(format!("line {line}: {} stays if it exists, because only `weir sql` drops it", name.value));
        match change {
            CatalogChange::DropTable { .. } => self.change_by_name(catalog, name, CatalogChange::ExpectNoRows),
            _ => Ok(()),
        }
    }

    fn alter_external(&mut self, catalog: &ExternalCatalog, alter: &Alter, at: Location) -> Result<()> {
        if self.context.session.is_none() {
            let hint = "Run it in `weir sql`. A script's CREATE TABLE adds and widens columns.";
            return Err(unsupported(at, "altering a table of this catalog in the script of a job", hint));
        }
        let (database, table) = split(&alter.table);
        if alter.if_exists && self.catalog.database_names(catalog, Some(database))?.iter().all(|known| known != table) {
            return Ok(());
        }
        let old = match self.catalog.definitions.remove(&alter.table.value) {
            Some(created) => created,
            None => self
                .catalog
                .database_definition(&alter.table)?
                .ok_or_else(|| invalid(at, "the table does not exist"))?,
        };
        self.catalog.entries.remove(&alter.table.value);
        let mut alter = alter.clone();
        let mut changed_options = Vec::new();
        match &mut alter.change {
            Change::Rename(to) => {
                let is_elsewhere = to.value.split('.').next() != Some(&catalog.name);
                refuse_if(
                    is_elsewhere,
                    at,
                    "moving a table to another catalog",
                    "Copy it with CREATE TABLE … AS SELECT.",
                )?;
                let (database, table) = split(to);
                let change = CatalogChange::RenameTable { database: database.to_owned(), table: table.to_owned() };
                return self.change_by_name(catalog, &alter.table, change);
            }
            Change::Set(options) => {
                *options = stored_options(catalog, options);
                changed_options.extend(options.iter().map(|(option, _)| option.key.clone()));
            }
            Change::Reset(keys) => {
                keys.iter_mut().for_each(|key| *key = stored_key(catalog, key));
                changed_options.clone_from(keys);
            }
            _ => {}
        }
        let mut new = alter_table::changed(&old, &alter)?;
        let is_stored =
            new.watermark.is_none() && new.columns.iter().all(|it| matches!(it.kind, ColumnKind::Physical(_)));
        refuse_if(
            !is_stored,
            at,
            "storing a WATERMARK or a computed column in this catalog",
            "Add it with CREATE TEMPORARY TABLE … LIKE.",
        )?;
        let renamed = if let Change::RenameColumn(from, to) = &alter.change {
            Some((from.value.clone(), to.value.clone()))
        } else {
            None
        };
        // The partitioning refers to a column by its id, and so follows a rename.
        new.options.retain(|(option, _)| renamed.is_none() || option.key != weir_types::connector::PARTITIONED_BY);
        let bind = |definition| create::create(definition, at, self.time_zone(), &self.catalog.functions);
        let table = bind(&new)?;
        let change = CatalogChange::AlterTable {
            old: definition_of(&bind(&old)?),
            new: definition_of(&table),
            renamed,
            changed_options,
        };
        self.external.changes.push((TableUse::of(&table), change));
        Ok(())
    }
}

/// Returns the database and the table of the planner's name for one of them.
fn split(name: &Ident) -> (&str, &str) {
    let within = name.value.split_once('.').map_or("", |(_, rest)| rest);
    within.split_once('.').unwrap_or((within, ""))
}

fn options_of(catalog: &ExternalCatalog, name: &Ident) -> Result<Vec<(TableOption, Secret)>> {
    let (database, table) = split(name);
    catalog.table_options(database, table)
}

/// As in Flink, an option that the connector does not know is a property of the table.
fn stored_key(catalog: &ExternalCatalog, key: &str) -> String {
    let is_known = catalog.kind.descriptor().option(key).is_some() || flink_options::is_known(key);
    format!("{}{key}", catalog.keys().filter(|_| !is_known).map_or("", |keys| keys.property_prefix))
}

fn stored_options(catalog: &ExternalCatalog, options: &[(TableOption, Secret)]) -> Vec<(TableOption, Secret)> {
    let stored = |(option, value): &(TableOption, Secret)| {
        (TableOption { key: stored_key(catalog, &option.key), ..option.clone() }, value.clone())
    };
    options.iter().map(stored).collect()
}

fn definition_of(table: &Table) -> TableDefinition {
    let physical = table.columns.iter().zip(&table.origins).filter(|(_, origin)| **origin == Origin::Physical);
    TableDefinition {
        columns: physical
            .map(|(column, _)| Field::new(&column.name, column.data_type.clone(), column.nullable))
            .collect(),
        primary_key: table.primary_key.iter().map(|index| table.columns[*index].name.clone()).collect(),
    }
}
