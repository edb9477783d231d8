//! The keys that a lazy restore has not reached when a barrier arrives.
//!
//! No row has changed these keys, so the new snapshot copies them from the snapshot that is being restored. They are
//! written to a separate file for each table, next to the files with the operator's other keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field, SchemaRef, UInt64Type};
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, SHARED_PREFIX, StateFile};

use super::frozen::File;
use crate::format::columns;
use crate::format::file::{EXTENSION, check_wanted, delete_files};
use crate::snapshot::merge::{TableReader, table_names};
use crate::snapshot::store::{SnapshotStore, open_store};
use crate::tables::memory::{Memory, MemoryReservation};
use crate::tables::values::arrow_error;

/// The tables that one operator has in a snapshot.
#[derive(Clone, Debug)]
pub struct StoredTables {
    directory: String,
    parts: Arc<[OperatorSnapshot]>,
    schemas: BTreeMap<String, SchemaRef>,
}

impl StoredTables {
    /// Reads the schemas of the tables that have rows in `range`. `parts` has one element for each former subtask,
    /// and `store` is the open `directory`. Blocks.
    ///
    /// # Errors
    /// Those of [`TableReader::open`].
    pub fn open(
        store: &dyn SnapshotStore,
        directory: &str,
        parts: &[OperatorSnapshot],
        range: KeyRange,
    ) -> Result<Self> {
        let mut schemas = BTreeMap::new();
        for table in table_names(parts) {
            if let Some(reader) = TableReader::open(store, parts, table, range)? {
                schemas.insert(table.to_owned(), reader.schema());
            }
        }
        Ok(Self { directory: directory.to_owned(), parts: parts.into(), schemas })
    }

    /// Returns the schema of each table that has rows.
    pub fn schemas(&self) -> &BTreeMap<String, SchemaRef> {
        &self.schemas
    }

    /// Adopts the column names that the operator now uses for `table`. Returns `false` if the operator's columns differ
    /// from the snapshot's, for example because a TTL was added. In that case one snapshot cannot contain files of both
    /// schemas.
    pub fn adopt_schema(&mut self, table: &str, current: SchemaRef) -> bool {
        let Some(stored) = self.schemas.get_mut(table) else { return true };
        let is_same = columns::same(stored, &current);
        if is_same {
            *stored = current;
        }
        is_same
    }
}

/// A part of [`StoredTables`] that is to be copied into a new snapshot.
#[derive(Debug)]
pub struct UnrestoredKeys {
    /// The snapshot tables that contain the keys.
    pub tables: StoredTables,
    /// The hashes that the restore has not reached.
    pub range: KeyRange,
    /// The hashes in `range` that were already restored out of order, ascending.
    pub restored: Vec<u64>,
    /// Accounts for the memory of the blocks that are being copied.
    pub memory: Memory,
}

impl UnrestoredKeys {
    /// Writes the keys to files named `<prefix>.unrestored-<table>.state.arrow`, and aborts if `wanted` returns
    /// `false`. On success the files are durable; on failure they are deleted. Blocks.
    ///
    /// # Errors
    /// Those of [`TableReader::open`] and [`crate::write_tables_while`].
    pub fn write(&self, store: &dyn SnapshotStore, prefix: &str, wanted: &dyn Fn() -> bool) -> Result<Vec<StateFile>> {
        if !prefix.starts_with(SHARED_PREFIX) {
            store.prepare()?;
        }
        let mut files = Vec::new();
        let written = self.tables.schemas.iter().try_for_each(|(table, schema)| {
            let path = format!("{prefix}.unrestored-{table}{EXTENSION}");
            let fields = schema.fields().iter().map(|field| Field::clone(field)).collect();
            files.extend(self.copy_table(File { store, path, table: table.clone(), fields, writer: None }, wanted)?);
            Ok(())
        });
        if let Err(error) = written.and_then(|()| store.flush()) {
            // If the deletion fails too, the files are cleaned up later with the snapshot.
            let _swept_later = delete_files(store, &files);
            return Err(error);
        }
        Ok(files)
    }

    fn copy_table(&self, mut file: File<'_>, wanted: &dyn Fn() -> bool) -> Result<Option<StateFile>> {
        let source = open_store(&self.tables.directory)?;
        let reader = TableReader::open(source.as_ref(), &self.tables.parts, &file.table, self.range)?;
        let Some(mut reader) = reader else { return Ok(None) };
        let mut held = MemoryReservation::new(&self.memory, 0);
        while let Some(batch) = reader.next() {
            check_wanted(wanted)?;
            held.count(reader.bytes());
            let batch = self.without_restored(&batch?)?;
            if batch.num_rows() > 0 {
                file.write(batch.columns())?;
            }
        }
        file.writer.map(|writer| writer.finish()).transpose()
    }

    fn without_restored(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let hashes = batch.column(0).as_primitive::<UInt64Type>().values();
        let is_kept: Vec<bool> = hashes.iter().map(|hash| self.restored.binary_search(hash).is_err()).collect();
        filter_record_batch(batch, &BooleanArray::from(is_kept))
            .map_err(|error| arrow_error("could not filter out restored keys", &error))
    }
}
