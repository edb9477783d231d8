//! Bound expressions, and the context in which an expression is bound.

use std::cell::RefCell;

use arrow::datatypes::DataType;
use datafusion::common::{Column as DfColumn, ScalarValue};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_functions::types;
use weir_pg_types::Scalar;
use weir_types::Result;
use weir_types::function::{FunctionId, FunctionSignature};
use weir_types::graph::{RankFunction, WindowSpec};

use super::function_catalog::FunctionCatalog;
use super::navigation::Navigation;
use super::scope::{Outer, Scope};
use crate::error::start;
use crate::relations::{Call, Column, OverWindow, Role, Sort, column};
use crate::syntax::dialect::Rules;

/// A bound expression with its type.
#[derive(Debug)]
pub(crate) struct Value {
    pub(crate) expr: Expr,
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
    /// See [`Column::lossy_type`].
    pub(crate) lossy_type: Option<Scalar>,
}

impl Clone for Value {
    fn clone(&self) -> Self {
        budget::charge_expr(&self.expr);
        Self { expr: self.expr.clone(), data_type: self.data_type.clone(), ..*self }
    }
}

impl Value {
    pub(crate) fn new(expr: Expr, data_type: DataType, nullable: bool) -> Self {
        Self { expr, data_type, nullable, lossy_type: None }
    }

    /// Creates a reference to `found`, which is the column `#index`.
    pub(crate) fn of_column(index: usize, found: &Column) -> Self {
        Self { lossy_type: found.lossy_type, ..Self::new(column(index), found.data_type.clone(), found.nullable) }
    }

    /// Creates a constant.
    pub(crate) fn literal(value: ScalarValue) -> Self {
        budget::charge(value.size());
        let data_type = value.data_type();
        let nullable = value.is_null();
        Self::new(Expr::Literal(value, None), data_type, nullable)
    }

    pub(super) fn bool(expr: Expr, nullable: bool) -> Self {
        Self::new(expr, DataType::Boolean, nullable)
    }

    pub(crate) fn as_literal(&self) -> Option<&ScalarValue> {
        match &self.expr {
            Expr::Literal(value, _) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn type_name(&self) -> String {
        types::name(&self.data_type)
    }
}

/// The binding context of an expression: the names in scope and the constructs allowed at its position.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) scope: Scope<'a>,
    /// The enclosing scope that a correlated subquery can refer to.
    pub(crate) outer: Option<&'a Outer>,
    /// The source location of the nearest enclosing construct that has one.
    pub(crate) at: Location,
    /// The collector for aggregate calls, or `None` if they are not allowed here.
    pub(crate) calls: Option<&'a RefCell<Vec<Call>>>,
    /// The collector for OVER calls, or `None` if they are not allowed here.
    pub(crate) overs: Option<&'a Overs<'a>>,
    /// The collector for subqueries used as values, or `None` if they are not allowed here.
    pub(crate) scalars: Option<&'a dyn Subqueries>,
    /// The legacy group window that the query groups by.
    pub(crate) group_window: Option<GroupWindow>,
    /// The MATCH_RECOGNIZE navigation context, or `None` where the rows of a match cannot be referenced.
    pub(crate) navigation: Option<&'a Navigation>,
    /// The query's GROUP BY clause.
    pub(crate) grouping: Option<&'a Grouping>,
    /// The user-defined functions, or `None` if they are not allowed here.
    pub(crate) functions: Option<&'a FunctionCatalog>,
    pub(crate) accumulators: Accumulators,
    /// IANA name of the session's time zone.
    pub(crate) time_zone: &'a str,
    /// The current expression nesting depth.
    pub(crate) depth: u16,
    /// Whether operators must not copy their operands. See [`super::copies`].
    pub(crate) avoids_copies: bool,
    pub(crate) rules: Rules,
    /// Whether the expression is an argument of one of Flink's functions, which need numbers of a fixed scale.
    pub(crate) is_flink_argument: bool,
    /// The values of `$1` to `$n` in a node whose operands [`super::postgres`] has already bound.
    pub(crate) operands: &'a [Value],
}

impl<'a> Context<'a> {
    pub(crate) fn new(scope: Scope<'a>, at: Location, time_zone: &'a str) -> Self {
        let calls = None;
        let overs = None;
        let scalars = None;
        let group_window = None;
        let navigation = None;
        let grouping = None;
        Self {
            scope,
            outer: None,
            at,
            calls,
            overs,
            scalars,
            group_window,
            navigation,
            grouping,
            time_zone,
            functions: None,
            accumulators: Accumulators::Never,
            depth: 0,
            avoids_copies: false,
            rules: Rules::Flink,
            is_flink_argument: false,
            operands: &[],
        }
    }

    /// Allows calls of user-defined functions.
    pub(crate) fn with_functions(self, functions: &'a FunctionCatalog) -> Self {
        Self { functions: Some(functions), ..self }
    }

    pub(super) fn at(self, expr: &ast::Expr) -> Self {
        Self { at: start(expr.span(), self.at), ..self }
    }
}

/// Binds subqueries that are used as values.
pub(crate) trait Subqueries {
    /// Binds a scalar subquery, an EXISTS, or a comparison with a subquery's rows. The result is a placeholder until
    /// the subquery is joined.
    fn bind(&self, cx: Context<'_>, expr: &ast::Expr) -> Result<Value>;

    /// Returns the collector for subqueries inside aggregate arguments, which are evaluated per row rather than per
    /// group.
    fn of_rows(&self) -> Option<&dyn Subqueries>;
}

/// Returns the placeholder column that represents an aggregate call until the aggregation is planned.
pub(crate) fn call_placeholder(index: usize) -> Expr {
    Expr::Column(DfColumn::new_unqualified(format!("@{index}")))
}

/// Returns the call index of a placeholder created by [`call_placeholder`].
pub(crate) fn placeholder_index(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => column.name.strip_prefix('@')?.parse().ok(),
        _ => None,
    }
}

/// The named windows and the collected OVER calls of a SELECT.
pub(crate) struct Overs<'a> {
    /// `WINDOW name AS (…)`
    pub(crate) named: &'a [ast::NamedWindowDefinition],
    pub(crate) calls: RefCell<Vec<OverCall>>,
}

impl<'a> Overs<'a> {
    pub(crate) fn new(named: &'a [ast::NamedWindowDefinition]) -> Self {
        Self { named, calls: RefCell::default() }
    }
}

/// The calls of user-defined aggregates for which an operator keeps accumulators. It collects the arguments of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accumulators {
    Never,
    /// The calls without DISTINCT whose function has the method `merge`, and no views, which every batch would load whole.
    IfMergeable,
    UnlessDistinct,
    /// All calls, except those with DISTINCT whose function has no method `retract`.
    UnlessDistinctWithoutRetract,
    Always,
}

/// `function(…) OVER (…)`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OverCall {
    pub(crate) function: OverFunction,
    pub(crate) window: OverWindow,
    /// If the call collects the arguments of a user-defined aggregate that could keep an accumulator instead: that function.
    pub(crate) accumulator: Option<FrameAccumulator>,
    pub(crate) at: Location,
}

/// A user-defined aggregate that can keep an accumulator for its frame.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FrameAccumulator {
    pub(crate) function: FunctionId,
    pub(crate) signature: FunctionSignature,
    /// Whether it may do so only for a cumulative frame in time order.
    pub(crate) is_cumulative_only: bool,
}

impl OverCall {
    /// Applies `rewrite` to every expression in the call, to rebind it to different columns.
    pub(crate) fn over(self, mut rewrite: impl FnMut(&Expr, Location) -> Result<Expr>) -> Result<Self> {
        let Self { function, window: OverWindow { keys, order, frame }, accumulator, at } = self;
        let function = match function {
            OverFunction::Aggregate(call) => OverFunction::Aggregate(Box::new(Call {
                argument: call.argument.as_ref().map(|argument| rewrite(argument, at)).transpose()?,
                filter: call.filter.as_ref().map(|filter| rewrite(filter, at)).transpose()?,
                ..*call
            })),
            rank @ OverFunction::Rank(_) => rank,
        };
        let keys = keys.iter().map(|key| rewrite(key, at)).collect::<Result<_>>()?;
        let order = order.into_iter().map(|sort| Ok(Sort { expr: rewrite(&sort.expr, at)?, ..sort }));
        Ok(Self { function, window: OverWindow { keys, order: order.collect::<Result<_>>()?, frame }, accumulator, at })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum OverFunction {
    Rank(RankFunction),
    Aggregate(Box<Call>),
}

/// A bound GROUP BY clause. See [`super::grouping`].
#[derive(Debug, Default)]
pub(crate) struct Grouping {
    /// The distinct grouping keys.
    pub(crate) keys: Vec<GroupKey>,
    /// For each grouping set, which keys it contains. Empty if there is a single set with all keys.
    pub(crate) sets: Vec<Vec<bool>>,
}

/// An expression of GROUP BY.
#[derive(Debug)]
pub(crate) struct GroupKey {
    pub(crate) value: Value,
    pub(crate) role: Role,
    /// The expression's SQL text.
    pub(crate) text: String,
    pub(crate) place: Location,
}

/// The window that a query groups by.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct GroupWindow {
    pub(crate) window: WindowSpec,
    pub(crate) time: usize,
    /// The index of the window start column. The window end and window time columns follow it.
    pub(crate) first: usize,
}
