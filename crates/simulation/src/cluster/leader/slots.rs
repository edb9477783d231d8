//! Submits jobs that create a replication slot, and executes the core's operations on slots.

use std::cell::RefCell;
use std::rc::Rc;

use weir_coordination::leader::{Event, ReservationId, SlotEffect, SlotEvent, SlotProtector};
use weir_coordination::metadata::Command;
use weir_types::Error;
use weir_types::ids::JobId;
use weir_types::input::SlotOwnership;

use super::steps::Step;
use super::{Leader, Leadership, Then, planted};
use crate::cluster::replication_slots::{LOG_ID, slot_of};
use crate::cluster::world::{Planted, World};

impl Leader {
    /// Begins the submission of a job whose table has a slot, unless it has begun.
    pub(super) fn reserve_slot(&mut self, world: &mut World, job: &JobId) {
        if self.reserving.values().any(|other| other == job) {
            return;
        }
        let id = ReservationId(world.next_number());
        self.reserving.insert(id, job.clone());
        let slots = slot_of(&world.jobs[job].table()).filter(|_| !planted(world, Planted::UnreservedSlot));
        self.dispatch(world, Event::Slot(SlotEvent::Reserve(id, slots.into_iter().collect())));
    }

    /// Creates the slot whose ownership is now committed, and then the job.
    pub(super) fn create_slot(&mut self, world: &mut World, id: ReservationId) {
        let job = self.reserving[&id].clone();
        let name = world.jobs[&job].slot.clone().unwrap();
        let create = while_leading(self.leadership, move |world| {
            world.replication_slots.entry(name).or_default();
            Ok(())
        });
        self.work_and(world, vec![create], move |leader, world, created| {
            leader.reserving.remove(&id);
            let protector = created.ok().map(|()| SlotProtector::Job(job.clone()));
            if protector.is_some() {
                leader.create_job(world, &job);
            }
            leader.dispatch(world, Event::Slot(SlotEvent::Release(id, protector)));
        });
    }

    pub(super) fn work_on_slot(&mut self, world: &mut World, effect: SlotEffect) {
        match effect {
            SlotEffect::Reserved(id) => {
                let job = self.reserving[&id].clone();
                if self.job_state(world, &job).is_some() {
                    self.reserving.remove(&id);
                    return self.dispatch(world, Event::Slot(SlotEvent::Release(id, None)));
                }
                let table = world.jobs[&job].table();
                let slot = slot_of(&table).unwrap();
                let ownership = SlotOwnership {
                    namespace: "default".to_owned(),
                    table,
                    log_id: LOG_ID.to_owned(),
                    created_at_offset: 0,
                    owns_slot: true,
                    publications: [].into(),
                };
                self.commit(
                    Command::SetSlotOwnership { slot, ownership: Some(Box::new(ownership)) },
                    Then::SlotOwned(id),
                );
            }
            SlotEffect::Observe(slot, _) => {
                let found = Rc::new(RefCell::new(None));
                let filled = found.clone();
                let name = slot.name.clone();
                let observe = while_leading(self.leadership, move |world| {
                    *filled.borrow_mut() = Some(world.slot_status(&name));
                    Ok(())
                });
                self.work(world, vec![observe], move |observed| {
                    Event::Slot(SlotEvent::Observed(slot, observed.map(|()| found.take().unwrap())))
                });
            }
            SlotEffect::Advance(slot, _, offset) => {
                let name = slot.name.clone();
                let advance: Step = Box::new(move |world: &mut World| world.confirm_slot(&name, offset));
                self.work(world, vec![advance], move |result| Event::Slot(SlotEvent::Advanced(slot, result)));
            }
            SlotEffect::Drop(slot, _) => {
                let name = slot.name.clone();
                let drop = while_leading(self.leadership, move |world| {
                    if world.replication_slots.remove(&name).is_some() {
                        world.seen("a replication slot is dropped");
                    }
                    Ok(())
                });
                self.work(world, vec![drop], move |result| Event::Slot(SlotEvent::Dropped(slot, result)));
            }
        }
    }
}

/// Returns a step that fails if a later leader has been elected. A database cannot fence a leader, so the product relies on
/// its requests being faster than an election and a submission.
fn while_leading(leadership: Leadership, step: impl FnOnce(&mut World) -> weir_types::Result<()> + 'static) -> Step {
    Box::new(move |world: &mut World| {
        if world.newest_leader != Some(leadership) {
            return Err(Error::unavailable("deposed"));
        }
        step(world)
    })
}
