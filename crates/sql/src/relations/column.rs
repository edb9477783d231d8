//! Columns, and helpers for expressions over them. Expressions refer to input column `i` as `#i` rather than by name,
//! so that no rewrite can confuse columns with the same name.

use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column as DfColumn, DFSchema};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_pg_types::Scalar;
use weir_types::{Error, Result};

/// The maximum weight of a column that is inlined. Operator uids depend on this value, so it must never change.
const INLINED_WEIGHT_MAX: u32 = 20_000;

/// The special meaning of a column that its data type does not express.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// An ordinary value.
    Plain,
    /// A MULTISET, which is stored as a map from each element to its count.
    Multiset,
    /// An event-time attribute, which has watermarks.
    Rowtime,
    /// A processing-time attribute: the wall-clock time at which the row is processed.
    Proctime,
    /// The start of the row's event-time window.
    WindowStart,
    /// The end of the row's event-time window.
    WindowEnd,
    /// The last instant of the row's event-time window. It is also an event-time attribute.
    WindowTime,
    /// The start of a processing-time window.
    ClockStart,
    /// The end of a processing-time window.
    ClockEnd,
    /// The last instant of a processing-time window.
    WindowProctime,
}

impl Role {
    /// Returns whether the column is an event-time attribute.
    pub(crate) fn is_event_time(self) -> bool {
        matches!(self, Role::Rowtime | Role::WindowTime)
    }

    /// Returns whether the column is a processing-time attribute.
    pub(crate) fn is_processing_time(self) -> bool {
        matches!(self, Role::Proctime | Role::WindowProctime)
    }

    /// Returns whether the column is the start, end or time of a window.
    pub(crate) fn is_of_window(self) -> bool {
        matches!(self, Role::WindowStart | Role::WindowEnd | Role::WindowTime) || self.is_of_clock_window()
    }

    /// Returns whether the column is the start, end or time of a processing-time window.
    pub(crate) fn is_of_clock_window(self) -> bool {
        matches!(self, Role::ClockStart | Role::ClockEnd | Role::WindowProctime)
    }

    /// Returns the role that remains once the row is no longer associated with its window.
    pub(crate) fn without_window(self) -> Self {
        match self {
            Role::WindowStart | Role::WindowEnd | Role::ClockStart | Role::ClockEnd => Role::Plain,
            Role::WindowTime => Role::Rowtime,
            Role::WindowProctime => Role::Proctime,
            Role::Plain | Role::Multiset | Role::Rowtime | Role::Proctime => self,
        }
    }

    /// Returns the role of the result of `expr`, which reads `columns`.
    pub(crate) fn of(expr: &Expr, columns: &[Column]) -> Self {
        match expr {
            Expr::ScalarFunction(call) if call.func.name() == "proctime" => Role::Proctime,
            expr => column_index(expr).map_or(Role::Plain, |index| columns[index].role),
        }
    }
}

/// A column of a relation.
#[derive(Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
    /// Whether this is a column of `VALUES` without NULL. Plans store it as nullable, but Flink selects overloads for it
    /// as for a NOT NULL column.
    pub(crate) is_listed_without_null: bool,
    pub(crate) role: Role,
    /// The declared maximum length of a string or binary type, and whether it is fixed. For a TIMESTAMP, its precision.
    pub(crate) length: Option<(u32, bool)>,
    /// Whether this is a window bound in a time zone, which is stored as an instant but shown as a local TIMESTAMP.
    pub(crate) is_shown_local: bool,
    /// In a materialized view, the PostgreSQL type of the values or their elements, if `data_type` does not express it, as
    /// for `jsonb` in a string. It is `interval` for a duration whose days and hours may have been regrouped.
    pub(crate) lossy_type: Option<Scalar>,
    /// The location of the column's expression in the script, for messages.
    pub(crate) at: Option<Location>,
    /// The number of terms in the column's expression after all views are inlined.
    pub(crate) weight: u32,
}

/// Every relation copies the columns of its input, so this charges for the relations of a plan.
impl Clone for Column {
    fn clone(&self) -> Self {
        budget::charge(size_of::<Self>() + self.name.len());
        Self { name: self.name.clone(), data_type: self.data_type.clone(), ..*self }
    }
}

impl Column {
    pub(crate) fn plain(name: impl Into<String>, data_type: DataType, nullable: bool) -> Self {
        Self {
            name: name.into(),
            data_type,
            nullable,
            is_listed_without_null: false,
            role: Role::Plain,
            length: None,
            is_shown_local: false,
            lossy_type: None,
            at: None,
            weight: 1,
        }
    }

    /// Returns whether the column's expression is too large to be written out in terms of table columns. Each view in a
    /// chain multiplies that size by the number of times that it reads the column.
    pub(crate) fn is_too_large_to_inline(&self) -> bool {
        self.weight > INLINED_WEIGHT_MAX
    }

    pub(crate) fn field(&self) -> Field {
        Field::new(&self.name, self.data_type.clone(), self.nullable)
    }
}

/// Returns a reference to the column `#index`.
pub(crate) fn column(index: usize) -> Expr {
    Expr::Column(DfColumn::new_unqualified(format!("#{index}")))
}

/// Returns the index of a column reference created by [`column`], or `None` for any other expression.
pub(crate) fn column_index(expr: &Expr) -> Option<usize> {
    budget::check();
    match expr {
        Expr::Column(column) => column.name.strip_prefix('#')?.parse().ok(),
        _ => None,
    }
}

/// Replaces each column reference in `expr` with `with(index)`.
pub(crate) fn substitute(expr: &Expr, with: &mut dyn FnMut(usize) -> Expr) -> Expr {
    if column_index(expr).is_none() {
        budget::charge_expr(expr);
    }
    let replaced = expr.clone().transform(|expr| {
        Ok(match column_index(&expr) {
            Some(index) => {
                let replacement = with(index);
                budget::charge_expr(&replacement);
                Transformed::new(replacement, true, TreeNodeRecursion::Jump)
            }
            None => Transformed::no(expr),
        })
    });
    // Neither the closure nor the traversal can fail.
    replaced.data().unwrap_or_else(|_| expr.clone())
}

/// Calls `into` with the index of each column reference in `expr`.
pub(crate) fn columns_of(expr: &Expr, into: &mut impl FnMut(usize)) {
    let mut visit = |expr: &Expr| {
        if let Some(index) = column_index(expr) {
            into(index);
        }
        Ok(TreeNodeRecursion::Continue)
    };
    // The closure never fails.
    let _ = expr.apply(&mut visit);
}

/// Returns a schema of `columns` in which they are named `#0`, `#1`, …
pub(crate) fn numbered_schema(columns: &[Column]) -> Result<DFSchema> {
    budget::check();
    let fields: Vec<Field> = columns
        .iter()
        .enumerate()
        .map(|(index, column)| Field::new(format!("#{index}"), column.data_type.clone(), column.nullable))
        .collect();
    DFSchema::try_from(Schema::new(fields)).map_err(internal)
}

/// Converts a DataFusion error that can only result from a planner bug to an internal error.
pub(crate) fn internal(error: datafusion::error::DataFusionError) -> Error {
    Error::internal("the planner produced an invalid expression").with_detail(weir_functions::failure::reason(&error))
}
