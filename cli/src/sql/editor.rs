//! The line editor of the SQL shell, with multi-line statements, persistent history, tab completion and syntax
//! highlighting.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::history::{FileHistory, History};
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Context, Helper};
use weir_service::report;
use weir_types::{Code, Error, Result};

use super::complete::{self, Names};
use super::paint;
use super::prompt::is_whole;

/// The maximum number of history entries.
const HISTORY_MAX: usize = 1000;

/// The user's input at the prompt.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// Complete statements.
    Text(String),
    /// Ctrl-C, which discards the input.
    Dropped,
    /// Ctrl-D.
    End,
}

/// A line editor that reads complete SQL statements.
pub(super) struct Editor {
    terminal: rustyline::Editor<SqlHelper, FileHistory>,
    /// `None` if the history is kept in memory only.
    history_file: Option<PathBuf>,
}

impl Editor {
    /// Creates an editor and loads the history of earlier sessions.
    ///
    /// # Errors
    /// `IO` if the terminal cannot be set up.
    pub(super) fn open(names: Names) -> Result<Self> {
        let config = Config::builder().max_history_size(HISTORY_MAX).map_err(terminal_error)?;
        let config = config.completion_type(CompletionType::List).completion_show_all_if_ambiguous(true).build();
        let mut terminal = rustyline::Editor::with_config(config).map_err(terminal_error)?;
        terminal.set_helper(Some(SqlHelper { names }));
        let mut history_file = history_path();
        if let Some(file) = &history_file
            && let Err(error) = load_history(terminal.history_mut(), file)
        {
            // This happens, for example, in a container with a read-only file system.
            let file = file.display();
            report::say(&format!("could not open {file}: {error}; the history is kept for this session only\n"));
            history_file = None;
        }
        Ok(Self { terminal, history_file })
    }

    /// Replaces the tables and columns that are available for completion.
    pub(super) fn set_tables(&mut self, tables: BTreeMap<String, Vec<String>>) {
        if let Some(helper) = self.terminal.helper_mut() {
            helper.names.tables = tables;
        }
    }

    /// Reads lines until all statements are complete.
    ///
    /// # Errors
    /// `IO` if the terminal cannot be read.
    pub(super) fn read(&mut self) -> Result<Line> {
        match self.terminal.readline("weir> ") {
            Ok(text) => {
                // The history is best-effort, so ignore errors such as a full disk.
                let _ignored = remember(self.terminal.history_mut(), self.history_file.as_deref(), &text);
                Ok(Line::Text(text))
            }
            Err(ReadlineError::Interrupted) => Ok(Line::Dropped),
            Err(ReadlineError::Eof) => Ok(Line::End),
            Err(error) => Err(terminal_error(error)),
        }
    }
}

fn terminal_error(error: ReadlineError) -> Error {
    Error::new(Code::Io, "could not read from the terminal").with_detail(error.to_string())
}

fn history_path() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join("weir/sql_history"))
}

/// Loads the history file, creating it if necessary. Only its owner can read it, because statements may contain
/// passwords.
fn load_history(history: &mut FileHistory, file: &Path) -> rustyline::Result<()> {
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(file)?;
    history.load(file)
}

/// Adds the input to the history as one entry. Line breaks are kept, because they end comments and can be part of
/// string literals.
fn remember(history: &mut FileHistory, file: Option<&Path>, text: &str) -> rustyline::Result<()> {
    history.add(text.trim())?;
    file.map_or(Ok(()), |file| history.append(file))
}

/// The SQL-specific behaviour of the editor.
struct SqlHelper {
    names: Names,
}

impl Helper for SqlHelper {}

impl Completer for SqlHelper {
    type Candidate = String;

    fn complete(&self, text: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let (prefix_bytes, candidates) = complete::complete(&text[..cursor], &self.names);
        Ok((cursor - prefix_bytes, candidates))
    }
}

impl Highlighter for SqlHelper {
    fn highlight<'t>(&self, text: &'t str, _cursor: usize) -> Cow<'t, str> {
        Cow::Owned(paint::painted(text))
    }

    fn highlight_char(&self, _text: &str, _cursor: usize, kind: CmdKind) -> bool {
        !matches!(kind, CmdKind::MoveCursor)
    }
}

impl Hinter for SqlHelper {
    type Hint = String;
}

impl Validator for SqlHelper {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(if is_whole(context.input()) { ValidationResult::Valid(None) } else { ValidationResult::Incomplete })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn loaded(file: &Path) -> FileHistory {
        let mut history = FileHistory::new();
        load_history(&mut history, file).unwrap();
        history
    }

    #[test]
    fn a_completion_replaces_the_prefix_before_the_cursor() {
        let names = Names::default();
        let text = "CREATE TABLE ä (a INT)\nWITH ('scan.bounded.m')";
        let history = FileHistory::new();
        let completed = SqlHelper { names }.complete(text, text.len() - 2, &Context::new(&history)).unwrap();
        assert_eq!(completed, (text.find("scan").unwrap(), vec!["scan.bounded.mode".to_owned()]));
    }

    #[test]
    fn the_history_is_private_and_keeps_line_breaks() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("weir/sql_history");
        let statements = ["SELECT 1 // one\n  + 2;", "SELECT 1 -- one\n  + 2;", "SELECT 'a\n\n b\\n';"];
        for statement in statements {
            remember(&mut loaded(&file), Some(&file), statement).unwrap();
        }
        assert_eq!(loaded(&file).iter().collect::<Vec<_>>(), statements);
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_history_file_of_plain_lines_is_loaded_and_extended() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("sql_history");
        std::fs::write(&file, "SHOW TABLES;\nSELECT '\\n';\n").unwrap();
        remember(&mut loaded(&file), Some(&file), "SELECT\n1;").unwrap();
        assert_eq!(loaded(&file).iter().collect::<Vec<_>>(), ["SHOW TABLES;", "SELECT '\\n';", "SELECT\n1;"]);
    }
}
