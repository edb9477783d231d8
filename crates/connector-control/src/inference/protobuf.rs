//! Converts a Protobuf message type of a registry to SQL types.

use prost_reflect::{FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};
use weir_formats::SchemaText;
use weir_formats::protobuf::{WellKnown, registered_file, select_message};
use weir_types::Result;

use super::column_type::{
    ColumnType, DEPTH_MAX, Fields, OnConflict, TYPES_MAX, in_field, too_deep, too_many_fields, unsupported,
};

const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// The digits of fractional seconds, unless a field declares them. Nanoseconds would limit timestamps to 585 years.
const TIMESTAMP_PRECISION: u8 = 6;

/// Returns the fields of the message that `class` names, or of the only one that no other message refers to.
pub(super) fn fields(texts: &[SchemaText], class: Option<&str>) -> Result<Fields> {
    if texts.iter().map(|schema| schema.text.len()).sum::<usize>() > SCHEMA_BYTES_MAX {
        return Err(unsupported("the schema is larger than 4 MiB"));
    }
    let file = registered_file(texts, None).map_err(|error| unsupported(format!("the schema is invalid: {error}")))?;
    Converter { enclosing: Vec::new(), types: 0 }.fields(&select_message(&file, class, &[])?)
}

struct Converter {
    /// The messages whose fields are being converted.
    enclosing: Vec<MessageDescriptor>,
    types: usize,
}

impl Converter {
    fn fields(&mut self, message: &MessageDescriptor) -> Result<Fields> {
        if self.enclosing.contains(message) {
            return Err(unsupported(format!("the type {:.100} is recursive", message.full_name())));
        }
        if self.enclosing.len() > DEPTH_MAX {
            return Err(too_deep());
        }
        self.enclosing.push(message.clone());
        let mut fields = Fields::default();
        // The descriptor has the order of declaration, and the library's iterator that of the numbers.
        for field in message.descriptor_proto().field.iter().filter_map(|field| message.get_field_by_name(field.name()))
        {
            let column = self.field(&field).map_err(|error| in_field(field.name(), error))?;
            fields.add(field.name(), column, OnConflict::Fail)?;
        }
        self.enclosing.pop();
        Ok(fields)
    }

    fn field(&mut self, field: &FieldDescriptor) -> Result<ColumnType> {
        self.types += 1;
        if self.types > TYPES_MAX {
            return Err(too_many_fields());
        }
        Ok(match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = self.value(&entry.map_entry_key_field(), field)?;
                ColumnType::Map(Box::new([key, self.value(&entry.map_entry_value_field(), field)?]))
            }
            _ if field.is_list() => ColumnType::Array(Box::new(self.value(field, field)?)),
            _ => self.value(field, field)?,
        })
    }

    /// Returns the type of one value of `field`. The options of `declared` may refine it.
    fn value(&mut self, field: &FieldDescriptor, declared: &FieldDescriptor) -> Result<ColumnType> {
        let precision = |default: u8| match parameter(declared, "flink.precision") {
            Some(precision @ 0..=9) => precision as u8,
            _ => default,
        };
        Ok(match field.kind() {
            Kind::Bool => ColumnType::Boolean,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => ColumnType::Integer { bits: 32 },
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => {
                ColumnType::Integer { bits: 64 }
            }
            Kind::Uint64 | Kind::Fixed64 => ColumnType::Decimal { precision: 20, scale: 0 },
            Kind::Float => ColumnType::Float,
            Kind::Double => ColumnType::Double,
            Kind::String | Kind::Enum(_) => ColumnType::String,
            Kind::Bytes => ColumnType::Bytes,
            // A ROW needs a field, and an empty message tells only whether it is present.
            Kind::Message(message) if message.fields().len() == 0 => ColumnType::Boolean,
            Kind::Message(message) => match (WellKnown::of(&message), message.get_field(1)) {
                (Some(WellKnown::Timestamp), _) => {
                    ColumnType::Timestamp { precision: precision(TIMESTAMP_PRECISION), has_zone: true }
                }
                (Some(WellKnown::Date), _) => ColumnType::Date,
                (Some(WellKnown::TimeOfDay), _) => ColumnType::Time { precision: precision(TIMESTAMP_PRECISION) },
                // Without a declared scale, each value has its own, which only a string keeps.
                (Some(WellKnown::Decimal), _) => parameter(declared, "scale")
                    .and_then(|scale| ColumnType::decimal(parameter(declared, "precision").unwrap_or(38), scale))
                    .unwrap_or(ColumnType::String),
                (Some(WellKnown::Json(_)), _) => ColumnType::String,
                (Some(WellKnown::Wrapper), Some(value)) if value.kind().as_message().is_none() => {
                    self.value(&value, declared)?
                }
                _ => ColumnType::Row(Box::new(self.fields(&message)?)),
            },
        })
    }
}

/// Returns a numeric parameter of the option `confluent.field_meta`.
fn parameter(field: &FieldDescriptor, name: &str) -> Option<i64> {
    let extension = field.parent_pool().get_extension_by_name("confluent.field_meta")?;
    let options = field.options();
    let meta = options.extensions().find(|(known, _)| *known == extension)?.1.as_message()?;
    let parameters = meta.get_field_by_name("params")?;
    let value = match &*parameters {
        Value::Map(entries) => entries.get(&MapKey::String(name.to_owned()))?.clone(),
        list => {
            let mut entries = list.as_list()?.iter().filter_map(Value::as_message);
            let entry =
                entries.find(|entry| entry.get_field_by_number(1).is_some_and(|key| key.as_str() == Some(name)))?;
            entry.get_field_by_number(2)?.into_owned()
        }
    };
    value.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn infer(messages: &str, class: Option<&str>) -> Result<String> {
        let text = format!("syntax = 'proto3'; import 'google/protobuf/empty.proto'; {messages}");
        Ok(ColumnType::Row(Box::new(fields(&[SchemaText::of(text)], class)?)).to_string())
    }

    #[test]
    fn the_default_message_is_the_only_one_that_no_other_refers_to() {
        let item = "message Item { int32 quantity = 1; }";
        let order = format!("{item} message Order {{ map<string, Item> items = 1; }}");
        assert_eq!(infer(&order, None).unwrap(), "ROW<`items` MAP<STRING, ROW<`quantity` INT>>>");
        let unrelated = format!("{item} message User {{ string name = 1; }}");
        assert_eq!(
            infer(&unrelated, None).unwrap_err().message,
            "the schema has several messages (Item, User), and 'proto-registry.message-class-name' is not set"
        );
        assert_eq!(infer(&unrelated, Some("User")).unwrap(), "ROW<`name` STRING>");
    }

    #[test]
    fn an_empty_message_is_a_boolean() {
        let event = "message Deleted {}
            message Event { oneof kind { Deleted deleted = 1; google.protobuf.Empty archived = 2; } }";
        assert_eq!(infer(event, None).unwrap(), "ROW<`deleted` BOOLEAN, `archived` BOOLEAN>");
    }
}
