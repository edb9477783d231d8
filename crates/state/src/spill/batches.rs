//! A temporary file of record batches on the spill disk.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use crc32c::crc32c;
use weir_types::Result;

use super::disk::{SpillDisk, SpillFile};
use crate::tables::values::arrow_error;

/// An append-only file whose batches can be read in any order. All methods block.
#[derive(Debug)]
pub struct BatchFile {
    file: SpillFile,
}

/// The location and the checksum of a batch in a [`BatchFile`].
#[derive(Clone, Copy, Debug)]
pub struct StoredBatch {
    offset: u64,
    bytes: usize,
    checksum: u32,
}

impl BatchFile {
    /// Creates an empty file.
    ///
    /// # Errors
    /// `IO`.
    pub fn create(disk: &Arc<SpillDisk>) -> Result<Self> {
        Ok(Self { file: disk.create()? })
    }

    /// Appends a batch.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    pub fn append(&mut self, batch: &RecordBatch) -> Result<StoredBatch> {
        let encode = || -> Result<Vec<u8>, ArrowError> {
            let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
            writer.write(batch)?;
            writer.into_inner()
        };
        let encoded = encode().map_err(|error| arrow_error("could not spill rows", &error))?;
        let stored = StoredBatch { offset: self.file.len(), bytes: encoded.len(), checksum: crc32c(&encoded) };
        self.file.append(&encoded).map(|()| stored)
    }

    /// Reads a batch that [`BatchFile::append`] has written.
    ///
    /// # Errors
    /// `IO`.
    pub fn read(&self, stored: StoredBatch) -> Result<RecordBatch> {
        let mut encoded = vec![0; stored.bytes];
        self.file.read(stored.offset, &mut encoded)?;
        if crc32c(&encoded) != stored.checksum {
            return Err(self.file.disk.damaged());
        }
        let batch = StreamReader::try_new(encoded.as_slice(), None).and_then(|mut reader| reader.next().transpose());
        batch
            .map_err(|error| arrow_error("could not read spilled rows", &error))?
            .ok_or_else(|| self.file.disk.damaged())
    }
}
