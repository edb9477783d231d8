//! Commits and aborts [staged](super::staging) output. All changes of one snapshot become visible in one transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use tracing::warn;
use weir_connector_kinds::jdbc::TABLE_NAME;
use weir_coordination::metadata::JobRecord;
use weir_database_client::{Dialect, Session, TableName};
use weir_types::ids::{Attempt, SubtaskIndex};
use weir_types::output::{CommittedSink, Settlement, Writers};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

use super::staging::{OWN_COLUMNS, PREFIX, StagedRange, family};
use super::target::{Conflict, StatementFrame};
use super::{Jdbc, connect};
use crate::{OutputCommitter, check_lost};

/// The time limit of one statement. It is long because a commit may move the whole output of a batch job.
const STATEMENT_TIMEOUT: Duration = Duration::from_hours(1);

#[async_trait]
impl OutputCommitter for Jdbc {
    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        if transactions.is_empty() && settlement.below.is_none() {
            return Ok(());
        }
        let mut session = open(sink).await?;
        let outcome = commit(&mut session, &ranges(transactions)).await?;
        if let Some(writers) = &settlement.below {
            abort(&mut session, job, sink, writers).await?;
        }
        session.close();
        check_lost(sink, [outcome.lost, outcome.untraceable].concat())
    }

    async fn commit_restored(
        &self,
        _job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        let mut ranges = ranges(transactions);
        if ranges.is_empty() {
            return Ok(());
        }
        let mut session = open(sink).await?;
        let target = session.describe_declared(&sink.table).await?.name;
        ranges.retain(|range| range.target_table() == target);
        let outcome = commit(&mut session, &ranges).await?;
        session.close();
        check_lost(sink, outcome.lost)
    }

    async fn restore_warning(&self, _sink: &CommittedSink, _transactions: &[PreparedTransaction]) -> Option<String> {
        None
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

/// Decodes the handles of this connector, in the order in which they must be applied.
fn ranges(transactions: &[PreparedTransaction]) -> Vec<StagedRange> {
    let mut ordered: Vec<_> = transactions.iter().collect();
    ordered.sort_by(|one, other| (one.barrier, &one.handle).cmp(&(other.barrier, &other.handle)));
    let ranges =
        ordered.into_iter().filter_map(|transaction| serde_json::from_str::<StagedRange>(&transaction.handle).ok());
    ranges.filter(|range| range.staging.starts_with(PREFIX) && range.after < range.last).collect()
}

/// Describes the ranges that could not be committed.
#[derive(Default)]
struct CommitOutcome {
    /// Uncommitted ranges whose changes have been deleted.
    lost: Vec<String>,
    /// Ranges whose staging table or writer is unknown to the database.
    untraceable: Vec<String>,
}

async fn commit(session: &mut Session, ranges: &[StagedRange]) -> Result<CommitOutcome> {
    let dialect = session.dialect();
    let mut columns: BTreeMap<_, Vec<String>> =
        ranges.iter().map(|range| (range.staging_table(), Vec::new())).collect();
    for (table, names) in &mut columns {
        match session.describe(table).await {
            Ok(found) => names.extend(found.columns.into_iter().skip(OWN_COLUMNS.len()).map(|column| column.name)),
            Err(error) if error.code == Code::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let mut outcome = CommitOutcome::default();
    session.execute("BEGIN").await?;
    for range in ranges {
        let StagedRange { writer, after, last, .. } = *range;
        let columns = &columns[&range.staging_table()];
        let staging = dialect.quote_table(&range.staging_table());
        let counter = format!("WHERE weir_writer = {writer} AND weir_row = 0");
        let rows = format!("FROM {staging} WHERE weir_writer = {writer} AND weir_row > {after} AND weir_row <= {last}");
        let described = format!("{} changes in {}", last - after, range.staging);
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
        for statement in apply_statements(dialect, range, columns, &rows) {
            session.execute(&statement).await?;
        }
        session.execute(&format!("DELETE {rows}")).await?;
        session.execute(&format!("UPDATE {staging} SET weir_state = {last} {counter}")).await?;
    }
    session.execute("COMMIT").await?;
    Ok(outcome)
}

async fn number(session: &mut Session, query: &str) -> Result<Option<u64>> {
    session.strings(query).await?.first().map(|text| parse_number(text)).transpose()
}

fn parse_number(text: &str) -> Result<u64> {
    text.parse().map_err(|_| Error::new(Code::Corrupt, "a staging table has been modified"))
}

/// Returns the statements that apply the staged `rows`. With a key, only the last change of each key is applied.
fn apply_statements(dialect: Dialect, range: &StagedRange, columns: &[String], rows: &str) -> Vec<String> {
    let StatementFrame { head, tail } =
        StatementFrame::insert(dialect, &range.target_table(), columns, &range.conflict);
    let list = dialect.quote_list(columns);
    let Conflict::Update(key) = &range.conflict else {
        return vec![format!("{head}SELECT {list} {rows} ORDER BY weir_row{tail}")];
    };
    let target = dialect.quote_table(&range.target_table());
    let key_list = dialect.quote_list(key);
    let ranked = |columns: &str| {
        format!(
            "(SELECT {columns}, weir_row, weir_state, ROW_NUMBER() OVER (PARTITION BY {key_list} ORDER BY weir_row DESC) \
             AS weir_rank {rows}) AS weir_changes WHERE weir_rank = 1"
        )
    };
    let same_key: Vec<String> =
        key.iter().map(|name| format!("{target}.{0} = weir_changes.{0}", dialect.quote(name))).collect();
    let joined = if dialect == Dialect::MySql { format!("{target}, ") } else { String::new() };
    vec![
        format!(
            "DELETE FROM {target} USING {joined}{} AND weir_state = 1 AND {}",
            ranked(&key_list),
            same_key.join(" AND ")
        ),
        format!("{head}SELECT {list} FROM {} AND weir_state = 0 ORDER BY weir_row{tail}", ranked(&list)),
    ]
}

/// Deletes the changes of replaced writers. Such a writer may stage further changes, but no snapshot refers to them.
async fn abort(session: &mut Session, job: &JobRecord, sink: &CommittedSink, current: &Writers) -> Result<()> {
    for table in staging_tables(session, job, sink).await? {
        for writer in session.strings(&format!("SELECT DISTINCT weir_writer FROM {table} WHERE weir_row > 0")).await? {
            let writer = parse_number(&writer)?;
            if Attempt((writer >> 32) as u32) < current.started((sink.chain, SubtaskIndex(writer as u32))) {
                // The lock excludes a job that commits these changes because it was restored from a snapshot of this one.
                session.execute("BEGIN").await?;
                session
                    .execute(&format!("SELECT 1 FROM {table} WHERE weir_writer = {writer} AND weir_row = 0 FOR UPDATE"))
                    .await?;
                session.execute(&format!("DELETE FROM {table} WHERE weir_writer = {writer} AND weir_row > 0")).await?;
                session.execute("COMMIT").await?;
            }
        }
    }
    Ok(())
}

async fn drop_staging_tables(job: &JobRecord, sink: &CommittedSink) -> Result<()> {
    let mut session = open(sink).await?;
    for table in staging_tables(&mut session, job, sink).await? {
        session.execute(&format!("DROP TABLE IF EXISTS {table}")).await?;
    }
    session.close();
    Ok(())
}

/// Returns the quoted names of a sink's staging tables, even if its target has been dropped.
async fn staging_tables(session: &mut Session, job: &JobRecord, sink: &CommittedSink) -> Result<Vec<String>> {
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
    Ok(names.into_iter().map(|name| dialect.quote_table(&TableName { schema: schema.clone(), name })).collect())
}
