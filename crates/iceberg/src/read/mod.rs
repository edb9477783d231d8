//! Reads the rows of a snapshot, and the changes of later ones.

mod metadata_tables;
mod splits;
mod steps;

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use weir_connector_kinds::iceberg::ChangelogMode;
use weir_connector_kinds::row_group_filter;
use weir_types::connector::settings::REPLAY;
use weir_types::graph::SourceSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

pub use self::metadata_tables::MetadataTable;
pub(crate) use self::splits::oldest_needed;
pub use self::splits::splits;
use self::splits::{ROW_BITS, Split, check_same_table, offset_after, sequence_before};
use self::steps::{Piece, PieceRows, Step};
use crate::Table;
use crate::columns::Conversion;
use crate::data::{FileRows, ValueRange};
use crate::deletes::deleted_rows;
use crate::metadata::{Field, Snapshot};

/// The number of changes of one snapshot up to which a barrier waits for all of them.
const ATOMIC_ROWS_MAX: u64 = 1 << 20;

/// Some rows of a split.
pub struct Chunk {
    /// The rows, with the columns of the scan. There may be none.
    pub rows: RecordBatch,
    /// Whether they are deleted.
    pub is_retraction: bool,
    /// The offset after them.
    pub next_offset: u64,
    /// What follows them.
    pub sequel: Sequel,
}

/// The part of a snapshot that is unread after a [`Chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequel {
    /// The snapshot has been read.
    None,
    /// More rows.
    Rows,
    /// More changes, without which the table would be in a state that it has never had.
    Changes,
}

/// The result of [`Scan::advance`].
pub enum Progress {
    /// The next rows.
    Rows(Chunk),
    /// The split has no more rows until [`Scan::refresh`] finds a new snapshot.
    CaughtUp,
    /// The split has ended.
    End,
}

/// The reader of one split.
pub struct Scan {
    table: Table,
    split: Split,
    position: SplitPosition,
    fields: Vec<Field>,
    schema: SchemaRef,
    ranges: Vec<ValueRange>,
    step: Option<OpenStep>,
    has_ended: bool,
}

struct OpenStep {
    /// The unread files, each with the offset of its first row.
    pieces: VecDeque<(u64, Piece)>,
    reader: Option<FileRows>,
    end_offset: u64,
    sequel: Sequel,
}

impl Scan {
    /// Opens a split at its position.
    ///
    /// # Errors
    /// If the table lacks a column, or is not the one to which the position refers.
    pub fn open(table: Table, spec: &SourceSpec, position: &SplitPosition) -> Result<Self> {
        check_same_table(&table, position)?;
        let split = Split::parse(&position.split)?;
        // A resync alters a table before it reads the old rows back.
        let fields = table.read_fields(&spec.scan_schema, split == Split::Current)?;
        let range = |range: row_group_filter::ColumnRange| {
            ValueRange::new(fields.get(range.column)?, spec.scan_schema.field(range.column).data_type(), &range)
        };
        let ranges = row_group_filter::load(&spec.connector).into_iter().filter_map(range).collect();
        let schema = Arc::clone(&spec.scan_schema);
        Ok(Self { table, split, position: position.clone(), fields, schema, ranges, step: None, has_ended: false })
    }

    /// Returns the id of the snapshot that a split without one in its name has chosen.
    pub fn chosen_snapshot(&self) -> Option<i64> {
        self.first_rows().map(|snapshot| snapshot.snapshot_id)
    }

    /// Returns a warning if the branch has been rolled back past the position. The next commit retracts the rows.
    pub fn rollback_warning(&self) -> Option<Error> {
        let head = self.table.metadata.head(self.table.handle.branch())?;
        (head.sequence_number < sequence_before(self.position.offset)?).then(|| {
            Error::new(
                Code::FailedPrecondition,
                format!("Iceberg table {} has been rolled back", self.table.handle.name),
            )
            .with_hint("The job retracts the rows of the later snapshots when the table receives its next commit.")
        })
    }

    /// Loads the table again.
    ///
    /// # Errors
    /// The error of the catalog, or `FAILED_PRECONDITION` if the table has been replaced.
    pub fn refresh(&mut self) -> Result<()> {
        let table = self.table.handle.load()?;
        check_same_table(&table, &self.position)?;
        self.table = table;
        Ok(())
    }

    /// Reads at most `rows_max` rows. After an error, the scan must be opened again.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if a snapshot has expired, or the error of a file.
    pub fn advance(&mut self, rows_max: usize) -> Result<Progress> {
        let end = self.position.end.unwrap_or(u64::MAX);
        if self.has_ended || self.position.offset >= end {
            return Ok(Progress::End);
        }
        let Some(mut step) = self.step.take().map_or_else(|| self.open_step(), |step| Ok(Some(step)))? else {
            return Ok(if self.position.end.is_some() { Progress::End } else { Progress::CaughtUp });
        };
        while let Some((start, piece)) = step.pieces.front() {
            let mut reader =
                step.reader.take().map_or_else(|| self.open_piece(*start, piece), |reader| Ok(Some(reader)))?;
            if let Some((rows, position)) =
                reader.as_mut().map(|reader| reader.next_within(rows_max)).transpose()?.flatten()
            {
                let rows = Conversion::BY_NAME.rows(&rows, &self.schema).map_err(|error| {
                    Error::new(
                        Code::MalformedRecord,
                        format!("rows of {} do not fit the declared columns", piece.file.path),
                    )
                    .with_detail(error.to_string())
                    .with_hint("Declare the columns with the types that DESCRIBE shows for the table in its catalog.")
                })?;
                self.position.offset = end.min(start + u64::from(position));
                let chunk = Chunk {
                    rows,
                    is_retraction: piece.is_retraction,
                    next_offset: self.position.offset,
                    sequel: step.sequel,
                };
                self.step = Some(OpenStep { reader, ..step });
                return Ok(Progress::Rows(chunk));
            }
            step.pieces.pop_front();
        }
        self.position.offset = step.end_offset.min(end);
        self.has_ended = !self.split.has_changes();
        let sequel = if step.end_offset <= end { Sequel::None } else { Sequel::Rows };
        let rows = RecordBatch::new_empty(Arc::clone(&self.schema));
        Ok(Progress::Rows(Chunk { rows, is_retraction: false, next_offset: self.position.offset, sequel }))
    }

    fn open_step(&self) -> Result<Option<OpenStep>> {
        let table = &self.table;
        let mode = ChangelogMode::of(&table.handle.options).unwrap_or(ChangelogMode::All);
        let with_id = |id| table.metadata.snapshot(id).ok_or_else(|| steps::expired(table));
        let rows_of = |snapshot, part| steps::of_rows(table, snapshot, part, &self.ranges);
        let (step, last_sequence_number) = match (self.split, sequence_before(self.position.offset)) {
            (Split::Part(id, part), _) => (rows_of(with_id(id)?, Some(part))?, None),
            (Split::Current, _) => match self.first_rows() {
                None if self.position.offset > 0 => return Err(steps::expired(table)),
                snapshot => (snapshot.map(|snapshot| rows_of(snapshot, None)).transpose()?.unwrap_or_default(), None),
            },
            (Split::Empty, _) => (Step::default(), None),
            (Split::ChangesAfter(0), Some(0)) if self.begins_with_rows() => {
                let last_number = self.position.end.and_then(sequence_before).unwrap_or(i64::MAX);
                let is_wanted = |it: &&Snapshot| it.parent_snapshot_id.is_none() || it.sequence_number <= last_number;
                let snapshot = self.first_rows().filter(is_wanted).ok_or_else(|| steps::expired(table))?;
                (rows_of(snapshot, None)?, Some(snapshot.sequence_number))
            }
            (_, Some(number)) => match steps::of_changes(table, number, mode)? {
                Some((next_number, step)) => (step, Some(next_number)),
                None => return Ok(None),
            },
            (Split::RowsThenChanges(id), None) => {
                let snapshot = self.replay_start(id, mode).map_or_else(|| with_id(id), Ok)?;
                (rows_of(snapshot, None)?, Some(snapshot.sequence_number))
            }
            (Split::ChangesAfter(_), None) => return Err(Error::internal("an offset precedes the start of its split")),
        };
        if last_sequence_number.is_some() && step.row_count >= 1 << ROW_BITS {
            return Err(crate::unsupported(
                format!("streaming a snapshot of {} rows", step.row_count),
                "Read it in a batch job.",
            ));
        }
        let base = if last_sequence_number.is_some() { self.position.offset >> ROW_BITS << ROW_BITS } else { 0 };
        let listed = |piece: &Piece| if let PieceRows::Listed(rows) = &piece.rows { rows.len() } else { 0 };
        let is_atomic = step.pieces.iter().any(|(_, piece)| piece.is_retraction)
            && step.pieces.iter().map(|(_, piece)| listed(piece)).sum::<u64>() <= ATOMIC_ROWS_MAX;
        Ok(Some(OpenStep {
            end_offset: last_sequence_number.map_or(Ok(step.row_count), offset_after)?,
            pieces: step.pieces.into_iter().map(|(start, piece)| (base + start, piece)).collect(),
            reader: None,
            sequel: if is_atomic { Sequel::Changes } else { Sequel::Rows },
        }))
    }

    /// Returns whether the branch has snapshots, and all of them follow the sequence number 0 of format version 1.
    fn begins_with_rows(&self) -> bool {
        self.table.metadata.history(self.table.handle.branch()).last().is_some_and(|oldest| oldest.sequence_number > 0)
    }

    /// Returns the snapshot with whose rows a split begins, if its name has none and the position is within them. A table that
    /// was empty begins with the oldest snapshot that has not expired.
    fn first_rows(&self) -> Option<&Snapshot> {
        let metadata = &self.table.metadata;
        let branch = self.table.handle.branch();
        let stored = self.position.context.state.as_bytes().first_chunk().map(|id| i64::from_le_bytes(*id));
        match (self.split, sequence_before(self.position.offset), stored) {
            (Split::Current, _, Some(id)) => metadata.snapshot(id),
            (Split::Current, _, None) => metadata.base(branch),
            (Split::ChangesAfter(0), Some(0), Some(id)) if self.position.offset > 1 << ROW_BITS => {
                metadata.snapshot(id)
            }
            (Split::ChangesAfter(0), Some(0), _) => metadata.history(branch).pop(),
            _ => None,
        }
    }

    /// Returns the snapshot with which an update rebuilds state if the history from the job's first snapshot on has expired.
    /// Its rows are the sum of all changes that the job has read until then.
    fn replay_start(&self, first_id: i64, mode: ChangelogMode) -> Option<&Snapshot> {
        let is_replay = self.table.handle.options.has(&REPLAY) && self.position.offset == 0;
        let number = self
            .position
            .end
            .and_then(sequence_before)
            .filter(|_| is_replay && mode != ChangelogMode::SkipOverwrites)?;
        let history = self.table.metadata.history(self.table.handle.branch());
        let is_complete = history.iter().any(|snapshot| snapshot.snapshot_id == first_id);
        self.table
            .metadata
            .snapshots
            .iter()
            .rfind(|snapshot| snapshot.sequence_number == number)
            .filter(|_| !is_complete)
    }

    /// Returns a reader of the unread rows of a piece that begins at the offset `start`, if it may have any.
    fn open_piece(&self, start: u64, piece: &Piece) -> Result<Option<FileRows>> {
        let file = &piece.file;
        let position_of = |offset: u64| offset.saturating_sub(start).min(file.rows).min(u32::MAX.into()) as u32;
        let unread = position_of(self.position.offset)..position_of(self.position.end.unwrap_or(u64::MAX));
        if unread.is_empty() || self.ranges.iter().any(|range| range.excludes_file(&self.table.metadata, file)) {
            return Ok(None);
        }
        let mut wanted = match &piece.rows {
            PieceRows::Except(deletes) => file.all_rows() - deleted_rows(&self.table, file, deletes)?,
            PieceRows::Listed(rows) => rows.clone(),
        };
        wanted.remove_range(..unread.start);
        wanted.remove_range(unread.end..);
        (!wanted.is_empty()).then(|| FileRows::open(&self.table, file, &self.fields, wanted, &self.ranges)).transpose()
    }
}
