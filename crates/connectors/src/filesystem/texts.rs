//! Files of lines, decoded piece by piece as they are read: the text does not leave the cache of the core that has read it.

use std::path::Path;

use weir_types::Result;

use super::lines::{CHUNK_BYTES, Framing, RecordReader};
use super::{in_file, input};
use crate::format::csv;
use crate::format::csv_fields::Marks;
use crate::format::rows::{Decoded, Decoder};

/// Values in a batch, at most: short lines may stand for rows of thousands of NULLs.
const VALUES_MAX: usize = 1 << 20;

/// How a file of lines becomes rows.
pub(super) struct Texts {
    pub(super) framing: Framing,
    /// How a first line of names is written, if there is one.
    pub(super) header: Option<Marks>,
    /// The names of the table's columns.
    pub(super) columns: Vec<String>,
    pub(super) decoder: Decoder,
}

impl Texts {
    /// Gives `take` the rows of all records but the first `skip` ones, with how many records they are of, until it wants no more.
    ///
    /// # Errors
    /// `NOT_FOUND`, `IO`, `UNSUPPORTED` for the file; `MALFORMED_RECORD`.
    pub(super) fn read(
        mut self,
        path: &Path,
        skip: u64,
        records_max: usize,
        take: impl Fn(Decoded, usize) -> bool,
    ) -> Result<()> {
        let in_file = |error| in_file(path, error);
        let mut reader = RecordReader::new(input::open(path)?, self.framing, 0);
        if let Some(marks) = self.header
            && let Some(first) = reader.next_chunk(1).map_err(in_file)?
        {
            first.records().try_for_each(|header| csv::check_header(marks, header, &self.columns)).map_err(in_file)?;
        }
        reader.pass(skip);
        let records_max = records_max.min(VALUES_MAX / self.columns.len().max(1)).max(1);
        loop {
            let (mut records, mut bytes) = (0, 0);
            while records < records_max
                && bytes < CHUNK_BYTES
                && let Some(chunk) = reader.next_chunk(records_max - records).map_err(in_file)?
            {
                let place = |index| format!("{}:{}", path.display(), chunk.line(index));
                match chunk.texts() {
                    Some(texts) => self.decoder.append_texts(texts, place)?,
                    None => self.decoder.append(chunk.records(), place)?,
                }
                records += chunk.len();
                bytes += chunk.records().map(<[u8]>::len).sum::<usize>();
            }
            if records == 0 || !take(self.decoder.finish()?, records) {
                return Ok(());
            }
        }
    }
}
