//! Logs each step of a snapshot with the snapshot's id, for `weir snapshots explain` to show. Also defines the fail
//! points between steps at which a test can end the JobManager.

use weir_types::Code;
use weir_types::ids::JobId;

use super::turn::Turn;
use crate::checkpoint::{Event, Marked};

/// Emits the fail point that follows a step, before the step's result is acted on.
pub(super) fn passed(turn: &mut Turn<'_>, event: &Event) {
    match event {
        Event::Reserved(_, Ok(())) => turn.reach("snapshot.reserved"),
        Event::GroupsStarted(_, Ok(())) => turn.reach("snapshot.groups"),
        // The barriers are in flight, and a subtask has acknowledged.
        Event::Acked(_) => turn.reach("snapshot.barriers"),
        Event::Published(_, Ok(())) => turn.reach("snapshot.published"),
        Event::Completed(_, Ok(())) => turn.reach("snapshot.completed"),
        Event::Marked(_, Ok(_)) => turn.reach("snapshot.marked"),
        Event::Aborted(_) => turn.reach("snapshot.aborted"),
        _ => {}
    }
}

/// Logs an event before the coordinator handles it. Repeated storage failures are logged with decreasing frequency.
pub(super) fn step(job: &JobId, event: &Event, should_log: bool) {
    match event {
        Event::Marked(_, Err(_)) | Event::Settled(_, Err(_)) if !should_log => {}
        Event::Reserved(snapshot, Ok(())) => tracing::debug!(%job, %snapshot, step = "reserved", "reserved"),
        Event::Reserved(snapshot, Err(error)) => {
            tracing::warn!(%job, %snapshot, step = "refused", code = %error.code, %error, "snapshot refused");
        }
        Event::GroupsStarted(snapshot, Ok(())) => {
            tracing::debug!(%job, %snapshot, step = "reader groups", "reader groups have started their checkpoints");
        }
        Event::GroupsStarted(snapshot, Err(error)) => {
            tracing::warn!(%job, %snapshot, code = %error.code, %error, "could not start the checkpoints of the reader groups");
        }
        Event::Published(snapshot, Ok(())) => {
            tracing::debug!(%job, %snapshot, step = "published", "manifest published");
        }
        Event::Published(snapshot, Err(error)) | Event::Unpublished(snapshot, error) => {
            tracing::warn!(%job, %snapshot, code = %error.code, %error, "could not publish the manifest");
        }
        Event::Marked(snapshot, Ok(Marked::Aborted)) => tracing::debug!(%job, %snapshot, "abort marker written"),
        Event::Marked(snapshot, Ok(Marked::Published)) => {
            tracing::info!(%job, %snapshot, "the manifest exists: completing instead of aborting");
        }
        Event::Marked(snapshot, Err(error)) => {
            tracing::warn!(%job, %snapshot, code = %error.code, %error, "could not write the abort marker");
        }
        Event::Settled(snapshot, Ok(Some(_))) => {
            tracing::info!(%job, %snapshot, "completing a snapshot whose manifest exists");
        }
        Event::Settled(snapshot, Err(error)) if error.code != Code::AlreadyExists => {
            tracing::warn!(%job, %snapshot, code = %error.code, %error,
                "could not determine whether a snapshot left by an earlier JobManager is complete");
        }
        Event::Completed(snapshot, Err(error)) => {
            tracing::warn!(%job, %snapshot, code = %error.code, %error, "completion refused");
        }
        Event::Aborted(snapshot) => tracing::debug!(%job, %snapshot, step = "aborted", "abortion committed"),
        // Other events are logged where they are handled, or do not concern a snapshot.
        _ => {}
    }
}
