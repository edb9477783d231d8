//! Writes the changes of an at-least-once sink to its target, and resolves their conflicts with unique keys.

use tokio::time::Instant;
use weir_connector_control::jdbc::spelling::{self, OtherSpelling};
use weir_connector_control::jdbc::target::Target;
use weir_connector_kinds::jdbc::ignores_foreign_keys;
use weir_dataflow::delivery::Retractions;
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::SinkContext;
use weir_types::{Code, Error, Result};

use super::bisection::Bisection;
use super::changes::Method;
use super::column_types::ColumnTypes;
use super::link::{CascadeRequest, LeasedTransaction, Link, Transaction};
use crate::deferred_deletes::DeferredDeletes;

pub(super) struct DirectWriter {
    context: SinkContext,
    target: Target,
    deferred: Option<DeferredDeletes>,
    /// Whether a delete changes other rows of the table. Only a delete makes it necessary to ask.
    deletes_cascade: Option<bool>,
}

impl DirectWriter {
    pub(super) fn new(context: &SinkContext, target: Target) -> Self {
        let deletes_cascade = ignores_foreign_keys(&context.spec.connector).then_some(false);
        Self { context: context.clone(), target, deferred: DeferredDeletes::of(context), deletes_cascade }
    }

    /// Returns when [`DirectWriter::write_deferred`] must be called, unless a barrier comes first.
    pub(super) fn due(&self) -> Option<Instant> {
        self.deferred.as_ref()?.due()
    }

    pub(super) async fn write(&mut self, link: &mut Link, mut batch: Batch) -> Result<()> {
        if self.deletes_cascade.is_none() && batch.ops.as_ref().is_some_and(|ops| ops.contains(&(RowOp::Delete as u8)))
        {
            let cascades = link.run(&mut CascadeRequest(&self.target.name)).await?;
            if cascades && self.context.parallelism > 1 {
                let message = format!("a delete cascades within database table {}", self.target.name);
                return Err(Error::invalid(message)
                    .with_detail("It could remove rows that another subtask is about to move.")
                    .with_hint("Give the table 'sink.parallelism' = '1'."));
            }
            self.deletes_cascade = Some(cascades);
        }
        if let Some(deferred) = &mut self.deferred {
            batch = deferred.absorb(&batch)?;
        }
        ColumnTypes { target: &mut self.target, staging: None }.before_write(&self.context, link).await?;
        let mut bisection = Bisection::new(batch);
        while let Some(part) = bisection.next_part() {
            let result = self.write_part(link, &part).await;
            let types = ColumnTypes { target: &mut self.target, staging: None };
            bisection.on_result(&self.context, link, types, &part, result).await?;
        }
        Ok(())
    }

    async fn write_part(&mut self, link: &mut Link, batch: &Batch) -> Result<()> {
        let mut result = self.try_methods(link, batch).await;
        // A row that awaits its deletion may hold the value.
        if is_conflict(&result) && self.deferred.as_ref().is_some_and(|deferred| !deferred.is_empty()) {
            self.write_deferred(link).await?;
            result = self.try_methods(link, batch).await;
        }
        match result {
            Err(conflict) if conflict.code == Code::AlreadyExists => self.resolve(link, batch, conflict).await,
            result => result,
        }
    }

    pub(super) async fn write_deferred(&mut self, link: &mut Link) -> Result<()> {
        let Some(deferred) = &mut self.deferred else { return Ok(()) };
        for deletes in deferred.release()? {
            let mut bisection = Bisection::new(deletes);
            while let Some(part) = bisection.next_part() {
                let result = self.try_methods(link, &part).await;
                let types = ColumnTypes { target: &mut self.target, staging: None };
                bisection.on_result(&self.context, link, types, &part, result).await?;
            }
        }
        Ok(())
    }

    /// After a violation of a unique key, this tries the slower methods that may avoid it.
    async fn try_methods(&self, link: &mut Link, batch: &Batch) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let statements = |method: Method| method.statements(&self.target, batch, OtherSpelling::Reject);
        let deletes_cascade = self.deletes_cascade == Some(true);
        let usual = if deletes_cascade { Method::DeletesLast } else { Method::Bulk };
        let first = self.commit(link, &statements(usual)?).await;
        if is_conflict(&first) {
            for method in if deletes_cascade { vec![Method::Unreduced] } else { Method::fallbacks(&self.target) } {
                let result = self.commit(link, &statements(method)?).await;
                if !is_conflict(&result) {
                    return result;
                }
            }
        }
        first
    }

    async fn commit(&self, link: &mut Link, statements: &[String]) -> Result<()> {
        let lease = &self.context.lease;
        loop {
            lease.acquire().await;
            if link.run(&mut LeasedTransaction { statements, lease }).await? {
                return Ok(());
            }
        }
    }

    /// Handles a conflict that no order of the changes avoids.
    async fn resolve(&self, link: &mut Link, batch: &Batch, conflict: Error) -> Result<()> {
        if self.context.obsolete_rows.report_conflict().await {
            let message = format!("a row conflicts with a unique key of database table {}", self.target.name);
            return Err(Error::unavailable(message).with_detail(conflict.message).with_hint(
                "A row of the failed attempt may hold the value. The next attempt removes such rows first.",
            ));
        }
        if !self.target.key_columns().into_iter().any(spelling::has_spellings) {
            return Err(self.explain(conflict));
        }
        // A key whose spelling has changed looks like a collision until another subtask has deleted the old spelling,
        // and when a restart repeats older changes.
        let SinkContext { retractions, parallelism, attempt, spec, warnings, .. } = &self.context;
        let is_certain = *retractions == Retractions::None || (*parallelism == 1 && *attempt == 1);
        let statements = Method::Unreduced.statements(&self.target, batch, OtherSpelling::Replace)?;
        let result = match is_certain {
            true => link.run(&mut Transaction::trial(statements)).await,
            false => self.commit(link, &statements).await,
        };
        if is_conflict(&result) {
            return Err(self.explain(conflict));
        }
        result?;
        let collision = spelling::collision(&self.target.name);
        if is_certain {
            return Err(collision);
        }
        let detail =
            "One such key has replaced another. A row is lost, unless its key was updated to the new spelling.";
        warnings.raise(&format!("{} keys", spec.table), collision.with_detail(detail));
        Ok(())
    }

    /// Adds advice to the violation of a unique key, and makes it fatal unless a restart can resolve it.
    fn explain(&self, conflict: Error) -> Error {
        let is_keyed = !self.target.key.is_empty();
        let hint = if is_keyed {
            "Rows are replaced only by the declared PRIMARY KEY. Correct the data, or drop the other unique key. If a CDC \
             job has repeated old changes after a restart, run `weir resync JOB`."
        } else {
            "Declare a PRIMARY KEY to update existing rows, or remove the duplicates in the query."
        };
        // Another subtask may be about to release the value.
        let code = if is_keyed && self.context.parallelism > 1 { conflict.code } else { Code::InvalidArgument };
        Error::new(code, format!("a row violates a unique key of database table {}", self.target.name))
            .with_detail(conflict.message)
            .with_hint(hint)
    }
}

fn is_conflict(result: &Result<()>) -> bool {
    result.as_ref().is_err_and(|error| error.code == Code::AlreadyExists)
}
