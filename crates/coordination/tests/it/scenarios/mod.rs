//! Replays scenario files (`testdata/<kind>/*.txt`), which list steps and their expected output.
//!
//! A step is a line that begins with `> `, and the following lines are its expected output. Empty lines and lines that
//! begin with `#` are comments. `UPDATE_SCENARIOS=1` replaces the expected output with the actual output.

use std::fmt::Write;
use std::path::Path;

/// Replays every scenario file of a kind. For each file, `begin` creates a closure that takes a step's words and prints
/// its effects.
pub(crate) fn replay<Step: FnMut(&[&str], &mut String)>(kind: &str, least: usize, begin: impl Fn() -> Step) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(kind);
    let mut files: Vec<_> = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= least, "the scenarios are gone");
    for file in files {
        let expected = std::fs::read_to_string(&file).unwrap();
        let mut actual = String::new();
        let mut take = begin();
        for line in expected.lines() {
            if let Some(step) = line.strip_prefix("> ") {
                writeln!(actual, "{line}").unwrap();
                take(&step.split_whitespace().collect::<Vec<_>>(), &mut actual);
            } else if line.is_empty() || line.starts_with('#') {
                writeln!(actual, "{line}").unwrap();
            }
        }
        if std::env::var_os("UPDATE_SCENARIOS").is_some() {
            std::fs::write(&file, actual).unwrap();
        } else {
            assert_eq!(actual, expected, "{}", file.display());
        }
    }
}
