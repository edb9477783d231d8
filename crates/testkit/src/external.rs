//! Decides whether a test may use a server or a tool that is not part of a Rust toolchain, and fetches it if necessary.
//!
//! | Command | `WEIR_TEST_EXTERNAL` | A test that needs an external program |
//! |---|---|---|
//! | `cargo xtask test` | `skip` | is skipped, so that every machine runs the same tests |
//! | `cargo xtask test --all` | `fetch` | fetches the program, unless `WEIR_TEST_SERVERS` provides the servers |
//! | `cargo test` | unset | runs if the program is installed |

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::skips;

fn is_mode(mode: &str) -> bool {
    env::var_os("WEIR_TEST_EXTERNAL").is_some_and(|actual| actual == mode)
}

/// Returns whether tests may use external programs, and reports a skip otherwise.
pub fn is_enabled() -> bool {
    if is_mode("skip") {
        skips::report_optional("These tests need an external server or tool. Add --all to run them.");
        return false;
    }
    true
}

/// Installs the pinned version of a server, if this run fetches servers. A failure leaves the server missing.
pub(crate) fn fetch(name: &str) {
    if !is_mode("fetch") || env::var_os("WEIR_TEST_SERVERS").is_some() {
        return;
    }
    // Without a network, every test would otherwise wait for a download of its own to fail.
    let marker = env::var_os("WEIR_TEST_RUN").map(|run| Path::new(&run).join(format!("{name}.attempted")));
    if marker.as_deref().is_some_and(Path::exists) {
        return;
    }
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci/servers"));
    // The script needs the real Python, even if the test does not.
    let path = env::var_os("PATH").unwrap_or_default();
    let stubs = test_directory();
    let path = env::join_paths(env::split_paths(&path).filter(|directory| Some(directory) != stubs.as_ref()));
    let status = script.args(["--best-effort", name]).env("PATH", path.unwrap_or_default()).status();
    if let Err(error) = status.and_then(|_| marker.map_or(Ok(()), |marker| std::fs::write(marker, ""))) {
        eprintln!("could not fetch {name}: {error}");
    }
}

/// Removes the stub with which `cargo xtask test` hides a program from the tests that have not asked for it.
pub(crate) fn reveal(program: &str) {
    if let Some(directory) = test_directory() {
        let _was_hidden = std::fs::remove_file(directory.join(program));
    }
}

/// Returns the directory that `cargo xtask test` has created for the current test.
pub(crate) fn test_directory() -> Option<PathBuf> {
    env::var_os("WEIR_TEST_DIRECTORY").map(PathBuf::from)
}
