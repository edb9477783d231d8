//! The arguments of `cargo xtask test`, and the tests that they select.

use std::num::NonZeroUsize;

use anyhow::{Context, Result, bail};

use super::inventory::Test;

/// The prefixes of the slow groups of tests: those that start clusters, and the sweeps over many seeds, queries or modes.
const SLOW_GROUPS: [&str; 6] = [
    "integration-tests::",
    "simulation::lib::cluster::no_seed_",
    "sql-tests::it::cases::queries_",
    "sql-tests::it::queries::beyond_memory::",
    "sql-tests::it::queries::processes::",
    "sql-tests::it::state::large_keys::",
];

/// The parts of the slow groups that run without `--all`.
const BASIC_TESTS: [&str; 5] = [
    "integration-tests::suite::failures::kills::",
    "integration-tests::suite::snapshots::quotas::",
    "integration-tests::suite::snapshots::savepoints::",
    "integration-tests::suite::tutorial::",
    "sql-tests::it::cases::queries_are_correct_for_changelog_input",
];

pub(super) struct Options {
    /// Whether to add the rest of the slow groups, and to fetch and use external servers.
    pub(super) all: bool,
    /// Whether the tests that have two sizes use the large one.
    pub(super) full_size: bool,
    /// Whether to omit the tests that have passed since the last run without `--resume`.
    pub(super) resumes: bool,
    /// The number of tests that run at the same time.
    pub(super) jobs: NonZeroUsize,
    pub(super) filters: Vec<String>,
}

impl Options {
    pub(super) fn parse(arguments: &[String]) -> Result<Self> {
        // Many tests wait for processes, so one more test than cores keeps the machine busy. Far more would make
        // their deadlines unreliable.
        let jobs = std::thread::available_parallelism()?.saturating_add(1);
        let mut options = Self { all: false, full_size: false, resumes: false, jobs, filters: Vec::new() };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--all" => options.all = true,
                "--full-size" => options.full_size = true,
                "--resume" => options.resumes = true,
                "--jobs" => {
                    let jobs = arguments.next().and_then(|jobs| jobs.parse().ok());
                    options.jobs = jobs.context("--jobs needs a positive number")?;
                }
                flag if flag.starts_with('-') => bail!("unknown flag {flag}; `cargo xtask help` lists the flags"),
                filter => options.filters.push(filter.to_owned()),
            }
        }
        Ok(options)
    }

    pub(super) fn selects(&self, id: &str) -> bool {
        if !self.filters.is_empty() {
            return self.filters.iter().any(|filter| id.contains(filter));
        }
        self.all || !is_slow(id) || BASIC_TESTS.iter().any(|prefix| id.starts_with(prefix))
    }
}

/// Fails if a group has no tests, so that a renamed module does not silently change the selection.
pub(super) fn check_groups(tests: &[Test]) -> Result<()> {
    for prefix in SLOW_GROUPS.iter().chain(&BASIC_TESTS) {
        if !tests.iter().any(|test| test.id.starts_with(prefix)) {
            bail!("the name of no test starts with {prefix}; correct the list in {}", file!());
        }
    }
    Ok(())
}

pub(super) fn is_slow(id: &str) -> bool {
    SLOW_GROUPS.iter().any(|prefix| id.starts_with(prefix))
}

/// Returns whether no other test may run beside this one. A cluster of containers must recover within deadlines.
pub(super) fn needs_whole_machine(id: &str) -> bool {
    id.starts_with("integration-tests::hosts::")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &str) -> Result<Options> {
        Options::parse(&arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn other_cluster_tests_need_a_flag_or_a_filter() {
        let ids = ["state::lib::a", "integration-tests::suite::failures::kills::b", "integration-tests::suite::tls::c"];
        for (arguments, expected) in [
            ("", [true, true, false]),
            ("--all", [true, true, true]),
            ("tls", [false, false, true]),
            ("--all --jobs 1 state:: kills", [true, true, false]),
        ] {
            let options = parse(arguments).unwrap();
            assert_eq!(ids.map(|id| options.selects(id)), expected, "{arguments}");
        }
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for arguments in ["--everything", "--jobs", "--jobs 0"] {
            assert!(parse(arguments).is_err(), "{arguments}");
        }
    }
}
