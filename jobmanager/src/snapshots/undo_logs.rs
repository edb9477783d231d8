//! Deletes the undo logs of jobs that have ended. While a job runs, its sinks delete the files that they no longer need.

use std::collections::BTreeSet;

use weir_coordination::metadata::{JobRecord, State};
use weir_types::Result;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, UndoLogging};
use weir_types::ids::{JobId, SnapshotId};
use weir_types::job::JobState;
use weir_types::location::Location;
use weir_types::snapshot::{SnapshotKind, SnapshotState, UNDO_FILE};

use super::storage::{blocking, delete_shared_files};

/// Returns whether a shared file belongs to an undo log. A temporary file has a leading dot.
pub(crate) fn is_undo_file(name: &str) -> bool {
    name.trim_start_matches('.').starts_with(UNDO_FILE)
}

/// Returns the jobs whose undo logs no restore can need.
pub(crate) fn obsolete(state: &State) -> BTreeSet<JobId> {
    state.jobs.values().filter(|job| is_obsolete(state, job)).map(|job| job.id.clone()).collect()
}

fn is_obsolete(state: &State, job: &JobRecord) -> bool {
    let has_checkpoint = || {
        let mut own = state.snapshots.values().filter(|entry| entry.job == job.id);
        own.any(|entry| entry.kind == SnapshotKind::Checkpoint && entry.state == SnapshotState::Completed)
    };
    let has_upsert_sink = job.graph.operators.iter().any(|operator| match &operator.spec {
        OperatorSpec::Sink(sink) => sink.connector.publishes_changes(),
        _ => false,
    });
    has_upsert_sink
        && match job.state {
            JobState::Finished | JobState::Stopped => true,
            JobState::Cancelled => !has_checkpoint(),
            JobState::Failed | JobState::Suspended if job.took_snapshot => !has_checkpoint(),
            // Such a job is resumed from the point at which it has started.
            JobState::Failed | JobState::Suspended => is_superseded(state, &job.id),
            _ => false,
        }
}

/// Returns whether a successor has undone the output of a job, or has been abandoned.
fn is_superseded(state: &State, job: &JobId) -> bool {
    let mut successors = state.jobs.values().filter(|other| other.predecessor.as_ref() == Some(job));
    successors.any(|successor| {
        successor.took_snapshot
            || matches!(successor.state, JobState::Finished | JobState::Cancelled)
            || is_superseded(state, &successor.id)
    })
}

/// Returns a warning for each sink of a new job that can keep rows which a job wrote after the restored snapshot. The
/// undo log of that period no longer exists.
pub(crate) fn later_rows_warnings(state: &State, snapshot: &SnapshotId, graph: &JobGraph) -> Vec<String> {
    let Some(entry) = state.snapshots.get(snapshot) else { return Vec::new() };
    let has_run_on = |job: &&JobRecord| match job.id == entry.job {
        true => job.state != JobState::Stopped || job.last_barrier != entry.barrier,
        false => job.restore.as_ref().is_some_and(|restore| restore.snapshot.as_ref() == Some(snapshot)),
    };
    let written: BTreeSet<String> = (state.jobs.values().filter(has_run_on))
        .flat_map(|job| job.graph.operators.iter().filter_map(Operator::undo_log_name))
        .collect();
    let sinks = graph.operators.iter().filter(|sink| graph.undo_logging(sink) == Some(UndoLogging::Always));
    let sinks = sinks.filter(|sink| sink.undo_log_name().is_some_and(|name| written.contains(&name)));
    let warning = |sink: &Operator| {
        format!(
            "{} can keep obsolete rows that were written after the snapshot; for a CDC job, `weir resync JOB --prune` \
             removes them, and `weir resume` continues from the newest snapshot instead",
            sink.name
        )
    };
    sinks.map(warning).collect()
}

/// Returns the deletion of a job's undo logs, if they are obsolete.
pub(crate) fn delete_if_obsolete(
    state: &State,
    checkpoint_root: &str,
    job: &JobId,
) -> Option<impl Future<Output = Result<()>> + use<>> {
    state.jobs.get(job).filter(|job| is_obsolete(state, job))?;
    let directory = Location::parse(checkpoint_root).ok()?.join(job.as_str());
    Some(blocking(move || delete_shared_files(&directory, is_undo_file)))
}
