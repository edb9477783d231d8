//! Output helpers for aligned tables and JSON. Colours and progress are shown only on a terminal.
//!
//! Invariant: text from users and records reaches a terminal only with its control characters escaped. JSON and record
//! data are written to a pipe or file unchanged.

use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, OwnedFd};

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde_json::Value;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use weir_service::{escape, report};
use weir_types::{Error, Result};

/// Formats a borderless table. The columns listed in `numeric` are right-aligned.
pub(crate) fn table(header: &[&str], numeric: &[usize], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row.iter().map(|cell| escape::one_line(cell)));
    }
    for index in 0..header.len() {
        if let Some(column) = table.column_mut(index) {
            column.set_padding((0, 2));
            if numeric.contains(&index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
    }
    table.lines().map(|line| line.trim_end().to_owned() + "\n").collect()
}

/// Prints text on stdout with its control characters escaped. A closed pipe (`weir … | head`) ends the program quietly.
///
/// # Errors
/// `IO` for anything but a closed pipe.
pub(crate) fn print(text: &str) -> Result<()> {
    print_unescaped(escape::lines(text).as_bytes())
}

/// Like [`print`], for data that must reach a pipe or file unchanged.
///
/// # Errors
/// See [`print`].
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<()> {
    if io::stdout().is_terminal() { print(&String::from_utf8_lossy(bytes)) } else { print_unescaped(bytes) }
}

/// Like [`print`], for the program's own terminal sequences. The caller must escape any untrusted part.
///
/// # Errors
/// See [`print`].
pub(crate) fn print_unescaped(bytes: &[u8]) -> Result<()> {
    write_stdout(bytes).map_err(|error| Error::io("could not write to standard output", &error))
}

fn write_stdout(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    exit_if_closed(stdout.write_all(bytes).and_then(|()| stdout.flush()))
}

fn exit_if_closed<T>(written: io::Result<T>) -> io::Result<T> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written,
    }
}

/// A writer that behaves like [`print_bytes`], for encoders that write their output in arbitrary pieces.
#[derive(Debug)]
pub(crate) struct Stdout {
    is_terminal: bool,
    /// The start of a UTF-8 sequence that the next write completes.
    partial: Vec<u8>,
}

impl Stdout {
    pub(crate) fn new() -> Self {
        Self { is_terminal: io::stdout().is_terminal(), partial: Vec::new() }
    }

    fn escape(&mut self, bytes: &[u8]) -> String {
        let mut complete = [self.partial.as_slice(), bytes].concat();
        let partial_bytes = complete.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        self.partial = complete.split_off(complete.len() - partial_bytes);
        escape::lines(&String::from_utf8_lossy(&complete)).into_owned()
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_terminal {
            return write_stdout(self.escape(bytes).as_bytes()).map(|()| bytes.len());
        }
        exit_if_closed(io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        exit_if_closed(io::stdout().flush())
    }
}

/// Waits until the reader of stdout has closed the pipe (`weir … | head -1`). An idle command would otherwise not
/// notice until its next write.
pub(crate) async fn closed() {
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    match stdout {
        Ok(stdout) => hung_up(stdout).await,
        Err(_) => std::future::pending().await,
    }
}

/// Waits until the read end of `pipe` is closed. Never returns for a descriptor that cannot break in this way.
async fn hung_up(pipe: OwnedFd) {
    // Nothing is written through this `Sender`, so the descriptor can stay in blocking mode.
    if let Ok(pipe) = Sender::from_owned_fd_unchecked(pipe)
        && pipe.ready(Interest::ERROR).await.is_ok_and(|ready| ready.is_error())
    {
        return;
    }
    std::future::pending().await
}

/// Prints a JSON value, indented, with a newline.
///
/// # Errors
/// `IO` if standard output cannot be written.
pub(crate) fn print_json(value: &Value) -> Result<()> {
    print_bytes(format!("{value:#}\n").as_bytes())
}

/// Prints a view of a resource as JSON.
pub(crate) fn print_view(view: &impl serde::Serialize) -> Result<()> {
    print_json(&serde_json::json!(view))
}

/// Prints warnings to stderr.
pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        report::say(&format!("warning: {warning}\n"));
    }
}

/// A progress line that is updated in place on stderr. It is hidden unless stderr is a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    terminal: bool,
    shown: usize,
}

impl Progress {
    /// Creates an empty progress line.
    pub(crate) fn new() -> Self {
        Self { terminal: io::stderr().is_terminal(), shown: 0 }
    }

    /// Replaces the line.
    pub(crate) fn show(&mut self, text: &str) {
        if self.terminal {
            let text = escape::one_line(text);
            let width = text.chars().count();
            report::say_unescaped(&format!("\r{text}{}", " ".repeat(self.shown.saturating_sub(width))));
            self.shown = width;
        }
    }

    /// Removes the line.
    pub(crate) fn clear(&mut self) {
        if self.terminal && self.shown > 0 {
            report::say_unescaped(&format!("\r{}\r", " ".repeat(self.shown)));
            self.shown = 0;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Formats a byte count with a binary unit: `1.5 MiB`.
pub(crate) fn bytes(count: u64) -> String {
    let mut value = count as f64;
    let mut unit = "B";
    for next in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = next;
    }
    if unit == "B" { format!("{count} B") } else { format!("{value:.1} {unit}") }
}

/// Formats a number with thousands separators: `1,234,567`.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut grouped = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_pipe_that_nobody_reads_any_more_is_noticed_without_writing() {
        let (reader, writer) = io::pipe().unwrap();
        let mut gone = std::pin::pin!(hung_up(writer.into()));
        assert!(tokio::time::timeout(Duration::from_millis(20), gone.as_mut()).await.is_err());
        drop(reader);
        tokio::time::timeout(Duration::from_secs(120), gone).await.unwrap();
    }

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_blanks() {
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["bcd".to_owned(), "200".to_owned()]];
        assert_eq!(table(&["name", "rows"], &[1], rows), "NAME  ROWS\na        1\nbcd    200\n");
    }

    #[test]
    fn quantities_read_well() {
        assert_eq!(count(0), "0");
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
    }

    #[test]
    fn a_cell_cannot_add_a_row_or_control_the_terminal() {
        assert_eq!(table(&["name"], &[], [vec!["a\x1b[2J\nb".to_owned()]]), "NAME\na\\u001b[2J\\nb\n");
    }

    #[test]
    fn a_character_that_is_split_between_writes_is_still_escaped() {
        let mut stdout = Stdout::new();
        let shown: String = "€\u{9b}2J\n".bytes().map(|byte| stdout.escape(&[byte])).collect();
        assert_eq!(shown, "€\\u009b2J\n");
    }
}
