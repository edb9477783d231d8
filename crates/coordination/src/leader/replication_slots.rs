//! Runs the life cycle of replication slots: observes each slot periodically, and then releases, advances or drops it.
//!
//! Invariants:
//!
//! - Ownership is committed before a slot or publication is created, and removed after it is dropped. Any later leader can
//!   therefore clean up, even after a submission that never became a job.
//! - A slot is either reserved by one submission or being checked, never both. It is therefore neither advanced nor
//!   dropped between the planning of a job and its entry in the log.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::graph::ConnectorSpec;
use weir_types::ids::JobId;
use weir_types::input::{ReplicationSlotId, SlotOwnership, SlotStatus};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::Core;
use super::event::{Effect, Then};
use super::turn::Turn;
use crate::metadata::{Command, State};
use crate::slots::{self, SlotAction, SlotOfTable, SlotUsage, SlotUser};

/// The longest interval at which the metadata is searched for slots that are due.
const SCAN_INTERVAL_MS: u64 = 1_000;
/// The factor by which checks are less frequent after a failure.
const SLOW_FACTOR: u64 = 6;
/// How long a planned job keeps its slots reserved if it does not appear in the metadata, as when a quota rejects it.
const CREATION_TIMEOUT_MS: u64 = 10_000;

/// The settings for the checks of replication slots.
#[derive(Clone, Copy, Debug)]
pub struct SlotChecks {
    /// The time between two checks of a slot whose users have not changed.
    pub interval_ms: u64,
    /// Finds the slot of a table.
    pub slot_of: SlotOfTable,
}

/// Identifies a submission's claim on replication slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservationId(pub u64);

/// The log entry that will protect the slots of a reservation.
#[derive(Clone, Debug)]
pub enum SlotProtector {
    /// The creation of a job.
    Job(JobId),
    /// The beginning of the update with this number.
    Update(JobId, u32),
}

impl SlotProtector {
    fn is_in(&self, state: &State) -> bool {
        match self {
            Self::Job(job) => state.jobs.contains_key(job),
            Self::Update(job, number) => {
                state.jobs.get(job).and_then(|job| job.update.as_ref()).is_some_and(|update| update.number >= *number)
            }
        }
    }
}

/// An input to the life cycle of replication slots.
#[derive(Debug)]
pub enum SlotEvent {
    /// A submission needs these slots. The response is [`SlotEffect::Reserved`].
    Reserve(ReservationId, BTreeSet<ReplicationSlotId>),
    /// The submission has been planned or has failed. With a protector, the slots stay reserved until the log has it.
    Release(ReservationId, Option<SlotProtector>),
    /// A server has reported on a slot, and this JobManager was still the leader afterwards.
    Observed(ReplicationSlotId, Result<SlotStatus>),
    /// A slot was advanced.
    Advanced(ReplicationSlotId, Result<()>),
    /// The objects that Weir created for a slot were dropped.
    Dropped(ReplicationSlotId, Result<()>),
}

/// An operation on a replication slot.
#[derive(Debug)]
pub enum SlotEffect {
    /// Lets a submission proceed.
    Reserved(ReservationId),
    /// Reads a slot's status through a table. The result is [`SlotEvent::Observed`].
    Observe(ReplicationSlotId, ConnectorSpec),
    /// Moves a slot that no job reads to an offset. The result is [`SlotEvent::Advanced`].
    Advance(ReplicationSlotId, ConnectorSpec, u64),
    /// Drops the objects that Weir created. The result is [`SlotEvent::Dropped`].
    Drop(ReplicationSlotId, Box<SlotOwnership>),
}

#[derive(Debug)]
enum ReservationState {
    Waiting,
    Held,
    /// The reservation ends when the log has the protector, or at the deadline.
    Ending(SlotProtector, Millis),
}

#[derive(Debug)]
struct Reservation {
    slots: BTreeSet<ReplicationSlotId>,
    state: ReservationState,
}

/// The schedule and the latest result of one slot's checks.
#[derive(Debug, Default)]
struct Check {
    /// The ids of the jobs and snapshots that the latest check covered. A change makes the next check due.
    covered: BTreeSet<String>,
    /// The time of the next check, or `None` while one is running.
    due: Option<Millis>,
    status: Option<Result<SlotStatus>>,
}

/// The leader's state of all replication slots.
#[derive(Debug, Default)]
pub(super) struct SlotKeeper {
    checks: BTreeMap<ReplicationSlotId, Check>,
    /// In the order of their arrival, in which they are granted.
    reservations: BTreeMap<ReservationId, Reservation>,
    scan_at: Millis,
}

impl SlotKeeper {
    pub(super) fn next_deadline(&self) -> Millis {
        self.scan_at
    }

    /// Starts the checks that are due.
    pub(super) fn scan(&mut self, turn: &mut Turn<'_>, config: SlotChecks) {
        let now = turn.now.clock;
        if now < self.scan_at {
            return;
        }
        self.scan_at = now.plus(config.interval_ms.min(SCAN_INTERVAL_MS));
        let usages = slots::collect(config.slot_of, turn.state);
        self.checks.retain(|slot, check| check.due.is_none() || usages.contains_key(slot));
        for (slot, usage) in usages {
            let covered = usage.positions.iter().filter_map(|position| position.user.lasting_id()).collect();
            let is_due = |last: &Check| last.due.is_some_and(|due| due <= now || last.covered != covered);
            let is_wanted = self.reservations.values().any(|reservation| reservation.slots.contains(&slot));
            if !is_wanted && self.checks.get(&slot).is_none_or(is_due) {
                let check = self.checks.entry(slot.clone()).or_default();
                check.covered = covered;
                check.due = None;
                turn.act(Effect::Slot(SlotEffect::Observe(slot, usage.table)));
            }
        }
    }

    /// Ends the reservations that are no longer needed, and grants those whose slots are free.
    pub(super) fn update_reservations(&mut self, turn: &mut Turn<'_>) {
        self.reservations.retain(|_, reservation| match &reservation.state {
            ReservationState::Ending(protector, deadline) => turn.now.clock < *deadline && !protector.is_in(turn.state),
            ReservationState::Waiting | ReservationState::Held => true,
        });
        let mut taken: BTreeSet<ReplicationSlotId> = BTreeSet::new();
        for (id, reservation) in &mut self.reservations {
            let is_checked = |slot| self.checks.get(slot).is_some_and(|check| check.due.is_none());
            let is_free = reservation.slots.iter().all(|slot| !taken.contains(slot) && !is_checked(slot));
            if is_free && matches!(reservation.state, ReservationState::Waiting) {
                reservation.state = ReservationState::Held;
                turn.act(Effect::Slot(SlotEffect::Reserved(*id)));
            }
            taken.extend(reservation.slots.iter().cloned());
        }
    }

    /// Ends the running check of a slot.
    pub(super) fn end_check(&mut self, now: Millis, config: SlotChecks, slot: &ReplicationSlotId, result: Result<()>) {
        let Some(check) = self.checks.get_mut(slot) else { return };
        let factor = if result.is_ok() { 1 } else { SLOW_FACTOR };
        check.due = Some(now.plus(config.interval_ms.saturating_mul(factor)));
        if let Err(error) = result {
            if !matches!(check.status, Some(Err(_))) {
                tracing::warn!(%slot, code = %error.code, %error, "could not maintain a replication slot, trying again");
            }
            check.status = Some(Err(error));
        }
    }
}

/// The step that follows the observation of a slot.
enum Step {
    Done,
    /// An effect or a command has been started, and its result ends the check.
    Started,
}

impl Core {
    /// Returns the result of a slot's latest check.
    pub fn slot_status(&self, slot: &ReplicationSlotId) -> Option<&Result<SlotStatus>> {
        self.slots.checks.get(slot)?.status.as_ref()
    }

    pub(super) fn on_slot_event(&mut self, turn: &mut Turn<'_>, event: SlotEvent) {
        let (slot, step) = match event {
            SlotEvent::Reserve(id, slots) => {
                self.slots.reservations.insert(id, Reservation { slots, state: ReservationState::Waiting });
                return;
            }
            SlotEvent::Release(id, None) => return drop(self.slots.reservations.remove(&id)),
            SlotEvent::Release(id, Some(protector)) => {
                if let Some(reservation) = self.slots.reservations.get_mut(&id) {
                    reservation.state = ReservationState::Ending(protector, turn.now.clock.plus(CREATION_TIMEOUT_MS));
                }
                return;
            }
            SlotEvent::Observed(slot, status) => {
                let step = status.and_then(|status| self.on_slot_observed(turn, &slot, status));
                (slot, step)
            }
            SlotEvent::Advanced(slot, result) => (slot, result.map(|()| Step::Done)),
            SlotEvent::Dropped(slot, result) => {
                let step = result.map(|()| record_ownership(turn, &slot, None));
                (slot, step)
            }
        };
        if !matches!(step, Ok(Step::Started)) {
            self.end_slot_check(turn, &slot, step.map(drop));
        }
    }

    pub(super) fn end_slot_check(&mut self, turn: &Turn<'_>, slot: &ReplicationSlotId, result: Result<()>) {
        if let Some(config) = self.config.slot_checks {
            self.slots.end_check(turn.now.clock, config, slot, result);
        }
    }

    fn on_slot_observed(&mut self, turn: &mut Turn<'_>, slot: &ReplicationSlotId, status: SlotStatus) -> Result<Step> {
        let Some(config) = self.config.slot_checks else { return Ok(Step::Done) };
        let mut others = slots::collect(config.slot_of, turn.state);
        let Some(mut usage) = others.remove(slot) else { return Ok(Step::Done) };
        let former = slots::snapshots_at_former_addresses(&others, slot, &usage, &status);
        usage.positions.extend(former);
        let state = turn.state;
        let excess: Vec<_> =
            usage.positions.iter().filter_map(|position| slots::over_quota(state, slot, position, &status)).collect();
        let action = usage.action(&status);
        let SlotUsage { table, ownership, positions } = usage;
        let step = match (action, ownership) {
            (SlotAction::Release(offset), _) => {
                for position in positions {
                    if let SlotUser::Source(job, source) = position.user {
                        self.release_input(turn, job, source, offset);
                    }
                }
                Step::Done
            }
            (SlotAction::Advance(offset), _) if excess.is_empty() => {
                turn.act(Effect::Slot(SlotEffect::Advance(slot.clone(), table, offset)));
                Step::Started
            }
            (SlotAction::Drop, Some(ownership)) if !slots::is_used_at_other_address(&others, slot, &status) => {
                turn.act(Effect::Slot(SlotEffect::Drop(slot.clone(), Box::new(ownership))));
                Step::Started
            }
            (SlotAction::DisownSlot, Some(ownership)) => {
                record_ownership(turn, slot, Some(SlotOwnership { owns_slot: false, ..ownership }))
            }
            (SlotAction::DisownAll, _) => {
                tracing::warn!(%slot, "another client has advanced or re-created a replication slot, so it will not be dropped");
                record_ownership(turn, slot, None)
            }
            (SlotAction::Keep, Some(ownership)) if ownership.log_id != status.log_id => {
                let message = format!("{} is not the server on which the slot was created", slot.database);
                return Err(Error::new(Code::FailedPrecondition, message));
            }
            (SlotAction::Keep | SlotAction::Advance(_) | SlotAction::Drop | SlotAction::DisownSlot, _) => Step::Done,
        };
        for (entry, reason) in excess {
            self.on_cut_off(turn, &entry.job, entry.id.clone(), reason);
        }
        if let Some(check) = self.slots.checks.get_mut(slot) {
            check.status = Some(Ok(status));
        }
        Ok(step)
    }
}

fn record_ownership(turn: &mut Turn<'_>, slot: &ReplicationSlotId, ownership: Option<SlotOwnership>) -> Step {
    let command = Command::SetSlotOwnership { slot: slot.clone(), ownership: ownership.map(Box::new) };
    turn.commit(command, Then::SlotRecorded(slot.clone()));
    Step::Started
}
