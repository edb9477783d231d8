//! Infers the dialect, the header and the column types of CSV files. The first file with records decides the dialect
//! and the first names, to which the headers of other files can add. Options that the table sets are never overridden.

mod dialect;
mod notation;
mod title;

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_kinds::file_schema::{FileSchema, csv_column_names};
use weir_connector_kinds::formats::{CSV_CHARSET, CSV_DATE_ORDER, CSV_NULL_MARKERS};
use weir_formats::charset::Charset;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::dialect::{Dialect, Record};
use self::notation::{Notation, NullMarkers};
use super::column_type::{ColumnType, FIELDS_MAX, Fields, OnConflict, too_many_fields};
use super::dates::{self, Candidates};
use super::sample::{Sample, TextPrefix};
use super::{Extent, is_overridden};

const HAS_HEADER: &str = "csv.ignore-first-line";
const IGNORE_ERRORS: &str = "csv.ignore-parse-errors";
const NULL_LITERAL: &str = "csv.null-literal";

/// Returns the columns, and adds the detected options and warnings to `schema`.
pub(super) fn fields(
    sample: &Sample,
    extent: Extent,
    table: &ConnectorSpec,
    schema: &mut FileSchema,
) -> Result<Fields> {
    let mut dialect = None;
    let mut columns = ColumnTypes::new(table);
    sample.each_file(|file| {
        let unicode = crate::filesystem::input::without_contradicted_charset(table, &file.reader)?;
        let charset = Charset::of(unicode.as_ref().unwrap_or(table), CSV_CHARSET)?;
        let prefix = file.read_prefix(file.open_text()?, charset)?;
        if prefix.text.trim().is_empty() {
            return Ok(());
        }
        let dialect = match dialect {
            Some(dialect) => title::check_separator_line(&prefix, schema).map(|()| dialect)?,
            None => *dialect.insert(Dialect::detect(&prefix, sample.all_names.len(), table, schema)?),
        };
        let header = dialect.lines(&prefix).next().unwrap_or_default();
        // The job reports an invalid record with its line, but it would accept the garbled name of a column.
        if !prefix.is_valid && header.contains(char::REPLACEMENT_CHARACTER) && !table.boolean(IGNORE_ERRORS, false)? {
            return Err(Error::new(Code::MalformedRecord, "the first line is not valid UTF-8")
                .with_hint(format!("If the file comes from Windows or Excel, set '{CSV_CHARSET}' = 'windows-1252'.")));
        }
        let location = file.reader.location().to_string();
        let added = match extent {
            Extent::Sample => columns.add_file(location, dialect.records(&prefix).take(file.records_max)),
            Extent::AllRecords => columns.add_file(location, dialect.records_of(file.open_text()?, charset, true)),
        };
        added.map_err(|error| dialect.explain(error, &prefix, table))
    })?;
    columns.finish(schema)
}

/// Like [`fields`], for the records of a stream, which have no header.
pub(super) fn fields_of_records(records: &[Vec<u8>], table: &ConnectorSpec, schema: &mut FileSchema) -> Result<Fields> {
    let mut table = table.clone();
    table.options.insert(HAS_HEADER.to_owned(), "false".to_owned());
    let bytes = records.join(&b'\n');
    let text = Charset::of(&table, CSV_CHARSET)?.decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes));
    let prefix = TextPrefix { text: text.into_owned(), is_whole_file: false, is_valid: true };
    let mut columns = ColumnTypes::new(&table);
    columns.add_file(String::new(), Dialect::detect(&prefix, 1, &table, schema)?.records(&prefix))?;
    let fields = columns.finish(schema)?;
    schema.options.remove(HAS_HEADER);
    Ok(fields)
}

/// The types of the records seen so far.
struct ColumnTypes<'t> {
    table: &'t ConnectorSpec,
    /// The location and the first record of each file that is matched by position. These may be headers, so `types` does
    /// not cover them.
    first_records: Vec<(String, Vec<String>)>,
    /// The names in later headers that the first one lacks.
    added_names: Vec<String>,
    types: Vec<Candidates>,
    notations: Vec<Notation>,
    null_markers: NullMarkers<'t>,
}

impl<'t> ColumnTypes<'t> {
    fn new(table: &'t ConnectorSpec) -> Self {
        let null_markers = NullMarkers::of(table);
        Self {
            table,
            first_records: Vec::new(),
            added_names: Vec::new(),
            types: Vec::new(),
            notations: Vec::new(),
            null_markers,
        }
    }

    fn add_file(&mut self, location: String, mut records: impl Iterator<Item = Result<Record>>) -> Result<()> {
        let ignores_errors = self.table.boolean(IGNORE_ERRORS, false)?;
        let Some(first) = records.next().transpose()? else { return Ok(()) };
        if self.types.is_empty() {
            self.types.resize(first.fields.len(), Candidates::default());
            self.notations.resize(first.fields.len(), Notation::default());
        }
        let order = match self.match_header(&first.fields)? {
            Some(order) => order,
            None => {
                let width = self.first_records.first().map_or(first.fields.len(), |(_, first)| first.len());
                self.first_records.push((location, first.into_fields(width, false)?));
                (0..width).collect()
            }
        };
        for (index, record) in records.enumerate() {
            match record.and_then(|record| record.into_fields(order.len(), index > 0)) {
                Ok(fields) => self.add_values(order.iter().copied().zip(&fields))?,
                Err(_) if ignores_errors => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the column of each field, if the first record of a later file is a header that shares a name with the
    /// earlier ones. Its other names become new columns.
    fn match_header(&mut self, record: &[String]) -> Result<Option<Vec<usize>>> {
        let Some((_, first)) = self.first_records.first() else { return Ok(None) };
        let has_only_names = !self.types_of(first)?.iter().any(Candidates::is_typed);
        let known = csv_column_names(first).into_iter().chain(self.added_names.iter().cloned());
        let known: BTreeMap<String, usize> = known.map(|name| name.to_lowercase()).zip(0..).collect();
        let column_of = |name: &String| known.get(&name.to_lowercase()).copied();
        let mut names = csv_column_names(record);
        if !self.table.boolean(HAS_HEADER, has_only_names)? || !names.iter().any(|name| column_of(name).is_some()) {
            return Ok(None);
        }
        let has_trailing_delimiter = record.last().is_some_and(|field| field.trim().is_empty());
        names.pop_if(|name| has_trailing_delimiter && column_of(name).is_none());
        let mut order = Vec::new();
        for name in names {
            order.push(column_of(&name).unwrap_or_else(|| {
                self.added_names.push(name);
                self.types.push(Candidates::default());
                self.notations.push(Notation::default());
                self.types.len() - 1
            }));
        }
        if self.types.len() > FIELDS_MAX { Err(too_many_fields()) } else { Ok(Some(order)) }
    }

    /// Adds values, each with the index of its column.
    fn add_values<'v>(&mut self, values: impl Iterator<Item = (usize, &'v String)>) -> Result<()> {
        let null_literal = self.table.text(NULL_LITERAL);
        for (index, value) in values {
            let Some((column, notation)) = self.types.get_mut(index).zip(self.notations.get_mut(index)) else { break };
            let value = value.trim();
            if value.is_empty() || null_literal == Some(value) {
                continue;
            }
            if self.null_markers.contains(value) {
                notation.null_markers.insert(value.to_owned());
            } else {
                notation.add(value)?;
                column.add(value)?;
            }
        }
        Ok(())
    }

    /// Returns the types of a record that may be a header, in which a null marker is a possible name.
    fn types_of(&self, values: &[String]) -> Result<Vec<Candidates>> {
        let null_literal = self.table.text(NULL_LITERAL);
        let mut types = vec![Candidates::default(); values.len()];
        let is_null =
            |value: &str| null_literal == Some(value) || (values.len() > 1 && self.null_markers.contains(value));
        for (column, value) in types.iter_mut().zip(values).filter(|(_, value)| !is_null(value.trim())) {
            column.add(notation::as_plain_number(value).as_deref().unwrap_or(value))?;
        }
        Ok(types)
    }

    fn finish(mut self, schema: &mut FileSchema) -> Result<Fields> {
        let first_records = std::mem::take(&mut self.first_records);
        let mut fields = Fields::default();
        let Some((first_file, first)) = first_records.first() else { return Ok(fields) };
        let has_header = match self.table.text(HAS_HEADER) {
            Some(_) => self.table.boolean(HAS_HEADER, false)?,
            None => self.guess_header(first, &mut schema.warnings)?,
        };
        let mut names =
            if has_header { csv_column_names(first) } else { csv_column_names(&vec![String::new(); first.len()]) };
        for (file, record) in &first_records {
            if !has_header {
                self.add_values(record.iter().enumerate())?;
            } else if csv_column_names(record)
                .iter()
                .zip(&names)
                .any(|(one, other)| one.to_lowercase() != other.to_lowercase())
            {
                return Err(Error::new(
                    Code::MalformedRecord,
                    format!("{first_file} and {file} have different headers"),
                )
                .with_hint(format!(
                    "Select files of one kind with a pattern. If they have no headers, set '{HAS_HEADER}' = 'false'."
                )));
            }
        }
        names.append(&mut self.added_names);
        schema.options.insert(HAS_HEADER.to_owned(), has_header.to_string());
        if self.table.text(NULL_LITERAL).is_none() {
            schema.options.insert("csv.empty-string-as-null".to_owned(), "true".to_owned());
        }
        let mut types = dates::choose_types(&self.types, &names, self.table, CSV_DATE_ORDER, schema);
        notation::choose_types(&self.notations, &names, &mut types, self.table, schema);
        let mut null_markers = BTreeSet::new();
        for ((name, notation), column) in names.iter().zip(&self.notations).zip(&types) {
            let is_declared = is_overridden(self.table, name);
            if !is_declared && matches!(column, ColumnType::Fraction { .. }) && !column.is_too_long() {
                schema.warnings.extend(notation.code_warning(name, column));
            }
            if is_declared || !matches!(column, ColumnType::String | ColumnType::Unknown) {
                null_markers.extend(notation.null_markers.iter().map(String::as_str));
            } else {
                schema.warnings.extend(notation.warning(name));
            }
        }
        if !null_markers.is_empty() {
            schema.options.insert(CSV_NULL_MARKERS.to_owned(), Vec::from_iter(null_markers).join(";"));
        }
        names.iter().zip(types).try_for_each(|(name, column)| fields.add(name, column, OnConflict::UseString))?;
        Ok(fields)
    }

    /// Returns whether the first record is a header, and warns if the types of the other records leave that open.
    fn guess_header(&self, first: &[String], warnings: &mut Vec<String>) -> Result<bool> {
        let own = self.types_of(first)?;
        let is_name = |own: &Candidates| !own.is_typed() && *own.standard() == ColumnType::String;
        let has_values = own.iter().any(Candidates::is_typed);
        let are_typed =
            self.types.iter().zip(&self.notations).map(|(column, notation)| column.is_typed() || notation.is_numeric());
        let has_names = own.iter().zip(are_typed).any(|(own, is_typed)| is_name(own) && is_typed);
        if has_values == has_names {
            warnings.push(format!(
                "the first line is read as a header, but may be data; set '{HAS_HEADER}' to 'true' or 'false' to decide"
            ));
        } else if has_values && are_periods(first.iter().zip(&own).filter(|(_, own)| own.is_typed())) {
            warnings.push(format!(
                "the first line is read as data, but may be a header; set '{HAS_HEADER}' to 'true' or 'false' to decide"
            ));
        }
        Ok(has_names || !has_values)
    }
}

/// Returns whether all values are years or dates in ascending or descending order, or integers at equal intervals, as in the header of a pivot table.
fn are_periods<'v>(values: impl Iterator<Item = (&'v String, &'v Candidates)>) -> bool {
    let values: Vec<_> = values.collect();
    // Regional dates do not sort as strings, so several of them suffice.
    if values.len() > 1 && values.iter().all(|(_, column)| *column.standard() == ColumnType::String) {
        return true;
    }
    let integers = values.iter().map(|(value, _)| value.trim().parse::<i32>().ok().map(i64::from));
    let integers = integers.collect::<Option<Vec<_>>>().unwrap_or_default();
    let steps = Vec::from_iter(integers.windows(2).map(|pair| pair[1] - pair[0]));
    if matches!(steps[..], [first, _, ..] if first > 0 && steps.iter().all(|step| *step == first)) {
        return true;
    }
    let periods = values.into_iter().map(|(value, column)| {
        let is_year = value.trim().parse::<u16>().is_ok_and(|year| (1000..3000).contains(&year));
        (is_year || *column.standard() == ColumnType::Date).then_some(value.trim())
    });
    periods.collect::<Option<Vec<_>>>().is_some_and(|periods| periods.is_sorted() || periods.iter().rev().is_sorted())
}
