//! The planner's representation of a declared table.

use std::collections::BTreeMap;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::changelog::Changelog;
use weir_types::connector::{ConnectorKind, KEY_FIELDS};
use weir_types::event_time::WatermarkLimits;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::OperatorUid;
use weir_types::materialized::TableLineage;
use weir_types::{Error, Result, partition};

use super::column::Column;
use crate::syntax::ConflictAction;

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
    /// Whether `FROM_CHANGELOG` reads these files. The changes of a row can be in any of them, so one subtask reads all.
    pub(crate) has_change_rows: bool,
    /// The clause of the INSERT that writes the table.
    pub(crate) on_conflict: ConflictAction,
    pub(crate) late_rows_table: Option<String>,
    pub(crate) watermark_limits: WatermarkLimits,
    /// The session time zone at the table's declaration, used to convert metadata instants to TIMESTAMP.
    pub(crate) time_zone: String,
    /// The reason why no job can read or write the table, if any. As in Flink, declaring such a table is not an error.
    pub(crate) unusable: Option<Error>,
    /// The id and the inputs of a materialized table that the script creates. It has an id if the job is a group.
    pub(crate) lineage: TableLineage,
    /// Set if the table stands for the stored rows of an earlier table of the same group.
    pub(crate) stored: Option<StoredTable>,
}

/// The facts that the readers of a table in a group know about it, apart from its columns.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoredTable {
    /// The operator that stores the rows.
    pub(crate) store: OperatorUid,
    pub(crate) changes: Changelog,
    /// The columns that identify a row. A table with an empty key has at most one row.
    pub(crate) key: Option<Vec<usize>>,
    /// The longest idle timeout of the sources from which the rows derive.
    pub(crate) idle_timeout_ms: u64,
}

impl Table {
    /// Rejects `ON CONFLICT` for a table that does not replace rows by their key.
    pub(crate) fn check_has_conflicts(&self, at: Location) -> Result<()> {
        let connector = &self.connector;
        if !self.primary_key.is_empty() && connector.takes() != weir_types::changelog::Takes::Inserts {
            return Ok(());
        }
        let message =
            format!("ON CONFLICT needs a table with a PRIMARY KEY that accepts upserts, and {} is none", self.name);
        Err(crate::error::invalid(at, message).with_hint("Remove ON CONFLICT, or write to such a table."))
    }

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
            has_change_rows: false,
            on_conflict: Default::default(),
            late_rows_table: None,
            watermark_limits: Default::default(),
            time_zone: "UTC".to_owned(),
            unusable: None,
            lineage: TableLineage::default(),
            stored: None,
            option_sources: Default::default(),
        }
    }

    /// Returns the table's connector kind.
    pub(crate) fn kind(&self) -> ConnectorKind {
        self.connector.kind
    }

    /// Returns the kinds of changes that a scan of the table produces.
    pub(crate) fn brings(&self) -> Changelog {
        self.stored.as_ref().map_or_else(|| self.connector.brings(), |stored| stored.changes)
    }

    /// Returns the name on which uids depend. For a table of a group, this is its id, so that it can be renamed.
    pub(crate) fn lasting_name(&self) -> &str {
        self.lineage.id.as_deref().unwrap_or(&self.name)
    }

    /// Returns whether this is a materialized table of the script's group.
    pub(crate) fn is_in_group(&self) -> bool {
        self.is_materialized() && self.lineage.id.is_some()
    }

    /// Returns whether the table can only be queried by key, and has no rows to scan.
    pub(crate) fn is_service(&self) -> bool {
        let descriptor = self.kind().descriptor();
        descriptor.queries_by_key && !descriptor.source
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
