//! Handles requests to import a savepoint from another cluster. The savepoint is validated first, and is copied once
//! the core has admitted it.
//!
//! Invariant: in every phase, an import stops at the next block after its deadline or cancellation.

use std::collections::BTreeMap;

use weir_coordination::checkpoint::{Event as Step, Trigger, short, snapshot_id};
use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::{Import, SnapshotEntry};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{JobId, NAME_BYTES_MAX, RequestId, SnapshotId, truncated};
use weir_types::quota::{check_namespace, check_owner, or_default};
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::jobs::request_id;
use super::pending::answer;
use super::snapshots::SnapshotRequests;
use crate::event::{Answer, Event};
use crate::snapshots::import::{self, Examined};
use crate::snapshots::lost_jobs;
use crate::snapshots::stoppable::Stopper;

/// The maximum number of concurrent imports. Each uses one I/O thread.
const AT_ONCE_MAX: usize = 4;
/// The maximum number of concurrent imports into one namespace.
const NAMESPACE_AT_ONCE_MAX: usize = 3;
/// The default timeout of an import.
const TIMEOUT_MS: u64 = 3_600_000;

/// The validation of a savepoint before its import.
#[derive(Debug)]
struct Examination {
    directory: String,
    namespace: String,
    /// The time at which the import is aborted.
    deadline: Millis,
    /// Cancels the validation.
    stopper: Stopper,
}

/// The imports of savepoints that are in progress.
#[derive(Default)]
pub(super) struct Imports {
    examining: BTreeMap<RequestId, Examination>,
    /// The cancellation handles of the admitted imports.
    copying: BTreeMap<SnapshotId, Stopper>,
}

impl Imports {
    pub(super) fn import(
        &mut self,
        cx: &mut Context,
        snapshot_requests: &mut SnapshotRequests,
        request: pb::ImportSnapshotRequest,
        to: Answer<pb::Snapshot>,
    ) {
        let (id, directory) = match check(&request) {
            Ok(checked) => checked,
            Err(error) => return answer(to, Err(error)),
        };
        let Some(to) = snapshot_requests.find_again(cx, &id, to) else { return };
        let namespace = or_default(request.namespace.clone());
        if let Err(error) = check_capacity(&self.importing_namespaces(cx), &namespace) {
            return answer(to, Err(error));
        }
        snapshot_requests.add_waiter(id.clone(), to);
        tracing::info!(request = %id, directory, "checking a savepoint before import");
        let stopper = Stopper::default();
        let stop = stopper.token();
        let deadline = cx.clock().now().plus(request.timeout_ms.unwrap_or(TIMEOUT_MS));
        self.examining.insert(id.clone(), Examination { directory: directory.clone(), namespace, deadline, stopper });
        cx.work(async move {
            let examined = import::examine(directory, stop).await.map(Box::new);
            Event::Examined { request: id, wanted: Box::new(request), examined }
        });
    }

    /// Returns the namespace of each import in progress, or `None` while its catalogue entry is being committed.
    fn importing_namespaces(&self, cx: &Context) -> Vec<Option<String>> {
        let in_flight = cx.core().jobs().filter_map(|(_, snapshots)| snapshots.in_flight());
        let imports = in_flight.filter(|(reservation, _)| reservation.trigger == Trigger::Import);
        let reserved = imports.map(|(reservation, _)| cx.entry(&reservation.snapshot).map(|entry| entry.namespace));
        self.examining.values().map(|examination| Some(examination.namespace.clone())).chain(reserved).collect()
    }

    pub(super) fn on_examined(
        &mut self,
        cx: &mut Context,
        snapshot_requests: &mut SnapshotRequests,
        request: RequestId,
        wanted: pb::ImportSnapshotRequest,
        examined: Result<Box<Examined>>,
    ) {
        let Some(Examination { deadline, stopper, .. }) = self.examining.remove(&request) else { return };
        let examined = stopper.token().check().and(examined);
        match examined.and_then(|examined| new_import(cx, &request, deadline, wanted, *examined)) {
            Ok(import) => cx.dispatch(CoreEvent::Import { import: Box::new(import), deadline }),
            Err(error) => snapshot_requests.answer_request(cx, &request, Err(error)),
        }
    }

    /// Copies an admitted import.
    pub(super) fn copy(&mut self, cx: &Context, entry: SnapshotEntry) {
        let Some(origin) = entry.origin.clone() else { return };
        let stopper = Stopper::default();
        let stop = stopper.token();
        self.copying.insert(entry.id.clone(), stopper);
        let roots = cx.roots();
        let node = cx.services().node.clone();
        cx.work(async move {
            let job = entry.job.clone();
            let snapshot = entry.id.clone();
            let directory = entry.directory.clone();
            let copied = async {
                roots.take_into_use(&node, &directory).await?;
                roots.within(&directory, import::copy(entry, origin, stop)).await
            };
            let copied = copied.await.map(Box::new);
            Event::Core(CoreEvent::Step(job, Step::Copied(snapshot, copied)))
        });
    }

    pub(super) fn stop_copying(&self, snapshot: &SnapshotId, reason: Error) {
        if let Some(stopper) = self.copying.get(snapshot) {
            stopper.stop(reason);
        }
    }

    pub(super) fn forget_copy(&mut self, snapshot: &SnapshotId) {
        self.copying.remove(snapshot);
    }

    /// Aborts the validations whose deadline has passed.
    pub(super) fn expire_examinations(&self, now: Millis) {
        for Examination { directory, deadline, stopper, .. } in self.examining.values() {
            if *deadline <= now && !stopper.is_stopped() {
                let error = Error::new(Code::Timeout, format!("the import of {directory} took too long"));
                stopper.stop(error.with_hint("Import it again with a longer --timeout."));
            }
        }
    }

    /// Returns the earliest deadline of the running validations.
    pub(super) fn next_examination_deadline(&self) -> Option<Millis> {
        let under_way = self.examining.values().filter(|examination| !examination.stopper.is_stopped());
        under_way.map(|examination| examination.deadline).min()
    }

    /// Cancels the imports of `directory` that are still being validated and therefore have no snapshot id. Returns
    /// whether there were any.
    pub(super) fn cancel_examination(&self, directory: &str) -> bool {
        let Ok(directory) = import::directory(directory) else { return false };
        let mut found = false;
        for (request, examination) in self.examining.iter().filter(|(_, of)| of.directory == directory) {
            let error = Error::new(Code::Cancelled, format!("the import of {directory} was cancelled"));
            tracing::info!(%request, directory, step = "cancelled", "cancelled by a user");
            examination.stopper.stop(error);
            found = true;
        }
        found
    }
}

/// Imports the jobs of a lost cluster. They are suspended, so the core has nothing to do for them.
pub(super) fn import_jobs(cx: &Context, request: pb::ImportJobsRequest, to: Answer<pb::ImportJobsReply>) {
    let roots = [cx.services().checkpoint_root.clone(), cx.services().savepoint_root.clone()];
    let imported = lost_jobs::import(cx.services().node.clone(), cx.services().cluster.clone(), roots, request);
    cx.work(async move {
        answer(to, imported.await);
        None
    });
}

fn new_import(
    cx: &Context,
    request: &RequestId,
    deadline: Millis,
    wanted: pb::ImportSnapshotRequest,
    examined: Examined,
) -> Result<Import> {
    let pb::ImportSnapshotRequest { owner, namespace, name, note, labels, pinned, .. } = wanted;
    let Examined { manifest, origin, bytes } = examined;
    cx.state(|state| state.check_import(&origin, &manifest.nonce))?;
    let job = JobId::new(uuid::Uuid::new_v4().simple().to_string())?;
    let snapshot = snapshot_id(&job, SnapshotKind::Savepoint, manifest.barrier)?;
    let root = cx.services().savepoint_root.trim_end_matches('/');
    Ok(Import {
        request: Some(request.clone()),
        deadline: cx.clock().machine_time_of(deadline),
        directory: format!("{root}/savepoint-{}-{}", short(&job), manifest.barrier),
        snapshot,
        job,
        job_name: truncated(&manifest.job_name, NAME_BYTES_MAX).to_owned(),
        owner,
        namespace,
        annotations: Annotations { name, note, labels, pinned },
        barrier: manifest.barrier,
        nonce: manifest.nonce,
        parallelism: manifest.parallelism,
        plan_hash: manifest.graph_hash,
        bytes,
        origin,
    })
}

/// Checks that `namespace` may start another import. An import whose namespace is unknown counts towards all of them.
fn check_capacity(importing: &[Option<String>], namespace: &str) -> Result<()> {
    let own = importing.iter().filter(|other| other.as_deref().is_none_or(|other| other == namespace)).count();
    let message = if own >= NAMESPACE_AT_ONCE_MAX {
        format!("{NAMESPACE_AT_ONCE_MAX} savepoints are already being imported into namespace {namespace}")
    } else if importing.len() >= AT_ONCE_MAX {
        format!("{AT_ONCE_MAX} savepoints are already being imported")
    } else {
        return Ok(());
    };
    Err(Error::new(Code::ResourceExhausted, message).with_hint("Try again when one of them is done."))
}

/// Validates an import request, and returns its request id and directory.
fn check(request: &pb::ImportSnapshotRequest) -> Result<(RequestId, String)> {
    let pb::ImportSnapshotRequest {
        request_id: id,
        directory,
        owner,
        namespace,
        name,
        note,
        labels,
        pinned,
        timeout_ms,
    } = request;
    if *timeout_ms == Some(0) {
        return Err(Error::invalid("the timeout must be greater than zero"));
    }
    let directory = import::directory(directory)?;
    check_owner(&or_default(owner.clone()))?;
    check_namespace(&or_default(namespace.clone()))?;
    Annotations { name: name.clone(), note: note.clone(), labels: labels.clone(), pinned: *pinned }.check()?;
    Ok((request_id(id)?, directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_cannot_take_all_import_slots() {
        let mut importing = Vec::new();
        let admitted = ["a", "b", "c"].map(|namespace| {
            let before = importing.len();
            while check_capacity(&importing, namespace).is_ok() {
                importing.push(Some(namespace.to_owned()));
            }
            importing.len() - before
        });
        assert_eq!(admitted, [3, 1, 0]);
    }
}
