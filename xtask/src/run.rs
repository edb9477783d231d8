//! Commands that need more than one cargo invocation, such as the quickstart and the tests that start the workspace's
//! own binaries.
//!
//! The binaries are always built first, with the same profile, so that none is stale.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};

/// The environment variable that gives tests the directory of the binaries.
const BIN_DIR_VARIABLE: &str = "WEIR_BIN_DIR";

/// The default duration of a soak test.
const SOAK_MINUTES: &str = "30";

/// The build profile for both the binaries and the tests that run them.
#[derive(Clone, Copy)]
enum Profile {
    Dev,
    Release,
}

impl Profile {
    /// The profile that a leading `--release` chooses, and the arguments after it.
    fn take(arguments: &[String]) -> (Self, &[String]) {
        match arguments.split_first() {
            Some((first, rest)) if first == "--release" => (Profile::Release, rest),
            _ => (Profile::Dev, arguments),
        }
    }

    fn flags(self) -> &'static [&'static str] {
        match self {
            Profile::Dev => &[],
            Profile::Release => &["--release"],
        }
    }

    fn directory(self) -> &'static str {
        match self {
            Profile::Dev => "debug",
            Profile::Release => "release",
        }
    }
}

/// Runs all tests, with cargo-nextest if it is installed.
pub(crate) fn test(arguments: &[String]) -> Result<()> {
    let started = Instant::now();
    let (profile, filters) = Profile::take(arguments);
    let binaries = build_binaries(profile)?;
    let nextest = cargo().args(["nextest", "--version"]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    if nextest.is_ok_and(|status| status.success()) {
        let mut command = cargo();
        command.args(["nextest", "run", "--workspace", "--locked", "--no-fail-fast"]).args(profile.flags());
        return succeed(command.args(filters).env(BIN_DIR_VARIABLE, &binaries));
    }
    let mut command = cargo();
    command.args(["test", "--workspace", "--locked", "--no-fail-fast"]).args(profile.flags());
    command.arg("--").args(filters).env(BIN_DIR_VARIABLE, &binaries).stdout(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("could not start {command:?}"))?;
    let mut total = Totals::default();
    let mut panics = PanicSummary::default();
    for line in BufReader::new(child.stdout.take().context("no output to read")?).lines() {
        let line = line?;
        println!("{line}");
        total.add(&line);
        panics.add(&line);
    }
    let passed = child.wait()?.success();
    if !passed {
        println!("\n{}", panics.lines.join("\n"));
    }
    let Totals { passed: count, failed, ignored, filtered } = total;
    println!(
        "\ntest result: {}. {count} passed; {failed} failed; {ignored} ignored; 0 measured; {filtered} filtered out; \
         finished in {:.2}s (all crates)",
        if passed { "ok" } else { "FAILED" },
        started.elapsed().as_secs_f64()
    );
    if passed { Ok(()) } else { bail!("some tests failed") }
}

/// Runs `weir quickstart` on freshly built binaries.
pub(crate) fn quickstart(arguments: &[String]) -> Result<()> {
    let (profile, rest) = Profile::take(arguments);
    let weir = build_binaries(profile)?.join("weir");
    succeed(Command::new(weir).arg("quickstart").args(rest))
}

/// Runs the micro-benchmarks.
pub(crate) fn bench(arguments: &[String]) -> Result<()> {
    succeed(cargo().args(["bench", "--locked", "--package", "weir-benches"]).args(arguments))
}

/// Parses the optional iteration count.
fn count(arguments: &[String]) -> Result<&str> {
    match arguments {
        [] => Ok("10000"),
        [count] if count.parse::<u64>().is_ok() => Ok(count),
        _ => bail!("the only argument is how many to run"),
    }
}

/// Compares many random queries with DuckDB. The first seed is `WEIR_RANDOM_SEED`, or else is derived from the current
/// time.
pub(crate) fn random(arguments: &[String]) -> Result<()> {
    let queries = count(arguments)?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let seed = std::env::var("WEIR_RANDOM_SEED").unwrap_or_else(|_| (now * 1_000_000).to_string());
    println!("from seed {seed}");
    let arguments = ["test", "--workspace", "--locked", "--test", "cases", "random"];
    succeed(cargo().args(arguments).env("WEIR_RANDOM_QUERIES", queries).env("WEIR_RANDOM_SEED", seed))
}

/// Updates many random jobs. The first seed is `WEIR_UPDATE_SEED`, or else is derived from the current time.
pub(crate) fn updates(arguments: &[String]) -> Result<()> {
    let seeds = if arguments.is_empty() { "200" } else { count(arguments)? };
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let seed = std::env::var("WEIR_UPDATE_SEED").unwrap_or_else(|_| (now * 1_000).to_string());
    let binaries = build_binaries(Profile::Dev)?;
    let mut command = cargo();
    command.args(["test", "--workspace", "--locked", "--test", "suite", "random_updates", "--", "--nocapture"]);
    succeed(command.env(BIN_DIR_VARIABLE, binaries).env("WEIR_UPDATE_SEEDS", seeds).env("WEIR_UPDATE_SEED", seed))
}

/// Runs the long steady-state test, which checks that the memory, disk and checkpoint sizes of every stateful operator
/// stay bounded.
pub(crate) fn steady(arguments: &[String]) -> Result<()> {
    let checkpoints = count(arguments)?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let seed = std::env::var("WEIR_STEADY_SEED").unwrap_or_else(|_| now.to_string());
    println!("with seed {seed}");
    let arguments = ["test", "--workspace", "--locked", "--test", "state", "steady_state"];
    succeed(cargo().args(arguments).env("WEIR_STEADY_CHECKPOINTS", checkpoints).env("WEIR_STEADY_SEED", seed))
}

/// Runs the sql-tests cases on Flink, and writes its results into the case files.
pub(crate) fn flink(arguments: &[String]) -> Result<()> {
    let Some((directory, wanted)) = arguments.split_first() else {
        bail!("the first argument is a directory for Flink")
    };
    // Build separately, because `cargo run` has no `--workspace` flag and would rebuild dependencies.
    succeed(cargo().args(["build", "--workspace", "--locked", "--example", "flink"]))?;
    let program = target_directory()?.join("debug/examples/flink");
    succeed(Command::new(program).arg(std::path::absolute(directory)?).args(wanted))
}

/// Runs many seeds of the simulations, optimised.
pub(crate) fn simulate(arguments: &[String]) -> Result<()> {
    let seeds = count(arguments)?;
    let arguments = ["test", "--locked", "--release", "--package", "weir-simulation", "--lib", "no_seed"];
    succeed(cargo().args(arguments).env("WEIR_SIMULATION_SEEDS", seeds))
}

/// Runs the chaos test on a cluster of containers. The options are `--minutes`, `--seed`, `--faults A,B` and
/// `--report FILE`. With `--binaries DIRECTORY`, it tests those binaries instead of building them.
pub(crate) fn soak(arguments: &[String]) -> Result<()> {
    let (mut profile, rest) = match arguments.split_first() {
        Some((first, rest)) if first == "--debug" => (Profile::Dev, rest),
        _ => (Profile::Release, arguments),
    };
    let mut given = None;
    let mut variables = vec![("WEIR_SOAK_MINUTES", SOAK_MINUTES.into())];
    for pair in rest.chunks(2) {
        let [flag, value] = pair else { bail!("{} needs a value", pair[0]) };
        // The test runs in the directory of its package.
        let path = std::path::absolute(value)?;
        variables.push(match flag.as_str() {
            "--binaries" => {
                given = Some(path);
                continue;
            }
            "--minutes" => ("WEIR_SOAK_MINUTES", value.into()),
            "--seed" => ("WEIR_CHAOS_SEED", value.into()),
            "--faults" => ("WEIR_SOAK_FAULTS", value.into()),
            "--report" => ("WEIR_SOAK_REPORT", path.into_os_string()),
            other => {
                bail!("unknown flag {other}; there are --minutes, --seed, --faults, --report and --binaries")
            }
        });
    }
    let binaries = match given {
        Some(given) => {
            // How the test itself was built does not matter.
            profile = Profile::Dev;
            given
        }
        None => build_binaries(profile)?,
    };
    let mut command = cargo();
    command.args(["test", "--workspace", "--locked", "--test", "hosts"]).args(profile.flags());
    command.args(["--", "--nocapture", "chaos_of_hosts"]).envs(variables).env(BIN_DIR_VARIABLE, &binaries);
    succeed(&mut command)
}

/// Builds all binaries and returns their directory. Building the whole workspace keeps features the same for every
/// command, so compiled dependencies are reused.
fn build_binaries(profile: Profile) -> Result<PathBuf> {
    let mut command = cargo();
    command
        .args(["build", "--workspace", "--bins", "--locked", "--exclude", "xtask", "--exclude", "weir-benches"])
        .args(profile.flags());
    succeed(&mut command)?;
    Ok(target_directory()?.join(profile.directory()))
}

pub(crate) fn target_directory() -> Result<PathBuf> {
    let metadata = metadata()?;
    let directory = metadata["target_directory"].as_str().context("cargo metadata names no target directory")?;
    Ok(directory.into())
}

/// Returns the `cargo metadata` of the workspace's own packages.
pub(crate) fn metadata() -> Result<serde_json::Value> {
    ask_for_metadata(&["--no-deps", "--offline"])
}

/// Returns the `cargo metadata` of all packages, with dependencies resolved for this platform.
pub(crate) fn resolved() -> Result<serde_json::Value> {
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    ask_for_metadata(&["--filter-platform", &platform])
}

fn ask_for_metadata(arguments: &[&str]) -> Result<serde_json::Value> {
    let mut command = cargo();
    command.args(["metadata", "--format-version", "1", "--locked"]).args(arguments);
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("could not start {command:?}"))?;
    if !output.status.success() {
        bail!("cargo metadata failed");
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns a command that runs, in the workspace root, the same cargo that started this program.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    // Remove the variables that `cargo run` set for xtask. Build scripts that watch them would rerun on every switch
    // between xtask and plain cargo.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// The workspace's root.
pub(crate) fn root() -> PathBuf {
    let manifest =
        std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    manifest.parent().map_or_else(|| PathBuf::from("."), PathBuf::from)
}

pub(crate) fn succeed(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("could not start {command:?}"))?;
    match status.success() {
        true => Ok(()),
        false => bail!("{} failed: {status}", command.get_program().display()),
    }
}

/// The totals of the summary lines of all test binaries.
#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    passed: u64,
    failed: u64,
    ignored: u64,
    filtered: u64,
}

impl Totals {
    fn add(&mut self, line: &str) {
        let Some(counts) = line.strip_prefix("test result: ").and_then(|line| line.split_once(". ")) else { return };
        for count in counts.1.split("; ") {
            let Some((number, what)) = count.split_once(' ') else { continue };
            let number = number.parse::<u64>().unwrap_or(0);
            match what {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.ignored += number,
                "filtered out" => self.filtered += number,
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
        ] {
            total.add(line);
        }
        assert_eq!(total, Totals { passed: 7, failed: 5, ignored: 1, filtered: 2 });
    }
}
