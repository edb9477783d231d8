//! One linked list of slots per group, in insertion order. Removing a slot takes constant time.

/// The sentinel for a missing slot.
const NONE: u32 = u32::MAX;

/// A doubly linked list of slots for each group.
#[derive(Debug, Default)]
pub(crate) struct Chains {
    /// The first and last slot of each group.
    ends: Vec<Ends>,
    /// The neighbours of each slot.
    links: Vec<Ends>,
}

/// The first and last slot of a list, or the predecessor and successor of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ends {
    first: u32,
    last: u32,
}

const NOTHING: Ends = Ends { first: NONE, last: NONE };

fn at(slot: u32) -> Option<u32> {
    (slot != NONE).then_some(slot)
}

impl Chains {
    /// Appends a slot to a group's list. The slot must not be in any list.
    pub(crate) fn push(&mut self, group: u32, slot: u32) {
        self.insert_after(group, self.last(group), slot);
    }

    /// Inserts a slot after `previous`, or at the start of a group's list. The slot must not be in any list.
    #[inline]
    pub(crate) fn insert_after(&mut self, group: u32, previous: Option<u32>, slot: u32) {
        if self.ends.len() <= group as usize {
            self.ends.resize(group as usize + 1, NOTHING);
        }
        if self.links.len() <= slot as usize {
            self.links.resize(slot as usize + 1, NOTHING);
        }
        let ends = &mut self.ends[group as usize];
        let next = match previous {
            None => std::mem::replace(&mut ends.first, slot),
            // An append must not wait for a cache miss on the links of its predecessor.
            Some(previous) if previous == ends.last => {
                self.links[previous as usize].last = slot;
                NONE
            }
            Some(previous) => std::mem::replace(&mut self.links[previous as usize].last, slot),
        };
        match at(next) {
            None => ends.last = slot,
            Some(next) => self.links[next as usize].first = slot,
        }
        self.links[slot as usize] = Ends { first: previous.unwrap_or(NONE), last: next };
    }

    /// Removes a slot from a group's list.
    pub(crate) fn remove(&mut self, group: u32, slot: u32) {
        let Ends { first: before, last: behind } = std::mem::replace(&mut self.links[slot as usize], NOTHING);
        match at(before) {
            None => self.ends[group as usize].first = behind,
            Some(before) => self.links[before as usize].last = behind,
        }
        match at(behind) {
            None => self.ends[group as usize].last = before,
            Some(behind) => self.links[behind as usize].first = before,
        }
    }

    /// Removes and returns the first slot of a group.
    pub(crate) fn pop(&mut self, group: u32) -> Option<u32> {
        let first = self.first(group)?;
        self.remove(group, first);
        Some(first)
    }

    /// Returns whether a slot is in the group's list. The slot must be either in that list or in none.
    pub(crate) fn holds(&self, group: u32, slot: u32) -> bool {
        self.links.get(slot as usize).is_some_and(|links| *links != NOTHING) || self.first(group) == Some(slot)
    }

    pub(crate) fn first(&self, group: u32) -> Option<u32> {
        self.ends.get(group as usize).and_then(|ends| at(ends.first))
    }

    pub(crate) fn last(&self, group: u32) -> Option<u32> {
        self.ends.get(group as usize).and_then(|ends| at(ends.last))
    }

    /// Returns the slots of a group in insertion order.
    pub(crate) fn of(&self, group: u32) -> impl Iterator<Item = u32> + '_ {
        std::iter::successors(self.first(group), |slot| at(self.links[*slot as usize].last))
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        (self.ends.len() + self.links.len()) * size_of::<Ends>()
    }
}
