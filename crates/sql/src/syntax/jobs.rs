//! The statements that control jobs. The planner only parses them, and the JobManager executes them.

use weir_types::Result;
use weir_types::writable::StreamPosition;

use super::definition::NewTables;
use super::indexes::IndexStatement;
use super::materialized::TableStatement;
use super::reader::Reader;
use crate::error::{invalid, placed};

/// A statement about the jobs of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobStatement {
    /// `SHOW JOBS`
    Show,
    /// `STOP JOB 'job'`, which ends the job without a savepoint.
    Cancel(String),
    /// `STOP JOB 'job' WITH SAVEPOINT [WITH DRAIN]`
    Stop {
        /// The job's id or name.
        job: String,
        /// Whether all windows are closed before the savepoint.
        drain: bool,
    },
    /// `SHOW MATERIALIZED TABLES`
    ShowTables,
    /// The `CREATE MATERIALIZED TABLE` statements of a session, which are bound when their group is planned.
    CreateTables(NewTables),
    /// A statement about one materialized table.
    Table(TableStatement),
    /// `CREATE INDEX` or `DROP INDEX`
    Index(IndexStatement),
    /// `WAIT FOR 'position'`
    Wait(StreamPosition),
}

impl Reader<'_> {
    /// Parses the rest of the statement after `WAIT FOR`.
    pub(super) fn wait_for(&mut self) -> Result<JobStatement> {
        let at = self.here();
        self.text("a position in single quotes")?.parse().map(JobStatement::Wait).map_err(|error| placed(at, error))
    }

    /// Parses the rest of the statement after `STOP`.
    pub(super) fn stop_job(&mut self) -> Result<JobStatement> {
        self.expect_word("JOB")?;
        let job = self.text("the job's id or name in single quotes")?;
        if self.words(&["WITH", "SAVEPOINT"]) {
            return Ok(JobStatement::Stop { job, drain: self.words(&["WITH", "DRAIN"]) });
        }
        let at = self.here();
        if self.words(&["WITH", "DRAIN"]) {
            return Err(invalid(at, "WITH DRAIN requires a savepoint").with_hint("Write WITH SAVEPOINT WITH DRAIN."));
        }
        Ok(JobStatement::Cancel(job))
    }
}
