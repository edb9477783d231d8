//! Reads the data of `COPY … FROM STDIN`.

use weir_pg_types::{Context, Datum};

use super::super::encode;
use super::{BINARY_HEADER, CopyFormat, CopyOptions, ESCAPES};
use crate::error::{StatementError, StatementResult, state};
use crate::sql::write::{RowChanges, Target};

const BATCH_ROWS: usize = 4096;
/// The length of the binary format's signature.
const SIGNATURE_BYTES: usize = 11;

/// The bytes of each value of a row, or `None` for NULL.
type Fields = Vec<Option<Vec<u8>>>;

/// The data of a statement that has not been read yet.
pub(in crate::postgres) struct CopyReader<'a> {
    options: &'a CopyOptions,
    data: &'a [u8],
}

impl<'a> CopyReader<'a> {
    pub(in crate::postgres) fn new(options: &'a CopyOptions, data: &'a [u8]) -> Self {
        Self { options, data }
    }

    /// Converts all data to new rows of a table.
    pub(in crate::postgres) fn rows(mut self, target: &Target, context: &Context) -> StatementResult<RowChanges> {
        let columns = target.assigned_columns();
        self.skip_header()?;
        let mut changes = RowChanges::default();
        let mut values = Vec::new();
        let mut flush = |values: &mut Vec<Datum>| {
            changes.insert(target, &Vec::from_iter(std::mem::take(values).chunks(columns.len())), context)
        };
        let mut number = 0;
        while let Some(fields) = self.next_row(columns.len())? {
            number += 1;
            if let Some((name, _)) = columns.get(fields.len()) {
                return Err(
                    malformed(format!("missing data for column \"{name}\"")).with_detail(format!("row {number}"))
                );
            }
            for (field, (name, data_type)) in fields.iter().zip(&columns) {
                let value = encode::parameter(field.as_deref(), data_type, self.options.is_binary(), context);
                values.push(value.map_err(|error| error.with_detail(format!("row {number}, column {name}")))?);
            }
            if number % BATCH_ROWS == 0 {
                flush(&mut values)?;
            }
        }
        flush(&mut values)?;
        Ok(changes)
    }

    fn skip_header(&mut self) -> StatementResult<()> {
        if self.options.has_header {
            self.next_row(usize::from(u16::MAX))?;
        }
        if !self.options.is_binary() {
            return Ok(());
        }
        // The flags that follow the signature would announce object ids.
        if self.take(SIGNATURE_BYTES + 4)? != &BINARY_HEADER[..SIGNATURE_BYTES + 4] {
            return Err(malformed("COPY file signature not recognized"));
        }
        let extension_bytes = u32::from_be_bytes(self.array()?);
        self.take(extension_bytes as usize).map(drop)
    }

    /// Returns the next row, which must not have more than `width` values.
    fn next_row(&mut self, width: usize) -> StatementResult<Option<Fields>> {
        let is_end_marker = |end: &[u8]| self.data.strip_prefix(b"\\.").is_some_and(|rest| rest == end);
        if self.data.is_empty() || [&b""[..], b"\n", b"\r\n"].into_iter().any(is_end_marker) {
            return Ok(None);
        }
        let mut fields = Vec::new();
        let count = if self.options.is_binary() { Some(i16::from_be_bytes(self.array()?)) } else { None };
        match count {
            Some(-1) if self.data.is_empty() => return Ok(None),
            Some(..=0) => return Err(malformed("invalid field count in binary COPY data")),
            _ => {}
        }
        loop {
            if fields.len() == width {
                return Err(malformed("extra data after last expected column"));
            }
            let (field, is_last) = match count {
                Some(count) => (self.binary_field()?, fields.len() + 1 == count as usize),
                None => self.text_field()?,
            };
            fields.push(field);
            if is_last {
                return Ok(Some(fields));
            }
        }
    }

    fn binary_field(&mut self) -> StatementResult<Option<Vec<u8>>> {
        match i32::from_be_bytes(self.array()?) {
            -1 => Ok(None),
            length => Ok(Some(self.take(length.cast_unsigned() as usize)?.to_vec())),
        }
    }

    /// Reads a value with its delimiter, and returns whether its line has ended.
    fn text_field(&mut self) -> StatementResult<(Option<Vec<u8>>, bool)> {
        let start = self.data;
        let is_csv = self.options.format == CopyFormat::Csv;
        let mut value = Vec::new();
        loop {
            let written = &start[..start.len() - self.data.len()];
            let byte = self.data.split_off_first().copied();
            match byte {
                Some(quote) if is_csv && quote == self.options.quote() => self.quoted(&mut value)?,
                Some(b'\\') if !is_csv => value.push(self.escaped()?),
                Some(byte) if ![self.options.delimiter(), b'\n', b'\r'].contains(&byte) => value.push(byte),
                end => {
                    if end == Some(b'\r') {
                        self.data = self.data.strip_prefix(b"\n").unwrap_or(self.data);
                    }
                    return Ok((
                        (written != self.options.null()).then_some(value),
                        end != Some(self.options.delimiter()),
                    ));
                }
            }
        }
    }

    /// Reads the rest of a quoted part of a CSV value.
    fn quoted(&mut self, value: &mut Vec<u8>) -> StatementResult<()> {
        let quote = self.options.quote();
        let escape = self.options.escape.unwrap_or(quote);
        loop {
            match *self.data {
                [first, second, ..] if first == escape && [quote, escape].contains(&second) => {
                    value.push(second);
                    self.take(2)?;
                }
                [first, ..] if first == quote => return self.take(1).map(drop),
                [_, ..] => value.extend(self.take(1)?),
                [] => return Err(malformed("unterminated CSV quoted field")),
            }
        }
    }

    /// Reads the rest of an escape sequence of the text format.
    fn escaped(&mut self) -> StatementResult<u8> {
        let (radix, digits_max) = match *self.data {
            [b'0'..=b'7', ..] => (8, 3),
            [b'x', digit, ..] if digit.is_ascii_hexdigit() => self.take(1).map(|_| (16, 2))?,
            _ => {
                let [letter] = self.array()?;
                return Ok(ESCAPES.iter().find(|(_, own)| *own == letter).map_or(letter, |(control, _)| *control));
            }
        };
        let digits = self.data.iter().take(digits_max).map_while(|digit| char::from(*digit).to_digit(radix));
        let (count, code) = digits.fold((0, 0), |(count, code), digit| (count + 1, code * radix + digit));
        self.take(count).map(|_| code as u8)
    }

    fn array<const LENGTH: usize>(&mut self) -> StatementResult<[u8; LENGTH]> {
        self.take(LENGTH)?.try_into().map_err(|_| unexpected_end())
    }

    fn take(&mut self, length: usize) -> StatementResult<&'a [u8]> {
        self.data.split_off(..length).ok_or_else(unexpected_end)
    }
}

fn unexpected_end() -> StatementError {
    malformed("unexpected EOF in COPY data")
}

fn malformed(message: impl Into<String>) -> StatementError {
    state::BAD_COPY_FORMAT.error(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(format: CopyFormat, data: &[u8]) -> Result<String, String> {
        let options = CopyOptions { format, ..CopyOptions::default() };
        let mut reader = CopyReader::new(&options, data);
        let rows = reader.skip_header().and_then(|()| {
            std::iter::from_fn(|| reader.next_row(2).transpose()).collect::<StatementResult<Vec<Fields>>>()
        });
        let text = |field: &Option<Vec<u8>>| {
            field.as_ref().map_or("NULL".into(), |it| String::from_utf8_lossy(it).into_owned())
        };
        let rows = rows.map_err(|error| error.report().message.clone())?;
        Ok(rows.iter().map(|row| row.iter().map(text).collect::<Vec<_>>().join("|")).collect::<Vec<_>>().join(";"))
    }

    #[test]
    fn each_format_is_decoded() {
        let binary = [BINARY_HEADER, b"\0\x02\0\0\0\x01a\xff\xff\xff\xff\xff\xff"].concat();
        let cases: [(CopyFormat, &[u8], Result<&str, &str>); 7] = [
            (CopyFormat::Text, b"a\\tb\t\\N\r\n\\\\N\t\\101\\x42\n\\.\n", Ok("a\tb|NULL;\\N|AB")),
            (CopyFormat::Text, b"a\tb\tc", Err("extra data after last expected column")),
            (CopyFormat::Text, b"a\\", Err("unexpected EOF in COPY data")),
            (CopyFormat::Csv, b"\"a,\"\"\n\",\n\"\",b", Ok("a,\"\n|NULL;|b")),
            (CopyFormat::Csv, b"\"a", Err("unterminated CSV quoted field")),
            (CopyFormat::Binary, &binary, Ok("a|NULL")),
            (CopyFormat::Binary, &binary[..25], Err("unexpected EOF in COPY data")),
        ];
        for (format, data, expected) in cases {
            assert_eq!(read(format, data), expected.map(str::to_owned).map_err(str::to_owned), "{data:?}");
        }
    }
}
