//! Rotates the key from which job tokens are derived.
//!
//! A subtask keeps the token with which it was deployed, and every deployment uses the current key.
//!
//! Invariant: a replaced key is valid for a job only while that job has a subtask that started before the replacement.

use std::collections::BTreeMap;

use weir_types::access::Secret;
use weir_types::ids::{Attempt, JobId};
use weir_types::{Code, Error, Result};

use super::{JobRecord, State};

/// The maximum number of replaced keys that are still in use. Each one adds a token per job to the store's keyring.
const RETIRED_KEYS_MAX: usize = 8;

/// A replaced key whose tokens running subtasks may still hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiredJobKey {
    /// The key.
    pub key: Secret,
    /// The latest attempt of each job that needed a token when the key was replaced.
    pub attempts: BTreeMap<JobId, Attempt>,
}

impl RetiredJobKey {
    /// Returns whether a subtask of `job` may hold a token of this key.
    fn is_used_by(&self, job: &JobRecord) -> bool {
        // The restart of one region leaves the subtasks of other regions running.
        let oldest = job.placements.iter().filter_map(|placement| placement.started_in).min().unwrap_or(job.attempt);
        self.attempts.get(&job.id).is_some_and(|last| oldest <= *last)
    }
}

impl State {
    /// Returns the jobs that need a token for the stream store.
    pub fn jobs_with_tokens(&self) -> impl Iterator<Item = &JobRecord> {
        self.jobs.values().filter(|job| !job.state.is_terminal() && job.graph.has_streams())
    }

    /// Returns the keys whose tokens are valid for `job`, starting with the current key.
    pub fn job_keys<'a>(&'a self, job: &'a JobRecord) -> impl Iterator<Item = &'a Secret> {
        let retired = self.access.retired_job_keys.iter().filter(|retired| retired.is_used_by(job));
        self.access.job_key.iter().chain(retired.map(|retired| &retired.key))
    }

    pub(super) fn rotate_job_key(&mut self, key: Secret) -> Result<()> {
        let attempts = self.jobs_with_tokens().map(|job| (job.id.clone(), job.attempt)).collect();
        let mut retired = self.access.retired_job_keys.clone();
        retired.extend(self.access.job_key.clone().map(|key| RetiredJobKey { key, attempts }));
        retired.retain(|retired| self.jobs_with_tokens().any(|job| retired.is_used_by(job)));
        if retired.len() > RETIRED_KEYS_MAX {
            let jobs = self.jobs_with_tokens().filter(|job| retired[0].is_used_by(job));
            let jobs: Vec<&str> = jobs.map(|job| job.id.as_str()).collect();
            let message = format!("running jobs still use {RETIRED_KEYS_MAX} earlier job keys");
            return Err(Error::new(Code::ResourceExhausted, message)
                .with_detail(format!("these jobs use the oldest key: {}", jobs.join(", ")))
                .with_hint("Rescale these jobs, or stop them and resume them from their savepoints."));
        }
        self.access.retired_job_keys = retired;
        self.access.job_key = Some(key);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use weir_types::deployment::Placement;
    use weir_types::ids::{ChainId, SubtaskIndex};
    use weir_types::time::Millis;

    use super::super::AccessChange;
    use super::super::fixture::{job, run};
    use super::super::output::tests::graph_to;
    use super::*;

    fn state_with_job() -> State {
        let mut state = State::default();
        state.access.job_key = Some(Secret::new("old"));
        run(&mut state, 1, "clicks", None);
        state.jobs.get_mut(&job(1)).unwrap().graph = graph_to("test/out");
        state
    }

    fn rotate(state: &mut State, request: &str, key: &str) -> Result<()> {
        let change = AccessChange::RotateJobKey { request: Some(request.parse()?), key: Secret::new(key) };
        state.change_access(Millis(1), change).map(drop)
    }

    fn restart(state: &mut State, started_in: Option<Attempt>) {
        let record = state.jobs.get_mut(&job(1)).unwrap();
        record.attempt.0 += 1;
        record.placements = vec![Placement {
            chain: ChainId(0),
            index: SubtaskIndex(0),
            task_manager: "tm".parse().unwrap(),
            slot: 0,
            data_address: String::new(),
            started_in,
        }];
    }

    fn valid_keys(state: &State) -> Vec<&str> {
        state.job_keys(&state.jobs[&job(1)]).map(Secret::reveal).collect()
    }

    #[test]
    fn a_replaced_key_is_valid_until_every_subtask_has_restarted() {
        let mut state = state_with_job();
        rotate(&mut state, "r", "new").unwrap();
        rotate(&mut state, "r", "retry").unwrap();
        assert_eq!(valid_keys(&state), ["new", "old"]);
        restart(&mut state, Some(Attempt(1)));
        assert_eq!(valid_keys(&state), ["new", "old"]);
        restart(&mut state, None);
        assert_eq!(valid_keys(&state), ["new"]);
    }

    #[test]
    fn only_keys_in_use_count_towards_the_limit() {
        let mut state = state_with_job();
        for number in 0..RETIRED_KEYS_MAX {
            rotate(&mut state, &format!("r{number}"), "earlier").unwrap();
        }
        assert_eq!(rotate(&mut state, "a", "rejected").unwrap_err().code, Code::ResourceExhausted);
        restart(&mut state, None);
        rotate(&mut state, "b", "new").unwrap();
        assert_eq!(valid_keys(&state), ["new", "earlier"]);
    }
}
