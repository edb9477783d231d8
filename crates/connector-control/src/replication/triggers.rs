//! Detects the triggers that a PostgreSQL target has inherited from its source, as through `pg_dump --schema-only`. They have
//! fired in the source already, so they would change or repeat its rows.

use weir_connector_kinds::jdbc::{SKIP_TRIGGERS, TRIGGERS};
use weir_connector_kinds::replication::{Replication, TargetKind, source_dialect};
use weir_database_client::{Dialect, Session, foreign_keys};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::discovery;

/// Lists the schema, the table and the name of each trigger that fires in an ordinary session but not in a replica's.
const ORDINARY_TRIGGERS: &str = "
    SELECT nspname, relname, tgname FROM pg_trigger
    JOIN pg_class c ON c.oid = coalesce(pg_partition_root(tgrelid), tgrelid) JOIN pg_namespace n ON n.oid = relnamespace
    WHERE NOT tgisinternal AND tgenabled = 'O'";

/// Returns whether the job must skip the triggers of its targets. It never must if its statement has decided that.
///
/// # Errors
/// `PERMISSION_DENIED` if the target's user may not skip them, or the error of a database.
pub async fn must_skip_triggers(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
) -> Result<bool> {
    if source_dialect(source)?.0 != Dialect::Postgres
        || plan.discovery.target != TargetKind::Database(Dialect::Postgres)
        || plan.target_keys.iter().any(|key| key == TRIGGERS)
    {
        return Ok(false);
    }
    let mut session = crate::jdbc::connect(target).await?;
    let Some((trigger, table)) = inherited_trigger(source, &mut session, plan).await? else { return Ok(false) };
    match session.execute("SET LOCAL session_replication_role = replica").await {
        Err(error) if error.code == Code::PermissionDenied => {
            let message = format!("the trigger {trigger} of table {table} would fire again in the target");
            Err(Error::new(Code::PermissionDenied, message).with_hint(format!(
                "Disable the target's triggers, or GRANT SET ON PARAMETER session_replication_role to its user. To let them \
                 fire, give the target '{TRIGGERS}' = 'fire'."
            )))
        }
        permitted => permitted.map(|()| true),
    }
}

/// Returns whether the job must write at least once and as a replica, whose foreign keys PostgreSQL does not check. Targets
/// that reference each other are otherwise committed together, which a table without a key cannot take part in.
///
/// # Errors
/// `FAILED_PRECONDITION` if that is necessary but impossible, or the error of the target.
pub async fn must_ignore_foreign_keys(target: &ConnectorSpec, plan: &Replication) -> Result<bool> {
    if plan.tables.iter().all(|table| !table.key.is_empty()) {
        return Ok(false);
    }
    let mut session = crate::jdbc::connect(target).await?;
    for table in plan.tables.iter().filter(|table| table.key.is_empty()) {
        let name = session.dialect().parse_table(&plan.target_of(table)?)?;
        let name = session.describe(&name).await?.name;
        if foreign_keys(&mut session, &name).await?.is_empty() {
            continue;
        }
        let can_skip = session.dialect() == Dialect::Postgres
            && target.text(TRIGGERS).is_none_or(|choice| choice == SKIP_TRIGGERS)
            && session.execute("SET LOCAL session_replication_role = replica").await.is_ok();
        let error = Error::new(Code::FailedPrecondition, format!("the target {name} has a foreign key, but no key"));
        return can_skip.then_some(true).ok_or(error.with_hint(format!(
            "Drop its foreign keys while it is replicated. In PostgreSQL, you can instead GRANT SET ON PARAMETER \
             session_replication_role to the target's user, and omit '{TRIGGERS}'."
        )));
    }
    session.close();
    Ok(false)
}

/// Returns a trigger that a table and its target both have, and the qualified name of that table.
async fn inherited_trigger(
    source: &ConnectorSpec,
    target: &mut Session,
    plan: &Replication,
) -> Result<Option<(String, String)>> {
    let in_target = target.text_rows(ORDINARY_TRIGGERS).await?;
    if in_target.is_empty() {
        return Ok(None);
    }
    for row in discovery::connect(source).await?.text_rows(ORDINARY_TRIGGERS).await? {
        let [schema, name, trigger] = row.as_slice() else { continue };
        let Some(table) = plan.tables.iter().find(|table| table.schema == *schema && table.name == *name) else {
            continue;
        };
        let copy = Dialect::Postgres.parse_table(&plan.target_of(table)?)?;
        let is_inherited = |other: &Vec<String>| {
            matches!(other.as_slice(), [schema, name, other_trigger]
                if other_trigger == trigger && *name == copy.name && copy.schema.as_ref().is_none_or(|own| own == schema))
        };
        if in_target.iter().any(is_inherited) {
            return Ok(Some((trigger.clone(), table.qualified_name())));
        }
    }
    Ok(None)
}
