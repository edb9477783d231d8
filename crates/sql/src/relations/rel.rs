//! Relations: what a query asks for, before operators are chosen.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::graph::{AggregateFunction, Frame, JoinKind, RankFunction, TimeBounds, WindowSpec};

use super::column::{Column, column_index};
use super::pattern::Pattern;
use super::table::Table;

/// An aggregate call over the columns of the relation below.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Call {
    pub(crate) function: AggregateFunction,
    pub(crate) argument: Option<Expr>,
    pub(crate) distinct: bool,
    pub(crate) filter: Option<Expr>,
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
}

/// One expression of ORDER BY.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sort {
    pub(crate) expr: Expr,
    pub(crate) descending: bool,
    pub(crate) nulls_first: bool,
}

/// How rows are ranked, and which ranks pass.
#[derive(Clone, Debug)]
pub(crate) struct Ranking {
    pub(crate) function: RankFunction,
    pub(crate) keys: Vec<Expr>,
    pub(crate) order: Vec<Sort>,
    pub(crate) from: u64,
    pub(crate) to: Option<u64>,
}

/// What an aggregate without keys, or an empty grouping set, emits for an empty input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnEmpty {
    /// Nothing, as in Flink's streaming mode.
    NoRow,
    /// One row, as the SQL standard requires.
    Row,
    /// Nothing, because the query that reads the aggregate computes the same result from a missing row.
    LeftToReader,
}

/// A relation.
#[derive(Clone, Debug)]
pub(crate) struct Rel {
    pub(crate) kind: Kind,
    pub(crate) columns: Vec<Column>,
}

/// How a relation comes about.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    /// All columns of a table, computed ones included.
    Scan(Arc<Table>),
    /// Filter, then project.
    Calc { input: Arc<Rel>, predicate: Option<Expr>, exprs: Vec<Expr> },
    /// Adds window_start, window_end and window_time.
    Window {
        input: Arc<Rel>,
        window: WindowSpec,
        time: usize,
        /// The time zone by whose clocks windows are cut, if they are not all as long as they say: a day may have 23 hours.
        zone: Option<String>,
        /// For sessions: the columns whose values have sessions of their own; none: the keys of whoever aggregates.
        partition: Option<Vec<usize>>,
        at: Location,
    },
    /// Groups by window and keys. Columns: keys, calls, window start, end and time.
    Aggregate {
        input: Arc<Rel>,
        keys: Vec<Expr>,
        /// Grouping sets: for each which of the keys it has. The last key, which is not counted there, is the number of the
        /// set. None: rows are grouped by all keys.
        sets: Vec<Vec<bool>>,
        calls: Vec<Call>,
        /// Tells it apart from equal ones: `SELECT /*+ STATE_UID('hint') */`.
        hint: Option<String>,
    },
    /// Groups by keys alone; results change as rows come. Columns: keys, calls. Without calls: the distinct keys.
    Group {
        input: Arc<Rel>,
        keys: Vec<Expr>,
        /// As in `Aggregate`.
        sets: Vec<Vec<bool>>,
        calls: Vec<Call>,
        /// As in `Aggregate`.
        hint: Option<String>,
        /// Which key is the end of the window that a group is of, if each is to be emitted once when that is over.
        window_end: Option<usize>,
        on_empty: OnEmpty,
    },
    /// Keeps the rows of some ranks. Columns: those of the input, then the rank.
    Rank { input: Arc<Rel>, ranking: Ranking },
    /// Aggregates over the rows before each row. Columns: those of the input, then the calls.
    Over { input: Arc<Rel>, window: OverWindow, calls: Vec<Call> },
    /// A row for each match of a pattern.
    Pattern { input: Arc<Rel>, pattern: Box<Pattern> },
    /// The same rows; the state that its last operator keeps lives so long after it was written.
    StateTtl { input: Arc<Rel>, ttl_ms: u64, at: Location },
    /// Joins each row with rows that are found for it alone. Columns: those of the input, then those of what is found.
    Correlate { input: Arc<Rel>, each: Correlate },
    /// All rows of all inputs.
    Union(Vec<Arc<Rel>>),
    /// Rows of two relations that match. Columns: those of the left one, then those of the right one, unless it only filters.
    Join(Box<Join>),
}

impl Rel {
    /// How many aggregate calls it computes itself.
    pub(crate) fn calls(&self) -> usize {
        match &self.kind {
            Kind::Aggregate { calls, .. } | Kind::Group { calls, .. } => calls.len(),
            Kind::Scan(_)
            | Kind::Calc { .. }
            | Kind::Window { .. }
            | Kind::Correlate { .. }
            | Kind::Rank { .. }
            | Kind::Over { .. }
            | Kind::Pattern { .. }
            | Kind::StateTtl { .. }
            | Kind::Union(_)
            | Kind::Join(_) => 0,
        }
    }
}

/// Where the values of a column begin: a relation, and which of its columns.
pub(crate) type ValueOrigin = (*const Rel, usize);

/// The origin of a column. Those of one relation that have the same one have the same value in every row.
pub(crate) fn origin(rel: &Rel, index: usize) -> ValueOrigin {
    match &rel.kind {
        Kind::Calc { input, exprs, .. } => match column_index(&exprs[index]) {
            Some(index) => origin(input, index),
            None => (rel, index),
        },
        Kind::StateTtl { input, .. } => origin(input, index),
        Kind::Window { input, .. }
        | Kind::Rank { input, .. }
        | Kind::Over { input, .. }
        | Kind::Correlate { input, .. }
            if index < input.columns.len() =>
        {
            origin(input, index)
        }
        _ => (rel, index),
    }
}

/// Rows of two relations that match.
#[derive(Clone, Debug)]
pub(crate) struct Join {
    pub(crate) kind: JoinKind,
    pub(crate) left: Arc<Rel>,
    pub(crate) right: Arc<Rel>,
    pub(crate) keys: Vec<Key>,
    /// What rows of equal keys must fulfil, over the columns of both relations, those of the left one first.
    pub(crate) condition: Option<Expr>,
    /// How event time bounds which rows match, by columns of each relation.
    pub(crate) bounds: Option<TimeBounds>,
    /// As in aggregates.
    pub(crate) hint: Option<String>,
    /// By input: how long its rows live, if a hint says so, in ms.
    pub(crate) ttls_ms: [Option<u64>; 2],
    /// None: it is where the script has it, and no order has been chosen.
    pub(crate) placement: Option<Placement>,
}

/// The place of a join among those of several relations.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Placement {
    /// Which relations it joins, unless all are joined in the order of the script. Snapshots show it: see [`crate::lower`].
    pub(crate) name: Option<String>,
    /// For people.
    pub(crate) why: String,
}

/// Expressions over the left relation and over the right one that must be equal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Key {
    pub(crate) sides: [Expr; 2],
    /// Two nulls are equal, too.
    pub(crate) nulls_equal: bool,
}

/// `PARTITION BY … ORDER BY … ROWS …`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OverWindow {
    pub(crate) keys: Vec<Expr>,
    pub(crate) order: Vec<Sort>,
    pub(crate) frame: Frame,
}

/// What is found for each row.
#[derive(Clone, Debug)]
pub(crate) enum Correlate {
    /// Rows that a table has when the row comes. Columns: all of the table's.
    Lookup(Lookup),
    /// Elements of an array, or entries of a map. Columns: the fields of a ROW, key and value of a map, or the element; then
    /// the element's place. The condition is over all columns: a row of whose elements none fulfils it is one without elements.
    Unnest { array: Expr, outer: bool, condition: Option<Expr> },
}

/// See [`Correlate::Lookup`].
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    pub(crate) table: Arc<Table>,
    /// Pairs that must be equal: over the columns of the row, and over those of the table.
    pub(crate) keys: Vec<(Expr, Expr)>,
    /// Over the table's columns: which of its rows count.
    pub(crate) filter: Option<Expr>,
    pub(crate) outer: bool,
}

/// The tables that a relation reads before any aggregate.
pub(crate) fn tables(rel: &Rel) -> Vec<Arc<Table>> {
    match &rel.kind {
        Kind::Scan(table) => vec![Arc::clone(table)],
        Kind::Calc { input, .. }
        | Kind::Window { input, .. }
        | Kind::Correlate { input, .. }
        | Kind::StateTtl { input, .. } => tables(input),
        Kind::Aggregate { .. }
        | Kind::Group { .. }
        | Kind::Rank { .. }
        | Kind::Over { .. }
        | Kind::Pattern { .. }
        | Kind::Join(_) => Vec::new(),
        Kind::Union(inputs) => inputs.iter().flat_map(|input| tables(input)).collect(),
    }
}
