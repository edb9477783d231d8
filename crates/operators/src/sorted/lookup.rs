//! Determines the spilled items in which the rows that changes refer to are stored.

use weir_state::spill::{Item, ItemTable};
use weir_state::values::Values;
use weir_types::Result;

use super::{Identity, Input, RowPlan};
use crate::element::{Batch, RowOp};

/// The columns by which stored rows are found on disk.
pub(crate) struct RowLookup<'a> {
    plan: &'a RowPlan,
    /// Indexes among the value columns.
    columns: Vec<usize>,
}

impl<'a> RowLookup<'a> {
    /// Uses the columns in which a change always equals the stored row that it removes.
    pub(crate) fn new(plan: &'a RowPlan, identity: &Identity) -> Self {
        let columns = identity.stable_columns().map_or_else(|| (0..plan.values.len()).collect(), <[usize]>::to_vec);
        Self { plan, columns }
    }

    /// Describes the state table `name`, in which the keys and the sequence number precede the values.
    pub(crate) fn item_table(&self, name: &str) -> ItemTable {
        let lookup_columns = self.columns.iter().map(|column| self.plan.keys.len() + 1 + column).collect();
        ItemTable { name: name.to_owned(), lookup_columns, do_rows_expire: true, ..ItemTable::default() }
    }

    /// Returns those of `rows` that may remove or refresh a stored row, each with the item of that row. With `upserts`, an insert
    /// replaces the row with the same identity.
    pub(crate) fn removed_items(&self, batch: &Batch, rows: &[usize], upserts: bool) -> Result<Vec<(usize, Item)>> {
        let needs_row = |op| op != RowOp::Insert as u8 && op != RowOp::UpdateAfter as u8;
        let removes = |row: &usize| upserts || batch.ops.as_ref().is_some_and(|ops| needs_row(ops[*row]));
        if !rows.iter().any(removes) {
            return Ok(Vec::new());
        }
        let columns = self.columns.iter().map(|column| Values::new(batch.rows.column(self.plan.values[*column])));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let item = |row| (row, Item::of(columns.iter().map(|values| values.key_value(row))));
        Ok(rows.iter().copied().filter(removes).map(item).collect())
    }

    pub(crate) fn input_item(&self, input: &Input, row: usize) -> Item {
        Item::of(self.columns.iter().map(|column| input.values[*column].key_value(row)))
    }
}
