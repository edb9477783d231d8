//! Tests `weir cluster` and `weir quickstart` as a new user would run them.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use weir_integration_tests::cluster::{DEADLINE, binary_path};
use weir_service::net::AddressFile;

/// The polling interval for files.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

fn weir(dir: &Path, arguments: &[&str]) -> Output {
    Command::new(binary_path("weir")).args(arguments).env("WEIR_DIR", dir).output().expect("the weir binary")
}

fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).expect("UTF-8")
}

/// Retries a command until it succeeds, and returns its output. A busy JobManager in a group may briefly be
/// unreachable.
fn until_done(dir: &Path, arguments: &[&str]) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let output = weir(dir, arguments);
        if output.status.success() || Instant::now() >= deadline {
            return stdout(&output);
        }
    }
}

fn is_running(pid: u64) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

#[test]
fn a_local_cluster_starts_is_described_and_leaves_nothing_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    stdout(&weir(dir.path(), &["cluster", "start", "--port", "0", "--taskmanagers", "3", "--slots", "1"]));
    let status: Value =
        serde_json::from_str(&stdout(&weir(dir.path(), &["--json", "cluster", "status"]))).expect("JSON");
    let processes = status["processes"].as_array().expect("processes").clone();
    let second = weir(dir.path(), &["cluster", "start", "--port", "0"]);
    let stopped = stdout(&weir(dir.path(), &["cluster", "stop"]));

    let names: Vec<&str> = processes.iter().map(|process| process["name"].as_str().expect("a name")).collect();
    assert_eq!(names, ["store", "jobmanager", "tm-1", "tm-2", "tm-3"]);
    assert_eq!(status["task_managers"].as_array().expect("TaskManagers").len(), 3);
    assert_eq!(second.status.code(), Some(7), "a second start in the same directory is refused");
    assert_eq!(stopped.lines().filter(|line| line.ends_with("stopped")).count(), 5, "{stopped}");
    for process in &processes {
        assert!(!is_running(process["pid"].as_u64().expect("a pid")), "{process} still runs");
    }
}

#[test]
fn a_local_cluster_is_secured_unless_told_otherwise_and_its_owner_needs_no_token() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let dir = parent.path().join("cluster");
    let mode = |name: &str| dir.join(name).metadata().expect("a file").permissions().mode() & 0o777;
    // Detects whether the cluster is secured by connecting as an older client does, with only an address.
    let start = |flags: &[&str]| {
        let started = stdout(&weir(&dir, &[&["--json", "cluster", "start", "--port", "0", "-t", "1"], flags].concat()));
        let started: Value = serde_json::from_str(&started).expect("JSON");
        let status = weir(
            parent.path(),
            &["--json", "-m", started["jobmanager"].as_str().expect("an address"), "cluster", "status"],
        );
        stdout(&weir(&dir, &["cluster", "stop"]));
        let status: Value = serde_json::from_str(&stdout(&status)).expect("JSON");
        (status["security_warning"].is_null(), status["cluster_id"].clone())
    };
    let (is_secured, id) = start(&[]);
    assert!(is_secured);
    assert_eq!(
        [".", "security/ca.key", "security/admin.token", "security/store/node.pem"].map(mode),
        [0o700, 0o600, 0o600, 0o600]
    );
    assert_eq!(start(&["--unsecured"]), (false, id.clone()));
    // Simulate a directory left by an earlier release.
    std::fs::remove_dir_all(dir.join("security")).expect("a directory");
    assert_eq!(start(&[]), (true, id));
}

#[test]
fn a_taken_port_is_explained_and_nothing_is_left_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    // The store takes the port after the JobManager's.
    let output = weir(dir.path(), &["cluster", "start", "--port", &(port - 1).to_string()]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(8), "{errors}");
    assert!(errors.contains(&format!("could not listen on 127.0.0.1:{port}")), "{errors}");
    assert!(!dir.path().join("cluster.json").exists());
}

#[test]
fn a_start_that_is_interrupted_leaves_nothing_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = dir.path().join("log");
    std::fs::create_dir(&log).expect("a log directory");
    // Opening a FIFO blocks until it has a reader, so startup stalls at the TaskManager's output file.
    let output = log.join("tm-1.out");
    mknodat(CWD, &output, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe with a name");
    let mut start = Command::new(binary_path("weir"))
        .args(["cluster", "start", "--port", "0", "--taskmanagers", "1"])
        .env("WEIR_DIR", dir.path())
        .stderr(Stdio::null())
        .spawn()
        .expect("the weir binary");
    let deadline = Instant::now() + DEADLINE;
    let servers = ["store", "jobmanager"].map(|name| {
        loop {
            if let Some(file) = AddressFile::read(&log.join(format!("{name}.addresses"))).expect("a whole file") {
                return file.pid;
            }
            assert!(Instant::now() < deadline, "{name} does not come up");
            std::thread::sleep(LOOK_INTERVAL);
        }
    });
    kill_process(Pid::from_child(&start), Signal::INT).expect("a process that runs");
    // The command may already have exited. Opening the FIFO read-write never blocks.
    let _reader = std::fs::File::options().read(true).write(true).open(&output).expect("a pipe");
    assert_eq!(start.wait().expect("a child of this process").code(), Some(18), "the code of CANCELLED");
    for pid in servers {
        assert!(!is_running(pid.into()), "process {pid} still runs");
    }
}

#[test]
fn the_quickstart_verifies_its_result_and_leaves_nothing_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let keep = dir.path().join("kept");
    let arguments = ["--json", "quickstart", "--events", "40000", "--keep", keep.to_str().expect("UTF-8")];
    let verdict: Value = serde_json::from_str(&stdout(&weir(dir.path(), &arguments))).expect("JSON");
    assert_eq!(verdict["verdict"], "equal");
    assert_eq!(verdict["input_rows"], 40_000);
    assert!(verdict["result_rows"].as_u64().expect("a count") > 100, "{verdict}");
    assert!(!keep.join("cluster.json").exists(), "the cluster was stopped");
}

#[test]
fn a_quickstart_whose_cluster_does_not_start_keeps_the_logs_that_it_names() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let quickstart = Command::new(binary_path("weir"))
        .args(["quickstart", "--events", "10"])
        .env("TMPDIR", dir.path())
        .env("WEIR_STORE_NO_SUCH_KEY", "1")
        .output()
        .expect("the weir binary");
    let errors = String::from_utf8_lossy(&quickstart.stderr);
    assert_eq!(quickstart.status.code(), Some(8), "{errors}");
    let kept: Vec<_> =
        std::fs::read_dir(dir.path()).expect("a directory").flatten().map(|entry| entry.path()).collect();
    let [kept] = kept.as_slice() else { panic!("{kept:?}: {errors}") };
    let log = kept.join("log/store.out");
    assert!(errors.contains(&log.display().to_string()), "{errors}");
    assert!(std::fs::read_to_string(&log).expect("the store's output").contains("WEIR_STORE_NO_SUCH_KEY"));
}

#[test]
fn a_local_cluster_of_three_jobmanagers_shrinks_and_grows_and_starts_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let members = || -> Vec<(u64, bool)> {
        let listed = until_done(dir.path(), &["--json", "cluster", "members", "list"]);
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        let listed = listed.as_array().expect("a list").iter();
        listed.map(|member| (member["id"].as_u64().expect("an id"), member["votes"] == true)).collect()
    };
    let start = ["cluster", "start", "--port", "0", "--jobmanagers", "3", "--taskmanagers", "1"];
    stdout(&weir(dir.path(), &start));
    assert_eq!(members(), [(1, true), (2, true), (3, true)]);
    until_done(dir.path(), &["cluster", "members", "remove", "3"]);
    until_done(dir.path(), &["cluster", "members", "remove", "3"]);
    assert_eq!(members(), [(1, true), (2, true)]);
    let wrong = weir(dir.path(), &["cluster", "members", "add", "here"]);
    assert_eq!(wrong.status.code(), Some(2));
    stdout(&weir(dir.path(), &["cluster", "stop"]));

    let too_few = weir(dir.path(), &["cluster", "start", "--port", "0", "--jobmanagers", "1"]);
    assert_eq!(too_few.status.code(), Some(8), "they would wait for the others");
    stdout(&weir(dir.path(), &["cluster", "start", "--port", "0", "--taskmanagers", "1"]));
    let status: Value =
        serde_json::from_str(&stdout(&weir(dir.path(), &["--json", "cluster", "status"]))).expect("JSON");
    assert_eq!(members(), [(1, true), (2, true), (3, true)]);
    stdout(&weir(dir.path(), &["cluster", "stop"]));
    for process in status["processes"].as_array().expect("processes") {
        assert!(!is_running(process["pid"].as_u64().expect("a pid")), "{process} still runs");
    }
}

#[test]
fn a_group_of_five_jobmanagers_which_needs_three_to_lead_starts_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let start = ["cluster", "start", "--port", "0", "--taskmanagers", "0"];
    stdout(&weir(dir.path(), &[&start[..], &["--jobmanagers", "5"]].concat()));
    stdout(&weir(dir.path(), &["cluster", "stop"]));
    stdout(&weir(dir.path(), &start));
    let listed = until_done(dir.path(), &["--json", "cluster", "members", "list"]);
    stdout(&weir(dir.path(), &["cluster", "stop"]));
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    let votes = listed.as_array().expect("a list").iter().filter(|member| member["votes"] == true);
    assert_eq!(votes.count(), 5, "{listed:#}");
}
