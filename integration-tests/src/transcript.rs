//! Replays transcripts against a cluster. A transcript is a file of commands and their exact expected output.
//!
//! A line that begins with `$ ` is a command, and one that begins with `# ` is a comment. The lines after a command are
//! its output. Lines of standard error have the prefix `! `, and a non-zero exit code appears as `exit N`.
//! `UPDATE_TRANSCRIPTS=1` replaces the expected output with the actual output.
//!
//! Only output that varies between runs is normalised before the comparison:
//!
//! - A cluster's directory becomes `DIR`, or another name that the test has chosen.
//! - Job and cluster ids become `ID1`, `ID2` and so on in order of appearance, also within snapshot ids (`sp-ID1-2`).
//!   Commands can use these placeholders.
//! - Timestamps become `TIME` (except those of the input, which are on 2026-01-01), durations become `TOOK`, sizes
//!   other than `0 B` become `SIZE`, and plan hashes become `HASH`. In JSON, sizes, timestamps and durations are
//!   recognised by their keys.
//! - The padding between table columns, which depends on these values, becomes two spaces.
//! - The lines of a timeline are sorted, because several nodes can log at the same instant.

use std::fmt::Write;
use std::path::PathBuf;

use regex::Regex;

use crate::cluster::{Cluster, Ran};

/// A runner that replays transcripts and tracks the placeholders for values that vary between runs.
#[derive(Debug)]
pub struct Transcripts {
    directory: PathBuf,
    filter: Filter,
}

#[derive(Debug)]
struct Filter {
    /// Directories and their placeholders.
    places: Vec<(String, &'static str)>,
    /// Ids of jobs and clusters in the order of their appearance.
    ids: Vec<String>,
    long_id: Regex,
    snapshot_id: Regex,
    moment: Regex,
    rules: Vec<(Regex, &'static str)>,
}

impl Transcripts {
    /// Creates a runner for the transcripts in `directory`, to be replayed against `cluster`.
    pub fn new(directory: impl Into<PathBuf>, cluster: &Cluster) -> Self {
        let rule = |pattern: &str, by| (regex(pattern), by);
        let rules = vec![
            rule("[0-9]+ min [0-9]+ s|[0-9]+[.][0-9]{3} m?s|[0-9]+ ms", "TOOK"),
            rule("(?:[0-9]*[1-9][0-9]*|[0-9]+[.][0-9]) (?:B|KiB|MiB)", "SIZE"),
            rule(r#"("[a-z_]*(?:at_ms|taken_at|next_ms|last_ms)": )[1-9][0-9]*"#, "${1}TIME"),
            rule(r#"("[a-z_]*_us": )[0-9]+"#, "${1}TIME"),
            rule(r#"("(?:age|minimum_interval)": [{][^}]*"used": )[0-9]+"#, "${1}TIME"),
            rule("((?:age|minimum_interval) +)[0-9]+(?:ms|s|min|h)", "${1}TOOK"),
            rule(r#"("(?:[a-z]+_)*bytes(?:_[a-z]+)*": |"checkpoint_reserve": |bytes=)[1-9][0-9]*"#, "${1}SIZE"),
            rule(r#"("(?:stream_)?bytes": [{][^}]*"used": )[1-9][0-9]*"#, "${1}SIZE"),
            rule("( bytes +[-0-9]+ +[0-9]+ +)[1-9][0-9]*( +)[1-9][0-9]*", "${1}SIZE${2}SIZE"),
            rule(r#"((?:plan_hash|graph_hash)": "|plan )[0-9a-f]{16}"#, "${1}HASH"),
            rule(r#"("log_id": "[^"]*@)[0-9]+"#, "${1}TIME"),
            rule(" ms=[0-9]+", " ms=TIME"),
            rule("([^ \n]) {2,}", "$1  "),
        ];
        let filter = Filter {
            places: vec![(cluster.path("").trim_end_matches('/').to_owned(), "DIR")],
            ids: Vec::new(),
            long_id: regex("[0-9a-f]{32}"),
            moment: regex("20[0-9]{2}-[0-9]{2}-[0-9]{2}T[0-9:.]+Z"),
            snapshot_id: regex("(sp|chk|savepoint|job)-([0-9a-f]{8})"),
            rules,
        };
        Self { directory: directory.into(), filter }
    }

    /// Registers `name` as the placeholder for a directory, such as that of another cluster.
    pub fn call(&mut self, directory: String, name: &'static str) {
        self.filter.places.push((directory, name));
    }

    /// Replays `NAME.txt`.
    ///
    /// # Panics
    /// If a command's output differs from the transcript.
    pub fn replay(&mut self, cluster: &Cluster, name: &str) {
        let path = self.directory.join(format!("{name}.txt"));
        let wanted = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut seen = String::new();
        let mut copying = true;
        for line in wanted.lines() {
            match line.strip_prefix("$ weir ") {
                Some(command) => {
                    copying = false;
                    let command = self.filter.real(command);
                    let words = words(&command);
                    let ran = cluster.weir(&words.iter().map(String::as_str).collect::<Vec<_>>());
                    let blank =
                        if seen.is_empty() || seen.ends_with("\n\n") || after_remark(&seen) { "" } else { "\n" };
                    write!(seen, "{blank}{line}\n{}", self.filter.shown(&ran)).expect("a string");
                }
                None if line.starts_with("# ") => {
                    copying = true;
                    let blank = if seen.is_empty() || after_remark(&seen) { "" } else { "\n" };
                    writeln!(seen, "{blank}{line}").expect("a string");
                }
                None if copying && !line.is_empty() => panic!("{}: {line:?} belongs to no command", path.display()),
                None => {}
            }
        }
        if std::env::var_os("UPDATE_TRANSCRIPTS").is_some() {
            return std::fs::write(&path, seen).expect("a writable transcript");
        }
        if let Some(difference) = first_difference(&wanted, &seen) {
            panic!("{}: {difference}", path.display());
        }
    }
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a pattern that compiles")
}

/// Returns whether the last line is a comment.
fn after_remark(text: &str) -> bool {
    text.lines().last().is_some_and(|line| line.starts_with("# "))
}

/// Describes the first difference between two transcripts, with the command that caused it.
fn first_difference(wanted: &str, seen: &str) -> Option<String> {
    let mut command = "";
    let mut wanted_lines = wanted.trim_end().lines();
    let mut seen_lines = seen.trim_end().lines();
    loop {
        let wanted = wanted_lines.next();
        let seen = seen_lines.next();
        if wanted == seen {
            command = wanted.filter(|line| line.starts_with("$ ")).unwrap_or(command);
            wanted?;
            continue;
        }
        let rest: Vec<&str> = seen.into_iter().chain(seen_lines).take(40).collect();
        let wanted = wanted.unwrap_or("nothing more");
        return Some(format!("{command}\nshould print: {wanted}\nbut prints:\n{}", rest.join("\n")));
    }
}

/// Splits a command into words at unquoted spaces.
fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    for character in command.chars() {
        match (quote, character) {
            (Some(open), _) if character == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

impl Filter {
    /// Replaces the placeholders in a command with the real ids and paths.
    fn real(&self, command: &str) -> String {
        let mut text = command.to_owned();
        for (index, id) in self.ids.iter().enumerate().rev() {
            let name = format!("ID{}", index + 1);
            for prefix in ["sp-", "chk-", "savepoint-", "job-"] {
                text = text.replace(&format!("{prefix}{name}"), &format!("{prefix}{}", &id[..8]));
            }
            text = text.replace(&name, id);
        }
        self.places.iter().fold(text, |text, (path, name)| text.replace(name, path))
    }

    /// Returns a command's output with placeholders for variable values.
    fn shown(&mut self, ran: &Ran) -> String {
        let mut text = self.filtered(&ran.stdout);
        for line in self.filtered(&ran.stderr).lines() {
            writeln!(text, "! {line}").expect("a string");
        }
        if ran.code != 0 {
            writeln!(text, "exit {}", ran.code).expect("a string");
        }
        text
    }

    fn filtered(&mut self, text: &str) -> String {
        let mut text = text.to_owned();
        for (path, name) in &self.places {
            text = text.replace(path, name);
        }
        for id in self.long_id.find_iter(&text) {
            // A prefix of this id may already be known from a snapshot id.
            match self.ids.iter_mut().find(|known| id.as_str().starts_with(known.as_str())) {
                Some(known) => id.as_str().clone_into(known),
                None => self.ids.push(id.as_str().to_owned()),
            }
        }
        for (index, id) in self.ids.iter().enumerate() {
            text = text.replace(id, &format!("ID{}", index + 1));
        }
        for found in self.snapshot_id.captures_iter(&text) {
            if !self.ids.iter().any(|known| known.starts_with(&found[2])) {
                self.ids.push(found[2].to_owned());
            }
        }
        let named = |found: &regex::Captures<'_>| {
            let index = self.ids.iter().position(|id| id.starts_with(&found[2])).unwrap_or_default();
            format!("{}-ID{}", &found[1], index + 1)
        };
        let mut text = self.snapshot_id.replace_all(&text, named).into_owned();
        let moment = |found: &regex::Captures<'_>| match &found[0] {
            of_the_input if of_the_input.starts_with("2026-01-01") => of_the_input.to_owned(),
            _ => "TIME".to_owned(),
        };
        text = self.moment.replace_all(&text, moment).into_owned();
        for (pattern, by) in &self.rules {
            text = pattern.replace_all(&text, *by).into_owned();
        }
        sorted_timelines(&text)
    }
}

/// Sorts the lines under a timeline's header.
fn sorted_timelines(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    if let Some(header) = lines.iter().position(|line| line.starts_with("TIME  NODE  LEVEL")) {
        let end = lines[header..].iter().position(|line| line.is_empty()).map_or(lines.len(), |length| header + length);
        lines[header + 1..end].sort_unstable();
    }
    lines.iter().fold(String::new(), |text, line| text + line.trim_end() + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_at_blanks_outside_of_quotes() {
        assert_eq!(words("a 'b c' \"d 'e'\" f=''"), ["a", "b c", "d 'e'", "f="]);
    }

    #[test]
    fn a_difference_is_reported_with_its_command() {
        assert_eq!(first_difference("$ a\n1\n", "$ a\n1\n\n"), None);
        let told = first_difference("$ a\n1\n$ b\n2\n", "$ a\n1\n$ b\n3\n").expect("a difference");
        assert_eq!(told, "$ b\nshould print: 2\nbut prints:\n3");
    }
}
