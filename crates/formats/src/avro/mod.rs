//! Avro schemas and container files.

pub mod container;
pub mod schema;

/// Appends a zigzag-encoded integer.
#[inline]
pub fn push_long(value: i64, out: &mut Vec<u8>) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends bytes after their length.
#[inline]
pub fn push_bytes(value: &[u8], out: &mut Vec<u8>) {
    push_long(value.len() as i64, out);
    out.extend_from_slice(value);
}
