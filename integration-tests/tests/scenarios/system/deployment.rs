//! A cluster with one job. Every command and every wait has a deadline, and ends in a [`Failure`] instead of a panic.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_service::failpoint;

use super::{Failure, Result, Symptom};
use crate::model::setup::{Memory, Parallelism, Setup, Ttl};
use crate::model::step::Process;

pub(super) const TASK_MANAGERS: [&str; 2] = ["tm-1", "tm-2"];
/// The file that the JobManager creates at its fail point.
const PROOF: &str = "fail-point";
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

pub(super) struct Deployment {
    pub(super) cluster: Cluster,
    /// The id of the current job. A restore replaces it.
    pub(super) job_id: String,
    timeout: Duration,
    /// The processes that have been killed and not started again.
    killed: &'static [&'static str],
}

impl Deployment {
    pub(super) fn start(setup: &Setup, timeout: Duration) -> Self {
        // The interval determines how soon unused replication slots are dropped.
        let mut cluster = Cluster::start_with(0, 0, &["snapshots.input_check_interval_ms=2000"]);
        if setup.ttl != Ttl::None {
            cluster.advance_ttl_clock(Duration::ZERO);
        }
        let setting = (setup.memory == Memory::Spilling).then_some("state.memory=16KiB");
        TASK_MANAGERS.iter().for_each(|name| cluster.add_task_manager_with(name, 2, setting.as_slice()));
        Self { cluster, job_id: String::new(), timeout, killed: &[] }
    }

    /// Runs `weir --json`, and returns its output.
    pub(super) fn weir(&self, arguments: &[&str]) -> Result<Value> {
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| self.cluster.path(name));
        let create = |path| File::create(path).expect("a writable directory");
        let mut command = self.cluster.weir_command(&[&["--json"], arguments].concat());
        let mut child =
            command.stdin(Stdio::null()).stdout(create(&stdout)).stderr(create(&stderr)).spawn().expect("weir");
        let deadline = Instant::now() + self.timeout;
        while child.try_wait().expect("a child").is_none() && Instant::now() < deadline && !self.has_crashed() {
            std::thread::sleep(POLL_INTERVAL_MIN);
        }
        child.kill().expect("a child");
        let read = |path| fs::read_to_string(path).expect("the command's output");
        match child.wait().expect("a child").code() {
            Some(0) => Ok(serde_json::from_str(&read(&stdout)).expect("JSON")),
            Some(_) => Err(Symptom::CommandFailed.with(format!("weir {}: {}", arguments[0], read(&stderr).trim()))),
            None => Err(Symptom::NoProgress.with(format!("weir {} does not return", arguments[0]))),
        }
    }

    /// Repeats `attempt` until it succeeds, the job fails or the timeout expires.
    pub(super) fn eventually<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let started = Instant::now();
        loop {
            let is_last = started.elapsed() > self.timeout;
            match attempt() {
                Err(Failure { symptom, .. }) if symptom != Symptom::JobFailed && !is_last => {}
                result => return result,
            }
            std::thread::sleep((started.elapsed() / 2).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
        }
    }

    pub(super) fn submit(&mut self, script: &str, parallelism: Parallelism, arguments: &[&str]) -> Result {
        let file = self.cluster.write("job.sql", script);
        self.job_id = id_of(&self.weir(&[&["run", "-d", &file, "-p", parallelism.argument()], arguments].concat())?);
        Ok(())
    }

    /// Returns the job's details if it is in `state`.
    pub(super) fn job_in(&self, state: &str) -> Result<Value> {
        let shown = self.weir(&["job", "show", &self.job_id])?;
        let job = &shown["job"];
        if job["state"] == "FAILED" {
            return Err(Symptom::JobFailed.with(&job["failure"]));
        }
        if job["state"] != state {
            let causes = format!("{} {}", shown["waiting_for"], shown["failures"][0]["error"]);
            return Err(Symptom::NoProgress.with(format!("the job is {}, not {state}: {causes}", job["state"])));
        }
        Ok(shown)
    }

    /// Runs a command on the job. It is repeated, because the job may still be recovering from an earlier fault.
    pub(super) fn operate(&self, command: &[&str]) -> Result<Value> {
        self.eventually(|| {
            self.job_in("RUNNING")?;
            self.weir(&[command, &[self.job_id.as_str()]].concat())
        })
    }

    /// Waits until the job's latest update is in `state` or has ended, and returns its status.
    pub(super) fn update_in(&self, state: &str) -> Result<Value> {
        self.eventually(|| {
            let status = self.weir(&["update", &self.job_id, "--status"])?;
            if [state, "COMPLETED", "FAILED"].iter().any(|state| status["state"] == *state) {
                return Ok(status);
            }
            Err(Symptom::NoProgress.with(format!("the update stays {}", status["state"])))
        })
    }

    pub(super) fn kill(&mut self, process: Process) {
        self.killed = names(process);
        names(process).iter().for_each(|name| self.cluster.kill(name));
    }

    pub(super) fn restart(&mut self, process: Process) {
        self.killed = &[];
        names(process).iter().for_each(|name| self.cluster.restart(name));
    }

    /// Freezes the TaskManagers during `action`, so that all input which it writes arrives at once.
    pub(super) fn frozen(&self, action: impl FnOnce()) {
        let running = || TASK_MANAGERS.into_iter().filter(|name| !self.killed.contains(name));
        running().for_each(|name| self.cluster.freeze(name));
        action();
        running().for_each(|name| self.cluster.thaw(name));
    }

    /// Replaces the JobManager with one that crashes at a fail point.
    pub(super) fn set_fail_point(&mut self, name: &str) {
        self.kill(Process::JobManager);
        let value = format!("{name}={}", self.cluster.path(PROOF));
        self.cluster.restart_with("jobmanager", &[(failpoint::VARIABLE, value)]);
    }

    /// Repeats a command on the job until the JobManager has reached its fail point, and starts the JobManager again.
    pub(super) fn crash_with(&mut self, arguments: &[&str]) -> Result {
        self.eventually(|| {
            let result = self.weir(arguments);
            if self.has_crashed() {
                return Ok(());
            }
            result.and(Err(Symptom::NoProgress.with("the JobManager does not reach its fail point")))
        })?;
        self.cluster.ended("jobmanager");
        fs::remove_file(self.cluster.path(PROOF)).expect("the proof of the crash");
        self.restart(Process::JobManager);
        Ok(())
    }

    fn has_crashed(&self) -> bool {
        Path::new(&self.cluster.path(PROOF)).exists()
    }

    /// Deletes the snapshots that outlive their jobs by design, and lists all resources that remain.
    pub(super) fn leftovers(&self) -> Result<Vec<String>> {
        let mut left = Vec::new();
        for snapshot in items(&self.weir(&["snapshots", "list"])?).filter(|snapshot| snapshot["state"] != "FAILED") {
            let id = id_of(snapshot);
            if id.starts_with("sp-") || snapshot["pinned"] == true {
                self.weir(&["snapshots", "delete", "--force", &id])?;
            } else {
                left.push(id);
            }
        }
        left.extend(items(&self.weir(&["group", "list"])?).map(|group| format!("group {}", group["name"])));
        for root in ["checkpoints", "savepoints"] {
            let names = self.cluster.storage.list(&self.cluster.storage.location(root));
            left.extend(names.iter().filter(|name| !name.starts_with(".weir-")).map(|name| format!("{root}/{name}")));
        }
        Ok(left)
    }
}

fn names(process: Process) -> &'static [&'static str] {
    match process {
        Process::FirstTaskManager => &TASK_MANAGERS[..1],
        Process::SecondTaskManager => &TASK_MANAGERS[1..],
        Process::AllTaskManagers => &TASK_MANAGERS,
        Process::JobManager => &["jobmanager"],
        Process::Store => &["store"],
    }
}

pub(super) fn id_of(resource: &Value) -> String {
    resource["id"].as_str().expect("an id").to_owned()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}
