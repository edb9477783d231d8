//! Parses Avro schemas from their JSON form.

use std::collections::HashMap;

use serde_json::Value;

use crate::DecodeError;

/// The index of a type in a [`Schema`].
pub type Id = usize;

/// An Avro schema. Its types refer to each other by index, because they can be recursive.
#[derive(Clone, Debug)]
pub struct Schema {
    types: Vec<Type>,
    /// The type of a whole record.
    pub root: Id,
}

/// One type of a schema.
#[derive(Clone, Debug)]
pub struct Type {
    /// The physical type.
    pub kind: Kind,
    /// The meaning of the values.
    pub logical: Logical,
    /// Whether a timestamp is declared to be in UTC.
    pub is_utc: bool,
    /// The fully qualified name, if this is a named type.
    name: Option<String>,
    /// The former names of a named type.
    aliases: Vec<String>,
}

impl Type {
    /// Returns the name that identifies the type in a union.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.kind.name())
    }

    /// Returns whether this reader type has the unqualified name of the writer's type as its name or as an alias.
    fn is_named_like(&self, writer: &Self) -> bool {
        let mut names = self.aliases.iter().map(String::as_str).chain([self.name()]);
        names.any(|name| name.rsplit('.').next() == writer.name().rsplit('.').next())
    }
}

/// The physical type of a value.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the variants are the types of the Avro specification")]
pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Vec<String>),
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record(Vec<Field>),
}

/// A field of a record.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name.
    pub name: String,
    /// The former names of the field.
    pub aliases: Vec<String>,
    /// The type.
    pub of: Id,
    /// The value used when a record lacks the field.
    pub default: Option<Value>,
}

/// The logical type of a number or bytes value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logical {
    /// The value has no annotation.
    Plain,
    /// The unscaled value of a decimal.
    Decimal {
        /// The number of digits, if the schema gives it.
        precision: Option<u32>,
        /// The number of fractional digits.
        scale: i64,
    },
    /// Bytes that hold both the unscaled value and its scale.
    BigDecimal,
    /// A number of days since the epoch.
    Date,
    /// A time of day, with this many units per second.
    Time(i64),
    /// A timestamp, with this many units per second.
    Timestamp(i64),
    /// The 16 bytes of a UUID.
    Uuid,
}

impl Schema {
    /// Parses a schema.
    ///
    /// # Errors
    /// Fails if the schema is invalid.
    pub fn parse(text: &str) -> Result<Self, DecodeError> {
        Self::parse_last(&[text.to_owned()])
    }

    /// Parses the last schema in `texts`. It may reference the others, which may reference each other.
    ///
    /// # Errors
    /// Fails if any of the schemas is invalid.
    pub fn parse_last(texts: &[String]) -> Result<Self, DecodeError> {
        let mut parser = Parser { types: Vec::new(), names: HashMap::new() };
        let Some((last, others)) = texts.split_last() else { return Err(DecodeError::of("there is no schema")) };
        let mut others: Vec<&String> = others.iter().collect();
        while !others.is_empty() {
            let count = others.len();
            let mut flaw = None;
            others.retain(|text| {
                let known = parser.names.clone();
                let Err(failed) = parser.text(text) else { return false };
                // Retry later, because this schema may reference one that is not parsed yet.
                parser.names = known;
                flaw = Some(failed);
                true
            });
            if others.len() == count {
                return Err(flaw.unwrap_or_default());
            }
        }
        let root = parser.text(last)?;
        Ok(Self { types: parser.types, root })
    }

    /// Returns a copy of the schema with a different root type.
    pub fn at(&self, root: Id) -> Self {
        Self { types: self.types.clone(), root }
    }

    /// Returns the schema of the root record's field `name`, or the whole schema if there is no such field.
    pub fn part(&self, name: &str) -> Self {
        let Kind::Record(fields) = &self.of(self.but_null(self.root)).kind else { return self.clone() };
        fields.iter().find(|field| field.name == name).map_or_else(|| self.clone(), |field| self.at(field.of))
    }

    /// Returns the type with an index.
    pub fn of(&self, id: Id) -> &Type {
        &self.types[id]
    }

    /// Returns the type that corresponds to a writer's type: `id` itself, or the branch with a matching name if `id` is
    /// a union of several types.
    pub fn counterpart(&self, id: Id, writer: &Type) -> Option<Id> {
        let id = self.but_null(id);
        let Kind::Union(branches) = &self.of(id).kind else { return Some(id) };
        let exact = branches.iter().find(|branch| self.of(**branch).name() == writer.name());
        exact.or_else(|| branches.iter().find(|branch| self.of(**branch).is_named_like(writer))).copied()
    }

    /// Unwraps a union that has exactly one non-null branch. Returns any other type unchanged.
    pub fn but_null(&self, id: Id) -> Id {
        let Kind::Union(branches) = &self.of(id).kind else { return id };
        let mut others = branches.iter().filter(|branch| !matches!(self.of(**branch).kind, Kind::Null));
        match (others.next(), others.next()) {
            (Some(only), None) => *only,
            _ => id,
        }
    }
}

impl Kind {
    /// Returns the type's name in the Avro specification.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum(_) => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
        }
    }
}

struct Parser {
    types: Vec<Type>,
    names: HashMap<String, Id>,
}

fn text<'a>(json: &'a Value, key: &str) -> Option<&'a str> {
    json.get(key).and_then(Value::as_str)
}

fn aliases(json: &Value) -> Vec<String> {
    let aliases = json.get("aliases").and_then(Value::as_array).into_iter().flatten();
    aliases.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn list<'a>(json: &'a Value, key: &str, of: &str) -> Result<&'a Vec<Value>, DecodeError> {
    json.get(key)
        .and_then(Value::as_array)
        .ok_or_else(|| DecodeError::of(format!("the schema has {of} without '{key}'")))
}

impl Parser {
    fn text(&mut self, text: &str) -> Result<Id, DecodeError> {
        // A registry may store a primitive type without quotes.
        let json = match serde_json::from_str(text).or_else(|_| serde_json::from_str(&strict_json(text))) {
            Ok(json) => json,
            Err(_) if text.trim().bytes().all(|byte| byte.is_ascii_alphabetic()) => Value::from(text.trim()),
            Err(error) => return Err(DecodeError::of(format!("the schema is not valid JSON: {error}"))),
        };
        self.of(&json, "")
    }

    fn add(&mut self, kind: Kind, logical: Logical) -> Id {
        self.types.push(Type { kind, logical, is_utc: false, name: None, aliases: Vec::new() });
        self.types.len() - 1
    }

    /// Parses a type and returns its index. `namespace` is the enclosing namespace.
    fn of(&mut self, json: &Value, namespace: &str) -> Result<Id, DecodeError> {
        match json {
            Value::String(name) => self.named(name, json, namespace),
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.of(branch, namespace)).collect::<Result<_, _>>()?;
                Ok(self.add(Kind::Union(branches), Logical::Plain))
            }
            Value::Object(_) => match json.get("type") {
                Some(Value::String(name)) => self.named(name, json, namespace),
                Some(inner) => self.of(inner, namespace),
                None => Err(DecodeError::of("the schema has a type without 'type'")),
            },
            _ => Err(DecodeError::of("the schema has a type that is neither a name nor an object")),
        }
    }

    fn named(&mut self, name: &str, json: &Value, namespace: &str) -> Result<Id, DecodeError> {
        let kind = match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "int" => Kind::Int,
            "long" => Kind::Long,
            "float" => Kind::Float,
            "double" => Kind::Double,
            "bytes" => Kind::Bytes,
            "string" => Kind::String,
            "array" | "map" => {
                let key = if name == "array" { "items" } else { "values" };
                let inner =
                    json.get(key).ok_or_else(|| DecodeError::of(format!("the schema has {name} without '{key}'")))?;
                let inner = self.of(inner, namespace)?;
                if name == "array" { Kind::Array(inner) } else { Kind::Map(inner) }
            }
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.defined(name, json, namespace),
            other => {
                let full = if other.contains('.') { other.to_owned() } else { format!("{namespace}.{other}") };
                let known = self.names.get(&full).or_else(|| self.names.get(&format!(".{other}")));
                return known.copied().ok_or_else(|| DecodeError::of(format!("the schema has no type '{other}'")));
            }
        };
        let logical = logical(json, &kind);
        let id = self.add(kind, logical);
        self.types[id].is_utc = text(json, "logicalType").is_some_and(|name| name.starts_with("timestamp"));
        Ok(id)
    }

    /// Parses the definition of a named type, which other types and the type itself may reference.
    fn defined(&mut self, kind: &str, json: &Value, namespace: &str) -> Result<Id, DecodeError> {
        let name =
            text(json, "name").ok_or_else(|| DecodeError::of(format!("the schema has {kind} without 'name'")))?;
        let (namespace, name) = match name.rsplit_once('.') {
            Some((namespace, name)) => (namespace, name),
            None => (text(json, "namespace").unwrap_or(namespace), name),
        };
        let id = self.add(Kind::Null, Logical::Plain);
        self.names.insert(format!("{namespace}.{name}"), id);
        let kind = match kind {
            "fixed" => {
                let size = json.get("size").and_then(Value::as_u64).and_then(|size| u32::try_from(size).ok());
                Kind::Fixed(size.ok_or_else(|| DecodeError::of("the schema has a fixed without 'size'"))? as usize)
            }
            "enum" => {
                let symbols = list(json, "symbols", "an enum")?.iter();
                Kind::Enum(symbols.map(|symbol| symbol.as_str().unwrap_or_default().to_owned()).collect())
            }
            _ => {
                let mut fields = Vec::new();
                for field in list(json, "fields", "a record")? {
                    let name =
                        text(field, "name").ok_or_else(|| DecodeError::of("the schema has a field without 'name'"))?;
                    let aliases = aliases(field);
                    let of = field.get("type").ok_or_else(|| DecodeError::of(format!("field '{name}' has no type")))?;
                    let of = self.of(of, namespace).map_err(|flaw| flaw.within(name))?;
                    fields.push(Field { name: name.to_owned(), aliases, of, default: field.get("default").cloned() });
                }
                Kind::Record(fields)
            }
        };
        let logical = logical(json, &kind);
        let name = if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") };
        self.types[id] = Type { kind, logical, is_utc: false, name: Some(name), aliases: aliases(json) };
        Ok(id)
    }
}

/// Returns a type's logical type, from the standard attribute or from the annotations of Kafka Connect and Debezium.
fn logical(json: &Value, kind: &Kind) -> Logical {
    const MS: i64 = 1000;
    const US: i64 = 1_000_000;
    const NS: i64 = 1_000_000_000;
    let name = text(json, "logicalType").or_else(|| {
        let name = text(json, "connect.name")?;
        name.strip_prefix("io.debezium.time.").or_else(|| name.strip_prefix("org.apache.kafka.connect.data."))
    });
    match (name.unwrap_or_default(), kind) {
        ("decimal" | "Decimal", Kind::Bytes | Kind::Fixed(_)) => decimal(json).unwrap_or(Logical::Plain),
        ("big-decimal", Kind::Bytes) => Logical::BigDecimal,
        ("date" | "Date", Kind::Int) => Logical::Date,
        ("time-millis" | "Time", Kind::Int) => Logical::Time(MS),
        ("time-micros" | "MicroTime", Kind::Long) => Logical::Time(US),
        ("NanoTime", Kind::Long) => Logical::Time(NS),
        ("timestamp-millis" | "local-timestamp-millis" | "Timestamp", Kind::Long) => Logical::Timestamp(MS),
        ("timestamp-micros" | "local-timestamp-micros" | "MicroTimestamp", Kind::Long) => Logical::Timestamp(US),
        ("timestamp-nanos" | "local-timestamp-nanos" | "NanoTimestamp", Kind::Long) => Logical::Timestamp(NS),
        ("uuid", Kind::Fixed(16)) => Logical::Uuid,
        _ => Logical::Plain,
    }
}

/// Returns `None` if the scale is unknown: Avro's default of zero does not apply to a type that only Kafka Connect calls a decimal.
fn decimal(json: &Value) -> Option<Logical> {
    let integer = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    let scale = match json.get("scale").or(json["connect.parameters"].get("scale")) {
        Some(scale) => integer(scale)?,
        None => json.get("logicalType").map(|_| 0)?,
    };
    let precision = integer(&json["precision"]).and_then(|precision| u32::try_from(precision).ok());
    Some(Logical::Decimal { precision, scale })
}

/// Rewrites the extensions of JSON that Avro's libraries accept in a schema: comments are removed, and `NaN` and the infinities
/// become strings.
fn strict_json(text: &str) -> String {
    let mut strict = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = if first == '"' {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            let length = if let Some(Ok(_)) = strings.next() { strings.byte_offset() } else { rest.len() };
            strict.push_str(&rest[..length]);
            length
        } else if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if let Some(end) = rest.strip_prefix("/*").map(|comment| comment.find("*/")) {
            end.map_or(rest.len(), |end| end + "/**/".len())
        } else if let Some(word) = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| rest.starts_with(word)) {
            strict.extend(["\"", word, "\""]);
            word.len()
        } else {
            strict.push(first);
            first.len_utf8()
        };
        rest = &rest[length..];
    }
    strict
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_types_resolve_within_their_namespace() {
        let schema = Schema::parse(
            r#"{"type":"record","name":"a.b.Node","fields":[
                {"name":"value","type":{"type":"enum","name":"Colour","symbols":["RED"]},"aliases":["v"]},
                {"name":"other","type":"Colour","default":"RED"},
                {"name":"next","type":["null","a.b.Node"],"default":null},
                {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}}]}"#,
        )
        .unwrap();
        let Kind::Record(fields) = &schema.of(schema.root).kind else { panic!("{schema:?}") };
        assert_eq!((fields[0].of, &fields[0].aliases), (fields[1].of, &vec!["v".to_owned()]));
        assert_eq!(schema.but_null(fields[2].of), schema.root);
        assert_eq!(schema.of(fields[3].of).logical, Logical::Timestamp(1_000_000));
        assert!(matches!(Schema::parse("string").unwrap().of(0).kind, Kind::String));
    }

    #[test]
    fn invalid_schemas_are_rejected_with_a_reason() {
        for (text, reason) in [
            ("{", "the schema is not valid JSON"),
            ("7", "neither a name nor an object"),
            (r#""Unknown""#, "no type 'Unknown'"),
            (r#"{"type":"record","name":"r"}"#, "a record without 'fields'"),
            (
                r#"{"type":"record","name":"r","fields":[{"name":"x","type":"Y"}]}"#,
                "column x: the schema has no type 'Y'",
            ),
            (r#"{"type":"fixed","name":"f","size":-1}"#, "a fixed without 'size'"),
            (r#"{"type":"array"}"#, "array without 'items'"),
        ] {
            let flaw = Schema::parse(text).unwrap_err().to_string();
            assert!(flaw.contains(reason), "{text}: {flaw}");
        }
        let deep = "[".repeat(100_000);
        assert!(Schema::parse(&deep).is_err());
    }
}
