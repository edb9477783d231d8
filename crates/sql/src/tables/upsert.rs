//! Plans the reading of upsert tables: the latest record of each key is its row, and a tombstone deletes the row.
//!
//! This is a keep-last deduplication, with ROW_NUMBER() in arrival order. A tombstone stays in its state, marked by a
//! hidden column, and is filtered out afterwards. A change table whose events may be repeated is read through the same
//! deduplication.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::graph::RankFunction;

use crate::error::invalid;
use crate::relations::over::ranked;
use crate::relations::{Column, Kind, Origin, Ranking, Rel, Role, Sort, Table, column, internal};

/// Builds the relation that reads an upsert table.
pub(crate) fn rows(table: &Table) -> Result<Arc<Rel>> {
    let is_key = |index: usize| table.primary_key.contains(&index);
    let mut records = table.clone();
    // A tombstone has only the key columns.
    for (index, column) in records.columns.iter_mut().enumerate() {
        column.nullable |= !is_key(index);
    }
    let names: Vec<&str> = table.primary_key.iter().map(|index| table.columns[*index].name.as_str()).collect();
    records.connector.options.insert(KEY_FIELDS.to_owned(), names.join(";"));
    records.primary_key.clear();
    records.columns.push(Column::plain(DELETED_COLUMN, DataType::Boolean, true));
    records.origins.push(Origin::Physical);
    let columns = records.columns.clone();
    let records = Arc::new(Rel { kind: Kind::Scan(Arc::new(records)), columns });
    latest_rows(&table.primary_key, records, table.location)
}

/// Returns the last of the `records` with each `key`, without their last column, unless that marks it as deleted.
pub(crate) fn latest_rows(key: &[usize], records: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
    let width = records.columns.len() - 1;
    let newest = last_of_each_key(key, records, at)?;
    let columns = newest.columns[..width].iter().map(|column| Column { role: Role::Plain, ..column.clone() }).collect();
    let predicate = Some(Expr::IsNull(Box::new(column(width))));
    let exprs = (0..width).map(column).collect();
    Ok(Arc::new(Rel { kind: Kind::Calc { input: newest, predicate, exprs }, columns }))
}

/// Returns the scanned records if `rel` is the deduplication that [`rows`] has built.
pub(crate) fn normalised_records(rel: &Rel) -> Option<&Arc<Table>> {
    let Kind::Rank { input, .. } = &rel.kind else { return None };
    let Kind::Scan(records) = &input.kind else { return None };
    (records.stored.is_none() && records.columns.last()?.name == DELETED_COLUMN).then_some(records)
}

/// Builds the relation that treats each event of a change table as the latest version of its row. `changes` is the scan.
pub(crate) fn latest_changes(table: &Table, changes: Arc<Rel>) -> Result<Arc<Rel>> {
    if table.primary_key.is_empty() || !table.has_rows_in_order() {
        let message =
            format!("'table.exec.source.cdc-events-duplicate' requires a PRIMARY KEY for table {}", table.name);
        return Err(invalid(table.location, message)
            .with_hint("Declare a PRIMARY KEY that includes all columns by which the table is partitioned."));
    }
    Ok(last_of_each_key(&table.primary_key, changes, table.location)?
        .project((0..).map(column).zip(table.columns.iter().cloned())))
}

/// Returns the scan if `rel` was built by [`latest_changes`].
pub(crate) fn repeated_changes(rel: &Rel) -> Option<&Arc<Rel>> {
    let Kind::Calc { input, predicate: None, exprs } = &rel.kind else { return None };
    let Kind::Rank { input: changes, ranking } = &input.kind else { return None };
    let Kind::Scan(table) = &changes.kind else { return None };
    let is_same = ranking.keys.iter().cloned().eq(table.primary_key.iter().copied().map(column))
        && ranking.to == Some(1)
        && matches!(ranking.order.as_slice(), [Sort { expr: Expr::ScalarFunction(call), descending: true, .. }]
            if call.func.name() == "proctime")
        && exprs.iter().cloned().eq((0..table.columns.len()).map(column));
    is_same.then_some(changes)
}

/// Keeps the last of the `records` with the same `key`, and appends its rank.
pub(crate) fn last_of_each_key(key: &[usize], records: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
    let arrival = weir_functions::registry().function("proctime").map_err(internal)?.call(Vec::new());
    let ranking = Ranking {
        function: RankFunction::RowNumber,
        keys: key.iter().copied().map(column).collect(),
        order: vec![Sort { expr: arrival, descending: true, nulls_first: false }],
        from: 1,
        to: Some(1),
    };
    Ok(Arc::new(ranked(records, ranking, at)))
}
