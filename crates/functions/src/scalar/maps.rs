//! Map functions: MAP[…], MAP_* and STR_TO_MAP. If a key repeats, its last value wins.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, MapArray, StructArray, UInt32Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Int32Type};
use arrow::row::{Row, Rows};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{Argument, ListWriter, Lists, converter, element_field, element_of};
use super::regular::Splitter;
use super::temporal::function;
use super::write::TextWriter;
use crate::bound;
use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature, Text};

const ANY: &[Param] = &[Param::Any];

const fn any_number(name: &'static str, returns: Returns, nulls: Nulls, eval: crate::definition::Eval) -> Definition {
    let signature = Signature { params: ANY, required: 1, variadic: true, returns };
    Definition { name, aliases: &[], signature, nulls, volatile: false, fails: Fails::Maybe, eval }
}

pub(super) const FUNCTIONS: &[Definition] = &[
    any_number("$map", Returns::Computed(|types| Some(map_of(types.first()?, types.get(1)?))), Nulls::Never, map),
    function("$multiset", ANY, 1, Returns::Computed(|types| multiset_type(types.first()?)), Nulls::Never, multiset)
        .never_fails(),
    function("$elements", ANY, 1, Returns::Computed(|types| list_of(types, 0)), Nulls::Propagate, elements),
    // Kept for jobs from earlier releases. `$map_union` follows Flink, which puts the entries of the last map first.
    any_number("map_union", Returns::Computed(union_type), Nulls::Propagate, |arguments| map_union(arguments, false))
        .never_fails(),
    any_number("$map_union", Returns::Computed(union_type), Nulls::Propagate, |arguments| map_union(arguments, true))
        .never_fails(),
    function("map_keys", ANY, 1, Returns::Computed(|types| list_of(types, 0)), Nulls::Propagate, |arguments| {
        columns_of(arguments, |entries| Arc::clone(entries.column(0)))
    })
    .never_fails(),
    function("map_values", ANY, 1, Returns::Computed(|types| list_of(types, 1)), Nulls::Propagate, |arguments| {
        columns_of(arguments, |entries| Arc::clone(entries.column(1)))
    })
    .never_fails(),
    function("map_entries", ANY, 1, Returns::Computed(entries_type), Nulls::Propagate, |arguments| {
        columns_of(arguments, |entries| {
            let fields = entry_fields(entries.column(0).data_type(), entries.column(1).data_type());
            Arc::new(StructArray::new(fields, entries.columns().to_vec(), None))
        })
    })
    .never_fails(),
    function(
        "map_from_arrays",
        &[Param::Any, Param::Any],
        2,
        Returns::Computed(|types| Some(map_of(element_of(types.first()?)?, element_of(types.get(1)?)?))),
        Nulls::Propagate,
        map_from_arrays,
    ),
    function(
        "str_to_map",
        &[Param::Text, Param::Text, Param::Text],
        1,
        Returns::Computed(|_| Some(map_of(&DataType::Utf8, &DataType::Utf8))),
        Nulls::Propagate,
        str_to_map,
    ),
];

/// Returns the type of the multiset of an array's elements. The values of a map are already counted.
pub fn multiset_type(values: &DataType) -> Option<DataType> {
    match values {
        DataType::Map(..) => Some(values.clone()),
        array => Some(map_of(element_of(array)?, &DataType::Int32)),
    }
}

/// Returns the type `MAP<key, value>` as CREATE TABLE defines it.
fn map_of(key: &DataType, value: &DataType) -> DataType {
    DataType::Map(entries_field(key, value), false)
}

fn entries_field(key: &DataType, value: &DataType) -> FieldRef {
    let fields = vec![Field::new("keys", key.clone(), false), Field::new("values", value.clone(), true)];
    Arc::new(Field::new("entries", DataType::Struct(fields.into()), false))
}

/// Returns the key and value types of a map type.
fn key_and_value(data_type: &DataType) -> Option<(&DataType, &DataType)> {
    let DataType::Map(entries, _) = data_type else { return None };
    match entries.data_type() {
        DataType::Struct(fields) => Some((fields.first()?.data_type(), fields.get(1)?.data_type())),
        _ => None,
    }
}

fn union_type(types: &[DataType]) -> Option<DataType> {
    let (key, value) = key_and_value(types.first()?)?;
    types.iter().all(|other| key_and_value(other) == Some((key, value))).then(|| map_of(key, value))
}

fn list_of(types: &[DataType], part: usize) -> Option<DataType> {
    let (key, value) = key_and_value(types.first()?)?;
    Some(DataType::List(element_field(if part == 0 { key } else { value })))
}

fn entry_fields(key: &DataType, value: &DataType) -> Fields {
    vec![Field::new("key", key.clone(), true), Field::new("value", value.clone(), true)].into()
}

fn entries_type(types: &[DataType]) -> Option<DataType> {
    let (key, value) = key_and_value(types.first()?)?;
    Some(DataType::List(element_field(&DataType::Struct(entry_fields(key, value)))))
}

/// Converts each map to an array of the values that `part` extracts from its entries.
fn columns_of(arguments: &Arguments<'_>, part: impl Fn(&StructArray) -> ArrayRef) -> Result<ColumnarValue> {
    let argument = super::temporal::column(arguments, 0)?;
    let Some(map) = argument.as_map_opt() else { return exec_err!("{} is not a map", argument.data_type()) };
    let values = part(map.entries());
    let list =
        ListArray::try_new(element_field(values.data_type()), map.offsets().clone(), values, map.nulls().cloned())?;
    arguments.finish(Arc::new(list))
}

/// A builder that collects map entries row by row.
struct MapWriter<'a> {
    keys: Vec<&'a Rows>,
    out: ListWriter,
}

impl<'a> MapWriter<'a> {
    /// Creates a builder from the row-encoded keys of each source column.
    fn new(keys: Vec<&'a Rows>) -> Self {
        Self { keys, out: ListWriter::default() }
    }

    /// Returns whether the current row already contains the key at `index` of column `source`.
    fn has(&mut self, source: usize, index: usize) -> bool {
        let keys = &self.keys;
        let wanted = keys[source].row(index);
        self.out.row().iter().any(|(source, index)| keys[*source].row(*index) == wanted)
    }

    /// Adds the entry at `index` of column `source`, replacing any entry with the same key.
    fn put(&mut self, source: usize, index: usize) {
        let keys = &self.keys;
        let key = |(source, index): (usize, usize)| -> Row<'a> { keys[source].row(index) };
        let wanted = key((source, index));
        match self.out.row().iter_mut().find(|entry| key(**entry) == wanted) {
            Some(entry) => *entry = (source, index),
            None => self.out.pick(source, index),
        }
    }

    fn end_row(&mut self, valid: bool) {
        self.out.end_row(valid);
    }

    /// Builds the map column from the source columns of keys and values.
    fn finish(self, keys: &[&dyn Array], values: &[&dyn Array]) -> Result<ArrayRef> {
        // A key and its value have the same index.
        let pairs: Vec<ArrayRef> =
            keys.iter().zip(values).map(|(key, value)| pair(*key, *value)).collect::<Result<_>>()?;
        let pairs: Vec<&dyn Array> = pairs.iter().map(AsRef::as_ref).collect();
        let (offsets, entries, nulls) = self.out.parts(&pairs)?;
        map_array(offsets, entries.as_struct(), Some(nulls))
    }
}

fn pair(key: &dyn Array, value: &dyn Array) -> Result<ArrayRef> {
    let fields =
        vec![Field::new("keys", key.data_type().clone(), true), Field::new("values", value.data_type().clone(), true)];
    let columns = vec![arrow::array::make_array(key.to_data()), arrow::array::make_array(value.to_data())];
    Ok(Arc::new(StructArray::try_new(fields.into(), columns, None)?))
}

fn map_array(
    offsets: OffsetBuffer<i32>,
    entries: &StructArray,
    nulls: Option<arrow::buffer::NullBuffer>,
) -> Result<ArrayRef> {
    if entries.column(0).logical_null_count() > 0 {
        return exec_err!("a map key cannot be NULL");
    }
    let field = entries_field(entries.column(0).data_type(), entries.column(1).data_type());
    let DataType::Struct(fields) = field.data_type() else { return exec_err!("invalid map entry type") };
    let entries = StructArray::try_new(fields.clone(), entries.columns().to_vec(), None)?;
    Ok(Arc::new(MapArray::try_new(field, offsets, entries, nulls, false)?))
}

/// Evaluates `MAP[key, value, …]`.
fn map(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let columns =
        (0..arguments.values.len()).map(|index| Argument::new(arguments, index)).collect::<Result<Vec<_>>>()?;
    let rows = arguments.rows_to_compute();
    let full = |argument: &Argument| -> Result<ArrayRef> {
        let places = arrow::array::UInt32Array::from_iter_values((0..rows).map(|row| argument.place(row) as u32));
        Ok(arrow::compute::take(&argument.array, &places, None)?)
    };
    let columns = columns.iter().map(full).collect::<Result<Vec<_>>>()?;
    let (keys, values): (Vec<_>, Vec<_>) = columns.as_chunks().0.iter().map(|[key, value]| (key, value)).unzip();
    let Some(first) = keys.first() else { return exec_err!("cannot determine the type of an empty map") };
    let converter = converter(first.data_type())?;
    let encoded =
        keys.iter().map(|key| Ok(converter.convert_columns(&[Arc::clone(key)])?)).collect::<Result<Vec<Rows>>>()?;
    let mut out = MapWriter::new(encoded.iter().collect());
    for row in 0..rows {
        // Arrow maps cannot have NULL keys.
        (0..keys.len()).filter(|source| keys[*source].is_valid(row)).for_each(|source| out.put(source, row));
        out.end_row(true);
    }
    let keys: Vec<&dyn Array> = keys.iter().map(|column| &***column).collect();
    let values: Vec<&dyn Array> = values.iter().map(|column| &***column).collect();
    arguments.finish(out.finish(&keys, &values)?)
}

/// Counts the occurrences of each element of an array, in order of first occurrence. A NULL array gives an empty
/// multiset.
fn multiset(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    if let Some(counted) = arguments.values.first().filter(|values| matches!(values.data_type(), DataType::Map(..))) {
        return Ok(counted.clone());
    }
    let lists = Lists::new(arguments, 0)?;
    let elements = lists.rows(&lists.converter()?)?;
    let mut places = Vec::new();
    let mut counts = Vec::new();
    let mut lengths = Vec::new();
    let mut seen: HashMap<Row<'_>, usize> = HashMap::new();
    for row in 0..arguments.rows_to_compute() {
        seen.clear();
        let first = places.len();
        for index in lists.get(row).into_iter().flatten() {
            match seen.entry(elements.row(index)) {
                Entry::Occupied(known) => counts[*known.get()] += 1,
                Entry::Vacant(new) => {
                    new.insert(places.len());
                    places.push(index as u32);
                    counts.push(1);
                }
            }
        }
        lengths.push(places.len() - first);
    }
    let keys = take(lists.elements(), &UInt32Array::from(places), None)?;
    let entries = pair(&keys, &Int32Array::from(counts))?;
    arguments.finish(map_array(OffsetBuffer::from_lengths(lengths), entries.as_struct(), None)?)
}

/// Maximum number of elements that the MULTISETs of one batch may expand to. A large count uses no memory until it is
/// expanded.
const ELEMENTS_MAX: usize = 1 << 24;

/// Expands a MULTISET into an array, repeating each element by its count.
fn elements(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let argument = super::temporal::column(arguments, 0)?;
    let counts = argument.as_map_opt().and_then(|map| Some((map, map.values().as_primitive_opt::<Int32Type>()?)));
    let Some((map, counts)) = counts else { return exec_err!("{} is not a multiset", argument.data_type()) };
    let mut places: Vec<u32> = Vec::new();
    let mut lengths = Vec::with_capacity(map.len());
    for (row, bounds) in map.value_offsets().windows(2).enumerate() {
        let first = places.len();
        for entry in if map.is_valid(row) { bounds[0]..bounds[1] } else { 0..0 } {
            let count = usize::try_from(counts.value(entry as usize)).unwrap_or(0);
            if count > ELEMENTS_MAX - places.len() {
                return exec_err!("the MULTISETs of one batch have more than {ELEMENTS_MAX} elements");
            }
            places.extend(std::iter::repeat_n(entry as u32, count));
        }
        lengths.push(places.len() - first);
    }
    let copies = places.chunk_by(u32::eq).map(|run| (run[0] as usize, run.len()));
    bound::check_copies(map.keys().as_ref(), places.len(), copies)?;
    let elements = take(map.keys(), &UInt32Array::from(places), None)?;
    let element = element_field(elements.data_type());
    let offsets = OffsetBuffer::from_lengths(lengths);
    arguments.finish(Arc::new(ListArray::try_new(element, offsets, elements, map.nulls().cloned())?))
}

fn map_union(arguments: &Arguments<'_>, last_first: bool) -> Result<ColumnarValue> {
    let columns =
        (0..arguments.values.len()).map(|index| Argument::new(arguments, index)).collect::<Result<Vec<_>>>()?;
    let maps: Vec<&MapArray> = columns.iter().filter_map(|column| column.array.as_map_opt()).collect();
    let Some(first) = maps.first().filter(|_| maps.len() == columns.len()) else {
        return exec_err!("MAP_UNION takes maps");
    };
    let converter = converter(first.keys().data_type())?;
    let encoded = maps
        .iter()
        .map(|map| Ok(converter.convert_columns(&[Arc::clone(map.keys())])?))
        .collect::<Result<Vec<Rows>>>()?;
    let mut out = MapWriter::new(encoded.iter().collect());
    for row in 0..arguments.rows_to_compute() {
        for number in 0..maps.len() {
            let source = if last_first { maps.len() - 1 - number } else { number };
            let map = maps[source];
            let place = columns[source].place(row);
            let offsets = map.value_offsets();
            for index in if map.is_valid(place) { offsets[place]..offsets[place + 1] } else { 0..0 } {
                if !last_first || !out.has(source, index as usize) {
                    out.put(source, index as usize);
                }
            }
        }
        out.end_row(columns.iter().all(|column| column.is_valid(row)));
    }
    let keys: Vec<&dyn Array> = maps.iter().map(|map| map.keys().as_ref()).collect();
    let values: Vec<&dyn Array> = maps.iter().map(|map| map.values().as_ref()).collect();
    arguments.finish(out.finish(&keys, &values)?)
}

fn map_from_arrays(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let keys = Lists::new(arguments, 0)?;
    let values = Lists::new(arguments, 1)?;
    // Align keys and values so that one index addresses both.
    let mut key_picks = ListWriter::default();
    let mut value_picks = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let (Some(key), Some(value)) = (keys.get(row), values.get(row)) else {
            key_picks.end_row(false);
            value_picks.end_row(false);
            continue;
        };
        if key.len() != value.len() {
            return exec_err!("MAP_FROM_ARRAYS requires arrays of equal length, not {} and {}", key.len(), value.len());
        }
        for (key, value) in key.zip(value).filter(|(key, _)| keys.elements().is_valid(*key)) {
            key_picks.pick(0, key);
            value_picks.pick(0, value);
        }
        key_picks.end_row(true);
        value_picks.end_row(true);
    }
    let (offsets, keys, nulls) = key_picks.parts(&[keys.elements().as_ref()])?;
    let (_, values, _) = value_picks.parts(&[values.elements().as_ref()])?;
    let encoded = converter(keys.data_type())?.convert_columns(&[Arc::clone(&keys)])?;
    let mut out = MapWriter::new(vec![&encoded]);
    for (row, bounds) in offsets.windows(2).enumerate() {
        (bounds[0]..bounds[1]).for_each(|index| out.put(0, index as usize));
        out.end_row(nulls.is_valid(row));
    }
    arguments.finish(out.finish(&[keys.as_ref()], &[values.as_ref()])?)
}

/// Evaluates STR_TO_MAP. Both delimiters are regular expressions. A pair without the key-value delimiter gets a NULL
/// value.
fn str_to_map(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let delimiter = |index: usize, default: &'static str| match arguments.values.len() > index {
        true => arguments.text(index),
        false => Ok(Text::Constant(Some(default))),
    };
    let pairs = delimiter(1, ",")?;
    let within = delimiter(2, "=")?;
    let mut pair_splitter = Splitter::new(pairs)?;
    let mut key_splitter = Splitter::new(within)?;
    let rows = arguments.rows_to_compute();
    let mut keys = TextWriter::with_capacity(rows, rows * 16);
    let mut values = TextWriter::with_capacity(rows, rows * 16);
    let mut lengths = Vec::with_capacity(rows);
    let mut valid = Vec::with_capacity(rows);
    for row in 0..rows {
        let (Some(text), Some(_), Some(_)) = (text.get(row), pairs.get(row), within.get(row)) else {
            lengths.push(0);
            valid.push(false);
            continue;
        };
        let mut length = 0;
        for pair in pair_splitter.split(row, text, None)? {
            let parts = key_splitter.split(row, pair, Some(2))?;
            keys.push(parts.first().copied());
            values.push(parts.get(1).copied());
            length += 1;
        }
        lengths.push(length);
        valid.push(true);
    }
    let keys = keys.finish()?;
    let values = values.finish()?;
    let encoded = converter(&DataType::Utf8)?.convert_columns(&[Arc::clone(&keys)])?;
    let mut out = MapWriter::new(vec![&encoded]);
    let mut from = 0;
    for (length, valid) in lengths.into_iter().zip(valid) {
        (from..from + length).for_each(|index| out.put(0, index));
        from += length;
        out.end_row(valid);
    }
    arguments.finish(out.finish(&[keys.as_ref()], &[values.as_ref()])?)
}
