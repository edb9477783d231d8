//! Dataflow nodes, the planner's intermediate form between relations and operators.

use std::sync::Arc;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_connector_kinds::rolling_policy;
use weir_types::connector::{KEY_FIELDS, SinkStorage};
use weir_types::graph::{
    AggregateSpec, CallSpec, ChangeConversion, JoinKind, Output, OverSpec, RankSpec, TimeBounds, WindowColumn,
    WindowSpec,
};
use weir_types::ids::OperatorUid;
use weir_types::partition;

use super::pattern::PatternNode;
use crate::relations::shapes::lossless_column;
use crate::relations::{Column, Origin, Table};

/// A node of the dataflow. Expressions refer to the columns of the node's input by number.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: NodeKind,
    pub(crate) columns: Vec<Column>,
    pub(crate) inputs: Vec<Input>,
    pub(crate) uid: Option<OperatorUid>,
}

/// An incoming edge of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Input {
    pub(crate) from: usize,
    pub(crate) output: Output,
    /// The input of the node that this edge feeds. Edges with the same number form a UNION ALL.
    pub(crate) number: usize,
}

impl Input {
    /// Creates an edge from the main output of `from` to a single-input node.
    pub(crate) fn only(from: usize) -> Self {
        Self { from, output: Output::Main, number: 0 }
    }
}

/// The operation that a node performs.
#[derive(Debug)]
pub(crate) enum NodeKind {
    Source(Arc<Table>),
    Calc {
        predicate: Option<Expr>,
        exprs: Vec<Expr>,
    },
    Window(WindowNode),
    Group(GroupNode),
    /// A rank. Its input and output changelog modes are inferred once the graph is complete.
    Rank(RankSpec),
    /// An OVER aggregate. Its changelog modes are also inferred once the graph is complete.
    Over(OverSpec),
    Pattern(Box<PatternNode>),
    /// See [`weir_types::graph::TemporalFilterSpec`].
    TemporalFilter {
        keys: Vec<usize>,
        conditions: Vec<Expr>,
        /// Whether it runs in one subtask, which preserves the order of different rows.
        is_serial: bool,
    },
    Join(JoinNode),
    Correlate(EachNode),
    /// A conversion of changes. Its key is inferred once the graph is complete.
    Conversion(ChangeConversion),
    Call(CallSpec),
    Sink(SinkNode),
}

/// A window aggregate over the columns of its input.
#[derive(Debug, PartialEq)]
pub(crate) struct WindowNode {
    pub(crate) window: WindowSpec,
    /// The event-time column, or `None` for processing-time windows.
    pub(crate) time: Option<usize>,
    pub(crate) keys: Vec<usize>,
    pub(crate) calls: Vec<AggregateSpec>,
    pub(crate) window_columns: Vec<WindowColumn>,
    pub(crate) late: bool,
}

/// A group aggregate. Its changelog modes are inferred once the graph is complete ([`crate::lower::changelog`]).
#[derive(Debug, PartialEq)]
pub(crate) struct GroupNode {
    pub(crate) keys: Vec<usize>,
    pub(crate) calls: Vec<AggregateSpec>,
    pub(crate) retracting: bool,
    pub(crate) update_before: bool,
    /// See [`crate::relations::Kind::Group`].
    pub(crate) window_end: Option<usize>,
    /// Whether the groups of a window emit their changes while the window is open.
    pub(crate) emits_early: bool,
}

/// A join of two inputs. The right input's columns are numbered after the left input's.
#[derive(Debug)]
pub(crate) struct JoinNode {
    pub(crate) kind: JoinKind,
    /// The key columns of each input.
    pub(crate) keys: [Vec<usize>; 2],
    pub(crate) nulls_equal: Vec<bool>,
    pub(crate) condition: Option<Expr>,
    pub(crate) output: Vec<usize>,
    pub(crate) bounds: Option<TimeBounds>,
    /// See [`weir_types::graph::JoinSpec::matches_at_window_end`]. Inferred once the graph is complete.
    pub(crate) matches_at_window_end: bool,
    /// For each column of each input, a hash of its lineage that identifies the column in state.
    pub(crate) meanings: [Vec<String>; 2],
    /// Whether each input has retractions. Inferred once the graph is complete.
    pub(crate) retracting: [bool; 2],
    /// The columns of each input in which a retraction may differ from its row. Inferred with `retracting`.
    pub(crate) volatile: [Vec<usize>; 2],
}

/// A sink that writes to a table.
#[derive(Debug)]
pub(crate) struct SinkNode {
    pub(crate) table: Arc<Table>,
    /// The location in the script, for errors.
    pub(crate) at: Location,
    /// Whether the input may contain updates or deletes.
    pub(crate) updating: bool,
    /// See [`weir_types::graph::SinkSpec::ignores_update_before`].
    pub(crate) ignores_update_before: bool,
    /// The columns in which a retraction may differ from its row.
    pub(crate) volatile: Vec<usize>,
}

impl SinkNode {
    /// Returns whether the sink delivers a query result to a client.
    pub(crate) fn is_client(&self) -> bool {
        self.table.kind().descriptor().storage == SinkStorage::Returned
    }

    /// Returns whether the sink applies changes by PRIMARY KEY, so that the changes of a key must arrive in order.
    pub(crate) fn is_keyed(&self) -> bool {
        let connector = &self.table.connector;
        (connector.kind.writes_upserts(connector) || connector.has_change_format())
            && !self.table.primary_key.is_empty()
    }

    /// Returns the indexes of the record key among the written columns. Records with the same key must stay in order.
    pub(crate) fn record_key(&self, columns: &[Column]) -> Vec<usize> {
        let writable = self.table.writable();
        let is_key =
            |column: &usize| matches!(&self.table.origins[*column], Origin::Metadata { key, .. } if key == "key");
        match self.table.connector.options.get(KEY_FIELDS) {
            Some(names) => {
                let place = |name: &str| columns.iter().position(|column| column.name == name.trim());
                names.split(';').filter_map(place).collect()
            }
            None if self.is_keyed() => self.key_columns(),
            None => writable.iter().position(is_key).into_iter().collect(),
        }
    }

    /// Returns whether the table asks for few files, and the order of its rows allows one subtask to write each partition.
    pub(crate) fn has_writer_per_partition(&self) -> bool {
        !self.updating && rolling_policy::is_compacted(&self.table.connector)
    }

    /// Returns the indexes of the partition columns among the written columns.
    pub(crate) fn partition_columns(&self) -> Vec<usize> {
        let is_partition = |column: &usize| matches!(&self.table.origins[*column], Origin::Metadata { key, .. } if partition::parse_key(key).is_some());
        self.table.writable().iter().enumerate().filter(|(_, column)| is_partition(column)).map(|(at, _)| at).collect()
    }

    /// Returns the indexes of the PRIMARY KEY among the written columns.
    pub(crate) fn key_columns(&self) -> Vec<usize> {
        let writable = self.table.writable();
        let place = |column: &usize| writable.iter().position(|written| written == column);
        self.table.primary_key.iter().filter_map(place).collect()
    }
}

impl JoinNode {
    /// Returns whether this is a temporal join, whose right input is a versioned table.
    pub(crate) fn has_versions(&self) -> bool {
        matches!(self.bounds, Some(TimeBounds::Version { .. }))
    }
}

impl NodeKind {
    /// Returns the columns by which an input is partitioned, or `None` if the node has no keyed state. An empty key
    /// sends all rows to one subtask.
    pub(crate) fn keys(&self, input: usize) -> Option<&[usize]> {
        match self {
            NodeKind::Window(window) => Some(&window.keys),
            NodeKind::Group(group) => Some(&group.keys),
            NodeKind::Rank(rank) => Some(&rank.keys),
            NodeKind::Over(over) => Some(&over.keys),
            NodeKind::Pattern(pattern) => Some(&pattern.keys),
            NodeKind::TemporalFilter { keys, .. } => Some(keys),
            NodeKind::Join(join) => join.keys.get(input).map(Vec::as_slice),
            NodeKind::Source(_)
            | NodeKind::Calc { .. }
            | NodeKind::Correlate(_)
            | NodeKind::Conversion(_)
            | NodeKind::Call(_)
            | NodeKind::Sink(_) => None,
        }
    }
}

/// A lookup, UNNEST or window assigner over the columns of its input.
#[derive(Clone, Debug)]
pub(crate) struct EachNode {
    pub(crate) what: EachKind,
    /// The input columns that are included in the output.
    pub(crate) input_columns: Vec<usize>,
    /// The columns of the looked-up row or array element that are included in the output.
    pub(crate) found_columns: Vec<usize>,
    pub(crate) outer: bool,
}

/// The operation of a lookup or UNNEST node. See [`Correlate`].
#[derive(Clone, Debug)]
pub(crate) enum EachKind {
    Lookup {
        table: Arc<Table>,
        /// The lookup keys: each input column with the expression over the table's columns that it must equal.
        keys: Vec<(usize, Expr)>,
        filter: Option<Expr>,
    },
    Unnest {
        array: usize,
        /// The condition that an element must satisfy, over the node's output columns.
        condition: Option<Expr>,
    },
    /// A window assigner. The found columns are the start, the end and the last instant of a window.
    Windows { time: usize, window: WindowSpec },
}

impl EachNode {
    /// Returns whether this is a lookup by the whole primary key of a database table, which finds at most one row.
    pub(crate) fn is_database_key_lookup(&self) -> bool {
        let EachKind::Lookup { table, keys, .. } = &self.what else { return false };
        let is_compared =
            |column: &usize| keys.iter().any(|(_, key)| lossless_column(key, &table.columns) == Some(*column));
        table.kind().descriptor().queries_by_key
            && !table.primary_key.is_empty()
            && table.primary_key.iter().all(is_compared)
    }

    /// Returns the operator's display name.
    pub(crate) fn name(&self) -> String {
        match &self.what {
            EachKind::Lookup { table, .. } => format!("LookupJoin({})", table.name),
            EachKind::Unnest { .. } => "Unnest".to_owned(),
            EachKind::Windows { .. } => "AssignWindows".to_owned(),
        }
    }

    /// Returns the indexes of the lookup keys, the array or the time in the input, mutably so that they can be renumbered.
    pub(crate) fn reads(&mut self) -> Vec<&mut usize> {
        match &mut self.what {
            EachKind::Lookup { keys, .. } => keys.iter_mut().map(|(column, _)| column).collect(),
            EachKind::Unnest { array: read, .. } | EachKind::Windows { time: read, .. } => vec![read],
        }
    }
}
