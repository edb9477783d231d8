//! Creates and alters the targets of a replication. Every step can be repeated, because it starts from the target as it is.
//!
//! Invariant: only an object that the job has [retired](Replication::retired) is dropped, renamed or loses a foreign key, apart from an
//! empty table that Weir has created. Only a target that the job may prune is emptied, and only before a copy.

use weir_connector_kinds::replication::{
    EXISTING_ROWS, ExistingRows, ReplicatedTable, Replication, RetiredObject, SchemaChangeBehavior, TargetKind,
};
use weir_database_client::Session;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::evolution::Evolution;
use super::obstacles::Obstacles;
use super::target_system::{self, TargetSystem};
use super::{discovery, source};

/// A migration that holds the lock of a source table must not delay the plans of the others for longer.
const SOURCE_LOCK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// The outcome of [`prepare_targets`].
#[derive(Debug, Default)]
pub struct Preparation {
    /// The tables that cannot be read, or whose targets cannot be prepared.
    pub obstacles: Obstacles,
    /// Describes the new columns that have lost their types.
    pub warnings: Vec<String>,
}

/// Gives the target all tables and columns of `plan`, which follows `old`. The objects that the plan writes again are removed
/// from its retired ones, and the other targets with rows become its prefilled ones.
///
/// # Errors
/// `INVALID_ARGUMENT` if a target would be replicated itself, or the error of a connection.
pub async fn prepare_targets(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &mut Replication,
    old: Option<&Replication>,
) -> Result<Preparation> {
    let (running, parked) = old.map(|old| (old.tables.as_slice(), old.parked.as_slice())).unwrap_or_default();
    let is_prepared = |table: &ReplicatedTable| {
        namesake(running, table).is_some_and(|old| {
            old.columns == table.columns && (old.user_types == table.user_types || old.omitted.is_none())
        })
    };
    let tables: Vec<_> = plan.tables.iter().filter(|table| !is_prepared(table)).cloned().collect();
    let names: Vec<String> = tables.iter().map(|table| plan.target_of(table)).collect::<Result<_>>()?;
    let mut preparation = Preparation::default();
    if plan.discovery.target == TargetKind::Topics {
        plan.retired.clear();
        return crate::kafka::topics::create(target, &names).await.map(|()| preparation);
    }
    let mut database = target_system::connect((source, target), plan).await?;
    let mut source = discovery::connect(source).await?;
    source.limit_lock_waits(SOURCE_LOCK_TIMEOUT).await?;
    database.check_outside_source(&mut source, plan, &names).await?;
    for (table, name) in tables.iter().zip(names) {
        let written = namesake(running, table).or_else(|| namesake(parked, table));
        let prepared = async {
            source::check_readable(&mut source, table).await?;
            let is_new = namesake(running, table).is_none();
            if namesake(parked, table).is_some() && plan.behavior != SchemaChangeBehavior::Ignore {
                // The source may have dropped a NOT NULL that the target has inherited.
                for column in source::nullable_columns(&mut source, table).await? {
                    database.make_optional(&name, &column).await?;
                }
            }
            prepare_target(database.as_mut(), plan, (table, &name), written, is_new).await.map_err(|error| Error {
                message: format!("could not prepare the target {name}: {}", error.message),
                ..error
            })
        };
        if let Err(error) = prepared.await {
            preparation.obstacles.add(table.qualified_name(), error)?;
        }
    }
    plan.prefilled.retain(|name| plan.tables.iter().any(|table| table.qualified_name() == *name));
    for old in running.iter().chain(parked) {
        if namesake(&plan.parked, old).is_none()
            && let Err(error) = retire(&mut source, database.as_mut(), plan, old).await
        {
            preparation.obstacles.add(old.qualified_name(), error)?;
        }
    }
    preparation.warnings = database.take_warnings();
    source.close();
    database.close();
    Ok(preparation)
}

fn namesake<'t>(tables: &'t [ReplicatedTable], table: &ReplicatedTable) -> Option<&'t ReplicatedTable> {
    tables.iter().find(|other| other.name == table.name && other.schema == table.schema)
}

/// Returns the tables that `evolution` continues although their targets need a copy. It must precede [`prepare_targets`].
///
/// # Errors
/// The error of a connection.
pub async fn unfit_targets(
    endpoints: (&ConnectorSpec, &ConnectorSpec),
    current: &Replication,
    evolution: &Evolution,
) -> Result<Vec<String>> {
    let mut unfit = Vec::new();
    if evolution.continued.is_empty() {
        return Ok(unfit);
    }
    let mut database = target_system::connect(endpoints, current).await?;
    let mut source = discovery::connect(endpoints.0).await?;
    source.limit_lock_waits(SOURCE_LOCK_TIMEOUT).await?;
    for new in evolution.next.tables.iter().filter(|table| evolution.continued.contains(&table.qualified_name())) {
        let Some(old) = namesake(&current.tables, new) else { continue };
        let is_fit = async {
            let target = current.target_of(new)?;
            // An attempt that has failed may have replaced a dropped target with an empty one.
            let has_lost_rows = !database.has_any_row(&target).await? && source::has_rows(&mut source, new).await?;
            Ok::<_, Error>(!has_lost_rows && database.can_continue(&target, old, new).await?)
        };
        match is_fit.await {
            Ok(true) => {}
            Err(error) if error.code.is_retryable() => return Err(error),
            Ok(false) | Err(_) => unfit.push(new.qualified_name()),
        }
    }
    source.close();
    database.close();
    Ok(unfit)
}

/// `written` is the table as the job has last written it.
async fn prepare_target(
    database: &mut dyn TargetSystem,
    plan: &mut Replication,
    (table, name): (&ReplicatedTable, &str),
    written: Option<&ReplicatedTable>,
    is_new: bool,
) -> Result<()> {
    for retired in plan.retired.extract_if(.., |retired| retired.is_renamed_in(table)).collect::<Vec<_>>() {
        if !database.follow_rename(&retired, table, name).await? {
            // A table whose key has changed too is set aside under its new name.
            let has_moved = database.identity(&retired.target, None).await?.is_none();
            let target = if has_moved { name.to_owned() } else { retired.target };
            plan.retired.push(RetiredObject { target, column: retired.column, droppable: None, renamed: None });
        }
    }
    // A column that was renamed only in letter case keeps its column in the target.
    let is_written = |column: &String| table.columns.iter().any(|it| it.name.eq_ignore_ascii_case(column));
    let is_returning =
        |retired: &mut RetiredObject| retired.target == name && retired.column.as_ref().is_none_or(is_written);
    let returning: Vec<_> = plan.retired.extract_if(.., is_returning).collect();
    if let Some(written) = written {
        database.release_user_types(name, written, table).await?;
    }
    database.prepare(table, name, written, &returning).await?;
    database.add_labels(name, table).await?;
    if table.key.is_empty() {
        // The old rows lack the values of a new column, so the copy would add its rows to them.
        let has_gained_column =
            written.is_some_and(|old| table.columns.iter().any(|it| old.column(&it.name).is_none()));
        if is_new
            && (has_gained_column || !returning.is_empty())
            && (plan.existing_rows == ExistingRows::Delete || database.owns(table, name).await?)
        {
            database.delete_rows(name).await?;
        }
        database.index_rows(table, name).await?;
    }
    if is_new && database.adopt(table, name).await? {
        plan.prefilled.push(table.qualified_name());
    }
    Ok(())
}

/// Returns whether the job must delete the rows that its prefilled targets have and its source lacks. A resync may have to
/// copy all tables together, so this needs the ownership of all targets.
///
/// # Errors
/// The error of the target.
pub async fn must_prune(endpoints: (&ConnectorSpec, &ConnectorSpec), plan: &Replication) -> Result<bool> {
    if plan.prefilled.is_empty() || plan.existing_rows != ExistingRows::Auto {
        return Ok(!plan.prefilled.is_empty() && plan.existing_rows == ExistingRows::Delete);
    }
    let mut database = target_system::connect(endpoints, plan).await?;
    let mut owns_all = true;
    for table in &plan.tables {
        owns_all = owns_all && database.owns(table, &plan.target_of(table)?).await?;
    }
    database.close();
    Ok(owns_all)
}

/// Reports the targets that may have rows which the source lacks.
///
/// # Errors
/// `FAILED_PRECONDITION`, which names their tables.
pub fn check_not_prefilled(plan: &Replication) -> Result<()> {
    if plan.prefilled.is_empty() || plan.existing_rows == ExistingRows::Keep {
        return Ok(());
    }
    let names = discovery::listed(&plan.prefilled);
    let message = format!("targets had rows when their copy began, and keep those that the source lacks: {names}");
    Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
        "`weir resync JOB --prune` deletes such rows. If other programs write these targets, update the job with \
         '{EXISTING_ROWS}' = 'keep'."
    )))
}

/// Prepares the objects that `old` writes and `plan` does not, and records which of them may be dropped.
async fn retire(
    source: &mut Session,
    database: &mut dyn TargetSystem,
    plan: &mut Replication,
    old: &ReplicatedTable,
) -> Result<()> {
    let drops = plan.behavior.drops();
    let target = plan.target_of(old)?;
    if plan.retired.iter().all(|retired| retired.target != target) {
        return Ok(());
    }
    let written: Vec<String> =
        plan.tables.iter().chain(&plan.parked).map(|it| plan.target_of(it)).collect::<Result<_>>()?;
    for retired in plan.retired.iter_mut().filter(|retired| retired.target == target) {
        let is_lost = match &retired.column {
            Some(column) if old.column(column).is_none() => continue,
            Some(column) => database.make_optional(&target, column).await.map(|()| true)?,
            None => source::is_replaced(source, old).await?,
        };
        if !is_lost || retired.renamed.is_some() {
            continue;
        }
        database.detach(retired, &written).await?;
        if drops {
            retired.droppable = database.identity(&target, retired.column.as_deref()).await?;
        }
    }
    Ok(())
}

/// Drops the retired objects of a plan whose behaviour demands it. No running version may write them.
///
/// # Errors
/// The error of the target.
pub async fn drop_retired(endpoints: (&ConnectorSpec, &ConnectorSpec), plan: &Replication) -> Result<()> {
    if plan.retired.iter().all(|retired| retired.droppable.is_none()) {
        return Ok(());
    }
    let mut database = target_system::connect(endpoints, plan).await?;
    for retired in &plan.retired {
        database.drop_retired(retired).await?;
    }
    database.close();
    Ok(())
}
