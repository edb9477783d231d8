//! Simulates the files that sink subtasks write, from the grant through the write and the sync to the acknowledgement
//! or the abort.

use weir_types::control::{FromTaskManager, GrantRequest, SnapshotDeclined};
use weir_types::ids::{BarrierId, Parallelism, SnapshotId, SubtaskId};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{Barrier, OperatorSnapshot, SnapshotTimings, StateBlock, StateFile, SubtaskSnapshot};
use weir_types::{Code, Error};

use super::TaskManager;
use crate::cluster::subtask::{Role, Sink, SnapshotPart, Subtask, Sums};
use crate::cluster::world::{Planted, World};

/// An in-flight write of a snapshot file.
pub(super) struct Write {
    pub(super) barrier: Barrier,
    sums: Sums,
    prepared: Option<Vec<u8>>,
    pub(super) bytes: Vec<u8>,
    pub(super) granted: bool,
    file: Option<String>,
}

impl TaskManager {
    /// Handles a subtask's snapshot part after a barrier has passed it.
    pub(super) fn frozen(&mut self, world: &mut World, own: SubtaskId, barrier: Barrier, part: SnapshotPart) {
        match part {
            SnapshotPart::Positions(splits) => {
                let operator = OperatorSnapshot { uid: "source".to_owned(), splits, ..OperatorSnapshot::default() };
                self.ack(&own, &barrier, operator);
            }
            SnapshotPart::State { .. } if self.failed.contains(&barrier.snapshot) => {}
            SnapshotPart::State { sums, prepared } => {
                let mut bytes = serde_json::to_vec(&sums).unwrap();
                // Pad the file in proportion to the input, so that it eventually exceeds the size estimate.
                let read: u64 = sums.values().map(|(count, _)| count).sum();
                bytes.resize(bytes.len() + 24 * read as usize, b' ');
                let granted = world.planted == Planted::IgnoredGrant;
                if granted {
                    // Far more than was reserved.
                    bytes.resize(bytes.len() + 16_384, b' ');
                }
                let needed = bytes.len() as u64;
                let key = (barrier.snapshot.clone(), own);
                if let Some(sink) = self.sink(&key.1) {
                    sink.writing += 1;
                }
                self.writes.insert(key.clone(), Write { barrier, sums, prepared, bytes, granted, file: None });
                match granted {
                    true => self.proceed(world, key),
                    false => {
                        let snapshot = key.0;
                        let subtask = self.named(&key.1);
                        let request = GrantRequest { subtask, snapshot, bytes: needed, needed };
                        self.say(FromTaskManager::GrantWanted(request));
                    }
                }
            }
        }
    }

    /// Schedules a file's next step: write, sync or acknowledge.
    pub(super) fn proceed(&mut self, world: &mut World, key: (SnapshotId, SubtaskId)) {
        let delay = world.work_delay();
        let manager = self.id.clone();
        world.after(delay, move |world| {
            world.with_manager(&manager, |manager, world| manager.write(world, key));
        });
    }

    fn write(&mut self, world: &mut World, key: (SnapshotId, SubtaskId)) {
        let Some(write) = self.writes.get_mut(&key) else { return };
        let directory = write.barrier.directory.clone();
        let writer = self.id.to_string();
        match write.file.clone() {
            None => {
                if world.strikes("write file") {
                    return world.kill_manager_soon(&self.id);
                }
                let SubtaskId { chain, index, attempt, .. } = &key.1;
                let file = format!("{chain}-{index}-{attempt}.state.arrow");
                let made = world.storage.make(&directory);
                let written = made.and_then(|()| world.storage.write(&directory, &file, write.bytes.clone(), &writer));
                if written.is_err() {
                    return self.decline(world, key);
                }
                write.file = Some(file);
                self.proceed(world, key);
            }
            Some(file) => {
                if world.strikes("sync file") {
                    return world.kill_manager_soon(&self.id);
                }
                if world.planted != Planted::UnsyncedAck && world.storage.sync(&directory, &file).is_err() {
                    return self.decline(world, key);
                }
                if world.strikes("acknowledge") {
                    return world.kill_manager_soon(&self.id);
                }
                self.acknowledge(world, key, &file);
            }
        }
    }

    fn acknowledge(&mut self, world: &World, key: (SnapshotId, SubtaskId), file: &str) {
        let Some(write) = self.writes.remove(&key) else { return };
        if let Some(sink) = self.sink(&key.1) {
            sink.writing -= 1;
        }
        let mut file = StateFile {
            path: file.to_owned(),
            table: "sums".to_owned(),
            bytes: write.bytes.len() as u64,
            rows: write.sums.len() as u64,
            ..StateFile::default()
        };
        if world.is_wide {
            let parallelism = Parallelism::new(world.jobs[&key.1.job].parallelism).unwrap();
            let hashes = KeyRange::of_subtask(key.1.index, parallelism).unwrap();
            file.blocks.push(StateBlock { offset: 0, bytes: file.bytes, rows: file.rows, hashes, crc32c: 0 });
        }
        let operator = OperatorSnapshot {
            uid: "sink".to_owned(),
            files: vec![file],
            prepared: write.prepared.clone(),
            ..OperatorSnapshot::default()
        };
        self.ack(&key.1, &write.barrier, operator);
    }

    fn decline(&mut self, world: &mut World, key: (SnapshotId, SubtaskId)) {
        let barrier = self.writes.get(&key).map_or(BarrierId(0), |write| write.barrier.id);
        self.give_up(world, &key);
        let snapshot = key.0;
        let subtask = self.named(&key.1);
        let error = Error::new(Code::Io, "the file could not be written");
        self.say(FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error }));
    }

    fn ack(&mut self, own: &SubtaskId, barrier: &Barrier, operator: OperatorSnapshot) {
        self.say(FromTaskManager::SnapshotAcked(SubtaskSnapshot {
            subtask: self.named(own),
            barrier: barrier.id,
            snapshot: barrier.snapshot.clone(),
            operators: vec![operator],
            timings: SnapshotTimings::default(),
        }));
    }

    /// Aborts a write and deletes the partial file.
    pub(super) fn give_up(&mut self, world: &mut World, key: &(SnapshotId, SubtaskId)) {
        let Some(write) = self.writes.remove(key) else { return };
        if let Some(file) = &write.file {
            world.seen("a TaskManager gives up a file");
            world.storage.delete(&write.barrier.directory, file);
        }
        if let Some(sink) = self.sink(&key.1) {
            sink.writing -= 1;
        }
    }

    /// Finds a running sink by its original id.
    fn sink(&mut self, own: &SubtaskId) -> Option<&mut Sink> {
        let tasks = self.attempts.get_mut(&own.job)?.subtasks.values_mut();
        match tasks.into_iter().find(|task| task.id == *own)? {
            Subtask { role: Role::Sink(sink), .. } => Some(sink),
            _ => None,
        }
    }
}
