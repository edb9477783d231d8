//! Walks through JSON text. Commas may be too many or missing, as they always might here; brackets and quotes may not.

use weir_functions::scan;

use super::Flaw;

/// Objects and arrays nested deeper are malformed.
const DEPTH_MAX: usize = 512;

/// A text that is expected at some place.
#[derive(Default)]
pub(super) struct Expected {
    text: String,
    /// Its first bytes as numbers, each with the bits of it that the text has.
    words: [(u64, u64); WORDS],
}

/// Most names fit into so many, with what stands around them.
const WORDS: usize = 3;

impl Expected {
    pub(super) fn set(&mut self, text: &str) {
        text.clone_into(&mut self.text);
        let mut pieces = text.as_bytes().chunks(size_of::<u64>());
        self.words = std::array::from_fn(|_| {
            let piece = pieces.next().unwrap_or_default().iter().rev();
            piece.fold((0, 0), |(word, bits), byte| (word << 8 | u64::from(*byte), bits << 8 | 0xff))
        });
    }

    #[inline(always)]
    fn begins(&self, text: &[u8]) -> bool {
        match text.as_chunks().0.first_chunk::<WORDS>() {
            Some(found) if self.text.len() <= WORDS * size_of::<u64>() => {
                found.iter().zip(self.words).all(|(found, (word, bits))| u64::from_le_bytes(*found) & bits == word)
            }
            _ => text.starts_with(self.text.as_bytes()),
        }
    }
}

/// A place in a text of JSON.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Goes to another place of the same text.
    #[inline(always)]
    pub(super) fn go_to(&mut self, place: Self) {
        self.at = place.at;
    }

    /// What was passed over since another place.
    pub(super) fn since(&self, start: Self) -> &'a str {
        &self.text[start.at..self.at]
    }

    /// Passes over this text, if it comes next.
    #[inline(always)]
    pub(super) fn pass_text(&mut self, expected: &Expected) -> bool {
        let comes = expected.begins(&self.text.as_bytes()[self.at..]);
        self.at += if comes { expected.text.len() } else { 0 };
        comes
    }

    /// All that follows.
    #[inline(always)]
    pub(super) fn rest(self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    /// A number of some length that was found next and the place behind it, if nothing else stands right behind it.
    #[inline(always)]
    pub(super) fn number<T>(self, found: Option<(T, usize)>) -> Option<(T, Self)> {
        let (value, length) = found?;
        let ends = matches!(self.rest().get(length), Some(b',' | b'}' | b']' | b' '));
        ends.then_some((value, Self { at: self.at + length, ..self }))
    }

    /// The same for an integer of few digits.
    #[inline(always)]
    pub(super) fn small_integer(self) -> Option<(i64, Self)> {
        self.number(scan::integer(self.rest()))
    }

    /// The place behind the number that comes next, if it has few digits, with or without a point.
    #[inline(always)]
    pub(super) fn plain_number(self) -> Option<Self> {
        let (_, mut length) = scan::integer(self.rest())?;
        if let [b'.', fraction @ ..] = &self.rest()[length..] {
            length += 1 + scan::integer(fraction)?.1;
        }
        self.number(Some(((), length))).map(|((), behind)| behind)
    }

    /// The place behind this text and a blank, if one follows, and the byte there; none unless the text comes next.
    #[inline(always)]
    pub(super) fn behind(self, expected: &Expected) -> Option<(Self, u8)> {
        let (bytes, at) = (self.text.as_bytes(), self.at + expected.text.len());
        if !expected.begins(&bytes[self.at..]) {
            return None;
        }
        match *bytes.get(at)? {
            b' ' => Some((Self { at: at + 1, ..self }, *bytes.get(at + 1)?)),
            next => Some((Self { at, ..self }, next)),
        }
    }

    /// The text in the quotes that come next and the place behind them, if it has no escapes.
    #[inline(always)]
    pub(super) fn plain_string(self) -> Option<(&'a str, Self)> {
        let end = scan::find(self.text.as_bytes(), self.at + 1, [b'"', b'\\'])?;
        (self.text.as_bytes()[end] == b'"').then(|| (&self.text[self.at + 1..end], Self { at: end + 1, ..self }))
    }

    /// The first byte of what comes next.
    #[inline(always)]
    pub(super) fn peek(&mut self) -> Option<u8> {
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

    /// Passes over the byte that was seen.
    pub(super) fn pass(&mut self) {
        self.at += 1;
    }

    /// The first byte of the next member or element.
    #[inline(always)]
    fn next(&mut self) -> Result<u8, Flaw> {
        while self.peek() == Some(b',') {
            self.pass();
        }
        self.peek().ok_or_else(|| Flaw::of("the record ends within a value"))
    }

    /// Whether another element follows; passes over the end of the array if none does.
    pub(super) fn has_element(&mut self) -> Result<bool, Flaw> {
        let is_end = self.next()? == b']';
        self.at += usize::from(is_end);
        Ok(!is_end)
    }

    /// The name of the next member; none behind the last one, whose end is passed over.
    pub(super) fn name<'s>(&mut self, unescaped: &'s mut String) -> Result<Option<&'s str>, Flaw>
    where
        'a: 's,
    {
        match self.next()? {
            b'}' => {
                self.pass();
                Ok(None)
            }
            b'"' => {
                let name = self.string(unescaped)?;
                if self.peek() != Some(b':') {
                    return Err(Flaw::of(format!("no colon follows the name \"{name}\"")));
                }
                self.pass();
                Ok(Some(name))
            }
            _ => Err(Flaw::of("an object has something else than names in quotes")),
        }
    }

    /// The text in the quotes that come next.
    #[inline(always)]
    pub(super) fn string<'s>(&mut self, unescaped: &'s mut String) -> Result<&'s str, Flaw>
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
        unescaped.clear();
        unescaped.push_str(&text[start..end]);
        self.unescape(unescaped)?;
        Ok(unescaped)
    }

    /// Appends the rest of a text, from behind a backslash on.
    fn unescape(&mut self, unescaped: &mut String) -> Result<(), Flaw> {
        let text = self.text;
        self.escape(unescaped)?;
        loop {
            let start = self.at;
            let end = Self::special(text, start)?;
            unescaped.push_str(&text[start..end]);
            self.at = end + 1;
            if text.as_bytes()[end] == b'"' {
                return Ok(());
            }
            self.escape(unescaped)?;
        }
    }

    /// Where the next quote or backslash is.
    #[inline(always)]
    fn special(text: &str, start: usize) -> Result<usize, Flaw> {
        scan::find(text.as_bytes(), start, [b'"', b'\\']).ok_or_else(|| Flaw::of("a text has no closing quote"))
    }

    /// Appends the character that is written behind a backslash.
    fn escape(&mut self, out: &mut String) -> Result<(), Flaw> {
        let Some(byte) = self.text.as_bytes().get(self.at) else { return Err(Flaw::of("a text has no closing quote")) };
        self.at += 1;
        out.push(match byte {
            b'"' | b'\\' | b'/' => char::from(*byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => self.code()?,
            _ => return Err(Flaw::of("a text has a backslash before a character that needs none")),
        });
        Ok(())
    }

    /// The character of a code, or of two that are a surrogate pair. Half a pair stands for no character.
    fn code(&mut self) -> Result<char, Flaw> {
        let high = self.unit().ok_or_else(|| Flaw::of("a text has \\u without four hexadecimal digits"))?;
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

    /// The number, truth value or null that comes next, as it is written.
    pub(super) fn word(&mut self) -> Result<&'a str, Flaw> {
        let rest = &self.text.as_bytes()[self.at..];
        if let [b'n', b'u', b'l', b'l', b',' | b'}', ..] = rest {
            self.at += 4;
            return Ok("null");
        }
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        let length = rest.iter().position(|byte| !is_part(byte)).unwrap_or(rest.len());
        let word = &self.text[self.at..self.at + length];
        self.at += length;
        let is_number = || {
            let digits = word.strip_prefix('-').unwrap_or(word);
            digits.starts_with(|first: char| first.is_ascii_digit())
                && digits.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E'))
        };
        // The last ones are Python's and JavaScript's.
        let is_known = matches!(word, "null" | "true" | "false" | "NaN" | "Infinity" | "-Infinity");
        if is_known || is_number() {
            return Ok(word);
        }
        let shown = if length == 0 { self.text[self.at..].chars().take(1).collect() } else { word.to_owned() };
        Err(Flaw::of(format!("'{shown}' is no JSON value")))
    }

    /// Passes over the value that comes next, and gives its text.
    #[inline(always)]
    pub(super) fn skip(&mut self) -> Result<&'a str, Flaw> {
        self.peek();
        let start = *self;
        self.pass_value().map(|()| self.since(start))
    }

    /// The same without its text.
    #[inline(always)]
    pub(super) fn pass_value(&mut self) -> Result<(), Flaw> {
        match self.peek() {
            Some(b'"') => self.pass_string(),
            Some(first @ (b'{' | b'[')) => self.pass_nested(first),
            Some(_) => self.pass_word(),
            None => Err(Flaw::of("the record ends within a value")),
        }
    }

    #[inline(always)]
    fn pass_word(&mut self) -> Result<(), Flaw> {
        let Some((_, behind)) = self.small_integer() else { return self.word().map(drop) };
        self.go_to(behind);
        Ok(())
    }

    /// Passes over the object or array that begins with this byte.
    fn pass_nested(&mut self, first: u8) -> Result<(), Flaw> {
        // Which brackets are open, as bits: an object's are set.
        let (mut open, mut depth) = ([0_u64; DEPTH_MAX / 64], 0);
        let mut next = first;
        loop {
            match next {
                b'"' => self.pass_string()?,
                b'{' | b'[' if depth == DEPTH_MAX => {
                    return Err(Flaw::of(format!("nested deeper than {DEPTH_MAX} levels")));
                }
                b'{' | b'[' => {
                    let bit = 1 << (depth % 64);
                    let word = &mut open[depth / 64];
                    *word = if next == b'{' { *word | bit } else { *word & !bit };
                    depth += 1;
                    self.pass();
                }
                b'}' | b']'
                    if depth > 0 && (open[(depth - 1) / 64] >> ((depth - 1) % 64) & 1 == 1) == (next == b'}') =>
                {
                    depth -= 1;
                    self.pass();
                }
                b':' if depth > 0 => self.pass(),
                _ => self.pass_word()?,
            }
            if depth == 0 {
                return Ok(());
            }
            next = self.next()?;
        }
    }

    /// The values of some members of the object that comes next, as they are written; null is none.
    pub(super) fn members<const N: usize>(&mut self, names: [&str; N]) -> Result<[Option<&'a str>; N], Flaw> {
        if self.peek() != Some(b'{') {
            return Err(Flaw::of("not a JSON object"));
        }
        self.pass();
        let (mut values, mut unescaped) = ([None; N], String::new());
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
    fn pass_string(&mut self) -> Result<(), Flaw> {
        self.pass();
        loop {
            let end = Self::special(self.text, self.at)?;
            if self.text.as_bytes()[end] == b'"' {
                self.at = end + 1;
                return Ok(());
            }
            // What follows a backslash is no end.
            self.at = end + 2;
        }
    }
}

/// Appends a text that is known to be JSON, without the blanks outside of its strings.
pub(super) fn push_without_blanks(json: &str, out: &mut String) {
    let (mut in_string, mut escaped) = (false, false);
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
        fn small_integers_are_what_their_digits_say(number in "-?[0-9]{0,20}", end in "[,}\\] x.]", more in "[0-9,]{0,9}") {
            let text = format!("{number}{end}{more}");
            let expected: Option<i64> = number.parse().ok().filter(|_| !matches!(end.as_str(), "x" | "."));
            let found = Cursor::new(&text).small_integer().map(|(value, behind)| (value, behind.at));
            let is_short = number.trim_start_matches('-').len() <= 18;
            prop_assert_eq!(found, expected.filter(|_| is_short).map(|value| (value, number.len())));
        }
    }
}
