//! Lowers window aggregates.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::shape::ExprType;
use weir_functions::types;
use weir_types::graph::{WindowColumn, WindowSpec};
use weir_types::{Error, Result};

use super::late::late_columns;
use super::lowering::{Lowering, Piece, keeps_no_state};
use super::node::{Node, NodeKind, WindowNode};
use super::piece::PreCalc;
use crate::bind::over::{placeholder, resolve};
use crate::error::{invalid, unsupported};
use crate::relations::{Column, Kind, Rel, column, column_index, columns_of, internal, numbered_schema, substitute};

impl Lowering<'_> {
    pub(super) fn aggregate(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let windowed = Windowed::of(rel)?;
        let node = match self.aggregates.get(&Arc::as_ptr(rel)) {
            Some(node) => *node,
            None => {
                // A pending STATE_TTL hint must not apply to the window's upstream operators.
                let ttl_ms = self.ttl_ms.take();
                let node = self.window_node(rel, &windowed)?;
                self.ttl_ms = ttl_ms;
                self.aggregates.insert(Arc::as_ptr(rel), node);
                node
            }
        };
        let mut exprs: Vec<Expr> = (0..rel.columns.len()).map(column).collect();
        let start = rel.columns.len() - 3;
        let end = rel.columns.len() - 2;
        let time = rel.columns.len() - 1;
        // Re-aggregated windows are identified by their last slide or step, so recompute their original start.
        match windowed.grouped_again {
            Some(WindowSpec::Hop { size_ms, .. }) => {
                exprs[start] = column(end) - lit(ScalarValue::DurationMillisecond(Some(size_ms)));
            }
            Some(WindowSpec::Cumulate { size_ms, offset_ms, .. }) => {
                exprs[start] =
                    as_border(window_call("$window_start", column(time), size_ms, offset_ms)?, windowed.border)?;
            }
            _ => {}
        }
        Ok(vec![Piece { node, predicate: None, exprs }])
    }

    fn window_node(&mut self, rel: &Arc<Rel>, windowed: &Windowed<'_>) -> Result<usize> {
        let Kind::Aggregate { keys, sets, calls, .. } = &rel.kind else {
            return Err(Error::internal("not an aggregate"));
        };
        let base = &windowed.base;
        let before = self.nodes.len();
        let mut pre = PreCalc::new(base)?;
        let over = |expr: &Expr| -> Result<Expr> {
            windowed.over_base(substitute(expr, &mut |index| windowed.exprs[index].clone()))
        };
        let time = match base.columns[windowed.time].role.is_processing_time() {
            true => None,
            false => Some(pre.add(column(windowed.time), &base.columns[windowed.time].name)?),
        };
        let keys: Vec<Expr> = keys.iter().map(over).collect::<Result<_>>()?;
        windowed.check_sessions(&keys)?;
        let keys = pre.keys(keys, sets, &rel.columns)?;
        let specs = pre.calls(calls, over)?;
        let late = if time.is_some() { self.late_table(base)? } else { None };
        let late_columns = match &late {
            Some(table) => Some(late_columns(table, base, &mut pre)?),
            None => None,
        };
        if pre.exprs.is_empty() {
            // Add one column so that batches still carry their row count.
            pre.add(lit(true), "")?;
        }
        let predicate = windowed.predicate.clone().map(|predicate| windowed.over_base(predicate)).transpose()?;
        let inputs = self.computed(base, predicate.as_ref(), &pre)?;
        let inputs = self.in_sets(inputs, &pre, (&keys, sets))?;
        let kind = NodeKind::Window(WindowNode {
            window: windowed.window,
            time,
            keys,
            calls: specs,
            window_columns: vec![WindowColumn::Start, WindowColumn::End, WindowColumn::Time],
            late: late.is_some(),
        });
        if late.is_none()
            && let Some(node) = self.shared(rel, &kind, &inputs, before)
        {
            return Ok(node);
        }
        let uid = Some(self.uids.of_aggregate(rel));
        self.nodes.push(Node { kind, columns: rel.columns.clone(), inputs, uid });
        let node = self.nodes.len() - 1;
        if let (Some(table), Some(columns)) = (late, late_columns) {
            self.late_sink(node, &table, &columns, &pre.columns)?;
        }
        Ok(node)
    }
}

/// The input of a window aggregate, expressed over the relation that the window applies to.
pub(super) struct Windowed<'r> {
    /// The input of the window function, or the aggregate whose windows are re-aggregated.
    pub(super) base: Arc<Rel>,
    pub(super) window: WindowSpec,
    /// The time attribute in `base`.
    pub(super) time: usize,
    /// The `window_start` column.
    border: &'r Column,
    /// The filter, over the columns of `base` followed by the window columns.
    pub(super) predicate: Option<Expr>,
    pub(super) exprs: Vec<Expr>,
    /// The original window definition, if the windows are re-aggregated.
    grouped_again: Option<WindowSpec>,
    /// The columns of `base` by which sessions are partitioned, or `None` to use the grouping keys.
    partition: Option<&'r [usize]>,
    at: Location,
}

/// A filter and projection between a window function and its aggregate.
struct CalcStep<'r> {
    predicate: Option<&'r Expr>,
    exprs: &'r [Expr],
    columns: &'r [Column],
}

impl<'r> Windowed<'r> {
    fn of(aggregate: &'r Rel) -> Result<Self> {
        let Kind::Aggregate { input, .. } = &aggregate.kind else { return Err(Error::internal("not an aggregate")) };
        Self::of_input(input, &aggregate.columns[aggregate.columns.len() - 3])
    }

    /// Describes the input of an aggregate whose `window_start` column is `border`.
    pub(super) fn of_input(input: &'r Arc<Rel>, border: &'r Column) -> Result<Self> {
        let mut rel = input;
        let mut calcs = Vec::new();
        while let Kind::Calc { input, predicate, exprs } = &rel.kind {
            calcs.push(CalcStep { predicate: predicate.as_ref(), exprs, columns: &rel.columns });
            rel = input;
        }
        let predicate = None;
        let exprs = (0..rel.columns.len()).map(column).collect();
        let windowed = match &rel.kind {
            Kind::Window { input: base, window, time, zone: _, partition, at } => Self {
                base: Arc::clone(base),
                window: *window,
                time: *time,
                border,
                predicate,
                exprs,
                grouped_again: None,
                partition: partition.as_deref(),
                at: *at,
            },
            Kind::Aggregate { .. } => {
                let below = Self::of(rel)?;
                // The `window_time` of each result falls in the last slide or step of its window.
                let (size_ms, offset_ms) = match below.window {
                    WindowSpec::Tumble { size_ms, offset_ms } => (size_ms, offset_ms),
                    WindowSpec::Hop { size_ms, slide_ms, offset_ms } => (slide_ms, offset_ms + size_ms % slide_ms),
                    WindowSpec::Cumulate { step_ms, offset_ms, .. } => (step_ms, offset_ms),
                    WindowSpec::Session { .. } => {
                        return Err(unsupported(
                            below.at,
                            "regrouping SESSION windows",
                            "Aggregate once, or apply a new window to the results: TUMBLE(TABLE v, \
                             DESCRIPTOR(window_time), …).",
                        ));
                    }
                };
                Self {
                    base: Arc::clone(rel),
                    window: WindowSpec::Tumble { size_ms, offset_ms },
                    time: rel.columns.len() - 1,
                    border,
                    predicate,
                    exprs,
                    grouped_again: below.grouped_again.or(Some(below.window)),
                    partition: None,
                    at: below.at,
                }
            }
            Kind::StateTtl { at, .. } => return Err(keeps_no_state(*at)),
            _ => return Err(Error::internal("an aggregate over rows without a window")),
        };
        if calcs.iter().flat_map(|calc| calc.columns).any(Column::is_too_large_to_inline) {
            return calcs.iter().rev().try_fold(windowed, Self::with_step);
        }
        windowed.with_inlined(&calcs, input.columns.len())
    }

    /// Merges `calcs`, which are listed from the aggregate down, into one filter and a projection of `width` columns.
    fn with_inlined(self, calcs: &[CalcStep<'_>], width: usize) -> Result<Self> {
        let mut predicate: Option<Expr> = None;
        let mut exprs: Vec<Expr> = (0..width).map(column).collect();
        let mut drawn = Vec::new();
        for calc in calcs {
            let known = drawn.len();
            let below = calc.exprs.iter().map(|expr| draw(expr, &mut drawn)).collect::<Result<Vec<_>>>()?;
            let mut over = |expr: &Expr| substitute(expr, &mut |index| below[index].clone());
            exprs = exprs.iter().map(&mut over).collect();
            drawn[..known].iter_mut().for_each(|expr| *expr = over(expr));
            let above = predicate.as_ref().map(&mut over);
            predicate = crate::relations::simplify::conjunction(calc.predicate.cloned().into_iter().chain(above));
        }
        Self { predicate, exprs, ..self }.with_drawn(drawn)
    }

    /// Applies `calc` to `base` and appends the computed values as columns, so that later steps need not inline them.
    fn with_step(self, calc: &CalcStep<'_>) -> Result<Self> {
        let width = self.base.columns.len();
        let over = |expr: &Expr| substitute(expr, &mut |index| self.exprs[index].clone());
        let predicate = calc.predicate.map(|predicate| self.over_base(over(predicate))).transpose()?;
        let mut computed: Vec<Expr> = (0..width).map(column).collect();
        let mut columns = self.base.columns.clone();
        let mut exprs: Vec<Expr> = calc.exprs.iter().map(over).collect();
        for (expr, output) in exprs.iter_mut().zip(calc.columns).filter(|(expr, _)| column_index(expr).is_none()) {
            // An expression that cannot be computed before the window is an error only if the aggregate reads it.
            let Ok(value) = self.over_base(expr.clone()) else { continue };
            *expr = placeholder(computed.len() - width);
            computed.push(value);
            columns.push(Column { name: format!("$f{}", columns.len()), ..output.clone() });
        }
        let places: Vec<usize> = (width..columns.len()).collect();
        let exprs = exprs.iter().map(|expr| with_appended(expr, width, &places)).collect::<Result<_>>()?;
        let kind = Kind::Calc { input: Arc::clone(&self.base), predicate, exprs: computed };
        Ok(Self { base: Arc::new(Rel { kind, columns }), exprs, ..self })
    }

    /// Appends the extracted volatile expressions to `base` as columns, so that they are evaluated before windowing.
    fn with_drawn(self, drawn: Vec<Expr>) -> Result<Self> {
        if drawn.is_empty() {
            return Ok(self);
        }
        let width = self.base.columns.len();
        let more = drawn.len();
        // Later entries of `drawn` come from inner queries and may be read by earlier ones, so they are computed first.
        let places: Vec<usize> = (width..width + more).rev().collect();
        let over = |expr: &Expr| with_appended(expr, width, &places);
        let exprs = self.exprs.iter().map(over).collect::<Result<_>>()?;
        let predicate = self.predicate.as_ref().map(over).transpose()?;
        let mut base = Arc::clone(&self.base);
        for expr in drawn.into_iter().rev() {
            let expr = resolve(&self.over_base(expr)?, &places)?;
            let mut columns = base.columns.clone();
            let schema = numbered_schema(&base.columns)?;
            let data_type = expr.get_type(&schema).map_err(internal)?;
            let nullable = expr.nullable(&schema).map_err(internal)?;
            let exprs = (0..columns.len()).map(column).chain([expr]).collect();
            columns.push(Column::plain(format!("$drawn{}", columns.len() - width), data_type, nullable));
            base = Arc::new(Rel { kind: Kind::Calc { input: base, predicate: None, exprs }, columns });
        }
        Ok(Self { base, exprs, predicate, ..self })
    }

    /// Rewrites an expression that may read window columns so that it reads only the columns of `base`.
    fn over_base(&self, expr: Expr) -> Result<Expr> {
        let width = self.base.columns.len();
        let mut reads_window = false;
        columns_of(&expr, &mut |index| reads_window |= index >= width);
        if !reads_window {
            return Ok(expr);
        }
        let WindowSpec::Tumble { size_ms, offset_ms } = self.window else {
            let what = format!("computing with the columns of a {} before it is aggregated", name(&self.window));
            return Err(unsupported(self.at, what, "Use them in SELECT or HAVING."));
        };
        let of = |name: &str| window_call(name, column(self.time), size_ms, offset_ms);
        let exprs = [
            as_border(of("$window_start")?, self.border)?,
            as_border(of("$window_end")?, self.border)?,
            of("$window_time")?,
        ];
        Ok(substitute(&expr, &mut |index| if index < width { column(index) } else { exprs[index - width].clone() }))
    }

    /// Checks that sessions are grouped by exactly the columns by which they are partitioned.
    fn check_sessions(&self, keys: &[Expr]) -> Result<()> {
        let Some(partition) = self.partition else { return Ok(()) };
        let found: BTreeSet<Option<usize>> = partition.iter().copied().map(Some).collect();
        if found == keys.iter().map(column_index).collect() {
            return Ok(());
        }
        let names: Vec<&str> = partition.iter().map(|index| self.base.columns[*index].name.as_str()).collect();
        let by = if names.is_empty() { "no column".to_owned() } else { names.join(", ") };
        Err(invalid(self.at, format!("the sessions are partitioned by {by}, but the rows are grouped by other keys"))
            .with_hint("GROUP BY window_start, window_end and the columns of PARTITION BY."))
    }
}

/// Rewrites an expression after the values of its placeholders were appended at `places` to a base of `width` columns.
fn with_appended(expr: &Expr, width: usize, places: &[usize]) -> Result<Expr> {
    let moved = substitute(expr, &mut |index| column(if index < width { index } else { index + places.len() }));
    resolve(&moved, places)
}

/// Moves volatile subexpressions such as `RAND()` to `drawn` and replaces them with placeholders, so that all uses see
/// the same value for a row.
fn draw(expr: &Expr, drawn: &mut Vec<Expr>) -> Result<Expr> {
    let replaced = expr.clone().transform_down(|node| {
        if !node.is_volatile_node() {
            return Ok(Transformed::no(node));
        }
        drawn.push(node);
        Ok(Transformed::new(placeholder(drawn.len() - 1), true, TreeNodeRecursion::Jump))
    });
    replaced.data().map_err(internal)
}

/// Returns the name of the SQL function that defines this kind of window.
pub(super) fn name(window: &WindowSpec) -> &'static str {
    match window {
        WindowSpec::Tumble { .. } => "TUMBLE",
        WindowSpec::Hop { .. } => "HOP",
        WindowSpec::Cumulate { .. } => "CUMULATE",
        WindowSpec::Session { .. } => "SESSION",
    }
}

/// Builds a call such as `$window_start` for the tumbling window that contains `time`.
pub(super) fn window_call(name: &str, time: Expr, size_ms: i64, offset_ms: i64) -> Result<Expr> {
    call(name, vec![time, lit(size_ms), lit(offset_ms)])
}

/// Converts the result of `window_call` to the type of the `border` column, which may be TIMESTAMP_LTZ.
pub(super) fn as_border(time: Expr, border: &Column) -> Result<Expr> {
    if types::is_instant(&border.data_type) { call("$from_local", vec![time, lit("UTC")]) } else { Ok(time) }
}

pub(super) fn call(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    Ok(weir_functions::registry().function(name).map_err(internal)?.call(arguments))
}
