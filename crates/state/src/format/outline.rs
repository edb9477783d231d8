//! A first pass over a manifest that uses constant memory. It checks the size limits, reads the envelope, and computes
//! the checksum of the content.
//!
//! Invariant: no part of a large manifest is kept in memory until the whole manifest has passed this check.

use std::io::{self, Read};

use crate::snapshot::store::StoredFile;

/// The maximum size of a manifest's content without whitespace, which is enough for a million blocks.
pub(super) const CONTENT_BYTES_MAX: u64 = 128 << 20;
const DEPTH_MAX: usize = 32;
/// The maximum size of the envelope around the content.
const ENVELOPE_BYTES_MAX: usize = 1024;
/// The number of bytes that are read at a time.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// The state of the first pass over a manifest.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// The outermost JSON object, with the content replaced by `0`.
    pub(super) envelope: Vec<u8>,
    /// The checksum of the content without whitespace, which is the form that the writer checksummed.
    pub(super) crc: u32,
    content_bytes: u64,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Outline {
    /// Processes the next chunk. Fails with the reason if a limit is exceeded.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut content = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            let before = self.depth;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_string => self.escaped = true,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b' ' | b'\n' | b'\r' | b'\t' => continue,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = before.saturating_sub(1),
                _ => {}
            }
            if self.depth > DEPTH_MAX {
                return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
            }
            match (before, self.depth) {
                (0 | 1, 0 | 1) => self.envelope.push(byte),
                (1, _) => {
                    self.envelope.push(b'0');
                    content.push(byte);
                }
                _ => content.push(byte),
            }
        }
        self.crc = crc32c::crc32c_append(self.crc, &content);
        self.content_bytes += content.len() as u64;
        if self.envelope.len() > ENVELOPE_BYTES_MAX {
            return Err("it is not a JSON object that wraps the manifest's content".to_owned());
        }
        if self.content_bytes > CONTENT_BYTES_MAX {
            return Err(format!("it has more than {} MiB excluding whitespace", CONTENT_BYTES_MAX >> 20));
        }
        Ok(())
    }
}

/// A `Read` adapter over the first `len` bytes of a stored file.
pub(super) struct Reader<'a> {
    pub(super) file: &'a dyn StoredFile,
    pub(super) at: u64,
    pub(super) len: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = (self.len - self.at).min(buffer.len() as u64) as usize;
        let bytes = self.file.read(self.at, wanted).map_err(io::Error::other)?;
        let read = (&bytes[..]).read(buffer)?;
        self.at += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_checksum_covers_the_compact_content_for_any_chunking() {
        let content = json!({"a": ["} \" ]\\", {"b": "\n é"}], "c": []});
        let text = serde_json::to_vec_pretty(&json!({"content": content, "z": "{ "})).unwrap();
        for cut in 1..9 {
            let mut outline = Outline::default();
            text.chunks(cut).try_for_each(|chunk| outline.take(chunk)).unwrap();
            assert_eq!(outline.crc, crc32c::crc32c(&serde_json::to_vec(&content).unwrap()));
            assert_eq!(outline.envelope, br#"{"content":0,"z":"{ "}"#);
        }
    }

    #[test]
    fn input_is_rejected_as_soon_as_it_exceeds_a_limit() {
        assert_eq!(Outline::default().take(&[b'['; 33]).unwrap_err(), "it is nested more than 32 levels deep");
        assert_eq!(
            Outline::default().take(&[0; 2048]).unwrap_err(),
            "it is not a JSON object that wraps the manifest's content"
        );
        let mut full = Outline { content_bytes: CONTENT_BYTES_MAX - 1, depth: 2, ..Outline::default() };
        assert_eq!(full.take(b"1   "), Ok(()));
        assert_eq!(full.take(b"1").unwrap_err(), "it has more than 128 MiB excluding whitespace");
    }
}
