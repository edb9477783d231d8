//! The simulated leader's garbage collection, which finds and removes data that is no longer needed.

use weir_coordination::checkpoint::short;
use weir_state::manifest::delete_snapshot;
use weir_types::group::{CheckpointOwner, GroupCheckpointState};
use weir_types::ids::{JobId, SnapshotId};
use weir_types::snapshot::{SnapshotKind, SnapshotState};

use super::Leader;
use super::steps::{Step, call_found};
use crate::cluster::store::Call;
use crate::cluster::world::World;

impl Leader {
    /// Collects garbage. Candidates are listed first, and only then checked against the replicated state.
    pub(super) fn collect(&mut self, world: &mut World) {
        if world.store.down {
            return;
        }
        let groups = world.store.groups();
        let pins = world.store.pins.keys().cloned().collect::<Vec<_>>();
        let directories: Vec<String> = world.storage.sizes().into_keys().collect();
        let member = self.leadership.member;
        let mut steps: Vec<Step> = Vec::new();
        self.state(world, |state| {
            let kept = |id: &SnapshotId| state.snapshots.get(id).is_some_and(|e| e.state != SnapshotState::Failed);
            let ended = |job: &JobId| state.jobs.get(job).is_some_and(|job| job.state.is_terminal());
            let ours = |id: &str| id.split('-').nth(1).is_some_and(|of| state.jobs.keys().any(|job| short(job) == of));
            for group in groups {
                let Some(job) = group.mode.job().filter(|job| state.jobs.contains_key(*job)).cloned() else {
                    continue;
                };
                if ended(&job) {
                    steps.push(call_found(member, Call::DeleteGroup(group.name, job)));
                    continue;
                }
                for checkpoint in group.checkpoints {
                    let savepoint = state.snapshots.get(&checkpoint.id).is_some_and(|entry| {
                        entry.kind == SnapshotKind::Savepoint && entry.state == SnapshotState::Completed
                    });
                    if checkpoint.owner != CheckpointOwner::Job(job.clone()) || (kept(&checkpoint.id) && !savepoint) {
                        continue;
                    }
                    let name = group.name.clone();
                    let id = checkpoint.id;
                    let job = job.clone();
                    let end = match checkpoint.state {
                        GroupCheckpointState::Outstanding => Call::Cancel(name, id, job),
                        GroupCheckpointState::Completed => Call::Release(name, id, job),
                        _ => continue,
                    };
                    steps.push(Box::new(move |world: &mut World| world.call_store(member, end).or(Ok(()))));
                }
            }
            for (stream, holder) in pins {
                let snapshot = SnapshotId::new(holder.as_str()).ok().filter(|_| ours(holder.as_str()));
                let of_ended = JobId::new(holder.as_str()).is_ok_and(|job| ended(&job));
                if of_ended || snapshot.is_some_and(|snapshot| !kept(&snapshot)) {
                    steps.push(call_found(member, Call::Unpin(stream, holder)));
                }
            }
            for directory in directories {
                let known = state.snapshots.values().any(|entry| {
                    entry.directory == directory && (entry.state != SnapshotState::Failed || entry.charged_bytes > 0)
                });
                if !known {
                    steps.push(Box::new(move |world: &mut World| {
                        delete_snapshot(&world.storage.open(&directory)).map(drop)
                    }));
                }
            }
        });
        self.spawn(world, steps);
    }
}
