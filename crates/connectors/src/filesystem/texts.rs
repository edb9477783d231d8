//! Decodes line-based files chunk by chunk on the reader thread, so that the input stays in that core's cache.

use std::io::Read;
use std::ops::Range;

use serde_json::value::RawValue;
use weir_connector_control::filesystem::input;
use weir_connector_control::filesystem::version::RewriteGuard;
use weir_connector_control::object_lines::ObjectLines;
use weir_dataflow::batch_size::BatchSize;
use weir_storage::{FileReader, Location, io_error};
use weir_types::Result;

use super::lines::{Framing, RecordReader};
use super::uploads::WriteWatch;
use super::{in_file, ranges};
use crate::format::csv::header::{HeaderCheck, NameMatch};
use crate::format::rows::{DecodeWarning, Decoded, Decoder};

/// The maximum number of values per batch. A short line can decode to a row with thousands of NULLs.
const VALUES_MAX: usize = 1 << 20;

/// The approximate limit on the input of one batch. Smaller batches would be concatenated later, which copies them.
const BATCH_BYTES: usize = 2 << 20;

const SKIPPED_HOLE: &str = "a file begins with zero bytes, which are skipped; a log gets them if it is truncated while its writer \
    is not in append mode, so redirect the writer's output with >> instead of >";

/// The reader and decoder of a line-based file.
pub(super) struct Texts<'a> {
    pub(super) framing: Framing,
    /// Whether the file has JSON objects that are not on lines of their own.
    pub(super) is_multi_line: bool,
    /// The number of lines before the header and the records. Such a file is never divided into ranges.
    pub(super) title_lines: u64,
    /// Present if the file begins with a header.
    pub(super) header: Option<HeaderCheck>,
    /// The names of the table's columns.
    pub(super) columns: Vec<String>,
    pub(super) decoder: Decoder,
    /// Present if the file may still be growing.
    pub(super) watch: Option<&'a WriteWatch<'a>>,
}

impl Texts<'_> {
    /// Decodes the file, or a byte range of it, after its first `skip` records. Passes each batch and its record count to `take`, until that
    /// returns `false`.
    ///
    /// # Errors
    /// `NOT_FOUND`, `IO` or `UNSUPPORTED` if the file cannot be read; `MALFORMED_RECORD`.
    pub(super) fn read(
        &mut self,
        file: &FileReader,
        range: Option<&Range<u64>>,
        skip: u64,
        batch_size: &BatchSize,
        take: impl Fn(Decoded, usize) -> bool,
    ) -> Result<()> {
        let path = file.location();
        let guard = RewriteGuard::new(file);
        let in_file = |error| in_file(path, error);
        let is_later_range = range.is_some_and(|range| range.start > 0);
        // The header decides the order of the fields, and the reader of the first range reports its warning. It is read
        // before the range is opened, because the streams of a local file share one position.
        if is_later_range && self.header.is_some() {
            self.match_header(&mut RecordReader::new(self.open_whole(file)?, self.framing, 0), path)
                .map_err(in_file)?;
        }
        let (mut reader, start) = self.open_records(file, range)?;
        let mut warning = None;
        let mut line_origin = String::new();
        if is_later_range {
            line_origin = format!(" (counted from byte {start})");
        } else {
            let matched = self.match_header(&mut reader, path).map_err(in_file)?;
            warning = matched.warning;
            if matched.has_read_record {
                (reader, _) = self.open_records(file, range)?;
                self.next_header(&mut reader).map_err(in_file)?;
            }
        }
        let has_hole = path.is_local() && input::begins_with_hole(&file.read_range(0..input::HOLE_BYTES_MIN as u64)?);
        let mut hole_warning = has_hole.then(|| DecodeWarning { message: SKIPPED_HOLE, location: path.to_string() });
        reader.pass(skip);
        let records_in_memory = (VALUES_MAX / self.columns.len().max(1)).max(1);
        loop {
            let records_max = batch_size.rows().min(records_in_memory);
            let mut records = 0;
            let mut bytes = 0;
            while records < records_max
                && bytes < BATCH_BYTES
                && let Some(chunk) = reader.next_chunk(records_max - records).map_err(in_file)?
            {
                let place = |index| format!("{path}:{}{line_origin}", chunk.line(index));
                match chunk.texts() {
                    Some(texts) => self.decoder.append_texts(texts, place)?,
                    None => self.decoder.append(chunk.records(), place)?,
                }
                records += chunk.len();
                bytes += chunk.records().map(<[u8]>::len).sum::<usize>();
            }
            guard.check()?;
            if records == 0 {
                if self.release_last_record(&mut reader) {
                    continue;
                }
                return Ok(());
            }
            let mut decoded = self.decoder.finish()?;
            decoded.warnings.extend(warning.take().into_iter().chain(hole_warning.take()));
            if !take(decoded, records) {
                return Ok(());
            }
        }
    }

    /// Waits until a withheld last record is known to be complete, and then releases it. Returns whether it has done so.
    fn release_last_record(&self, reader: &mut RecordReader<impl Read>) -> bool {
        let record = reader.withheld();
        let Some(watch) = self.watch.filter(|_| !record.is_empty()) else { return false };
        let is_json = self.framing == Framing::Lines { has_empty: false };
        let is_complete = match record.trim_ascii() {
            // These spaces have no row, but an object may follow them.
            [] if is_json => false,
            [b'{', ..] if is_json && serde_json::from_slice::<&RawValue>(record).is_ok() => true,
            _ => watch.await_completion(),
        };
        reader.withhold_unterminated(!is_complete);
        is_complete
    }

    fn open_whole(&self, file: &FileReader) -> Result<input::Input> {
        let text = input::open(file.clone())?;
        Ok(if self.is_multi_line { Box::new(ObjectLines::new(text)) } else { text })
    }

    /// Returns the reader of a file or a range, and the byte at which it starts.
    fn open_records(&self, file: &FileReader, range: Option<&Range<u64>>) -> Result<(RecordReader<input::Input>, u64)> {
        let (mut reader, start) = match range {
            None => (RecordReader::new(self.open_whole(file)?, self.framing, 0).after_title(self.title_lines), 0),
            Some(range) => ranges::open(file, self.framing, range)
                .map_err(|error| io_error(format!("could not read {}", file.location()), &error))?,
        };
        reader.withhold_unterminated(self.watch.is_some());
        Ok((reader, start))
    }

    /// Reads the header, if the file has one, and tells the decoder the order of the fields.
    fn match_header(&mut self, reader: &mut RecordReader<impl Read>, path: &Location) -> Result<MatchedHeader> {
        let Some((check, (header, line))) = self.header.zip(self.next_header(reader)?) else {
            return Ok(MatchedHeader::default());
        };
        let mut by_name = check.match_names(&header, &self.columns);
        let has_read_record = by_name.as_ref().is_some_and(|by_name| by_name.is_tentative);
        if has_read_record
            && self.next_header(reader)?.is_some_and(|(record, _)| check.has_width(&record, self.columns.len()))
        {
            by_name = None;
        }
        let (order, warning) = match by_name {
            Some(NameMatch { order, warning, .. }) => {
                (order, warning.map(|(message, names)| DecodeWarning { message, location: format!("{path} {names}") }))
            }
            None => {
                let message = check.check(&header, &self.columns)?;
                (Vec::new(), message.map(|message| DecodeWarning { message, location: format!("{path}:{line}") }))
            }
        };
        self.decoder.set_field_order(order);
        Ok(MatchedHeader { warning, has_read_record })
    }

    /// If the file has a header, reads the next record that can be one, and returns it with the number of its line.
    fn next_header(&self, reader: &mut RecordReader<impl Read>) -> Result<Option<(Vec<u8>, u64)>> {
        let Some(header) = self.header else { return Ok(None) };
        loop {
            let Some(chunk) = reader.next_chunk(1)? else {
                if self.release_last_record(reader) {
                    continue;
                }
                return Ok(None);
            };
            if let Some(record) = chunk.records().find(|record| !header.precedes_header(record)) {
                return Ok(Some((record.to_vec(), chunk.line(0))));
            }
        }
    }
}

/// The outcome of reading a header.
#[derive(Default)]
struct MatchedHeader {
    warning: Option<DecodeWarning>,
    /// Whether the reader has also passed the first record, whose width was needed.
    has_read_record: bool,
}
