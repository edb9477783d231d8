//! Executes the steps of a scenario that update the job, or that limit the input which an update can read.

use super::{Effect, Run};
use crate::model::job::{Edit, FromNowEdit, Job};
use crate::model::query::PERIOD;
use crate::model::setup::{Input, Operation};
use crate::model::step::{Lag, Renewal, UpdateFault, UpdateState, Volume};
use crate::oracle::FormerVersion;
use crate::system::deployment::{id_of, items};
use crate::system::{Failure, Result, Symptom};

/// Parts of the errors for edits that must wait until event time has passed a change of the windows.
const AWAITS_CUT: [&str; 2] = ["changes its windows at a cut", "still has windows from before"];

fn is_rejection(failure: &Failure) -> bool {
    failure.symptom == Symptom::CommandFailed && !failure.detail.contains("INTERNAL")
}

impl Run<'_> {
    pub(super) fn update(&mut self, edits: &[(Edit, usize)], fault: Option<UpdateFault>) -> Result<Effect> {
        let new = self.job.edited(edits).expect("applicable edits");
        let file = self.script_file(&new);
        let job_id = self.deployment.job_id.clone();
        let is_crashing = matches!(fault, Some(UpdateFault::Crash(_)));
        let begun = match fault {
            Some(UpdateFault::Suspension) => self.suspend_and_update(&file)?,
            _ => self.begin_update(&[&file, if is_crashing { "--plan" } else { "-d" }])?,
        };
        if let Err(failure) = begun {
            return self.judge_rejection(failure, edits, &new);
        }
        self.feed(Volume::Small, Lag::None);
        match fault {
            None | Some(UpdateFault::Suspension) => {}
            Some(UpdateFault::Kill(process, state)) => {
                self.deployment.update_in(&format!("{state:?}").to_uppercase())?;
                self.deployment.kill(process);
                self.deployment.restart(process);
            }
            Some(UpdateFault::Crash(stage)) => {
                self.deployment.set_fail_point(&format!("update.{stage:?}").to_lowercase());
                self.deployment.crash_with(&["update", &job_id, &file])?;
            }
        }
        // A fault may fail the update, but the old version must then continue and accept it again.
        if fault.is_some_and(|fault| fault != UpdateFault::Suspension)
            && self.deployment.update_in("COMPLETED")?["state"] == "FAILED"
        {
            return self.update(edits, None);
        }
        self.last_edits = edits.to_vec();
        self.complete_update(new)
    }

    /// Accepts the failure of an update to `new` if the manual allows Weir to reject one of the edits.
    fn judge_rejection(&self, failure: Failure, edits: &[(Edit, usize)], new: &Job) -> Result<Effect> {
        let replays_lookup = new.setup.input == Input::Lookup;
        let may_reject =
            |edit| self.job.may_reject(edit) || ((self.has_expired_input || replays_lookup) && !edit.needs_no_input());
        let is_second_edit = edits.len() > 1 || !self.history.is_empty();
        let awaits_cut = is_second_edit && AWAITS_CUT.iter().any(|part| failure.detail.contains(part));
        let is_allowed = is_rejection(&failure) && (awaits_cut || edits.iter().any(|(edit, _)| may_reject(*edit)));
        if is_allowed { Ok(Effect::Rejected(failure.detail)) } else { Err(failure) }
    }

    pub(super) fn cancel_update(&mut self, edits: &[(Edit, usize)], state: UpdateState) -> Result<Effect> {
        let new = self.job.edited(edits).expect("applicable edits");
        let file = self.script_file(&new);
        if let Err(failure) = self.begin_update(&[&file, "-d"])? {
            // The update that follows decides whether the rejection is allowed.
            return if is_rejection(&failure) { Ok(Effect::Omitted) } else { Err(failure) };
        }
        self.feed(Volume::Small, Lag::None);
        self.deployment.update_in(&format!("{state:?}").to_uppercase())?;
        match self.deployment.weir(&["update", &self.deployment.job_id, "--cancel"]) {
            Ok(_) => self.deployment.eventually(|| self.deployment.operate(&["checkpoint"])).map(|_| Effect::Applied),
            Err(failure) if is_rejection(&failure) => {
                self.last_edits = edits.to_vec();
                self.complete_update(new).map(|_| Effect::Omitted)
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) fn update_from_now(&mut self, edit: FromNowEdit) -> Result<Effect> {
        let changes = self.data.advance(Volume::Small, Lag::None);
        let new = self.job.edited_from_now(edit, self.data.now()).expect("an applicable edit");
        let file = self.script_file(&new);
        let begun = self.begin_update(&[&file, "-d", "--from-now"])?;
        self.write(&changes);
        match begun {
            // The state of a join lacks the rows with a NULL key and any expired ones, so it cannot refill the operators after it.
            Err(failure) if failure.detail.contains("would lose the results of the rows") => {
                return Ok(Effect::Rejected(failure.detail));
            }
            begun => begun?,
        }
        self.last_edits.clear();
        self.complete_update(new)
    }

    pub(super) fn roll_back(&mut self) -> Result<Effect> {
        let previous = self.history.last().map(|version| version.job.clone());
        let Some(previous) = previous.filter(|previous| self.job.can_become(previous)) else {
            return Ok(Effect::Omitted);
        };
        self.script_file(&previous);
        if let Err(failure) = self.begin_update(&["--rollback", "-d"])? {
            // A job that was submitted with a savepoint has no earlier versions.
            if self.updated_job_id != self.deployment.job_id && failure.detail.contains("has no previous version") {
                return Ok(Effect::Omitted);
            }
            // The reverse of an edit that applies to new rows only may need the input that has expired.
            if self.last_edits.is_empty() && is_rejection(&failure) {
                return Ok(Effect::Rejected(failure.detail));
            }
            return self.judge_rejection(failure, &self.last_edits, &previous);
        }
        self.feed(Volume::Small, Lag::None);
        self.complete_update(previous)
    }

    pub(super) fn rotate_passwords(&mut self, renewal: Renewal) -> Result<Effect> {
        self.deployment.eventually(|| self.deployment.operate(&["checkpoint"]))?;
        self.change_passwords();
        self.feed(Volume::Small, Lag::None);
        let job = self.job.clone();
        let file = self.script_file(&job);
        if renewal == Renewal::Update {
            self.deployment.weir(&["update", &self.deployment.job_id, &file, "-d"])?;
            return self.complete_update(job);
        }
        self.deployment.operate(&["suspend"])?;
        self.deployment.job_id = id_of(&self.deployment.weir(&["resume", "-d", &self.deployment.job_id, &file])?);
        Ok(Effect::Applied)
    }

    /// Waits until a checkpoint covers all records of a log.
    pub(super) fn await_all_input(&self) -> Result {
        let tables = 1 + usize::from(self.job.setup.input.reads_both_tables());
        let written = self.rows_written[..tables].iter().sum::<usize>() as i64 + self.bad_records;
        self.deployment.eventually(|| {
            let checkpoint = self.deployment.operate(&["checkpoint"])?;
            let read: i64 = items(&checkpoint["sources"]).filter_map(|split| split["offset"].as_i64()).sum();
            if read == written {
                Ok(())
            } else {
                Err(Symptom::NoProgress.with(format!("read {read} of {written} records")))
            }
        })
    }

    /// Deletes the records of the first table, once a checkpoint covers all input.
    pub(super) fn expire(&mut self) -> Result {
        self.await_all_input()?;
        self.origin.expire(&self.deployment.cluster, "a", self.data.partitions);
        self.has_expired_input = true;
        Ok(())
    }

    fn script_file(&mut self, job: &Job) -> String {
        let sql = self.prepare(job);
        self.deployment.cluster.write("new.sql", &sql)
    }

    /// Runs `weir update`. The inner result is that of the command.
    fn begin_update(&mut self, arguments: &[&str]) -> Result<Result> {
        // A checkpoint shows that the job has recovered from earlier faults, so that they cannot fail the update.
        self.deployment.operate(&["checkpoint"])?;
        Ok(self.request_update(arguments).map(drop))
    }

    /// Like [`Self::begin_update`], for a job that is suspended with unread input. It runs again in any case.
    fn suspend_and_update(&mut self, file: &str) -> Result<Result> {
        self.deployment.operate(&["checkpoint"])?;
        self.feed(Volume::Small, Lag::None);
        self.deployment.operate(&["suspend"])?;
        self.feed(Volume::Small, Lag::None);
        let update = self.request_update(&[file, "-d", "--resume"]);
        self.deployment.job_id = match &update {
            Ok(update) => update["job_id"].as_str().expect("an id").to_owned(),
            Err(_) => id_of(&self.deployment.weir(&["resume", "-d", &self.deployment.job_id])?),
        };
        Ok(update.map(drop))
    }

    fn request_update(&mut self, arguments: &[&str]) -> Result<serde_json::Value> {
        let update = self.deployment.weir(&[&["update", &self.deployment.job_id], arguments].concat());
        self.may_repeat_dead_letters |= update.as_ref().is_ok_and(|plan| plan.to_string().contains("can appear twice"));
        update
    }

    fn complete_update(&mut self, new: Job) -> Result<Effect> {
        let status = self.deployment.update_in("COMPLETED")?;
        if status["state"] == "FAILED" {
            return Err(Symptom::CommandFailed.with(format!("the update failed: {}", status["failure"])));
        }
        // The cut of windows that span several slices can lie beyond the slice of the newest row.
        let is_resized = new.clauses.window_size() != self.job.clauses.window_size();
        let is_deferred = is_resized && matches!(new.setup.operation, Operation::Hop | Operation::Cumulate);
        let until = self.data.now() + if is_deferred { PERIOD } else { 0 };
        self.updated_job_id.clone_from(&self.deployment.job_id);
        self.history.push(FormerVersion { job: std::mem::replace(&mut self.job, new), until });
        Ok(Effect::Applied)
    }
}
