//! Counts the rows on which an operator of a group of materialized tables fails, instead of failing the job.
//!
//! Invariant: a failed row is counted before the barrier that follows it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::{Array, AsArray, BooleanBufferBuilder, RecordBatch};
use arrow::buffer::BooleanBuffer;
use weir_types::failed_rows::FailedRows;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::{OperatorId, OperatorUid, truncated};
use weir_types::materialized::counted_store;
use weir_types::{Code, Error, Result};

use super::{DeadLetter, FailedStep, describe};
use crate::calc::{Expr, failure_reason};
use crate::element::{Batch, RowOp};

/// The size to which each part of an error is shortened, because every snapshot repeats it.
const TEXT_BYTES_MAX: usize = 400;

/// The failed rows of one operator in one subtask. Clones share them.
#[derive(Clone, Debug)]
pub struct Tally(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The stateful operators that lack the rows, each with the input that they have not reached.
    owners: BTreeSet<(OperatorUid, Option<u32>)>,
    /// Whether a retraction fails exactly if its row has failed. Otherwise every failure adds to the count, so that those of
    /// different rows cannot cancel each other.
    is_repeatable: bool,
    /// The table, if the operator is a source.
    table: Option<String>,
    /// Whether a row and its retraction are at different positions of the source.
    captures_changes: bool,
    rows: Mutex<Vec<FailedRows>>,
}

impl Tally {
    /// Returns an empty tally, if the operator belongs to a group and its rows lead to state.
    pub(super) fn of(graph: &JobGraph, operator: &Operator) -> Option<Self> {
        graph.options.table_group.as_ref()?;
        let owners = match &operator.spec {
            OperatorSpec::Join(join) if join.condition.is_some() => BTreeSet::from([(operator.uid.clone()?, None)]),
            OperatorSpec::Pattern(_) => BTreeSet::from([(operator.uid.clone()?, None)]),
            OperatorSpec::Source(_) | OperatorSpec::Calc(_) | OperatorSpec::Call(_) | OperatorSpec::Unnest(_) => {
                next_stateful_inputs(graph, operator.id)
            }
            _ => return None,
        };
        if owners.is_empty() {
            return None;
        }
        let changes = graph.changelog(operator.id);
        let is_deterministic = |id| graph.function(id).is_ok_and(|function| function.signature.is_deterministic);
        let has_old_rows = changes.update_before || !changes.update_after;
        let table = operator.spec.table();
        Some(Self(Arc::new(Shared {
            owners,
            is_repeatable: has_old_rows && operator.spec.user_functions().into_iter().all(is_deterministic),
            table: table.map(|(name, _)| name.to_owned()),
            captures_changes: table.is_some_and(|(_, connector)| connector.kind.descriptor().captures_changes),
            rows: Mutex::default(),
        })))
    }

    fn rows(&self) -> MutexGuard<'_, Vec<FailedRows>> {
        self.0.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the failed rows so far, once for each stateful operator that lacks them.
    pub fn counts(&self) -> Vec<FailedRows> {
        let mut counts = Vec::new();
        for rows in self.rows().iter() {
            let of_owner = |(uid, input): &(OperatorUid, Option<u32>)| FailedRows {
                operator: Some(uid.clone()),
                input: *input,
                ..rows.clone()
            };
            counts.extend(self.0.owners.iter().map(of_owner));
        }
        counts
    }

    /// Counts a failed row or retraction.
    pub(super) fn add(&self, letter: &DeadLetter) {
        let count = if letter.step.is_retraction() && self.0.is_repeatable { -1 } else { 1 };
        FailedRows { operator: None, input: None, count, error: self.error_of(letter), is_mixed: false }
            .add_to(&mut self.rows());
    }

    /// Returns an error that is equal for a row and its retraction. Its message is the reason, and its detail has the row.
    fn error_of(&self, letter: &DeadLetter) -> Error {
        let short = |text: &str| truncated(text, TEXT_BYTES_MAX).replace('\0', "\u{fffd}");
        let bytes = letter.bytes.as_deref().unwrap_or_default();
        let row = short(&String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]));
        let table = self.0.table.as_ref().map(|table| format!(" of table {table}")).unwrap_or_default();
        let position = letter.position.as_ref().filter(|_| !self.0.captures_changes);
        let position = position.map(|position| format!(" ({})", short(position))).unwrap_or_default();
        let place = format!("the row{table}{position} is {}", row.trim_end());
        match (letter.step, failure_reason(&letter.error)) {
            (FailedStep::Expression(_), Some(reason)) => Error::new(letter.error.code, short(reason))
                .with_detail(format!("{}; {place}", short(&letter.error.message))),
            _ => Error::new(letter.error.code, short(&describe(&letter.error))).with_detail(place),
        }
    }

    /// Returns which rows satisfy a condition. A row on which it fails does not, and is counted unless another part of the
    /// condition rules it out, because a search through an index does not meet such a row. `op_of` returns the kind of a row.
    pub(crate) fn test(
        &self,
        condition: &Expr,
        rows: &RecordBatch,
        op_of: &dyn Fn(usize) -> RowOp,
    ) -> Result<BooleanBuffer> {
        let mut passed = BooleanBufferBuilder::new(rows.num_rows());
        let mut pending = vec![(0, rows.num_rows())];
        while let Some((start, count)) = pending.pop() {
            let part = rows.slice(start, count);
            match condition.evaluate_array(&part) {
                Ok(values) => {
                    let values =
                        values.as_boolean_opt().ok_or_else(|| Error::internal("a condition is not boolean"))?;
                    match values.nulls() {
                        Some(nulls) => passed.append_buffer(&(values.values() & nulls.inner())),
                        None => passed.append_buffer(values.values()),
                    }
                }
                Err(error) if error.code != Code::InvalidArgument || count == 0 => return Err(error),
                Err(_) if count > 1 => pending.extend([(start + count / 2, count - count / 2), (start, count / 2)]),
                Err(error) => {
                    passed.append(false);
                    if op_of(start) != RowOp::Refresh && !condition.is_refuted_in_part(&part) {
                        let row = Batch { rows: part, ops: Some(vec![op_of(start) as u8].into()) };
                        self.add(&DeadLetter::of_row(FailedStep::Expression, error, &row));
                    }
                }
            }
        }
        Ok(passed.finish())
    }
}

/// Returns the inputs of stateful operators that the results of an operator reach through stateless ones.
fn next_stateful_inputs(graph: &JobGraph, start: OperatorId) -> BTreeSet<(OperatorUid, Option<u32>)> {
    let mut found = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(id) = pending.pop() {
        for edge in graph.outputs(id).filter(|edge| edge.output == Output::Main) {
            // A table that is created later starts from the stored rows, so the readers of a table must not count for themselves.
            let next = graph.operator(edge.to).map(|next| counted_store(graph, next).unwrap_or(next));
            match next.filter(|next| is_stateful(next)) {
                Some(next) => found.extend(next.uid.clone().map(|uid| (uid, Some(edge.input as u32)))),
                None => pending.push(edge.to),
            }
        }
    }
    found
}

fn is_stateful(operator: &Operator) -> bool {
    use OperatorSpec::{GroupAggregate, Join, Over, Pattern, Rank, TemporalFilter, WindowAggregate};
    matches!(
        operator.spec,
        WindowAggregate(_) | GroupAggregate(_) | Rank(_) | Over(_) | Pattern(_) | TemporalFilter(_) | Join(_)
    )
}
