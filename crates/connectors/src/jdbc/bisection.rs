//! Finds the rows of a batch that the database rejects, by writing ever smaller parts of it in their order.

use weir_connector_control::jdbc::target::Target;
use weir_database_client::{is_caused_by_rows, is_invalid_value};
use weir_dataflow::dead_letters::{self, DeadLetter};
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::SinkContext;
use weir_types::Result;

use super::column_types::ColumnTypes;
use super::link::{DescribeRequest, Link};

/// The parts of a batch that remain to be written.
pub(super) struct Bisection {
    /// The parts, with the next one last.
    parts: Vec<Batch>,
    has_refreshed_types: bool,
    has_checked_target: bool,
}

impl Bisection {
    pub(super) fn new(batch: Batch) -> Self {
        Self { parts: vec![batch], has_refreshed_types: false, has_checked_target: false }
    }

    /// Returns the part to write next. Each part is one transaction.
    pub(super) fn next_part(&mut self) -> Option<Batch> {
        self.parts.pop()
    }

    /// Handles the result of writing a part.
    ///
    /// # Errors
    /// The part's error, unless its rows have caused it and the table has an error mode.
    pub(super) async fn on_result(
        &mut self,
        context: &SinkContext,
        link: &mut Link,
        types: ColumnTypes<'_>,
        part: &Batch,
        result: Result<()>,
    ) -> Result<()> {
        if result.as_ref().is_err_and(is_caused_by_rows)
            && !std::mem::replace(&mut self.has_refreshed_types, true)
            && types.refresh(context, link).await?
        {
            self.parts.push(part.clone());
            return Ok(());
        }
        // The table cannot hold a row with such a key. An undo log has its delete if the failed attempt tried to write it.
        let deletes = part.ops.as_ref().map_or(0, |ops| ops.iter().filter(|op| **op == RowOp::Delete as u8).count());
        if context.rejections.is_none() && deletes > 0 && result.as_ref().is_err_and(is_invalid_value) {
            self.divide(part);
            return Ok(());
        }
        let (error, rejections) = match (result, &context.rejections) {
            (Ok(()), None) => return Ok(()),
            (Ok(()), Some(rejections)) => return rejections.record(part.len(), Vec::new()),
            (Err(error), _) if !is_caused_by_rows(&error) => return Err(error),
            (Err(error), None) => return Err(dead_letters::with_sink_suggestion(error)),
            (Err(error), Some(rejections)) => (error, rejections),
        };
        if !std::mem::replace(&mut self.has_checked_target, true) {
            // If the table has been altered and no longer fits, every row would be rejected.
            let description = link.run(&mut DescribeRequest(&context.spec.connector)).await?;
            Target::new(&description, &context.spec, &context.schema)?;
        }
        if self.divide(part) {
            return Ok(());
        }
        rejections.record(0, vec![DeadLetter::of_rejected_row(error, part, part.len().saturating_sub(1))])
    }

    /// Queues the halves of a part. Returns `false` if it is one change.
    fn divide(&mut self, part: &Batch) -> bool {
        let halves = middle(part).map(|middle| [part.slice(middle, part.len() - middle), part.slice(0, middle)]);
        halves.map(|halves| self.parts.extend(halves)).is_some()
    }
}

/// Returns where to divide a batch, or `None` if it is one change. An update is not divided, because its first half
/// would delete the row.
fn middle(batch: &Batch) -> Option<usize> {
    let is = |row: usize, op: RowOp| batch.ops.as_ref().is_some_and(|ops| ops[row] == op as u8);
    let starts_change = |row: &usize| !(is(row - 1, RowOp::UpdateBefore) && is(*row, RowOp::UpdateAfter));
    let half = (batch.len() / 2).max(1);
    (half..batch.len()).chain((1..half).rev()).find(starts_change)
}
