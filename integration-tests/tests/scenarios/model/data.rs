//! Generates the changes of the input tables, and keeps the tables' contents for the oracle.
//!
//! Keys and partitions are skewed. Rows are out of order, but by less than the watermark's delay, so none is late.

use std::collections::BTreeMap;

use serde::Serialize;
use weir_integration_tests::random::Random;

use super::choice::generator;
use super::query::{PERIOD, RESULT_DELAY};
use super::setup::{Partitions, Setup, Watermarks};
use super::step::{Lag, Volume};

pub(crate) const WATERMARK_DELAY: i64 = 20;

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Row {
    /// The event time in seconds, which is even in the first table and odd in the second.
    pub(crate) id: i64,
    /// A unique key whose order is unrelated to time.
    pub(crate) code: i64,
    /// A join key that a few rows of each table share.
    pub(crate) j: i64,
    /// A key with one hot value and many rare ones.
    pub(crate) k: u64,
    pub(crate) g: u64,
    pub(crate) v: Option<u64>,
    #[serde(skip)]
    pub(crate) partition: usize,
    /// The number of the table's rows that were delivered earlier.
    #[serde(skip)]
    pub(crate) arrival: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Insert(Row),
    Update { before: Row, after: Row },
    Delete(Row),
}

impl Change {
    pub(crate) fn row(&self) -> &Row {
        let (Self::Insert(row) | Self::Update { after: row, .. } | Self::Delete(row)) = self;
        row
    }
}

pub(crate) struct InputTable {
    pub(crate) name: &'static str,
    /// The rows that the source has, by id.
    pub(crate) rows: BTreeMap<i64, Row>,
    /// Rows that have been generated but not yet delivered.
    delayed: Vec<Row>,
    /// All changes that have been delivered, in order.
    log: Vec<Change>,
}

pub(crate) struct Dataset {
    pub(crate) tables: [InputTable; 2],
    /// The event time of the next row.
    now: i64,
    pub(crate) partitions: usize,
    has_idle_timeout: bool,
    has_updates: bool,
    random: Random,
}

impl Dataset {
    pub(crate) fn new(seed: u64, setup: &Setup) -> Self {
        Self {
            tables: ["a", "b"].map(InputTable::new),
            now: 10 * PERIOD,
            partitions: if setup.partitions == Partitions::Growing { 1 } else { setup.layout.partitions() },
            has_idle_timeout: setup.watermarks == Watermarks::IdleTimeout,
            // The effect of a change on a window would depend on whether the window has closed.
            has_updates: setup.source.has_updates() && !setup.uses_event_time(),
            random: generator(seed, "rows"),
        }
    }

    pub(crate) fn now(&self) -> i64 {
        self.now
    }

    /// Returns the tables after the first changes of each partition. `count` receives a table and a partition.
    pub(crate) fn prefix(&self, count: impl Fn(&str, usize) -> u64) -> Self {
        let tables = self.tables.each_ref().map(|table| {
            let mut prefix = InputTable::new(table.name);
            for partition in 0..self.partitions {
                let changes = table.log.iter().filter(|change| change.row().partition == partition);
                for change in changes.take(count(table.name, partition) as usize) {
                    match change {
                        Change::Delete(row) => prefix.rows.remove(&row.id),
                        Change::Insert(row) | Change::Update { after: row, .. } => prefix.rows.insert(row.id, *row),
                    };
                }
            }
            prefix
        });
        Self { tables, random: Random::new(0), ..*self }
    }

    /// Generates rows, and returns the changes of each table.
    pub(crate) fn advance(&mut self, volume: Volume, lag: Lag) -> [Vec<Change>; 2] {
        let count = match volume {
            Volume::None => 0,
            Volume::Small => 20 + self.random.below(80),
            Volume::Medium => 200 + self.random.below(400),
            Volume::Large => 8_500,
            Volume::Huge => 85_000,
        };
        for _ in 0..count {
            let partition = *self.random.one_of(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 2]) % self.partitions;
            self.add_rows(partition);
        }
        [0, 1].map(|table| self.deliver(table, lag))
    }

    /// Adds a much later row to every partition that cannot become idle, and to the first one. This moves the horizon past the results of all other rows.
    pub(crate) fn close(&mut self) -> [Vec<Change>; 2] {
        self.now += 4 * PERIOD;
        let partitions = if self.has_idle_timeout { 1 } else { self.partitions };
        (0..partitions).for_each(|partition| self.add_rows(partition));
        self.advance(Volume::None, Lag::None)
    }

    /// Returns the time before which the results of a job with this setup must be complete.
    pub(crate) fn horizon(&self, setup: &Setup) -> i64 {
        if !setup.uses_event_time() {
            return i64::MAX;
        }
        let tables = self.tables.iter().take(1 + usize::from(setup.input.reads_both_tables()));
        let newest = tables.flat_map(|table| {
            (0..self.partitions).map(|partition| table.rows.values().rfind(|row| row.partition == partition))
        });
        let watermarks = newest.map(|row| row.map_or(0, |row| row.id - WATERMARK_DELAY));
        let watermark = if self.has_idle_timeout { watermarks.max() } else { watermarks.min() };
        (watermark.unwrap_or(0) - RESULT_DELAY) / PERIOD * PERIOD
    }

    fn add_rows(&mut self, partition: usize) {
        for table in &mut self.tables {
            table.delayed.push(random_row(&mut self.random, self.now, partition));
            self.now += 1;
        }
    }

    fn deliver(&mut self, index: usize, lag: Lag) -> Vec<Change> {
        let Self { tables, random, .. } = self;
        let table = &mut tables[index];
        let is_due = |row: &mut Row| match lag {
            Lag::None => true,
            Lag::FirstTable => index != 0,
            Lag::SecondTable => index != 1,
            Lag::Partition => row.partition != 1,
        };
        let mut due: Vec<Row> = table.delayed.extract_if(.., is_due).collect();
        due.sort_by_cached_key(|row| row.id + random.below(WATERMARK_DELAY as u64) as i64);
        let mut changes = Vec::new();
        for row in due {
            let row = Row { arrival: table.rows.len(), ..row };
            table.rows.insert(row.id, row);
            changes.push(Change::Insert(row));
            if self.has_updates && random.below(3) == 0 {
                changes.extend(table.modify(random));
            }
        }
        table.log.extend(&changes);
        changes
    }
}

impl InputTable {
    fn new(name: &'static str) -> Self {
        Self { name, rows: BTreeMap::new(), delayed: Vec::new(), log: Vec::new() }
    }

    /// Updates or deletes a random row.
    fn modify(&mut self, random: &mut Random) -> Option<Change> {
        let first = *self.rows.first_key_value()?.0;
        let span = self.rows.last_key_value()?.0.abs_diff(first);
        let before = *self.rows.range(first + random.below(span + 1) as i64..).next()?.1;
        if random.below(2) == 0 {
            return self.rows.remove(&before.id).map(Change::Delete);
        }
        let after = random_row(random, before.id, before.partition);
        self.rows.insert(after.id, after);
        Some(Change::Update { before, after })
    }
}

fn random_row(random: &mut Random, id: i64, partition: usize) -> Row {
    let keys = *random.one_of(&[1, 6, 6, 300]);
    Row {
        id,
        // Multiplication modulo a prime is a permutation.
        code: id * 618_034 % 1_000_003,
        j: id / 4 + random.below(40) as i64,
        k: (3 + random.below(keys)) % keys.max(6),
        g: random.below(4),
        v: (random.below(10) > 0).then(|| random.below(12)),
        partition,
        arrival: 0,
    }
}
