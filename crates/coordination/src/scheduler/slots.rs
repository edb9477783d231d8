//! Slots and the placement of subtasks.
//!
//! A slot is shared by one subtask of each chain, so an attempt needs as many slots as the highest parallelism of its
//! chains. The slots are spread evenly across the TaskManagers.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::deployment::Placement;
use weir_types::ids::{ChainId, Parallelism, SubtaskIndex, TaskManagerId};

/// The TaskManager on which each subtask index last ran. The subtasks of all chains with the same index share a slot.
pub type Homes = BTreeMap<SubtaskIndex, TaskManagerId>;

/// The slots of one TaskManager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotsOf {
    /// The TaskManager.
    pub id: TaskManagerId,
    /// How many slots it has.
    pub slots: u32,
    /// The address on which the TaskManager accepts exchange connections.
    pub data_address: String,
    /// Whether the TaskManager runs a different release from the JobManager, and so may not understand its deployments.
    /// It finishes its current subtasks, but gets no new ones.
    pub of_other_release: bool,
}

/// The occupied slots, with the number of jobs that hold each.
#[derive(Clone, Debug, Default)]
pub struct Occupied(BTreeMap<TaskManagerId, BTreeMap<u32, u32>>);

impl Occupied {
    /// Increments the number of jobs that hold a slot.
    pub(super) fn take(&mut self, on: &TaskManagerId, slot: u32) {
        if !self.0.contains_key(on) {
            self.0.insert(on.clone(), BTreeMap::new());
        }
        if let Some(slots) = self.0.get_mut(on) {
            *slots.entry(slot).or_default() += 1;
        }
    }

    /// Decrements the number of jobs that hold a slot.
    pub(super) fn release(&mut self, on: &TaskManagerId, slot: u32) {
        let Some(slots) = self.0.get_mut(on) else { return };
        if let Some(held) = slots.get_mut(&slot) {
            *held -= 1;
            if *held == 0 {
                slots.remove(&slot);
            }
        }
        if slots.is_empty() {
            self.0.remove(on);
        }
    }

    fn on(&self, task_manager: &TaskManagerId) -> Option<&BTreeMap<u32, u32>> {
        self.0.get(task_manager)
    }
}

impl FromIterator<(TaskManagerId, u32)> for Occupied {
    fn from_iter<I: IntoIterator<Item = (TaskManagerId, u32)>>(slots: I) -> Self {
        let mut occupied = Self::default();
        slots.into_iter().for_each(|(on, slot)| occupied.take(&on, slot));
        occupied
    }
}

/// All slots of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Slots {
    of: BTreeMap<TaskManagerId, SlotsOf>,
    /// The disconnected TaskManagers, which get no new subtasks.
    away: BTreeSet<TaskManagerId>,
}

impl Slots {
    pub(super) fn insert(&mut self, slots: SlotsOf) {
        self.away.remove(&slots.id);
        self.of.insert(slots.id.clone(), slots);
    }

    /// Makes a TaskManager's slots unavailable until it registers again.
    pub(super) fn leave_out(&mut self, id: &TaskManagerId) {
        if self.of.contains_key(id) {
            self.away.insert(id.clone());
        }
    }

    pub(super) fn remove(&mut self, id: &TaskManagerId) {
        self.away.remove(id);
        self.of.remove(id);
    }

    /// Returns the TaskManagers on which subtasks may be placed.
    pub(super) fn usable(&self) -> impl Iterator<Item = &SlotsOf> {
        self.of.values().filter(|of| !of.of_other_release && !self.away.contains(&of.id))
    }

    pub(super) fn usable_on(&self, id: &TaskManagerId) -> Option<&SlotsOf> {
        self.of.get(id).filter(|of| !of.of_other_release && !self.away.contains(id))
    }

    pub(super) fn is_of_other_release(&self, id: &TaskManagerId) -> bool {
        self.of.get(id).is_some_and(|of| of.of_other_release)
    }

    /// Returns the registered TaskManagers of another release, which get no new subtasks.
    pub(super) fn of_other_release(&self) -> impl Iterator<Item = &TaskManagerId> {
        self.of.values().filter(|of| of.of_other_release).map(|of| &of.id)
    }

    pub(super) fn total(&self) -> usize {
        self.usable().map(|slots| slots.slots as usize).sum()
    }

    /// The slots that are not `occupied`, by TaskManager.
    fn free(&self, occupied: &Occupied) -> BTreeMap<TaskManagerId, Vec<u32>> {
        let free_of = |of: &SlotsOf| {
            let held = occupied.on(&of.id);
            (0..of.slots).filter(|slot| held.is_none_or(|held| !held.contains_key(slot))).collect::<Vec<_>>()
        };
        self.usable().map(|of| (of.id.clone(), free_of(of))).collect()
    }

    /// How many slots are not `occupied`.
    pub(super) fn count_free(&self, occupied: &Occupied) -> usize {
        self.usable().map(|of| free_slots(of, occupied)).sum()
    }

    /// How many slots of one TaskManager are not `occupied`.
    pub(super) fn count_free_on(&self, id: &TaskManagerId, occupied: &Occupied) -> usize {
        self.usable_on(id).map_or(0, |of| free_slots(of, occupied))
    }

    /// Returns the placements of all subtasks of an attempt, or `None` if there are too few slots. The `held` subtasks
    /// keep their placements.
    ///
    /// Slots are first chosen evenly across the TaskManagers. Each subtask then prefers a chosen slot on the
    /// TaskManager where it ran `before`, which may still have its state.
    pub fn place(
        &self,
        occupied: &Occupied,
        chains: &[(ChainId, Parallelism)],
        held: &[Placement],
        before: &Homes,
    ) -> Option<Vec<Placement>> {
        let width = chains.iter().map(|(_, parallelism)| parallelism.get()).max()?;
        let is_held =
            |chain: ChainId, index: SubtaskIndex| held.iter().any(|at| at.chain == chain && at.index == index);
        let missing = |index: SubtaskIndex| {
            let chains =
                chains.iter().filter(|(chain, parallelism)| index.0 < parallelism.get() && !is_held(*chain, index));
            (index, chains.map(|(chain, _)| *chain).collect::<Vec<_>>())
        };
        let missing: Vec<_> =
            (0..width).map(SubtaskIndex).map(missing).filter(|(_, chains)| !chains.is_empty()).collect();
        // A subtask that shared a slot with a held subtask returns to that slot.
        let neighbour =
            |index: SubtaskIndex| held.iter().find(|at| at.index == index).map(|at| (at.task_manager.clone(), at.slot));
        let mut slots: BTreeMap<_, _> =
            missing.iter().filter_map(|(index, _)| Some((*index, neighbour(*index)?))).collect();
        let mut free = self.spread(occupied, held, missing.len() - slots.len())?;
        for (index, _) in &missing {
            let home = free.iter().position(|(id, _)| before.get(index) == Some(id));
            if let Some(home) = home.filter(|_| !slots.contains_key(index)) {
                slots.insert(*index, free.remove(home));
            }
        }
        let mut free = free.into_iter();
        let mut placements = held.to_vec();
        for (index, chains) in missing {
            let (id, slot) = slots.remove(&index).or_else(|| free.next())?;
            let address = self.of.get(&id).map(|of| of.data_address.clone()).unwrap_or_default();
            placements.extend(chains.into_iter().map(|chain| Placement {
                chain,
                index,
                task_manager: id.clone(),
                slot,
                data_address: address.clone(),
                started_in: None,
            }));
        }
        Some(placements)
    }

    /// Returns whether placing the job in the slots `own` again would distribute the free slots more evenly.
    pub(super) fn gains_by_moving(&self, occupied: &Occupied, own: &BTreeSet<(TaskManagerId, u32)>) -> bool {
        let imbalance = |occupied: &Occupied| self.usable().map(|of| free_slots(of, occupied).pow(2)).sum::<usize>();
        let mut moved = occupied.clone();
        own.iter().for_each(|(on, slot)| moved.release(on, *slot));
        let Some(slots) = self.spread(&moved, &[], own.len()) else { return false };
        slots.iter().for_each(|(on, slot)| moved.take(on, *slot));
        imbalance(&moved) < imbalance(occupied)
    }

    /// Picks `count` free slots, preferring the TaskManagers on which the job has the fewest slots.
    fn spread(&self, occupied: &Occupied, held: &[Placement], count: usize) -> Option<Vec<(TaskManagerId, u32)>> {
        let mut free = self.free(occupied);
        let mut used: BTreeMap<TaskManagerId, u32> = BTreeMap::new();
        let slots_held: BTreeSet<_> = held.iter().map(|placement| (&placement.task_manager, placement.slot)).collect();
        for (id, _) in slots_held {
            *used.entry(id.clone()).or_default() += 1;
        }
        let next = |_| {
            let (id, slots) = free
                .iter_mut()
                .filter(|(_, slots)| !slots.is_empty())
                .min_by_key(|(id, slots)| (used.get(*id).copied().unwrap_or(0), usize::MAX - slots.len()))?;
            *used.entry(id.clone()).or_default() += 1;
            Some((id.clone(), slots.remove(0)))
        };
        (0..count).map(next).collect()
    }
}

fn free_slots(of: &SlotsOf, occupied: &Occupied) -> usize {
    let held = occupied.on(&of.id).map_or(0, |held| held.range(..of.slots).count());
    (of.slots as usize).saturating_sub(held)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slots(counts: &[u32]) -> Slots {
        let mut slots = Slots::default();
        for (i, count) in counts.iter().enumerate() {
            let id = TaskManagerId::new(format!("tm{i}")).unwrap();
            slots.insert(SlotsOf { id, slots: *count, data_address: format!("h:{i}"), of_other_release: false });
        }
        slots
    }

    proptest! {
        #[test]
        fn placements_share_slots_by_index_and_spread_evenly(
            counts in prop::collection::vec(0u32..4, 1..5),
            widths in prop::collection::vec(1u32..6, 1..4),
        ) {
            let pool = slots(&counts);
            let chains: Vec<_> = widths.iter().enumerate()
                .map(|(i, p)| (ChainId(i as u32), Parallelism::new(*p).unwrap()))
                .collect();
            let width = *widths.iter().max().unwrap();
            let placed = pool.place(&Occupied::default(), &chains, &[], &Homes::new());
            prop_assert_eq!(placed.is_some(), counts.iter().sum::<u32>() >= width);
            let Some(placed) = placed else { return Ok(()) };
            prop_assert_eq!(placed.len() as u32, widths.iter().sum::<u32>());
            let mut slot_of_index = BTreeMap::new();
            for placement in &placed {
                let slot = (placement.task_manager.clone(), placement.slot);
                prop_assert_eq!(slot_of_index.entry(placement.index).or_insert(slot.clone()), &slot);
            }
            let distinct: BTreeSet<_> = slot_of_index.values().collect();
            prop_assert_eq!(distinct.len() as u32, width);
            let mut per_manager: BTreeMap<_, u32> = BTreeMap::new();
            for (id, _) in &distinct {
                *per_manager.entry(id.clone()).or_default() += 1;
            }
            // No TaskManager has two more slots in use than another that has a free slot.
            for (i, count) in counts.iter().enumerate() {
                let id = TaskManagerId::new(format!("tm{i}")).unwrap();
                let mine = per_manager.get(&id).copied().unwrap_or(0);
                if mine < *count {
                    prop_assert!(per_manager.values().all(|other| *other <= mine + 1));
                }
            }
            // Held placements stay, the other subtasks share their slots or take free ones, and none is placed twice.
            let (held, lost): (Vec<_>, Vec<_>) = placed.iter().cloned().partition(|placement| placement.index.0 % 2 == 0);
            let taken: BTreeSet<_> =
                held.iter().map(|placement| (placement.task_manager.clone(), placement.slot)).collect();
            let occupied = taken.iter().cloned().collect();
            let mut again = pool.place(&occupied, &chains, &held, &Homes::new()).unwrap();
            prop_assert!(again.starts_with(&held));
            prop_assert!(again[held.len()..].iter().all(|at| !taken.contains(&(at.task_manager.clone(), at.slot))));
            let key = |placement: &Placement| (placement.chain, placement.index);
            again.sort_by_key(key);
            let mut all: Vec<_> = held.iter().chain(&lost).map(key).collect();
            all.sort();
            prop_assert!(again.iter().map(key).eq(all));
        }
    }

    #[test]
    fn subtasks_go_back_to_their_task_managers_but_leave_no_standby_slot_unused() {
        let mut pool = slots(&[2, 2, 2]);
        let id = |number: u32| TaskManagerId::new(format!("tm{number}")).unwrap();
        let before: Homes = [(0, 2), (1, 1), (2, 0), (3, 2)].map(|(index, on)| (SubtaskIndex(index), id(on))).into();
        let chains = [(ChainId(0), Parallelism::new(4).unwrap())];
        let placed = |pool: &Slots| {
            let placed = pool.place(&Occupied::default(), &chains, &[], &before).unwrap();
            placed.into_iter().map(|at| at.task_manager.to_string()).collect::<Vec<_>>()
        };
        pool.remove(&id(1));
        assert_eq!(placed(&pool), ["tm2", "tm0", "tm0", "tm2"]);
        // New TaskManagers are used, even though two subtasks previously shared one.
        let more = |id| SlotsOf { id, slots: 2, data_address: String::new(), of_other_release: false };
        pool.insert(more(id(3)));
        pool.insert(more(id(4)));
        assert_eq!(placed(&pool), ["tm2", "tm3", "tm0", "tm4"]);
    }
}
