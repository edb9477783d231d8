//! `weir snapshots delete` and `weir savepoint -d`: deleting snapshots.

use serde_json::json;
use weir_api_json::snapshots::{Snapshot, SnapshotRemoval};
use weir_proto::pb::client::v1 as pb;
use weir_service::report;
use weir_types::{Code, Error, Result};

use super::{list, local_path, view};
use crate::args::snapshots::DeleteArgs;
use crate::args::{Global, WaitArgs};
use crate::connect::JobManager;
use crate::identity::Identity;
use crate::{connect, output};

/// `weir savepoint -d`.
pub(crate) async fn dispose(global: &Global, snapshot: String, force: bool, wait: &WaitArgs) -> Result<()> {
    let identity = Identity::load(global)?;
    let owner = identity.owner(&wait.owner)?;
    let namespace = identity.namespace(&wait.namespace)?;
    let reply = delete_one(global, snapshot, force, owner, namespace).await?;
    if global.json {
        return output::print_view(&SnapshotRemoval::from(&reply));
    }
    let id = reply.snapshot.map(|snapshot| snapshot.id).unwrap_or_default();
    output::print(&format!("savepoint {id} disposed, {} freed\n", output::bytes(reply.bytes_freed)))
}

/// Runs `weir snapshots delete ID…`, deleting each snapshot independently. Returns the first error and prints the
/// others.
pub(super) async fn delete(global: &Global, args: DeleteArgs) -> Result<()> {
    let identity = Identity::load(global)?;
    let owner = identity.owner(&args.owner)?;
    let namespace = identity.namespace(&args.namespace)?;
    let snapshots = match &args.job {
        Some(job) => snapshots_of(global, job, namespace.clone()).await?,
        None => args.snapshots.clone(),
    };
    if snapshots.is_empty() && !global.json {
        return output::print("The job has no snapshots.\n");
    }
    if args.dry_run {
        return preview(global, &args, snapshots, namespace).await;
    }
    let mut deleted = Vec::new();
    let mut refusal = None;
    for snapshot in snapshots {
        match delete_one(global, snapshot, args.force, owner.clone(), namespace.clone()).await {
            Ok(reply) if global.json => deleted.push(SnapshotRemoval::from(&reply)),
            Ok(reply) => {
                let snapshot = reply.snapshot.unwrap_or_default();
                let freed = output::bytes(reply.bytes_freed);
                output::print(&format!("{} {} deleted, {freed} freed\n", view::kind(&snapshot), snapshot.id))?;
            }
            Err(error) if has_expired(&args, &error) => {}
            Err(error) if refusal.is_none() => refusal = Some(error),
            Err(error) if global.json => report::say(&report::json_line(&error)),
            Err(error) => report::say(&report::render(&error)),
        }
    }
    if global.json {
        output::print_json(&json!(deleted))?;
    }
    refusal.map_or(Ok(()), Err)
}

/// Returns the ids of a job's snapshots, oldest first.
async fn snapshots_of(global: &Global, job: &str, namespace: Option<String>) -> Result<Vec<String>> {
    let request = pb::ListSnapshotsRequest { job: Some(job.to_owned()), namespace, ..Default::default() };
    let snapshots = connect::ask(global, request, list::listed).await?;
    if snapshots.windows(2).any(|pair| pair[0].namespace != pair[1].namespace) {
        return Err(Error::invalid(format!("jobs in several namespaces are named {job:?}"))
            .with_hint("Select one with --namespace."));
    }
    Ok(snapshots.into_iter().map(|snapshot| snapshot.id).collect())
}

/// Returns whether `error` only means that a snapshot of the job has expired since it was listed.
fn has_expired(args: &DeleteArgs, error: &Error) -> bool {
    args.job.is_some() && error.code == Code::NotFound
}

/// Prints the outcome that each deletion would have. It sends no deletion request, because a JobManager of an earlier
/// release would ignore a dry-run flag in it.
async fn preview(global: &Global, args: &DeleteArgs, snapshots: Vec<String>, namespace: Option<String>) -> Result<()> {
    let mut text = String::new();
    let mut outcomes = Vec::new();
    for snapshot in snapshots {
        let request =
            pb::SnapshotRequest { snapshot: local_path(snapshot)?, namespace: namespace.clone(), ..Default::default() };
        let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_snapshot(request).await };
        let snapshot = match connect::ask(global, request, describe).await {
            Err(error) if has_expired(args, &error) => continue,
            described => described?,
        };
        let is_forced = args.force && snapshot.deletion_can_be_forced;
        let refusal = if is_forced { None } else { snapshot.deletion_refusal.clone().map(Error::from) };
        let outcome = match &refusal {
            None => format!("would be deleted ({})", output::bytes(snapshot.bytes)),
            Some(error) if snapshot.deletion_can_be_forced => {
                format!("would be kept without --force: {}", error.message)
            }
            Some(error) => format!("would be kept: {}", error.message),
        };
        text += &format!("{} {} {outcome}\n", view::kind(&snapshot), snapshot.id);
        outcomes.push(json!({ "snapshot": Snapshot::from(&snapshot), "refusal": refusal }));
    }
    if global.json { output::print_json(&json!(outcomes)) } else { output::print(&(text + "Nothing was deleted.\n")) }
}

async fn delete_one(
    global: &Global,
    snapshot: String,
    force: bool,
    owner: String,
    namespace: Option<String>,
) -> Result<pb::DeleteSnapshotReply> {
    let snapshot = local_path(snapshot)?;
    let request_id = connect::request_id();
    let request = pb::DeleteSnapshotRequest { request_id, snapshot, force, owner, namespace };
    connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.delete_snapshot(request).await })
        .await
}
