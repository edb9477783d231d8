//! Column builders for the decoders. They convert strings and numbers to a column's type in the same way for every
//! format.

use std::sync::Arc;

use arrow::array::{
    ArrayData, ArrayRef, BinaryArray, BooleanArray, BooleanBufferBuilder, Decimal128Array, ListArray, MapArray,
    StringArray, StructArray, make_array,
};
use arrow::buffer::{Buffer, NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, DataType, FieldRef, TimeUnit};
use weir_connector_kinds::formats::row_filter::FieldRange;
use weir_formats::dates::DateOrder;
use weir_functions::nulls::NullsBuilder;
use weir_functions::types;
use weir_types::copy;

use super::json_text::Cursor;
use super::row_filter::{Demand, Verdict};
use super::times::Units;
use super::{Columns, DecodeError, scalars, strict, times};

const DOUBTFUL_DATE: &str = "a number in a DATE column gives a date before 1900 or after 2100, so it may not count days; set \
    'json.date-unit' to 'd', 's', 'ms', 'us' or 'ns'";
const DOUBTFUL_TIME: &str = "a number in a TIME column is read in the unit of the column's precision, but may count another one, \
    such as Debezium's microseconds; set 'json.time-unit' to 's', 'ms', 'us' or 'ns'";
const DOUBTFUL_TIMESTAMP: &str = "a number in a TIMESTAMP column is read in the unit of the column's precision, but may count \
    another one; set 'json.timestamp-unit' to 's', 'ms', 'us' or 'ns'";

/// The encoding of numeric times and binary decimals, as declared by an option or an embedded schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueEncoding {
    /// Numbers in date and time columns have these units, which default to the unit of the column's type.
    Counting(Units),
    /// Strings hold the base64-encoded unscaled value of a decimal with this scale. Numbers are read normally.
    Unscaled(i8),
}

/// A column builder that can append values and roll back the most recent ones.
pub(super) struct Column {
    field: FieldRef,
    nulls: NullsBuilder,
    pub(super) values: Values,
    written: ValueEncoding,
    /// Whether values that would lose information are rejected. See [`strict`].
    pub(super) is_strict: bool,
    /// The top-level column that a strict column is or belongs to.
    pub(super) table_column: Option<Box<str>>,
    /// The cached minute of the last parsed timestamp.
    minute: times::Minute,
    /// The values with which a row can pass the query's filter.
    pub(super) range: Option<Box<FieldRange>>,
    pub(super) demand: Demand,
}

// An explicit tag is cheaper to test than one that is encoded in a vector's capacity.
#[repr(u8)]
pub(super) enum Values {
    Booleans(BooleanBufferBuilder),
    /// Integers, dates and times.
    Integers(Vec<i64>, Count),
    Floats(Vec<f64>),
    Decimals(Vec<i128>),
    /// The concatenated bytes of all values, and their offsets.
    Texts(Vec<u8>, Vec<i32>),
    Bytes(Vec<u8>, Vec<i32>),
    /// The fields of a NULL row get their values later. Call [`Columns::pad`] before appending to them.
    Rows(Columns),
    /// The elements of all lists, and the offsets of the lists.
    Lists(Box<Column>, Vec<i32>),
    /// The keys and values of all maps, and the offsets of the maps.
    Maps(Box<[Column; 2]>, Vec<i32>),
}

/// The unit of an integer-backed column.
#[derive(Clone, Copy)]
pub(super) enum Count {
    /// Plain integers in the range `-max - 1..=max`, where `max` is this value.
    Ones(i64),
    Days,
    TimeOfDay(TimeUnit),
    Instants(TimeUnit),
}

impl Column {
    pub(super) fn new(field: &FieldRef) -> Self {
        use DataType::{
            Binary, Boolean, Date32, Decimal128, Int8, Int16, Int32, List, Map, Struct, Time32, Time64, Timestamp,
        };
        let integers = |count| Values::Integers(Vec::new(), count);
        let values = match field.data_type() {
            Boolean => Values::Booleans(BooleanBufferBuilder::new(0)),
            Int8 => integers(Count::Ones(i8::MAX.into())),
            Int16 => integers(Count::Ones(i16::MAX.into())),
            Int32 => integers(Count::Ones(i32::MAX.into())),
            Date32 => integers(Count::Days),
            Time32(unit) | Time64(unit) => integers(Count::TimeOfDay(*unit)),
            Timestamp(unit, _) => integers(Count::Instants(*unit)),
            data_type if data_type.is_floating() => Values::Floats(Vec::new()),
            data_type if data_type.is_integer() => integers(Count::Ones(i64::MAX)),
            Decimal128(..) => Values::Decimals(Vec::new()),
            Binary => Values::Bytes(Vec::new(), vec![0]),
            Struct(fields) => Values::Rows(Columns::new(fields)),
            List(element) => Values::Lists(Box::new(Column::new(element)), vec![0]),
            Map(entries, _) => match entries.data_type() {
                Struct(entry) if entry.len() == 2 => {
                    Values::Maps(Box::new([Column::new(&entry[0]), Column::new(&entry[1])]), vec![0])
                }
                _ => Values::Texts(Vec::new(), vec![0]),
            },
            _ => Values::Texts(Vec::new(), vec![0]),
        };
        Self {
            field: Arc::clone(field),
            nulls: NullsBuilder::default(),
            values,
            written: ValueEncoding::Counting(Units::default()),
            is_strict: false,
            table_column: None,
            minute: times::Minute::default(),
            range: None,
            demand: Demand::Always,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.field.name()
    }

    pub(super) fn data_type(&self) -> &DataType {
        self.field.data_type()
    }

    pub(super) fn is_nullable(&self) -> bool {
        self.field.is_nullable()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.nulls.len()
    }

    /// Returns whether the column holds plain integers, as opposed to dates or times.
    #[inline(always)]
    pub(super) fn is_integer(&self) -> bool {
        matches!(self.values, Values::Integers(_, Count::Ones(_)))
    }

    /// Returns whether this is a string column, which accepts any value verbatim.
    pub(super) fn is_text(&self) -> bool {
        matches!(self.values, Values::Texts(..))
    }

    pub(super) fn is_null(&self, row: usize) -> bool {
        self.nulls.is_null(row)
    }

    /// Sets the value encoding of this column and of its nested columns.
    pub(super) fn expect(&mut self, written: ValueEncoding) {
        self.written = written;
        match &mut self.values {
            Values::Rows(columns) => columns.all.iter_mut().for_each(|column| column.expect(written)),
            Values::Lists(elements, _) => elements.expect(written),
            Values::Maps(entries, _) => entries.iter_mut().for_each(|column| column.expect(written)),
            _ => {}
        }
    }

    /// Parses `text` as the column's type and appends it. Returns `false` if it is not a valid value.
    #[inline(always)]
    pub(super) fn push_text(&mut self, text: &str) -> bool {
        let Values::Texts(bytes, ends) = &mut self.values else {
            return match self.written {
                ValueEncoding::Unscaled(scale) => self.push_base64_decimal(text, scale.into()),
                _ => self.push_parsed(text),
            };
        };
        bytes.extend_from_slice(text.as_bytes());
        end(bytes.len(), ends);
        self.valid_if(true)
    }

    /// Appends a date or timestamp in a regional notation. Returns `false` if it is none, or the table sets no order.
    pub(super) fn push_regional_date(&mut self, text: &str, order: Option<DateOrder>) -> bool {
        self.is_temporal() && order.and_then(|order| order.to_iso(text)).is_some_and(|iso| self.push_text(&iso))
    }

    fn push_parsed(&mut self, text: &str) -> bool {
        if self.is_strict && strict::loses_information(text, self.field.data_type()) {
            return false;
        }
        let fits = match (&mut self.values, self.field.data_type()) {
            (Values::Integers(values, count), _) => push(values, count.of_text(text, &mut self.minute)),
            (Values::Floats(values), of) => push(values, scalars::float(text, *of == DataType::Float32)),
            (Values::Booleans(values), _) => scalars::boolean(text).map(|value| values.append(value)).is_some(),
            (Values::Decimals(values), DataType::Decimal128(precision, scale)) => {
                let value = match scalars::small_decimal(text.as_bytes(), *precision, *scale) {
                    Some((value, length)) if length == text.len() => Some(value),
                    _ => weir_functions::read_decimal(text.trim(), *precision, *scale),
                };
                push(values, value)
            }
            (Values::Bytes(bytes, ends), _) => scalars::bytes(text, bytes) && end(bytes.len(), ends),
            _ => false,
        };
        self.valid_if(fits)
    }

    /// Appends an already scanned integer if the column holds plain integers and the value is in range. Returns the
    /// second part of `found`, or `None` if the caller must use the slow path.
    #[inline(always)]
    pub(super) fn push_small_integer<T>(&mut self, found: Option<(i64, T)>) -> Option<T> {
        let Values::Integers(values, Count::Ones(greatest)) = &mut self.values else { return None };
        let (value, rest) = found.filter(|(value, _)| in_range(*value, *greatest))?;
        values.push(value);
        self.nulls.push(true);
        Some(rest)
    }

    /// Appends the first `length` bytes of `input`, which must be UTF-8, or an empty string if the query does not need
    /// them. Returns `false` unless this is a string column.
    #[inline(always)]
    pub(super) fn push_utf8(&mut self, input: &[u8], length: usize, verdict: Verdict) -> bool {
        let Values::Texts(bytes, ends) = &mut self.values else { return false };
        if self.demand.applies(verdict) {
            copy::append(bytes, input, length);
        }
        end(bytes.len(), ends);
        self.valid_if(true)
    }

    /// Appends the JSON value at `cursor`, which begins with the byte `first`, if it has the usual form for the column's
    /// type. Returns the cursor after it, or `None` if the caller must use the slow path.
    #[inline(always)]
    pub(super) fn push_plain<'a>(&mut self, cursor: Cursor<'a>, first: u8, verdict: Verdict) -> Option<Cursor<'a>> {
        if first == b'"' {
            let content = cursor.rest().get(1..)?;
            if self.is_text() {
                let length = cursor.plain_string_length()?;
                self.push_utf8(content, length, verdict);
                return Some(cursor.advanced(length + 2));
            }
            let Values::Integers(values, Count::Instants(unit)) = &mut self.values else { return None };
            if self.is_strict || matches!(self.written, ValueEncoding::Unscaled(_)) {
                return None;
            }
            let (time, [b'"', rest @ ..] | [b'Z', b'"', rest @ ..]) = self.minute.leading_timestamp(content)? else {
                return None;
            };
            values.push(time.to_unit(*unit)?);
            self.nulls.push(true);
            return Some(cursor.advanced(1 + content.len() - rest.len()));
        }
        if first == b'n' {
            let after = cursor.null()?;
            if !self.field.is_nullable() {
                return None;
            }
            self.push_nothing();
            return Some(after);
        }
        match self.values {
            Values::Integers(_, Count::Ones(_)) => self.push_small_integer(cursor.small_integer()),
            Values::Decimals(_) => self.push_small_decimal(cursor).map(|length| cursor.advanced(length)),
            _ => None,
        }
    }

    /// Appends the short DECIMAL at `cursor` and returns its length.
    #[inline(always)]
    fn push_small_decimal(&mut self, cursor: Cursor<'_>) -> Option<usize> {
        let (Values::Decimals(values), DataType::Decimal128(precision, scale)) =
            (&mut self.values, self.field.data_type())
        else {
            return None;
        };
        let (value, length) = scalars::small_decimal(cursor.rest(), *precision, *scale)?;
        cursor.number(Some(((), length)))?;
        values.push(value);
        self.nulls.push(true);
        Some(length)
    }

    /// Parses a numeric literal and appends it. Returns `false` if it is not a valid value of the column's type.
    pub(super) fn push_number(&mut self, number: &str) -> bool {
        let fits = match &mut self.values {
            Values::Integers(values, count) => {
                let units = if let ValueEncoding::Counting(units) = self.written { units } else { Units::default() };
                if self.is_strict && !matches!(count, Count::Ones(_)) && units == Units::default() {
                    return false;
                }
                push(values, count.of_number(number, units))
            }
            Values::Booleans(_) | Values::Bytes(..) => return false,
            Values::Texts(..) => return self.push_text(number),
            _ => return self.push_parsed(number),
        };
        self.valid_if(fits)
    }

    /// Returns a warning if the last value, a numeric date or time without a declared unit, may have been read in the
    /// wrong unit.
    #[inline]
    pub(super) fn unit_warning(&self) -> Option<&'static str> {
        let (Values::Integers(values, count), ValueEncoding::Counting(units)) = (&self.values, &self.written) else {
            return None;
        };
        let value = *values.last()?;
        match *count {
            Count::Days if units.date.is_none() && times::may_not_count_days(value) => Some(DOUBTFUL_DATE),
            Count::TimeOfDay(unit) if units.time.is_none() && times::time_may_count_another_unit(value, unit) => {
                Some(DOUBTFUL_TIME)
            }
            Count::Instants(unit) if units.timestamp.is_none() && times::may_count_another_unit(value, unit) => {
                Some(DOUBTFUL_TIMESTAMP)
            }
            _ => None,
        }
    }

    /// Appends a boolean. Returns `false` unless this is a BOOLEAN or string column.
    pub(super) fn push_boolean(&mut self, value: bool) -> bool {
        match &mut self.values {
            Values::Booleans(values) => values.append(value),
            Values::Texts(..) => return self.push_text(if value { "true" } else { "false" }),
            _ => return false,
        }
        self.valid_if(true)
    }

    /// Marks the value just appended as non-NULL if `fits` is set, and returns `fits`.
    #[inline(always)]
    pub(super) fn valid_if(&mut self, fits: bool) -> bool {
        if fits {
            self.nulls.push(true);
        }
        fits
    }

    /// Completes a row, list or map after its children have been appended.
    #[inline]
    pub(super) fn end_nested(&mut self) {
        match &mut self.values {
            Values::Lists(elements, ends) => _ = end(elements.len(), ends),
            Values::Maps(entries, ends) => _ = end(entries[0].len(), ends),
            _ => {}
        }
        self.nulls.push(true);
    }

    /// Appends a NULL.
    ///
    /// # Errors
    /// If the column is NOT NULL.
    pub(super) fn push_null(&mut self) -> Result<(), DecodeError> {
        if !self.field.is_nullable() {
            return Err(DecodeError::of("the column is NOT NULL").within(self.name()));
        }
        self.push_nothing();
        Ok(())
    }

    /// Appends a NULL without checking nullability, for a value whose enclosing row is NULL or will be replaced.
    #[inline(always)]
    pub(super) fn push_nothing(&mut self) {
        match &mut self.values {
            Values::Rows(columns) => columns.has_gaps = true,
            values => values.pad(self.nulls.len() + 1),
        }
        self.nulls.push(false);
    }

    /// Appends NULLs until the column has `rows` values.
    pub(super) fn pad(&mut self, rows: usize) {
        if self.len() < rows {
            self.values.pad(rows);
            self.nulls.pad(rows);
        }
    }

    /// Keeps the first `rows` values and discards the rest, including any partly appended value.
    pub(super) fn truncate(&mut self, rows: usize) {
        // The offsets start with 0, so there is one more offset than there are rows.
        let keep = |ends: &mut Vec<i32>| {
            ends.truncate(rows + 1);
            ends.last().map_or(0, |end| *end as usize)
        };
        match &mut self.values {
            Values::Booleans(values) => values.truncate(rows),
            Values::Integers(values, _) => values.truncate(rows),
            Values::Floats(values) => values.truncate(rows),
            Values::Decimals(values) => values.truncate(rows),
            Values::Texts(bytes, ends) | Values::Bytes(bytes, ends) => bytes.truncate(keep(ends)),
            Values::Rows(columns) => columns.truncate(rows),
            Values::Lists(elements, ends) => elements.truncate(keep(ends)),
            Values::Maps(entries, ends) => {
                let length = keep(ends);
                entries.iter_mut().for_each(|column| column.truncate(length));
            }
        }
        self.nulls.truncate(rows);
    }

    /// Builds the error for a value that does not match the column's type.
    pub(super) fn misfit(&self, value: &str) -> DecodeError {
        let shown: String = value.chars().take(100).collect();
        let cut = if shown.len() < value.len() { "…" } else { "" };
        let what = format!("{shown}{cut} is not a valid {}", types::name(self.field.data_type()));
        let error = DecodeError::of(what).within(self.name());
        match &self.table_column {
            Some(column) if **column == *self.name() => {
                error.with_hint(strict::hint_for_value(column, self.data_type(), value))
            }
            Some(column) => error.with_hint(strict::hint(column)),
            None => error,
        }
    }

    /// Returns whether the column holds dates or times.
    pub(super) fn is_temporal(&self) -> bool {
        types::is_temporal(self.field.data_type())
    }

    /// Builds an Arrow array from the values, and leaves the builder empty.
    ///
    /// # Errors
    /// Fails if the values do not form a valid array, for example because there are too many.
    pub(super) fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let rows = self.nulls.len();
        let nulls = self.nulls.finish();
        let data_type = self.field.data_type();
        Ok(match (&mut self.values, data_type) {
            (Values::Booleans(values), _) => Arc::new(BooleanArray::new(values.finish(), nulls)),
            (Values::Integers(values, _), _) => {
                let buffer = match data_type.primitive_width() {
                    Some(1) => Buffer::from_vec(values.drain(..).map(|value| value as i8).collect()),
                    Some(2) => Buffer::from_vec(values.drain(..).map(|value| value as i16).collect()),
                    Some(4) => Buffer::from_vec(values.drain(..).map(|value| value as i32).collect()),
                    _ => Buffer::from_vec(renew(values)),
                };
                fixed(data_type, rows, nulls, buffer)?
            }
            (Values::Floats(values), DataType::Float32) => {
                fixed(data_type, rows, nulls, Buffer::from_vec(values.drain(..).map(|value| value as f32).collect()))?
            }
            (Values::Floats(values), _) => fixed(data_type, rows, nulls, Buffer::from_vec(renew(values)))?,
            (Values::Decimals(values), DataType::Decimal128(precision, scale)) => {
                let digits = Decimal128Array::new(renew(values).into(), nulls);
                Arc::new(digits.with_precision_and_scale(*precision, *scale)?)
            }
            (Values::Bytes(bytes, ends), _) => {
                Arc::new(BinaryArray::try_new(offsets(ends), Buffer::from_vec(renew(bytes)), nulls)?)
            }
            (Values::Rows(columns), DataType::Struct(fields)) => {
                columns.pad(rows);
                Arc::new(StructArray::try_new_with_length(fields.clone(), columns.finish()?, nulls, rows)?)
            }
            (Values::Lists(elements, ends), DataType::List(element)) => {
                Arc::new(ListArray::try_new(Arc::clone(element), offsets(ends), elements.finish()?, nulls)?)
            }
            (Values::Maps(entries, ends), DataType::Map(entry, sorted)) => {
                let DataType::Struct(fields) = entry.data_type() else { return Err(unknown(data_type)) };
                let columns = entries.iter_mut().map(Column::finish).collect::<Result<_, _>>()?;
                let entries = StructArray::try_new(fields.clone(), columns, None)?;
                Arc::new(MapArray::try_new(Arc::clone(entry), offsets(ends), entries, nulls, *sorted)?)
            }
            (Values::Texts(bytes, ends), _) => {
                let texts: ArrayRef =
                    Arc::new(StringArray::try_new(offsets(ends), Buffer::from_vec(renew(bytes)), nulls)?);
                if *data_type == DataType::Utf8 { texts } else { arrow::compute::cast(&texts, data_type)? }
            }
            _ => return Err(unknown(data_type)),
        })
    }
}

impl Values {
    /// Appends the placeholders of NULLs until there are `rows` values.
    #[inline(never)]
    fn pad(&mut self, rows: usize) {
        let repeat = |ends: &mut Vec<i32>, at: usize| ends.resize(rows + 1, i32::try_from(at).unwrap_or(i32::MAX));
        match self {
            Self::Booleans(values) => values.resize(rows),
            Self::Integers(values, _) => values.resize(rows, 0),
            Self::Floats(values) => values.resize(rows, 0.0),
            Self::Decimals(values) => values.resize(rows, 0),
            Self::Texts(bytes, ends) | Self::Bytes(bytes, ends) => repeat(ends, bytes.len()),
            Self::Rows(columns) => columns.has_gaps = true,
            Self::Lists(elements, ends) => repeat(ends, elements.len()),
            Self::Maps(entries, ends) => repeat(ends, entries[0].len()),
        }
    }
}

impl Count {
    fn of_text(self, text: &str, minute: &mut times::Minute) -> Option<i64> {
        match self {
            Count::Ones(greatest) => scalars::integer(text).filter(|value| in_range(*value, greatest)),
            Count::Days => times::date(text),
            Count::TimeOfDay(unit) => {
                Some(times::time(text)? / (1_000_000_000 / weir_functions::time::per_second(unit)))
            }
            Count::Instants(unit) => minute.timestamp(text)?.to_unit(unit),
        }
    }

    fn of_number(self, number: &str, units: Units) -> Option<i64> {
        match self {
            Count::Ones(greatest) => scalars::integer(number).filter(|value| in_range(*value, greatest)),
            Count::Days => times::date_of(number, units),
            Count::TimeOfDay(unit) => times::time_of(number, unit, units.time),
            Count::Instants(unit) => times::timestamp_of(number, unit, units.timestamp),
        }
    }
}

#[inline]
fn in_range(value: i64, greatest: i64) -> bool {
    (-greatest - 1..=greatest).contains(&value)
}

fn push<T>(values: &mut Vec<T>, value: Option<T>) -> bool {
    value.map(|value| values.push(value)).is_some()
}

/// Appends the end offset of a variable-length value. Offsets saturate at `i32::MAX` (2 GiB).
#[inline(always)]
fn end(at: usize, ends: &mut Vec<i32>) -> bool {
    ends.push(i32::try_from(at).unwrap_or(i32::MAX));
    true
}

/// Takes the values, leaving an empty vector with capacity for a batch of the same size.
fn renew<T>(values: &mut Vec<T>) -> Vec<T> {
    // Add some slack, because outgrowing the vector would copy it into twice the memory.
    let room = Vec::with_capacity(values.len() + values.len() / 16);
    std::mem::replace(values, room)
}

fn offsets(ends: &mut Vec<i32>) -> OffsetBuffer<i32> {
    let all = renew(ends);
    ends.push(0);
    OffsetBuffer::new(all.into())
}

fn fixed(data_type: &DataType, rows: usize, nulls: Option<NullBuffer>, values: Buffer) -> Result<ArrayRef, ArrowError> {
    Ok(make_array(ArrayData::builder(data_type.clone()).len(rows).nulls(nulls).add_buffer(values).build()?))
}

fn unknown(data_type: &DataType) -> ArrowError {
    ArrowError::SchemaError(format!("cannot read values of type {data_type}"))
}
