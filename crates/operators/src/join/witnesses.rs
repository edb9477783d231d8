//! Follows the left rows of a semi or anti join whose right rows can be retracted, without counting their matches.
//!
//! Counting compares each right change with all left rows of its key. A left row with many matches is therefore
//! [retired](super::side::Side::retire), and remembers a single match, its *witness*. It is compared again only after that row
//! has been retracted. Snapshots omit the witnesses, so any retraction in its key does that for a restored row.
//!
//! A row with few matches keeps its count, because the search for another witness could read all right rows. Each long search
//! raises the number of matches that the row needs, so it has only logarithmically many of them.
//!
//! With a state TTL, a row returns to the candidates without a witness when its witness expires, when a slice of its own TTL ends,
//! and after a restore. Its next match restarts its TTL and retires it again. A search finds no expired rows, whereas a count
//! includes them, so counts are kept until they are really expensive.
//!
//! Invariant: a retired row has the match count [`UNCOUNTED`], and without a TTL no other row has. All other counts are exact.

use std::ops::Range;

use hashbrown::HashMap;
use weir_state::values::Values;
use weir_types::Result;

use super::Join;
use super::pending::{Candidates, Pending};
use super::plan::JoinPlan;
use super::side::NONE;
use crate::element::Batch;

/// The match count of a row that has an unknown number of matches, but at least one.
pub(super) const UNCOUNTED: u32 = u32::MAX;
const LONG_SEARCH_CANDIDATES: usize = 1024;

/// The conditions under which a row gets a witness.
struct Thresholds {
    /// The number of right rows that the key of an inserted row needs.
    key_rows_min: u32,
    /// The match count beyond which a counted row gets a witness, until it has had a long search.
    counted_matches_max: u64,
    /// The number of candidates of a row in each round of a search. Every round starts with the first candidate.
    rounds: &'static [usize],
    /// The number of matches that a round must find.
    round_matches_min: usize,
}

impl Thresholds {
    fn of(plan: &JoinPlan) -> Self {
        match (&plan.condition, plan.has_ttl) {
            // Any right row replaces a witness at once.
            (None, _) => Self { key_rows_min: 0, counted_matches_max: 0, rounds: &[1], round_matches_min: 1 },
            (Some(_), false) => Self {
                key_rows_min: 0,
                counted_matches_max: 16,
                rounds: &[8, 64, LONG_SEARCH_CANDIDATES],
                round_matches_min: 4,
            },
            (Some(_), true) => Self {
                key_rows_min: 1000,
                counted_matches_max: 64,
                rounds: &[8, 256, LONG_SEARCH_CANDIDATES],
                round_matches_min: 65,
            },
        }
    }
}

/// A member of a circular list. Each list consists of one `Right` or `Key`, and of the left rows that depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Left(u32),
    Right(u32),
    /// The unknown witnesses in a key slot.
    Key(u32),
}

#[derive(Clone, Copy, Debug)]
struct Links {
    previous: Node,
    next: Node,
}

/// The retired left rows, by witness.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The links of each kind of node, by slot. A node beyond the end is in no list.
    links: [Vec<Links>; 3],
    /// The number of long searches of the left rows that have had any, by slot.
    long_searches: HashMap<u32, u32>,
}

impl Node {
    fn position(self) -> (usize, usize) {
        match self {
            Self::Left(slot) => (0, slot as usize),
            Self::Right(slot) => (1, slot as usize),
            Self::Key(slot) => (2, slot as usize),
        }
    }

    fn with_slot(self, slot: u32) -> Self {
        match self {
            Self::Left(_) => Self::Left(slot),
            Self::Right(_) => Self::Right(slot),
            Self::Key(_) => Self::Key(slot),
        }
    }
}

impl Witnesses {
    /// Returns the neighbours of a node, or `None` if it is alone.
    fn neighbours(&self, node: Node) -> Option<Links> {
        let (kind, slot) = node.position();
        self.links[kind].get(slot).copied().filter(|links| links.next != node)
    }

    fn links_mut(&mut self, node: Node) -> &mut Links {
        let (kind, slot) = node.position();
        let all = &mut self.links[kind];
        let added = (all.len()..=slot).map(|slot| node.with_slot(slot as u32));
        all.extend(added.map(|node| Links { previous: node, next: node }));
        &mut all[slot]
    }

    fn connect(&mut self, previous: Node, next: Node) {
        self.links_mut(previous).next = next;
        self.links_mut(next).previous = previous;
    }

    /// Makes the left row in `slot`, which has no witness, depend on `witness`.
    pub(super) fn add(&mut self, slot: u32, witness: Node) {
        let next = self.links_mut(witness).next;
        self.connect(witness, Node::Left(slot));
        self.connect(Node::Left(slot), next);
    }

    /// Forgets a left row that leaves the state.
    pub(super) fn forget(&mut self, slot: u32) {
        self.remove(Node::Left(slot));
        self.long_searches.remove(&slot);
    }

    /// Records that a left row needs a long search for a witness. Returns whether this is its first one.
    fn note_long_search(&mut self, slot: u32) -> bool {
        let count = self.long_searches.entry(slot).or_default();
        *count = count.saturating_add(1);
        *count == 1
    }

    /// Removes a node from its list, if it is in one.
    pub(super) fn remove(&mut self, node: Node) {
        if let Some(Links { previous, next }) = self.neighbours(node) {
            self.connect(previous, next);
            self.connect(node, node);
        }
    }

    /// Removes one of the left rows that depend on `witness`, and returns its slot.
    pub(super) fn pop(&mut self, witness: Node) -> Option<u32> {
        let Node::Left(slot) = self.neighbours(witness)?.next else { return None };
        self.remove(Node::Left(slot));
        Some(slot)
    }

    /// Moves all left rows from one witness to another.
    fn transfer(&mut self, from: Node, to: Node) {
        let Some(Links { previous: last, next: first }) = self.neighbours(from) else { return };
        let next = self.links_mut(to).next;
        self.connect(to, first);
        self.connect(last, next);
        self.connect(from, from);
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.links.iter().map(Vec::capacity).sum::<usize>() * size_of::<Links>() + self.long_searches.allocation_size()
    }
}

/// A retired left row that has lost its witness.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnwitnessedRow {
    slot: u32,
    /// The row of the input batch that has retracted the witness.
    origin: u32,
}

impl Join {
    /// Returns whether the counted left row in `slot` gets a witness when it has this many matches.
    pub(super) fn wants_witness(&self, slot: u32, matches: u32) -> bool {
        let Some(witnesses) = self.sides[0].witnesses.as_ref().filter(|_| self.plan.seeks_witnesses()) else {
            return false;
        };
        let thresholds = Thresholds::of(&self.plan);
        let exceeds_limit = |long_searches: u32| {
            u64::from(matches) > thresholds.counted_matches_max.saturating_mul(4_u64.saturating_pow(long_searches))
        };
        exceeds_limit(0)
            && self.sides[1].row_count(self.sides[0].rows.owner(slot)) >= thresholds.key_rows_min
            && exceeds_limit(witnesses.long_searches.get(&slot).copied().unwrap_or(0))
    }

    /// Handles a match between right row `row` and the left row in `slot`, if that is a candidate without a count.
    pub(super) fn match_uncounted_row(&mut self, pending: &Pending, row: u32, slot: u32) {
        let left = &mut self.sides[0];
        // The row can have been retired since the pair was listed.
        if left.is_retired(slot) || left.partners.as_ref().is_none_or(|partners| *partners.get(slot) != UNCOUNTED) {
            return;
        }
        left.rows.mark(slot);
        let right_slot = pending.kept[row as usize];
        // A row that was restored without a count gets one, because the counts of its key could otherwise never be deferred.
        if self.plan.counts_by_key() || pending.count_change(row as usize).applied_to(0) == 0 {
            left.retire(slot);
            self.unwitnessed.push(UnwitnessedRow { slot, origin: row });
        } else if right_slot != NONE && self.plan.seeks_witnesses() {
            left.set_witness(slot, Node::Right(right_slot));
        }
    }

    /// Searches witnesses for some left rows of a batch. The rows that find none keep all their candidates, to be counted.
    pub(super) fn seek_witnesses(&mut self, pending: &mut Pending, rows: Range<usize>) -> Result<()> {
        let Thresholds { key_rows_min, rounds, round_matches_min, .. } = Thresholds::of(&self.plan);
        let mut undecided: Vec<usize> = rows.filter(|row| pending.firsts[*row] != NONE).collect();
        undecided.retain(|&row| !pending.adds(row) || self.sides[1].row_count(pending.keys[row]) >= key_rows_min);
        for &limit in rounds {
            // A round is not worth its cost if counting takes little more.
            let has_many_rows = |key: u32| self.sides[1].row_count(key).div_ceil(2) as usize >= limit;
            undecided.retain(|&row| pending.firsts[row] != NONE && has_many_rows(pending.keys[row]));
            if limit == LONG_SEARCH_CANDIDATES
                && !pending.origins.is_empty()
                && let Some(witnesses) = &mut self.sides[0].witnesses
            {
                undecided.retain(|&row| witnesses.note_long_search(pending.kept[row]));
            }
            let mut candidates = Candidates::default();
            for row in std::mem::take(&mut undecided) {
                let remainder = self.list_some(pending, row, limit, &mut candidates.slots)?;
                candidates.rows.resize(candidates.slots.len(), row as u32);
                undecided.extend((remainder != NONE).then_some(row));
            }
            let Some(matched) = self.probe_pairs(pending, &mut candidates)? else { break };
            for pairs in matched.chunk_by(|one, other| candidates.rows[*one] == candidates.rows[*other]) {
                let row = candidates.rows[pairs[0]] as usize;
                if pairs.len() >= round_matches_min || !pending.adds(row) {
                    // Rows choose different matches, so that one retraction does not concern all of them.
                    pending.probes.record(row, candidates.slots[pairs[row % pairs.len()]]);
                    pending.firsts[row] = NONE;
                }
            }
        }
        Ok(())
    }

    /// Handles the retraction of a right row by a row of a batch. `removed` is the slot that the row had, if it was stored.
    pub(super) fn withdraw_witness(&mut self, values: &[Values], (key, row): (u32, usize), removed: Option<u32>) {
        let [left, right] = &mut self.sides;
        let Some(witnesses) = &mut left.witnesses else { return };
        let removed = removed.map(Node::Right).filter(|removed| witnesses.neighbours(*removed).is_some());
        if self.unloaded.count(&self.keys, key) > 0 {
            // Any of the rows on disk is a witness.
            removed.into_iter().for_each(|removed| witnesses.transfer(removed, Node::Key(key)));
            return;
        }
        if let Some(removed) = removed {
            // Without a condition, all rows of the key have the same matches. Otherwise a copy has, unless it can differ in
            // volatile columns.
            let replacement = match &self.plan.condition {
                None => right.rows_of(key).next(),
                Some(_) if self.plan.volatile[1].is_empty() => right.find(values, key, row),
                Some(_) => None,
            };
            replacement.into_iter().for_each(|slot| witnesses.transfer(removed, Node::Right(slot)));
        }
        for witness in removed.into_iter().chain([Node::Key(key)]) {
            let slots = std::iter::from_fn(|| witnesses.pop(witness));
            self.unwitnessed.extend(slots.map(|slot| UnwitnessedRow { slot, origin: row as u32 }));
        }
    }

    /// Returns one batch of the rows that have lost their witness, ready to be matched again.
    pub(super) fn take_unwitnessed(&mut self) -> Result<Option<Pending>> {
        if self.unwitnessed.is_empty() {
            return Ok(None);
        }
        let start = self.unwitnessed.len().saturating_sub(self.sides[0].batch_rows());
        let rows = self.unwitnessed.drain(start..).map(|row| (row.slot, row.origin));
        let (slots, origins): (Vec<u32>, Vec<u32>) = rows.unzip();
        if start == 0 {
            self.unwitnessed = Vec::new();
        }
        let keys: Vec<u32> = slots.iter().map(|&slot| self.sides[0].rows.owner(slot)).collect();
        self.update_indexes(1, &keys)?;
        let firsts = keys.iter().map(|&key| self.sides[1].first(key)).collect();
        let batch = Batch::inserts(self.stored_rows(0, &slots)?);
        Ok(Some(Pending::new(0, batch, keys, slots, firsts).caused_by(origins)))
    }
}
