//! Writes values to Arrow's columns.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, ListArray, MapArray, NullArray, PrimitiveArray, StringArray, StructArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Fields, Float32Type, Float64Type, Int8Type, Int16Type,
    Int32Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, IntervalYearMonthType,
    TimeUnit,
};

use super::{MICROSECONDS_PER_DAY, arrow_error, is_numeric_type, nanoseconds_per};
use crate::time::{Date, Interval, Time, Timestamp};
use crate::{Context, Datum, Error, Result, SqlState, Type, io};

/// The size of the strings, or the number of the elements, that the offsets of one column can address.
const OFFSET_MAX: usize = i32::MAX as usize;

/// Returns a column of the type `target` with values of the type `data_type`. A column of strings takes values of any type,
/// in their text format.
///
/// # Errors
/// For a value that the column cannot hold, such as an infinite date, a NaN in a decimal or an array of two dimensions.
pub fn write_column<'a>(
    values: impl IntoIterator<Item = &'a Datum>,
    data_type: &Type,
    target: &DataType,
    context: &Context,
) -> Result<ArrayRef> {
    let values: Vec<&Datum> = values.into_iter().collect();
    Writer { values: &values, data_type, target, context }.column()
}

/// The arguments of [`write_column`].
#[derive(Clone, Copy)]
struct Writer<'a> {
    values: &'a [&'a Datum],
    data_type: &'a Type,
    target: &'a DataType,
    context: &'a Context,
}

impl<'a> Writer<'a> {
    fn column(self) -> Result<ArrayRef> {
        match self.target {
            DataType::Null => Ok(Arc::new(NullArray::new(self.values.len()))),
            DataType::Boolean => {
                let values =
                    self.converted(|value| if let Datum::Bool(value) = value { Some(*value) } else { None })?;
                Ok(Arc::new(BooleanArray::from(values)))
            }
            DataType::Int8 => self.primitives::<Int8Type>(&|value| value.as_int()?.try_into().ok()),
            DataType::Int16 => self.primitives::<Int16Type>(&|value| value.as_int()?.try_into().ok()),
            DataType::Int32 => self.primitives::<Int32Type>(&|value| value.as_int()?.try_into().ok()),
            DataType::Int64 => self.primitives::<Int64Type>(&Datum::as_int),
            DataType::Float32 => self.primitives::<Float32Type>(&|value| Some(float(value)? as f32)),
            DataType::Float64 => self.primitives::<Float64Type>(&float),
            DataType::Decimal128(digits, scale) => {
                let limit = 10_u128.pow((*digits).into());
                self.primitives::<Decimal128Type>(&|value| {
                    let Datum::Numeric(number) = value else { return None };
                    number.to_scaled((*scale).into()).filter(|unscaled| unscaled.unsigned_abs() < limit)
                })
            }
            DataType::Utf8 => self.strings(),
            DataType::Binary => {
                let values =
                    self.converted(|value| if let Datum::Bytes(bytes) = value { Some(&**bytes) } else { None })?;
                check_offset(values.iter().flatten().map(|bytes| bytes.len()).sum())?;
                Ok(Arc::new(BinaryArray::from(values)))
            }
            DataType::Date32 => self.primitives::<Date32Type>(&|value| match value {
                Datum::Date(Date(days)) if ![i32::MIN, i32::MAX].contains(days) => Some(*days),
                _ => None,
            }),
            DataType::Time32(unit) => self.times::<Int32Type>(&|value| count_of(*unit, value)?.try_into().ok()),
            DataType::Time64(unit) | DataType::Timestamp(unit, _) | DataType::Duration(unit) => {
                self.times::<Int64Type>(&|value| count_of(*unit, value))
            }
            DataType::Interval(IntervalUnit::YearMonth) => {
                self.primitives::<IntervalYearMonthType>(&|value| match value {
                    Datum::Interval(Interval { months, days: 0, microseconds: 0 }) => Some(*months),
                    _ => None,
                })
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => self.primitives::<IntervalMonthDayNanoType>(&|value| {
                let Datum::Interval(Interval { months, days, microseconds }) = value else { return None };
                Some(IntervalMonthDayNano::new(*months, *days, microseconds.checked_mul(1000)?))
            }),
            DataType::List(element) => {
                let (offsets, elements) = self.elements()?;
                let data_type = self.data_type.element().ok_or_else(|| self.unsupported())?;
                let elements = Writer { values: &elements, data_type, target: element.data_type(), ..self }.column()?;
                let lists = ListArray::try_new(Arc::clone(element), offsets, elements, self.nulls());
                Ok(Arc::new(lists.map_err(arrow_error)?))
            }
            DataType::Struct(fields) if is_numeric_type(self.target) => {
                let numbers = StructArray::try_new(fields.clone(), vec![self.strings()?], self.nulls());
                Ok(Arc::new(numbers.map_err(arrow_error)?))
            }
            DataType::Struct(fields) => {
                let Type::Record(parts) = self.data_type else { return Err(self.unsupported()) };
                let types: Vec<&Type> = parts.iter().map(|part| &part.data_type).collect();
                Ok(Arc::new(self.records(fields, &types)?))
            }
            DataType::Map(entry, is_sorted) => {
                let (Type::Map(key, value), DataType::Struct(fields)) = (self.data_type, entry.data_type()) else {
                    return Err(self.unsupported());
                };
                let (offsets, entries) = self.elements()?;
                let entries = Writer { values: &entries, ..self }.records(fields, &[key, value])?;
                let maps = MapArray::try_new(Arc::clone(entry), offsets, entries, self.nulls(), *is_sorted);
                Ok(Arc::new(maps.map_err(arrow_error)?))
            }
            _ => Err(self.unsupported()),
        }
    }

    /// Applies `convert` to the values that are not NULL. It returns `None` for a value that does not fit.
    fn converted<T>(self, convert: impl Fn(&'a Datum) -> Option<T>) -> Result<Vec<Option<T>>> {
        let mut items = Vec::with_capacity(self.values.len());
        for value in self.values {
            items.push(if value.is_null() { None } else { Some(convert(value).ok_or_else(|| self.misfit(value))?) });
        }
        Ok(items)
    }

    fn primitives<T: ArrowPrimitiveType>(self, convert: &dyn Fn(&Datum) -> Option<T::Native>) -> Result<ArrayRef> {
        let column: PrimitiveArray<T> = self.converted(convert)?.into_iter().collect();
        Ok(Arc::new(column.with_data_type(self.target.clone())))
    }

    /// Writes integers of the type `T`, and gives them the temporal type of the same width.
    fn times<T: ArrowPrimitiveType>(self, convert: &dyn Fn(&Datum) -> Option<T::Native>) -> Result<ArrayRef> {
        let counts: PrimitiveArray<T> = self.converted(convert)?.into_iter().collect();
        arrow::compute::cast(&counts, self.target).map_err(arrow_error)
    }

    fn strings(self) -> Result<ArrayRef> {
        let texts = self.converted(|value| {
            Some(value.as_text().map_or_else(|| io::to_text(value, self.data_type, self.context).into(), Cow::from))
        })?;
        check_offset(texts.iter().flatten().map(|text| text.len()).sum())?;
        Ok(Arc::new(texts.into_iter().collect::<StringArray>()))
    }

    /// Returns the elements of all arrays, and the positions at which the arrays start.
    fn elements(self) -> Result<(OffsetBuffer<i32>, Vec<&'a Datum>)> {
        let arrays = self.converted(|value| match value {
            Datum::Array(array) if array.dimensions.len() <= 1 => Some(array.elements.as_slice()),
            _ => None,
        })?;
        let elements: Vec<&Datum> = arrays.iter().flatten().copied().flatten().collect();
        check_offset(elements.len())?;
        Ok((OffsetBuffer::from_lengths(arrays.iter().map(|array| array.map_or(0, <[Datum]>::len))), elements))
    }

    fn records(self, fields: &Fields, types: &[&Type]) -> Result<StructArray> {
        let records = self.converted(|value| if let Datum::Record(parts) = value { Some(parts) } else { None })?;
        let mut columns = Vec::with_capacity(fields.len());
        for (position, (field, data_type)) in fields.iter().zip(types).enumerate() {
            let parts = records.iter().map(|record| record.and_then(|parts| parts.get(position)));
            let parts = parts.map(|part| part.unwrap_or(const { &Datum::Null }));
            columns.push(write_column(parts, data_type, field.data_type(), self.context)?);
        }
        StructArray::try_new_with_length(fields.clone(), columns, self.nulls(), records.len()).map_err(arrow_error)
    }

    fn nulls(self) -> Option<NullBuffer> {
        let nulls: NullBuffer = self.values.iter().map(|value| !value.is_null()).collect();
        (nulls.null_count() > 0).then_some(nulls)
    }

    #[cold]
    fn misfit(self, value: &Datum) -> Error {
        let (state, column) = match self.target {
            DataType::Decimal128(digits, scale) => {
                (SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("numeric({digits},{scale})"))
            }
            DataType::List(_) => (SqlState::ARRAY_SUBSCRIPT_ERROR, "arrays of one dimension".to_owned()),
            DataType::Duration(_) => (SqlState::INTERVAL_FIELD_OVERFLOW, "intervals without months".to_owned()),
            target if target.is_temporal() => (SqlState::DATETIME_FIELD_OVERFLOW, format!("finite {}", self.data_type)),
            target => (SqlState::NUMERIC_VALUE_OUT_OF_RANGE, target.to_string()),
        };
        let text = io::to_text(value, self.data_type, self.context);
        state.error(format!("the value {text} does not fit a column of {column}")).with_hint("Cast it to text.")
    }

    fn unsupported(self) -> Error {
        Error::unsupported(format!("the conversion of {} to {}", self.data_type, self.target))
    }
}

fn check_offset(offset: usize) -> Result<()> {
    if offset > OFFSET_MAX {
        return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error("the values of one column are too large for a batch"));
    }
    Ok(())
}

fn float(value: &Datum) -> Option<f64> {
    if let Datum::Float(value) = value { Some(*value) } else { None }
}

/// Returns a time, a finite timestamp or an interval without months as a number of units, rounded down.
fn count_of(unit: TimeUnit, value: &Datum) -> Option<i64> {
    let nanoseconds = match *value {
        Datum::Time(Time(nanoseconds)) => nanoseconds.into(),
        Datum::Timestamp(Timestamp { microseconds, nanoseconds }) if ![i64::MIN, i64::MAX].contains(&microseconds) => {
            i128::from(microseconds) * 1000 + i128::from(nanoseconds)
        }
        Datum::Interval(Interval { months: 0, days, microseconds }) => {
            (i128::from(days) * i128::from(MICROSECONDS_PER_DAY) + i128::from(microseconds)) * 1000
        }
        _ => return None,
    };
    nanoseconds.div_euclid(nanoseconds_per(unit).into()).try_into().ok()
}
