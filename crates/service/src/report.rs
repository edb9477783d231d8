//! Reports a process's fatal error on stderr and maps it to a distinct exit code for scripts.

use std::fmt::Write as _;
use std::io::{IsTerminal, Write as _};
use std::process::ExitCode;

use weir_types::{Code, Error, Result};

use crate::escape;

/// Returns the exit code for an error code, as listed in `docs/operations/errors.md`. Success is 0, and an invalid
/// command line also exits with 2.
pub fn exit_code(code: Code) -> u8 {
    match code {
        Code::InvalidArgument => 2,
        Code::InvalidSql => 3,
        Code::Unsupported => 4,
        Code::MalformedRecord => 5,
        Code::NotFound => 6,
        Code::AlreadyExists => 7,
        Code::FailedPrecondition => 8,
        Code::Fenced => 9,
        Code::OffsetTruncated => 10,
        Code::SequenceGap => 11,
        Code::QuotaExceeded => 12,
        Code::GroupLimitExceeded => 13,
        Code::GroupInUse => 14,
        Code::ResourceExhausted => 15,
        Code::Timeout => 16,
        Code::Unavailable => 17,
        Code::Cancelled => 18,
        Code::Corrupt => 19,
        Code::Io => 20,
        Code::Unrestorable => 21,
        Code::DuplicateOutput => 23,
        Code::NotLeader => 22,
        Code::Unauthenticated => 24,
        Code::PermissionDenied => 25,
        Code::OutputLost => 26,
        _ => 1,
    }
}

/// Converts the result of `main` to an exit code, reporting any error on stderr and in the log.
pub fn exit(result: Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "process failed");
            report(&error);
            ExitCode::from(exit_code(error.code))
        }
    }
}

/// Like `exit`, but prints the error on stderr as one line of JSON, in the format of HTTP error responses.
pub fn exit_in_json(result: Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&json_line(&error));
            ExitCode::from(exit_code(error.code))
        }
    }
}

/// Formats an error as one line of JSON.
pub fn json_line(error: &Error) -> String {
    format!("{}\n", serde_json::json!({ "error": error }))
}

/// Prints a human-readable error on stderr. On a terminal, the first word is red.
pub fn report(error: &Error) {
    let stderr = std::io::stderr();
    let text = render(error);
    let plain = !stderr.is_terminal() || std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    match text.strip_prefix("error") {
        Some(rest) if !plain => say_unescaped(&format!("\x1b[1;31merror\x1b[0m{}", escape::lines(rest))),
        _ => say(&text),
    }
}

/// Prints text on stderr with its control characters escaped. Ignores write errors such as a closed pipe
/// (`2>&1 | head`).
pub fn say(text: &str) {
    say_unescaped(&escape::lines(text));
}

/// Like [`say`], for text with the program's own terminal sequences. The caller must escape any untrusted part.
pub fn say_unescaped(text: &str) {
    let _closed = std::io::stderr().write_all(text.as_bytes());
}

/// Formats an error in human-readable form, with a trailing newline:
///
/// ```text
/// error[NOT_FOUND]: stream "a/b" does not exist
///   detail: scope a has no streams
///   hint: Create it with `weir stream create a/b`.
/// ```
pub fn render(error: &Error) -> String {
    let Error { code, message, detail, hint, facts: _ } = error;
    let mut text = format!("error[{code}]: {message}\n");
    for (name, part) in [("detail", detail), ("hint", hint)] {
        let Some(part) = part else { continue };
        // Further lines, such as the excerpt of a configuration file, keep their own alignment.
        let shown = part.replace('\n', "\n    ");
        let gap = if part.contains('\n') { "\n    " } else { " " };
        let _infallible = writeln!(text, "  {name}:{gap}{shown}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detail_and_hint_follow_the_message() {
        let error = Error::not_found("stream \"a/b\" does not exist").with_detail("one\n  two").with_hint("Create it.");
        assert_eq!(
            render(&error),
            "error[NOT_FOUND]: stream \"a/b\" does not exist\n  detail:\n    one\n      two\n  hint: Create it.\n"
        );
        assert_eq!(render(&Error::internal("x")), "error[INTERNAL]: x\n");
    }

    #[test]
    fn an_error_for_programs_is_one_line() {
        let line = json_line(&Error::not_found("no\nsuch").with_hint("x"));
        assert_eq!(line, "{\"error\":{\"code\":\"NOT_FOUND\",\"hint\":\"x\",\"message\":\"no\\nsuch\"}}\n");
    }

    #[test]
    fn every_code_is_documented_with_its_own_exit_code() {
        let page = include_str!("../../../docs/operations/errors.md");
        let mut seen = std::collections::BTreeSet::new();
        for code in Code::ALL {
            let row = page.lines().find(|line| line.starts_with(&format!("| `{code}` |")));
            let row = row.unwrap_or_else(|| panic!("docs/operations/errors.md does not list {code}"));
            let columns: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
            assert_eq!(columns.len(), 5, "{row}");
            assert_eq!(columns[4], exit_code(code).to_string(), "{row}");
            assert_eq!(columns[3], crate::http::status(code).as_u16().to_string(), "{row}");
            assert!(seen.insert(exit_code(code)), "{code} shares its exit code");
        }
    }
}
