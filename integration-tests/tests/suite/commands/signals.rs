//! Tests that a server shuts down cleanly if it receives a signal during startup.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::{Pid, Signal, kill_process};
use weir_integration_tests::cluster::{DEADLINE, binary_path};

/// How often a server that ends is looked at.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// A server reads its configuration from a pipe, so that it stands still there: it has begun, and has nothing yet.
#[test]
fn a_server_that_has_not_even_read_its_configuration_ends_in_order() {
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
        // This waits until it opens the other end.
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
