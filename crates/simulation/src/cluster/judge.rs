//! Checks the invariants that must hold at all times, and those that must hold after all faults have healed and all
//! jobs have ended. Expected results are derived from the input alone.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::checkpoint::Trigger;
use weir_coordination::metadata::{JobRecord, SnapshotEntry, State};
use weir_state::manifest::{Manifest, read_manifest};
use weir_types::ids::{JobId, Parallelism, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::quota::{QuotaLevel, QuotaLimits};
use weir_types::restore::ClaimMode;
use weir_types::snapshot::{SnapshotKind, SnapshotState, SourcePositions, StopMode};
use weir_types::splits;
use weir_types::{Code, Result};

use super::jobs::{JobSpec, RestoreSpec};
use super::store::Record;
use super::subtask::Sums;
use super::world::World;

/// How long the disk stays full without other faults, and the deadline for responding to a snapshot request in that
/// time.
const FULL_MS: u64 = 8_000;
const ANSWER_MS: u64 = 4_000;
/// How long the input pauses, and the deadline for checkpointing the records that follow the pause.
const LULL_MS: u64 = 2_500;
const CHECKPOINT_MS: u64 = 2_500;
/// The maximum number of jobs per seed, including restored jobs.
const JOBS_MAX: usize = 4;
/// The time limit for the cluster to recover and for all jobs to end.
const QUIET_MS: u64 = 30_000;

impl World {
    /// Performs random user actions during fault injection.
    pub(super) fn users(&mut self) {
        // A user whose job cannot commit migrates it with a savepoint.
        if let Some(job) = self.store.stalled_job.clone() {
            match self.random.below(25) {
                0 => {
                    let request = RequestId::new(format!("r{}", self.next_number())).unwrap();
                    self.want(&job, request, SnapshotKind::Savepoint, Trigger::User);
                }
                1 => self.restore_any(),
                _ => {}
            }
        }
        for job in self.jobs.keys().cloned().collect::<Vec<_>>() {
            if self.random.chance(100) {
                self.submit(&job);
            }
            if !self.random.chance(self.troubles_of_users()) {
                continue;
            }
            let request = RequestId::new(format!("r{}", self.next_number())).unwrap();
            match self.random.below(20) {
                0..=3 => self.want(&job, request, SnapshotKind::Savepoint, Trigger::User),
                4 => self.want(&job, request, SnapshotKind::Checkpoint, Trigger::User),
                5 => {
                    self.ask_leader(|leader, world| leader.cancel_snapshot(world, &job));
                }
                6 | 10..=12 => self.delete_any(request),
                7 => {
                    let in_flight = self.random.pick(&[Some(0), Some(1), None]);
                    let bytes = self.random.pick(&[Some(5_000), Some(20_000), None]);
                    let limits = QuotaLimits { in_flight, bytes, ..QuotaLimits::default() };
                    self.ask_leader(|leader, _| leader.set_quota(Some(limits)));
                }
                13 => {
                    let to = Parallelism::new(self.random.pick(&[1, 2])).unwrap();
                    self.ask_leader(|leader, world| leader.rescale(world, &job, request, to));
                }
                14 => {
                    if let Some(snapshot) = self.any_savepoint() {
                        self.ask_leader(|leader, world| leader.verify(world, snapshot));
                    }
                }
                15 | 16 => self.restore_any(),
                17 | 18 => {
                    let rebuilds = self.random.chance(500);
                    self.ask_leader(|leader, world| leader.update(world, &job, request, rebuilds));
                }
                19 => {
                    if self.ask_leader(|leader, world| leader.cancel_update(world, &job)) == Some(true) {
                        self.seen("a user cancels an update");
                    }
                }
                8 if self.random.chance(200) => {
                    let mode = self.random.pick(&[StopMode::Suspend, StopMode::Drain]);
                    self.want(&job, request, SnapshotKind::Savepoint, Trigger::Stop(mode));
                }
                9 if self.random.chance(100) => {
                    self.seen("a user cancels a job");
                    self.cancelled.insert(job.clone());
                    self.ask_leader(|leader, world| leader.cancel(world, &job));
                }
                9 if self.random.chance(300) => self.suspend(&job),
                8 | 9 if self.jobs.len() < JOBS_MAX && self.random.chance(400) => drop(self.follow_remedy(&job)),
                _ => {
                    self.ask_leader(|leader, _| leader.set_quota(None));
                }
            }
        }
    }

    fn submit(&mut self, job: &JobId) {
        let unknown = self.ask_leader(|leader, world| leader.job_state(world, job).is_none()).unwrap_or(false);
        if unknown && self.jobs[job].restore.is_none() {
            self.ask_leader(|leader, world| leader.submit(world, job));
        }
    }

    pub(super) fn want(&mut self, job: &JobId, request: RequestId, kind: SnapshotKind, trigger: Trigger) {
        self.ask_leader(|leader, world| leader.want(world, job, request, kind, trigger));
    }

    fn any_savepoint(&mut self) -> Option<SnapshotId> {
        let state = self.leading_state()?;
        let savepoints = state.snapshots.values().filter(|entry| entry.kind == SnapshotKind::Savepoint);
        let ids: Vec<SnapshotId> = savepoints.map(|entry| entry.id.clone()).collect();
        let any = if ids.is_empty() { 0 } else { self.random.below(ids.len() as u64) };
        ids.into_iter().nth(any as usize)
    }

    /// Restores a copy of a job from one of its savepoints, possibly at another parallelism. The original job may still
    /// be running.
    pub(super) fn restore_any(&mut self) {
        let entry = self.any_savepoint().and_then(|id| self.leading_state()?.snapshots.get(&id).cloned());
        let Some(entry) = entry.filter(|_| self.jobs.len() < JOBS_MAX) else { return };
        let old = self.jobs[&entry.job].clone();
        // Nothing pins the start of a partition that is missing from the savepoint.
        let known = entry.sources.iter().map(|source| source.splits.len()).sum::<usize>();
        if known < self.store.streams[&old.stream].len() {
            return;
        }
        let id = JobId::new(format!("{:08}bbbb", 10 + self.jobs.len())).unwrap();
        let restore = RestoreSpec {
            savepoint: entry.id,
            cut: entry.sources,
            claim: self.random.pick(&[ClaimMode::NoClaim, ClaimMode::Claim]),
            allow_duplicates: self.random.chance(700),
            predecessor: None,
        };
        let parallelism = self.random.pick(&[1, 2]);
        self.jobs.insert(id.clone(), JobSpec { id: id.clone(), parallelism, restore: Some(restore), ..old });
        self.ask_leader(|leader, world| leader.restore(world, &id));
    }

    fn delete_any(&mut self, request: RequestId) {
        if let Some(snapshot) = self.any_savepoint() {
            self.ask_leader(|leader, _| leader.delete(snapshot, request));
        }
    }

    /// Returns the current leader's metadata.
    pub(super) fn leading_state(&self) -> Option<State> {
        let member = self.any_leader()?;
        Some(self.places[&member].running.as_ref()?.machine.read().state.clone())
    }

    /// Checks the invariants that must hold at all times.
    pub(super) fn judge(&mut self) {
        let fresh = std::mem::take(&mut self.history.lock().fresh);
        fresh.iter().for_each(|entry| self.judge_contents(entry));
        self.judge_promises();
        if self.now.is_multiple_of(100) {
            self.judge_usage();
        }
    }

    /// Checks that an ended job has no open transaction, and that the output of a completed savepoint is committed.
    fn judge_promises(&self) {
        let ended = std::mem::take(&mut self.history.lock().ended_jobs);
        for job in ended {
            let open = self.store.pending(&job);
            assert!(open.is_empty(), "job {job} has ended with open transactions: {open:?}");
        }
        let resumed = std::mem::take(&mut self.history.lock().resumed_jobs);
        for job in resumed {
            let committed: BTreeSet<u64> = self.jobs.keys().flat_map(|job| self.store.output(job)).collect();
            let skipped: Vec<_> = self.inherited(&job).difference(&committed).copied().collect();
            assert!(skipped.is_empty(), "job {job} resumes after {skipped:?}, which are not committed");
        }
        let savepoints = std::mem::take(&mut self.history.lock().committed_savepoints);
        for entry in savepoints {
            let visible: BTreeSet<u64> =
                self.store.output(&entry.job).into_iter().chain(self.inherited(&entry.job)).collect();
            let mut missing = self.values_before(&entry.job, &entry.sources);
            missing.retain(|value| !visible.contains(value));
            assert!(missing.is_empty(), "{} is completed, but {missing:?} are not committed", entry.id);
        }
    }

    /// Checks that all stored bytes are charged, except for stray files from abandoned writers.
    fn judge_usage(&self) {
        let history = self.history.lock();
        let is_stray = |directory: &str| history.cleaned.iter().any(|snapshot| directory_is_of(directory, snapshot));
        let sizes = self.storage.sizes();
        let stored: u64 = sizes.iter().filter(|(directory, _)| !is_stray(directory)).map(|(_, bytes)| bytes).sum();
        let charged = history.charged;
        assert!(stored <= charged, "{stored} bytes are stored, {charged} are charged: {sizes:?}");
    }

    /// Checks that publishing a manifest did not succeed for an aborted snapshot.
    pub(super) fn judge_manifest(&self, snapshot: &SnapshotId, published: &Result<()>) {
        let history = self.history.lock();
        // After the snapshot's directory is cleaned up, a manifest is only a stray file that nothing refers to.
        let barred = history.aborted.contains(snapshot) && !history.cleaned.contains(snapshot);
        assert!(published.is_err() || !barred, "a manifest of {snapshot} appears after it was aborted");
    }

    /// Checks that a completed snapshot can be restored and that its state matches its cut exactly.
    fn judge_contents(&self, entry: &SnapshotEntry) {
        let store = self.storage.open(&entry.directory);
        let manifest = read_manifest(&store).unwrap_or_else(|error| panic!("{} is complete: {error}", entry.id));
        assert_eq!(manifest.nonce, entry.nonce, "{} is somebody else's", entry.id);
        let sums = self.sums_in(&manifest, &entry.directory);
        let expected = self.sums_before(&entry.job, &entry.sources);
        assert_eq!(sums, expected, "{} does not hold what lies before its cut", entry.id);
    }

    fn sums_in(&self, manifest: &Manifest, directory: &str) -> Sums {
        let mut sums = Sums::new();
        for file in manifest.files() {
            let bytes = self.storage.read(directory, &file.path);
            let bytes = bytes.unwrap_or_else(|| panic!("{directory}/{} is not durable", file.path));
            sums.extend(serde_json::from_slice::<Sums>(&bytes).unwrap());
        }
        sums
    }

    /// Count and sum per key of the input before a cut.
    fn sums_before(&self, job: &JobId, sources: &[SourcePositions]) -> Sums {
        let partitions = &self.store.streams[&self.jobs[job].stream];
        let mut sums = Sums::new();
        for split in sources.iter().flat_map(|source| &source.splits) {
            let partition = splits::parse_partition(&split.split).unwrap();
            for record in &partitions[partition.0 as usize].records[..split.offset as usize] {
                let sum = sums.entry(record.key).or_default();
                *sum = (sum.0 + 1, sum.1 + record.value);
            }
        }
        sums
    }

    // --- the end --------------------------------------------------------------------------------------------------

    /// Stops fault injection and heals all faults.
    pub(super) fn heal(&mut self) {
        self.note(|| "the troubles end".to_owned());
        self.heal_everything();
    }

    /// Checks that snapshot requests fail promptly when the only fault is a full snapshot disk.
    pub(super) fn ask_without_room(&mut self) {
        let full_until = self.now + FULL_MS;
        while self.now < full_until {
            self.storage.fill(true);
            self.start_members();
            if self.now.is_multiple_of(500) && self.now + ANSWER_MS < full_until {
                self.jobs.keys().cloned().collect::<Vec<_>>().iter().for_each(|job| self.want_without_room(job));
            }
            self.step();
        }
        let unanswered = std::mem::take(&mut self.unanswered);
        let kept: Vec<_> = unanswered.iter().filter(|(_, (_, asked))| self.leads(*asked)).map(|(id, _)| id).collect();
        assert!(kept.is_empty(), "the disk is full, and nobody tells {kept:?}: {}", self.describe());
        self.storage.fill(false);
    }

    /// Requests a snapshot unless the job has a pending request. A queued request would have to wait for each earlier
    /// one to fail.
    fn want_without_room(&mut self, job: &JobId) {
        if self.unanswered.values().any(|(of, asked)| of == job && self.leads(*asked)) {
            return;
        }
        let request = RequestId::new(format!("full{}", self.next_number())).unwrap();
        let runs = self.ask_leader(|leader, world| {
            (leader.job_state(world, job) == Some(JobState::Running)).then_some(leader.leadership)
        });
        if let Some(leadership) = runs.flatten() {
            self.seen("somebody wants a snapshot on a full disk");
            self.unanswered.insert(request.clone(), (job.clone(), leadership));
            self.want(job, request, SnapshotKind::Savepoint, Trigger::User);
        }
    }

    /// Pauses the input of a healthy cluster until the jobs are idle, then checks that new records are soon
    /// checkpointed automatically.
    pub(super) fn append_after_a_lull(&mut self) {
        self.pass(LULL_MS);
        let Some(state) = self.leading_state() else { return };
        self.judge_slots(&state);
        let is_checkpointed = |job: &&JobRecord| {
            job.state == JobState::Running && !job.awaits_switch() && job.graph.options.checkpoint_interval_ms.is_some()
        };
        let jobs: Vec<&JobRecord> = state.jobs.values().filter(is_checkpointed).collect();
        let value = self.next_number();
        self.store.streams.values_mut().for_each(|partitions| partitions[0].records.push(Record { key: 0, value }));
        self.pass(CHECKPOINT_MS);
        let Some(later) = self.leading_state() else { return };
        let has_run_on =
            |job: &&JobRecord| is_checkpointed(&&later.jobs[&job.id]) && later.jobs[&job.id].attempt == job.attempt;
        for job in jobs.into_iter().filter(has_run_on) {
            self.seen("a record comes after a lull");
            let cut = later.recovery_point(&job.id).map(|entry| entry.sources.clone()).unwrap_or_default();
            let is_held = self.values_before(&job.id, &cut).contains(&value);
            assert!(is_held, "no checkpoint of {} holds what has come after a lull: {}", job.id, self.describe());
        }
    }

    /// Advances time without faults or quotas.
    pub(super) fn pass(&mut self, ms: u64) {
        let until = self.now + ms;
        while self.now < until {
            self.start_members();
            if self.now.is_multiple_of(500) {
                self.ask_leader(|leader, _| leader.set_quota(None));
            }
            self.step();
        }
    }

    fn start_members(&mut self) {
        for member in self.member_ids() {
            if self.places[&member].running.is_none() {
                self.start_member(member);
            }
        }
    }

    /// Stops every job with a savepoint once it has read everything, and waits until nothing is left to do.
    pub(super) fn end_jobs(&mut self) {
        let end_by = self.now + QUIET_MS;
        let mut healed = false;
        while !self.now.is_multiple_of(100) || !self.is_settled() {
            assert!(self.now < end_by, "it does not come to rest: {}", self.describe());
            self.start_members();
            if !healed && self.now.is_multiple_of(500) {
                healed = self.ask_leader(|leader, _| leader.set_quota(None)).is_some();
            }
            if self.now.is_multiple_of(500) {
                // Repeat the requests, because the leader that received them may have failed.
                self.ask_leader(|leader, _| leader.set_quota(None));
                self.jobs.keys().cloned().collect::<Vec<_>>().iter().for_each(|job| self.stop(job));
            }
            self.step();
        }
    }

    fn stop(&mut self, job: &JobId) {
        self.submit(job);
        let state = self.ask_leader(|leader, world| leader.job_state(world, job)).flatten();
        if state != Some(JobState::Running) || !self.has_read_all(job) {
            return;
        }
        let request = RequestId::new(format!("stop{}", self.next_number())).unwrap();
        let mode = self.random.pick(&[StopMode::Suspend, StopMode::Drain]);
        self.want(job, request, SnapshotKind::Savepoint, Trigger::Stop(mode));
    }

    /// Returns whether the job's subtasks have consumed all input. Their state is verified separately.
    fn has_read_all(&self, job: &JobId) -> bool {
        let written: BTreeSet<u64> = self.store.everything(job).into_iter().chain(self.inherited(job)).collect();
        let stream = &self.store.streams[&self.jobs[job].stream];
        stream.iter().flat_map(|partition| &partition.records).all(|record| written.contains(&record.value))
    }

    /// Returns the values that were consumed before the savepoint from which `job` was restored.
    fn inherited(&self, job: &JobId) -> BTreeSet<u64> {
        self.jobs[job].restore.iter().flat_map(|restore| self.values_before(job, &restore.cut)).collect()
    }

    fn is_settled(&self) -> bool {
        let Some(state) = self.leading_state() else { return false };
        let idle = self.any_leader().is_some_and(|member| {
            let running = self.places[&member].running.as_ref();
            running.and_then(|running| running.leader.as_ref()).is_some_and(|leader| leader.is_idle())
        });
        let ended =
            |spec: &JobSpec| state.jobs.get(&spec.id).map_or(spec.restore.is_some(), |job| job.state.is_terminal());
        idle && self.jobs.values().all(ended) && self.live_attempts().is_empty() && self.is_clean(&state).is_ok()
    }

    /// Checks that every remaining resource has an owner. The error names the leaked ones.
    fn is_clean(&self, state: &State) -> std::result::Result<(), String> {
        let open: Vec<&SnapshotId> = state
            .snapshots
            .values()
            .filter(|entry| match entry.state {
                SnapshotState::Completed => false,
                SnapshotState::Failed => entry.charged_bytes > 0,
                _ => true,
            })
            .map(|entry| &entry.id)
            .collect();
        if !state.arrivals.is_empty() {
            return Err(format!("requests have no outcome: {:?}", state.arrivals.keys()));
        }
        if let Some((request, entries)) = self.history.lock().outcomes.iter().find(|(_, entries)| entries.len() != 1) {
            return Err(format!("request {request} needs exactly one catalogue entry, and has {entries:?}"));
        }
        if !open.is_empty() {
            return Err(format!("snapshots are not over: {open:?}"));
        }
        let completed = || state.snapshots.values().filter(|entry| entry.state == SnapshotState::Completed);
        let sizes = self.storage.sizes();
        let directories: BTreeSet<&str> = completed().map(|entry| entry.directory.as_str()).collect();
        let found: BTreeSet<&str> = sizes.keys().map(String::as_str).collect();
        if directories != found {
            return Err(format!("directories {found:?} are left, not {directories:?}"));
        }
        let stored = sizes.values().sum::<u64>();
        let charged = state.usage(&QuotaLevel::Cluster).bytes;
        if stored != charged {
            return Err(format!("{stored} bytes are stored, {charged} are charged"));
        }
        let slots = self.leaked_slots(state);
        if !slots.is_empty() {
            return Err(format!("replication slots are left: {slots:?}"));
        }
        if !self.store.groups().is_empty() {
            return Err(format!("reader groups of ended jobs are left: {:?}", self.store.groups()));
        }
        let holders: BTreeSet<&str> = self.store.pins.keys().map(|(_, holder)| holder.as_str()).collect();
        let holding: BTreeSet<&str> = completed().map(|entry| entry.id.as_str()).collect();
        if holders != holding {
            return Err(format!("pins are left of {holders:?}, not of {holding:?}"));
        }
        let pending: Vec<_> = self.jobs.keys().flat_map(|job| self.store.pending(job)).collect();
        match pending.is_empty() {
            true => Ok(()),
            false => Err(format!("transactions are left: {pending:?}")),
        }
    }

    /// Checks the invariants that must hold after all jobs have ended.
    pub(super) fn judge_end(&mut self) {
        let state = self.leading_state().unwrap();
        self.judge_slots(&state);
        for (id, spec) in self.jobs.clone() {
            // The job's restore was rejected.
            let Some(record) = state.jobs.get(&id) else { continue };
            let rightly = match record.state {
                JobState::Stopped => record.stopped_by.is_some(),
                JobState::Cancelled => self.cancelled.contains(&id),
                JobState::Suspended => self.suspended.contains(&id),
                JobState::Failed => {
                    let has_lost = record.failures.last().is_some_and(|error| error.code == Code::OutputLost);
                    has_lost && self.jobs.keys().any(|job| !self.store.timed_out(job).is_empty())
                }
                _ => false,
            };
            assert!(rightly, "job {id} ended as {}: {:?}", record.state, record.failures.last());
            let last = self.history.lock().cuts.get(&id).map(|(_, sources)| sources.clone()).unwrap_or_default();
            let counts = counts(self.store.output(&id));
            let mut input = self.values_before(&id, &last);
            let inherited = self.inherited(&id);
            input.retain(|value| !inherited.contains(value));
            if record.output.lost_since.is_some() {
                // All rows but the lost ones are committed.
                self.seen("a job fails because its output is lost");
                let timed_out = self.store.timed_out(&id);
                input.retain(|value| counts.contains_key(value) || !timed_out.contains(value));
            }
            if spec.transactional {
                let expected: BTreeMap<u64, u32> = input.into_iter().map(|value| (value, 1)).collect();
                assert_eq!(counts, expected, "the committed output of {id} is not its input before {last:?}");
            } else {
                let lost: Vec<_> = input.iter().filter(|value| !counts.contains_key(value)).collect();
                assert!(lost.is_empty(), "{id} lost {lost:?}");
            }
        }
        for entry in state.snapshots.values().filter(|entry| entry.state == SnapshotState::Completed) {
            self.judge_contents(entry);
        }
    }

    fn values_before(&self, job: &JobId, sources: &[SourcePositions]) -> Vec<u64> {
        let partitions = &self.store.streams[&self.jobs[job].stream];
        let splits = sources.iter().flat_map(|source| &source.splits);
        let before = splits.flat_map(|split| {
            let partition = splits::parse_partition(&split.split).unwrap();
            &partitions[partition.0 as usize].records[..split.offset as usize]
        });
        before.map(|record| record.value).collect()
    }

    fn describe(&self) -> String {
        let state = self.leading_state();
        let clean = state.as_ref().map(|state| self.is_clean(state));
        let jobs: Option<Vec<_>> =
            state.as_ref().map(|state| state.jobs.values().map(|job| (&job.id, job.state, job.attempt)).collect());
        let leader = self.any_leader().and_then(|member| {
            let running = self.places[&member].running.as_ref()?;
            running.leader.as_ref().map(|leader| leader.describe())
        });
        format!("jobs {jobs:?}, leader {leader:?}, attempts {:?}, {clean:?}", self.live_attempts())
    }
}

fn counts(values: Vec<u64>) -> BTreeMap<u64, u32> {
    let mut counts = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts
}

/// Returns whether a directory belongs to a snapshot, based on their names.
fn directory_is_of(directory: &str, snapshot: &SnapshotId) -> bool {
    let name = snapshot.as_str();
    directory.ends_with(name)
        || name.strip_prefix("sp-").is_some_and(|rest| directory.ends_with(&format!("savepoint-{rest}")))
}
