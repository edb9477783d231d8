//! Creates and alters the targets of a replication. Every step can be repeated, because it starts from the target as it is.
//!
//! Invariant: only an object that the job has [retired](Replication::retired) is dropped or renamed.

use weir_connector_kinds::replication::{ReplicatedTable, Replication, RetiredObject, TargetKind};
use weir_database_client::Session;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::target_database::TargetDatabase;
use super::{discovery, source};

/// Gives the target all tables and columns of `plan`. `running` has the tables that the job writes already. The objects that
/// the plan writes again are removed from its retired ones.
///
/// # Errors
/// `INVALID_ARGUMENT` if a target would be replicated itself, or the error of the target.
pub async fn prepare_targets(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &mut Replication,
    running: &[ReplicatedTable],
) -> Result<()> {
    let is_running = |table: &ReplicatedTable| {
        running.iter().any(|old| old.qualified_name() == table.qualified_name() && old.columns == table.columns)
    };
    let tables: Vec<_> = plan.tables.iter().filter(|table| !is_running(table)).cloned().collect();
    let names: Vec<String> = tables.iter().map(|table| plan.target_of(table)).collect::<Result<_>>()?;
    if plan.discovery.target == TargetKind::Topics {
        plan.retired.clear();
        return crate::kafka::topics::create(target, &names).await;
    }
    let mut database = TargetDatabase::connect(target, plan.behavior).await?;
    let mut source = discovery::connect(source).await?;
    database.check_outside_source(&mut source, plan, &names).await?;
    for (table, name) in tables.iter().zip(names) {
        // A column that was renamed only in letter case keeps its column in the target.
        let is_written = |column: &String| table.columns.iter().any(|it| it.name.eq_ignore_ascii_case(column));
        let is_returning =
            |retired: &mut RetiredObject| retired.target == name && retired.column.as_ref().is_none_or(is_written);
        let returning: Vec<_> = plan.retired.extract_if(.., is_returning).collect();
        database.prepare(table, &name, &returning).await.map_err(|error| {
            let table = table.qualified_name();
            Error {
                message: format!("could not prepare the target {name} of table {table}: {}", error.message),
                ..error
            }
        })?;
    }
    retire(&mut source, &mut database, plan, running).await?;
    source.close();
    database.close();
    Ok(())
}

/// Prepares the objects that `running` writes and `plan` does not, and records which of them may be dropped.
async fn retire(
    source: &mut Session,
    database: &mut TargetDatabase,
    plan: &mut Replication,
    running: &[ReplicatedTable],
) -> Result<()> {
    let drops = plan.behavior.drops();
    for old in running {
        let target = plan.target_of(old)?;
        for retired in plan.retired.iter_mut().filter(|retired| retired.target == target) {
            let is_lost = match &retired.column {
                Some(column) if old.column(column).is_none() => continue,
                Some(column) => database.make_optional(&target, column).await.map(|()| true)?,
                None => source::is_replaced(source, old).await?,
            };
            if drops && is_lost {
                retired.droppable = database.identity(&target, retired.column.as_deref()).await?;
            }
        }
    }
    Ok(())
}

/// Drops the retired objects of a plan whose behaviour demands it. No running version may write them.
///
/// # Errors
/// The error of the target.
pub async fn drop_retired(target: &ConnectorSpec, plan: &Replication) -> Result<()> {
    if plan.retired.iter().all(|retired| retired.droppable.is_none()) {
        return Ok(());
    }
    let mut database = TargetDatabase::connect(target, plan.behavior).await?;
    for retired in &plan.retired {
        database.drop_retired(retired).await?;
    }
    database.close();
    Ok(())
}
