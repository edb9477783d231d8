//! Deletes the undo logs of jobs that have ended. While a job runs, its sinks delete the files that they no longer need.

use std::collections::BTreeSet;

use weir_coordination::metadata::{JobRecord, State};
use weir_types::Result;
use weir_types::graph::OperatorSpec;
use weir_types::ids::JobId;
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
