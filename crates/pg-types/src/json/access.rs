//! The functions and operators that read the parts of `json` and `jsonb` values.

use super::document::Document;
use super::reader;
use super::value::{Json, Kind};
use crate::params::{BOOL, INT4, JSON, JSONB, TEXT, TEXT_ARRAY};
use crate::{Call, Datum, Param, Registry, Result, Type, Values};

/// Finds the part of a value that the other arguments of a call select.
type Selector = for<'a> fn(Document<'a>, &Call<'a>) -> Result<Option<Document<'a>>>;

/// Turns a part into a result.
type Presentation = fn(Document<'_>) -> Result<Datum>;

type Columns = &'static [(&'static str, Param)];

/// The operators, with their right operands and the names of their functions.
const SELECTORS: [(&str, Param, Option<&str>, Selector); 3] = [
    ("->", TEXT, Some("object_field"), |document, call| document.field(call.text(1)?)),
    ("->", INT4, Some("array_element"), |document, call| document.element(call.int(1)?)),
    ("#>", TEXT_ARRAY, None, follow_path),
];

pub(super) fn register(registry: &mut Registry) {
    let json_columns: Columns = &[("key", TEXT), ("value", JSON)];
    let jsonb_columns: Columns = &[("key", TEXT), ("value", JSONB)];
    for (prefix, json, columns) in [("json", JSON, json_columns), ("jsonb", JSONB, jsonb_columns)] {
        register_extraction(registry, prefix, json, columns, |part| Ok(part.to_datum()));
        register_extraction(registry, prefix, json, &[("key", TEXT), ("value", TEXT)], |part| part.to_text());
        registry.scalar(&format!("{prefix}_typeof"), &[json], TEXT, |call| {
            Ok(Document::argument(call)?.kind().name().into())
        });
        registry.scalar(&format!("{prefix}_array_length"), &[json], INT4, |call| {
            Ok(Datum::Int(Document::argument(call)?.parts(Kind::Array)?.len() as i64))
        });
        registry.set(&format!("{prefix}_object_keys"), &[json], TEXT, |call| {
            rows(call, Kind::Object, &|key, _| Ok(key.into()))
        });
    }
    for (symbol, operand, _, select) in SELECTORS {
        for (suffix, result) in [("", JSONB), (">", TEXT)] {
            let body = move |call: &Call<'_>| select_from_text(call, select);
            registry.scalar(&format!("{symbol}{suffix}"), &[TEXT, operand], result, body).extension();
        }
    }

    registry.scalar("@>", &[JSONB; 2], BOOL, |call| Ok(contains(call.jsonb(0)?, call.jsonb(1)?).into()));
    registry.scalar("<@", &[JSONB; 2], BOOL, |call| Ok(contains(call.jsonb(1)?, call.jsonb(0)?).into()));
    // Drivers that take a question mark for a parameter need the functions.
    for name in ["?", "jsonb_exists"] {
        registry.scalar(name, &[JSONB, TEXT], BOOL, |call| Ok(has_key(call.jsonb(0)?, call.text(1)?).into()));
    }
    for (name, needs_all) in [("?|", false), ("jsonb_exists_any", false), ("?&", true), ("jsonb_exists_all", true)] {
        registry.scalar(name, &[JSONB, TEXT_ARRAY], BOOL, move |call| {
            let json = call.jsonb(0)?;
            let mut keys = call.array(1)?.elements.iter().filter_map(Datum::as_text);
            Ok(if needs_all { keys.all(|key| has_key(json, key)) } else { keys.any(|key| has_key(json, key)) }.into())
        });
    }
}

/// Defines the forms that return parts of `json` as the type of the second of the `columns`.
fn register_extraction(registry: &mut Registry, prefix: &str, json: Param, columns: Columns, present: Presentation) {
    let result = columns[1].1;
    let (operator_suffix, suffix) = if result == TEXT { (">", "_text") } else { ("", "") };
    let extract = move |select: Selector| {
        move |call: &Call<'_>| select(Document::argument(call)?, call)?.map_or(Ok(Datum::Null), present)
    };
    for (symbol, operand, function, select) in SELECTORS {
        registry.scalar(&format!("{symbol}{operator_suffix}"), &[json, operand], result, extract(select));
        if let Some(function) = function {
            registry.scalar(&format!("{prefix}_{function}{suffix}"), &[json, operand], result, extract(select));
        }
    }
    let extract_path = extract(|document, call| document.descend(&call.arguments[1..]));
    registry.scalar(&format!("{prefix}_extract_path{suffix}"), &[json, TEXT], result, extract_path).variadic();
    let each = move |call: &Call<'_>| {
        rows(call, Kind::Object, &|key, value| Ok(Datum::Record([key.into(), present(value)?].into())))
    };
    registry.set(&format!("{prefix}_each{suffix}"), &[json], Param::Record, each).with_columns(columns);
    let elements = move |call: &Call<'_>| rows(call, Kind::Array, &|_, element| present(element));
    registry.set(&format!("{prefix}_array_elements{suffix}"), &[json], result, elements).with_columns(&columns[1..]);
}

fn follow_path<'a>(document: Document<'a>, call: &Call<'a>) -> Result<Option<Document<'a>>> {
    match (&call.array(1)?.elements[..], call.get(0).as_text()) {
        // PostgreSQL keeps the white space before a scalar that is the whole document.
        ([], Some(text)) if document.kind().is_scalar() => Ok(Some(Document::Text(text.trim_ascii_end()))),
        (path, _) => document.descend(path),
    }
}

/// Returns a row for each part of the first argument.
pub(super) fn rows(call: &Call<'_>, kind: Kind, row: &dyn Fn(&str, Document<'_>) -> Result<Datum>) -> Result<Values> {
    let parts = Document::argument(call)?.parts(kind)?;
    let rows: Vec<Datum> = parts.iter().map(|(key, value)| row(key, *value)).collect::<Result<_>>()?;
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// Applies an operator to a `text` as to a `jsonb`, because Weir's tables store JSON in text columns. Only the selected part
/// is converted.
fn select_from_text(call: &Call<'_>, select: Selector) -> Result<Datum> {
    reader::validate(call.text(0)?)?;
    let Some(Document::Text(part)) = select(Document::argument(call)?, call)? else { return Ok(Datum::Null) };
    let json = Json::parse(part)?;
    if *call.result_type == Type::TEXT { Document::Binary(&json).to_text() } else { Ok(json.into()) }
}

fn has_key(json: &Json, key: &str) -> bool {
    json.field(key).is_some() || json.as_elements().iter().any(|element| element.as_str() == Some(key))
}

/// Only at the top level does an array contain a scalar.
fn contains(outer: &Json, inner: &Json) -> bool {
    if inner.kind().is_scalar() { outer.as_elements().contains(inner) } else { contains_nested(outer, inner) }
}

fn contains_nested(outer: &Json, inner: &Json) -> bool {
    match (outer, inner) {
        (Json::Object(_), Json::Object(members)) => {
            members.iter().all(|(key, wanted)| outer.field(key).is_some_and(|value| contains_nested(value, wanted)))
        }
        (Json::Array(candidates), Json::Array(elements)) => {
            elements.iter().all(|wanted| candidates.iter().any(|candidate| contains_nested(candidate, wanted)))
        }
        _ => outer == inner,
    }
}
