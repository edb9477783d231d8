//! Compares the results of random queries in Weir and DuckDB. `WEIR_RANDOM_QUERIES` sets the number of queries of each
//! kind, and `WEIR_RANDOM_SEED` sets the first seed.

use weir_sql_tests::cases::{Asked, Exactness, Input, Run, Way, random, related, same};
use weir_testkit::duckdb::DuckDb;
use weir_testkit::size::sized;

/// The number of queries that run on each generated data set.
const QUERIES: u64 = 24;

fn compare(query: fn(u64) -> (String, usize), count: u64, runtime_mode: &str) {
    let Some(duckdb) = DuckDb::find() else { return };
    let asked = |name: &str, otherwise: u64| {
        std::env::var(name).ok().map_or(otherwise, |value| value.parse().expect("a number"))
    };
    let first = asked("WEIR_RANDOM_SEED", 0);
    let count = asked("WEIR_RANDOM_QUERIES", count);
    let mut failures = Vec::new();
    for seed in (first..first + count).step_by(QUERIES as usize) {
        let directory = tempfile::tempdir().expect("a directory");
        let round = seed / QUERIES;
        let input = [Input::Inserts, Input::Changes, Input::Versions][(round % 3) as usize];
        let way =
            Way { input, parallelism: 1 + (round % 2) as u32 * 2, is_killed: false, spills: round % 5 == 1, seed };
        let mut statements = vec![format!("SET 'execution.runtime-mode' = '{runtime_mode}'")];
        let mut declarations = String::new();
        for (number, (name, columns)) in random::TABLES.iter().enumerate() {
            let path = directory.path().join(format!("{name}.jsonl"));
            std::fs::write(&path, random::rows(number, seed)).expect("rows");
            declarations.push_str(&DuckDb::table(name, columns, &path));
            // Vary the primary keys, because they affect the join order.
            let has_key = input != Input::Versions && (round / 3 + 3) >> number & 1 == 1;
            let key = if has_key { ", PRIMARY KEY (id) NOT ENFORCED" } else { "" };
            statements.push(format!("CREATE TABLE {name} ({columns}{key})"));
        }
        let queries: Vec<(String, usize)> = (seed..seed + QUERIES).map(query).collect();
        let run = Run::new(&statements, directory.path(), way).expect("tables");
        let asked: Vec<Asked> = queries.iter().map(|(sql, columns)| Asked { sql, columns: *columns }).collect();
        let expected = duckdb.answers(&declarations, &queries).expect("DuckDB");
        for (number, (found, expected)) in run.ask(&asked).into_iter().zip(expected).enumerate() {
            let why = match (found, expected) {
                (_, Err(error)) => Some(format!("DuckDB refuses it: {error}")),
                (Err(error), Ok(_)) => {
                    Some(format!("it fails: {error} ({})", error.detail.clone().unwrap_or_default()))
                }
                (Ok(found), Ok(expected)) => same(&found, &expected, Exactness::Whole).err(),
            };
            failures.extend(
                why.map(|why| format!("seed {}, {way:?}: {}\n    {why}\n", seed + number as u64, queries[number].0)),
            );
        }
    }
    assert!(failures.is_empty(), "{} of {count} came out otherwise\n{}", failures.len(), failures.concat());
}

#[test]
fn random_queries_are_consistent_with_duckdb() {
    compare(random::query, sized(72, 240), "streaming");
}

#[test]
fn random_joins_are_consistent_with_duckdb() {
    compare(related::joins, sized(72, 144), "streaming");
}

#[test]
fn random_subqueries_are_consistent_with_duckdb() {
    compare(related::subqueries, sized(72, 144), "streaming");
}

#[test]
fn random_batch_jobs_are_consistent_with_duckdb() {
    for query in [random::query, related::joins, related::subqueries] {
        compare(query, sized(1, 3) * QUERIES, "batch");
    }
}
