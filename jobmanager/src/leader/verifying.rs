//! Handles client requests to verify a snapshot. A background task reads the files block by block. The core decides
//! which snapshot to verify and whether the result is valid.

use std::collections::BTreeMap;

use weir_coordination::leader::{Event as CoreEvent, Verdict};
use weir_coordination::metadata::SnapshotEntry;
use weir_proto::pb::client::v1 as pb;
use weir_state::verify::Report;
use weir_types::ids::SnapshotId;
use weir_types::{Error, Result};

use super::catalogue;
use super::context::Context;
use super::pending::{Pending, answer};
use crate::event::{Answer, Event};
use crate::snapshots::storage;

/// The verifications that clients wait for.
#[derive(Default)]
pub(super) struct Verifications {
    clients: Pending<SnapshotId, pb::VerifySnapshotReply>,
    /// The reports whose verdict is being committed.
    reports: BTreeMap<SnapshotId, Result<Box<Report>>>,
}

impl Verifications {
    pub(super) fn verify(
        &mut self,
        cx: &mut Context,
        wanted: &pb::SnapshotRequest,
        to: Answer<pb::VerifySnapshotReply>,
    ) {
        let text = &wanted.snapshot;
        let namespace = wanted.namespace.as_deref();
        let snapshot = match cx.state(|state| catalogue::find(state, text, namespace).map(|entry| entry.id.clone())) {
            Ok(snapshot) => snapshot,
            Err(error) => return answer(to, Err(error)),
        };
        self.clients.add(snapshot.clone(), to);
        cx.dispatch(CoreEvent::Verify(snapshot));
    }

    /// Passes the result of a verification to the core. A missing manifest also counts as damage.
    pub(super) fn on_verified(&mut self, cx: &mut Context, snapshot: SnapshotId, report: Result<Box<Report>>) {
        let found = match &report {
            Ok(report) => Ok(Verdict { findings: report.findings(), damage: report.first_damage().cloned() }),
            Err(error) if storage::is_damage(error) => Ok(Verdict { findings: 1, damage: Some(error.clone()) }),
            Err(error) => Err(error.clone()),
        };
        self.reports.insert(snapshot.clone(), report);
        cx.dispatch(CoreEvent::Verified { snapshot, found });
    }

    /// Sends the waiting clients the report, or the error that made the verification inconclusive.
    pub(super) fn answer_verification(&mut self, cx: &Context, snapshot: &SnapshotId, result: Result<()>) {
        let report = self.reports.remove(snapshot);
        let directory = cx.entry(snapshot).map(|entry| entry.directory).unwrap_or_default();
        let inputs = cx
            .entry(snapshot)
            .map(|entry| super::input_views::verified_inputs(&cx.services().inputs, &entry))
            .unwrap_or_default();
        let report = result.and_then(|()| report.unwrap_or_else(|| Err(Error::internal("there is no report"))));
        let reply = report.and_then(|report| {
            let report = serde_json::to_string(&report)
                .map_err(|error| Error::internal("could not encode a report").with_detail(error.to_string()))?;
            Ok(pb::VerifySnapshotReply { directory, report, inputs })
        });
        self.clients.answer(snapshot, &reply);
    }
}

/// Starts a background task that reads and verifies the whole snapshot.
pub(super) fn read_all(cx: &Context, entry: SnapshotEntry) {
    let roots = cx.roots();
    let inputs = cx.services().inputs.clone();
    cx.work(async move {
        let snapshot = entry.id.clone();
        let directory = entry.directory.clone();
        inputs.refresh(&entry).await;
        let report = roots.within(&directory, storage::verify(entry)).await.map(Box::new);
        Event::Verified { snapshot, report }
    });
}
