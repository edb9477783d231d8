//! Relations: the logical plan of a query, before operators are chosen.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::graph::{AggregateFunction, ChangeConversion, Frame, JoinKind, RankFunction, TimeBounds, WindowSpec};

use super::column::{Column, column_index};
use super::pattern::Pattern;
use super::table::Table;

/// An aggregate call over the input columns.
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

/// A ranking, and the range of ranks that is kept.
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

/// The relational operator that produces a relation.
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
        /// The time zone in which windows are assigned, if their lengths vary with it. For example, a day may have 23
        /// hours.
        zone: Option<String>,
        /// The PARTITION BY columns of session windows, or `None` to use the keys of the aggregate.
        partition: Option<Vec<usize>>,
        at: Location,
    },
    /// Groups by window and keys. Columns: keys, calls, window start, end and time.
    Aggregate {
        input: Arc<Rel>,
        keys: Vec<Expr>,
        /// The grouping sets, each as a mask over the keys. The last key is the set number and is not in the masks. If
        /// empty, rows are grouped by all keys.
        sets: Vec<Vec<bool>>,
        calls: Vec<Call>,
        /// The name from `SELECT /*+ STATE_UID('hint') */`, which distinguishes otherwise equal aggregates.
        hint: Option<String>,
    },
    /// A group aggregate, whose results are updated as rows arrive. Columns: keys, calls. Without calls, it is a
    /// DISTINCT.
    Group {
        input: Arc<Rel>,
        keys: Vec<Expr>,
        /// As in `Aggregate`.
        sets: Vec<Vec<bool>>,
        calls: Vec<Call>,
        /// As in `Aggregate`.
        hint: Option<String>,
        /// The index of the key that holds the window end, if each group is emitted only once, when its window ends.
        window_end: Option<usize>,
        on_empty: OnEmpty,
    },
    /// Keeps the rows whose rank is in a range. Columns: those of the input, then the rank.
    Rank { input: Arc<Rel>, ranking: Ranking },
    /// An OVER aggregate. Columns: those of the input, then the calls.
    Over { input: Arc<Rel>, window: OverWindow, calls: Vec<Call> },
    /// A row for each match of a pattern.
    Pattern { input: Arc<Rel>, pattern: Box<Pattern> },
    /// Passes rows through unchanged, and sets the state TTL of the last stateful operator in `input`.
    StateTtl { input: Arc<Rel>, ttl_ms: u64, at: Location },
    /// A lookup join or UNNEST. Columns: those of the input, then those of the matched row or element.
    Correlate { input: Arc<Rel>, each: Correlate },
    /// Converts between changes and rows that describe them. No filter or projection passes it.
    Conversion { input: Arc<Rel>, conversion: ChangeConversion },
    /// The UNION ALL of the inputs.
    Union(Vec<Arc<Rel>>),
    /// A join. Columns: those of the left input, then those of the right input, except in semi and anti joins.
    Join(Box<Join>),
}

impl Rel {
    /// Returns the number of aggregate calls if this is a window or group aggregate, and 0 otherwise.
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
            | Kind::Conversion { .. }
            | Kind::Union(_)
            | Kind::Join(_) => 0,
        }
    }
}

/// The relation and column index at which a value is first computed.
pub(crate) type ValueOrigin = (*const Rel, usize);

/// Traces a column to its origin. Columns of one relation with the same origin are equal in every row.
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

/// A join of two relations.
#[derive(Clone, Debug)]
pub(crate) struct Join {
    pub(crate) kind: JoinKind,
    pub(crate) left: Arc<Rel>,
    pub(crate) right: Arc<Rel>,
    pub(crate) keys: Vec<Key>,
    /// The non-key condition, over the left columns followed by the right columns.
    pub(crate) condition: Option<Expr>,
    /// The event-time bounds on matching rows. Their column indexes are relative to each input.
    pub(crate) bounds: Option<TimeBounds>,
    /// The name from a STATE_UID hint.
    pub(crate) hint: Option<String>,
    /// The hinted state TTL of each input, in milliseconds.
    pub(crate) ttls_ms: [Option<u64>; 2],
    /// The join's position in a chosen join order, or `None` if no order has been chosen and it is as written.
    pub(crate) placement: Option<Placement>,
}

/// The position of a join in the order of a multi-way join.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Placement {
    /// Identifies the joined relations, or `None` in the written order. It is part of the uid: see [`crate::lower`].
    pub(crate) name: Option<String>,
    /// The explanation that `EXPLAIN` shows.
    pub(crate) why: String,
}

/// A join key: an expression over the left input and one over the right input that must be equal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Key {
    pub(crate) sides: [Expr; 2],
    /// Whether NULL matches NULL, as in IS NOT DISTINCT FROM.
    pub(crate) nulls_equal: bool,
}

/// The window of an OVER call: `PARTITION BY … ORDER BY … ROWS …`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OverWindow {
    pub(crate) keys: Vec<Expr>,
    pub(crate) order: Vec<Sort>,
    pub(crate) frame: Frame,
}

/// The source of the rows that a correlate joins to each input row.
#[derive(Clone, Debug)]
pub(crate) enum Correlate {
    /// The matching rows of a table at the time the input row arrives. Columns: all columns of the table.
    Lookup(Lookup),
    /// The elements of an array or the entries of a map. Columns: the element, its ROW fields, or key and value; then
    /// the ordinality. `condition` is over all output columns. If no element satisfies it, the array counts as empty.
    Unnest { array: Expr, outer: bool, condition: Option<Expr> },
}

/// The parameters of a lookup join. See [`Correlate::Lookup`].
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    pub(crate) table: Arc<Table>,
    /// The lookup keys, each as an expression over the input row and one over the table that must be equal.
    pub(crate) keys: Vec<(Expr, Expr)>,
    /// The filter on the table's rows, over the table's columns.
    pub(crate) filter: Option<Expr>,
    pub(crate) outer: bool,
}

/// Returns the tables that a relation scans with no stateful operator in between.
pub(crate) fn tables(rel: &Rel) -> Vec<Arc<Table>> {
    budget::charge(size_of::<Arc<Table>>());
    match &rel.kind {
        Kind::Scan(table) => vec![Arc::clone(table)],
        Kind::Calc { input, .. }
        | Kind::Window { input, .. }
        | Kind::Correlate { input, .. }
        | Kind::Conversion { input, .. }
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
