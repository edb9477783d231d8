//! Decides whether an altered table can continue from its position in the log, without a copy. This file does no I/O.
//!
//! That needs two facts. `ALTER TABLE` must have changed no stored value, which PostgreSQL's catalog shows. For MySQL,
//! the source checks the statement when it reaches it in the binlog, and halts again if it differs. And the job must have
//! skipped no value of a new column, which holds because its source halts before a column that its plan does not know.
//!
//! A rename takes two plans. The first one neither reads nor omits the column, so its source emits nothing while the target's
//! column is renamed for the second one.

use weir_connector_kinds::replication::{ColumnHistory, ReplicatedColumn, ReplicatedTable, Replication, TargetKind};
use weir_database_client::{ColumnDescription, Dialect};
use weir_types::Result;

use super::evolution::follows_renames;
use super::types::can_hold;

/// Returns the table `new` as the plan after `current` continues it, or `None` if it must be copied. `found` also has the
/// columns that must wait for a second plan.
pub(super) fn without_copy(
    current: &Replication,
    old: &ReplicatedTable,
    new: &ReplicatedTable,
    found: &ReplicatedTable,
) -> Result<Option<ReplicatedTable>> {
    let is_same_table = old.has_become(new) || (old.ids.is_none() && new.ids.is_none());
    if current.discovery.target == TargetKind::Topics || !is_same_table || old.omitted.is_none() {
        return Ok(None);
    }
    let target = current.target_of(old)?;
    let mut history = ColumnHistory { unused_names: old.history.unused_names.clone(), ..ColumnHistory::default() };
    for column in &new.columns {
        let retired = current.retired.iter().filter(|retired| retired.target == target);
        let mut renames = retired.filter_map(|retired| retired.renamed.as_ref().zip(retired.column.as_deref()));
        let predecessor = match old.column(&column.name) {
            Some(_) => Some((old, column.name.as_str())),
            None if !is_unseen(old, new, column) => return Ok(None),
            None => renames.find(|(table, name)| table.successor(name, new) == Some(column)),
        };
        let Some((table, name)) = predecessor else {
            if !is_added_empty(old, new, column) || current.retired.iter().any(|it| it.is(&target, Some(&column.name)))
            {
                return Ok(None);
            }
            history.added.insert(column.name.clone());
            continue;
        };
        if !keeps_values((table, name), new, column) {
            return Ok(None);
        }
        let renamed = (name != column.name).then(|| name.to_owned());
        let former_names: Vec<_> =
            renamed.into_iter().chain(table.history.former_names.get(name).cloned().unwrap_or_default()).collect();
        history.former_names.extend((!former_names.is_empty()).then(|| (column.name.clone(), former_names)));
        history.added.extend(table.history.added.contains(name).then(|| column.name.clone()));
    }
    let lost = old.columns.iter().filter(|column| new.column(&column.name).is_none());
    history.unused_names.extend(lost.map(|column| column.name.clone()));
    let mut table = ReplicatedTable { history, ..new.clone() };
    let renames = if follows_renames(current) { old.renamed_columns(found) } else { Vec::new() };
    for (_, name) in renames.into_iter().filter(|(_, name)| old.omitted.iter().all(|names| !names.contains(*name))) {
        table.omitted.iter_mut().for_each(|omitted| omitted.retain(|other| other != name));
    }
    Ok(Some(table))
}

/// Returns whether a column of both tables has been dropped and added again.
pub(super) fn has_replaced_column(old: &ReplicatedTable, new: &ReplicatedTable) -> bool {
    let is_replaced = |column: &ReplicatedColumn| {
        id(old, &column.name).zip(id(new, &column.name)).is_some_and(|(before, after)| before != after)
    };
    old.has_become(new) && old.columns.iter().any(is_replaced)
}

fn id(table: &ReplicatedTable, column: &str) -> Option<u32> {
    table.ids.as_ref()?.columns.get(column).copied()
}

fn name_of(table: &ReplicatedTable, id: u32) -> Option<&str> {
    table.ids.as_ref()?.columns.iter().find(|(_, other)| **other == id).map(|(name, _)| name.as_str())
}

/// Returns whether the source of `old` halts before any row that has a column which it does not read, under its present and
/// its earlier name, and whether the log cannot have another column of that name.
fn is_unseen(old: &ReplicatedTable, new: &ReplicatedTable, column: &ReplicatedColumn) -> bool {
    let is_omitted = |name: &str| old.omitted.as_ref().is_none_or(|omitted| omitted.contains(name));
    let earlier_name = id(new, &column.name).and_then(|id| name_of(old, id));
    !is_omitted(&column.name)
        && !earlier_name.is_some_and(is_omitted)
        && !old.history.unused_names.contains(&column.name)
}

/// Returns whether the rows that preceded a new column have NULL in it.
fn is_added_empty(old: &ReplicatedTable, new: &ReplicatedTable, column: &ReplicatedColumn) -> bool {
    let is_new = new.ids.is_none() || id(new, &column.name).is_some_and(|id| name_of(old, id).is_none());
    let is_filled = new.storage.as_ref().is_none_or(|storage| storage.filled_columns.contains(&column.name));
    is_new && !is_filled && has_same_files(old, new)
}

/// Returns whether a column has the values that it had as the column `name` of `old`.
fn keeps_values((old, name): (&ReplicatedTable, &str), new: &ReplicatedTable, column: &ReplicatedColumn) -> bool {
    let Some(before) = old.column(name) else { return false };
    let [narrow, wide] = [before, column].map(|it| ColumnDescription::new(Dialect::Postgres, "", &it.source_type));
    // Only PostgreSQL has ids, and it rewrites a table whenever a new type changes a value.
    let is_widened = new.ids.is_some() && has_same_files(old, new) && can_hold(&wide, &narrow);
    id(old, name) == id(new, &column.name) && (before == column || is_widened)
}

fn has_same_files(old: &ReplicatedTable, new: &ReplicatedTable) -> bool {
    old.storage.as_ref().zip(new.storage.as_ref()).is_some_and(|(old, new)| old.files == new.files)
}
