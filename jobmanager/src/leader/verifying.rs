//! Handles client requests to verify a snapshot. A background task reads the files block by block. The core decides
//! which snapshot to verify and whether the result is valid.

use weir_coordination::leader::{Event as Decide, Verdict};
use weir_coordination::metadata::SnapshotEntry;
use weir_proto::pb::client::v1 as pb;
use weir_state::verify::Report;
use weir_types::ids::SnapshotId;
use weir_types::{Error, Result};

use super::{Leader, answer, catalogue};
use crate::event::{Answer, Event};
use crate::snapshots::storage;

/// The clients that are waiting for a snapshot's verification, and its report.
#[derive(Debug, Default)]
pub(super) struct Verifying {
    waiting: Vec<Answer<pb::VerifySnapshotReply>>,
    report: Option<Result<Box<Report>>>,
}

impl Leader {
    pub(super) fn verify(&mut self, wanted: &pb::SnapshotRequest, to: Answer<pb::VerifySnapshotReply>) {
        let text = &wanted.snapshot;
        let namespace = wanted.namespace.as_deref();
        let snapshot = match self.state(|state| catalogue::find(state, text, namespace).map(|entry| entry.id.clone())) {
            Ok(snapshot) => snapshot,
            Err(error) => return answer(to, Err(error)),
        };
        self.verifying.entry(snapshot.clone()).or_default().waiting.push(to);
        self.tell(Decide::Verify(snapshot));
    }

    /// Starts a background task that reads and verifies the whole snapshot.
    pub(super) fn read_all(&self, entry: SnapshotEntry) {
        let roots = self.roots();
        let inputs = self.inputs.clone();
        self.work(async move {
            let snapshot = entry.id.clone();
            let directory = entry.directory.clone();
            inputs.refresh(&entry).await;
            let report = roots.within(&directory, storage::verify(entry)).await.map(Box::new);
            Event::Verified { snapshot, report }
        });
    }

    /// Passes the result of a verification to the core. A missing manifest also counts as damage.
    pub(super) fn on_verified(&mut self, snapshot: SnapshotId, report: Result<Box<Report>>) {
        let found = match &report {
            Ok(report) => Ok(Verdict { findings: report.findings(), damage: report.first_damage().cloned() }),
            Err(error) if storage::is_damage(error) => Ok(Verdict { findings: 1, damage: Some(error.clone()) }),
            Err(error) => Err(error.clone()),
        };
        self.verifying.entry(snapshot.clone()).or_default().report = Some(report);
        self.tell(Decide::Verified { snapshot, found });
    }

    /// Sends the waiting clients the report, or the error that made the verification inconclusive.
    pub(super) fn answer_verification(&mut self, snapshot: &SnapshotId, result: Result<()>) {
        let Verifying { waiting, report } = self.verifying.remove(snapshot).unwrap_or_default();
        let directory = self.entry(snapshot).map(|entry| entry.directory).unwrap_or_default();
        let inputs = self
            .entry(snapshot)
            .map(|entry| super::input_views::verified_inputs(&self.inputs, &entry))
            .unwrap_or_default();
        let report = result.and_then(|()| report.unwrap_or_else(|| Err(Error::internal("there is no report"))));
        let reply = report.and_then(|report| {
            let report = serde_json::to_string(&report)
                .map_err(|error| Error::internal("could not encode a report").with_detail(error.to_string()))?;
            Ok(pb::VerifySnapshotReply { directory, report, inputs })
        });
        for to in waiting {
            answer(to, reply.clone());
        }
    }
}
