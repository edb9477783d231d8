//! Detects placeholders, blank values and equal values in decoded columns, independently of the event's encoding.

use std::hash::{Hash, Hasher};
use std::ops::Range;

use arrow_schema::DataType;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::{ChangeEvent, Image, Producer, option_key};
use crate::format::columns::{Count, Values};
use crate::format::rows::Rows;
use crate::format::{Column, DecodeError, scalars};

const DEFAULT_PLACEHOLDER: &str = "__debezium_unavailable_value";
/// The name-based UUID of the default placeholder, which Debezium puts into arrays of UUIDs.
const DEFAULT_PLACEHOLDER_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";

/// The points that Debezium sends for an unchanged PostGIS geometry or geography, regardless of the configured
/// placeholder.
const PLACEHOLDER_POINTS: [[f64; 2]; 2] = [[-99_999_999.0, -99_999_999.0], [179.999_999, 89.999_999]];
/// The header of a point in extended well-known binary: little-endian, with SRID 4326.
const POINT_HEADER: [u8; 9] = [1, 1, 0, 0, 0x20, 0xe6, 0x10, 0, 0];

/// The value that Debezium sends in place of a long value that the database did not log: an unchanged TOAST value in PostgreSQL, or
/// an unchanged LOB in Oracle.
pub(super) struct Placeholder {
    pub(super) text: String,
    /// The placeholder as a numeric array, with one element per byte.
    numbers: Vec<i64>,
    /// The forms of the placeholder in a string column, which depend on the type of the database column.
    spellings: Vec<Vec<u8>>,
    /// [`PLACEHOLDER_POINTS`] as bytes and in base64.
    points: Vec<Vec<u8>>,
}

impl Placeholder {
    /// Returns the table's placeholder, or `None` if its events have none.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if Debezium's `hex:` prefix is not followed by hexadecimal digits.
    pub(super) fn of(spec: &ConnectorSpec) -> Result<Option<Self>> {
        let option = option_key(spec, "unavailable-value-placeholder");
        let value = spec.text(&option).unwrap_or(DEFAULT_PLACEHOLDER);
        let mut bytes = Vec::new();
        match value.strip_prefix("hex:") {
            Some(digits) if scalars::bytes(&format!("\\x{digits}"), &mut bytes) => {}
            Some(_) => {
                return Err(Error::invalid(format!("option '{option}' does not take the value '{value}'"))
                    .with_hint("After 'hex:', write two hexadecimal digits for each byte."));
            }
            None => bytes.extend_from_slice(value.as_bytes()),
        }
        Ok((!bytes.is_empty() && Producer::of(spec) == Producer::Debezium).then(|| Self::new(&bytes)))
    }

    fn new(bytes: &[u8]) -> Self {
        let text = &*String::from_utf8_lossy(bytes);
        let numbers: Vec<i64> = bytes.iter().map(|byte| (*byte as i8).into()).collect();
        let mut spellings = vec![
            text.to_owned(),
            scalars::base64(bytes),
            serde_json::json!([text]).to_string(),
            serde_json::json!({ text: text }).to_string(),
            serde_json::json!(numbers).to_string(),
        ];
        if text == DEFAULT_PLACEHOLDER {
            spellings.push(DEFAULT_PLACEHOLDER_UUID.to_owned());
            spellings.push(serde_json::json!([DEFAULT_PLACEHOLDER_UUID]).to_string());
        }
        let spellings = spellings.into_iter().map(String::into_bytes).chain([bytes.to_vec()]).collect();
        let points = PLACEHOLDER_POINTS.map(|[x, y]| [&POINT_HEADER[..], &x.to_le_bytes(), &y.to_le_bytes()].concat());
        let points = points.into_iter().flat_map(|point| [scalars::base64(&point).into_bytes(), point]).collect();
        Self { text: text.to_owned(), numbers, spellings, points }
    }

    /// Returns whether `image`, which was decoded as the current row, has the placeholder in `column`.
    #[inline]
    pub(super) fn is_in_image(&self, event: &impl ChangeEvent, image: Image, column: &Column, rows: &Rows) -> bool {
        self.is_in(column, rows.len()) || (rows.misfits.found_placeholder && self.is_in_field(event, image, column))
    }

    /// Searches the encoded field, because a column whose type cannot hold the placeholder has NULL in its place.
    #[cold]
    fn is_in_field(&self, event: &impl ChangeEvent, image: Image, column: &Column) -> bool {
        let text = self.text.as_bytes();
        let mut is_found = false;
        event.all_fields(image, |field| {
            is_found = field.name == column.name() && field.encoded.windows(text.len()).any(|part| part == text);
            !is_found
        });
        is_found && !column.is_text()
    }

    #[inline]
    fn is_in(&self, column: &Column, row: usize) -> bool {
        match &column.values {
            Values::Texts(bytes, ends) | Values::Bytes(bytes, ends) => {
                let value = &bytes[span(ends, row)];
                self.spellings.iter().any(|spelling| spelling == value)
            }
            Values::Lists(elements, ends) => self.is_in_elements(elements, span(ends, row)),
            Values::Maps(entries, ends) => self.is_in_elements(&entries[0], span(ends, row)),
            Values::Rows(fields) => !column.is_null(row) && fields.all.iter().any(|field| self.is_point(field, row)),
            _ => false,
        }
    }

    fn is_point(&self, field: &Column, row: usize) -> bool {
        let (Values::Texts(bytes, ends) | Values::Bytes(bytes, ends)) = &field.values else { return false };
        field.name() == "wkb" && self.points.iter().any(|point| *point == bytes[span(ends, row)])
    }

    /// Returns whether the value is an array with one `true` per byte of the placeholder. A real array can look the
    /// same.
    #[inline]
    pub(super) fn may_be_in(&self, column: &Column, row: usize) -> bool {
        let Values::Lists(elements, ends) = &column.values else { return false };
        let Values::Booleans(values) = &elements.values else { return false };
        span(ends, row).map(|index| values.get_bit(index)).eq(self.numbers.iter().map(|number| *number != 0))
    }

    /// Returns whether a collection is the placeholder. A numeric array has one element per byte of it, and other
    /// collections have it as their only element.
    fn is_in_elements(&self, elements: &Column, span: Range<usize>) -> bool {
        let numbers = || self.numbers.iter().copied();
        match (&elements.values, elements.data_type()) {
            (Values::Integers(values, Count::Ones(_) | Count::Days), _) => values[span] == self.numbers,
            // Times have been converted from the unit of the event to that of the column.
            (Values::Integers(values, _), _) => [1, 1_000, 1_000_000, 1_000_000_000].into_iter().any(|factor| {
                let values = || values[span.clone()].iter().copied();
                values().eq(numbers().map(|number| number * factor))
                    || values().eq(numbers().map(|number| number.div_euclid(factor)))
            }),
            (Values::Floats(values), _) => values[span].iter().copied().eq(numbers().map(|number| number as f64)),
            // The bytes are the unscaled values in the scale of the database, which may be less than that of the column.
            (Values::Decimals(values), DataType::Decimal128(_, scale)) => {
                let is_scaled_by = |factor: i128| {
                    values[span.clone()]
                        .iter()
                        .copied()
                        .eq(numbers().map(|number| factor.saturating_mul(number.into())))
                };
                span.len() == self.numbers.len() && (0..=*scale).map(scalars::power).any(is_scaled_by)
            }
            _ => span.len() == 1 && self.is_in(elements, span.start),
        }
    }

    /// Builds the error for a placeholder whose real value is not in the event. The record is well formed, so it is
    /// never skipped.
    pub(super) fn unavailable(&self, column: &Column) -> DecodeError {
        let reason = format!("the event has the placeholder '{}' instead of an unchanged long value", self.text);
        DecodeError::of(reason).within(column.name()).of_table().with_hint(
            "In PostgreSQL, run ALTER TABLE … REPLICA IDENTITY FULL. Or enable Debezium's ReselectColumnsPostProcessor, or do not \
             read this column.",
        )
    }
}

/// Returns whether `text` is Debezium's zero value for a string, JSON, UUID, decimal or zoned timestamp.
pub(in crate::format) fn is_zero_text(text: &[u8]) -> bool {
    let is_zero = |digits: &[u8]| digits.iter().all(|byte| matches!(byte, b'0' | b'.' | b'-' | b':' | b'Z'));
    matches!(text, b"{}" | b"AA==") || is_zero(text.strip_prefix(b"1970-01-01T").unwrap_or(text))
}

/// Normalises producer-specific notations: MySQL's `1` for TRUE, GoldenGate's `1994-09-30:15:33:00`, and Debezium's
/// `10:15:30Z` and `2020-04-01Z`.
pub(super) fn standard_spelling(column: &Column, value: &str) -> Option<String> {
    match (&column.values, value) {
        (Values::Booleans(_), "0") => Some("false".to_owned()),
        (Values::Booleans(_), "1") => Some("true".to_owned()),
        (Values::Integers(_, Count::Days | Count::Instants(_)), _) if value.as_bytes().get(10) == Some(&b':') => {
            Some(value.replacen(':', " ", 1))
        }
        (Values::Integers(_, Count::Days | Count::TimeOfDay(_)), _) => value.strip_suffix('Z').map(str::to_owned),
        _ => None,
    }
}

impl Column {
    /// Returns whether the value is NULL or the zero value of its type.
    #[inline]
    pub(super) fn is_blank(&self, row: usize) -> bool {
        self.is_null(row)
            || match &self.values {
                Values::Booleans(values) => !values.get_bit(row),
                Values::Integers(values, _) => values[row] == 0,
                Values::Floats(values) => values[row] == 0.0,
                Values::Decimals(values) => values[row] == 0,
                Values::Texts(bytes, ends) => is_zero_text(&bytes[span(ends, row)]),
                Values::Bytes(_, ends) | Values::Lists(_, ends) | Values::Maps(_, ends) => span(ends, row).is_empty(),
                Values::Rows(_) => false,
            }
    }

    /// Feeds the value to a hasher, consistently with [`Column::has_equal_values`].
    pub(super) fn hash_value(&self, row: usize, hasher: &mut impl Hasher) {
        self.is_null(row).hash(hasher);
        if self.is_null(row) {
            return;
        }
        match &self.values {
            Values::Booleans(values) => values.get_bit(row).hash(hasher),
            Values::Integers(values, _) => values[row].hash(hasher),
            Values::Floats(values) => values[row].to_bits().hash(hasher),
            Values::Decimals(values) => values[row].hash(hasher),
            Values::Texts(bytes, ends) | Values::Bytes(bytes, ends) => bytes[span(ends, row)].hash(hasher),
            Values::Rows(fields) => fields.all.iter().for_each(|field| field.hash_value(row, hasher)),
            Values::Lists(elements, ends) => span(ends, row).for_each(|index| elements.hash_value(index, hasher)),
            Values::Maps(entries, ends) => {
                for part in entries.iter() {
                    span(ends, row).for_each(|index| part.hash_value(index, hasher));
                }
            }
        }
    }

    /// Returns whether two rows hold the same value. Two NULLs are equal.
    pub(super) fn has_equal_values(&self, left: usize, right: usize) -> bool {
        if self.is_null(left) || self.is_null(right) {
            return self.is_null(left) && self.is_null(right);
        }
        let has_equal_elements = |elements: &Self, ends: &[i32]| {
            span(ends, left).len() == span(ends, right).len()
                && span(ends, left).zip(span(ends, right)).all(|(left, right)| elements.has_equal_values(left, right))
        };
        match &self.values {
            Values::Booleans(values) => values.get_bit(left) == values.get_bit(right),
            Values::Integers(values, _) => values[left] == values[right],
            Values::Floats(values) => values[left].to_bits() == values[right].to_bits(),
            Values::Decimals(values) => values[left] == values[right],
            Values::Texts(bytes, ends) | Values::Bytes(bytes, ends) => {
                bytes[span(ends, left)] == bytes[span(ends, right)]
            }
            Values::Rows(fields) => fields.all.iter().all(|field| field.has_equal_values(left, right)),
            Values::Lists(elements, ends) => has_equal_elements(elements, ends),
            Values::Maps(entries, ends) => entries.iter().all(|part| has_equal_elements(part, ends)),
        }
    }
}

/// Returns the range of the bytes or elements of a row.
#[inline]
fn span(ends: &[i32], row: usize) -> Range<usize> {
    ends[row] as usize..ends[row + 1] as usize
}
