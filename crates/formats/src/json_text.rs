//! A scanner of JSON text that checks the syntax of every value, including the values that it skips.
//!
//! It follows RFC 8259 with two extensions: strings may contain unescaped control characters, as in Flink, and `NaN`,
//! `Infinity` and `-Infinity` are numbers, as Python writes them.

use weir_functions::scan;
use weir_types::copy;

use crate::DecodeError;

/// The maximum nesting depth of objects and arrays.
const DEPTH_MAX: usize = 512;

/// A string that is expected in the input, prepared for word-wise comparison.
#[derive(Default)]
pub struct Expected {
    text: String,
    /// The first bytes as blocks, each with a mask of the bits in use.
    blocks: [(u128, u128); 2],
}

/// The number of bytes compared at once, which covers most field names with their punctuation.
const BLOCK: usize = size_of::<u128>();

impl Expected {
    /// Replaces the string.
    pub fn set(&mut self, text: &str) {
        text.clone_into(&mut self.text);
        let mut pieces = text.as_bytes().chunks(BLOCK);
        self.blocks = std::array::from_fn(|_| {
            let piece = pieces.next().unwrap_or_default().iter().rev();
            piece.fold((0, 0), |(block, bits), byte| (block << 8 | u128::from(*byte), bits << 8 | 0xff))
        });
    }

    /// Returns whether this is the string `text`.
    pub fn is(&self, text: &str) -> bool {
        self.text == text
    }

    #[inline(always)]
    fn begins(&self, text: &[u8]) -> bool {
        match text.first_chunk() {
            Some(found) if self.text.len() <= BLOCK => self.has_block(0, found),
            _ => self.begins_with_any_length(text),
        }
    }

    #[inline(never)]
    fn begins_with_any_length(&self, text: &[u8]) -> bool {
        match text.as_chunks::<BLOCK>().0 {
            [first, second, ..] if self.text.len() <= 2 * BLOCK => {
                self.has_block(0, first) && self.has_block(1, second)
            }
            _ => text.starts_with(self.text.as_bytes()),
        }
    }

    #[inline(always)]
    fn has_block(&self, index: usize, found: &[u8; BLOCK]) -> bool {
        let (block, bits) = self.blocks[index];
        u128::from_le_bytes(*found) & bits == block
    }
}

/// A position in a JSON text.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `text`.
    pub fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Moves to another position in the same text.
    #[inline(always)]
    pub fn go_to(&mut self, place: Self) {
        self.at = place.at;
    }

    /// Returns the text consumed since `start`.
    pub fn since(&self, start: Self) -> &'a str {
        &self.text[start.at..self.at]
    }

    /// Consumes `expected` if it comes next, and returns whether it did.
    #[inline(always)]
    pub fn pass_text(&mut self, expected: &Expected) -> bool {
        let comes = expected.begins(&self.text.as_bytes()[self.at..]);
        self.at += if comes { expected.text.len() } else { 0 };
        comes
    }

    /// Returns the remaining input.
    #[inline(always)]
    pub fn rest(self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    /// Validates a number scanned at the cursor, given as its value and length. Returns the value and the cursor after
    /// it if a delimiter follows and it has no leading zero.
    #[inline(always)]
    pub fn number<T>(self, found: Option<(T, usize)>) -> Option<(T, Self)> {
        let (value, length) = found?;
        let ends = matches!(self.rest().get(length), Some(b',' | b'}' | b']' | b' '));
        (ends && !has_leading_zero(self.rest())).then_some((value, Self { at: self.at + length, ..self }))
    }

    /// Parses a short integer, and returns it with the cursor after it.
    #[inline(always)]
    pub fn small_integer(self) -> Option<(i64, Self)> {
        match self.short_natural() {
            None => self.number(scan::integer(self.rest())),
            found => found,
        }
    }

    /// Returns the cursor after the next number if it is a short integer or decimal without an exponent.
    #[inline(always)]
    fn plain_number(self) -> Option<Self> {
        let (_, mut length) = scan::integer(self.rest())?;
        if let [b'.', fraction @ ..] = &self.rest()[length..]
            && fraction.first() != Some(&b'-')
        {
            length += 1 + scan::integer(fraction)?.1;
        }
        self.number(Some(((), length))).map(|((), behind)| behind)
    }

    /// Matches `expected` and an optional space. Returns the cursor after them and the byte at that position, or `None`
    /// if there is no match.
    #[inline(always)]
    pub fn behind(self, expected: &Expected) -> Option<(Self, u8)> {
        let bytes = self.text.as_bytes();
        let at = self.at + expected.text.len();
        if !expected.begins(&bytes[self.at..]) {
            return None;
        }
        match *bytes.get(at)? {
            b' ' => Some((Self { at: at + 1, ..self }, *bytes.get(at + 1)?)),
            next => Some((Self { at, ..self }, next)),
        }
    }

    /// Returns the length of the string at the cursor without its quotes, or `None` if the string has escapes or is
    /// unterminated.
    #[inline(always)]
    pub fn plain_string_length(self) -> Option<usize> {
        let end = scan::find(self.text.as_bytes(), self.at + 1, *b"\"\\")?;
        (self.text.as_bytes()[end] == b'"').then_some(end - self.at - 1)
    }

    /// Returns the cursor after the next value if it is `null` and a delimiter follows directly.
    #[inline(always)]
    pub fn null(self) -> Option<Self> {
        let (word, rest) = self.rest().split_first_chunk::<4>()?;
        (word == b"null" && matches!(rest, [b',' | b'}', ..])).then_some(self.advanced(word.len()))
    }

    /// Returns the cursor after the next value, which begins with the byte `first`, if it is a simple scalar.
    #[inline(always)]
    pub fn plain_value(self, first: u8) -> Option<Self> {
        match first {
            b'"' => self.plain_string_length().map(|length| self.advanced(length + 2)),
            b'n' => self.null(),
            _ => match self.short_natural() {
                Some((_, after)) => Some(after),
                None => self.plain_number(),
            },
        }
    }

    /// Returns the cursor after the next `bytes` bytes, which must end at a character boundary.
    #[inline(always)]
    pub fn advanced(self, bytes: usize) -> Self {
        Self { at: self.at + bytes, ..self }
    }

    /// Parses an unsigned integer of up to eight digits that a comma follows. Such a number needs few checks.
    #[inline(always)]
    fn short_natural(self) -> Option<(i64, Self)> {
        let window = self.rest().first_chunk::<9>()?;
        let (value, length) = scan::digits(*window.first_chunk()?);
        let is_valid = window[length] == b',' && length > 0 && (window[0] != b'0' || length == 1);
        is_valid.then_some((value.cast_signed(), self.advanced(length)))
    }

    /// Skips whitespace and returns the next byte without consuming it.
    #[inline(always)]
    pub fn peek(&mut self) -> Option<u8> {
        match self.text.as_bytes().get(self.at) {
            Some(first) if *first > b' ' => Some(*first),
            _ => self.peek_behind_blanks(),
        }
    }

    fn peek_behind_blanks(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.at..];
        let blanks = rest.iter().position(|byte| !matches!(byte, b' ' | b'\t' | b'\r' | b'\n')).unwrap_or(rest.len());
        self.at += blanks;
        rest.get(blanks).copied()
    }

    /// Consumes the peeked byte.
    pub fn pass(&mut self) {
        self.at += 1;
    }

    /// Moves to the next member or element and returns `true`, or consumes the `closing` bracket and returns `false`.
    /// The cursor must be after the opening bracket or after a value.
    #[inline(always)]
    fn next_item(&mut self, opening: u8, closing: u8) -> Result<bool, DecodeError> {
        let next = self.peek().ok_or_else(truncated)?;
        if next == closing {
            self.pass();
            return Ok(false);
        }
        // No value ends in an opening bracket, so the cursor needs no state to recognize the first item.
        if self.text.as_bytes()[..self.at].trim_ascii_end().last() == Some(&opening) {
            return Ok(true);
        }
        if next != b',' {
            return Err(DecodeError::of(format!("expected ',' or '{}' after a value", char::from(closing))));
        }
        self.pass();
        match self.peek() {
            Some(next) if next == closing => {
                Err(DecodeError::of(format!("a comma precedes '{}'", char::from(closing))))
            }
            Some(_) => Ok(true),
            None => Err(truncated()),
        }
    }

    /// Returns whether another array element follows. If not, consumes the closing bracket.
    pub fn has_element(&mut self) -> Result<bool, DecodeError> {
        self.next_item(b'[', b']')
    }

    /// Moves to the opening quote of the next member's name and returns `true`, or consumes the closing brace and
    /// returns `false`.
    #[inline(always)]
    fn has_member(&mut self) -> Result<bool, DecodeError> {
        let has_member = self.next_item(b'{', b'}')?;
        if has_member && self.peek() != Some(b'"') {
            return Err(DecodeError::of("expected a field name in double quotes"));
        }
        Ok(has_member)
    }

    /// Reads the name of the next member. After the last member, consumes the closing brace and returns `None`.
    pub fn name<'s>(&mut self, unescaped: &'s mut String) -> Result<Option<&'s str>, DecodeError>
    where
        'a: 's,
    {
        if !self.has_member()? {
            return Ok(None);
        }
        let name = self.string(unescaped)?;
        self.pass_colon()?;
        Ok(Some(name))
    }

    #[inline(always)]
    fn pass_colon(&mut self) -> Result<(), DecodeError> {
        if self.peek() != Some(b':') {
            return Err(DecodeError::of("expected ':' after a field name"));
        }
        self.pass();
        Ok(())
    }

    /// Reads the string at the cursor, using `unescaped` as a buffer if it has escapes.
    #[inline(always)]
    pub fn string<'s>(&mut self, unescaped: &'s mut String) -> Result<&'s str, DecodeError>
    where
        'a: 's,
    {
        let text = self.text;
        let start = self.at + 1;
        let end = Self::special(text, start)?;
        self.at = end + 1;
        if text.as_bytes()[end] == b'"' {
            return Ok(&text[start..end]);
        }
        self.at = start;
        self.unescape(unescaped)?;
        Ok(unescaped)
    }

    /// Unescapes a string, starting just after its opening quote.
    fn unescape(&mut self, unescaped: &mut String) -> Result<(), DecodeError> {
        let text = self.text.as_bytes();
        let mut bytes = std::mem::take(unescaped).into_bytes();
        bytes.clear();
        loop {
            let mut copied = self.at;
            let end = scan::skip_escaped_quotes(text, self.at, |first, mut backslashes| {
                while backslashes != 0 {
                    let backslash = first + backslashes.trailing_zeros() as usize;
                    copy::append(&mut bytes, &text[copied..], backslash - copied);
                    copied = backslash + 1;
                    backslashes &= backslashes - 1;
                }
            });
            let end = end.ok_or_else(unterminated)?;
            copy::append(&mut bytes, &text[copied..], end - copied);
            self.at = end + 1;
            if text[end] == b'"' {
                // Only ASCII characters were removed, and only whole characters were added.
                *unescaped = String::from_utf8(bytes).unwrap_or_default();
                return Ok(());
            }
            bytes.extend(self.escape()?.encode_utf8(&mut [0; 4]).bytes());
        }
    }

    /// Returns the offset of the next quote or backslash.
    #[inline(always)]
    fn special(text: &str, start: usize) -> Result<usize, DecodeError> {
        scan::find(text.as_bytes(), start, *b"\"\\").ok_or_else(unterminated)
    }

    /// Decodes the escape sequence after a backslash.
    fn escape(&mut self) -> Result<char, DecodeError> {
        let Some(byte) = self.text.as_bytes().get(self.at) else {
            return Err(unterminated());
        };
        self.at += 1;
        Ok(match byte {
            b'"' | b'\\' | b'/' => char::from(*byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => self.code()?,
            _ => return Err(DecodeError::of("a string has an invalid escape sequence")),
        })
    }

    /// Decodes a `\u` escape, or two that form a surrogate pair. An unpaired surrogate becomes the replacement
    /// character.
    fn code(&mut self) -> Result<char, DecodeError> {
        let high = self.unit().ok_or_else(|| DecodeError::of("a string has \\u without four hexadecimal digits"))?;
        if (0xd800..0xdc00).contains(&high) && self.text.as_bytes()[self.at..].starts_with(b"\\u") {
            let behind = Self { at: self.at + 2, ..*self };
            let mut second = behind;
            if let Some(low @ 0xdc00..0xe000) = second.unit() {
                *self = second;
                return Ok(char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)).unwrap_or_default());
            }
        }
        Ok(char::from_u32(high).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn unit(&mut self) -> Option<u32> {
        let digits = self.text.as_bytes().get(self.at..self.at + 4)?;
        let unit = digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?));
        self.at += 4;
        unit
    }

    /// Reads a number, boolean or null, and returns its raw text.
    pub fn word(&mut self) -> Result<&'a str, DecodeError> {
        let rest = &self.text.as_bytes()[self.at..];
        if let [b'n', b'u', b'l', b'l', b',' | b'}', ..] = rest {
            self.at += 4;
            return Ok("null");
        }
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        let length = rest.iter().position(|byte| !is_part(byte)).unwrap_or(rest.len());
        let word = &self.text[self.at..self.at + length];
        self.at += length;
        // `NaN` and the infinities are the spellings of Python and JavaScript.
        let is_known = matches!(word, "null" | "true" | "false" | "NaN" | "Infinity" | "-Infinity");
        if is_known || is_number(word.as_bytes()) {
            return Ok(word);
        }
        let shown = if length == 0 { self.text[self.at..].chars().take(1).collect() } else { word.to_owned() };
        Err(DecodeError::of(format!("'{shown}' is not a valid JSON value")))
    }

    /// Skips the next value and returns its raw text.
    #[inline(always)]
    pub fn skip(&mut self) -> Result<&'a str, DecodeError> {
        self.peek();
        let start = *self;
        self.pass_value().map(|()| self.since(start))
    }

    /// Skips the next value.
    #[inline(always)]
    pub fn pass_value(&mut self) -> Result<(), DecodeError> {
        match self.peek() {
            Some(b'"') => self.pass_string(),
            Some(b'{' | b'[') => self.pass_nested(),
            Some(_) => self.pass_word(),
            None => Err(truncated()),
        }
    }

    #[inline(always)]
    fn pass_word(&mut self) -> Result<(), DecodeError> {
        let Some((_, behind)) = self.small_integer() else { return self.word().map(drop) };
        self.go_to(behind);
        Ok(())
    }

    /// Skips the next object or array, without recursion.
    fn pass_nested(&mut self) -> Result<(), DecodeError> {
        if let Some(after) = self.after_flat_container() {
            self.go_to(after);
            return Ok(());
        }
        // One bit per open bracket, set for an object.
        let mut objects = [0_u64; DEPTH_MAX / 64];
        let mut depth = 0_usize;
        loop {
            match self.peek().ok_or_else(truncated)? {
                b'"' => self.pass_string()?,
                b'{' | b'[' if depth == DEPTH_MAX => {
                    return Err(DecodeError::of(format!("nested deeper than {DEPTH_MAX} levels")));
                }
                bracket @ (b'{' | b'[') => {
                    let bit = 1 << (depth % 64);
                    let word = &mut objects[depth / 64];
                    *word = if bracket == b'{' { *word | bit } else { *word & !bit };
                    depth += 1;
                    self.pass();
                }
                _ => self.pass_word()?,
            }
            // Close brackets until another value follows.
            loop {
                let Some(level) = depth.checked_sub(1) else { return Ok(()) };
                if objects[level / 64] >> (level % 64) & 1 == 0 {
                    if self.next_item(b'[', b']')? {
                        break;
                    }
                } else if self.has_member()? {
                    self.pass_string()?;
                    self.pass_colon()?;
                    break;
                }
                depth = level;
            }
        }
    }

    /// Reads the next object and returns the raw values of the named members. Missing and null members are `None`.
    pub fn members<const N: usize>(&mut self, names: [&str; N]) -> Result<[Option<&'a str>; N], DecodeError> {
        if self.peek() != Some(b'{') {
            return Err(DecodeError::of("not a JSON object"));
        }
        self.pass();
        let mut values = [None; N];
        let mut unescaped = String::new();
        while let Some(name) = self.name(&mut unescaped)? {
            let place = names.iter().position(|wanted| *wanted == name);
            let value = self.skip()?;
            if let Some(place) = place {
                values[place] = Some(value).filter(|value| *value != "null");
            }
        }
        Ok(values)
    }

    #[inline(always)]
    fn pass_string(&mut self) -> Result<(), DecodeError> {
        self.at = Self::special(self.text, self.at + 1)?;
        if self.text.as_bytes()[self.at] != b'"' {
            return self.pass_escapes();
        }
        self.pass();
        Ok(())
    }

    /// Skips the rest of a string from its first backslash.
    fn pass_escapes(&mut self) -> Result<(), DecodeError> {
        loop {
            let end = scan::skip_escaped_quotes(self.text.as_bytes(), self.at, |_, _| {}).ok_or_else(unterminated)?;
            self.at = end + 1;
            if self.text.as_bytes()[end] == b'"' {
                return Ok(());
            }
            self.escape()?;
        }
    }

    /// Returns the cursor after the next object or array if it is valid, has no nested ones, and no whitespace between its
    /// items except for single spaces.
    #[inline(always)]
    fn after_flat_container(mut self) -> Option<Self> {
        let text = self.text.as_bytes();
        let closing = if text[self.at] == b'{' { b'}' } else { b']' };
        self.pass();
        if *text.get(self.at)? == closing {
            return Some(self.advanced(1));
        }
        loop {
            if closing == b'}' {
                (*text.get(self.at)? == b'"').then(|| self.pass_string().ok())??;
                (*text.get(self.at)? == b':').then_some(())?;
                self.at += 1 + usize::from(text.get(self.at + 1) == Some(&b' '));
            }
            match *text.get(self.at)? {
                b'"' => self.pass_string().ok()?,
                b'{' | b'[' => return None,
                _ => self.pass_word().ok()?,
            }
            match *text.get(self.at)? {
                b',' => self.at += 1 + usize::from(text.get(self.at + 1) == Some(&b' ')),
                other => return (other == closing).then(|| self.advanced(1)),
            }
        }
    }
}

#[cold]
fn unterminated() -> DecodeError {
    DecodeError::of("a string has no closing quote")
}

#[cold]
fn truncated() -> DecodeError {
    DecodeError::of("the record ends in the middle of a value")
}

/// Returns whether the number at the start of `text` has a leading zero, which JSON forbids.
#[inline(always)]
fn has_leading_zero(text: &[u8]) -> bool {
    matches!(text, [b'0', b'0'..=b'9', ..] | [b'-', b'0', b'0'..=b'9', ..])
}

/// Returns whether `word` is a valid JSON number.
fn is_number(word: &[u8]) -> bool {
    fn after_digits(text: &[u8]) -> Option<&[u8]> {
        let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (digits > 0).then(|| &text[digits..])
    }
    let mut rest = after_digits(word.strip_prefix(b"-").unwrap_or(word));
    if let Some([b'.', fraction @ ..]) = rest {
        rest = after_digits(fraction);
    }
    if let Some([b'e' | b'E', b'+' | b'-', exponent @ ..] | [b'e' | b'E', exponent @ ..]) = rest {
        rest = after_digits(exponent);
    }
    rest.is_some_and(<[u8]>::is_empty) && !has_leading_zero(word)
}

/// Appends valid JSON with all whitespace outside of strings removed.
pub fn push_without_blanks(json: &str, out: &mut String) {
    let mut in_string = false;
    let mut escaped = false;
    out.extend(json.chars().filter(|next| {
        let kept = in_string || !next.is_ascii_whitespace();
        match next {
            _ if escaped => escaped = false,
            '\\' => escaped = in_string,
            '"' => in_string = !in_string,
            _ => {}
        }
        kept
    }));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn strings_with_escapes_match_the_standard_parser(inside in r#"(a{0,70}|é|\\"|\\\\|\\n|\\u00e9|\\x|"){0,12}"#, after in r#"[,"\\]{0,70}"#) {
            let text = format!("\"{inside}\"{after}");
            let mut strings = serde_json::Deserializer::from_str(&text).into_iter::<String>();
            let expected = strings.next().unwrap().ok().map(|string| (string, strings.byte_offset()));
            let mut cursor = Cursor::new(&text);
            let found = cursor.string(&mut String::new()).ok().map(str::to_owned);
            prop_assert_eq!(&found.map(|string| (string, cursor.at)), &expected);
            prop_assert_eq!(Cursor::new(&text).skip().ok().map(str::len), expected.map(|(_, end)| end));
        }

        #[test]
        fn small_integers_match_the_standard_parser(number in "-?[0-9]{0,20}", end in "[,}\\] x.]", more in "[0-9,]{0,9}") {
            let text = format!("{number}{end}{more}");
            let expected: Option<i64> = number.parse().ok().filter(|_| !matches!(end.as_str(), "x" | "."));
            let found = Cursor::new(&text).small_integer().map(|(value, behind)| (value, behind.at));
            let digits = number.trim_start_matches('-');
            let is_small = digits.len() <= 18 && (digits == "0" || !digits.starts_with('0'));
            prop_assert_eq!(found, expected.filter(|_| is_small).map(|value| (value, number.len())));
        }
    }
}
