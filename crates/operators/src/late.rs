//! Assigns to each row the watermark that decides whether it is late, independently of how its partition is divided
//! into batches. This applies if a single partition feeds the operators, or if the job asks for lateness per partition.
//!
//! That watermark is the one produced by the preceding rows of the same partition. Rows that arrive in order are never
//! late and need only a quick check. At an out-of-order row, the batch is split if the watermark has crossed a relevant
//! boundary since the last split. If windows are the job's only use of event time, the boundaries are the window ends;
//! otherwise every instant is a boundary.
//!
//! An operator therefore receives a row after the event-time progress of the rows before it, and each row carries the
//! watermark that applies to it. Other partitions do not affect the outcome.

use weir_types::graph::{JobGraph, OperatorSpec, OverMode, WindowSpec};

use crate::watermark::reads_watermark;

/// The boundaries at which the progress of event time affects results: the multiples of a step, plus an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Borders {
    step_ms: i64,
    offset_ms: i64,
}

/// Consecutive rows of a batch that share a lateness watermark. A piece ends where the next one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The index of the first row.
    pub start: usize,
    /// The partition's watermark before these rows, rounded down to the last boundary that it has passed.
    pub passed_ms: i64,
    /// Whether any of the rows arrived after the partition's watermark had reached its time.
    pub is_late: bool,
}

impl Borders {
    /// Every instant is a boundary.
    pub const ALL: Self = Self { step_ms: 1, offset_ms: 0 };
    /// There are no boundaries, because no operator uses event time.
    pub const NONE: Self = Self { step_ms: 0, offset_ms: 0 };

    /// Returns the boundaries of a job. They are its window ends, unless other operators use event time too.
    pub fn of(graph: &JobGraph) -> Self {
        let mut all: Option<Self> = None;
        for operator in &graph.operators {
            let window = match &operator.spec {
                _ if graph.key_bound(operator).is_some() => return Self::ALL,
                OperatorSpec::WindowAggregate(spec) if spec.time_column.is_none() => continue,
                OperatorSpec::WindowAggregate(spec) => spec.window,
                OperatorSpec::GroupAggregate(spec) if spec.window_end.is_none() => continue,
                OperatorSpec::Rank(spec) if spec.window_end.is_none() => continue,
                OperatorSpec::Over(spec) if !matches!(spec.mode, OverMode::EventTime) => continue,
                OperatorSpec::Pattern(spec) if spec.order.is_empty() => continue,
                OperatorSpec::Join(spec) if spec.bounds.is_none() => continue,
                OperatorSpec::Calc(spec) if reads_watermark(spec) => return Self::ALL,
                OperatorSpec::GroupAggregate(_)
                | OperatorSpec::Rank(_)
                | OperatorSpec::Over(_)
                | OperatorSpec::Pattern(_)
                | OperatorSpec::Join(_) => return Self::ALL,
                _ => continue,
            };
            let Some(borders) = Self::of_windows(&window) else { return Self::ALL };
            all = Some(all.map_or(borders, |all| all.or(borders)));
        }
        all.unwrap_or(Self::NONE)
    }

    /// Returns the boundaries of a window type, or `None` if its windows can end at any time.
    fn of_windows(window: &WindowSpec) -> Option<Self> {
        let (step_ms, offset_ms) = window.slices_ms()?;
        (step_ms > 0).then(|| Self { step_ms, offset_ms: offset_ms.rem_euclid(step_ms) })
    }

    /// Returns boundaries that include both `self` and `other`.
    fn or(self, other: Self) -> Self {
        let step_ms = gcd(gcd(self.step_ms, other.step_ms), self.offset_ms.abs_diff(other.offset_ms) as i64).max(1);
        Self { step_ms, offset_ms: self.offset_ms.rem_euclid(step_ms) }
    }

    /// Returns these boundaries, or the multiples of `step_ms` if these are closer together.
    pub fn at_least(self, step_ms: i64) -> Self {
        if (1..step_ms).contains(&self.step_ms) { Self { step_ms, offset_ms: 0 } } else { self }
    }

    /// Returns whether a watermark passes a boundary when it advances from `from_ms` to `to_ms`.
    pub fn is_crossed(self, from_ms: i64, to_ms: i64) -> bool {
        self != Self::NONE && self.passed(to_ms) > from_ms
    }

    /// Returns the greatest watermark that has passed the same boundaries. There must be boundaries.
    pub fn before_next(self, watermark_ms: i64) -> i64 {
        self.passed(watermark_ms).saturating_add(self.step_ms - 1)
    }

    /// Returns the lowest watermark that has passed the same boundaries, which is 1 ms before the last of them.
    fn passed(self, watermark_ms: i64) -> i64 {
        if self.step_ms == 1 {
            return watermark_ms;
        }
        let Some(next) = watermark_ms.checked_add(1).and_then(|next| next.checked_sub(self.offset_ms)) else {
            return watermark_ms;
        };
        watermark_ms.saturating_sub(next.rem_euclid(self.step_ms))
    }

    /// Divides rows with the event times `times` into pieces. `watermarks` returns the watermark that a row generates,
    /// and `since_ms` is the watermark before the first row. Returns no pieces if no row is late.
    pub fn divide(self, times: &[i64], watermarks: impl Fn(usize) -> i64, since_ms: i64) -> Vec<Piece> {
        if self == Self::NONE {
            return Vec::new();
        }
        let mut passed_ms = since_ms;
        let first_late = times.iter().enumerate().position(|(row, &time)| {
            let is_late = time <= passed_ms;
            passed_ms = passed_ms.max(watermarks(row));
            is_late
        });
        let Some(first_late) = first_late else { return Vec::new() };
        passed_ms = (0..first_late).map(&watermarks).fold(since_ms, i64::max);
        let mut pieces = vec![Piece { start: 0, passed_ms: self.passed(since_ms), is_late: false }];
        for (row, &time) in times.iter().enumerate().skip(first_late) {
            if time <= passed_ms {
                let reached = self.passed(passed_ms);
                match pieces.last_mut() {
                    Some(piece) if piece.passed_ms == reached => piece.is_late = true,
                    _ => pieces.push(Piece { start: row, passed_ms: reached, is_late: true }),
                }
            }
            passed_ms = passed_ms.max(watermarks(row));
        }
        pieces
    }
}

fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_types::graph::WindowSpec;

    use super::*;

    fn divided(borders: Borders, times: &[i64], since_ms: i64) -> Vec<(usize, i64, bool)> {
        let pieces = borders.divide(times, |row| times[row] - 10, since_ms);
        pieces.into_iter().map(|piece| (piece.start, piece.passed_ms, piece.is_late)).collect()
    }

    #[test]
    fn rows_in_order_stay_together() {
        assert_eq!(divided(Borders::ALL, &[1, 5, 3, 20, 12, 30], i64::MIN), []);
        assert_eq!(divided(Borders::ALL, &[1, 5], 0), []);
    }

    #[test]
    fn late_rows_are_parted_where_event_time_has_passed_a_border() {
        let times = [100, 91, 90, 80, 120, 121, 111, 110, 111, 112];
        assert_eq!(divided(Borders::ALL, &times, i64::MIN), [(0, i64::MIN, false), (2, 90, true), (6, 111, true)]);
        let windows = Borders::of_windows(&WindowSpec::Tumble { size_ms: 50, offset_ms: 0 }).unwrap();
        assert_eq!(divided(windows, &times, i64::MIN), [(0, i64::MIN, false), (2, 49, true), (6, 99, true)]);
        assert_eq!(divided(windows, &times, 60), [(0, 49, true), (6, 99, true)]);
    }

    #[test]
    fn combined_borders_include_the_boundaries_of_every_window() {
        let borders = |size_ms, offset_ms| Borders::of_windows(&WindowSpec::Tumble { size_ms, offset_ms }).unwrap();
        assert_eq!(borders(60, 0).or(borders(25, 5)), Borders { step_ms: 5, offset_ms: 0 });
        assert_eq!(borders(60, 10).or(borders(60, 10)), borders(60, 10));
        assert_eq!(borders(60, -10), borders(60, 50));
    }

    proptest! {
        /// The reference checks, for each row and window, whether the watermark of the preceding rows has passed the
        /// window.
        #[test]
        fn divided_batches_determine_lateness_from_preceding_rows(
            times in prop::collection::vec(-50i64..150, 1..40), size in 1i64..30, offset in 0i64..30, since in -60i64..60,
        ) {
            let borders = Borders::of_windows(&WindowSpec::Tumble { size_ms: size, offset_ms: offset }).unwrap();
            let pieces = borders.divide(&times, |row| times[row] - 10, since);
            let mut passed = since;
            for (row, &time) in times.iter().enumerate() {
                let end = time - (time - offset).rem_euclid(size) + size;
                let judged = match pieces.iter().rfind(|piece| piece.start <= row).filter(|piece| piece.is_late) {
                    Some(piece) => end - 1 <= piece.passed_ms,
                    None => false,
                };
                prop_assert_eq!(judged, end - 1 <= passed, "row {}", row);
                passed = passed.max(time - 10);
            }
        }
    }
}
