//! The typed plan of a query.
//!
//! Invariant: each [`ColumnId`] is defined in one place of a query. An expression may refer to the columns of its node's
//! inputs, and to those of any enclosing subquery expression or join, which makes it correlated.

mod conditions;
mod index;
mod properties;
mod traverse;

use std::fmt;
use std::sync::Arc;

use weir_pg_catalog::Table;
use weir_pg_types::{Comparison, Datum, Function, Modifier, Type};

pub use index::{IndexAccess, IndexRef, KeyCondition, ScanDirection};
pub use properties::{ColumnSet, References};
pub use traverse::Node;

/// A column of a relation, or a variable. It is an index into [`Query::column_types`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub usize);

/// A common table expression, or the working table of a recursive one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CteId(pub usize);

/// A bound query.
#[derive(Clone, Debug)]
pub struct Query {
    /// The rows, in the order of the result.
    pub root: Relation,
    /// The columns of the result.
    pub output: Vec<OutputColumn>,
    /// The type of each [`ColumnId`].
    pub column_types: Vec<Type>,
    /// The declared or inferred type of each parameter.
    pub parameter_types: Vec<Type>,
}

/// A column of a query's result.
#[derive(Clone, Debug)]
pub struct OutputColumn {
    /// The column of the root. Several output columns can have the same one.
    pub id: ColumnId,
    /// The name, which need not be unique.
    pub name: Arc<str>,
    /// The type.
    pub data_type: Type,
    /// The arguments of the type.
    pub modifier: Option<Modifier>,
    /// The table and the position of the column, if its values are passed on unchanged.
    pub origin: Option<(TableRef, usize)>,
}

/// A table in a plan. References are equal if they share the table.
#[derive(Clone)]
pub struct TableRef(pub Arc<dyn Table>);

impl PartialEq for TableRef {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for TableRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.name())
    }
}

/// A typed expression.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// The operation.
    pub kind: ExprKind,
    /// The type of the result.
    pub data_type: Type,
    /// The arguments of the type, which all results satisfy.
    pub modifier: Option<Modifier>,
}

/// The operation of an expression. Operands are evaluated from left to right.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ExprKind {
    /// A value.
    Constant(Datum),
    /// The parameter with this zero-based index.
    Parameter(usize),
    /// A column or a variable.
    Column(ColumnId),
    /// A function or an operator that returns one value.
    Call(FunctionCall),
    /// Casts to the expression's type, and then applies its modifier.
    Cast(Box<Expr>),
    /// Compares two values by the order of [`Datum`], or is NULL if one of them is.
    Compare(Comparison, Box<Expr>, Box<Expr>),
    /// `IS NOT DISTINCT FROM`, by the order of [`Datum`].
    NotDistinct(Box<Expr>, Box<Expr>),
    /// Whether the value itself is NULL, whatever its fields are.
    IsNull(Box<Expr>),
    /// `NOT`.
    Not(Box<Expr>),
    /// `AND`, which stops at the first false operand.
    And(Vec<Expr>),
    /// `OR`, which stops at the first true operand.
    Or(Vec<Expr>),
    /// The result of the first branch whose condition is true, or `otherwise`. No other result is evaluated.
    Case { branches: Vec<(Expr, Expr)>, otherwise: Box<Expr> },
    /// The first operand that is not NULL. Later ones are not evaluated.
    Coalesce(Vec<Expr>),
    /// Evaluates `value` once, and then `body`, which refers to it as `variable`.
    Let { variable: ColumnId, value: Box<Expr>, body: Box<Expr> },
    /// `OR` over the results of `test` for each element of `array`, which `test` refers to as `element`. It is NULL if the
    /// array is. `IN` lists take this form, and `ALL` is the negation of it with a negated test.
    AnyElement { array: Box<Expr>, element: ColumnId, test: Box<Expr> },
    /// An array of one dimension. Arrays of arrays, subscripts and slices are calls.
    Array(Vec<Expr>),
    /// A record.
    Record(Vec<Expr>),
    /// The field of a record at this position, or NULL if the record is.
    Field(Box<Expr>, usize),
    /// A value that is computed from the rows of a relation.
    Subquery(Box<Subquery>),
}

/// A resolved call.
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionCall {
    /// The overload.
    pub function: Arc<Function>,
    /// The arguments, with their casts and defaults.
    pub arguments: Vec<Expr>,
}

/// A subquery in an expression.
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery {
    /// The rows.
    pub input: Relation,
    /// The value that is computed from them.
    pub kind: SubqueryKind,
}

/// The value of a subquery. The expressions can refer to the columns of its rows.
#[derive(Clone, Debug, PartialEq)]
pub enum SubqueryKind {
    /// Whether there is a row.
    Exists,
    /// The value in the only row, or NULL without a row. A second row is an error.
    Scalar(Expr),
    /// An array of one dimension with the value in each row.
    Array(Expr),
    /// `OR` over the results of a test for each row. `ALL` is the negation of it with a negated test.
    Any(Expr),
}

/// A sort key.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// The value.
    pub value: Expr,
    /// Whether greater values come first.
    pub is_descending: bool,
    /// Whether NULL precedes all values.
    pub has_nulls_first: bool,
}

/// The rows without a match that a join keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of SQL")]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

/// A set operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of SQL")]
pub enum SetOperator {
    UnionAll,
    Intersect,
    IntersectAll,
    Except,
    ExceptAll,
}

/// A relation, and the columns that are taken from it by position.
#[derive(Clone, Debug, PartialEq)]
pub struct Operand {
    /// The rows.
    pub input: Relation,
    /// The columns, which already have the types of the result.
    pub columns: Vec<ColumnId>,
}

/// A call of an aggregate function.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall {
    /// The call. In an ordered-set aggregate, all arguments but the last are direct ones, and refer only to grouping keys.
    pub call: FunctionCall,
    /// Whether equal lists of arguments count once.
    pub is_distinct: bool,
    /// The condition of `FILTER`.
    pub filter: Option<Expr>,
    /// The order of `ORDER BY` or `WITHIN GROUP`, in which the function receives the rows.
    pub order: Vec<SortKey>,
}

/// The unit of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of SQL")]
pub enum FrameUnit {
    Rows,
    Range,
    Groups,
}

/// An end of a window frame.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum FrameBound {
    /// The start or the end of the partition.
    Unbounded,
    /// The current row, or its peer group.
    CurrentRow,
    /// A `bigint` number of rows or groups before or after the current row.
    Offset { count: Expr, is_preceding: bool },
    /// In `RANGE` mode: the rows whose `key` lies within `limit`, which is computed from the current row. `key` is the only
    /// sort key, cast to the type of `limit`. The executor rejects a negative `offset`.
    Value { key: Expr, limit: Expr, offset: Expr, is_preceding: bool },
}

/// The rows that `EXCLUDE` removes from a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of SQL")]
pub enum FrameExclusion {
    CurrentRow,
    Group,
    Ties,
}

/// A call with `OVER`.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowCall {
    /// A window function, or an aggregate function.
    pub call: FunctionCall,
    /// The condition of `FILTER`.
    pub filter: Option<Expr>,
    /// Whether an aggregate counts equal lists of arguments once.
    pub is_distinct: bool,
    /// Whether a function such as `lag` skips NULL values.
    pub ignores_nulls: bool,
    /// The unit of the frame.
    pub unit: FrameUnit,
    /// The start of the frame.
    pub start: FrameBound,
    /// The end of the frame.
    pub end: FrameBound,
    /// The rows between those bounds that are not part of the frame.
    pub exclusion: Option<FrameExclusion>,
}

/// An equality by which rows are found in a hash table.
#[derive(Clone, Debug, PartialEq)]
pub struct HashKey {
    /// The value of a row in the table.
    pub stored: Expr,
    /// The value that is looked up.
    pub probe: Expr,
    /// Whether NULL equals NULL.
    pub matches_null: bool,
}

/// A relational operator. Filters, projections, limits and `Distinct` keep the order of their input.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Relation {
    /// Defines a column for each listed position of a table.
    Scan { table: TableRef, columns: Vec<(ColumnId, usize)> },
    /// Literal rows. A SELECT without FROM reads one row without columns.
    Values { columns: Vec<ColumnId>, rows: Vec<Vec<Expr>> },
    /// The rows for which `condition` is true.
    Filter { input: Box<Relation>, condition: Expr },
    /// Adds columns to those of the input.
    Project { input: Box<Relation>, columns: Vec<(ColumnId, Expr)> },
    /// For each input row, evaluates set-returning functions side by side and pads the shorter ones with NULL. Any other
    /// function gives one row. `ordinality` is a `bigint` that counts from 1.
    ProjectSet { input: Box<Relation>, calls: Vec<(ColumnId, FunctionCall)>, ordinality: Option<ColumnId> },
    /// The pairs of rows for which `condition` is true. In an inner or a left join, `right` may refer to `left`.
    Join { kind: JoinKind, left: Box<Relation>, right: Box<Relation>, condition: Expr },
    /// One row for each group of each grouping set, with only the columns defined here. A set lists positions in `keys`; the
    /// other keys are NULL in its rows. An empty set gives a row even without input. `set_index` is the `integer` position
    /// of a row's set.
    Aggregate {
        input: Box<Relation>,
        keys: Vec<(ColumnId, Expr)>,
        grouping_sets: Vec<Vec<usize>>,
        set_index: Option<ColumnId>,
        calls: Vec<(ColumnId, AggregateCall)>,
    },
    /// Adds the results of calls over one window.
    Window { input: Box<Relation>, partition: Vec<Expr>, order: Vec<SortKey>, calls: Vec<(ColumnId, WindowCall)> },
    /// The first row for each value of `keys`. It follows the sort of `DISTINCT ON`, and also implements `UNION`.
    Distinct { input: Box<Relation>, keys: Vec<Expr> },
    /// Sorts the rows.
    Sort { input: Box<Relation>, keys: Vec<SortKey> },
    /// Skips `offset` rows and returns `count`, which are `bigint` values that NULL disables. Further rows follow while they
    /// equal the last one in `ties`, unless it is empty.
    Limit { input: Box<Relation>, offset: Option<Expr>, count: Option<Expr>, ties: Vec<Expr> },
    /// Combines two or more operands, with only the columns defined here. Only `UnionAll` has more than two.
    SetOperation { operator: SetOperator, operands: Vec<Operand>, columns: Vec<ColumnId> },
    /// The rows of `input`, in which `CteScan` reads `definition`. The definition is evaluated at most once, on demand.
    With { cte: CteId, definition: Box<Operand>, input: Box<Relation> },
    /// The rows of a common table expression, or of the working table of an enclosing `RecursiveUnion`.
    CteScan { cte: CteId, columns: Vec<ColumnId> },
    /// The rows of `initial`, and then those that `step` computes from the previous round, which it reads as `working_table`.
    RecursiveUnion {
        working_table: CteId,
        initial: Box<Operand>,
        step: Box<Operand>,
        is_distinct: bool,
        columns: Vec<ColumnId>,
    },
    /// Chosen by the optimiser: a `Scan` of at least the rows that `access` describes.
    IndexScan { table: TableRef, columns: Vec<(ColumnId, usize)>, access: Box<IndexAccess> },
    /// Chosen by the optimiser: at least the rows that match `keys`, from an input that is buffered for repeated reading.
    Cache { input: Box<Relation>, keys: Vec<HashKey> },
    /// Chosen by the optimiser: a `Join` on `keys` and `condition` that buffers `right`, which does not refer to `left`.
    HashJoin { kind: JoinKind, left: Box<Relation>, right: Box<Relation>, keys: Vec<HashKey>, condition: Expr },
    /// Chosen by the optimiser: a `Sort` of which only the first `count` rows are read.
    TopSort { input: Box<Relation>, keys: Vec<SortKey>, count: usize },
}
