//! The facts that the source of a replicated table needs to follow its schema changes and to confine its failures.
//!
//! Invariant: a source whose table is [watched](PlannedTypes::watched) emits no row that has a column which its plan neither
//! reads nor omits. It halts instead, so a later plan that reads the column can continue from the same position.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_types::connector::settings::{Setting, SettingName};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};
use weir_types::output::commits_one_state;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error};

use super::{ExistingRows, ReplicatedTable, Replication, TargetKind, endpoints};
use crate::unlogged::resyncs_automatically;

/// The internal option of a source with its [`PlannedTypes`].
const SOURCE_TYPES: Setting<serde_json::Value> = Setting::json(SettingName::SourceTypes);

/// The types that the columns of a table had when its job was planned. The target may be too narrow for any others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTypes {
    /// The PostgreSQL schema or the MySQL database.
    pub schema: String,
    /// The unqualified name of the table.
    pub name: String,
    /// The columns of the primary key.
    pub key: Vec<String>,
    /// The type of each column.
    pub columns: BTreeMap<String, String>,
    /// See [`ReplicatedTable::omitted`].
    #[serde(default)]
    pub omitted: Option<BTreeSet<String>>,
    /// See [`ReplicatedTable::history`].
    #[serde(default)]
    pub history: ColumnHistory,
    /// Whether a new copy can make the target equal after the table has missed changes.
    #[serde(default)]
    pub is_repairable: bool,
}

impl PlannedTypes {
    /// Stores the types of a table of `plan` in the options of its source.
    pub fn store(plan: &Replication, table: &ReplicatedTable, source: &mut ConnectorSpec) {
        let types = Self {
            schema: table.schema.clone(),
            name: table.name.clone(),
            key: table.key.clone(),
            columns: table.columns.iter().map(|column| (column.name.clone(), column.source_type.clone())).collect(),
            omitted: table.omitted.clone(),
            history: table.history.clone(),
            is_repairable: plan.discovery.target != TargetKind::Topics
                && plan.existing_rows != ExistingRows::Keep
                && source.kind.copies_rows(source),
        };
        source.set(&SOURCE_TYPES, &serde_json::json!(types));
    }

    /// Returns the types of a source that belongs to a replication.
    pub fn of(source: &ConnectorSpec) -> Option<Self> {
        serde_json::from_value(source.setting(&SOURCE_TYPES)?).ok()
    }

    /// Returns the types of a source that halts when its table differs from them.
    pub fn watched(source: &ConnectorSpec) -> Option<Self> {
        if resyncs_automatically(source) && !source.kind.is_bounded(source) { Self::of(source) } else { None }
    }

    /// Returns whether the source must halt before a row that has this column.
    pub fn is_unplanned(&self, column: &str) -> bool {
        self.omitted.as_ref().is_some_and(|omitted| !omitted.contains(column)) && !self.columns.contains_key(column)
    }
}

/// The changes of a table's columns that a job has followed since the table's last copy. The unread log can precede them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnHistory {
    /// The columns that were added with NULL in all rows.
    pub added: BTreeSet<String>,
    /// The earlier names of each renamed column.
    pub former_names: BTreeMap<String, Vec<String>>,
    /// The names that no column has any longer.
    pub unused_names: BTreeSet<String>,
}

impl ColumnHistory {
    /// Returns whether the target has the values of a column that the last copy did not read under this name.
    pub fn covers(&self, column: &str) -> bool {
        self.added.contains(column) || self.former_names.contains_key(column)
    }
}

/// Returns whether a job is a replication that parks a failing table and continues with the others. A job that promises
/// one state of all tables cannot, and a job needs one table.
pub fn parks_tables(graph: &JobGraph) -> bool {
    let is_repairable = |source| PlannedTypes::watched(source).is_some_and(|planned| planned.is_repairable);
    let is_table = |operator: &&Operator| {
        matches!(operator.spec, OperatorSpec::Source(_))
            && operator.uid.as_deref().and_then(ShadowRole::parse).is_none()
    };
    Replication::is_in(graph)
        && graph.operators.iter().filter(is_table).nth(1).is_some()
        && endpoints(graph).is_ok_and(|(source, _)| is_repairable(source))
        && !commits_one_state(graph)
}

/// Returns whether the error of reading or writing a table lies in its rows, its definition or its privileges, as opposed
/// to the server or the connection.
pub fn is_fault_of_table(error: &Error) -> bool {
    error.facts.is_none()
        && matches!(
            error.code,
            Code::InvalidArgument
                | Code::MalformedRecord
                | Code::AlreadyExists
                | Code::NotFound
                | Code::PermissionDenied
                | Code::FailedPrecondition
                | Code::Unsupported
        )
}
