//! Infers the dialect, the header and the column types of CSV files. The first file with records decides the dialect
//! and the names, and the other files must agree with it. Options that the table sets are never overridden.

mod dialect;

use weir_connector_kinds::file_schema::{FileSchema, csv_column_names};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::dialect::{Dialect, Record};
use super::column_type::{ColumnType, Fields, OnConflict};
use super::sample::Sample;
use super::scalars;

const HAS_HEADER: &str = "csv.ignore-first-line";
const NULL_LITERAL: &str = "csv.null-literal";

/// Returns the columns, and adds the detected options and warnings to `schema`.
pub(super) fn fields(sample: &Sample, table: &ConnectorSpec, schema: &mut FileSchema) -> Result<Fields> {
    let mut dialect = None;
    let mut columns = ColumnTypes { table, first_records: Vec::new(), types: Vec::new() };
    sample.each_file(|file| {
        let prefix = file.read_prefix(file.open_text()?)?;
        if prefix.text.trim().is_empty() {
            return Ok(());
        }
        let dialect = match dialect {
            Some(dialect) => dialect,
            None => *dialect.insert(Dialect::detect(&prefix, sample.all_names.len(), table, schema)?),
        };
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
    types: Vec<ColumnType>,
}

impl ColumnTypes<'_> {
    fn add_file(&mut self, location: String, mut records: impl Iterator<Item = Result<Record>>) -> Result<()> {
        let ignores_errors = self.table.boolean("csv.ignore-parse-errors", false)?;
        let Some(first) = records.next().transpose()? else { return Ok(()) };
        if self.types.is_empty() {
            self.types.resize(first.fields.len(), ColumnType::Unknown);
        }
        self.first_records.push((location, first.into_fields(self.types.len())?));
        for record in records {
            match record.and_then(|record| record.into_fields(self.types.len())) {
                Ok(fields) => self.add_values(&fields)?,
                Err(_) if ignores_errors => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn add_values(&mut self, values: &[String]) -> Result<()> {
        for (column, value) in self.types.iter_mut().zip(values).filter(|(column, _)| **column != ColumnType::String) {
            column.merge(type_of(value, self.table), OnConflict::UseString)?;
        }
        Ok(())
    }

    fn finish(mut self, schema: &mut FileSchema) -> Result<Fields> {
        let first_records = std::mem::take(&mut self.first_records);
        let mut fields = Fields::default();
        let Some((first_file, first)) = first_records.first() else { return Ok(fields) };
        let has_header = match self.table.text(HAS_HEADER) {
            Some(_) => self.table.boolean(HAS_HEADER, false)?,
            None => self.guess_header(first, &mut schema.warnings),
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
                .with_hint(format!("Read them separately. If they have no headers, set '{HAS_HEADER}' = 'false'.")));
            }
        }
        schema.options.insert(HAS_HEADER.to_owned(), has_header.to_string());
        names.iter().zip(self.types).try_for_each(|(name, column)| fields.add(name, column, OnConflict::UseString))?;
        Ok(fields)
    }

    /// Returns whether the first record is a header, and warns if the types of the other records leave that open.
    fn guess_header(&self, first: &[String], warnings: &mut Vec<String>) -> bool {
        let is_typed = |column: &ColumnType| !matches!(column, ColumnType::String | ColumnType::Unknown);
        let own: Vec<ColumnType> = first.iter().map(|value| type_of(value, self.table)).collect();
        let has_values = own.iter().any(is_typed);
        let has_names = own.iter().zip(&self.types).any(|(own, column)| *own == ColumnType::String && is_typed(column));
        if has_values == has_names {
            warnings.push(format!(
                "the first line is read as a header, but may be data; set '{HAS_HEADER}' to 'true' or 'false' to decide"
            ));
        } else if has_values && are_periods(first.iter().zip(&own).filter(|(_, own)| is_typed(own))) {
            warnings.push(format!(
                "the first line is read as data, but may be a header; set '{HAS_HEADER}' to 'true' or 'false' to decide"
            ));
        }
        has_names || !has_values
    }
}

/// Returns whether all values are years or dates in ascending or descending order, as in the header of a pivot table.
fn are_periods<'v>(values: impl Iterator<Item = (&'v String, &'v ColumnType)>) -> bool {
    let periods = values.map(|(value, column)| {
        let is_year = value.trim().parse::<u16>().is_ok_and(|year| (1000..3000).contains(&year));
        (is_year || *column == ColumnType::Date).then_some(value.trim())
    });
    periods.collect::<Option<Vec<_>>>().is_some_and(|periods| periods.is_sorted() || periods.iter().rev().is_sorted())
}

fn type_of(value: &str, table: &ConnectorSpec) -> ColumnType {
    if table.text(NULL_LITERAL) == Some(value.trim()) { ColumnType::Unknown } else { scalars::of_text(value) }
}
