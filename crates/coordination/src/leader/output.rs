//! Jobs' output: what is decided about it is carried out, and new attempts write only behind that.
//!
//! Invariants: nothing is carried out that is not committed to the log, so that a leader that is deposed can do no harm here; a
//! decision is tried until it is carried out, whatever becomes of the job, its TaskManagers, or this JobManager; an attempt is
//! deployed after what older ones have left is settled. The leader is the only one to commit: sinks only prepare.

use weir_types::Result;
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, JobId};
use weir_types::output::Settlement;

use super::Core;
use super::chores::Chore;
use super::event::{Effect, Then};
use super::turn::Turn;
use crate::metadata::{Command, JobRecord, Reply};
use crate::restore::Prepared;
use crate::scheduler;

impl Core {
    /// Carries out what is decided about a job's output, unless that is under way.
    pub(super) fn commit_output(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let chore = Chore::Output(job.clone());
        if self.chores.is_under_way(&chore) {
            return;
        }
        let decided = turn.job(job).and_then(|record| Some((record, record.output.pending.clone()?)));
        let Some((record, settlement)) = decided else { return self.chores.end(&chore) };
        self.chores.begin(chore);
        turn.reach("output.due");
        turn.act(Effect::SettleOutput(Box::new(record.clone()), settlement));
    }

    pub(super) fn on_output_settled(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        settlement: Settlement,
        settled: Result<()>,
    ) {
        match settled {
            Ok(()) => {
                turn.reach("output.settled");
                let command = Command::OutputSettled { job: job.clone(), settlement };
                turn.commit(command, Then::OutputCommitted(job));
            }
            Err(error) => {
                if self.chores.failed(turn.now.clock, Chore::Output(job.clone())) {
                    let hint = error.hint.as_deref().unwrap_or_default();
                    tracing::warn!(%job, code = %error.code, %error, hint, "output could not be committed yet, trying again");
                }
            }
        }
    }

    /// That a decision was carried out is in the log; there may be the next one.
    pub(super) fn on_output_committed(&mut self, turn: &mut Turn<'_>, job: &JobId, reply: Reply) {
        turn.reach("output.committed");
        self.chores.end(&Chore::Output(job.clone()));
        self.on_changed(turn, reply);
        self.commit_output(turn, job);
        self.forget_output(turn, job);
    }

    /// Removes what shows where a job has written whose output is settled for good.
    pub(super) fn forget_output(&self, turn: &mut Turn<'_>, job: &JobId) {
        let is_over = |record: &&JobRecord| record.state.is_terminal() && record.output.pending.is_none();
        if let Some(record) = turn.job(job).filter(is_over) {
            let is_abandoned = turn.state.is_output_abandoned(record);
            turn.act(Effect::ForgetOutput { record: Box::new(record.clone()), is_abandoned });
        }
    }

    /// An attempt is decided: before it is deployed, what older ones have left is settled.
    pub(super) fn roll_back(
        &self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Box<Prepared>,
    ) {
        // If a newer attempt is decided already, that settles what is left, and this one is not deployed.
        let Some(record) = turn.record(job).filter(|record| record.attempt == attempt) else { return };
        turn.reach("output.rollback");
        turn.act(Effect::RollBack { record, placements, prepared });
    }

    pub(super) fn on_rolled_back(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Result<Box<Prepared>>,
    ) {
        // It may have been cancelled meanwhile.
        self.forget_output(turn, &job);
        match prepared {
            Ok(prepared) => self.deploy(turn, job, attempt, placements, *prepared),
            Err(error) => self.schedule(turn, scheduler::Event::Unprepared(job, attempt, error)),
        }
    }
}
