//! Reads tables from savepoints: one table with `AS OF SAVEPOINT`, or all of them with the parameter `weir_savepoint`.

use std::sync::Arc;

use weir_pg_types::SqlState;
use weir_types::access::Role;
use weir_types::{Code, Error};

use super::description::SessionDescription;
use super::{Engine, Scope};
use crate::error::StatementResult;
use crate::leader::Savepoint;
use crate::replica::{Namespace, SavedTables, TableVersion};

impl Engine {
    /// Returns the tables of a savepoint, with the current views.
    pub(super) async fn tables_at(&self, scope: &Scope, savepoint: &str) -> StatementResult<Arc<Namespace>> {
        // The leader is asked for every statement, because the name may have been given to another snapshot.
        let found = self.find_savepoint(scope, savepoint).await?;
        let known = scope.saved.lock().take().filter(|saved| saved.snapshot == found.snapshot);
        let saved = match known {
            Some(saved) => saved,
            None => Arc::new(SavedTables::load(&self.replica, &scope.namespace, found).await?),
        };
        let tables = saved.with_views(Arc::clone(&self.replica.namespace(&scope.namespace).views));
        *scope.saved.lock() = Some(saved);
        Ok(Arc::new(tables))
    }

    /// Returns the version of one table in a savepoint.
    pub(super) async fn version_at(
        &self,
        SessionDescription { scope, tables, .. }: &SessionDescription,
        savepoint: &str,
        name: &[String],
    ) -> StatementResult<Arc<TableVersion>> {
        let current = scope.find(tables, name).map(|table| table.definition().name.clone());
        let table = current.or_else(|| scope.candidates(name).into_iter().next()).unwrap_or_else(|| name.join("."));
        let snapshot = self.find_savepoint(scope, savepoint).await?.snapshot;
        let mut versions = self.replica.load(&scope.namespace, snapshot, Some(table.clone())).await?;
        let version = versions.remove(&table).ok_or_else(|| {
            SqlState::UNDEFINED_TABLE
                .error(format!("snapshot {savepoint} does not contain materialized table {table}"))
                .with_hint("`weir snapshots list` shows the job of each snapshot.")
        })?;
        match &version.failure {
            Some(failure) => Err(failure.error(&table, true)),
            None => Ok(version),
        }
    }

    async fn find_savepoint(&self, scope: &Scope, name: &str) -> StatementResult<Savepoint> {
        if !scope.rights.has(Role::Developer, &scope.namespace) {
            return Err(Error::new(Code::PermissionDenied, "reading a savepoint requires the role developer").into());
        }
        Ok(self.leader.snapshot(&scope.login, &scope.namespace, name).await?)
    }
}
