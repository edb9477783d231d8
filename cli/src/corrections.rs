//! Proposes a valid command line for one that was written from the habits of `flink`, `psql`, `duckdb` or `kubectl`.
//!
//! Invariant: a proposal has been parsed successfully.

use clap::error::{ContextKind, ErrorKind};
use weir_types::{Code, Error};

/// The command that precedes a rejected word, or none; the spellings of that word; and the replacement of both.
const REPLACEMENTS: &[(&str, &[&str], &[&str])] = &[
    ("", &["jobs", "ls", "ps"], &["list"]),
    ("", &["jobs"], &[]),
    ("", &["jobs"], &["job"]),
    ("", &["show", "describe", "info", "status"], &["job", "show"]),
    ("", &["log", "logs"], &["job", "log"]),
    ("", &["history"], &["job", "history"]),
    ("", &["status"], &["cluster", "status"]),
    ("", &["start", "up"], &["cluster", "start"]),
    ("", &["down"], &["cluster", "stop"]),
    ("", &["submit", "deploy"], &["run"]),
    ("", &["kill"], &["cancel"]),
    ("", &["restart"], &["resume"]),
    ("", &["shell", "query"], &["sql"]),
    ("", &["tables"], &["sql", "-e", "SHOW TABLES"]),
    ("", &["streams", "topics"], &["stream", "list"]),
    ("", &["streams", "topic", "topics"], &["stream"]),
    ("", &["snapshot", "savepoints", "checkpoints"], &["snapshots", "list"]),
    ("", &["snapshot", "savepoints", "checkpoints"], &["snapshots"]),
    ("", &["version"], &["--version"]),
    ("job", &["ls"], &["list"]),
    ("job", &["submit"], &["run"]),
    ("job", &["describe", "info", "status"], &["job", "show"]),
    ("stream", &["tail", "consume"], &["stream", "read", "--follow"]),
    ("stream", &["write", "produce"], &["stream", "append"]),
    ("stream", &["show"], &["stream", "describe"]),
    ("run", &["-f", "--file"], &["run"]),
    ("run", &["-e", "--execute"], &["sql", "-e"]),
    ("sql", &["-c", "--command"], &["sql", "-e"]),
    ("sql", &["--csv"], &["sql", "--format", "csv"]),
];

/// Returns the hint for the `arguments` that `error` has rejected, which exclude the program's name.
pub(crate) fn hint(error: &clap::Error, arguments: &[String]) -> Option<String> {
    let rejected = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let rejected = rejected?.to_string();
    let index = arguments.iter().rposition(|argument| *argument == rejected)?;
    let proposal = candidates(arguments, index).into_iter().find(|candidate| is_valid(candidate))?;
    let words: Vec<_> = proposal.iter().map(|word| quoted(word)).collect();
    Some(format!("Run `weir {}`.", words.join(" ")))
}

/// Adds a hint to the error of `weir savepoint JOB` or `weir checkpoint JOB` if the unknown job was meant as a subcommand.
pub(crate) fn for_snapshot_of(job: &str, error: Error) -> Error {
    let command = match job {
        _ if error.code != Code::NotFound => return error,
        "list" | "ls" => "list",
        "show" | "describe" => "show SNAPSHOT",
        "delete" | "rm" => "delete SNAPSHOT",
        _ => return error,
    };
    error.with_hint(format!("This command takes a snapshot of a job. Did you mean `weir snapshots {command}`?"))
}

/// Returns the possible corrections of the word at `index`, the most likely first.
fn candidates(arguments: &[String], index: usize) -> Vec<Vec<&str>> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let word = arguments[index];
    let position = |command: &str| arguments[..index].iter().position(|argument| *argument == command);
    let mut candidates = Vec::new();
    for (command, _, replacement) in REPLACEMENTS.iter().filter(|(_, words, _)| words.contains(&word)) {
        // The options between the command and the word stay before the option that replaces the word.
        let Some(start) = position(command).or(command.is_empty().then_some(index)) else { continue };
        let between = arguments.get(start + 1..index).unwrap_or_default();
        let (commands, options) =
            replacement.split_at(replacement.iter().take_while(|word| !word.starts_with('-')).count());
        candidates.push([&arguments[..start], commands, between, options, &arguments[index + 1..]].concat());
    }
    let with = |added: &'static str| [&arguments[..index], &[added], &arguments[index..]].concat();
    let is_script = word.ends_with(".sql") || std::path::Path::new(word).is_file();
    if let Some(job) = position("job") {
        candidates.push([&arguments[..job], &arguments[job + 1..]].concat());
        candidates.push(with("show"));
    } else if position("sql").is_some() && is_script {
        candidates.push(with("-f"));
    } else if position("sql").is_some() && word.contains(' ') {
        candidates.push(with("-e"));
    } else if position("rescale").is_some() {
        candidates.push(with("-p"));
    } else if word.ends_with(".sql") {
        candidates.push(with("run"));
    }
    candidates
}

fn is_valid(arguments: &[&str]) -> bool {
    let parsed = crate::command().version("").try_get_matches_from(["weir"].iter().chain(arguments));
    parsed.map_or_else(|error| error.kind() == ErrorKind::DisplayVersion, |_| true)
}

/// Quotes a word for a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|character| character.is_alphanumeric() || "-_./:=,@+".contains(character));
    if is_plain && !word.is_empty() { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(line: &str) -> Option<String> {
        let arguments: Vec<String> = line.split(' ').map(|word| word.replace('_', " ")).collect();
        let parsed = crate::command().try_get_matches_from(["weir".to_owned()].iter().chain(&arguments));
        hint(&parsed.unwrap_err(), &arguments)
    }

    #[test]
    fn a_subcommand_in_place_of_a_job_points_to_the_commands_for_snapshots() {
        for (job, command) in [("ls", "list"), ("show", "show SNAPSHOT"), ("rm", "delete SNAPSHOT")] {
            let hint = for_snapshot_of(job, Error::not_found("no job")).hint.unwrap();
            assert!(hint.ends_with(&format!("`weir snapshots {command}`?")), "{hint}");
            assert!(is_valid(&Vec::from_iter(["snapshots"].into_iter().chain(command.split(' ')))));
        }
        assert_eq!(for_snapshot_of("clicks", Error::not_found("no job")).hint, None);
        assert_eq!(for_snapshot_of("list", Error::unavailable("no cluster")).hint, None);
    }

    #[test]
    fn the_habits_of_other_programs_get_a_valid_command() {
        for (mistake, correction) in [
            ("sql a.sql", "sql -f a.sql"),
            ("sql SELECT_'a'", r"sql -e 'SELECT '\''a'\'''"),
            ("sql -n 1 -c SELECT_1", "sql -n 1 -e 'SELECT 1'"),
            ("sql --csv -f a.sql", "sql --format csv -f a.sql"),
            ("a.sql", "run a.sql"),
            ("run -d -f a.sql", "run -d a.sql"),
            ("run -e SELECT_1", "sql -e 'SELECT 1'"),
            ("submit a.sql", "run a.sql"),
            ("job list -a", "list -a"),
            ("--json jobs list", "--json list"),
            ("jobs", "list"),
            ("job cancel clicks", "cancel clicks"),
            ("job clicks", "job show clicks"),
            ("logs clicks", "job log clicks"),
            ("status", "cluster status"),
            ("status clicks", "job show clicks"),
            ("rescale clicks 2", "rescale clicks -p 2"),
            ("streams", "stream list"),
            ("stream tail a/b", "stream read --follow a/b"),
            ("snapshot list", "snapshots list"),
            ("tables", "sql -e 'SHOW TABLES'"),
            ("version", "--version"),
        ] {
            assert_eq!(proposal(mistake), Some(format!("Run `weir {correction}`.")), "{mistake}");
        }
        for mistake in ["lsit", "sql --nothing", "kill", "job shwo clicks"] {
            assert_eq!(proposal(mistake), None, "{mistake}");
        }
    }
}
