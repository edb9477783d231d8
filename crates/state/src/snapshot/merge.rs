//! The merged view of one table of one operator in a snapshot, across the files of all subtasks.
//!
//! Rows are returned in key-hash order, in batches of about one block. Among the files of one subtask, a later file
//! replaces earlier rows that have the same key and map key, and removes the rows for which it has tombstones. A
//! tombstone that has only a hash removes all earlier rows with that hash. Rows of segments that have since been
//! dropped are skipped. The reader loads only the blocks that overlap the key range, one block per file at a time.
//!
//! Invariant: two subtasks never have rows with the same key, so only files of the same subtask replace each other's
//! rows.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::buffer::ScalarBuffer;
use arrow::compute::{filter_record_batch, interleave_record_batch};
use arrow::datatypes::{DataType, Schema, SchemaRef, UInt64Type};
use arrow::row::{RowConverter, Rows, SortField};
use hashbrown::HashSet;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateBlock, StateFile};
use weir_types::{Code, Error, Result};

use crate::footprint::Footprint;
use crate::format::columns::{self, Role};
use crate::format::file::{BLOCK_BYTES, BLOCK_ROWS, corrupt};
use crate::format::reader::{FileReader, prefetch_files};
use crate::snapshot::store::SnapshotStore;
use crate::tables::values::{BytesArray, Data, Values, arrow_error, bytes_of};

/// Metadata key that marks the column with a row's segment. Rows are dropped by whole segments, the lowest first.
pub const SEGMENT: &str = "weir.segment";

/// Returns the names of an operator's tables in a snapshot.
pub fn table_names(subtasks: &[OperatorSnapshot]) -> BTreeSet<&str> {
    subtasks.iter().flat_map(|subtask| &subtask.files).map(|file| file.table.as_str()).collect()
}

/// Returns the indexes of the columns that identify a row: the keys and the map keys.
fn identity_columns(schema: &Schema) -> Vec<usize> {
    let identifies = |column: &usize| matches!(columns::role(schema.field(*column)), Some(Role::Key | Role::MapKey));
    (0..schema.fields().len()).filter(identifies).collect()
}

pub(crate) fn segment_column(schema: &Schema) -> Option<usize> {
    schema.fields().iter().position(|field| field.metadata().contains_key(SEGMENT))
}

/// An iterator over the merged rows of one table, in key-hash order. Batches are never empty. It ends after an error.
pub struct TableReader {
    schema: SchemaRef,
    /// The indexes of the decoded columns to return, or `None` for all.
    wanted: Option<Vec<usize>>,
    identity: Identity,
    /// The files that have rows left. Before the first batch, only their headers and footers have been read.
    cursors: Vec<Cursor>,
    /// The exhausted files.
    spent: Vec<Cursor>,
    /// The rows that are returned next.
    picked: Picked,
    /// The partly merged rows of one hash, which follow `picked`.
    group: Option<Group>,
    /// The memory use just before the last batch was gathered, including the blocks that were released then.
    gather_bytes: usize,
}

impl TableReader {
    /// Opens the rows of `table` whose key hashes are in `range`. Returns `None` if no file has any. `subtasks` holds
    /// the operator's parts of the snapshot in `directory`.
    ///
    /// # Errors
    /// `NOT_FOUND` for a missing file, `CORRUPT` with the file name and offset for a damaged one.
    pub fn open(
        directory: &dyn SnapshotStore,
        subtasks: &[OperatorSnapshot],
        table: &str,
        range: KeyRange,
    ) -> Result<Option<Self>> {
        let all_files = subtasks.iter().flat_map(|subtask| &subtask.files);
        prefetch_files(directory, all_files.filter(|file| file.table == table), range);
        let mut cursors: Vec<Cursor> = Vec::new();
        for (part, subtask) in subtasks.iter().enumerate() {
            let files = subtask.files.iter().filter(|file| file.table == table);
            for (age, file) in files.enumerate() {
                if file.blocks.iter().any(|block| block.hashes.overlaps(range)) {
                    cursors.push(Cursor::open(directory, file, (part, age), range)?);
                }
            }
        }
        // If there are only tombstone files, the table has no rows.
        let Some(first) = cursors.iter().find(|cursor| !cursor.deletes) else { return Ok(None) };
        let schema = Arc::clone(first.file.schema());
        let identity = Identity::new(&schema)?;
        for cursor in &cursors {
            let known = if cursor.deletes {
                identity.is_of(cursor.file.schema())
            } else {
                columns::same(&schema, cursor.file.schema())
            };
            if !known {
                return Err(other_columns(cursor.file.name()));
            }
        }
        Ok(Some(Self {
            schema,
            wanted: None,
            identity,
            cursors,
            spent: Vec::new(),
            picked: Picked::default(),
            group: None,
            gather_bytes: 0,
        }))
    }

    /// Restricts the output to `columns`. Other columns are decoded only if merging needs them. Must be called before
    /// the first batch is read.
    ///
    /// # Errors
    /// `INTERNAL` if a column does not exist.
    pub fn project(mut self, columns: &[usize]) -> Result<Self> {
        let failed = |error| arrow_error("could not project columns of a state table", &error);
        let whole = Arc::clone(&self.schema);
        let mut read: BTreeSet<usize> = columns.iter().copied().chain([0]).collect();
        read.extend(segment_column(&whole));
        if self.cursors.len() > 1 {
            read.extend(identity_columns(&whole));
        }
        let read: Vec<usize> = read.into_iter().collect();
        let place = |column: &usize| read.binary_search(column).unwrap_or(0);
        self.wanted = Some(columns.iter().map(place).collect());
        self.schema = Arc::new(whole.project(columns).map_err(failed)?);
        let cursors =
            self.cursors.into_iter().map(|cursor| if cursor.deletes { Ok(cursor) } else { cursor.project(&read) });
        self.cursors = cursors.collect::<Result<_>>()?;
        Ok(self)
    }

    /// Repositions the reader to return only the rows with this hash, regardless of its current position.
    pub fn seek(&mut self, hash: u64) {
        self.cursors.append(&mut self.spent);
        (self.picked, self.group) = (Picked::default(), None);
        self.gather_bytes = 0;
        for cursor in &mut self.cursors {
            cursor.block = cursor.file.blocks().partition_point(|block| block.hashes.end() < hash);
            (cursor.range, cursor.loaded) = (KeyRange::new(hash, hash).unwrap_or(cursor.range), None);
            cursor.file.prefetch(cursor.block, cursor.range);
        }
    }

    /// Returns a lower bound on the hashes of the remaining rows, or `None` if no rows remain.
    pub(crate) fn least_hash(&self) -> Option<u64> {
        let picked = self.picked.blocks.front().and_then(|block| block.first());
        let hash = |&(slot, row): &(usize, usize)| {
            self.picked.sources[slot].batch.column(0).as_primitive::<UInt64Type>().value(row)
        };
        picked.map(hash).or_else(|| self.lowest().map(|(lowest, _)| lowest))
    }

    /// Returns the schema: the key hash, followed by the operator's columns.
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Returns the current memory use: up to two blocks per file, and the identities of the rows of one hash.
    pub fn bytes(&self) -> usize {
        self.held_bytes().max(self.gather_bytes)
    }

    fn held_bytes(&self) -> usize {
        let mut blocks = Footprint::default();
        let mut others = self.group.as_ref().map_or(0, Group::bytes);
        for loaded in self.cursors.iter().filter_map(|cursor| cursor.loaded.as_ref()) {
            blocks.add_batch(&loaded.batch);
            others += loaded.identities.get().map_or(0, Rows::size);
        }
        self.picked.sources.iter().for_each(|source| source.add_to(&mut blocks));
        others += self.picked.blocks.iter().map(|rows| rows.capacity() * size_of::<(usize, usize)>()).sum::<usize>();
        blocks.bytes() + others
    }

    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if let Some(batch) = self.picked.gather()? {
                return Ok(Some(batch));
            }
            self.picked = Picked::default();
            self.gather_bytes = 0;
            if self.group.is_none() && self.lowest().is_none() {
                return Ok(None);
            }
            if let Some(block) = self.pick()? {
                return Ok(Some(block));
            }
            self.gather_bytes = self.held_bytes();
        }
    }

    /// Picks the next rows, which may be none if newer files replace all that were read. Returns a block instead if it needs no merging.
    fn pick(&mut self) -> Result<Option<RecordBatch>> {
        for loaded in self.cursors.iter_mut().filter_map(|cursor| cursor.loaded.as_mut()) {
            loaded.slot = None;
        }
        let mut picked = Picked { sources_max: self.cursors.len() + 2, ..Picked::default() };
        while !picked.is_full() {
            if let Some(group) = self.group.take() {
                self.group = self.take_group(group, &mut picked)?;
                continue;
            }
            let Some((hash, bound)) = self.lowest() else { break };
            let mut holders: Vec<usize> =
                (0..self.cursors.len()).filter(|&cursor| self.cursors[cursor].head() == Some(hash)).collect();
            let mut known = true;
            for &holder in &holders {
                known &= self.cursors[holder].load()?;
            }
            if !known {
                self.spent.extend(self.cursors.extract_if(.., |cursor| cursor.head().is_none()));
            } else if let [lone] = holders[..] {
                if picked.blocks.is_empty()
                    && let Some(block) = self.cursors[lone].take_block(bound)
                {
                    return Ok(Some(block));
                }
                self.cursors[lone].take_until(bound, &mut picked);
            } else {
                // Order the files by subtask, and newest first within a subtask.
                holders.sort_by_key(|&cursor| {
                    let (part, age) = self.cursors[cursor].place;
                    (part, std::cmp::Reverse(age))
                });
                self.group = Some(Group { hash, holders, ..Group::default() });
            }
        }
        self.picked = picked;
        Ok(None)
    }

    /// Returns the lowest remaining hash, and the lowest hash of all other files. The latter is equal if two files
    /// share the hash, and `None` if no other file has rows left.
    fn lowest(&self) -> Option<(u64, Option<u64>)> {
        let mut heads = self.cursors.iter().filter_map(Cursor::head);
        let mut lowest = heads.next()?;
        let mut second = None;
        for head in heads {
            if head < lowest {
                (lowest, second) = (head, Some(lowest));
            } else if second.is_none_or(|second| head < second) {
                second = Some(head);
            }
        }
        Some((lowest, second))
    }

    /// Merges the rows of a hash that occurs in several files. Returns the unfinished group if `picked` fills up first.
    fn take_group(&mut self, mut group: Group, picked: &mut Picked) -> Result<Option<Group>> {
        let Group { hash, holders, place, part, seen, own, is_erased, identity_bytes: bytes } = &mut group;
        let hash = *hash;
        while let Some(&holder) = holders.get(*place) {
            let cursor = &mut self.cursors[holder];
            if part.replace(cursor.place.0) != Some(cursor.place.0) {
                seen.clear();
                (*is_erased, *bytes) = (false, 0);
            }
            let older_follow = holders.get(*place + 1).is_some();
            while cursor.head() == Some(hash) {
                if picked.is_full() {
                    return Ok(Some(group));
                }
                cursor.load()?;
                let Some(loaded) = cursor.loaded.as_mut().filter(|loaded| loaded.next_hash() == Some(hash)) else {
                    continue;
                };
                let end = loaded.end_of(hash);
                if *is_erased || cursor.identity.is_empty() && cursor.deletes {
                    (*is_erased, loaded.position) = (true, end);
                    continue;
                }
                // Tombstone files have a different schema and contribute no rows, so they need no slot.
                let slot = if cursor.deletes { 0 } else { picked.slot(loaded) };
                if cursor.identity.is_empty() && older_follow {
                    // Without identity columns, as when hash-only tombstones are merged, these rows replace all older
                    // ones of the hash.
                    (loaded.position..end).for_each(|row| picked.push(slot, row));
                    *is_erased = true;
                } else if older_follow || !seen.is_empty() {
                    let identities = loaded.identities(&self.identity)?;
                    for row in loaded.position..end {
                        let identity = identities.row(row);
                        if !cursor.deletes && !seen.contains(identity.as_ref()) {
                            picked.push(slot, row);
                        }
                        if older_follow {
                            own.push(identity.as_ref().into());
                            *bytes += identity.as_ref().len();
                        }
                    }
                } else if !cursor.deletes {
                    (loaded.position..end).for_each(|row| picked.push(slot, row));
                }
                loaded.position = end;
            }
            seen.extend(own.drain(..));
            *place += 1;
        }
        Ok(None)
    }
}

/// The progress of merging the rows of one hash from several files.
#[derive(Default)]
struct Group {
    hash: u64,
    /// The cursors that have the hash, ordered by subtask and then newest first.
    holders: Vec<usize>,
    /// The index in `holders` of the file that is being read. `part` is that file's subtask.
    place: usize,
    part: Option<usize>,
    /// The identities of the rows that newer files of the same subtask replace or delete.
    seen: HashSet<Box<[u8]>>,
    /// The identities in the file that is being read.
    own: Vec<Box<[u8]>>,
    /// Whether a newer file replaces or deletes all rows of the hash.
    is_erased: bool,
    /// The total length of the identities in `seen` and `own`.
    identity_bytes: usize,
}

impl Group {
    fn bytes(&self) -> usize {
        self.identity_bytes + self.seen.allocation_size() + self.own.capacity() * size_of::<Box<[u8]>>()
    }
}

impl Iterator for TableReader {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_batch().and_then(|batch| {
            let (Some(batch), Some(wanted)) = (&batch, &self.wanted) else { return Ok(batch) };
            let projected = batch.project(wanted);
            projected.map(Some).map_err(|error| arrow_error("could not project state columns", &error))
        });
        if next.is_err() {
            self.cursors.clear();
            self.picked = Picked::default();
            self.group = None;
        }
        next.transpose()
    }
}

/// An encoder of a row's key and map key as comparable bytes.
struct Identity {
    /// Ids and types of the columns.
    columns: Vec<(String, DataType)>,
    converter: RowConverter,
}

impl Identity {
    fn new(schema: &Schema) -> Result<Self> {
        let columns = Self::columns(schema);
        let fields = columns.iter().map(|(_, data_type)| SortField::new(data_type.clone())).collect();
        let converter = RowConverter::new(fields).map_err(|error| arrow_error("state cannot be merged", &error))?;
        Ok(Self { columns, converter })
    }

    fn columns(schema: &Schema) -> Vec<(String, DataType)> {
        let fields = identity_columns(schema).into_iter().map(|column| schema.field(column));
        fields.map(|field| (columns::id(field).to_owned(), field.data_type().clone())).collect()
    }

    /// Returns whether a tombstone file has the same identity columns, or has only hashes.
    fn is_of(&self, schema: &Schema) -> bool {
        schema.fields().len() == 1 || Self::columns(schema) == self.columns
    }
}

/// A read position in one file.
struct Cursor {
    file: FileReader,
    /// The first block that has not been read.
    block: usize,
    /// The subtask's index, and the file's index among that subtask's files of the table. A higher file index is newer.
    place: (usize, usize),
    range: KeyRange,
    deletes: bool,
    /// The index of the segment column, and the lowest segment that has not been dropped.
    live_from: Option<(usize, i64)>,
    identity: Vec<usize>,
    loaded: Option<Loaded>,
}

/// The current block of a cursor, without the rows that are out of range or in dropped segments.
struct Loaded {
    batch: RecordBatch,
    hashes: ScalarBuffer<u64>,
    position: usize,
    identity: Vec<usize>,
    identities: OnceLock<Rows>,
    /// The block's index in `Picked::sources`, once it has been added there.
    slot: Option<usize>,
}

impl Cursor {
    fn open(directory: &dyn SnapshotStore, file: &StateFile, place: (usize, usize), range: KeyRange) -> Result<Self> {
        let reader = FileReader::open(directory, file)?;
        let live_from = match (file.live_from, segment_column(reader.schema())) {
            (None, _) => None,
            (Some(live_from), Some(column)) => Some((column, live_from)),
            (Some(_), None) => {
                return Err(Error::new(Code::Corrupt, format!("state file {} has no segment column", reader.name()))
                    .with_detail("the manifest marks some of its segments as dropped"));
            }
        };
        let identity = identity_columns(reader.schema());
        Ok(Self { file: reader, block: 0, place, range, deletes: file.deletes, live_from, identity, loaded: None })
    }

    fn project(self, columns: &[usize]) -> Result<Self> {
        let file = self.file.project(columns)?;
        let live_from = self.live_from.and_then(|(_, live_from)| Some((segment_column(file.schema())?, live_from)));
        let identity = identity_columns(file.schema());
        Ok(Self { file, live_from, identity, ..self })
    }

    /// Returns the hash of the next row, or a lower bound on it if its block has not been loaded.
    fn head(&self) -> Option<u64> {
        match self.loaded.as_ref().and_then(Loaded::next_hash) {
            Some(hash) => Some(hash),
            None => self.next_block().map(|(_, block)| block.hashes.start().max(self.range.start())),
        }
    }

    fn next_block(&self) -> Option<(usize, &StateBlock)> {
        let blocks = self.file.blocks().iter().enumerate().skip(self.block);
        let mut blocks = blocks.take_while(|(_, block)| block.hashes.start() <= self.range.end());
        blocks.find(|(_, block)| block.hashes.overlaps(self.range))
    }

    /// Loads the next block if the current one is exhausted. Returns `true` if no load was needed; otherwise `head` may
    /// have changed.
    fn load(&mut self) -> Result<bool> {
        if self.loaded.as_ref().is_some_and(|loaded| loaded.next_hash().is_some()) {
            return Ok(true);
        }
        self.loaded = None;
        let Some((index, &block)) = self.next_block() else { return Ok(false) };
        self.block = index + 1;
        self.file.prefetch(self.block, self.range);
        let batch = self.file.read(index)?;
        let hashes = batch.column(0).as_primitive::<UInt64Type>().values();
        let ends = (hashes.first().copied(), hashes.last().copied());
        if ends != (Some(block.hashes.start()), Some(block.hashes.end())) || !hashes.is_sorted() {
            return Err(corrupt(self.file.name(), block.offset)
                .with_detail("the block's rows are not sorted by key hash, or are outside its hash range"));
        }
        let batch = self.unexpired(batch)?;
        let hashes = batch.column(0).as_primitive::<UInt64Type>().values().clone();
        let identity = self.identity.clone();
        let identities = OnceLock::new();
        self.loaded = Some(Loaded { batch, hashes, position: 0, identity, identities, slot: None });
        Ok(false)
    }

    /// Returns the rows of `batch` that are in the key range and not in a dropped segment.
    fn unexpired(&self, batch: RecordBatch) -> Result<RecordBatch> {
        let hashes = batch.column(0).as_primitive::<UInt64Type>().values();
        let first = hashes.first().copied().unwrap_or(0);
        let last = hashes.last().copied().unwrap_or(0);
        let range = self.range;
        let inside = range.contains(first) && range.contains(last);
        if inside && self.live_from.is_none() {
            return Ok(batch);
        }
        if self.live_from.is_none() {
            let start = hashes.partition_point(|hash| *hash < range.start());
            return Ok(batch.slice(start, hashes.partition_point(|hash| *hash <= range.end()) - start));
        }
        let mut lives: Vec<bool> = hashes.iter().map(|&hash| range.contains(hash)).collect();
        if let Some((column, live_from)) = self.live_from {
            let Data::Words(segments) = Values::new(batch.column(column))?.data else {
                return Err(other_columns(self.file.name()));
            };
            lives.iter_mut().zip(segments.iter()).for_each(|(lives, &segment)| *lives &= segment >= live_from);
        }
        filter_record_batch(&batch, &BooleanArray::from(lives))
            .map_err(|error| arrow_error("could not filter state rows", &error))
    }

    /// Takes the rest of the current block if all its hashes are below `bound`.
    fn take_block(&mut self, bound: Option<u64>) -> Option<RecordBatch> {
        let last = *self.loaded.as_ref()?.hashes.last()?;
        if self.deletes || bound.is_some_and(|bound| last >= bound) {
            return None;
        }
        let loaded = self.loaded.take()?;
        Some(loaded.batch.slice(loaded.position, loaded.hashes.len() - loaded.position))
    }

    /// Picks the rows of the current block with hashes below `bound`, which occur in no other file.
    fn take_until(&mut self, bound: Option<u64>, picked: &mut Picked) {
        let Some(loaded) = &mut self.loaded else { return };
        let rest = &loaded.hashes[loaded.position..];
        let end = loaded.position + bound.map_or(rest.len(), |bound| rest.partition_point(|&hash| hash < bound));
        if !self.deletes {
            let slot = picked.slot(loaded);
            (loaded.position..end).for_each(|row| picked.push(slot, row));
        }
        loaded.position = end;
    }
}

impl Loaded {
    fn next_hash(&self) -> Option<u64> {
        self.hashes.get(self.position).copied()
    }

    /// Returns the index after the last row with `hash`, which must be the hash of the next row.
    fn end_of(&self, hash: u64) -> usize {
        self.position + self.hashes[self.position..].partition_point(|&other| other <= hash)
    }

    fn identities(&self, identity: &Identity) -> Result<&Rows> {
        if let Some(rows) = self.identities.get() {
            return Ok(rows);
        }
        let columns: Vec<ArrayRef> = self.identity.iter().map(|&column| self.batch.column(column).clone()).collect();
        let rows = identity.converter.convert_columns(&columns);
        let rows = rows.map_err(|error| arrow_error("state cannot be merged", &error))?;
        Ok(self.identities.get_or_init(|| rows))
    }
}

/// Rows selected from several batches, in output blocks of bounded size, even if rows are long or share a hash.
#[derive(Default)]
struct Picked {
    sources: Vec<Source>,
    /// The number of sources at which picking stops. If most rows are replaced, filling a block could pin unboundedly
    /// many.
    sources_max: usize,
    /// The (source, row) indexes of each output block. Rows are appended to the last block.
    blocks: VecDeque<Vec<(usize, usize)>>,
    /// The size of the last block in bytes.
    bytes: usize,
}

impl Picked {
    /// Returns the index of a loaded block in `sources`, adding it if necessary.
    fn slot(&mut self, loaded: &mut Loaded) -> usize {
        *loaded.slot.get_or_insert_with(|| {
            self.sources.push(Source::new(loaded.batch.clone()));
            self.sources.len() - 1
        })
    }

    fn push(&mut self, slot: usize, row: usize) {
        if self.blocks.is_empty() || self.is_last_full() {
            self.blocks.push_back(Vec::new());
            self.bytes = 0;
        }
        self.bytes += self.sources[slot].row_bytes(row);
        if let Some(block) = self.blocks.back_mut() {
            block.push((slot, row));
        }
    }

    fn is_last_full(&self) -> bool {
        self.bytes >= BLOCK_BYTES || self.blocks.back().is_some_and(|block| block.len() == BLOCK_ROWS)
    }

    /// Returns whether a block is complete or the limit on sources is reached.
    fn is_full(&self) -> bool {
        self.blocks.len() > 1 || self.is_last_full() || self.sources.len() >= self.sources_max
    }

    /// Builds the next output block, or returns `None` if none is left.
    fn gather(&mut self) -> Result<Option<RecordBatch>> {
        let Some(rows) = self.blocks.pop_front() else { return Ok(None) };
        let batches: Vec<&RecordBatch> = self.sources.iter().map(|source| &source.batch).collect();
        let gathered = interleave_record_batch(&batches, &rows);
        if self.blocks.is_empty() {
            *self = Self::default();
        }
        gathered.map(Some).map_err(|error| arrow_error("could not gather rows of state", &error))
    }
}

/// A batch, with the information needed to compute the encoded size of each row.
pub(crate) struct Source {
    pub(crate) batch: RecordBatch,
    /// The fixed-width bytes per row.
    fixed: usize,
    /// The variable-length columns.
    long: Vec<BytesArray>,
}

impl Source {
    pub(crate) fn new(batch: RecordBatch) -> Self {
        let fixed = |column: &ArrayRef| column.data_type().primitive_width().unwrap_or(size_of::<i32>());
        let fixed = batch.columns().iter().map(fixed).sum();
        let long = batch.columns().iter().filter_map(|column| bytes_of(column).ok()).collect();
        Self { batch, fixed, long }
    }

    fn add_to(&self, footprint: &mut Footprint) {
        footprint.add_batch(&self.batch);
        // Nested columns are measured through an encoded copy, which takes additional memory.
        for values in &self.long {
            if let BytesArray::LargeBinary(values) = values {
                footprint.add_array(values);
            }
        }
    }

    fn row_bytes(&self, row: usize) -> usize {
        self.fixed + self.long.iter().map(|values| values.value(row).len()).sum::<usize>()
    }

    /// Returns the total encoded size of all rows.
    pub(crate) fn bytes(&self) -> usize {
        (0..self.batch.num_rows()).map(|row| self.row_bytes(row)).sum()
    }
}

fn other_columns(name: &str) -> Error {
    Error::new(Code::Corrupt, format!("state file {name} has different columns from the other files of its table"))
}
