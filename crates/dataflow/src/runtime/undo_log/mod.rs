//! Keeps an at-least-once upsert sink equal to its query's result across failures.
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

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::runtime::Handle;
use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SinkSpec};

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
    if plan.undo_origins.is_empty() || !is_needed(&plan.graph, operator, spec) {
        return Ok(sink);
    }
    // Such a sink stores a key in a place that depends on other columns, so every change must be reversed.
    let key = (spec.connector.takes() != Takes::All).then_some(spec.primary_key.as_slice());
    let mut files = UndoFiles::new(plan, operator, spec, io.clone(), warnings.clone())?;
    let mut held = key.map(|key| HeldReversals::new(&operator.schema, key)).transpose()?;
    recovery::recover(plan, &mut files, held.as_mut(), sink.as_mut()).await?;
    let has_old_rows = plan.graph.changelog(operator.id).update_before;
    let changes = FirstChanges::new(Arc::clone(&operator.schema), key, has_old_rows)?;
    Ok(Box::new(UndoLoggingSink::new(sink, files, changes, held, spec.ignores_update_before)))
}

/// Returns whether a replay can miss keys that a failed attempt has written. The planner asks for `-U` rows whenever an
/// update can be missed.
fn is_needed(graph: &JobGraph, sink: &Operator, spec: &SinkSpec) -> bool {
    let table = &spec.connector;
    let changelog = graph.changelog(sink.id);
    graph.options.checkpoint_interval_ms.is_some()
        && (changelog.delete || changelog.update_before)
        && !spec.primary_key.is_empty()
        && table.publishes_upserts()
        && follows_state(graph, sink)
}

/// A sink that only stateless operators precede receives the same changes in every attempt.
fn follows_state(graph: &JobGraph, sink: &Operator) -> bool {
    let inputs = graph.inputs_of_each();
    let mut following = BTreeSet::new();
    for operator in &graph.operators {
        let is_stateful = matches!(
            operator.spec,
            OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) | OperatorSpec::Over(_) | OperatorSpec::Join(_)
        );
        if is_stateful || inputs.get(&operator.id).into_iter().flatten().any(|edge| following.contains(&edge.from)) {
            following.insert(operator.id);
        }
    }
    following.contains(&sink.id)
}
