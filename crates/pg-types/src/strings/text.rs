//! The functions that trim, pad, replace and split strings.

use std::collections::HashMap;

use super::{clamp, offset_of};
use crate::params::{BOOL, INT4, TEXT};
use crate::{Call, Datum, Registry, Result, SqlState, Values, check_size};

pub(super) fn register(registry: &mut Registry) {
    for (name, trims_start, trims_end) in [("btrim", true, true), ("ltrim", true, false), ("rtrim", false, true)] {
        for parameters in [&[TEXT][..], &[TEXT, TEXT]] {
            registry.scalar(name, parameters, TEXT, move |call| {
                let characters = call.get(1).as_text().unwrap_or(" ");
                let is_trimmed = |character| characters.contains(character);
                let text = call.text(0)?;
                let text = if trims_start { text.trim_start_matches(is_trimmed) } else { text };
                Ok(if trims_end { text.trim_end_matches(is_trimmed) } else { text }.into())
            });
        }
    }
    for parameters in [&[TEXT, INT4][..], &[TEXT, INT4, TEXT]] {
        registry.scalar("lpad", parameters, TEXT, |call| pad(call).map(|(text, padding)| (padding + text).into()));
        registry
            .scalar("rpad", parameters, TEXT, |call| pad(call).map(|(text, padding)| [text, &padding].concat().into()));
    }
    registry.scalar("left", &[TEXT, INT4], TEXT, |call| {
        let count = call.int(1)?;
        Ok(split_at(call.text(0)?, count, count < 0).0.into())
    });
    registry.scalar("right", &[TEXT, INT4], TEXT, |call| {
        let count = call.int(1)?;
        // PostgreSQL's negation of the smallest integer wraps around, so that it skips nothing.
        let count = if count == i64::from(i32::MIN) { i64::MAX } else { count };
        Ok(split_at(call.text(0)?, count, count >= 0).1.into())
    });
    registry.scalar("repeat", &[TEXT, INT4], TEXT, |call| {
        let count = clamp(call.int(1)?);
        check_size(call.text(0)?.len().saturating_mul(count))?;
        Ok(call.text(0)?.repeat(count).into())
    });
    registry.scalar("reverse", &[TEXT], TEXT, |call| Ok(call.text(0)?.chars().rev().collect::<String>().into()));
    registry.scalar("replace", &[TEXT; 3], TEXT, replace);
    registry.scalar("translate", &[TEXT; 3], TEXT, translate);
    registry.scalar("split_part", &[TEXT, TEXT, INT4], TEXT, split_part);
    for parameters in [&[TEXT; 2][..], &[TEXT; 3]] {
        registry.set("string_to_table", parameters, TEXT, string_to_table).accepts_nulls();
    }
    for name in ["starts_with", "^@"] {
        registry.scalar(name, &[TEXT; 2], BOOL, |call| Ok(call.text(0)?.starts_with(call.text(1)?).into()));
    }
    registry.scalar("ascii", &[TEXT], INT4, |call| Ok(call.text(0)?.chars().next().map_or(0, u32::from).into()));
    registry.scalar("chr", &[INT4], TEXT, chr);
}

/// Splits a string at a distance from its start or its end. The sign of the distance is ignored.
fn split_at(text: &str, distance: i64, is_from_end: bool) -> (&str, &str) {
    let distance = clamp(distance.abs());
    let count = if is_from_end { text.chars().count().saturating_sub(distance) } else { distance };
    text.split_at(offset_of(text, count))
}

/// Returns the part of the string that fits into the length, and the padding that fills the rest.
fn pad<'a>(call: &Call<'a>) -> Result<(&'a str, String)> {
    let text = call.text(0)?;
    let length = clamp(call.int(1)?);
    let fill = call.get(2).as_text().unwrap_or(" ");
    let missing = length.saturating_sub(text.chars().count());
    check_size(missing.div_ceil(fill.chars().count().max(1)).saturating_mul(fill.len()))?;
    Ok((&text[..offset_of(text, length)], fill.chars().cycle().take(missing).collect()))
}

fn replace(call: &Call<'_>) -> Result<Datum> {
    let text = call.text(0)?;
    let old = call.text(1)?;
    let new = call.text(2)?;
    if old.is_empty() {
        return Ok(call.get(0).clone());
    }
    if new.len() > old.len() {
        check_size(text.len() + text.matches(old).count() * (new.len() - old.len()))?;
    }
    Ok(text.replace(old, new).into())
}

fn translate(call: &Call<'_>) -> Result<Datum> {
    let mut targets = call.text(2)?.chars();
    let mut mapping = HashMap::new();
    for source in call.text(1)?.chars() {
        mapping.entry(source).or_insert(targets.next());
    }
    let convert = |character| mapping.get(&character).copied().unwrap_or(Some(character));
    Ok(call.text(0)?.chars().filter_map(convert).collect::<String>().into())
}

fn split_part(call: &Call<'_>) -> Result<Datum> {
    let text = call.text(0)?;
    let delimiter = call.text(1)?;
    let part = match call.int(2)? {
        0 => return Err(SqlState::INVALID_PARAMETER_VALUE.error("field position must not be zero")),
        position if delimiter.is_empty() => (position.abs() == 1).then_some(text),
        position @ 1.. => text.split(delimiter).nth(clamp(position - 1)),
        // Delimiters that overlap are found from the start, even if the fields are counted from the end.
        position => {
            let index = text.split(delimiter).count().checked_sub(clamp(-position));
            index.and_then(|index| text.split(delimiter).nth(index))
        }
    };
    Ok(part.unwrap_or_default().into())
}

fn string_to_table(call: &Call<'_>) -> Result<Values> {
    let [text, delimiter, null_text] = [0, 1, 2].map(|index| call.get(index).clone());
    let mut next_offset = Some(0);
    Ok(Box::new(std::iter::from_fn(move || {
        let text = text.as_text().filter(|text| !text.is_empty())?;
        let offset = next_offset.take()?;
        let rest = &text[offset..];
        let split = match delimiter.as_text() {
            None => Some(rest.split_at(offset_of(rest, 1))).filter(|(_, tail)| !tail.is_empty()),
            Some("") => None,
            Some(delimiter) => rest.split_once(delimiter),
        };
        next_offset = split.map(|(_, tail)| text.len() - tail.len());
        let field = split.map_or(rest, |(field, _)| field);
        Some(Ok((null_text.as_text() != Some(field)).then_some(field).into()))
    })))
}

fn chr(call: &Call<'_>) -> Result<Datum> {
    let negative = |_| SqlState::INVALID_PARAMETER_VALUE.error("character number must be positive");
    let code = u32::try_from(call.int(0)?).map_err(negative)?;
    match char::from_u32(code) {
        Some('\0') => Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error("null character not permitted")),
        Some(character) => Ok(character.to_string().into()),
        None => {
            Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error(format!("requested character not valid for encoding: {code}")))
        }
    }
}
