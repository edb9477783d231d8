//! Tests of the leader without processes. The log commits every command immediately, and the test plays all other
//! components.

mod idleness;
mod restores;

use std::collections::VecDeque;

use weir_types::control::{AddSplits, Registration, SubtaskStatus, ToTaskManager};
use weir_types::deployment::{Placement, SubtaskState};
use weir_types::event_time::{SourceReport, SourceTime};
use weir_types::graph::{Operator, OperatorSpec, ScalarExpr, SourceSpec, WatermarkSpec};
use weir_types::ids::{BarrierId, ChainId, Nonce, OperatorId, Parallelism, SubtaskId, SubtaskIndex};
use weir_types::snapshot::{Annotations, SnapshotState, SplitPosition};

use super::*;
use crate::checkpoint::{Contents, Trigger};
use crate::metadata::fixture::{delete, job, reserve, run, savepoint, take};
use crate::metadata::{Command, Import, NewJob, Origin, SnapshotEntry, SourceRecord, StartAttempt};

struct Cluster {
    state: State,
    core: Core,
    now: u64,
}

impl Cluster {
    /// Creates a leader that starts from its predecessor's state.
    fn led(state: State) -> Self {
        let config = Config {
            heartbeat_interval_ms: 1_000,
            heartbeat_timeout_ms: 5_000,
            scheduler: scheduler::Config {
                cancel_timeout_ms: 1_000,
                recovery_wait_ms: 7_000,
                resource_wait_ms: 1_000,
                resource_stabilization_ms: 1_000,
                rebalance_delay_ms: None,
            },
            writers_timeout_ms: 10_000,
            idleness: Idleness { after_ms: 60_000, interval_ms: 600_000 },
            checkpoint_root: "/checkpoints".to_owned(),
            savepoint_root: "/savepoints".to_owned(),
            store_address: String::new(),
            abort_marker_bytes_max: 512,
            graph_hash: |_| String::new(),
            next_scheduled: |_, since| Ok(since),
            discovery_interval: |_| Some(Duration::from_millis(2_000)),
            slot_checks: None,
        };
        Self { state, core: Core::new(config, ClusterId::new("c").unwrap(), Term(2), 0), now: 100 }
    }

    /// Delivers an event to the leader, commits its proposals, and returns the other effects.
    fn tell(&mut self, event: Event) -> Vec<Effect> {
        let mut events = VecDeque::from([event]);
        let mut others = Vec::new();
        while let Some(event) = events.pop_front() {
            let now = Now { clock: Millis(self.now), machine: Millis(self.now) };
            for effect in self.core.on(now, &self.state, event) {
                match effect {
                    Effect::Commit(command, then) => {
                        let reply = self.state.apply(now.machine, command);
                        events.push_back(Event::Committed(then, reply));
                    }
                    Effect::Next(event) => events.push_back(event),
                    effect => others.push(effect),
                }
            }
        }
        others
    }

    /// Advances time until the leader produces an effect that `wanted` accepts.
    #[track_caller]
    fn wait_for<T>(&mut self, mut wanted: impl FnMut(&Effect) -> Option<T>) -> (u64, T) {
        let begun = self.now;
        for _ in 0..100 {
            self.now = self.core.next_deadline().0.max(self.now);
            if let Some(found) = self.tell(Event::Tick).iter().find_map(&mut wanted) {
                return (self.now - begun, found);
            }
        }
        panic!("nobody wants that done");
    }

    fn register(&mut self, session: u64) -> Vec<Effect> {
        self.register_with(session, Vec::new())
    }

    /// Registers a TaskManager that already runs subtasks.
    fn register_with(&mut self, session: u64, running: Vec<SubtaskStatus>) -> Vec<Effect> {
        let registration = Registration {
            cluster: None,
            task_manager: TaskManagerId::new("tm").unwrap(),
            data_address: "a:1".to_owned(),
            http_address: String::new(),
            slots: 2,
            process_id: 1,
            running,
            release: weir_types::release::RELEASE.to_owned(),
        };
        self.tell(Event::Registered { registration, session: SessionId(session) })
    }
}

fn removed(effect: &Effect) -> Option<SnapshotId> {
    match effect {
        Effect::Remove(entry, _) => Some(entry.id.clone()),
        _ => None,
    }
}

fn settled(effect: &Effect) -> Option<SnapshotEntry> {
    match effect {
        Effect::Settle(entry) => Some((**entry).clone()),
        _ => None,
    }
}

fn swept(effect: &Effect) -> Option<SnapshotId> {
    match effect {
        Effect::Sweep { entry, .. } => Some(entry.id.clone()),
        _ => None,
    }
}

#[test]
fn a_snapshot_that_an_earlier_leader_has_marked_is_removed_however_often_that_fails() {
    let mut state = State::default();
    run(&mut state, 1, "a", None);
    let old = take(&mut state, 2, 1, 1);
    let _newest = take(&mut state, 3, 1, 2);
    delete(&mut state, 4, &old, true).unwrap();
    let mut cluster = Cluster::led(state);
    let effects = cluster.tell(Event::TakeOver);
    assert_eq!(effects.iter().filter_map(removed).collect::<Vec<_>>(), std::slice::from_ref(&old));
    for pause_ms in [20, 40, 80, 160, 320] {
        let failed = Event::Removed { snapshot: old.clone(), result: Err(weir_types::Error::unavailable("away")) };
        let effects = cluster.tell(failed);
        assert!(matches!(effects.as_slice(), [Effect::RemovalTried(tried)] if *tried == old), "{effects:?}");
        assert_eq!(cluster.wait_for(removed), (pause_ms, old.clone()));
    }
    cluster.tell(Event::Marked(old.clone()));
    cluster.tell(Event::Removed { snapshot: old.clone(), result: Ok(()) });
    assert!(cluster.state.snapshots.get(&old).is_none());
    assert_eq!(cluster.core.unfinished(), Vec::<String>::new());
}

#[test]
fn an_import_that_an_earlier_leader_was_copying_is_aborted_and_swept() {
    let mut state = State::default();
    let snapshot = SnapshotId::new("sp-import-1").unwrap();
    let far = JobId::new("far").unwrap();
    let origin = Origin {
        cluster: ClusterId::new("far").unwrap(),
        snapshot: SnapshotId::new("sp-far-1").unwrap(),
        job: far,
        taken_at: Millis(0),
        directory: "/far".to_owned(),
    };
    let import = Import {
        request: None,
        snapshot: snapshot.clone(),
        job: JobId::new("import").unwrap(),
        job_name: "clicks".to_owned(),
        owner: String::new(),
        namespace: String::new(),
        annotations: Annotations::default(),
        barrier: BarrierId(1),
        nonce: Nonce("n".to_owned()),
        directory: "/savepoints/savepoint-import-1".to_owned(),
        deadline: Millis(1_000),
        parallelism: Parallelism::ONE,
        plan_hash: String::new(),
        bytes: 10,
        origin,
    };
    state.apply(Millis(1), Command::Import(Box::new(import))).unwrap();
    let mut cluster = Cluster::led(state);
    let entry = cluster.tell(Event::TakeOver).iter().find_map(settled).unwrap();
    assert_eq!(entry.id, snapshot);
    // Storage is unavailable at first.
    let away = checkpoint::Event::Settled(snapshot.clone(), Err(weir_types::Error::unavailable("away")));
    assert_eq!(cluster.tell(Event::Step(entry.job.clone(), away)).iter().find_map(settled), None);
    assert_eq!(cluster.wait_for(settled).1, entry);
    let nothing = checkpoint::Event::Settled(snapshot.clone(), Ok(None));
    let effects = cluster.tell(Event::Step(entry.job.clone(), nothing));
    assert_eq!(effects.iter().find_map(swept), Some(snapshot.clone()));
    cluster.tell(Event::Swept { snapshot: snapshot.clone(), result: Ok(()) });
    let entry = cluster.state.snapshots.get(&snapshot).unwrap();
    assert_eq!((entry.state, entry.charged_bytes), (SnapshotState::Failed, 0));
    assert_eq!((cluster.core.jobs().count(), cluster.core.unfinished().len()), (0, 0));
}

#[test]
fn a_snapshot_whose_manifest_is_there_is_completed_by_the_next_leader() {
    let mut state = State::default();
    run(&mut state, 1, "a", None);
    let snapshot = reserve(&mut state, 2, 1, 1, Trigger::User);
    let mut cluster = Cluster::led(state);
    assert_eq!(cluster.tell(Event::TakeOver).iter().find_map(settled).unwrap().id, snapshot);
    let found = checkpoint::Event::Settled(snapshot.clone(), Ok(Some(Box::new(Contents::default()))));
    let effects = cluster.tell(Event::Step(job(1), found));
    assert_eq!(cluster.state.snapshots.get(&snapshot).unwrap().state, SnapshotState::Completed);
    let ended = |effect: &Effect| matches!(effect, Effect::SnapshotEnded(ended) if *ended == snapshot);
    assert!(effects.iter().any(ended), "{effects:?}");
    let kept = |effect: &Effect| matches!(effect, Effect::KeepPositions(_, entry) if entry.id == snapshot);
    assert!(effects.iter().any(kept), "{effects:?}");
}

#[test]
fn reregistered_task_manager_receives_nothing_on_its_old_session() {
    let mut cluster = Cluster::led(State::default());
    cluster.tell(Event::TakeOver);
    cluster.register(1);
    let effects = cluster.register(2);
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send(_, session, message) => Some((*session, matches!(message, ToTaskManager::Registered(_)))),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [(SessionId(2), true)]);
    // Events of the old session are ignored.
    let reason = "it broke".to_owned();
    let closed =
        Event::SessionClosed { task_manager: TaskManagerId::new("tm").unwrap(), session: SessionId(1), reason };
    assert!(cluster.tell(closed).is_empty());
}

#[test]
fn a_silent_task_manager_is_lost_and_one_whose_connection_broke_comes_back() {
    let mut cluster = Cluster::led(State::default());
    cluster.tell(Event::TakeOver);
    cluster.register(1);
    let over = |effect: &Effect| match effect {
        Effect::SessionOver { is_lost, .. } => Some(*is_lost),
        _ => None,
    };
    let task_manager = TaskManagerId::new("tm").unwrap();
    let session = SessionId(1);
    let closed = Event::SessionClosed { task_manager, session, reason: "it broke".to_owned() };
    assert_eq!(cluster.tell(closed).iter().find_map(over), Some(false));
    assert_eq!(cluster.register(2).iter().find_map(over), None);
    assert_eq!(cluster.wait_for(over), (5_000, true));
}

fn split(name: &str) -> SplitPosition {
    SplitPosition {
        split: name.to_owned(),
        offset: 0,
        end: None,
        watermark_ms: i64::MIN,
        finished: false,
        context: Default::default(),
    }
}

/// A job whose source has event time and one split, and runs in two subtasks.
fn reading(state: &mut State) -> JobId {
    let id = job(1);
    let parallelism = Parallelism::new(2).unwrap();
    let schema = std::sync::Arc::new(arrow_schema::Schema::empty());
    let expr = ScalarExpr { bytes: Vec::new(), text: String::new() };
    let source = SourceSpec {
        table: "t".to_owned(),
        connector: ConnectorSpec { kind: weir_connector_kinds::filesystem::KIND, options: BTreeMap::new() },
        scan_schema: schema.clone(),
        metadata: BTreeMap::new(),
        split_filter: None,
        calls: Vec::new(),
        pushed_filters: Vec::new(),
        calc: None,
        watermark: Some(WatermarkSpec { column: 0, expr, constant_delay_ms: None, limits: Default::default() }),
    };
    let operator = Operator {
        id: OperatorId(0),
        uid: Some("src".to_owned()),
        name: "src".to_owned(),
        spec: OperatorSpec::Source(source),
        schema,
        parallelism_max: None,
    };
    let graph = JobGraph {
        name: "reads".to_owned(),
        options: weir_types::graph::JobOptions { parallelism, ..Default::default() },
        operators: vec![operator],
        edges: Default::default(),
        expression_version: String::new(),
    };
    let source = SourceRecord {
        uid: "src".to_owned(),
        table: "t".to_owned(),
        chain: ChainId(0),
        parallelism,
        group: None,
        splits: vec![split("a")],
        backlog: Default::default(),
    };
    let new = NewJob {
        request: None,
        id: id.clone(),
        name: "reads".to_owned(),
        sql: String::new(),
        owner: String::new(),
        namespace: String::new(),
        graph,
        plan: String::new(),
        sources: vec![source],
        store: None,
        restore: None,
        allow_duplicates: false,
    };
    state.apply(Millis(1), Command::CreateJob(Box::new(new))).unwrap();
    let placement = |index| Placement {
        chain: ChainId(0),
        index: SubtaskIndex(index),
        task_manager: TaskManagerId::new("tm").unwrap(),
        slot: index,
        data_address: String::new(),
        started_in: None,
    };
    let start = StartAttempt {
        job: id.clone(),
        attempt: Attempt(1),
        placements: vec![placement(0), placement(1)],
        splits: scheduler::assign_splits(&"src".to_owned(), parallelism, [split("a")]),
        from: None,
        passed_over: Vec::new(),
        parallelism: None,
        markers: true,
    };
    state.apply(Millis(1), Command::StartAttempt(start)).unwrap();
    crate::metadata::fixture::change(state, 1, 1, weir_types::job::JobChange::Run);
    id
}

fn told(effect: &Effect) -> Option<AddSplits> {
    match effect {
        Effect::Send(_, _, ToTaskManager::AddSplits(added)) => Some(added.clone()),
        _ => None,
    }
}

#[test]
fn new_splits_are_committed_before_reading_and_resent_on_reregistration() {
    let mut state = State::default();
    let id = reading(&mut state);
    let mut cluster = Cluster::led(state);
    cluster.tell(Event::TakeOver);
    let runs = |index| {
        SubtaskStatus::new(
            SubtaskId { job: id.clone(), chain: ChainId(0), index: SubtaskIndex(index), attempt: Attempt(1) },
            SubtaskState::Running,
        )
    };
    cluster.register_with(1, vec![runs(0), runs(1)]);
    let looks = |effect: &Effect| match effect {
        Effect::LookForSplits { sources, .. } => Some(sources.clone()),
        _ => None,
    };
    cluster.now += 1_999;
    assert_eq!(cluster.tell(Event::Tick).iter().find_map(looks), None);
    cluster.now += 1;
    assert_eq!(cluster.tell(Event::Tick).iter().find_map(looks), Some(vec!["src".to_owned()]));

    let found = vec![("src".to_owned(), Ok(["a", "b", "c"].map(split).to_vec()))];
    let effects = cluster.tell(Event::SplitsFound { job: id.clone(), attempt: Attempt(1), found });
    let record = &cluster.state.jobs[&id];
    let names = |splits: &[SplitPosition]| splits.iter().map(|split| split.split.clone()).collect::<Vec<_>>();
    assert_eq!(names(&record.sources[0].splits), ["a", "b", "c"]);
    let added = effects.iter().find_map(told).unwrap();
    let read: Vec<_> = added.splits.iter().map(|split| (split.position.split.as_str(), split.index.0)).collect();
    assert_eq!((read, added.are_held), (vec![("b", 1), ("c", 0)], true));

    // If the following checkpoint fails, the new splits are read after the heartbeat timeout.
    let begun = |effect: &Effect| match effect {
        Effect::StartGroups { snapshot, .. } => Some(snapshot.clone()),
        _ => None,
    };
    let snapshot = effects.iter().find_map(begun).unwrap();
    let refused = checkpoint::Event::GroupsStarted(snapshot, Err(weir_types::Error::unavailable("away")));
    let effects = cluster.tell(Event::Step(id.clone(), refused));
    assert_eq!(effects.iter().find_map(told), None);
    cluster.now += 4_999;
    let message = weir_types::control::FromTaskManager::Heartbeat(Vec::new());
    cluster.tell(Event::Message { from: TaskManagerId::new("tm").unwrap(), session: SessionId(1), message });
    let (waited_ms, released) = cluster.wait_for(told);
    assert_eq!((waited_ms, released.splits.len(), released.are_held), (1, 3, false));

    // Neither this leader nor its successor knows whether a TaskManager that registers has received the splits.
    let mut successor = Cluster { now: cluster.now, ..Cluster::led(cluster.state.clone()) };
    // Real leaders start their request ids at random values.
    successor.core.names = Names(1_000);
    successor.tell(Event::TakeOver);
    for mut leader in [cluster, successor] {
        let effects = leader.register_with(2, vec![runs(0), runs(1)]);
        let again = effects.iter().find_map(told).unwrap();
        assert_eq!((again.splits.len(), again.are_held), (3, true));
        assert_eq!(leader.wait_for(begun).0, 0);
    }
}

#[test]
fn job_reports_new_splits_that_it_does_not_read() {
    let mut state = State::default();
    let id = reading(&mut state);
    let mut cluster = Cluster::led(state);
    cluster.tell(Event::TakeOver);
    let runs = |index| {
        SubtaskStatus::new(
            SubtaskId { job: id.clone(), chain: ChainId(0), index: SubtaskIndex(index), attempt: Attempt(1) },
            SubtaskState::Running,
        )
    };
    cluster.register_with(1, vec![runs(0), runs(1)]);
    let mut unread_after = |found: weir_types::Result<Vec<SplitPosition>>| {
        let found = vec![("src".to_owned(), found)];
        cluster.tell(Event::SplitsFound { job: id.clone(), attempt: Attempt(1), found });
        cluster.core.unread(&id)
    };
    assert_eq!(unread_after(Err(weir_types::Error::unavailable("away"))), ["new splits of table t: away"]);
    assert_eq!(unread_after(Ok(vec![split("a")])), [""; 0]);
    // The job already has one split.
    let many = (0..=weir_types::splits::SPLITS_MAX).map(|number| split(&format!("b{number}"))).collect();
    let most = "new splits of table t: a job reads at most 4096 files or partitions of a table, and 2 remain unread";
    assert_eq!(unread_after(Ok(many)), [most]);
}

#[test]
fn a_watermark_waits_for_a_later_check_and_for_the_readers_of_new_splits() {
    let mut state = State::default();
    let id = reading(&mut state);
    let mut cluster = Cluster::led(state);
    cluster.tell(Event::TakeOver);
    let subtask =
        |index| SubtaskId { job: id.clone(), chain: ChainId(0), index: SubtaskIndex(index), attempt: Attempt(1) };
    cluster.register_with(1, [0, 1].map(|index| SubtaskStatus::new(subtask(index), SubtaskState::Running)).to_vec());
    let confirmed = |effects: Vec<Effect>| {
        effects.iter().find_map(|effect| match effect {
            Effect::Send(_, _, ToTaskManager::SourceUpdate(update)) => Some(update.peers.discovery_confirmed),
            _ => None,
        })
    };
    let report = |cluster: &mut Cluster, index, discovery_request| {
        let time = SourceTime { splits: 1, has_endless_split: true, discovery_request, ..SourceTime::default() };
        let message =
            weir_types::control::FromTaskManager::SourceReport(SourceReport { subtask: subtask(index), time });
        let from = TaskManagerId::new("tm").unwrap();
        confirmed(cluster.tell(Event::Message { from, session: SessionId(1), message }))
    };
    let begin_check = |cluster: &mut Cluster| {
        cluster.wait_for(|effect| matches!(effect, Effect::CheckPartitions { .. }).then_some(())).0
    };
    let splits = |names: &[&str]| Ok(names.iter().map(|name| split(name)).collect());
    let find = |cluster: &mut Cluster, found| {
        let source = "src".to_owned();
        confirmed(cluster.tell(Event::PartitionsChecked { job: id.clone(), attempt: Attempt(1), source, found }))
    };
    assert_eq!(report(&mut cluster, 0, 1), Some(0));
    assert_eq!((begin_check(&mut cluster), find(&mut cluster, splits(&["a"]))), (1, Some(1)));

    assert_eq!(report(&mut cluster, 0, 2), Some(0));
    begin_check(&mut cluster);
    assert_eq!(find(&mut cluster, splits(&["a", "b"])), None);
    assert!(cluster.tell(Event::Tick).iter().any(|effect| matches!(effect, Effect::LookForSplits { .. })));
    let found = vec![("src".to_owned(), splits(&["b"]))];
    cluster.tell(Event::SplitsFound { job: id.clone(), attempt: Attempt(1), found });
    begin_check(&mut cluster);
    assert_eq!(find(&mut cluster, splits(&["a", "b"])), Some(0), "the second subtask has not reported its split");
    report(&mut cluster, 1, 0);
    assert_eq!(report(&mut cluster, 0, 2), Some(2));

    begin_check(&mut cluster);
    find(&mut cluster, Err(weir_types::Error::unavailable("away")));
    let problem = "a check for new partitions of table t, without which its watermark cannot advance: away";
    assert_eq!(cluster.core.unread(&id), [problem]);
}
