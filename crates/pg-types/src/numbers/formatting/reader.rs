//! Reads a number according to a template. Each pattern consumes about one character, and skips it if it does not match.

use super::roman;
use super::template::{Pattern, Template};
use crate::numbers::{Numeric, powers};
use crate::{Result, SqlState};

pub(super) fn read(text: &str, template: &Template) -> Result<Numeric> {
    if template.is_scientific {
        return Err(SqlState::FEATURE_NOT_SUPPORTED.error("\"EEEE\" not supported for input"));
    }
    let mut reader = Reader { template, rest: text, sign: None, number: String::new(), fraction_digits: None };
    for pattern in &template.patterns {
        if reader.rest.is_empty() {
            break;
        }
        reader.read_pattern(*pattern)?;
    }
    let value = Numeric::parse(&format!("{}{}", reader.sign.unwrap_or(' '), reader.number))?;
    if template.is_roman {
        return Ok(value);
    }
    let precision = template.integer_digits + template.shift_digits + value.scale() as usize;
    let value = value.with_precision(precision.try_into().unwrap_or(u16::MAX), value.scale())?;
    if !template.has_shift {
        return Ok(value);
    }
    value.checked_mul(&powers::power(&10.into(), &(-(template.shift_digits as i64)).into())?)
}

/// The progress through a text.
struct Reader<'a> {
    template: &'a Template,
    rest: &'a str,
    sign: Option<char>,
    /// The digits and the point so far.
    number: String,
    /// The digits after the point, once it has been read.
    fraction_digits: Option<usize>,
}

impl Reader<'_> {
    fn read_pattern(&mut self, pattern: Pattern) -> Result<()> {
        let template = self.template;
        match pattern {
            Pattern::Digit | Pattern::Zero | Pattern::Point => {
                self.read_position(pattern);
                self.advance();
            }
            Pattern::Separator if !template.is_fill_mode => {
                self.rest = self.rest.strip_prefix(',').unwrap_or(self.rest)
            }
            Pattern::Currency => self.skip_decoration(1),
            Pattern::Ordinal { .. } if !template.is_roman && !template.has_point => self.skip_decoration(2),
            Pattern::Minus => self.read_sign_pattern(&['-']),
            Pattern::Plus => self.read_sign_pattern(&['+']),
            Pattern::Sign => self.read_sign_pattern(&['-', '+']),
            Pattern::Roman { .. } => {
                let numeral = roman::read(self.rest.trim_ascii_start());
                let (value, rest) =
                    numeral.ok_or_else(|| SqlState::INVALID_TEXT_REPRESENTATION.error("invalid Roman numeral"))?;
                self.number.push_str(&value.to_string());
                self.rest = rest;
            }
            Pattern::Literal(_) => self.advance(),
            _ => {}
        }
        Ok(())
    }

    fn advance(&mut self) {
        self.rest = &self.rest[self.rest.ceil_char_boundary(1)..];
    }

    /// Skips up to `count` characters that cannot be part of a number.
    fn skip_decoration(&mut self, count: usize) {
        for _ in 0..count {
            if !self.rest.starts_with(|next: char| next.is_ascii_digit() || ".,+-".contains(next)) {
                self.advance();
            }
        }
    }

    /// Records the next character if it is one of `signs`, and returns whether it is.
    fn peek_sign(&mut self, signs: &[char]) -> bool {
        let sign = self.rest.chars().next().filter(|next| signs.contains(next));
        self.sign = sign.map(|sign| if sign == '+' { '+' } else { '-' }).or(self.sign);
        sign.is_some()
    }

    fn read_sign_pattern(&mut self, signs: &[char]) {
        if self.peek_sign(signs) { self.advance() } else { self.skip_decoration(1) }
    }

    fn has_digits(&self) -> bool {
        !matches!(self.number.as_str(), "" | ".")
    }

    /// Reads a digit or the point with an adjacent sign, and stops at the last character that belongs to the position.
    fn read_position(&mut self, pattern: Pattern) {
        let template = self.template;
        self.rest = self.rest.strip_prefix(' ').unwrap_or(self.rest);
        let signs: &[char] = if template.has_brackets { &['+', '-', '<'] } else { &['+', '-'] };
        if self.sign.is_none() && pattern != Pattern::Point && !self.has_digits() && self.peek_sign(signs) {
            self.advance();
        }

        let length = self.number.len();
        match self.rest.chars().next() {
            Some('0'..='9') if self.fraction_digits == Some(template.fraction_digits) => return,
            Some(digit @ '0'..='9') => {
                self.number.push(digit);
                self.fraction_digits = self.fraction_digits.map(|digits| digits + 1);
            }
            Some('.') if template.has_point && self.fraction_digits.is_none() => {
                self.number.push('.');
                self.fraction_digits = Some(0);
            }
            _ => {}
        }

        if self.sign.is_some() || !self.has_digits() {
            return;
        }
        let is_match = self.number.len() > length;
        if is_match && template.has_anchored_sign && self.rest[1..].starts_with(['+', '-']) {
            self.advance();
            self.peek_sign(&['+', '-']);
        } else if !is_match && (template.has_plus || template.has_minus) {
            self.peek_sign(&['+', '-']);
        }
    }
}
