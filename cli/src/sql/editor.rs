//! The line editor of the SQL shell, with multi-line statements, persistent history, tab completion and syntax
//! highlighting.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Stdin, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use liner::{Buffer, Completer, Context, Emacs, Event, EventKind, KeyMap, Prompt};
use termion::input::{Keys, TermRead};
use termion::raw::IntoRawMode;
use weir_service::report;
use weir_types::{Error, Result};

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
    context: Context,
    /// The key reader. It reads ahead, so it is kept across lines to avoid losing pasted text.
    keys: Keys<Stdin>,
    /// The names available for completion.
    pub(super) names: Names,
}

impl Editor {
    /// Creates an editor and loads the history of earlier sessions.
    ///
    /// # Errors
    /// `IO` if the history cannot be read.
    pub(super) fn open(names: Names) -> Result<Self> {
        let mut context = Context::new();
        context.word_divider_fn = Box::new(|buffer: &Buffer| words(&buffer.range(0, buffer.num_chars())));
        let history = &mut context.history;
        history.set_max_buffers_size(HISTORY_MAX);
        history.set_max_file_size(HISTORY_MAX);
        // Fall back to an in-memory history, for example in a container with a read-only file system.
        let file = history_file().unwrap_or_else(|error| {
            report::say(&format!("{}: the history is kept for this session only\n", error.message));
            None
        });
        if let Some(file) = file {
            let loaded = history.set_file_name_and_load_history(&file);
            loaded.map_err(|error| Error::io(format!("could not read the history {}", file.display()), &error))?;
            if history.len() >= HISTORY_MAX {
                // Drop the oldest entries from the file as well.
                history.commit_to_file();
            }
            history.inc_append = true;
        }
        Ok(Self { context, keys: std::io::stdin().keys(), names })
    }

    /// Reads lines until all statements are complete.
    ///
    /// # Errors
    /// `IO` if the terminal cannot be read.
    pub(super) fn read(&mut self) -> Result<Line> {
        let mut text = String::new();
        loop {
            let prompt = Prompt::from(if text.is_empty() { "weir> " } else { "    > " });
            let mut known = SqlCompleter { names: &self.names, before: &text, typed: String::new() };
            let line = match read_line(&mut self.context, &mut self.keys, prompt, &mut known) {
                Ok(Some(line)) => line,
                Ok(None) => return Ok(Line::End),
                Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(Line::Dropped),
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(Line::End),
                Err(error) => return Err(Error::io("could not read from the terminal", &error)),
            };
            text.push_str(&line);
            text.push('\n');
            if is_whole(&text) {
                self.remember(&text);
                return Ok(Line::Text(text));
            }
        }
    }

    /// Adds the input to the history as a single line, or line by line if a `--` comment would swallow the following
    /// lines.
    fn remember(&mut self, text: &str) {
        let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let lines =
            if text.contains("--") { lines.into_iter().map(str::to_owned).collect() } else { vec![lines.join(" ")] };
        for line in lines.into_iter().filter(|line: &String| !line.is_empty()) {
            // The history is best-effort, so ignore errors such as a full disk.
            let _forgotten = self.context.history.push(Buffer::from(line));
        }
    }
}

/// Reads one line. Returns `None` if the terminal is closed.
fn read_line(
    context: &mut Context,
    keys: &mut Keys<Stdin>,
    prompt: Prompt,
    known: &mut SqlCompleter<'_>,
) -> std::io::Result<Option<String>> {
    let out = std::io::stdout().into_raw_mode()?;
    let mut editor = liner::Editor::new(out, prompt, Some(Box::new(paint::painted)), context)?;
    let mut bindings = Emacs::new();
    for key in keys {
        if bindings.handle_key(key?, &mut editor, known)? {
            return Ok(Some(editor.into()));
        }
    }
    Ok(None)
}

/// Returns the path of the history file, creating the file if necessary. Only its owner can read it, because statements
/// may contain passwords.
fn history_file() -> Result<Option<PathBuf>> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = set("XDG_STATE_HOME").or_else(|| Some(set("HOME")?.join(".local/state")));
    let Some(directory) = state.map(|state| state.join("weir")) else { return Ok(None) };
    let file = directory.join("sql_history");
    let failed = |error: &std::io::Error| Error::io(format!("could not open the history {}", file.display()), error);
    std::fs::create_dir_all(&directory).map_err(|error| failed(&error))?;
    let opened = OpenOptions::new().append(true).create(true).mode(0o600).open(&file);
    opened.map_err(|error| failed(&error))?;
    Ok(Some(file))
}

/// Returns the character ranges of the words in `text`. Inside quotes, words include dots and hyphens, as option keys
/// do.
fn words(text: &str) -> Vec<(usize, usize)> {
    let mut words: Vec<(usize, usize)> = Vec::new();
    let mut is_quoted = false;
    for (place, letter) in text.chars().enumerate() {
        is_quoted ^= letter == '\'';
        if !(complete::is_part(letter) || is_quoted && matches!(letter, '.' | '-')) {
            continue;
        }
        match words.last_mut() {
            Some((_, end)) if *end == place => *end += 1,
            _ => words.push((place, place + 1)),
        }
    }
    words
}

/// Completes the word before the cursor.
struct SqlCompleter<'n> {
    names: &'n Names,
    /// The previous lines of the input.
    before: &'n str,
    /// The current line, up to the cursor.
    typed: String,
}

impl Completer for SqlCompleter<'_> {
    fn completions(&mut self, start: &str) -> Vec<String> {
        let (begun, found) = complete::complete(&format!("{}{}", self.before, self.typed), self.names);
        // The editor replaces only the last word, which may be shorter than the completed prefix.
        let Some(earlier) = begun.checked_sub(start.len()) else { return Vec::new() };
        found.iter().filter_map(|name| name.get(earlier..)).map(str::to_owned).collect()
    }

    fn on_event<W: Write>(&mut self, event: Event<W>) {
        if matches!(event.kind, EventKind::BeforeComplete) {
            let buffer = event.editor.current_buffer();
            let cursor = event.editor.cursor();
            self.typed = buffer.range(0, cursor.min(buffer.num_chars()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completion_takes_the_place_of_the_last_word_alone() {
        let names = Names { options: ["scan.bounded.mode".to_owned()].into(), ..Names::default() };
        let mut known =
            SqlCompleter { names: &names, before: "CREATE TABLE t (a INT)\n", typed: "WITH ('scan.bo".to_owned() };
        assert_eq!(known.completions("bo"), ["bounded.mode"]);
        assert_eq!(words("a.bc = 'ä_1'"), [(0, 1), (2, 4), (8, 11)]);
        assert_eq!(words("a.b 'c.d-e"), [(0, 1), (2, 3), (5, 10)]);
    }
}
