//! The decoder of the `json` format. An object is one row, and an array of objects is several rows.
//!
//! Fields are matched by name. Unknown fields are skipped, and missing fields are NULL unless the table requires them.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use arrow_schema::{DataType, SchemaRef};
use weir_connector_kinds::formats::{
    DATE_UNIT, DECLARED_FIELDS, JSON_DATE_ORDER, JSON_STRICT, TIME_UNIT, TIMESTAMP_UNIT,
};
use weir_dataflow::element::RowOp;
use weir_formats::dates::DateOrder;
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::ConnectorSpec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::absent_columns::RowPlace;
use super::columns::{Count, ValueEncoding, Values};
use super::json_text::{Cursor, push_without_blanks};
use super::members::{Member, MemberPosition, next_known};
use super::registry::SchemaType;
use super::registry::frame::Frame;
use super::row_filter::Verdict;
use super::rows::{Decoder, Misfits, Read, Rows};
use super::times::{SECONDS_A_DAY, Units};
use super::{Column, Columns, DecodeError, check_types, is_scalar};

/// The option that skips malformed records.
pub(crate) const IGNORE_ERRORS: &str = "json.ignore-parse-errors";

/// Returns whether JSON can represent `data_type`.
pub(super) fn has_type(data_type: &DataType) -> bool {
    is_scalar(data_type) || matches!(data_type, DataType::Struct(_) | DataType::List(_) | DataType::Map(..))
}

/// Returns the units that a table declares for numbers in date and time columns.
pub(super) fn numbers(spec: &ConnectorSpec) -> ValueEncoding {
    let per_day = |option: &str| match spec.text(option)? {
        "d" => Some(1),
        "s" => Some(SECONDS_A_DAY),
        "ms" => Some(SECONDS_A_DAY * 1000),
        "us" => Some(SECONDS_A_DAY * 1_000_000),
        "ns" => Some(SECONDS_A_DAY * 1_000_000_000),
        _ => None,
    };
    let timestamp = per_day(TIMESTAMP_UNIT);
    ValueEncoding::Counting(Units { date: per_day(DATE_UNIT), time: per_day(TIME_UNIT).or(timestamp), timestamp })
}

/// Returns the hint for a number that does not fit a date or time column.
fn unit_hint(column: &Column) -> String {
    let option =
        if matches!(column.values, Values::Integers(_, Count::TimeOfDay(_))) { TIME_UNIT } else { TIMESTAMP_UNIT };
    format!("Set '{option}' to the unit of such numbers: 's', 'ms', 'us' or 'ns'.")
}

/// Creates a JSON decoder for a table.
///
/// # Errors
/// `UNSUPPORTED` if JSON cannot represent a column; `INVALID_ARGUMENT` for conflicting options.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    check_types("json", &schema, has_type)?;
    let date_order = DateOrder::of(spec, JSON_DATE_ORDER);
    let objects = Objects { is_complete: spec.needs_all_fields()?, date_order, ..Objects::default() };
    let mut decoder = Decoder::new(spec, Some(IGNORE_ERRORS), schema, Box::new(objects))?;
    decoder.expect(numbers(spec));
    decoder.watch_absent_columns(RowPlace::Root, |_| true);
    if spec.boolean(JSON_STRICT, false)? {
        let declared = spec.text_setting(&DECLARED_FIELDS).and_then(|fields| serde_json::from_str(fields).ok());
        decoder.make_strict(&declared.unwrap_or_default());
    }
    Ok(decoder)
}

/// Reads objects into columns.
#[derive(Default)]
pub(super) struct Objects {
    /// Whether every column must have a field, even if its value is null.
    is_complete: bool,
    date_order: Option<DateOrder>,
    /// A scratch buffer for unescaped strings.
    text: String,
    seed: HashSeed,
    /// A scratch buffer for the hashes of a map's keys.
    key_hashes: Vec<u64>,
    /// Set when an object has no member for some column. Change formats reset and read it to detect partial rows.
    pub(super) lacked_column: bool,
    /// The distinct warnings about units so far. The first `raised_warnings` of them have been raised.
    unit_warnings: Vec<&'static str>,
    raised_warnings: usize,
}

/// A random seed, which keeps the input from choosing keys with equal hashes.
struct HashSeed(u64);

impl Default for HashSeed {
    fn default() -> Self {
        Self(RandomState::new().hash_one(()))
    }
}

fn has_duplicates(hashes: &[u64]) -> bool {
    const COMPARED_MAX: usize = 16;
    if hashes.len() <= COMPARED_MAX {
        return (1..hashes.len()).any(|index| hashes[..index].contains(&hashes[index]));
    }
    let mut sorted = hashes.to_vec();
    sorted.sort_unstable();
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}

impl Read for Objects {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        self.read_text(text(record).map_err(|flaw| framed_or(flaw, record))?, rows)
    }

    fn read_text(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        if !text.starts_with("{\"") {
            if !text.is_empty() && text.trim_ascii().is_empty() {
                return Ok(());
            }
            if matches!(text.trim(), "[" | "{") {
                return Err(DecodeError::of("the object continues on the next line").with_hint(
                    "For files, set 'json.multi-line' = 'true'. Otherwise write one object per line, for example \
                     with `jq -c`, or `jq -c '.[]'` for an array.",
                ));
            }
        }
        let mut cursor = Cursor::new(text);
        match cursor.peek() {
            Some(b'{') => self.row(&mut cursor, rows)?,
            Some(b'[') => {
                cursor.pass();
                while cursor.has_element()? {
                    self.row(&mut cursor, rows)?;
                }
            }
            _ => return Err(framed_or(DecodeError::of("not a JSON object"), text.as_bytes())),
        }
        self.raise_warnings(rows);
        if !cursor.rest().is_empty() && cursor.peek().is_some() {
            Err(DecodeError::of("not exactly one JSON object"))
        } else {
            Ok(())
        }
    }
}

/// Returns `flaw`, unless the record is JSON after the id of a schema.
#[cold]
fn framed_or(flaw: DecodeError, record: &[u8]) -> DecodeError {
    match Frame::prefixed(SchemaType::Json, record) {
        Some(Frame { id, payload: [b'{' | b'[', ..], .. }) => {
            DecodeError::of(format!("the record begins with the id of schema {id} in a schema registry"))
                .with_hint("Set 'format' = 'json-registry', and 'json-registry.url' to the schema registry.")
        }
        _ => flaw,
    }
}

/// Validates a record as UTF-8 and returns it as a string.
pub(super) fn text(record: &[u8]) -> Result<&str, DecodeError> {
    simdutf8::basic::from_utf8(record).map_err(|_| {
        DecodeError::of("the data is not valid UTF-8")
            .with_hint("Save the data in UTF-8, for example with `iconv -f WINDOWS-1252 -t UTF-8`.")
    })
}

impl Objects {
    /// Raises the warnings about the values that were read since the last call.
    #[inline(always)]
    pub(super) fn raise_warnings(&mut self, rows: &mut Rows) {
        if self.raised_warnings < self.unit_warnings.len() {
            rows.warnings.extend(&self.unit_warnings[self.raised_warnings..]);
            self.raised_warnings = self.unit_warnings.len();
        }
    }

    #[inline(always)]
    fn row(&mut self, cursor: &mut Cursor<'_>, rows: &mut Rows) -> Result<(), DecodeError> {
        if cursor.peek() != Some(b'{') {
            return Err(DecodeError::of("not a JSON object"));
        }
        let at = rows.len();
        let start = *cursor;
        rows.misfits.verdict = Verdict::Open;
        self.object(&mut rows.columns, at, cursor, &mut rows.misfits)?;
        if rows.misfits.verdict == Verdict::Void {
            // The value that ruled the row out may have been replaced, so the omitted strings may be needed.
            rows.columns.truncate(at);
            cursor.go_to(start);
            self.object(&mut rows.columns, at, cursor, &mut rows.misfits)?;
        }
        rows.end(RowOp::Insert)
    }

    /// Decodes the object at the cursor into row `at`, which must be the current length of the columns.
    pub(super) fn object(
        &mut self,
        columns: &mut Columns,
        at: usize,
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        // The loop never takes the address of this cursor, so it stays in registers.
        let mut here = cursor.advanced(1);
        let mut expected = columns.members.as_slice();
        let mut members = 0;
        let mut filled = 0;
        while let Some((known, later, (value, first))) = next_known(expected, here, members == 0) {
            if let Member::Column(place) = known.member {
                let column = &mut columns.all[place];
                if column.len() > at {
                    break;
                }
                if let Some(after) = column.push_plain(value, first, misfits.verdict) {
                    here.go_to(after);
                } else {
                    cursor.go_to(value);
                    if let (b'{', Values::Rows(fields)) = (first, &mut column.values) {
                        fields.pad(at);
                        self.object(fields, at, cursor, misfits).map_err(|flaw| flaw.within(column.name()))?;
                        column.valid_if(true);
                    } else {
                        self.any_value(column, cursor, misfits)?;
                    }
                    here.go_to(*cursor);
                }
                column.apply_filter(&mut misfits.verdict);
                filled += 1;
            } else if let Some(after) = value.plain_value(first) {
                here.go_to(after);
            } else {
                cursor.go_to(value);
                cursor.pass_value()?;
                here.go_to(*cursor);
            }
            members += 1;
            expected = later;
        }
        if filled == columns.all.len() && here.rest().first() == Some(&b'}') {
            cursor.go_to(here.advanced(1));
            return Ok(());
        }
        cursor.go_to(here);
        let position = MemberPosition { members, next: columns.members.len() - expected.len() };
        self.other_members(columns, at, position, filled, cursor, misfits)
    }

    /// Decodes the rest of an object whose members up to `position` were known and filled `filled` columns.
    #[inline(never)]
    fn other_members(
        &mut self,
        columns: &mut Columns,
        at: usize,
        mut position: MemberPosition,
        mut filled: usize,
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        while let Some(found) = columns.member(&mut position, cursor, &mut self.text)? {
            let Member::Column(place) = found else {
                cursor.pass_value()?;
                continue;
            };
            let column = &mut columns.all[place];
            if column.len() > at {
                // For a duplicate field name, the last value wins.
                column.truncate(at);
                if misfits.verdict == Verdict::Dropped {
                    misfits.verdict = Verdict::Void;
                }
            } else {
                filled += 1;
            }
            self.value(column, cursor, misfits)?;
            column.apply_filter(&mut misfits.verdict);
        }
        if filled == columns.all.len() {
            return Ok(());
        }
        self.lacked_column = true;
        if self.is_complete {
            check_complete(columns, at)?;
        }
        columns.all.iter_mut().filter(|column| column.len() == at).try_for_each(Column::push_null)
    }

    #[inline(always)]
    pub(super) fn value(
        &mut self,
        column: &mut Column,
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        if let Some(first) = cursor.peek()
            && let Some(after) = column.push_plain(*cursor, first, misfits.verdict)
        {
            cursor.go_to(after);
            return Ok(());
        }
        self.any_value(column, cursor, misfits)
    }

    /// The slow path of [`Objects::value`].
    #[inline(never)]
    fn any_value(
        &mut self,
        column: &mut Column,
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        match cursor.peek() {
            Some(b'"') => {
                let text = cursor.string(&mut self.text)?;
                let fits = column.push_text(text) || column.push_regional_date(text, self.date_order);
                if fits { Ok(()) } else { misfits.handle(column, text) }
            }
            Some(b'{' | b'[') => self.nested(column, cursor, misfits),
            _ => self.word(column, cursor, misfits),
        }
    }

    fn word(&mut self, column: &mut Column, cursor: &mut Cursor<'_>, misfits: &mut Misfits) -> Result<(), DecodeError> {
        let word = cursor.word()?;
        let fits = match word {
            "null" => return column.push_null(),
            "true" | "false" => column.push_boolean(word == "true"),
            number => column.push_number(number),
        };
        if fits {
            if let Some(warning) = column.unit_warning()
                && !self.unit_warnings.contains(&warning)
            {
                self.unit_warnings.push(warning);
            }
            return Ok(());
        }
        misfits.handle(column, word).map_err(|flaw| {
            if column.is_temporal() && !column.is_strict { flaw.with_hint(unit_hint(column)) } else { flaw }
        })
    }

    /// Decodes an object or an array into `column`.
    #[inline(never)]
    fn nested(
        &mut self,
        column: &mut Column,
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let at = column.len();
        let is_object = cursor.peek() == Some(b'{');
        let read = match &mut column.values {
            Values::Rows(columns) if is_object => {
                columns.pad(at);
                self.object(columns, at, cursor, misfits)
            }
            Values::Maps(entries, _) if is_object => self.entries(entries, cursor, misfits),
            Values::Lists(elements, _) if !is_object => {
                cursor.pass();
                loop {
                    match cursor.has_element() {
                        Ok(true) => {}
                        Ok(false) => break Ok(()),
                        Err(flaw) => break Err(flaw),
                    }
                    if let Err(flaw) = self.value(elements, cursor, misfits) {
                        break Err(flaw);
                    }
                }
            }
            _ => {
                let value = cursor.skip()?;
                if !column.is_text() {
                    return if column.push_variable_scale(value) { Ok(()) } else { misfits.handle(column, value) };
                }
                self.text.clear();
                push_without_blanks(value, &mut self.text);
                column.push_text(&self.text);
                return Ok(());
            }
        };
        read.map_err(|flaw| flaw.within(column.name()))?;
        column.end_nested();
        Ok(())
    }

    /// Decodes the entries of a map. For a duplicate key, the last value wins.
    fn entries(
        &mut self,
        entries: &mut [Column; 2],
        cursor: &mut Cursor<'_>,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let [keys, values] = entries;
        let first = keys.len();
        let start = *cursor;
        let mut names = std::mem::take(&mut self.key_hashes);
        names.clear();
        cursor.pass();
        while let Some(name) = cursor.name(&mut self.text)? {
            names.push(xxh3_64_with_seed(name.as_bytes(), self.seed.0));
            if !keys.push_text(name) {
                return Err(keys.misfit(name));
            }
            self.value(values, cursor, misfits)?;
        }
        if !has_duplicates(&names) {
            self.key_hashes = names;
            return Ok(());
        }
        let last: HashMap<u64, usize> = names.iter().copied().zip(0..).collect();
        // Duplicates are rare, so roll back and parse the map again.
        keys.truncate(first);
        values.truncate(first);
        *cursor = start;
        cursor.pass();
        for (place, hash) in names.iter().enumerate() {
            let Some(name) = cursor.name(&mut self.text)? else { break };
            if last.get(hash) == Some(&place) {
                keys.push_text(name);
                self.value(values, cursor, misfits)?;
            } else {
                cursor.skip()?;
            }
        }
        cursor.name(&mut self.text).map(drop)
    }
}

/// Rejects a record that lacks a column. In an upsert table, a delete needs only the key and the delete marker, and
/// other records omit the marker.
fn check_complete(columns: &Columns, at: usize) -> Result<(), DecodeError> {
    let is_mark = |column: &&Column| column.name() == DELETED_COLUMN;
    if columns.all.iter().find(is_mark).is_some_and(|mark| mark.len() > at) {
        return Ok(());
    }
    match columns.all.iter().find(|column| column.len() == at && !is_mark(column)) {
        Some(missing) => Err(DecodeError::of(format!("the field '{}' is missing", missing.name()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod syntax_tests;

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;
    use arrow_schema::{Field, Fields};
    use proptest::prelude::*;
    use weir_dataflow::element::RowOp;

    use crate::format::rows::Decoder;
    use crate::format::tests::{json_decoder, read};

    fn columns() -> Vec<Field> {
        use arrow_schema::DataType::{Float64, Int64, Struct, Utf8};
        let nested = Fields::from(vec![Field::new("a", Int64, true), Field::new("c", Utf8, true)]);
        vec![
            Field::new("a", Int64, true),
            Field::new("b", Utf8, true),
            Field::new("f", Float64, true),
            Field::new("n", Struct(nested), true),
        ]
    }

    fn decoder() -> Decoder {
        json_decoder(columns(), &[super::IGNORE_ERRORS].map(|option| (option, "true")))
    }

    #[test]
    fn a_timestamp_that_may_count_another_unit_raises_one_warning() {
        let warnings = |numbers: &[i64], options: &[(&str, &str)]| -> Vec<String> {
            let column =
                Field::new("t", arrow_schema::DataType::Timestamp(arrow_schema::TimeUnit::Microsecond, None), true);
            let records: Vec<String> = numbers.iter().map(|number| format!("{{\"t\":{number}}}")).collect();
            let records: Vec<&str> = records.iter().map(String::as_str).collect();
            let decoded = read(&mut json_decoder(vec![column], options), &records).unwrap();
            decoded.warnings.into_iter().map(|warning| warning.location).collect()
        };
        // 2026, 1955 and the end of 9999 in microseconds, and a small number.
        assert!(
            warnings(&[1_769_853_600_000_000, -473_385_600_000_000, 253_402_300_799_999_999, 1000], &[]).is_empty()
        );
        // 1899-12-30 and 2101-01-01 in milliseconds, and 1971 in nanoseconds.
        for number in [-2_209_161_600_000, 4_133_980_800_000, 31_536_000_000_000_000] {
            assert_eq!(warnings(&[0, number, number], &[]), ["record 1"], "{number}");
            assert!(warnings(&[number], &[("json.timestamp-unit", "us")]).is_empty(), "{number}");
        }
    }

    #[test]
    fn regional_dates_are_read_in_the_declared_order() {
        let days = |options: &[(&str, &str)]| {
            let column = Field::new("d", arrow_schema::DataType::Date32, true);
            let decoded = read(&mut json_decoder(vec![column], options), &[r#"{"d":"02/01/1970"}"#]).ok()?;
            Some(decoded.rows.column(0).as_primitive::<arrow::datatypes::Date32Type>().value(0))
        };
        assert_eq!(["DMY", "MDY", "YMD"].map(|order| days(&[("json.date-order", order)])), [Some(1), Some(31), None]);
        assert_eq!(days(&[]), None);
    }

    /// Generates JSON values of various lengths, including escapes, fractions and invalid values.
    fn value() -> impl Strategy<Value = String> {
        prop_oneof![
            "-?[0-9]{1,20}(\\.[0-9]|e1)?",
            "\"[a-zé]{0,40}(\\\\\\\\|\\\\\"|\\\\u00e9)?[a-z]{0,9}\"",
            prop_oneof![Just("null"), Just("true"), Just("[1, \"]\"]"), Just("{\"a\":1}"), Just("1x"), Just("\"")]
                .prop_map(str::to_owned),
        ]
    }

    fn object(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
        let name =
            prop::sample::select(vec!["\"a\":", "\"b\":", "\"b\" : ", "\"f\":", "\"n\":", "\"\\u0061\":", "\"x\":"]);
        prop::collection::vec((name, value), 0..6).prop_map(|members| {
            let members: Vec<String> = members.into_iter().map(|(name, value)| format!("{name}{value}")).collect();
            format!("{{{}}}", members.join(","))
        })
    }

    proptest! {
        #[test]
        fn strings_and_integers_match_a_reference_parser(
            members in prop::collection::vec(
                (prop::sample::select(vec!["b", "x", "a name of more than sixteen bytes"]), "\\PC{0,50}[\"\\\\\n]{0,2}"),
                0..4,
            ),
            number in (any::<i64>(), 0..64).prop_map(|(bits, fewer)| bits >> fewer),
            place in 0_usize..4,
            blank in " ?",
        ) {
            let mut members: Vec<String> =
                members.iter().map(|(name, text)| format!("\"{name}\":{blank}{}", serde_json::json!(text))).collect();
            members.insert(place.min(members.len()), format!("\"a\":{blank}{number}"));
            let record = format!("{{{}}}", members.join(&format!(",{blank}")));
            let plain: serde_json::Value = serde_json::from_str(&record).unwrap();
            let rows = read(&mut decoder(), &[&record, &record]).unwrap().rows;
            let numbers: Vec<_> = rows.column(0).as_primitive::<Int64Type>().iter().collect();
            prop_assert_eq!(numbers, [plain["a"].as_i64(); 2]);
            prop_assert_eq!(rows.column(1).as_string::<i32>().iter().collect::<Vec<_>>(), [plain["b"].as_str(); 2]);
        }

        /// The decoder caches the layout of earlier records, which must not affect the result.
        #[test]
        fn decoding_does_not_depend_on_earlier_records(
            records in prop::collection::vec(object(prop_oneof![3 => value(), 1 => object(value())]), 1..12),
        ) {
            let records: Vec<&str> = records.iter().map(String::as_str).collect();
            let together = read(&mut decoder(), &records).unwrap();
            let alone: Vec<_> = records.iter().map(|record| read(&mut decoder(), &[record]).unwrap()).collect();
            let rows = arrow::compute::concat_batches(&together.rows.schema(), alone.iter().map(|one| &one.rows)).unwrap();
            prop_assert_eq!(&together.rows, &rows);
            prop_assert_eq!(together.misfits, alone.iter().map(|one| one.misfits).sum::<usize>());
            prop_assert_eq!(together.skipped, alone.iter().map(|one| one.skipped).sum::<usize>());
            prop_assert!(together.ops.is_none_or(|ops| ops.iter().all(|op| *op == RowOp::Insert as u8)));
        }
    }
}
