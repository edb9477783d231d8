//! Evaluates window functions.
//!
//! All operands are evaluated once for each input row. The rows are then sorted, and one partition at a time is buffered.

mod bounds;
mod function;

use std::ops::Range;

use weir_pg_types::Result;

use super::compiler::Compiler;
use super::expression::{Expression, append_values};
use super::frame::{Frame, Input, Operator};
use super::resources::Reservation;
use super::sort::{Direction, Row, Sorter, row_bytes};
use crate::plan::{ColumnId, Expr, Relation, SortKey, WindowCall};
use function::WindowFunction;

/// The sorted rows of a partition. Each has the keys, the operands of the calls, and the columns that are passed on.
#[derive(Default)]
struct Partition {
    rows: Vec<Row>,
    /// The position of the first row of each peer group.
    group_starts: Vec<usize>,
}

impl Partition {
    /// Returns the position of a peer group's first row, or the number of rows if there is no such group.
    fn group_start(&self, group: usize) -> usize {
        self.group_starts.get(group).copied().unwrap_or(self.rows.len())
    }

    fn peers(&self, group: usize) -> Range<usize> {
        self.group_start(group)..self.group_start(group + 1)
    }
}

/// The place of the current row in its partition.
#[derive(Clone, Copy, Default)]
struct Position {
    row: usize,
    group: usize,
}

struct Window {
    columns: Vec<ColumnId>,
    /// The keys of the partition, and then those of the order.
    keys: Vec<Expression>,
    partition_key_count: usize,
    functions: Vec<WindowFunction>,
    /// The number of values in a row before those of `columns`.
    operand_count: usize,
    sorter: Sorter,
    partition: Partition,
    position: Position,
    memory: Reservation,
    input: Input,
}

impl Compiler {
    pub(super) fn window(
        &mut self,
        input: &Relation,
        partition: &[Expr],
        order: &[SortKey],
        calls: &[(ColumnId, WindowCall)],
    ) -> Result<Input> {
        let columns = self.used_columns(input);
        let keys = self.expressions(partition.iter().chain(order.iter().map(|key| &key.value)))?;
        let mut operand_count = keys.len();
        let direction = order.first().map(Direction::of).unwrap_or_default();
        let functions =
            calls.iter().map(|(column, call)| self.window_function(*column, call, direction, &mut operand_count));
        let functions = functions.collect::<Result<_>>()?;
        let mut directions = Direction::ascending(partition.len());
        directions.extend(order.iter().map(Direction::of));
        Ok(Box::new(Window {
            columns,
            keys,
            partition_key_count: partition.len(),
            functions,
            operand_count,
            sorter: Sorter::new(directions, self.reservation()),
            partition: Partition::default(),
            position: Position::default(),
            memory: self.reservation(),
            input: self.relation(input)?,
        }))
    }
}

impl Window {
    fn clear_partition(&mut self) {
        self.partition = Partition::default();
        self.position = Position::default();
        self.memory.record(0);
    }

    /// Buffers the next partition, or returns false at the end.
    fn load_partition(&mut self, frame: &Frame) -> Result<bool> {
        self.clear_partition();
        let Some(first_row) = self.sorter.peek() else { return Ok(false) };
        let key = first_row[..self.partition_key_count].to_vec();
        let order = self.partition_key_count..self.keys.len();
        let Partition { rows, group_starts } = &mut self.partition;
        let mut bytes = 0;
        while let Some(row) = self.sorter.pop_with_prefix(&key, &frame.cancellation)? {
            if rows.last().is_none_or(|previous| previous[order.clone()] != row[order.clone()]) {
                group_starts.push(rows.len());
            }
            bytes += row_bytes(rows.push_mut(row));
            self.memory.require(bytes)?;
        }
        self.functions.iter_mut().for_each(|function| function.start_partition(&self.partition));
        Ok(true)
    }
}

impl Operator for Window {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.sorter.clear();
        self.clear_partition();
        self.functions.iter_mut().try_for_each(|function| function.open(frame))?;
        self.input.open(frame)?;
        while self.input.next(frame)? {
            let mut row = Row::with_capacity(self.operand_count + self.columns.len());
            append_values(&self.keys, frame, &mut row)?;
            self.functions.iter().try_for_each(|function| function.append_operands(frame, &mut row))?;
            row.extend(frame.read(&self.columns));
            self.sorter.push(row, &frame.cancellation)?;
        }
        self.sorter.finish()
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        frame.cancellation.check()?;
        if self.position.row == self.partition.rows.len() && !self.load_partition(frame)? {
            return Ok(false);
        }
        for function in &mut self.functions {
            frame[function.column] = function.evaluate(&self.partition, self.position, frame)?;
        }
        let values = &mut self.partition.rows[self.position.row][self.operand_count..];
        frame.write(&self.columns, values.iter_mut().map(std::mem::take));
        self.position.row += 1;
        if self.position.row == self.partition.group_start(self.position.group + 1) {
            self.position.group += 1;
        }
        Ok(true)
    }
}
