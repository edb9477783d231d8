//! The functions and operators that add, replace and remove the parts of a value.

use super::document::Document;
use super::value::{Json, Kind, write_string};
use super::{invalid_argument, parse_index, resolve_index};
use crate::params::{BOOL, INT4, JSON, JSONB, TEXT, TEXT_ARRAY};
use crate::{Call, Datum, Registry, Result, SqlState, Type};

/// A change at the end of a path.
#[derive(Clone, Copy)]
enum Edit<'a> {
    Delete,
    Set { value: &'a Json, creates: bool },
    Insert { value: &'a Json, is_after: bool },
}

impl<'a> Edit<'a> {
    /// Returns the value to add if the last step of the path finds nothing.
    fn addition(self) -> Option<&'a Json> {
        match self {
            Self::Set { value, creates: true } | Self::Insert { value, .. } => Some(value),
            _ => None,
        }
    }
}

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("||", &[JSONB; 2], JSONB, |call| match (call.jsonb(0)?, call.jsonb(1)?) {
        (Json::Object(left), Json::Object(right)) => Json::object([&left[..], right].concat()).into_checked_datum(),
        (left, right) => Json::Array([left.as_elements(), right.as_elements()].concat().into()).into_checked_datum(),
    });
    registry.scalar("-", &[JSONB, TEXT], JSONB, |call| delete_keys(call.jsonb(0)?, &call.arguments[1..]));
    registry.scalar("-", &[JSONB, TEXT_ARRAY], JSONB, |call| delete_keys(call.jsonb(0)?, strings(call)?));
    registry.scalar("-", &[JSONB, INT4], JSONB, |call| match call.jsonb(0)? {
        Json::Array(elements) => Ok(edit_array(elements, call.int(1)?, Edit::Delete).into()),
        _ => Err(invalid_argument("cannot delete from an object or a scalar using an integer index")),
    });
    registry.scalar("#-", &[JSONB, TEXT_ARRAY], JSONB, |call| edit_path(call, Edit::Delete));
    let parameters = [JSONB, TEXT_ARRAY, JSONB, BOOL];
    let set = |call: &Call<'_>| edit_path(call, Edit::Set { value: call.jsonb(2)?, creates: call.bool(3)? });
    registry
        .scalar("jsonb_set", &parameters, JSONB, set)
        .with_names(&["jsonb_in", "path", "replacement", "create_if_missing"], &["true"]);
    let insert = |call: &Call<'_>| edit_path(call, Edit::Insert { value: call.jsonb(2)?, is_after: call.bool(3)? });
    registry
        .scalar("jsonb_insert", &parameters, JSONB, insert)
        .with_names(&["jsonb_in", "path", "replacement", "insert_after"], &["false"]);
    for (name, json) in [("json_strip_nulls", JSON), ("jsonb_strip_nulls", JSONB)] {
        registry.scalar(name, &[json, BOOL], json, strip_nulls).with_names(&["target", "strip_in_arrays"], &["false"]);
    }
}

/// Returns the elements of the second argument, which must not have several dimensions.
fn strings<'a>(call: &Call<'a>) -> Result<&'a [Datum]> {
    let array = call.array(1)?;
    if array.dimensions.len() > 1 {
        return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("wrong number of array subscripts"));
    }
    Ok(&array.elements)
}

fn delete_keys(json: &Json, keys: &[Datum]) -> Result<Datum> {
    let is_kept = |name: &str| keys.iter().all(|key| key.as_text() != Some(name));
    let remainder = match json {
        Json::Object(members) => Json::Object(members.iter().filter(|(key, _)| is_kept(key)).cloned().collect()),
        Json::Array(elements) => {
            Json::Array(elements.iter().filter(|element| element.as_str().is_none_or(is_kept)).cloned().collect())
        }
        _ => return Err(invalid_argument("cannot delete from scalar")),
    };
    Ok(remainder.into())
}

fn edit_path(call: &Call<'_>, edit: Edit<'_>) -> Result<Datum> {
    let json = call.jsonb(0)?;
    let path = strings(call)?;
    if json.kind().is_scalar() {
        return Err(invalid_argument("cannot change a path in a scalar"));
    }
    if path.is_empty() || json.children().next().is_none() && edit.addition().is_none() {
        return Ok(call.get(0).clone());
    }
    apply(json, path, 0, edit)?.into_checked_datum()
}

/// Applies an edit to the value that the first `level` steps of the path reach.
fn apply(json: &Json, path: &[Datum], level: usize, edit: Edit<'_>) -> Result<Json> {
    let position = level + 1;
    let is_last = position == path.len();
    let null_step = || SqlState::NULL_VALUE_NOT_ALLOWED.error(format!("path element at position {position} is null"));
    let step = path[level].as_text().ok_or_else(null_step)?;
    match json {
        Json::Object(members) => {
            let value = match (json.field(step), edit) {
                (Some(child), _) if !is_last => Some(apply(child, path, position, edit)?),
                (Some(_), Edit::Insert { .. }) => {
                    return Err(invalid_argument("cannot replace existing key")
                        .with_hint("Try using the function jsonb_set to replace key value."));
                }
                (Some(_), Edit::Set { value, .. }) => Some(value.clone()),
                _ => edit.addition().filter(|_| is_last).cloned(),
            };
            let others = members.iter().filter(|(key, _)| **key != *step).cloned();
            Ok(Json::object(others.chain(value.map(|value| (step.into(), value))).collect()))
        }
        Json::Array(elements) => {
            let index = parse_index(step).ok_or_else(|| {
                let message = format!("path element at position {position} is not an integer: \"{step}\"");
                SqlState::INVALID_TEXT_REPRESENTATION.error(message)
            })?;
            if is_last {
                return Ok(edit_array(elements, index, edit));
            }
            let child = resolve_index(index, elements.len()).and_then(|index| elements.get(index));
            let Some(child) = child else { return Ok(json.clone()) };
            Ok(edit_array(elements, index, Edit::Set { value: &apply(child, path, position, edit)?, creates: false }))
        }
        _ => Ok(json.clone()),
    }
}

fn edit_array(elements: &[Json], index: i64, edit: Edit<'_>) -> Json {
    let (removed, added) = match (resolve_index(index, elements.len()), edit) {
        (None, _) => (0..0, edit.addition()),
        (Some(position), _) if position >= elements.len() => (elements.len()..elements.len(), edit.addition()),
        (Some(position), Edit::Delete) => (position..position + 1, None),
        (Some(position), Edit::Set { value, .. }) => (position..position + 1, Some(value)),
        (Some(position), Edit::Insert { value, is_after }) => {
            let position = position + usize::from(is_after);
            (position..position, Some(value))
        }
    };
    Json::Array(elements[..removed.start].iter().chain(added).chain(&elements[removed.end..]).cloned().collect())
}

fn strip_nulls(call: &Call<'_>) -> Result<Datum> {
    let mut text = String::new();
    write_without_nulls(Document::argument(call)?, call.bool(1)?, &mut text)?;
    Ok(if *call.result_type == Type::JSONB { Json::parse(&text)?.into() } else { text.into() })
}

fn write_without_nulls(document: Document<'_>, strips_arrays: bool, text: &mut String) -> Result<()> {
    let kind = document.kind();
    if kind.is_scalar() {
        match document.to_text()?.as_text() {
            Some(string) if kind == Kind::String => write_string(string, text),
            literal => text.push_str(literal.unwrap_or("null")),
        }
        return Ok(());
    }
    let is_object = kind == Kind::Object;
    let mut parts = document.parts(kind)?;
    parts.retain(|(_, value)| value.kind() != Kind::Null || !(is_object || strips_arrays));
    text.push(if is_object { '{' } else { '[' });
    for (index, (key, value)) in parts.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        if is_object {
            write_string(key, text);
            text.push(':');
        }
        write_without_nulls(*value, strips_arrays, text)?;
    }
    text.push(if is_object { '}' } else { ']' });
    Ok(())
}
