//! Fail points: named locations between the steps of a durable operation, at which a test can crash the process as
//! `kill -9` would.
//!
//! In a debug build, `WEIR_FAIL_POINT=NAME=FILE` makes the process abort when it reaches the fail point NAME. It first
//! creates FILE as proof that the point was reached. In release builds, [`reach`] does nothing.

/// The variable that names a fail point and the file that proves it was reached.
pub const VARIABLE: &str = "WEIR_FAIL_POINT";

/// Aborts the process if the environment selects the fail point `name`.
#[cfg(debug_assertions)]
pub fn reach(name: &str) {
    let Ok(wanted) = std::env::var(VARIABLE) else { return };
    if let Some(proof) = proof(&wanted, name) {
        tracing::error!(fail_point = name, "exiting at a test fail point");
        // Ignore a write error, since the missing file makes the test fail.
        let _written = std::fs::write(proof, name);
        std::process::abort();
    }
}

/// Does nothing in release builds.
#[cfg(not(debug_assertions))]
pub fn reach(_name: &str) {}

/// Returns the file to create if `wanted` selects the fail point `name`.
#[cfg(debug_assertions)]
fn proof<'a>(wanted: &'a str, name: &str) -> Option<&'a str> {
    wanted.split_once('=').filter(|(wanted, _)| *wanted == name).map(|(_, proof)| proof)
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    fn only_the_place_that_was_named_is_one() {
        assert_eq!(proof("delete.files=/tmp/a=b", "delete.files"), Some("/tmp/a=b"));
        assert_eq!(proof("delete.files=/tmp/a", "delete.file"), None);
        assert_eq!(proof("delete.files", "delete.files"), None);
        // No fail point is set in this process's environment.
        reach("delete.files");
    }
}
