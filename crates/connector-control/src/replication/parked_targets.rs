//! Watches the targets whose changes a commit has [parked](crate::jdbc::parking), and removes the causes that Weir may remove.

use weir_connector_kinds::replication::{ReplicatedTable, Replication, SchemaChangeBehavior};
use weir_database_client::Session;
use weir_types::graph::ConnectorSpec;
use weir_types::output::CommittedSink;
use weir_types::{Code, Error, Result};

use super::obstacles::all_problems;
use super::{discovery, source, target_system};
use crate::jdbc::parked_changes::ParkedChanges;

/// Returns the tables of `plan` that have parked changes.
pub(super) async fn find<'a>(
    target: &mut Session,
    plan: &'a Replication,
) -> Result<Vec<(&'a ReplicatedTable, ParkedChanges)>> {
    let dialect = target.dialect();
    let names = plan.tables.iter().map(|table| dialect.parse_table(&plan.target_of(table)?));
    let found = ParkedChanges::find(target, &names.collect::<Result<Vec<_>>>()?).await?;
    Ok(found.into_iter().map(|(index, parked)| (&plan.tables[index], parked)).collect())
}

/// Tries the parked changes of `sinks` again, because an idle job has no commits, and describes the tables that stay parked. A
/// target loses a `NOT NULL` that has parked it, if its source has lost it.
///
/// # Errors
/// The error of a connection.
pub async fn retry_parked_targets(
    endpoints: (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
    sinks: &[CommittedSink],
) -> Result<Option<Error>> {
    let mut session = crate::jdbc::connect(endpoints.1).await?;
    let mut parked = find(&mut session, plan).await?;
    for (table, ParkedChanges { reason, .. }) in &parked {
        if reason.contains("(SQLSTATE 23502)")
            && plan.behavior != SchemaChangeBehavior::Ignore
            && let Err(error) = relax_columns(endpoints, plan, table).await
        {
            tracing::debug!(table = table.qualified_name(), %error, "could not drop a NOT NULL of a target");
        }
    }
    if !parked.is_empty() {
        crate::jdbc::retry_parked(sinks).await?;
        parked = find(&mut session, plan).await?;
    }
    session.close();
    let problem = |(table, parked): &(&ReplicatedTable, ParkedChanges)| {
        let message = format!("table {} is parked: {}", table.qualified_name(), parked.reason);
        Error::new(Code::FailedPrecondition, message).with_hint(
            "Correct the rows in the source, or remove the cause in the target, such as a constraint or a conflicting row. \
             Weir keeps the changes of a parked table in the target's database, and then applies them.",
        )
    };
    Ok(all_problems(parked.iter().map(problem)))
}

async fn relax_columns(
    endpoints: (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
    table: &ReplicatedTable,
) -> Result<()> {
    let mut session = discovery::connect(endpoints.0).await?;
    let columns = source::nullable_columns(&mut session, table).await?;
    session.close();
    let mut database = target_system::connect(endpoints, plan).await?;
    for column in columns {
        database.make_optional(&plan.target_of(table)?, &column).await?;
    }
    database.close();
    Ok(())
}
