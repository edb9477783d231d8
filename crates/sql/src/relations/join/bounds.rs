//! Detects the event-time bounds of a join: an interval between the times of both rows, or a shared window.

use std::collections::BTreeMap;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Between, BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_types::graph::{JoinKind, TimeBounds};

use crate::relations::simplify::conjuncts;
use crate::relations::{Column, Join, Key, Kind, Rel, Role, column_index};

/// Returns the time bounds that a join's keys and conditions imply, if any.
pub(super) fn find(left: &[Column], right: &[Column], keys: &[Key], conditions: &[Expr]) -> Option<TimeBounds> {
    window(left, right, keys).or_else(|| interval(left, right, keys, conditions))
}

/// Detects a window join, whose keys include both the window start and the window end.
fn window(left: &[Column], right: &[Column], keys: &[Key]) -> Option<TimeBounds> {
    let equal = |role: Role| {
        keys.iter().find_map(|key| {
            let one = column_index(&key.sides[0])?;
            let other = column_index(&key.sides[1])?;
            (left[one].role == role && right[other].role == role).then_some([one, other])
        })
    };
    equal(Role::WindowStart).and(equal(Role::WindowEnd)).map(|ends| TimeBounds::Window { ends })
}

/// A time column plus a constant offset in milliseconds.
#[derive(Clone, Copy)]
struct Moved {
    /// The index among the columns of both relations.
    column: usize,
    by_ms: i64,
}

/// The bounds on right time minus left time, in milliseconds, for each pair of time columns.
#[derive(Default)]
struct Distances {
    width: usize,
    lower: BTreeMap<(usize, usize), i64>,
    upper: BTreeMap<(usize, usize), i64>,
}

impl Distances {
    /// Collects the bounds from conditions over the columns of both sides. The first `width` columns are the left
    /// side's.
    fn new(conditions: impl IntoIterator<Item = Expr>, width: usize, is_time: &dyn Fn(usize) -> bool) -> Self {
        let mut distances = Self { width, ..Self::default() };
        let time = |expr: &Expr| moved(expr, is_time);
        for condition in conditions {
            match &condition {
                Expr::Between(Between { expr, negated: false, low, high }) => {
                    distances.in_order(time(low), time(expr));
                    distances.in_order(time(expr), time(high));
                }
                Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                    if matches!(op, Operator::Lt | Operator::LtEq | Operator::Eq) {
                        distances.in_order(time(left), time(right));
                    }
                    if matches!(op, Operator::Gt | Operator::GtEq | Operator::Eq) {
                        distances.in_order(time(right), time(left));
                    }
                }
                _ => {}
            }
        }
        distances
    }

    /// Records the constraint `early <= late`.
    fn in_order(&mut self, early: Option<Moved>, late: Option<Moved>) {
        let (Some(early), Some(late)) = (early, late) else { return };
        match (early.column.checked_sub(self.width), late.column.checked_sub(self.width)) {
            // left + a <= right + b implies right - left >= a - b.
            (None, Some(right)) => {
                let pair = (early.column, right);
                let least = early.by_ms.saturating_sub(late.by_ms);
                self.lower.entry(pair).and_modify(|lower| *lower = least.max(*lower)).or_insert(least);
            }
            // right + a <= left + b implies right - left <= b - a.
            (Some(right), None) => {
                let pair = (late.column, right);
                let most = late.by_ms.saturating_sub(early.by_ms);
                self.upper.entry(pair).and_modify(|upper| *upper = most.min(*upper)).or_insert(most);
            }
            _ => {}
        }
    }
}

fn interval(left: &[Column], right: &[Column], keys: &[Key], conditions: &[Expr]) -> Option<TimeBounds> {
    let is_time = |index: usize| left.iter().chain(right).nth(index).is_some_and(|column| column.role.is_event_time());
    let equalities = keys.iter().map(|key| key.condition(left.len()));
    let distances = Distances::new(equalities.chain(conditions.iter().cloned()), left.len(), &is_time);
    let bounded = distances.lower.iter().find_map(|(pair, lower)| Some((*pair, *lower, *distances.upper.get(pair)?)));
    let ((left, right), lower_ms, upper_ms) = bounded.filter(|(_, lower, upper)| lower <= upper)?;
    Some(TimeBounds::Interval { times: [left, right], lower_ms, upper_ms })
}

impl Join {
    /// Derives from `condition` how long an otherwise unbounded join must keep an input's rows. This is possible if the
    /// other input is a window aggregate, which emits nothing more for a window that the watermark has passed.
    pub(crate) fn until(&self, condition: Option<&Expr>) -> Option<TimeBounds> {
        let left = &self.left;
        let right = &self.right;
        let columns = || left.columns.iter().chain(&right.columns);
        let is_time = |index: usize| {
            columns().nth(index).is_some_and(|column| matches!(column.data_type, DataType::Timestamp(..)))
        };
        let conditions = condition.filter(|_| self.kind == JoinKind::Inner).into_iter().flat_map(conjuncts);
        let Distances { lower, upper, .. } = Distances::new(conditions, left.columns.len(), &is_time);
        lower.keys().chain(upper.keys()).find_map(|&(one, other)| {
            let pair = (one, other);
            let of_left = upper.get(&pair).filter(|_| is_over(right, other)).copied();
            let of_right = lower.get(&pair).filter(|_| is_over(left, one)).map(|lower| lower.saturating_neg());
            let waits_ms = [of_left, of_right];
            (waits_ms != [None; 2]).then_some(TimeBounds::Until { times: [one, other], waits_ms })
        })
    }
}

/// Returns whether a column is a window aggregate's end or time, so that its row is emitted as the watermark passes it.
fn is_over(rel: &Rel, column: usize) -> bool {
    match &rel.kind {
        Kind::Aggregate { .. } => matches!(rel.columns[column].role, Role::WindowEnd | Role::WindowTime),
        Kind::Calc { input, exprs, .. } => column_index(&exprs[column]).is_some_and(|column| is_over(input, column)),
        Kind::StateTtl { input, .. } => is_over(input, column),
        _ => false,
    }
}

/// Matches `time`, `time + interval` or `time - interval`, where `time` is a column that `is_time` accepts.
fn moved(expr: &Expr, is_time: &dyn Fn(usize) -> bool) -> Option<Moved> {
    if let Some(index) = column_index(expr) {
        return is_time(index).then_some(Moved { column: index, by_ms: 0 });
    }
    match expr {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::Timestamp(..)) => moved(&cast.expr, is_time),
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Plus | Operator::Minus), right }) => {
            let Expr::Literal(interval, _) = right.as_ref() else { return None };
            let by_ms = match interval {
                ScalarValue::DurationSecond(Some(seconds)) => seconds.checked_mul(1000)?,
                ScalarValue::DurationMillisecond(Some(ms)) => *ms,
                ScalarValue::DurationMicrosecond(Some(us)) if us % 1000 == 0 => us / 1000,
                ScalarValue::DurationNanosecond(Some(ns)) if ns % 1_000_000 == 0 => ns / 1_000_000,
                _ => return None,
            };
            let time = moved(left, is_time)?;
            let by_ms =
                if *op == Operator::Plus { time.by_ms.checked_add(by_ms) } else { time.by_ms.checked_sub(by_ms) };
            Some(Moved { by_ms: by_ms?, ..time })
        }
        _ => None,
    }
}
