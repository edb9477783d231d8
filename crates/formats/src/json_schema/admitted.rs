//! Finds the JSON types that a subschema admits.

use std::collections::HashMap;

use super::{Json, JsonSchema, NodeId};

/// Longer chains of references and combinations count as admitting any type, which bounds the recursion.
const DEPTH_MAX: usize = 100;

/// A set of JSON types other than `null`. Integers count as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonTypes(u8);

impl JsonTypes {
    /// All types.
    pub const ANY: Self = Self(31);
    const BOOLEAN: Self = Self(1);
    const NUMBER: Self = Self(2);
    const STRING: Self = Self(4);
    const ARRAY: Self = Self(8);
    const OBJECT: Self = Self(16);

    /// Returns whether the set has the type of a value.
    pub fn admits(self, value: &Json) -> bool {
        self.0 & Self::of_value(value).0 != 0
    }

    /// Returns whether the set has strings and at least one other type.
    pub fn has_strings_and_others(self) -> bool {
        self.0 & Self::STRING.0 != 0 && self != Self::STRING
    }

    fn of_name(name: &str) -> Self {
        match name {
            "boolean" => Self::BOOLEAN,
            "integer" | "number" => Self::NUMBER,
            "string" => Self::STRING,
            "array" => Self::ARRAY,
            "object" => Self::OBJECT,
            _ => Self(0),
        }
    }

    fn of_value(value: &Json) -> Self {
        match value {
            Json::Null => Self(0),
            Json::Boolean(_) => Self::BOOLEAN,
            Json::Number(_) => Self::NUMBER,
            Json::String(_) => Self::STRING,
            Json::Array(_) => Self::ARRAY,
            Json::Object(_) => Self::OBJECT,
        }
    }

    fn union(sets: impl Iterator<Item = Self>) -> Self {
        Self(sets.fold(0, |all, set| all | set.0))
    }
}

impl JsonSchema {
    /// Returns the types that at least one of the subschemas admits. Conditions and negations are not considered.
    pub fn admitted_types(&self, ids: &[NodeId]) -> JsonTypes {
        let mut known = HashMap::new();
        JsonTypes::union(ids.iter().map(|id| self.types_of(*id, &mut known, 0)))
    }

    /// Returns whether the main schema admits neither objects nor arrays, so that a record is a single value.
    pub fn is_primitive(&self) -> bool {
        self.admitted_types(&[Self::ROOT]).0 & (JsonTypes::ARRAY.0 | JsonTypes::OBJECT.0) == 0
    }

    fn types_of(&self, id: NodeId, known: &mut HashMap<NodeId, JsonTypes>, depth: usize) -> JsonTypes {
        if let Some(types) = known.get(&id) {
            return *types;
        }
        if depth > DEPTH_MAX {
            return JsonTypes::ANY;
        }
        // This entry ends a cycle of references.
        known.insert(id, JsonTypes::ANY);
        let node = &self.nodes[id];
        let mut of_branch = |id: &NodeId| self.types_of(*id, known, depth + 1);
        let mut limits = Vec::new();
        limits.extend(node.value("type").map(|_| JsonTypes::union(node.types().map(JsonTypes::of_name))));
        limits.extend(node.value("enum").map(|all| JsonTypes::union(all.elements().iter().map(JsonTypes::of_value))));
        limits.extend(node.value("const").map(JsonTypes::of_value));
        limits.extend(node.schema("$ref").iter().chain(node.schemas("allOf")).map(&mut of_branch));
        for branches in [node.schemas("anyOf"), node.schemas("oneOf")] {
            if !branches.is_empty() {
                limits.push(JsonTypes::union(branches.iter().map(&mut of_branch)));
            }
        }
        let types = JsonTypes(limits.iter().fold(JsonTypes::ANY.0, |all, limit| all & limit.0));
        known.insert(id, types);
        types
    }
}
