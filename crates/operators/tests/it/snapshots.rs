//! Helpers with which operator tests take and restore snapshots of an operator's subtasks.

use weir_operators::operator::Operator;
use weir_state::memory::uncounted;
use weir_state::store::LocalDirectory;
use weir_state::{Horizon, Runs, Since, StateReader, write_increment};
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};

/// A test's snapshot directory, its checkpoint count, the runs of the newest completed checkpoint, and whether the last
/// checkpoint completed.
pub(crate) struct Snapshots {
    directory: tempfile::TempDir,
    checkpoints: usize,
    runs: Option<Vec<Runs>>,
    completed: bool,
}

impl Snapshots {
    pub(crate) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), checkpoints: 0, runs: None, completed: false }
    }

    pub(crate) fn store(&self) -> LocalDirectory {
        LocalDirectory::new(self.directory.path().join("chk"))
    }

    /// Takes an incremental checkpoint, which fails unless `completes`.
    pub(crate) fn checkpoint<'o>(&mut self, subtasks: impl Iterator<Item = &'o mut dyn Operator>, completes: bool) {
        let store = self.store();
        let since = match (&self.runs, self.completed) {
            (None, _) => Since::Start,
            (Some(_), true) => Since::LastFreeze,
            (Some(_), false) => Since::SameAsLast,
        };
        self.checkpoints += 1;
        let written = subtasks.enumerate().map(|(index, operator)| {
            let base = self.runs.as_ref().map_or_else(Runs::default, |runs| runs[index].clone());
            let prefix = format!("../shared/{}+{index}", self.checkpoints);
            let tables = operator.freeze(since, &uncounted()).unwrap().tables;
            write_increment(tables, &base, &store, &prefix, &|| true).unwrap().runs
        });
        let written = written.collect();
        self.runs = if completes { Some(written) } else { self.runs.take() };
        self.completed = completes;
    }

    /// Returns each subtask's part of the newest completed checkpoint. The subtasks must not have changed since.
    pub(crate) fn newest<'o>(&self, subtasks: impl IntoIterator<Item = &'o dyn Operator>) -> Vec<OperatorSnapshot> {
        self.runs.iter().flatten().zip(subtasks).map(|(runs, operator)| part_of(operator, runs.files())).collect()
    }
}

/// Restores the keys in `range` from the parts that the operator's previous subtasks wrote.
pub(crate) fn restore(
    operator: &mut dyn Operator,
    store: &LocalDirectory,
    parts: &[OperatorSnapshot],
    range: KeyRange,
) -> Result<()> {
    StateReader::open(store, parts, range, &uncounted())?.try_for_each(|state| operator.restore(state?))?;
    operator.finish_restore(Horizon::restored(parts, range))
}

/// Returns a subtask's snapshot part with the given files.
pub(crate) fn part_of(operator: &dyn Operator, files: Vec<StateFile>) -> OperatorSnapshot {
    match operator.horizon() {
        Some(horizon) => OperatorSnapshot { released: horizon.released(), ..part(files, horizon.least_ms()) },
        None => part(files, i64::MIN),
    }
}

/// Returns a snapshot part as earlier versions wrote it, with a single watermark.
pub(crate) fn part(files: Vec<StateFile>, watermark_ms: i64) -> OperatorSnapshot {
    OperatorSnapshot { uid: "o".to_owned(), watermark_ms, files, ..OperatorSnapshot::default() }
}
