//! Determines the spilled items in which the rows that changes refer to are stored.

use weir_state::keys::KeyValue;
use weir_state::rows::PackedRow;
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

    /// Uses the sort columns, so that an item has the rows that tie with each other.
    pub(crate) fn by_order(plan: &'a RowPlan) -> Self {
        Self { plan, columns: plan.order.values().collect() }
    }

    /// Describes the state table `name`, in which the keys and the sequence number precede the values.
    pub(crate) fn item_table(&self, name: &str) -> ItemTable {
        let lookup_columns = self.columns.iter().map(|column| self.plan.keys.len() + 1 + column).collect();
        ItemTable { name: name.to_owned(), lookup_columns, do_rows_expire: true }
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

    /// Returns bytes that are equal for two stored rows only if their lookup columns are.
    pub(crate) fn encoded_values(&self, row: PackedRow<'_>) -> Vec<u8> {
        encode_values(self.columns.iter().map(|column| row.key_value(*column, self.plan.value_forms[*column])))
    }

    pub(crate) fn stored_item(&self, row: PackedRow<'_>) -> Item {
        let value = |column: &usize| -> KeyValue<'_> { row.key_value(*column, self.plan.value_forms[*column]) };
        Item::of(self.columns.iter().map(value))
    }
}

/// Returns bytes that are equal for two rows of the same columns only if their values are.
pub(super) fn encode_values<'a>(values: impl Iterator<Item = KeyValue<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for value in values {
        bytes.push(matches!(value, KeyValue::Null).into());
        match value {
            KeyValue::Null => {}
            KeyValue::Word(word) => bytes.extend(word.to_ne_bytes()),
            KeyValue::Wide(wide) => bytes.extend(wide.to_ne_bytes()),
            KeyValue::Bytes(string) => bytes.extend(string.len().to_ne_bytes().iter().chain(string)),
        }
    }
    bytes
}
