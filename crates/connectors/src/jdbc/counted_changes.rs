//! Turns the changes of a table without a key into statements. See [`counted_rows`].

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use weir_connector_control::jdbc::counted_rows;
use weir_connector_control::jdbc::target::{Conflict, StatementFrame, Target};
use weir_database_client::{Dialect, Literals};
use weir_dataflow::element::Batch;
use weir_types::Result;

use super::changes::{STATEMENT_BYTES, Tuples, select_by_key};
use super::internal;
use crate::deferred_deletes::is_retraction;

/// The number of rows in one DELETE. The database plans a lookup for each.
const ROWS_PER_DELETE: usize = 100;
/// The number of equal rows that a statement lists. The database makes the others, so that they need no memory here.
const LISTED_ROWS_MAX: i64 = 8;

/// Returns the statements for the net changes of a batch, whose column `count` has the number of each row.
pub(super) fn statements(target: &Target, batch: &Batch, count: usize) -> Result<Vec<String>> {
    let counts = batch.rows.column(count).as_primitive_opt::<Int64Type>().ok_or_else(|| internal("no count"))?;
    let count_of = |row: u32| if is_retraction(batch, row as usize) { 0 } else { counts.value(row as usize) };
    let rows = select_by_key(target, batch, |changes| changes.last().copied())?;
    let all_columns = || 0..target.columns.len();
    // The conditions for PostgreSQL cast the constants themselves.
    let encode = if target.dialect == Dialect::Postgres { Literals::encode } else { Literals::encode_as_stored };
    let stored = Tuples::new(target, batch, all_columns(), rows.clone(), encode)?;
    let condition = |place: usize| {
        let columns = target.columns.iter().zip(&stored.columns);
        let parts = columns.map(|((_, column), values)| counted_rows::condition(column, values.get(place)));
        format!("({})", parts.collect::<Vec<_>>().join(" AND "))
    };

    let table = target.dialect.quote_table(&target.name);
    let mut statements = Vec::new();
    let mut conditions = (0..rows.len()).map(condition);
    while let Some(first) = conditions.next() {
        let mut delete = format!("DELETE FROM {table} WHERE {first}");
        for _ in 1..ROWS_PER_DELETE {
            let Some(next) = (delete.len() < STATEMENT_BYTES).then(|| conditions.next()).flatten() else { break };
            delete.extend([" OR ", &next]);
        }
        statements.push(delete);
    }

    let names = target.column_names();
    let StatementFrame { head, .. } = StatementFrame::insert(target.dialect, &target.name, &names, &Conflict::Fail);
    let listed = rows.iter().flat_map(|row| (0..count_of(*row).min(LISTED_ROWS_MAX)).map(|_| *row)).collect();
    let listed = Tuples::new(target, batch, all_columns(), listed, Literals::encode)?;
    statements.extend(listed.statements(&format!("{head}VALUES "), "", usize::MAX, |_| {}));
    let list = target.dialect.quote_list(&names);
    for (place, row) in rows.iter().enumerate() {
        let mut written = LISTED_ROWS_MAX;
        while written < count_of(*row) {
            let added = written.min(count_of(*row) - written);
            statements.push(format!("{head}SELECT {list} FROM {table} WHERE {} LIMIT {added}", condition(place)));
            written += added;
        }
    }
    Ok(if target.dialect == Dialect::Postgres { vec![statements.join(";")] } else { statements })
}
