//! Decides how to write targets that have the triggers and foreign keys of their source, as after `pg_dump --schema-only`.
//!
//! These rules have been applied in the source already. In a target, they would repeat rows, delete some that have moved, and
//! reject the tables' changes unless all of them are committed together.

use std::collections::BTreeSet;

use weir_connector_kinds::jdbc::{FOREIGN_KEYS, IGNORE_FOREIGN_KEYS, SKIP_TRIGGERS, TRIGGERS, ignores_foreign_keys};
use weir_connector_kinds::replication::{ExistingRows, ReplicatedTable, Replication, TargetKind, source_dialect};
use weir_database_client::{Dialect, Session, TableName};
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::ConnectorSpec;
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE};
use weir_types::{Code, Error, Result};

use super::target_rules::{HIDING_TABLES, hides_rows};
use super::{Obstacles, discovery, parked_targets};
use crate::jdbc::parked_changes::ParkedChanges;

/// Lists the schema, the table and the name of each trigger that fires in an ordinary session but not in a replica's.
const POSTGRES_TRIGGERS: &str = "
    SELECT nspname, relname, tgname FROM pg_trigger
    JOIN pg_class c ON c.oid = coalesce(pg_partition_root(tgrelid), tgrelid) JOIN pg_namespace n ON n.oid = relnamespace
    WHERE NOT tgisinternal AND tgenabled = 'O'";
const MYSQL_TRIGGERS: &str =
    "SELECT EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME FROM information_schema.TRIGGERS";
/// Lists the foreign keys in the same way.
const POSTGRES_FOREIGN_KEYS: &str = "
    SELECT nspname, relname, conname FROM pg_constraint
    JOIN pg_class c ON c.oid = coalesce(pg_partition_root(conrelid), conrelid) JOIN pg_namespace n ON n.oid = relnamespace
    WHERE contype = 'f'";
const MYSQL_FOREIGN_KEYS: &str = "
    SELECT TABLE_SCHEMA, TABLE_NAME, CONSTRAINT_NAME FROM information_schema.KEY_COLUMN_USAGE
    WHERE REFERENCED_TABLE_NAME IS NOT NULL";

/// A trigger or a foreign key of the target of a table.
struct Rule<'a> {
    table: &'a ReplicatedTable,
    name: String,
}

/// The way in which the targets are written.
#[derive(Debug, Default)]
pub struct ReplicaOptions {
    /// The options that the targets need besides those of the statement.
    pub options: Vec<(&'static str, &'static str)>,
    /// Whether the commits [park](crate::jdbc::parking) the changes that a target with a key rejects.
    pub parks: bool,
    /// The targets that have parked changes. They must be written exactly once, because only a commit applies those.
    pub parked: Vec<String>,
    /// Describes the rules that stay in force although the statement has not asked for that.
    pub warnings: Vec<String>,
}

/// Examines the rules of the targets. A job that `commits_together` already continues to
/// do so if it can.
///
/// # Errors
/// `PERMISSION_DENIED` or `FAILED_PRECONDITION` if a rule must be skipped but cannot, or the error of a database.
pub async fn replica_options(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
    commits_together: bool,
) -> Result<ReplicaOptions> {
    let TargetKind::Database(dialect) = plan.discovery.target else { return Ok(ReplicaOptions::default()) };
    let is_chosen = |option: &str| plan.target_keys.iter().any(|key| key == option);
    let (option, queries) = match dialect {
        Dialect::Postgres => ((TRIGGERS, SKIP_TRIGGERS), [POSTGRES_TRIGGERS, POSTGRES_FOREIGN_KEYS]),
        Dialect::MySql => ((FOREIGN_KEYS, IGNORE_FOREIGN_KEYS), [MYSQL_TRIGGERS, MYSQL_FOREIGN_KEYS]),
    };
    let mut session = crate::jdbc::connect(target).await?;
    let triggers = rules(&mut session, plan, queries[0]).await?;
    let foreign_keys = rules(&mut session, plan, queries[1]).await?;
    let may_be_inherited = source_dialect(source)?.0 == dialect && !is_chosen(TRIGGERS) && !triggers.is_empty();
    let inherited = if may_be_inherited { inherited(source, queries[0], &triggers).await? } else { None };
    // A table without a key cannot take part in a common commit.
    let keyless = foreign_keys.iter().find(|rule| rule.table.key.is_empty());
    // PostgreSQL would also skip the triggers that the owner of the target has added.
    let is_harmless = !commits_together && (dialect == Dialect::MySql || triggers.is_empty());
    let is_wanted = inherited.is_some() || keyless.is_some() || (is_harmless && !foreign_keys.is_empty());
    let is_added = is_wanted && !is_chosen(option.0) && may_be_replica(&mut session).await?;
    let parked = parked_targets::find(&mut session, plan).await?;
    session.close();

    let is_replica = is_added || ignores_foreign_keys(target);
    if let Some(trigger) = inherited.filter(|_| !is_replica || dialect == Dialect::MySql) {
        return Err(would_fire(dialect, trigger));
    }
    if let Some(Rule { table, .. }) = keyless.filter(|_| !is_replica) {
        let message = format!("the target of table {} has a foreign key, but no key", table.qualified_name());
        return Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
            "Drop its foreign keys while it is replicated, or omit '{}'. In PostgreSQL, also GRANT SET ON PARAMETER \
             session_replication_role to the target's user.",
            option.0
        )));
    }
    let is_independent = is_replica && !is_chosen(DELIVERY_GUARANTEE) && (keyless.is_some() || !commits_together);
    let guarantee = is_independent.then_some((DELIVERY_GUARANTEE, AT_LEAST_ONCE));
    // Exactly-once targets promise one state of all tables, and the parked changes of several sources would be mixed.
    let can_park = dialect == Dialect::Postgres
        && !is_chosen(DELIVERY_GUARANTEE)
        && plan.existing_rows != ExistingRows::Keep
        && target.error_mode() == ErrorMode::Fail;
    if let Some((table, _)) = parked.iter().find(|(table, _)| !can_park || table.key.is_empty()) {
        return Err(would_ignore_parked(table, &dialect.parse_table(&plan.target_of(table)?)?));
    }
    let parks = can_park && !(parked.is_empty() && (is_replica || foreign_keys.is_empty()));
    let parked = parked.iter().map(|(table, _)| plan.target_of(table)).collect::<Result<_>>()?;
    let mut warnings = Vec::new();
    if is_wanted && !is_chosen(option.0) && !is_added && !parks {
        warnings.push(
            "one change that a constraint rejects will stop all targets with foreign keys; to avoid that, GRANT SET ON PARAMETER \
             session_replication_role to the target's user before the job is submitted"
                .to_owned(),
        );
    }
    Ok(ReplicaOptions {
        options: is_added.then_some(option).into_iter().chain(guarantee).collect(),
        parks,
        parked,
        warnings,
    })
}

fn would_ignore_parked(table: &ReplicatedTable, target: &TableName) -> Error {
    let message = format!("table {} has parked changes, which this job would not apply", table.qualified_name());
    Error::new(Code::FailedPrecondition, message).with_hint(format!(
        "Keep the former options until the table has returned. To copy it again instead, cancel the former job, run \
         DROP TABLE {} in the target, and submit this job without a snapshot.",
        ParkedChanges::table_of(target)
    ))
}

/// The harmful rules that the targets have received since their job was planned.
#[derive(Debug, Default)]
pub struct AddedRules {
    /// Describes a trigger that the source has too.
    pub repeated_trigger: Option<Error>,
    /// The tables whose targets may have missed deletes because of row-level security.
    pub hiding: Obstacles,
}

/// Examines the rules of a running job's targets.
///
/// # Errors
/// The error of a database.
pub async fn added_rules((source, target): (&ConnectorSpec, &ConnectorSpec), plan: &Replication) -> Result<AddedRules> {
    let mut added = AddedRules::default();
    let TargetKind::Database(dialect) = plan.discovery.target else { return Ok(added) };
    let may_repeat = source_dialect(source)?.0 == dialect && target.text(TRIGGERS).is_none();
    if !may_repeat && dialect == Dialect::MySql {
        return Ok(added);
    }
    let query = if dialect == Dialect::Postgres { POSTGRES_TRIGGERS } else { MYSQL_TRIGGERS };
    let mut session = crate::jdbc::connect(target).await?;
    let triggers = if may_repeat { rules(&mut session, plan, query).await? } else { Vec::new() };
    if dialect == Dialect::Postgres {
        for Rule { table, name: user } in rules(&mut session, plan, HIDING_TABLES).await? {
            if !plan.parked.contains(table) {
                added.hiding.0.insert(table.qualified_name(), hides_rows(&plan.target_of(table)?, &user));
            }
        }
    }
    session.close();
    if !triggers.is_empty()
        && let Some(Rule { table, name }) = inherited(source, query, &triggers).await?
    {
        let message = format!("the trigger {name} of table {} fires again in the target", table.qualified_name());
        added.repeated_trigger = Some(Error::new(Code::FailedPrecondition, message).with_hint(format!(
            "Disable or drop it in the target, and run `weir resync JOB --prune`. To keep it, update the job with the \
             target's option '{TRIGGERS}'."
        )));
    }
    Ok(added)
}

/// Returns those rules in the result of `query` that belong to the targets of `plan`. The parked tables count too, because their
/// foreign keys still affect the others.
async fn rules<'a>(target: &mut Session, plan: &'a Replication, query: &str) -> Result<Vec<Rule<'a>>> {
    let rows = target.text_rows(query).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let dialect = target.dialect();
    let current = if dialect == Dialect::Postgres { "SELECT current_schema()" } else { "SELECT DATABASE()" };
    let default_schema = target.strings(current).await?.concat();
    let mut rules = Vec::new();
    for table in plan.tables.iter().chain(&plan.parked) {
        let copy = dialect.parse_table(&plan.target_of(table)?)?;
        let place = [copy.schema.unwrap_or_else(|| default_schema.clone()), copy.name];
        let names = rows.iter().filter_map(|row| row.strip_prefix(&place[..])?.first());
        rules.extend(names.map(|name| Rule { table, name: name.clone() }));
    }
    Ok(rules)
}

/// Returns a trigger that the source table has under the same name.
async fn inherited<'t, 'a>(
    source: &ConnectorSpec,
    query: &str,
    triggers: &'t [Rule<'a>],
) -> Result<Option<&'t Rule<'a>>> {
    let mut session = discovery::connect(source).await?;
    let mut in_source: BTreeSet<_> = session.text_rows(query).await?.into_iter().collect();
    let row_of = |Rule { table, name }: &Rule<'_>| vec![table.schema.clone(), table.name.clone(), name.clone()];
    // MySQL's catalog hides triggers from a user who may only read, but a request for one that exists is denied.
    let is_mysql = session.dialect() == Dialect::MySql;
    for trigger in triggers.iter().filter(|_| is_mysql) {
        let name = Dialect::MySql.quote_table(&TableName::new(&trigger.table.schema, &trigger.name));
        match session.text_rows(&format!("SHOW CREATE TRIGGER {name}")).await {
            Err(error) if error.code == Code::PermissionDenied => _ = in_source.insert(row_of(trigger)),
            Err(error) if error.code.is_retryable() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    session.close();
    Ok(triggers.iter().find(|trigger| in_source.contains(&row_of(trigger))))
}

async fn may_be_replica(target: &mut Session) -> Result<bool> {
    if target.dialect() == Dialect::MySql {
        return Ok(true);
    }
    match target.execute("SET LOCAL session_replication_role = replica").await {
        Err(error) if error.code == Code::PermissionDenied => Ok(false),
        permitted => permitted.map(|()| true),
    }
}

fn would_fire(dialect: Dialect, Rule { table, name }: &Rule<'_>) -> Error {
    let (code, remedy) = match dialect {
        Dialect::Postgres => (
            Code::PermissionDenied,
            "Disable the target's triggers, or GRANT SET ON PARAMETER session_replication_role to its user.",
        ),
        Dialect::MySql => (
            Code::FailedPrecondition,
            "Drop the target's triggers until the cutover, or use mysqldump --skip-triggers.",
        ),
    };
    Error::new(code, format!("the trigger {name} of table {} would fire again in the target", table.qualified_name()))
        .with_hint(format!("{remedy} To let them fire, give the target '{TRIGGERS}' = 'fire'."))
}
