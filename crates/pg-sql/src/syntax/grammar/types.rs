//! The names of types, and the literals that begin with one.
//!
//! A type is a [`DataType::Custom`] with its internal name and its modifiers, or an array of one. The fields of an
//! interval are its first modifier, as in `day to second`.

use sqlparser::ast::{ArrayElemTypeDef, DataType, Expr, Ident, ObjectName};
use sqlparser::tokenizer::Token;

use super::operands::{cast, string_text};
use super::{Grammar, Parsed, string};

/// The names in the standard, and those of Flink's dialect, with the internal names of their types.
const SYNONYMS: [(&str, &str); 17] = [
    ("bigint", "int8"),
    ("boolean", "bool"),
    ("dec", "numeric"),
    ("decimal", "numeric"),
    ("int", "int4"),
    ("integer", "int4"),
    ("real", "float4"),
    ("smallint", "int2"),
    ("binary", "bytea"),
    ("bytes", "bytea"),
    ("datetime", "timestamp"),
    ("double", "float8"),
    ("string", "text"),
    ("timestamp_ltz", "timestamptz"),
    ("timestamp_ntz", "timestamp"),
    ("tinyint", "int2"),
    ("varbinary", "bytea"),
];

/// The most bits of precision that `float(p)` can have as a `real`.
const REAL_BITS: u8 = 24;

const INTERVAL_FIELDS: &str = "year month day hour minute second";
/// The units that only Flink's dialect has after a literal.
const FLINK_INTERVAL_FIELDS: &str = "years months week weeks days hours minutes seconds";

impl Grammar<'_, '_> {
    pub(in crate::syntax) fn data_type(&mut self) -> Parsed<DataType> {
        let mut dimensions = 0;
        while self.is_at(0, "array") && *self.peek(1) == Token::Lt {
            self.skip(2);
            dimensions += 1;
        }
        let element = self.element_type()?;
        let mut is_array = dimensions > 0 || self.accept("array");
        while dimensions > 0 {
            if dimensions > 1 && self.parser.consume_token(&Token::ShiftRight) {
                dimensions -= 2;
            } else {
                self.expect(&Token::Gt)?;
                dimensions -= 1;
            }
        }
        // As in PostgreSQL, the number and the sizes of the dimensions have no effect.
        while self.parser.consume_token(&Token::LBracket) {
            if matches!(self.peek(0), Token::Number(..)) {
                self.skip(1);
            }
            self.expect(&Token::RBracket)?;
            is_array = true;
        }
        Ok(if is_array { DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(element), None)) } else { element })
    }

    fn element_type(&mut self) -> Parsed<DataType> {
        let Some(word) = self.word(0).map(str::to_ascii_lowercase).filter(|_| *self.peek(1) != Token::Period) else {
            let name = self.parser.parse_object_name(false)?;
            return Ok(DataType::Custom(name, self.modifiers()?));
        };
        self.skip(1);
        let word = if word == "national" { self.accept_any("char character").unwrap_or(word) } else { word };
        let is_string = matches!(word.as_str(), "char" | "character" | "nchar");
        let is_varying = is_string && self.accept("varying");
        if word == "double" {
            self.accept("precision");
        }
        let fields = if word == "interval" { self.interval_fields(INTERVAL_FIELDS)? } else { None };
        let mut modifiers: Vec<String> = fields.into_iter().chain(self.modifiers()?).collect();
        let name = match word.as_str() {
            _ if is_varying => "varchar",
            _ if is_string => {
                modifiers.resize(modifiers.len().max(1), "1".to_owned());
                "bpchar"
            }
            "float" if modifiers.pop().is_some_and(|bits| bits.parse().is_ok_and(|bits: u8| bits <= REAL_BITS)) => {
                "float4"
            }
            "float" => "float8",
            // As an extension, an unsigned type is the next wider one.
            "tinyint" if self.accept("unsigned") => "int2",
            "smallint" | "int2" if self.accept("unsigned") => "int4",
            "int" | "integer" | "int4" | "bigint" | "int8" if self.accept("unsigned") => "int8",
            "time" if self.has_time_zone()? => "timetz",
            "timestamp" if self.has_time_zone()? => "timestamptz",
            word => SYNONYMS.iter().find(|(synonym, _)| *synonym == word).map_or(word, |(_, name)| name),
        };
        Ok(DataType::Custom(ObjectName::from(Ident::new(name)), modifiers))
    }

    fn has_time_zone(&mut self) -> Parsed<bool> {
        if !self.is_at(0, "with without") || !self.is_at(1, "time local") {
            return Ok(false);
        }
        let has_zone = self.is_at(0, "with");
        self.skip(1);
        self.accept("local");
        self.expect_word("time")?;
        self.expect_word("zone")?;
        Ok(has_zone)
    }

    fn modifiers(&mut self) -> Parsed<Vec<String>> {
        let mut modifiers = Vec::new();
        let mut separator = Token::LParen;
        while self.parser.consume_token(&separator) {
            let sign = if self.parser.consume_token(&Token::Minus) { "-" } else { "" };
            let Token::Number(digits, _) = self.peek(0) else { return self.expected("a number") };
            modifiers.push(format!("{sign}{digits}"));
            self.skip(1);
            separator = Token::Comma;
        }
        if !modifiers.is_empty() {
            self.expect(&Token::RParen)?;
        }
        Ok(modifiers)
    }

    fn interval_fields(&mut self, units: &str) -> Parsed<Option<String>> {
        let Some(first) = self.accept_any(units) else { return Ok(None) };
        let first = first.trim_end_matches('s');
        // Flink's dialect needs a precision for large values, as in `DAY(3)`.
        if first != "second" {
            self.modifiers()?;
        }
        if !self.is_at(0, "to") || !self.is_at(1, INTERVAL_FIELDS) {
            return Ok(Some(first.to_owned()));
        }
        self.skip(1);
        Ok(self.accept_any(INTERVAL_FIELDS).map(|last| format!("{first} to {last}")))
    }

    /// Parses a literal after its type, as in `date '2027-01-03'` or `interval '1' day`, if one follows.
    pub(super) fn typed_literal(&mut self) -> Parsed<Option<Expr>> {
        let is_interval = self.is_at(0, "interval");
        let is_quantity = is_interval && matches!(self.peek(1), Token::Number(..));
        if is_quantity || is_interval && string_text(self.peek(1)).is_some() {
            let literal = string_text(self.peek(1)).map_or_else(|| string(&self.peek(1).to_string()), string);
            self.skip(2);
            let units = if self.is_at(0, FLINK_INTERVAL_FIELDS) { FLINK_INTERVAL_FIELDS } else { INTERVAL_FIELDS };
            let modifiers = self.interval_fields(units)?.into_iter().chain(self.modifiers()?).collect();
            return Ok(Some(cast(literal, DataType::Custom(Ident::new("interval").into(), modifiers))));
        }
        if !self.is_at_typed_literal() {
            return Ok(None);
        }
        let has_length = (1..3).any(|offset| *self.peek(offset) == Token::LParen);
        let mut data_type = self.element_type()?;
        // Unlike a cast, the literal `char 'abc'` has no default length.
        if let DataType::Custom(_, modifiers) = &mut data_type
            && !has_length
        {
            modifiers.clear();
        }
        let Some(literal) = self.string_literal() else { return self.expected("a string") };
        Ok(Some(cast(literal, data_type)))
    }

    fn is_at_typed_literal(&self) -> bool {
        let mut offset = if *self.peek(1) == Token::Period { 3 } else { 1 };
        offset += usize::from(self.is_at(offset, "precision varying"));
        if *self.peek(offset) == Token::LParen {
            let is_modifier = |offset: &usize| matches!(self.peek(*offset), Token::Number(..) | Token::Comma);
            offset += 1 + (offset + 1..).take_while(is_modifier).count();
            if *self.peek(offset) != Token::RParen {
                return false;
            }
            offset += 1;
        }
        string_text(self.peek(offset)).is_some()
            || self.is_at(offset, "with without") && self.is_at(offset + 1, "time local")
    }
}
