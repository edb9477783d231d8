//! Builds the metadata columns of Kafka records, such as the offset, timestamp and headers.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, Int32Array, Int64Array, MapArray, StringArray, StringBuilder, StructArray,
    TimestampMillisecondArray,
};
use arrow::buffer::OffsetBuffer;
use arrow_schema::{ArrowError, DataType};
use weir_types::{Error, Result};

use super::rows::Item;

/// Builds the metadata column `key`. `from` holds the record index of each row; if it is `None`, there is one row per
/// record.
pub(super) fn column(key: &str, data_type: &DataType, items: &[Item<'_>], from: Option<&[u32]>) -> Result<ArrayRef> {
    let all: Vec<u32>;
    let from = match from {
        Some(from) => from,
        None => {
            all = (0..items.len() as u32).collect();
            &all
        }
    };
    let of = from.iter().map(|index| &items[*index as usize]);
    Ok(match key {
        "topic" => Arc::new(StringArray::from_iter_values(of.map(|item| &*item.batch.partition.topic))),
        "partition" => Arc::new(Int32Array::from_iter_values(of.map(|item| item.batch.partition.partition))),
        "offset" => Arc::new(Int64Array::from_iter_values(of.map(|item| item.record.offset))),
        "timestamp" => {
            let times = of.map(|item| item.record.timestamp);
            Arc::new(TimestampMillisecondArray::from_iter_values(times).with_timezone("+00:00"))
        }
        "timestamp-type" => {
            Arc::new(StringArray::from_iter_values(of.map(|item| item.batch.timestamp_type().as_str())))
        }
        "leader-epoch" => Arc::new(of.map(|item| item.batch.leader_epoch()).collect::<Int32Array>()),
        "headers" => headers(data_type, of).map_err(|error| {
            Error::internal("could not convert record headers to a map").with_detail(error.to_string())
        })?,
        _ => return Err(Error::invalid(format!("Kafka has no metadata column '{key}'"))),
    })
}

/// Converts record headers to maps. If a name occurs more than once, its last value wins.
fn headers<'a, 'b: 'a>(
    data_type: &DataType,
    items: impl Iterator<Item = &'a Item<'b>>,
) -> Result<ArrayRef, ArrowError> {
    let DataType::Map(entry, is_sorted) = data_type else {
        return Err(ArrowError::SchemaError(format!("headers must be a map, not {data_type}")));
    };
    let DataType::Struct(fields) = entry.data_type() else {
        return Err(ArrowError::SchemaError("map entries are not a struct".to_owned()));
    };
    let mut names = StringBuilder::new();
    let mut values = BinaryBuilder::new();
    let mut lengths = Vec::new();
    for item in items {
        let mut found: Vec<(&str, Option<&[u8]>)> = Vec::new();
        for (name, value) in item.record.headers {
            match found.iter_mut().find(|(known, _)| *known == name) {
                Some(earlier) => earlier.1 = value,
                None => found.push((name, value)),
            }
        }
        lengths.push(found.len());
        for (name, value) in found {
            names.append_value(name);
            values.append_option(value);
        }
    }
    let columns: Vec<ArrayRef> = vec![Arc::new(names.finish()), Arc::new(values.finish())];
    let columns = columns.iter().zip(fields).map(|(column, field)| arrow::compute::cast(column, field.data_type()));
    let entries = StructArray::try_new(fields.clone(), columns.collect::<Result<_, _>>()?, None)?;
    let maps = MapArray::try_new(Arc::clone(entry), OffsetBuffer::from_lengths(lengths), entries, None, *is_sorted)?;
    Ok(Arc::new(maps))
}
