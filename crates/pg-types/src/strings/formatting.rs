//! The functions that build a string from values of other types.

use super::{clamp, quote_identifier, quote_literal};
use crate::params::{INT4, INT8, TEXT};
use crate::{Call, Datum, Error, Param, Registry, Result, SqlState, Type, check_size, io};

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("concat", &[Param::Any], TEXT, |call| join(call, 0, "")).variadic().accepts_nulls();
    let join_with_separator =
        |call: &Call<'_>| call.get(0).as_text().map_or(Ok(Datum::Null), |separator| join(call, 1, separator));
    registry.scalar("concat_ws", &[TEXT, Param::Any], TEXT, join_with_separator).variadic().accepts_nulls();
    registry.scalar("format", &[TEXT], TEXT, format).accepts_nulls();
    registry.scalar("format", &[TEXT, Param::Any], TEXT, format).variadic().accepts_nulls();
    for (integer, mask) in [(INT4, u32::MAX.into()), (INT8, -1)] {
        registry.scalar("to_bin", &[integer], TEXT, move |call| Ok(format!("{:b}", call.int(0)? & mask).into()));
        registry.scalar("to_oct", &[integer], TEXT, move |call| Ok(format!("{:o}", call.int(0)? & mask).into()));
        registry.scalar("to_hex", &[integer], TEXT, move |call| Ok(format!("{:x}", call.int(0)? & mask).into()));
    }
}

fn join(call: &Call<'_>, first: usize, separator: &str) -> Result<Datum> {
    let mut text = String::new();
    let values = call.arguments.iter().zip(call.types).skip(first).filter(|(value, _)| !value.is_null());
    for (index, (value, data_type)) in values.enumerate() {
        if index > 0 {
            text.push_str(separator);
        }
        io::output(value, data_type, call.context, &mut text);
        check_size(text.len())?;
    }
    Ok(text.into())
}

fn format(call: &Call<'_>) -> Result<Datum> {
    let Some(template) = call.get(0).as_text() else { return Ok(Datum::Null) };
    let mut formatter = Formatter { call, rest: template, next_argument: 1, text: String::new() };
    while let Some((literal, rest)) = formatter.rest.split_once('%') {
        formatter.text.push_str(literal);
        formatter.rest = rest;
        formatter.write_specifier()?;
    }
    Ok((formatter.text + formatter.rest).into())
}

fn invalid(message: impl Into<String>) -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error(message)
}

fn out_of_range() -> Error {
    SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("number is out of range")
}

/// The state of a call of `format`.
struct Formatter<'a> {
    call: &'a Call<'a>,
    /// The unread part of the template.
    rest: &'a str,
    next_argument: usize,
    text: String,
}

impl Formatter<'_> {
    fn accept(&mut self, symbol: char) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn number(&mut self) -> Result<Option<i64>> {
        let digits;
        (digits, self.rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        (!digits.is_empty()).then(|| digits.parse::<i32>().map(i64::from).map_err(|_| out_of_range())).transpose()
    }

    /// Reads a position such as `2$`, if there is one.
    fn position(&mut self) -> Result<Option<usize>> {
        let start = self.rest;
        match self.number()? {
            Some(0) if self.accept('$') => {
                Err(invalid("format specifies argument 0, but arguments are numbered from 1"))
            }
            Some(position) if self.accept('$') => Ok(Some(clamp(position))),
            _ => {
                self.rest = start;
                Ok(None)
            }
        }
    }

    /// Returns the text of the argument at a position, or else of the next one.
    fn argument(&mut self, position: Option<usize>) -> Result<Option<String>> {
        let index = position.unwrap_or(self.next_argument);
        self.next_argument = index + 1;
        let value = self.call.arguments.get(index).ok_or_else(|| invalid("too few arguments for format()"))?;
        Ok((!value.is_null()).then(|| io::to_text(value, self.call.type_of(index), self.call.context)))
    }

    /// Returns the width that an argument gives, which is negative for alignment on the left.
    fn indirect_width(&mut self, position: Option<usize>) -> Result<i64> {
        let Some(text) = self.argument(position)? else { return Ok(0) };
        let width = io::input(&text, &Type::INT4, self.call.context)?.as_int();
        width.filter(|width| *width != i64::from(i32::MIN)).ok_or_else(out_of_range)
    }

    /// Reads and expands the specifier after a percent sign.
    fn write_specifier(&mut self) -> Result<()> {
        if self.accept('%') {
            self.text.push('%');
            return Ok(());
        }
        let position = self.position()?;
        let has_minus = self.accept('-');
        self.rest = self.rest.trim_start_matches('-');
        let is_indirect = self.accept('*');
        let width_position = if is_indirect { self.position()? } else { None };
        let direct_width = if is_indirect { None } else { self.number()? };
        let Some(kind) = ['s', 'I', 'L'].into_iter().find(|kind| self.accept(*kind)) else {
            let message = self.rest.chars().next().map_or("unterminated format() type specifier".into(), |kind| {
                format!("unrecognized format() type specifier \"{kind}\"")
            });
            return Err(invalid(message).with_hint("For a single \"%\" use \"%%\"."));
        };
        let width = if is_indirect { self.indirect_width(width_position)? } else { direct_width.unwrap_or(0) };
        let value = match (kind, self.argument(position)?) {
            ('I', Some(name)) => quote_identifier(&name),
            ('I', None) => {
                return Err(
                    SqlState::NULL_VALUE_NOT_ALLOWED.error("null values cannot be formatted as an SQL identifier")
                );
            }
            ('L', value) => value.map_or("NULL".into(), |value| quote_literal(&value)),
            (_, value) => value.unwrap_or_default(),
        };
        let missing = clamp(width.abs()).saturating_sub(value.chars().count());
        check_size(self.text.len() + value.len() + missing)?;
        let padding = " ".repeat(missing);
        self.text.extend(if has_minus || width < 0 { [value, padding] } else { [padding, value] });
        Ok(())
    }
}
