//! Character strings, binary strings and UUIDs.
//!
//! Positions and lengths count the characters of a string and the bytes of a `bytea`. No string contains a zero byte.

mod codecs;
mod encoding;
mod keywords;
mod quoting;

pub use codecs::{NAME_BYTES_MAX, decode_utf8, truncate_name};
pub use keywords::{Keyword, KeywordCategory};
pub use quoting::{quote_identifier, quote_literal};

use crate::Registry;

pub(crate) fn register(registry: &mut Registry) {
    codecs::register(registry);
}

/// Returns the byte offset after the first `count` characters, or the length of a shorter string.
fn offset_of(text: &str, count: usize) -> usize {
    match text.as_bytes().get(..count) {
        None => text.len(),
        Some(prefix) if prefix.is_ascii() => count,
        Some(_) => text.char_indices().nth(count).map_or(text.len(), |(offset, _)| offset),
    }
}
