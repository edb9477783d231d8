//! Checks that the state tables in a snapshot are compatible with those that an operator keeps.

use weir_types::restore::{ColumnChange, OperatorPlan, StateColumn, StateTable, TablePlan, is_added_by_default};
use weir_types::snapshot::{OperatorSnapshot, StateFile};
use weir_types::{Code, Error};

use super::SnapshotContents;

/// Compares each of an operator's state tables in the snapshot with the table that the new operator expects.
pub(super) fn compare(
    parts: &[&OperatorSnapshot],
    held: &[StateTable],
    wanted: &[StateTable],
    replaced: &[String],
) -> Vec<TablePlan> {
    let find = |tables: &[StateTable], name: &str| tables.iter().find(|table| table.table == name).cloned();
    let mut plans: Vec<TablePlan> = Vec::new();
    for file in parts.iter().flat_map(|part| &part.files) {
        match plans.iter_mut().find(|plan| plan.table == file.table) {
            Some(plan) => {
                plan.rows += rows(file);
                plan.bytes += file.bytes;
            }
            None => {
                let wanted = find(wanted, &file.table).map(|table| table.columns).unwrap_or_default();
                // A table that holds only tombstones is compatible with any schema.
                let changes = find(held, &file.table).map(|table| changes(&table.columns, &wanted, replaced));
                plans.push(TablePlan {
                    table: file.table.clone(),
                    rows: rows(file),
                    bytes: file.bytes,
                    changes: changes.unwrap_or_default(),
                });
            }
        }
    }
    plans
}

/// Returns the number of rows in a file, not counting tombstones.
pub(super) fn rows(file: &StateFile) -> u64 {
    if file.deletes { 0 } else { file.rows }
}

/// Returns the differences between the columns in a snapshot and those that an operator expects.
fn changes(held: &[StateColumn], wanted: &[StateColumn], replaced: &[String]) -> Vec<ColumnChange> {
    let mut changes = Vec::new();
    for old in held {
        match wanted.iter().find(|new| new.id == old.id) {
            None => changes.push(ColumnChange::Removed { column: old.name.clone() }),
            Some(new) if new.data_type != old.data_type => changes.push(ColumnChange::Retyped {
                column: name(new, &old.name),
                from: old.data_type.clone(),
                to: new.data_type.clone(),
            }),
            Some(new) if replaced.contains(&old.id) => {
                changes.push(ColumnChange::Replaced { from: old.name.clone(), to: name(new, &old.name) });
            }
            Some(new) if name(new, &old.name) != old.name => {
                changes.push(ColumnChange::Renamed { from: old.name.clone(), to: new.name.clone() });
            }
            Some(_) => {}
        }
    }
    let added = wanted.iter().filter(|new| !is_added_by_default(&new.id) && held.iter().all(|old| old.id != new.id));
    changes.extend(added.map(|new| ColumnChange::Added { column: name(new, &new.id) }));
    changes
}

/// Returns a column's name, or `otherwise` if the query does not name it.
fn name(column: &StateColumn, otherwise: &str) -> String {
    if column.name.is_empty() { otherwise.to_owned() } else { column.name.clone() }
}

/// Returns the reason why an operator cannot restore its state, if there is one.
pub(super) fn refusal(held: &SnapshotContents, operator: &OperatorPlan) -> Option<Error> {
    let mut all = Vec::new();
    for table in &operator.tables {
        for change in table.changes.iter().filter(|change| !change.is_compatible()) {
            let place = |column: &str| format!("column {column} of its table {}", table.table);
            all.push(match change {
                ColumnChange::Retyped { column, from, to } => format!("{} changed from {from} to {to}", place(column)),
                ColumnChange::Removed { column } => format!("{} is no longer kept", place(column)),
                ColumnChange::Added { column } => format!("{} is not in the snapshot", place(column)),
                ColumnChange::Replaced { from, to } => {
                    format!("{} was replaced by another expression, named {to}", place(from))
                }
                ColumnChange::Renamed { .. } => continue,
            });
        }
    }
    if all.is_empty() {
        return None;
    }
    Some(
        Error::new(
            Code::FailedPrecondition,
            format!("the state of {} ({}) in snapshot {} is incompatible", operator.uid, operator.name, held.snapshot),
        )
        .with_detail(all.join("; "))
        .with_hint(
            "Pass the same columns through this operator as the old script did, or run the script without a \
             snapshot. A JOIN or GROUP BY can also start empty: rename its state with \
             SELECT /*+ STATE_UID('name') */ and restore with --allow-non-restored-state. To rebuild the state \
             instead, restore the old script and run `weir update`.",
        ),
    )
}
