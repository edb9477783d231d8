//! A cluster that `weir cluster start` runs in a fixture's directory. It ends with its [`Place`] at the latest.

use std::fmt::Debug;
use std::fs::File;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use weir_integration_tests::cluster::binary_path;
use weir_integration_tests::workload::rows_covered;

use super::{Place, run};
use crate::support::capture::becomes;

/// A running cluster on free loopback ports.
pub(crate) struct LocalCluster<'a> {
    pub(crate) place: &'a Place,
}

impl<'a> LocalCluster<'a> {
    /// Starts the cheapest cluster that can run several jobs.
    pub(crate) fn start(place: &'a Place) -> Self {
        Self::start_with(place, &["--unsecured", "--taskmanagers", "1", "--slots", "12"])
    }

    pub(crate) fn start_with(place: &'a Place, arguments: &[&str]) -> Self {
        let cluster = Self { place };
        let mut command = cluster.command(&["cluster", "start", "--port", "0"]);
        // Processes stall for seconds on a loaded machine.
        run(command.args(arguments).env("WEIR_JOBMANAGER_HEARTBEAT__TIMEOUT_MS", "30000"));
        cluster
    }

    pub(crate) fn stop(self) {
        self.weir(&["cluster", "stop"]);
    }

    /// Ends all processes as a crash of the machine would, so that they cannot complete any work.
    pub(crate) fn kill(self) {
        let description = self.description();
        // A process that outlived another one could otherwise react to the loss.
        for signal in [Signal::STOP, Signal::KILL] {
            for process in description["processes"].as_array().expect("processes") {
                let pid = process["id"]["pid"].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
                kill_process(pid.expect("a process id"), signal).expect("a process that runs");
            }
        }
        // The query server holds this lock until it has followed its JobManager.
        if let Ok(lock) = File::open(self.place.path("cluster/jobmanager/tables/lock")) {
            becomes(true, || lock.try_lock().is_ok());
        }
        self.stop();
    }

    pub(crate) fn postgres_address(&self) -> String {
        self.description()["postgres"].as_str().expect("an address").to_owned()
    }

    fn description(&self) -> Value {
        serde_json::from_str(&self.place.read("cluster/cluster.json")).expect("JSON")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary_path("weir"));
        // The developer's own settings could lead to another cluster.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("WEIR_")) {
            command.env_remove(name);
        }
        command.env("XDG_CONFIG_HOME", self.place.path("")).env("WEIR_DIR", self.place.path("cluster"));
        // A job can store the working directory of its client.
        command.args(arguments).current_dir(self.place.path(""));
        command
    }

    /// Runs `weir`, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub(crate) fn weir(&self, arguments: &[&str]) -> String {
        run(&mut self.command(arguments))
    }

    #[track_caller]
    pub(crate) fn weir_json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.weir(&[&["--json"], arguments].concat())).expect("JSON")
    }

    /// Runs a command that prints a JSON value on each line.
    #[track_caller]
    pub(crate) fn weir_lines(&self, arguments: &[&str]) -> Vec<Value> {
        self.weir(arguments).lines().map(|line| serde_json::from_str(line).expect("JSON lines")).collect()
    }

    /// Runs statements, and returns the rows of their query as CSV.
    #[track_caller]
    pub(crate) fn sql(&self, statements: &str) -> Vec<String> {
        self.weir(&["sql", "--format", "csv", "-e", statements]).lines().skip(1).map(str::to_owned).collect()
    }

    #[track_caller]
    pub(crate) fn append(&self, stream: &str, lines: &str, arguments: &[&str]) {
        let file = self.place.write("records", lines);
        self.weir(&[&["stream", "append", stream, &file], arguments].concat());
        std::fs::remove_file(file).expect("a file");
    }

    /// Returns the values of a stream's committed records.
    #[track_caller]
    pub(crate) fn read(&self, stream: &str) -> Vec<Value> {
        self.weir_lines(&["stream", "read", stream])
    }

    /// Submits a job, and waits until it runs.
    #[track_caller]
    pub(crate) fn submit(&self, job: &str, script: &str, arguments: &[&str]) {
        let file = self.place.write(&format!("{job}.sql"), script);
        self.weir(&[&["run", "-d", "--name", job, &file], arguments].concat());
        self.await_running(job);
    }

    #[track_caller]
    pub(crate) fn await_running(&self, job: &str) {
        becomes("RUNNING", || self.show(job)["state"].take());
    }

    /// Returns the summary of a job, which must not have failed.
    pub(crate) fn show(&self, job: &str) -> Value {
        let summary = self.weir_json(&["job", "show", job])["job"].take();
        assert_ne!(summary["state"], "FAILED", "{summary}");
        summary
    }

    /// Takes checkpoints until one covers exactly this many records of the job's streams.
    #[track_caller]
    pub(crate) fn cover(&self, job: &str, records: u64) {
        becomes(Ok(records), || self.checkpoint(job).map(|checkpoint| rows_covered(&checkpoint)));
    }

    /// Takes checkpoints until `read` returns `expected` after one of them.
    #[track_caller]
    pub(crate) fn checkpoint_until<T: PartialEq + Debug>(&self, job: &str, expected: T, read: impl Fn() -> T) {
        becomes(Ok(expected), || self.checkpoint(job).map(|_| read()));
    }

    /// Takes a checkpoint, which fails while the job is restarting.
    fn checkpoint(&self, job: &str) -> Result<Value, String> {
        let output = self.command(&["--json", "checkpoint", job]).output().expect("the weir binary");
        if !output.status.success() {
            return Err(format!("{} {}", String::from_utf8_lossy(&output.stderr), self.show(job)));
        }
        Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
    }
}
