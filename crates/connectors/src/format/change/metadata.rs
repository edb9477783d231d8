//! The metadata columns of change formats, such as `source.table`. Every row of an event gets the values from its envelope.
//!
//! The decoder produces these columns along with the physical ones. It recognises them by the names that [`column_name`] gives.

use arrow_schema::Schema;
use weir_connector_kinds::formats;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::json_event::all_members;
use super::{Producer, is_envelope_column};
use crate::format::columns::ValueEncoding;
use crate::format::json::Objects;
use crate::format::json_text::Cursor;
use crate::format::rows::Rows;
use crate::format::times::{SECONDS_A_DAY, Units};
use crate::format::{self, DecodeError};

const COLUMN_PREFIX: &str = "$metadata:";

/// Returns the name of the decoder's column for a metadata key, or `None` if the key belongs to the connector.
pub(in crate::format) fn column_name(key: &str) -> Option<String> {
    let key = key.strip_prefix("value.").unwrap_or(key);
    let is_of_format = formats::ALL.iter().any(|format| format.metadata.iter().any(|(known, _)| *known == key));
    is_of_format.then(|| format!("{COLUMN_PREFIX}{key}"))
}

/// The inverse of [`column_name`].
pub(super) fn key_of_column(name: &str) -> Option<&str> {
    name.strip_prefix(COLUMN_PREFIX)
}

/// The location of a metadata value within an event.
#[derive(Clone, Copy)]
enum Location {
    /// A member of the envelope.
    Member(&'static str),
    /// A member of Debezium's `source`.
    Source(&'static str),
    /// The Kafka Connect schema that accompanies the envelope.
    Schema,
}

fn location(producer: Producer, key: &str) -> Option<Location> {
    use Location::{Member, Source};
    use Producer::{Canal, Debezium, GoldenGate, Maxwell};
    Some(match (producer, key) {
        (Debezium, "schema") => Location::Schema,
        (Debezium, "ingestion-timestamp") => Member("ts_ms"),
        (Debezium, "source.timestamp") => Source("ts_ms"),
        (Debezium, "source.database") => Source("db"),
        (Debezium, "source.schema") => Source("schema"),
        (Debezium, "source.table") => Source("table"),
        (Debezium, "source.properties") => Member("source"),
        (Canal | Maxwell, "database") => Member("database"),
        (Canal | Maxwell | GoldenGate, "table") => Member("table"),
        (Canal | Maxwell, "ingestion-timestamp") => Member("ts"),
        (Canal, "event-timestamp") => Member("es"),
        (Canal, "sql-type") => Member("sqlType"),
        (Canal, "pk-names") => Member("pkNames"),
        (Maxwell, "primary-key-columns") => Member("primary_key_columns"),
        (GoldenGate, "primary-keys") => Member("primary_keys"),
        (GoldenGate, "ingestion-timestamp") => Member("current_ts"),
        (GoldenGate, "event-timestamp") => Member("op_ts"),
        _ => return None,
    })
}

/// Fills the metadata columns that a query reads.
pub(in crate::format) struct MetadataReader {
    /// The index of each metadata column among the envelope columns, and the location of its value.
    columns: Vec<(usize, Location)>,
    /// The unit of numeric timestamps.
    timestamps: ValueEncoding,
    objects: Objects,
}

impl MetadataReader {
    /// Creates a reader for the metadata columns in `schema`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a key that the table's format does not have.
    pub(in crate::format) fn new(spec: &ConnectorSpec, schema: &Schema) -> Result<Self> {
        let producer = Producer::of(spec);
        let mut columns = Vec::new();
        for (index, field) in schema.fields().iter().filter(|field| is_envelope_column(field)).enumerate() {
            let Some(key) = key_of_column(field.name()) else { continue };
            let unknown = || Error::invalid(format!("format '{}' has no metadata '{key}'", format::name(spec)));
            columns.push((index, location(producer, key).ok_or_else(unknown)?));
        }
        let per_second = if producer == Producer::Maxwell { 1 } else { 1000 };
        Ok(Self {
            columns,
            timestamps: ValueEncoding::Counting(Units::all(SECONDS_A_DAY * per_second)),
            objects: Objects::default(),
        })
    }

    /// Returns whether the query reads no metadata.
    pub(in crate::format) fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Appends the metadata of an event to the rows that it has produced. `envelope` and `schema` are JSON.
    ///
    /// # Errors
    /// If a value does not have the type of its column.
    #[inline]
    pub(in crate::format) fn append(
        &mut self,
        envelope: &str,
        schema: Option<&str>,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        if self.is_empty() {
            return Ok(());
        }
        for &(index, location) in &self.columns {
            if let Location::Schema = location {
                fill(&mut self.objects, self.timestamps, index, schema, rows)?;
            }
        }
        let mut result = Ok(());
        all_members(envelope, |name, value| {
            result = self.append_member(name, value, rows);
            result.is_ok()
        })?;
        result?;
        self.columns.iter().try_for_each(|(index, _)| fill(&mut self.objects, self.timestamps, *index, None, rows))
    }

    fn append_member(&mut self, name: &str, value: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        for &(index, location) in &self.columns {
            let value = match location {
                Location::Member(member) if member == name => Some(value),
                Location::Source(member) if name == "source" && value != "null" => {
                    Cursor::new(value).members([member])?[0]
                }
                _ => continue,
            };
            fill(&mut self.objects, self.timestamps, index, value, rows)?;
        }
        Ok(())
    }
}

/// Appends this JSON value, or NULL, for every row that has no value in the envelope column yet.
fn fill(
    objects: &mut Objects,
    timestamps: ValueEncoding,
    index: usize,
    value: Option<&str>,
    rows: &mut Rows,
) -> Result<(), DecodeError> {
    let count = rows.len();
    let column = &mut rows.envelope.all[index];
    column.expect(timestamps);
    for _ in column.len()..count {
        match value {
            Some(value) => objects.value(column, &mut Cursor::new(value), &mut rows.misfits)?,
            None => column.push_null()?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::tests::options;

    #[test]
    fn every_key_of_a_format_has_a_location() {
        for format in formats::ALL {
            let producer = Producer::of(&options(&[("format", format.name)]));
            for (key, _) in format.metadata {
                assert!(location(producer, key).is_some(), "{}: {key}", format.name);
            }
        }
    }

    #[test]
    fn no_connector_shares_a_key_with_a_format() {
        for kind in weir_connector_kinds::ALL {
            for (key, _) in kind.descriptor().metadata {
                assert_eq!(column_name(key), None, "{kind}");
            }
        }
    }
}
