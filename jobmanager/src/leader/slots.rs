//! Passes reservations of replication slots to the core, and executes its operations on slots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::oneshot;
use weir_connector_control::{SlotManager, of};
use weir_coordination::leader::{Event as CoreEvent, ReservationId, SlotEffect, SlotEvent};
use weir_types::graph::ConnectorSpec;
use weir_types::input::ReplicationSlotId;
use weir_types::{Error, Result};

use super::context::Context;
use crate::inputs::slots::SlotReservation;
use crate::inputs::with_timeout;

/// The submissions that wait for their replication slots.
#[derive(Default)]
pub(super) struct SlotRequests {
    waiting: BTreeMap<ReservationId, oneshot::Sender<SlotReservation>>,
    requested: u64,
}

impl SlotRequests {
    pub(super) fn reserve(
        &mut self,
        cx: &mut Context,
        slots: BTreeSet<ReplicationSlotId>,
        to: oneshot::Sender<SlotReservation>,
    ) {
        self.requested += 1;
        let id = ReservationId(self.requested);
        self.waiting.insert(id, to);
        cx.dispatch(CoreEvent::Slot(SlotEvent::Reserve(id, slots)));
    }

    pub(super) fn execute(&mut self, cx: &Context, effect: SlotEffect) {
        match effect {
            SlotEffect::Reserved(id) => {
                // If the submission has ended meanwhile, dropping the reservation releases it.
                let reservation = SlotReservation::granted(id, cx.services().events.clone());
                let _gone = self.waiting.remove(&id).map(|to| to.send(reservation));
            }
            SlotEffect::Observe(slot, table) => {
                let manager = manager(cx, &table);
                let node = cx.services().node.clone();
                cx.work_for_core(async move {
                    let observed = async {
                        let status = with_timeout(manager?.observe(&table)).await?;
                        // Reading through the log keeps a deposed leader from acting on outdated metadata.
                        node.read_committed(|_| ()).await?;
                        Ok(status)
                    };
                    CoreEvent::Slot(SlotEvent::Observed(slot, observed.await))
                });
            }
            SlotEffect::Advance(slot, table, offset) => {
                let manager = manager(cx, &table);
                cx.work_for_core(async move {
                    let advanced = async { with_timeout(manager?.advance(&table, offset)).await };
                    CoreEvent::Slot(SlotEvent::Advanced(slot, advanced.await))
                });
            }
            SlotEffect::Drop(slot, ownership) => {
                let manager = manager(cx, &ownership.table);
                cx.work_for_core(async move {
                    let dropped = async { with_timeout(manager?.drop_owned(&ownership)).await }.await;
                    if dropped.is_ok() {
                        tracing::info!(%slot, owns_slot = ownership.owns_slot, publications = ?ownership.publications, "dropped unused replication objects");
                    }
                    CoreEvent::Slot(SlotEvent::Dropped(slot, dropped))
                });
            }
        }
    }
}

fn manager(cx: &Context, table: &ConnectorSpec) -> Result<Arc<dyn SlotManager>> {
    let manager = of(&cx.services().store, table.kind).slots;
    manager.ok_or_else(|| Error::internal(format!("connector {} has no replication slots", table.kind)))
}
