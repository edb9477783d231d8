//! Resets the watermarks that wrong timestamps have moved into the future, when a job starts from another job's snapshot.

use std::collections::BTreeMap;

use weir_types::event_time::EventClock;
use weir_types::graph::JobGraph;
use weir_types::ids::OperatorId;
use weir_types::migration::stored_uid;

use super::Prepared;
use crate::metadata::JobRecord;

/// Applies `execution.state-recovery.reset-watermarks-ahead`. The limit is relative to the submission of the job, so
/// every attempt resets the same watermarks.
pub(super) fn reset_future(job: &JobRecord, prepared: &mut Prepared) {
    let Some(ahead_ms) = job.graph.options.event_time.reset_ahead_ms else { return };
    let Some(restore) = &mut prepared.restore else { return };
    let limits = limits_ms(&job.graph, i64::try_from(job.submitted_at.plus(ahead_ms).0).unwrap_or(i64::MAX));
    for operator in &job.graph.operators {
        let Some((uid, &limit_ms)) = operator.uid.as_ref().zip(limits.get(&operator.id)) else { continue };
        for split in prepared.splits.iter_mut().filter(|split| split.uid == *uid) {
            if split.position.watermark_ms > limit_ms {
                split.position.watermark_ms = i64::MIN;
            }
        }
        let stored = stored_uid(&restore.migrations, uid).filter(|_| operator.spec.uses_event_time());
        for part in restore.operators.iter_mut().filter(|part| Some(&part.uid) == stored) {
            let times = part.released.iter_mut().map(|released| &mut released.until_ms).chain([&mut part.watermark_ms]);
            // The operator has emitted its results as if it had been drained. After a drain, event time starts again.
            times.filter(|ms| **ms > limit_ms).for_each(|ms| *ms = i64::MAX);
        }
    }
}

/// Converts the Unix time `limit_ms` to the event time of each operator that has one.
fn limits_ms(graph: &JobGraph, limit_ms: i64) -> BTreeMap<OperatorId, i64> {
    let inputs = graph.inputs_of_each();
    let mut limits = BTreeMap::new();
    // Operators are in topological order.
    for operator in &graph.operators {
        let edges = inputs.get(&operator.id).into_iter().flatten();
        let inherited_ms = edges.filter_map(|edge| limits.get(&edge.from).copied()).max();
        let own_ms = EventClock::of(graph, operator).map(|clock| clock.time_ms(limit_ms));
        limits.extend(own_ms.or(inherited_ms).map(|ms| (operator.id, ms)));
    }
    limits
}
