//! Computes the rows that each sink must have from the input and the commits alone.

use std::collections::BTreeMap;

use super::project::{Filter, Kind, NEUTRAL, Statement, WINDOW};

/// An input row. All streams have the same rows, in the order of their times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) key: i64,
    pub(super) value: i64,
    pub(super) time: i64,
}

/// What a statement has made of the input so far.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Results {
    kind: Kind,
    pub(super) filter: Filter,
    factor: i64,
    /// The first row that was available when its job began to read the input.
    pub(super) start: usize,
    /// Whether each row that has been read counts.
    is_counted: Vec<bool>,
    /// The rows of an append-only sink, which no edit changes.
    appended: Vec<(i64, i64)>,
}

fn passes(filter: Filter, row: &Row) -> bool {
    row.value != filter.excluded && row.value >= filter.minimum
}

impl Results {
    pub(super) fn new(statement: &Statement, filter: Filter, start: usize) -> Self {
        let Statement { kind, factor, .. } = *statement;
        Self { kind, filter, factor, start, is_counted: vec![false; start], appended: Vec::new() }
    }

    /// Reads the rows that follow those that have been read.
    pub(super) fn read(&mut self, rows: &[Row]) {
        for (id, row) in rows.iter().enumerate().skip(self.is_counted.len()) {
            self.is_counted.push(passes(self.filter, row));
            let closed =
                id.checked_sub(1).map(|id| rows[id].time / WINDOW).filter(|window| *window < row.time / WINDOW);
            match (self.kind, closed) {
                (Kind::Copy, _) if self.is_counted[id] => {
                    self.appended.push((id as i64, row.value * if row.value == NEUTRAL { 1 } else { self.factor }));
                }
                (Kind::Windows, Some(window)) => {
                    let sums = self.sums(rows, |row| row.time / WINDOW == window);
                    self.appended.extend(sums.into_iter().map(|(key, sum)| (window * 100 + key, sum)));
                }
                _ => {}
            }
        }
    }

    /// Applies an edit to the rows that follow.
    pub(super) fn edit_from_now(&mut self, statement: &Statement, filter: Filter) {
        self.filter = filter;
        self.factor = statement.factor;
    }

    /// Applies the current filter to all rows that have been read.
    pub(super) fn rebuild(&mut self, rows: &[Row]) {
        self.is_counted = rows[..self.is_counted.len()].iter().map(|row| passes(self.filter, row)).collect();
        self.is_counted[..self.start].fill(false);
    }

    /// Returns to the state of an earlier version, and applies the current filter to the rows since.
    pub(super) fn rebuild_from(&mut self, saved: &Self, rows: &[Row]) {
        self.rebuild(rows);
        self.is_counted[..saved.is_counted.len()].copy_from_slice(&saved.is_counted);
    }

    /// Returns the rows of the sink, sorted.
    pub(super) fn sink(&self, rows: &[Row]) -> Vec<(i64, i64)> {
        let mut sink = match self.kind {
            Kind::Copy | Kind::Windows => self.appended.clone(),
            Kind::Upserts | Kind::Changelog | Kind::Table => self.sums(rows, |_| true).into_iter().collect(),
        };
        sink.sort_unstable();
        sink
    }

    fn sums(&self, rows: &[Row], is_selected: impl Fn(&Row) -> bool) -> BTreeMap<i64, i64> {
        let mut sums = BTreeMap::new();
        for (row, _) in rows.iter().zip(&self.is_counted).filter(|(row, is_counted)| **is_counted && is_selected(row)) {
            *sums.entry(row.key).or_default() += row.value * self.factor;
        }
        sums
    }
}
