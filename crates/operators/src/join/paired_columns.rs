//! Builds columns from pairs of an input row and a stored row.

use std::cell::OnceCell;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use arrow_schema::{ArrowError, DataType};
use weir_state::keys::{KeyTable, KeyValue};
use weir_state::rows::PackedRow;
use weir_state::values::{Form, Values};
use weir_types::{Error, Result};

use super::plan::{InputColumn, JoinPlan};
use super::side::{NONE, Side};
use crate::aggregate::result_columns::collect;
use crate::repetition::Repetition;
use crate::select::take;
use crate::sorted::ColumnLocation;

/// Pairs of a row from an input batch and a stored row of the other input. [`NONE`] represents a row of nulls.
pub(super) struct Pairs<'a> {
    pub(super) plan: &'a JoinPlan,
    pub(super) keys: &'a KeyTable,
    /// The input whose rows are read from state.
    pub(super) kept: usize,
    pub(super) side: &'a Side,
    /// The rows of the other input, or `None` if that side is null in all pairs.
    pub(super) batch: Option<&'a RecordBatch>,
    pub(super) rows: &'a [u32],
    pub(super) slots: &'a [u32],
}

/// Lookups that are computed once and shared by all columns.
#[derive(Default)]
pub(super) struct GatherCache<'a> {
    /// The row indices, or `None` if the pairs select all rows of the batch in order.
    indices: OnceCell<Option<UInt32Array>>,
    /// The distinct slots and the index of each pair's slot among them, if most slots repeat.
    repeated: OnceCell<Option<(Vec<u32>, UInt32Array)>>,
    packed: OnceCell<Vec<Option<PackedRow<'a>>>>,
}

impl<'a> Pairs<'a> {
    /// Builds one column of the pairs.
    pub(super) fn column(
        &self,
        found: &GatherCache<'a>,
        InputColumn { input, column }: InputColumn,
    ) -> Result<ArrayRef> {
        let field = self.plan.inputs[input].input.field(column);
        if input != self.kept {
            return match self.batch {
                Some(batch) => self.of_batch(found, batch.column(column)),
                None => Ok(new_null_array(field.data_type(), self.rows.len())),
            };
        }
        let repeated = found.repeated.get_or_init(|| {
            let Repetition { firsts, picks } = Repetition::among(self.slots)?;
            Some((firsts.iter().map(|first| self.slots[*first as usize]).collect(), picks))
        });
        let slots = repeated.as_ref().map_or(self.slots, |(slots, _)| slots);
        let values = match self.plan.inputs[input].places[column] {
            ColumnLocation::Key(key) => self.of_keys(slots, key, field.data_type()),
            ColumnLocation::Value(value) => self.of_kept((found, slots), value, field.data_type()),
        }?;
        match repeated {
            Some((_, picks)) => take(&values, picks).map_err(|error| failed(&error)),
            None => Ok(values),
        }
    }

    fn of_batch(&self, found: &GatherCache<'_>, column: &ArrayRef) -> Result<ArrayRef> {
        let indices = found.indices.get_or_init(|| {
            let all = self.rows.len() == column.len() && self.rows.iter().zip(0..).all(|(&row, index)| row == index);
            (!all).then(|| {
                let nulls = self
                    .rows
                    .contains(&NONE)
                    .then(|| NullBuffer::new(self.rows.iter().map(|&row| row != NONE).collect::<BooleanBuffer>()));
                UInt32Array::new(ScalarBuffer::from(self.rows.to_vec()), nulls)
            })
        });
        match indices {
            None => Ok(ArrayRef::clone(column)),
            Some(indices) => take(column, indices).map_err(|error| failed(&error)),
        }
    }

    fn of_keys(&self, slots: &[u32], column: usize, data_type: &DataType) -> Result<ArrayRef> {
        let value = |slot: &u32| match *slot {
            NONE => KeyValue::Null,
            slot => self.keys.key(column, self.side.rows.owner(slot)),
        };
        let values = slots.iter().map(value);
        match self.plan.inputs[self.kept].key_forms[column] {
            Form::Word | Form::Float => {
                let word = |value: KeyValue<'a>| if let KeyValue::Word(word) = value { Some(word) } else { None };
                let (words, nulls) = collect(values.map(word));
                Values::words_to_array(data_type, words, nulls)
            }
            Form::Wide => {
                let wide = |value: KeyValue<'a>| if let KeyValue::Wide(wide) = value { Some(wide) } else { None };
                let (wides, nulls) = collect(values.map(wide));
                Values::wides_to_array(data_type, wides, nulls)
            }
            Form::Bytes => {
                let bytes = |value: KeyValue<'a>| if let KeyValue::Bytes(bytes) = value { Some(bytes) } else { None };
                Values::bytes_to_array(data_type, values.map(bytes))
            }
        }
    }

    fn of_kept(
        &self,
        (found, slots): (&GatherCache<'a>, &[u32]),
        column: usize,
        data_type: &DataType,
    ) -> Result<ArrayRef> {
        let side = self.side;
        // Each row is looked up once, however many of its columns are read.
        let rows = found.packed.get_or_init(|| {
            let rows: Vec<_> = slots.iter().map(|&slot| (slot != NONE).then(|| side.rows.get(slot))).collect();
            PackedRow::prefetch(rows.iter().flatten().copied());
            rows
        });
        let rows = rows.iter();
        match self.plan.inputs[self.kept].value_forms[column] {
            Form::Word => {
                let (words, nulls) = collect(rows.map(|row| row.and_then(|row| row.word(column))));
                Values::words_to_array(data_type, words, nulls)
            }
            Form::Float => {
                let (floats, nulls) = collect(rows.map(|row| row.and_then(|row| row.float(column))));
                Values::floats_to_array(data_type, floats, nulls)
            }
            Form::Wide => {
                let (wides, nulls) = collect(rows.map(|row| row.and_then(|row| row.wide(column))));
                Values::wides_to_array(data_type, wides, nulls)
            }
            Form::Bytes => Values::bytes_to_array(data_type, rows.map(|row| row.and_then(|row| row.bytes(column)))),
        }
    }
}

pub(super) fn failed(error: &ArrowError) -> Error {
    Error::internal("joined rows do not fit the schema").with_detail(error.to_string())
}
