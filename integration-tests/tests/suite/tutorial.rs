//! Follows the README, the tutorial and the guides as a reader would, and compares the output of their commands with the pages.
//!
//! A code block after "Save … as `NAME`:" is written to that file, and the commands of a `console` block run in a shell.
//! Both are used as written, except that the ports, passwords and snapshot ids on the page are replaced with the actual
//! ones. Ids, ports, wall-clock times, durations and sizes are masked before the comparison.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use regex::{Captures, Regex};
use tempfile::TempDir;
use weir_integration_tests::cluster::{DEADLINE, binary_path};
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::functions::has_python;
use weir_testkit::kafka::{Kafka, Listener};
use weir_testkit::programs::installed;

use crate::support::capture::becomes;

/// The working directory that the pages show.
const DOCUMENTED_DIRECTORY: &str = "/tmp/weir-tutorial";

/// The patterns of output that varies between runs, with their replacements.
const MASKS: [(&str, &str); 8] = [
    ("[0-9a-f]{32}", "ID"),
    // Periodic checkpoints affect the number of a snapshot.
    ("(sp|savepoint|chk)-[0-9a-f]{8}-[0-9]+", "${1}-ID"),
    (r"127\.0\.0\.1:[0-9]+", "ADDRESS"),
    (r" [0-9-]{10}T[0-9:.]+Z", " TIME"),
    (r" (?:[0-9]+ min )?[0-9.]+ ?(?:µs|ms|s)\b", " DURATION"),
    ("[0-9.]+ KiB", "SIZE"),
    (" +", " "),
    ("(?m) $", ""),
];

/// The values that differ for each reader: the id of a savepoint, a port and a password. The actual value of the first two
/// is learnt from the output that shows them.
const VARIABLE: &str = r"(sp-[0-9a-f]{8}-[0-9]+)|(?:127\.0\.0\.1:|'port' = ')([0-9]+)|(example-password)";

/// The commands that only read what a job changes in the background. They are repeated until the job has caught up.
const POLLED: &str = r#"^(psql .*"SELECT |weir sql -e "SELECT \* |weir list|python3 )"#;

/// The documented output of a command that must fail.
const FAILURE: &str = r"(?m)^(error\[|ERROR:)";

#[derive(Debug, PartialEq)]
enum Step {
    Save { name: String, contents: String },
    Run { command: String, output: String },
}

fn steps(page: &str) -> Vec<Step> {
    let block = regex(r"(?s)Save\s[^`.]*\sas\s`([^`]+)`:\n\n```\w+\n(.*?)```|```console(\n.*?)```");
    let steps = block.captures_iter(page).flat_map(|block| match block.get(3) {
        Some(commands) => commands.as_str().split("\n$ ").skip(1).map(command_step).collect(),
        None => vec![Step::Save { name: block[1].to_owned(), contents: block[2].to_owned() }],
    });
    steps.collect()
}

/// Separates a command from its output. A command continues after a backslash, and while a double quote or a here-document
/// is open.
fn command_step(text: &str) -> Step {
    let mut lines = text.split_inclusive('\n');
    let mut command = String::new();
    for line in lines.by_ref() {
        command += line;
        let is_open = if command.contains("<<'END'") {
            line.trim_end() != "END"
        } else {
            line.ends_with("\\\n") || command.matches('"').count() % 2 == 1
        };
        if !is_open {
            break;
        }
    }
    Step::Run { command, output: lines.collect() }
}

/// A temporary working directory. Dropping it stops the cluster that a page has left there.
struct Shell {
    directory: TempDir,
    path: Vec<PathBuf>,
    /// The actual value of each documented [`VARIABLE`].
    variables: BTreeMap<String, String>,
}

impl Shell {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join(".exported"), "").expect("a writable directory");
        Self { directory, path: vec![binary_path("")], variables: BTreeMap::new() }
    }

    /// Adds the programs of a server that `.ci/servers` has installed. Returns `None` if the test must be skipped.
    fn with_programs_of(mut self, server: &str) -> Option<Self> {
        self.path.push(installed(server)?.join("bin"));
        Some(self)
    }

    /// Adds a program that runs `command` with the arguments that it is given.
    fn with_script(mut self, name: &str, command: &Command) -> Self {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words: Vec<String> = words.map(|word| format!("'{}'", word.display())).collect();
        let scripts = self.directory.path().join(".scripts");
        let script = scripts.join(name);
        fs::create_dir_all(&scripts).expect("a writable directory");
        fs::write(&script, format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" "))).expect("a writable directory");
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("the file just written");
        self.path.push(scripts);
        self
    }

    fn with_variable(mut self, documented: &str, actual: &str) -> Self {
        self.variables.insert(documented.to_owned(), actual.to_owned());
        self
    }

    /// Runs a command with the environment variables that earlier commands have exported.
    fn run(&self, command: &str) -> Output {
        let inherited = std::env::var_os("PATH").expect("a PATH");
        let path = std::env::join_paths(self.path.iter().cloned().chain(std::env::split_paths(&inherited)));
        let script = format!("exec 2>&1\n. ~/.exported\ntrap 'export -p > ~/.exported' EXIT\n{command}");
        let mut shell = Command::new("timeout");
        shell.arg(DEADLINE.as_secs().to_string()).args(["sh", "-c", &script]);
        shell.env_clear().env("PATH", path.expect("directories without colons")).env("HOME", self.directory.path());
        shell.current_dir(self.directory.path()).output().expect("a shell")
    }

    /// Replaces each [`VARIABLE`]. An unknown one fails the test, so that no command reaches a server on a default port.
    fn substitute(&self, variable: &Regex, text: &str) -> String {
        let replaced = variable.replace_all(text, |found: &Captures<'_>| {
            let documented = value(found);
            let actual = self.variables.get(documented).unwrap_or_else(|| panic!("{documented} is unknown in {text}"));
            format!("{}{actual}", found[0].trim_end_matches(documented))
        });
        replaced.replace("cluster start", "cluster start --port 0")
    }

    fn follow(mut self, page: &str) {
        let steps = steps(&fs::read_to_string(root().join(page)).expect("a readable page"));
        assert!(!steps.is_empty(), "the page has no commands");
        assert!(self.run(&format!("cp -r '{}/examples' .", root().display())).status.success());
        let directory = self.directory.path().canonicalize().expect("an existing directory");
        let masks = MASKS.map(|(pattern, mask)| (regex(pattern), mask));
        let masked = |output: &str| {
            let output = output.trim_end().replace(directory.to_str().expect("UTF-8"), DOCUMENTED_DIRECTORY);
            masks.iter().fold(output, |output, (pattern, mask)| pattern.replace_all(&output, *mask).into_owned())
        };
        let [variable, polled, failure] = [VARIABLE, POLLED, FAILURE].map(regex);
        for step in steps {
            let (command, expected) = match step {
                Step::Save { name, contents } => {
                    fs::write(directory.join(name), self.substitute(&variable, &contents))
                        .expect("a writable directory");
                    continue;
                }
                Step::Run { command, output } => (self.substitute(&variable, &command), output),
            };
            if polled.is_match(&command) {
                becomes(masked(&expected), || masked(&String::from_utf8_lossy(&self.run(&command).stdout)));
            }
            let result = self.run(&command);
            let output = String::from_utf8(result.stdout).expect("UTF-8");
            assert_eq!(masked(&output), masked(&expected), "{command} printed:\n{output}");
            assert_eq!(result.status.success(), !failure.is_match(&expected), "{command} ended with {}", result.status);
            for (documented, actual) in variable.captures_iter(&expected).zip(variable.captures_iter(&output)) {
                self.variables.insert(value(&documented).to_owned(), value(&actual).to_owned());
            }
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.run("weir cluster stop");
    }
}

/// Returns the value in a match of [`VARIABLE`].
fn value<'a>(found: &Captures<'a>) -> &'a str {
    found.iter().skip(1).flatten().next().expect("a group in each alternative").as_str()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

#[test]
fn the_commands_of_the_readme_print_their_documented_output() {
    if let Some(shell) = Shell::new().with_programs_of("postgres") {
        shell.follow("README.md");
    }
}

#[test]
fn the_commands_of_the_tutorial_print_their_documented_output() {
    Shell::new().follow("docs/getting-started/tutorial.md");
}

#[test]
fn the_guide_to_webhooks_works_as_printed() {
    let shell = Shell::new().with_programs_of("postgres").and_then(|shell| shell.with_programs_of("drivers"));
    if let Some(shell) = shell
        && has_python()
    {
        shell.follow("docs/guides/webhook.md");
    }
}

#[test]
fn the_guide_to_iceberg_works_as_printed() {
    if let Some(shell) = Shell::new().with_programs_of("pyiceberg") {
        shell.follow("docs/guides/iceberg.md");
    }
}

#[test]
fn the_guide_to_postgres_works_as_printed() {
    let Some(shell) = Shell::new().with_programs_of("postgres") else { return };
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let shell = shell.with_variable("5433", &server.port().to_string()).with_variable("example-password", PASSWORD);
    shell.follow("docs/guides/postgres.md");
}

#[test]
fn the_guide_to_kafka_works_as_printed() {
    let Some(kafka) = Kafka::shared() else { return };
    let address = kafka.bootstrap(Listener::Plaintext);
    Shell::new()
        .with_variable("9092", address.rsplit_once(':').expect("a port").1)
        .with_script("kafka-topics.sh", &kafka.tool("org.apache.kafka.tools.TopicCommand"))
        .with_script("kafka-console-producer.sh", &kafka.tool("org.apache.kafka.tools.ConsoleProducer"))
        .with_script("kafka-console-consumer.sh", &kafka.tool("org.apache.kafka.tools.consumer.ConsoleConsumer"))
        .follow("docs/guides/kafka.md");
}

#[test]
fn the_guide_to_changing_a_job_works_as_printed() {
    Shell::new().follow("docs/guides/change-a-job.md");
}

#[test]
fn the_guide_to_bad_records_works_as_printed() {
    Shell::new().follow("docs/guides/bad-records.md");
}

#[test]
fn the_guide_to_files_works_as_printed() {
    Shell::new().follow("docs/guides/files.md");
}

#[test]
fn the_guide_to_ci_works_as_printed() {
    Shell::new().follow("docs/guides/ci.md");
}

#[test]
fn the_guide_to_production_works_as_printed() {
    Shell::new().follow("docs/guides/production.md");
}

#[test]
fn every_guide_has_a_test() {
    for entry in fs::read_dir(root().join("docs/guides")).expect("the guides") {
        let name = entry.expect("a guide").file_name();
        let call = format!("/guides/{}\");", name.display());
        assert!(include_str!("tutorial.rs").contains(&call), "no test follows {}", name.display());
    }
}

#[test]
fn files_and_commands_are_found_in_the_order_of_the_page() {
    let page =
        "```console\n$ a \\\n  b\n1\n$ c\n```\n\n```sh\nd\n```\n\nSave this\nscript as `e.sql`:\n\n```sql\nf\n```\n";
    let run = |command: &str, output: &str| Step::Run { command: command.to_owned(), output: output.to_owned() };
    let save = Step::Save { name: "e.sql".to_owned(), contents: "f\n".to_owned() };
    assert_eq!(steps(page), [run("a \\\n  b\n", "1"), run("c\n", ""), save]);
}
