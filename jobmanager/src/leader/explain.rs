//! Collects the leader's information for a snapshot explanation or a job's log. A background task does the remaining
//! work.

use weir_proto::pb::client::v1 as pb;
use weir_types::Error;
use weir_types::ids::SnapshotId;

use super::context::Context;
use super::pending::answer;
use super::sessions::Sessions;
use super::{jobs, views};
use crate::event::Answer;
use crate::explain::{self, Subject};

pub(super) fn explain(
    cx: &Context,
    sessions: &Sessions,
    wanted: &pb::SnapshotRequest,
    to: Answer<pb::SnapshotExplanation>,
) {
    let subject = match subject(cx, sessions, &wanted.snapshot, wanted.namespace.as_deref()) {
        Ok(subject) => subject,
        Err(error) => return answer(to, Err(error)),
    };
    // Nodes can be slow to respond, and only the client should wait for them.
    tokio::spawn(async move { answer(to, explain::explain(subject).await) });
}

pub(super) fn job_log(cx: &mut Context, sessions: &Sessions, wanted: &pb::JobRequest, to: Answer<pb::JobLog>) {
    let job = match jobs::requested_job(cx, wanted) {
        Ok(job) => job,
        Err(error) => return answer(to, Err(error)),
    };
    let hosts = sessions.hosts().of(Some(&job));
    tokio::spawn(async move { answer(to, Ok(explain::job_log::read(job, hosts).await)) });
}

fn subject(cx: &Context, sessions: &Sessions, snapshot: &str, namespace: Option<&str>) -> Result<Subject, Error> {
    let found = cx.state(|state| state.find_snapshot(snapshot, namespace).cloned());
    // A snapshot that is no longer in the catalogue may still be in the nodes' logs, but can be found there only by
    // its id.
    let id = match &found {
        Ok(entry) => entry.id.clone(),
        Err(error) => SnapshotId::new(snapshot).map_err(|_| error.clone())?,
    };
    let entry = found.ok().map(|entry| {
        let view = cx.state(|state| views::view(cx, state, &entry));
        (entry, view)
    });
    let job = entry.as_ref().map(|(entry, _)| &entry.job);
    let coordinator = job.and_then(|job| cx.core().snapshots_of(job));
    let in_flight = coordinator.filter(|c| c.in_flight().is_some_and(|(of, _)| of.snapshot == id));
    Ok(Subject {
        missing: in_flight.map(|coordinator| coordinator.missing()).unwrap_or_default(),
        hosts: sessions.hosts().of(job),
        record: job.and_then(|job| cx.state(|state| state.jobs.get(job).cloned())),
        store_address: cx.services().config.store_address.clone(),
        entry,
        id,
    })
}
