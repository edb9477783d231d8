//! Builds the test programs of the workspace, and lists their tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::selection::is_slow;
use crate::run::{Profile, cargo, output_of, root};

pub(super) struct Test {
    /// The directory of the package, the program and the name, as in `state::lib::tables::tests::a_page_grows`.
    pub(super) id: String,
    /// The name within the program.
    pub(super) name: String,
    pub(super) program: PathBuf,
    /// The directory of the package, in which its tests run.
    pub(super) directory: PathBuf,
}

/// Returns all tests that are not marked as ignored. The slow groups come first, so that a run ends with short tests
/// on all cores.
pub(super) fn build(profile: Profile) -> Result<Vec<Test>> {
    let mut command = cargo();
    command.args([
        "test",
        "--workspace",
        "--locked",
        "--tests",
        "--no-run",
        "--message-format=json-render-diagnostics",
    ]);
    let mut tests = Vec::new();
    for line in output_of(command.args(profile.flags()))?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message["profile"]["test"] == true {
            tests.extend(list(&message)?);
        }
    }
    tests.sort_by_cached_key(|test| (!is_slow(&test.id), test.id.clone()));
    Ok(tests)
}

/// Lists the tests of the program that a message of Cargo describes.
fn list(artifact: &Value) -> Result<Vec<Test>> {
    let string = |pointer| {
        artifact.pointer(pointer).and_then(Value::as_str).with_context(|| format!("{artifact} has no {pointer}"))
    };
    let program = string("/executable")?;
    let directory = Path::new(string("/manifest_path")?).parent().context("a manifest has no directory")?;
    let package = directory.strip_prefix(root())?;
    let package = package.strip_prefix("crates").unwrap_or(package).display();
    let target = match string("/target/kind/0")? {
        "test" => string("/target/name")?,
        kind => kind,
    };
    let all = output_of(Command::new(program).arg("--list"))?;
    let ignored = output_of(Command::new(program).args(["--list", "--ignored"]))?;
    let names = all.lines().filter(|line| !ignored.lines().any(|other| other == *line));
    let test = |name: &str| Test {
        id: format!("{package}::{target}::{name}"),
        name: name.to_owned(),
        program: program.into(),
        directory: directory.to_owned(),
    };
    Ok(names.filter_map(|line| line.strip_suffix(": test")).map(test).collect())
}
