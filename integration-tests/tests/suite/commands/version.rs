//! Tests the output of `--version`.

use std::process::Command;

use weir_integration_tests::cluster::binary_path;
use weir_types::release::PROTOCOL;

#[test]
fn every_program_prints_its_version_commit_and_protocol() {
    for program in ["weir", "weir-jobmanager", "weir-taskmanager", "weir-store"] {
        let output = Command::new(binary_path(program)).arg("--version").output().expect("a program");
        let printed = String::from_utf8_lossy(&output.stdout);
        let commit = printed
            .strip_prefix(&format!("{program} {} (commit ", env!("CARGO_PKG_VERSION")))
            .and_then(|rest| rest.strip_suffix(&format!(", protocol {PROTOCOL})\n")));
        assert!(output.status.success() && commit.is_some_and(|commit| !commit.is_empty()), "{printed}");
    }
}
