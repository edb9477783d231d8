//! Runs external programs for tests, in a separate directory. When the process that started them ends for any reason,
//! the programs are stopped and the directory is deleted.

use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use crate::{external, skips};

/// The script that supervises the programs.
const KEEPER: &str = include_str!("keeper.sh");

/// The startup timeout, long enough for a loaded machine.
const START_MAX: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A group of supervised programs and their directory. Dropping it stops them.
#[derive(Debug)]
pub struct Programs {
    directory: PathBuf,
    keeper: Child,
    orders: Mutex<Orders>,
}

#[derive(Debug)]
struct Orders {
    /// The keeper's stdin, `None` only during drop. Closing it makes the keeper stop all programs.
    sent: Option<ChildStdin>,
    done: BufReader<ChildStdout>,
}

impl Programs {
    /// Creates an empty group in a new directory.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn new(name: &str) -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix(&format!("weir-{name}-")).tempdir()?.keep();
        let mut keeper = Command::new("sh")
            .args(["-c", KEEPER, "keeper"])
            .arg(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (Some(sent), Some(done)) = (keeper.stdin.take(), keeper.stdout.take()) else {
            return Err(io::Error::other("a program has no pipes"));
        };
        let orders = Mutex::new(Orders { sent: Some(sent), done: BufReader::new(done) });
        Ok(Self { directory, keeper, orders })
    }

    /// Returns the programs' working directory, which also holds their files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts a program as `name`, with the arguments and environment of `command`.
    ///
    /// # Errors
    /// If the directory no longer exists.
    pub fn start(&self, name: &str, command: &Command) -> io::Result<()> {
        let mut script = String::new();
        for (variable, value) in command.get_envs() {
            if let Some(value) = value {
                let _ = writeln!(script, "export {}={}", variable.to_string_lossy(), quoted(&value.to_string_lossy()));
            }
        }
        script += "exec";
        for word in std::iter::once(command.get_program()).chain(command.get_args()) {
            script = script + " " + &quoted(&word.to_string_lossy());
        }
        fs::write(self.directory.join(name).with_extension("sh"), script + "\n")?;
        self.order("start", name)
    }

    /// Kills a program as `kill -9` does, and waits until it is gone.
    ///
    /// # Errors
    /// If the directory is gone.
    pub fn kill(&self, name: &str) -> io::Result<()> {
        self.order("kill", name)
    }

    /// Lets the programs outlive this process until its parent exits. The group must then not be dropped.
    pub(crate) fn keep_until_parent_exits(&self) -> io::Result<()> {
        self.order("await", &std::os::unix::process::parent_id().to_string())
    }

    /// Returns a program's output.
    pub fn log(&self, name: &str) -> String {
        let log = fs::read(self.directory.join(name).with_extension("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Waits until a program responds.
    ///
    /// # Errors
    /// On timeout. The error includes the end of the program's output.
    pub fn wait_for(&self, name: &str, answers: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        let started = Instant::now();
        loop {
            let last = answers();
            if let Ok(true) = last {
                return Ok(());
            }
            if started.elapsed() > START_MAX {
                let log = self.log(name);
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(30)..].join("\n");
                return Err(io::Error::other(format!("{name} does not answer ({last:?}); it has printed:\n{end}")));
            }
            // Readiness can only be detected by polling. Most attempts start a client, which takes the CPU from the server.
            thread::sleep((started.elapsed() / 5).clamp(PAUSE_MIN, PAUSE_MAX));
        }
    }

    fn order(&self, verb: &str, name: &str) -> io::Result<()> {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(sent) = &mut orders.sent else { return Err(io::Error::other("the programs have ended")) };
        writeln!(sent, "{verb} {name}")?;
        let mut done = String::new();
        orders.done.read_line(&mut done)?;
        if done.trim_end() == format!("{verb} {name}") { Ok(()) } else { Err(io::Error::other(done)) }
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        self.orders.get_mut().unwrap_or_else(PoisonError::into_inner).sent = None;
        let _ = self.keeper.wait();
    }
}

/// Returns the directory of a server fetched by `.ci/servers`. Reports a skip and returns `None` if it is missing.
///
/// # Panics
/// If it is missing and `CI` is set, because CI must not skip tests.
pub fn installed(name: &str) -> Option<PathBuf> {
    if !external::is_enabled() {
        return None;
    }
    external::fetch(name);
    let found = find_installed(name);
    if found.is_none() {
        skips::report(&format!(
            "{name} is not installed. Run `.ci/servers {name}`, which names any tool that it lacks."
        ));
    }
    found
}

/// Like [`installed`], for a program that the test may not need.
pub fn find_installed(name: &str) -> Option<PathBuf> {
    let is_it = |path: &PathBuf| {
        path.file_name().and_then(|file| file.to_str()?.strip_prefix(name)?.strip_prefix('-')).is_some()
    };
    fs::read_dir(servers_directory()).into_iter().flatten().flatten().map(|entry| entry.path()).find(is_it)
}

fn servers_directory() -> PathBuf {
    env::var_os("WEIR_TEST_SERVERS")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/servers"), PathBuf::from)
}

/// Unwraps the result of starting a server.
///
/// # Panics
/// If the server did not start.
#[expect(clippy::panic, reason = "a test without its server has failed")]
pub(crate) fn started<T>(server: io::Result<T>) -> T {
    server.unwrap_or_else(|error| panic!("{error}"))
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_start_and_are_killed_and_leave_nothing() {
        let programs = Programs::new("test").unwrap();
        let mut command = Command::new("sh");
        command.env("WORD", "it's").args(["-c", r#"echo "$WORD $1"; exec sleep 1000"#, "sh", "a  b"]);
        for times in 1..=2 {
            programs.start("one", &command).unwrap();
            programs.wait_for("one", || Ok(programs.log("one") == "it's a  b\n".repeat(times))).unwrap();
            programs.kill("one").unwrap();
        }
        programs.start("one", &command).unwrap();
        let directory = programs.directory().to_owned();
        drop(programs);
        assert!(!directory.exists());
    }
}
