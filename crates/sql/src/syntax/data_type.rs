//! Parses SQL data types.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};
use sqlparser::ast::DataType as SqlAstType;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token, Tokenizer};
use weir_functions::types;
use weir_types::{Error, Result};

use super::dialect::Dialect;
use super::reader::{Reader, is_word};
use crate::error::{invalid, unsupported};

/// A data type as declared.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SqlType {
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
    /// The maximum length of a type such as `VARCHAR(n)` or `CHAR(n)`, and whether values are padded to it.
    pub(crate) length: Length,
    /// The declared fractional-second precision of a time type. Its Arrow time unit may be finer.
    pub(crate) digits: Option<u8>,
    /// Whether the type is a MULTISET, which is represented as a map.
    pub(crate) is_multiset: bool,
}

impl SqlType {
    /// Returns the [`length`](crate::relations::Column::length) of a column of this type.
    pub(crate) fn column_length(&self) -> Length {
        match self.data_type {
            DataType::Timestamp(..) => self.digits.map(|digits| (u32::from(digits), true)),
            _ => self.length,
        }
    }
}

/// Converts the target type of a CAST from sqlparser's representation.
pub(crate) fn cast_type(data_type: &SqlAstType, location: Location) -> Result<SqlType> {
    parse_type(&written(data_type), location)
}

/// Returns the target type of a CAST as a string, translating the type names of other databases, as in `x::text`.
fn written(data_type: &SqlAstType) -> String {
    let text = data_type.to_string();
    let own = match text.as_str() {
        "TEXT" => "STRING",
        "BYTEA" => "BYTES",
        "INT2" => "SMALLINT",
        "INT4" => "INT",
        "INT8" => "BIGINT",
        "FLOAT4" => "FLOAT",
        "FLOAT8" => "DOUBLE",
        "TIMESTAMPTZ" => "TIMESTAMP_LTZ",
        _ => return text,
    };
    own.to_owned()
}

/// Returns the declared length of each string and binary type within the target type of a CAST, in order.
pub(crate) fn lengths_within(data_type: &SqlAstType, location: Location) -> Result<Vec<Length>> {
    Ok(read_type(&data_type.to_string(), location)?.1)
}

/// The maximum length of a string or binary type and whether values are padded to it, or `None` if unlimited.
pub(crate) type Length = Option<(u32, bool)>;

/// Parses a type from a string.
pub(crate) fn parse_type(text: &str, location: Location) -> Result<SqlType> {
    Ok(read_type(text, location)?.0)
}

fn read_type(text: &str, location: Location) -> Result<(SqlType, Vec<Length>)> {
    let unknown = || invalid(location, format!("{text} is not a type")).with_hint(TYPES);
    let tokens = Tokenizer::new(&Dialect::Flink, text).tokenize().map_err(|_| unknown())?;
    let mut parser = TypeParser {
        parser: Parser::new(&Dialect::Flink).with_tokens(tokens),
        closed: 0,
        depth: 0,
        place: Some(location),
        digits: None,
        lengths: Vec::new(),
    };
    let sql_type = parser.parse()?;
    if parser.parser.peek_token_ref().token != Token::EOF {
        return Err(unknown());
    }
    Ok((sql_type, parser.lengths))
}

/// Builds the Arrow type of a MAP.
fn map_of(key: DataType, value: Field) -> DataType {
    let fields = vec![Field::new("keys", key, false), value];
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(fields.into()), false)), false)
}

fn too_deep(at: Location) -> Error {
    invalid(at, format!("a type is nested more than {NESTED_MAX} levels deep"))
        .with_hint("Keep inner parts as JSON in a STRING.")
}

const TYPES: &str = "Types are BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL(p, s), STRING, \
    VARCHAR(n), CHAR(n), BYTES, VARBINARY(n), DATE, TIME(p), TIMESTAMP(p), TIMESTAMP_LTZ(p), ROW<…>, ARRAY<…>, MAP<…>.";

/// A parser for one data type.
struct TypeParser<'a> {
    parser: Parser<'a>,
    /// The number of `>` that were consumed early, as part of a `>>` token.
    closed: u8,
    /// The current nesting depth.
    depth: usize,
    /// The location to report in errors, if the tokens have no location of their own.
    place: Option<Location>,
    /// The precision of the time type that is being parsed.
    digits: Option<u8>,
    /// The length of each string and binary type parsed so far.
    lengths: Vec<Length>,
}

impl TypeParser<'_> {
    fn here(&self) -> Location {
        self.place.unwrap_or(self.parser.peek_token_ref().span.start)
    }

    fn word(&mut self, word: &str) -> bool {
        let found = is_word(self.parser.peek_token_ref(), word);
        if found {
            self.parser.advance_token();
        }
        found
    }

    fn expected<T>(&self, what: &str) -> Result<T> {
        Err(invalid(self.here(), format!("expected {what}, found {}", self.parser.peek_token_ref().token)))
    }

    fn parse(&mut self) -> Result<SqlType> {
        let here = self.here();
        let Token::Word(word) = self.parser.peek_token_ref().token.clone() else { return self.expected("a type") };
        if self.depth > NESTED_MAX {
            return Err(too_deep(here));
        }
        self.depth += 1;
        self.parser.advance_token();
        let plain = |data_type| SqlType { data_type, nullable: true, length: None, digits: None, is_multiset: false };
        let name = match word.value.to_uppercase().as_str() {
            "CHAR" | "CHARACTER" if self.word("VARYING") => "VARCHAR".to_owned(),
            "BINARY" if self.word("VARYING") => "VARBINARY".to_owned(),
            name => name.to_owned(),
        };
        let mut sql_type = match name.as_str() {
            "BOOLEAN" | "BOOL" => plain(DataType::Boolean),
            "TINYINT" => plain(DataType::Int8),
            "SMALLINT" => plain(DataType::Int16),
            "INT" | "INTEGER" => plain(DataType::Int32),
            "BIGINT" => plain(DataType::Int64),
            "FLOAT" | "REAL" => plain(DataType::Float32),
            "DOUBLE" => {
                self.word("PRECISION");
                plain(DataType::Float64)
            }
            "DECIMAL" | "DEC" | "NUMERIC" => plain(self.decimal(here)?),
            // A VARIANT is stored as a JSON string.
            "STRING" | "VARIANT" => plain(DataType::Utf8),
            "VARCHAR" => SqlType { length: self.length(None)?.map(|n| (n, false)), ..plain(DataType::Utf8) },
            "CHAR" | "CHARACTER" => {
                SqlType { length: self.length(Some(1))?.map(|n| (n, true)), ..plain(DataType::Utf8) }
            }
            "BYTES" => plain(DataType::Binary),
            "VARBINARY" => SqlType { length: self.length(None)?.map(|n| (n, false)), ..plain(DataType::Binary) },
            "BINARY" => SqlType { length: self.length(Some(1))?.map(|n| (n, true)), ..plain(DataType::Binary) },
            "DATE" => plain(DataType::Date32),
            "TIME" => plain(self.time(here)?),
            "TIMESTAMP" => plain(self.timestamp(here)?),
            "TIMESTAMP_LTZ" => plain(types::ltz(types::time_unit(self.precision(here, 6)?))),
            "ROW" => plain(self.row()?),
            "ARRAY" => plain(DataType::List(Arc::new(self.element("element")?))),
            "MAP" => plain(self.map()?),
            "INTERVAL" => plain(self.interval()?),
            // A MULTISET is stored as a map from each element to its count.
            "MULTISET" => {
                let element = self.element("keys")?;
                let counts = map_of(element.data_type().clone(), Field::new("values", DataType::Int32, true));
                SqlType { is_multiset: true, ..plain(counts) }
            }
            "RAW" => return Err(unsupported(here, format!("the type {name}"), TYPES)),
            _ => {
                let hint = crate::advice::own_type(&name).map_or_else(|| TYPES.to_owned(), |own| format!("Use {own}."));
                return Err(invalid(here, format!("{} is not a type", word.value)).with_hint(hint));
            }
        };
        if matches!(sql_type.data_type, DataType::Utf8 | DataType::Binary) {
            self.lengths.push(sql_type.length);
        }
        sql_type.digits = self.digits.take();
        self.suffix(&mut sql_type)?;
        self.depth -= 1;
        if self.depth == 0 && nesting(&sql_type.data_type) > NESTED_MAX {
            return Err(too_deep(here));
        }
        Ok(sql_type)
    }

    fn suffix(&mut self, sql_type: &mut SqlType) -> Result<()> {
        loop {
            if self.word("NOT") {
                if !self.word("NULL") {
                    return self.expected("NULL");
                }
                sql_type.nullable = false;
            } else if self.word("NULL") {
                sql_type.nullable = true;
            } else if self.word("ARRAY") {
                if nesting(&sql_type.data_type) >= NESTED_MAX {
                    return Err(too_deep(self.here()));
                }
                let element = Field::new("element", sql_type.data_type.clone(), sql_type.nullable);
                *sql_type = SqlType {
                    data_type: DataType::List(Arc::new(element)),
                    nullable: true,
                    length: None,
                    digits: None,
                    is_multiset: false,
                };
            } else {
                return Ok(());
            }
        }
    }

    fn numbers(&mut self) -> Result<Vec<u32>> {
        let mut numbers = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            loop {
                match &self.parser.peek_token_ref().token {
                    Token::Number(text, false) if text.parse::<u32>().is_ok() => {
                        numbers.push(text.parse().unwrap_or(u32::MAX));
                        self.parser.advance_token();
                    }
                    _ => return self.expected("a number"),
                }
                if !self.parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            if !self.parser.consume_token(&Token::RParen) {
                return self.expected(")");
            }
        }
        Ok(numbers)
    }

    fn length(&mut self, default: Option<u32>) -> Result<Option<u32>> {
        let here = self.here();
        match self.numbers()?.as_slice() {
            [] => Ok(default),
            // Flink writes STRING as VARCHAR(2147483647), so that length means unlimited.
            [n] if *n >= 1 => Ok((*n < i32::MAX as u32).then_some(*n)),
            _ => Err(invalid(here, "a length must be a single number, at least 1")),
        }
    }

    fn precision(&mut self, here: Location, default: u8) -> Result<u8> {
        let precision = match self.numbers()?.as_slice() {
            [] => default,
            [precision @ 0..=9] => *precision as u8,
            _ => return Err(invalid(here, "the precision of a time must be a number from 0 to 9")),
        };
        self.digits = Some(precision);
        Ok(precision)
    }

    fn decimal(&mut self, here: Location) -> Result<DataType> {
        let (precision, scale) = match self.numbers()?.as_slice() {
            [] => (10, 0),
            [precision] => (*precision, 0),
            [precision, scale] => (*precision, *scale),
            _ => return Err(invalid(here, "DECIMAL takes at most a precision and a scale")),
        };
        if !(1..=38).contains(&precision) || scale > precision {
            return Err(invalid(here, format!("DECIMAL({precision}, {scale}) is not a valid type"))
                .with_hint("The precision must be from 1 to 38, and the scale from 0 to the precision."));
        }
        Ok(DataType::Decimal128(precision as u8, scale as i8))
    }

    fn time(&mut self, here: Location) -> Result<DataType> {
        let precision = self.precision(here, 0)?;
        self.zone(here)?;
        Ok(match types::time_unit(precision) {
            TimeUnit::Millisecond => DataType::Time32(TimeUnit::Millisecond),
            unit => DataType::Time64(unit),
        })
    }

    fn timestamp(&mut self, here: Location) -> Result<DataType> {
        let unit = types::time_unit(self.precision(here, 6)?);
        Ok(if self.zone(here)? { types::ltz(unit) } else { DataType::Timestamp(unit, None) })
    }

    /// Parses an optional `WITHOUT TIME ZONE` or `WITH LOCAL TIME ZONE`. Returns true for the latter.
    fn zone(&mut self, here: Location) -> Result<bool> {
        let local = if self.word("WITHOUT") {
            false
        } else if self.word("WITH") {
            if !self.word("LOCAL") {
                return Err(unsupported(here, "WITH TIME ZONE", "Use TIMESTAMP_LTZ, an instant shown in local time."));
            }
            true
        } else {
            return Ok(false);
        };
        if self.word("TIME") && self.word("ZONE") { Ok(local) } else { self.expected("TIME ZONE") }
    }

    fn open(&mut self) -> Result<Token> {
        for (open, close) in [(Token::Lt, Token::Gt), (Token::LParen, Token::RParen)] {
            if self.parser.consume_token(&open) {
                return Ok(close);
            }
        }
        self.expected("<")
    }

    fn close(&mut self, close: &Token) -> Result<()> {
        if *close == Token::Gt {
            if self.closed > 0 {
                self.closed -= 1;
                return Ok(());
            }
            if self.parser.consume_token(&Token::ShiftRight) {
                self.closed += 1;
                return Ok(());
            }
        }
        if self.parser.consume_token(close) { Ok(()) } else { self.expected(&format!("{close} or ,")) }
    }

    fn comma(&mut self) -> bool {
        self.closed == 0 && self.parser.consume_token(&Token::Comma)
    }

    fn row(&mut self) -> Result<DataType> {
        let mut fields: Vec<Field> = Vec::new();
        // The `<>` in `ROW<>` is tokenized as the not-equal operator.
        if self.parser.consume_token(&Token::Neq) {
            return Ok(DataType::Struct(fields.into()));
        }
        let close = self.open()?;
        while !fields.is_empty() || self.parser.peek_token_ref().token != close {
            let here = self.here();
            let Token::Word(name) = self.parser.peek_token_ref().token.clone() else {
                return self.expected("a field name");
            };
            self.parser.advance_token();
            if fields.iter().any(|field| *field.name() == name.value) {
                return Err(invalid(here, format!("field {} is declared twice", name.value)));
            }
            let SqlType { data_type, nullable, .. } = self.parse()?;
            fields.push(Field::new(name.value, data_type, nullable));
            if matches!(self.parser.peek_token_ref().token, Token::SingleQuotedString(_)) {
                self.parser.advance_token();
            }
            if !self.comma() {
                break;
            }
        }
        self.close(&close)?;
        Ok(DataType::Struct(fields.into()))
    }

    fn element(&mut self, name: &str) -> Result<Field> {
        let close = self.open()?;
        let SqlType { data_type, nullable, .. } = self.parse()?;
        self.close(&close)?;
        Ok(Field::new(name, data_type, nullable))
    }

    fn map(&mut self) -> Result<DataType> {
        let close = self.open()?;
        let key = self.parse()?;
        if !self.comma() {
            return self.expected(",");
        }
        let value = self.parse()?;
        self.close(&close)?;
        Ok(map_of(key.data_type, Field::new("values", value.data_type, value.nullable)))
    }

    fn interval(&mut self) -> Result<DataType> {
        let unit = |parser: &mut Self| -> Result<Option<bool>> {
            for (word, is_month) in
                [("YEAR", true), ("MONTH", true), ("DAY", false), ("HOUR", false), ("MINUTE", false), ("SECOND", false)]
            {
                if parser.word(word) {
                    parser.numbers()?;
                    return Ok(Some(is_month));
                }
            }
            Ok(None)
        };
        let Some(months) = unit(self)? else { return self.expected("YEAR, MONTH, DAY, HOUR, MINUTE or SECOND") };
        if self.word("TO") && unit(self)?.is_none() {
            return self.expected("a unit");
        }
        Ok(if months { DataType::Interval(IntervalUnit::YearMonth) } else { DataType::Duration(TimeUnit::Millisecond) })
    }
}

/// The maximum nesting depth of a type. Decoding, comparing and sending values all recurse over the type.
pub(crate) const NESTED_MAX: usize = 20;

/// Returns the nesting depth of a type.
pub(crate) fn nesting(data_type: &DataType) -> usize {
    let of = |field: &Field| nesting(field.data_type()) + 1;
    match data_type {
        DataType::Struct(fields) => fields.iter().map(|field| of(field)).max().unwrap_or(1),
        DataType::List(element) => of(element),
        // The entries struct already counts as the map's level.
        DataType::Map(entries, _) => nesting(entries.data_type()),
        _ => 0,
    }
}

impl Reader<'_> {
    pub(super) fn sql_type(&mut self) -> Result<SqlType> {
        // Temporarily move the parser into the type parser, so that both share one position in the tokens.
        let parser = std::mem::replace(&mut self.parser, Parser::new(&Dialect::Flink));
        let mut types = TypeParser { parser, closed: 0, depth: 0, place: None, digits: None, lengths: Vec::new() };
        let result = types.parse();
        let closed = types.closed;
        self.parser = types.parser;
        if result.is_ok() && closed > 0 {
            return self.expected("no further >");
        }
        result
    }
}
