//! Checks the project rules that neither rustc nor clippy checks:
//!
//! - Files have a header, stay within the size limit, and contain no leftover markers.
//! - There are no symbolic links, and no module has a path attribute.
//! - Crates have only the permitted dependencies, and only the permitted code uses the network.
//! - A dependency has the same features in every build.
//! - Debug assertions are enabled in every crate that has some.
//! - The pages that list error codes and metrics are complete.
//! - The paths and links that pages mention exist.
//! - A test ends a process at every fail point.

mod crates;
mod features;
mod network;
mod paths;

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::run;
use crates::Source;

const LINES_MAX: usize = 700;

/// Words and paths that must not be committed. They are split here so that this file passes the check.
const LEFTOVERS: [(&str, &str); 6] = [
    (concat!("TO", "DO"), "leftover"),
    (concat!("FIX", "ME"), "leftover"),
    (concat!("XX", "X"), "leftover"),
    (concat!("/wo", "rk/"), "a path of one machine"),
    (concat!("/ho", "me/"), "a path of one machine"),
    (concat!("/ro", "ot/"), "a path of one machine"),
];

/// Runs all checks.
pub(crate) fn check() -> Result<()> {
    let files = tracked_files()?;
    let mut problems = Vec::new();
    let mut metrics = BTreeSet::new();
    let mut fail_points = BTreeSet::new();
    let mut suites = String::new();
    let mut sources = Vec::new();
    let mut pages = Vec::new();
    for path in &files {
        if run::root().join(path).is_symlink() {
            problems.push(format!("{path}: is a symbolic link: use a regular file"));
            continue;
        }
        let Ok(text) = std::fs::read_to_string(run::root().join(path)) else { continue };
        leftovers(path, &text, &mut problems);
        if path.ends_with(".rs") {
            source(path, &text, &mut problems);
            metrics.extend(metric_names(&text));
            fail_points.extend(quoted(&text, concat!("failpoint::", "reach(")));
            fail_points.extend(quoted(&text, concat!("turn.", "reach(")));
            if path.starts_with("integration-tests/tests/") {
                suites.push_str(&text);
            }
            sources.push(Source { path: path.clone(), text });
        } else if path.ends_with(".md") {
            pages.push(Source { path: path.clone(), text });
        }
    }
    crates::check(&sources, &mut problems)?;
    problems.extend(sources.iter().filter_map(network::beside));
    let manifest = std::fs::read_to_string(run::root().join("Cargo.toml"))?;
    problems.extend(sources.iter().filter_map(|source| disabled_assertion(source, &manifest)));
    paths::check(&files, &pages, &sources, &mut problems);
    let codes = std::fs::read_to_string(run::root().join("crates/types/src/error.rs"))?;
    listed("docs/operations/errors.md", error_codes(&codes), &mut problems)?;
    listed("docs/operations/metrics.md", metrics, &mut problems)?;
    let untested = fail_points.iter().filter(|name| !suites.contains(&format!("\"{name}\"")));
    problems.extend(untested.map(|name| format!("fail point {name}: no test ends a process there")));
    if problems.is_empty() {
        println!("tidy: {} files are in order", files.len());
        return Ok(());
    }
    for problem in &problems {
        println!("{problem}");
    }
    bail!("tidy found {} problems", problems.len());
}

/// Reports a file whose debug assertions no test would evaluate.
fn disabled_assertion(source: &Source, manifest: &str) -> Option<String> {
    let directory = source.path.trim_start_matches("crates/").split('/').next()?;
    let setting = format!("weir-{directory}.debug-assertions = true");
    (source.text.contains(concat!("debug_", "assert")) && !manifest.contains(&setting))
        .then(|| format!("{}: has debug assertions: add `{setting}` to the dev profile", source.path))
}

/// Every file that is, or is about to be, committed.
fn tracked_files() -> Result<Vec<String>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard"]).current_dir(run::root());
    let output = git.output().context("could not start git")?;
    if !output.status.success() {
        bail!("git could not list the files: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect())
}

fn leftovers(path: &str, text: &str, problems: &mut Vec<String>) {
    if matches!(path, "Cargo.lock" | "LICENSE") {
        return;
    }
    for (number, line) in (1..).zip(text.lines()) {
        for (word, what) in LEFTOVERS {
            if has_word(line, word) {
                problems.push(format!("{path}:{number}: {word} is {what}"));
            }
        }
    }
}

/// Returns whether `line` contains `word` as a whole word.
fn has_word(line: &str, word: &str) -> bool {
    let is_part = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
    line.match_indices(word).any(|(start, _)| {
        let before = line[..start].chars().next_back();
        let after = line[start + word.len()..].chars().next();
        word.starts_with('/') && !is_part(before) || !word.starts_with('/') && !is_part(before) && !is_part(after)
    })
}

fn source(path: &str, text: &str, problems: &mut Vec<String>) {
    if !text.starts_with("//!") {
        problems.push(format!("{path}:1: does not open with `//!`: what is this file for, what does it promise?"));
    }
    for (number, line) in (1..).zip(text.lines()) {
        if is_path_attribute(line) {
            problems.push(format!("{path}:{number}: has a path attribute: move the module to its default location"));
        }
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        problems.push(format!("{path}: has {lines} lines, more than {LINES_MAX}: split it"));
    }
}

fn is_path_attribute(line: &str) -> bool {
    let line: String = line.split_whitespace().collect();
    line.starts_with("#[") && (line.contains("#[path=") || line.starts_with("#[cfg_attr(") && line.contains(",path="))
}

/// Returns the metric names passed to `counter!`, `gauge!` and `histogram!`, excluding test metrics.
fn metric_names(text: &str) -> Vec<String> {
    ["counter!(", "gauge!(", "histogram!("]
        .into_iter()
        .flat_map(|call| quoted(text, call))
        .filter(|name| name.starts_with("weir_") && !name.starts_with("weir_test_"))
        .collect()
}

/// The names in quotes that follow `call`.
fn quoted(text: &str, call: &str) -> Vec<String> {
    let name = |(start, _)| text[start + call.len()..].trim_start().strip_prefix('"')?.split_once('"');
    text.match_indices(call).filter_map(name).map(|(name, _)| name.to_owned()).collect()
}

/// The names that `Code::as_str` returns.
fn error_codes(source: &str) -> BTreeSet<String> {
    let arms = source.lines().filter_map(|line| line.trim().strip_prefix("Code::")?.split_once(" => \""));
    arms.filter_map(|(_, rest)| rest.strip_suffix("\",")).map(str::to_owned).collect()
}

/// Checks that a page lists each name in backticks.
fn listed(page: &str, names: impl IntoIterator<Item = String>, problems: &mut Vec<String>) -> Result<()> {
    let text = std::fs::read_to_string(run::root().join(page)).with_context(|| format!("could not read {page}"))?;
    let missing = names.into_iter().filter(|name| !text.contains(&format!("`{name}`")));
    problems.extend(missing.map(|name| format!("{page}: does not list `{name}`")));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftovers_are_whole_words_and_paths() {
        let word = concat!("TO", "DO");
        assert!(has_word(&format!("// {word}: later"), word));
        assert!(!has_word(&format!("MAS{word}N"), word));
        let path = concat!("/ho", "me/");
        assert!(has_word(&format!("cd {path}me"), path));
        assert!(!has_word(&format!("example.org{path}page"), path));
    }

    #[test]
    fn a_source_needs_its_header_and_a_bounded_size() {
        let mut problems = Vec::new();
        source("a.rs", "//! Fine.\n", &mut problems);
        assert!(problems.is_empty());
        source("b.rs", &"fn x() {}\n".repeat(LINES_MAX + 1), &mut problems);
        assert_eq!(problems.len(), 2);
    }

    #[test]
    fn codes_and_metrics_are_found_in_source() {
        let codes = error_codes("            Code::NotFound => \"NOT_FOUND\",\n            _ => \"X\",\n");
        assert_eq!(codes.into_iter().collect::<Vec<_>>(), ["NOT_FOUND"]);
        let text =
            "metrics::counter!(\"weir_a_total\");\nhistogram!(\n    \"weir_b_seconds\", 1);\ngauge!(\"weir_test_c\")";
        assert_eq!(metric_names(text), ["weir_a_total", "weir_b_seconds"]);
    }

    #[test]
    fn path_attributes_are_found() {
        let lines = [r#"  #[path = "a.rs"]"#, r#"#[cfg_attr(test, path = "a.rs")]"#, "let path = 1;"];
        assert_eq!(lines.map(is_path_attribute), [true, true, false]);
    }
}
