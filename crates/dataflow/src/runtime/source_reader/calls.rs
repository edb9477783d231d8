//! Calls the user-defined functions on which a table's watermark depends.
//!
//! Each split has its own watermark, so the results are needed before the rows of different splits are merged. The reader
//! therefore makes these calls itself, and waits for the results of one batch before it reads the next.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done};
use weir_types::graph::{JobGraph, Operator, SourceSpec};
use weir_types::{Error, Result};

use weir_operators::calc::{Calc, Rest};
use weir_operators::call::Calls;
use weir_operators::dead_letters::ErrorHandler;
use weir_operators::element::Batch;
use weir_operators::user_function::UserFunctions;

/// The rounds of calls of a source.
pub(crate) struct SourceCalls {
    rounds: Vec<(RefCell<Calc>, Calls)>,
    output: SchemaRef,
}

/// The outcome of the calls for one batch.
pub(super) struct CalledRows {
    /// The rows with their results. The batch is empty if all rows have failed.
    pub(super) batch: Batch,
    pub(super) dead_letters: Vec<Batch>,
}

/// The calls for a batch, which are in progress or whose outcome has not been taken.
pub(super) struct PendingCalls(MaybeDone<LocalBoxFuture<'static, Result<CalledRows>>>);

impl SourceCalls {
    /// Returns `None` if the source calls no functions.
    pub(crate) fn of(
        graph: &JobGraph,
        source: &Operator,
        spec: &SourceSpec,
        functions: &UserFunctions,
        errors: Option<&ErrorHandler>,
    ) -> Result<Option<Rc<Self>>> {
        let mut rounds = Vec::new();
        let mut input = &spec.scan_schema;
        for round in &spec.calls {
            let calc =
                Calc::from_spec(&round.arguments, input, &round.argument_schema)?.handling_errors(errors.cloned());
            let calls = Calls::new(graph, source, &round.call, &round.schema, functions, errors.cloned())?;
            rounds.push((RefCell::new(calc), calls));
            input = &round.schema;
        }
        Ok((!rounds.is_empty()).then(|| Rc::new(Self { rounds, output: SchemaRef::clone(input) })))
    }

    pub(super) fn start(self: &Rc<Self>, batch: Batch) -> PendingCalls {
        let calls = Rc::clone(self);
        let outcome: LocalBoxFuture<'static, _> = Box::pin(async move { calls.apply(batch).await });
        PendingCalls(maybe_done(outcome))
    }

    async fn apply(&self, batch: Batch) -> Result<CalledRows> {
        let mut parts = vec![batch];
        let mut dead_letters = Vec::new();
        for (calc, calls) in &self.rounds {
            for mut rest in std::mem::take(&mut parts).into_iter().map(Rest::new) {
                while !rest.is_empty() {
                    let arguments = calc.borrow_mut().apply_next_handled(&mut rest)?;
                    if let Some(arguments) = arguments {
                        parts.extend(calls.apply(arguments).await?);
                    }
                }
            }
            dead_letters.extend(calc.borrow_mut().take_dead_letters()?);
            dead_letters.extend(calls.take_dead_letters()?);
        }
        let batch = if parts.len() > 1 { Some(Batch::concat(&parts)?) } else { parts.pop() };
        let batch = batch.unwrap_or_else(|| Batch::inserts(RecordBatch::new_empty(SchemaRef::clone(&self.output))));
        Ok(CalledRows { batch, dead_letters })
    }
}

impl PendingCalls {
    /// Waits for the results. Cancel safe.
    pub(super) async fn wait(&mut self) {
        Pin::new(&mut self.0).await;
    }

    /// Returns the outcome, after [`PendingCalls::wait`] has returned.
    pub(super) fn into_rows(mut self) -> Result<CalledRows> {
        Pin::new(&mut self.0)
            .take_output()
            .unwrap_or_else(|| Err(Error::internal("a source's calls have not returned")))
    }
}
