//! Lets the upserts of `FROM_CHANGELOG` delete the rows that a table had before the job began.
//!
//! A query ignores the delete of a key that it has not seen, because an aggregate or a join would retract a row that it never
//! received. A table with the same key may have that row, so it receives such deletes if only projections and filters intervene.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_types::changelog::Changelog;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::ChangeConversion;

use super::changelogs::{DELETE, KIND_COLUMN, case};
use crate::relations::simplify::conjuncts;
use crate::relations::{Column, Kind, Ranking, Rel, Sort, Table, column, column_index, columns_of};

/// Returns the rows that an INSERT writes to `sink`, including the deletes of unseen keys where that is possible.
pub(crate) fn forward(rel: &Arc<Rel>, sink: &Table) -> Arc<Rel> {
    let writable = sink.writable();
    let key = sink.primary_key.iter().filter_map(|key| writable.iter().position(|written| written == key));
    let marked = sink.kind().writes_upserts(&sink.connector).then(|| with_mark(rel, &key.collect()));
    marked.flatten().map_or_else(|| Arc::clone(rel), |marked| marked.pick(0..rel.columns.len()))
}

/// Returns `rel` with a further column that is not NULL in the deletes of unseen keys. Returns `None` unless the sink's key,
/// which depends on the columns `key`, is that of the upserts.
fn with_mark(rel: &Arc<Rel>, key: &BTreeSet<usize>) -> Option<Arc<Rel>> {
    match &rel.kind {
        Kind::Calc { input, predicate, exprs } => {
            let input_key = key.iter().flat_map(|index| columns_read(&exprs[*index])).collect();
            let marked = with_mark(input, &input_key)?;
            let mark = input.columns.len();
            // Such a delete may have only its key, so a filter or a NOT NULL check of other columns would drop it.
            let unless_marked = |expr: &Expr, substitute: ScalarValue| match columns_read(expr).is_subset(&input_key) {
                true => expr.clone(),
                false => case([(is_set(mark), lit(substitute))].into_iter(), expr.clone()),
            };
            let conditions = predicate.iter().flat_map(conjuncts).map(|it| unless_marked(&it, true.into()));
            let mut values = Vec::new();
            for (expr, output) in exprs.iter().zip(&rel.columns) {
                let value = match column_index(expr) {
                    Some(_) => expr.clone(),
                    None => unless_marked(expr, placeholder(output)?),
                };
                values.push((value, output.clone()));
            }
            values.push((column(mark), marked.columns[mark].clone()));
            Some(marked.filter(conditions).project(values))
        }
        // The input of an upsert table's rank is a scan. Its plan must stay that of earlier releases.
        Kind::Rank { input, ranking } if matches!(input.kind, Kind::Calc { .. }) => {
            let has_same_key = ranking.keys.iter().map(column_index).eq(key.iter().copied().map(Some));
            if !has_same_key || input.columns.last()?.name != DELETED_COLUMN {
                return None;
            }
            // Each key of upserts has one row, which is also its first. This rank only stores it, and forwards other deletes.
            let order = ranking.order.iter().map(|sort| Sort { descending: false, ..sort.clone() }).collect();
            let kind = Kind::Rank { input: as_upserts(input, key), ranking: Ranking { order, ..ranking.clone() } };
            let stored = Arc::new(Rel { kind, columns: rel.columns.clone() });
            Some(stored.pick((0..rel.columns.len()).chain([input.columns.len() - 1])))
        }
        _ => None,
    }
}

/// Turns the records whose last column marks them as deleted into deletes.
fn as_upserts(records: &Arc<Rel>, key: &BTreeSet<usize>) -> Arc<Rel> {
    let width = records.columns.len();
    let kind = case([(is_set(width - 1), lit(DELETE))].into_iter(), lit(0_i8));
    let values = (0..width).map(column).chain([kind]);
    let columns = records.columns.iter().cloned().chain([Column::plain(KIND_COLUMN, DataType::Int8, false)]);
    let changes = Changelog { delete: true, ..Changelog::INSERTS };
    let conversion = ChangeConversion::FromRows { changes, key: key.iter().copied().collect() };
    let kind = Kind::Conversion { input: Arc::clone(records).project(values.zip(columns)), conversion };
    Arc::new(Rel { kind, columns: records.columns.clone() })
}

/// Returns any value that a column permits. A sink reads only the key of a delete.
fn placeholder(column: &Column) -> Option<ScalarValue> {
    let data_type = &column.data_type;
    if column.nullable { ScalarValue::try_from(data_type) } else { ScalarValue::new_default(data_type) }.ok()
}

fn is_set(mark: usize) -> Expr {
    Expr::IsNotNull(Box::new(column(mark)))
}

fn columns_read(expr: &Expr) -> BTreeSet<usize> {
    let mut read = BTreeSet::new();
    columns_of(expr, &mut |column| _ = read.insert(column));
    read
}
