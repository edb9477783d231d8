//! Opens the input of `weir stream append` as lines. A file is read by the code that reads it for a query.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use tempfile::NamedTempFile;
use weir_connector_control::filesystem::input;
use weir_connector_kinds::filesystem::KIND;
use weir_connectors::file_records::{self, Item, Items};
use weir_storage::{FileReader, io_error};
use weir_types::graph::ConnectorSpec;
use weir_types::spelling::nearest;
use weir_types::{Error, Result};

use crate::args::AppendArgs;
use crate::output;

/// The file name that means standard input.
pub(super) const STANDARD_INPUT: &str = "-";
const BUFFER_BYTES: usize = 1 << 16;

pub(super) type Input = Box<dyn BufRead + Send>;

/// Opens a file or standard input, and returns its lines and a display name.
///
/// # Errors
/// `NOT_FOUND` or `IO` if it cannot be read; `INVALID_ARGUMENT` for a wrong option; any error of schema inference.
pub(super) fn open(args: &AppendArgs) -> Result<(Input, String)> {
    let path = args.file.as_deref().filter(|path| *path != Path::new(STANDARD_INPUT));
    let name = path.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    let failed = |error| unreadable(&name, &error);
    let mut pipe: Input = match path {
        Some(path) if path.is_file() && args.raw => return Ok((open_raw(path)?, name)),
        Some(path) if path.is_file() => return Ok((open_records(path, args, None)?, name)),
        Some(path) => Box::new(BufReader::with_capacity(BUFFER_BYTES, open_file(path)?)),
        None => Box::new(BufReader::with_capacity(BUFFER_BYTES, io::stdin())),
    };
    if args.raw || (args.options.is_empty() && !needs_whole_input(pipe.fill_buf().map_err(failed)?, args)) {
        return Ok((pipe, name));
    }
    let mut copy = NamedTempFile::new().map_err(failed)?;
    io::copy(&mut pipe, &mut copy).map_err(failed)?;
    let path = copy.path().to_owned();
    Ok((open_records(&path, args, Some(copy))?, name))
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

fn open_records(path: &Path, args: &AppendArgs, copy: Option<NamedTempFile>) -> Result<Input> {
    let items =
        file_records::open(&table(path, args)?, weir_sql::inferred_type).map_err(|error| match &error.hint {
            Some(hint) if hint.to_lowercase().contains("set '") => {
                let hint = format!("{hint} This command takes options as --option KEY=VALUE.");
                error.with_hint(hint)
            }
            _ => error,
        })?;
    Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, RecordLines { items, lines: Cursor::default(), _copy: copy })))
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
        table
            .options
            .extend(["json", "csv"].map(|format| (format!("{format}.ignore-parse-errors"), "true".to_owned())));
    }
    // A log whose first line is not JSON would be taken for CSV with a single column.
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_csv = name.split('.').skip(1).any(|extension| matches!(extension, "csv" | "tsv"));
    if table.text("format").is_none() && !is_csv && is_probably_log(path, args.skip_malformed) {
        table.options.insert("format".to_owned(), "json".to_owned());
    }
    Ok(table)
}

/// Returns whether a file is text that has a JSON object among its first lines, or whose first line has no CSV delimiter.
fn is_probably_log(path: &Path, may_be_malformed: bool) -> bool {
    let mut start = Vec::new();
    if open_text(path).is_ok_and(|text| text.take(BUFFER_BYTES as u64).read_to_end(&mut start).is_err())
        || start.is_empty()
        || start.starts_with(b"Obj\x01")
    {
        return false;
    }
    let mut lines = start.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let has_delimiter = lines.clone().next().is_some_and(|first| first.iter().any(|byte| b",;|\t".contains(byte)));
    lines.any(|line| line.starts_with(b"{\"")) || (may_be_malformed && !has_delimiter)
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
            let (lines, _) = open(&AppendArgs { file: Some(file), ..AppendArgs::default() }).unwrap();
            let text = io::read_to_string(lines).unwrap();
            assert_eq!(Vec::from_iter(text.split_whitespace()), [r#"{"n":1.5}"#, r#"{"n":null}"#], "{name}");
        }
    }
}
