//! Finds the columns and nested fields that no JSON record of a log has, which usually means that their names are misspelt.
//!
//! Only the first records are searched for a name, so the check costs nothing afterwards.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow_schema::{DataType, Field};
use serde_json::Value;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::Error;

use super::registry::SchemaType;
use super::registry::frame::Frame;

/// The number of records after which a column counts as absent.
const RECORDS_AWAITED: usize = 20;
/// The number of records in which names are searched. Afterwards, only a value ends an absence.
const RECORDS_SEARCHED: usize = 1_000;

/// The place of the rows in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowPlace {
    /// The record is a row, or an array of rows.
    Root,
    /// The rows are members of a change event.
    Envelope,
}

/// The fields that no record has had so far.
pub(super) struct AbsentColumns {
    fields: Vec<AwaitedField>,
    place: RowPlace,
    records: usize,
}

struct AwaitedField {
    /// The names of the column and of the nested fields that lead to this one.
    path: Vec<String>,
    /// The number of rows that could have had the field.
    rows: usize,
}

/// A change in whether a column counts as absent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Absence {
    Begins(String),
    Ends(String),
}

impl AbsentColumns {
    pub(super) fn new<'f>(columns: impl Iterator<Item = &'f Field>, place: RowPlace) -> Self {
        let fields = columns.flat_map(paths).map(|path| AwaitedField { path, rows: 0 }).collect();
        Self { fields, place, records: 0 }
    }

    /// Examines a batch of records and the rows that they have yielded.
    pub(super) fn observe(&mut self, records: &[&[u8]], rows: &RecordBatch) -> Vec<Absence> {
        let mut found: Vec<_> = self.fields.extract_if(.., |field| value_count(rows, &field.path) > 0).collect();
        // A field whose value is null is not absent.
        for record in records.iter().take(RECORDS_SEARCHED.saturating_sub(self.records)) {
            let record = Frame::prefixed(SchemaType::Json, record).map_or(*record, |frame| frame.payload);
            if !self.fields.is_empty()
                && let Ok(record) = serde_json::from_slice::<Value>(record)
            {
                found.extend(self.fields.extract_if(.., |field| has_member(&record, &field.path, self.place)));
            }
        }
        self.records = self.records.saturating_add(records.len());
        let ended = found.iter().filter(|field| field.rows >= RECORDS_AWAITED);
        let mut changes: Vec<_> = ended.map(|field| Absence::Ends(field.path.join("."))).collect();
        for field in self.fields.iter_mut().filter(|field| field.rows < RECORDS_AWAITED) {
            field.rows += value_count(rows, &field.path[..field.path.len() - 1]);
            changes.extend((field.rows >= RECORDS_AWAITED).then(|| Absence::Begins(field.path.join("."))));
        }
        changes
    }
}

/// Returns the paths of a field and of all fields of its nested rows.
fn paths(field: &Field) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new()];
    if let DataType::Struct(nested) = field.data_type() {
        all.extend(nested.iter().flat_map(|nested| paths(nested)));
    }
    all.iter_mut().for_each(|path| path.insert(0, field.name().clone()));
    all
}

/// Counts the rows in which the field at `path` is not NULL. Every row has the empty path.
fn value_count(rows: &RecordBatch, path: &[String]) -> usize {
    let Some((column, nested)) = path.split_first() else { return rows.num_rows() };
    let mut values: Option<&ArrayRef> = rows.column_by_name(column);
    for name in nested {
        values = values.and_then(|values| values.as_struct_opt()?.column_by_name(name));
    }
    values.map_or(0, |values| values.len() - values.null_count())
}

fn has_member(value: &Value, path: &[String], place: RowPlace) -> bool {
    match (value, path) {
        (_, []) => true,
        (Value::Array(rows), _) => rows.iter().any(|row| has_member(row, path, place)),
        (Value::Object(members), [name, rest @ ..]) => {
            members.get(name).is_some_and(|member| has_member(member, rest, RowPlace::Root))
                || (place == RowPlace::Envelope && members.values().any(|member| has_member(member, path, place)))
        }
        _ => false,
    }
}

impl Absence {
    /// Raises or clears the warning about the column.
    pub(super) fn report(&self, table: &str, warnings: &SourceWarnings) {
        let (Self::Begins(column) | Self::Ends(column)) = self;
        let key = format!("absent column {column}");
        if matches!(self, Self::Ends(_)) {
            return warnings.clear(&key);
        }
        let message = format!("table {table}: no record has had the field {column}, so the column is NULL");
        warnings
            .raise(&key, Error::not_found(message).with_hint("Check the spelling and the letter case of its name."));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int32Array, StructArray};

    use super::*;

    fn watching(rows: &RecordBatch, place: RowPlace) -> AbsentColumns {
        AbsentColumns::new(rows.schema_ref().fields().iter().map(AsRef::as_ref), place)
    }

    #[test]
    fn a_name_counts_only_at_its_own_place() {
        let nulls = || Arc::new(Int32Array::new_null(20)) as ArrayRef;
        let user = StructArray::try_from(vec![("nmae", nulls())]).unwrap();
        let rows = RecordBatch::try_from_iter([("id", nulls()), ("user", Arc::new(user) as ArrayRef)]).unwrap();
        let record: &[u8] = br#"{"after": {"id": null}, "user": {"name": 1}}"#;
        let begins = |name: &str| Absence::Begins(name.to_owned());
        let observed = |place| watching(&rows, place).observe(&[record; 20], &rows);
        assert_eq!(observed(RowPlace::Root), [begins("id"), begins("user.nmae")]);
        assert_eq!(observed(RowPlace::Envelope), [begins("user.nmae")]);
    }

    #[test]
    fn a_column_is_absent_until_it_has_a_value_unless_records_name_it() {
        let rows = |count: usize, value: Option<i32>| {
            let column = |value| Arc::new(Int32Array::from(vec![value; count])) as ArrayRef;
            RecordBatch::try_from_iter([("userid", column(value)), ("note", column(None))]).unwrap()
        };
        let record: &[u8] = br#"{"userId": 1, "note": null}"#;
        let mut absent = watching(&rows(0, None), RowPlace::Root);
        assert_eq!(absent.observe(&[record; 19], &rows(19, None)), []);
        assert_eq!(absent.observe(&[record], &rows(1, None)), [Absence::Begins("userid".to_owned())]);
        assert_eq!(absent.observe(&[record], &rows(1, None)), []);
        assert_eq!(absent.observe(&[br#"{"userid": 1}"#], &rows(1, Some(1))), [Absence::Ends("userid".to_owned())]);

        let mut absent = watching(&rows(0, None), RowPlace::Root);
        assert_eq!(absent.observe(&[record; 20], &rows(20, None)), [Absence::Begins("userid".to_owned())]);
        let null: &[u8] = br#"{"userid": null}"#;
        assert_eq!(absent.observe(&[null], &rows(1, None)), [Absence::Ends("userid".to_owned())]);
    }
}
