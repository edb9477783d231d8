//! Table scans.

use std::collections::BTreeMap;
use std::fmt;

use arrow_schema::SchemaRef;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use super::validate::Columns;
use super::{CalcSpec, CallRound, ScalarExpr};
use crate::connector::{ConnectorKind, MASK, SECRET, has_url_credentials, is_secret_key};
use crate::error::Result;
use crate::event_time::WatermarkLimits;

/// A connector with its options, as validated against its descriptor.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectorSpec {
    /// The connector.
    pub kind: ConnectorKind,
    /// The table's options other than `connector`; every key is known to the connector's descriptor.
    pub options: BTreeMap<String, String>,
}

impl ConnectorSpec {
    /// Returns the options for display, with secrets masked. References to secrets remain visible.
    pub fn shown(&self) -> BTreeMap<&str, &str> {
        let descriptor = self.kind.descriptor();
        let is_secret = |key: &str| {
            descriptor.option(key).is_some_and(|option| {
                // The descriptor cannot mark the secrets among the keys that it accepts by their prefix.
                option.secret || (option.key.ends_with('#') && is_secret_key(key))
            })
        };
        let shown =
            |key: &str, value: &str| value.starts_with(SECRET) || !(is_secret(key) || has_url_credentials(key, value));
        let options = self.options.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        options.map(|(key, value)| (key, if shown(key, value) { value } else { MASK })).collect()
    }
}

impl fmt::Debug for ConnectorSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectorSpec").field("kind", &self.kind).field("options", &self.shown()).finish()
    }
}

/// Serialises the spec for display only, with secrets masked. The output is never deserialised.
impl Serialize for ConnectorSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut spec = serializer.serialize_struct("ConnectorSpec", 2)?;
        spec.serialize_field("kind", &self.kind)?;
        spec.serialize_field("options", &self.shown())?;
        spec.end()
    }
}

/// A table scan: connector, computed columns, watermarks, push-downs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SourceSpec {
    /// The table's name in the script.
    pub table: String,
    /// The connector that produces the rows.
    pub connector: ConnectorSpec,
    /// The columns that the connector must produce: the physical columns and nested fields that the query reads, and
    /// metadata columns.
    pub scan_schema: SchemaRef,
    /// For each column of `scan_schema` that is a metadata column: its index and the metadata key.
    pub metadata: BTreeMap<usize, String>,
    /// Filters of the form `column IN (values)` that the connector applies itself (nexmark's `event_type`).
    pub pushed_filters: Vec<PushedFilter>,
    /// A predicate over metadata columns that are constant within a split. A split that does not satisfy it can be
    /// skipped. The rows that are read are still filtered.
    pub split_filter: Option<ScalarExpr>,
    /// The calls of user-defined functions that the watermark depends on. Each round reads the output of the previous one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<CallRound>,
    /// The computed columns and projection over [`SourceSpec::calc_input`], or `None` to emit the scanned columns unchanged.
    pub calc: Option<CalcSpec>,
    /// Watermarks, over the columns after `calc`.
    pub watermark: Option<WatermarkSpec>,
}

/// `column IN (values)`, applied by the connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedFilter {
    /// A top-level column of the table.
    pub column: String,
    /// The values that satisfy the filter.
    pub values: Vec<i64>,
}

/// A source's watermark strategy. Each split has its own generator, and a subtask emits the minimum over its splits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatermarkSpec {
    /// Index of the rowtime column after the source's `calc`.
    pub column: usize,
    /// The watermark expression over the columns after `calc`: a timestamp of the rowtime column's type.
    pub expr: ScalarExpr,
    /// The constant in ms, if the expression is `rowtime - constant`. A connector that knows the event time of the rows
    /// that it skips (nexmark with a pushed filter) uses this to advance the watermark.
    pub constant_delay_ms: Option<i64>,
    /// The limits that the table's options set.
    #[serde(default, skip_serializing_if = "WatermarkLimits::is_default")]
    pub limits: WatermarkLimits,
}

impl SourceSpec {
    /// Returns the columns that `calc` reads: the output of the last round of calls, or else the scanned columns.
    pub fn calc_input(&self) -> &SchemaRef {
        self.calls.last().map_or(&self.scan_schema, |round| &round.schema)
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let scan = self.scan_schema.fields().len();
        self.calls.iter().try_for_each(|round| round.validate(columns))?;
        columns.in_range(self.metadata.keys().copied(), scan)?;
        columns.in_range(self.watermark.iter().map(|watermark| watermark.column), columns.own)?;
        columns.produces(self.calc.as_ref().map_or(self.calc_input().fields().len(), |calc| calc.projection.len()))
    }
}
