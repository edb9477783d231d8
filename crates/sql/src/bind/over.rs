//! Binds function calls with OVER and their window specifications.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::Column as DfColumn;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Ident, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::{Frame, RankFunction};

use super::aggregates::{Aggregate, Arguments, BindAggregate};
use super::context::{Context, FrameAccumulator, OverCall, OverFunction, Overs, Value};
use super::postgres::numerics::comparable;
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::{OverWindow, Sort, column, internal};
use crate::syntax::interval::interval_ms;

/// The error hint that shows the supported frame syntax.
const FRAMES: &str = "Write ROWS BETWEEN 10 PRECEDING AND 2 FOLLOWING, or RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT \
     ROW; UNBOUNDED can replace an offset.";

/// Returns the ranking function with this name, if there is one.
pub(super) fn rank_function(name: &str) -> Option<RankFunction> {
    Some(match name {
        "ROW_NUMBER" => RankFunction::RowNumber,
        "RANK" => RankFunction::Rank,
        "DENSE_RANK" => RankFunction::DenseRank,
        _ => return None,
    })
}

/// Returns whether the function requires an OVER clause.
pub(super) fn needs_over(name: &str) -> bool {
    rank_function(name).is_some() || ["LAG", "LEAD", "NTILE", "PERCENT_RANK", "CUME_DIST", "NTH_VALUE"].contains(&name)
}

impl Overs<'_> {
    /// Registers a call, unless an equal one is known, and returns the placeholder for its result.
    fn add(&self, call: OverCall) -> Expr {
        let same = |known: &OverCall| {
            known.function == call.function && known.window == call.window && known.accumulator == call.accumulator
        };
        let mut calls = self.calls.borrow_mut();
        placeholder(calls.iter().position(same).unwrap_or_else(|| {
            calls.push(call);
            calls.len() - 1
        }))
    }
}

impl<'a> Context<'a> {
    fn over_calls(self, name: &str) -> Result<&'a Overs<'a>> {
        let Some(overs) = self.overs else {
            return Err(invalid(self.at, format!("{name} with OVER cannot be used here"))
                .with_hint("Calls with OVER are allowed in SELECT. Filter on their results in an outer query."));
        };
        Ok(overs)
    }

    /// Runs `bind` in the context of the rows of a window frame. See [`OverCall::accumulator`].
    pub(super) fn in_frame(
        self,
        name: &str,
        window: &ast::WindowType,
        accumulator: Option<&FrameAccumulator>,
        bind: BindAggregate<'_>,
    ) -> Result<Value> {
        let overs = self.over_calls(name)?;
        let inner = Self { overs: None, scalars: None, ..self };
        let (window, _) = inner.over_window(overs, window)?;
        bind(inner, &|call| {
            overs.add(OverCall {
                function: OverFunction::Aggregate(Box::new(call)),
                window: window.clone(),
                accumulator: accumulator.cloned(),
                at: self.at,
            })
        })
    }

    /// Binds `name(args) [FILTER (…)] OVER window`.
    pub(super) fn over(self, name: &str, arguments: Arguments<'_>, window: &ast::WindowType) -> Result<Value> {
        let overs = self.over_calls(name)?;
        // Aggregates nested in the call belong to the query's GROUP BY; the window runs over the grouped rows.
        let inner = Self { overs: None, scalars: None, ..self };
        let (window, framed) = inner.over_window(overs, window)?;
        let collect = |function, frame| {
            overs.add(OverCall {
                function,
                window: OverWindow { frame, ..window.clone() },
                accumulator: None,
                at: self.at,
            })
        };
        let framing = |call, frame| collect(OverFunction::Aggregate(Box::new(call)), frame);
        if let Some(aggregate) = Aggregate::named(name) {
            return inner.collected(aggregate, name, arguments, &|call| framing(call, window.frame));
        }
        let extra = arguments.distinct || arguments.filter.is_some() || (framed && name != "NTH_VALUE");
        if let Some(function) = rank_function(name) {
            let what = format!("{name} with arguments or a frame");
            let hint = format!("Write {name}() OVER (…) without a frame.");
            refuse_if(extra || !arguments.values.is_empty(), self.at, &what, &hint)?;
            return Ok(Value::new(collect(OverFunction::Rank(function), window.frame), DataType::Int64, false));
        }
        if !needs_over(name) {
            let hint = "OVER requires an aggregate or one of the window functions in docs/sql/aggregation.md.";
            return Err(unsupported(self.at, format!("{name} with OVER"), hint));
        }
        let what = if name == "NTH_VALUE" { "DISTINCT or FILTER" } else { "DISTINCT, FILTER or a frame" };
        refuse_if(extra, self.at, &format!("{name} with {what}"), "Remove it.")?;
        match name {
            "LAG" | "LEAD" => inner.neighbour(name, arguments.values, &window, &framing),
            _ => inner.positional(name, arguments.values, &window, &framing),
        }
    }

    /// Binds a window, and also returns whether it has an explicit frame.
    fn over_window(self, overs: &Overs<'_>, window: &ast::WindowType) -> Result<(OverWindow, bool)> {
        match window {
            ast::WindowType::WindowSpec(spec) => self.window_spec(overs.named, spec),
            ast::WindowType::NamedWindow(name) => self.named_window(overs.named, name),
        }
    }

    /// Binds a reference to a named window, which must have been defined earlier.
    fn named_window(self, named: &[ast::NamedWindowDefinition], name: &Ident) -> Result<(OverWindow, bool)> {
        let Some(index) = named.iter().position(|ast::NamedWindowDefinition(known, _)| known.value == name.value)
        else {
            return Err(invalid(start(name.span, self.at), format!("window {} does not exist", name.value))
                .with_hint("Define it before it is used: SELECT … FROM t WINDOW w AS (PARTITION BY … ORDER BY …)."));
        };
        let ast::NamedWindowDefinition(_, definition) = &named[index];
        match definition {
            ast::NamedWindowExpr::NamedWindow(other) => self.named_window(&named[..index], other),
            ast::NamedWindowExpr::WindowSpec(spec) => self.window_spec(&named[..index], spec),
        }
    }

    fn window_spec(self, named: &[ast::NamedWindowDefinition], spec: &ast::WindowSpec) -> Result<(OverWindow, bool)> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = spec;
        let (mut window, mut framed) = match window_name {
            Some(name) => self.named_window(named, name)?,
            None => (OverWindow { keys: Vec::new(), order: Vec::new(), frame: ALL }, false),
        };
        let twice =
            (!partition_by.is_empty() && window_name.is_some()) || (!order_by.is_empty() && !window.order.is_empty());
        if twice || (framed && window_frame.is_some()) {
            return Err(invalid(self.at, "a window cannot override a clause of the window that it references")
                .with_hint("Write the full window definition instead."));
        }
        for key in partition_by {
            let value = self.bind(key)?;
            let place = start(key.span(), self.at);
            if value.data_type == DataType::Null {
                return Err(unsupported(place, "PARTITION BY NULL", "CAST it to a type."));
            }
            let value = comparable(value, place)?;
            if !window.keys.contains(&value.expr) {
                window.keys.push(value.expr);
            }
        }
        for sort in order_by {
            window.order.push(self.sort(sort)?);
        }
        if let Some(frame) = window_frame {
            window.frame = self.frame(frame, &window, order_by)?;
            framed = true;
        }
        Ok((window, framed))
    }

    /// Binds one ORDER BY expression.
    pub(crate) fn sort(self, sort: &ast::OrderByExpr) -> Result<Sort> {
        self.sort_by(&self.bind(&sort.expr)?, sort)
    }

    /// Builds the sort key of an already bound ORDER BY expression. By default, nulls sort as the smallest values.
    pub(crate) fn sort_by(self, value: &Value, sort: &ast::OrderByExpr) -> Result<Sort> {
        let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort: direction, nulls_first }, with_fill } = sort;
        let place = start(expr.span(), self.at);
        refuse_if(with_fill.is_some(), place, "WITH FILL", "Remove it.")?;
        let value = comparable(value.clone(), place)?;
        sortable(&value.data_type, &value.type_name(), place)?;
        let descending = *direction == Some(ast::OrderBySort::Desc);
        Ok(Sort { expr: value.expr, descending, nulls_first: nulls_first.unwrap_or(!descending) })
    }

    fn frame(self, frame: &ast::WindowFrame, window: &OverWindow, order_by: &[ast::OrderByExpr]) -> Result<Frame> {
        use ast::WindowFrameBound::{CurrentRow, Following, Preceding};
        let ast::WindowFrame { units, start_bound, end_bound } = frame;
        let rows = *units == ast::WindowFrameUnits::Rows;
        let end_bound = end_bound.as_ref().unwrap_or(&CurrentRow);
        if let (Following(None), _)
        | (_, Preceding(None))
        | (CurrentRow, Preceding(_))
        | (Following(_), Preceding(_) | CurrentRow) = (start_bound, end_bound)
        {
            return Err(invalid(self.at, format!("a frame that begins at {start_bound} cannot end at {end_bound}"))
                .with_hint(FRAMES));
        }
        let size = |bound: &ast::WindowFrameBound| match bound {
            CurrentRow => Ok(Some(0)),
            Preceding(None) | Following(None) => Ok(None),
            // GROUPS is supported only without an offset, where it is equivalent to RANGE.
            _ if *units == ast::WindowFrameUnits::Groups => Err(unsupported(self.at, "GROUPS in a frame", FRAMES)),
            Preceding(Some(count)) | Following(Some(count)) if rows => {
                count.to_string().parse().map(Some).map_err(|_| {
                    invalid(start(count.span(), self.at), format!("{count} is not a valid row count")).with_hint(FRAMES)
                })
            }
            Preceding(Some(distance)) | Following(Some(distance)) => self.distance(distance, order_by).map(Some),
        };
        let sizes = (size(start_bound)?, size(end_bound)?);
        match (sizes.0, end_bound) {
            (preceding, CurrentRow) if rows => return Ok(Frame::Rows { preceding }),
            (preceding, CurrentRow) if preceding.is_none() || window.order.len() == 1 => {
                return Ok(Frame::Range { preceding });
            }
            _ => {}
        }
        let offset = |size: Option<u64>, bound: &ast::WindowFrameBound| {
            let size = i64::try_from(size?).unwrap_or(i64::MAX);
            Some(if matches!(bound, Preceding(_)) { -size } else { size })
        };
        let start = offset(sizes.0, start_bound);
        let end = offset(sizes.1, end_bound);
        if start.is_none() && end.is_none() {
            return Ok(Frame::WHOLE);
        }
        let is_beside = !rows && (start > Some(0) || end.is_some_and(|end| end < 0));
        let by_key = window.order.iter().any(|sort| window.keys.contains(&sort.expr));
        refuse_if(
            is_beside && by_key,
            self.at,
            "RANGE with an offset over a PARTITION BY column",
            "Order by a different column.",
        )?;
        Ok(Frame::Between { rows, start, end })
    }

    /// Returns the offset of a RANGE bound, in the units of the ORDER BY column.
    fn distance(self, distance: &ast::Expr, order_by: &[ast::OrderByExpr]) -> Result<u64> {
        let place = start(distance.span(), self.at);
        let [order] = order_by else {
            return Err(invalid(place, "RANGE with an offset requires exactly one ORDER BY column").with_hint(FRAMES));
        };
        let ordered = self.bind(&order.expr)?;
        self.check_frame_offset(&ordered.data_type, distance)?;
        let ms = interval_ms(distance, place);
        let (units, count) = match &ordered.data_type {
            DataType::Timestamp(TimeUnit::Millisecond, _) => (1, ms?),
            DataType::Timestamp(TimeUnit::Microsecond, _) => (1_000, ms?),
            DataType::Timestamp(TimeUnit::Nanosecond, _) => (1_000_000, ms?),
            DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => {
                let number = distance.to_string().parse();
                (
                    1,
                    number.map_err(|_| {
                        invalid(place, format!("{distance} is not a valid offset for an integer column"))
                    })?,
                )
            }
            _ => {
                let what = format!("RANGE with an offset over {}", ordered.type_name());
                return Err(unsupported(place, what, "Order by a timestamp or an integer, or write ROWS."));
            }
        };
        let distance = count.checked_mul(units).and_then(|distance| u64::try_from(distance).ok());
        distance.ok_or_else(|| invalid(place, "a frame offset must not be negative or exceed a few centuries"))
    }
}

/// The default frame: all rows up to the last peer of the current row.
const ALL: Frame = Frame::Range { preceding: None };

/// Returns the placeholder column that represents an OVER call until the call is planned.
pub(crate) fn placeholder(index: usize) -> Expr {
    Expr::Column(DfColumn::new_unqualified(format!("~{index}")))
}

/// Replaces the placeholders of OVER calls with the columns that hold their results.
pub(crate) fn resolve(expr: &Expr, columns: &[usize]) -> Result<Expr> {
    let replaced = expr.clone().transform(|expr| {
        let index = match &expr {
            Expr::Column(column) => column.name.strip_prefix('~').and_then(|index| index.parse::<usize>().ok()),
            _ => None,
        };
        Ok(match index.and_then(|index| columns.get(index)) {
            Some(index) => Transformed::new(column(*index), true, TreeNodeRecursion::Jump),
            None => Transformed::no(expr),
        })
    });
    replaced.data().map_err(internal)
}

/// Rejects sorting by a type that has no ordering.
pub(crate) fn sortable(data_type: &DataType, name: &str, at: Location) -> Result<()> {
    match data_type {
        DataType::Struct(_) | DataType::List(_) | DataType::Map(..) | DataType::Null => {
            Err(unsupported(at, format!("ordering by {name}"), "Order by its fields, or by a CAST of it."))
        }
        _ => Ok(()),
    }
}
