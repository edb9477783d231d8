//! Lets a join store and retract the rows of a large spilled key without loading the other rows of the same input.

use weir_state::rows::RowTable;
use weir_state::spill::ItemTable;
use weir_types::Result;

use super::Join;
use super::pending::adds;
use super::snapshot::TABLES;
use crate::element::Batch;
use crate::operators::sorted::RowLookup;
use crate::partial_keys::{PartialKeys, Requests};

impl Join {
    /// Returns the inputs that have retractions or refreshes, in the order of their item tables.
    fn lookups(&self) -> impl Iterator<Item = (usize, RowLookup<'_>)> {
        (0..2)
            .filter_map(|input| Some((input, RowLookup::new(&self.plan.inputs[input], self.sides[input].identity()?))))
    }
}

impl PartialKeys for Join {
    fn item_tables(&self) -> Vec<ItemTable> {
        self.lookups().map(|(input, lookup)| lookup.item_table(TABLES[input])).collect()
    }

    fn request_rows(&mut self, input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        let hashes = requests.hashes();
        for (table, (stored_input, lookup)) in self.lookups().enumerate() {
            let rows = requests.partial_rows(table);
            if stored_input == input {
                let items = lookup.removed_items(batch, &rows, self.refreshes_duplicates[input])?;
                items.into_iter().for_each(|(row, item)| requests.item(table, row, item));
                if input == 1 && self.plan.has_witnesses() && !batch.is_refresh() {
                    // A retraction may remove a witness, which any other row can replace.
                    let searching = rows.into_iter().filter(|row| !adds(batch, *row));
                    searching.for_each(|row| requests.all_rows(table, row, hashes[row]));
                }
            } else {
                rows.into_iter().for_each(|row| requests.all_rows(table, row, hashes[row]));
            }
        }
        Ok(())
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        self.sides.iter_mut().map(|side| &mut side.rows).collect()
    }
}
