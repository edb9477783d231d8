//! Computes the extent of frames in both directions: which rows a result covers, and therefore which results an
//! inserted or removed row affects.

use std::cmp::Ordering;
use std::ops::Range;

use weir_types::graph::{Frame, OverSpec};

use crate::sorted::list::{Entry, Ranked};
use crate::sorted::{Input, Sorted};

/// The start and end of a frame as offsets from the current row, as in [`Frame::Between`].
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameBounds {
    rows: bool,
    start: Option<i128>,
    end: Option<i128>,
}

/// A predicate that tests whether an entry precedes a given position in the sort order.
pub(super) type IsBefore<'a> = &'a dyn Fn(Entry) -> bool;

impl FrameBounds {
    /// The peers of a row: all rows that are equal to it in the sort order.
    pub(super) const PEERS: Self = Self { rows: false, start: Some(0), end: Some(0) };

    pub(super) fn of(spec: &OverSpec) -> Self {
        let back = |preceding: Option<u64>| preceding.map(|preceding| -i128::from(preceding));
        match spec.frame {
            // Without an order, all rows are peers.
            Frame::Range { .. } | Frame::Between { rows: false, .. } if spec.order.is_empty() => {
                Self { rows: true, start: None, end: None }
            }
            Frame::Rows { preceding } => Self { rows: true, start: back(preceding), end: Some(0) },
            Frame::Range { preceding } => Self { rows: false, start: back(preceding), end: Some(0) },
            Frame::Between { rows, start, end } => {
                Self { rows, start: start.map(i128::from), end: end.map(i128::from) }
            }
        }
    }

    /// Returns whether every frame starts at the first row of its key.
    pub(super) fn begins_with_first(self) -> bool {
        self.start.is_none()
    }

    /// Returns the bounds, relative to an inserted or removed row, of the rows whose frames may change. A change
    /// between a row and its frame counts too, because it shifts the frame.
    pub(super) fn affected(self) -> Self {
        Self { start: self.end.map(|end| -end.max(0)), end: self.start.map(|start| -start.min(0)), ..self }
    }

    /// Returns the bounds, relative to an inserted or removed row, that cover the affected rows and all of their
    /// frames.
    pub(super) fn read(self) -> Self {
        let width = self.start.zip(self.end).map(|(start, end)| end.max(0) - start.min(0));
        Self { start: width.map(|width| -width), end: width, ..self }
    }

    /// Returns whether every frame ends at the last row of its key.
    pub(super) fn ends_with_last(self) -> bool {
        self.end.is_none()
    }

    /// Like [`FrameBounds::read`] for frames that start at the first row, but omits the rows that a [prefix](super::prefixes) can
    /// stand for. These are in all affected frames. If frames also end at the last row, their results are assumed to be unchanged.
    pub(super) fn read_after_prefix(self) -> Self {
        Self { start: Some(self.end.map_or(0, |end| -end.abs())), end: None, rows: self.rows || self.end.is_none() }
    }

    /// Returns the ranks that the bounds cover around `entry`, which has or would have `rank` among `len` rows. `input` has
    /// the entry's row unless that is stored.
    ///
    /// `find` returns the rank of the first entry for which the predicate is false. Its first argument is 0 for the
    /// start of the range and 1 for the end.
    pub(super) fn around(
        self,
        (sorted, input): (&Sorted, &Input),
        (entry, rank): (Entry, usize),
        len: usize,
        mut find: impl FnMut(usize, IsBefore<'_>) -> usize,
    ) -> Range<usize> {
        let mut edge = |edge: usize, offset: i128| {
            if self.rows {
                return ((rank + edge) as i128 + offset).clamp(0, len as i128) as usize;
            }
            let limit = if edge == 0 { Ordering::Equal } else { Ordering::Greater };
            // A distance from null is undefined, so the bound of a null row is that of its peers, the other nulls.
            if offset == 0 || is_null(entry) {
                find(edge, &|other| sorted.compare(input, other, entry) < limit)
            } else {
                let position = |entry: Entry| sorted.plan.order.position(entry.lead, || sorted.view(input, entry.row));
                let bound = position(entry) + offset;
                find(edge, &|other| position(other).cmp(&bound) < limit)
            }
        };
        let start = self.start.map_or(0, |offset| edge(0, offset));
        start..self.end.map_or(len, |offset| edge(1, offset)).max(start)
    }

    /// Returns the ranks that the bounds cover in `list` around a row, which need not be among them.
    pub(super) fn around_row(
        self,
        (sorted, input): (&Sorted, &Input),
        list: &Ranked<'_>,
        entry: Entry,
    ) -> Range<usize> {
        let rank = list.find(|other| sorted.compare_with_age(input, other, entry).is_lt());
        self.around((sorted, input), (entry, rank), list.len(), |_, is_before| list.find(is_before))
    }

    /// Returns the frame of each entry in `wanted`. `entries` must be sorted and belong to one key.
    pub(super) fn each<'a>(
        self,
        sorted: &'a Sorted,
        entries: &'a [Entry],
        wanted: Range<usize>,
    ) -> impl Iterator<Item = Range<usize>> + 'a {
        // Both edges only move forward.
        let mut edges = [0; 2];
        let no_input = Input::default();
        wanted.map(move |rank| {
            self.around((sorted, &no_input), (entries[rank], rank), entries.len(), |edge, is_before| {
                edges[edge] += entries[edges[edge]..].iter().take_while(|entry| is_before(**entry)).count();
                edges[edge]
            })
        })
    }
}

fn is_null(entry: Entry) -> bool {
    entry.lead == u64::MIN || entry.lead == u64::MAX
}
