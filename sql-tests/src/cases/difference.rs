//! Checks the cases that are marked `skipif weir`, in which Weir's result differs from Flink's.
//!
//! In both file formats, Flink's rows are followed by a section with the reason and Weir's complete result:
//!
//! ```text
//! 1 "STRASS"
//! ---- weir: UPPER keeps the last letter.
//! 1 "STRASSE"
//! ```
//!
//! Instead of rows, the result may be the line `no rows`, or `error CODE: message` without the position in the script.

use weir_types::{Error, Result};

use super::SKIPPED;
use super::values::{Exactness, same};

/// The start of Weir's section. The rest of the line is the reason.
const HEADER: &str = "---- weir:";

/// Compares Weir's result with the `expected` lines of a case, and describes the problem if there is one.
pub(super) fn judge(
    expected: &[String],
    is_marked: bool,
    found: Result<Vec<String>>,
    exactness: Exactness,
) -> Option<String> {
    let (flink, section) = split(expected);
    match (is_marked, found) {
        (false, _) if !section.is_empty() => Some(format!("a case with `{HEADER}` must be marked `{SKIPPED}`")),
        (false, Ok(rows)) => same(&rows, flink, exactness).err(),
        (false, Err(error)) => Some(format!("it fails: {error}")),
        (true, found) => {
            let found = lines(found);
            let problem = check_section(flink, section, &found, exactness).err()?;
            Some(format!("{problem}; Weir's result is:\n{}", found.join("\n")))
        }
    }
}

/// Splits the expected lines of a case into Flink's rows and Weir's section, which is empty if the case has none.
pub(super) fn split(expected: &[String]) -> (&[String], &[String]) {
    expected.split_at(expected.iter().position(|line| line.starts_with(HEADER)).unwrap_or(expected.len()))
}

fn check_section(flink: &[String], section: &[String], found: &[String], exactness: Exactness) -> Result<(), String> {
    match section {
        [] | [_] => Err(format!("the case needs `{HEADER} REASON` and a result below it")),
        [header, ..] if header.trim_end() == HEADER => Err(format!("the case needs a reason after `{HEADER}`")),
        [_, weir @ ..] if same(weir, &lines(Ok(flink.to_vec())), exactness).is_ok() => {
            Err(format!("the two expected results are equal, so remove `{SKIPPED}` and Weir's section"))
        }
        [_, weir @ ..] => same(found, weir, exactness),
    }
}

/// Formats a result as it is written in Weir's section.
fn lines(result: Result<Vec<String>>) -> Vec<String> {
    match result {
        // An empty result is spelled out, so that it cannot be confused with a forgotten one.
        Ok(rows) if rows.is_empty() => vec!["no rows".to_owned()],
        Ok(rows) => rows,
        Err(error) => {
            // The position refers to a generated script, and depends on the length of a temporary path.
            let positioned = error.message.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
            let message = positioned.map_or(error.message.as_str(), |(_, message)| message);
            // Paths are made relative, because the location of the repository varies.
            let message = message.replace(concat!(env!("CARGO_MANIFEST_DIR"), "/"), "");
            vec![format!("error {}", Error { message, ..error })]
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::*;

    /// Returns the problem with a case, without the listing of Weir's result.
    fn problem(expected: &str, is_marked: bool, found: Result<&str>) -> Option<String> {
        let rows = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        let problem = judge(&rows(expected), is_marked, found.map(rows), Exactness::Whole)?;
        problem.split(';').next().map(str::to_owned)
    }

    #[test]
    fn marked_case_passes_only_with_the_stated_rows() {
        let case = "1\n---- weir: A reason.\n2";
        assert_eq!(problem(case, true, Ok("2")), None);
        assert_eq!(problem(case, true, Ok("1")).unwrap(), "found `1`, expected `2`");
        assert_eq!(problem(case, true, Ok("")).unwrap(), "found `no rows`, expected `2`");
        assert_eq!(problem(case, true, Err(Error::internal("x"))).unwrap(), "found `error INTERNAL: x`, expected `2`");
        assert_eq!(problem("1\n---- weir: A reason.\nno rows", true, Ok("")), None);
    }

    #[test]
    fn marked_case_passes_only_with_the_stated_error() {
        let case = "1\n---- weir: A reason.\nerror UNSUPPORTED: x";
        assert_eq!(problem(case, true, Err(Error::new(Code::Unsupported, "line 2, column 7: x"))), None);
        assert!(problem(case, true, Err(Error::new(Code::Unsupported, "x y"))).is_some());
        assert!(problem(case, true, Err(Error::internal("x"))).is_some());
        assert!(problem(case, true, Ok("2")).is_some());
    }

    #[test]
    fn incomplete_or_needless_section_is_rejected() {
        let incomplete = "the case needs `---- weir: REASON` and a result below it";
        let equal = "the two expected results are equal, so remove `skipif weir` and Weir's section";
        for (case, is_marked, found, expected) in [
            ("1", true, "2", incomplete),
            ("1\n---- weir: A reason.", true, "", incomplete),
            ("1\n---- weir: \n2", true, "2", "the case needs a reason after `---- weir:`"),
            ("1\n2\n---- weir: A reason.\n2.0\n1", true, "1\n2", equal),
            ("---- weir: A reason.\nno rows", true, "", equal),
            ("1\n---- weir: A reason.\n2", false, "1", "a case with `---- weir:` must be marked `skipif weir`"),
        ] {
            assert_eq!(problem(case, is_marked, Ok(found)).as_deref(), Some(expected), "{case}");
        }
    }
}
