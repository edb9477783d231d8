//! One linked list of slots per group, in insertion order. Removing a slot takes constant time.

/// No slot.
const NONE: u32 = u32::MAX;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Chains {
    /// By group.
    ends: Vec<Ends>,
    /// By slot: its neighbours.
    links: Vec<Ends>,
}

/// The first slot of a list and the last one, or the slots before and behind another.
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
    /// Puts a slot that is in no list behind those of a group.
    pub(crate) fn push(&mut self, group: u32, slot: u32) {
        if self.ends.len() <= group as usize {
            self.ends.resize(group as usize + 1, NOTHING);
        }
        if self.links.len() <= slot as usize {
            self.links.resize(slot as usize + 1, NOTHING);
        }
        let ends = &mut self.ends[group as usize];
        let before = std::mem::replace(&mut ends.last, slot);
        match at(before) {
            None => ends.first = slot,
            Some(before) => self.links[before as usize].last = slot,
        }
        self.links[slot as usize] = Ends { first: before, last: NONE };
    }

    /// Takes out a slot of a group.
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

    /// Takes out the first slot of a group.
    pub(crate) fn pop(&mut self, group: u32) -> Option<u32> {
        let first = self.first(group)?;
        self.remove(group, first);
        Some(first)
    }

    /// Whether a slot, which may be in no list, is in that of a group.
    pub(crate) fn holds(&self, group: u32, slot: u32) -> bool {
        self.links.get(slot as usize).is_some_and(|links| *links != NOTHING) || self.first(group) == Some(slot)
    }

    pub(crate) fn first(&self, group: u32) -> Option<u32> {
        self.ends.get(group as usize).and_then(|ends| at(ends.first))
    }

    pub(crate) fn last(&self, group: u32) -> Option<u32> {
        self.ends.get(group as usize).and_then(|ends| at(ends.last))
    }

    /// The slots of a group in their order.
    pub(crate) fn of(&self, group: u32) -> impl Iterator<Item = u32> + '_ {
        std::iter::successors(self.first(group), |slot| at(self.links[*slot as usize].last))
    }

    /// Bytes held.
    pub(crate) fn bytes(&self) -> usize {
        (self.ends.len() + self.links.len()) * size_of::<Ends>()
    }
}
