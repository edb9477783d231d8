//! Helpers with which operator tests take and restore snapshots of an operator's subtasks.

use weir_dataflow::operator::Operator;
use weir_state::memory::uncounted;
use weir_state::store::LocalDirectory;
use weir_state::{Horizon, Runs, Since, StateReader, write_increment};
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};

/// Where snapshots lie, how many checkpoints there were, what the newest one that has completed consists of, and whether it was the
/// last.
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

    /// Takes an incremental checkpoint, which completes or not.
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

    /// What every one of these subtasks has in the newest checkpoint that has completed, if nothing has happened since.
    pub(crate) fn newest<'o>(&self, subtasks: impl IntoIterator<Item = &'o dyn Operator>) -> Vec<OperatorSnapshot> {
        self.runs.iter().flatten().zip(subtasks).map(|(runs, operator)| part_of(operator, runs.files())).collect()
    }
}

/// Gives an operator back what its former subtasks have written of the keys in `range`.
pub(crate) fn restore(
    operator: &mut dyn Operator,
    store: &LocalDirectory,
    parts: &[OperatorSnapshot],
    range: KeyRange,
) -> Result<()> {
    StateReader::open(store, parts, range, &uncounted())?.try_for_each(|state| operator.restore(state?))?;
    operator.finish_restore(Horizon::restored(parts, range))
}

/// What a subtask has in a snapshot with these files.
pub(crate) fn part_of(operator: &dyn Operator, files: Vec<StateFile>) -> OperatorSnapshot {
    match operator.horizon() {
        Some(horizon) => OperatorSnapshot { released: horizon.released(), ..part(files, horizon.least_ms()) },
        None => part(files, i64::MIN),
    }
}

/// The same as earlier versions wrote it.
pub(crate) fn part(files: Vec<StateFile>, watermark_ms: i64) -> OperatorSnapshot {
    OperatorSnapshot { uid: "o".to_owned(), watermark_ms, files, ..OperatorSnapshot::default() }
}
