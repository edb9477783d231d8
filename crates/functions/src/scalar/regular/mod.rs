//! Regular expression functions: the REGEXP family and SIMILAR TO.

mod backtrack;
mod class;
mod java;
mod keyed;
mod pattern;

use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Array, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::ColumnarValue;

use self::backtrack::GaveUp;
use self::pattern::{Pattern, Patterns};
use super::temporal::{constant_text, function};
use super::write::{TextWriter, push_repeated};
use crate::definition::{Arguments, Definition, Nulls, Numbers, Param, Returns, Text};

const STRING: Returns = Returns::Always(DataType::Utf8);
const INT: Returns = Returns::Always(DataType::Int32);
const BOOLEAN: Returns = Returns::Always(DataType::Boolean);
const STRINGS: Returns =
    Returns::Computed(|_| Some(DataType::List(Arc::new(Field::new("element", DataType::Utf8, true)))));

const TEXT_2: &[Param] = &[Param::Text, Param::Text];
const TEXT_2_LONG: &[Param] = &[Param::Text, Param::Text, Param::Long];

pub(super) const FUNCTIONS: &[Definition] = &[
    function("regexp", TEXT_2, 2, BOOLEAN, Nulls::Propagate, regexp).fails_unless(is_linear),
    function("regexp_extract", TEXT_2_LONG, 2, STRING, Nulls::Maybe, regexp_extract).fails_unless(is_linear),
    function("regexp_substr", TEXT_2, 2, STRING, Nulls::Maybe, regexp_extract).fails_unless(is_linear),
    function("regexp_extract_all", TEXT_2_LONG, 2, STRINGS, Nulls::Maybe, regexp_extract_all).fails_unless(is_linear),
    function("regexp_count", TEXT_2, 2, INT, Nulls::Maybe, |arguments| {
        counts(arguments, |pattern, text| {
            let mut count = 0;
            pattern.each(text, 0, |_| count += 1).map(|()| count)
        })
    })
    .fails_unless(is_linear),
    function("regexp_instr", TEXT_2, 2, INT, Nulls::Maybe, |arguments| {
        counts(arguments, |pattern, text| {
            Ok(pattern.find_at(text, 0, 0)?.map_or(0, |found| text[..found.whole.start].chars().count() + 1))
        })
    })
    .fails_unless(is_linear),
    function("regexp_replace", &[Param::Text, Param::Text, Param::Text], 3, STRING, Nulls::Maybe, regexp_replace)
        .fails_unless(is_linear),
    // Arguments: string, pattern, escape character.
    function("$similar", &[Param::Text, Param::Text, Param::Text], 2, BOOLEAN, Nulls::Propagate, similar),
];

/// Returns whether a pattern is well formed, so that the planner can report an invalid constant pattern before the job
/// runs.
///
/// # Errors
/// Fails if the pattern is valid in Java but not supported by Weir.
pub fn check(pattern: &str) -> Result<bool> {
    Ok(pattern::pattern(pattern)?.is_some())
}

/// Returns whether the pattern is a constant that needs no backtracking, so that a search cannot be aborted.
fn is_linear(constants: &[Option<&ScalarValue>]) -> bool {
    let text = constants.get(1).and_then(|constant| (*constant)?.try_as_str()?);
    let pattern = text.and_then(|text| pattern::pattern(text).ok());
    pattern.is_some_and(|pattern| !matches!(pattern.as_deref(), Some(Pattern::Backtracking(_))))
}

/// Evaluates REGEXP. As in Flink, an empty or malformed pattern matches nothing.
fn regexp(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    matches(arguments, arguments.text(1)?, |_| Ok(false))
}

/// Tests argument 0 against each row's pattern. `malformed` supplies the result for an invalid pattern.
fn matches(
    arguments: &Arguments<'_>,
    regexes: Text<'_>,
    malformed: impl Fn(&str) -> Result<bool>,
) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let patterns = Patterns::new(regexes)?;
    let mut found = Vec::with_capacity(arguments.rows_to_compute());
    for row in 0..arguments.rows_to_compute() {
        found.push(match (text.get(row), regexes.get(row)) {
            (Some(text), Some(regex)) => Some(match patterns.get(row)? {
                Some(pattern) => !regex.is_empty() && pattern.is_match(text)?,
                None => malformed(regex)?,
            }),
            _ => None,
        });
    }
    arguments.finish(Arc::new(arrow::array::BooleanArray::from(found)))
}

fn counts(arguments: &Arguments<'_>, count: impl Fn(&Pattern, &str) -> Result<usize, GaveUp>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let patterns = Patterns::new(arguments.text(1)?)?;
    let mut found = Vec::with_capacity(arguments.rows_to_compute());
    for row in 0..arguments.rows_to_compute() {
        found.push(match (text.get(row), patterns.get(row)?) {
            (Some(text), Some(pattern)) => i32::try_from(count(&pattern, text)?).ok(),
            _ => None,
        });
    }
    arguments.finish(Arc::new(Int32Array::from(found)))
}

/// Returns the group indexes from argument 2, or `default` if that argument is omitted.
fn groups<'a>(arguments: &'a Arguments<'_>, default: i64) -> Result<Numbers<'a, Int64Type>> {
    match arguments.values.len() {
        2 => Ok(Numbers::Constant(Some(default))),
        _ => arguments.numbers::<Int64Type>(2),
    }
}

fn regexp_extract(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let patterns = Patterns::new(arguments.text(1)?)?;
    let groups = groups(arguments, 0)?;
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    let group_of = |row| usize::try_from(groups.get(row)?).ok();
    if let Some(pattern) = patterns.constant() {
        for row in 0..rows {
            match text.get(row).zip(group_of(row)) {
                Some((text, group)) => writer.push(pattern.extract(text, group)?),
                None => writer.push(None),
            }
        }
    } else {
        for row in 0..rows {
            match (text.get(row), group_of(row), patterns.get(row)?) {
                (Some(text), Some(group), Some(pattern)) => writer.push(pattern.extract(text, group)?),
                _ => writer.push(None),
            }
        }
    }
    arguments.finish(writer.finish()?)
}

/// Extracts one group (1 by default) from every match. The result is NULL if the pattern has no such group.
fn regexp_extract_all(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let patterns = Patterns::new(arguments.text(1)?)?;
    let groups = groups(arguments, 1)?;
    let rows = arguments.rows_to_compute();
    let mut values = TextWriter::with_capacity(rows, rows * 16);
    let mut lengths = Vec::with_capacity(rows);
    let mut valid = Vec::with_capacity(rows);
    for row in 0..rows {
        let group = groups.get(row).and_then(|group| usize::try_from(group).ok());
        let mut length = 0;
        valid.push(match (text.get(row), patterns.get(row)?, group) {
            (Some(text), Some(pattern), Some(group)) if group < pattern.groups() => {
                pattern.each(text, group, |found| {
                    values.push(found.group.and_then(|group| text.get(group)));
                    length += 1;
                })?;
                true
            }
            _ => false,
        });
        lengths.push(length);
    }
    let DataType::List(element) = arguments.result else {
        return exec_err!("the result type must be an array of strings");
    };
    let offsets = OffsetBuffer::from_lengths(lengths);
    let nulls = NullBuffer::from(valid);
    let list: ArrayRef = Arc::new(ListArray::try_new(Arc::clone(element), offsets, values.finish()?, Some(nulls))?);
    arguments.finish(list)
}

/// Evaluates REGEXP_REPLACE. As in Flink, the replacement is literal, so `$1` is not a group reference.
fn regexp_replace(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let patterns = Patterns::new(arguments.text(1)?)?;
    let with = arguments.text(2)?;
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        match (text.get(row), patterns.get(row)?, with.get(row)) {
            (Some(text), Some(pattern), Some(with)) => {
                let mut searched = Ok(());
                writer.write(|out| {
                    let mut rest = 0;
                    searched = pattern.each(text, 0, |found| {
                        out.push_str(&text[rest..found.whole.start]);
                        push_repeated(out, with);
                        rest = found.whole.end;
                    });
                    out.push_str(&text[rest..]);
                    Some(())
                });
                searched?;
            }
            _ => writer.push(None),
        }
    }
    arguments.finish(writer.finish()?)
}

/// Evaluates `string SIMILAR TO pattern`, which matches the whole string against a SQL regular expression.
fn similar(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let malformed =
        |regex: &str| exec_err!("invalid SIMILAR TO pattern (translated to the regular expression '{regex}')");
    let pattern = arguments.text(1)?;
    let escape = if arguments.values.len() > 2 { constant_text(arguments, 2)?.chars().next() } else { None };
    let of_sql = |sql| of_sql(sql, escape);
    if let Text::Constant(sql) = pattern {
        let translated = sql.map(of_sql);
        return matches(arguments, Text::Constant(translated.as_deref()), malformed);
    }
    let rows = arguments.rows_to_compute();
    let mut translated = TextWriter::with_capacity(rows, rows * 16);
    (0..rows).for_each(|row| translated.push(pattern.get(row).map(of_sql).as_deref()));
    let translated = translated.finish()?;
    let column = arrow::array::AsArray::as_string::<i32>(&translated);
    matches(arguments, Text::Column(column), malformed)
}

/// Translates a SQL regular expression to Java's syntax. `_` matches any character and `%` any string. As in Flink, `$`
/// and the backslash are literals, and everything else has its Java meaning.
fn of_sql(sql: &str, escape: Option<char>) -> String {
    let mut out = String::from("(?s)^(?:");
    let mut in_class = false;
    let mut characters = sql.chars();
    while let Some(character) = characters.next() {
        if Some(character) == escape {
            // A trailing escape character is invalid. Emit an unclosed class so that the result is malformed too.
            let escaped = characters.next().map(|escaped| format!(r"\x{{{:X}}}", u32::from(escaped)));
            out.push_str(escaped.as_deref().unwrap_or("["));
            continue;
        }
        match character {
            '[' => in_class = true,
            ']' => in_class = false,
            _ => {}
        }
        match character {
            '_' if !in_class => out.push('.'),
            '%' if !in_class => out.push_str(".*"),
            '\\' | '$' if !in_class => {
                out.push('\\');
                out.push(character);
            }
            '\\' => out.push_str(r"\\"),
            other => out.push(other),
        }
    }
    out.push_str(")$");
    // Named classes are written `[:ALPHA:]` in SQL.
    for class in ["Alpha", "Upper", "Lower", "Digit", "Alnum", "Space"] {
        out = out.replace(&format!("[:{}:]", class.to_uppercase()), &format!(r"\p{{{class}}}"));
    }
    out
}

/// Returns whether the pattern matches the whole string, or `None` if the pattern is invalid or the search is aborted.
pub(super) fn matches_whole(pattern: &str, text: &str) -> Option<bool> {
    pattern::pattern(&format!(r"\A(?:{pattern})\z")).ok()??.is_match(text).ok()
}

/// Splits the strings of rows at the matches of each row's pattern.
pub(super) struct Splitter<'a> {
    regexes: Text<'a>,
    patterns: Patterns<'a>,
    parts: Vec<&'a str>,
}

impl<'a> Splitter<'a> {
    pub(super) fn new(regexes: Text<'a>) -> Result<Self> {
        Ok(Self { regexes, patterns: Patterns::new(regexes)?, parts: Vec::new() })
    }

    /// Splits a string into at most `limit` parts, like Java's `String.split`. Without a limit, trailing empty parts are
    /// dropped, so an empty string has no parts.
    pub(super) fn split(&mut self, row: usize, text: &'a str, limit: Option<usize>) -> Result<&[&'a str]> {
        let Some(pattern) = self.patterns.get(row)? else {
            return exec_err!("'{}' is not a valid regular expression", self.regexes.get(row).unwrap_or_default());
        };
        let parts = &mut self.parts;
        parts.clear();
        let mut rest = 0;
        pattern.each(text, 0, |found| {
            // An empty match at the start does not produce a leading empty part.
            if found.whole.end > 0 && limit.is_none_or(|limit| parts.len() + 1 < limit) {
                parts.push(&text[rest..found.whole.start]);
                rest = found.whole.end;
            }
        })?;
        parts.push(&text[rest..]);
        while limit.is_none() && parts.last().is_some_and(|part| part.is_empty()) {
            parts.pop();
        }
        Ok(parts)
    }
}
