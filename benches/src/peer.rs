//! Runs the same scripts on another engine for comparison. That engine must already be running.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::measure::{cpu_seconds, memory_mib};

/// How a harness is told of it.
#[derive(Debug, clap::Args)]
pub struct PeerArgs {
    /// A command of the shell that runs a script in another engine until its job has ended; the file is added to it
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

/// See the module's documentation.
#[derive(Debug)]
pub struct Peer {
    command: String,
    pid: u32,
}

/// What a run took of a TaskManager.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// In user and kernel mode.
    pub cpu_seconds: f64,
    /// Since the process has started.
    pub peak_mib: f64,
}

impl Cost {
    /// What a process spends while something runs.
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
            // Flink's client ends well whatever has become of the script.
            ensure!(ran.status.success() && !said.contains("[ERROR]"), "the other engine has failed: {said}");
            Ok(())
        })
    }
}
