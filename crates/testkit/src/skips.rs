//! Reports the tests that cannot run, because Rust's test harness counts an early return as a pass.
//!
//! `cargo xtask test` collects the reports in the file that `WEIR_TEST_SKIPS` names, and summarises them. Each line has a
//! kind, a test and a reason, separated by tabs. Without that variable, the lines go to standard error.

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

/// Like [`report`], for a requirement that `.ci/run` cannot install. CI reports the skip and does not fail.
pub fn report_optional(reason: &str) {
    write("skipped", reason);
}

/// Reports that the current test omits some of its cases, because they meet a fault that is not fixed yet.
pub fn report_known_fault(description: &str) {
    write("known fault", description);
}

fn write(kind: &str, reason: &str) {
    // The harness names each thread after its test. Tests of different programs can have the same name.
    let path = env::current_exe().unwrap_or_default();
    let program = path.file_name().unwrap_or_default().display();
    let line = format!("{kind}\t{program} {}\t{reason}\n", thread::current().name().unwrap_or("an unnamed thread"));
    let written = match env::var_os("WEIR_TEST_SKIPS") {
        Some(path) => {
            OpenOptions::new().create(true).append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()))
        }
        // The harness captures `eprintln!`, but not a direct write.
        None => io::stderr().write_all(line.as_bytes()),
    };
    assert!(written.is_ok(), "a skip cannot be reported: {written:?}");
}
