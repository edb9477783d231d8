//! Evaluates `UNION ALL`, `INTERSECT` and `EXCEPT`.

use weir_pg_types::{Datum, Error, Result};

use super::buffer::KeyTable;
use super::compiler::Compiler;
use super::frame::{Frame, Input, Operator};
use super::resources::Reservation;
use crate::plan::{ColumnId, Operand, SetOperator};

/// An input whose columns are taken by position.
pub(super) struct Source {
    pub(super) input: Input,
    columns: Vec<ColumnId>,
}

impl Source {
    /// Replaces `row` with the next row, or returns false at the end.
    pub(super) fn read(&mut self, frame: &mut Frame, row: &mut Vec<Datum>) -> Result<bool> {
        row.clear();
        let has_row = self.input.next(frame)?;
        if has_row {
            row.extend(frame.read(&self.columns));
        }
        Ok(has_row)
    }
}

struct UnionAll {
    columns: Vec<ColumnId>,
    sources: Vec<Source>,
    current: usize,
    row: Vec<Datum>,
}

/// `INTERSECT` or `EXCEPT`.
struct Matching {
    columns: Vec<ColumnId>,
    left: Source,
    right: Source,
    is_intersection: bool,
    is_distinct: bool,
    row: Vec<Datum>,
    rows: KeyTable,
    /// For each of `rows`, the number of its copies in the right input that no left row has matched yet.
    counts: Vec<usize>,
    memory: Reservation,
}

impl Compiler {
    pub(super) fn source(&mut self, operand: &Operand) -> Result<Source> {
        self.mark_used(&operand.columns);
        Ok(Source { input: self.relation(&operand.input)?, columns: operand.columns.clone() })
    }

    pub(super) fn set_operation(
        &mut self,
        operator: SetOperator,
        operands: &[Operand],
        columns: &[ColumnId],
    ) -> Result<Input> {
        let columns = columns.to_vec();
        match (operator, operands) {
            (SetOperator::UnionAll, [_, ..]) => {
                let sources = operands.iter().map(|operand| self.source(operand)).collect::<Result<_>>()?;
                Ok(Box::new(UnionAll { columns, sources, current: 0, row: Vec::new() }))
            }
            (_, [left, right]) => Ok(Box::new(Matching {
                columns,
                left: self.source(left)?,
                right: self.source(right)?,
                is_intersection: matches!(operator, SetOperator::Intersect | SetOperator::IntersectAll),
                is_distinct: matches!(operator, SetOperator::Intersect | SetOperator::Except),
                row: Vec::new(),
                rows: KeyTable::default(),
                counts: Vec::new(),
                memory: self.reservation(),
            })),
            _ => Err(Error::internal("a set operation has the wrong number of operands")),
        }
    }
}

impl Operator for UnionAll {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.current = 0;
        self.sources[0].input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        while !self.sources[self.current].read(frame, &mut self.row)? {
            self.current += 1;
            let Some(source) = self.sources.get_mut(self.current) else { return Ok(false) };
            source.input.open(frame)?;
        }
        frame.write(&self.columns, self.row.drain(..));
        Ok(true)
    }
}

impl Matching {
    /// Counts a copy of the current row, and returns whether it is the first one.
    fn count_row(&mut self) -> Result<bool> {
        let (index, is_new) = self.rows.insert(&self.row);
        self.counts.resize(self.rows.key_count(), 0);
        self.counts[index] += 1;
        self.memory.require(self.rows.size_bytes() + size_of_val(&self.counts[..]))?;
        Ok(is_new)
    }

    /// Returns whether the current left row belongs to the result.
    fn accept(&mut self) -> Result<bool> {
        if self.is_distinct && !self.is_intersection {
            return self.count_row();
        }
        let count = self.rows.find(&self.row).map(|index| &mut self.counts[index]).filter(|count| **count > 0);
        let Some(count) = count else { return Ok(!self.is_intersection) };
        *count = if self.is_distinct { 0 } else { *count - 1 };
        Ok(self.is_intersection)
    }
}

impl Operator for Matching {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.rows = KeyTable::default();
        self.counts = Vec::new();
        self.right.input.open(frame)?;
        while self.right.read(frame, &mut self.row)? {
            self.count_row()?;
        }
        self.left.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        while self.left.read(frame, &mut self.row)? {
            if self.accept()? {
                frame.write(&self.columns, self.row.drain(..));
                return Ok(true);
            }
        }
        Ok(false)
    }
}
