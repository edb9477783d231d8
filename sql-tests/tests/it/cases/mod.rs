//! Compares query results with those of other engines, for every way in which the input can arrive.

mod random;

use std::path::{Path, PathBuf};

use weir_sql_tests::cases::{Failure, Input, Way, check, scripts};
use weir_testkit::size::sized;

/// How many failures are shown.
const SHOWN: usize = 400;

/// The files of a folder of cases, or those whose name has `WEIR_CASES` in it.
fn files(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases").join(folder);
    let wanted = std::env::var("WEIR_CASES").unwrap_or_default();
    let files = std::fs::read_dir(&folder).expect("a folder of cases").map(|file| file.expect("a file").path());
    let is_wanted = |file: &PathBuf| file.to_string_lossy().contains(&wanted);
    let mut files: Vec<PathBuf> = files.filter(is_wanted).collect();
    files.sort();
    files
}

fn check_all(folder: &str, ways: &[Way]) {
    check_sample(folder, ways, 1);
}

fn check_sample(folder: &str, ways: &[Way], stride: usize) {
    let mut failures: Vec<(Way, Failure)> = Vec::new();
    for file in files(folder) {
        for way in ways {
            let failed = check(&file, *way, stride).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            failures.extend(failed.into_iter().map(|failure| (*way, failure)));
        }
    }
    if failures.is_empty() {
        return;
    }
    let mut text = format!("{} cases came out otherwise\n", failures.len());
    for (way, Failure { place, sql, why }) in failures.iter().take(SHOWN) {
        text.push_str(&format!("{place} ({:?} in {}): {sql}\n    {why}\n", way.input, way.parallelism));
    }
    panic!("{text}");
}

#[test]
fn expression_results_match_flink() {
    check_all("expressions", &[Way::default()]);
}

#[test]
fn scripts_leave_the_rows_that_flink_leaves() {
    let checked = |file: PathBuf| scripts::check(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let failures: Vec<Failure> = files("scripts").into_iter().flat_map(checked).collect();
    let shown = failures.iter().take(SHOWN).map(|Failure { place, sql, why }| format!("{place}\n{sql}    {why}\n"));
    assert!(failures.is_empty(), "{} scripts came out otherwise\n{}", failures.len(), shown.collect::<String>());
}

#[test]
fn queries_are_correct_for_append_only_input() {
    check_all("queries", &[Way::default()]);
    check_sample("queries", &[Way { parallelism: 3, is_killed: true, ..Way::default() }], sized(7, 1));
}

#[test]
fn queries_are_correct_for_changelog_input() {
    check_all("queries", &[Way { input: Input::Changes, parallelism: 3, is_killed: false, spills: false, seed: 1 }]);
}

#[test]
fn queries_are_correct_for_upsert_input() {
    check_sample(
        "queries",
        &[Way { input: Input::Versions, parallelism: 3, is_killed: true, spills: false, seed: 2 }],
        sized(6, 1),
    );
}

#[test]
fn queries_are_correct_when_all_state_is_spilled() {
    let spilling = Way { parallelism: 2, is_killed: true, spills: true, ..Way::default() };
    check_sample("queries", &[spilling, Way { input: Input::Changes, seed: 3, ..spilling }], sized(10, 1));
}
