//! Computes the value of one window function for each row of a partition.

use std::ops::Range;

use weir_pg_types::{Accumulator, Body, Datum, Result, SqlState, WindowKind};

use super::bounds::Bound;
use super::{Partition, Position};
use crate::execute::aggregate::{AggregateFunction, append_filtered};
use crate::execute::buffer::KeyTable;
use crate::execute::compiler::Compiler;
use crate::execute::expression::Expression;
use crate::execute::frame::Frame;
use crate::execute::resources::Reservation;
use crate::execute::sort::{Direction, Row};
use crate::plan::{ColumnId, FrameExclusion, WindowCall};

/// A call with `OVER`.
pub(super) struct WindowFunction {
    pub(super) column: ColumnId,
    filter: Option<Expression>,
    arguments: Vec<Expression>,
    /// The positions of the arguments in a row. The result of the filter precedes them.
    operands: Range<usize>,
    bounds: [Bound; 2],
    exclusion: Option<FrameExclusion>,
    /// The frame of the previous row.
    rows: Range<usize>,
    /// With `IGNORE NULLS`: the positions of the rows whose first argument is not NULL.
    candidates: Option<Vec<usize>>,
    kind: Kind,
}

enum Kind {
    BuiltIn(WindowKind),
    Aggregate(Box<RunningAggregate>),
}

/// An aggregate over a moving frame. It is recomputed only if it cannot retract the rows that leave the frame.
struct RunningAggregate {
    function: AggregateFunction,
    /// The positions in a row of the result of the filter, and of the arguments.
    operands: Range<usize>,
    /// The state, the rows that it has received, and its result.
    progress: Option<(Box<dyn Accumulator>, Range<usize>, Datum)>,
    /// With `DISTINCT`: the arguments that the state has received.
    seen: Option<KeyTable>,
    memory: Reservation,
}

impl Compiler {
    /// Compiles a call whose operands follow `operand_count` others in a row, and adds their number to it.
    pub(super) fn window_function(
        &mut self,
        column: ColumnId,
        window: &WindowCall,
        direction: Direction,
        operand_count: &mut usize,
    ) -> Result<WindowFunction> {
        let call = &window.call;
        let operands = *operand_count + 1..*operand_count + 1 + call.arguments.len();
        *operand_count = operands.end;
        let kind = match call.function.body {
            Body::Window(kind) => Kind::BuiltIn(kind),
            _ => Kind::Aggregate(Box::new(RunningAggregate {
                function: AggregateFunction::new(&call.function, &call.arguments, self.column_type(column)),
                operands: operands.start - 1..operands.end,
                progress: None,
                seen: window.is_distinct.then(KeyTable::default),
                memory: self.reservation(),
            })),
        };
        Ok(WindowFunction {
            column,
            filter: self.optional(window.filter.as_ref())?,
            arguments: self.expressions(&call.arguments)?,
            operands,
            bounds: [
                self.bound(&window.start, window.unit, false, direction, operand_count)?,
                self.bound(&window.end, window.unit, true, direction, operand_count)?,
            ],
            exclusion: window.exclusion,
            rows: 0..0,
            candidates: (window.ignores_nulls && !call.arguments.is_empty()).then(Vec::new),
            kind,
        })
    }
}

impl WindowFunction {
    pub(super) fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.bounds.iter_mut().try_for_each(|bound| bound.open(frame))
    }

    pub(super) fn append_operands(&self, frame: &mut Frame, row: &mut Row) -> Result<()> {
        append_filtered(self.filter.as_ref(), &self.arguments, frame, row)?;
        self.bounds.iter().try_for_each(|bound| bound.append_operands(frame, row))
    }

    pub(super) fn start_partition(&mut self, partition: &Partition) {
        self.rows = 0..0;
        if let Kind::Aggregate(aggregate) = &mut self.kind {
            aggregate.progress = None;
        }
        if let Some(candidates) = &mut self.candidates {
            let has_value = |position: &usize| !partition.rows[*position][self.operands.start].is_null();
            *candidates = (0..partition.rows.len()).filter(has_value).collect();
        }
    }

    /// Returns the value for a row. The rows of a partition are evaluated in order.
    pub(super) fn evaluate(&mut self, partition: &Partition, current: Position, frame: &Frame) -> Result<Datum> {
        // As in PostgreSQL, a bound never moves back, even where the subtraction of months does not keep the order.
        let start = self.bounds[0].locate(partition, current).max(self.rows.start);
        self.rows = start..self.bounds[1].locate(partition, current).max(self.rows.end).max(start);
        let parts = self.parts(partition, current);
        match &mut self.kind {
            Kind::Aggregate(aggregate) if self.exclusion.is_some() => aggregate.evaluate_parts(partition, parts, frame),
            Kind::Aggregate(aggregate) => aggregate.evaluate(partition, self.rows.clone(), frame),
            &mut Kind::BuiltIn(kind) => self.built_in(kind, partition, current, parts),
        }
    }

    /// Returns the rows of the frame before the excluded ones, among them, and after them.
    fn parts(&self, partition: &Partition, current: Position) -> [Range<usize>; 3] {
        let own = current.row..current.row + 1;
        let (excluded, kept) = match self.exclusion {
            None => (0..0, 0..0),
            Some(FrameExclusion::CurrentRow) => (own, 0..0),
            Some(FrameExclusion::Group) => (partition.peers(current.group), 0..0),
            Some(FrameExclusion::Ties) => (partition.peers(current.group), own),
        };
        let clamp = |position: usize| position.clamp(self.rows.start, self.rows.end);
        [0..excluded.start, kept, excluded.end..usize::MAX].map(|part| clamp(part.start)..clamp(part.end))
    }

    fn built_in(
        &self,
        kind: WindowKind,
        partition: &Partition,
        current: Position,
        parts: [Range<usize>; 3],
    ) -> Result<Datum> {
        let arguments = &partition.rows[current.row][self.operands.clone()];
        let row_count = partition.rows.len();
        let peers = partition.peers(current.group);
        let ordinal = |index: usize| Datum::Int(index as i64 + 1);
        let [before, kept, after] =
            parts.map(|part| self.candidates_before(part.start)..self.candidates_before(part.end));
        let mut in_frame = before.chain(kept).chain(after);
        let value = |index: Option<usize>| index.and_then(|index| self.candidate(partition, index)).into();
        Ok(match kind {
            WindowKind::RowNumber => ordinal(current.row),
            WindowKind::Rank => ordinal(peers.start),
            WindowKind::DenseRank => ordinal(current.group),
            WindowKind::PercentRank => (peers.start as f64 / (row_count - 1).max(1) as f64).into(),
            WindowKind::CumeDist => (peers.end as f64 / row_count as f64).into(),
            WindowKind::Ntile => {
                let argument = &partition.rows[0][self.operands.start];
                let bucket_count = positive(argument, "ntile", SqlState::INVALID_ARGUMENT_FOR_NTILE)?;
                bucket_count.map(|bucket_count| ordinal(bucket(current.row, row_count, bucket_count))).into()
            }
            WindowKind::Lag | WindowKind::Lead => {
                let Some(offset) = arguments.get(1).map_or(Some(1), Datum::as_int) else { return Ok(Datum::Null) };
                let distance = usize::try_from(offset.unsigned_abs()).unwrap_or(usize::MAX);
                let index = match offset {
                    0 => return Ok(arguments[0].clone()),
                    _ if (offset > 0) == (kind == WindowKind::Lag) => {
                        self.candidates_before(current.row).checked_sub(distance)
                    }
                    _ => self.candidates_before(current.row + 1).checked_add(distance - 1),
                };
                index.and_then(|index| self.candidate(partition, index)).or_else(|| arguments.get(2).cloned()).into()
            }
            WindowKind::FirstValue => value(in_frame.next()),
            WindowKind::LastValue => value(in_frame.next_back()),
            WindowKind::NthValue => {
                let number = positive(&arguments[1], "nth_value", SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE)?;
                value(number.and_then(|number| in_frame.nth(number - 1)))
            }
        })
    }

    /// Returns the number of rows before a position whose value can be a result.
    fn candidates_before(&self, position: usize) -> usize {
        self.candidates.as_ref().map_or(position, |candidates| candidates.partition_point(|other| *other < position))
    }

    fn candidate(&self, partition: &Partition, index: usize) -> Option<Datum> {
        let position = self.candidates.as_ref().map_or(Some(index), |candidates| candidates.get(index).copied())?;
        Some(partition.rows.get(position)?[self.operands.start].clone())
    }
}

/// Returns an argument that must be positive, unless it is NULL.
fn positive(argument: &Datum, function: &str, state: SqlState) -> Result<Option<usize>> {
    match argument.as_int() {
        Some(..=0) => Err(state.error(format!("argument of {function} must be greater than zero"))),
        value => Ok(value.map(|value| usize::try_from(value).unwrap_or(usize::MAX))),
    }
}

/// Returns the zero-based bucket of a row. The first buckets have one row more than the others.
fn bucket(row: usize, row_count: usize, bucket_count: usize) -> usize {
    let size = row_count / bucket_count;
    let large_count = row_count % bucket_count;
    if row < large_count * (size + 1) { row / (size + 1) } else { (row - large_count) / size }
}

impl RunningAggregate {
    fn evaluate(&mut self, partition: &Partition, rows: Range<usize>, frame: &Frame) -> Result<Datum> {
        let mut kept = None;
        if let Some((mut state, received, result)) = self.progress.take() {
            if received == rows {
                return Ok(self.progress.insert((state, received, result)).2.clone());
            }
            if rows.start < received.end
                && self.retract(&mut *state, &partition.rows[received.start..rows.start], frame)?
            {
                kept = Some((state, received.end));
            }
        }
        let (mut state, received_end) = match kept {
            Some(kept) => kept,
            None => (self.start()?, rows.start),
        };
        self.update(&mut *state, &partition.rows[received_end..rows.end], frame)?;
        let result = self.function.finish(&mut *state, &[], &frame.context)?;
        self.progress = Some((state, rows, result.clone()));
        Ok(result)
    }

    /// Aggregates a frame with gaps, which has little in common with the previous one.
    fn evaluate_parts(&mut self, partition: &Partition, parts: [Range<usize>; 3], frame: &Frame) -> Result<Datum> {
        let mut state = self.start()?;
        parts.into_iter().try_for_each(|part| self.update(&mut *state, &partition.rows[part], frame))?;
        self.function.finish(&mut *state, &[], &frame.context)
    }

    fn start(&mut self) -> Result<Box<dyn Accumulator>> {
        self.seen.iter_mut().for_each(|seen| *seen = KeyTable::default());
        self.function.start()
    }

    fn update(&mut self, state: &mut dyn Accumulator, rows: &[Row], frame: &Frame) -> Result<()> {
        for row in rows {
            frame.cancellation.check()?;
            if let Some(arguments) = self.arguments(row)
                && self.seen.as_mut().is_none_or(|seen| seen.insert(arguments).1)
            {
                self.function.update(state, arguments, &frame.context)?;
            }
        }
        self.memory.require(state.size_bytes() + self.seen.as_ref().map_or(0, KeyTable::size_bytes))
    }

    /// Removes rows from a state, and returns whether it is still valid.
    fn retract(&self, state: &mut dyn Accumulator, rows: &[Row], frame: &Frame) -> Result<bool> {
        for arguments in rows.iter().filter_map(|row| self.arguments(row)) {
            if self.seen.is_some() || !self.function.retract(state, arguments, &frame.context)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the arguments in a row, unless the function does not receive it.
    fn arguments<'a>(&self, row: &'a [Datum]) -> Option<&'a [Datum]> {
        let [Datum::Bool(true), arguments @ ..] = &row[self.operands.clone()] else { return None };
        Some(arguments).filter(|arguments| !self.function.ignores(arguments))
    }
}
