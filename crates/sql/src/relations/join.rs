//! Builds join relations, in the order of the script. Conditions on one side are pushed into that side, equalities
//! between the sides become the join key, and the rest is evaluated on each pair of rows.
//!
//! The result does not depend on the syntax: `FROM a, b WHERE a.x = b.x` and `FROM a JOIN b ON a.x = b.x` produce the
//! same relation, and so the same state.

mod bounds;
pub(crate) mod nulls;
pub(crate) mod region;

use std::ops::Range;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::{JoinKind, TimeBounds};

use super::column::{Column, Role, column, column_index, columns_of, substitute};
use super::correlate::passed_on;
use super::over::narrowed;
use super::rel::{Correlate, Join, Key, Kind, Rel, origin};
use super::simplify::{conjunction, conjuncts};

/// The sides of a join that an expression reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    Neither,
    Left,
    Right,
    Both,
}

impl Reads {
    /// Classifies an expression over the columns of both sides, of which the first `width` belong to the left side.
    pub(crate) fn of(expr: &Expr, width: usize) -> Self {
        let mut left = false;
        let mut right = false;
        columns_of(expr, &mut |column| if column < width { left = true } else { right = true });
        match (left, right) {
            (false, false) => Reads::Neither,
            (true, false) => Reads::Left,
            (false, true) => Reads::Right,
            (true, true) => Reads::Both,
        }
    }
}

/// Rewrites an expression that reads only the right side of a join to use that side's own column indexes.
pub(crate) fn of_right(expr: &Expr, width: usize) -> Expr {
    substitute(expr, &mut |index| column(index.saturating_sub(width)))
}

/// Joins two relations on conditions over their concatenated columns.
pub(crate) fn join(
    kind: JoinKind,
    left: Arc<Rel>,
    right: Arc<Rel>,
    on: Vec<Expr>,
    hint: Option<String>,
) -> Result<Arc<Rel>> {
    let width = left.columns.len();
    let mut of_left = Vec::new();
    let mut of_right_only = Vec::new();
    let mut keys = Vec::new();
    let mut rest = Vec::new();
    for condition in on.iter().flat_map(conjuncts) {
        match Reads::of(&condition, width) {
            Reads::Neither if matches!(condition, Expr::Literal(ScalarValue::Boolean(Some(true)), _)) => {}
            // Do not push a condition into a side whose unmatched rows are emitted.
            Reads::Left if !matches!(kind, JoinKind::Left | JoinKind::Full | JoinKind::Anti) => of_left.push(condition),
            Reads::Right if !matches!(kind, JoinKind::Right | JoinKind::Full) => {
                of_right_only.push(of_right(&condition, width));
            }
            Reads::Both => match Key::of(&condition, width) {
                Some(key) if keys.contains(&key) => {}
                Some(key) => keys.push(key),
                None => rest.push(condition),
            },
            Reads::Neither | Reads::Left | Reads::Right => rest.push(condition),
        }
    }
    let left = filtered(left, of_left)?;
    let right = filtered(right, of_right_only)?;
    let bounds = bounds::find(&left.columns, &right.columns, &keys, &rest);
    let columns = columns(kind, &left, &right, bounds.as_ref());
    let condition = conjunction(rest);
    let join = Join { kind, left, right, keys, condition, bounds, hint, ttls_ms: [None; 2], placement: None };
    Ok(Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns }))
}

/// Filters a relation by all `conditions`, pushing them into a join where possible.
pub(crate) fn filtered(rel: Arc<Rel>, conditions: Vec<Expr>) -> Result<Arc<Rel>> {
    budget::check();
    if conditions.is_empty() {
        return Ok(rel);
    }
    if let Kind::Join(join) = &rel.kind {
        // Keep CURRENT_WATERMARK conditions after the join, because an input's watermark can be ahead of the join's.
        let (behind, within): (Vec<_>, _) =
            conditions.iter().flat_map(conjuncts).partition(weir_functions::reads_watermark);
        return if behind.is_empty() { join.filtered(within) } else { calc(join.filtered(within)?, behind) };
    }
    if let Kind::Correlate { input, each } = &rel.kind
        && gives_pairs(input)
    {
        return filtered_each(input, each, &rel.columns, &conditions);
    }
    calc(rel, conditions)
}

/// Returns whether `rel` is a join, possibly under correlates.
fn gives_pairs(rel: &Rel) -> bool {
    budget::check();
    match &rel.kind {
        Kind::Join(_) => true,
        Kind::Correlate { input, .. } => gives_pairs(input),
        _ => false,
    }
}

/// Pushes conditions that read only a correlate's input into the join below: `FROM a, b, UNNEST(b.x) WHERE a.k = b.k`.
fn filtered_each(input: &Arc<Rel>, each: &Correlate, columns: &[Column], conditions: &[Expr]) -> Result<Arc<Rel>> {
    let width = input.columns.len();
    let conditions = conditions.iter().flat_map(conjuncts);
    let (below, above): (Vec<_>, Vec<_>) = conditions.partition(|condition| Reads::of(condition, width) == Reads::Left);
    let input = filtered(Arc::clone(input), below)?;
    let columns = passed_on(&input.columns).into_iter().chain(columns[width..].iter().cloned()).collect();
    let rel = Arc::new(Rel { kind: Kind::Correlate { input, each: each.clone() }, columns });
    if above.is_empty() { Ok(rel) } else { calc(rel, above) }
}

fn calc(rel: Arc<Rel>, conditions: Vec<Expr>) -> Result<Arc<Rel>> {
    narrowed(rel.filter(conditions))
}

/// Attaches a STATE_UID name to the join at the top of `rel`. Returns `None` if there is no such join.
pub(crate) fn with_hint(rel: &Arc<Rel>, hint: &str) -> Option<Arc<Rel>> {
    budget::check();
    let kind = match &rel.kind {
        Kind::Join(join) => Kind::Join(Box::new(Join { hint: Some(hint.to_owned()), ..(**join).clone() })),
        Kind::Calc { input, predicate, exprs } => {
            let input = with_hint(input, hint)?;
            Kind::Calc { input, predicate: predicate.clone(), exprs: exprs.clone() }
        }
        _ => return None,
    };
    Some(Arc::new(Rel { kind, columns: rel.columns.clone() }))
}

/// Sets the state TTL of the join input that has exactly these columns. Returns `None` if there is no such input.
pub(crate) fn with_ttl(rel: &Arc<Rel>, columns: Range<usize>, ttl_ms: u64) -> Option<Arc<Rel>> {
    budget::check();
    let kind = match &rel.kind {
        Kind::Join(join) => {
            let (mut join, width) = ((**join).clone(), join.left.columns.len());
            if columns == (0..width) {
                join.ttls_ms[0] = Some(ttl_ms);
            } else if columns == (width..width + join.right.columns.len()) {
                join.ttls_ms[1] = Some(ttl_ms);
            } else if columns.end <= width {
                join.left = with_ttl(&join.left, columns, ttl_ms)?;
            } else {
                join.right = with_ttl(&join.right, columns.start.checked_sub(width)?..columns.end - width, ttl_ms)?;
            }
            Kind::Join(Box::new(join))
        }
        Kind::Calc { input, predicate, exprs } => {
            let first = column_index(exprs.get(columns.start)?)?;
            let passed = exprs[columns.clone()].iter().zip(first..).all(|(expr, index)| *expr == column(index));
            let input = with_ttl(input, first..first + columns.len(), ttl_ms).filter(|_| passed)?;
            Kind::Calc { input, predicate: predicate.clone(), exprs: exprs.clone() }
        }
        _ => return None,
    };
    Some(Arc::new(Rel { kind, columns: rel.columns.clone() }))
}

/// Sets the state TTLs of both inputs of a join.
pub(crate) fn with_ttls(mut rel: Arc<Rel>, ttls_ms: [Option<u64>; 2]) -> Arc<Rel> {
    if let Kind::Join(join) = &mut Arc::make_mut(&mut rel).kind {
        join.ttls_ms = ttls_ms;
    }
    rel
}

/// Returns the output columns of a join. A column stays event time only if the join cannot make its rows late: both
/// times of an interval join, the left time of a temporal join, and `window_time` in a window join. A window join also
/// keeps the window bounds. Processing time is preserved, because it is evaluated where it is read.
pub(crate) fn columns(kind: JoinKind, left: &Rel, right: &Rel, bounds: Option<&TimeBounds>) -> Vec<Column> {
    let side = |input: usize, rel: &Rel| {
        let padded = kind.pads(1 - input);
        // Only the time column that bounds the join stays event time. By any other, buffered rows may be emitted late.
        let waits =
            |index: usize| bounds.is_some_and(|bounds| origin(rel, bounds.columns()[input]) == origin(rel, index));
        let column = |(index, column): (usize, &Column)| {
            let role = match (bounds, column.role) {
                _ if padded => Role::Plain,
                // Processing time is valid however long the rows were buffered.
                (_, Role::Proctime) => Role::Proctime,
                (Some(TimeBounds::Window { .. }), role @ (Role::WindowStart | Role::WindowEnd | Role::WindowTime)) => {
                    role
                }
                (Some(TimeBounds::Interval { .. }), role) if role.is_event_time() && waits(index) => Role::Rowtime,
                (Some(TimeBounds::Version { .. }), role) if input == 0 && role.is_event_time() && waits(index) => {
                    Role::Rowtime
                }
                _ => Role::Plain,
            };
            let is_listed_without_null = column.is_listed_without_null && !padded;
            Column { role, nullable: column.nullable || padded, is_listed_without_null, ..column.clone() }
        };
        rel.columns.iter().enumerate().map(column).collect::<Vec<_>>()
    };
    let mut columns = side(0, left);
    if !kind.is_filter() {
        columns.extend(side(1, right));
    }
    columns
}

impl Key {
    /// Returns the join key for an equality whose operands each read one side, in either order.
    pub(crate) fn of(condition: &Expr, width: usize) -> Option<Self> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
        let nulls_equal = match op {
            Operator::Eq => false,
            Operator::IsNotDistinctFrom => true,
            _ => return None,
        };
        let sides = match (Reads::of(left, width), Reads::of(right, width)) {
            (Reads::Left, Reads::Right) => [(**left).clone(), of_right(right, width)],
            (Reads::Right, Reads::Left) => [(**right).clone(), of_right(left, width)],
            _ => return None,
        };
        Some(Self { sides, nulls_equal })
    }

    /// Returns the key as an equality over the columns of both sides.
    pub(crate) fn condition(&self, width: usize) -> Expr {
        let [left, right] = self.sides.clone();
        let right = substitute(&right, &mut |index| column(width + index));
        let op = if self.nulls_equal { Operator::IsNotDistinctFrom } else { Operator::Eq };
        Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
    }
}

impl Join {
    /// Returns the join's keys and condition as predicates. Filters that were pushed into a side are not included.
    pub(crate) fn on(&self) -> Vec<Expr> {
        let width = self.left.columns.len();
        self.keys.iter().map(|key| key.condition(width)).chain(self.condition.clone()).collect()
    }

    /// Applies additional filters to the join's output, pushing them down where possible.
    fn filtered(&self, conditions: Vec<Expr>) -> Result<Arc<Rel>> {
        let width = self.left.columns.len();
        let kind = nulls::without_padding(self.kind, &conditions, width, false);
        if matches!(self.bounds, Some(TimeBounds::Version { .. })) {
            let (of_left, above) =
                conditions.into_iter().partition(|condition| Reads::of(condition, width) == Reads::Left);
            return self.filtered_versions(kind, of_left, above);
        }
        let mut on = self.on();
        let mut of_left = Vec::new();
        let mut of_right_only = Vec::new();
        let mut above = Vec::new();
        for condition in conditions {
            match (kind, Reads::of(&condition, width)) {
                (JoinKind::Inner, _) => on.push(condition),
                (JoinKind::Left | JoinKind::Semi | JoinKind::Anti, Reads::Left) => of_left.push(condition),
                (JoinKind::Right, Reads::Right) => of_right_only.push(of_right(&condition, width)),
                _ => above.push(condition),
            }
        }
        let left = filtered(Arc::clone(&self.left), of_left)?;
        let right = filtered(Arc::clone(&self.right), of_right_only)?;
        Ok(with_ttls(join(kind, left, right, on, self.hint.clone())?, self.ttls_ms).filter(above))
    }

    /// Applies additional filters to a temporal join. They are never pushed to the right side, which must keep all
    /// versions.
    pub(super) fn filtered_versions(&self, kind: JoinKind, of_left: Vec<Expr>, above: Vec<Expr>) -> Result<Arc<Rel>> {
        let left = filtered(Arc::clone(&self.left), of_left)?;
        let columns = columns(kind, &left, &self.right, self.bounds.as_ref());
        let join = Join { kind, left, ..self.clone() };
        Ok(Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns }).filter(above))
    }
}
