//! Finds the columns that no JSON record of a log has, which usually means that their names are misspelt.
//!
//! Only the first records are searched for a name, so the check costs nothing afterwards.

use arrow::array::{Array, RecordBatch};
use arrow_schema::Schema;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::Error;
use weir_types::connector::DELETED_COLUMN;

/// The number of records after which a column counts as absent.
const RECORDS_AWAITED: usize = 20;
/// The number of records in which names are searched. Afterwards, only a value ends an absence.
const RECORDS_SEARCHED: usize = 1_000;

/// The columns that no record has had so far.
pub(super) struct AbsentColumns {
    /// The index and the name of each.
    columns: Vec<(usize, String)>,
    records: usize,
}

/// A change in whether a column counts as absent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Absence {
    Begins(String),
    Ends(String),
}

impl AbsentColumns {
    pub(super) fn new(schema: &Schema) -> Self {
        let names = schema.fields().iter().map(|field| field.name().clone()).enumerate();
        Self { columns: names.filter(|(_, name)| name != DELETED_COLUMN).collect(), records: 0 }
    }

    /// Examines a batch of records and the rows that they have yielded.
    pub(super) fn observe(&mut self, records: &[&[u8]], rows: &RecordBatch) -> Vec<Absence> {
        let has_value = |(index, _): &mut (usize, String)| rows.column(*index).null_count() < rows.num_rows();
        let mut found: Vec<_> = self.columns.extract_if(.., has_value).collect();
        if self.records < RECORDS_SEARCHED {
            // A field whose value is null is not absent.
            found.extend(self.columns.extract_if(.., |(_, name)| {
                let quoted = format!("\"{name}\"");
                records.iter().any(|record| String::from_utf8_lossy(record).contains(&quoted))
            }));
        }
        let was_reported = self.records >= RECORDS_AWAITED;
        self.records = self.records.saturating_add(rows.num_rows());
        if was_reported {
            return found.into_iter().map(|(_, name)| Absence::Ends(name)).collect();
        }
        if self.records < RECORDS_AWAITED {
            return Vec::new();
        }
        self.columns.iter().map(|(_, name)| Absence::Begins(name.clone())).collect()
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

    use arrow::array::{ArrayRef, Int32Array};

    use super::*;

    #[test]
    fn a_column_is_absent_until_it_has_a_value_unless_records_name_it() {
        let rows = |count: usize, value: Option<i32>| {
            let column = |value| Arc::new(Int32Array::from(vec![value; count])) as ArrayRef;
            RecordBatch::try_from_iter([("userid", column(value)), ("note", column(None))]).unwrap()
        };
        let record: &[u8] = br#"{"userId": 1, "note": null}"#;
        let mut absent = AbsentColumns::new(&rows(0, None).schema());
        assert_eq!(absent.observe(&[record; 19], &rows(19, None)), []);
        assert_eq!(absent.observe(&[record], &rows(1, None)), [Absence::Begins("userid".to_owned())]);
        assert_eq!(absent.observe(&[record], &rows(1, None)), []);
        assert_eq!(absent.observe(&[br#"{"userid": 1}"#], &rows(1, Some(1))), [Absence::Ends("userid".to_owned())]);

        let mut absent = AbsentColumns::new(&rows(0, None).schema());
        assert_eq!(absent.observe(&[record; 20], &rows(20, None)), [Absence::Begins("userid".to_owned())]);
        let null: &[u8] = br#"{"userid": null}"#;
        assert_eq!(absent.observe(&[null], &rows(1, None)), [Absence::Ends("userid".to_owned())]);
    }
}
