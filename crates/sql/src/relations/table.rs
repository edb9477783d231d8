//! The planner's representation of a declared table.

use std::collections::BTreeMap;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::connector::{ConnectorKind, KEY_FIELDS};
use weir_types::event_time::WatermarkLimits;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result, partition};

use super::column::Column;

/// Where the values of a table's column come from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Origin {
    /// A physical column of the connector's rows.
    Physical,
    /// An expression over the table's physical and metadata columns.
    Computed(Expr),
    /// A metadata column that the connector provides.
    Metadata {
        /// The metadata key.
        key: String,
        /// The column with the type that the connector produces.
        native: Column,
        /// Whether the column is VIRTUAL, and so omitted when the table is written.
        is_virtual: bool,
    },
}

/// The watermark of a table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Watermark {
    /// The rowtime column.
    pub(crate) column: usize,
    /// The watermark expression, over all columns of the table.
    pub(crate) expr: Expr,
}

/// A table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) location: Location,
    pub(crate) columns: Vec<Column>,
    pub(crate) origins: Vec<Origin>,
    pub(crate) watermark: Option<Watermark>,
    pub(crate) primary_key: Vec<usize>,
    pub(crate) connector: ConnectorSpec,
    /// See [`crate::TableUse::option_sources`].
    pub(crate) option_sources: BTreeMap<String, String>,
    pub(crate) late_rows_table: Option<String>,
    pub(crate) watermark_limits: WatermarkLimits,
    /// The session time zone at the table's declaration, used to convert metadata instants to TIMESTAMP.
    pub(crate) time_zone: String,
    /// The reason why no job can read or write the table, if any. As in Flink, declaring such a table is not an error.
    pub(crate) unusable: Option<Error>,
}

impl Table {
    /// Returns the implicit sink table of a query without INSERT INTO.
    pub(crate) fn of_results(columns: &[Column], location: Location) -> Self {
        Self {
            name: "result".to_owned(),
            location,
            columns: columns.to_vec(),
            origins: vec![Origin::Physical; columns.len()],
            watermark: None,
            primary_key: Vec::new(),
            connector: weir_connector_kinds::results(None),
            late_rows_table: None,
            watermark_limits: Default::default(),
            time_zone: "UTC".to_owned(),
            unusable: None,
            option_sources: Default::default(),
        }
    }

    /// Returns the table's connector kind.
    pub(crate) fn kind(&self) -> ConnectorKind {
        self.connector.kind
    }

    /// Fails if no job can read or write the table.
    pub(crate) fn check_usable(&self) -> Result<()> {
        self.unusable.clone().map_or(Ok(()), Err)
    }

    /// Returns whether this is a materialized table.
    pub(crate) fn is_materialized(&self) -> bool {
        self.kind().descriptor().is_materialized
    }

    /// Returns whether this is the internal single-row table of VALUES. Other one-row tables may have more after a
    /// restore.
    pub(crate) fn is_single_row(&self) -> bool {
        self.kind().descriptor().is_internal && self.kind().rows_max(&self.connector) == Some(1)
    }

    /// Returns whether the splits must be read sequentially, because the changes of one row may span several of them.
    pub(crate) fn is_read_in_order(&self) -> bool {
        self.kind().is_read_in_order(&self.connector)
    }

    /// Returns whether all changes of a primary key are in one partition, in order. False if other columns affect
    /// partitioning.
    pub(crate) fn has_rows_in_order(&self) -> bool {
        let is_key = |column: usize| self.primary_key.contains(&column);
        let is_named =
            |name: &str| self.columns.iter().position(|column| column.name == name.trim()).is_none_or(is_key);
        let is_partition = |origin: &Origin| match origin {
            Origin::Metadata { key, .. } => partition::parse_key(key).is_some(),
            Origin::Physical | Origin::Computed(_) => false,
        };
        let mut partitions = (0..self.columns.len()).filter(|column| is_partition(&self.origins[*column]));
        let names = self.connector.options.get(KEY_FIELDS).map_or("", String::as_str);
        partitions.all(is_key) && names.split(';').all(is_named)
    }

    /// Returns the indexes of the columns that an INSERT writes, in order.
    pub(crate) fn writable(&self) -> Vec<usize> {
        let is_written = |origin: &Origin| match origin {
            Origin::Physical => true,
            Origin::Metadata { is_virtual, .. } => !is_virtual,
            Origin::Computed(_) => false,
        };
        (0..self.columns.len()).filter(|index| is_written(&self.origins[*index])).collect()
    }
}
