//! Runs the `console` blocks of the README and the tutorial in a shell, and compares their output with the pages.
//!
//! The commands run as written, except that the cluster uses free ports, and the snapshot ids and URLs on the page are
//! replaced with the actual ones. Ids, ports, wall-clock times, durations and sizes are masked before the comparison.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use regex::Regex;
use tempfile::TempDir;
use weir_integration_tests::cluster::{DEADLINE, binary_path};
use weir_testkit::programs::{find_installed, installed};

use crate::support::capture::becomes;

/// The working directory that the pages show.
const DOCUMENTED_DIRECTORY: &str = "/tmp/weir-tutorial";

/// The patterns of output that varies between runs, with their replacements.
const MASKS: [(&str, &str); 8] = [
    ("[0-9a-f]{32}", "ID"),
    // Periodic checkpoints affect the number of a savepoint.
    ("(sp|savepoint)-[0-9a-f]{8}-[0-9]+", "${1}-ID"),
    (r"127\.0\.0\.1:[0-9]+", "ADDRESS"),
    (r" [0-9-]{10}T[0-9:.]+Z", " TIME"),
    (r" (?:[0-9]+ min )?[0-9.]+ ?(?:µs|ms|s)\b", " DURATION"),
    ("[0-9.]+ KiB", "SIZE"),
    (" +", " "),
    ("(?m) $", ""),
];

/// A shell command and its documented output.
struct Step {
    command: String,
    output: String,
}

fn steps(page: &str) -> Vec<Step> {
    let blocks = page.split("```console").skip(1).map(|rest| rest.split_once("```").expect("a closing fence").0);
    blocks.flat_map(|block| block.split("\n$ ").skip(1)).map(step).collect()
}

/// Separates a command from its output. A command continues while a double quote or a here-document is open.
fn step(text: &str) -> Step {
    let mut lines = text.split_inclusive('\n');
    let mut command = String::new();
    for line in lines.by_ref() {
        command += line;
        let is_open =
            if command.contains("<<'END'") { line.trim_end() != "END" } else { command.matches('"').count() % 2 == 1 };
        if !is_open {
            break;
        }
    }
    Step { command, output: lines.collect() }
}

/// A temporary working directory. Dropping it stops the cluster that a failed test has left there.
struct Shell {
    directory: TempDir,
}

impl Shell {
    fn run(&self, command: &str) -> Output {
        let clients = find_installed("postgres").unwrap_or_default().join("bin");
        let path =
            format!("{}:{}:{}", binary_path("").display(), std::env::var("PATH").expect("a PATH"), clients.display());
        let mut shell = Command::new("timeout");
        shell.arg(DEADLINE.as_secs().to_string()).args(["sh", "-c", &format!("exec 2>&1\n{command}")]);
        shell.env_clear().env("PATH", path).env("HOME", self.directory.path()).current_dir(self.directory.path());
        shell.output().expect("a shell")
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.run("weir cluster stop");
    }
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

fn follow(page: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join(page)).expect("a readable page");
    let shell = Shell { directory: tempfile::tempdir().expect("a temporary directory") };
    let directory = shell.directory.path().canonicalize().expect("an existing directory");
    assert!(shell.run(&format!("cp -r '{}/examples' .", root.display())).status.success());
    for file in regex("(?s)Save this statement as `([^`]+)`:\n\n```sql\n(.*?)```").captures_iter(&page) {
        fs::write(directory.join(&file[1]), &file[2]).expect("a writable directory");
    }
    let masks = MASKS.map(|(pattern, mask)| (regex(pattern), mask));
    let masked = |output: &str| {
        let output = output.trim_end().replace(directory.to_str().expect("UTF-8"), DOCUMENTED_DIRECTORY);
        masks.iter().fold(output, |output, (pattern, mask)| pattern.replace_all(&output, *mask).into_owned())
    };
    let variable = regex("sp-[0-9a-f]{8}-[0-9]+|postgresql://\\S+");
    let mut replacements = BTreeMap::from([("cluster start".to_owned(), "cluster start --port 0".to_owned())]);
    let steps = steps(&page);
    assert!(!steps.is_empty(), "the page has no commands");
    for step in steps {
        let command = replacements.iter().fold(step.command, |command, (from, to)| command.replace(from, to));
        if command.starts_with("psql") {
            // A materialized table shows a prefix of its input until its job has caught up.
            becomes(masked(&step.output), || masked(&String::from_utf8_lossy(&shell.run(&command).stdout)));
        }
        let result = shell.run(&command);
        let output = String::from_utf8(result.stdout).expect("UTF-8");
        assert!(result.status.success(), "{command} failed with {}:\n{output}", result.status);
        assert_eq!(masked(&output), masked(&step.output), "{command} printed:\n{output}");
        for (documented, actual) in variable.find_iter(&step.output).zip(variable.find_iter(&output)) {
            replacements.insert(documented.as_str().to_owned(), actual.as_str().to_owned());
        }
    }
}

#[test]
fn the_commands_of_the_readme_print_their_documented_output() {
    if installed("postgres").is_some() {
        follow("README.md");
    }
}

#[test]
fn the_commands_of_the_tutorial_print_their_documented_output() {
    follow("docs/getting-started/tutorial.md");
}
