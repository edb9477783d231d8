//! Converts a JSON Schema to SQL types. A value that no other type describes is a STRING, which holds any JSON.

use weir_formats::SchemaText;
use weir_formats::json_schema::{ConnectType, Json, JsonSchema, Node, NodeId};
use weir_types::Result;

use super::column_type::{ColumnType, DEPTH_MAX, Fields, OnConflict, TYPES_MAX, too_many_fields, unsupported};

/// The maximum number of references and combinations that lead to a value.
const ENCLOSING_MAX: usize = 100;

/// Returns the columns of a schema. A primitive one has the single column `value_name`.
pub(super) fn fields(texts: &[SchemaText], value_name: &str) -> Result<Fields> {
    let schema = JsonSchema::parse(texts).map_err(|error| unsupported(format!("the schema is invalid: {error}")))?;
    match (Converter { schema: &schema, enclosing: Vec::new(), types: 0 }).convert(JsonSchema::ROOT, 0)? {
        ColumnType::Row(fields) => Ok(*fields),
        column if schema.is_primitive() => {
            let mut fields = Fields::default();
            fields.add(value_name, column, OnConflict::Fail)?;
            Ok(fields)
        }
        _ => Err(unsupported("the schema is not an object with properties")),
    }
}

struct Converter<'s> {
    schema: &'s JsonSchema,
    /// The subschemas that are being converted.
    enclosing: Vec<NodeId>,
    types: usize,
}

impl Converter<'_> {
    fn convert(&mut self, id: NodeId, depth: usize) -> Result<ColumnType> {
        self.types += 1;
        if self.types > TYPES_MAX {
            return Err(too_many_fields());
        }
        if depth > DEPTH_MAX || self.enclosing.len() > ENCLOSING_MAX || self.enclosing.contains(&id) {
            return Ok(ColumnType::String);
        }
        self.enclosing.push(id);
        let node = &self.schema.nodes[id];
        let mut common = ColumnType::Unknown;
        let mut types: Vec<&str> = node.types().collect();
        if types.is_empty() {
            types.extend(node.get("properties").map(|_| "object").or_else(|| node.get("items").map(|_| "array")));
            let constants =
                node.value("enum").map(Json::elements).unwrap_or_default().iter().chain(node.value("const"));
            types.extend(constants.map(|constant| -> &str { type_of(constant) }));
            types.dedup();
        }
        for name in types {
            merge(&mut common, self.of_type(node, name, depth)?)?;
        }
        for branch in node.branches() {
            merge(&mut common, self.convert(branch, depth)?)?;
        }
        self.enclosing.pop();
        Ok(common)
    }

    /// Converts the schema of a property or an element. One without a type allows any value, which only a STRING holds.
    fn nested(&mut self, id: NodeId, depth: usize) -> Result<ColumnType> {
        Ok(match self.convert(id, depth + 1)? {
            ColumnType::Unknown if self.schema.nodes[id].0.is_empty() => ColumnType::String,
            other => other,
        })
    }

    fn of_type(&mut self, node: &Node, name: &str, depth: usize) -> Result<ColumnType> {
        Ok(match name {
            "null" => ColumnType::Unknown,
            "boolean" => ColumnType::Boolean,
            "integer" | "number" => number(node, name == "integer"),
            "string" if node.connect_type() == Some(ConnectType::Decimal) => number(node, false),
            "array" => ColumnType::Array(Box::new(match node.schema("items") {
                Some(items) if node.get("prefixItems").is_none() => self.nested(items, depth)?,
                _ => ColumnType::String,
            })),
            "object" => match node.schema("additionalProperties") {
                Some(values) if node.named("properties").is_empty() && node.branches().next().is_none() => {
                    let has_patterns = node.get("patternProperties").is_some();
                    let values = if has_patterns { ColumnType::String } else { self.nested(values, depth)? };
                    ColumnType::Map(Box::new([ColumnType::String, values]))
                }
                _ => {
                    let mut properties: Vec<_> = node.named("properties").iter().collect();
                    // Confluent's tools record the order of columns, because a registry may sort the properties.
                    let index = |id: NodeId| self.schema.nodes[id].value("connect.index")?.as_integer();
                    properties.sort_by_key(|(_, id)| index(*id).unwrap_or(i64::MAX));
                    let mut fields = Fields::default();
                    for (name, property) in properties {
                        fields.add(name, self.nested(*property, depth)?, OnConflict::Fail)?;
                    }
                    ColumnType::Row(Box::new(fields))
                }
            },
            _ => string(node),
        })
    }
}

/// Widens a type so that it also holds the values of another branch.
fn merge(common: &mut ColumnType, branch: ColumnType) -> Result<()> {
    match (common, branch) {
        // Unlike a sampled object, one with many declared properties is not a MAP.
        (ColumnType::Row(fields), ColumnType::Row(other)) => fields.merge(*other, OnConflict::UseString),
        (common @ ColumnType::Unknown, branch) => {
            *common = branch;
            Ok(())
        }
        (_, ColumnType::Unknown) => Ok(()),
        (common, branch) => common.merge(branch, OnConflict::UseString),
    }
}

fn type_of(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Boolean(_) => "boolean",
        Json::Number(_) if value.as_integer().is_some() => "integer",
        Json::Number(_) => "number",
        _ => "string",
    }
}

/// Returns the digits of fractional seconds that a schema declares.
fn precision(node: &Node, default: u8) -> u8 {
    match node.value("flink.precision").and_then(Json::as_integer) {
        Some(precision @ 0..=9) => precision as u8,
        _ => default,
    }
}

fn number(node: &Node, is_integer: bool) -> ColumnType {
    let parameter = |name: &str| node.value("connect.parameters")?.get(name)?.as_integer();
    match (node.connect_type(), node.text("connect.type")) {
        (Some(ConnectType::Date), _) => ColumnType::Date,
        (Some(ConnectType::Time), _) => ColumnType::Time { precision: 3 },
        (Some(ConnectType::Timestamp), _) => ColumnType::Timestamp { precision: 3, has_zone: true },
        (Some(ConnectType::Decimal), _) => parameter("scale")
            .and_then(|scale| ColumnType::decimal(parameter("connect.decimal.precision").unwrap_or(38), scale))
            .unwrap_or(ColumnType::String),
        (None, Some("int8")) => ColumnType::Integer { bits: 8 },
        (None, Some("int16")) => ColumnType::Integer { bits: 16 },
        (None, Some("int32")) => ColumnType::Integer { bits: 32 },
        (None, Some("int64")) => ColumnType::Integer { bits: 64 },
        (None, Some("float32")) => ColumnType::Float,
        _ if is_integer => ColumnType::Integer { bits: 64 },
        _ => ColumnType::Double,
    }
}

fn string(node: &Node) -> ColumnType {
    match node.text("format") {
        Some("date") => ColumnType::Date,
        Some("date-time") => ColumnType::Timestamp { precision: precision(node, 6), has_zone: true },
        Some("date-time-local") => ColumnType::Timestamp { precision: precision(node, 6), has_zone: false },
        Some("time-local") => ColumnType::Time { precision: precision(node, 6) },
        _ if node.text("connect.type") == Some("bytes") && node.connect_type().is_none() => ColumnType::Bytes,
        _ => ColumnType::String,
    }
}
