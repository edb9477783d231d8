//! `weir snapshots slots`, and the text that describes the external input of snapshots.

use weir_api_json::inputs::{EXPIRING, LOST, ReplicationSlot, UNKNOWN};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::identity::{Identity, ScopeArgs};
use crate::{connect, output, time};

/// `weir snapshots slots`.
pub(super) async fn slots(global: &Global, scope: &ScopeArgs) -> Result<()> {
    let request = pb::ListReplicationSlotsRequest { namespace: Identity::load(global)?.scope(scope)? };
    let reply = connect::ask(global, request, |mut jobmanager, request| async move {
        jobmanager.list_replication_slots(request).await
    })
    .await?;
    if global.json {
        return output::print_view(&weir_api_json::list::<_, ReplicationSlot>(&reply.slots));
    }
    let rows = reply.slots.iter().map(|slot| {
        vec![
            slot.name.clone(),
            slot.database.clone(),
            slot.namespace.clone(),
            slot.state.clone(),
            if slot.owned { "yes" } else { "no" }.to_owned(),
            size(slot.wal_bytes),
            first_of(&slot.jobs),
            first_of(&slot.snapshots),
        ]
    });
    output::print(&output::table(
        &["slot", "database", "namespace", "state", "owned", "wal", "jobs", "snapshots"],
        &[5],
        rows,
    ))?;
    let failure = |slot: pb::ReplicationSlot| Some(format!("slot {}: {}", slot.name, Error::from(slot.error?)));
    output::warn(&reply.slots.into_iter().filter_map(failure).collect::<Vec<_>>());
    Ok(())
}

fn size(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), output::bytes)
}

fn first_of(ids: &[String]) -> String {
    match ids {
        [] => "-".to_owned(),
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
    }
}

/// Summarises a snapshot's inputs for a list.
pub(super) fn remark(inputs: &[pb::SnapshotInput]) -> Option<String> {
    if let Some(lost) = inputs.iter().find(|input| input.state == LOST) {
        return Some(format!("table {}: {}", lost.table, lost.detail));
    }
    let mut parts = Vec::new();
    if let Some(bytes) = inputs.iter().filter_map(|input| input.wal_bytes).max() {
        parts.push(format!("holds {} of WAL", output::bytes(bytes)));
    }
    if let Some(at) = inputs.iter().filter_map(|input| input.expires_at_ms).min() {
        parts.push(format!("input kept until {}", time::moment(at)));
    }
    for (state, text) in [(EXPIRING, "input expires soon"), (UNKNOWN, "input not checked")] {
        if inputs.iter().any(|input| input.state == state) {
            parts.push(text.to_owned());
        }
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Formats a snapshot's inputs as a table after an empty line, or returns an empty string if there are none.
pub(super) fn section(inputs: &[pb::SnapshotInput]) -> String {
    if inputs.is_empty() {
        return String::new();
    }
    let rows = inputs.iter().map(|input| {
        vec![
            input.table.clone(),
            input.state.clone(),
            size(input.wal_bytes),
            time::moment(input.expires_at_ms.unwrap_or(0)),
            time::moment(input.checked_at_ms),
            input.detail.clone(),
        ]
    });
    format!("\n{}", output::table(&["table", "input", "wal", "kept until", "checked", "detail"], &[2], rows))
}

/// Fails with `OFFSET_TRUNCATED` if any input is lost.
pub(super) fn check_not_lost(inputs: &[pb::SnapshotInput]) -> Result<()> {
    let Some(lost) = inputs.iter().find(|input| input.state == LOST) else { return Ok(()) };
    Err(Error::new(
        Code::OffsetTruncated,
        format!("the snapshot is intact, but the input of table {} is lost", lost.table),
    )
    .with_detail(lost.detail.clone())
    .with_hint("Restore a newer snapshot, or start without one."))
}
