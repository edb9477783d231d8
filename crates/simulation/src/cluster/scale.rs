//! Measures the JobManager's cost of a checkpoint and of a restart, for one job that spans many TaskManagers.
//!
//! Each TaskManager has one slot, with a source subtask and a stateful exactly-once sink subtask. The graph has a hash
//! exchange, so a failure restarts every subtask. `WEIR_SIMULATION_TASKMANAGERS` sets the size of the cluster.

use weir_coordination::checkpoint::Trigger;
use weir_types::graph::JobOptions;
use weir_types::ids::{JobId, RequestId};
use weir_types::job::JobState;
use weir_types::snapshot::SnapshotKind;
use weir_types::stream::StreamName;

use super::cost::{self, Cost};
use super::jobs::JobSpec;
use super::store::{Partition, Record};
use super::world::{Planted, World};

const TASK_MANAGERS: u32 = 20;
const ROUNDS: usize = 3;
/// The virtual time in which each phase must end.
const PHASE_MS: u64 = 10_000;

#[test]
fn a_checkpoint_and_a_restart_take_a_few_messages_per_task_manager() {
    let size = std::env::var("WEIR_SIMULATION_TASKMANAGERS").map_or(TASK_MANAGERS, |size| size.parse().unwrap());
    let job = JobId::new("00000001aaaa").unwrap();
    let mut world = start(&job, size);
    let size = size as usize;
    for _ in 0..ROUNDS {
        let checkpoint = checkpoint(&mut world, &job);
        println!("checkpoint: {checkpoint:?}");
        let restart = cost::measure(|| {
            let victim = world.managers.keys().next().unwrap().clone();
            world.crash_manager(&victim);
            run_until(&mut world, |world| !is_running(world, &job));
            run_until(&mut world, |world| is_running(world, &job));
        });
        println!("restart: {restart:?}");
        assert_eq!(checkpoint.messages, 3 * size, "a trigger, a grant and an outcome");
        assert!(restart.messages <= 3 * size, "{restart:?}");
        assert_eq!(restart.listed_files, 2 * size - 1, "its own file and that with the lowest watermark");
    }
}

fn start(job: &JobId, size: u32) -> World {
    let mut world = World::empty(0, Planted::Nothing, None);
    world.is_wide = true;
    world.found(1);
    world.heal_everything();
    (0..size).for_each(|_| world.start_manager());
    let stream = StreamName::new("in", "wide").unwrap();
    world.store.streams.insert(stream.clone(), (0..size).map(|_| Partition::default()).collect());
    let spec = JobSpec {
        id: job.clone(),
        stream,
        parallelism: size,
        partitions: (size as usize, 0),
        one_to_one: false,
        transactional: true,
        slot: None,
        options: JobOptions { checkpoint_interval_ms: None, ..JobOptions::default() },
        restore: None,
    };
    world.jobs.insert(job.clone(), spec);
    run_until(&mut world, |world| world.sessions.len() == size as usize);
    world.ask_leader(|leader, world| leader.submit(world, job));
    run_until(&mut world, |world| is_running(world, job));
    world
}

/// Passes a record through every subtask, and returns the cost of the checkpoint that commits the records.
fn checkpoint(world: &mut World, job: &JobId) -> Cost {
    let JobSpec { stream, parallelism, .. } = world.jobs[job].clone();
    for key in 0..parallelism {
        let value = world.next_number();
        world.store.streams.get_mut(&stream).unwrap()[key as usize].records.push(Record { key, value });
    }
    run_until(world, |world| world.store.pending(job).len() == parallelism as usize);
    let request = RequestId::new(format!("r{}", world.next_number())).unwrap();
    cost::measure(|| {
        world.ask_leader(|leader, world| leader.want(world, job, request, SnapshotKind::Checkpoint, Trigger::User));
        run_until(world, |world| world.store.pending(job).is_empty());
        run_until(world, |world| world.ask_leader(|leader, _| leader.is_idle()) == Some(true));
    })
}

fn is_running(world: &mut World, job: &JobId) -> bool {
    world.ask_leader(|leader, world| leader.job_state(world, job)).flatten() == Some(JobState::Running)
}

#[track_caller]
fn run_until(world: &mut World, is_done: impl Fn(&mut World) -> bool) {
    let deadline = world.now + PHASE_MS;
    while !is_done(world) {
        assert!(world.now < deadline, "no progress: {:?}", world.ask_leader(|leader, _| leader.describe()));
        world.step();
    }
}
