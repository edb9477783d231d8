//! Builds the manifest of a snapshot, and publishes it once its size has been charged.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_coordination::checkpoint::{Contents, Event as Step};
use weir_coordination::leader::{Draft, Event as CoreEvent};
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_raft_log::Node;
use weir_state::manifest::Manifest;
use weir_types::deployment::Placement;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::context::Context;
use crate::cluster::metadata::Machine;
use crate::event::Event;
use crate::snapshots::storage;
use crate::tables::{output, sources};

/// How often a trial commit checks whether its update has ended.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The manifests that wait for their size to be charged to the quotas.
#[derive(Default)]
pub(super) struct Drafts {
    drafts: BTreeMap<SnapshotId, Manifest>,
}

impl Drafts {
    /// Holds a drafted manifest until its size has been charged to the quotas, and notifies the core.
    pub(super) fn on_drafted(
        &mut self,
        cx: &mut Context,
        job: JobId,
        snapshot: SnapshotId,
        draft: Result<(Draft, Box<Manifest>)>,
    ) {
        let draft = draft.map(|(draft, manifest)| {
            self.drafts.insert(snapshot.clone(), *manifest);
            draft
        });
        cx.dispatch(CoreEvent::Drafted { job, snapshot, draft });
    }

    pub(super) fn discard_draft(&mut self, snapshot: &SnapshotId) {
        self.drafts.remove(snapshot);
    }

    pub(super) fn publish(
        &mut self,
        cx: &Context,
        job: JobId,
        snapshot: SnapshotId,
        directory: String,
        placements: Vec<Placement>,
    ) {
        let Some(manifest) = self.drafts.remove(&snapshot) else { return };
        let roots = cx.roots();
        let node = cx.services().node.clone();
        let store = cx.services().store.clone();
        let switching = cx.state(|state| state.jobs.get(&job).filter(|record| record.reversal().is_some()).cloned());
        cx.work_for_core(async move {
            // A complete snapshot ends the way back of an update, and its commit can then only be repeated.
            if let Some(record) = switching {
                let prepared = SinkTransaction::in_snapshot(&manifest.operators);
                let tried = tokio::select! {
                    tried = output::try_commit(&store, &record, &prepared) => tried,
                    error = end_of_switch(&node, &job) => Err(error),
                };
                if let Err(error) = tried {
                    return CoreEvent::TrialCommitFailed { job, attempt: record.attempt, snapshot, error };
                }
            }
            let ready = async {
                roots.check_usable(&directory).await?;
                // Check before the root gets its marker. If the wrong directory were marked, the right one would lack
                // the marker.
                storage::check_written(&directory, &manifest, &placements).await?;
                roots.take_into_use(&node, &directory).await
            };
            let step = match ready.await {
                Err(error) => Step::Unpublished(snapshot, error),
                Ok(()) => match roots.within(&directory, storage::publish(directory.clone(), manifest)).await {
                    Err(error) if error.code == Code::ResourceExhausted => Step::Unpublished(snapshot, error),
                    published => Step::Published(snapshot, published),
                },
            };
            CoreEvent::Step(job, step)
        });
    }
}

pub(super) fn draft(cx: &Context, record: JobRecord, entry: SnapshotEntry, contents: Contents) {
    let store = cx.services().store.clone();
    let cluster = cx.services().cluster.clone();
    cx.work(async move {
        let draft = async {
            sources::acknowledge_groups(&store, &record, entry.attempt, &entry.id, &contents.sources).await?;
            let written = contents.written_bytes(&entry.id);
            let manifest = storage::manifest(cluster, &record, &entry, contents);
            let (manifest, bytes) = storage::measure(manifest).await?;
            Ok((Draft { written, bytes }, Box::new(manifest)))
        };
        let draft = draft.await;
        Event::Drafted { job: entry.job, snapshot: entry.id, draft }
    });
}

/// Waits until a job's update no longer needs its trial commit, and returns the error with which the snapshot fails. The
/// old version cannot restart while that snapshot is in progress.
async fn end_of_switch(node: &Node<Machine>, job: &JobId) -> Error {
    while node.read(|machine| machine.0.jobs.get(job).is_some_and(|record| record.reversal().is_some())) {
        tokio::time::sleep(SWITCH_POLL_INTERVAL).await;
    }
    Error::new(Code::Cancelled, "the update ended during its trial commit")
}
