//! Commits and aborts [staged](super::staging) output. A snapshot's changes to one database become visible in one transaction.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use tracing::warn;
use weir_connector_kinds::jdbc::{LOCK_TIMEOUT, TABLE_NAME};
use weir_coordination::metadata::JobRecord;
use weir_database_client::{ColumnDescription, Dialect, Session, TableName};
use weir_types::dead_letters::ErrorMode;
use weir_types::ids::{Attempt, SubtaskIndex};
use weir_types::job::{JobChange, JobState};
use weir_types::output::{CommittedSink, Settlement, Writers};
use weir_types::spelling::plural;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, PreparedTransaction};
use weir_types::{Code, Error, Result};

use super::apply::apply;
use super::parked_changes::ParkedChanges;
use super::parking::{self, Parking};
use super::rejected_rows::{RejectedRows, successors};
use super::restored_ranges::{addressed_to, check_stranded};
use super::staged_changes::StagedChanges;
use super::staging::{DISCARDED, OWN_COLUMNS, PREFIX, StagedRange, explain_denial, family, parse_number};
use super::{Jdbc, connect, login};
use crate::{OutputCommitter, check_lost};

/// The time limit of one statement. It is long because a commit may move the whole output of a batch job.
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_hours(1);
/// How long a trial commit waits for a lock before it starts again. The database does not notice that a waiting session has
/// been dropped, so the locks of a cancelled trial delay the old version for this long.
const TRIAL_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

#[async_trait]
impl OutputCommitter for Jdbc {
    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        // Parked changes are tried again only with the whole group.
        let committed = if transactions.is_empty() {
            Ok(())
        } else {
            self.commit_together(&[(sink, transactions.to_vec())], false).await
        };
        if parking::is_enabled(&sink.table)
            && job.output.ending == Some(JobChange::Finish)
            && job.state == JobState::Running
        {
            check_not_parked(sink).await?;
        }
        if let Some(writers) = &settlement.below
            && committed.as_ref().err().is_none_or(|error| error.code == Code::OutputLost)
        {
            let mut session = open(sink).await?;
            abort(&mut session, job, sink, writers).await?;
            if job.state.is_terminal() || job.output.ending.is_some() {
                release_rejected(&mut session, job, sink, &family(&job.id, &sink.uid)).await?;
            }
            session.close();
        }
        committed
    }

    async fn commit_restored(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        self.commit_together(&[(sink, transactions.to_vec())], true).await?;
        // The job that has staged the changes may have had no error mode, or may have been lost with its cluster.
        let ranges = Handles::decode(transactions).ranges;
        if let Some(range) = ranges.first().filter(|_| sink.table.error_mode() != ErrorMode::Fail) {
            let mut session = open(sink).await?;
            release_rejected(&mut session, job, sink, range.family()).await?;
            session.close();
        }
        Ok(())
    }

    fn commit_group(&self, sink: &CommittedSink) -> Option<String> {
        Some(login(&sink.table))
    }

    async fn commit_together(
        &self,
        sinks: &[(&CommittedSink, Vec<PreparedTransaction>)],
        is_restored: bool,
    ) -> Result<()> {
        let Some((first, _)) = sinks.first() else { return Ok(()) };
        let handles = Handles::decode(sinks.iter().flat_map(|(_, transactions)| transactions));
        let Handles { mut ranges, corrupt: mut lost, foreign: mut untraceable } = handles;
        let mut stranded = Ok(());
        let parking = parking_of(sinks, !is_restored)?;
        if !ranges.is_empty() || parking.as_ref().is_some_and(|parking| parking.retries) {
            let mut session = open(first).await?;
            if parking.is_some() && first.table.text(LOCK_TIMEOUT).is_some() {
                // A locked table is then parked, and stops no other.
                session.limit_lock_waits(Duration::from_millis(first.table.duration_ms(LOCK_TIMEOUT, 1)?)).await?;
            }
            if is_restored {
                let mut targets = Vec::new();
                for (sink, _) in sinks {
                    targets.push(session.describe_declared(&sink.table).await?);
                }
                // The other ranges are committed first, because the job may be allowed to start without these.
                stranded = check_stranded(&mut session, &ranges, &targets).await;
                ranges = ranges.iter().filter_map(|range| addressed_to(range, &targets)).collect();
            }
            let rejected_rows = rejected_rows(&mut session, sinks, is_restored.then_some(ranges.as_slice())).await?;
            let outcome = commit(&mut session, &ranges, &rejected_rows, parking.as_ref(), "COMMIT")
                .await
                .map_err(explain_denial)?;
            session.close();
            lost.extend(outcome.lost);
            untraceable.extend(outcome.untraceable);
        }
        if !is_restored {
            lost.extend(untraceable);
        }
        check_lost(first, lost).and(stranded)
    }

    async fn try_commit(&self, sinks: &[(&CommittedSink, Vec<PreparedTransaction>)]) -> Result<()> {
        let ranges = Handles::decode(sinks.iter().flat_map(|(_, transactions)| transactions)).ranges;
        let Some((first, _)) = sinks.first().filter(|_| !ranges.is_empty()) else { return Ok(()) };
        let parking = parking_of(sinks, false)?;
        let started = Instant::now();
        loop {
            let mut session = open(first).await?;
            let ending = match session.dialect() {
                Dialect::Postgres => "SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK",
                Dialect::MySql => "ROLLBACK",
            };
            session.limit_lock_waits(TRIAL_LOCK_TIMEOUT).await?;
            let rejected_rows = rejected_rows(&mut session, sinks, None).await?;
            match commit(&mut session, &ranges, &rejected_rows, parking.as_ref(), ending).await {
                Ok(_) => {
                    session.close();
                    return Ok(());
                }
                Err(error) if error.code == Code::Timeout && started.elapsed() < STATEMENT_TIMEOUT => {}
                // The hints advise on a commit that has been decided.
                Err(error) => return Err(explain_denial(Error { hint: None, ..error })),
            }
        }
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        let ranges = Handles::decode(transactions).ranges;
        if ranges.is_empty() {
            return None;
        }
        let mut session = connect(&sink.table).await.ok()?;
        let target = [session.describe_declared(&sink.table).await.ok()?];
        let columns = staged_columns(&mut session, &ranges).await.ok()?;
        session.close();
        let unknown = ranges
            .iter()
            .filter(|range| addressed_to(range, &target).is_none() || columns[&range.staging_table()].is_empty());
        let changes = unknown.fold(0_u64, |sum, range| sum.saturating_add(range.last - range.after));
        (changes > 0).then(|| {
            format!(
                "the commit of {} to {} cannot be confirmed, because their staging table is \
                 missing; this is normal if the old job has ended, but otherwise the rows are lost \
                 ('{IGNORE_LOST_OUTPUT}' suppresses this warning)",
                plural(changes, "staged change"),
                sink.place
            )
        })
    }

    async fn has_traces(&self, job: &JobRecord, sink: &CommittedSink) -> Result<bool> {
        let mut session = connect(&sink.table).await?;
        let tables = staging_tables(&mut session, job, sink).await?;
        session.close();
        Ok(!tables.is_empty())
    }

    fn records_all_commits(&self) -> bool {
        true
    }

    async fn close(&self, job: &JobRecord, sink: &CommittedSink, _is_abandoned: bool) {
        if let Err(error) = drop_staging_tables(job, sink).await {
            warn!(job = %job.id, prefix = family(&job.id, &sink.uid), %error, "could not drop the staging tables");
        }
    }
}

async fn open(sink: &CommittedSink) -> Result<Session> {
    let mut session = connect(&sink.table).await?;
    session.limit_statements(STATEMENT_TIMEOUT).await?;
    Ok(session)
}

/// Tries the parked changes of a job's sinks again, if their pause has ended.
pub(crate) async fn retry_parked(sinks: &[CommittedSink]) -> Result<()> {
    let sinks: Vec<_> = sinks.iter().map(|sink| (sink, Vec::new())).collect();
    Jdbc.commit_together(&sinks, false).await
}

/// Returns the parking of a commit, if its sinks park the changes that their targets reject.
fn parking_of(sinks: &[(&CommittedSink, Vec<PreparedTransaction>)], retries: bool) -> Result<Option<Parking>> {
    if !sinks.iter().all(|(sink, _)| parking::is_enabled(&sink.table)) {
        return Ok(None);
    }
    let targets = sinks.iter().map(|(sink, _)| parking::declared_target(&sink.table)).collect::<Result<_>>()?;
    Ok(Some(Parking { targets, retries }))
}

/// Delays the end of a bounded job, which has finished only when its targets have all rows.
async fn check_not_parked(sink: &CommittedSink) -> Result<()> {
    let mut session = open(sink).await?;
    let parked = ParkedChanges::of(&mut session, &parking::declared_target(&sink.table)?).await?;
    session.close();
    let Some(ParkedChanges { reason, .. }) = parked else { return Ok(()) };
    Err(Error::new(Code::FailedPrecondition, format!("the table is parked: {reason}"))
        .with_hint("The job finishes once you have removed the cause in the target."))
}

/// The handles of prepared transactions.
#[derive(Default)]
struct Handles {
    /// Ordered by staging table, writer and row, which is also the order in which commits take their locks.
    ranges: Vec<StagedRange>,
    /// Describes the damaged handles of this connector.
    corrupt: Vec<String>,
    /// Describes the handles that may belong to other connectors.
    foreign: Vec<String>,
}

impl Handles {
    fn decode<'a>(transactions: impl IntoIterator<Item = &'a PreparedTransaction>) -> Self {
        let mut handles = Self::default();
        for PreparedTransaction { barrier, handle } in transactions {
            let described = || format!("the transaction of barrier {}, whose handle cannot be read", barrier.0);
            match serde_json::from_str::<StagedRange>(handle) {
                Ok(range) if range.staging.starts_with(PREFIX) && range.after < range.last => {
                    handles.ranges.push(range)
                }
                _ if handle.contains(PREFIX) || handle.contains(r#""staging":"#) => handles.corrupt.push(described()),
                _ => handles.foreign.push(described()),
            }
        }
        handles.ranges.sort_by_cached_key(|range| (range.staging_table(), range.writer, range.after));
        handles.ranges.dedup();
        handles
    }
}

/// Describes the ranges that could not be committed.
#[derive(Default)]
struct CommitOutcome {
    /// Uncommitted ranges whose changes have been deleted.
    lost: Vec<String>,
    /// Ranges whose staging table or writer is unknown to the database.
    untraceable: Vec<String>,
}

/// Returns the columns that each staging table shares with its target. A missing table has none.
pub(super) async fn staged_columns(
    session: &mut Session,
    ranges: &[StagedRange],
) -> Result<BTreeMap<TableName, Vec<ColumnDescription>>> {
    let mut tables: BTreeMap<_, _> = ranges.iter().map(|range| (range.staging_table(), Vec::new())).collect();
    for (table, columns) in &mut tables {
        match session.describe(table).await {
            Ok(found) => columns.extend(found.columns.into_iter().skip(OWN_COLUMNS.len())),
            Err(error) if error.code == Code::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(tables)
}

/// Returns the target of a sink that has an error mode, unless it has been dropped.
async fn skipping_target(session: &mut Session, sink: &CommittedSink) -> Result<Option<TableName>> {
    if sink.table.error_mode() == ErrorMode::Fail {
        return Ok(None);
    }
    match session.describe_declared(&sink.table).await {
        Err(error) if error.code == Code::NotFound => Ok(None),
        description => Ok(Some(description?.name)),
    }
}

/// Leaves the rejected rows of a family of staging tables to the successors of `job`, and returns their table.
async fn release_rejected(
    session: &mut Session,
    job: &JobRecord,
    sink: &CommittedSink,
    family: &str,
) -> Result<Option<RejectedRows>> {
    let Some(target) = skipping_target(session, sink).await? else { return Ok(None) };
    let rejected = RejectedRows::locate(session, &target).await?;
    rejected.release(session, family, &successors(&job.graph.name, &sink.table)).await?;
    Ok(Some(rejected))
}

/// The error handling of a staging table's sink.
struct Skipping {
    rejected: RejectedRows,
    error_percent_max: u64,
}

/// Returns the error handling of each staging table whose sink has an error mode. The sinks of `restored` ranges
/// are found by their targets, because the script may have renamed them.
async fn rejected_rows(
    session: &mut Session,
    sinks: &[(&CommittedSink, Vec<PreparedTransaction>)],
    restored: Option<&[StagedRange]>,
) -> Result<BTreeMap<TableName, Skipping>> {
    let mut tables = BTreeMap::new();
    for (sink, transactions) in sinks {
        let Some(target) = skipping_target(session, sink).await? else { continue };
        let rejected = RejectedRows::open(session, &target).await?;
        let ranges = restored.map_or_else(|| Handles::decode(transactions).ranges, <[StagedRange]>::to_vec);
        for range in ranges.iter().filter(|range| range.target_table() == target) {
            let error_percent_max = sink.table.error_percent_max();
            tables.insert(range.staging_table(), Skipping { rejected: rejected.clone(), error_percent_max });
        }
    }
    Ok(tables)
}

/// Applies the ranges in a transaction, which the statement `ending` ends.
async fn commit(
    session: &mut Session,
    ranges: &[StagedRange],
    rejected_rows: &BTreeMap<TableName, Skipping>,
    parking: Option<&Parking>,
    ending: &str,
) -> Result<CommitOutcome> {
    let dialect = session.dialect();
    let columns = staged_columns(session, ranges).await?;
    let mut tables = Vec::<StagedChanges<'_>>::new();
    let mut outcome = CommitOutcome::default();
    session.execute("BEGIN").await?;
    for range in ranges {
        let StagedRange { writer, after, last, .. } = *range;
        let columns = &columns[&range.staging_table()];
        let staging = dialect.quote_table(&range.staging_table());
        let counter = format!("WHERE weir_writer = {writer} AND weir_row = 0");
        let rows = format!("FROM {staging} WHERE weir_writer = {writer} AND weir_row > {after} AND weir_row <= {last}");
        let described = format!("{} in {}", plural(last - after, "change"), range.staging);
        let committed = if columns.is_empty() {
            None
        } else {
            number(session, &format!("SELECT weir_state FROM {staging} {counter} FOR UPDATE")).await?
        };
        let Some(committed) = committed else {
            outcome.untraceable.push(described);
            continue;
        };
        if committed >= last {
            continue;
        }
        if number(session, &format!("SELECT COUNT(*) {rows}")).await? != Some(last - after) {
            outcome.lost.push(described);
            continue;
        }
        let skipping = rejected_rows.get(&range.staging_table());
        if range.last_claim > 0
            && let Some(Skipping { rejected, .. }) = skipping
        {
            rejected.delete_reported(session, range).await?;
        }
        let error_percent_max = skipping.map(|skipping| skipping.error_percent_max);
        match tables.last_mut() {
            Some(table) if table.ranges[0].staging_table() == range.staging_table() => table.ranges.push(range.clone()),
            _ => tables.push(StagedChanges { dialect, columns, ranges: vec![range.clone()], error_percent_max }),
        }
        session.execute(&format!("UPDATE {staging} SET weir_state = {last} {counter}")).await?;
    }
    if let Some(parking) = parking {
        parking.apply(session, &tables).await?;
    } else {
        for (change, error) in apply(session, &tables).await? {
            rejected_rows[&change.ranges[0].staging_table()].rejected.insert(session, &change, &error).await?;
        }
    }
    for table in &tables {
        session.execute(&format!("DELETE FROM {}", table.rows())).await?;
    }
    session.execute(ending).await.map_err(|error| explain_deferred(error, &tables))?;
    Ok(outcome)
}

/// Adds advice to the violation of a deferred constraint, which cannot be traced to one change.
fn explain_deferred(error: Error, tables: &[StagedChanges<'_>]) -> Error {
    if !matches!(error.code, Code::InvalidArgument | Code::AlreadyExists) {
        return error;
    }
    let tables: Vec<String> = tables.iter().map(StagedChanges::staging).collect();
    error.with_hint(format!(
        "The commit is retried until the database accepts it. To discard a change, set weir_state = {DISCARDED} in its \
         row of {}.",
        tables.join(" or ")
    ))
}

pub(super) async fn number(session: &mut Session, query: &str) -> Result<Option<u64>> {
    session.strings(query).await?.first().map(|text| parse_number(text)).transpose()
}

/// Deletes the changes of replaced writers. Such a writer may stage further changes, but no snapshot refers to them.
async fn abort(session: &mut Session, job: &JobRecord, sink: &CommittedSink, current: &Writers) -> Result<()> {
    for staging in staging_tables(session, job, sink).await? {
        let table = session.dialect().quote_table(&staging);
        for writer in session.strings(&format!("SELECT DISTINCT weir_writer FROM {table} WHERE weir_row > 0")).await? {
            let writer = parse_number(&writer)?;
            if Attempt((writer >> 32) as u32) < current.started((sink.chain, SubtaskIndex(writer as u32))) {
                let rejected = match skipping_target(session, sink).await? {
                    Some(target) => Some(RejectedRows::open(session, &target).await?),
                    None => None,
                };
                // The lock excludes a job that commits these changes because it was restored from a snapshot of this one.
                session.execute("BEGIN").await?;
                session
                    .execute(&format!("SELECT 1 FROM {table} WHERE weir_writer = {writer} AND weir_row = 0 FOR UPDATE"))
                    .await?;
                session.execute(&format!("DELETE FROM {table} WHERE weir_writer = {writer} AND weir_row > 0")).await?;
                if let Some(rejected) = rejected {
                    rejected.delete_aborted(session, &staging, writer).await?;
                }
                session.execute("COMMIT").await?;
            }
        }
    }
    Ok(())
}

async fn drop_staging_tables(job: &JobRecord, sink: &CommittedSink) -> Result<()> {
    let mut session = open(sink).await?;
    for table in staging_tables(&mut session, job, sink).await? {
        let table = session.dialect().quote_table(&table);
        session.execute(&format!("DROP TABLE IF EXISTS {table}")).await?;
    }
    if let Some(rejected) = release_rejected(&mut session, job, sink, &family(&job.id, &sink.uid)).await? {
        rejected.drop_if_empty(&mut session).await?;
    }
    session.close();
    Ok(())
}

/// Returns the names of a sink's staging tables, even if its target has been dropped.
async fn staging_tables(session: &mut Session, job: &JobRecord, sink: &CommittedSink) -> Result<Vec<TableName>> {
    let dialect = session.dialect();
    let schema = dialect.parse_table(sink.table.required(TABLE_NAME)?)?.schema;
    let schemas = match (&schema, dialect) {
        (Some(schema), _) => dialect.literal(schema),
        (None, Dialect::Postgres) => "ANY (current_schemas(false))".to_owned(),
        (None, Dialect::MySql) => "DATABASE()".to_owned(),
    };
    let family = family(&job.id, &sink.uid);
    let query = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = {schemas} AND table_name LIKE '{family}%'"
    );
    let names = session.strings(&query).await?;
    Ok(names.into_iter().map(|name| TableName { schema: schema.clone(), name }).collect())
}

#[cfg(test)]
mod tests {
    use weir_types::ids::BarrierId;

    use super::*;

    #[test]
    fn a_damaged_handle_is_not_taken_for_that_of_another_connector() {
        let valid = r#"{"staging":"weir_staging_1","target":"t","conflict":"fail","writer":1,"after":2,"last":3}"#;
        for (handle, expected) in [
            (valid, [1, 0, 0]),
            (&valid[..40], [0, 1, 0]),
            (&valid.replace(":3", ":1"), [0, 1, 0]),
            (&valid.replace("weir_", ""), [0, 1, 0]),
            (r#"{"topic":"staging"}"#, [0, 0, 1]),
        ] {
            let handles = Handles::decode([&PreparedTransaction { barrier: BarrierId(1), handle: handle.to_owned() }]);
            assert_eq!([handles.ranges.len(), handles.corrupt.len(), handles.foreign.len()], expected, "{handle}");
        }
    }
}
