//! Writes rows to temporary files, and reads them back.
//!
//! A row is its size in bytes, followed by a list of values. A value is a tag and its parts. Integers have a variable length.

use std::io::{BufReader, Read};
use std::sync::Arc;

use weir_pg_types::time::{Date, Interval, Time, TimeTz, Timestamp};
use weir_pg_types::{Array, Datum, Dimension, Error, Result, Type, io};

use super::Resources;
use super::resources::{TemporaryFile, file_error};

const BUFFER_BYTES: usize = 32 << 10;

mod tag {
    pub(super) const NULL: u8 = 0;
    pub(super) const BOOL: u8 = 1;
    pub(super) const INT: u8 = 2;
    pub(super) const FLOAT: u8 = 3;
    pub(super) const NUMERIC: u8 = 4;
    pub(super) const TEXT: u8 = 5;
    pub(super) const PADDED: u8 = 6;
    pub(super) const BYTES: u8 = 7;
    pub(super) const JSONB: u8 = 8;
    pub(super) const DATE: u8 = 9;
    pub(super) const TIME: u8 = 10;
    pub(super) const TIME_TZ: u8 = 11;
    pub(super) const TIMESTAMP: u8 = 12;
    pub(super) const INTERVAL: u8 = 13;
    pub(super) const ARRAY: u8 = 14;
    pub(super) const RECORD: u8 = 15;
}

/// A file that receives rows.
pub(super) struct RowWriter {
    file: TemporaryFile,
    encoder: Encoder,
    row_count: usize,
}

impl RowWriter {
    pub(super) fn new(resources: &Arc<Resources>) -> Result<Self> {
        Ok(Self { file: TemporaryFile::new(resources)?, encoder: Encoder::default(), row_count: 0 })
    }

    pub(super) fn write(&mut self, row: &[Datum]) -> Result<()> {
        let start = self.encoder.bytes.len();
        self.encoder.bytes.extend([0; size_of::<u32>()]);
        self.encoder.list(row);
        let (header, body) = self.encoder.bytes[start..].split_at_mut(size_of::<u32>());
        let length =
            u32::try_from(body.len()).map_err(|_| Error::internal("a row is too large for a temporary file"))?;
        header.copy_from_slice(&length.to_le_bytes());
        self.row_count += 1;
        if self.encoder.bytes.len() >= BUFFER_BYTES {
            self.file.append(&self.encoder.bytes)?;
            self.encoder.bytes.clear();
        }
        Ok(())
    }

    pub(super) fn into_reader(mut self) -> Result<RowReader> {
        self.file.append(&self.encoder.bytes)?;
        self.file.rewind()?;
        let file = BufReader::with_capacity(BUFFER_BYTES, self.file);
        Ok(RowReader { file, rows_left: self.row_count, bytes: Vec::new() })
    }
}

/// The rows of a file, in the order in which they were written.
pub(super) struct RowReader {
    file: BufReader<TemporaryFile>,
    rows_left: usize,
    bytes: Vec<u8>,
}

impl RowReader {
    pub(super) fn read(&mut self) -> Result<Option<Vec<Datum>>> {
        let Some(rows_left) = self.rows_left.checked_sub(1) else { return Ok(None) };
        self.rows_left = rows_left;
        let mut header = [0; size_of::<u32>()];
        self.file.read_exact(&mut header).map_err(file_error)?;
        self.bytes.resize(u32::from_le_bytes(header) as usize, 0);
        self.file.read_exact(&mut self.bytes).map_err(file_error)?;
        Decoder(&self.bytes).list().map(Some).ok_or_else(|| Error::internal("a temporary file is corrupt"))
    }
}

#[derive(Default)]
struct Encoder {
    bytes: Vec<u8>,
    binary_format: Vec<u8>,
}

impl Encoder {
    fn integer(&mut self, value: i64) {
        // The sign becomes the lowest bit, so that small negative numbers are short too.
        let mut bits = ((value << 1) ^ (value >> 63)).cast_unsigned();
        while bits >= 0x80 {
            self.bytes.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        self.bytes.push(bits as u8);
    }

    fn integers(&mut self, tag: u8, parts: &[i64]) {
        self.bytes.push(tag);
        parts.iter().for_each(|part| self.integer(*part));
    }

    fn string(&mut self, tag: u8, bytes: &[u8]) {
        self.integers(tag, &[bytes.len() as i64]);
        self.bytes.extend_from_slice(bytes);
    }

    fn binary_format(&mut self, tag: u8, value: &Datum, data_type: &Type) {
        let mut bytes = std::mem::take(&mut self.binary_format);
        bytes.clear();
        io::send(value, data_type, &mut bytes);
        self.string(tag, &bytes);
        self.binary_format = bytes;
    }

    fn list(&mut self, values: &[Datum]) {
        self.integer(values.len() as i64);
        values.iter().for_each(|value| self.value(value));
    }

    fn value(&mut self, value: &Datum) {
        match value {
            Datum::Null => self.integers(tag::NULL, &[]),
            Datum::Bool(value) => self.integers(tag::BOOL, &[(*value).into()]),
            Datum::Int(value) => self.integers(tag::INT, &[*value]),
            // The low bytes of a round number are zero.
            Datum::Float(value) => self.integers(tag::FLOAT, &[value.to_bits().swap_bytes().cast_signed()]),
            Datum::Numeric(_) => self.binary_format(tag::NUMERIC, value, &Type::NUMERIC),
            Datum::Text(text) => self.string(tag::TEXT, text.as_bytes()),
            Datum::Padded(text) => self.string(tag::PADDED, text.as_bytes()),
            Datum::Bytes(bytes) => self.string(tag::BYTES, bytes),
            Datum::Jsonb(_) => self.binary_format(tag::JSONB, value, &Type::JSONB),
            Datum::Date(date) => self.integers(tag::DATE, &[date.0.into()]),
            Datum::Time(time) => self.integers(tag::TIME, &[time.0]),
            Datum::TimeTz(time) => self.integers(tag::TIME_TZ, &[time.time.0, time.offset_seconds.into()]),
            Datum::Timestamp(time) => self.integers(tag::TIMESTAMP, &[time.microseconds, time.nanoseconds.into()]),
            Datum::Interval(span) => {
                self.integers(tag::INTERVAL, &[span.months.into(), span.days.into(), span.microseconds]);
            }
            Datum::Array(array) => {
                self.integers(tag::ARRAY, &[array.dimensions.len() as i64]);
                for dimension in &array.dimensions {
                    self.integer(dimension.length as i64);
                    self.integer(dimension.lower_bound.into());
                }
                self.list(&array.elements);
            }
            Datum::Record(fields) => {
                self.integers(tag::RECORD, &[]);
                self.list(fields);
            }
        }
    }
}

/// The remaining bytes of a row. Each method returns `None` if they are invalid.
struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    fn integer<T: TryFrom<i64>>(&mut self) -> Option<T> {
        let mut bits = 0u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *self.0.split_off_first()?;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return T::try_from((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()).ok();
            }
        }
        None
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length: usize = self.integer()?;
        self.0.split_off(..length)
    }

    fn text(&mut self) -> Option<Arc<str>> {
        str::from_utf8(self.bytes()?).ok().map(Arc::from)
    }

    fn list(&mut self) -> Option<Vec<Datum>> {
        let length: usize = self.integer()?;
        let mut values = Vec::with_capacity(length.min(self.0.len()));
        for _ in 0..length {
            values.push(self.value()?);
        }
        Some(values)
    }

    fn value(&mut self) -> Option<Datum> {
        Some(match *self.0.split_off_first()? {
            tag::NULL => Datum::Null,
            tag::BOOL => Datum::Bool(self.integer::<i64>()? != 0),
            tag::INT => Datum::Int(self.integer()?),
            tag::FLOAT => Datum::Float(f64::from_bits(self.integer::<i64>()?.cast_unsigned().swap_bytes())),
            tag::NUMERIC => io::receive(self.bytes()?, &Type::NUMERIC).ok()?,
            tag::TEXT => Datum::Text(self.text()?),
            tag::PADDED => Datum::Padded(self.text()?),
            tag::BYTES => Datum::Bytes(self.bytes()?.into()),
            tag::JSONB => io::receive(self.bytes()?, &Type::JSONB).ok()?,
            tag::DATE => Date(self.integer()?).into(),
            tag::TIME => Time(self.integer()?).into(),
            tag::TIME_TZ => TimeTz { time: Time(self.integer()?), offset_seconds: self.integer()? }.into(),
            tag::TIMESTAMP => Timestamp { microseconds: self.integer()?, nanoseconds: self.integer()? }.into(),
            tag::INTERVAL => {
                Interval { months: self.integer()?, days: self.integer()?, microseconds: self.integer()? }.into()
            }
            tag::ARRAY => {
                let dimensions = (0..self.integer::<usize>()?)
                    .map(|_| Some(Dimension { length: self.integer()?, lower_bound: self.integer()? }));
                Array { dimensions: dimensions.collect::<Option<_>>()?, elements: self.list()? }.into()
            }
            tag::RECORD => Datum::Record(self.list()?.into()),
            _ => return None,
        })
    }
}
