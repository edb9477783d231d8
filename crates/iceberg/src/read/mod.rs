//! Reads the rows of a snapshot, and the changes of later ones.

mod cursor;
mod metadata_tables;
mod splits;
mod steps;

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use weir_connector_kinds::iceberg::ChangelogMode;
use weir_connector_kinds::row_group_filter;
use weir_types::connector::settings::REPLAY_ENDS;
use weir_types::graph::SourceSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

use self::cursor::{Cursor, Version};
pub use self::metadata_tables::MetadataTable;
pub(crate) use self::splits::oldest_needed;
pub use self::splits::splits;
use self::splits::{Split, check_same_table};
use self::steps::{Piece, PieceRows};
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
    /// The state of the split at that offset.
    pub state: SplitState,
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
    cursor: Cursor,
    /// The cursor at which a bounded read of changes or a replay ends.
    goal: Option<Cursor>,
    mode: ChangelogMode,
    fields: Vec<Field>,
    schema: SchemaRef,
    ranges: Vec<ValueRange>,
    step: Option<OpenStep>,
}

struct OpenStep {
    /// The unread files, each with the number of rows that precede it.
    pieces: VecDeque<(u64, Piece)>,
    reader: Option<FileRows>,
    destination: Version,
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
        let goal = match (position.end, split) {
            (Some(end), _) => {
                let state = spec.connector.setting(&REPLAY_ENDS).and_then(|mut ends| ends.remove(&position.split));
                Some(Cursor::decode(&state.unwrap_or_default(), end)?)
            }
            (None, Split::Changes(_, Some(last))) => Some(Cursor::at(Version::of(required(&table, last)?))),
            (None, _) => None,
        };
        Ok(Self {
            cursor: split.cursor(position)?,
            mode: ChangelogMode::of(&table.handle.options).unwrap_or(ChangelogMode::All),
            table,
            split,
            position: position.clone(),
            goal,
            fields,
            schema: Arc::clone(&spec.scan_schema),
            ranges,
            step: None,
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
        if self.goal == Some(self.cursor) {
            return Ok(Progress::End);
        }
        let Some(mut step) = self.step.take().map_or_else(|| self.open_step(), |step| Ok(Some(step)))? else {
            let is_bounded = self.split.is_bounded() || self.goal.is_some();
            return Ok(if is_bounded { Progress::End } else { Progress::CaughtUp });
        };
        let open = Cursor { next: Some(step.destination.id), ..self.cursor };
        let limit = self.goal.and_then(|goal| open.limit(&goal));
        while let Some((start, piece)) = step.pieces.front() {
            let mut reader =
                step.reader.take().map_or_else(|| self.open_piece(*start, piece, limit), |reader| Ok(Some(reader)))?;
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
                let passed = (start + u64::from(position)).min(limit.unwrap_or(u64::MAX));
                let chunk = self.move_to(Cursor { rows: passed, ..open }, rows, piece.is_retraction, step.sequel)?;
                self.step = Some(OpenStep { reader, ..step });
                return Ok(Progress::Rows(chunk));
            }
            step.pieces.pop_front();
        }
        let (cursor, sequel) = match limit {
            Some(rows) => (Cursor { rows, ..open }, Sequel::Rows),
            None => (Cursor::at(step.destination), Sequel::None),
        };
        self.move_to(cursor, RecordBatch::new_empty(Arc::clone(&self.schema)), false, sequel).map(Progress::Rows)
    }

    /// Moves the cursor past some rows, and returns their chunk.
    fn move_to(&mut self, cursor: Cursor, rows: RecordBatch, is_retraction: bool, sequel: Sequel) -> Result<Chunk> {
        let counted = self.position.offset.saturating_add(cursor.rows.saturating_sub(self.cursor.rows).max(1));
        // A replay may reach its goal by other snapshots than the original, and so counts other rows.
        self.position.offset = match self.position.end {
            Some(end) if self.goal == Some(cursor) => end,
            Some(end) => counted.min(end.saturating_sub(1)),
            None => counted,
        };
        self.cursor = cursor;
        let next_offset = self.position.offset;
        Ok(Chunk { rows, is_retraction, next_offset, state: cursor.encode(next_offset)?, sequel })
    }

    fn open_step(&self) -> Result<Option<OpenStep>> {
        let Some(destination) = self.destination()? else { return Ok(None) };
        let part = if let Split::Part(_, part) = self.split { Some(part) } else { None };
        let step = match self.cursor.read {
            Some(read) => {
                self.check_columns_exist()?;
                steps::of_changes(&self.table, read, destination, self.mode)?
            }
            None => steps::of_rows(&self.table, destination, part, &self.ranges)?,
        };
        let listed = |piece: &Piece| if let PieceRows::Listed(rows) = &piece.rows { rows.len() } else { 0 };
        let is_atomic = step.pieces.iter().any(|(_, piece)| piece.is_retraction)
            && step.pieces.iter().map(|(_, piece)| listed(piece)).sum::<u64>() <= ATOMIC_ROWS_MAX;
        Ok(Some(OpenStep {
            pieces: step.pieces.into(),
            reader: None,
            destination: Version::of(destination),
            sequel: if is_atomic { Sequel::Changes } else { Sequel::Rows },
        }))
    }

    /// A compaction omits the values of a dropped column, so the retractions of its rows would differ from their inserts.
    fn check_columns_exist(&self) -> Result<()> {
        let dropped = self.table.metadata.schema().first_missing(&self.fields);
        let Some(dropped) = dropped.filter(|_| self.mode == ChangelogMode::All) else {
            return Ok(());
        };
        let message = format!("column {} of Iceberg table {} has been dropped", dropped.name, self.table.handle.name);
        Err(Error::new(Code::FailedPrecondition, message)
            .with_hint("Update the job with a script that does not read it."))
    }

    /// Returns the snapshot to which the open or the next step leads.
    fn destination(&self) -> Result<Option<&Snapshot>> {
        let metadata = &self.table.metadata;
        let branch = self.table.handle.branch();
        let cursor = &self.cursor;
        let with_id = |id| required(&self.table, id).map(Some);
        match (self.goal.map(|goal| (goal.read, goal.next)), cursor.next) {
            (Some((Some(last), _)), Some(first)) if self.can_skip_history(first, last) => with_id(last.id),
            (_, Some(id)) => with_id(id),
            (Some((read, Some(id))), None) if read == cursor.read => with_id(id),
            (Some((Some(last), _)), None) => {
                required(&self.table, last.id)?;
                Ok(cursor.successor(&metadata.ancestry(last.id), self.mode))
            }
            _ => Ok(match self.split {
                Split::Changes(..) => cursor.successor(&metadata.history(branch), self.mode),
                Split::Current if cursor.read.is_none() => metadata.base(branch),
                Split::Current | Split::Part(..) | Split::Empty => None,
            }),
        }
    }

    /// Returns whether a replay begins with the rows of its last snapshot, because the history from its first one on has
    /// expired. These rows are the sum of all changes until then.
    fn can_skip_history(&self, first_id: i64, last: Version) -> bool {
        self.position.end.is_some()
            && self.cursor == Cursor::before_rows_of(first_id)
            && self.mode != ChangelogMode::SkipOverwrites
            && self.table.metadata.ancestry(last.id).iter().all(|snapshot| snapshot.snapshot_id != first_id)
    }

    /// Returns a reader of the unread rows of a piece that follows `start` rows of its step, if it may have any before `limit`.
    fn open_piece(&self, start: u64, piece: &Piece, limit: Option<u64>) -> Result<Option<FileRows>> {
        let file = &piece.file;
        let position_of = |rows: u64| rows.saturating_sub(start).min(file.rows).min(u32::MAX.into()) as u32;
        let unread = position_of(self.cursor.rows)..position_of(limit.unwrap_or(u64::MAX));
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

fn required(table: &Table, snapshot_id: i64) -> Result<&Snapshot> {
    table.metadata.snapshot(snapshot_id).ok_or_else(|| steps::expired(table))
}
