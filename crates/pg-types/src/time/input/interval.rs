//! Parses intervals in the verbose format, and in those of the SQL standard and of ISO 8601.

use super::tokens::{Shape, Token, parse_clock, parse_fraction, split_field, split_integer, tokenize};
use super::{Fault, Parsed, require};
use crate::time::Interval;
use crate::time::calendar::{DAY, DAYS_PER_MONTH, HOUR, MINUTE, SECOND};
use crate::time::units::Unit;
use crate::{IntervalStyle, Result};

pub(in crate::time) fn parse_interval(text: &str, style: IntervalStyle) -> Result<Interval> {
    let interval = match text.strip_prefix('P') {
        Some(designators) => parse_iso(designators),
        None => tokenize(&text.to_ascii_lowercase()).and_then(|tokens| parse_tokens(&tokens, style)),
    };
    interval.map_err(|fault| fault.into_error("interval", text))
}

/// The sum of the quantities so far.
#[derive(Default)]
struct Total {
    years: i128,
    months: i128,
    days: i128,
    microseconds: i128,
}

impl Total {
    /// Adds a quantity. Its fraction spills into smaller units.
    fn add(&mut self, whole: i128, fraction: f64, unit: Unit) -> Parsed<()> {
        match unit {
            Unit::Microsecond => self.add_time(whole, fraction, 1),
            Unit::Millisecond => self.add_time(whole, fraction, 1000),
            Unit::Second => self.add_time(whole, fraction, SECOND),
            Unit::Minute => self.add_time(whole, fraction, MINUTE),
            Unit::Hour => self.add_time(whole, fraction, HOUR),
            Unit::Day => self.add_days(whole, fraction),
            Unit::Week => self.add_days(whole * 7, fraction * 7.0),
            Unit::Month => {
                self.months += whole;
                self.add_days(0, fraction * DAYS_PER_MONTH as f64);
            }
            Unit::Year => self.add_years(whole, fraction, 1),
            Unit::Decade => self.add_years(whole, fraction, 10),
            Unit::Century => self.add_years(whole, fraction, 100),
            Unit::Millennium => self.add_years(whole, fraction, 1000),
            _ => return Err(Fault::Syntax),
        }
        self.check()
    }

    fn add_time(&mut self, whole: i128, fraction: f64, unit_microseconds: i64) {
        let microseconds = fraction * unit_microseconds as f64;
        // A half is rounded toward zero.
        let rounded = if microseconds.fract().abs() > 0.5 { microseconds.round() } else { microseconds.trunc() };
        self.microseconds += whole * i128::from(unit_microseconds) + rounded as i128;
    }

    fn add_days(&mut self, whole: i128, more: f64) {
        self.days += whole + more as i128;
        self.add_time(0, more.fract(), DAY);
    }

    fn add_years(&mut self, whole: i128, fraction: f64, unit_years: i32) {
        self.years += whole * i128::from(unit_years);
        self.months += (fraction * f64::from(unit_years) * 12.0).round_ties_even() as i128;
    }

    fn check(&self) -> Parsed<()> {
        let fits = [self.years, self.months, self.days].iter().all(|field| i32::try_from(*field).is_ok());
        require(fits && i64::try_from(self.microseconds).is_ok(), Fault::FieldOverflow)
    }

    fn negate(self) -> Self {
        Self { years: -self.years, months: -self.months, days: -self.days, microseconds: -self.microseconds }
    }

    fn finish(self) -> Parsed<Interval> {
        self.check()?;
        Ok(Interval::checked(self.years * 12 + self.months, self.days, self.microseconds)?)
    }
}

/// Reads the tokens from the last to the first, because a unit follows its quantity.
fn parse_tokens(tokens: &[Token<'_>], style: IntervalStyle) -> Parsed<Interval> {
    let (tokens, is_ago) = match tokens {
        [Token { text: "infinity", sign, .. }] => return Ok(Interval::infinite(*sign != Some('-'))),
        [rest @ .., Token { text: "ago", sign: None, .. }] => (rest, true),
        _ => (tokens, false),
    };
    let (first, others) = tokens.split_first().ok_or(Fault::Syntax)?;
    // In the SQL standard, the only sign applies to all fields.
    let shared_sign =
        first.sign.filter(|_| style == IntervalStyle::SqlStandard && others.iter().all(|token| token.sign.is_none()));
    let mut total = Total::default();
    let mut used_units = 0_u32;
    let mut unit = (!is_ago).then_some(Unit::Second);
    let mut awaits_quantity = false;
    for token in tokens.iter().rev() {
        if token.shape == Shape::Word {
            require(!awaits_quantity && token.sign.is_none(), Fault::Syntax)?;
            unit = Some(Unit::named(token.text).filter(|unit| *unit <= Unit::Millennium).ok_or(Fault::Syntax)?);
            awaits_quantity = true;
            continue;
        }
        let sign = if token.sign.or(shared_sign) == Some('-') { -1 } else { 1 };
        let (smallest, largest) = if token.text.contains(':') {
            add_clock(&mut total, token.text, sign)?
        } else {
            add_quantity(&mut total, token.text, sign, unit)?
        };
        let units = (2 << largest as u32) - (1 << smallest as u32);
        require(used_units & units == 0, Fault::Syntax)?;
        used_units |= units;
        unit = Some(if largest == Unit::Hour { Unit::Day } else { largest });
        awaits_quantity = false;
    }
    require(!awaits_quantity, Fault::Syntax)?;
    if is_ago { total.negate() } else { total }.finish()
}

/// Adds a time such as `4:05:06`, and returns the range of units that it gives.
fn add_clock(total: &mut Total, text: &str, sign: i8) -> Parsed<(Unit, Unit)> {
    let clock = parse_clock(text)?;
    let microseconds = clock.minute * MINUTE + clock.second * SECOND + clock.microsecond;
    total.add(i128::from(sign) * i128::from(clock.hour), 0.0, Unit::Hour)?;
    total.add(i128::from(sign) * i128::from(microseconds), 0.0, Unit::Microsecond)?;
    Ok((Unit::Microsecond, Unit::Hour))
}

/// Adds a number, or years and months such as `1-2`, and returns the range of units that it gives.
fn add_quantity(total: &mut Total, text: &str, sign: i8, unit: Option<Unit>) -> Parsed<(Unit, Unit)> {
    let (whole, rest) = split_integer(text)?;
    if let Some(months) = rest.strip_prefix('-') {
        let (months, rest) = split_field(months)?;
        require(months < 12, Fault::FieldOverflow)?;
        require(rest.is_empty(), Fault::Syntax)?;
        total.add(i128::from(sign) * (i128::from(whole) * 12 + i128::from(months)), 0.0, Unit::Month)?;
        return Ok((Unit::Month, Unit::Month));
    }
    let fraction = parse_fraction(rest)?;
    let unit = unit.ok_or(Fault::Syntax)?;
    total.add(i128::from(sign) * i128::from(whole), f64::from(sign) * fraction, unit)?;
    Ok((if unit == Unit::Second && fraction != 0.0 { Unit::Microsecond } else { unit }, unit))
}

/// Parses what follows the `P` of ISO 8601.
fn parse_iso(text: &str) -> Parsed<Interval> {
    require(!text.is_empty(), Fault::Syntax)?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut total = Total::default();
    add_iso_part(
        &mut total,
        date,
        '-',
        8,
        &[('Y', Unit::Year), ('M', Unit::Month), ('D', Unit::Day), ('W', Unit::Week)],
    )?;
    add_iso_part(&mut total, time, ':', 6, &[('H', Unit::Hour), ('M', Unit::Minute), ('S', Unit::Second)])?;
    total.finish()
}

/// Adds the date or the time. It has designators, or the first three `units` with a separator or in `packed_digits`
/// digits.
fn add_iso_part(
    total: &mut Total,
    mut text: &str,
    separator: char,
    packed_digits: usize,
    units: &[(char, Unit)],
) -> Parsed<()> {
    let mut add = |number: &str, unit| {
        let value: f64 = number.parse().ok().filter(|_| !number.starts_with('+')).ok_or(Fault::Syntax)?;
        require(value.abs() <= 1e15, Fault::FieldOverflow)?;
        total.add(value as i128, value.fract(), unit)
    };
    let is_designator = |next: char| next.is_alphabetic() && !next.eq_ignore_ascii_case(&'e');
    if text.is_empty() || text.contains(is_designator) {
        while !text.is_empty() {
            let (number, rest) = text.split_at(text.find(is_designator).ok_or(Fault::Syntax)?);
            let (_, unit) = units.iter().find(|(designator, _)| rest.starts_with(*designator)).ok_or(Fault::Syntax)?;
            add(number, *unit)?;
            text = &rest[1..];
        }
        return Ok(());
    }
    let numbers = if text.len() == packed_digits && text.bytes().all(|byte| byte.is_ascii_digit()) {
        vec![&text[..packed_digits - 4], &text[packed_digits - 4..packed_digits - 2], &text[packed_digits - 2..]]
    } else {
        text.splitn(3, separator).collect()
    };
    numbers.into_iter().zip(units).try_for_each(|(number, (_, unit))| add(number, *unit))
}
