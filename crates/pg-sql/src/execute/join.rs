//! Joins relations, and finds the rows of a correlated input by hashing.

use weir_pg_types::{Datum, Result};

use super::buffer::{KeyTable, RowBuffer};
use super::compiler::Compiler;
use super::expression::{Expression, assign_values};
use super::frame::{Dependencies, Frame, Input, Operator};
use super::resources::Reservation;
use crate::plan::{ColumnId, Expr, HashKey, JoinKind, Relation};

/// How often a cache reads its input directly before it buffers it, which costs about as much.
const UNCACHED_READS: usize = 2;

/// An inner or a left join that opens its right input for each left row.
struct NestedLoop {
    keeps_left: bool,
    /// The columns that are NULL in a row without a match.
    right_columns: Vec<ColumnId>,
    condition: Expression,
    right: Input,
    left: Input,
    has_left_row: bool,
    is_matched: bool,
}

/// The buffered rows of an input, by key.
struct HashIndex {
    dependencies: Dependencies,
    probe: Vec<Expression>,
    columns: Vec<ColumnId>,
    stored: Vec<Expression>,
    matches_null: Vec<bool>,
    input: Input,
    /// The rows, once they have been read.
    content: Option<IndexContent>,
    key: Vec<Datum>,
    /// The next row that has the key of the last search.
    next_match: Option<usize>,
    /// Whether the query can do without the index, which then takes no more than its share of memory.
    is_optional: bool,
    memory: Reservation,
}

#[derive(Default)]
struct IndexContent {
    rows: RowBuffer,
    keys: KeyTable,
    /// The first and the last row of each key.
    chains: Vec<(usize, usize)>,
    /// For each row, the next one with the same key.
    successors: Vec<Option<usize>>,
}

struct HashJoin {
    kind: JoinKind,
    left_columns: Vec<ColumnId>,
    condition: Expression,
    right: HashIndex,
    left: Input,
    phase: Phase,
    /// In a right or a full join: whether each right row has had a match.
    is_right_matched: Vec<bool>,
}

#[derive(Clone, Copy)]
enum Phase {
    NextLeftRow,
    Matches { is_matched: bool },
    UnmatchedRightRows { next_row: usize },
}

/// Returns at least the rows of its input that match its keys. It is only an optimisation, so it reads the input directly
/// if the rows do not fit in memory, or if a key has an error that the filter above might never reach.
struct Cache {
    index: HashIndex,
    uncached_reads_left: usize,
    is_reading_index: bool,
}

impl Compiler {
    pub(super) fn nested_loop(
        &mut self,
        kind: JoinKind,
        left: &Relation,
        right: &Relation,
        condition: &Expr,
    ) -> Result<Input> {
        Ok(Box::new(NestedLoop {
            keeps_left: kind.keeps_left(),
            right_columns: self.used_columns(right),
            condition: self.expression(condition)?,
            right: self.relation(right)?,
            left: self.relation(left)?,
            has_left_row: false,
            is_matched: false,
        }))
    }

    pub(super) fn hash_join(
        &mut self,
        kind: JoinKind,
        left: &Relation,
        right: &Relation,
        keys: &[HashKey],
        condition: &Expr,
    ) -> Result<Input> {
        Ok(Box::new(HashJoin {
            kind,
            left_columns: self.used_columns(left),
            condition: self.expression(condition)?,
            right: self.hash_index(right, keys)?,
            left: self.relation(left)?,
            phase: Phase::NextLeftRow,
            is_right_matched: Vec::new(),
        }))
    }

    pub(super) fn cache(&mut self, input: &Relation, keys: &[HashKey]) -> Result<Input> {
        // A volatile input must give the same rows each time.
        let index = HashIndex { is_optional: !input.references().is_volatile, ..self.hash_index(input, keys)? };
        Ok(Box::new(Cache { index, uncached_reads_left: 0, is_reading_index: false }))
    }

    fn hash_index(&mut self, input: &Relation, keys: &[HashKey]) -> Result<HashIndex> {
        Ok(HashIndex {
            dependencies: self.dependencies(HashKey::stored_references(input, keys))?,
            probe: self.expressions(keys.iter().map(|key| &key.probe))?,
            columns: self.used_columns(input),
            stored: self.expressions(keys.iter().map(|key| &key.stored))?,
            matches_null: keys.iter().map(|key| key.matches_null).collect(),
            input: self.relation(input)?,
            content: None,
            key: Vec::new(),
            next_match: None,
            is_optional: false,
            memory: self.reservation(),
        })
    }
}

impl Operator for NestedLoop {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.has_left_row = false;
        self.left.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        loop {
            if !self.has_left_row {
                if !self.left.next(frame)? {
                    return Ok(false);
                }
                self.right.open(frame)?;
                self.has_left_row = true;
                self.is_matched = false;
            }
            while self.right.next(frame)? {
                if self.condition.holds(frame)? {
                    self.is_matched = true;
                    return Ok(true);
                }
            }
            self.has_left_row = false;
            if self.keeps_left && !self.is_matched {
                frame.write_nulls(&self.right_columns);
                return Ok(true);
            }
        }
    }
}

impl IndexContent {
    /// Adds a row, which no search finds if it has no key.
    fn push(&mut self, row: impl Iterator<Item = Datum>, key: Option<&[Datum]>) {
        let position = self.rows.row_count();
        self.rows.push(row);
        self.successors.push(None);
        match key.map(|key| self.keys.insert(key)) {
            Some((_, true)) => self.chains.push((position, position)),
            Some((chain, false)) => {
                let last = std::mem::replace(&mut self.chains[chain].1, position);
                self.successors[last] = Some(position);
            }
            None => {}
        }
    }

    fn size_bytes(&self) -> usize {
        let links_bytes = size_of_val(&self.chains[..]) + size_of_val(&self.successors[..]);
        self.rows.size_bytes() + self.keys.size_bytes() + links_bytes
    }
}

impl HashIndex {
    /// Discards the rows if the input would now give others, and returns whether it would.
    fn discard_if_stale(&mut self, frame: &Frame) -> bool {
        let is_stale = self.dependencies.have_changed(frame);
        if is_stale {
            self.content = None;
            self.memory.record(0);
        }
        is_stale
    }

    /// Reads the input unless it is buffered already, and returns the number of its rows.
    fn load(&mut self, frame: &mut Frame) -> Result<usize> {
        if let Some(content) = &self.content {
            return Ok(content.rows.row_count());
        }
        let mut content = IndexContent::default();
        self.input.open(frame)?;
        while self.input.next(frame)? {
            assign_values(&self.stored, frame, &mut self.key)?;
            let mut parts = self.key.iter().zip(&self.matches_null);
            let can_match = parts.all(|(value, matches_null)| *matches_null || !value.is_null());
            content.push(frame.read(&self.columns), can_match.then_some(&self.key));
            self.memory.require(content.size_bytes())?;
            if self.is_optional && self.memory.exceeds_share() {
                return Err(self.memory.exhausted());
            }
        }
        Ok(self.content.insert(content).rows.row_count())
    }

    /// Starts at the first row that matches the current values of the probe.
    fn search(&mut self, frame: &mut Frame) -> Result<()> {
        self.next_match = None;
        if let Some(content) = self.content.as_ref().filter(|content| !content.chains.is_empty()) {
            assign_values(&self.probe, frame, &mut self.key)?;
            self.next_match = content.keys.find(&self.key).map(|chain| content.chains[chain].0);
        }
        Ok(())
    }

    /// Writes the next matching row to the frame, and returns its position.
    fn next_match(&mut self, frame: &mut Frame) -> Result<Option<usize>> {
        let (Some(position), Some(content)) = (self.next_match, &self.content) else { return Ok(None) };
        self.next_match = content.successors[position];
        self.restore(position, frame)?;
        Ok(Some(position))
    }

    fn restore(&self, position: usize, frame: &mut Frame) -> Result<()> {
        if let Some(content) = &self.content {
            frame.write(&self.columns, content.rows.row(position).iter().cloned());
        }
        frame.cancellation.check()
    }
}

impl Operator for HashJoin {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.right.discard_if_stale(frame);
        self.phase = Phase::NextLeftRow;
        if self.kind.keeps_right() {
            self.is_right_matched = vec![false; self.right.load(frame)?];
        }
        self.left.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        loop {
            match self.phase {
                Phase::NextLeftRow => {
                    if !self.left.next(frame)? {
                        frame.write_nulls(&self.left_columns);
                        self.phase = Phase::UnmatchedRightRows { next_row: 0 };
                    } else if self.right.load(frame)? == 0 && !self.kind.keeps_left() {
                        return Ok(false);
                    } else {
                        self.right.search(frame)?;
                        self.phase = Phase::Matches { is_matched: false };
                    }
                }
                Phase::Matches { is_matched } => {
                    while let Some(position) = self.right.next_match(frame)? {
                        if self.condition.holds(frame)? {
                            if self.kind.keeps_right() {
                                self.is_right_matched[position] = true;
                            }
                            self.phase = Phase::Matches { is_matched: true };
                            return Ok(true);
                        }
                    }
                    self.phase = Phase::NextLeftRow;
                    if self.kind.keeps_left() && !is_matched {
                        frame.write_nulls(&self.right.columns);
                        return Ok(true);
                    }
                }
                Phase::UnmatchedRightRows { next_row } => {
                    let mut positions = next_row..self.is_right_matched.len();
                    let Some(position) = positions.find(|position| !self.is_right_matched[*position]) else {
                        return Ok(false);
                    };
                    self.phase = Phase::UnmatchedRightRows { next_row: position + 1 };
                    self.right.restore(position, frame)?;
                    return Ok(true);
                }
            }
        }
    }
}

impl Operator for Cache {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        if self.index.discard_if_stale(frame) {
            self.uncached_reads_left = if self.index.is_optional { UNCACHED_READS } else { 0 };
        }
        if self.uncached_reads_left == 0
            && let Err(error) = self.index.load(frame)
        {
            if !self.index.is_optional {
                return Err(error);
            }
            self.index.memory.record(0);
            self.uncached_reads_left = usize::MAX;
        }
        self.is_reading_index = self.uncached_reads_left == 0 && self.index.search(frame).is_ok();
        self.uncached_reads_left = self.uncached_reads_left.saturating_sub(1);
        if self.is_reading_index { Ok(()) } else { self.index.input.open(frame) }
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        if self.is_reading_index { Ok(self.index.next_match(frame)?.is_some()) } else { self.index.input.next(frame) }
    }
}
