//! `SPLIT_INDEX`: one of the parts that a separator cuts a text into.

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

/// The same part of each text, which is looked for in the bytes of the whole column: those of the next rows fill the window.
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
        // Parts are no longer than their texts.
        parts.len() as i32
    }));
    let nulls = NullBuffer::union(column.nulls(), nulls.finish().as_ref());
    Ok(Arc::new(StringArray::try_new(OffsetBuffer::new(offsets.into()), parts.into(), nulls)?))
}

/// The separator is the character of a code from 1 to 255.
pub(super) fn split_index_by_code(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let code = arguments.numbers::<Int32Type>(1)?;
    let index = arguments.numbers::<Int32Type>(2)?;
    parts(arguments, |row| {
        let separator = char::from(u8::try_from(code.get(row)?).ok().filter(|code| *code > 0)?);
        part(text.get(row)?, separator.encode_utf8(&mut [0; 4]), usize::try_from(index.get(row)?).ok()?)
    })
}

/// What stands between two separators, counted from 0. An empty text has no parts; an empty separator stands for any blank.
#[inline]
fn part<'t>(text: &'t str, separator: &str, index: usize) -> Option<&'t str> {
    match separator.as_bytes() {
        _ if text.is_empty() => None,
        [] => text.split(is_java_whitespace).nth(index),
        // One byte alone is ASCII, so that a text can be cut beside it.
        [byte] => text.get(scan::part(text.as_bytes(), text.len(), *byte, index)?),
        _ => text.split(separator).nth(index),
    }
}

/// Java's `Character.isWhitespace`: without blanks that forbid a line break, but with the separators of ASCII.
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
