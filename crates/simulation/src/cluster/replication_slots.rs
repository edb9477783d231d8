//! A fake database with one replication slot for each stream that is read through one. The first partition is its log.

use std::collections::BTreeMap;

use weir_coordination::metadata::State;
use weir_coordination::slots::holds_input;
use weir_types::graph::ConnectorSpec;
use weir_types::input::{ReplicationSlotId, SlotState, SlotStatus};
use weir_types::{Error, Result};

use super::world::World;

/// The option that names a table's slot.
pub(super) const SLOT_OPTION: &str = "slot";
pub(super) const LOG_ID: &str = "log";

/// The confirmed offset of each slot that exists.
pub(super) type Slots = BTreeMap<String, u64>;

pub(super) fn slot_of(table: &ConnectorSpec) -> Option<ReplicationSlotId> {
    Some(ReplicationSlotId { database: "db".to_owned(), name: table.text(SLOT_OPTION)?.to_owned() })
}

impl World {
    pub(super) fn slot_status(&self, slot: &str) -> SlotStatus {
        let confirmed = self.replication_slots.get(slot).copied();
        SlotStatus {
            state: confirmed.map_or(SlotState::Missing, |_| SlotState::Inactive),
            log_id: LOG_ID.to_owned(),
            log_end: u64::MAX,
            confirmed: confirmed.unwrap_or_default(),
            ..SlotStatus::default()
        }
    }

    pub(super) fn confirm_slot(&mut self, slot: &str, offset: u64) -> Result<()> {
        let confirmed = self.replication_slots.get_mut(slot).ok_or_else(|| Error::not_found("no such slot"))?;
        *confirmed = offset.max(*confirmed);
        self.seen("a replication slot advances");
        Ok(())
    }

    /// Checks that every job and snapshot can read its slot.
    pub(super) fn judge_slots(&self, state: &State) {
        for job in state.jobs.values() {
            let Some(slot) = self.jobs.get(&job.id).and_then(|spec| spec.slot.as_ref()) else { continue };
            let confirmed = self.replication_slots.get(slot);
            assert!(job.state.is_terminal() || confirmed.is_some(), "the slot of {} has been dropped", job.id);
            for entry in state.snapshots_of(&job.id).into_iter().filter(|entry| holds_input(entry)) {
                let first = entry.sources.iter().flat_map(|source| &source.splits).find(|split| split.split == "p-0");
                let is_served = first.is_none_or(|first| confirmed.is_some_and(|confirmed| *confirmed <= first.offset));
                assert!(is_served, "{} needs {first:?}, but its slot is at {confirmed:?}", entry.id);
            }
        }
    }

    /// Returns the slots that exist or are recorded although no snapshot needs them. All jobs must have ended.
    pub(super) fn leaked_slots(&self, state: &State) -> Vec<String> {
        let is_needed = |slot: &String| {
            let mut holders = state.snapshots.values().filter(|entry| holds_input(entry));
            holders.any(|entry| self.jobs[&entry.job].slot.as_ref() == Some(slot))
        };
        let known = self.replication_slots.keys().chain(state.owned_slots.keys().map(|slot| &slot.name));
        known.filter(|slot| !is_needed(slot)).cloned().collect()
    }
}
