//! The directory of one commit, and the random changes that lead to the next one.

use std::collections::{BTreeMap, BTreeSet};

use weir_integration_tests::random::Random;

/// The input streams. Only the first one loses records.
pub(super) const INPUTS: [&str; 2] = ["expiring", "lasting"];
/// A value that passes every condition and is never scaled, so its results do not depend on the version that reads it.
pub(super) const NEUTRAL: i64 = 9;
/// The length of a window, in the units of the column `time`.
pub(super) const WINDOW: i64 = 10;

/// What a statement computes, and the kind of its sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Every row, appended exactly once.
    Copy,
    /// The sum for each key and closed window, appended exactly once.
    Windows,
    /// The sum for each key, as upserts that are written at least once.
    Upserts,
    /// The sum for each key, as a changelog that is written exactly once.
    Changelog,
    /// The sum for each key, in a materialized table.
    Table,
}

const KINDS: [Kind; 5] = [Kind::Copy, Kind::Upserts, Kind::Windows, Kind::Changelog, Kind::Table];

/// The rows that a statement reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    /// The value that the shared view removes.
    pub(super) excluded: i64,
    pub(super) minimum: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) kind: Kind,
    pub(super) input: usize,
    pub(super) minimum: i64,
    /// The factor of its results. It is applied after any state.
    pub(super) factor: i64,
    pub(super) file: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    EditFilter,
    EditFactor,
    EditView,
    Add,
    Reformat,
    Rename,
    RenameAndEdit,
    Split,
    SplitAndEdit,
    Merge,
    Revert,
}

/// The statements by the name of their sink, with the definitions that they share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Project {
    pub(super) statements: BTreeMap<String, Statement>,
    excluded: [i64; 2],
    pub(super) is_lower_case: bool,
}

/// Returns another number from `start` to `end`, exclusive.
fn other(random: &mut Random, old: i64, start: i64, end: i64) -> i64 {
    let count = end - start;
    start + (old - start + 1 + random.below(count as u64 - 1) as i64) % count
}

impl Project {
    /// Returns two files that have one statement of each kind.
    pub(super) fn first(random: &mut Random) -> Self {
        let statement = |(number, kind): (usize, Kind)| {
            let file = ["first", "second"][number % 2].to_owned();
            let input = *random.one_of(&[0, 0, 1]);
            (format!("out{number}"), Statement { kind, input, minimum: 1, factor: 1, file })
        };
        Self {
            statements: KINDS.into_iter().enumerate().map(statement).collect(),
            excluded: [3, 4],
            is_lower_case: false,
        }
    }

    pub(super) fn filter(&self, statement: &Statement) -> Filter {
        Filter { excluded: self.excluded[statement.input], minimum: statement.minimum }
    }

    pub(super) fn files(&self) -> BTreeSet<&str> {
        self.statements.values().map(|statement| statement.file.as_str()).collect()
    }

    pub(super) fn sinks_of(&self, file: &str) -> Vec<&String> {
        self.statements.iter().filter(|(_, statement)| statement.file == file).map(|(sink, _)| sink).collect()
    }

    /// Returns the project after a change other than a revert, or `None` if it has nothing that could be changed so.
    /// `number` is that of the commit.
    pub(super) fn changed(&self, change: Change, number: usize, random: &mut Random) -> Option<Self> {
        let mut next = self.clone();
        let is_split = matches!(change, Change::Split | Change::SplitAndEdit);
        let mut sinks: Vec<&String> = self.statements.keys().collect();
        sinks.retain(|sink| !is_split || self.sinks_of(&self.statements[*sink].file).len() > 1);
        if sinks.is_empty() {
            return None;
        }
        let sink = *random.one_of(&sinks);
        let old = &self.statements[sink];
        // The names sort before and after the existing ones.
        let new_file = format!("{}{number}", random.one_of(&["a", "z"]));
        let statement = next.statements.get_mut(sink)?;
        match change {
            Change::EditFilter | Change::RenameAndEdit => statement.minimum = other(random, old.minimum, 0, 5),
            Change::EditFactor | Change::SplitAndEdit => statement.factor = other(random, old.factor, 1, 5),
            _ => {}
        }
        match change {
            Change::EditView => next.excluded[old.input] = other(random, self.excluded[old.input], 3, NEUTRAL),
            Change::Add => {
                let added = Statement { kind: *random.one_of(&KINDS), input: random.below(2) as usize, ..old.clone() };
                next.statements.insert(format!("out{}", number + KINDS.len()), added);
            }
            Change::Reformat => next.is_lower_case = !self.is_lower_case,
            Change::Rename | Change::RenameAndEdit => next.move_file(&old.file, &new_file),
            Change::Split | Change::SplitAndEdit => {
                statement.file.clone_from(&new_file);
                if random.below(3) == 0 {
                    next.move_file(&old.file, &format!("rest{number}"));
                }
            }
            Change::Merge => {
                let others: Vec<&str> = self.files().into_iter().filter(|file| *file != old.file).collect();
                next.move_file(&old.file, others.get(random.below(others.len().max(1) as u64) as usize)?);
            }
            Change::EditFilter | Change::EditFactor | Change::Revert => {}
        }
        Some(next)
    }

    fn move_file(&mut self, from: &str, to: &str) {
        for statement in self.statements.values_mut().filter(|statement| statement.file == from) {
            to.clone_into(&mut statement.file);
        }
    }

    /// Returns the text of each file by its name.
    pub(super) fn texts(&self) -> BTreeMap<String, String> {
        let settings = "SET 'execution.checkpointing.interval' = '1 h'; SET 'parallelism.default' = '2';
            SET 'restart-strategy.type' = 'fixed-delay'; SET 'restart-strategy.fixed-delay.attempts' = '1000';
            SET 'restart-strategy.fixed-delay.delay' = '100 ms';\n";
        let mut texts = BTreeMap::from([("shared".to_owned(), String::new())]);
        for (input, excluded) in INPUTS.iter().zip(self.excluded) {
            *texts.entry("shared".to_owned()).or_default() += &format!(
                "CREATE TABLE {input} (id BIGINT, k BIGINT, v BIGINT, `time` BIGINT, ts AS TO_TIMESTAMP_LTZ(`time`, 0),
                   WATERMARK FOR ts AS ts) WITH ('connector' = 'stream-store', 'stream' = 'test/{input}');
                 CREATE VIEW valid_{input} AS SELECT * FROM {input} WHERE v <> {excluded};\n"
            );
        }
        for (sink, statement) in &self.statements {
            let mut text = statement.text(sink);
            if self.is_lower_case {
                text = text
                    .replace("INSERT INTO", "-- Reformatted.\ninsert\n  into")
                    .replace("CREATE TABLE", "create table");
            }
            *texts.entry(statement.file.clone()).or_insert_with(|| settings.to_owned()) += &text;
        }
        texts
    }
}

impl Statement {
    fn text(&self, sink: &str) -> String {
        let Self { kind, input, minimum, factor, .. } = self;
        let view = format!("valid_{}", INPUTS[*input]);
        let sums = format!("SELECT k, SUM(v) * {factor} AS v FROM {view} WHERE v >= {minimum} GROUP BY k");
        let exactly_once = "'sink.delivery-guarantee' = 'exactly-once'";
        let (key, options, query) = match kind {
            Kind::Table => return format!("CREATE MATERIALIZED TABLE {sink} AS {sums};\n"),
            Kind::Upserts => (", PRIMARY KEY (k) NOT ENFORCED", "'changelog.mode' = 'upsert'".to_owned(), sums),
            Kind::Changelog => ("", format!("{exactly_once}, 'format' = 'debezium-json'"), sums),
            Kind::Copy => {
                let value = format!("CASE WHEN v = {NEUTRAL} THEN v ELSE v * {factor} END");
                ("", exactly_once.to_owned(), format!("SELECT id, {value} FROM {view} WHERE v >= {minimum}"))
            }
            Kind::Windows => {
                let query = format!(
                    "SELECT MIN(`time`) / {WINDOW} * 100 + k, SUM(v) * {factor}
                     FROM TABLE(TUMBLE(TABLE {view}, DESCRIPTOR(ts), INTERVAL '{WINDOW}' SECOND))
                     WHERE v >= {minimum} GROUP BY k, window_start, window_end"
                );
                ("", exactly_once.to_owned(), query)
            }
        };
        format!(
            "CREATE TABLE {sink} (k BIGINT, v BIGINT{key}) WITH ('connector' = 'stream-store', 'stream' = 'test/{sink}', {options});
             INSERT INTO {sink} {query};\n"
        )
    }
}
