//! String functions. As in SQL, positions are 1-based and count characters.

use std::sync::Arc;

use arrow::array::{Array, Int32Array, StringArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use arrow::datatypes::{DataType, Int32Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::search::{character_map, is_worth_indexing, nth_occurrence};
use super::split::{split_index, split_index_by_code};
use super::write::{flags, numbers, parts, push_repeated, texts};
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Numbers, Param, Returns, Signature, Text};

const STRING: Returns = Returns::Always(DataType::Utf8);
const INT: Returns = Returns::Always(DataType::Int32);
const BOOLEAN: Returns = Returns::Always(DataType::Boolean);

const fn function(
    name: &'static str,
    aliases: &'static [&'static str],
    params: &'static [Param],
    required: usize,
    returns: Returns,
    nulls: Nulls,
    eval: Eval,
) -> Definition {
    let signature = Signature { params, required, variadic: false, returns };
    Definition { name, aliases, signature, nulls, volatile: false, fails: Fails::Maybe, eval }
}

const fn all_texts(name: &'static str, required: usize, nulls: Nulls, eval: Eval) -> Definition {
    let signature = Signature { params: &[Param::Text], required, variadic: true, returns: STRING };
    Definition { name, aliases: &[], signature, nulls, volatile: false, fails: Fails::Maybe, eval }
}

const TEXT: &[Param] = &[Param::Text];
const OCTETS_2: &[Param] = &[Param::Octets, Param::Octets];
const TEXT_2: &[Param] = &[Param::Text, Param::Text];
const TEXT_3: &[Param] = &[Param::Text, Param::Text, Param::Text];
const TEXT_INT: &[Param] = &[Param::Text, Param::Int];

pub(super) const FUNCTIONS: &[Definition] = &[
    function("upper", &["ucase"], TEXT, 1, STRING, Nulls::Propagate, |a| cased(a, true)).never_fails(),
    function("lower", &["lcase"], TEXT, 1, STRING, Nulls::Propagate, |a| cased(a, false)).never_fails(),
    function("initcap", &[], TEXT, 1, STRING, Nulls::Propagate, |a| map(a, initcap)).never_fails(),
    function("reverse", &[], TEXT, 1, STRING, Nulls::Propagate, |a| map(a, |text, out| out.extend(text.chars().rev())))
        .never_fails(),
    function("char_length", &["character_length"], TEXT, 1, INT, Nulls::Propagate, char_length).never_fails(),
    function("ascii", &[], TEXT, 1, INT, Nulls::Propagate, |a| {
        numbers(a, |row| Some(a.text(0).ok()?.get(row)?.bytes().next().map_or(0, i32::from)))
    })
    .never_fails(),
    function("position", &[], TEXT_2, 2, INT, Nulls::Propagate, |a| {
        let what = a.text(0)?;
        let text = a.text(1)?;
        numbers(a, |row| Some(position(text.get(row)?, what.get(row)?, 1)))
    })
    .never_fails(),
    function("instr", &[], &[Param::Text, Param::Text, Param::Int, Param::Int], 2, INT, Nulls::Propagate, instr)
        .fails_unless(|constants| constants.len() < 4),
    function("locate", &[], &[Param::Text, Param::Text, Param::Int], 2, INT, Nulls::Propagate, locate).never_fails(),
    function("substring", &["substr"], &[Param::Text, Param::Int, Param::Int], 2, STRING, Nulls::Maybe, substring)
        .never_fails(),
    function("left", &[], TEXT_INT, 2, STRING, Nulls::Propagate, |a| {
        let text = a.text(0)?;
        let count = a.numbers::<Int32Type>(1)?;
        parts(a, |row| Some(prefix(text.get(row)?, usize::try_from(count.get(row)?).unwrap_or(0))))
    })
    .never_fails(),
    function("right", &[], TEXT_INT, 2, STRING, Nulls::Propagate, |a| {
        let text = a.text(0)?;
        let count = a.numbers::<Int32Type>(1)?;
        parts(a, |row| {
            let text = text.get(row)?;
            let count = usize::try_from(count.get(row)?).unwrap_or(0);
            let skipped = length(text).saturating_sub(count);
            Some(&text[prefix(text, skipped).len()..])
        })
    })
    .never_fails(),
    function("repeat", &[], TEXT_INT, 2, STRING, Nulls::Propagate, repeat),
    function("replace", &[], TEXT_3, 3, STRING, Nulls::Propagate, replace).never_fails(),
    function("lpad", &[], &[Param::Text, Param::Int, Param::Text], 3, STRING, Nulls::Maybe, |a| pad(a, true)),
    function("rpad", &[], &[Param::Text, Param::Int, Param::Text], 3, STRING, Nulls::Maybe, |a| pad(a, false)),
    function("btrim", &["trim"], TEXT_2, 1, STRING, Nulls::Propagate, |a| trim(a, true, true)).never_fails(),
    function("ltrim", &[], TEXT_2, 1, STRING, Nulls::Propagate, |a| trim(a, true, false)).never_fails(),
    function("rtrim", &[], TEXT_2, 1, STRING, Nulls::Propagate, |a| trim(a, false, true)).never_fails(),
    function("overlay", &[], &[Param::Text, Param::Text, Param::Int, Param::Int], 3, STRING, Nulls::Propagate, overlay)
        .never_fails(),
    function("split_index", &[], &[Param::Text, Param::Text, Param::Int], 3, STRING, Nulls::Maybe, split_index)
        .never_fails(),
    function("$split_index", &[], &[Param::Text, Param::Int, Param::Int], 3, STRING, Nulls::Maybe, split_index_by_code)
        .never_fails(),
    function("startswith", &[], OCTETS_2, 2, BOOLEAN, Nulls::Propagate, |a| {
        compared(a, |text, part| text.starts_with(part))
    })
    .never_fails(),
    function("endswith", &[], OCTETS_2, 2, BOOLEAN, Nulls::Propagate, |a| {
        compared(a, |text, part| text.ends_with(part))
    })
    .never_fails(),
    function("chr", &[], &[Param::Long], 1, STRING, Nulls::Propagate, chr).never_fails(),
    all_texts("concat", 1, Nulls::Propagate, concat).never_fails(),
    all_texts("concat_ws", 1, Nulls::Maybe, concat_ws).never_fails(),
];

/// Converts strings to upper or lower case. An all-ASCII column is converted in one pass over its bytes.
fn cased(arguments: &Arguments<'_>, upper: bool) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    if let Text::Column(column) = text {
        let offsets = column.value_offsets();
        let first = offsets.first().copied().unwrap_or(0);
        let last = offsets.last().copied().unwrap_or(0);
        let bytes = &column.value_data()[first as usize..last as usize];
        if bytes.is_ascii() {
            let bytes = if upper { bytes.to_ascii_uppercase() } else { bytes.to_ascii_lowercase() };
            let offsets = match first {
                0 => column.offsets().clone(),
                _ => OffsetBuffer::new(offsets.iter().map(|offset| offset - first).collect()),
            };
            let column = StringArray::try_new(offsets, Buffer::from_vec(bytes), column.nulls().cloned())?;
            return Ok(ColumnarValue::Array(Arc::new(column)));
        }
    }
    map(arguments, |text, out| {
        if !text.is_ascii() {
            out.push_str(&if upper { text.to_uppercase() } else { text.to_lowercase() });
            return;
        }
        let start = out.len();
        out.push_str(text);
        if upper { out[start..].make_ascii_uppercase() } else { out[start..].make_ascii_lowercase() }
    })
}

fn map(arguments: &Arguments<'_>, f: impl Fn(&str, &mut String)) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    texts(arguments, |row, out| {
        f(text.get(row)?, out);
        Some(())
    })
}

fn compared(arguments: &Arguments<'_>, f: impl Fn(&[u8], &[u8]) -> bool) -> Result<ColumnarValue> {
    let left = arguments.octets(0)?;
    let right = arguments.octets(1)?;
    flags(arguments, |row| Some(f(left.get(row)?, right.get(row)?)))
}

/// Returns the first `characters` characters of a string.
fn prefix(text: &str, characters: usize) -> &str {
    if text.is_ascii() {
        return &text[..characters.min(text.len())];
    }
    text.char_indices().nth(characters).map_or(text, |(at, _)| &text[..at])
}

fn length(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.chars().count() }
}

/// Returns the position of `what` at or after position `from`, or 0 if it does not occur. As in Flink, an empty string
/// is found at position 1.
fn position(text: &str, what: &str, from: usize) -> i32 {
    if what.is_empty() {
        return 1;
    }
    let skipped = prefix(text, from.saturating_sub(1)).len();
    match text[skipped..].find(what) {
        Some(at) => (length(&text[..skipped + at]) + 1) as i32,
        None => 0,
    }
}

fn initcap(text: &str, out: &mut String) {
    let mut within = false;
    for character in text.chars() {
        if character.is_ascii() {
            out.push(if within { character.to_ascii_lowercase() } else { character.to_ascii_uppercase() });
        } else if within {
            out.extend(character.to_lowercase());
        } else {
            out.extend(character.to_uppercase());
        }
        within = character.is_alphanumeric();
    }
}

fn char_length(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    numbers(arguments, |row| Some(length(text.get(row)?) as i32))
}

fn locate(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let what = arguments.text(0)?;
    let text = arguments.text(1)?;
    if arguments.values.len() < 3 {
        return numbers(arguments, |row| Some(position(text.get(row)?, what.get(row)?, 1)));
    }
    let from = arguments.numbers::<Int32Type>(2)?;
    numbers(arguments, |row| {
        let from = usize::try_from(from.get(row)?).unwrap_or(0);
        Some(position(text.get(row)?, what.get(row)?, from))
    })
}

/// Evaluates `INSTR(string, substring [, from [, nth]])`, the position of the nth occurrence. The search runs forward
/// from `from`, or backward if `from` is negative. Occurrences may overlap.
fn instr(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let what = arguments.text(1)?;
    let number = |index: usize| match arguments.values.len() > index {
        true => arguments.numbers::<Int32Type>(index),
        false => Ok(Numbers::Constant(Some(1))),
    };
    let from = number(2)?;
    let nth = number(3)?;
    let mut positions = Vec::with_capacity(arguments.rows_to_compute());
    for row in 0..arguments.rows_to_compute() {
        positions.push(match (text.get(row), what.get(row), from.get(row), nth.get(row)) {
            (Some(_), Some(_), Some(_), Some(nth @ ..=0)) => {
                return exec_err!("INSTR requires an occurrence of at least 1, not {nth}");
            }
            (Some(text), Some(what), Some(from), Some(nth)) => Some(occurrence(text, what, from, nth)),
            _ => None,
        });
    }
    arguments.finish(Arc::new(Int32Array::from(positions)))
}

fn occurrence(text: &str, what: &str, from: i32, nth: i32) -> i32 {
    let Ok(next) = usize::try_from(from) else {
        let reversed = |text: &str| text.chars().rev().collect::<String>();
        return match occurrence(&reversed(text), &reversed(what), from.saturating_neg(), nth) {
            0 => 0,
            found => length(text) as i32 + 2 - found - length(what) as i32,
        };
    };
    if next == 0 || what.is_empty() {
        return i32::from(next > 0);
    }
    let skipped = prefix(text, next - 1).len();
    nth_occurrence(&text[skipped..], what, nth as usize).map_or(0, |at| (length(&text[..skipped + at]) + 1) as i32)
}

fn substring(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let from = arguments.numbers::<Int32Type>(1)?;
    let count = match arguments.values.len() {
        2 => None,
        _ => Some(arguments.numbers::<Int32Type>(2)?),
    };
    parts(arguments, |row| {
        let text = text.get(row)?;
        let from = from.get(row)?;
        let count = match &count {
            None => i32::MAX,
            Some(count) => count.get(row)?,
        };
        // A negative length gives NULL, and a negative start counts from the end.
        let count = usize::try_from(count).ok()?;
        let start = match from {
            1.. => from as usize - 1,
            0 => 0,
            _ => match length(text).checked_sub(from.unsigned_abs() as usize) {
                Some(start) => start,
                None => return Some(""),
            },
        };
        let rest = &text[prefix(text, start).len()..];
        Some(prefix(rest, count))
    })
}

/// Maximum result length of REPEAT, LPAD and RPAD.
const LENGTH_MAX: usize = 64 << 20;

fn repeat(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let count = arguments.numbers::<Int32Type>(1)?;
    let mut too_long = false;
    let result = texts(arguments, |row, out| {
        let text = text.get(row)?;
        let count = usize::try_from(count.get(row)?).unwrap_or(0);
        if text.len().saturating_mul(count) > LENGTH_MAX {
            too_long = true;
            return None;
        }
        let start = out.len();
        let end = out.len() + text.len() * count;
        if count > 0 {
            out.push_str(text);
        }
        // Double the output until it is long enough.
        while out.len() < end {
            let more = (out.len() - start).min(end - out.len());
            out.extend_from_within(start..start + more);
        }
        Some(())
    })?;
    if too_long { exec_err!("REPEAT would produce a string of more than {LENGTH_MAX} bytes") } else { Ok(result) }
}

fn replace(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let from = arguments.text(1)?;
    let to = arguments.text(2)?;
    texts(arguments, |row, out| {
        let text = text.get(row)?;
        let from = from.get(row)?;
        let to = to.get(row)?;
        // As in Java, an empty string matches before every character and at the end.
        let mut last = 0;
        for (at, found) in text.match_indices(from) {
            out.push_str(&text[last..at]);
            push_repeated(out, to);
            last = at + found.len();
        }
        out.push_str(&text[last..]);
        Some(())
    })
}

fn pad(arguments: &Arguments<'_>, left: bool) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let width = arguments.numbers::<Int32Type>(1)?;
    let with = arguments.text(2)?;
    let mut too_long = false;
    let result = texts(arguments, |row, out| {
        // An empty pad string gives NULL, even if no padding is needed.
        let text = text.get(row)?;
        let with = with.get(row).filter(|with| !with.is_empty())?;
        let width = usize::try_from(width.get(row)?).ok()?;
        let present = length(text);
        if present >= width {
            out.push_str(prefix(text, width));
            return Some(());
        }
        if width > LENGTH_MAX {
            too_long = true;
            return None;
        }
        if !left {
            out.push_str(text);
        }
        out.extend(with.chars().cycle().take(width - present));
        if left {
            out.push_str(text);
        }
        Some(())
    })?;
    if too_long { exec_err!("padding would produce a string of more than {LENGTH_MAX} characters") } else { Ok(result) }
}

fn trim(arguments: &Arguments<'_>, start: bool, end: bool) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let what = if arguments.values.len() > 1 { arguments.text(1)? } else { Text::Constant(Some(" ")) };
    parts(arguments, |row| {
        let mut text = text.get(row)?;
        let what = what.get(row)?;
        let index = is_worth_indexing(what, text).then(|| character_map(what, ""));
        let is_trimmed = |character: char| match &index {
            Some(index) => index.contains_key(&character),
            None => what.contains(character),
        };
        if start {
            text = text.trim_start_matches(is_trimmed);
        }
        if end {
            text = text.trim_end_matches(is_trimmed);
        }
        Some(text)
    })
}

fn overlay(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let with = arguments.text(1)?;
    let from = arguments.numbers::<Int32Type>(2)?;
    let count = match arguments.values.len() {
        3 => None,
        _ => Some(arguments.numbers::<Int32Type>(3)?),
    };
    texts(arguments, |row, out| {
        let text = text.get(row)?;
        let with = with.get(row)?;
        let from = from.get(row)?;
        let count = match &count {
            Some(count) => count.get(row)?,
            None => length(with) as i32,
        };
        let total = length(text) as i32;
        // A position outside the string leaves it unchanged.
        if from <= 0 || from > total {
            out.push_str(text);
            return Some(());
        }
        let head = prefix(text, from as usize - 1);
        out.push_str(head);
        out.push_str(with);
        // As in Flink, a zero or negative length replaces the rest of the string.
        if count > 0 {
            let kept = (from - 1).saturating_add(count).min(total);
            out.push_str(&text[prefix(text, kept as usize).len()..]);
        }
        Some(())
    })
}

fn chr(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let codes = arguments.numbers::<arrow::datatypes::Int64Type>(0)?;
    texts(arguments, |row, out| {
        let code = codes.get(row)?;
        // Only the lowest byte is used. A negative code gives an empty string.
        if code >= 0 {
            out.push(char::from((code & 0xff) as u8));
        }
        Some(())
    })
}

fn concat(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let parts = (0..arguments.values.len()).map(|index| arguments.text(index)).collect::<Result<Vec<_>>>()?;
    texts(arguments, |row, out| {
        for part in &parts {
            out.push_str(part.get(row)?);
        }
        Some(())
    })
}

/// Evaluates CONCAT_WS. NULL values are skipped, but a NULL separator gives NULL.
fn concat_ws(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let parts = (0..arguments.values.len()).map(|index| arguments.text(index)).collect::<Result<Vec<_>>>()?;
    let Some((separator, parts)) = parts.split_first() else { return exec_err!("CONCAT_WS requires a separator") };
    texts(arguments, |row, out| {
        let separator = separator.get(row)?;
        for (index, part) in parts.iter().filter_map(|part| part.get(row)).enumerate() {
            if index > 0 {
                push_repeated(out, separator);
            }
            out.push_str(part);
        }
        Some(())
    })
}
