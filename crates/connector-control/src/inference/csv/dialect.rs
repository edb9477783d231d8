//! Detects the special characters of a CSV file, and splits its sample into records.

use std::collections::BTreeMap;
use std::io::Read;

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::CSV_SKIP_LINES;
use weir_formats::DecodeError;
use weir_formats::charset::Charset;
use weir_formats::csv_fields::Marks;
use weir_formats::lines::{Framing, RecordReader, State};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::title;
use crate::inference::column_type::{FIELDS_MAX, too_many_fields};
use crate::inference::sample::TextPrefix;

pub(super) const DELIMITER: &str = "csv.field-delimiter";
const ESCAPE: &str = "csv.escape-character";
const NO_QUOTES: &str = "csv.disable-quote-character";
const COMMENTS: &str = "csv.allow-comments";
const TRIM_SPACES: &str = "csv.trim-spaces";
const IGNORE_EMPTY_ROWS: &str = "csv.ignore-empty-rows";

/// The delimiters that are tried. Of two that fit equally well, the earlier one is less likely to be part of a value.
const DELIMITERS: [u8; 4] = *b"\t;|,";
/// The number of records on which a dialect is tried.
const TRIAL_RECORDS: usize = 200;
/// The maximum length of a field that is kept. It exceeds that of any name, number or timestamp.
const FIELD_BYTES_MAX: usize = 1100;

/// The options that divide a file into records and fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    marks: Marks,
    skips_empty_rows: bool,
    title_lines: u64,
}

/// How well a dialect fits a file. A greater value is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Whether the first record or most records have several fields.
    has_delimiters: bool,
    /// Whether all records are valid and have as many fields as the first.
    is_consistent: bool,
    /// The most frequent number of fields.
    width: usize,
}

/// The unquoted fields of a record, and the line on which it begins.
pub(super) struct Record {
    pub(super) line: u64,
    pub(super) fields: Vec<String>,
    /// Whether a field contains a quote without beginning with one.
    has_stray_quote: bool,
}

impl Record {
    /// Returns whether the record has `width` fields, apart from a trailing delimiter.
    pub(super) fn has_width(&self, width: usize) -> bool {
        self.fields.len() == width || (self.fields.len() == width + 1 && self.fields[width].is_empty())
    }

    /// Returns the fields if there are `width` of them. `is_exception` tells whether several records have had that width.
    pub(super) fn into_fields(self, width: usize, is_exception: bool) -> Result<Vec<String>> {
        if self.has_width(width) {
            return Ok(self.fields);
        }
        let message = format!(
            "the number of fields is {} in line {}, but {width} in the first record",
            self.fields.len(),
            self.line
        );
        // Below a title, every record has the wrong width, so none would be tolerated.
        let hint = match is_exception && width > 1 {
            true => "Correct the record, or tolerate such records with 'csv.ignore-parse-errors'.".to_owned(),
            false => format!("Correct the file, or set '{DELIMITER}' to the character between its fields."),
        };
        Err(Error::new(Code::MalformedRecord, message).with_hint(hint))
    }

    fn is_empty_row(&self) -> bool {
        self.fields.iter().all(|field| field.trim().is_empty())
    }
}

impl Dialect {
    /// Returns the dialect that fits the first of `file_count` files best, and adds its options to `schema`.
    pub(super) fn detect(
        prefix: &TextPrefix,
        file_count: usize,
        table: &ConnectorSpec,
        schema: &mut FileSchema,
    ) -> Result<Self> {
        if prefix.text.contains('\0') {
            return Err(Error::new(Code::MalformedRecord, "the file is not text").with_hint("Set the option 'format'."));
        }
        let mut given = Self::of_options(table)?;
        let separator = title::declared_separator(prefix);
        if separator.is_some() && table.text(CSV_SKIP_LINES).is_none() {
            given.title_lines = 1;
            schema.options.insert(CSV_SKIP_LINES.to_owned(), "1".to_owned());
        }
        if let Some(separator) = separator.filter(|_| table.text(DELIMITER).is_none()) {
            given.marks.delimiter = separator;
        }
        let delimiters = if table.text(DELIMITER).is_some() || separator.is_some() {
            &[given.marks.delimiter][..]
        } else {
            &DELIMITERS[..]
        };
        let candidates: Vec<(Score, Self)> = delimiters
            .iter()
            .map(|&delimiter| given.with_marks(Marks { delimiter, ..given.marks }).refine(prefix, table))
            .collect();
        let best = candidates.iter().rev().filter(|(score, _)| score.has_delimiters).max_by_key(|(score, _)| *score);
        let mut dialect = best.map_or(given, |(_, dialect)| *dialect);
        if may_guess_quotes(table)
            && let Some(are_literal) = dialect.has_literal_quotes(prefix)
        {
            dialect.marks.quote = (!are_literal).then_some(b'"');
            schema.options.insert(NO_QUOTES.to_owned(), are_literal.to_string());
        }
        let marks = dialect.marks;
        let delimiter = char::from(marks.delimiter).escape_default().to_string();
        if candidates.iter().filter(|(score, _)| score.has_delimiters && score.is_consistent).count() > 1 {
            schema.warnings.push(format!(
                "several delimiters fit the file, and '{delimiter}' is used; set '{DELIMITER}' to decide"
            ));
        }
        schema.warnings.extend(dialect.padded_title_warning(prefix).filter(|_| table.text(CSV_SKIP_LINES).is_none()));
        let mut body = dialect.lines(prefix).skip_while(|line| line.starts_with('#') || line.trim().is_empty());
        let has_unseen_lines = !prefix.is_whole_file || file_count > 1;
        if marks.has_comments
            && !given.marks.has_comments
            && (has_unseen_lines
                || body.any(|line| line.starts_with('#') && line.contains(char::from(marks.delimiter))))
        {
            schema.warnings.push(format!(
                "lines that begin with # are skipped as comments, but some may be data; set '{COMMENTS}' to decide"
            ));
        }
        let options = [
            (marks.delimiter != b',', DELIMITER, delimiter.as_str()),
            (marks.escape.is_some(), ESCAPE, "\\"),
            (marks.quote.is_none(), NO_QUOTES, "true"),
            (marks.has_comments, COMMENTS, "true"),
            (marks.trims_spaces, TRIM_SPACES, "true"),
            (dialect.skips_empty_rows, IGNORE_EMPTY_ROWS, "true"),
        ];
        for (_, key, value) in options.into_iter().filter(|(applies, ..)| *applies) {
            schema.options.insert(key.to_owned(), value.to_owned());
        }
        Ok(dialect)
    }

    fn of_options(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self {
            marks: Marks::of(table)?,
            skips_empty_rows: table.boolean(IGNORE_EMPTY_ROWS, false)?,
            title_lines: table.integer(CSV_SKIP_LINES, 0)?,
        })
    }

    /// Returns the lines of a sample that follow its title.
    pub(super) fn lines(self, prefix: &TextPrefix) -> impl Iterator<Item = &str> {
        prefix.text.lines().skip(usize::try_from(self.title_lines).unwrap_or(usize::MAX))
    }

    /// Returns a warning if the first record has text in its first field only, as a title has that a spreadsheet has padded.
    fn padded_title_warning(self, prefix: &TextPrefix) -> Option<String> {
        let first = self.records(prefix).next()?.ok()?;
        let (text, padding) = first.fields.split_first()?;
        if !text.contains(char::is_alphabetic) || padding.iter().any(|field| !field.trim().is_empty()) {
            return None;
        }
        let lines = title::lines_before_header(self.records(prefix), first.fields.len())?;
        Some(format!(
            "the lines before line {} may be a title; set '{CSV_SKIP_LINES}' to '{lines}' to skip them, or to '{}' to read them",
            lines + 1,
            self.title_lines
        ))
    }

    /// Gives the error of a file the hint for its cause, if that is another delimiter or a title.
    pub(super) fn explain(self, error: Error, prefix: &TextPrefix, table: &ConnectorSpec) -> Error {
        if error.code != Code::MalformedRecord {
            return error;
        }
        let own = self.score(prefix);
        let fits_better = |delimiter: &u8| {
            let score = self.with_marks(Marks { delimiter: *delimiter, ..self.marks }).score(prefix);
            score.is_consistent && score.width > own.width
        };
        if let Some(other) = DELIMITERS.into_iter().find(fits_better) {
            let [used, other] = [self.marks.delimiter, other].map(|delimiter| char::from(delimiter).escape_default());
            let origin = if table.text(DELIMITER).is_some() { "table" } else { "first file" };
            return error.with_hint(format!(
                "This file has the delimiter '{other}', but the {origin} has '{used}'. Select the files of this kind with a \
                 pattern, and read them with '{DELIMITER}' = '{other}'."
            ));
        }
        let is_first_narrower =
            self.records(prefix).next().is_some_and(|first| first.is_ok_and(|first| first.fields.len() < own.width));
        match title::lines_before_header(self.records(prefix), own.width).filter(|_| is_first_narrower) {
            Some(lines) => error.with_hint(format!(
                "If the lines before line {} are a title, set '{CSV_SKIP_LINES}' = '{lines}'.",
                lines + 1
            )),
            None => error,
        }
    }

    fn with_marks(self, marks: Marks) -> Self {
        Self { marks, ..self }
    }

    /// Returns whether the quotes in a tab-separated sample are ordinary characters, or `None` if it has no evidence.
    fn has_literal_quotes(self, prefix: &TextPrefix) -> Option<bool> {
        if self.marks.delimiter != b'\t' || self.marks.escape.is_some() || !prefix.text.contains('"') {
            return None;
        }
        // Returns the number of records if all are valid and equally wide, and whether an unquoted field has a quote.
        let survey = |quote| {
            let mut width = None;
            let mut records = self.with_marks(Marks { quote, ..self.marks }).records(prefix);
            records.try_fold((0_usize, false), |(count, has_stray_quote), record| {
                let record =
                    record.ok().filter(|record| record.has_width(*width.get_or_insert(record.fields.len())))?;
                Some((count + 1, has_stray_quote || record.has_stray_quote))
            })
        };
        match (survey(Some(b'"')), survey(None)) {
            // A writer that quotes fields would also have quoted the one with the stray quote.
            (Some((quoted, has_stray_quote)), Some((unquoted, _))) => Some(has_stray_quote || quoted != unquoted),
            (None, None) => None,
            (_, unquoted) => Some(unquoted.is_some()),
        }
    }

    /// Enables the options that the file needs with this delimiter, unless the table sets them.
    fn refine(mut self, prefix: &TextPrefix, table: &ConnectorSpec) -> (Score, Self) {
        let is_open = |option| table.text(option).is_none();
        if let Some(Ok(first)) = self.records(prefix).next()
            && first.fields.len() > 1
        {
            self.skips_empty_rows |= is_open(IGNORE_EMPTY_ROWS) && first.is_empty_row();
            self.marks.trims_spaces |=
                is_open(TRIM_SPACES) && first.fields[1..].iter().all(|field| field.starts_with(' '));
        }
        let variants = [
            (true, self),
            (
                is_open(COMMENTS) && self.lines(prefix).next().is_some_and(|line| line.starts_with('#')),
                self.with_marks(Marks { has_comments: true, ..self.marks }),
            ),
            (
                is_open(ESCAPE) && prefix.text.contains("\\\""),
                self.with_marks(Marks { escape: Some(b'\\'), ..self.marks }),
            ),
            (
                may_guess_quotes(table) && self.marks.delimiter == b'\t',
                self.with_marks(Marks { quote: None, ..self.marks }),
            ),
        ];
        let mut scored =
            variants.into_iter().filter(|(applies, _)| *applies).map(|(_, variant)| (variant.score(prefix), variant));
        scored.find(|(score, _)| score.is_consistent).unwrap_or_else(|| (self.score(prefix), self))
    }

    fn score(self, prefix: &TextPrefix) -> Score {
        let mut first_width = None;
        let mut is_consistent = true;
        let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
        for record in self.records(prefix).take(TRIAL_RECORDS) {
            let Ok(record) = record else {
                is_consistent = false;
                continue;
            };
            is_consistent &= record.has_width(*first_width.get_or_insert(record.fields.len()));
            *counts.entry(record.fields.len()).or_default() += 1;
        }
        let width = counts.into_iter().max_by_key(|(_, count)| *count).map_or(0, |(width, _)| width);
        Score { has_delimiters: width > 1 || first_width > Some(1), is_consistent, width }
    }

    /// Returns the records of a sample, without blank lines and comments.
    pub(super) fn records(self, prefix: &TextPrefix) -> impl Iterator<Item = Result<Record>> {
        self.records_of(prefix.text.as_bytes(), Charset::Utf8, prefix.is_whole_file)
    }

    /// Like [`Self::records`], for text of any length.
    pub(super) fn records_of(
        self,
        text: impl Read,
        charset: Charset,
        is_whole_file: bool,
    ) -> impl Iterator<Item = Result<Record>> {
        let marks = self.marks;
        let mut reader =
            Some(RecordReader::new(text, Framing::Csv { marks, has_empty: false }, 0).after_title(self.title_lines));
        let records = std::iter::from_fn(move || {
            let chunk = match reader.as_mut()?.next_chunk(1).transpose()? {
                Ok(chunk) => chunk,
                Err(error) => {
                    reader = None;
                    return Some(Err(error));
                }
            };
            let bytes = chunk.records().next()?;
            let text = charset.decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes));
            let record = self.split(text.strip_prefix('\u{feff}').unwrap_or(&text), chunk.line(0));
            // The sample may end within a quoted field.
            let is_cut_off = record.is_err()
                && !is_whole_file
                && text.bytes().fold(State::LineStart, |state, byte| state.after(byte, marks)) == State::Quoted;
            (!is_cut_off).then_some(record)
        });
        let is_skipped =
            move |record: &Record| record.is_empty_row() && (record.fields.len() == 1 || self.skips_empty_rows);
        records.filter(move |record| !record.as_ref().is_ok_and(is_skipped))
    }

    fn split(self, text: &str, line: u64) -> Result<Record> {
        let mut record = Record { line, fields: Vec::new(), has_stray_quote: false };
        let split = self.marks.fields(text, &mut String::new(), |written, value| {
            record.has_stray_quote |= written.find('"').is_some_and(|position| position > 0);
            record.fields.push(value[..value.floor_char_boundary(FIELD_BYTES_MAX)].to_owned());
            if record.fields.len() > FIELDS_MAX + 1 { Err(DecodeError::default()) } else { Ok(()) }
        });
        match split {
            Ok(()) => Ok(record),
            Err(_) if record.fields.len() > FIELDS_MAX + 1 => Err(too_many_fields()),
            Err(error) => Err(Error::new(Code::MalformedRecord, format!("line {line}: {error}"))
                .with_hint(format!("If quotes are ordinary characters in this file, set '{NO_QUOTES}' = 'true'."))),
        }
    }
}

fn may_guess_quotes(table: &ConnectorSpec) -> bool {
    table.text(NO_QUOTES).is_none() && table.text("csv.quote-character").is_none()
}
