//! Detects the special characters of a CSV file, and splits its sample into records.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::csv_character;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::inference::column_type::{FIELDS_MAX, too_many_fields};
use crate::inference::sample::TextPrefix;

const DELIMITER: &str = "csv.field-delimiter";
const ESCAPE: &str = "csv.escape-character";
const NO_QUOTES: &str = "csv.disable-quote-character";
const COMMENTS: &str = "csv.allow-comments";
const TRIM_SPACES: &str = "csv.trim-spaces";
const IGNORE_EMPTY_ROWS: &str = "csv.ignore-empty-rows";

/// The delimiters that are tried. Of two that fit equally well, the earlier one is less likely to be part of a value.
const DELIMITERS: [char; 4] = ['\t', ';', '|', ','];
/// The number of records on which a dialect is tried.
const TRIAL_RECORDS: usize = 200;
/// The maximum length of a field that is kept. It exceeds that of any name, number or timestamp.
const FIELD_BYTES_MAX: usize = 1100;

/// The options that divide a file into records and fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    delimiter: char,
    quote: Option<char>,
    escape: Option<char>,
    has_comments: bool,
    trims_spaces: bool,
    skips_empty_rows: bool,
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
    line: u64,
    pub(super) fields: Vec<String>,
}

impl Record {
    /// Returns whether the record has `width` fields, apart from a trailing delimiter.
    fn has_width(&self, width: usize) -> bool {
        self.fields.len() == width || (self.fields.len() == width + 1 && self.fields[width].is_empty())
    }

    /// Returns the fields if there are `width` of them.
    pub(super) fn into_fields(self, width: usize) -> Result<Vec<String>> {
        if self.has_width(width) {
            return Ok(self.fields);
        }
        let message = format!(
            "the number of fields is {} in line {}, but {width} in the first record",
            self.fields.len(),
            self.line
        );
        Err(Error::new(Code::MalformedRecord, message).with_hint(format!(
            "Remove any title above the header, set '{DELIMITER}', or tolerate such records with 'csv.ignore-parse-errors'."
        )))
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
        let given = Self::of_options(table)?;
        let delimiters = if table.text(DELIMITER).is_some() { &[given.delimiter][..] } else { &DELIMITERS[..] };
        let candidates: Vec<(Score, Self)> =
            delimiters.iter().map(|&delimiter| Self { delimiter, ..given }.refine(prefix, table)).collect();
        let best = candidates.iter().rev().filter(|(score, _)| score.has_delimiters).max_by_key(|(score, _)| *score);
        let dialect = best.map_or(given, |(_, dialect)| *dialect);
        let delimiter = dialect.delimiter.escape_default().to_string();
        if candidates.iter().filter(|(score, _)| score.has_delimiters && score.is_consistent).count() > 1 {
            schema.warnings.push(format!(
                "several delimiters fit the file, and '{delimiter}' is used; set '{DELIMITER}' to decide"
            ));
        }
        let mut body = prefix.text.lines().skip_while(|line| line.starts_with('#') || line.trim().is_empty());
        let has_unseen_lines = !prefix.is_whole_file || file_count > 1;
        if dialect.has_comments
            && !given.has_comments
            && (has_unseen_lines || body.any(|line| line.starts_with('#') && line.contains(dialect.delimiter)))
        {
            schema.warnings.push(format!(
                "lines that begin with # are skipped as comments, but some may be data; set '{COMMENTS}' to decide"
            ));
        }
        let options = [
            (dialect.delimiter != ',', DELIMITER, delimiter.as_str()),
            (dialect.escape.is_some(), ESCAPE, "\\"),
            (dialect.quote.is_none(), NO_QUOTES, "true"),
            (dialect.has_comments, COMMENTS, "true"),
            (dialect.trims_spaces, TRIM_SPACES, "true"),
            (dialect.skips_empty_rows, IGNORE_EMPTY_ROWS, "true"),
        ];
        for (_, key, value) in options.into_iter().filter(|(applies, ..)| *applies) {
            schema.options.insert(key.to_owned(), value.to_owned());
        }
        Ok(dialect)
    }

    fn of_options(table: &ConnectorSpec) -> Result<Self> {
        let character = |option| csv_character(table, option).map(|byte| byte.map(char::from));
        let quote =
            if table.boolean(NO_QUOTES, false)? { None } else { character("csv.quote-character")?.or(Some('"')) };
        Ok(Self {
            delimiter: character(DELIMITER)?.unwrap_or(','),
            quote,
            escape: character(ESCAPE)?.filter(|escape| Some(*escape) != quote),
            has_comments: table.boolean(COMMENTS, false)?,
            trims_spaces: table.boolean(TRIM_SPACES, false)?,
            skips_empty_rows: table.boolean(IGNORE_EMPTY_ROWS, false)?,
        })
    }

    /// Enables the options that the file needs with this delimiter, unless the table sets them.
    fn refine(mut self, prefix: &TextPrefix, table: &ConnectorSpec) -> (Score, Self) {
        let is_open = |option| table.text(option).is_none();
        if let Some(Ok(first)) = self.records(prefix).next()
            && first.fields.len() > 1
        {
            self.skips_empty_rows |= is_open(IGNORE_EMPTY_ROWS) && first.is_empty_row();
            self.trims_spaces |= is_open(TRIM_SPACES) && first.fields[1..].iter().all(|field| field.starts_with(' '));
        }
        let variants = [
            (true, self),
            (is_open(COMMENTS) && prefix.text.starts_with('#'), Self { has_comments: true, ..self }),
            (is_open(ESCAPE) && prefix.text.contains("\\\""), Self { escape: Some('\\'), ..self }),
            (is_open(NO_QUOTES) && self.delimiter == '\t', Self { quote: None, ..self }),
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
        let mut parser = Parser { dialect: self, rest: prefix.text.chars().peekable(), line: 1 };
        std::iter::from_fn(move || {
            loop {
                if *parser.rest.peek()? == '#' && self.has_comments {
                    parser.skip_line();
                    continue;
                }
                match parser.record() {
                    Ok(record) if record.is_empty_row() && (record.fields.len() == 1 || self.skips_empty_rows) => {}
                    // The sample may end within a quoted field.
                    Err(error)
                        if error.code == Code::MalformedRecord
                            && !prefix.is_whole_file
                            && parser.rest.peek().is_none() =>
                    {
                        return None;
                    }
                    record => return Some(record),
                }
            }
        })
    }
}

struct Parser<'t> {
    dialect: Dialect,
    rest: Peekable<Chars<'t>>,
    line: u64,
}

impl Parser<'_> {
    /// Parses a record, and consumes its last line even if it is invalid.
    fn record(&mut self) -> Result<Record> {
        let line = self.line;
        let fields = self.fields();
        self.skip_line();
        Ok(Record { line, fields: fields? })
    }

    fn fields(&mut self) -> Result<Vec<String>> {
        let mut fields = vec![self.field()?];
        while self.rest.next_if_eq(&self.dialect.delimiter).is_some() {
            if fields.len() > FIELDS_MAX {
                return Err(too_many_fields());
            }
            fields.push(self.field()?);
        }
        Ok(fields)
    }

    fn field(&mut self) -> Result<String> {
        let Dialect { delimiter, quote, escape, trims_spaces, .. } = self.dialect;
        let ends_field = |character: &char| *character == delimiter || matches!(character, '\n' | '\r');
        let line = self.line;
        if trims_spaces {
            self.skip_spaces();
        }
        let is_quoted = self.rest.next_if(|character| Some(*character) == quote).is_some();
        let mut field = String::new();
        while let Some(mut character) = self.rest.next_if(|character| is_quoted || !ends_field(character)) {
            if Some(character) == escape {
                character = self.rest.next().unwrap_or(character);
            } else if is_quoted && Some(character) == quote && self.rest.next_if_eq(&character).is_none() {
                self.skip_spaces();
                let is_at_end = self.rest.peek().is_none_or(ends_field);
                return if is_at_end { Ok(field) } else { Err(misquoted(line, "text follows a closing quote")) };
            }
            self.line += u64::from(character == '\n');
            if field.len() < FIELD_BYTES_MAX {
                field.push(character);
            }
        }
        if is_quoted { Err(misquoted(line, "a closing quote is missing")) } else { Ok(field) }
    }

    fn skip_spaces(&mut self) {
        while self
            .rest
            .next_if(|character| matches!(character, ' ' | '\t') && *character != self.dialect.delimiter)
            .is_some()
        {}
    }

    fn skip_line(&mut self) {
        if self.rest.find(|character| matches!(character, '\n' | '\r')) == Some('\r') {
            self.rest.next_if_eq(&'\n');
        }
        self.line += 1;
    }
}

fn misquoted(line: u64, problem: &str) -> Error {
    Error::new(Code::MalformedRecord, format!("line {line}: {problem}"))
        .with_hint(format!("If quotes are ordinary characters in this file, set '{NO_QUOTES}' = 'true'."))
}
