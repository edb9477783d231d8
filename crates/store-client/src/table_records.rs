//! The records of a [`TableChangelog`], which `docs/internals/stream-store-format.md` specifies.
//!
//! A row is a record whose key has the row's key and whose value has its other columns. The encoding is lossless for all
//! types, unlike JSON. Each version of the table ends with a status record.

pub mod large_rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayData, ArrayRef, BinaryArray, BooleanArray, BooleanBufferBuilder, RecordBatch, make_array};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, SchemaRef};
use serde::{Deserialize, Serialize};
use weir_types::materialized::{RowLayout, TableChangelog};
use weir_types::{Code, Error, Result};

use crate::block::Record;
use large_rows::{HASHED, PendingParts};

/// The first byte of the key and of the value of a row.
const ROW: u8 = 1;
/// The key of status records.
pub const STATUS_KEY: &[u8] = &[0];

/// The value of a status record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangelogStatus {
    /// The position of the table's version that the earlier records amount to, if any has been written.
    pub position: Option<String>,
    /// The offset of the last version that has all rows.
    pub copy_offset: u64,
    /// The reason why no newer version follows.
    pub problem: Option<String>,
    /// The number of parts of each [large row](large_rows), by the hash of its key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<u128, u32>,
    /// In a write log, the hashes of the request ids of the last writes, each with its number of rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_writes: Vec<(u64, u64)>,
}

impl ChangelogStatus {
    /// Returns the status that a record has, if it is a status record.
    pub fn of(record: &Record<'_>) -> Option<Self> {
        (record.key == Some(STATUS_KEY)).then(|| serde_json::from_slice(record.value).unwrap_or_default())
    }
}

/// Returns the columns of a record's key and of its value.
fn key_and_value_columns(changelog: &TableChangelog) -> [Vec<usize>; 2] {
    let all = 0..changelog.schema.fields().len();
    match &changelog.layout {
        RowLayout::Keyed(key) => [key.clone(), all.filter(|column| !key.contains(column)).collect()],
        RowLayout::Counted => [all.collect(), Vec::new()],
    }
}

/// Encodes the rows of one batch.
pub struct RowEncoder {
    key: Vec<ArrayData>,
    value: Vec<ArrayData>,
    is_counted: bool,
}

impl RowEncoder {
    /// Creates an encoder for `rows`, which have the changelog's columns.
    pub fn new(changelog: &TableChangelog, rows: &RecordBatch) -> Self {
        let data = |columns: Vec<usize>| columns.into_iter().map(|column| rows.column(column).to_data()).collect();
        let [key, value] = key_and_value_columns(changelog).map(data);
        Self { key, value, is_counted: changelog.layout == RowLayout::Counted }
    }

    /// Returns the key of a row. In a table without a key, `copy` distinguishes equal rows.
    ///
    /// # Errors
    /// `UNSUPPORTED` for a type that tables do not have.
    pub fn key(&self, row: usize, copy: u64) -> Result<Vec<u8>> {
        let mut key = encode_row(&self.key, row)?;
        key.extend(self.is_counted.then(|| copy.to_le_bytes()).into_iter().flatten());
        Ok(key)
    }

    /// Returns the value of a row, which is never empty.
    ///
    /// # Errors
    /// As [`RowEncoder::key`].
    pub fn value(&self, row: usize) -> Result<Vec<u8>> {
        encode_row(&self.value, row)
    }
}

/// Returns the record keys of the rows that have these primary key columns.
///
/// # Errors
/// As [`RowEncoder::key`].
pub fn encode_keys(columns: &[ArrayRef]) -> Result<Vec<Vec<u8>>> {
    let data: Vec<ArrayData> = columns.iter().map(|column| column.to_data()).collect();
    (0..data.first().map_or(0, ArrayData::len)).map(|row| encode_row(&data, row)).collect()
}

fn encode_row(columns: &[ArrayData], row: usize) -> Result<Vec<u8>> {
    let mut out = vec![ROW];
    columns.iter().try_for_each(|column| encode(column, row, &mut out)).map(|()| out)
}

fn encode(data: &ArrayData, index: usize, out: &mut Vec<u8>) -> Result<()> {
    let is_valid = data.is_valid(index) && *data.data_type() != DataType::Null;
    out.push(u8::from(is_valid));
    if !is_valid {
        return Ok(());
    }
    let mut length = || {
        let offsets = data.buffer::<i32>(0);
        out.extend((offsets[index + 1] - offsets[index]).to_le_bytes());
        offsets[index] as usize..offsets[index + 1] as usize
    };
    let place = data.offset() + index;
    match data.data_type() {
        DataType::Boolean => out.push((data.buffers()[0][place / 8] >> (place % 8)) & 1),
        DataType::Utf8 | DataType::Binary => {
            let bytes = length();
            out.extend(&data.buffers()[1][bytes]);
        }
        DataType::List(_) | DataType::Map(..) => {
            length().try_for_each(|element| encode(&data.child_data()[0], element, out))?;
        }
        DataType::Struct(_) => data.child_data().iter().try_for_each(|field| encode(field, place, out))?,
        other => {
            let width = width_of(other)?;
            out.extend(&data.buffers()[0][place * width..][..width]);
        }
    }
    Ok(())
}

fn width_of(data_type: &DataType) -> Result<usize> {
    let unsupported = || Error::new(Code::Unsupported, format!("a job cannot read a column of type {data_type}"));
    data_type.primitive_width().ok_or_else(unsupported)
}

/// Decodes the rows among `records`, with the columns of a [scan](TableChangelog::of). Other records are skipped.
///
/// # Errors
/// `MALFORMED_RECORD` if a record does not have the changelog's columns.
pub fn decode(
    changelog: &TableChangelog,
    scan_schema: &SchemaRef,
    records: &[Record<'_>],
    parts: &mut PendingParts,
) -> Result<RecordBatch> {
    let fields = changelog.schema.fields().iter();
    let mut columns: Vec<_> = fields.map(|field| ColumnDecoder::new(field.data_type())).collect();
    let [key_columns, value_columns] = key_and_value_columns(changelog);
    let mut keys = Vec::new();
    let mut deletes = Vec::new();
    for record in records {
        let Some([key, value]) = parts.push(record)? else { continue };
        match key.split_first() {
            // Compaction has removed the key of this delete, together with its row.
            Some((&HASHED, _)) if changelog.layout != RowLayout::Counted => continue,
            Some((&HASHED, _)) | None => key_columns.iter().try_for_each(|column| columns[*column].push_null())?,
            Some((_, mut input)) => key_columns.iter().try_for_each(|column| columns[*column].read(&mut input))?,
        }
        match value.split_first() {
            Some((_, mut input)) => value_columns.iter().try_for_each(|column| columns[*column].read(&mut input))?,
            None => value_columns.iter().try_for_each(|column| columns[*column].push_null())?,
        }
        keys.push(record.key.unwrap_or_default());
        deletes.push(record.value.is_empty().then_some(true));
    }
    let hidden: [ArrayRef; 2] = [Arc::new(BinaryArray::from(keys)), Arc::new(BooleanArray::from(deletes))];
    let arrays = columns.into_iter().map(|column| column.finish().map(make_array)).chain(hidden.map(Ok));
    RecordBatch::try_new(Arc::clone(scan_schema), arrays.collect::<Result<_>>()?).map_err(malformed)
}

/// The values of one column or nested field.
struct ColumnDecoder {
    data_type: DataType,
    validity: BooleanBufferBuilder,
    offsets: Vec<i32>,
    values: Vec<u8>,
    children: Vec<ColumnDecoder>,
}

impl ColumnDecoder {
    fn new(data_type: &DataType) -> Self {
        let children = match data_type {
            DataType::List(element) | DataType::Map(element, _) => vec![Self::new(element.data_type())],
            DataType::Struct(fields) => fields.iter().map(|field| Self::new(field.data_type())).collect(),
            _ => Vec::new(),
        };
        let validity = BooleanBufferBuilder::new(0);
        Self { data_type: data_type.clone(), validity, offsets: vec![0], values: Vec::new(), children }
    }

    fn read(&mut self, input: &mut &[u8]) -> Result<()> {
        if take(input, 1)? == [0] || self.data_type == DataType::Null {
            return self.push_null();
        }
        self.validity.append(true);
        let length = |input: &mut &[u8]| {
            Ok::<_, Error>(u32::from_le_bytes(take(input, 4)?.try_into().map_err(malformed)?) as usize)
        };
        match &self.data_type {
            DataType::Boolean => self.values.extend(take(input, 1)?),
            DataType::Utf8 | DataType::Binary => {
                let length = length(input)?;
                self.values.extend(take(input, length)?);
            }
            DataType::List(_) | DataType::Map(..) => {
                (0..length(input)?).try_for_each(|_| self.children[0].read(input))?
            }
            DataType::Struct(_) => self.children.iter_mut().try_for_each(|field| field.read(input))?,
            other => self.values.extend(take(input, width_of(other)?)?),
        }
        self.end_value()
    }

    fn push_null(&mut self) -> Result<()> {
        self.validity.append(false);
        match &self.data_type {
            DataType::Null | DataType::Utf8 | DataType::Binary | DataType::List(_) | DataType::Map(..) => {}
            DataType::Boolean => self.values.push(0),
            DataType::Struct(_) => self.children.iter_mut().try_for_each(Self::push_null)?,
            other => self.values.resize(self.values.len() + width_of(other)?, 0),
        }
        self.end_value()
    }

    fn end_value(&mut self) -> Result<()> {
        let end = match &self.data_type {
            DataType::Utf8 | DataType::Binary => self.values.len(),
            DataType::List(_) | DataType::Map(..) => self.children[0].validity.len(),
            _ => return Ok(()),
        };
        self.offsets.push(end.try_into().map_err(malformed)?);
        Ok(())
    }

    fn finish(mut self) -> Result<ArrayData> {
        let len = self.validity.len();
        let offsets = Buffer::from_vec(self.offsets);
        let values = Buffer::from_slice_ref(&self.values);
        let buffers = match &self.data_type {
            DataType::Null => return Ok(ArrayData::new_null(&DataType::Null, len)),
            DataType::Boolean => vec![self.values.iter().map(|value| *value != 0).collect()],
            DataType::Utf8 | DataType::Binary => vec![offsets, values],
            DataType::List(_) | DataType::Map(..) => vec![offsets],
            DataType::Struct(_) => Vec::new(),
            _ => vec![values],
        };
        let children = self.children.into_iter().map(Self::finish).collect::<Result<_>>()?;
        let data = ArrayData::builder(self.data_type).len(len).nulls(Some(self.validity.finish().into()));
        data.buffers(buffers).child_data(children).build().map_err(malformed)
    }
}

fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    input.split_off(..bytes).ok_or_else(|| malformed("a record is too short"))
}

fn malformed(detail: impl ToString) -> Error {
    Error::new(Code::MalformedRecord, "the changelog of a materialized table has a malformed record")
        .with_detail(detail.to_string())
}

#[cfg(test)]
mod tests {
    use arrow::array::{Array, Float64Array, Int32Array, ListArray, StringArray, StructArray};
    use arrow::datatypes::{Field, Int16Type, Schema};

    use super::*;

    fn rows() -> (TableChangelog, SchemaRef, RecordBatch) {
        let flags: ArrayRef = Arc::new(BooleanArray::from(vec![false, true, false]));
        let fields = vec![Field::new("flag", DataType::Boolean, false)].into();
        let lists = [None, Some(vec![Some(7), None]), Some(Vec::new())];
        let columns: [(&str, ArrayRef, bool); 5] = [
            ("text", Arc::new(StringArray::from(vec![Some("cut"), Some("é"), None])), true),
            ("id", Arc::new(Int32Array::from(vec![Some(0), Some(258), None])), true),
            ("list", Arc::new(ListArray::from_iter_primitive::<Int16Type, _, _>(lists)), true),
            ("row", Arc::new(StructArray::new(fields, vec![flags], Some(vec![true, true, false].into()))), true),
            ("real", Arc::new(Float64Array::from(vec![0.0, f64::NEG_INFINITY, -0.0])), true),
        ];
        let rows = RecordBatch::try_from_iter_with_nullable(columns).unwrap().slice(1, 2);
        let hidden = [Field::new("$key", DataType::Binary, false), Field::new("$deleted", DataType::Boolean, true)];
        let scan = Schema::new([rows.schema().fields().to_vec(), hidden.map(Arc::new).to_vec()].concat());
        let changelog = TableChangelog {
            stream: "a/b".parse().unwrap(),
            table: "t".to_owned(),
            schema: rows.schema(),
            layout: RowLayout::Keyed(vec![1]),
        };
        (changelog, Arc::new(scan), rows)
    }

    fn record<'a>(key: &'a [u8], value: &'a [u8]) -> Record<'a> {
        Record { key: Some(key), value, event_time_ms: None }
    }

    #[test]
    fn the_encoding_is_fixed_and_lossless() {
        let (changelog, scan, rows) = rows();
        let encoder = RowEncoder::new(&changelog, &rows);
        let encoded = [0, 1].map(|row| (encoder.key(row, 1).unwrap(), encoder.value(row).unwrap()));
        assert_eq!(encoded[0].0, [1, 1, 2, 1, 0, 0]);
        let value = [
            &[1][..],
            &[1, 2, 0, 0, 0, 195, 169],
            &[1, 2, 0, 0, 0, 1, 7, 0, 0],
            &[1, 1, 1],
            &[1, 0, 0, 0, 0, 0, 0, 240, 255],
        ];
        assert_eq!(encoded[0].1, value.concat());

        let mut records: Vec<_> = encoded.iter().map(|(key, value)| record(key, value)).collect();
        records.extend([record(STATUS_KEY, b"{}"), record(&encoded[0].0, b"")]);
        let decoded = decode(&changelog, &scan, &records, &mut PendingParts::default()).unwrap();
        assert_eq!(decoded.slice(0, 2).columns()[..5], *rows.columns());
        let is_null = decoded.columns().iter().map(|column| column.is_null(2));
        assert_eq!(Vec::from_iter(is_null), [true, false, true, true, true, false, false]);
    }

    #[test]
    fn a_damaged_record_causes_no_panic() {
        let (changelog, scan, rows) = rows();
        let value = RowEncoder::new(&changelog, &rows).value(0).unwrap();
        for place in 1..value.len() {
            assert!(
                decode(&changelog, &scan, &[record(&[1, 0], &value[..place])], &mut PendingParts::default()).is_err()
            );
            for byte in [0, 255] {
                let mut damaged = value.clone();
                damaged[place] = byte;
                let decoded = decode(&changelog, &scan, &[record(&[1, 0], &damaged)], &mut PendingParts::default());
                assert!(decoded.is_err() || decoded.is_ok_and(|rows| rows.num_rows() == 1));
            }
        }
    }
}
