//! Decodes the rows of a query as they arrive, and displays them as rows, a changelog or a materialised table.

use std::io::{Cursor, Write};
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::ipc::reader::StreamReader;
use bytes::Bytes;
use unicode_width::UnicodeWidthStr;
use weir_inspect::export::{Format as Written, RowWriter};
use weir_proto::pb::client::v1 as pb;
use weir_service::report;
use weir_types::spelling::plural;
use weir_types::{Error, Result};

use super::spreadsheet;
use super::table::FinalTable;
use crate::args::sql::Format;
use crate::output::{self, Stdout};
use crate::rows::{Aligned, truncate};

/// The symbols of the change kinds, indexed by their numeric codes.
pub(super) const CHANGES: [&str; 4] = ["+I", "-U", "+U", "-D"];

/// A batch of rows with the change kind of each. `changes` is `None` if all rows are inserts.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) rows: RecordBatch,
    pub(super) changes: Option<Bytes>,
}

impl Batch {
    /// Decodes a batch from its wire format.
    pub(crate) fn decode(rows: pb::ResultRows) -> Result<Self> {
        let unreadable = |why: String| Error::internal("could not decode the result rows").with_detail(why);
        let mut stream =
            StreamReader::try_new(Cursor::new(rows.arrow), None).map_err(|error| unreadable(error.to_string()))?;
        let schema = stream.schema();
        let batch = stream.next().transpose().map_err(|error| unreadable(error.to_string()))?;
        let batch = batch.unwrap_or_else(|| RecordBatch::new_empty(schema));
        let changes = Some(rows.changes).filter(|changes| !changes.is_empty());
        if changes.as_ref().is_some_and(|changes| changes.len() != batch.num_rows()) {
            return Err(unreadable("the numbers of rows and of row kinds differ".to_owned()));
        }
        Ok(Self { rows: batch, changes })
    }

    /// Returns the numeric code of a row's change kind.
    pub(crate) fn change(&self, row: usize) -> u8 {
        self.changes.as_ref().map_or(0, |changes| changes[row])
    }

    /// Returns the rows with the change kind as their first column.
    fn with_changes(&self) -> Result<RecordBatch> {
        let name = |row: usize| CHANGES[usize::from(self.change(row)).min(CHANGES.len() - 1)];
        let changes: ArrayRef = Arc::new(StringArray::from_iter_values((0..self.rows.num_rows()).map(name)));
        let columns = std::iter::once(changes).chain(self.rows.columns().iter().cloned()).collect();
        RecordBatch::try_new(changelog_schema(self.rows.schema_ref()), columns)
            .map_err(|error| Error::internal("rows cannot be shown").with_detail(error.to_string()))
    }
}

/// Prepends the column for the kind of change. It is named `op`, with as many leading underscores as make the name unique,
/// because readers of JSON and CSV keep only one of two fields with the same name.
fn changelog_schema(schema: &SchemaRef) -> SchemaRef {
    let mut name = "op".to_owned();
    while schema.column_with_name(&name).is_some() {
        name.insert(0, '_');
    }
    let change = Arc::new(Field::new(name, DataType::Utf8, false));
    Arc::new(Schema::new(std::iter::once(change).chain(schema.fields().iter().cloned()).collect::<Vec<_>>()))
}

/// The display mode of a query's result.
pub(super) enum View {
    /// Append-only rows, printed as they arrive.
    Rows,
    /// The changelog, printed as it arrives.
    Changes,
    /// The materialised result, printed when the query ends.
    Final(Box<FinalTable>),
    /// The materialised result so far, redrawn in place on the terminal.
    Live(Box<FinalTable>),
}

/// A printer that displays rows until the query ends or the row limit is reached.
pub(super) struct Shown {
    view: View,
    format: Format,
    out: Option<Out>,
    /// The number of trailing columns that are hidden because they only sort or identify rows.
    hidden_columns: usize,
    /// The number of rows left before the limit, or `None` if there is no limit.
    left: Option<usize>,
    /// The number of rows shown.
    pub(super) count: u64,
    screen: Option<(usize, usize)>,
    /// The width of each line of the live table on the terminal. `is_old` is set when they need redrawing.
    drawn: Vec<usize>,
    is_old: bool,
}

enum Out {
    Table(Aligned),
    Lines(Box<RowWriter<Box<dyn Write + Send>>>),
}

impl Shown {
    /// Creates a printer. `screen` is the terminal's width and height, if stdout is a terminal.
    pub(super) fn new(view: View, format: Format, limit: Option<u64>, screen: Option<(usize, usize)>) -> Self {
        let left = limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
        Self { view, format, out: None, hidden_columns: 0, left, count: 0, screen, drawn: Vec::new(), is_old: false }
    }

    /// Hides the given number of trailing columns.
    pub(super) fn hiding(self, columns: u32) -> Self {
        Self { hidden_columns: columns as usize, ..self }
    }

    fn visible(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let columns: Vec<usize> = (0..rows.num_columns().saturating_sub(self.hidden_columns)).collect();
        rows.project(&columns).map_err(|error| Error::internal("rows cannot be shown").with_detail(error.to_string()))
    }

    /// Adds a batch. Returns `false` once the row limit is reached.
    pub(super) fn add(&mut self, batch: &Batch) -> Result<bool> {
        match &mut self.view {
            View::Rows => self.write(&batch.rows.clone()),
            View::Changes => self.write(&batch.with_changes()?),
            View::Final(table) => table.add(batch).map(|()| true),
            View::Live(table) => {
                self.is_old = true;
                table.add(batch).map(|()| true)
            }
        }
    }

    /// Returns whether any added rows have not been displayed yet.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_old || matches!(&self.out, Some(Out::Table(table)) if table.is_waiting())
    }

    /// Displays the rows added so far.
    pub(super) fn flush(&mut self) -> Result<()> {
        if self.is_old {
            return self.draw();
        }
        match &mut self.out {
            Some(Out::Table(table)) => table.flush(),
            _ => Ok(()),
        }
    }

    /// Redraws the live table in place.
    fn draw(&mut self) -> Result<()> {
        let (View::Live(table), Some((width, lines))) = (&mut self.view, screen()) else { return Ok(()) };
        let (rows, count) = table.first(lines.saturating_sub(4).max(1))?;
        let rows = self.visible(&rows)?;
        let mut text = Aligned::new(rows.schema_ref());
        text.add(&rows)?;
        let part =
            if rows.num_rows() < count { format!(", the first {} shown", rows.num_rows()) } else { String::new() };
        let text = text.text() + &format!("({}{part}; Ctrl-C ends the query)\n", plural(count, "row"));
        let text: String = text.lines().flat_map(|line| [truncate(line, width), "\n"]).collect();
        let erasure = self.take_erasure();
        self.drawn = text.lines().map(UnicodeWidthStr::width).collect();
        self.is_old = false;
        self.count = count as u64;
        output::print_unescaped((erasure + &text).as_bytes())
    }

    /// Returns the terminal sequence that erases the live table. Its lines have wrapped if the terminal became narrower.
    fn take_erasure(&mut self) -> String {
        let width = screen().map_or(usize::MAX, |(width, _)| width.max(1));
        let lines: usize = self.drawn.drain(..).map(|line| line.div_ceil(width).max(1)).sum();
        if lines > 0 { format!("\x1b[{lines}F\x1b[J") } else { String::new() }
    }

    /// Prints a message on stderr. A live table is drawn again below it.
    pub(super) fn say(&mut self, message: &str) -> Result<()> {
        self.is_old |= !self.drawn.is_empty();
        output::print_unescaped(self.take_erasure().as_bytes())?;
        report::say(message);
        self.flush()
    }

    /// Prints the remaining output at the end of the query, and returns the number of rows shown.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.flush()?;
        if let View::Final(table) = std::mem::replace(&mut self.view, View::Rows) {
            for rows in table.rows()? {
                if !self.write(&rows)? {
                    break;
                }
            }
        }
        match self.out {
            Some(Out::Table(table)) => table.finish()?,
            Some(Out::Lines(lines)) => drop(lines.finish()?),
            None => {}
        }
        Ok(self.count)
    }

    fn write(&mut self, rows: &RecordBatch) -> Result<bool> {
        let wanted = self.left.map_or(rows.num_rows(), |left| left.min(rows.num_rows()));
        let rows = self.visible(&rows.slice(0, wanted))?;
        let rows = if self.format == Format::Spreadsheet { spreadsheet::without_formulas(&rows)? } else { rows };
        if self.out.is_none() {
            let lines = |format, out: Box<dyn Write + Send>| {
                RowWriter::new(format, rows.schema_ref(), out).map(|writer| Out::Lines(Box::new(writer)))
            };
            self.out = Some(match self.format {
                Format::Table => {
                    Out::Table(Aligned::new(rows.schema_ref()).within(self.screen.map(|(width, _)| width)))
                }
                Format::Csv => lines(Written::Csv, Box::new(Stdout::new()))?,
                Format::Spreadsheet => lines(Written::Csv, Box::new(spreadsheet::Quoting::start(Stdout::new())?))?,
                Format::Json => lines(Written::Jsonl, Box::new(Stdout::new()))?,
            });
        }
        match &mut self.out {
            Some(Out::Table(table)) => table.add(&rows)?,
            Some(Out::Lines(lines)) => lines.write(&rows)?,
            None => {}
        }
        self.count += wanted as u64;
        self.left = self.left.map(|left| left - wanted);
        Ok(self.left != Some(0))
    }
}

/// Returns the terminal's width and height, if stdout is a terminal.
pub(super) fn screen() -> Option<(usize, usize)> {
    let (width, height) = terminal_size::terminal_size_of(std::io::stdout())?;
    Some((usize::from(width.0), usize::from(height.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_change_column_never_has_the_name_of_a_result_column() {
        for (columns, expected) in [(["id", "OP"], "op"), (["id", "op"], "_op"), (["_op", "op"], "__op")] {
            let schema = Arc::new(Schema::new(columns.map(|name| Field::new(name, DataType::Utf8, true)).to_vec()));
            let schema = changelog_schema(&schema);
            let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            assert_eq!(names, [expected, columns[0], columns[1]]);
        }
    }
}
