//! Replaces and deletes the rows of a join input by their [key](weir_types::graph::InputRules::row_key).
//!
//! An earlier operator that has forgotten a row inserts its new version without a retraction, or retracts it with other values.
//! This module gives each batch the retractions that match the join's own state.

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow_schema::{Field, SchemaRef};
use datafusion::common::ScalarValue;
use hashbrown::HashMap;
use weir_types::graph::{ExpiryRules, JoinKind, Output};
use weir_types::{Error, Result};

use super::Join;
use super::netting::Packed;
use super::pending::adds;
use super::plan::InputColumn;
use super::side::Side;
use crate::element::{Batch, RowOp};
use crate::operator::Collector;
use crate::select::{interleave, take};
use crate::sorted::SplitRows;

/// The first part of a pick, which tells a row of the batch from a stored row.
const IN_BATCH: usize = 0;
const STORED: usize = 1;

/// The row of one key, as the changes of a batch so far have left it.
struct KeyedRow {
    current: Option<(usize, usize)>,
    /// The key's first change, if that is a retraction whose results the join may no longer be able to compute.
    unmatched_retraction: Option<u32>,
}

impl Join {
    /// Sets the planner's rules, before there are any rows.
    pub fn with_rules(mut self, rules: &ExpiryRules) -> Self {
        self.plan.rules = rules.clone();
        for (input, rules) in rules.inputs.iter().enumerate() {
            if let Some(key) = &rules.row_key {
                self.plan.volatile[input] =
                    self.plan.inputs[input].values.iter().copied().filter(|it| !key.contains(it)).collect();
            }
            self.sides[input] = Side::new(&self.plan, input);
        }
        self
    }

    /// Returns the batch with a retraction of the previous row for each change, and emits the deletes that need no state.
    pub(super) fn match_by_key(&mut self, input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Batch> {
        let rules = &self.plan.rules.inputs[input];
        let Some(row_key) = &rules.row_key else { return Ok(batch) };
        let batch = batch.normalize_nested()?;
        let SplitRows { keys, values, hashes } = self.plan.inputs[input].split(&batch, self.range)?;
        let row_keys = Packed::new(row_key.iter().map(|column| batch.rows.column(*column)), batch.len())?;
        let mut rows_by_key = HashMap::with_capacity(batch.len());
        let mut slots = Vec::new();
        let mut changes = Vec::with_capacity(batch.len());
        for (row, &hash) in hashes.iter().enumerate() {
            let is_added = adds(&batch, row);
            let keyed = rows_by_key.entry(row_keys.row(row)).or_insert_with(|| {
                let key = self.keys.find(hash, &keys, row);
                let slot = key.and_then(|key| self.sides[input].find_by_key(&values, key, row));
                slots.extend(slot);
                let has_partner =
                    self.plan.kind == JoinKind::Inner && key.is_some_and(|key| self.sides[1 - input].has_rows(key));
                let is_matched = is_added || (slot.is_some() && has_partner && self.plan.condition.is_none());
                KeyedRow {
                    current: slot.map(|_| (STORED, slots.len() - 1)),
                    unmatched_retraction: (!is_matched).then_some(row as u32),
                }
            });
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            if is_added {
                changes.extend(keyed.current.replace((IN_BATCH, row)).map(|old| (RowOp::Delete as u8, old)));
                changes.push((op, (IN_BATCH, row)));
            } else {
                changes.push((op, keyed.current.take().unwrap_or((IN_BATCH, row))));
            }
        }
        if rules.forwards_deletes {
            // An update whose partner has expired leaves its old result, because a delete would lose the row. That is possible
            // only while the consumers can still find this result for the next change.
            let consumer_keys =
                Packed::new(rules.consumer_keys.iter().map(|column| batch.rows.column(*column)), batch.len())?;
            let deleted = rows_by_key.values().filter_map(|keyed| {
                let old = keyed.unmatched_retraction?;
                let keeps_keys = |(_, new)| consumer_keys.row(new) == consumer_keys.row(old as usize);
                (!keyed.current.is_some_and(keeps_keys)).then_some(old)
            });
            self.emit_deletes(input, &batch, deleted.collect(), out)?;
        }
        let (ops, picks): (Vec<u8>, Vec<_>) = changes.into_iter().unzip();
        if picks.iter().copied().eq((0..batch.len()).map(|row| (IN_BATCH, row))) {
            return Ok(batch);
        }
        let stored = self.stored_rows(input, &slots)?;
        let columns = batch
            .rows
            .columns()
            .iter()
            .zip(stored.columns())
            .map(|(own, stored)| interleave([own, stored], &picks).map_err(failed));
        Ok(Batch { rows: batch_of(stored.schema_ref(), columns, picks.len())?, ops: Some(ops.into()) })
    }

    /// Emits a delete with the columns of each of these input rows, and with placeholders for those of its partner.
    fn emit_deletes(&self, input: usize, batch: &Batch, mut rows: Vec<u32>, out: &mut dyn Collector) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        rows.sort_unstable();
        let rows = UInt32Array::from(rows);
        let plan = &self.plan;
        let own_column =
            |output: &InputColumn| match plan.inputs[output.input].keys.iter().position(|key| *key == output.column) {
                _ if output.input == input => Some(output.column),
                key => Some(plan.inputs[input].keys[key?]),
            };
        let columns = plan.output.iter().zip(plan.schema.fields()).map(|(output, field)| {
            let own = own_column(output)
                .map(|column| batch.rows.column(column))
                .filter(|own| own.data_type() == field.data_type());
            let Some(own) = own else { return placeholders(field, rows.len()) };
            let values = take(own, &rows).map_err(failed)?;
            let picks = Vec::from_iter((0..rows.len()).map(|row| if values.is_null(row) { (1, 0) } else { (0, row) }));
            interleave([&values, &placeholders(field, 1)?], &picks).map_err(failed)
        });
        out.emit(Output::Main, Batch::deletes(batch_of(&plan.schema, columns, rows.len())?))
    }
}

fn placeholders(field: &Field, rows: usize) -> Result<ArrayRef> {
    if field.is_nullable() {
        return Ok(new_null_array(field.data_type(), rows));
    }
    ScalarValue::new_default(field.data_type()).and_then(|value| value.to_array_of_size(rows)).map_err(failed)
}

fn batch_of(schema: &SchemaRef, columns: impl Iterator<Item = Result<ArrayRef>>, rows: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(SchemaRef::clone(schema), columns.collect::<Result<_>>()?, &options)
        .map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal("could not build the retractions of a join").with_detail(error.to_string())
}
