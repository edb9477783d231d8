//! Gives the targets of a replication the indexes and sequences of its source, so that an application can move to them.
//!
//! Every step starts from the target as it is, so a cutover can be repeated. Nothing is dropped, and no sequence goes back.

mod collations;
mod generated_columns;
mod indexes;
mod sequences;

use std::time::Duration;

use weir_connector_kinds::replication::{ReplicatedTable, Replication, TargetKind};
use weir_database_client::{Dialect, Session, TableDescription, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::collations::Equalities;
use super::evolution::{Constraints, evolve};
use super::{discovery, parked_targets};

/// A long query in the target must not make all others queue behind a statement.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The choices of the user.
#[derive(Clone, Copy, Debug)]
pub struct CutoverOptions {
    /// Whether the statements are only returned.
    pub is_plan_only: bool,
    /// Whether the target may accept or reject other rows than a constraint of the source does.
    pub allows_differences: bool,
}

/// The change of one index or sequence.
#[derive(Debug)]
pub struct CutoverStep {
    /// The kind and the name of the object in the source.
    pub object: String,
    /// The statements for the target. There are none if the object cannot be copied.
    pub statements: Vec<String>,
    /// The reason why the object is not copied. It is `UNSUPPORTED` if the target cannot have it.
    pub error: Option<Error>,
    /// The ways in which the copy behaves differently.
    pub warnings: Vec<String>,
}

/// A table of the source, with its target as it is now.
struct TablePair<'a> {
    table: &'a ReplicatedTable,
    source: TableDescription,
    target: TableDescription,
}

struct Cutover<'a> {
    plan: &'a Replication,
    source: Session,
    target: Session,
    options: CutoverOptions,
    /// The rules of the source and of the target.
    equalities: [Equalities; 2],
    steps: Vec<CutoverStep>,
}

/// Copies the indexes and sequences that the targets of `plan` lack, and returns a step for each. A step that fails does not
/// prevent the others.
///
/// # Errors
/// `FAILED_PRECONDITION` if the targets are topics or are parked, or the error of a connection.
pub async fn cut_over(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &Replication,
    options: CutoverOptions,
) -> Result<Vec<CutoverStep>> {
    check_targets(plan)?;
    let mut source = discovery::connect(source).await?;
    let mut target = crate::jdbc::connect(target).await?;
    target.limit_lock_waits(LOCK_TIMEOUT).await?;
    check_none_parked(parked_targets::find(&mut target, plan).await?.into_iter().map(|(table, _)| table))?;
    let mut pairs = Vec::new();
    for table in &plan.tables {
        let name = target.dialect().parse_table(&plan.target_of(table)?)?;
        let described = source.describe(&TableName::new(&table.schema, &table.name)).await?;
        pairs.push(TablePair { table, source: described, target: target.describe(&name).await? });
    }
    let equalities = [Equalities::of(&mut source).await?, Equalities::of(&mut target).await?];
    let mut cutover = Cutover { plan, source, target, options, equalities, steps: Vec::new() };
    // MySQL can only number a column that has an index.
    for pair in &mut pairs {
        cutover.copy_collations(pair).await?;
        cutover.copy_generated_columns(pair).await?;
        cutover.copy_indexes(pair).await?;
    }
    cutover.copy_sequences(&pairs).await?;
    cutover.source.close();
    cutover.target.close();
    Ok(cutover.steps)
}

fn check_targets(plan: &Replication) -> Result<()> {
    if !matches!(plan.discovery.target, TargetKind::Database(_)) {
        return Err(Error::new(Code::FailedPrecondition, "topics and Iceberg tables have no indexes and no sequences"));
    }
    check_none_parked(&plan.parked)
}

fn check_none_parked<'a>(parked: impl IntoIterator<Item = &'a ReplicatedTable>) -> Result<()> {
    let names: Vec<_> = parked.into_iter().map(ReplicatedTable::qualified_name).collect();
    if !names.is_empty() {
        let message = format!("the targets of these parked tables are outdated: {}", discovery::listed(&names));
        return Err(Error::new(Code::FailedPrecondition, message).with_hint("`weir job show JOB` has the reasons."));
    }
    Ok(())
}

/// Rejects a source that has tables or columns which the job does not replicate yet.
///
/// # Errors
/// `FAILED_PRECONDITION`, which names the tables, or the error of a connection.
pub async fn check_plan_is_current(source: &ConnectorSpec, plan: &Replication) -> Result<()> {
    check_targets(plan)?;
    let found = Box::pin(discovery::discover(source, &plan.discovery, &plan.tables)).await?;
    found.check_keys()?;
    let evolution = evolve(plan, &found.tables, &Constraints::default())?;
    let missing = evolution.withheld.0.into_keys().collect();
    let names = [evolution.added, evolution.changed, evolution.continued, missing].concat();
    if names.is_empty() {
        Ok(())
    } else {
        Err(incomplete_targets("the job has not applied the changes of these tables", &names))
    }
}

/// Returns the error of a cutover whose targets are not ready.
pub fn incomplete_targets(reason: &str, tables: &[String]) -> Error {
    Error::new(Code::FailedPrecondition, format!("{reason}: {}", discovery::listed(tables)))
        .with_hint("Stop the application's writes, and repeat the command. `weir resync JOB --check` lists the rows.")
}

impl Cutover<'_> {
    fn is_between_postgres(&self) -> bool {
        [&self.source, &self.target].iter().all(|session| session.dialect() == Dialect::Postgres)
    }

    /// Runs and records a step, unless it has nothing to do.
    async fn run(&mut self, object: String, statements: Result<Vec<String>>, warnings: Vec<String>) -> Result<()> {
        let (statements, mut error) = match statements {
            Ok(statements) if statements.is_empty() => return Ok(()),
            Ok(statements) => (statements, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        if !self.options.is_plan_only && error.is_none() {
            error = self.execute(&statements).await.err();
        }
        if let Some(lost) = error.as_ref().filter(|error| error.code == Code::Unavailable) {
            return Err(Error { message: format!("{object}: {}", lost.message), ..lost.clone() });
        }
        self.steps.push(CutoverStep { object, statements, warnings, error: error.map(Error::without_record_data) });
        Ok(())
    }

    async fn execute(&mut self, statements: &[String]) -> Result<()> {
        if self.target.dialect() == Dialect::Postgres {
            // One request is one transaction.
            return self.target.execute(&statements.join("; ")).await;
        }
        for statement in statements {
            self.target.execute(statement).await?;
        }
        Ok(())
    }
}

fn unsupported(reason: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, reason)
}

fn malformed_catalog() -> Error {
    Error::invalid("the database's catalog has an unexpected form")
}
