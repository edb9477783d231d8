//! Writes rows as JSON objects. Names, exact numbers and strings are written inline, and other values by Arrow.

use arrow::array::{Array, AsArray, StructArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{Decimal128Type, Int32Type, Int64Type};
use arrow::json::writer::{Encoder, EncoderOptions, NullableEncoder, make_encoder};
use arrow_schema::{ArrowError, DataType};
use weir_types::copy;

use super::Texts;
use crate::format::digits::{push_decimal, push_integer};

/// The encoder of the rows of one batch or ROW column.
pub(super) struct ObjectEncoder<'a> {
    members: Vec<MemberEncoder<'a>>,
    /// Whether NULL fields are written instead of omitted.
    has_nulls: bool,
}

struct MemberEncoder<'a> {
    /// A comma, the name and a colon, padded for [`copy::append`].
    prefix: Vec<u8>,
    prefix_length: usize,
    nulls: Option<&'a NullBuffer>,
    values: ValueEncoder<'a>,
}

enum ValueEncoder<'a> {
    Int(&'a [i32]),
    BigInt(&'a [i64]),
    Decimal { unscaled: &'a [i128], scale: u8 },
    Text(Texts<'a>),
    Row(ObjectEncoder<'a>),
    Other(NullableEncoder<'a>),
}

impl<'a> ObjectEncoder<'a> {
    pub(super) fn new(rows: &'a StructArray, options: &'a EncoderOptions) -> Result<Self, ArrowError> {
        let mut members = Vec::with_capacity(rows.num_columns());
        for (field, column) in rows.fields().iter().zip(rows.columns()) {
            let mut prefix = Vec::with_capacity(copy::BLOCK);
            prefix.push(b',');
            serde_json::to_writer(&mut prefix, field.name())
                .map_err(|error| ArrowError::JsonError(error.to_string()))?;
            prefix.push(b':');
            let prefix_length = prefix.len();
            prefix.resize(prefix_length.max(copy::BLOCK), 0);
            let values = match column.data_type() {
                DataType::Int32 => ValueEncoder::Int(column.as_primitive::<Int32Type>().values()),
                DataType::Int64 => ValueEncoder::BigInt(column.as_primitive::<Int64Type>().values()),
                DataType::Decimal128(_, scale @ 0..) => ValueEncoder::Decimal {
                    unscaled: column.as_primitive::<Decimal128Type>().values(),
                    scale: scale.unsigned_abs(),
                },
                DataType::Utf8 => ValueEncoder::Text(Texts::new(column.as_string())),
                DataType::Struct(_) => ValueEncoder::Row(Self::new(column.as_struct(), options)?),
                _ => ValueEncoder::Other(make_encoder(field, column.as_ref(), options)?),
            };
            let nulls = column.nulls().filter(|nulls| nulls.null_count() > 0);
            members.push(MemberEncoder { prefix, prefix_length, nulls, values });
        }
        Ok(Self { members, has_nulls: options.explicit_nulls() })
    }

    /// Appends a row.
    pub(super) fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let start = out.len();
        for member in &mut self.members {
            let is_null = member.nulls.is_some_and(|nulls| nulls.is_null(row));
            if is_null && !self.has_nulls {
                continue;
            }
            copy::append(out, &member.prefix, member.prefix_length);
            match &mut member.values {
                _ if is_null => out.extend_from_slice(b"null"),
                ValueEncoder::Int(values) => push_integer(values[row].into(), out),
                ValueEncoder::BigInt(values) => push_integer(values[row], out),
                ValueEncoder::Decimal { unscaled, scale } => push_decimal(unscaled[row], *scale, out),
                ValueEncoder::Text(texts) => texts.encode(row, out),
                ValueEncoder::Row(fields) => fields.encode(row, out),
                ValueEncoder::Other(values) => values.encode(row, out),
            }
        }
        match out.get_mut(start) {
            Some(first_comma) => *first_comma = b'{',
            None => out.push(b'{'),
        }
        out.push(b'}');
    }
}
