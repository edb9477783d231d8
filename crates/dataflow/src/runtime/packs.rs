//! Concatenates the small files that the subtasks of a job write for a checkpoint on this TaskManager into packs.
//!
//! A pack is written when it is full, when every subtask has contributed its files, or when a subtask has waited for
//! [`LINGER`]. No subtask therefore depends on the progress of another.
//!
//! Invariants:
//!
//! - A subtask learns the place of its files only after their pack is durable.
//! - A pack is deleted if none of its subtasks has acknowledged the checkpoint.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use weir_state::pack::{PACK_EXTENSION, PackUsage, VacatedPacks};
use weir_state::store::{SnapshotStore, disk_error};
use weir_types::Result;
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::{PackSlice, shared_path};

use crate::runtime::destination::Destination;

/// The size at which a pack is full. With its last file, it still fits into one request to a bucket.
const PACK_BYTES: usize = 6 << 20;
/// How long a subtask waits for the files of the others.
const LINGER: Duration = Duration::from_secs(1);

/// The meeting point of the subtasks that share packs.
pub struct Packer {
    linger: Duration,
    state: Mutex<State>,
    /// The latest barrier for which every subtask has contributed its files.
    complete: watch::Sender<BarrierId>,
}

#[derive(Default)]
struct State {
    members: BTreeMap<SubtaskId, Contribution>,
    /// The pack that receives files. Its contributors own it, so it ends with their snapshot.
    open: Weak<Pack>,
    packs_begun: u64,
    /// The packs that the checkpoint of this barrier vacates, until all subtasks have read from them.
    vacated: Option<(BarrierId, Arc<VacatedPacks>)>,
}

/// A subtask's latest contribution.
#[derive(Default)]
struct Contribution {
    barrier: BarrierId,
    usage: PackUsage,
}

impl Default for Packer {
    fn default() -> Self {
        Self::new(LINGER)
    }
}

impl Packer {
    /// Creates a packer whose subtasks wait for each other for at most `linger`.
    pub(crate) fn new(linger: Duration) -> Self {
        Self { linger, state: Mutex::default(), complete: watch::Sender::default() }
    }

    /// Adds a subtask, for which the others wait until the result is dropped.
    pub(crate) fn join(self: &Arc<Self>, subtask: SubtaskId) -> Arc<Member> {
        lock(&self.state).members.insert(subtask.clone(), Contribution::default());
        Arc::new(Member { packer: Arc::clone(self), subtask })
    }

    /// Changes the members, and wakes those that no longer have to wait.
    fn update(&self, change: impl FnOnce(&mut BTreeMap<SubtaskId, Contribution>)) {
        let mut state = lock(&self.state);
        change(&mut state.members);
        let Some(complete) = state.members.values().map(|member| member.barrier).min() else { return };
        state.vacated.take_if(|(barrier, _)| *barrier <= complete);
        self.complete.send_if_modified(|known| std::mem::replace(known, complete) != complete);
    }
}

/// One subtask's access to its [`Packer`].
pub(crate) struct Member {
    packer: Arc<Packer>,
    subtask: SubtaskId,
}

impl Member {
    /// Returns the packs whose files the checkpoint of `barrier` must move. All subtasks get the same ones.
    pub(crate) fn vacated(&self, barrier: BarrierId) -> Arc<VacatedPacks> {
        let State { members, vacated, .. } = &mut *lock(&self.packer.state);
        vacated.take_if(|(known, _)| *known != barrier);
        let select = || (barrier, Arc::new(VacatedPacks::select(members.values().map(|member| &member.usage))));
        Arc::clone(&vacated.get_or_insert_with(select).1)
    }

    /// Appends a file to the open pack, and writes the pack if it is then full. Blocks.
    ///
    /// # Errors
    /// Those of [`Pack::write`].
    pub(crate) fn add(&self, destination: &Arc<Destination>, file: &[u8]) -> Result<PackedFile> {
        let mut state = lock(&self.packer.state);
        let open = state.open.upgrade().filter(|pack| pack.destination.barrier == destination.barrier);
        let packed = open.and_then(|pack| Some(PackedFile { offset: pack.append(file)?, pack })).unwrap_or_else(|| {
            let SubtaskId { chain, index, attempt, .. } = &self.subtask;
            let name = format!("pack-{chain}-{index}-a{attempt}-{}{PACK_EXTENSION}", state.packs_begun);
            let pack = Arc::new(Pack {
                path: shared_path(&destination.snapshot, &name),
                destination: Arc::clone(destination),
                contents: Mutex::new(Some(file.to_vec())),
                written: OnceLock::new(),
                is_kept: AtomicBool::new(false),
            });
            state.packs_begun += 1;
            state.open = Arc::downgrade(&pack);
            PackedFile { pack, offset: 0 }
        });
        drop(state);
        if packed.offset + file.len() >= PACK_BYTES {
            packed.pack.write()?;
        }
        Ok(packed)
    }

    /// Declares that the subtask has no further files for `barrier`.
    pub(crate) fn arrive(&self, barrier: BarrierId) {
        self.packer.update(|members| {
            members.entry(self.subtask.clone()).and_modify(|member| member.barrier = member.barrier.max(barrier));
        });
    }

    /// Waits until all subtasks have arrived at `barrier`, or for [`LINGER`].
    pub(crate) async fn wait_for_others(&self, barrier: BarrierId) {
        let mut complete = self.packer.complete.subscribe();
        let _is_late =
            tokio::time::timeout(self.packer.linger, complete.wait_for(|complete| *complete >= barrier)).await;
    }

    /// Records the packs that the subtask's latest checkpoint refers to.
    pub(crate) fn set_usage(&self, usage: PackUsage) {
        lock(&self.packer.state).members.entry(self.subtask.clone()).and_modify(|member| member.usage = usage);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.packer.update(|members| drop(members.remove(&self.subtask)));
    }
}

/// A file in a pack that may not have been written yet.
#[derive(Clone)]
pub(crate) struct PackedFile {
    pack: Arc<Pack>,
    offset: usize,
}

impl PackedFile {
    /// Returns the place of the file, after writing its pack unless another subtask has done that. Blocks.
    ///
    /// # Errors
    /// Those of [`Pack::write`].
    pub(crate) fn persist(&self) -> Result<PackSlice> {
        Ok(PackSlice { path: self.pack.path.clone(), bytes: self.pack.write()?, offset: self.offset as u64 })
    }

    /// Hands the pack over to the snapshot, so that it is not deleted.
    pub(crate) fn keep(&self) {
        self.pack.is_kept.store(true, Relaxed);
    }
}

struct Pack {
    path: String,
    /// The destination of the first contributor, whose grant pays for the whole pack.
    destination: Arc<Destination>,
    /// The files so far, or `None` once the write has begun.
    contents: Mutex<Option<Vec<u8>>>,
    written: OnceLock<Result<u64>>,
    is_kept: AtomicBool,
}

impl Pack {
    /// Returns the offset of the appended file, or `None` if the pack takes no more files.
    fn append(&self, file: &[u8]) -> Option<usize> {
        let mut contents = lock(&self.contents);
        let contents = contents.as_mut().filter(|contents| contents.len() < PACK_BYTES)?;
        contents.extend_from_slice(file);
        Some(contents.len() - file.len())
    }

    /// Makes the pack durable, and returns its size. Every call returns the result of the first.
    ///
    /// # Errors
    /// Those of the store and of the grant.
    fn write(&self) -> Result<u64> {
        let write = || {
            let contents = lock(&self.contents).take().unwrap_or_default();
            let store = self.destination.open()?;
            let mut file = store.create(&self.path)?;
            let written = file.write_all(&contents);
            written.map_err(|error| disk_error(format!("could not write {}", store.describe(&self.path)), &error))?;
            file.finish()?;
            store.flush()?;
            Ok(contents.len() as u64)
        };
        self.written.get_or_init(write).clone()
    }
}

impl Drop for Pack {
    fn drop(&mut self) {
        if self.written.get().is_some() && !self.is_kept.load(Relaxed) {
            self.destination.discard(vec![std::mem::take(&mut self.path)]);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
