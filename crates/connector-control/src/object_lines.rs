//! Rewrites JSON text so that each top-level object is on one line, for files with `json.multi-line`.
//!
//! The elements of a top-level array count as top-level objects. Memory use does not depend on the size of the array.
//! An object keeps the number of the line on which it begins, unless several objects have shared a line.

use std::io::{self, Cursor, Read};

const READ_BYTES: u64 = 64 << 10;

/// A reader that converts JSON text to one object per line. Invalid text is passed on for the decoder to reject.
#[derive(Debug)]
pub struct ObjectLines<R> {
    input: R,
    output: Cursor<Vec<u8>>,
    /// The number of open brackets, not counting that of a top-level array.
    depth: u64,
    is_in_array: bool,
    position: Position,
    /// The number of line breaks read, minus the number written.
    pending_breaks: i64,
}

/// The position of the next byte relative to strings.
#[derive(Clone, Copy, Debug)]
enum Position {
    Outside,
    InString,
    AfterBackslash,
}

impl<R: Read> ObjectLines<R> {
    /// Wraps a reader of UTF-8 text.
    pub fn new(input: R) -> Self {
        Self {
            input,
            output: Cursor::default(),
            depth: 0,
            is_in_array: false,
            position: Position::Outside,
            pending_breaks: 0,
        }
    }

    fn convert(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.pending_breaks += i64::from(byte == b'\n');
        match (self.position, byte) {
            (Position::InString, b'\n') => return out.extend_from_slice(b"\\n"),
            (Position::InString, b'\r') => return out.extend_from_slice(b"\\r"),
            (Position::InString, b'\\') => self.position = Position::AfterBackslash,
            (Position::InString, b'"') => self.position = Position::Outside,
            (Position::AfterBackslash, _) | (Position::Outside, b'"') => self.position = Position::InString,
            (Position::Outside, b'\n') if self.depth == 0 && self.pending_breaks > 0 => self.pending_breaks -= 1,
            (Position::Outside, b'\n' | b'\r') => return out.push(b' '),
            (Position::Outside, b',') if self.depth == 0 && self.is_in_array => return out.push(b' '),
            (Position::Outside, b'[' | b']') if self.depth == 0 && self.is_in_array == (byte == b']') => {
                self.is_in_array = !self.is_in_array;
                return out.push(b' ');
            }
            (Position::Outside, b'{' | b'[') => self.depth += 1,
            (Position::Outside, b'}' | b']') if self.depth == 1 => {
                self.depth = 0;
                let breaks = self.pending_breaks.max(1);
                self.pending_breaks -= breaks;
                out.push(byte);
                return out.extend((0..breaks).map(|_| b'\n'));
            }
            (Position::Outside, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        out.push(byte);
    }
}

impl<R: Read> Read for ObjectLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.output.position() == self.output.get_ref().len() as u64 {
            let mut bytes = Vec::new();
            self.input.by_ref().take(READ_BYTES).read_to_end(&mut bytes)?;
            let mut converted = Vec::with_capacity(bytes.len());
            if bytes.is_empty() && std::mem::take(&mut self.is_in_array) {
                // The file is truncated, and this string makes the decoder report that. It must not end a line, because the
                // file may still grow.
                converted.extend_from_slice(b"(the file ends before the closing bracket of its array)");
            }
            bytes.into_iter().for_each(|byte| self.convert(byte, &mut converted));
            self.output = Cursor::new(converted);
        }
        self.output.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_keep_their_strings_and_line_numbers() {
        let text = "[\n{\"a\":\n\"]}\\\"\",\n\"b\":[1]},\n{},{}\n]";
        let converted = io::read_to_string(ObjectLines::new(text.as_bytes())).unwrap();
        let lines: Vec<&str> = converted.lines().map(str::trim).collect();
        assert_eq!(lines, ["", "{\"a\": \"]}\\\"\", \"b\":[1]}", "", "", "{}", "{}", ""]);
    }
}
