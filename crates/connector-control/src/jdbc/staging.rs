//! The staging table in which an exactly-once sink keeps its changes until a snapshot has completed.
//!
//! The table is in the target's schema. Each writer (a subtask in one attempt) numbers its changes from 1, so repeating
//! an insert has no effect. Its row 0 holds the number of its last committed change. A commit moves a range of changes to
//! the target and advances that number in one database transaction, so repeating a commit has no effect either.
//!
//! ```text
//! weir_writer  weir_row  weir_state  id  total
//! 4294967296   0         40                      changes up to 40 are committed
//! 4294967296   41        1           7           delete key 7
//! 4294967296   42        0           8   15      insert or update key 8
//! 4294967296   43        2           9   -1      a change that a user has discarded
//! ```

use serde::{Deserialize, Serialize};
use weir_database_client::{ColumnDescription, Dialect, Session, TableName, ValueType};
use weir_types::ids::JobId;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::target::{Conflict, StatementFrame, Target};

pub(crate) const PREFIX: &str = "weir_staging_";

/// The state of a change that the commit skips.
pub(super) const DISCARDED: u8 = 2;
/// Within its transaction, a commit adds multiples of this number to the states of changes that it leaves out.
pub(super) const KIND_MODULUS: i8 = 4;

/// The columns that precede those of the target.
pub(super) const OWN_COLUMNS: [&str; 3] = ["weir_writer", "weir_row", "weir_state"];

/// The handle of a prepared transaction: a range of one writer's changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRange {
    /// The schema of both tables.
    pub schema: Option<String>,
    /// The name of the staging table.
    pub staging: String,
    /// The name of the target.
    pub target: String,
    /// The OID of a PostgreSQL target, by which a restored job recognises it after a rename.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_oid: Option<u32>,
    /// The name under which a restored job has recognised the target.
    #[serde(skip)]
    pub renamed_target: Option<TableName>,
    /// The handling of rows that exist in the target.
    pub conflict: Conflict,
    /// The attempt in the upper 32 bits, and the subtask in the lower ones.
    pub writer: u64,
    /// The number of the last change before the range.
    pub after: u64,
    /// The number of the last change in the range.
    pub last: u64,
    /// The writer's last claim of [rejected rows](super::rejected_rows), or 0 if it has made none since its last handle.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub last_claim: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Adds the remedy to an error that denies access to a staging table, which another user has created.
pub fn explain_denial(error: Error) -> Error {
    if error.code != Code::PermissionDenied || !error.message.contains(PREFIX) {
        return error;
    }
    error.with_hint(
        "An exactly-once sink must be able to create its staging table, and to use it. After a change of its user, \
         transfer the table: in PostgreSQL, run ALTER TABLE … OWNER TO or REASSIGN OWNED.",
    )
}

pub(super) fn parse_number(text: &str) -> Result<u64> {
    text.parse().map_err(|_| Error::new(Code::Corrupt, "a staging table has been modified"))
}

/// Returns the common beginning of the names of a sink's staging tables. It has several if its columns have changed.
pub(super) fn family(job: &JobId, uid: &str) -> String {
    format!("{PREFIX}{:016x}_", xxh3_64(format!("{job}/{uid}").as_bytes()))
}

impl StagedRange {
    /// Returns the empty range with which a writer begins.
    pub fn first(target: &Target, job: &JobId, uid: &str, attempt: u32, subtask: u32) -> Self {
        Self {
            schema: target.name.schema.clone(),
            staging: format!("{}{:08x}", family(job, uid), xxh3_64(column_definitions(target).as_bytes()) as u32),
            target: target.name.name.clone(),
            target_oid: target.oid,
            renamed_target: None,
            conflict: target.conflict.clone(),
            writer: u64::from(attempt) << 32 | u64::from(subtask),
            after: 0,
            last: 0,
            last_claim: 0,
        }
    }

    /// Returns the beginning of the staging table's name, which identifies the job and the sink.
    pub fn family(&self) -> &str {
        self.staging.rfind('_').map_or(self.staging.as_str(), |end| &self.staging[..=end])
    }

    /// Returns the statement that stages a discarded change after the range. A handle's range must not be empty.
    pub fn filler(&self, dialect: Dialect) -> String {
        let StatementFrame { head, tail } = self.insert(dialect, &[]);
        format!("{head}VALUES ({}, {}, {DISCARDED}){tail}", self.writer, self.last + 1)
    }

    pub(super) fn staging_table(&self) -> TableName {
        TableName { schema: self.schema.clone(), name: self.staging.clone() }
    }

    pub(super) fn target_table(&self) -> TableName {
        let staged_for = || TableName { schema: self.schema.clone(), name: self.target.clone() };
        self.renamed_target.clone().unwrap_or_else(staged_for)
    }

    /// Returns the statements that create the staging table and the writer's row 0, unless they exist.
    pub fn setup(&self, target: &Target) -> [String; 2] {
        let dialect = target.dialect;
        let table = self.staging_table();
        let engine = if dialect == Dialect::MySql { " ENGINE = InnoDB" } else { "" };
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {} (weir_writer BIGINT, weir_row BIGINT, weir_state BIGINT, {}, \
             PRIMARY KEY (weir_writer, weir_row)){engine}",
            dialect.quote_table(&table),
            column_definitions(target)
        );
        let StatementFrame { head, tail } =
            StatementFrame::insert(dialect, &table, &OWN_COLUMNS.map(String::from), &Conflict::Skip);
        [create, format!("{head}VALUES ({}, 0, 0){tail}", self.writer)]
    }

    /// Returns the statements that give the staging table's columns the types of the target.
    ///
    /// # Errors
    /// The database's error.
    pub async fn alterations(&self, session: &mut Session, target: &Target) -> Result<Vec<String>> {
        let dialect = target.dialect;
        let staging = session.describe(&self.staging_table()).await?;
        let table = dialect.quote_table(&staging.name);
        let mut statements = Vec::new();
        for (_, column) in &target.columns {
            if !has_same_type(staging.column(&column.name)?, column) {
                let name = dialect.quote(&column.name);
                statements.push(match dialect {
                    Dialect::Postgres => format!("ALTER TABLE {table} ALTER {name} TYPE {}", column_type(column)),
                    Dialect::MySql => format!("ALTER TABLE {table} MODIFY {name} {} NULL", column_type(column)),
                });
            }
        }
        Ok(statements)
    }

    /// Returns the statement that stages changes with the given columns of the target.
    pub fn insert(&self, dialect: Dialect, columns: &[String]) -> StatementFrame {
        let columns = [&OWN_COLUMNS.map(String::from), columns].concat();
        StatementFrame::insert(dialect, &self.staging_table(), &columns, &Conflict::Skip)
    }
}

/// The columns have the target's types and collations, so values are validated and keys are compared as in the target.
fn column_definitions(target: &Target) -> String {
    let columns = target
        .columns
        .iter()
        .map(|(_, column)| format!("{} {} NULL", target.dialect.quote(&column.name), column_type(column)));
    columns.collect::<Vec<_>>().join(", ")
}

pub(super) fn column_type(column: &ColumnDescription) -> String {
    let collation = column.collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default();
    format!("{}{collation}", column.type_name)
}

fn has_same_type(staged: &ColumnDescription, column: &ColumnDescription) -> bool {
    // MySQL omits the display width of an integer in a new table.
    let is_same_integer = matches!(column.value_type, ValueType::Integer(_)) && staged.value_type == column.value_type;
    is_same_integer || column_type(staged) == column_type(column)
}
