//! Spills the value sets of large groups by value, so that a row loads only the value that it adds or retracts.

use weir_state::spill::{Item, ItemTable};
use weir_state::values::Values;
use weir_types::Result;

use super::plan::Plan;
use crate::element::Batch;
use crate::partial_keys::Requests;

/// Returns one item table for each value set. `leading` is the number of columns that these tables have before the value,
/// in addition to the keys.
pub(crate) fn value_tables(plan: &Plan, leading: usize, name: impl Fn(usize) -> String) -> Vec<ItemTable> {
    let lookup_columns = || vec![leading + plan.keys.len()];
    let table = |set| ItemTable { name: name(set), lookup_columns: lookup_columns(), ..ItemTable::default() };
    (0..plan.sets.len()).map(table).collect()
}

/// Requests the values that a batch has for partial groups.
pub(crate) fn request_values(plan: &Plan, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
    for (set, argument) in plan.sets.iter().map(|set| plan.arguments[set.argument]).enumerate() {
        let rows = requests.partial_rows(set);
        if rows.is_empty() {
            continue;
        }
        let values = Values::for_key(batch.rows.column(argument))?;
        for &row in rows.iter().filter(|row| !values.is_null(**row)) {
            requests.item(set, row, Item::of([values.key_value(row)]));
        }
    }
    Ok(())
}

/// Returns the key columns of a batch in key form.
pub(crate) fn keys_of(plan: &Plan, batch: &Batch) -> Result<Vec<Values>> {
    plan.keys.iter().map(|&key| Values::for_key(batch.rows.column(key))).collect()
}
