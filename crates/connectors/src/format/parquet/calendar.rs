//! Detects dates that Spark wrote in its legacy calendar, which is Julian before 15 October 1582. Weir reads every date in the
//! proleptic Gregorian calendar, so such dates are several days off.

use arrow::array::{Array, AsArray, make_array};
use arrow::compute::{cast, min};
use arrow::datatypes::Date32Type;
use arrow_schema::DataType;
use parquet::file::metadata::{FileMetaData, KeyValue};

/// 15 October 1582, in days since 1970.
const FIRST_GREGORIAN_DAY: i32 = -141_427;

/// Returns whether the file was written by Spark before version 3, or by a later version in its legacy mode.
pub(super) fn is_legacy(file: &FileMetaData) -> bool {
    let marks_legacy = |KeyValue { key, value }: &KeyValue| match key.as_str() {
        "org.apache.spark.legacyDateTime" | "org.apache.spark.legacyINT96" => true,
        "org.apache.spark.version" => value.as_deref().is_some_and(|version| version.starts_with("2.")),
        _ => false,
    };
    file.key_value_metadata().is_some_and(|entries| entries.iter().any(marks_legacy))
}

/// Returns whether a column has a date or timestamp, at any depth, on which the two calendars disagree.
pub(super) fn has_julian_dates(column: &dyn Array) -> bool {
    match column.data_type() {
        DataType::Date32 | DataType::Timestamp(..) => cast(column, &DataType::Date32)
            .is_ok_and(|days| min(days.as_primitive::<Date32Type>()).is_some_and(|day| day < FIRST_GREGORIAN_DAY)),
        _ => column.to_data().child_data().iter().any(|child| has_julian_dates(&make_array(child.clone()))),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Date32Array, RecordBatch};
    use parquet::arrow::ArrowWriter;

    use super::super::read::Reader;
    use super::*;

    #[test]
    fn only_old_dates_of_a_legacy_file_are_reported() {
        for (key, value, day, expected) in [
            ("org.apache.spark.legacyDateTime", "", FIRST_GREGORIAN_DAY - 1, true),
            ("org.apache.spark.legacyDateTime", "", FIRST_GREGORIAN_DAY, false),
            ("org.apache.spark.version", "2.4.8", FIRST_GREGORIAN_DAY - 1, true),
            ("org.apache.spark.version", "3.5.1", FIRST_GREGORIAN_DAY - 1, false),
        ] {
            let rows =
                RecordBatch::try_from_iter([("d", Arc::new(Date32Array::from(vec![0, day])) as ArrayRef)]).unwrap();
            let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
            writer.append_key_value_metadata(KeyValue::new(key.to_owned(), value.to_owned()));
            writer.write(&rows).unwrap();
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&writer.into_inner().unwrap()).unwrap();
            let mut reader = Reader::open(file, rows.schema(), 0, 10).unwrap();
            let read = reader.next().unwrap().unwrap();
            assert_eq!(reader.has_shifted_dates(&read), expected, "{key}={value}, day {day}");
        }
    }
}
