//! Splits a byte stream into records at line breaks, except at those inside quoted CSV fields.
//!
//! Empty lines are skipped unless the framing makes them records. A position is a count of preceding records, so it
//! does not depend on how the input is buffered.

use std::io::Read;

use weir_functions::scan;
use weir_types::{Code, Error, Result};

use crate::RECORD_BYTES_MAX;
use crate::csv_fields::Marks;

/// The approximate number of record bytes per batch.
pub const CHUNK_BYTES: usize = 512 << 10;
/// The size of one read, chosen so that the input and the decoded columns fit into a core's cache together.
const READ_BYTES: usize = 128 << 10;

/// A run of consecutive records from a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The buffer that contains the records.
    pub bytes: Vec<u8>,
    /// The start and end of each record in `bytes`, and its one-based line number in the file.
    pub records: Vec<(usize, usize, u64)>,
    /// The position after the last record, for formats whose positions are not record counts.
    pub next: Option<u64>,
}

impl Chunk {
    /// Iterates over the records.
    pub fn records(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.records.iter().map(|(start, end, _)| &self.bytes[*start..*end])
    }

    /// Returns the records of a text file as strings, or `None` unless all of them are valid UTF-8.
    pub fn texts(&self) -> Option<impl Iterator<Item = &str>> {
        let first = self.records.first()?.0;
        let last = self.records.last()?.1;
        let text = simdutf8::basic::from_utf8(&self.bytes[first..last]).ok()?;
        Some(self.records.iter().map(move |(start, end, _)| &text[start - first..end - first]))
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the number of the line on which a record starts.
    pub fn line(&self, index: usize) -> u64 {
        self.records.get(index).map_or(0, |(_, _, line)| *line)
    }
}

/// The rule that delimits records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// One record per line. Lines end with LF or CRLF, or with a lone CR if the first line does.
    Lines {
        /// Whether an empty line counts as a record.
        has_empty: bool,
    },
    /// CSV records, which end at an LF, CR or CRLF outside of quotes.
    Csv {
        /// The dialect.
        marks: Marks,
        /// Whether an empty line counts as a record, as it does in a single-column table.
        has_empty: bool,
    },
}

/// The state of the CSV scanner within a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Before the first byte of a record.
    LineStart,
    /// In a comment line.
    Comment,
    /// After a delimiter.
    FieldStart,
    /// In an unquoted field.
    Plain,
    /// In a quoted field.
    Quoted,
    /// After a quote that closes a field, unless another one follows.
    QuoteInQuoted,
    /// After an escape character in an unquoted field.
    PlainEscaped,
    /// After an escape character in a quoted field.
    QuotedEscaped,
}

/// Reads records from bytes.
pub struct RecordReader<R> {
    input: R,
    /// The number of bytes to read at a time.
    read_bytes: usize,
    /// A read error that is deferred until the lines before it have been counted.
    failure: Option<std::io::Error>,
    framing: Framing,
    /// The records returned last. The bytes from `start` onwards are not split yet, and have been scanned up to `seen`.
    chunk: Chunk,
    start: usize,
    seen: usize,
    state: State,
    /// The line numbers at `start` and at `seen`.
    start_line: u64,
    seen_line: u64,
    /// The number of records still to skip before the start position.
    skip: u64,
    /// The number of lines still to skip before the first record.
    title_lines: u64,
    /// The line terminator.
    line_end: u8,
    /// Whether the last record ended with a CR, which may be the first half of a CRLF.
    after_return: bool,
    begun: bool,
    ended: bool,
    /// See [`RecordReader::withhold_unterminated`].
    withholds_unterminated: bool,
}

impl<R: Read> RecordReader<R> {
    /// Creates a reader that skips the first `skip` records.
    pub fn new(input: R, framing: Framing, skip: u64) -> Self {
        Self {
            input,
            read_bytes: READ_BYTES,
            failure: None,
            framing,
            chunk: Chunk::default(),
            start: 0,
            seen: 0,
            state: State::LineStart,
            start_line: 1,
            seen_line: 1,
            skip,
            title_lines: 0,
            line_end: b'\n',
            after_return: false,
            begun: false,
            ended: false,
            withholds_unterminated: false,
        }
    }

    /// Creates a reader for input that begins after an LF in the middle of a file.
    pub fn continuing(input: R, framing: Framing) -> Self {
        Self { begun: true, ..Self::new(input, framing, 0) }
    }

    /// Makes a new reader ignore its first lines. Quotes in them have no meaning, and they do not count as records.
    #[must_use]
    pub fn after_title(self, title_lines: u64) -> Self {
        Self { title_lines, ..self }
    }

    /// Skips the given number of upcoming records.
    pub fn pass(&mut self, records: u64) {
        self.skip += records;
    }

    /// Sets whether a last record without a line break is withheld, because the input may still grow.
    pub fn withhold_unterminated(&mut self, withholds: bool) {
        self.withholds_unterminated = withholds;
    }

    /// Returns the bytes that are withheld once [`RecordReader::next_chunk`] has returned `None`.
    pub fn withheld(&self) -> &[u8] {
        &self.chunk.bytes[self.start..]
    }

    /// Returns up to `records_max` records, reading more input only if no complete record is buffered. Returns `None`
    /// at the end of the input.
    ///
    /// # Errors
    /// `IO` if the input cannot be read; `MALFORMED_RECORD` if a record exceeds the size limit.
    pub fn next_chunk(&mut self, records_max: usize) -> Result<Option<&Chunk>> {
        if !self.begun {
            self.find_line_end()?;
            self.begun = true;
        }
        self.chunk.records.clear();
        if self.title_lines > 0 && !self.pass_title()? {
            return Ok(None);
        }
        let (has_comments, has_empty) = match self.framing {
            Framing::Lines { has_empty } => (false, has_empty),
            Framing::Csv { marks, has_empty } => (marks.has_comments, has_empty),
        };
        while self.chunk.len() < records_max {
            if matches!(self.framing, Framing::Lines { .. }) && self.skip == 0 && self.cut_lines(records_max, has_empty)
            {
                break;
            }
            let line = self.start_line;
            if let Some((start, end)) = self.cut() {
                let record = &self.chunk.bytes[start..end];
                if (record.is_empty() && !has_empty) || (has_comments && record.first() == Some(&b'#')) {
                    continue;
                }
                if self.skip > 0 {
                    self.skip -= 1;
                    continue;
                }
                self.chunk.records.push((start, end, line));
            } else if self.ended || !self.chunk.is_empty() {
                break;
            } else {
                self.drop_read();
                self.fill()?;
            }
        }
        Ok(Some(&self.chunk).filter(|chunk| !chunk.is_empty()))
    }

    /// Consumes the lines of the title. Returns `false` if the input ends within them.
    #[cold]
    fn pass_title(&mut self) -> Result<bool> {
        while self.title_lines > 0 {
            match memchr::memchr(self.line_end, &self.chunk.bytes[self.start..]) {
                Some(length) => {
                    self.start += length + 1;
                    self.seen = self.start;
                    self.start_line += 1;
                    self.seen_line = self.start_line;
                    self.title_lines -= 1;
                }
                None if self.ended => {
                    self.chunk.bytes.truncate(self.start);
                    return Ok(false);
                }
                None => {
                    self.drop_read();
                    self.fill()?;
                }
            }
        }
        Ok(true)
    }

    /// Adds the buffered lines to the chunk in one pass, because a new search costs as much as a short line. Returns whether the
    /// chunk is full.
    fn cut_lines(&mut self, records_max: usize, has_empty: bool) -> bool {
        let Chunk { bytes, records, .. } = &mut self.chunk;
        let from = self.seen;
        let mut start = self.start;
        let mut line = self.start_line;
        let mut ends = scan::places(&bytes[from..], self.line_end);
        while records.len() < records_max
            && let Some(end) = ends.next().map(|end| from + end)
        {
            let has_return = end > start && bytes[end - 1] == b'\r';
            if has_empty || end - usize::from(has_return) > start {
                records.push((start, end - usize::from(has_return), line));
            }
            start = end + 1;
            line += 1;
        }
        let is_full = records.len() == records_max;
        self.start = start;
        self.seen = if is_full { start } else { bytes.len() };
        self.start_line = line;
        self.seen_line = line;
        is_full
    }

    /// Discards the consumed bytes from the buffer.
    fn drop_read(&mut self) {
        self.chunk.bytes.drain(..self.start);
        (self.seen, self.start) = (self.seen - self.start, 0);
    }

    /// Detects the line terminator from the first line.
    fn find_line_end(&mut self) -> Result<()> {
        loop {
            match memchr::memchr2(b'\n', b'\r', &self.chunk.bytes)
                .map(|end| (self.chunk.bytes[end], self.chunk.bytes.get(end + 1)))
            {
                Some((b'\r', Some(next))) if *next != b'\n' => self.line_end = b'\r',
                Some((b'\r', None)) | None if !self.ended => {
                    self.fill()?;
                    continue;
                }
                Some((b'\r', None)) => self.line_end = b'\r',
                _ => {}
            }
            return Ok(());
        }
    }

    /// Consumes the next complete record, and returns its range in the buffer without the line break.
    #[inline(always)]
    fn cut(&mut self) -> Option<(usize, usize)> {
        if self.after_return {
            let next = self.chunk.bytes.get(self.start);
            if next.is_none() && !self.ended {
                return None;
            }
            let belongs = usize::from(next == Some(&b'\n'));
            (self.start, self.seen, self.after_return) = (self.start + belongs, self.seen + belongs, false);
        }
        let end = match self.framing {
            Framing::Lines { .. } => {
                memchr::memchr(self.line_end, &self.chunk.bytes[self.seen..]).map(|place| self.seen + place)
            }
            Framing::Csv { marks, .. } => self.csv_end(marks).or_else(|| self.unclosed_quote_end(marks)),
        };
        let (end, next) = match end {
            Some(end) => {
                self.seen_line += 1;
                (end, end + 1)
            }
            // The last line may lack its line break.
            None if self.ended && !self.withholds_unterminated && self.start < self.chunk.bytes.len() => {
                (self.chunk.bytes.len(), self.chunk.bytes.len())
            }
            None => {
                self.seen = self.chunk.bytes.len();
                return None;
            }
        };
        let start = self.start;
        (self.start, self.seen, self.start_line) = (next, next, self.seen_line);
        if matches!(self.framing, Framing::Csv { .. }) {
            self.after_return = self.chunk.bytes.get(end) == Some(&b'\r');
            return Some((start, end));
        }
        let has_return = end > start && self.chunk.bytes[end - 1] == b'\r';
        Some((start, if has_return { end - 1 } else { end }))
    }

    /// Finds the end of the CSV record that begins at `start`, resuming the scan at `seen`.
    fn csv_end(&mut self, marks: Marks) -> Option<usize> {
        let quote = marks.quote.unwrap_or(b'\n');
        let escape = marks.escape.unwrap_or(b'\n');
        let mut at = self.seen;
        loop {
            // Jump to the next line break, quote or escape. Only the last skipped byte other than padding affects the
            // state, as it may end a field.
            if matches!(self.state, State::FieldStart | State::Plain | State::Quoted | State::Comment) {
                let next =
                    scan::find(&self.chunk.bytes, at, [b'\n', b'\r', quote, escape]).unwrap_or(self.chunk.bytes.len());
                if let Some(last) = self.chunk.bytes[at..next].iter().rfind(|byte| !marks.is_padding(**byte)) {
                    self.state = self.state.after(*last, marks);
                }
                at = next;
            }
            let byte = *self.chunk.bytes.get(at)?;
            self.state = self.state.after(byte, marks);
            if matches!(byte, b'\n' | b'\r') && self.state == State::LineStart {
                return Some(at);
            }
            self.seen_line += u64::from(byte == b'\n');
            at += 1;
        }
    }

    /// If the input has ended within quotes, ends the record with the line of the opening quote. That record is malformed, but
    /// the lines after it are records of their own.
    #[cold]
    fn unclosed_quote_end(&mut self, marks: Marks) -> Option<usize> {
        if !self.ended || self.withholds_unterminated || !matches!(self.state, State::Quoted | State::QuotedEscaped) {
            return None;
        }
        let record = &self.chunk.bytes[self.start..];
        let mut state = State::LineStart;
        let mut opening = 0;
        for (index, byte) in record.iter().enumerate() {
            if matches!(state, State::LineStart | State::FieldStart) {
                opening = index;
            }
            state = state.after(*byte, marks);
        }
        let end = opening + memchr::memchr2(b'\n', b'\r', &record[opening..])?;
        self.state = State::LineStart;
        self.seen_line = self.start_line + memchr::memchr_iter(b'\n', &record[..end]).count() as u64;
        Some(self.start + end)
    }

    fn fill(&mut self) -> Result<()> {
        let length = self.chunk.bytes.len();
        if length - self.start > RECORD_BYTES_MAX {
            return Err(Error::new(
                Code::MalformedRecord,
                format!("the record at line {} is too long", self.start_line),
            )
            .with_detail(format!("It has more than {RECORD_BYTES_MAX} bytes."))
            .with_hint("Look for a missing line break, or in CSV a missing quote."));
        }
        // Read into spare capacity, because zeroing it first would cost a fifth of the time to read JSON.
        let read = match self.failure.take() {
            Some(error) => Err(error),
            None => self.input.by_ref().take(self.read_bytes as u64).read_to_end(&mut self.chunk.bytes),
        };
        match read {
            Ok(read) => self.ended = read == 0,
            Err(error) if self.chunk.bytes.len() > length => self.failure = Some(error),
            Err(error) => {
                return Err(weir_storage::io_error(format!("could not read line {}", self.seen_line), &error));
            }
        }
        Ok(())
    }
}

impl State {
    /// Returns the state after `byte`. As in other CSV readers, a quote opens only at the start of a field, and a
    /// doubled quote inside quotes is a literal quote.
    pub fn after(self, byte: u8, marks: Marks) -> Self {
        let Marks { delimiter, quote, escape, has_comments, .. } = marks;
        match (self, byte) {
            (State::QuotedEscaped, _) => State::Quoted,
            (State::PlainEscaped, _) => State::Plain,
            (State::Quoted, byte) if Some(byte) == quote => State::QuoteInQuoted,
            (State::Quoted, byte) if Some(byte) == escape => State::QuotedEscaped,
            (State::Quoted, _) => State::Quoted,
            (State::QuoteInQuoted | State::LineStart | State::FieldStart, byte) if Some(byte) == quote => State::Quoted,
            (_, b'\n' | b'\r') => State::LineStart,
            (State::Comment, _) => State::Comment,
            (State::LineStart, b'#') if has_comments => State::Comment,
            (State::LineStart | State::FieldStart, byte) if marks.is_padding(byte) => State::FieldStart,
            (_, byte) if byte == delimiter => State::FieldStart,
            (_, byte) if Some(byte) == escape => State::PlainEscaped,
            _ => State::Plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LINES: Framing = Framing::Lines { has_empty: false };

    #[test]
    fn an_unterminated_record_is_withheld_until_it_is_released() {
        let mut reader = RecordReader::new(&b"a\r\nb\r"[..], LINES, 0);
        reader.withhold_unterminated(true);
        assert_eq!(Vec::from_iter(reader.next_chunk(9).unwrap().unwrap().records()), [b"a"]);
        assert_eq!(reader.next_chunk(9).unwrap(), None);
        assert_eq!(reader.withheld(), b"b\r");
        reader.withhold_unterminated(false);
        assert_eq!(Vec::from_iter(reader.next_chunk(9).unwrap().unwrap().records()), [b"b"]);
    }

    fn read(text: &str, framing: Framing, skip: u64, lengths: Vec<usize>, records_max: usize) -> Vec<(u64, String)> {
        let mut reader = RecordReader::new(text.as_bytes(), framing, skip);
        let mut found = Vec::new();
        for length in lengths.into_iter().cycle() {
            reader.read_bytes = length;
            let Some(chunk) = reader.next_chunk(records_max).unwrap() else { break };
            assert!(chunk.len() <= records_max);
            for (index, record) in chunk.records().enumerate() {
                found.push((chunk.line(index), String::from_utf8(record.to_vec()).unwrap()));
            }
        }
        found
    }

    fn check(text: &str, framing: Framing, expected: &[(u64, &str)]) {
        let expected: Vec<_> = expected.iter().map(|(line, record)| (*line, (*record).to_owned())).collect();
        for lengths in [vec![1], vec![2, 3], vec![1000]] {
            for records_max in [1, 2, 100] {
                assert_eq!(read(text, framing, 0, lengths.clone(), records_max), expected);
                for skip in 0..=expected.len() {
                    assert_eq!(read(text, framing, skip as u64, lengths.clone(), records_max), expected[skip..]);
                }
            }
        }
    }

    #[test]
    fn lines_are_records_and_blank_lines_are_not() {
        check("a\nbb\r\n\n\r\nc", LINES, &[(1, "a"), (2, "bb"), (5, "c")]);
        check("a\n", LINES, &[(1, "a")]);
        check("", LINES, &[]);
        check("\n\n", LINES, &[]);
        check("\"a\nb\n", LINES, &[(1, "\"a"), (2, "b")]);
    }

    fn marks(delimiter: u8) -> Marks {
        Marks { delimiter, ..Marks::STANDARD }
    }

    fn csv(delimiter: u8) -> Framing {
        Framing::Csv { marks: marks(delimiter), has_empty: false }
    }

    #[test]
    fn lines_end_as_every_system_ends_them() {
        let records = [(1, "a,b"), (2, "\"c\r\n\"")];
        for framing in [csv(b','), Framing::Csv { marks: marks(b','), has_empty: true }] {
            check("a,b\r\"c\r\n\"", framing, &records);
            check("a,b\r\n\"c\r\n\"\r\n", framing, &records);
            check("a,b\n\"c\r\n\"\r", framing, &records);
        }
        check("a\rbb\r\rc\r", LINES, &[(1, "a"), (2, "bb"), (4, "c")]);
        check("a\r", LINES, &[(1, "a")]);
        check("a\r\nb\rc", LINES, &[(1, "a"), (2, "b\rc")]);
    }

    #[test]
    fn the_lines_of_a_title_are_no_records() {
        for (line_end, read_bytes) in [("\n", 1), ("\r\n", 1), ("\r", 1), ("\r\n", 99)] {
            let text = ["\"Q1", "", "a,b", "1,2"].join(line_end);
            let records = |title_lines| {
                let mut reader = RecordReader::new(text.as_bytes(), csv(b','), 0).after_title(title_lines);
                reader.read_bytes = read_bytes;
                let first = reader.next_chunk(1).unwrap();
                first.map(|chunk| (chunk.line(0), chunk.records().collect::<Vec<_>>().concat()))
            };
            assert_eq!([2, 3, 4].map(records), [Some((3, b"a,b".to_vec())), Some((4, b"1,2".to_vec())), None]);
        }
    }

    #[test]
    fn an_empty_line_may_be_a_record() {
        let framing = Framing::Csv { marks: marks(b','), has_empty: true };
        check("1\n\n3\n", framing, &[(1, "1"), (2, ""), (3, "3")]);
        check("\r\n\r\n", framing, &[(1, ""), (2, "")]);
        check("a\n\nb", Framing::Lines { has_empty: true }, &[(1, "a"), (2, ""), (3, "b")]);
    }

    #[test]
    fn quotes_can_be_disabled_or_escaped() {
        let tabs = Marks { quote: None, ..marks(b'\t') };
        check("1\t\"24\n2\tx\"\n", Framing::Csv { marks: tabs, has_empty: false }, &[(1, "1\t\"24"), (2, "2\tx\"")]);
        let escaped = Framing::Csv { marks: Marks { escape: Some(b'\\'), ..marks(b',') }, has_empty: false };
        check("\"a\\\"\nb\"\nc\\\nd", escaped, &[(1, "\"a\\\"\nb\""), (3, "c\\\nd")]);
    }

    #[test]
    fn comments_are_no_records_where_they_are_allowed() {
        let text = "# it's a comment\n1;'#2\n#3'\n#\n;#4\n'#5'";
        let framing = |has_comments| Framing::Csv {
            marks: Marks { quote: Some(b'\''), has_comments, ..marks(b';') },
            has_empty: false,
        };
        check(text, framing(true), &[(2, "1;'#2\n#3'"), (5, ";#4"), (6, "'#5'")]);
        check("#a\n", framing(false), &[(1, "#a")]);
    }

    #[test]
    fn line_breaks_in_quotes_belong_to_the_record() {
        let csv = csv(b';');
        check("a;\"b\nc\";d\ne;f", csv, &[(1, "a;\"b\nc\";d"), (3, "e;f")]);
        check("\"x\"\"\n\"\"y\"\nz\n", csv, &[(1, "\"x\"\"\n\"\"y\""), (3, "z")]);
        // A quote within a plain field is a character like any other.
        check("5\" disk;\"q\"\nnext\n", csv, &[(1, "5\" disk;\"q\""), (2, "next")]);
    }

    #[test]
    fn a_quote_that_is_never_closed_ends_with_its_line() {
        check("\"never closed\nrest", csv(b','), &[(1, "\"never closed"), (2, "rest")]);
        check("\"a\nb\",\"c\r\n1,\"\"\n2,d\n", csv(b','), &[(1, "\"a\nb\",\"c"), (3, "1,\"\""), (4, "2,d")]);
        check("1\n\"a", csv(b','), &[(1, "1"), (2, "\"a")]);
    }

    #[test]
    fn a_quote_after_trimmed_spaces_opens_a_field() {
        let framing = Framing::Csv { marks: Marks { trims_spaces: true, ..marks(b',') }, has_empty: false };
        check("1,  \"a\nb\"\n \"c\nd\", e \"f\ng", framing, &[(1, "1,  \"a\nb\""), (3, " \"c\nd\", e \"f"), (5, "g")]);
    }

    #[test]
    fn an_oversized_record_is_rejected() {
        let mut reader = RecordReader::new(std::io::repeat(b'x'), LINES, 0);
        let error = reader.next_chunk(1).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (Code::MalformedRecord, "the record at line 1 is too long"));
    }

    proptest! {
        #[test]
        fn pieces_do_not_matter(
            text in "[a\"\\n\\r,]{0,60}",
            lengths in prop::collection::vec(1_usize..9, 1..5),
            records_max in 1_usize..5,
        ) {
            for framing in [LINES, csv(b',')] {
                let whole = read(&text, framing, 0, vec![1 << 20], 1 << 20);
                prop_assert_eq!(&read(&text, framing, 0, lengths.clone(), records_max), &whole);
                let skip = whole.len() / 2;
                prop_assert_eq!(&read(&text, framing, skip as u64, lengths.clone(), records_max), &whole[skip..]);
            }
        }
    }
}
