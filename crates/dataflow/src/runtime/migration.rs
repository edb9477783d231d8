//! Converts the state that another version of the job wrote and omits expired rows, one batch at a time, while an operator restores it.
//!
//! Batches are converted after the runs of a table have been merged, so tombstones need no conversion. The snapshot
//! itself is never modified: an attempt that fails before its first checkpoint converts the state again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, UInt64Array, new_null_array};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::UInt64Type;
use arrow_schema::{ArrowError, Field, Schema};
use weir_state::schema::{
    NUMBER, deleted_field, is_optional, operator_tables, partners_field, remainder_call, remainder_field,
};
use weir_state::{ExpiredRows, RestoredRows, columns};
use weir_types::graph::{JobGraph, Operator, ScalarExpr};
use weir_types::migration::{StateMigration, TableMigration};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

/// The id of the column with the mask of `FILTER` conditions that a distinct value has passed.
const SEEN: &str = "seen";

/// Converts the state tables of one operator.
#[derive(Debug)]
pub(crate) struct StateConverter {
    migrator: Option<TableMigrator>,
    expired: BTreeMap<String, ExpiredRows>,
}

impl StateConverter {
    /// Returns `None` if the rows in `parts` need no change.
    pub(crate) fn new(
        graph: &JobGraph,
        operator: &Operator,
        migration: Option<&StateMigration>,
        parts: &[OperatorSnapshot],
    ) -> Option<Self> {
        let migrator = migration.and_then(|migration| TableMigrator::new(graph, operator, migration));
        let tables: BTreeSet<&String> = parts.iter().flat_map(|part| &part.files).map(|file| &file.table).collect();
        let expired = BTreeMap::from_iter(
            tables.into_iter().filter_map(|table| Some((table.clone(), ExpiredRows::of(parts, table)?))),
        );
        (migrator.is_some() || !expired.is_empty()).then_some(Self { migrator, expired })
    }

    /// Returns whether a new snapshot may have rows that were not converted. See [`weir_operators::operator::Operator::expired_before_ms`].
    pub(crate) fn allows_copies(&self, expired_before_ms: &BTreeMap<String, i64>) -> bool {
        self.migrator.is_none()
            && self.expired.iter().all(|(table, expired)| Some(&expired.before_ms) <= expired_before_ms.get(table))
    }

    /// Returns whether later checkpoints may build on the files of `tables`. Expired rows stay in these files, so no
    /// table may have rows that only the expiry of another table's rows has removed.
    pub(crate) fn allows_reuse<'a>(
        &self,
        mut tables: impl Iterator<Item = &'a String>,
        expired_before_ms: &BTreeMap<String, i64>,
    ) -> bool {
        self.allows_copies(expired_before_ms) && tables.all(|table| self.expired.contains_key(table))
    }

    /// Removes the files of the tables that the operator no longer needs, so that they are not read.
    pub(crate) fn select_files(&self, parts: &mut [OperatorSnapshot]) {
        let Some(migrator) = &self.migrator else { return };
        for part in parts {
            part.files.retain(|file| migrator.table(&file.table).is_some());
        }
    }

    /// Converts a batch. The result can be empty.
    pub(crate) fn convert(&self, mut state: RestoredRows) -> Result<RestoredRows> {
        if let Some(expired) = self.expired.get(&state.table) {
            state.rows = expired.remove_from(&state.rows)?;
        }
        match &self.migrator {
            Some(migrator) => migrator.migrate(state),
            None => Ok(state),
        }
    }
}

/// Gives stored tables the form that a new version of their operator expects.
#[derive(Debug)]
struct TableMigrator {
    /// The migration of each table, with its new schema.
    tables: Vec<(TableMigration, Schema)>,
}

impl TableMigrator {
    /// Returns `None` if the tables keep their form.
    fn new(graph: &JobGraph, operator: &Operator, migration: &StateMigration) -> Option<Self> {
        let with_migration = |(name, schema): (String, Schema)| {
            Some((migration.tables.iter().find(|table| table.to == name)?.clone(), schema))
        };
        let tables: Vec<_> = operator_tables(graph, operator)?.into_iter().filter_map(with_migration).collect();
        (!tables.is_empty()).then_some(Self { tables })
    }

    fn table(&self, stored_name: &str) -> Option<&(TableMigration, Schema)> {
        self.tables.iter().find(|(table, _)| table.from == stored_name)
    }

    fn migrate(&self, mut state: RestoredRows) -> Result<RestoredRows> {
        let found = self.table(&state.table);
        let (table, schema) = found.ok_or_else(|| Error::internal("a state table has no migration"))?;
        let rows = table.filters.iter().try_fold(state.rows.clone(), |rows, filter| filtered(&rows, filter))?;
        state.rows = projected(&with_computed(rows, table)?, table, schema).map_err(failed)?;
        state.table.clone_from(&table.to);
        Ok(state)
    }
}

fn failed(error: impl ToString) -> Error {
    Error::new(Code::FailedPrecondition, "the snapshot's state could not be migrated").with_detail(error.to_string())
}

/// Evaluates an expression that refers to stored columns by id.
fn evaluated(rows: &RecordBatch, expr: &ScalarExpr) -> Result<ArrayRef> {
    let fields = rows.schema_ref().fields().iter();
    let by_id = fields.map(|field| Field::new(columns::id(field), field.data_type().clone(), true));
    let schema = Arc::new(Schema::new(by_id.collect::<Vec<_>>()));
    let physical = weir_functions::decode_expr(expr, &schema)?;
    let input = RecordBatch::try_new(schema, rows.columns().to_vec()).map_err(failed)?;
    let result = physical.evaluate(&input).and_then(|result| result.into_array(rows.num_rows()));
    result.map_err(|error| failed(format!("{}: {}", expr.text, weir_functions::failure::reason(&error))))
}

fn with_computed(rows: RecordBatch, table: &TableMigration) -> Result<RecordBatch> {
    if table.computed.is_empty() {
        return Ok(rows);
    }
    let mut fields = rows.schema_ref().fields().to_vec();
    let mut arrays = rows.columns().to_vec();
    for (id, expr) in &table.computed {
        let values = evaluated(&rows, expr)?;
        fields.push(Arc::new(Field::new(id.as_str(), values.data_type().clone(), true)));
        arrays.push(values);
    }
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(failed)
}

fn filtered(rows: &RecordBatch, filter: &ScalarExpr) -> Result<RecordBatch> {
    let result = evaluated(rows, filter)?;
    let mask = result.as_boolean_opt().ok_or_else(|| Error::internal("a condition is not boolean"))?;
    filter_record_batch(rows, mask).map_err(failed)
}

/// Selects, orders and widens the columns of `rows` as `target` requires.
fn projected(rows: &RecordBatch, table: &TableMigration, target: &Schema) -> Result<RecordBatch, ArrowError> {
    let stored = rows.schema_ref();
    let position = |schema: &Schema, id: &str| schema.fields().iter().position(|field| columns::id(field) == id);
    let unchanged = |index: usize| (stored.field(index).clone(), Arc::clone(rows.column(index)));
    let mut output: Vec<(Field, ArrayRef)> = Vec::new();
    let mut is_used: Option<BooleanArray> = None;
    for field in target.fields() {
        let id = columns::id(field);
        let from = table.columns.get(id).map_or(id, String::as_str);
        let (old, mut values) = match position(stored, from) {
            Some(index) => unchanged(index),
            None if from == TableMigration::NULLS => {
                (Field::clone(field), new_null_array(field.data_type(), rows.num_rows()))
            }
            // A deduplication has one row per key, and does not number it.
            None if id == NUMBER || from == TableMigration::ZEROS => {
                (Field::clone(field), Arc::new(Int64Array::from_value(0, rows.num_rows())) as ArrayRef)
            }
            None => return Err(ArrowError::SchemaError(format!("table {} has no column {from}", table.from))),
        };
        if id == SEEN
            && let Some(masks) = values.as_primitive_opt::<UInt64Type>()
        {
            let masks: UInt64Array = masks.unary(|mask| moved_bits(mask, &table.seen_bits));
            is_used = Some(BooleanArray::from_unary(&masks, |mask| mask != 0));
            values = Arc::new(masks);
        }
        let mut metadata = old.metadata().clone();
        metadata.extend(field.metadata().clone());
        output.push((Field::clone(field).with_metadata(metadata), cast(&values, field.data_type())?));
    }
    // A deduplication that replaces a Top-N needs the numbers to break ties.
    if let (Some(index), None) = (position(stored, NUMBER), position(target, NUMBER)) {
        output.push(unchanged(index));
    }
    // A join expects its match counts and deletion marks in the last column.
    let last = [partners_field(), deleted_field()].iter().find_map(|field| position(target, columns::id(field)));
    let end = last.unwrap_or(output.len());
    let is_kept = |field: &Field| is_optional(field) && remainder_call(field).is_none();
    let optional = (0..rows.num_columns()).filter(|index| is_kept(stored.field(*index)));
    output.splice(end..end, moved_remainders(rows, table, target).chain(optional.map(unchanged)));
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = output.into_iter().unzip();
    let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    match is_used {
        Some(is_used) => filter_record_batch(&rows, &is_used),
        None => Ok(rows),
    }
}

/// Returns the remainders of floating-point totals, which follow the counts of their calls.
fn moved_remainders(
    rows: &RecordBatch,
    table: &TableMigration,
    target: &Schema,
) -> impl Iterator<Item = (Field, ArrayRef)> {
    let counted_call = |id: &str| id.strip_prefix("agg")?.strip_suffix(".count")?.parse::<usize>().ok();
    target.fields().iter().filter_map(move |field| {
        let id = columns::id(field);
        let old_call = counted_call(table.columns.get(id).map_or(id, String::as_str))?;
        let index = rows.schema_ref().fields().iter().position(|old| remainder_call(old) == Some(old_call))?;
        Some((remainder_field(counted_call(id)?), Arc::clone(rows.column(index))))
    })
}

fn moved_bits(mask: u64, former_positions: &[u32]) -> u64 {
    former_positions.iter().rev().fold(0, |moved, former| (moved << 1) | (mask.wrapping_shr(*former) & 1))
}
