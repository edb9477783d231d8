//! Runs tests in a bounded number of processes.
//!
//! A run has a directory, `WEIR_TEST_RUN`, in which tests register the servers that they share. Each test has a
//! directory within it, `WEIR_TEST_DIRECTORY`, with its output, its reports of skips, and a stub of `python3`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result};

use super::inventory::Test;
use super::report::{Outcome, TestResult};
use super::selection::needs_whole_machine;
use crate::run::write_executable;

const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Hides Python until a test has asked for it, so that a missing guard also fails on the machines that have Python.
const PYTHON_STUB: &str = "#!/bin/sh
echo 'This test must first call weir_testkit::functions::has_python().' >&2
exit 1
";

pub(super) struct Pool {
    directory: PathBuf,
    jobs: NonZeroUsize,
    /// The time after which a test counts as hung.
    timeout: Duration,
    environment: Vec<(&'static str, OsString)>,
}

struct RunningTest<'a> {
    test: &'a Test,
    child: Child,
    directory: PathBuf,
    started: Instant,
}

impl Pool {
    pub(super) fn new(
        target: &Path,
        jobs: NonZeroUsize,
        timeout: Duration,
        environment: Vec<(&'static str, OsString)>,
    ) -> Result<Self> {
        let directory = target.join("tmp").join(format!("test-run-{}", std::process::id()));
        // An interrupted run may have had the same process id.
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir_all(&directory)?;
        Ok(Self { directory, jobs, timeout, environment })
    }

    /// Starts the tests in order, and passes each result to `consume` when the test has ended.
    pub(super) fn run(self, tests: &[Test], mut consume: impl FnMut(&Test, TestResult) -> Result<()>) -> Result<()> {
        let mut waiting = tests.iter().enumerate().peekable();
        let mut running: Vec<RunningTest<'_>> = Vec::new();
        while waiting.peek().is_some() || !running.is_empty() {
            while let Some((number, test)) = waiting.next_if(|(_, test)| self.has_capacity(&running, test)) {
                running.push(self.start(number, test)?);
            }
            thread::sleep(POLL_INTERVAL);
            for index in (0..running.len()).rev() {
                if let Some(result) = running[index].poll(self.timeout)? {
                    consume(running.remove(index).test, result)?;
                }
            }
        }
        Ok(fs::remove_dir_all(&self.directory)?)
    }

    fn has_capacity(&self, running: &[RunningTest<'_>], next: &Test) -> bool {
        let jobs = |test: &Test| if needs_whole_machine(&test.id) { self.jobs.get() } else { 1 };
        running.iter().map(|running| jobs(running.test)).sum::<usize>() + jobs(next) <= self.jobs.get()
    }

    fn start<'a>(&self, number: usize, test: &'a Test) -> Result<RunningTest<'a>> {
        let directory = self.directory.join(number.to_string());
        fs::create_dir(&directory)?;
        write_executable(&directory.join("python3"), PYTHON_STUB)?;
        let path = env::var_os("PATH").unwrap_or_default();
        let output = File::create(directory.join("output"))?;
        let child = Command::new(&test.program)
            .args(["--exact", &test.name, "--nocapture"])
            .current_dir(&test.directory)
            .envs(self.environment.iter().cloned())
            .env("CARGO_MANIFEST_DIR", &test.directory)
            .env("PATH", env::join_paths([directory.clone()].into_iter().chain(env::split_paths(&path)))?)
            .env("WEIR_TEST_RUN", &self.directory)
            .env("WEIR_TEST_DIRECTORY", &directory)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("could not start {}", test.program.display()))?;
        Ok(RunningTest { test, child, directory, started: Instant::now() })
    }
}

impl RunningTest<'_> {
    /// Returns the result if the test has ended.
    fn poll(&mut self, timeout: Duration) -> Result<Option<TestResult>> {
        let elapsed = self.started.elapsed();
        if elapsed > timeout {
            self.child.kill()?;
        }
        let Some(status) = self.child.try_wait()? else { return Ok(None) };
        let output = String::from_utf8_lossy(&fs::read(self.directory.join("output"))?).into_owned();
        let notes = fs::read_to_string(self.directory.join("notes")).unwrap_or_default();
        fs::remove_dir_all(&self.directory)?;
        // A process can also exit successfully in the middle of its test.
        let outcome = if !status.success() || !output.contains("test result: ok. 1 passed") {
            Outcome::Failed(format!("{output}\nThe test ended after {elapsed:.0?} with {status}."))
        } else if notes.lines().any(|note| note.starts_with("skipped: ")) {
            Outcome::Skipped
        } else {
            Outcome::Passed
        };
        Ok(Some(TestResult { outcome, notes, elapsed }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_runs_to_its_end_passes() {
        let target = env::temp_dir().join(format!("weir-pool-{}", std::process::id()));
        let pool = Pool::new(&target, NonZeroUsize::MIN, Duration::MAX, Vec::new()).unwrap();
        let program = target.join("program");
        write_executable(&program, "#!/bin/sh\neval \"$2\" && echo 'test result: ok. 1 passed'\n").unwrap();
        let cases = [
            ("true", "ok"),
            ("false", "FAILED"),
            ("exit 0", "FAILED"),
            ("kill -9 $$", "FAILED"),
            ("python3 --version", "FAILED"),
            ("echo 'skipped: No Kafka.' > \"$WEIR_TEST_DIRECTORY/notes\"", "ignored"),
            ("echo 'skipped: No Kafka.' > \"$WEIR_TEST_DIRECTORY/notes\"; false", "FAILED"),
        ];
        let tests = cases.map(|(script, _)| Test {
            id: script.to_owned(),
            name: script.to_owned(),
            program: program.clone(),
            directory: target.clone(),
        });
        let mut labels = Vec::new();
        let collect = |_: &Test, result: TestResult| {
            labels.push(result.outcome.label());
            Ok(())
        };
        pool.run(&tests, collect).unwrap();
        fs::remove_dir_all(target).unwrap();
        assert_eq!(labels, cases.map(|(_, label)| label));
    }
}
