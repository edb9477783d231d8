//! Splits a CSV record into fields.

use weir_connector_kinds::formats::csv_character;
use weir_functions::scan;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use crate::DecodeError;

/// A CSV dialect: the special characters that a table's options define.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marks {
    /// The character between fields.
    pub delimiter: u8,
    /// The character that encloses fields containing delimiters, line breaks or quotes. It is doubled inside a field.
    pub quote: Option<u8>,
    /// The character that escapes the next character.
    pub escape: Option<u8>,
    /// Lines that begin with `#` are comments.
    pub has_comments: bool,
    /// Spaces and tabs around a field are not part of it.
    pub trims_spaces: bool,
    /// `\b`, `\f` and `\v` are control characters, as in the text format of PostgreSQL's `COPY`.
    pub has_postgresql_escapes: bool,
}

impl Marks {
    /// The dialect of RFC 4180.
    pub const STANDARD: Self = Self {
        delimiter: b',',
        quote: Some(b'"'),
        escape: None,
        has_comments: false,
        trims_spaces: false,
        has_postgresql_escapes: false,
    };

    /// Reads the dialect from a table's options.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the options are malformed or contradict each other.
    pub fn of(spec: &ConnectorSpec) -> Result<Self> {
        let delimiter = csv_character(spec, "csv.field-delimiter")?.unwrap_or(b',');
        let escape = csv_character(spec, "csv.escape-character")?;
        let quote =
            match (csv_character(spec, "csv.quote-character")?, spec.boolean("csv.disable-quote-character", false)?) {
                (Some(_), true) => {
                    let what = "options 'csv.quote-character' and 'csv.disable-quote-character' are mutually exclusive";
                    return Err(Error::invalid(what).with_hint("Remove one of them."));
                }
                (None, true) => None,
                (given, false) => Some(given.unwrap_or(b'"')),
            };
        // Ignore an escape character that equals the quote, because doubled quotes are always recognised.
        let escape = escape.filter(|escape| Some(*escape) != quote);
        if quote == Some(delimiter) || escape == Some(delimiter) {
            return Err(Error::invalid("the CSV field delimiter must differ from the quote and escape characters"));
        }
        let has_comments = spec.boolean("csv.allow-comments", false)?;
        let trims_spaces = spec.boolean("csv.trim-spaces", false)?;
        let null_literal = spec.text("csv.null-literal");
        let has_postgresql_escapes = quote.is_none() && escape == Some(b'\\') && null_literal == Some("\\N");
        Ok(Self { delimiter, quote, escape, has_comments, trims_spaces, has_postgresql_escapes })
    }

    /// Returns whether `byte` is trimmed from the ends of a field.
    #[inline(always)]
    pub fn is_padding(self, byte: u8) -> bool {
        self.trims_spaces && matches!(byte, b' ' | b'\t') && byte != self.delimiter
    }

    /// Returns whether a record has several fields and all of them are blank.
    #[inline(always)]
    pub fn is_empty_row(self, record: &str) -> bool {
        // For almost all records this ends at the first or second byte.
        if !record.bytes().all(|byte| byte == self.delimiter || byte == b' ' || Some(byte) == self.quote) {
            return false;
        }
        let mut count = 0;
        let mut are_blank = true;
        let read = self.fields(record, &mut String::new(), |_, text| {
            count += 1;
            are_blank &= text.trim_ascii().is_empty();
            Ok(())
        });
        read.is_ok() && count > 1 && are_blank
    }

    /// Calls `take` with the raw text and the decoded value of each field, in order. `unescaped` is a scratch buffer.
    ///
    /// # Errors
    /// Fails if `take` fails, or if a quote is missing or misplaced.
    pub fn fields(
        self,
        record: &str,
        unescaped: &mut String,
        mut take: impl FnMut(&str, &str) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut next = Some(0);
        while let Some(start) = next {
            next = self.field(record, start, unescaped, &mut take)?;
        }
        Ok(())
    }

    /// Calls `take` for the field that begins at `start`. Returns the start of the next field, if there is one.
    #[inline(always)]
    pub fn field(
        self,
        record: &str,
        mut start: usize,
        unescaped: &mut String,
        take: impl FnOnce(&str, &str) -> Result<(), DecodeError>,
    ) -> Result<Option<usize>, DecodeError> {
        let bytes = record.as_bytes();
        if self.trims_spaces {
            start += bytes[start..].iter().take_while(|byte| self.is_padding(**byte)).count();
        }
        // Fast path: most fields need no unescaping, so their value is a slice of the record.
        let is_quoted = self.quote.is_some() && bytes.get(start).copied() == self.quote;
        let simple = match self.quote.filter(|_| is_quoted) {
            Some(quote) => scan::find(bytes, start + 1, [quote, self.escape.unwrap_or(quote)])
                .filter(|end| bytes[*end] == quote)
                .map(|end| (end + 1, &record[start + 1..end])),
            None => {
                let end = scan::find(bytes, start, [self.delimiter, self.escape.unwrap_or(self.delimiter)]);
                Some((end.unwrap_or(bytes.len()), &record[start..end.unwrap_or(bytes.len())]))
            }
        };
        let (mut written, mut text, next) = match simple {
            Some((end, text)) if bytes.get(end).is_none_or(|next| *next == self.delimiter) => {
                (&record[start..end], text, (end < bytes.len()).then_some(end + 1))
            }
            _ => {
                let field = &record[start..];
                let (written, behind) =
                    if is_quoted { self.quoted(field, unescaped)? } else { self.plain(field, unescaped) };
                (written, unescaped.as_str(), behind.map(|behind| record.len() - behind.len()))
            }
        };
        if self.trims_spaces && !is_quoted {
            written = written.trim_end_matches([' ', '\t']);
            text = text.trim_end_matches([' ', '\t']);
        }
        take(written, text).map(|()| next)
    }

    /// Parses the field at `start` if it is just a short integer. Returns the value and the start of the next field, if
    /// any.
    #[inline(always)]
    pub fn integer(self, record: &str, start: usize) -> Option<(i64, Option<usize>)> {
        let (value, length) = scan::integer(&record.as_bytes()[start..])?;
        match record.as_bytes().get(start + length) {
            Some(behind) => (*behind == self.delimiter).then_some((value, Some(start + length + 1))),
            None => Some((value, None)),
        }
    }

    /// Decodes the quoted field at the start of `text` into `unescaped`. Returns the raw field and the text after its
    /// delimiter.
    fn quoted<'a>(self, text: &'a str, unescaped: &mut String) -> Result<(&'a str, Option<&'a str>), DecodeError> {
        unescaped.clear();
        let bytes = text.as_bytes();
        let quote = self.quote.unwrap_or_default();
        let escape = self.escape;
        let mut at = 1;
        loop {
            let special = memchr::memchr2(quote, escape.unwrap_or(quote), &bytes[at..]);
            let end = at
                + special
                    .ok_or_else(|| DecodeError::of("a quote is missing: the record ends in the middle of a field"))?;
            unescaped.push_str(&text[at..end]);
            at = end + 1;
            if Some(bytes[end]) == escape {
                at = self.push_escaped(text, at, unescaped);
            } else if bytes.get(at) == Some(&quote) {
                unescaped.push(char::from(quote));
                at += 1;
            } else {
                break;
            }
        }
        let behind =
            text[at..].trim_start_matches(|next| matches!(next, ' ' | '\t') && next != char::from(self.delimiter));
        match behind.strip_prefix(char::from(self.delimiter)) {
            None if !behind.is_empty() => Err(DecodeError::of("text follows a closing quote").with_hint(
                "If quotes are part of the values, set 'csv.disable-quote-character' = 'true'. If they are \
                 escaped with a backslash, set 'csv.escape-character' = '\\'.",
            )),
            rest => Ok((&text[..at], rest)),
        }
    }

    /// Like `quoted`, for an unquoted field.
    fn plain<'a>(self, text: &'a str, unescaped: &mut String) -> (&'a str, Option<&'a str>) {
        unescaped.clear();
        let bytes = text.as_bytes();
        let mut at = 0;
        loop {
            let special = memchr::memchr2(self.delimiter, self.escape.unwrap_or(self.delimiter), &bytes[at..]);
            let Some(length) = special else {
                unescaped.push_str(&text[at..]);
                return (text, None);
            };
            let end = at + length;
            unescaped.push_str(&text[at..end]);
            if bytes[end] == self.delimiter {
                return (&text[..end], Some(&text[end + 1..]));
            }
            at = self.push_escaped(text, end + 1, unescaped);
        }
    }

    /// Appends the character that follows an escape character at `at`. Returns the position after it.
    fn push_escaped(self, text: &str, at: usize, unescaped: &mut String) -> usize {
        let Some(escaped) = text[at..].chars().next() else { return at };
        unescaped.push(match escaped {
            '0' => '\0',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'b' if self.has_postgresql_escapes => '\x08',
            'f' if self.has_postgresql_escapes => '\x0c',
            'v' if self.has_postgresql_escapes => '\x0b',
            other => other,
        });
        at + escaped.len_utf8()
    }
}
