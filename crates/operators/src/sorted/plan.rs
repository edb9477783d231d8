//! Divides the input columns into keys and values, and defines the sort order of the rows.

use arrow_schema::{Schema, SchemaRef};
use weir_state::key_hash::hash_values;
use weir_state::rows::RowFields;
use weir_state::values::{Form, Values};
use weir_types::graph::SortColumn;
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use super::order::Order;
use super::{ROWS, check_range};
use crate::element::Batch;

/// The location of an input column in state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnLocation {
    /// An index among the key columns.
    Key(usize),
    /// An index among the value columns.
    Value(usize),
}

/// The storage layout and sort order of an operator's input rows.
#[derive(Debug)]
pub(crate) struct RowPlan {
    pub(crate) input: SchemaRef,
    pub(crate) keys: Vec<usize>,
    pub(crate) key_forms: Vec<Form>,
    /// The non-key columns.
    pub(crate) values: Vec<usize>,
    pub(crate) value_forms: Vec<Form>,
    /// The location of each input column.
    pub(crate) places: Vec<ColumnLocation>,
    pub(crate) order: Order,
    /// The fields of the state table.
    pub(crate) fields: RowFields,
    /// The input columns in which a refresh may differ from its row.
    pub(crate) volatile: Vec<usize>,
}

/// The columns of a batch in the form in which state compares and stores them.
pub(crate) struct SplitRows {
    pub(crate) keys: Vec<Values>,
    pub(crate) values: Vec<Values>,
    /// The hash of each row's key.
    pub(crate) hashes: Vec<u64>,
}

impl RowPlan {
    /// Plans the storage of `input` rows, grouped by `keys` and sorted by `order`. `several` specifies whether a key
    /// can have more than one row.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a column does not exist, `UNSUPPORTED` for types that state cannot hold.
    pub(crate) fn new(keys: &[usize], order: &[SortColumn], input: &SchemaRef, several: bool) -> Result<Self> {
        let width = input.fields().len();
        if let Some(column) = keys.iter().chain(order.iter().map(|sort| &sort.column)).find(|column| **column >= width)
        {
            return Err(Error::invalid(format!("the input has no column {column}")));
        }
        let values: Vec<usize> = (0..width).filter(|column| !keys.contains(column)).collect();
        let form = |column: &usize| Form::of(input.field(*column).data_type());
        let key_form = |column: &usize| Form::of_key(input.field(*column).data_type());
        let value_forms = values.iter().map(form).collect::<Result<Vec<_>>>()?;
        let place = |column| match keys.iter().position(|key| *key == column) {
            Some(key) => ColumnLocation::Key(key),
            None => ColumnLocation::Value(values.binary_search(&column).unwrap_or_default()),
        };
        let places: Vec<ColumnLocation> = (0..width).map(place).collect();
        let order = Order::new(order, |column| match places[column] {
            ColumnLocation::Key(_) => None,
            ColumnLocation::Value(value) => Some((value, value_forms[value])),
        });
        Ok(Self {
            input: SchemaRef::clone(input),
            keys: keys.to_vec(),
            key_forms: keys.iter().map(key_form).collect::<Result<_>>()?,
            value_forms,
            places,
            order,
            fields: RowFields::new(keys, input, several),
            values,
            volatile: Vec::new(),
        })
    }

    /// Divides the columns of a batch into keys and values.
    ///
    /// # Errors
    /// `INTERNAL` if a row's key is outside `range`.
    pub(crate) fn split(&self, batch: &Batch, range: KeyRange) -> Result<SplitRows> {
        let columns = batch.rows.columns();
        let keys = self.keys.iter().map(|&key| Values::for_key(&columns[key])).collect::<Result<Vec<_>>>()?;
        let values = self.values.iter().map(|&value| Values::new(&columns[value])).collect::<Result<_>>()?;
        let mut hashes = Vec::new();
        hash_values(&keys, batch.len(), &mut hashes);
        check_range(range, &hashes)?;
        Ok(SplitRows { keys, values, hashes })
    }

    /// Returns the schema of the state table that stores the rows.
    pub(crate) fn state_schema(&self) -> Schema {
        self.fields.schema()
    }

    /// Returns the state tables of an operator that stores only these rows.
    pub(crate) fn state_tables(&self) -> [(String, Schema); 1] {
        [(ROWS.to_owned(), self.state_schema())]
    }
}
