//! Writes the rows of one sink subtask to files.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::interleave_record_batch;
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use weir_connector_kinds::iceberg::Transform;
use weir_types::connector::settings::OVERWRITE;
use weir_types::ids::SnapshotId;
use weir_types::{Error, Result};

use super::buffer::{Changes, MemoryShare, last_changes};
use super::{Author, MANIFEST_SUFFIX, StagedTransaction};
use crate::columns::{self, Conversion, arrow_schema, field_id};
use crate::data::FileBuilder;
use crate::datum::{Datum, Partition};
use crate::manifest::{self, Content, Entry, Manifest};
use crate::metadata::{Field, partition};
use crate::{Table, internal};

/// The number of partitions whose files stay open between two steps.
const OPEN_FILES_MAX: usize = 8;
const BATCH_ROWS: usize = 8192;

/// The position of a batch, and of a row in it.
type RowAddress = (usize, usize);

/// The writer of one sink subtask.
pub struct TableWriter {
    table: Table,
    author: Author,
    /// The beginning of the paths of this writer's files, and their number so far.
    path_prefix: String,
    file_count: u64,
    schema: SchemaRef,
    key: Vec<Field>,
    /// The transform of each partition field, with the positions that lead to its column.
    partitioning: Vec<(Transform, Vec<usize>, Field)>,
    buffer: Vec<Changes>,
    buffered_bytes: usize,
    memory: MemoryShare,
    open: HashMap<Partition, FileBuilder>,
    /// The finished files of the transaction. Their sequence numbers are their steps.
    files: Vec<Entry>,
    step: i64,
}

impl TableWriter {
    /// Begins to write rows with the `declared` columns. With a `key`, which has positions among them, rows replace others.
    ///
    /// # Errors
    /// If the table cannot be written, or lacks a column.
    pub fn new(table: Table, author: Author, declared: &ArrowSchema, key: &[usize]) -> Result<Self> {
        table.check_writable(declared)?;
        let metadata = &table.metadata;
        let schema = table.bound_schema();
        let source_of = |field: &crate::metadata::PartitionField| {
            let path = schema.path_of(field.source_id)?;
            let siblings = [schema.fields.as_slice()].into_iter().chain(path.iter().map(|part| part.of.parts()));
            let positions = siblings.zip(&path).map(|(all, part)| all.iter().position(|it| it.id == part.id));
            Some((field.transform()?, positions.collect::<Option<_>>()?, (*path.last()?).clone()))
        };
        let void = || (Transform::Void, Vec::new(), Field::new(0, "", false, crate::metadata::Type::Int));
        let partitioning =
            metadata.spec(metadata.default_spec_id)?.fields.iter().map(|it| source_of(it).unwrap_or_else(void));
        let token: u32 = rand::random();
        Ok(Self {
            path_prefix: format!("{}/{}{token:08x}", metadata.directory("data"), author.file_prefix(metadata)),
            file_count: 0,
            schema: arrow_schema(&schema.fields),
            key: key.iter().filter_map(|index| schema.column(declared.field(*index).name()).cloned()).collect(),
            partitioning: partitioning.collect(),
            buffer: Vec::new(),
            buffered_bytes: 0,
            memory: MemoryShare::default(),
            open: HashMap::new(),
            files: Vec::new(),
            step: 0,
            author,
            table,
        })
    }

    /// Adds rows. Of a deleted row, only the key is used.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a value does not fit its column, or the error of the storage.
    pub fn write(&mut self, rows: RecordBatch, is_deleted: Option<BooleanArray>) -> Result<()> {
        let changes = Changes { rows, is_deleted };
        if self.key.is_empty() && self.partitioning.is_empty() {
            self.append(&Partition::new(), &self.stored(&changes.rows, &self.schema)?)?;
        } else {
            self.buffered_bytes += changes.bytes();
            self.buffer.push(changes);
        }
        let open_bytes: usize = self.open.values().map(FileBuilder::memory_bytes).sum();
        if !self.memory.exceeds_limit_at(self.buffered_bytes + open_bytes) {
            return Ok(());
        }
        let bytes_before = self.buffered_bytes;
        self.consolidate()?;
        // Few keys that change often need no file before the barrier.
        if self.buffered_bytes >= bytes_before / 2 {
            self.write_step()?;
        }
        self.memory.exceeds_limit_at(self.buffered_bytes);
        Ok(())
    }

    /// Makes the rows since the last call durable. Returns their transaction, unless it has nothing to commit.
    ///
    /// # Errors
    /// As for [`TableWriter::write`].
    pub fn prepare(&mut self, savepoint: Option<SnapshotId>, is_last: bool) -> Result<Option<StagedTransaction>> {
        self.consolidate()?;
        self.write_step()?;
        self.close_files()?;
        self.memory.exceeds_limit_at(0);
        let savepoint = savepoint.filter(|_| self.table.has_savepoint_tags());
        let overwrites = is_last && self.table.handle.options.has(&OVERWRITE);
        if self.files.is_empty() && savepoint.is_none() && !overwrites {
            return Ok(None);
        }
        let path = self.new_path(MANIFEST_SUFFIX);
        let metadata = &self.table.metadata;
        let mut description = Manifest { spec_id: metadata.default_spec_id, ..Manifest::default() };
        self.table.io.put(&path, &manifest::encode(metadata, &mut description, &std::mem::take(&mut self.files))?)?;
        Ok(Some(StagedTransaction {
            table_uuid: metadata.table_uuid.clone(),
            savepoint,
            author: self.author.clone(),
            branch: self.table.handle.branch().to_owned(),
            manifest: path,
            spec_id: metadata.default_spec_id,
            key_ids: self.key.iter().map(|field| field.id).collect(),
            overwrites,
        }))
    }

    fn stored(&self, rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
        let fill = |wanted: &arrow::datatypes::Field, count| {
            let field = field_id(wanted).and_then(|id| self.table.metadata.field(id));
            columns::default_value(field.and_then(|field| field.write_default.as_ref()), wanted.data_type(), count)
        };
        Conversion { fill: &fill, ..Conversion::BY_NAME }.rows(rows, schema).map_err(|error| {
            Error::invalid(format!("a row does not fit Iceberg table {}", self.table.handle.name))
                .with_detail(error.to_string())
                .with_hint("Correct the value in the query, or alter the column.")
        })
    }

    fn consolidate(&mut self) -> Result<()> {
        if self.key.is_empty() {
            return Ok(());
        }
        let schema = arrow_schema(&self.key);
        let keys_of = |changes: &Changes| crate::deletes::keys::encode(self.stored(&changes.rows, &schema)?.columns());
        let keys = self.buffer.iter().map(keys_of).collect::<Result<Vec<_>>>()?;
        self.buffer = last_changes(std::mem::take(&mut self.buffer), &keys)?;
        self.buffered_bytes = self.buffer.iter().map(Changes::bytes).sum();
        Ok(())
    }

    /// Writes the buffer, which has each key once.
    fn write_step(&mut self) -> Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        self.buffered_bytes = 0;
        self.write_deleted_keys(&buffer)?;
        let stored = buffer.into_iter().map(|changes| self.stored(&changes.rows_where(false)?, &self.schema));
        let batches = stored.collect::<Result<Vec<_>>>()?;
        if self.partitioning.is_empty() {
            batches.iter().try_for_each(|rows| self.append(&Partition::new(), rows))?;
        } else {
            let all = Vec::from_iter(&batches);
            for (partition, rows) in self.rows_by_partition(&batches)? {
                for rows in rows.chunks(BATCH_ROWS) {
                    self.append(&partition, &interleave_record_batch(&all, rows).map_err(internal)?)?;
                }
                match self.open.len() > OPEN_FILES_MAX {
                    true => self.close_file(&partition)?,
                    false => self.open.get_mut(&partition).map_or(Ok(()), FileBuilder::end_row_group)?,
                }
            }
        }
        // A file with keys belongs to one step.
        if self.key.is_empty() {
            self.open.values_mut().try_for_each(FileBuilder::end_row_group)
        } else {
            self.close_files()
        }
    }

    fn write_deleted_keys(&mut self, buffer: &[Changes]) -> Result<()> {
        let mut with_deletes =
            buffer.iter().filter(|it| it.is_deleted.as_ref().is_some_and(|all| all.true_count() > 0)).peekable();
        if with_deletes.peek().is_none() {
            return Ok(());
        }
        let entry =
            Entry { content: Content::EqualityDeletes, path: self.new_path("-keys.parquet"), ..Entry::default() };
        let mut file = FileBuilder::new(&self.table, entry, &self.key)?;
        for changes in with_deletes {
            file.add(&self.stored(&changes.rows_where(true)?, &arrow_schema(&self.key))?)?;
        }
        self.files.push(Entry { sequence_number: self.step, ..file.finish()? });
        Ok(())
    }

    /// Returns the rows of each partition.
    fn rows_by_partition(&self, batches: &[RecordBatch]) -> Result<hashbrown::HashMap<Partition, Vec<RowAddress>>> {
        let mut groups = hashbrown::HashMap::<Partition, Vec<_>>::new();
        for (batch, rows) in batches.iter().enumerate() {
            let columns = Vec::from_iter(self.partitioning.iter().map(|(_, path, _)| nested_column(rows, path)));
            let values = columns.iter().map(|column| column.as_deref().map_or(Ok(Vec::new()), Datum::all_of));
            let values = values.collect::<Result<Vec<_>>>()?;
            let mut partition = Partition::new();
            for row in 0..rows.num_rows() {
                partition.clear();
                partition.extend(self.partitioning.iter().zip(&values).map(|((transform, _, source), values)| {
                    partition::apply(*transform, &source.of, values.get(row)?.as_ref()?).map(Datum::into_owned)
                }));
                groups.entry_ref(partition.as_slice()).or_default().push((batch, row));
            }
        }
        Ok(groups)
    }

    fn append(&mut self, partition: &Partition, rows: &RecordBatch) -> Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        if !self.open.contains_key(partition) {
            let entry = Entry { path: self.new_path(".parquet"), partition: partition.clone(), ..Entry::default() };
            self.open
                .insert(partition.clone(), FileBuilder::new(&self.table, entry, &self.table.bound_schema().fields)?);
        }
        let Some(file) = self.open.get_mut(partition) else { return Ok(()) };
        file.add(rows)?;
        if file.bytes() >= self.table.metadata.target_file_bytes() { self.close_file(partition) } else { Ok(()) }
    }

    fn close_file(&mut self, partition: &Partition) -> Result<()> {
        let file = self.open.remove(partition).map(FileBuilder::finish).transpose()?;
        self.files.extend(file.map(|file| Entry { sequence_number: self.step, ..file }));
        Ok(())
    }

    fn close_files(&mut self) -> Result<()> {
        Vec::from_iter(self.open.keys().cloned()).iter().try_for_each(|partition| self.close_file(partition))?;
        self.step += 1;
        Ok(())
    }

    fn new_path(&mut self, suffix: &str) -> String {
        self.file_count += 1;
        format!("{}-{:06}{suffix}", self.path_prefix, self.file_count)
    }
}

/// Returns a field within rows. It is NULL where one of the rows that contain it is.
fn nested_column(rows: &RecordBatch, path: &[usize]) -> Option<arrow::array::ArrayRef> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(Arc::clone(rows.column(*first)), |outer, index| {
        let (_, mut parts) = arrow::array::AsArray::as_struct_opt(&outer)?.flatten();
        Some(parts.swap_remove(*index))
    })
}
