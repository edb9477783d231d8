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
//! barrier. After a restore, it applies the reversals of the keys that the replay does not write again. It waits for the
//! end of the replay, because deleting a row that returns would erase the columns that the job does not write.
//!
//! Invariants:
//!
//! - No change of the input reaches the destination before the reversal of its key is durable.
//! - A reversal that is held at a barrier is logged again before the snapshot is acknowledged.

mod files;
mod recovery;
mod reversals;
mod routing;
mod sink;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::graph::{Operator, UndoLogging};

use self::files::{FileName, UndoDirectory, UndoFiles};
use self::reversals::{FirstChanges, HeldReversals};
use self::sink::UndoLoggingSink;
use crate::runtime::plan::SubtaskPlan;
use crate::sink::{Sink, SinkContext};

/// Wraps a sink if it needs an undo log, and undoes the writes that followed the restored snapshot.
pub(crate) async fn around(
    plan: &SubtaskPlan,
    operator: &Operator,
    context: &SinkContext,
    mut sink: Box<dyn Sink>,
) -> Result<Box<dyn Sink>> {
    let Some(logging) = plan.graph.undo_logging(operator).filter(|_| !plan.undo_origins.is_empty()) else {
        return Ok(sink);
    };
    let spec = &context.spec;
    // Such a sink stores a key in a place that depends on other columns, so every change must be reversed.
    let moves_keys = spec.connector.takes() == Takes::All && !spec.connector.has_change_format();
    let key = (!moves_keys).then_some(spec.primary_key.as_slice());
    let mut files = UndoFiles::new(plan, operator, spec, context.io.clone(), context.warnings.clone())?;
    let mut held = key.map(|key| HeldReversals::new(&operator.schema, key)).transpose()?;
    if recovery::recover(plan, operator, &mut files, held.as_mut(), sink.as_mut()).await? {
        context.obsolete_rows.set(&files);
    }
    let has_old_rows = plan.graph.changelog(operator.id).update_before;
    let changes = (logging == UndoLogging::Always || plan.restore.is_none())
        .then(|| FirstChanges::new(Arc::clone(&operator.schema), key, has_old_rows))
        .transpose()?;
    Ok(Box::new(UndoLoggingSink::new(sink, context, files, logging, changes, held)))
}

/// The handle through which a sink reports that a row of a failed attempt may be in its way.
#[derive(Clone, Default)]
pub struct ObsoleteRows(Arc<Mutex<Option<(UndoDirectory, FileName)>>>);

impl ObsoleteRows {
    fn set(&self, files: &UndoFiles) {
        *self.lock() = Some((files.directory.clone(), files.conflict_marker()));
    }

    /// Follows the log to a newer checkpoint, because a restore from there ignores older files.
    fn move_to(&self, files: &UndoFiles) {
        self.lock().iter_mut().for_each(|(_, marker)| *marker = files.conflict_marker());
    }

    fn forget(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<(UndoDirectory, FileName)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports that a row violates a unique key. Returns whether the table may hold such rows. The sink must then fail
    /// with a retryable error, and the next attempt removes those rows before its replay.
    pub async fn report_conflict(&self) -> bool {
        let Some((directory, marker)) = self.lock().clone() else { return false };
        directory.write(marker, Vec::new()).await;
        true
    }
}

impl fmt::Debug for ObsoleteRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObsoleteRows").finish_non_exhaustive()
    }
}
