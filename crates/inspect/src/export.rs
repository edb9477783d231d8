//! Exports rows as CSV, JSON or Parquet.

use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::csv;
use arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use arrow::error::ArrowError;
use arrow::json;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use weir_types::{Code, Error, Result};

use crate::table::Table;

/// Maximum number of rows in a Parquet row group, which is encoded in memory.
const GROUP_ROWS: usize = 128 * 1024;

/// An export format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Comma-separated values with a header.
    Csv,
    /// One JSON object per line.
    Jsonl,
    /// A JSON array with one object per line.
    Json,
    /// A Parquet file, compressed with Snappy.
    Parquet,
}

impl Format {
    /// Returns the file extension of the format.
    pub fn extension(self) -> &'static str {
        match self {
            Format::Csv => "csv",
            Format::Jsonl => "jsonl",
            Format::Json => "json",
            Format::Parquet => "parquet",
        }
    }
}

/// A JSON layout that writes an array with one object per line.
#[derive(Debug, Default)]
struct ArrayLines;

impl json::writer::JsonFormat for ArrayLines {
    fn start_stream<W: Write>(&self, writer: &mut W) -> std::result::Result<(), ArrowError> {
        Ok(writer.write_all(b"[")?)
    }

    fn start_row<W: Write>(&self, writer: &mut W, is_first_row: bool) -> std::result::Result<(), ArrowError> {
        Ok(writer.write_all(if is_first_row { b"\n" } else { b",\n" })?)
    }

    fn end_stream<W: Write>(&self, writer: &mut W) -> std::result::Result<(), ArrowError> {
        Ok(writer.write_all(b"\n]\n")?)
    }
}

enum Encoder<W: Write + Send> {
    Csv(Box<csv::Writer<W>>),
    Jsonl(json::Writer<W, json::writer::LineDelimited>),
    Json(json::Writer<W, ArrayLines>),
    Parquet(Box<ArrowWriter<Vec<u8>>>, W),
}

/// A writer that exports rows in a given format, using bounded memory.
pub struct RowWriter<W: Write + Send> {
    encoder: Encoder<W>,
    rows: u64,
}

impl<W: Write + Send> std::fmt::Debug for RowWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RowWriter").field("rows", &self.rows).finish_non_exhaustive()
    }
}

impl<W: Write + Send> RowWriter<W> {
    /// Creates a writer for rows of `schema`.
    ///
    /// # Errors
    /// `UNSUPPORTED` if the format cannot represent a column, or `IO` if writing fails.
    pub fn new(format: Format, schema: &SchemaRef, out: W) -> Result<Self> {
        let json = || json::WriterBuilder::new().with_explicit_nulls(true);
        let encoder = match format {
            Format::Csv => {
                let mut writer = csv::WriterBuilder::new().with_header(true).build(out);
                // Write the header even if there are no rows.
                writer.write(&converted(&RecordBatch::new_empty(Arc::clone(schema)), flat)?).map_err(arrow_failed)?;
                Encoder::Csv(Box::new(writer))
            }
            Format::Jsonl => Encoder::Jsonl(json().build(out)),
            Format::Json => Encoder::Json(json().build(out)),
            Format::Parquet => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::SNAPPY)
                    .set_max_row_group_row_count(Some(GROUP_ROWS))
                    .build();
                let writer = ArrowWriter::try_new(Vec::new(), Arc::clone(schema), Some(properties));
                Encoder::Parquet(Box::new(writer.map_err(parquet_failed)?), out)
            }
        };
        Ok(Self { encoder, rows: 0 })
    }

    /// Writes rows.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`, `UNSUPPORTED`.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        if !matches!(self.encoder, Encoder::Parquet(..)) {
            // The text formats would write an error message as the value of an invalid date or time.
            let check = |column: &ArrayRef| weir_functions::calendar::check(column.as_ref());
            batch.columns().iter().try_for_each(check).map_err(arrow_failed)?;
        }
        match &mut self.encoder {
            Encoder::Csv(writer) => writer.write(&converted(batch, flat)?).map_err(arrow_failed)?,
            Encoder::Jsonl(writer) => writer.write(&converted(batch, with_names)?).map_err(arrow_failed)?,
            Encoder::Json(writer) => writer.write(&converted(batch, with_names)?).map_err(arrow_failed)?,
            Encoder::Parquet(writer, out) => {
                writer.write(batch).map_err(parquet_failed)?;
                out.write_all(&std::mem::take(writer.inner_mut())).map_err(|error| parquet_failed(error.into()))?;
            }
        }
        self.rows += batch.num_rows() as u64;
        Ok(())
    }

    /// Finishes the output. Returns the underlying writer and the number of rows written.
    ///
    /// # Errors
    /// The same as [`RowWriter::write`].
    pub fn finish(self) -> Result<(W, u64)> {
        let out = match self.encoder {
            Encoder::Csv(writer) => writer.into_inner(),
            Encoder::Jsonl(mut writer) => {
                writer.finish().map_err(arrow_failed)?;
                writer.into_inner()
            }
            Encoder::Json(mut writer) => {
                writer.finish().map_err(arrow_failed)?;
                writer.into_inner()
            }
            Encoder::Parquet(writer, mut out) => {
                let rest = weir_formats::parquet::output::finish(*writer).map_err(parquet_failed)?;
                out.write_all(&rest).and_then(|()| out.flush()).map_err(|error| parquet_failed(error.into()))?;
                out
            }
        };
        Ok((out, self.rows))
    }
}

/// Applies `convert` to each nested column so that the output format can represent it.
fn converted(rows: &RecordBatch, convert: fn(&ArrayRef) -> Result<ArrayRef, ArrowError>) -> Result<RecordBatch> {
    if !rows.columns().iter().any(|column| column.data_type().is_nested()) {
        return Ok(rows.clone());
    }
    let named = |(field, column): (&FieldRef, &ArrayRef)| {
        Ok((field.name().clone(), if column.data_type().is_nested() { convert(column)? } else { Arc::clone(column) }))
    };
    let columns: Result<Vec<_>, ArrowError> =
        rows.schema_ref().fields().iter().zip(rows.columns()).map(named).collect();
    columns.and_then(RecordBatch::try_from_iter).map_err(arrow_failed)
}

/// Formats an array, map or row column as strings, for CSV.
fn flat(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let formatter = ArrayFormatter::try_new(column, &FormatOptions::new().with_null("NULL"))?;
    let text = |row| column.is_valid(row).then(|| formatter.value(row).try_to_string()).transpose();
    Ok(Arc::new((0..column.len()).map(text).collect::<Result<StringArray, _>>()?))
}

/// Casts map keys to strings, as JSON requires.
fn with_names(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    fn named(data_type: &DataType) -> DataType {
        let typed = |field: &FieldRef, data_type| Arc::new(Field::clone(field).with_data_type(data_type));
        let within = |field: &FieldRef| typed(field, named(field.data_type()));
        match data_type {
            DataType::Struct(fields) => DataType::Struct(fields.iter().map(within).collect()),
            DataType::List(element) => DataType::List(within(element)),
            DataType::Map(entry, sorted) => match entry.data_type() {
                DataType::Struct(parts) if parts.len() == 2 => {
                    let parts = [typed(&parts[0], DataType::Utf8), within(&parts[1])];
                    DataType::Map(typed(entry, DataType::Struct(parts.into())), *sorted)
                }
                _ => data_type.clone(),
            },
            other => other.clone(),
        }
    }
    arrow::compute::cast(column, &named(column.data_type()))
}

/// Writes all rows of a table. Returns the writer and the row count.
///
/// # Errors
/// Fails if a state file cannot be read, for example with `CORRUPT`. Otherwise the same as [`RowWriter::write`].
pub fn write_table<W: Write + Send>(table: &Arc<Table>, format: Format, out: W) -> Result<(W, u64)> {
    let columns = table.columns()?;
    let all: Vec<usize> = (0..columns.schema().fields().len()).collect();
    let mut writer = RowWriter::new(format, columns.schema(), out)?;
    for batch in table.scan(&all)? {
        writer.write(&batch?)?;
    }
    writer.finish()
}

/// Writes all rows of a table to a new file, which becomes visible only when complete. Returns the numbers of rows and
/// bytes.
///
/// # Errors
/// `ALREADY_EXISTS` if the file exists. Otherwise the same as [`write_table`].
pub fn write_file(table: &Arc<Table>, format: Format, path: &Path) -> Result<(u64, u64)> {
    let failed = |what: &str, error: &io::Error| Error::io(format!("could not {what} {}", path.display()), error);
    let taken = || {
        Error::new(Code::AlreadyExists, format!("{} exists already", path.display()))
            .with_hint("Choose another name, or delete it.")
    };
    if path.exists() {
        return Err(taken());
    }
    let Some(name) = path.file_name() else {
        return Err(Error::invalid(format!("{} is not a file name", path.display())));
    };
    let mut hidden = std::ffi::OsString::from(".");
    hidden.push(name);
    hidden.push(format!(".{}.part", std::process::id()));
    let part = path.with_file_name(hidden);
    let written = (|| {
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&part);
        let file = file.map_err(|error| failed("create", &error))?;
        let (out, rows) = write_table(table, format, BufWriter::new(file))?;
        let file = out.into_inner().map_err(|error| failed("write", error.error()))?;
        file.sync_all().map_err(|error| failed("write", &error))?;
        let bytes = file.metadata().map_err(|error| failed("write", &error))?.len();
        match fs::hard_link(&part, path) {
            Ok(()) => Ok((rows, bytes)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(taken()),
            Err(error) => Err(failed("create", &error)),
        }
    })();
    // Remove the temporary name whether or not the export succeeded.
    let _gone = fs::remove_file(&part);
    written
}

/// Returns the name of a table's file in an export directory. Characters that are unsafe in a file name become `_`.
pub fn file_name(table: &Table, format: Format) -> String {
    let safe = |name: &str| -> String {
        name.chars().map(|c| if c.is_ascii_alphanumeric() || matches!(c, '_' | '-') { c } else { '_' }).collect()
    };
    format!("{}.{}.{}", safe(table.operator()), safe(table.name()), format.extension())
}

fn arrow_failed(error: ArrowError) -> Error {
    match error {
        ArrowError::IoError(_, error) => Error::io("could not write rows", &error),
        // I/O errors of the CSV writer also end up here, because it hides the underlying OS error.
        other => Error::new(Code::Unsupported, "rows cannot be written in this format")
            .with_detail(other.to_string())
            .with_hint("Choose another format, or use a query that omits the unsupported columns."),
    }
}

fn parquet_failed(error: ParquetError) -> Error {
    match error {
        ParquetError::External(error) => match error.downcast::<io::Error>() {
            Ok(error) => Error::io("could not write rows", &error),
            Err(other) => Error::new(Code::Io, "could not write rows").with_detail(other.to_string()),
        },
        other => Error::new(Code::Unsupported, "rows cannot be written as Parquet").with_detail(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_values_are_written_in_every_format_of_text() {
        use arrow::array::{Int32Builder, MapBuilder};
        let mut maps = MapBuilder::new(None, Int32Builder::new(), Int32Builder::new());
        maps.keys().append_slice(&[1, 2]);
        maps.values().extend([Some(7), None]);
        [true, false].into_iter().try_for_each(|is_there| maps.append(is_there)).unwrap();
        let rows = RecordBatch::try_from_iter([("m", Arc::new(maps.finish()) as ArrayRef)]).unwrap();
        let written = |format| {
            let mut writer = RowWriter::new(format, &rows.schema(), Vec::new()).unwrap();
            writer.write(&rows).unwrap();
            String::from_utf8(writer.finish().unwrap().0).unwrap()
        };
        assert_eq!(written(Format::Csv), "m\n\"{1: 7, 2: NULL}\"\n\"\"\n");
        assert_eq!(written(Format::Jsonl), "{\"m\":{\"1\":7,\"2\":null}}\n{\"m\":null}\n");
    }
}
