//! The conditions by which a decoder recognises rows that the query drops, and the strings that it then need not store.
//! The planner passes them in an internal table option.
//!
//! The decoder still validates and emits every row, so errors, positions and watermarks do not depend on this filter.
//! The exception is a strict CSV table, whose types come from a sample: a value in a column that is not read cannot fail it.

use serde::{Deserialize, Serialize};
use weir_types::connector::settings::{Setting, SettingName};
use weir_types::graph::ConnectorSpec;

use crate::row_group_filter::Bound;

/// The option that holds the filter. Table definitions cannot set it.
pub const ROW_FILTER: Setting<RowFilter> = Setting::json(SettingName::RowFilter);

/// The name of a column, followed by the names of nested ROW fields.
pub type FieldPath = Vec<String>;

/// The filter of a table scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFilter {
    /// The ranges that contain every row that the query keeps.
    pub ranges: Vec<FieldRange>,
    /// The strings that the query reads only in the rows that it keeps.
    pub filtered: Vec<FieldPath>,
    /// The strings that the query never reads, and such columns of other types in a strict CSV table. Only the scans of positional formats have such fields.
    pub unread: Vec<FieldPath>,
}

/// An inclusive range of a field's values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRange {
    /// The field.
    pub path: FieldPath,
    /// The least wanted value.
    pub lower: Option<Bound>,
    /// The greatest wanted value.
    pub upper: Option<Bound>,
}

impl RowFilter {
    /// Returns the filter in a table's options. A filter in an unknown form is ignored, which only costs time.
    pub fn of(table: &ConnectorSpec) -> Self {
        table.setting(&ROW_FILTER).unwrap_or_default()
    }

    /// Stores the filter in a table's options, unless it is empty.
    pub fn store(&self, table: &mut ConnectorSpec) {
        if *self != Self::default() {
            table.set(&ROW_FILTER, self);
        }
    }
}
