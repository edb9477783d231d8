//! Columns, and expressions over them. These refer to the columns of their input by number: column `i` is `#i`, so that no rule
//! can confuse names.

use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column as DfColumn, DFSchema};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::{Error, Result};

/// What a column stands for, beyond its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// Nothing else.
    Plain,
    /// A MULTISET, which is kept as a map: how often there is each element.
    Multiset,
    /// Event time, with watermarks.
    Rowtime,
    /// Processing time: what the clock shows when a row is looked at.
    Proctime,
    /// Start of the window that the row is in.
    WindowStart,
    /// End of the window.
    WindowEnd,
    /// Last instant of the window; event time as well.
    WindowTime,
    /// Start of a window of processing time.
    ClockStart,
    /// Its end.
    ClockEnd,
    /// Its last instant.
    WindowProctime,
}

impl Role {
    /// Whether watermarks follow the column.
    pub(crate) fn is_event_time(self) -> bool {
        matches!(self, Role::Rowtime | Role::WindowTime)
    }

    /// Whether windows over the column end by the clock.
    pub(crate) fn is_processing_time(self) -> bool {
        matches!(self, Role::Proctime | Role::WindowProctime)
    }

    /// Whether the column tells which window a row is in.
    pub(crate) fn is_of_window(self) -> bool {
        matches!(self, Role::WindowStart | Role::WindowEnd | Role::WindowTime) || self.is_of_clock_window()
    }

    /// Whether the column tells which window of processing time a row is in.
    pub(crate) fn is_of_clock_window(self) -> bool {
        matches!(self, Role::ClockStart | Role::ClockEnd | Role::WindowProctime)
    }

    /// The role of a column whose window does not matter any more.
    pub(crate) fn without_window(self) -> Self {
        match self {
            Role::WindowStart | Role::WindowEnd | Role::ClockStart | Role::ClockEnd => Role::Plain,
            Role::WindowTime => Role::Rowtime,
            Role::WindowProctime => Role::Proctime,
            Role::Plain | Role::Multiset | Role::Rowtime | Role::Proctime => self,
        }
    }

    /// The role of what an expression over such columns gives.
    pub(crate) fn of(expr: &Expr, columns: &[Column]) -> Self {
        match expr {
            Expr::ScalarFunction(call) if call.func.name() == "proctime" => Role::Proctime,
            expr => column_index(expr).map_or(Role::Plain, |index| columns[index].role),
        }
    }
}

/// A column of a relation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
    pub(crate) role: Role,
    /// Longest text or bytes, where its table says so, and whether all are so long; of a TIMESTAMP, the digits of a second.
    pub(crate) length: Option<(u32, bool)>,
    /// An instant that people know as the TIMESTAMP which clocks show then: the border of a window in a time zone.
    pub(crate) is_shown_local: bool,
    /// Where the script computes it, for messages.
    pub(crate) at: Option<Location>,
    /// How large its expression is over columns of tables: what views build upon each other.
    pub(crate) weight: u32,
}

impl Column {
    pub(crate) fn plain(name: impl Into<String>, data_type: DataType, nullable: bool) -> Self {
        Self {
            name: name.into(),
            data_type,
            nullable,
            role: Role::Plain,
            length: None,
            is_shown_local: false,
            at: None,
            weight: 1,
        }
    }

    pub(crate) fn field(&self) -> Field {
        Field::new(&self.name, self.data_type.clone(), self.nullable)
    }
}

/// The column `#index`.
pub(crate) fn column(index: usize) -> Expr {
    Expr::Column(DfColumn::new_unqualified(format!("#{index}")))
}

/// The number of a column made by [`column`].
pub(crate) fn column_index(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => column.name.strip_prefix('#')?.parse().ok(),
        _ => None,
    }
}

/// Replaces every column by an expression.
pub(crate) fn substitute(expr: &Expr, with: &mut dyn FnMut(usize) -> Expr) -> Expr {
    let replaced = expr.clone().transform(|expr| {
        Ok(match column_index(&expr) {
            Some(index) => Transformed::new(with(index), true, TreeNodeRecursion::Jump),
            None => Transformed::no(expr),
        })
    });
    // The closure never fails, and neither does a traversal by itself.
    replaced.data().unwrap_or_else(|_| expr.clone())
}

/// The columns an expression reads.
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

/// The schema in which columns are named `#0`, `#1`, …
pub(crate) fn numbered_schema(columns: &[Column]) -> Result<DFSchema> {
    let fields: Vec<Field> = columns
        .iter()
        .enumerate()
        .map(|(index, column)| Field::new(format!("#{index}"), column.data_type.clone(), column.nullable))
        .collect();
    DFSchema::try_from(Schema::new(fields)).map_err(internal)
}

/// An error of DataFusion that only a defect of the planner can cause.
pub(crate) fn internal(error: datafusion::error::DataFusionError) -> Error {
    Error::internal("the planner produced an invalid expression").with_detail(weir_functions::failure::reason(&error))
}
