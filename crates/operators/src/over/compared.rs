//! Collects the rows near those that a batch inserted or removed, both before and after the change. No other rows are
//! read.

use std::ops::Range;

use hashbrown::HashMap;

use super::frame_bounds::FrameBounds;
use crate::sorted::list::Entry;
use crate::sorted::{Input, Sorted};

/// A row that a batch inserted or removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) key: u32,
    pub(super) entry: Entry,
    pub(super) came: bool,
}

impl Change {
    /// Returns the changes of a batch, sorted by key and then in row order.
    pub(super) fn all(sorted: &Sorted, [came, gone]: [&[u32]; 2]) -> Vec<Self> {
        let change = |row: u32, came| {
            let entry = sorted.entry(row);
            Self { key: sorted.rows.owner(row), entry, came }
        };
        let all = came.iter().map(|row| change(*row, true)).chain(gone.iter().map(|row| change(*row, false)));
        let (mut all, nothing): (Vec<Self>, _) = (all.collect(), Input::default());
        all.sort_unstable_by(|a, b| {
            let by_position = a.key.cmp(&b.key).then_with(|| sorted.compare_with_age(&nothing, a.entry, b.entry));
            by_position.then_with(|| { a.entry.row }.cmp(&{ b.entry.row }))
        });
        // A row that was inserted and removed in the same batch occurs twice. Drop both occurrences.
        let net = all.chunk_by(|a, b| a.entry.row == b.entry.row).filter(|same| same.len() == 1).map(|same| same[0]);
        let mut net: Vec<Self> = net.collect();
        // The old version of an updated row precedes the new one that has taken its place.
        for versions in net.chunk_by_mut(|a, b| identity_of(sorted, a.entry.row) == identity_of(sorted, b.entry.row)) {
            versions.sort_unstable_by_key(|version| version.came);
        }
        net
    }
}

/// Returns the key and the sequence number of a stored row. Its versions share them if they keep their place among ties.
fn identity_of(sorted: &Sorted, row: u32) -> (u32, i64) {
    (sorted.rows.owner(row), sorted.rows.number(row))
}

/// The rows whose results may have changed, for one or more keys.
#[derive(Debug, Default)]
pub(super) struct Compared {
    pub(super) before: Side,
    pub(super) after: Side,
    /// For each row, its index in `before` and in `after`, if it exists there.
    pub(super) rows: Vec<(Option<usize>, Option<usize>)>,
    /// The first of `rows` whose results have not been computed.
    pub(super) next: usize,
}

/// The affected rows, either before or after the batch.
#[derive(Debug, Default)]
pub(super) struct Side {
    /// The affected rows and all rows in their frames.
    pub(super) members: Vec<Entry>,
    /// The index in `members` of each affected row.
    pub(super) own: Vec<usize>,
    /// The frame of each affected row, as a range of `members`.
    pub(super) frames: Vec<Range<usize>>,
    /// The keys whose frames continue a [prefix](super::prefixes), by the index of their first member.
    pub(super) prefixed_keys: HashMap<usize, u32>,
}

impl Side {
    /// Returns the slot of the affected row at index `place`.
    pub(super) fn row(&self, place: usize) -> u32 {
        self.members[self.own[place]].row
    }

    /// Computes the frames of the members from `base` on, skipping `margins` members at the start and at the end.
    fn add_frames(&mut self, sorted: &Sorted, reach: FrameBounds, base: usize, margins: (usize, usize)) {
        let wanted = margins.0..self.members.len() - base - margins.1;
        self.own.extend(base + wanted.start..base + wanted.end);
        let frames = reach.each(sorted, &self.members[base..], wanted);
        self.frames.extend(frames.map(|frame| base + frame.start..base + frame.end));
    }
}

/// Neighbouring changes whose surrounding rows are read together. Ranks refer to the order after the batch.
struct Cluster {
    read: Range<usize>,
    affected: Range<usize>,
    /// Each change with the rank of its row. For a removed row, this is the rank that it would have.
    changes: Vec<(usize, Change)>,
}

impl Compared {
    /// Adds the rows that the changes of one key affect, except its first `skipped` rows.
    pub(super) fn add(&mut self, sorted: &Sorted, reach: FrameBounds, changes: &[Change], skipped: usize) {
        let Some(first) = changes.first() else { return };
        let list = &sorted.lists[first.key as usize];
        let nothing = Input::default();
        let len = list.len();
        let list = list.ranked();
        let mut clusters: Vec<Cluster> = Vec::new();
        for &change in changes {
            let rank = list.find(|other| sorted.compare_with_age(&nothing, other, change.entry).is_lt());
            let around = |reach: FrameBounds| {
                let ranks = reach.around((sorted, &nothing), (change.entry, rank), len, |_, before| list.find(before));
                ranks.start.max(skipped)..ranks.end
            };
            let read = around(reach.read());
            let affected = around(reach.affected());
            match clusters.last_mut().filter(|last| read.start <= last.read.end) {
                Some(last) => {
                    (last.read.end, last.affected.end) = (read.end, affected.end);
                    last.changes.push((rank, change));
                }
                None => clusters.push(Cluster { read, affected, changes: vec![(rank, change)] }),
            }
        }
        let Self { before, after, .. } = self;
        for Cluster { read, affected, changes } in clusters {
            let bases = (before.members.len(), after.members.len());
            after.members.extend(list.range(read.clone()));
            let now = &after.members[bases.1..];
            let mut next = 0;
            for (rank, Change { entry, came, .. }) in changes {
                before.members.extend_from_slice(&now[next..rank - read.start]);
                before.members.extend((!came).then_some(entry));
                next = rank - read.start + usize::from(came);
            }
            before.members.extend_from_slice(&now[next..]);
            let margins = (affected.start - read.start, read.end - affected.end);
            before.add_frames(sorted, reach, bases.0, margins);
            after.add_frames(sorted, reach, bases.1, margins);
        }
    }

    /// Matches the rows of `before` with those of `after`, listing removed rows first. Call this after adding all keys.
    pub(super) fn pair_off(&mut self, sorted: &Sorted) {
        let Self { before, after, rows, .. } = self;
        let mut places: HashMap<_, _> =
            (0..before.own.len()).map(|place| (identity_of(sorted, before.row(place)), place)).collect();
        let there: Vec<_> = (0..after.own.len())
            .map(|place| (places.remove(&identity_of(sorted, after.row(place))), Some(place)))
            .collect();
        rows.extend(places.into_values().map(|place| (Some(place), None)));
        rows.sort_unstable();
        rows.extend(there);
    }
}
