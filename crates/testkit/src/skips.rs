//! Reports the tests that cannot run, because Rust's test harness counts an early return as a pass.
//!
//! `cargo xtask test` collects the reports in the file `notes` of the test's directory, and summarises them. With plain
//! `cargo test`, they go to standard error.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::{env, thread};

/// Reports that the current test is skipped. `reason` names the missing requirement and the remedy.
///
/// # Panics
/// If `CI` is set, because CI must not skip tests.
pub fn report(reason: &str) {
    assert!(env::var_os("CI").is_none(), "CI is set, so this test must not be skipped. {reason}");
    report_optional(reason);
}

/// Like [`report`], for a requirement that this run does not provide by design. The skip is no failure in CI.
pub fn report_optional(reason: &str) {
    write("skipped", reason);
}

/// Reports that the current test omits some of its cases, because they meet a fault that is not fixed yet.
pub fn report_known_fault(description: &str) {
    write("known fault", description);
}

fn write(kind: &str, reason: &str) {
    let line = format!("{kind}: {reason}\n");
    let written = match crate::external::test_directory() {
        Some(directory) => {
            let file = OpenOptions::new().create(true).append(true).open(directory.join("notes"));
            file.and_then(|mut file| file.write_all(line.as_bytes()))
        }
        // The harness names each thread after its test. It captures `eprintln!`, but not a direct write.
        None => write!(io::stderr(), "{}: {line}", thread::current().name().unwrap_or("an unnamed thread")),
    };
    assert!(written.is_ok(), "a skip cannot be reported: {written:?}");
}
