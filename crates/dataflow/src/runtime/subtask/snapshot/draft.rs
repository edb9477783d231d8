//! The files of a subtask's part of a snapshot, until the part is acknowledged.
//!
//! Invariant: a draft that is dropped without [`Draft::keep`] cancels its writes and leaves no file behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use weir_state::delete_files;
use weir_state::pack::{PackUsage, Packing, VacatedPacks};
use weir_types::snapshot::StateFile;
use weir_types::{Code, Error, Result};

use crate::runtime::destination::Destination;
use crate::runtime::packs::{Member, PackedFile};

/// A guard for the files of an unacknowledged snapshot part.
pub(super) struct Draft {
    destination: Arc<Destination>,
    member: Arc<Member>,
    written: Arc<Mutex<DraftFiles>>,
}

/// The files written so far. When the draft is dropped, it deletes the listed files, and a write that finishes later
/// deletes its own.
#[derive(Default)]
struct DraftFiles {
    given_up: bool,
    /// The paths of the files that are objects of their own.
    own: Vec<String>,
    packed: BTreeMap<String, PackedFile>,
}

impl Draft {
    pub(super) fn new(destination: Destination, member: Arc<Member>) -> Self {
        Self { destination: Arc::new(destination), member, written: Arc::default() }
    }

    /// Returns the packs whose files this checkpoint must move.
    pub(super) fn vacated(&self) -> Arc<VacatedPacks> {
        self.member.vacated(self.destination.barrier)
    }

    /// Runs `write` on the files thread. The callback that `write` receives returns `false` once the draft is dropped.
    /// Small shared files are durable only after [`Draft::seal`].
    pub(super) async fn write<T: AsRef<[StateFile]> + Send + 'static>(
        &self,
        write: impl FnOnce(&Packing, &dyn Fn() -> bool) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let destination = Arc::clone(&self.destination);
        let member = Arc::clone(&self.member);
        let written = Arc::clone(&self.written);
        let work = move || {
            let store = Packing::new(Box::new(destination.open()?));
            let files = write(&store, &|| !lock(&written).given_up)?;
            let small = store.take_files();
            {
                let mut written = lock(&written);
                let own = files.as_ref().iter().filter(|file| !small.contains_key(&file.path));
                if written.given_up {
                    drop(written);
                    delete_files(&store, &own.cloned().collect::<Vec<_>>())?;
                    return Err(Error::new(Code::Cancelled, "the snapshot was aborted"));
                }
                written.own.extend(own.map(|file| file.path.clone()));
            }
            for (path, contents) in small {
                let packed = member.add(&destination, &contents)?;
                lock(&written).packed.insert(path, packed);
            }
            Ok(files)
        };
        self.destination.run(work).await
    }

    /// Makes the small files durable together with those of the other subtasks, and records their places in `files`.
    /// Returns the time for which it has waited for the other subtasks.
    pub(super) async fn seal(&self, mut files: Vec<&mut StateFile>) -> Result<Duration> {
        self.member.arrive(self.destination.barrier);
        let packed = lock(&self.written).packed.clone();
        let mut waited = Duration::ZERO;
        if !packed.is_empty() {
            let started = Instant::now();
            self.member.wait_for_others(self.destination.barrier).await;
            waited = started.elapsed();
            let persist = move || packed.into_iter().map(|(path, file)| Ok((path, file.persist()?))).collect();
            let places: BTreeMap<_, _> = self.destination.run(persist).await?;
            for file in files.iter_mut().filter(|file| file.pack.is_none()) {
                file.pack = places.get(&file.path).cloned();
            }
        }
        Ok(waited)
    }

    /// Records which packs the part refers to, so that later checkpoints can vacate the sparse ones.
    pub(super) fn record_usage<'a>(&self, files: impl Iterator<Item = &'a StateFile>) {
        self.member.set_usage(PackUsage::of(files));
    }

    /// Hands the files over to the snapshot, so that they are not deleted.
    pub(super) fn keep(self) {
        let mut written = lock(&self.written);
        written.own.clear();
        written.packed.values().for_each(PackedFile::keep);
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let DraftFiles { own, .. } =
            std::mem::replace(&mut *lock(&self.written), DraftFiles { given_up: true, ..DraftFiles::default() });
        self.destination.writer.give_up();
        if !own.is_empty() {
            self.destination.discard(own);
        }
    }
}

fn lock(written: &Mutex<DraftFiles>) -> MutexGuard<'_, DraftFiles> {
    written.lock().unwrap_or_else(PoisonError::into_inner)
}
