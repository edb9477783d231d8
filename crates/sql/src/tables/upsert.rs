//! Plans the reading of upsert tables: the latest record of each key is its row, and a tombstone deletes the row.
//!
//! This is a keep-last deduplication, with ROW_NUMBER() in arrival order. A tombstone stays in its state, marked by a
//! hidden column, and is filtered out afterwards.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use weir_types::Result;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::graph::RankFunction;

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
    let arrival = weir_functions::registry().function("proctime").map_err(internal)?.call(Vec::new());
    let ranking = Ranking {
        function: RankFunction::RowNumber,
        keys: table.primary_key.iter().copied().map(column).collect(),
        order: vec![Sort { expr: arrival, descending: true, nulls_first: false }],
        from: 1,
        to: Some(1),
    };
    let newest = Arc::new(ranked(records, ranking, table.location));
    let width = table.columns.len();
    let columns = newest.columns[..width].iter().map(|column| Column { role: Role::Plain, ..column.clone() }).collect();
    let predicate = Some(Expr::IsNull(Box::new(column(width))));
    let exprs = (0..width).map(column).collect();
    Ok(Arc::new(Rel { kind: Kind::Calc { input: newest, predicate, exprs }, columns }))
}
