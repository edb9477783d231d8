//! Infers the fields of JSON records, and detects files whose objects are not on lines of their own.

use std::borrow::Cow;

use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::column_type::{ColumnType, DEPTH_MAX, Fields, OnConflict, unsupported};
use super::sample::SampledFile;
use super::scalars;
use crate::object_lines::ObjectLines;

/// The maximum number of fields and arrays in one record, which bounds the memory of its type.
const RECORD_VALUES_MAX: usize = 250_000;
/// The number of values after which the size of the merged schema is checked again.
const CHECK_INTERVAL: usize = 10_000;

/// The merged types of the records seen so far.
pub(super) struct RecordTypes {
    pub(super) fields: Fields,
    /// Whether a file requires [`JSON_MULTI_LINE`].
    pub(super) is_multi_line: bool,
    ignores_errors: bool,
    unchecked_values: usize,
}

impl RecordTypes {
    pub(super) fn new(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self {
            fields: Fields::default(),
            is_multi_line: table.boolean(JSON_MULTI_LINE, false)?,
            ignores_errors: table.boolean("json.ignore-parse-errors", false)?,
            unchecked_values: 0,
        })
    }

    /// Adds the first records of a file, and stops early once `is_enough` accepts the fields.
    pub(super) fn add_file(&mut self, file: &SampledFile, is_enough: impl Fn(&Fields) -> bool) -> Result<()> {
        let mut text = file.read_prefix(file.open_text()?)?.text;
        let first = text.trim_start().lines().next().unwrap_or("{}").trim_end();
        self.is_multi_line |=
            first.starts_with('[') || first == "{" || (!self.ignores_errors && Scanner::new(first).record().is_err());
        if self.is_multi_line {
            text = file.read_prefix(ObjectLines::new(file.open_text()?))?.text;
        }
        let records = (1_u64..).zip(text.lines()).filter(|(_, line)| !line.trim_ascii().is_empty());
        for (number, line) in records.take(file.records_max) {
            let mut scanner = Scanner::new(line);
            match scanner.record() {
                Ok(fields) => self.fields.merge(fields, OnConflict::UseString)?,
                Err(error) if self.ignores_errors && error.code == Code::MalformedRecord => {}
                Err(error) => return Err(Error { message: format!("line {number}: {}", error.message), ..error }),
            }
            self.unchecked_values += scanner.values;
            if self.unchecked_values > CHECK_INTERVAL {
                self.fields.check_size()?;
                self.unchecked_values = 0;
            }
            if is_enough(&self.fields) {
                break;
            }
        }
        Ok(())
    }
}

/// A parser that computes the types of JSON values instead of the values. Like the decoder, it accepts `NaN` and
/// unescaped control characters.
struct Scanner<'t> {
    rest: &'t str,
    /// The number of fields and arrays so far.
    values: usize,
}

impl<'t> Scanner<'t> {
    fn new(record: &'t str) -> Self {
        Self { rest: record, values: 0 }
    }

    /// Parses a whole record, which is an object or an array of objects.
    fn record(&mut self) -> Result<Fields> {
        let is_array = self.consume('[');
        let mut fields = Fields::default();
        let mut add_object = |scanner: &mut Self| {
            if !scanner.consume('{') {
                return Err(scanner.expected("a JSON object"));
            }
            scanner.members(&mut fields, 1)
        };
        if is_array {
            self.list(']', add_object)?;
        } else {
            add_object(self)?;
        }
        if self.rest.trim_ascii().is_empty() { Ok(fields) } else { Err(self.expected("the end of the line")) }
    }

    fn members(&mut self, fields: &mut Fields, depth: usize) -> Result<()> {
        self.list('}', |scanner| {
            let name = scanner.string()?;
            if !scanner.consume(':') {
                return Err(scanner.expected("a colon"));
            }
            scanner.count_value()?;
            fields.add(&name, scanner.value(depth)?, OnConflict::UseString)
        })
    }

    fn value(&mut self, depth: usize) -> Result<ColumnType> {
        self.rest = self.rest.trim_ascii_start();
        if depth >= DEPTH_MAX && self.rest.starts_with(['{', '[']) {
            return self.skip_nested().map(|()| ColumnType::String);
        }
        if self.consume('{') {
            let mut fields = Fields::default();
            self.members(&mut fields, depth + 1)?;
            return Ok(ColumnType::Row(Box::new(fields)));
        }
        if self.consume('[') {
            self.count_value()?;
            let mut element = ColumnType::Unknown;
            self.list(']', |scanner| element.merge(scanner.value(depth + 1)?, OnConflict::UseString))?;
            return Ok(ColumnType::Array(Box::new(element)));
        }
        if self.rest.starts_with('"') {
            return Ok(scalars::of_time(&self.string()?).unwrap_or(ColumnType::String));
        }
        let (word, rest) = self.rest.split_at(self.rest.find([',', '}', ']']).unwrap_or(self.rest.len()));
        let value = match word.trim_ascii_end() {
            "null" => ColumnType::Unknown,
            "true" | "false" => ColumnType::Boolean,
            number => scalars::of_number(number).ok_or_else(|| self.expected("a value"))?,
        };
        self.rest = rest;
        Ok(value)
    }

    fn count_value(&mut self) -> Result<()> {
        self.values += 1;
        if self.values > RECORD_VALUES_MAX {
            return Err(unsupported(format!("the record has more than {RECORD_VALUES_MAX} fields and arrays")));
        }
        Ok(())
    }

    /// Parses comma-separated items through the closing bracket `end`.
    fn list(&mut self, end: char, mut item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        if self.consume(end) {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.consume(',') {
                return if self.consume(end) { Ok(()) } else { Err(self.expected(&format!("a comma or {end}"))) };
            }
        }
    }

    /// Skips an object or array without recursion.
    fn skip_nested(&mut self) -> Result<()> {
        let mut depth = 0_usize;
        while let Some(next) = self.rest.find(['{', '[', '}', ']', '"']) {
            self.rest = &self.rest[next..];
            if self.consume('{') || self.consume('[') {
                depth += 1;
            } else if self.consume('}') || self.consume(']') {
                depth -= 1;
            } else {
                self.string()?;
            }
            if depth == 0 {
                return Ok(());
            }
        }
        Err(self.expected("a closing bracket"))
    }

    fn string(&mut self) -> Result<Cow<'t, str>> {
        let text = self.rest.trim_ascii_start();
        if !text.starts_with('"') {
            return Err(self.expected("a string in double quotes"));
        }
        let mut end = 1;
        loop {
            match text.as_bytes().get(end) {
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
                None => return Err(self.expected("a string with a closing quote")),
            }
        }
        self.rest = &text[end + 1..];
        let raw = &text[1..end];
        let unescaped = if raw.contains('\\') { serde_json::from_str::<String>(&text[..=end]).ok() } else { None };
        Ok(unescaped.map_or(Cow::Borrowed(raw), Cow::Owned))
    }

    fn consume(&mut self, token: char) -> bool {
        let rest = self.rest.trim_ascii_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expected(&self, what: &str) -> Error {
        let rest = self.rest.trim_ascii();
        let found = if rest.is_empty() { "the end of the record" } else { rest };
        Error::new(Code::MalformedRecord, format!("expected {what}, found {found:.40}")).with_hint(
            "Correct the file, set the option 'format', or skip such records with 'json.ignore-parse-errors'.",
        )
    }
}
