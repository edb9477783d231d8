//! The window-specific part of a window aggregate's plan: the time attribute and the layout of the windows.

use arrow::array::ArrayRef;
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use weir_state::columns::{CLOCK, Role, SPAN_MS, state_field};
use weir_state::merge::SEGMENT;
use weir_types::graph::{WindowAggregateSpec, WindowColumn, WindowSpec};
use weir_types::{Error, Result};

use super::time::{Timeline, event_times};
use crate::aggregate::names;
use crate::aggregate::plan::field;
use crate::operator::Timing;

/// The time attribute and the window output columns of a window aggregate.
#[derive(Debug)]
pub(crate) struct WindowPlan {
    /// The index and name of the event-time column, or `None` for processing-time windows.
    time: Option<(usize, String)>,
    pub(crate) window_columns: Vec<WindowColumn>,
}

impl WindowPlan {
    pub(crate) fn new(spec: &WindowAggregateSpec, input: &Schema, output: &Schema) -> Result<Self> {
        let columns = spec.keys.len() + spec.aggregates.len() + spec.window_columns.len();
        if output.fields().len() != columns {
            let found = output.fields().len();
            return Err(Error::invalid(format!("a window aggregate must have {columns} columns, not {found}")));
        }
        let time = spec.time_column.map(|column| Ok::<_, Error>((column, field(input, column)?))).transpose()?;
        if let Some((_, time)) = time
            && !matches!(time.data_type(), DataType::Timestamp(_, _))
        {
            let name = time.name();
            let found = time.data_type();
            return Err(Error::invalid(format!("event time column \"{name}\" is of type {found}, not a timestamp")));
        }
        for out in &output.fields()[spec.keys.len() + spec.aggregates.len()..] {
            if !matches!(out.data_type(), DataType::Timestamp(_, _)) {
                let name = out.name();
                let found = out.data_type();
                return Err(Error::invalid(format!("window column \"{name}\" is of type {found}, not a timestamp")));
            }
        }
        let time = time.map(|(column, field)| (column, field.name().clone()));
        Ok(Self { time, window_columns: spec.window_columns.clone() })
    }

    /// Returns whether the windows use processing time.
    pub(crate) fn by_clock(&self) -> bool {
        self.time.is_none()
    }

    /// Returns the kind of time that fires the windows.
    pub(crate) fn timing(&self) -> Timing {
        if self.by_clock() { Timing::ClockOrEnd } else { Timing::EventTime }
    }

    /// Returns the time of each row in milliseconds: its event time, or `now_ms` for processing-time windows.
    ///
    /// # Errors
    /// As [`event_times`].
    pub(crate) fn times(&self, columns: &[ArrayRef], rows: usize, now_ms: i64) -> Result<ScalarBuffer<i64>> {
        match &self.time {
            Some((column, name)) => event_times(&columns[*column], name),
            None => Ok(vec![now_ms; rows].into()),
        }
    }
}

/// Returns the state field for the slice start. Its metadata records the slice length.
pub(super) fn slice_field(window: &WindowSpec, timeline: &Timeline, by_clock: bool) -> Field {
    let span = timeline.slice_size();
    let data_type = DataType::Timestamp(TimeUnit::Millisecond, None);
    let mut field = state_field("slice_start", Role::MapKey, names::slice_start(window), data_type, false);
    field.metadata_mut().insert(SPAN_MS.to_owned(), span.to_string());
    field.metadata_mut().insert(SEGMENT.to_owned(), "true".to_owned());
    if by_clock {
        field.metadata_mut().insert(CLOCK.to_owned(), "true".to_owned());
    }
    field
}
