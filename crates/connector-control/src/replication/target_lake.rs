//! Creates and alters the Iceberg tables to which a database is replicated.

use async_trait::async_trait;
use weir_connector_kinds::catalog::CatalogChange;
use weir_connector_kinds::iceberg::TABLE;
use weir_connector_kinds::replication::{ReplicatedColumn, ReplicatedTable, RetiredObject, SchemaChangeBehavior};
use weir_iceberg::ddl::ReplicaColumn;
use weir_iceberg::{Table, TableHandle};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::ownership::OwnerMarks;
use super::target_system::TargetSystem;
use crate::iceberg::with_handle;

/// The property with the [mark](OwnerMarks) of a table.
const OWNER_KEY: &str = "weir.replica";

pub(super) struct TargetLake {
    /// Any one of the targets.
    options: ConnectorSpec,
    behavior: SchemaChangeBehavior,
    marks: OwnerMarks,
}

impl TargetLake {
    pub(super) fn new((source, target): (&ConnectorSpec, &ConnectorSpec), behavior: SchemaChangeBehavior) -> Self {
        Self { options: target.clone(), behavior, marks: OwnerMarks::of(source) }
    }

    /// Calls `work` with the target `name` and its current state.
    async fn with_table<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&TableHandle, Option<Table>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut options = self.options.clone();
        options.options.insert(TABLE.to_owned(), name.to_owned());
        with_handle(&options, |handle| work(&handle, handle.find()?)).await
    }
}

#[async_trait]
impl TargetSystem for TargetLake {
    async fn identity(&mut self, table: &str, column: Option<&str>) -> Result<Option<String>> {
        let Some(found) = self.with_table(table, |_, found| Ok(found)).await? else { return Ok(None) };
        Ok(column.map_or(Some(0), |name| found.column_id(name)).map(|id| format!("{}.{id}", found.uuid())))
    }

    async fn drop_retired(&mut self, retired: &RetiredObject) -> Result<bool> {
        let RetiredObject { target, column, droppable, .. } = retired.clone();
        if !self.behavior.drops()
            || droppable.is_none()
            || self.identity(&target, column.as_deref()).await? != droppable
        {
            return Ok(false);
        }
        let dropped = self.with_table(&target, |handle, _| match column {
            Some(column) => handle.drop_column(&column),
            None => handle.apply(&CatalogChange::DropTable { if_exists: true }),
        });
        match dropped.await {
            Err(error) if self.behavior == SchemaChangeBehavior::TryEvolve && !error.code.is_retryable() => Ok(false),
            dropped => dropped.map(|()| true),
        }
    }

    async fn make_optional(&mut self, table: &str, column: &str) -> Result<()> {
        let column = column.to_owned();
        self.with_table(table, move |handle, found| found.map_or(Ok(()), |_| handle.make_optional(&column))).await
    }

    async fn has_any_row(&mut self, name: &str) -> Result<bool> {
        self.with_table(name, |_, found| found.map_or(Ok(false), |found| found.may_have_values(None))).await
    }

    async fn can_continue(&mut self, name: &str, old: &ReplicatedTable, new: &ReplicatedTable) -> Result<bool> {
        let columns = Vec::from_iter(new.columns.iter().map(|it| (it.name.clone(), old.column(&it.name).is_some())));
        self.with_table(name, move |_, found| {
            let Some(found) = found else { return Ok(false) };
            columns.iter().try_fold(true, |is_fit, (name, is_old)| {
                Ok(is_fit
                    && if *is_old { found.column_id(name).is_some() } else { !found.may_have_values(Some(name))? })
            })
        })
        .await
    }

    async fn owns(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool> {
        let mark = self.marks.mark(table);
        self.with_table(name, move |_, found| Ok(found.is_some_and(|it| it.property(OWNER_KEY) == Some(&mark)))).await
    }

    async fn adopt(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool> {
        let mark = self.marks.mark(table);
        self.with_table(name, move |handle, found| {
            let Some(found) = found else { return Ok(false) };
            if found.property(OWNER_KEY).is_some_and(|other| other != mark) {
                handle.remove_property(OWNER_KEY)?;
            }
            found.may_have_values(None)
        })
        .await
    }

    async fn prepare(
        &mut self,
        table: &ReplicatedTable,
        name: &str,
        _written: Option<&ReplicatedTable>,
        returning: &[RetiredObject],
    ) -> Result<()> {
        let has_returned = |column: Option<&str>| returning.iter().any(|retired| retired.is(name, column));
        let is_replaced = has_returned(None);
        let column = |column: &ReplicatedColumn| ReplicaColumn {
            name: column.name.clone(),
            type_name: column.target_type.clone(),
            is_key: table.key.contains(&column.name),
            displaces: is_replaced || has_returned(Some(&column.name)),
        };
        let columns = Vec::from_iter(table.columns.iter().map(column));
        let mark = self.marks.mark(table);
        let behavior = self.behavior;
        self.with_table(name, move |handle, found| match found {
            None => handle.create_replica(&columns, (OWNER_KEY, &mark)),
            Some(_) if is_replaced => handle.reset_replica(&columns, !behavior.drops()),
            Some(_) if behavior == SchemaChangeBehavior::Ignore => Ok(()),
            Some(_) => handle.extend_replica(&columns),
        })
        .await
    }
}
