//! Infers the columns of a stream or a topic from its oldest records.

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::{CSV_STRICT, JSON_STRICT};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::sample::{FILES_MAX, TEXT_BYTES, TEXT_RECORDS};
use super::{csv, json, override_types, set_columns};

/// The prefix that the format options of a table have if it sets `value.format`.
const VALUE_PREFIX: &str = "value.";

/// The values of the first records of some partitions. Its size is limited like the sample of text files.
#[derive(Debug, Default)]
pub struct RecordSample {
    values: Vec<Vec<u8>>,
    /// The number of partitions that share the limits.
    partitions: usize,
    /// The number and the size of the records of the current partition.
    partition_records: usize,
    partition_bytes: usize,
}

impl RecordSample {
    /// Creates an empty sample, and removes those of the non-empty `partitions` that it does not need.
    pub(crate) fn of<T>(partitions: &mut Vec<T>) -> Self {
        partitions.truncate(FILES_MAX);
        Self { partitions: partitions.len(), ..Self::default() }
    }

    pub(crate) fn begin_partition(&mut self) {
        self.partition_records = 0;
        self.partition_bytes = 0;
    }

    /// Returns whether the current partition has contributed its share.
    pub(crate) fn is_partition_full(&self) -> bool {
        self.partition_records * self.partitions >= TEXT_RECORDS
            || (self.partition_bytes * self.partitions) as u64 >= TEXT_BYTES
    }

    /// Adds as many values as the share of the current partition allows. Tombstones, which are empty, only count.
    pub(crate) fn extend<'v>(&mut self, values: impl Iterator<Item = &'v [u8]>) {
        for value in values {
            if self.is_partition_full() {
                return;
            }
            self.partition_records += 1;
            self.partition_bytes += value.len();
            self.values.extend((!value.trim_ascii().is_empty()).then(|| value.to_vec()));
        }
    }
}

/// Infers the schema of a table from a sample of its records. The default format is JSON.
///
/// # Errors
/// `NOT_FOUND` if the sample has no fields; `MALFORMED_RECORD` if a record is invalid; `UNSUPPORTED` for other formats.
pub fn infer_from_records(table: &ConnectorSpec, sample: &RecordSample) -> Result<FileSchema> {
    let prefix = if table.text("format").is_none() && table.text("value.format").is_some() { VALUE_PREFIX } else { "" };
    let unprefixed =
        |(key, value): (&String, &String)| (key.trim_start_matches(VALUE_PREFIX).to_owned(), value.clone());
    let table = &ConnectorSpec { kind: table.kind, options: table.options.iter().map(unprefixed).collect() };
    let format = table.text("format").unwrap_or("json");
    let mut schema = FileSchema::default();
    schema.options.insert("format".to_owned(), format.to_owned());
    let fields = match format {
        "json" => {
            schema.options.insert(JSON_STRICT.to_owned(), "true".to_owned());
            if sample.values.iter().any(|value| matches!(value[..], [0, _, _, _, _, b'{', ..])) {
                return Err(Error::new(Code::MalformedRecord, "the records begin with the schema id of a registry")
                    .with_hint("Set 'format' = 'json-registry', and 'json-registry.url' to the schema registry."));
            }
            let texts: Vec<_> = sample.values.iter().map(|value| String::from_utf8_lossy(value)).collect();
            let mut records = json::RecordTypes::new(table)?;
            let numbered = (1..).zip(texts.iter().map(|text| &**text));
            records.add_records(numbered, "could not infer the schema from sampled record", |_| false)?;
            records.into_fields(table, &mut schema)
        }
        "csv" => {
            schema.options.insert(CSV_STRICT.to_owned(), "true".to_owned());
            csv::fields_of_records(&sample.values, table, &mut schema)?
        }
        other => {
            return Err(Error::new(Code::Unsupported, format!("the columns of format '{other}' cannot be inferred"))
                .with_hint("Declare them. Inference from records supports the formats 'json' and 'csv'."));
        }
    };
    if fields.is_empty() {
        return Err(Error::not_found("the table has no records from which to infer columns")
            .with_hint("Append some records first, or declare the columns."));
    }
    set_columns(&fields, table, &mut schema)?;
    override_types(table, format, &mut schema)?;
    let added = std::mem::take(&mut schema.options).into_iter().filter(|(key, _)| !table.options.contains_key(key));
    schema.options = added.map(|(key, value)| (format!("{prefix}{key}"), value)).collect();
    Ok(schema)
}
