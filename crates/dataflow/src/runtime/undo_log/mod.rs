//! Keeps an at-least-once sink with a primary key equal to its query's result across failures.
//!
//! A replay ends in the same result as the attempt that failed, but it can take another path, because its batches and the
//! order of its inputs differ. It never corrects a row that only the failed attempt produced:
//!
//! ```text
//! failed attempt   order 7 arrives: +I unpaid 7
//! replay           payment 7 arrives, then order 7: no output
//! ```
//!
//! Before a key first changes after a barrier, the sink therefore logs the *reversal* that restores the key's row at that
//! barrier. After a restore, it applies the reversals of the keys that the replay does not write again.
//!
//! Invariant: no change of the input reaches the destination before the reversal of its key is durable.

mod files;
mod recovery;
mod reversals;
mod sink;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::runtime::Handle;
use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::graph::{Operator, OperatorSpec, UndoLogging};
use weir_types::ids::BarrierId;

use self::files::UndoFiles;
use self::reversals::{FirstChanges, HeldReversals};
use self::sink::UndoLoggingSink;
use crate::runtime::plan::SubtaskPlan;
use crate::sink::Sink;
use crate::warnings::SourceWarnings;

/// Wraps a sink if it needs an undo log, and undoes the writes that followed the restored snapshot.
pub(crate) async fn around(
    plan: &SubtaskPlan,
    operator: &Operator,
    io: &Handle,
    warnings: &SourceWarnings,
    mut sink: Box<dyn Sink>,
) -> Result<Box<dyn Sink>> {
    let OperatorSpec::Sink(spec) = &operator.spec else { return Ok(sink) };
    let Some(logging) = plan.graph.undo_logging(operator).filter(|_| !plan.undo_origins.is_empty()) else {
        return Ok(sink);
    };
    // Such a sink stores a key in a place that depends on other columns, so every change must be reversed.
    let moves_keys = spec.connector.takes() == Takes::All && !spec.connector.has_change_format();
    let key = (!moves_keys).then_some(spec.primary_key.as_slice());
    let mut files = UndoFiles::new(plan, operator, spec, io.clone(), warnings.clone())?;
    let mut held = key.map(|key| HeldReversals::new(&operator.schema, key)).transpose()?;
    recovery::recover(plan, logging, &mut files, held.as_mut(), sink.as_mut()).await?;
    let has_snapshot = plan.undo_origins.iter().any(|origin| origin.barrier > BarrierId(0));
    let has_old_rows = plan.graph.changelog(operator.id).update_before;
    let changes = (logging == UndoLogging::Always || !has_snapshot)
        .then(|| FirstChanges::new(Arc::clone(&operator.schema), key, has_old_rows))
        .transpose()?;
    Ok(Box::new(UndoLoggingSink::new(sink, files, logging, changes, held, spec.ignores_update_before)))
}
