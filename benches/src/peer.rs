//! Runs the same scripts on another engine for comparison. That engine must already be running.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::measure::{cpu_seconds, memory_mib};

/// The options that select another engine for comparison.
#[derive(Debug, clap::Args)]
pub struct PeerArgs {
    /// A shell command that runs a script to completion in another engine; the script's path is appended
    #[arg(long, value_name = "COMMAND", requires = "peer_pid")]
    peer: Option<String>,
    /// The process of that engine whose CPU seconds count: its TaskManager
    #[arg(long, value_name = "PID", requires = "peer")]
    peer_pid: Option<u32>,
}

impl PeerArgs {
    /// The engine, if one was named.
    pub fn peer(&self) -> Option<Peer> {
        self.peer.clone().zip(self.peer_pid).map(|(command, pid)| Peer { command, pid })
    }
}

/// Another engine that runs the same scripts for comparison.
#[derive(Debug)]
pub struct Peer {
    command: String,
    pid: u32,
}

/// A TaskManager's resource usage in one run.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// User and kernel CPU time.
    pub cpu_seconds: f64,
    /// Peak memory since the process started.
    pub peak_mib: f64,
}

impl Cost {
    /// Measures the resource usage of process `pid` during `run`.
    pub fn of(pid: u32, run: impl FnOnce() -> Result<()>) -> Result<Self> {
        let before = cpu_seconds(pid)?;
        run()?;
        Ok(Self { cpu_seconds: cpu_seconds(pid)? - before, peak_mib: memory_mib(pid, "VmHWM")? })
    }
}

impl Peer {
    /// Runs a script to its end.
    pub fn run(&self, script: &Path) -> Result<Cost> {
        Cost::of(self.pid, || {
            let ran = Command::new("sh").args(["-c", &format!("{} \"$0\"", self.command)]).arg(script).output();
            let ran = ran.context("could not start a shell")?;
            let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
            // Flink's client exits successfully even if the script failed.
            ensure!(ran.status.success() && !said.contains("[ERROR]"), "the other engine has failed: {said}");
            Ok(())
        })
    }
}
