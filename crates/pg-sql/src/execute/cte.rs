//! Evaluates common table expressions.

use weir_pg_types::{Datum, Error, Result};

use super::buffer::{KeyTable, RowBuffer};
use super::compiler::Compiler;
use super::frame::{Dependencies, Frame, Input, Operator};
use super::resources::Reservation;
use super::sets::Source;
use crate::plan::{ColumnId, CteId, Operand, Relation};

/// The rows of a common table expression that have been computed so far, or a working table.
pub(super) struct CommonTable {
    pub(super) id: CteId,
    /// A number that changes whenever the rows are replaced.
    pub(super) version: u64,
    rows: RowBuffer,
    progress: Progress,
    /// The definition, except while it runs. A working table has none.
    source: Option<Source>,
    memory: Reservation,
}

enum Progress {
    NotStarted,
    Started,
    Finished,
    /// The error is kept, because a cache or a lookup may ignore it, and a later read must then report it.
    Failed(Error),
}

impl CommonTable {
    fn replace(&mut self, rows: RowBuffer, progress: Progress) {
        self.memory.record(rows.size_bytes());
        self.rows = rows;
        self.progress = progress;
        self.version += 1;
    }
}

struct With {
    position: usize,
    dependencies: Dependencies,
    input: Input,
}

struct CteScan {
    position: usize,
    columns: Vec<ColumnId>,
    next_row: usize,
    row: Vec<Datum>,
}

struct RecursiveUnion {
    /// The position of the working table in the frame.
    position: usize,
    columns: Vec<ColumnId>,
    initial: Source,
    step: Source,
    is_in_first_round: bool,
    row: Vec<Datum>,
    /// The rows of the current round.
    round: RowBuffer,
    /// All rows so far, if duplicates are removed.
    seen: Option<KeyTable>,
    memory: Reservation,
}

impl Compiler {
    fn add_common_table(&mut self, id: CteId, source: Option<Source>) -> usize {
        let rows = RowBuffer::default();
        let memory = self.reservation();
        self.common_tables.push(CommonTable { id, version: 0, rows, progress: Progress::NotStarted, source, memory });
        self.common_tables.len() - 1
    }

    pub(super) fn with(&mut self, cte: CteId, definition: &Operand, input: &Relation) -> Result<Input> {
        let dependencies = self.dependencies(definition.references())?;
        let source = self.source(definition)?;
        let position = self.add_common_table(cte, Some(source));
        Ok(Box::new(With { position, dependencies, input: self.relation(input)? }))
    }

    pub(super) fn cte_scan(&mut self, cte: CteId, columns: &[ColumnId]) -> Result<Input> {
        let position = self.common_table_position(cte)?;
        Ok(Box::new(CteScan { position, columns: columns.to_vec(), next_row: 0, row: Vec::new() }))
    }

    pub(super) fn recursive_union(
        &mut self,
        working_table: CteId,
        initial: &Operand,
        step: &Operand,
        is_distinct: bool,
        columns: &[ColumnId],
    ) -> Result<Input> {
        Ok(Box::new(RecursiveUnion {
            position: self.add_common_table(working_table, None),
            columns: columns.to_vec(),
            initial: self.source(initial)?,
            step: self.source(step)?,
            is_in_first_round: true,
            row: Vec::new(),
            round: RowBuffer::default(),
            seen: is_distinct.then(KeyTable::default),
            memory: self.reservation(),
        }))
    }
}

impl Operator for With {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        // A definition that is only partly read keeps its state in columns that a copy of its subquery may have changed.
        let is_partly_read = matches!(frame.common_tables[self.position].progress, Progress::Started);
        if self.dependencies.have_changed(frame) || is_partly_read {
            frame.common_tables[self.position].replace(RowBuffer::default(), Progress::NotStarted);
        }
        self.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        self.input.next(frame)
    }
}

impl CteScan {
    /// Adds the next row of the definition to the table, or marks it as finished.
    fn extend_table(&mut self, frame: &mut Frame) -> Result<()> {
        let table = &mut frame.common_tables[self.position];
        let mut source =
            table.source.take().ok_or_else(|| Error::internal("a common table expression reads itself"))?;
        let opened = if matches!(table.progress, Progress::NotStarted) { source.input.open(frame) } else { Ok(()) };
        let has_row = opened.and_then(|()| source.read(frame, &mut self.row));
        let table = &mut frame.common_tables[self.position];
        table.source = Some(source);
        if has_row.inspect_err(|error| table.progress = Progress::Failed(error.clone()))? {
            table.progress = Progress::Started;
            table.rows.push(self.row.drain(..));
            table.memory.require(table.rows.size_bytes())
        } else {
            table.progress = Progress::Finished;
            Ok(())
        }
    }
}

impl Operator for CteScan {
    fn open(&mut self, _: &mut Frame) -> Result<()> {
        self.next_row = 0;
        Ok(())
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        frame.cancellation.check()?;
        while self.next_row == frame.common_tables[self.position].rows.row_count() {
            match &frame.common_tables[self.position].progress {
                Progress::NotStarted | Progress::Started => self.extend_table(frame)?,
                Progress::Finished => return Ok(false),
                Progress::Failed(error) => return Err(error.clone()),
            }
        }
        let row = frame.common_tables[self.position].rows.row(self.next_row);
        self.columns.iter().zip(row).for_each(|(column, value)| frame.values[column.0].clone_from(value));
        self.next_row += 1;
        Ok(true)
    }
}

impl Operator for RecursiveUnion {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.is_in_first_round = true;
        self.round = RowBuffer::default();
        self.seen.iter_mut().for_each(|seen| *seen = KeyTable::default());
        self.initial.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        loop {
            let source = if self.is_in_first_round { &mut self.initial } else { &mut self.step };
            if !source.read(frame, &mut self.row)? {
                if self.round.row_count() == 0 {
                    return Ok(false);
                }
                frame.common_tables[self.position].replace(std::mem::take(&mut self.round), Progress::Finished);
                self.is_in_first_round = false;
                self.step.input.open(frame)?;
            } else if self.seen.as_mut().is_none_or(|seen| seen.insert(&self.row).1) {
                self.round.push(self.row.iter().cloned());
                self.memory.require(self.round.size_bytes() + self.seen.as_ref().map_or(0, KeyTable::size_bytes))?;
                frame.write(&self.columns, self.row.drain(..));
                return Ok(true);
            }
        }
    }
}
