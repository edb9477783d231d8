//! Splits the rows that `COPY … TO STDOUT` sends in its text format.

/// Returns the unescaped fields of a row, with `None` for NULL.
pub fn copy_fields(row: &[u8]) -> Vec<Option<Vec<u8>>> {
    let mut scratch = Vec::new();
    split(row).map(|field| unescape(field, &mut scratch).map(<[u8]>::to_vec)).collect()
}

/// Returns the escaped fields of a row.
pub(crate) fn split(row: &[u8]) -> impl Iterator<Item = &[u8]> {
    let row = row.strip_suffix(b"\n").unwrap_or(row);
    let mut start = 0;
    memchr::memchr_iter(b'\t', row).chain([row.len()]).map(move |end| &row[std::mem::replace(&mut start, end + 1)..end])
}

/// Returns the value of a field, or `None` for NULL. The server never sends numeric escapes.
pub(crate) fn unescape<'a>(field: &'a [u8], scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    if !field.contains(&b'\\') {
        return Some(field);
    }
    if field == b"\\N" {
        return None;
    }
    scratch.clear();
    let mut bytes = field.iter().copied();
    while let Some(byte) = bytes.next() {
        let escaped = if byte == b'\\' { bytes.next() } else { None };
        scratch.push(match escaped {
            None => byte,
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'v') => 0x0b,
            Some(other) => other,
        });
    }
    Some(scratch)
}
