//! The operations on the tables to which a database is replicated.

use async_trait::async_trait;
use weir_connector_kinds::replication::{ReplicatedTable, Replication, RetiredObject, TargetKind};
use weir_database_client::Session;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::target_database::TargetDatabase;
use super::target_lake::TargetLake;

/// Connects to the system that has the targets of `plan`, which must not be topics.
pub(super) async fn connect(
    endpoints: (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
) -> Result<Box<dyn TargetSystem>> {
    Ok(match plan.discovery.target {
        TargetKind::Lake => Box::new(TargetLake::new(endpoints, plan.behavior)),
        _ => Box::new(TargetDatabase::connect(endpoints, plan.behavior).await?),
    })
}

/// A database or a catalog. The methods with a default concern what only databases have: connections, user-defined types,
/// renames and tables without a key.
#[async_trait]
pub(super) trait TargetSystem: Send {
    /// Ends the connection.
    fn close(self: Box<Self>) {}

    /// Describes the new columns that have lost their types.
    fn take_warnings(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Rejects targets that the source's patterns select, whose copies would be copied without end.
    async fn check_outside_source(
        &mut self,
        _other: &mut Session,
        _plan: &Replication,
        _names: &[String],
    ) -> Result<()> {
        Ok(())
    }

    /// Returns a string that changes if a table or a column is dropped and created again, or `None` if it does not exist.
    async fn identity(&mut self, table: &str, column: Option<&str>) -> Result<Option<String>>;

    /// Drops a retired object if it is the one that the job has written, and may be dropped. Returns whether it did.
    async fn drop_retired(&mut self, retired: &RetiredObject) -> Result<bool>;

    /// Lets a column that is no longer written be NULL.
    async fn make_optional(&mut self, table: &str, column: &str) -> Result<()>;

    /// Drops the foreign keys that connect an object which the source has lost with the targets that are still `written`.
    async fn detach(&mut self, _retired: &RetiredObject, _written: &[String]) -> Result<()> {
        Ok(())
    }

    /// Returns whether the target `name` exists and has a row.
    async fn has_any_row(&mut self, name: &str) -> Result<bool>;

    /// Returns whether the target `name`, which has the rows of `old`, has those of `new` once it is prepared.
    async fn can_continue(&mut self, name: &str, old: &ReplicatedTable, new: &ReplicatedTable) -> Result<bool>;

    /// Gives a built-in type to each column of the target `name` that has lost its user-defined type in the source.
    async fn release_user_types(&mut self, _name: &str, _old: &ReplicatedTable, _new: &ReplicatedTable) -> Result<()> {
        Ok(())
    }

    /// Gives the enums of the target `name` the labels that they have in the source.
    async fn add_labels(&mut self, _name: &str, _table: &ReplicatedTable) -> Result<()> {
        Ok(())
    }

    /// Returns whether Weir has created the target `name` for this table, and has not given it to another one since.
    async fn owns(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool>;

    /// Prepares the target `name` for the first copy of a table, and returns whether it has rows already.
    async fn adopt(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool>;

    /// Gives a retired object the names that it has in `table`, whose target is `name`. Returns whether it has them now.
    async fn follow_rename(&mut self, _retired: &RetiredObject, _table: &ReplicatedTable, _name: &str) -> Result<bool> {
        Ok(false)
    }

    /// Gives the target `name` the columns of a table, which the job has last `written` in another form. The `returning`
    /// objects have outdated rows.
    async fn prepare(
        &mut self,
        table: &ReplicatedTable,
        name: &str,
        written: Option<&ReplicatedTable>,
        returning: &[RetiredObject],
    ) -> Result<()>;

    /// Empties the target `name` of a table without a key.
    async fn delete_rows(&mut self, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Gives the target `name` of a table without a key the index by which its sink finds equal rows.
    async fn index_rows(&mut self, _table: &ReplicatedTable, _name: &str) -> Result<()> {
        Ok(())
    }
}
