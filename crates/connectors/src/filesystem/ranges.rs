//! Finds the record boundaries of a byte range in a text file, so that several subtasks can read one file.
//!
//! The *boundary* of an offset is the position after the first LF, at or after that offset, that ends a record. A range
//! is read from the boundary of its start to that of its end, so adjacent ranges share no record and miss none.
//!
//! Whether an LF in CSV ends a record depends on all earlier quotes. Instead of reading from the beginning, the search
//! starts at an earlier LF and scans once for each state that is possible there. The scans usually agree after the first
//! quoted field: in `1,"a"`, a scan that began within quotes leaves them at the first quote, and takes the second for
//! text. In a file without quotes that scan never ends a record, and is ruled out by the limit on a record's size. While
//! the scans disagree, the search starts further back. It never guesses.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use weir_connector_control::filesystem::input::{BYTE_ORDER_MARK, Input};
use weir_functions::scan;
use weir_storage::FileReader;

use super::lines::{Framing, RecordReader, State};
use crate::format::RECORD_BYTES_MAX;
use crate::format::csv_fields::Marks;

const BUFFER_BYTES: usize = 64 << 10;
/// A record of this size certainly fails the job, wherever its reader's buffers end.
const IMPOSSIBLE_RECORD_BYTES: u64 = RECORD_BYTES_MAX as u64 + (512 << 10);

/// Opens the records of a range. Also returns the offset of the first one.
pub(super) fn open(file: &FileReader, framing: Framing, range: &Range<u64>) -> io::Result<(RecordReader<Input>, u64)> {
    let head = file.read_range(0..BYTE_ORDER_MARK.len() as u64).map_err(io::Error::other)?;
    let search = BoundarySearch {
        file,
        framing,
        first_record: if head == BYTE_ORDER_MARK { head.len() as u64 } else { 0 },
        first_distance: BUFFER_BYTES as u64,
        impossible_record_bytes: IMPOSSIBLE_RECORD_BYTES,
    };
    let start = search.boundary(range.start)?;
    let length = search.boundary(range.end)?.saturating_sub(start);
    let input: Input = Box::new(file.starting_at(start).into_stream()?.take(length));
    Ok((RecordReader::continuing(input, framing), start))
}

struct BoundarySearch<'a> {
    file: &'a FileReader,
    framing: Framing,
    /// The offset after the byte order mark.
    first_record: u64,
    /// How far before an offset the first try starts.
    first_distance: u64,
    impossible_record_bytes: u64,
}

/// A scan of CSV under one assumption about its initial state.
struct Scan {
    state: State,
    record_start: u64,
    longest_record: u64,
}

impl BoundarySearch<'_> {
    fn boundary(&self, offset: u64) -> io::Result<u64> {
        if offset == 0 {
            return Ok(self.first_record);
        }
        if offset >= self.file.info().bytes {
            return Ok(self.file.info().bytes);
        }
        let mut input = self.input_at(offset);
        let Framing::Csv { marks, .. } = self.framing else { return Ok(offset + input.skip_until(b'\n')? as u64) };
        let mut state = self.state_at(offset, marks)?;
        let mut position = offset;
        for byte in input.bytes() {
            let byte = byte?;
            position += 1;
            state = state.after(byte, marks);
            if byte == b'\n' && state == State::LineStart {
                break;
            }
        }
        Ok(position)
    }

    /// Returns the state that a scan from the beginning of the file has at `offset`.
    fn state_at(&self, offset: u64, marks: Marks) -> io::Result<State> {
        let mut distance = self.first_distance;
        loop {
            let start = offset.saturating_sub(distance).max(self.first_record);
            if let Some(state) = self.agreed_state(start..offset, marks)? {
                return Ok(state);
            }
            distance = distance.saturating_mul(4).max(self.impossible_record_bytes + self.first_distance);
        }
    }

    /// Returns the state at the end of `range`, if the bytes of the range determine it.
    fn agreed_state(&self, range: Range<u64>, marks: Marks) -> io::Result<Option<State>> {
        let mut position = range.start;
        let mut input = self.input_at(position).take(range.end.saturating_sub(position));
        let mut states = vec![State::LineStart];
        if position > self.first_record {
            position += input.skip_until(b'\n')? as u64;
            if position == range.end {
                return Ok(None);
            }
            states.extend(marks.quote.map(|_| State::Quoted));
            states.extend(marks.escape.map(|_| State::Plain));
        }
        let mut scans: Vec<_> =
            states.into_iter().map(|state| Scan { state, record_start: position, longest_record: 0 }).collect();
        loop {
            let bytes = input.fill_buf()?;
            let length = bytes.len();
            if length == 0 {
                break;
            }
            scans.iter_mut().for_each(|scan| scan.advance(bytes, position, marks));
            position += length as u64;
            input.consume(length);
        }
        if scans.len() > 1 {
            scans.retain(|scan| scan.longest_record < self.impossible_record_bytes);
        }
        Ok(scans.first().map(|scan| scan.state).filter(|state| scans.iter().all(|scan| scan.state == *state)))
    }

    fn input_at(&self, offset: u64) -> BufReader<FileReader> {
        BufReader::with_capacity(BUFFER_BYTES, self.file.starting_at(offset))
    }
}

impl Scan {
    /// Scans `bytes`, which begin at `position` in the file.
    fn advance(&mut self, bytes: &[u8], position: u64, marks: Marks) {
        let special = [b'\n', b'\r', marks.quote.unwrap_or(b'\n'), marks.escape.unwrap_or(b'\n')];
        let mut at = 0;
        loop {
            // Of a run of ordinary bytes, only the last one other than padding affects these states.
            if matches!(self.state, State::FieldStart | State::Plain | State::Quoted | State::Comment) {
                let next = scan::find(bytes, at, special).unwrap_or(bytes.len());
                if let Some(last) = bytes[at..next].iter().rfind(|byte| !marks.is_padding(**byte)) {
                    self.state = self.state.after(*last, marks);
                }
                at = next;
            }
            self.longest_record = self.longest_record.max(position + at as u64 - self.record_start);
            let Some(byte) = bytes.get(at) else { return };
            self.state = self.state.after(*byte, marks);
            at += 1;
            if self.state == State::LineStart {
                self.record_start = position + at as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;

    fn file(text: &str) -> FileReader {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        FileReader::from_file(file, "test".as_ref()).unwrap()
    }

    fn records(mut reader: RecordReader<impl Read>) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(chunk) = reader.next_chunk(9).unwrap() {
            all.extend(chunk.records().map(<[u8]>::to_vec));
        }
        all
    }

    #[test]
    fn the_limit_on_records_decides_a_file_without_quotes() {
        let file = file(&"1,a\n".repeat(100));
        let marks = Marks::STANDARD;
        let framing = Framing::Csv { marks, has_empty: false };
        let search =
            BoundarySearch { file: &file, framing, first_record: 0, first_distance: 8, impossible_record_bytes: 50 };
        assert_eq!(search.agreed_state(260..300, marks).unwrap(), None);
        assert_eq!(search.agreed_state(240..300, marks).unwrap(), Some(State::LineStart));
    }

    proptest! {
        #[test]
        fn two_ranges_have_the_records_of_the_whole_file(text in "[a\"\\n\\r,# \\\\]{0,60}", flags: [bool; 4]) {
            let [has_escape, has_comments, trims_spaces, has_empty] = flags;
            let marks = Marks { escape: has_escape.then_some(b'\\'), has_comments, trims_spaces, ..Marks::STANDARD };
            let file = file(&format!("\u{feff}{text}"));
            for framing in [Framing::Csv { marks, has_empty }, Framing::Lines { has_empty }] {
                let whole = records(RecordReader::continuing(text.as_bytes(), framing));
                for cut in 3..file.info().bytes {
                    let (second, start) = open(&file, framing, &(cut..u64::MAX)).unwrap();
                    let second = records(second);
                    let first = records(open(&file, framing, &(0..cut)).unwrap().0);
                    prop_assert_eq!(&[first, second].concat(), &whole);
                    let search =
                        BoundarySearch { file: &file, framing, first_record: 3, first_distance: 12, impossible_record_bytes: 99 };
                    prop_assert_eq!(search.boundary(cut).unwrap(), start);
                }
            }
        }
    }
}
