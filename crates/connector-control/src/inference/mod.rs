//! Infers the columns, partitions and format options of a table from a sample of its files or records, or from a
//! schema registry.
//!
//! Invariant: the bytes that are read, the memory and the depth of recursion are bounded for any file, because this
//! code runs in the JobManager. For that reason, it reads only the schemas of Parquet and Avro files, never their data.

mod avro;
mod column_type;
mod csv;
mod dates;
mod json;
mod json_schema;
mod parquet;
mod protobuf;
mod records;
mod sample;
mod scalars;
mod subjects;
#[cfg(test)]
mod tests;

use std::time::Instant;

use weir_connector_kinds::file_schema::{FileSchema, overridden_types};
use weir_connector_kinds::formats::{AVRO_STRICT, CSV_STRICT, JSON_MULTI_LINE, JSON_STRICT, PARQUET_STRICT};
use weir_formats::charset::Charset;
use weir_types::graph::ConnectorSpec;
use weir_types::spelling::nearest;
use weir_types::{Code, Error, Result};

use self::column_type::{ColumnType, Fields, OnConflict};
pub use self::records::{RecordSample, infer_from_records};
use self::sample::{Sample, SampledFile};
pub use self::subjects::SubjectSchemas;
use crate::filesystem::partition_names::{DEFAULT_NAME, is_null_partition, unescape};

/// The name of the only column of the format `raw`.
const RAW_COLUMN: &str = "line";

/// Infers the schema of a table, whose options may omit the format. This call blocks.
///
/// # Errors
/// `NOT_FOUND` if the table has no files with data; `MALFORMED_RECORD` if a file is invalid or the files disagree;
/// `UNSUPPORTED` for other formats and for types that SQL lacks; `TIMEOUT` after `deadline`.
pub fn infer(table: &ConnectorSpec, deadline: Instant) -> Result<FileSchema> {
    infer_from(table, Extent::Sample, deadline)
}

/// The records of a sampled CSV file that decide the types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The first records.
    Sample,
    /// All records. The time is not bounded, so a server must not use this.
    AllRecords,
}

/// Like [`infer`], with a choice of the records.
///
/// # Errors
/// See [`infer`].
pub fn infer_from(table: &ConnectorSpec, extent: Extent, deadline: Instant) -> Result<FileSchema> {
    let sample = Sample::of(table, deadline)?;
    let format = match table.text("format") {
        Some(format) => format,
        None => sample.detect_format()?,
    };
    let mut schema = FileSchema::default();
    schema.options.insert("format".to_owned(), format.to_owned());
    let fields = match format {
        "parquet" => {
            schema.options.insert(PARQUET_STRICT.to_owned(), "true".to_owned());
            union_of_schemas(&sample, parquet::fields, &mut schema)?
        }
        "avro" => {
            schema.options.insert(AVRO_STRICT.to_owned(), "true".to_owned());
            union_of_schemas(&sample, avro::fields, &mut schema)?
        }
        "csv" => {
            schema.options.insert(CSV_STRICT.to_owned(), "true".to_owned());
            let is_declared = table.options.keys().any(|key| key == "format" || key.starts_with("csv."));
            match is_declared || sample.format_of_extension().is_some() {
                true => csv::fields(&sample, extent, table, &mut schema)?,
                false => fields_of_unknown_text(&sample, extent, table, &mut schema)?,
            }
        }
        "json" => {
            schema.options.insert(JSON_STRICT.to_owned(), "true".to_owned());
            let mut records = json::RecordTypes::new(table)?;
            sample.each_file(|file| records.add_file(file, |_| false))?;
            if records.is_multi_line {
                schema.options.insert(JSON_MULTI_LINE.to_owned(), "true".to_owned());
            }
            records.into_fields(table, &mut schema)
        }
        "raw" => {
            let mut fields = Fields::default();
            fields.add(RAW_COLUMN, ColumnType::String, OnConflict::Fail)?;
            fields
        }
        other => {
            return Err(Error::new(Code::Unsupported, format!("the columns of format '{other}' cannot be inferred"))
                .with_hint(
                    "Declare them. Inference supports the formats 'parquet', 'avro', 'csv', 'json' and 'raw'.",
                ));
        }
    };
    if fields.is_empty() {
        return Err(sample::no_data(table));
    }
    set_columns(&fields, table, &mut schema)?;
    let above = sample.partitions_above_pattern(table)?;
    let paths: Vec<String> = sample.all_names.iter().map(|name| format!("{above}{name}")).collect();
    schema.partition_columns = partition_columns(&paths, &fields);
    schema.options.retain(|key, _| !table.options.contains_key(key));
    override_types(table, format, &mut schema)?;
    Ok(schema)
}

/// Infers the columns of files that are read as CSV only because no other format fits, and points to `raw` if CSV is doubtful.
fn fields_of_unknown_text(
    sample: &Sample,
    extent: Extent,
    table: &ConnectorSpec,
    schema: &mut FileSchema,
) -> Result<Fields> {
    const REMEDY: &str = "set 'format' = 'raw' to read each line as one string";
    let fields = csv::fields(sample, extent, table, schema).map_err(|error| match &error.hint {
        Some(hint) if error.code == Code::MalformedRecord => {
            Error { hint: Some(format!("If the file is not CSV, {REMEDY}. {hint}")), ..error.clone() }
        }
        _ => error,
    })?;
    if fields.iter().all(|(_, column)| *column == ColumnType::String) {
        let warning =
            format!("the file is read as CSV, but may be plain text; {REMEDY}, or 'format' = 'csv' to confirm");
        schema.warnings.insert(0, warning);
    }
    Ok(fields)
}

/// Returns the table with the options that divide its files into records: the format, and [`JSON_MULTI_LINE`]. Unlike [`infer`],
/// it accepts files with invalid records. This call blocks.
///
/// # Errors
/// `NOT_FOUND` if the table has no files with data.
pub fn with_layout(table: &ConnectorSpec, deadline: Instant) -> Result<ConnectorSpec> {
    let sample = Sample::of(table, deadline)?;
    let format = table
        .text("format")
        .map_or_else(|| sample.detect_format().map(str::to_owned), |format| Ok(format.to_owned()))?;
    let mut table = table.clone();
    if format == "json" && table.text(JSON_MULTI_LINE).is_none() {
        let records = json::RecordTypes::new(&table)?;
        let mut is_multi_line = false;
        sample.each_file(|file| {
            is_multi_line |= records.needs_multi_line(&file.read_prefix(file.open_text()?, Charset::Utf8)?.text);
            Ok(())
        })?;
        table.options.insert(JSON_MULTI_LINE.to_owned(), is_multi_line.to_string());
    }
    table.options.insert("format".to_owned(), format);
    Ok(table)
}

/// Adds the columns to `schema`, and warns about numbers that no type holds.
fn set_columns(fields: &Fields, table: &ConnectorSpec, schema: &mut FileSchema) -> Result<()> {
    fields.check_size()?;
    schema.columns = fields.iter().map(|(name, column)| (name.clone(), column.to_string())).collect();
    for (name, _) in fields.iter().filter(|(name, column)| column.is_too_long() && !is_overridden(table, name)) {
        schema.warnings.push(format!(
            "column {name} is read as STRING because its numbers need more than 38 digits, so they are compared as strings; \
             CAST them to DOUBLE to round them"
        ));
    }
    Ok(())
}

/// Returns whether the table sets the type of a column.
fn is_overridden(table: &ConnectorSpec, column: &str) -> bool {
    overridden_types(table).any(|(name, _)| name == column)
}

/// Applies the types that the table sets. A format that matches columns by name can gain a column in this way.
fn override_types(table: &ConnectorSpec, format: &str, schema: &mut FileSchema) -> Result<()> {
    let is_positional = table.kind.descriptor().format(format).is_some_and(|format| format.is_positional);
    for (name, sql_type) in overridden_types(table) {
        let mut columns = schema.columns.iter_mut().chain(&mut schema.partition_columns);
        if let Some((_, inferred)) = columns.find(|(column, _)| column == name) {
            sql_type.clone_into(inferred);
        } else if is_positional {
            let similar = nearest(name, schema.columns.iter().map(|(column, _)| column.as_str()));
            let error = Error::invalid(format!("option 'fields.{name}.type' names no column of the files"));
            return Err(Error { hint: similar.map(|column| format!("Did you mean 'fields.{column}.type'?")), ..error });
        } else {
            schema.columns.push((name.to_owned(), sql_type.to_owned()));
        }
    }
    Ok(())
}

/// Returns a warning for each of `columns` that no sampled file of a JSON or Avro table has. The Parquet and CSV readers warn
/// by themselves, and the other formats do not match columns by name. This call blocks.
///
/// # Errors
/// See [`infer`].
pub fn missing_columns(table: &ConnectorSpec, columns: &[String], deadline: Instant) -> Result<Vec<String>> {
    let Some(format @ ("json" | "avro")) = table.text("format") else { return Ok(Vec::new()) };
    let has_all = |fields: &Fields| columns.iter().all(|column| fields.contains(column));
    let mut records = json::RecordTypes::new(table)?;
    Sample::of(table, deadline)?.each_file(|file| match format {
        _ if has_all(&records.fields) => Ok(()),
        "json" => records.add_file(file, has_all),
        _ => records.fields.merge(avro::fields(file)?, OnConflict::UseString),
    })?;
    let fields = records.fields;
    if fields.is_empty() {
        return Ok(Vec::new());
    }
    let warning = |column: &String| {
        // Any two short names are close to each other, even if they have no letter in common.
        let shares_letter =
            |name: &&String| name.to_lowercase().chars().any(|letter| column.to_lowercase().contains(letter));
        let unused = fields.iter().map(|(name, _)| name).filter(|name| !columns.contains(name)).filter(shares_letter);
        let similar = nearest(column, unused.map(String::as_str));
        let suggestion = similar.map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        format!("no sampled record has a field for column {column}, which is NULL wherever it is missing{suggestion}")
    };
    Ok(columns.iter().filter(|column| !fields.contains(column) && !is_overridden(table, column)).map(warning).collect())
}

/// Merges the schemas that are stored in the files, matching columns by name.
fn union_of_schemas(
    sample: &Sample,
    read: fn(&SampledFile) -> Result<Fields>,
    schema: &mut FileSchema,
) -> Result<Fields> {
    let mut fields = Fields::default();
    sample.each_file(|file| fields.merge(read(file)?, OnConflict::Fail))?;
    if sample.all_names.len() > sample::FILES_MAX {
        schema.warnings.push(format!(
            "the columns were inferred from {} of {} files; if other files have more columns, declare the table to read \
             them",
            sample::FILES_MAX,
            sample.all_names.len()
        ));
    }
    Ok(fields)
}

/// Returns the columns for which every file is in a directory `name=value`, unless the files store them too.
fn partition_columns(paths: &[String], stored: &Fields) -> Vec<(String, String)> {
    let column = |name: &str| {
        let mut column_type = ColumnType::Unknown;
        for path in paths {
            let (_, value) = partition_values(path).find(|(other, _)| *other == name)?;
            if !value.is_empty() && !is_null_partition(value, DEFAULT_NAME) {
                column_type.merge(scalars::of_text(value), OnConflict::UseString).ok()?;
            }
        }
        let is_supported = matches!(column_type, ColumnType::Integer { .. } | ColumnType::Boolean | ColumnType::Date);
        Some((unescape(name)?, if is_supported { column_type } else { ColumnType::String }.to_string()))
    };
    let names = paths.iter().take(1).flat_map(|path| partition_values(path)).map(|(name, _)| name);
    names.filter_map(column).filter(|(name, _)| !name.is_empty() && !stored.contains(name)).collect()
}

fn partition_values(path: &str) -> impl Iterator<Item = (&str, &str)> {
    let directories = path.rsplit_once('/').map_or("", |(directories, _)| directories);
    directories.split('/').filter_map(|directory| directory.split_once('='))
}
