//! Measures how a subtask spends its time.
//!
//! A subtask is busy while its future is being polled. Between polls, it waits for the resource that was not ready
//! during the last poll, or else it is idle. A report includes the current activity up to the present, so a subtask
//! that is blocked indefinitely is reported correctly although it never runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::clock::BarrierClock;
use weir_types::ids::{Attempt, OperatorId};
use weir_types::load::{OperatorProgress, SubtaskLoad};

use crate::sink::PendingRows;

/// What a subtask is doing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Activity {
    #[default]
    Idle,
    Busy,
    OutputWait,
    StateWait,
    SinkWait,
}

/// The time measurements and operator counters of one subtask. Its compute thread writes them, and heartbeats read them.
#[derive(Debug, Default)]
pub struct LoadMeter(Mutex<MeterState>);

#[derive(Debug, Default)]
struct MeterState {
    started_in: Option<Attempt>,
    /// The current activity and its start.
    current: Option<(Activity, Instant)>,
    /// The activity that follows the current poll.
    next: Activity,
    /// The duration of the completed activities, indexed by [`Activity`].
    spent: [Duration; 5],
    operators: Vec<OperatorProgress>,
    /// These counters are read for each report, because they also change while the subtask is idle.
    sinks: BTreeMap<OperatorId, PendingRows>,
    frequent_key: Option<String>,
    may_have_backlog: bool,
    barrier_clock: Option<Arc<BarrierClock>>,
}

impl MeterState {
    fn enter(&mut self, activity: Activity) {
        let now = Instant::now();
        if let Some((previous, since)) = self.current.replace((activity, now)) {
            self.spent[previous as usize] += now.saturating_duration_since(since);
        }
    }
}

impl LoadMeter {
    fn state(&self) -> MutexGuard<'_, MeterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the attempt in which the subtask starts to run.
    pub(crate) fn start(&self, attempt: Attempt) {
        self.state().started_in = Some(attempt);
    }

    /// Measures one poll of the subtask's future.
    pub(crate) fn measure<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.state().enter(Activity::Busy);
        let result = poll();
        let mut state = self.state();
        let next = std::mem::take(&mut state.next);
        state.enter(next);
        result
    }

    /// Returns `poll`. If it is pending, the time until the subtask is polled again counts as `wait`.
    pub(crate) fn wait_if_pending<T>(&self, wait: Activity, poll: Poll<T>) -> Poll<T> {
        if poll.is_pending() {
            self.state().next = wait;
        }
        poll
    }

    /// Replaces the counters of the operators with those that `collect` appends.
    pub(crate) fn set_operators(&self, collect: impl FnOnce(&mut Vec<OperatorProgress>)) {
        let operators = &mut self.state().operators;
        operators.clear();
        collect(operators);
    }

    /// Sets [`SubtaskLoad::frequent_key`].
    pub(crate) fn set_frequent_key(&self, key: Option<String>) {
        self.state().frequent_key = key;
    }

    /// Sets [`SubtaskLoad::may_have_backlog`].
    pub(crate) fn set_may_have_backlog(&self, may_have_backlog: bool) {
        self.state().may_have_backlog = may_have_backlog;
    }

    /// Sets the clock that decides [`SubtaskLoad::awaits_barrier`].
    pub(crate) fn watch_clock(&self, clock: Option<Arc<BarrierClock>>) {
        self.state().barrier_clock = clock;
    }

    /// Includes the pending rows of a sink in the reports.
    pub(crate) fn watch_sink(&self, sink: OperatorId, pending: PendingRows) {
        self.state().sinks.insert(sink, pending);
    }

    /// Returns the measurements up to `now`, or `None` if the subtask does not run yet.
    pub fn report(&self, now: Instant) -> Option<SubtaskLoad> {
        let state = self.state();
        let (activity, since) = state.current?;
        let mut operators = state.operators.clone();
        for operator in &mut operators {
            operator.pending_rows = state.sinks.get(&operator.id).map(PendingRows::count).or(operator.pending_rows);
        }
        let attributed_us: u64 = operators.iter().map(|operator| operator.busy_us).sum();
        if let Some(head) = operators.first_mut() {
            head.busy_us += micros(state.spent[Activity::Busy as usize]).saturating_sub(attributed_us);
        }
        let mut spent = state.spent;
        spent[activity as usize] += now.saturating_duration_since(since);
        let [_, busy_us, output_wait_us, state_wait_us, sink_wait_us] = spent.map(micros);
        let elapsed_us = micros(spent.iter().sum());
        let started_in = state.started_in?;
        Some(SubtaskLoad {
            started_in,
            elapsed_us,
            busy_us,
            output_wait_us,
            state_wait_us,
            sink_wait_us,
            operators,
            frequent_key: state.frequent_key.clone(),
            may_have_backlog: state.may_have_backlog,
            awaits_barrier: state.barrier_clock.as_ref().is_some_and(|clock| clock.awaits_barrier()),
        })
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_reported_before_it_ends() {
        let meter = LoadMeter::default();
        assert_eq!(meter.report(Instant::now()), None);
        meter.start(Attempt(1));
        for (poll, expected_us) in [(Poll::Pending, 3_000), (Poll::Ready(()), 0)] {
            assert_eq!(meter.measure(|| meter.wait_if_pending(Activity::SinkWait, poll)), poll);
            let now = Instant::now();
            let [before, after] = [now, now + Duration::from_millis(3)].map(|at| meter.report(at).unwrap());
            assert_eq!(after.elapsed_us - before.elapsed_us, 3_000);
            assert_eq!(after.sink_wait_us - before.sink_wait_us, expected_us);
        }
    }
}
