//! Hashes rows so that a result and its copy in a database are equal, even if the database has changed the form of a value.

use std::hash::{DefaultHasher, Hash, Hasher};

use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use weir_types::{Error, Result};

/// The hashes of the rows of one batch. They are comparable within one process.
pub struct RowHashes<'a> {
    batch: &'a RecordBatch,
    formatters: Vec<ArrayFormatter<'a>>,
}

impl<'a> RowHashes<'a> {
    /// # Errors
    /// `INTERNAL` if a column has a type that cannot be displayed.
    pub fn new(batch: &'a RecordBatch) -> Result<Self> {
        let formatters = batch.columns().iter().map(|it| ArrayFormatter::try_new(it, &FormatOptions::default()));
        let formatters = formatters
            .collect::<Result<_, _>>()
            .map_err(|error| Error::internal("could not compare rows").with_detail(error.to_string()))?;
        Ok(Self { batch, formatters })
    }

    /// Returns a value as a string, or `None` if it is NULL.
    pub fn value(&self, row: usize, column: usize) -> Option<String> {
        let formatter = self.formatters.get(column)?;
        self.batch.column(column).is_valid(row).then(|| formatter.value(row).to_string())
    }

    /// Returns the hash of a row.
    pub fn hash(&self, row: usize) -> u64 {
        let mut hasher = DefaultHasher::new();
        (0..self.formatters.len()).for_each(|column| self.value(row, column).map(normalized).hash(&mut hasher));
        hasher.finish()
    }
}

/// Removes the differences that a database introduces when it stores a string as JSON or as a time.
fn normalized(value: String) -> String {
    if value.starts_with(['{', '['])
        && let Ok(mut document) = serde_json::from_str::<serde_json::Value>(&value)
    {
        document.sort_all_objects();
        return document.to_string();
    }
    let is_time = value.matches(':').count() == 2 && value.chars().all(|c| c.is_ascii_digit() || "-:. ".contains(c));
    if is_time && value.contains('.') { value.trim_end_matches('0').trim_end_matches('.').to_owned() } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_times_are_compared_by_value() {
        let is_same = |[one, other]: [&str; 2]| normalized(one.to_owned()) == normalized(other.to_owned());
        let same =
            [["12:00:00.500", "12:00:00.5"], ["12:00:10.000", "12:00:10"], [r#"{"b":1,"a":2}"#, r#"{"a": 2, "b": 1}"#]];
        assert_eq!(same.map(is_same), [true; 3]);
        assert_eq!([["1.50", "1.5"], ["12:00:10", "12:00:1"], ["[1]", "[2]"]].map(is_same), [false; 3]);
    }
}
