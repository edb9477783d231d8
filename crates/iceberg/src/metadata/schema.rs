//! The types and schemas of a table, and their JSON form.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// One version of a table's columns.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type", rename = "struct")]
pub(crate) struct Schema {
    #[serde(default)]
    pub(crate) schema_id: i32,
    #[serde(default)]
    pub(crate) identifier_field_ids: Vec<i32>,
    pub(crate) fields: Vec<Field>,
}

/// A column or a part of one. Its id stays the same when it is renamed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Field {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) required: bool,
    #[serde(rename = "type")]
    pub(crate) of: Type,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) doc: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) initial_default: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) write_default: Option<Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub(crate) enum Type {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    /// The precision and the scale.
    Decimal(u8, i8),
    Date,
    Time,
    Timestamp {
        has_zone: bool,
        has_nanoseconds: bool,
    },
    String,
    Uuid,
    Fixed(u16),
    Binary,
    /// A type such as `variant` or `geometry`, which Weir can neither read nor write.
    Other(String),
    Struct(Vec<Field>),
    List(Box<Field>),
    /// The key and the value.
    Map(Box<[Field; 2]>),
}

const NAMED_TYPES: [(&str, Type); 14] = [
    ("boolean", Type::Boolean),
    ("int", Type::Int),
    ("long", Type::Long),
    ("float", Type::Float),
    ("double", Type::Double),
    ("date", Type::Date),
    ("time", Type::Time),
    ("timestamp", Type::Timestamp { has_zone: false, has_nanoseconds: false }),
    ("timestamptz", Type::Timestamp { has_zone: true, has_nanoseconds: false }),
    ("timestamp_ns", Type::Timestamp { has_zone: false, has_nanoseconds: true }),
    ("timestamptz_ns", Type::Timestamp { has_zone: true, has_nanoseconds: true }),
    ("string", Type::String),
    ("uuid", Type::Uuid),
    ("binary", Type::Binary),
];

impl Field {
    pub(crate) fn new(id: i32, name: &str, required: bool, of: Type) -> Self {
        Self { id, name: name.to_owned(), required, of, doc: None, initial_default: None, write_default: None }
    }
}

impl Schema {
    pub(crate) fn column(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns a field at any depth, after the fields that contain it.
    pub(crate) fn path_of(&self, id: i32) -> Option<Vec<&Field>> {
        fn search(fields: &[Field], id: i32) -> Option<Vec<&Field>> {
            fields.iter().find_map(|field| {
                let mut path = if field.id == id { Vec::new() } else { search(field.of.parts(), id)? };
                path.insert(0, field);
                Some(path)
            })
        }
        search(&self.fields, id)
    }

    pub(crate) fn field(&self, id: i32) -> Option<&Field> {
        self.path_of(id)?.pop()
    }

    /// Returns the first of `fields`, or of their parts at any depth, that this schema lacks.
    pub(crate) fn first_missing<'f>(&self, fields: &'f [Field]) -> Option<&'f Field> {
        fields
            .iter()
            .find_map(|field| self.field(field.id).map_or(Some(field), |_| self.first_missing(field.of.parts())))
    }

    pub(crate) fn highest_id(&self) -> i32 {
        fn highest(fields: &[Field]) -> i32 {
            fields.iter().map(|field| field.id.max(highest(field.of.parts()))).max().unwrap_or(0)
        }
        highest(&self.fields)
    }
}

impl Type {
    /// Returns the fields that a nested type consists of.
    pub(crate) fn parts(&self) -> &[Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_ref(element),
            Self::Map(entry) => entry.as_slice(),
            _ => &[],
        }
    }

    pub(crate) fn is_supported(&self) -> bool {
        !matches!(self, Self::Other(_)) && self.parts().iter().all(|part| part.of.is_supported())
    }

    pub(crate) fn primitive(name: &str) -> Self {
        let decimal = || {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            let precision: u8 = precision.trim().parse().ok().filter(|digits| (1..=38).contains(digits))?;
            let scale = scale.trim().parse().ok().filter(|scale| (0..=precision as i8).contains(scale))?;
            Some(Self::Decimal(precision, scale))
        };
        let fixed = || Some(Self::Fixed(name.strip_prefix("fixed[")?.strip_suffix(']')?.parse().ok()?));
        let named = NAMED_TYPES.into_iter().find(|(known, _)| *known == name).map(|(_, named)| named);
        named.or_else(decimal).or_else(fixed).unwrap_or_else(|| Self::Other(name.to_owned()))
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal(precision, scale) => write!(f, "decimal({precision}, {scale})"),
            Self::Fixed(length) => write!(f, "fixed[{length}]"),
            Self::Other(name) => f.write_str(name),
            Self::Struct(fields) => {
                let fields: Vec<_> = fields.iter().map(|field| format!("{}: {}", field.name, field.of)).collect();
                write!(f, "struct<{}>", fields.join(", "))
            }
            Self::List(element) => write!(f, "list<{}>", element.of),
            Self::Map(entry) => write!(f, "map<{}, {}>", entry[0].of, entry[1].of),
            _ => f.write_str(NAMED_TYPES.into_iter().find(|(_, named)| named == self).map_or("", |(name, _)| name)),
        }
    }
}

impl TryFrom<Value> for Type {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        let part = |name: &str| -> Result<Field, Self::Error> {
            let id = i32::deserialize(&json[format!("{name}-id")])?;
            let required = name == "key" || bool::deserialize(&json[format!("{name}-required")])?;
            Ok(Field::new(id, name, required, Self::deserialize(&json[name])?))
        };
        Ok(match json["type"].as_str() {
            Some("struct") => Self::Struct(Vec::deserialize(&json["fields"])?),
            Some("list") => Self::List(Box::new(part("element")?)),
            Some("map") => Self::Map(Box::new([part("key")?, part("value")?])),
            _ => Self::primitive(&String::deserialize(&json)?),
        })
    }
}

impl From<Type> for Value {
    fn from(of: Type) -> Self {
        match of {
            Type::Struct(fields) => json!({"type": "struct", "fields": fields}),
            Type::List(element) => {
                json!({"type": "list", "element-id": element.id, "element-required": element.required, "element": element.of})
            }
            Type::Map(entry) => {
                let [key, value] = *entry;
                json!({"type": "map", "key-id": key.id, "key": key.of, "value-id": value.id,
                    "value-required": value.required, "value": value.of})
            }
            primitive => primitive.to_string().into(),
        }
    }
}
