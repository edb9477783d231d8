//! Commands that need more than one cargo invocation, such as the quickstart and the tests that start the workspace's
//! own binaries.
//!
//! The binaries are always built first, with the same profile, so that none is stale.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

/// The environment variable that gives tests the directory of the binaries.
pub(crate) const BIN_DIR_VARIABLE: &str = "WEIR_BIN_DIR";

/// The environment variable that tells tests to `skip` or to `fetch` external servers.
pub(crate) const EXTERNAL_VARIABLE: &str = "WEIR_TEST_EXTERNAL";

/// The default duration of a soak test.
const SOAK_MINUTES: &str = "30";

/// The build profile for both the binaries and the tests that run them.
#[derive(Clone, Copy)]
pub(crate) enum Profile {
    Dev,
    Release,
}

impl Profile {
    /// The profile that a leading `--release` chooses, and the arguments after it.
    pub(crate) fn take(arguments: &[String]) -> (Self, &[String]) {
        match arguments.split_first() {
            Some((first, rest)) if first == "--release" => (Profile::Release, rest),
            _ => (Profile::Dev, arguments),
        }
    }

    pub(crate) fn flags(self) -> &'static [&'static str] {
        match self {
            Profile::Dev => &[],
            Profile::Release => &["--release"],
        }
    }

    pub(crate) fn directory(self) -> &'static str {
        match self {
            Profile::Dev => "debug",
            Profile::Release => "release",
        }
    }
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
    let arguments = ["test", "--locked", "--package", "weir-sql-tests", "--test", "it", "cases::random"];
    let variables = [("WEIR_RANDOM_QUERIES", queries), ("WEIR_RANDOM_SEED", &seed), (EXTERNAL_VARIABLE, "fetch")];
    succeed(cargo().args(arguments).envs(variables))
}

/// Runs random scenarios. Each flag becomes a variable of the test, and the first seed defaults to the current time.
pub(crate) fn scenarios(arguments: &[String]) -> Result<()> {
    const FLAGS: [&str; 8] = ["minutes", "count", "seed", "with", "script", "threads", "timeout", "shrink"];
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let mut command = cargo();
    command.args(["test", "--workspace", "--locked", "--test", "scenarios", "--", "--ignored", "--nocapture"]);
    command.env("WEIR_SCENARIO_SEED", (now * 1_000).to_string());
    command.env("WEIR_SCENARIO_PAIRS", target_directory()?.join("scenario-pairs.tsv"));
    let mut binaries = std::env::var_os(BIN_DIR_VARIABLE);
    for pair in arguments.chunks(2) {
        let [flag, value] = pair else { bail!("{} needs a value", pair[0]) };
        match flag.strip_prefix("--") {
            Some("binaries") => binaries = Some(value.into()),
            Some(name) if FLAGS.contains(&name) => {
                _ = command.env(format!("WEIR_SCENARIO_{}", name.to_uppercase()), value)
            }
            _ => bail!("unknown flag {flag}; the flags are --{} and --binaries", FLAGS.join(", --")),
        }
    }
    let binaries = match binaries {
        Some(given) => std::path::absolute(given)?,
        None => build_binaries(Profile::Dev)?,
    };
    succeed(command.env(BIN_DIR_VARIABLE, binaries).env(EXTERNAL_VARIABLE, "fetch"))
}

/// Runs the long steady-state test, which checks that the memory, disk and checkpoint sizes of every stateful operator
/// stay bounded.
pub(crate) fn steady(arguments: &[String]) -> Result<()> {
    let checkpoints = count(arguments)?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let seed = std::env::var("WEIR_STEADY_SEED").unwrap_or_else(|_| now.to_string());
    println!("with seed {seed}");
    let arguments = ["test", "--locked", "--package", "weir-sql-tests", "--test", "it", "steady_state"];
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

/// Builds the four programs and returns their directory.
pub(crate) fn build_binaries(profile: Profile) -> Result<PathBuf> {
    succeed(cargo().args(["build", "--locked", "--package", "weir"]).args(profile.flags()))?;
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
    Ok(serde_json::from_str(&output_of(&mut command)?)?)
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("could not start {command:?}"))?;
    if !output.status.success() {
        bail!("{} failed: {}", command.get_program().display(), output.status);
    }
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn write_executable(path: &Path, script: &str) -> Result<()> {
    fs::write(path, script)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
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
