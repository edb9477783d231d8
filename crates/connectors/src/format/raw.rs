//! The `raw` format, in which the bytes of a record are the value of the table's only column.

use std::borrow::Cow;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type};
use arrow_schema::{DataType, SchemaRef};
use weir_connector_kinds::formats::RAW_IGNORE_ERRORS;
use weir_dataflow::element::RowOp;
use weir_formats::charset::Charset;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::columns::Values;
use super::rows::{Decoder, Read, Rows};
use super::{DecodeError, Encode, Records, check_types};

const REPLACED_BYTES: &str = "a record is not valid UTF-8, and is read with U+FFFD in place of the invalid bytes; if all input \
    has another encoding, set 'raw.charset'";

/// The byte encoding of strings and numbers.
#[derive(Clone, Copy, Debug)]
struct Bytes {
    charset: Charset,
    is_little_endian: bool,
    /// See [`RAW_IGNORE_ERRORS`].
    ignores_errors: bool,
}

impl Bytes {
    fn new(spec: &ConnectorSpec) -> Result<Self> {
        let charset = Charset::of(spec, "raw.charset")?;
        let is_little_endian = spec.text("raw.endianness") == Some("little-endian");
        Ok(Self { charset, is_little_endian, ignores_errors: spec.boolean(RAW_IGNORE_ERRORS, false)? })
    }

    /// Returns the characters of a record.
    fn text<'r>(self, record: &'r [u8], rows: &mut Rows) -> Result<Cow<'r, str>, DecodeError> {
        match self.charset.decode(record) {
            Some(text) => Ok(text),
            None if self.ignores_errors => {
                rows.warn_once(REPLACED_BYTES);
                Ok(String::from_utf8_lossy(record))
            }
            None => Err(DecodeError::of("the data is not valid UTF-8").with_hint(format!(
                "To replace the invalid bytes with U+FFFD, set '{RAW_IGNORE_ERRORS}' = 'true', with which a failed job can \
                 resume. If all input is in Latin-1 or comes from Windows, set 'raw.charset' = 'windows-1252' and read it again."
            ))),
        }
    }

    /// Returns the record's bytes in big-endian order, or `None` if it is not `N` bytes long.
    fn number<const N: usize>(self, record: &[u8]) -> Option<[u8; N]> {
        let mut bytes: [u8; N] = record.try_into().ok()?;
        if self.is_little_endian {
            bytes.reverse();
        }
        Some(bytes)
    }

    fn push_number<const N: usize>(self, mut bytes: [u8; N], out: &mut Vec<u8>) {
        if self.is_little_endian {
            bytes.reverse();
        }
        out.extend_from_slice(&bytes);
    }
}

fn check(schema: &SchemaRef) -> Result<()> {
    if schema.fields().len() != 1 {
        let what = format!("format 'raw' requires exactly one column, not {}", schema.fields().len());
        return Err(Error::new(Code::Unsupported, what));
    }
    check_types("raw", schema, |data_type| {
        data_type.is_signed_integer()
            || matches!(
                data_type,
                DataType::Utf8 | DataType::Binary | DataType::Boolean | DataType::Float32 | DataType::Float64
            )
    })
}

/// Returns the delimiter between the strings of a record, if the table sets one. The option may use the escapes `\r`,
/// `\n` and `\t`.
fn delimiter(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Option<String>> {
    const OPTION: &str = "raw.line-delimiter";
    let Some(written) = spec.text(OPTION) else { return Ok(None) };
    let delimiter = written.replace("\\r", "\r").replace("\\n", "\n").replace("\\t", "\t");
    if delimiter.is_empty() || *schema.field(0).data_type() != DataType::Utf8 {
        return Err(Error::invalid(format!("option '{OPTION}' cannot be '{written}'"))
            .with_detail("The delimiter separates strings in a column of type STRING."));
    }
    Ok(Some(delimiter))
}

/// Creates a decoder for a table's rows.
///
/// # Errors
/// `UNSUPPORTED` unless there is exactly one column of a supported type; `INVALID_ARGUMENT` for an unknown charset.
pub(super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    check(&schema)?;
    let raw = Raw { bytes: Bytes::new(spec)?, delimiter: delimiter(spec, &schema)? };
    Decoder::new(spec, Some(RAW_IGNORE_ERRORS), schema, Box::new(raw))
}

/// Decodes records that hold one value, or several delimited strings.
struct Raw {
    bytes: Bytes,
    delimiter: Option<String>,
}

impl Read for Raw {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        let Some(delimiter) = &self.delimiter else { return self.bytes.read(record, rows) };
        let text = self.bytes.text(record, rows)?;
        // A trailing delimiter does not start another row.
        let text = text.strip_suffix(delimiter.as_str()).unwrap_or(&text);
        text.split(delimiter.as_str()).try_for_each(|part| {
            rows.columns.all.iter_mut().for_each(|column| _ = column.push_text(part));
            rows.end(RowOp::Insert)
        })
    }
}

impl Bytes {
    fn read(self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        let is_text = rows.columns.all.first().is_some_and(|column| column.is_text());
        let text = is_text.then(|| self.text(record, rows)).transpose()?;
        let Some(column) = rows.columns.all.first_mut() else { return Err(DecodeError::of("there is no column")) };
        let fits = match (&column.values, column.data_type()) {
            (Values::Texts(..), _) => text.is_some_and(|text| column.push_text(&text)),
            (Values::Bytes(..), _) => column.push_bytes(record),
            (_, DataType::Boolean) => matches!(record, [0 | 1]) && column.push_boolean(record == [1]),
            (_, DataType::Int8) => {
                self.number(record).is_some_and(|n| column.push_integer(i8::from_be_bytes(n).into()))
            }
            (_, DataType::Int16) => {
                self.number(record).is_some_and(|n| column.push_integer(i16::from_be_bytes(n).into()))
            }
            (_, DataType::Int32) => {
                self.number(record).is_some_and(|n| column.push_integer(i32::from_be_bytes(n).into()))
            }
            (_, DataType::Int64) => self.number(record).is_some_and(|n| column.push_integer(i64::from_be_bytes(n))),
            (_, DataType::Float32) => {
                self.number(record).is_some_and(|n| column.push_float(f32::from_be_bytes(n).into()))
            }
            _ => self.number(record).is_some_and(|n| column.push_float(f64::from_be_bytes(n))),
        };
        if !fits {
            let hint =
                "The format 'raw' reads numbers in binary. If the records are text, declare the column as STRING.";
            rows.misfits.handle(column, &bytes(record.len())).map_err(|flaw| flaw.with_hint(hint))?;
        }
        rows.end(RowOp::Insert)
    }
}

fn bytes(count: usize) -> String {
    if count == 1 { "the byte".to_owned() } else { format!("a record of {count} bytes") }
}

/// Encodes the values of a table's only column.
pub(super) struct RawEncoder {
    bytes: Bytes,
    delimiter: String,
}

impl RawEncoder {
    pub(super) fn new(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Self> {
        check(schema)?;
        Ok(Self { bytes: Bytes::new(spec)?, delimiter: delimiter(spec, schema)?.unwrap_or_default() })
    }
}

impl Encode for RawEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        let column = rows.column(0).as_ref();
        let format = self.bytes;
        for row in 0..column.len() {
            let start = out.bytes.len();
            let bytes = &mut out.bytes;
            // As in Flink, NULL is encoded as an empty value.
            if column.is_valid(row) {
                match column.data_type() {
                    DataType::Utf8 => format.charset.encode(column.as_string::<i32>().value(row), bytes),
                    DataType::Binary => bytes.extend_from_slice(column.as_binary::<i32>().value(row)),
                    DataType::Boolean => bytes.push(u8::from(column.as_boolean().value(row))),
                    DataType::Int8 => bytes.push(column.as_primitive::<Int8Type>().value(row) as u8),
                    DataType::Int16 => {
                        format.push_number(column.as_primitive::<Int16Type>().value(row).to_be_bytes(), bytes);
                    }
                    DataType::Int32 => {
                        format.push_number(column.as_primitive::<Int32Type>().value(row).to_be_bytes(), bytes);
                    }
                    DataType::Int64 => {
                        format.push_number(column.as_primitive::<Int64Type>().value(row).to_be_bytes(), bytes);
                    }
                    DataType::Float32 => {
                        format.push_number(column.as_primitive::<Float32Type>().value(row).to_be_bytes(), bytes);
                    }
                    DataType::Float64 => {
                        format.push_number(column.as_primitive::<Float64Type>().value(row).to_be_bytes(), bytes);
                    }
                    other => return Err(Error::internal(format!("format 'raw' does not support type {other}"))),
                }
            }
            if !self.delimiter.is_empty() {
                format.charset.encode(&self.delimiter, bytes);
            }
            out.end_line(start);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BooleanArray, Float32Array, Int32Array, Int64Array, StringArray};
    use arrow_schema::{Field, Schema};

    use super::super::tests::options;
    use super::*;

    /// Encodes one value, asserts that it round-trips, and returns the bytes.
    fn written(value: ArrayRef, given: &[(&str, &str)]) -> Vec<u8> {
        let spec = options(given);
        let schema = Arc::new(Schema::new(vec![Field::new("x", value.data_type().clone(), true)]));
        let rows = RecordBatch::try_new(Arc::clone(&schema), vec![Arc::clone(&value)]).unwrap();
        let mut out = Records::default();
        RawEncoder::new(&spec, &schema).unwrap().encode(&rows, &mut out).unwrap();
        let records: Vec<&[u8]> = out.iter().collect();
        let read = decoder(&spec, schema).unwrap().decode(&records, |_| "here".to_owned()).unwrap();
        assert_eq!(read.rows, rows);
        records.concat()
    }

    #[test]
    fn numbers_are_their_bytes_in_either_order() {
        let little = [("raw.endianness", "little-endian")];
        assert_eq!(written(Arc::new(Int32Array::from(vec![258])), &[]), [0, 0, 1, 2]);
        assert_eq!(written(Arc::new(Int32Array::from(vec![258])), &little), [2, 1, 0, 0]);
        assert_eq!(written(Arc::new(Int64Array::from(vec![-2])), &little), [0xfe, 255, 255, 255, 255, 255, 255, 255]);
        assert_eq!(written(Arc::new(Float32Array::from(vec![1.5])), &[]), [0x3f, 0xc0, 0, 0]);
        assert_eq!(written(Arc::new(BooleanArray::from(vec![true, false])), &[]), [1, 0]);
    }

    #[test]
    fn strings_use_the_configured_charset() {
        let text = || Arc::new(StringArray::from(vec!["é€"])) as ArrayRef;
        for (charset, bytes) in [
            ("UTF-8", "é€".as_bytes()),
            ("windows-1252", &[0xe9, 0x80]),
            ("utf-16le", &[0xe9, 0, 0xac, 0x20]),
            ("UTF-16", &[0xfe, 0xff, 0, 0xe9, 0x20, 0xac]),
        ] {
            assert_eq!(written(text(), &[("raw.charset", charset)]), bytes, "{charset}");
        }
        assert_eq!(written(Arc::new(StringArray::from(vec!["é"])), &[("raw.charset", "ISO-8859-1")]), [0xe9]);
        let error = Bytes::new(&options(&[("raw.charset", "EBCDIC")])).unwrap_err();
        assert_eq!(error.message, "option 'raw.charset' does not take the value 'EBCDIC'");
    }

    #[test]
    fn a_line_delimiter_splits_a_record_into_several_strings() {
        let text = Arc::new(StringArray::from(vec!["a"]));
        assert_eq!(written(text, &[("raw.line-delimiter", "||")]), b"a||");
        let schema = Arc::new(Schema::new(vec![Field::new("x", DataType::Utf8, true)]));
        let mut decoder = decoder(&options(&[("raw.line-delimiter", "\\n")]), schema).unwrap();
        let read = decoder.decode(&[b"a\n\nb\n", b"c"], |_| String::new()).unwrap();
        assert_eq!(read.rows["x"].as_string::<i32>().iter().flatten().collect::<Vec<_>>(), ["a", "", "b", "c"]);
    }

    #[test]
    fn bytes_that_do_not_fit_the_column_type_are_malformed() {
        let read = |data_type, record: &[u8]| {
            let schema = Arc::new(Schema::new(vec![Field::new("x", data_type, true)]));
            let read = decoder(&options(&[]), schema).unwrap().decode(&[record], |_| "the record".to_owned());
            read.map(|read| read.rows.num_rows()).map_err(|error| error.detail.unwrap_or_default())
        };
        assert!(
            read(DataType::Int32, &[1, 2, 3])
                .unwrap_err()
                .starts_with("column x: a record of 3 bytes is not a valid INT")
        );
        assert!(read(DataType::Boolean, &[2]).unwrap_err().starts_with("column x: the byte is not a valid BOOLEAN"));
        assert!(read(DataType::Utf8, &[0xff]).unwrap_err().starts_with("the data is not valid UTF-8"));
        assert_eq!(read(DataType::Utf8, b""), Ok(1));
        let two = vec![Field::new("x", DataType::Utf8, true), Field::new("y", DataType::Utf8, true)];
        assert!(decoder(&options(&[]), Arc::new(Schema::new(two))).is_err());
    }

    #[test]
    fn invalid_bytes_are_replaced_with_a_warning_if_errors_are_ignored() {
        let schema = Arc::new(Schema::new(vec![Field::new("x", DataType::Utf8, true)]));
        let mut decoder = decoder(&options(&[(RAW_IGNORE_ERRORS, "true")]), schema).unwrap();
        let read = decoder.decode(&[&b"caf\xe9"[..], "café".as_bytes()], |_| String::new()).unwrap();
        assert_eq!(Vec::from_iter(read.rows["x"].as_string::<i32>().iter().flatten()), ["caf\u{fffd}", "café"]);
        assert_eq!(Vec::from_iter(read.warnings.iter().map(|warning| warning.message)), [REPLACED_BYTES]);
    }
}
