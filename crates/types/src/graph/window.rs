//! Windows and the aggregates over them.

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use super::{AggregateSpec, JobGraph, Operator, OperatorSpec, UnnestSpec};
use crate::error::Result;
use crate::ids::{OperatorId, OperatorUid};

/// The assignment of times to windows. All times are in milliseconds, and windows are `[start, start + size)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WindowSpec {
    /// Adjacent, non-overlapping windows.
    Tumble {
        /// The window length.
        size_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Overlapping windows of `size_ms`, one of which starts every `slide_ms`.
    Hop {
        /// The window length.
        size_ms: i64,
        /// The interval between window starts.
        slide_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Cumulative windows. Every `size_ms`, a series of windows starts, each `step_ms` longer than the previous one.
    Cumulate {
        /// The length of the longest window, which is a multiple of the step.
        size_ms: i64,
        /// The length of the shortest window.
        step_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Per-key session windows. Consecutive rows that are at most the gap apart share a window, which ends one gap
    /// after its last row.
    Session {
        /// The period of inactivity that ends a session.
        gap_ms: i64,
    },
}

impl WindowSpec {
    /// Returns the length and the epoch offset, in ms, of the longest equal time slices that no window boundary
    /// divides. Returns `None` for session windows, whose boundaries differ per key.
    pub fn slices_ms(&self) -> Option<(i64, i64)> {
        match *self {
            Self::Tumble { size_ms, offset_ms } => Some((size_ms, offset_ms)),
            Self::Hop { size_ms, slide_ms: step_ms, offset_ms } | Self::Cumulate { size_ms, step_ms, offset_ms } => {
                Some((gcd(size_ms, step_ms), offset_ms))
            }
            Self::Session { .. } => None,
        }
    }

    /// Returns whether a row can belong to several windows.
    pub fn overlaps(&self) -> bool {
        match *self {
            Self::Hop { size_ms, slide_ms: step_ms, .. } | Self::Cumulate { size_ms, step_ms, .. } => {
                size_ms != step_ms
            }
            Self::Tumble { .. } | Self::Session { .. } => false,
        }
    }
}

/// The windows that an aggregation had before an update changed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerWindow {
    /// The window definition, which is never a session.
    pub window: WindowSpec,
    /// The cut. The last former window ends at this time, and the windows of the next definition end after it.
    pub until_ms: i64,
}

/// The windows into which a window assigner copies its rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedWindows {
    /// The window definition, which is never a session.
    pub window: WindowSpec,
    /// See [`WindowAggregateSpec::former_windows`].
    pub former_windows: Vec<FormerWindow>,
}

/// The windows of an aggregation, however it is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AggregateWindows<'g> {
    /// The window definition.
    pub window: WindowSpec,
    /// See [`WindowAggregateSpec::former_windows`].
    pub former_windows: &'g [FormerWindow],
    /// Whether the windows are in event time.
    pub is_event_time: bool,
    /// Whether the state has a group for each window, instead of slices or sessions.
    pub is_grouped: bool,
}

fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// A windowed group aggregate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WindowAggregateSpec {
    /// The window definition.
    pub window: WindowSpec,
    /// The event-time input column: a timestamp of any unit, with or without a time zone. A null is an error. With
    /// `None`, windows use processing time.
    pub time_column: Option<usize>,
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The aggregates.
    pub aggregates: Vec<AggregateSpec>,
    /// The window columns to emit after the keys and aggregates.
    pub window_columns: Vec<WindowColumn>,
    /// Whether late rows are emitted through [`Output::Late`]. They are counted either way.
    pub emit_late_rows: bool,
    /// Whether the input consists of partial results from a [`LocalAggregateSpec`], as for a [`GroupAggregateSpec`].
    /// The column after the time then has the number of original rows.
    ///
    /// [`LocalAggregateSpec`]: super::LocalAggregateSpec
    /// [`GroupAggregateSpec`]: super::GroupAggregateSpec
    pub combined: bool,
    /// The definitions that apply before `window`, in the order of their cuts. No script yields any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_windows: Vec<FormerWindow>,
}

/// A column that a window aggregate adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WindowColumn {
    /// First instant of the window.
    Start,
    /// First instant after the window.
    End,
    /// Last instant of the window, one unit before its end: the rowtime of the result.
    Time,
}

impl WindowAggregateSpec {
    /// Returns the former definitions and the current one.
    pub fn windows(&self) -> impl Iterator<Item = WindowSpec> {
        self.former_windows.iter().map(|former| former.window).chain([self.window])
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let read = self.time_column.into_iter().chain(self.keys.iter().copied());
        columns.reads(0, read.chain(AggregateSpec::reads(&self.aggregates)))?;
        let counts = self.time_column.map(|time| time + 1);
        let combined = counts.into_iter().chain(AggregateSpec::reads_combined(&self.aggregates));
        columns.reads(0, combined.filter(|_| self.combined))?;
        columns.produces(self.keys.len() + self.aggregates.len() + self.window_columns.len())
    }
}

impl Operator {
    /// Returns the operator's specification if it is a window aggregation.
    pub fn window_aggregate(&self) -> Option<&WindowAggregateSpec> {
        match &self.spec {
            OperatorSpec::WindowAggregate(spec) => Some(spec),
            _ => None,
        }
    }

    /// Returns the operator's windows if it is a window assigner.
    pub fn assigned_windows(&self) -> Option<&AssignedWindows> {
        match &self.spec {
            OperatorSpec::Unnest(spec) => spec.windows.as_ref(),
            _ => None,
        }
    }
}

impl JobGraph {
    /// Returns the windows of a window aggregation, or of a group aggregation that follows window assigners. Returns
    /// `None` for any other operator, even if expressions compute window bounds for its keys.
    pub fn windows_of<'g>(&'g self, operator: &'g Operator) -> Option<AggregateWindows<'g>> {
        match &operator.spec {
            OperatorSpec::WindowAggregate(spec) => Some(AggregateWindows {
                window: spec.window,
                former_windows: &spec.former_windows,
                is_event_time: spec.time_column.is_some(),
                is_grouped: false,
            }),
            OperatorSpec::GroupAggregate(spec) if spec.window_end.is_some() => {
                // Each operand of a union has its own assigner, and all of them have the same windows.
                let assigner = self.operator(self.inputs(operator.id).next()?.from)?;
                let AssignedWindows { window, former_windows } = assigner.assigned_windows()?;
                Some(AggregateWindows { window: *window, former_windows, is_event_time: true, is_grouped: true })
            }
            _ => None,
        }
    }

    /// Replaces the result of [`JobGraph::windows_of`]. The first phase of the aggregation, if it has one, then combines
    /// no rows that any of these windows separate.
    pub fn set_windows(&mut self, id: OperatorId, window: WindowSpec, former_windows: Vec<FormerWindow>) {
        let feeders: Vec<OperatorId> = self.inputs(id).map(|edge| edge.from).collect();
        let windows = former_windows.iter().map(|former| former.window).chain([window]);
        let grids: Vec<(i64, i64)> = windows.filter_map(|window| window.slices_ms()).collect();
        for operator in &mut self.operators {
            match &mut operator.spec {
                OperatorSpec::WindowAggregate(spec) if operator.id == id => {
                    spec.window = window;
                    spec.former_windows.clone_from(&former_windows);
                }
                OperatorSpec::Unnest(UnnestSpec { windows: Some(assigned), .. }) if feeders.contains(&operator.id) => {
                    *assigned = AssignedWindows { window, former_windows: former_windows.clone() };
                }
                OperatorSpec::LocalAggregate(local) if feeders.contains(&operator.id) => {
                    let Some(slices) = &mut local.slices else { continue };
                    for (size_ms, offset_ms) in &grids {
                        let shift_ms = offset_ms.saturating_sub(slices.offset_ms).saturating_abs();
                        slices.size_ms = gcd(gcd(slices.size_ms, *size_ms), shift_ms);
                    }
                }
                _ => {}
            }
        }
    }

    /// Gives each aggregation the former windows of the operator of `old` whose state it takes, because these
    /// determine the meaning of that state. `origin` returns the uid of that operator.
    pub fn inherit_former_windows(&mut self, old: &JobGraph, origin: impl Fn(&Operator) -> Option<OperatorUid>) {
        let inherit = |operator: &Operator| {
            let window = self.windows_of(operator)?.window;
            let before = origin(operator)
                .and_then(|uid| old.windows_of(old.operators.iter().find(|old| old.uid.as_ref() == Some(&uid))?))
                .filter(|before| before.window == window);
            Some((operator.id, window, before.map(|before| before.former_windows.to_vec()).unwrap_or_default()))
        };
        for (id, window, former_windows) in self.operators.iter().filter_map(inherit).collect::<Vec<_>>() {
            self.set_windows(id, window, former_windows);
        }
    }
}
