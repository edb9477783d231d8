//! Presents the checks of snapshots' input, and the replication slots, to clients.

use std::collections::BTreeSet;

use weir_api_json::inputs::{AVAILABLE, EXPIRING, LOST, UNKNOWN};
use weir_connector_control::replication_slot;
use weir_coordination::metadata::SnapshotEntry;
use weir_coordination::slots::{self, SlotUsage, SlotUser};
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::input::{ReplicationSlotId, SlotState, SlotStatus};

use super::context::Context;
use crate::inputs::InputMonitor;
use crate::inputs::history::{InputCheck, InputState};

/// Returns the results of a snapshot's latest check.
pub(super) fn snapshot_inputs(monitor: &InputMonitor, entry: &SnapshotEntry) -> Vec<pb::SnapshotInput> {
    monitor.inputs(entry).into_iter().map(input_view).collect()
}

/// Returns the inputs that a verification reports, which include those that are no longer retained or checked.
pub(super) fn verified_inputs(monitor: &InputMonitor, entry: &SnapshotEntry) -> Vec<pb::SnapshotInput> {
    monitor.inputs(entry).into_iter().chain(monitor.released_inputs(entry)).map(input_view).collect()
}

fn input_view(check: InputCheck) -> pb::SnapshotInput {
    let state = match check.state {
        InputState::Available => AVAILABLE,
        InputState::Expiring => EXPIRING,
        InputState::Lost => LOST,
        InputState::Unknown => UNKNOWN,
    };
    pb::SnapshotInput {
        table: check.table,
        uid: check.uid,
        state: state.to_owned(),
        detail: check.detail,
        expires_at_ms: check.expires_at.map(|at| at.0),
        wal_bytes: check.wal_bytes,
        checked_at_ms: check.checked_at.0,
    }
}

/// Lists the slots with the results of their latest checks, once for each namespace that uses them.
pub(super) fn list_slots(cx: &Context, request: &pb::ListReplicationSlotsRequest) -> pb::ListReplicationSlotsReply {
    let mut slots = Vec::new();
    for (slot, mut usage) in cx.state(|state| slots::collect(replication_slot, state)) {
        let status = cx.core().slot_status(&slot);
        usage.positions.sort_by_key(|position| position.offset);
        let mut namespaces: BTreeSet<&String> = usage.positions.iter().map(|position| &position.namespace).collect();
        namespaces.extend(usage.ownership.as_ref().map(|ownership| &ownership.namespace));
        namespaces.retain(|namespace| request.namespace.as_ref().is_none_or(|wanted| wanted == *namespace));
        slots.extend(namespaces.into_iter().map(|namespace| slot_view(&slot, &usage, namespace, status)));
    }
    pb::ListReplicationSlotsReply { slots }
}

fn slot_view(
    slot: &ReplicationSlotId,
    usage: &SlotUsage,
    namespace: &str,
    observed: Option<&Result<SlotStatus>>,
) -> pb::ReplicationSlot {
    let status = observed.and_then(|observed| observed.as_ref().ok());
    let state = match status.map(|status| status.state) {
        Some(SlotState::Active) => "ACTIVE",
        Some(SlotState::Inactive) => "INACTIVE",
        Some(SlotState::Lost) => "LOST",
        Some(SlotState::Missing) => "MISSING",
        None => "UNKNOWN",
    };
    let mut view = pb::ReplicationSlot {
        database: slot.database.clone(),
        name: slot.name.clone(),
        namespace: namespace.to_owned(),
        state: state.to_owned(),
        owned: usage.ownership.as_ref().is_some_and(|ownership| ownership.owns_slot),
        wal_bytes: status.and_then(|status| status.wal_bytes),
        error: observed.and_then(|observed| observed.as_ref().err()).map(Into::into),
        ..Default::default()
    };
    let mut seen = BTreeSet::new();
    for position in &usage.positions {
        if position.namespace == namespace && status.is_none_or(|status| position.holds(status)) {
            let users =
                if matches!(position.user, SlotUser::Source(..)) { &mut view.jobs } else { &mut view.snapshots };
            users.extend(position.user.lasting_id().filter(|id| seen.insert(id.clone())));
        }
    }
    view
}
