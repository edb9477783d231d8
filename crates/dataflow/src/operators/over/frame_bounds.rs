//! Computes the extent of frames in both directions: which rows a result covers, and therefore which results an
//! inserted or removed row affects.

use std::cmp::Ordering;
use std::ops::Range;

use weir_types::graph::Frame;

use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{Input, Sorted};

/// The rows from one offset to another, as in [`Frame::Between`].
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameBounds {
    rows: bool,
    start: Option<i128>,
    end: Option<i128>,
}

/// Whether an entry comes before some place in the order.
pub(super) type IsBefore<'a> = &'a dyn Fn(Entry) -> bool;

impl FrameBounds {
    /// The rows that the order leaves equal.
    pub(super) const PEERS: Self = Self { rows: false, start: Some(0), end: Some(0) };

    pub(super) fn of(frame: Frame) -> Self {
        let back = |preceding: Option<u64>| preceding.map(|preceding| -i128::from(preceding));
        match frame {
            Frame::Rows { preceding } => Self { rows: true, start: back(preceding), end: Some(0) },
            Frame::Range { preceding } => Self { rows: false, start: back(preceding), end: Some(0) },
            Frame::Between { rows, start, end } => {
                Self { rows, start: start.map(i128::from), end: end.map(i128::from) }
            }
        }
    }

    /// Whether all frames begin with the first row.
    pub(super) fn begins_with_first(self) -> bool {
        self.start.is_none()
    }

    /// Around a row that comes or goes: the rows whose frames may change. One between a row and its frame moves that frame.
    pub(super) fn affected(self) -> Self {
        Self { start: self.end.map(|end| -end.max(0)), end: self.start.map(|start| -start.min(0)), ..self }
    }

    /// Around a row that comes or goes: the rows whose frames may change, and all that are in those.
    pub(super) fn read(self) -> Self {
        let width = self.start.zip(self.end).map(|(start, end)| end.max(0) - start.min(0));
        Self { start: width.map(|width| -width), end: width, ..self }
    }

    /// The ranks that it reaches, among `len` rows, from an entry that has a rank or would have it. `find` answers the rank of the
    /// first entry that is not before the start (0), or before the end (1).
    pub(super) fn around(
        self,
        sorted: &Sorted,
        (entry, rank): (Entry, usize),
        len: usize,
        mut find: impl FnMut(usize, IsBefore<'_>) -> usize,
    ) -> Range<usize> {
        let mut edge = |edge: usize, offset: i128| {
            if self.rows {
                return ((rank + edge) as i128 + offset).clamp(0, len as i128) as usize;
            }
            let limit = if edge == 0 { Ordering::Equal } else { Ordering::Greater };
            // No value is at any distance from a null: other nulls stand for them.
            let nothing = Input::default();
            if offset == 0 || is_null(entry) {
                find(edge, &|other| sorted.compare(&nothing, other, entry) < limit)
            } else {
                let position =
                    |entry: Entry| sorted.plan.order.position(entry.lead, || sorted.view(&nothing, entry.row));
                let bound = position(entry) + offset;
                find(edge, &|other| position(other).cmp(&bound) < limit)
            }
        };
        let start = self.start.map_or(0, |offset| edge(0, offset));
        start..self.end.map_or(len, |offset| edge(1, offset)).max(start)
    }

    /// What it reaches from each of the entries in `wanted`, all of one key and in order.
    pub(super) fn each<'a>(
        self,
        sorted: &'a Sorted,
        entries: &'a [Entry],
        wanted: Range<usize>,
    ) -> impl Iterator<Item = Range<usize>> + 'a {
        // Both edges only move on.
        let mut edges = [0; 2];
        wanted.map(move |rank| {
            self.around(sorted, (entries[rank], rank), entries.len(), |edge, is_before| {
                edges[edge] += entries[edges[edge]..].iter().take_while(|entry| is_before(**entry)).count();
                edges[edge]
            })
        })
    }
}

fn is_null(entry: Entry) -> bool {
    entry.lead == u64::MIN || entry.lead == u64::MAX
}
