//! Character strings, binary strings and UUIDs.
//!
//! Positions and lengths count the characters of a string and the bytes of a `bytea`. No string contains a zero byte.

mod binary;
mod case;
mod codecs;
mod encoding;
mod formatting;
mod keywords;
mod like;
mod quoting;
pub(crate) mod regexp;
mod sequences;
mod text;

pub use codecs::{NAME_BYTES_MAX, decode_utf8, truncate_name};
pub use keywords::{Keyword, KeywordCategory};
pub use quoting::{quote_identifier, quote_literal};

use crate::{Datum, Registry};

pub(crate) fn register(registry: &mut Registry) {
    binary::register(registry);
    case::register(registry);
    codecs::register(registry);
    encoding::register(registry);
    formatting::register(registry);
    like::register(registry);
    quoting::register(registry);
    regexp::register(registry);
    sequences::register(registry);
    text::register(registry);
}

/// Returns the byte offset after the first `count` characters, or the length of a shorter string.
fn offset_of(text: &str, count: usize) -> usize {
    match text.as_bytes().get(..count) {
        None => text.len(),
        Some(prefix) if prefix.is_ascii() => count,
        Some(_) => text.char_indices().nth(count).map_or(text.len(), |(offset, _)| offset),
    }
}

/// Returns the bytes of a string or a `bytea`.
fn bytes_of(value: &Datum) -> &[u8] {
    if let Datum::Bytes(bytes) = value { bytes } else { value.as_text().unwrap_or_default().as_bytes() }
}

/// Returns a length or a position as an integer.
fn integer(count: usize) -> Datum {
    Datum::Int(count as i64)
}

/// Returns a number of characters or bytes, where a negative one counts as zero.
fn clamp(count: i64) -> usize {
    usize::try_from(count).unwrap_or(0)
}
