//! Starts, identifies, signals and waits for the processes of a local cluster.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use weir_types::{Code, Error, Result};

/// The interval for polling whether a process has exited or has written its address file.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// Disk space preallocated for a process's output, so that the process can still report that the disk is full.
const LAST_WORDS_BYTES: u64 = 64 << 10;

/// A process identity that stays unique when the process id is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    /// The process id.
    pub pid: u32,
    /// The start time, in clock ticks since boot (field 22 of `/proc/PID/stat`).
    pub started: u64,
}

impl ProcessId {
    /// Returns the identity of the process `pid`, or `None` if it does not exist or is a zombie.
    pub(crate) fn of(pid: u32) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The parenthesised command name may contain any character, so parse from the last closing parenthesis.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        if matches!(fields.next()?, "Z" | "X") {
            return None;
        }
        let started = fields.nth(18)?.parse().ok()?;
        Some(Self { pid, started })
    }

    /// Returns whether the process is still running.
    pub(crate) fn is_running(self) -> bool {
        Self::of(self.pid) == Some(self)
    }

    /// Sends a signal, unless the process has exited.
    pub(crate) fn signal(self, signal: Signal) {
        if self.is_running()
            && let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw)
        {
            // The process may have exited since the check, which is the desired outcome.
            let _ended = kill_process(pid, signal);
        }
    }

    /// Returns the resident memory in bytes, or `None` if the process has exited.
    pub(crate) fn resident_bytes(self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
        Some(kib * 1024)
    }

    /// Waits for the process to exit. Returns `false` if it is still running at the deadline.
    pub(crate) async fn ended(self, deadline: Instant) -> bool {
        while self.is_running() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        true
    }
}

/// The specification of a process to start.
#[derive(Debug)]
pub(crate) struct Launch<'a> {
    /// The name within the cluster: `tm-1`.
    pub name: &'a str,
    /// The binary's name: `weir-taskmanager`.
    pub binary: &'a str,
    /// The command-line arguments.
    pub arguments: Vec<String>,
    /// The log directory.
    pub log_dir: &'a Path,
    /// Whether the child exits together with this process, even if this process is killed.
    pub exit_with_parent: bool,
}

/// A running child process.
#[derive(Debug)]
pub(crate) struct Started {
    /// The process id and start time.
    pub id: ProcessId,
    child: Child,
    output: PathBuf,
    addresses: PathBuf,
}

impl Launch<'_> {
    /// Starts the process in its own process group, so that it does not receive the terminal's Ctrl-C.
    ///
    /// # Errors
    /// `NOT_FOUND` if the binary is missing; `IO` if it cannot be started.
    pub(crate) fn start(self) -> Result<Started> {
        let binary = find_binary(self.binary)?;
        let output = self.log_dir.join(format!("{}.out", self.name));
        let addresses = self.log_dir.join(format!("{}.addresses", self.name));
        let failed = |error: &std::io::Error| Error::io(format!("could not start {}", self.binary), error);
        if let Err(error) = std::fs::remove_file(&addresses)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(failed(&error));
        }
        let out = OpenOptions::new().create(true).append(true).open(&output).map_err(|error| failed(&error))?;
        reserve(&out, LAST_WORDS_BYTES);
        let errors: File = out.try_clone().map_err(|error| failed(&error))?;
        let mut command = Command::new(binary);
        command.args(&self.arguments).arg("--log-dir").arg(self.log_dir).arg("--address-file").arg(&addresses);
        if self.exit_with_parent {
            command.arg("--exit-with-parent").arg(std::process::id().to_string());
        }
        command.stdin(Stdio::null()).stdout(out).stderr(errors).process_group(0);
        let child = command.spawn().map_err(|error| failed(&error))?;
        let id = ProcessId::of(child.id()).unwrap_or(ProcessId { pid: child.id(), started: 0 });
        Ok(Started { id, child, output, addresses })
    }
}

impl Started {
    /// Waits until the process is listening and has written its address file.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` with the last lines of its output if the process exits; `TIMEOUT` at the deadline.
    pub(crate) async fn addresses(&mut self, deadline: Instant) -> Result<weir_service::net::AddressFile> {
        loop {
            if let Some(file) = weir_service::net::AddressFile::read(&self.addresses)?
                && file.pid == self.id.pid
            {
                return Ok(file);
            }
            self.check_alive()?;
            if Instant::now() >= deadline {
                return Err(Error::new(Code::Timeout, "a cluster process did not start in time")
                    .with_detail(format!("see {}", self.output.display())));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Checks that the process is still running.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` with the last lines of its output if the process has exited.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        let status = match self.child.try_wait() {
            Ok(None) => return Ok(()),
            Ok(Some(status)) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let printed = std::fs::read_to_string(&self.output).unwrap_or_default();
        let lines: Vec<&str> = printed.lines().collect();
        let last = lines[lines.len().saturating_sub(8)..].join("\n");
        Err(Error::new(Code::FailedPrecondition, "a cluster process exited during startup")
            .with_detail(format!("{status}; its output in {} ends with\n{last}", self.output.display())))
    }
}

/// Waits for Ctrl-C or SIGTERM, and returns the error that the command should exit with.
pub(crate) async fn interrupted() -> Error {
    let mut terminate = match signal(SignalKind::terminate()) {
        Ok(terminate) => terminate,
        Err(error) => return Error::io("could not install the signal handlers", &error),
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
    Error::new(Code::Cancelled, "interrupted")
}

/// Preallocates disk space after the end of a file, on systems that support it.
fn reserve(file: &File, bytes: u64) {
    #[cfg(target_os = "linux")]
    if let Ok(found) = file.metadata() {
        let _kept = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, found.len(), bytes);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, bytes);
}

/// Finds a binary in the directory of the current executable, or else on the `PATH`.
fn find_binary(name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().ok().and_then(|path| path.parent().map(|dir| dir.join(name)));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let candidates = own.into_iter().chain(std::env::split_paths(&path).map(|dir| dir.join(name)));
    candidates.into_iter().find(|path| path.is_file()).ok_or_else(|| {
        Error::not_found(format!("could not find the binary {name} next to weir or on the PATH"))
            .with_hint("Build all binaries with `cargo build --package weir`.")
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn preallocated_space_does_not_change_file_contents() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.out");
        for text in ["one\n", "two\n"] {
            let mut file = OpenOptions::new().create(true).append(true).open(&path).unwrap();
            reserve(&file, LAST_WORDS_BYTES);
            file.write_all(text.as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "one\ntwo\n");
    }
}
