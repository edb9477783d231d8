//! Checks the parts of a script that control jobs instead of defining them: `SHOW JOBS`, `STOP JOB` and restore options.

use weir_types::Result;

use super::{PlanContext, Planner};
use crate::error::invalid;
use crate::settings::RestoreOptions;
use crate::syntax::jobs::JobStatement;
use crate::syntax::{Statement, StatementKind};

/// Returns the script's statement about jobs, which must be the only statement of an interactive request.
pub(super) fn statement(script: &[Statement], context: &PlanContext) -> Result<Option<JobStatement>> {
    for Statement { kind, location, .. } in script {
        let StatementKind::Job(statement) = kind else { continue };
        if script.len() > 1 || context.client.is_none() {
            return Err(match statement {
                JobStatement::ShowTables | JobStatement::Index(_) | JobStatement::Table(_) => {
                    invalid(*location, "a statement about an existing materialized table cannot be part of a script")
                        .with_hint("Run the statement by itself in `weir sql`.")
                }
                JobStatement::Wait(_) => {
                    invalid(*location, "WAIT FOR cannot be part of a script").with_hint("Send the statement by itself.")
                }
                _ => invalid(*location, "SHOW JOBS and STOP JOB cannot be part of a script")
                    .with_hint("Run the statement by itself in `weir sql`, or use `weir list` and `weir stop`."),
            });
        }
        return Ok(Some(statement.clone()));
    }
    Ok(None)
}

impl Planner<'_> {
    /// Returns the restore options of the job. A `RESET` after the last INSERT does not remove them.
    pub(super) fn restore_options(&self) -> RestoreOptions {
        let mut options = self.writes.iter().rev().map(|write| &write.restore);
        options.find(|restore| restore.snapshot.is_some()).unwrap_or(&self.settings.restore).clone()
    }
}
