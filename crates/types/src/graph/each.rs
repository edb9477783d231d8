//! Specifications of lookup joins and `UNNEST`, which join each input row with rows that are derived from that row
//! alone.

use arrow_schema::SchemaRef;
use serde::{Deserialize, Serialize};

use super::validate::Columns;
use super::{AssignedWindows, CalcSpec, ScalarExpr, SourceSpec};
use crate::error::Result;

/// A lookup join (`JOIN table FOR SYSTEM_TIME AS OF proctime`), which joins each row with the table's contents at the
/// time the row arrives. The output has the input's columns, followed by the table's.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LookupJoinSpec {
    /// The scan of the lookup table.
    pub table: SourceSpec,
    /// The schema of the scan's output.
    pub scanned: SchemaRef,
    /// The filter and projection that select the rows and columns to keep in memory.
    pub calc: CalcSpec,
    /// The schema of the in-memory rows.
    pub schema: SchemaRef,
    /// The join keys, as pairs of an input column and an in-memory column of the same type.
    pub keys: Vec<(usize, usize)>,
    /// The in-memory columns by which a newer row replaces an older one. If empty, all rows are kept.
    pub primary_key: Vec<usize>,
    /// Whether input rows without a match are emitted, padded with nulls.
    pub outer: bool,
    /// The input columns to emit.
    pub input_columns: Vec<usize>,
    /// The in-memory columns to emit.
    pub table_columns: Vec<usize>,
}

/// `UNNEST`, which emits each input row once per array element or map entry. The output has the input's columns,
/// followed by the element's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnnestSpec {
    /// The input's column with the array or map, or with the event time if there are `windows`.
    pub column: usize,
    /// Whether rows without elements are emitted, padded with nulls.
    pub outer: bool,
    /// The input columns to emit.
    pub input_columns: Vec<usize>,
    /// The element columns to emit. The available columns are a `ROW`'s fields, a map's key and value, or the element
    /// itself, followed by the element's 1-based position.
    pub element_columns: Vec<usize>,
    /// A predicate over the output columns that each element must satisfy. A row with no matching element is treated as
    /// a row without elements.
    pub condition: Option<ScalarExpr>,
    /// Set for a window assigner, whose elements are the windows that contain a row. Their columns are the start, the end
    /// and the last instant. Its only consumer is a group aggregate that has these columns among its keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub windows: Option<AssignedWindows>,
}

impl LookupJoinSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let width = self.schema.fields().len();
        columns.reads(0, self.keys.iter().map(|(column, _)| *column).chain(self.input_columns.iter().copied()))?;
        let read = self.keys.iter().map(|(_, column)| column).chain(&self.primary_key).chain(&self.table_columns);
        columns.in_range(read.copied(), width)?;
        columns.produces(self.input_columns.len() + self.table_columns.len())
    }
}

impl UnnestSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.reads(0, std::iter::once(self.column).chain(self.input_columns.iter().copied()))?;
        columns.produces(self.input_columns.len() + self.element_columns.len())
    }
}
