//! Tests logins, roles, path roots, secrets and the audit log, in secured clusters that do not treat the user who runs
//! the tests as an admin.

mod audit;
mod calls;
mod cloud_identities;
mod dashboard;
mod declarations;
mod functions;
mod hosts;
mod http;
mod job_statements;
mod leaks;
mod logins;
mod namespaces;
mod paths;
mod quotas;
mod streams;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use weir_integration_tests::cluster::{Cluster, Ran, binary_path};
use weir_integration_tests::polling::Polling;
use weir_net::Credentials;

/// Exit codes.
const NOT_FOUND: i32 = 6;
const UNAUTHENTICATED: i32 = 24;
const DENIED: i32 = 25;

/// An unbounded job that accesses no external resources.
const IDLE: &str = "CREATE TABLE t (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
    CREATE TABLE o (a INT) WITH ('connector' = 'blackhole'); INSERT INTO o SELECT a FROM t;";

/// A secured cluster.
struct Site {
    cluster: Cluster,
    /// The directory that replaces `{files}` in the settings.
    files: TempDir,
    /// The initial admin token.
    admin: String,
}

impl Site {
    fn start(settings: &[&str]) -> Self {
        Self::of(1, tempfile::tempdir().expect("a directory"), settings)
    }

    fn of(jobmanagers: u32, files: TempDir, settings: &[&str]) -> Self {
        let all = ["security.trust_local_users=false"].iter().chain(settings);
        let all: Vec<String> = all.map(|setting| setting.replace("{files}", &files.path().to_string_lossy())).collect();
        let cluster =
            Cluster::start_secured_with(jobmanagers, 1, 4, &all.iter().map(String::as_str).collect::<Vec<_>>());
        let admin = std::fs::read_to_string(cluster.certificates().admin_token()).expect("a token").trim().to_owned();
        Self { cluster, files, admin }
    }

    fn file(&self, name: &str) -> String {
        self.files.path().join(name).to_string_lossy().into_owned()
    }

    /// Creates a token for a user with these roles.
    fn token(&self, user: &str, roles: &[&str]) -> String {
        let roles = roles.iter().flat_map(|role| ["--role", role]);
        self.ok(&self.admin, &["token", "create", user].into_iter().chain(roles).collect::<Vec<_>>()).trim().to_owned()
    }

    /// Builds a `weir` command that uses `token`, or no token if it is empty.
    fn command(&self, token: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary_path("weir"));
        command.args(arguments).current_dir(self.cluster.path("")).env("XDG_CONFIG_HOME", self.cluster.path("home"));
        command
            .env("WEIR_JOBMANAGER", self.cluster.jobmanagers().join(","))
            .env("WEIR_STORE", self.cluster.address("store"));
        command.env("WEIR_CA", self.cluster.certificates().ca()).env("WEIR_TOKEN", token);
        command
    }

    fn weir(&self, token: &str, arguments: &[&str]) -> Ran {
        run(&mut self.command(token, arguments), "")
    }

    /// Runs a command, asserts that it succeeds, and returns its output.
    #[track_caller]
    fn ok(&self, token: &str, arguments: &[&str]) -> String {
        let ran = self.weir(token, arguments);
        assert_eq!(ran.code, 0, "weir {arguments:?}: {}", ran.stderr);
        ran.stdout
    }

    #[track_caller]
    fn json(&self, token: &str, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.ok(token, &[&["--json"], arguments].concat())).expect("JSON")
    }

    /// Runs a command, asserts that it exits with `code`, and returns its error message.
    #[track_caller]
    fn refused(&self, token: &str, arguments: &[&str], code: i32) -> String {
        let ran = self.weir(token, arguments);
        assert_eq!(ran.code, code, "weir {arguments:?}: {}{}", ran.stdout, ran.stderr);
        let line = ran.stderr.lines().find(|line| line.starts_with("error[")).unwrap_or_default();
        line.split_once(": ").unwrap_or_default().1.to_owned()
    }

    /// Writes a script to a file, and returns the path.
    fn script(&self, sql: &str) -> String {
        self.cluster.write("job.sql", sql)
    }

    /// Submits a job, and returns its id.
    #[track_caller]
    fn submit(&self, token: &str, sql: &str, arguments: &[&str]) -> String {
        text(&self.json(token, &[&["run", "-d", &self.script(sql)], arguments].concat())["id"])
    }

    /// Returns client credentials with `token`, or without a token if it is empty.
    fn credentials(&self, token: &str) -> Credentials {
        let credentials = self.cluster.credentials();
        if token.is_empty() { credentials } else { credentials.with_token(token).expect("a token") }
    }

    /// Returns the files that contain `text`, relative to the cluster's directory.
    fn files_with(&self, text: &str) -> Vec<String> {
        let root = PathBuf::from(self.cluster.path(""));
        let has = |file: &PathBuf| {
            std::fs::read(file).is_ok_and(|bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes()))
        };
        let found = below(&root).into_iter().filter(has);
        found.map(|file| file.strip_prefix(&root).expect("below it").to_string_lossy().into_owned()).collect()
    }
}

fn below(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| below(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn run(command: &mut Command, input: &str) -> Ran {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("weir");
    let _may_not_be_read = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("weir");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Ran { code: output.status.code().unwrap_or(-1), stdout: text(output.stdout), stderr: text(output.stderr) }
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text")).to_owned()
}

/// Returns the field `key` of each element of a JSON array.
fn each(list: &Value, key: &str) -> Vec<String> {
    list.as_array().expect("a list").iter().map(|entry| text(&entry[key])).collect()
}

/// Polls until a condition holds, for changes that have no notification.
#[track_caller]
fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let polling = Polling::start();
    while !is_so() {
        assert!(polling.retry(), "never: {what}");
    }
}
