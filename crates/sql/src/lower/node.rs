//! Nodes of the dataflow, as the planner has them before they become operators.

use std::sync::Arc;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::connector::KEY_FIELDS;
use weir_types::graph::{AggregateSpec, JoinKind, Output, OverSpec, RankSpec, TimeBounds, WindowColumn, WindowSpec};
use weir_types::ids::OperatorUid;

use super::pattern::PatternNode;
use crate::relations::{Column, Origin, Table};

/// A node of the dataflow. Expressions refer to the columns of the node's input by number.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: NodeKind,
    pub(crate) columns: Vec<Column>,
    pub(crate) inputs: Vec<Input>,
    pub(crate) uid: Option<OperatorUid>,
}

/// Rows of another node that flow into one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Input {
    pub(crate) from: usize,
    pub(crate) output: Output,
    /// Which input of the node; several of one number are a UNION ALL.
    pub(crate) number: usize,
}

impl Input {
    /// Results of a node, into the only input of another.
    pub(crate) fn only(from: usize) -> Self {
        Self { from, output: Output::Main, number: 0 }
    }
}

/// What a node does.
#[derive(Debug)]
pub(crate) enum NodeKind {
    Source(Arc<Table>),
    Calc {
        predicate: Option<Expr>,
        exprs: Vec<Expr>,
    },
    Window(WindowNode),
    Group(GroupNode),
    /// What comes in and goes out is found out once the graph is whole, as for a group.
    Rank(RankSpec),
    /// The same.
    Over(OverSpec),
    Pattern(Box<PatternNode>),
    Join(JoinNode),
    Correlate(EachNode),
    Sink(SinkNode),
}

/// A window aggregate over the columns of its input.
#[derive(Debug, PartialEq)]
pub(crate) struct WindowNode {
    pub(crate) window: WindowSpec,
    /// The column with the event time; none: windows end by the clock.
    pub(crate) time: Option<usize>,
    pub(crate) keys: Vec<usize>,
    pub(crate) calls: Vec<AggregateSpec>,
    pub(crate) window_columns: Vec<WindowColumn>,
    pub(crate) late: bool,
}

/// An aggregate by keys alone. What it takes and emits is found out once the graph is whole ([`crate::lower::changelog`]).
#[derive(Debug, PartialEq)]
pub(crate) struct GroupNode {
    pub(crate) keys: Vec<usize>,
    pub(crate) calls: Vec<AggregateSpec>,
    pub(crate) retracting: bool,
    pub(crate) update_before: bool,
    /// See [`crate::relations::Kind::Group`].
    pub(crate) window_end: Option<usize>,
}

/// A join of two inputs; columns of both are numbered one behind the other.
#[derive(Debug)]
pub(crate) struct JoinNode {
    pub(crate) kind: JoinKind,
    /// By input: the columns of its key.
    pub(crate) keys: [Vec<usize>; 2],
    pub(crate) nulls_equal: Vec<bool>,
    pub(crate) condition: Option<Expr>,
    pub(crate) output: Vec<usize>,
    pub(crate) bounds: Option<TimeBounds>,
    /// By input and column: what the column means.
    pub(crate) meanings: [Vec<String>; 2],
    /// By input: whether it retracts rows. Found out once the graph is whole.
    pub(crate) retracting: [bool; 2],
    /// By input: the columns in which a retraction may differ from its row. Found out with `retracting`.
    pub(crate) volatile: [Vec<usize>; 2],
}

/// A table that is written.
#[derive(Debug)]
pub(crate) struct SinkNode {
    pub(crate) table: Arc<Table>,
    /// Where the script says so.
    pub(crate) at: Location,
    /// Its rows may be updates or deletes.
    pub(crate) updating: bool,
    /// The columns in which a retraction may differ from its row.
    pub(crate) volatile: Vec<usize>,
}

impl SinkNode {
    /// Whether the rows go to a client that waits for the result of a query.
    pub(crate) fn is_client(&self) -> bool {
        self.table.kind() == weir_connector_kinds::client::KIND
    }

    /// Whether a change is written to the row that its PRIMARY KEY names, so that those of one key must come in order.
    pub(crate) fn is_keyed(&self) -> bool {
        let connector = &self.table.connector;
        (connector.is_upsert() || connector.has_change_format()) && !self.table.primary_key.is_empty()
    }

    /// The columns that make the key of a record, out of those that are written: records of one key stay in order.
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

    /// The columns of the PRIMARY KEY among those that are written.
    pub(crate) fn key_columns(&self) -> Vec<usize> {
        let writable = self.table.writable();
        let place = |column: &usize| writable.iter().position(|written| written == column);
        self.table.primary_key.iter().filter_map(place).collect()
    }
}

impl JoinNode {
    /// Whether rows of the right input are versions.
    pub(crate) fn has_versions(&self) -> bool {
        matches!(self.bounds, Some(TimeBounds::Version { .. }))
    }
}

impl NodeKind {
    /// By which columns of an input rows are placed, if state is kept by key. No columns: all rows go to one subtask.
    pub(crate) fn keys(&self, input: usize) -> Option<&[usize]> {
        match self {
            NodeKind::Window(window) => Some(&window.keys),
            NodeKind::Group(group) => Some(&group.keys),
            NodeKind::Rank(rank) => Some(&rank.keys),
            NodeKind::Over(over) => Some(&over.keys),
            NodeKind::Pattern(pattern) => Some(&pattern.keys),
            NodeKind::Join(join) => join.keys.get(input).map(Vec::as_slice),
            NodeKind::Source(_) | NodeKind::Calc { .. } | NodeKind::Correlate(_) | NodeKind::Sink(_) => None,
        }
    }
}

/// A lookup or UNNEST over the columns of its input.
#[derive(Clone, Debug)]
pub(crate) struct EachNode {
    pub(crate) what: EachKind,
    /// Columns of the input that are passed on.
    pub(crate) input_columns: Vec<usize>,
    /// Columns of what is found that are passed on.
    pub(crate) found_columns: Vec<usize>,
    pub(crate) outer: bool,
}

/// See [`Correlate`].
#[derive(Clone, Debug)]
pub(crate) enum EachKind {
    Lookup {
        table: Arc<Table>,
        /// Columns of the input, with what they must equal over those of the table.
        keys: Vec<(usize, Expr)>,
        filter: Option<Expr>,
    },
    Unnest {
        array: usize,
        /// What an element must fulfil, over the node's columns.
        condition: Option<Expr>,
    },
}

impl EachNode {
    /// For people.
    pub(crate) fn name(&self) -> String {
        match &self.what {
            EachKind::Lookup { table, .. } => format!("LookupJoin({})", table.name),
            EachKind::Unnest { .. } => "Unnest".to_owned(),
        }
    }

    /// Columns of the input that it reads, beside those that are passed on.
    pub(crate) fn reads(&mut self) -> Vec<&mut usize> {
        match &mut self.what {
            EachKind::Lookup { keys, .. } => keys.iter_mut().map(|(column, _)| column).collect(),
            EachKind::Unnest { array, .. } => vec![array],
        }
    }
}
