//! Converts the specs of ranks and `OVER` aggregates.

use weir_types::graph::{Frame, OverMode, OverSpec, RankFunction, RankSpec, RowChanges, SortColumn};
use weir_types::{Error, Result};

use super::{column, columns, indices, required, unknown};
use crate::pb::graph::v1 as pb;

impl From<&SortColumn> for pb::SortColumn {
    fn from(sort: &SortColumn) -> Self {
        let SortColumn { column: index, descending, nulls_first } = *sort;
        Self { column: column(index), descending, nulls_first }
    }
}

impl From<pb::SortColumn> for SortColumn {
    fn from(sort: pb::SortColumn) -> Self {
        let pb::SortColumn { column, descending, nulls_first } = sort;
        Self { column: column as usize, descending, nulls_first }
    }
}

impl From<&RowChanges> for pb::RowChanges {
    fn from(changes: &RowChanges) -> Self {
        let changes = match changes {
            RowChanges::Inserts => pb::row_changes::Changes::Inserts(pb::Unit {}),
            RowChanges::Retracts => pb::row_changes::Changes::Retracts(pb::Unit {}),
            RowChanges::Upserts(key) => pb::row_changes::Changes::Upserts(pb::HashKeys { keys: columns(key) }),
            RowChanges::RetractsVolatile(volatile) => {
                pb::row_changes::Changes::RetractsVolatile(pb::HashKeys { keys: columns(volatile) })
            }
        };
        Self { changes: Some(changes) }
    }
}

impl TryFrom<pb::RowChanges> for RowChanges {
    type Error = Error;

    fn try_from(changes: pb::RowChanges) -> Result<Self> {
        let pb::RowChanges { changes } = changes;
        Ok(match required(changes, "an input's changelog mode")? {
            pb::row_changes::Changes::Inserts(pb::Unit {}) => Self::Inserts,
            pb::row_changes::Changes::Retracts(pb::Unit {}) => Self::Retracts,
            pb::row_changes::Changes::Upserts(pb::HashKeys { keys }) => Self::Upserts(indices(keys)),
            pb::row_changes::Changes::RetractsVolatile(pb::HashKeys { keys }) => Self::RetractsVolatile(indices(keys)),
        })
    }
}

impl From<&RankSpec> for pb::Rank {
    fn from(spec: &RankSpec) -> Self {
        let RankSpec {
            function,
            keys,
            order,
            newest_first,
            from,
            to,
            rank_column,
            window_end,
            input,
            update_before,
            at_end,
        } = spec;
        let function = match function {
            RankFunction::RowNumber => pb::rank::Function::RowNumber,
            RankFunction::Rank => pb::rank::Function::Rank,
            RankFunction::DenseRank => pb::rank::Function::DenseRank,
        };
        Self {
            function: function.into(),
            keys: columns(keys),
            order: order.iter().map(Into::into).collect(),
            newest_first: *newest_first,
            from: *from,
            to: *to,
            rank_column: *rank_column,
            window_end: window_end.map(column),
            input: Some(input.into()),
            update_before: *update_before,
            at_end: *at_end,
        }
    }
}

impl TryFrom<pb::Rank> for RankSpec {
    type Error = Error;

    fn try_from(spec: pb::Rank) -> Result<Self> {
        let pb::Rank {
            function,
            keys,
            order,
            newest_first,
            from,
            to,
            rank_column,
            window_end,
            input,
            update_before,
            at_end,
        } = spec;
        let function = match pb::rank::Function::try_from(function) {
            Ok(pb::rank::Function::RowNumber) => RankFunction::RowNumber,
            Ok(pb::rank::Function::Rank) => RankFunction::Rank,
            Ok(pb::rank::Function::DenseRank) => RankFunction::DenseRank,
            Ok(pb::rank::Function::Unspecified) | Err(_) => return Err(unknown("rank function")),
        };
        Ok(Self {
            function,
            keys: indices(keys),
            order: order.into_iter().map(Into::into).collect(),
            newest_first,
            from,
            to,
            rank_column,
            window_end: window_end.map(|column| column as usize),
            input: required(input, "a rank's input")?.try_into()?,
            update_before,
            at_end,
        })
    }
}

impl From<&OverSpec> for pb::Over {
    fn from(spec: &OverSpec) -> Self {
        let OverSpec { keys, order, frame, aggregates, mode } = spec;
        let frame = match *frame {
            Frame::Rows { preceding } => pb::over::Frame::Rows(pb::Preceding { preceding }),
            Frame::Range { preceding } => pb::over::Frame::Range(pb::Preceding { preceding }),
            Frame::Between { rows, start, end } => pb::over::Frame::Between(pb::Between { rows, start, end }),
        };
        let mode = match mode {
            OverMode::EventTime => pb::over::Mode::EventTime(pb::Unit {}),
            OverMode::ProcessingTime => pb::over::Mode::ProcessingTime(pb::Unit {}),
            OverMode::Updates { input, update_before } => {
                pb::over::Mode::Updates(pb::OverUpdates { input: Some(input.into()), update_before: *update_before })
            }
        };
        Self {
            keys: columns(keys),
            order: order.iter().map(Into::into).collect(),
            frame: Some(frame),
            aggregates: aggregates.iter().map(Into::into).collect(),
            mode: Some(mode),
        }
    }
}

impl TryFrom<pb::Over> for OverSpec {
    type Error = Error;

    fn try_from(spec: pb::Over) -> Result<Self> {
        let pb::Over { keys, order, frame, aggregates, mode } = spec;
        let frame = match required(frame, "a frame")? {
            pb::over::Frame::Rows(pb::Preceding { preceding }) => Frame::Rows { preceding },
            pb::over::Frame::Range(pb::Preceding { preceding }) => Frame::Range { preceding },
            pb::over::Frame::Between(pb::Between { rows, start, end }) => Frame::Between { rows, start, end },
        };
        let mode = match required(mode, "an OVER aggregation's mode")? {
            pb::over::Mode::EventTime(pb::Unit {}) => OverMode::EventTime,
            pb::over::Mode::ProcessingTime(pb::Unit {}) => OverMode::ProcessingTime,
            pb::over::Mode::Updates(pb::OverUpdates { input, update_before }) => {
                OverMode::Updates { input: required(input, "an aggregate's input")?.try_into()?, update_before }
            }
        };
        Ok(Self {
            keys: indices(keys),
            order: order.into_iter().map(Into::into).collect(),
            frame,
            aggregates: aggregates.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            mode,
        })
    }
}
