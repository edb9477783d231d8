//! The operators and functions that use regular expressions.

use std::ops::Range;
use std::rc::Rc;

use super::{Options, Pattern};
use crate::params::{BOOL, BPCHAR, INT4, NAME, TEXT, TEXT_ARRAY};
use crate::strings::like::translate_similar;
use crate::strings::{clamp, integer, offset_of};
use crate::{Call, Datum, Error, Param, Registry, Result, SqlState, Values, check_size};

/// A function whose overloads have the first two or more of its parameters.
struct Family {
    name: &'static str,
    parameter_names: &'static [&'static str],
    result: Param,
    body: fn(&Call<'_>) -> Result<Datum>,
}

const WITH_FLAGS: &[&str] = &["string", "pattern", "flags"];

const FAMILIES: [Family; 6] = [
    Family { name: "regexp_like", parameter_names: WITH_FLAGS, result: BOOL, body: like },
    Family { name: "regexp_match", parameter_names: WITH_FLAGS, result: TEXT_ARRAY, body: first_match },
    Family {
        name: "regexp_split_to_array",
        parameter_names: WITH_FLAGS,
        result: TEXT_ARRAY,
        body: |call| Ok(Datum::array(split(call)?)),
    },
    Family {
        name: "regexp_count",
        parameter_names: &["string", "pattern", "start", "flags"],
        result: INT4,
        body: count,
    },
    Family {
        name: "regexp_instr",
        parameter_names: &["string", "pattern", "start", "N", "endoption", "flags", "subexpr"],
        result: INT4,
        body: position,
    },
    Family {
        name: "regexp_substr",
        parameter_names: &["string", "pattern", "start", "N", "flags", "subexpr"],
        result: TEXT,
        body: |call| Ok(text_of(call.text(0)?, find_group(call, 4)?)),
    },
];

pub(in crate::strings) fn register(registry: &mut Registry) {
    for (symbol, is_negated, ignores_case) in
        [("~", false, false), ("!~", true, false), ("~*", false, true), ("!~*", true, true)]
    {
        for operand in [TEXT, NAME, BPCHAR] {
            registry.scalar(symbol, &[operand, TEXT], BOOL, move |call| {
                let pattern = Pattern::cached(call.text(1)?, Options { ignores_case, ..Options::default() })?;
                Ok((pattern.is_match(call.text(0)?)? != is_negated).into())
            });
        }
    }
    for family in FAMILIES {
        for names in (2..=family.parameter_names.len()).map(|count| &family.parameter_names[..count]) {
            registry.scalar(family.name, &parameters(names), family.result, family.body).with_names(names, &[]);
        }
    }
    for names in [&WITH_FLAGS[..2], WITH_FLAGS] {
        let parameters = parameters(names);
        registry
            .set("regexp_matches", &parameters, TEXT_ARRAY, |call| all_matches(call).map(rows))
            .with_names(names, &[]);
        registry.set("regexp_split_to_table", &parameters, TEXT, |call| split(call).map(rows)).with_names(names, &[]);
    }
    let longest: &[&str] = &["string", "pattern", "replacement", "start", "N", "flags"];
    for names in [&longest[..3], &["string", "pattern", "replacement", "flags"], &longest[..4], &longest[..5], longest]
    {
        registry.scalar("regexp_replace", &parameters(names), TEXT, replace).with_names(names, &[]);
    }
    registry.scalar("substring", &[TEXT; 2], TEXT, |call| substring(call.text(0)?, call.text(1)?));
    registry.scalar("substring", &[TEXT; 3], TEXT, |call| {
        substring(call.text(0)?, &translate_similar(call.text(1)?, call.text(2)?)?)
    });
}

fn parameters(names: &[&str]) -> Vec<Param> {
    let is_text = |name: &str| matches!(name, "string" | "pattern" | "replacement" | "flags");
    names.iter().map(|name| if is_text(name) { TEXT } else { INT4 }).collect()
}

fn rows(values: Vec<Datum>) -> Values {
    Box::new(values.into_iter().map(Ok))
}

fn text_of(text: &str, range: Option<Range<usize>>) -> Datum {
    range.map(|range| &text[range]).into()
}

/// Returns the pattern in the second argument, and whether the flags at `flags_index` ask for all matches.
fn global_pattern(call: &Call<'_>, flags_index: usize) -> Result<(Rc<Pattern>, bool)> {
    let flags = call.get(flags_index).as_text().unwrap_or_default();
    let mut options = Options::default();
    for flag in flags.chars().filter(|flag| *flag != 'g') {
        if !options.apply(flag)? {
            return Err(
                SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid regular expression option: \"{flag}\""))
            );
        }
    }
    Ok((Pattern::cached(call.text(1)?, options)?, flags.contains('g')))
}

fn pattern(call: &Call<'_>, flags_index: usize) -> Result<Rc<Pattern>> {
    if call.get(flags_index).as_text().is_some_and(|flags| flags.contains('g')) {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("this function does not support the \"global\" option"));
    }
    Ok(global_pattern(call, flags_index)?.0)
}

fn invalid_parameter(name: &str, value: i64) -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid value for parameter \"{name}\": {value}"))
}

/// Returns an optional integer argument, whose default is its minimum.
fn at_least(call: &Call<'_>, index: usize, name: &str, minimum: i64) -> Result<usize> {
    let value = call.get(index).as_int().unwrap_or(minimum);
    if value < minimum { Err(invalid_parameter(name, value)) } else { Ok(clamp(value)) }
}

/// Returns the byte offset for the argument `start`. It exceeds the length of the string if nothing can match.
fn start_offset(call: &Call<'_>, index: usize) -> Result<usize> {
    let text = call.text(0)?;
    let skipped = at_least(call, index, "start", 1)? - 1;
    Ok(if skipped > 0 && skipped > text.chars().count() { usize::MAX } else { offset_of(text, skipped) })
}

fn like(call: &Call<'_>) -> Result<Datum> {
    Ok(pattern(call, 2)?.is_match(call.text(0)?)?.into())
}

fn substring(text: &str, source: &str) -> Result<Datum> {
    let pattern = Pattern::cached(source, Options::default())?;
    let mut matches = pattern.matches(text, 0)?;
    let Some(found) = matches.find()? else { return Ok(Datum::Null) };
    Ok(text_of(text, matches.groups(found)?.swap_remove(pattern.group_count.min(1))))
}

/// Returns an array for each match, with its groups or else with the whole match.
fn group_arrays(pattern: &Pattern, text: &str, is_global: bool) -> Result<Vec<Datum>> {
    let mut matches = pattern.matches(text, 0)?;
    let mut arrays = Vec::new();
    let mut size = 0;
    while (is_global || arrays.is_empty())
        && let Some(found) = matches.find()?
    {
        let groups = matches.groups(found)?.split_off(pattern.group_count.min(1));
        size += groups.iter().map(|group| size_of::<Datum>() + group.as_ref().map_or(0, Range::len)).sum::<usize>();
        check_size(size)?;
        arrays.push(Datum::array(groups.into_iter().map(|group| text_of(text, group))));
    }
    Ok(arrays)
}

fn first_match(call: &Call<'_>) -> Result<Datum> {
    Ok(group_arrays(&*pattern(call, 2)?, call.text(0)?, false)?.pop().into())
}

fn all_matches(call: &Call<'_>) -> Result<Vec<Datum>> {
    let (pattern, is_global) = global_pattern(call, 2)?;
    group_arrays(&pattern, call.text(0)?, is_global)
}

fn split(call: &Call<'_>) -> Result<Vec<Datum>> {
    let text = call.text(0)?;
    let pattern = pattern(call, 2)?;
    let mut matches = pattern.matches(text, 0)?;
    let mut fields = Vec::new();
    let mut start = 0;
    while let Some(found) = matches.find()? {
        // An empty match does not split at either end of the string, nor directly after another match.
        if found.start < text.len() && found.end > start {
            check_size(fields.len() * size_of::<Datum>())?;
            fields.push(text[start..found.start].into());
            start = found.end;
        }
    }
    fields.push(text[start..].into());
    Ok(fields)
}

fn count(call: &Call<'_>) -> Result<Datum> {
    let offset = start_offset(call, 2)?;
    let pattern = pattern(call, 3)?;
    let mut matches = pattern.matches(call.text(0)?, offset)?;
    let mut count = 0;
    while matches.find()?.is_some() {
        count += 1;
    }
    Ok(integer(count))
}

/// Returns the range that the arguments `start`, `N` and `subexpr` select. The last follows the flags.
fn find_group(call: &Call<'_>, flags_index: usize) -> Result<Option<Range<usize>>> {
    let offset = start_offset(call, 2)?;
    let mut remaining = at_least(call, 3, "n", 1)?;
    let number = at_least(call, flags_index + 1, "subexpr", 0)?;
    let pattern = pattern(call, flags_index)?;
    let mut matches = pattern.matches(call.text(0)?, offset)?;
    while let Some(found) = matches.find()? {
        remaining -= 1;
        match (remaining, number, pattern.group_count) {
            (0, 0, _) | (0, 1, 0) => return Ok(Some(found)),
            (0, ..) => return Ok(matches.groups(found)?.into_iter().nth(number).flatten()),
            _ => {}
        }
    }
    Ok(None)
}

fn position(call: &Call<'_>) -> Result<Datum> {
    let text = call.text(0)?;
    let wants_end = match call.get(4).as_int().unwrap_or(0) {
        option @ (0 | 1) => option == 1,
        option => return Err(invalid_parameter("endoption", option)),
    };
    let offset = find_group(call, 5)?.map(|range| if wants_end { range.end } else { range.start });
    Ok(integer(offset.map_or(0, |offset| text[..offset].chars().count() + 1)))
}

fn replace(call: &Call<'_>) -> Result<Datum> {
    let text = call.text(0)?;
    let replacement = call.text(2)?;
    let offset = start_offset(call, 3)?;
    let selected = at_least(call, 4, "n", 0)?;
    let (pattern, is_global) = global_pattern(call, if call.arguments.len() == 4 { 3 } else { 5 })?;
    // The number zero selects all matches.
    let selected = if call.get(4).is_null() && !is_global { 1 } else { selected };
    let mut matches = pattern.matches(text, offset)?;
    let mut result = String::new();
    let mut copied = 0;
    let mut number = 0;
    while (selected == 0 || number < selected)
        && let Some(found) = matches.find()?
    {
        number += 1;
        if number >= selected {
            result.push_str(&text[copied..found.start]);
            copied = found.end;
            let groups = if replacement.contains('\\') { matches.groups(found)? } else { Vec::new() };
            expand(replacement, text, &groups, &mut result)?;
        }
    }
    Ok((result + &text[copied..]).into())
}

/// Appends a replacement, in which `\1` to `\9` stand for groups and `\&` for the whole match.
fn expand(mut replacement: &str, text: &str, groups: &[Option<Range<usize>>], result: &mut String) -> Result<()> {
    let group = |number: u8| groups.get(usize::from(number)).cloned().flatten().map_or("", |range| &text[range]);
    while let Some((literal, rest)) = replacement.split_once('\\') {
        let (value, length) = match rest.bytes().next() {
            Some(digit @ b'1'..=b'9') => (group(digit - b'0'), 1),
            Some(b'&') => (group(0), 1),
            next => ("\\", usize::from(next == Some(b'\\'))),
        };
        result.extend([literal, value]);
        check_size(result.len())?;
        replacement = &rest[length..];
    }
    result.push_str(replacement);
    check_size(result.len())
}
