//! The system catalogs of one statement.

use std::sync::{Arc, OnceLock};

use weir_pg_types::Function;

use crate::objects::{CATALOG_SCHEMA, INFORMATION_SCHEMA, Objects, Relation, SYSTEM_ROLE};
use crate::relations::SystemTable;
use crate::{Session, Table, functions, system_relations};

/// The version of PostgreSQL whose catalogs these are. Clients choose their queries by it, so the server must announce it.
pub const POSTGRES_VERSION: &str = "18.0";
/// [`POSTGRES_VERSION`] in the form of `server_version_num`.
pub const POSTGRES_VERSION_NUMBER: &str = "180000";

/// The system catalogs of one statement. Nothing is computed before it is read.
pub struct SystemCatalog {
    pub(crate) session: Arc<dyn Session>,
    objects: OnceLock<Objects>,
}

impl SystemCatalog {
    /// Creates the catalogs that a session sees.
    pub fn new(session: Arc<dyn Session>) -> Arc<Self> {
        Arc::new(Self { session, objects: OnceLock::new() })
    }

    /// Returns whether a schema is `pg_catalog` or `information_schema`.
    pub fn is_system_schema(name: &str) -> bool {
        [CATALOG_SCHEMA, INFORMATION_SCHEMA].contains(&name)
    }

    /// Returns a relation of `pg_catalog` or `information_schema`. Without a schema, it is one of `pg_catalog`.
    pub fn table(self: &Arc<Self>, schema: Option<&str>, name: &str) -> Option<Arc<dyn Table>> {
        let relation = system_relations::named(schema.unwrap_or(CATALOG_SCHEMA), name)?;
        Some(Arc::new(SystemTable::new(Arc::clone(self), relation)))
    }

    /// Returns the overloads of a function that describes the session or its objects. The name has no schema.
    /// `CURRENT_USER` and the other key words are functions without parameters.
    pub fn functions(self: &Arc<Self>, name: &str) -> Vec<Arc<Function>> {
        functions::overloads(name).iter().map(|definition| Arc::new(definition.bind(self))).collect()
    }

    pub(crate) fn objects(&self) -> &Objects {
        self.objects.get_or_init(|| Objects::of(&*self.session))
    }

    pub(crate) fn schema_owner(&self, schema: &str) -> &str {
        if Self::is_system_schema(schema) { SYSTEM_ROLE } else { self.session.user() }
    }

    /// Returns the search path, with `pg_catalog` in its implicit place.
    pub(crate) fn effective_search_path(&self) -> Vec<String> {
        let mut path = self.session.search_path();
        if !path.iter().any(|schema| schema == CATALOG_SCHEMA) {
            path.insert(0, CATALOG_SCHEMA.to_owned());
        }
        path
    }

    /// Returns the relation that an unqualified name denotes.
    pub(crate) fn visible_relation(&self, name: &str) -> Option<&Relation> {
        self.effective_search_path().iter().find_map(|schema| self.objects().relation_named(schema, name))
    }

    pub(crate) fn is_visible(&self, relation: &Relation) -> bool {
        self.visible_relation(relation.name()).is_some_and(|visible| visible.oid == relation.oid)
    }
}
