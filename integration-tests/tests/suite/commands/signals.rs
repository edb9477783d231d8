//! Tests that a server shuts down cleanly if it receives a signal during startup.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::{Pid, Signal, kill_process};
use weir_integration_tests::cluster::{DEADLINE, binary_path};

/// The polling interval while waiting for a server to exit.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The configuration file is a FIFO, so the server blocks at the very start of its initialisation.
#[test]
fn server_exits_cleanly_on_sigterm_before_reading_its_configuration() {
    for server in ["weir-store", "weir-jobmanager", "weir-taskmanager"] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = directory.path().join("config.toml");
        mknodat(CWD, &config, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe with a name");
        let mut child = Command::new(binary_path(server))
            .args(["--http-listen", "127.0.0.1:0", "--listen", "127.0.0.1:0"])
            .arg("--config")
            .arg(&config)
            .current_dir(directory.path())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("could not start {server}: {error}"));
        // This blocks until the server opens the FIFO.
        let mut pipe = std::fs::File::options().write(true).open(&config).expect("a server that reads");
        kill_process(Pid::from_child(&child), Signal::TERM).expect("a process that runs");
        writeln!(pipe, "# Nothing but defaults.").expect("a process that still reads");
        drop(pipe);
        let deadline = Instant::now() + DEADLINE;
        let status = loop {
            if let Some(status) = child.try_wait().expect("a child of this process") {
                break status;
            }
            assert!(Instant::now() < deadline, "{server} ignores SIGTERM");
            std::thread::sleep(LOOK_INTERVAL);
        };
        assert_eq!(status.code(), Some(0), "{server}: {status}");
    }
}
