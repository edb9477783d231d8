//! Validates JSON values against a schema.
//!
//! Invariant: a value is accepted only if every assertion has been checked. A schema with an assertion that is not implemented is
//! rejected as a whole, and so is a value that takes too many steps.

use std::cell::Cell;
use std::collections::HashMap;

use chrono::{DateTime, NaiveDate};
use regex::{Regex, RegexBuilder};
use weir_formats::json_schema::{Argument, Json, JsonSchema, Node, NodeId};

use crate::format::DecodeError;

const UNSUPPORTED: [&str; 4] = ["$dynamicRef", "$recursiveRef", "unevaluatedItems", "unevaluatedProperties"];

/// The limits on the subschemas that are applied to one record, and on their nesting. References can form cycles.
const STEPS_MAX: usize = 4 << 20;
const DEPTH_MAX: usize = 128;
/// The limits on the number of patterns, and on the memory of each.
const PATTERNS_MAX: usize = 1024;
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// A schema with its compiled patterns.
pub(super) struct Validator {
    pub(super) schema: JsonSchema,
    patterns: HashMap<String, Regex>,
}

impl Validator {
    /// # Errors
    /// The reason why values cannot be validated against the schema.
    pub(super) fn new(schema: JsonSchema) -> Result<Self, String> {
        let mut patterns = HashMap::new();
        for node in &schema.nodes {
            let is_used = |keyword: &&str| node.value(keyword).is_some_and(|value| *value != Json::Boolean(true));
            if let Some(keyword) = UNSUPPORTED.into_iter().find(is_used) {
                return Err(format!("the keyword {keyword} is not supported"));
            }
            let of_names = node.named("patternProperties").iter().map(|(pattern, _)| pattern.as_str());
            for pattern in node.text("pattern").into_iter().chain(of_names) {
                if patterns.len() >= PATTERNS_MAX {
                    return Err(format!("the schema has more than {PATTERNS_MAX} patterns"));
                }
                // In JSON Schema, these classes have only ASCII characters.
                let ascii =
                    pattern.split(r"\\").map(|part| part.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]"));
                let compiled =
                    RegexBuilder::new(&ascii.collect::<Vec<_>>().join(r"\\")).size_limit(PATTERN_BYTES_MAX).build();
                patterns.insert(
                    pattern.to_owned(),
                    compiled.map_err(|_| format!("the pattern {pattern:.200} is not supported"))?,
                );
            }
        }
        Ok(Self { schema, patterns })
    }

    /// Checks a value against a subschema.
    ///
    /// # Errors
    /// The first violation, with the path of its property.
    pub(super) fn check(&self, id: NodeId, value: &Json) -> Result<(), DecodeError> {
        let run = Run { validator: self, steps: Cell::new(0), depth: Cell::new(0) };
        let result = run.check(id, value);
        // A branch that has failed for lack of steps may have made `not` or `oneOf` succeed.
        if run.steps.get() > STEPS_MAX { Err(too_complex()) } else { result }
    }
}

/// The validation of one value.
struct Run<'v> {
    validator: &'v Validator,
    steps: Cell<usize>,
    depth: Cell<usize>,
}

impl Run<'_> {
    fn check(&self, id: NodeId, value: &Json) -> Result<(), DecodeError> {
        let depth = self.depth.get();
        self.steps.set(self.steps.get().saturating_add(if depth < DEPTH_MAX { 1 } else { STEPS_MAX }));
        if self.steps.get() > STEPS_MAX {
            return Err(too_complex());
        }
        let node = &self.validator.schema.nodes[id];
        self.depth.set(depth + 1);
        let result = node.0.iter().try_for_each(|(keyword, argument)| {
            let holds = match argument {
                Argument::Value(argument) => self.asserts(node, keyword, argument, value),
                _ => self.applies(node, keyword, argument, value)?,
            };
            if holds { Ok(()) } else { Err(violation(keyword, argument, value)) }
        });
        self.depth.set(depth);
        result
    }

    fn is_valid(&self, id: NodeId, value: &Json) -> bool {
        self.check(id, value).is_ok()
    }

    fn matches(&self, pattern: &str, text: &str) -> bool {
        self.validator.patterns.get(pattern).is_some_and(|regex| regex.is_match(text))
    }

    /// Checks a keyword that has no subschemas. Unknown keywords are annotations.
    fn asserts(&self, node: &Node, keyword: &str, argument: &Json, value: &Json) -> bool {
        let is_within = |size: usize| {
            let order = Json::Number(size.to_string())
                .as_number()
                .zip(argument.as_number())
                .map(|(size, limit)| size.cmp(&limit));
            order.is_some_and(|order| if keyword.starts_with("min") { order.is_ge() } else { order.is_le() })
        };
        match (keyword, value) {
            ("type", _) => node.types().any(|name| has_type(value, name)),
            ("enum", _) => argument.elements().contains(value),
            ("const", _) => argument == value,
            ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf", Json::Number(_)) => {
                let Some((number, limit)) = value.as_number().zip(argument.as_number()) else { return true };
                // In draft 4, a flag beside the limit excludes it.
                let excludes = |flag: &str| node.value(flag) == Some(&Json::Boolean(true));
                match keyword {
                    "multipleOf" => number.is_multiple_of(&limit) == Some(true),
                    "minimum" if !excludes("exclusiveMinimum") => number >= limit,
                    "maximum" if !excludes("exclusiveMaximum") => number <= limit,
                    "minimum" | "exclusiveMinimum" => number > limit,
                    _ => number < limit,
                }
            }
            ("minLength" | "maxLength", Json::String(text)) => is_within(text.chars().count()),
            ("pattern", Json::String(text)) => argument.as_str().is_some_and(|pattern| self.matches(pattern, text)),
            ("format", Json::String(text)) => has_format(text, argument.as_str().unwrap_or_default()),
            ("minItems" | "maxItems", Json::Array(elements)) => is_within(elements.len()),
            ("uniqueItems", Json::Array(elements)) if *argument == Json::Boolean(true) => {
                self.steps.set(self.steps.get().saturating_add(elements.len().saturating_pow(2) / 64));
                self.steps.get() <= STEPS_MAX
                    && (1..elements.len()).all(|index| !elements[..index].contains(&elements[index]))
            }
            ("minProperties" | "maxProperties", Json::Object(members)) => is_within(members.len()),
            ("required", Json::Object(_)) => missing(argument, value).is_none(),
            _ => true,
        }
    }

    /// Checks a keyword that has subschemas. Returns an error if a subschema's violation says more than the keyword does.
    fn applies(&self, node: &Node, keyword: &str, argument: &Argument, value: &Json) -> Result<bool, DecodeError> {
        let elements = value.elements();
        match (keyword, argument) {
            ("$ref", Argument::Schema(id)) => self.check(*id, value)?,
            ("not", Argument::Schema(id)) => return Ok(!self.is_valid(*id, value)),
            ("if", Argument::Schema(id)) => {
                let branch = node.schema(if self.is_valid(*id, value) { "then" } else { "else" });
                branch.map_or(Ok(()), |branch| self.check(branch, value))?;
            }
            ("allOf", Argument::Schemas(ids)) => ids.iter().try_for_each(|id| self.check(*id, value))?,
            ("anyOf", Argument::Schemas(ids)) => return Ok(ids.iter().any(|id| self.is_valid(*id, value))),
            ("oneOf", Argument::Schemas(ids)) => {
                return Ok(ids.iter().filter(|id| self.is_valid(**id, value)).count() == 1);
            }
            ("items", Argument::Schema(id)) => {
                elements
                    .iter()
                    .skip(node.schemas("prefixItems").len())
                    .try_for_each(|element| self.check(*id, element))?;
            }
            ("items" | "prefixItems", Argument::Schemas(ids)) => {
                ids.iter().zip(elements).try_for_each(|(id, element)| self.check(*id, element))?;
            }
            ("additionalItems", Argument::Schema(id)) => {
                if let Some(Argument::Schemas(first)) = node.get("items") {
                    elements.iter().skip(first.len()).try_for_each(|element| self.check(*id, element))?;
                }
            }
            ("contains", Argument::Schema(id)) if matches!(value, Json::Array(_)) => {
                let limit = |keyword: &str, default| node.value(keyword).and_then(Json::as_integer).unwrap_or(default);
                let count = elements.iter().filter(|element| self.is_valid(*id, element)).count() as i64;
                return Ok((limit("minContains", 1)..=limit("maxContains", i64::MAX)).contains(&count));
            }
            _ => {
                for (name, member) in value.members() {
                    self.applies_to_member(node, keyword, name, member, value).map_err(|flaw| flaw.within(name))?;
                }
            }
        }
        Ok(true)
    }

    fn applies_to_member(
        &self,
        node: &Node,
        keyword: &str,
        name: &str,
        member: &Json,
        object: &Json,
    ) -> Result<(), DecodeError> {
        let named = |keyword: &str| node.named(keyword).iter().find(|(known, _)| known == name).map(|(_, id)| *id);
        let mut matching = node.named("patternProperties").iter().filter(|(pattern, _)| self.matches(pattern, name));
        let check = |id: Option<NodeId>, value: &Json| id.map_or(Ok(()), |id| self.check(id, value));
        match keyword {
            "properties" => check(named(keyword), member),
            "patternProperties" => matching.try_for_each(|(_, id)| self.check(*id, member)),
            "additionalProperties" if named("properties").is_none() && matching.next().is_none() => {
                check(node.schema(keyword), member)
            }
            "propertyNames" => check(node.schema(keyword), &Json::String(name.to_owned())),
            "dependencies" | "dependentRequired" | "dependentSchemas" => check(named(keyword), object),
            _ => Ok(()),
        }
    }
}

fn has_type(value: &Json, name: &str) -> bool {
    match value {
        Json::Null => name == "null",
        Json::Boolean(_) => name == "boolean",
        Json::Number(_) => {
            name == "number" || name == "integer" && value.as_number().is_some_and(|number| number.is_integer())
        }
        Json::String(_) => name == "string",
        Json::Array(_) => name == "array",
        Json::Object(_) => name == "object",
    }
}

/// Checks the formats that SQL types can have. The others are annotations, as the specification allows.
fn has_format(text: &str, format: &str) -> bool {
    match format {
        "date" => text.len() == 10 && text.parse::<NaiveDate>().is_ok(),
        "date-time" => !text.contains(' ') && DateTime::parse_from_rfc3339(text).is_ok(),
        _ => true,
    }
}

/// Returns the first of `names` that an object lacks.
fn missing<'n>(names: &'n Json, object: &Json) -> Option<&'n str> {
    names.elements().iter().filter_map(Json::as_str).find(|name| object.get(name).is_none())
}

/// Describes a violation. It quotes only the schema, because this also runs for each rejected branch of a valid record.
#[cold]
fn violation(keyword: &str, argument: &Argument, value: &Json) -> DecodeError {
    let subject = if matches!(value, Json::Null) { "NULL" } else { "the value" };
    match (keyword, argument) {
        ("required", Argument::Value(names)) => {
            DecodeError::of("the schema requires this property").within(missing(names, value).unwrap_or_default())
        }
        ("enum", Argument::Value(values)) if values.elements().is_empty() => {
            DecodeError::of("the schema has no such property")
        }
        (_, Argument::Value(argument)) => {
            DecodeError::of(format!("{subject} violates \"{keyword}\": {:.200}", argument.to_string()))
        }
        _ => DecodeError::of(format!("{subject} violates \"{keyword}\"")),
    }
}

fn too_complex() -> DecodeError {
    DecodeError::of(
        "the record is too large or too deeply nested to be validated, or the schema refers to itself without end",
    )
}
