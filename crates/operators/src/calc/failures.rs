//! Decides what happens to a row for which an expression fails, and shows its values in the error.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use datafusion::physical_expr::utils::collect_columns;
use weir_types::{Code, Error, Result};

use super::{Calc, Expr, FormerCalc, Rest};
use crate::dead_letters::{self, DeadLetter, ErrorHandler, FailedStep};
use crate::element::Batch;

/// Larger values are not formatted for an error.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// The number of characters of the values that an error shows.
const SHOWN_CHARACTERS_MAX: usize = 300;
/// The words between the reason and the values in the detail of an error.
const INPUT_PREFIX: &str = "; the input is ";

impl Calc {
    /// Sets the handler of failed rows. Without one, they fail the job.
    #[must_use]
    pub fn handling_errors(self, errors: Option<ErrorHandler>) -> Self {
        Self { errors, ..self }
    }

    /// Sets the old calcs whose failures are not reported again.
    #[must_use]
    pub fn succeeding(self, former: Vec<FormerCalc>) -> Self {
        Self { former, ..self }
    }

    /// Like [`Calc::apply_next`], but passes a failed row to the handler. The caller must then emit the result of
    /// [`Calc::take_dead_letters`].
    pub fn apply_next_handled(&mut self, rest: &mut Rest) -> Result<Option<Batch>> {
        let before = rest.batch.len();
        let is_refresh = rest.batch.is_refresh();
        let result = self.apply_next(rest);
        match (result, &mut self.errors) {
            // The row itself has already been reported.
            (Err(error), _) if is_refresh && is_of_row(&error) => {
                rest.skip(1);
                Ok(None)
            }
            (Ok(batch), _) if is_refresh => Ok(batch),
            (Ok(batch), Some(errors)) => errors.record(before - rest.batch.len(), Vec::new()).map(|()| batch),
            (Err(error), Some(errors)) if is_of_row(&error) => {
                let letter = DeadLetter::of_row(FailedStep::Expression, error, &rest.batch);
                let is_repeated = self.former.iter().any(|former| former.fails_on(&rest.batch.rows));
                rest.skip(1);
                if is_repeated { Ok(None) } else { errors.record(0, vec![letter]).map(|()| None) }
            }
            (Err(error), None) if is_of_row(&error) => {
                let hints: Vec<String> = error.hint.iter().cloned().chain([dead_letters::suggestion()]).collect();
                Err(error.with_hint(hints.join(" ")))
            }
            (result, _) => result,
        }
    }

    /// Takes the dead letters of the rows that have failed since the last call.
    pub fn take_dead_letters(&mut self) -> Result<Option<Batch>> {
        self.errors.as_mut().map_or(Ok(None), ErrorHandler::take_letters)
    }
}

/// Returns whether the values of a row have caused an error, rather than the plan.
fn is_of_row(error: &Error) -> bool {
    error.code == Code::InvalidArgument
}

/// Returns the reason for which an expression has failed, without the values that it has read.
pub(crate) fn failure_reason(error: &Error) -> Option<&str> {
    error.detail.as_deref()?.split(INPUT_PREFIX).next()
}

impl Expr {
    /// Appends the values that the expression reads to the detail of its error, if `rows` has a single row. Viewers do
    /// not see details.
    pub(super) fn with_input(&self, error: Error, rows: &RecordBatch) -> Error {
        let reads: BTreeSet<usize> = collect_columns(&self.physical).iter().map(|column| column.index()).collect();
        if rows.num_rows() != 1 || reads.is_empty() {
            return error;
        }
        let input = rows.project(&Vec::from_iter(reads)).ok().map(Batch::inserts);
        let small = input.filter(|input| input.bytes() <= INPUT_BYTES_MAX);
        let Some(values) = small.and_then(|input| dead_letters::as_json(&input.rows)) else { return error };
        let ellipsis = if values.chars().nth(SHOWN_CHARACTERS_MAX).is_some() { "…" } else { "" };
        let reason = error.detail.as_deref().unwrap_or_default();
        let detail = format!("{reason}{INPUT_PREFIX}{values:.SHOWN_CHARACTERS_MAX$}{ellipsis}");
        error.with_detail(detail)
    }
}
