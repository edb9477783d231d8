//! Starts a worker process without the server's environment and privileges, measures it, and ends it.
//!
//! Each worker belongs to the process group of a watchdog shell. The watchdog waits for the end of a pipe that only the
//! server holds. It therefore kills the group and deletes the workspace even if the server is killed.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs, io};

use weir_types::{Code, Error, Result};

use crate::identity::Account;
use crate::workspace::Workspace;

const WATCHDOG_SCRIPT: &str = r#"trap '' HUP INT TERM; read -r line; rm -rf -- "$1"; kill -s KILL 0"#;
/// Moves the protocol to the descriptors 3 and 4, so that not even native code can disturb it by printing or reading.
/// Also makes the kernel prefer the worker to the server when the machine runs out of memory.
const WORKER_SCRIPT: &str = r#"ulimit -c 0
echo 1000 2> /dev/null > /proc/self/oom_score_adj
exec "$@" 3<&0 4>&1 < /dev/null 1>&2"#;
const INHERITED_VARIABLES: [&str; 2] = ["PATH", "TZ"];

/// A worker process. Dropping it kills the process and its children.
pub(crate) struct WorkerProcess {
    pub(crate) child: tokio::process::Child,
    _watchdog: Watchdog,
    pub(crate) workspace: Workspace,
}

struct Watchdog(std::process::Child);

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Waiting closes the watchdog's standard input.
        if let Err(error) = self.0.wait() {
            tracing::warn!(%error, "could not wait for the watchdog of a function's worker");
        }
    }
}

impl WorkerProcess {
    /// Starts `command` in a workspace. The calling thread loses privileges, so it must serve only this worker.
    pub(crate) fn spawn(workspace: Workspace, command: &[OsString], account: Option<Account>) -> Result<Self> {
        let failed = |error| Error::io("could not start the worker of a function", &error);
        let mut watchdog = shell(WATCHDOG_SCRIPT, "weir-watchdog");
        watchdog.arg(workspace.root()).process_group(0).stdout(Stdio::null()).stderr(Stdio::null());
        let watchdog = Watchdog(watchdog.spawn().map_err(failed)?);

        let mut worker = shell(WORKER_SCRIPT, "weir-worker");
        worker.args(command).current_dir(workspace.path()).process_group(watchdog.0.id().cast_signed());
        // A fixed seed makes `hash` and the order of sets the same in every Python worker.
        worker.env("PYTHONHASHSEED", "0").env("LANG", "C.UTF-8").stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(Account { uid, gid }) = account {
            workspace.share()?;
            worker.uid(uid).gid(gid);
        }
        #[cfg(target_os = "linux")]
        {
            // A change between two users other than root would keep the capability to change users again.
            rustix::thread::clear_ambient_capability_set()
                .and_then(|()| rustix::thread::set_no_new_privs(true))
                .map_err(|error| failed(io::Error::from(error)))?;
        }
        let child = tokio::process::Command::from(worker).kill_on_drop(true).spawn().map_err(|error| {
            if account.is_some() && error.kind() == io::ErrorKind::PermissionDenied {
                failed(error).with_hint(
                    "To run workers as another user, a server needs CAP_SETUID, CAP_SETGID and CAP_KILL, and that \
                     user must be able to enter its temporary directory.",
                )
            } else {
                failed(error)
            }
        })?;
        Ok(Self { child, _watchdog: watchdog, workspace })
    }
}

fn shell(script: &str, name: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script, name]).stdin(Stdio::piped()).env_clear();
    command.envs(INHERITED_VARIABLES.into_iter().filter_map(|name| Some((name, env::var_os(name)?))));
    command
}

/// Returns the absolute path of a program. A name without a directory is searched for in `PATH`.
pub(crate) fn find_program(program: &Path) -> Result<OsString> {
    let candidates = if program.components().count() > 1 {
        vec![program.to_owned()]
    } else {
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).map(|directory| directory.join(program)).collect()
    };
    let found = candidates.into_iter().find(|path| path.is_file()).and_then(|path| std::path::absolute(path).ok());
    found
        .map(OsString::from)
        .ok_or_else(|| Error::new(Code::FailedPrecondition, format!("program {} does not exist", program.display())))
}

/// Returns a process and its descendants.
pub(crate) fn process_tree(root: u32) -> Vec<u32> {
    let mut tree = Vec::new();
    let mut unvisited = vec![root];
    while let Some(process) = unvisited.pop() {
        tree.push(process);
        for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            unvisited.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        }
    }
    tree
}

/// Returns the memory of a process that no file backs, or zero if the process has ended.
pub(crate) fn memory_bytes(process: u32) -> u64 {
    let status = fs::read(format!("/proc/{process}/status")).unwrap_or_default();
    let kibibytes = |line: &str| match line.split_once(':')? {
        ("RssAnon" | "RssShmem" | "VmSwap", value) => value.trim_end_matches("kB").trim().parse::<u64>().ok(),
        _ => None,
    };
    String::from_utf8_lossy(&status).lines().filter_map(kibibytes).sum::<u64>() << 10
}
