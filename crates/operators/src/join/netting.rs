//! Nets the retractions and inserts within one input batch of a join.
//!
//! - A row that is retracted and inserted again unchanged, or inserted and then retracted, is skipped.
//! - Two rows are *twins* if one replaces the other under the same key and they are equal in all output columns. A row
//!   that matches both twins has an unchanged result, so nothing is emitted for it.
//! - A row is an *orphan* if it loses its last match while the batch still has inserts for its key. It is emitted as
//!   unmatched at the end of the batch, unless it has found a new match.

use arrow::array::ArrayRef;
use hashbrown::{HashMap, HashSet};
use weir_state::rows::Layout;
use weir_state::values::{Form, Values};
use weir_types::Result;

use super::Join;
use super::pending::{LEFT_OUT, adds};
use super::side::NONE;
use crate::element::Batch;

/// The result of netting a batch. Empty unless the batch has both retractions and inserts.
#[derive(Debug, Default)]
pub(super) struct Netted {
    /// One entry per row of the batch.
    rows: Vec<Row>,
    /// Whether some row has a twin.
    pub(super) has_twins: bool,
    /// The slots of the stored rows that are currently orphans, each with the input row that took its last match.
    pub(super) orphans: HashMap<u32, u32>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    twin: Option<u32>,
    /// Whether the row differs from its twin only in the range part of the condition, and its matches are not counted.
    moved: bool,
    /// Whether a later row of the batch is an insert with the same key.
    followed: bool,
    /// Whether the twin has an unpaired result, such as a null-padded row, that is not retracted yet.
    owes: bool,
}

impl Netted {
    /// Returns the row that replaces this one or is replaced by it.
    #[inline]
    pub(super) fn twin(&self, row: usize) -> Option<u32> {
        self.rows.get(row)?.twin
    }

    /// Returns the row's twin if a search can skip the stored rows that are in the ranges of both.
    pub(super) fn moved(&self, row: usize) -> Option<usize> {
        self.rows.get(row).filter(|row| row.moved)?.twin.map(|twin| twin as usize)
    }

    /// Returns whether a later row of the batch is an insert with the same key.
    pub(super) fn is_followed(&self, row: usize) -> bool {
        self.rows.get(row).is_some_and(|row| row.followed)
    }

    /// Defers the retraction of the twin's unpaired result until `row` is processed.
    pub(super) fn owe(&mut self, row: u32) {
        self.rows[row as usize].owes = true;
    }

    /// Returns the twin whose unpaired result this row must retract or keep. Later calls return `None`.
    #[inline]
    pub(super) fn take_owed(&mut self, row: usize) -> Option<u32> {
        let row = self.rows.get_mut(row)?;
        row.twin.filter(|_| std::mem::take(&mut row.owes))
    }
}

/// Selected columns of a batch, encoded by row so that equal rows have equal bytes.
pub(super) struct Packed {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

impl Packed {
    pub(super) fn new<'a>(columns: impl Iterator<Item = &'a ArrayRef> + Clone, rows: usize) -> Result<Self> {
        let forms = columns.clone().map(|column| Form::of(column.data_type())).collect::<Result<Vec<_>>>()?;
        let values = columns.map(Values::new).collect::<Result<Vec<_>>>()?;
        let layout = Layout::new(&forms);
        let mut bytes = Vec::new();
        let mut starts = vec![0];
        for row in 0..rows {
            layout.pack(&values, row, &mut bytes);
            starts.push(bytes.len());
        }
        Ok(Self { bytes, starts })
    }

    pub(super) fn row(&self, row: usize) -> &[u8] {
        &self.bytes[self.starts[row]..self.starts[row + 1]]
    }

    /// Calls `pairs` for each of `rows` with the latest earlier row that is equal and still unpaired, and with whether that is
    /// the only one. The two become a pair if it returns true.
    fn pair_off(&self, rows: impl Iterator<Item = usize>, mut pairs: impl FnMut(usize, usize, bool) -> bool) {
        let mut last = HashMap::with_capacity(self.starts.len());
        let mut before = vec![NONE; self.starts.len()];
        for row in rows {
            let last = last.entry(self.row(row)).or_insert(NONE);
            if *last != NONE && pairs(*last as usize, row, before[*last as usize] == NONE) {
                *last = before[*last as usize];
            } else {
                before[row] = std::mem::replace(last, row as u32);
            }
        }
    }
}

impl Join {
    /// Nets a batch before it is applied to state, and marks the rows that cancel out in `kept`. `keys` has the key
    /// slot of each row, and `values` has the non-key columns.
    pub(super) fn net(
        &mut self,
        (input, batch): (usize, &Batch),
        (keys, values): (&[u32], &[Values]),
        kept: &mut [u32],
    ) -> Result<Netted> {
        let rows = batch.len();
        let columns = batch.rows.columns();
        let comes = |row: usize| adds(batch, row);
        if batch.ops.is_none() || self.plan.bounds.is_some() || (0..rows).all(|row| comes(row) == comes(0)) {
            return Ok(Netted::default());
        }
        let plan = &self.plan;
        // An insert is emitted even if it equals its retraction, where a consumer may lack the row. A row with a null key is not
        // stored, so the join cannot tell whether it has ever passed.
        let outlives_consumer = self.outlives_consumer[input];
        let may_follow_expiry = plan.has_ttl || plan.rules.inputs[input].row_key.is_some();
        let is_repeated = |old: usize| outlives_consumer || (may_follow_expiry && keys[old] == NONE);
        let side = &mut self.sides[input];
        Packed::new(columns.iter(), rows)?.pair_off(0..rows, |first, second, is_only| {
            let has_ttl = side.rows.lifetime_ms().is_some();
            // If some copies have expired, an earlier retraction may take the last stored one, and the insert must outlive it.
            if comes(first) == comes(second) || (comes(second) && (is_repeated(first) || (has_ttl && !is_only))) {
                return false;
            }
            if keys[first] != NONE && (comes(second) || has_ttl) {
                match side.find(values, keys[first], first) {
                    // The retraction may mean this row, which the insert then replaces.
                    Some(slot) => side.renew(slot),
                    // If the retracted row has expired or was never stored, the insert must still take effect.
                    None if comes(second) => return false,
                    None => {}
                }
            }
            (kept[first], kept[second]) = (LEFT_OUT, LEFT_OUT);
            true
        });
        let counting = || (0..rows).filter(|&row| kept[row] != LEFT_OUT);
        let mut netted = Netted { rows: vec![Row::default(); rows], ..Netted::default() };
        if let Some(shown) = plan.shown[input].as_ref().filter(|_| input == 0 || !plan.counts_by_key()) {
            let packed = |some: &[usize]| Packed::new(some.iter().map(|&column| &columns[column]), rows);
            let ranges = match plan.ranges[1 - input].as_slice() {
                [ranges] if !plan.kind.counts(input) => Some(ranges),
                _ => None,
            };
            let rest = ranges.map(|ranges| packed(&ranges.rest_reads)).transpose()?;
            side.prefetch(values, keys, 0..rows);
            packed(shown)?.pair_off(counting(), |old, new, _| {
                let replaces = !comes(old) && comes(new) && !is_repeated(old);
                if !replaces || (keys[old] != NONE && side.find(values, keys[old], old).is_none()) {
                    return false;
                }
                let moved = rest.as_ref().is_some_and(|rest| rest.row(old) == rest.row(new));
                netted.rows[old] = Row { twin: Some(new as u32), moved, ..Row::default() };
                netted.rows[new] = Row { twin: Some(old as u32), moved, ..Row::default() };
                netted.has_twins = true;
                true
            });
        }
        if plan.kind.counts(1 - input) {
            let mut coming = HashSet::new();
            for row in counting().rev() {
                if comes(row) {
                    coming.insert(keys[row]);
                } else {
                    netted.rows[row].followed = coming.contains(&keys[row]);
                }
            }
        }
        Ok(netted)
    }
}
