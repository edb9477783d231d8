//! Executes the effects of the production leader core on the fake store, the fake snapshot storage and the simulated
//! TaskManager connections.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use weir_coordination::checkpoint::{self, Contents, Marked, SubtaskKey};
use weir_coordination::leader::{Draft, Effect, Event, SlotEffect, Unprepared, Verdict};
use weir_coordination::metadata::{Command, JobRecord, ReaderGroup, SnapshotEntry};
use weir_state::manifest::{Manifest, encoded_bytes, publish_manifest, read_manifest};
use weir_types::control::{SnapshotOutcome, ToTaskManager};
use weir_types::deployment::SplitAssignment;
use weir_types::group::GroupActor;
use weir_types::ids::{Attempt, ClusterId, JobId, PartitionId, PinHolder, ReaderId, SnapshotId};
use weir_types::output::Settlement;
use weir_types::snapshot::{SnapshotKind, SourcePositions, SplitPosition};
use weir_types::splits;
use weir_types::stream::{Offset, StreamCut};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::steps::{Step, call, call_found, mark, removal};
use super::{Leader, Then, planted};
use crate::cluster::cost::{record_message, timed};
use crate::cluster::store::Call;
use crate::cluster::world::{Planted, World};

/// The store drops a group checkpoint this long after its snapshot's deadline.
const DEADLINE_SLACK_MS: u64 = 1_000;

impl Leader {
    pub(super) fn carry_out(&mut self, world: &mut World, effect: Effect) {
        match effect {
            Effect::Next(event) => self.dispatch(world, event),
            Effect::Commit(command, then) => {
                if let Command::Complete(completion) = &command
                    && planted(world, Planted::EarlyNotify)
                {
                    self.notify_early(world, &completion.snapshot);
                }
                self.commit(command, Then::Core(then));
            }
            Effect::Send(_, session, message) => {
                if let ToTaskManager::Deploy(deployment) = &message {
                    self.deployed.insert(deployment.job.clone());
                }
                if let ToTaskManager::ReleaseInput(release) = &message
                    && let Some(slot) = world.jobs[&release.job].slot.clone()
                {
                    world.confirm_slot(&slot, release.offset).unwrap();
                }
                record_message(&message);
                world.send_down(session.0, message);
            }
            Effect::SessionOver { task_manager, is_lost: true, .. } => {
                world.seen("a silent TaskManager is given up");
                self.sessions.remove(&task_manager);
            }
            Effect::SessionOver { task_manager, session, .. } => {
                let delay = world.work_delay();
                let leadership = self.leadership;
                world.after(delay, move |world| {
                    if !world.managers.contains_key(&task_manager) {
                        world.tell_leader(leadership, Event::Gone { task_manager, session });
                    }
                });
            }
            Effect::Answer(request, result) => world.answered(&request, &result),
            Effect::Rescaled { request, result, .. } => {
                world.note(|| format!("answer to {request}: {result:?}"));
                if matches!(result, Ok(Some((from, to))) if from != to) {
                    world.seen("a user rescales a job");
                }
            }
            Effect::VerificationEnded(_, result) => {
                if result.is_ok() {
                    world.seen("a user verifies a snapshot");
                }
            }
            Effect::RestoreRefused(_, error) => {
                world.note(|| format!("a restore is refused: {error}"));
                world.seen("a restore is refused");
            }
            Effect::Reach("update.rebuilding") => world.seen("an update rebuilds"),
            Effect::Reach("update.switched") => world.seen("an update switches"),
            // The simulation has no watchers other than requesters that get a response, and no output directories.
            Effect::Reach(_)
            | Effect::JobChanged(_)
            | Effect::JobOver(_)
            | Effect::SnapshotEnded(_)
            | Effect::RemovalTried(_)
            | Effect::ForgetOutput { .. } => {}
            Effect::DropDraft(snapshot) => drop(self.drafts.remove(&snapshot)),
            Effect::NoteRefusal(..) => world.seen("a reservation is refused"),
            Effect::Draft(record, entry, contents) => self.draft(world, &record, &entry, *contents),
            Effect::Publish { job, snapshot, directory, .. } => self.publish(world, job, snapshot, directory),
            Effect::Settle(_)
            | Effect::ReadSnapshot { .. }
            | Effect::MarkAborted(_)
            | Effect::Verify(_)
            | Effect::Remove(..)
            | Effect::Sweep { .. } => {
                self.work_on_storage(world, effect);
            }
            Effect::Prepare { .. }
            | Effect::LookForSplits { .. }
            | Effect::RollBack { .. }
            | Effect::SettleOutput(..)
            | Effect::DeleteGroups(_)
            | Effect::StartGroups { .. }
            | Effect::KeepPositions(..)
            | Effect::ReleaseGroups(..) => self.work_in_store(world, effect),
            Effect::CheckPartitions { record, source } => {
                let found = world.jobs[&record.id].splits(&world.store, world.now);
                self.work(world, Vec::new(), move |looked| {
                    let found = looked.map(|()| found);
                    Event::PartitionsChecked { job: record.id, attempt: record.attempt, source, found }
                });
            }
            Effect::Slot(effect) => self.work_on_slot(world, effect),
            Effect::Copy(_) | Effect::StopCopying(..) | Effect::DeleteShared(..) | Effect::Examine { .. } => {
                panic!("the simulation has no imports, incremental checkpoints or damaged state: {effect:?}")
            }
        }
    }

    fn work_on_storage(&mut self, world: &mut World, effect: Effect) {
        match effect {
            Effect::Settle(entry) => {
                world.seen("a leader finds a snapshot in flight");
                let found = Rc::new(RefCell::new(None));
                let job = entry.job.clone();
                let snapshot = entry.id.clone();
                let step = mark(*entry, &found);
                self.work(world, vec![step], move |marked| {
                    let found = marked.map(|()| found.borrow().clone().map(Box::new));
                    Event::Step(job, checkpoint::Event::Settled(snapshot, found))
                });
            }
            Effect::ReadSnapshot { record, attempt, placements, point } => {
                world.note(|| format!("{}#{attempt} starts from {}", record.id, point.name()));
                let found = Rc::new(RefCell::new(Vec::new()));
                let filled = found.clone();
                let read: Step = Box::new(move |world: &mut World| {
                    *filled.borrow_mut() = timed(|| read_manifest(&world.storage.open(&point.directory)))?.operators;
                    Ok(())
                });
                self.work(world, vec![read], move |read| {
                    let read = read.map(|()| found.take()).map_err(Unprepared::Failed);
                    Event::SnapshotRead { job: record.id, attempt, placements, read }
                });
            }
            Effect::Verify(entry) => {
                let SnapshotEntry { id: snapshot, directory, .. } = *entry;
                let read: Step =
                    Box::new(move |world: &mut World| read_manifest(&world.storage.open(&directory)).map(drop));
                self.work(world, vec![read], move |read| {
                    let found = match read {
                        Err(error) if matches!(error.code, Code::Corrupt | Code::NotFound) => {
                            Ok(Verdict { findings: 1, damage: Some(error) })
                        }
                        read => read.map(|()| Verdict { findings: 0, damage: None }),
                    };
                    Event::Verified { snapshot, found }
                });
            }
            Effect::MarkAborted(entry) => {
                let found = Rc::new(RefCell::new(None));
                let job = entry.job.clone();
                let snapshot = entry.id.clone();
                let steps =
                    if planted(world, Planted::AbortWithoutMarker) { Vec::new() } else { vec![mark(*entry, &found)] };
                self.work(world, steps, move |marked| {
                    let published = found.borrow().is_some();
                    let marked = marked.map(|()| if published { Marked::Published } else { Marked::Aborted });
                    Event::Step(job, checkpoint::Event::Marked(snapshot, marked))
                });
            }
            Effect::Remove(entry, record) => {
                let snapshot = entry.id.clone();
                let mut steps = if entry.failure.is_some() { Vec::new() } else { removal(&entry) };
                if let Some(group) = record.and_then(|record| record.sources[0].group.clone()) {
                    let member = self.leadership.member;
                    let release = Call::Release(group.name, snapshot.clone(), entry.job);
                    steps.push(Box::new(move |world: &mut World| world.call_store(member, release).or(Ok(()))));
                    steps.push(call_found(member, Call::Unpin(group.stream, holder(&snapshot))));
                }
                self.work(world, steps, move |result| Event::Removed { snapshot, result });
            }
            Effect::Sweep { entry, unconfirmed } if !planted(world, Planted::LostCompensation) => {
                if !unconfirmed.is_empty() {
                    world.seen("a snapshot is swept although a writer has not confirmed");
                }
                let snapshot = entry.id.clone();
                self.work(world, removal(&entry), move |result| Event::Swept { snapshot, result });
            }
            _ => {}
        }
    }

    fn work_in_store(&mut self, world: &mut World, effect: Effect) {
        let member = self.leadership.member;
        match effect {
            Effect::Prepare { record, attempt, placements, prepared, pins_start, retained } => {
                if !retained.is_empty() {
                    world.seen("an attempt takes over subtasks");
                }
                let steps = prepare(member, &record, attempt, &prepared.splits, pins_start, &retained);
                self.work(world, steps, move |result| {
                    let prepared = result.map(|()| prepared).map_err(Unprepared::Failed);
                    Event::Prepared { job: record.id, attempt, placements, prepared }
                });
            }
            Effect::LookForSplits { record, sources } => {
                let job = record.id.clone();
                let attempt = record.attempt;
                let found = Rc::new(RefCell::new(Vec::new()));
                let filled = found.clone();
                let of = record.id;
                let look: Step = Box::new(move |world: &mut World| {
                    *filled.borrow_mut() = world.jobs[&of].splits(&world.store, world.now);
                    Ok(())
                });
                self.work(world, vec![look], move |looked| {
                    let looked = looked.map(|()| found.borrow().clone());
                    let found = sources.into_iter().map(|source| (source, looked.clone())).collect();
                    Event::SplitsFound { job, attempt, found }
                });
            }
            Effect::RollBack { record, restored, placements, prepared } => {
                let job = record.id.clone();
                let attempt = record.attempt;
                let mut rollback = record.rollback();
                if planted(world, Planted::WholeFence) {
                    rollback.below = rollback.below.map(|writers| writers.attempt.into());
                }
                if !restored.is_empty() {
                    world.seen("a restore commits the transactions of its snapshot");
                }
                let settle = resolve_output(world, member, &record, rollback);
                self.work(world, vec![call(member, Call::CommitRestored(restored)), settle], move |settled| {
                    let prepared = settled.map(|()| prepared);
                    Event::RolledBack { job, attempt, placements, prepared }
                });
            }
            Effect::SettleOutput(record, settlement) => {
                let settle = resolve_output(world, member, &record, settlement.clone());
                let job = record.id;
                self.work(world, vec![settle], move |settled| Event::OutputSettled { job, settlement, settled });
            }
            Effect::DeleteGroups(record) => {
                let group = record.sources[0].group.clone().unwrap();
                let start = PinHolder::new(record.id.as_str()).unwrap();
                let delete = call_found(member, Call::DeleteGroup(group.name, record.id));
                self.spawn(world, vec![delete, call_found(member, Call::Unpin(group.stream, start))]);
            }
            Effect::StartGroups { record, snapshot, deadline, superseded, .. } => {
                let steps = start_groups(member, &record, &snapshot, deadline, superseded);
                let event = checkpoint::Event::GroupsStarted;
                self.work(world, steps, move |started| Event::Step(record.id, event(snapshot, started)));
            }
            Effect::KeepPositions(record, entry) => {
                let snapshot = entry.id.clone();
                self.work(world, keep_positions(member, &record, &entry), move |_| Event::Kept(snapshot));
            }
            Effect::ReleaseGroups(record, snapshot) => {
                let group = record.sources[0].group.clone().unwrap();
                let unpin = call_found(member, Call::Unpin(group.stream, holder(&snapshot)));
                let cancel: Step = Box::new(move |world: &mut World| {
                    let cancelled =
                        world.call_store(member, Call::Cancel(group.name.clone(), snapshot.clone(), record.id.clone()));
                    match cancelled {
                        Err(error) if error.code == Code::FailedPrecondition => {
                            world.call_store(member, Call::Release(group.name, snapshot, record.id)).or(Ok(()))
                        }
                        _ => Ok(()),
                    }
                });
                self.spawn(world, vec![cancel, unpin]);
            }
            effect => panic!("nobody carries out {effect:?}"),
        }
    }

    /// Gives the snapshot's positions to the reader groups, and holds its manifest until its bytes are charged.
    fn draft(&mut self, world: &mut World, record: &JobRecord, entry: &SnapshotEntry, contents: Contents) {
        let job = entry.job.clone();
        let snapshot = entry.id.clone();
        let group = record.sources[0].group.clone().unwrap();
        let by = GroupActor::Job { job: job.clone(), attempt: entry.attempt };
        let ack = Call::Ack(group.name, snapshot.clone(), by, cut(&contents.sources));
        let written = contents.written_bytes(&snapshot);
        let manifest = manifest(record, entry, contents);
        let draft = Draft { written, bytes: timed(|| encoded_bytes(&manifest)).unwrap() };
        self.drafts.insert(snapshot.clone(), manifest);
        let steps = vec![call(self.leadership.member, ack)];
        self.work(world, steps, move |acked| Event::Drafted { job, snapshot, draft: acked.map(|()| draft) });
    }

    fn publish(&mut self, world: &mut World, job: JobId, snapshot: SnapshotId, directory: String) {
        let manifest = Rc::new(self.drafts.remove(&snapshot).unwrap());
        let published = snapshot.clone();
        let is_ready = Rc::new(Cell::new(false));
        let looked = is_ready.clone();
        let at = directory.clone();
        let of = manifest.clone();
        // First check that the files written by the subtasks exist.
        let look: Step = Box::new(move |world: &mut World| {
            let names = world.storage.names(&at);
            let missing = of.files().find(|file| !names.contains(&file.path));
            looked.set(missing.is_none());
            missing.map_or(Ok(()), |file| Err(Error::not_found(format!("{at}/{} does not exist", file.path))))
        });
        let publish: Step = Box::new(move |world: &mut World| {
            let result = timed(|| publish_manifest(&world.storage.open(&directory), &manifest));
            world.judge_manifest(&published, &result);
            result
        });
        self.work(world, vec![look, publish], move |result| {
            let event = match result {
                Err(error) if !is_ready.get() || error.code == Code::ResourceExhausted => {
                    checkpoint::Event::Unpublished(snapshot, error)
                }
                published => checkpoint::Event::Published(snapshot, published),
            };
            Event::Step(job, event)
        });
    }

    /// Notifies the subtasks that a snapshot is complete before it actually is.
    fn notify_early(&self, world: &mut World, snapshot: &SnapshotId) {
        let Some(entry) = self.state(world, |state| state.snapshots.get(snapshot).cloned()) else { return };
        let SnapshotEntry { id: snapshot, job, attempt, barrier, .. } = entry;
        let outcome = SnapshotOutcome { term: self.term, job, attempt, barrier, snapshot, failure: None };
        for session in self.sessions.values() {
            world.send_down(session.0, ToTaskManager::SnapshotOutcome(outcome.clone()));
        }
    }
}

/// Returns the steps that prepare an attempt's sources: pin the start positions and assign the reader group's
/// partitions.
fn prepare(
    member: u64,
    record: &JobRecord,
    attempt: Attempt,
    splits: &[SplitAssignment],
    pins_start: bool,
    retained: &BTreeSet<SubtaskKey>,
) -> Vec<Step> {
    let source = &record.sources[0];
    let job = &record.id;
    let ReaderGroup { name, stream } = source.group.clone().unwrap();
    let pin = Call::Pin(stream.clone(), PinHolder::new(job.as_str()).unwrap(), start_cut(splits));
    let create = Call::CreateGroup(name.clone(), stream, job.clone(), start_cut(splits));
    let rewinds = start_cut(splits.iter().filter(|split| !retained.contains(&(source.chain, split.index))));
    let mut owners: BTreeMap<ReaderId, Vec<PartitionId>> = BTreeMap::new();
    for split in splits {
        let reader = ReaderId::new(format!("{}-{}", split.uid, split.index)).unwrap();
        owners.entry(reader).or_default().push(splits::parse_partition(&split.position.split).unwrap());
    }
    let assign = Call::Assign(name, job.clone(), attempt, owners, rewinds);
    pins_start.then_some(pin).into_iter().chain([create, assign]).map(|step| call(member, step)).collect()
}

fn start_groups(
    member: u64,
    record: &JobRecord,
    snapshot: &SnapshotId,
    deadline: Millis,
    superseded: Vec<SnapshotId>,
) -> Vec<Step> {
    let group = record.sources[0].group.clone().unwrap();
    let deadline = deadline.plus(DEADLINE_SLACK_MS);
    let start = Call::StartCheckpoint(group.name.clone(), snapshot.clone(), record.id.clone(), deadline, superseded);
    let holder = holder(snapshot);
    let pin: Step = Box::new(move |world: &mut World| {
        if planted(world, Planted::SkippedPin) {
            return Ok(());
        }
        let info = world.store.group(&group.name).ok_or_else(|| Error::not_found("no group"))?;
        let mut positions = info.positions;
        for (partition, at) in &mut positions.0 {
            let head = world.store.streams[&group.stream][partition.0 as usize].head;
            *at = Offset(at.0.max(head));
        }
        world.call_store(member, Call::Pin(group.stream, holder, positions))
    });
    vec![call(member, start), pin]
}

/// Returns the steps that advance the reader group and the pins to a completed snapshot.
fn keep_positions(member: u64, record: &JobRecord, entry: &SnapshotEntry) -> Vec<Step> {
    let group = record.sources[0].group.clone().unwrap();
    let id = entry.id.clone();
    let to_read = cut_of(entry.sources.iter().flat_map(|source| &source.splits).filter(|split| !split.finished));
    let mut steps = vec![if to_read.0.is_empty() {
        call_found(member, Call::Unpin(group.stream.clone(), holder(&id)))
    } else {
        call(member, Call::Pin(group.stream.clone(), holder(&id), to_read))
    }];
    steps.push(call_found(member, Call::Unpin(group.stream, PinHolder::new(record.id.as_str()).unwrap())));
    if entry.kind == SnapshotKind::Savepoint {
        let release = Call::Release(group.name.clone(), id, record.id.clone());
        // Continue even if the release fails.
        steps.push(Box::new(move |world: &mut World| world.call_store(member, release).or(Ok(()))));
    }
    let by = GroupActor::Job { job: record.id.clone(), attempt: entry.attempt };
    let commit = Call::Commit(group.name, by, cut(&entry.sources));
    steps.push(Box::new(move |world: &mut World| match world.call_store(member, commit) {
        Err(error) if matches!(error.code, Code::Fenced | Code::NotFound) => Ok(()),
        other => other,
    }));
    steps
}

/// Builds the manifest of a snapshot.
fn manifest(record: &JobRecord, entry: &SnapshotEntry, contents: Contents) -> Manifest {
    Manifest {
        cluster: ClusterId::new("sim").unwrap(),
        job: record.id.clone(),
        job_name: record.name.clone(),
        snapshot: entry.id.clone(),
        kind: entry.kind,
        barrier: entry.barrier,
        nonce: entry.nonce.clone(),
        created_at: entry.triggered_at,
        parallelism: entry.parallelism,
        graph_hash: String::new(),
        query: None,
        table_rows: Default::default(),
        table_operators: Vec::new(),
        operator_names: Default::default(),
        plan: None,
        job_context: None,
        operators: contents.operators,
    }
}

fn holder(snapshot: &SnapshotId) -> PinHolder {
    PinHolder::new(snapshot.as_str()).unwrap()
}

fn cut(sources: &[SourcePositions]) -> StreamCut {
    cut_of(sources.iter().flat_map(|source| &source.splits))
}

/// Returns the positions of the unfinished splits.
fn start_cut<'a>(splits: impl IntoIterator<Item = &'a SplitAssignment>) -> StreamCut {
    cut_of(splits.into_iter().map(|split| &split.position).filter(|position| !position.finished))
}

fn cut_of<'a>(splits: impl Iterator<Item = &'a SplitPosition>) -> StreamCut {
    let position = |at: &SplitPosition| (splits::parse_partition(&at.split).unwrap(), Offset(at.offset));
    StreamCut(splits.map(position).collect())
}

/// Returns the name of the leader's crash point for an effect, or `None` if a crash there would be unobservable.
pub(super) fn step_of(effect: &Effect) -> Option<&'static str> {
    let step = match effect {
        Effect::Commit(command, _) => match command {
            Command::Abort { .. } => "abort",
            Command::AddSplits { .. } => "add splits",
            Command::ChangeJob { .. } => "change job",
            Command::Complete(_) => "complete",
            Command::Deleted { .. } => "delete entry",
            Command::OutputSettled { .. } => "output settled",
            Command::OutputLost { .. } => "output lost",
            Command::BeginOutput { .. } => "begin output",
            Command::Grant { .. } => "charge",
            Command::Reserve(_) => "reserve",
            Command::Rescale { .. } => "rescale",
            Command::BeginUpdate(_) | Command::ChangeUpdate { .. } => "update",
            Command::StartAttempt(_) => "start attempt",
            Command::Swept { .. } => "swept",
            _ => return None,
        },
        Effect::Send(_, _, message) => match message {
            ToTaskManager::Deploy(_) => "deploy",
            ToTaskManager::Cancel(_) => "cancel attempt",
            ToTaskManager::Retain(_) => "retain subtasks",
            ToTaskManager::Trigger(_) => "send barriers",
            ToTaskManager::AddSplits(_) => "tell of splits",
            ToTaskManager::Finish(_) => "finish attempt",
            ToTaskManager::SourceUpdate(_) => "source update",
            ToTaskManager::MemoryShares(_) => "memory shares",
            ToTaskManager::PauseTtl(_) => "pause TTL",
            ToTaskManager::ReleaseInput(_) => "release input",
            ToTaskManager::SnapshotOutcome(outcome) if outcome.failure.is_none() => "notify complete",
            ToTaskManager::SnapshotOutcome(_) => "notify aborted",
            ToTaskManager::Grant(_) => "grant",
            ToTaskManager::Registered(_) | ToTaskManager::Heartbeat(_) => return None,
        },
        Effect::Answer(..) => "answer",
        Effect::ReadSnapshot { .. } => "read snapshot",
        Effect::Prepare { .. } => "prepare attempt",
        Effect::RollBack { .. } => "roll back",
        Effect::SettleOutput(..) => "settle output",
        Effect::DeleteGroups(_) => "delete groups",
        Effect::Settle(_) => "settle",
        Effect::StartGroups { .. } => "start groups",
        Effect::Draft(..) => "draft",
        Effect::Publish { .. } => "publish",
        Effect::MarkAborted(_) => "mark aborted",
        Effect::ReleaseGroups(..) => "release groups",
        Effect::KeepPositions(..) => "keep positions",
        Effect::Remove(..) => "remove",
        Effect::Sweep { .. } => "sweep",
        Effect::Slot(SlotEffect::Drop(..)) => "drop slot",
        _ => return None,
    };
    Some(step)
}

/// Returns the step that commits and aborts output according to `settlement`.
fn resolve_output(world: &World, member: u64, record: &JobRecord, settlement: Settlement) -> Step {
    let transactions = match world.planted {
        Planted::CommitByListing => Vec::new(),
        _ => record.output.unconfirmed.clone(),
    };
    let settle = Call::Settle(record.id.clone(), settlement, transactions);
    Box::new(move |world: &mut World| match world.call_store(member, settle) {
        Err(error) if error.code == Code::OutputLost && world.planted == Planted::IgnoredLoss => Ok(()),
        result => result,
    })
}
