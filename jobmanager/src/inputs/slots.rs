//! Reserves the replication slots of a job that is being planned, and records the objects that it will create.
//!
//! The leader's core grants the reservations, and runs the rest of the slots' life cycle.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::{mpsc, oneshot};
use weir_connector_control::{SlotManager, of, replication_slot};
use weir_coordination::leader::{self, ReservationId, SlotEvent, SlotProtector};
use weir_coordination::metadata::Command;
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::input::{ReplicationSlotId, SlotOwnership};
use weir_types::quota::or_default;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Error, Result};

use super::with_timeout;
use crate::cluster::metadata::{Machine, propose};
use crate::event::Event;

/// Requests reservations from the leader. The planner of a JobManager that does not lead has no channel.
#[derive(Clone, Default)]
pub(crate) struct SlotReservations(Option<mpsc::Sender<Event>>);

/// Keeps slots from being advanced or dropped, until it is dropped itself.
#[derive(Debug, Default)]
pub(crate) struct SlotReservation {
    held: Option<(ReservationId, mpsc::Sender<Event>)>,
    protector: Option<SlotProtector>,
}

impl SlotReservations {
    pub(crate) fn new(leader: mpsc::Sender<Event>) -> Self {
        Self(Some(leader))
    }

    async fn acquire(&self, slots: BTreeSet<ReplicationSlotId>) -> Result<SlotReservation> {
        if slots.is_empty() {
            return Ok(SlotReservation::default());
        }
        let not_leading = || Error::unavailable("this JobManager is no longer the leader");
        let (to, granted) = oneshot::channel();
        let leader = self.0.as_ref().ok_or_else(not_leading)?;
        leader.send(Event::ReserveSlots { slots, to }).await.map_err(|_| not_leading())?;
        granted.await.map_err(|_| not_leading())
    }

    /// Reserves the slots of a new job, and records the objects that the enumeration of its splits will create.
    pub(crate) async fn reserve(
        &self,
        node: &Node<Machine>,
        store: &StoreClient,
        graph: &JobGraph,
        namespace: &str,
        snapshot: Option<&[OperatorSnapshot]>,
    ) -> Result<SlotReservation> {
        let mut slots: BTreeMap<ReplicationSlotId, Vec<_>> = BTreeMap::new();
        for operator in &graph.operators {
            if let OperatorSpec::Source(spec) = &operator.spec
                && let Some(manager) = of(store, spec.connector.kind).slots
                && let Some(slot) = replication_slot(&spec.connector)
            {
                let is_restored =
                    snapshot.unwrap_or_default().iter().any(|part| operator.uid.as_ref() == Some(&part.uid));
                // Tables that differ only in their names have the same view of their slot.
                let is_alike = |(_, table, was_restored): &(_, ConnectorSpec, bool)| {
                    *was_restored == is_restored
                        && without_names(table).is_declared_like(&without_names(&spec.connector))
                };
                if slots.get(&slot).and_then(|tables| tables.last()).is_some_and(is_alike) {
                    continue;
                }
                if is_restored {
                    self.adopt_unreachable(node, manager.as_ref(), &slot, &spec.connector, namespace).await?;
                }
                slots.entry(slot).or_default().push((manager, spec.connector.clone(), is_restored));
            }
        }
        let reservation = self.acquire(slots.keys().cloned().collect()).await?;
        for (slot, tables) in slots {
            for (manager, table, is_restored) in tables {
                let status = with_timeout(manager.observe(&table)).await?;
                let recorded = node.read(|machine| machine.0.owned_slots.get(&slot).cloned());
                let recorded = recorded.filter(|recorded| recorded.log_id == status.log_id);
                let namespace = or_default(namespace.to_owned());
                let mut ownership = match recorded.clone() {
                    Some(recorded) => SlotOwnership { namespace, table, ..recorded },
                    None => SlotOwnership {
                        namespace,
                        table,
                        log_id: status.log_id,
                        created_at_offset: status.log_end,
                        owns_slot: false,
                        publications: BTreeSet::new(),
                    },
                };
                if !is_restored {
                    ownership.publications.extend(status.missing_publication);
                    if status.would_be_created {
                        ownership.owns_slot = true;
                        ownership.created_at_offset = status.log_end;
                    }
                }
                if (ownership.owns_slot || !ownership.publications.is_empty()) && recorded.as_ref() != Some(&ownership)
                {
                    record(node, &slot, Some(ownership)).await?;
                }
            }
        }
        Ok(reservation)
    }

    /// Moves the ownership of a slot to the address at which a restored job reads it, if the recorded address or login no
    /// longer works. The slot could never be dropped otherwise.
    async fn adopt_unreachable(
        &self,
        node: &Node<Machine>,
        manager: &dyn SlotManager,
        slot: &ReplicationSlotId,
        table: &ConnectorSpec,
        namespace: &str,
    ) -> Result<()> {
        let namespace = or_default(namespace.to_owned());
        let namesakes: BTreeMap<ReplicationSlotId, SlotOwnership> = node.read(|machine| {
            let owned = machine.0.owned_slots.iter().filter(|(other, _)| other.name == slot.name);
            owned.map(|(other, ownership)| (other.clone(), ownership.clone())).collect()
        });
        if namesakes.contains_key(slot) {
            return Ok(());
        }
        for (former, ownership) in namesakes.iter().filter(|(_, ownership)| ownership.namespace == namespace) {
            if with_timeout(manager.observe(table)).await?.log_id == ownership.log_id
                && with_timeout(manager.observe(&ownership.table)).await.is_err()
            {
                return self.move_ownership(node, former, slot, table).await;
            }
        }
        Ok(())
    }

    /// Records that the objects which Weir has created for a slot are reached with the login of `table`.
    pub(crate) async fn renew_login(
        &self,
        node: &Node<Machine>,
        slot: &ReplicationSlotId,
        table: &ConnectorSpec,
    ) -> Result<()> {
        let outdated = || {
            let ownership = node.read(|machine| machine.0.owned_slots.get(slot).cloned());
            ownership.filter(|ownership| ownership.table.with_login_of(table).is_some())
        };
        if outdated().is_none() {
            return Ok(());
        }
        let _reservation = self.acquire([slot.clone()].into()).await?;
        let Some(ownership) = outdated() else { return Ok(()) };
        record(node, slot, Some(SlotOwnership { table: table.clone(), ..ownership })).await
    }

    /// Records that the objects which Weir has created for a slot are reached through the address of `table`.
    pub(crate) async fn move_ownership(
        &self,
        node: &Node<Machine>,
        from: &ReplicationSlotId,
        to: &ReplicationSlotId,
        table: &ConnectorSpec,
    ) -> Result<()> {
        if from == to {
            return Ok(());
        }
        let _reservation = self.acquire([from.clone(), to.clone()].into()).await?;
        let Some(ownership) = node.read(|machine| machine.0.owned_slots.get(from).cloned()) else { return Ok(()) };
        // A crash between the entries only leaks the slot. With two owners, it would count as two slots and be dropped.
        record(node, from, None).await?;
        record(node, to, Some(SlotOwnership { table: table.clone(), ..ownership })).await
    }
}

impl SlotReservation {
    pub(crate) fn granted(id: ReservationId, leader: mpsc::Sender<Event>) -> Self {
        Self { held: Some((id, leader)), protector: None }
    }

    /// Keeps the slots reserved until the metadata protects them.
    pub(crate) fn hold_until(mut self, protector: SlotProtector) {
        self.protector = Some(protector);
    }
}

impl Drop for SlotReservation {
    fn drop(&mut self) {
        let Some((id, leader)) = self.held.take() else { return };
        let release = Event::Core(leader::Event::Slot(SlotEvent::Release(id, self.protector.take())));
        // Sending fails only if the leader has stopped, and its reservations have ended with it.
        tokio::spawn(async move { leader.send(release).await.is_ok() });
    }
}

async fn record(node: &Node<Machine>, slot: &ReplicationSlotId, ownership: Option<SlotOwnership>) -> Result<()> {
    let command = Command::SetSlotOwnership { slot: slot.clone(), ownership: ownership.map(Box::new) };
    propose(node, &command).await?.map(drop)
}

fn without_names(table: &ConnectorSpec) -> ConnectorSpec {
    let mut common = table.clone();
    common.options.retain(|key, _| !table.kind.descriptor().identity.contains(&key.as_str()));
    common
}
