//! `cargo xtask test`, which runs the test suite and reports how many tests passed, failed and were skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::run::{BIN_DIR_VARIABLE, Profile, build_binaries, cargo, fetch_servers, target_directory};

/// The test programs whose tests share a server or an image. Nextest would repeat that setup for each test, because it
/// starts a process for each.
const SHARING_PROGRAMS: [&str; 2] = ["hosts", "kafka"];
/// The modules of other programs whose tests share a server.
const SHARING_MODULES: [&str; 2] = ["kafka::tests::", "avro::registry_tests::"];
/// A part of the name of every documentation test. Nextest does not run these tests.
const DOCUMENTATION_TESTS: &str = "(line";

/// The list of the tests that the whole suite omits.
const LONG_TESTS: &str = include_str!("../../.config/long-tests.txt");

fn long_tests() -> impl Iterator<Item = &'static str> {
    LONG_TESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// `cargo xtask long`.
pub(crate) fn run_long(arguments: &[String]) -> Result<()> {
    run(&arguments.iter().cloned().chain(long_tests().map(str::to_owned)).collect::<Vec<_>>())
}

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let started = Instant::now();
    let (profile, filters) = Profile::take(arguments);
    let binaries = build_binaries(profile)?;
    fetch_servers(&[]);
    let skips_file = target_directory()?.join("skipped-tests.tsv");
    fs::write(&skips_file, "")?;
    let mut totals = Totals::default();
    let mut panics = PanicSummary::default();
    let mut is_success = true;
    for mut command in commands(profile, filters) {
        command.env(BIN_DIR_VARIABLE, &binaries).env("WEIR_TEST_SKIPS", &skips_file);
        is_success &= for_each_line(command, |line| {
            println!("{line}");
            totals.add(line);
            panics.add(line.trim_start());
        })?;
    }
    if !is_success {
        println!("\n{}", panics.lines.join("\n"));
    }
    let (skipped, reasons) = summarize_skips(&fs::read_to_string(&skips_file)?);
    if !reasons.is_empty() {
        println!("\n{}\n{} names the tests.", reasons.join("\n"), skips_file.display());
    }
    println!(
        "\ntest result: {}. {} passed; {} failed; {skipped} ignored; 0 measured; {} filtered out; \
         finished in {:.2}s (all crates)",
        if is_success { "ok" } else { "FAILED" },
        // The harness has counted the skipped tests as passed.
        totals.passed.saturating_sub(skipped),
        totals.failed,
        // Without filters, the other tests that one command omits run in another.
        if filters.is_empty() { long_tests().count() } else { totals.filtered },
        started.elapsed().as_secs_f64()
    );
    if is_success { Ok(()) } else { bail!("some tests failed") }
}

/// Returns commands that together run each selected test once. The whole suite uses nextest if it is installed.
fn commands(profile: Profile, filters: &[String]) -> Vec<Command> {
    let command = |subcommand: &[&str]| {
        let mut command = cargo();
        command.args(subcommand).args(["--workspace", "--locked", "--no-fail-fast"]).args(profile.flags());
        command
    };
    let has_nextest = cargo().args(["nextest", "--version"]).output().is_ok_and(|output| output.status.success());
    let mut by_name = command(&["test"]);
    if !filters.is_empty() {
        by_name.arg("--").args(filters);
        return vec![by_name];
    }
    let skips = || long_tests().flat_map(|name| ["--skip", name]);
    if !has_nextest {
        by_name.arg("--").args(skips());
        return vec![by_name];
    }
    by_name.args(["--quiet", "--", DOCUMENTATION_TESTS]).args(SHARING_MODULES);
    let mut by_program = command(&["test"]);
    by_program.args(SHARING_PROGRAMS.map(|name| format!("--test={name}")));
    let programs = SHARING_PROGRAMS.map(|name| format!("binary({name})")).join(" | ");
    let modules = SHARING_MODULES.map(|name| format!("test({name})")).join(" | ");
    let mut others = command(&["nextest", "run"]);
    others.args(["--color=never", "-E", &format!("not ({programs} | {modules})"), "--"]).args(skips());
    vec![others, by_name, by_program]
}

/// Runs a command, passes each line of its standard output and error to `consume`, and returns whether it succeeded.
fn for_each_line(mut command: Command, mut consume: impl FnMut(&str)) -> Result<bool> {
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().with_context(|| format!("could not start {command:?}"))?;
    // The command keeps the pipe open.
    drop(command);
    for line in BufReader::new(reader).split(b'\n') {
        consume(&String::from_utf8_lossy(&line?));
    }
    Ok(child.wait()?.success())
}

/// Returns the number of skipped tests, and a line for each reason. `weir_testkit::skips` writes the reports.
fn summarize_skips(reports: &str) -> (usize, Vec<String>) {
    let mut tests_by_reason: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    let mut skipped = BTreeSet::new();
    for line in reports.lines() {
        let [kind, test, reason] = line.splitn(3, '\t').collect::<Vec<_>>()[..] else { continue };
        tests_by_reason.entry((kind, reason)).or_default().insert(test);
        if kind == "skipped" {
            skipped.insert(test);
        }
    }
    let lines = tests_by_reason.iter().map(|((kind, reason), tests)| format!("{:4} {kind}: {reason}", tests.len()));
    (skipped.len(), lines.collect())
}

/// The totals of the summary lines of all test programs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    passed: usize,
    failed: usize,
    filtered: usize,
}

impl Totals {
    fn add(&mut self, line: &str) {
        // Nextest indents the output of a failed test, so the summary within that output does not match.
        if !line.starts_with("test result: ") && !line.trim_start().starts_with("Summary [") {
            return;
        }
        for pair in line.split([' ', ';', ',']).collect::<Vec<_>>().windows(2) {
            match (pair[0].parse::<usize>(), pair[1]) {
                (Ok(count), "passed") => self.passed += count,
                (Ok(count), "failed" | "timed") => self.failed += count,
                (Ok(count), "filtered") => self.filtered += count,
                _ => {}
            }
        }
    }
}

/// The first lines of each panic. They are repeated at the end, because the logs of a failed test's cluster bury them.
#[derive(Default)]
struct PanicSummary {
    lines: Vec<String>,
    lines_wanted: usize,
}

impl PanicSummary {
    const LINES_PER_PANIC: usize = 4;
    const CHARACTERS_PER_LINE: usize = 400;

    fn add(&mut self, line: &str) {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.lines_wanted = Self::LINES_PER_PANIC;
        }
        if self.lines_wanted > 0 {
            self.lines_wanted -= 1;
            self.lines.push(line.chars().take(Self::CHARACTERS_PER_LINE).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_the_start_of_a_panic() {
        let output = ["running 1 test", "thread 'a' panicked at a.rs:1:1:", "failed", "left: 1", "right: 2", "a log"];
        let mut panics = PanicSummary::default();
        output.iter().for_each(|line| panics.add(line));
        assert_eq!(panics.lines, output[1..5]);
    }

    #[test]
    fn results_of_several_test_binaries_add_up() {
        let mut total = Totals::default();
        for line in [
            "running 3 tests",
            "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 2 filtered out; finished in 0.01s",
            "test result: FAILED. 4 passed; 5 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1.50s",
            "     Summary [  70.123s] 13 tests run: 10 passed (1 slow), 2 failed, 1 timed out, 6 skipped",
        ] {
            total.add(line);
        }
        assert_eq!(total, Totals { passed: 17, failed: 8, filtered: 2 });
    }

    #[test]
    fn a_test_that_lacks_several_servers_is_skipped_once() {
        let reports =
            "skipped\ta\tNo Kafka.\nskipped\ta\tNo MySQL.\nskipped\tb\tNo Kafka.\nknown fault\tc\tLost rows.\n";
        let (skipped, reasons) = summarize_skips(reports);
        assert_eq!(skipped, 2);
        assert_eq!(reasons, ["   1 known fault: Lost rows.", "   2 skipped: No Kafka.", "   1 skipped: No MySQL."]);
    }
}
