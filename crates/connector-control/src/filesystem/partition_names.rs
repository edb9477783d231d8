//! Encodes and decodes the names of partition directories, in the style of Hive and Flink.

use std::fmt::Write as _;

/// The partition name for NULL and empty values, unless `partition.default-name` overrides it.
pub const DEFAULT_NAME: &str = "__DEFAULT_PARTITION__";

/// The name that Hive, Spark, pyarrow, pandas, Polars and DuckDB give the partition of NULL.
const HIVE_DEFAULT_NAME: &str = "__HIVE_DEFAULT_PARTITION__";

/// Returns whether a value in a directory name means NULL, given the table's `partition.default-name`.
pub fn is_null_partition(value: &str, default_name: &str) -> bool {
    value == default_name || value == HIVE_DEFAULT_NAME
}

/// Appends the escaped directory name `name=value` to `path`.
pub fn push_directory(name: &str, value: &str, path: &mut String) {
    // A leading dot would hide the directory.
    let name = name.strip_prefix('.').inspect(|_| path.push_str("%2E")).unwrap_or(name);
    for (text, separator) in [(name, "="), (value, "")] {
        for character in text.chars() {
            if is_safe(character) {
                path.push(character);
            } else {
                // Unsafe characters are ASCII; writing to a string cannot fail.
                let _ = write!(path, "%{:02X}", u32::from(character));
            }
        }
        path.push_str(separator);
    }
}

/// Returns whether a character needs no escaping. As in Flink, characters that are special to shells, URLs or Hive are
/// written as `%XX`.
fn is_safe(character: char) -> bool {
    !(character.is_ascii_control() || "\"#%'*/:=?\\{}[]^".contains(character))
}

/// Decodes `%XX` sequences. Returns `None` if the result is not UTF-8.
pub fn unescape(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let escaped = after.get(..2).filter(|_| *first == b'%').and_then(|digits| std::str::from_utf8(digits).ok());
        match escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            // A percent sign without a valid escape sequence is literal.
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8(bytes).ok()
}
