//! Compares every Nexmark query with an independent computation.
//!
//! Each query runs straight through, and also with checkpoints, a crash and a stop, each followed by a change of
//! parallelism. It then runs in that way again with almost no memory for state.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::concat_batches;
use arrow::csv::ReaderBuilder;
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::nexmark::{Events, Expected, QUERIES, Query, TABLES, Variables, side_input};
use weir_sql_tests::rows::{TableOutput, counted, difference};

const EVENTS: u64 = 20_000;

/// A query with its parameters and working directory.
struct Fixture {
    query: &'static Query,
    directory: TempDir,
    variables: Variables,
    runtime: Runtime,
    events: OnceCell<Events>,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let query = QUERIES.iter().find(|query| query.name == name).expect("a query of the suite");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name).to_str().expect("UTF-8").to_owned();
        let variables = Variables {
            events: EVENTS,
            rate: query.times.rate,
            base_time_ms: query.times.from_ms,
            parallelism: 2,
            push_down: true,
            output: path("out"),
            side_input: path("side_input.csv"),
        };
        std::fs::write(&variables.side_input, side_input()).expect("a writable directory");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self { query, directory, variables, runtime, events: OnceCell::new() }
    }

    /// Returns the script with this sink connector. `print` receives the full changelog, and `blackhole` only upserts.
    fn script(&self, sink: &str) -> String {
        let script = format!("{TABLES}{}", self.query.sql);
        self.variables.fill(&script).replace("'connector' = 'blackhole'", &format!("'connector' = '{sink}'"))
    }

    /// Runs the script and compares its output with the expected result.
    fn check(&self, sink: &str, legs: &[Leg]) {
        let how = format!("{} into {sink}, {legs:?}", self.query.name);
        let output = run(&self.script(sink), legs).unwrap_or_else(|error| panic!("{how}: {error:#?}"));
        let wrong = match (&self.query.expected, output.table(self.query.name)) {
            (Expected::Files(sql), _) => {
                let found = of_partitions(Path::new(&self.variables.output));
                std::fs::remove_dir_all(&self.variables.output).expect("a directory that can be removed");
                different(&found, &self.rows(sql, &found.schema()))
            }
            (_, Err(error)) => panic!("{how}: {error}"),
            (Expected::Rows(sql), Ok(written)) => {
                different(&self.left(written, sink), &self.rows(sql, &written.schema))
            }
            (Expected::Ties { fixed, rows, chosen, from }, Ok(written)) => {
                self.ties(&self.left(written, sink), (fixed, rows), (chosen, from))
            }
            (Expected::ArrivalWindows, Ok(written)) => self.arrivals(&written.inserts().expect("inserts")),
        };
        if let Some(wrong) = wrong {
            panic!("{how}: {wrong}");
        }
    }

    /// Returns the final rows of a changelog.
    fn left(&self, written: &TableOutput, sink: &str) -> RecordBatch {
        let by_key = sink == "blackhole" && !self.query.key.is_empty();
        let left = if by_key { written.upserted(self.query.key) } else { written.folded() };
        left.unwrap_or_else(|error| panic!("{}: {error}", self.query.name))
    }

    /// The result of one of DataFusion's queries over the same events.
    fn rows(&self, sql: &str, schema: &SchemaRef) -> RecordBatch {
        let events =
            self.events.get_or_init(|| self.runtime.block_on(Events::generate(&self.variables)).expect("events"));
        let rows = self.runtime.block_on(events.query(sql, schema));
        rows.unwrap_or_else(|error| panic!("{}: {error}", self.query.name))
    }

    /// Checks a result with ties: the `fixed` columns must match exactly, and every chosen row must occur in the input.
    fn ties(&self, found: &RecordBatch, fixed: (&[&str], &str), chosen: (&[&str], &str)) -> Option<String> {
        let part = |(columns, sql): (&[&str], &str)| {
            let places: Vec<usize> =
                columns.iter().map(|name| found.schema().index_of(name).expect("a column")).collect();
            let part = found.project(&places).expect("columns");
            let expected = self.rows(sql, &part.schema());
            (counted(&part).expect("texts"), counted(&expected).expect("texts"))
        };
        let (found, expected) = part(fixed);
        difference(&found, &expected).or_else(|| {
            let (found, possible) = part(chosen);
            let invented = found.iter().find(|(row, count)| possible.get(*row).is_none_or(|there| there < count));
            invented.map(|(row, count)| format!("{count} × {row} is not in the input so often"))
        })
    }

    /// Checks that each bidder's counts add up to its bids in the input, and that no ten-second window appears twice.
    fn arrivals(&self, found: &RecordBatch) -> Option<String> {
        let [bidders, bids] = [0, 1].map(|column| found.column(column).as_primitive::<Int64Type>());
        let [opened, closed] = [2, 3].map(|column| found.column(column).as_primitive::<TimestampMillisecondType>());
        let mut windows = BTreeSet::new();
        let mut counts = BTreeMap::<i64, i64>::new();
        for row in 0..found.num_rows() {
            let from = opened.value(row);
            let to = closed.value(row);
            if from % 10_000 != 0 || to != from + 10_000 || !windows.insert((bidders.value(row), from)) {
                return Some(format!("row {row}: {from} to {to} is no window, or is there twice"));
            }
            *counts.entry(bidders.value(row)).or_default() += bids.value(row);
        }
        let columns: SchemaRef = Arc::new(found.schema().project(&[0, 1]).expect("two columns"));
        let totals: Vec<Int64Array> = vec![counts.keys().copied().collect(), counts.values().copied().collect()];
        let totals = totals.into_iter().map(|column| Arc::new(column) as _).collect();
        let expected = self.rows("SELECT bidder, COUNT(*) FROM bid GROUP BY bidder", &columns);
        different(&RecordBatch::try_new(columns, totals).expect("totals"), &expected)
    }
}

/// Reads the output of q10 from all partitions, each of which must be complete.
pub(crate) fn of_partitions(root: &Path) -> RecordBatch {
    let column = |name: &str, data_type| Field::new(name, data_type, true);
    let time = DataType::Timestamp(TimeUnit::Millisecond, None);
    let stored = [
        column("auction", DataType::Int64),
        column("bidder", DataType::Int64),
        column("price", DataType::Int64),
        column("dateTime", time),
        column("extra", DataType::Utf8),
    ];
    let partition = [column("dt", DataType::Utf8), column("hm", DataType::Utf8)];
    let all: SchemaRef = Arc::new(Schema::new([stored.as_slice(), &partition].concat()));
    let mut found = vec![RecordBatch::new_empty(Arc::clone(&all))];
    for day in entries(root) {
        let dt = day.strip_prefix("dt=").unwrap_or_else(|| panic!("{day} is no partition")).to_owned();
        for minute in entries(&root.join(&day)) {
            let hm = minute.strip_prefix("hm=").unwrap_or_else(|| panic!("{minute} is no partition"));
            let hm = hm.replace("%3A", ":");
            let directory = root.join(&day).join(&minute);
            let (marks, parts): (Vec<_>, Vec<_>) = entries(&directory).into_iter().partition(|name| name == "_SUCCESS");
            assert_eq!(marks.len(), 1, "{dt} {hm} is not said to be complete");
            for part in parts {
                assert!(part.starts_with("part-"), "{part} is left");
                let file = std::fs::File::open(directory.join(&part)).expect("a file");
                let reader = ReaderBuilder::new(Arc::new(Schema::new(stored.to_vec()))).build(file).expect("CSV");
                for rows in reader {
                    let rows = rows.expect("CSV");
                    let of_all = |text: &str| Arc::new(StringArray::from(vec![text; rows.num_rows()])) as ArrayRef;
                    let columns = [rows.columns(), &[of_all(&dt), of_all(&hm)]].concat();
                    found.push(RecordBatch::try_new(Arc::clone(&all), columns).expect("rows"));
                }
            }
        }
    }
    concat_batches(&all, &found).expect("rows")
}

/// Names in a directory, in order.
fn entries(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut names: Vec<String> =
        entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("UTF-8")).collect();
    names.sort();
    names
}

fn different(found: &RecordBatch, expected: &RecordBatch) -> Option<String> {
    difference(&counted(found).expect("texts"), &counted(expected).expect("texts"))
}

fn check(name: &str) {
    let fixture = Fixture::new(name);
    fixture.check("print", &[Leg::to_the_end(1)]);
    // The averages of q6 have no key, so they need a sink that receives retractions.
    fixture.check(if name == "q6" { "print" } else { "blackhole" }, &[Leg::to_the_end(2)]);
    let rest = [
        Leg::killed_at(2, 5_000).with_checkpoints(&[1_000, 2_500, 4_000]),
        Leg::stopped_at(3, 7_000).with_checkpoints(&[5_500]),
        Leg::to_the_end(1).with_checkpoints(&[8_000, 9_000]),
    ];
    fixture.check("print", &rest);
    let spilling = rest.into_iter().zip([0, 100_000, 0]).map(|(leg, memory)| leg.with_memory(memory));
    fixture.check("print", &spilling.collect::<Vec<_>>());
    fixture.directory.close().expect("a directory that can be removed");
}

macro_rules! queries {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                super::check(stringify!($name));
            }
        )*

        #[test]
        fn none_is_left_out() {
            let tested = [$(stringify!($name)),*];
            assert_eq!(super::QUERIES.iter().map(|query| query.name).collect::<Vec<_>>(), tested);
        }
    };
}

#[test]
fn every_independent_computation_gives_rows_to_compare_with() {
    for query in &QUERIES {
        let fixture = Fixture::new(query.name);
        let computations = match &query.expected {
            Expected::Rows(sql) | Expected::Files(sql) => vec![*sql],
            Expected::Ties { rows, from, .. } => vec![*rows, *from],
            Expected::ArrivalWindows => Vec::new(),
        };
        for sql in computations {
            let rows = fixture.runtime.block_on(async { Events::generate(&fixture.variables).await?.count(sql).await });
            assert!(rows.unwrap_or_else(|error| panic!("{}: {error}", query.name)) > 1, "{}", query.name);
        }
    }
}

mod equals_an_independent_computation {
    queries!(q0 q1 q2 q3 q4 q5 q6 q7 q8 q9 q10 q11 q12 q13 q14 q15 q16 q17 q18 q19 q20 q21 q22 q23);
}
