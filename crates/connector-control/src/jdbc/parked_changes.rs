//! The table that holds the changes of a [parked](super::parking) PostgreSQL target. It has the form of a staging table with
//! one writer, and its comment describes it.
//!
//! The table belongs to the target and not to a job, so it survives restarts, updates and restores. It exists only while the
//! target is parked.
//!
//! Invariant: the rows that a job has committed are those of the target after these changes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_database_client::{ColumnDescription, Dialect, Session, TableDescription, TableName, is_lock_timeout};
use weir_types::ids::truncated;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::joint_changes::attempt;
use super::staged_changes::{StagedChanges, names};
use super::staging::{OWN_COLUMNS, StagedRange, column_type};
use super::target::Conflict;

pub(crate) const PREFIX: &str = "weir_parked_";

const DIALECT: Dialect = Dialect::Postgres;
/// PostgreSQL truncates a longer name.
const NAME_BYTES_MAX: usize = 63;

/// The description of the parked changes of one target.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedChanges {
    pub(super) range: StagedRange,
    /// The cause of the last rejection. It quotes no value, because every user can read a comment.
    pub(crate) reason: String,
    /// Whether a lock has ended the last attempt.
    #[serde(default)]
    pub(super) is_locked_out: bool,
    /// The time of the next attempt, since 1970.
    due_ms: i64,
}

impl ParkedChanges {
    /// Returns the quoted name of the table for a target.
    pub(crate) fn table_of(target: &TableName) -> String {
        DIALECT.quote_table(&TableName { schema: target.schema.clone(), name: name_for(target) })
    }

    /// Returns the parked changes of those targets that have any, by their indexes.
    pub(crate) async fn find(session: &mut Session, targets: &[TableName]) -> Result<BTreeMap<usize, Self>> {
        if session.dialect() != DIALECT {
            return Ok(BTreeMap::new());
        }
        let tables: Vec<String> = targets.iter().map(|target| DIALECT.literal(&Self::table_of(target))).collect();
        let query = format!(
            "SELECT place - 1, name, obj_description(to_regclass(name), 'pg_class')
             FROM unnest(ARRAY[{}]::text[]) WITH ORDINALITY AS names (name, place) WHERE to_regclass(name) IS NOT NULL",
            tables.join(", ")
        );
        let mut found = BTreeMap::new();
        for row in session.text_rows(&query).await? {
            let [place, name, comment] = row.as_slice() else { continue };
            let (place, parked) = place.parse().ok().zip(serde_json::from_str(comment).ok()).ok_or_else(|| {
                Error::new(Code::Corrupt, format!("the comment of table {name}, which has parked changes, is damaged"))
                    .with_hint("Drop the table, and run `weir resync JOB --prune`.")
            })?;
            found.insert(place, parked);
        }
        Ok(found)
    }

    /// Like [`ParkedChanges::find`], for one target.
    pub(crate) async fn of(session: &mut Session, target: &TableName) -> Result<Option<Self>> {
        Ok(Self::find(session, std::slice::from_ref(target)).await?.into_values().next())
    }

    /// Parks the first changes of a target.
    pub(super) async fn create(session: &mut Session, staged: &StagedChanges<'_>) -> Result<Self> {
        let target = staged.target();
        // Another sink of the commit may have the same target.
        if let Some(mut earlier) = Self::of(session, &target).await? {
            return earlier.append(session, staged).await.map(|()| earlier);
        }
        let range = StagedRange {
            schema: target.schema.clone(),
            staging: name_for(&target),
            target: target.name.clone(),
            renamed_target: None,
            writer: 0,
            after: 0,
            last: 0,
            ..staged.ranges[0].clone()
        };
        let table = Self::table_of(&target);
        session.execute(&format!("CREATE TABLE {table} (LIKE {} INCLUDING INDEXES)", staged.staging())).await?;
        let mut parked = Self { range, reason: String::new(), is_locked_out: false, due_ms: 0 };
        parked.append(session, staged).await.map(|()| parked)
    }

    /// Adds later changes. The table takes their columns, because the earlier changes have the values that the source had when
    /// a column was added, unless a resync follows and writes their rows again.
    pub(super) async fn append(&mut self, session: &mut Session, staged: &StagedChanges<'_>) -> Result<()> {
        let table = self.table();
        let existing = self.columns(session).await?;
        for lost in existing.iter().filter(|old| staged.columns.iter().all(|new| new.name != old.name)) {
            session.execute(&format!("ALTER TABLE {table} DROP {}", DIALECT.quote(&lost.name))).await?;
        }
        for column in staged.columns {
            let name = DIALECT.quote(&column.name);
            let type_name = column_type(column);
            match existing.iter().find(|old| old.name == column.name) {
                None => session.execute(&format!("ALTER TABLE {table} ADD {name} {type_name}")).await?,
                // If the new type is too narrow for a parked value, the old one holds the new values too.
                Some(old) if column_type(old) != type_name => {
                    attempt(session, &[format!("ALTER TABLE {table} ALTER {name} TYPE {type_name}")]).await?;
                }
                Some(_) => {}
            }
        }
        let columns = DIALECT.quote_list(&names(staged.columns));
        let insert = format!(
            "INSERT INTO {table} (weir_writer, weir_row, weir_state, {columns}) \
             SELECT 0, {} + ROW_NUMBER() OVER (ORDER BY weir_writer, weir_row), weir_state, {columns} FROM {}",
            self.range.last,
            staged.wanted_rows()
        );
        session.execute(&insert).await?;
        self.range.last += staged.count();
        self.range.conflict.clone_from(&staged.ranges[0].conflict);
        session.execute(&self.comment()).await
    }

    /// Returns the changes, given the [columns](super::commit::staged_columns) of their table.
    pub(super) fn changes<'a>(&self, columns: &'a [ColumnDescription]) -> StagedChanges<'a> {
        StagedChanges { dialect: DIALECT, columns, ranges: vec![self.range.clone()], error_percent_max: None }
    }

    /// Returns whether the pause after the last attempt has ended.
    pub(super) fn is_due(&self) -> bool {
        self.due_ms <= chrono::Utc::now().timestamp_millis()
    }

    /// Records a rejection.
    pub(super) async fn postpone(&mut self, session: &mut Session, cause: &Error, pause: Duration) -> Result<()> {
        // PostgreSQL's messages about constraints and definitions have only names.
        let has_only_names = ["(SQLSTATE 23", "(SQLSTATE 42"].iter().any(|class| cause.message.contains(class));
        let reason = match &cause.detail {
            Some(detail) if has_only_names => format!("{}: {detail}", cause.message),
            _ => cause.message.clone(),
        };
        if reason != self.reason {
            tracing::warn!(table = %self.range.target_table(), error = %cause, "the changes of a table are parked");
        }
        self.reason = reason;
        self.is_locked_out = is_lock_timeout(cause);
        self.due_ms = chrono::Utc::now().timestamp_millis().saturating_add(pause.as_millis() as i64);
        session.execute(&self.comment()).await
    }

    /// Deletes the superseded changes that no replay needs, because they leave the values of all unique keys as they were.
    pub(super) async fn compact(&self, session: &mut Session, changes: &StagedChanges<'_>) -> Result<()> {
        let query = format!(
            "SELECT attname FROM pg_attribute WHERE attrelid = to_regclass({}) AND EXISTS (
                SELECT FROM pg_index WHERE indrelid = attrelid AND (indisunique OR indisexclusion) AND (attnum = ANY (indkey)
                    OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = indexrelid
                        AND refobjid = attrelid AND refobjsubid = attnum)))",
            DIALECT.literal(&DIALECT.quote_table(&changes.target()))
        );
        let mut unique = session.strings(&query).await?;
        unique.retain(|name| changes.columns.iter().any(|column| column.name == *name));
        unique.push("weir_state".to_owned());
        session.execute(&changes.discard_repetitions(&unique)).await
    }

    /// Drops the table of a target, if it exists.
    pub(crate) async fn discard(session: &mut Session, target: &TableName) -> Result<()> {
        session.execute(&format!("DROP TABLE IF EXISTS {}", Self::table_of(target))).await
    }

    /// Returns the statements that follow the rename of a column of the target.
    pub(crate) async fn renaming(mut self, session: &mut Session, from: &str, to: &str) -> Result<Vec<String>> {
        if self.columns(session).await?.iter().all(|column| column.name != from) {
            return Ok(Vec::new());
        }
        if let Conflict::Update(key) = &mut self.range.conflict {
            key.iter_mut().filter(|name| *name == from).for_each(|name| to.clone_into(name));
        }
        let rename = format!("ALTER TABLE {} RENAME {} TO {}", self.table(), DIALECT.quote(from), DIALECT.quote(to));
        Ok(vec![rename, self.comment()])
    }

    /// Returns a subquery with the rows that a target has after its parked changes, if there are any.
    ///
    /// # Errors
    /// The database's error.
    pub async fn committed_rows(session: &mut Session, target: &TableDescription) -> Result<Option<String>> {
        let Some(parked) = Self::of(session, &target.name).await? else { return Ok(None) };
        let columns = parked.columns(session).await?;
        Ok(Some(parked.changes(&columns).resulting_rows(&target.columns)))
    }

    fn table(&self) -> String {
        DIALECT.quote_table(&self.range.staging_table())
    }

    async fn columns(&self, session: &mut Session) -> Result<Vec<ColumnDescription>> {
        Ok(session.describe(&self.range.staging_table()).await?.columns.into_iter().skip(OWN_COLUMNS.len()).collect())
    }

    fn comment(&self) -> String {
        format!("COMMENT ON TABLE {} IS {}", self.table(), DIALECT.literal(&serde_json::json!(self).to_string()))
    }
}

fn name_for(target: &TableName) -> String {
    format!("{PREFIX}{:016x}", xxh3_64(truncated(&target.name, NAME_BYTES_MAX).as_bytes()))
}
