//! Helpers for comparing and rebuilding list columns, shared by the array and map functions.
//!
//! Elements of any type are compared in Arrow's row encoding, in which nulls are equal to each other.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Field, FieldRef};
use arrow::row::{Row, RowConverter, Rows, SortField};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use crate::bound::{self, value_bytes};
use crate::definition::Arguments;

/// An argument: a column, or one value for all rows.
pub(super) struct Argument {
    pub(super) array: ArrayRef,
    constant: bool,
}

impl Argument {
    pub(super) fn new(arguments: &Arguments<'_>, index: usize) -> Result<Self> {
        match arguments.values.get(index) {
            Some(ColumnarValue::Array(array)) => Ok(Self { array: Arc::clone(array), constant: false }),
            Some(ColumnarValue::Scalar(value)) => Ok(Self { array: value.to_array_of_size(1)?, constant: true }),
            None => exec_err!("argument {index} is missing"),
        }
    }

    /// Returns the index of the row's value in `array`.
    #[inline]
    pub(super) fn place(&self, row: usize) -> usize {
        if self.constant { 0 } else { row }
    }

    /// Returns whether the row's value is not null.
    #[inline]
    pub(super) fn is_valid(&self, row: usize) -> bool {
        self.array.is_valid(self.place(row))
    }

    /// Row-encodes the values, which makes them comparable with any values encoded by the same converter.
    pub(super) fn rows(&self, converter: &RowConverter) -> Result<Rows> {
        Ok(converter.convert_columns(std::slice::from_ref(&self.array))?)
    }
}

/// Creates a row converter for comparing elements of this type.
pub(super) fn converter(element: &DataType) -> Result<RowConverter> {
    Ok(RowConverter::new(vec![SortField::new(element.clone())])?)
}

/// An argument that is an array.
pub(super) struct Lists {
    list: ListArray,
    argument: Argument,
}

impl Lists {
    pub(super) fn new(arguments: &Arguments<'_>, index: usize) -> Result<Self> {
        let argument = Argument::new(arguments, index)?;
        match argument.array.as_list_opt::<i32>() {
            Some(list) => Ok(Self { list: list.clone(), argument }),
            None => exec_err!("argument {index} is {}, not an array", argument.array.data_type()),
        }
    }

    /// Returns the elements of all rows.
    pub(super) fn elements(&self) -> &ArrayRef {
        self.list.values()
    }

    /// Returns the index range of a row's elements, or `None` if the row is null.
    #[inline]
    pub(super) fn get(&self, row: usize) -> Option<std::ops::Range<usize>> {
        let row = self.argument.place(row);
        let offsets = self.list.value_offsets();
        self.list.is_valid(row).then(|| offsets[row] as usize..offsets[row + 1] as usize)
    }

    /// Creates a row converter for comparing this array's elements.
    pub(super) fn converter(&self) -> Result<RowConverter> {
        converter(self.elements().data_type())
    }

    /// Row-encodes all elements for comparison.
    pub(super) fn rows(&self, converter: &RowConverter) -> Result<Rows> {
        Ok(converter.convert_columns(std::slice::from_ref(self.elements()))?)
    }
}

/// A builder for a list column whose elements are picked from several source arrays.
#[derive(Default)]
pub(super) struct ListWriter {
    picks: Vec<(usize, usize)>,
    lengths: Vec<usize>,
    valid: Vec<bool>,
    start: usize,
}

impl ListWriter {
    /// Appends element `index` of source array `source` to the current row.
    #[inline]
    pub(super) fn pick(&mut self, source: usize, index: usize) {
        self.picks.push((source, index));
    }

    /// Returns the elements picked so far for the current row.
    pub(super) fn row(&mut self) -> &mut [(usize, usize)] {
        &mut self.picks[self.start..]
    }

    /// Ends the current row. If `valid` is false, the row is null and its elements are discarded.
    #[inline]
    pub(super) fn end_row(&mut self, valid: bool) {
        if !valid {
            self.picks.truncate(self.start);
        }
        self.lengths.push(self.picks.len() - self.start);
        self.valid.push(valid);
        self.start = self.picks.len();
    }

    /// Returns the offsets, elements and null buffer of the column.
    pub(super) fn parts(self, sources: &[&dyn Array]) -> Result<(OffsetBuffer<i32>, ArrayRef, NullBuffer)> {
        if i32::try_from(self.picks.len()).is_err() {
            return exec_err!("the arrays of one batch have more than 2,147,483,647 elements");
        }
        // The elements of a constant are copied for every row.
        let mean_bytes: Vec<usize> = sources.iter().map(|&source| value_bytes(source) / source.len().max(1)).collect();
        bound::check(self.picks.iter().map(|(source, _)| mean_bytes[*source]).sum())?;
        let elements = interleave(sources, &self.picks)?;
        Ok((OffsetBuffer::from_lengths(self.lengths), elements, NullBuffer::from(self.valid)))
    }

    /// Builds the list column.
    pub(super) fn finish(self, sources: &[&dyn Array]) -> Result<ArrayRef> {
        let (offsets, elements, nulls) = self.parts(sources)?;
        let element = element_field(elements.data_type());
        Ok(Arc::new(ListArray::try_new(element, offsets, elements, Some(nulls))?))
    }
}

/// A set of the elements of one row. Most arrays are so short that a scan is faster than hashing.
#[derive(Default)]
pub(super) struct ElementSet<'a> {
    first: Vec<Row<'a>>,
    others: HashSet<Row<'a>>,
}

impl<'a> ElementSet<'a> {
    const SCANNED_MAX: usize = 12;

    pub(super) fn contains(&self, element: Row<'a>) -> bool {
        self.first.contains(&element) || self.others.contains(&element)
    }

    /// Adds an element, and returns whether it is new.
    pub(super) fn insert(&mut self, element: Row<'a>) -> bool {
        if self.first.contains(&element) {
            return false;
        }
        if self.first.len() == Self::SCANNED_MAX {
            return self.others.insert(element);
        }
        self.first.push(element);
        true
    }

    pub(super) fn clear(&mut self) {
        self.first.clear();
        self.others.clear();
    }
}

/// Returns the Arrow field for array elements of this type.
pub(super) fn element_field(data_type: &DataType) -> FieldRef {
    Arc::new(Field::new("element", data_type.clone(), true))
}

/// Returns the element type, or `None` if the type is not an array.
pub(super) fn element_of(data_type: &DataType) -> Option<&DataType> {
    match data_type {
        DataType::List(element) => Some(element.data_type()),
        _ => None,
    }
}

/// Returns the array type of argument 0, with its elements made nullable.
pub(super) fn same_array(types: &[DataType]) -> Option<DataType> {
    Some(DataType::List(element_field(element_of(types.first()?)?)))
}

/// Returns the first index in `among` whose row equals `wanted`.
pub(super) fn find(rows: &Rows, mut among: std::ops::Range<usize>, wanted: Row<'_>) -> Option<usize> {
    among.find(|index| rows.row(*index) == wanted)
}
