//! Opens the input of `weir stream append` as lines. A file is read by the code that reads it for a query.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use tempfile::NamedTempFile;
use weir_connector_control::filesystem::input;
use weir_connector_kinds::filesystem::KIND;
use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_connectors::file_records::{self, FileRecords, Item, Items};
use weir_storage::{FileReader, io_error};
use weir_types::dead_letters::ERROR_MODE;
use weir_types::graph::ConnectorSpec;
use weir_types::spelling::nearest;
use weir_types::{Error, Result};

use super::append::{Record, report_skipped};
use crate::args::AppendArgs;
use crate::output;

/// The file name that means standard input.
pub(super) const STANDARD_INPUT: &str = "-";
const BUFFER_BYTES: usize = 1 << 16;
/// Replaces the advice to declare the columns of a file, which this command cannot take.
const COPY_HINT: &str = "This command appends all columns of a file, and must infer their types. To append some of them, \
    use `weir sql`: declare a table with these columns for the file and one for the stream, and run INSERT INTO.";

pub(super) type Input = Box<dyn BufRead + Send>;

/// Opens a file or standard input. Returns its lines, a display name, and the number of malformed records that the lines omit.
///
/// # Errors
/// `NOT_FOUND` or `IO` if it cannot be read; `INVALID_ARGUMENT` for a wrong option; any error of schema inference.
pub(super) fn open(args: &AppendArgs) -> Result<(Input, String, u64)> {
    let path = args.file.as_deref().filter(|path| *path != Path::new(STANDARD_INPUT));
    let name = path.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    let failed = |error| unreadable(&name, &error);
    let mut pipe: Input = match path {
        Some(path) if path.is_file() && args.raw => return Ok((open_raw(path)?, name, 0)),
        Some(path) if path.is_file() => {
            return open_records(path, args, None).map(|(lines, skipped)| (lines, name, skipped));
        }
        Some(path) => Box::new(BufReader::with_capacity(BUFFER_BYTES, open_file(path)?)),
        None => Box::new(BufReader::with_capacity(BUFFER_BYTES, io::stdin())),
    };
    if args.raw || (args.options.is_empty() && !needs_whole_input(pipe.fill_buf().map_err(failed)?, args)) {
        return Ok((pipe, name, 0));
    }
    let mut copy = NamedTempFile::new().map_err(failed)?;
    io::copy(&mut pipe, &mut copy).map_err(failed)?;
    let path = copy.path().to_owned();
    open_records(&path, args, Some(copy)).map(|(lines, skipped)| (lines, name, skipped))
}

/// Returns whether a pipe that begins with these bytes must be read like a file. Lines of JSON are appended as they arrive instead.
fn needs_whole_input(start: &[u8], args: &AppendArgs) -> bool {
    let is_binary = [&b"PAR1"[..], b"Obj\x01", b"\xff\xfe", b"\xfe\xff"].iter().any(|magic| start.starts_with(magic));
    let text = start.strip_prefix(input::BYTE_ORDER_MARK).unwrap_or(start).trim_ascii_start();
    let is_multi_line = text.starts_with(b"[") || text.starts_with(b"{\n") || text.starts_with(b"{\r\n");
    is_binary || input::is_compressed(start) || (is_multi_line && !args.skip_malformed)
}

/// Opens a file of arbitrary bytes, which is decompressed only if its extension says so.
pub(super) fn open_raw(path: &Path) -> Result<Input> {
    let file = open_file(path)?;
    if !is_compressed(path) {
        return Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, file)));
    }
    Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, input::unpacked(FileReader::from_file(file, path)?)?)))
}

/// Opens a text file in any compression and encoding.
pub(super) fn open_text(path: &Path) -> Result<Input> {
    Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, input::open(FileReader::from_file(open_file(path)?, path)?)?)))
}

fn open_records(path: &Path, args: &AppendArgs, copy: Option<NamedTempFile>) -> Result<(Input, u64)> {
    let FileRecords { items, skipped } =
        file_records::open(&table(path, args)?, weir_sql::inferred_type).map_err(|error| match &error.hint {
            Some(hint) if hint.to_lowercase().contains("set '") => {
                let hint = format!("{hint} This command takes options as --option KEY=VALUE.");
                error.with_hint(hint)
            }
            Some(hint) if hint.starts_with("Declare") => error.with_hint(COPY_HINT),
            _ => error,
        })?;
    let lines = RecordLines { items, lines: Cursor::default(), _copy: copy };
    Ok((Box::new(BufReader::with_capacity(BUFFER_BYTES, lines)), skipped))
}

/// Returns the table through which a query would read the file.
fn table(path: &Path, args: &AppendArgs) -> Result<ConnectorSpec> {
    let absolute = std::path::absolute(path).map_err(|error| unreadable(&path.display().to_string(), &error))?;
    let mut table = ConnectorSpec { kind: KIND, options: Default::default() };
    for option in &args.options {
        let unknown = |key: &str| {
            let similar = nearest(key, KIND.descriptor().options().map(|spec| spec.key));
            let hint = format!("Write KEY=VALUE, as in --option {}=….", similar.unwrap_or("format"));
            Error::invalid(format!("'{option}' is not an option of a file")).with_hint(hint)
        };
        let (key, value) = option.split_once('=').ok_or_else(|| unknown(option))?;
        KIND.descriptor().option(key).ok_or_else(|| unknown(key))?.check(key, value)?;
        table.options.insert(key.to_owned(), value.to_owned());
    }
    table.options.insert("path".to_owned(), absolute.display().to_string());
    if args.skip_malformed {
        table.options.insert("json.ignore-parse-errors".to_owned(), "true".to_owned());
        table.options.insert(ERROR_MODE.to_owned(), "ignore".to_owned());
    }
    if table.text("format").is_none() {
        choose_text_format(path, &mut table, args.skip_malformed);
    }
    Ok(table)
}

/// Sets the format of a text file. It is CSV only if its name or an option says so, because most logs would pass for CSV.
fn choose_text_format(path: &Path, table: &mut ConnectorSpec, may_be_malformed: bool) {
    let mut start = Vec::new();
    let is_readable = open_text(path).is_ok_and(|text| text.take(BUFFER_BYTES as u64).read_to_end(&mut start).is_ok());
    if (!is_readable && start.is_empty()) || start.starts_with(b"Obj\x01") {
        return;
    }
    let lines = start.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let first = lines.clone().next().unwrap_or_default().trim_ascii();
    let is_object = |line: &[u8]| line.starts_with(b"{") && Record::of_object(line.to_vec(), None, 1).is_ok();
    let is_damaged_log = may_be_malformed && lines.clone().any(is_object);
    let has_objects = first.starts_with(b"{\"") || is_object(first) || is_damaged_log;
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let has_csv_name = name.split('.').skip(1).any(|extension| matches!(extension, "csv" | "tsv"));
    let is_csv = table.options.keys().any(|key| key.starts_with("csv.")) || (has_csv_name && !has_objects);
    table.options.insert("format".to_owned(), if is_csv { "csv" } else { "json" }.to_owned());
    if is_damaged_log && first != b"[" {
        // A malformed first line must not be taken for the start of an object or array that spans the other lines.
        table.options.entry(JSON_MULTI_LINE.to_owned()).or_insert_with(|| "false".to_owned());
    }
}

/// The lines of a file's records. Its warnings are printed.
struct RecordLines {
    items: Items,
    lines: Cursor<Vec<u8>>,
    /// The copy of a pipe, which is deleted with the reader.
    _copy: Option<NamedTempFile>,
}

impl Read for RecordLines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.lines.fill_buf()?.is_empty() {
            match self.items.next().transpose().map_err(io::Error::other)? {
                Some(Item::Lines(lines)) => self.lines = Cursor::new(lines),
                Some(Item::Warning(warning)) => output::warn(&[warning]),
                Some(Item::Skipped(error)) => report_skipped(&error),
                None => break,
            }
        }
        self.lines.read(buffer)
    }
}

/// Returns whether the file's extension indicates compression.
pub(super) fn is_compressed(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| {
        ["gz", "gzip", "bz2", "bzip2", "zst", "zstd"].iter().any(|known| extension.eq_ignore_ascii_case(known))
    })
}

/// Opens a user-specified file.
pub(super) fn open_file(path: &Path) -> Result<File> {
    File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Error::not_found(format!("the file {} does not exist", path.display())),
        _ => Error::io(format!("could not open {}", path.display()), &error),
    })
}

pub(super) fn unreadable(name: &str, error: &io::Error) -> Error {
    io_error(format!("could not read {name}"), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_gives_one_object_per_line() {
        let directory = tempfile::tempdir().unwrap();
        let utf16: Vec<u8> = "\u{feff}{\"n\":1.5}\n{\"n\":null}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (name, contents) in [
            ("array.json", &b"[\n  {\"n\":1.5},\n  {\"n\":null}\n]\n"[..]),
            ("returns.json", b"{\"n\":1.5}\r[{\"n\":null}]\r"),
            ("utf16", &utf16),
            ("export.csv", b"\xef\xbb\xbfn\r\n1.5\r\nNA\r\n"),
        ] {
            let file = directory.path().join(name);
            std::fs::write(&file, contents).unwrap();
            let (lines, ..) = open(&AppendArgs { file: Some(file), ..AppendArgs::default() }).unwrap();
            let text = io::read_to_string(lines).unwrap();
            assert_eq!(Vec::from_iter(text.split_whitespace()), [r#"{"n":1.5}"#, r#"{"n":null}"#], "{name}");
        }
    }

    #[test]
    fn a_file_whose_types_cannot_be_inferred_gets_a_hint_for_this_command() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("list.avro");
        let schema = br#"{"type":"record","name":"r","fields":[{"name":"v","type":"r"}]}"#;
        let header = [b"Obj\x01\x02\x16avro.schema", &[2 * schema.len() as u8][..], schema, &[0; 17]];
        std::fs::write(&file, header.concat()).unwrap();
        let error = open(&AppendArgs { file: Some(file), ..AppendArgs::default() }).err().unwrap();
        assert!(error.message.ends_with("the type r is recursive"), "{error}");
        assert_eq!(error.hint.as_deref(), Some(COPY_HINT));
    }

    #[test]
    fn lines_of_json_and_of_logs_are_unchanged_whatever_the_name() {
        let directory = tempfile::tempdir().unwrap();
        for (name, contents, skip_malformed) in [
            ("a.csv", "  { \"a\": 1, \"b\": 2} \n", false),
            ("a.parquet", "{}\n", false),
            ("a.json", "{\"a\":\r1}\n{\"a\":\r2}\n", false),
            ("b.json", "{\r\"a\": 1}\n", true),
            ("a.log", "start, 1\nstop, 2\n", false),
            ("b.csv", "start, 1\n{ \"a\": 1}\n", true),
            ("c.log", "[{}] done\n{\"a\": 1}\n", true),
            ("b.log", "{\n{\"a\": 1}\n", true),
        ] {
            let file = directory.path().join(name);
            std::fs::write(&file, contents).unwrap();
            let (lines, ..) = open(&AppendArgs { file: Some(file), skip_malformed, ..AppendArgs::default() }).unwrap();
            assert_eq!(io::read_to_string(lines).unwrap(), contents, "{name}");
        }
    }
}
