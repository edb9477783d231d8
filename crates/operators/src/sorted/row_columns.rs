//! Builds columns from a mixture of input rows and stored rows.

use std::cell::OnceCell;

use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use weir_state::keys::{KeyTable, KeyValue};
use weir_state::rows::{PackedRow, PackedRows, RowTable};
use weir_state::values::{Data, Form, Values};
use weir_types::{Error, Result};

use super::plan::ColumnLocation;
use super::{FRESH, Input, RowPlan};
use crate::aggregate::result_columns::collect;
use crate::select::interleave;

/// Read access to stored rows by slot.
pub(crate) trait Kept {
    /// Returns one column of a row's key.
    fn key(&self, column: usize, row: u32) -> KeyValue<'_>;
    /// Returns the non-key columns of a row.
    fn values(&self, row: u32) -> PackedRow<'_>;
}

/// Storage with any number of rows per key.
impl Kept for (&KeyTable, &RowTable) {
    fn key(&self, column: usize, row: u32) -> KeyValue<'_> {
        self.0.key(column, self.1.owner(row))
    }

    fn values(&self, row: u32) -> PackedRow<'_> {
        self.1.get(row)
    }
}

/// Storage with one row per key, in the key's slot.
impl Kept for (&KeyTable, &PackedRows) {
    fn key(&self, column: usize, row: u32) -> KeyValue<'_> {
        self.0.key(column, row)
    }

    fn values(&self, row: u32) -> PackedRow<'_> {
        self.1.get(row)
    }
}

/// A selection of rows. Numbers from [`FRESH`] on refer to the input batch, and smaller ones to stored rows.
pub(crate) struct Picked<'a, K> {
    pub(crate) plan: &'a RowPlan,
    pub(crate) input: &'a Input,
    pub(crate) kept: K,
    pub(crate) rows: &'a [u32],
}

impl<K: Kept> Picked<'_, K> {
    /// Builds all input columns for the selected rows.
    pub(crate) fn columns(&self) -> Result<Vec<ArrayRef>> {
        self.some_columns(0..self.plan.input.fields().len())
    }

    /// Builds the given input columns for the selected rows.
    pub(crate) fn some_columns(&self, columns: impl IntoIterator<Item = usize>) -> Result<Vec<ArrayRef>> {
        let mut kept = Vec::new();
        let mut picks = Vec::with_capacity(self.rows.len());
        picks.extend(self.rows.iter().map(|&row| match row.checked_sub(FRESH) {
            Some(row) => (0, row as usize),
            None => {
                kept.push(row);
                (1, kept.len() - 1)
            }
        }));
        // Each row is looked up once, however many of its columns are read.
        let found_kept = OnceCell::new();
        let found_all = OnceCell::new();
        let column = |column: usize| match self.as_it_came(column).filter(|_| kept.len() < self.rows.len()) {
            Some(fresh) => {
                let kept = self.column((&kept, &found_kept), column)?;
                interleave([fresh, &kept], &picks)
                    .map_err(|error| Error::internal("could not gather rows").with_detail(error.to_string()))
            }
            None => self.column((self.rows, &found_all), column),
        };
        columns.into_iter().map(column).collect()
    }

    /// Returns the original column of the batch, or `None` if state would normalise its values. Such values must be
    /// emitted in normalised form, so that a later retraction equals them.
    fn as_it_came(&self, column: usize) -> Option<&ArrayRef> {
        let data_type = self.plan.input.field(column).data_type();
        let is_key = matches!(self.plan.places[column], ColumnLocation::Key(_));
        let is_same = !(data_type.is_nested() || (is_key && data_type.is_floating()));
        self.input.columns.get(column).filter(|fresh| is_same && fresh.data_type() == data_type)
    }

    /// Builds one column of `rows`, value by value.
    fn column<'s>(&'s self, (rows, found): (&[u32], &OnceCell<Vec<Row<'s>>>), column: usize) -> Result<ArrayRef> {
        let data_type = self.plan.input.field(column).data_type();
        let find = |&row: &u32| match row.checked_sub(FRESH) {
            Some(row) => Row::Fresh(row as usize),
            None => Row::Kept(self.kept.values(row)),
        };
        let find_all = || {
            let rows: Vec<Row<'_>> = rows.iter().map(find).collect();
            PackedRow::prefetch(rows.iter().filter_map(|row| if let Row::Kept(row) = row { Some(*row) } else { None }));
            rows
        };
        match self.plan.places[column] {
            ColumnLocation::Key(key) => self.key_column(rows, key, data_type),
            ColumnLocation::Value(value) => self.value_column(found.get_or_init(find_all), value, data_type),
        }
    }

    fn key_column(&self, rows: &[u32], column: usize, data_type: &DataType) -> Result<ArrayRef> {
        let values = &self.input.keys;
        let kept = |row| self.kept.key(column, row);
        // `None` if there is no input batch, in which case all rows come from state.
        let fresh = values.get(column);
        let present = |row| fresh.filter(|values| !values.is_null(row)).map(|values| &values.data);
        match self.plan.key_forms[column] {
            Form::Word | Form::Float => {
                let fresh = |row| if let Some(Data::Words(words)) = present(row) { Some(words[row]) } else { None };
                let kept = |row| if let KeyValue::Word(word) = kept(row) { Some(word) } else { None };
                let (words, nulls) = collect(pick(rows, fresh, kept));
                Values::words_to_array(data_type, words, nulls)
            }
            Form::Wide => {
                let fresh = |row| if let Some(Data::Wides(wides)) = present(row) { Some(wides[row]) } else { None };
                let kept = |row| if let KeyValue::Wide(wide) = kept(row) { Some(wide) } else { None };
                let (wides, nulls) = collect(pick(rows, fresh, kept));
                Values::wides_to_array(data_type, wides, nulls)
            }
            Form::Bytes => {
                let fresh =
                    |row| if let Some(Data::Bytes(bytes)) = present(row) { Some(bytes.value(row)) } else { None };
                let kept = |row| if let KeyValue::Bytes(bytes) = kept(row) { Some(bytes) } else { None };
                Values::bytes_to_array(data_type, pick(rows, fresh, kept))
            }
        }
    }

    fn value_column(&self, rows: &[Row<'_>], column: usize, data_type: &DataType) -> Result<ArrayRef> {
        // `None` if there is no input batch, in which case all rows come from state.
        let fresh = self.input.values.get(column);
        if fresh.is_none() && self.rows.iter().any(|&row| row >= FRESH) {
            return Err(Error::internal("a row refers to a missing input batch"));
        }
        let present = |row| fresh.filter(|values| !values.is_null(row)).map(|values| &values.data);
        match self.plan.value_forms[column] {
            Form::Word => {
                let fresh = |row| if let Some(Data::Words(words)) = present(row) { Some(words[row]) } else { None };
                let (words, nulls) = collect(values(rows, fresh, |row| row.word(column)));
                Values::words_to_array(data_type, words, nulls)
            }
            Form::Float => {
                let fresh = |row| if let Some(Data::Floats(floats)) = present(row) { Some(floats[row]) } else { None };
                let (floats, nulls) = collect(values(rows, fresh, |row| row.float(column)));
                Values::floats_to_array(data_type, floats, nulls)
            }
            Form::Wide => {
                let fresh = |row| if let Some(Data::Wides(wides)) = present(row) { Some(wides[row]) } else { None };
                let (wides, nulls) = collect(values(rows, fresh, |row| row.wide(column)));
                Values::wides_to_array(data_type, wides, nulls)
            }
            Form::Bytes => {
                let fresh =
                    |row| if let Some(Data::Bytes(bytes)) = present(row) { Some(bytes.value(row)) } else { None };
                Values::bytes_to_array(data_type, values(rows, fresh, |row| row.bytes(column)))
            }
        }
    }
}

/// Returns the values of `rows`, reading input rows with `fresh` and stored rows with `kept`.
fn pick<T>(rows: &[u32], fresh: impl Fn(usize) -> T, kept: impl Fn(u32) -> T) -> impl Iterator<Item = T> {
    rows.iter().map(move |&row| match row.checked_sub(FRESH) {
        Some(row) => fresh(row as usize),
        None => kept(row),
    })
}

/// The location of a row's values.
enum Row<'a> {
    Fresh(usize),
    Kept(PackedRow<'a>),
}

fn values<'a, T>(
    rows: &[Row<'a>],
    fresh: impl Fn(usize) -> T,
    kept: impl Fn(&PackedRow<'a>) -> T,
) -> impl Iterator<Item = T> {
    rows.iter().map(move |row| match row {
        Row::Fresh(row) => fresh(*row),
        Row::Kept(row) => kept(row),
    })
}
