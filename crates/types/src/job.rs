//! The job lifecycle. [`JobState::next`] is the only transition function, and a job never leaves a terminal state.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::ids::{Attempt, ChainId, SubtaskIndex, TaskManagerId};
use crate::time::Millis;

/// The record of a failed attempt: the location, the cause and the consequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFailure {
    /// The time at which the JobManager learned of the failure.
    pub at: Millis,
    /// The attempt.
    pub attempt: Attempt,
    /// The subtask that failed first, or `None` if the cause is outside the subtasks.
    pub subtask: Option<(ChainId, SubtaskIndex)>,
    /// The TaskManager that the subtask ran on, or that was lost.
    pub task_manager: Option<TaskManagerId>,
    /// The root cause.
    pub error: Error,
    /// The consequence for the job.
    pub followed: Followed,
}

/// The consequence of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The job restarts after a delay, once slots are available.
    Restart {
        /// The delay.
        delay_ms: u64,
    },
    /// The job restarts after a delay, but this does not count as a failure. It is waiting for an unavailable service
    /// that an attempt needs in order to start.
    Wait {
        /// The delay.
        delay_ms: u64,
    },
    /// The job has failed.
    Fail,
}

impl Followed {
    /// Returns the delay before the job restarts, or `None` if it does not restart.
    pub fn restart_after_ms(self) -> Option<u64> {
        match self {
            Self::Restart { delay_ms } | Self::Wait { delay_ms } => Some(delay_ms),
            Self::Fail => None,
        }
    }

    /// Returns whether the attempt counts as a failure of the job.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Wait { .. })
    }
}

/// State of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum JobState {
    /// Accepted, waiting for slots.
    Created,
    /// Deployed, but not all subtasks are running yet.
    Starting,
    /// All subtasks are running.
    Running,
    /// An attempt has failed. The next one is waiting for the restart delay and for slots.
    Restarting,
    /// A stop with savepoint is in progress.
    Stopping,
    /// Being cancelled.
    Cancelling,
    /// An error has ended the job, and its open transactions are being aborted.
    Failing,
    /// All input was read, all output is durable.
    Finished,
    /// Ended by a stop with savepoint.
    Stopped,
    /// Cancelled by a user.
    Cancelled,
    /// Ended by an error.
    Failed,
    /// Ended by a user without waiting for its subtasks or sinks. Its checkpoints are retained.
    Suspended,
}

/// An event that can change a job's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JobChange {
    /// An attempt is deployed.
    Deploy,
    /// All subtasks are running, or a stop was aborted while they kept running.
    Run,
    /// The attempt has failed.
    Restart,
    /// A stop with savepoint begins.
    Stop,
    /// A user has requested cancellation.
    Cancel,
    /// All subtasks have finished.
    Finish,
    /// The stop's savepoint is complete and all subtasks have ended.
    EndStopped,
    /// All subtasks of a cancelled job have ended.
    EndCancelled,
    /// The job has failed permanently.
    Fail,
    /// A user has suspended the job.
    Suspend,
}

impl JobState {
    /// Returns the state after `change`, or `None` if the change is not valid in this state.
    pub fn next(self, change: JobChange) -> Option<Self> {
        use JobState::{
            Cancelled, Cancelling, Created, Failed, Failing, Finished, Restarting, Running, Starting, Stopped,
            Stopping, Suspended,
        };
        match (self, change) {
            (Finished | Stopped | Cancelled | Failed | Suspended, _) => None,
            (_, JobChange::Suspend) => Some(Suspended),
            (Created | Restarting, JobChange::Deploy) => Some(Starting),
            (Starting | Stopping, JobChange::Run) => Some(Running),
            (Created | Starting | Running | Restarting | Stopping, JobChange::Restart) => Some(Restarting),
            (Running, JobChange::Stop) => Some(Stopping),
            (Created | Starting | Running | Restarting | Stopping, JobChange::Cancel) => Some(Cancelling),
            (Starting | Running | Stopping, JobChange::Finish) => Some(Finished),
            (Starting | Running | Restarting | Stopping, JobChange::EndStopped) => Some(Stopped),
            (Cancelling, JobChange::EndCancelled) => Some(Cancelled),
            (Created | Starting | Running | Restarting | Stopping | Failing, JobChange::Fail) => Some(Failed),
            _ => None,
        }
    }

    /// Returns whether the state is final.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Finished | Self::Stopped | Self::Cancelled | Self::Failed | Self::Suspended)
    }

    /// The name users see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "CREATED",
            Self::Starting => "STARTING",
            Self::Running => "RUNNING",
            Self::Restarting => "RESTARTING",
            Self::Stopping => "STOPPING",
            Self::Cancelling => "CANCELLING",
            Self::Failing => "FAILING",
            Self::Finished => "FINISHED",
            Self::Stopped => "STOPPED",
            Self::Cancelled => "CANCELLED",
            Self::Failed => "FAILED",
            Self::Suspended => "SUSPENDED",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGES: [JobChange; 9] = [
        JobChange::Deploy,
        JobChange::Run,
        JobChange::Restart,
        JobChange::Stop,
        JobChange::Cancel,
        JobChange::Finish,
        JobChange::EndStopped,
        JobChange::EndCancelled,
        JobChange::Fail,
    ];

    #[test]
    fn terminal_states_absorb() {
        for state in [JobState::Finished, JobState::Stopped, JobState::Cancelled, JobState::Failed, JobState::Suspended]
        {
            assert!(state.is_terminal());
            assert!(CHANGES.iter().all(|change| state.next(*change).is_none()), "{state}");
        }
    }

    #[test]
    fn a_cancelled_job_ends_cancelled_and_nothing_else() {
        for change in CHANGES {
            let next = JobState::Cancelling.next(change);
            assert_eq!(next, (change == JobChange::EndCancelled).then_some(JobState::Cancelled), "{change:?}");
        }
    }

    #[test]
    fn a_job_that_is_not_deployed_cannot_run_or_finish() {
        for state in [JobState::Created, JobState::Restarting] {
            assert_eq!(state.next(JobChange::Run), None);
            assert_eq!(state.next(JobChange::Finish), None);
        }
    }
}
