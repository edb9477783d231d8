//! JSON Schema, from draft 4 to 2020-12, as a graph whose references are resolved.
//!
//! Invariant: references are resolved only among the given texts. No URL is ever fetched.

mod admitted;
mod references;
mod tree;

use std::collections::HashMap;

pub use self::admitted::JsonTypes;
use self::references::{Documents, Scope};
pub use self::tree::{Json, Number};
use crate::SchemaText;

/// The maximum size of a schema with those that it refers to.
const BYTES_MAX: usize = 4 << 20;

/// The keywords whose value is a subschema, or a list of them.
const SUBSCHEMAS: [&str; 13] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
];
/// The keywords whose value maps names to subschemas.
const NAMED_SUBSCHEMAS: [&str; 5] =
    ["dependencies", "dependentRequired", "dependentSchemas", "patternProperties", "properties"];

/// The index of a subschema.
pub type NodeId = usize;

/// A schema with all subschemas that it uses.
#[derive(Debug)]
pub struct JsonSchema {
    /// The subschemas. The first one is the root.
    pub nodes: Vec<Node>,
}

/// The keywords of one subschema.
#[derive(Debug, Default)]
pub struct Node(pub Vec<(String, Argument)>);

/// The value of a keyword.
#[derive(Debug)]
pub enum Argument {
    /// A value that is not a schema.
    Value(Json),
    /// A subschema, or the target of `$ref`.
    Schema(NodeId),
    /// A list of subschemas.
    Schemas(Vec<NodeId>),
    /// Subschemas by name.
    Named(Vec<(String, NodeId)>),
}

/// The meaning that Kafka Connect gives to a number through the `title` of its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectType {
    /// Days since 1970.
    Date,
    /// Milliseconds since midnight.
    Time,
    /// Milliseconds since 1970.
    Timestamp,
    /// A decimal, whose scale is in `connect.parameters`.
    Decimal,
}

impl Node {
    /// Returns the value of a keyword.
    pub fn get(&self, keyword: &str) -> Option<&Argument> {
        self.0.iter().find(|(known, _)| known == keyword).map(|(_, argument)| argument)
    }

    /// Returns the value of a keyword that holds no schema.
    pub fn value(&self, keyword: &str) -> Option<&Json> {
        if let Argument::Value(value) = self.get(keyword)? { Some(value) } else { None }
    }

    /// Returns the value of a keyword that holds a string.
    pub fn text(&self, keyword: &str) -> Option<&str> {
        self.value(keyword)?.as_str()
    }

    /// Returns the only subschema of a keyword.
    pub fn schema(&self, keyword: &str) -> Option<NodeId> {
        if let Argument::Schema(id) = self.get(keyword)? { Some(*id) } else { None }
    }

    /// Returns the list of subschemas of a keyword.
    pub fn schemas(&self, keyword: &str) -> &[NodeId] {
        if let Some(Argument::Schemas(ids)) = self.get(keyword) { ids } else { &[] }
    }

    /// Returns the named subschemas of a keyword.
    pub fn named(&self, keyword: &str) -> &[(String, NodeId)] {
        if let Some(Argument::Named(named)) = self.get(keyword) { named } else { &[] }
    }

    /// Returns the subschemas that describe the same value as this one.
    pub fn branches(&self) -> impl Iterator<Item = NodeId> {
        let listed = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|keyword| self.schemas(keyword));
        self.schema("$ref").into_iter().chain(listed.copied())
    }

    /// Returns the names in `type`.
    pub fn types(&self) -> impl Iterator<Item = &str> {
        let listed = self.value("type").map(Json::elements).unwrap_or_default();
        self.text("type").into_iter().chain(listed.iter().filter_map(Json::as_str))
    }

    /// Returns the logical type of Kafka Connect.
    pub fn connect_type(&self) -> Option<ConnectType> {
        match self.text("title")?.strip_prefix("org.apache.kafka.connect.data.")? {
            "Date" => Some(ConnectType::Date),
            "Time" => Some(ConnectType::Time),
            "Timestamp" => Some(ConnectType::Timestamp),
            "Decimal" => Some(ConnectType::Decimal),
            _ => None,
        }
    }
}

impl JsonSchema {
    /// The index of the main schema.
    pub const ROOT: NodeId = 0;

    /// Parses a schema of a registry.
    ///
    /// # Errors
    /// The reason why it is invalid or too large.
    pub fn parse(texts: &[SchemaText]) -> Result<Self, String> {
        if texts.iter().map(|schema| schema.text.len()).sum::<usize>() > BYTES_MAX {
            return Err(format!("the schema is larger than {} MiB", BYTES_MAX >> 20));
        }
        let parse = |schema: &SchemaText| Json::parse(&schema.text).map_err(|flaw| flaw.to_string());
        let roots: Vec<Json> = texts.iter().map(parse).collect::<Result<_, _>>()?;
        let documents = Documents::new(texts.iter().map(|schema| schema.name.as_str()).zip(&roots));
        let (root, scope) = documents.main().ok_or("the schema is empty")?;
        let mut builder =
            Builder { documents: &documents, ids: HashMap::new(), nodes: Vec::new(), waiting: Vec::new() };
        builder.id_of(root, scope);
        while let Some((id, json, scope)) = builder.waiting.pop() {
            builder.nodes[id] = builder.node(json, scope.entering(json))?;
        }
        Ok(Self { nodes: builder.nodes })
    }
}

struct Builder<'a> {
    documents: &'a Documents<'a>,
    /// The node of each value, by its address.
    ids: HashMap<*const Json, NodeId>,
    nodes: Vec<Node>,
    /// The nodes whose keywords are not converted yet. A queue avoids recursion along references.
    waiting: Vec<(NodeId, &'a Json, Scope<'a>)>,
}

impl<'a> Builder<'a> {
    fn id_of(&mut self, json: &'a Json, scope: Scope<'a>) -> NodeId {
        *self.ids.entry(json).or_insert_with(|| {
            self.waiting.push((self.nodes.len(), json, scope));
            self.nodes.push(Node::default());
            self.nodes.len() - 1
        })
    }

    fn node(&mut self, json: &'a Json, scope: Scope<'a>) -> Result<Node, String> {
        let only = |keyword: &str, argument| Ok(Node(vec![(keyword.to_owned(), argument)]));
        let members = match json {
            Json::Object(members) => members,
            Json::Boolean(true) => return Ok(Node::default()),
            Json::Boolean(false) => return only("enum", Argument::Value(Json::Array(Vec::new()))),
            // A list of names in `dependencies` or `dependentRequired`.
            Json::Array(_) => return only("required", Argument::Value(json.clone())),
            other => return Err(format!("{:.40} is not a schema", other.to_string())),
        };
        let has_only_reference = !scope.is_modern && json.get("$ref").is_some();
        let mut keywords = Vec::new();
        for (keyword, value) in members {
            let argument = match (keyword.as_str(), value) {
                ("$ref", Json::String(reference)) => {
                    let found = self.documents.resolve(reference, scope);
                    let (target, scope) = found.ok_or_else(|| format!("$ref {reference:.200} cannot be resolved"))?;
                    Argument::Schema(self.id_of(target, scope))
                }
                ("$defs" | "definitions", _) => continue,
                _ if has_only_reference => continue,
                (keyword, Json::Array(list)) if SUBSCHEMAS.contains(&keyword) => {
                    Argument::Schemas(list.iter().map(|schema| self.id_of(schema, scope)).collect())
                }
                (keyword, _) if SUBSCHEMAS.contains(&keyword) => Argument::Schema(self.id_of(value, scope)),
                (keyword, Json::Object(named)) if NAMED_SUBSCHEMAS.contains(&keyword) => Argument::Named(
                    named.iter().map(|(name, schema)| (name.clone(), self.id_of(schema, scope))).collect(),
                ),
                _ => Argument::Value(value.clone()),
            };
            keywords.push((keyword.clone(), argument));
        }
        Ok(Node(keywords))
    }
}
