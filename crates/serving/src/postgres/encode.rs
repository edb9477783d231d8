//! Writes the descriptions and the rows of results as messages, and reads the values of parameters.

use bytes::{BufMut, BytesMut};
use pgwire::messages::data::{FieldDescription, RowDescription};
use weir_pg_types::{Context, Datum, Modifier, SqlState, Type, io, json};

use super::wire::field_text;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::{ResultColumn, RowBatch};

/// The format codes of a Bind message: none for text, one for all values, or one for each.
#[derive(Clone, Debug, Default)]
pub(super) struct Formats(Vec<i16>);

impl Formats {
    /// Checks the codes for `count` values.
    pub(super) fn new(codes: Vec<i16>, count: usize) -> StatementResult<Self> {
        if codes.len() > 1 && codes.len() != count {
            let message = format!("bind message has {} formats for {count} values", codes.len());
            return Err(state::PROTOCOL_VIOLATION.error(message));
        }
        match codes.iter().find(|code| !matches!(code, 0 | 1)) {
            Some(code) => Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("unsupported format code: {code}"))),
            None => Ok(Self(codes)),
        }
    }

    pub(super) fn binary() -> Self {
        Self(vec![1])
    }

    pub(super) fn is_binary(&self, index: usize) -> bool {
        self.0.get(if self.0.len() == 1 { 0 } else { index }) == Some(&1)
    }

    pub(super) fn describe(&self, columns: &[ResultColumn]) -> StatementResult<RowDescription> {
        column_count(columns)?;
        let describe = |(index, column): (usize, &ResultColumn)| {
            let data_type = column.client_type();
            let length = data_type.scalar().map_or(-1, |scalar| scalar.entry().length);
            let modifier = Modifier::encode(column.modifier.filter(|_| !column.is_sent_as_json), data_type);
            let format = self.is_binary(index).into();
            FieldDescription::new(field_text(&column.name), 0, 0, data_type.oid(), length, modifier, format)
        };
        Ok(RowDescription::new(columns.iter().enumerate().map(describe).collect()))
    }
}

pub(super) fn column_count(columns: &[ResultColumn]) -> StatementResult<i16> {
    columns.len().try_into().map_err(|_| SqlState::PROGRAM_LIMIT_EXCEEDED.error("the result has too many columns"))
}

/// Reads the value of a parameter.
pub(super) fn parameter(
    bytes: Option<&[u8]>,
    data_type: &Type,
    is_binary: bool,
    context: &Context,
) -> StatementResult<Datum> {
    let invalid = || SqlState::CHARACTER_NOT_IN_REPERTOIRE.error("invalid byte sequence for encoding \"UTF8\"");
    match bytes {
        None => Ok(Datum::Null),
        Some(bytes) if is_binary => io::receive(bytes, data_type),
        Some(bytes) => io::input(str::from_utf8(bytes).map_err(|_| invalid())?, data_type, context),
    }
}

/// The writer of the values of one result.
pub(super) struct RowEncoder<'a> {
    pub(super) columns: &'a [ResultColumn],
    context: Context,
    text: String,
    bytes: Vec<u8>,
}

impl<'a> RowEncoder<'a> {
    pub(super) fn new(columns: &'a [ResultColumn], context: Context) -> Self {
        Self { columns, context, text: String::new(), bytes: Vec::new() }
    }

    /// Returns the representation of a value in the column at `index`, or `None` for NULL.
    pub(super) fn value(&mut self, index: usize, value: &Datum, is_binary: bool) -> StatementResult<Option<&[u8]>> {
        let column = &self.columns[index];
        if value.is_null() {
            return Ok(None);
        }
        // Both formats of `json` are its text.
        if column.is_sent_as_json {
            self.text = json::to_json_text(value, &column.data_type, &self.context)?;
        } else if is_binary {
            self.bytes.clear();
            io::send(value, &column.data_type, &mut self.bytes);
            return Ok(Some(&self.bytes));
        } else {
            self.text.clear();
            io::output(value, &column.data_type, &self.context, &mut self.text);
        }
        Ok(Some(self.text.as_bytes()))
    }

    /// Writes the number of values in a row, and then each value after its length.
    pub(super) fn write_row(&mut self, row: &[Datum], formats: &Formats, output: &mut BytesMut) -> StatementResult<()> {
        output.put_i16(column_count(self.columns)?);
        for (index, value) in row.iter().enumerate() {
            let bytes = self.value(index, value, formats.is_binary(index))?;
            output.put_i32(bytes.map_or(Ok(-1), |bytes| bytes.len().try_into()).map_err(|_| too_long())?);
            output.put_slice(bytes.unwrap_or_default());
        }
        Ok(())
    }

    pub(super) fn write_data_rows(
        &mut self,
        batch: &RowBatch,
        formats: &Formats,
        output: &mut BytesMut,
    ) -> StatementResult<()> {
        batch.rows().try_for_each(|row| write_message(b'D', output, |output| self.write_row(row, formats, output)))
    }
}

/// Writes a message of a `kind`, or nothing if its body cannot be written.
pub(super) fn write_message(
    kind: u8,
    output: &mut BytesMut,
    write_body: impl FnOnce(&mut BytesMut) -> StatementResult<()>,
) -> StatementResult<()> {
    let start = output.len();
    output.put_u8(kind);
    output.put_i32(0);
    let length = write_body(output).and_then(|()| i32::try_from(output.len() - start - 1).map_err(|_| too_long()));
    let length = length.inspect_err(|_| output.truncate(start))?;
    output[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

fn too_long() -> StatementError {
    SqlState::PROGRAM_LIMIT_EXCEEDED.error("a row is too long for the protocol")
}
