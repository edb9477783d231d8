//! Determines which rows of a key are in the Top-N result, and computes their ranks.

use weir_types::Result;
use weir_types::graph::{RankFunction, RankSpec};

use crate::sorted::cursor::{Cursor, Cut, Side, Ties, ValueCount};
use crate::sorted::list::Entry;

/// A row with its rank, which is zero if the output has no ranks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranked {
    pub(super) entry: Entry,
    pub(super) rank: u64,
}

impl Ranked {
    pub(super) fn without_rank(entry: Entry) -> Self {
        Self { entry, rank: 0 }
    }
}

/// The cuts between which the result of a key lies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) start: Cut,
    pub(super) end: Cut,
}

impl Bounds {
    #[inline(always)]
    pub(super) fn contains(&self, rows: &Cursor<'_>, entry: Entry) -> bool {
        rows.precedes(entry, self.end) && !rows.precedes(entry, self.start)
    }
}

/// The rank function and the range of ranks in the result, `from..=to`. Ranks start at 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranks {
    pub(super) function: RankFunction,
    pub(super) from: u64,
    pub(super) to: u64,
    /// Whether the output has the ranks.
    pub(super) are_emitted: bool,
}

impl Ranks {
    pub(super) fn new(spec: &RankSpec) -> Self {
        Self {
            function: spec.function,
            from: spec.from,
            to: spec.to.unwrap_or(u64::MAX),
            are_emitted: spec.rank_column,
        }
    }

    /// Returns whether every row has a distinct rank (`ROW_NUMBER`).
    pub(super) fn are_places(&self) -> bool {
        self.function == RankFunction::RowNumber
    }

    pub(super) fn are_dense(&self) -> bool {
        self.function == RankFunction::DenseRank
    }

    pub(super) fn ties(&self) -> Ties {
        if self.are_places() { Ties::Apart } else { Ties::Together }
    }

    /// Returns the cut on one side of the rows that have the same rank as `entry`.
    pub(super) fn cut(&self, entry: Entry, side: Side) -> Cut {
        Cut::At { entry, side, ties: self.ties() }
    }

    /// Returns the cut after the rows whose rank is at most `rank`, or the end if a further row could have such a rank.
    #[inline(always)]
    pub(super) fn end_of(&self, rows: &mut Cursor<'_>, rank: u64) -> Result<Cut> {
        let last = match rank {
            0 => return Ok(Cut::Start),
            _ if rows.len() < rank => None,
            _ if self.are_dense() => rows.count_values(&mut ValueCount::default(), Cut::End, rank)?,
            _ => rows.row_at(rank - 1)?,
        };
        Ok(last.map_or(Cut::End, |last| self.cut(last, Side::After)))
    }

    #[inline(always)]
    pub(super) fn bounds(&self, rows: &mut Cursor<'_>) -> Result<Bounds> {
        Ok(Bounds { start: self.end_of(rows, self.from.saturating_sub(1))?, end: self.end_of(rows, self.to)? })
    }

    /// Returns the result of a key.
    pub(super) fn result(&self, rows: &mut Cursor<'_>) -> Result<Vec<Ranked>> {
        let Bounds { start, end } = self.bounds(rows)?;
        let mut entries = Vec::new();
        rows.read_between(start, end, &mut entries)?;
        let mut result: Vec<Ranked> = entries.into_iter().map(Ranked::without_rank).collect();
        self.assign(rows, &mut result, Cut::Start, |_, _| 0).map(|()| result)
    }

    /// Computes the ranks of some sorted rows, if the output has them. From `complete_from` on, the list omits no row.
    /// `shift_before` returns the number by which the current rank at a cut exceeds the wanted one.
    pub(super) fn assign(
        &self,
        rows: &mut Cursor<'_>,
        list: &mut [Ranked],
        complete_from: Cut,
        shift_before: impl Fn(&Cursor<'_>, Cut) -> i64,
    ) -> Result<()> {
        if !self.are_emitted {
            return Ok(());
        }
        let mut count = ValueCount::default();
        // The first row of the previous rank, and its index.
        let mut previous: Option<(Ranked, usize)> = None;
        let mut is_complete = false;
        for (index, row) in list.iter_mut().enumerate() {
            row.rank = match previous {
                Some((first, _))
                    if !self.are_places() && rows.compare(first.entry, row.entry, Ties::Together).is_eq() =>
                {
                    row.rank = first.rank;
                    continue;
                }
                Some((first, _)) if is_complete && self.are_dense() => first.rank + 1,
                Some((first, first_index)) if is_complete => first.rank + (index - first_index) as u64,
                _ => {
                    is_complete = !rows.precedes(row.entry, complete_from);
                    let cut = self.cut(row.entry, Side::Before);
                    (self.ranks_before(rows, cut, &mut count)? + 1).saturating_add_signed(-shift_before(rows, cut))
                }
            };
            previous = Some((*row, index));
        }
        Ok(())
    }

    fn ranks_before(&self, rows: &mut Cursor<'_>, cut: Cut, count: &mut ValueCount) -> Result<u64> {
        if self.are_dense() {
            rows.count_values(count, cut, u64::MAX).map(|_| count.values)
        } else {
            rows.count_before(cut)
        }
    }
}
