//! Converts JSON fragments to SQL values and serializes JSON as Flink does: without whitespace, with members sorted by
//! name, and with numbers at full precision.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use serde::de::IgnoredAny;

/// A parsed JSON value. Numbers are kept as strings.
#[derive(PartialEq)]
pub(super) enum Json<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    Text(Cow<'a, str>),
    List(Vec<Json<'a>>),
    /// The members, sorted by name. If a name repeats, only the last member is kept.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

/// Maximum nesting depth of lists and objects. Deeper documents are rejected.
const DEPTH_MAX: u8 = 128;

/// The kind of a JSON value, determined from its first character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Null,
    Scalar,
    List,
    Object,
}

impl Kind {
    /// Returns the kind of `raw`, which must be valid JSON.
    pub(super) fn of(raw: &str) -> Self {
        match raw.trim_start().as_bytes().first() {
            Some(b'{') => Self::Object,
            Some(b'[') => Self::List,
            Some(b'n') | None => Self::Null,
            Some(_) => Self::Scalar,
        }
    }
}

impl<'a> Json<'a> {
    /// Parses a document. Returns `None` if it is not valid JSON.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        serde_json::from_str::<IgnoredAny>(text).ok()?;
        Reader { text, at: 0, repeats: false }.value(DEPTH_MAX)
    }

    /// Returns the member names in document order. `object` must be a valid JSON object.
    pub(super) fn names(object: &'a str) -> Option<Vec<Cow<'a, str>>> {
        let members = Reader { text: object, at: 0, repeats: false }.members(DEPTH_MAX)?;
        Some(members.into_iter().map(|(name, _)| name).collect())
    }

    /// Appends the value as compact JSON.
    pub(super) fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(number) => write_number(number, out),
            Self::Text(text) => write_text(text, out),
            Self::List(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    element.write(out);
                }
                out.push(']');
            }
            Self::Object(members) => {
                out.push('{');
                for (index, (name, value)) in members.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_text(name, out);
                    out.push(':');
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

/// Appends a document as [`Json::write`] does, and returns whether any object has duplicate keys. Returns `None`, possibly
/// after some output, if the document is not valid JSON.
pub(super) fn write_document(text: &str, out: &mut String) -> Option<bool> {
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    write_valid(text, out)
}

/// Like [`write_document`], for a value whose syntax has been checked.
pub(super) fn write_valid(text: &str, out: &mut String) -> Option<bool> {
    let mut reader = Reader { text, at: 0, repeats: false };
    reader.copy_value(DEPTH_MAX, &mut Vec::new(), out)?;
    Some(reader.repeats)
}

/// The name of a member, and the range of the output that it occupies.
type WrittenMember<'a> = (Cow<'a, str>, Range<usize>);

/// Compares member names by UTF-16 code units, as Java does.
pub(super) fn by_name(left: &str, right: &str) -> Ordering {
    if left.is_ascii() || right.is_ascii() { left.cmp(right) } else { left.encode_utf16().cmp(right.encode_utf16()) }
}

/// A parser for JSON that has already been validated.
struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// Whether any object had duplicate keys.
    repeats: bool,
}

impl<'a> Reader<'a> {
    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while bytes.get(self.at).is_some_and(u8::is_ascii_whitespace) {
            self.at += 1;
        }
        bytes.get(self.at).copied()
    }

    /// Skips whitespace, then consumes `byte` if it is next. Returns whether it was found.
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, depth: u8) -> Option<Json<'a>> {
        let depth = depth.checked_sub(1)?;
        Some(match self.peek()? {
            b'{' => {
                let mut members = self.members(depth)?;
                // Reverse first, so that deduplication keeps the last member of each name.
                members.reverse();
                members.sort_by(|(left, _), (right, _)| by_name(left, right));
                members.dedup_by(|(name, _), (kept, _)| name == kept);
                Json::Object(members)
            }
            b'[' => {
                self.at += 1;
                let mut elements = Vec::new();
                while !self.skip(b']') {
                    self.skip(b',');
                    elements.push(self.value(depth)?);
                }
                Json::List(elements)
            }
            b'"' => Json::Text(self.string()?),
            _ => match self.word() {
                "null" => Json::Null,
                "true" => Json::Bool(true),
                "false" => Json::Bool(false),
                number => Json::Number(number),
            },
        })
    }

    fn members(&mut self, depth: u8) -> Option<Vec<(Cow<'a, str>, Json<'a>)>> {
        self.skip(b'{');
        let mut members = Vec::new();
        while !self.skip(b'}') {
            self.skip(b',');
            let name = self.string()?;
            self.skip(b':');
            members.push((name, self.value(depth)?));
        }
        Some(members)
    }

    /// Writes the next value without building it. `open` has the members of the enclosing objects.
    fn copy_value(&mut self, depth: u8, open: &mut Vec<WrittenMember<'a>>, out: &mut String) -> Option<()> {
        let depth = depth.checked_sub(1)?;
        match self.peek()? {
            b'{' => self.copy_object(depth, open, out)?,
            b'[' => {
                self.at += 1;
                out.push('[');
                while !self.skip(b']') {
                    if self.skip(b',') {
                        out.push(',');
                    }
                    self.copy_value(depth, open, out)?;
                }
                out.push(']');
            }
            b'"' => drop(self.copy_string(out)?),
            _ => match self.word() {
                "" => return None,
                word @ ("null" | "true" | "false" | "0") => out.push_str(word),
                number => write_number(number, out),
            },
        }
        Some(())
    }

    fn copy_object(&mut self, depth: u8, open: &mut Vec<WrittenMember<'a>>, out: &mut String) -> Option<()> {
        self.at += 1;
        out.push('{');
        let start = out.len();
        let first = open.len();
        while !self.skip(b'}') {
            if self.skip(b',') {
                out.push(',');
            }
            let member_start = out.len();
            let name = self.copy_string(out)?;
            self.skip(b':');
            out.push(':');
            self.copy_value(depth, open, out)?;
            open.push((name, member_start..out.len()));
        }
        let members = &mut open[first..];
        if !members.is_sorted_by(|(left, _), (right, _)| by_name(left, right).is_lt()) {
            members.sort_by(|(left, _), (right, _)| by_name(left, right));
            let end = out.len();
            for namesakes in members.chunk_by(|(left, _), (right, _)| left == right) {
                self.repeats |= namesakes.len() > 1;
                out.push(',');
                out.extend_from_within(namesakes.last()?.1.clone());
            }
            out.drain(start..=end);
        }
        open.truncate(first);
        out.push('}');
        Some(())
    }

    fn copy_string(&mut self, out: &mut String) -> Option<Cow<'a, str>> {
        self.peek()?;
        let start = self.at;
        let text = self.string()?;
        match &text {
            Cow::Borrowed(_) => out.push_str(&self.text[start..self.at]),
            Cow::Owned(unescaped) => write_text(unescaped, out),
        }
        Some(text)
    }

    /// Consumes the input up to the next whitespace or delimiter.
    fn word(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.bytes().position(|next| next.is_ascii_whitespace() || matches!(next, b',' | b']' | b'}'));
        let end = end.unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn string(&mut self) -> Option<Cow<'a, str>> {
        self.peek()?;
        let rest = &self.text[self.at..];
        let mut end = 1;
        let mut escaped = false;
        loop {
            match rest.as_bytes().get(end)? {
                b'"' => break,
                b'\\' => {
                    escaped = true;
                    end += 2;
                }
                _ => end += 1,
            }
        }
        self.at += end + 1;
        match escaped {
            true => serde_json::from_str(&rest[..=end]).ok().map(Cow::Owned),
            false => Some(Cow::Borrowed(&rest[1..end])),
        }
    }
}

/// Appends a number in the format of Java's BigInteger and BigDecimal: `1e2` becomes `1E+2`, and `1.50` is unchanged.
pub(super) fn write_number(number: &str, out: &mut String) {
    // Such a number has no exponent, and is neither zero nor tiny.
    if matches!(number.as_bytes(), [b'1'..=b'9', rest @ ..] | [b'-', b'1'..=b'9', rest @ ..] | [b'0', b'.', b'1'..=b'9', rest @ ..] if rest.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.')))
    {
        return out.push_str(number);
    }
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (negative, mantissa) = match mantissa.strip_prefix('-') {
        Some(mantissa) => (true, mantissa),
        None => (false, mantissa),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let digits = match digits.trim_start_matches('0') {
        "" => "0",
        significant => significant,
    };
    let Ok(exponent) = exponent.parse::<i32>().map(i64::from) else {
        // The exponent is out of range for a BigDecimal.
        return out.push_str(number);
    };
    if negative && digits != "0" {
        out.push('-');
    }
    let scale = fraction.len() as i64 - exponent;
    // The power of ten of the first digit.
    let power = digits.len() as i64 - 1 - scale;
    if scale == 0 {
        out.push_str(digits);
    } else if scale > 0 && power >= -6 {
        let padded = format!("{digits:0>width$}", width = scale as usize + 1);
        let (whole, fraction) = padded.split_at(padded.len() - scale as usize);
        out.push_str(whole);
        out.push('.');
        out.push_str(fraction);
    } else {
        let (first, rest) = digits.split_at(1);
        out.push_str(first);
        if !rest.is_empty() {
            out.push('.');
            out.push_str(rest);
        }
        out.push_str(&format!("E{power:+}"));
    }
}

/// Appends a quoted and escaped JSON string.
pub(super) fn write_text(text: &str, out: &mut String) {
    out.push('"');
    let mut start = 0;
    // This loop has no branches, so the compiler vectorises it.
    let has_escapes = text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    for (at, byte) in text.bytes().enumerate().take(if has_escapes { text.len() } else { 0 }) {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0x08 => "\\b",
            0x0c => "\\f",
            0..=0x1f => {
                out.push_str(&text[start..at]);
                out.push_str(&format!("\\u{byte:04X}"));
                start = at + 1;
                continue;
            }
            _ => continue,
        };
        out.push_str(&text[start..at]);
        out.push_str(escape);
        start = at + 1;
    }
    out.push_str(&text[start..]);
    out.push('"');
}

/// Appends a JSON scalar as a SQL string. A JSON string is unquoted.
pub(super) fn write_scalar(raw: &str, out: &mut String) -> Option<()> {
    if let Some(text) =
        raw.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).filter(|text| !text.contains('\\'))
    {
        out.push_str(text);
        return Some(());
    }
    if !raw.trim_start().starts_with('"') {
        return write_valid(raw, out).map(drop);
    }
    out.push_str(&Reader { text: raw, at: 0, repeats: false }.string()?);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> Option<String> {
        let mut out = String::new();
        let mut copied = String::from("ä");
        assert_eq!(write_document(text, &mut copied).is_some(), Json::parse(text).is_some());
        Json::parse(text)?.write(&mut out);
        assert_eq!(copied, format!("ä{out}"));
        Some(out)
    }

    #[test]
    fn numbers_keep_all_digits_and_are_written_as_in_java() {
        for (text, expected) in [
            ("1e-9223372036854775808", "1e-9223372036854775808"),
            ("12345678901234567890123", "12345678901234567890123"),
            ("0.12345678901234567890123", "0.12345678901234567890123"),
            ("1.50", "1.50"),
            ("1e2", "1E+2"),
            ("12e5", "1.2E+6"),
            ("123e-2", "1.23"),
            ("0.000001", "0.000001"),
            ("0.0000001", "1E-7"),
            ("1E+400", "1E+400"),
            ("-0.0", "0.0"),
            ("-0", "0"),
            ("0e0", "0"),
        ] {
            assert_eq!(written(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn members_are_sorted_and_the_last_of_a_name_counts() {
        let text = r#" { "b" : [ 1 , { "d":null,"c":true } ] , "a": "x\u00e4\n\"", "b" : [ ] , "": {} } "#;
        assert_eq!(written(text).as_deref(), Some(r#"{"":{},"a":"xä\n\"","b":[]}"#));
        assert_eq!(written(r#"[{"b":1,"a":[false, "]"]}]"#).as_deref(), Some(r#"[{"a":[false,"]"],"b":1}]"#));
    }

    #[test]
    fn deep_nesting_is_not_read() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert_eq!(written(&nested(100)), Some(nested(100)));
        for depth in [129, 100_000] {
            assert_eq!(written(&nested(depth)), None);
        }
    }
}
