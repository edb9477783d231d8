//! A part file that is being written, in the framing of its format.

use std::io::{self, Write};

use weir_connector_control::filesystem::directory::Directory;
use weir_connector_control::filesystem::parts::PartName;
use weir_connector_control::filesystem::staged::create_in;
use weir_storage::{FileWriter, Location};
use weir_types::Result;

use crate::format::avro::container::Waiting;
use crate::format::parquet::write::Writer;
use crate::format::{Framing, Records, push_delimited};

/// A file under its in-progress name. It is discarded if it is dropped.
pub(super) struct OpenFile {
    file: FileWriter,
    pub(super) name: PartName,
    pub(super) directory: Directory,
    /// The size of the data written so far, without buffered records.
    pub(super) bytes: u64,
    /// The buffered records of an incomplete Avro block.
    waiting: Waiting,
    /// The writer of a Parquet file.
    columns: Option<Writer>,
}

impl OpenFile {
    /// Creates an empty file.
    pub(super) fn create(directory: Directory, name: PartName) -> Result<Self> {
        let file = create_in(&directory, || directory.storage.create(&directory.file(&name.in_progress())))?;
        Ok(Self { file, name, directory, bytes: 0, waiting: Waiting::default(), columns: None })
    }

    /// Writes the header, and prepares the file for [`OpenFile::add`].
    pub(super) fn begin(&mut self, framing: &Framing) -> io::Result<()> {
        if let Framing::RowGroups(files) = framing {
            self.columns = Some(files.begin()?);
        }
        self.write_all(&framing.header())
    }

    /// Appends records with the file's framing. Records of an incomplete block or row group are buffered.
    pub(super) fn add(&mut self, framing: &Framing, records: &Records) -> io::Result<()> {
        let mut bytes = Vec::new();
        match (framing, &mut self.columns) {
            (_, Some(columns)) => bytes = columns.add(&records.batches)?,
            (Framing::Delimited, _) => records.iter().for_each(|record| push_delimited(record, &mut bytes)),
            (Framing::Container(container), _) => container.add(records.iter(), &mut self.waiting, &mut bytes)?,
            _ => return self.write_all(&records.bytes),
        }
        self.write_all(&bytes)
    }

    /// Writes the buffered records and the file's footer, if it has one.
    pub(super) fn end(&mut self, framing: &Framing) -> io::Result<()> {
        let mut bytes = self.columns.take().map_or(Ok(Vec::new()), Writer::close)?;
        if let Framing::Container(container) = framing {
            container.close(&mut self.waiting, &mut bytes)?;
        }
        self.write_all(&bytes)
    }

    /// Returns the expected size of the file if it ended now.
    pub(super) fn estimated_bytes(&self) -> u64 {
        self.bytes + self.columns.as_ref().map_or(0, Writer::buffered_bytes)
    }

    /// Returns the memory that the buffered row group uses.
    pub(super) fn row_group_bytes(&self) -> usize {
        self.columns.as_ref().map_or(0, Writer::memory)
    }

    /// Returns the size of the data that has not been sent to an object store yet.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.file.buffered_bytes()
    }

    pub(super) fn end_row_group(&mut self) -> io::Result<()> {
        let bytes = self.columns.as_mut().map_or(Ok(Vec::new()), Writer::end_row_group)?;
        self.write_all(&bytes)
    }

    pub(super) fn location(&self) -> Location {
        self.directory.file(&self.name.in_progress())
    }

    /// Makes the file durable under its in-progress name.
    pub(super) fn finish(self) -> Result<(Directory, PartName)> {
        self.file.finish().map(|()| (self.directory, self.name))
    }

    /// Makes the file durable under another name, in a directory that is created if necessary.
    pub(super) fn finish_as(self, directory: &Directory, name: &str) -> Result<()> {
        let from = self.location();
        let to = directory.file(name);
        if !directory.location.is_local() || directory.location == self.directory.location {
            return self.file.finish_as(&to);
        }
        self.file.finish()?;
        create_in(directory, || directory.storage.rename(&from, &to))
    }
}

impl Write for OpenFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).inspect(|count| self.bytes += *count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
