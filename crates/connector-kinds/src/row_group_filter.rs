//! The value ranges by which a source skips the row groups of Parquet files. The planner derives them from a query's
//! conditions, and passes them in an internal table option. The rows that are read are still filtered.

use serde::{Deserialize, Serialize};
use weir_types::connector::settings::{Setting, SettingName};
use weir_types::graph::ConnectorSpec;

/// The option that holds the filter. Table definitions cannot set it.
pub const ROW_GROUP_FILTER: Setting<String> = Setting::text(SettingName::RowGroups);

/// A value in the representation of its column's type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Bound {
    /// An integer, a date, a timestamp or an unscaled decimal.
    Number(i128),
    /// The bytes of a string.
    Text(Vec<u8>),
}

/// An inclusive range that contains a column's value in every wanted row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnRange {
    /// The index of the column in the scan.
    pub column: usize,
    /// The least wanted value.
    pub lower: Option<Bound>,
    /// The greatest wanted value.
    pub upper: Option<Bound>,
}

/// Stores ranges in a table's options, as `COLUMN:LOWER:UPPER` separated by spaces. A string is `x` and its bytes in
/// hexadecimal.
pub fn store(ranges: &[ColumnRange], table: &mut ConnectorSpec) {
    let encode = |bound: &Option<Bound>| match bound {
        None => String::new(),
        Some(Bound::Number(number)) => number.to_string(),
        Some(Bound::Text(bytes)) => bytes.iter().fold("x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
    };
    let encoded: Vec<_> = ranges
        .iter()
        .map(|range| format!("{}:{}:{}", range.column, encode(&range.lower), encode(&range.upper)))
        .collect();
    if !encoded.is_empty() {
        table.set(&ROW_GROUP_FILTER, &encoded.join(" "));
    }
}

/// Returns the ranges in a table's options. Parts in an unknown form are ignored, which only skips fewer row groups.
pub fn load(table: &ConnectorSpec) -> Vec<ColumnRange> {
    let decode = |text: &str| match text.strip_prefix('x') {
        None => text.parse().ok().map(Bound::Number),
        Some(digits) => {
            let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
            (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>().map(Bound::Text)
        }
    };
    let range = |text: &str| {
        let mut parts = text.split(':');
        Some(ColumnRange {
            column: parts.next()?.parse().ok()?,
            lower: decode(parts.next()?),
            upper: decode(parts.next()?),
        })
    };
    table.text_setting(&ROW_GROUP_FILTER).unwrap_or_default().split(' ').filter_map(range).collect()
}
