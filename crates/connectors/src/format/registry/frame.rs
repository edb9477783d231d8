//! Confluent's wire format for schema ids.
//!
//! An id is a zero byte and a number of four bytes. For Protobuf, the indexes that locate the message type in its schema follow.
//! These bytes either precede the payload or are the value of a Kafka header. Only a header can instead have the byte 1 and a GUID.

use super::{SchemaId, SchemaType};
use crate::format::DecodeError;
use crate::format::protobuf::wire::{Input, push_varint, unzigzag, zigzag};

const NUMBER: u8 = 0;
const GUID: u8 = 1;

/// A frame with more indexes than this is damaged.
const INDEXES_MAX: i64 = 100;

/// A record, divided into its parts.
pub(in crate::format) struct Frame<'a> {
    pub(in crate::format) id: SchemaId,
    pub(in crate::format) indexes: MessageIndexes<'a>,
    pub(in crate::format) payload: &'a [u8],
}

/// The position of a Protobuf message in its file and within each enclosing message, as zigzag varints.
#[derive(Clone, Copy)]
pub(in crate::format) struct MessageIndexes<'a>(pub(in crate::format) &'a [u8]);

impl<'a> Frame<'a> {
    /// Divides a record. As in Confluent's deserializers, a header takes precedence, and the whole record is then the payload.
    ///
    /// # Errors
    /// If the record has no schema id, or its header is damaged.
    #[inline]
    pub(in crate::format) fn of(
        schema_type: SchemaType,
        header: Option<&'a [u8]>,
        record: &'a [u8],
    ) -> Result<Self, DecodeError> {
        let Some(header) = header else {
            return Self::prefixed(schema_type, record).ok_or_else(|| unframed(schema_type));
        };
        match Self::parse(schema_type, header) {
            Some(frame) if frame.payload.is_empty() => Ok(Self { payload: record, ..frame }),
            _ => Err(DecodeError::of(format!(
                "the header with the record's schema id is not valid for {}",
                schema_type.format()
            ))),
        }
    }

    /// Divides a record that begins with its schema id. Returns `None` for any other record.
    #[inline]
    pub(in crate::format) fn prefixed(schema_type: SchemaType, record: &'a [u8]) -> Option<Self> {
        if record.first() == Some(&NUMBER) { Self::parse(schema_type, record) } else { None }
    }

    #[inline]
    fn parse(schema_type: SchemaType, bytes: &'a [u8]) -> Option<Self> {
        let (id, rest) = match bytes.split_first()? {
            (&NUMBER, rest) => {
                let (number, rest) = rest.split_first_chunk()?;
                (SchemaId::Number(i32::from_be_bytes(*number).try_into().ok()?), rest)
            }
            (&GUID, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest))?,
            _ => return None,
        };
        let mut input = Input(rest);
        let indexes =
            if schema_type == SchemaType::Protobuf { MessageIndexes::read(&mut input)? } else { MessageIndexes(&[]) };
        Some(Self { id, indexes, payload: input.0 })
    }
}

impl<'a> MessageIndexes<'a> {
    fn read(input: &mut Input<'a>) -> Option<Self> {
        let count = unzigzag(input.varint().ok()?);
        if !(0..=INDEXES_MAX).contains(&count) {
            return None;
        }
        let start = input.0;
        for _ in 0..count {
            input.varint().ok()?;
        }
        // A count of 0 is short for the single index 0.
        Some(Self(if count == 0 { &[0] } else { input.since(start) }))
    }

    pub(in crate::format) fn iter(self) -> impl Iterator<Item = i64> {
        let mut input = Input(self.0);
        std::iter::from_fn(move || (!input.0.is_empty()).then(|| input.varint().map_or(0, unzigzag)))
    }
}

/// Encodes a schema id. `indexes` is empty unless the schema is Protobuf.
pub(super) fn encode(id: SchemaId, indexes: &[i64]) -> Vec<u8> {
    let mut bytes = match id {
        SchemaId::Number(number) => [&[NUMBER], number.to_be_bytes().as_slice()].concat(),
        SchemaId::Guid(guid) => [&[GUID], guid.as_slice()].concat(),
    };
    match indexes {
        [] => {}
        [0] => bytes.push(0),
        _ => [indexes.len() as i64].iter().chain(indexes).for_each(|number| push_varint(zigzag(*number), &mut bytes)),
    }
    bytes
}

#[cold]
fn unframed(schema_type: SchemaType) -> DecodeError {
    DecodeError::of("the record does not begin with a schema id").with_hint(match schema_type {
        SchemaType::Avro => {
            "Read records without one with 'format' = 'avro'; the table must declare exactly their fields."
        }
        SchemaType::Json => "Read records without one with 'format' = 'json'.",
        SchemaType::Protobuf => "Read records without one with 'format' = 'protobuf'.",
    })
}
