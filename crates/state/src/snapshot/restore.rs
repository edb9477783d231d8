//! Reads state back from a snapshot, at any parallelism.
//!
//! A subtask reads the blocks that overlap its key range from the files of all previous subtasks, and keeps the rows
//! that are in the range. At any new parallelism, every row is therefore restored by exactly one subtask.
//!
//! Rows are delivered one batch at a time, so the state is never in memory twice. The only additional memory is for the
//! blocks that are being merged and the batches that the operator has not consumed yet. That memory is charged as
//! snapshot memory, which never takes capacity from state. State that fitted into memory when the snapshot was taken
//! can therefore be restored.
//!
//! All tables are read together, one range of hashes at a time. Keys are therefore complete long before the whole state
//! is, and can already be processed or spilled.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::UInt64Type;
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

use crate::footprint::batch_bytes;
use crate::format::schema::GROUPS;
use crate::snapshot::copies::LocalCopies;
use crate::snapshot::horizon::Horizon;
use crate::snapshot::merge::{TableReader, table_names};
use crate::snapshot::store::SnapshotStore;
use crate::tables::memory::{Memory, MemoryReservation};
use crate::tables::values::arrow_error;

/// Some rows of an operator's state.
#[derive(Debug)]
pub struct RestoredRows {
    /// Up to where the results of the subtask's keys were released.
    pub horizon: Horizon,
    /// The table that they are of.
    pub table: String,
    /// Columns: the key hash, then what the operator wrote. Never empty.
    pub rows: RecordBatch,
    /// With these, all rows up to this hash have come, and no other; none: that is not so, or not known.
    pub completes: Option<u64>,
    /// Counts the batch that `rows` is a slice of, until its last slice is dropped.
    _held: Option<Arc<MemoryReservation>>,
}

impl RestoredRows {
    pub(crate) fn uncounted(horizon: Horizon, table: String, rows: RecordBatch) -> Self {
        Self { horizon, table, rows, completes: None, _held: None }
    }

    /// The hash of each row's key.
    pub fn hashes(&self) -> &[u64] {
        hashes(&self.rows)
    }

    /// Those of the rows whose hashes are wanted, if there are any.
    ///
    /// # Errors
    /// `INTERNAL`.
    pub fn only(self, wanted: impl Fn(u64) -> bool) -> Result<Option<Self>> {
        let wanted = self.hashes().iter().map(|hash| wanted(*hash)).collect::<Vec<bool>>().into();
        let rows = filter_record_batch(&self.rows, &wanted)
            .map_err(|error| arrow_error("could not filter restored state", &error))?;
        Ok((rows.num_rows() > 0).then_some(Self { rows, ..self }))
    }
}

fn hashes(rows: &RecordBatch) -> &[u64] {
    rows.column(0).as_primitive::<UInt64Type>().values()
}

/// One operator's state, cut to the subtask's key range: an iterator that reads as it goes on. Of each hash, the rows of [`GROUPS`]
/// come first; after an error it has ended.
pub struct StateReader {
    horizon: Horizon,
    tables: Vec<Table>,
    /// The last hash of the stretch that is being read, and the table whose turn it is.
    stretch: Option<(u64, usize)>,
    /// What the tables' readers hold.
    held: MemoryReservation,
}

struct Table {
    name: String,
    reader: TableReader,
    /// What is left of the batch that was read last.
    rows: Option<Slice>,
    memory: Memory,
}

/// Rows of a batch, which is counted once for all of its slices.
struct Slice {
    rows: RecordBatch,
    held: Arc<MemoryReservation>,
}

impl Table {
    /// The next rows, which stay here.
    fn peek(&mut self) -> Result<Option<&RecordBatch>> {
        if self.rows.is_none() {
            self.rows = self.reader.next().transpose()?.map(|rows| {
                let held = Arc::new(MemoryReservation::new(&self.memory, batch_bytes([&rows])));
                Slice { rows, held }
            });
        }
        Ok(self.rows.as_ref().map(|slice| &slice.rows))
    }

    /// Whether rows up to a hash may be left; nothing is read.
    fn may_have(&self, last: u64) -> bool {
        let next = self.rows.as_ref().and_then(|slice| hashes(&slice.rows).first().copied());
        next.or_else(|| self.reader.least_hash()).is_some_and(|next| next <= last)
    }

    /// Some of the rows up to a hash, if any are left.
    fn take_until(&mut self, last: u64) -> Result<Option<Slice>> {
        self.peek()?;
        let Some(Slice { rows, held }) = self.rows.take() else { return Ok(None) };
        let some = hashes(&rows).partition_point(|hash| *hash <= last);
        let all = rows.num_rows();
        self.rows = (some < all).then(|| Slice { rows: rows.slice(some, all - some), held: Arc::clone(&held) });
        Ok((some > 0).then(|| Slice { rows: rows.slice(0, some), held }))
    }
}

impl StateReader {
    /// Opens the state of one operator: `subtasks` is what each of its former subtasks contributed, `directory` the
    /// snapshot's. What lies in memory is counted in `memory`.
    ///
    /// # Errors
    /// Those of [`TableReader::open`].
    pub fn open(
        directory: &dyn SnapshotStore,
        subtasks: &[OperatorSnapshot],
        range: KeyRange,
        memory: &Memory,
    ) -> Result<Self> {
        let mut names: Vec<&str> = table_names(subtasks).into_iter().collect();
        names.sort_by_key(|name| *name != GROUPS);
        let mut tables = Vec::new();
        for name in names {
            let reader = TableReader::open(directory, subtasks, name, range)?;
            let memory = Memory::clone(memory);
            tables.extend(reader.map(|reader| Table { name: name.to_owned(), reader, rows: None, memory }));
        }
        let horizon = Horizon::restored(subtasks, range);
        let held = MemoryReservation::new(memory, 0);
        Ok(Self { horizon, tables, stretch: None, held })
    }

    /// Reads the rows of one hash from now on, whatever was read before.
    pub fn seek(&mut self, hash: u64) {
        self.stretch = None;
        for table in &mut self.tables {
            table.rows = None;
            table.reader.seek(hash);
        }
    }

    fn next_rows(&mut self) -> Result<Option<RestoredRows>> {
        loop {
            let (last, turn) = match self.stretch.filter(|(_, turn)| *turn < self.tables.len()) {
                Some(stretch) => stretch,
                None => {
                    // No table has to be read further than it is.
                    let mut ends = Vec::new();
                    for table in &mut self.tables {
                        ends.extend(table.peek()?.and_then(|rows| hashes(rows).last().copied()));
                    }
                    let Some(last) = ends.into_iter().min() else { return Ok(None) };
                    (last, 0)
                }
            };
            let rows = self.tables[turn].take_until(last)?;
            self.stretch = Some((last, turn + usize::from(rows.is_none())));
            self.held.count(self.tables.iter().map(|table| table.reader.bytes()).sum());
            if let Some(Slice { rows, held }) = rows {
                let completes =
                    Some(last).filter(|last| !self.tables[turn..].iter().any(|table| table.may_have(*last)));
                let horizon = self.horizon.clone();
                let table = self.tables[turn].name.clone();
                return Ok(Some(RestoredRows { horizon, table, rows, completes, _held: Some(held) }));
            }
        }
    }
}

impl Iterator for StateReader {
    /// The errors are those of [`TableReader::open`].
    type Item = Result<RestoredRows>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_rows();
        if next.is_err() {
            self.tables.clear();
        }
        next.transpose()
    }
}

/// Reads one operator's state as [`StateReader`] does, from copies as far as there are any, and gives it to `take` a
/// batch at a time, until that answers that no more is wanted.
///
/// # Errors
/// `NOT_FOUND` for a missing file, `CORRUPT` for a damaged one, by name and offset: of the snapshot's own files.
pub fn read_state(
    copies: &LocalCopies,
    directory: &str,
    subtasks: &[OperatorSnapshot],
    range: KeyRange,
    memory: &Memory,
    mut take: impl FnMut(RestoredRows) -> bool,
) -> Result<()> {
    let mut taken = 0;
    copies.read(directory, |store| {
        for (number, rows) in StateReader::open(store, subtasks, range, memory)?.enumerate() {
            let rows = rows?;
            // What came before a copy turned out to be damaged is read again, as it was, and not given again.
            if number == taken {
                taken += 1;
                if !take(rows) {
                    break;
                }
            }
        }
        Ok(())
    })
}
