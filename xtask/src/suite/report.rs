//! Prints the results of tests in the format of Rust's test harness, and records them in a file.
//!
//! Each line of the file has a test, its outcome, its seconds and its CPU seconds, separated by tabs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

pub(super) struct TestResult {
    pub(super) outcome: Outcome,
    /// The lines that `weir_testkit::skips` has written.
    pub(super) notes: String,
    pub(super) elapsed: Duration,
}

pub(super) enum Outcome {
    Passed,
    /// The test has omitted some or all of its checks, because it lacks a server or a tool.
    Skipped,
    /// The test has failed with this output.
    Failed(String),
}

impl Outcome {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Skipped => "ignored",
            Self::Failed(_) => "FAILED",
        }
    }
}

pub(super) struct Report {
    file: File,
    passed_before: BTreeSet<String>,
    passed: usize,
    skipped: usize,
    /// The name and the panics of each failed test. The logs of its cluster bury them, so they are repeated at the end.
    failures: Vec<String>,
    tests_by_note: BTreeMap<String, usize>,
    /// The value of [`cpu_time_of_children`] at the previous result.
    cpu_time: Duration,
}

impl Report {
    /// Opens a file of results, to which the new ones are appended.
    pub(super) fn open(path: &Path) -> Result<Self> {
        Ok(Self {
            file: File::options().create(true).append(true).open(path)?,
            passed_before: passed_tests(&fs::read_to_string(path)?),
            passed: 0,
            skipped: 0,
            failures: Vec::new(),
            tests_by_note: BTreeMap::new(),
            cpu_time: cpu_time_of_children(),
        })
    }

    pub(super) fn has_passed_before(&self, id: &str) -> bool {
        self.passed_before.contains(id)
    }

    /// Adds the result of the child process that has ended last.
    pub(super) fn add(&mut self, id: &str, result: TestResult) -> Result<()> {
        let before = std::mem::replace(&mut self.cpu_time, cpu_time_of_children());
        let cpu_seconds = self.cpu_time.saturating_sub(before).as_secs_f64();
        let label = result.outcome.label();
        writeln!(self.file, "{id}\t{label}\t{:.2}\t{cpu_seconds:.2}", result.elapsed.as_secs_f64())?;
        println!("test {id} ... {label}");
        for note in result.notes.lines().collect::<BTreeSet<_>>() {
            *self.tests_by_note.entry(note.to_owned()).or_default() += 1;
        }
        match result.outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Skipped => self.skipped += 1,
            Outcome::Failed(output) => {
                output.lines().for_each(|line| println!("    {line}"));
                self.failures.push(format!("failed: {id}\n{}", panics(&output)));
            }
        }
        Ok(())
    }

    /// Prints the summary, and fails if a test has failed.
    pub(super) fn conclude(self, filtered_out: usize, elapsed: Duration) -> Result<()> {
        let Self { passed, skipped, failures, tests_by_note, .. } = self;
        print!("\n{}", failures.concat());
        tests_by_note.iter().for_each(|(note, tests)| println!("{tests:4} {note}"));
        println!(
            "\ntest result: {}. {passed} passed; {} failed; {skipped} ignored; 0 measured; {filtered_out} filtered out; \
             finished in {:.2}s",
            if failures.is_empty() { "ok" } else { "FAILED" },
            failures.len(),
            elapsed.as_secs_f64()
        );
        ensure!(failures.is_empty(), "some tests failed; add --resume to run only those that have not passed");
        ensure!(passed > 0 || skipped == 0, "every selected test was skipped");
        Ok(())
    }
}

fn passed_tests(results: &str) -> BTreeSet<String> {
    results.lines().filter_map(|line| line.split_once("\tok\t")).map(|(id, _)| id.to_owned()).collect()
}

/// Returns the first lines of each panic in a test's output.
fn panics(output: &str) -> String {
    const LINES_PER_PANIC: usize = 4;
    let mut summary = String::new();
    let mut lines_wanted = 0;
    for line in output.lines() {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            lines_wanted = LINES_PER_PANIC;
        }
        if lines_wanted > 0 {
            lines_wanted -= 1;
            summary += &format!("    {line:.400}\n");
        }
    }
    summary
}

/// Returns the CPU time of all child processes that have been waited for, including their descendants.
fn cpu_time_of_children() -> Duration {
    let status = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The 16th and the 17th field count hundredths of a second. The second field is in parentheses and may have spaces.
    let fields = status.rsplit(')').next().unwrap_or_default().split_whitespace();
    Duration::from_millis(10 * fields.skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_the_start_of_a_panic() {
        let output = "running 1 test\nthread 'a' panicked at a.rs:1:1:\nfailed\nleft: 1\nright: 2\na log";
        assert_eq!(panics(output), "    thread 'a' panicked at a.rs:1:1:\n    failed\n    left: 1\n    right: 2\n");
    }

    #[test]
    fn a_resumed_run_repeats_failed_and_skipped_tests() {
        let results = "a\tok\t1\t1\nb\tFAILED\t1\t1\nc\tignored\t0\t0\nd\tFAILED\t1\t1\nd\tok\t1\t1\n";
        assert_eq!(Vec::from_iter(passed_tests(results)), ["a", "d"]);
    }
}
