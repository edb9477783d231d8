//! Keeps a persistent table or view from using rights that its owner does not have.
//!
//! Its options are checked against the caller's rights when they are stored, and against the owner's rights whenever a job
//! uses them. The second check needs the owner's tokens: the roles of an OIDC user are known only during that user's calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_access::Caller;
use weir_connector_control::bounds;
use weir_coordination::metadata::State;
use weir_sql::TableUse;
use weir_types::access::{Rights, Role};
use weir_types::declared::ObjectKind;
use weir_types::graph::ConnectorSpec;
use weir_types::quota::DEFAULT_NAME;
use weir_types::{Error, Result};

use super::{AccessScope, stream};
use crate::cluster::metadata::now;

impl AccessScope {
    /// Checks that the caller could use the tables whose options a statement stores.
    pub(crate) fn check_stored(&self, state: &State, tables: &[TableUse]) -> Result<()> {
        for table in tables {
            self.check_secrets(&table.connector)?;
            self.check_locations(&table.connector)?;
        }
        self.check_owners(state, tables)
    }

    /// Checks the options that come from other users' persistent tables and views against the rights of those users.
    pub(crate) fn check_owners(&self, state: &State, tables: &[TableUse]) -> Result<()> {
        if !self.caller.is_checked() {
            return Ok(());
        }
        let mut uses: BTreeMap<&String, Vec<&TableUse>> = BTreeMap::new();
        for table in tables {
            for name in table.option_sources.values().collect::<BTreeSet<_>>() {
                uses.entry(name).or_default().push(table);
            }
        }
        for (name, tables) in uses {
            let Some(owner) = self.of_owner(state, name)? else { continue };
            tables.into_iter().try_for_each(|table| owner.check_options(name, table)).map_err(|error| {
                let what = format!("{name} runs with the rights of its owner {}: {}", owner.caller.user, error.message);
                Error::new(error.code, what)
                    .with_hint("Declare a table of your own, or ask an admin to give the owner the role.")
            })?;
        }
        Ok(())
    }

    /// Checks the options of `table` that the declaration `name` specifies.
    fn check_options(&self, name: &String, table: &TableUse) -> Result<()> {
        // Any option may decide where a secret is sent, so the secrets of all options count.
        self.check_secrets(&table.connector)?;
        let mut own = table.connector.clone();
        own.options.retain(|key, _| table.option_sources.get(key) == Some(name));
        self.check_locations(&own)
    }

    /// Checks the right to use a table's stream and paths. A missing or invalid stream name fails the job instead.
    fn check_locations(&self, table: &ConnectorSpec) -> Result<()> {
        if let Ok(Some(stream)) = stream(table) {
            self.check_stream(&stream)?;
        }
        if bounds::has_files(table) {
            self.is_bounded()?;
        }
        Ok(())
    }

    /// Returns the owner of the external catalog to which a database belongs.
    fn catalog_owner(&self, state: &State, database: &str) -> Option<String> {
        let prefix = &database[..=database.find('.')?];
        state.declared.iter().find_map(|(namespace, record)| {
            let stored = &record.declaration;
            let is_catalog = stored.kind == ObjectKind::Database && stored.name.starts_with(prefix);
            (is_catalog && namespace == self.namespace).then(|| record.owner.clone())
        })
    }

    /// Returns the scope of the owner of a table, view or catalog, or `None` if that is the caller or has never had a token.
    fn of_owner(&self, state: &State, name: &str) -> Result<Option<Self>> {
        let kinds = [ObjectKind::Table, ObjectKind::View];
        let owner = kinds.into_iter().find_map(|kind| state.declared.owner(&self.namespace, kind, name));
        let owner = owner.or_else(|| self.catalog_owner(state, name));
        let Some(user) = owner.filter(|owner| owner != DEFAULT_NAME && self.caller.owner() != Some(owner)) else {
            return Ok(None);
        };
        let tokens: Vec<_> = state.access.tokens.values().filter(|token| token.user == user).collect();
        if tokens.is_empty() {
            return Ok(None);
        }
        let valid = tokens.into_iter().filter(|token| token.is_good(now()));
        let mut rights = Rights::try_from(valid.flat_map(|token| token.rights.grants()).collect::<Vec<_>>())?;
        // A team's tables keep working within their namespace after their owner has left.
        rights.grant(&format!("{}:{}", Role::Developer, self.namespace))?;
        let caller = Arc::new(Caller { user, rights, ..Caller::clone(&self.caller) });
        Ok(Some(Self { caller, ..self.clone() }))
    }
}
