//! Reads a state file block by block, optionally decoding only some of its columns. Restores, merges, verification and
//! inspection all read through it.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_ipc::MetadataVersion;
use arrow_ipc::reader::FileDecoder;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{StateBlock, StateFile};
use weir_types::{Error, Result};

use crate::format::file::{decode_block, read_block, read_schema};
use crate::snapshot::store::{SnapshotStore, StoredFile, describe_file, open_file, prefetch_range};
use crate::tables::values::arrow_error;

/// The size up to which a remote file is fetched with one request.
const WHOLE_FILE_BYTES_MAX: u64 = 1 << 20;
/// The number of consecutive blocks of a remote file that are fetched concurrently.
const PREFETCH_BLOCKS: usize = 6;

/// Announces the reads that open `file`, and that of `block`.
pub(crate) fn prefetch_file(store: &dyn SnapshotStore, file: &StateFile, block: Option<&StateBlock>) {
    if file.bytes <= WHOLE_FILE_BYTES_MAX {
        return prefetch_range(store, file, 0..file.bytes);
    }
    let header = file.blocks.first().map(|first| 0..first.offset);
    let footer = file.blocks.last().map(|last| byte_range(last).end..file.bytes);
    for range in [header, footer, block.map(byte_range)].into_iter().flatten() {
        prefetch_range(store, file, range);
    }
}

/// Announces that the files with rows in `range` are about to be opened and read from the start of that range.
pub(crate) fn prefetch_files<'a>(
    store: &dyn SnapshotStore,
    files: impl Iterator<Item = &'a StateFile>,
    range: KeyRange,
) {
    for file in files {
        if let Some(first) = file.blocks.iter().find(|block| block.hashes.overlaps(range)) {
            prefetch_file(store, file, Some(first));
        }
    }
}

fn byte_range(block: &StateBlock) -> Range<u64> {
    block.offset..block.offset.saturating_add(block.bytes)
}

/// An open state file. No blocks are cached in memory.
pub struct FileReader {
    stored: Box<dyn StoredFile>,
    /// The file's location, for messages.
    name: String,
    blocks: Vec<StateBlock>,
    /// The full schema of the file.
    whole: SchemaRef,
    /// The schema of the columns that are decoded.
    schema: SchemaRef,
    decoder: FileDecoder,
}

impl fmt::Debug for FileReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileReader").field("name", &self.name).field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl FileReader {
    /// Opens a file of a snapshot, and checks its length, header and footer.
    ///
    /// # Errors
    /// `NOT_FOUND`, `CORRUPT`, `UNSUPPORTED` for a newer format, `IO`.
    pub fn open(store: &dyn SnapshotStore, file: &StateFile) -> Result<Self> {
        let name = describe_file(store, file);
        prefetch_file(store, file, None);
        let stored = open_file(store, file)?;
        let schema = read_schema(stored.as_ref(), &name, file)?;
        let decoder = FileDecoder::new(Arc::clone(&schema), MetadataVersion::V5);
        Ok(Self { stored, name, blocks: file.blocks.clone(), whole: Arc::clone(&schema), schema, decoder })
    }

    /// Restricts decoding to these columns.
    ///
    /// # Errors
    /// `INTERNAL` if a column does not exist.
    pub fn project(self, columns: &[usize]) -> Result<Self> {
        let schema = self.schema.project(columns);
        let schema = schema.map_err(|error| arrow_error("could not project columns of a state file", &error))?;
        Ok(Self { schema: Arc::new(schema), decoder: self.decoder.with_projection(columns.to_vec()), ..self })
    }

    /// Returns the schema of the columns that are decoded.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the file's location, for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the offsets and hash ranges of the blocks.
    pub fn blocks(&self) -> &[StateBlock] {
        &self.blocks
    }

    /// Announces that the blocks from `first` on are about to be read, as far as they overlap `range`.
    pub(crate) fn prefetch(&self, first: usize, range: KeyRange) {
        for block in self.blocks.iter().skip(first).take(PREFETCH_BLOCKS).filter(|block| block.hashes.overlaps(range)) {
            self.stored.prefetch(byte_range(block));
        }
    }

    /// Reads, verifies and decodes a block.
    ///
    /// # Errors
    /// `CORRUPT` with the file name and offset, `IO`.
    pub fn read(&self, block: usize) -> Result<RecordBatch> {
        let Some(block) = self.blocks.get(block) else {
            return Err(Error::internal(format!("{} has no block {block}", self.name)));
        };
        let bytes = read_block(self.stored.as_ref(), &self.name, block)?;
        decode_block(&self.decoder, &self.whole, &self.name, block, bytes)
    }
}
