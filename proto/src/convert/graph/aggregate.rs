//! Converts the specs of window, group and local aggregates.

use std::num::NonZeroU64;

use weir_types::function::FunctionId;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, FormerWindow, GroupAggregateSpec, LocalAggregateSpec, Positional, Slices,
    WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::{Error, Result};

use super::{column, columns, indices, required, unknown};
use crate::pb::graph::v1 as pb;

impl From<&WindowAggregateSpec> for pb::WindowAggregate {
    fn from(spec: &WindowAggregateSpec) -> Self {
        let WindowAggregateSpec {
            window,
            time_column,
            keys,
            aggregates,
            window_columns,
            emit_late_rows,
            combined,
            former_windows,
        } = spec;
        let window = match *window {
            WindowSpec::Tumble { size_ms, offset_ms } => {
                pb::window_aggregate::Window::Tumble(pb::Tumble { size_ms, offset_ms })
            }
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => {
                pb::window_aggregate::Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms })
            }
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                pb::window_aggregate::Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms })
            }
            WindowSpec::Session { gap_ms } => pb::window_aggregate::Window::Session(pb::Session { gap_ms }),
        };
        let window_column = |column: &WindowColumn| match column {
            WindowColumn::Start => pb::WindowColumn::Start,
            WindowColumn::End => pb::WindowColumn::End,
            WindowColumn::Time => pb::WindowColumn::Time,
        };
        Self {
            window: Some(window),
            time_column: time_column.map_or(0, column),
            processing_time: time_column.is_none(),
            keys: columns(keys),
            aggregates: aggregates.iter().map(Into::into).collect(),
            window_columns: window_columns.iter().map(|column| window_column(column).into()).collect(),
            emit_late_rows: *emit_late_rows,
            former_windows: former_windows.iter().map(Into::into).collect(),
            combined: *combined,
        }
    }
}

impl TryFrom<pb::WindowAggregate> for WindowAggregateSpec {
    type Error = Error;

    fn try_from(spec: pb::WindowAggregate) -> Result<Self> {
        let pb::WindowAggregate {
            window,
            time_column,
            keys,
            aggregates,
            window_columns,
            emit_late_rows,
            processing_time,
            combined,
            former_windows,
        } = spec;
        let window = match required(window, "window")? {
            pb::window_aggregate::Window::Tumble(pb::Tumble { size_ms, offset_ms }) => {
                WindowSpec::Tumble { size_ms, offset_ms }
            }
            pb::window_aggregate::Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms }) => {
                WindowSpec::Hop { size_ms, slide_ms, offset_ms }
            }
            pb::window_aggregate::Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms }) => {
                WindowSpec::Cumulate { size_ms, step_ms, offset_ms }
            }
            pb::window_aggregate::Window::Session(pb::Session { gap_ms }) => WindowSpec::Session { gap_ms },
        };
        let window_column = |column: i32| match pb::WindowColumn::try_from(column) {
            Ok(pb::WindowColumn::Start) => Ok(WindowColumn::Start),
            Ok(pb::WindowColumn::End) => Ok(WindowColumn::End),
            Ok(pb::WindowColumn::Time) => Ok(WindowColumn::Time),
            Ok(pb::WindowColumn::Unspecified) | Err(_) => Err(unknown("window column")),
        };
        Ok(Self {
            window,
            time_column: (!processing_time).then_some(time_column as usize),
            keys: indices(keys),
            aggregates: aggregates.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            window_columns: window_columns.into_iter().map(window_column).collect::<Result<_>>()?,
            emit_late_rows,
            combined,
            former_windows: former_windows.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
        })
    }
}

impl From<&FormerWindow> for pb::FormerWindow {
    fn from(former: &FormerWindow) -> Self {
        use pb::former_window::Window;
        let window = match former.window {
            WindowSpec::Tumble { size_ms, offset_ms } => Some(Window::Tumble(pb::Tumble { size_ms, offset_ms })),
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => {
                Some(Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms }))
            }
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                Some(Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms }))
            }
            WindowSpec::Session { .. } => None,
        };
        Self { window, until_ms: former.until_ms }
    }
}

impl TryFrom<pb::FormerWindow> for FormerWindow {
    type Error = Error;

    fn try_from(former: pb::FormerWindow) -> Result<Self> {
        use pb::former_window::Window;
        let pb::FormerWindow { window, until_ms } = former;
        let window = match required(window, "former window")? {
            Window::Tumble(pb::Tumble { size_ms, offset_ms }) => WindowSpec::Tumble { size_ms, offset_ms },
            Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms }) => WindowSpec::Hop { size_ms, slide_ms, offset_ms },
            Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms }) => {
                WindowSpec::Cumulate { size_ms, step_ms, offset_ms }
            }
        };
        Ok(Self { window, until_ms })
    }
}

impl From<&GroupAggregateSpec> for pb::GroupAggregate {
    fn from(spec: &GroupAggregateSpec) -> Self {
        let GroupAggregateSpec { keys, aggregates, retracting, update_before, window_end, emits_early, combined } =
            spec;
        Self {
            keys: columns(keys),
            aggregates: aggregates.iter().map(Into::into).collect(),
            retracting: *retracting,
            update_before: *update_before,
            window_end: window_end.map(column),
            emits_early: *emits_early,
            combined: *combined,
        }
    }
}

impl TryFrom<pb::GroupAggregate> for GroupAggregateSpec {
    type Error = Error;

    fn try_from(spec: pb::GroupAggregate) -> Result<Self> {
        let pb::GroupAggregate { keys, aggregates, retracting, update_before, window_end, emits_early, combined } =
            spec;
        let aggregates = aggregates.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        let window_end = window_end.map(|key| key as usize);
        Ok(Self { keys: indices(keys), aggregates, retracting, update_before, window_end, emits_early, combined })
    }
}

impl From<&LocalAggregateSpec> for pb::LocalAggregate {
    fn from(spec: &LocalAggregateSpec) -> Self {
        let LocalAggregateSpec { keys, slices, aggregates } = spec;
        let slices = slices.map(|Slices { time_column, size_ms, offset_ms }| pb::Slices {
            time_column: column(time_column),
            size_ms,
            offset_ms,
        });
        Self { keys: columns(keys), slices, aggregates: aggregates.iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::LocalAggregate> for LocalAggregateSpec {
    type Error = Error;

    fn try_from(spec: pb::LocalAggregate) -> Result<Self> {
        let pb::LocalAggregate { keys, slices, aggregates } = spec;
        let slices = slices.map(|pb::Slices { time_column, size_ms, offset_ms }| Slices {
            time_column: time_column as usize,
            size_ms,
            offset_ms,
        });
        let aggregates = aggregates.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Self { keys: indices(keys), slices, aggregates })
    }
}

impl From<&AggregateSpec> for pb::Aggregate {
    fn from(aggregate: &AggregateSpec) -> Self {
        let AggregateSpec { function, argument, distinct, filter } = aggregate;
        let number = match function {
            AggregateFunction::Positional(Positional::Ntile(number) | Positional::NthValue(number)) => number.get(),
            AggregateFunction::User(id) => id.0.into(),
            _ => 0,
        };
        let function = match function {
            AggregateFunction::Count => pb::aggregate::Function::Count,
            AggregateFunction::Sum => pb::aggregate::Function::Sum,
            AggregateFunction::Min => pb::aggregate::Function::Min,
            AggregateFunction::Max => pb::aggregate::Function::Max,
            AggregateFunction::Avg => pb::aggregate::Function::Avg,
            AggregateFunction::StddevPop => pb::aggregate::Function::StddevPop,
            AggregateFunction::StddevSamp => pb::aggregate::Function::StddevSamp,
            AggregateFunction::VarPop => pb::aggregate::Function::VarPop,
            AggregateFunction::VarSamp => pb::aggregate::Function::VarSamp,
            AggregateFunction::FirstValue => pb::aggregate::Function::FirstValue,
            AggregateFunction::LastValue => pb::aggregate::Function::LastValue,
            AggregateFunction::ArrayAgg => pb::aggregate::Function::ArrayAgg,
            AggregateFunction::Collect => pb::aggregate::Function::Collect,
            AggregateFunction::Positional(Positional::PercentRank) => pb::aggregate::Function::PercentRank,
            AggregateFunction::Positional(Positional::CumeDist) => pb::aggregate::Function::CumeDist,
            AggregateFunction::Positional(Positional::Ntile(_)) => pb::aggregate::Function::Ntile,
            AggregateFunction::Positional(Positional::NthValue(_)) => pb::aggregate::Function::NthValue,
            AggregateFunction::User(_) => pb::aggregate::Function::User,
        };
        Self {
            function: function.into(),
            argument: argument.map(column),
            distinct: *distinct,
            filter: filter.map(column),
            number,
        }
    }
}

impl TryFrom<pb::Aggregate> for AggregateSpec {
    type Error = Error;

    fn try_from(aggregate: pb::Aggregate) -> Result<Self> {
        let pb::Aggregate { function, argument, distinct, filter, number } = aggregate;
        let id = u32::try_from(number).ok().map(FunctionId);
        let number = || required(NonZeroU64::new(number), "the number of a window function");
        let function = match pb::aggregate::Function::try_from(function) {
            Ok(pb::aggregate::Function::Count) => AggregateFunction::Count,
            Ok(pb::aggregate::Function::Sum) => AggregateFunction::Sum,
            Ok(pb::aggregate::Function::Min) => AggregateFunction::Min,
            Ok(pb::aggregate::Function::Max) => AggregateFunction::Max,
            Ok(pb::aggregate::Function::Avg) => AggregateFunction::Avg,
            Ok(pb::aggregate::Function::StddevPop) => AggregateFunction::StddevPop,
            Ok(pb::aggregate::Function::StddevSamp) => AggregateFunction::StddevSamp,
            Ok(pb::aggregate::Function::VarPop) => AggregateFunction::VarPop,
            Ok(pb::aggregate::Function::VarSamp) => AggregateFunction::VarSamp,
            Ok(pb::aggregate::Function::FirstValue) => AggregateFunction::FirstValue,
            Ok(pb::aggregate::Function::LastValue) => AggregateFunction::LastValue,
            Ok(pb::aggregate::Function::ArrayAgg) => AggregateFunction::ArrayAgg,
            Ok(pb::aggregate::Function::Collect) => AggregateFunction::Collect,
            Ok(pb::aggregate::Function::PercentRank) => AggregateFunction::Positional(Positional::PercentRank),
            Ok(pb::aggregate::Function::CumeDist) => AggregateFunction::Positional(Positional::CumeDist),
            Ok(pb::aggregate::Function::Ntile) => AggregateFunction::Positional(Positional::Ntile(number()?)),
            Ok(pb::aggregate::Function::NthValue) => AggregateFunction::Positional(Positional::NthValue(number()?)),
            Ok(pb::aggregate::Function::User) => AggregateFunction::User(required(id, "the id of a function")?),
            Ok(pb::aggregate::Function::Unspecified) | Err(_) => return Err(unknown("aggregate function")),
        };
        Ok(Self {
            function,
            argument: argument.map(|column| column as usize),
            distinct,
            filter: filter.map(|column| column as usize),
        })
    }
}
