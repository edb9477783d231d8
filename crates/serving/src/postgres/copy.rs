//! The options of `COPY`, and the writing of its formats.

mod reader;

use bytes::{BufMut, BytesMut};
use sqlparser::tokenizer::Token;
use weir_pg_types::{Datum, SqlState};

use super::encode::{Formats, RowEncoder, write_message};
use super::words::{Words, unexpected};
use crate::error::{StatementError, StatementResult};
use crate::sql::{ResultColumn, RowBatch, boolean};
pub(super) use reader::CopyReader;

const COPY_DATA: u8 = b'd';
/// The signature of the binary format, which is followed by empty flags and an empty extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
/// The control characters that the text format escapes, with their letters.
const ESCAPES: [(u8, u8); 6] = [(8, b'b'), (12, b'f'), (b'\n', b'n'), (b'\r', b'r'), (b'\t', b't'), (11, b'v')];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CopyFormat {
    #[default]
    Text,
    Csv,
    Binary,
}

/// The options of a statement. Those that are `None` have the default of the format.
#[derive(Debug, Default)]
pub(super) struct CopyOptions {
    format: CopyFormat,
    has_header: bool,
    delimiter: Option<u8>,
    null: Option<String>,
    quote: Option<u8>,
    escape: Option<u8>,
    /// The columns whose values are always quoted. An empty list stands for all columns.
    force_quote: Option<Vec<String>>,
}

impl CopyOptions {
    /// Parses a list of options in parentheses, or the older syntax without them.
    pub(super) fn parse(words: &mut Words<'_>) -> StatementResult<Self> {
        let mut options = Self::default();
        words.take("with");
        let is_list = words.take_symbol(&Token::LParen);
        while !words.is_empty() {
            options.parse_option(words)?;
            if is_list && !words.take_symbol(&Token::Comma) {
                words.expect_symbol(&Token::RParen)?;
                break;
            }
        }
        words.end()?;
        options.check().map(|()| options)
    }

    fn parse_option(&mut self, words: &mut Words<'_>) -> StatementResult<()> {
        let name = if words.take_all(&["force", "quote"]) { "force_quote".to_owned() } else { words.name()? };
        words.take("as");
        let mut character = || match words.value()?.as_bytes() {
            [byte] => Ok(Some(*byte)),
            _ => Err(StatementError::unsupported(format!("a COPY {name} that is not a single one-byte character"))),
        };
        match name.to_lowercase().as_str() {
            "delimiter" => self.delimiter = character()?,
            "quote" => self.quote = character()?,
            "escape" => self.escape = character()?,
            "null" => self.null = Some(words.value()?),
            "format" => self.format = format_named(&words.value()?)?,
            format @ ("csv" | "binary") => self.format = format_named(format)?,
            "header" => {
                let mut rest = words.clone();
                let value = rest.value().ok().and_then(|value| boolean(&value));
                value.inspect(|_| *words = rest);
                self.has_header = value.unwrap_or(true);
            }
            "force_quote" if words.take_symbol(&Token::Mul) => self.force_quote = Some(Vec::new()),
            "force_quote" => self.force_quote = Some(words.names()?),
            "encoding" => {
                let encoding = words.value()?;
                if !["utf8", "utf-8", "unicode"].contains(&encoding.to_lowercase().as_str()) {
                    return Err(StatementError::unsupported(format!("the encoding {encoding:.40}")));
                }
            }
            _ => return Err(unexpected(Some(&Token::make_word(&name, None)))),
        }
        Ok(())
    }

    fn check(&self) -> StatementResult<()> {
        let has_csv_option = self.quote.is_some() || self.escape.is_some() || self.force_quote.is_some();
        if has_csv_option && self.format != CopyFormat::Csv {
            return Err(SqlState::FEATURE_NOT_SUPPORTED.error("QUOTE, ESCAPE and FORCE_QUOTE require the format CSV"));
        }
        if self.is_binary() && (self.has_header || self.delimiter.is_some() || self.null.is_some()) {
            return Err(SqlState::SYNTAX_ERROR.error("the binary format has no HEADER, DELIMITER or NULL"));
        }
        let delimiter = self.delimiter();
        let is_reserved = match self.format {
            CopyFormat::Csv => delimiter == self.quote(),
            _ => delimiter.is_ascii_lowercase() || delimiter.is_ascii_digit() || b"\\.".contains(&delimiter),
        };
        if is_reserved || b"\r\n".contains(&delimiter) || self.null().contains(&delimiter) {
            let message = format!("COPY delimiter cannot be {:?}", char::from(delimiter));
            return Err(SqlState::INVALID_PARAMETER_VALUE.error(message));
        }
        Ok(())
    }

    pub(super) fn is_binary(&self) -> bool {
        self.format == CopyFormat::Binary
    }

    fn delimiter(&self) -> u8 {
        self.delimiter.unwrap_or(if self.format == CopyFormat::Csv { b',' } else { b'\t' })
    }

    fn quote(&self) -> u8 {
        self.quote.unwrap_or(b'"')
    }

    fn null(&self) -> &[u8] {
        self.null.as_deref().unwrap_or(if self.format == CopyFormat::Csv { "" } else { "\\N" }).as_bytes()
    }

    /// Writes a value of a line, after its delimiter.
    fn write_field(&self, index: usize, text: Option<&[u8]>, must_quote: bool, line: &mut BytesMut) {
        line.put_bytes(self.delimiter(), usize::from(index > 0));
        match text {
            None => line.put_slice(self.null()),
            Some(text) if self.format == CopyFormat::Csv => self.write_csv(text, must_quote, line),
            Some(text) => self.write_escaped(text, line),
        }
    }

    fn write_csv(&self, text: &[u8], must_quote: bool, line: &mut BytesMut) {
        let quote = self.quote();
        let escape = self.escape.unwrap_or(quote);
        let special = [self.delimiter(), quote, b'\n', b'\r'];
        if !must_quote && text != self.null() && text != b"\\." && !text.iter().any(|byte| special.contains(byte)) {
            return line.put_slice(text);
        }
        line.put_u8(quote);
        for &byte in text {
            line.put_bytes(escape, usize::from(byte == quote || byte == escape));
            line.put_u8(byte);
        }
        line.put_u8(quote);
    }

    fn write_escaped(&self, text: &[u8], line: &mut BytesMut) {
        let delimiter = self.delimiter();
        for &byte in text {
            match ESCAPES.iter().find(|(control, _)| *control == byte) {
                Some(&(_, letter)) => line.put_slice(&[b'\\', letter]),
                None if byte == b'\\' || byte == delimiter => line.put_slice(&[b'\\', byte]),
                None => line.put_u8(byte),
            }
        }
    }
}

fn format_named(name: &str) -> StatementResult<CopyFormat> {
    match name.to_lowercase().as_str() {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        _ => Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("COPY format \"{name:.40}\" not recognized"))),
    }
}

/// The writer of one statement's data.
pub(super) struct CopyWriter<'a> {
    options: &'a CopyOptions,
    encoder: RowEncoder<'a>,
    /// For each column, whether its values are always quoted.
    is_quoted: Vec<bool>,
    /// The part of the binary format that has yet to be written. Clients expect it in one message with the first row.
    header: &'static [u8],
}

impl<'a> CopyWriter<'a> {
    pub(super) fn new(options: &'a CopyOptions, encoder: RowEncoder<'a>) -> StatementResult<Self> {
        let has_name = |column: &ResultColumn, name: &String| *column.name == **name;
        let mut names = options.force_quote.iter().flatten();
        if let Some(name) = names.find(|name| !encoder.columns.iter().any(|column| has_name(column, name))) {
            return Err(SqlState::UNDEFINED_COLUMN.error(format!("column \"{name}\" does not exist")));
        }
        let is_quoted = |column| {
            let names = options.force_quote.as_ref();
            names.is_some_and(|names| names.is_empty() || names.iter().any(|name| has_name(column, name)))
        };
        let is_quoted = encoder.columns.iter().map(is_quoted).collect();
        Ok(Self { options, encoder, is_quoted, header: BINARY_HEADER })
    }

    pub(super) fn begin(&self, output: &mut BytesMut) -> StatementResult<()> {
        if !self.options.has_header {
            return Ok(());
        }
        write_message(COPY_DATA, output, |line| {
            for (index, column) in self.encoder.columns.iter().enumerate() {
                self.options.write_field(index, Some(column.name.as_bytes()), false, line);
            }
            line.put_u8(b'\n');
            Ok(())
        })
    }

    pub(super) fn write(&mut self, batch: &RowBatch, output: &mut BytesMut) -> StatementResult<()> {
        let binary = Formats::binary();
        batch.rows().try_for_each(|row| {
            write_message(COPY_DATA, output, |data| {
                if !self.options.is_binary() {
                    return self.write_line(row, data);
                }
                data.put_slice(std::mem::take(&mut self.header));
                self.encoder.write_row(row, &binary, data)
            })
        })
    }

    fn write_line(&mut self, row: &[Datum], line: &mut BytesMut) -> StatementResult<()> {
        for (index, value) in row.iter().enumerate() {
            self.options.write_field(index, self.encoder.value(index, value, false)?, self.is_quoted[index], line);
        }
        line.put_u8(b'\n');
        Ok(())
    }

    pub(super) fn finish(self, output: &mut BytesMut) -> StatementResult<()> {
        if !self.options.is_binary() {
            return Ok(());
        }
        write_message(COPY_DATA, output, |data| {
            data.put_slice(self.header);
            data.put_i16(-1);
            Ok(())
        })
    }
}
