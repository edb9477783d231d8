//! Checks that the table's Protobuf message type can decode records of the writer's type without changing any value.
//!
//! Fields are matched by number, so either side may add, remove or rename them. Only the fields that the query reads
//! are compared.

use arrow_schema::{DataType, Fields};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::super::DecodeError;

/// Compares the fields that `columns` are read from.
///
/// # Errors
/// Names the first column whose field has another number, or a type whose values the reader would change.
pub(super) fn check(
    writer: &MessageDescriptor,
    reader: &MessageDescriptor,
    columns: &Fields,
) -> Result<(), DecodeError> {
    for column in columns {
        let Some(read) = reader.get_field_by_name(column.name()) else { continue };
        check_field(writer, &read, column.data_type()).map_err(|flaw| flaw.within(column.name()))?;
    }
    Ok(())
}

fn check_field(writer: &MessageDescriptor, read: &FieldDescriptor, column: &DataType) -> Result<(), DecodeError> {
    let number = read.number();
    if let Some(moved) = writer.get_field_by_name(read.name()).filter(|written| written.number() != number) {
        return Err(DecodeError::of(format!(
            "the field has the number {number}, but was written with {}",
            moved.number()
        )));
    }
    let Some(written) = writer.get_field(number) else { return Ok(()) };
    let is_repeated = |field: &FieldDescriptor| field.is_list() || field.is_map();
    if is_repeated(&written) && !is_repeated(read) {
        return Err(DecodeError::of(format!("field {number} has one value, but was written as a repeated field")));
    }
    match (written.kind(), read.kind()) {
        (Kind::Message(writer), Kind::Message(reader)) => check_nested(&writer, &reader, column),
        (written, read) if keeps_values(&written, &read) => Ok(()),
        (written, read) => {
            Err(DecodeError::of(format!("field {number} has the type {read:?}, but was written as {written:?}")))
        }
    }
}

fn check_nested(writer: &MessageDescriptor, reader: &MessageDescriptor, column: &DataType) -> Result<(), DecodeError> {
    match column {
        DataType::Struct(fields) => check(writer, reader, fields),
        DataType::List(element) => check_nested(writer, reader, element.data_type()),
        DataType::Map(entries, _) => {
            let DataType::Struct(entry) = entries.data_type() else { return Ok(()) };
            let mut parts = reader.fields().zip(entry.iter());
            parts.try_for_each(|(read, part)| check_field(writer, &read, part.data_type()))
        }
        // A well-known type that is read into a single value.
        _ if writer.full_name() == reader.full_name() => Ok(()),
        _ => Err(DecodeError::of(format!(
            "the field is a {}, but was written as a {}",
            reader.full_name(),
            writer.full_name()
        ))),
    }
}

/// Returns whether a value written as `written` is either unchanged or rejected when it is read as `read`.
pub(super) fn keeps_values(written: &Kind, read: &Kind) -> bool {
    written == read
        || matches!(
            (written, read),
            (Kind::Bool | Kind::Int32 | Kind::Enum(_), Kind::Int32 | Kind::Int64 | Kind::Enum(_))
                | (Kind::Bool | Kind::Uint32, Kind::Uint32 | Kind::Uint64 | Kind::Int64)
                | (Kind::Sint32, Kind::Sint64)
                | (Kind::String | Kind::Message(_), Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        )
}
