//! Runs TPC-H and the CH-benCHmark over changing tables.
//!
//! The results must equal DuckDB's results on the final tables. For each input change, a query may pass only a few rows
//! between operators.

use std::path::Path;

use weir_integration_tests::jobs::checkpoint_after;
use weir_sql::{PlanContext, plan};
use weir_sql_tests::cases::rows_left;
use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::tpc::{Query, Suite, is_as_expected};
use weir_testkit::duckdb::DuckDb;
use weir_testkit::size::sized;

use crate::queries::processes::{cluster, finished};

/// A scale at which every query has a non-empty result.
const SCALE: u32 = 4;

/// For each query, the maximum number of rows that subtasks may emit per ten input changes. The actual numbers are
/// about three quarters of these.
const TPCH_ROWS_MAX: [u64; 22] = [13, 24, 8, 7, 12, 1, 7, 12, 14, 4, 27, 3, 16, 1, 1, 14, 30, 35, 1, 7, 28, 13];
const CH_ROWS_MAX: [u64; 22] = [9, 32, 13, 14, 20, 10, 17, 20, 17, 20, 31, 17, 17, 16, 24, 17, 39, 25, 17, 18, 26, 20];

/// Returns the suites of the tests with faults, which in the small size have only their first queries.
fn suites_for_faults() -> impl Iterator<Item = Suite> {
    Suite::all(SCALE).into_iter().map(|mut suite| {
        suite.queries.truncate(sized(4, usize::MAX));
        suite
    })
}

/// Returns statements that write the query's changelog to a directory named after its number.
fn written(number: usize, query: &Query, directory: &Path) -> String {
    let options =
        format!("'connector' = 'filesystem', 'path' = '{}/{number}', 'format' = 'debezium-json'", directory.display());
    format!("{}\nCREATE TABLE answer_{number} WITH ({options}) AS {};\n", query.views, query.text)
}

fn all_written(suite: &Suite, directory: &Path) -> String {
    (1..).zip(&suite.queries).map(|(number, query)| written(number, query, directory)).collect()
}

/// Compares the output of all queries with DuckDB's results.
fn compare(duckdb: &DuckDb, suite: &Suite, tables: &Path, answers: &Path) {
    let columns = |(number, query)| {
        let script = suite.in_files(true, tables) + &written(number, query, answers);
        let graph = plan(&script, &PlanContext::default()).expect("a plan").graph.expect("a job");
        graph.operators.last().expect("a sink").schema.fields().len()
    };
    let columns: Vec<usize> = (1..).zip(&suite.queries).map(columns).collect();
    let mut expected = suite.expected(duckdb, tables, &columns).expect("answers");
    // A streaming aggregate emits no row for empty input.
    expected.iter_mut().for_each(|rows| rows.retain(|row| row != "null"));
    let empty: Vec<usize> =
        (1..).zip(&expected).filter(|(_, rows)| rows.is_empty()).map(|(number, _)| number).collect();
    assert!(empty.is_empty(), "{}: queries {empty:?} have no rows, which says little", suite.name);
    let wrong = |(number, expected): (usize, &Vec<String>)| {
        let found = rows_left(&answers.join(number.to_string())).expect("changes that add up");
        is_as_expected(&found, expected).err().map(|why| format!("{} {number}: {why}", suite.name))
    };
    assert_eq!((1..).zip(&expected).filter_map(wrong).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn each_query_is_right_and_hands_on_a_few_rows_for_each_change() {
    let Some(duckdb) = DuckDb::find() else { return };
    for (suite, limits) in Suite::all(SCALE).iter().zip([TPCH_ROWS_MAX, CH_ROWS_MAX]) {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        suite.write(directory).expect("tables");
        let mut costly = Vec::new();
        for ((number, query), limit) in (1..).zip(&suite.queries).zip(limits) {
            // Aggregates emit once per batch, so batch boundaries must depend on size and not on decoding speed.
            let by_size = "SET 'execution.buffer-timeout' = '1 h';".to_owned();
            let script = by_size + &suite.in_files(true, directory) + &written(number, query, directory);
            let work = run(&script, &[Leg::to_the_end(1)])
                .unwrap_or_else(|error| panic!("{} {number}: {error}", suite.name))
                .work;
            costly.extend(
                (work.handed_on * 10 > work.read * limit).then(|| format!("{} {number}: {work:?}", suite.name)),
            );
        }
        assert_eq!(costly, [""; 0]);
        compare(&duckdb, suite, directory, directory);
    }
}

#[test]
fn no_query_looks_at_all_pairs_whether_or_not_tables_have_keys() {
    for (suite, has_keys) in Suite::all(1).iter().flat_map(|suite| [(suite, true), (suite, false)]) {
        let script = suite.in_files(has_keys, Path::new("/in")) + &all_written(suite, Path::new("/out"));
        let warnings = plan(&script, &PlanContext::default()).expect("a plan").warnings;
        assert_eq!(
            warnings.iter().filter(|said| said.contains("cross join")).collect::<Vec<_>>(),
            [""; 0],
            "{}",
            suite.name
        );
    }
}

#[test]
fn all_queries_are_right_without_keys_in_three_subtasks_that_are_killed() {
    let Some(duckdb) = DuckDb::find() else { return };
    for suite in suites_for_faults() {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        suite.write(directory).expect("tables");
        let script = suite.in_files(false, directory) + &all_written(&suite, directory);
        let legs = [Leg::killed_at(3, 6_000).with_checkpoints(&[3_000]), Leg::to_the_end(3)];
        let work = run(&script, &legs).unwrap_or_else(|error| panic!("{}: {error}", suite.name)).work;
        let rows: u64 = suite.tables.iter().map(|table| table.rows()).sum();
        assert!((rows / 10..rows).contains(&work.read), "{} was not restored in the middle: {work:?}", suite.name);
        compare(&duckdb, &suite, directory, directory);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_queries_are_right_over_streams_with_a_savepoint_in_the_middle() {
    let Some(duckdb) = DuckDb::find() else { return };
    for suite in suites_for_faults() {
        let cluster = cluster(2);
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        suite.write(directory).expect("tables");
        let append = |half: usize| {
            for table in &suite.tables {
                let changes =
                    std::fs::read_to_string(directory.join(format!("{}.changes.json", table.name))).expect("changes");
                let lines: Vec<&str> = changes.split_inclusive('\n').collect();
                let (first, second) = lines.split_at(lines.len() / 2);
                let file = cluster.write("half.jsonl", &[first, second][half].concat());
                let stream = format!("test/{}", table.name);
                let create: &[&str] = if half == 0 { &["--create", "1"] } else { &[] };
                let appended = cluster.weir(&[&["stream", "append", &stream, &file], create].concat());
                assert_eq!(appended.code, 0, "{}", appended.stderr);
            }
        };
        let submit = |more: &str, arguments: &[&str]| {
            let tables = suite
                .declarations(true, |name| format!("'connector' = 'stream-store', 'stream' = 'test/{name}'{more}"));
            let file = cluster.write("job.sql", &(tables + &all_written(&suite, directory)));
            let interval = "-Dexecution.checkpointing.interval=2s";
            cluster.weir_json(&[&["run", "-d", interval], arguments, &[&file]].concat())["id"]
                .as_str()
                .expect("an id")
                .to_owned()
        };
        append(0);
        let job = submit("", &["-p", "1"]);
        checkpoint_after(&cluster, &job, 0).await;
        let savepoint = cluster.weir_json(&["stop", &job])["id"].as_str().expect("a savepoint").to_owned();
        append(1);
        let job = submit(", 'scan.bounded.mode' = 'latest'", &["-p", "3", "-s", &savepoint]);
        finished(&cluster, &job).await;
        compare(&duckdb, &suite, directory, directory);
    }
}
