//! Executes the steps of a scenario after which a captured table is copied again.

use serde_json::Value;

use super::{Effect, Run};
use crate::model::setup::Sink;
use crate::model::step::{Lag, Migration, Process, UpdateState, Volume};
use crate::system::{Failure, Result, Symptom};

impl Run<'_> {
    pub(super) fn migrate(&mut self, migration: Migration) -> Result<Effect> {
        let has_read = self.deployment.job_in("RUNNING").is_ok_and(|shown| shown["rows_in"] != 0);
        let previous_update = self.latest_update();
        self.origin.migrate(migration);
        if migration == Migration::AddColumn {
            return Ok(Effect::Applied);
        }
        if migration == Migration::Truncate {
            self.data.tables[0].rows.clear();
        }
        // The log lacks the rows of these migrations, so the job needs a resync.
        self.may_repeat_dead_letters = true;
        self.feed(Volume::Medium, Lag::None);
        // The results can be right before the job has noticed the migration, for example if they count distinct values.
        let noticed = if has_read { self.await_update_after(&previous_update) } else { Ok(()) };
        match noticed.and_then(|()| self.check()).and_then(|()| self.complete_resync_after(&previous_update, !has_read))
        {
            Err(failure) if failure.symptom == Symptom::JobFailed && self.may_reject_resync(&failure) => {
                Ok(Effect::Ended(failure.detail))
            }
            result => result.map(|()| Effect::Applied),
        }
    }

    pub(super) fn resync(&mut self, kill: Option<(Process, UpdateState)>) -> Result<Effect> {
        self.deployment.operate(&["checkpoint"])?;
        self.may_repeat_dead_letters = true;
        if let Err(failure) = self.deployment.weir(&["resync", &self.deployment.job_id, "-d"]) {
            return if self.may_reject_resync(&failure) { Ok(Effect::Rejected(failure.detail)) } else { Err(failure) };
        }
        self.feed(Volume::Small, Lag::None);
        if let Some((process, state)) = kill {
            self.deployment.update_in(&format!("{state:?}").to_uppercase())?;
            self.deployment.kill(process);
            self.deployment.restart(process);
        }
        let status = self.deployment.update_in("COMPLETED")?;
        match (status["state"] == "FAILED", kill) {
            (false, _) => Ok(Effect::Applied),
            (true, Some(_)) => self.resync(None),
            (true, None) => Err(Symptom::CommandFailed.with(format!("the resync failed: {}", status["failure"]))),
        }
    }

    /// Returns whether the manual allows a rejection: the query needs past changes, or a sink cannot be read back.
    fn may_reject_resync(&self, failure: &Failure) -> bool {
        let is_readable = matches!(self.job.setup.sink, Sink::Postgres | Sink::MySql)
            || (self.job.setup.sink == Sink::Iceberg && self.job.setup.is_idempotent());
        failure.detail.contains("cannot be resynchronised")
            && (failure.detail.contains("needs past changes") || (!is_readable && failure.detail.contains("read back")))
    }

    /// Returns the number of the job's latest update, which is null if it has none.
    fn latest_update(&self) -> Value {
        let status = self.deployment.weir(&["update", &self.deployment.job_id, "--status"]);
        status.map(|mut status| status["number"].take()).unwrap_or_default()
    }

    fn await_update_after(&self, previous: &Value) -> Result {
        self.deployment.eventually(|| {
            self.deployment.job_in("RUNNING")?;
            if self.latest_update().as_u64() > previous.as_u64() {
                return Ok(());
            }
            Err(Symptom::NoProgress.with("the job has not started a resync"))
        })
    }

    /// Waits until a resync after the update `previous` has completed. If it `is_uncertain` whether the job has copied the table
    /// before the migration, requests the resync, because an automatic one could otherwise collide with a later step.
    fn complete_resync_after(&self, previous: &Value, is_uncertain: bool) -> Result {
        let job_id = &self.deployment.job_id;
        self.deployment.eventually(|| {
            self.deployment.job_in("RUNNING")?;
            let status = self.deployment.weir(&["update", job_id, "--status"]).unwrap_or_default();
            let has_started = status["number"].as_u64() > previous.as_u64();
            if has_started && status["state"] == "COMPLETED" {
                return Ok(());
            }
            // An earlier fault can fail the requested resync, which the job does not repeat.
            if is_uncertain && (!has_started || status["state"] == "FAILED") {
                match self.deployment.weir(&["resync", job_id, "-d"]) {
                    Err(failure) if self.may_reject_resync(&failure) => return Ok(()),
                    result => result?,
                };
            }
            Err(Symptom::NoProgress.with(format!("the resync has not completed: {status}")))
        })?;
        self.deployment.operate(&["checkpoint"]).map(drop)
    }
}
