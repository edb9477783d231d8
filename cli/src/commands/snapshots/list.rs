//! `weir snapshots list` and `show`: query the snapshot catalogue.

use serde_json::json;
use tonic::{Response, Status};
use weir_api_json::snapshots::{DeletedSnapshot, Snapshot};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use super::{labels, view};
use crate::args::Global;
use crate::args::snapshots::{ListArgs, Sort};
use crate::connect::JobManager;
use crate::identity::{Identity, Named};
use crate::{connect, output, time};

/// `weir snapshots list`.
pub(super) async fn list(global: &Global, args: ListArgs) -> Result<()> {
    let namespace = Identity::load(global)?.scope(&args.scope)?;
    if args.deleted {
        let request = pb::ListDeletedRequest { job: args.job, namespace };
        let reply =
            connect::ask(
                global,
                request,
                |mut jobmanager, request| async move { jobmanager.list_deleted(request).await },
            )
            .await?;
        if global.json {
            return output::print_json(&json!(reply.snapshots.iter().map(DeletedSnapshot::from).collect::<Vec<_>>()));
        }
        return output::print(&view::deleted_table(&reply.snapshots));
    }
    let snapshots = connect::ask(global, wanted(args, namespace)?, listed).await?;
    if global.json {
        return output::print_json(&json!(snapshots.iter().map(Snapshot::from).collect::<Vec<_>>()));
    }
    output::print(&view::snapshots_table(&snapshots))
}

/// Fetches the full list, which is streamed because it may not fit into one message.
pub(super) async fn listed(
    mut jobmanager: JobManager,
    request: pb::ListSnapshotsRequest,
) -> Result<Response<Vec<pb::Snapshot>>, Status> {
    let mut parts = match jobmanager.stream_snapshots(request.clone()).await {
        Ok(parts) => parts.into_inner(),
        // JobManagers of earlier releases can only return the list in a single reply.
        Err(status) if status.code() == tonic::Code::Unimplemented => {
            return Ok(jobmanager.list_snapshots(request).await?.map(|reply| reply.snapshots));
        }
        Err(status) => return Err(status),
    };
    let mut snapshots = Vec::new();
    while let Some(part) = parts.message().await? {
        snapshots.extend(part.snapshots);
    }
    Ok(Response::new(snapshots))
}

fn wanted(args: ListArgs, namespace: Option<String>) -> Result<pb::ListSnapshotsRequest> {
    let moment = |text: Option<String>| text.map(|text| time::parse(&text, time::now_ms())).transpose();
    let order = match args.sort {
        Sort::Time => pb::SnapshotOrder::Time,
        Sort::Bytes => pb::SnapshotOrder::Bytes,
        Sort::Exclusive => pb::SnapshotOrder::ExclusiveBytes,
        Sort::Duration => pb::SnapshotOrder::Duration,
        Sort::Rows => pb::SnapshotOrder::Rows,
        Sort::Job => pb::SnapshotOrder::Job,
        Sort::Name => pb::SnapshotOrder::Name,
    };
    Ok(pb::ListSnapshotsRequest {
        job: args.job,
        savepoints: (args.savepoints || args.checkpoints).then_some(args.savepoints),
        states: if args.failed { vec!["failed".to_owned()] } else { args.state },
        owner: args.owner,
        namespace,
        labels: labels(&args.label)?,
        since_ms: moment(args.since)?,
        until_ms: moment(args.until)?,
        order: order.into(),
        reverse: args.reverse,
        limit: args.limit,
        skip: 0,
    })
}

/// `weir snapshots show`.
pub(super) async fn show(global: &Global, snapshot: Named, query: bool) -> Result<()> {
    let request = snapshot.request();
    let snapshot =
        connect::ask(
            global,
            request,
            |mut jobmanager, request| async move { jobmanager.describe_snapshot(request).await },
        )
        .await?;
    if query {
        let script = snapshot
            .query
            .ok_or_else(|| Error::not_found(format!("the script of job {} is no longer available", snapshot.job)))?;
        return output::print_bytes(format!("{}\n", script.trim_end()).as_bytes());
    }
    if global.json {
        return output::print_view(&Snapshot::from(&snapshot));
    }
    output::print(&view::snapshot_text(&snapshot))
}
