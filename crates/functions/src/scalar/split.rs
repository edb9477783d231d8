//! `SPLIT_INDEX`, which splits a string at a separator and returns one part.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, StringArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::Int32Type;
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;
use weir_types::copy::{BLOCK, append};

use super::write::parts;
use crate::definition::{Arguments, Numbers, Text};
use crate::nulls::NullsBuilder;
use crate::scan;

pub(super) fn split_index(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let separator = arguments.text(1)?;
    let index = arguments.numbers::<Int32Type>(2)?;
    if let (Text::Column(column), Text::Constant(Some(separator)), Numbers::Constant(Some(index))) =
        (text, separator, &index)
        && let ([byte], Ok(index)) = (separator.as_bytes(), usize::try_from(*index))
    {
        return split_column(column, *byte, index).map(ColumnarValue::Array);
    }
    parts(arguments, |row| part(text.get(row)?, separator.get(row)?, usize::try_from(index.get(row)?).ok()?))
}

/// Extracts part `index` of every string. The scan runs on the column's whole byte buffer, so its window can extend
/// into the following rows.
fn split_column(column: &StringArray, separator: u8, index: usize) -> Result<ArrayRef> {
    let bytes = column.value_data();
    let rows = column.len();
    let mut parts = Vec::with_capacity(rows * 16 + BLOCK);
    let mut nulls = NullsBuilder::default();
    let mut offsets = Vec::with_capacity(rows + 1);
    offsets.push(0);
    offsets.extend(column.value_offsets().windows(2).map(|ends| {
        let text = &bytes[ends[0] as usize..];
        let len = (ends[1] - ends[0]) as usize;
        let part = scan::part(text, len, separator, index).filter(|_| len > 0);
        nulls.push(part.is_some());
        if let Some(part) = part {
            append(&mut parts, &text[part.start..], part.len());
        }
        // The offset fits, because a part is never longer than its string.
        parts.len() as i32
    }));
    let nulls = NullBuffer::union(column.nulls(), nulls.finish().as_ref());
    Ok(Arc::new(StringArray::try_new(OffsetBuffer::new(offsets.into()), parts.into(), nulls)?))
}

/// Evaluates SPLIT_INDEX with the separator given as a character code from 1 to 255.
pub(super) fn split_index_by_code(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let code = arguments.numbers::<Int32Type>(1)?;
    let index = arguments.numbers::<Int32Type>(2)?;
    parts(arguments, |row| {
        let separator = char::from(u8::try_from(code.get(row)?).ok().filter(|code| *code > 0)?);
        part(text.get(row)?, separator.encode_utf8(&mut [0; 4]), usize::try_from(index.get(row)?).ok()?)
    })
}

/// Returns the part at the zero-based `index`. An empty string has no parts, and an empty separator matches any
/// whitespace character.
#[inline]
fn part<'t>(text: &'t str, separator: &str, index: usize) -> Option<&'t str> {
    match separator.as_bytes() {
        _ if text.is_empty() => None,
        [] => text.split(is_java_whitespace).nth(index),
        // A one-byte separator is ASCII, so the split is at a character boundary.
        [byte] => text.get(scan::part(text.as_bytes(), text.len(), *byte, index)?),
        _ => text.split(separator).nth(index),
    }
}

/// Implements Java's `Character.isWhitespace`, which excludes non-breaking spaces and includes the ASCII separator
/// characters.
fn is_java_whitespace(character: char) -> bool {
    match character {
        '\u{1c}'..='\u{1f}' => true,
        '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}' => false,
        other => other.is_whitespace(),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_column_is_split_as_each_of_its_texts_is(
            texts in prop::collection::vec(prop::option::of("[ab/é]{0,9}|[a-z/é]{0,150}"), 1..20),
            index in 0_usize..8,
        ) {
            let column = StringArray::from(texts.clone()).slice(1, texts.len() - 1);
            let parts = split_column(&column, b'/', index).unwrap();
            let plain = column.iter().map(|text| text.filter(|text| !text.is_empty())?.split('/').nth(index));
            prop_assert_eq!(parts.as_string::<i32>().iter().collect::<Vec<_>>(), plain.collect::<Vec<_>>());
        }
    }
}
