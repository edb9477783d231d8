//! One state table of one operator, across the files of all subtasks. It has the rows that a restore would read,
//! whichever runs contain them.
//!
//! The columns are those of the files. In addition, a column that holds the start of a time interval is followed by a
//! computed column with the interval's end.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, TimestampMillisecondArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit, TimestampMillisecondType};
use weir_state::merge::TableReader;
use weir_state::store::SnapshotStore;
use weir_state::{ExpiredRows, columns};
use weir_types::ids::OperatorUid;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};
use weir_types::{Code, Error, Result};

/// A state table stored in snapshot files.
pub struct Table {
    operator: OperatorUid,
    name: String,
    store: Arc<dyn SnapshotStore>,
    /// Each subtask's part of the snapshot, restricted to this table's files.
    parts: Vec<OperatorSnapshot>,
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.operator, self.name)
    }
}

/// The source of a column's values.
#[derive(Clone, Copy, Debug)]
enum Origin {
    /// The stored column with this index.
    Stored(usize),
    /// The end of a time interval: the index of the stored start column, and the length in milliseconds.
    End(usize, i64),
}

/// The columns of a table.
#[derive(Clone, Debug)]
pub struct Columns {
    schema: SchemaRef,
    origins: Vec<Origin>,
    stored: SchemaRef,
}

impl Columns {
    fn of(stored: SchemaRef) -> Self {
        let mut fields = Vec::new();
        let mut origins = Vec::new();
        for (index, field) in stored.fields().iter().enumerate() {
            fields.push(Arc::clone(field));
            origins.push(Origin::Stored(index));
            let instants = *field.data_type() == DataType::Timestamp(TimeUnit::Millisecond, None);
            if let (true, Some(span_ms)) = (instants, columns::span_ms(field)) {
                let name = field.name().strip_suffix("_start").unwrap_or(field.name());
                fields.push(Arc::new(Field::new(format!("{name}_end"), field.data_type().clone(), true)));
                origins.push(Origin::End(index, span_ms));
            }
        }
        Self { schema: Arc::new(Schema::new(fields)), origins, stored }
    }

    /// Returns the schema, including computed columns.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the index and role (key, map key or value) of each stored column. The first column is the key hash.
    pub fn roles(&self) -> impl Iterator<Item = (usize, Option<columns::Role>)> + '_ {
        self.origins.iter().enumerate().filter_map(|(index, origin)| match origin {
            Origin::Stored(stored) => Some((index, columns::role(self.stored.field(*stored)))),
            Origin::End(..) => None,
        })
    }
}

impl Table {
    pub(crate) fn new(
        operator: OperatorUid,
        name: String,
        store: &Arc<dyn SnapshotStore>,
        parts: Vec<OperatorSnapshot>,
    ) -> Self {
        Self { operator, name, store: Arc::clone(store), parts }
    }

    /// Returns the operator's uid.
    pub fn operator(&self) -> &OperatorUid {
        &self.operator
    }

    /// Returns the table's name, which is unique within its operator.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the table's files.
    pub fn files(&self) -> impl Iterator<Item = &StateFile> {
        self.parts.iter().flat_map(|part| &part.files)
    }

    /// Returns the total size of the table's files.
    pub fn bytes(&self) -> u64 {
        self.files().fold(0_u64, |bytes, file| bytes.saturating_add(file.bytes))
    }

    /// Returns the row count from the manifest, or `None` if the files must be read because some of their rows may be
    /// obsolete.
    pub fn rows(&self) -> Option<u64> {
        let told = self.parts.iter().all(|part| part.files.len() == 1 && part.files[0].live_from.is_none());
        (told && ExpiredRows::of(&self.parts, &self.name).is_none())
            .then(|| self.files().fold(0_u64, |rows, file| rows.saturating_add(file.rows)))
    }

    /// Reads the table's columns from its file headers.
    ///
    /// # Errors
    /// `CORRUPT`, `NOT_FOUND`, `UNSUPPORTED` or `IO` if a file cannot be read.
    pub fn columns(&self) -> Result<Columns> {
        Ok(Columns::of(self.open(KeyRange::FULL)?.map_or_else(|| Arc::new(Schema::empty()), |rows| rows.schema())))
    }

    /// Scans the rows in key hash order. `projection` holds indexes into [`Table::columns`].
    ///
    /// # Errors
    /// The same as [`Table::columns`].
    pub fn scan(&self, projection: &[usize]) -> Result<Scan> {
        self.scan_range(projection, KeyRange::FULL)
    }

    /// Like `scan`, but only for rows whose key hash is in `range`.
    pub(crate) fn scan_range(&self, projection: &[usize], range: KeyRange) -> Result<Scan> {
        let Some(rows) = self.open(range)? else {
            return Ok(Scan { rows: None, schema: Arc::new(Schema::empty()), origins: Vec::new(), expired: None });
        };
        let columns = Columns::of(rows.schema());
        let schema = columns.schema.project(projection).map_err(|error| broken(&error))?;
        let mut read = Vec::new();
        let mut place = |stored: usize| match read.iter().position(|known| *known == stored) {
            Some(place) => place,
            None => {
                read.push(stored);
                read.len() - 1
            }
        };
        let origins = projection.iter().map(|&column| match columns.origins[column] {
            Origin::Stored(stored) => Origin::Stored(place(stored)),
            Origin::End(stored, span_ms) => Origin::End(place(stored), span_ms),
        });
        let origins = origins.collect();
        let expired = ExpiredRows::of(&self.parts, &self.name);
        read.extend(expired.and(ExpiredRows::column(&columns.stored)).filter(|written| !read.contains(written)));
        Ok(Scan { rows: Some(rows.project(&read)?), schema: Arc::new(schema), origins, expired })
    }

    fn open(&self, range: KeyRange) -> Result<Option<TableReader>> {
        TableReader::open(self.store.as_ref(), &self.parts, &self.name, range)
    }
}

/// An iterator over the batches of a table. It ends after the first error.
pub struct Scan {
    rows: Option<TableReader>,
    schema: SchemaRef,
    /// The source of each output column, relative to the columns that are read.
    origins: Vec<Origin>,
    expired: Option<ExpiredRows>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl Scan {
    fn shape(&self, mut batch: RecordBatch) -> Result<RecordBatch> {
        if let Some(expired) = self.expired {
            batch = expired.remove_from(&batch)?;
        }
        let columns = self.origins.iter().map(|origin| match *origin {
            Origin::Stored(place) => Ok(Arc::clone(batch.column(place))),
            Origin::End(place, span_ms) => ends(batch.column(place), span_ms),
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options);
        batch.map_err(|error| broken(&error))
    }
}

impl Iterator for Scan {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = self.rows.as_mut()?.next()?;
        Some(batch.and_then(|batch| self.shape(batch)))
    }
}

fn ends(starts: &ArrayRef, span_ms: i64) -> Result<ArrayRef> {
    let Some(starts) = starts.as_primitive_opt::<TimestampMillisecondType>() else {
        return Err(Error::internal("cannot compute the end time of a value that is not a timestamp"));
    };
    // The end is null if it overflows.
    let ends: TimestampMillisecondArray =
        starts.iter().map(|start| start.and_then(|start| start.checked_add(span_ms))).collect();
    Ok(Arc::new(ends))
}

fn broken(error: &arrow::error::ArrowError) -> Error {
    Error::new(Code::Corrupt, "a state table is inconsistent").with_detail(error.to_string())
}
