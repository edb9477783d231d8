//! The `csv.null-literal` option, and the distinction between NULL and a value that equals the literal.
//!
//! As in PostgreSQL, a sink writes NULL as the bare literal, and quotes or escapes an equal value. Flink and earlier
//! releases read both as NULL, and earlier releases wrote NULL as `\\N` or `"\\N"`. `csv.allow-quoted-nulls` selects
//! the interpretation.

use super::super::csv_fields::Marks;
use super::super::csv_lines::is_plain;

/// The string that stands for NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::format) struct NullLiteral {
    pub(in crate::format) text: String,
    /// Whether the literal contains a special character such as the delimiter. It is then always quoted, so an equal
    /// value is read as NULL.
    pub(in crate::format) needs_quotes: bool,
}

/// How a field compares with the null literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NullMatch {
    Null,
    /// The field equals the literal once its quotes and escapes are removed.
    Quoted,
    Value,
}

impl NullLiteral {
    pub(in crate::format) fn new(text: &str, marks: Marks) -> Self {
        let bytes = text.as_bytes();
        // `\N` can be written as it is, but an escape character at the end would escape the delimiter.
        let ends_with_escape = bytes.last().is_some_and(|last| Some(*last) == marks.escape);
        Self {
            text: text.to_owned(),
            needs_quotes: ends_with_escape || !is_plain(bytes, Marks { escape: None, ..marks }),
        }
    }

    /// Compares a field with the literal. `written` is the raw field, and `text` is its unquoted, unescaped value.
    #[inline(always)]
    pub(super) fn compare(&self, written: &str, text: &str) -> NullMatch {
        if self.text == written {
            NullMatch::Null
        } else if self.text != text {
            NullMatch::Value
        } else if self.needs_quotes {
            NullMatch::Null
        } else {
            NullMatch::Quoted
        }
    }
}
