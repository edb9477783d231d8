//! Tracks the base of a subtask's next incremental checkpoint, and the runs that the base consists of.
//!
//! Invariant: operators report their changes relative to a completed checkpoint, and the next checkpoint adds to the
//! runs of that same checkpoint. The barrier names the base. If the subtask does not know that base, it writes its full
//! state. A new attempt knows only the snapshot that it was restored from, and the JobManager names that as a base only
//! if it is an intact checkpoint of the same job.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_state::{Runs, Since};
use weir_types::ids::{OperatorUid, SnapshotId};
use weir_types::snapshot::Barrier;

/// The runs that make up the state of each operator of a chain. An operator without runs is written in full.
pub(super) type ChainRuns = Arc<BTreeMap<OperatorUid, Runs>>;

/// The checkpoints on which a subtask's next incremental checkpoint can build.
#[derive(Debug, Default)]
pub(super) struct Lineage {
    /// The checkpoint relative to which operators report their changes.
    base: Option<(SnapshotId, ChainRuns)>,
    /// The last snapshot that was frozen, with its runs as soon as they are written; savepoints have none.
    last: Option<(SnapshotId, Option<ChainRuns>)>,
}

impl Lineage {
    /// Creates the lineage of a subtask that has restored `runs` from the snapshot in `directory`.
    pub(super) fn restored(directory: &str, runs: ChainRuns) -> Self {
        // The directory of a checkpoint is named after it.
        let snapshot = directory.rsplit('/').next().and_then(|name| SnapshotId::new(name).ok());
        Self { base: None, last: snapshot.map(|snapshot| (snapshot, Some(runs))) }
    }

    /// Selects the base for the snapshot of `barrier`. The caller must then freeze the state, or call
    /// [`forget`](Self::forget).
    pub(super) fn follow(&mut self, barrier: &Barrier) -> Since {
        let last = self.last.replace((barrier.snapshot.clone(), None));
        let completed = last.and_then(|(snapshot, runs)| Some((snapshot, runs?)));
        match (&barrier.base, completed) {
            (Some(base), Some(last)) if *base == last.0 => {
                self.base = Some(last);
                Since::LastFreeze
            }
            (Some(base), _) if self.base.as_ref().is_some_and(|(known, _)| known == base) => Since::SameAsLast,
            _ => {
                self.base = None;
                Since::Start
            }
        }
    }

    /// Returns the runs on which the last frozen snapshot builds. Empty for a full snapshot.
    pub(super) fn base(&self) -> ChainRuns {
        self.base.as_ref().map(|(_, runs)| Arc::clone(runs)).unwrap_or_default()
    }

    /// Records the runs of a written checkpoint, so that later checkpoints can build on it if it completes.
    pub(super) fn written(&mut self, snapshot: &SnapshotId, runs: ChainRuns) {
        if let Some((last, written)) = &mut self.last
            && last == snapshot
        {
            *written = Some(runs);
        }
    }

    /// Discards all bases, because their files are damaged, or because a freeze failed partway and the operators no longer
    /// track changes from the same checkpoint.
    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::barrier;

    fn chk(number: u64) -> SnapshotId {
        SnapshotId::new(format!("chk-{number}")).unwrap()
    }

    fn runs(operators: usize) -> ChainRuns {
        Arc::new((0..operators).map(|number| (number.to_string(), Runs::default())).collect())
    }

    fn follow(lineage: &mut Lineage, number: u64, base: Option<u64>) -> Since {
        lineage.follow(&Barrier { snapshot: chk(number), base: base.map(chk), ..barrier(number) })
    }

    #[test]
    fn changes_are_relative_to_the_base_checkpoint_of_the_barrier() {
        let mut lineage = Lineage::default();
        assert_eq!(follow(&mut lineage, 1, Some(7)), Since::Start, "another attempt's");
        lineage.written(&chk(1), runs(1));
        assert_eq!(follow(&mut lineage, 2, Some(1)), Since::LastFreeze);
        assert_eq!(lineage.base().len(), 1);
        // Snapshot 2 was aborted, or is a savepoint.
        assert_eq!(follow(&mut lineage, 3, Some(1)), Since::SameAsLast);
        lineage.written(&chk(2), Arc::default());
        lineage.written(&chk(3), runs(2));
        // Barrier 4 never reached this subtask.
        assert_eq!(follow(&mut lineage, 5, Some(3)), Since::LastFreeze);
        assert_eq!(lineage.base().len(), 2);
        assert_eq!(follow(&mut lineage, 6, None), Since::Start);
        assert_eq!(lineage.base().len(), 0);
        assert_eq!(follow(&mut lineage, 7, Some(3)), Since::Start, "it was forgotten");
    }

    #[test]
    fn the_restored_checkpoint_is_a_base_only_if_the_barrier_names_it() {
        let restored = || Lineage::restored("s3://bucket/job/chk-7", runs(3));
        let mut lineage = restored();
        assert_eq!(follow(&mut lineage, 8, Some(7)), Since::LastFreeze);
        assert_eq!(follow(&mut lineage, 9, Some(7)), Since::SameAsLast);
        assert_eq!(lineage.base().len(), 3);
        for base in [None, Some(8)] {
            let mut lineage = restored();
            assert_eq!(follow(&mut lineage, 9, base), Since::Start);
            assert_eq!(lineage.base().len(), 0);
        }
    }

    #[test]
    fn after_a_freeze_that_failed_everything_is_written() {
        let mut lineage = Lineage::default();
        follow(&mut lineage, 1, None);
        lineage.written(&chk(1), runs(1));
        follow(&mut lineage, 2, Some(1));
        lineage.forget();
        assert_eq!(follow(&mut lineage, 3, Some(1)), Since::Start);
        assert_eq!(lineage.base().len(), 0);
    }
}
