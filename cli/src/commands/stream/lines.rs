//! Reads input lines and tracks their position for `weir stream append --producer`.
//!
//! No line is repeated or lost. `docs/operations/stream-store.md` describes the limits of this guarantee for rotated
//! files.

use std::io::{self, BufRead};
use std::path::Path;

use tokio::sync::mpsc;
use weir_connector_control::filesystem::input::BYTE_ORDER_MARK;
use weir_service::report;
use weir_store_client::MAX_BLOCK_BYTES;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::follow::{FOLLOW_INTERVAL, Followed, in_background};
use super::input::{self, STANDARD_INPUT, is_compressed, open_file, unreadable};
use crate::args::AppendArgs;

/// The maximum number of lines that are read ahead of the producer.
const LINES_AHEAD: usize = 256;
/// The number of leading lines in a file's fingerprint. It is large enough to reach past a header, and small enough
/// that these lines usually survive a machine crash that loses the end of the file.
const KNOWN_LINES: u64 = 100;
/// The number of low bits that hold the line count in a position as encoded for the store.
const LINES_BITS: u32 = 40;

/// A read position in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Position {
    /// The number of lines read.
    pub(super) lines: u64,
    /// The fingerprint that identifies the file: a hash of its first lines, or 0 if unknown.
    print: u64,
}

impl Position {
    /// Returns the position after `line`. An unterminated line may still grow, so it does not affect the fingerprint.
    fn behind(self, line: &[u8], is_whole: bool) -> Self {
        // Ignore leading zero bytes, which may be a temporary hole in the file.
        let known = line.iter().position(|byte| *byte != 0).map_or(&[][..], |first| &line[first..]);
        let print = match is_whole && self.lines < KNOWN_LINES {
            true => (xxh3_64_with_seed(known, self.print) >> LINES_BITS).max(1),
            false => self.print,
        };
        Self { lines: self.lines + 1, print }
    }
}

impl From<u64> for Position {
    fn from(kept: u64) -> Self {
        Self { lines: kept & ((1 << LINES_BITS) - 1), print: kept >> LINES_BITS }
    }
}

impl From<Position> for u64 {
    fn from(Position { lines, print }: Position) -> Self {
        (print << LINES_BITS) | lines
    }
}

/// The next item read from a file.
#[derive(Debug, PartialEq)]
pub(super) enum Next {
    /// A line and its end position. An oversized line is truncated to a length that is still too long for a record.
    Line(Vec<u8>, Position),
    /// Reading restarts from the beginning, because the file was truncated or replaced.
    Anew,
}

/// A reader of the non-empty lines of a file that may still be growing. Empty lines are skipped, because an empty
/// record would be a tombstone.
pub(super) struct Lines {
    reader: Box<dyn BufRead + Send>,
    name: String,
    /// Whether lines are arbitrary bytes instead of text.
    is_raw: bool,
    /// Set if the file is followed, in which case an unterminated last line may still grow.
    followed: Option<Followed>,
    position: Position,
    partial: Vec<u8>,
    /// The number of bytes of `partial` that were read before a truncation and are no longer in the file.
    cut: usize,
    /// Whether the partial line has already been appended in its incomplete form.
    is_appended: bool,
    /// The number of malformed records of the file that have no line.
    pub(super) skipped: u64,
}

impl Lines {
    /// Opens the input that `args` specifies.
    ///
    /// # Errors
    /// `NOT_FOUND` or `IO` if the file cannot be opened; `INVALID_ARGUMENT` if it cannot be followed.
    pub(super) fn open(args: &AppendArgs) -> Result<Self> {
        let lines = match args.file.as_deref().filter(|_| args.follow) {
            Some(path) => Self::follow(path)?,
            None => {
                input::open(args).map(|(reader, name, skipped)| Self { skipped, ..Self::new(reader, name, None) })?
            }
        };
        Ok(Self { is_raw: args.raw, ..lines })
    }

    fn follow(path: &Path) -> Result<Self> {
        if path == Path::new(STANDARD_INPUT) {
            return Err(Error::invalid("standard input cannot be followed")
                .with_hint("Without --follow, lines are appended as they arrive, until the input ends."));
        }
        if is_compressed(path) {
            return Err(Error::invalid("a compressed file cannot be followed"));
        }
        let followed = Followed::start(path, open_file(path)?)?;
        Ok(Self::new(followed.reader(), path.display().to_string(), Some(followed)))
    }

    fn new(reader: Box<dyn BufRead + Send>, name: String, followed: Option<Followed>) -> Self {
        let position = Position::default();
        Self {
            reader,
            name,
            is_raw: false,
            followed,
            position,
            partial: Vec::new(),
            cut: 0,
            is_appended: false,
            skipped: 0,
        }
    }

    /// Skips the lines that were already appended, and returns the position at which reading resumes. Must be called
    /// before any other read.
    ///
    /// The result is `appended` if the file has the same fingerprint and is long enough. Otherwise, a followed file
    /// resumes at its end if it has only lost lines in a machine crash, or at its beginning if it is a different file.
    ///
    /// # Errors
    /// See [`Lines::next`].
    pub(super) fn resume(&mut self, appended: Position) -> Result<Position> {
        let mut is_known = false;
        // A file's byte order mark has been part of the fingerprint in earlier releases, and is only if the file is followed.
        let mut other = Position::default();
        loop {
            is_known |= self.position.print == appended.print || other.print == appended.print;
            if self.position.lines == appended.lines {
                break;
            }
            let before = self.position;
            let Some(Next::Line(mut line, end)) = self.next()? else { break };
            if before.lines == 0 {
                line = line
                    .strip_prefix(BYTE_ORDER_MARK)
                    .map_or_else(|| [BYTE_ORDER_MARK, &line].concat(), <[u8]>::to_vec);
            }
            other = other.behind(&line, end.print != before.print);
        }
        // An earlier run without `--follow` may have appended the unterminated last line.
        let is_begun = self.position.lines + 1 == appended.lines && !self.partial.is_empty();
        if is_known && (is_begun || self.position.lines == appended.lines) {
            self.is_appended = is_begun;
            return Ok(appended);
        }
        let is_shorter = is_known && appended.print != 0;
        if let Some(followed) = self.followed.as_mut().filter(|_| !is_shorter) {
            followed.rewind().map_err(|error| unreadable(&self.name, &error))?;
            self.partial.clear();
            self.begin();
        }
        Ok(self.position)
    }

    /// Reads lines on a dedicated thread, so that earlier lines can be committed while a read from a pipe blocks. The
    /// thread exits at the end of the input or when the receiver is dropped.
    ///
    /// # Errors
    /// `IO` if the thread cannot be started.
    pub(super) fn read_ahead(mut self) -> Result<mpsc::Receiver<Result<Next>>> {
        let (sender, receiver) = mpsc::channel(LINES_AHEAD);
        in_background("lines", move || {
            while !sender.is_closed() {
                let next = match self.next().transpose() {
                    Some(line) => line,
                    None if self.followed.is_none() => return,
                    None => match self.begins_anew() {
                        Ok(false) => {
                            std::thread::sleep(FOLLOW_INTERVAL);
                            continue;
                        }
                        Ok(true) => Ok(Next::Anew),
                        Err(error) => Err(error),
                    },
                };
                // The loop condition detects a closed channel.
                let _ = sender.blocking_send(next);
            }
        })?;
        Ok(receiver)
    }

    /// Restarts reading if the file was truncated or replaced, and returns whether it did. Called when no line is
    /// available.
    fn begins_anew(&mut self) -> Result<bool> {
        let Some(followed) = &mut self.followed else { return Ok(false) };
        let Some(what) = followed.turn().map_err(|error| unreadable(&self.name, &error))? else { return Ok(false) };
        report::say(&format!("{} {what}; reading it from the beginning\n", self.name));
        self.begin();
        Ok(true)
    }

    /// Resets the reader for the beginning of a file. A partial line that has not been appended continues there.
    fn begin(&mut self) {
        if let Some(followed) = &self.followed {
            self.reader = followed.reader();
        }
        if std::mem::take(&mut self.is_appended) {
            self.partial.clear();
        }
        self.position = Position::default();
        self.cut = self.partial.len();
    }

    /// Returns the next line, or `None` if none is available yet.
    ///
    /// # Errors
    /// `IO`.
    pub(super) fn next(&mut self) -> Result<Option<Next>> {
        loop {
            self.read_line().map_err(|error| unreadable(&self.name, &error))?;
            let is_whole = self.partial.ends_with(b"\n");
            let may_grow = || self.followed.as_ref().is_some_and(|followed| !followed.is_over());
            if !is_whole && (self.partial.is_empty() || may_grow()) {
                return Ok(None);
            }
            let mut line = std::mem::take(&mut self.partial);
            if is_whole {
                line.pop();
            }
            let text = line.len() - usize::from(is_whole && line.ends_with(b"\r"));
            if !self.is_raw {
                line.truncate(text);
            }
            // Exclude bytes from before a truncation, because a later run will not find them in the file.
            if let Some(own @ [_, ..]) = line.get(std::mem::take(&mut self.cut)..text) {
                self.position = self.position.behind(own, is_whole);
            }
            if !std::mem::take(&mut self.is_appended) && text > 0 {
                return Ok(Some(Next::Line(line, self.position)));
            }
        }
    }

    /// Reads to the end of the line or of the available data, skipping leading zero bytes. Such bytes are the hole that
    /// appears when a file is truncated and a writer without append mode continues at its old offset.
    fn read_line(&mut self) -> io::Result<()> {
        while self.partial.len() == self.cut {
            let read = self.reader.fill_buf()?;
            if read.is_empty() {
                // Do not read again after EOF, because a terminal would block for more input.
                return Ok(());
            }
            let zeros = read.iter().take_while(|byte| **byte == 0).count();
            if zeros == 0 || (self.is_raw && self.followed.is_none()) {
                break;
            }
            self.reader.consume(zeros);
        }
        loop {
            let read = match self.reader.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read?,
            };
            let end = memchr::memchr(b'\n', read);
            let length = end.map_or(read.len(), |end| end + 1);
            // Cap the line length, so that a file without line breaks cannot exhaust memory.
            let room = MAX_BLOCK_BYTES.saturating_sub(self.partial.len());
            self.partial.extend_from_slice(&read[..length.min(room)]);
            if end.is_some() && length > room {
                self.partial.push(b'\n');
            }
            self.reader.consume(length);
            if end.is_some() || length == 0 {
                return Ok(());
            }
        }
    }
}

/// Reads all non-empty lines of a text file, dropping any byte order mark.
///
/// # Errors
/// `NOT_FOUND` or `IO` if the file cannot be read; `MALFORMED_RECORD` if a line is not UTF-8.
pub(crate) fn read_lines(file: &Path) -> Result<Vec<String>> {
    let mut lines = Lines::new(input::open_text(file)?, file.display().to_string(), None);
    let mut texts = Vec::new();
    while let Some(Next::Line(line, end)) = lines.next()? {
        texts.push(String::from_utf8(line).map_err(|_| {
            let what = format!("line {} of {} is not UTF-8", end.lines, file.display());
            Error::new(Code::MalformedRecord, what)
        })?);
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::{Seek, SeekFrom, Write};
    use std::path::PathBuf;

    use super::*;
    use crate::commands::stream::follow::{LAST_LOOKS, Name};

    /// Marks the start of a new file among the lines read.
    const ANEW: Option<&str> = None;

    /// A followed log file. The test triggers the checks for rotation.
    struct Log {
        directory: tempfile::TempDir,
        name: Name,
        later: mpsc::Sender<File>,
        lines: Lines,
    }

    impl Log {
        fn with(text: &str) -> Self {
            let directory = tempfile::tempdir().unwrap();
            write(&directory.path().join("log"), text);
            let (name, later, lines) = follow(&directory.path().join("log"));
            Self { directory, name, later, lines }
        }

        fn path(&self) -> PathBuf {
            self.directory.path().join("log")
        }

        /// Simulates a restart of the follower and returns the position at which it resumes.
        fn restart(&mut self, appended: Position) -> Position {
            (self.name, self.later, self.lines) = follow(&self.path());
            self.lines.resume(Position::from(u64::from(appended))).unwrap()
        }

        fn look(&mut self) {
            if let Some(file) = self.name.look() {
                self.later.try_send(file).unwrap();
            }
        }

        /// Reads until repeated polls return nothing, and compares the lines with `expected`.
        #[track_caller]
        fn check(&mut self, expected: &[Option<&str>]) {
            let mut found = Vec::new();
            let mut silent = 0;
            while silent < 2 * LAST_LOOKS {
                self.look();
                silent += 1;
                let next = match self.lines.next().unwrap() {
                    Some(Next::Line(line, _)) => Some(String::from_utf8(line).unwrap()),
                    None if self.lines.begins_anew().unwrap() => None,
                    _ => continue,
                };
                found.push(next);
                silent = 0;
            }
            assert_eq!(found.iter().map(Option::as_deref).collect::<Vec<_>>(), expected);
        }
    }

    fn follow(path: &Path) -> (Name, mpsc::Sender<File>, Lines) {
        let file = File::open(path).unwrap();
        let name = Name::of(path, &file).unwrap();
        let (later, files) = mpsc::channel(8);
        let followed = Followed::new(file, files);
        (name, later, Lines::new(followed.reader(), "the log".to_owned(), Some(followed)))
    }

    /// Appends to a file, which is made if it is not there.
    fn write(path: &Path, text: &str) {
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn a_line_that_is_still_being_written_is_waited_for() {
        let mut log = Log::with("one\r\n\ntw");
        log.check(&[Some("one")]);
        write(&log.path(), "o\n");
        log.check(&[Some("two")]);
        assert_eq!(log.lines.position.lines, 2);
    }

    #[test]
    fn a_followed_file_that_was_cut_short_is_read_from_its_beginning() {
        let mut log = Log::with("one\ntw");
        log.check(&[Some("one")]);
        File::options().write(true).open(log.path()).unwrap().set_len(0).unwrap();
        // The writer finishes its partial line.
        write(&log.path(), "o\n");
        log.check(&[ANEW, Some("two")]);
        write(&log.path(), "new\n");
        log.check(&[Some("new")]);
        let appended = log.lines.position;
        assert_eq!((appended.lines, log.restart(appended)), (2, appended));
        log.check(&[]);
    }

    #[test]
    fn a_hole_that_is_left_where_a_file_was_cut_short_is_no_part_of_a_line() {
        let mut log = Log::with("one\ntw");
        log.check(&[Some("one")]);
        let mut writer = File::options().write(true).open(log.path()).unwrap();
        writer.set_len(0).unwrap();
        log.check(&[ANEW]);
        writer.seek(SeekFrom::Start(200_000)).unwrap();
        writer.write_all(b"o\nnew\n").unwrap();
        log.check(&[Some("two"), Some("new")]);
        // Another writer was at a later offset when the file was truncated.
        writer.seek(SeekFrom::Start(400_000)).unwrap();
        writer.write_all(b"newer\n").unwrap();
        log.check(&[Some("newer")]);
        log.restart(Position::default());
        log.check(&[Some("o"), Some("new"), Some("newer")]);
    }

    #[test]
    fn a_followed_file_that_was_renamed_is_read_to_its_end_and_then_the_one_that_has_its_name() {
        let mut log = Log::with("one\n");
        let path = log.path();
        let renamed = log.directory.path().join("log.1");
        fs::rename(&path, &renamed).unwrap();
        write(&renamed, "two\n");
        log.check(&[Some("one"), Some("two")]);
        // Nobody writes to the new one yet.
        write(&path, "");
        write(&renamed, "three\n");
        log.check(&[Some("three")]);
        write(&path, "new\n");
        log.look();
        for _ in 0..LAST_LOOKS {
            assert!(!log.lines.begins_anew().unwrap());
        }
        write(&renamed, "four\nfive");
        log.check(&[Some("four"), Some("five"), ANEW, Some("new")]);
        write(&path, "newer\n");
        log.check(&[Some("newer")]);
        assert_eq!(log.lines.position.lines, 2);
    }

    #[test]
    fn files_that_are_rotated_and_deleted_while_nobody_reads_them_are_all_read_later() {
        let mut log = Log::with("one\n");
        for text in ["two\n", "three\n", "four\n"] {
            fs::remove_file(log.path()).unwrap();
            write(&log.path(), text);
            log.look();
        }
        log.check(&[Some("one"), ANEW, Some("two"), ANEW, Some("three"), ANEW, Some("four")]);
    }

    #[test]
    fn a_file_that_was_rotated_while_nobody_followed_it_is_read_from_its_beginning() {
        let mut log = Log::with("one\ntwo\n");
        log.check(&[Some("one"), Some("two")]);
        let appended = log.lines.position;
        write(&log.path(), "three\n");
        assert_eq!(log.restart(appended), appended);
        log.check(&[Some("three")]);

        fs::remove_file(log.path()).unwrap();
        write(&log.path(), "one\nother\nnew\n");
        assert_eq!(log.restart(appended), Position::default());
        log.check(&[Some("one"), Some("other"), Some("new")]);
        // Older builds kept the number of lines only.
        assert_eq!(log.restart(Position::from(2)), Position::from(2));
        log.check(&[Some("new")]);
        assert_eq!(log.restart(Position::from(4)), Position::default());
        log.check(&[Some("one"), Some("other"), Some("new")]);
    }

    #[test]
    fn truncated_file_resumes_at_its_new_end() {
        let lines = |count: u64| (0..count).map(|number| format!("{number}\n")).collect::<String>();
        let mut log = Log::with(&lines(KNOWN_LINES + 20));
        while log.lines.next().unwrap().is_some() {}
        let appended = log.lines.position;
        let left = lines(KNOWN_LINES + 5).len() as u64;
        File::options().write(true).open(log.path()).unwrap().set_len(left).unwrap();
        assert_eq!(log.restart(appended), Position { lines: KNOWN_LINES + 5, ..appended });
        write(&log.path(), "new\n");
        log.check(&[Some("new")]);
    }

    #[test]
    fn a_last_line_that_was_appended_without_its_end_is_not_appended_again() {
        let mut lines = Lines::new(Box::new(&b"a\nb"[..]), "a file".to_owned(), None);
        while lines.next().unwrap().is_some() {}
        let appended = lines.position;
        let mut log = Log::with("a\nb");
        assert_eq!((appended.lines, log.restart(appended)), (2, appended));
        log.check(&[]);
        write(&log.path(), "\nc\n");
        log.check(&[Some("c")]);
        let appended = log.lines.position;
        assert_eq!((appended.lines, log.restart(appended)), (3, appended));
        log.check(&[]);
    }

    #[test]
    fn a_position_holds_with_and_without_the_byte_order_mark() {
        let lines = |text: &'static str| Lines::new(Box::new(text.as_bytes()), "a file".to_owned(), None);
        let mut marked = lines("\u{feff}a\nb\n");
        while marked.next().unwrap().is_some() {}
        assert_eq!(lines("a\nb\nc\n").resume(marked.position).unwrap(), marked.position);
        assert_ne!(lines("a\nc\n").resume(marked.position).unwrap(), marked.position);
    }

    fn raw(text: &'static [u8]) -> Lines {
        Lines { is_raw: true, ..Lines::new(Box::new(text), "a file".to_owned(), None) }
    }

    #[test]
    fn raw_lines_keep_every_byte_and_a_position_from_before_they_did_still_holds() {
        let text = b"\0a\r\nb\0\n\n\r\n\0\0\nc\r";
        let mut lines = raw(text);
        let mut found = Vec::new();
        while let Some(Next::Line(line, _)) = lines.next().unwrap() {
            found.push(line);
        }
        assert_eq!(found, [&b"\0a\r"[..], b"b\0", b"\0\0", b"c\r"]);
        let mut without = Lines::new(Box::new(&b"a\nb\0\n"[..]), "a file".to_owned(), None);
        while without.next().unwrap().is_some() {}
        let appended = Position::from(u64::from(without.position));
        let mut again = raw(text);
        assert_eq!(again.resume(appended).unwrap(), appended);
        assert!(matches!(again.next().unwrap(), Some(Next::Line(line, _)) if line == b"\0\0"));
    }

    #[test]
    fn compression_is_detected_by_case_insensitive_extension() {
        let directory = tempfile::tempdir().unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        gzip.write_all(b"{}\n").unwrap();
        bzip2.write_all(b"{}\n").unwrap();
        let gzip = gzip.finish().unwrap();
        let bzip2 = bzip2.finish().unwrap();
        for (name, bytes) in [("a.gz", &gzip), ("a.JSONL.GZ", &gzip), ("a.gzip", &gzip), ("a.Bz2", &bzip2)] {
            let path = directory.path().join(name);
            // Two concatenated archives, as `cat` produces.
            fs::write(&path, [&bytes[..], bytes].concat()).unwrap();
            assert_eq!(read_lines(&path).unwrap(), ["{}", "{}"], "{name}");
            assert!(Lines::follow(&path).is_err(), "{name}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_removed_from_the_start_of_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("input.jsonl");
        for text in ["\u{feff}{}\n[]\n", "\u{feff}\r\n{}\n[]\n"] {
            fs::write(&path, text).unwrap();
            assert_eq!(read_lines(&path).unwrap(), ["{}", "[]"]);
        }
    }

    #[test]
    fn a_line_that_is_too_long_for_any_record_is_cut_and_those_around_it_are_whole() {
        let text = format!("one\n{}\nthree\n", "2".repeat(3 * MAX_BLOCK_BYTES));
        let mut lines = Lines::new(Box::new(io::Cursor::new(text)), "a file".to_owned(), None);
        let mut lengths = Vec::new();
        while let Some(Next::Line(line, _)) = lines.next().unwrap() {
            lengths.push(line.len());
        }
        assert_eq!((lengths, lines.position.lines), (vec![3, MAX_BLOCK_BYTES, 5], 3));
    }
}
