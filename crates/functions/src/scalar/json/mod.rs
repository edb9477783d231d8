//! JSON_VALUE, JSON_QUERY, JSON_EXISTS, IS JSON and PARSE_JSON. The planner passes their clauses, such as
//! `DEFAULT 0 ON EMPTY`, as additional arguments.

mod build;
mod index;
mod path;
mod value;
mod variant;

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::interleave;
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::ColumnarValue;

use self::index::DocumentIndex;
use self::path::{Path, PathResult};
use self::value::{Json, Kind, write_document, write_scalar, write_valid};
use super::lists::{Argument, element_field};
use super::temporal::{column, constant_text, function};
use super::write::{TextWriter, flags};
use crate::definition::{Arguments, Definition, Nulls, Param, Returns, Text, has_pattern};

/// Returns whether the call cannot fail: its path was validated during planning and no clause specifies ERROR.
fn is_quiet(constants: &[Option<&ScalarValue>]) -> bool {
    let is_error = |constant: &&ScalarValue| constant.try_as_str().flatten() == Some("ERROR");
    has_pattern(constants) && !constants.iter().flatten().any(is_error)
}

pub(super) const FUNCTIONS: &[Definition] = &[
    function(
        // Arguments: document, path, result type (as a value), ON EMPTY and its default, ON ERROR and its default.
        "$json_value",
        &[Param::Text, Param::Text, Param::Any, Param::Text, Param::Any, Param::Text, Param::Any],
        7,
        Returns::Argument(2),
        Nulls::Maybe,
        |arguments| json_value(arguments, false),
    )
    .fails_unless(is_quiet),
    function(
        // Like `$json_value`, but a strict path treats `null` as an error, as in Flink.
        "$json_scalar",
        &[Param::Text, Param::Text, Param::Any, Param::Text, Param::Any, Param::Text, Param::Any],
        7,
        Returns::Argument(2),
        Nulls::Maybe,
        |arguments| json_value(arguments, true),
    )
    .fails_unless(is_quiet),
    function(
        // Arguments: document, path, result type (as a value), wrapper, ON EMPTY, ON ERROR.
        "$json_query",
        &[Param::Text, Param::Text, Param::Any, Param::Text, Param::Text, Param::Text],
        6,
        Returns::Argument(2),
        Nulls::Maybe,
        json_query,
    )
    .fails_unless(is_quiet),
    function(
        "$json_exists",
        &[Param::Text, Param::Text, Param::Text],
        3,
        Returns::Always(DataType::Boolean),
        Nulls::Maybe,
        json_exists,
    )
    .fails_unless(is_quiet),
    function("$is_json", &[Param::Text, Param::Text], 2, Returns::Always(DataType::Boolean), Nulls::Never, is_json)
        .never_fails(),
    function("$variant_item", &[Param::Text, Param::Any], 2, Returns::Argument(0), Nulls::Maybe, variant::item)
        .variadic(),
    // Arguments: a string, and whether objects may have duplicate keys.
    function("parse_json", &[Param::Text, Param::Bool], 1, Returns::Argument(0), Nulls::Propagate, |a| parse(a, false)),
    function("try_parse_json", &[Param::Text, Param::Bool], 1, Returns::Argument(0), Nulls::Maybe, |a| parse(a, true))
        .never_fails(),
];

pub(super) use build::FUNCTIONS as BUILDERS;

/// Validates a JSON path for the planner.
///
/// # Errors
/// Fails with the reason if the path is invalid.
pub fn check_path(text: &str) -> Result<()> {
    match Path::parse(text) {
        Ok(_) => Ok(()),
        Err(reason) => exec_err!("'{text}' is not a JSON path: {reason}"),
    }
}

/// Maximum number of compiled paths that each thread caches.
const KEPT_MAX: usize = 64;

thread_local! {
    static KEPT: RefCell<HashMap<String, Rc<Path>>> = RefCell::new(HashMap::new());
}

fn path(text: &str) -> Result<Rc<Path>> {
    KEPT.with_borrow_mut(|kept| {
        if let Some(path) = kept.get(text) {
            return Ok(Rc::clone(path));
        }
        let path = match Path::parse(text) {
            Ok(path) => Rc::new(path),
            Err(reason) => return exec_err!("'{text}' is not a JSON path: {reason}"),
        };
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        kept.insert(text.to_owned(), Rc::clone(&path));
        Ok(path)
    })
}

/// The result of evaluating a path on one row's document.
enum Outcome<'a> {
    /// One value, as raw JSON.
    Value(&'a str),
    /// Multiple values, treated as a JSON array.
    Values(Vec<&'a str>),
    /// No value. The `ON EMPTY` clause determines the result.
    Empty,
    /// An error. The `ON ERROR` clause determines the result.
    Error(&'static str),
}

/// Evaluates the path on every row and calls `each` with whether the path is lax and its outcome, or with `None` if the
/// document or the path is null.
fn outcomes<'t>(
    arguments: &'t Arguments<'_>,
    texts: Text<'t>,
    mut each: impl FnMut(usize, Option<(bool, Outcome<'_>)>) -> Result<()>,
) -> Result<()> {
    let paths = arguments.text(1)?;
    let constant = match paths {
        Text::Constant(Some(text)) => Some(path(text)?),
        _ => None,
    };
    let index = match (arguments.values.first(), &constant) {
        (Some(ColumnarValue::Array(column)), Some(path)) if path.is_simple() => Some(DocumentIndex::of(column)),
        _ => None,
    };
    for row in 0..arguments.rows_to_compute() {
        let path = match (&constant, paths.get(row)) {
            (Some(path), _) => Some(Rc::clone(path)),
            (None, Some(text)) => Some(path(text)?),
            (None, None) => None,
        };
        let (Some(text), Some(path)) = (texts.get(row), path) else {
            each(row, None)?;
            continue;
        };
        let value = |raw| if Kind::of(raw) == Kind::Null { Outcome::Empty } else { Outcome::Value(raw) };
        let made;
        let indexed = index.as_ref().and_then(|index| index.root(row, text));
        let outcome = match indexed.map_or_else(|| path.find(text), |document| path.find_indexed(document)) {
            PathResult::One(raw) => value(raw),
            PathResult::Made(raw) => {
                made = raw;
                value(&made)
            }
            PathResult::Many(parts) => Outcome::Values(parts),
            PathResult::LimitExceeded => {
                return exec_err!("the JSON path visits or selects too many values; use a more specific path");
            }
            // A lax path tolerates missing values and invalid JSON.
            PathResult::Error(_) if path.lax => Outcome::Empty,
            PathResult::Error(reason) => Outcome::Error(reason),
        };
        each(row, Some((path.lax, outcome)))?;
    }
    Ok(())
}

/// The behavior of an `ON EMPTY` or `ON ERROR` clause.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Otherwise {
    Null,
    Fail,
    /// Use the column of default values with this index.
    Default(usize),
}

fn otherwise(arguments: &Arguments<'_>, index: usize, default: usize) -> Result<Otherwise> {
    Ok(match constant_text(arguments, index)? {
        "NULL" => Otherwise::Null,
        "ERROR" => Otherwise::Fail,
        _ => Otherwise::Default(default),
    })
}

/// Evaluates JSON_VALUE. Collects the matches in one string column, casts it to the result type, then fills in the
/// defaults.
fn json_value(arguments: &Arguments<'_>, is_strict: bool) -> Result<ColumnarValue> {
    let texts = arguments.text(0)?;
    let on_empty = otherwise(arguments, 3, 1)?;
    let on_error = otherwise(arguments, 5, 2)?;
    let rows = arguments.rows_to_compute();
    let mut found = TextWriter::with_capacity(rows, rows * 8);
    let mut places: Vec<(usize, usize)> = Vec::with_capacity(rows);
    let empty = Argument::new(arguments, 4)?;
    let error = Argument::new(arguments, 6)?;
    let target = arguments.result;
    outcomes(arguments, texts, |row, outcome| {
        let mut otherwise = |otherwise: Otherwise, reason: &str| {
            found.push(None);
            places.push(match otherwise {
                Otherwise::Null => (0, row),
                Otherwise::Default(1) => (1, empty.place(row)),
                Otherwise::Default(_) => (2, error.place(row)),
                Otherwise::Fail => return exec_err!("JSON_VALUE: {reason}"),
            });
            Ok(())
        };
        match outcome {
            None => otherwise(Otherwise::Null, ""),
            Some((false, Outcome::Empty)) if is_strict => otherwise(on_error, "there is no value"),
            Some((_, Outcome::Empty)) => otherwise(on_empty, "there is no value"),
            Some((_, Outcome::Error(reason))) => otherwise(on_error, reason),
            Some((_, Outcome::Value(raw))) if Kind::of(raw) == Kind::Scalar && fits(raw, target) => {
                places.push((0, row));
                found.write(|out| write_scalar(raw, out));
                Ok(())
            }
            Some((true, Outcome::Value(raw))) if Kind::of(raw) != Kind::Scalar => {
                otherwise(on_empty, "there is no value")
            }
            Some((true, Outcome::Values(_))) => otherwise(on_empty, "there is no value"),
            Some(_) => otherwise(on_error, "the value does not match the return type"),
        }
    })?;
    let found = super::cast::cast(&found.finish()?, target, true)?;
    if places.iter().all(|(source, _)| *source == 0) {
        return arguments.finish(found);
    }
    arguments.finish(interleave(&[found.as_ref(), empty.array.as_ref(), error.array.as_ref()], &places)?)
}

/// Returns whether a JSON scalar can be returned as `target`. Every scalar can be returned as STRING.
fn fits(raw: &str, target: &DataType) -> bool {
    let number = || raw.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    match target {
        DataType::Boolean => matches!(raw, "true" | "false"),
        DataType::Int32 => raw.parse::<i32>().is_ok(),
        DataType::Float64 => number(),
        _ => true,
    }
}

fn json_query(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let texts = arguments.text(0)?;
    let wrapper = constant_text(arguments, 3)?;
    let on_empty = constant_text(arguments, 4)?;
    let on_error = constant_text(arguments, 5)?;
    let rows = arguments.rows_to_compute();
    let mut found = TextWriter::with_capacity(rows, rows * 16);
    outcomes(arguments, texts, |_, outcome| {
        let otherwise = |found: &mut TextWriter, behaviour: &str, reason: &str| {
            found.push(match behaviour {
                "EMPTY ARRAY" => Some("[]"),
                "EMPTY OBJECT" => Some("{}"),
                "ERROR" => return exec_err!("JSON_QUERY: {reason}"),
                _ => None,
            });
            Ok(())
        };
        let (parts, twice) = match outcome {
            None => {
                found.push(None);
                return Ok(());
            }
            Some((_, Outcome::Empty)) => return otherwise(&mut found, on_empty, "there is no value"),
            Some((_, Outcome::Error(reason))) => return otherwise(&mut found, on_error, reason),
            // Multiple matches already form an array, so only an unconditional wrapper wraps them again.
            Some((_, Outcome::Values(parts))) => (parts, wrapper == "UNCONDITIONAL"),
            Some((lax, Outcome::Value(raw))) => match (wrapper, Kind::of(raw)) {
                ("UNCONDITIONAL", _) | ("CONDITIONAL", Kind::Scalar | Kind::Object) => (vec![raw], false),
                (_, Kind::Scalar) if lax => return otherwise(&mut found, on_empty, "there is no value"),
                (_, Kind::Scalar) => return otherwise(&mut found, on_error, "the value is a scalar"),
                _ => {
                    found.write(|out| write_valid(raw, out).map(drop));
                    return Ok(());
                }
            },
        };
        found.write(|out| {
            out.push_str(if twice { "[[" } else { "[" });
            for (index, part) in parts.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write_valid(part, out)?;
            }
            out.push_str(if twice { "]]" } else { "]" });
            Some(())
        });
        Ok(())
    })?;
    let found = found.finish()?;
    match arguments.result {
        DataType::List(_) => arguments.finish(elements(&found)?),
        _ => arguments.finish(found),
    }
}

/// Converts JSON arrays to SQL arrays of strings. Other values become NULL.
fn elements(texts: &ArrayRef) -> Result<ArrayRef> {
    let texts = texts.as_string::<i32>();
    let mut values = TextWriter::with_capacity(texts.len() * 2, texts.value_data().len());
    let mut lengths = Vec::with_capacity(texts.len());
    let mut valid = Vec::with_capacity(texts.len());
    for text in texts {
        let elements = match text.and_then(Json::parse) {
            Some(Json::List(elements)) => Some(elements),
            _ => None,
        };
        valid.push(elements.is_some());
        lengths.push(elements.as_ref().map_or(0, Vec::len));
        for element in elements.into_iter().flatten() {
            values.write(|out| {
                match element {
                    Json::Null => return None,
                    Json::Text(text) => out.push_str(&text),
                    other => other.write(out),
                }
                Some(())
            });
        }
    }
    let offsets = OffsetBuffer::from_lengths(lengths);
    let nulls = NullBuffer::from(valid);
    Ok(Arc::new(ListArray::try_new(element_field(&DataType::Utf8), offsets, values.finish()?, Some(nulls))?))
}

fn json_exists(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let texts = arguments.text(0)?;
    let on_error = constant_text(arguments, 2)?;
    let mut found = Vec::with_capacity(arguments.rows_to_compute());
    outcomes(arguments, texts, |_, outcome| {
        found.push(match outcome {
            None => None,
            Some((_, Outcome::Value(_) | Outcome::Values(_))) => Some(true),
            Some((_, Outcome::Empty)) => Some(false),
            Some((_, Outcome::Error(reason))) => match on_error {
                "TRUE" => Some(true),
                "UNKNOWN" => None,
                "ERROR" => return exec_err!("JSON_EXISTS: {reason}"),
                _ => Some(false),
            },
        });
        Ok(())
    })?;
    arguments.finish(Arc::new(BooleanArray::from(found)))
}

fn is_json(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let kind = constant_text(arguments, 1)?;
    flags(arguments, |row| {
        let Some(text) = text.get(row) else { return Some(false) };
        let of_kind = match (kind, Kind::of(text)) {
            ("OBJECT", kind) => kind == Kind::Object,
            ("ARRAY", kind) => kind == Kind::List,
            ("SCALAR", kind) => matches!(kind, Kind::Scalar | Kind::Null),
            _ => true,
        };
        Some(of_kind && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok())
    })
}

/// Parses strings into VARIANTs. A VARIANT is stored as canonical JSON, so equal values have equal strings.
fn parse(arguments: &Arguments<'_>, attempt: bool) -> Result<ColumnarValue> {
    let texts = arguments.text(0)?;
    let rows = arguments.rows_to_compute();
    let may_repeat = if arguments.values.len() > 1 { Some(column(arguments, 1)?) } else { None };
    let may_repeat =
        |row| may_repeat.as_ref().is_some_and(|flags| flags.is_valid(row) && flags.as_boolean().value(row));
    let mut parsed = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        let mut problem = None;
        parsed.write(|out| {
            problem = match write_document(texts.get(row)?, out) {
                Some(true) if !may_repeat(row) => Some("has a duplicate key"),
                Some(_) => return Some(()),
                None => Some("is not valid JSON"),
            };
            None
        });
        if let Some((text, problem)) = texts.get(row).zip(problem).filter(|_| !attempt) {
            return exec_err!("PARSE_JSON: '{text}' {problem}");
        }
    }
    arguments.finish(parsed.finish()?)
}
