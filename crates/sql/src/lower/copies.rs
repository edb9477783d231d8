//! Lowers windows without an aggregate, by copying each row once for every window that contains it.

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_types::graph::WindowSpec;
use weir_types::{Error, Result};

use super::lowering::{Lowering, Piece};
use super::window::{as_border, call, name, window_call};
use crate::error::unsupported;
use crate::query::sets::BRANCHES_MAX;
use crate::relations::correlate::passed_on;
use crate::relations::{Column, Correlate, Kind, Rel, column};

/// The maximum number of windows per row that get a dataflow branch each. Above this, an array is unnested instead.
const BRANCHED_MAX: i64 = 64;

/// The maximum number of windows per row, which is the number of minutes in a day.
pub(super) const COPIES_MAX: i64 = 1440;

/// The expressions that compute one of a row's windows.
struct Placement {
    /// The condition under which the row has this window, or `None` if it always does.
    predicate: Option<Expr>,
    /// window_start, window_end and window_time.
    borders: [Expr; 3],
}

/// The offset of a window from the row's first window.
#[derive(Clone, Copy)]
enum Shift {
    By(i64),
    /// The offset is the value of this column.
    Column(usize),
}

/// The parameters for assigning rows to windows.
struct Cut<'r> {
    window: WindowSpec,
    /// The row's time, converted to local time if `zone` is set.
    time: Expr,
    zone: Option<&'r str>,
    border: &'r Column,
}

impl Lowering<'_> {
    /// Lowers a window relation to its input rows with the window bounds appended as the last columns.
    pub(super) fn in_windows(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let Kind::Window { input, window, time, zone, at, .. } = &rel.kind else {
            return Err(Error::internal("no windows"));
        };
        let width = input.columns.len();
        let zone = zone.as_deref();
        let time = zone.map_or(Ok(column(*time)), |zone| call("$to_local", vec![column(*time), lit(zone)]))?;
        let cut = Cut { window: *window, time, zone, border: &rel.columns[width] };
        let (count, step_ms) = copies(*window);
        let refused = |what: String| {
            unsupported(
                *at,
                format!("{} {what}", name(window)),
                "Aggregate directly over the windows, or use fewer windows per row.",
            )
        };
        if count > COPIES_MAX {
            return Err(refused(format!("that copies each row into {count} windows")));
        }
        let shifts = (0..count).map(|copy| copy * step_ms);
        if count > BRANCHED_MAX {
            let rows = with_each(input, shifts)?;
            let Placement { predicate, borders } = cut.placement(Shift::Column(width))?;
            let exprs = (0..width).map(column).chain(borders).collect();
            let rows =
                Arc::new(Rel { kind: Kind::Calc { input: rows, predicate, exprs }, columns: rel.columns.clone() });
            // Keep the relation alive, because relations are identified by address.
            self.settled.push(Arc::clone(&rows));
            return self.pieces(&rows);
        }
        let pieces = self.pieces(input)?;
        if count as usize * pieces.len() > BRANCHES_MAX {
            return Err(refused(format!("that is not aggregated and expands to more than {BRANCHES_MAX} relations")));
        }
        let mut all = Vec::new();
        for shift_ms in shifts {
            let Placement { predicate, borders } = cut.placement(Shift::By(shift_ms))?;
            let exprs: Vec<Expr> = (0..width).map(column).chain(borders).collect();
            for piece in &pieces {
                all.push(self.compose(piece.clone(), predicate.as_ref(), &exprs, &input.columns));
            }
        }
        Ok(all)
    }
}

/// Repeats each row once per shift, with the shift appended as an interval column.
fn with_each(input: &Arc<Rel>, shifts_ms: impl Iterator<Item = i64>) -> Result<Arc<Rel>> {
    let array = call("$array", shifts_ms.map(interval).collect())?;
    let found = [
        Column::plain("$shift", DataType::Duration(TimeUnit::Millisecond), true),
        Column::plain("ORDINALITY", DataType::Int32, false),
    ];
    let columns = passed_on(&input.columns).into_iter().chain(found).collect();
    let each = Correlate::Unnest { array, outer: false, condition: None };
    Ok(Arc::new(Rel { kind: Kind::Correlate { input: Arc::clone(input), each }, columns }))
}

pub(super) fn interval(ms: i64) -> Expr {
    lit(ScalarValue::DurationMillisecond(Some(ms)))
}

impl Shift {
    /// Returns `time` plus this shift plus `more_ms`.
    fn moved(self, time: Expr, more_ms: i64) -> Expr {
        match self {
            Self::By(ms) if ms + more_ms == 0 => time,
            Self::By(ms) => time + interval(ms + more_ms),
            Self::Column(index) => Self::By(0).moved(time, more_ms) + column(index),
        }
    }
}

/// Returns the maximum number of windows per row, and the offset in milliseconds from each window to the next.
pub(super) fn copies(window: WindowSpec) -> (i64, i64) {
    match window {
        WindowSpec::Tumble { .. } | WindowSpec::Session { .. } => (1, 0),
        WindowSpec::Hop { size_ms, slide_ms, .. } => ((size_ms - 1) / slide_ms + 1, -slide_ms),
        WindowSpec::Cumulate { size_ms, step_ms, .. } => (size_ms / step_ms, step_ms),
    }
}

impl Cut<'_> {
    fn placement(&self, shift: Shift) -> Result<Placement> {
        let Placement { predicate, borders: [start, end, time] } = self.as_shown(shift)?;
        let borders = match self.zone {
            None => [as_border(start, self.border)?, as_border(end, self.border)?, time],
            // If a local time occurs twice (at the end of DST), the window covers both occurrences.
            Some(zone) => {
                let end = call("$last_from_local", vec![end, lit(zone)])?;
                [call("$from_local", vec![start, lit(zone)])?, end.clone(), end - interval(1)]
            }
        };
        Ok(Placement { predicate, borders })
    }

    /// Computes a window with its bounds in local time.
    fn as_shown(&self, shift: Shift) -> Result<Placement> {
        let border = |border: &str, size_ms, offset_ms| window_call(border, self.time.clone(), size_ms, offset_ms);
        let ends = |step_ms, offset_ms, more_ms| -> Result<[Expr; 2]> {
            let moved = |name| border(name, step_ms, offset_ms).map(|end| shift.moved(end, more_ms));
            Ok([moved("$window_end")?, moved("$window_time")?])
        };
        match self.window {
            WindowSpec::Tumble { size_ms, offset_ms } => {
                let [end, time] = ends(size_ms, offset_ms, 0)?;
                Ok(Placement { predicate: None, borders: [border("$window_start", size_ms, offset_ms)?, end, time] })
            }
            // The latest window starts at the slide that contains the row. The earliest candidate may end before the
            // row.
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => {
                let start = shift.moved(border("$window_start", slide_ms, offset_ms)?, 0);
                let [end, time] = ends(slide_ms, offset_ms, size_ms - slide_ms)?;
                let holds_row = border("$window_start", 1, 0)?.lt(end.clone());
                Ok(Placement { predicate: (size_ms % slide_ms != 0).then_some(holds_row), borders: [start, end, time] })
            }
            // The shortest window ends with the step that the row is in; the longest has the full size.
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                let [end, time] = ends(step_ms, offset_ms, 0)?;
                let longest = border("$window_end", size_ms, offset_ms)?;
                let predicate = match (self.zone, shift) {
                    (None, Shift::By(0)) => None,
                    (None, _) => Some(end.clone().lt_eq(longest)),
                    // Omit a step that ends at a nonexistent local time (a DST gap), because it would duplicate a later
                    // step.
                    (Some(zone), _) => {
                        let instant = call("$from_local", vec![end.clone(), lit(zone)])?;
                        let exists = call("$to_local", vec![instant, lit(zone)])?.eq(end.clone());
                        Some(end.clone().eq(longest.clone()).or(end.clone().lt(longest).and(exists)))
                    }
                };
                Ok(Placement { predicate, borders: [border("$window_start", size_ms, offset_ms)?, end, time] })
            }
            WindowSpec::Session { .. } => Err(Error::internal("session bounds cannot be computed from a single row")),
        }
    }
}
