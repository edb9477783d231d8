//! Handles tombstones in upsert tables: a record with an empty value deletes the row of its key.
//!
//! Each tombstone is given a JSON value with the key columns and the delete marker, so that it can be decoded like any
//! other record.

use std::collections::BTreeMap;

use arrow_schema::{DataType, Schema};
use serde_json::value::RawValue;
use weir_store_client::Record;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::graph::ConnectorSpec;

/// Converts the keys of tombstones to JSON rows.
pub(super) struct Deletes {
    columns: Vec<String>,
    /// Whether the key is a single STRING column, which is stored without JSON quoting.
    is_text: bool,
}

impl Deletes {
    pub(super) fn new(spec: &ConnectorSpec, schema: &Schema) -> Self {
        let columns: Vec<String> = spec.text(KEY_FIELDS).unwrap_or_default().split(';').map(str::to_owned).collect();
        let is_text = match columns.as_slice() {
            [column] => schema.field_with_name(column).is_ok_and(|field| *field.data_type() == DataType::Utf8),
            _ => false,
        };
        Self { columns, is_text }
    }

    /// Returns a JSON value for each tombstone, by record index. A tombstone without a valid key gets none, and is
    /// therefore treated as malformed.
    pub(super) fn rows(&self, records: &[Record<'_>]) -> BTreeMap<usize, Vec<u8>> {
        let empty = records.iter().enumerate().filter(|(_, record)| record.value.is_empty());
        empty.filter_map(|(index, record)| Some((index, self.row(record.key?)?))).collect()
    }

    /// Builds the JSON row for a key. Key fields are copied verbatim, so numbers keep all their digits.
    fn row(&self, key: &[u8]) -> Option<Vec<u8>> {
        let text;
        let values: Vec<&RawValue> = match self.columns.as_slice() {
            [_] if self.is_text => {
                text = serde_json::value::to_raw_value(std::str::from_utf8(key).ok()?).ok()?;
                vec![&text]
            }
            [_] => vec![serde_json::from_slice(key).ok()?],
            _ => serde_json::from_slice(key).ok()?,
        };
        if values.len() != self.columns.len() {
            return None;
        }
        let deleted = serde_json::value::to_raw_value(&true).ok()?;
        let row: BTreeMap<&str, &RawValue> =
            (self.columns.iter().map(String::as_str).zip(values)).chain([(DELETED_COLUMN, deleted.as_ref())]).collect();
        serde_json::to_vec(&row).ok()
    }
}

#[cfg(test)]
mod tests {
    use arrow_schema::Field;
    use weir_connector_kinds::stream_store::KIND;

    use super::*;

    #[test]
    fn an_empty_record_is_the_row_of_its_key_and_a_mark() {
        let schema = Schema::new(vec![Field::new("a", DataType::Utf8, false), Field::new("b", DataType::Int64, false)]);
        let of = |columns: &str| {
            let options = BTreeMap::from([(KEY_FIELDS.to_owned(), columns.to_owned())]);
            Deletes::new(&ConnectorSpec { kind: KIND, options }, &schema)
        };
        let record = |key, value| Record { key, value, event_time_ms: None };
        let rows = |deletes: Deletes, records: &[Record<'_>]| -> Vec<(usize, String)> {
            let rows = deletes.rows(records).into_iter();
            rows.map(|(index, row)| (index, String::from_utf8(row).unwrap())).collect()
        };
        let records =
            [record(Some(b"x".as_slice()), b"{}".as_slice()), record(Some(b"say \"x\""), b""), record(None, b"")];
        assert_eq!(rows(of("a"), &records), [(1, r#"{"$deleted":true,"a":"say \"x\""}"#.to_owned())]);
        assert_eq!(rows(of("b"), &[record(Some(b"7"), b"")]), [(0, r#"{"$deleted":true,"b":7}"#.to_owned())]);
        let decimal = "1234567890123456789012345678.90";
        let expected = format!(r#"{{"$deleted":true,"b":{decimal}}}"#);
        assert_eq!(rows(of("b"), &[record(Some(decimal.as_bytes()), b"")]), [(0, expected)]);
        let both = [record(Some(br#"["x",7]"#.as_slice()), b"".as_slice()), record(Some(br#"["x"]"#), b"")];
        assert_eq!(rows(of("a;b"), &both), [(0, r#"{"$deleted":true,"a":"x","b":7}"#.to_owned())]);
    }
}
