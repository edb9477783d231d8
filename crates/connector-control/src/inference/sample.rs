//! Chooses the files from which a schema is inferred, and reads their beginnings.

use std::io::{self, BufReader, Read};
use std::time::Instant;

use weir_connector_kinds::filesystem::{location, path};
use weir_formats::charset::Charset;
use weir_storage::FileReader;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::filesystem::input;
use crate::filesystem::listing::TableFiles;

/// The maximum number of files that are opened.
pub(super) const FILES_MAX: usize = 32;
/// The number of names after which a listing may stop.
const NAMES_MAX: u64 = 100_000;
/// The size of the sample of text files, which the files share equally.
pub(super) const TEXT_BYTES: u64 = 4 << 20;
pub(super) const TEXT_RECORDS: usize = 20_480;
/// The maximum number of bytes that are read beyond a file's share to complete its last line.
const LINE_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of zero bytes that are skipped at the beginning of a file.
const HOLE_BYTES_MAX: u64 = 64 << 20;
/// The number of leading bytes from which the format is detected.
const SIGNATURE_BYTES: u64 = 256;

/// The non-empty files of a table.
pub(super) struct Sample {
    files: TableFiles,
    /// The sorted paths of all files, relative to the table's root. There is at least one.
    pub(super) all_names: Vec<String>,
    deadline: Instant,
}

/// One file of the sample.
pub(super) struct SampledFile {
    pub(super) reader: FileReader,
    /// The number of records to examine.
    pub(super) records_max: usize,
    bytes_max: u64,
}

/// The first lines of a text file.
pub(super) struct TextPrefix {
    pub(super) text: String,
    pub(super) is_whole_file: bool,
    /// Whether all bytes were valid in the character set. The others have been replaced.
    pub(super) is_valid: bool,
}

impl Sample {
    pub(super) fn of(table: &ConnectorSpec, deadline: Instant) -> Result<Self> {
        let files = TableFiles::of(table)?;
        let mut all_names: Vec<String> =
            files.list(NAMES_MAX)?.into_iter().filter(|file| file.bytes > 0).map(|file| file.name).collect();
        all_names.sort_unstable();
        if all_names.is_empty() { Err(no_data(table)) } else { Ok(Self { files, all_names, deadline }) }
    }

    /// Returns the directories of the form `name=value` that precede the first wildcard of the table's path,
    /// each with a trailing slash.
    pub(super) fn partitions_above_pattern(&self, table: &ConnectorSpec) -> Result<String> {
        if self.files.root == location(path(table)?)? {
            return Ok(String::new());
        }
        let root = self.files.root.to_string();
        let partitions = root.trim_end_matches('/').rsplit('/').filter(|name| name.contains('='));
        Ok(partitions.fold(String::new(), |below, name| format!("{name}/{below}")))
    }

    /// Visits up to [`FILES_MAX`] evenly spaced files, including the first and the last. Errors name their file.
    pub(super) fn each_file(&self, mut visit: impl FnMut(&SampledFile) -> Result<()>) -> Result<()> {
        let count = self.all_names.len().min(FILES_MAX);
        for index in 0..count {
            if Instant::now() >= self.deadline {
                return Err(Error::new(Code::Timeout, "the files could not be sampled in time"));
            }
            let name = &self.all_names[index * (self.all_names.len() - 1) / (count - 1).max(1)];
            let reader = self.files.open(name)?;
            let file = SampledFile { reader, records_max: TEXT_RECORDS / count, bytes_max: TEXT_BYTES / count as u64 };
            visit(&file).map_err(|error| Error {
                message: format!("could not infer the schema of {}: {}", file.reader.location(), error.message),
                ..error
            })?;
        }
        Ok(())
    }

    fn first_name(&self) -> &str {
        self.all_names.first().map_or("", String::as_str)
    }

    /// Returns the format that the extension of the first file indicates.
    pub(super) fn format_of_extension(&self) -> Option<&'static str> {
        let lower = self.first_name().to_ascii_lowercase();
        match lower.rsplit('.').find(|extension| !matches!(*extension, "gz" | "bz2" | "zst"))? {
            "parquet" => Some("parquet"),
            "avro" => Some("avro"),
            "csv" | "tsv" => Some("csv"),
            "json" | "jsonl" | "ndjson" => Some("json"),
            _ => None,
        }
    }

    /// Returns the format that the extension of the first file indicates, or else its first bytes.
    pub(super) fn detect_format(&self) -> Result<&'static str> {
        if let Some(format) = self.format_of_extension() {
            return Ok(format);
        }
        let reader = self.files.open(self.first_name())?;
        if reader.read_range(0..4)?.starts_with(b"PAR1") {
            return Ok("parquet");
        }
        let mut signature = Vec::new();
        input::open_skipping(reader, HOLE_BYTES_MAX)?
            .take(SIGNATURE_BYTES)
            .read_to_end(&mut signature)
            .map_err(unreadable)?;
        Ok(match signature.trim_ascii_start() {
            [b'O', b'b', b'j', 1, ..] => "avro",
            [b'{' | b'[', ..] => "json",
            _ => "csv",
        })
    }
}

impl SampledFile {
    /// Opens the file as decompressed UTF-8 text.
    pub(super) fn open_text(&self) -> Result<input::Input> {
        input::open_skipping(self.reader.clone(), HOLE_BYTES_MAX)
    }

    /// Reads the file's share of the sample from `input`, up to the end of a line.
    pub(super) fn read_prefix(&self, mut input: impl Read, charset: Charset) -> Result<TextPrefix> {
        let mut bytes = Vec::new();
        input.by_ref().take(self.bytes_max).read_to_end(&mut bytes).map_err(unreadable)?;
        let is_whole_file = (bytes.len() as u64) < self.bytes_max;
        for byte in BufReader::new(input.take(LINE_BYTES_MAX)).bytes() {
            match byte.map_err(unreadable)? {
                b'\n' | b'\r' => break,
                byte => bytes.push(byte),
            }
        }
        let text = charset.decode(&bytes);
        let is_valid = text.is_some();
        Ok(TextPrefix {
            text: text.unwrap_or_else(|| String::from_utf8_lossy(&bytes)).into_owned(),
            is_whole_file,
            is_valid,
        })
    }
}

pub(super) fn unreadable(error: io::Error) -> Error {
    weir_storage::io_error("the file cannot be read", &error)
}

pub(super) fn no_data(table: &ConnectorSpec) -> Error {
    Error::not_found(format!("{} has no data from which to infer columns", table.text("path").unwrap_or_default()))
        .with_hint("Check the path, or declare a table with its columns.")
}
