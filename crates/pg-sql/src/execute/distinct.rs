//! Keeps the first row of each key.
//!
//! Rows stream through a hash table while it fits in memory. Later rows with new keys are sorted by key to find the first
//! ones, and these are sorted back into the order of the input.

use weir_pg_types::{Datum, Result};

use super::buffer::KeyTable;
use super::compiler::Compiler;
use super::expression::{Expression, assign_values};
use super::frame::{Frame, Input, Operator};
use super::resources::Reservation;
use super::sort::{Direction, Sorter};
use crate::plan::{ColumnId, Expr, Relation};

struct Distinct {
    columns: Vec<ColumnId>,
    keys: Vec<Expression>,
    key: Vec<Datum>,
    seen: KeyTable,
    memory: Reservation,
    /// The key, the number and the columns of each row that came after the table was full.
    overflow: Sorter,
    overflow_count: i64,
    /// The number and the columns of the first row of each key in `overflow`.
    first_rows: Sorter,
    is_input_finished: bool,
    input: Input,
}

impl Compiler {
    pub(super) fn distinct(&mut self, input: &Relation, keys: &[Expr]) -> Result<Input> {
        Ok(Box::new(Distinct {
            columns: self.used_columns(input),
            keys: self.expressions(keys)?,
            key: Vec::new(),
            seen: KeyTable::default(),
            memory: self.reservation(),
            overflow: Sorter::new(Direction::ascending(keys.len()), self.reservation()),
            overflow_count: 0,
            first_rows: Sorter::new(Direction::ascending(1), self.reservation()),
            is_input_finished: false,
            input: self.relation(input)?,
        }))
    }
}

impl Distinct {
    fn clear_seen(&mut self) {
        self.seen = KeyTable::default();
        self.memory.record(0);
    }

    /// Returns whether the current row of the input can be returned at once.
    fn accept(&mut self, frame: &mut Frame) -> Result<bool> {
        assign_values(&self.keys, frame, &mut self.key)?;
        if self.overflow_count == 0 && !self.memory.exceeds_share() {
            let (_, is_new) = self.seen.insert(&self.key);
            self.memory.record(self.seen.size_bytes());
            return Ok(is_new);
        }
        if self.seen.find(&self.key).is_none() {
            let row = self.key.drain(..).chain([self.overflow_count.into()]).chain(frame.read(&self.columns));
            self.overflow.push(row.collect(), &frame.cancellation)?;
            self.overflow_count += 1;
        }
        Ok(false)
    }

    fn find_first_rows(&mut self, frame: &Frame) -> Result<()> {
        self.clear_seen();
        self.overflow.finish()?;
        while let Some(mut key) = self.overflow.pop(&frame.cancellation)? {
            self.first_rows.push(key.split_off(self.keys.len()), &frame.cancellation)?;
            while self.overflow.pop_with_prefix(&key, &frame.cancellation)?.is_some() {}
        }
        self.first_rows.finish()
    }
}

impl Operator for Distinct {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.clear_seen();
        self.overflow.clear();
        self.overflow_count = 0;
        self.first_rows.clear();
        self.is_input_finished = false;
        self.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        if !self.is_input_finished {
            while self.input.next(frame)? {
                if self.accept(frame)? {
                    return Ok(true);
                }
            }
            self.is_input_finished = true;
            self.find_first_rows(frame)?;
        }
        let Some(row) = self.first_rows.pop(&frame.cancellation)? else { return Ok(false) };
        frame.write(&self.columns, row.into_iter().skip(1));
        Ok(true)
    }
}
