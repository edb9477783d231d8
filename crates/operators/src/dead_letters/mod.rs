//! Handles the records and rows that fail in a table with `'error-handling.mode'`, or in a group of materialized tables
//! ([`tally`]).
//!
//! An operator emits a dead letter in place of the row's result, and so before the next barrier. Dead letters therefore
//! need no state, and have the delivery guarantee of their sink. A retraction fails like the row that it retracts, so
//! that neither reaches the next operator.

mod columns;
mod rejections;
mod tally;
#[cfg(test)]
mod tests;

use weir_types::dead_letters::{ERROR_MODE, ERROR_PERCENT_MAX, ERROR_TARGET, ErrorMode};
use weir_types::graph::{JobGraph, Operator, Output};
use weir_types::load::BadRows;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error, Result};

use crate::clock::Clock;
use crate::element::{Batch, RowOp};
use crate::warnings::SourceWarnings;
pub use columns::as_json;
pub use rejections::Rejections;
pub use tally::Tally;

/// The least number of rows over which the error rate is measured, so that a few bad rows never exceed the limit.
const WINDOW_ROWS: u64 = 1_000;

/// A record or a row that could not be processed.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The step that has failed.
    pub step: FailedStep,
    /// The error with which the job would have failed.
    pub error: Error,
    /// The bytes of the record, or the row as JSON. A tombstone has none.
    pub bytes: Option<Vec<u8>>,
    /// The location of a record, in words.
    pub position: Option<String>,
    /// The properties of a record of a log.
    pub log_record: Option<LogRecord>,
    /// The key of a record that a sink has rejected.
    pub rejected_key: Option<Vec<u8>>,
}

/// Returns whether the old version of a job has written a dead letter for the same record.
pub type RepetitionCheck = Box<dyn FnMut(&DeadLetter) -> bool>;

/// The step in which a record or a row has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedStep {
    /// A record could not be decoded.
    Decoding,
    /// The old row of an update or a delete could not be decoded.
    DecodingOldRow,
    /// An expression has failed for a row of this kind.
    Expression(RowOp),
    /// A user-defined function has failed for a row of this kind.
    Function(RowOp),
    /// A sink's destination has rejected a row of this kind.
    Writing(RowOp),
}

impl FailedStep {
    fn is_retraction(self) -> bool {
        match self {
            Self::Decoding => false,
            Self::DecodingOldRow => true,
            Self::Expression(op) | Self::Function(op) | Self::Writing(op) => {
                matches!(op, RowOp::UpdateBefore | RowOp::Delete)
            }
        }
    }
}

/// The properties of a record of a topic or a stream, other than its value.
#[derive(Clone, Debug, Default)]
pub struct LogRecord {
    /// The topic or stream.
    pub topic: String,
    /// The number of the partition.
    pub partition: Option<i32>,
    /// The offset in the partition.
    pub offset: i64,
    /// The record's time in milliseconds since the epoch.
    pub timestamp_ms: Option<i64>,
    /// The meaning of that time.
    pub timestamp_type: Option<&'static str>,
    /// The headers, whose names are distinct.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The key.
    pub key: Option<Vec<u8>>,
}

impl DeadLetter {
    /// Creates the dead letter of a record that could not be decoded.
    pub fn of_record(error: Error, bytes: &[u8], position: String) -> Self {
        Self {
            step: FailedStep::Decoding,
            error,
            bytes: Some(bytes.to_vec()),
            position: Some(position),
            log_record: None,
            rejected_key: None,
        }
    }

    /// Creates the dead letter of a row that a sink's destination has rejected.
    pub fn of_rejected_row(error: Error, batch: &Batch, row: usize) -> Self {
        Self::of_row(FailedStep::Writing, error, &batch.slice(row, 1))
    }

    /// Creates the dead letter of an encoded row that a sink's destination has rejected.
    pub fn of_rejected_record(error: Error, bytes: &[u8], is_delete: bool) -> Self {
        let step = FailedStep::Writing(if is_delete { RowOp::Delete } else { RowOp::Insert });
        Self { step, error, bytes: Some(bytes.to_vec()), position: None, log_record: None, rejected_key: None }
    }

    /// Adds the key of a rejected record.
    #[must_use]
    pub fn with_key(self, key: Option<&[u8]>) -> Self {
        Self { rejected_key: key.map(<[u8]>::to_vec), ..self }
    }

    /// Creates the dead letter of the first row of `batch`.
    pub(crate) fn of_row(step: fn(RowOp) -> FailedStep, error: Error, batch: &Batch) -> Self {
        let op = batch.ops.as_ref().and_then(|ops| ops.first());
        let mut changes = [RowOp::UpdateBefore, RowOp::UpdateAfter, RowOp::Delete].into_iter();
        let op = changes.find(|change| op == Some(&(*change as u8))).unwrap_or(RowOp::Insert);
        let bytes = as_json(&batch.rows.slice(0, 1)).map(String::into_bytes);
        Self { step: step(op), error, bytes, position: None, log_record: None, rejected_key: None }
    }
}

/// Returns the sentence of a hint that suggests dead letters.
pub fn suggestion() -> String {
    format!(
        "To continue and keep such input in another table, give the source table the options '{ERROR_MODE}' = 'log' and \
         '{ERROR_TARGET}'."
    )
}

/// Adds the suggestion of dead letters to the hint of an error with which a sink has rejected a row.
pub fn with_sink_suggestion(error: Error) -> Error {
    let suggestion = format!(
        "To continue and keep rejected rows in another table, give this table the options '{ERROR_MODE}' = 'log' and \
         '{ERROR_TARGET}'."
    );
    let hint = error.hint.iter().chain([&suggestion]).map(String::as_str).collect::<Vec<_>>().join(" ");
    error.with_hint(hint)
}

/// Counts the failed rows of one operator in one subtask, enforces their limit, and collects their dead letters.
#[derive(Clone, Debug)]
pub struct ErrorHandler {
    origin: Origin,
    percent_max: u64,
    outcome: Outcome,
    warnings: SourceWarnings,
    window: ErrorWindow,
    letters: Vec<DeadLetter>,
}

/// The recent rows over which the error rate is measured.
#[derive(Clone, Copy, Debug, Default)]
struct ErrorWindow {
    rows: u64,
    errors: u64,
}

/// What happens to a failed row.
#[derive(Clone, Debug)]
enum Outcome {
    /// A sink receives its dead letter.
    Written,
    /// It is counted as skipped.
    Counted,
    /// An update evaluates the row once more, and its first failure has been reported.
    Ignored,
    /// The materialized tables that lack it cannot be read until it is retracted.
    Tallied(Tally),
}

/// The names that all dead letters of an operator share.
#[derive(Clone, Debug)]
struct Origin {
    job: String,
    operator: String,
    table: String,
}

impl ErrorHandler {
    /// Returns the handler of an operator, or `None` if a failed row fails the job.
    pub fn of(graph: &JobGraph, operator: &Operator, warnings: &SourceWarnings) -> Option<Self> {
        Self::of_error_mode(graph, operator, warnings).or_else(|| {
            Some(Self { outcome: Outcome::Tallied(Tally::of(graph, operator)?), ..Self::ignoring(graph, operator) })
        })
    }

    fn of_error_mode(graph: &JobGraph, operator: &Operator, warnings: &SourceWarnings) -> Option<Self> {
        // This runs for every operator, so a large graph without error modes must not be traversed each time.
        let mut tables = graph.operators.iter().filter_map(|operator| operator.spec.table());
        tables.find(|(_, table)| table.error_mode() != ErrorMode::Fail)?;
        let table = graph.error_handling_of_each().remove(&operator.id)?;
        let table_uid = graph.operator(table.operator)?.uid.as_deref();
        let outcome = if graph.outputs(operator.id).any(|edge| edge.output == Output::DeadLetters) {
            Outcome::Written
        } else if table.connector.error_mode() == ErrorMode::Log && table_uid.and_then(ShadowRole::parse).is_some() {
            Outcome::Ignored
        } else {
            Outcome::Counted
        };
        Some(Self {
            origin: Origin { job: graph.name.clone(), operator: operator.name.clone(), table: table.name.to_owned() },
            percent_max: table.connector.error_percent_max(),
            outcome,
            warnings: warnings.clone(),
            window: ErrorWindow::default(),
            letters: Vec::new(),
        })
    }

    /// Returns a handler that drops failed rows silently, for the results of a version that has been abandoned.
    pub fn ignoring(graph: &JobGraph, operator: &Operator) -> Self {
        Self {
            origin: Origin { job: graph.name.clone(), operator: operator.name.clone(), table: String::new() },
            percent_max: 100,
            outcome: Outcome::Ignored,
            warnings: SourceWarnings::default(),
            window: ErrorWindow::default(),
            letters: Vec::new(),
        }
    }

    /// Makes the handler skip failed rows without a limit, for rows that are evaluated once more.
    pub fn only_skipping(self) -> Self {
        // A tally has no effect unless a subtask reports it.
        if self.tally().is_some() { self } else { Self { outcome: Outcome::Counted, percent_max: 100, ..self } }
    }

    /// Returns the tally of the failed rows, if they are counted in state.
    pub fn tally(&self) -> Option<&Tally> {
        if let Outcome::Tallied(tally) = &self.outcome { Some(tally) } else { None }
    }

    /// Records that `good_rows` rows have succeeded, and that those of `letters` have failed.
    ///
    /// # Errors
    /// If the share of failed rows exceeds the table's limit.
    pub fn record(&mut self, good_rows: usize, letters: Vec<DeadLetter>) -> Result<()> {
        let failed = letters.len() as u64;
        self.window.errors += failed;
        self.window.rows += failed + good_rows as u64;
        if let Some(first) = letters.first()
            && self.window.errors * 100 > self.percent_max.saturating_mul(self.window.rows.max(WINDOW_ROWS))
        {
            return Err(self.limit_exceeded(&first.error));
        }
        self.accept_failures(letters);
        if self.window.rows >= WINDOW_ROWS {
            self.window = ErrorWindow::default();
        }
        Ok(())
    }

    fn accept_failures(&mut self, letters: Vec<DeadLetter>) {
        let Some(first) = letters.first() else { return };
        let failed = letters.len() as u64;
        match &self.outcome {
            Outcome::Written => {
                self.warnings.add_bad_rows(BadRows { dead_letters: failed, ..BadRows::default() });
                self.letters.extend(letters);
            }
            Outcome::Counted => self.warn_of_skipped(first, failed),
            Outcome::Ignored => {}
            Outcome::Tallied(tally) => letters.iter().for_each(|letter| tally.add(letter)),
        }
    }

    /// Records the rows whose event time is NULL as failed, unless `is_repeated`, and returns the others, if there are any.
    ///
    /// # Errors
    /// As [`ErrorHandler::record`].
    pub fn require_event_time(&mut self, batch: Batch, column: usize, is_repeated: bool) -> Result<Option<Batch>> {
        let Some(nulls) = batch.rows.column(column).nulls().filter(|nulls| nulls.null_count() > 0) else {
            return Ok(Some(batch));
        };
        let error = Error::invalid(format!("the event time {} is NULL", batch.rows.schema_ref().field(column).name()));
        let failed = (0..batch.len()).filter(|row| !is_repeated && nulls.is_null(*row));
        let letters = failed.map(|row| DeadLetter::of_row(FailedStep::Expression, error.clone(), &batch.slice(row, 1)));
        self.record(0, letters.collect())?;
        let kept: Vec<Batch> = nulls.valid_slices().map(|(start, end)| batch.slice(start, end - start)).collect();
        if kept.is_empty() { Ok(None) } else { Batch::concat(&kept).map(Some) }
    }

    /// Takes the dead letters that the operator must emit, if there are any.
    ///
    /// # Errors
    /// `INTERNAL` if they do not fit into a batch.
    pub fn take_letters(&mut self) -> Result<Option<Batch>> {
        if self.letters.is_empty() {
            return Ok(None);
        }
        let rows = columns::of(&std::mem::take(&mut self.letters), &self.origin, Clock::Machine.now_ms());
        let failed = |error: arrow_schema::ArrowError| {
            Error::internal("could not build a batch of dead letters").with_detail(error.to_string())
        };
        Ok(Some(Batch::inserts(rows.map_err(failed)?)))
    }

    fn warn_of_skipped(&self, example: &DeadLetter, rows: u64) {
        let what = match example.step {
            FailedStep::Decoding | FailedStep::DecodingOldRow => "malformed records",
            FailedStep::Expression(_) => "rows on which an expression failed",
            FailedStep::Function(_) => "rows on which a function failed",
            FailedStep::Writing(_) => "rejected rows",
        };
        let message = format!("table {}: {what} were skipped", self.origin.table);
        let warning = Error::new(Code::MalformedRecord, message.clone()).with_detail(describe(&example.error));
        self.warnings.count(&message, rows, warning);
        self.warnings.add_bad_rows(BadRows { skipped: rows, ..BadRows::default() });
    }

    fn limit_exceeded(&self, example: &Error) -> Error {
        let Self { origin, percent_max, window: ErrorWindow { rows, errors }, .. } = self;
        Error::new(example.code, format!("more than {percent_max}% of the rows of table {} have failed", origin.table))
            .with_detail(format!("{errors} of the last {rows} failed, for example: {}", describe(example)))
            .with_hint(format!(
                "The table or the query probably does not fit the input. Correct it, or raise the table's option \
                 '{ERROR_PERCENT_MAX}'; '100' removes the limit."
            ))
    }
}

/// Formats the message and the detail of an error.
pub fn describe(error: &Error) -> String {
    match &error.detail {
        Some(detail) => format!("{}: {detail}", error.message),
        None => error.message.clone(),
    }
}
