//! Rewrites a record in the notation that its schema demands, where SQL has one value and JSON has several ways to write it.
//!
//! A value changes only if the schema rejects it and accepts the replacement: NULL becomes an absent property, a TIMESTAMP gets the
//! offset of UTC, a time or a decimal takes Kafka Connect's form, and a string becomes the JSON that it contains.

use arrow_schema::DataType;
use chrono::{NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use weir_formats::json_schema::{ConnectType, Json, JsonSchema, Node, NodeId};

use super::validate::Validator;
use crate::format::{DecodeError, scalars};

/// Makes a record conform to the schema, and returns whether that has changed it.
///
/// # Errors
/// The violation that remains.
pub(super) fn adapt(validator: &Validator, record: &mut Json, row: &DataType) -> Result<bool, DecodeError> {
    if validator.check(JsonSchema::ROOT, record).is_ok() {
        return Ok(false);
    }
    rewrite(validator, &[JsonSchema::ROOT], record, row, Nulls::KeepPermitted);
    let Err(violation) = validator.check(JsonSchema::ROOT, record) else { return Ok(true) };
    rewrite(validator, &[JsonSchema::ROOT], record, row, Nulls::Omit);
    validator.check(JsonSchema::ROOT, record).map(|()| true).map_err(|_| violation)
}

/// The treatment of properties whose value is NULL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nulls {
    KeepPermitted,
    /// In a union of closed objects, the columns of the other branches must be absent.
    Omit,
}

/// Rewrites a value that one of `schemas` describes.
fn rewrite(validator: &Validator, schemas: &[NodeId], value: &mut Json, data_type: &DataType, nulls: Nulls) {
    let accepts = |schemas: &[NodeId], value: &Json| schemas.iter().any(|id| validator.check(*id, value).is_ok());
    let nodes = &validator.schema.nodes;
    let all = || with_branches(&validator.schema, schemas).into_iter().map(|id| &nodes[id]);
    let of_member = |name: &str| -> Vec<NodeId> {
        let declared: Vec<NodeId> = all()
            .filter_map(|node| Some(node.named("properties").iter().find(|(known, _)| known == name)?.1))
            .collect();
        if declared.is_empty() {
            all().filter_map(|node| node.schema("additionalProperties")).collect()
        } else {
            declared
        }
    };
    match (&mut *value, data_type) {
        (Json::Object(members), DataType::Struct(fields)) => members.retain_mut(|(name, member)| {
            let schemas = of_member(name);
            if matches!(member, Json::Null) {
                let is_required = all()
                    .filter_map(|node| node.value("required"))
                    .any(|names| names.elements().iter().any(|known| known.as_str() == Some(name)));
                return nulls == Nulls::KeepPermitted && (is_required || accepts(&schemas, member));
            }
            if let Some((_, field)) = fields.find(name) {
                rewrite(validator, &schemas, member, field.data_type(), nulls);
            }
            true
        }),
        (Json::Object(members), DataType::Map(entries, _)) => {
            if let DataType::Struct(parts) = entries.data_type()
                && let Some(values) = parts.last()
            {
                members
                    .iter_mut()
                    .for_each(|(name, member)| rewrite(validator, &of_member(name), member, values.data_type(), nulls));
            }
        }
        (Json::Array(elements), DataType::List(element)) => {
            let schemas: Vec<NodeId> = all().filter_map(|node| node.schema("items")).collect();
            elements.iter_mut().for_each(|value| rewrite(validator, &schemas, value, element.data_type(), nulls));
        }
        (Json::String(text), _) => {
            let text = text.clone();
            if schemas.is_empty() || accepts(schemas, value) {
                return;
            }
            let replacements = match data_type {
                DataType::Utf8 | DataType::Utf8View => Vec::from_iter(Json::parse(&text).ok()),
                _ => {
                    let instant =
                        matches!(data_type, DataType::Timestamp(_, None)).then(|| Json::String(format!("{text}Z")));
                    let numbers = all().filter_map(|node| connect_number(node.connect_type()?, &text));
                    numbers.map(|number| Json::Number(number.to_string())).chain(instant).collect()
                }
            };
            if let Some(replacement) = replacements.into_iter().find(|replacement| accepts(schemas, replacement)) {
                *value = replacement;
            }
        }
        (Json::Number(number), _) => {
            let mut encoded = all().filter_map(|node| connect_decimal(number, decimal_scale(node)?));
            if let Some(replacement) = encoded.find(|replacement| accepts(schemas, replacement))
                && !accepts(schemas, value)
            {
                *value = replacement;
            }
        }
        _ => {}
    }
}

/// Returns the scale if a subschema is Kafka Connect's `Decimal`.
pub(super) fn decimal_scale(node: &Node) -> Option<i8> {
    let parameters = node.value("connect.parameters").filter(|_| node.connect_type() == Some(ConnectType::Decimal))?;
    i8::try_from(parameters.get("scale")?.as_integer()?).ok()
}

/// Converts a number to its unscaled value in base64. Returns `None` if that would lose digits.
fn connect_decimal(number: &str, scale: i8) -> Option<Json> {
    let unscaled = weir_functions::read_decimal(number, 38, (0..=38).contains(&scale).then_some(scale)?)?;
    if Json::Number(format!("{unscaled}e-{scale}")) != Json::Number(number.to_owned()) {
        return None;
    }
    // Java omits the leading bytes that only repeat the sign.
    let sign_bits = if unscaled < 0 { unscaled.leading_ones() } else { unscaled.leading_zeros() };
    Some(Json::String(scalars::base64(&unscaled.to_be_bytes()[(sign_bits as usize - 1) / 8..])))
}

/// Returns subschemas together with those that they refer to or combine.
pub(super) fn with_branches(schema: &JsonSchema, ids: &[NodeId]) -> Vec<NodeId> {
    let mut all = ids.to_vec();
    let mut next = 0;
    while let Some(id) = all.get(next).copied() {
        for branch in schema.nodes[id].branches() {
            if !all.contains(&branch) {
                all.push(branch);
            }
        }
        next += 1;
    }
    all
}

/// Converts a date or time in ISO 8601. Returns `None` if the number would lose digits.
fn connect_number(connect_type: ConnectType, text: &str) -> Option<i64> {
    let is_exact = |time: &NaiveTime| time.nanosecond().is_multiple_of(1_000_000);
    match connect_type {
        ConnectType::Date => {
            Some(text.parse::<NaiveDate>().ok()?.signed_duration_since(NaiveDate::default()).num_days())
        }
        ConnectType::Time => {
            Some(text.parse().ok().filter(is_exact)?.signed_duration_since(NaiveTime::MIN).num_milliseconds())
        }
        ConnectType::Timestamp => {
            let time = text.trim_end_matches('Z').parse::<NaiveDateTime>().ok();
            Some(time.filter(|time| is_exact(&time.time()))?.and_utc().timestamp_millis())
        }
        ConnectType::Decimal => None,
    }
}
