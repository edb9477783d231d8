//! The types that every schema can use, and those of them that correspond to a single SQL value instead of a ROW.

use prost_reflect::MessageDescriptor;

/// Files that Confluent's tools provide, so that registered schemas import them without a reference.
pub(super) const FILES: [(&str, &str); 10] = [
    // The parameters are a list instead of a map, with the same encoding, so that a descriptor always has the same bytes.
    (
        "confluent/meta.proto",
        "package confluent; import 'google/protobuf/descriptor.proto';
        message Meta {
            message Parameter { string key = 1; string value = 2; }
            string doc = 1; repeated Parameter params = 2; repeated string tags = 3;
        }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    ("confluent/types/decimal.proto", "package confluent.type; import public 'confluent/type/decimal.proto';"),
    ("google/type/date.proto", "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/timeofday.proto",
        "package google.type;
        message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "google/type/datetime.proto",
        "package google.type; import 'google/protobuf/duration.proto';
        message DateTime {
            int32 year = 1; int32 month = 2; int32 day = 3;
            int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
            oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
        }
        message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "google/type/dayofweek.proto",
        "package google.type;
        enum DayOfWeek {
            DAY_OF_WEEK_UNSPECIFIED = 0;
            MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; FRIDAY = 5; SATURDAY = 6; SUNDAY = 7;
        }",
    ),
    (
        "google/type/money.proto",
        "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    ("google/type/latlng.proto", "package google.type; message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/decimal.proto", "package google.type; message Decimal { string value = 1; }"),
];

/// Returns whether registries and their clients know a file without a reference.
pub(super) fn is_built_in(file: &str) -> bool {
    ["google/protobuf/", "google/type/", "confluent/"].iter().any(|directory| file.starts_with(directory))
}

/// A message type with a special mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WellKnown {
    /// `google.protobuf.Timestamp`.
    Timestamp,
    /// `google.type.Date`.
    Date,
    /// `google.type.TimeOfDay`.
    TimeOfDay,
    /// `confluent.type.Decimal`.
    Decimal,
    /// A type such as `google.protobuf.StringValue`, whose field 1 is the value.
    Wrapper,
    /// A type that holds JSON.
    Json(JsonType),
}

/// The types that hold JSON, and correspond to a STRING.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonType {
    /// Any value.
    Value,
    /// An object.
    Struct,
    /// An array.
    ListValue,
}

impl WellKnown {
    /// Returns the mapping of a message, or `None` if it is a ROW.
    pub fn of(message: &MessageDescriptor) -> Option<Self> {
        Some(match (message.package_name(), message.full_name().strip_prefix(message.package_name())?) {
            ("google.type", ".Date") => Self::Date,
            ("google.type", ".TimeOfDay") => Self::TimeOfDay,
            ("confluent.type", ".Decimal") => Self::Decimal,
            ("google.protobuf", name) => match name.strip_prefix('.')? {
                "Timestamp" => Self::Timestamp,
                "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
                | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper,
                "Value" => Self::Json(JsonType::Value),
                "Struct" => Self::Json(JsonType::Struct),
                "ListValue" => Self::Json(JsonType::ListValue),
                _ => return None,
            },
            _ => return None,
        })
    }
}
