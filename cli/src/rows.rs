//! Prints query results to stdout as an aligned table, without buffering all rows.

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};
use weir_functions::calendar;
use weir_service::escape::one_line;
use weir_types::{Error, Result};

use crate::output;

/// The number of rows that are buffered to compute column widths. Later rows may widen the columns.
const ALIGNED_ROWS: usize = 1_000;

/// A table that is printed a thousand rows at a time.
#[derive(Debug)]
pub(crate) struct Aligned {
    names: Vec<String>,
    has_header: bool,
    numeric: Vec<bool>,
    widths: Vec<usize>,
    waiting: Vec<Vec<String>>,
    /// The maximum table width. Wider rows are printed with one line per column.
    width_max: Option<usize>,
    recorded: u64,
}

impl Aligned {
    pub(crate) fn new(schema: &SchemaRef) -> Self {
        let numeric = |data_type: &DataType| data_type.is_numeric();
        Self {
            names: schema.fields().iter().map(|field| one_line(field.name()).into_owned()).collect(),
            has_header: false,
            numeric: schema.fields().iter().map(|field| numeric(field.data_type())).collect(),
            widths: vec![0; schema.fields().len()],
            waiting: Vec::new(),
            width_max: None,
            recorded: 0,
        }
    }

    /// Sets the maximum table width, which is that of the terminal.
    pub(crate) fn within(self, width_max: Option<usize>) -> Self {
        Self { width_max, ..self }
    }

    /// Buffers rows, and prints them whenever the buffer is full.
    pub(crate) fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let failed = |error: arrow::error::ArrowError| {
            Error::internal("a value could not be shown").with_detail(error.to_string())
        };
        let options = FormatOptions::default().with_null("NULL");
        let columns = batch.columns().iter().map(|column| ArrayFormatter::try_new(column.as_ref(), &options));
        let columns = columns.collect::<std::result::Result<Vec<_>, _>>().map_err(failed)?;
        for row in 0..batch.num_rows() {
            let shown = columns.iter().zip(batch.columns());
            let shown = shown
                .map(|(formatter, column)| one_line(&calendar::shown(formatter, column.as_ref(), row)).into_owned());
            self.waiting.push(shown.collect());
            if self.waiting.len() == ALIGNED_ROWS {
                self.print()?;
            }
        }
        Ok(())
    }

    /// Returns whether any rows are buffered.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Prints the buffered rows, if any. Called when the input pauses.
    pub(crate) fn flush(&mut self) -> Result<()> {
        if self.is_waiting() { self.print() } else { Ok(()) }
    }

    /// Prints the remaining rows.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.print()
    }

    fn print(&mut self) -> Result<()> {
        output::print(&self.text())
    }

    /// Drains the buffered rows and formats them.
    pub(crate) fn text(&mut self) -> String {
        let rows = std::mem::take(&mut self.waiting);
        for row in std::iter::once(&self.names).chain(&rows) {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = cell.width().max(*width);
            }
        }
        let is_wide = |most| self.widths.iter().sum::<usize>() + GAP.len() * self.widths.len() > most + GAP.len();
        if self.width_max.is_some_and(is_wide) {
            return self.records(&rows);
        }
        let header = (!std::mem::replace(&mut self.has_header, true)).then_some(&self.names);
        let mut text = String::new();
        for row in header.into_iter().chain(&rows) {
            let cells = row.iter().zip(&self.widths).zip(&self.numeric).map(|((cell, width), numeric)| {
                let blanks = " ".repeat(width - cell.width());
                if *numeric { format!("{blanks}{cell}") } else { format!("{cell}{blanks}") }
            });
            text += cells.collect::<Vec<_>>().join(GAP).trim_end();
            text.push('\n');
        }
        text
    }

    /// Formats rows that are too wide for the terminal, with one line per column.
    fn records(&mut self, rows: &[Vec<String>]) -> String {
        let width = self.names.iter().map(|name| name.width()).max().unwrap_or_default();
        let mut text = String::new();
        for row in rows {
            self.recorded += 1;
            text += &format!("-- {} --\n", self.recorded);
            for (name, cell) in self.names.iter().zip(row) {
                text += &format!("{name}{}{GAP}{cell}\n", " ".repeat(width - name.width()));
            }
        }
        text
    }
}

/// Returns the longest prefix of `line` that fits into `width` terminal cells.
pub(crate) fn truncate(line: &str, width: usize) -> &str {
    let mut used = 0;
    let overflow = line.find(|character: char| {
        used += character.width().unwrap_or(0);
        used > width
    });
    &line[..overflow.unwrap_or(line.len())]
}

/// The column separator.
const GAP: &str = "  ";

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StringArray};

    use super::*;

    #[test]
    fn wide_characters_take_two_cells() {
        let cities: ArrayRef = Arc::new(StringArray::from(vec!["東京", "Kyiv"]));
        let rows = RecordBatch::try_from_iter([("a", cities.clone()), ("b", cities)]).unwrap();
        let mut table = Aligned::new(rows.schema_ref());
        table.add(&rows).unwrap();
        assert_eq!(table.text(), "a     b\n東京  東京\nKyiv  Kyiv\n");
        assert_eq!([3, 4].map(|width| truncate("東京", width)), ["東", "東京"]);
    }

    #[test]
    fn rows_that_are_too_wide_have_a_line_for_each_column() {
        let columns: [(&str, ArrayRef); 2] = [
            ("n", Arc::new(Int64Array::from(vec![Some(1), None]))),
            ("text", Arc::new(StringArray::from(vec!["a\nb", "c"]))),
        ];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        let text = |width_max| {
            let mut table = Aligned::new(rows.schema_ref()).within(width_max);
            table.add(&rows).unwrap();
            table.text()
        };
        assert_eq!(text(None), "   n  text\n   1  a\\nb\nNULL  c\n");
        assert_eq!(text(Some(10)), text(None));
        assert_eq!(text(Some(9)), "-- 1 --\nn     1\ntext  a\\nb\n-- 2 --\nn     NULL\ntext  c\n");
    }
}
