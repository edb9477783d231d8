//! Infers the fields of JSON records, and detects files whose objects are not on lines of their own.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::{JSON_DATE_ORDER, JSON_MULTI_LINE};
use weir_formats::DecodeError;
use weir_formats::charset::Charset;
use weir_formats::json_text::Cursor;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::column_type::{ColumnType, DEPTH_MAX, Fields, OnConflict, unsupported};
use super::dates::{self, Candidates};
use super::sample::SampledFile;
use super::{is_overridden, scalars};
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
    /// The top-level fields that have had a number.
    numeric: BTreeSet<String>,
    /// A string such as `"NA"` for each top-level field that has had one.
    null_markers: BTreeMap<String, String>,
}

impl RecordTypes {
    pub(super) fn new(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self {
            fields: Fields::default(),
            is_multi_line: table.boolean(JSON_MULTI_LINE, false)?,
            ignores_errors: table.boolean("json.ignore-parse-errors", false)?,
            unchecked_values: 0,
            numeric: BTreeSet::new(),
            null_markers: BTreeMap::new(),
        })
    }

    /// Returns the fields, and adds the order of their regional dates to `schema`.
    pub(super) fn into_fields(mut self, table: &ConnectorSpec, schema: &mut FileSchema) -> Fields {
        let (names, columns): (Vec<String>, Vec<&mut ColumnType>) = self.fields.regional_dates().into_iter().unzip();
        let candidates: Vec<_> = columns.iter().map(|column| Candidates::of_type(ColumnType::clone(column))).collect();
        let types = dates::choose_types(&candidates, &names, table, JSON_DATE_ORDER, schema);
        for (column, chosen) in columns.into_iter().zip(types) {
            *column = chosen;
        }
        for (name, marker) in &self.null_markers {
            if self.numeric.contains(name) && !is_overridden(table, name) {
                schema.warnings.push(format!(
                    "column {name} is read as STRING because of the value '{marker}', so its numbers are compared as strings; \
                     convert them with TRY_CAST"
                ));
            }
        }
        self.fields
    }

    /// Returns whether a file that begins with `text` requires [`JSON_MULTI_LINE`].
    pub(super) fn needs_multi_line(&self, text: &str) -> bool {
        let first = text.trim_start().lines().next().unwrap_or("{}").trim_end();
        // A line of a log can begin with a bracket too.
        let is_array =
            first.strip_prefix('[').is_some_and(|rest| rest.trim().is_empty() || rest.trim().starts_with(['{', ']']));
        is_array || first == "{" || (!self.ignores_errors && Scanner::new(first).record().is_err())
    }

    /// Adds the first records of a file, and stops early once `is_enough` accepts the fields.
    pub(super) fn add_file(&mut self, file: &SampledFile, is_enough: impl Fn(&Fields) -> bool) -> Result<()> {
        let mut text = file.read_prefix(file.open_text()?, Charset::Utf8)?.text;
        self.is_multi_line |= self.needs_multi_line(&text);
        if self.is_multi_line {
            text = file.read_prefix(ObjectLines::new(file.open_text()?), Charset::Utf8)?.text;
        }
        let records = (1_u64..).zip(text.lines()).filter(|(_, line)| !line.trim_ascii().is_empty());
        self.add_records(records.take(file.records_max), "line", is_enough)
    }

    /// Adds numbered records, and stops early once `is_enough` accepts the fields. `unit` is what the numbers count.
    pub(super) fn add_records<'t>(
        &mut self,
        records: impl Iterator<Item = (u64, &'t str)>,
        unit: &str,
        is_enough: impl Fn(&Fields) -> bool,
    ) -> Result<()> {
        for (number, line) in records {
            let mut scanner = Scanner::new(line);
            match scanner.record() {
                Ok(fields) => {
                    for (name, column) in fields.iter() {
                        let is_number = matches!(column, ColumnType::Integer { .. } | ColumnType::Fraction { .. });
                        if is_number && !self.numeric.contains(name.as_str()) {
                            self.numeric.insert(name.clone());
                        }
                    }
                    self.null_markers.append(&mut scanner.null_markers);
                    self.fields.merge(fields, OnConflict::UseString)?;
                }
                Err(error) if self.ignores_errors && error.code == Code::MalformedRecord => {}
                Err(error) => return Err(Error { message: format!("{unit} {number}: {}", error.message), ..error }),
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

/// Computes the types of JSON values instead of the values.
struct Scanner<'t> {
    cursor: Cursor<'t>,
    /// The number of fields and arrays so far.
    values: usize,
    /// See [`RecordTypes::null_markers`].
    null_markers: BTreeMap<String, String>,
}

impl<'t> Scanner<'t> {
    fn new(record: &'t str) -> Self {
        Self { cursor: Cursor::new(record), values: 0, null_markers: BTreeMap::new() }
    }

    /// Parses a whole record, which is an object or an array of objects.
    fn record(&mut self) -> Result<Fields> {
        let mut fields = Fields::default();
        if self.consume(b'[') {
            while self.cursor.has_element().map_err(malformed)? {
                self.object(&mut fields, 1)?;
            }
        } else {
            self.object(&mut fields, 1)?;
        }
        if self.cursor.peek().is_none() { Ok(fields) } else { Err(self.expected("the end of the line")) }
    }

    fn object(&mut self, fields: &mut Fields, depth: usize) -> Result<()> {
        if !self.consume(b'{') {
            return Err(self.expected("a JSON object"));
        }
        let mut unescaped = String::new();
        while let Some(name) = self.cursor.name(&mut unescaped).map_err(malformed)? {
            self.count_value()?;
            let start = self.cursor;
            fields.add(name, self.value(depth)?, OnConflict::UseString)?;
            let string = self.cursor.since(start).trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            if let Some(marker) = string.filter(|text| depth == 1 && (text.is_empty() || scalars::is_null_marker(text)))
            {
                self.null_markers.insert(name.to_owned(), marker.to_owned());
            }
        }
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<ColumnType> {
        Ok(match self.cursor.peek() {
            Some(b'{' | b'[') if depth >= DEPTH_MAX => {
                self.cursor.pass_value().map_err(malformed)?;
                ColumnType::String
            }
            Some(b'{') => {
                let mut fields = Fields::default();
                self.object(&mut fields, depth + 1)?;
                ColumnType::Row(Box::new(fields))
            }
            Some(b'[') => {
                self.cursor.pass();
                self.count_value()?;
                let mut element = ColumnType::Unknown;
                while self.cursor.has_element().map_err(malformed)? {
                    element.merge(self.value(depth + 1)?, OnConflict::UseString)?;
                }
                ColumnType::Array(Box::new(element))
            }
            Some(b'"') => {
                let mut unescaped = String::new();
                let text = self.cursor.string(&mut unescaped).map_err(malformed)?;
                Candidates::of_value(text, scalars::of_time(text).unwrap_or(ColumnType::String)).into_type()
            }
            Some(_) => match self.cursor.word().map_err(malformed)? {
                "null" => ColumnType::Unknown,
                "true" | "false" => ColumnType::Boolean,
                number => scalars::of_number(number).unwrap_or(ColumnType::String),
            },
            None => return Err(self.expected("a value")),
        })
    }

    fn count_value(&mut self) -> Result<()> {
        self.values += 1;
        if self.values > RECORD_VALUES_MAX {
            return Err(unsupported(format!("the record has more than {RECORD_VALUES_MAX} fields and arrays")));
        }
        Ok(())
    }

    fn consume(&mut self, token: u8) -> bool {
        let is_next = self.cursor.peek() == Some(token);
        if is_next {
            self.cursor.pass();
        }
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        let rest = String::from_utf8_lossy(self.cursor.rest().trim_ascii());
        let found = if rest.is_empty() { "the end of the record" } else { &rest };
        malformed(DecodeError::of(format!("expected {what}, found {found:.40}")))
    }
}

fn malformed(error: DecodeError) -> Error {
    Error::new(Code::MalformedRecord, error.to_string())
        .with_hint("Correct the file, set the option 'format', or skip such records with 'json.ignore-parse-errors'.")
}
