//! Resolves catalog and database names. The planner identifies a table by a single name, which is prefixed with its
//! database unless that is the default database. Likewise, a database name is prefixed with its catalog unless that is
//! the default catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;
use weir_types::Result;

use super::external_catalog::ExternalCatalog;
use crate::advice;
use crate::error::{invalid, nearest, refuse_if, unsupported};

/// The default catalog, which always exists.
pub(crate) const CATALOG: &str = "default_catalog";

/// The default database, which always exists.
pub(crate) const DATABASE: &str = "default_database";

/// The name under which PostgreSQL clients know the default database.
pub(crate) const DEFAULT_SCHEMA: &str = "public";

/// The existing databases and the current database.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    databases: BTreeSet<String>,
    /// The inherited databases, which the script may create again without an error.
    lent: BTreeSet<String>,
    current: String,
    /// The default database of each catalog, which `USE CATALOG` selects.
    firsts: BTreeMap<String, String>,
    /// The external catalogs by name. Only their default databases are in `databases`; any other is assumed to exist.
    external: BTreeMap<String, Arc<ExternalCatalog>>,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            databases: [DATABASE.to_owned()].into(),
            lent: BTreeSet::new(),
            current: DATABASE.to_owned(),
            firsts: BTreeMap::new(),
            external: BTreeMap::new(),
        }
    }
}

impl Places {
    /// Creates a set of the given databases plus the default database.
    pub(crate) fn of(databases: impl Iterator<Item = String>) -> Self {
        let mut places = Self::default();
        places.databases.extend(databases);
        places
    }

    /// Marks the existing databases as inherited, so that a script may create them again.
    pub(crate) fn lent(self) -> Self {
        let lent = self.databases.iter().filter(|name| *name != DATABASE).cloned().collect();
        Self { lent, ..self }
    }

    /// Returns a copy with `database` as the current database, or the default database if it does not exist.
    pub(crate) fn within(&self, database: &str) -> Self {
        let current = if self.exists(database) { database } else { DATABASE };
        Self { current: current.to_owned(), ..self.clone() }
    }

    /// Resolves `[[catalog.]database.]table` to the planner's name for the table.
    pub(crate) fn table(&self, names: &[Ident], at: Location) -> Result<Ident> {
        self.qualified_table(names, at).map_err(|error| {
            let parts: Vec<&str> = names.iter().map(|name| name.value.as_str()).collect();
            let hint = advice::for_file_name(&parts.join(".")).or_else(|| match parts[..] {
                [database, table] => advice::for_qualifier(database, table),
                _ => None,
            });
            weir_types::Error { hint: hint.or(error.hint), ..error }
        })
    }

    fn qualified_table(&self, names: &[Ident], at: Location) -> Result<Ident> {
        let (database, table) = match names {
            [] => return Err(invalid(at, "expected a table name")),
            [table] => (self.current.clone(), table),
            [database @ .., table] => (self.database(database, at)?.value, table),
        };
        self.known(&database, at)?;
        Ok(Ident { value: format!("{}{}", prefix(&database), table.value), ..table.clone() })
    }

    /// Resolves `[catalog.]database` to the planner's name for the database.
    pub(super) fn database(&self, names: &[Ident], at: Location) -> Result<Ident> {
        let (catalog, database) = match names {
            [database] => (self.catalog(), database),
            [catalog, database] => (self.known_catalog(catalog)?, database),
            _ => {
                let name = names.iter().map(Ident::to_string).collect::<Vec<_>>().join(".");
                return Err(invalid(at, format!("{name} is not a valid database name"))
                    .with_hint("Write catalog.database.table."));
            }
        };
        if database.value.contains('.') {
            return Err(unsupported(database.span.start, "a dot in the name of a database", "Use _ instead."));
        }
        let value = if catalog == CATALOG { database.value.clone() } else { format!("{catalog}.{}", database.value) };
        Ok(Ident { value, ..database.clone() })
    }

    /// Returns the current catalog.
    pub(super) fn catalog(&self) -> &str {
        apart(&self.current).0
    }

    /// Returns all catalogs. A catalog exists as long as it has a database.
    pub(super) fn catalogs(&self) -> BTreeSet<&str> {
        self.databases.iter().map(|database| apart(database).0).collect()
    }

    pub(super) fn known_catalog<'n>(&self, catalog: &'n Ident) -> Result<&'n str> {
        if self.catalogs().contains(catalog.value.as_str()) {
            return Ok(&catalog.value);
        }
        Err(invalid(catalog.span.start, format!("catalog {} does not exist", catalog.value))
            .with_hint("Create it with CREATE CATALOG name WITH ('type' = 'generic_in_memory')."))
    }

    pub(super) fn enter_catalog(&mut self, catalog: &Ident) -> Result<()> {
        let catalog = self.known_catalog(catalog)?;
        let named = self.firsts.get(catalog).filter(|first| self.databases.contains(*first));
        let any = || self.databases.iter().find(|database| catalog != CATALOG && apart(database).0 == catalog);
        self.current = named.or_else(any).map_or(DATABASE, String::as_str).to_owned();
        Ok(())
    }

    /// Creates a catalog and returns whether it is new.
    pub(super) fn create_catalog(&mut self, catalog: &Ident, first: &str, if_not_exists: bool) -> Result<bool> {
        let name = &catalog.value;
        let at = catalog.span.start;
        let is_own = |database: &String| apart(database).0 == name && !self.lent.contains(database);
        if self.databases.iter().any(is_own) {
            let taken = invalid(at, format!("catalog {name} already exists")).with_hint("Write IF NOT EXISTS.");
            return if if_not_exists { Ok(false) } else { Err(taken) };
        }
        if self.databases.contains(name) || name.contains('.') || first.contains('.') {
            return Err(unsupported(
                at,
                "a catalog with the name of a database, or with dots in names,",
                "Choose a different name.",
            ));
        }
        let first = format!("{name}.{first}");
        self.lent.remove(&first);
        self.databases.insert(first.clone());
        self.firsts.insert(name.clone(), first);
        self.external.remove(name);
        Ok(true)
    }

    /// Connects an existing catalog to its server.
    pub(crate) fn attach(&mut self, catalog: ExternalCatalog) {
        self.firsts.insert(catalog.name.clone(), catalog.stored_name());
        self.external.insert(catalog.name.clone(), Arc::new(catalog));
    }

    pub(crate) fn external_catalog(&self, name: &str) -> Option<&ExternalCatalog> {
        self.external.get(name).map(Arc::as_ref)
    }

    /// Returns the external catalogs that have been created since `earlier`.
    pub(crate) fn attached_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a ExternalCatalog> {
        let is_old = |catalog: &Arc<ExternalCatalog>| earlier.external.values().any(|old| Arc::ptr_eq(old, catalog));
        self.external.values().filter(move |catalog| !is_old(catalog)).map(Arc::as_ref)
    }

    /// Returns the catalog of a database or a table, if it is external and statements can change it.
    pub(crate) fn changeable_catalog(&self, name: &str) -> Option<&ExternalCatalog> {
        self.external_catalog(name.split_once('.')?.0).filter(|catalog| catalog.keys().is_some())
    }

    /// Returns the external catalog whose default database this is.
    pub(crate) fn stored_catalog(&self, database: &str) -> Option<&ExternalCatalog> {
        self.external_catalog(apart(database).0).filter(|catalog| catalog.stored_name() == database)
    }

    pub(super) fn exists(&self, database: &str) -> bool {
        self.databases.contains(database) || self.external.contains_key(apart(database).0)
    }

    /// Rejects a change to the databases of a JDBC catalog.
    fn check_changeable(&self, database: &Ident) -> Result<()> {
        let is_external = self.external.contains_key(apart(&database.value).0);
        refuse_if(
            is_external,
            database.span.start,
            "changing the databases of a JDBC catalog",
            "Use the server's own client.",
        )
    }

    /// Drops a catalog and returns whether it existed.
    pub(super) fn remove_catalog(&mut self, catalog: &Ident, if_exists: bool) -> Result<bool> {
        let name = catalog.value.as_str();
        let at = catalog.span.start;
        if name == self.catalog() {
            return Err(invalid(at, format!("catalog {name} is in use")).with_hint("USE another one first."));
        }
        if name == CATALOG {
            return Err(unsupported(
                at,
                format!("dropping {CATALOG}"),
                "The built-in catalog and database always exist.",
            ));
        }
        let found = self.known_catalog(catalog);
        self.external.remove(name);
        self.databases.retain(|database| apart(database).0 != name);
        if if_exists { Ok(found.is_ok()) } else { found.map(|_| true) }
    }

    /// Returns the current database.
    pub(crate) fn current(&self) -> &str {
        &self.current
    }

    pub(crate) fn databases(&self) -> impl Iterator<Item = &String> {
        self.databases.iter()
    }

    pub(super) fn known(&self, database: &str, at: Location) -> Result<()> {
        if self.exists(database) {
            return Ok(());
        }
        let error = invalid(at, format!("database {database} does not exist"));
        Err(match nearest(database, self.databases.iter().map(String::as_str)) {
            Some(near) => error.with_hint(format!("Did you mean {near}?")),
            None => error.with_hint("SHOW DATABASES lists the databases, and CREATE DATABASE creates one."),
        })
    }

    pub(super) fn enter(&mut self, database: &Ident) -> Result<()> {
        self.known(&database.value, database.span.start)?;
        self.current.clone_from(&database.value);
        Ok(())
    }

    /// Makes the default database the current one if `database` is.
    pub(super) fn leave(&mut self, database: &Ident) {
        if self.current == database.value {
            DATABASE.clone_into(&mut self.current);
        }
    }

    pub(super) fn create(&mut self, database: &Ident, if_not_exists: bool) -> Result<()> {
        self.check_changeable(database)?;
        let name = &database.value;
        if self.catalogs().contains(name.as_str()) {
            return Err(unsupported(
                database.span.start,
                "a database with the name of a catalog",
                "Choose a different name.",
            ));
        }
        let is_lent = self.lent.remove(name);
        if !self.databases.insert(name.clone()) && !if_not_exists && !is_lent {
            return Err(invalid(database.span.start, format!("database {name} already exists"))
                .with_hint("Write IF NOT EXISTS."));
        }
        Ok(())
    }

    /// Drops a database and returns whether it existed.
    pub(super) fn remove(&mut self, database: &Ident, if_exists: bool) -> Result<bool> {
        self.check_changeable(database)?;
        let name = &database.value;
        let at = database.span.start;
        if *name == self.current {
            return Err(invalid(at, format!("database {name} is in use")).with_hint("USE another one first."));
        }
        if *name == DATABASE {
            return Err(unsupported(
                at,
                format!("dropping {DATABASE}"),
                "The built-in catalog and database always exist.",
            ));
        }
        if !if_exists {
            self.known(name, at)?;
        }
        Ok(self.databases.remove(name))
    }
}

/// Splits the planner's name for a database into its catalog and its unqualified name.
pub(super) fn apart(database: &str) -> (&str, &str) {
    database.split_once('.').unwrap_or((CATALOG, database))
}

/// Returns the prefix of the planner's names for the tables in a database.
pub(crate) fn prefix(database: &str) -> String {
    if database == DATABASE { String::new() } else { format!("{database}.") }
}
