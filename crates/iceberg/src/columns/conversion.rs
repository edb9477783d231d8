//! Converts columns between the forms of a row.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Decimal128Array, FixedSizeBinaryArray, Float64Array, Int64Array, ListArray,
    MapArray, RecordBatch, RecordBatchOptions, StringArray, StructArray, new_null_array,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Fields, Int64Type, SchemaRef, TimeUnit};
use arrow::error::ArrowError;
use serde_json::Value;
use uuid::Uuid;

use crate::datum::Datum;

type Converted<T = ArrayRef> = Result<T, ArrowError>;

/// The rules by which the fields of one form are found in another.
pub(crate) struct Conversion<'a> {
    /// Returns the position of a wanted field among the given ones.
    pub(crate) find: &'a dyn Fn(&Fields, &Field) -> Option<usize>,
    /// Returns a number of values for a field that is not among them.
    pub(crate) fill: &'a dyn Fn(&Field, usize) -> Converted,
}

impl Conversion<'_> {
    /// Matches names, and gives absent fields NULL.
    pub(crate) const BY_NAME: Conversion<'static> = Conversion {
        find: &|given, wanted| given.iter().position(|field| field.name() == wanted.name()),
        fill: &|wanted, count| Ok(new_null_array(wanted.data_type(), count)),
    };

    pub(crate) fn rows(&self, rows: &RecordBatch, wanted: &SchemaRef) -> Converted<RecordBatch> {
        let columns = self.columns((rows.schema_ref().fields(), rows.columns()), wanted.fields(), rows.num_rows())?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        RecordBatch::try_new_with_options(Arc::clone(wanted), columns, &options)
    }

    fn columns(
        &self,
        (given, columns): (&Fields, &[ArrayRef]),
        wanted: &Fields,
        count: usize,
    ) -> Converted<Vec<ArrayRef>> {
        let column = |field: &Arc<Field>| {
            let converted = match (self.find)(given, field) {
                Some(index) => self.column(&columns[index], field.data_type()),
                None => (self.fill)(field, count),
            };
            converted.map_err(|error| ArrowError::CastError(format!("{}: {error}", field.name())))
        };
        wanted.iter().map(column).collect()
    }

    fn column(&self, column: &ArrayRef, to: &DataType) -> Converted {
        Ok(match (column.data_type(), to) {
            (DataType::Struct(given), DataType::Struct(wanted)) => {
                let parts = self.columns((given, column.as_struct().columns()), wanted, column.len())?;
                Arc::new(StructArray::try_new_with_length(
                    wanted.clone(),
                    parts,
                    column.nulls().cloned(),
                    column.len(),
                )?)
            }
            (DataType::List(_), DataType::List(element)) => {
                let (_, offsets, values, nulls) = column.as_list::<i32>().clone().into_parts();
                Arc::new(ListArray::try_new(
                    Arc::clone(element),
                    offsets,
                    self.column(&values, element.data_type())?,
                    nulls,
                )?)
            }
            (DataType::Map(..), DataType::Map(entry, is_sorted)) => {
                let (_, offsets, entries, nulls, _) = column.as_map().clone().into_parts();
                let wanted = Fields::from(weir_formats::parquet::fields::collection_parts(to));
                let parts =
                    entries.columns().iter().zip(&wanted).map(|(part, field)| self.column(part, field.data_type()));
                let entries = StructArray::try_new(wanted.clone(), parts.collect::<Converted<_>>()?, None)?;
                Arc::new(MapArray::try_new(Arc::clone(entry), offsets, entries, nulls, *is_sorted)?)
            }
            _ => primitive(column, to)?,
        })
    }
}

fn cast(column: &dyn Array, to: &DataType) -> Converted {
    cast_with_options(column, to, &CastOptions { safe: false, ..CastOptions::default() })
}

fn primitive(column: &ArrayRef, to: &DataType) -> Converted {
    match (column.data_type(), to) {
        (from, _) if from == to => Ok(Arc::clone(column)),
        // A cast would shift values between zones, and round those before 1970 up.
        (DataType::Timestamp(from, _), DataType::Timestamp(unit, _)) => {
            let [given, wanted] = [from, unit].map(|unit| match unit {
                TimeUnit::Second => 1,
                TimeUnit::Millisecond => 1000,
                TimeUnit::Microsecond => 1_000_000,
                TimeUnit::Nanosecond => 1_000_000_000,
            });
            let rescale = |count: i64| match wanted >= given {
                true => {
                    count.checked_mul(wanted / given).ok_or(ArrowError::CastError("a time is out of range".to_owned()))
                }
                false => Ok(count.div_euclid(given / wanted)),
            };
            let counts = cast(column, &DataType::Int64)?;
            primitive(&(Arc::new(counts.as_primitive::<Int64Type>().try_unary::<_, Int64Type, _>(rescale)?) as _), to)
        }
        (DataType::Int64, DataType::Timestamp(..)) => {
            Ok(arrow::array::make_array(column.to_data().into_builder().data_type(to.clone()).build()?))
        }
        (DataType::FixedSizeBinary(16), DataType::Utf8) => {
            let text = |bytes: Option<&[u8]>| Some(Uuid::from_slice(bytes?).ok()?.to_string());
            Ok(Arc::new(StringArray::from_iter(column.as_fixed_size_binary().iter().map(text))))
        }
        (DataType::Utf8, DataType::FixedSizeBinary(16)) => {
            let parse = |text: &str| {
                Uuid::parse_str(text).map_err(|_| ArrowError::CastError(format!("{text:?} is not a UUID")))
            };
            let values = column.as_string::<i32>().iter().map(|text| text.map(parse).transpose());
            let values = values.collect::<Converted<Vec<_>>>()?;
            Ok(Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(values.into_iter(), 16)?))
        }
        _ => cast(column, to),
    }
}

/// Repeats the value of a partition.
pub(crate) fn constant(value: &Datum<'_>, of: &DataType, count: usize) -> Converted {
    let column: ArrayRef = match (value, of) {
        (Datum::Number(number), DataType::Decimal128(..)) => {
            Arc::new(Decimal128Array::from_value(*number, count).with_data_type(of.clone()))
        }
        (Datum::Number(number), _) => Arc::new(Int64Array::from_value(*number as i64, count)),
        (Datum::Float(bits), _) => Arc::new(Float64Array::from_value(f64::from_bits(*bits), count)),
        (Datum::Bytes(bytes), _) => Arc::new(BinaryArray::from_iter_values(std::iter::repeat_n(bytes, count))),
    };
    primitive(&column, of)
}

/// Repeats the default value of a field.
pub(crate) fn default_value(json: Option<&Value>, of: &DataType, count: usize) -> Converted {
    let Some(json) = json.filter(|json| !json.is_null()) else { return Ok(new_null_array(of, count)) };
    let text = json.as_str().map_or_else(|| json.to_string(), str::to_owned);
    let is_hexadecimal = matches!(of, DataType::Binary | DataType::FixedSizeBinary(_)) && !text.contains('-');
    if is_hexadecimal {
        let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        let bytes = bytes.ok_or_else(|| ArrowError::CastError("its default is not hexadecimal".to_owned()))?;
        return constant(&Datum::Bytes(bytes.into()), of, count);
    }
    let column: ArrayRef = Arc::new(StringArray::from_iter_values(std::iter::repeat_n(text, count)));
    match of {
        DataType::Timestamp(unit, _) => primitive(&cast(&column, &DataType::Timestamp(*unit, None))?, of),
        _ => primitive(&column, of),
    }
}
