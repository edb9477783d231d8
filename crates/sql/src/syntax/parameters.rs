//! Binds values to the `?` placeholders of a statement.
//!
//! Invariant: a value becomes exactly one literal expression, whatever it contains. Placeholders are found in the tokens
//! that the parser reads, so a question mark in a string, an identifier or a comment is not one.

use std::collections::BTreeMap;

use arrow::datatypes::DataType;
use serde_json::Value;
use serde_json::value::RawValue;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};
use weir_types::{Error, Result};

use super::characters;
use super::data_type::parse_type;
use super::reader::is_word;

const FORMS: &str = r#"A parameter is a string, a number, a boolean, null, an array of parameters, or an object such as {"type": "DATE", "value": "2026-01-31"}."#;

/// Returns `script` with a literal in place of each `?`, in order.
///
/// # Errors
/// `INVALID_ARGUMENT` if the numbers of placeholders and parameters differ, or a parameter has no literal.
pub fn bind_parameters(script: &str, parameters: &[Box<RawValue>]) -> Result<String> {
    let script = if script.contains('\n') { script.to_owned() } else { script.replace('\r', "\n") };
    let places = placeholders(&characters::tokens(&script)?);
    if places.len() != parameters.len() {
        let (wanted, given) = (places.len(), parameters.len());
        return Err(Error::invalid("the numbers of placeholders and parameters differ")
            .with_detail(format!("placeholders: {wanted}, parameters: {given}"))
            .with_hint("Write ? without quotes for each parameter."));
    }
    let mut pending = places.into_iter().zip(parameters).enumerate().peekable();
    let mut bound = String::with_capacity(script.len());
    let mut at = Location::new(1, 1);
    for character in script.chars() {
        if let Some((index, (_, value))) = pending.next_if(|(_, (place, _))| *place == at) {
            let literal = literal(value).map_err(|reason| {
                Error::invalid(format!("parameter {} is not valid: {reason}", index + 1)).with_hint(FORMS)
            })?;
            // The spaces keep the literal from joining its neighbours, as in `E?`.
            bound.extend([" ", &literal, " "]);
        } else {
            bound.push(character);
        }
        at = if character == '\n' { Location::new(at.line + 1, 1) } else { Location::new(at.line, at.column + 1) };
    }
    // The parser takes carriage returns for line breaks in a script without any, even those within strings.
    if !bound.contains('\n') && bound.contains('\r') {
        bound.push('\n');
    }
    Ok(bound)
}

/// Returns the locations of the placeholders. In the `PATTERN` of `MATCH_RECOGNIZE`, a question mark is a quantifier.
fn placeholders(tokens: &[TokenWithSpan]) -> Vec<Location> {
    let mut places = Vec::new();
    let mut pattern_depth = 0_usize;
    let mut follows_pattern = false;
    let mut may_have_pattern = false;
    for token in tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))) {
        match &token.token {
            Token::LParen if follows_pattern || pattern_depth > 0 => pattern_depth += 1,
            Token::RParen => pattern_depth = pattern_depth.saturating_sub(1),
            Token::Placeholder(text) if text == "?" && pattern_depth == 0 => places.push(token.span.start),
            _ => {}
        }
        may_have_pattern |= is_word(token, "MATCH_RECOGNIZE");
        follows_pattern = may_have_pattern && is_word(token, "PATTERN");
    }
    places
}

/// Returns the literal of a value. A number keeps its own text, and so its digits and its type.
fn literal(raw: &RawValue) -> Result<String, String> {
    let text = raw.get();
    // The parser limits the depth of a `Value`, and thereby this recursion.
    Ok(match serde_json::from_str::<Value>(text).map_err(|error| error.to_string())? {
        Value::Null => "NULL".to_owned(),
        Value::Bool(value) => if value { "TRUE" } else { "FALSE" }.to_owned(),
        Value::Number(_) if text.starts_with('-') => format!("({text})"),
        Value::Number(_) => text.to_owned(),
        Value::String(text) => format!("'{}'", text.replace('\'', "''")),
        Value::Array(elements) if elements.is_empty() => return Err("SQL has no literal for an empty array".to_owned()),
        Value::Array(_) => {
            let elements: Vec<&RawValue> = serde_json::from_str(text).map_err(|error| error.to_string())?;
            format!("ARRAY[{}]", elements.into_iter().map(literal).collect::<Result<Vec<_>, _>>()?.join(", "))
        }
        Value::Object(members) => {
            let raw_members: BTreeMap<String, &RawValue> =
                serde_json::from_str(text).map_err(|error| error.to_string())?;
            match (members.get("type"), members.get("value").zip(raw_members.get("value")), members.len()) {
                (Some(Value::String(data_type)), Some((value, raw)), 2) => typed(data_type, value, raw)?,
                _ => return Err("an object must have exactly the members type and value".to_owned()),
            }
        }
    })
}

/// Returns whether a cast of `value` to `data_type` would wrap around.
fn overflows(value: &Value, data_type: &DataType) -> bool {
    match (value, data_type) {
        (Value::Array(values), DataType::List(element)) => {
            values.iter().any(|value| overflows(value, element.data_type()))
        }
        (Value::Number(number), _) if data_type.is_signed_integer() => {
            let limit = 1_i128 << (8 * data_type.primitive_width().unwrap_or(8) - 1);
            match number.as_i64() {
                Some(whole) => !(-limit..limit).contains(&i128::from(whole)),
                None => number.as_f64().is_none_or(|real| real.abs() >= limit as f64),
            }
        }
        _ => false,
    }
}

fn typed(name: &str, value: &Value, raw: &RawValue) -> Result<String, String> {
    // Without quotes and comments, the text cannot have more than the parser of types has seen.
    let is_plain = name.chars().all(|character| character.is_ascii_alphanumeric() || " _(),<>".contains(character));
    let parsed = parse_type(name, Location::empty()).ok().filter(|_| is_plain);
    let parsed = parsed.ok_or_else(|| format!("{name:?} is not a type"))?;
    let value = match value {
        Value::String(digits) if parsed.data_type.is_binary() => {
            if digits.len() % 2 != 0 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Err("bytes must be given as pairs of hexadecimal digits".to_owned());
            }
            format!("X'{digits}'")
        }
        value if overflows(value, &parsed.data_type) => return Err(format!("the value is out of range for {name}")),
        _ => literal(raw)?,
    };
    Ok(format!("CAST({value} AS {name})"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bind(script: &str, parameters: &str) -> Result<String> {
        bind_parameters(script, &serde_json::from_str::<Vec<Box<RawValue>>>(parameters).unwrap())
    }

    #[test]
    fn numbers_keep_their_text() {
        for number in ["0.9999999999999999", "0.000003", "12345678901234567890123", "1e3"] {
            let parameters = format!(r#"[ {number} , {{"type": "STRING", "value": {number} }}]"#);
            assert_eq!(bind("?,?", &parameters).unwrap(), format!(" {number} , CAST({number} AS STRING) "));
        }
    }

    #[test]
    fn each_value_becomes_one_literal() {
        for (value, literal) in [
            (json!(null), "NULL"),
            (json!(true), "TRUE"),
            (json!(-1), "(-1)"),
            (json!(1.5), "1.5"),
            (json!("it's -- ? \\"), "'it''s -- ? \\'"),
            (json!([1, [2]]), "ARRAY[1, ARRAY[2]]"),
            (json!({"type": "DECIMAL(3, 1)", "value": "1.5"}), "CAST('1.5' AS DECIMAL(3, 1))"),
            (json!({"type": "BYTES", "value": "00fF"}), "CAST(X'00fF' AS BYTES)"),
        ] {
            assert_eq!(bind("SELECT -?", &format!("[{value}]")).unwrap(), format!("SELECT - {literal} "));
        }
    }

    #[test]
    fn other_question_marks_are_not_placeholders() {
        let script = "SELECT 'é?', `?` /* ? */ -- ?\n// ?\nFROM t MATCH_RECOGNIZE (PATTERN ((A?) B*?) DEFINE A AS x = ";
        assert_eq!(bind(&format!("{script}?)"), "[1]").unwrap(), format!("{script} 1 )"));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for (parameters, message) in [
            (json!([1, 2]), "the numbers of placeholders and parameters differ"),
            (json!([[]]), "parameter 1 is not valid: SQL has no literal for an empty array"),
            (json!([{"value": 1}]), "an object must have exactly the members type and value"),
            (json!([{"type": "INT) + (1", "value": 1}]), "\"INT) + (1\" is not a type"),
            (json!([{"type": "INT --", "value": 1}]), "\"INT --\" is not a type"),
            (json!([{"type": "BYTES", "value": "0'"}]), "pairs of hexadecimal digits"),
            (json!([{"type": "INT", "value": 3_000_000_000_i64}]), "the value is out of range for INT"),
            (json!([{"type": "ARRAY<TINYINT>", "value": [-128, 128]}]), "out of range for ARRAY<TINYINT>"),
        ] {
            let error = bind("SELECT ?", &parameters.to_string()).unwrap_err();
            assert!(error.message.ends_with(message), "{error}");
        }
    }
}
