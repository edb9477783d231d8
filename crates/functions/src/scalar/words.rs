//! Functions that classify, select and split strings: IS_ALPHA, IS_DIGIT, IS_DECIMAL, ELT, TRANSLATE, SPLIT and
//! COUNT_CHAR.

use std::sync::Arc;

use arrow::array::{BinaryArray, Int64Array, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::decimal::parse_decimal;
use super::search::{character_map, is_worth_indexing};
use super::temporal::function;
use super::write::{TextWriter, flags, parts, texts};
use crate::definition::{Arguments, Definition, Fails, Nulls, Octets, Param, Returns, Signature, Text, has_pattern};

const STRING: Returns = Returns::Always(DataType::Utf8);
const BOOLEAN: Returns = Returns::Always(DataType::Boolean);
const TEXT: &[Param] = &[Param::Text];
const TEXT_2: &[Param] = &[Param::Text, Param::Text];

pub(super) const FUNCTIONS: &[Definition] = &[
    function("is_alpha", TEXT, 1, BOOLEAN, Nulls::Never, |arguments| {
        all(arguments, |text| !text.is_empty() && text.chars().all(char::is_alphabetic))
    })
    .never_fails(),
    function("is_digit", TEXT, 1, BOOLEAN, Nulls::Never, |arguments| {
        all(arguments, |text| !text.is_empty() && text.chars().all(char::is_numeric))
    })
    .never_fails(),
    function("is_decimal", TEXT, 1, BOOLEAN, Nulls::Never, |arguments| {
        all(arguments, |text| parse_decimal(text, 0).is_some())
    })
    .never_fails(),
    Definition {
        name: "elt",
        aliases: &[],
        signature: Signature {
            params: &[Param::Long, Param::Octets],
            required: 2,
            variadic: true,
            returns: Returns::Computed(|types| {
                let choices = types.get(1..)?;
                let first = choices.first()?;
                choices.iter().all(|choice| choice == first).then(|| first.clone())
            }),
        },
        nulls: Nulls::Maybe,
        volatile: false,
        fails: Fails::Never,
        eval: elt,
    },
    function("translate", &[Param::Text, Param::Text, Param::Text], 3, STRING, Nulls::Propagate, translate)
        .never_fails(),
    function(
        "split",
        TEXT_2,
        2,
        Returns::Computed(|_| Some(DataType::List(Arc::new(Field::new("element", DataType::Utf8, true))))),
        Nulls::Propagate,
        split,
    )
    .never_fails(),
    // Arguments: pattern, escape character.
    function("$like_pattern", TEXT_2, 2, STRING, Nulls::Propagate, |arguments| {
        let pattern = arguments.text(0)?;
        let escape = arguments.text(1)?;
        texts(arguments, |row, out| {
            like_pattern(pattern.get(row)?, escape.get(row)?.chars().next(), out);
            Some(())
        })
    })
    .never_fails(),
    function("count_char", TEXT_2, 2, Returns::Always(DataType::Int64), Nulls::Never, count_char)
        .fails_unless(has_pattern),
];

/// Appends a LIKE pattern in Arrow's syntax, in which the escape character is always the backslash.
pub fn like_pattern(pattern: &str, escape: Option<char>, out: &mut String) {
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        if Some(character) == escape {
            out.push('\\');
            out.extend(characters.next());
        } else {
            if character == '\\' {
                out.push('\\');
            }
            out.push(character);
        }
    }
}

/// Applies a predicate to each string. NULL gives false.
fn all(arguments: &Arguments<'_>, is: impl Fn(&str) -> bool) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    flags(arguments, |row| Some(text.get(row).is_some_and(&is)))
}

/// Evaluates `ELT(n, first, second, …)`, which returns the nth string or binary value.
fn elt(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let index = arguments.numbers::<Int64Type>(0)?;
    let place = |row| usize::try_from(index.get(row)?).ok()?.checked_sub(1);
    let choices = 1..arguments.values.len();
    if *arguments.result == DataType::Binary {
        let choices = choices.map(|index| arguments.octets(index)).collect::<Result<Vec<Octets<'_>>>>()?;
        let chosen = (0..arguments.rows_to_compute()).map(|row| choices.get(place(row)?)?.get(row));
        return arguments.finish(Arc::new(chosen.collect::<BinaryArray>()));
    }
    let choices = choices.map(|index| arguments.text(index)).collect::<Result<Vec<Text<'_>>>>()?;
    parts(arguments, |row| choices.get(place(row)?)?.get(row))
}

/// Replaces each character of `from` with the one at the same index in `to`, or deletes it if `to` is too short. A NULL
/// `from` or `to` is treated as empty.
fn translate(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let from = arguments.text(1)?;
    let to = arguments.text(2)?;
    if let (Text::Constant(Some(from)), Text::Constant(Some(to))) = (from, to) {
        let map = character_map(from, to);
        let translated = |character: char| map.get(&character).copied().unwrap_or(Some(character));
        let of_ascii: Vec<Option<char>> = ('\0'..='\x7f').map(translated).collect();
        return texts(arguments, |row, out| {
            for character in text.get(row)?.chars() {
                if let Some(new) = of_ascii.get(character as usize).copied().unwrap_or_else(|| translated(character)) {
                    out.push(new);
                }
            }
            Some(())
        });
    }
    texts(arguments, |row, out| {
        let text = text.get(row)?;
        let from = from.get(row).unwrap_or_default();
        let to = to.get(row).unwrap_or_default();
        if is_worth_indexing(from, text) {
            let map = character_map(from, to);
            out.extend(text.chars().filter_map(|character| map.get(&character).copied().unwrap_or(Some(character))));
            return Some(());
        }
        out.extend(text.chars().filter_map(|character| match from.chars().position(|other| other == character) {
            Some(place) => to.chars().nth(place),
            None => Some(character),
        }));
        Some(())
    })
}

fn split(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let delimiter = arguments.text(1)?;
    let rows = arguments.rows_to_compute();
    let mut values = TextWriter::with_capacity(rows * 4, rows * 16);
    let mut lengths = Vec::with_capacity(rows);
    let mut valid = Vec::with_capacity(rows);
    for row in 0..rows {
        let mut length = 0;
        let mut push = |part: &str| {
            values.push(Some(part));
            length += 1;
        };
        match (text.get(row), delimiter.get(row)) {
            // An empty string gives an empty array.
            (Some(""), _) => {}
            (Some(text), Some("")) => {
                let mut character = [0; 4];
                text.chars().for_each(|part| push(part.encode_utf8(&mut character)));
            }
            (Some(text), Some(delimiter)) if delimiter.len() == 1 => {
                let mut start = 0;
                for end in memchr::memchr_iter(delimiter.as_bytes()[0], text.as_bytes()).chain([text.len()]) {
                    push(&text[start..end]);
                    start = end + 1;
                }
            }
            (Some(text), Some(delimiter)) => text.split(delimiter).for_each(push),
            _ => {}
        }
        valid.push(text.get(row).is_some() && delimiter.get(row).is_some());
        lengths.push(length);
    }
    let DataType::List(element) = arguments.result else {
        return exec_err!("the result type must be an array of strings");
    };
    let offsets = OffsetBuffer::from_lengths(lengths);
    let nulls = NullBuffer::from(valid);
    arguments.finish(Arc::new(ListArray::try_new(Arc::clone(element), offsets, values.finish()?, Some(nulls))?))
}

/// Evaluates the Nexmark suite's COUNT_CHAR, which counts how often the first byte of argument 1 occurs in argument 0.
/// A NULL string gives 0.
fn count_char(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let character = arguments.text(1)?;
    let mut counts = Vec::with_capacity(arguments.rows_to_compute());
    for row in 0..arguments.rows_to_compute() {
        counts.push(match (text.get(row), character.get(row).and_then(|character| character.bytes().next())) {
            (None, _) => 0,
            (Some(text), Some(byte)) => memchr::memchr_iter(byte, text.as_bytes()).count() as i64,
            (Some(_), None) => return exec_err!("COUNT_CHAR requires a character, not an empty string or NULL"),
        });
    }
    arguments.finish(Arc::new(Int64Array::from(counts)))
}
