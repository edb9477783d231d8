//! JSON values that keep the order of their members and the exact digits of their numbers.

use std::cmp::Ordering;
use std::fmt;

use crate::DecodeError;
use crate::json_text::Cursor;

/// Deeper values are rejected, which bounds the recursion.
const DEPTH_MAX: usize = 128;

/// A JSON value. It is displayed as compact JSON.
#[derive(Clone, Debug)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean(bool),
    /// A number, as it is written.
    Number(String),
    /// A string without escapes.
    String(String),
    /// The elements of an array.
    Array(Vec<Json>),
    /// The members of an object.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses one value.
    ///
    /// # Errors
    /// If the text is not JSON, or is nested too deeply.
    pub fn parse(text: &str) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(text.trim_start_matches('\u{feff}'));
        let value = Self::read(&mut cursor, &mut String::new(), 0)?;
        if cursor.peek().is_some() { Err(DecodeError::of("not exactly one JSON value")) } else { Ok(value) }
    }

    fn read(cursor: &mut Cursor<'_>, buffer: &mut String, depth: usize) -> Result<Self, DecodeError> {
        if depth > DEPTH_MAX {
            return Err(DecodeError::of(format!("the JSON is nested deeper than {DEPTH_MAX} levels")));
        }
        Ok(match cursor.peek() {
            Some(b'"') => Self::String(cursor.string(buffer)?.to_owned()),
            Some(b'[') => {
                cursor.pass();
                let mut elements = Vec::new();
                while cursor.has_element()? {
                    elements.push(Self::read(cursor, buffer, depth + 1)?);
                }
                Self::Array(elements)
            }
            Some(b'{') => {
                cursor.pass();
                let mut members = Vec::new();
                while let Some(name) = cursor.name(buffer)?.map(str::to_owned) {
                    members.push((name, Self::read(cursor, buffer, depth + 1)?));
                }
                Self::Object(members)
            }
            _ => match cursor.word()? {
                "null" => Self::Null,
                word @ ("true" | "false") => Self::Boolean(word == "true"),
                number if Number::parse(number).is_some() => Self::Number(number.to_owned()),
                other => return Err(DecodeError::of(format!("{other:.40} is not a JSON value"))),
            },
        })
    }

    /// Returns a member of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.members().iter().rev().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Returns the members, or none unless this is an object.
    pub fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    /// Returns the elements, or none unless this is an array.
    pub fn elements(&self) -> &[Self] {
        if let Self::Array(elements) = self { elements } else { &[] }
    }

    /// Returns the content of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns the value of a number.
    pub fn as_number(&self) -> Option<Number> {
        if let Self::Number(text) = self { Number::parse(text) } else { None }
    }

    /// Returns an integer that is written as a number or as a string.
    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Number(text) | Self::String(text) = self { text.parse().ok() } else { None }
    }
}

/// Numbers are equal by value, and objects regardless of the order of their members.
impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Boolean(one), Self::Boolean(other)) => one == other,
            (Self::Number(_), Self::Number(_)) => self.as_number() == other.as_number(),
            (Self::String(one), Self::String(other)) => one == other,
            (Self::Array(one), Self::Array(other)) => one == other,
            (Self::Object(members), Self::Object(others)) => {
                members.len() == others.len() && members.iter().all(|(name, value)| other.get(name) == Some(value))
            }
            _ => false,
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::to_string(text).map_err(|_| fmt::Error);
        let comma = |index: usize| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => f.write_str(&quoted(text)?),
            Self::Array(elements) => {
                f.write_str("[")?;
                elements.iter().enumerate().try_for_each(|(index, element)| write!(f, "{}{element}", comma(index)))?;
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(index), quoted(name)?)?;
                }
                f.write_str("}")
            }
        }
    }
}

/// An exact decimal number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Number {
    /// -1, 0 or 1.
    sign: i8,
    /// The digits without leading and trailing zeros.
    digits: String,
    /// The power of ten of the last digit.
    exponent: i64,
}

impl Number {
    fn parse(text: &str) -> Option<Self> {
        let (sign, magnitude) = text.strip_prefix('-').map_or((1, text), |magnitude| (-1, magnitude));
        let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = format!("{whole}{fraction}");
        if whole.is_empty() || !all.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let zeros = all.len() - all.trim_end_matches('0').len();
        let exponent = i64::from(exponent.parse::<i16>().ok()?) - fraction.len() as i64 + zeros as i64;
        Some(match all.trim_matches('0') {
            "" => Self { sign: 0, digits: String::new(), exponent: 0 },
            digits => Self { sign, digits: digits.to_owned(), exponent },
        })
    }

    /// Returns whether the number has no fraction.
    pub fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// Returns whether this is an integer multiple of `step`, or `None` if `step` is zero or has too many digits.
    pub fn is_multiple_of(&self, step: &Self) -> Option<bool> {
        let divisor = u128::from(step.digits.parse::<u64>().ok()?);
        // The digits end in no zero, so they are not divisible by a higher power of ten.
        let Ok(zeros) = usize::try_from(self.exponent - step.exponent) else { return Some(self.sign == 0) };
        // Further zeros add no factor that a divisor of 64 bits could lack.
        let digits = self.digits.bytes().map(|digit| digit - b'0').chain(std::iter::repeat_n(0, zeros.min(64)));
        Some(digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit)) % divisor) == 0)
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = |number: &Self| number.digits.len() as i64 + number.exponent;
        let magnitude = order(self).cmp(&order(other)).then_with(|| self.digits.cmp(&other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
