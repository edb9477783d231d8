//! Infers the dialect, the header and the column types of CSV files. The first file with records decides the dialect
//! and the names, and the other files must have the same names in any order. Options that the table sets are never overridden.

mod dialect;
mod string_numbers;

use weir_connector_kinds::file_schema::{FileSchema, csv_column_names, csv_field_order, overridden_types};
use weir_connector_kinds::formats::{CSV_CHARSET, CSV_DATE_ORDER};
use weir_formats::charset::Charset;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::dialect::{Dialect, Record};
use self::string_numbers::StringNumbers;
use super::column_type::{ColumnType, Fields, OnConflict};
use super::dates::{self, Candidates};
use super::sample::Sample;

const HAS_HEADER: &str = "csv.ignore-first-line";
const IGNORE_ERRORS: &str = "csv.ignore-parse-errors";
const NULL_LITERAL: &str = "csv.null-literal";

/// Returns the columns, and adds the detected options and warnings to `schema`.
pub(super) fn fields(sample: &Sample, table: &ConnectorSpec, schema: &mut FileSchema) -> Result<Fields> {
    let mut dialect = None;
    let mut columns = ColumnTypes { table, first_records: Vec::new(), types: Vec::new(), numbers: Vec::new() };
    sample.each_file(|file| {
        let unicode = crate::filesystem::input::without_contradicted_charset(table, &file.reader)?;
        let charset = Charset::of(unicode.as_ref().unwrap_or(table), CSV_CHARSET)?;
        let prefix = file.read_prefix(file.open_text()?, charset)?;
        if prefix.text.trim().is_empty() {
            return Ok(());
        }
        let dialect = match dialect {
            Some(dialect) => dialect,
            None => *dialect.insert(Dialect::detect(&prefix, sample.all_names.len(), table, schema)?),
        };
        let header = prefix.text.lines().next().unwrap_or_default();
        // The job reports an invalid record with its line, but it would accept the garbled name of a column.
        if !prefix.is_valid && header.contains(char::REPLACEMENT_CHARACTER) && !table.boolean(IGNORE_ERRORS, false)? {
            return Err(Error::new(Code::MalformedRecord, "the first line is not valid UTF-8")
                .with_hint(format!("If the file comes from Windows or Excel, set '{CSV_CHARSET}' = 'windows-1252'.")));
        }
        columns.add_file(file.reader.location().to_string(), dialect.records(&prefix).take(file.records_max))
    })?;
    if table.text(NULL_LITERAL).is_none() {
        schema.options.insert("csv.empty-string-as-null".to_owned(), "true".to_owned());
    }
    columns.finish(schema)
}

/// The types of the records seen so far.
struct ColumnTypes<'t> {
    table: &'t ConnectorSpec,
    /// The location and the first record of each file. These may be headers, so `types` does not cover them.
    first_records: Vec<(String, Vec<String>)>,
    types: Vec<Candidates>,
    numbers: Vec<StringNumbers>,
}

impl ColumnTypes<'_> {
    fn add_file(&mut self, location: String, mut records: impl Iterator<Item = Result<Record>>) -> Result<()> {
        let ignores_errors = self.table.boolean(IGNORE_ERRORS, false)?;
        let Some(first) = records.next().transpose()? else { return Ok(()) };
        if self.types.is_empty() {
            self.types.resize(first.fields.len(), Candidates::default());
            self.numbers.resize(first.fields.len(), StringNumbers::default());
        }
        let first = first.into_fields(self.types.len())?;
        let order = self.field_order(&first)?;
        let in_table_order = |mut fields: Vec<String>| {
            if let Some(order) = &order {
                let mut placed: Vec<_> = order.iter().zip(fields).collect();
                placed.sort_unstable();
                fields = placed.into_iter().map(|(_, field)| field).collect();
            }
            fields
        };
        self.first_records.push((location, in_table_order(first)));
        for record in records {
            match record.and_then(|record| record.into_fields(self.types.len())) {
                Ok(fields) => self.add_values(&in_table_order(fields))?,
                Err(_) if ignores_errors => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the column of each field, if a file's first record is the header of the first file in another order.
    fn field_order(&self, record: &[String]) -> Result<Option<Vec<usize>>> {
        let Some((_, first)) = self.first_records.first() else { return Ok(None) };
        let has_only_names = !self.types_of(first)?.iter().any(Candidates::is_typed);
        let is_header = self.table.boolean(HAS_HEADER, has_only_names)?;
        Ok(if is_header { csv_field_order(record, &csv_column_names(first)) } else { None })
    }

    fn add_values(&mut self, values: &[String]) -> Result<()> {
        let null_literal = self.table.text(NULL_LITERAL);
        let present = self.numbers.iter_mut().zip(values).filter(|(_, value)| null_literal != Some(value.trim()));
        present.for_each(|(column, value)| column.add(value));
        widen(&mut self.types, values, self.table)
    }

    fn types_of(&self, values: &[String]) -> Result<Vec<Candidates>> {
        let mut types = vec![Candidates::default(); values.len()];
        widen(&mut types, values, self.table).map(|()| types)
    }

    fn finish(mut self, schema: &mut FileSchema) -> Result<Fields> {
        let first_records = std::mem::take(&mut self.first_records);
        let mut fields = Fields::default();
        let Some((first_file, first)) = first_records.first() else { return Ok(fields) };
        let has_header = match self.table.text(HAS_HEADER) {
            Some(_) => self.table.boolean(HAS_HEADER, false)?,
            None => self.guess_header(first, &mut schema.warnings)?,
        };
        let names =
            if has_header { csv_column_names(first) } else { csv_column_names(&vec![String::new(); first.len()]) };
        for (file, record) in &first_records {
            if !has_header {
                self.add_values(record)?;
            } else if csv_column_names(record)
                .iter()
                .zip(&names)
                .any(|(one, other)| one.to_lowercase() != other.to_lowercase())
            {
                return Err(Error::new(
                    Code::MalformedRecord,
                    format!("{first_file} and {file} have different headers"),
                )
                .with_hint(format!("Declare a table with the columns that all files have. If they have no headers, set '{HAS_HEADER}' = 'false'.")));
            }
        }
        schema.options.insert(HAS_HEADER.to_owned(), has_header.to_string());
        let types = dates::choose_types(&self.types, &names, self.table, CSV_DATE_ORDER, schema);
        for ((name, numbers), column) in names.iter().zip(&self.numbers).zip(&types) {
            let is_declared = overridden_types(self.table).any(|(declared, _)| declared == name);
            if *column == ColumnType::String && !is_declared {
                schema.warnings.extend(numbers.warning(name));
            }
        }
        names.iter().zip(types).try_for_each(|(name, column)| fields.add(name, column, OnConflict::UseString))?;
        Ok(fields)
    }

    /// Returns whether the first record is a header, and warns if the types of the other records leave that open.
    fn guess_header(&self, first: &[String], warnings: &mut Vec<String>) -> Result<bool> {
        let own = self.types_of(first)?;
        let is_name = |own: &Candidates| !own.is_typed() && *own.standard() == ColumnType::String;
        let has_values = own.iter().any(Candidates::is_typed);
        let has_names = own.iter().zip(&self.types).any(|(own, column)| is_name(own) && column.is_typed());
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

/// Returns whether all values are years or dates in ascending or descending order, as in the header of a pivot table.
fn are_periods<'v>(values: impl Iterator<Item = (&'v String, &'v Candidates)>) -> bool {
    let values: Vec<_> = values.collect();
    // Regional dates do not sort as strings, so several of them suffice.
    if values.len() > 1 && values.iter().all(|(_, column)| *column.standard() == ColumnType::String) {
        return true;
    }
    let periods = values.into_iter().map(|(value, column)| {
        let is_year = value.trim().parse::<u16>().is_ok_and(|year| (1000..3000).contains(&year));
        (is_year || *column.standard() == ColumnType::Date).then_some(value.trim())
    });
    periods.collect::<Option<Vec<_>>>().is_some_and(|periods| periods.is_sorted() || periods.iter().rev().is_sorted())
}

fn widen(types: &mut [Candidates], values: &[String], table: &ConnectorSpec) -> Result<()> {
    let null_literal = table.text(NULL_LITERAL);
    let mut present = types.iter_mut().zip(values).filter(|(_, value)| null_literal != Some(value.trim()));
    present.try_for_each(|(column, value)| column.add(value))
}
