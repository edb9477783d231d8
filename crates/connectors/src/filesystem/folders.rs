//! Parses partition directory names in the style of Hive and Flink: `dt=2026-01-01/hm=00%3A05`.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow_schema::DataType;
use weir_connector_control::filesystem::partition_names::{DEFAULT_NAME, unescape};
use weir_formats::parquet::fields::equals_ignoring_case;
use weir_functions::types;
use weir_types::{Code, Error, Result, partition};

use crate::format::strict;

/// Rejects a partition value that the cast to its column's type would turn into NULL or, with `is_strict`, change. `column`
/// repeats the value of the metadata `key` for the rows of one file.
///
/// # Errors
/// `MALFORMED_RECORD` naming the column and the value.
pub(super) fn check_partition_type(key: &str, column: &ArrayRef, data_type: &DataType, is_strict: bool) -> Result<()> {
    let Some((_, name)) = partition::parse_key(key) else { return Ok(()) };
    let Some(value) = column.as_string_opt::<i32>().and_then(|values| values.iter().next().flatten()) else {
        return Ok(());
    };
    // Some writers name the partition of NULL in one of these ways.
    let means_null = value.is_empty() || value.eq_ignore_ascii_case("null") || value == DEFAULT_NAME;
    let is_changed = || {
        strict::loses_information(value, data_type) || (data_type.is_integer() && value.trim().parse::<i64>().is_err())
    };
    let is_valid = || cast(&column.slice(0, 1), data_type).is_ok_and(|value| value.is_valid(0));
    if means_null || (is_valid() && !(is_strict && is_changed())) {
        return Ok(());
    }
    let message = format!("the partition value '{value}' of column '{name}' is not a valid {}", types::name(data_type));
    let hint = "Declare the column as STRING, or set 'partition.default-name' if the value stands for NULL.";
    let hint = if is_strict { format!("{} {hint}", strict::hint(name)) } else { hint.to_owned() };
    Err(Error::new(Code::MalformedRecord, message).with_hint(hint))
}

/// Returns the value of partition column `name` from a file's table-relative path.
///
/// # Errors
/// `INVALID_ARGUMENT` if the path has no directory for the column.
pub(super) fn value_in(path: &str, name: &str) -> Result<String> {
    let directories = path.rsplit_once('/').map_or("", |(directories, _)| directories);
    let find = |is_column: &dyn Fn(&str) -> bool| {
        directories.split('/').find_map(|directory| {
            let (found, value) = directory.split_once('=')?;
            is_column(&unescape(found)?).then(|| unescape(value))
        })
    };
    // Hive writes the names of columns in lower case.
    let value = find(&|found| found == name).or_else(|| find(&|found| equals_ignoring_case(found, name)));
    value.flatten().ok_or_else(|| {
        Error::invalid(format!("{path} is not in a partition directory of column '{name}'")).with_hint(format!(
            "The table is PARTITIONED BY this column, so its files must be in directories named {name}=VALUE."
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_connector_control::filesystem::partition_names::push_directory;

    #[test]
    fn a_partition_is_found_in_another_case_unless_the_exact_name_exists() {
        assert_eq!(value_in("eventdate=a/part", "eventDate").unwrap(), "a");
        assert_eq!(value_in("eventdate=a/eventDate=b/part", "eventDate").unwrap(), "b");
    }

    #[test]
    fn an_inferred_type_changes_no_partition_value() {
        let key = partition::key(0, "p");
        let is_accepted = |value: &str, data_type: &DataType, is_strict: bool| {
            let column: ArrayRef = std::sync::Arc::new(arrow::array::StringArray::from(vec![value]));
            check_partition_type(&key, &column, data_type, is_strict).is_ok()
        };
        for (value, data_type) in [("01067", DataType::Int64), ("2026-01-02 10:00:00", DataType::Date32)] {
            assert_eq!([false, true].map(|is_strict| is_accepted(value, &data_type, is_strict)), [true, false]);
        }
        assert_eq!(["1.5", "-15"].map(|value| is_accepted(value, &DataType::Int64, true)), [false, true]);
    }

    #[test]
    fn a_column_that_begins_with_a_dot_does_not_hide_its_partitions() {
        let mut path = String::new();
        push_directory(".p", ".a", &mut path);
        assert_eq!(path, "%2Ep=.a");
        assert_eq!(value_in("%2Ep=.a/part", ".p").unwrap(), ".a");
    }

    #[test]
    fn partition_directory_names_round_trip() {
        let mut path = String::new();
        push_directory("dt", "2026-01-01", &mut path);
        path.push('/');
        push_directory("h:m", "00:05 = ä/%", &mut path);
        assert_eq!(path, "dt=2026-01-01/h%3Am=00%3A05 %3D ä%2F%25");
        let file = format!("{path}/part-0.csv");
        assert_eq!(value_in(&file, "dt").unwrap(), "2026-01-01");
        assert_eq!(value_in(&file, "h:m").unwrap(), "00:05 = ä/%");
        assert_eq!(value_in("x=100%/a", "x").unwrap(), "100%");
        for outside in ["part-0.csv", "dt=1", "hm=1/part-0"] {
            let error = value_in(outside, "dt").unwrap_err();
            assert_eq!(error.message, format!("{outside} is not in a partition directory of column 'dt'"));
        }
    }
}
