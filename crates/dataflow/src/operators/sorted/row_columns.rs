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
use crate::operators::aggregate::result_columns::collect;
use crate::select::interleave;

/// Rows that are kept, by slot.
pub(crate) trait Kept {
    /// One column of a row's key.
    fn key(&self, column: usize, row: u32) -> KeyValue<'_>;
    /// The columns of a row that are no keys.
    fn values(&self, row: u32) -> PackedRow<'_>;
}

/// Any number of rows to a key.
impl Kept for (&KeyTable, &RowTable) {
    fn key(&self, column: usize, row: u32) -> KeyValue<'_> {
        self.0.key(column, self.1.owner(row))
    }

    fn values(&self, row: u32) -> PackedRow<'_> {
        self.1.get(row)
    }
}

/// One row to a key, in the key's slot.
impl Kept for (&KeyTable, &PackedRows) {
    fn key(&self, column: usize, row: u32) -> KeyValue<'_> {
        self.0.key(column, row)
    }

    fn values(&self, row: u32) -> PackedRow<'_> {
        self.1.get(row)
    }
}

/// Some rows: those from [`FRESH`] on are of the batch, the others are kept.
pub(crate) struct Picked<'a, K> {
    pub(crate) plan: &'a RowPlan,
    pub(crate) input: &'a Input,
    pub(crate) kept: K,
    pub(crate) rows: &'a [u32],
}

impl<K: Kept> Picked<'_, K> {
    /// The columns of the input.
    pub(crate) fn columns(&self) -> Result<Vec<ArrayRef>> {
        self.some_columns(0..self.plan.input.fields().len())
    }

    /// Some of them.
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
        // Each row is looked up once, whatever number of columns is read of it.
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

    /// A column of the batch, unless state would give its values back otherwise: those are taken back as they were passed on.
    fn as_it_came(&self, column: usize) -> Option<&ArrayRef> {
        let data_type = self.plan.input.field(column).data_type();
        let is_key = matches!(self.plan.places[column], ColumnLocation::Key(_));
        let is_same = !(data_type.is_nested() || (is_key && data_type.is_floating()));
        self.input.columns.get(column).filter(|fresh| is_same && fresh.data_type() == data_type)
    }

    /// One column of some rows, value by value.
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
        // Without a batch, all rows are kept.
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
        // Without a batch, all rows are kept.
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

/// The values of rows, given how to find those of the batch and those that are kept.
fn pick<T>(rows: &[u32], fresh: impl Fn(usize) -> T, kept: impl Fn(u32) -> T) -> impl Iterator<Item = T> {
    rows.iter().map(move |&row| match row.checked_sub(FRESH) {
        Some(row) => fresh(row as usize),
        None => kept(row),
    })
}

/// Where the values of a row are.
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
