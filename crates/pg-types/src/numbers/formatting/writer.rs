//! Writes a number according to a template.

use super::roman;
use super::template::{Pattern, Template};
use crate::numbers::decimal::Decimal;
use crate::numbers::integers::Width;
use crate::numbers::numeric::SCALE_MAX;
use crate::numbers::{Numeric, floats, format_float};
use crate::{Call, Datum, Result, Scalar, SqlState, Type};

/// Formats the first argument.
pub(super) fn write(call: &Call<'_>, template: &Template) -> Result<String> {
    if template.is_scientific {
        return scientific(call, template);
    }
    let (number, fraction_digits) =
        if template.is_roman { (roman_numeral(call)?, 0) } else { positional(call, template)? };
    let mut writer = Writer::new(template, &number, fraction_digits);
    for pattern in &template.patterns {
        if writer.is_exhausted {
            break;
        }
        writer.write_pattern(*pattern)?;
    }
    Ok(writer.output)
}

fn exact_argument(call: &Call<'_>) -> Result<Numeric> {
    call.get(0).as_int().map_or_else(|| call.numeric(0).cloned(), |integer| Ok(integer.into()))
}

/// Returns the marks that replace a number that does not fit.
fn overflow_marks(integer_digits: usize, fraction_digits: usize) -> String {
    format!("{}.{}", "#".repeat(integer_digits), "#".repeat(fraction_digits))
}

fn roman_numeral(call: &Call<'_>) -> Result<String> {
    let value = match call.get(0) {
        Datum::Float(value) => floats::round_to_integer(*value),
        _ => exact_argument(call)?.to_i64(),
    };
    Ok(value.and_then(roman::write).unwrap_or_else(|| "#".repeat(roman::LENGTH_MAX)))
}

fn scientific(call: &Call<'_>, template: &Template) -> Result<String> {
    let digits = template.fraction_digits;
    let parts = match call.get(0) {
        Datum::Float(value) => split_float(*value, digits),
        Datum::Int(value) if *call.type_of(0) == Type::INT4 => split_float(*value as f64, digits),
        _ => exact_argument(call)?.finite().map(|value| {
            let mantissa = Decimal::new(value.coefficient.clone(), value.scale + value.exponent());
            (mantissa.round(digits.min(SCALE_MAX as usize) as i32).to_string(), value.exponent())
        }),
    };
    let Some((mantissa, exponent)) = parts else {
        return Ok(format!(" {}", overflow_marks(template.integer_digits, digits + "e+00".len())));
    };
    let space = if mantissa.starts_with('-') { "" } else { " " };
    Ok(format!("{space}{mantissa}e{exponent:+03}"))
}

/// Returns the mantissa and the exponent of a float, if it is finite.
fn split_float(value: f64, digits: usize) -> Option<(String, i32)> {
    /// The most fractional digits that PostgreSQL computes.
    const DIGITS_MAX: usize = 350;
    let text = format!("{value:.*e}", digits.min(DIGITS_MAX));
    let (mantissa, exponent) = text.split_once('e')?;
    Some((mantissa.to_owned() + &"0".repeat(digits.saturating_sub(DIGITS_MAX)), exponent.parse().ok()?))
}

/// Returns the shifted and rounded number, and its fractional digits. A float has no more than are significant.
fn positional(call: &Call<'_>, template: &Template) -> Result<(String, usize)> {
    if let Datum::Float(value) = call.get(0) {
        let factor = 10_f64.powf(template.shift_digits as f64);
        let (value, significant_digits) = match *call.type_of(0) {
            Type::Scalar(Scalar::Float4) => (f64::from(*value as f32 * factor as f32), f32::DIGITS),
            _ => (value * factor, f64::DIGITS),
        };
        let fixed =
            |value: f64, digits| if value.is_finite() { format!("{value:.digits$}") } else { format_float(value) };
        let digits =
            template.fraction_digits.min((significant_digits as usize).saturating_sub(fixed(value.abs(), 0).len()));
        return Ok((fixed(value, digits), digits));
    }
    let factor = Numeric::parse(&format!("1e{}", template.shift_digits))?;
    let value = exact_argument(call)?.checked_mul(&factor)?;
    if let Some(width) = Width::ALL.into_iter().find(|width| call.type_of(0).scalar() == Some(width.scalar())) {
        width.check(factor.to_i64())?;
        width.check(value.to_i64())?;
    }
    Ok((value.round(template.fraction_digits as i64)?.to_string(), template.fraction_digits))
}

/// The progress through a template. A position is a digit pattern or the point.
struct Writer<'a> {
    template: &'a Template,
    /// The digits and the point of the absolute value.
    number: String,
    is_negative: bool,
    /// The positions before the first digit of the number.
    padding: usize,
    /// The index in `number` after which the fill mode omits digits.
    last_significant: Option<usize>,
    /// Whether the number starts with a zero before its fraction, which only the pattern `0` shows.
    has_optional_zero: bool,
    /// The number of positions after which a closing sign is written.
    sign_end: usize,
    has_brackets: bool,
    /// Whether `S` writes the sign before the digits.
    is_sign_leading: bool,
    is_sign_pending: bool,
    /// The positions that have been written.
    position: usize,
    /// The index of the next character in `number`.
    cursor: usize,
    follows_digit: bool,
    /// Whether a position has found no character in `number`, which ends the output.
    is_exhausted: bool,
    output: String,
}

impl<'a> Writer<'a> {
    fn new(template: &'a Template, signed: &str, fraction_digits: usize) -> Self {
        let is_negative = signed.starts_with('-');
        let unsigned = signed.trim_start_matches('-');
        let integer_digits = template.integer_digits + template.shift_digits;
        let length = unsigned.find('.').unwrap_or(unsigned.len());
        let fits = template.is_roman || length <= integer_digits;
        let number = if fits { unsigned.to_owned() } else { overflow_marks(integer_digits, fraction_digits) };
        let padding = integer_digits.saturating_sub(length);

        let last_significant = (template.is_fill_mode && template.has_point && number.contains('.')).then(|| {
            let last_fixed = template.fixed_digits.saturating_sub(padding).min(number.len() - 1);
            (number.trim_end_matches('0').len() - 1).max(last_fixed)
        });
        let omits_plus = !is_negative && template.is_fill_mode && !template.has_plus && !template.has_minus;
        let is_sign_pending = !template.has_minus && (template.has_anchored_sign || !omits_plus);
        let sign_end = integer_digits
            + fraction_digits
            + usize::from(template.has_point)
            + usize::from(is_sign_pending || padding > 0);
        Self {
            template,
            is_negative,
            padding,
            last_significant,
            has_optional_zero: template.first_zero.is_none() && number.starts_with('0') && fraction_digits > 0,
            sign_end: sign_end.saturating_sub(1),
            has_brackets: template.has_brackets && !omits_plus,
            is_sign_leading: template.digits_before_sign.is_some_and(|digits| digits != integer_digits),
            is_sign_pending,
            number,
            position: 0,
            cursor: 0,
            follows_digit: false,
            is_exhausted: false,
            output: String::new(),
        }
    }

    fn write_pattern(&mut self, pattern: Pattern) -> Result<()> {
        match pattern {
            Pattern::Digit | Pattern::Zero | Pattern::Point if !self.template.is_roman => self.write_position(pattern),
            Pattern::Separator if self.follows_digit => self.output.push(','),
            Pattern::Minus if self.is_negative => self.output.push('-'),
            Pattern::Plus if !self.is_negative => self.output.push('+'),
            Pattern::Separator | Pattern::Minus | Pattern::Plus => self.write_space(),
            Pattern::Sign => self.write_sign('+', '-'),
            Pattern::Currency => self.output.push(' '),
            Pattern::Roman { is_upper } => {
                let width = if self.template.is_fill_mode { 0 } else { roman::LENGTH_MAX };
                self.write_in_case(&format!("{:>width$}", self.number), is_upper);
            }
            Pattern::Ordinal { is_upper } => self.write_in_case(self.ordinal_suffix()?, is_upper),
            Pattern::Literal(character) => self.output.push(character),
            _ => {}
        }
        Ok(())
    }

    fn write_space(&mut self) {
        if !self.template.is_fill_mode {
            self.output.push(' ');
        }
    }

    fn write_sign(&mut self, positive: char, negative: char) {
        self.output.push(if self.is_negative { negative } else { positive });
    }

    fn write_in_case(&mut self, text: &str, is_upper: bool) {
        self.output.push_str(&if is_upper { text.to_ascii_uppercase() } else { text.to_ascii_lowercase() });
    }

    fn ordinal_suffix(&self) -> Result<&'static str> {
        if self.template.is_roman || self.template.has_point || self.is_negative || self.number.starts_with('#') {
            return Ok("");
        }
        match self.number.as_bytes() {
            [.., b'1', b'0'..=b'9'] | [.., b'0' | b'4'..=b'9'] => Ok("th"),
            [.., b'1'] => Ok("st"),
            [.., b'2'] => Ok("nd"),
            [.., b'3'] => Ok("rd"),
            _ => Err(SqlState::INVALID_TEXT_REPRESENTATION.error(format!("\"{}\" is not a number", self.number))),
        }
    }

    fn write_position(&mut self, pattern: Pattern) {
        let is_padding = self.position < self.padding;
        let is_blank = is_padding && self.template.first_zero.is_none_or(|first| self.position < first);
        // The optional zero is kept if the fill mode leaves no other digit.
        let keeps_zero = self.last_significant.is_some_and(|index| self.number.as_bytes()[index] == b'.');
        let omits_zero = self.has_optional_zero && self.cursor == 0 && !keeps_zero;
        if self.is_sign_pending && !is_blank && !omits_zero {
            self.write_opening_sign();
        }

        self.follows_digit = is_padding && !is_blank;
        if is_blank {
            self.write_space();
        } else if is_padding {
            self.output.push('0');
        } else {
            self.write_character(pattern, omits_zero);
        }

        self.position += 1;
        if self.position == self.sign_end && self.last_significant != Some(self.cursor) && !self.is_exhausted {
            self.write_closing_sign();
        }
    }

    fn write_character(&mut self, pattern: Pattern, omits_zero: bool) {
        let is_omitted = pattern != Pattern::Zero && self.last_significant.is_some_and(|last| self.cursor > last);
        match self.number.as_bytes().get(self.cursor) {
            Some(b'.') => self.output.push('.'),
            _ if is_omitted => {}
            _ if omits_zero => self.write_space(),
            Some(digit) => {
                self.output.push(char::from(*digit));
                self.follows_digit = !self.has_optional_zero || self.cursor > 0;
            }
            None => self.is_exhausted = true,
        }
        self.cursor = self.number.len().min(self.cursor + 1);
    }

    fn write_opening_sign(&mut self) {
        self.is_sign_pending = false;
        if self.is_sign_leading {
            self.write_sign('+', '-');
        } else if self.has_brackets {
            self.write_sign(' ', '<');
        } else if !self.template.has_anchored_sign {
            if self.is_negative { self.output.push('-') } else { self.write_space() }
        }
    }

    fn write_closing_sign(&mut self) {
        if self.has_brackets && !self.is_sign_pending {
            self.write_sign(' ', '>');
        } else if self.template.has_anchored_sign && !self.is_sign_leading {
            self.write_sign('+', '-');
        }
    }
}
