//! Tests how often an idle job takes checkpoints, and which events end its idle period.

use weir_types::control::{FromTaskManager, SubtaskProgress};
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind, SnapshotTimings, SubtaskSnapshot};

use super::*;

/// A running job with a checkpoint interval of ten seconds. Its TaskManager, store and storage respond immediately.
struct Running {
    cluster: Cluster,
    job: JobId,
    rows: u64,
}

impl Running {
    fn retaining(checkpoints: u32) -> Self {
        let mut state = State::default();
        let job = reading(&mut state);
        let options = &mut state.jobs.get_mut(&job).unwrap().graph.options;
        (options.checkpoint_interval_ms, options.checkpoints_retained) = (Some(10_000), checkpoints);
        let mut running = Self { cluster: Cluster::led(state), job, rows: 0 };
        running.cluster.tell(Event::TakeOver);
        let runs = running.subtasks().map(|subtask| SubtaskStatus::new(subtask, SubtaskState::Running));
        running.cluster.register_with(1, runs.to_vec());
        running
    }

    fn subtasks(&self) -> [SubtaskId; 2] {
        [0, 1].map(|index| SubtaskId {
            job: self.job.clone(),
            chain: ChainId(0),
            index: SubtaskIndex(index),
            attempt: Attempt(1),
        })
    }

    /// Advances time with one heartbeat per second. Returns the seconds, counted from 1, in which a snapshot completed.
    fn pass(&mut self, seconds: u64) -> Vec<u64> {
        let second = |_: &u64| {
            self.cluster.now += 1_000;
            let progress = self.subtasks().map(|subtask| SubtaskProgress {
                subtask,
                rows_in: self.rows,
                rows_out: self.rows,
                late_rows: 0,
                watermark_ms: i64::MIN,
                state_bytes: 0,
                spill: Default::default(),
                lag: None,
                load: None,
                splits: Vec::new(),
                warnings: Vec::new(),
            });
            self.play(said(FromTaskManager::Heartbeat(progress.to_vec()))) + self.play(Event::Tick) > 0
        };
        (1..=seconds).filter(second).collect()
    }

    /// Delivers an event to the leader and responds to its requests. Returns the number of completed snapshots.
    fn play(&mut self, event: Event) -> usize {
        let mut events = VecDeque::from([event]);
        let mut completed = 0;
        while let Some(event) = events.pop_front() {
            for effect in self.cluster.tell(event) {
                completed += usize::from(matches!(effect, Effect::KeepPositions(..)));
                events.extend(self.answers(effect));
            }
        }
        completed
    }

    fn answers(&self, effect: Effect) -> Vec<Event> {
        let job = self.job.clone();
        let step = |step| Event::Step(self.job.clone(), step);
        let answer = match effect {
            Effect::StartGroups { snapshot, .. } => step(checkpoint::Event::GroupsStarted(snapshot, Ok(()))),
            Effect::Send(_, _, ToTaskManager::Trigger(trigger)) => {
                let ack = |subtask: SubtaskId| {
                    let splits = if subtask.index.0 == 0 { vec![split("a")] } else { Vec::new() };
                    said(FromTaskManager::SnapshotAcked(SubtaskSnapshot {
                        subtask,
                        barrier: trigger.barrier.id,
                        snapshot: trigger.barrier.snapshot.clone(),
                        operators: vec![OperatorSnapshot { uid: "src".to_owned(), splits, ..Default::default() }],
                        timings: SnapshotTimings::default(),
                    }))
                };
                return self.subtasks().map(ack).into();
            }
            Effect::Draft(_, entry, _) => {
                Event::Drafted { job, snapshot: entry.id, draft: Ok(Draft { written: 0, bytes: 10 }) }
            }
            Effect::Publish { snapshot, .. } => step(checkpoint::Event::Published(snapshot, Ok(()))),
            Effect::KeepPositions(_, entry) => Event::Kept(entry.id),
            Effect::Remove(entry, _) => Event::Removed { snapshot: entry.id, result: Ok(()) },
            _ => return Vec::new(),
        };
        vec![answer]
    }

    fn recovery_point(&self) -> &SnapshotEntry {
        self.cluster.state.recovery_point(&self.job).unwrap()
    }
}

fn said(message: FromTaskManager) -> Event {
    Event::Message { from: TaskManagerId::new("tm").unwrap(), session: SessionId(1), message }
}

#[test]
fn an_idle_job_takes_few_checkpoints_and_one_as_soon_as_a_row_is_heard_of() {
    let mut job = Running::retaining(1);
    assert_eq!(job.pass(1_300), [10, 20, 30, 40, 50, 60, 660, 1_260]);
    job.rows += 1;
    assert_eq!(job.pass(300), [1, 11, 21, 31, 41, 51]);
}

#[test]
fn a_job_is_not_idle_while_it_retains_a_checkpoint_whose_pins_hold_more() {
    let mut job = Running::retaining(9);
    assert_eq!(job.pass(300), [10, 20, 30, 40, 50, 60, 70, 80, 90]);
}

#[test]
fn idle_job_takes_a_savepoint_immediately_and_a_checkpoint_releases_it() {
    let mut job = Running::retaining(1);
    job.pass(100);
    let request = checkpoint::Request {
        id: RequestId::new("r").unwrap(),
        kind: SnapshotKind::Savepoint,
        trigger: Trigger::User,
        directory: None,
        timeout_ms: None,
        owner: String::new(),
        annotations: Annotations::default(),
        evict: false,
    };
    assert_eq!(job.play(Event::Step(job.job.clone(), checkpoint::Event::Requested(request))), 1);
    assert_eq!(job.recovery_point().kind, SnapshotKind::Savepoint);
    assert_eq!(job.pass(300), [1]);
    assert_eq!(job.recovery_point().kind, SnapshotKind::Checkpoint);
}

#[test]
fn an_idle_job_replaces_a_checkpoint_that_proves_damaged() {
    let mut job = Running::retaining(1);
    job.pass(100);
    let snapshot = job.recovery_point().id.clone();
    let damage = Some(weir_types::Error::new(weir_types::Code::Corrupt, "a block is wrong"));
    job.play(Event::Verified { snapshot: snapshot.clone(), found: Ok(Verdict { findings: 1, damage }) });
    assert_eq!(job.pass(300), [1]);
    assert_ne!(job.recovery_point().id, snapshot);
}
