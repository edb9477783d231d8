//! Validates and parses JSON text, and splits it into the unchanged texts of its parts.

use std::borrow::Cow;

use super::value::{Json, Kind};
use super::{DEPTH_MAX, too_deep};
use crate::numbers::Numeric;
use crate::{Error, Result, SqlState, check_size};

impl Json {
    /// Parses the text of a `jsonb`.
    pub fn parse(text: &str) -> Result<Self> {
        let mut reader = Reader::new(text);
        let value = reader.value()?;
        reader.finish().map(|()| value)
    }
}

/// Checks the syntax of a `json`, whose strings and numbers need not be representable.
pub(super) fn validate(text: &str) -> Result<()> {
    let mut reader = Reader::new(text);
    reader.fragment()?;
    reader.finish()
}

/// Returns the type of the value at the start of `text`, if it is valid.
pub(super) fn kind(text: &str) -> Kind {
    match text.as_bytes().first() {
        Some(b'{') => Kind::Object,
        Some(b'[') => Kind::Array,
        Some(b'"') => Kind::String,
        Some(b't' | b'f') => Kind::Bool,
        Some(b'n') => Kind::Null,
        _ => Kind::Number,
    }
}

/// Visits the parts of an array or an object. The keys of an array's elements are empty.
pub(super) fn visit_parts<'a>(text: &'a str, visit: &mut dyn FnMut(Cow<'a, str>, &'a str) -> Result<()>) -> Result<()> {
    Reader::new(text).container(&mut |reader, key| visit(unescape(key)?, reader.fragment()?))
}

fn invalid(detail: impl Into<String>) -> Error {
    SqlState::INVALID_TEXT_REPRESENTATION.error("invalid input syntax for type json").with_detail(detail)
}

/// Decodes the valid text between the quotes of a string.
pub(super) fn unescape(mut rest: &str) -> Result<Cow<'_, str>> {
    if !rest.contains('\\') {
        return Ok(rest.into());
    }
    let mut string = String::with_capacity(rest.len());
    while let Some((literal, escape)) = rest.split_once('\\') {
        string.push_str(literal);
        let mut units = Vec::new();
        rest = &rest[literal.len()..];
        while let Some(unit) = code_unit(rest) {
            units.push(unit);
            rest = &rest[6..];
        }
        if units.is_empty() {
            let mut characters = escape.chars();
            string.extend(characters.next().map(control_character));
            rest = characters.as_str();
        }
        for character in char::decode_utf16(units) {
            match character.map_err(|_| invalid("A Unicode surrogate is not part of a pair."))? {
                '\0' => {
                    let error = SqlState::UNTRANSLATABLE_CHARACTER.error("unsupported Unicode escape sequence");
                    return Err(error.with_detail("\\u0000 cannot be converted to text."));
                }
                character => string.push(character),
            }
        }
    }
    Ok((string + rest).into())
}

/// Returns the character for which a letter stands after a backslash.
fn control_character(letter: char) -> char {
    match letter {
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        _ => letter,
    }
}

/// Returns the value of an escape such as `\u00e9` at the start of `text`.
pub(super) fn code_unit(text: &str) -> Option<u16> {
    let digits = text.strip_prefix("\\u")?.get(..4).filter(|digits| !digits.starts_with('+'))?;
    u16::from_str_radix(digits, 16).ok()
}

struct Reader<'a> {
    rest: &'a str,
    depth: usize,
    /// The memory of the values so far, which can far exceed the length of their text.
    size_bytes: usize,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Self {
        Self { rest: text, depth: 0, size_bytes: 0 }
    }

    fn skip_spaces(&mut self) {
        self.take(self.rest.bytes().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count());
    }

    fn take(&mut self, length: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(length);
        taken
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn accept_token(&mut self, symbol: char) -> bool {
        self.skip_spaces();
        self.accept(symbol)
    }

    fn unexpected(&self, expected: &str) -> Error {
        if self.rest.is_empty() {
            return invalid("The input string ended unexpectedly.");
        }
        invalid(format!("Expected {expected}, but found \"{}\".", self.rest.chars().take(20).collect::<String>()))
    }

    fn finish(&mut self) -> Result<()> {
        self.skip_spaces();
        if self.rest.is_empty() { Ok(()) } else { Err(self.unexpected("end of input")) }
    }

    /// Reads a string, and returns the text between its quotes.
    fn string(&mut self) -> Result<&'a str> {
        if !self.accept_token('"') {
            return Err(self.unexpected("a string"));
        }
        let start = self.rest;
        loop {
            self.take(self.rest.bytes().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..b' ')).count());
            match self.rest.as_bytes() {
                [b'"', ..] => return Ok(&start[..start.len() - self.take(1).len() - self.rest.len()]),
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => self.take(2),
                _ if code_unit(self.rest).is_some() => self.take(6),
                _ => return Err(self.unexpected("a valid escape sequence")),
            };
        }
    }

    fn digits(&mut self) -> Result<()> {
        let count = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        if self.take(count).is_empty() { Err(self.unexpected("a JSON value")) } else { Ok(()) }
    }

    fn number(&mut self) -> Result<()> {
        self.accept('-');
        if !self.accept('0') {
            self.digits()?;
        }
        if self.accept('.') {
            self.digits()?;
        }
        if self.accept('e') || self.accept('E') {
            self.take(usize::from(self.rest.starts_with(['+', '-'])));
            self.digits()?;
        }
        Ok(())
    }

    /// Reads an array or an object. `read` receives the undecoded key of each part, and must read its value.
    fn container(&mut self, read: &mut dyn FnMut(&mut Self, &'a str) -> Result<()>) -> Result<()> {
        if self.depth == DEPTH_MAX {
            return Err(too_deep());
        }
        let is_object = self.take(1) == "{";
        let closing = if is_object { '}' } else { ']' };
        self.depth += 1;
        let mut is_closed = self.accept_token(closing);
        while !is_closed {
            let key = if is_object { self.string()? } else { "" };
            if is_object && !self.accept_token(':') {
                return Err(self.unexpected("\":\""));
            }
            read(self, key)?;
            is_closed = self.accept_token(closing);
            if !is_closed && !self.accept(',') {
                return Err(self.unexpected(&format!("\",\" or \"{closing}\"")));
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Reads a value, and returns its text.
    fn fragment(&mut self) -> Result<&'a str> {
        self.skip_spaces();
        let start = self.rest;
        match kind(start) {
            Kind::Array | Kind::Object => self.container(&mut |reader, _| reader.fragment().map(drop))?,
            Kind::String => self.string().map(drop)?,
            Kind::Number => self.number()?,
            Kind::Null | Kind::Bool => {
                let word = ["null", "true", "false"].into_iter().find(|word| start.starts_with(word));
                self.take(word.ok_or_else(|| self.unexpected("a JSON value"))?.len());
            }
        }
        Ok(&start[..start.len() - self.rest.len()])
    }

    fn value(&mut self) -> Result<Json> {
        self.skip_spaces();
        self.size_bytes += size_of::<Json>();
        check_size(self.size_bytes)?;
        Ok(match kind(self.rest) {
            Kind::Null => self.fragment().map(|_| Json::Null)?,
            Kind::Bool => Json::Bool(self.fragment()? == "true"),
            Kind::String => Json::String(unescape(self.string()?)?.into()),
            Kind::Number => {
                let number = Numeric::parse(self.fragment()?)?;
                self.size_bytes += number.heap_bytes() + usize::from(number.scale().unsigned_abs());
                Json::Number(number)
            }
            Kind::Array => {
                let mut elements = Vec::new();
                self.container(&mut |reader, _| reader.value().map(|element| elements.push(element)))?;
                Json::Array(elements.into())
            }
            Kind::Object => {
                let mut members = Vec::new();
                self.container(&mut |reader, key| {
                    members.push((unescape(key)?.into(), reader.value()?));
                    Ok(())
                })?;
                Json::object(members)
            }
        })
    }
}
