//! Handles client requests to list, describe, annotate and delete snapshots in the catalogue.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, SecondsFormat, Utc};
use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::{Command, Deleter, Deletion, Reply, SnapshotEntry, State};
use weir_metadata_proto::client as to_client;
use weir_proto::pb::client::v1 as pb;
use weir_service::failpoint;
use weir_types::access::Rights;
use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::jobs::request_id;
use super::pending::{Pending, answer};
use super::{Then, views};
use crate::event::{Answer, Event};
use crate::snapshots::storage::{self, is_link};

/// The snapshot statuses that clients can filter by. See [`SnapshotEntry::status`].
const STATES: [&str; 10] = [
    "QUEUED",
    "IN_PROGRESS",
    "COMMITTING",
    "COMPLETED",
    "OUTPUT_LOST",
    "INPUT_LOST",
    "DAMAGED",
    "UNRESTORABLE",
    "FAILED",
    "DELETING",
];

/// The clients that wait for the first attempt to remove a snapshot.
#[derive(Default)]
pub(super) struct Deletions {
    clients: Pending<SnapshotId, pb::DeleteSnapshotReply>,
    /// The responses, which describe the snapshots as they were before their removal.
    replies: BTreeMap<SnapshotId, pb::DeleteSnapshotReply>,
}

impl Deletions {
    /// Responds to the clients that requested the snapshot's deletion.
    pub(super) fn answer_deletion(&mut self, snapshot: &SnapshotId) {
        if let Some(reply) = self.replies.remove(snapshot) {
            self.clients.answer(snapshot, &Ok(reply));
        }
    }

    pub(super) fn on_marked_deleted(
        &mut self,
        cx: &mut Context,
        snapshot: SnapshotId,
        reply: Reply,
        to: Answer<pb::DeleteSnapshotReply>,
    ) {
        if let Err(error) = reply {
            return answer(to, Err(error));
        }
        let Some(entry) = cx.entry(&snapshot) else {
            return answer(to, deleted_before(cx, &snapshot));
        };
        if entry.state != SnapshotState::Deleting {
            return answer(to, Err(Error::invalid("the request id was already used for a different request")));
        }
        failpoint::reach("delete.mark");
        tracing::info!(%snapshot, by = ?entry.deletion.as_ref().map(|deletion| &deletion.by), "marked for deletion");
        let view = to_client::snapshot(&entry);
        let reply = pb::DeleteSnapshotReply { bytes_freed: view.exclusive_bytes, snapshot: Some(view) };
        self.replies.entry(snapshot.clone()).or_insert(reply);
        self.clients.add(snapshot.clone(), to);
        cx.dispatch(CoreEvent::Marked(snapshot));
    }
}

pub(super) fn snapshots_view(
    cx: &Context,
    request: &pb::ListSnapshotsRequest,
    rights: &Rights,
) -> Result<pb::ListSnapshotsReply> {
    let namespace = request.namespace.as_deref();
    let job = request.job.as_deref().filter(|job| !job.is_empty());
    let runs = |job: &str| {
        cx.state(|state| state.find_runs_as(rights, job, namespace).map(|jobs| jobs.into_iter().cloned().collect()))
    };
    let jobs: Option<BTreeSet<JobId>> = job.map(runs).transpose()?;
    let states = request.states.iter().map(|state| parse_state(state)).collect::<Result<Vec<_>>>()?;
    let is = |wanted: Option<&str>, has: &str| wanted.is_none_or(|wanted| wanted == has);
    let wanted = |state: &State, entry: &SnapshotEntry| {
        let savepoint = entry.kind == SnapshotKind::Savepoint;
        jobs.as_ref().is_none_or(|jobs| jobs.contains(&entry.job))
                && request.savepoints.is_none_or(|wanted| wanted == savepoint)
                // Hide checkpoints that are being deleted, unless the request asks for that state.
                && if states.is_empty() {
                    entry.state != SnapshotState::Deleting || savepoint
                } else {
                    states.contains(&cx.services().inputs.snapshot_status(state, entry))
                }
                && is(request.owner.as_deref(), &entry.owner)
                && is(namespace, &entry.namespace)
                && rights.sees(&entry.namespace)
                && request.labels.iter().all(|(key, value)| entry.annotations.labels.get(key) == Some(value))
                && request.since_ms.is_none_or(|since| entry.triggered_at.0 >= since)
                && request.until_ms.is_none_or(|until| entry.triggered_at.0 < until)
    };
    cx.state(|state| {
        let mut entries: Vec<&SnapshotEntry> = state.snapshots.values().filter(|entry| wanted(state, entry)).collect();
        entries.sort_by_key(|entry| (entry.triggered(), entry.barrier));
        sort(&mut entries, request.order());
        let total = entries.len();
        entries.truncate(total.saturating_sub(request.skip as usize));
        let surplus = request.limit.map_or(0, |limit| entries.len().saturating_sub(limit as usize));
        let mut entries = entries.split_off(surplus);
        if request.reverse {
            entries.reverse();
        }
        let snapshots = entries.into_iter().map(|entry| views::view(cx, state, entry)).collect();
        Ok(pb::ListSnapshotsReply { snapshots, total: total as u64 })
    })
}

/// Describes one snapshot, including the script that its job had then and the holders that depend on it.
pub(super) fn describe_snapshot(cx: &Context, wanted: &pb::SnapshotRequest, to: Answer<pb::Snapshot>) {
    match described_snapshot(cx, wanted) {
        Ok((view, Some(entry))) => cx.work(async move {
            answer(to, Ok(pb::Snapshot { query: storage::script(entry).await.ok().flatten(), ..view }));
            None
        }),
        described => answer(to, described.map(|(view, _)| view)),
    }
}

/// Also returns the snapshot's entry if its job has had several scripts, so that only the manifest knows the right one.
fn described_snapshot(cx: &Context, wanted: &pb::SnapshotRequest) -> Result<(pb::Snapshot, Option<SnapshotEntry>)> {
    cx.state(|state| {
        let entry = find(state, &wanted.snapshot, wanted.namespace.as_deref())?;
        let mut view = views::view(cx, state, entry);
        view.query = state.jobs.get(&entry.job).map(|job| job.sql.clone());
        view.evicted = evicted_for(state, &entry.id);
        view.deletion_refusal = state.deletion_refusal(entry, false).as_ref().map(Into::into);
        view.deletion_can_be_forced = state.deletion_refusal(entry, true).is_none();
        if entry.state == SnapshotState::Completed {
            view.holders = state.holders(&entry.id);
        }
        let is_edited = state.jobs.get(&entry.job).is_some_and(|job| !job.versions.history.past.is_empty());
        Ok((view, (is_edited && entry.state == SnapshotState::Completed).then(|| entry.clone())))
    })
}

pub(super) fn deleted_view(cx: &Context, request: &pb::ListDeletedRequest) -> Result<pb::ListDeletedReply> {
    let namespace = request.namespace.as_deref();
    let snapshots = cx.state(|state| {
        let records = state.deleted_of(request.job.as_deref()).into_iter();
        let records = records.filter(|record| namespace.is_none_or(|namespace| record.namespace == namespace));
        records.map(to_client::deleted_snapshot).collect()
    });
    Ok(pb::ListDeletedReply { snapshots })
}

pub(super) fn annotate(cx: &mut Context, request: pb::AnnotateSnapshotRequest, to: Answer<pb::Snapshot>) {
    let found = request_id(&request.request_id)
        .and_then(|id| meant(cx, &id, &request.snapshot, request.namespace.as_deref()).map(|meant| (meant, id)));
    match found {
        Ok((snapshot, id)) => {
            let change = request.into();
            let command = Command::Annotate { snapshot: snapshot.clone(), request: Some(id), change };
            cx.commit(command, Then::Annotated(snapshot, to));
        }
        Err(error) => answer(to, Err(error)),
    }
}

pub(super) fn delete(cx: &Context, request: pb::DeleteSnapshotRequest, to: Answer<pb::DeleteSnapshotReply>) {
    let id = match request_id(&request.request_id) {
        Ok(id) => id,
        Err(error) => return answer(to, Err(error)),
    };
    match meant(cx, &id, &request.snapshot, request.namespace.as_deref()) {
        Ok(snapshot) => {
            let by = Deleter::User(request.owner);
            let command =
                Command::MarkDeleted { snapshot: snapshot.clone(), request: Some(id), force: request.force, by };
            let directory = cx.entry(&snapshot).map(|entry| entry.directory);
            cx.work(async move {
                let checked = storage::blocking(move || check_no_link(directory.as_deref())).await;
                Event::Deletable { snapshot, command: checked.map(|()| Box::new(command)), to }
            });
        }
        Err(error) => answer(to, Err(error)),
    }
}

/// Resolves the snapshot that a request refers to. A retry uses the recorded id, because the first attempt may have
/// deleted or renamed the snapshot.
fn meant(cx: &Context, request: &RequestId, text: &str, namespace: Option<&str>) -> Result<SnapshotId> {
    match cx.answered(request).and_then(|reply| reply.ok()?.snapshot) {
        Some(snapshot) => Ok(snapshot),
        None => cx.state(|state| find(state, text, namespace).map(|entry| entry.id.clone())),
    }
}

pub(super) fn on_deletable(
    cx: &mut Context,
    snapshot: SnapshotId,
    command: Result<Box<Command>>,
    to: Answer<pb::DeleteSnapshotReply>,
) {
    match command {
        Ok(command) => cx.commit(*command, Then::Marked(snapshot, to)),
        Err(error) => answer(to, Err(error)),
    }
}

/// Extends the error of a failed savepoint with the savepoints that were evicted for it, so that the user learns of
/// both.
pub(super) fn naming_evicted(cx: &Context, request: &RequestId, error: Error) -> Error {
    let evicted = cx.state(|state| {
        let applied = state.requests.get(request).and_then(|answered| answered.reply.as_ref().ok());
        let savepoint = applied.and_then(|applied| applied.snapshot.as_ref());
        savepoint.map(|savepoint| evicted_for(state, savepoint)).unwrap_or_default()
    });
    if evicted.is_empty() {
        return error;
    }
    let ids: Vec<String> = evicted.into_iter().map(|evicted| evicted.id).collect();
    let gone = format!("deleted to free quota: {}", ids.join(", "));
    let detail = error.detail.as_ref().map_or_else(|| gone.clone(), |detail| format!("{detail}; {gone}"));
    error.with_detail(detail)
}

/// Builds the response to a retried deletion that has already completed.
fn deleted_before(cx: &Context, snapshot: &SnapshotId) -> Result<pb::DeleteSnapshotReply> {
    cx.state(|state| {
        let record = state.retention.deleted.iter().rev().find(|record| record.snapshot == *snapshot);
        let record = record
            .ok_or_else(|| Error::not_found(format!("snapshot {snapshot} was deleted, and no record of it remains")))?;
        let view = pb::Snapshot {
            id: record.snapshot.to_string(),
            savepoint: record.kind == SnapshotKind::Savepoint,
            job: record.job.to_string(),
            job_name: record.job_name.clone(),
            owner: record.owner.clone(),
            namespace: record.namespace.clone(),
            state: SnapshotState::Deleting.to_string(),
            triggered_at_ms: record.triggered_at.0,
            directory: record.directory.clone(),
            bytes: record.bytes,
            name: record.name.clone().unwrap_or_default(),
            deletion: Some(to_client::deletion(&record.deletion)),
            ..pb::Snapshot::default()
        };
        Ok(pb::DeleteSnapshotReply { bytes_freed: record.bytes, snapshot: Some(view) })
    })
}

/// Returns the snapshots that were evicted for `savepoint`, both deleted and still being deleted.
pub(super) fn evicted_for(state: &State, savepoint: &SnapshotId) -> Vec<pb::DeletedSnapshot> {
    let gone = state
        .retention
        .deleted
        .iter()
        .filter(|record| record.deletion.is_for(savepoint))
        .map(to_client::deleted_snapshot);
    gone.chain(state.evicted_for(savepoint).map(to_client::deleting_snapshot)).collect()
}

/// Rejects the deletion of a snapshot whose directory is a symbolic link.
fn check_no_link(directory: Option<&str>) -> Result<()> {
    match directory.filter(|directory| is_link(directory)) {
        Some(directory) => Err(Error::new(
            Code::FailedPrecondition,
            format!("{directory} is a symbolic link, not a snapshot's directory"),
        )
        .with_hint("Put the directory back in its place, or remove the link.")),
        None => Ok(()),
    }
}

/// Resolves a user-supplied snapshot id or name. For a deleted snapshot, the error states when and by whom it was
/// deleted.
pub(super) fn find<'a>(state: &'a State, text: &str, namespace: Option<&str>) -> Result<&'a SnapshotEntry> {
    state.find_snapshot(text, namespace).map_err(|error| {
        let record = state.retention.deleted.iter().rev().find(|record| record.is_called(text, namespace));
        match record.filter(|_| error.code == Code::NotFound) {
            Some(record) => Error::not_found(format!("snapshot {} was deleted", record.snapshot))
                .with_detail(deletion_text(&record.deletion))
                .with_hint("`weir snapshots list --deleted` shows what was deleted."),
            None => error,
        }
    })
}

fn deletion_text(deletion: &Deletion) -> String {
    let at = moment(deletion.at);
    match &deletion.by {
        Deleter::User(name) if name.is_empty() => format!("a user deleted it at {at}"),
        Deleter::User(name) => format!("{name} deleted it at {at}"),
        Deleter::Policy(level) => format!("the retention policy of {level} deleted it at {at}"),
        Deleter::Eviction(savepoint) => format!("it was evicted to free quota for {savepoint} at {at}"),
        Deleter::System => format!("it was superseded at {at}"),
    }
}

fn moment(at: Millis) -> String {
    let moment = i64::try_from(at.0).ok().and_then(DateTime::<Utc>::from_timestamp_millis);
    moment.map_or_else(|| at.0.to_string(), |moment| moment.to_rfc3339_opts(SecondsFormat::Millis, true))
}

fn parse_state(text: &str) -> Result<&'static str> {
    let text = text.replace('-', "_");
    STATES.into_iter().find(|state| state.eq_ignore_ascii_case(&text)).ok_or_else(|| {
        Error::invalid(format!("{text:?} is not a snapshot state")).with_hint(format!("Use {}.", STATES.join(", ")))
    })
}

/// Sorts `entries` ascending by `order`. They must already be in time order.
fn sort(entries: &mut [&SnapshotEntry], order: pb::SnapshotOrder) {
    use pb::SnapshotOrder as Order;
    match order {
        Order::Time => {}
        Order::Bytes => entries.sort_by_key(|entry| entry.bytes),
        Order::ExclusiveBytes => entries.sort_by_key(|entry| entry.charged_bytes),
        // Unfinished snapshots sort last, because their duration is unknown.
        Order::Duration => entries.sort_by_key(|entry| match entry.ended_at {
            Some(ended_at) => (false, ended_at.since(entry.triggered_at)),
            None => (true, 0),
        }),
        Order::Rows => entries.sort_by_key(|entry| entry.rows),
        Order::Job => entries.sort_by(|a, b| a.job_name.cmp(&b.job_name)),
        Order::Name => entries.sort_by(|a, b| a.annotations.name.cmp(&b.annotations.name)),
    }
}
